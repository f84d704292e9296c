//! Follows the brokers over time, and decides whether the cluster is stable enough for moves.

use crate::layout::Liveness;
use crate::limits::{
    MEASURING_INTERVALS, REPORT_LIFETIME_INTERVALS, REPORT_LIFETIME_MIN, RESTART_INTERVALS,
    TICK_GAP_MAX,
};
use crate::observation::Observation;
use crate::status::{Delay, Pause};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{Index, NodeId};
use raftline_proto::time::Monotonic;

/// The history of the brokers since this one became the controller. Earlier observations are not used, because they
/// may stem from the minority side of a network partition.
#[derive(Debug, Default)]
pub(super) struct Watch {
    updated: Option<Monotonic>,
    brokers: BTreeMap<NodeId, History>,
    /// The time of the last event after which the traffic must be measured again.
    disturbed: Monotonic,
    /// The last time at which a broker with replicas may have restarted.
    restarted: Option<Monotonic>,
    /// The metadata version that the following fields describe.
    scanned: Option<Index>,
    /// The brokers that have replicas or should get them back. They include removed brokers.
    holders: BTreeSet<NodeId>,
    has_foreign_moves: bool,
}

#[derive(Debug, Default)]
struct History {
    up_since: Option<Monotonic>,
    /// The time for which no broker has seen this one.
    downtime: Duration,
    process: Option<u64>,
    /// The last time at which the broker was down or had just restarted.
    interrupted: Option<Monotonic>,
}

impl Watch {
    pub fn update(&mut self, observation: &Observation<'_>) {
        let now = observation.now.monotonic;
        let is_first = self.updated.is_none();
        let gap = self
            .updated
            .replace(now)
            .map_or(Duration::ZERO, |updated| now.since(updated));

        self.scan(observation);
        if self.has_foreign_moves {
            self.disturbed = now;
        }

        // The previous controller may have restarted before this one could see it down.
        if is_first && !self.holders.is_empty() {
            self.restarted = Some(now);
        }

        let mut nodes = self.holders.clone();
        nodes.extend(observation.image.brokers.keys());
        self.brokers = core::mem::take(&mut self.brokers)
            .into_iter()
            .filter(|(node, _)| nodes.contains(node))
            .collect_map();

        for node in nodes {
            let history = self.brokers.entry(node).or_default();
            let is_registered = observation.image.brokers.contains_key(&node);

            if !is_registered || !observation.alive.contains(&node) {
                history.up_since = None;
                history.interrupted = Some(now);
                history.downtime = if is_seen_by_others(observation, node) {
                    Duration::ZERO
                } else {
                    history.downtime + gap.min(TICK_GAP_MAX)
                };
                continue;
            }

            history.downtime = Duration::ZERO;
            if history.up_since.is_none() {
                history.up_since = Some(now);
                self.disturbed = now;

                if history.interrupted.is_some() && self.holders.contains(&node) {
                    self.restarted = Some(now);
                }
            }

            if let Some(report) = observation.report(node)
                && let Some(earlier) = history.process.replace(report.process)
                && earlier != report.process
            {
                history.interrupted = Some(now);

                if self.holders.contains(&node) {
                    self.restarted = Some(now);
                }
            }
        }
    }

    fn scan(&mut self, observation: &Observation<'_>) {
        let image = observation.image;
        if self.scanned.replace(image.applied) == Some(image.applied) {
            return;
        }

        let registered = image.brokers.keys().copied();
        self.holders = registered
            .filter(|node| image.topics.replicas_on(*node) > 0)
            .collect_set();
        self.has_foreign_moves = false;

        for partition in observation.partitions() {
            self.holders.extend(partition.record.awaited());
            self.has_foreign_moves |= partition.has_foreign_move();
        }
    }

    pub const fn disturb(&mut self, now: Monotonic) {
        self.disturbed = now;
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.brokers.keys().copied()
    }

    pub fn downtime(&self, node: NodeId) -> Duration {
        self.brokers
            .get(&node)
            .map_or(Duration::ZERO, |history| history.downtime)
    }

    pub fn liveness(&self, observation: &Observation<'_>, node: NodeId) -> Liveness {
        if observation.alive.contains(&node) && observation.image.brokers.contains_key(&node) {
            Liveness::Up
        } else if self.downtime(node) >= observation.settings().replace_after {
            Liveness::Lost
        } else {
            Liveness::Down
        }
    }

