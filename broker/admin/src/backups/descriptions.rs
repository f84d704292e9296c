//! Lists and describes backups and uploads.

use super::{Backups, Destination};
use crate::{Admin, OperationError};
use futures_util::future::{BoxFuture, join_all};
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::backup_api as api;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_services::inquiry::backups::BackupInquiry;
use raftline_services::tiering::status::{BackupSummary, UploadStatus};
use raftline_shard::image::TopicImage;
use raftline_shard::topic_configs::tiers::{Exclusion, UploadMode, topic_uploads};
use raftline_tiering::backup::catalog::Catalog;
use raftline_tiering::backup::inspection::Findings;
use raftline_tiering::backup::{self, Backup, BackupId, TopicBackup};
use raftline_tiering::bucket::Bucket;
use std::collections::BTreeMap;
use std::sync::Arc;

impl Admin {
    /// Asks the controller for the state of the backups, without contacting the bucket. The caller checks that the
    /// client may describe the cluster.
    pub fn backup_summary(&self) -> BoxFuture<'_, Result<Option<BackupSummary>, OperationError>> {
        Box::pin(
            self.backups
                .ask_leader::<Option<BackupSummary>>(GroupId::METADATA, BackupInquiry::Summary),
        )
    }
}

impl Backups {
    /// Lists the backups in the bucket. It also reads the marker, so a success shows that the bucket works.
    pub fn list(
        &self,
        _: api::ListBackupsRequest,
    ) -> BoxFuture<'_, Result<api::ListBackupsResponse, OperationError>> {
        Box::pin(async move {
            let (_, catalog) = self.read_catalog().await?;
            self.guard()?.check_marker().await?;

            let backups = catalog.backups().into_iter().map(|backup| {
                let damaged = catalog.is_damaged(backup.id);
                api::BackupListing {
                    id: backup.id.to_string(),
                    time_ms: backup.time.0,
                    consistent: backup.is_consistent && !damaged,
                    damaged,
                }
            });

            Ok(api::ListBackupsResponse {
                backups: backups.collect(),
            })
        })
    }

    /// Reads a backup's description from the bucket.
    pub fn describe(
        &self,
        request: api::DescribeBackupRequest,
    ) -> BoxFuture<'_, Result<api::DescribeBackupResponse, OperationError>> {
        Box::pin(async move {
            let (bucket, catalog) = self.read_catalog().await?;
            let mut listed = catalog.backups();
            let id = BackupId::parse(&request.id);
            listed.retain(|backup| request.id.is_empty() || Some(backup.id) == id);

            let Some(found) = listed.last() else {
                return Err(OperationError::NotFound(match request.id.as_str() {
                    "" => "there is no backup yet: run `raftline backup create`".to_owned(),
                    id => format!("backup `{id:.64}` does not exist: run `raftline backup list`"),
                }));
            };

            let backup = backup::load(&bucket, found).await?;
            let findings = catalog.findings(&bucket, backup.id).await?;
            let description = if request.with_partitions {
                describe_with(&backup, &findings, partitions_of)
            } else {
                description_of(&backup, &findings)
            };
            Ok(api::DescribeBackupResponse {
                backup: Some(description),
            })
        })
    }

    /// Asks the leaders for the progress of their uploads. A topic that is not uploaded lists only the partitions that
    /// still have objects.
    pub fn describe_bucket(
        &self,
        request: api::DescribeBucketRequest,
    ) -> BoxFuture<'_, Result<api::DescribeBucketResponse, OperationError>> {
        Box::pin(async move {
            self.shared_destination()?;
            let backup_all_topics = self.tiering.backup_settings().all_topics;
            let selected = self.select_topics(&request.topic)?;
            let mut statuses = self.upload_statuses(&selected).await;

            let mut topics = Vec::new();
            for topic in selected {
                let uploads = topic_uploads(&topic.name, &topic.configs, backup_all_topics);
                let exclusion = match uploads.mode {
                    UploadMode::On => None,
                    UploadMode::Paused => Some(Exclusion::CopyDisabled),
                    UploadMode::Off | UploadMode::Discard => uploads.exclusion,
                };
                let unknown = exclusion
                    .is_none()
                    .then_some("no leader has reported the partition's uploads");

                let mut partitions = Vec::new();
                for (partition, record) in (0..).zip(&topic.partitions) {
                    let status = statuses
                        .remove(&record.group.0)
                        .or_else(|| unknown.map(failed_status));
                    partitions.extend(status.map(|status| api::BucketPartition {
                        partition,
                        ..status
                    }));
                }

                topics.push(api::BucketTopic {
                    name: topic.name.clone(),
                    not_uploaded: exclusion
                        .map(|reason| reason.to_string())
                        .unwrap_or_default(),
                    partitions,
                });
            }

            Ok(api::DescribeBucketResponse { topics })
        })
    }

    /// Lists the backups. A wrong or emptied bucket causes an error, instead of an empty list.
    pub(super) async fn read_catalog(&self) -> Result<(Arc<dyn Bucket>, Catalog), OperationError> {
        let Destination {
            bucket, cluster, ..
        } = self.shared_destination()?;

        let catalog = Catalog::read(&bucket, cluster).await?;
        if catalog.backups().is_empty() {
            self.verify_bucket().await?;
        }

        Ok((bucket, catalog))
    }

    /// Returns the named topic or, for an empty name, all topics in the order of their names.
    pub(super) fn select_topics(&self, name: &str) -> Result<Vec<Arc<TopicImage>>, OperationError> {
        if !name.is_empty() {
            let unknown =
                || OperationError::NotFound(format!("topic `{name:.255}` does not exist"));
            return Ok(vec![self.cluster.topic(name).ok_or_else(unknown)?]);
        }

        let mut topics: Vec<_> = self.view.image().topics.iter().cloned().collect();
        topics.order_by(|left, right| left.name.cmp(&right.name));
        Ok(topics)
    }

    async fn upload_statuses(
        &self,
        topics: &[Arc<TopicImage>],
    ) -> BTreeMap<u64, api::BucketPartition> {
        let mut by_leader: BTreeMap<NodeId, Vec<u64>> = BTreeMap::new();
        for partition in topics.iter().flat_map(|topic| &topic.partitions) {
            if let Some(node) = self.forwarder.live_leader(partition.group) {
                by_leader.entry(node).or_default().push(partition.group.0);
            }
        }

        let calls = by_leader
            .into_iter()
            .map(|(node, groups)| self.statuses_on(node, groups));
        join_all(calls).await.into_iter().flatten().collect_map()
    }

    async fn statuses_on(
        &self,
        node: NodeId,
        groups: Vec<u64>,
    ) -> Vec<(u64, api::BucketPartition)> {
        match self
            .ask::<Vec<UploadStatus>>(node, BackupInquiry::Statuses(groups.clone()))
            .await
        {
            Ok(statuses) => statuses
                .into_iter()
                .map(|status| (status.group, status_of(node, status)))
                .collect(),
            Err(error) => groups
                .into_iter()
                .map(|group| (group, failed_status(&error.to_string())))
                .collect(),
        }
    }
}

