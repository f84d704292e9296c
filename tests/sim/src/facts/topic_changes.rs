//! The observations of a topic whose configs change, and that is deleted and created again.

use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::time::Monotonic;

/// An observation of the operator, or of a client of the changing topic.
#[derive(Clone, Copy, Debug)]
pub enum TopicChangeFact {
    /// The operator is about to send a change, which may take effect from now on.
    Requested(GroupId),
    /// The operator was told that the change succeeded.
    Succeeded {
        group: GroupId,
        state: TopicState,
        at: Monotonic,
    },
    /// A write that began at `began` was acknowledged at this offset.
    Written {
        group: GroupId,
        began: Monotonic,
        offset: Offset,
    },
    /// A linearizable read that began at `began` found that the log starts at this offset.
    Read {
        group: GroupId,
        began: Monotonic,
        start_offset: Offset,
    },
}

/// What the topic's last change asks of its partitions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicState {
    /// Writes are accepted, and retention deletes them soon.
    Expiring,
    /// Writes are accepted and kept.
    Keeping,
    /// Every batch exceeds `max.message.bytes`.
    Rejecting,
    Deleted,
}
