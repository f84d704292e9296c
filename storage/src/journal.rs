//! The shared write-ahead journal, which makes small appends to many logs durable with one write and one fsync
//! (docs/decisions/0030).
//!
//! Each batch of fsyncs (a *round*) copies the new entries into the journal. A later *checkpoint* writes the logs' tails
//! and fsyncs the segments. The file has two halves, and one filling of a half is a *lap*. One half
//! accepts records while the other is checkpointed. Startup replays the records into the segments.
//!
//! A record names a file and an offset, and the bytes there never change. The order of records is therefore irrelevant,
//! and replaying one twice is harmless as long as the file is the same. See [`SharedJournal::release`].
//!
//! Reading order: this file, `appends`, `jobs`, `layout`, `replay`, `overlay`.

mod appends;
mod jobs;
mod layout;
mod overlay;
mod replay;

pub(crate) use appends::Appends;
pub use jobs::{JournalJob, JournalJobDone, JournalWrite};
pub use layout::Redo;
pub use overlay::{Overlay, OverlayFile};
pub use replay::{Replayed, mark_torn, replay, replay_and_keep, sync_logs, write_back};

use crate::disk::Disk;
use crate::sync::SyncTicket;
use crate::tail::UnsyncedFile;
use jobs::{JobOutcome, JournalTask};
use layout::HalfHeader;
use raftline_proto::group_map::GroupMap;
use raftline_proto::ids::{GroupId, Incarnation};
use raftline_proto::time::Monotonic;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The most bytes that a log may append between two fsyncs and still use the shared journal. A log that appends more
/// fsyncs its own file. In measurements, an extra fsync costs as much as writing this many bytes a second time to the
/// journal.
pub(crate) const REDO_BYTES_MAX: u64 = 128 << 10;

/// The minimum number of logs that must need an fsync at the same time before the shared journal is used. A single log
/// needs one fsync either way, and the journal would only write its data twice.
const ROUND_LOGS_MIN: usize = 2;

/// The limits on each of the journal file's two halves, which are filled alternately. When a limit is reached, the
/// journal switches to the other half, and the segments that the full half covers are fsynced so that it can be
/// reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LapLimits {
    /// The size of each of the two halves of a newly created journal file: a multiple of 8, at most 1 GiB.
    pub bytes: u64,
    /// The size to which the halves are enlarged once many logs use the journal. A checkpoint costs one fsync per log,
    /// so it must then be rarer.
    pub large_bytes: u64,
    /// The number of segment files in one half from which the journal is enlarged.
    pub large_from_files: usize,
    /// How long one half of the journal file accepts records, counted from its first record.
    pub age: Duration,
    /// The maximum number of segment files that one half of the journal file may hold appends for. The limit
    /// is needed because those files stay open until they are fsynced: the kernel may forget a closed file's write
    /// error.
    pub files: usize,
}

/// The write-ahead file that the logs of one shard share, so that one fsync covers all their small appends. The shard's
/// thread owns it; its writes and jobs run on other threads.
pub struct SharedJournal<D: Disk> {
    disk: D,
    dir: PathBuf,
    owner: Incarnation,
    /// The limits at which the journal switches between the two halves of its file. They may be changed at any time.
    pub limits: LapLimits,
    file: JournalFile<D>,
    /// The state of the journal file's two halves, which are filled alternately. Empty if the file is not open.
    halves: Vec<JournalHalf<D>>,
    /// Set if the last write to the journal failed, which leaves an unwritten range in the file. No record may be
    /// written after that range, because replay would take the range for corruption or for the journal's end.
    has_hole: Arc<AtomicBool>,
    growth: Growth,
}

/// The progress of replacing the journal file with a larger one, which is tried once per process. Meanwhile the logs
/// fsync their own files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Growth {
    NotNeeded,
    /// The old file accepts no records, and waits for its checkpoints.
    Draining,
    Creating,
    Tried,
}

