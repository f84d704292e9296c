//! The errors of operations on groups.

use crate::MESSAGE_BYTES_MAX;

/// The fate of a command whose reply is missing. The variants are complete, so a `match` needs no default arm.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// The command was not applied, and will not be. It is safe to propose it again.
    #[error("the command was not applied: {0}")]
    NotApplied(Error),
    /// The command may have been applied, or may be later. Only [`Proposal::send`](crate::Proposal::send) can repeat it
    /// safely.
    #[error("the command may or may not have been applied: {0}")]
    OutcomeUnknown(Error),
    /// The command was applied, but its reply is too large or could not be encoded or decoded.
    #[error("the command was applied, but its reply is lost: {0}")]
    ReplyLost(Error),
}

/// The reason why an operation on a group failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No replica answered in time.
    #[error(
        "the operation timed out. Check the nodes' health, and that a majority of them is running"
    )]
    Timeout,
    /// This node has stopped.
    #[error("this node has stopped")]
    Stopped,
    /// The named group does not exist. A handle also fails in this way if its group was deleted and created again.
    #[error("the group {0:?} does not exist, or was deleted after it was opened")]
    UnknownGroup(String),
    /// The name belongs to a topic, a table, or a group of another machine.
    #[error("{0:?} exists, but is not a group of this state machine. Choose another name")]
    WrongMachine(String),
    /// An encoded value has this size, which exceeds [`MESSAGE_BYTES_MAX`].
    #[error(
        "{0} bytes exceed the limit of {MESSAGE_BYTES_MAX}. Split the data into smaller pieces"
    )]
    TooLarge(u64),
    /// A value could not be encoded or decoded.
    #[error("a value could not be encoded or decoded: {0}")]
    Codec(String),
    /// A replica could not decode the request, or its machine failed on a query or a snapshot.
    #[error("the state machine could not handle the request: {0}")]
    Machine(String),
    /// The ACLs deny the operation to the handle's principal.
    #[error("{0}")]
    Denied(String),
    /// The leader's disk is full.
    #[error("the leader's disk is full. Free some space, or move the group")]
    DiskFull,
    /// The group no longer remembers whether it applied the command.
    #[error("the group no longer remembers the command. Query the state to find out")]
    Expired,
    /// The cluster refused a change of a group, its replicas or its leader.
    #[error("{0}")]
    Rejected(String),
    /// This node holds no replica of the named group.
    #[error(
        "this node has no replica of the group {0:?}. Use one of the nodes that `Group::replicas` returns"
    )]
    NoReplica(String),
}
