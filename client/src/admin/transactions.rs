//! Admin requests that examine and abort transactions, and the coordinator requests of transactional producers.

use super::{Admin, Recipient};
use crate::descriptions::{ProducerInfo, TransactionDescription, TransactionList};
use crate::error::{AdminError, ErrorCode, Refusal};
use crate::wire::Convert;
use parking_lot::Mutex;
use raftline_proto::api;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_proto::transactions::Outcome;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A transactional id, with the brokers that answered its last requests.
#[derive(Debug)]
pub(crate) struct TransactionalId {
    pub(crate) name: String,
    pub(crate) timeout: Duration,
    coordinator: Mutex<Option<NodeId>>,
    group_coordinator: Mutex<Option<NodeId>>,
}

impl TransactionalId {
    pub(crate) fn new(name: String, timeout: Duration) -> Self {
        Self {
            name,
            timeout,
            coordinator: Mutex::default(),
            group_coordinator: Mutex::default(),
        }
    }
}

/// The identity under which one transaction is written.
#[derive(Clone, Debug)]
pub(crate) struct TransactionOwner {
    pub(crate) id: Arc<TransactionalId>,
    pub(crate) producer_id: u64,
    pub(crate) epoch: u16,
}

impl TransactionOwner {
    fn of(id: &Arc<TransactionalId>, reply: &api::TransactionReply) -> Result<Self, AdminError> {
        let owner = reply.producer.and_then(
            |api::ProducerIdentity {
                 id: producer_id,
                 epoch,
             }| {
                Some(Self {
                    id: Arc::clone(id),
                    producer_id,
                    epoch: epoch.try_into().ok()?,
                })
            },
        );

        let message = "the broker's response has no valid producer id and epoch. Check that the client and \
            the brokers run compatible versions. If they do, please report this bug";
        owner.ok_or_else(|| {
            Refusal {
                code: ErrorCode::Unspecified,
                message: message.into(),
            }
            .into()
        })
    }

    fn identity(&self) -> api::ProducerIdentity {
        api::ProducerIdentity {
            id: self.producer_id,
            epoch: self.epoch.into(),
        }
    }
}

/// The failure of a request to end a transaction.
#[derive(Debug)]
pub(crate) struct EndFailure {
    pub(crate) error: AdminError,
    /// True if an attempt had an unknown outcome. The error of a later attempt then proves nothing about that one.
    pub(crate) may_be_done: bool,
}

impl Admin {
    /// Lists transactional ids. The filters take Kafka's state names and producer ids; an empty filter matches all.
    ///
    /// # Errors
    /// A state is unknown, or not all coordinators answered in time.
    pub async fn transactions(
        &self,
        states: Vec<String>,
        producer_ids: Vec<u64>,
    ) -> Result<TransactionList, AdminError> {
        let request = &api::ListTransactionsRequest {
            states,
            producer_ids,
        };

        self.request(
            "list the transactions",
            Recipient::AnyBroker,
            |mut stub| async move { stub.list_transactions(request.clone()).await },
        )
        .await
        .map(Convert::convert)
    }

    /// Returns a transactional id's current or last transaction.
    ///
    /// # Errors
    /// [`ErrorCode::TransactionNotFound`] if the id does not exist.
    pub async fn describe_transaction(
        &self,
        id: &str,
    ) -> Result<TransactionDescription, AdminError> {
        let question = format!("describe transactional id {id:?}");
        self.request(&question, Recipient::AnyBroker, |mut stub| async move {
            stub.describe_transaction(api::DescribeTransactionRequest {
                transactional_id: id.to_owned(),
            })
            .await
        })
        .await
        .map(Convert::convert)
    }

    /// Aborts a transactional id's ongoing transaction in all its partitions, as a timeout would.
    ///
    /// # Errors
    /// [`ErrorCode::TransactionNotFound`], or [`ErrorCode::InvalidTransactionState`] if no transaction is ongoing any
    /// more. An attempt whose response was lost may have aborted it.
    pub async fn abort_transaction(&self, id: &str) -> Result<(), AdminError> {
        let question = format!("abort the transaction of {id:?}");
        self.request(&question, Recipient::AnyBroker, |mut stub| async move {
            stub.abort_transaction(api::AbortTransactionRequest {
                transactional_id: id.to_owned(),
            })
            .await
        })
        .await
        .map(drop)
    }

    /// Returns the idempotent and transactional producers that a partition's leader knows.
    ///
    /// # Errors
    /// The partition does not exist, or has no leader in time.
    pub async fn describe_producers(
        &self,
        topic: &str,
        partition: PartitionIndex,
    ) -> Result<Vec<ProducerInfo>, AdminError> {
        let question = format!("describe the producers of topic `{topic}` partition {partition}");
        let request = &api::DescribeProducersRequest {
            topic: topic.to_owned(),
            partition: partition.0,
        };

        self.request(
            &question,
            Recipient::Leader { topic, partition },
            |mut stub| async move { stub.describe_producers(request.clone()).await },
        )
        .await
        .map(|reply| reply.producers.convert())
    }

