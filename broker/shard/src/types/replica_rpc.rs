//! The non-Raft messages between replicas, for linearizable reads, repairs and the copying of segment files, and the
//! related instructions to the executor.

use alloc::vec::Vec;
use raftline_proto::ids::{EntryRange, Index, NodeId, SealedSegment, Term};

/// A message between replicas that changes no term, vote or entry. It may be lost, delayed or duplicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SideMessage {
    /// Asks the leader for its current commit index.
    ReadIndex {
        /// The request's id, which the reply repeats. The broker never reuses one, even across restarts.
        ticket: u64,
    },
    /// Returns the commit index, after a majority confirmed the sender's leadership following the request.
    ReadIndexReply { ticket: u64, commit: Index },
    /// Requests entries whose copy on the sender is corrupt.
    FetchRange(EntryRange),
    /// Answers `FetchRange`. The payload holds the first entries of the range, and is absent if the sender lacks them.
    Range(EntryRange),
    /// Announces that the sender's replica is back online after a repair. An idle leader sends no messages, and would
    /// not notice otherwise.
    Reopened,
    /// Carries a chunk of one of the leader's segments as its payload.
    Chunk(SegmentChunk),
    /// Answers `Chunk` with the number of bytes of that segment that the follower has stored, or zero if it declines
    /// the segment files.
    Stored { chunk: SegmentChunk, bytes: u64 },
    /// An order from the leader of `term` to replace the log with the segments named in the payload, which hold these
    /// committed entries.
    Install { term: Term, range: EntryRange },
}

/// The position of a chunk within a segment file that is being copied to a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentChunk {
    /// The index of the entry just before the first segment that is being copied.
    pub previous: Index,
    pub segment: SealedSegment,
    /// The chunk's byte position in the file.
    pub at: u64,
}

/// A step of copying segment files to or from a peer (docs/decisions/0028).
#[derive(Clone, Debug)]
pub enum ShipOrder<P> {
    /// List the sealed segments through this committed entry. Answer `Event::Sealed`.
    List { committed: Index },
    /// Send a [`SideMessage::Chunk`]. If the segment is no longer readable, answer `Event::Sealed` without segments.
    Send { chunk: SegmentChunk, bytes_max: u64 },
    /// Send a [`SideMessage::Install`].
    Conclude { term: Term, range: EntryRange, segments: Vec<SealedSegment> },
    /// Store a received chunk, and acknowledge it.
    Store { chunk: SegmentChunk, bytes: P },
}

/// The proof that a replica has every entry that was committed when a read arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assurance {
    /// A majority confirmed the leader after the read arrived. This does not depend on clocks.
    ReadIndex,
    /// The replica is the leader and holds a valid lease.
    Lease,
}

/// A step in the repair of a corrupt log. All but `Serve` are answered with a [`RepairOutcome`].
#[derive(Clone, Debug)]
pub enum RepairOrder<P> {
    /// Find the first damaged range.
    Locate,
    /// Overwrite the damaged range with these entries.
    Patch(P),
    /// Raise the term and stop voting ([`raftline_proto::ids::HardState::joining`]), because the replica is about to
    /// forget entries that it acknowledged. Once that is durable, empty the log.
    Discard,
    /// Close an intact log and replace it with segment files copied from the leader. Answered with `Done` whether or
    /// not that succeeds.
    Install { range: EntryRange, manifest: P },
    /// Answer another replica's [`SideMessage::FetchRange`].
    Serve { to: NodeId, range: EntryRange },
}

/// The result of a repair step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairOutcome {
    Lacks(EntryRange),
    /// The log may be opened again.
    Done,
    /// The repair failed: the damage cannot be fixed by fetching a range of entries, or the disk failed.
    Failed,
}
