//! The state of one simulation run (nodes, network and clients) and its event loop.
//!
//! This file defines the state and the events. Read `turn` next, which runs a shard and handles its output, and then
//! `faults` and `disks`. Each of the other modules extends `World` with one subject: peer or client traffic, a
//! multi-step fault and its repair, observations for the checkers, or the end of the run.

mod backup_restore;
mod balancer;
mod broker_removal;
mod client_setup;
mod client_traffic;
mod cluster_link;
mod committed_reads;
mod compaction;
mod convergence;
mod corruption;
mod counter;
mod disk_replacement;
mod disks;
mod faults;
mod group_coordinators;
mod growth_bounds;
mod heartbeat;
mod links;
pub mod log_view;
mod lost_founder;
mod machines;
mod metadata_recovery;
mod offset_queries;
mod port;
mod readmission;
mod redis;
mod requests;
mod retention;
mod share_relay;
mod shares;
mod snapshot_crashes;
mod tables;
mod tasks;
mod tiering;
mod topic_changes;
mod transaction_coordinators;
mod transaction_relay;
mod turn;
mod turn_facts;
mod unsafe_recovery;
mod wrong_disk;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftline_executor::payload::PeerMessage;
use raftline_executor::trash::Trash;
use raftline_executor::{CompactionDone, CompactionJob, FileWork, ReadJob};
use raftline_proto::ids::{BootId, EntryId, GroupId, NodeId};
use raftline_proto::time::Monotonic;
use raftline_shard::types::RequestId;
use raftline_storage::{Allocation, SimDisk};

use super::check::{Checks, Violation};
use super::clients::{Call, Client, Response};
use super::facts::{Fact, Life};
use super::heap::EventHeap;
use super::marks::{Mark, Marks};
use super::network::{Network, Transit};
use super::node::Node;
use super::plan::{Fault, Plan};
use super::random::Random;
use super::trace::{Place, Trace};
use client_traffic::ClientPool;
use disks::DurableLogs;
pub use heartbeat::{HeartbeatInput, new_monitor};
use log_view::Views;
use machines::MachineInput;
pub use machines::Machines;

/// The complete state of one simulated cluster.
pub struct World {
    pub(super) plan: Plan,
    pub(super) heap: EventHeap<Step>,
    pub(super) network: Network,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) users: ClientPool,
    pub(super) judge: Judge,
    pub(super) counts: Counts,
    pub(super) views: Views,
    durable: DurableLogs,
    /// For each log whose last entry was corrupted in a power cut, the most recent such entry.
    torn: BTreeMap<(NodeId, GroupId), EntryId>,
    /// The replicas whose logs are currently corrupt. Usually a Raft group has at most one.
    corrupt: BTreeSet<(GroupId, NodeId)>,
    /// The time of the most recent power loss.
    power_lost: Option<Monotonic>,
    /// The node that lost its disk, until it has rejoined with a new one.
    replacing: Option<NodeId>,
    /// The node that is being drained, until it is removed.
    retiring: Option<NodeId>,
    /// The node whose file of Raft terms and votes is corrupt, until it has rejoined.
    voteless: Option<(NodeId, readmission::Loss)>,
    /// The two nodes of the `LostFounder` fault: the node whose replica was once a partition's only one and has lost
    /// its log, and the node with the other replica. Cleared when the operator starts the recovery.
    lost_founder: Option<(NodeId, NodeId)>,
    /// The node and shard that restarted after losing their stored Raft terms. They may still be waiting to learn some
    /// partitions' terms from their peers.
    awaiting_terms: Option<(NodeId, u32)>,
    recovering: Option<unsafe_recovery::UnsafeRecovery>,
    survivor: Option<metadata_recovery::Survivor>,
    former_survivor: Option<NodeId>,
    /// The pairs of nodes with a scheduled connection attempt.
    dialling: BTreeSet<(NodeId, NodeId)>,
    first_markers: transaction_coordinators::FirstMarkers,
    final_reads: committed_reads::FinalReads,
    snapshot_crashes: snapshot_crashes::SnapshotCrashes,
    link: Option<cluster_link::ClusterLink>,
    tasks: tasks::Tasks,
    tiering: tiering::Tiering,
    balancing: balancer::Balancing,
    /// Whether the operator of [`topic_changes`] has a topic that it has not deleted yet.
    is_changing_topic: bool,
    /// The time at which the faults stopped, or `None` while they continue.
    faults_ended_at: Option<Monotonic>,
    /// Whether the cluster has recovered. The share group's consumers then stop, so that it can become idle.
    has_recovered: bool,
    rng: Random,
}