enum JournalFile<D: Disk> {
    /// The journal file does not exist, and has not been needed since startup or since its creation last failed.
    Absent,
    Wanted,
    Creating,
    /// Creating the journal file failed, and is not retried before this time.
    Refused(Monotonic),
    Open(Arc<D::File>),
}

/// The state of one half of the journal file, from its first record until the segments that it covers are
/// fsynced.
struct JournalHalf<D: Disk> {
    header: HalfHeader,
    stage: HalfStage,
    /// The total size of the records in this half.
    end: u64,
    /// The segment files whose appends this half holds, by Raft group.
    files: GroupMap<Vec<UnsyncedFile<D::File>>>,
    file_count: usize,
    /// Whether the half filled up so quickly that the other one may be full before a slow checkpoint has finished.
    is_urgent: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HalfStage {
    Empty,
    /// This half accepts records until the given time. Invariant: only one of the two halves
    /// does so at a time.
    Open(Monotonic),
    /// This half accepts no more records, and waits for the segment files that it covers to be
    /// fsynced.
    Ended,
    InCheckpoint,
    /// Writing the header that frees this half for reuse has failed. It is retried at the given
    /// time.
    Refused(Monotonic),
}

impl<D: Disk> JournalHalf<D> {
    fn new(header: HalfHeader) -> Self {
        Self {
            header,
            stage: HalfStage::Empty,
            end: 0,
            files: GroupMap::default(),
            file_count: 0,
            is_urgent: false,
        }
    }

    fn is_open(&self) -> bool {
        matches!(self.stage, HalfStage::Open(_))
    }

    /// Reserves space in this half of the journal for a record that belongs to the segment `file`. Returns false if
    /// the record does not fit.
    fn take(&mut self, redo: &Appends, segment: &UnsyncedFile<D::File>, files_max: usize) -> bool {
        if self.end + redo.record_bytes() > self.header.bytes {
            return false;
        }

        let group_files = self.files.get_mut(&redo.group).into_iter().flatten();
        match group_files
            .rev()
            .find(|unsynced| Arc::ptr_eq(&unsynced.file, &segment.file))
        {
            // A log replaces its tail only when that is empty.
            Some(unsynced) => unsynced.tail.clone_from(&segment.tail),
            None if self.file_count >= files_max => return false,
            None => {
                self.files
                    .get_or_insert_with(redo.group, || Vec::with_capacity(1))
                    .push(segment.clone());
                self.file_count += 1;
            }
        }

        self.end += redo.record_bytes();
        true
    }

    /// Returns whether so many logs write so much that the journal should be larger.
    fn is_too_small(&self, limits: &LapLimits) -> bool {
        self.header.bytes < limits.large_bytes
            && self.file_count >= limits.large_from_files
            && self.end >= self.header.bytes / 8
    }
}

impl<D: Disk> SharedJournal<D> {
    /// Opens the journal in the shard directory `dir`, after [`replay`]ing it into the logs of `data_dir`. None of the
    /// shard's logs may be open.
    ///
    /// # Errors
    /// As [`replay`].
    pub fn open(
        disk: D,
        data_dir: &Path,
        dir: &Path,
        owner: Incarnation,
        limits: LapLimits,
    ) -> io::Result<(Self, Replayed)> {
        let (replayed, renewed) = replay::replay_and_renew(&disk, data_dir, dir, owner)?;
        let mut journal = Self {
            disk,
            dir: dir.to_path_buf(),
            owner,
            limits,
            file: JournalFile::Absent,
            halves: Vec::new(),
            has_hole: Arc::default(),
            growth: Growth::NotNeeded,
        };

        if let Some((file, headers)) = renewed {
            journal.begin(file, headers);
        }
        Ok((journal, replayed))
    }

    fn begin(&mut self, file: Arc<D::File>, headers: [HalfHeader; 2]) {
        self.file = JournalFile::Open(file);
        self.halves = headers.map(JournalHalf::new).into();
    }

