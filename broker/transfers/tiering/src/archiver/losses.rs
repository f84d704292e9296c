//! Finds a partition's objects that have vanished from the bucket, before the replicas delete their own copies.

use super::{Activity, Archiver, LeaderLog, UploadError};
use crate::bucket::BucketError;
use crate::inventory::{Lookup, Loss};
use raftline_shard::types::{TierAction, TierStatus};

impl<L: LeaderLog> Archiver<L> {
    /// Lists the partition's folder, and returns the rows whose objects it lacks.
    ///
    /// # Errors
    /// Fails if the partition or the bucket is unavailable.
    pub async fn find_losses(&self) -> Result<Vec<Loss>, UploadError> {
        let tiers = self.status().await?.tiers;
        let offsets = tiers.offsets.start_offset..tiers.offsets.high_watermark;
        let remote = self.remote();

        let inventory = remote
            .inventory(&tiers.manifest, &offsets, Lookup::Listing, &[])
            .await?;
        Ok(inventory.losses)
    }

    /// Uploads lost records again, unless that has happened meanwhile. Returns whether it uploaded any.
    ///
    /// # Errors
    /// [`UploadError::Removed`] if the replica no longer has the records.
    pub async fn replace_lost(&mut self, loss: &Loss) -> Result<bool, UploadError> {
        let tiers = self.status().await?.tiers;
        let offsets = loss.offsets.start.max(tiers.offsets.start_offset)..loss.offsets.end;
        let remote = self.remote();

        let inventory = remote
            .inventory(&tiers.manifest, &offsets, Lookup::Footers, &[])
            .await?;
        let Some(current) = inventory.losses.first() else {
            return Ok(false);
        };

        self.repair(current.offsets.start).await?;
        Ok(true)
    }

    /// Lets local retention proceed once the objects that it relies on are in the cluster's bucket.
    pub(super) async fn confirm_uploads(
        &mut self,
        status: &TierStatus,
    ) -> Result<Activity, UploadError> {
        let Some(end) = status.unconfirmed_below else {
            return Ok(Activity::Idle);
        };
        if !self.log.confirm_bucket().await? {
            return Ok(Activity::Idle);
        }

        let tiers = &status.tiers;
        let offsets = tiers.local_start..end;
        let remote = self.remote();
        let inventory = remote
            .inventory(&tiers.manifest, &offsets, Lookup::Footers, &[])
            .await?;

        let Some(loss) = inventory.losses.first() else {
            self.request(TierAction::ConfirmUploads(end)).await?;
            return Ok(Activity::Changed);
        };

        match self.repair(loss.offsets.start).await {
            Ok(()) => Ok(Activity::Changed),
            Err(UploadError::Removed) => {
                let key = self.folder.key_of(loss.chunk.object);
                if loss.is_corrupt {
                    Err(BucketError::Corrupt { key }.into())
                } else {
                    Err(BucketError::Missing { key }.into())
                }
            }
            Err(error) => Err(error),
        }
    }
}
