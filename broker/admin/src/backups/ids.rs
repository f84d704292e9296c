//! Issues the ids of backups and clean-ups, and uses them to notice a clone of the cluster on the same bucket.
//!
//! Each id is committed before the bucket gets it. A cluster that finds a higher one stops its backups and clean-ups.
//! It also leaves a note in the bucket that stops the other cluster's clean-ups, because neither knows which of the two
//! is the original.

use super::host::Host;
use crate::OperationError;
use raftline_proto::backups::{BackupState, IssuedId};
use raftline_shard::limits::BACKUP_IDS_LEVEL;
use raftline_tiering::backup::BackupId;
use raftline_tiering::backup::catalog::Catalog;
use raftline_tiering::backup::cut::{BackupHost, Interruption};

impl Host<'_> {
    /// Allocates an id above all that this cluster has used, including those of uploads that may still arrive.
    pub(super) async fn next_id(
        &self,
        last: &mut BackupId,
        catalog: &Catalog,
    ) -> Result<BackupId, OperationError> {
        let listed = catalog.last_id();
        if self.has_foreign_id(catalog).await? {
            self.service.guard()?.folder()?.put_conflict().await?;
            return Err(OperationError::External(format!(
                "the bucket has a backup or clean-up that this cluster never started ({listed}). {CLONE_ADVICE}"
            )));
        }

        *last = self.issue_above(listed, last.number).await?;
        Ok(*last)
    }

    /// Fails if a clone has noticed this cluster's backups. A clean-up would delete that cluster's objects.
    pub(super) async fn check_no_conflict(&self) -> Result<(), OperationError> {
        if self.has_conflict().await? {
            return Err(OperationError::External(format!(
                "nothing was deleted, because another cluster with the same id has used the bucket. {CLONE_ADVICE}"
            )));
        }

        Ok(())
    }

    /// Returns whether a clone, or the original of this cluster, has used the bucket.
    pub(super) async fn is_contested(&self, catalog: &Catalog) -> Result<bool, OperationError> {
        Ok(self.has_foreign_id(catalog).await? || self.has_conflict().await?)
    }

    /// Makes the backups in the bucket this cluster's own, after an adoption has shut out any other cluster.
    pub(super) async fn take_over(&self, catalog: &Catalog) -> Result<(), OperationError> {
        self.issue_above(catalog.last_id(), 0).await?;

        if self.has_conflict().await? {
            self.service.guard()?.folder()?.delete_conflict().await?;
        }
        Ok(())
    }

    async fn has_conflict(&self) -> Result<bool, OperationError> {
        let folder = self.service.guard()?.folder()?;
        Ok(folder.list().await?.has_conflict)
    }

    async fn has_foreign_id(&self, catalog: &Catalog) -> Result<bool, OperationError> {
        // The confirmation follows the listing. A deposed controller would otherwise take its successor for a clone.
        let image = self.confirmed_image().await.ok_or(Interruption::Deposed)?;
        let listed = catalog.last_id();

        Ok(match image.backups.last_id {
            Some(issued) if issued.recoveries == image.recoveries => {
                let issued = backup_id(issued);
                listed > issued || catalog.has_duplicates(issued)
            }
            Some(issued) => listed.term > self.term.max(issued.term),
            None => listed.term > self.term,
        })
    }

    /// Returns an id above `floor` whose number also exceeds `number`. Commits it if the feature level allows that.
    async fn issue_above(&self, floor: BackupId, number: u64) -> Result<BackupId, OperationError> {
        let mut id = BackupId {
            term: floor.term.max(self.term),
            number: floor.number.max(number).saturating_add(1),
        };
        let image = self.service.view.image();
        if image.feature_level < BACKUP_IDS_LEVEL {
            return Ok(id);
        }

        let change = |state: &mut BackupState| {
            if let Some(issued) = state.last_id {
                id.term = id.term.max(issued.term);
                id.number = id.number.max(issued.number.saturating_add(1));
            }

            state.last_id = Some(IssuedId {
                term: id.term,
                number: id.number,
                recoveries: image.recoveries,
            });
        };
        self.service.change_state(&self.survey, change).await?;

        Ok(id)
    }
}

const fn backup_id(issued: IssuedId) -> BackupId {
    BackupId {
        term: issued.term,
        number: issued.number,
    }
}

const CLONE_ADVICE: &str = "One of the two runs on a clone of the other's disks. Stop it, or give it a bucket of its \
    own. Then run `raftline bucket adopt --accept-loss` in the cluster that keeps this bucket";
