//! The consumer of manually assigned partitions. This file has the handle, [`subscription`] has the task that reads one
//! partition, and [`chunk`] decodes batches into records.
//!
//! Each partition has its own `Subscribe` stream instead of repeated long polls. The broker pushes records as soon as
//! they commit, which saves half a round trip at the tail, and a stream message costs an eighth of a call. Prefetching
//! has two limits: the HTTP/2 windows for bytes in transit, and [`ConsumerConfig::prefetch_bytes`] for received bytes.

pub(crate) mod chunk;
mod subscription;

use crate::clock;
use crate::cluster::{Backoff, Cluster, time_left};
use crate::config::{ConsumerConfig, MissingTopic};
use crate::error::ConsumeError;
use crate::limits::CHUNKS_AHEAD_MAX;
use crate::meters;
use crate::record::{ConsumedRecord, TopicPartition};
use crate::start_at::StartAt;
use futures_util::FutureExt as _;
use futures_util::Stream;
use raftline_proto::batch::BatchView;
use raftline_proto::ids::{Offset, PartitionIndex};
use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use subscription::Subscription;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::AbortHandle;

/// A consumer of manually assigned partitions. It returns each partition's records once and in offset order, across leader
/// changes and reconnects. It verifies each batch's checksum before returning its records. It is a [`Stream`] that never
/// ends.
///
/// ```no_run
/// # async fn example(client: raftline_client::Client) -> Result<(), Box<dyn std::error::Error>> {
/// use raftline_client::{ConsumerConfig, Offset, PartitionIndex, StartAt};
///
/// let mut consumer = client.consumer(ConsumerConfig::default());
/// consumer.assign_topic("readings", StartAt::Start).await?;
/// for _ in 0..10 {
///     let record = consumer.next().await?;
///     println!("{}/{}: {:?}", record.partition, record.offset, record.value);
/// }
/// consumer.seek("readings", PartitionIndex(0), StartAt::Offset(Offset(42)))?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Consumer {
    cluster: Arc<Cluster>,
    config: ConsumerConfig,
    assigned: HashMap<(Arc<str>, PartitionIndex), Assigned>,
    generation: u64,
    messages: mpsc::Receiver<Message>,
    /// The sending end of the consumer's channel, which is cloned for each subscription task.
    sender: mpsc::Sender<Message>,
    budget: Arc<Semaphore>,
    chunk: Option<Chunk>,
    records: std::vec::IntoIter<ConsumedRecord>,
    /// An error that occurred after `next_batch` had already collected some records. Those records were returned, and
    /// the next call returns the error.
    failure: Option<ConsumeError>,
    /// Whether a group consumer owns this consumer, and handles every [`ConsumeError::SetBack`].
    is_member: bool,
}

#[derive(Debug)]
struct Assigned {
    /// A counter that changes with every seek or pause, so that records prefetched before the change are discarded.
    generation: u64,
    /// The subscription task, or `None` while the partition is paused.
    task: Option<AbortHandle>,
    /// The configured starting point, which is used until `position` is known.
    start: StartAt,
    /// The offset after the last record returned to the application. While a batch is only partly returned, this is the
    /// offset after that batch.
    position: Option<Offset>,
    high_watermark: Option<Offset>,
    /// The id of the partition's Raft group when `position` was read. A different id shows that the topic was deleted
    /// and recreated. Pausing keeps this value, and seeking clears it.
    raft_group: Option<u64>,
}

impl Assigned {
    fn new(
        generation: u64,
        task: Option<AbortHandle>,
        start: StartAt,
        raft_group: Option<u64>,
    ) -> Self {
        let position = if let StartAt::Offset(offset) = start {
            Some(offset)
        } else {
            None
        };

        Self {
            generation,
            task,
            start,
            position,
            high_watermark: None,
            raft_group,
        }
    }
}

impl Drop for Assigned {
    fn drop(&mut self) {
        self.task.iter().for_each(AbortHandle::abort);
    }
}

#[derive(Debug)]
enum Message {
    Chunk(Chunk),
    Failed {
        generation: u64,
        error: ConsumeError,
    },
}

