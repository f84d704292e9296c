//! Allows one driver for each node and region. Two would abort each other's splits.

use parking_lot::Mutex;
use std::collections::BTreeSet;

/// A node's address and a group's name. Node ids would not do, because several clusters can share a process.
type Key = (String, String);

static CLAIMED: Mutex<BTreeSet<Key>> = Mutex::new(BTreeSet::new());

/// The right to drive a region on a node, until it is dropped.
pub(super) struct Claim(Key);

impl Claim {
    /// Returns `None` if the region has a driver on this node already.
    pub fn take(address: &str, group: &str) -> Option<Self> {
        let key = (address.to_owned(), group.to_owned());
        if !CLAIMED.lock().insert(key.clone()) {
            return None;
        }

        Some(Self(key))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        CLAIMED.lock().remove(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_has_one_driver_on_each_node_at_a_time() {
        let first = Claim::take("node-a", "region").unwrap();
        assert!(Claim::take("node-a", "region").is_none());
        assert!(Claim::take("node-b", "region").is_some());
        assert!(Claim::take("node-a", "other").is_some());

        drop(first);
        assert!(Claim::take("node-a", "region").is_some());
    }
}