/// Describes a backup without its partitions.
pub(super) fn description_of(backup: &Backup, findings: &Findings) -> api::BackupDescription {
    describe_with(backup, findings, |_| Vec::new())
}

fn describe_with(
    backup: &Backup,
    findings: &Findings,
    partitions: fn(&TopicBackup) -> Vec<api::BackupPartition>,
) -> api::BackupDescription {
    let mut topics: Vec<_> = backup
        .topics
        .iter()
        .map(|(id, topic)| api::BackupTopic {
            name: topic.name.clone(),
            id: id.to_string(),
            left_out: topic.left_out.clone().unwrap_or_default(),
            partition_count: u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX),
            offset_count: topic
                .partitions
                .iter()
                .map(|part| part.cut.end.since(part.cut.start))
                .fold(0, u64::saturating_add),
            partitions: partitions(topic),
        })
        .collect();
    topics.order_by(|left, right| left.name.cmp(&right.name));

    let mut inconsistencies = backup.inconsistencies.clone();
    inconsistencies.extend(findings.describe(|id| backup.name_of(id)));

    api::BackupDescription {
        id: backup.id.to_string(),
        time_ms: backup.time.0,
        consistent: inconsistencies.is_empty(),
        inconsistencies,
        cluster_id: backup.cluster.to_string(),
        commit_delay_us: u64::try_from(backup.commit_delay.as_micros()).unwrap_or(u64::MAX),
        topics,
    }
}

fn partitions_of(topic: &TopicBackup) -> Vec<api::BackupPartition> {
    (0..)
        .zip(&topic.partitions)
        .map(|(partition, part)| api::BackupPartition {
            partition,
            start_offset: part.cut.start.0,
            end_offset: part.cut.end.0,
        })
        .collect()
}

fn status_of(leader: NodeId, status: UploadStatus) -> api::BucketPartition {
    api::BucketPartition {
        partition: status.partition,
        leader: Some(leader.0),
        start_offset: status.start_offset,
        local_start_offset: status.local_start,
        next_upload_offset: status.uploaded_up_to,
        high_watermark: status.high_watermark,
        uploaded_bytes: status.remote_bytes,
        lag_ms: status.lag_ms,
        inherited_objects: status.inherited_objects,
        error: status.error.unwrap_or_default(),
    }
}

fn failed_status(error: &str) -> api::BucketPartition {
    api::BucketPartition {
        error: error.to_owned(),
        ..<_>::default()
    }
}
