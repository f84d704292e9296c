//! The journal's work for other threads: writing records, checkpointing, erasing, and creating the file.

use super::appends::Appends;
use super::lap_writer::LapWriter;
use super::layout::HalfHeader;
use super::path;
use super::replay::FILES_PER_THREAD_MIN;
use super::writes::{WriteStage, WriteTurn};
use crate::allocate::AllocationMode;
use crate::disk::{Disk, DiskFile};
use crate::sync::sync_files;
use crate::tail::UnsyncedFile;
use parking_lot::Mutex;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// One write and fsync of the shared journal, which makes the small appends of several logs durable.
pub struct JournalWrite<D: Disk> {
    pub(super) turn: WriteTurn<D::File>,
    pub(super) writer: Arc<Mutex<LapWriter>>,
    /// The offset of this write within a half of the journal file. The file has two halves, which are filled
    /// alternately.
    pub(super) at: u64,
    /// The records, each with its segment file.
    pub(super) records: Vec<(Appends, UnsyncedFile<D::File>)>,
    pub(super) is_refused: Arc<AtomicBool>,
}

impl<D: Disk> JournalWrite<D> {
    /// Returns the number of logs that this write makes durable.
    #[must_use]
    pub fn logs(&self) -> usize {
        self.records.len()
    }

    /// Writes the records without an fsync, unless that was done before.
    pub fn write(&self) {
        let WriteTurn {
            file,
            synced,
            stage,
        } = &self.turn;
        if *stage.lock() != WriteStage::Queued {
            return;
        }

        let records = self.records.iter().map(|(redo, _)| redo);
        let written = self.writer.lock().write(&**file, self.at, *synced, records);
        if written.is_ok() {
            *stage.lock() = WriteStage::Written;
        } else {
            self.is_refused.store(true, Ordering::Relaxed);
            *stage.lock() = WriteStage::Refused;
        }
    }

    /// Writes the records and fsyncs the journal. If the write fails, as it may on a full copy-on-write file system,
    /// fsyncs the segments instead.
    ///
    /// # Errors
    /// An fsync failed. Never retry: stop the process.
    pub fn run(&self) -> io::Result<()> {
        self.write();

        let is_refused = *self.turn.stage.lock() == WriteStage::Refused;
        if is_refused {
            for (_, segment) in &self.records {
                segment.write_tail()?;
                segment.file.sync_data()?;
            }
        } else {
            self.turn.file.sync_data()?;
            self.write_behind();
        }

        *self.turn.stage.lock() = WriteStage::Durable;
        Ok(())
    }

    /// Writes the tails of some segment files whose appends are durable only in the journal, and asks the kernel to
    /// start writing them to disk. Otherwise all their data would be written at once when they are fsynced to free journal space, which
    /// would delay concurrent fsyncs.
    fn write_behind(&self) {
        let is_due = |redo: &Appends| redo.at / WRITE_BEHIND_BYTES != redo.end / WRITE_BEHIND_BYTES;
        let due = self.records.iter().filter(|(redo, _)| is_due(redo));

        for (_, UnsyncedFile { file, tail }) in due.take(WRITE_BEHIND_FILES_MAX) {
            // After a failure, the checkpoint writes the tail again and reports the error.
            if tail.as_ref().is_none_or(|tail| tail.write().is_ok()) {
                file.start_write_back();
            }
        }
    }
}

/// The number of bytes by which a segment grows, while its appends are durable only in the journal, before the kernel
/// is asked again to write it to disk.
const WRITE_BEHIND_BYTES: u64 = 128 << 10;

/// The maximum number of segment files that one journal write asks the kernel to start writing to disk. It is small
/// because acknowledgements wait for these system calls.
const WRITE_BEHIND_FILES_MAX: usize = 4;

/// Journal work that blocks on the disk. Run it on any thread, and pass the result to [`super::SharedJournal::done`].
pub struct JournalJob<D: Disk> {
    pub(super) disk: D,
    pub(super) task: JournalTask<D>,
}

pub(super) enum JournalTask<D: Disk> {
    Create {
        dir: PathBuf,
        headers: [HalfHeader; 2],
        mode: AllocationMode,
    },
    Checkpoint {
        file: Arc<D::File>,
        segments: Vec<UnsyncedFile<D::File>>,
        next: HalfHeader,
        is_urgent: bool,
    },
    /// Overwrites a range of an empty half with zeros.
    Erase {
        file: Arc<D::File>,
        header: HalfHeader,
        range: Range<u64>,
    },
}

/// The result of a [`JournalJob`].
pub struct JournalJobDone<D: Disk>(pub(super) io::Result<JobOutcome<D>>);

pub(super) enum JobOutcome<D: Disk> {
    Created(Arc<D::File>, [HalfHeader; 2]),
    NotCreated,
    Renewed(HalfHeader),
    NotRenewed { half: usize },
    Erased { half: usize, is_complete: bool },
}

impl<D: Disk> JournalJob<D> {
    /// Runs the job on the calling thread.
    #[must_use]
    pub fn run(self) -> JournalJobDone<D> {
        JournalJobDone(match self.task {
            JournalTask::Create { dir, headers, mode } => {
                create_journal(&self.disk, &dir, headers, mode)
            }
            JournalTask::Checkpoint {
                file,
                segments,
                next,
                is_urgent,
            } => {
                let threads = if is_urgent { CHECKPOINT_THREADS_MAX } else { 1 };
                sync_segments(&self.disk, &segments, threads).and_then(|()| renew(&*file, next))
            }
            JournalTask::Erase {
                file,
                header,
                range,
            } => erase(&*file, header, range),
        })
    }
}

