//! Counts the work of requests, so that no request occupies a table's thread for long.
//!
//! A pure state machine has no clock, so it counts *units*. One unit is about the cost of visiting one key or element.

use super::TableError;
use super::limits::{WORK_UNIT_BYTES, work_max};
use core::cell::Cell;

/// A counter of work units with a limit. It counts through a shared reference, because reads borrow the store.
#[derive(Debug, Default)]
pub(crate) struct WorkMeter {
    total: Cell<u64>,
    /// The total above which the current command or transaction fails.
    limit: u64,
    /// Whether the current command or transaction has got [`WorkExceeded`].
    is_exceeded: Cell<bool>,
}

/// The error of a command or transaction that has used up its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WorkExceeded;

impl WorkMeter {
    /// Starts a command or transaction on a table of this size.
    pub fn begin(&mut self, table_bytes: u64) {
        self.limit_to(work_max(table_bytes));
    }

    /// Starts a command or transaction that may do this much work.
    pub fn limit_to(&mut self, units: u64) {
        self.limit = self.total() + units;
        self.is_exceeded.set(false);
    }

    pub fn is_exceeded(&self) -> bool {
        self.is_exceeded.get()
    }

    pub fn total(&self) -> u64 {
        self.total.get()
    }

    pub fn add(&self, units: usize) {
        self.total.set(self.total() + units as u64);
    }

    /// Counts copying, comparing or hashing this many bytes.
    pub fn add_bytes(&self, bytes: usize) {
        self.add(bytes / WORK_UNIT_BYTES);
    }

    /// Counts work, and fails if the total is then over the limit.
    pub fn spend(&self, units: usize) -> Result<(), WorkExceeded> {
        self.add(units);
        self.check(0)
    }

    /// Fails if this much further work would exceed the limit.
    pub fn check(&self, units: usize) -> Result<(), WorkExceeded> {
        if self.total() + units as u64 > self.limit {
            self.is_exceeded.set(true);
            return Err(WorkExceeded);
        }
        Ok(())
    }
}

impl From<WorkExceeded> for TableError {
    fn from(WorkExceeded: WorkExceeded) -> Self {
        Self::TooManyOperations
    }
}

/// Returns the units that each item costs in a sort or a heap of `count` items.
pub(crate) fn sort_units(count: usize) -> usize {
    1 + count.max(1).ilog2() as usize / 4
}
