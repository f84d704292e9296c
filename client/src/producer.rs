//! The producer. This file has the public type, whose `send` returns a [`ticket`]: a future for the record's result.
//! Records accumulate into a [`batch`] in their partition's [`queue`]. Each partition has a [`lane`], the state machine
//! that orders and retries its batches. The [`sender`] task writes the batches to a gRPC [`stream`].

mod backlog;
mod batch;
mod conditional;
mod lane;
mod producer_id;
mod queue;
mod sender;
mod stalls;
mod stream;
mod ticket;

pub(crate) use batch::{OpenBatch, record_bytes_max};
pub use conditional::AppendError;
pub use ticket::Ticket;

use crate::clock;
use crate::cluster::{Backoff, Cluster, TopicView, View, time_left};
use crate::config::{MissingTopic, ProducerConfig};
use crate::error::{Attempts, DeliveryError, ErrorCode, SendError};
use crate::limits::{BATCHES_IN_FLIGHT_MAX, RECORD_OVERHEAD_BYTES};
use crate::partitioner::{StickyPartitioner, partition_of_key};
use crate::record::Record;
use futures_util::FutureExt as _;
use parking_lot::{Mutex, RwLock};
use queue::{PushParams, Queue, Wake};
use raftline_proto::ids::{PartitionIndex, ProducerId};
use raftline_proto::limits::{BATCH_BYTES_MAX, RECORD_HEADERS_MAX};
use sender::{Event, Sender};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};

/// A handle that sends records. Cheap to clone; all clones share batches, ordering and limits.
///
/// With [`crate::Idempotence::On`] (the default), each partition stores its records exactly once and in the order of the
/// [`Producer::send`] calls, across leader changes and reconnects. After the last clone is dropped, queued records are still
/// delivered while the runtime lives. [`Producer::close`] waits for them.
///
/// ```no_run
/// # async fn example(client: raftline_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::{Compression, Durability, ProducerConfig, Record};
///
/// let producer = client.producer(ProducerConfig::default().compression(Compression::Lz4));
/// let mut tickets = Vec::new();
/// for number in 0..1000 {
///     // Waits only while more than `in_flight_bytes` are under way.
///     tickets.push(producer.send(Record::to("readings").key("sensor-1").value(number.to_string())).await?);
/// }
/// for ticket in tickets {
///     let delivery = ticket.await?;
///     println!("{}/{} is durable on {:?}", delivery.partition, delivery.offset, delivery.durable_on);
/// }
/// // A record may ask for less than the producer's durability.
/// let hint = Record::to("readings").value("ping").durability(Durability::Leader);
/// producer.send(hint).await?.await?;
/// producer.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Producer {
    handle: Arc<Handle>,
}

/// The state that all clones of a `Producer` share. Dropping it tells the background sender task to finish.
#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    cluster: Arc<Cluster>,
    events: mpsc::UnboundedSender<Event>,
}

/// The state that the `Producer` shares with its background sender task.
#[derive(Debug)]
pub(crate) struct Shared {
    config: ProducerConfig,
    /// The id under which all batches are written, if the producer belongs to a `TransactionalProducer`.
    transactional_id: Option<String>,
    in_flight_batches: usize,
    /// The bytes that may still be queued before `send` waits for acknowledgements.
    budget: Arc<Semaphore>,
    budget_bytes: usize,
    topics: RwLock<HashMap<Arc<str>, Arc<Topic>>>,
    /// The record queue of every partition in use. The sender task keeps each partition's send state at the same index
    /// in its own list.
    queues: Mutex<Vec<Arc<Queue>>>,
    idle_identities: conditional::IdleIdentities,
    closed: AtomicBool,
}

/// The producer's cached state for a topic that it has sent to. It is replaced when the topic gains partitions.
#[derive(Debug)]
struct Topic {
    partitions: Vec<Arc<Queue>>,
    sticky: StickyPartitioner,
    message_bytes_max: usize,
}

