//! Runs a share group on the first partition of the first topic. The queue and the coordinator are the broker's real
//! code. This file replaces the services that connect them (`broker/services/src/shares`), and `share_relay` replaces
//! their calls, which may be slow, lost or repeated.

use raftline_proto::metadata::PartitionRecord;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftline_coordinators::shares::queue::{
    AcquireLimits, AcquiredRange, DeadLetter, QueueRead, ReadResult, ReadTarget, Task, WriteNumber,
};
use raftline_coordinators::shares::{Queue, ShareAnswer};
use raftline_executor::payload::OutReply;
use raftline_executor::share_batches::scan;
use raftline_proto::ids::{GroupId, Offset, Term, TopicId};
use raftline_proto::shares::reply::Response as Answer;
use raftline_proto::shares::request::Operation;
use raftline_proto::shares::{Heartbeat, Open, Partition, Subscription};
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::Isolation;
use raftline_shard::controller::group_configs::{DEAD_LETTER_TOPIC, ShareSettings};
use raftline_shard::controller::internal_topics::SHARES;
use raftline_shard::types::{
    ControllerCommand, Event, FetchError, FetchRequest, Reply, RequestId, ServedBy,
};

use super::requests::{FetchInfo, RequestInfo, Requester};
use super::share_relay::{QueueCall, ShareRelay};
use super::{Step, World};
use crate::clients::share_consumer::{ShareCall, ShareConsumer};
use crate::clients::{Client, Response};
use crate::facts::shares::{ShareFact, ShareSource};
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::trace::Place;

pub(super) const SHARE_GROUP: &str = "workers";
pub(super) const SOURCE_TOPIC: &str = "topic-1";
pub(super) const DEAD_LETTERS: &str = "dlq.workers";
const SOURCE: Partition = Partition::new(TopicId(1), 0);

/// The queue of one process.
pub(super) struct HostedQueue {
    /// A random id of this instance. It keeps its events from reaching a later instance.
    number: u64,
    term: Term,
    /// `None` until the progress is loaded.
    queue: Option<Queue>,
    /// The request that is at the coordinator, and the ticket of its latest attempt.
    call: Option<(u64, Operation)>,
    letters: Option<(u64, Vec<DeadLetter>)>,
    /// The responses that wait for a write.
    waiting: Vec<WaitingResponse>,
    tick_at: Option<Monotonic>,
}

struct WaitingResponse {
    write: WriteNumber,
    request: RequestId,
    is_acknowledged: bool,
    acquired: Vec<AcquiredRange>,
}

/// An event that is delivered to a queue.
pub enum QueueInput {
    /// The coordinator's answer to the attempt with this ticket, or `None` if the attempt failed or timed out.
    Answer(u64, Option<ShareAnswer>),
    /// The number of dead letters that the attempt with this ticket has committed.
    DeadLetters(u64, usize),
    Read(QueueRead, OutReply),
    Tick(Monotonic),
    /// The broker notices that it may have lost the partition's leadership.
    CheckLeadership,
}

impl World {
    /// Returns the commands that create the group's topics.
    pub(super) fn share_creations(&self, replication: u32) -> Vec<ControllerCommand> {
        let create =
            |id, name: &str, configs: BTreeMap<String, String>| ControllerCommand::CreateTopic {
                id: TopicId(id),
                name: name.to_owned(),
                partitions: Some(1),
                replication: Some(replication),
                configs: configs
                    .into_iter()
                    .chain([(
                        "segment.bytes".to_owned(),
                        self.plan.segment_bytes.to_string(),
                    )])
                    .collect(),
                assignment: Vec::new(),
            };

        let commands = vec![
            create(1004, SHARES.name, SHARES.configs()),
            create(1005, DEAD_LETTERS, BTreeMap::new()),
        ];
        self.plan.upkeep.shares.map_or_else(Vec::new, |_| commands)
    }

    pub(super) fn add_share_consumers(&mut self) {
        let Some(load) = self.plan.upkeep.shares else {
            return;
        };
        for name in 1..=load.consumers {
            self.add_client(Client::ShareConsumer(ShareConsumer::new(name, load)));
        }
    }

