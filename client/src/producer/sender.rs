//! The producer's background task. It drains the record queues, finds leaders, and manages the gRPC streams. It passes
//! each response to the partition's `Lane`, which implements the rules for ordering and retries.

mod stall_checks;

use super::Shared;
use super::backlog::{Backlog, RECHECK_INTERVAL, Request};
use super::batch::ProducerIdentity;
use super::lane::{Lane, LaneConfig, Outgoing, RetryAction, StreamId};
use super::producer_id::fetch_producer_id;
use super::queue::Queue;
use super::stalls::Stalls;
use super::stream;
use super::ticket::{BatchDelivery, Ticket};
use crate::clock;
use crate::cluster::{Backoff, Cluster, NO_LEADER, View, refusal, time_left};
use crate::config::Idempotence;
use crate::connection::Purpose;
use crate::error::{Attempts, ErrorCode, Refusal};
use crate::wire::Convert;
use futures_util::FutureExt as _;
use raftline_proto::api;
use raftline_proto::ids::{NodeId, Offset, Term};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// An input to the sender task.
#[derive(Debug)]
pub(crate) enum Event {
    /// An empty queue has received a record.
    Ready {
        lane: usize,
    },
    StreamUp {
        node: NodeId,
        id: StreamId,
    },
    StreamDown {
        node: NodeId,
        id: StreamId,
        reason: String,
    },
    Reply(api::ProduceReply),
    Refreshed(Result<Arc<View>, Attempts>),
    Identified(ProducerIdentity),
    /// The producer id was denied, because this client may not write to any topic.
    IdentityDenied(Refusal),
    /// A flush: stop filling the current batches, and return a future for the result of every pending batch.
    Flush(oneshot::Sender<Vec<Ticket>>),
    /// The end of a transaction: fail the pending batches, send nothing until the next `Identified`, and confirm.
    EndTransaction(oneshot::Sender<()>),
    /// The last clone of the `Producer` was dropped. The task ends once no batch is pending.
    Close,
}

/// The interval of routine metadata refreshes, which discover added partitions.
const VIEW_AGE_MAX: Duration = Duration::from_secs(60);

/// The maximum number of further events that the woken sender task handles before it sends batches again.
const EVENTS_PER_ROUND: usize = 256;

struct LaneEntry {
    lane: Lane,
    queue: Arc<Queue>,
    backoff: Backoff,
    /// The last producer id and epoch that this partition used.
    identity: Option<ProducerIdentity>,
    /// The latest version of the cached metadata that is known to name a wrong leader for this partition. Sending waits
    /// for a newer version.
    stale_view: Option<u64>,
    /// The broker that received this partition's last batch.
    sent_to: Option<NodeId>,
    stall_check_at: Option<Instant>,
    /// The time at which this partition is scheduled in `Sender::timers`, if it is.
    timer: Option<Instant>,
    dirty: bool,
}

struct Stream {
    id: StreamId,
    /// True once the stream is open and accepts requests.
    up: bool,
    dialled_at: Instant,
    requests: mpsc::UnboundedSender<api::ProduceRequest>,
}

pub(crate) struct Sender {
    shared: Arc<Shared>,
    cluster: Arc<Cluster>,
    events: mpsc::UnboundedReceiver<Event>,
    /// The sending end of the event channel, which is cloned for each task that the sender spawns.
    answers: mpsc::UnboundedSender<Event>,
    lanes: Vec<LaneEntry>,
    streams: HashMap<NodeId, Stream>,
    in_flight: Backlog,
    stalls: Stalls,
    /// The next value to use as a request's correlation id or as a stream's id.
    next_id: u64,
    identity: Option<ProducerIdentity>,
    identifying: bool,
    refreshing: bool,
    timers: BTreeSet<(Instant, usize)>,
    dirty: Vec<usize>,
    closing: bool,
}

impl Sender {
    pub(crate) fn new(
        shared: Arc<Shared>,
        cluster: Arc<Cluster>,
        events: mpsc::UnboundedReceiver<Event>,
        answers: mpsc::UnboundedSender<Event>,
    ) -> Self {
        Self {
            shared,
            cluster,
            events,
            answers,
            lanes: Vec::new(),
            streams: HashMap::new(),
            in_flight: Backlog::default(),
            stalls: Stalls::default(),
            next_id: 0,
            identity: None,
            identifying: false,
            refreshing: false,
            timers: BTreeSet::new(),
            dirty: Vec::new(),
            closing: false,
        }
    }

