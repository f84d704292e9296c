//! A start writes the journal's records back into their segments, before any log is opened.

use super::jobs::aside;
use super::layout::{JournalContent, LapHeader, Redo, are_of, open_segment, unless_lost};
use super::path;
use crate::allocate::whole_pages;
use crate::disk::{Disk, DiskFile};
use crate::files::{log_dir, logs_dir};
use raftline_proto::ids::{GroupId, Incarnation};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, IoSlice};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

/// So many threads write records back, at most.
const THREADS_MAX: usize = 16;

/// Fewer files are not worth another thread.
const FILES_A_THREAD_MIN: usize = 128;

/// See [`mark_torn`].
const TORN: &str = "torn";

/// What a replay found, for logging.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// How many records there were.
    pub records: usize,
    /// Whether some that had been synced may be lost. The journal is gone then, and made anew when it is needed.
    pub was_damaged: bool,
    /// Whether entries of any log may be lost that were vouched for, though no floor tells: as after a torn tail of its own.
    pub is_torn: bool,
    /// Groups that had records and have no directory. Should that come back, it may lack these entries. Or they were deleted.
    pub homeless: Vec<GroupId>,
}

/// Makes all durable in the logs of `data_dir` that the journal in `dir` holds, and empties it. None of these logs may be open.
///
/// # Errors
/// No room, no descriptor, no permission, a failed sync, or the journal of a newer version, or of another `owner`. It holds as much as before.
pub fn replay<D: Disk>(disk: &D, data_dir: &Path, dir: &Path, owner: Incarnation) -> io::Result<Replayed> {
    replay_and_renew(disk, data_dir, dir, owner).map(|(replayed, _)| replayed)
}

/// As [`replay`], but the journal stays as it is: it may be removed, or else tells the next replay the same.
///
/// # Errors
/// As [`replay`].
pub fn replay_and_keep<D: Disk>(
    disk: &D,
    data_dir: &Path,
    dir: &Path,
    owner: Incarnation,
) -> io::Result<Replayed> {
    write_journal_back(disk, data_dir, dir, owner).map(|(replayed, _)| replayed)
}

/// Has the next replay in `dir` say [`Replayed::is_torn`], durably: the shard takes over logs whose journal was.
///
/// # Errors
/// As the disk says.
pub fn mark_torn(disk: &impl Disk, dir: &Path) -> io::Result<()> {
    disk.create(&dir.join(TORN))?.sync_data()?;
    disk.sync_dir(dir)
}

/// A journal's file, with its headers unless it is damaged.
type FoundJournal<D> = (Arc<<D as Disk>::File>, Option<[LapHeader; 2]>);

/// An empty journal.
type Renewed<D> = (Arc<<D as Disk>::File>, [LapHeader; 2]);

fn write_journal_back<D: Disk>(
    disk: &D,
    data_dir: &Path,
    dir: &Path,
    owner: Incarnation,
) -> io::Result<(Replayed, Option<FoundJournal<D>>)> {
    drop(disk.remove(&aside(dir)));
    let is_marked = unless_lost(disk.open(&dir.join(TORN)))?.is_some();
    let file = match disk.open(&path(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok((Replayed { is_torn: is_marked, ..Replayed::default() }, None));
        }
        file => file?,
    };
    let JournalContent { headers, records, is_torn } = JournalContent::read(&*file, &path(dir), Some(owner))?;
    let is_torn = !write_back(disk, data_dir, &records)? || is_torn || headers.is_none();
    let groups: BTreeSet<GroupId> = records.iter().map(|redo| redo.group).collect();
    let homeless =
        groups.into_iter().filter(|group| disk.list(&log_dir(data_dir, *group)).is_err()).collect();
    let (was_damaged, is_torn) = (headers.is_none(), is_torn || is_marked);
    if was_damaged {
        // If only the process has died, the page cache still has what the lost records had.
        sync_logs(disk, data_dir)?;
    }
    Ok((Replayed { records: records.len(), was_damaged, is_torn, homeless }, Some((file, headers))))
}

