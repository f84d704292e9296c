//! The rollback marker: a file with the directory's record count, kept apart from the shards' files. State files that
//! were rolled back in place hold fewer records than the marker says.
//!
//! Like the identity file, the marker contains its own inode and creation time. Each update, about once a second while
//! the count changes, replaces it with a new file. A copy of the whole directory is therefore detected even if it
//! overwrites the existing files, because its marker names a different file.
//!
//! The marker is fsynced only at startup. It survives a process crash. A power failure may restore an older marker,
//! which is still valid, because the records that it counts were already durable.

use super::file::FileId;
use super::{Identity, IdentityError, checked_line, io_error};
use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

/// The condition in which the previous process left the file that detects a rollback of the data directory. That file
/// holds the number of Raft state records ever written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RollbackMarker {
    /// The file does not exist.
    Missing,
    /// The file is corrupt, or the power failed before it reached the disk.
    Unreadable,
    /// The file is a copy.
    Copied(u64),
    Own(u64),
}

/// Reads the file in which the previous process saved its count of Raft state records, to detect a rollback of the data
/// directory. `is_certain` is true if that process is known to have used the file's current format.
pub(crate) fn read(directory: &Path, is_certain: bool) -> Result<RollbackMarker, IdentityError> {
    let path = directory.join(NAME);
    let read =
        File::open(&path).and_then(|file| Ok((FileId::of(&file)?, io::read_to_string(file)?)));
    let (birth, text) = match read {
        Ok(read) => read,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok(RollbackMarker::Missing);
        }
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            return Ok(RollbackMarker::Unreadable);
        }
        Err(error) => return Err(io_error("read", &path, error)),
    };

    let mut words = checked_line::decode(&text)
        .unwrap_or_default()
        .split_whitespace();
    let Some(recorded) = words.next().and_then(|number| number.parse().ok()) else {
        return Ok(RollbackMarker::Unreadable);
    };

    let is_own = match words.next() {
        Some(inode) => {
            let born = words.next().unwrap_or_default().to_owned();
            birth.is(&FileId {
                inode: inode.to_owned(),
                born,
            })
        }
        // Earlier versions wrote only the count.
        None => !is_certain,
    };

    Ok(if is_own {
        RollbackMarker::Own(recorded)
    } else {
        RollbackMarker::Copied(recorded)
    })
}

/// Writes `recorded` to a new file that replaces the rollback marker, the file that detects a rollback of the data
/// directory.
pub(crate) fn write(directory: &Path, recorded: u64, is_synced: bool) -> io::Result<()> {
    let aside = directory.join(format!("{NAME}.new"));
    let mut file = File::create(&aside)?;
    let FileId { inode, born } = FileId::of(&file)?;
    file.write_all(checked_line::encode(&format!("{recorded} {inode} {born}")).as_bytes())?;
    if is_synced {
        file.sync_all()?;
    }
    std::fs::rename(aside, directory.join(NAME))
}

impl Identity {
    /// Writes the current number of fsynced Raft state records to the file that detects a rollback of the data
    /// directory.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn write_rollback_marker(&self) -> io::Result<()> {
        // After the release, the marker belongs to the directory's next owner.
        let lock = self.lock.lock();
        if lock.is_none() {
            return Ok(());
        }
        write(&self.directory, self.recorded.sum(), false)
    }
}

/// The file's name in the data directory.
pub(crate) const NAME: &str = "recorded";
