//! Carries a queue's calls to the share coordinator and to the dead-letter topic.

use std::collections::BTreeMap;
use std::time::Duration;

use raftline_coordinators::shares::limits::RUNTIME;
use raftline_coordinators::shares::queue::{DeadLetter, QueueRead};
use raftline_coordinators::shares::{ShareAnswer, ShareCoordinator};
use raftline_executor::payload::{OutReply, Payload};
use raftline_executor::share_batches::{Origin, dead_letters};
use raftline_machines::machine::{Freshness, RuntimeConfig};
use raftline_machines::runtime::RuntimeEvent;
use raftline_proto::batch::BatchHeader;
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex, TopicId};
use raftline_proto::shares::Request;
use raftline_proto::shares::request::Operation;
use raftline_shard::controller::internal_topics::SHARES;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::types::{Durability, Event, Precondition, ProduceRequest, Reply, RequestId};

use super::machines::{HostedMachine, Machines, Simulated};
use super::requests::{RequestInfo, Requester};
use super::shares::{DEAD_LETTERS, QueueInput, SHARE_GROUP, SOURCE_TOPIC};
use super::{Step, World};
use crate::facts::shares::ShareFact;
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::plan::Plan;
use crate::random::Odds;

/// The process and the instance number of a queue.
type QueueId = (Life, u64);

/// A queue's request to another partition's leader.
#[derive(Clone)]
pub enum QueueCall {
    Coordinator(Operation),
    DeadLetters(Vec<DeadLetter>),
}

/// One attempt of a call, on its way to the presumed leader.
pub struct QueueHop {
    queue: QueueId,
    ticket: u64,
    call: QueueCall,
}

/// The part of a broker that waits for the reply of a shard or of the coordinator.
pub(super) enum ShareRelay {
    Read(QueueId, QueueRead),
    Call(QueueHop),
}

impl Simulated for ShareCoordinator {
    fn running(machines: &mut Machines) -> &mut BTreeMap<GroupId, HostedMachine<Self>> {
        &mut machines.shares
    }

    fn is_bound_to(topic: &TopicImage) -> bool {
        topic.name == SHARES.name
    }

    fn create(
        plan: &Plan,
        _: &MetadataImage,
        _: PartitionIndex,
        _: &Machines,
    ) -> Option<(Self, RuntimeConfig)> {
        Some((
            Self::default(),
            RuntimeConfig {
                append_timeout: plan.load.patience,
                ..RUNTIME
            },
        ))
    }

    fn respond(world: &mut World, _: Life, request: RequestId, answer: ShareAnswer) {
        if let Some(Requester::Share(relay)) = world.take_pending(request)
            && let ShareRelay::Call(QueueHop { queue, ticket, .. }) = *relay
        {
            let is_failure = answer.is_err();
            world.return_to_queue(queue, is_failure, QueueInput::Answer(ticket, Some(answer)));
        }
    }

    fn mark(_: &mut World, _: &RuntimeEvent) {}
}

impl World {
    /// Starts one attempt of a call. It may arrive long after its timeout.
    pub(super) fn send_queue_call(&mut self, queue: QueueId, ticket: u64, call: QueueCall) {
        let (topic, failure) = match call {
            QueueCall::Coordinator(_) => (SHARES.name, QueueInput::Answer(ticket, None)),
            QueueCall::DeadLetters(_) => (DEAD_LETTERS, QueueInput::DeadLetters(ticket, 0)),
        };
        let Some(to) = self
            .internal_group(topic)
            .and_then(|group| self.route(queue.0, group))
        else {
            return self.send_to_queue(queue, RETRY_PAUSE, failure);
        };

        self.send_to_queue(queue, CALL_TIMEOUT, failure);
        let straggles = self.faults_ended_at.is_none() && self.rng.hit(Odds::percent(1));
        let delay = if straggles {
            self.rng.span(CALL_TIMEOUT, CALL_TIMEOUT * 4)
        } else {
            self.hop_delay()
        };

        self.heap.push(
            self.heap.now() + delay,
            Step::QueueHop {
                to,
                hop: Box::new(QueueHop {
                    queue,
                    ticket,
                    call,
                }),
            },
        );
    }

