//! A small cache of one log's open files. Files are opened on demand, so that an idle log holds no descriptor or map.

use crate::disk::Disk;
use crate::segment::file_name;
use parking_lot::Mutex;
use raftline_proto::ids::GroupId;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

/// Returns the directory that holds all logs of a data directory.
#[must_use]
pub fn logs_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("groups")
}

/// Returns the directory that holds a group's segments.
#[must_use]
pub fn log_dir(data_dir: &Path, group: GroupId) -> PathBuf {
    logs_dir(data_dir).join(group.to_string())
}

/// A log's directory with its most recently used files held open.
pub(crate) struct OpenFiles<D: Disk> {
    pub(crate) disk: D,
    pub(crate) dir: PathBuf,
    /// The open files by segment number, with the most recently used last. At most [`OPEN_FILES_MAX`].
    open: Mutex<Vec<(u64, Arc<D::File>)>>,
    /// The open file of a segment that a compacted file is about to replace, with its segment number. Reads use it
    /// until the replacement is complete.
    pinned: Mutex<Option<(u64, Arc<D::File>)>>,
    /// The newest closed file that the journal or an fsync still had open, with its segment number. Reusing it keeps a
    /// busy log at one descriptor, however often its files are closed.
    lent: Mutex<Option<(u64, Weak<D::File>)>>,
    /// The queue of obsolete files that the caller must remove. `None` if the log removes such files itself,
    /// immediately.
    removed: Mutex<Option<Vec<PathBuf>>>,
    /// Unlinked files for the caller to close. Closing them frees their disk space, which may block.
    unlinked: Mutex<Vec<Arc<D::File>>>,
}

/// The open file limit per log: enough for the active segment and a few readers.
pub const OPEN_FILES_MAX: usize = 4;

impl<D: Disk> OpenFiles<D> {
    pub(crate) fn new(disk: D, dir: PathBuf) -> Self {
        Self {
            disk,
            dir,
            open: Mutex::new(Vec::new()),
            pinned: Mutex::new(None),
            lent: Mutex::new(None),
            removed: Mutex::new(None),
            unlinked: Mutex::new(Vec::new()),
        }
    }

    pub(crate) fn path(&self, sequence: u64) -> PathBuf {
        self.dir.join(file_name(sequence))
    }

    /// Returns the file of segment `sequence`, opening it if necessary.
    pub(crate) fn get(&self, sequence: u64) -> io::Result<Arc<D::File>> {
        if let Some((pinned_sequence, file)) = &*self.pinned.lock()
            && *pinned_sequence == sequence
        {
            return Ok(Arc::clone(file));
        }

        let mut open = self.open.lock();
        if let Some(at) = open
            .iter()
            .position(|(open_sequence, _)| *open_sequence == sequence)
        {
            let last = open.len() - 1;
            if at != last {
                open[at..].rotate_left(1);
            }
            return Ok(Arc::clone(&open[last].1));
        }

        let file = match self.take_lent(sequence) {
            Some(file) => file,
            None => self.disk.open(&self.path(sequence))?,
        };
        Self::push(&mut open, sequence, &file);
        Ok(file)
    }

    /// Adds the newly created file of segment `sequence` to the cache.
    pub(crate) fn created(&self, sequence: u64, file: &Arc<D::File>) {
        Self::push(&mut self.open.lock(), sequence, file);
    }

    /// Removes the file of segment `sequence`. A missing file is not an error.
    pub(crate) fn remove(&self, sequence: u64) -> io::Result<()> {
        self.forget(sequence);
        if let Some(removed) = &mut *self.removed.lock() {
            removed.push(self.path(sequence));
            return Ok(());
        }
        match self.disk.remove(&self.path(sequence)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Makes later file removals go into a queue, which the caller processes, instead of happening immediately.
    pub(crate) fn remove_later(&self) {
        self.removed.lock().get_or_insert_default();
    }

    /// Takes the queued paths, which the caller must remove.
    pub(crate) fn take_removed(&mut self) -> Vec<PathBuf> {
        self.removed
            .get_mut()
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// Takes the unlinked files, which the caller must close.
    pub(crate) fn take_unlinked(&mut self) -> Vec<Arc<D::File>> {
        std::mem::take(self.unlinked.get_mut())
    }

    /// Keeps using the current file of segment `sequence`, even if it is replaced by a rename.
    pub(crate) fn pin(&self, sequence: u64) -> io::Result<()> {
        let file = self.get(sequence)?;
        *self.pinned.lock() = Some((sequence, file));
        Ok(())
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned.lock().is_some()
    }

    /// Releases the file that was kept open while a rename replaced it. Later reads open the file that now has its
    /// name.
    pub(crate) fn unpin(&self) {
        if let Some((sequence, file)) = self.pinned.lock().take() {
            self.forget(sequence);
            if self.removed.lock().is_some() {
                self.unlinked.lock().push(file);
            }
        }
    }

    /// Returns the number of cached open files.
    pub(crate) fn count(&self) -> usize {
        self.open.lock().len()
    }

    /// Closes all files except the most recently used.
    pub(crate) fn keep_one(&self) {
        let mut open = self.open.lock();
        let unused = open.len().saturating_sub(1);
        self.note_lent(open.drain(..unused));
    }

    /// Closes all cached files. They are reopened on demand.
    pub(crate) fn close(&self) {
        let open = std::mem::take(&mut *self.open.lock());
        self.note_lent(open.into_iter());
    }

    fn note_lent(&self, closed: impl Iterator<Item = (u64, Arc<D::File>)>) {
        let mut lent = self.lent.lock();
        lent.take_if(|(_, file)| file.strong_count() == 0);

        for (sequence, file) in closed {
            let is_newest = lent.as_ref().is_none_or(|(other, _)| *other < sequence);
            if is_newest && Arc::strong_count(&file) > 1 {
                *lent = Some((sequence, Arc::downgrade(&file)));
            }
        }
    }

    fn take_lent(&self, sequence: u64) -> Option<Arc<D::File>> {
        let (_, file) = self.lent.lock().take_if(|(other, _)| *other == sequence)?;
        file.upgrade()
    }

    /// Stops using the open file of segment `sequence`, because its name is removed or belongs to another file.
    fn forget(&self, sequence: u64) {
        self.open.lock().retain(|(other, _)| *other != sequence);
        self.take_lent(sequence);
    }

    fn push(open: &mut Vec<(u64, Arc<D::File>)>, sequence: u64, file: &Arc<D::File>) {
        if open.len() >= OPEN_FILES_MAX {
            open.remove(0);
        }
        open.push((sequence, Arc::clone(file)));
    }
}
