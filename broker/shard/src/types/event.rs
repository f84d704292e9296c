//! The events that a shard handles.

#[cfg(doc)]
use super::Effect;
use super::{
    Assurance, CompactionFacts, CompactionRule, ControllerCommand, CopyRequest, DeleteUpTo,
    DiskSpace, ExpiredPrefix, FetchRequest, LivenessChange, LocalExtent, LogRead, OffsetQuery,
    OpenedGroup, ProduceRequest, ReceivedEntries, RepairOutcome, RequestId, SideMessage,
    SnapshotWrite, TierRequest,
};
use crate::image::MetadataImage;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::entry::EntryInfo;
use raftline_proto::ids::{
    EntryId, EntryRange, GroupId, HardState, Index, NodeId, Offset, SealedSegment,
};
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Producer;
use raftline_raft::types::{LogStart, Message, Replicated};

/// An input to a shard: a request, a peer's message, or the result of an effect.
#[derive(Clone, Debug)]
pub enum Event<P> {
    /// The shard's deadline may have passed.
    Tick,
    /// A client's request to append a batch.
    Produce {
        /// The request, without the batch's bytes.
        produce: ProduceRequest,
        /// The bytes of the batch.
        payload: P,
    },
    /// A link's request to append another cluster's batches. Answered with [`Reply::Copied`](super::Reply::Copied).
    Copy(Box<CopyRequest<P>>),
    /// A request about the partition's manifest. Answered with [`Reply::TierStatus`](super::Reply::TierStatus).
    Tier(Box<TierRequest>),
    /// A client's request to read records.
    Fetch(FetchRequest),
    /// A client's offset query. The leader answers it only after a majority has confirmed its leadership.
    ListOffset {
        request: RequestId,
        /// The id of the partition's Raft group.
        group: GroupId,
        query: OffsetQuery,
    },
    /// An offset query that is answered from this replica's local state, even on a follower.
    PeekOffset {
        request: RequestId,
        group: GroupId,
        query: OffsetQuery,
    },
    /// A query whether a producer's next transactional batch needs the coordinator's verification.
    CheckTransaction {
        request: RequestId,
        group: GroupId,
        producer: Producer,
    },
    /// A query for the state of the partition's producers, which a follower also answers.
    DescribeProducers { request: RequestId, group: GroupId },
    /// A read barrier. Answered with [`Reply::Assured`](super::Reply::Assured) once this replica has applied every
    /// entry that is committed now.
    Barrier {
        request: RequestId,
        group: GroupId,
        /// The weakest proof that the reader accepts for the replica being up to date: a leader lease, or a majority's
        /// confirmation of the leader.
        assurance: Assurance,
    },
    /// A client's request to delete a partition's oldest records. Answered with [`Reply::RecordsDeleted`] once the
    /// deletion is committed.
    ///
    /// [`Reply::RecordsDeleted`]: super::Reply::RecordsDeleted
    DeleteRecords {
        request: RequestId,
        /// The id of the partition's Raft group.
        group: GroupId,
        up_to: DeleteUpTo,
        /// When to stop waiting for the commit.
        deadline: Monotonic,
    },
    /// A client's request to compact a partition now, whatever its configs say. It has no effect on a follower, or if a
    /// compaction through the offset `below` was already ordered. It has no reply, and may have to be repeated.
    Compact { group: GroupId, below: Offset },
    /// A state machine's request to append a part of its snapshot. Answered with [`Reply::Produced`].
    ///
    /// [`Reply::Produced`]: super::Reply::Produced
    WriteSnapshot(SnapshotWrite),
    /// A state machine's request for a part of its last complete snapshot. Answered by [`Effect::ReadSnapshot`] or
    /// [`Reply::NoSnapshot`].
    ///
    /// [`Reply::NoSnapshot`]: super::Reply::NoSnapshot
    ReadSnapshot {
        request: RequestId,
        /// The id of the partition's Raft group.
        group: GroupId,
        /// The part's number, from 0.
        part: u32,
    },
    /// A command to the controller, from a client, a tool or a broker.
    ControllerCommand {
        request: RequestId,
        command: Box<ControllerCommand>,
        /// When to stop waiting for the commit.
        deadline: Monotonic,
    },
    /// A request for the state of this broker's replica of a group.
    Describe { request: RequestId, group: GroupId },
    /// An operator's request to transfer leadership.
    Transfer {
        /// The id for the reply, which is sent once the transfers have started.
        request: RequestId,
        /// The Raft group whose leadership to transfer, or `None` for all of this shard's groups.
        group: Option<GroupId>,
        /// The new leader, or `None` for the most suitable follower.
        to: Option<NodeId>,
    },
    /// A peer's Raft message to one group. The transport has verified the sender and the entries' checksums.
    Peer {
        from: NodeId,
        group: GroupId,
        message: Message,
        /// The entries of an append. Empty for other messages.
        entries: ReceivedEntries,
        /// The encoded entries, concatenated.
        payload: Option<P>,
    },
    /// A non-Raft message from another replica.
    Side {
        from: NodeId,
        group: GroupId,
        message: SideMessage,
        payload: Option<P>,
    },
    /// A liveness change that this broker's [`crate::heartbeat::HeartbeatMonitor`] detected. Every shard receives it.
    Liveness {
        peer: NodeId,
        change: LivenessChange,
    },
    /// Answer to [`Effect::Open`], after all its [`Event::Replay`]s.
    Opened {
        group: GroupId,
        /// The state that was recovered from disk.
        recovered: Box<OpenedGroup>,
    },
    /// Entries that were read from the log, in order, while a replica starts. This event is sent any number of times
    /// before [`Event::Opened`].
    Replay {
        group: GroupId,
        /// An index that is known to be committed, as in [`OpenedGroup`]. Entries through it are applied at once. The
        /// replay may skip record batches through this index, but must include each idempotent producer's last batches.
        commit_hint: Index,
        entries: Vec<EntryInfo>,
    },
    /// The Raft group's log failed or could not be opened, so the replica must be taken offline.
    Failed {
        group: GroupId,
        cause: FailureCause,
        /// A description of the failure, for operators.
        reason: String,
    },
    /// An fsync completed, and the group's current log is durable through `last`.
    LogDurable {
        group: GroupId,
        /// The last durable entry.
        last: EntryId,
    },
    /// An fsync completed, and this hard state is durable.
    HardStateDurable {
        group: GroupId,
        hard_state: HardState,
    },
    /// Answer to [`Effect::Replicate`].
    Replicated {
        group: GroupId,
        /// The range of entries that was sent, and the outcome.
        replicated: Replicated,
    },
    /// An append could not be written because the disk is full. The log ends at `last`.
    AppendFailed {
        group: GroupId,
        /// The last entry that the log really holds.
        last: EntryId,
        /// The offset after the log's last record.
        next_offset: Offset,
    },
    /// Ends a fetch's wait early. It is answered with the available records, unless it was already answered.
    CompleteFetch { group: GroupId, request: RequestId },
    /// Answer to an [`Effect::Read`] that found fewer than `bytes_min` bytes and did not set `force`. It includes the
    /// original read, so that the shard need not keep track of reads in progress.
    ReadShort {
        /// The read that the shard requested.
        read: LogRead,
        /// The number of bytes that are available.
        bytes: u64,
    },
    /// Answer to [`Effect::Repair`].
    Repaired {
        group: GroupId,
        outcome: RepairOutcome,
    },
    /// Answer to [`Effect::Ship`]: the sealed segment files to copy to that peer, and the range of entries that they
    /// hold. `None` if copying files is not worthwhile.
    Sealed {
        group: GroupId,
        peer: NodeId,
        found: Option<(EntryRange, Vec<SealedSegment>)>,
    },
    /// Answer to [`Effect::Survey`].
    Surveyed {
        group: GroupId,
        facts: CompactionFacts,
    },
    /// Answer to [`Effect::Compact`]: the log was compacted.
    Compacted {
        group: GroupId,
        /// The rule that was applied.
        rule: CompactionRule,
    },
    /// Answer to [`Effect::Compact`]: the job failed, and the log is unchanged.
    CompactionFailed { group: GroupId },
    /// Answer to [`Effect::MeasureLocal`].
    LocalMeasured { group: GroupId, extent: LocalExtent },
    /// The executor has read the timestamps that it lacked when it answered [`Effect::FindExpired`] or
    /// [`Effect::MeasureLocal`]. Another check may find more expired records.
    TimesScanned { group: GroupId },
    /// Answer to [`Effect::FindExpired`].
    ExpiredFound {
        group: GroupId,
        /// The records that are beyond the retention limits, if any.
        outlived: Option<ExpiredPrefix>,
    },
    /// Answer to [`Effect::Trim`]: the start of the log was removed.
    Trimmed {
        group: GroupId,
        /// The log's new start.
        start: LogStart,
    },
    /// Answer to [`Effect::Trim`]: the entries below `up_to` were kept only to preserve the last snapshot of the
    /// idempotent producers' state (`kept_from`).
    TrimHeld {
        group: GroupId,
        /// The entry at which the log would start if the last snapshot of the idempotent producers' state did not have
        /// to be kept.
        up_to: Index,
    },
    /// Answer to [`Effect::VerifyCopies`]: the replicas that remain after the reassignment with this assignment epoch
    /// are intact.
    CopiesVerified { group: GroupId, assignment: u64 },
    /// The free space on the data directory's disk fell below the amount that the broker must keep free, or rose above
    /// it again.
    DiskSpace(DiskSpace),
    /// A new metadata image. Shard 0, which runs the metadata group, publishes it to the other shards.
    Image(Arc<MetadataImage>),
    /// The shard has learned again which Raft groups it hosts, after it lost the file that holds that list and its Raft
    /// votes. From now on it acts on metadata at or after this index.
    GroupsKnown { followed: Index },
    /// The broker is shutting down, so the shard must transfer its leaderships and reject new writes.
    Drain,
}

/// The kind of failure that took a replica offline. It determines whether copying the data from another replica would
/// help.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureCause {
    /// Durable bytes are missing, altered or unreadable. The replica is repaired or rebuilt from the others.
    Damage,
    /// The replica's saved term and vote were lost. It reopens once the other replicas report their terms.
    VotesLost,
    /// A failure that copying the data again would not fix, or whose files must be kept for diagnosis. Examples are
    /// another version's file format, an unwritable directory, or a bug.
    Other,
}
