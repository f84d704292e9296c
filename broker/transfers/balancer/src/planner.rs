//! Plans replica moves and leader transfers. The goals run in the order of their importance on one draft, and no goal
//! may undo an earlier one.

mod draft;
mod fill;
mod relief;
mod replacement;
#[cfg(test)]
mod tests;
mod traffic;

use crate::layout::Layout;
use crate::plan::{Plan, Task};
use draft::Draft;
use raftline_proto::balancer::BalancerSettings;

/// Plans a task. The same input always gives the same plan.
#[must_use]
pub fn plan(layout: &Layout, task: &Task, settings: &BalancerSettings) -> Plan {
    let mut draft = Draft::new(layout, *settings);

    match task {
        Task::Rebalance => {
            draft.repair(replacement::restore_lost_replicas);
            replacement::spread_racks(&mut draft);
            draft.repair(relief::relieve_brokers);
            traffic::even_out(&mut draft);
            fill::fill_underfilled_brokers(&mut draft);
            traffic::report_hot_partitions(&mut draft);
        }
        Task::Repair => {
            draft.repair(replacement::restore_lost_replicas);
            draft.repair(relief::relieve_brokers);
        }
        Task::Add(node) => fill::add(&mut draft, *node),
        Task::Drain(node) => replacement::drain(&mut draft, *node),
        Task::Replicate { topic, count } => replacement::replicate(&mut draft, topic, *count),
    }

    draft.into_plan()
}
