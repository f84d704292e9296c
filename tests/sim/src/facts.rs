//! The observations that the simulator passes to the checkers. Checkers know nothing about shards, disks or networks,
//! so tests can easily construct invalid histories.

pub mod balancer;
pub mod bucket;
pub mod counter;
pub mod shares;
pub mod topic_changes;
pub mod transactions;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use raftline_coordinators::consumer_groups::record::GroupRecord;
use raftline_machines::machine::EncodedRecord;
use raftline_proto::command::TrimReason;
use raftline_proto::entry::{EntryHeader, EntryKind, ProducerBatch};
use raftline_proto::ids::{
    EntryId, GroupId, HardState, Index, Membership, NodeId, Offset, ProducerId, Term,
};
use raftline_proto::link_state::LinkState;
use raftline_proto::producers::SEQUENCE_MAX;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_proto::transactions::BatchRole;
use raftline_raft::types::Message;
use raftline_shard::image::MetadataImage;
use raftline_shard::types::{CopyPosition, Durability, RequestId, ServedBy};
use raftline_tables::redis::RegionAnswer;
use raftline_tables::tables::{Operation, TableAnswer};

use transactions::{FilteredBatch, TransactionFact};

/// The identity of one process of a node, which lasts from a start to the next crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Life {
    pub node: NodeId,
    /// The number of earlier starts of this node.
    pub start: u32,
}

impl fmt::Display for Life {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "node {} (start {})", self.node, self.start)
    }
}

/// A summary of a log entry, computed from the bytes that a replica actually holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Digest {
    /// The header as stored in the log.
    pub header: EntryHeader,
    /// A hash of the whole entry.
    pub bytes: u64,
    /// A hash of the batch without the fields that the leader sets, or zero if the entry has no batch.
    pub content: u64,
    /// The id, epoch and sequence of an idempotent producer.
    pub producer: Option<ProducerBatch>,
    /// The batch's part in its producer's transactions.
    pub role: BatchRole,
    /// The number of records present, which is below `header.record_count` if compaction removed some.
    pub records: u32,
    /// The batch's greatest timestamp.
    pub newest: Option<Timestamp>,
    /// The last index to compact and the tombstones to remove, if the entry is a compaction command.
    pub rule: Option<Rule>,
    /// The command in the entry, if it deletes records or is a snapshot of the producers' state.
    pub told: Option<CommandFact>,
}

/// A command in a log that affects how many of the oldest entries may be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommandFact {
    /// The records below this offset are deleted.
    DeleteBelow(Offset),
    /// A snapshot of the idempotent producers' state. Earlier entries are then no longer needed to rebuild that state.
    Producers,
    /// A link's state, which the log must keep.
    Link(LinkState),
}

impl Digest {
    #[must_use]
    pub fn id(&self) -> EntryId {
        self.header.id
    }

    /// Returns whether the entry is as its leader wrote it, with nothing removed by compaction.
    #[must_use]
    pub fn is_uncompacted(&self) -> bool {
        match self.header.kind {
            EntryKind::Gap => false,
            EntryKind::Data => self.records == self.header.record_count,
            EntryKind::NoOp
            | EntryKind::Membership
            | EntryKind::Metadata
            | EntryKind::Command
            | EntryKind::Snapshot => true,
        }
    }

    /// Returns whether the entry holds a record batch.
    #[must_use]
    pub fn is_data(&self) -> bool {
        self.header.kind == EntryKind::Data
    }
}

/// Returns the sequence number of a simulated producer's first batch. Producers with even ids start just below the
/// maximum, so that runs exercise the wraparound to 0.
#[must_use]
pub fn first_sequence(id: ProducerId) -> u32 {
    if id.0.is_multiple_of(2) {
        SEQUENCE_MAX - 20
    } else {
        0
    }
}

/// One replica's durable state, read from the simulated disk as a power cut would leave it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OnDisk {
    pub hard_state: HardState,
    /// The last entry of the log.
    pub last: EntryId,
}

