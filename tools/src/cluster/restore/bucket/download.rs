//! Downloads each partition's batches into one log.

use super::plan::{PartitionPlan, Plans};
use super::source::{Source, bucket_failure};
use crate::output;
use crate::progress::Progress;
use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use raftline_executor::restore::{CutWriter, Restore, RestoredPartition};
use raftline_proto::time::Timestamp;
use raftline_storage::RealDisk;
use raftline_tiering::bucket::BucketError;
use raftline_tiering::reader::RemoteLog;
use std::cell::Cell;
use std::path::Path;
use std::pin::pin;

/// The state that the downloads of all partitions share.
struct Downloads<'a> {
    source: &'a Source,
    disk: RealDisk,
    staging: &'a Path,
    now: Timestamp,
    progress: &'a Progress,
    expected_bytes: u64,
    received_bytes: Cell<u64>,
}

/// Writes the logs below `staging`, and makes them the sources of `restore`. Returns the number of abort markers added.
pub(super) async fn all(
    restore: &mut Restore,
    source: &Source,
    plans: &Plans,
    staging: &Path,
    now: Timestamp,
    progress: &Progress,
) -> anyhow::Result<usize> {
    let downloads = &Downloads {
        source,
        disk: RealDisk::new(staging)?,
        staging,
        now,
        progress,
        expected_bytes: plans.values().map(PartitionPlan::download_bytes).sum(),
        received_bytes: Cell::new(0),
    };

    let partitions = stream::iter(&mut restore.partitions).map(|partition| async move {
        let plan = &plans[&partition.record.group];
        let outcome = downloads.partition(partition, plan).await;
        outcome.with_context(|| {
            format!(
                "nothing was restored, because the download of {} failed",
                partition.name
            )
        })
    });

    let aborted: Vec<usize> = partitions
        .buffer_unordered(PARTITIONS_AT_ONCE)
        .try_collect()
        .await?;
    Ok(aborted.iter().sum())
}

impl Downloads<'_> {
    async fn partition(
        &self,
        partition: &mut RestoredPartition,
        plan: &PartitionPlan,
    ) -> anyhow::Result<usize> {
        let mut writer = CutWriter::new(
            self.disk.clone(),
            self.staging,
            &plan.topic,
            &partition.record,
            plan.cut.clone(),
        )?;
        let remote = &RemoteLog {
            source: self.source,
            folder: plan.folder,
        };

        let listings = stream::try_unfold(plan.cut.local_offsets(), |offsets| async move {
            let blocks = remote
                .blocks(&plan.stored, offsets.clone(), BLOCKS_LISTED_MAX)
                .await?;
            let rest = blocks.last().map(|last| last.up_to..offsets.end);
            let listing = stream::iter(blocks).map(Ok::<_, BucketError>);
            Ok::<_, BucketError>(rest.map(|rest| (listing, rest)))
        });
        let reads = listings.try_flatten().map_ok(|block| remote.block(block));

        let mut blocks = pin!(reads.try_buffered(BLOCKS_AT_ONCE));
        while let Some(batches) = blocks.try_next().await.map_err(bucket_failure)? {
            writer.append(&batches)?;
            self.count(batches.iter().map(|(_, batch)| batch.len() as u64).sum());
        }

        let (log, aborted) = writer.finish(self.now)?;
        partition.source = Some(log);
        Ok(aborted)
    }

    fn count(&self, bytes: u64) {
        let received = self.received_bytes.get() + bytes;
        self.received_bytes.set(received);

        self.progress.show(&format!(
            "Downloaded {} of about {}",
            output::bytes(received),
            output::bytes(self.expected_bytes.max(received))
        ));
    }
}

/// The most partitions that are downloaded at the same time.
const PARTITIONS_AT_ONCE: usize = 8;

/// The most blocks of one partition in memory. A block has up to 2 MiB, or one larger batch.
const BLOCKS_AT_ONCE: usize = 8;

/// The most blocks that are looked up in footers at a time.
const BLOCKS_LISTED_MAX: usize = 64;
