//! A client that creates, alters, grows and optionally deletes a series of topics during the workload. It also
//! allocates producer ids.

use std::collections::BTreeMap;

use raftline_executor::payload::OutReply;
use raftline_proto::ids::{NodeId, TopicId};
use raftline_proto::time::Monotonic;
use raftline_shard::types::{CoordinatorCommand, CoordinatorError, Reply};

use super::{Around, Ask, Call, Wishes};
use crate::plan::Meddling;

/// The first id of this client's topics, to which no producer writes.
pub const FIRST_TOPIC: TopicId = TopicId(1 << 64);

/// The maximum number of topics created in a run that does not delete them.
const TOPICS_MAX: u128 = 6;

/// A client that takes each of its topics through a fixed sequence of changes.
#[derive(Debug)]
pub struct Meddler {
    what: Meddling,
    replication: u32,
    number: u128,
    partitions: u32,
    next: Next,
    /// The number of times that the current command was sent.
    tries: u32,
    leader: Option<NodeId>,
    under_way: Option<(u64, Monotonic)>,
    /// The topic number of each pending probe, by tag.
    asked: BTreeMap<u64, u128>,
    next_tag: u64,
}

/// The next change to make to the current topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Make,
    Change,
    Grow,
    Delete,
}

impl Meddler {
    /// Creates a client whose topics have `replication` replicas.
    #[must_use]
    pub fn new(what: Meddling, replication: u32) -> Self {
        Self {
            what,
            replication,
            number: 0,
            partitions: 1,
            next: Next::Make,
            tries: 0,
            leader: None,
            under_way: None,
            asked: BTreeMap::new(),
            next_tag: 0,
        }
    }

    pub(super) fn wake(&mut self, around: &mut Around<'_>, wishes: &mut Wishes) {
        if around.calm || (!self.what.deletes && self.number >= TOPICS_MAX) {
            return;
        }
        if self.under_way.is_none_or(|(_, since)| since + around.patience <= around.now) {
            let to = around.node_or_any(self.leader.take());
            let command = self.command(around);
            self.next_tag += 1;
            self.tries += 1;
            self.under_way = Some((self.next_tag, around.now));
            wishes.calls.push(Call { tag: self.next_tag, to, ask: Ask::Coordinate(command) });
            // Use a separate tag: the client ignores this response, and only the checkers examine it.
            self.next_tag += 1;
            let ask = Ask::Coordinate(CoordinatorCommand::AllocateProducerIds);
            wishes.calls.push(Call { tag: self.next_tag, to, ask });
            self.ask_everybody(around, wishes);
        }
        wishes.wake_at(around.now + around.patience);
    }

    /// Sends every node an empty change to the existing topic. A deposed controller must not report it as unknown.
    fn ask_everybody(&mut self, around: &Around<'_>, wishes: &mut Wishes) {
        if !self.is_there() {
            return;
        }
        for to in around.nodes {
            self.next_tag += 1;
            self.asked.insert(self.next_tag, self.number);
            let name = format!("extra-{}", self.number);
            let ask = Ask::Coordinate(CoordinatorCommand::AlterTopic { name, configs: BTreeMap::new() });
            wishes.calls.push(Call { tag: self.next_tag, to: *to, ask });
        }
    }

    /// Returns whether the current topic has been created and its deletion has not been requested.
    fn is_there(&self) -> bool {
        matches!(self.next, Next::Change | Next::Grow)
    }

    fn command(&self, around: &mut Around<'_>) -> CoordinatorCommand {
        let id = TopicId(FIRST_TOPIC.0 + self.number);
        let name = format!("extra-{}", self.number);
        let segment_bytes = (4096 * around.rng.between(1, 8)).to_string();
        match self.next {
            Next::Make => CoordinatorCommand::CreateTopic {
                id,
                name,
                partitions: Some(self.partitions),
                replication: Some(self.replication),
                configs: [("segment.bytes".to_owned(), segment_bytes)].into(),
                assignment: Vec::new(),
            },
            Next::Change => {
                let configs = [("segment.bytes".to_owned(), Some(segment_bytes))].into();
                CoordinatorCommand::AlterTopic { name, configs }
            }
            Next::Grow => {
                let total = self.partitions + 1;
                CoordinatorCommand::AddPartitions { name, total, assignment: Vec::new() }
            }
            Next::Delete => CoordinatorCommand::DeleteTopic { name, id: Some(id) },
        }
    }

    pub(super) fn answered(
        &mut self,
        tag: u64,
        reply: Option<OutReply>,
        around: &mut Around<'_>,
        wishes: &mut Wishes,
    ) {
        if let Some(number) = self.asked.remove(&tag) {
            let unknown = matches!(
                reply,
                Some(OutReply::Shard(Reply::Coordinated(Err(CoordinatorError::UnknownTopic { .. }))))
            );
            if unknown && number == self.number && self.is_there() {
                wishes.outrage =
                    Some(format!("who asks about topic {number}, which is there, is told that it is not"));
            }
            return;
        }
        if self.under_way.is_none_or(|(asked, _)| asked != tag) {
            return;
        }
        self.under_way = None;
        wishes.wake_at(around.backoff());
        let Some(OutReply::Shard(Reply::Coordinated(result))) = reply else { return };
        match result {
            Ok(_) => self.done(around, wishes),
            Err(CoordinatorError::NotLeader { leader }) => self.leader = leader,
            // The outcome is unknown, or not all brokers are registered yet, so retry.
            Err(
                CoordinatorError::OutcomeUnknown
                | CoordinatorError::Busy
                | CoordinatorError::InvalidReplication { .. },
            ) => {}
            // An earlier attempt succeeded, but its response was lost.
            Err(CoordinatorError::UnknownTopic { .. }) if self.next == Next::Delete && self.tries > 1 => {
                self.done(around, wishes);
            }
            Err(error) => {
                wishes.outrage =
                    Some(format!("who is to {:?} topic {} is told {error:?}", self.next, self.number));
            }
        }
    }

    fn done(&mut self, around: &mut Around<'_>, wishes: &mut Wishes) {
        self.tries = 0;
        let is_new = self.next == Next::Make;
        self.next = match self.next {
            Next::Make => Next::Change,
            Next::Change => Next::Grow,
            Next::Grow if self.what.deletes => Next::Delete,
            Next::Grow | Next::Delete => {
                self.number += 1;
                self.partitions = if around.rng.coin() { 1 } else { 3 };
                Next::Make
            }
        };
        if is_new {
            // Probe immediately, while a just-deposed controller may still believe that it leads.
            self.ask_everybody(around, wishes);
        }
        wishes.wake = None;
        wishes.wake_at(around.now + around.rng.around(self.what.pause));
    }
}
