//! The descriptions of transactions, and of the producers that a partition knows.

use super::TopicPartitions;

received! {
    /// The transactional ids that match a filter.
    TransactionList = ListTransactionsReply {
        /// The ids that the client may describe, sorted.
        transactions: Vec<TransactionInfo>,
        /// True if matching ids were omitted for lack of permission. Set only if the client may describe the cluster.
        is_incomplete: bool,
    }

    /// A transactional id, with the state of its current or last transaction.
    TransactionInfo = TransactionInfo {
        transactional_id: String,
        /// Kafka's state name: "Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit" or
        /// "CompleteAbort".
        state: String,
        producer_id: u64,
        producer_epoch: u32,
        /// When the transaction began, in milliseconds since the Unix epoch.
        started_ms: Option<i64>,
    }

    /// A transactional id's current or last transaction in detail.
    TransactionDescription = DescribeTransactionReply {
        transaction: Option<TransactionInfo>,
        /// The time after which the coordinator aborts an ongoing transaction.
        timeout_ms: u32,
        /// The partitions of the open transaction, in the topics that the client may describe.
        partitions: Vec<TopicPartitions>,
        /// The broker that is the transaction coordinator, if known.
        coordinator_node: Option<u32>,
    }

    /// The state of an idempotent or transactional producer in one partition.
    ProducerInfo = ProducerInfo {
        producer_id: u64,
        producer_epoch: u32,
        /// The sequence number of the last record in this epoch, if there is one.
        last_sequence: Option<u32>,
        /// The timestamp of the last batch or marker, in milliseconds since the Unix epoch.
        last_timestamp_ms: i64,
        open_transaction: Option<OpenTransaction>,
    }
}

exchanged! {
    /// A transaction that has records in a partition, but no marker yet.
    OpenTransaction = OpenTransaction {
        producer_id: u64,
        /// The offset of the transaction's first record. Always 0 in `__consumer_offsets`.
        first_offset: u64,
        /// The time since the replica learned of the transaction. A restart of the broker resets it.
        age_ms: u64,
    }
}
