//! A client of the replicated counter. It opens a session, and then sends one command or query at a time. The checker
//! verifies the answers.

use std::time::Duration;

use bytes::Bytes;
use raftline_applications::messages::{self, Answer, Command, ReadMode, SessionId};
use raftline_proto::ids::NodeId;
use raftline_proto::time::Monotonic;

use super::{Call, ClientEnv, ClientOutput, Request, Response};
use crate::random::Odds;

/// A simulated application that increments and reads the counter.
#[derive(Debug, Default)]
pub struct CounterUser {
    /// The mean pause between two requests.
    pause: Duration,
    tag: u64,
    in_flight: Option<Attempt>,
    leader: Option<NodeId>,
    session: Option<SessionId>,
    /// The sequence of the current command, which all its retries share.
    sequence: u64,
    /// The number of commands that were acknowledged after the faults stopped.
    final_commands: u64,
    /// True once a query was answered after the faults stopped.
    has_final_answer: bool,
}

#[derive(Clone, Copy, Debug)]
struct Attempt {
    to: NodeId,
    since: Monotonic,
    is_query: bool,
}

impl CounterUser {
    #[must_use]
    pub fn new(pause: Duration) -> Self {
        Self {
            pause,
            ..Self::default()
        }
    }

    /// Returns whether the counter has served this client since the faults stopped.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.final_commands >= FINAL_COMMANDS && self.has_final_answer
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if self.is_done() {
            return;
        }
        if let Some(attempt) = self.in_flight
            && around.now < attempt.since + around.timeout
        {
            return output.wake_at(attempt.since + around.timeout);
        }

        let request = self.next_request(around);
        let is_query = matches!(request, messages::Request::Query(..));
        let to = around.node_or_any(self.leader.take_if(|_| !is_query));

        self.tag += 1;
        self.in_flight = Some(Attempt {
            to,
            since: around.now,
            is_query,
        });
        output.calls.push(Call {
            tag: self.tag,
            to,
            ask: Request::Counter(Box::new(request)),
        });
        output.wake_at(around.now + around.timeout);
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        response: Option<Response>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        let Some(attempt) = self.in_flight.take_if(|_| tag == self.tag) else {
            return;
        };

        // Sometimes the client repeats a command as if its reply were lost, or abandons one that has failed.
        let deviates = !around.faults_ended && around.rng.hit(Odds::percent(10));

        match response {
            Some(Response::Counter(Answer::Session(session))) => self.session = Some(session),
            Some(Response::Counter(Answer::Reply(_))) if attempt.is_query => {
                self.has_final_answer = around.faults_ended;
            }
            Some(Response::Counter(Answer::Reply(_))) => {
                self.leader = Some(attempt.to);
                self.sequence += u64::from(!deviates);
                self.final_commands += u64::from(around.faults_ended);
            }
            _ => self.sequence += u64::from(deviates),
        }

        let is_hurried = around.faults_ended || self.leader.is_none();
        let pause = if is_hurried {
            self.pause / 4
        } else {
            self.pause
        };
        output.wake_at(around.now + around.rng.around(pause));
    }

    fn next_request(&self, around: &mut ClientEnv<'_>) -> messages::Request {
        let Some(session) = self.session else {
            return messages::Request::OpenSession {
                nonce: around.rng.any(),
            };
        };

        let mode = match around.rng.between(0, 9) {
            0 => ReadMode::Local,
            1 => ReadMode::Lease,
            2 => ReadMode::ReadIndex,
            _ if self.final_commands >= FINAL_COMMANDS => ReadMode::ReadIndex,
            _ => return messages::Request::Command(self.command(session)),
        };

        messages::Request::Query(mode, Bytes::new())
    }

    /// Returns the current command. Its floor lags, so that a delayed command can be applied after a later one.
    fn command(&self, session: SessionId) -> Command {
        Command {
            session,
            sequence: self.sequence,
            floor: self.sequence.saturating_sub(2),
            bytes: format!("{:50}{:50}", session.0, self.sequence).into(),
        }
    }
}

/// The number of commands that each client sends after the faults stop. Together they cause at least one more snapshot.
const FINAL_COMMANDS: u64 = 8;
