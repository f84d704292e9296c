//! A set of Raft group ids that is compact when the ids are consecutive, as those of a topic's partitions are.

use raftline_proto::ids::GroupId;
use rpds::RedBlackTreeMapSync;

/// A set of groups, stored as half-open ranges. Clones share their common structure.
///
/// Invariant: no range is empty, and no two ranges touch or overlap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupRanges {
    /// Maps the start of each range to its exclusive end.
    ranges: RedBlackTreeMapSync<u64, u64>,
}

impl GroupRanges {
    /// Adds a group, unless it is already in the set.
    pub fn insert(&mut self, group: GroupId) {
        let mut from = group.get();
        let mut up_to = group.get().saturating_add(1);
        if self.contains(group) || from == up_to {
            return;
        }

        if let Some((before, _)) = self
            .ranges
            .range(..from)
            .next_back()
            .filter(|(_, end)| **end == from)
        {
            from = *before;
        }

        if let Some(after) = self.ranges.get(&up_to).copied() {
            self.ranges.remove_mut(&up_to);
            up_to = after;
        }
        self.ranges.insert_mut(from, up_to);
    }

    /// Builds a set from half-open ranges, which must satisfy the type's invariant.
    pub fn from_ranges(ranges: impl IntoIterator<Item = (GroupId, GroupId)>) -> Self {
        let ranges = ranges
            .into_iter()
            .map(|(first, up_to)| (first.get(), up_to.get()));
        Self {
            ranges: ranges.collect(),
        }
    }

    /// Returns the half-open ranges in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (GroupId, GroupId)> + '_ {
        self.ranges
            .iter()
            .map(|(first, up_to)| (GroupId(*first), GroupId(*up_to)))
    }

    /// Returns whether the group is in the set.
    #[must_use]
    pub fn contains(&self, group: GroupId) -> bool {
        self.ranges
            .range(..=group.get())
            .next_back()
            .is_some_and(|(_, end)| group.get() < *end)
    }

    /// Returns the number of stored ranges.
    #[must_use]
    pub fn range_count(&self) -> usize {
        self.ranges.size()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeSet;

    #[test]
    fn behaves_like_a_plain_set() {
        let mut ranges = GroupRanges::default();
        let mut twin: BTreeSet<u64> = BTreeSet::new();

        // Insert a permutation of 0..64, twice.
        for step in 0..128_u64 {
            let group = step * 37 % 64;
            ranges.insert(GroupId(group));
            twin.insert(group);

            for other in 0..70 {
                assert_eq!(
                    ranges.contains(GroupId(other)),
                    twin.contains(&other),
                    "{other} after {step}"
                );
            }
        }

        assert_eq!(ranges.range_count(), 1, "consecutive ids form one range");
    }

    #[test]
    fn only_adjacent_ranges_are_merged() {
        let mut ranges = GroupRanges::default();
        for group in [1, 3, 5] {
            ranges.insert(GroupId(group));
        }
        assert_eq!(ranges.range_count(), 3);
        ranges.insert(GroupId(4));
        assert_eq!(ranges.range_count(), 2);
        assert!(!ranges.contains(GroupId(2)) && ranges.contains(GroupId(4)));
    }
}
