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
//! Reading order: this file, `appends`, `writes`, `jobs`, `lap_writer`, `layout`, `replay`, `overlay`, `residue`.

mod appends;
mod jobs;
mod lap_writer;
mod layout;
mod overlay;
mod replay;
mod residue;
mod writes;

pub(crate) use appends::{Appends, PendingAppends};
pub use jobs::{JournalJob, JournalJobDone, JournalWrite};
pub use layout::Redo;
pub use overlay::{Overlay, OverlayFile};
pub use replay::{Replayed, replay, replay_and_keep, sync_logs, write_back};

use crate::allocate::AllocationMode;
use crate::disk::Disk;
use crate::sync::SyncTicket;
use crate::tail::UnsyncedFile;
use jobs::{JobOutcome, JournalTask};
use lap_writer::LapWriter;
use layout::HalfHeader;
use parking_lot::Mutex;
use raftline_collections::GroupMap;
use raftline_proto::ids::{GroupId, Incarnation};
use raftline_proto::time::Monotonic;
use residue::Residue;
use smallvec::SmallVec;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use writes::RunningWrites;

/// The most bytes that a log may append between two fsyncs and still use the shared journal. A log that appends more
/// fsyncs its own file. In measurements, an extra fsync costs as much as writing this many bytes a second time to the
/// journal.
pub(crate) const REDO_BYTES_MAX: u64 = 128 << 10;

/// The minimum number of logs that must need an fsync at the same time before the shared journal is used. A single log
/// needs one fsync either way, and the journal would only write its data twice.
const ROUND_LOGS_MIN: usize = 2;

/// The size of one log's records at which a lap ends. Replay holds all records of a log in memory together.
const LOG_LAP_BYTES_MAX: u64 = 64 << 20;

/// The period of erasing void records, as a multiple of [`LapLimits::age`].
const ERASURE_PERIOD_LAPS: u32 = 30;

/// The limits on each of the journal file's two halves, which are filled alternately. When a limit is reached, the
/// journal switches to the other half, and the segments that the full half covers are fsynced so that it can be
/// reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LapLimits {
    /// The size of each of the two halves of a newly created journal file: a multiple of 8, at most 1 GiB.
    pub bytes: u64,
    /// The largest size of a half. A checkpoint costs one fsync per log, so the halves grow with the number of logs.
    pub large_bytes: u64,
    /// The number of segment files in one half from which the halves have twice the size of `bytes`. They double again
    /// with each doubling of the files.
    pub large_from_files: usize,
    /// How long one half of the journal file accepts records, counted from its first record.
    pub age: Duration,
    /// The maximum number of segment files that one half of the journal file may hold appends for. The limit
    /// is needed because those files stay open until they are fsynced: the kernel may forget a closed file's write
    /// error. A log's newest file is open anyway, so only a quarter of the limit applies to further files of the same
    /// logs.
    pub files: usize,
}

impl LapLimits {
    /// Returns the size of a half that suits this number of segment files.
    fn bytes_for(&self, files: usize) -> u64 {
        match (files / self.large_from_files.max(1)) as u64 {
            0 => self.bytes.min(self.large_bytes),
            steps => (2 * self.bytes * steps.next_power_of_two()).min(self.large_bytes),
        }
    }

    /// Returns how often void records are erased.
    #[must_use]
    pub fn erasure_period(&self) -> Duration {
        self.age * ERASURE_PERIOD_LAPS
    }

    /// Returns how a journal with halves of `bytes` is allocated. Zero-filling an enlarged one would take seconds.
    const fn mode_for(&self, bytes: u64) -> AllocationMode {
        if bytes > self.bytes {
            AllocationMode::Reserved
        } else {
            AllocationMode::Filled
        }
    }
}

/// The space that the journal has for the next round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalSpace {
    /// The size of the records that fit now. Zero until a [`JournalJob`] has finished.
    pub free_bytes: u64,
    /// The size of the records that fit into an empty half.
    pub lap_bytes: u64,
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
    writes: RunningWrites<D::File>,
    /// The number of logs that a round needs in order to create the journal or start a lap.
    round_logs_min: usize,
}

/// The progress of replacing the journal file with one whose halves have the given size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Growth {
    NotNeeded,
    /// The old file accepts no records, and waits for its checkpoints.
    Draining(u64),
    Creating(u64),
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
    files: GroupMap<LogFiles<D::File>>,
    file_count: usize,
    /// The largest total size of one log's records.
    log_bytes_max: u64,
    writer: Arc<Mutex<LapWriter>>,
    /// Whether the half filled up so quickly that the other one may be full before a slow checkpoint has finished.
    is_urgent: bool,
    residue: Residue,
}

