//! What a state machine does for the runtime that drives it.

use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;

/// A record's key and value as the log keeps them; no value is a tombstone.
pub type KeyValue = (Vec<u8>, Option<Vec<u8>>);

/// A state machine over the records of one key-compacted partition. It decides on the leader; whoever leads next has its
/// state from the log.
///
/// The runtime gives it every committed record, first those that it found ([`Machine::load`]), then its own
/// ([`Machine::apply`]); requests and the time reach it between [`Machine::lead`] and [`Machine::resign`] only. What it wants
/// appended is appended in its order, whole or not at all.
pub trait Machine {
    /// What clients ask.
    type Request;
    /// What they are answered.
    type Answer;
    /// A change of the state: what it writes.
    type Record: PartialEq;
    /// What a part of a snapshot ends with, so that the next one goes on after it.
    type Cursor: fmt::Debug;

    /// Takes a record that was in the log when this replica began to lead.
    ///
    /// # Errors
    /// In words, if this version does not understand it: then nobody can lead here.
    fn load(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), String>;

    /// A part of a snapshot: what is committed that comes after a place, the first one after none, about as much as `bytes_max`.
    ///
    /// Between two parts the state may change. Whoever restores all parts, and then loads the log from where the first one stands, is as
    /// this machine.
    fn snapshot(&self, after: Option<&Self::Cursor>, bytes_max: usize) -> StatePart<Self::Cursor>;

    /// Takes a part of a snapshot that was in the log. Says how many records it stands for.
    ///
    /// # Errors
    /// As [`Machine::load`].
    fn restore(&mut self, part: &[u8]) -> Result<u64, String>;

    /// The records to write before anything else, now that the log is read, in batches: those that an earlier version wrote
    /// in another layout. Each batch leaves the state as it is.
    fn rewritten(&mut self) -> Vec<Vec<KeyValue>>;

    /// This replica leads now, and has loaded all that is committed.
    fn lead(&mut self, now: Now, outputs: &mut Outputs<Self>);

    /// It leads no more, or cannot append: everybody who waits is told to look for the leader.
    fn resign(&mut self, outputs: &mut Outputs<Self>);

    /// What became of the cluster's topics: all that there are at first, then those that changed; `None` for one that is
    /// gone. Before it leads, too.
    fn topics_changed(
        &mut self,
        now: Now,
        changed: BTreeMap<String, Option<TopicFacts>>,
        outputs: &mut Outputs<Self>,
    );

    /// A request. It is answered exactly once: now or, at the latest, at a deadline.
    fn handle(&mut self, now: Now, id: RequestId, request: Self::Request, outputs: &mut Outputs<Self>);

    /// A record as the log keeps it.
    fn encode(&self, record: &Self::Record) -> KeyValue;

    /// A record that it had appended is committed.
    fn apply(&mut self, now: Now, record: &Self::Record, outputs: &mut Outputs<Self>);

    /// Nothing of what it had appended and is not applied yet is in the log, nor ever will be: it goes on from what is
    /// committed.
    fn refused(&mut self, now: Now, outputs: &mut Outputs<Self>);

    /// Does what is due by now.
    fn tick(&mut self, now: Now, expiry: Expiry, outputs: &mut Outputs<Self>);

    /// When [`Machine::tick`] is to be called; `None` if nothing can become due.
    fn next_deadline(&self) -> Option<Monotonic>;

    /// Answers whoever asks before the log is read: come again.
    fn loading() -> Self::Answer;
}

/// A part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StatePart<P> {
    /// As the machine has it.
    pub state: Vec<u8>,
    /// How many records it stands for.
    pub records: u64,
    /// After what the next part goes on; `None` if this is the last one.
    pub next: Option<P>,
}

/// What a machine wants done, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output<A, R> {
    /// Answer a request, now. Every request gets exactly one.
    Respond { request: RequestId, answer: A },
    /// Append these records as one batch (all or none), after those of earlier outputs. What has to wait for their commit
    /// waits inside the machine.
    Append {
        /// Never empty.
        records: Vec<R>,
    },
}

/// What a machine wants done.
pub type Outputs<M> = Vec<Output<<M as Machine>::Answer, <M as Machine>::Record>>;

/// How new the state has to be by which a request is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// As this machine has it, which may have a successor by now. Enough for what writes: only the true leader commits.
    AsKnown,
    /// With all that was acknowledged before the request came, by whichever leader. Costs a round trip to a majority, and no entry.
    Linearizable,
}

/// What a runtime keeps to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pace {
    /// After so long without an outcome an append is given up, and whoever waits for it is refused: without room on a majority of the
    /// disks there is no end to it.
    pub patience: Duration,
    /// As [`SNAPSHOT_AFTER`](crate::limits::SNAPSHOT_AFTER).
    pub snapshot_after: u64,
}

/// What a machine has to know of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicFacts {
    /// How many partitions it has.
    pub partitions: i32,
    /// Its id: a topic made again under an old name has another.
    pub id: u128,
}

/// Whether things may go by their age.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// They may.
    Allowed,
    /// Not now: this node's wall clock jumped, or is off. By one that is days ahead everything is too old.
    Held,
}
