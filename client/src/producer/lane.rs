//! The per-partition state machine, called a lane, that orders and retries a producer's batches. It decides what to
//! send next and interprets the responses. It uses no I/O and no clock, so that each rule can be tested alone.
//!
//! These rules store records once and in order, although batches are pipelined and retried:
//!
//! 1. A batch gets the partition's next sequence number when it is first sent, and keeps it across retries. Brokers
//!    reject gaps, and recognise duplicates of the last five batches (KIP-98).
//! 2. A broker accepts any sequence number from an unknown producer (KIP-360), so it could not detect that the first
//!    batch was overtaken. That batch is therefore sent alone. Afterwards, up to five can be in flight.
//! 3. After a failure, nothing is sent until every batch in flight has a response or its stream has broken. Then all
//!    unacknowledged batches are sent again, in order.
//! 4. A batch that fails permanently leaves a gap in the sequence. Later batches that are certainly not in the log get
//!    a new producer id and sequence number. A batch that may be in the log (an attempt got no response) keeps its id
//!    and number, and fails with an unknown outcome if the broker rejects it. It is never sent under a second producer
//!    id, which could store it twice.
//! 5. A transaction has one producer id and epoch. After a permanent failure, its later batches therefore fail too.

use super::batch::{ProducerIdentity, SealedBatch};
use super::ticket::{BatchDelivery, Settler};
use crate::error::{DeliveryError, ErrorCode, Outcome, Refusal};
use crate::wire::Durability;
use raftline_proto::ids::PartitionIndex;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A complete batch that has not yet been acknowledged and has not failed.
#[derive(Debug)]
pub(crate) struct Batch {
    /// The batch's sequential number within its partition, from 0. This is not its Kafka sequence number.
    number: u64,
    sealed: SealedBatch,
    settler: Settler,
    durability: Durability,
    /// When the delivery timeout expires.
    deadline: Instant,
    state: SendState,
    /// True if an attempt ended with an unknown outcome, so the batch may be in the log.
    may_be_stored: bool,
    last_failure: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SendState {
    Waiting,
    InFlight { stream: StreamId, since: Instant },
}

/// The id of a produce stream to a broker. Every reconnect gets a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct StreamId(pub(crate) u64);

/// The contents of one produce request.
#[derive(Debug)]
pub(crate) struct Outgoing {
    pub(crate) number: u64,
    pub(crate) bytes: bytes::Bytes,
    pub(crate) durability: Durability,
    pub(crate) deadline: Instant,
}

/// The action that the sender should take after a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryAction {
    /// Continue without delay.
    Continue,
    /// Refresh the metadata, and retry after a backoff.
    Refresh,
    /// Retry after a backoff.
    Pause,
}

/// The fixed settings for sending one partition's batches.
#[derive(Clone, Debug)]
pub(crate) struct LaneConfig {
    pub(crate) topic: Arc<str>,
    pub(crate) partition: PartitionIndex,
    pub(crate) in_flight_max: usize,
    pub(crate) idempotent: bool,
    pub(crate) delivery_timeout: Duration,
}

/// One partition's pending batches and sequence state. The module's documentation gives the rules.
#[derive(Debug)]
pub(crate) struct Lane {
    config: LaneConfig,
    /// The pending batches, in submission order. Invariant: their numbers ascend.
    unsettled: VecDeque<Batch>,
    next_number: u64,
    /// The producer id in use. It is `None` until a broker grants the first id, and again after a failed batch has left
    /// a gap in that id's sequence numbers.
    identity: Option<ProducerIdentity>,
    next_sequence: u32,
    /// True once a batch was acknowledged under the current producer id. Only then may several batches be in flight.
    established: bool,
    /// True after a failed attempt. The partition then sends nothing until all its batches in flight have finished.
    recovering: bool,
    /// The end of the current backoff.
    resume_at: Option<Instant>,
}

impl Lane {
    pub(crate) fn new(config: LaneConfig) -> Self {
        Self {
            config,
            unsettled: VecDeque::new(),
            next_number: 0,
            identity: None,
            next_sequence: 0,
            established: false,
            recovering: false,
            resume_at: None,
        }
    }

