//! Runs the state machines of every type. Their logic, their runtime and their log are the broker's real code. Only the
//! task that passes requests and replies between them is simulated.

use raftline_machines::history::LogHistory;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use raftline_applications::replica::Replica;
use raftline_coordinators::consumer_groups::Groups;
use raftline_coordinators::shares::ShareCoordinator;
use raftline_coordinators::transactions::Transactions;
use raftline_executor::machine_log;
use raftline_executor::payload::{OutReply, Payload};
use raftline_machines::machine::{EncodedRecord, Freshness, Machine, RuntimeConfig};
use raftline_machines::runtime::{
    Action, Actions, LogReply, LogRequest, Runtime, RuntimeEvent, Ticket,
};
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_raft::types::Role;
use raftline_shard::image::{MetadataImage, TopicImage, Topics};
use raftline_shard::types::{Event, FetchRequest, ProduceError, RequestId};
use raftline_tables::redis::Region;
use raftline_tables::tables::Table;

use super::requests::{FetchInfo, RequestInfo, Requester};
use super::shares::HostedQueue;
use super::transaction_relay::Caller;
use super::{Step, World};
use crate::counter::{CounterFile, Probe};
use crate::facts::Life;
use crate::plan::Plan;
use crate::random::Odds;
use crate::trace::Place;

/// The parts of the simulation that differ between types of state machine.
pub(super) trait Simulated: Machine + Sized {
    /// Selects the running machines of this type.
    fn running(machines: &mut Machines) -> &mut BTreeMap<GroupId, HostedMachine<Self>>;

    fn is_bound_to(topic: &TopicImage) -> bool;

    fn create(
        plan: &Plan,
        image: &MetadataImage,
        partition: PartitionIndex,
        machines: &Machines,
    ) -> Option<(Self, RuntimeConfig)>;

    /// Reports an answer to the checkers, and sends it to its client.
    fn respond(world: &mut World, life: Life, request: RequestId, answer: Self::Answer);

    /// Counts an event of the runtime towards the coverage marks.
    fn mark(world: &mut World, event: &RuntimeEvent);

    /// Reports a batch that the machine appends, identified by the hash `content`, to the checkers.
    fn appends(_world: &mut World, _content: u64, _records: &[EncodedRecord]) {}

    /// Observes a request that the machine has sent to its log.
    fn submitted(_world: &mut World, _life: Life, _request: RequestId, _question: &LogRequest) {}

    /// Reports the machine's state to the checkers, after it has handled an input.
    fn inspect(_world: &mut World, _life: Life, _group: GroupId) {}
}

/// The state with which one process runs its state machines.
#[derive(Default)]
pub struct Machines {
    /// The latest metadata that this process has published.
    pub(super) image: Option<Arc<MetadataImage>>,
    roles: BTreeMap<GroupId, Leadership>,
    pub(super) groups: BTreeMap<GroupId, HostedMachine<Groups>>,
    pub(super) tables: BTreeMap<GroupId, HostedMachine<Table>>,
    pub(super) regions: BTreeMap<GroupId, HostedMachine<Region>>,
    pub(super) transactions: BTreeMap<GroupId, HostedMachine<Transactions>>,
    pub(super) shares: BTreeMap<GroupId, HostedMachine<ShareCoordinator>>,
    pub(super) queue: Option<HostedQueue>,
    pub(super) counters: BTreeMap<GroupId, HostedMachine<Replica>>,
    pub(super) counter_probe: Arc<Probe>,
    pub(super) counter_file: CounterFile,
}

impl Machines {
    pub(crate) fn new(counter_file: CounterFile) -> Self {
        Self {
            counter_file,
            ..Self::default()
        }
    }
}

/// A replica's term, the leader that it knows, and its own role.
type Leadership = (Term, Option<NodeId>, Role);

impl fmt::Debug for Machines {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let groups = self
            .groups
            .keys()
            .chain(self.tables.keys())
            .chain(self.regions.keys())
            .chain(self.shares.keys())
            .chain(self.counters.keys())
            .chain(self.transactions.keys());
        formatter.debug_list().entries(groups).finish()
    }
}

