//! Takes backups on the controller, and runs the broker's [`Cleanup`] beside them.
//!
//! Each partition is cut on its own, without pausing commits. One that fails keeps its part of the previous backup.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use raftline_executor::payload::OutReply;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Timestamp;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{Assurance, Event, Hold, Reply, TierAction, TierStatus};
use raftline_tiering::archiver::LeaderLog;
use raftline_tiering::backup::catalog::{self, Catalog};
use raftline_tiering::backup::{Backup, BackupId, PartitionBackup};
use raftline_tiering::bucket::Bucket;
use raftline_tiering::cleanup::{Cleanup, CleanupHost, Expiry, LivePartition};

use super::uploads::{CutOrder, ShardLog};
use super::{CLUSTER, Leader, SUPERVISION_PAUSE};
use crate::marks::Mark;
use crate::node::WALL_START;
use crate::plan::BucketLoad;
use crate::world::World;
use crate::world::tasks::Runtime;

/// The backups and clean-ups of one term. Its methods return `None` after any failure.
struct Controller {
    runtime: Runtime,
    bucket: Arc<dyn Bucket>,
    leader: Leader,
    next_number: AtomicU64,
    is_backing_up: AtomicBool,
}

impl World {
    pub(super) fn start_backups(&mut self, leader: Leader, load: BucketLoad) {
        let controller = Arc::new(Controller {
            runtime: self.tasks.runtime.clone(),
            bucket: self.faulty_bucket(),
            leader,
            next_number: AtomicU64::new(1),
            is_backing_up: AtomicBool::new(false),
        });

        self.spawn(Some(leader.life), controller.run(load));
    }

    /// Returns the time without any node's skew. It stands for a trusted clock.
    fn true_time(&self) -> Timestamp {
        Timestamp(WALL_START + (self.heap.now().0 / 1000).cast_signed())
    }
}

impl Controller {
    async fn run(self: Arc<Self>, load: BucketLoad) {
        let leader = self.leader;
        let mut running = Weak::new();

        while self
            .runtime
            .with(move |world| world.tiering.leaders.contains_key(&leader))
            .await
        {
            if self
                .runtime
                .with(|world| world.tiering.is_final_cleanup_due)
                .await
            {
                self.finish().await;
            } else if self.runtime.with(|world| !world.has_recovered).await {
                self.is_backing_up.store(true, Ordering::Relaxed);
                self.take_backup(&running).await;
                self.is_backing_up.store(false, Ordering::Relaxed);

                if running.strong_count() == 0
                    && let Some(cleanup) = self.begin_cleanup(load.backup_retention).await
                {
                    running = Arc::downgrade(&cleanup);
                    let this = Arc::clone(&self);
                    self.runtime
                        .with(move |world| world.spawn(Some(leader.life), this.clean(cleanup)))
                        .await;
                }
            }

            self.runtime.sleep_around(load.backup_pause).await;
        }
    }

    /// Takes the run's last backup, and expires all others.
    async fn finish(&self) -> Option<()> {
        self.take_backup(&Weak::new())
            .await
            .filter(Backup::is_consistent)?;
        self.begin_cleanup(Duration::ZERO)
            .await?
            .run(self)
            .await
            .ok()?;

        self.runtime
            .with(|world| world.tiering.is_final_cleanup_due = false)
            .await;
        Some(())
    }

    async fn take_backup(&self, running: &Weak<Cleanup>) -> Option<Backup> {
        self.confirmed_image().await?;
        let previous = match catalog::list_backups(&self.bucket, CLUSTER)
            .await
            .ok()?
            .pop()
        {
            Some(listed) => Some(catalog::load(&self.bucket, &listed).await.ok()?),
            None => None,
        };

        let previous_part = |folder| {
            previous
                .as_ref()
                .and_then(|backup| backup.partition(folder))
        };
        let folders = self
            .runtime
            .with(|world| world.tiering.folders.clone())
            .await;
        let parts = join_all(
            folders
                .iter()
                .map(|(group, folder)| self.store_part(*group, previous_part(*folder))),
        )
        .await;

        let time = self.runtime.with(|world| world.true_time()).await;
        let mut backup = Backup {
            cluster: CLUSTER,
            id: self.next_id(),
            time,
            ..Backup::default()
        };
        for ((group, folder), part) in folders.into_iter().zip(parts) {
            if part.is_none() {
                backup
                    .inconsistencies
                    .push(format!("group {group} has no new cut"));
            }

            let part = part
                .or_else(|| previous_part(folder).cloned())
                .unwrap_or_default();
            backup
                .topics
                .entry(folder.topic)
                .or_default()
                .partitions
                .push(part);
        }

        let image = self.confirmed_image().await?;
        let stored = previous.map(|backup| backup.metadata);
        backup.metadata = catalog::store_metadata(&self.bucket, CLUSTER, backup.id, &image, stored)
            .await
            .ok()?;

        if let Some(cleanup) = running.upgrade() {
            cleanup.protect(&backup);
        }
        catalog::store(&self.bucket, &backup).await.ok()?;
        Some(backup)
    }

