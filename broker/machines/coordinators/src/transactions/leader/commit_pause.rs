//! Delays commit decisions while a backup takes its cut, so that the cut splits no transaction.
//!
//! The pause exists only in the leader's memory. A new leader therefore cannot confirm it, and the backup tries again.

use super::{Coordinator, Held};
use crate::transactions::limits::COMMIT_PAUSE_MAX;
use crate::transactions::record::{Transaction, TransactionState};
use crate::transactions::types::{TransactionError, TransactionResponse};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_collections::CollectOrdered;
use raftline_machines::machine::Output;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Outcome;
use raftline_shard::types::RequestId;

/// The state of the latest pause.
#[derive(Debug, Default)]
pub(super) struct CommitPause {
    /// The backup's attempt, until a commit is decided. A slow cut thus stays valid on an idle coordinator.
    pub attempt: Option<u64>,
    /// The time at which commits resume by themselves. `None` if they are not delayed.
    pub until: Option<Monotonic>,
    /// The delayed commits, with their ids.
    pub delayed: Vec<(String, Held)>,
    /// The request for the pause, while `unfinished` is not empty.
    request: Option<RequestId>,
    /// The ids with a decided commit whose markers are not all committed.
    unfinished: BTreeSet<String>,
}

impl CommitPause {
    /// Invalidates the pause unless it waits for this commit. A decision may commit after its append has timed out.
    pub fn note_commit(&mut self, id: &str) {
        if !self.unfinished.contains(id) {
            self.attempt = None;
        }
    }

    /// Returns the requests that wait for an answer.
    pub fn into_requests(self) -> impl Iterator<Item = RequestId> {
        self.delayed
            .into_iter()
            .map(|(_, held)| held.request)
            .chain(self.request)
    }
}

impl Coordinator<'_> {
    pub(super) fn pause_commits(&mut self, request: RequestId, attempt: u64) {
        // No commit waits for more than one pause.
        self.end_pause();

        let candidates = self
            .leader
            .markers_left
            .keys()
            .chain(self.leader.planned.keys());
        let unfinished = candidates
            .filter(|id| self.planned(id).is_some_and(is_committing))
            .cloned()
            .collect_set();

        self.leader.pause = CommitPause {
            attempt: Some(attempt),
            until: Some(self.now.monotonic + COMMIT_PAUSE_MAX),
            delayed: Vec::new(),
            request: Some(request),
            unfinished,
        };
        self.answer_pause();
    }

    pub(super) fn resume_commits(&mut self, request: RequestId, attempt: u64) {
        let mut answer = Err(TransactionError::InvalidState);

        if self.leader.pause.attempt == Some(attempt) {
            if self.leader.pause.unfinished.is_empty() {
                answer = Ok(TransactionResponse::Paused);
            }
            self.end_pause();
        }

        // A successor could have decided commits meanwhile.
        self.outputs
            .push(Output::RespondIfLeader { request, answer });
    }

    /// Notes that all markers of an id's transaction are committed.
    pub(super) fn markers_finished(&mut self, id: &str) {
        self.leader.pause.unfinished.remove(id);
        self.answer_pause();
    }

    /// Decides the delayed commits.
    pub(super) fn end_pause(&mut self) {
        self.leader.pause.until = None;

        if let Some(request) = self.leader.pause.request.take() {
            self.leader.pause.attempt = None;
            self.outputs.push(Output::Respond {
                request,
                answer: Err(TransactionError::Concurrent),
            });
        }

        // A commit never waits for markers, so each of these gets its answer.
        for (id, held) in core::mem::take(&mut self.leader.pause.delayed) {
            self.decide(&id, held);
        }
    }

    fn answer_pause(&mut self) {
        if self.leader.pause.unfinished.is_empty()
            && let Some(request) = self.leader.pause.request.take()
        {
            self.outputs.push(Output::Respond {
                request,
                answer: Ok(TransactionResponse::Paused),
            });
        }
    }
}

pub(super) fn is_committing(transaction: &Transaction) -> bool {
    transaction.state == TransactionState::Prepare(Outcome::Commit)
}
