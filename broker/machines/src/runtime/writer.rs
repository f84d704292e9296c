//! Queues the runtime's records, and appends them one batch at a time.

use super::Halt;
use crate::limits::APPEND_BYTES;
use crate::machine::KeyValue;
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
    rewritten: VecDeque<Vec<KeyValue>>,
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
    what: Appended<R>,
    since: Monotonic,
    /// True if the append timed out and its waiting requests failed. It may still commit.
    is_given_up: bool,
}

impl<R: PartialEq> Writer<R> {
    pub fn new(patience: Duration) -> Self {
        let (queued, rewritten) = (VecDeque::new(), VecDeque::new());
        Self { in_flight: None, queued, rewritten, is_refused: false, append_timeout: patience }
    }

    pub fn queue(&mut self, records: Vec<R>) {
        self.queued.push_back(records);
    }

    /// Sets the batches that rewrite legacy records. They take priority over queued records.
    pub fn rewrite(&mut self, batches: Vec<Vec<KeyValue>>) {
        self.rewritten = batches.into();
    }

    /// Returns the time at which the append in flight times out.
    pub fn append_deadline(&self) -> Option<Monotonic> {
        let waited_for = self.in_flight.as_ref().filter(|under_way| !under_way.is_given_up);
        waited_for.map(|under_way| under_way.since + self.append_timeout)
    }

    /// Marks the append in flight as timed out. New records are rejected until its outcome is known.
    pub fn give_up(&mut self) {
        if let Some(under_way) = &mut self.in_flight {
            under_way.is_given_up = true;
        }
    }

    /// Returns whether records are queued behind an append that timed out.
    pub fn is_stuck(&self) -> bool {
        !self.queued.is_empty() && self.in_flight.as_ref().is_some_and(|under_way| under_way.is_given_up)
    }

    /// Completes the append in flight as committed, and returns its content.
    ///
    /// # Errors
    /// Fails if the append had timed out, because the state machine has already rolled it back.
    pub fn complete(&mut self) -> Result<Appended<R>, Halt> {
        let Some(PendingAppend { what, is_given_up, .. }) = self.in_flight.take() else {
            return Ok(Appended::Records(Vec::new()));
        };
        // A late snapshot part is harmless, because it contains no rolled-back changes.
        if is_given_up && what != Appended::Snapshot {
            return Err(Halt::Append(
                "the write committed after it had timed out and been rolled back".into(),
            ));
        }
        if what == Appended::Rewritten {
            self.rewritten.pop_front();
        }
        Ok(what)
    }

    /// Completes the append in flight as rejected, and returns its content.
    pub fn reject(&mut self) -> Option<Appended<R>> {
        self.in_flight.take().map(|under_way| under_way.what)
    }

    /// Returns whether a snapshot part may be appended next. All records in the legacy format must be rewritten first,
    /// because a leader that starts from the snapshot skips the older log and would never rewrite them.
    pub fn may_snapshot(&self) -> bool {
        self.in_flight.is_none() && !self.is_refused && self.rewritten.is_empty()
    }

    /// Returns whether records are waiting to be appended.
    pub fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }

    /// Marks a snapshot part as the append in flight.
    pub fn begin_snapshot(&mut self, now: Monotonic) {
        self.in_flight = Some(PendingAppend { what: Appended::Snapshot, since: now, is_given_up: false });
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

    /// Returns the next batch, unless one is in flight. Queued batches are combined up to `APPEND_BYTES`.
    pub fn next(&mut self, now: Monotonic, encode: impl Fn(&R) -> KeyValue) -> Option<Vec<KeyValue>> {
        if self.in_flight.is_some() {
            return None;
        }
        // After a rejection, the rewrite is retried only when new records are queued.
        let is_due = !self.is_refused || !self.queued.is_empty();
        let (what, encoded) = match self.rewritten.front().filter(|_| is_due) {
            Some(batch) => (Appended::Rewritten, batch.clone()),
            None => {
                let (records, encoded) = self.take_queued(encode);
                (Appended::Records(records), encoded)
            }
        };
        if encoded.is_empty() {
            return None;
        }
        self.in_flight = Some(PendingAppend { what, since: now, is_given_up: false });
        Some(encoded)
    }

    fn take_queued(&mut self, encode: impl Fn(&R) -> KeyValue) -> (Vec<R>, Vec<KeyValue>) {
        let (mut records, mut encoded, mut bytes) = (Vec::new(), Vec::new(), 0);
        while let Some(next) = self.queued.front() {
            let next: Vec<KeyValue> = next.iter().map(&encode).collect();
            bytes +=
                next.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len)).sum::<usize>();
            if !encoded.is_empty() && bytes > APPEND_BYTES {
                break;
            }
            encoded.extend(next);
            records.extend(self.queued.pop_front().into_iter().flatten());
        }
        (records, encoded)
    }
}