    /// Handles a consumer's request. It waits only for its commit, not for records.
    pub(super) fn on_share_call(&mut self, life: Life, request: RequestId, call: &ShareCall) {
        let (Some(now), Some(source)) = (self.clocks(life), self.share_source()) else {
            return self.refuse_share_call(life, request);
        };

        if self.hosted_queue(life).is_none() {
            self.start_queue(life, source.group);
        }

        if self
            .hosted_queue(life)
            .is_none_or(|hosted| hosted.queue.is_none())
        {
            // A consumer stays with a leader whose queue is still loading.
            let response = self.hosted_queue(life).map(|_| Response::Share(Vec::new()));
            return self.respond_to_consumer(life, request, response);
        }

        self.judge.fact(&Fact::Share(ShareFact::Arrived {
            request,
            call,
            at: self.heap.now(),
            source,
        }));

        let Some(HostedQueue {
            queue: Some(queue),
            waiting,
            ..
        }) = self.hosted_queue(life)
        else {
            return;
        };

        if let Some(holder) = call.closed {
            queue.release_all(now, holder);
        }

        let is_acknowledged = queue
            .acknowledge(now, call.holder, &call.acknowledgements)
            .is_ok();
        queue.want(now, now.monotonic);

        let limits = AcquireLimits {
            records_max: call.records_max,
            bytes_max: 64 << 10,
            is_strict: request.0.is_multiple_of(2),
        };
        let acquired = queue.acquire(now, call.holder, limits).ranges;
        waiting.push(WaitingResponse {
            write: queue.pending_write(),
            request,
            is_acknowledged,
            acquired,
        });

        if !is_acknowledged {
            self.mark(Mark::AcknowledgementRefused);
        }
        self.advance_queue(life);
    }

    pub(super) fn deliver_to_queue(&mut self, life: Life, number: u64, input: QueueInput) {
        if let Some(at) = self.resumes_at(life.node) {
            return self.heap.push(
                at,
                Step::QueueInput {
                    life,
                    number,
                    input: Box::new(input),
                },
            );
        }

        let leads_in = self
            .share_source()
            .and_then(|source| self.leads_in(life, source.group));
        let Some(hosted) = self
            .hosted_queue(life)
            .filter(|hosted| hosted.number == number)
        else {
            return;
        };

        match (input, &mut hosted.queue) {
            (QueueInput::Answer(ticket, answer), _) => {
                if let Some((_, operation)) = hosted.call.take_if(|(latest, _)| *latest == ticket) {
                    self.on_coordinator_answer(life, operation, answer);
                }
            }
            (QueueInput::DeadLetters(ticket, count), Some(queue)) => {
                if let Some((_, letters)) = hosted.letters.take_if(|(latest, _)| *latest == ticket)
                {
                    queue.dead_letters_written(&letters[..count]);
                }
            }
            (QueueInput::Read(read, reply), Some(queue)) => {
                let result = match reply {
                    OutReply::Fetched(mut found) => {
                        found.hide_markers_and_aborted();
                        ReadResult::Batches(scan(found.batches, &read, queue.settings()))
                    }
                    OutReply::Shard(Reply::Fetched(Err(FetchError::OffsetOutOfRange {
                        start_offset,
                        high_watermark,
                        ..
                    }))) => ReadResult::OutOfRange {
                        start: start_offset.0,
                        end: high_watermark.0,
                    },
                    _ => ReadResult::Batches(Vec::new()),
                };
                let is_overtaken = matches!(result, ReadResult::OutOfRange { .. });

                queue.read_finished(&read, result);
                if is_overtaken {
                    self.mark(Mark::RetentionPassedQueue);
                }
            }
            (QueueInput::Tick(at), _) => {
                hosted.tick_at = hosted.tick_at.filter(|planned| *planned != at)
            }
            (QueueInput::CheckLeadership, _) if leads_in != Some(hosted.term) => {
                self.stop_queue(life)
            }
            (
                QueueInput::CheckLeadership | QueueInput::DeadLetters(..) | QueueInput::Read(..),
                _,
            ) => {}
        }

        self.advance_queue(life);
    }

    /// Lets the process's queue notice a change of leadership, but only after a while.
    pub(super) fn supervise_queue(&mut self, life: Life) {
        if let Some(number) = self.hosted_queue(life).map(|hosted| hosted.number) {
            // The delay is fixed for each queue, or the shortest of many delays would apply.
            let delay = Duration::from_millis(number % 2000);
            self.send_to_queue((life, number), delay, QueueInput::CheckLeadership);
        }
    }

    pub(super) fn send_to_queue(
        &mut self,
        (life, number): (Life, u64),
        delay: Duration,
        input: QueueInput,
    ) {
        self.heap.push(
            self.heap.now() + delay,
            Step::QueueInput {
                life,
                number,
                input: Box::new(input),
            },
        );
    }