    pub(crate) async fn run(mut self) {
        let mut view_age = tokio::time::interval(VIEW_AGE_MAX);
        view_age.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        view_age.tick().await;
        if self.shared.config.idempotence == Idempotence::On {
            self.ask_identity();
        }

        while !(self.closing && self.idle()) {
            let timer = self.timers.first().map(|(at, _)| *at);
            tokio::select! {
                event = self.events.recv() => {
                    let Some(event) = event else { return };
                    self.handle(event);
                    for _ in 0..EVENTS_PER_ROUND {
                        let Ok(event) = self.events.try_recv() else { break };
                        self.handle(event);
                    }
                }
                () = sleep_until(timer) => self.fire_timers(),
                _ = view_age.tick() => self.refresh(),
            }

            self.advance_dirty();
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Ready { lane } => {
                self.adopt_queues();
                self.mark(lane);
            }
            Event::StreamUp { node, id } => {
                if let Some(stream) = self.streams.get_mut(&node).filter(|stream| stream.id == id) {
                    stream.up = true;
                    self.mark_waiting();
                }
            }
            Event::StreamDown { node, id, reason } => self.stream_down(node, id, &reason),
            Event::Reply(reply) => self.reply(reply),
            Event::Refreshed(result) => self.refreshed(result),
            Event::Identified(identity) => {
                self.identity = Some(identity);
                self.identifying = false;
                self.mark_waiting();
            }
            Event::IdentityDenied(refusal) => {
                self.identifying = false;
                self.mark_waiting();
                for entry in self.lanes.iter_mut() {
                    entry.lane.deny_identity(&refusal);
                }
            }
            Event::Flush(reply) => {
                let tickets = self.flush();
                // The flush may have been cancelled.
                let _ = reply.send(tickets);
            }
            Event::EndTransaction(done) => {
                self.end_transaction();
                // The caller may have been cancelled.
                let _ = done.send(());
            }
            Event::Close => self.closing = true,
        }
    }

    /// Creates the send state (a lane) for each partition that has a new queue.
    fn adopt_queues(&mut self) {
        let queues = self.shared.queues.lock();
        for queue in &queues[self.lanes.len()..] {
            let config = LaneConfig {
                topic: queue.topic.clone(),
                partition: queue.partition,
                in_flight_max: self.shared.in_flight_batches,
                idempotent: self.shared.config.idempotence == Idempotence::On,
                delivery_timeout: self.shared.config.delivery_timeout,
            };

            self.lanes.push(LaneEntry {
                lane: Lane::new(config),
                queue: queue.clone(),
                backoff: Backoff::new(&self.cluster.config),
                identity: None,
                stale_view: None,
                sent_to: None,
                stall_check_at: None,
                timer: None,
                dirty: false,
            });
        }
    }

    fn mark(&mut self, lane: usize) {
        if !std::mem::replace(&mut self.lanes[lane].dirty, true) {
            self.dirty.push(lane);
        }
    }

    /// Schedules every partition with pending batches for the next pass of sending.
    fn mark_waiting(&mut self) {
        for lane in 0..self.lanes.len() {
            if !self.lanes[lane].lane.is_empty() {
                self.mark(lane);
            }
        }
    }

    fn reply(&mut self, reply: api::ProduceReply) {
        let now = clock::monotonic();
        let Some(Request {
            node,
            lane: index,
            number,
            ..
        }) = self.in_flight.answered(reply.correlation_id, now)
        else {
            return;
        };

        self.stalls.answered(node, now);
        self.mark(index);
        let entry = &mut self.lanes[index];
        match reply.result {
            Some(api::produce_reply::Result::Produced(produced)) => {
                if produced.throttle_ms > 0 {
                    self.stalls.throttled_at.insert(node, now);
                }
                entry.backoff.reset();
                entry.stale_view = None;
                entry.queue.note_usable(true);

                entry.lane.acknowledged(
                    number,
                    BatchDelivery {
                        base_offset: Offset(produced.base_offset),
                        term: Term(produced.term),
                        durable_on: produced.durable_on.into_iter().map(NodeId).collect(),
                        duplicate: produced.duplicate,
                    },
                );
            }
            Some(api::produce_reply::Result::Error(error)) => {
                if let Some(leader) = error.leader_node {
                    self.cluster.note_leader(
                        &entry.queue.topic,
                        entry.queue.partition.0,
                        NodeId(leader),
                    );
                }
                let advice = entry.lane.refused(number, refusal(error));
                self.apply_retry(index, advice);
            }
            // The result is of a kind that this version does not know, so the outcome is unknown.
            None => {
                let advice = entry.lane.refused(
                    number,
                    Refusal {
                        code: ErrorCode::StorageError,
                        message:
                            "this client cannot understand the broker's response. Upgrade the \
                            client"
                                .into(),
                    },
                );

                self.apply_retry(index, advice);
            }
        }
    }

