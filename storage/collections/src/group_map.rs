//! A map from Raft groups to their state, for lookups that happen several times for each log entry.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::RangeBounds;
use hashbrown::HashTable;
use raftline_model::ids::GroupId;

/// A map with the constant-time lookups of a hash table. It iterates in the order of the group ids, so that its users
/// stay deterministic.
#[derive(Clone, Debug)]
pub struct GroupMap<V> {
    values: HashTable<(GroupId, V)>,
    /// Invariant: the keys of `values`.
    order: BTreeSet<GroupId>,
}

impl<V> Default for GroupMap<V> {
    fn default() -> Self {
        Self {
            values: HashTable::new(),
            order: BTreeSet::new(),
        }
    }
}

impl<V> GroupMap<V> {
    #[must_use]
    #[inline]
    pub fn get(&self, group: &GroupId) -> Option<&V> {
        self.values
            .find(hash(*group), |(key, _)| key == group)
            .map(|(_, value)| value)
    }

    #[inline]
    pub fn get_mut(&mut self, group: &GroupId) -> Option<&mut V> {
        self.values
            .find_mut(hash(*group), |(key, _)| key == group)
            .map(|(_, value)| value)
    }

    #[must_use]
    pub fn contains_key(&self, group: &GroupId) -> bool {
        self.get(group).is_some()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.values.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// Returns the group's value, after inserting the result of `create` if the group has none.
    pub fn get_or_insert_with(&mut self, group: GroupId, create: impl FnOnce() -> V) -> &mut V {
        let entry = self
            .values
            .entry(hash(group), |(key, _)| *key == group, |(key, _)| hash(*key));
        let insert = || {
            self.order.insert(group);
            (group, create())
        };
        &mut entry.or_insert_with(insert).into_mut().1
    }

    /// Sets the group's value, and drops any previous one.
    pub fn insert(&mut self, group: GroupId, value: V) {
        self.remove(&group);
        self.get_or_insert_with(group, || value);
    }

    pub fn remove(&mut self, group: &GroupId) -> Option<V> {
        let ((_, value), _) = self
            .values
            .find_entry(hash(*group), |(key, _)| key == group)
            .ok()?
            .remove();
        self.order.remove(group);
        Some(value)
    }

    /// Removes and returns the entries that satisfy `is_gone`, in the order of the group ids.
    pub fn remove_if(&mut self, mut is_gone: impl FnMut(GroupId, &V) -> bool) -> Vec<(GroupId, V)> {
        let gone: Vec<GroupId> = self
            .iter()
            .filter(|&(group, value)| is_gone(*group, value))
            .map(|(group, _)| *group)
            .collect();
        gone.into_iter()
            .filter_map(|group| Some((group, self.remove(&group)?)))
            .collect()
    }

    pub fn keys(&self) -> impl DoubleEndedIterator<Item = &GroupId> {
        self.order.iter()
    }

    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (&GroupId, &V)> {
        self.range(..)
    }

    pub fn range(
        &self,
        groups: impl RangeBounds<GroupId>,
    ) -> impl DoubleEndedIterator<Item = (&GroupId, &V)> + Clone {
        self.order
            .range(groups)
            .filter_map(|group| Some((group, self.get(group)?)))
    }

    pub fn values(&self) -> impl DoubleEndedIterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }

    /// Calls `change` for each value, in the order of the group ids.
    pub fn for_each_mut(&mut self, mut change: impl FnMut(&mut V)) {
        for group in &self.order {
            if let Some((_, value)) = self.values.find_mut(hash(*group), |(key, _)| key == group) {
                change(value);
            }
        }
    }
}

/// Hashes an id without a secret, because brokers choose the ids. The ids of one shard have equal low bits, so the
/// product's high bits are mixed into its low ones.
#[inline]
const fn hash(group: GroupId) -> u64 {
    let product = group.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    product ^ (product >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::collections::BTreeMap;

    #[test]
    fn behaves_like_an_ordered_map() {
        let mut map = GroupMap::default();
        let mut model = BTreeMap::new();
        for step in 0..2000_u64 {
            let group = GroupId(step * step % 211 * 64);
            if step % 3 == 0 {
                assert_eq!(map.remove(&group), model.remove(&group));
            } else {
                map.insert(group, step);
                model.insert(group, step);
            }
            assert_eq!(map.get(&group), model.get(&group));
        }

        map.for_each_mut(|value| *value += 1);
        for value in model.values_mut() {
            *value += 1;
        }
        assert!(map.iter().eq(&model) && map.keys().eq(model.keys()));
        assert!(map.range(GroupId(6400)..).eq(model.range(GroupId(6400)..)));

        let odd: Vec<_> = model.extract_if(.., |_, value| *value % 2 == 1).collect();
        assert_eq!(map.remove_if(|_, value| *value % 2 == 1), odd);
        assert!(map.iter().eq(&model));
    }
}
