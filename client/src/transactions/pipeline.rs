//! The consume-transform-produce loop: a group consumer whose offsets are committed in a producer's transactions.

use super::{Transaction, TransactionError, TransactionalProducer};
use crate::config::{AutoCommit, GroupConsumerConfig, Isolation, Processed};
use crate::group_consumer::GroupConsumer;
use crate::producer::Ticket;
use crate::record::{ConsumedRecord, Record, TopicPartition};
use raftline_proto::ids::Offset;
use std::collections::BTreeMap;
use std::time::Duration;

/// A loop that reads records, and writes their results exactly once. Each batch's results and offsets are committed in
/// one transaction. A batch that is not committed is returned again, here or to another member of the group.
///
/// Each member needs its own transactional id. A member that was removed from the group cannot commit (KIP-447).
///
/// ```no_run
/// # async fn example(client: raftline_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::{GroupConsumerConfig, Record, TransactionConfig};
///
/// let producer = client.transactional_producer("billing-1", TransactionConfig::default()).await?;
/// let mut pipeline = client.pipeline(producer, "billing", ["orders"], GroupConsumerConfig::default());
/// loop {
///     let batch = pipeline.next_batch(500).await?;
///     for order in batch.records() {
///         drop(batch.send(Record::to("invoices").value(format!("order {}", order.offset))).await?);
///     }
///     batch.commit().await?;
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Pipeline {
    producer: TransactionalProducer,
    consumer: GroupConsumer,
    /// The first offset in each partition of the last batch, unless that batch is known to be committed.
    uncommitted: BTreeMap<TopicPartition, Offset>,
}

/// Consumed records, and the transaction for their results. Dropping it aborts the transaction.
#[derive(Debug)]
#[must_use = "call `commit`: otherwise the transaction is aborted, and `next_batch` returns these records \
    again"]
pub struct PipelineBatch<'a> {
    records: Vec<ConsumedRecord>,
    transaction: Transaction<'a>,
    /// The borrow keeps the consumer from reading, and therefore from releasing a partition, during the transaction.
    consumer: &'a GroupConsumer,
    uncommitted: &'a mut BTreeMap<TopicPartition, Offset>,
}

impl Pipeline {
    pub(crate) fn new(producer: TransactionalProducer, consumer: GroupConsumer) -> Self {
        Self {
            producer,
            consumer,
            uncommitted: BTreeMap::new(),
        }
    }

    pub(crate) fn consumer_config(mut config: GroupConsumerConfig) -> GroupConsumerConfig {
        config.consumer.isolation = Isolation::ReadCommitted;
        config
            .auto_commit(AutoCommit::Never)
            .processed(Processed::WhenNextIsAsked)
    }

    /// Waits for one record, and returns it with any prefetched records, up to `records_max` in total. If the previous
    /// batch was not committed, reading first returns to the group's committed offsets. Cancel safe.
    ///
    /// # Errors
    /// Those of [`TransactionalProducer::begin`], and [`TransactionError::Consume`]. The call can be repeated after any
    /// error except [`TransactionError::Fenced`].
    pub async fn next_batch(
        &mut self,
        records_max: usize,
    ) -> Result<PipelineBatch<'_>, TransactionError> {
        let batch = self.next_batch_within(records_max, Duration::MAX).await?;
        Ok(batch.expect("the wait has no end"))
    }

    /// Waits for a batch as [`Pipeline::next_batch`] does, but returns `None` if no record arrives within `wait`.
    ///
    /// # Errors
    /// As [`Pipeline::next_batch`].
    pub async fn next_batch_within(
        &mut self,
        records_max: usize,
        wait: Duration,
    ) -> Result<Option<PipelineBatch<'_>>, TransactionError> {
        let Self {
            producer,
            consumer,
            uncommitted,
        } = self;

        // This ends the previous transaction, so that the committed offsets show its outcome.
        let transaction = producer.begin().await?;
        consumer.rewind(uncommitted).await?;
        uncommitted.clear();

        let Some(first) = consumer.next_within(wait).await? else {
            return Ok(None);
        };

        let records = consumer.batch_from(first, records_max);
        for record in &records {
            uncommitted
                .entry(record.topic_partition())
                .or_insert(record.offset);
        }

        Ok(Some(PipelineBatch {
            records,
            transaction,
            consumer,
            uncommitted,
        }))
    }

    /// Waits until a dropped batch's transaction is aborted, and leaves the group.
    ///
    /// # Errors
    /// As [`TransactionalProducer::close`]. The consumer still leaves the group.
    pub async fn close(self) -> Result<(), TransactionError> {
        let closed = self.producer.close().await;
        // Closing commits only the positions that a rebalance hook sets, and logs a failure to do so.
        let _ = self.consumer.close().await;
        closed
    }
}

impl PipelineBatch<'_> {
    /// Returns the consumed records. There is at least one.
    #[must_use]
    pub fn records(&self) -> &[ConsumedRecord] {
        &self.records
    }

    /// Queues a result, as [`Transaction::send`] does.
    ///
    /// # Errors
    /// As [`Transaction::send`].
    pub async fn send(&self, record: Record) -> Result<Ticket, TransactionError> {
        self.transaction.send(record).await
    }

    /// Commits the results together with the offsets after the consumed records.
    ///
    /// # Errors
    /// As [`Transaction::commit`]. After any error except [`TransactionError::Fenced`], continue with the next batch:
    /// it repeats these records exactly if they were not committed.
    pub async fn commit(self) -> Result<(), TransactionError> {
        let mut offsets: BTreeMap<_, _> = self
            .records
            .iter()
            .map(|it| (it.topic_partition(), it.offset.next()))
            .collect();

        for (of, next) in &mut offsets {
            // The consumer's position is also past the markers that follow the last record.
            *next = self
                .consumer
                .position(&of.topic, of.partition)
                .unwrap_or(*next);
        }

        // The transaction remembers a failure, and its commit reports it.
        let _ = self
            .transaction
            .send_member_offsets(self.consumer, &offsets)
            .await;

        self.transaction.commit().await?;
        self.uncommitted.clear();
        Ok(())
    }

    /// Discards the results. The records are returned again.
    ///
    /// # Errors
    /// As [`Transaction::abort`].
    pub async fn abort(self) -> Result<(), TransactionError> {
        self.transaction.abort().await
    }
}
