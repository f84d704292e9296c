//! Queues the leader's records, and tracks the one batch in flight.

use super::Ticket;
use crate::limits::APPEND_BYTES;
use crate::machine::{EncodedRecord, KeyValue, Machine};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::time::Monotonic;

/// The state machine's writes to the log: the one append in flight, and the batches that are queued behind it.
#[derive(Debug)]
pub(super) struct Writer<R> {
    in_flight: Option<PendingAppend<R>>,
    /// The state machine's batches, in order.
    queued: VecDeque<Vec<R>>,
    /// Batches that rewrite legacy records. They are appended before `queued`.
    rewrites: VecDeque<Vec<KeyValue>>,
    /// Whether the last append was rejected. The runtime logs only changes of this status, not every rejection.
    is_refused: bool,
    append_timeout: Duration,
}

/// The content of one batch.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Appended<R> {
    /// Records from the state machine.
    Records(Vec<R>),
    /// Legacy records, rewritten in the current format.
    Rewritten,
    /// A part of a snapshot.
    Snapshot,
}

/// A batch in flight, whose outcome is not known yet.
#[derive(Debug)]
struct PendingAppend<R> {
    ticket: Ticket,
    batch: Appended<R>,
    /// The number of offsets that the batch takes.
    count: u64,
    since: Monotonic,
    /// True if the append timed out and its waiting requests failed. It may still commit.
    is_given_up: bool,
}

impl<R: PartialEq> Writer<R> {
    pub fn new(append_timeout: Duration, rewrites: Vec<Vec<KeyValue>>) -> Self {
        let queued = VecDeque::new();
        let rewrites = rewrites.into();
        Self {
            in_flight: None,
            queued,
            rewrites,
            is_refused: false,
            append_timeout,
        }
    }

    pub fn queue(&mut self, records: Vec<R>) {
        self.queued.push_back(records);
    }

    pub fn awaits(&self, ticket: Ticket) -> bool {
        self.in_flight
            .as_ref()
            .is_some_and(|append| append.ticket == ticket)
    }

    /// Returns whether an append is in flight.
    pub fn is_busy(&self) -> bool {
        self.in_flight.is_some()
    }

    pub fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    pub fn has_rewrites(&self) -> bool {
        !self.rewrites.is_empty()
    }

    /// Returns the time at which the append in flight times out.
    pub fn append_deadline(&self) -> Option<Monotonic> {
        let waited_for = self.in_flight.as_ref().filter(|append| !append.is_given_up);
        waited_for.map(|append| append.since + self.append_timeout)
    }

    /// Starts the timeout of the append in flight again, if it has this ticket.
    pub fn restart_timeout(&mut self, ticket: Ticket, now: Monotonic) {
        if let Some(append) = &mut self.in_flight
            && append.ticket == ticket
        {
            append.since = now;
        }
    }

    /// Marks the append in flight as timed out. New records are rejected until its outcome is known.
    pub fn give_up(&mut self) {
        if let Some(append) = &mut self.in_flight {
            append.is_given_up = true;
        }
    }

    pub fn has_given_up(&self) -> bool {
        self.in_flight
            .as_ref()
            .is_some_and(|append| append.is_given_up)
    }

    /// Returns whether records are queued behind an append that timed out.
    pub fn is_stuck(&self) -> bool {
        self.has_queued() && self.has_given_up()
    }

    /// Marks a batch, with the number of offsets that it takes, as the append in flight.
    pub fn begin(&mut self, ticket: Ticket, (batch, count): (Appended<R>, u64), now: Monotonic) {
        self.in_flight = Some(PendingAppend {
            ticket,
            batch,
            count,
            since: now,
            is_given_up: false,
        });
    }

    /// Completes the append in flight as committed, and returns its content and its number of offsets. Returns `None`
    /// if the append had timed out, because the state machine has already rolled it back.
    pub fn complete(&mut self) -> Option<(Appended<R>, u64)> {
        let PendingAppend {
            batch,
            count,
            is_given_up,
            ..
        } = self.in_flight.take()?;

        // A late snapshot part is harmless, because it contains no rolled-back changes.
        if is_given_up && batch != Appended::Snapshot {
            return None;
        }

        if batch == Appended::Rewritten {
            self.rewrites.pop_front();
        }
        Some((batch, count))
    }

    /// Completes the append in flight as rejected, and returns its content.
    pub fn reject(&mut self) -> Option<Appended<R>> {
        self.in_flight.take().map(|append| append.batch)
    }

    /// Returns whether a snapshot part may be appended next. All records in the legacy format must be rewritten first,
    /// because a leader that starts from the snapshot skips the older log and would never rewrite them.
    pub fn may_snapshot(&self) -> bool {
        !self.is_refused && !self.has_rewrites()
    }

    /// Records that an append succeeded. Returns true if the previous one had failed.
    pub fn mark_writable(&mut self) -> bool {
        core::mem::take(&mut self.is_refused)
    }

    /// Records that an append failed, and drops the queued records. Returns true if the previous one had succeeded.
    pub fn mark_unwritable(&mut self) -> bool {
        self.queued.clear();
        !core::mem::replace(&mut self.is_refused, true)
    }

    /// Returns the next batch and its encoded records. Queued batches are combined up to `APPEND_BYTES`.
    pub fn next<M: Machine<Record = R>>(
        &mut self,
        machine: &M,
    ) -> Option<(Appended<R>, Vec<EncodedRecord>)> {
        // After a rejection, the rewrite is retried only when new records are queued.
        if let Some(batch) = self
            .rewrites
            .front()
            .filter(|_| !self.is_refused || self.has_queued())
        {
            return Some((
                Appended::Rewritten,
                batch.iter().cloned().map(Into::into).collect(),
            ));
        }

        let mut records = Vec::new();
        let mut encoded = Vec::new();
        let mut bytes = 0;
        while let Some(next) = self.queued.front() {
            let before = encoded.len();
            encoded.extend(
                next.iter()
                    .filter(|record| !M::is_summary(record))
                    .map(|it| machine.encode(it)),
            );
            bytes += encoded[before..].iter().map(content_bytes).sum::<usize>();

            if !records.is_empty() && bytes > APPEND_BYTES {
                encoded.truncate(before);
                break;
            }

            records.extend(self.queued.pop_front().into_iter().flatten());
        }

        encoded.extend(
            records
                .last()
                .filter(|last| M::is_summary(last))
                .map(|last| machine.encode(last)),
        );
        (!encoded.is_empty()).then_some((Appended::Records(records), encoded))
    }
}

fn content_bytes(record: &EncodedRecord) -> usize {
    record.key.len() + record.value.as_ref().map_or(0, Vec::len)
}
