//! Moves replicas off brokers whose disk or table memory is above the usage limit.

use super::draft::Draft;
use crate::limits::{RELIEF_MARGIN, TARGET_MARGIN};
use crate::plan::Obstacle;
use crate::report::Usage;
use alloc::vec::Vec;
use core::cmp::Reverse;
use raftline_collections::Order;
use raftline_proto::balancer::MoveReason;

/// A replica that is this many times smaller than the broker's average frees too little to be moved.
const NEGLIGIBLE_FACTOR: u64 = 10;

#[derive(Clone, Copy)]
enum Resource {
    Disk,
    Memory,
}

impl Resource {
    fn usage(self, draft: &Draft<'_>, host: usize) -> Usage {
        match self {
            Self::Disk => draft.hosts[host].load.disk,
            Self::Memory => draft.hosts[host].load.memory,
        }
    }

    fn excess(self, draft: &Draft<'_>, host: usize, margin: u32) -> u64 {
        self.usage(draft, host).excess(draft.usage_percent(margin))
    }

    const fn size(self, draft: &Draft<'_>, partition: usize) -> u64 {
        match self {
            Self::Disk => draft.partitions[partition].disk_bytes,
            Self::Memory => draft.partitions[partition].memory_bytes,
        }
    }
}

pub(super) fn relieve_brokers(draft: &mut Draft<'_>) {
    for resource in [Resource::Disk, Resource::Memory] {
        let mut sources: Vec<usize> = (0..draft.hosts.len())
            .filter(|host| draft.hosts[*host].is_up() && resource.excess(draft, *host, 0) > 0)
            .collect();
        sources.order_by_key(|host| Reverse(permille(resource.usage(draft, *host))));

        for source in sources {
            relieve(draft, resource, source);

            if resource.excess(draft, source, 0) > 0 {
                let node = draft.node(source);
                draft.obstacles.push(match resource {
                    Resource::Disk => Obstacle::FullDisk(node),
                    Resource::Memory => Obstacle::FullMemory(node),
                });
            }
        }
    }
}

/// Moves the largest replicas that free no more than is needed. If those do not suffice, moves the smallest other one.
fn relieve(draft: &mut Draft<'_>, resource: Resource, source: usize) {
    let checkpoint = draft.checkpoint();
    let candidates = candidates(draft, resource, source);
    let mut oversized = Vec::new();

    for partition in &candidates {
        if resource.size(draft, *partition) <= resource.excess(draft, source, RELIEF_MARGIN) {
            try_move(draft, resource, *partition, source);
        } else {
            oversized.push(*partition);
        }
    }

    if resource.excess(draft, source, 0) == 0 {
        return;
    }

    let is_placeable = |partition: &usize| target_of(draft, resource, *partition, source).is_some();
    let Some(last_resort) = oversized.into_iter().rev().find(is_placeable) else {
        return;
    };

    // The oversized replica makes some of the other moves unnecessary, so they are chosen again.
    draft.roll_back(checkpoint);
    try_move(draft, resource, last_resort, source);

    for partition in candidates {
        if partition != last_resort
            && resource.size(draft, partition) <= resource.excess(draft, source, RELIEF_MARGIN)
        {
            try_move(draft, resource, partition, source);
        }
    }
}

/// Returns the partitions that are worth moving, largest first.
fn candidates(draft: &Draft<'_>, resource: Resource, source: usize) -> Vec<usize> {
    let mut partitions = draft.partitions_on(source);
    partitions.retain(|partition| draft.placement(*partition).witness != Some(source));

    let total: u64 = partitions
        .iter()
        .map(|partition| resource.size(draft, *partition))
        .sum();
    let negligible = total / partitions.len().max(1) as u64 / NEGLIGIBLE_FACTOR;

    partitions.retain(|partition| {
        draft.is_movable(*partition) && resource.size(draft, *partition) > negligible
    });
    partitions.order_by_key(|partition| Reverse(resource.size(draft, *partition)));

    partitions
}

fn target_of(
    draft: &Draft<'_>,
    resource: Resource,
    partition: usize,
    source: usize,
) -> Option<usize> {
    let usage_percent = draft.usage_percent(TARGET_MARGIN);

    (0..draft.hosts.len())
        .filter(|target| draft.accepts_within_racks(partition, source, *target, usage_percent))
        .min_by_key(|target| {
            (
                draft.hosts[*target].broker.is_unsteady,
                permille(resource.usage(draft, *target)),
                draft.hosts[*target].load.replicas,
            )
        })
}

fn try_move(draft: &mut Draft<'_>, resource: Resource, partition: usize, source: usize) {
    let reason = match resource {
        Resource::Disk => MoveReason::Disk,
        Resource::Memory => MoveReason::Memory,
    };

    if let Some(target) = target_of(draft, resource, partition, source) {
        draft.move_replica(partition, source, target, reason);
    }
}

fn permille(usage: Usage) -> u64 {
    usage.used.checked_div(usage.limit / 1000).unwrap_or(0)
}
