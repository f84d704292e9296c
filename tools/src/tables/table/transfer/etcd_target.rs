//! Checks a file of etcd keys, and imports it.

use super::file::{FrameReader, corrupt};
use super::{ImportArgs, Inventory};
use crate::support::failure::{Code, require};
use crate::tables::table::selection::key_text;
use anyhow::ensure;
use bytes::Bytes;
use prost::Message as _;
use raftline_client::{KeyRange, Revision, Table};
use raftline_proto::etcdserverpb::TableChunk;
use raftline_tables::tables::is_importable;
use raftline_tables::tables::limits::{ENTRY_OVERHEAD_BYTES, IMPORT_BYTES_MAX, IMPORT_ITEMS_MAX};
use std::fs::File;
use std::mem;

pub(super) fn check(mut frames: FrameReader<'_>) -> anyhow::Result<Inventory> {
    let mut inventory = Inventory::default();
    while let Some(chunk) = next_chunk(&mut frames)? {
        let revision = *inventory.revision.get_or_insert(chunk.revision);
        ensure!(
            revision > 0 && is_importable(&revision_chunk(revision)),
            corrupt("its revision is invalid")
        );

        for item in items(chunk) {
            if let Some(key) = item.kvs.first() {
                require!(
                    item.encoded_len() <= IMPORT_BYTES_MAX,
                    Code::InvalidInput,
                    "key `{}` exceeds 2 MiB with its value. Delete or shrink it in the source",
                    key_text(&key.key)
                );
                ensure!(
                    key.mod_revision <= revision,
                    corrupt("a key is newer than the file")
                );
                inventory.keys += 1;
                inventory.cost += (key.key.len() + key.value.len()) as u64;
            } else {
                ensure!(inventory.keys == 0, corrupt("a lease follows the keys"));
                inventory.leases += 1;
            }

            ensure!(is_importable(&item), corrupt("a key or lease is invalid"));
            inventory.cost += ENTRY_OVERHEAD_BYTES;
        }
    }

    ensure!(inventory.revision.is_some(), corrupt("it has no revision"));
    Ok(inventory)
}

/// Checks the table, and raises its revision. That proves the permissions before a key is deleted.
pub(super) async fn prepare(
    table: &Table,
    args: &ImportArgs,
    inventory: &Inventory,
) -> anyhow::Result<()> {
    args.check_emptiness(table.count(KeyRange::all()).await? == 0)?;
    inventory.check_quota(table.status().await?.quota_bytes)?;

    table
        .import_chunk(revision_chunk(inventory.revision.unwrap_or_default()))
        .await?;
    Ok(())
}

/// Imports a checked file. The leases and their keys come last, so that a long import does not use up their time.
pub(super) async fn load(
    table: &Table,
    args: &ImportArgs,
    file: &File,
) -> anyhow::Result<Revision> {
    if args.replace {
        table.delete_range(KeyRange::all()).await?;
    }

    let mut batch = TableChunk::default();
    let mut bytes = 0;
    for (phase, wants_leased) in [("Importing keys", false), ("Importing leases", true)] {
        let (_, mut frames) = FrameReader::open(file, phase)?;
        while let Some(chunk) = next_chunk(&mut frames)? {
            for item in items(chunk) {
                let is_leased = item.kvs.iter().all(|key| key.lease != 0);
                if is_leased != wants_leased {
                    continue;
                }

                let count = batch.kvs.len() + batch.leases.len();
                if count == IMPORT_ITEMS_MAX || bytes + item.encoded_len() > IMPORT_BYTES_MAX {
                    table.import_chunk(mem::take(&mut batch)).await?;
                    bytes = 0;
                }

                bytes += item.encoded_len();
                batch.kvs.extend(item.kvs);
                batch.leases.extend(item.leases);
            }
        }
    }

    Ok(table.import_chunk(batch).await?)
}

fn next_chunk(frames: &mut FrameReader<'_>) -> anyhow::Result<Option<TableChunk>> {
    let decoded = frames
        .next_frame()?
        .map(|frame| TableChunk::decode(Bytes::from(frame)));
    decoded
        .transpose()
        .map_err(|_| corrupt("a frame is malformed"))
}

fn revision_chunk(revision: i64) -> TableChunk {
    TableChunk {
        revision,
        ..TableChunk::default()
    }
}

/// Splits a chunk into one for each lease and each key.
fn items(chunk: TableChunk) -> Vec<TableChunk> {
    let leases = chunk.leases.into_iter().map(|lease| TableChunk {
        leases: vec![lease],
        ..TableChunk::default()
    });
    let keys = chunk.kvs.into_iter().map(|key| TableChunk {
        kvs: vec![key],
        ..TableChunk::default()
    });
    leases.chain(keys).collect()
}
