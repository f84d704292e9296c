//! Making things durable: what one log wants synced, and the rounds in which many are synced together.

use crate::disk::{DirHold, Disk, DiskFile};
use crate::journal::{JournalWrite, Redo};
use crate::state::{Rewrite, StateTicket, StateWork};
use raftline_proto::ids::Position;
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// What has to be synced for a log to be durable through [`SyncTicket::through`]. May be run on any thread.
pub struct SyncTicket<D: Disk> {
    pub(crate) disk: D,
    pub(crate) files: Vec<Arc<D::File>>,
    pub(crate) dirs: Vec<PathBuf>,
    /// Of these directories: a sync needs no descriptor more.
    pub(crate) _holds: Vec<DirHold>,
    pub(crate) through: SyncPoint,
    /// All that it is for, if that is one small append to its only file: the journal may carry it.
    pub(crate) redo: Option<Box<Redo>>,
    pub(crate) unread: Option<Unread<D>>,
}

/// The first bytes of a segment, which may leave the page cache.
pub(crate) struct Unread<D: Disk> {
    pub(crate) file: Arc<D::File>,
    pub(crate) up_to: u64,
}

/// What a ticket makes durable. Later tickets of a log have greater ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SyncPoint {
    /// All that is written up to here.
    pub(crate) position: Position,
    /// Counts the log's tickets: what was changed without moving the end is in those that came after.
    pub(crate) ticket: u64,
    /// Whether the journal carries it, or would if it had room.
    pub(crate) is_for_journal: bool,
}

impl<D: Disk> SyncTicket<D> {
    /// Syncs files and directories one after the other.
    ///
    /// # Errors
    /// The first failure, which names the file. Never try again: stop the process.
    pub fn run(&self) -> io::Result<()> {
        sync_each(&self.disk, &self.files, &self.dirs)
    }

    /// The files to sync.
    #[must_use]
    pub fn files(&self) -> &[Arc<D::File>] {
        &self.files
    }

    /// How many bytes at the beginning of the last segment may leave the page cache with this round.
    #[must_use]
    pub fn unread_bytes(&self) -> Option<u64> {
        self.unread.as_ref().map(|unread| unread.up_to)
    }

    /// The directories to sync.
    #[must_use]
    pub fn dirs(&self) -> &[PathBuf] {
        &self.dirs
    }

    /// What to tell [`crate::Log::durable_through`] after success.
    #[must_use]
    pub fn through(&self) -> SyncPoint {
        self.through
    }
}

/// The tickets of one round, merged: each directory is synced once.
///
/// Order within a round does not matter: nothing counts as durable before the whole round is done.
pub struct SyncSet<D: Disk> {
    disk: D,
    files: Vec<Arc<D::File>>,
    dirs: BTreeSet<PathBuf>,
    rewrites: Vec<Arc<Rewrite<D>>>,
    journal: Option<Arc<JournalWrite<D>>>,
    unread: Vec<Unread<D>>,
}

/// With more files and directories than this, one `syncfs` is cheaper than one sync each (docs/benchmarks.md).
pub const SYNC_EACH_MAX: usize = 8;

impl<D: Disk> SyncSet<D> {
    /// An empty round.
    #[must_use]
    pub fn new(disk: D) -> Self {
        Self {
            disk,
            files: Vec::new(),
            dirs: BTreeSet::new(),
            rewrites: Vec::new(),
            journal: None,
            unread: Vec::new(),
        }
    }

    /// Adds a log's ticket.
    pub fn add(&mut self, ticket: &SyncTicket<D>) {
        // Logs share no files, but groups made in one turn share their parent directory.
        self.files.extend(ticket.files.iter().map(Arc::clone));
        self.unread.extend(ticket.unread.iter().map(|it| Unread { file: Arc::clone(&it.file), ..*it }));
        for dir in &ticket.dirs {
            if !self.dirs.contains(dir) {
                self.dirs.insert(dir.clone());
            }
        }
    }

