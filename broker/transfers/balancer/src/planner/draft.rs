//! A layout under change, with each broker's load and the rules that every move obeys. Brokers and partitions are
//! addressed by their position in the draft.

use crate::layout::{Broker, Layout, Liveness, Mobility, Partition};
use crate::limits::TRAFFIC_TOLERANCE_PERCENT;
use crate::plan::{BrokerForecast, BrokerLoad, Move, Obstacle, Plan};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::cmp::Reverse;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::balancer::{BalancerSettings, MoveReason};
use raftline_proto::ids::NodeId;

pub(super) struct Draft<'a> {
    pub settings: BalancerSettings,
    pub partitions: &'a [Partition],
    /// Sorted by node id.
    pub hosts: Vec<Host>,
    pub obstacles: Vec<Obstacle>,
    /// Whether the current goal is a repair, which may use an unsteady broker.
    is_repairing: bool,
    placements: Vec<Placement>,
    /// The placement before each change, oldest first.
    undo_log: Vec<(usize, Placement)>,
    /// The number of brokers that accept or have replicas, and at least one.
    pub active_hosts: u64,
    pub mean_replicas: u64,
    pub mean_traffic: u64,
}

/// A broker in a draft.
pub(super) struct Host {
    pub broker: Broker,
    pub load: BrokerLoad,
    initial_load: BrokerLoad,
    rack: usize,
    /// The partitions that have or had a replica here, possibly repeated.
    partitions: Vec<usize>,
}

impl Host {
    pub fn is_up(&self) -> bool {
        self.broker.liveness == Liveness::Up
    }

    pub fn is_open(&self) -> bool {
        self.is_open_to_repairs() && !self.broker.is_unsteady
    }

    fn is_open_to_repairs(&self) -> bool {
        self.is_up() && !self.broker.is_closed
    }
}

/// A partition's replicas in a draft.
#[derive(Clone)]
pub(super) struct Placement {
    pub replicas: Vec<usize>,
    pub witness: Option<usize>,
    /// The reason for the first change, and the broker that it concerns.
    cause: Option<(MoveReason, usize)>,
}

impl Placement {
    /// Returns the placement in which `target` takes the position and the role of `source`.
    pub fn with_replacement(&self, source: usize, target: usize) -> Self {
        let replace = |host| if host == source { target } else { host };

        Self {
            replicas: self.replicas.iter().copied().map(replace).collect(),
            witness: self.witness.map(replace),
            cause: self.cause,
        }
    }

    /// Returns the placement with `leader` first.
    pub fn with_leader(&self, leader: usize) -> Self {
        let mut placement = self.clone();
        placement.replicas.order_by_key(|host| *host != leader);

        placement
    }

    pub fn full_replicas(&self) -> impl Iterator<Item = usize> + '_ {
        self.replicas
            .iter()
            .copied()
            .filter(|host| Some(*host) != self.witness)
    }
}

impl<'a> Draft<'a> {
    pub fn new(layout: &'a Layout, settings: BalancerSettings) -> Self {
        let mut draft = Self {
            settings,
            partitions: &layout.partitions,
            hosts: hosts_of(layout),
            obstacles: Vec::new(),
            is_repairing: false,
            placements: Vec::with_capacity(layout.partitions.len()),
            undo_log: Vec::new(),
            active_hosts: 1,
            mean_replicas: 0,
            mean_traffic: 0,
        };

        for (position, partition) in layout.partitions.iter().enumerate() {
            let nodes = partition.replicas.iter();
            let witness = nodes
                .clone()
                .find(|node| partition.witnesses.contains(node));
            let placement = Placement {
                replicas: nodes.filter_map(|node| draft.host_of(*node)).collect(),
                witness: witness.and_then(|node| draft.host_of(*node)),
                cause: None,
            };

            for host in &placement.replicas {
                draft.hosts[*host].partitions.push(position);
            }
            draft.placements.push(placement);
            draft.account(position, u64::saturating_add);
        }

        // A broker's reported use includes its replicas. Taking the larger value keeps every change reversible.
        for host in &mut draft.hosts {
            host.load.disk.used = host.load.disk.used.max(host.broker.disk.used);
            host.load.disk.limit = host.broker.disk.limit;
            host.load.memory.used = host.load.memory.used.max(host.broker.memory.used);
            host.load.memory.limit = host.broker.memory.limit;
            host.initial_load = host.load;
        }

        draft.update_means();
        draft
    }

