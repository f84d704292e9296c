//! The trait that a state machine implements, and the types that it exchanges with the runtime.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;

/// An encoded record. A value of `None` is a tombstone.
pub type KeyValue = (Vec<u8>, Option<Vec<u8>>);

/// A state machine over the records of one compacted partition. It runs on the leader, and the next leader rebuilds the
/// state from the log.
///
/// The runtime passes it every committed record: first the existing ones ([`Machine::load`]), and then its own
/// ([`Machine::apply`]). Requests and ticks arrive only between [`Machine::lead`] and [`Machine::resign`]. Its batches
/// are appended in order, each one atomically.
pub trait Machine {
    /// An operation that a client sends.
    type Request;
    /// The result that is returned to the client.
    type Answer;
    /// A state change that is written to the log.
    type Record: PartialEq;
    /// The position at which the next part of a snapshot resumes.
    type Cursor: fmt::Debug;

    /// Applies a record that was already in the log when this replica became the leader.
    ///
    /// # Errors
    /// A human-readable reason if this version cannot decode the record. The state machine cannot run on this broker
    /// then.
    fn load(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String>;

    /// Encodes the next part of a snapshot: about `bytes_max` bytes of the committed state. The part starts after the
    /// cursor `after`, or at the beginning for `None`.
    ///
    /// The state may change between parts. Restoring all parts, and then replaying the log from the position of the
    /// first part, must reproduce the state.
    fn snapshot(&self, after: Option<&Self::Cursor>, bytes_max: usize) -> StatePart<Self::Cursor>;

    /// Loads one part of a snapshot, and returns the number of log records that the part stands for.
    ///
    /// # Errors
    /// The same as [`Machine::load`].
    fn restore(&mut self, part: &[u8]) -> Result<u64, String>;

    /// Returns batches that rewrite the loaded legacy records in the current format. They are appended before any other
    /// record, and each one leaves the state unchanged.
    fn take_rewrites(&mut self) -> Vec<Vec<KeyValue>>;

    /// Starts serving requests. Called once this replica leads and has loaded all committed records.
    fn lead(&mut self, now: Now, outputs: &mut Outputs<Self>);

    /// Stops serving, because this replica lost the leadership or cannot append. Every waiting request must fail with
    /// an error that makes the client look for the leader.
    fn resign(&mut self, outputs: &mut Outputs<Self>);

    /// Reports the cluster's topics: all of them in the first call, and only changes afterwards. `None` marks a deleted
    /// topic. May be called before the state machine leads.
    fn topics_changed(
        &mut self,
        now: Now,
        changed: BTreeMap<String, Option<TopicSummary>>,
        outputs: &mut Outputs<Self>,
    );

    /// Handles a request. It must be answered exactly once, either immediately or by a deadline.
    fn handle(&mut self, now: Now, id: RequestId, request: Self::Request, outputs: &mut Outputs<Self>);

    /// Converts a record to its key and value in the log.
    fn encode(&self, record: &Self::Record) -> KeyValue;

    /// Applies one of this leader's own records after it has committed.
    fn apply(&mut self, now: Now, record: &Self::Record, outputs: &mut Outputs<Self>);

    /// Reverts to the committed state. The runtime calls this after it has discarded all of the state machine's
    /// uncommitted records.
    fn roll_back(&mut self, now: Now, outputs: &mut Outputs<Self>);

    /// Handles the deadlines that have passed.
    fn tick(&mut self, now: Now, expiry: Expiry, outputs: &mut Outputs<Self>);

    /// Returns the time at which [`Machine::tick`] must be called, or `None` if no deadline is pending.
    fn next_deadline(&self) -> Option<Monotonic>;

    /// Returns the retriable error for requests that arrive before the log is loaded.
    fn loading_answer() -> Self::Answer;
}

/// One encoded piece of a snapshot, with the cursor for the next piece.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatePart<P> {
    /// The state in the machine's own encoding.
    pub state: Vec<u8>,
    /// The number of log records that this snapshot part stands for.
    pub records: u64,
    /// The cursor for the next part, or `None` if this part is the last.
    pub next: Option<P>,
}

/// An effect that a state machine requests. The runtime performs outputs in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output<A, R> {
    /// Sends a response now. Every request gets exactly one.
    Respond { request: RequestId, answer: A },
    /// Appends the records as one atomic batch, after those of earlier outputs. The state machine itself holds back any
    /// response that depends on their commit.
    Append {
        /// The records to append. Never empty.
        records: Vec<R>,
    },
}

/// The effects that a state machine requests during one call.
pub type Outputs<M> = Vec<Output<<M as Machine>::Answer, <M as Machine>::Record>>;

/// The consistency that a request needs from the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The request may use this replica's state, even if a newer leader exists. This is safe for writes, because only
    /// the current leader can commit.
    Local,
    /// The state must include every write that any leader acknowledged before the request arrived. This costs a round
    /// trip to a majority, but no log entry.
    Linearizable,
}

/// The append timeout and snapshot interval of a runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RuntimeConfig {
    /// The time after which the runtime abandons an unfinished append and fails the requests that wait for it. Without
    /// this timeout, they would wait forever if a majority of the replicas had full disks.
    pub append_timeout: Duration,
    /// The minimum number of records appended between two snapshots; see
    /// [`SNAPSHOT_AFTER`](crate::limits::SNAPSHOT_AFTER).
    pub snapshot_after: u64,
}

/// The id and partition count of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicSummary {
    /// The number of partitions.
    pub partitions: i32,
    /// The topic id, which changes if a topic is recreated under the same name.
    pub id: u128,
}

/// Whether data may be deleted because of its age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Data may expire, because this broker's wall clock appears to be correct.
    Allowed,
    /// Nothing may expire, because this broker's wall clock has jumped or differs from the other brokers' clocks. A
    /// clock that is days ahead would make everything expire.
    Paused,
}
