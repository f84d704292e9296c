//! What replicas of a group ask each other beside Raft, and the reads and repairs that wait for it.

use alloc::vec::Vec;
use raftline_proto::ids::{EntryRange, Index, NodeId, SealedSegment, Term};

/// A message between replicas that changes no term, no vote and no entry. Any may be lost, late or doubled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SideMessage {
    /// To the leader: how much is committed by now?
    ReadIndex {
        /// Never used twice by a node, over restarts too.
        ticket: u64,
    },
    /// A majority has confirmed the sender as their leader since it was asked, and this much was committed.
    ReadIndexReply { ticket: u64, commit: Index },
    /// The sender's copy of these entries is damaged.
    FetchRange(EntryRange),
    /// The first of these travel beside it; none, if the sender does not hold the range.
    Range(EntryRange),
    /// The sender's replica was closed, and is open again: a leader at rest would not notice.
    Reopened,
    /// Bytes of one of the leader's segments travel beside it.
    Chunk(SegmentChunk),
    /// The answer: so many bytes of that segment are here. None, if the sender takes none.
    Stored { chunk: SegmentChunk, bytes: u64 },
    /// From the leader of `term`: the segments that are named beside it hold these committed entries, and are to replace the log.
    Install { term: Term, range: EntryRange },
}

/// A part of a segment that is shipped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentChunk {
    /// The entry before the shipment's first.
    pub previous: Index,
    pub segment: SealedSegment,
    /// Where it begins in the file.
    pub at: u64,
}

/// A step of shipping segments to a peer, or from it (docs/decisions/0028).
#[derive(Clone, Debug)]
pub enum ShipOrder<P> {
    /// Say which segments there are through this committed entry: `Event::Sealed`.
    List { committed: Index },
    /// Send a [`SideMessage::Chunk`]. If the segment cannot be read any more: `Event::Sealed` without any.
    Send { chunk: SegmentChunk, bytes_max: u64 },
    /// Send a [`SideMessage::Install`].
    Conclude { term: Term, range: EntryRange, segments: Vec<SealedSegment> },
    /// Store a chunk, and answer it.
    Store { chunk: SegmentChunk, bytes: P },
}

/// How it is known that a replica has all that was committed when a read came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assurance {
    /// A majority has confirmed the leader since. Right whatever clocks do.
    ReadIndex,
    /// The replica leads, and its lease runs.
    Lease,
}

/// What is to be done about a damaged log. All but `Serve` are answered with a [`RepairOutcome`].
#[derive(Clone, Debug)]
pub enum RepairOrder<P> {
    /// Find the first hole.
    Locate,
    /// Fill it with these entries.
    Patch(P),
    /// Raise the term, give up voting ([`raftline_proto::ids::HardState::joining`]), and once that is durable empty the log.
    Discard,
    /// Close a sound log, and put shipped segments in its place. Answered with `Done` whether that succeeds or not.
    Install { range: EntryRange, manifest: P },
    /// Answer another replica's [`SideMessage::FetchRange`].
    Serve { to: NodeId, range: EntryRange },
}

/// How far a repair is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairOutcome {
    Lacks(EntryRange),
    /// The log may be opened again.
    Done,
    /// No range makes up for what is lost, or the disk would not.
    Failed,
}
