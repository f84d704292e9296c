//! Lists, describes and aborts transactions for operators and metrics.

use super::{Reach, TransactionCoordinators};
use crate::audit::{self, changes};
use crate::limits::TRANSACTION_REQUEST_TIMEOUT;
use crate::machines::router::Attempt;
use crate::partitions::OutReply;
use futures_util::future::BoxFuture;
use raftline_collections::Order;
use raftline_coordinators::consumer_groups::types::{
    GroupError, GroupRequest, GroupResponse, PendingProducer,
};
use raftline_coordinators::transactions::record::{Participant, Transaction, TransactionState};
use raftline_coordinators::transactions::types::{
    Operation, TransactionError, TransactionListing, TransactionRequest, TransactionResponse,
};
use raftline_machines::machine::{Freshness, MarkerWrite};
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::{Marker, Outcome, Producer, Serial};
use raftline_shard::controller::internal_topics::{GROUPS, is_internal};
use raftline_shard::types::{Event, FetchError, ProducerDescription, Reply};
use serde_json::json;
use std::time::Duration;

/// The state of one producer in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerSummary {
    pub producer: Producer,
    /// The sequence of the last record in the current epoch, if there is one.
    pub last_sequence: Option<u32>,
    /// The timestamp of the last batch or marker.
    pub last_timestamp: Timestamp,
    /// The coordinator epoch in the last marker, if there is one.
    pub coordinator_epoch: Option<u32>,
    /// The first offset of the open transaction, and the time since this replica learned of it. Pending offsets in
    /// `__consumer_offsets` hold no reader back, and are reported with offset 0.
    pub open: Option<(Offset, Duration)>,
}

impl TransactionCoordinators {
    /// Returns the state of a transactional id.
    ///
    /// # Errors
    /// `UnknownId`, or a retriable error.
    pub async fn describe(&self, id: &str, reach: Reach) -> Result<Transaction, TransactionError> {
        self.check_used()?;
        match self.ask(id, Operation::Describe, reach).await? {
            TransactionResponse::Described(transaction) => Ok(transaction),
            _ => Err(TransactionError::Unavailable),
        }
    }

