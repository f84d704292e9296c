//! The shared journal: one write and one sync make the small appends of many logs durable (docs/decisions/0030).
//!
//! Entries go to their segments as ever. A round puts a copy of them here, and the segments are synced later, in a *checkpoint*. The file has two
//! halves, each of which holds a *lap*: one takes records while the other's checkpoint runs. A start writes what it finds back into the segments.
//!
//! A record names a file and a place in it, and bytes there never change. So the order of records means nothing, and one that is written
//! back twice does no harm, as long as its file is the same: see [`SharedJournal::release`].
//!
//! In reading order: this, `jobs`, `layout`, `replay`, `overlay`.

mod jobs;
mod layout;
mod overlay;
mod replay;

pub use jobs::{JournalJob, JournalJobDone, JournalWrite};
pub use layout::Redo;
pub use overlay::{Overlay, OverlayFile};
pub use replay::{Replayed, mark_torn, replay, replay_and_keep, sync_logs, write_back};

use crate::disk::Disk;
use crate::sync::SyncTicket;
use jobs::{JobOutcome, JournalTask};
use layout::LapHeader;
use raftline_proto::ids::{GroupId, Incarnation};
use raftline_proto::time::Monotonic;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// More than this of one log in one round is synced where it is. Measured: the sync of one more file costs as much as writing this a second time.
pub(crate) const REDO_BYTES_MAX: u64 = 128 << 10;

/// From so many logs in a round on the journal is cheaper than their own files. One alone costs a sync either way, and is written once.
const LOGS_WORTH_A_LAP: usize = 2;

/// When a lap ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LapLimits {
    /// Its size, in a journal that is yet to be made: a multiple of 8, at most 1 GiB.
    pub bytes: u64,
    /// After its first record.
    pub age: Duration,
    /// How many segment files it may hold open. They stay so until they are synced: a closed file may forget that its write-back failed.
    pub files: usize,
}

/// One shard's, and owned by its thread: writes and jobs go to others.
pub struct SharedJournal<D: Disk> {
    disk: D,
    dir: PathBuf,
    owner: Incarnation,
    /// May change at any time.
    pub limits: LapLimits,
    file: JournalFile<D>,
    /// None without a file, else two.
    laps: Vec<Lap<D>>,
    /// The disk has refused the last round's write. Nothing is written behind such a hole: a start would take it for damage, or for the end.
    has_hole: Arc<AtomicBool>,
}

enum JournalFile<D: Disk> {
    /// No round has missed it, or not since it was refused.
    Absent,
    Wanted,
    BeingMade,
    /// It could not be made, and is not tried before then.
    Refused(Monotonic),
    Open(Arc<D::File>),
}

/// One half of the file.
struct Lap<D: Disk> {
    header: LapHeader,
    stage: LapStage,
    /// How many bytes its records take.
    end: u64,
    /// Whose records these are, and the files that they belong in.
    files: BTreeMap<GroupId, Vec<Arc<D::File>>>,
    file_count: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LapStage {
    Empty,
    /// It takes records until then. Invariant: so for one lap at most.
    Open(Monotonic),
    /// It waits for its checkpoint.
    Ended,
    InCheckpoint,
    /// The disk refused the next header, which is tried again then.
    Refused(Monotonic),
}

impl<D: Disk> Lap<D> {
    fn new(header: LapHeader) -> Self {
        Self { header, stage: LapStage::Empty, end: 0, files: BTreeMap::new(), file_count: 0 }
    }

    fn is_open(&self) -> bool {
        matches!(self.stage, LapStage::Open(_))
    }