    /// Describes the records that the group has not finished, if there are any.
    pub(super) fn unfinished_share_records(&self) -> Option<String> {
        let ShareSource {
            group, isolation, ..
        } = self.share_source()?;
        let ledger = self.judge.checks.ledger();
        let end = if isolation == Isolation::ReadCommitted {
            ledger.stable_offset(group, Offset::ZERO)
        } else {
            ledger.next_offset(group)
        };

        let processes = self.nodes.values().filter_map(|node| node.process.as_ref());
        let runtimes =
            processes.flat_map(|it| it.machines.shares.values().map(|hosted| &hosted.runtime));
        let leader = runtimes
            .filter(|it| it.leads_in().is_some())
            .max_by_key(|it| it.leads_in());
        let head =
            leader.and_then(|it| it.machine().head(SHARE_GROUP, SOURCE.topic(), SOURCE.index));
        head.is_none_or(|head| head.start < end.0)
            .then(|| format!("the share group has not reached offset {end}: {head:?}"))
    }

    fn share_source(&self) -> Option<ShareSource> {
        let isolation = if self.plan.transactions.is_some() {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        };
        Some(ShareSource {
            backoff: self.plan.upkeep.shares?.backoff,
            group: self.internal_group(SOURCE_TOPIC)?,
            isolation,
        })
    }

    fn share_settings(&self) -> Option<ShareSettings> {
        let load = self.plan.upkeep.shares?;
        let source = self.share_source()?;
        Some(ShareSettings {
            lock_duration: load.lock,
            deliveries_max: load.deliveries_max,
            unfinished_max: load.unfinished_max,
            isolation: source.isolation,
            backoff: load.backoff,
            ..ShareSettings::of(
                &[(DEAD_LETTER_TOPIC.name.to_owned(), DEAD_LETTERS.to_owned())].into(),
            )
        })
    }

    fn hosted_queue(&mut self, life: Life) -> Option<&mut HostedQueue> {
        self.machines(life)?.queue.as_mut()
    }

    /// Returns the share group's partition as the process's metadata describes it.
    fn source_record(&mut self, life: Life) -> Option<&PartitionRecord> {
        let image = self.machines(life)?.image.as_ref()?;
        image.topics.get(SOURCE.topic())?.partitions.first()
    }

    fn start_queue(&mut self, life: Life, group: GroupId) {
        if self
            .source_record(life)
            .is_some_and(PartitionRecord::is_recovering)
        {
            return;
        }

        let (Some(term), number) = (self.leads_in(life, group), self.rng.any()) else {
            return;
        };

        if let Some(machines) = self.machines(life) {
            let (queue, call, letters, waiting, tick_at) = Default::default();
            machines.queue = Some(HostedQueue {
                number,
                term,
                queue,
                call,
                letters,
                waiting,
                tick_at,
            });
        }

        let heartbeat = Heartbeat {
            member_id: life.to_string(),
            subscription: Some(Subscription {
                topics: vec![SOURCE_TOPIC.to_owned()],
            }),
            session_timeout_ms: 2000,
            ..Heartbeat::default()
        };
        self.call_coordinator(life, Operation::Heartbeat(heartbeat));
    }

    fn stop_queue(&mut self, life: Life) {
        let stopped = self
            .machines(life)
            .and_then(|machines| machines.queue.take());
        for waiting in stopped.into_iter().flat_map(|hosted| hosted.waiting) {
            self.refuse_share_call(life, waiting.request);
        }
    }

    fn on_coordinator_answer(
        &mut self,
        life: Life,
        operation: Operation,
        answer: Option<ShareAnswer>,
    ) {
        let setback = self
            .source_record(life)
            .and_then(|record| record.setbacks().last().copied());
        let open = Operation::Open(Open {
            partition: Some(SOURCE),
            owner: self.rng.any(),
            start: Some(0),
            setback_stamp: setback.map(|setback| setback.stamp.0),
        });

        match (
            answer.filter(|answer| !answer.as_ref().is_err_and(|failure| failure.is_retriable())),
            operation,
        ) {
            (None, Operation::Open(_)) | (Some(Ok(Answer::Membership(_))), _) => {
                self.call_coordinator(life, open)
            }
            (None, operation) => self.call_coordinator(life, operation),
            (Some(Ok(Answer::Progress(progress))), _) => {
                if !progress.pages.is_empty() {
                    self.mark(Mark::UnfinishedRecordsTakenOver);
                }

                let (Some(now), Some(settings)) = (self.clocks(life), self.share_settings()) else {
                    return;
                };

                let queue = Queue::open(now, SOURCE, &progress, Arc::new(settings), Arc::default())
                    .expect("valid pages");
                self.hosted_queue(life)
                    .map(|hosted| hosted.queue.replace(queue));
            }
            (Some(Ok(_)), _) => {
                _ = self
                    .hosted_queue(life)
                    .and_then(|hosted| hosted.queue.as_mut())
                    .map(Queue::write_committed)
            }
            (Some(Err(_)), operation) => {
                if matches!(operation, Operation::Write(_)) {
                    self.mark(Mark::QueueFenced);
                }
                self.stop_queue(life);
            }
        }
    }

