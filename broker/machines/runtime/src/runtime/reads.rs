//! Linearizable reads (ReadIndex, section 6.4 of Ongaro's thesis). A read waits until a majority has confirmed the
//! leader after the read arrived. This prevents the following stale read:
//!
//! 1. A leader is paused, and another one is elected.
//! 2. The new leader acknowledges a write.
//! 3. The old leader resumes, and returns the earlier value from its memory.
//!
//! A read that only the leader serves needs nothing more, because the leader has applied every write that it
//! acknowledged. A read at any replica also waits until the state machine has applied the leader's commit index.

use super::{Action, Actions, LogRequest, Runtime, Ticket};
use crate::limits::{APPLY_WAIT, READS_AT_ONCE, READS_WAITING_MAX, RETRY_PAUSE_MAX};
use crate::machine::{Freshness, Machine};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;
use raftline_proto::ids::Offset;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;

/// Requests that share one check with a majority. At most one check is in flight.
pub(super) struct Rounds<T> {
    ticket: Option<Ticket>,
    /// The requests that arrived before the check in flight was sent. They are served when that check succeeds.
    covered: Vec<(RequestId, T)>,
    /// The requests that must wait for the next check.
    later: Vec<(RequestId, T)>,
}

/// The requests that wait for a majority to confirm that this replica still leads.
pub(super) type LeaderReads<M> = Rounds<Waiter<<M as Machine>::Request, <M as Machine>::Answer>>;

/// The work that remains for a request once the leadership is confirmed.
pub(super) enum Waiter<R, A> {
    /// The state machine handles this request.
    Request(R),
    /// The client receives this answer.
    Answer(A),
}

/// The reads that any replica may serve.
pub(super) struct ReplicaReads<R> {
    rounds: Rounds<R>,
    /// Whether a read that waits for the next check does not trust a leader lease.
    needs_majority: bool,
    /// The confirmed reads that wait for the state machine, oldest first.
    confirmed: VecDeque<ConfirmedReads<R>>,
    contact: Contact,
    /// When to check again whether this replica is up to date, after a check has failed.
    retry_at: Option<Monotonic>,
}

struct ConfirmedReads<R> {
    /// The offset that the state machine must reach.
    end: Offset,
    deadline: Monotonic,
    reads: VecDeque<(RequestId, R)>,
}

/// How recently a replica was known to be up to date. Reads that it may not serve fail at once, so that they can go
/// to the leader instead of waiting for a replica that is far behind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Contact {
    /// The state has never been up to date, so it may be arbitrarily old. The replica serves no reads.
    Never,
    /// The last check failed. The replica serves only reads that accept a stale state.
    Lost,
    Current,
}

impl<T> Default for Rounds<T> {
    fn default() -> Self {
        Self {
            ticket: None,
            covered: Vec::new(),
            later: Vec::new(),
        }
    }
}

impl<T> Rounds<T> {
    pub fn awaits(&self, ticket: Ticket) -> bool {
        self.ticket == Some(ticket)
    }

    pub fn into_ids(self) -> impl Iterator<Item = RequestId> {
        self.covered.into_iter().chain(self.later).map(|(id, _)| id)
    }

    fn begin(&mut self, ticket: Ticket) {
        (self.ticket, self.covered) = (Some(ticket), mem::take(&mut self.later));
    }

    fn finish(&mut self) -> Vec<(RequestId, T)> {
        self.ticket = None;
        mem::take(&mut self.covered)
    }

    fn is_due(&self) -> bool {
        self.ticket.is_none() && !self.later.is_empty()
    }
}

impl<R> Default for ReplicaReads<R> {
    fn default() -> Self {
        Self {
            rounds: Rounds::default(),
            needs_majority: false,
            confirmed: VecDeque::new(),
            contact: Contact::Never,
            retry_at: None,
        }
    }
}

impl<R> ReplicaReads<R> {
    pub fn awaits(&self, ticket: Ticket) -> bool {
        self.rounds.awaits(ticket)
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        self.confirmed
            .front()
            .map(|first| first.deadline)
            .into_iter()
            .chain(self.retry_at)
            .min()
    }