/// The batches of one subscription response, in offset order.
#[derive(Debug)]
struct Chunk {
    topic: Arc<str>,
    partition: PartitionIndex,
    generation: u64,
    /// Records below this offset are skipped.
    next: Offset,
    high_watermark: Offset,
    raft_group: Option<u64>,
    batches: VecDeque<BatchView>,
    /// The share of the consumer's prefetch limit that these batches occupy. It is released when they are dropped.
    _permit: OwnedSemaphorePermit,
}

impl Consumer {
    pub(crate) fn new(cluster: Arc<Cluster>, config: ConsumerConfig) -> Self {
        let (sender, messages) = mpsc::channel(CHUNKS_AHEAD_MAX);
        let budget = Arc::new(Semaphore::new(
            config.prefetch_bytes.clamp(1, u32::MAX as usize),
        ));

        Self {
            cluster,
            config,
            assigned: HashMap::new(),
            generation: 0,
            messages,
            sender,
            budget,
            chunk: None,
            records: Vec::new().into_iter(),
            failure: None,
            is_member: false,
        }
    }

    /// Assigns a partition and reads it from `start`, or seeks there if it is already assigned. [`Consumer::next`] reports
    /// any failure. Must be called within a tokio runtime, because it spawns a task.
    pub fn assign(
        &mut self,
        topic: impl Into<Arc<str>>,
        partition: PartitionIndex,
        start: StartAt,
    ) {
        self.subscribe(topic.into(), partition, start, None);
    }

    pub(crate) const fn into_member(mut self) -> Self {
        self.is_member = true;
        self
    }

    fn subscribe(
        &mut self,
        topic: Arc<str>,
        partition: PartitionIndex,
        start: StartAt,
        raft_group: Option<u64>,
    ) {
        self.unassign(&topic, partition);
        self.generation += 1;

        let subscription = Subscription {
            cluster: self.cluster.clone(),
            config: self.config.clone(),
            topic: topic.clone(),
            partition,
            generation: self.generation,
            next: start,
            raft_group,
            messages: self.sender.clone(),
            budget: self.budget.clone(),
            unknown_since: None,
            setback_stamp: None,
            is_member: self.is_member,
        };
        let task = tokio::spawn(subscription.run().boxed()).abort_handle();
        let assigned = Assigned::new(self.generation, Some(task), start, raft_group);

        self.assigned.insert((topic, partition), assigned);
    }

    /// Assigns every partition of a topic from `start`, and returns the partition count. Partitions added later are not
    /// assigned.
    ///
    /// # Errors
    /// [`ConsumeError::UnknownPartition`] if no broker knows the topic for [`ConsumerConfig::unknown_timeout`].
    pub async fn assign_topic(
        &mut self,
        topic: impl Into<Arc<str>>,
        start: StartAt,
    ) -> Result<u32, ConsumeError> {
        let topic = topic.into();
        self.cluster.track_topic(&topic);
        let deadline = clock::monotonic() + self.config.unknown_timeout;
        let mut backoff = Backoff::new(&self.cluster.config);
        let mut view = self.cluster.view();
        let first_version = view.version;
        let partitions = loop {
            if let Some(known) = view.topics.get(&*topic) {
                break u32::try_from(known.partitions.len())
                    .expect("partition numbers have 32 bits");
            }

            if time_left(deadline).is_none() {
                let waited = self.config.unknown_timeout;
                let partition = PartitionIndex(0);
                return Err(ConsumeError::UnknownPartition {
                    topic: topic.to_string(),
                    partition,
                    waited,
                });
            }

            if let Some(refusal) = view.denial(&topic).filter(|_| view.version > first_version) {
                return Err(ConsumeError::Refused {
                    topic: topic.to_string(),
                    partition: PartitionIndex(0),
                    refusal,
                });
            }

            if view.refused.contains_key(&*topic) {
                tokio::time::sleep(backoff.next_delay()).await;
            }

            match self
                .cluster
                .refresh(view.version, MissingTopic::Refuse)
                .await
            {
                Ok(newer) => view = newer,
                Err(_) => tokio::time::sleep(backoff.next_delay()).await,
            }
        };

        for partition in 0..partitions {
            self.assign(topic.clone(), PartitionIndex(partition), start);
        }
        Ok(partitions)
    }

    /// Stops reading a partition and discards its prefetched records.
    pub fn unassign(&mut self, topic: &str, partition: PartitionIndex) {
        self.assigned.remove(&(Arc::from(topic), partition));
        let current = self.chunk.as_ref();
        if current.is_some_and(|chunk| &*chunk.topic == topic && chunk.partition == partition) {
            self.chunk = None;
            self.records = Vec::new().into_iter();
        }
    }