    fn call_coordinator(&mut self, life: Life, operation: Operation) {
        let ticket = self.rng.any();
        let Some(hosted) = self.hosted_queue(life) else {
            return;
        };
        hosted.call = Some((ticket, operation.clone()));
        let queue = (life, hosted.number);
        self.send_queue_call(queue, ticket, QueueCall::Coordinator(operation));
    }

    /// Sends the responses whose write has committed, starts the queue's tasks, and sets its timer.
    fn advance_queue(&mut self, life: Life) {
        let read_bytes = self.rng.index_through(16 << 10) + 2;

        let (
            Some(now),
            Some(HostedQueue {
                number,
                queue: Some(queue),
                waiting,
                ..
            }),
        ) = (self.clocks(life), self.hosted_queue(life))
        else {
            return;
        };

        queue.tick(now);
        let ready: Vec<_> = waiting
            .extract_if(.., |response| response.write <= queue.committed())
            .collect();
        let tasks: Vec<_> = std::iter::from_fn(|| queue.next_task(now, read_bytes)).collect();
        let id = (life, *number);
        let deadline = queue.next_deadline(now);

        for WaitingResponse {
            request,
            is_acknowledged,
            acquired,
            ..
        } in ready
        {
            self.trace(Place::on(life.node), "shared", request.0, || {
                format!("{is_acknowledged}, {acquired:?}")
            });
            self.judge.fact(&Fact::Share(ShareFact::Answered {
                request,
                is_acknowledged,
                acquired: &acquired,
            }));
            self.respond_to_consumer(life, request, Some(Response::Share(acquired)));
        }

        for task in tasks {
            match task {
                Task::Read(read) => self.read_for_queue(id, read, read_bytes),
                Task::Write(write) => self.call_coordinator(life, Operation::Write(write)),
                Task::DeadLetters(letters) => {
                    let ticket = self.rng.any();
                    self.hosted_queue(life)
                        .map(|hosted| hosted.letters.replace((ticket, letters.clone())));
                    self.send_queue_call(id, ticket, QueueCall::DeadLetters(letters));
                }
            }
        }

        let due = deadline
            .zip(self.nodes.get(&life.node))
            .map(|(deadline, node)| node.virtual_time(deadline));
        let Some(at) = due.map(|at| at.max(Monotonic(self.heap.now().0 + 1))) else {
            return;
        };

        if let Some(hosted) = self
            .hosted_queue(life)
            .filter(|it| it.tick_at.is_none_or(|planned| at < planned))
        {
            hosted.tick_at = Some(at);
            self.send_to_queue(id, at.since(self.heap.now()), QueueInput::Tick(at));
        }
    }

    fn read_for_queue(&mut self, (life, number): (Life, u64), read: QueueRead, bytes_max: usize) {
        let (
            Some(now),
            Some(ShareSource {
                group, isolation, ..
            }),
        ) = (self.clocks(life), self.share_source())
        else {
            return;
        };

        let wait = Duration::from_millis(if read.target == ReadTarget::Ahead {
            300
        } else {
            0
        });
        let request = self.next_request();
        let from = Offset(read.from);
        let served_by = ServedBy::Leader;
        let asker = Requester::Share(Box::new(ShareRelay::Read((life, number), read)));

        self.add_pending(
            request,
            asker,
            life,
            RequestInfo::Fetch(FetchInfo {
                group,
                from,
                served_by,
                isolation,
            }),
        );

        let bytes_max = bytes_max as u64;
        let deadline = now.monotonic + wait;
        let fetch = FetchRequest {
            request,
            group,
            from,
            bytes_min: 1,
            bytes_max,
            deadline,
            served_by,
            isolation,
            known_term: None,
            known_offsets: None,
        };

        self.deliver(life.node, self.shard_of(group), Event::Fetch(fetch));
    }

    fn refuse_share_call(&mut self, life: Life, request: RequestId) {
        self.respond_to_consumer(life, request, None);
    }

    fn respond_to_consumer(&mut self, life: Life, request: RequestId, response: Option<Response>) {
        if let Some(Requester::Client { number, tag, .. }) = self.take_pending(request) {
            self.send_back(number, life.node, tag, response);
        }
    }
}
