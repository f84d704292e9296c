//! Provides space for entries by rolling to a new segment or growing the active one.

use crate::allocate::{
    Allocation, AllocationMode, AllocationWork, BlankFile, FillProgress, STEP_BYTES_MAX,
    create_blank_file, next_length, whole_pages,
};
use crate::disk::{Disk, DiskFile};
use crate::files::OpenFiles;
use crate::index::SparseIndex;
use crate::log::{Log, LogOptions};
use crate::segment::{
    Dirty, MEMBERSHIP_BYTES, SEGMENT_HEADER_BYTES, Segment, SegmentHeader, SegmentStart,
    encode_membership,
};
use crate::segment_times::SegmentTimes;
use crate::write_buffer::EntryPlace;
use raftline_proto::ids::{EntryId, Offset, Position};
use raftline_proto::time::Timestamp;
use std::io::{self, IoSlice};
use std::sync::Arc;

impl<D: Disk> Log<D> {
    /// Starts a new segment if the next entry does not fit into the last one, because of its size, its timestamp or its
    /// kind.
    pub(crate) fn roll_if_needed(
        &mut self,
        bytes: u64,
        age_origin: Option<Timestamp>,
        place: EntryPlace,
    ) -> io::Result<()> {
        let LogOptions {
            segment_bytes,
            segment_ms,
        } = self.options;
        let fits = self.segments.last().is_some_and(|active| {
            let too_late = exceeds_segment_ms(active.first_age_origin(), age_origin, segment_ms);
            let is_allowed = place.allows(
                active.header.base_offset,
                active.next_offset,
                active.is_snapshot,
            );
            !self.sealed
                && (active.is_empty()
                    || active.end + bytes <= segment_bytes && !too_late && is_allowed)
        });
        if fits {
            return Ok(());
        }

        self.roll_at(self.written_position())
    }

    /// Starts a new segment after the last entry. `base_position` must not be below any position in use.
    pub(crate) fn roll_at(&mut self, base_position: Position) -> io::Result<()> {
        // Replace an empty sealed segment, which is useless.
        let has_entries = self
            .segments
            .last()
            .is_some_and(|active| !active.is_empty());
        let keep_count = if has_entries {
            self.segments.len()
        } else {
            self.segments.len().saturating_sub(1)
        };

        self.open_segment_at(keep_count, self.last(), self.next_offset(), base_position)
    }

    /// Creates a segment that continues after `previous`, and places it after the first `keep_count` segments. The
    /// other segments leave the log, and their files are removed once the new one is durable.
    pub(crate) fn open_segment(
        &mut self,
        keep_count: usize,
        previous: EntryId,
        base_offset: Offset,
    ) -> io::Result<()> {
        self.open_segment_at(keep_count, previous, base_offset, self.written_position())
    }