    /// Lists the transactional ids in the given states, or in any state if none is given, sorted by id.
    ///
    /// # Errors
    /// Fails with a retriable error if a coordinator within reach does not answer.
    pub fn list(
        &self,
        states: Vec<TransactionState>,
        reach: Reach,
    ) -> BoxFuture<'_, Result<Vec<TransactionListing>, TransactionError>> {
        Box::pin(async move {
            let _building = self.descriptions.acquire().await;
            let request = TransactionRequest::List(states);
            let mut found = Vec::new();
            let deadline = self.links.clock.after(TRANSACTION_REQUEST_TIMEOUT);
            if self.topic().is_none() && self.links.view.may_lack_topics(self.links.own) {
                return Err(TransactionError::Loading);
            }

            for group in self.coordinator_groups() {
                let answer = match reach {
                    Reach::Local => self.ask_here(group, request.clone()).await,
                    Reach::Anywhere => self.deliver(group, &request, deadline).await,
                };

                match answer {
                    Ok(TransactionResponse::Listed(listed)) => found.extend(listed),
                    Err(TransactionError::NotCoordinator) if reach == Reach::Local => {}
                    Ok(_) => return Err(TransactionError::Unavailable),
                    Err(error) => return Err(error),
                }
            }

            found.order_by(|left, right| left.id.cmp(&right.id));
            Ok(found)
        })
    }

    /// Aborts an id's ongoing transaction through its coordinator, as a timeout would, and audits that. With
    /// `started`, only the transaction that began then is aborted.
    ///
    /// # Errors
    /// `UnknownId`, `InvalidState` if no transaction is ongoing, or a retriable error.
    pub async fn abort(
        &self,
        id: &str,
        started: Option<Timestamp>,
    ) -> Result<(), TransactionError> {
        self.check_used()?;
        let change = || {
            changes::one(
                "abort-transaction",
                format!("transactional-id:{id}"),
                json!({}),
            )
        };

        let aborting = async {
            self.ask(id, Operation::Abort { started }, Reach::Anywhere)
                .await
                .map(drop)
        };
        audit::recorded(change, aborting, audited_outcome).await
    }

    /// Aborts a producer's open transaction in one partition without its coordinator, and audits that. This is only for
    /// a hanging transaction: any other could still commit in its other partitions.
    ///
    /// # Errors
    /// `InvalidState` if the producer has no open transaction there, `Fenced` if it has another epoch, or a retriable
    /// error.
    pub fn abort_in_partition<'a>(
        &'a self,
        partition: &'a Participant,
        producer: Producer,
        coordinator_epoch: u32,
    ) -> BoxFuture<'a, Result<(), TransactionError>> {
        Box::pin(async move {
            if is_internal(&partition.topic) && partition.topic != GROUPS.name {
                return Err(TransactionError::InvalidState);
            }

            // A marker would take one of the source's offsets.
            let topic = self.cluster.topic(&partition.topic);
            if topic.is_some_and(|topic| topic.is_linked()) {
                return Err(TransactionError::InvalidState);
            }

            let marker = Marker {
                outcome: Outcome::Abort,
                serial: Serial::NONE,
                coordinator_epoch,
            };
            let call = partition.marker_call(MarkerWrite {
                producer,
                marker,
                raises_epoch: false,
            });

            let attempt = |_| async {
                match self.markers.send(call).await {
                    Err(error) if error.is_retriable() => Attempt::Elsewhere {
                        refusal: Err(error),
                        leader: None,
                    },
                    answer => Attempt::Decided(answer),
                }
            };

            let aborting = self
                .router
                .deliver(self.links.clock.after(TRANSACTION_REQUEST_TIMEOUT), attempt);
            let details =
                || json!({ "partition": partition.partition, "producer_id": producer.id.0 });
            let change = || {
                changes::one(
                    "abort-transaction",
                    format!("topic:{}", partition.topic),
                    details(),
                )
            };

            audit::recorded(change, aborting, audited_outcome).await
        })
    }

    /// Returns the producers of a partition that this broker leads.
    ///
    /// # Errors
    /// Returns the partition's error.
    pub async fn describe_producers(
        &self,
        topic: &str,
        group: GroupId,
    ) -> Result<Vec<ProducerSummary>, FetchError> {
        let producers = self.describe_replica_producers(topic, group).await?;
        match self.links.view.leader(group) {
            Some(known) if known.leader == Some(self.links.own) => Ok(producers),
            Some(known) => Err(FetchError::NotLeader {
                leader: known.leader,
                term: known.term,
            }),
            None => Err(FetchError::UnknownGroup),
        }
    }

    /// Returns the producers of a partition as this broker's replica knows them, even if it is a follower. A follower of
    /// `__consumer_offsets` has none, because only the group coordinator reports pending offsets.
    ///
    /// # Errors
    /// Returns the partition's error.
    pub async fn describe_replica_producers(
        &self,
        topic: &str,
        group: GroupId,
    ) -> Result<Vec<ProducerSummary>, FetchError> {
        let _building = self.descriptions.acquire().await;
        let now = self.links.clock.now();
        let described = match self
            .links
            .shards
            .ask(|request| Event::DescribeProducers { request, group })
            .await
        {
            Ok(OutReply::Shard(Reply::Producers(described))) => described?,
            Ok(_) | Err(_) => return Err(FetchError::Busy),
        };

        if topic != GROUPS.name {
            let summary = |it: ProducerDescription| ProducerSummary {
                producer: it.producer,
                last_sequence: it.last_sequence,
                last_timestamp: it.last_timestamp,
                coordinator_epoch: it.coordinator_epoch,
                open: it
                    .open
                    .map(|open| (open.start.offset, now.monotonic.since(open.since))),
            };
            return Ok(described.into_iter().map(summary).collect());
        }

        let summary = |PendingProducer {
                           producer, since, ..
                       }| {
            let age = Duration::from_millis(
                u64::try_from(now.wall.get().saturating_sub(since.get())).unwrap_or(0),
            );
            let open = Some((Offset::ZERO, age));

            ProducerSummary {
                producer,
                last_sequence: None,
                last_timestamp: since,
                coordinator_epoch: None,
                open,
            }
        };

        match self
            .groups
            .ask_one(group, GroupRequest::PendingProducers, Freshness::Local)
            .await
        {
            Ok(GroupResponse::PendingProducers(pending)) => {
                Ok(pending.into_iter().map(summary).collect())
            }
            Err(GroupError::NotCoordinator) if self.leader(group) != Some(self.links.own) => {
                Ok(Vec::new())
            }
            Err(GroupError::NotCoordinator) => Err(FetchError::UnknownGroup),
            Ok(_) | Err(_) => Err(FetchError::NotYet),
        }
    }

    /// Returns the numbers of transactional ids and of open transactions that this broker coordinates.
    pub async fn count(&self) -> (usize, usize) {
        let mut sums = (0, 0);
        for group in self.coordinator_groups() {
            if let Ok(TransactionResponse::Counted { ids, open }) =
                self.ask_here(group, TransactionRequest::Count).await
            {
                sums = (sums.0 + ids, sums.1 + open);
            }
        }
        sums
    }

    pub(super) fn coordinator_groups(&self) -> Vec<GroupId> {
        self.topic()
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|partition| partition.group)
            .collect()
    }

    /// Fails if no client has ever used a transactional id.
    fn check_used(&self) -> Result<(), TransactionError> {
        let is_unused = self.topic().is_none() && !self.links.view.may_lack_topics(self.links.own);
        if is_unused {
            Err(TransactionError::UnknownId)
        } else {
            Ok(())
        }
    }
}

fn audited_outcome(result: &Result<(), TransactionError>) -> audit::Outcome {
    match result {
        Ok(()) => audit::Outcome::Done,
        Err(error) if error.is_retriable() => audit::Outcome::Unknown,
        Err(_) => audit::Outcome::Failed,
    }
}