/// The state machine of one replica.
pub(super) struct HostedMachine<M: Machine> {
    /// A random id of this instance. It keeps its events from reaching a later instance for the same partition.
    number: u64,
    pub(super) runtime: Runtime<M>,
    /// The topics and the leadership that the runtime was last told about.
    topics: Topics,
    leadership: Option<Leadership>,
    tick_at: Option<Monotonic>,
    /// The clients' requests that the machine has not answered.
    waiting: BTreeSet<RequestId>,
}

/// An event that is delivered to a state machine.
pub enum MachineInput {
    /// The reply to one of the machine's requests to its log.
    Reply(Ticket, Box<OutReply>),
    /// A request to the log that was held back, as if the machine's thread had stalled.
    Delayed(Ticket, LogRequest),
    /// The result of a call to another partition: true if it succeeded.
    CallReturned(Ticket, bool),
    /// A timer fired. The value is the time for which it was scheduled.
    Tick(Monotonic),
}

impl World {
    pub(super) fn machines(&mut self, life: Life) -> Option<&mut Machines> {
        let process = self.nodes.get_mut(&life.node)?.process.as_mut()?;
        (process.life == life).then_some(&mut process.machines)
    }

    pub(super) fn hosted<M: Simulated>(
        &mut self,
        life: Life,
        group: GroupId,
    ) -> Option<&mut HostedMachine<M>> {
        M::running(self.machines(life)?).get_mut(&group)
    }

    pub(super) fn on_image(&mut self, life: Life, image: &Arc<MetadataImage>) {
        if let Some(machines) = self.machines(life) {
            machines.image = Some(image.clone());
            self.update_machines(life);
        }
    }

    pub(super) fn on_role_change(&mut self, life: Life, group: GroupId, leadership: Leadership) {
        if let Some(machines) = self.machines(life) {
            machines.roles.insert(group, leadership);
            self.update_machines(life);
        }
    }

    /// Forgets the role of a deleted replica. A leader that is moved away may never report that it stepped down.
    pub(super) fn forget_role(&mut self, life: Life, group: GroupId) {
        if self
            .machines(life)
            .is_some_and(|machines| machines.roles.remove(&group).is_some())
        {
            self.update_machines(life);
        }
    }

    /// Returns the leader of `group` according to the process's own replica.
    pub(super) fn known_leader(&mut self, life: Life, group: GroupId) -> Option<NodeId> {
        self.machines(life)?
            .roles
            .get(&group)
            .and_then(|(_, leader, _)| *leader)
    }

    /// Returns the term in which the process leads `group`, if it does.
    pub(super) fn leads_in(&mut self, life: Life, group: GroupId) -> Option<Term> {
        self.machines(life)?
            .roles
            .get(&group)
            .and_then(|(term, _, role)| (*role == Role::Leader).then_some(*term))
    }

    fn update_machines(&mut self, life: Life) {
        self.reconcile::<Groups>(life);
        self.reconcile::<Table>(life);
        self.reconcile::<Region>(life);
        self.reconcile::<Transactions>(life);
        self.reconcile::<ShareCoordinator>(life);
        self.reconcile::<Replica>(life);
        self.supervise_queue(life);
    }

    /// Starts and stops machines to match the node's replicas, and reports topic and leader changes to them.
    fn reconcile<M: Simulated>(&mut self, life: Life) {
        let Some(image) = self
            .machines(life)
            .and_then(|machines| machines.image.clone())
        else {
            return;
        };

        for topic in image.topics.iter().filter(|topic| M::is_bound_to(topic)) {
            for (index, partition) in (0..).map(PartitionIndex).zip(&topic.partitions) {
                let group = partition.group;
                let leadership = self
                    .machines(life)
                    .and_then(|machines| machines.roles.get(&group).copied());
                let elected =
                    leadership.and_then(|(term, _, role)| (role == Role::Leader).then_some(term));
                if elected.is_none() && !machine_log::stores_records(partition, life.node) {
                    self.stop_machine::<M>(life, group);
                    continue;
                }

                if self.hosted::<M>(life, group).is_none() {
                    self.start_machine::<M>(life, (group, index), &image);
                }
                self.report_consumed_setbacks(&image);

                self.with_machine::<M>(life, group, |hosted, now, actions| {
                    hosted.runtime.configure(&topic.configs);
                    let history = LogHistory::new(&image, topic.id, index);
                    hosted.runtime.history_changed(now, history, actions);

                    let before = std::mem::replace(&mut hosted.topics, image.topics.clone());
                    let changed = machine_log::changed_topics(&before, &image.topics);
                    if !changed.is_empty() {
                        hosted.runtime.topics_changed(now, changed, actions);
                    }
                    if std::mem::replace(&mut hosted.leadership, leadership) != leadership {
                        hosted.runtime.leadership_changed(now, elected, actions);
                    }
                });
            }
        }
    }

