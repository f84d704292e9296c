//! Trash: what belongs to no log any more, and still takes room.
//!
//! It lies beside the logs' directories as `GROUP.NUMBER.deleted`: a deleted group's directory, or one file of a log. No name is
//! used twice, so it may be freed at any time, also by the next process.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftline_storage::{Disk, Log};

/// For [`super::Outside::free`]. Nothing waits for it.
pub enum Trash<D: Disk> {
    /// A directory, whose name is durable; or a file, whose name may not be yet.
    Named(PathBuf),
    /// A file whose name another one has: closing it frees it.
    Nameless(Arc<D::File>),
}

impl<D: Disk> Trash<D> {
    /// In one step, however long that takes. What cannot be removed stays until the next start.
    pub fn free(self, disk: &D) {
        let Self::Named(path) = self else { return };
        let removed = disk.remove(&path).or_else(|error| match error.kind() {
            io::ErrorKind::IsADirectory => disk.remove_dir_all(&path),
            io::ErrorKind::NotFound => Ok(()),
            _ => Err(error),
        });
        if let Err(error) = removed {
            tracing::warn!(path = %path.display(), %error, "deleted files could not be removed");
        }
    }
}

/// The directory of the log that trash of this name came from; `None` for a file within a deleted directory.
pub(crate) fn origin_of(trash: &Path) -> Option<PathBuf> {
    let stem = trash.file_name()?.to_str()?.strip_suffix(SUFFIX)?;
    Some(trash.with_file_name(stem.split_once('.')?.0))
}

/// The files and directories of a shard that wait to be freed.
pub(super) struct Garbage<D: Disk> {
    /// Files of segments that are no part of their logs any more.
    pub(super) old_files: Vec<PathBuf>,
    /// Renamed, and to be freed.
    pub(super) renamed: Vec<PathBuf>,
    /// Segments whose names others have, to be closed elsewhere.
    pub(super) nameless: Vec<Arc<D::File>>,
    names: TrashNames,
}

impl<D: Disk> Garbage<D> {
    /// Notes what earlier processes have not freed. The first shard has it freed, from its first turn on.
    ///
    /// # Errors
    /// A failed sync: nothing may be opened on this disk.
    pub(super) fn find(disk: &D, groups_dir: &Path, shard: u32) -> io::Result<Self> {
        let mut names = TrashNames::default();
        let mut found = disk.list(groups_dir).unwrap_or_default();
        found.retain(|name| names.note(name));
        let mut renamed = Vec::new();
        if shard == 0 && !found.is_empty() {
            renamed.extend(found.iter().map(|name| groups_dir.join(name)));
            disk.sync_dir(groups_dir)?;
        }
        Ok(Self { old_files: Vec::new(), renamed, nameless: Vec::new(), names })
    }

    pub(super) fn waiting(&self) -> usize {
        self.renamed.len() + self.old_files.len() + self.nameless.len()
    }

    /// Takes over what a log wants removed.
    pub(super) fn gather(&mut self, log: &mut Log<D>) {
        self.old_files.extend(log.take_removed());
        self.nameless.extend(log.take_nameless());
    }

    /// Returns an unused trash name for a log's directory.
    pub(super) fn name_for(&mut self, log_dir: &Path) -> PathBuf {
        self.names.next(log_dir)
    }

    /// Takes the old segment files, each with the trash name that it is to be renamed to.
    pub(super) fn take_old_files(&mut self) -> Vec<(PathBuf, PathBuf)> {
        let files = std::mem::take(&mut self.old_files).into_iter().map(|file| {
            let trash = self.names.next(file.parent().expect("it lies in a log's directory"));
            (file, trash)
        });
        files.collect()
    }

    /// Takes everything that is ready to be freed.
    pub(super) fn take_trash(&mut self) -> impl Iterator<Item = Trash<D>> {
        let named = std::mem::take(&mut self.renamed).into_iter().map(Trash::Named);
        named.chain(self.nameless.drain(..).map(Trash::Nameless))
    }
}

/// Counts on from the highest number that a start has found. Shards differ in their groups.
#[derive(Default)]
struct TrashNames {
    last: u64,
}

impl TrashNames {
    /// Says whether a name beside the logs is that of trash, and never gives that name out.
    fn note(&mut self, name: &str) -> bool {
        let Some(stem) = name.strip_suffix(SUFFIX) else { return false };
        let number = stem.split_once('.').and_then(|(_, number)| number.parse().ok());
        self.last = self.last.max(number.unwrap_or(0));
        true
    }

    /// For a log's directory, or for a file of it.
    fn next(&mut self, log_dir: &Path) -> PathBuf {
        self.last = self.last.wrapping_add(1);
        log_dir.with_extension(format!("{}{SUFFIX}", self.last))
    }
}

/// With it a name is not a number, so no group's.
const SUFFIX: &str = ".deleted";
