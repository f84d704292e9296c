//! Finds the objects that backups and partitions have lost, and has the leaders upload them again.

use super::host::Host;
use super::{Backups, Destination};
use crate::OperationError;
use futures_util::{StreamExt, stream};
use raftline_proto::ids::{GroupId, PartitionIndex};
use raftline_proto::time::Monotonic;
use raftline_services::inquiry::backups::{BackupInquiry, Replacements};
use raftline_shard::image::MetadataImage;
use raftline_shard::topic_configs::tiers::{UploadMode, topic_uploads};
use raftline_tiering::backup::catalog::{self, Catalog, store_marks};
use raftline_tiering::backup::inspection::{CatalogReport, Findings, inspect_all};
use raftline_tiering::folder::Folder;
use raftline_tiering::inventory::Loss;
use raftline_tiering::limits::{CAUSES_MAX, CLEANUPS_AT_ONCE};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The outcome of [`Host::replace_missing`].
#[derive(Clone, Debug, Default)]
pub(super) struct ReplacementReport {
    pub replacements: Replacements,
    /// The first reason why a leader could not check or upload its objects.
    pub failure: Option<OperationError>,
}

impl Backups {
    /// Runs the inspections that verifications request.
    pub(super) async fn run_inspections(&self) {
        loop {
            if self.inspections.requested_within(Duration::MAX).await {
                self.inspections.start();
                let outcome = Box::pin(self.inspect_backups()).await;
                self.inspections.finish(outcome.map(Arc::new));
            }
        }
    }

    /// Looks up the objects of all backups, and corrects the backups' marks.
    pub(super) async fn inspect_backups(&self) -> Result<CatalogReport, OperationError> {
        let Destination {
            bucket, cluster, ..
        } = self.destination()?;
        self.verify_bucket().await?;

        let catalog = Catalog::read(&bucket, cluster).await?;
        let report = inspect_all(&bucket, &catalog).await?;

        if report.has_changed_marks {
            self.announce_marks().await;
        }
        Ok(report)
    }

    /// Marks the last backup with a damaged object that it needs. Later backups and inspections then check that object.
    /// Lasting corruption of a newer object is marked too, because the next backup could not find it by itself.
    pub(super) async fn mark_last_backup(
        &self,
        folder: Folder,
        loss: Loss,
        is_repaired: bool,
    ) -> Result<(), OperationError> {
        let Destination {
            bucket, cluster, ..
        } = self.destination()?;
        let Some(last) = Catalog::read(&bucket, cluster).await?.backups().pop() else {
            return Ok(());
        };

        let backup = catalog::load(&bucket, &last).await?;
        let is_lasting = loss.is_corrupt && !is_repaired;
        if !is_lasting && backup.ends_before(folder, loss.offsets.start) {
            return Ok(());
        }

        let mut findings = Findings::default();
        findings.add_losses(folder, vec![loss]);
        store_marks(&bucket, cluster, (last.id, last.time), &findings).await?;

        self.announce_marks().await;
        Ok(())
    }

    /// Fails unless this broker's bucket has the cluster's marker now.
    pub(super) async fn verify_bucket(&self) -> Result<(), OperationError> {
        Ok(self.guard()?.verify().await?)
    }

    /// Returns the partitions that may have objects.
    pub(super) fn uploaded_partitions(&self, image: &MetadataImage) -> BTreeMap<Folder, GroupId> {
        let all_topics = self.tiering.backup_settings().all_topics;
        let mut partitions = BTreeMap::new();

        for topic in image.topics.iter() {
            let mode = topic_uploads(&topic.name, &topic.configs, all_topics).mode;
            if matches!(mode, UploadMode::Off | UploadMode::Discard) {
                continue;
            }

            for (index, partition) in (0..).zip(&topic.partitions) {
                let folder = Folder {
                    topic: topic.id,
                    partition: PartitionIndex(index),
                };
                partitions.insert(folder, partition.group);
            }
        }

        partitions
    }

    /// Updates the controller's warnings. If that fails, its next backup or clean-up does.
    async fn announce_marks(&self) {
        let announced = self.ask_leader::<()>(GroupId::METADATA, BackupInquiry::MarksChanged);
        let _ = Box::pin(announced).await;
    }
}

impl Host<'_> {
    /// Has the leaders list their objects, and upload the missing ones again. Uploads continue after the deadline.
    pub(super) async fn replace_missing(
        &self,
        groups: Vec<GroupId>,
        deadline: Monotonic,
    ) -> ReplacementReport {
        let attempt = rand::random();
        let mut outcomes = stream::iter(groups)
            .map(|group| self.replace_in(group, attempt, deadline))
            .buffer_unordered(CLEANUPS_AT_ONCE);

        let mut report = ReplacementReport::default();
        while let Some(outcome) = outcomes.next().await {
            match outcome {
                Ok(Replacements { objects, losses }) => {
                    report.replacements.objects += objects;
                    report.replacements.losses.extend(losses);
                    report.replacements.losses.truncate(CAUSES_MAX);
                }
                Err(error) => report.failure = report.failure.or(Some(error)),
            }
        }

        report
    }

    async fn replace_in(
        &self,
        group: GroupId,
        attempt: u64,
        deadline: Monotonic,
    ) -> Result<Replacements, OperationError> {
        while self.service.clock.monotonic() < deadline {
            let inquiry = BackupInquiry::ReplaceMissing {
                attempt,
                group: group.0,
            };

            let answer: Option<Replacements> =
                Box::pin(self.service.ask_leader(group, inquiry)).await?;
            if let Some(replacements) = answer {
                return Ok(replacements);
            }
        }

        Err(OperationError::Unavailable(
            "missing objects are still being uploaded again".to_owned(),
        ))
    }
}
