//! Sends queries about backups to the controller or to partitions' leaders, and answers them.

use super::Backups;
use super::controller::Controller;
use crate::OperationError;
use futures_util::future::BoxFuture;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_services::inquiry::backups::{BackupInquiry, Packed};
use raftline_services::inquiry::{Inquiry, InquiryError, json_text};
use raftline_tiering::backup::cut::{Interruption, Step};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

impl Backups {
    /// Answers a query with JSON.
    pub(crate) fn answer(&self, inquiry: BackupInquiry) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let answer = self.try_answer(inquiry).await;
            answer.unwrap_or_else(|error| json_text(&Err::<(), _>(error)))
        })
    }

    /// Sends a query to any broker, including this one.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        inquiry: BackupInquiry,
    ) -> Result<T, OperationError> {
        self.forwarder
            .ask_service(node, Inquiry::Backups(inquiry))
            .await
    }

    /// Sends a query to a Raft group's leader, and repeats it during an election.
    pub(super) async fn ask_leader<T: DeserializeOwned>(
        &self,
        group: GroupId,
        inquiry: BackupInquiry,
    ) -> Result<T, OperationError> {
        let attempt = || async {
            match self.forwarder.live_leader(group) {
                Some(node) => self.ask::<T>(node, inquiry.clone()).await,
                None if group == GroupId::METADATA => Err(Interruption::Deposed.into()),
                None => Err(self.no_leader(group)),
            }
        };

        self.forwarder
            .retry_briefly(attempt, OperationError::is_temporary)
            .await
    }

    pub(super) async fn ask_controller<T: prost::Message + Default>(
        &self,
        inquiry: BackupInquiry,
    ) -> Result<T, OperationError> {
        self.shared_destination()?;

        let answer: Packed = self.ask_leader(GroupId::METADATA, inquiry).await?;
        Ok(answer.message().ok_or(InquiryError::Unsupported)?)
    }

    pub(super) fn no_leader(&self, group: GroupId) -> OperationError {
        let name = self.view.name_of(group);
        OperationError::Unavailable(format!(
            "partition {name} has no leader: run `raftline cluster health`"
        ))
    }

    async fn try_answer(&self, inquiry: BackupInquiry) -> Result<String, OperationError> {
        Ok(match inquiry {
            BackupInquiry::Create { ticket, purpose } => {
                let response = self.own_controller()?.poll_backup(&ticket, purpose).await?;
                success(Packed::of_message(&response))
            }
            BackupInquiry::Adopt {
                ticket,
                accept_loss,
            } => {
                let controller = self.own_controller()?;
                let response = controller.poll_adoption(&ticket, accept_loss).await?;
                success(Packed::of_message(&response))
            }
            BackupInquiry::Summary => success(self.tiering.backup_summary()),
            BackupInquiry::MarksChanged => {
                Box::pin(self.own_controller()?.read_labels(self)).await?;
                success(())
            }
            BackupInquiry::Step {
                step: Step::Store, ..
            }
            | BackupInquiry::Statuses(_)
            | BackupInquiry::ReplaceMissing { .. }
                if self.tiering.bucket().is_none() =>
            {
                return Err(self.no_bucket());
            }
            BackupInquiry::Step {
                attempt,
                step,
                parts,
            } => success(self.leader.perform(attempt, step, parts).await),
            BackupInquiry::Manifest(group) => {
                let status = self.leader.confirmed_status(GroupId(group)).await;
                let status = status.ok_or_else(|| self.no_leader(GroupId(group)))?;
                success((
                    status.term.0,
                    Packed::new(|writer| status.tiers.manifest.encode(writer)),
                ))
            }
            BackupInquiry::Statuses(groups) => {
                let statuses: Vec<_> = groups
                    .into_iter()
                    .filter_map(|group| self.tiering.status(GroupId(group)))
                    .collect();
                success(statuses)
            }
            BackupInquiry::ReplaceMissing { attempt, group } => success(
                self.tiering
                    .replace_missing(GroupId(group), attempt)
                    .await?,
            ),
            BackupInquiry::Verify(request) => {
                let request = request.message().ok_or(InquiryError::Unsupported)?;
                success(Packed::of_message(
                    &Box::pin(self.verify_here(request)).await?,
                ))
            }
        })
    }

    pub(super) fn own_controller(&self) -> Result<Arc<Controller>, OperationError> {
        self.destination()?;

        Ok(self
            .controller
            .lock()
            .clone()
            .ok_or(Interruption::Deposed)?)
    }
}

fn success(answer: impl Serialize) -> String {
    json_text(&Ok::<_, OperationError>(answer))
}
