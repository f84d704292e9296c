//! Measures this broker's load. It only reads counters and sizes, so idle Raft groups and state machines stay idle.

use super::BalancerService;
use parking_lot::Mutex;
use raftline_balancer::meter::TrafficMeter;
use raftline_balancer::report::{LoadReport, ReplicaLoad, SlotLoad, Traffic, Usage};
use raftline_collections::CollectOrdered;
use raftline_engine::threads::handle::Shards;
use raftline_identity::Identity;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_raft::types::Role;
use raftline_services::host::{self, DiskUsage};
use raftline_services::local_node::LocalNode;
use raftline_services::machines::monitor::MachineMonitor;
use raftline_services::partitions::Partitions;
use raftline_shard::limits::FEATURE_LEVEL_MAX;
use raftline_shard::types::{FreeCapacity, Headroom};
use raftline_tables::tables::MemoryBudget;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::time::timeout;

/// The sources of this broker's load report.
pub(super) struct LoadMonitor {
    identity: Arc<Identity>,
    shards: Shards,
    process: u64,
    reserve_bytes: u64,
    partitions: Arc<Partitions>,
    memory: Arc<MemoryBudget>,
    machines: Arc<MachineMonitor>,
    /// The smoothed traffic of the partitions that have some.
    rates: Mutex<BTreeMap<GroupId, Traffic>>,
}

impl LoadMonitor {
    pub(super) fn new(
        node: &LocalNode,
        partitions: &Arc<Partitions>,
        memory: &Arc<MemoryBudget>,
        machines: &Arc<MachineMonitor>,
    ) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            shards: node.shards.clone(),
            process: node.peers.boot().0,
            reserve_bytes: node.reserve_bytes,
            partitions: Arc::clone(partitions),
            memory: Arc::clone(memory),
            machines: Arc::clone(machines),
            rates: Mutex::default(),
        }
    }

    /// Measures the capacity for new partitions. Files that await deletion count as used, so that brokers on one file
    /// system report the same.
    fn free_capacity(&self) -> FreeCapacity {
        let disk = disk_usage(host::disk(self.identity.directory()), 0, self.reserve_bytes);

        FreeCapacity {
            disk: Headroom::new(disk.used, disk.limit),
            memory: Headroom::new(
                self.memory.content_bytes(),
                self.memory.growth_limit_bytes(),
            ),
        }
    }
}

impl BalancerService {
    /// Updates the smoothed traffic and the free capacity once per report interval.
    pub(super) async fn measure_traffic(self: Arc<Self>) {
        let mut meter = TrafficMeter::default();
        // These totals outlive a machine whose replica moves away.
        let mut machine_totals = BTreeMap::<GroupId, Traffic>::new();

        loop {
            add_traffic(&mut machine_totals, self.load.machines.take_traffic());
            self.broker.view.with_image(|image| {
                machine_totals.retain(|group, _| !image.deleted_groups.contains(*group))
            });

            let mut totals = self.load.partitions.traffic.by_partition();
            totals.extend(machine_totals.clone());

            let interval = self.report_interval();
            let rates = meter.update(self.broker.clock.monotonic(), interval, totals);
            *self.load.rates.lock() = rates.into_iter().collect_map();
            self.broker.view.set_capacity(self.load.free_capacity());

            let _ = timeout(
                interval,
                self.wait_until(|| self.report_interval() != interval),
            )
            .await;
        }
    }

    /// Returns the current sizes, with the traffic as of the last interval.
    pub(crate) async fn own_report(&self) -> LoadReport {
        let load = &self.load;
        let logs = load.shards.log_sizes().await;
        let machines = load.machines.footprints();
        let rates = load.rates.lock().clone();

        let replica = |(group, disk_bytes): (GroupId, u64)| {
            let footprint = machines.get(&group).copied().unwrap_or_default();
            let slots = footprint.slots.filter(|_| rates.contains_key(&group));

            ReplicaLoad {
                group,
                is_leader: self
                    .broker
                    .view
                    .leader(group)
                    .is_some_and(|known| known.role == Role::Leader),
                disk_bytes,
                memory_bytes: footprint.memory_bytes,
                slots: slots.map(|slots| SlotLoad {
                    median: slots.median,
                    hottest: slots.hottest,
                    hottest_percent: slots.hottest_percent,
                }),
            }
        };
        let replicas = logs
            .into_iter()
            .filter(|(group, _)| *group != GroupId::METADATA)
            .map(replica)
            .collect();

        let disk = host::disk(load.identity.directory());
        let trash_bytes = self.broker.view.counts.trash_bytes.load(Relaxed);

        LoadReport {
            version: format!("{}/{FEATURE_LEVEL_MAX}", env!("CARGO_PKG_VERSION")),
            process: load.process,
            alive: self.alive(),
            disk: disk_usage(disk, trash_bytes, load.reserve_bytes),
            memory: Usage {
                used: load.memory.content_bytes(),
                limit: load.memory.growth_limit_bytes(),
            },
            replicas,
            traffic: rates.into_iter().collect(),
        }
    }

    /// Returns the brokers that are up, including this one.
    pub(super) fn alive(&self) -> BTreeSet<NodeId> {
        let mut alive = self.broker.view.alive();
        alive.insert(self.node);
        alive
    }
}

fn add_traffic(totals: &mut BTreeMap<GroupId, Traffic>, additions: Vec<(GroupId, Traffic)>) {
    for (group, traffic) in additions {
        let total = totals.entry(group).or_default();
        total.written += traffic.written;
        total.read += traffic.read;
    }
}

/// Computes a disk's use like `df`, which leaves the blocks that only root may use out of the capacity.
fn disk_usage(disk: DiskUsage, trash_bytes: u64, reserve_bytes: u64) -> Usage {
    let capacity = disk.used_bytes.saturating_add(disk.free_bytes);
    if capacity == 0 {
        return Usage::default();
    }

    Usage {
        used: disk.used_bytes.saturating_sub(trash_bytes),
        // Zero would mean that there is no limit.
        limit: capacity.saturating_sub(reserve_bytes).max(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_usage_leaves_out_trash_and_reserves() {
        let disk = DiskUsage {
            size_bytes: 1000,
            used_bytes: 600,
            free_bytes: 350,
            ..DiskUsage::default()
        };

        assert_eq!(
            disk_usage(disk, 100, 50),
            Usage {
                used: 500,
                limit: 900
            }
        );
        assert!(!disk_usage(disk, 0, 2000).has_space(1, 100));
        assert_eq!(disk_usage(DiskUsage::default(), 0, 50), Usage::default());
    }
}
