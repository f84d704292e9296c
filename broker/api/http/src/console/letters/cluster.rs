//! Runs the requests of a redrive inside the broker, with the permissions that the CLI would need for them.

use super::logs::{LogReader, Logs};
use crate::console::{Viewer, shares, unavailable};
use crate::json::HttpError;
use crate::limits::{
    REDRIVE_BATCH_BYTES, REDRIVE_RETRIES_MAX, REDRIVE_RETRY_PAUSE, REDRIVE_TIMEOUT_MS,
};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use raftline_admin::inspection::writes::{WriteFailure, WriteOutcome};
use raftline_config::security::AclMode;
use raftline_coordinators::transactions::types::{Operation as TransactionStep, TransactionError};
use raftline_proto::access::{Operation, QuotaKind, Resource};
use raftline_proto::batch::{Builder, Codec, Header};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::Offset;
use raftline_proto::shares::Code;
use raftline_proto::transactions::{Isolation, Outcome, Producer};
use raftline_redrive::{AclListing, Cluster, ConsumedRecord, Obstacle, Record, TopicPartition};
use raftline_services::batches::scan::ScanBudget;
use raftline_services::batches::{BatchRefusal, OVER_BUDGET, SCHEMAS_UNDECIDED};
use raftline_services::inquiry::Inquiry;
use raftline_services::partitions::Writable;
use raftline_services::transactions::{NoCoordinator, Reach};
use raftline_shard::image::access::UserGroups;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::ops::Range;

pub(super) struct ViewerCluster {
    pub logs: Logs,
    transactional_id: String,
    producer: Producer,
}

impl ViewerCluster {
    /// Takes over a transactional id, which fences an earlier redrive. The caller has checked the permission.
    pub async fn new(logs: Logs, transactional_id: String) -> Result<Self, HttpError> {
        let found = logs
            .viewer
            .broker
            .transactions
            .find(&transactional_id)
            .await;
        found.map_err(|error| match error {
            NoCoordinator::NotYet(why) => unavailable(why),
            NoCoordinator::Unsupported(why) => HttpError::unprocessable(422, why),
        })?;

        let init = TransactionStep::Init {
            timeout_ms: REDRIVE_TIMEOUT_MS,
            resumes: None,
        };
        let producer = ask(&logs.viewer, &transactional_id, init).await?;
        Ok(Self {
            logs,
            transactional_id,
            producer,
        })
    }

    /// Encodes one partition's records. Each transaction has its own epoch, so its sequences start at 0.
    fn encode(&self, records: &[Record]) -> Result<Vec<Bytes>, HttpError> {
        let now = self.logs.viewer.broker.clock.now().wall;
        let start_batch = |base_sequence| {
            let mut builder = Builder::new(Codec::None);
            builder.set_transactional();
            builder.set_producer(ProducerBatch {
                id: self.producer.id,
                epoch: self.producer.epoch,
                base_sequence,
            });
            builder
        };

        let mut batches = Vec::new();
        let mut builder = start_batch(0);
        for (sequence, record) in (0..).zip(records) {
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            let headers: Vec<_> = record
                .headers
                .iter()
                .map(|it| Header {
                    name: it.name.as_bytes(),
                    value: it.value.as_deref(),
                })
                .collect();

            let bytes = builder.batch_bytes() + Builder::record_bytes_max(key, value, &headers);
            if !builder.is_empty() && bytes > REDRIVE_BATCH_BYTES {
                batches.push(builder.build());
                builder = start_batch(sequence);
            }
            builder.push(now, key, value, &headers).map_err(rejected)?;
        }

        batches.push(builder.build());
        Ok(batches)
    }

    /// Applies the checks and the quota of a produce request.
    async fn admit(&self, partition: &TopicPartition, batch: &Bytes) -> Result<(), HttpError> {
        let Viewer {
            broker, context, ..
        } = &self.logs.viewer;
        let (topic, _) = self.logs.require(Operation::Write, partition)?;
        let writable = Writable::of(topic).map_err(rejected)?;

        let delay = broker
            .admission
            .charge(context, QuotaKind::Produce, batch.len());
        broker.admission.throttle(delay).await;

        let mut budget = ScanBudget::new(context);
        match broker.batches.check(writable, batch, &mut budget).await {
            Ok(_) => Ok(()),
            Err(BatchRefusal::Invalid(why)) => Err(rejected(why)),
            Err(BatchRefusal::Undecided) => Err(unavailable(SCHEMAS_UNDECIDED)),
            Err(BatchRefusal::OverBudget) => Err(unavailable(OVER_BUDGET)),
        }
    }

    async fn append(&self, partition: &TopicPartition, batch: &Bytes) -> Result<(), HttpError> {
        let (topic, record) = self.logs.require(Operation::Write, partition)?;
        let leader = self.logs.leader(record)?;
        let inquiry = Inquiry::AppendInTransaction {
            topic: topic.name.clone(),
            group: record.group.0,
            batch: STANDARD.encode(batch),
            transactional_id: self.transactional_id.clone(),
        };

        let forwarder = &self.logs.viewer.broker.forwarder;
        match forwarder.inquire::<WriteOutcome>(leader, inquiry).await {
            Ok((Ok(_), _)) => Ok(()),
            Ok((Err(WriteFailure::Rejected(why)), _)) => Err(rejected(why)),
            Ok((Err(WriteFailure::Unknown), _)) | Err(_) => Err(unavailable(format!(
                "the leader of {partition} did not confirm the records: try again"
            ))),
        }
    }

