//! The limit on the memory that all tables on one broker use together.

use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use core::sync::atomic::{AtomicU64, Ordering};

/// The memory that a broker's table replicas share.
#[derive(Debug)]
pub struct MemoryBudget {
    limit_bytes: u64,
    used_bytes: AtomicU64,
}

impl MemoryBudget {
    #[must_use]
    pub const fn new(limit_bytes: u64) -> Self {
        Self { limit_bytes, used_bytes: AtomicU64::new(0) }
    }

    pub const fn limit_bytes(&self) -> u64 {
        self.limit_bytes
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }
}

/// One replica's part of the budget, returned on drop.
#[derive(Debug)]
pub(super) struct MemoryShare {
    budget: Arc<MemoryBudget>,
    bytes: u64,
}

impl MemoryShare {
    pub const fn new(budget: Arc<MemoryBudget>) -> Self {
        Self { budget, bytes: 0 }
    }

    pub fn set(&mut self, bytes: u64) {
        self.budget.used_bytes.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        self.bytes = bytes;
    }

    /// Returns whether a leader may grow its table to `bytes`. It stops at seven eighths of the limit, so that a
    /// follower with the same limit can still hold every change.
    pub fn allows(&self, bytes: u64) -> bool {
        let others = self.budget.used_bytes().saturating_sub(self.bytes);
        others + bytes <= self.budget.limit_bytes / 8 * 7
    }

    /// Checks that the broker can hold this replica.
    pub fn check_replica(&self) -> Result<(), String> {
        if self.budget.used_bytes() <= self.budget.limit_bytes {
            return Ok(());
        }
        Err(format!(
            "the tables on this broker need more than {} MiB of memory: raise --table-memory, or move a table to \
             another broker",
            self.budget.limit_bytes >> 20
        ))
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.set(0);
    }
}