    fn start_machine<M: Simulated>(
        &mut self,
        life: Life,
        (group, index): (GroupId, PartitionIndex),
        image: &MetadataImage,
    ) {
        let created = self
            .nodes
            .get(&life.node)
            .and_then(|node| node.process.as_ref())
            .and_then(|process| M::create(&self.plan, image, index, &process.machines));
        let (Some((machine, pace)), Some(now)) = (created, self.clocks(life)) else {
            return;
        };

        let mut actions = Vec::new();
        let runtime = Runtime::new(machine, pace, now, &mut actions);
        let number = self.rng.any();
        let (topics, waiting) = Default::default();

        if let Some(machines) = self.machines(life) {
            let hosted = HostedMachine {
                number,
                runtime,
                topics,
                leadership: None,
                tick_at: None,
                waiting,
            };
            M::running(machines).insert(group, hosted);
        }

        self.perform_actions::<M>(life, group, actions);
    }

    /// Drops a machine. The clients of its waiting requests see their connections break.
    fn stop_machine<M: Simulated>(&mut self, life: Life, group: GroupId) {
        let stopped = self
            .machines(life)
            .and_then(|machines| M::running(machines).remove(&group));
        for request in stopped.into_iter().flat_map(|hosted| hosted.waiting) {
            if let Some(asker) = self.take_pending(request) {
                self.disconnect(asker, life.node);
            }
        }
    }

    /// Passes a client's request to the node's only machine of this type.
    pub(super) fn ask_machine<M: Simulated>(
        &mut self,
        life: Life,
        id: RequestId,
        request: M::Request,
        freshness: Freshness,
    ) {
        let group = self
            .machines(life)
            .and_then(|machines| M::running(machines).keys().next().copied());
        self.ask_machine_of::<M>(life, group, id, request, freshness);
    }

    /// Passes a client's request to the node's machine for a partition, if it has one.
    pub(super) fn ask_machine_of<M: Simulated>(
        &mut self,
        life: Life,
        group: Option<GroupId>,
        id: RequestId,
        request: M::Request,
        freshness: Freshness,
    ) {
        match group.filter(|group| self.hosted::<M>(life, *group).is_some()) {
            None => M::respond(self, life, id, M::not_leader_answer()),
            Some(group) => self.with_machine::<M>(life, group, |hosted, now, actions| {
                hosted.waiting.insert(id);
                hosted
                    .runtime
                    .handle_request(now, id, request, freshness, actions);
            }),
        }
    }

