//! What a shard knows of the other nodes.

use crate::config::Timings;
use crate::types::Condition;
use crate::types::LivenessChange;
use crate::wall;
use alloc::collections::{BTreeMap, BTreeSet};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};

/// The nodes that answer, this one among them, and how they are.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peers {
    alive: BTreeSet<NodeId>,
    conditions: BTreeMap<NodeId, Condition>,
    /// Since when each of them answers and nothing is wrong with it.
    well_since: BTreeMap<NodeId, Monotonic>,
    /// The distance of this node's wall clock from its monotonic one, in milliseconds, when it was looked at last,
    wall_distance: Option<i64>,
    /// and until when it is doubted since it was another one before.
    clock_doubted: Option<Monotonic>,
}

impl Peers {
    pub fn new(own: NodeId) -> Self {
        Self { alive: [own].into_iter().collect(), ..Self::default() }
    }

    /// The nodes that answer.
    pub fn alive(&self) -> &BTreeSet<NodeId> {
        &self.alive
    }

    /// Whether the node answers, and its replica of the group goes on.
    pub fn reaches(&self, node: NodeId, group: GroupId) -> bool {
        let is_stuck = |condition: &Condition| condition.is_stuck(group);
        self.alive.contains(&node) && !self.conditions.get(&node).is_some_and(is_stuck)
    }

    /// Whether the node has said that it knows a feature level.
    pub fn knows(&self, node: NodeId, level: u32) -> bool {
        self.conditions.get(&node).is_some_and(|condition| condition.feature_level_max >= level)
    }

    /// Whether the node's disk takes records, as far as is known.
    pub fn has_room(&self, node: NodeId) -> bool {
        self.conditions.get(&node).is_none_or(|condition| !condition.full)
    }

    /// Whether this node's wall clock can be trusted, as its pulse says, by [`Peers::watch_clock`], and by what it shows `now`: a commit, too,
    /// can have a partition look at the age of its records.
    pub fn is_clock_right(&self, own: NodeId, now: Now, timings: &Timings) -> bool {
        self.clock_doubted.is_none()
            && !self.has_clock_jumped(now, timings)
            && !self.conditions.get(&own).is_some_and(|condition| condition.clock_off)
    }

    /// Since it was watched last.
    fn has_clock_jumped(&self, now: Now, timings: &Timings) -> bool {
        let moved = self.wall_distance.map_or(0, |before| wall::distance(now).abs_diff(before));
        u128::from(moved) > timings.clock_off_max.as_millis()
    }

    /// Notes how this node's wall clock is at the start.
    pub fn note_clock(&mut self, now: Now) {
        self.wall_distance.get_or_insert_with(|| wall::distance(now));
    }

    /// Looks at this node's wall clock before it decides anything: the pulse tells of a jump, but perhaps only a moment
    /// later.
    pub fn watch_clock(&mut self, now: Now, timings: &Timings) {
        if self.has_clock_jumped(now, timings) {
            self.clock_doubted = Some(now.monotonic + timings.clock_settle);
        }
        self.wall_distance = Some(wall::distance(now));
        self.clock_doubted.take_if(|until| *until <= now.monotonic);
    }

    /// How the nodes are, as far as is known.
    pub fn conditions(&self) -> &BTreeMap<NodeId, Condition> {
        &self.conditions
    }

    /// Since when the node answers, and takes records on all its shards.
    pub fn well_since(&self, node: NodeId) -> Option<Monotonic> {
        self.well_since.get(&node).copied()
    }

    pub fn follow(&mut self, now: Monotonic, node: NodeId, change: LivenessChange) {
        match change {
            LivenessChange::Up | LivenessChange::Reset => {
                self.alive.insert(node);
                self.well_since.remove(&node);
            }
            LivenessChange::Down => {
                self.alive.remove(&node);
            }
            LivenessChange::Condition(condition) => {
                self.conditions.insert(node, condition);
            }
        }
        if self.alive.contains(&node) && self.conditions.get(&node).is_none_or(Condition::is_well) {
            self.well_since.entry(node).or_insert(now);
        } else {
            self.well_since.remove(&node);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_has_jumped_is_not_right_before_anybody_has_watched_it() {
        let (mut peers, timings) = (Peers::default(), Timings::default());
        let at = |ms| Now { wall: raftline_proto::time::Timestamp(ms), ..Now::default() };
        peers.note_clock(at(1_000_000));
        let is_right = |ms| peers.is_clock_right(NodeId(1), at(ms), &timings);
        assert_eq!([939_999, 940_000, 1_060_000, 1_060_001].map(is_right), [false, true, true, false]);
    }
}
