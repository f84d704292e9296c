//! Builds load reports from the nodes' replicas and a synthetic load, and sends them over the simulated network.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use raftline_balancer::meter::TrafficMeter;
use raftline_balancer::report::{LoadReport, ReplicaLoad, Traffic, Usage};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use raftline_shard::types::{Condition, LivenessChange};

use super::Controller;
use crate::facts::Life;
use crate::network::{Arrival, Delivery, StreamClass, Transit};
use crate::trace::mix;
use crate::world::World;

/// One process's knowledge of its peers and of its traffic.
#[derive(Default)]
pub(super) struct Reporter {
    pub alive: BTreeSet<NodeId>,
    pub conditions: BTreeMap<NodeId, Condition>,
    meter: TrafficMeter,
    totals: BTreeMap<GroupId, Traffic>,
    due: Monotonic,
}

/// The load that the partitions have in addition to the clients' few bytes.
#[derive(Default)]
pub(super) struct SyntheticLoad {
    /// The value that determines each partition's traffic.
    pub traffic_seed: u64,
    /// The one node with a small disk, and that disk's size.
    pub small_disk: Option<(NodeId, u64)>,
    pub small_memory: Option<(NodeId, u64)>,
}

impl World {
    /// Records a change that a process's heartbeat monitor has detected.
    pub(in crate::world) fn note_liveness(
        &mut self,
        life: Life,
        peer: NodeId,
        change: &LivenessChange,
    ) {
        if self.plan.upkeep.balancer.is_none() {
            return;
        }

        let reporter = self.reporter(life);
        match change {
            LivenessChange::Up | LivenessChange::Reset => _ = reporter.alive.insert(peer),
            LivenessChange::Down => _ = reporter.alive.remove(&peer),
            LivenessChange::Condition(condition) => {
                reporter.conditions.insert(peer, condition.clone());
            }
        }
    }

    /// Sends the reports that are due to every controller.
    pub(super) fn send_load_reports(&mut self, interval: Duration) {
        let now = self.heap.now();
        let lives = self.lives();
        let controllers: Vec<Controller> = self.balancing.drivers.keys().copied().collect();
        self.balancing
            .reporters
            .retain(|life, _| lives.contains(life));

        for life in lives {
            if now < self.reporter(life).due || self.resumes_at(life.node).is_some() {
                continue;
            }

            self.reporter(life).due = now + interval;
            let report = Arc::new(self.measure_load(life, interval));
            for controller in &controllers {
                self.send_load_report(life.node, *controller, &report);
            }
        }
    }

    /// Returns the sizes of the process's open replicas.
    pub(super) fn replica_loads(&mut self, life: Life) -> Vec<ReplicaLoad> {
        let Some(image) = self.published_image(life) else {
            return Vec::new();
        };

        let mut replicas = Vec::new();
        for partition in image.topics.iter().flat_map(|topic| &topic.partitions) {
            let group = partition.group;
            let shard = self.shard_of(group);
            let unit = self
                .nodes
                .get_mut(&life.node)
                .and_then(|node| node.unit(life, shard));
            let Some(log_bytes) =
                unit.and_then(|unit| unit.executor.log(group).map(|log| log.bytes()))
            else {
                continue;
            };

            let weight = mix(self.plan.seed ^ mix(group.0));
            let unit_bytes = if partition.witnesses().contains(&life.node) {
                0
            } else {
                1 << 30
            };
            replicas.push(ReplicaLoad {
                group,
                is_leader: self.leads_in(life, group).is_some(),
                disk_bytes: log_bytes + (1 + weight % 8) * unit_bytes,
                memory_bytes: weight % 3 * unit_bytes,
                slots: None,
            });
        }

        replicas
    }

    fn reporter(&mut self, life: Life) -> &mut Reporter {
        self.balancing
            .reporters
            .entry(life)
            .or_insert_with(|| Reporter {
                alive: [life.node].into(),
                ..Reporter::default()
            })
    }

    /// Counts one interval's traffic for each partition that the process leads, and returns its report.
    fn measure_load(&mut self, life: Life, interval: Duration) -> LoadReport {
        let now = self.heap.now();
        let replicas = self.replica_loads(life);
        let SyntheticLoad {
            traffic_seed,
            small_disk,
            small_memory,
        } = self.balancing.load;

        let reporter = self.reporter(life);
        for replica in replicas.iter().filter(|replica| replica.is_leader) {
            let weight = mix(traffic_seed ^ mix(replica.group.0));
            let total = reporter.totals.entry(replica.group).or_default();
            total.written += (100_000 + weight % 99_991) << (weight % 4);
            total.read += 100_000 << (weight % 5);
        }

        let usage = |small: Option<(NodeId, u64)>, size: fn(&ReplicaLoad) -> u64| Usage {
            used: replicas.iter().map(size).sum(),
            limit: small
                .filter(|(node, _)| *node == life.node)
                .map_or(AMPLE_BYTES, |(_, limit)| limit),
        };

        LoadReport {
            version: "simulated".to_owned(),
            process: life.start.into(),
            alive: reporter.alive.clone(),
            disk: usage(small_disk, |replica| replica.disk_bytes),
            memory: usage(small_memory, |replica| replica.memory_bytes),
            // With the node's own clock, its exaggerated drift would change the load at each restart.
            traffic: reporter
                .meter
                .update(now, interval, reporter.totals.clone()),
            replicas,
        }
    }

    fn send_load_report(&mut self, from: NodeId, controller: Controller, report: &Arc<LoadReport>) {
        let now = self.heap.now();
        let to = controller.life.node;
        if from == to {
            return self.store_load_report(from, controller, Arc::clone(report));
        }

        let Delivery::Arrives { at, flight, .. } =
            self.network
                .send(now, from, to, StreamClass::Control, REPORT_BYTES)
        else {
            return;
        };

        for arrival in at {
            let runtime = self.tasks.runtime.clone();
            let report = Arc::clone(report);
            self.spawn(None, async move {
                runtime.sleep(arrival.since(now)).await;
                runtime
                    .with(move |world| world.receive_load_report(flight, controller, report))
                    .await;
            });
        }
    }

    fn receive_load_report(
        &mut self,
        flight: Transit,
        controller: Controller,
        report: Arc<LoadReport>,
    ) {
        if self.network.arrive(flight) != Arrival::Dropped && self.resumes_at(flight.to).is_none() {
            self.store_load_report(flight.from, controller, report);
        }
    }

    fn store_load_report(&mut self, from: NodeId, controller: Controller, report: Arc<LoadReport>) {
        if let Some(now) = self.clocks(controller.life)
            && let Some(driver) = self.balancing.drivers.get_mut(&controller)
        {
            driver.reports.insert(from, (now.monotonic, report));
        }
    }
}

/// The size of a disk or of table memory that no run fills.
const AMPLE_BYTES: u64 = 1 << 42;

const REPORT_BYTES: u64 = 128;
