//! What a shard wants done.

#[cfg(doc)]
use super::Event;
use super::{
    CompactionRule, CoordinatorCommand, FindBy, LogConfig, LogRead, RepairOrder, Reply, RequestId,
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
use raftline_raft::types::{LogStart, Message, Role, Urgency};

/// What to do, in order.
#[derive(Clone, Debug)]
pub enum Effect<P> {
    /// Open or create the group's log; answer with [`Event::Replay`]s and [`Event::Opened`], or [`Event::Failed`].
    Open {
        group: GroupId,
        /// How to store it.
        config: LogConfig,
    },
    /// The group's storage settings changed.
    Configure {
        group: GroupId,
        /// How to store it from now on.
        config: LogConfig,
    },
    /// Take note, with the next sync, that no image counts any more that is older than this entry of the coordinator's. A later start says it to
    /// [`crate::Shard::found`].
    Followed { through: Index },
    /// Close the group's log and delete its directory: its topic was deleted by a committed decision.
    Delete {
        group: GroupId,
        /// The coordinator's entry through which that is known. To be durable before the directory goes: a later start says
        /// it to [`crate::Shard::found`].
        followed: Index,
    },
    /// Save the hard state with the next sync; answer [`Event::HardStateDurable`].
    SaveHardState {
        group: GroupId,
        /// What to save.
        hard_state: HardState,
    },
    /// Save the commit index with some later sync, as a hint for the next start. No answer.
    NoteCommit {
        group: GroupId,
        /// Committed through here.
        commit: Index,
    },
    /// Append one entry as the leader: stamp base offset and leader epoch into a data payload, encode the others
    /// from their body. Answer [`Event::LogDurable`] after the sync, or [`Event::AppendFailed`].
    Append {
        /// The entry; the header names the group.
        entry: EntryInfo,
        /// The record batch of a data entry.
        payload: Option<P>,
    },
    /// Append a leader's entries, byte for byte. Answers as above.
    Accept {
        group: GroupId,
        /// The headers of the entries to append.
        entries: Vec<EntryHeader>,
        /// How many bytes of the payload come before them.
        skip_bytes: u64,
        /// The encoded entries.
        payload: P,
    },
    /// Cut the log before this entry.
    Truncate {
        group: GroupId,
        /// The first entry to go.
        from: Index,
    },
    /// Throw the log away and begin anew.
    Reset {
        group: GroupId,
        /// Where the new one starts.
        start: LogStart,
        /// The membership in force there, unless that is the one that the group began with.
        membership: Option<Box<Membership>>,
    },
    /// Send entries `[from, up_to)` to a peer, as many whole ones as fit `bytes_max` but at least one, with `message`
    /// (an append). Answer [`Event::Replicated`].
    Replicate {
        group: GroupId,
        to: NodeId,
        /// The first entry to send.
        from: Index,
        /// One past the last; equal to `from` for a bare append.
        up_to: Index,
        /// How much to send.
        bytes_max: u64,
        /// The append that carries them.
        message: Message,
        /// Whether a gap goes in the place of each batch: the peer is a witness.
        headers_only: bool,
        urgency: Urgency,
    },
    /// Send a message to a peer's replica of the group. Votes and their like go ahead of bulk. An
    /// [`AppendReply`](Message::AppendReply) that says "matched" vouches for the entries of every earlier effect: they
    /// are in the log, if not on stable storage, before it leaves; if the disk refused them, it does not leave.
    Send { group: GroupId, to: NodeId, message: Message, urgency: Urgency },
    /// Send a side message to a peer's replica of the group.
    SendSide { group: GroupId, to: NodeId, message: SideMessage },
    /// Go a step in the repair of a damaged log.
    Repair { group: GroupId, order: RepairOrder<P> },
    /// Go a step in shipping segments to or from a peer.
    Ship { group: GroupId, peer: NodeId, order: ShipOrder<P> },
    /// Answer a client.
    Reply { request: RequestId, reply: Reply },
    /// Answer a fetch with the bytes of whole entries from the one that holds `from` up to the last entry that ends
    /// at or below `up_to`. If it is not forced and there is less than `bytes_min`, answer [`Event::ReadShort`].
    Read(LogRead),
    /// Answer a query for an offset that only the log knows, looking below `up_to` only.
    FindOffset {
        /// The request to answer.
        request: RequestId,
        group: GroupId,
        by: FindBy,
        /// The first offset that readers are given: no record below is meant.
        from: Offset,
        /// The high watermark.
        up_to: Offset,
    },
    /// Answer with a part of a machine's snapshot.
    ReadSnapshot {
        /// The request to answer.
        request: RequestId,
        group: GroupId,
        /// The entry that holds it. It is committed.
        index: Index,
    },
    /// Say which records retention no longer covers, going by this log: [`Event::Appraised`]. Changes nothing.
    Appraise {
        group: GroupId,
        /// Segments whose newest record is older than this are not covered,
        older_than: Option<Timestamp>,
        /// nor are the oldest ones while more than this would be left,
        bytes_max: Option<u64>,
        /// unless they hold an entry at or above this index.
        up_to: Index,
    },
    /// Let go of whole segments that hold deleted records only. Answer [`Event::Trimmed`] once that is durable, and
    /// [`Event::TrimHeld`] if more would go but for `kept_from`.
    Trim {
        group: GroupId,
        /// What may go.
        trim: Trim,
    },
    /// Say how much of the log is compacted: [`Event::Surveyed`].
    Survey { group: GroupId },
    /// Compact the log by this rule, whose `through` is committed and durable here. That takes long and belongs on another
    /// thread, one job at a time. Answer [`Event::Compacted`] or [`Event::CompactionFailed`], once.
    Compact {
        group: GroupId,
        /// What to keep.
        rule: CompactionRule,
    },
    /// The metadata changed: publish this image to the node and its other shards (shard 0 only).
    PublishImage(Arc<MetadataImage>),
    /// What this node knows of a group's leader changed.
    LeaderChanged {
        group: GroupId,
        term: Term,
        /// The leader, if known.
        leader: Option<NodeId>,
        /// This replica's role.
        role: Role,
    },
    /// This replica has committed its first entry as the leader of a term. For people.
    FirstCommit { group: GroupId, term: Term },
    /// This node is stopping, and takes no more records for a group that it leads. For people.
    HandingOver { group: GroupId },
    /// Fails this turn's further appends to the log as a full disk would. Answered by [`Event::AppendFailed`].
    RefuseAppends { group: GroupId },
    /// This replica leads a partition that is to lose copies. Before it does, the logs on `nodes` must be read in full and found intact.
    /// Answered by [`Event::CopiesVerified`], unless the assignment or the leader changes first.
    VerifyCopies(Box<CopyCheck>),
    /// The replica was closed: its log failed, or something impossible happened.
    Closed { group: GroupId, reason: String },
    /// This replica leads the group, and these replicas are in sync now, itself among them (`partition/in_sync.rs`).
    InSync {
        group: GroupId,
        /// The term that it leads.
        term: Term,
        /// Who, in the order of their numbers.
        nodes: Vec<NodeId>,
    },
    /// This replica leads the group, and these others lack so many of its entries. Those that lack none are left out. For people.
    Behind { group: GroupId, nodes: Vec<(NodeId, u64)> },
    /// Have the cluster's coordinator decide this, wherever it is, and again until it has. Nobody waits for the answer.
    Report(Box<CoordinatorCommand>),
    /// Something that cannot happen did. Show it to the operator.
    Alarm { group: GroupId, alarm: ShardAlarm },
    /// Answer to [`Event::Drain`]: nothing here leads any more and no request is parked, or waiting longer is useless.
    Drained,
}

/// The copies that remain after a partition's replication factor is lowered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyCheck {
    pub group: GroupId,
    pub topic: TopicId,
    pub index: PartitionIndex,
    /// The epoch of the assignment that lowers it: see [`raftline_proto::metadata::ReplicaChanges::wish`].
    pub assignment: u64,
    /// The term in which the asking replica leads.
    pub term: Term,
    pub nodes: Vec<NodeId>,
}
