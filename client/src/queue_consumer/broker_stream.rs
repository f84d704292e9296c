//! The task that fetches and acknowledges records at one broker. The broker ties locks to the gRPC stream, so a new
//! stream starts without any, and the deliveries of the old one can no longer be acknowledged.

use super::delivery::{Command, PartitionId, RecordLock, STREAM_ENDED};
use super::{AcknowledgeError, QueueContext, QueueDelivery, QueueError};
use crate::admin::queue_stub;
use crate::clock;
use crate::cluster::{Backoff, refusal};
use crate::connection::{BROKER_DISCONNECTED, describe_status, final_refusal};
use crate::consumer::chunk;
use crate::error::ErrorCode;
use crate::limits::{
    QUEUE_ACKNOWLEDGEMENTS_IN_FLIGHT_MAX, QUEUE_EARLY_MARGIN_MS, QUEUE_FETCH_WAIT_MS,
};
use crate::record::{ConsumedRecord, DUE_HEADER};
use raftline_proto::batch::BatchView;
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::queues::queue_reply::Reply;
use raftline_proto::queues::queue_request::Request;
use raftline_proto::queues::{self as pb, ACKNOWLEDGED_OFFSETS_MAX, AcknowledgementType};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};

/// The partitions that a broker leads, each with its topic's name.
pub(super) type Partitions = BTreeMap<PartitionId, Arc<str>>;

/// Keeps a stream open while the broker leads any partition. Ends when the sender of `partitions` is dropped, and then
/// returns the first failure among the last acknowledgements.
pub(super) async fn run(
    shared: Arc<QueueContext>,
    address: String,
    mut partitions: watch::Receiver<Partitions>,
) -> Result<(), AcknowledgeError> {
    let mut backoff = Backoff::new(&shared.cluster.config);
    while partitions.wait_for(|led| !led.is_empty()).await.is_ok()
        && partitions.has_changed().is_ok()
    {
        let (requests, unsent) = mpsc::unbounded_channel();
        let mut stream = BrokerStream::new(&shared, requests);
        let ended = stream.run(&address, unsent, &mut partitions).await;
        if stream.fetches > 1 {
            backoff.reset();
        }

        let cause = ended
            .as_ref()
            .err()
            .map_or_else(|| STREAM_ENDED.to_owned(), describe_status);
        let failure = stream.finish(&cause);
        if partitions.has_changed().is_err() {
            return failure.map_or(Ok(()), Err);
        }

        tracing::debug!(
            address,
            cause,
            "a queue consumer lost a broker connection; it reconnects by itself"
        );

        if let Some(refusal) = ended.err().as_ref().and_then(final_refusal) {
            shared.report(QueueError::Refused {
                group: shared.group.clone(),
                refusal,
            });
        }

        shared.leaders_changed.notify_one();
        sleep(backoff.next_delay()).await;
    }

    Ok(())
}

/// The state of one gRPC stream.
struct BrokerStream<'a> {
    shared: &'a QueueContext,
    /// Bounded by the protocol: one fetch, its cancellation, and a few acknowledge requests.
    requests: mpsc::UnboundedSender<pb::QueueRequest>,
    /// The channel from this stream's deliveries. It is bounded by their number.
    commands: (
        mpsc::UnboundedSender<Command>,
        mpsc::UnboundedReceiver<Command>,
    ),
    /// The locked records whose last command was not sent yet, each with the number of its fetch.
    held: HashMap<(PartitionId, u64), u64>,
    /// The commands that wait for the next acknowledge request.
    queued: Vec<Command>,
    /// The commands that await their reply, by correlation id.
    unconfirmed: HashMap<u64, Vec<Command>>,
    acknowledgements: u64,
    /// The partitions of the unanswered fetch, if there is one.
    fetching: Option<Partitions>,
    fetches: u64,
    is_closing: bool,
    /// The first failure of an acknowledgement since the consumer was closed.
    failure: Option<AcknowledgeError>,
}

impl<'a> BrokerStream<'a> {
    fn new(shared: &'a QueueContext, requests: mpsc::UnboundedSender<pb::QueueRequest>) -> Self {
        Self {
            shared,
            requests,
            commands: mpsc::unbounded_channel(),
            held: HashMap::new(),
            queued: Vec::new(),
            unconfirmed: HashMap::new(),
            acknowledgements: 0,
            fetching: None,
            fetches: 0,
            is_closing: false,
            failure: None,
        }
    }

