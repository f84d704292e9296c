//! Replays the journal's records into their segments at startup, before any log is opened.

use super::jobs::temporary_path;
use super::layout::{
    HalfHeader, JournalContent, Redo, none_if_lost, open_segment, records_belong_to,
};
use super::path;
use crate::allocate::whole_pages;
use crate::disk::{Disk, DiskFile};
use crate::files::{log_dir, logs_dir};
use crate::torn_marker;
use raftline_proto::ids::{GroupId, Incarnation};
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

/// The limit on parallel replay threads.
const THREADS_MAX: usize = 16;

/// The minimum number of files per thread of a replay or checkpoint. Fewer are not worth another thread.
pub(super) const FILES_PER_THREAD_MIN: usize = 128;

/// The divisor that limits the records in memory during replay to a fraction of the journal's size.
const PASS_DIVISOR: u64 = 4;

/// The findings of copying the write-ahead journal's records into their segments at startup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// The number of valid records.
    pub records: usize,
    /// Whether fsynced records of the write-ahead journal may be lost. The journal is then removed, and recreated when
    /// needed.
    pub was_damaged: bool,
    /// Whether any of the shard's logs may have lost acknowledged entries undetectably, after its recorded fsynced
    /// position. Every log is then treated as if its last write had been incomplete. Every replay reports this
    /// until [`torn_marker::remove`] is called.
    pub is_torn: bool,
    /// The Raft groups that have journal records but no log directory. Either the group was deleted, or its directory
    /// is missing. A directory that is put back later may lack the entries in these records.
    pub missing_groups: Vec<GroupId>,
}

/// Writes the journal in `dir` durably into the logs of `data_dir`, and empties it. None of these logs may be open.
///
/// # Errors
/// Fails without disk space, descriptors or permission, on a failed fsync, and if the journal has a newer version or
/// another `owner`. The journal keeps its records.
pub fn replay<D: Disk>(
    disk: &D,
    data_dir: &Path,
    dir: &Path,
    owner: Incarnation,
) -> io::Result<Replayed> {
    replay_and_renew(disk, data_dir, dir, owner).map(|(replayed, _)| replayed)
}

/// Like [`replay`], but leaves the journal unchanged. The caller may remove it; otherwise the next replay reports the
/// same.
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

/// A journal's file, with its headers unless it is corrupt.
type FoundJournal<D> = (Arc<<D as Disk>::File>, Option<[HalfHeader; 2]>);

/// The file and new headers of an emptied journal.
type Renewed<D> = (Arc<<D as Disk>::File>, [HalfHeader; 2]);

fn write_journal_back<D: Disk>(
    disk: &D,
    data_dir: &Path,
    dir: &Path,
    owner: Incarnation,
) -> io::Result<(Replayed, Option<FoundJournal<D>>)> {
    drop(disk.remove(&temporary_path(dir)));
    let is_marked = none_if_lost(disk.open(&torn_marker::path(dir)))?.is_some();
    let file = match disk.open(&path(dir)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Ok((
                Replayed {
                    is_torn: is_marked,
                    ..Replayed::default()
                },
                None,
            ));
        }
        file => file?,
    };

    let mut replayed = Replayed {
        is_torn: is_marked,
        ..Replayed::default()
    };
    let mut from = GroupId(0);
    let headers = loop {
        let mut pass = Pass::new(from, file.len()? / PASS_DIVISOR);
        let content = JournalContent::read(&*file, Some(owner), |redo| pass.add(redo))?;
        let is_missing = |group: &&GroupId| disk.list(&log_dir(data_dir, **group)).is_err();
        replayed
            .missing_groups
            .extend(pass.records.keys().filter(is_missing));

        let records: Vec<Redo> = pass.records.into_values().flatten().collect();
        replayed.records += records.len();
        replayed.is_torn |= !write_back(disk, data_dir, &records)? || content.is_torn;
        replayed.was_damaged |= content.headers.is_none();

        match pass.up_to {
            Some(group) => from = group,
            None => break content.headers.filter(|_| !replayed.was_damaged),
        }
    };

    if replayed.was_damaged {
        replayed.is_torn = true;
        // After a process crash, the page cache still holds the data of the lost records.
        sync_logs(disk, data_dir)?;
    }

    Ok((replayed, Some((file, headers))))
}

/// The records that one reading of the journal keeps in memory: all those of a range of groups. A group's records stay
/// together, because one of them may show that none belongs to its segment.
struct Pass {
    from: GroupId,
    /// The first group that is left for the next pass.
    up_to: Option<GroupId>,
    records: BTreeMap<GroupId, Vec<Redo>>,
    bytes: u64,
    /// The limit on `bytes`, which a single group may exceed.
    bytes_max: u64,
}

impl Pass {
    const fn new(from: GroupId, bytes_max: u64) -> Self {
        Self {
            from,
            up_to: None,
            records: BTreeMap::new(),
            bytes: 0,
            bytes_max,
        }
    }

    fn add(&mut self, redo: Redo) {
        if redo.group < self.from || self.up_to.is_some_and(|up_to| redo.group >= up_to) {
            return;
        }

        let memory = |redo: &Redo| (size_of::<Redo>() + redo.bytes.len()) as u64;
        self.bytes += memory(&redo);
        self.records.entry(redo.group).or_default().push(redo);

        while self.bytes > self.bytes_max
            && self.records.len() > 1
            && let Some((group, records)) = self.records.pop_last()
        {
            self.bytes -= records.iter().map(memory).sum::<u64>();
            self.up_to = Some(group);
        }
    }
}

