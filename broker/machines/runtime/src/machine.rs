//! The traits that a state machine implements, and the types that it exchanges with the runtime.

use crate::footprint::Footprint;
use crate::history::LogHistory;
use crate::progress::Progress;
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;
use raftline_proto::batch::Record;
use raftline_proto::ids::{GroupId, Offset, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_proto::transactions::{Marker, Producer};
use raftline_shard::types::RequestId;

/// A record's key and value. A value of `None` is a tombstone.
pub type KeyValue = (Vec<u8>, Option<Vec<u8>>);

/// The state that every replica builds from the committed records of one compacted partition.
pub trait State {
    /// Applies the next committed record. A batch is always passed whole, with no request in between.
    ///
    /// # Errors
    /// Fails if this broker cannot hold the record, for example because it cannot decode it. The
    /// runtime then clears the state, and tries again later.
    fn load(&mut self, record: &Record<'_>) -> Result<(), LoadError>;

    /// Loads one part of a snapshot, and returns the number of log records that the part stands for.
    ///
    /// # Errors
    /// The same as [`State::load`].
    fn restore(&mut self, part: &[u8]) -> Result<u64, LoadError>;

    /// Reports that compaction removed the records before the next one.
    fn note_gap(&mut self);

    /// Returns whether the state is correct. Called whenever this replica's last committed record has been loaded.
    fn caught_up(&mut self) -> Integrity;

    /// Accepts the loaded records as the whole state, although [`State::caught_up`] has rejected them. Called before
    /// the machine leads, if a restore or an unsafe recovery kept only a part of the compacted log. Any record may
    /// then be missing, so the machine must restore its invariants.
    fn salvage(&mut self);

    /// Forgets all records, so that the log can be loaded again.
    fn clear(&mut self);

    /// Opens the state that an earlier process stored, and returns the offset of its last record. Called while nothing
    /// is loaded, possibly several times. The runtime then loads the log from that record on, so that the state can
    /// check that it belongs to this log. If the group has committed no such record, it calls [`State::clear`].
    fn resume(&mut self) -> Option<Offset> {
        None
    }

    /// Returns an earlier offset from which the log must be loaded next. Called after each record. A state that was
    /// restored from records in the log needs the other records that were written meanwhile.
    fn take_rewind(&mut self) -> Option<Offset> {
        None
    }

    /// Returns a failure that happened outside [`State::load`], and that has the same effects. While there is one, the
    /// machine must reject requests and ask for a tick.
    fn take_failure(&mut self) -> Option<LoadError> {
        None
    }
}

/// The part of a state machine that answers requests and plans changes.
///
/// Only the leader changes the state: between [`Machine::lead`] and [`Machine::resign`], it requests appends and
/// receives its own records through [`Machine::apply`]. Its batches are appended in order, each one atomically.
pub trait Machine: State {
    /// An operation that a client sends.
    type Request;
    /// The result that is returned to the client.
    type Answer;
    /// A state change that is written to the log.
    type Record: PartialEq;
    /// The position at which the next part of a snapshot resumes.
    type Cursor: fmt::Debug;

    /// Whether followers answer some requests; see [`Freshness`].
    const FOLLOWERS_ANSWER: bool = false;

    /// Whether [`Machine::apply`] may be slow. The responses to a record then do not wait for the rest of its batch, so
    /// they must not depend on it.
    const ANSWERS_EACH_RECORD: bool = false;

    /// Starts leading. Called once this replica leads in `term` and has loaded all committed records.
    fn lead(&mut self, now: Now, term: Term, outputs: &mut Outputs<Self>);

    /// Stops leading, and reverts to the committed state. Every request that waits for the leader must be answered.
    fn resign(&mut self, abort: Abort, outputs: &mut Outputs<Self>);

    /// Handles a request. It must be answered exactly once, either immediately or by a deadline.
    fn handle(
        &mut self,
        now: Now,
        id: RequestId,
        request: Self::Request,
        outputs: &mut Outputs<Self>,
    );

    /// Converts a record to its form in the log.
    fn encode(&self, record: &Self::Record) -> EncodedRecord;

    /// Returns true for a record that ends every [`Output::Append`] and summarises all changes so far. When appends
    /// are combined into one batch, only the last such record is written, but all are applied.
    fn is_summary(_record: &Self::Record) -> bool {
        false
    }

    /// Applies one of this leader's own records after it has committed.
    fn apply(&mut self, now: Now, record: &Self::Record, outputs: &mut Outputs<Self>);

    /// Reverts to the committed state, and continues to lead. The runtime has discarded all uncommitted records.
    fn roll_back(&mut self, now: Now, abort: Abort, outputs: &mut Outputs<Self>);

    /// Reports that an [`Output::Call`] of the current leadership has taken effect.
    fn call_completed(&mut self, _now: Now, _call: CallId, _outputs: &mut Outputs<Self>) {}

    /// Answers the requests that waited for the committed state to change. Called on every replica, after records
    /// were loaded or applied, and after the state was cleared.
    fn state_changed(&mut self, _outputs: &mut Outputs<Self>) {}

    /// Handles the deadlines that have passed. Called on followers too.
    fn tick(&mut self, now: Now, expiry: Expiry, outputs: &mut Outputs<Self>);

    /// Returns the time at which [`Machine::tick`] must be called, or `None` if no deadline is pending.
    fn next_deadline(&self) -> Option<Monotonic>;

    /// Encodes the next part of a snapshot: about `bytes_max` bytes of the committed state. The part starts after the
    /// cursor `after`, or at the beginning for `None`. Returns `None` if this machine writes no snapshots.
    ///
    /// The state may change between parts. Restoring all parts, and then replaying the log from the position of the
    /// first part, must reproduce the state.
    fn snapshot(
        &self,
        _after: Option<&Self::Cursor>,
        _bytes_max: usize,
    ) -> Option<StatePart<Self::Cursor>> {
        None
    }

    /// Returns an offset below which the log may be deleted, because a committed snapshot replaces those records.
    /// Called on the leader after each tick. The deletion is attempted once.
    fn take_trim(&mut self) -> Option<Offset> {
        None
    }

    /// Returns batches that rewrite the loaded legacy records in the current format. They are appended before any other
    /// record, and each one leaves the state unchanged.
    fn take_rewrites(&mut self) -> Vec<Vec<KeyValue>> {
        Vec::new()
    }

    /// Reports the cluster's topics: all of them in the first call, and only changes afterwards. `None` marks a deleted
    /// topic. Called on followers too.
    fn topics_changed(
        &mut self,
        _now: Now,
        _changed: BTreeMap<String, Option<TopicSummary>>,
        _outputs: &mut Outputs<Self>,
    ) {
    }

    /// Reports which logs were set back, emptied, deleted or recreated, including the machine's own. Called on every
    /// replica, before [`Machine::lead`] and after each change of the metadata.
    ///
    /// A lost part of a log may have had effects elsewhere. The machine must not issue an identifier from that part
    /// again, and must correct its references to other logs. It must derive this work from its stored state and the
    /// history, because a leader can fail at any point.
    fn history_changed(&mut self, now: Now, history: &LogHistory, outputs: &mut Outputs<Self>);

    /// Reports the configs of the machine's own topic, at the start and after each change.
    fn configure(&mut self, _configs: &BTreeMap<String, String>) {}

    /// Returns whether the state is close to its size limit. Called after every event, so it must be cheap.
    fn is_nearly_full(&self) -> bool {
        false
    }

    /// Returns the machine's part of the load report. Called after every event, so it must be cheap.
    fn footprint(&self) -> Footprint {
        Footprint::default()
    }

    /// Returns the client traffic that an answer counts as in the load report.
    fn served_bytes(_answer: &Self::Answer) -> u64 {
        0
    }

    /// Returns the tracker of the machine's calls into foreign code. By default, it tracks none.
    fn progress(&self) -> Arc<Progress> {
        Arc::default()
    }

    /// Returns a sentence about a problem that needs an operator, although the machine still serves requests.
    fn warning(&self) -> Option<&str> {
        None
    }

    /// Returns the retriable error for a request that had no effect, because this replica is not ready for it.
    fn loading_answer() -> Self::Answer;

    /// Returns the error for a request that had no effect, because only the leader can handle it.
    fn not_leader_answer() -> Self::Answer;

    /// Returns the error that replaces the answer of an [`Output::RespondIfLeader`] if the check fails while this
    /// replica continues to lead.
    fn unconfirmed_answer(_answer: Self::Answer) -> Self::Answer {
        Self::loading_answer()
    }
}

/// The result of checking a replica's state after it has loaded its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    /// The state equals the one that the leader had at this point of the log.
    Exact,
    /// Compaction removed records whose replacements come later in the log than this replica has.
    Incomplete,
    /// The state may hold a key whose tombstone was removed before it was read. The log must be loaded again.
    Broken,
}

/// The fate of a leader's uncommitted records when it gives them up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Abort {
    /// The records are not in the log, so their requests can be repeated.
    Rejected,
    /// The records are not in the log, because the disk is full.
    DiskFull,
    /// Some of the records may still commit.
    Unknown,
}