    /// Returns whether the broker was down so recently that it may be flapping.
    pub fn is_unsteady(&self, observation: &Observation<'_>, node: NodeId) -> bool {
        let interrupted = self
            .brokers
            .get(&node)
            .and_then(|history| history.interrupted);

        interrupted.is_some_and(|at| {
            observation.now.monotonic.since(at) < observation.intervals(MEASURING_INTERVALS)
        })
    }

    /// Returns whether this controller has seen some broker up for less than the lifetime of a report.
    pub fn has_recent_start(&self, observation: &Observation<'_>) -> bool {
        self.brokers
            .values()
            .filter_map(|history| history.up_since)
            .any(|at| observation.now.monotonic.since(at) < report_lifetime(observation))
    }

    pub fn pause(&self, observation: &Observation<'_>) -> Option<Pause> {
        if is_upgrading(observation) {
            return Some(Pause::Upgrade);
        }

        // Several brokers fail together when a rack or the network does. Copying all their data would overload the rest.
        let is_down = |node: &NodeId| self.liveness(observation, *node) != Liveness::Up;
        let down: Vec<NodeId> = self.holders.iter().copied().filter(is_down).collect();
        let up_count = self.nodes().filter(|node| !is_down(node)).count();
        if down.len() > 1 && down.len() * 2 >= up_count {
            return Some(Pause::TooManyDown(down));
        }

        let now = observation.now.monotonic;
        let lifetime = report_lifetime(observation);
        let mut stale = Vec::new();
        let mut awaits_report = false;

        for (node, history) in &self.brokers {
            let Some(up_since) = history.up_since else {
                continue;
            };

            if has_fresh_report(observation, *node) {
                continue;
            }

            if now.since(up_since) > lifetime {
                stale.push(*node);
            } else {
                awaits_report = true;
            }
        }

        if stale.is_empty() {
            awaits_report.then_some(Pause::FirstReports)
        } else {
            Some(Pause::StaleReports(stale))
        }
    }

    pub fn delay(&self, observation: &Observation<'_>) -> Option<Delay> {
        let is_down = |node: &NodeId| self.liveness(observation, *node) == Liveness::Down;
        if let Some(node) = self.holders.iter().copied().find(is_down) {
            let remaining = observation
                .settings()
                .replace_after
                .saturating_sub(self.downtime(node));
            return Some(Delay::BrokerDown { node, remaining });
        }

        let cancelled_at = observation.image.balancer.cancelled_at;
        if let Some(remaining) = cancelled_at.and_then(|at| observation.cooldown_left(at)) {
            return Some(Delay::Cancelled { remaining });
        }

        // A lost broker's share of the smoothed traffic disappeared when it went down.
        let mut measured = observation.now.monotonic.since(self.disturbed);
        for history in self.brokers.values() {
            if !history.downtime.is_zero() {
                measured = measured.min(history.downtime);
            }
        }

        let mut remaining = observation
            .intervals(MEASURING_INTERVALS)
            .saturating_sub(measured);
        if let Some(restarted) = self.restarted {
            let end = restarted + observation.intervals(RESTART_INTERVALS);
            remaining = remaining.max(end.since(observation.now.monotonic));
        }

        (!remaining.is_zero()).then_some(Delay::Measuring { remaining })
    }
}

pub(super) fn report_lifetime(observation: &Observation<'_>) -> Duration {
    observation
        .intervals(REPORT_LIFETIME_INTERVALS)
        .max(REPORT_LIFETIME_MIN)
}

fn has_fresh_report(observation: &Observation<'_>, node: NodeId) -> bool {
    let arrived = observation.reports.get(&node).map(|(arrived, _)| *arrived);

    arrived.is_some_and(|at| observation.now.monotonic.since(at) <= report_lifetime(observation))
}

/// Returns whether only the path between the controller and the broker has failed.
fn is_seen_by_others(observation: &Observation<'_>, node: NodeId) -> bool {
    observation
        .alive
        .iter()
        .filter(|other| has_fresh_report(observation, **other))
        .filter_map(|other| observation.report(*other))
        .any(|report| report.alive.contains(&node))
}

fn is_upgrading(observation: &Observation<'_>) -> bool {
    let level = observation.image.feature_level;
    let mut conditions = observation
        .alive
        .iter()
        .filter_map(|node| observation.conditions.get(node));
    let reports = observation
        .alive
        .iter()
        .filter_map(|node| observation.report(*node));
    let versions: BTreeSet<&str> = reports.map(|report| &*report.version).collect_set();

    versions.len() > 1 || conditions.any(|condition| condition.feature_level_max > level)
}
