//! Sorting that compiles to little code. The standard library compiles its whole sort again for each element type and
//! comparison, and for each iterator that is collected into a `BTreeMap` or a `BTreeSet`.
//!
//! `raftline_proto::ordering` does the same for the crates in the layers above this one.

use std::cmp::Ordering;

/// Replacements for the stable sorts of a slice, which all share one sort of indices.
pub(crate) trait Order<T> {
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Computes each key only once.
    fn order_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K);

    fn order(&mut self)
    where
        T: Ord,
    {
        self.order_by(T::cmp);
    }
}

impl<T> Order<T> for [T] {
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        let indices = sorted_indices(self.len(), &|left, right| {
            compare(&self[left], &self[right])
        });

        permute(indices, &mut |left, right| self.swap(left, right));
    }

    fn order_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        let keys: Vec<K> = self.iter().map(key).collect();
        let indices = sorted_indices(keys.len(), &|left, right| keys[left].cmp(&keys[right]));

        permute(indices, &mut |left, right| self.swap(left, right));
    }
}

/// Replaces [`Iterator::collect`] for an ordered map or set, by inserting one item at a time.
pub(crate) fn inserted<C: Default + Extend<I::Item>, I: IntoIterator>(items: I) -> C {
    let mut collection = C::default();
    collection.extend(items);

    collection
}

fn sorted_indices(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indices: Vec<usize> = (0..count).collect();
    indices.sort_by(|left, right| compare(*left, *right));

    indices
}

/// Moves the element at `sources[i]` to `i`, one cycle at a time.
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut target = start;

        loop {
            let source = std::mem::replace(&mut sources[target], target);
            if source == start {
                break;
            }

            swap(target, source);
            target = source;
        }
    }
}
