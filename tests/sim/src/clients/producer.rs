//! Simulated producers. An idempotent producer retries each batch until it is acknowledged. A non-idempotent producer
//! never retries a batch that may have been appended.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use raftline_executor::payload::OutReply;
use raftline_proto::batch::{BatchHeader, Builder, Codec, Header};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::{GroupId, NodeId, ProducerId};
use raftline_proto::producers::SEQUENCE_MAX;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_shard::types::{
    ControllerCommand, ControllerError, ControllerReply, Durability, ProduceError, Reply,
};

use super::{Call, ClientEnv, ClientOutput, Request};
use crate::facts::first_sequence;
use crate::node::WALL_START;
use crate::random::Odds;

/// A producer's settings: its partition, the size of its batches, and how often it sends them.
#[derive(Clone, Copy, Debug)]
pub struct ProducerSettings {
    /// A number that is unique to this producer, and that makes its records differ from those of all other producers.
    pub name: u64,
    /// The Raft group of the target partition.
    pub group: GroupId,
    /// Whether the producer uses sequence numbers and retries batches until they are acknowledged.
    pub idempotent: bool,
    /// For a linked partition, an id that its source also uses. The producer keeps trying until the link has ended.
    pub source_id: Option<ProducerId>,
    /// The durability that the producer requests.
    pub durability: Durability,
    /// The maximum number of batches in flight.
    pub window: u64,
    /// The number of distinct keys, or `None` for records without keys. Some keyed records are tombstones.
    pub keys: Option<u64>,
    /// The maximum number of records in a batch.
    pub records_max: u32,
    /// The maximum number of filler bytes in a record's value.
    pub value_bytes_max: usize,
    /// The mean pause between batches.
    pub pause: Duration,
}

/// A client that writes unique batches to one partition.
#[derive(Debug)]
pub struct Producer {
    habits: ProducerSettings,
    id: Option<ProducerId>,
    /// The correlation tag and send time of the pending request for a producer id, if any.
    asking: Option<(u64, Monotonic)>,
    leader: Option<NodeId>,
    /// The unacknowledged batches, in send order.
    batches: VecDeque<Batch>,
    /// For each pending or timed-out request, the number of the batch that it carried. The key is the request's
    /// correlation tag.
    calls: BTreeMap<u64, u64>,
    next_tag: u64,
    next_number: u64,
    next_sequence: u32,
    next_batch_at: Monotonic,
    retry_at: Monotonic,
    acked: u64,
    /// The number of the first batch that was created after the simulator stopped injecting faults.
    first_when_calm: Option<u64>,
    /// True once a batch has been acknowledged that was created after the simulator stopped injecting faults.
    acked_when_calm: bool,
}

#[derive(Debug)]
struct Batch {
    number: u64,
    bytes: Bytes,
    sent: Option<Monotonic>,
}

impl Producer {
    /// Creates a producer that starts at `now`.
    #[must_use]
    pub fn new(habits: ProducerSettings, now: Monotonic) -> Self {
        let id = habits.source_id.filter(|_| habits.idempotent);

        Self {
            habits,
            id,
            asking: None,
            leader: None,
            batches: VecDeque::new(),
            calls: BTreeMap::new(),
            next_tag: 0,
            next_number: 0,
            next_sequence: id.map_or(0, first_sequence),
            next_batch_at: now,
            retry_at: now,
            acked: 0,
            first_when_calm: None,
            acked_when_calm: false,
        }
    }

    /// Returns the number of acknowledged batches.
    #[must_use]
    pub fn acked(&self) -> u64 {
        self.acked
    }

    /// Returns whether all batches are acknowledged, including one created after the faults stopped.
    #[must_use]
    pub fn is_satisfied(&self) -> bool {
        self.batches.is_empty() && self.acked_when_calm
    }

    /// Formats the producer's state for a failure report.
    #[must_use]
    pub fn describe(&self) -> String {
        format!(
            "producer {} of group {}: {} unacknowledged, {}, something new acknowledged since the faults ended: {}",
            self.habits.name,
            self.habits.group,
            self.batches.len(),
            if self.habits.idempotent {
                format!("id {:?}", self.id)
            } else {
                "not idempotent".to_owned()
            },
            self.acked_when_calm
        )
    }

    pub(super) fn wake(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if self.habits.idempotent && self.id.is_none() {
            self.ask_for_id(around, output);
            return;
        }

        self.handle_timeouts(around);
        self.create_batches(around);
        self.send(around, output);

        if !self.is_done(around) {
            let next = self
                .batches
                .iter()
                .filter_map(|batch| batch.sent)
                .map(|sent| sent + around.timeout)
                .min();

            output.wake_at(
                next.unwrap_or(self.next_batch_at)
                    .min(self.next_batch_at)
                    .max(around.now + STEP),
            );
        }
    }