/// Writes and fsyncs a checkpoint's segment files, on up to `threads` threads.
fn sync_segments<D: Disk>(
    disk: &D,
    segments: &[UnsyncedFile<D::File>],
    threads: usize,
) -> io::Result<()> {
    let threads = if disk.can_sync_filesystem() {
        1
    } else {
        threads
    };
    let mut shares = segments.chunks(segments.len().div_ceil(threads).max(FILES_PER_THREAD_MIN));
    let first_share = shares.next().unwrap_or_default();

    thread::scope(|scope| {
        let mut workers = Vec::new();
        for share in shares {
            let work = move || sync_files(disk, share, &[]);
            let builder = thread::Builder::new().name("checkpoint".into());
            workers.push(builder.spawn_scoped(scope, work).map_err(|_| work));
        }

        let mut result = sync_files(disk, first_share, &[]);
        for worker in workers {
            let share_result = match worker {
                Ok(thread) => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
                Err(unstarted) => unstarted(),
            };
            result = result.and(share_result);
        }
        result
    })
}

/// Frees one half of the journal file by giving it the header `next`. The segment files that the half covers
/// must be durable, because the new header invalidates the half's records.
fn renew<D: Disk>(file: &D::File, next: HalfHeader) -> io::Result<JobOutcome<D>> {
    if next.write(file).is_err() {
        return Ok(JobOutcome::NotRenewed { half: next.half });
    }
    file.sync_data()?;
    Ok(JobOutcome::Renewed(next))
}

/// Makes `range` of the half with this `header` read as zeros, also after a power cut.
fn erase<D: Disk>(
    file: &D::File,
    header: HalfHeader,
    range: Range<u64>,
) -> io::Result<JobOutcome<D>> {
    let zeros = vec![0; ERASURE_BYTES];
    let mut found = vec![0; ERASURE_BYTES];
    let mut is_complete = true;

    for start in range.clone().step_by(ERASURE_BYTES) {
        let at = header.records_at() + start;
        let length = usize::try_from(range.end - start)
            .map_or(ERASURE_BYTES, |left| left.min(ERASURE_BYTES));

        // After a start, most of the range has never held a record.
        if file.read_at(&mut found[..length], at).is_ok() && found[..length] == zeros[..length] {
            continue;
        }

        is_complete &= file.write_at(&[IoSlice::new(&zeros[..length])], at).is_ok();
        file.sync_data()?;
    }

    Ok(JobOutcome::Erased {
        half: header.half,
        is_complete,
    })
}

/// Creates the journal under a temporary name and renames it once complete. If that is not possible, logs continue
/// without it.
fn create_journal<D: Disk>(
    disk: &D,
    dir: &Path,
    headers: [HalfHeader; 2],
    mode: AllocationMode,
) -> io::Result<JobOutcome<D>> {
    let temporary = temporary_path(dir);
    let len = headers[0].file_bytes();
    let refused = || {
        drop(disk.remove(&temporary));
        Ok(JobOutcome::NotCreated)
    };
    let has_space = disk
        .free_bytes(dir)
        .is_ok_and(|free| free / FREE_SPACE_DIVISOR >= len);
    if !has_space {
        return refused();
    }

    let dir_hold = disk.hold_dir(dir);
    let Ok(file) = disk.create(&temporary) else {
        return refused();
    };
    let Ok(_dir_hold) = dir_hold else {
        return refused();
    };

    match mode {
        AllocationMode::Reserved => {
            if file.reserve(0, len).is_err() {
                return refused();
            }
        }
        AllocationMode::Filled => {
            for at in (0..len).step_by(FILL_BYTES) {
                if file.allocate(at, len.min(at + FILL_BYTES as u64)).is_err() {
                    return refused();
                }
                file.sync_data()?;
            }
        }
    }

    for header in headers {
        if header.write(&*file).is_err() {
            return refused();
        }
    }
    file.sync_data()?;

    if disk.rename(&temporary, &path(dir)).is_err() {
        return refused();
    }
    disk.sync_dir(dir)?;

    // Reopen the file so that errors show its final name.
    Ok(JobOutcome::Created(
        disk.open(&path(dir)).unwrap_or(file),
        headers,
    ))
}

/// Returns the temporary path of a journal that is being created.
pub(super) fn temporary_path(dir: &Path) -> PathBuf {
    dir.join("journal.new")
}

/// The divisor that limits the journal's size to a fraction of the free disk space, so that the journal does not take
/// space that partitions need.
const FREE_SPACE_DIVISOR: u64 = 16;

/// The number of zeros written at a time when the journal is created, which bounds how long the logs' fsyncs are
/// delayed.
const FILL_BYTES: usize = 1 << 20;

/// The number of bytes that are erased with one fsync, which bounds how long the logs' fsyncs are delayed.
const ERASURE_BYTES: usize = 256 << 10;

/// The number of threads for a checkpoint that must keep up with a journal that fills quickly. Their fsyncs share
/// the disk's flushes. Other checkpoints use one thread, which delays commits less.
const CHECKPOINT_THREADS_MAX: usize = 8;
