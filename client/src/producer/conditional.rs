//! Conditional appends, which bypass the producer's queues: each is one batch in one request.

use super::batch::{OpenBatch, ProducerIdentity, SealedBatch};
use super::{Producer, check_size};
use crate::admin::{Admin, AppendAttempts};
use crate::clock;
use crate::config::Idempotence;
use crate::error::{AdminError, ErrorCode, Outcome, SendError, cause_only};
use crate::record::{Delivery, Record, TopicPartition};
use parking_lot::Mutex;
use raftline_proto::api;
use raftline_proto::ids::{NodeId, Offset, Term};
use std::collections::HashMap;
use std::sync::atomic::Ordering;

/// An error from [`Producer::append_at`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The partition does not end at the expected offset. Nothing was stored.
    #[error(
        "nothing was appended to {partition}, because its next offset is {actual}, not {expected}: read the newer \
         records, then try again"
    )]
    UnexpectedOffset {
        partition: TopicPartition,
        expected: Offset,
        /// The offset that the next record would get. Records below it may not be committed yet.
        actual: Offset,
    },
    /// The records may be stored at the expected offset, now or later. They are never stored elsewhere.
    #[error(
        "the records may or may not have been appended to {partition}. If the partition still \
         exists, check whether they are stored at offset {expected}. Cause: {}",
        cause_only(last_failure)
    )]
    OutcomeUnknown {
        partition: TopicPartition,
        expected: Offset,
        /// Why the last attempt failed.
        last_failure: String,
    },
    /// The records do not form one batch for the partition. Nothing was sent.
    #[error("nothing was appended to {partition}, because {reason}")]
    InvalidBatch {
        partition: TopicPartition,
        reason: String,
    },
    /// The topic does not exist, a record is too large, or the producer is closed. Nothing was sent.
    #[error(transparent)]
    Send(#[from] SendError),
    /// The broker rejected the records, or the partition had no leader in time. Nothing was stored.
    #[error("nothing was appended. Cause: {0}")]
    Request(#[from] AdminError),
}

impl AppendError {
    /// Returns whether the records may have been stored.
    #[must_use]
    pub const fn outcome(&self) -> Outcome {
        match self {
            Self::OutcomeUnknown { .. } => Outcome::Unknown,
            Self::UnexpectedOffset { .. }
            | Self::InvalidBatch { .. }
            | Self::Send(_)
            | Self::Request(_) => Outcome::NotStored,
        }
    }
}

/// For each partition, a producer id that no append is using, and its next sequence number. An append removes the
/// entry, and puts it back only if its outcome is known.
pub(super) type IdleIdentities = Mutex<HashMap<TopicPartition, (ProducerIdentity, u32)>>;

impl Producer {
    /// Appends records atomically, but only if the first one gets the offset `expected`. Of several writers that have
    /// read a partition up to the same offset, only one succeeds. Returns the delivery of the first record, once a
    /// majority has fsynced them all.
    ///
    /// The call retries for [`ProducerConfig::delivery_timeout`](crate::ProducerConfig::delivery_timeout). An idempotent
    /// producer recognises its own earlier attempt, and succeeds. The records are not ordered with those of
    /// [`Producer::send`], and the producer's interceptors do not see them.
    ///
    /// ```no_run
    /// # async fn example(producer: raftline_client::Producer) -> Result<(), raftline_client::AppendError> {
    /// use raftline_client::{AppendError, Offset, PartitionIndex, Record, TopicPartition};
    ///
    /// let account = TopicPartition::new("account-7", PartitionIndex(0));
    /// match producer.append_at(&account, Offset(12), [Record::to("account-7").value("withdrew 5")]).await {
    ///     Err(AppendError::UnexpectedOffset { actual, .. }) => println!("read up to {actual}, and decide again"),
    ///     stored => println!("stored at {}", stored?.offset),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// After [`AppendError::OutcomeUnknown`], or if the call is cancelled, the records may be stored. Calling again with
    /// the same offset never stores them twice, but its [`AppendError::UnexpectedOffset`] may be due to the first call.
    pub async fn append_at(
        &self,
        partition: &TopicPartition,
        expected: Offset,
        records: impl IntoIterator<Item = Record>,
    ) -> Result<Delivery, AppendError> {
        let shared = &self.handle.shared;
        let admin = Admin::new(self.handle.cluster.clone());
        let mut batch = self
            .batch_for(partition, records.into_iter().collect())
            .await?;
        let mut identity = shared.idle_identities.lock().remove(partition);

        if identity.is_none() && shared.config.idempotence == Idempotence::On {
            let granted = ProducerIdentity::of(&admin.init_producer().await?);
            let invalid = |reason| AppendError::InvalidBatch {
                partition: partition.clone(),
                reason,
            };
            identity = Some((granted.map_err(invalid)?, 0));
        }

        if let Some((identity, sequence)) = identity {
            batch.stamp(identity, sequence);
        }

        let produce = api::ProduceRequest {
            topic: partition.topic.to_string(),
            partition: partition.partition.0,
            batch: batch.bytes(),
            ..api::ProduceRequest::default()
        };
        let request = api::ProduceAtRequest {
            produce: Some(produce),
            expected_offset: expected.get(),
        };

        let attempts = Mutex::default();
        let answer = admin
            .produce_at(
                shared.config.delivery_timeout,
                partition,
                &request,
                &attempts,
            )
            .await;

        let AppendAttempts {
            undecided,
            next_offset,
        } = attempts.into_inner();
        let partition = partition.clone();
        let keep_identity = |records: u32| {
            let next = identity.map(|(identity, sequence)| (identity, sequence + records));
            // An id is replaced before its sequence numbers would wrap around.
            let next = next.filter(|(_, sequence)| *sequence < SEQUENCE_MAX);
            shared
                .idle_identities
                .lock()
                .extend(next.map(|next| (partition.clone(), next)));
        };

        match (answer, next_offset) {
            (Ok(reply), _) => {
                keep_identity(batch.record_count());
                let produced = reply.produced.unwrap_or_default();
                Ok(Delivery {
                    partition: partition.partition,
                    offset: Offset(produced.base_offset),
                    term: Term(produced.term),
                    durable_on: produced.durable_on.into_iter().map(NodeId).collect(),
                    duplicate: produced.duplicate,
                })
            }
            // Even a failed condition proves nothing here: it may come from a deposed leader, which lacks the batch.
            (Err(error), _) if undecided > 0 => Err(AppendError::OutcomeUnknown {
                partition,
                expected,
                last_failure: last_failure(error),
            }),
            (Err(_), Some(actual)) => {
                keep_identity(0);
                Err(AppendError::UnexpectedOffset {
                    partition,
                    expected,
                    actual: Offset(actual),
                })
            }
            (Err(mut error), None) => {
                if let AdminError::TimedOut { may_be_done, .. } = &mut error {
                    *may_be_done = false;
                }
                Err(error.into())
            }
        }
    }

    async fn batch_for(
        &self,
        partition: &TopicPartition,
        records: Vec<Record>,
    ) -> Result<SealedBatch, AppendError> {
        let shared = &self.handle.shared;
        let invalid = |reason: String| AppendError::InvalidBatch {
            partition: partition.clone(),
            reason,
        };

        if shared.closed.load(Ordering::Acquire) {
            return Err(SendError::Closed.into());
        } else if records.is_empty() {
            return Err(invalid("an append needs at least one record".into()));
        }

        let bytes_max = self.find_topic(&partition.topic).await?.message_bytes_max;
        let mut batch =
            OpenBatch::new(shared.config.compression).at_level(shared.config.compression_level);
        let now = clock::wall();

        for record in &records {
            if record.topic != partition.topic
                || record.partition.is_some_and(|it| it != partition.partition)
            {
                return Err(invalid(
                    "one of the records is addressed to a different topic or partition".into(),
                ));
            }

            let record_bytes = check_size(record, bytes_max)?;
            if !batch.fits(record_bytes, bytes_max)
                || batch
                    .push(record, record.timestamp.unwrap_or(now))
                    .is_none()
            {
                return Err(invalid(format!(
                    "the records do not fit into one batch of {bytes_max} bytes: append fewer, or raise the topic's \
                     max.message.bytes"
                )));
            }
        }

        Ok(batch.close())
    }
}

fn last_failure(error: AdminError) -> String {
    match error {
        AdminError::TimedOut { last_failure, .. } => last_failure,
        gone if gone.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
            PARTITION_GONE.to_owned()
        }
        other => {
            format!("an earlier attempt was not confirmed. Only its retry was rejected: {other}")
        }
    }
}

const PARTITION_GONE: &str = "the append was not confirmed, and the partition has since disappeared, \
    probably because its topic was deleted. Check with `raftline topic list`";

const SEQUENCE_MAX: u32 = 1 << 30;
