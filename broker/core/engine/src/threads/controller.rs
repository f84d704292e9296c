//! Submits commands to this broker's replica of the metadata group, and describes why a command was rejected.

use crate::limits;
use crate::threads::handle::Shards;
use crate::view::NodeView;
use raftline_common::clock::Clock;
use raftline_executor::payload::OutReply;
use raftline_proto::ids::NodeId;
use raftline_shard::types::{ControllerCommand, ControllerError, ControllerReply, Event, Reply};
use std::sync::Arc;

/// A handle to this broker's replica of the metadata group, which executes commands while it is the controller.
#[derive(Clone)]
pub struct LocalController {
    shards: Shards,
    view: Arc<NodeView>,
    clock: Clock,
    /// The number of configured brokers.
    brokers_max: usize,
}

/// The error of a metadata command that did not succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The machine-readable cause.
    pub reason: Reason,
    /// A message for people, with the request, the cause and the next step.
    pub text: String,
    /// The current controller, if it is known and the reason is `NotLeader`.
    pub leader: Option<NodeId>,
}

/// The kinds of [`ControllerError`] that a client may need to distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    NotLeader,
    OutcomeUnknown,
    Busy,
    TopicExists,
    UnknownTopic,
    InvalidTopicName,
    InternalTopic,
    InvalidPartitions,
    InvalidReplication,
    InvalidConfig,
    InvalidRequest,
    LimitExceeded,
    SchemasChanged,
    SchemaReferenced,
    UnknownReference,
    SchemaIdTaken,
    NothingMoves,
}

impl LocalController {
    pub fn new(shards: Shards, view: Arc<NodeView>, clock: Clock, brokers_max: usize) -> Self {
        Self {
            shards,
            view,
            clock,
            brokers_max,
        }
    }

    /// Executes the command if this broker is the controller. Waits for the other brokers to apply a change, so that
    /// the client sees it on whichever broker it asks next.
    ///
    /// # Errors
    /// Fails if another broker is the controller, or if the controller rejects the command.
    pub async fn execute(&self, command: ControllerCommand) -> Result<ControllerReply, Refused> {
        if let ControllerCommand::CreateTopic {
            replication: Some(replication),
            ..
        } = command
        {
            self.wait_for_brokers(replication).await;
        }

        // Schema changes need no wait, because schema readers confirm the metadata index themselves.
        let changes_topics = !matches!(
            command,
            ControllerCommand::AllocateProducerIds
                | ControllerCommand::RegisterBroker(_)
                | ControllerCommand::AdmitBroker { .. }
                | ControllerCommand::SettlePartition { .. }
                | ControllerCommand::ReportReplica(_)
                | ControllerCommand::ChangeSchemas { .. }
                | ControllerCommand::ConfirmMetadata
        );

        let deadline = self.clock.after(limits::METADATA_COMMIT_TIMEOUT);
        let busy = busy_text(&command);
        let event = |request| Event::ControllerCommand {
            request,
            command: Box::new(command),
            deadline,
        };
        let decided = match self.shards.ask(event).await {
            Ok(OutReply::Shard(Reply::Controller(decided))) => match (decided, busy) {
                (Err(ControllerError::Busy), Some(text)) => return Err(Refused::busy(text)),
                (decided, _) => decided?,
            },
            // The shard is stuck.
            Ok(_) => return Err(ControllerError::OutcomeUnknown.into()),
            Err(_) => {
                let text = "nothing was done, because the broker is busy with other requests: try again in \
                    a moment";
                return Err(Refused::busy(text));
            }
        };

        if changes_topics {
            // This broker's image already contains the change.
            self.view
                .applied_everywhere(self.view.image().applied, limits::APPLIED_WAIT)
                .await;
        }

        Ok(decided)
    }

