//! Appends and deletes records for the console of any broker. A browser cannot be redirected to a partition's leader
//! as a Kafka client can, so the broker that authorised the request forwards it.

use super::Inspection;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::FutureExt as _;
use raftline_coordinators::transactions::record::Participant;
use raftline_proto::batch;
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{GroupId, Offset};
use raftline_proto::transactions::Producer;
use raftline_services::limits::FORWARD_TIMEOUT;
use raftline_services::partitions::{Append, ReplySink, Writable, produced};
use raftline_services::request::Arrival;
use raftline_services::transactions::{Refusal, TransactionVersion, TransactionalSender};
use raftline_shard::image::TopicImage;
use raftline_shard::types::{DeleteError, DeleteUpTo, Durability, Precondition, ProduceError};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use tokio::sync::oneshot;

/// The reason why a forwarded write failed. The names are part of the protocol between brokers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum WriteFailure {
    /// Nothing was changed, for this reason.
    Rejected(String),
    /// The change may or may not have happened.
    Unknown,
}

/// The offset of the appended record, or the new log start offset.
pub type WriteOutcome = Result<u64, WriteFailure>;

impl Inspection {
    /// Appends a batch, given in base64, that the sender has validated against the topic's configs.
    pub(super) async fn append_here(
        &self,
        topic: &str,
        group: GroupId,
        batch: &str,
        transactional_id: Option<&str>,
    ) -> WriteOutcome {
        let topic = self.topic_with(topic, group)?;
        let writable = Writable::of(&topic).map_err(rejected)?;
        let bytes = Bytes::from(STANDARD.decode(batch).map_err(rejected)?);
        let info = batch::validate(&bytes).map_err(rejected)?;
        let precondition = match transactional_id {
            Some(id) => self.join_transaction(id, &topic, group, &info).await?,
            None => Precondition::None,
        };

        let append = Append {
            group,
            info,
            bytes,
            precondition,
            durability: Durability::Quorum,
            arrival: Arrival {
                at: self.broker.clock.monotonic(),
                trace: None,
            },
            deadline: self.broker.clock.after(FORWARD_TIMEOUT / 2),
        };

        let (sender, reply) = oneshot::channel();
        self.broker
            .partitions
            .append(writable, append, ReplySink::One(sender))
            .await
            .map_err(|_| rejected(BUSY))?;

        match produced(reply.await.map_err(|_| WriteFailure::Unknown)?) {
            Ok(done) => Ok(done.base_offset.0),
            Err(ProduceError::UnknownGroup | ProduceError::NotLeader { .. }) => {
                Err(rejected(MOVED))
            }
            Err(ProduceError::Busy) => Err(rejected(BUSY)),
            Err(ProduceError::StaleMetadata) => Err(rejected(STALE_METADATA)),
            Err(ProduceError::DiskFull { .. }) => Err(rejected("the leader's disk is full")),
            Err(ProduceError::TooLarge {
                batch_bytes,
                bytes_max,
            }) => Err(rejected(format!(
                "the record has {batch_bytes} bytes, but the topic's max.message.bytes is {bytes_max}"
            ))),
            Err(_) => Err(WriteFailure::Unknown),
        }
    }

    /// Deletes the records below an offset in several partitions concurrently. The sender audits the deletions.
    pub(super) async fn delete_here(
        self: &Arc<Self>,
        topic: &str,
        ends: Vec<(u64, u64)>,
    ) -> Vec<WriteOutcome> {
        // A spawned task has no client, so the deletion is not audited a second time in the name of the sender.
        let spawn = |(group, up_to)| {
            let inspection = Arc::clone(self);
            let topic = topic.to_owned();
            tokio::spawn(
                async move {
                    inspection
                        .delete_one(&topic, GroupId(group), Offset(up_to))
                        .await
                }
                .boxed(),
            )
        };
        let tasks: Vec<_> = ends.into_iter().map(spawn).collect();

        let mut outcomes = Vec::new();
        for task in tasks {
            outcomes.push(task.await.unwrap_or(Err(WriteFailure::Unknown)));
        }
        outcomes
    }

    async fn delete_one(&self, topic: &str, group: GroupId, up_to: Offset) -> WriteOutcome {
        let topic = self.topic_with(topic, group)?;
        let deadline = self.broker.clock.after(FORWARD_TIMEOUT / 2);
        let writable = Writable::of(&topic).map_err(rejected)?;
        let deleted = self
            .broker
            .partitions
            .delete_records(writable, group, DeleteUpTo::Offset(up_to), deadline)
            .await;

        deleted.unwrap_or(Err(DeleteError::Busy)).map(|start| start.0).map_err(|why| match why {
            DeleteError::UnknownGroup | DeleteError::NotLeader { .. } => rejected(MOVED),
            DeleteError::OffsetOutOfRange { high_watermark, .. } => {
                rejected(format!("the partition ends at offset {high_watermark}, before offset {up_to}"))
            }
            DeleteError::CompactedOnly => rejected(
                "the topic's cleanup.policy is `compact`, which does not allow deleting records. Change it \
                 to `compact,delete` first",
            ),
            DeleteError::Busy | DeleteError::Stopping => rejected(BUSY),
            DeleteError::StaleMetadata => rejected(STALE_METADATA),
            DeleteError::LeadershipLost { .. } | DeleteError::TimedOut => WriteFailure::Unknown,
        })
    }

    /// Adds a partition to the transaction of a batch's producer, and returns the precondition for the append.
    async fn join_transaction(
        &self,
        id: &str,
        topic: &TopicImage,
        group: GroupId,
        info: &BatchInfo,
    ) -> Result<Precondition, WriteFailure> {
        let stamp = info
            .producer
            .ok_or_else(|| rejected("the batch has no producer id"))?;
        let sender = TransactionalSender {
            id,
            producer: Producer {
                id: stamp.id,
                epoch: stamp.epoch,
            },
            version: TransactionVersion::Two,
        };

        let (partition, _) = (0..)
            .zip(&topic.partitions)
            .find(|(_, it)| it.group == group)
            .ok_or_else(|| rejected(MOVED))?;
        let participant = Participant {
            topic: topic.name.clone(),
            partition,
            group,
        };

        let mut admitted = self
            .broker
            .transactions
            .admit_batches(sender, &[participant])
            .await;
        match admitted.pop() {
            Some(Ok(precondition)) => Ok(precondition),
            Some(Err(Refusal::Coordinator(error))) => Err(rejected(error)),
            Some(Err(Refusal::Participant(_))) | None => Err(rejected(
                "the partition could not join the transaction. Try again",
            )),
        }
    }

    /// Looks up a topic, and checks that it was not recreated since the sender chose the Raft group.
    fn topic_with(&self, name: &str, group: GroupId) -> Result<Arc<TopicImage>, WriteFailure> {
        let topic = self.broker.view.image().topics.named(name).cloned();
        topic
            .filter(|it| it.partitions.iter().any(|it| it.group == group))
            .ok_or_else(|| rejected(MOVED))
    }
}

fn rejected(why: impl ToString) -> WriteFailure {
    WriteFailure::Rejected(why.to_string())
}

const MOVED: &str = "the partition's leader has changed. Try again";
const STALE_METADATA: &str = "the leader has not received current metadata since its start";
const BUSY: &str = "the partition's leader is overloaded or stopping. Try again";
