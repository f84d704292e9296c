//! A simulated group with disks, a network and a clock, all determined by one seed.

use crate::model::faults::{Faults, Random};
use crate::model::reassignment::Placement;
use crate::support::checker::Checker;
use crate::support::disk::Disk;
use crate::support::replica::{Done, Event, Replica, Wire};
use raftline_proto::ids::{Index, Membership, NodeId, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::Config;
use raftline_raft::config::{FirstCampaign, PreVote};
use raftline_raft::types::{AckWanted, Output, ReplicateOutcome, Role};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// The interval between two heartbeats, in microseconds.
const HEARTBEAT_INTERVAL_US: u64 = 100_000;
/// The time without a heartbeat after which a peer counts as down, in microseconds.
const HEARTBEAT_TIMEOUT_US: u64 = 1_000_000;

#[derive(Debug)]
pub enum WorldEvent {
    Deliver(Wire),
    SendAlive {
        node: usize,
        boot: u64,
    },
    Alive {
        from: usize,
        to: usize,
        boot: u64,
    },
    Synced {
        node: usize,
        boot: u64,
        count: usize,
    },
    Saved {
        node: usize,
        boot: u64,
    },
    Wake {
        node: usize,
        boot: u64,
    },
    Restart {
        node: usize,
        boot: u64,
    },
    Propose,
    CrashOne {
        node: usize,
        boot: u64,
    },
    Refused {
        by: usize,
        boot: u64,
        to: usize,
    },
    Crash,
    Partition,
    Full,
    Trim,
    Transfer,
    Change,
    Move,
    Settled {
        assignment_epoch: usize,
        term: Term,
    },
}

pub struct Node {
    pub replica: Replica,
    pub running: bool,
    pub boot: u64,
    syncing: bool,
    /// Per peer: the time of its last heartbeat, its boot number, and whether it counts as up.
    pub heard: BTreeMap<usize, (u64, u64, bool)>,
    /// The number of the latest reassignment that this node knows of.
    pub assignment_epoch: usize,
    /// The deadline that a wake-up is scheduled for.
    wake_at: Option<u64>,
}

pub struct World {
    seed: u64,
    pub now: u64,
    pub random: Random,
    pub faults: Faults,
    pub nodes: Vec<Node>,
    heap: BinaryHeap<Reverse<(u64, u64, u64)>>,
    events: BTreeMap<u64, WorldEvent>,
    sequence: u64,
    /// The directed links that drop all messages.
    pub cut: BTreeSet<(usize, usize)>,
    /// The arrival time of each link's last message, used to preserve order.
    arrivals: BTreeMap<(usize, usize), u64>,
    pub calm: bool,
    value: u64,
    verbose: bool,
    pub checker: Checker,
    pub placement: Placement,
}

impl World {
    pub fn new(seed: u64, faults: Faults, verbose: bool) -> Self {
        let voters = (1..=faults.voters).map(NodeId).collect();
        let learners = (faults.voters + 1..=faults.voters + faults.learners)
            .map(NodeId)
            .collect();
        let membership = Membership {
            learners,
            ..Membership::of_voters(voters)
        };

        let members = faults.voters + faults.learners;
        let more = match (faults.change_every_us, faults.move_every_us) {
            (_, Some(_)) => 3,
            (Some(_), None) => 2,
            (None, None) => 0,
        };
        let joining = members + 1..=members + more;

        if verbose {
            eprintln!("{faults:#?}");
        }

        let mut random = Random::new(seed);
        let nodes = membership
            .all()
            .chain(joining.map(NodeId))
            .map(|node| {
                // A joining replica knows no membership until a leader contacts it.
                let is_told = node.get() <= members || faults.move_every_us.is_some();
                let known = if is_told {
                    membership.clone()
                } else {
                    Membership::default()
                };
                let mut config = Config::new(node, known, random.next());
                let pace = u32::try_from(faults.pace).unwrap();
                config.election_timeout_min /= pace;
                config.election_timeout_max /= pace;
                config.resend /= pace;

                if !faults.pre_vote {
                    config.pre_vote = PreVote::Off;
                }
                if faults.eager && node == NodeId(1) {
                    config.first_campaign = FirstCampaign::AtOnce;
                }

                if faults.small_windows {
                    config.in_flight_bytes_max = 2_000;
                    config.in_flight_messages_max = 2;
                    config.uncommitted_bytes_max = 20_000;
                    config.uncommitted_entries_max = 20;
                }

                let mut replica = Replica::new(config, Disk::default(), Monotonic::ZERO);
                if faults.small_batches {
                    replica.batch_max = 1;
                }

                Node {
                    replica,
                    running: false,
                    boot: 0,
                    syncing: false,
                    heard: BTreeMap::new(),
                    assignment_epoch: 0,
                    wake_at: None,
                }
            })
            .collect();

        let mut world = Self {
            seed,
            now: 0,
            random,
            faults,
            nodes,
            heap: BinaryHeap::new(),
            events: BTreeMap::new(),
            sequence: 0,
            cut: BTreeSet::new(),
            arrivals: BTreeMap::new(),
            calm: false,
            value: 0,
            verbose,
            checker: Checker::default(),
            placement: Placement {
                replicas: membership.all().collect(),
                ..Placement::default()
            },
        };

        for node in 0..world.nodes.len() {
            let late = world.random.below(50_000);
            world.after(late, WorldEvent::Restart { node, boot: 0 });
        }
        world.after(world.faults.propose_every_us, WorldEvent::Propose);
        world.again(world.faults.crash_every_us, WorldEvent::Crash);
        world.again(world.faults.partition_every_us, WorldEvent::Partition);
        world.again(world.faults.full_every_us, WorldEvent::Full);
        world.again(world.faults.trim_every_us, WorldEvent::Trim);
        world.again(world.faults.transfer_every_us, WorldEvent::Transfer);
        world.again(world.faults.change_every_us, WorldEvent::Change);
        world.again(world.faults.move_every_us, WorldEvent::Move);
        world
    }

    pub fn pace(&self) -> u64 {
        self.faults.pace
    }

    pub fn after(&mut self, delay_us: u64, happening: WorldEvent) {
        self.sequence += 1;
        let tie = self.random.next();
        self.heap
            .push(Reverse((self.now + delay_us, tie, self.sequence)));
        self.events.insert(self.sequence, happening);
    }

    pub fn again(&mut self, every_us: Option<u64>, happening: WorldEvent) {
        if let (Some(every_us), false) = (every_us, self.calm) {
            let delay = every_us / 2 + self.random.below(every_us);
            self.after(delay, happening);
        }
    }

    pub fn run_until(&mut self, until: u64) {
        while let Some(Reverse((at, _, sequence))) = self.heap.peek().copied() {
            if at > until {
                break;
            }
            self.heap.pop();
            self.now = at;
            let happening = self.events.remove(&sequence).expect("queued with the heap");
            self.dispatch(happening);
        }
        self.now = until;
    }

    pub fn trace(&self, text: impl FnOnce() -> String) {
        if self.verbose {
            eprintln!("{:>12} {}", self.now, text());
        }
    }

    fn is_current(&self, node: usize, boot: u64) -> bool {
        self.nodes[node].running && self.nodes[node].boot == boot
    }

    fn dispatch(&mut self, happening: WorldEvent) {
        match happening {
            WorldEvent::Deliver(wire) => {
                let from = place(wire.from);
                let to = place(wire.to);
                if self.nodes[to].running && !self.cut.contains(&(from, to)) {
                    let taken = wire.entries.len();
                    self.handle(to, &Event::Wire(wire), taken);
                }
            }
            WorldEvent::SendAlive { node, boot } => {
                if self.is_current(node, boot) {
                    self.send_heartbeats(node, boot);
                    self.check_heartbeat_timeouts(node);
                    self.after(
                        HEARTBEAT_INTERVAL_US / self.faults.pace,
                        WorldEvent::SendAlive { node, boot },
                    );
                }
            }
            WorldEvent::Alive { from, to, boot } => {
                if self.nodes[to].running && !self.cut.contains(&(from, to)) {
                    self.receive_heartbeat(from, to, boot);
                }
            }
            WorldEvent::Synced { node, boot, count } => {
                if self.is_current(node, boot) {
                    self.nodes[node].syncing = false;
                    self.handle(node, &Event::Synced(count), 0);
                }
            }
            WorldEvent::Saved { node, boot } => {
                if self.is_current(node, boot) {
                    self.handle(node, &Event::Saved, 0);
                }
            }
            WorldEvent::Wake { node, boot } => {
                if self.is_current(node, boot) {
                    self.nodes[node].wake_at = None;
                    self.handle(node, &Event::Tick, 0);
                }
            }
            WorldEvent::Restart { node, boot } => {
                if !self.nodes[node].running && self.nodes[node].boot == boot {
                    self.restart(node);
                }
            }
            // Ignore faults and proposals that were scheduled before the calm phase.
            WorldEvent::Propose
            | WorldEvent::Crash
            | WorldEvent::CrashOne { .. }
            | WorldEvent::Partition
            | WorldEvent::Full
            | WorldEvent::Trim
            | WorldEvent::Transfer
            | WorldEvent::Change
            | WorldEvent::Move
                if self.calm => {}
            WorldEvent::Propose => self.propose_somewhere(),
            WorldEvent::CrashOne { node, boot } => {
                if self.is_current(node, boot) {
                    self.crash(node);
                }
            }
            WorldEvent::Refused { by, boot, to } => self.see_crash(by, boot, to),
            WorldEvent::Crash => self.crash_one(),
            WorldEvent::Partition => self.partition(),
            WorldEvent::Full => self.fill_or_empty_a_disk(),
            WorldEvent::Trim => self.trim_one(),
            WorldEvent::Transfer => self.transfer_one(),
            WorldEvent::Change => self.change_members(),
            WorldEvent::Move => self.move_replicas(),
            WorldEvent::Settled {
                assignment_epoch,
                term,
            } => self.settled(assignment_epoch, term),
        }
    }

    /// Delivers one event to a node and processes its immediate results.
    pub fn handle(&mut self, node: usize, event: &Event, taken: usize) {
        if !self.has_replica(node) {
            return;
        }
        self.trace(|| format!("node {}: {event:?}", node + 1));
        let now = Monotonic(self.now);
        let done = self.nodes[node].replica.handle(now, event);
        self.process_outputs(node, done, taken);
    }

    pub fn process_outputs(&mut self, node: usize, done: Done, taken: usize) {
        for output in &done.outputs {
            self.trace(|| format!("        {}> {output:?}", node + 1));
        }

        let all: Vec<&Replica> = self.nodes.iter().map(|node| &node.replica).collect();
        self.checker
            .after(&self.nodes[node].replica, &done, taken, &all);
        for wire in done.wires {
            self.send(wire);
        }

        let is_leader = |output: &Output| {
            matches!(
                output,
                Output::RoleChanged {
                    role: Role::Leader,
                    ..
                }
            )
        };

        if done.outputs.iter().any(is_leader)
            && !self.calm
            && self.random.chance(self.faults.crash_new_leader)
        {
            // The delay is biased towards zero.
            let longest = 1 + self.random.below(30_000);
            let moment = self.random.below(longest) / self.faults.pace;
            let boot = self.nodes[node].boot;
            self.after(moment, WorldEvent::CrashOne { node, boot });
        }

        self.pursue(node);
        self.schedule_disk_and_timer(node);
    }

    /// Schedules the node's pending disk completions and its timer.
    fn schedule_disk_and_timer(&mut self, node: usize) {
        let boot = self.nodes[node].boot;
        let unsynced = self.nodes[node].replica.disk.unsynced();
        if unsynced > 0 && !self.nodes[node].syncing {
            self.nodes[node].syncing = true;
            let slowest = if self.calm {
                1_000
            } else {
                self.faults.sync_us_max
            };
            let delay = 20 + self.random.below(slowest);

            self.after(
                delay,
                WorldEvent::Synced {
                    node,
                    boot,
                    count: unsynced,
                },
            );
        }

        // Each hard state gets its own completion, in order.
        let saving = self.nodes[node].replica.disk.saving.len();
        for _ in self.queued_saves(node, boot)..saving {
            let slowest = if self.calm {
                1_000
            } else {
                self.faults.save_us_max
            };
            let delay = 20 + self.random.below(slowest);
            self.after(delay, WorldEvent::Saved { node, boot });
        }

        if let Some(deadline) = self.nodes[node].replica.raft.deadline() {
            let at = deadline.0.max(self.now + 1);
            if self.nodes[node]
                .wake_at
                .is_none_or(|scheduled| at < scheduled)
            {
                self.nodes[node].wake_at = Some(at);
                self.after(at - self.now, WorldEvent::Wake { node, boot });
            }
        }
    }

    fn queued_saves(&self, node: usize, boot: u64) -> usize {
        let is_save = |happening: &&WorldEvent| matches!(happening, WorldEvent::Saved { node: n, boot: b } if *n == node && *b == boot);
        self.events.values().filter(is_save).count()
    }

    fn delay(&mut self) -> u64 {
        if !self.calm && self.random.chance(self.faults.late) {
            return self.random.below(self.faults.late_us);
        }
        (500 + self.random.below(2_000)) / self.faults.pace
    }

    fn send(&mut self, wire: Wire) {
        let link = (place(wire.from), place(wire.to));
        if self.cut.contains(&link) {
            return;
        }
        if !self.calm && self.random.chance(self.faults.drop) {
            self.trace(|| format!("        lost: {:?} to {}", wire.message, wire.to));
            return;
        }

        if !self.calm && self.random.chance(self.faults.duplicate) {
            let delay = self.delay();
            self.after(delay, WorldEvent::Deliver(wire.clone()));
        }

        let mut delay = self.delay();
        if self.calm || !self.faults.reorder {
            let latest = self.arrivals.entry(link).or_default();
            *latest = (*latest + 1).max(self.now + delay);
            delay = *latest - self.now;
        }

        self.after(delay, WorldEvent::Deliver(wire));
    }

    fn send_heartbeats(&mut self, from: usize, boot: u64) {
        for to in (0..self.nodes.len()).filter(|to| *to != from) {
            if !self.calm && self.random.chance(self.faults.drop) {
                continue;
            }
            let delay = (500 + self.random.below(2_000)) / self.faults.pace;
            self.after(delay, WorldEvent::Alive { from, to, boot });
        }
    }

    fn receive_heartbeat(&mut self, from: usize, to: usize, boot: u64) {
        let known = self.nodes[to].heard.insert(from, (self.now, boot, true));
        let peer = NodeId(u32::try_from(from + 1).unwrap());
        match known {
            Some((_, old, _)) if old < boot => self.handle(to, &Event::PeerReset(peer), 0),
            Some((_, _, true)) => {}
            Some((_, _, false)) | None => self.handle(to, &Event::PeerUp(peer), 0),
        }
    }

    fn check_heartbeat_timeouts(&mut self, node: usize) {
        let now = self.now;
        let lapse = HEARTBEAT_TIMEOUT_US / self.faults.pace;
        let mut lapsed = Vec::new();
        for (peer, (at, _, up)) in &mut self.nodes[node].heard {
            if *up && now - *at > lapse {
                *up = false;
                lapsed.push(NodeId(u32::try_from(*peer + 1).unwrap()));
            }
        }

        for peer in lapsed {
            self.handle(node, &Event::PeerDown(peer), 0);
        }
    }

    fn restart(&mut self, place: usize) {
        self.trace(|| format!("node {} starts", place + 1));
        let node = &mut self.nodes[place];
        node.running = true;
        node.boot += 1;
        node.syncing = false;
        node.wake_at = None;
        node.heard.clear();

        let left = self.placement.left(node.replica.config.node);
        node.replica.restart_after(Monotonic(self.now), left);
        if self.faults.memory_acks {
            node.replica.raft.set_ack_wanted(AckWanted::Memory);
        }

        let boot = node.boot;
        self.dispatch(WorldEvent::SendAlive { node: place, boot });
        self.schedule_disk_and_timer(place);
    }

    pub fn pick(&mut self) -> usize {
        usize::try_from(self.random.below(self.nodes.len() as u64)).unwrap()
    }

    pub fn leader(&self) -> Option<usize> {
        let leads = |node: &Node| node.running && node.replica.raft.role() == Role::Leader;
        (0..self.nodes.len())
            .filter(|node| self.has_replica(*node) && leads(&self.nodes[*node]))
            .max_by_key(|node| self.nodes[*node].replica.raft.term())
    }

    fn propose_somewhere(&mut self) {
        let node = self.pick();
        if self.nodes[node].running && self.has_replica(node) {
            let burst = 1 + self.random.below(4);
            for _ in 0..burst {
                self.propose(node);
            }
        }
        self.after(self.faults.propose_every_us, WorldEvent::Propose);
    }

    fn propose(&mut self, node: usize) {
        self.propose_entry(node, None);
    }

    /// Proposes an entry and returns whether it was accepted.
    pub fn propose_entry(&mut self, node: usize, membership: Option<Membership>) -> bool {
        self.value += 1;
        let bytes = if self.random.chance(50) {
            100_000
        } else {
            100 + self.random.below(1_000)
        };

        for _ in 0..3 {
            let outcome = if !self.calm && self.random.chance(self.faults.busy) {
                ReplicateOutcome::Busy
            } else {
                ReplicateOutcome::Sent
            };
            let outcomes = &mut self.nodes[node].replica.outcomes;
            if outcomes.len() < 8 {
                outcomes.push_back(outcome);
            }
        }

        let now = Monotonic(self.now);
        let value = self.value;
        let named = membership.clone();
        let (result, done) = self.nodes[node]
            .replica
            .propose(now, value, bytes, membership);
        self.trace(|| format!("node {}: propose {value} {named:?}: {result:?}", node + 1));
        self.process_outputs(node, done, 0);
        result.is_ok()
    }

    pub fn propose_anywhere(&mut self) {
        let leader = self.leader().expect("a converged group has a leader");
        self.propose(leader);
    }

    /// Ends all faults.
    pub fn calm(&mut self) {
        self.trace(|| "calm".to_string());
        self.calm = true;
        self.cut.clear();
        for node in 0..self.nodes.len() {
            self.nodes[node].replica.disk.full = false;
            self.nodes[node].replica.outcomes.clear();
            if !self.nodes[node].running {
                self.restart(node);
            }
        }
    }

    /// Asserts liveness (LIVE): all members agree on a leader that is a voter, have identical and fully committed logs,
    /// and are idle.
    pub fn assert_converged(&self, when: &str) {
        let seed = self.seed;
        let leader = self
            .leader()
            .unwrap_or_else(|| panic!("seed {seed}: no leader {when}"));
        let first = &self.nodes[leader].replica;
        let membership = first.raft.membership();
        assert!(!membership.is_joint(), "seed {seed}: {membership:?} {when}");

        let name = first.config.node;
        assert!(
            membership.is_voter(name),
            "seed {seed}: {name} leads without a vote {when}"
        );

        for node in self
            .nodes
            .iter()
            .filter(|node| membership.contains(node.replica.config.node))
        {
            let raft = &node.replica.raft;
            let who = raft.role();
            let name = node.replica.config.node;
            assert_eq!(
                raft.term(),
                first.raft.term(),
                "seed {seed}: term of {name} ({who:?}) {when}"
            );
            assert_eq!(
                raft.leader(),
                first.raft.leader(),
                "seed {seed}: leader of {name} {when}"
            );
            assert_eq!(
                raft.last(),
                first.raft.last(),
                "seed {seed}: last of {name} {when}"
            );
            assert_eq!(
                raft.commit(),
                raft.last().index,
                "seed {seed}: commit of {name} {when}"
            );
            assert_eq!(
                raft.durable(),
                raft.last().index,
                "seed {seed}: durable of {name} {when}"
            );
            assert_eq!(
                raft.deadline(),
                None,
                "seed {seed}: {name} ({who:?}) still has a timer {when}"
            );
            assert!(raft.idle(), "seed {seed}: {name} is not idle {when}");

            let start = node
                .replica
                .disk
                .live
                .start
                .previous
                .index
                .max(first.disk.live.start.previous.index);

            let mut index = start.next();
            while index <= raft.last().index {
                assert_eq!(
                    node.replica.disk.durable.get(index),
                    first.disk.durable.get(index),
                    "seed {seed}"
                );
                index = index.next();
            }
        }

        assert_eq!(
            Index(self.checker.committed.len() as u64),
            first.raft.commit()
        );
    }
}

pub fn place(node: NodeId) -> usize {
    usize::try_from(node.get()).unwrap() - 1
}

/// Returns every ordered pair of distinct nodes.
pub fn pairs(count: usize) -> impl Iterator<Item = (usize, usize)> {
    (0..count).flat_map(move |a| (0..count).filter(move |b| *b != a).map(move |b| (a, b)))
}
