//! Client requests to a partition, and their replies and errors.

use super::{
    Assurance, ControllerError, ControllerReply, CopyPosition, OpenTransaction, Precondition,
    ProducerDescription, TierStatus, Tiers,
};
#[cfg(doc)]
use super::{Effect, Event};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::num::NonZeroU64;
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{
    EntryId, GroupId, Index, Membership, NodeId, Offset, PartitionIndex, Term, TopicId,
};
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_proto::transactions::{AbortedRange, Isolation};
use raftline_raft::types::Role;
use smallvec::SmallVec;

/// The id of a client's request, which its [`Effect::Reply`] repeats. The shard's caller allocates ids, and never
/// reuses one within a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// The point at which a produce is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// The batch is acknowledged when a majority has fsynced it. This is the default. The batch survives the loss of
    /// any minority, and a power loss on all brokers.
    Quorum,
    /// The batch is acknowledged when a majority has it in memory. A power loss on a majority may lose the latest
    /// acknowledged batches.
    Memory,
    /// The batch is acknowledged when the leader has fsynced it. It may be lost if the leader fails.
    Leader,
    /// The batch is acknowledged as soon as it has an offset. It may be lost if the leader's process dies.
    None,
}

/// A request to append a batch, without the batch's bytes. The caller has validated its checksum, counts and sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceRequest {
    pub request: RequestId,
    /// The id of the partition's Raft group.
    pub group: GroupId,
    /// If set, the batch is appended only while this replica leads in this term. State machines such as the group
    /// coordinator set it, because their writes depend on the log that they loaded in that term.
    pub in_term: Option<Term>,
    /// The summary of the batch's header.
    pub batch: BatchInfo,
    pub precondition: Precondition,
    /// Ignored for transactional batches and markers, which always wait for [`Durability::Quorum`].
    pub durability: Durability,
    /// When to stop waiting and reply [`ProduceError::TimedOut`], which leaves the outcome unknown.
    pub deadline: Monotonic,
}

/// A request to append one part of a state machine's snapshot, such as the group coordinator's, to its partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotWrite {
    /// The request's id. The reply has the same form as the reply to a produce.
    pub request: RequestId,
    /// The id of the partition's Raft group.
    pub group: GroupId,
    /// The part is appended only while this replica leads in this term.
    pub in_term: Term,
    /// The part's number, from 0.
    pub part: u32,
    /// Whether this is the snapshot's last part.
    pub is_last: bool,
    /// The state machine's opaque data, at most 1 MiB.
    pub state: Arc<[u8]>,
    /// When to stop waiting for the commit.
    pub deadline: Monotonic,
}

/// A client's request to read records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    pub request: RequestId,
    /// The id of the partition's Raft group.
    pub group: GroupId,
    /// The first offset to read.
    pub from: Offset,
    /// The fetch waits until this many bytes are available.
    pub bytes_min: u64,
    /// The size limit of the reply, which always holds at least one whole batch.
    pub bytes_max: u64,
    /// When to reply with the available records, even if there are none.
    pub deadline: Monotonic,
    pub served_by: ServedBy,
    pub isolation: Isolation,
    /// The leader epoch that the client knows. The fetch fails as soon as the replica is in a later term, even if the
    /// fetch is already waiting. Otherwise the client would receive records of a newer epoch, and wrongly conclude that
    /// the log was truncated.
    pub known_term: Option<Term>,
    /// The partition's offsets as the client last saw them. If set, the fetch waits only while they are unchanged.
    pub known_offsets: Option<OffsetsVersion>,
}

/// The replicas that may answer a fetch. Each serves only the records that it knows to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    Leader,
    /// A follower may answer too, while it has a leader and the offset is within its log (KIP-392). Its high watermark
    /// may lag.
    AnyReplica,
}

/// An instruction to the executor to read a fetch's records from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRead {
    pub fetch: FetchRequest,
    /// The end of the read: nothing at or above it may be served.
    pub up_to: Offset,
    /// Whether to answer the fetch even if fewer than its `bytes_min` are available.
    pub force: bool,
    pub start_offset: Offset,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    /// The aborted transactions that overlap the read, if the fetch is `read_committed`.
    pub aborted: Box<[AbortedRange]>,
    /// Whether records that leave the disk during the read may still be in the bucket.
    pub is_tiered: bool,
}

