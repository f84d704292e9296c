//! Carries the traffic of the clients. Messages on a connection stay in order, and are lost if the node
//! dies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftline_executor::payload::{FetchedBatches, OutReply, Payload};
use raftline_proto::entry::BatchInfo;
use raftline_proto::ids::{GroupId, Index, NodeId, Term, TopicId};
use raftline_proto::producers::SEQUENCE_MAX;
use raftline_proto::time::Monotonic;
use raftline_proto::transactions::BatchRole;
use raftline_shard::controller::internal_topics::{GROUPS, InternalTopic, TRANSACTIONS};
use raftline_shard::image::{MetadataImage, Schemas, TopicImage};
use raftline_shard::topic_configs::Cleanup;
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::types::{
    ControllerCommand, ControllerReply, Durability, EmptyFetch, Event, FetchError, FetchRequest,
    Precondition, ProduceError, ProduceRequest, Reply, RequestId, ServedBy, SplitPhase,
};

use super::machines::MachineInput;
use super::redis::REDIS_TOPIC;
use super::requests::{FetchInfo, GroupCommit, Pending, RequestInfo, Requester, committed_by};
use super::shares::DEAD_LETTERS;
use super::{Step, World};
use crate::clients::topic_admin::FIRST_EXTRA_TOPIC;
use crate::clients::{Call, Client, ClientEnv, ClientOutput, Request, Response};
use crate::counter::COUNTER;
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::plan::{Load, Plan};
use crate::random::Random;
use crate::trace::Place;

/// The index of the simulated client that relays the nodes' own commands to the controller, and sends the simulator's
/// requests.
pub(super) const REPORTER: usize = 1;

/// All clients, their pending requests, and the latest metadata.
pub struct ClientPool {
    pub(super) load: Load,
    rng: Random,
    clients: Vec<Client>,
    /// The scheduled wake-up of each client.
    wakes: Vec<Option<Monotonic>>,
    /// The partitions that have clients.
    pub(super) served: Vec<GroupId>,
    /// The partitions that appeared in the metadata and have no clients yet.
    pub(super) found: Vec<(GroupId, TopicId, Cleanup)>,
    /// The number of topics in the plan.
    topics: usize,
    /// The newest metadata that any node has published.
    image: MetadataImage,
    /// The newest contents of the schema registry, and the metadata log index that they reflect.
    schemas: (Index, Schemas),
    /// The Raft groups of the partitions of deleted topics.
    gone: BTreeSet<GroupId>,
    pub(super) pending: BTreeMap<RequestId, Pending>,
    pub(super) next_request: u64,
    /// The arrival time of the latest message for each client, node and direction, which keeps messages in order.
    lanes: BTreeMap<(usize, NodeId, Direction), Monotonic>,
    /// The node to which each batch was first sent, by the batch's hash.
    pub(super) first_asked: BTreeMap<u64, NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Direction {
    ToNode,
    ToClient,
}

impl ClientPool {
    #[must_use]
    pub fn new(plan: &Plan, rng: Random) -> Self {
        Self {
            load: plan.load,
            rng,
            clients: Vec::new(),
            wakes: Vec::new(),
            served: Vec::new(),
            found: Vec::new(),
            topics: plan.topics.len(),
            image: MetadataImage::default(),
            schemas: Default::default(),
            gone: BTreeSet::new(),
            pending: BTreeMap::new(),
            next_request: 0,
            lanes: BTreeMap::new(),
            first_asked: BTreeMap::new(),
        }
    }

    #[must_use]
    pub fn clients(&self) -> &[Client] {
        &self.clients
    }

    pub(super) fn clients_mut(&mut self) -> &mut [Client] {
        &mut self.clients
    }

    /// Returns whether producers and consumers have been created for all `partitions` partitions of the plan.
    #[must_use]
    pub fn is_complete(&self, partitions: usize) -> bool {
        self.served.len() == partitions
    }

