//! A client that sends controller commands, such as broker registrations and topic creations, and retries until each
//! succeeds.

use std::collections::VecDeque;
use std::time::Duration;

use raftline_executor::payload::OutReply;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use raftline_shard::types::{ControllerCommand, ControllerError, Reply};

use super::{Call, ClientEnv, ClientOutput, Request};

/// A queue of controller commands that are sent one at a time.
#[derive(Debug)]
pub struct Admin {
    commands: VecDeque<ControllerCommand>,
    leader: Option<NodeId>,
    in_flight: Option<(u64, Monotonic)>,
    next_tag: u64,
}

impl Admin {
    /// Creates a client that will send `commands`.
    #[must_use]
    pub fn new(commands: impl IntoIterator<Item = ControllerCommand>) -> Self {
        Self {
            commands: commands.into_iter().collect(),
            leader: None,
            in_flight: None,
            next_tag: 0,
        }
    }

    /// Appends a command to the queue.
    pub fn add(&mut self, command: ControllerCommand) {
        self.commands.push_back(command);
    }

    /// Returns whether all commands have succeeded.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.commands.is_empty()
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        let overdue = self
            .in_flight
            .is_none_or(|(_, since)| since + around.timeout <= around.now);
        let Some(command) = self.commands.front() else {
            return;
        };

        if overdue {
            let to = around.node_or_any(self.leader.take());
            self.next_tag += 1;
            self.in_flight = Some((self.next_tag, around.now));
            output.calls.push(Call {
                tag: self.next_tag,
                to,
                ask: Request::Controller(command.clone()),
            });
        }

        output.wake_at(around.now + around.timeout);
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        reply: Option<OutReply>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        if self.in_flight.is_none_or(|(asked, _)| asked != tag) {
            return;
        }

        self.in_flight = None;
        let pause = around
            .rng
            .span(Duration::from_millis(10), Duration::from_millis(60));

        // Pauses spread the commands over the faults. A real broker does not pause between reports, and has 16 in
        // flight.
        let goes_on =
            around.faults_ended && matches!(reply, Some(OutReply::Shard(Reply::Controller(Ok(_)))));
        output.wake_at(if goes_on {
            around.now
        } else {
            around.now + pause
        });

        match reply {
            Some(OutReply::Shard(Reply::Controller(Ok(_)))) => self.done(),
            Some(OutReply::Shard(Reply::Controller(Err(error)))) => match error {
                // An earlier attempt succeeded, but its response was lost.
                ControllerError::TopicExists { .. } => self.done(),
                ControllerError::NotLeader { leader } => self.leader = leader,
                // Too few brokers are registered yet, so send the other commands first.
                ControllerError::InvalidReplication { .. } => self.commands.rotate_left(1),
                ControllerError::OutcomeUnknown
                | ControllerError::Busy
                | ControllerError::ChangePending { .. } => {}
                ControllerError::UnknownTopic { .. }
                | ControllerError::UnknownPartition { .. }
                | ControllerError::NoReassignment { .. }
                | ControllerError::InvalidTopicName { .. }
                | ControllerError::InternalTopic { .. }
                | ControllerError::InvalidPartitions { .. }
                | ControllerError::InvalidAssignment { .. }
                | ControllerError::InvalidSplit { .. }
                | ControllerError::InvalidLink { .. }
                | ControllerError::InvalidConfig { .. }
                | ControllerError::InvalidFeatureLevel { .. }
                | ControllerError::BrokerFull { .. }
                | ControllerError::IncarnationMismatch { .. }
                | ControllerError::DiskRemoved { .. }
                | ControllerError::InvalidRemoval { .. }
                | ControllerError::UnknownBroker { .. }
                | ControllerError::InvalidVoters { .. }
                | ControllerError::InvalidAccess { .. }
                | ControllerError::InvalidRecovery { .. }
                | ControllerError::BalancerOutdated
                | ControllerError::SchemasChanged
                | ControllerError::SchemaReferenced { .. }
                | ControllerError::UnknownReference { .. }
                | ControllerError::SchemaIdTaken { .. }
                | ControllerError::LimitExceeded { .. } => {
                    output.violation = Some(format!("the operator is told {error:?}"));
                }
            },
            _ => {}
        }
    }

    fn done(&mut self) {
        self.commands.pop_front();
    }
}
