//! Runs fsyncs. A *ticket* lists the fsyncs that one log needs, and a *round* runs the tickets of many logs together.

use crate::disk::{DirHold, Disk, DiskFile};
use crate::journal::{Appends, JournalWrite};
use crate::state::{Rewrite, StateTicket, StateWork};
use crate::tail::{LogTail, UnsyncedFile};
use raftline_proto::ids::Position;
use smallvec::SmallVec;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// The fsyncs that make a log durable through [`SyncTicket::through`]. May be run on any thread.
pub struct SyncTicket<D: Disk> {
    pub(crate) files: SmallVec<Arc<D::File>, 1>,
    /// The log's unwritten entries, which must be written before `files` are fsynced.
    pub(crate) tail: Option<Arc<LogTail<D::File>>>,
    pub(crate) dirs: Option<Box<UnsyncedDirs<D>>>,
    pub(crate) through: SyncPoint,
    /// The bytes that the log has written since its previous ticket.
    pub(crate) bytes: u64,
    /// A copy of the written bytes, if they are one small append to one file. The shared journal can then make them
    /// durable in place of this fsync.
    pub(crate) redo: Option<Appends>,
    pub(crate) evictable: Option<Evictable<D>>,
}

/// The directories in which a log has created files.
pub(crate) struct UnsyncedDirs<D> {
    pub(crate) disk: D,
    pub(crate) paths: Vec<PathBuf>,
    /// The open descriptors of `paths`, so that the fsyncs need no new ones.
    pub(crate) _holds: Vec<DirHold>,
}

/// A prefix of a segment that may be evicted from the page cache.
pub(crate) struct Evictable<D: Disk> {
    pub(crate) file: Arc<D::File>,
    pub(crate) up_to: u64,
}

/// The point in a log's history up to which a set of fsyncs makes the log durable. Later points of the same log compare
/// greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SyncPoint {
    /// The position through which all writes are covered.
    pub(crate) position: Position,
    /// The sequence number of this fsync request. It shows whether the fsync covers a change that does not move the
    /// log's end, such as a header update.
    pub(crate) ticket: u64,
    /// Whether the shared write-ahead journal made these writes durable, or would have done so if it had not been full.
    pub(crate) is_for_journal: bool,
}

impl<D: Disk> SyncTicket<D> {
    /// Fsyncs the files and directories one after the other.
    ///
    /// # Errors
    /// Returns the first failure, which names the file. Never retry: stop the process.
    pub fn run(&self) -> io::Result<()> {
        sync_each(&self.unsynced().collect::<Vec<_>>())?;
        self.dirs
            .as_ref()
            .map_or(Ok(()), |dirs| sync_dirs(&dirs.disk, &dirs.paths))
    }

    /// Returns each file with the log's tail. Whichever file is fsynced first causes the tail to be written.
    fn unsynced(&self) -> impl Iterator<Item = UnsyncedFile<D::File>> {
        self.files.iter().map(|file| UnsyncedFile {
            file: Arc::clone(file),
            tail: self.tail.clone(),
        })
    }

    /// Returns the files to fsync.
    #[must_use]
    pub fn files(&self) -> &[Arc<D::File>] {
        &self.files
    }

    /// Returns how many leading bytes of the last segment may be evicted from the page cache along with this fsync.
    #[must_use]
    pub fn evictable_bytes(&self) -> Option<u64> {
        self.evictable.as_ref().map(|evictable| evictable.up_to)
    }

    /// Returns the directories to fsync.
    #[must_use]
    pub fn dirs(&self) -> &[PathBuf] {
        self.dirs.as_ref().map_or(&[], |dirs| &dirs.paths)
    }

    /// Returns the bytes that the log has written since its previous ticket.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns whether a journal write has replaced the ticket's fsyncs.
    #[must_use]
    pub fn is_journaled(&self) -> bool {
        self.files.is_empty() && self.dirs.is_none()
    }

    /// Returns the value to pass to [`crate::Log::durable_through`] on success.
    #[must_use]
    pub fn through(&self) -> SyncPoint {
        self.through
    }
}

/// A batch of fsyncs for many logs, in which each directory is fsynced only once.
///
/// The order within the batch does not matter, because nothing counts as durable until all of it is done.
pub struct SyncSet<D: Disk> {
    disk: D,
    files: Vec<UnsyncedFile<D::File>>,
    dirs: BTreeSet<PathBuf>,
    rewrites: Vec<Arc<Rewrite<D>>>,
    journal: Option<Arc<JournalWrite<D>>>,
    evictable: Vec<Evictable<D>>,
}

/// With more files and directories than this, one `syncfs` is cheaper than separate fsyncs.
pub const SYNC_EACH_MAX: usize = 8;

impl<D: Disk> SyncSet<D> {
    /// Creates an empty batch of fsyncs.
    #[must_use]
    pub fn new(disk: D) -> Self {
        Self {
            disk,
            files: Vec::new(),
            dirs: BTreeSet::new(),
            rewrites: Vec::new(),
            journal: None,
            evictable: Vec::new(),
        }
    }

    /// Adds the fsyncs that one log needs.
    pub fn add(&mut self, ticket: &SyncTicket<D>) {
        // Logs share no files, but groups created in one turn share their parent directory.
        self.files.extend(ticket.unsynced());
        if let Some(evictable) = &ticket.evictable {
            self.evictable.push(Evictable {
                file: Arc::clone(&evictable.file),
                ..*evictable
            });
        }

        for dir in ticket.dirs() {
            if !self.dirs.contains(dir) {
                self.dirs.insert(dir.clone());
            }
        }
    }