    /// Delivers an input to a machine, unless that instance has stopped.
    pub(super) fn deliver_to_machine(
        &mut self,
        life: Life,
        group: GroupId,
        number: u64,
        input: MachineInput,
    ) {
        let Some(node) = self
            .nodes
            .get(&life.node)
            .filter(|node| node.life() == Some(life))
        else {
            return;
        };

        if node.paused_until > self.heap.now() {
            let resumed = node.paused_until;
            self.heap.push(
                resumed,
                Step::MachineInput {
                    life,
                    group,
                    number,
                    input,
                },
            );

            return;
        }

        let is_doubted = self.is_clock_doubted(life);
        if self
            .hosted::<Groups>(life, group)
            .is_some_and(|hosted| hosted.number == number)
        {
            self.handle_input::<Groups>(life, group, input, is_doubted);
        } else if self
            .hosted::<Table>(life, group)
            .is_some_and(|hosted| hosted.number == number)
        {
            self.handle_input::<Table>(life, group, input, is_doubted);
        } else if self
            .hosted::<Region>(life, group)
            .is_some_and(|hosted| hosted.number == number)
        {
            self.handle_input::<Region>(life, group, input, is_doubted);
        } else if self
            .hosted::<Transactions>(life, group)
            .is_some_and(|hosted| hosted.number == number)
        {
            self.handle_input::<Transactions>(life, group, input, is_doubted);
        } else if self
            .hosted::<ShareCoordinator>(life, group)
            .is_some_and(|hosted| hosted.number == number)
        {
            self.handle_input::<ShareCoordinator>(life, group, input, is_doubted);
        } else if self
            .hosted::<Replica>(life, group)
            .is_some_and(|hosted| hosted.number == number)
        {
            self.handle_input::<Replica>(life, group, input, is_doubted);
        }
    }

    fn is_clock_doubted(&self, life: Life) -> bool {
        let process = self
            .nodes
            .get(&life.node)
            .and_then(|node| node.process.as_ref());
        process.is_some_and(|process| process.heartbeat.clock_doubt().is_some())
    }

    fn handle_input<M: Simulated>(
        &mut self,
        life: Life,
        group: GroupId,
        input: MachineInput,
        is_doubted: bool,
    ) {
        match input {
            MachineInput::Delayed(ticket, question) => {
                self.submit::<M>(life, group, ticket, question)
            }
            MachineInput::Reply(ticket, reply) => {
                self.with_machine::<M>(life, group, |hosted, now, actions| {
                    machine_log::answered(&mut hosted.runtime, now, (ticket, *reply), actions);
                })
            }
            MachineInput::CallReturned(ticket, succeeded) => {
                self.with_machine::<M>(life, group, |hosted, now, actions| {
                    hosted
                        .runtime
                        .call_returned(now, ticket, succeeded, actions);
                })
            }
            MachineInput::Tick(at) => {
                self.with_machine::<M>(life, group, |hosted, now, actions| {
                    if hosted.tick_at.take_if(|planned| *planned == at).is_some() {
                        hosted.runtime.tick(now, is_doubted, actions);
                    }
                })
            }
        }
    }

    fn with_machine<M: Simulated>(
        &mut self,
        life: Life,
        group: GroupId,
        act: impl FnOnce(&mut HostedMachine<M>, Now, &mut Actions<M>),
    ) {
        let (Some(now), Some(hosted)) = (self.clocks(life), self.hosted::<M>(life, group)) else {
            return;
        };
        let mut actions = Vec::new();
        act(hosted, now, &mut actions);
        self.perform_actions::<M>(life, group, actions);
    }

    fn perform_actions<M: Simulated>(&mut self, life: Life, group: GroupId, actions: Actions<M>) {
        for action in actions {
            match action {
                Action::Ask(ticket, question) => self.ask_log::<M>(life, group, ticket, question),
                Action::Respond { request, answer } => {
                    self.hosted::<M>(life, group)
                        .map(|hosted| hosted.waiting.remove(&request));
                    M::respond(self, life, request, answer);
                }
                Action::Call(ticket, call) => {
                    if let Some(number) = self.hosted::<M>(life, group).map(|hosted| hosted.number)
                    {
                        self.send_call(
                            Caller {
                                life,
                                group,
                                number,
                                ticket,
                            },
                            call,
                        );
                    }
                }
                Action::Report(event) => {
                    self.trace(Place::at(life.node, group), "machine", 0, || {
                        format!("{event:?}")
                    });
                    M::mark(self, &event);
                }
            }
        }

        M::inspect(self, life, group);
        self.schedule_tick::<M>(life, group);
    }