    /// Aborts a hanging transaction, which no coordinator will end, in one partition.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidTransactionState`] if the producer has no open transaction in the partition, or if a
    /// coordinator still knows that transaction as open.
    pub async fn abort_hanging_transaction(
        &self,
        topic: &str,
        partition: PartitionIndex,
        producer_id: u64,
    ) -> Result<(), AdminError> {
        let topic = topic.to_owned();
        let partition = partition.0;
        self.abort_in_partition(&api::AbortPartitionTransactionRequest {
            topic,
            partition,
            producer_id,
            force: false,
        })
        .await
    }

    /// Aborts an open transaction in one partition without asking the coordinators. **This can break atomicity:** the
    /// transaction may still commit in its other partitions.
    ///
    /// # Errors
    /// [`ErrorCode::InvalidTransactionState`] if the producer has no open transaction in the partition.
    pub async fn force_abort_transaction(
        &self,
        topic: &str,
        partition: PartitionIndex,
        producer_id: u64,
    ) -> Result<(), AdminError> {
        let topic = topic.to_owned();
        let partition = partition.0;
        self.abort_in_partition(&api::AbortPartitionTransactionRequest {
            topic,
            partition,
            producer_id,
            force: true,
        })
        .await
    }

    async fn abort_in_partition(
        &self,
        request: &api::AbortPartitionTransactionRequest,
    ) -> Result<(), AdminError> {
        let topic = &*request.topic;
        let partition = PartitionIndex(request.partition);
        let question = format!("abort a transaction in topic `{topic}` partition {partition}");
        self.request(
            &question,
            Recipient::Leader { topic, partition },
            |mut stub| async move { stub.abort_partition_transaction(request.clone()).await },
        )
        .await
        .map(drop)
    }

    /// Takes over a transactional id. With `resumes`, fails instead if another producer has taken it over.
    pub(crate) async fn init_transactions(
        &self,
        id: &Arc<TransactionalId>,
        resumes: Option<&TransactionOwner>,
    ) -> Result<TransactionOwner, AdminError> {
        let request = &api::InitTransactionsRequest {
            transactional_id: id.name.clone(),
            timeout_ms: id.timeout.as_millis().try_into().unwrap_or(u32::MAX),
            resumes: resumes.map(TransactionOwner::identity),
        };
        let question = format!("initialise transactional id {:?}", id.name);
        let asking = self.request(&question, Recipient::AnyBroker, |mut stub| async move {
            stub.init_transactions(request.clone()).await
        });
        TransactionOwner::of(id, &asking.await?)
    }

    /// Commits or aborts a transaction, and returns the identity for the next one.
    pub(crate) async fn end_transaction(
        &self,
        owner: &TransactionOwner,
        outcome: Outcome,
    ) -> Result<TransactionOwner, EndFailure> {
        let request = &api::EndTransactionRequest {
            transactional_id: owner.id.name.clone(),
            producer: Some(owner.identity()),
            commit: outcome == Outcome::Commit,
        };
        let verb = if request.commit { "commit" } else { "abort" };
        let question = format!("{verb} the transaction of {:?}", owner.id.name);

        // The number of attempts that are not known to have been rejected.
        let unresolved = &AtomicUsize::new(0);
        let asking = self.request(
            &question,
            Recipient::Coordinator(&owner.id.coordinator),
            |mut stub| async move {
                unresolved.fetch_add(1, Ordering::Relaxed);
                let answer = stub.end_transaction(request.clone()).await;
                let is_rejected = match &answer {
                    Ok(reply) => reply
                        .get_ref()
                        .error
                        .as_ref()
                        .is_some_and(|it| it.code() != api::ErrorCode::TimedOut),
                    Err(status) => crate::connection::final_refusal(status).is_some(),
                };

                unresolved.fetch_sub(is_rejected.into(), Ordering::Relaxed);
                answer
            },
        );

        let ended = asking
            .await
            .and_then(|reply| TransactionOwner::of(&owner.id, &reply));
        ended.map_err(|error| EndFailure {
            error,
            may_be_done: unresolved.load(Ordering::Relaxed) > 0,
        })
    }

    pub(super) async fn commit_in_transaction(
        &self,
        patience: Duration,
        question: &str,
        owner: &TransactionOwner,
        commit: api::CommitOffsetsRequest,
    ) -> Result<api::CommitOffsetsReply, AdminError> {
        let request = &api::CommitTransactionOffsetsRequest {
            transactional_id: owner.id.name.clone(),
            producer: Some(owner.identity()),
            commit: Some(commit),
        };
        let whom = Recipient::Coordinator(&owner.id.group_coordinator);
        self.request_within(patience, question, whom, |mut stub| async move {
            stub.commit_transaction_offsets(request.clone()).await
        })
        .await
    }
}
