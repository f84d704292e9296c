//! What happens to a shard.

#[cfg(doc)]
use super::Effect;
use super::{
    Assurance, CompactionFacts, CompactionRule, CoordinatorCommand, DeleteUpTo, DiskSpace, FetchRequest,
    LivenessChange, LogRead, OffsetQuery, OpenedGroup, Outlived, ProduceRequest, RepairOutcome, RequestId,
    SideMessage, SnapshotWrite,
};
use crate::image::MetadataImage;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::entry::EntryInfo;
use raftline_proto::ids::{EntryId, EntryRange, GroupId, HardState, Index, NodeId, Offset, SealedSegment};
use raftline_proto::time::Monotonic;
use raftline_raft::types::{LogStart, Message, Replicated};

/// What happened.
#[derive(Clone, Debug)]
pub enum Event<P> {
    /// The shard's deadline may have passed.
    Tick,
    /// A client wants a batch appended.
    Produce {
        /// All but the batch itself,
        produce: ProduceRequest,
        /// and the batch.
        payload: P,
    },
    /// A client wants records.
    Fetch(FetchRequest),
    /// A client wants to know an offset.
    ListOffset {
        request: RequestId,
        /// The partition's group.
        group: GroupId,
        query: OffsetQuery,
    },
    /// The same as this replica knows it, whether it leads or not.
    PeekOffset { request: RequestId, group: GroupId, query: OffsetQuery },
    /// A client is about to read here. Answered [`Reply::Assured`](super::Reply::Assured) once this replica has applied all that is committed by now.
    Barrier {
        request: RequestId,
        group: GroupId,
        /// The weakest that will do.
        assurance: Assurance,
    },
    /// A client wants the oldest records of a partition gone. Answered [`Reply::RecordsDeleted`] once a majority of the
    /// replicas knows; every replica follows.
    ///
    /// [`Reply::RecordsDeleted`]: super::Reply::RecordsDeleted
    DeleteRecords {
        request: RequestId,
        /// The partition's group.
        group: GroupId,
        up_to: DeleteUpTo,
        /// When to give up waiting for the commit.
        deadline: Monotonic,
    },
    /// The leader of the state machine over a partition wants a part of its snapshot in the log. Answered [`Reply::Produced`].
    ///
    /// [`Reply::Produced`]: super::Reply::Produced
    WriteSnapshot(SnapshotWrite),
    /// It wants a part of the last whole one. Answered by [`Effect::ReadSnapshot`], or [`Reply::NoSnapshot`].
    ///
    /// [`Reply::NoSnapshot`]: super::Reply::NoSnapshot
    ReadSnapshot {
        request: RequestId,
        /// The partition's group.
        group: GroupId,
        /// Which part, from 0.
        part: u32,
    },
    /// A client, a tool or a broker wants something of the coordinator (group 0).
    Coordinate {
        request: RequestId,
        command: CoordinatorCommand,
        /// When to give up waiting for the commit.
        deadline: Monotonic,
    },
    /// A client or tool wants a partition's state, as this node sees it.
    Describe { request: RequestId, group: GroupId },
    /// An operator wants leadership of one group, or of all of this shard's groups (`None`), handed over.
    Transfer {
        /// For the reply, sent when the hand-over has begun.
        request: RequestId,
        /// One group, or all.
        group: Option<GroupId>,
        /// To whom; `None`: to the best placed.
        to: Option<NodeId>,
    },
    /// A peer's message to one group. The transport has checked identity; entries' checksums are verified.
    Peer {
        from: NodeId,
        group: GroupId,
        message: Message,
        /// The entries beside an append; empty otherwise.
        entries: Vec<EntryInfo>,
        /// Their encoded bytes, back to back.
        payload: Option<P>,
    },
    /// Another replica asks or answers something beside Raft.
    Side { from: NodeId, group: GroupId, message: SideMessage, payload: Option<P> },
    /// What this node's pulse ([`crate::pulse::Pulse`]) found out about a peer: to every shard.
    Liveness {
        peer: NodeId,
        /// What was found.
        change: LivenessChange,
    },
    /// Answer to [`Effect::Open`], after all its [`Event::Replay`]s.
    Opened {
        group: GroupId,
        /// What was found.
        recovered: OpenedGroup,
    },
    /// Entries found in the log while a group opens, in order; any number of times before [`Event::Opened`].
    Replay {
        group: GroupId,
        /// As in [`OpenedGroup`]: entries up to it are applied at once and not kept. Of these, batches may be left out
        /// that are not among the last ones of an idempotent producer.
        commit_hint: Index,
        entries: Vec<EntryInfo>,
    },
    /// The group could not be opened, or its log failed: it stays closed and says so.
    Failed {
        group: GroupId,
        cause: FailureCause,
        /// Why, for people.
        reason: String,
    },
    /// A sync finished: the group's log, as it is now, is durable through this entry.
    LogDurable {
        group: GroupId,
        /// The last durable entry.
        last: EntryId,
    },
    /// A sync finished: this hard state is durable.
    HardStateDurable {
        group: GroupId,
        /// What was saved.
        hard_state: HardState,
    },
    /// Answer to [`Effect::Replicate`].
    Replicated {
        group: GroupId,
        /// What left.
        replicated: Replicated,
    },
    /// The disk refused an append (full): the log ends at `last`.
    AppendFailed {
        group: GroupId,
        /// The last entry that the log really holds.
        last: EntryId,
        /// The offset after its last record.
        next_offset: Offset,
    },
    /// A client waits no longer for its fetch: it is answered with what there is, if it was not answered yet.
    CompleteFetch { group: GroupId, request: RequestId },
    /// Answer to [`Effect::Read`] where less than `bytes_min` was there and the read was not forced. The order comes
    /// back with it, so that the shard need not remember reads that the executor answers itself.
    ReadShort {
        /// As ordered.
        read: LogRead,
        /// How much there is.
        bytes: u64,
    },
    /// Answer to [`Effect::Repair`].
    Repaired { group: GroupId, outcome: RepairOutcome },
    /// Answer to [`Effect::Ship`]: the segments for that peer and their entries, if they are worth shipping.
    Sealed { group: GroupId, peer: NodeId, found: Option<(EntryRange, Vec<SealedSegment>)> },
    /// Answer to [`Effect::Survey`].
    Surveyed {
        group: GroupId,
        /// What was found.
        facts: CompactionFacts,
    },
    /// Answer to [`Effect::Compact`]: the log is compacted by this rule.
    Compacted {
        group: GroupId,
        /// As ordered.
        rule: CompactionRule,
    },
    /// Answer to [`Effect::Compact`]: it could not be done now. The log is as it was.
    CompactionFailed { group: GroupId },
    /// Answer to [`Effect::Appraise`].
    Appraised {
        group: GroupId,
        /// What retention no longer covers, if anything.
        outlived: Option<Outlived>,
    },
    /// Answer to [`Effect::Trim`]: the log begins later now.
    Trimmed {
        group: GroupId,
        /// Where it begins.
        start: LogStart,
    },
    /// Answer to [`Effect::Trim`]: the entries below would have gone but for `kept_from`.
    TrimHeld {
        group: GroupId,
        /// The first entry that would have been left.
        up_to: Index,
    },
    /// Answer to [`Effect::VerifyCopies`]: the copies that remain under this assignment epoch are intact.
    CopiesVerified { group: GroupId, assignment: u64 },
    /// Free space on the data directory's disk crossed the reserve.
    DiskSpace(DiskSpace),
    /// Shard 0 published a new image (sent to the other shards).
    Image(Arc<MetadataImage>),
    /// The shard had lost its votes and did not know its groups. Now metadata count from this entry on.
    GroupsKnown { followed: Index },
    /// The process is to stop: hand leaderships over, refuse new writes.
    Drain,
}

/// Whether a fresh copy would help a replica that is closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// Bytes that were durable are missing, altered or unreadable. The replica is repaired or rebuilt from the others.
    Damage,
    /// A copy would fail alike, or the files are evidence: another version's format, a directory that cannot be written, a bug.
    Other,
}