/// The offset below which a DeleteRecords request deletes records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteUpTo {
    /// Deletes the records below this offset.
    Offset(Offset),
    /// Deletes all records that are committed when the leader receives the request.
    HighWatermark,
    /// Deletes the records that a state machine's snapshot has replaced, if this replica still leads in `in_term`.
    Snapshot { below: Offset, in_term: Term },
}

/// The offset that a client asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The log start offset.
    Earliest,
    /// The high watermark: the offset the next committed record will have.
    Latest,
    /// The last stable offset: the first offset of the oldest open transaction, or else the high watermark.
    LastStable,
    /// The high watermark, but only if the replica still leads in this term. A successful answer proves that no other
    /// replica has led since the term began.
    LatestIn(Term),
    /// The first offset whose timestamp is this or later.
    AtOrAfter(Timestamp),
    /// The offset of the first record with the greatest timestamp.
    MaxTimestamp,
    /// The offset after this term's last record. If the term has no records, the offset after the last record of an
    /// earlier term.
    EndOfTerm(Term),
    /// The state of both tiers, as a [`Reply::Remote`].
    Tiers,
    /// A search of only the records from the local start offset on.
    Local(FindBy),
}

/// The criterion for an offset search in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindBy {
    /// The first record with this timestamp or a later one.
    AtOrAfter(Timestamp),
    /// The first record with the greatest timestamp.
    MaxTimestamp,
    /// The offset after this term's last record. If the term has no records, the offset after the last record of an
    /// earlier term.
    EndOfTerm(Term),
}

/// A shard's reply to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// The reply to [`Event::Produce`].
    Produced(Result<Produced, ProduceError>),
    /// The reply to [`Event::Tier`].
    TierStatus(Result<Box<TierStatus>, ProduceError>),
    /// The reply to [`OffsetQuery::Tiers`], and to a fetch or a search that needs records that only the bucket has.
    Remote(Box<Tiers>),
    /// The reply to [`Event::Copy`].
    Copied(Result<Box<CopyPosition>, ProduceError>),
    /// The reply to an [`Event::Fetch`] that returns no records. A reply with records is built by the executor, when it
    /// performs [`Effect::Read`].
    Fetched(Result<EmptyFetch, FetchError>),
    /// The reply to an [`Event::ListOffset`] for the log's start or end.
    Offset(Result<Offset, FetchError>),
    /// The reply to [`Event::Barrier`], with the replica's high watermark when the barrier was passed.
    Assured(Result<(Assurance, Offset), FetchError>),
    /// The reply to [`Event::ControllerCommand`].
    Controller(Result<ControllerReply, ControllerError>),
    /// The reply to [`Event::DeleteRecords`], with the new start offset.
    RecordsDeleted(Result<Offset, DeleteError>),
    /// The reply to [`Event::Describe`].
    Described(Option<Box<ReplicaDescription>>),
    /// The reply to [`Event::CheckTransaction`]: `None` if the transaction is open in the partition, and otherwise the
    /// position for [`Precondition::Verified`].
    TransactionChecked(Result<Option<EntryId>, ProduceError>),
    /// The reply to [`Event::DescribeProducers`].
    Producers(Result<Vec<ProducerDescription>, FetchError>),
    /// The reply to [`Event::ReadSnapshot`] if the log has no complete snapshot with that part.
    NoSnapshot,
    /// The reply to [`Event::Transfer`], with the number of transfers that started.
    Transferring(usize),
}

/// The acknowledgement of a produce.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Produced {
    /// The first record's offset.
    pub base_offset: Offset,
    /// The partition's start offset when the batch was appended, or recognised as a duplicate.
    pub start_offset: Offset,
    /// The batch's greatest timestamp as stored in the log. For a duplicate, it is the original batch's.
    pub max_timestamp: Timestamp,
    /// The term of the entry that holds the batch.
    pub term: Term,
    /// The replicas that are known to have fsynced the batch.
    pub durable_on: SmallVec<NodeId, 4>,
    /// True if the batch was an idempotent producer's retry, and was already in the log.
    pub duplicate: bool,
}