/// The components that observe a run: the property checkers, the event trace and the coverage counters.
pub struct Judge {
    pub checks: Checks,
    pub trace: Trace,
    pub marks: Marks,
    /// The first violation found, which ends the run.
    pub violation: Option<Violation>,
}

impl Judge {
    /// Passes an observation to the checkers, and keeps the first violation.
    pub fn fact(&mut self, fact: &Fact<'_>) {
        if self.violation.is_none()
            && let Err(violation) = self.checks.observe(fact)
        {
            self.violation = Some(violation);
        }
    }
}

/// The activity counters of a run. A run with too little activity does not count as a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Batches acknowledged with quorum durability.
    pub acks: u64,
    /// The number of elections won.
    pub elections: u64,
    /// The number of faults injected.
    pub faults: u64,
    /// The number of processes started.
    pub starts: u64,
    /// Records served to consumers.
    pub served: u64,
    /// Raft messages between nodes, which excludes heartbeats.
    pub messages: u64,
    /// The number of logs that went offline because of a full disk or a failed fsync.
    pub closed_by_disk: u64,
}

/// A scheduled event of the simulation.
pub(super) enum Step {
    /// A shard processes a batch of events.
    Turn(Life, usize),
    /// A shard's timer fires. The event carries its scheduled time, so that it can be ignored if the timer has been
    /// rescheduled.
    Wake(Life, usize, Monotonic),
    /// One fsync completes, out of a batch of fsyncs that a shard started together.
    SyncPart {
        life: Life,
        shard: usize,
        round: u64,
        part: usize,
        early: bool,
    },
    /// A background thread preallocates a file.
    Allocate {
        life: Life,
        shard: usize,
        group: GroupId,
        allocation: Box<Allocation<SimDisk>>,
    },
    /// A background thread renames or removes files.
    Files {
        life: Life,
        shard: usize,
        work: Box<FileWork<SimDisk>>,
    },
    /// A background thread frees deleted files, unless its process has died.
    Free(Life, Trash<SimDisk>),
    /// A background thread performs a read.
    Read {
        life: Life,
        shard: usize,
        job: ReadJob<SimDisk>,
    },
    /// A compaction job runs, or its output files replace the log's segments.
    Compact {
        life: Life,
        shard: usize,
        work: Box<CompactionWork>,
    },
    /// A node's heartbeat timer fires. The event carries its scheduled time, so that it can be ignored if the timer has
    /// been rescheduled.
    HeartbeatTick(Life, Monotonic),
    /// A heartbeat or connection event reaches a node's heartbeat monitor, after waiting while the process was paused.
    HeartbeatInput(Life, Box<HeartbeatInput>),
    /// A peer message arrives.
    Arrive {
        flight: Transit,
        boot: BootId,
        message: Box<PeerMessage>,
        nth: usize,
    },
    /// A node tries to connect to another.
    Dial(NodeId, NodeId),
    /// A node notices that its connection broke.
    Broken {
        from: NodeId,
        to: NodeId,
        generation: u64,
    },
    /// A client's request arrives.
    Request {
        client: usize,
        call: Box<Call>,
        straggles: bool,
    },
    /// A response reaches a client.
    Response {
        client: usize,
        tag: u64,
        reply: Option<Box<Response>>,
    },
    /// An input reaches a state machine.
    MachineInput {
        life: Life,
        group: GroupId,
        number: u64,
        input: MachineInput,
    },
    /// A step of a transactional write or a marker reaches a node.
    Hop {
        to: NodeId,
        hop: Box<transaction_relay::Hop>,
        straggles: bool,
    },
    /// An input reaches a share group's queue.
    QueueInput {
        life: Life,
        number: u64,
        input: Box<shares::QueueInput>,
    },
    /// A queue's call reaches a node.
    QueueHop {
        to: NodeId,
        hop: Box<share_relay::QueueHop>,
    },
    /// A client's timer fires.
    Client { client: usize, at: Monotonic },
    /// The fault at this index in the plan's list of faults is injected.
    Fault(usize),
    /// A newly elected leader is isolated or killed.
    FailLeader(Life, GroupId),
    /// A process crashes at a step of the counter's snapshot, unless the given request has been answered.
    SnapshotCrash(Life, Mark, Option<RequestId>),
    /// The cluster link takes a step.
    Link,
    /// The woken async tasks run, including the one that waits for this timer.
    Tasks(Option<tasks::Timer>),
    /// A network partition ends.
    HealPartition(Vec<(NodeId, NodeId)>),
    /// A node verifies the checksums of all its logs, as its background scrubber does.
    Scrub(NodeId),
    /// A full disk gets free space again.
    FreeDisk(NodeId),
    /// A node's injected limit on file descriptors is lifted. The number is the node's count of descriptor shortages
    /// before the limit was set, which shows whether the limit caused any.
    Descriptors(NodeId, u64),
    /// Each node's queues, open files and disk usage are checked for leaks.
    Growth,
    /// An operator replaces a node's rolled-back or incomplete disk with its intact one.
    RestoreDisk(NodeId),
    /// An operator checks on the replacement of a lost disk.
    Replace,
    /// An operator checks on the removal of a running node.
    Retire,
    /// An operator checks the progress of recovering a partition that lost its majority.
    Recover,
    /// An operator takes the next step in rebuilding the cluster from one node.
    RecoverCluster,
    /// An operator checks on a partition whose original sole replica has lost its log.
    RecoverFounder,
    /// A running node that lost its Raft terms asks its peers for the terms that it still lacks.
    Readmit,
    /// A process starts.
    Start(NodeId),
}

