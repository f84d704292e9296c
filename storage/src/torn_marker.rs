//! The empty file in a shard's directory which records that its logs may have lost acknowledged entries.
//!
//! Recovery and later appends erase the traces of a torn tail. Without this file, a second restart would let a replica
//! vote as if its log were complete. The file therefore stays until the shard's replicas have caught up.

use crate::disk::{Disk, DiskFile};
use std::io;
use std::path::{Path, PathBuf};

pub(crate) fn path(dir: &Path) -> PathBuf {
    dir.join("torn")
}

/// Durably marks the shard directory `dir`, so that each journal replay reports [`crate::journal::Replayed::is_torn`].
///
/// # Errors
/// Any I/O error.
pub fn create(disk: &impl Disk, dir: &Path) -> io::Result<()> {
    let file = match disk.create(&path(dir)) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => disk.open(&path(dir))?,
        file => file?,
    };

    file.sync_data()?;
    disk.sync_dir(dir)
}

/// Like [`create`], but succeeds on a disk that has no space for an empty file. The broker must start there, or it
/// could delete nothing.
///
/// # Errors
/// Any other I/O error.
pub fn create_unless_full(disk: &impl Disk, dir: &Path) -> io::Result<()> {
    match create(disk, dir) {
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
        result => result,
    }
}

/// Removes the marker. If it survives or reappears, it only makes one more startup cautious.
pub fn remove(disk: &impl Disk, dir: &Path) {
    drop(disk.remove(&path(dir)));
}
