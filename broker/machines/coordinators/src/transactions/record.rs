//! The state of one transactional id, which is also the value of its record in `__transaction_state`.

use alloc::collections::BTreeSet;
use alloc::string::String;
use core::time::Duration;
use raftline_machines::machine::{Call, CallRequest, MarkerWrite};
use raftline_proto::ids::{GroupId, ProducerId};
use raftline_proto::metadata::HistoryStamp;
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{Outcome, Producer, Serial};
use raftline_shard::controller::internal_topics::GROUPS;

/// A record of `__transaction_state`. A value of `None` is the tombstone of an expired id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionRecord {
    pub id: String,
    pub value: Option<Transaction>,
}

/// A transactional id's producer, and its current or last transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    /// The producer that owns the id. While markers are written, it has the epoch that they carry.
    pub producer: Producer,
    /// The id that replaces the producer's once the markers are written, because its epochs are used up.
    pub next_id: Option<ProducerId>,
    /// The identity that the owner had before the last change of epoch, which it may not have learned of. `None` if
    /// that change fenced the owner, or the owner has since used the new epoch.
    pub previous: Option<Producer>,
    pub timeout: Duration,
    pub state: TransactionState,
    /// The number of the current or last transaction.
    pub serial: Serial,
    /// Whether the transaction ended with a higher epoch than it began with.
    pub raises_epoch: bool,
    /// Whether a timeout, an operator or a new instance ended the transaction, instead of its producer.
    pub is_forced: bool,
    /// The partitions that need a marker. Empty unless the transaction is ongoing or being ended.
    pub participants: BTreeSet<Participant>,
    /// When the current or last transaction began, if there was one.
    pub started: Option<Timestamp>,
    pub updated: Timestamp,
    /// The history stamp at which the producer was initialised, or began its last transaction.
    pub stamp: Option<HistoryStamp>,
}

/// A partition that takes part in a transaction.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Participant {
    pub topic: String,
    pub partition: i32,
    /// The partition's Raft group, which distinguishes it from a partition of a later topic with the same name.
    pub group: GroupId,
}

impl Participant {
    /// Returns the call that delivers a marker to this partition.
    #[must_use]
    pub fn marker_call(&self, write: MarkerWrite) -> Call {
        let request = match self.topic == GROUPS.name {
            true => CallRequest::OffsetsMarker(write),
            false => CallRequest::Marker(write),
        };
        Call {
            target: self.group,
            request,
        }
    }
}

/// The stage of a transactional id's current or last transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionState {
    /// The producer has not begun a transaction since it was initialised.
    Empty,
    Ongoing,
    /// The outcome is decided, and the markers are being written.
    Prepare(Outcome),
    /// All markers are committed.
    Complete(Outcome),
}

impl TransactionState {
    /// Every state, at the position of its number in Kafka's records.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::Prepare(Outcome::Commit),
        Self::Prepare(Outcome::Abort),
        Self::Complete(Outcome::Commit),
        Self::Complete(Outcome::Abort),
    ];

    /// Returns the state as Kafka spells it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::Prepare(Outcome::Commit) => "PrepareCommit",
            Self::Prepare(Outcome::Abort) => "PrepareAbort",
            Self::Complete(Outcome::Commit) => "CompleteCommit",
            Self::Complete(Outcome::Abort) => "CompleteAbort",
        }
    }

    /// Returns the state that Kafka spells as `name`.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|state| state.name() == name)
    }

    /// Returns whether the transaction may hold readers back.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Ongoing | Self::Prepare(_))
    }
}

impl Transaction {
    /// Returns the identity that the owner must use for its next transaction.
    #[must_use]
    pub fn owner(&self) -> Producer {
        self.next_id
            .map_or(self.producer, |id| Producer { id, epoch: 0 })
    }
}