    pub(super) fn on_response(
        &mut self,
        tag: u64,
        reply: Option<OutReply>,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        if self.asking.is_some_and(|(asked, _)| asked == tag) {
            self.asking = None;
            match reply {
                Some(OutReply::Shard(Reply::Controller(Ok(ControllerReply::ProducerId(id))))) => {
                    self.id = Some(id);
                    self.next_sequence = first_sequence(id);
                }
                Some(OutReply::Shard(Reply::Controller(Err(ControllerError::NotLeader {
                    leader,
                })))) => {
                    self.leader = leader;
                }
                _ => self.leader = None,
            }

            output.wake_at(around.backoff());
            return;
        }

        let Some(number) = self.calls.remove(&tag) else {
            return;
        };

        match reply {
            Some(OutReply::Shard(Reply::Produced(Ok(_)))) => {
                self.acknowledged(number);
                output.wake_at(around.now + STEP);
            }
            Some(OutReply::Shard(Reply::Produced(Err(error)))) => {
                self.on_error(number, &error, around, output)
            }
            _ => self.resend(number, None, AttemptOutcome::Unknown, around, output),
        }
    }

    fn is_done(&self, around: &ClientEnv<'_>) -> bool {
        around.faults_ended && self.is_satisfied()
    }

    fn ask_for_id(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if self
            .asking
            .is_none_or(|(_, since)| since + around.timeout <= around.now)
        {
            let to = around.node_or_any(self.leader.take());
            let tag = self.tag();
            self.asking = Some((tag, around.now));
            output.calls.push(Call {
                tag,
                to,
                ask: Request::Controller(ControllerCommand::AllocateProducerIds),
            });
        }

        output.wake_at(around.now + around.timeout);
    }

    /// Handles requests that have timed out. An idempotent producer resends its batches. A non-idempotent producer
    /// gives up the batches that it has already sent.
    fn handle_timeouts(&mut self, around: &mut ClientEnv<'_>) {
        let overdue = |batch: &Batch| {
            batch
                .sent
                .is_some_and(|sent| sent + around.timeout <= around.now)
        };
        if self.batches.iter().any(overdue) {
            self.leader = None;
            self.forget_or_retry(around);
        }
    }

    fn forget_or_retry(&mut self, around: &mut ClientEnv<'_>) {
        if self.habits.idempotent {
            for batch in self.batches.iter_mut() {
                batch.sent = None;
            }
            self.retry_at = around.backoff();
        } else {
            self.batches.retain(|batch| batch.sent.is_none());
        }
    }

    fn create_batches(&mut self, around: &mut ClientEnv<'_>) {
        // Send the first batch alone, because a broker accepts any sequence from an unknown producer.
        let window = if self.acked == 0 {
            1
        } else {
            self.habits.window
        };

        let enough = around.faults_ended && self.acked_when_calm;
        // Count from the oldest unacknowledged batch, because brokers remember only a producer's last five batches.
        let span = self
            .batches
            .front()
            .map_or(0, |oldest| self.next_number - oldest.number);

        if span < window && self.next_batch_at <= around.now && !enough {
            let bytes = self.build(around);
            self.batches.push_back(Batch {
                number: self.next_number,
                bytes,
                sent: None,
            });

            if around.faults_ended {
                self.first_when_calm.get_or_insert(self.next_number);
            }
            self.next_number += 1;
            self.next_batch_at = around.now + around.rng.around(self.habits.pause);
        } else if self.next_batch_at <= around.now {
            self.next_batch_at = around.now + around.rng.around(self.habits.pause);
        }
    }

    fn build(&mut self, around: &mut ClientEnv<'_>) -> Bytes {
        let mut builder = Builder::new(Codec::None);
        let count = u32::try_from(around.rng.between(1, u64::from(self.habits.records_max)))
            .expect("small");
        if let Some(id) = self.id {
            builder.set_producer(ProducerBatch {
                id,
                epoch: 0,
                base_sequence: self.next_sequence,
            });
            self.next_sequence = (self.next_sequence + count) & SEQUENCE_MAX;
        }

        let millis = i64::try_from(around.now.0 / 1000).expect("virtual time is short");
        let timestamp = Timestamp(WALL_START + millis);
        for record in 0..count {
            let mut value =
                format!("{}/{}/{record} ", self.habits.name, self.next_number).into_bytes();
            let filler = around.rng.index_through(self.habits.value_bytes_max);
            value.resize(value.len() + filler, b'.');

            let key = self
                .habits
                .keys
                .map(|keys| format!("key-{}", around.rng.between(1, keys)));
            let key = key.as_ref().map(String::as_bytes);

            if key.is_some() && around.rng.hit(Odds::percent(20)) {
                // A tombstone has no value, so a header keeps the batch unique.
                let header = Header {
                    name: b"n",
                    value: Some(&value),
                };
                builder
                    .push(timestamp, key, None, &[header])
                    .expect("a small record fits");
            } else {
                builder
                    .push(timestamp, key, Some(&value), &[])
                    .expect("a small record fits");
            }
        }

        builder.build()
    }

