//! The ballast file, which reserves disk space so that a broker can start on a full disk.
//!
//! Startup writes a little before the broker serves: the start count, new state files and the listener addresses. Most
//! of it replaces existing files. The data directory therefore holds a file of [`BALLAST_BYTES`]. If less than that is
//! free at startup, the broker deletes the file, and later recreates it with half of the space that is then free. The
//! other half is for the writes that keep a cluster usable on a full disk: votes, and each new leader's first entry.
//!
//! If the disk fills up while the broker runs, part of the ballast is released for the metadata log, because deleting a
//! topic needs disk space before it frees any.

use raftline_storage::{Disk, DiskFile, RealDisk};
use std::io;
use std::path::Path;

/// The full size of the ballast, a placeholder file that reserves disk space for startup. Startup needs that space to
/// rewrite the files of Raft terms and votes, which take 64 bytes per Raft group plus a page or two.
pub const BALLAST_BYTES: u64 = 8 << 20;

/// The smallest space reserve (ballast file) that is worth keeping.
const BALLAST_BYTES_MIN: u64 = 64 << 10;

/// The amount of reserved disk space that is released at a time: enough for a few thousand metadata changes.
const RELEASE_STEP_BYTES: u64 = 256 << 10;

const NAME: &str = "ballast";

/// Deletes the ballast, the file that reserves disk space for startup, if less than `BALLAST_BYTES` is free.
///
/// # Errors
/// Fails on an I/O error.
pub fn remove_if_disk_full(directory: &Path) -> io::Result<()> {
    let disk = RealDisk::new(directory)?;
    let path = directory.join(NAME);
    if disk.free_bytes(directory)? < BALLAST_BYTES && path.exists() {
        tracing::warn!(directory = %directory.display(), "the disk is full: the broker deleted its \
            placeholder file `ballast` to get enough space to start. Free some disk space");
        disk.remove(&path)?;
    }
    Ok(())
}

/// Shrinks the ballast file, which reserves disk space, when the disk is full. A running broker can then write votes,
/// and the metadata records with which an operator frees space. Half of the ballast stays for the next startup. Returns
/// whether any space was released.
///
/// # Errors
/// Fails on an I/O error.
pub fn release_some(directory: &Path) -> io::Result<bool> {
    let free = rustix::fs::statvfs(directory)?;
    if free.f_bavail.saturating_mul(free.f_frsize) >= RELEASE_STEP_BYTES / 2 {
        return Ok(false);
    }

    let file = match std::fs::OpenOptions::new()
        .write(true)
        .open(directory.join(NAME))
    {
        Ok(file) => file,
        Err(error) => return ignore_not_found(error).map(|()| false),
    };
    let left = file.metadata()?.len().saturating_sub(RELEASE_STEP_BYTES);
    if left < BALLAST_BYTES / 2 {
        return Ok(false);
    }

    file.set_len(left).map(|()| true)
}

/// Creates the ballast file, which reserves disk space for the next startup. It takes half of the free space, at most
/// [`BALLAST_BYTES`].
///
/// # Errors
/// Fails if almost no space is free.
pub fn reserve(directory: &Path) -> io::Result<()> {
    let free = rustix::fs::statvfs(directory)?;
    let kept = reserve_bytes(
        directory,
        (free.f_bavail.saturating_mul(free.f_frsize) / 2).min(BALLAST_BYTES),
    );

    // If the file system reserves no blocks for root, the remaining space is left for votes.
    if kept.is_err() && free.f_bfree > free.f_bavail {
        reserve_from_root_blocks(directory)
    } else {
        kept
    }
}

/// Creates the ballast file (the disk space reserved for startup) when the file system reports no free space. A broker
/// that runs as root can also use the blocks reserved for root, which are never reported as free. The function first
/// allocates twice the ballast's size, to check that the same amount will remain free.
fn reserve_from_root_blocks(directory: &Path) -> io::Result<()> {
    let mut bytes = BALLAST_BYTES;
    while let Err(error) = reserve_bytes(directory, bytes * 2) {
        bytes /= 2;
        if bytes < BALLAST_BYTES_MIN {
            return Err(error);
        }
    }

    std::fs::OpenOptions::new()
        .write(true)
        .open(directory.join(NAME))?
        .set_len(bytes)
}

fn reserve_bytes(directory: &Path, bytes: u64) -> io::Result<()> {
    let disk = RealDisk::new(directory)?;
    let path = directory.join(NAME);
    let held = std::fs::metadata(&path).map_or(0, |held| held.len());
    if held >= bytes.max(BALLAST_BYTES_MIN) {
        return Ok(());
    }
    if bytes < BALLAST_BYTES_MIN {
        return Err(io::ErrorKind::StorageFull.into());
    }

    disk.remove(&path).or_else(ignore_not_found)?;
    let made = disk.create(&path).and_then(|file| file.reserve(0, bytes));
    if made.is_err() {
        // Release the space that was allocated before the failure.
        drop(disk.remove(&path));
    }

    made
}

fn ignore_not_found(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotFound {
        Ok(())
    } else {
        Err(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ballast_is_created_once_and_kept_while_space_is_free() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let file = directory.path().join(NAME);
        reserve(directory.path()).expect("there is room");
        reserve(directory.path()).expect("it is there");
        assert_eq!(
            std::fs::metadata(&file).expect("it is there").len(),
            BALLAST_BYTES
        );

        remove_if_disk_full(directory.path()).expect("nothing to do");
        assert!(file.exists(), "this disk has room");
        assert!(
            !release_some(directory.path()).expect("nothing to do"),
            "there is room without it"
        );
    }
}
