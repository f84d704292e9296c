//! The state of a transactional producer, and the rules by which it ends a transaction.
//!
//! Brokers report a timeout and a takeover with the same error, `PRODUCER_FENCED`. The producer tells them apart by
//! trying to continue with its old identity (KIP-360), which only a takeover prevents.

use super::TransactionConfig;
use super::error::{AbortCause, TransactionError};
use crate::admin::{Admin, TransactionOwner, TransactionalId};
use crate::client::Client;
use crate::config::Idempotence;
use crate::error::{AdminError, CommitError, DeliveryError, ErrorCode};
use crate::group_consumer::GroupConsumer;
use crate::hooks::ProducerInterceptor;
use crate::producer::{Producer, Ticket};
use crate::record::{Delivery, Record, TopicPartition};
use parking_lot::Mutex;
use raftline_proto::ids::Offset;
use raftline_proto::transactions::Outcome;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

#[derive(Debug)]
pub(super) struct ProducerSession {
    admin: Admin,
    request_timeout: Duration,
    producer: Producer,
    /// The identity of the current or next transaction.
    owner: TransactionOwner,
    failure: FirstFailure,
    /// The number of calls that began to add offsets to the transaction, and have not returned.
    unfinished_commits: AtomicUsize,
    /// True from a transaction's first write until the coordinator has confirmed its end.
    is_open: AtomicBool,
    is_fenced: bool,
}

/// The current transaction's first failure. As an interceptor, it also sees the records whose ticket was dropped.
#[derive(Clone, Debug, Default)]
struct FirstFailure(Arc<Mutex<Option<AbortCause>>>);

impl FirstFailure {
    fn get(&self) -> Option<AbortCause> {
        self.0.lock().clone()
    }

    /// Records a failure, and returns the first one.
    fn note(&self, cause: AbortCause) -> AbortCause {
        self.0.lock().get_or_insert(cause).clone()
    }
}

impl ProducerInterceptor for FirstFailure {
    fn on_acknowledgement(
        &self,
        _: &TopicPartition,
        _: u32,
        result: Result<&Delivery, &DeliveryError>,
    ) {
        if let Err(error) = result {
            self.note(AbortCause::Delivery(error.clone()));
        }
    }
}

