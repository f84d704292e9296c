//! Verifies the backups and the partitions' objects, for about a second per call.

use super::limits::{DAMAGED_OBJECTS_MAX, POLL_WAIT, REPAIR_WAIT};
use super::{Backups, Destination};
use crate::OperationError;
use raftline_proto::backup_api::damaged_object::Damage as ApiDamage;
use raftline_proto::backup_api::{
    AdoptBucketResponse, DamagedObject, VerifyBucketRequest, VerifyBucketResponse, VerifyCursor,
};
use raftline_proto::ids::{GroupId, Offset, PartitionIndex, TopicId};
use raftline_proto::manifest::ObjectKind;
use raftline_services::inquiry::InquiryError;
use raftline_services::inquiry::backups::{BackupInquiry, Packed, Purpose};
use raftline_services::tiering::warnings;
use raftline_shard::types::{TierAction, TierStatus};
use raftline_tiering::archiver::{UploadError, next_offset};
use raftline_tiering::backup::catalog::Catalog;
use raftline_tiering::backup::inspection::{CatalogReport, Findings};
use raftline_tiering::backup::verification::{CheckedBlock, Damage, check_block};
use raftline_tiering::folder::Folder;
use raftline_tiering::inventory::Loss;
use raftline_tiering::limits::READ_BYTES;
use raftline_tiering::reader::RemoteLog;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::timeout;