    /// Returns whether any node has seen the deletion of the topic to which this Raft group belongs.
    #[must_use]
    pub fn is_deleted(&self, group: GroupId) -> bool {
        self.gone.contains(&group)
    }

    #[must_use]
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// Notes the new partitions in a node's published metadata. Returns the Raft groups of newly deleted partitions.
    pub fn learn(&mut self, image: &MetadataImage) -> Vec<GroupId> {
        if image.applied > self.schemas.0 {
            self.schemas = (image.applied, image.schemas.clone());
        }

        if image.topics.len() < self.topics.min(1) {
            return Vec::new();
        }

        let mut gone = Vec::new();
        if image.applied > self.image.applied {
            let groups = |image: &MetadataImage| -> BTreeSet<GroupId> {
                let partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
                partitions.map(|partition| partition.group).collect()
            };
            gone.extend(groups(&self.image).difference(&groups(image)));
            self.gone.extend(&gone);
            self.image = image.clone();
        }

        let is_used = |topic: &&Arc<TopicImage>| {
            topic.id < FIRST_EXTRA_TOPIC
                && InternalTopic::named(&topic.name).is_none()
                && !is_table(&topic.configs)
                && topic.name != DEAD_LETTERS
                && topic.name != COUNTER
        };

        for topic in image.topics.iter().filter(is_used) {
            for partition in &topic.partitions {
                let found = (partition.group, topic.id, Cleanup::of(&topic.configs));
                if !self.served.contains(&partition.group) && !self.found.contains(&found) {
                    self.found.push(found);
                }
            }
        }

        gone
    }

    pub(super) fn delay(&mut self) -> Duration {
        self.rng
            .span(Duration::from_micros(50), self.load.delay_max)
    }

    /// Returns the arrival time of a new message between a client and a node. It never overtakes earlier messages.
    pub(super) fn arrival(
        &mut self,
        now: Monotonic,
        client: usize,
        node: NodeId,
        way: Direction,
        delay: Duration,
    ) -> Monotonic {
        let last = self.lanes.entry((client, node, way)).or_default();
        *last = (now + delay).max(Monotonic(last.0 + 1));
        *last
    }
}

impl World {
    /// Queues a command that a node sends to the controller, such as a damage report. It is retried until it is
    /// accepted.
    pub(super) fn report(&mut self, command: ControllerCommand) {
        if let Some(Client::Admin(reporter)) = self.users.clients.get_mut(REPORTER) {
            reporter.add(command);
        }
        let at = self.heap.now() + self.users.delay();
        self.schedule_wake(REPORTER, at);
    }

    pub(super) fn add_client(&mut self, client: Client) {
        let number = self.users.clients.len();
        self.users.clients.push(client);
        self.users.wakes.push(None);
        let at = self.heap.now() + self.users.delay();
        self.schedule_wake(number, at);
    }

    /// Schedules a client's wake-up, unless an earlier one is scheduled.
    pub(super) fn schedule_wake(&mut self, client: usize, at: Monotonic) {
        let Some(planned) = self.users.wakes.get_mut(client) else {
            return;
        };
        if planned.is_none_or(|planned| at < planned) {
            *planned = Some(at);
            self.heap.push(at, Step::Client { client, at });
        }
    }

    pub(super) fn wake_client(&mut self, client: usize, at: Monotonic) {
        match self.users.wakes.get_mut(client) {
            Some(planned) if *planned == Some(at) => *planned = None,
            Some(_) | None => return,
        }
        self.with_client(client, |client, around, output| client.wake(around, output));
    }

    pub(super) fn response(&mut self, client: usize, tag: u64, response: Option<Response>) {
        self.with_client(client, |client, around, output| {
            client.on_response(tag, response, around, output)
        });
    }

