//! What the journal has other threads do: the write of a round, a checkpoint, and making the file.

use super::layout::{LapHeader, Redo};
use super::path;
use crate::disk::{Disk, DiskFile};
use crate::sync::sync_files;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The journal's part of a sync round.
pub struct JournalWrite<D: Disk> {
    file: Arc<D::File>,
    lap: LapHeader,
    /// Where it begins in the lap.
    at: u64,
    records: Vec<Redo>,
    /// The files that have the same bytes.
    segments: Vec<Arc<D::File>>,
    is_refused: Arc<AtomicBool>,
}

impl<D: Disk> JournalWrite<D> {
    pub(super) const fn new(
        file: Arc<D::File>,
        lap: LapHeader,
        at: u64,
        is_refused: Arc<AtomicBool>,
    ) -> Self {
        Self { file, lap, at, records: Vec::new(), segments: Vec::new(), is_refused }
    }

    pub(super) fn push(&mut self, redo: Redo, segment: Arc<D::File>) {
        self.records.push(redo);
        self.segments.push(segment);
    }

    pub(super) fn bytes(&self) -> u64 {
        self.records.iter().map(Redo::record_bytes).sum()
    }

    /// How many logs it makes durable.
    #[must_use]
    pub fn logs(&self) -> usize {
        self.records.len()
    }

    /// One write and one sync. If the disk refuses the write, as a full one may that copies on write, the segments are synced instead.
    ///
    /// # Errors
    /// A failed sync. Never try again: stop the process.
    pub fn run(&self) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(usize::try_from(self.bytes()).unwrap_or_default());
        self.records.iter().for_each(|redo| redo.encode(self.lap.lap, self.at, &mut bytes));
        match self.file.write_at(&[IoSlice::new(&bytes)], self.lap.records_at() + self.at) {
            Ok(()) => self.file.sync_data().inspect(|()| self.write_behind()),
            Err(_) => {
                self.is_refused.store(true, Ordering::Relaxed);
                self.segments.iter().try_for_each(|segment| segment.sync_data())
            }
        }
    }

    /// Has the segments written bit by bit. A checkpoint that found a whole lap to write would hold up the rounds beside it.
    fn write_behind(&self) {
        let is_due = |redo: &Redo| redo.at / WRITE_BEHIND_BYTES != redo.end() / WRITE_BEHIND_BYTES;
        let due = self.records.iter().zip(&self.segments).filter(|(redo, _)| is_due(redo));
        due.take(WRITE_BEHIND_FILES_MAX).for_each(|(_, segment)| segment.expect_sync());
    }
}

/// A segment goes to the disk whenever it has grown by so much,
const WRITE_BEHIND_BYTES: u64 = 128 << 10;

/// but only so many in one round, whose acknowledgements wait until that is begun.
const WRITE_BEHIND_FILES_MAX: usize = 4;

/// Work that waits for the disk. Run it on any thread, and give what comes of it to [`super::SharedJournal::done`].
pub struct JournalJob<D: Disk> {
    pub(super) disk: D,
    pub(super) task: JournalTask<D>,
}

pub(super) enum JournalTask<D: Disk> {
    Make { dir: PathBuf, headers: [LapHeader; 2] },
    Checkpoint { file: Arc<D::File>, segments: Vec<Arc<D::File>>, next: LapHeader },
}

/// What became of a [`JournalJob`].
pub struct JournalJobDone<D: Disk>(pub(super) io::Result<JobOutcome<D>>);

pub(super) enum JobOutcome<D: Disk> {
    Made(Arc<D::File>, [LapHeader; 2]),
    NotMade,
    Renewed(LapHeader),
    NotRenewed { half: usize },
}

impl<D: Disk> JournalJob<D> {
    /// Does it.
    #[must_use]
    pub fn run(self) -> JournalJobDone<D> {
        JournalJobDone(match self.task {
            JournalTask::Make { dir, headers } => make(&self.disk, &dir, headers),
            JournalTask::Checkpoint { file, segments, next } => {
                checkpoint(&self.disk, &file, &segments, next)
            }
        })
    }
}

/// The next lap's header voids the records of this one, so it is not even written before their segments are durable.
fn checkpoint<D: Disk>(
    disk: &D,
    file: &D::File,
    segments: &[Arc<D::File>],
    next: LapHeader,
) -> io::Result<JobOutcome<D>> {
    sync_files(disk, segments, &[])?;
    if next.write(file).is_err() {
        return Ok(JobOutcome::NotRenewed { half: next.half });
    }
    file.sync_data()?;
    Ok(JobOutcome::Renewed(next))
}

/// The file gets its name once it is whole. Whatever is refused before that, logs go on without it.
fn make<D: Disk>(disk: &D, dir: &Path, headers: [LapHeader; 2]) -> io::Result<JobOutcome<D>> {
    let (aside, len) = (aside(dir), headers[0].file_bytes());
    let refused = || {
        drop(disk.remove(&aside));
        Ok(JobOutcome::NotMade)
    };
    if !disk.free_bytes(dir).is_ok_and(|free| free / FREE_TIMES >= len) {
        return refused();
    }
    let (Ok(_held), Ok(file)) = (disk.hold_dir(dir), disk.create(&aside)) else { return refused() };
    for at in (0..len).step_by(FILL_BYTES) {
        if file.allocate(at, len.min(at + FILL_BYTES as u64)).is_err() {
            return refused();
        }
        file.sync_data()?;
    }
    if headers.iter().any(|header| header.write(&*file).is_err()) {
        return refused();
    }
    file.sync_data()?;
    if disk.rename(&aside, &path(dir)).is_err() {
        return refused();
    }
    disk.sync_dir(dir)?;
    // Opened anew it has its own name in errors.
    Ok(JobOutcome::Made(disk.open(&path(dir)).unwrap_or(file), headers))
}

/// The name of a journal that is being made.
pub(super) fn aside(dir: &Path) -> PathBuf {
    dir.join("journal.new")
}

/// A journal takes no more than this part of what is free: records need the room more.
const FREE_TIMES: u64 = 16;

/// The syncs of logs wait behind so many zeros at most.
const FILL_BYTES: usize = 1 << 20;
