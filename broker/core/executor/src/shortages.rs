//! Shortages of file descriptors and disk space, which affect all groups of a shard at once.

use std::path::PathBuf;
use std::sync::Arc;

use raftline_proto::time::Monotonic;
use raftline_storage::Disk;

use crate::limits;
use raftline_common::log_limit::LogLimit;

/// The resources that a shard has run out of, and its spare file descriptor.
pub(crate) struct Shortages<D: Disk> {
    pub(crate) missing: MissingResources,
    warnings: LogLimit,
    /// A file that is kept open only to reserve a descriptor for log truncations. Other work can wait or be rejected
    /// when descriptors run out. A truncation cannot, because Raft has already dropped the entries and continues from
    /// the new end.
    spare: Option<Arc<D::File>>,
    spare_path: PathBuf,
}

/// The resources that an executor ran out of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MissingResources {
    /// A file could not be opened or created for lack of file descriptors.
    pub descriptors: bool,
    /// The disk had no space for the metadata log or for votes.
    pub disk_space: bool,
}

impl<D: Disk> Shortages<D> {
    /// Opens `spare_path`, which must exist, in order to reserve one file descriptor for log truncations.
    pub(crate) fn new(disk: &D, spare_path: PathBuf) -> Self {
        Self {
            missing: MissingResources::default(),
            warnings: LogLimit::once_in(limits::SHORTAGE_LOG_INTERVAL),
            spare: disk.open(&spare_path).ok(),
            spare_path,
        }
    }

    /// Returns true if the rate limit allows another warning about a shortage.
    pub(crate) fn may_warn(&self, now: Monotonic) -> bool {
        self.warnings.admit(now).is_some()
    }

    /// Closes the file that reserves a spare descriptor, so that the next `open` can use that descriptor.
    pub(crate) fn give_spare(&mut self) {
        self.spare = None;
    }

    /// Reserves one file descriptor for log truncations again, if one is available.
    pub(crate) fn take_spare_back(&mut self, disk: &D) {
        if self.spare.is_none() {
            self.spare = disk.open(&self.spare_path).ok();
        }
    }
}