    /// Adds the fsync or rewrite that a state file needs.
    pub fn add_state(&mut self, ticket: &StateTicket<D>) {
        match &ticket.work {
            StateWork::Sync(file) => self.files.push(UnsyncedFile {
                file: Arc::clone(file),
                tail: None,
            }),
            StateWork::Rewrite(rewrite) => self.rewrites.push(Arc::clone(rewrite)),
        }
    }

    /// Adds a write of the shared journal, which replaces the fsyncs of the logs whose appends it holds.
    pub fn add_journal(&mut self, write: &Arc<JournalWrite<D>>) {
        self.journal = Some(Arc::clone(write));
    }

    /// Returns the number of file fsyncs, directory fsyncs, state file rewrites and journal writes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.files.len()
            + self.dirs.len()
            + self.rewrites.len()
            + usize::from(self.journal.is_some())
    }

    /// Returns whether the batch has nothing to fsync or write.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Splits the batch of fsyncs into at most `parts` parts that may run concurrently. The batch is done when all of
    /// them are. A batch that uses `syncfs` is not split, unless it has direct writes, which are slow one at a time.
    #[must_use]
    pub fn split(self, parts: usize) -> Vec<SyncPart<D>> {
        if self.is_empty() {
            return Vec::new();
        }

        let count = self.len();
        let has_direct_writes = || self.files.iter().any(UnsyncedFile::is_direct);
        let is_one_call =
            count > SYNC_EACH_MAX && self.disk.can_sync_filesystem() && !has_direct_writes();
        let parts = if is_one_call { 1 } else { parts };
        let mut split: Vec<SyncPart<D>> = (0..parts.clamp(1, count))
            .map(|_| SyncPart {
                disk: self.disk.clone(),
                files: Vec::new(),
                dirs: Vec::new(),
                rewrites: Vec::new(),
                journal: None,
                evictable: Vec::new(),
            })
            .collect();
        let width = split.len();

        split[width - 1].evictable = self.evictable;
        split[self.files.len() % width].journal = self.journal;
        for (nth, file) in self.files.into_iter().enumerate() {
            split[nth % width].files.push(file);
        }
        for (nth, dir) in self.dirs.into_iter().rev().enumerate() {
            split[width - 1 - nth % width].dirs.push(dir);
        }
        for (nth, rewrite) in self.rewrites.into_iter().enumerate() {
            split[nth % width].rewrites.push(rewrite);
        }

        split
    }

    /// Runs all fsyncs of the batch on this thread.
    ///
    /// # Errors
    /// Returns the first failure, which names the file. Never retry: stop the process.
    pub fn run(self) -> io::Result<()> {
        for part in &self.split(1) {
            part.run()?;
        }
        Ok(())
    }
}

/// The part of a batch of fsyncs that one thread runs.
pub struct SyncPart<D: Disk> {
    disk: D,
    files: Vec<UnsyncedFile<D::File>>,
    dirs: Vec<PathBuf>,
    rewrites: Vec<Arc<Rewrite<D>>>,
    journal: Option<Arc<JournalWrite<D>>>,
    evictable: Vec<Evictable<D>>,
}

impl<D: Disk> SyncPart<D> {
    /// Runs this part. Many fsyncs are replaced by one `syncfs` where possible.
    ///
    /// # Errors
    /// Returns the first failure, which names the file. Never retry: stop the process.
    pub fn run(&self) -> io::Result<()> {
        if self.files.iter().any(UnsyncedFile::is_direct) {
            // The disk can write the other files while this thread waits for its direct writes.
            for unsynced in self.files.iter().filter(|unsynced| !unsynced.is_direct()) {
                unsynced.file.start_write_back();
            }
        }

        if let Some(write) = &self.journal {
            write.run()?;
        }
        sync_files(&self.disk, &self.files, &self.dirs)?;
        for evictable in self.evictable.iter() {
            evictable.file.evict_from_cache(evictable.up_to);
        }

        for rewrite in &self.rewrites {
            rewrite.run()?;
        }
        Ok(())
    }
}

/// Writes the files' tails and makes the files durable. Uses one `syncfs` if there are many files and that is possible,
/// and otherwise fsyncs each.
pub(crate) fn sync_files<D: Disk>(
    disk: &D,
    files: &[UnsyncedFile<D::File>],
    dirs: &[PathBuf],
) -> io::Result<()> {
    if files.len() + dirs.len() > SYNC_EACH_MAX && disk.can_sync_filesystem() {
        for unsynced in files {
            unsynced.write_tail()?;
        }
        if let Some(result) = disk.sync_filesystem() {
            return result;
        }
    }

    sync_each(files)?;
    sync_dirs(disk, dirs)
}

/// The minimum number of steps in which a large set of files is fsynced. Within each step, the files are written to disk
/// in parallel. Fsyncing one file at a time takes more than twice as long, whereas writing all files at once would stall
/// concurrent fsyncs until the whole set is done.
const SYNC_STEPS: usize = 16;

/// The most files in one such step, which bounds how long a step can delay a concurrent fsync.
const STEP_FILES_MAX: usize = 16;

fn sync_each<F: DiskFile>(files: &[UnsyncedFile<F>]) -> io::Result<()> {
    let files_per_step = files.len().div_ceil(SYNC_STEPS).clamp(1, STEP_FILES_MAX);
    for step in files.chunks(files_per_step) {
        for unsynced in step {
            unsynced.write_tail()?;
        }
        for unsynced in step.iter().skip(1) {
            unsynced.file.start_write_back();
        }
        for unsynced in step {
            unsynced.file.sync_data()?;
        }
    }

    Ok(())
}

fn sync_dirs(disk: &impl Disk, dirs: &[PathBuf]) -> io::Result<()> {
    for dir in dirs {
        disk.sync_dir(dir)?;
    }
    Ok(())
}