    /// Replaces the pending fsyncs of several logs with one journal write, for the logs that appended only a little.
    /// Their fsync jobs (tickets) then have nothing left to do, and complete with the journal write. Only one such
    /// batch may be in flight.
    ///
    /// If the journal file does not exist, schedules its creation if this batch would have benefited and `may_create`
    /// allows it.
    pub fn absorb_tickets<'t>(
        &mut self,
        now: Monotonic,
        tickets: impl ExactSizeIterator<Item = &'t mut SyncTicket<D>>,
        may_create: impl FnOnce() -> bool,
    ) -> Option<JournalWrite<D>> {
        if self.has_hole.swap(false, Ordering::Relaxed) {
            self.end_lap();
        }

        let JournalFile::Open(file) = &self.file else {
            if matches!(self.file, JournalFile::Absent)
                && tickets.len() >= ROUND_LOGS_MIN
                && may_create()
            {
                self.file = JournalFile::Wanted;
            }
            return None;
        };

        let mut small_tickets: Vec<_> = tickets.filter(|ticket| ticket.redo.is_some()).collect();
        if small_tickets.len() >= ROUND_LOGS_MIN {
            // Also mark the tickets that will not fit. Otherwise their logs would start zero-filling just when the disk
            // is behind with a checkpoint.
            for ticket in small_tickets.iter_mut() {
                ticket.through.is_for_journal = true;
            }
        }

        if matches!(self.growth, Growth::Draining | Growth::Creating) {
            return None;
        }

        // An open lap also accepts a single log, because an fsync of that log's file would have to write all its
        // journaled bytes.
        let nth = self
            .halves
            .iter()
            .position(JournalHalf::is_open)
            .or_else(|| {
                let empty = self
                    .halves
                    .iter()
                    .position(|half| half.stage == HalfStage::Empty);
                empty.filter(|_| small_tickets.len() >= ROUND_LOGS_MIN)
            })?;
        let half = &mut self.halves[nth];
        let mut write = JournalWrite::new(
            Arc::clone(file),
            half.header,
            half.end,
            Arc::clone(&self.has_hole),
        );

        let mut is_full = false;
        for ticket in small_tickets {
            let segment = UnsyncedFile {
                file: Arc::clone(&ticket.files[0]),
                tail: ticket.tail.clone(),
            };

            let accepted = ticket
                .redo
                .take_if(|redo| half.take(redo, &segment, self.limits.files));
            match accepted {
                Some(redo) => {
                    write.push(*redo, segment);
                    ticket.files.clear();
                    ticket.through.is_for_journal = true;
                }
                None => is_full = true,
            }
        }

        // End the lap if another round of this size would not fit.
        is_full |= half.end + write.bytes() > half.header.bytes;
        if self.growth == Growth::NotNeeded && half.is_too_small(&self.limits) {
            self.growth = Growth::Draining;
            is_full = true;
        }

        half.is_urgent = is_full
            && !matches!(half.stage, HalfStage::Open(until) if until <= now + self.limits.age * 2 / 3);
        half.stage = match half.stage {
            _ if half.end == 0 => HalfStage::Empty,
            _ if is_full => HalfStage::Ended,
            HalfStage::Empty => HalfStage::Open(now + self.limits.age),
            stage => stage,
        };

        (write.logs() > 0).then_some(write)
    }

    /// Returns whether the journal holds no record of the group. If it holds any, schedules the checkpoint that removes
    /// them. Until then, the group's closed log must not get new files. Otherwise:
    /// 1. A replica is deleted and recreated, with a segment of the same name and header.
    /// 2. Replay writes the old replica's entries over the new one's.
    pub fn release(&mut self, group: GroupId) -> bool {
        let is_in_open_half = self
            .halves
            .iter()
            .any(|half| half.is_open() && half.files.contains_key(&group));
        if is_in_open_half {
            self.end_lap();
        }
        !self
            .halves
            .iter()
            .any(|half| half.files.contains_key(&group))
    }

    /// Stops adding records to the journal half that is being filled (the file has two), so that the segment files
    /// whose appends it holds are fsynced and released now. Used when their file descriptors are needed or the process
    /// is stopping.
    pub fn end_lap(&mut self) {
        for half in self.halves.iter_mut().filter(|half| half.is_open()) {
            half.stage = HalfStage::Ended;
        }
    }

