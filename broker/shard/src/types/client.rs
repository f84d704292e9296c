//! What clients ask of a partition, and what they are told.

use super::{Assurance, CoordinatorError, CoordinatorReply};
#[cfg(doc)]
use super::{Effect, Event};
use alloc::boxed::Box;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{
    EntryId, GroupId, Index, Membership, NodeId, Offset, PartitionIndex, Term, TopicId,
};
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_raft::types::Role;

/// Names a client's request until its [`Effect::Reply`]. The driver makes them, never twice in a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

/// When a produce is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// When a majority has it on stable storage: the default. Survives any minority and a power cut of all.
    Quorum,
    /// When a majority has it in memory. A power cut of a majority may lose what was acknowledged last.
    Memory,
    /// When the leader has it on stable storage. May be lost when the leader is.
    Leader,
    /// As soon as it has an offset. May be lost with the leader's process.
    None,
}

/// A batch that a client wants appended: all but its bytes. The edge has validated it (checksum, counts, sizes).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProduceRequest {
    pub request: RequestId,
    /// The partition's group.
    pub group: GroupId,
    /// Append only if this replica leads in this very term: for who decided by what was in the log in that term.
    pub in_term: Option<Term>,
    /// The batch's facts.
    pub batch: BatchInfo,
    /// When to answer.
    pub durability: Durability,
    /// When to give up waiting for the quorum: answered [`ProduceError::TimedOut`], outcome unknown.
    pub deadline: Monotonic,
}

/// A part of a machine's snapshot that its leader wants in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotWrite {
    /// For the reply, which is that of a produce.
    pub request: RequestId,
    /// The partition's group.
    pub group: GroupId,
    /// Append only if this replica leads in this very term.
    pub in_term: Term,
    /// Counts the parts, from 0.
    pub part: u32,
    /// Whether the snapshot ends with it.
    pub is_last: bool,
    /// As the machine has it; at most 1 MiB.
    pub state: Arc<[u8]>,
    /// When to give up waiting for the commit.
    pub deadline: Monotonic,
}

/// Records that a client wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    pub request: RequestId,
    /// The partition's group.
    pub group: GroupId,
    /// The first offset wanted.
    pub from: Offset,
    /// Answer once this much is there.
    pub bytes_min: u64,
    /// Answer with at most this much, but at least one whole batch.
    pub bytes_max: u64,
    /// Answer with what there is by then, be it nothing.
    pub deadline: Monotonic,
    pub served_by: ServedBy,
    /// The leader epoch that the client knows. Once the replica is in a later term the fetch is refused, even if it is already waiting: the
    /// client would take records of that term for a sign of truncation.
    pub known_term: Option<Term>,
}

/// Which replicas may answer a fetch. Each serves only what it knows to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServedBy {
    Leader,
    /// A follower too, while it has a leader and the offset is within its log (KIP-392). Its high watermark may be behind the leader's.
    AnyReplica,
}

/// Records that are to be read from the log for a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRead {
    /// What is wanted.
    pub fetch: FetchRequest,
    /// The high watermark: nothing at or above it may be served.
    pub up_to: Offset,
    /// Answer whatever there is, be it less than the fetch's `bytes_min`.
    pub force: bool,
    pub start_offset: Offset,
}

/// Up to where records are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteUpTo {
    /// The records below this offset go.
    Offset(Offset),
    /// All that is committed when the leader hears of it goes.
    HighWatermark,
}

/// Which offset is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetQuery {
    /// The first offset still there.
    Earliest,
    /// The high watermark: the offset the next committed record will have.
    Latest,
    /// The same, if the replica still leads in this term: so nobody else has led since that began.
    LatestIn(Term),
    /// The first offset whose timestamp is this or later.
    AtOrAfter(Timestamp),
    /// The first offset with the greatest timestamp there is.
    MaxTimestamp,
    /// The offset after the last record of a term, or of the last one before it that wrote anything.
    EndOfTerm(Term),
}

/// Which offset is looked for in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindBy {
    /// The first one of this time or later.
    AtOrAfter(Timestamp),
    /// The first one of the latest time.
    MaxTimestamp,
    /// The one after the last of a term, or of the last term before it that wrote anything.
    EndOfTerm(Term),
}

/// Answers to requests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// To [`Event::Produce`].
    Produced(Result<Produced, ProduceError>),
    /// To [`Event::Fetch`], where nothing has to be read; data replies are made by the executor from [`Effect::Read`].
    Fetched(Result<EmptyFetch, FetchError>),
    /// To [`Event::ListOffset`] for the ends.
    Offset(Result<Offset, FetchError>),
    /// To [`Event::Barrier`].
    Assured(Result<Assurance, FetchError>),
    /// To [`Event::Coordinate`].
    Coordinated(Result<CoordinatorReply, CoordinatorError>),
    /// To [`Event::DeleteRecords`]: the first offset that is left.
    RecordsDeleted(Result<Offset, DeleteError>),
    /// To [`Event::Describe`].
    Described(Option<Box<ReplicaDescription>>),
    /// To [`Event::ReadSnapshot`]: the log has no such part of a whole one.
    NoSnapshot,
    /// To [`Event::Transfer`]: how many hand-overs have begun.
    Transferring(usize),
}

/// A produce that was acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Produced {
    /// The first record's offset.
    pub base_offset: Offset,
    /// The partition's first offset when it was appended, or found.
    pub start_offset: Offset,
    /// The greatest timestamp of the batch, as it is in the log: for a duplicate, of the one that was there.
    pub max_timestamp: Timestamp,
    /// The entry's term; for a duplicate, the term in which it was found.
    pub term: Term,
    /// The replicas known to have it on stable storage now.
    pub durable_on: Vec<NodeId>,
    /// Whether it was there already: a retry of an idempotent producer.
    pub duplicate: bool,
}

