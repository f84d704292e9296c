//! This node's own replica of the coordinator group, asked to decide; and what anybody who asked is told where nothing was
//! done.

use crate::clock::Clock;
use crate::engine::handle::Shards;
use crate::engine::payload::OutReply;
use crate::engine::view::NodeView;
use crate::limits;
use raftline_proto::ids::NodeId;
use raftline_shard::types::{CoordinatorCommand, CoordinatorError, CoordinatorReply, Event, Reply};
use std::sync::Arc;

/// The way to this broker's replica of the coordinator group, which decides if it leads.
#[derive(Clone)]
pub struct Coordinator {
    shards: Shards,
    view: Arc<NodeView>,
    clock: Clock,
    /// As many as are configured.
    brokers_max: usize,
}

/// Why the cluster did not do what was asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// For programs.
    pub reason: Reason,
    /// For people: what was asked, what was found and what to do next.
    pub text: String,
    /// Who leads the coordinator group, if that is the reason and it is known.
    pub leader: Option<NodeId>,
}

/// See [`CoordinatorError`]: of what a client may have to tell apart.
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
    pub(crate) fn new(shards: Shards, view: Arc<NodeView>, clock: Clock, brokers_max: usize) -> Self {
        Self { shards, view, clock, brokers_max }
    }

    /// Has the command decided, if this node leads the group. What is answered is true whichever broker is asked next.
    ///
    /// # Errors
    /// Another node leads, or the coordinator refuses it.
    pub(crate) async fn execute(&self, command: CoordinatorCommand) -> Result<CoordinatorReply, Refused> {
        if let CoordinatorCommand::CreateTopic { replication: Some(replication), .. } = command {
            self.wait_for_brokers(replication).await;
        }
        // Who reads schemas asks how far the metadata is.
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
            // The shard does not go on.
            Ok(_) => return Err(CoordinatorError::OutcomeUnknown.into()),
            Err(_) => return Err(CoordinatorError::Busy.into()),
        };
        if changes_topics {
            // The change is in this broker's image by now.
            self.view.applied_everywhere(self.view.image().applied, limits::APPLIED_WAIT).await;
        }
        Ok(decided)
    }

    /// While a cluster starts, its brokers register one after the other: a topic for all of them that is created in that
    /// moment waits for them, rather than be refused. Not longer than a while, and not for more than there can be.
    async fn wait_for_brokers(&self, wanted: u32) {
        let wanted = usize::try_from(wanted).unwrap_or(usize::MAX);
        if wanted > self.brokers_max {
            return;
        }
        let mut changes = self.view.changes();
        let registered =
            async { while self.view.image().brokers.len() < wanted && changes.changed().await.is_ok() {} };
        // Whoever is registered by then has to do; the coordinator says if that is not enough.
        drop(tokio::time::timeout(limits::REGISTRATION_WAIT, registered).await);
    }
}

impl Refused {
    /// Whether the same may be done if it is asked for again.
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
