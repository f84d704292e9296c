//! The open files of one log: few, opened when needed, so that an idle log holds no descriptor and no map.

use crate::disk::Disk;
use crate::segment::file_name;
use parking_lot::Mutex;
use raftline_proto::ids::GroupId;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory that has all logs of a data directory.
#[must_use]
pub fn logs_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("groups")
}

/// The directory of a group's log.
#[must_use]
pub fn log_dir(data_dir: &Path, group: GroupId) -> PathBuf {
    logs_dir(data_dir).join(group.to_string())
}

/// A log's directory with its most recently used files held open.
pub(crate) struct OpenFiles<D: Disk> {
    pub(crate) disk: D,
    pub(crate) dir: PathBuf,
    /// The most recently used last. At most [`OPEN_FILES_MAX`].
    open: Mutex<Vec<(u64, Arc<D::File>)>>,
    /// The file of a segment whose name is about to be another file's.
    pinned: Mutex<Option<(u64, Arc<D::File>)>>,
    /// Files to be removed by whoever asks; `None`: they are removed here.
    removed: Mutex<Option<Vec<PathBuf>>>,
    /// Files without a name, to be closed by whoever asks for the others: that is when their room is freed.
    nameless: Mutex<Vec<Arc<D::File>>>,
}

/// The segment being written, and those that a few readers are in.
pub const OPEN_FILES_MAX: usize = 4;

impl<D: Disk> OpenFiles<D> {
    pub(crate) fn new(disk: D, dir: PathBuf) -> Self {
        Self {
            disk,
            dir,
            open: Mutex::new(Vec::new()),
            pinned: Mutex::new(None),
            removed: Mutex::new(None),
            nameless: Mutex::new(Vec::new()),
        }
    }

    pub(crate) fn path(&self, sequence: u64) -> PathBuf {
        self.dir.join(file_name(sequence))
    }

    /// The file of segment `sequence`, opened if it is not open.
    pub(crate) fn get(&self, sequence: u64) -> io::Result<Arc<D::File>> {
        if let Some((_, file)) = self.pinned.lock().as_ref().filter(|(pinned, _)| *pinned == sequence) {
            return Ok(Arc::clone(file));
        }
        let mut open = self.open.lock();
        if let Some(at) = open.iter().position(|(held, _)| *held == sequence) {
            let last = open.len() - 1;
            if at != last {
                open[at..].rotate_left(1);
            }
            return Ok(Arc::clone(&open[last].1));
        }
        let file = self.disk.open(&self.path(sequence))?;
        Self::push(&mut open, sequence, &file);
        Ok(file)
    }

    /// The file of segment `sequence` was just created.
    pub(crate) fn created(&self, sequence: u64, file: &Arc<D::File>) {
        Self::push(&mut self.open.lock(), sequence, file);
    }

    /// Removes the file of segment `sequence`. One that is gone already is as good.
    pub(crate) fn remove(&self, sequence: u64) -> io::Result<()> {
        self.open.lock().retain(|(held, _)| *held != sequence);
        if let Some(removed) = &mut *self.removed.lock() {
            removed.push(self.path(sequence));
            return Ok(());
        }
        match self.disk.remove(&self.path(sequence)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// From now on files are not removed here, but given out.
    pub(crate) fn remove_later(&self) {
        self.removed.lock().get_or_insert_default();
    }

    /// The files that are to be removed.
    pub(crate) fn take_removed(&self) -> Vec<PathBuf> {
        self.removed.lock().as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// The files that are to be closed.
    pub(crate) fn take_nameless(&self) -> Vec<Arc<D::File>> {
        std::mem::take(&mut *self.nameless.lock())
    }

    /// Keeps the file of segment `sequence` open, whatever becomes of its name.
    pub(crate) fn pin(&self, sequence: u64) -> io::Result<()> {
        let file = self.get(sequence)?;
        *self.pinned.lock() = Some((sequence, file));
        Ok(())
    }

    /// Whether a file is pinned.
    pub(crate) fn is_pinned(&self) -> bool {
        self.pinned.lock().is_some()
    }

    /// Lets go of the pinned file: its name may be another file's now.
    pub(crate) fn unpin(&self) {
        if let Some((sequence, file)) = self.pinned.lock().take() {
            self.open.lock().retain(|(held, _)| *held != sequence);
            if self.removed.lock().is_some() {
                self.nameless.lock().push(file);
            }
        }
    }

    /// How many are open.
    pub(crate) fn count(&self) -> usize {
        self.open.lock().len()
    }

    /// Closes all but the one used last.
    pub(crate) fn keep_one(&self) {
        let mut open = self.open.lock();
        let unused = open.len().saturating_sub(1);
        open.drain(..unused);
    }

    /// Whoever needs one of the files opens it again.
    pub(crate) fn close(&self) {
        *self.open.lock() = Vec::new();
    }

    fn push(open: &mut Vec<(u64, Arc<D::File>)>, sequence: u64, file: &Arc<D::File>) {
        if open.len() >= OPEN_FILES_MAX {
            open.remove(0);
        }
        open.push((sequence, Arc::clone(file)));
    }
}