    async fn end(&mut self, outcome: Outcome) -> Result<(), HttpError> {
        let end = TransactionStep::End {
            producer: self.producer,
            outcome,
            raises_epoch: true,
        };
        self.producer = ask(&self.logs.viewer, &self.transactional_id, end).await?;
        Ok(())
    }
}

impl Cluster for ViewerCluster {
    type Error = HttpError;
    type Reader = LogReader;

    async fn offsets(
        &self,
        partition: &TopicPartition,
    ) -> Result<Option<Range<Offset>>, HttpError> {
        self.logs
            .viewer
            .require(Operation::Describe, Resource::topic(&partition.topic))?;
        let Some((_, record)) = self.logs.find(partition) else {
            return Ok(None);
        };

        self.logs
            .offsets(record, Isolation::ReadUncommitted)
            .await
            .map(Some)
    }

    async fn topic_id(&self, topic: &str) -> Result<Option<String>, HttpError> {
        let Logs { viewer, image, .. } = &self.logs;
        viewer.require(Operation::Describe, Resource::topic(topic))?;
        Ok(image.topics.named(topic).map(|it| it.id.to_string()))
    }

    fn reader(&self, partition: &TopicPartition, offsets: Range<Offset>) -> LogReader {
        LogReader::new(partition, offsets)
    }

    async fn next(&self, reader: &mut LogReader) -> Result<Option<ConsumedRecord>, HttpError> {
        self.logs.next(reader).await
    }

    async fn acls(&self) -> Result<AclListing, HttpError> {
        let Logs { viewer, image, .. } = &self.logs;

        Ok(if viewer.broker.security.config.acls != AclMode::Enforce {
            AclListing::NotEnforced
        } else if viewer.may(Operation::Describe, Resource::CLUSTER) {
            AclListing::Enforced(image.access.acls.iter().cloned().collect())
        } else {
            AclListing::Denied
        })
    }

    async fn allows(
        &self,
        (principal, address): (&str, Option<IpAddr>),
        operation: Operation,
        topic: &str,
    ) -> Result<bool, HttpError> {
        let admission = &self.logs.viewer.broker.admission;
        let acls = &self.logs.image.access.acls;
        let client = (principal, &UserGroups::default(), address);

        Ok(admission
            .evaluate_acls(acls, client, operation, Resource::topic(topic))
            .allows())
    }

    async fn dead_letter_topic(&self, group: &str) -> Result<Option<String>, HttpError> {
        Ok(shares::dead_letter_topic(&self.logs.viewer, group))
    }

    async fn reads(&self, group: &str, topic: &str) -> Result<Option<bool>, HttpError> {
        let Logs { viewer, image, .. } = &self.logs;
        if !viewer.may(Operation::Describe, Resource::group(group)) {
            return Ok(Some(false));
        }

        let description = match Box::pin(viewer.broker.shares.describe(group)).await {
            Err(failure) if failure.code() == Code::GroupIdNotFound => return Ok(None),
            described => described.map_err(shares::refusal)?,
        };

        let id = image.topics.named(topic).map(|it| it.id);
        let mut partitions = description.partitions.iter().filter_map(|it| it.partition);
        Ok(Some(partitions.any(|it| Some(it.topic()) == id)))
    }

    async fn commit(&mut self, records: Vec<Record>) -> Result<(), HttpError> {
        let mut by_partition = BTreeMap::<TopicPartition, Vec<Record>>::new();
        for record in records {
            by_partition
                .entry(TopicPartition::new(record.topic.clone(), record.partition))
                .or_default()
                .push(record);
        }

        // Most groups also receive aborted records, so nothing is appended before every batch has passed its checks.
        let mut batches = Vec::new();
        for (partition, records) in by_partition {
            for batch in self.encode(&records)? {
                Box::pin(self.admit(&partition, &batch)).await?;
                batches.push((partition.clone(), batch));
            }
        }

        for (partition, batch) in batches {
            let appended = Box::pin(self.append(&partition, &batch)).await;
            if appended.is_err() {
                // If this fails too, the timeout or the next redrive aborts the transaction.
                drop(self.end(Outcome::Abort).await);
                return appended;
            }
        }

        self.end(Outcome::Commit).await
    }

    /// The user skips a letter by not choosing it.
    fn skips(&self, _: &TopicPartition, _: Offset, _: &Obstacle) -> bool {
        false
    }
}

/// Sends a request to the transaction coordinator, and repeats it while an earlier transaction is being completed.
async fn ask(viewer: &Viewer, id: &str, step: TransactionStep) -> Result<Producer, HttpError> {
    let transactions = &viewer.broker.transactions;

    for _ in 0..REDRIVE_RETRIES_MAX {
        match Box::pin(transactions.ask_owner(id, step.clone(), Reach::Anywhere)).await {
            Err(TransactionError::Concurrent) => tokio::time::sleep(REDRIVE_RETRY_PAUSE).await,
            Err(TransactionError::Fenced) => {
                return Err(unavailable(
                    "another redrive of this topic has taken over: try again",
                ));
            }
            answer => return answer.map_err(|error| unavailable(error.message())),
        }
    }

    Err(unavailable(TransactionError::Concurrent.message()))
}

fn rejected(why: impl Display) -> HttpError {
    HttpError::unprocessable(422, format!("a record was rejected: {why}"))
}
