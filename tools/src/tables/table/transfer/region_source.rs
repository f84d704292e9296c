//! Exports a Redis table by replaying each region's log in this process. The brokers only serve a consumer.

use super::file::FrameWriter;
use super::progress::Progress;
use super::redis_commands::save_key;
use crate::support::failure::{Code, failure, require};
use raftline_client::{
    Client, ConsumedRecord, ConsumerConfig, PartitionIndex, RedisTable, StartAt,
};
use raftline_machines::machine::{Integrity, State as _};
use raftline_proto::batch::{BatchView, Builder, Codec, Header};
use raftline_proto::resp::slots::SLOTS;
use raftline_proto::table_file::Contents;
use raftline_tables::redis::Region;
use raftline_tables::tables::MemoryBudget;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const SPLIT_PAUSE: Duration = Duration::from_millis(100);

/// Writes the regions in slot order. Each one's own log says where it ends, so a split neither hides nor repeats a key.
pub(super) async fn save(
    client: &Client,
    name: &str,
    patience: Duration,
    file: &File,
) -> anyhow::Result<()> {
    let table = client.redis_table(name);
    let mut frames = FrameWriter::new(file, Contents::Redis)?;
    let mut slot = 0;

    while slot < SLOTS {
        let partition = timeout(patience, region_at(&table, slot))
            .await
            .map_err(|_| unavailable(slot))??;
        let region = Box::pin(replay(client, name, partition, patience)).await?;
        let owned = region.owned_slots().filter(|owned| owned.start == slot);
        slot = owned.ok_or_else(|| unavailable(slot))?.end;

        for key in region.dump() {
            save_key(&mut frames, &key)?;
        }
    }

    frames.finish()
}

/// Waits until a working region starts at a slot. At the end of a split, the metadata briefly lacks it.
async fn region_at(table: &RedisTable, slot: u16) -> anyhow::Result<PartitionIndex> {
    loop {
        for region in table.status().await?.regions {
            if region.slots.start == u32::from(slot) && region.size.is_some() {
                return Ok(region.partition);
            }
        }
        sleep(SPLIT_PAUSE).await;
    }
}

/// Loads a log at least to its current end, and on until a summary's checksum confirms the state.
async fn replay(
    client: &Client,
    name: &str,
    partition: PartitionIndex,
    patience: Duration,
) -> anyhow::Result<Region> {
    let admin = client.admin();
    let mut end = admin.offset(name, partition, StartAt::End).await?;
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign(name, partition, StartAt::Start);

    let mut region = Region::new(partition, Arc::new(MemoryBudget::new(u64::MAX)));
    let mut progress = Progress::new("Reading a region's log", None);
    let stalled = || {
        failure!(
            Code::TimedOut,
            "the export stopped, because {name}/{partition} sent no record within --timeout"
        )
    };

    loop {
        let record = timeout(patience, consumer.next())
            .await
            .map_err(|_| stalled())??;

        // After this, the state counts as exact only if the record is a matching summary.
        region.note_gap();
        progress.advance(load(&mut region, &record)?);
        if record.offset.0 + 1 < end.0 {
            continue;
        }

        match region.caught_up() {
            Integrity::Exact => return Ok(region),
            Integrity::Incomplete => {}
            Integrity::Broken => {
                // Compaction may have removed records whose replacements come later.
                end = admin.offset(name, partition, StartAt::End).await?;
                require!(
                    record.offset.0 + 1 < end.0,
                    Code::Incomplete,
                    "the export stopped, because the records of {name}/{partition} do not match their checksum. \
                     Log compaction may have overtaken the export: try again"
                );
            }
        }
    }
}

/// Applies a record, and returns its size. A region reads records only in their stored form.
fn load(region: &mut Region, record: &ConsumedRecord) -> anyhow::Result<usize> {
    let headers: Vec<_> = record
        .headers
        .iter()
        .map(|header| Header {
            name: header.name.as_bytes(),
            value: header.value.as_deref(),
        })
        .collect();
    let mut builder = Builder::new(Codec::None);
    builder.push(
        record.timestamp,
        record.key.as_deref(),
        record.value.as_deref(),
        &headers,
    )?;

    let batch = BatchView::open(&builder.build())?;
    for stored in batch.records() {
        let mut stored = stored?;
        stored.offset = record.offset;
        region.load(&stored)?;
    }

    Ok(batch.decompressed_bytes())
}

fn unavailable(slot: u16) -> anyhow::Error {
    failure!(
        Code::NoLeader,
        "the export stopped, because no region serves hash slot {slot}. Run `raftline cluster health`"
    )
}
