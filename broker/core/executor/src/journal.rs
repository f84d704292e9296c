//! Opens the shard's write-ahead journal and replays it into the segment files before any log is opened, and empties it
//! at shutdown. The storage crate decides which writes use the journal.

use std::io;
use std::path::Path;
use std::time::Duration;

use raftline_proto::ids::Incarnation;
use raftline_storage::journal::{self, Replayed};
use raftline_storage::{Disk, LapLimits, SharedJournal, StateError};

use super::Executor;
use crate::limits;

/// Opens a shard's journal and replays it into the segments. The segments hold all durable data only afterwards, so
/// call this before reading them.
///
/// # Errors
/// Returns the disk's I/O error. The journal then keeps all its records.
pub fn open_journal<D: Disk>(
    disk: &D,
    data_dir: &Path,
    shard: u32,
    owner: Incarnation,
) -> Result<(SharedJournal<D>, Replayed), StateError> {
    let dir = data_dir.join(format!("shard-{shard}"));
    let limits = LapLimits {
        bytes: limits::LAP_BYTES,
        large_bytes: limits::LARGE_LAP_BYTES,
        large_from_files: limits::LARGE_LAP_FROM_FILES,
        age: limits::LAP_AGE,
        files: usize::MAX,
    };
    let opened = SharedJournal::open(disk.clone(), data_dir, &dir, owner, limits);
    let file = journal::path(&dir);
    let (opened, replayed) = opened.map_err(|source| StateError::Io {
        file: file.clone(),
        source,
    })?;

    let Replayed {
        records,
        was_damaged,
        is_torn,
        ..
    } = replayed;

    if was_damaged {
        tracing::warn!(file = %file.display(), records,
            "the write-ahead journal was damaged: check the disk. The broker recovered {records} writes \
             from it, and cannot tell how many were lost. Any replica that lost entries is logged \
             separately, taken offline and repaired automatically");
    } else if records > 0 || is_torn {
        tracing::info!(shard, records, is_torn, "journal replayed");
    }

    Ok((opened, replayed))
}

impl<D: Disk> Executor<D> {
    /// Sets the size and the age at which the write-ahead journal's records are checkpointed (fsynced in their
    /// segments). Short simulations use this, because they write too little to reach the defaults.
    /// The size doubles once four logs use the journal, and two logs are enough to wait for its space.
    #[must_use]
    pub fn with_laps_of(mut self, bytes: u64, age: Duration) -> Self {
        self.journal.limits = LapLimits {
            bytes,
            large_bytes: 2 * bytes,
            large_from_files: 4,
            age,
            ..self.journal.limits
        };
        self.logs.unsynced.wait_from_logs = 2;
        self.logs.unsynced.wait_max = limits::JOURNAL_WAIT_MAX.min(age / 5);
        self
    }

    /// Fsyncs every segment file whose latest entries are durable only in the shard's write-ahead journal, and then
    /// empties the journal. Runs on the calling thread. A stopped broker's segments are then complete without the
    /// journal.
    pub(crate) fn empty_journal(&mut self) -> io::Result<()> {
        self.journal.end_lap();
        while let Some(job) = self.journal.next_checkpoint() {
            self.journal.done(self.now, job.run())?;
        }
        Ok(())
    }
}