/// A summary of a batch that a consumer received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ServedBatch {
    /// The first record's offset.
    pub base_offset: Offset,
    /// The number of offsets that the batch spans.
    pub offset_count: u32,
    /// The number of records in the batch. It is lower than the number of offsets if compaction removed some.
    pub record_count: u32,
    /// A hash of the batch without the fields that the leader sets, as in [`Digest::content`].
    pub content: u64,
}

/// The kind of offset that a client looks up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryKind {
    /// The log start offset.
    Start,
    /// The high watermark.
    End,
    /// The end offset of a leader epoch.
    EndOfTerm(Term),
}

/// The result of an offset query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryResult {
    /// The log start offset.
    Start(Offset),
    /// The high watermark.
    End(Offset),
    /// A term and its end offset. If the requested term wrote no entry, this is the latest earlier term that did.
    EndOfTerm(Term, Offset),
}

/// The hashes of one record's key and value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordFact {
    /// A hash of the key.
    pub key: Option<u64>,
    /// A hash of the value, or `None` for a tombstone.
    pub value: Option<u64>,
}

/// The parameters of a [`raftline_proto::command::Command::Compact`], which all replicas of a group apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rule {
    /// The index of the last entry to compact.
    pub through: Index,
    /// The offset below which tombstones are removed.
    pub tombstones_before: Offset,
}

/// An observation of a table. Times are the simulator's, and not those of a node's clock.
#[derive(Clone, Copy, Debug)]
pub enum TableFact<'a> {
    /// A leader sent a batch to its log. `content` is the batch's hash.
    Appended {
        at: Monotonic,
        content: u64,
        records: &'a [EncodedRecord],
    },
    /// A client's request reached a node.
    Asked {
        at: Monotonic,
        request: RequestId,
        operation: &'a Operation,
    },
    Answered {
        life: Life,
        request: RequestId,
        answer: &'a TableAnswer,
    },
    /// The contents of a replica at the end of the run.
    Final {
        life: Life,
        records: &'a [EncodedRecord],
    },
}

/// The meaning of a transaction that a client sends to a Redis table.
#[derive(Clone, Copy, Debug)]
pub struct RedisIntent {
    pub hash_tag: u64,
    /// The unique value that a write stores. `None` for a read.
    pub token: Option<u64>,
}

/// The commands that a hash tag uses besides the basic ones. Each tag has only one family, so that splits stay short.
#[derive(Clone, Copy, Debug)]
pub enum RedisFamily {
    Streams,
    Pops,
    /// Bit operations, HyperLogLog and `SORT`.
    Extras,
}

impl RedisIntent {
    #[must_use]
    pub const fn family(self) -> RedisFamily {
        match self.hash_tag % 3 {
            0 => RedisFamily::Streams,
            1 => RedisFamily::Pops,
            _ => RedisFamily::Extras,
        }
    }
}

