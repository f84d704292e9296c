//! The operations that the runtime needs from its partition's log, and their results.

use crate::machine::EncodedRecord;
use alloc::string::String;
use alloc::vec::Vec;
use raftline_proto::batch::Record;
use raftline_proto::ids::{Offset, Term};
use raftline_shard::types::ProduceError;

/// The number of a [`LogRequest`], which the caller passes back with the reply. Each request must be answered once.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub u64);

/// An operation on the local replica of the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogRequest {
    /// Queries the leadership and commit status.
    State,
    /// Checks that a majority still accepts this replica as the leader in this term. The check does not wait for a
    /// pending append, which may be stuck because disks are full.
    Confirm(Term),
    /// Waits until this replica has every record that is committed now (ReadIndex). It works on followers too.
    Barrier,
    /// Like [`LogRequest::Barrier`], but never relies on a leader lease.
    ReadIndex,
    /// Deletes the records below an offset, if this replica still leads in `term`. The result is ignored.
    Trim { term: Term, below: Offset },
    /// Reads the part with this number, from 0, of the last complete snapshot.
    Snapshot { part: u32 },
    /// Appends a snapshot part, if this replica still leads in `term`.
    WriteSnapshot {
        term: Term,
        /// The part's number, from 0.
        part: u32,
        /// Whether this part completes the snapshot.
        is_last: bool,
        /// The state in the machine's own encoding.
        state: Vec<u8>,
    },
    /// Reads committed records, as many as the caller chooses. Waits if there are none yet. Fails if the replica is in
    /// a later term than `term`.
    Read { from: Offset, term: Term },
    /// Appends the records as one batch, if this replica still leads in `term`. Succeeds once a majority has fsynced
    /// the batch.
    Append {
        term: Term,
        records: Vec<EncodedRecord>,
    },
}

/// The result of a [`LogRequest`].
#[derive(Clone, Debug)]
pub enum LogReply<'a> {
    State(LogState),
    /// The high watermark after a successful `Confirm` or `Barrier`.
    Confirmed(Offset),
    /// A snapshot part, or `None` if the log has no such part.
    Snapshot(Option<LoadedPart<'a>>),
    /// The records of whole batches.
    Records {
        records: &'a [Record<'a>],
        /// The offset after the last batch, or `None` if there was no batch. Compaction may have emptied a batch.
        next: Option<Offset>,
        high_watermark: Offset,
    },
    /// The offset of the first appended record, or the reason for the failure.
    Appended(Result<Offset, ProduceError>),
    /// A batch could not be parsed, for this human-readable reason.
    Unreadable(String),
    /// The replica could not serve the request, for example because it is offline or has no leader.
    Failed,
}

/// A snapshot part that was read from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadedPart<'a> {
    /// The state in the machine's own encoding.
    pub state: &'a [u8],
    /// The offset of the first record after this part.
    pub offset: Offset,
    /// Whether this part completes the snapshot.
    pub is_last: bool,
}

/// The leadership and commit status of the local replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogState {
    pub term: Term,
    pub is_leader: bool,
    /// Whether every entry in the log is committed.
    pub is_committed: bool,
    /// The offset at which the log starts.
    pub start: Offset,
    /// The offset after the last committed record.
    pub end: Offset,
}