    pub(crate) fn accept(
        &mut self,
        sealed: SealedBatch,
        settler: Settler,
        durability: Durability,
        deadline: Instant,
    ) {
        let number = self.next_number;
        self.next_number += 1;
        self.unsettled.push_back(Batch {
            number,
            sealed,
            settler,
            durability,
            deadline,
            state: SendState::Waiting,
            may_be_stored: false,
            last_failure: "the partition had no reachable leader".into(),
        });
    }

    /// Returns true if the partition could send another batch soon. If not, the caller should let records accumulate
    /// into a larger batch.
    pub(crate) fn can_accept(&self) -> bool {
        self.unsettled.is_empty()
            || self.unsettled.len() < self.in_flight_allowed() && !self.recovering
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.unsettled.is_empty()
    }

    /// Returns true if the partition needs a new producer id for its pending batches. It waits until no batch is in
    /// flight, because a batch that may have been stored would be duplicated if it were resent under a new id.
    pub(crate) fn wants_identity(&self) -> bool {
        self.config.idempotent
            && self.identity.is_none()
            && !self.unsettled.is_empty()
            && self.in_flight() == 0
    }

    /// Sets a new producer id and epoch, which this partition must not have used before.
    pub(crate) fn set_identity(&mut self, identity: ProducerIdentity) {
        self.identity = Some(identity);
        self.next_sequence = 0;
        self.established = false;
        for batch in &mut self.unsettled {
            // Rule 4: a batch that may be in the log keeps its stamp.
            if !batch.may_be_stored {
                batch.sealed.unstamp();
            }
        }
    }

