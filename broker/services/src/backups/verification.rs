//! Verifies the last backup and the partitions' objects, for about a second per call.

use super::limits::{MANIFESTS_AT_ONCE, POLL_WAIT, REPAIR_WAIT};
use super::{BackupError, Backups, Destination};
use crate::inquiry::InquiryError;
use crate::inquiry::backups::{BackupInquiry, Packed, Purpose};
use futures_util::future::join_all;
use raftline_proto::backup_api::damaged_object::Damage as ApiDamage;
use raftline_proto::backup_api::{
    DamagedObject, VerifyBucketRequest, VerifyBucketResponse, VerifyCursor,
};
use raftline_proto::ids::{GroupId, Offset, PartitionIndex};
use raftline_proto::manifest::Chunk;
use raftline_shard::types::{TierAction, TierStatus};
use raftline_tiering::archiver::{UploadError, next_offset};
use raftline_tiering::backup::verification::{CheckedBlock, Damage, check_block};
use raftline_tiering::backup::{self, Backup};
use raftline_tiering::bucket::BucketError;
use raftline_tiering::folder::{ChunkSource, Folder};
use raftline_tiering::limits::READ_BYTES;
use raftline_tiering::reader::RemoteLog;
use std::sync::Arc;
use tokio::time::timeout;

impl Backups {
    /// Continues a verification with the last backup, or with one partition.
    pub(super) async fn verify_next(
        &self,
        request: VerifyBucketRequest,
    ) -> Result<VerifyBucketResponse, BackupError> {
        let destination = self.destination()?;
        let topics = self.select_topics(&request.topic)?;
        let cursor = request.cursor.clone().unwrap_or_default();

        let mut places = Vec::new();
        for topic in &topics {
            for (index, partition) in (0_u32..).zip(&topic.partitions) {
                places.push(((topic.name.as_str(), index), partition.group));
            }
        }

        let position = (cursor.topic.as_str(), cursor.partition);
        let mut next = places.partition_point(|(place, _)| *place < position);
        let mut response = VerifyBucketResponse {
            done: true,
            ..<_>::default()
        };

        if request.topic.is_empty() && cursor.topic.is_empty() {
            response = self.verify_backup(&destination, cursor.offset).await?;
            if request.repair && !response.damaged.is_empty() {
                self.replace_backup(&mut response.damaged).await;
            }
        } else if let Some(&(place, group)) = places.get(next) {
            // The cursor's topic may have been deleted.
            let from = if place == position {
                cursor.clone()
            } else {
                start_of(place)
            };
            let asked = Packed::of_message(&VerifyBucketRequest {
                cursor: Some(from),
                ..request
            });
            let answer: Packed = self.ask_leader(group, BackupInquiry::Verify(asked)).await?;

            response = answer.message().ok_or(InquiryError::Unsupported)?;
            next += usize::from(response.done);
        }

        if response.done {
            response.cursor = places.get(next).map(|(place, _)| start_of(*place));
            response.done = response.cursor.is_none();
        }

        response.partitions_done = next as u64;
        response.partitions_total = places.len() as u64;
        Ok(response)
    }

    /// Verifies the cursor's partition, which this broker leads. `done` refers to that partition.
    pub(super) async fn verify_here(
        &self,
        request: VerifyBucketRequest,
    ) -> Result<VerifyBucketResponse, BackupError> {
        let mut cursor = request.cursor.unwrap_or_default();
        let (group, folder) = self.locate(&cursor).ok_or_else(|| {
            BackupError::Unavailable(format!(
                "topic `{}` has just changed: try again",
                cursor.topic
            ))
        })?;

        // A verification that followed new uploads might never end.
        if cursor.end_offset == 0 {
            cursor.end_offset = next_offset(&self.tier_status(group).await?).0;
            self.tiering.report_damage(group, None);
        }

        let deadline = self.clock.after(POLL_WAIT);
        let mut response = VerifyBucketResponse::default();

        while cursor.offset < cursor.end_offset && self.clock.monotonic() < deadline {
            let mut checked = self
                .check_next(group, folder, Offset(cursor.offset))
                .await?;
            if checked.is_some_and(|block| block.damage.is_some()) {
                // The object may have been replaced, or the replica compacted, during the first check.
                checked = self
                    .check_next(group, folder, Offset(cursor.offset))
                    .await?;
            }

            cursor.offset = checked.map_or(cursor.end_offset, |block| block.next.0);
            let Some(block) = checked else { break };
            response.objects += u64::from(block.next == block.row.up_to);
            response.bytes += block.bytes;
            response.compared_bytes += block.compared_bytes;

            if let Some(damage) = block.damage {
                let mut object = DamagedObject {
                    topic: cursor.topic.clone(),
                    partition: cursor.partition,
                    start_offset: block.row.from.0,
                    end_offset: block.row.up_to.0,
                    ..damaged(folder.key_of(block.row.index.object), damage)
                };
                if request.repair {
                    self.replace_object(group, &mut object).await;
                }
                if !object.repaired {
                    self.tiering.report_damage(group, Some(object.key.clone()));
                }
                response.damaged.push(object);
            }
        }

        response.done = cursor.offset >= cursor.end_offset;
        response.cursor = Some(cursor);
        Ok(response)
    }

    fn locate(&self, cursor: &VerifyCursor) -> Option<(GroupId, Folder)> {
        let topic = self.cluster.topic(&cursor.topic)?;
        let group = topic.partitions.get(cursor.partition as usize)?.group;

        Some((
            group,
            Folder {
                topic: topic.id,
                partition: PartitionIndex(cursor.partition),
            },
        ))
    }

