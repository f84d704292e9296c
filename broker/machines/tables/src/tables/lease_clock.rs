//! The times at which leases expire. Only the leader keeps them, on its monotonic clock.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;
use raftline_proto::time::Monotonic;

/// The deadline of each lease. A deadline stays until the end of its lease has committed, because that append can fail.
#[derive(Debug, Default)]
pub(super) struct LeaseClock {
    by_lease: BTreeMap<i64, Monotonic>,
    by_deadline: BTreeSet<(Monotonic, i64)>,
}

impl LeaseClock {
    /// Lets a lease expire this many seconds from now.
    pub fn start(&mut self, lease: i64, now: Monotonic, seconds: i64) {
        self.set(lease, now + Duration::from_secs(seconds.unsigned_abs()));
    }

    pub fn set(&mut self, lease: i64, deadline: Monotonic) {
        self.remove(lease);
        self.by_lease.insert(lease, deadline);
        self.by_deadline.insert((deadline, lease));
    }

    pub fn remove(&mut self, lease: i64) {
        if let Some(deadline) = self.by_lease.remove(&lease) {
            self.by_deadline.remove(&(deadline, lease));
        }
    }

    /// Returns the whole seconds that a lease has left.
    pub fn seconds_left(&self, lease: i64, now: Monotonic) -> i64 {
        self.by_lease
            .get(&lease)
            .map_or(0, |deadline| deadline.since(now).as_secs().cast_signed())
    }

    /// Returns the earliest deadline, and its lease.
    pub fn first(&self) -> Option<(Monotonic, i64)> {
        self.by_deadline.first().copied()
    }
}
