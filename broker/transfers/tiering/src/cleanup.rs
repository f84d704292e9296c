//! Expires backups, and deletes the objects that neither a partition nor a backup needs.
//!
//! Each decision lists objects first, and then confirms the controller's term. Any backup that the clean-up does not
//! know therefore begins after the listing. Such a backup names only new objects, those of current manifests, and
//! those of the last backup. A deletion thus stays safe however late it takes effect.

mod partitions;
#[cfg(test)]
mod tests;

pub use partitions::{Floor, LivePartition, unused_objects};

use crate::backup::catalog::{self, Catalog, EntryKind, Roster};
use crate::backup::cut::Interruption;
use crate::backup::{Backup, BackupId, ListedBackup};
use crate::bucket::{Bucket, BucketError};
use crate::folder::Folder;
use crate::limits::{CAUSES_MAX, CLEANUPS_AT_ONCE};
use futures_util::{StreamExt, TryStreamExt, stream};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Timestamp;
use raftline_shard::image::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The cluster, as its controller sees it in one term.
pub trait CleanupHost: Sync {
    /// Waits until this controller's running backup has ended. Then returns the metadata as for a linearizable read,
    /// or `None` unless this controller is confirmed in its term.
    fn settled_image(&self) -> impl Future<Output = Option<Arc<MetadataImage>>> + Send;

    /// Asks a partition's leader for its state after a read barrier.
    fn live_partition(&self, group: GroupId) -> impl Future<Output = Option<LivePartition>> + Send;

    /// Returns the backups that topic restores are reading.
    fn needed_backups(&self, image: &MetadataImage) -> BTreeSet<BackupId>;
}

/// One clean-up of a cluster's folder. It holds a few references per partition, and one description at a time.
pub struct Cleanup {
    bucket: Arc<dyn Bucket>,
    catalog: Catalog,
    expiry: Expiry,
    state: Mutex<State>,
}

/// The facts that decide whether the backup retention has passed.
#[derive(Clone, Copy, Debug)]
pub struct Expiry {
    pub now: Timestamp,
    pub retention: Duration,
    /// The age below which a partition's unused objects are kept. They may belong to a clone of the cluster, which only
    /// its next backup reveals.
    pub grace: Duration,
    pub is_clock_trusted: bool,
}

/// The progress of a clean-up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CleanupReport {
    pub expired_backups: u64,
    pub deleted_objects: u64,
    /// The size of the deleted objects of partitions.
    pub deleted_bytes: u64,
    pub skipped_partitions: u64,
    /// The reasons for the first few skipped partitions.
    pub doubts: Vec<String>,
}

#[derive(Default)]
struct State {
    floors: BTreeMap<Folder, Floor>,
    snapshots: BTreeSet<BackupId>,
    report: CleanupReport,
}

impl Cleanup {
    /// Decides which backups to keep, and stores that roster. This controller must not run a backup from the listing
    /// of `catalog` until this call returns. `id` lies between the ids of its earlier and its later backups.
    ///
    /// # Errors
    /// Nothing expires if the newest consistent backup is unreadable.
    pub async fn begin(
        host: &impl CleanupHost,
        bucket: &Arc<dyn Bucket>,
        mut catalog: Catalog,
        id: BackupId,
        image: &MetadataImage,
        expiry: Expiry,
    ) -> Result<Self, BucketError> {
        let backups = catalog.backups();
        let mut kept = host.needed_backups(image);
        kept.extend(
            backups
                .iter()
                .filter(|backup| !expiry.has_passed(backup.time))
                .map(|backup| backup.id),
        );
        kept.extend(backups.last().map(|backup| backup.id));
        kept.extend(catalog.last_complete().map(|backup| backup.id));

        if let Some(newest) = catalog::choose(&backups, None) {
            let backup = catalog::load(bucket, &newest).await?;
            catalog::load_metadata(bucket, &backup).await?;
            kept.insert(newest.id);
        }

        let recoveries = recoveries_of(image, &catalog.roster, expiry);
        catalog.roster = Roster {
            id,
            kept,
            recoveries,
        };
        catalog
            .store_roster(bucket, EntryKind::Roster, expiry.now)
            .await?;

        Ok(Self {
            bucket: Arc::clone(bucket),
            catalog,
            expiry,
            state: Mutex::default(),
        })
    }

    /// Keeps a backup's objects. The controller calls this for each new backup, before it uploads the description.
    pub fn protect(&self, backup: &Backup) {
        let mut state = self.state();
        state.snapshots.insert(backup.metadata.stored_by);

        for folder in backup.folders() {
            if let Some(part) = backup.partition(folder)
                && let Some(manifest) = part.manifest
            {
                state
                    .floors
                    .entry(folder)
                    .or_default()
                    .add(manifest, part.term);
            }
        }
    }