    fn with_client(
        &mut self,
        number: usize,
        act: impl FnOnce(&mut Client, &mut ClientEnv<'_>, &mut ClientOutput),
    ) {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        let group_ends = self.group_ends();
        let now = self.heap.now();
        let users = &mut self.users;
        let mut around = ClientEnv {
            now,
            rng: &mut users.rng,
            nodes: &nodes,
            timeout: users.load.patience,
            faults_ended: self.faults_ended_at.is_some(),
            schemas: users.schemas.1.clone(),
            redis_table: users.image.topics.get(REDIS_TOPIC).cloned(),
            group_ends,
        };

        let mut output = ClientOutput::default();
        let Some(client) = users.clients.get_mut(number) else {
            return;
        };

        act(client, &mut around, &mut output);
        for (transaction, step) in output.facts {
            self.trace(Place::WORLD, "transaction", transaction, || {
                format!("{transaction}: {step:?}")
            });
            self.judge.fact(&Fact::Transaction(transaction, step));
        }

        for call in output.calls {
            // Never delay group requests: a late commit would move the offset back, as it does in Kafka.
            // A split that began late would disturb the final checks.
            let straggles = self.faults_ended_at.is_none()
                && self.users.rng.hit(self.users.load.straggler)
                && !matches!(
                    call.ask,
                    Request::Group(_)
                        | Request::Controller(ControllerCommand::SplitRegion {
                            phase: SplitPhase::Begin,
                            ..
                        })
                );

            let delay = self.users.delay();
            let at = if straggles {
                now + self.users.rng.span(delay, Duration::from_secs(4))
            } else {
                self.users
                    .arrival(now, number, call.to, Direction::ToNode, delay)
            };

            self.heap.push(
                at,
                Step::Request {
                    client: number,
                    call: Box::new(call),
                    straggles,
                },
            );
        }

        if let Some(at) = output.wake {
            self.schedule_wake(number, at);
        }
        if let Some(words) = output.violation {
            self.judge.fact(&Fact::NotLive { what: &words });
        }
    }

    /// Delivers a request to a node. If the node is down, the connection is refused immediately.
    pub(super) fn request(&mut self, client: usize, call: Call) {
        let Call { tag, to, ask } = call;
        let now = self.heap.now();
        let Some(node) = self.nodes.get(&to) else {
            return;
        };
        let Some(life) = node.life() else {
            self.send_back(client, to, tag, None);
            return;
        };

        if matches!(
            ask,
            Request::Group(_)
                | Request::Table(_)
                | Request::Counter(_)
                | Request::Region(_)
                | Request::Share(_)
                | Request::Transactional(_)
        ) && node.paused_until > now
        {
            // Hold the request until the node resumes, and keep later ones behind it.
            let resumed = self.users.arrival(
                node.paused_until,
                client,
                to,
                Direction::ToNode,
                Duration::ZERO,
            );

            let call = Box::new(Call { tag, to, ask });
            self.heap.push(
                resumed,
                Step::Request {
                    client,
                    call,
                    straggles: false,
                },
            );

            return;
        }

        let clocks = node.clocks(now);
        let ask = match ask {
            Request::Produce {
                group,
                batch,
                info,
                durability,
            } => {
                return self.produce(
                    life,
                    (client, tag),
                    (group, batch, info),
                    durability,
                    Precondition::None,
                );
            }
            Request::Transactional(asked) => {
                return self.on_transactional_request(life, (client, tag), asked);
            }
            other => other,
        };

        let request = self.next_request();
        let asker = |commits| Requester::Client {
            number: client,
            tag,
            commits,
        };

        let deadline = clocks.monotonic + self.users.load.patience;
        let (shard, asked, event) = match ask {
            Request::Produce { .. } | Request::Transactional(_) => unreachable!("handled above"),
            Request::Fetch {
                group,
                from,
                known_term,
                bytes_min,
                bytes_max,
                wait,
                isolation,
            } => {
                let deadline = clocks.monotonic + wait;
                // Clients with even indexes may also read from followers, including former leaders.
                let served_by = if client.is_multiple_of(2) {
                    ServedBy::AnyReplica
                } else {
                    ServedBy::Leader
                };
                let event = Event::Fetch(FetchRequest {
                    request,
                    group,
                    from,
                    bytes_min,
                    bytes_max,
                    deadline,
                    served_by,
                    known_term,
                    known_offsets: None,
                    isolation,
                });

                (
                    self.shard_of(group),
                    RequestInfo::Fetch(FetchInfo {
                        group,
                        from,
                        served_by,
                        isolation,
                    }),
                    event,
                )
            }
            Request::Offset { group, query } => {
                let event = self.ask_offset(request, group, query);
                (
                    self.shard_of(group),
                    RequestInfo::Offset { group, query },
                    event,
                )
            }
            Request::Controller(command) => {
                self.note_split_command(life, &command);
                (
                    0,
                    RequestInfo::Other,
                    Event::ControllerCommand {
                        request,
                        command: Box::new(command),
                        deadline,
                    },
                )
            }
            Request::Delete { group, up_to } => {
                let event = Event::DeleteRecords {
                    request,
                    group,
                    up_to,
                    deadline,
                };
                (self.shard_of(group), RequestInfo::Delete { group }, event)
            }
            Request::Transfer(group) => {
                let event = Event::Transfer {
                    request,
                    group: Some(group),
                    to: None,
                };
                (self.shard_of(group), RequestInfo::Other, event)
            }
            Request::Table(operation) => {
                self.add_pending(request, asker(None), life, RequestInfo::Other);
                self.ask_table(life, request, *operation);
                return;
            }
            Request::Counter(asked) => {
                self.add_pending(request, asker(None), life, RequestInfo::Other);
                return self.ask_counter(life, request, *asked);
            }
            Request::Share(_) if self.has_recovered => return,
            Request::Share(call) => {
                self.add_pending(request, asker(None), life, RequestInfo::Other);
                return self.on_share_call(life, request, &call);
            }
            Request::Region(call) => {
                self.add_pending(request, asker(None), life, RequestInfo::Other);
                return self.ask_region(life, request, *call);
            }
            Request::Group(asked) => {
                let commits = committed_by(&asked);
                if let Some(GroupCommit {
                    group, generation, ..
                }) = &commits
                {
                    self.judge.fact(&Fact::GroupCommitAsked {
                        request,
                        group,
                        generation: *generation,
                    });
                }

                self.add_pending(request, asker(commits), life, RequestInfo::Other);
                self.ask_coordinator(life, request, *asked);
                return;
            }
        };

        self.add_pending(request, asker(None), life, asked);
        self.deliver(to, shard, event);
    }

    /// Passes a client's batch to the shard that holds its partition.
    pub(super) fn produce(
        &mut self,
        life: Life,
        (client, tag): (usize, u64),
        (group, batch, info): (GroupId, Bytes, BatchInfo),
        durability: Durability,
        precondition: Precondition,
    ) {
        let Some(now) = self.clocks(life) else { return };

        let request = self.next_request();
        let content = self.report_batch(life.node, &batch);
        self.trace(Place::at(life.node, group), "produce", content, || {
            format!(
                "client {client} batch {content:016x}, {} records, {:?}",
                info.record_count, info.producer
            )
        });

        let promised = if info.role == BatchRole::Plain {
            durability
        } else {
            Durability::Quorum
        };
        let asked = RequestInfo::Produce {
            group,
            content,
            info,
            durability: promised,
        };

        self.add_pending(
            request,
            Requester::Client {
                number: client,
                tag,
                commits: None,
            },
            life,
            asked,
        );

        let deadline = now.monotonic + self.users.load.patience;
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
            life.node,
            self.shard_of(group),
            Event::Produce {
                produce,
                payload: Payload::Batch(batch),
            },
        );
    }

