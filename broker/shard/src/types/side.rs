//! What replicas of a group ask each other beside Raft, and the reads and repairs that wait for it.

use raftline_proto::ids::{EntryRange, Index, NodeId};

/// A message between replicas that changes no log, term or vote. Any may be lost, late or doubled.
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
