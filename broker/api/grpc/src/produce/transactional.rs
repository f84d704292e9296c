//! Admits the transactional batches of a produce stream to their transactions, and submits them.
//!
//! Admission can take a round trip to the transaction coordinator. Each batch therefore waits in its own task, so that
//! the stream's other partitions continue. The tasks of one partition run in the order of their requests.

use super::{ProduceReader, ReplyResult};
use crate::errors::{self, PartitionName};
use crate::limits::PRODUCE_IN_FLIGHT_MAX;
use futures_util::FutureExt as _;
use raftline_coordinators::transactions::limits::ID_BYTES_MAX;
use raftline_coordinators::transactions::record::Participant;
use raftline_coordinators::transactions::types::TransactionError;
use raftline_proto::api::{Error, ErrorCode, ProduceReply};
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::GroupId;
use raftline_proto::transactions::{BatchRole, Producer};
use raftline_services::broker::Broker;
use raftline_services::partitions::{Append, ReplySink, Writable};
use raftline_services::transactions::{Refusal, TransactionVersion, TransactionalSender};
use raftline_shard::image::TopicImage;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

/// A validated transactional batch that is not yet admitted to its transaction.
pub(super) struct TransactionalAppend {
    /// The transactional id, on which the client has the `Write` permission.
    pub id: String,
    pub producer: Producer,
    pub topic: Arc<TopicImage>,
    pub partition: u32,
    pub append: Append,
    pub sink: ReplySink,
}

/// For each partition, a channel that closes once the stream's last transactional batch is submitted or rejected.
#[derive(Default)]
pub(super) struct Admissions(HashMap<GroupId, oneshot::Receiver<()>>);

impl Admissions {
    /// Waits until a plain batch can be submitted without overtaking a transactional one.
    pub async fn wait_for(&mut self, group: GroupId) {
        if !self.0.is_empty()
            && let Some(earlier) = self.0.remove(&group)
        {
            let _closed = earlier.await;
        }
    }

    /// Queues a batch. Returns the channel of its predecessor, and the guard for which its successor waits.
    fn enter(&mut self, group: GroupId) -> (Option<oneshot::Receiver<()>>, oneshot::Sender<()>) {
        if self.0.len() >= 2 * PRODUCE_IN_FLIGHT_MAX {
            self.0
                .retain(|_, done| done.try_recv() == Err(TryRecvError::Empty));
        }
        let (guard, done) = oneshot::channel();
        (self.0.insert(group, done), guard)
    }
}

/// Returns the producer of a transactional batch, or `None` for a plain batch.
///
/// # Errors
/// Fails unless the request has a transactional id exactly if its batch is transactional. Also fails if
/// the id is too long.
pub(super) fn producer(
    place: PartitionName<'_>,
    info: &BatchInfo,
    id: &str,
) -> Result<Option<Producer>, Error> {
    let cause = match (info.role == BatchRole::Plain, id.is_empty(), info.producer) {
        (true, true, _) => return Ok(None),
        // A waiting batch keeps its id in memory, where no budget counts it.
        _ if id.len() > ID_BYTES_MAX => {
            return Err(errors::transaction(id, TransactionError::InvalidId));
        }
        (false, false, Some(stamp)) => {
            return Ok(Some(Producer {
                id: stamp.id,
                epoch: stamp.epoch,
            }));
        }
        (true, false, _) => {
            "the request has a transactional id, but the batch is not transactional. Set the batch's \
             transactional flag, or omit the id"
        }
        (false, true, _) => {
            "the batch is transactional, but the request has no transactional id. Add the id to the request"
        }
        (false, false, None) => {
            "the batch is transactional, but has no producer id. Set one in its header"
        }
    };

    Err(errors::error(
        ErrorCode::InvalidBatch,
        format!("the batch for {place} was rejected, because {cause}"),
    ))
}

impl ProduceReader {
    /// Starts the task that admits and submits the batch of the request in flight with this `tag`.
    pub(super) fn spawn_admission(&mut self, tag: u64, batch: TransactionalAppend) {
        let (earlier, guard) = self.admissions.enter(batch.append.group);
        let broker = Arc::clone(&self.broker);
        let refused = self.refused.clone();
        let requests = Arc::clone(&self.in_flight_requests);

        tokio::spawn(
            async move {
                if let Some(earlier) = earlier {
                    let _closed = earlier.await;
                }

                if refused.is_closed() {
                    return;
                }
                let Err(error) = admit_and_submit(&broker, batch).await else {
                    return;
                };

                drop(guard);

                // The request keeps its permits until its reply is queued, which bounds the number of these tasks.
                let Some(request) = requests.lock().remove(&tag) else {
                    return;
                };

                request.held.1.count_error();
                let reply = ProduceReply {
                    correlation_id: request.correlation_id,
                    result: Some(ReplyResult::Error(error)),
                };
                drop(refused.send(Ok(reply)).await);
                drop(request);
            }
            .boxed(),
        );
    }
}

async fn admit_and_submit(broker: &Broker, batch: TransactionalAppend) -> Result<(), Error> {
    let TransactionalAppend {
        id,
        producer,
        topic,
        partition,
        append,
        sink,
    } = batch;

    let sender = TransactionalSender {
        id: &id,
        producer,
        version: TransactionVersion::Two,
    };
    let participant = Participant {
        topic: topic.name.clone(),
        partition: partition.cast_signed(),
        group: append.group,
    };

    let admitted = broker
        .transactions
        .admit_batches(sender, &[participant])
        .await
        .pop();
    let precondition = admitted
        .ok_or_else(errors::busy)?
        .map_err(|refusal| match refusal {
            Refusal::Participant(error) => errors::produce(
                PartitionName {
                    topic: &topic.name,
                    partition,
                },
                &error,
            ),
            // Whatever the coordinator has done, the batch was not appended.
            Refusal::Coordinator(error) if error.is_retriable() => Error {
                code: ErrorCode::Busy.into(),
                ..errors::transaction(&id, error)
            },
            Refusal::Coordinator(error) => errors::transaction(&id, error),
        })?;

    let writable = Writable::of(&topic).map_err(errors::read_only)?;
    let append = Append {
        precondition,
        ..append
    };

    broker
        .partitions
        .append(writable, append, sink)
        .await
        .map_err(|_| errors::stopping())
}
