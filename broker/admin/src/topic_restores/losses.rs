//! Keeps the records that a restore has skipped in the marks of the backups, so that any broker can report them.

use super::{TopicRestores, plan};
use crate::OperationError;
use raftline_proto::links::TopicRestore;
use raftline_services::inquiry::Inquiry;
use raftline_services::inquiry::backups::BackupInquiry;
use raftline_tiering::backup::catalog::{self, Catalog, store_marks};
use raftline_tiering::backup::inspection::Findings;
use raftline_tiering::backup::{Backup, BackupId};
use raftline_tiering::folder::{ChunkSource, Folder};
use raftline_tiering::inventory::Loss;

impl TopicRestores {
    /// Fails if this broker's bucket is not the cluster's, in which every object would look lost.
    pub(super) async fn mark_loss(
        &self,
        restore: &TopicRestore,
        folder: Folder,
        loss: Loss,
    ) -> Result<(), OperationError> {
        let bucket = self.bucket()?;
        self.verify_bucket().await?;

        let backups = Catalog::read(bucket, restore.cluster).await?.backups();
        let restored = plan::find_backup(&backups, &restore.backup)?;

        let mut findings = Findings::default();
        findings.add_losses(folder, vec![loss.clone()]);
        store_marks(
            bucket,
            restore.cluster,
            (restored.id, restored.time),
            &findings,
        )
        .await?;

        // Backups share their objects.
        for listed in backups.iter().filter(|listed| listed.id != restored.id) {
            if let Ok(backup) = catalog::load(bucket, listed).await
                && needs(&backup, folder, &loss)
            {
                store_marks(bucket, restore.cluster, (listed.id, listed.time), &findings).await?;
            }
        }

        // This updates the controller's warnings. If it fails, the next backup or clean-up does.
        let nodes: Vec<_> = self.broker.view.image().brokers.keys().copied().collect();
        let inquiry = Inquiry::Backups(BackupInquiry::MarksChanged);
        self.broker
            .forwarder
            .inquire_all::<Result<(), OperationError>>(nodes, &inquiry)
            .await;
        Ok(())
    }

    /// Describes the known damage among the offsets of a restore, under the topic's new name.
    pub(super) async fn losses(
        &self,
        restore: &TopicRestore,
        name: &str,
    ) -> Result<Vec<String>, OperationError> {
        let Some(id) = BackupId::parse(&restore.backup) else {
            return Ok(Vec::new());
        };
        let bucket = self.bucket()?;
        let chunks = self.chunks()?;
        let marked = Catalog::read(bucket, restore.cluster)
            .await?
            .findings(bucket, id)
            .await?;

        let mut findings = Findings::default();
        for (folder, losses) in marked.losses {
            let offsets = restore.offsets.get(folder.partition.0 as usize);
            let Some(offsets) = offsets.filter(|_| folder.topic == restore.source) else {
                continue;
            };

            for loss in losses {
                // An operator may have put the object back since it was marked.
                let is_needed =
                    loss.offsets.start < offsets.end && offsets.start < loss.offsets.end;
                if is_needed && chunks.chunk(folder, loss.chunk).await.is_err() {
                    findings.add_losses(folder, vec![loss]);
                }
            }
        }

        Ok(findings.describe(|_| Some(name.to_owned())))
    }
}

/// Returns whether a backup's cut overlaps the lost offsets.
fn needs(backup: &Backup, folder: Folder, loss: &Loss) -> bool {
    let partitions = backup
        .topics
        .get(&folder.topic)
        .map(|topic| &topic.partitions);
    let partition = partitions.and_then(|partitions| partitions.get(folder.partition.0 as usize));
    partition.is_some_and(|it| loss.offsets.start < it.cut.end && it.cut.start < loss.offsets.end)
}