    fn apply_retry(&mut self, index: usize, advice: RetryAction) {
        let entry = &mut self.lanes[index];
        match advice {
            RetryAction::Continue => return,
            RetryAction::Pause => {}
            RetryAction::Refresh => {
                entry.stale_view = Some(self.cluster.view().version);
                entry.queue.note_usable(false);
            }
        }

        entry
            .lane
            .pause_until(clock::monotonic() + entry.backoff.next_delay());
        if advice == RetryAction::Refresh {
            self.refresh();
        }
    }

    fn stream_down(&mut self, node: NodeId, id: StreamId, reason: &str) {
        if self.streams.get(&node).is_none_or(|stream| stream.id != id) {
            return;
        }

        let was_up = self.streams.remove(&node).is_some_and(|stream| stream.up);
        tracing::debug!(%node, reason, was_up, "produce stream ended");
        let view = self.cluster.view();
        let reason = match view.brokers.get(&node) {
            Some(address) => format!("broker {node} at {address}: {reason}"),
            None => format!("broker {node}: {reason}"),
        };

        for index in 0..self.lanes.len() {
            let entry = &mut self.lanes[index];
            let mut advice = entry.lane.stream_lost(id, &reason);
            let queue = &entry.queue;
            let routed_there = view
                .leader(&queue.topic, queue.partition.0)
                .is_some_and(|(leader, _)| leader == node);

            if routed_there && !entry.lane.is_empty() {
                entry.lane.note_failure(&reason);
                advice = RetryAction::Refresh;
            }
            self.apply_retry(index, advice);

            if advice != RetryAction::Continue {
                self.mark(index);
            }
        }

        let lanes = &self.lanes;
        self.in_flight
            .retain(|request| request.node != node && lanes[request.lane].lane.stream().is_some());
    }

    fn refreshed(&mut self, result: Result<Arc<View>, Attempts>) {
        self.refreshing = false;
        match result {
            Ok(view) => self.shared.adopt(&view),
            Err(attempts) => {
                let reason = format!("no broker answered. Tried {attempts}");
                for entry in &mut self.lanes {
                    entry.lane.note_failure(&reason);
                    if !entry.lane.is_empty() {
                        entry
                            .lane
                            .pause_until(clock::monotonic() + entry.backoff.next_delay());
                    }
                }
            }
        }

        self.adopt_queues();
        self.mark_waiting();
    }

    fn flush(&mut self) -> Vec<Ticket> {
        self.adopt_queues();
        let now = clock::monotonic();
        let mut tickets = Vec::new();
        for index in 0..self.lanes.len() {
            self.lanes[index].queue.close_open();
            self.advance(index, now);
            tickets.extend(self.lanes[index].lane.watch());
        }
        tickets
    }

    fn end_transaction(&mut self) {
        self.adopt_queues();
        self.identity = None;
        let now = clock::monotonic();
        let refusal = transaction_refusal(ABORTED);
        for index in 0..self.lanes.len() {
            self.lanes[index].queue.close_open();
            self.take_queued(index, now);
            self.lanes[index].lane.end_transaction(&refusal);
        }
    }

    fn fire_timers(&mut self) {
        let now = clock::monotonic();
        while let Some((at, lane)) = self.timers.first().copied().filter(|(at, _)| *at <= now) {
            self.timers.remove(&(at, lane));
            self.lanes[lane].timer = None;
            self.mark(lane);
        }
    }

    fn advance_dirty(&mut self) {
        let now = clock::monotonic();
        for index in std::mem::take(&mut self.dirty) {
            self.lanes[index].dirty = false;
            self.advance(index, now);
        }
    }