impl Producer {
    pub(crate) fn start(
        cluster: Arc<Cluster>,
        config: ProducerConfig,
        transactional_id: Option<String>,
    ) -> Self {
        let budget_bytes = config.in_flight_bytes.clamp(1, u32::MAX as usize);
        let shared = Arc::new(Shared {
            in_flight_batches: config.in_flight_batches.clamp(1, BATCHES_IN_FLIGHT_MAX),
            budget: Arc::new(Semaphore::new(budget_bytes)),
            budget_bytes,
            config,
            transactional_id,
            topics: RwLock::default(),
            queues: Mutex::default(),
            idle_identities: Mutex::default(),
            closed: AtomicBool::new(false),
        });

        let (events, receiver) = mpsc::unbounded_channel();
        let sender = Sender::new(shared.clone(), cluster.clone(), receiver, events.clone());
        tokio::spawn(sender.run().boxed());
        Self {
            handle: Arc::new(Handle {
                shared,
                cluster,
                events,
            }),
        }
    }

    /// Queues a record, and returns a future (a ticket) that resolves to its delivery result. This call waits only if
    /// the limit on in-flight bytes is reached, or for metadata on the first use of a topic.
    ///
    /// # Errors
    /// The topic or partition does not exist, the record is too large, or the producer is closed. The record was then
    /// not sent.
    pub async fn send(&self, mut record: Record) -> Result<Ticket, SendError> {
        let shared = &self.handle.shared;
        if shared.closed.load(Ordering::Acquire) {
            return Err(SendError::Closed);
        }

        for hook in shared.config.interceptors.iter() {
            hook.0.on_send(&mut record);
        }

        let known = shared.topics.read().get(&record.topic).cloned();
        let topic = match known {
            Some(topic) => topic,
            None => self.find_topic(&record.topic).await?,
        };
        if let (None, Some(hook)) = (record.partition, &shared.config.partitioner) {
            record.partition = hook.0.partition(&record, topic.partition_count());
        }

        let topic = self.with_partition(topic, &record).await?;
        let record_bytes = check_size(&record, topic.message_bytes_max)?;
        let charged_bytes = (record_bytes + RECORD_OVERHEAD_BYTES).min(shared.budget_bytes);
        let permits = u32::try_from(charged_bytes).expect("the budget is bounded by 32 bits");

        match shared.budget.try_acquire_many(permits) {
            Ok(taken) => taken.forget(),
            Err(_) => shared
                .budget
                .acquire_many(permits)
                .await
                .map_err(|_| SendError::Closed)?
                .forget(),
        }

        let queue = &topic.partitions[topic.choose(&record, record_bytes)];
        let terms = PushParams {
            durability: record.durability.unwrap_or(shared.config.durability),
            config: &shared.config,
            batch_bytes: shared.config.batch_bytes.min(topic.message_bytes_max),
            record_bytes,
            charged_bytes,
            budget: &shared.budget,
            timestamp: record.timestamp.unwrap_or_else(clock::wall),
        };
        let (ticket, wake) = queue.push(&record, &terms);

        if wake == Wake::Sender {
            // If the sender task is gone, it has dropped the queued batches, which resolves the ticket.
            let _ = self.handle.events.send(Event::Ready { lane: queue.lane });
        }
        Ok(ticket)
    }

    /// Sends all queued records without lingering, and waits until each is acknowledged or has failed.
    ///
    /// # Errors
    /// The first failure among those records. Each ticket reports its own result.
    pub async fn flush(&self) -> Result<(), DeliveryError> {
        let stopped = || DeliveryError::Stopped {
            outcome: crate::Outcome::Unknown,
        };
        let (reply, tickets) = oneshot::channel();
        self.handle
            .events
            .send(Event::Flush(reply))
            .map_err(|_| stopped())?;

        let mut first_failure = None;
        for ticket in tickets.await.map_err(|_| stopped())? {
            if let Err(error) = ticket.await {
                first_failure.get_or_insert(error);
            }
        }

        first_failure.map_or(Ok(()), Err)
    }

