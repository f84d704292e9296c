//! Builds the planner's layout from the metadata and the load reports.

use super::watch::Watch;
use crate::layout::{Broker, Layout, Mobility, Partition};
use crate::observation::{Observation, PartitionView};
use crate::report::{ReplicaLoad, Traffic};
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_collections::{CollectOrdered, Order};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_shard::controller::broker_configs::{is_cordoned, leader_priority};
use raftline_shard::topic_configs::machines::machine_of;

/// The largest size or rate that a report can give a partition. It keeps the planner's sums from overflowing.
const SIZE_MAX: u64 = 1 << 46;
const RATE_MAX: u64 = 1 << 33;

/// The origin of a plan, which decides how cautious it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    Automatic,
    /// A rebalance that an operator requested at this time. It moves no partition twice, so it ends.
    Request(i64),
    /// An add, a drain or a replication change.
    Command,
}

/// The reports about each Raft group, sorted by its id.
pub(super) struct GroupReports<'a> {
    replicas: Vec<(GroupId, NodeId, &'a ReplicaLoad)>,
    traffic: BTreeMap<GroupId, Traffic>,
}

impl<'a> GroupReports<'a> {
    pub fn new(observation: &Observation<'a>) -> Self {
        let mut replicas = Vec::new();
        let mut traffic = BTreeMap::<GroupId, Traffic>::new();

        for node in observation.alive {
            let Some(report) = observation.report(*node) else {
                continue;
            };

            replicas.extend(report.replicas.iter().map(|load| (load.group, *node, load)));
            for (group, rate) in &report.traffic {
                let sum = traffic.entry(*group).or_default();
                sum.written = sum.written.saturating_add(rate.written).min(RATE_MAX);
                sum.read = sum.read.saturating_add(rate.read).min(RATE_MAX);
            }
        }

        replicas.order_by_key(|(group, ..)| *group);
        Self { replicas, traffic }
    }

