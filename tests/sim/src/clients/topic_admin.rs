//! A client that creates, alters, grows and optionally deletes a series of topics during the workload. It also
//! allocates producer ids.

use std::collections::BTreeMap;

use raftline_executor::payload::OutReply;
use raftline_proto::ids::{NodeId, TopicId};
use raftline_proto::time::Monotonic;
use raftline_shard::types::{ControllerCommand, ControllerError, Reply};

use super::{Call, ClientEnv, ClientOutput, Request};
use crate::plan::Meddling;

/// The id of the first topic that this client creates. No producer writes to this client's topics.
pub const FIRST_EXTRA_TOPIC: TopicId = TopicId(1 << 64);

/// The maximum number of topics that this client creates if it is configured not to delete them.
const TOPICS_MAX: u128 = 6;

/// A client that takes each of its topics through a fixed sequence of changes.
#[derive(Debug)]
pub struct TopicAdmin {
    what: Meddling,
    replication: u32,
    number: u128,
    partitions: u32,
    next: TopicChange,
    /// The number of times that the current command was sent.
    tries: u32,
    leader: Option<NodeId>,
    in_flight: Option<(u64, Monotonic)>,
    /// The pending requests that check whether a topic still exists. The key is the request's tag, and the value is the
    /// topic's number.
    asked: BTreeMap<u64, u128>,
    next_tag: u64,
}

/// The next change to make to the current topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TopicChange {
    Make,
    Change,
    Grow,
    Delete,
}

impl TopicAdmin {
    /// Creates a client whose topics have `replication` replicas.
    #[must_use]
    pub fn new(what: Meddling, replication: u32) -> Self {
        Self {
            what,
            replication,
            number: 0,
            partitions: 1,
            next: TopicChange::Make,
            tries: 0,
            leader: None,
            in_flight: None,
            asked: BTreeMap::new(),
            next_tag: 0,
        }
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if around.faults_ended || (!self.what.deletes && self.number >= TOPICS_MAX) {
            return;
        }

        if self
            .in_flight
            .is_none_or(|(_, since)| since + around.timeout <= around.now)
        {
            let to = around.node_or_any(self.leader.take());
            let command = self.command(around);
            self.next_tag += 1;
            self.tries += 1;
            self.in_flight = Some((self.next_tag, around.now));
            output.calls.push(Call {
                tag: self.next_tag,
                to,
                ask: Request::Controller(command),
            });

            // Use a separate tag: the client ignores this response, and only the checkers examine it.
            self.next_tag += 1;
            let ask = Request::Controller(ControllerCommand::AllocateProducerIds);
            output.calls.push(Call {
                tag: self.next_tag,
                to,
                ask,
            });

            self.probe_all_nodes(around, output);
        }

        output.wake_at(around.now + around.timeout);
    }

    /// Sends every node a request that alters the current topic without changing anything. The topic exists, so no node
    /// may answer that it is unknown, not even a former controller with outdated metadata.
    fn probe_all_nodes(&mut self, around: &ClientEnv<'_>, output: &mut ClientOutput) {
        if !self.topic_exists() {
            return;
        }

        for to in around.nodes {
            self.next_tag += 1;
            self.asked.insert(self.next_tag, self.number);
            let name = format!("extra-{}", self.number);
            let ask = Request::Controller(ControllerCommand::AlterTopic {
                name,
                configs: BTreeMap::new(),
            });

            output.calls.push(Call {
                tag: self.next_tag,
                to: *to,
                ask,
            });
        }
    }

    /// Returns whether the current topic has been created and its deletion has not been requested.
    fn topic_exists(&self) -> bool {
        matches!(self.next, TopicChange::Change | TopicChange::Grow)
    }

    fn command(&self, around: &mut ClientEnv<'_>) -> ControllerCommand {
        let id = TopicId(FIRST_EXTRA_TOPIC.0 + self.number);
        let name = format!("extra-{}", self.number);
        let segment_bytes = (4096 * around.rng.between(1, 8)).to_string();
        match self.next {
            TopicChange::Make => ControllerCommand::CreateTopic {
                id,
                name,
                partitions: Some(self.partitions),
                replication: Some(self.replication),
                configs: [("segment.bytes".to_owned(), segment_bytes)].into(),
                assignment: Vec::new(),
            },
            TopicChange::Change => {
                let configs = [("segment.bytes".to_owned(), Some(segment_bytes))].into();
                ControllerCommand::AlterTopic { name, configs }
            }
            TopicChange::Grow => {
                let total = self.partitions + 1;
                ControllerCommand::AddPartitions {
                    name,
                    total,
                    assignment: Vec::new(),
                }
            }
            TopicChange::Delete => ControllerCommand::DeleteTopic { name, id: Some(id) },
        }
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        reply: Option<OutReply>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        if let Some(number) = self.asked.remove(&tag) {
            let unknown = matches!(
                reply,
                Some(OutReply::Shard(Reply::Controller(Err(
                    ControllerError::UnknownTopic { .. }
                ))))
            );

            if unknown && number == self.number && self.topic_exists() {
                output.violation = Some(format!(
                    "who asks about topic {number}, which is there, is told that it is not"
                ));
            }
            return;
        }

        if self.in_flight.is_none_or(|(asked, _)| asked != tag) {
            return;
        }

        self.in_flight = None;
        output.wake_at(around.backoff());
        let Some(OutReply::Shard(Reply::Controller(result))) = reply else {
            return;
        };

        match result {
            Ok(_) => self.done(around, output),
            Err(ControllerError::NotLeader { leader }) => self.leader = leader,
            // The outcome is unknown, or not all brokers are registered yet, so retry.
            Err(
                ControllerError::OutcomeUnknown
                | ControllerError::Busy
                | ControllerError::ChangePending { .. }
                | ControllerError::InvalidReplication { .. },
            ) => {}
            // An earlier attempt succeeded, but its response was lost.
            Err(ControllerError::UnknownTopic { .. })
                if self.next == TopicChange::Delete && self.tries > 1 =>
            {
                self.done(around, output);
            }
            Err(error) => {
                output.violation = Some(format!(
                    "who is to {:?} topic {} is told {error:?}",
                    self.next, self.number
                ));
            }
        }
    }

    fn done(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        self.tries = 0;
        let is_new = self.next == TopicChange::Make;
        self.next = match self.next {
            TopicChange::Make => TopicChange::Change,
            TopicChange::Change => TopicChange::Grow,
            TopicChange::Grow if self.what.deletes => TopicChange::Delete,
            TopicChange::Grow | TopicChange::Delete => {
                self.number += 1;
                self.partitions = if around.rng.coin() { 1 } else { 3 };
                TopicChange::Make
            }
        };

        if is_new {
            // Probe immediately, while a just-deposed controller may still believe that it leads.
            self.probe_all_nodes(around, output);
        }
        output.wake = None;
        output.wake_at(around.now + around.rng.around(self.what.pause));
    }
}
