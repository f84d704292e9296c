//! Evens out the brokers' traffic, with leader transfers where possible.
//!
//! The changes for one busy broker are kept only if they lower its traffic by the required gain, and leave every broker
//! that they load below that level too. The sorted list of the brokers' traffic therefore falls with each step, so
//! under a steady load the moves end.

use super::draft::Draft;
use crate::layout::Mobility;
use crate::limits::{GAIN_PERCENT, HOT_PERCENT, OPTIONAL_TARGET_MARGIN, TRAFFIC_TOLERANCE_PERCENT};
use crate::plan::Obstacle;
use alloc::vec::Vec;
use core::cmp::Reverse;
use raftline_collections::Order;
use raftline_proto::balancer::MoveReason;

/// The passes over all brokers. A later pass relieves the brokers that an earlier one loaded.
const PASSES_MAX: usize = 6;

/// The changes per busy broker that may load another broker beyond the tolerance, and the partitions tried for each.
const COARSE_STEPS_MAX: usize = 4;
const COARSE_CANDIDATES_MAX: usize = 64;

/// The fixed cost of a copy, in bytes. It ranks empty partitions by their traffic.
const COPY_OVERHEAD_BYTES: u64 = 1 << 20;

/// A replica with this many times less traffic than the cluster's average is not worth a copy.
const NEGLIGIBLE_FACTOR: u64 = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    LeaderTransfer,
    Copy,
}

/// A change that takes traffic from one broker to another.
#[derive(Clone, Copy)]
struct Step {
    method: Method,
    partition: usize,
    source: usize,
    target: usize,
    traffic: u64,
}

pub(super) fn even_out(draft: &mut Draft<'_>) {
    pass(draft, &[Method::LeaderTransfer]);

    for _ in 0..PASSES_MAX {
        let checkpoint = draft.checkpoint();
        pass(draft, &[Method::LeaderTransfer, Method::Copy]);

        if draft.checkpoint() == checkpoint {
            break;
        }
    }
}

fn pass(draft: &mut Draft<'_>, methods: &[Method]) {
    let mut sources: Vec<usize> = (0..draft.hosts.len()).collect();
    sources.order_by_key(|host| Reverse(draft.traffic(*host)));

    for source in sources {
        let traffic = draft.traffic(source);
        let ceiling = traffic * (100 - GAIN_PERCENT) / 100;
        if traffic < draft.settings.traffic_min || ceiling <= draft.mean_traffic {
            continue;
        }

        let mut partitions = draft.partitions_on(source);
        partitions.retain(|partition| {
            draft.replica_traffic(*partition, source) > 0 && draft.is_movable(*partition)
        });

        let checkpoint = draft.checkpoint();
        for method in methods {
            shed_finely(draft, *method, source, &partitions, ceiling);
        }
        for method in methods {
            shed_coarsely(draft, *method, source, &partitions, ceiling);
        }

        if draft.traffic(source) > ceiling {
            draft.roll_back(checkpoint);
        }
    }
}

/// Takes the steps that keep both brokers within the tolerance, with the most traffic per copied byte first.
fn shed_finely(
    draft: &mut Draft<'_>,
    method: Method,
    source: usize,
    partitions: &[usize],
    ceiling: u64,
) {
    let goal = draft.tolerated_traffic().min(ceiling);
    let floor = draft.mean_traffic * (100 - TRAFFIC_TOLERANCE_PERCENT) / 100;

    let mut candidates = candidates(draft, method, source, partitions);
    if method == Method::Copy {
        candidates.order_by_key(|(partition, traffic)| {
            let bytes = draft.partitions[*partition].disk_bytes + COPY_OVERHEAD_BYTES;
            (u128::from(bytes) << 32) / u128::from(*traffic)
        });
    }

    for (partition, traffic) in candidates {
        if draft.traffic(source) <= goal {
            break;
        }

        if draft.traffic(source) >= floor + traffic
            && let Some(step) = best_step(draft, method, (partition, traffic), source, goal)
        {
            take(draft, step, goal);
        }
    }
}

