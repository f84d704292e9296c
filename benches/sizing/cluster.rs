//! Simulated brokers around the real controller and balancer. Preferred leaders lead, and a copy takes one tick.

use crate::controller::{Controller, Stopwatch};
use raftline_balancer::report::{LoadReport, ReplicaLoad, Reports, Traffic, Usage};
use raftline_balancer::{Action, Balancer, Observation};
use raftline_proto::ids::{GroupId, NodeId, Offset, PartitionIndex, Term};
use raftline_proto::metadata::PartitionRecord;
use raftline_shard::limits::FEATURE_LEVEL_MAX;
use raftline_shard::types::{Condition, ControllerCommand};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub struct Cluster {
    pub controller: Controller,
    pub ticks: Stopwatch,
    pub moves: u64,
    pub copied_bytes: u64,
    balancer: Balancer,
    hot_groups: BTreeSet<GroupId>,
}

impl Cluster {
    pub fn new(brokers: u32) -> Self {
        Self {
            controller: Controller::new(brokers),
            ticks: Stopwatch::default(),
            moves: 0,
            copied_bytes: 0,
            balancer: Balancer::default(),
            hot_groups: BTreeSet::new(),
        }
    }

    /// Multiplies the reads of the partitions that every tenth broker leads.
    pub fn skew_traffic(&mut self) {
        self.hot_groups = self
            .partitions()
            .filter(|partition| partition.replicas[0].0.is_multiple_of(10))
            .map(|partition| partition.group)
            .collect();
    }

    /// Runs the automatic mode until it has done nothing for `quiet` of simulated time.
    pub fn run_until_quiet(&mut self, quiet: Duration) {
        let settings = self.controller.image.balancer.settings;
        let condition = Condition {
            feature_level_max: FEATURE_LEVEL_MAX,
            ..Condition::default()
        };
        let conditions = self
            .controller
            .alive
            .iter()
            .map(|node| (*node, condition.clone()))
            .collect();

        let start = self.controller.now.monotonic;
        let mut last_action = start;
        let mut reports_due = start;
        let mut reports = Reports::new();

        while self.controller.now.monotonic.since(last_action) < quiet {
            let now = self.controller.now;
            assert!(
                now.monotonic.since(start) < RUN_TIME_MAX,
                "the moves do not stop"
            );
            if reports_due <= now.monotonic {
                reports = self.reports();
                reports_due = now.monotonic + settings.report_interval;
            }

            let observation = Observation {
                now,
                image: &self.controller.image,
                alive: &self.controller.alive,
                conditions: &conditions,
                reports: &reports,
            };
            for action in self.ticks.time(|| self.balancer.tick(&observation)) {
                if let Action::Start(started) = &action {
                    self.moves += 1;
                    self.copied_bytes += started.copied_bytes();
                }
                self.controller.command(action.command(now));
                last_action = now.monotonic;
            }

            self.finish_copies();
            self.controller
                .advance(self.balancer.tick_interval(&settings));
        }
    }

    /// Returns the size of a broker's replicas.
    pub fn bytes_on(&self, node: NodeId) -> u64 {
        self.partitions()
            .filter(|partition| partition.replicas.contains(&node))
            .map(|partition| size(partition.group))
            .sum()
    }

    /// Returns the busiest broker's traffic over the mean, including replication.
    pub fn imbalance(&self) -> f64 {
        let mut loads: BTreeMap<NodeId, u64> = BTreeMap::new();
        for partition in self.partitions() {
            let traffic = self.traffic(partition.group);
            let followers = partition.replicas.len() as u64 - 1;

            *loads.entry(partition.replicas[0]).or_default() +=
                traffic.read + followers * traffic.written;
            for node in &partition.replicas {
                *loads.entry(*node).or_default() += traffic.written;
            }
        }

        let mean = loads.values().sum::<u64>() as f64 / self.controller.alive.len() as f64;
        loads.into_values().max().unwrap_or(0) as f64 / mean
    }

    fn partitions(&self) -> impl Iterator<Item = &PartitionRecord> {
        self.controller
            .image
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
    }

    fn traffic(&self, group: GroupId) -> Traffic {
        let written = 10_000 * (1 + group.0 % 7);
        let readers = if self.hot_groups.contains(&group) {
            10
        } else {
            1
        };
        Traffic {
            written,
            read: readers * written,
        }
    }

    fn reports(&self) -> Reports {
        let alive = &self.controller.alive;
        let empty = LoadReport {
            alive: alive.clone(),
            disk: Usage {
                used: 0,
                limit: DISK_BYTES,
            },
            ..LoadReport::default()
        };
        let mut reports: BTreeMap<NodeId, LoadReport> =
            alive.iter().map(|node| (*node, empty.clone())).collect();

        for partition in self.partitions() {
            let group = partition.group;
            let leader = partition.replicas.iter().find(|node| alive.contains(node));

            for node in &partition.replicas {
                let Some(report) = reports.get_mut(node) else {
                    continue;
                };
                let is_leader = leader == Some(node);

                report.disk.used += size(group);
                report.replicas.push(ReplicaLoad {
                    group,
                    is_leader,
                    disk_bytes: size(group),
                    ..ReplicaLoad::default()
                });
                if is_leader {
                    report.traffic.push((group, self.traffic(group)));
                }
            }
        }

        let now = self.controller.now.monotonic;
        reports
            .into_iter()
            .map(|(node, report)| (node, (now, Arc::new(report))))
            .collect()
    }

    fn finish_copies(&mut self) {
        let image = Arc::clone(&self.controller.image);

        for topic in image.topics.iter() {
            for (index, partition) in (0..).map(PartitionIndex).zip(&topic.partitions) {
                if !partition.is_moving() {
                    continue;
                }

                let mut voters: Vec<NodeId> = partition.wanted().collect();
                voters.sort_unstable();
                self.controller.command(ControllerCommand::SettlePartition {
                    id: topic.id,
                    index,
                    voters,
                    term: Term(1),
                    end: Offset::ZERO,
                    assignment_epoch: partition.assignment_epoch(),
                });
            }
        }
    }
}

/// Returns a partition's size, from 64 to 832 MiB.
const fn size(group: GroupId) -> u64 {
    (1 + group.0 % 13) * (64 << 20)
}

const DISK_BYTES: u64 = 8 << 40;

/// The simulated time within which the moves must stop.
const RUN_TIME_MAX: Duration = Duration::from_hours(24);
