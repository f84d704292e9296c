//! Trash: what belongs to no log any more, and still takes room.
//!
//! It lies beside the logs' directories as `GROUP.NUMBER.deleted`: a deleted group's directory, or one file of a log. No name is
//! used twice, so it may be freed at any time, also by the next process.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftline_storage::Disk;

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

/// Counts on from the highest number that a start has found. Shards differ in their groups.
#[derive(Default)]
pub(super) struct TrashNames {
    last: u64,
}

impl TrashNames {
    /// Says whether a name beside the logs is that of trash, and never gives that name out.
    pub(super) fn note(&mut self, name: &str) -> bool {
        let Some(stem) = name.strip_suffix(SUFFIX) else { return false };
        let number = stem.split_once('.').and_then(|(_, number)| number.parse().ok());
        self.last = self.last.max(number.unwrap_or(0));
        true
    }

    /// For a log's directory, or for a file of it.
    pub(super) fn next(&mut self, log_dir: &Path) -> PathBuf {
        self.last = self.last.wrapping_add(1);
        log_dir.with_extension(format!("{}{SUFFIX}", self.last))
    }
}

/// With it a name is not a number, so no group's.
const SUFFIX: &str = ".deleted";