/// A compaction job that is waiting to run, or its output files that are waiting to replace the log's segments.
pub(super) enum CompactionWork {
    Begun(CompactionJob<SimDisk>),
    Done(CompactionDone<SimDisk>),
}

impl World {
    /// Creates the cluster for `plan`, and schedules its first starts, faults and clients.
    #[must_use]
    pub fn new(plan: Plan, trace: Trace) -> Self {
        let mut rng = Random::from_seed(plan.seed ^ 0x5eed);
        let ids: Vec<NodeId> = (1..=plan.nodes).map(NodeId).collect();
        let network = Network::new(&ids, plan.network, rng.fork());
        let heap = EventHeap::new(rng.fork());
        let nodes = ids
            .iter()
            .map(|id| (*id, disks::new_node(*id, &mut rng)))
            .collect();

        let users = ClientPool::new(&plan, rng.fork());
        let mut world = Self {
            heap,
            network,
            nodes,
            users,
            judge: Judge {
                checks: Checks::default(),
                trace,
                marks: Marks::default(),
                violation: None,
            },
            counts: Counts::default(),
            views: Views::new(),
            durable: DurableLogs::default(),
            torn: BTreeMap::new(),
            corrupt: BTreeSet::new(),
            power_lost: None,
            replacing: None,
            retiring: None,
            dialling: BTreeSet::new(),
            first_markers: BTreeMap::new(),
            final_reads: BTreeMap::new(),
            snapshot_crashes: snapshot_crashes::SnapshotCrashes::default(),
            link: None,
            tasks: tasks::Tasks::default(),
            tiering: tiering::Tiering::default(),
            balancing: balancer::Balancing::default(),
            is_changing_topic: false,
            faults_ended_at: None,
            has_recovered: false,
            rng,
            plan,
            recovering: None,
            survivor: None,
            former_survivor: None,
            voteless: None,
            lost_founder: None,
            awaiting_terms: None,
        };

        for id in ids {
            let at = Monotonic::ZERO + world.rng.span(Duration::ZERO, Duration::from_millis(50));
            world.heap.push(at, Step::Start(id));
        }

        if world
            .plan
            .faults
            .iter()
            .any(|(fault, _)| *fault == Fault::Rot)
        {
            for id in world.ids() {
                let at = Monotonic::ZERO + world.rng.span(Duration::ZERO, Duration::from_secs(1));
                world.heap.push(at, Step::Scrub(id));
            }
        }

        for fault in 0..world.plan.faults.len() {
            let at =
                Monotonic::ZERO + world.plan.grace + world.rng.around(world.plan.faults[fault].1);
            world.heap.push(at, Step::Fault(fault));
        }
        world.start_users();
        world.start_balancing();
        world.start_topic_changes();
        world.schedule_growth_check();
        world
    }