    fn schedule_tick<M: Simulated>(&mut self, life: Life, group: GroupId) {
        let deadline = self
            .hosted::<M>(life, group)
            .and_then(|hosted| hosted.runtime.next_deadline());
        let (Some(deadline), Some(node)) = (deadline, self.nodes.get(&life.node)) else {
            return;
        };

        let at = node
            .virtual_time(deadline)
            .max(Monotonic(self.heap.now().0 + 1));
        if let Some(hosted) = self
            .hosted::<M>(life, group)
            .filter(|it| it.tick_at.is_none_or(|planned| at < planned))
        {
            hosted.tick_at = Some(at);
            let number = hosted.number;
            let input = MachineInput::Tick(at);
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
    }

    /// Sends a request to the log. Rarely, a follower's read is first held back for so long that compaction overtakes
    /// it.
    fn ask_log<M: Simulated>(
        &mut self,
        life: Life,
        group: GroupId,
        ticket: Ticket,
        question: LogRequest,
    ) {
        let may_stall =
            matches!(question, LogRequest::Read { .. }) && self.faults_ended_at.is_none();
        if !(may_stall && self.rng.hit(Odds::per_mille(10))) {
            return self.submit::<M>(life, group, ticket, question);
        }
        let Some(number) = self.hosted::<M>(life, group).map(|hosted| hosted.number) else {
            return;
        };

        let at = self.heap.now()
            + self
                .rng
                .span(Duration::from_millis(100), Duration::from_secs(4));

        self.heap.push(
            at,
            Step::MachineInput {
                life,
                group,
                number,
                input: MachineInput::Delayed(ticket, question),
            },
        );
    }

    fn submit<M: Simulated>(
        &mut self,
        life: Life,
        group: GroupId,
        ticket: Ticket,
        question: LogRequest,
    ) {
        let (Some(now), Some(hosted)) = (self.clocks(life), self.hosted::<M>(life, group)) else {
            return;
        };

        let asker = Requester::Machine {
            group,
            number: hosted.number,
            ticket,
        };
        let records = if let LogRequest::Append { records, .. } = &question {
            Some(records)
        } else {
            None
        };
        let is_append = records.is_some() || matches!(question, LogRequest::WriteSnapshot { .. });
        let is_busy = is_append && self.rng.hit(Odds::per_mille(5));
        let event = if is_busy {
            Err(ProduceError::Busy)
        } else {
            machine_log::event(question.clone(), group, now)
        };

        let event = match event {
            Ok(event) => event,
            Err(error) => {
                return self.with_machine::<M>(life, group, |hosted, now, actions| {
                    hosted
                        .runtime
                        .answered(now, ticket, LogReply::Appended(Err(error)), actions);
                });
            }
        };

        let request = self.next_request();
        let mut event = event(request);
        if let Event::Fetch(fetch) = &mut event {
            fetch.bytes_max = self.rng.between(1, READ_BYTES_MAX);
        }

        let asked = self.asked_by(life, &event);
        if let (RequestInfo::Produce { content, .. }, Some(records)) = (&asked, records) {
            M::appends(self, *content, records);
        }
        self.add_pending(request, asker, life, asked);
        M::submitted(self, life, request, &question);

        let shard = self.shard_of(group);
        self.deliver(life.node, shard, event);
    }

    fn asked_by(&mut self, life: Life, event: &Event<Payload>) -> RequestInfo {
        match event {
            Event::Produce { produce, payload } => {
                let content = self.report_batch(life.node, payload.bytes());
                let group = produce.group;
                let durability = produce.durability;
                RequestInfo::Produce {
                    group,
                    content,
                    info: produce.batch,
                    durability,
                }
            }
            &Event::Fetch(FetchRequest {
                group,
                from,
                served_by,
                isolation,
                ..
            }) => RequestInfo::Fetch(FetchInfo {
                group,
                from,
                served_by,
                isolation,
            }),
            &Event::DeleteRecords { group, .. } => RequestInfo::Delete { group },
            _ => RequestInfo::Other,
        }
    }

    pub(super) fn clocks(&self, life: Life) -> Option<Now> {
        let node = self
            .nodes
            .get(&life.node)
            .filter(|node| node.life() == Some(life))?;
        Some(node.clocks(self.heap.now()))
    }
}

/// The size limit of a state machine's read. It is small so that loading a log takes several reads.
const READ_BYTES_MAX: u64 = 8 << 10;
