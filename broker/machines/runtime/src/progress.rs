//! The progress of a state machine within one step, which another thread can read while the step lasts.

use core::sync::atomic::{AtomicU8, AtomicU64, Ordering};

/// A tracker of calls into application code. It distinguishes a long step from a blocked one.
#[derive(Debug, Default)]
pub struct Progress {
    completed: AtomicU64,
    activity: AtomicU8,
}

/// The purpose of the current call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    /// Applying, restoring, or nothing.
    Change,
    Query,
    Snapshot,
}

impl Progress {
    /// Makes one call.
    pub fn track<T>(&self, activity: Activity, call: impl FnOnce() -> T) -> T {
        self.activity.store(activity as u8, Ordering::Relaxed);
        let result = call();

        self.completed.fetch_add(1, Ordering::Relaxed);
        self.activity
            .store(Activity::Change as u8, Ordering::Relaxed);

        result
    }

    /// Returns the number of calls that have returned.
    pub fn completed(&self) -> u64 {
        self.completed.load(Ordering::Relaxed)
    }

    pub fn is_in(&self, activity: Activity) -> bool {
        self.activity.load(Ordering::Relaxed) == activity as u8
    }
}