    /// Returns when [`SharedJournal::tick`] must be called next.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        let deadline_of = |half: &JournalHalf<D>| match half.stage {
            HalfStage::Open(until) | HalfStage::Refused(until) => Some(until),
            HalfStage::Empty | HalfStage::Ended | HalfStage::InCheckpoint => None,
        };
        self.halves.iter().filter_map(deadline_of).min()
    }

    /// Runs the write-ahead journal's timers. If its oldest records have reached their age limit, schedules the fsync
    /// of the segments that they belong to. Also allows failed jobs to be retried.
    pub fn tick(&mut self, now: Monotonic) {
        for half in &mut self.halves {
            if matches!(half.stage, HalfStage::Open(until) | HalfStage::Refused(until) if until <= now)
            {
                half.stage = HalfStage::Ended;
            }
        }
        if matches!(self.file, JournalFile::Refused(until) if until <= now) {
            self.file = JournalFile::Absent;
        }
    }

    /// Returns the journal's next job for another thread. The job either creates the journal file, or fsyncs the
    /// segments that a full half covers (a checkpoint). Call this only while no batch of fsyncs is running.
    pub fn next_job(&mut self) -> Option<JournalJob<D>> {
        let bytes = if matches!(self.file, JournalFile::Wanted) {
            self.file = JournalFile::Creating;
            self.limits.bytes
        } else if self.growth == Growth::Draining
            && self
                .halves
                .iter()
                .all(|half| half.stage == HalfStage::Empty)
        {
            self.growth = Growth::Creating;
            self.limits.large_bytes
        } else {
            return self.next_checkpoint();
        };

        let task = JournalTask::Create {
            dir: self.dir.clone(),
            headers: HalfHeader::first(bytes, self.owner),
        };

        Some(JournalJob {
            disk: self.disk.clone(),
            task,
        })
    }

    /// Returns the next job that frees journal space by fsyncing the segments whose appends that space holds. Unlike
    /// [`SharedJournal::next_job`], it never returns a job that creates the journal file.
    pub fn next_checkpoint(&mut self) -> Option<JournalJob<D>> {
        let JournalFile::Open(file) = &self.file else {
            return None;
        };

        let half = self
            .halves
            .iter_mut()
            .find(|half| half.stage == HalfStage::Ended)?;
        half.stage = HalfStage::InCheckpoint;

        let mut segments = Vec::with_capacity(half.file_count);
        half.files.for_each_mut(|files| segments.append(files));
        let task = JournalTask::Checkpoint {
            file: Arc::clone(file),
            segments,
            next: half.header.renewed(),
            is_urgent: half.is_urgent,
        };

        Some(JournalJob {
            disk: self.disk.clone(),
            task,
        })
    }

    /// Applies the result of a job that finished at about `now`.
    ///
    /// # Errors
    /// An fsync failed. Never retry: stop the process.
    pub fn done(&mut self, now: Monotonic, done: JournalJobDone<D>) -> io::Result<()> {
        let retry_at = now + self.limits.age;
        // No checkpoint runs while a larger file is created, so `done` is the result of creating it.
        let was_growing = self.growth == Growth::Creating;
        if was_growing {
            self.growth = Growth::Tried;
        }

        match done.0? {
            JobOutcome::NotCreated if was_growing => {}
            JobOutcome::Created(file, headers) => self.begin(file, headers),
            JobOutcome::NotCreated => self.file = JournalFile::Refused(retry_at),
            JobOutcome::Renewed(header) => self.halves[header.half] = JournalHalf::new(header),
            JobOutcome::NotRenewed { half } => {
                self.halves[half].stage = HalfStage::Refused(retry_at)
            }
        }

        Ok(())
    }
}

/// Returns the path of the journal in a shard's directory.
#[must_use]
pub fn path(dir: &Path) -> PathBuf {
    dir.join("journal")
}