/// One log's segment files with records in a half, and the size of those records.
struct LogFiles<F> {
    files: SmallVec<UnsyncedFile<F>, 1>,
    bytes: u64,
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
    /// This half is empty, but waits for its void records to be erased.
    Stale,
    InErasure,
}

impl<D: Disk> JournalHalf<D> {
    fn new(header: HalfHeader, limits: &LapLimits, residue: Residue) -> Self {
        let writer = LapWriter::new(header, limits.mode_for(header.bytes));

        Self {
            header,
            stage: HalfStage::Empty,
            end: 0,
            files: GroupMap::default(),
            file_count: 0,
            log_bytes_max: 0,
            writer: Arc::new(Mutex::new(writer)),
            is_urgent: false,
            residue,
        }
    }

    fn is_open(&self) -> bool {
        matches!(self.stage, HalfStage::Open(_))
    }

    /// Moves the ticket's appends and its file into a record, and reserves the record's space in this half. Returns
    /// `None`, and leaves the ticket unchanged, if the record does not fit.
    fn take(
        &mut self,
        ticket: &mut SyncTicket<D>,
        files_max: usize,
    ) -> Option<(Appends, UnsyncedFile<D::File>)> {
        let redo = ticket.redo.as_ref()?;
        let file = ticket.files.first()?;
        let bytes = redo.record_bytes();
        if self.end + bytes > self.header.bytes {
            return None;
        }

        let may_add_log = self.file_count < files_max;
        let may_add_file =
            may_add_log && self.file_count - self.files.len() < files_max.div_ceil(4);
        let log = match self.files.get_mut(&redo.group) {
            Some(log) => log,
            None if may_add_log => self.files.get_or_insert_with(redo.group, || LogFiles {
                files: SmallVec::new(),
                bytes: 0,
            }),
            None => return None,
        };

        match log.files.last_mut() {
            Some(last) if Arc::ptr_eq(&last.file, file) => {
                // A log replaces its tail only when that is empty.
                if last.tail.as_ref().map(Arc::as_ptr) != ticket.tail.as_ref().map(Arc::as_ptr) {
                    last.tail.clone_from(&ticket.tail);
                }
            }
            Some(_) if !may_add_file => return None,
            Some(_) | None => {
                log.files.push(UnsyncedFile {
                    file: Arc::clone(file),
                    tail: ticket.tail.clone(),
                });
                self.file_count += 1;
            }
        }

        log.bytes += bytes;
        self.log_bytes_max = self.log_bytes_max.max(log.bytes);
        self.end += bytes;

        ticket.through.is_for_journal = true;
        let segment = UnsyncedFile {
            file: ticket.files.pop()?,
            tail: ticket.tail.take(),
        };
        Some((ticket.redo.take()?, segment))
    }

    /// Returns a larger size for the halves, if many logs write much.
    fn wanted_bytes(&self, limits: &LapLimits) -> Option<u64> {
        let bytes = limits.bytes_for(self.file_count);
        (bytes > self.header.bytes && self.end >= self.header.bytes / 8).then_some(bytes)
    }

    /// Ends the lap because it is full. The checkpoint is urgent unless the lap took two thirds of its time.
    fn end_full(&mut self, now: Monotonic, limits: &LapLimits) {
        self.is_urgent =
            !matches!(self.stage, HalfStage::Open(until) if until <= now + limits.age / 3);
        self.stage = HalfStage::Ended;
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
            writes: RunningWrites::new(None),
            round_logs_min: ROUND_LOGS_MIN,
        };