    async fn store_part(
        &self,
        group: GroupId,
        previous: Option<&PartitionBackup>,
    ) -> Option<PartitionBackup> {
        let status = self
            .after_barrier(group, TierAction::Hold(Hold::Cut, CUT_HOLD))
            .await?;
        let offsets = status.tiers.offsets;
        let cut = offsets.start_offset..offsets.high_watermark;
        let previous = previous.and_then(|part| part.manifest);

        // The log grows after the cut, and may get another leader.
        self.runtime.sleep_around(SUPERVISION_PAUSE).await;
        let log = self.log_of(group).await?;
        let leader = log.leader;
        let storing = self.runtime.wait(move |world, outcome| {
            if let Some(orders) = world.tiering.leaders.get_mut(&leader) {
                orders.push_back(CutOrder {
                    cut,
                    previous,
                    outcome,
                });
            }
        });

        let outcome = storing.await;
        let _ = log
            .request(TierAction::Hold(Hold::Cut, Duration::ZERO))
            .await;
        let (manifest, start) = outcome?.ok()?;

        if status.tiers.manifest.frontier.compacted_up_to > start {
            self.runtime
                .with(|world| world.mark(Mark::CompactedCutStored))
                .await;
        }
        Some(PartitionBackup {
            cut: start..offsets.high_watermark,
            term: status.term,
            link: status.link,
            manifest,
        })
    }

    async fn begin_cleanup(&self, retention: Duration) -> Option<Arc<Cleanup>> {
        let image = self.confirmed_image().await?;
        let catalog = Catalog::read(&self.bucket, CLUSTER).await.ok()?;
        let id = Some(self.next_id()).filter(|id| *id > catalog.last_id())?;
        let expiry = Expiry {
            now: self.runtime.with(|world| world.true_time()).await,
            retention,
            grace: Duration::ZERO,
            is_clock_trusted: true,
        };

        Cleanup::begin(self, &self.bucket, catalog, id, &image, expiry)
            .await
            .ok()
            .map(Arc::new)
    }

    async fn clean(self: Arc<Self>, cleanup: Arc<Cleanup>) {
        // The pause lets the next backup overlap the clean-up.
        self.runtime.sleep_around(CLEANUP_DELAY).await;

        if cleanup
            .run(&*self)
            .await
            .is_ok_and(|report| report.expired_backups > 0 && report.deleted_bytes > 0)
        {
            self.runtime
                .with(|world| world.mark(Mark::BackupExpired))
                .await;
        }
    }

    /// Returns the newest metadata, if the last committed entry is from this controller's term.
    async fn confirmed_image(&self) -> Option<Arc<MetadataImage>> {
        let Leader { group, term, .. } = self.leader;

        self.runtime
            .with(move |world| {
                let last = world.judge.checks.ledger().entries(group).last()?;
                (last.digest.id().term == term).then(|| Arc::new(world.users.image().clone()))
            })
            .await
    }

    async fn after_barrier(&self, group: GroupId, action: TierAction) -> Option<TierStatus> {
        let log = self.log_of(group).await?;
        let barrier = move |request, _| Event::Barrier {
            request,
            group,
            assurance: Assurance::ReadIndex,
        };

        match self.runtime.ask(log.leader.life, group, barrier).await? {
            OutReply::Shard(Reply::Assured(Ok(_))) => log.request(action).await.ok(),
            _ => None,
        }
    }

    /// Picks one of the processes that believe that they lead the partition.
    async fn log_of(&self, group: GroupId) -> Option<ShardLog> {
        let pick = move |world: &mut World| {
            let leaders: Vec<Leader> = world
                .tiering
                .leaders
                .keys()
                .copied()
                .filter(|it| it.group == group)
                .collect();
            world.rng.pick(&leaders).copied()
        };

        Some(ShardLog {
            leader: self.runtime.with(pick).await?,
            runtime: self.runtime.clone(),
        })
    }

    fn next_id(&self) -> BackupId {
        BackupId {
            term: self.leader.term,
            number: self.next_number.fetch_add(1, Ordering::Relaxed),
        }
    }
}

impl CleanupHost for Controller {
    async fn settled_image(&self) -> Option<Arc<MetadataImage>> {
        while self.is_backing_up.load(Ordering::Relaxed) {
            self.runtime.sleep_around(SUPERVISION_PAUSE).await;
        }

        self.confirmed_image().await
    }

    async fn live_partition(&self, group: GroupId) -> Option<LivePartition> {
        let status = self.after_barrier(group, TierAction::Query).await?;
        Some(LivePartition {
            term: status.term,
            manifest: status.tiers.manifest,
        })
    }

    fn needed_backups(&self, _: &MetadataImage) -> BTreeSet<BackupId> {
        BTreeSet::new()
    }
}

/// The duration of a cut's hold. It is never renewed, so that compaction passes some cuts.
const CUT_HOLD: Duration = Duration::from_millis(400);
const CLEANUP_DELAY: Duration = Duration::from_millis(100);
