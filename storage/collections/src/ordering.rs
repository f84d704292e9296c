//! Sorting that compiles to little code, for callers off the data path.
//!
//! The standard library compiles its whole sort again for each element type and comparison. Collecting into a `BTreeMap`
//! or a `BTreeSet` sorts too, so a map even gets a copy for each type of iterator.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Ordering;

/// Replacements for [`Iterator::collect`], which insert one item at a time. The last of equal keys wins in a map.
pub trait CollectOrdered: Iterator + Sized {
    fn collect_map<K: Ord, V>(self) -> BTreeMap<K, V>
    where
        Self: Iterator<Item = (K, V)>,
    {
        let mut map = BTreeMap::new();
        for (key, value) in self {
            map.insert(key, value);
        }

        map
    }

    fn collect_set(self) -> BTreeSet<Self::Item>
    where
        Self::Item: Ord,
    {
        let mut set = BTreeSet::new();
        for item in self {
            set.insert(item);
        }

        set
    }
}

impl<I: Iterator> CollectOrdered for I {}

/// Replacements for the stable sorts of a slice, which all share one sort of indices.
pub trait Order<T> {
    fn order_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// Computes each key only once.
    fn order_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K);

    fn order(&mut self)
    where
        T: Ord,
    {
        self.order_by(T::cmp);
    }
}

impl<T> Order<T> for [T] {
    fn order_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let indices = sorted_indices(self.len(), &mut |left, right| {
            compare(&self[left], &self[right])
        });

        permute(indices, &mut |left, right| self.swap(left, right));
    }

    fn order_by_key<K: Ord>(&mut self, key: impl FnMut(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let indices = sorted_indices(keys.len(), &mut |left, right| keys[left].cmp(&keys[right]));

        permute(indices, &mut |left, right| self.swap(left, right));
    }
}

fn sorted_indices(count: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices: Vec<usize> = (0..count).collect();
    indices.sort_by(|left, right| compare(*left, *right));

    indices
}

/// Moves the element at `sources[i]` to `i`, one cycle at a time.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut target = start;

        loop {
            let source = core::mem::replace(&mut sources[target], target);
            if source == start {
                break;
            }

            swap(target, source);
            target = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_results_equal_those_of_the_standard_library() {
        // Each number below 4^6 stands for six keys, so every order of up to four distinct keys occurs.
        for number in 0..4096 {
            let pairs: Vec<(u32, u32)> = (0..6).map(|at| ((number >> (2 * at)) & 3, at)).collect();

            let (mut ordered, mut sorted) = (pairs.clone(), pairs.clone());
            ordered.order_by_key(|pair| pair.0);
            sorted.sort_by_key(|pair| pair.0);
            assert_eq!(ordered, sorted);

            assert_eq!(
                pairs.iter().copied().collect_map(),
                pairs.iter().copied().collect()
            );
            assert_eq!(pairs.iter().collect_set(), pairs.iter().collect());
        }
    }
}