    async fn tier_status(&self, group: GroupId) -> Result<TierStatus, UploadError> {
        self.tiering
            .request(group, TierAction::Query)
            .await
            .map_err(UploadError::Request)
    }

    async fn check_next(
        &self,
        group: GroupId,
        folder: Folder,
        from: Offset,
    ) -> Result<Option<CheckedBlock>, BackupError> {
        let source = self.tiering.chunks().ok_or_else(|| self.no_bucket())?;
        let remote = RemoteLog {
            source: &source,
            folder,
        };
        let status = self.tier_status(group).await?;

        let from = from.max(status.tiers.offsets.start_offset);
        let read = |offset| async move {
            self.tiering
                .read_local(group, offset, READ_BYTES)
                .await
                .map(|fetched| fetched.batches)
        };
        Ok(Box::pin(check_block(&remote, &status, from, read)).await?)
    }

    async fn replace_object(&self, group: GroupId, object: &mut DamagedObject) {
        let tiering = Arc::clone(&self.tiering);
        let stop = self.stop.clone();
        let offset = Offset(object.start_offset);
        let repair = tokio::spawn(async move {
            stop.run_until_cancelled(tiering.repair(group, offset))
                .await
        });

        match timeout(REPAIR_WAIT, repair).await {
            Ok(Ok(Some(Ok(())))) => object.repaired = true,
            Ok(Ok(Some(Err(error)))) => object.repair_error = error.to_string(),
            Ok(Ok(None) | Err(_)) | Err(_) => object.repair_error = UNFINISHED.to_owned(),
        }
    }

    async fn replace_backup(&self, objects: &mut [DamagedObject]) {
        let outcome = timeout(REPAIR_WAIT, self.create_and_wait(Purpose::Repair)).await;

        for object in objects {
            match &outcome {
                Ok(Ok(())) => object.repaired = true,
                Ok(Err(error)) => object.repair_error = error.to_string(),
                Err(_) => object.repair_error = UNFINISHED.to_owned(),
            }
        }
    }

    /// Verifies the last backup's own objects, apart from the first `checked` manifests. Later backups may share them.
    async fn verify_backup(
        &self,
        destination: &Destination,
        mut checked: u64,
    ) -> Result<VerifyBucketResponse, BackupError> {
        let bucket = &destination.bucket;
        let source = self.tiering.chunks().ok_or_else(|| self.no_bucket())?;
        let mut response = VerifyBucketResponse {
            done: true,
            ..<_>::default()
        };

        let Some(listed) = backup::list_backups(bucket, destination.cluster)
            .await?
            .pop()
        else {
            return Ok(response);
        };
        let backup = match backup::load(bucket, &listed).await {
            Ok(backup) => backup,
            Err(error) => {
                count_object(&mut response, Some(error))?;
                return Ok(response);
            }
        };

        if checked == 0 {
            count_object(&mut response, None)?;
            count_object(
                &mut response,
                backup::load_metadata(bucket, &backup).await.err(),
            )?;
        }

        let manifests = manifests_of(&backup);
        let first = usize::try_from(checked)
            .unwrap_or(usize::MAX)
            .min(manifests.len());
        let deadline = self.clock.after(POLL_WAIT);

        for some in manifests[first..].chunks(MANIFESTS_AT_ONCE) {
            let mut reads = Vec::new();
            for &(folder, chunk) in some {
                let source = &source;
                reads.push(async move { source.chunk(folder, chunk).await.err() });
            }

            for error in join_all(reads).await {
                count_object(&mut response, error)?;
                checked += 1;
            }

            if self.clock.monotonic() >= deadline {
                response.done = false;
                response.cursor = Some(VerifyCursor {
                    offset: checked,
                    ..<_>::default()
                });
                break;
            }
        }

        Ok(response)
    }
}

fn manifests_of(backup: &Backup) -> Vec<(Folder, Chunk)> {
    let mut manifests = Vec::new();
    for (id, topic) in &backup.topics {
        for (index, part) in (0..).zip(&topic.partitions) {
            let folder = Folder {
                topic: *id,
                partition: PartitionIndex(index),
            };
            manifests.extend(part.manifest.map(|chunk| (folder, chunk)));
        }
    }

    manifests
}

/// Adds the outcome of reading an object. Returns an error that says nothing about the object.
fn count_object(
    response: &mut VerifyBucketResponse,
    error: Option<BucketError>,
) -> Result<(), BucketError> {
    match error {
        None => {}
        Some(BucketError::Missing { key }) => response.damaged.push(damaged(key, Damage::Missing)),
        Some(BucketError::Corrupt { key }) => response.damaged.push(damaged(key, Damage::Corrupt)),
        Some(error) => return Err(error),
    }

    response.objects += 1;
    Ok(())
}

fn damaged(key: String, damage: Damage) -> DamagedObject {
    let damage = match damage {
        Damage::Missing => ApiDamage::Missing,
        Damage::Corrupt => ApiDamage::Corrupt,
        Damage::Different => ApiDamage::Different,
    };

    DamagedObject {
        key,
        damage: damage.into(),
        ..<_>::default()
    }
}

fn start_of((topic, partition): (&str, u32)) -> VerifyCursor {
    VerifyCursor {
        topic: topic.to_owned(),
        partition,
        ..<_>::default()
    }
}

const UNFINISHED: &str = "the repair has not finished yet: verify again later";
