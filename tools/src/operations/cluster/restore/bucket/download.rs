//! Downloads each partition's batches into one log.

use super::damage::Damage;
use super::plan::{PartitionPlan, Plans};
use super::source::{Source, bucket_failure};
use crate::support::output;
use crate::support::progress::Progress;
use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use raftline_executor::restore::{CutWriter, Restore, RestoredPartition};
use raftline_proto::time::Timestamp;
use raftline_storage::RealDisk;
use raftline_tiering::bucket::BucketError;
use raftline_tiering::inventory::Loss;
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
    damage: &mut Damage,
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
        let group = partition.record.group;

        outcome.map(|outcome| (group, outcome)).with_context(|| {
            format!(
                "nothing was restored, because the download of {} failed",
                partition.name
            )
        })
    });

    let outcomes: Vec<_> = partitions
        .buffer_unordered(PARTITIONS_AT_ONCE)
        .try_collect()
        .await?;

    let mut aborted = 0;
    for (group, (markers, losses)) in outcomes {
        aborted += markers;
        damage.add(group, losses);
    }
    Ok(aborted)
}

impl Downloads<'_> {
    /// Returns the number of abort markers at the log's end, and the records that were skipped.
    async fn partition(
        &self,
        partition: &mut RestoredPartition,
        plan: &PartitionPlan,
    ) -> anyhow::Result<(usize, Vec<Loss>)> {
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
            let extents = remote.extents(&plan.stored, offsets.clone()).await?;
            let rest = extents.last().map(|last| last.offsets.end..offsets.end);
            let listing = stream::iter(extents).map(Ok::<_, BucketError>);
            Ok::<_, BucketError>(rest.map(|rest| (listing, rest)))
        });
        let reads = listings
            .try_flatten()
            .map_ok(|extent| remote.salvage(extent));

        let mut losses = Vec::new();
        let mut blocks = pin!(reads.try_buffered(BLOCKS_AT_ONCE));
        while let Some(salvaged) = blocks.try_next().await.map_err(bucket_failure)? {
            match salvaged {
                Ok(batches) => {
                    writer.append(&batches)?;
                    self.count(batches.iter().map(|(_, batch)| batch.len() as u64).sum());
                }
                Err(loss) => {
                    writer.skip(&loss.offsets, self.now)?;
                    losses.push(loss);
                }
            }
        }

        let (log, aborted) = writer.finish(self.now)?;
        partition.source = Some(log);
        Ok((aborted, losses))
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
