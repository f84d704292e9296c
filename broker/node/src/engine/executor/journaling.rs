//! The shard's journal: replayed before any log is opened, and kept short. What goes through it, storage decides.

use std::io;
use std::path::Path;
use std::time::Duration;

use raftline_proto::ids::Incarnation;
use raftline_storage::journal::{self, Replayed};
use raftline_storage::{Disk, LapLimits, SharedJournal, StateError};

use super::Executor;
use crate::limits;

/// Opens a shard's journal. From then on the segments of its logs hold all that was durable, so this comes before anything reads them.
///
/// # Errors
/// As the disk says. The journal holds as much as before.
pub fn open_journal<D: Disk>(
    disk: &D,
    data_dir: &Path,
    shard: u32,
    owner: Incarnation,
) -> Result<(SharedJournal<D>, Replayed), StateError> {
    let dir = data_dir.join(format!("shard-{shard}"));
    let limits = LapLimits { bytes: limits::LAP_BYTES, age: limits::LAP_AGE, files: usize::MAX };
    let (opened, file) =
        (SharedJournal::open(disk.clone(), data_dir, &dir, owner, limits), journal::path(&dir));
    let (opened, replayed) = opened.map_err(|source| StateError::Io { file: file.clone(), source })?;
    let Replayed { records, was_damaged, is_torn, .. } = replayed;
    if was_damaged {
        tracing::warn!(file = %file.display(), records, "the journal was damaged: check the disk. Replicas that lost entries are closed and repaired \
         automatically");
    } else if records > 0 || is_torn {
        tracing::info!(shard, records, is_torn, "journal replayed");
    }
    Ok((opened, replayed))
}

impl<D: Disk> Executor<D> {
    /// The journal's laps are so large, and end at this age: for worlds that write little and do not last.
    #[must_use]
    pub fn with_laps_of(mut self, bytes: u64, age: Duration) -> Self {
        self.journal.limits = LapLimits { bytes, age, ..self.journal.limits };
        self
    }

    /// On this thread: the segments of a broker that was stopped are whole by themselves.
    pub(super) fn empty_journal(&mut self) -> io::Result<()> {
        self.journal.end_lap();
        while let Some(job) = self.journal.next_checkpoint() {
            self.journal.done(self.now, job.run())?;
        }
        Ok(())
    }
}
