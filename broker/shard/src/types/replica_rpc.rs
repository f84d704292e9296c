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
    /// The leader's answer to `ReadIndex`, with its commit index. It is sent after a majority has confirmed the
    /// leadership, in a check that started after the request arrived.
    ReadIndexReply { ticket: u64, commit: Index },
    /// Tells the leader that the sender serves consumers, and so needs each new commit index without delay.
    HasReaders,
    /// Requests a range of entries from another replica, because the sender's own copy of them is corrupt.
    FetchRange(EntryRange),
    /// Answers `FetchRange`. The payload holds the first entries of the range, and is absent if the sender lacks them.
    Range(EntryRange),
    /// Announces that the sender's replica is back online after a repair. An idle leader sends no messages, and would
    /// not notice otherwise.
    Reopened,
    /// A chunk of a segment file that the leader is copying to a follower. The payload holds the bytes.
    Chunk(SegmentChunk),
    /// Answers `Chunk` with the number of bytes of that segment file that the follower has stored. Zero means that the
    /// follower refuses the copied files.
    Stored { chunk: SegmentChunk, bytes: u64 },
    /// An order from the leader in `term`: replace the log with the copied segment files that the payload lists. They
    /// hold the committed entries in `range`.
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
    /// On the leader, list the sealed segments that can be copied to the follower: those that hold only entries through
    /// `committed`. The follower lacks the entries from `from`. Answer with `Event::Sealed`.
    List { committed: Index, from: Index },
    /// On the leader, send part of a segment file as a [`SideMessage::Chunk`]. If the segment is no longer readable,
    /// answer `Event::Sealed` without segments.
    Send { chunk: SegmentChunk, bytes_max: u64 },
    /// Finish the copying: send a [`SideMessage::Install`], which tells the follower to replace its log with the copied
    /// segments.
    Conclude {
        term: Term,
        range: EntryRange,
        segments: Vec<SealedSegment>,
    },
    /// On a follower, store a chunk of a segment file from the leader, and acknowledge it.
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
    /// Find the first range of entries that is corrupt in this replica's log.
    Locate,
    /// Overwrite the corrupt range of this replica's log with these entries from another replica.
    Patch(P),
    /// Discard the log. The replica thereby forgets entries that it acknowledged, so first raise its term and bar it
    /// from voting ([`raftline_proto::ids::HardState::joining`]). Empty the log once that change is durable.
    Discard,
    /// Replace an intact log with the segment files copied from the leader. The executor answers `Done` whether or not
    /// that succeeds.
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