/// Takes the steps that lower the busier of the two brokers the most, for partitions that exceed the tolerance.
fn shed_coarsely(
    draft: &mut Draft<'_>,
    method: Method,
    source: usize,
    partitions: &[usize],
    ceiling: u64,
) {
    let goal = ceiling.min(draft.mean_traffic * (100 + GAIN_PERCENT) / 100);

    for _ in 0..COARSE_STEPS_MAX {
        let current = draft.traffic(source);
        if current <= goal {
            return;
        }

        let traffic_max = ceiling.min(current * (100 - TRAFFIC_TOLERANCE_PERCENT) / 100);
        let step = candidates(draft, method, source, partitions)
            .into_iter()
            .take(COARSE_CANDIDATES_MAX)
            .filter_map(|candidate| best_step(draft, method, candidate, source, traffic_max))
            .min_by_key(|step| {
                (current - step.traffic).max(draft.traffic(step.target) + step.traffic)
            });

        if !step.is_some_and(|step| take(draft, step, traffic_max)) {
            return;
        }
    }
}

/// Returns each partition that the method applies to, with the traffic that it would shift. The busiest come first.
fn candidates(
    draft: &Draft<'_>,
    method: Method,
    source: usize,
    partitions: &[usize],
) -> Vec<(usize, u64)> {
    let negligible = draft.mean_traffic / draft.mean_replicas.max(1) / NEGLIGIBLE_FACTOR;
    let mut candidates = Vec::new();

    for partition in partitions.iter().copied() {
        let traffic = match method {
            Method::LeaderTransfer if draft.leader(partition) == Some(source) => {
                draft.leadership_traffic(partition)
            }
            Method::Copy if draft.placement(partition).replicas.contains(&source) => {
                draft.replica_traffic(partition, source)
            }
            Method::LeaderTransfer | Method::Copy => 0,
        };

        if traffic > negligible {
            candidates.push((partition, traffic));
        }
    }

    candidates.order_by_key(|(_, traffic)| Reverse(*traffic));
    candidates
}

/// Finds the least busy broker that can take a partition's traffic and stay within `traffic_max`.
fn best_step(
    draft: &Draft<'_>,
    method: Method,
    (partition, traffic): (usize, u64),
    source: usize,
    traffic_max: u64,
) -> Option<Step> {
    let has_capacity = |host: &usize| draft.traffic(*host) + traffic <= traffic_max;
    let priority = |host: usize| draft.hosts[host].broker.leader_priority;
    let usage_percent = draft.usage_percent(OPTIONAL_TARGET_MARGIN);

    let target = match method {
        Method::LeaderTransfer => draft
            .placement(partition)
            .full_replicas()
            .filter(has_capacity)
            .filter(|host| draft.hosts[*host].is_open() && priority(*host) == priority(source))
            .min_by_key(|host| draft.traffic(*host)),
        Method::Copy => (0..draft.hosts.len())
            .filter(has_capacity)
            .filter(|host| draft.accepts_within_racks(partition, source, *host, usage_percent))
            .min_by_key(|host| draft.traffic(*host)),
    }?;

    Some(Step {
        method,
        partition,
        source,
        target,
        traffic,
    })
}

fn take(draft: &mut Draft<'_>, step: Step, traffic_max: u64) -> bool {
    let current = draft.placement(step.partition);
    let placement = match step.method {
        Method::LeaderTransfer => current.with_leader(step.target),
        Method::Copy => current.with_replacement(step.source, step.target),
    };

    draft.try_change(
        step.partition,
        placement,
        (MoveReason::Traffic, step.source),
        traffic_max,
    )
}

/// Names the busiest partition of each broker that stays busy, if that partition's size is the cause.
pub(super) fn report_hot_partitions(draft: &mut Draft<'_>) {
    let threshold = (draft.mean_traffic * HOT_PERCENT / 100).max(draft.settings.traffic_min);

    for host in 0..draft.hosts.len() {
        if draft.traffic(host) <= threshold {
            continue;
        }

        let busiest = draft
            .partitions_on(host)
            .into_iter()
            .filter(|partition| draft.leader(*partition) == Some(host))
            .max_by_key(|partition| draft.replica_traffic(*partition, host));
        let Some(partition) = busiest else {
            continue;
        };

        // A move could help if the least busy broker had the capacity for the leadership.
        let details = &draft.partitions[partition];
        let traffic = draft.replica_traffic(partition, host);
        let is_too_large = draft
            .hosts
            .iter()
            .filter(|other| other.is_open())
            .all(|other| other.load.traffic + draft.leadership_traffic(partition) > threshold);
        let is_main_cause =
            details.mobility == Mobility::Free && traffic * 3 >= draft.traffic(host);

        if traffic > threshold || (is_too_large && is_main_cause) {
            draft.obstacles.push(Obstacle::HotPartition {
                partition: details.name.clone(),
                node: draft.node(host),
                traffic,
                mean: draft.mean_traffic,
                slots: details.slots,
            });
        }
    }
}