    /// Moves the position in an assigned partition and discards its prefetched records. A paused partition stays paused.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`].
    pub fn seek(
        &mut self,
        topic: &str,
        partition: PartitionIndex,
        to: StartAt,
    ) -> Result<(), ConsumeError> {
        match self.find(topic, partition)?.task {
            Some(_) => self.assign(topic, partition, to),
            None => self.pause_at(topic, partition, to, None),
        }
        Ok(())
    }

    /// Pauses a partition. Its prefetched records are discarded, and fetched again on resume. If the partition was
    /// assigned with `StartAt::End` and has received nothing yet, reading resumes at the end offset at the time of
    /// resuming.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`].
    pub fn pause(&mut self, topic: &str, partition: PartitionIndex) -> Result<(), ConsumeError> {
        let Assigned {
            start, raft_group, ..
        } = *self.find(topic, partition)?;
        self.pause_at(
            topic,
            partition,
            self.position(topic, partition)
                .map_or(start, StartAt::Offset),
            raft_group,
        );

        Ok(())
    }

    /// Resumes a paused partition. Does nothing if it is not paused.
    ///
    /// # Errors
    /// [`ConsumeError::NotAssigned`].
    pub fn resume(&mut self, topic: &str, partition: PartitionIndex) -> Result<(), ConsumeError> {
        if let Assigned {
            task: None,
            start,
            raft_group,
            ..
        } = *self.find(topic, partition)?
        {
            self.subscribe(topic.into(), partition, start, raft_group);
        }
        Ok(())
    }

    fn pause_at(
        &mut self,
        topic: &str,
        partition: PartitionIndex,
        start: StartAt,
        raft_group: Option<u64>,
    ) {
        self.unassign(topic, partition);
        self.generation += 1;
        self.assigned.insert(
            (topic.into(), partition),
            Assigned::new(self.generation, None, start, raft_group),
        );
    }

    /// Reads a partition again from `offset`. Unlike a seek, this still detects that the topic was recreated.
    pub(crate) fn rewind(&mut self, of: &TopicPartition, offset: Offset) {
        self.subscribe(
            of.topic.clone(),
            of.partition,
            StartAt::Offset(offset),
            self.raft_group(of),
        );
    }

    pub(crate) fn raft_group(&self, of: &TopicPartition) -> Option<u64> {
        self.assigned
            .get(&(of.topic.clone(), of.partition))?
            .raft_group
    }

    fn find(&self, topic: &str, partition: PartitionIndex) -> Result<&Assigned, ConsumeError> {
        self.assigned
            .get(&(Arc::from(topic), partition))
            .ok_or_else(|| ConsumeError::NotAssigned {
                topic: topic.to_owned(),
                partition,
            })
    }

    /// Returns the offset of the next record, or `None` if the partition is not assigned or its position is not known yet.
    #[must_use]
    pub fn position(&self, topic: &str, partition: PartitionIndex) -> Option<Offset> {
        let assigned = self.assigned.get(&(Arc::from(topic), partition))?;
        let being_read = |chunk: &&Chunk| &*chunk.topic == topic && chunk.partition == partition;
        match (
            self.chunk.as_ref().filter(being_read),
            self.records.as_slice().first(),
        ) {
            (Some(_), Some(record)) => Some(record.offset),
            _ => assigned.position,
        }
    }

    /// Returns the partition's high watermark, as last reported by the broker.
    #[must_use]
    pub fn high_watermark(&self, topic: &str, partition: PartitionIndex) -> Option<Offset> {
        self.assigned
            .get(&(Arc::from(topic), partition))?
            .high_watermark
    }

    /// Waits for the next record from any assigned partition. Cancel safe: dropping the future loses no records.
    ///
    /// # Errors
    /// A partition cannot be read. It stays stopped until the caller assigns it again or seeks. The next call continues with
    /// the other partitions.
    pub async fn next(&mut self) -> Result<ConsumedRecord, ConsumeError> {
        std::future::poll_fn(|context| self.poll_record(context)).await
    }