    /// Pursues a goal that cannot wait until a restarted broker has proved steady.
    pub fn repair(&mut self, goal: fn(&mut Self)) {
        self.is_repairing = true;
        goal(self);
        self.is_repairing = false;
    }

    pub fn update_means(&mut self) {
        let mut count = 0;
        let mut replicas = 0;
        let mut traffic = 0;

        for host in &self.hosts {
            count += u64::from(host.is_open() || host.load.replicas > 0);
            replicas += host.load.replicas;
            traffic += host.load.traffic;
        }

        self.active_hosts = count.max(1);
        self.mean_replicas = replicas / self.active_hosts;
        self.mean_traffic = traffic / self.active_hosts;
    }

    pub fn host_of(&self, node: NodeId) -> Option<usize> {
        self.hosts
            .binary_search_by_key(&node, |host| host.broker.node)
            .ok()
    }

    pub fn node(&self, host: usize) -> NodeId {
        self.hosts[host].broker.node
    }

    pub fn traffic(&self, host: usize) -> u64 {
        self.hosts[host].load.traffic
    }

    pub fn placement(&self, partition: usize) -> &Placement {
        &self.placements[partition]
    }

    /// Returns the partitions that have a replica on the broker, in ascending order.
    pub fn partitions_on(&self, host: usize) -> Vec<usize> {
        let mut partitions = self.hosts[host].partitions.clone();
        partitions.retain(|partition| self.placements[*partition].replicas.contains(&host));
        partitions.order();
        partitions.dedup();

        partitions
    }

    /// Returns the preferred leader.
    pub fn leader(&self, partition: usize) -> Option<usize> {
        self.placements[partition]
            .full_replicas()
            .min_by_key(|host| Reverse(self.hosts[*host].broker.leader_priority))
    }

    /// Returns the traffic that a leader has in addition to a follower's: replication and reads.
    pub fn leadership_traffic(&self, partition: usize) -> u64 {
        let traffic = self.partitions[partition].traffic;
        let followers = self.placements[partition].full_replicas().skip(1).count();

        traffic.written * followers as u64 + traffic.read
    }

    /// Returns the traffic of the partition's replica on the broker.
    pub fn replica_traffic(&self, partition: usize, host: usize) -> u64 {
        let written = self.partitions[partition].traffic.written;

        if self.placements[partition].witness == Some(host) {
            0
        } else if self.leader(partition) == Some(host) {
            written + self.leadership_traffic(partition)
        } else {
            written
        }
    }

    /// Returns whether a goal other than restoring a lost replica may change the partition.
    pub fn is_movable(&self, partition: usize) -> bool {
        let placement = &self.placements[partition];
        let is_degraded = matches!(placement.cause, Some((MoveReason::LostReplica, _)));

        self.partitions[partition].mobility == Mobility::Free
            && !is_degraded
            && placement
                .replicas
                .iter()
                .all(|host| self.hosts[*host].is_up())
    }

    /// Counts the partition's replicas in the rack of `host`, apart from the one on `source`.
    pub fn rack_neighbours(&self, partition: usize, source: Option<usize>, host: usize) -> usize {
        let rack = self.hosts[host].rack;

        self.placements[partition]
            .replicas
            .iter()
            .filter(|other| Some(**other) != source && self.hosts[**other].rack == rack)
            .count()
    }

    pub fn has_several_racks(&self) -> bool {
        self.hosts.iter().any(|host| host.rack > 0)
    }

    /// Returns whether `target` can take a new replica, or the one on `source`, and stay within `usage_percent`.
    pub fn accepts(
        &self,
        partition: usize,
        source: Option<usize>,
        target: usize,
        usage_percent: u32,
    ) -> bool {
        let host = &self.hosts[target];
        let placement = &self.placements[partition];
        let is_open = host.is_open() || (self.is_repairing && host.is_open_to_repairs());
        if !is_open || placement.replicas.contains(&target) {
            return false;
        }

        let replicas_max = u64::from(host.broker.replicas_max);
        if replicas_max > 0 && host.load.replicas >= replicas_max {
            return false;
        }

        let details = &self.partitions[partition];
        if let Some(machine) = &details.machine
            && !host.broker.machines.contains(&**machine)
        {
            return false;
        }

        let node = host.broker.node;
        let was_witness = details.witnesses.contains(&node);
        if source.is_some() && source == placement.witness {
            let had_replica = details.former.contains(&node) || details.replicas.contains(&node);
            return was_witness || !had_replica;
        }

        !was_witness && self.has_space(partition, target, usage_percent)
    }