/// Why a produce was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProduceError {
    /// This shard has no replica of the partition.
    UnknownGroup,
    /// This replica is not the leader. The batch was not appended.
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
        /// This replica's term.
        term: Term,
    },
    /// Leadership was lost before the acknowledgement. The outcome is unknown, and an idempotent retry is safe.
    LeadershipLost {
        /// The new leader, if known.
        leader: Option<NodeId>,
    },
    /// The deadline passed before the acknowledgement. The outcome is unknown, and an idempotent retry is safe.
    TimedOut,
    /// Too many requests are waiting. The batch was not appended, and can be retried later.
    Busy,
    /// The broker has not received current metadata since its start, so the topic may have been deleted. The batch
    /// was not appended, and can be retried later.
    StaleMetadata,
    /// The producer is new, and the partition or its leader has too many that wrote recently. The batch was not
    /// appended, and can be retried later.
    TooManyProducers,
    /// The disk is full. The batch was not appended, and can be retried once space is freed.
    DiskFull {
        free_bytes: u64,
        /// The free disk space, in bytes, that the broker requires to accept records.
        reserve_bytes: u64,
    },
    /// The batch exceeds the topic's size limit.
    TooLarge {
        batch_bytes: u32,
        /// The topic's `max.message.bytes`.
        bytes_max: u32,
    },
    /// The sequence number leaves a gap, or is older than the producer's last five batches.
    OutOfOrderSequence {
        /// The next expected sequence number.
        expected: u32,
        found: u32,
    },
    /// An instance of the producer with a higher epoch has taken over.
    ProducerFenced {
        /// The producer's latest epoch.
        current: u16,
        found: u16,
    },
    /// The batch would open a transaction, but lacks a verification that is still valid. It was not appended, and can
    /// be verified again.
    Unverified,
    /// A plain batch came from a producer with an open transaction, or an operator's marker found no open transaction.
    TransactionState,
    /// The topic is linked, or has `raftline.read.only` set. The batch was not appended. The APIs reject such a batch
    /// earlier, unless the topic is changing right now, so this error is retriable.
    ReadOnly,
    /// The batch would not get the offset of its [`Precondition::NextOffset`], so it was not appended.
    UnexpectedOffset {
        expected: Offset,
        /// The end of the leader's log, including uncommitted records.
        next: Offset,
    },
    /// The broker is shutting down. The batch was not appended.
    Stopping,
}

/// The reply to a fetch that returns no records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmptyFetch {
    /// The log start offset.
    pub start_offset: Offset,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
}

impl EmptyFetch {
    #[must_use]
    pub const fn version(&self) -> OffsetsVersion {
        // None of the offsets decreases, so their sum changes whenever one of them does.
        let sum = self
            .start_offset
            .0
            .wrapping_add(self.high_watermark.0)
            .wrapping_add(self.last_stable_offset.0);
        OffsetsVersion(NonZeroU64::MIN.saturating_add(sum))
    }
}

/// A value that changes whenever a replica's log start offset, high watermark or last stable offset changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetsVersion(NonZeroU64);

/// Why a fetch or an offset query failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchError {
    /// This shard has no replica of the partition.
    UnknownGroup,
    /// This replica is not the leader, or could not confirm that it is.
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
        /// This replica's term.
        term: Term,
    },
    /// The offset is below the log start offset, or is beyond the log's end on a leader that a majority has confirmed.
    OffsetOutOfRange {
        asked: Offset,
        /// The log start offset.
        start_offset: Offset,
        /// The offset after the last committed record.
        high_watermark: Offset,
    },
    /// This replica leads, but does not know the commit index yet, so its answer could be wrong.
    NotYet,
    /// The query asks for the end of a term that has not started.
    UnknownTerm {
        asked: Term,
        /// The leader's current term.
        term: Term,
    },
    /// Too many fetches or queries are already waiting.
    Busy,
    /// A read from the disk or the bucket failed, or the replica is offline, for the given reason.
    Storage(String),
}