    /// Waits a bounded time for `wanted` brokers to register, unless fewer are configured. The brokers of a new cluster
    /// register one by one, and a topic created at that moment would otherwise be rejected.
    async fn wait_for_brokers(&self, wanted: u32) {
        let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
        if wanted > self.brokers_max {
            return;
        }
        let mut changes = self.view.changes();
        let registered = async {
            while self.view.image().brokers.len() < wanted && changes.changed().await.is_ok() {}
        };
        // After the timeout, the controller rejects the command if there are still too few brokers.
        drop(tokio::time::timeout(limits::REGISTRATION_WAIT, registered).await);
    }
}

/// Returns what [`ControllerError::Busy`] means for a command that has to wait for a change among the brokers.
const fn busy_text(command: &ControllerCommand) -> Option<&'static str> {
    match command {
        ControllerCommand::RemoveBroker { .. } => Some(
            "the broker was not removed, because another change to the cluster is still in progress: try \
             again in a moment",
        ),
        ControllerCommand::AdmitBroker { .. } => {
            Some("the cluster cannot add a broker until another change has finished")
        }
        ControllerCommand::RaiseFeatureLevel { .. } => Some(
            "the feature level was not changed, because a broker is restarting or another change to the \
             cluster is still in progress: try again in a moment",
        ),
        _ => None,
    }
}

impl Refused {
    fn busy(text: &str) -> Self {
        Self {
            reason: Reason::Busy,
            text: text.to_owned(),
            leader: None,
        }
    }

    /// Returns true if a retry of the same command may succeed.
    #[must_use]
    pub const fn is_retriable(&self) -> bool {
        matches!(
            self.reason,
            Reason::NotLeader | Reason::OutcomeUnknown | Reason::Busy
        )
    }
}

impl From<ControllerError> for Refused {
    fn from(found: ControllerError) -> Self {
        let reason = match found {
            ControllerError::NotLeader { .. } => Reason::NotLeader,
            ControllerError::OutcomeUnknown | ControllerError::ChangePending { .. } => {
                Reason::OutcomeUnknown
            }
            ControllerError::Busy => Reason::Busy,
            ControllerError::TopicExists { .. } => Reason::TopicExists,
            ControllerError::UnknownTopic { .. } | ControllerError::UnknownPartition { .. } => {
                Reason::UnknownTopic
            }
            ControllerError::InvalidTopicName { .. } => Reason::InvalidTopicName,
            ControllerError::InternalTopic { .. } => Reason::InternalTopic,
            ControllerError::InvalidPartitions { .. } => Reason::InvalidPartitions,
            ControllerError::InvalidReplication { .. } => Reason::InvalidReplication,
            ControllerError::InvalidConfig { .. } => Reason::InvalidConfig,
            ControllerError::NoReassignment { .. } => Reason::NothingMoves,
            ControllerError::InvalidAssignment { .. }
            | ControllerError::InvalidSplit { .. }
            | ControllerError::InvalidLink { .. }
            | ControllerError::InvalidFeatureLevel { .. }
            | ControllerError::InvalidRemoval { .. }
            | ControllerError::UnknownBroker { .. }
            | ControllerError::InvalidVoters { .. }
            | ControllerError::InvalidAccess { .. }
            | ControllerError::InvalidRecovery { .. }
            | ControllerError::DiskRemoved { .. }
            | ControllerError::BalancerOutdated
            | ControllerError::IncarnationMismatch { .. } => Reason::InvalidRequest,
            ControllerError::SchemasChanged => Reason::SchemasChanged,
            ControllerError::SchemaReferenced { .. } => Reason::SchemaReferenced,
            ControllerError::UnknownReference { .. } => Reason::UnknownReference,
            ControllerError::SchemaIdTaken { .. } => Reason::SchemaIdTaken,
            ControllerError::BrokerFull { .. } | ControllerError::LimitExceeded { .. } => {
                Reason::LimitExceeded
            }
        };

        let leader = match found {
            ControllerError::NotLeader { leader } => leader,
            _ => None,
        };

        Self {
            reason,
            text: found.to_string(),
            leader,
        }
    }
}
