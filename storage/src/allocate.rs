//! Preallocates disk space on a background thread: at the end of the active segment, and in the next segment's file.
//! Both may block on the file system's journal.
//!
//! The filler (the thread that writes zeros) and the log share a file offset, the mark, under a lock. The filler
//! advances the mark chunk by chunk, and the log may stop the filler at any point. The filler writes only above the
//! mark and the log only below it, so zeros never overwrite entries.

use crate::disk::{Disk, DiskFile};
use parking_lot::Mutex;
use raftline_proto::limits::MESSAGE_BYTES_MAX;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// A preallocation job. Run it on any thread, then return it with [`crate::Log::allocated`].
pub struct Allocation<D: Disk> {
    pub(crate) work: AllocationWork<D>,
    sync_failed: AtomicBool,
}

/// The space that an allocation job provides.
pub(crate) enum AllocationWork<D: Disk> {
    /// Extends a segment file ahead of the writes.
    Grow {
        file: Arc<D::File>,
        progress: Arc<FillProgress>,
        mode: AllocationMode,
    },
    /// Creates the next segment's file in advance, containing only zeros.
    CreateBlank {
        disk: D,
        path: PathBuf,
        blank: BlankFile,
        mode: AllocationMode,
    },
    /// Extends a segment file to `up_to` for entries that are waiting for space. If a background job is preallocating
    /// the same file by writing zeros, that job continues after the new end.
    Reserve {
        file: Arc<D::File>,
        progress: Arc<FillProgress>,
        up_to: u64,
    },
    /// Extends the next segment's preallocated file, for entries that are waiting for space.
    GrowBlank {
        file: Arc<D::File>,
        blank: BlankFile,
        bytes: u64,
    },
}

/// How disk space is preallocated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AllocationMode {
    /// The space is filled with zeros and fsynced, which makes later fsyncs of small writes faster.
    Filled,
    /// The space is only reserved with `fallocate`, so that large writes do not write each byte twice.
    Reserved,
}

/// A preallocated segment file that contains only zeros.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlankFile {
    pub(crate) sequence: u64,
    pub(crate) bytes: u64,
}

/// The preallocation state of one segment, shared by the log and the background thread that fills the file with zeros.
pub(crate) struct FillProgress {
    pub(crate) sequence: u64,
    mark: Mutex<FillMark>,
    /// A copy of the file's allocated length, [`FillMark::filled`], that can be read without the lock.
    filled_hint: AtomicU64,
    /// Set once the log will not write to this segment file again, so that preallocating more of it is pointless.
    abandoned: AtomicBool,
}

struct FillMark {
    /// The file is allocated up to this byte.
    filled: u64,
    /// The file offset up to which a background job is preallocating the segment file by writing zeros.
    up_to: u64,
    /// Set once the log allocates space in this file itself. No background job allocates after that.
    stopped: bool,
}

/// The number of zero bytes that preallocation writes and fsyncs at a time. This bounds how long it can delay an fsync
/// of entries in the same file.
const CHUNK_BYTES: u64 = 512 << 10;

/// The smallest amount by which a segment file is extended. It is also the size of an idle partition's file.
pub(crate) const STEP_BYTES_MIN: u64 = 16 << 10;
/// The largest amount by which a segment file is extended at once.
pub(crate) const STEP_BYTES_MAX: u64 = 4 << 20;
/// The maximum size of a preallocated next segment: enough for the entries of one message, plus one growth step.
pub(crate) const BLANK_BYTES_MAX: u64 = MESSAGE_BYTES_MAX as u64 + STEP_BYTES_MAX;

impl<D: Disk> Allocation<D> {
    pub(crate) const fn new(work: AllocationWork<D>) -> Self {
        Self {
            work,
            sync_failed: AtomicBool::new(false),
        }
    }