    /// Does the pending work of one partition: takes its queued batches, fails those that have timed out, sends those
    /// that may be sent, and sets its timer.
    fn advance(&mut self, index: usize, now: Instant) {
        let gathering_since = self.take_queued(index, now);
        let LaneEntry { lane, queue, .. } = &mut self.lanes[index];
        if !self.stalls.throttled_at.is_empty()
            && let Some((leader, _)) = self.cluster.view().leader(&queue.topic, queue.partition.0)
            && let Some(at) = self.stalls.throttled_at.get(&leader)
        {
            lane.restart_timeouts(*at);
        }

        lane.expire(now);
        self.check_stall(index, now);
        if self.lanes[index].lane.wants_identity() {
            self.give_identity(index);
        }

        while self.lanes[index].lane.may_send(now) {
            let Some(node) = self.route(index) else { break };
            let id = self.streams[&node].id;
            let Some(outgoing) = self.lanes[index].lane.send_next(id, now) else {
                break;
            };
            self.send(index, node, outgoing, now);
        }

        if self.lanes[index].stall_check_at.is_none() {
            // Schedule a check now. If the new request or connection gets no response, nothing else wakes this lane.
            self.check_stall(index, now);
        }
        self.set_timer(index, gathering_since, now);
    }

    /// Moves a partition's ready batches from its queue to its send state. If a batch is still collecting records,
    /// returns the time of its first record.
    fn take_queued(&mut self, index: usize, now: Instant) -> Option<Instant> {
        let linger = self.linger(index, now);
        let entry = &mut self.lanes[index];
        let config = &self.shared.config;
        let (taken, left_since) = entry.queue.take(|since| {
            let age = now.saturating_duration_since(since);
            linger.is_some_and(|linger| age >= linger) || age >= config.delivery_timeout
        });

        for gathered in taken {
            let deadline = gathered.since + config.delivery_timeout;
            entry.lane.accept(
                gathered.batch.close(),
                gathered.settler,
                gathered.durability,
                deadline,
            );
        }

        if entry.lane.is_empty() {
            entry.queue.note_usable(true);
        }
        left_since
    }

    /// Returns how long a batch that is not full waits for more records. `None` means that it waits until the broker
    /// answers one of the partition's batches in flight.
    fn linger(&self, index: usize, now: Instant) -> Option<Duration> {
        let config = &self.shared.config;
        let LaneEntry { lane, sent_to, .. } = &self.lanes[index];
        let by_backlog = sent_to.map_or(Duration::ZERO, |node| self.in_flight.wait(node, now));
        let has_room = if by_backlog.is_zero() {
            lane.can_accept()
        } else {
            lane.is_empty()
        };

        has_room.then(|| {
            config
                .linger
                .max(by_backlog.min(config.delivery_timeout / 4))
        })
    }

    fn give_identity(&mut self, index: usize) {
        match self
            .identity
            .filter(|identity| self.lanes[index].identity != Some(*identity))
        {
            Some(identity) => {
                self.lanes[index].identity = Some(identity);
                self.lanes[index].lane.set_identity(identity);
            }
            None if self
                .identity
                .is_some_and(|identity| identity.is_transactional) =>
            {
                let refusal = transaction_refusal(EARLIER_FAILURE);
                self.lanes[index].lane.deny_identity(&refusal);
            }
            None => self.ask_identity(),
        }
    }

    /// Returns the broker for a partition's next batch, or `None` if the partition must wait for metadata or a stream.
    fn route(&mut self, index: usize) -> Option<NodeId> {
        let entry = &mut self.lanes[index];
        if let Some(id) = entry.lane.stream() {
            return self
                .streams
                .iter()
                .find(|(_, stream)| stream.id == id)
                .map(|(node, _)| *node);
        }

        let view = self.cluster.view();
        let stale = entry
            .stale_view
            .is_some_and(|version| view.version <= version);
        let leader = view
            .leader(&entry.queue.topic, entry.queue.partition.0)
            .filter(|_| !stale);
        let Some((node, address)) = leader else {
            if !stale {
                // Even the refreshed view has no leader, so refresh again after a backoff.
                entry.stale_view = Some(view.version);
                entry
                    .lane
                    .pause_until(clock::monotonic() + entry.backoff.next_delay());
                entry.lane.note_failure(NO_LEADER);
                return None;
            }

            self.refresh();
            return None;
        };

        match self.streams.get(&node) {
            Some(stream) => stream.up.then_some(node),
            None => {
                self.dial(node, address);
                None
            }
        }
    }

