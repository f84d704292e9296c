//! The transactional producer. This file has the public types, [`session`] ends transactions and recovers from their
//! failures, and [`pipeline`] adds a group consumer for consume-transform-produce loops.
//!
//! The producer follows Kafka's transaction version 2 (KIP-890). A write adds its partition to the transaction, and
//! each transaction has its own epoch, so that a delayed request cannot affect the next transaction.

mod error;
mod pipeline;
mod session;

pub use error::{AbortCause, TransactionError};
pub use pipeline::{Pipeline, PipelineBatch};

use crate::client::Client;
use crate::config::ProducerConfig;
use crate::group_consumer::GroupConsumer;
use crate::producer::Ticket;
use crate::record::{Record, TopicPartition};
use futures_util::FutureExt as _;
use raftline_proto::ids::Offset;
use session::ProducerSession;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard};

/// A producer whose records and consumer offsets take effect together, or not at all. Consumers with
/// [`Isolation::ReadCommitted`](crate::Isolation::ReadCommitted) see only the records of committed transactions.
///
/// ```no_run
/// # async fn example(client: raftline_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::{Record, TransactionConfig};
///
/// let mut producer = client.transactional_producer("transfers-1", TransactionConfig::default()).await?;
/// let transaction = producer.begin().await?;
/// drop(transaction.send(Record::to("debits").key("ann").value("-5")).await?);
/// drop(transaction.send(Record::to("credits").key("bob").value("+5")).await?);
/// transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TransactionalProducer {
    /// The lock is held by the current transaction, or by the task that aborts a dropped one.
    session: Arc<Mutex<ProducerSession>>,
    runtime: Handle,
}

/// The settings of a [`TransactionalProducer`].
#[derive(Clone, Debug)]
pub struct TransactionConfig {
    /// The settings for sending records. Transactions are always idempotent, and always wait for a quorum's disks.
    pub producer: ProducerConfig,
    /// The time from a transaction's first write after which the brokers abort it. If the producer crashes,
    /// `read_committed` consumers wait this long, unless a new producer takes over the transactional id.
    pub timeout: Duration,
}

impl Default for TransactionConfig {
    fn default() -> Self {
        Self {
            producer: ProducerConfig::default(),
            timeout: Duration::from_secs(60),
        }
    }
}

setters!(TransactionConfig {
    producer: ProducerConfig,
    timeout: Duration
});

/// An open transaction. Dropping it aborts it in the background.
#[derive(Debug)]
#[must_use = "a transaction that is dropped without `commit` is aborted"]
pub struct Transaction<'a> {
    /// Invariant: `None` only during `drop`.
    session: Option<OwnedMutexGuard<ProducerSession>>,
    runtime: &'a Handle,
}

impl TransactionalProducer {
    pub(crate) async fn start(
        client: &Client,
        id: String,
        config: TransactionConfig,
    ) -> Result<Self, TransactionError> {
        let session = ProducerSession::start(client, id, config).await?;
        Ok(Self {
            session: Arc::new(Mutex::new(session)),
            runtime: Handle::current(),
        })
    }

    /// Begins a transaction. This waits only if the previous transaction is still being aborted. Cancel safe.
    ///
    /// # Errors
    /// [`TransactionError::Fenced`], or [`TransactionError::Request`] if the previous transaction cannot be aborted yet.
    /// The call can be repeated after the latter.
    pub async fn begin(&mut self) -> Result<Transaction<'_>, TransactionError> {
        let mut session = Arc::clone(&self.session).lock_owned().await;
        session.begin().await?;
        Ok(Transaction {
            session: Some(session),
            runtime: &self.runtime,
        })
    }

    /// Waits until a dropped transaction is aborted. If a program exits before that, the transaction stays open until
    /// its timeout.
    ///
    /// # Errors
    /// As [`Transaction::abort`].
    pub async fn close(self) -> Result<(), TransactionError> {
        self.session.lock().await.abort().await
    }
}

impl Transaction<'_> {
    /// Queues a record, as [`Producer::send`](crate::Producer::send) does. The ticket may be dropped, because
    /// [`Transaction::commit`] checks the result of every record.
    ///
    /// # Errors
    /// [`TransactionError::MustAbort`] if this record or an earlier part of the transaction has failed.
    pub async fn send(&self, record: Record) -> Result<Ticket, TransactionError> {
        self.session().send(record).await
    }

    /// Commits a group's offsets if the transaction commits. Each offset is that of the next record to read. The
    /// commit is not checked against the group's members, so use it for partitions that were assigned manually.
    ///
    /// # Errors
    /// [`TransactionError::MustAbort`]. The transaction cannot commit either after this call was cancelled.
    pub async fn send_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), TransactionError> {
        self.session().send_offsets(group, offsets).await
    }

    /// Commits offsets as [`Transaction::send_offsets`] does, but fails if `consumer` was removed from its group
    /// (KIP-447). [`Pipeline`] calls this method, and also meets the following conditions.
    ///
    /// The consumer must use [`AutoCommit::Never`](crate::AutoCommit::Never) and
    /// [`Isolation::ReadCommitted`](crate::Isolation::ReadCommitted). It must not read during the transaction, because
    /// reading can give its partitions to another member. After an abort, it must seek back.
    ///
    /// # Errors
    /// As [`Transaction::send_offsets`].
    pub async fn send_member_offsets(
        &self,
        consumer: &GroupConsumer,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), TransactionError> {
        self.session().send_member_offsets(consumer, offsets).await
    }

    /// Waits for all records, and commits. Returns once the decision is durable; `read_committed` consumers see the
    /// records a moment later. If the call is cancelled, the outcome is unknown.
    ///
    /// # Errors
    /// After [`TransactionError::OutcomeUnknown`], the transaction may be committed. After any other error it is not,
    /// and never will be.
    pub async fn commit(mut self) -> Result<(), TransactionError> {
        self.session_mut().commit().await
    }

    /// Aborts the transaction. Records that are not acknowledged yet fail.
    ///
    /// # Errors
    /// [`TransactionError::Fenced`], or [`TransactionError::Request`] if the coordinator did not confirm the abort. The
    /// transaction never commits in either case.
    pub async fn abort(mut self) -> Result<(), TransactionError> {
        self.session_mut().abort().await
    }

    fn session(&self) -> &ProducerSession {
        self.session
            .as_ref()
            .expect("only `drop` takes the session")
    }

    fn session_mut(&mut self) -> &mut ProducerSession {
        self.session
            .as_mut()
            .expect("only `drop` takes the session")
    }
}

impl Drop for Transaction<'_> {
    fn drop(&mut self) {
        if let Some(mut session) = self.session.take().filter(|session| session.is_open()) {
            self.runtime.spawn(async move {
                if let Err(error) = session.abort().await {
                    tracing::debug!(
                        %error,
                        "the application did not commit a transaction, and the automatic abort failed. No \
                         action is needed."
                    );
                }
            }.boxed());
        }
    }
}
