//! Sends queries about backups to the controller or to partitions' leaders, and answers them.

use super::controller::Controller;
use super::{BackupError, Backups};
use crate::inquiry::backups::{BackupInquiry, Packed};
use crate::inquiry::{Inquiry, InquiryError, json_text};
use crate::limits::FORWARD_LEADER_WAIT;
use futures_util::future::BoxFuture;
use raftline_proto::ids::{GroupId, NodeId};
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
    ) -> Result<T, BackupError> {
        let answer: Result<T, BackupError> = if node == self.node {
            serde_json::from_str(&self.answer(inquiry).await)
                .map_err(|_| InquiryError::Unsupported)?
        } else {
            Box::pin(self.forwarder.inquire(node, &Inquiry::Backups(inquiry)))
                .await?
                .0
        };

        answer
    }

    /// Sends a query to a Raft group's leader, and repeats it during an election.
    pub(super) async fn ask_leader<T: DeserializeOwned>(
        &self,
        group: GroupId,
        inquiry: BackupInquiry,
    ) -> Result<T, BackupError> {
        let deadline = self.clock.after(FORWARD_LEADER_WAIT);

        loop {
            let answer = match self.leader_of(group) {
                Some(node) => self.ask(node, inquiry.clone()).await,
                None if group == GroupId::COORDINATOR => Err(Interruption::Deposed.into()),
                None => Err(self.no_leader(group)),
            };

            if !matches!(answer, Err(BackupError::Unavailable(_)))
                || self.clock.monotonic() >= deadline
            {
                return answer;
            }

            self.forwarder.wait_for_change().await;
        }
    }

    pub(super) async fn ask_controller<T: prost::Message + Default>(
        &self,
        inquiry: BackupInquiry,
    ) -> Result<T, BackupError> {
        self.destination()?;

        let answer: Packed = self.ask_leader(GroupId::COORDINATOR, inquiry).await?;
        Ok(answer.message().ok_or(InquiryError::Unsupported)?)
    }

    /// Returns a Raft group's leader, if that broker is up.
    pub(super) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        self.view
            .leader(group)?
            .leader
            .filter(|node| *node == self.node || self.view.is_alive(*node))
    }

    fn no_leader(&self, group: GroupId) -> BackupError {
        let name = self.view.name_of(group);
        BackupError::Unavailable(format!(
            "partition {name} has no leader: run `raftline cluster health`"
        ))
    }

    async fn try_answer(&self, inquiry: BackupInquiry) -> Result<String, BackupError> {
        Ok(match inquiry {
            BackupInquiry::Create { ticket, purpose } => {
                let response = self.own_controller()?.poll_backup(&ticket, purpose).await?;
                success(Packed::of_message(&response))
            }
            BackupInquiry::Clean { ticket } => {
                let response = self.own_controller()?.poll_cleanup(&ticket).await?;
                success(Packed::of_message(&response))
            }
            BackupInquiry::Step {
                step: Step::Store, ..
            }
            | BackupInquiry::Statuses(_)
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
            BackupInquiry::Verify(request) => {
                let request = request.message().ok_or(InquiryError::Unsupported)?;
                success(Packed::of_message(
                    &Box::pin(self.verify_here(request)).await?,
                ))
            }
        })
    }

    fn own_controller(&self) -> Result<Arc<Controller>, BackupError> {
        self.destination()?;

        Ok(self
            .controller
            .lock()
            .clone()
            .ok_or(Interruption::Deposed)?)
    }
}

fn success(answer: impl Serialize) -> String {
    json_text(&Ok::<_, BackupError>(answer))
}