    fn open_segment_at(
        &mut self,
        keep_count: usize,
        previous: EntryId,
        base_offset: Offset,
        base_position: Position,
    ) -> io::Result<()> {
        assert!(
            !self.read_only,
            "the log of group {} was opened for reading only",
            self.group
        );

        self.write_tail()?;
        self.tail = None;
        *self.has_consumers.get_mut() = false;

        let first_ever = self.segments.is_empty();
        if first_ever && self.blank.is_none() {
            self.files.disk.create_dir_all(&self.files.dir)?;
        }

        let depth = if first_ever { NEW_LOG_DIRS } else { 1 };
        let mut dirs = Vec::new();
        for dir in self.files.dir.ancestors().take(depth) {
            dirs.push((dir.to_path_buf(), self.files.disk.hold_dir(dir)?));
        }

        let BlankFile {
            sequence,
            bytes: allocated,
        } = self.blank_file()?;

        // If no segment is kept, the new one starts the log, which voids any older files that survive a power cut.
        let start = if keep_count == 0 {
            SegmentStart::Begins
        } else {
            SegmentStart::Continues
        };

        let before = keep_count
            .checked_sub(1)
            .map(|nth| &self.segments[nth])
            .filter(|before| before.is_snapshot);
        let snapshot_before = before.map_or(0, |before| {
            previous.index.since(before.header.previous.index)
        });
        let membership = self
            .memberships
            .before(previous.index.next())
            .map(|payload| encode_membership(payload));

        let header = SegmentHeader {
            group: self.group,
            sequence,
            start,
            previous,
            base_offset,
            base_position,
            snapshot_before: u32::try_from(snapshot_before).unwrap_or(0),
            has_membership: membership.is_some(),
            compacted: None,
        };
        let entries_at = header.entries_at();
        let file = match self.files.get(sequence) {
            Ok(file) => file,
            Err(error) => {
                if error.kind() == io::ErrorKind::NotFound {
                    self.blank = None;
                }
                return Err(error);
            }
        };

        self.blank = None;
        let head = [header.encode(), membership.unwrap_or_default()];
        if let Err(error) = file.write_at(&[IoSlice::new(&head.concat())], 0) {
            let _ = self.files.remove(sequence);
            // The header may be complete and a power cut may undo the removal. This segment would then truncate later
            // appends to the previous one. So seal that one: the next segment gets a higher position and supersedes
            // this one.
            match (&mut self.pending_segment, self.segments.last_mut()) {
                (Some(pending), _) => pending.written += entries_at,
                (None, Some(active)) => {
                    self.sealed = true;
                    active.written += entries_at;
                }
                (None, None) => {}
            }

            return Err(error);
        }

        if let Some(progress) = self.filling.take() {
            progress.abandon();
        }

        let position = header.base_position + entries_at;
        let dead = self
            .segments
            .drain(keep_count..)
            .map(|segment| (segment.header.sequence, position));
        self.durability.dead.extend(dead);

        if let Some(pending) = self.pending_segment.take() {
            self.durability.dead.extend(
                pending
                    .dead
                    .into_iter()
                    .map(|sequence| (sequence, position)),
            );
            if pending.is_reset {
                self.durability.marks.push_back((position, previous));
            }
        }

        // Most logs have only one segment, so do not over-allocate.
        self.segments.reserve_exact(usize::from(first_ever));
        self.segments.push(Segment {
            header,
            up_to: header.base_index(),
            end: entries_at,
            next_offset: base_offset,
            written: entries_at,
            allocated,
            index: SparseIndex::default(),
            times: SegmentTimes::new(self.files.disk.now()),
            dirty: Dirty::default(),
            is_snapshot: false,
            has_footer: false,
        });

        self.sealed = false;
        self.durability.note_written(&file, position);
        self.durability.note_names(dirs, position);
        Ok(())
    }

    /// Returns an upper bound on the file offset of the next segment's first entry.
    pub(crate) fn next_entries_at(&self) -> u64 {
        SEGMENT_HEADER_BYTES
            + if self.memberships.is_empty() {
                0
            } else {
                MEMBERSHIP_BYTES
            }
    }

    /// Preallocates the first segment of an empty log. Call it on a thread that may block. Best effort: otherwise the
    /// first write creates the file and reports any error.
    pub fn prepare(&mut self) {
        let is_new = self.segments.is_empty() && !self.read_only;
        if is_new && self.files.disk.create_dir_all(&self.files.dir).is_ok() {
            let _ = self.blank_file();
            self.files.close();
        }
    }

    /// Returns the next segment's file, and creates it now if none was preallocated.
    fn blank_file(&mut self) -> io::Result<BlankFile> {
        if let Some(blank) = self.blank {
            return Ok(blank);
        }
        let blank = self.next_blank(SEGMENT_HEADER_BYTES);
        let path = self.files.path(blank.sequence);
        let file = create_blank_file(&self.files.disk, &path, blank.bytes, AllocationMode::Filled)?;
        self.files.created(blank.sequence, &file);
        Ok(*self.blank.insert(blank))
    }

    /// Picks the segment number and size of the next segment file, with space for `needed` bytes. The number is not
    /// reused even if creating the file fails, because a partial file may remain.
    fn next_blank(&mut self, needed: u64) -> BlankFile {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        BlankFile {
            sequence,
            bytes: next_length(0, needed, self.options.segment_bytes),
        }
    }

    /// Returns a preallocation job for another thread, or `None` if there is enough space or a job is already running.
    pub fn allocation_wanted(&mut self) -> Option<Allocation<D>> {
        if self.filling.is_some() || self.creating_blank {
            return None;
        }
        self.growth_wanted().or_else(|| self.file_wanted())
    }

