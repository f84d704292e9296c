//! The parts of partition requests and replies that concern transactions.

use raftline_proto::ids::{EntryId, Offset, ProducerId};
use raftline_proto::producers::TransactionStart;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_proto::transactions::{Producer, Serial};

/// A fact that the sender of a batch or marker has established, or that the leader must check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Precondition {
    /// A transactional batch is accepted only if its transaction is already open in the partition.
    #[default]
    None,
    /// The coordinator has confirmed that the partition belongs to the producer's ongoing transaction.
    Verified {
        /// The leader's term and last index before the coordinator was asked.
        since: EntryId,
        /// The serial of the transaction that the coordinator confirmed.
        serial: Serial,
        /// Whether an unknown producer must start at sequence 0, as in transaction version 2.
        starts_at_zero: bool,
    },
    /// The marker's epoch is above that of its transaction, so a producer that already has this epoch is in a later
    /// transaction (KIP-1228).
    RaisesEpoch,
    /// The producer has only just sent its first batch, so the partition cannot have forgotten it. If that batch is
    /// missing, later ones must wait for it.
    NewProducer,
    /// The batch is appended only if its first record gets this offset.
    NextOffset(Offset),
    /// The marker is appended only if its producer's open transaction starts at this offset.
    OpenAt(Offset),
}

/// A transaction that has committed records in a partition, but no marker yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenTransaction {
    pub producer: ProducerId,
    pub start: TransactionStart,
    /// When this replica learned of the transaction. A restart resets it.
    pub since: Monotonic,
}

/// The state of one idempotent or transactional producer in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerDescription {
    pub producer: Producer,
    /// The sequence of the last record in the current epoch, if there is one.
    pub last_sequence: Option<u32>,
    /// The timestamp of the last batch or marker.
    pub last_timestamp: Timestamp,
    /// The coordinator epoch in the last marker, if there is one.
    pub coordinator_epoch: Option<u32>,
    pub open: Option<OpenTransaction>,
}