    fn send(&mut self, around: &mut ClientEnv<'_>, output: &mut ClientOutput) {
        if self.retry_at > around.now {
            if self.batches.iter().any(|batch| batch.sent.is_none()) {
                output.wake_at(self.retry_at);
            }
            return;
        }

        for position in 0..self.batches.len() {
            if self.batches[position].sent.is_some() {
                continue;
            }

            let to = around.node_or_any(self.leader);
            self.leader = Some(to);
            let tag = self.tag();
            let batch = &mut self.batches[position];
            batch.sent = Some(around.now);
            self.calls.insert(tag, batch.number);

            let info = BatchHeader::decode(&batch.bytes)
                .expect("a batch just built")
                .info();
            let group = self.habits.group;
            let durability = self.habits.durability;
            let ask = Request::Produce {
                group,
                batch: batch.bytes.clone(),
                info,
                durability,
            };

            output.calls.push(Call { tag, to, ask });
        }
    }

    fn tag(&mut self) -> u64 {
        self.next_tag += 1;
        self.next_tag
    }

    fn acknowledged(&mut self, number: u64) {
        let before = self.batches.len();
        self.batches.retain(|batch| batch.number != number);
        if self.batches.len() < before {
            self.acked += 1;
            self.acked_when_calm |= self.first_when_calm.is_some_and(|first| number >= first);
        }
    }

    fn on_error(
        &mut self,
        number: u64,
        error: &ProduceError,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        match error {
            ProduceError::NotLeader { leader, .. } => {
                self.resend(number, *leader, AttemptOutcome::NotAppended, around, output);
            }
            ProduceError::LeadershipLost { leader } => {
                self.resend(number, *leader, AttemptOutcome::Unknown, around, output);
            }
            ProduceError::TimedOut => {
                self.resend(number, self.leader, AttemptOutcome::Unknown, around, output)
            }
            ProduceError::Busy
            | ProduceError::TooManyProducers
            | ProduceError::StaleMetadata
            | ProduceError::DiskFull { .. }
            | ProduceError::Stopping => {
                self.resend(
                    number,
                    self.leader,
                    AttemptOutcome::NotAppended,
                    around,
                    output,
                );
            }
            ProduceError::ReadOnly if self.habits.source_id.is_some() => {
                self.resend(number, None, AttemptOutcome::NotAppended, around, output)
            }
            ProduceError::UnknownGroup => {
                self.resend(number, None, AttemptOutcome::NotAppended, around, output)
            }
            // An earlier batch was rejected or lost, this attempt is a delayed one, or the leader was deposed without
            // noticing. The checkers decide whether the error is legitimate.
            ProduceError::OutOfOrderSequence { .. } => {
                self.resend(number, None, AttemptOutcome::NotAppended, around, output);
            }
            ProduceError::ProducerFenced { .. }
            | ProduceError::TooLarge { .. }
            | ProduceError::UnexpectedOffset { .. }
            | ProduceError::Unverified
            | ProduceError::ReadOnly
            | ProduceError::TransactionState => {
                output.violation = Some(format!("{} is told {error:?}", self.describe()));
            }
        }
    }

    fn resend(
        &mut self,
        number: u64,
        leader: Option<NodeId>,
        outcome: AttemptOutcome,
        around: &mut ClientEnv<'_>,
        output: &mut ClientOutput,
    ) {
        if !self.batches.iter().any(|batch| batch.number == number) {
            return;
        }

        self.leader = leader;
        match (self.habits.idempotent, outcome) {
            (true, _) | (false, AttemptOutcome::Unknown) => self.forget_or_retry(around),
            (false, AttemptOutcome::NotAppended) => {
                for batch in self.batches.iter_mut() {
                    batch.sent = None;
                }
                self.retry_at = around.backoff();
            }
        }

        output.wake_at(self.retry_at.max(around.now + STEP));
    }
}

/// Whether a failed produce request may have appended its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AttemptOutcome {
    /// The batch was not appended.
    NotAppended,
    /// The batch may have been appended.
    Unknown,
}

/// The minimum delay before a producer's next wake-up.
const STEP: Duration = Duration::from_micros(100);