    pub fn note_contact(&mut self) {
        self.contact = Contact::Current;
    }

    pub fn forget_contact(&mut self) {
        self.contact = Contact::Never;
    }

    fn waiting(&self) -> usize {
        let confirmed: usize = self.confirmed.iter().map(|round| round.reads.len()).sum();
        confirmed + self.rounds.later.len()
    }

    fn lose_contact(&mut self) {
        if self.contact == Contact::Current {
            self.contact = Contact::Lost;
        }
    }
}

impl<M: Machine> Runtime<M> {
    pub(super) fn await_confirmation(
        &mut self,
        id: RequestId,
        waiter: Waiter<M::Request, M::Answer>,
        actions: &mut Actions<M>,
    ) {
        match self
            .leadership
            .as_mut()
            .filter(|leadership| leadership.reads.later.len() < READS_WAITING_MAX)
        {
            Some(leadership) => leadership.reads.later.push((id, waiter)),
            None => actions.push(refuse_waiter::<M>(id, waiter)),
        }
        self.confirm(actions);
    }

    /// Handles the result of [`LogRequest::Confirm`]: the high watermark, or `None` if the check failed.
    pub(super) fn confirmed(&mut self, now: Now, end: Option<Offset>, actions: &mut Actions<M>) {
        let Some(leadership) = &mut self.leadership else {
            return;
        };

        // If an append committed after it was rolled back, followers may already show records that this state lacks.
        let is_current =
            end.is_some_and(|end| end <= self.feed.position || !leadership.writer.has_given_up());
        for (id, waiter) in leadership.reads.finish() {
            match waiter {
                _ if !is_current => actions.push(refuse_waiter::<M>(id, waiter)),
                Waiter::Request(request) => {
                    self.handle_request(now, id, request, Freshness::Local, actions)
                }
                Waiter::Answer(answer) => actions.push(Action::Respond {
                    request: id,
                    answer,
                }),
            }
        }

        self.confirm(actions);
    }

    fn confirm(&mut self, actions: &mut Actions<M>) {
        let due = self
            .leadership
            .as_ref()
            .filter(|leadership| leadership.reads.is_due());
        let Some(term) = due.map(|leadership| leadership.term) else {
            return;
        };

        let ticket = self.ask(LogRequest::Confirm(term), actions);
        if let Some(leadership) = &mut self.leadership {
            leadership.reads.begin(ticket);
        }
    }

    pub(super) fn read_at_replica(
        &mut self,
        now: Now,
        (id, request): (RequestId, M::Request),
        freshness: Freshness,
        actions: &mut Actions<M>,
    ) {
        let contact = self.reads.contact;
        let is_local = freshness == Freshness::ReplicaLocal;
        if !self.feed.is_exact {
            actions.push(refuse::<M>(id));
        } else if is_local && contact != Contact::Never {
            self.with_machine(now, actions, |machine, outputs| {
                machine.handle(now, id, request, outputs)
            });
        } else if contact == Contact::Current && self.reads.waiting() < READS_WAITING_MAX {
            self.reads.rounds.later.push((id, request));
            self.reads.needs_majority |= freshness == Freshness::ReplicaReadIndex;
            self.ask_barrier(actions);
        } else {
            actions.push(refuse::<M>(id));
            self.synchronise(actions);
        }
    }

    /// Checks whether this replica is up to date, unless it is known to be.
    pub(super) fn synchronise(&mut self, actions: &mut Actions<M>) {
        if M::FOLLOWERS_ANSWER && self.reads.contact != Contact::Current {
            self.ask_barrier(actions);
        }
    }

    fn ask_barrier(&mut self, actions: &mut Actions<M>) {
        if self.reads.rounds.ticket.is_none() {
            let request = match mem::take(&mut self.reads.needs_majority) {
                true => LogRequest::ReadIndex,
                false => LogRequest::Barrier,
            };
            let ticket = self.ask(request, actions);
            self.reads.rounds.begin(ticket);
        }
    }