        if let Some((file, headers)) = renewed {
            journal.begin(file, headers, Residue::unknown(headers[0].bytes));
        }
        Ok((journal, replayed))
    }

    fn begin(&mut self, file: Arc<D::File>, headers: [HalfHeader; 2], residue: Residue) {
        self.writes = RunningWrites::new(Some(Arc::clone(&file)));
        self.file = JournalFile::Open(file);
        self.halves = headers
            .map(|header| JournalHalf::new(header, &self.limits, residue))
            .into();
    }

    /// Returns the space for the next round, or `None` if the journal has no space and no job will provide any soon.
    #[must_use]
    pub fn space(&self) -> Option<JournalSpace> {
        let lap_bytes = self.halves.first()?.header.bytes;
        let is_refused = |half: &JournalHalf<D>| matches!(half.stage, HalfStage::Refused(_));
        let free_bytes = match self.next_half() {
            Some(nth) => lap_bytes - self.halves[nth].end,
            None if self.halves.iter().any(is_refused) => return None,
            None => 0,
        };

        Some(JournalSpace {
            free_bytes,
            lap_bytes,
        })
    }

    /// Returns the number of the half that would accept records now.
    fn next_half(&self) -> Option<usize> {
        if self.growth != Growth::NotNeeded {
            return None;
        }

        let open = self.halves.iter().position(JournalHalf::is_open);
        open.or_else(|| {
            self.halves
                .iter()
                .position(|half| half.stage == HalfStage::Empty)
        })
    }

    /// Ends the open lap, if there is one, because it lacks the space for waiting records.
    pub fn end_full_lap(&mut self, now: Monotonic) {
        for half in self.halves.iter_mut().filter(|half| half.is_open()) {
            half.end_full(now, &self.limits);
        }
    }

    /// Sets whether the caller starts writes while earlier ones are running. The journal then serves a single log too,
    /// because the fsyncs of a segment cannot overlap.
    pub const fn set_overlapping(&mut self, is_overlapping: bool) {
        self.round_logs_min = if is_overlapping { 1 } else { ROUND_LOGS_MIN };
    }

    /// Returns whether the running writes allow another one now.
    pub fn prepare_write(&mut self) -> bool {
        self.writes.prepare(&self.disk, &self.dir)
    }

    /// Replaces the pending fsyncs of several logs with one journal write, for the logs that appended only a little.
    /// Their fsync jobs (tickets) then have nothing left to do, and complete with the journal write. If several
    /// writes are in flight, confirm their tickets in the order in which the writes began.
    ///
    /// If the journal file does not exist, schedules its creation if this batch would have benefited.
    pub fn absorb_tickets<'t>(
        &mut self,
        now: Monotonic,
        tickets: impl ExactSizeIterator<Item = &'t mut SyncTicket<D>>,
    ) -> Option<JournalWrite<D>> {
        // This comes first, because a failure of the previous write is known only once that write has ended.
        if !self.prepare_write() {
            return None;
        }
        if self.has_hole.swap(false, Ordering::Relaxed) {
            self.end_lap();
        }

        if !matches!(self.file, JournalFile::Open(_)) {
            if matches!(self.file, JournalFile::Absent) && tickets.len() >= self.round_logs_min {
                self.file = JournalFile::Wanted;
            }
            return None;
        }

        let mut small_tickets = SmallVec::<_, 16>::with_capacity(tickets.len());
        small_tickets.extend(tickets.filter(|ticket| ticket.redo.is_some()));
        if small_tickets.len() >= self.round_logs_min {
            // Also mark the tickets that will not fit. Otherwise their logs would start zero-filling just when the disk
            // is behind with a checkpoint.
            for ticket in small_tickets.iter_mut() {
                ticket.through.is_for_journal = true;
            }
        }

        // An open lap also accepts a single log, because an fsync of that log's file would have to write all its
        // journaled bytes.
        let nth = self.next_half()?;
        let half = &mut self.halves[nth];
        if !half.is_open() && small_tickets.len() < self.round_logs_min {
            return None;
        }

        let at = half.end;
        let mut records = Vec::with_capacity(small_tickets.len());
        let mut is_full = false;
        for ticket in small_tickets {
            match half.take(ticket, self.limits.files) {
                Some(record) => records.push(record),
                None => is_full = true,
            }
        }
        if half.end == 0 {
            return None;
        }

        // End the lap if another round of this size would not fit.
        is_full |= half.end + (half.end - at) > half.header.bytes;
        is_full |= half.log_bytes_max >= LOG_LAP_BYTES_MAX;
        if let Some(bytes) = half.wanted_bytes(&self.limits) {
            self.growth = Growth::Draining(bytes);
            half.stage = HalfStage::Ended;
            half.is_urgent = true;
        } else if is_full {
            half.end_full(now, &self.limits);
        } else if !half.is_open() {
            half.stage = HalfStage::Open(now + self.limits.age);
        }

        (!records.is_empty()).then(|| JournalWrite {
            turn: self.writes.begin(nth, at),
            writer: Arc::clone(&half.writer),
            at,
            records,
            is_refused: Arc::clone(&self.has_hole),
        })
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
        let may_erase = self.may_erase();
        let deadline_of = |half: &JournalHalf<D>| match half.stage {
            HalfStage::Open(until) | HalfStage::Refused(until) => Some(until),
            HalfStage::Empty => half.residue.deadline().filter(|_| may_erase),
            HalfStage::Ended
            | HalfStage::InCheckpoint
            | HalfStage::Stale
            | HalfStage::InErasure => None,
        };
        self.halves.iter().filter_map(deadline_of).min()
    }

    /// Returns whether an empty half may be erased now. The other half must remain free for records.
    fn may_erase(&self) -> bool {
        self.halves
            .iter()
            .all(|half| half.stage == HalfStage::Empty || half.is_open())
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

        self.tick_erasures(now);
    }

    fn tick_erasures(&mut self, now: Monotonic) {
        let period = self.limits.erasure_period();

        for nth in 0..self.halves.len() {
            let may_erase = self.may_erase();
            let half = &mut self.halves[nth];
            let is_due = half.residue.deadline().is_some_and(|at| at <= now);

            if is_due && may_erase && half.stage == HalfStage::Empty {
                if half.residue.stale_range().is_empty() {
                    half.residue.end_period(true);
                } else {
                    half.stage = HalfStage::Stale;
                }
            }
            half.residue.schedule(now, period);
        }
    }

    /// Returns the journal's next job for another thread. The job creates the journal file, fsyncs the segments that a
    /// full half covers (a checkpoint), or erases void records. Run it only after the journal writes that are
    /// in flight now.
    pub fn next_job(&mut self) -> Option<JournalJob<D>> {
        let bytes = if matches!(self.file, JournalFile::Wanted) {
            self.file = JournalFile::Creating;
            self.limits.bytes
        } else if let Growth::Draining(bytes) = self.growth
            && self
                .halves
                .iter()
                .all(|half| half.stage == HalfStage::Empty)
        {
            self.growth = Growth::Creating(bytes);
            bytes
        } else {
            return self.next_checkpoint().or_else(|| self.next_erasure());
        };

        let task = JournalTask::Create {
            dir: self.dir.clone(),
            headers: HalfHeader::first(bytes, self.owner),
            mode: self.limits.mode_for(bytes),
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
        half.files
            .for_each_mut(|log| segments.extend(log.files.drain(..)));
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

    fn next_erasure(&mut self) -> Option<JournalJob<D>> {
        let JournalFile::Open(file) = &self.file else {
            return None;
        };

        let half = self
            .halves
            .iter_mut()
            .find(|half| half.stage == HalfStage::Stale)?;
        half.stage = HalfStage::InErasure;

        let task = JournalTask::Erase {
            file: Arc::clone(file),
            header: half.header,
            range: half.residue.stale_range(),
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
        match done.0? {
            JobOutcome::Created(file, headers) => {
                self.growth = Growth::NotNeeded;
                self.begin(file, headers, Residue::default());
            }
            JobOutcome::NotCreated => match self.growth {
                Growth::Creating(bytes) => self.limit_growth(bytes / 2),
                Growth::NotNeeded | Growth::Draining(_) => {
                    self.file = JournalFile::Refused(retry_at)
                }
            },
            JobOutcome::Renewed(header) => {
                let half = &mut self.halves[header.half];
                half.residue.note_lap(half.end);
                *half = JournalHalf::new(header, &self.limits, half.residue);
            }
            JobOutcome::Erased { half, is_complete } => {
                self.halves[half].residue.end_period(is_complete);
                self.halves[half].stage = HalfStage::Empty;
            }
            JobOutcome::NotRenewed { half } => {
                self.halves[half].stage = HalfStage::Refused(retry_at)
            }
        }

        self.tick_erasures(now);
        Ok(())
    }

    /// Tries halves of `bytes` after larger ones could not be created. The limit stays until the process ends.
    fn limit_growth(&mut self, bytes: u64) {
        let bytes = bytes.next_multiple_of(8);
        let is_larger = self.halves.iter().all(|half| half.header.bytes < bytes);

        self.limits.large_bytes = bytes;
        self.growth = if is_larger {
            Growth::Draining(bytes)
        } else {
            Growth::NotNeeded
        };
    }
}

/// Returns the path of the journal in a shard's directory.
#[must_use]
pub fn path(dir: &Path) -> PathBuf {
    dir.join("journal")
}
