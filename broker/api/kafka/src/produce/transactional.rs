//! Admits a produce request's transactional batches to their transaction, and submits them.
//!
//! This happens before the connection reads its next request, so that later batches cannot overtake these.

use super::{PendingPartition, ProduceParams, failed, send};
use crate::listener::ListenerState;
use raftline_coordinators::transactions::record::Participant;
use raftline_coordinators::transactions::types::TransactionError;
use raftline_kafka::error::ErrorCode;
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::transactions::Producer;
use raftline_services::partitions::{Append, Writable};
use raftline_services::transactions::{Refusal, TransactionVersion, TransactionalSender};
use raftline_shard::image::TopicImage;
use std::sync::Arc;

/// The first version of Produce whose clients know `TRANSACTION_ABORTABLE`.
const ABORTABLE_FROM: i16 = 11;
/// The first version of Produce that adds its partitions to the transaction.
const VERSION_TWO_FROM: i16 = 12;

/// A validated batch for a writable partition on this broker.
pub(super) struct ValidBatch {
    pub topic: Arc<TopicImage>,
    pub index: i32,
    /// The batch's position in its request.
    pub position: usize,
    pub record: PartitionRecord,
    pub append: Append,
}

impl ValidBatch {
    fn producer(&self) -> Option<Producer> {
        self.append.info.producer.map(|stamp| Producer {
            id: stamp.id,
            epoch: stamp.epoch,
        })
    }
}

/// Replaces every [`PendingPartition::Unverified`] among `waiting` with its submitted append or its error.
pub(super) async fn admit(
    listener: &ListenerState,
    terms: &ProduceParams,
    id: &str,
    waiting: Vec<&mut PendingPartition>,
) {
    let mut producer = None;
    let mut batches = Vec::new();
    for slot in waiting {
        let PendingPartition::Unverified(batch) = slot else {
            continue;
        };

        // This error remains in the slot only if the batch has another producer than the request's first one.
        let why = "all batches of a transactional request must have the same producer id and epoch";
        let mixed = PendingPartition::refused(batch.index, ErrorCode::InvalidRecord, why.into());
        if let PendingPartition::Unverified(batch) = std::mem::replace(slot, mixed)
            && *producer.get_or_insert(batch.producer()) == batch.producer()
        {
            batches.push((slot, batch));
        }
    }

    let Some(producer) = producer.flatten() else {
        return;
    };

    let version = if terms.version >= VERSION_TWO_FROM {
        TransactionVersion::Two
    } else {
        TransactionVersion::One
    };
    let participant = |batch: &ValidBatch| Participant {
        topic: batch.topic.name.clone(),
        partition: batch.index,
        group: batch.record.group,
    };

    let participants: Vec<Participant> = batches
        .iter()
        .map(|(_, batch)| participant(batch))
        .collect();
    let sender = TransactionalSender {
        id,
        producer,
        version,
    };
    let admitted = listener
        .broker
        .transactions
        .admit_batches(sender, &participants)
        .await;

    for ((slot, batch), admitted) in batches.into_iter().zip(admitted) {
        let ValidBatch {
            topic,
            index,
            position,
            record,
            append,
        } = *batch;

        *slot = match (admitted, Writable::of(&topic)) {
            (Ok(precondition), Ok(topic)) => {
                send(
                    listener,
                    terms,
                    (topic, index, position),
                    Append {
                        precondition,
                        ..append
                    },
                )
                .await
            }
            (Ok(_), Err(why)) => {
                PendingPartition::refused(index, ErrorCode::InvalidTopicException, why.to_string())
            }
            (Err(Refusal::Participant(error)), _) => {
                PendingPartition::Decided(Box::new(failed(listener, index, &record, &error)))
            }
            (Err(Refusal::Coordinator(error)), _) => PendingPartition::refused(
                index,
                error_code(error, terms.version),
                error.to_string(),
            ),
        };
    }
}

/// Returns the code for a coordinator's error. Producers do not expect the codes of coordinators in this response.
fn error_code(error: TransactionError, version: i16) -> ErrorCode {
    match error {
        _ if error.is_retriable() => ErrorCode::NotEnoughReplicas,
        TransactionError::Fenced => ErrorCode::InvalidProducerEpoch,
        TransactionError::InvalidState if version >= ABORTABLE_FROM => {
            ErrorCode::TransactionAbortable
        }
        _ => ErrorCode::from_code(error.code()).unwrap_or(ErrorCode::InvalidTxnState),
    }
}