    /// Returns a job that grows the active segment, if it is nearly full. Zero-filling makes small fsyncs cheaper but
    /// writes every byte twice, so a log with large fsyncs only reserves space.
    fn growth_wanted(&mut self) -> Option<Allocation<D>> {
        let mode = self.allocation_mode();
        let active = self.segments.last_mut()?;
        if self.sealed || active.allocated >= self.options.segment_bytes {
            return None;
        }

        let up_to = next_length(active.allocated, 0, self.options.segment_bytes);
        // Start when half a step is left, which gives the filler enough time at any rate that the disk sustains.
        if active.allocated - active.end > (up_to - active.allocated) / 2 {
            return None;
        }

        let sequence = active.header.sequence;
        let file = self.files.get(sequence).ok()?;
        let progress = FillProgress::new(sequence, active.allocated, up_to);
        self.filling = Some(Arc::clone(&progress));

        Some(Allocation::new(AllocationWork::Grow {
            file,
            progress,
            mode,
        }))
    }

    /// Chooses whether preallocated space is filled with zeros or only reserved. Zeros pay off only if the log often
    /// fsyncs small writes to its own file. A log whose small writes go through the shared journal seldom does.
    pub(crate) fn allocation_mode(&self) -> AllocationMode {
        if self.durability.is_for_journal || self.has_large_rounds() {
            AllocationMode::Reserved
        } else {
            AllocationMode::Filled
        }
    }

    fn has_large_rounds(&self) -> bool {
        self.durability.sync_bytes_mean > SYNC_BYTES_WORTH_FILLING
    }

    /// Returns the initial size of the next segment's file. It is kept small, because it uses disk space whether it is
    /// zero-filled or only reserved, and thousands of idle logs keep such a file forever.
    pub(crate) fn first_step(&self) -> u64 {
        match self.has_large_rounds() {
            true => STEP_BYTES_MAX.min(self.options.segment_bytes),
            false => SEGMENT_HEADER_BYTES,
        }
    }

    /// Returns a job that creates the next segment's file in advance. Every log that has records, or has had more than
    /// one segment, keeps such a file ready. It may need the file at any time: when a segment fills up, when the log is
    /// truncated, or when the segment time limit expires for many idle logs at once.
    fn file_wanted(&mut self) -> Option<Allocation<D>> {
        let busy_from = BUSY_FROM_BYTES.min(self.options.segment_bytes / 2);
        let active = self.segments.last()?;
        let is_first = active.header.previous == EntryId::default();
        let holds_records = active.next_offset > active.header.base_offset;
        if self.blank.is_some() || is_first && !holds_records && active.end < busy_from {
            return None;
        }

        // Startup checks that the file is blank, which needs no disk read if the space is only reserved.
        let mode = if is_first && active.end < busy_from {
            AllocationMode::Reserved
        } else {
            self.allocation_mode()
        };
        Some(Allocation::new(self.begin_blank(self.first_step(), mode)))
    }

    pub(crate) fn begin_blank(&mut self, needed: u64, mode: AllocationMode) -> AllocationWork<D> {
        let blank = self.next_blank(needed);
        self.creating_blank = true;
        AllocationWork::CreateBlank {
            disk: self.files.disk.clone(),
            path: self.files.path(blank.sequence),
            blank,
            mode,
        }
    }

    /// Applies a finished allocation. A failure is ignored here, and reported by the write that needs the space.
    pub fn allocated(&mut self, allocation: Allocation<D>, result: io::Result<()>) {
        match allocation.work {
            AllocationWork::GrowBlank { blank, bytes, .. } => {
                let length = if result.is_ok() { bytes } else { blank.bytes };
                self.blank_created(
                    BlankFile {
                        bytes: length,
                        ..blank
                    },
                    Ok(()),
                );
            }
            AllocationWork::Grow { progress, .. } | AllocationWork::Reserve { progress, .. } => {
                self.note_filled(&progress)
            }
            AllocationWork::CreateBlank { blank, .. } => self.blank_created(blank, result),
        }
    }

