//! Trash: files that belong to no log any more but still use disk space.
//!
//! Trash is stored beside the log directories as `GROUP.NUMBER.deleted`, and is either a deleted group's directory or
//! one file of a log. Names are never reused, so trash may be freed at any time, even by the next process.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftline_storage::{Disk, Log};

/// A deleted file or directory whose disk space [`super::Environment::free`] must still free. No other work waits for
/// that.
pub enum Trash<D: Disk> {
    /// A directory or file that was renamed to mark it for deletion. A directory's rename is already durable; a file's
    /// may not be.
    Named(PathBuf),
    /// An open file that was replaced by a rename. Closing it frees its space.
    Nameless(Arc<D::File>),
}

impl<D: Disk> Trash<D> {
    /// Deletes the file or directory in one step, however long that takes. After a failure, it stays until the next
    /// startup.
    pub fn free(self, disk: &D) {
        let Self::Named(path) = self else { return };
        let removed = disk.remove(&path).or_else(|error| match error.kind() {
            io::ErrorKind::IsADirectory => disk.remove_dir_all(&path),
            io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        });
        if let Err(error) = removed {
            tracing::warn!(path = %path.display(), %error, "failed to remove the files of deleted data; they use disk space until the next start");
        }
    }
}

/// Returns the log directory that a path marked for deletion came from, or `None` for a file inside a deleted
/// directory.
pub fn origin_of(trash: &Path) -> Option<PathBuf> {
    let stem = trash.file_name()?.to_str()?.strip_suffix(SUFFIX)?;
    Some(trash.with_file_name(stem.split_once('.')?.0))
}

/// The files and directories of a shard that wait to be freed.
pub(crate) struct Garbage<D: Disk> {
    /// Segment files that their logs have dropped, and that are not renamed yet.
    pub(crate) old_files: Vec<PathBuf>,
    /// Paths that have already been renamed to mark them for deletion.
    pub(crate) renamed: Vec<PathBuf>,
    /// Open files that were replaced by a rename, to be closed on another thread.
    pub(crate) nameless: Vec<Arc<D::File>>,
    names: TrashNames,
}

impl<D: Disk> Garbage<D> {
    /// Finds the files that earlier processes marked for deletion but did not remove. Shard 0 removes them for all
    /// shards, as soon as it starts running.
    ///
    /// # Errors
    /// Fails if the directory's fsync fails. No log may then be opened on this disk.
    pub(crate) fn find(disk: &D, groups_dir: &Path, shard: u32) -> io::Result<Self> {
        let mut names = TrashNames::default();
        let mut found = disk.list(groups_dir).unwrap_or_default();
        found.retain(|name| names.note(name));

        let mut renamed = Vec::new();
        if shard == 0 && !found.is_empty() {
            renamed.extend(found.iter().map(|name| groups_dir.join(name)));
            disk.sync_dir(groups_dir)?;
        }

        Ok(Self {
            old_files: Vec::new(),
            renamed,
            nameless: Vec::new(),
            names,
        })
    }

    pub(crate) fn waiting(&self) -> usize {
        self.renamed.len() + self.old_files.len() + self.nameless.len()
    }

    /// Collects the files that a log has dropped.
    pub(crate) fn gather(&mut self, log: &mut Log<D>) {
        self.old_files.extend(log.take_removed());
        self.nameless.extend(log.take_unlinked());
    }

    /// Returns an unused name that marks a log's directory for deletion.
    pub(crate) fn name_for(&mut self, log_dir: &Path) -> PathBuf {
        self.names.next(log_dir)
    }

    /// Takes the obsolete segment files, each with the new name that will mark it for deletion.
    pub(crate) fn take_old_files(&mut self) -> Vec<(PathBuf, PathBuf)> {
        let files = std::mem::take(&mut self.old_files).into_iter().map(|file| {
            let trash = self
                .names
                .next(file.parent().expect("it lies in a log's directory"));
            (file, trash)
        });
        files.collect()
    }

    /// Takes everything that is ready to be freed.
    pub(crate) fn take_trash(&mut self) -> impl Iterator<Item = Trash<D>> {
        let named = std::mem::take(&mut self.renamed)
            .into_iter()
            .map(Trash::Named);
        named.chain(self.nameless.drain(..).map(Trash::Nameless))
    }
}

/// A generator of the unique names that mark files for deletion. It continues from the highest number found at startup.
/// Shards cannot collide, because each name includes a group id.
#[derive(Default)]
struct TrashNames {
    last: u64,
}

impl TrashNames {
    /// Returns true if `name` marks a file for deletion, and ensures that the same name is never generated again.
    fn note(&mut self, name: &str) -> bool {
        let Some(stem) = name.strip_suffix(SUFFIX) else {
            return false;
        };
        let number = stem
            .split_once('.')
            .and_then(|(_, number)| number.parse().ok());
        self.last = self.last.max(number.unwrap_or(0));
        true
    }

    /// Returns a new name that marks a log's directory, or one of its files, for deletion.
    fn next(&mut self, log_dir: &Path) -> PathBuf {
        self.last = self.last.wrapping_add(1);
        log_dir.with_extension(format!("{}{SUFFIX}", self.last))
    }
}

/// The suffix of names that mark files for deletion. It keeps such a name from being parsed as a group id.
const SUFFIX: &str = ".deleted";
