//! A client that acts as an operator. It sends one controller command at a time and keeps the reply, so that the
//! simulator can choose the next step of a procedure.

use raftline_executor::payload::OutReply;
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;
use raftline_shard::types::{ControllerCommand, ControllerError, ControllerReply, Reply};

use super::{Call, ClientEnv, ClientOutput, Request};

/// A client that retries a command until the controller accepts or rejects it.
#[derive(Debug, Default)]
pub struct Operator {
    command: Option<ControllerCommand>,
    answer: Option<Result<ControllerReply, ControllerError>>,
    leader: Option<NodeId>,
    in_flight: Option<(u64, Monotonic)>,
    next_tag: u64,
}

impl Operator {
    /// Starts sending `command`, replacing any previous command and reply.
    pub fn ask(&mut self, command: ControllerCommand) {
        self.command = Some(command);
        self.answer = None;
        self.in_flight = None;
    }

    /// Returns whether the last command is still waiting for its reply.
    #[must_use]
    pub fn is_asking(&self) -> bool {
        self.command.is_some()
    }

    /// Removes and returns the reply, if it has arrived.
    pub fn take_answer(&mut self) -> Option<Result<ControllerReply, ControllerError>> {
        self.answer.take()
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        let Some(command) = &self.command else { return };

        if self
            .in_flight
            .is_none_or(|(_, since)| since + around.timeout <= around.now)
        {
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
        output.wake_at(around.backoff());
        match reply {
            Some(OutReply::Shard(Reply::Controller(Err(ControllerError::NotLeader {
                leader,
            })))) => {
                self.leader = leader;
            }
            Some(OutReply::Shard(Reply::Controller(Err(
                ControllerError::OutcomeUnknown | ControllerError::Busy,
            )))) => {}
            Some(OutReply::Shard(Reply::Controller(decided))) => {
                self.command = None;
                self.answer = Some(decided);
            }
            _ => {}
        }
    }
}