    pub(super) fn on_queue_hop(&mut self, to: NodeId, hop: Box<QueueHop>) {
        if let Some(at) = self.resumes_at(to) {
            return self.heap.push(at, Step::QueueHop { to, hop });
        }
        let Some(life) = self.nodes.get(&to).and_then(crate::node::Node::life) else {
            return;
        };

        let request = self.next_request();
        let call = hop.call.clone();
        let asker = Requester::Share(Box::new(ShareRelay::Call(*hop)));
        match call {
            QueueCall::Coordinator(operation) => {
                self.add_pending(request, asker, life, RequestInfo::Other);
                let asked = Request {
                    group: SHARE_GROUP.to_owned(),
                    may_create: true,
                    operation: Some(operation),
                };
                self.ask_machine::<ShareCoordinator>(life, request, asked, Freshness::Local);
            }
            QueueCall::DeadLetters(letters) => {
                let (Some(now), Some(group)) =
                    (self.clocks(life), self.internal_group(DEAD_LETTERS))
                else {
                    return;
                };

                // The checkers identify a batch by its content, so each attempt needs its own.
                let origin = Origin {
                    group: &request.0.to_string(),
                    topic: SOURCE_TOPIC,
                    partition: 0,
                    topic_id: TopicId(1),
                    dead_letter_topic_id: TopicId(2),
                    copies_records: false,
                };
                let (batch, count) = dead_letters(origin, &letters, &[], (now.wall, usize::MAX));
                assert_eq!(count, letters.len(), "the batch has no size limit");

                let content = self.report_batch(to, &batch);
                let durability = Durability::Quorum;
                let info = BatchHeader::decode(&batch)
                    .expect("a batch just built")
                    .info();
                self.add_pending(
                    request,
                    asker,
                    life,
                    RequestInfo::Produce {
                        group,
                        content,
                        info,
                        durability,
                    },
                );

                let deadline = now.monotonic + self.plan.load.patience;
                let precondition = Precondition::None;
                let produce = ProduceRequest {
                    request,
                    group,
                    in_term: None,
                    batch: info,
                    durability,
                    deadline,
                    precondition,
                };

                self.deliver(
                    to,
                    self.shard_of(group),
                    Event::Produce {
                        produce,
                        payload: Payload::Batch(batch),
                    },
                );
            }
        }
    }

    pub(super) fn relay_share_reply(&mut self, relay: ShareRelay, reply: OutReply) {
        match relay {
            ShareRelay::Read(queue, read) => {
                let delay = if matches!(reply, OutReply::Fetched(_)) {
                    Duration::from_micros(50)
                } else {
                    RETRY_PAUSE
                };
                self.send_to_queue(queue, delay, QueueInput::Read(read, reply));
            }
            ShareRelay::Call(QueueHop {
                queue,
                ticket,
                call: QueueCall::DeadLetters(mut letters),
            }) => {
                if !matches!(reply, OutReply::Shard(Reply::Produced(Ok(_)))) {
                    letters.clear();
                }

                for letter in &letters {
                    self.mark(Mark::DeadLetterWritten);
                    self.judge
                        .fact(&Fact::Share(ShareFact::DeadLettered(letter.offset)));
                }

                self.return_to_queue(
                    queue,
                    letters.is_empty(),
                    QueueInput::DeadLetters(ticket, letters.len()),
                );
            }
            ShareRelay::Call(_) => {}
        }
    }

    fn return_to_queue(&mut self, queue: QueueId, is_failure: bool, input: QueueInput) {
        if self.faults_ended_at.is_some() || !self.rng.hit(Odds::percent(1)) {
            let delay = self.hop_delay()
                + if is_failure {
                    RETRY_PAUSE
                } else {
                    Duration::ZERO
                };
            self.send_to_queue(queue, delay, input);
        }
    }
}

const CALL_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(30);