    /// Deletes the unused objects. It may be cancelled at any point, and backups may run meanwhile.
    ///
    /// # Errors
    /// Nothing is deleted if a kept backup is unreadable.
    pub async fn run(&self, host: &impl CleanupHost) -> Result<CleanupReport, Interruption> {
        for listed in self.catalog.backups() {
            self.protect(&catalog::load(&self.bucket, &listed).await?);
        }

        let snapshots = catalog::list_snapshots(&self.bucket, self.catalog.cluster).await?;
        self.confirm(host).await?;
        self.delete(self.unused_catalog_keys(snapshots)).await?;
        self.state().report.expired_backups = self.expired().len() as u64;

        let folders = Folder::list(&self.bucket, self.catalog.cluster).await?;
        stream::iter(folders)
            .map(|folder| self.clean_partition(host, folder))
            .buffer_unordered(CLEANUPS_AT_ONCE)
            .try_collect::<()>()
            .await?;

        self.catalog
            .store_roster(&self.bucket, EntryKind::Cleaned, self.expiry.now)
            .await?;
        Ok(self.report())
    }

    /// Returns the progress so far.
    pub fn report(&self) -> CleanupReport {
        self.state().report.clone()
    }

    async fn confirm(&self, host: &impl CleanupHost) -> Result<Arc<MetadataImage>, Interruption> {
        let image = host.settled_image().await.ok_or(Interruption::Deposed)?;
        if host
            .needed_backups(&image)
            .into_iter()
            .any(|id| !self.catalog.roster.admits(id))
        {
            return Err(Interruption::Restoring);
        }

        Ok(image)
    }

    fn expired(&self) -> Vec<ListedBackup> {
        self.catalog
            .descriptions()
            .filter(|backup| !self.catalog.roster.admits(backup.id))
            .collect()
    }

    /// Returns the expired descriptions, the records of earlier clean-ups, and the unused snapshots.
    fn unused_catalog_keys(&self, snapshots: Vec<BackupId>) -> Vec<(String, u64)> {
        let Catalog {
            cluster,
            entries,
            roster,
        } = &self.catalog;
        let state = self.state();

        let entries = entries
            .iter()
            .filter(|entry| !roster.admits(entry.id))
            .map(|entry| entry.key(*cluster));
        let snapshots = snapshots
            .into_iter()
            .filter(|id| *id < roster.id && !state.snapshots.contains(id))
            .map(|id| catalog::snapshot_key(*cluster, id));

        entries.chain(snapshots).map(|key| (key, 0)).collect()
    }

    /// Deletes objects, given their keys and sizes.
    async fn delete(&self, objects: Vec<(String, u64)>) -> Result<(), BucketError> {
        stream::iter(objects)
            .map(|(key, bytes)| self.delete_one(key, bytes))
            .buffer_unordered(CLEANUPS_AT_ONCE)
            .try_collect()
            .await
    }

    async fn delete_one(&self, key: String, bytes: u64) -> Result<(), BucketError> {
        // A clean-up has so many deletions that some fail even in a healthy store.
        if self.bucket.delete(&key).await.is_err() {
            self.bucket.delete(&key).await?;
        }

        let mut state = self.state();
        state.report.deleted_objects += 1;
        state.report.deleted_bytes += bytes;
        Ok(())
    }

    fn skip(&self, doubt: String) {
        let mut state = self.state();
        state.report.skipped_partitions += 1;

        if state.report.doubts.len() < CAUSES_MAX {
            state.report.doubts.push(doubt);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Expiry {
    /// Returns whether an object with this time, by the store's clock, is too new to be deleted.
    fn is_recent(&self, modified_at: Timestamp) -> bool {
        let age_ms = self.now.0.abs_diff(modified_at.0);
        u128::from(age_ms) < self.grace.as_millis()
    }

    fn has_passed(&self, since: Timestamp) -> bool {
        let age_ms = u128::try_from(self.now.0.saturating_sub(since.0));
        self.is_clock_trusted && age_ms.is_ok_and(|age_ms| age_ms >= self.retention.as_millis())
    }
}

/// Returns the last unsafe recovery of each Raft group, with the time at which a trusted clock first saw it.
fn recoveries_of(
    image: &MetadataImage,
    previous: &Roster,
    expiry: Expiry,
) -> BTreeMap<(GroupId, u64), Timestamp> {
    let now = expiry.is_clock_trusted.then_some(expiry.now);
    let metadata = (image.recoveries > 0).then_some((GroupId::METADATA, image.recoveries));

    image
        .topics
        .iter()
        .flat_map(|topic| &topic.partitions)
        .filter_map(|partition| Some((partition.group, u64::from(partition.recovery()?.epoch))))
        .chain(metadata)
        .filter_map(|recovery| {
            Some((
                recovery,
                previous.recoveries.get(&recovery).copied().or(now)?,
            ))
        })
        .collect_map()
}