/// A record that is ready to be appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedRecord {
    pub key: Vec<u8>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(&'static str, Vec<u8>)>,
}

impl From<KeyValue> for EncodedRecord {
    fn from((key, value): KeyValue) -> Self {
        Self {
            key,
            value,
            headers: Vec::new(),
        }
    }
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
    /// Sends a response once a majority has confirmed that this replica still leads, and a retriable error otherwise.
    /// This is for a write that turned out to change nothing, because no commit proves that its answer is current.
    RespondIfLeader { request: RequestId, answer: A },
    /// Appends the records as one atomic batch, after those of earlier outputs. The state machine itself holds back any
    /// response that depends on their commit.
    Append {
        /// The records to append. Never empty.
        records: Vec<R>,
    },
    /// Sends a request to another partition's leader, and repeats it until it succeeds or this replica stops leading.
    /// A rollback does not cancel it, so it must follow from the committed state alone.
    Call(CallId, Call),
    /// Logs a sentence for the operator. Text from clients in it must be escaped.
    Notice(String),
    /// Like [`Output::Notice`], for a failed self-check that the machine recovers from. The simulator
    /// treats it as a bug.
    Anomaly(String),
}

/// A number that a state machine chooses to recognise the completion of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CallId(pub u64);

/// A request from a state machine to another partition. It may arrive several times and arbitrarily late, so it must
/// carry what its receiver needs to recognise that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Call {
    /// The partition's Raft group. A call to a deleted partition succeeds.
    pub target: GroupId,
    pub request: CallRequest,
}