    /// Opens the stream, and serves it until it breaks or the consumer is closed.
    async fn run(
        &mut self,
        address: &str,
        requests: mpsc::UnboundedReceiver<pb::QueueRequest>,
        partitions: &mut watch::Receiver<Partitions>,
    ) -> Result<(), Status> {
        let cluster = &self.shared.cluster;
        let reserved = cluster.connections.reserve_queue_stream(address);
        let (session, _slot) = reserved.map_err(|error| Status::unavailable(error.to_string()))?;
        self.send(Request::Group(self.shared.group.clone()));

        let mut request = tonic::Request::new(UnboundedReceiverStream::new(requests));
        if let Ok(member_id) = self.shared.member_id.parse() {
            request
                .metadata_mut()
                .insert(pb::MEMBER_ID_HEADER, member_id);
        }

        let mut stub = queue_stub(session);
        let opening = stub.consume_queue(request);
        let mut replies = tokio::select! {
            opened = timeout(cluster.config.request_timeout, opening) => {
                opened.map_err(|_| Status::unavailable("the broker did not answer"))??.into_inner()
            }
            () = async { while partitions.changed().await.is_ok() {} } => return Ok(()),
        };
        self.serve(&mut replies, partitions).await?;

        // Closing this side releases the remaining records. The broker ends the stream once it has done so.
        self.requests = mpsc::unbounded_channel().0;
        replies.message().await.map(drop)
    }

    async fn serve(
        &mut self,
        replies: &mut Streaming<pb::QueueReply>,
        partitions: &mut watch::Receiver<Partitions>,
    ) -> Result<(), Status> {
        let mut demand = self.shared.demand.subscribe();
        loop {
            while let Ok(command) = self.commands.1.try_recv() {
                self.queued.push(command);
            }
            self.acknowledge();

            if !self.is_closing {
                self.fetch(&partitions.borrow());
            } else if self.fetching.is_none()
                && self.queued.is_empty()
                && self.unconfirmed.is_empty()
            {
                return Ok(());
            }

            let stale_at = self.stale_at();
            tokio::select! {
                biased;
                changed = partitions.changed(), if !self.is_closing => {
                    self.is_closing = changed.is_err();
                    let led = partitions.borrow().clone();
                    self.give_back(|it| self.is_closing || !led.contains_key(&it.lock.partition));
                    if self.fetching.is_some() {
                        self.send(Request::CancelFetch(pb::CancelFetch {}));
                    }
                }
                reply = replies.message() => {
                    match reply?.ok_or_else(|| Status::unavailable(BROKER_DISCONNECTED))?.reply {
                        Some(Reply::Fetched(fetched)) => self.on_fetched(fetched),
                        Some(Reply::Acknowledged(acknowledged)) => self.on_acknowledged(acknowledged),
                        None => {}
                    }
                }
                Some(command) = self.commands.1.recv() => self.queued.push(command),
                // The lock would expire during the job, or before it, and that would count as a failed delivery.
                () = sleep_until(stale_at.unwrap_or_else(clock::monotonic)), if stale_at.is_some() => {
                    let now = clock::monotonic();
                    if self.give_back(|it| it.stale_at() <= now) > 0 {
                        let mut inbox = self.shared.inbox.lock();
                        inbox.is_wanted = inbox.waker.is_some();
                    }
                }
                _ = demand.changed(), if self.fetching.is_none() => {}
            }
        }
    }

    /// Starts a fetch if the application wants records. Waits until half of the limit is free, unless the application
    /// would be idle, so that fetches do not shrink to single records.
    fn fetch(&mut self, partitions: &Partitions) {
        let free = self.shared.in_flight_max.saturating_sub(self.held.len());
        if self.fetching.is_some() || free == 0 || partitions.is_empty() {
            return;
        }

        let inbox = self.shared.inbox.lock();
        if !inbox.is_wanted || (free < self.held.len() && !inbox.deliveries.is_empty()) {
            return;
        }

        drop(inbox);
        self.send(Request::Fetch(pb::Fetch {
            partitions: partitions.keys().map(encode).collect(),
            max_records: free.try_into().unwrap_or(u32::MAX),
            max_bytes: 0,
            max_wait_ms: QUEUE_FETCH_WAIT_MS,
        }));
        (self.fetching, self.fetches) = (Some(partitions.clone()), self.fetches + 1);
    }

