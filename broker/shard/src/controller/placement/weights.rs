//! Weights the round robin of new replicas by the brokers' free capacity.
//!
//! Brokers that share a file system measure it at different times, and report it with a tolerance. Each broker is
//! therefore compared with the best one, and only a clear difference counts.

use crate::types::{FreeCapacity, Headroom};
use alloc::vec::Vec;
use raftline_proto::ids::NodeId;

/// The order in which healthy brokers get new replicas.
pub(super) struct Rotation {
    /// A cycle in which each broker appears in proportion to its free capacity. Equal brokers keep their order.
    pub weighted: Vec<NodeId>,
    /// The brokers above the usage limit, which follow the others.
    pub crowded: Vec<NodeId>,
}

pub(super) fn rotation(
    brokers: &[NodeId],
    capacity: impl Fn(NodeId) -> FreeCapacity,
    percent_max: u32,
) -> Rotation {
    let disks = weights(brokers, |node| capacity(node).disk, percent_max);
    let memories = weights(brokers, |node| capacity(node).memory, percent_max);
    let weights: Vec<u64> = disks
        .into_iter()
        .zip(memories)
        .map(|(disk, memory)| disk.min(memory))
        .collect();

    let mut weighted = Vec::new();
    for round in 0..WEIGHT_MAX {
        for ((node, weight), position) in brokers.iter().zip(&weights).zip(0..) {
            // This holds in `weight` evenly spaced rounds, which differ between neighbours.
            if (round + position) * weight % WEIGHT_MAX < *weight {
                weighted.push(*node);
            }
        }
    }

    let crowded = brokers
        .iter()
        .zip(&weights)
        .filter(|(_, weight)| **weight == 0)
        .map(|(node, _)| *node)
        .collect();
    Rotation { weighted, crowded }
}

/// Returns each broker's weight for one resource: zero above the usage limit, and [`WEIGHT_MAX`] if it is unknown.
fn weights(
    brokers: &[NodeId],
    headroom: impl Fn(NodeId) -> Option<Headroom>,
    percent_max: u32,
) -> Vec<u64> {
    let headrooms: Vec<Option<Headroom>> = brokers.iter().copied().map(headroom).collect();
    let known = || headrooms.iter().flatten();

    let percent_min = known()
        .map(|headroom| headroom.used_percent)
        .min()
        .unwrap_or(0);
    let limit = percent_max.max(percent_min.saturating_add(PERCENT_TOLERANCE));
    let free_max = known()
        .filter(|headroom| headroom.used_percent <= limit)
        .map(|headroom| headroom.free_bytes)
        .max()
        .unwrap_or(0);

    let weight = |headroom: Headroom| {
        if headroom.used_percent > limit {
            0
        } else if headroom.free_bytes >= free_max / 3 * 2 {
            WEIGHT_MAX
        } else {
            (headroom.free_bytes.saturating_mul(WEIGHT_MAX) / free_max).max(WEIGHT_MIN)
        }
    };
    headrooms
        .iter()
        .map(|headroom| headroom.map_or(WEIGHT_MAX, weight))
        .collect()
}

/// The weight of a broker with at least two thirds of the most free capacity.
const WEIGHT_MAX: u64 = 16;

/// The lowest weight below the usage limit. Replicas also bring traffic, so one large disk must not attract them all.
const WEIGHT_MIN: u64 = 4;

/// The percentage points by which two reports about one file system may differ.
const PERCENT_TOLERANCE: u32 = 2 * Headroom::PERCENT_ERROR_MAX + 1;
