//! Submits commands to this broker's replica of the metadata group, and describes why a command was rejected.

use crate::limits;
use crate::threads::handle::Shards;
use crate::view::NodeView;
use raftline_common::clock::Clock;
use raftline_executor::payload::OutReply;
use raftline_proto::ids::NodeId;
use raftline_shard::types::{CoordinatorCommand, CoordinatorError, CoordinatorReply, Event, Reply};
use std::sync::Arc;

/// A handle to this broker's replica of the metadata group, which executes commands while it is the controller.
#[derive(Clone)]
pub struct Coordinator {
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

/// The kinds of [`CoordinatorError`] that a client may need to distinguish.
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

impl Coordinator {
    pub fn new(shards: Shards, view: Arc<NodeView>, clock: Clock, brokers_max: usize) -> Self {
        Self { shards, view, clock, brokers_max }
    }

    /// Executes the command if this broker is the controller. Waits for the other brokers to apply a change, so that
    /// the client sees it on whichever broker it asks next.
    ///
    /// # Errors
    /// Fails if another broker is the controller, or if the controller rejects the command.
    pub async fn execute(&self, command: CoordinatorCommand) -> Result<CoordinatorReply, Refused> {
        if let CoordinatorCommand::CreateTopic { replication: Some(replication), .. } = command {
            self.wait_for_brokers(replication).await;
        }
        // Schema changes need no wait, because schema readers confirm the metadata index themselves.
        let changes_topics = !matches!(
            command,
            CoordinatorCommand::AllocateProducerIds
                | CoordinatorCommand::RegisterBroker(_)
                | CoordinatorCommand::AdmitBroker { .. }
                | CoordinatorCommand::SettlePartition { .. }
                | CoordinatorCommand::ReportReplica(_)
                | CoordinatorCommand::ChangeSchemas { .. }
                | CoordinatorCommand::ConfirmMetadata
        );
        let deadline = self.clock.after(limits::COORDINATE_TIMEOUT);
        let event = |request| Event::Coordinate { request, command, deadline };
        let decided = match self.shards.ask(event).await {
            Ok(OutReply::Shard(Reply::Coordinated(decided))) => decided?,
            // The shard is stuck.
            Ok(_) => return Err(CoordinatorError::OutcomeUnknown.into()),
            Err(_) => return Err(CoordinatorError::Busy.into()),
        };
        if changes_topics {
            // This broker's image already contains the change.
            self.view.applied_everywhere(self.view.image().applied, limits::APPLIED_WAIT).await;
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
        let registered =
            async { while self.view.image().brokers.len() < wanted && changes.changed().await.is_ok() {} };
        // After the timeout, the controller rejects the command if there are still too few brokers.
        drop(tokio::time::timeout(limits::REGISTRATION_WAIT, registered).await);
    }
}

impl Refused {
    /// Returns true if a retry of the same command may succeed.
    #[must_use]
    pub const fn may_pass(&self) -> bool {
        matches!(self.reason, Reason::NotLeader | Reason::OutcomeUnknown | Reason::Busy)
    }
}

impl From<CoordinatorError> for Refused {
    fn from(found: CoordinatorError) -> Self {
        let reason = match found {
            CoordinatorError::NotLeader { .. } => Reason::NotLeader,
            CoordinatorError::OutcomeUnknown => Reason::OutcomeUnknown,
            CoordinatorError::Busy => Reason::Busy,
            CoordinatorError::TopicExists { .. } => Reason::TopicExists,
            CoordinatorError::UnknownTopic { .. } | CoordinatorError::UnknownPartition { .. } => {
                Reason::UnknownTopic
            }
            CoordinatorError::InvalidTopicName { .. } => Reason::InvalidTopicName,
            CoordinatorError::InternalTopic { .. } => Reason::InternalTopic,
            CoordinatorError::InvalidPartitions { .. } => Reason::InvalidPartitions,
            CoordinatorError::InvalidReplication { .. } => Reason::InvalidReplication,
            CoordinatorError::InvalidConfig { .. } => Reason::InvalidConfig,
            CoordinatorError::NothingMoves { .. } => Reason::NothingMoves,
            CoordinatorError::InvalidAssignment { .. }
            | CoordinatorError::InvalidFeatureLevel { .. }
            | CoordinatorError::InvalidRemoval { .. }
            | CoordinatorError::UnknownBroker { .. }
            | CoordinatorError::InvalidVoters { .. }
            | CoordinatorError::InvalidAccess { .. }
            | CoordinatorError::InvalidRecovery { .. }
            | CoordinatorError::DiskRemoved { .. }
            | CoordinatorError::IncarnationMismatch { .. } => Reason::InvalidRequest,
            CoordinatorError::SchemasChanged => Reason::SchemasChanged,
            CoordinatorError::SchemaReferenced { .. } => Reason::SchemaReferenced,
            CoordinatorError::UnknownReference { .. } => Reason::UnknownReference,
            CoordinatorError::SchemaIdTaken { .. } => Reason::SchemaIdTaken,
            CoordinatorError::BrokerFull { .. } | CoordinatorError::LimitExceeded { .. } => {
                Reason::LimitExceeded
            }
        };
        let leader = match found {
            CoordinatorError::NotLeader { leader } => leader,
            _ => None,
        };
        Self { reason, text: found.to_string(), leader }
    }
}
