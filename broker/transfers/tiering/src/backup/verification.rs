//! Checks a partition's objects block by block, and compares them with a replica.

use crate::archiver::UploadError;
use crate::bucket::BucketError;
use crate::folder::ChunkSource;
use crate::reader::RemoteLog;
use bytes::Bytes;
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::Offset;
use raftline_proto::manifest::{Chunk, Row};
use raftline_shard::types::{FetchError, TierStatus};
use std::ops::Range;

/// The result of checking one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedBlock {
    /// The block's object, or the page that lists it if that page is damaged.
    pub row: Row,
    /// The offset at which the verification continues. The rest of a damaged object is skipped.
    pub next: Offset,
    pub bytes: u64,
    pub compared_bytes: u64,
    pub damage: Option<Damage>,
    /// The last chunk that was read, and the end of the offsets that need it.
    pub last_read: (Chunk, Offset),
}

/// The fault of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Damage {
    Missing,
    Corrupt,
    /// The object is intact, but the replica has other batches.
    Different,
}

/// Checks the first block that ends after `from`, if there is one. `read` fetches the replica's batches from an offset.
/// Compaction or a clean-up after `status` can look like damage, so the caller checks again with a new status.
///
/// # Errors
/// Fails if the bucket or the replica is unavailable.
pub async fn check_block<S, F>(
    remote: &RemoteLog<'_, S>,
    status: &TierStatus,
    from: Offset,
    read: impl Fn(Offset) -> F,
) -> Result<Option<CheckedBlock>, UploadError>
where
    S: ChunkSource,
    F: Future<Output = Result<Vec<Bytes>, FetchError>>,
{
    let Some(row) = row_after(&status.tiers.manifest.rows, from) else {
        return Ok(None);
    };
    let mut checked = CheckedBlock {
        row,
        next: row.up_to,
        bytes: 0,
        compared_bytes: 0,
        damage: None,
        last_read: (row.index, row.up_to),
    };

    match download(remote, from, &mut checked).await {
        Ok(batches) => {
            let first = from
                .max(checked.row.from)
                .max(status.tiers.local_start)
                .max(status.compacted_up_to);
            let offsets = first..checked.next;

            let mut digest = crc32fast::Hasher::new();
            for (header, batch) in batches {
                checked.bytes += batch.len() as u64;
                checked.compared_bytes += add_batch(&mut digest, &offsets, &header, &batch);
            }

            if replica_digest(offsets, read).await? != digest.finalize() {
                checked.damage = Some(Damage::Different);
            }
        }
        Err(BucketError::Missing { .. }) => checked.damage = Some(Damage::Missing),
        Err(BucketError::Corrupt { .. }) => checked.damage = Some(Damage::Corrupt),
        Err(error) => return Err(error.into()),
    }

    if checked.damage.is_some() {
        checked.next = checked.row.up_to;
    }

    Ok(Some(checked))
}

/// Reads the block, and narrows `checked` to it on the way.
async fn download<S: ChunkSource>(
    remote: &RemoteLog<'_, S>,
    from: Offset,
    checked: &mut CheckedBlock,
) -> Result<Vec<(BatchHeader, Bytes)>, BucketError> {
    if checked.row.is_page() {
        let rows = remote.page(&checked.row).await?;
        checked.row = row_after(&rows, from).unwrap_or(checked.row);
        checked.last_read = (checked.row.index, checked.row.up_to);
    }

    let mut blocks = remote.footer(&checked.row).await?.blocks;
    blocks.retain(|block| block.up_to > from);
    checked.next = if blocks.len() > 1 {
        blocks[0].up_to
    } else {
        checked.row.up_to
    };

    match blocks.first() {
        Some(block) => {
            checked.last_read = (block.chunk, checked.next);
            remote.block(*block).await
        }
        None => Ok(Vec::new()),
    }
}

async fn replica_digest<F>(
    offsets: Range<Offset>,
    read: impl Fn(Offset) -> F,
) -> Result<u32, UploadError>
where
    F: Future<Output = Result<Vec<Bytes>, FetchError>>,
{
    let mut digest = crc32fast::Hasher::new();
    let mut from = offsets.start;

    while from < offsets.end {
        let batches = read(from).await.map_err(UploadError::Read)?;
        from = offsets.end;

        for batch in batches {
            let header = BatchHeader::decode(&batch)?;
            add_batch(&mut digest, &offsets, &header, &batch);
            from = header.next_offset();
        }
    }

    Ok(digest.finalize())
}

/// Adds a batch that has records and starts within `offsets`, and returns its size. Returns zero for any other batch.
fn add_batch(
    digest: &mut crc32fast::Hasher,
    offsets: &Range<Offset>,
    header: &BatchHeader,
    batch: &[u8],
) -> u64 {
    if header.record_count == 0 || !offsets.contains(&header.base_offset) {
        return 0;
    }

    digest.update(&header.base_offset.0.to_le_bytes());
    digest.update(&batch[LEADER_EPOCH_END..]);
    batch.len() as u64
}

fn row_after(rows: &[Row], from: Offset) -> Option<Row> {
    rows.iter().find(|row| row.up_to > from).copied()
}

/// The position after a batch's leader epoch, which is not compared because a restore can change it.
const LEADER_EPOCH_END: usize = 16;