    /// Takes a record that belongs in `file`, if it fits.
    fn take(&mut self, redo: &Redo, file: &Arc<D::File>, files_max: usize) -> bool {
        let held = self.files.get(&redo.group);
        let is_new = !held.is_some_and(|held| held.iter().any(|held| Arc::ptr_eq(held, file)));
        if self.end + redo.record_bytes() > self.header.bytes || is_new && self.file_count >= files_max {
            return false;
        }
        self.end += redo.record_bytes();
        if is_new {
            self.files.entry(redo.group).or_default().push(Arc::clone(file));
            self.file_count += 1;
        }
        true
    }
}

impl<D: Disk> SharedJournal<D> {
    /// Opens the journal in a shard's directory `dir`, after [`replay`]ing it into the logs of `data_dir`. None of the shard's logs may be open.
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
            laps: Vec::new(),
            has_hole: Arc::default(),
        };
        if let Some((file, headers)) = renewed {
            journal.begin(file, headers);
        }
        Ok((journal, replayed))
    }

    fn begin(&mut self, file: Arc<D::File>, headers: [LapHeader; 2]) {
        (self.file, self.laps) = (JournalFile::Open(file), headers.map(Lap::new).into());
    }

    /// Decides which way the tickets of a round go. Those that the journal carries have nothing left to sync: they are done when the write is.
    /// One round at a time. Without a file, one is made if the round would have been cheaper with it, and `may_make` allows it.
    pub fn carry<'t>(
        &mut self,
        now: Monotonic,
        tickets: impl ExactSizeIterator<Item = &'t mut SyncTicket<D>>,
        may_make: impl FnOnce() -> bool,
    ) -> Option<JournalWrite<D>> {
        if self.has_hole.swap(false, Ordering::Relaxed) {
            self.end_lap();
        }
        let JournalFile::Open(file) = &self.file else {
            if matches!(self.file, JournalFile::Absent) && tickets.len() >= LOGS_WORTH_A_LAP && may_make() {
                self.file = JournalFile::Wanted;
            }
            return None;
        };
        let mut small: Vec<_> = tickets.filter(|ticket| ticket.redo.is_some()).collect();
        if small.len() >= LOGS_WORTH_A_LAP {
            // Those that find no room, too. Else they would fill their files with zeros just when the disk is behind with a checkpoint.
            small.iter_mut().for_each(|ticket| ticket.through.is_for_journal = true);
        }
        // While a lap is open it takes a single log, too: the sync of its own file would have all to write that the lap has spared it.
        let half = self.laps.iter().position(Lap::is_open).or_else(|| {
            let empty = self.laps.iter().position(|lap| lap.stage == LapStage::Empty);
            empty.filter(|_| small.len() >= LOGS_WORTH_A_LAP)
        })?;
        let lap = &mut self.laps[half];
        let (mut write, mut is_full) =
            (JournalWrite::new(Arc::clone(file), lap.header, lap.end, Arc::clone(&self.has_hole)), false);
        for ticket in small {
            match ticket.redo.take_if(|redo| lap.take(redo, &ticket.files[0], self.limits.files)) {
                Some(redo) => {
                    write.push(*redo, ticket.files.remove(0));
                    ticket.through.is_for_journal = true;
                }
                None => is_full = true,
            }
        }
        // A round like this one should fit in whole.
        is_full |= lap.end + write.bytes() > lap.header.bytes;
        lap.stage = match lap.stage {
            _ if lap.end == 0 => LapStage::Empty,
            _ if is_full => LapStage::Ended,
            LapStage::Empty => LapStage::Open(now + self.limits.age),
            stage => stage,
        };
        (write.logs() > 0).then_some(write)
    }

    /// Whether no record of the group is left; if one is, its checkpoint is the next job. Until then its closed log must get no other files:
    /// 1. a replica is deleted, and begins anew with a segment of the same name and header;
    /// 2. a start writes the old replica's entries over the new one's.
    pub fn release(&mut self, group: GroupId) -> bool {
        if self.laps.iter().any(|lap| lap.is_open() && lap.files.contains_key(&group)) {
            self.end_lap();
        }
        !self.laps.iter().any(|lap| lap.files.contains_key(&group))
    }

    /// Ends the open lap now: its descriptors are needed, or the process stops.
    pub fn end_lap(&mut self) {
        self.laps.iter_mut().filter(|lap| lap.is_open()).for_each(|lap| lap.stage = LapStage::Ended);
    }

    /// When [`SharedJournal::tick`] has something to do.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        let of_lap = |lap: &Lap<D>| match lap.stage {
            LapStage::Open(until) | LapStage::Refused(until) => Some(until),
            LapStage::Empty | LapStage::Ended | LapStage::InCheckpoint => None,
        };
        self.laps.iter().filter_map(of_lap).min()
    }

    /// Time has passed.
    pub fn tick(&mut self, now: Monotonic) {
        for lap in &mut self.laps {
            if matches!(lap.stage, LapStage::Open(until) | LapStage::Refused(until) if until <= now) {
                lap.stage = LapStage::Ended;
            }
        }
        if matches!(self.file, JournalFile::Refused(until) if until <= now) {
            self.file = JournalFile::Absent;
        }
    }

    /// What is to be done on another thread: a checkpoint, or making the file. Ask only while no round is in flight.
    pub fn next_job(&mut self) -> Option<JournalJob<D>> {
        if !matches!(self.file, JournalFile::Wanted) {
            return self.next_checkpoint();
        }
        self.file = JournalFile::BeingMade;
        let task = JournalTask::Make {
            dir: self.dir.clone(),
            headers: LapHeader::first(self.limits.bytes, self.owner),
        };
        Some(JournalJob { disk: self.disk.clone(), task })
    }

    /// As [`SharedJournal::next_job`], but checkpoints alone.
    pub fn next_checkpoint(&mut self) -> Option<JournalJob<D>> {
        let JournalFile::Open(file) = &self.file else { return None };
        let lap = self.laps.iter_mut().find(|lap| lap.stage == LapStage::Ended)?;
        lap.stage = LapStage::InCheckpoint;
        let segments = lap.files.values_mut().flat_map(std::mem::take).collect();
        let task = JournalTask::Checkpoint { file: Arc::clone(file), segments, next: lap.header.renewed() };
        Some(JournalJob { disk: self.disk.clone(), task })
    }

    /// A job came back, at about `now`.
    ///
    /// # Errors
    /// A sync failed. Never try again: stop the process.
    pub fn done(&mut self, now: Monotonic, done: JournalJobDone<D>) -> io::Result<()> {
        let later = now + self.limits.age;
        match done.0? {
            JobOutcome::Made(file, headers) => self.begin(file, headers),
            JobOutcome::NotMade => self.file = JournalFile::Refused(later),
            JobOutcome::Renewed(header) => self.laps[header.half] = Lap::new(header),
            JobOutcome::NotRenewed { half } => self.laps[half].stage = LapStage::Refused(later),
        }
        Ok(())
    }
}

/// The journal in a shard's directory.
#[must_use]
pub fn path(dir: &Path) -> PathBuf {
    dir.join("journal")
}
