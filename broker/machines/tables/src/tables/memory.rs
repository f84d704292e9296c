//! The limit on the memory that all tables on one broker use together.
//!
//! Keys and leases may use seven eighths of it, and the histories share the rest. A history therefore never takes
//! memory that a write needs, and deleting keys always makes space.

use alloc::sync::Arc;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::Relaxed;
use raftline_machines::machine::LoadError;

/// The memory that a broker's table replicas share.
#[derive(Debug)]
pub struct MemoryBudget {
    limit_bytes: u64,
    content_bytes: AtomicU64,
    /// The part of `content_bytes` that quotas do not count.
    index_bytes: AtomicU64,
    history_bytes: AtomicU64,
    replicas: AtomicU64,
}

impl MemoryBudget {
    #[must_use]
    pub fn new(limit_bytes: u64) -> Self {
        let (content_bytes, history_bytes, replicas) = Default::default();
        Self {
            limit_bytes,
            content_bytes,
            index_bytes: AtomicU64::new(0),
            history_bytes,
            replicas,
        }
    }

    pub const fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    pub fn used_bytes(&self) -> u64 {
        self.content_bytes() + self.history_bytes.load(Relaxed)
    }

    /// Returns the memory of all keys and leases, without their history.
    pub fn content_bytes(&self) -> u64 {
        self.content_bytes.load(Relaxed)
    }

    /// Returns the size of the contents at which leaders reject growth. It is below the followers' limit, so that a
    /// follower with the same budget can hold every change.
    pub const fn growth_limit_bytes(&self) -> u64 {
        self.limit_bytes / 4 * 3
    }
}

/// One replica's part of the budget, returned on drop.
#[derive(Debug)]
pub(crate) struct MemoryShare {
    budget: Arc<MemoryBudget>,
    content_bytes: u64,
    index_bytes: u64,
    history_bytes: u64,
}

impl MemoryShare {
    pub fn new(budget: Arc<MemoryBudget>) -> Self {
        budget.replicas.fetch_add(1, Relaxed);
        Self {
            budget,
            content_bytes: 0,
            index_bytes: 0,
            history_bytes: 0,
        }
    }

    /// Records the replica's size: the bytes that its quota counts, its further indexes, and its history.
    pub fn set(&mut self, data_bytes: u64, index_bytes: u64, history_bytes: u64) {
        let content_bytes = data_bytes + index_bytes;
        self.budget
            .index_bytes
            .fetch_add(index_bytes.wrapping_sub(self.index_bytes), Relaxed);
        self.budget
            .content_bytes
            .fetch_add(content_bytes.wrapping_sub(self.content_bytes), Relaxed);
        self.budget
            .history_bytes
            .fetch_add(history_bytes.wrapping_sub(self.history_bytes), Relaxed);

        self.index_bytes = index_bytes;
        self.content_bytes = content_bytes;
        self.history_bytes = history_bytes;
    }

    /// Returns this replica's part of [`MemoryBudget::content_bytes`].
    pub const fn content_bytes(&self) -> u64 {
        self.content_bytes
    }

    /// Returns this replica's equal share of the memory for histories.
    pub fn history_bytes_max(&self) -> u64 {
        self.budget.limit_bytes / 8 / self.budget.replicas.load(Relaxed)
    }

    /// Returns whether a leader may grow its table's contents to `bytes`, as the quota counts them.
    pub fn allows(&self, bytes: u64) -> bool {
        let others = self
            .budget
            .content_bytes()
            .saturating_sub(self.content_bytes);
        others + self.index_bytes + bytes <= self.budget.growth_limit_bytes()
    }

    /// Checks that the broker can hold this replica. Indexes are left out, because earlier releases filled tables
    /// without counting them. Such a table must still load, or nobody could delete its keys.
    pub fn check_replica(&self) -> Result<(), LoadError> {
        let index_bytes = self.budget.index_bytes.load(Relaxed);
        if self.budget.content_bytes().saturating_sub(index_bytes)
            <= self.budget.limit_bytes / 8 * 7
        {
            return Ok(());
        }
        Err(LoadError::OutOfMemory {
            limit_bytes: self.budget.limit_bytes,
        })
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.set(0, 0, 0);
        self.budget.replicas.fetch_sub(1, Relaxed);
    }
}