    /// Like [`Self::accepts`], for a move that must not put more replicas in one rack.
    pub fn accepts_within_racks(
        &self,
        partition: usize,
        source: usize,
        target: usize,
        usage_percent: u32,
    ) -> bool {
        let neighbours = |host| self.rack_neighbours(partition, Some(source), host);

        self.accepts(partition, Some(source), target, usage_percent)
            && neighbours(target) <= neighbours(source)
    }

    fn has_space(&self, partition: usize, host: usize, usage_percent: u32) -> bool {
        let details = &self.partitions[partition];
        let load = &self.hosts[host].load;

        // An empty replica will grow, so it does not belong on a full disk either.
        load.disk
            .has_space(details.disk_bytes.max(1), usage_percent)
            && load.memory.has_space(details.memory_bytes, usage_percent)
    }

    /// Returns the best broker for a replica: steady, then by rack, then below the usage limit, then not busy, then the least loaded.
    pub fn best_target(
        &self,
        partition: usize,
        source: Option<usize>,
        usage_percent: u32,
    ) -> Option<usize> {
        let traffic_max = self.tolerated_traffic().max(self.settings.traffic_min);

        (0..self.hosts.len())
            .filter(|target| self.accepts(partition, source, *target, usage_percent))
            .min_by_key(|target| {
                (
                    self.hosts[*target].broker.is_unsteady,
                    self.rack_neighbours(partition, source, *target),
                    !self.has_space(partition, *target, self.settings.usage_percent_max),
                    self.traffic(*target) > traffic_max,
                    self.relative_load(*target),
                )
            })
    }

    /// Adds up the broker's replicas and traffic relative to the mean, and its disk use, in thousandths.
    fn relative_load(&self, host: usize) -> u64 {
        let load = &self.hosts[host].load;
        let replicas = load.replicas * 1000 / self.mean_replicas.max(1);
        let traffic = load.traffic * 1000 / self.mean_traffic.max(self.settings.traffic_min).max(1);
        let disk = load
            .disk
            .used
            .checked_div(load.disk.limit / 1000)
            .unwrap_or(0);

        replicas + traffic + disk
    }

    /// Returns the highest traffic of a balanced broker.
    pub const fn tolerated_traffic(&self) -> u64 {
        self.mean_traffic * (100 + TRAFFIC_TOLERANCE_PERCENT) / 100
    }

    /// Returns the usage limit, less `margin` percentage points.
    pub const fn usage_percent(&self, margin: u32) -> u32 {
        self.settings.usage_percent_max.saturating_sub(margin)
    }

    pub fn change(
        &mut self,
        partition: usize,
        mut placement: Placement,
        reason: MoveReason,
        subject: usize,
    ) {
        placement.cause.get_or_insert((reason, subject));
        for host in &placement.replicas {
            if !self.placements[partition].replicas.contains(host) {
                self.hosts[*host].partitions.push(partition);
            }
        }

        let previous = self.exchange(partition, placement);
        self.undo_log.push((partition, previous));
    }

    pub fn move_replica(
        &mut self,
        partition: usize,
        source: usize,
        target: usize,
        reason: MoveReason,
    ) {
        let placement = self.placements[partition].with_replacement(source, target);

        self.change(partition, placement, reason, source);
    }

    /// Makes a change, unless it raises a broker's traffic above `traffic_max` or gives the partition a leader of a
    /// lower priority. With unequal priorities, a move can shift the leadership between any two replicas.
    pub fn try_change(
        &mut self,
        partition: usize,
        placement: Placement,
        (reason, subject): (MoveReason, usize),
        traffic_max: u64,
    ) -> bool {
        let limits: Vec<(usize, u64)> = placement
            .replicas
            .iter()
            .map(|host| (*host, self.traffic(*host).max(traffic_max)))
            .collect();
        let priority = self.leader_priority(partition);
        let checkpoint = self.checkpoint();

        self.change(partition, placement, reason, subject);

        let is_allowed = self.leader_priority(partition) >= priority
            && limits
                .iter()
                .all(|(host, limit)| self.traffic(*host) <= *limit);
        if !is_allowed {
            self.roll_back(checkpoint);
        }

        is_allowed
    }