/// Why records were not deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeleteError {
    /// This shard has no replica of the partition.
    UnknownGroup,
    /// This replica is not the leader. Nothing was deleted.
    NotLeader {
        /// The current leader, if known.
        leader: Option<NodeId>,
        /// This replica's term.
        term: Term,
    },
    /// The offset is above the high watermark. Nothing was deleted.
    OffsetOutOfRange {
        asked: Offset,
        /// The offset after the last committed record.
        high_watermark: Offset,
    },
    /// The topic's `cleanup.policy` is only `compact`, which does not allow deleting records. Also returned for a
    /// state machine's log, which only its snapshots compact; the APIs reject such a request earlier.
    CompactedOnly,
    /// Leadership was lost before the commit. The outcome is unknown, and a retry is safe.
    LeadershipLost {
        /// The new leader, if known.
        leader: Option<NodeId>,
    },
    /// The deadline passed before the commit. The outcome is unknown, and a retry is safe.
    TimedOut,
    /// Too many requests are waiting. Nothing was deleted, and the request can be retried later.
    Busy,
    /// The broker has not received current metadata since its start. Nothing was deleted.
    StaleMetadata,
    /// The broker is shutting down. Nothing was deleted.
    Stopping,
}

/// The state of this broker's replica of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaDescription {
    pub group: GroupId,
    /// The topic and partition index, or `None` for the metadata group.
    pub partition: Option<(TopicId, PartitionIndex)>,
    pub role: Role,
    /// True if the replica does not count towards a majority yet. That is the case after its stored Raft term and vote
    /// were lost, or when it replaces an earlier replica on the same broker.
    pub is_joining: bool,
    pub term: Term,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The membership in force.
    pub membership: Membership,
    /// The voters before the latest membership change. Empty once this replica knows that the change is committed.
    pub voters_before: Vec<NodeId>,
    /// The last entry of this replica's log.
    pub last: EntryId,
    /// The last committed entry.
    pub commit: Index,
    /// The last entry that this replica has fsynced.
    pub durable: Index,
    /// The log start offset.
    pub start_offset: Offset,
    /// The offset after the last committed record.
    pub high_watermark: Offset,
    /// The offset after the last appended record.
    pub end_offset: Offset,
    /// The open transaction that determines the last stable offset, if there is one.
    pub oldest_transaction: Option<OpenTransaction>,
    /// The leader's view of its followers. Empty on other replicas.
    pub followers: Vec<FollowerDescription>,
    /// The reason why the replica was taken offline, if it was.
    pub failure: Option<String>,
    /// Whether the replica is offline because its saved term and vote were lost.
    pub has_lost_votes: bool,
    /// Whether the replica has applied its topic's `raftline.read.only`.
    pub is_read_only: bool,
    /// The offset below which this replica has compacted its log, or zero while a compaction is under way.
    pub compacted_below: Offset,
}

impl ReplicaDescription {
    /// Returns the offset below which every transaction has ended.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        self.oldest_transaction.map_or(self.high_watermark, |open| {
            open.start.offset.max(self.start_offset)
        })
    }
}

/// A leader's view of one follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerDescription {
    pub node: NodeId,
    /// The last entry that the follower is known to have fsynced.
    pub matched: Index,
    /// The follower's approximate lag in bytes. Only the executor knows it, and fills it in.
    pub bytes_behind: u64,
    /// The bytes of whole segment files that were copied to the follower, but that it has not yet made part of its log.
    /// They do not count as lag.
    pub bytes_shipped: u64,
    /// The follower's recent catch-up rate, or zero if it is not catching up.
    pub bytes_per_second: u64,
    /// The bytes of entries sent to the follower and not yet acknowledged.
    pub in_flight_bytes: u64,
    /// Whether the leader is still searching for the last entry at which this follower's log matches its own.
    pub is_probed: bool,
    /// The time since which the leader has been waiting for a response from this follower, if it is waiting.
    pub asked_since: Option<Monotonic>,
    /// The number of rejections and timeouts since the follower last acknowledged a new entry.
    pub consecutive_errors: u16,
    /// Whether the follower's broker is up.
    pub alive: bool,
}
