//! The values that a queue exchanges with its caller.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::RangeInclusive;
use core::sync::atomic::AtomicU64;
use core::time::Duration;
use raftline_proto::shares::{Cause, Write};
use raftline_proto::time::Timestamp;

/// The session that holds a lock. It is unique within one broker process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Holder(pub u64);

/// The number of a queue's write. A response must wait until the write with its change has committed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteNumber(pub u64);

/// The limits of one fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AcquireLimits {
    pub records_max: usize,
    /// The size limit, which the first batch may exceed.
    pub bytes_max: usize,
    /// Whether `records_max` applies even within a batch. Otherwise, the last batch is acquired whole.
    pub is_strict: bool,
}

/// The records that one fetch has locked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acquisition {
    /// Record batches in offset order. They may also hold records that were not acquired.
    pub batches: Vec<Bytes>,
    /// The acquired records, in offset order.
    pub ranges: Vec<AcquiredRange>,
    pub records: usize,
    pub bytes: usize,
}

/// Consecutive acquired records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    pub offsets: RangeInclusive<u64>,
    /// The number of this delivery, from 1.
    pub deliveries: u16,
}

/// A consumer's decision about consecutive records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    pub offsets: RangeInclusive<u64>,
    pub verdict: Verdict,
}

/// The type of an acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The offsets hold no records.
    Gap,
    Accept,
    /// Delivers the records again after this delay, or else after the group's back-off.
    Release(Option<Duration>),
    /// Gives up on the records.
    Reject,
    /// Restarts the locks.
    Renew,
    /// Undoes the delivery of records that the consumer has prefetched but not processed.
    Return,
}

/// Work that the caller performs for a queue, concurrently with other tasks.
#[derive(Clone, Debug, PartialEq)]
pub enum Task {
    /// Reads the partition's log. The result goes to [`Queue::read_finished`](super::Queue::read_finished).
    Read(QueueRead),
    /// Sends progress to the coordinator, repeatedly until it is committed or the queue is fenced. Success goes to
    /// [`Queue::write_committed`](super::Queue::write_committed). A fenced queue must be dropped.
    Write(Write),
    /// Appends dead letters. The result goes to [`Queue::dead_letters_written`](super::Queue::dead_letters_written).
    DeadLetters(Vec<DeadLetter>),
}

/// A request for batches from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueRead {
    pub(in crate::shares) number: u64,
    pub from: u64,
    pub target: ReadTarget,
}

/// The records that a [`QueueRead`] is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadTarget {
    /// All records from the given offset. The read should wait if there are none.
    Ahead,
    /// Only the records with these ascending offsets.
    Records(Vec<u64>),
}

/// The outcome of a [`QueueRead`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadResult {
    /// Consecutive batches. Empty if the read failed or timed out, and the caller has paused.
    Batches(Vec<Batch>),
    /// The offset is outside the log, which has these bounds.
    OutOfRange { start: u64, end: u64 },
}

/// A batch from the log, and those of its records that a read was for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The bounds of the offsets that the batch occupies.
    pub from: u64,
    pub up_to: u64,
    pub bytes: Bytes,
    /// The deliverable records, in offset order. Markers and aborted records are omitted.
    pub records: VecDeque<RecordInfo>,
}

impl Batch {
    /// Returns the approximate memory that the batch takes.
    #[must_use]
    pub fn memory(&self) -> usize {
        size_of::<Self>() + self.bytes.len() + self.records.len() * size_of::<RecordInfo>()
    }
}

/// The facts about a record that decide when it is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordInfo {
    pub offset: u64,
    pub timestamp: Timestamp,
    /// The time in the group's due header, if the record has one.
    pub due: Option<Timestamp>,
}

/// A record that the group has given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub offset: u64,
    pub deliveries: u16,
    pub cause: Cause,
}

/// The numbers of records that a broker's queues have handled, for metrics.
#[derive(Debug, Default)]
pub struct QueueCounts {
    pub acquired: AtomicU64,
    pub accepted: AtomicU64,
    pub released: AtomicU64,
    pub rejected: AtomicU64,
    pub lock_expired: AtomicU64,
    pub dead_lettered: AtomicU64,
    /// The records that a group without a dead-letter topic has given up.
    pub skipped: AtomicU64,
}