    fn leader_priority(&self, partition: usize) -> Option<u32> {
        Some(self.hosts[self.leader(partition)?].broker.leader_priority)
    }

    /// Returns the number of changes so far, for [`Self::roll_back`].
    pub const fn checkpoint(&self) -> usize {
        self.undo_log.len()
    }

    pub fn roll_back(&mut self, checkpoint: usize) {
        for (partition, placement) in self.undo_log.split_off(checkpoint).into_iter().rev() {
            self.exchange(partition, placement);
        }
    }

    fn exchange(&mut self, partition: usize, placement: Placement) -> Placement {
        self.account(partition, u64::saturating_sub);
        let previous = core::mem::replace(&mut self.placements[partition], placement);
        self.account(partition, u64::saturating_add);

        previous
    }

    /// Adds a partition's load to its brokers, or subtracts it.
    fn account(&mut self, partition: usize, operation: impl Fn(u64, u64) -> u64) {
        if let Some(leader) = self.leader(partition) {
            let traffic = self.leadership_traffic(partition);
            let load = &mut self.hosts[leader].load;

            load.leaders = operation(load.leaders, 1);
            load.traffic = operation(load.traffic, traffic);
        }

        let details = &self.partitions[partition];
        let placement = &self.placements[partition];
        for host in &placement.replicas {
            let load = &mut self.hosts[*host].load;
            load.replicas = operation(load.replicas, 1);

            if placement.witness != Some(*host) {
                load.traffic = operation(load.traffic, details.traffic.written);
                load.disk.used = operation(load.disk.used, details.disk_bytes);
                load.memory.used = operation(load.memory.used, details.memory_bytes);
            }
        }
    }

    pub fn into_plan(self) -> Plan {
        let mut moves: Vec<Move> = (0..self.partitions.len())
            .filter_map(|partition| self.net_move(partition))
            .collect();
        moves.order_by_key(|planned| planned.reason);

        let brokers = self.hosts.iter().map(|host| BrokerForecast {
            node: host.broker.node,
            liveness: host.broker.liveness,
            before: host.initial_load,
            after: host.load,
        });

        Plan {
            moves,
            brokers: brokers.collect(),
            obstacles: self.obstacles,
        }
    }

    /// Combines all changes of a partition into one move.
    fn net_move(&self, partition: usize) -> Option<Move> {
        let details = &self.partitions[partition];
        let placement = &self.placements[partition];
        let (reason, subject) = placement.cause?;

        let to: Vec<NodeId> = placement
            .replicas
            .iter()
            .map(|host| self.node(*host))
            .collect();
        if to == details.replicas {
            return None;
        }

        let witness = placement.witness.map(|host| self.node(host));
        Some(Move {
            partition: details.name.clone(),
            assignment_epoch: details.assignment_epoch,
            from: details.replicas.clone(),
            to,
            witness: witness.filter(|node| !details.replicas.contains(node)),
            reason,
            subject: self.node(subject),
            disk_bytes: details.disk_bytes,
            memory_bytes: details.memory_bytes,
        })
    }
}

/// Returns the layout's brokers without load, including those that only its partitions name.
fn hosts_of(layout: &Layout) -> Vec<Host> {
    let mut brokers: BTreeMap<NodeId, Broker> = layout
        .brokers
        .iter()
        .map(|broker| (broker.node, broker.clone()))
        .collect_map();
    for node in layout
        .partitions
        .iter()
        .flat_map(|partition| &partition.replicas)
    {
        brokers.entry(*node).or_insert_with(|| Broker {
            liveness: Liveness::Down,
            ..Broker::new(*node)
        });
    }

    let mut racks = BTreeMap::new();
    let mut hosts = Vec::new();
    for broker in brokers.into_values() {
        let next_rack = racks.len();
        let rack = *racks.entry(broker.rack.clone()).or_insert(next_rack);

        hosts.push(Host {
            broker,
            load: BrokerLoad::default(),
            initial_load: BrokerLoad::default(),
            rack,
            partitions: Vec::new(),
        });
    }

    hosts
}