    /// Handles the result of [`LogRequest::Barrier`]: the high watermark, or `None` if the barrier failed.
    pub(super) fn barrier_passed(
        &mut self,
        now: Now,
        end: Option<Offset>,
        actions: &mut Actions<M>,
    ) {
        let reads = self.reads.rounds.finish();
        match end {
            Some(end) => {
                let deadline = now.monotonic + APPLY_WAIT;
                self.reads.confirmed.push_back(ConfirmedReads {
                    end,
                    deadline,
                    reads: reads.into(),
                });
                self.serve_applied_reads(now, actions);
            }
            None => {
                self.reads.lose_contact();
                self.reads.retry_at =
                    M::FOLLOWERS_ANSWER.then_some(now.monotonic + RETRY_PAUSE_MAX);
                actions.extend(reads.into_iter().map(|(id, _)| refuse::<M>(id)));
            }
        }

        if self.reads.rounds.is_due() {
            self.ask_barrier(actions);
        }
    }

    /// Repeats a failed check once its pause is over, and ends the reads that have waited too long.
    pub(super) fn tick_reads(&mut self, now: Now, actions: &mut Actions<M>) {
        if self
            .reads
            .retry_at
            .take_if(|at| *at <= now.monotonic)
            .is_some()
            && self.feed.is_exact
        {
            self.synchronise(actions);
        }
        self.serve_applied_reads(now, actions);
    }

    /// Returns whether [`Runtime::serve_applied_reads`] has reads to serve now. The next tick serves them too.
    pub fn has_applied_reads(&self) -> bool {
        let first = self.reads.confirmed.front();
        first.is_some_and(|first| self.feed.is_exact && self.feed.position >= first.end)
    }

    /// Drops the confirmed reads for which `is_wanted` returns false. They get no answer.
    pub fn retain_reads(&mut self, mut is_wanted: impl FnMut(RequestId) -> bool) {
        for round in &mut self.reads.confirmed {
            round.reads.retain(|(id, _)| is_wanted(*id));
        }
    }

    /// Serves some of the confirmed reads whose records the state machine has applied, and fails those that cannot
    /// wait.
    pub fn serve_applied_reads(&mut self, now: Now, actions: &mut Actions<M>) {
        let mut allowance = READS_AT_ONCE;
        while let Some(first) = self.reads.confirmed.front() {
            let is_applied = self.feed.is_exact && self.feed.position >= first.end;
            if self.feed.is_exact && !is_applied && now.monotonic < first.deadline {
                return;
            }
            let Some(ConfirmedReads { end, mut reads, .. }) = self.reads.confirmed.pop_front()
            else {
                return;
            };

            if is_applied {
                self.reads.note_contact();
                let count = reads.len().min(allowance);
                allowance -= count;

                // A read can append records too: a leader deletes the expired keys that it meets.
                self.with_machine(now, actions, |machine, outputs| {
                    for (id, request) in reads.drain(..count) {
                        machine.handle(now, id, request, outputs);
                    }
                });

                if !reads.is_empty() {
                    let deadline = now.monotonic;
                    self.reads.confirmed.push_front(ConfirmedReads {
                        end,
                        deadline,
                        reads,
                    });
                    return;
                }
            } else {
                self.reads.lose_contact();
                actions.extend(reads.into_iter().map(|(id, _)| refuse::<M>(id)));
            }
        }
    }
}

fn refuse<M: Machine>(request: RequestId) -> Action<M::Answer> {
    Action::Respond {
        request,
        answer: M::loading_answer(),
    }
}

fn refuse_waiter<M: Machine>(
    request: RequestId,
    waiter: Waiter<M::Request, M::Answer>,
) -> Action<M::Answer> {
    match waiter {
        Waiter::Request(_) => refuse::<M>(request),
        Waiter::Answer(answer) => Action::Respond {
            request,
            answer: M::unconfirmed_answer(answer),
        },
    }
}