pub(super) fn replay_and_renew<D: Disk>(
    disk: &D,
    data_dir: &Path,
    dir: &Path,
    owner: Incarnation,
) -> io::Result<(Replayed, Option<Renewed<D>>)> {
    let (replayed, found) = write_journal_back(disk, data_dir, dir, owner)?;
    if replayed.is_torn {
        // A mark that stays, or comes back, only makes one more start careful.
        drop(disk.remove(&dir.join(TORN)));
    }
    let Some((file, headers)) = found else { return Ok((replayed, None)) };
    let renewed = if let Some(headers) = headers {
        let headers = headers.map(LapHeader::renewed);
        headers.iter().try_for_each(|header| header.write(&*file))?;
        file.sync_data()?;
        Some((file, headers))
    } else {
        disk.remove(&path(dir))?;
        None
    };
    // The process that gave the file its name may have died before this.
    disk.sync_dir(dir)?;
    Ok((replayed, renewed))
}

/// Writes records into the segments in `data_dir`, and syncs those. Also what is there already: after a failed sync the page cache has
/// what the disk has not. Says whether no sector refused them.
///
/// # Errors
/// As [`replay`].
pub fn write_back<D: Disk>(disk: &D, data_dir: &Path, records: &[Redo]) -> io::Result<bool> {
    let mut by_file = BTreeMap::<PathBuf, Vec<Redo>>::new();
    for redo in records {
        by_file.entry(redo.path(data_dir)).or_default().push(redo.clone());
    }
    let files: Vec<(PathBuf, Vec<Redo>)> = by_file.into_iter().collect();
    let mut shares = files.chunks(files.len().div_ceil(THREADS_MAX).max(FILES_A_THREAD_MIN));
    let Some(own) = shares.next() else { return Ok(true) };
    // Each file waits for a read and a sync, and syncs that run side by side share the disk's flushes.
    let are_taken = thread::scope(|scope| {
        let begin = |share| {
            thread::Builder::new().name("replay".into()).spawn_scoped(scope, move || write_files(disk, share))
        };
        let others = shares.map(begin).collect::<io::Result<Vec<_>>>()?;
        others.into_iter().try_fold(write_files(disk, own)?, |are_taken, other| {
            io::Result::Ok(other.join().unwrap_or_else(|panic| resume_unwind(panic))? && are_taken)
        })
    })?;
    disk.sync_filesystem().transpose()?;
    Ok(are_taken)
}

/// As [`write_back`], but leaves a sync of the whole file system to the caller.
fn write_files<D: Disk>(disk: &D, files: &[(PathBuf, Vec<Redo>)]) -> io::Result<bool> {
    let mut are_taken = true;
    for (path, records) in files {
        // Retention, compaction and truncation remove files.
        let Some((file, header)) = open_segment(disk, path)? else { continue };
        if let Some(header) = header
            && are_of(records, &*file, header)?
        {
            for redo in records {
                are_taken &= unless_lost(write_one(&*file, redo))?.is_some();
            }
        } else {
            // As a rule a compacted segment has taken the name, and a power cut must not give that back to one without these records.
            path.parent().into_iter().try_for_each(|dir| disk.sync_dir(dir))?;
        }
        if !disk.can_sync_filesystem() {
            file.sync_data()?;
        }
    }
    Ok(are_taken)
}

fn write_one(file: &impl DiskFile, redo: &Redo) -> io::Result<()> {
    let len = file.len()?;
    if len < redo.end() {
        // In whole pages, as all room for entries: other lengths say that there is a footer.
        file.reserve(len, whole_pages(redo.end()))?;
    }
    file.write_at(&[IoSlice::new(&redo.bytes)], redo.at)
}

/// Makes the content of all logs' files durable.
///
/// # Errors
/// A failed sync.
pub fn sync_logs(disk: &impl Disk, data_dir: &Path) -> io::Result<()> {
    let logs = logs_dir(data_dir);
    disk.sync_filesystem().unwrap_or_else(|| {
        for dir in disk.list(&logs).unwrap_or_default().into_iter().map(|name| logs.join(name)) {
            // What cannot be opened here is told of when its log is.
            let names = disk.list(&dir).unwrap_or_default();
            names
                .iter()
                .filter_map(|name| disk.open(&dir.join(name)).ok())
                .try_for_each(|file| file.sync_data())?;
        }
        Ok(())
    })
}
