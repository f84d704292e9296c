//! The effects that a shard asks its executor to perform.

#[cfg(doc)]
use super::Event;
use super::{
    CompactionRule, ControllerCommand, FindBy, LogConfig, LogRead, RepairOrder, Reply, RequestId,
    ShardAlarm, ShipOrder, SideMessage, Trim,
};
use crate::image::MetadataImage;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::entry::{EntryHeader, EntryInfo};
use raftline_proto::ids::{
    GroupId, HardState, Index, Membership, NodeId, Offset, PartitionIndex, Term, TopicId,
};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::AbortedRange;
use raftline_raft::types::{LogStart, Message, Role, Urgency};
use smallvec::SmallVec;

/// An action for the executor. Effects must be performed in order.
#[derive(Clone, Debug)]
pub enum Effect<P> {
    /// Open or create the Raft group's log. The executor answers with [`Event::Replay`]s and then [`Event::Opened`], or
    /// with [`Event::Failed`].
    Open {
        group: GroupId,
        /// The log's storage settings.
        config: LogConfig,
    },
    /// Change the group's storage settings.
    Configure {
        group: GroupId,
        /// The new storage settings.
        config: LogConfig,
    },
    /// Record on disk that metadata older than this index must be ignored after a restart, because it could bring back
    /// a deleted replica. The write becomes durable with the next batch of fsyncs, and the next start passes the index
    /// to [`crate::Shard::found`].
    Followed { through: Index },
    /// Close the group's log and delete its directory, as the committed metadata requires.
    Delete {
        group: GroupId,
        /// The index of the metadata change that requires the deletion. The executor must save it durably before
        /// deleting the directory, and pass it to [`crate::Shard::found`] at the next start, so that older metadata
        /// cannot undo the deletion.
        followed: Index,
    },
    /// Save the Raft term and vote with the next batch of fsyncs; answer [`Event::HardStateDurable`].
    SaveHardState {
        group: GroupId,
        hard_state: HardState,
    },
    /// Save the commit index with any later batch of fsyncs, so that a restart knows which entries were committed.
    /// There is no answer.
    NoteCommit {
        group: GroupId,
        /// The last committed entry.
        commit: Index,
    },
    /// Forget that the group's log had a torn tail, because the replica has caught up. There is no answer.
    CaughtUp { group: GroupId },
    /// Append one entry as the leader. For a record batch, the executor writes the base offset and leader epoch into
    /// the payload. Other entries are encoded from their body. The executor answers [`Event::LogDurable`] after the
    /// fsync, or [`Event::AppendFailed`].
    Append {
        /// The entry to append. Its header names the Raft group.
        entry: EntryInfo,
        /// The record batch of a data entry.
        payload: Option<P>,
    },
    /// Append entries received from the leader, byte for byte. The executor answers with `LogDurable` after the fsync,
    /// or with `AppendFailed`.
    Accept {
        group: GroupId,
        /// The headers of the entries to append.
        entries: SmallVec<EntryHeader, 1>,
        /// The number of bytes to skip in `payload` before the first entry to append.
        skip_bytes: u64,
        /// The encoded entries.
        payload: P,
    },
    /// Remove the end of the log.
    Truncate {
        group: GroupId,
        /// The first entry to remove.
        from: Index,
    },
    /// Discard the log and start a new one.
    Reset {
        group: GroupId,
        /// The position at which a follower's new, empty log starts after its old log is discarded.
        start: LogStart,
        /// The membership in force at `start`, or `None` if it is the group's initial one.
        membership: Option<Box<Membership>>,
    },
    /// Send a peer the append `message` with the entries `[from, up_to)`: as many whole entries as fit in `bytes_max`,
    /// but at least one. Answer [`Event::Replicated`].
    Replicate {
        group: GroupId,
        to: NodeId,
        /// The first entry to send.
        from: Index,
        /// The index after the last entry to send. Equal to `from` for an empty append.
        up_to: Index,
        /// The size limit for the entries.
        bytes_max: u64,
        /// The append message that carries the entries.
        message: Message,
        /// Whether to replace each batch with a placeholder entry, because the peer is a witness and stores no records.
        headers_only: bool,
        urgency: Urgency,
    },
    /// Send a Raft message to a peer's replica of the group. Votes and similar urgent messages are sent ahead of queued
    /// record data.
    ///
    /// A successful [`AppendReply`](Message::AppendReply) tells the leader that the entries of all earlier effects are
    /// in the log. The executor must therefore write those entries, though it need not fsync them, before it sends the
    /// reply. It must drop the reply if the disk rejected them.
    Send {
        group: GroupId,
        to: NodeId,
        message: Message,
        urgency: Urgency,
    },
    /// Send a non-Raft message, for a read, a repair or a segment copy, to a peer's replica of the group.
    SendSide {
        group: GroupId,
        to: NodeId,
        message: SideMessage,
    },
    /// Perform one step of the repair of a corrupt log.
    Repair {
        group: GroupId,
        order: RepairOrder<P>,
    },
    /// Perform one step of copying segment files to or from a peer.
    Ship {
        group: GroupId,
        peer: NodeId,
        order: ShipOrder<P>,
    },
    /// Send a reply to a client's request.
    Reply { request: RequestId, reply: Reply },
    /// Answer a fetch with whole entries, from the entry that holds offset `from` through the last entry that ends at
    /// or below `up_to`. If fewer than `bytes_min` bytes are available and `force` is not set, answer the shard with
    /// [`Event::ReadShort`] instead.
    Read(LogRead),
    /// Answer an offset query by searching the log between `from` and `up_to`.
    FindOffset {
        /// The request to answer.
        request: RequestId,
        group: GroupId,
        by: FindBy,
        /// The start offset. Records below it are ignored.
        from: Offset,
        /// The high watermark.
        up_to: Offset,
    },
    /// Answer a request with one part of a state machine's snapshot.
    ReadSnapshot {
        /// The request to answer.
        request: RequestId,
        group: GroupId,
        /// The committed entry that holds the part.
        index: Index,
    },
    /// Find the records that are beyond the retention limits, without changing the log. Answer [`Event::ExpiredFound`].
    FindExpired {
        group: GroupId,
        /// Segments whose newest record is older than this have expired.
        older_than: Option<Timestamp>,
        /// The size limit for retention. The oldest segment counts as expired if the log would still exceed this many
        /// bytes without it.
        bytes_max: Option<u64>,
        /// Retention never deletes a segment that holds an entry at or above this index.
        up_to: Index,
    },
    /// Measure a tiered log's segments against the limits of local retention, which work as in
    /// [`Effect::FindExpired`]. Answer [`Event::LocalMeasured`].
    MeasureLocal {
        group: GroupId,
        older_than: Option<Timestamp>,
        bytes_max: Option<u64>,
        up_to: Index,
    },
    /// Remove whole segments that hold only deleted records. Answer [`Event::Trimmed`] once the removal is durable.
    /// Also answer [`Event::TrimHeld`] if further segments were kept only to preserve the last snapshot of the
    /// idempotent producers' state (`kept_from`).
    Trim {
        group: GroupId,
        /// The limits that determine which of the log's oldest segments are removed.
        trim: Trim,
    },
    /// Measure how much of the log is compacted. Answer [`Event::Surveyed`].
    Survey { group: GroupId },
    /// Compact the log through the rule's index `through`, which is committed and fsynced on this replica. Jobs are
    /// slow, and should run on another thread. Answer once, with [`Event::Compacted`] or
    /// [`Event::CompactionFailed`].
    Compact {
        group: GroupId,
        /// The rule that determines which records are kept.
        rule: CompactionRule,
        /// The aborted transactions that have records in the compacted range.
        aborted: Box<[AbortedRange]>,
        /// True for an internal topic, whose compaction must not wait for those of other topics.
        is_internal: bool,
    },
    /// Publish a new metadata image to the broker and its other shards. Only shard 0 emits this.
    PublishImage(Arc<MetadataImage>),
    /// Reports a change of a group's leader, term or local role.
    LeaderChanged {
        group: GroupId,
        term: Term,
        /// The leader, if known.
        leader: Option<NodeId>,
        /// This replica's role.
        role: Role,
    },
    /// Reports, for operators, that this replica committed its first entry as the leader of a term.
    FirstCommit { group: GroupId, term: Term },
    /// Reports, for operators, that this broker is shutting down and has stopped accepting records for a Raft group
    /// that it leads.
    HandingOver { group: GroupId },
    /// Reject all later appends to this log in the current list of effects, as if the disk were full. The executor
    /// answers with [`Event::AppendFailed`].
    RefuseAppends { group: GroupId },
    /// Check the logs on `nodes` for corruption by reading them in full, before a reassignment removes the partition's
    /// other replicas. Answered by [`Event::CopiesVerified`], unless the desired replicas or the leader change first.
    VerifyCopies(Box<CopyCheck>),
    /// Reports that the replica was taken offline after a storage error or a broken invariant.
    Closed { group: GroupId, reason: String },
    /// Reports the in-sync replicas of a group that this replica leads, including itself (`partition/in_sync.rs`).
    InSync {
        group: GroupId,
        /// The term in which this replica leads.
        term: Term,
        /// The in-sync replicas, sorted by node id.
        nodes: Vec<NodeId>,
    },
    /// Reports, for operators, how many entries each lagging follower of this leader lacks.
    Behind {
        group: GroupId,
        nodes: Vec<(NodeId, u64)>,
    },
    /// Send a command to the controller, on whichever broker it runs, and retry until the controller accepts or rejects
    /// it. The shard does not wait for the reply.
    Report(Box<ControllerCommand>),
    /// Reports a broken invariant, which must be shown to the operator.
    Alarm { group: GroupId, alarm: ShardAlarm },
    /// The answer to [`Event::Drain`]: the shard is ready to stop. It leads no group and has no waiting request, or
    /// further waiting would not help.
    Drained,
}

/// The replicas to check before a reassignment removes others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyCheck {
    pub kind: CopyCheckKind,
    pub group: GroupId,
    pub topic: TopicId,
    pub index: PartitionIndex,
    /// The assignment epoch (the partition's reassignment counter) of the waiting
    /// reassignment: see [`raftline_proto::metadata::ReplicaChanges::assignment_epoch`].
    pub assignment: u64,
    /// The term in which the requesting replica leads.
    pub term: Term,
    pub nodes: Vec<NodeId>,
}

/// The property that a [`CopyCheck`] verifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyCheckKind {
    /// The log is intact.
    Checksums,
    /// The state machine has loaded the records below `end`, and serves requests.
    State { end: Offset },
}