    /// Processes events up to and including the time `through`, or until a property is violated.
    pub fn run(&mut self, through: Monotonic) {
        while self.judge.violation.is_none()
            && let Some(step) = self.heap.pop(through)
        {
            self.step(step);
        }
    }

    /// Returns the current virtual time.
    #[must_use]
    pub fn now(&self) -> Monotonic {
        self.heap.now()
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Turn(life, shard) => self.turn(life, shard),
            Step::Wake(life, shard, at) => self.on_wake(life, shard, at),
            Step::SyncPart {
                life,
                shard,
                round,
                part,
                early,
            } => self.sync_part(life, shard, round, part, early),
            Step::Allocate {
                life,
                shard,
                group,
                allocation,
            } => {
                self.with_descriptor_limit(life.node, |world| {
                    world.allocate(life, shard, group, *allocation)
                });
            }
            Step::Free(life, trash) => self.free(life, trash),
            Step::Read { life, shard, job } => self.read_in_background(life, shard, job),
            Step::Files { life, shard, work } => {
                self.with_descriptor_limit(life.node, |world| {
                    world.work_on_files(life, shard, *work)
                });
            }
            Step::Compact { life, shard, work } => {
                self.with_descriptor_limit(life.node, |world| world.compact(life, shard, *work));
            }
            Step::HeartbeatTick(life, at) => self.tick_heartbeat(life, at),
            Step::HeartbeatInput(life, news) => self.deliver_to_monitor(life, *news),
            Step::Arrive {
                flight,
                boot,
                message,
                nth,
            } => self.arrive(flight, boot, *message, nth),
            Step::Dial(from, to) => self.dial(from, to),
            Step::Broken {
                from,
                to,
                generation,
            } => self.on_disconnected(from, to, generation),
            // Drop long-delayed requests once the faults have stopped, so that the cluster can become idle.
            Step::Request {
                straggles: true, ..
            }
            | Step::Hop {
                straggles: true, ..
            } if self.faults_ended_at.is_some() => {}
            Step::Hop { to, hop, .. } => self.on_hop(to, hop),
            Step::Request { client, call, .. } => self.request(client, *call),
            Step::Response { client, tag, reply } => {
                self.response(client, tag, reply.map(|reply| *reply))
            }
            Step::MachineInput {
                life,
                group,
                number,
                input,
            } => self.deliver_to_machine(life, group, number, input),
            Step::QueueInput {
                life,
                number,
                input,
            } => self.deliver_to_queue(life, number, *input),
            Step::QueueHop { to, hop } => self.on_queue_hop(to, hop),
            Step::Client { client, at } => self.wake_client(client, at),
            Step::Fault(fault) => self.inject_fault(fault),
            Step::FailLeader(life, group) => self.fail_leader(life, group),
            Step::SnapshotCrash(life, step, during) => self.crash_in_snapshot(life, step, during),
            Step::HealPartition(_) if self.faults_ended_at.is_some() => {}
            Step::HealPartition(pairs) => self.heal_partition(&pairs),
            Step::Scrub(node) => self.scrub(node),
            Step::FreeDisk(node) => self.end_disk_full(node),
            Step::Descriptors(node, shortages) => self.lift_descriptor_limit(node, shortages),
            Step::Link => self.step_link(),
            Step::Tasks(timer) => self.run_tasks(timer),
            Step::Growth => self.check_growth(),
            Step::RestoreDisk(node) => self.restore_disk(node),
            Step::Replace => self.replace(),
            Step::Retire => self.retire(),
            Step::Recover => self.recover(),
            Step::RecoverFounder => self.recover_founder(),
            Step::RecoverCluster => self.recover_cluster(),
            Step::Readmit => self.readmit_remaining(),
            Step::Start(node) => self.start(node),
        }
    }

    /// Returns the ids of all nodes, running or not.
    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// Returns when to check a paused node again, or `None` if it runs. The pause ends early if the faults stop.
    fn resumes_at(&self, node: NodeId) -> Option<Monotonic> {
        let until = self.nodes.get(&node)?.paused_until;
        let now = self.heap.now();
        (until > now).then(|| until.min(now + Duration::from_millis(50)))
    }

    fn trace(
        &mut self,
        place: Place,
        what: &'static str,
        digest: u64,
        detail: impl FnOnce() -> String,
    ) {
        self.judge
            .trace
            .event(self.heap.now(), place, what, digest, detail);
    }

    fn mark(&mut self, mark: Mark) {
        self.judge.marks.hit(mark);
    }

    /// Starts a process on a node, unless one is running or the node must wait for an operator.
    fn start(&mut self, id: NodeId) {
        if self.balancing.held_down == Some(id) || !self.readmit(id) {
            return;
        }

        self.swap_disk(id);
        let now = self.heap.now();
        let boot = BootId(self.rng.any());
        let seed = self.rng.any();

        let Some(node) = self
            .nodes
            .get_mut(&id)
            .filter(|node| node.process.is_none() && !node.is_barred)
        else {
            return;
        };

        let started = node.start(now, boot, &self.plan, seed);
        let start = node.starts;
        self.counts.starts += 1;
        self.trace(Place::on(id), "start", u64::from(start), || {
            format!("start {start}, boot {boot}")
        });
        self.durable.forget(id);

        match started {
            Ok(effects) => {
                let life = Life {
                    node: id,
                    start: start - 1,
                };
                self.require_current_metadata(life);
                for (shard, effects) in effects.into_iter().enumerate() {
                    self.perform(life, shard, effects);
                }
                self.schedule_heartbeat(life);
            }
            // Exiting on a full or failing disk is correct, so restart the node later.
            Err(reason)
                if self
                    .nodes
                    .get(&id)
                    .is_some_and(|node| node.is_full || node.sync_fails) =>
            {
                self.trace(Place::on(id), "no start", u64::from(start), || reason);
                self.with_node(id, |node| {
                    node.sync_fails = false;
                    node.disk = node.disk.kill();
                });
                let at = now + self.fault_duration();
                self.heap.push(at, Step::Start(id));
            }
            Err(reason) if self.refuses_wrong_disk(id, &reason) => return,
            Err(reason) => {
                let life = Life {
                    node: id,
                    start: start - 1,
                };
                self.judge.fact(&Fact::Failed {
                    life,
                    group: GroupId::METADATA,
                    reason: &reason,
                });
            }
        }

        self.connect_after_start(id);
    }

    pub(super) fn clients(&self) -> &[Client] {
        self.users.clients()
    }

    /// Returns the kinds of faults that this run injects.
    #[must_use]
    pub fn faults(&self) -> Vec<Fault> {
        self.plan.faults.iter().map(|(fault, _)| *fault).collect()
    }
}