    /// Allocates the space. Zeros at the end of a segment are fsynced, so that the next fsync of entries need not write
    /// them.
    ///
    /// # Errors
    /// Any I/O error, including `StorageFull`. The space allocated so far remains usable.
    pub fn run(&self) -> io::Result<()> {
        match &self.work {
            AllocationWork::CreateBlank {
                disk,
                path,
                blank,
                mode,
            } => create_blank_file(disk, path, blank.bytes, *mode).map(drop),
            AllocationWork::Grow {
                file,
                progress,
                mode: AllocationMode::Reserved,
            } => progress
                .fill_chunk(u64::MAX, |from, up_to| file.reserve(from, up_to))
                .map(drop),
            AllocationWork::Grow {
                file,
                progress,
                mode: AllocationMode::Filled,
            } => {
                while progress.fill_chunk(CHUNK_BYTES, |from, up_to| file.allocate(from, up_to))? {
                    if let Err(error) = file.sync_data() {
                        self.sync_failed.store(true, Ordering::Relaxed);
                        return Err(error);
                    }
                }
                Ok(())
            }
            AllocationWork::Reserve {
                file,
                progress,
                up_to,
                ..
            } => progress.reserve_through(*up_to, |from, up_to| file.reserve(from, up_to)),
            AllocationWork::GrowBlank { file, blank, bytes } => file.reserve(blank.bytes, *bytes),
        }
    }

    /// Returns whether this is slow background work that no write is waiting for.
    #[must_use]
    pub const fn can_wait(&self) -> bool {
        matches!(
            &self.work,
            AllocationWork::Grow {
                mode: AllocationMode::Filled,
                ..
            }
        )
    }

    /// Returns whether entries are waiting for this allocation.
    #[must_use]
    pub const fn is_awaited(&self) -> bool {
        matches!(
            &self.work,
            AllocationWork::Reserve { .. } | AllocationWork::GrowBlank { .. }
        )
    }

    /// Returns whether an fsync failed during this preallocation. That failure may also have lost entries in the same
    /// file, so the caller must stop the process.
    #[must_use]
    pub fn sync_failed(&self) -> bool {
        self.sync_failed.load(Ordering::Relaxed)
    }
}

impl FillProgress {
    pub(crate) fn new(sequence: u64, from: u64, up_to: u64) -> Arc<Self> {
        let mark = FillMark {
            filled: from,
            up_to,
            stopped: false,
        };

        Arc::new(Self {
            sequence,
            mark: Mutex::new(mark),
            filled_hint: AtomicU64::new(from),
            abandoned: AtomicBool::new(false),
        })
    }

    /// Returns a lower bound on the allocated length, without blocking.
    pub(crate) fn filled_hint(&self) -> u64 {
        self.filled_hint.load(Ordering::Acquire)
    }

    /// Returns the file's allocated length, after waiting for any write of zeros that is in progress.
    pub(crate) fn filled(&self) -> u64 {
        self.mark.lock().filled
    }

    /// Tells the background job that preallocates this file with zeros to stop, because the log will not write to the
    /// file again. Does not block.
    pub(crate) fn abandon(&self) {
        self.abandoned.store(true, Ordering::Relaxed);
    }

    /// Stops the background job that preallocates this file with zeros, after its current write. Returns the allocated
    /// length.
    pub(crate) fn stop(&self) -> u64 {
        let mut mark = self.mark.lock();
        mark.up_to = mark.filled;
        mark.stopped = true;
        mark.filled
    }

    /// Preallocates the file's next chunk by calling `fill`, under the lock that keeps the log from writing there.
    /// Returns `false` when nothing is left to preallocate.
    fn fill_chunk(
        &self,
        bytes_max: u64,
        fill: impl FnOnce(u64, u64) -> io::Result<()>,
    ) -> io::Result<bool> {
        let mut mark = self.mark.lock();
        if mark.filled >= mark.up_to || self.abandoned.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let chunk_end = mark.up_to.min(mark.filled.saturating_add(bytes_max));
        fill(mark.filled, chunk_end)?;
        self.fill_to(&mut mark, chunk_end);
        Ok(true)
    }

    /// Reserves disk space up to `up_to` immediately, without waiting for the background job that preallocates this
    /// file with zeros.
    fn reserve_through(
        &self,
        up_to: u64,
        reserve: impl FnOnce(u64, u64) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut mark = self.mark.lock();
        if !mark.stopped && !self.abandoned.load(Ordering::Relaxed) && mark.filled < up_to {
            reserve(mark.filled, up_to)?;
            mark.up_to = mark.up_to.max(up_to);
            self.fill_to(&mut mark, up_to);
        }
        Ok(())
    }

