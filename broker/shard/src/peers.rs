//! A shard's view of which brokers are up and healthy, and of whether the local clock can be trusted.

use crate::clock_skew;
use crate::config::Timings;
use crate::types::Condition;
use crate::types::LivenessChange;
use alloc::collections::{BTreeMap, BTreeSet};
use raftline_proto::ids::{GroupId, Index, NodeId};
use raftline_proto::time::{Monotonic, Now};

/// The live brokers, including this one, and their reported health.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peers {
    alive: BTreeSet<NodeId>,
    conditions: BTreeMap<NodeId, Condition>,
    /// The time since which each healthy broker has been up and healthy.
    healthy_since: BTreeMap<NodeId, Monotonic>,
    /// The offset of this broker's wall clock from its monotonic clock at the last check, in milliseconds.
    wall_distance: Option<i64>,
    /// The time until which the wall clock must not be used for time-based decisions, because it has jumped.
    clock_doubted: Option<Monotonic>,
}

impl Peers {
    pub fn new(own: NodeId) -> Self {
        Self {
            alive: [own].into_iter().collect(),
            ..Self::default()
        }
    }

    /// Returns the brokers that are up.
    pub fn alive(&self) -> &BTreeSet<NodeId> {
        &self.alive
    }

    /// Returns whether the broker is up, and the thread and disk that run its replica of `group` do not hang.
    pub fn reaches(&self, node: NodeId, group: GroupId) -> bool {
        let is_stuck = |condition: &Condition| condition.is_stuck(group);
        self.alive.contains(&node) && !self.conditions.get(&node).is_some_and(is_stuck)
    }

    /// Returns whether the broker has reported that its state machine for `group` serves no requests.
    pub fn is_machine_stopped(&self, node: NodeId, group: GroupId) -> bool {
        self.conditions
            .get(&node)
            .is_some_and(|condition| condition.stopped_machines.contains(&group))
    }

    /// Returns whether the broker could serve `group` as its leader, and is not about to stop.
    pub fn can_lead(&self, node: NodeId, group: GroupId) -> bool {
        let is_stopping = self.conditions.get(&node).is_some_and(|it| it.stopping);

        self.reaches(node, group)
            && self.has_disk_space(node)
            && !is_stopping
            && !self.is_cut_off(node)
            && !self.is_machine_stopped(node, group)
    }

    /// Returns the last topic change that the broker is known to have applied.
    pub fn applied_change(&self, node: NodeId) -> Index {
        self.conditions
            .get(&node)
            .map_or(Index::ZERO, |condition| condition.topic_changes.applied)
    }

    /// Returns the last topic change that any live broker has applied.
    pub fn latest_change(&self) -> Index {
        let applied = self.alive.iter().map(|node| self.applied_change(*node));
        applied.max().unwrap_or_default()
    }

    /// Returns whether the broker has missed a topic change, and has no controller from which to get it.
    pub fn is_cut_off(&self, node: NodeId) -> bool {
        self.conditions.get(&node).is_some_and(|condition| {
            condition.lacks_controller && condition.topic_changes.applied < self.latest_change()
        })
    }

    /// Returns true unless the broker has reported a full disk.
    pub fn has_disk_space(&self, node: NodeId) -> bool {
        self.conditions
            .get(&node)
            .is_none_or(|condition| !condition.full)
    }

    /// Returns whether this broker's wall clock can be trusted. It cannot if the heartbeat thread or
    /// [`Peers::watch_clock`] has found it wrong, or if `now` shows a new jump. `now` must be checked because a commit
    /// can trigger a retention check before `watch_clock` runs.
    pub fn is_clock_trusted(&self, own: NodeId, now: Now, timings: &Timings) -> bool {
        self.clock_doubted.is_none()
            && !self.has_clock_jumped(now, timings)
            && !self
                .conditions
                .get(&own)
                .is_some_and(|condition| condition.clock_off)
    }

    /// Returns whether the wall clock has jumped since the last check.
    fn has_clock_jumped(&self, now: Now, timings: &Timings) -> bool {
        let moved = self
            .wall_distance
            .map_or(0, |before| clock_skew::distance(now).abs_diff(before));
        u128::from(moved) > timings.clock_off_max.as_millis()
    }

    /// Records the wall clock's initial offset from the monotonic clock, on the first call only.
    pub fn note_clock(&mut self, now: Now) {
        self.wall_distance
            .get_or_insert_with(|| clock_skew::distance(now));
    }

    /// Checks for a wall clock jump before a time-based decision. The heartbeat thread also reports jumps, but its
    /// report could arrive after the decision.
    pub fn watch_clock(&mut self, now: Now, timings: &Timings) {
        if self.has_clock_jumped(now, timings) {
            self.clock_doubted = Some(now.monotonic + timings.clock_settle);
        }
        self.wall_distance = Some(clock_skew::distance(now));
        self.clock_doubted.take_if(|until| *until <= now.monotonic);
    }

    /// Returns the last reported health of each broker.
    pub fn conditions(&self) -> &BTreeMap<NodeId, Condition> {
        &self.conditions
    }

    /// Returns the time since which the broker has been up and healthy.
    pub fn healthy_since(&self, node: NodeId) -> Option<Monotonic> {
        self.healthy_since.get(&node).copied()
    }

    pub fn follow(&mut self, now: Monotonic, node: NodeId, change: LivenessChange) {
        match change {
            LivenessChange::Up | LivenessChange::Reset => {
                self.alive.insert(node);
                self.healthy_since.remove(&node);
            }
            LivenessChange::Down => {
                self.alive.remove(&node);
            }
            LivenessChange::Condition(condition) => {
                self.conditions.insert(node, condition);
            }
        }

        if self.alive.contains(&node)
            && self.conditions.get(&node).is_none_or(Condition::is_healthy)
        {
            self.healthy_since.entry(node).or_insert(now);
        } else {
            self.healthy_since.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_jump_is_detected_before_the_next_periodic_check() {
        let mut peers = Peers::default();
        let timings = Timings::default();
        let at = |ms| Now {
            wall: raftline_proto::time::Timestamp(ms),
            ..Now::default()
        };
        peers.note_clock(at(1_000_000));

        let is_right = |ms| peers.is_clock_trusted(NodeId(1), at(ms), &timings);
        assert_eq!(
            [939_999, 940_000, 1_060_000, 1_060_001].map(is_right),
            [false, true, true, false]
        );
    }
}