    fn on_fetched(&mut self, fetched: pb::Fetched) {
        let asked = self.fetching.take().unwrap_or_default();
        let mut deliveries = Vec::new();
        let locked = (
            clock::monotonic(),
            Duration::from_millis(fetched.lock_duration_ms.into()),
        );

        for mut result in fetched.partitions {
            let named = decode(result.partition.take());
            let Some((partition, topic)) = asked.get_key_value(&named) else {
                continue;
            };

            if let Some(refusal) = result.error.take().map(refusal) {
                if matches!(
                    refusal.code,
                    ErrorCode::NotAuthorized | ErrorCode::InvalidRequest
                ) {
                    self.shared.report(QueueError::Refused {
                        group: self.shared.group.clone(),
                        refusal,
                    });
                } else {
                    self.on_leader_lost(partition);
                }

                continue;
            }

            let (mut records, corruption) =
                decode_records(&result, topic, PartitionIndex(partition.1));
            let mut missing = None;
            for range in &result.locked {
                for offset in range.first_offset..=range.last_offset {
                    let lock = RecordLock {
                        partition: partition.clone(),
                        offset,
                        fetch: self.fetches,
                    };

                    self.held.insert((partition.clone(), offset), self.fetches);
                    if let Some(record) = records.remove(&offset) {
                        let record = (record, range.delivery_count);
                        let stream = self.commands.0.clone();
                        deliveries.push(QueueDelivery::new(record, lock, locked, stream));
                    } else {
                        missing.get_or_insert(Offset(offset));
                        let kind = AcknowledgementType::Release;
                        self.queued.push(Command {
                            lock,
                            kind,
                            delay: None,
                            confirmation: None,
                        });
                    }
                }
            }

            if let Some(offset) = missing {
                let reason = corruption.unwrap_or_else(|| {
                    "the broker assigned the record to this consumer, but did not send its contents".into()
                });
                let topic = topic.to_string();
                let partition = PartitionIndex(partition.1);

                self.shared.report(QueueError::Corrupt {
                    topic,
                    partition,
                    offset,
                    reason,
                });
            }
        }

        self.deliver(deliveries);
    }

    fn deliver(&self, deliveries: Vec<QueueDelivery>) {
        if self.is_closing || deliveries.is_empty() {
            return deliveries.into_iter().for_each(QueueDelivery::give_back);
        }

        let mut inbox = self.shared.inbox.lock();
        let latest = clock::wall().0 + QUEUE_EARLY_MARGIN_MS;
        if !inbox.has_warned_of_due_time
            && deliveries
                .iter()
                .any(|it| it.due_time().is_some_and(|due| due.0 > latest))
        {
            inbox.has_warned_of_due_time = true;
            tracing::warn!(
                group = self.shared.group,
                "a record that was produced with a delay arrived early, because delays are not enabled for \
                 this share group. To enable them, run `raftline share alter GROUP -c \
                 raftline.due.header={DUE_HEADER}`."
            );
        }

        inbox.deliveries.extend(deliveries);
        inbox.wake();
    }

    /// Sends the queued commands in one request. While earlier requests await their commit, commands accumulate.
    fn acknowledge(&mut self) {
        while !self.queued.is_empty()
            && self.unconfirmed.len() < QUEUE_ACKNOWLEDGEMENTS_IN_FLIGHT_MAX
        {
            let rest = self
                .queued
                .split_off(self.queued.len().min(ACKNOWLEDGED_OFFSETS_MAX));
            let mut runs = BTreeMap::<_, Vec<u64>>::new();
            let mut sent = Vec::new();

            for command in std::mem::replace(&mut self.queued, rest) {
                let key = (command.lock.partition.clone(), command.lock.offset);
                if self.held.get(&key) != Some(&command.lock.fetch) {
                    let reason = "this delivery's lock on the record has already ended".to_owned();
                    self.confirm(command, Err(AcknowledgeError::LockLost { reason }));
                    continue;
                }

                let is_final = command.kind != AcknowledgementType::Renew;
                if is_final {
                    self.held.remove(&key);
                }

                // Renewals sort first, because another command for the same record may follow.
                runs.entry((is_final, key.0, command.kind, command.delay))
                    .or_default()
                    .push(key.1);
                sent.push(command);
            }

            let acknowledgements =
                runs.into_iter()
                    .map(
                        |((_, partition, kind, delay), offsets)| pb::Acknowledgement {
                            partition: Some(encode(&partition)),
                            offsets,
                            r#type: kind.into(),
                            delay_ms: delay.map(|delay| {
                                delay
                                    .as_nanos()
                                    .div_ceil(1_000_000)
                                    .try_into()
                                    .unwrap_or(u64::MAX)
                            }),
                        },
                    );

            self.acknowledgements += 1;
            let correlation_id = self.acknowledgements;
            let acknowledgements = acknowledgements.collect();
            self.send(Request::Acknowledge(pb::Acknowledge {
                correlation_id,
                acknowledgements,
            }));
            self.unconfirmed.insert(correlation_id, sent);
        }
    }

