//! Log compaction, which keeps only the last record of each key up to a compaction point (docs/decisions/0007).
//!
//! [`Log::compaction`] creates a job for the sealed segments up to that point. [`Compaction::run`] rewrites them into
//! temporary files on any thread. [`Log::install_all`] installs those files in place of the old segments. A large job
//! takes several such steps, oldest segments first, so that it needs disk space for only one step.
//!
//! Reading order: this file, `install`, `job`, `survey` (the scans before the rewrite), `superseded`, `keys`, `spill`,
//! `filter` (the decision for each entry), `space` (the disk space for outputs), `compacted_file` (the output files).

mod compacted_file;
mod filter;
mod install;
mod job;
mod keys;
mod space;
mod spill;
mod superseded;
mod survey;

pub use install::SegmentInstall;

use crate::disk::Disk;
use crate::error::{AppendError, CompactionError, Damage};
use crate::files::OpenFiles;
use crate::log::{Log, LogOptions};
use crate::segment::{Segment, SegmentHeader};
use crate::segment_times::SegmentTimes;
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_proto::ids::{Index, Offset, Position};
use raftline_proto::record_time::age_origin;
use raftline_proto::time::Timestamp;
use raftline_proto::transactions::AbortedRange;
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

/// The parameters of one compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionRule {
    /// The index of the last entry to compact. Up to and including this entry, only the last record of each key is
    /// kept.
    pub through: Index,
    /// Tombstones below this offset are also removed. Must not be lower than in an earlier compaction.
    pub tombstones_before: Offset,
    /// The memory limit of the table that holds each record key's last offset. If the keys do not fit, their
    /// hashes are written to a temporary file.
    pub memory_bytes_max: u64,
}

/// The sizes and bounds of a log's compacted (clean) and uncompacted (dirty) parts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionExtent {
    /// The entry through which the log was last compacted, or 0 if it never was or the compacted part has been deleted.
    pub clean_through: Index,
    /// The offset below which the last compaction removed tombstones.
    pub tombstones_before: Offset,
    /// The size of the entries in the compacted part.
    pub clean_bytes: u64,
    /// The size of the entries that are not compacted yet.
    pub dirty_bytes: u64,
    /// The maximum timestamp of the first uncompacted batch. `None` if it is unknown or there is no such batch.
    pub dirty_since: Option<Timestamp>,
}

/// A job that rewrites segments. Run it on any thread, then pass the result to [`Log::install_all`]. Dropping the job or its
/// result removes its temporary files.
pub struct Compaction<D: Disk> {
    files: Arc<TempFiles<D>>,
    options: LogOptions,
    rule: CompactionRule,
    /// The entry through which the previous compaction ran, and the offset below which it removed tombstones.
    before: (Index, Offset),
    /// The segments to rewrite, in log order.
    pieces: Vec<InputSegment>,
    aborted: Box<[AbortedRange]>,
    cancelled: Arc<AtomicBool>,
    /// The disk space that the broker keeps free.
    reserve_bytes: u64,
    /// The results of the job's earlier steps. `None` before the first one.
    progress: Option<Box<job::Progress>>,
}

/// The result of one step of a compaction job: complete, fsynced segments under temporary names.
pub struct Compacted<D: Disk> {
    files: Arc<TempFiles<D>>,
    /// The output segments and their temporary paths, in log order.
    pieces: VecDeque<(OutputSegment, PathBuf)>,
    rest: Option<Compaction<D>>,
}

impl<D: Disk> Compacted<D> {
    /// Takes the job's next step, if it has one and all outputs of this step are installed.
    pub fn take_rest(&mut self) -> Option<Compaction<D>> {
        self.rest.take_if(|_| self.pieces.is_empty())
    }

    /// Returns whether the job has no further step.
    #[must_use]
    pub const fn is_last(&self) -> bool {
        self.rest.is_none()
    }

    /// Returns the files that were not installed, which the caller must remove. Dropping `self` would remove them
    /// immediately.
    #[must_use]
    pub fn into_files(self) -> Vec<PathBuf> {
        std::mem::take(&mut *self.files.paths.lock())
    }
}

/// A segment file that a compaction reads.
struct InputSegment {
    header: SegmentHeader,
    /// The encoded Raft membership that follows the segment's header, if any.
    membership: Option<Bytes>,
    file: PathBuf,
    up_to: Index,
    end: u64,
    next_offset: Offset,
    end_position: Position,
    time_first: Option<Timestamp>,
    time_max: Option<Timestamp>,
    times: SegmentTimes,
}

