//! The controller's part of a restore, which makes the topic writable.

use super::limits::POLL_INTERVAL;
use super::supervisor::Task;
use super::unavailable;
use crate::OperationError;
use raftline_shard::types::{ControllerCommand, LinkAction, LinkCommand};
use std::ops::ControlFlow;

impl Task {
    /// Ends the restore if all partitions are closed, and otherwise pauses. A new controller may repeat every step.
    pub(super) async fn try_to_complete(&self) -> Result<ControlFlow<()>, OperationError> {
        let service = &self.service;
        let topic = &self.job.topic;
        let restore = &self.job.restore;

        let statuses = service.statuses(topic.id).await;
        let closed_count = statuses.values().filter(|status| status.is_closed).count();
        if closed_count < restore.offsets.len() {
            tokio::time::sleep(2 * POLL_INTERVAL).await;
            return Ok(ControlFlow::Continue(()));
        }

        if Box::pin(service.broker.tables.check_linked(topic))
            .await
            .is_err()
        {
            return Err(unavailable(
                "the table is still loading, or --before-offset cut it in the middle of a change",
            ));
        }
        if restore.with_groups {
            Box::pin(service.restore_groups(&topic.name, restore)).await?;
        }

        let ends = restore.offsets.iter().map(|offsets| offsets.end).collect();
        let topics = vec![(topic.linked_topic(), ends)];
        let command = LinkCommand::for_restore(LinkAction::FinishCutover { topics });
        service
            .broker
            .cluster
            .execute(ControllerCommand::Link(command), None)
            .await?;

        Ok(ControlFlow::Break(()))
    }
}