    /// Reports a reply to the checkers as it leaves the node, then routes it to the sender of the request.
    pub(super) fn replied(&mut self, life: Life, request: RequestId, reply: OutReply) {
        if self.reads_remotely(life, request, &reply) {
            return;
        }

        let Some(pending) = self.users.pending.remove(&request) else {
            if request.0 <= self.users.next_request {
                let alarm = format!("request {request:?} is answered twice: {reply:?}");
                self.judge.fact(&Fact::Alarmed {
                    life,
                    group: GroupId::METADATA,
                    alarm: &alarm,
                });
            }
            return;
        };

        match (&pending.asked, &reply) {
            (
                RequestInfo::Produce {
                    group,
                    content,
                    info,
                    durability,
                },
                OutReply::Shard(Reply::Produced(Ok(produced))),
            ) => {
                let group = *group;
                let content = *content;
                self.trace(
                    Place::at(life.node, group),
                    "ack",
                    content ^ produced.base_offset.0,
                    || {
                        format!(
                            "batch {content:016x} at offset {}, {durability:?}",
                            produced.base_offset
                        )
                    },
                );

                if produced.duplicate {
                    self.mark(Mark::DuplicateAnswered);
                    if self.users.first_asked.get(&content) != Some(&life.node) {
                        self.mark(Mark::DuplicateAcrossLeaders);
                    }
                }

                let last = info
                    .producer
                    .map(|producer| u64::from(producer.base_sequence + info.record_count));
                if last.is_some_and(|last| last > u64::from(SEQUENCE_MAX) + 1) {
                    self.mark(Mark::SequenceWrapped);
                }

                self.counts.acks += u64::from(*durability == Durability::Quorum);
                let base_offset = produced.base_offset;
                let record_count = info.record_count;
                let durability = *durability;

                self.judge.fact(&Fact::Acked {
                    group,
                    base_offset,
                    content,
                    record_count,
                    durability,
                });
            }
            (
                RequestInfo::Produce { group, info, .. },
                OutReply::Shard(Reply::Produced(Err(error))),
            ) => {
                if matches!(error, ProduceError::LeadershipLost { .. }) {
                    self.judge.marks.hit(Mark::LeadershipLostAnswered);
                }

                if let (ProduceError::OutOfOrderSequence { expected, .. }, Some(producer)) =
                    (error, info.producer)
                {
                    let group = *group;
                    let expected = *expected;
                    let term = self
                        .views
                        .get(&(life.node, group))
                        .map_or(Term::ZERO, |view| view.elected);

                    self.judge.fact(&Fact::SequenceRefused {
                        life,
                        group,
                        term,
                        producer,
                        expected,
                    });
                }

                let place = Place::at(life.node, *group);
                let (digest, asker) = match pending.asker {
                    Requester::Client { number, .. } => (number as u64, format!("client {number}")),
                    Requester::Machine { number, .. } => (number, "a state machine".to_owned()),
                    Requester::Relay(_)
                    | Requester::Share(_)
                    | Requester::FinalRead(_)
                    | Requester::Task(_)
                    | Requester::Link => (0, "a broker".to_owned()),
                };

                let now = self.heap.now();
                self.judge.trace.event(now, place, "refuse", digest, || {
                    format!("{asker}: {error:?}")
                });
            }
            (
                RequestInfo::Delete { group },
                OutReply::Shard(Reply::RecordsDeleted(Ok(start_offset))),
            ) => {
                let group = *group;
                let start_offset = *start_offset;
                if start_offset.0 > 0 {
                    self.mark(Mark::Erased);
                }

                self.trace(
                    Place::at(life.node, group),
                    "deleted",
                    start_offset.0,
                    || format!("below {start_offset}"),
                );

                self.judge.fact(&Fact::Deleted {
                    group,
                    start_offset,
                });
            }
            (
                RequestInfo::Fetch(FetchInfo { group, from, .. }),
                OutReply::Shard(Reply::Fetched(Err(FetchError::OffsetOutOfRange {
                    start_offset,
                    ..
                }))),
            ) if start_offset > from => {
                let group = *group;
                let start_offset = *start_offset;
                self.trace(
                    Place::at(life.node, group),
                    "sent on",
                    start_offset.0,
                    || format!("from {from} to {start_offset}"),
                );

                self.judge.fact(&Fact::BelowStart {
                    life,
                    group,
                    start_offset,
                });
            }
            (
                RequestInfo::Other,
                OutReply::Shard(Reply::Controller(Ok(ControllerReply::ProducerId(id)))),
            ) => {
                let id = *id;
                self.trace(Place::on(life.node), "id", id.0, || {
                    format!("producer id {id}")
                });
                self.judge.fact(&Fact::IdsAllocated { life, id });
            }
            (RequestInfo::Offset { group, query }, _) => {
                let group = *group;
                let query = *query;
                self.report_offset(life, (request, pending.since), group, query, &reply);
            }
            (RequestInfo::Fetch(asked), OutReply::Shard(Reply::Fetched(Ok(empty)))) => {
                let EmptyFetch {
                    start_offset,
                    high_watermark,
                    last_stable_offset,
                } = *empty;
                let (batches, aborted) = Default::default();
                let fetched = FetchedBatches {
                    batches,
                    aborted,
                    start_offset,
                    high_watermark,
                    last_stable_offset,
                };

                self.report_served(life, *asked, &fetched, &[]);
            }
            (RequestInfo::Fetch(asked), OutReply::Fetched(fetched)) => {
                self.report_fetch(life, *asked, fetched, pending.since);
            }
            _ => {}
        }

        match pending.asker {
            Requester::Client { number, tag, .. } => {
                self.send_back(number, life.node, tag, Some(Response::Shard(reply)));
            }
            Requester::Machine {
                group,
                number,
                ticket,
            } => {
                // Simulate the scheduling delay of the state machine's task.
                let lag = self
                    .rng
                    .span(Duration::from_micros(5), Duration::from_micros(500));
                let at = self.heap.now() + lag;
                let input = MachineInput::Reply(ticket, Box::new(reply));

                self.heap.push(
                    at,
                    Step::MachineInput {
                        life,
                        group,
                        number,
                        input,
                    },
                );
            }
            Requester::Relay(relay) => self.relay_shard_reply(*relay, reply),
            Requester::Share(relay) => self.relay_share_reply(*relay, reply),
            Requester::FinalRead(group) => self.on_final_read(life, group, &reply),
            Requester::Link => self.on_copied(life, request, reply),
            Requester::Task(promise) => self.resume_task(promise, reply),
        }
    }

    /// Sends a request to transfer a random partition's leadership. In runs with transactions, that includes the
    /// partitions of both coordinators.
    pub(super) fn ask_for_transfer(&mut self) {
        let mut groups = self.users.served.clone();
        groups.extend(self.internal_group(COUNTER));
        if self.plan.transactions.is_some() {
            groups.extend(
                [GROUPS.name, TRANSACTIONS.name]
                    .into_iter()
                    .filter_map(|name| self.internal_group(name)),
            );
        }

        let (Some(group), Some(to)) = (self.rng.pick(&groups).copied(), self.leader_of(&groups))
        else {
            return;
        };

        let call = Call {
            tag: u64::MAX,
            to,
            ask: Request::Transfer(group),
        };
        self.request(REPORTER, call);
    }

    /// Picks a node that believes that it leads one of `groups`.
    pub(super) fn leader_of(&mut self, groups: &[GroupId]) -> Option<NodeId> {
        let leaders: Vec<NodeId> = self
            .views
            .iter()
            .filter(|((_, group), view)| groups.contains(group) && view.leads)
            .map(|((node, _), _)| *node)
            .collect();
        self.rng.pick(&leaders).copied()
    }
}
