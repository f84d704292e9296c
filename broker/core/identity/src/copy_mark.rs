//! The file that marks a data directory as an adopted copy, whose original may still be running elsewhere.
//!
//! A moved directory and the copy for a test system look the same. The second must not write to the original's bucket,
//! so the mark stays until a broker on an original directory, or an operator, has vouched for this cluster.

use super::{Identity, IdentityError, io_error};
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;

pub(crate) fn exists(directory: &Path) -> bool {
    directory.join(NAME).exists()
}

pub(crate) fn write(directory: &Path) -> Result<(), IdentityError> {
    let file = directory.join(NAME);
    File::create(&file)
        .and_then(|_| File::open(directory)?.sync_all())
        .map_err(|error| io_error("write", &file, error))
}

impl Identity {
    /// Returns whether this broker may belong to a copy of a cluster that is still running.
    #[must_use]
    pub fn is_marked_as_copy(&self) -> bool {
        self.has_copy_mark.load(Ordering::Relaxed)
    }

    /// Marks the data directory as part of a copied cluster. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the mark cannot be written. It then lasts only until the broker stops.
    pub fn mark_as_copy(&self) -> Result<(), IdentityError> {
        self.has_copy_mark.store(true, Ordering::Relaxed);
        write(&self.directory)
    }

    /// Deletes the mark. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the mark cannot be deleted.
    pub fn clear_copy_mark(&self) -> Result<(), IdentityError> {
        let file = self.directory.join(NAME);
        match std::fs::remove_file(&file) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => File::open(&self.directory).and_then(|folder| folder.sync_all()),
        }
        .map_err(|error| io_error("delete", &file, error))?;

        self.has_copy_mark.store(false, Ordering::Relaxed);
        Ok(())
    }
}

const NAME: &str = "copied";
