//! What replicas of a group ask each other beside Raft, and reads that wait for it.

use raftline_proto::ids::Index;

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
}

/// How it is known that a replica has all that was committed when a read came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assurance {
    /// A majority has confirmed the leader since. Right whatever clocks do.
    ReadIndex,
    /// The replica leads, and its lease runs.
    Lease,
}