    fn blank_created(&mut self, blank: BlankFile, result: io::Result<()>) {
        self.creating_blank = false;

        // Use the file only if no later one was created meanwhile, even one that has since left the log. Otherwise:
        // 1. While file 2 is being created, the log is reset into segment 3.
        // 2. It is reset again without disk space, so its next segment is pending.
        // 3. That segment uses file 2, and a startup that still finds 3 starts the log there.
        let is_latest = blank.sequence + 1 == self.next_sequence;
        match result {
            Ok(()) if is_latest => self.blank = Some(blank),
            // A later file has superseded this one. If the removal fails, the next startup repeats it.
            Ok(()) => drop(self.files.remove(blank.sequence)),
            Err(_) => {}
        }
    }

    /// Records how much of the last segment's file a background job has preallocated so far, without waiting for that
    /// job.
    fn note_filled(&mut self, progress: &Arc<FillProgress>) {
        let Some(filling) = self
            .filling
            .take_if(|filling| Arc::ptr_eq(filling, progress))
        else {
            return;
        };

        if let Some(active) = self.segments.last_mut() {
            active.allocated = active.allocated.max(filling.filled_hint());
        }

        // Two references are ours and the finished job's. A third belongs to a job that is still running.
        if Arc::strong_count(progress) > 2 {
            self.filling = Some(filling);
        }
    }

    /// Stops the background job that preallocates the last segment's file with zeros, and records the space that it
    /// allocated.
    pub(crate) fn stop_filling(&mut self) {
        if let Some(progress) = self.filling.take() {
            let filled = progress.stop();
            if let Some(active) = self.segments.last_mut()
                && active.header.sequence == progress.sequence
            {
                active.allocated = active.allocated.max(filled);
            }
        }
    }
}

/// Returns whether `time` is more than `segment_ms` after the segment's first timestamp, so that a new segment must
/// start. An earlier `time` never starts one. Each segment started this way thus has a later first timestamp, so
/// erratic timestamps cannot cause a new segment per batch.
pub(crate) fn exceeds_segment_ms(
    first: Option<Timestamp>,
    time: Option<Timestamp>,
    segment_ms: i64,
) -> bool {
    match (first, time) {
        (Some(first), Some(time)) => time.get().saturating_sub(first.get()) > segment_ms,
        (None, _) | (_, None) => false,
    }
}

/// Ensures that the segment's file has `needed` bytes of allocated space.
///
/// A background job normally preallocates the file by writing zeros. If that job is behind, the space is only reserved
/// here, so that the writing thread does not write everything twice. The write itself must not allocate: with delayed
/// allocation, a full disk could fail the fsync, which ends the process.
pub(crate) fn grow<D: Disk>(
    files: &OpenFiles<D>,
    active: &mut Segment,
    filling: &mut Option<Arc<FillProgress>>,
    needed: u64,
    cap: u64,
) -> io::Result<()> {
    if let Some(progress) = filling {
        active.allocated = active.allocated.max(progress.filled_hint());
    }

    if needed <= active.allocated {
        return Ok(());
    }

    // Take the lock only now, because it waits for the filler's current chunk.
    if let Some(progress) = filling {
        active.allocated = active.allocated.max(progress.filled());
        if needed <= active.allocated {
            return Ok(());
        }
        active.allocated = active.allocated.max(progress.stop());
        *filling = None;
        if needed <= active.allocated {
            return Ok(());
        }
    }

    let file = files.get(active.header.sequence)?;
    let target_length = next_length(active.allocated, needed, cap);
    let new_length = match file.reserve(active.allocated, target_length) {
        Ok(()) => target_length,
        // On a nearly full disk, reserve only the minimum.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            let length_min = whole_pages(needed);
            file.reserve(active.allocated, length_min)?;
            length_min
        }
        Err(error) => return Err(error),
    };

    active.allocated = new_length;
    Ok(())
}

/// The mean number of bytes per fsync up to which preallocated space is worth filling with zeros. In measurements,
/// zeros save about 100 µs on a 64 KiB fsync and 300 µs on a 1 MiB fsync, while filling costs about 900 µs per MiB.
const SYNC_BYTES_WORTH_FILLING: u64 = 128 << 10;

/// The size at which a log without records also gets its next segment file preallocated. Below it, an unused log has
/// only one file.
const BUSY_FROM_BYTES: u64 = 64 << 10;

/// The number of directories to fsync for a new log: the log's own, its parent `groups`, and the data directory,
/// because `groups` may be new too.
pub(crate) const NEW_LOG_DIRS: usize = 3;