    fn fill_to(&self, mark: &mut FillMark, filled: u64) {
        mark.filled = filled;
        self.filled_hint.store(filled, Ordering::Release);
    }
}

/// Creates a segment file of `bytes` zeros, and removes it again on failure.
pub(crate) fn create_blank_file<D: Disk>(
    disk: &D,
    path: &Path,
    bytes: u64,
    mode: AllocationMode,
) -> io::Result<Arc<D::File>> {
    let file = disk.create(path)?;
    let result = match mode {
        AllocationMode::Filled => file.allocate(0, bytes),
        AllocationMode::Reserved => file.reserve(0, bytes),
    };
    if let Err(error) = result {
        // Best effort: recovery ignores and removes a segment without a header.
        let _ = disk.remove(path);
        return Err(error);
    }

    Ok(file)
}

/// Returns the next length for a file of `allocated` bytes that must hold `needed`. The length doubles, in steps of at
/// most [`STEP_BYTES_MAX`] and in whole pages. It exceeds `cap` only if `needed` does.
pub(crate) fn next_length(allocated: u64, needed: u64, cap: u64) -> u64 {
    let step = allocated.clamp(STEP_BYTES_MIN, STEP_BYTES_MAX);
    let length = if allocated == 0 {
        STEP_BYTES_MIN
    } else {
        allocated + step
    };
    whole_pages(length.min(cap).max(needed))
}

/// Rounds up to 4 KiB.
pub(crate) fn whole_pages(bytes: u64) -> u64 {
    bytes.div_ceil(4096) * 4096
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_grow_in_doubling_steps_up_to_the_segment_size() {
        let mut lengths = vec![next_length(0, 64, 16 << 20)];
        while *lengths.last().unwrap() < 16 << 20 {
            lengths.push(next_length(*lengths.last().unwrap(), 0, 16 << 20));
        }

        let kib: Vec<u64> = lengths.iter().map(|length| length >> 10).collect();
        assert_eq!(
            kib,
            [
                16, 32, 64, 128, 256, 512, 1024, 2048, 4096, 8192, 12288, 16384
            ]
        );
        assert_eq!(next_length(0, 64, 4096), 4096);
        assert_eq!(next_length(4096, 70_001, 4096), 73_728);
    }

    #[test]
    fn stopped_filler_allocates_nothing_more() {
        let progress = FillProgress::new(1, 0, 3 * CHUNK_BYTES);
        assert!(progress.fill_chunk(CHUNK_BYTES, |_, _| Ok(())).unwrap());
        assert_eq!(progress.stop(), CHUNK_BYTES);
        assert!(
            !progress
                .fill_chunk(CHUNK_BYTES, |_, _| panic!("filled after the stop"))
                .unwrap()
        );

        progress
            .reserve_through(4 * CHUNK_BYTES, |_, _| {
                panic!("reserved space after the stop")
            })
            .unwrap();
        assert_eq!(
            (progress.filled(), progress.filled_hint()),
            (CHUNK_BYTES, CHUNK_BYTES)
        );
    }

    #[test]
    fn filler_resumes_after_space_reserved_ahead_of_it() {
        let progress = FillProgress::new(1, 0, 3 * CHUNK_BYTES);
        let made = std::cell::RefCell::new(Vec::new());
        let make = |from: u64, up_to: u64| {
            made.borrow_mut()
                .push((from / CHUNK_BYTES, up_to / CHUNK_BYTES));
            Ok(())
        };
        assert!(progress.fill_chunk(CHUNK_BYTES, make).unwrap());

        progress.reserve_through(2 * CHUNK_BYTES, make).unwrap();
        progress.reserve_through(2 * CHUNK_BYTES, make).unwrap();
        while progress.fill_chunk(CHUNK_BYTES, make).unwrap() {}
        progress.reserve_through(5 * CHUNK_BYTES, make).unwrap();
        assert!(!progress.fill_chunk(CHUNK_BYTES, make).unwrap());
        assert_eq!(*made.borrow(), [(0, 1), (1, 2), (2, 3), (3, 5)]);
    }
}