/// The operation that a [`Call`] requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallRequest {
    /// Appends a transaction marker to the partition.
    Marker(MarkerWrite),
    /// Passes a transaction marker to the partition's group coordinator.
    OffsetsMarker(MarkerWrite),
}

/// A transaction marker for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerWrite {
    /// The producer, with the epoch that the marker carries.
    pub producer: Producer,
    pub marker: Marker,
    /// Whether that epoch is above the epoch of the transaction's batches.
    pub raises_epoch: bool,
}

/// The effects that a state machine requests during one call.
pub type Outputs<M> = Vec<Output<<M as Machine>::Answer, <M as Machine>::Record>>;

/// The consistency that a request needs from the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// The request may use this leader's state, even if a newer leader exists. This is safe for writes, because only
    /// the current leader can commit.
    Local,
    /// The leader answers, and its state must include every write that any leader acknowledged before the request
    /// arrived. This costs a round trip to a majority, but no log entry.
    Linearizable,
    /// Any replica answers from its committed state, which may be stale. The replica must have caught up with the
    /// leader once since it started.
    ReplicaLocal,
    /// Any replica answers, once it has applied everything that was committed before the request arrived.
    ReplicaLinearizable,
    /// Like [`Freshness::ReplicaLinearizable`], but asks a majority even if the broker trusts leader leases.
    ReplicaReadIndex,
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

/// Whether stored offsets and idle transactional ids may be deleted because of their age.
///
/// A deadline that clients rely on, such as a key's time to live, must ignore this. The wall time that a machine
/// receives is already corrected for a step of the clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// They may be deleted, because this broker's wall clock appears to be correct.
    Allowed,
    /// They must be kept, because this broker's wall clock has jumped or differs from the other brokers' clocks. A
    /// clock that is days ahead would delete all of them.
    Paused,
}

/// The reason why a state machine cannot load its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoadError {
    /// The data is corrupt, or in a format that cannot be told from corruption.
    Unreadable { detail: String },
    /// The data is of a kind or version that this release does not know.
    NewerFormat { detail: String },
    /// The state does not fit into the broker's memory for tables.
    OutOfMemory { limit_bytes: u64 },
    /// The leader's whole log does not produce the state that its checksum describes.
    Inconsistent,
    /// The state machine of a program that embeds the broker has failed. The text includes the next step.
    Application { detail: String },
}

impl fmt::Display for LoadError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable { detail } => write!(formatter, "unreadable data: {detail}"),
            Self::NewerFormat { detail } => write!(formatter, "data in a newer format: {detail}"),
            Self::Application { detail } => formatter.write_str(detail),
            Self::Inconsistent => formatter.write_str("the records do not match their checksum"),
            Self::OutOfMemory { limit_bytes } => {
                write!(formatter, "the state does not fit into {limit_bytes} bytes")
            }
        }
    }
}

impl core::error::Error for LoadError {}

impl LoadError {
    pub fn unreadable(detail: impl fmt::Display) -> Self {
        Self::Unreadable {
            detail: detail.to_string(),
        }
    }

    pub fn newer_format(detail: impl fmt::Display) -> Self {
        Self::NewerFormat {
            detail: detail.to_string(),
        }
    }
}