    fn on_acknowledged(&mut self, acknowledged: pb::Acknowledged) {
        let mut errors = HashMap::new();
        for failure in acknowledged.failures {
            let partition = decode(failure.partition);
            let refusal = refusal(failure.error.unwrap_or_default());
            if matches!(
                refusal.code,
                ErrorCode::NotLeader | ErrorCode::LeadershipLost
            ) {
                self.on_leader_lost(&partition);
            }

            let error = AcknowledgeError::of(refusal);
            errors.extend(
                failure
                    .offsets
                    .into_iter()
                    .map(|offset| ((partition.clone(), offset), error.clone())),
            );
        }

        for command in self
            .unconfirmed
            .remove(&acknowledged.correlation_id)
            .unwrap_or_default()
        {
            let error = errors.get(&(command.lock.partition.clone(), command.lock.offset));
            self.confirm(command, error.cloned().map_or(Ok(()), Err));
        }
    }

    /// Discards a partition's prefetched records, which its next leader delivers again.
    fn on_leader_lost(&self, partition: &PartitionId) {
        self.give_back(|it| it.lock.partition == *partition);
        self.shared.leaders_changed.notify_one();
    }

    /// Fails the remaining commands after the stream has ended, and discards its prefetched records.
    fn finish(mut self, cause: &str) -> Option<AcknowledgeError> {
        self.commands.1.close();
        self.give_back(|_| true);
        for command in std::mem::take(&mut self.unconfirmed)
            .into_values()
            .flatten()
        {
            let reason = format!("no answer arrived: {cause}");
            self.confirm(command, Err(AcknowledgeError::OutcomeUnknown { reason }));
        }

        while let Some(command) = self
            .queued
            .pop()
            .or_else(|| self.commands.1.try_recv().ok())
        {
            self.confirm(command, Err(AcknowledgeError::lock_lost(STREAM_ENDED)));
        }

        self.failure
    }

    fn confirm(&mut self, command: Command, result: Result<(), AcknowledgeError>) {
        if self.is_closing && self.failure.is_none() && command.confirmation.is_some() {
            self.failure = result.clone().err();
        }
        command.confirm(result);
    }

    /// Gives back this stream's matching prefetched records, and returns their number.
    fn give_back(&self, is_returned: impl Fn(&QueueDelivery) -> bool) -> usize {
        self.shared
            .inbox
            .lock()
            .give_back(|it| it.stream.same_channel(&self.commands.0) && is_returned(it))
    }

    /// Returns the time at which this stream's oldest prefetched record has used half of its lock.
    fn stale_at(&self) -> Option<Instant> {
        let inbox = self.shared.inbox.lock();
        inbox
            .deliveries
            .iter()
            .find(|it| it.stream.same_channel(&self.commands.0))
            .map(QueueDelivery::stale_at)
    }

    fn send(&self, request: Request) {
        // If the stream has broken, its replies report that.
        drop(self.requests.send(pb::QueueRequest {
            request: Some(request),
        }));
    }
}

/// Returns a partition's fetched records by offset, and the first reason why a batch could not be decoded.
fn decode_records(
    fetched: &pb::FetchedPartition,
    topic: &Arc<str>,
    partition: PartitionIndex,
) -> (HashMap<u64, ConsumedRecord>, Option<String>) {
    let first = Offset(fetched.locked.first().map_or(0, |range| range.first_offset));
    let last = Offset(fetched.locked.last().map_or(0, |range| range.last_offset));
    let mut records = HashMap::new();
    let mut corruption = None;

    for batch in &fetched.batches {
        let view = BatchView::open(batch).map_err(|error| format!("{error:#}"));
        match view.and_then(|view| chunk::records(&view, first, topic, partition)) {
            Ok(found) => {
                records.extend(
                    found
                        .into_iter()
                        .take_while(|it| it.offset <= last)
                        .map(|it| (it.offset.0, it)),
                );
            }
            Err(reason) => corruption = corruption.or(Some(reason)),
        }
    }

    (records, corruption)
}

fn encode((topic_id, partition): &PartitionId) -> pb::QueuePartition {
    pb::QueuePartition {
        topic_id: topic_id.to_string(),
        partition: *partition,
    }
}

fn decode(named: Option<pb::QueuePartition>) -> PartitionId {
    let named = named.unwrap_or_default();
    (named.topic_id.into(), named.partition)
}
