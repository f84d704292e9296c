//! The disk space that a compaction's temporary files may take.

use crate::disk::Disk;
use std::io;
use std::path::Path;

/// The free disk space, in bytes, below which one step of a compaction does not write.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpaceFloor(u64);

impl SpaceFloor {
    /// Keeps out of the reserve, unless producers have filled the disk up to it. The compaction is then the only way to
    /// free space, and may use the half of the reserve that replication does not need.
    pub(super) fn new(free_bytes: u64, reserve_bytes: u64) -> Self {
        if free_bytes >= reserve_bytes.saturating_add(reserve_bytes / 4) {
            Self(reserve_bytes)
        } else {
            Self((reserve_bytes / 2).min(free_bytes / 4 * 3))
        }
    }

    /// Returns the bytes that may be written now.
    pub(super) fn usable_bytes(self, disk: &impl Disk, dir: &Path) -> io::Result<u64> {
        Ok(disk.free_bytes(dir)?.saturating_sub(self.0))
    }
}
