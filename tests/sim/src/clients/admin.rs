//! A client that sends controller commands, such as broker registrations and topic creations, and retries until each
//! succeeds.

use std::collections::VecDeque;
use std::time::Duration;

use raftline_executor::payload::OutReply;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use raftline_shard::types::{CoordinatorCommand, CoordinatorError, Reply};

use super::{Around, Ask, Call, Wishes};

/// A queue of controller commands that are sent one at a time.
#[derive(Debug)]
pub struct Admin {
    commands: VecDeque<CoordinatorCommand>,
    leader: Option<NodeId>,
    under_way: Option<(u64, Monotonic)>,
    next_tag: u64,
}

impl Admin {
    /// Creates a client that will send `commands`.
    #[must_use]
    pub fn new(commands: impl IntoIterator<Item = CoordinatorCommand>) -> Self {
        Self { commands: commands.into_iter().collect(), leader: None, under_way: None, next_tag: 0 }
    }

    /// Appends a command to the queue.
    pub fn add(&mut self, command: CoordinatorCommand) {
        self.commands.push_back(command);
    }

    /// Returns whether all commands have succeeded.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.commands.is_empty()
    }

    pub(super) fn wake(&mut self, around: &mut Around<'_>, wishes: &mut Wishes) {
        let overdue = self.under_way.is_none_or(|(_, since)| since + around.patience <= around.now);
        let Some(command) = self.commands.front() else { return };
        if overdue {
            let to = around.node_or_any(self.leader.take());
            self.next_tag += 1;
            self.under_way = Some((self.next_tag, around.now));
            wishes.calls.push(Call { tag: self.next_tag, to, ask: Ask::Coordinate(command.clone()) });
        }
        wishes.wake_at(around.now + around.patience);
    }

    pub(super) fn answered(
        &mut self,
        tag: u64,
        reply: Option<OutReply>,
        around: &mut Around<'_>,
        wishes: &mut Wishes,
    ) {
        if self.under_way.is_none_or(|(asked, _)| asked != tag) {
            return;
        }
        self.under_way = None;
        let pause = around.rng.span(Duration::from_millis(10), Duration::from_millis(60));
        // Pauses spread the commands over the faults. A real broker does not pause between reports, and has 16 in
        // flight.
        let goes_on = around.calm && matches!(reply, Some(OutReply::Shard(Reply::Coordinated(Ok(_)))));
        wishes.wake_at(if goes_on { around.now } else { around.now + pause });
        match reply {
            Some(OutReply::Shard(Reply::Coordinated(Ok(_)))) => self.done(),
            Some(OutReply::Shard(Reply::Coordinated(Err(error)))) => match error {
                // An earlier attempt succeeded, but its response was lost.
                CoordinatorError::TopicExists { .. } => self.done(),
                CoordinatorError::NotLeader { leader } => self.leader = leader,
                // Too few brokers are registered yet, so send the other commands first.
                CoordinatorError::InvalidReplication { .. } => self.commands.rotate_left(1),
                CoordinatorError::OutcomeUnknown | CoordinatorError::Busy => {}
                CoordinatorError::UnknownTopic { .. }
                | CoordinatorError::UnknownPartition { .. }
                | CoordinatorError::NothingMoves { .. }
                | CoordinatorError::InvalidTopicName { .. }
                | CoordinatorError::InternalTopic { .. }
                | CoordinatorError::InvalidPartitions { .. }
                | CoordinatorError::InvalidAssignment { .. }
                | CoordinatorError::InvalidConfig { .. }
                | CoordinatorError::InvalidFeatureLevel { .. }
                | CoordinatorError::BrokerFull { .. }
                | CoordinatorError::IncarnationMismatch { .. }
                | CoordinatorError::DiskRemoved { .. }
                | CoordinatorError::InvalidRemoval { .. }
                | CoordinatorError::UnknownBroker { .. }
                | CoordinatorError::InvalidVoters { .. }
                | CoordinatorError::InvalidAccess { .. }
                | CoordinatorError::InvalidRecovery { .. }
                | CoordinatorError::SchemasChanged
                | CoordinatorError::SchemaReferenced { .. }
                | CoordinatorError::UnknownReference { .. }
                | CoordinatorError::SchemaIdTaken { .. }
                | CoordinatorError::LimitExceeded { .. } => {
                    wishes.outrage = Some(format!("the operator is told {error:?}"));
                }
            },
            _ => {}
        }
    }

    fn done(&mut self) {
        self.commands.pop_front();
    }
}
