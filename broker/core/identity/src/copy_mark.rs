//! The files that say whether a data directory may belong to a copy of a cluster that is still running elsewhere.
//!
//! A moved directory and the copy for a test system look the same. The second must not write to the original's bucket,
//! so the mark stays until a broker on an original directory, or an operator, has vouched for this cluster.
//!
//! A directory that has joined a cluster is no copy itself, but may have joined one. It counts as an original only
//! after the controller has vouched for it.

use super::{Identity, IdentityError, io_error};
use std::fs::File;
use std::io::ErrorKind;
use std::path::Path;
use std::sync::atomic::Ordering;

pub(crate) fn exists(directory: &Path, name: &str) -> bool {
    directory.join(name).exists()
}

pub(crate) fn write(directory: &Path, name: &str) -> Result<(), IdentityError> {
    let file = directory.join(name);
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

    /// Returns whether this directory proves that its cluster is no copy. A directory that has joined lately neither
    /// proves that nor has the mark.
    #[must_use]
    pub fn is_original(&self) -> bool {
        !self.is_marked_as_copy()
            && (self.is_vouched_for.load(Ordering::Relaxed) || self.is_founding())
    }

    /// Marks the data directory as part of a copied cluster. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the mark cannot be written. It then lasts only until the broker stops.
    pub fn mark_as_copy(&self) -> Result<(), IdentityError> {
        self.has_copy_mark.store(true, Ordering::Relaxed);
        write(&self.directory, COPIED)
    }

    /// Records that the cluster is no copy, and deletes the mark. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if a file cannot be written or deleted.
    pub fn mark_as_original(&self) -> Result<(), IdentityError> {
        if !self.is_founding() {
            write(&self.directory, VOUCHED)?;
            self.is_vouched_for.store(true, Ordering::Relaxed);
        }

        let file = self.directory.join(COPIED);
        match std::fs::remove_file(&file) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => File::open(&self.directory).and_then(|folder| folder.sync_all()),
        }
        .map_err(|error| io_error("delete", &file, error))?;

        self.has_copy_mark.store(false, Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether this is the first directory of one of the cluster's initial brokers.
    fn is_founding(&self) -> bool {
        let node = self.node();
        let is_added = self
            .members
            .get()
            .is_some_and(|founders| !founders.is_empty() && !founders.contains(&node));

        !is_added && self.joined().is_none()
    }
}

pub(crate) const COPIED: &str = "copied";
pub(crate) const VOUCHED: &str = "vouched";