    /// Waits for one record, and returns it with any prefetched records, up to `records_max` in total. Cancel safe.
    ///
    /// # Errors
    /// As [`Consumer::next`]. Records that precede an error are returned first.
    pub async fn next_batch(
        &mut self,
        records_max: usize,
    ) -> Result<Vec<ConsumedRecord>, ConsumeError> {
        let mut records = vec![self.next().await?];
        records.extend(self.read_ahead().take(records_max.saturating_sub(1)));
        Ok(records)
    }

    /// Iterates over the prefetched records. If it meets an error, it stops and saves the error for the consumer's next
    /// read.
    pub(crate) fn read_ahead(&mut self) -> impl Iterator<Item = ConsumedRecord> {
        std::iter::from_fn(|| {
            self.try_next().unwrap_or_else(|failure| {
                self.failure = Some(failure);
                None
            })
        })
    }

    fn poll_record(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<ConsumedRecord, ConsumeError>> {
        loop {
            if let Some(record) = self.next_ready()? {
                return Poll::Ready(Ok(record));
            }
            let message = ready!(self.messages.poll_recv(context))
                .expect("the consumer itself holds a sender");
            self.handle_message(message)?;
        }
    }

    /// Returns the next prefetched record, if any, without waiting.
    ///
    /// # Errors
    /// As [`Consumer::next`].
    pub fn try_next(&mut self) -> Result<Option<ConsumedRecord>, ConsumeError> {
        loop {
            if let Some(record) = self.next_ready()? {
                return Ok(Some(record));
            }
            match self.messages.try_recv() {
                Ok(message) => self.handle_message(message)?,
                Err(_) => return Ok(None),
            }
        }
    }

    fn next_ready(&mut self) -> Result<Option<ConsumedRecord>, ConsumeError> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }

        loop {
            if let Some(record) = self.records.next() {
                return Ok(Some(self.intercepted(record)));
            }
            let Some(chunk) = &mut self.chunk else {
                return Ok(None);
            };
            let Some(batch) = chunk.batches.pop_front() else {
                self.chunk = None;
                return Ok(None);
            };

            let key = (chunk.topic.clone(), chunk.partition);
            match chunk::records(&batch, chunk.next, &chunk.topic, chunk.partition) {
                Ok(records) => {
                    let lag = chunk.high_watermark.since(batch.header().next_offset());
                    meters::consumed(
                        &TopicPartition::new(key.0.clone(), key.1),
                        records.len(),
                        batch.header().batch_bytes,
                        lag,
                    );
                    self.records = records.into_iter();

                    if let Some(assigned) = self.assigned.get_mut(&key) {
                        assigned.position = Some(batch.header().next_offset());
                    }
                }
                Err(reason) => {
                    self.chunk = None;
                    let offset = batch.header().base_offset;
                    if let Some(assigned) = self.assigned.get_mut(&key) {
                        assigned.task.iter().for_each(AbortHandle::abort);
                        // Discard the prefetched chunks, which come after the corrupt batch.
                        self.generation += 1;
                        assigned.generation = self.generation;
                    }

                    let topic = key.0.to_string();
                    return Err(ConsumeError::Corrupt {
                        topic,
                        partition: key.1,
                        offset,
                        reason,
                    });
                }
            }
        }
    }

    fn intercepted(&self, mut record: ConsumedRecord) -> ConsumedRecord {
        for hook in &self.config.interceptors {
            let place = (record.topic.clone(), record.partition, record.offset);
            hook.0.on_consume(&mut record);
            (record.topic, record.partition, record.offset) = place;
        }
        record
    }

    fn handle_message(&mut self, message: Message) -> Result<(), ConsumeError> {
        match message {
            Message::Chunk(chunk) => {
                let assigned = self
                    .assigned
                    .get_mut(&(chunk.topic.clone(), chunk.partition));
                if let Some(assigned) =
                    assigned.filter(|assigned| assigned.generation == chunk.generation)
                {
                    assigned.high_watermark = Some(chunk.high_watermark);
                    assigned.raft_group = chunk.raft_group;
                    assigned.position.get_or_insert(chunk.next);
                    self.chunk = Some(chunk);
                }

                Ok(())
            }
            Message::Failed { generation, error } => {
                let current = self
                    .assigned
                    .values()
                    .any(|assigned| assigned.generation == generation);
                if current { Err(error) } else { Ok(()) }
            }
        }
    }
}

impl Stream for Consumer {
    type Item = Result<ConsumedRecord, ConsumeError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().poll_record(context).map(Some)
    }
}
