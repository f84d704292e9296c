//! Groups values by key. Each new type of `BTreeMap` would compile to far more code.

use raftline_collections::Order;

/// Returns each key once, in ascending order, with its values in their original order.
pub(crate) fn grouped<K: Ord, V>(mut pairs: Vec<(K, V)>) -> Vec<(K, Vec<V>)> {
    pairs.order_by(|left, right| left.0.cmp(&right.0));

    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.last_mut() {
            Some((last, values)) if *last == key => values.push(value),
            Some(_) | None => groups.push((key, vec![value])),
        }
    }

    groups
}
