//! Rewrites the file of Raft terms and votes: writes a temporary file, fsyncs it, and renames it over the old one. This
//! blocks on the disk, so it runs together with a shard's batch of fsyncs.

use super::record::{Header, StateChange};
use super::slot_file::{encode, path};
use crate::allocate::whole_pages;
use crate::disk::{Disk, DiskFile};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// A job that replaces the state file with a compact copy.
pub(crate) struct Rewrite<D: Disk> {
    pub(super) disk: D,
    pub(super) dir: PathBuf,
    pub(super) header: Header,
    pub(super) bodies: Vec<StateChange>,
    /// The number of bytes to allocate for the new file.
    pub(super) capacity_bytes: u64,
    /// The current state file. It also holds the whole state, so it stays in use if the new file cannot be created.
    pub(super) old: Option<Arc<D::File>>,
    /// Set once the job has run.
    pub(super) outcome: OnceLock<Outcome<D>>,
}

/// The file that durably holds the state after a rewrite.
pub(super) enum Outcome<D: Disk> {
    Old,
    New { file: Arc<D::File>, allocated: u64 },
}

/// The reason why no new file was created.
enum Failure {
    /// There is no disk space or no descriptor. Nothing has changed.
    Refused(io::Error),
    SyncFailed(io::Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Refused(error)
    }
}

impl<D: Disk> Rewrite<D> {
    /// Replaces the file, or fsyncs the old one if a new one cannot be created.
    ///
    /// # Errors
    /// An fsync failed: stop the process. Without an old file, any I/O error.
    pub(crate) fn run(&self) -> io::Result<()> {
        let outcome = match (self.replace(), &self.old) {
            (Ok(new), _) => new,
            (Err(Failure::Refused(_)), Some(old)) => {
                old.sync_data()?;
                Outcome::Old
            }
            (Err(Failure::Refused(error) | Failure::SyncFailed(error)), _) => return Err(error),
        };

        // The job runs only once, so the outcome is not set yet.
        drop(self.outcome.set(outcome));
        Ok(())
    }

    fn replace(&self) -> Result<Outcome<D>, Failure> {
        let _dir_hold = self.disk.hold_dir(&self.dir)?;
        let temporary = self.dir.join("state.new");
        self.remove(&temporary)?;

        let outcome = self.write(&temporary).and_then(|outcome| {
            self.disk.rename(&temporary, &path(&self.dir))?;
            Ok(outcome)
        });
        if let Err(Failure::Refused(_)) = outcome {
            // The temporary file may hold the last free space. If the removal fails, the next rewrite repeats it.
            drop(self.remove(&temporary));
        }

        let outcome = outcome?;
        self.disk.sync_dir(&self.dir).map_err(Failure::SyncFailed)?;
        Ok(outcome)
    }

    fn write(&self, temporary: &Path) -> Result<Outcome<D>, Failure> {
        let Header {
            generation,
            first,
            synced_through,
            ..
        } = self.header;
        let slots = encode(&self.bodies, generation, first, synced_through);
        let allocated = whole_pages(self.capacity_bytes);
        let file = self.disk.create(temporary)?;
        file.allocate(0, allocated)?;
        file.write_at(
            &[IoSlice::new(&self.header.encode()), IoSlice::new(&slots)],
            0,
        )?;

        file.sync_data().map_err(Failure::SyncFailed)?;
        Ok(Outcome::New { file, allocated })
    }

    fn remove(&self, file: &Path) -> io::Result<()> {
        match self.disk.remove(file) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