    /// Returns one future per pending batch, which resolves with that batch's result. A flush waits for these futures.
    pub(crate) fn watch(&self) -> impl Iterator<Item = super::Ticket> + '_ {
        self.unsettled.iter().map(|batch| batch.settler.watch())
    }

    /// Returns the gRPC stream that carries this partition's batches in flight. Later batches must use the same stream,
    /// so that they cannot overtake the earlier ones.
    pub(crate) fn stream(&self) -> Option<StreamId> {
        self.unsettled.iter().find_map(|batch| match batch.state {
            SendState::InFlight { stream, .. } => Some(stream),
            SendState::Waiting => None,
        })
    }

    /// Returns true if [`Lane::send_next`] would return a batch.
    pub(crate) fn may_send(&self, now: Instant) -> bool {
        let under_way = self.in_flight();
        if self.config.idempotent && self.identity.is_none()
            || self.resume_at.is_some_and(|at| now < at)
        {
            return false;
        }

        let window_open = if self.recovering {
            under_way == 0
        } else {
            under_way < self.in_flight_allowed()
        };
        window_open && under_way < self.unsettled.len()
    }

    /// Returns the next batch if one may be sent now. Gives it a producer id and sequence number, and marks it as in
    /// flight.
    pub(crate) fn send_next(&mut self, stream: StreamId, now: Instant) -> Option<Outgoing> {
        if !self.may_send(now) {
            return None;
        }

        self.recovering = false;
        self.resume_at = None;
        let batch = self
            .unsettled
            .iter_mut()
            .find(|batch| batch.state == SendState::Waiting)?;

        if let Some(identity) = self.identity.filter(|_| !batch.sealed.is_stamped()) {
            batch.sealed.stamp(identity, self.next_sequence);
            self.next_sequence = sequence_after(self.next_sequence, batch.sealed.record_count());
        }
        batch.state = SendState::InFlight { stream, since: now };
        batch.settler.note_sent();

        Some(Outgoing {
            number: batch.number,
            bytes: batch.sealed.bytes(),
            durability: batch.durability,
            deadline: batch.deadline,
        })
    }

    /// Removes a batch that the broker acknowledged, and reports the success to its records' futures.
    pub(crate) fn acknowledged(&mut self, number: u64, delivery: BatchDelivery) {
        let Some(batch) = self.take(number) else {
            return;
        };
        if batch.sealed.identity() == self.identity {
            self.established = true;
        }
        batch.settler.settle(Ok(delivery));
    }

    /// Handles an error response for a batch.
    pub(crate) fn refused(&mut self, number: u64, refusal: Refusal) -> RetryAction {
        let Some(position) = self
            .unsettled
            .iter()
            .position(|batch| batch.number == number)
        else {
            return RetryAction::Continue;
        };

        self.unsettled[position].last_failure = refusal.to_string();
        self.recovering = true;
        let is_transactional = self.unsettled[position]
            .sealed
            .identity()
            .is_some_and(|it| it.is_transactional);

        match refusal.code {
            ErrorCode::NotLeader
            | ErrorCode::NotCoordinator
            | ErrorCode::UnknownTopicOrPartition => {
                self.unsettled[position].state = SendState::Waiting;
                RetryAction::Refresh
            }
            ErrorCode::Stopping => {
                self.unsettled[position].state = SendState::Waiting;
                RetryAction::Refresh
            }
            ErrorCode::Busy | ErrorCode::DiskFull => {
                self.unsettled[position].state = SendState::Waiting;
                RetryAction::Pause
            }
            ErrorCode::LeadershipLost | ErrorCode::TimedOut | ErrorCode::StorageError => {
                self.handle_unknown_outcome(position);
                RetryAction::Refresh
            }
            ErrorCode::ProducerFenced if is_transactional => {
                self.fail_as_rejected(position, refusal);
                RetryAction::Continue
            }
            ErrorCode::OutOfOrderSequence | ErrorCode::ProducerFenced => {
                self.out_of_order(position)
            }
            _ => {
                self.fail_as_rejected(position, refusal);
                RetryAction::Continue
            }
        }
    }

    /// Handles a broken stream. The batches in flight on it may or may not be in the log.
    pub(crate) fn stream_lost(&mut self, stream: StreamId, reason: &str) -> RetryAction {
        let mut advice = RetryAction::Continue;
        let mut position = 0;
        while position < self.unsettled.len() {
            let batch = &mut self.unsettled[position];
            if matches!(batch.state, SendState::InFlight { stream: used, .. } if used == stream) {
                reason.clone_into(&mut batch.last_failure);
                self.recovering = true;
                advice = RetryAction::Refresh;
                if self.handle_unknown_outcome(position) == Lost::Dropped {
                    continue;
                }
            }

            position += 1;
        }

        advice
    }

    /// Records why the waiting batches cannot be sent, for the error message if they time out.
    pub(crate) fn note_failure(&mut self, reason: &str) {
        for batch in &mut self.unsettled {
            if batch.state == SendState::Waiting {
                reason.clone_into(&mut batch.last_failure);
            }
        }
    }

    /// Sends nothing before `at`.
    pub(crate) fn pause_until(&mut self, at: Instant) {
        self.resume_at = Some(at);
    }

    /// Fails the batches whose deadline has passed.
    pub(crate) fn expire(&mut self, now: Instant) {
        while let Some(position) = self
            .unsettled
            .iter()
            .position(|batch| batch.deadline <= now)
        {
            let batch = &self.unsettled[position];
            let known = !batch.may_be_stored && batch.state == SendState::Waiting;
            let outcome = if known {
                Outcome::NotStored
            } else {
                Outcome::Unknown
            };

            let last_failure = match batch.state {
                SendState::Waiting => batch.last_failure.clone(),
                SendState::InFlight { .. } => "the broker did not answer".into(),
            };

            self.give_up(position, |config| DeliveryError::TimedOut {
                topic: config.topic.to_string(),
                partition: config.partition,
                waited: config.delivery_timeout,
                outcome,
                last_failure,
            });
        }
    }

    /// Restarts the delivery timeout of each pending batch from `throttled_at`, when the broker last acknowledged a
    /// throttled batch. This keeps batches from timing out merely because a quota delays them.
    pub(crate) fn restart_timeouts(&mut self, throttled_at: Instant) {
        for batch in &mut self.unsettled {
            batch.deadline = batch
                .deadline
                .max(throttled_at + self.config.delivery_timeout);
        }
    }

    /// Fails the batches that are waiting for a producer id, because the broker refused to grant one.
    pub(crate) fn deny_identity(&mut self, refusal: &Refusal) {
        while self.wants_identity() && !self.is_empty() {
            self.fail_as_rejected(0, refusal.clone());
        }
    }

    /// Ends the partition's part in a transaction: fails the pending batches, and discards the producer id.
    pub(crate) fn end_transaction(&mut self, refusal: &Refusal) {
        while let Some(batch) = self.unsettled.front_mut() {
            batch.may_be_stored |= batch.state != SendState::Waiting;
            batch.last_failure.clone_from(&refusal.message);
            self.fail_as_rejected(0, refusal.clone());
        }
        self.identity = None;
    }

    fn fail_as_rejected(&mut self, position: usize, refusal: Refusal) {
        // An earlier attempt may have succeeded, before the permissions or the topic's config changed.
        if self.unsettled[position].may_be_stored {
            return self.fail_as_unknown(position);
        }
        self.give_up(position, |config| DeliveryError::Refused {
            topic: config.topic.to_string(),
            partition: config.partition,
            refusal,
        });
    }

    /// Returns when the sender must next look at this partition: at the end of the backoff or the earliest delivery
    /// deadline.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let deadline = self.unsettled.iter().map(|batch| batch.deadline).min();
        [
            deadline,
            self.resume_at.filter(|_| !self.unsettled.is_empty()),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Returns the stream and send time of the oldest batch in flight.
    pub(crate) fn unanswered_since(&self) -> Option<(StreamId, Instant)> {
        self.unsettled.iter().find_map(|batch| match batch.state {
            SendState::InFlight { stream, since } => Some((stream, since)),
            SendState::Waiting => None,
        })
    }

    fn in_flight_allowed(&self) -> usize {
        if self.config.idempotent && !self.established {
            1
        } else {
            self.config.in_flight_max
        }
    }

    fn in_flight(&self) -> usize {
        self.unsettled
            .iter()
            .filter(|batch| batch.state != SendState::Waiting)
            .count()
    }

    fn take(&mut self, number: u64) -> Option<Batch> {
        let position = self
            .unsettled
            .iter()
            .position(|batch| batch.number == number)?;
        self.unsettled.remove(position)
    }

    /// Handles an attempt with an unknown outcome. Only an idempotent producer can retry the batch.
    fn handle_unknown_outcome(&mut self, position: usize) -> Lost {
        let batch = &mut self.unsettled[position];
        if self.config.idempotent {
            batch.state = SendState::Waiting;
            batch.may_be_stored = true;
            return Lost::Kept;
        }
        self.fail_as_unknown(position);
        Lost::Dropped
    }

    /// Handles an out-of-order sequence error for the pending batch at `position`, which means that the broker is
    /// missing an earlier batch.
    fn out_of_order(&mut self, position: usize) -> RetryAction {
        self.unsettled[position].state = SendState::Waiting;
        if position > 0 {
            // An earlier batch failed. This one will be in sequence once that one is stored.
            return RetryAction::Continue;
        }
        self.forget_identity_of(position);
        if self.unsettled[position].may_be_stored {
            self.fail_as_unknown(position);
        }
        RetryAction::Pause
    }

    fn fail_as_unknown(&mut self, position: usize) {
        let last_failure = std::mem::take(&mut self.unsettled[position].last_failure);
        self.give_up(position, |config| DeliveryError::OutcomeUnknown {
            topic: config.topic.to_string(),
            partition: config.partition,
            last_failure,
        });
    }

    /// Fails a batch. If it already had a sequence number, this leaves a sequence gap before the later batches.
    fn give_up(&mut self, position: usize, error: impl FnOnce(&LaneConfig) -> DeliveryError) {
        self.forget_identity_of(position);
        let Some(batch) = self.unsettled.remove(position) else {
            return;
        };
        batch.settler.settle(Err(error(&self.config)));
    }

    /// Discards the current producer id if this failed batch used it, because that id's sequence numbers now have a
    /// gap.
    fn forget_identity_of(&mut self, position: usize) {
        if self.unsettled[position].sealed.identity() == self.identity {
            self.identity = None;
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lost {
    Kept,
    Dropped,
}

/// Returns the sequence number after `records` more records. Sequence numbers wrap from `i32::MAX` to 0.
fn sequence_after(sequence: u32, records: u32) -> u32 {
    const MODULUS: u64 = 1 << 31;
    let next = (u64::from(sequence) + u64::from(records)) % MODULUS;
    u32::try_from(next).expect("a remainder of 2^31 fits")
}

#[cfg(test)]
#[path = "lane_tests.rs"]
mod tests;
