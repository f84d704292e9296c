//! Restores one topic from a backup, through the append path of cluster links (docs/internals/links.md).
//!
//! A request makes a `plan`, and creates a read-only topic whose metadata names the backup. The `supervisor` then runs a
//! `partition_copy` on each leader, and the `completion` on the controller's broker. All progress is in the metadata
//! and the logs, so any broker can continue.

mod completion;
mod group_offsets;
mod limits;
mod losses;
mod partition_copy;
mod plan;
mod supervisor;

use crate::OperationError;
use crate::backups::check_not_excluded;
use limits::ERRORS_MAX;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::backup_api as api;
use raftline_proto::ids::{NodeId, TopicId};
use raftline_proto::links::TopicRestore;
use raftline_services::broker::Broker;
use raftline_services::inquiry::Inquiry;
use raftline_services::tiering::BudgetedChunks;
use raftline_services::tiering::restore_progress::RestoreStatus;
use raftline_shard::controller::topic_changes::pending_error;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{ControllerCommand, DisplayName, LinkAction, LinkCommand};
use raftline_tiering::backup::{self, Backup};
use raftline_tiering::bucket::Bucket;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The service for `raftline topic restore`.
pub struct TopicRestores {
    broker: Arc<Broker>,
    node: NodeId,
}

impl TopicRestores {
    pub(crate) fn new(broker: &Arc<Broker>) -> Self {
        Self {
            broker: Arc::clone(broker),
            node: broker.identity.node(),
        }
    }

    /// Begins a restore. Repeating the request succeeds while that restore runs.
    ///
    /// # Errors
    /// Fails if the new name is in use, or if no backup can satisfy the request.
    pub async fn restore(
        &self,
        request: api::RestoreTopicRequest,
    ) -> Result<api::RestoreTopicResponse, OperationError> {
        check_not_excluded(&self.broker.view, self.node)?;
        let image = self.confirmed_image().await?;
        let plan = Box::pin(self.plan(&image, &request)).await?;
        let name = plan.response.topic.clone();

        if let Some(existing) = image.topics.named(&name) {
            if existing.running_restore() == Some(&plan.restore) {
                return Ok(plan.response);
            }
            let earlier = plan.earlier_topic.map(|hint| format!(". Note that {hint}"));
            return Err(OperationError::Exists(format!(
                "topic {name} exists, and a restore never overwrites a topic. Choose another name (`--as` in the CLI){}",
                earlier.unwrap_or_default()
            )));
        }

        if let Some(deletion) = image.topic_changes.pending(&name) {
            let pending = pending_error(&image, &self.broker.view.conditions(), deletion);
            return Err(OperationError::Exists(format!(
                "{pending}. Until then, restore the topic under another name (`--as` in the CLI)"
            )));
        }

        let command = ControllerCommand::Link(LinkCommand::for_restore(LinkAction::RestoreTopic {
            id: TopicId(rand::random()),
            name,
            replication: plan.replication,
            configs: plan.configs,
            restore: Arc::new(plan.restore),
        }));
        if request.dry_run {
            self.broker.cluster.validate(&command)?;
        } else {
            self.broker.cluster.execute(command, None).await?;
        }
        Ok(plan.response)
    }

    /// Returns the progress of a running or finished restore.
    ///
    /// # Errors
    /// Fails unless a restore created the topic.
    pub async fn describe(
        &self,
        request: api::DescribeTopicRestoreRequest,
    ) -> Result<api::DescribeTopicRestoreResponse, OperationError> {
        check_not_excluded(&self.broker.view, self.node)?;
        let image = self.confirmed_image().await?;
        let topic = image.topics.named(&request.topic);
        let restore = topic.and_then(|topic| topic.link.as_ref()?.restore.as_ref());
        let Some((topic, restore)) = topic.zip(restore) else {
            return Err(OperationError::NotFound(format!(
                "topic {} was deleted, or is not a restored topic",
                DisplayName(&request.topic)
            )));
        };

        let mut response = api::DescribeTopicRestoreResponse {
            backup_id: restore.backup.clone(),
            done: topic.running_restore().is_none(),
            offsets_total: restore
                .offsets
                .iter()
                .map(|offsets| offsets.end.since(offsets.start))
                .sum(),
            ..Default::default()
        };
        if response.done {
            response.offsets_done = response.offsets_total;
            response.losses = Box::pin(self.losses(restore, &topic.name)).await?;
            return Ok(response);
        }

        let statuses = self.statuses(topic.id).await;
        for (index, offsets) in (0..).zip(&restore.offsets) {
            if let Some(status) = statuses.get(&Some(index)) {
                response.offsets_done += status.copied_end.saturating_sub(offsets.start.0);
            }
        }
        response.errors = statuses
            .into_values()
            .filter_map(|status| status.error)
            .take(ERRORS_MAX)
            .collect();
        Ok(response)
    }

    /// Asks all brokers about a topic's tasks. The report with the highest term counts.
    async fn statuses(&self, topic: TopicId) -> BTreeMap<Option<u32>, RestoreStatus> {
        let nodes: Vec<_> = self.broker.view.image().brokers.keys().copied().collect();
        let inquiry = Inquiry::Restore(topic.to_string());
        let answers = self
            .broker
            .forwarder
            .inquire_all::<Vec<RestoreStatus>>(nodes, &inquiry)
            .await;

        let mut statuses: Vec<_> = answers.into_values().flatten().flatten().collect();
        statuses.order_by_key(|status| status.term);
        statuses
            .into_iter()
            .map(|status| (status.partition, status))
            .collect_map()
    }

    async fn load_backup(&self, restore: &TopicRestore) -> Result<Backup, OperationError> {
        let bucket = self.bucket()?;
        let backups = backup::list_backups(bucket, restore.cluster).await?;
        let listed = plan::find_backup(&backups, &restore.backup)?;

        Ok(backup::load(bucket, &listed).await?)
    }

    /// Runs work that may decompress batches on the validation threads.
    async fn on_pool<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, OperationError> + Send + 'static,
    ) -> Result<T, OperationError> {
        let outcome = self
            .broker
            .batches
            .run_on_pool(&Arc::from("topic-restore"), work)
            .await;
        outcome.ok_or_else(|| unavailable("the check of a batch was interrupted"))?
    }

    async fn confirmed_image(&self) -> Result<Arc<MetadataImage>, OperationError> {
        let image = self.broker.cluster.confirmed_image(None).await?;
        image.ok_or_else(|| unavailable("this broker's metadata is not current: try again"))
    }

    fn bucket(&self) -> Result<&Arc<dyn Bucket>, OperationError> {
        self.broker.tiering.bucket().ok_or_else(|| self.no_bucket())
    }

    /// Fails unless this broker's bucket has the cluster's marker now.
    async fn verify_bucket(&self) -> Result<(), OperationError> {
        let tiering = &self.broker.tiering;
        let guard = tiering.guard().ok_or_else(|| self.no_bucket())?;
        Ok(guard.verify().await?)
    }

    fn chunks(&self) -> Result<BudgetedChunks, OperationError> {
        self.broker.tiering.chunks().ok_or_else(|| self.no_bucket())
    }

    fn no_bucket(&self) -> OperationError {
        OperationError::Disabled(format!(
            "broker {} has no bucket: start every broker with --bucket URL",
            self.node
        ))
    }
}

fn unavailable(cause: &str) -> OperationError {
    OperationError::Unavailable(cause.to_owned())
}

fn unreadable(cause: impl std::fmt::Display) -> OperationError {
    OperationError::External(format!("a batch of the backup cannot be restored: {cause}"))
}
