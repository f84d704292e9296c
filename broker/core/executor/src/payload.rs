//! The payload type of the shards, and the messages and replies that leave them for peers and clients.

use bytes::Bytes;
use raftline_proto::batch::{self, BatchHeader};
use raftline_proto::ids::{GroupId, Index, NodeId, Offset, Term};
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_proto::transactions::{AbortedRange, AbortedSet, Isolation};
use raftline_raft::types::Message;
use raftline_shard::heartbeat::HeartbeatPayload;
use raftline_shard::types::{ReplicaDescription, Reply, SideMessage};
use smallvec::SmallVec;
use std::sync::Arc;

/// Record bytes that pass through a shard, which never reads them.
#[derive(Clone, Debug)]
pub enum Payload {
    /// A client's record batch, not yet stamped with its offset and leader epoch.
    Batch(Bytes),
    /// A leader's encoded entries, concatenated, with verified checksums.
    Entries(Bytes),
}

impl Payload {
    /// Returns the bytes of either variant.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        match self {
            Self::Batch(bytes) | Self::Entries(bytes) => bytes,
        }
    }
}

/// A message to another broker.
#[derive(Clone, Debug)]
pub struct PeerMessage {
    /// The Raft group that the message concerns, or [`GroupId::METADATA`] if the message concerns the whole broker.
    pub group: GroupId,
    /// The content of the message.
    pub body: PeerBody,
}

/// A message in which a broker tells its peers which node leads a Raft group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderAnnouncement {
    pub term: Term,
    /// The leader, or `None` if no leader is known.
    pub leader: Option<NodeId>,
    /// The in-sync replicas according to the last known leader. Empty if unknown.
    pub in_sync: Vec<NodeId>,
}

/// The content of a [`PeerMessage`].
#[derive(Clone, Debug)]
pub enum PeerBody {
    /// A broker's heartbeat. The transport adds this process's boot id.
    Alive(HeartbeatPayload),
    /// The leader of the Raft group, as far as the sender knows.
    Leads(LeaderAnnouncement),
    /// The complete list of the sender's replicas that are offline after a storage error.
    Closed {
        /// The Raft groups whose replicas are offline on the sender.
        groups: Vec<GroupId>,
    },
    /// The index of the last metadata entry that is visible through the sender's client APIs.
    Applied(Index),
    /// A message between replicas that is not part of Raft, such as for repairing a log or copying segment files, with
    /// the data that it carries.
    Side {
        message: SideMessage,
        entries: Vec<Bytes>,
    },
    /// A Raft message.
    Raft {
        message: Message,
        /// The encoded entries that an append carries, split over any number of buffers.
        entries: SmallVec<Bytes, 2>,
    },
}

impl PeerMessage {
    /// Returns the size of the message's entries. A queue with a byte limit should count this, plus its own overhead.
    #[must_use]
    #[inline]
    pub fn entry_bytes(&self) -> u64 {
        let total = |parts: &[Bytes]| parts.iter().map(|part| part.len() as u64).sum();

        match &self.body {
            PeerBody::Alive(_) | PeerBody::Leads(_) | PeerBody::Applied(_) => 0,
            PeerBody::Closed { groups } => 8 * groups.len() as u64,
            PeerBody::Raft { entries, .. } => total(entries),
            PeerBody::Side { entries, .. } => total(entries),
        }
    }
}

/// The result of handing a message to the transport.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    /// The message is in the peer's queue.
    Sent,
    /// The message was dropped, because the queue is full or there is no connection.
    Busy,
}

/// A shard thread's interface for sending to peers, which the peer transport implements.
pub trait PeerSender: Send + 'static {
    /// Queues a message. Never blocks.
    fn send(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome;
    /// Queues a message that is sent with the next one on its connection, or at `due` at the latest.
    fn send_by(&mut self, due: Monotonic, to: NodeId, message: PeerMessage) -> SendOutcome;
    /// Marks the delayed messages whose deadline is at or before `now` as ready, so that the next flush sends them.
    fn flush_unhurried(&mut self, now: Monotonic);
    /// Returns when the first delayed message is due.
    fn deadline(&self) -> Option<Monotonic>;
    /// Sends the queued messages, at the end of an iteration of the shard's event loop. Never blocks.
    fn flush(&mut self);
}

/// The response to a client's request.
#[derive(Clone, Debug)]
pub enum OutReply {
    /// A reply from the shard that is passed on unchanged.
    Shard(Reply),
    /// The records for a fetch.
    Fetched(FetchedBatches),
    /// The state of a group's replica on this broker.
    Described {
        /// The shard's description of the replica.
        description: Box<ReplicaDescription>,
        /// The size of the log's segments on disk, without their preallocated space.
        log_bytes: u64,
    },
    /// One part of a state machine's snapshot.
    Snapshot {
        /// The bytes of this snapshot part, in the state machine's own encoding.
        state: Arc<[u8]>,
        /// The offset of the first record after this snapshot part in the log.
        offset: Offset,
        /// True for the last part of the snapshot.
        is_last: bool,
    },
    /// The result of a query for the end of a term.
    EndOfTerm {
        /// The requested term, or else the latest term before it, with the offset after its last record. `None` if the
        /// log starts in a later term.
        found: Option<(Term, Offset)>,
        /// The log start offset.
        start: Offset,
    },
    /// The result of a query for the offset at a timestamp.
    FoundOffset {
        /// The offset and timestamp of the first record at or after the requested timestamp. `None` if every record is
        /// older.
        found: Option<(Offset, Timestamp)>,
        /// The high watermark that bounded the search.
        high_watermark: Offset,
    },
}

impl OutReply {
    /// Returns a fixed label for the variant, for log lines.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Shard(_) => "shard",
            Self::Fetched(_) => "fetched",
            Self::Described { .. } => "described",
            Self::Snapshot { .. } => "snapshot",
            Self::EndOfTerm { .. } => "end_of_term",
            Self::FoundOffset { .. } => "found_offset",
        }
    }
}

/// The records of a fetch.
#[derive(Clone, Debug)]
pub struct FetchedBatches {
    /// Whole record batches. The first may start before the requested offset.
    pub batches: Vec<Bytes>,
    /// The aborted transactions that have a batch in `batches`, by first offset. Empty unless the fetch is
    /// `read_committed`.
    pub aborted: Vec<AbortedRange>,
    /// The log start offset.
    pub start_offset: Offset,
    pub high_watermark: Offset,
    /// The offset below which every transaction has ended.
    pub last_stable_offset: Offset,
}

impl FetchedBatches {
    pub fn bytes(&self) -> u64 {
        self.batches.iter().map(|batch| batch.len() as u64).sum()
    }

    /// Returns the offset below which a reader with this isolation level could read when the batches were fetched.
    #[must_use]
    pub const fn readable_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset,
        }
    }

    /// Replaces markers and aborted batches with empty batches, for readers that do not filter them themselves.
    pub fn hide_markers_and_aborted(&mut self) {
        let aborted = AbortedSet::new(&std::mem::take(&mut self.aborted));
        for batch in self
            .batches
            .iter_mut()
            .filter(|batch| batch::is_transactional(batch))
        {
            if let Ok(header) = BatchHeader::decode(batch)
                && (header.attributes.is_control() || aborted.of(&header).is_some())
            {
                *batch = batch::compact::placeholder(&header);
            }
        }
    }
}