impl Backups {
    /// Continues a verification with the backups, or with one partition.
    pub(crate) async fn verify_next(
        &self,
        request: VerifyBucketRequest,
    ) -> Result<VerifyBucketResponse, OperationError> {
        self.shared_destination()?;
        let topics = self.select_topics(&request.topic)?;
        if request.repair && request.cursor.is_none() {
            Box::pin(self.adopt_emptied_bucket()).await?;
        }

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
            response = self.verify_backups(&cursor).await?;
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
    ) -> Result<VerifyBucketResponse, OperationError> {
        let mut cursor = request.cursor.unwrap_or_default();
        let (group, folder) = self.locate(&cursor).ok_or_else(|| {
            OperationError::Unavailable(format!(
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
            let from = Offset(cursor.offset);
            let mut checked = self.check_next(group, folder, from).await?;
            if checked.is_some_and(|block| block.damage.is_some()) {
                // The object may have been replaced, or the replica compacted, during the first check.
                checked = self.check_next(group, folder, from).await?;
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

                Box::pin(self.record_damage((group, folder), from, &block, &object)).await;
                response.damaged.push(object);
            }
        }

        response.done = cursor.offset >= cursor.end_offset;
        response.cursor = Some(cursor);
        Ok(response)
    }

    /// Lets health and the labels of backups show a damaged object. The verification reports it even if that fails.
    async fn record_damage(
        &self,
        (group, folder): (GroupId, Folder),
        from: Offset,
        block: &CheckedBlock,
        object: &DamagedObject,
    ) {
        if !object.repaired {
            let remaining = warnings::DamagedObject {
                key: object.key.clone(),
                offsets: block.row.from..block.row.up_to,
                is_missing: block.damage == Some(Damage::Missing),
            };
            self.tiering.report_damage(group, Some(remaining));
        }

        if block.damage != Some(Damage::Different) {
            let (chunk, up_to) = block.last_read;
            let loss = Loss {
                offsets: from.max(block.row.from)..up_to,
                chunk,
                is_corrupt: block.damage == Some(Damage::Corrupt),
            };
            let _ = self.mark_last_backup(folder, loss, object.repaired).await;
        }
    }

    /// Gives the bucket a marker again if it was emptied while the brokers ran. Its URL is then known to be right.
    async fn adopt_emptied_bucket(&self) -> Result<(), OperationError> {
        let guard = self.tiering.guard().ok_or_else(|| self.no_bucket())?;
        let mut response = AdoptBucketResponse {
            done: !guard.is_emptied().await?,
            ..<_>::default()
        };

        while !response.done {
            let inquiry = BackupInquiry::Adopt {
                ticket: response.ticket,
                accept_loss: true,
            };
            response = self.ask_controller(inquiry).await?;
        }

        Ok(())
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
    ) -> Result<Option<CheckedBlock>, OperationError> {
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

    /// Takes a new backup, which has replacements for the missing objects whose records a replica still has.
    async fn replace_backup(&self, objects: &mut [DamagedObject]) {
        let outcome = timeout(REPAIR_WAIT, Box::pin(self.new_backups_losses())).await;

        for object in objects {
            match &outcome {
                Ok(Ok(lost)) if lost.contains(&object.key) => {
                    object.repair_error = UploadError::Removed.to_string()
                }
                Ok(Ok(_)) => object.repaired = true,
                Ok(Err(error)) => object.repair_error = error.to_string(),
                Err(_) => object.repair_error = UNFINISHED.to_owned(),
            }
        }
    }

    /// Takes a backup that shares no manifest, and returns the keys of its damaged objects.
    async fn new_backups_losses(&self) -> Result<Vec<String>, OperationError> {
        self.create_and_wait(Purpose::Repair).await?;

        let Destination {
            bucket, cluster, ..
        } = self.destination()?;
        let catalog = Catalog::read(&bucket, cluster).await?;
        let Some(last) = catalog.backups().pop() else {
            return Ok(Vec::new());
        };

        let findings = catalog.findings(&bucket, last.id).await?;
        let objects = damaged_objects(&findings, &BTreeMap::new());
        Ok(objects.into_iter().map(|object| object.key).collect())
    }

    /// Requests an inspection of all backups, or waits briefly for the one that the cursor names.
    async fn verify_backups(
        &self,
        cursor: &VerifyCursor,
    ) -> Result<VerifyBucketResponse, OperationError> {
        // Released clients return only the cursor's known fields, so its numbers hold the ticket.
        let ticket = format!("{:016x}-{}", cursor.end_offset, cursor.offset);
        let (ticket, report) = self.inspections.poll(&ticket, Purpose::Request).await?;

        let Some(report) = report else {
            let (prefix, run) = ticket.split_once('-').unwrap_or_default();
            let cursor = VerifyCursor {
                offset: run.parse().unwrap_or_default(),
                end_offset: u64::from_str_radix(prefix, 16).unwrap_or_default(),
                ..<_>::default()
            };
            return Ok(VerifyBucketResponse {
                cursor: Some(cursor),
                ..<_>::default()
            });
        };

        Ok(response_of(&report))
    }
}

fn response_of(report: &CatalogReport) -> VerifyBucketResponse {
    let mut response = VerifyBucketResponse {
        done: true,
        objects: report.objects,
        ..<_>::default()
    };

    if let Some((last, findings, names)) = &report.last {
        let earlier = report.damaged.iter().filter(|backup| backup.id != last.id);
        response.damaged_backups = earlier.map(|backup| backup.id.to_string()).collect();
        response.damaged = damaged_objects(findings, names);
    }

    response
}

/// Lists the first damaged object of each loss. Only objects of records get a topic.
fn damaged_objects(findings: &Findings, names: &BTreeMap<TopicId, String>) -> Vec<DamagedObject> {
    let kind = |is_corrupt| {
        if is_corrupt {
            Damage::Corrupt
        } else {
            Damage::Missing
        }
    };
    let mut objects = Vec::new();

    if let Some(object) = &findings.unreadable {
        objects.push(damaged(object.key.clone(), kind(object.is_corrupt)));
    }

    for (folder, losses) in &findings.losses {
        for loss in losses {
            let mut object = damaged(folder.key_of(loss.chunk.object), kind(loss.is_corrupt));
            if loss.chunk.object.kind != ObjectKind::Manifest {
                object.topic = names.get(&folder.topic).cloned().unwrap_or_default();
                object.partition = folder.partition.0;
                object.start_offset = loss.offsets.start.0;
                object.end_offset = loss.offsets.end.0;
            }
            objects.push(object);
        }
    }

    objects.truncate(DAMAGED_OBJECTS_MAX);
    objects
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