/// The bounds of an input segment when the compaction began. The compacted file may replace the segment only if these
/// bounds have not changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Replaced {
    sequence: u64,
    up_to: Index,
    end: u64,
}

/// An output segment, with the segments that it replaces.
struct OutputSegment {
    segment: Segment,
    replaced: Vec<Replaced>,
}

/// The temporary files of a job, which are removed on drop.
pub(crate) struct TempFiles<D: Disk> {
    pub(crate) disk: D,
    dir: PathBuf,
    paths: Mutex<Vec<PathBuf>>,
}

impl<D: Disk> Log<D> {
    /// Creates a job that compacts the log by `rule`. If the rule covers entries of the active segment, that segment is
    /// sealed first. Returns `None` without doing any work if the log is already compacted that far.
    ///
    /// # Errors
    /// [`CompactionError::NotDurable`], [`CompactionError::Running`], or [`CompactionError::Io`] if the active segment
    /// could not be sealed.
    pub fn compaction(
        &mut self,
        rule: CompactionRule,
    ) -> Result<Option<Compaction<D>>, CompactionError> {
        let before = self.clean();
        let is_clean = (rule.through, rule.tombstones_before) <= before;
        if is_clean || rule.through <= self.start.0.index {
            return Ok(None);
        }

        if rule.through > self.durability.last.index {
            return Err(CompactionError::NotDurable {
                through: rule.through,
                durable: self.durability.last,
            });
        }

        if self.compacting.strong_count() > 0 {
            return Err(CompactionError::Running);
        }

        self.seal(rule.through)
            .map_err(|error| CompactionError::Io {
                file: self.files.dir.clone(),
                source: error.source,
            })?;

        let Some(last) = self.segment_of(rule.through) else {
            return Ok(None);
        };

        let files = Arc::new(TempFiles {
            disk: self.files.disk.clone(),
            dir: self.files.dir.clone(),
            paths: Mutex::new(Vec::new()),
        });
        self.compacting = Arc::downgrade(&files);

        let input_of = |segment: &Segment| {
            let membership = self.memberships.before(segment.base_index()).cloned();
            InputSegment::of(
                segment,
                membership,
                self.files.path(segment.header.sequence),
            )
        };

        Ok(Some(Compaction {
            files,
            options: self.options,
            rule,
            before,
            pieces: self.segments[..=last].iter().map(input_of).collect(),
            aborted: Box::default(),
            cancelled: Arc::new(AtomicBool::new(false)),
            reserve_bytes: 0,
            progress: None,
        }))
    }

    /// Returns how much of the log is compacted. The result survives a restart.
    #[must_use]
    pub fn compaction_extent(&self) -> CompactionExtent {
        let (clean_through, tombstones_before) = self.clean();
        let mut extent = CompactionExtent {
            clean_through,
            tombstones_before,
            ..CompactionExtent::default()
        };

        for segment in &self.segments {
            let bytes = segment.end - segment.header.entries_at();
            let clean_bytes = if segment.up_to <= clean_through.next() {
                bytes
            } else if segment.base_index() > clean_through {
                0
            } else {
                segment
                    .dirty
                    .at
                    .saturating_sub(segment.header.entries_at())
                    .min(bytes)
            };

            extent.clean_bytes += clean_bytes;
            extent.dirty_bytes += bytes - clean_bytes;
            if segment.up_to > clean_through.next() && extent.dirty_since.is_none() {
                let time = segment
                    .dirty
                    .time
                    .map(|(_, time)| age_origin(time, segment.times.last_arrival));
                let is_compacted = segment.header.compacted.is_some();
                extent.dirty_since = if is_compacted {
                    time
                } else {
                    segment.first_age_origin()
                };
            }
        }

        extent
    }

    /// Returns the entry through which the log is compacted. Only committed entries are compacted.
    #[must_use]
    pub fn compacted_through(&self) -> Index {
        self.clean().0
    }

    /// Returns the entry through which the log is compacted, and the offset below which its tombstones were removed.
    pub(crate) fn clean(&self) -> (Index, Offset) {
        let ranges = self
            .segments
            .iter()
            .filter_map(|segment| segment.header.compacted);
        ranges
            .map(|range| (range.clean_through, range.tombstones_before))
            .max()
            .unwrap_or_default()
    }