/// Why a produce was not acknowledged.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProduceError {
    /// The group is not on this shard.
    UnknownGroup,
    /// Another node leads, or none. Not appended here.
    NotLeader {
        /// Who leads, if known.
        leader: Option<NodeId>,
        /// This replica's term.
        term: Term,
    },
    /// Leadership was lost before the quorum answered: the outcome is unknown; an idempotent retry is safe.
    LeadershipLost {
        /// Who leads now, if known.
        leader: Option<NodeId>,
    },
    /// The quorum did not answer in time: the outcome is unknown; an idempotent retry is safe.
    TimedOut,
    /// Too much is waiting already. Not appended; try again later.
    Busy,
    /// The disk is full. Not appended; try again when space is back.
    DiskFull {
        free_bytes: u64,
        /// What has to be kept free.
        reserve_bytes: u64,
    },
    /// The batch is larger than the topic takes.
    TooLarge {
        batch_bytes: u32,
        /// The topic's `max.message.bytes`.
        bytes_max: u32,
    },
    /// The producer's sequence numbers have a gap, or go back further than the last five batches.
    OutOfOrderSequence {
        /// The next one expected.
        expected: u32,
        found: u32,
    },
    /// A later instance of the producer has taken over.
    ProducerFenced {
        /// The latest epoch.
        current: u16,
        found: u16,
    },
    /// The process is stopping. Not appended.
    Stopping,
}

/// A fetch answered without records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EmptyFetch {
    /// The first offset still there.
    pub start_offset: Offset,
    pub high_watermark: Offset,
}

/// Why records or an offset were not given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchError {
    /// The group is not on this shard.
    UnknownGroup,
    /// Another node leads, or none.
    NotLeader {
        /// Who leads, if known.
        leader: Option<NodeId>,
        /// This replica's term.
        term: Term,
    },
    /// The offset is below the first, or beyond the log's end while a majority follows this leader.
    OffsetOutOfRange {
        asked: Offset,
        /// The first there.
        start_offset: Offset,
        /// One past the last committed.
        high_watermark: Offset,
    },
    /// This replica leads, and does not know yet how much is committed: nothing it could say now is sure.
    NotYet,
    /// The end of a term was asked for that has not begun.
    UnknownTerm {
        asked: Term,
        /// The leader's.
        term: Term,
    },
    /// Too many fetches wait already.
    Busy,
    /// The group's log failed; the text says why.
    Storage(String),
}

/// Why records were not deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeleteError {
    /// The group is not on this shard.
    UnknownGroup,
    /// Another node leads, or none. Nothing was deleted.
    NotLeader {
        /// Who leads, if known.
        leader: Option<NodeId>,
        /// This replica's term.
        term: Term,
    },
    /// The offset is above the high watermark. Nothing was deleted.
    OffsetOutOfRange {
        asked: Offset,
        /// One past the last committed.
        high_watermark: Offset,
    },
    /// The topic's `cleanup.policy` is `compact` alone: its records go when a later one has their key.
    CompactedOnly,
    /// Leadership was lost before the quorum answered: the outcome is unknown; asking again is safe.
    LeadershipLost {
        /// Who leads now, if known.
        leader: Option<NodeId>,
    },
    /// The quorum did not answer in time: the outcome is unknown; asking again is safe.
    TimedOut,
    /// Too much is waiting already. Nothing was deleted; try again later.
    Busy,
    /// The process is stopping. Nothing was deleted.
    Stopping,
}

/// A group's state on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaDescription {
    pub group: GroupId,
    /// Topic and partition; `None` for the coordinator.
    pub partition: Option<(TopicId, PartitionIndex)>,
    /// This replica's role.
    pub role: Role,
    /// Whether it has lost its votes, or is in the place of a replica that had some, and adds nothing to a majority yet.
    pub is_joining: bool,
    pub term: Term,
    /// The leader, if known.
    pub leader: Option<NodeId>,
    /// The membership in force.
    pub membership: Membership,
    /// While the voters change, and until that is known here to be committed: those of before. Else empty.
    pub voters_before: Vec<NodeId>,
    /// The last entry here.
    pub last: EntryId,
    /// Committed through here.
    pub commit: Index,
    /// On stable storage here through this entry.
    pub durable: Index,
    /// The first offset in the log.
    pub start_offset: Offset,
    /// One past the last committed record.
    pub high_watermark: Offset,
    /// One past the last appended record.
    pub end_offset: Offset,
    /// What the leader knows of its followers; empty elsewhere.
    pub followers: Vec<FollowerDescription>,
    /// Why the group is closed here, if it failed.
    pub failure: Option<String>,
}

/// A leader's view of one follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerDescription {
    pub node: NodeId,
    /// Known durable there through this entry.
    pub matched: Index,
    /// How much of the leader's log it lacks, about. Only the executor knows, and fills it in.
    pub bytes_behind: u64,
    /// How much it has of segments that are being shipped to it. That is not among what it lacks.
    pub bytes_shipped: u64,
    /// How fast it caught up lately; zero if it does not.
    pub bytes_per_second: u64,
    /// Entries sent to it and not acknowledged.
    pub in_flight_bytes: u64,
    /// Whether the leader is finding out where their logs agree.
    pub is_probed: bool,
    /// Since when it has been asked without any answer.
    pub asked_since: Option<Monotonic>,
    /// Rejections, and waits that ran out, since it last acknowledged something new.
    pub consecutive_errors: u16,
    /// Whether its node answers.
    pub alive: bool,
}
