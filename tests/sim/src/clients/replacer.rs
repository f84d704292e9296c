//! A client that sends one controller command at a time and keeps the reply, for multi-step operator procedures.

use raftline_executor::payload::OutReply;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use raftline_shard::types::{CoordinatorCommand, CoordinatorError, CoordinatorReply, Reply};

use super::{Around, Ask, Call, Wishes};

/// A client that retries a command until the controller accepts or rejects it.
#[derive(Debug, Default)]
pub struct Replacer {
    command: Option<CoordinatorCommand>,
    answer: Option<Result<CoordinatorReply, CoordinatorError>>,
    leader: Option<NodeId>,
    under_way: Option<(u64, Monotonic)>,
    next_tag: u64,
}

impl Replacer {
    /// Starts sending `command`, replacing any previous command and reply.
    pub fn ask(&mut self, command: CoordinatorCommand) {
        (self.command, self.answer, self.under_way) = (Some(command), None, None);
    }

    /// Returns whether the last command is still waiting for its reply.
    #[must_use]
    pub fn is_asking(&self) -> bool {
        self.command.is_some()
    }

    /// Removes and returns the reply, if it has arrived.
    pub fn take_answer(&mut self) -> Option<Result<CoordinatorReply, CoordinatorError>> {
        self.answer.take()
    }

    pub(super) fn wake(&mut self, around: &mut Around<'_>, wishes: &mut Wishes) {
        let Some(command) = &self.command else { return };
        if self.under_way.is_none_or(|(_, since)| since + around.patience <= around.now) {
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
        wishes.wake_at(around.backoff());
        match reply {
            Some(OutReply::Shard(Reply::Coordinated(Err(CoordinatorError::NotLeader { leader })))) => {
                self.leader = leader;
            }
            Some(OutReply::Shard(Reply::Coordinated(Err(
                CoordinatorError::OutcomeUnknown | CoordinatorError::Busy,
            )))) => {}
            Some(OutReply::Shard(Reply::Coordinated(decided))) => {
                (self.command, self.answer) = (None, Some(decided));
            }
            _ => {}
        }
    }
}
