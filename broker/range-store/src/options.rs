//! The settings of a store.

use crate::limits::{DEFAULT_RETENTION, DEFAULT_SPLIT_BYTES, DEFAULT_TIMEOUT};
use raftline_embed::GroupOptions;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The settings of a store on one node. They are not stored, so give all nodes the same ones.
#[derive(Clone)]
pub struct Options {
    pub(crate) group: GroupOptions,
    pub(crate) split_bytes: u64,
    pub(crate) moved_keys_retention: Duration,
    pub(crate) timeout: Duration,
    pub(crate) on_split_step: Option<Arc<dyn Fn(SplitStep) + Send + Sync>>,
}

/// A completed step of a split, in which a *parent* region moves its upper half to a new *child*.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SplitStep {
    /// The parent has logged the child's name, and tracks the keys that change.
    Begun,
    /// The child's group exists.
    ChildCreated,
    /// The child has a copy of the half, except for the latest changes.
    Copied,
    /// Writes to the half pause.
    Sealed,
    /// The child's copy is complete.
    ChangesCopied,
    /// The parent no longer serves the half.
    HandedOver,
    /// The child serves the half.
    Activated,
    /// The parent has logged that the child is active.
    Finished,
}

impl SplitStep {
    /// All steps, in their order.
    pub const ALL: &'static [Self] = &[
        Self::Begun,
        Self::ChildCreated,
        Self::Copied,
        Self::Sealed,
        Self::ChangesCopied,
        Self::HandedOver,
        Self::Activated,
        Self::Finished,
    ];
}

impl Options {
    /// Sets the number of replicas of each new region. The default is 3, or the number of nodes if that is lower.
    #[must_use]
    pub fn replicas(mut self, count: u32) -> Self {
        self.group = self.group.replicas(count);
        self
    }

    /// Sets the size of the keys and values above which a region splits, instead of 64 MiB. The least is 64 KiB.
    #[must_use]
    pub fn split_bytes(mut self, bytes: u64) -> Self {
        self.split_bytes = bytes;
        self
    }

    /// Sets how long a region keeps the keys that a split has moved, instead of one hour. A backup that lacks the new
    /// region needs them, so allow more than two backup intervals.
    #[must_use]
    pub fn moved_keys_retention(mut self, retention: Duration) -> Self {
        self.moved_keys_retention = retention;
        self
    }

    /// Sets how long an operation is retried, instead of 30 seconds. It applies to each step of a scan or of the
    /// deletion of a range.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Calls a function after each step of a split that this node drives. The function may block, and the split waits.
    #[must_use]
    pub fn on_split_step(mut self, callback: impl Fn(SplitStep) + Send + Sync + 'static) -> Self {
        self.on_split_step = Some(Arc::new(callback));
        self
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            group: GroupOptions::default(),
            split_bytes: DEFAULT_SPLIT_BYTES,
            moved_keys_retention: DEFAULT_RETENTION,
            timeout: DEFAULT_TIMEOUT,
            on_split_step: None,
        }
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Options")
            .field("group", &self.group)
            .field("split_bytes", &self.split_bytes)
            .field("moved_keys_retention", &self.moved_keys_retention)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}
