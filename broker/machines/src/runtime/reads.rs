//! Linearizable reads (ReadIndex, section 6.4 of Ongaro's thesis). A read waits until a majority has confirmed this
//! leader after the read arrived. This prevents the following stale read:
//!
//! 1. A coordinator is paused, and another one is elected.
//! 2. The new coordinator acknowledges offset 40.
//! 3. The old coordinator resumes, and returns offset 10 from its memory.
//!
//! The state machine has applied every write that it acknowledged, so there is no index to wait for.

use super::{Action, Actions, LogRequest, Runtime};
use crate::limits::READS_WAITING_MAX;
use crate::machine::{Freshness, Machine};
use alloc::vec::Vec;
use core::{fmt, mem};
use raftline_proto::time::Now;
use raftline_shard::types::{FetchError, RequestId};

/// The reads that wait for a majority to confirm that this replica still leads. Invariant: such a check is in flight
/// exactly if `covered` is not empty.
pub(super) struct Reads<R> {
    /// The reads that arrived before the current leadership check was sent. They are served when that check succeeds.
    covered: Vec<(RequestId, R)>,
    /// The reads that arrived after the current leadership check was sent. They must wait for the next check.
    later: Vec<(RequestId, R)>,
}

impl<R> Reads<R> {
    pub const fn new() -> Self {
        Self { covered: Vec::new(), later: Vec::new() }
    }
}

impl<R> fmt::Debug for Reads<R> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} and {} reads", self.covered.len(), self.later.len())
    }
}

impl<M: Machine> Runtime<M> {
    /// Handles the result of [`LogRequest::Confirm`]. On an error, the waiting reads fail with a retriable error.
    pub fn confirmed(&mut self, now: Now, outcome: &Result<(), FetchError>, actions: &mut Actions<M>) {
        for (id, request) in mem::take(&mut self.reads.covered) {
            match outcome {
                Ok(()) => self.handle_request(now, id, request, Freshness::Local, actions),
                Err(_) => actions.push(Action::Respond { request: id, answer: M::loading_answer() }),
            }
        }
        self.confirm(actions);
    }

    pub(super) fn park_read(&mut self, id: RequestId, request: M::Request, actions: &mut Actions<M>) {
        if self.reads.later.len() >= READS_WAITING_MAX {
            actions.push(Action::Respond { request: id, answer: M::loading_answer() });
            return;
        }
        self.reads.later.push((id, request));
        self.confirm(actions);
    }

    pub(super) fn refuse_reads(&mut self, actions: &mut Actions<M>) {
        let all = self.reads.covered.drain(..).chain(self.reads.later.drain(..));
        actions.extend(all.map(|(request, _)| Action::Respond { request, answer: M::loading_answer() }));
    }

    fn confirm(&mut self, actions: &mut Actions<M>) {
        if self.reads.covered.is_empty() && !self.reads.later.is_empty() {
            self.reads.covered = mem::take(&mut self.reads.later);
            actions.push(Action::Ask(LogRequest::Confirm));
        }
    }
}
