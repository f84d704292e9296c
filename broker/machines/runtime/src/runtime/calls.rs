//! Sends the leader's calls to other partitions, and repeats them until they succeed. The calls belong to one
//! leadership: they are dropped when it ends, and the next leader derives them again from the committed state.

use super::{Action, Actions, Runtime, Ticket};
use crate::limits::{CALL_PAUSE_MAX, CALL_PAUSE_MIN, CALL_TIMEOUT};
use crate::machine::{Call, CallId, Machine};
use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;
use raftline_proto::time::{Monotonic, Now};

/// The unfinished calls of one leadership, by the ticket of their latest attempt.
///
/// Invariant: `timers` has exactly one item for each call.
#[derive(Debug, Default)]
pub(super) struct Calls {
    calls: BTreeMap<Ticket, PendingCall>,
    timers: BTreeSet<(Monotonic, Ticket)>,
}

#[derive(Debug)]
struct PendingCall {
    id: CallId,
    call: Call,
    /// When the next attempt starts, unless this one succeeds first.
    retry_at: Monotonic,
    /// The pause after this attempt if it fails.
    pause: Duration,
}

impl Calls {
    pub fn deadline(&self) -> Option<Monotonic> {
        self.timers.first().map(|(at, _)| *at)
    }

    fn insert(&mut self, ticket: Ticket, pending: PendingCall) {
        self.timers.insert((pending.retry_at, ticket));
        self.calls.insert(ticket, pending);
    }

    fn take(&mut self, ticket: Ticket) -> Option<PendingCall> {
        let pending = self.calls.remove(&ticket)?;
        self.timers.remove(&(pending.retry_at, ticket));
        Some(pending)
    }

    fn take_due(&mut self, now: Monotonic) -> Option<PendingCall> {
        let (_, ticket) = *self.timers.first().filter(|(at, _)| *at <= now)?;
        self.take(ticket)
    }
}

impl<M: Machine> Runtime<M> {
    /// Handles the result of an [`Action::Call`]. The result of an attempt that has timed out is ignored.
    pub fn call_returned(
        &mut self,
        now: Now,
        ticket: Ticket,
        succeeded: bool,
        actions: &mut Actions<M>,
    ) {
        let Some(calls) = self
            .leadership
            .as_mut()
            .map(|leadership| &mut leadership.calls)
        else {
            return;
        };

        let Some(pending) = calls.take(ticket) else {
            return;
        };

        if succeeded {
            self.with_machine(now, actions, |machine, outputs| {
                machine.call_completed(now, pending.id, outputs)
            });
        } else {
            calls.insert(
                ticket,
                PendingCall {
                    retry_at: now.monotonic + pending.pause,
                    ..pending
                },
            );
        }
    }

    pub(super) fn begin_call(
        &mut self,
        now: Now,
        (id, call): (CallId, Call),
        actions: &mut Actions<M>,
    ) {
        self.attempt(
            PendingCall {
                id,
                call,
                retry_at: now.monotonic + CALL_TIMEOUT,
                pause: CALL_PAUSE_MIN,
            },
            actions,
        );
    }

    /// Repeats the calls that have failed or timed out.
    pub(super) fn retry_calls(&mut self, now: Now, actions: &mut Actions<M>) {
        while let Some(due) = self
            .leadership
            .as_mut()
            .and_then(|it| it.calls.take_due(now.monotonic))
        {
            let retry_at = now.monotonic + CALL_TIMEOUT;
            let pause = (due.pause * 2).min(CALL_PAUSE_MAX);
            self.attempt(
                PendingCall {
                    retry_at,
                    pause,
                    ..due
                },
                actions,
            );
        }
    }

    fn attempt(&mut self, pending: PendingCall, actions: &mut Actions<M>) {
        let Some(leadership) = &mut self.leadership else {
            return;
        };
        self.tickets += 1;
        actions.push(Action::Call(Ticket(self.tickets), pending.call));
        leadership.calls.insert(Ticket(self.tickets), pending);
    }
}