impl ProducerSession {
    pub(super) async fn start(
        client: &Client,
        id: String,
        config: TransactionConfig,
    ) -> Result<Self, TransactionError> {
        let admin = client.admin();
        let failure = FirstFailure::default();
        let id = Arc::new(TransactionalId::new(id, config.timeout));
        let owner = admin
            .init_transactions(&id, None)
            .await
            .map_err(TransactionError::Request)?;

        let config = config
            .producer
            .idempotence(Idempotence::On)
            .interceptor(failure.clone());

        Ok(Self {
            admin,
            request_timeout: client.cluster.config.request_timeout,
            producer: Producer::start(client.cluster.clone(), config, Some(id.name.clone())),
            owner,
            failure,
            unfinished_commits: AtomicUsize::new(0),
            is_open: AtomicBool::new(false),
            is_fenced: false,
        })
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    pub(super) async fn begin(&mut self) -> Result<(), TransactionError> {
        self.abort().await?;
        if self.is_fenced {
            return Err(self.fenced());
        }
        *self.failure.0.lock() = None;
        *self.unfinished_commits.get_mut() = 0;
        self.producer
            .begin_transaction(self.owner.producer_id, self.owner.epoch);
        Ok(())
    }

    pub(super) async fn send(&self, record: Record) -> Result<Ticket, TransactionError> {
        self.check()?;
        let ticket = self
            .producer
            .send(record)
            .await
            .map_err(|error| self.fail(AbortCause::Send(error)))?;
        self.is_open.store(true, Ordering::Relaxed);
        Ok(ticket)
    }

    pub(super) async fn send_offsets(
        &self,
        group: &str,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), TransactionError> {
        let owner = Some(&self.owner);
        let unchecked = BTreeMap::new();
        let commit = self.admin.commit_as(
            self.request_timeout,
            group,
            None,
            owner,
            offsets,
            &unchecked,
        );

        self.add_offsets(offsets, async { Ok(commit.await?) }).await
    }

    pub(super) async fn send_member_offsets(
        &self,
        consumer: &GroupConsumer,
        offsets: &BTreeMap<TopicPartition, Offset>,
    ) -> Result<(), TransactionError> {
        self.add_offsets(
            offsets,
            consumer.commit_in_transaction(self.owner.clone(), offsets),
        )
        .await
    }

    pub(super) async fn commit(&mut self) -> Result<(), TransactionError> {
        if *self.unfinished_commits.get_mut() > 0 {
            self.failure.note(AbortCause::Cancelled);
        }

        if self.failure.get().is_none()
            && let Err(error) = self.producer.flush().await
        {
            self.failure.note(AbortCause::Delivery(error));
        }

        if let Some(cause) = self.failure.get() {
            let aborted = self.abort().await;
            return Err(self.not_committed(cause, aborted));
        }
        if !self.is_open() {
            return Ok(());
        }

        self.producer.end_transaction().await;
        let failure = match self
            .admin
            .end_transaction(&self.owner, Outcome::Commit)
            .await
        {
            Ok(next) => {
                self.continue_as(next);
                return Ok(());
            }
            Err(failure) => failure,
        };
        let last_failure = failure.error.brief();
        let cause = AbortCause::Commit(failure.error);
        let error = match cause.is_fencing() {
            true => {
                let resumed = self.resume().await;
                self.not_committed(cause, resumed)
            }
            false => TransactionError::Aborted(cause),
        };

        // An attempt without an answer may have committed before another producer took over. Only a successful
        // resumption proves that the coordinator aborted the transaction.
        let is_unknown = failure.may_be_done && !matches!(error, TransactionError::TimedOut { .. });
        Err(if is_unknown {
            TransactionError::OutcomeUnknown { last_failure }
        } else {
            error
        })
    }

    /// Ends the open transaction, if there is one. It is aborted, unless a commit with an unknown outcome succeeded.
    pub(super) async fn abort(&mut self) -> Result<(), TransactionError> {
        if !self.is_open() {
            return Ok(());
        }

        self.producer.end_transaction().await;
        match self
            .admin
            .end_transaction(&self.owner, Outcome::Abort)
            .await
        {
            Ok(next) => {
                self.continue_as(next);
                Ok(())
            }
            Err(failure) if needs_new_identity(&failure.error) => self.resume().await,
            Err(failure) => Err(TransactionError::Request(failure.error)),
        }
    }

    async fn add_offsets(
        &self,
        offsets: &BTreeMap<TopicPartition, Offset>,
        commit: impl Future<Output = Result<(), CommitError>>,
    ) -> Result<(), TransactionError> {
        self.check()?;
        if offsets.is_empty() {
            return Ok(());
        }
        self.is_open.store(true, Ordering::Relaxed);
        self.unfinished_commits.fetch_add(1, Ordering::Relaxed);
        let committed = commit.await;
        self.unfinished_commits.fetch_sub(1, Ordering::Relaxed);
        committed.map_err(|error| self.fail(AbortCause::Offsets(error)))
    }

    /// Obtains the identity for the next transaction, without fencing a producer that has taken over.
    async fn resume(&mut self) -> Result<(), TransactionError> {
        match self
            .admin
            .init_transactions(&self.owner.id, Some(&self.owner))
            .await
        {
            Ok(next) => {
                self.continue_as(next);
                Ok(())
            }
            Err(error) if error.code() == Some(ErrorCode::ProducerFenced) => {
                (self.is_fenced, *self.is_open.get_mut()) = (true, false);
                Err(self.fenced())
            }
            Err(error) => Err(TransactionError::Request(error)),
        }
    }

    fn continue_as(&mut self, next: TransactionOwner) {
        (self.owner, *self.is_open.get_mut()) = (next, false);
    }

    /// Returns the error of a commit that failed with `cause`, given the result of the attempt to continue.
    fn not_committed(
        &self,
        cause: AbortCause,
        continued: Result<(), TransactionError>,
    ) -> TransactionError {
        match continued {
            Ok(()) if cause.is_fencing() => TransactionError::TimedOut {
                timeout: self.owner.id.timeout,
            },
            Err(fenced @ TransactionError::Fenced { .. }) => fenced,
            Ok(()) | Err(_) => TransactionError::Aborted(cause),
        }
    }

    fn check(&self) -> Result<(), TransactionError> {
        self.failure
            .get()
            .map_or(Ok(()), |cause| Err(TransactionError::MustAbort(cause)))
    }

    fn fail(&self, cause: AbortCause) -> TransactionError {
        TransactionError::MustAbort(self.failure.note(cause))
    }

    fn fenced(&self) -> TransactionError {
        TransactionError::Fenced {
            transactional_id: self.owner.id.name.clone(),
        }
    }
}

/// Returns whether an abort failed because the coordinator has left the producer's epoch behind: after a takeover, the
/// expiry of the transactional id, or a commit whose response was lost.
fn needs_new_identity(error: &AdminError) -> bool {
    matches!(
        error.code(),
        Some(
            ErrorCode::ProducerFenced
                | ErrorCode::UnknownProducerId
                | ErrorCode::InvalidTransactionState
        )
    )
}