    /// Starts a new segment if the last one holds entries at or below `through`, because compaction rewrites only
    /// sealed segments.
    fn seal(&mut self, through: Index) -> Result<(), AppendError> {
        let reaches_active = self
            .segments
            .last()
            .is_some_and(|active| active.base_index() <= through);
        if !reaches_active {
            return Ok(());
        }

        self.open_segment(self.segments.len(), self.last(), self.next_offset())
            .map_err(|source| AppendError {
                last: self.last(),
                source,
            })
    }
}

impl<D: Disk> Compaction<D> {
    /// Sets the aborted transactions, whose records the job removes. Any other transaction with a batch in the
    /// compacted range must be committed.
    #[must_use]
    pub fn with_aborted(self, aborted: Box<[AbortedRange]>) -> Self {
        Self { aborted, ..self }
    }

    /// Sets the disk space that the job leaves free. If the disk is already about that full, the job may use half of it.
    #[must_use]
    pub fn with_reserve(self, reserve_bytes: u64) -> Self {
        Self {
            reserve_bytes,
            ..self
        }
    }

    /// Returns a flag that cancels the job at its next batch when set to true.
    #[must_use]
    pub fn canceller(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.cancelled)
    }
}

impl InputSegment {
    fn of(segment: &Segment, membership: Option<Bytes>, file: PathBuf) -> Self {
        Self {
            header: segment.header,
            membership: membership.filter(|_| segment.header.has_membership),
            file,
            up_to: segment.up_to,
            end: segment.end,
            next_offset: segment.next_offset,
            end_position: segment.end_position(),
            time_first: segment.first_age_origin(),
            time_max: segment
                .index
                .time_max()
                .map(|time| age_origin(time, segment.times.last_arrival)),
            times: segment.times.clone(),
        }
    }

    fn bounds(&self) -> Replaced {
        Replaced {
            sequence: self.header.sequence,
            up_to: self.up_to,
            end: self.end,
        }
    }

    fn changed(&self) -> CompactionError {
        CompactionError::Changed {
            file: self.file.clone(),
        }
    }

    fn corrupt(&self, at: u64, reason: Damage) -> CompactionError {
        let file = self.file.clone();
        CompactionError::Corrupt {
            file,
            at,
            position: self.header.position(at),
            reason,
        }
    }

    /// Returns whether the file covers the entry `index`.
    fn holds(&self, index: Index) -> bool {
        self.header.base_index() <= index && index < self.up_to
    }
}

impl Replaced {
    fn of(segment: &Segment) -> Self {
        Self {
            sequence: segment.header.sequence,
            up_to: segment.up_to,
            end: segment.end,
        }
    }
}

impl<D: Disk> TempFiles<D> {
    /// Returns the path of the temporary file `name`.
    fn path(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}{SUFFIX}"))
    }

    /// Creates a temporary file, replacing any leftover of an earlier job.
    fn create(&self, path: &Path) -> io::Result<Arc<D::File>> {
        self.paths.lock().push(path.to_path_buf());
        create_replacing(&self.disk, path)
    }

    fn failed(&self, source: io::Error) -> CompactionError {
        CompactionError::Io {
            file: self.dir.clone(),
            source,
        }
    }

    /// Stops tracking a file that was removed or installed.
    fn forget(&self, path: &Path) {
        self.paths
            .lock()
            .retain(|tracked_path| tracked_path != path);
    }

    /// Removes a temporary file. If that fails, the next startup removes it.
    fn remove(&self, path: &Path) {
        self.forget(path);
        let _ = self.disk.remove(path);
    }
}

impl<D: Disk> Drop for TempFiles<D> {
    fn drop(&mut self) {
        for path in self.paths.lock().drain(..) {
            let _ = self.disk.remove(&path);
        }
    }
}

/// Creates a file, replacing any leftover of a crash with the same name.
pub(crate) fn create_replacing<D: Disk>(disk: &D, path: &Path) -> io::Result<Arc<D::File>> {
    match disk.remove(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    disk.create(path)
}

/// Removes the temporary files of jobs that a crash interrupted.
pub(crate) fn remove_leftovers<D: Disk>(files: &OpenFiles<D>, names: &[String]) -> io::Result<()> {
    for name in names.iter().filter(|name| name.ends_with(SUFFIX)) {
        files.disk.remove(&files.dir.join(name))?;
    }
    Ok(())
}

/// The suffix that distinguishes a job's temporary files from segments.
pub(crate) const SUFFIX: &str = ".compacting";
