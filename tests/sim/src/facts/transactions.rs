//! The observations of transactions, as their producers and readers see them.

use raftline_proto::ids::Offset;
use raftline_proto::transactions::{Outcome, Producer, Serial};

/// A step of a transaction. Each transaction that an application begins has a number that is unique within the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionFact {
    /// An application began the transaction.
    Begun(Producer, TransactionVersion),
    /// The application is about to send this part of the transaction.
    Wrote(Part),
    /// A coordinator added or verified a partition, as part of the producer's transaction with this serial.
    Joined(Serial),
    /// The application is about to send EndTxn.
    EndAsked(Outcome),
    /// A copy of the application's EndTxn reached a broker.
    EndArrived,
    /// The application's EndTxn succeeded.
    Ended(Outcome),
}

/// The variant of the transaction protocol that a producer uses (KIP-890).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionVersion {
    /// The producer adds each partition before it writes there, and keeps its epoch between transactions.
    One,
    /// A write adds its partition, and each transaction has its own epoch.
    Two,
}

/// One write of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The batch with this hash.
    Batch(u64),
    /// The offset of the transaction's consumer group.
    Offset,
}

/// A batch in the response to a `read_committed` fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilteredBatch {
    pub base_offset: Offset,
    /// Whether a client passes the batch's records to its application.
    pub is_visible: bool,
}

/// Returns the consumer group whose offset a transaction commits. Each transaction has its own group, so that a later
/// commit cannot hide a lost or aborted offset.
#[must_use]
pub fn group_of(transaction: u64) -> String {
    format!("{GROUP_PREFIX}{transaction}")
}

/// Returns the transaction that commits the offset of a consumer group, if any does.
#[must_use]
pub fn transaction_of(group: &str) -> Option<u64> {
    group.strip_prefix(GROUP_PREFIX)?.parse().ok()
}

const GROUP_PREFIX: &str = "transaction-";