/// An observation for the checkers.
#[derive(Clone, Debug)]
pub enum Fact<'a> {
    /// A replica became leader.
    Elected {
        life: Life,
        group: GroupId,
        term: Term,
        /// The replica's whole log at that moment.
        log: &'a [Digest],
        /// The id of the entry that precedes the first entry of `log`.
        log_start: EntryId,
        /// The Raft memberships before and after the shard processed the events that elected this replica. The election
        /// is valid with a majority of either membership.
        memberships: &'a [Membership],
    },
    /// A replica appended an entry, which is not yet durable.
    Appended {
        life: Life,
        group: GroupId,
        /// The entry that precedes `entry` in this log.
        previous: EntryId,
        entry: &'a Digest,
    },
    /// A replica truncated its log.
    Truncated {
        life: Life,
        group: GroupId,
        /// The first entry removed.
        from: Index,
        /// The replica's commit index at that moment.
        commit: Index,
    },
    /// A node applied metadata log entries, and published the resulting metadata.
    Published {
        life: Life,
        image: &'a Arc<MetadataImage>,
    },
    /// A replica was deleted or its files were lost. Its node's disk no longer has to hold the entries that it
    /// acknowledged.
    Left { node: NodeId, group: GroupId },
    /// A node lost its stored Raft term and vote, and rejoined without learning every other replica's term. Its term
    /// may therefore be lower than before.
    TermForgotten { node: NodeId, group: GroupId },
    /// A replica discarded its log and restarted at the start of its leader's log.
    Reset {
        life: Life,
        group: GroupId,
        /// The id of the entry that precedes the log's new first entry.
        start: EntryId,
    },
    /// A replica's commit index advanced. The first such observation after a restart lists all committed entries from
    /// the start of the log.
    Committed {
        life: Life,
        group: GroupId,
        /// The replica's current term.
        term: Term,
        /// The newly committed entries, in order, as this replica holds them.
        entries: &'a [Digest],
    },
    /// Entries were committed for the first time. This is always observed at a leader.
    FirstCommitted {
        group: GroupId,
        /// The term of the leader that committed the entries.
        term: Term,
        /// Whether the last of the reported entries is known to be at the leader's commit index. It may be false if the
        /// leader has since moved to another term, or if the simulator has not yet read the leader's log that far.
        is_commit_index: bool,
        /// The newly committed entries, in order.
        entries: &'a [Digest],
        /// The Raft memberships before and after the shard processed the events that committed these entries. The
        /// commit is valid with a majority of either membership.
        memberships: &'a [Membership],
        /// For each entry, the voters that have exactly this entry on disk now.
        holders: &'a [Vec<NodeId>],
    },
    /// A replica sent a Raft message, such as a vote or an acknowledgement, that is valid only if the state it reports
    /// is on disk.
    Sent {
        life: Life,
        group: GroupId,
        to: NodeId,
        message: &'a Message,
        /// The term, vote and last entry that the sender would still have after a power cut at the moment of sending.
        disk: &'a OnDisk,
    },
    /// A replica's high watermark was observed.
    Watermark {
        life: Life,
        group: GroupId,
        /// The offset after the last committed record.
        high_watermark: Offset,
    },
    /// A fetch was answered.
    Served {
        /// The kind of replica that the fetch request allowed to answer it, such as only the leader.
        served_by: ServedBy,
        life: Life,
        group: GroupId,
        /// The offset that was requested.
        from: Offset,
        /// The high watermark in the response.
        high_watermark: Offset,
        /// The last stable offset in the response to a `read_committed` fetch, and otherwise the high watermark.
        readable_end: Offset,
        /// The batches in the response.
        batches: &'a [ServedBatch],
    },
    /// A `read_committed` fetch was answered, and its batches were filtered as a client does.
    ReadCommitted {
        life: Life,
        group: GroupId,
        /// The log start offset in the response.
        start_offset: Offset,
        last_stable_offset: Offset,
        batches: &'a [FilteredBatch],
    },
    /// The transaction with this number took a step.
    Transaction(u64, TransactionFact),
    /// The cluster has recovered and is idle, and the coordinator has completed all transactions.
    Settled,
    /// The last stable offset that a replica reports at the end of the run.
    FinalStable {
        life: Life,
        group: GroupId,
        last_stable_offset: Offset,
    },
    /// An offset query arrived at a node.
    OffsetQueried {
        /// A unique id of the query.
        question: u64,
        group: GroupId,
        query: QueryKind,
    },
    /// An offset query was answered.
    OffsetReturned {
        /// The id of the matching `OffsetQueried` fact.
        question: u64,
        life: Life,
        group: GroupId,
        answer: QueryResult,
    },
    /// A batch was acknowledged to its producer.
    Acked {
        group: GroupId,
        base_offset: Offset,
        /// A hash of the batch without the fields that the leader sets, as in [`Digest::content`].
        content: u64,
        record_count: u32,
        /// The durability that the acknowledgement promises.
        durability: Durability,
    },
    /// A leader rejected an idempotent producer's batch as out of sequence.
    SequenceRefused {
        life: Life,
        group: GroupId,
        /// The replica's term as leader, as of the last time that it processed events.
        term: Term,
        producer: ProducerBatch,
        /// The sequence number that the leader expects next.
        expected: u32,
    },
    /// A replica's record of its idempotent producers. It is observed when the replica is elected, and at the end of
    /// the run.
    Producers {
        life: Life,
        group: GroupId,
        term: Term,
        /// For each known producer, the epoch and the next expected sequence.
        next: &'a [ProducerBatch],
    },
    /// A node opened the log of one of its replicas, and ran crash recovery on it.
    Reopened {
        life: Life,
        group: GroupId,
        /// The last entry of the recovered log.
        last: EntryId,
        /// The recovered term and vote.
        hard_state: HardState,
    },
    /// The simulator corrupted the last entry of a replica's log during a power cut. All other replicas have that
    /// entry.
    TailCorrupted {
        node: NodeId,
        group: GroupId,
        last: Index,
    },
    /// A log could not be opened, or failed later, and no injected fault explains it.
    Failed {
        life: Life,
        group: GroupId,
        /// The node's error message.
        reason: &'a str,
    },
    /// A node reported a broken invariant.
    Alarmed {
        life: Life,
        group: GroupId,
        alarm: &'a str,
    },
    /// A request for a consumer group's committed offsets arrived.
    GroupFetchAsked { request: RequestId, group: &'a str },
    /// A request for a consumer group's committed offsets was answered with these partitions and offsets.
    GroupFetched {
        life: Life,
        request: RequestId,
        offsets: &'a [(i32, i64)],
    },
    /// A member's offset commit arrived.
    GroupCommitAsked {
        request: RequestId,
        group: &'a str,
        /// The member's generation or epoch.
        generation: i32,
    },
    /// A member's offset commit was acknowledged.
    GroupCommitted {
        life: Life,
        /// The id of the matching `GroupCommitAsked` fact.
        request: RequestId,
        group: &'a str,
        partition: i32,
        /// The next offset to read.
        offset: i64,
    },
    /// An unsafe recovery has cut a partition of the consumer groups' topic back to `end`.
    ConsumedLogSetBack { partition: i32, end: i64 },
    /// The consumer groups and offsets that a group coordinator considers committed.
    Groups {
        life: Life,
        /// The Raft group of the partition in which this group coordinator stores its state.
        of: GroupId,
        /// The Raft term in which the group coordinator leads its partition.
        term: Term,
        /// The latest record for each key in the group coordinator's log.
        records: &'a [GroupRecord],
    },
    /// A table's replica or client did something.
    Table(TableFact<'a>),
    /// The counter's replica or client did something.
    Counter(counter::CounterFact<'a>),
    /// The bucket or a manifest changed.
    Bucket(bucket::BucketFact<'a>),
    /// The balancer decided on a move, or its environment changed.
    Balancer(balancer::BalancerFact<'a>),
    /// The changing topic was changed, written or read.
    TopicChange(topic_changes::TopicChangeFact),
    /// A link began to copy into a partition.
    Linked {
        group: GroupId,
        /// The base offset and the [`Digest::content`] of every batch that the source will have.
        source: &'a [(Offset, u64)],
    },
    /// The linked partition answered a request of the link.
    Copied {
        life: Life,
        position: &'a CopyPosition,
    },
    /// The share group's queue or a consumer did something.
    Share(shares::ShareFact<'a>),
    /// A transaction reached a replica of a Redis table.
    RedisAsked {
        request: RequestId,
        intent: RedisIntent,
    },
    /// A poll for the events of a feed, after the first `received`, reached a replica of a Redis table.
    RedisPolled { request: RequestId, received: u64 },
    /// A replica of a Redis table answered a request.
    RedisAnswered {
        life: Life,
        request: RequestId,
        answer: &'a RegionAnswer,
    },
    /// The size of a bounded queue or resource was measured.
    QueueLevel {
        life: Life,
        what: &'static str,
        /// The current size, in the resource's own unit.
        level: u64,
        /// The largest size allowed.
        bound: u64,
    },
    /// A replica's log and state at the end of the run, long after the last fault.
    Final {
        life: Life,
        group: GroupId,
        /// The leader according to this replica.
        leader: Option<NodeId>,
        term: Term,
        commit: Index,
        log: &'a [Digest],
        /// The id of the entry that precedes the first entry of `log`.
        log_start: EntryId,
    },
    /// A producer is about to send a batch.
    Batch {
        /// A hash of the batch without the fields that the leader sets, as in [`Digest::content`].
        content: u64,
        /// The batch's records, in order.
        records: &'a [RecordFact],
    },
    /// All records of a replica, observed after a compaction, after a restart, and at the end.
    Contents {
        life: Life,
        group: GroupId,
        /// The log start offset.
        start: Offset,
        /// The parameters of the last compaction that the replica claims to have applied.
        clean: Rule,
        /// The last index known to be committed.
        committed: Index,
        /// The records in the log, by offset.
        records: &'a BTreeMap<Offset, RecordFact>,
    },
    /// A block of producer ids was allocated to a client.
    IdsAllocated { life: Life, id: ProducerId },
    /// A deletion of records was acknowledged.
    Deleted {
        group: GroupId,
        /// The new log start offset.
        start_offset: Offset,
    },
    /// A partition's retention settings. They are reported once, and only if the topic sets any.
    RetentionSet {
        group: GroupId,
        /// The topic's `retention.bytes`: a segment is deleted only if at least this many bytes remain.
        bytes: Option<u64>,
        /// The topic's `retention.ms`: records older than this are deleted.
        age_ms: Option<i64>,
    },
    /// A leader proposed to delete the oldest entries of its log, because of the topic's retention settings.
    TrimProposed {
        life: Life,
        group: GroupId,
        /// The proposed log start offset, below which records would be deleted.
        below: Offset,
        reason: TrimReason,
        /// The size that the leader's log would have after the deletion.
        left_bytes: u64,
        /// The age of the newest record to be deleted, by the simulator's clock and not the node's. `None` if no record
        /// is deleted.
        newest_age_ms: Option<i64>,
    },
    /// A replica deleted the oldest entries of its log.
    Trimmed {
        life: Life,
        group: GroupId,
        /// The last entry removed.
        start: EntryId,
        /// The new log start offset.
        start_offset: Offset,
    },
    /// A replica reopened its log, and found that it starts at this entry and offset.
    OpenedAt {
        life: Life,
        group: GroupId,
        /// The entry before the log's first entry.
        start: EntryId,
        /// The log start offset.
        start_offset: Offset,
    },
    /// A fetch failed because its offset is below the log start.
    BelowStart {
        life: Life,
        group: GroupId,
        /// The log start offset in the response.
        start_offset: Offset,
    },
    /// The size of a replica's log at the end of the run.
    FinalBytes {
        life: Life,
        group: GroupId,
        bytes: u64,
        /// The tolerance for the log's size: after retention has run, the log must be smaller than `retention.bytes`
        /// plus this many bytes.
        unsettled_bytes_max: u64,
    },
    /// The number of offsets left in a replica at the end of the run. Nothing has been written for a long time by then,
    /// so a topic with `retention.ms` must be empty.
    FinalAge {
        life: Life,
        group: GroupId,
        /// The number of offsets in the log.
        left: u64,
    },
    /// The start offset that a replica reports at the end of the run.
    FinalStart {
        life: Life,
        group: GroupId,
        start_offset: Offset,
    },
    /// The cluster failed to recover or to become idle, or a client got an impossible response.
    NotLive {
        /// A description of the failure.
        what: &'a str,
    },
}
