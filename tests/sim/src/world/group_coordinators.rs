//! Runs the consumer group coordinators. Their logic and their log are the broker's real code. Only the task that
//! passes requests and replies between the two is simulated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use raftline_executor::machine_log;
use raftline_executor::payload::{OutReply, Payload};
use raftline_machines::consumer_groups::Groups;
use raftline_machines::consumer_groups::limits::GroupsConfig;
use raftline_machines::consumer_groups::types::{
    Answer, GroupError, GroupRequest, GroupResponse, OffsetFetch,
};
use raftline_machines::limits::GROUP_RESTART_PAUSE;
use raftline_machines::runtime::{Action, Halt, LogRequest, Runtime, RuntimeEvent};
use raftline_proto::ids::{GroupId, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_raft::types::Role;
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::image::{MetadataImage, Topics};
use raftline_shard::types::{Event, FetchRequest, ProduceError, RequestId};

use super::client_traffic::REPORTER;
use super::requests::{GroupCommit, RequestInfo, Requester};
use super::{Step, World};
use crate::clients::{Call, Request, Response};
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::plan::Grouping;
use crate::random::Odds;
use crate::trace::Place;

/// The state with which one process runs its group coordinators.
#[derive(Debug, Default)]
pub struct Coordinators {
    /// The latest metadata that this process has published.
    image: Option<Arc<MetadataImage>>,
    /// The Raft groups that this process leads, with their terms.
    led: BTreeMap<GroupId, Term>,
    running: BTreeMap<GroupId, Coordinator>,
}

/// The group coordinator for one partition of the internal topic that stores consumer groups.
#[derive(Debug)]
struct Coordinator {
    /// A random id of this coordinator instance. It keeps events meant for this instance from reaching a later one for
    /// the same partition.
    number: u64,
    runtime: Runtime<Groups>,
    /// The topics that the coordinator was last told about.
    topics: Topics,
    tick_at: Option<Monotonic>,
}

/// An event that is delivered to a group coordinator.
pub enum CoordinatorInput {
    /// A reply to one of the coordinator's reads or appends on its own partition.
    Reply(Box<OutReply>),
    /// A timer fired. The value is the time for which it was scheduled.
    Tick(Monotonic),
}

impl World {
    fn coordinators(&mut self, life: Life) -> Option<&mut Coordinators> {
        let process = self.nodes.get_mut(&life.node)?.process.as_mut()?;
        (process.life == life).then_some(&mut process.coordinators)
    }

    pub(super) fn on_image(&mut self, life: Life, image: &Arc<MetadataImage>) {
        if let Some(coordinators) = self.coordinators(life) {
            coordinators.image = Some(image.clone());
            self.update_coordinators(life);
        }
    }

    pub(super) fn on_role_change(&mut self, life: Life, group: GroupId, term: Term, role: Role) {
        let Some(coordinators) = self.coordinators(life) else { return };
        if role == Role::Leader {
            coordinators.led.insert(group, term);
        } else {
            coordinators.led.remove(&group);
        }
        self.update_coordinators(life);
    }

    /// Starts and stops consumer group coordinators, to match the partitions that the node now leads.
    pub(super) fn update_coordinators(&mut self, life: Life) {
        let Some(coordinators) = self.coordinators(life) else { return };
        let Some(image) = coordinators.image.clone() else { return };
        for group in image.topics.named(GROUPS.name).iter().flat_map(|topic| &topic.partitions) {
            let group = group.group;
            let Some(coordinators) = self.coordinators(life) else { return };
            let led = coordinators.led.get(&group).copied();
            let at_work = coordinators.running.get(&group).map(|coordinator| coordinator.runtime.term());
            if at_work.is_some() && at_work != led {
                self.stop_coordinator(life, group);
            }
            match led {
                Some(term) if at_work != led => self.start_coordinator(life, group, term, &image.topics),
                Some(_) | None => self.update_topics(life, group, &image.topics),
            }
        }
    }

    fn start_coordinator(&mut self, life: Life, group: GroupId, term: Term, topics: &Topics) {
        let Some(grouping) = self.plan.grouping else { return };
        let Some(now) = self.clocks(life) else { return };
        let config = config(grouping);
        let (pace, mut actions) = (config.runtime_config(), Vec::new());
        let mut runtime = Runtime::new(Groups::new(config), term, pace, now, &mut actions);
        runtime.topics_changed(now, machine_log::changed_topics(&Topics::default(), topics), &mut actions);
        let number = self.rng.any();
        let coordinator = Coordinator { number, runtime, topics: topics.clone(), tick_at: None };
        if let Some(coordinators) = self.coordinators(life) {
            coordinators.running.insert(group, coordinator);
        }
        self.perform_actions(life, group, actions);
    }

    fn stop_coordinator(&mut self, life: Life, group: GroupId) {
        let ended = self.coordinators(life).and_then(|coordinators| coordinators.running.remove(&group));
        if let Some(mut coordinator) = ended {
            let mut actions = Vec::new();
            coordinator.runtime.end(&mut actions);
            for action in actions {
                if let Action::Respond { request, answer } = action {
                    self.respond(life, request, answer);
                }
            }
        }
    }

    fn update_topics(&mut self, life: Life, group: GroupId, topics: &Topics) {
        self.with_coordinator(life, group, |coordinator, now, actions| {
            let before = std::mem::replace(&mut coordinator.topics, topics.clone());
            let changed = machine_log::changed_topics(&before, topics);
            if !changed.is_empty() {
                coordinator.runtime.topics_changed(now, changed, actions);
            }
            Ok(())
        });
    }

    /// Handles a client's consumer group request. A node that runs no group coordinator responds with `NotCoordinator`.
    pub(super) fn ask_coordinator(&mut self, life: Life, id: RequestId, request: GroupRequest) {
        self.trace(Place::on(life.node), "asked", id.0, || format!("{request:?}"));
        if let GroupRequest::OffsetFetch(fetch) = &request {
            self.judge.fact(&Fact::GroupFetchAsked { request: id, group: &fetch.group });
        }
        let group =
            self.coordinators(life).and_then(|coordinators| coordinators.running.keys().next().copied());
        let Some(group) = group else {
            self.respond(life, id, Err(GroupError::NotCoordinator));
            return;
        };
        self.with_coordinator(life, group, |coordinator, now, actions| {
            let freshness = request.freshness();
            coordinator.runtime.handle_request(now, id, request, freshness, actions);
            Ok(())
        });
    }

    /// Delivers an input to a coordinator, unless that coordinator has stopped.
    pub(super) fn deliver_to_coordinator(
        &mut self,
        life: Life,
        group: GroupId,
        number: u64,
        brought: CoordinatorInput,
    ) {
        let Some(node) = self.nodes.get(&life.node).filter(|node| node.life() == Some(life)) else { return };
        if node.paused_until > self.heap.now() {
            let resumed = node.paused_until;
            self.heap.push(resumed, Step::CoordinatorInput { life, group, number, brought });
            return;
        }
        let is_doubted =
            node.process.as_ref().is_some_and(|process| process.heartbeat.clock_doubt().is_some());
        self.with_coordinator(life, group, |coordinator, now, actions| {
            if coordinator.number != number {
                return Ok(());
            }
            match brought {
                CoordinatorInput::Reply(reply) => {
                    machine_log::answered(&mut coordinator.runtime, now, *reply, actions)?
                }
                CoordinatorInput::Tick(at) if coordinator.tick_at == Some(at) => {
                    coordinator.tick_at = None;
                    coordinator.runtime.tick(now, is_doubted, actions);
                }
                CoordinatorInput::Tick(_) => {}
            }
            Ok(())
        });
    }

    fn with_coordinator(
        &mut self,
        life: Life,
        group: GroupId,
        act: impl FnOnce(&mut Coordinator, Now, &mut Vec<Action<Answer>>) -> Result<(), Halt>,
    ) {
        let Some(now) = self.clocks(life) else { return };
        let found = self.coordinators(life).and_then(|coordinators| coordinators.running.get_mut(&group));
        let Some(coordinator) = found else { return };
        let mut actions = Vec::new();
        match act(coordinator, now, &mut actions) {
            Ok(()) => self.perform_actions(life, group, actions),
            Err(halted) => self.halted(life, group, &halted),
        }
    }

    /// Stops a group coordinator that failed, and schedules its restart. While this node still leads the coordinator's
    /// partition, no other node takes over, so group members wait for that restart.
    fn halted(&mut self, life: Life, group: GroupId, halted: &Halt) {
        self.trace(Place::at(life.node, group), "halts", 0, || halted.to_string());
        self.stop_coordinator(life, group);
        let at = self.heap.now() + GROUP_RESTART_PAUSE;
        self.heap.push(at, Step::UpdateCoordinators(life));
    }

    fn perform_actions(&mut self, life: Life, group: GroupId, mut actions: Vec<Action<Answer>>) {
        while !actions.is_empty() {
            for action in std::mem::take(&mut actions) {
                match action {
                    Action::Ask(question) => self.ask_log(life, group, question, &mut actions),
                    Action::Respond { request, answer } => self.respond(life, request, answer),
                    Action::Report(news) => {
                        self.trace(Place::at(life.node, group), "coordinates", 0, || format!("{news:?}"));
                        match news {
                            RuntimeEvent::Leads { restored, .. } if restored > 0 => {
                                self.mark(Mark::GroupsRestored)
                            }
                            RuntimeEvent::Leads { records, .. } if records > 0 => {
                                self.mark(Mark::GroupsTakenOver)
                            }
                            RuntimeEvent::CannotWrite { .. } => self.mark(Mark::GroupsRefused),
                            RuntimeEvent::Leads { .. }
                            | RuntimeEvent::Rewrites { .. }
                            | RuntimeEvent::WritesAgain => {}
                        }
                    }
                }
            }
        }
        self.report_groups(life, group);
        self.schedule_tick(life, group);
    }

    fn schedule_tick(&mut self, life: Life, group: GroupId) {
        let found = self.coordinators(life).and_then(|coordinators| coordinators.running.get(&group));
        let Some(deadline) = found.and_then(|coordinator| coordinator.runtime.next_deadline()) else {
            return;
        };
        let Some(node) = self.nodes.get(&life.node) else { return };
        let at = node.virtual_time(deadline).max(Monotonic(self.heap.now().0 + 1));
        let found = self.coordinators(life).and_then(|coordinators| coordinators.running.get_mut(&group));
        if let Some(coordinator) = found.filter(|found| found.tick_at.is_none_or(|planned| at < planned)) {
            coordinator.tick_at = Some(at);
            let (number, brought) = (coordinator.number, CoordinatorInput::Tick(at));
            self.heap.push(at, Step::CoordinatorInput { life, group, number, brought });
        }
    }

    fn ask_log(
        &mut self,
        life: Life,
        group: GroupId,
        question: LogRequest,
        actions: &mut Vec<Action<Answer>>,
    ) {
        let is_append = matches!(question, LogRequest::Append { .. } | LogRequest::WriteSnapshot { .. });
        let is_busy = is_append && self.rng.hit(Odds::per_mille(5));
        let Some(now) = self.clocks(life) else { return };
        let found = self.coordinators(life).and_then(|coordinators| coordinators.running.get_mut(&group));
        let Some(coordinator) = found else { return };
        let place = (group, coordinator.runtime.term());
        let event = if is_busy { Err(ProduceError::Busy) } else { machine_log::event(question, place, now) };
        match event {
            Ok(event) => {
                let asker = Requester::Coordinator { group, number: coordinator.number };
                let request = self.next_request();
                let mut event = event(request);
                if let Event::Fetch(fetch) = &mut event {
                    fetch.bytes_max = self.rng.between(1, READ_BYTES_MAX);
                }
                let asked = self.asked_by(life, &event);
                self.add_pending(request, asker, life, asked);
                let shard = self.shard_of(group);
                self.deliver(life.node, shard, event);
            }
            Err(error) => {
                coordinator.runtime.appended(now, Err(error), actions).expect("it was surely not appended");
            }
        }
    }

    fn asked_by(&mut self, life: Life, event: &Event<Payload>) -> RequestInfo {
        match event {
            Event::Produce { produce, payload } => {
                let content = self.report_batch(life.node, payload.bytes());
                let (group, durability) = (produce.group, produce.durability);
                RequestInfo::Produce { group, content, info: produce.batch, durability }
            }
            Event::Fetch(FetchRequest { group, from, served_by, .. }) => {
                RequestInfo::Fetch { group: *group, from: *from, served_by: *served_by }
            }
            _ => RequestInfo::Other,
        }
    }

    /// Sends a coordinator's response, if the request is still pending.
    fn respond(&mut self, life: Life, request: RequestId, answer: Answer) {
        let Some(Requester::Client { number, tag, commits }) = self.take_pending(request) else { return };
        self.trace(Place::on(life.node), "answered", request.0, || format!("{answer:?}"));
        if let (Some(commit), Ok(GroupResponse::Partitions(outcomes))) = (&commits, &answer)
            && outcomes.iter().all(|outcome| outcome.error.is_none())
        {
            self.mark(Mark::GroupCommitted);
            let GroupCommit { group, partition, offset, .. } = commit;
            let (partition, offset) = (*partition, *offset);
            self.trace(Place::on(life.node), "committed", offset.cast_unsigned(), || {
                format!("{offset} of partition {partition} by group {group}")
            });
            self.judge.fact(&Fact::GroupCommitted { life, request, group, partition, offset });
            self.ask_deposed(life, group);
        }
        if let Ok(GroupResponse::Offsets(offsets)) = &answer {
            let offsets: Vec<_> =
                offsets.iter().map(|it| (it.topic_partition.partition, it.offset)).collect();
            self.judge.fact(&Fact::GroupFetched { life, request, offsets: &offsets });
        }
        self.send_back(number, life.node, tag, Some(Response::Group(answer)));
    }

    /// Fetches a consumer group's offsets from every running coordinator other than `successor`. Those coordinators
    /// have not yet noticed that they were replaced, and the check is that they do not return stale offsets.
    fn ask_deposed(&mut self, successor: Life, group: &str) {
        let others = self.nodes.values().filter_map(|node| node.process.as_ref());
        for process in others.filter(|it| it.life != successor && !it.coordinators.running.is_empty()) {
            let fetch =
                OffsetFetch { group: group.to_owned(), member_id: None, member_epoch: -1, partitions: None };
            let ask = Request::Group(Box::new(GroupRequest::OffsetFetch(fetch)));
            let call = Box::new(Call { tag: u64::MAX, to: process.life.node, ask });
            self.heap.push(self.heap.now(), Step::Request { client: REPORTER, call, straggles: false });
        }
    }

    /// Reports a group coordinator's committed state to the checkers, if the coordinator leads its partition.
    fn report_groups(&mut self, life: Life, of: GroupId) {
        let found = self.coordinators(life).and_then(|coordinators| coordinators.running.get(&of));
        let Some(runtime) = found.map(|coordinator| &coordinator.runtime).filter(|runtime| runtime.leads())
        else {
            return;
        };
        let (term, records) = (runtime.term(), runtime.machine().records().collect::<Vec<_>>());
        self.judge.fact(&Fact::Groups { life, of, term, records: &records });
    }

    fn clocks(&self, life: Life) -> Option<Now> {
        let node = self.nodes.get(&life.node).filter(|node| node.life() == Some(life))?;
        Some(node.clocks(self.heap.now()))
    }
}

/// Returns coordinator settings whose timeouts suit the length of a run.
fn config(grouping: Grouping) -> GroupsConfig {
    GroupsConfig {
        session_timeout_min: Duration::ZERO,
        initial_rebalance_delay: Duration::ZERO,
        commit_timeout: grouping.session / 2,
        consumer_session_timeout: grouping.session,
        consumer_heartbeat_interval: grouping.heartbeats,
        snapshot_after: grouping.snapshot_after,
        ..GroupsConfig::default()
    }
}

/// The size limit of a coordinator's read. It is small so that loading a log takes several reads.
const READ_BYTES_MAX: u64 = 8 << 10;