    /// Stops accepting records on all clones, and waits until every queued record is acknowledged or has failed.
    ///
    /// # Errors
    /// As [`Producer::flush`].
    pub async fn close(self) -> Result<(), DeliveryError> {
        self.handle.shared.closed.store(true, Ordering::Release);
        self.flush().await
    }

    /// Sets the producer id and epoch of the next transaction's batches.
    pub(crate) fn begin_transaction(&self, producer_id: u64, epoch: u16) {
        let identity = batch::ProducerIdentity {
            id: ProducerId(producer_id),
            epoch,
            is_transactional: true,
        };
        // If the sender task is gone, the transaction's flush fails.
        let _ = self.handle.events.send(Event::Identified(identity));
    }

    /// Fails the pending batches, and waits until no later record can get the transaction's epoch.
    pub(crate) async fn end_transaction(&self) {
        let (done, ended) = oneshot::channel();
        // If the sender task is gone, nothing is sent any more.
        let _ = self.handle.events.send(Event::EndTransaction(done));
        let _ = ended.await;
    }

    /// Fetches the metadata of a topic on its first use, and creates its queues.
    async fn find_topic(&self, name: &Arc<str>) -> Result<Arc<Topic>, SendError> {
        let cluster = &self.handle.cluster;
        let shared = &self.handle.shared;
        cluster.track_topic(name);

        let began = clock::monotonic();
        let mut backoff = Backoff::new(&cluster.config);
        let mut view = cluster.view();
        let mut failure: Option<Attempts> = None;

        loop {
            if view.topics.contains_key(&**name) {
                shared.adopt_topic(name, &view.topics[&**name]);
                return Ok(shared.topics.read()[name].clone());
            }

            let waited = cluster.config.request_timeout;
            let limit = match view.refused.get(&**name).filter(|_| failure.is_none()) {
                // A broker that auto-creates topics does so before it responds, so this error is real even then.
                Some(refusal) if refusal.code == ErrorCode::UnknownTopicOrPartition => {
                    MISSING_TOPIC_TIMEOUT
                }
                Some(refusal) if !is_transient(refusal.code) => {
                    return Err(SendError::Refused {
                        topic: name.to_string(),
                        refusal: refusal.clone(),
                    });
                }
                _ => waited,
            };

            if time_left(began + limit).is_none() {
                let topic = name.to_string();
                return Err(match (failure, view.refused.get(&**name)) {
                    (Some(tried), _) => SendError::Unreachable {
                        topic,
                        waited,
                        tried,
                    },
                    (None, Some(refusal)) if is_transient(refusal.code) => SendError::Refused {
                        topic,
                        refusal: refusal.clone(),
                    },
                    (None, _) => SendError::UnknownTopic { topic },
                });
            }

            if view.refused.contains_key(&**name) || failure.is_some() {
                tokio::time::sleep(backoff.next_delay()).await;
            }

            match cluster
                .refresh(view.version, shared.config.missing_topic)
                .await
            {
                Ok(newer) => (view, failure) = (newer, None),
                Err(tried) => failure = Some(tried),
            }
        }
    }

    /// Checks that the partition which the record names exists. If the cached metadata lacks it, refreshes the metadata
    /// once before failing.
    async fn with_partition(
        &self,
        topic: Arc<Topic>,
        record: &Record,
    ) -> Result<Arc<Topic>, SendError> {
        let Some(asked) = record
            .partition
            .filter(|asked| asked.0 >= topic.partition_count())
        else {
            return Ok(topic);
        };

        let cluster = &self.handle.cluster;
        let shared = &self.handle.shared;
        if let Ok(view) = cluster
            .refresh(cluster.view().version, MissingTopic::Refuse)
            .await
        {
            shared.adopt(&view);
        }

        let topic = shared
            .topics
            .read()
            .get(&record.topic)
            .cloned()
            .unwrap_or(topic);
        let partitions = topic.partition_count();
        if asked.0 < partitions {
            return Ok(topic);
        }

        Err(SendError::NoSuchPartition {
            topic: record.topic.to_string(),
            asked,
            partitions,
        })
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        // The sender task may have ended already.
        let _ = self.events.send(Event::Close);
    }
}