    fn dial(&mut self, node: NodeId, address: &str) {
        self.next_id += 1;
        let id = StreamId(self.next_id);
        let (requests, receiver) = mpsc::unbounded_channel();
        self.streams.insert(
            node,
            Stream {
                id,
                up: false,
                dialled_at: clock::monotonic(),
                requests,
            },
        );

        match self.cluster.connections.stub(Purpose::Requests, address) {
            Ok(stub) => {
                tokio::spawn(stream::run(stub, node, id, receiver, self.answers.clone()).boxed());
            }
            Err(error) => {
                // Cannot fail, because this task holds the receiver.
                let _ = self.answers.send(Event::StreamDown {
                    node,
                    id,
                    reason: error.to_string(),
                });
            }
        }
    }

    fn send(&mut self, index: usize, node: NodeId, outgoing: Outgoing, sent_at: Instant) {
        self.lanes[index].sent_to = Some(node);
        let queue = &self.lanes[index].queue;
        self.next_id += 1;

        let correlation_id = self.next_id;
        self.in_flight.insert(
            correlation_id,
            Request {
                node,
                lane: index,
                number: outgoing.number,
                sent_at,
            },
        );

        let timeout = time_left(outgoing.deadline).unwrap_or(Duration::from_millis(1));
        let request = api::ProduceRequest {
            correlation_id,
            topic: queue.topic.to_string(),
            partition: queue.partition.0,
            batch: outgoing.bytes,
            durability: outgoing.durability.convert().into(),
            timeout_ms: u32::try_from(timeout.as_millis())
                .unwrap_or(u32::MAX)
                .clamp(1, BROKER_TIMEOUT_MS_MAX),
            transactional_id: self.shared.transactional_id.clone().unwrap_or_default(),
        };

        // If the stream has just ended, its `StreamDown` event will trigger the retry.
        let _ = self.streams[&node].requests.send(request);
    }

    fn set_timer(&mut self, index: usize, gathering_since: Option<Instant>, now: Instant) {
        let config = &self.shared.config;
        let linger = self.linger(index, now);
        let entry = &mut self.lanes[index];
        let gathering = gathering_since.map(|since| match linger {
            Some(linger) => (since + linger)
                .min(now + RECHECK_INTERVAL)
                .max(since + config.linger),
            None => since + config.delivery_timeout,
        });
        let at = [entry.lane.wake_at(), gathering, entry.stall_check_at]
            .into_iter()
            .flatten()
            .min();

        if at == entry.timer {
            return;
        }

        if let Some(old) = entry.timer {
            self.timers.remove(&(old, index));
        }
        entry.timer = at;
        self.timers.extend(at.map(|at| (at, index)));
    }

    fn refresh(&mut self) {
        if std::mem::replace(&mut self.refreshing, true) {
            return;
        }

        let cluster = self.cluster.clone();
        let answers = self.answers.clone();
        let missing = self.shared.config.missing_topic;
        tokio::spawn(
            async move {
                let seen = cluster.view().version;
                // The sender task may have ended already.
                let _ = answers.send(Event::Refreshed(cluster.refresh(seen, missing).await));
            }
            .boxed(),
        );
    }

    fn ask_identity(&mut self) {
        // A transactional producer gets its identity when a transaction begins.
        if self.shared.transactional_id.is_some() || std::mem::replace(&mut self.identifying, true)
        {
            return;
        }
        tokio::spawn(fetch_producer_id(self.cluster.clone(), self.answers.clone()).boxed());
    }

    fn idle(&self) -> bool {
        self.lanes
            .iter()
            .all(|entry| entry.lane.is_empty() && entry.queue.is_empty())
            && self.shared.queues.lock().len() == self.lanes.len()
    }
}

/// The largest timeout that a produce request gives the broker for replicating the batch to a majority.
const BROKER_TIMEOUT_MS_MAX: u32 = 30_000;

const ABORTED: &str = "its transaction ended without a commit before the record was stored. Send the \
    record again in a new transaction";

const EARLIER_FAILURE: &str = "an earlier record of the transaction failed, and that record's error gives \
    the reason. Abort the transaction, then repeat it";

fn transaction_refusal(message: &str) -> Refusal {
    Refusal {
        code: ErrorCode::InvalidTransactionState,
        message: message.to_owned(),
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