    fn replicas(&self, group: GroupId) -> impl Iterator<Item = (NodeId, &'a ReplicaLoad)> + '_ {
        let start = self.replicas.partition_point(|(other, ..)| *other < group);

        self.replicas[start..]
            .iter()
            .take_while(move |(other, ..)| *other == group)
            .map(|(_, node, load)| (*node, *load))
    }

    /// Returns the report of the leader, whose log a move copies, or else of the largest replica.
    pub fn representative(&self, group: GroupId) -> ReplicaLoad {
        let loads = self.replicas(group).map(|(_, load)| *load);
        let load = loads
            .max_by_key(|load| (load.is_leader, load.disk_bytes))
            .unwrap_or_default();

        ReplicaLoad {
            disk_bytes: load.disk_bytes.min(SIZE_MAX),
            memory_bytes: load.memory_bytes.min(SIZE_MAX),
            ..load
        }
    }
}

pub(super) fn layout(observation: &Observation<'_>, watch: &Watch, origin: Origin) -> Layout {
    let image = observation.image;
    let reports = GroupReports::new(observation);
    let mut brokers: BTreeMap<NodeId, Broker> = watch
        .nodes()
        .chain(image.brokers.keys().copied())
        .map(|node| (node, broker(observation, watch, origin, node)))
        .collect_map();

    let mut topics: Vec<_> = image.topics.iter().collect();
    topics.order_by(|one, other| one.name.cmp(&other.name));

    let mut partitions = Vec::with_capacity(image.topics.partition_count());
    for topic in topics {
        let name: Arc<str> = topic.name.as_str().into();
        let machine: Option<Arc<str>> = machine_of(&topic.configs).map(Arc::from);

        for view in PartitionView::all(topic) {
            let record = view.record;
            let load = reports.representative(record.group);

            let mut former = Vec::new();
            if let Some(changes) = record
                .changes
                .as_ref()
                .filter(|changes| !changes.witnesses.is_empty())
            {
                former.extend(changes.former.iter().chain(&changes.leaving));
            }

            let partition = Partition {
                name: view.name(Arc::clone(&name)),
                assignment_epoch: view.assignment_epoch(),
                replicas: record.destination(),
                witnesses: record.witnesses().to_vec(),
                former,
                machine: machine.clone(),
                mobility: mobility(observation, origin, view, load.is_leader),
                disk_bytes: load.disk_bytes,
                memory_bytes: load.memory_bytes,
                traffic: reports
                    .traffic
                    .get(&record.group)
                    .copied()
                    .unwrap_or_default(),
                slots: load.slots,
            };

            if record.changes.is_some() {
                anticipate_move(&mut brokers, &reports, view, &partition);
            }
            partitions.push(partition);
        }
    }

    Layout {
        brokers: brokers.into_values().collect(),
        partitions,
    }
}

fn broker(observation: &Observation<'_>, watch: &Watch, origin: Origin, node: NodeId) -> Broker {
    let image = observation.image;
    let record = image.brokers.get(&node);
    let report = observation.report(node);
    let condition = observation.conditions.get(&node);

    Broker {
        node,
        rack: record.and_then(|record| record.rack.clone()),
        liveness: watch.liveness(observation, node),
        is_closed: is_closed(observation, origin, node),
        is_unsteady: is_unsteady(observation, watch, origin, node),
        is_filling: false,
        leader_priority: leader_priority(image, node),
        replicas_max: condition.map_or(0, |condition| condition.replicas_max),
        machines: record
            .map(|record| record.machines.clone())
            .unwrap_or_default(),
        disk: report.map(|report| report.disk).unwrap_or_default(),
        memory: report.map(|report| report.memory).unwrap_or_default(),
    }
}

/// Returns whether the broker must gain no replica and no leadership.
pub(super) fn is_closed(observation: &Observation<'_>, origin: Origin, node: NodeId) -> bool {
    let is_unhealthy = observation
        .conditions
        .get(&node)
        .is_some_and(|condition| !condition.is_healthy());
    let is_unsuitable = is_unhealthy || observation.image.balancer.drained.contains(&node);

    (is_unsuitable && origin != Origin::Command)
        || is_cordoned(observation.image, node)
        || observation.image.lacks_bucket(node)
}

/// Returns whether the plan should avoid the broker, because it may be flapping. An operator's plan does not.
pub(super) fn is_unsteady(
    observation: &Observation<'_>,
    watch: &Watch,
    origin: Origin,
    node: NodeId,
) -> bool {
    origin == Origin::Automatic && watch.is_unsteady(observation, node)
}

fn mobility(
    observation: &Observation<'_>,
    origin: Origin,
    view: PartitionView<'_>,
    has_leader: bool,
) -> Mobility {
    let record = view.record;
    let is_rebuilding = record
        .awaited()
        .any(|node| observation.alive.contains(&node));
    let moved_recently = view
        .topic
        .move_mark(view.index)
        .is_some_and(|mark| match origin {
            Origin::Automatic => observation.cooldown_left(mark.at).is_some(),
            Origin::Request(requested_at) => mark.at >= requested_at,
            Origin::Command => false,
        });

    if view.topic.pinned.contains(&view.index) {
        Mobility::Pinned
    } else if !has_leader || record.is_recovering() {
        Mobility::Leaderless
    } else if view.has_foreign_move() || is_rebuilding {
        Mobility::Reassigning
    } else if record.is_moving() || moved_recently {
        Mobility::Cooldown
    } else {
        Mobility::Free
    }
}

/// Changes the brokers' reported use to the use after the partition's running move. It also corrects reports from
/// before a finished move.
fn anticipate_move(
    brokers: &mut BTreeMap<NodeId, Broker>,
    reports: &GroupReports<'_>,
    view: PartitionView<'_>,
    partition: &Partition,
) {
    let mut incomplete = partition.replicas.clone();
    incomplete.retain(|node| !partition.witnesses.contains(node));

    for (node, load) in reports.replicas(view.record.group) {
        let is_complete =
            partition.replicas.contains(&node) && view.record.adding().all(|other| other != node);

        if is_complete {
            incomplete.retain(|other| *other != node);
        } else if let Some(broker) = brokers.get_mut(&node) {
            broker.disk.used = broker.disk.used.saturating_sub(load.disk_bytes);
            broker.memory.used = broker.memory.used.saturating_sub(load.memory_bytes);
        }
    }

    for node in incomplete {
        if let Some(broker) = brokers.get_mut(&node) {
            broker.disk.used = broker.disk.used.saturating_add(partition.disk_bytes);
            broker.memory.used = broker.memory.used.saturating_add(partition.memory_bytes);
        }
    }
}