    /// Adds a state file's ticket.
    pub fn add_state(&mut self, ticket: &StateTicket<D>) {
        match &ticket.work {
            StateWork::Sync(file) => self.files.push(Arc::clone(file)),
            StateWork::Rewrite(rewrite) => self.rewrites.push(Arc::clone(rewrite)),
        }
    }

    /// Adds the write that stands in for the tickets which the journal carries.
    pub fn add_journal(&mut self, write: &Arc<JournalWrite<D>>) {
        self.journal = Some(Arc::clone(write));
    }

    /// How many files and directories there are to sync, and state files to be written anew.
    #[must_use]
    pub fn len(&self) -> usize {
        self.files.len() + self.dirs.len() + self.rewrites.len() + usize::from(self.journal.is_some())
    }

    /// Whether there is nothing to sync.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Splits the round into at most `parts` that may run at the same time. The round is done when all of them are.
    /// A round that one `syncfs` does best stays whole.
    #[must_use]
    pub fn split(self, parts: usize) -> Vec<SyncPart<D>> {
        if self.is_empty() {
            return Vec::new();
        }
        let count = self.len();
        let parts = if count > SYNC_EACH_MAX && self.disk.can_sync_filesystem() { 1 } else { parts };
        let mut split: Vec<SyncPart<D>> = (0..parts.clamp(1, count))
            .map(|_| SyncPart {
                disk: self.disk.clone(),
                files: Vec::new(),
                dirs: Vec::new(),
                rewrites: Vec::new(),
                journal: None,
                unread: Vec::new(),
            })
            .collect();
        let width = split.len();
        split[width - 1].unread = self.unread;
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

    /// Does the whole round on this thread.
    ///
    /// # Errors
    /// The first failure, which names the file. Never try again: stop the process.
    pub fn run(self) -> io::Result<()> {
        self.split(1).iter().try_for_each(SyncPart::run)
    }
}

/// A part of a round.
pub struct SyncPart<D: Disk> {
    disk: D,
    files: Vec<Arc<D::File>>,
    dirs: Vec<PathBuf>,
    rewrites: Vec<Arc<Rewrite<D>>>,
    journal: Option<Arc<JournalWrite<D>>>,
    unread: Vec<Unread<D>>,
}

impl<D: Disk> SyncPart<D> {
    /// Does it: the syncs by one `syncfs` if that is possible and there are many, else one by one.
    ///
    /// # Errors
    /// The first failure, which names the file. Never try again: stop the process.
    pub fn run(&self) -> io::Result<()> {
        self.journal.iter().try_for_each(|write| write.run())?;
        sync_files(&self.disk, &self.files, &self.dirs)?;
        self.unread.iter().for_each(|unread| unread.file.expect_no_read(unread.up_to));
        self.rewrites.iter().try_for_each(|rewrite| rewrite.run())
    }
}

/// By one `syncfs` if that is possible and there are many, else one by one.
pub(crate) fn sync_files<D: Disk>(disk: &D, files: &[Arc<D::File>], dirs: &[PathBuf]) -> io::Result<()> {
    let at_once = (files.len() + dirs.len() > SYNC_EACH_MAX).then(|| disk.sync_filesystem());
    at_once.flatten().unwrap_or_else(|| sync_each(disk, files, dirs))
}

/// Many files go to the disk in so many steps, those of one step side by side. One by one they take more than twice as long; all at
/// once, the rounds that come meanwhile wait behind a whole checkpoint.
const SYNC_STEPS: usize = 16;

fn sync_each<D: Disk>(disk: &D, files: &[Arc<D::File>], dirs: &[PathBuf]) -> io::Result<()> {
    for some in files.chunks(files.len().div_ceil(SYNC_STEPS).max(1)) {
        some.iter().skip(1).for_each(|file| file.expect_sync());
        some.iter().try_for_each(|file| file.sync_data())?;
    }
    for dir in dirs {
        disk.sync_dir(dir)?;
    }
    Ok(())
}