pub(super) fn replay_and_renew<D: Disk>(
    disk: &D,
    data_dir: &Path,
    dir: &Path,
    owner: Incarnation,
) -> io::Result<(Replayed, Option<Renewed<D>>)> {
    let (replayed, journal) = write_journal_back(disk, data_dir, dir, owner)?;
    if replayed.is_torn {
        // Emptying the journal erases the evidence.
        torn_marker::create_unless_full(disk, dir)?;
    }

    let Some((file, headers)) = journal else {
        return Ok((replayed, None));
    };

    let renewed = if let Some(headers) = headers {
        let headers = headers.map(HalfHeader::renewed);
        for header in headers {
            header.write(&*file)?;
        }
        file.sync_data()?;
        Some((file, headers))
    } else {
        disk.remove(&path(dir))?;
        None
    };

    // The process that created the file may have died before it fsynced the directory.
    disk.sync_dir(dir)?;
    Ok((replayed, renewed))
}

/// Writes journal records into the segments in `data_dir` and fsyncs them. Bytes that are already present are rewritten
/// too, because after a failed fsync they may be only in the page cache. Returns false if a record could not be written
/// because of a bad sector.
///
/// # Errors
/// As [`replay`].
pub fn write_back<D: Disk>(disk: &D, data_dir: &Path, records: &[Redo]) -> io::Result<bool> {
    let mut by_file = BTreeMap::<PathBuf, Vec<&Redo>>::new();
    for run in
        records.chunk_by(|one, next| (one.group, one.sequence) == (next.group, next.sequence))
    {
        by_file
            .entry(run[0].path(data_dir))
            .or_default()
            .extend(run);
    }

    let files: Vec<(PathBuf, Vec<&Redo>)> = by_file.into_iter().collect();
    let mut shares = files.chunks(files.len().div_ceil(THREADS_MAX).max(FILES_PER_THREAD_MIN));
    let Some(first_share) = shares.next() else {
        return Ok(true);
    };

    // Use threads because each file blocks on a read and an fsync, and concurrent fsyncs share the disk's flushes.
    let all_written = thread::scope(|scope| {
        let mut workers = Vec::new();
        for share in shares {
            let builder = thread::Builder::new().name("replay".into());
            workers.push(builder.spawn_scoped(scope, move || write_files(disk, share))?);
        }

        let mut all_written = write_files(disk, first_share)?;
        for worker in workers {
            all_written &= worker.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        }
        io::Result::Ok(all_written)
    })?;

    disk.sync_filesystem().transpose()?;
    Ok(all_written)
}

/// Like [`write_back`], but leaves any `syncfs` to the caller.
fn write_files<D: Disk>(disk: &D, files: &[(PathBuf, Vec<&Redo>)]) -> io::Result<bool> {
    let mut all_written = true;
    for (path, records) in files {
        // Retention, compaction and truncation remove files.
        let Some((file, header)) = open_segment(disk, path)? else {
            continue;
        };

        if let Some(header) = header
            && records_belong_to(records, &*file, header)?
        {
            for redo in records {
                all_written &= none_if_lost(write_one(&*file, redo))?.is_some();
            }
        } else {
            // Usually a compacted segment has taken the name. A power cut must not restore the old file, which lacks
            // these records.
            if let Some(dir) = path.parent() {
                disk.sync_dir(dir)?;
            }
        }

        if !disk.can_sync_filesystem() {
            file.sync_data()?;
        }
    }

    Ok(all_written)
}

fn write_one(file: &impl DiskFile, redo: &Redo) -> io::Result<()> {
    let len = file.len()?;
    if len < redo.end() {
        // Extend by whole pages, because any other length signals a footer.
        file.reserve(len, whole_pages(redo.end()))?;
    }
    file.write_at(&[IoSlice::new(&redo.bytes)], redo.at)
}

/// Makes the contents of all logs' files durable.
///
/// # Errors
/// An fsync failed.
pub fn sync_logs(disk: &impl Disk, data_dir: &Path) -> io::Result<()> {
    let logs = logs_dir(data_dir);
    if let Some(result) = disk.sync_filesystem() {
        return result;
    }

    for log_name in disk.list(&logs).unwrap_or_default() {
        let dir = logs.join(log_name);
        // A file that cannot be opened here is reported when its log is opened.
        let names = disk.list(&dir).unwrap_or_default();
        for name in names {
            if let Ok(file) = disk.open(&dir.join(name)) {
                file.sync_data()?;
            }
        }
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::Position;

    #[test]
    fn passes_stay_within_their_memory_and_return_each_group_whole() {
        let mut next = Some(GroupId(0));
        let mut passes = Vec::new();
        while let Some(from) = next {
            let mut pass = Pass::new(from, 25_000);
            for at in 0..50 {
                pass.add(Redo {
                    group: GroupId(at * 3 % 5),
                    sequence: 1,
                    base_position: Position::ZERO,
                    at,
                    bytes: vec![0; 1000],
                });
                assert!(pass.bytes <= 25_000);
            }

            assert!(pass.records.values().all(|records| records.len() == 10));
            passes.push(pass.records.keys().map(|group| group.0).collect::<Vec<_>>());
            next = pass.up_to;
        }

        assert_eq!(passes, [vec![0, 1], vec![2, 3], vec![4]]);
    }
}