impl Shared {
    /// Updates the topics in use from the cached metadata, which may have more partitions or a new `max.message.bytes`.
    pub(crate) fn adopt(&self, view: &View) {
        let known: Vec<Arc<str>> = self.topics.read().keys().cloned().collect();
        for name in known {
            if let Some(topic) = view.topics.get(&*name) {
                self.adopt_topic(&name, topic);
            }
        }
    }

    fn adopt_topic(&self, name: &Arc<str>, view: &TopicView) {
        let mut topics = self.topics.write();
        let message_bytes_max = view.message_bytes_max.min(BATCH_BYTES_MAX as usize);
        let known = topics.get(name);
        let known_count = known.map_or(0, |known| known.partitions.len());

        // Partitions are never removed, so a view with fewer is stale.
        let count = known_count.max(view.partitions.len());
        if known.is_some_and(|known| {
            count == known_count && known.message_bytes_max == message_bytes_max
        }) {
            return;
        }

        let mut partitions = known
            .map(|known| known.partitions.clone())
            .unwrap_or_default();
        let mut queues = self.queues.lock();

        for index in known_count..count {
            let partition =
                PartitionIndex(u32::try_from(index).expect("partition numbers have 32 bits"));
            let queue = Arc::new(Queue::new(name.clone(), partition, queues.len()));
            queues.push(queue.clone());
            partitions.push(queue);
        }

        let turns = StickyPartitioner::starting_at(rand::random_range(
            0..u32::try_from(count.max(1)).unwrap_or(1),
        ));
        topics.insert(
            name.clone(),
            Arc::new(Topic {
                partitions,
                sticky: turns,
                message_bytes_max,
            }),
        );
    }
}

impl Topic {
    fn partition_count(&self) -> u32 {
        u32::try_from(self.partitions.len()).expect("partition numbers have 32 bits")
    }

    /// Returns the index of the record's partition.
    fn choose(&self, record: &Record, record_bytes: usize) -> usize {
        let usable = |partition: u32| {
            self.partitions[partition as usize]
                .usable
                .load(Ordering::Relaxed)
        };
        let partition = match (record.partition, &record.key) {
            (Some(partition), _) => partition,
            (None, Some(key)) => partition_of_key(key, self.partition_count()),
            (None, None) => self
                .sticky
                .next(record_bytes, self.partition_count(), usable),
        };

        partition.0 as usize
    }
}

/// Returns true if a retry may succeed after this error.
fn is_transient(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::Busy
            | ErrorCode::NotCoordinator
            | ErrorCode::NotLeader
            | ErrorCode::LeadershipLost
            | ErrorCode::Stopping
            | ErrorCode::TimedOut
    )
}

/// How long a topic may be unknown before a send fails. A new topic takes a moment to reach all brokers.
const MISSING_TOPIC_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns an upper bound on the record's encoded size. Fails if the record is too large or has too many headers.
fn check_size(record: &Record, bytes_max: usize) -> Result<usize, SendError> {
    if record.headers.len() > RECORD_HEADERS_MAX as usize {
        return Err(SendError::TooManyHeaders {
            found: record.headers.len(),
        });
    }

    let record_bytes = batch::record_bytes_max(record);
    let bytes = batch::single_batch_bytes(record_bytes);
    if bytes > bytes_max {
        return Err(SendError::RecordTooLarge {
            topic: record.topic.to_string(),
            bytes,
            bytes_max,
        });
    }

    Ok(record_bytes)
}
