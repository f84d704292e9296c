//! Room for entries: new segments, and growing the last one.

use crate::allocate::{
    Allocation, BlankFile, Made, Progress, STEP_BYTES_MAX, Work, make_file, next_length, whole_pages,
};
use crate::disk::{Disk, DiskFile};
use crate::files::OpenFiles;
use crate::index::SparseIndex;
use crate::log::{Log, LogOptions};
use crate::segment::{
    Dirty, MEMBERSHIP_BYTES, SEGMENT_HEADER_BYTES, Segment, SegmentHeader, SegmentStart, encode_membership,
};
use crate::write_buffer::EntryPlace;
use raftline_proto::ids::{EntryId, Offset};
use raftline_proto::time::Timestamp;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

impl<D: Disk> Log<D> {
    /// Opens a new segment if the last one cannot take an entry of this size, time and placement.
    pub(crate) fn make_room(
        &mut self,
        bytes: u64,
        time_max: Option<Timestamp>,
        place: EntryPlace,
    ) -> io::Result<()> {
        let LogOptions { segment_bytes, segment_ms } = self.options;
        let fits = self.segments.last().is_some_and(|active| {
            let too_late = is_too_late(active.index.time_first(), time_max, segment_ms);
            let placed = place.allows(active.header.base_offset, active.next_offset, active.is_snapshot);
            !self.sealed && (active.is_empty() || active.end + bytes <= segment_bytes && !too_late && placed)
        });
        if fits {
            return Ok(());
        }
        // An empty segment that takes no more is of no use: the new one takes its place.
        let used = self.segments.last().is_some_and(|active| !active.is_empty());
        let keep = if used { self.segments.len() } else { self.segments.len().saturating_sub(1) };
        self.open_segment(keep, self.last(), self.next_offset())
    }

    /// Creates a segment file that holds what comes after `previous`, and puts it behind the first `keep` segments.
    /// The others are not part of the log any more; their files go once the new one is durable.
    pub(crate) fn open_segment(
        &mut self,
        keep: usize,
        previous: EntryId,
        base_offset: Offset,
    ) -> io::Result<()> {
        assert!(!self.read_only, "the log of group {} was opened for reading only", self.group);
        let first_ever = self.segments.is_empty();
        if first_ever && self.blank.is_none() {
            self.files.disk.create_dir_all(&self.files.dir)?;
        }
        let depth = if first_ever { NEW_LOG_DIRS } else { 1 };
        let hold = |dir: &Path| Ok((dir.to_path_buf(), self.files.disk.hold_dir(dir)?));
        let dirs = self.files.dir.ancestors().take(depth).map(hold).collect::<io::Result<Vec<_>>>()?;
        let BlankFile { sequence, bytes: allocated } = self.blank_file()?;
        // If nothing stays, the new segment needs no other, and nothing that a power cut may leave of others counts.
        let start = if keep == 0 { SegmentStart::Begins } else { SegmentStart::Continues };
        let base_position = self.written_position();
        let before = keep.checked_sub(1).map(|nth| &self.segments[nth]).filter(|before| before.is_snapshot);
        let snapshot_before = before.map_or(0, |before| previous.index.since(before.header.previous.index));
        let membership =
            self.memberships.before(previous.index.next()).map(|payload| encode_membership(payload));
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
        let file = self.files.get(sequence).inspect_err(|error| {
            if error.kind() == io::ErrorKind::NotFound {
                self.blank = None;
            }
        })?;
        self.blank = None;
        let head = [header.encode(), membership.unwrap_or_default()];
        if let Err(error) = file.write_at(&[IoSlice::new(&head.concat())], 0) {
            let _ = self.files.remove(sequence);
            // The header may be whole, and the removal undone by a power cut: then this segment would cut whatever is
            // appended to the one before. So nothing is: the next segment stands behind, and takes its place.
            match (&mut self.owed, self.segments.last_mut()) {
                (Some(owed), _) => owed.written += entries_at,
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
        let dead = self.segments.drain(keep..).map(|segment| (segment.header.sequence, position));
        self.durability.dead.extend(dead);
        if let Some(owed) = self.owed.take() {
            self.durability.dead.extend(owed.dead.into_iter().map(|sequence| (sequence, position)));
            if owed.anew {
                self.durability.marks.push_back((position, previous));
            }
        }
        // Most logs have one.
        self.segments.reserve_exact(usize::from(first_ever));
        self.segments.push(Segment {
            header,
            up_to: header.base_index(),
            end: entries_at,
            next_offset: base_offset,
            written: entries_at,
            allocated,
            index: SparseIndex::default(),
            dirty: Dirty::default(),
            is_snapshot: false,
            has_footer: false,
        });
        self.sealed = false;
        self.durability.note_written(&file, position);
        self.durability.note_names(dirs, position);
        Ok(())
    }

    /// Where entries would start in the next segment, at most.
    pub(crate) fn next_entries_at(&self) -> u64 {
        SEGMENT_HEADER_BYTES + if self.memberships.is_empty() { 0 } else { MEMBERSHIP_BYTES }
    }

    /// Makes the file of the first segment of a log that has none, for whoever opened it on a thread that may wait. Best
    /// effort: the first write makes it otherwise, and says what is wrong.
    pub fn prepare(&mut self) {
        let is_new = self.segments.is_empty() && !self.read_only;
        if is_new && self.files.disk.create_dir_all(&self.files.dir).is_ok() {
            let _ = self.blank_file();
            self.files.close();
        }
    }

    /// The file for the next segment, made now if none was made ahead.
    fn blank_file(&mut self) -> io::Result<BlankFile> {
        if let Some(blank) = self.blank {
            return Ok(blank);
        }
        let blank = self.next_blank(SEGMENT_HEADER_BYTES);
        let path = self.files.path(blank.sequence);
        let file = make_file(&self.files.disk, &path, blank.bytes, Made::Filled)?;
        self.files.created(blank.sequence, &file);
        Ok(*self.blank.insert(blank))
    }

    /// What the next file is to be, with room for so many bytes. Its name is taken even if it cannot be made: it may be left
    /// behind.
    fn next_blank(&mut self, needed: u64) -> BlankFile {
        let sequence = self.next_sequence;
        self.next_sequence += 1;
        BlankFile { sequence, bytes: next_length(0, needed, self.options.segment_bytes) }
    }

    /// Room that should be made ahead of the writes, on another thread; `None` if there is enough or some is being
    /// made already.
    pub fn allocation_wanted(&mut self) -> Option<Allocation<D>> {
        if self.filling.is_some() || self.making_blank {
            return None;
        }
        self.growth_wanted().or_else(|| self.file_wanted())
    }

    /// Filling with zeros makes syncs of little writes cheaper, and writes everything twice. Where a sync covers much
    /// the second outweighs the first, so room is only taken then.
    fn growth_wanted(&mut self) -> Option<Allocation<D>> {
        let made = self.suited();
        let active = self.segments.last_mut()?;
        if self.sealed || active.allocated >= self.options.segment_bytes {
            return None;
        }
        let up_to = next_length(active.allocated, 0, self.options.segment_bytes);
        // Half a step is left: time enough for the filler at any rate that the disk can take.
        if active.allocated - active.end > (up_to - active.allocated) / 2 {
            return None;
        }
        let sequence = active.header.sequence;
        let file = self.files.get(sequence).ok()?;
        let progress = Progress::new(sequence, active.allocated, up_to);
        self.filling = Some(Arc::clone(&progress));
        Some(Allocation::new(Work::Grow { file, progress, made }))
    }

    /// How room is best made for rounds as large as the log's. Behind the journal the file itself is synced seldom.
    pub(crate) fn suited(&self) -> Made {
        if self.durability.is_for_journal || self.has_large_rounds() { Made::Reserved } else { Made::Filled }
    }

    fn has_large_rounds(&self) -> bool {
        self.durability.sync_bytes_mean > SYNC_BYTES_WORTH_FILLING
    }

    /// How much room the file of the next segment begins with. It is taken from the disk however it is made, and thousands of
    /// idle logs hold theirs for ever.
    pub(crate) fn first_step(&self) -> u64 {
        match self.has_large_rounds() {
            true => STEP_BYTES_MAX.min(self.options.segment_bytes),
            false => SEGMENT_HEADER_BYTES,
        }
    }

    /// A log with records has the file of its next segment ready, however little it holds: it may be full soon, or be cut,
    /// and time or retention seals the last segment of many idle logs at once. So has one that went on in a new segment
    /// before.
    fn file_wanted(&mut self) -> Option<Allocation<D>> {
        let busy_from = BUSY_FROM_BYTES.min(self.options.segment_bytes / 2);
        let active = self.segments.last()?;
        let is_first = active.header.previous == EntryId::default();
        let holds_records = active.next_offset > active.header.base_offset;
        if self.blank.is_some() || is_first && !holds_records && active.end < busy_from {
            return None;
        }
        // A start looks whether the file is blank, and reads nothing from the disk for room that was only taken.
        let made = if is_first && active.end < busy_from { Made::Reserved } else { self.suited() };
        Some(Allocation::new(self.begin_blank(self.first_step(), made)))
    }

    pub(crate) fn begin_blank(&mut self, needed: u64, made: Made) -> Work<D> {
        let blank = self.next_blank(needed);
        self.making_blank = true;
        Work::Begin { disk: self.files.disk.clone(), path: self.files.path(blank.sequence), blank, made }
    }

    /// Takes an allocation back. A failure is no harm yet: the write that needs the room says so if there is none.
    pub fn allocated(&mut self, allocation: Allocation<D>, result: io::Result<()>) {
        match allocation.work {
            Work::Widen { blank, bytes, .. } => {
                let made = if result.is_ok() { bytes } else { blank.bytes };
                self.blank_made(BlankFile { bytes: made, ..blank }, Ok(()));
            }
            Work::Grow { progress, .. } | Work::Reserve { progress, .. } => self.note_filled(&progress),
            Work::Begin { blank, .. } => self.blank_made(blank, result),
        }
    }

    fn blank_made(&mut self, blank: BlankFile, result: io::Result<()>) {
        self.making_blank = false;
        // Nothing that was made since may stand behind it, though it be part of the log no more:
        // 1. file 2 is being made, and the log begins anew in segment 3; 2. without room it begins anew once more,
        // and owes its segment; 3. were that file 2, a start that still finds 3 would begin there.
        let is_latest = blank.sequence + 1 == self.next_sequence;
        match result {
            Ok(()) if is_latest => self.blank = Some(blank),
            // Another took its place meanwhile. What stays is removed at the next start.
            Ok(()) => drop(self.files.remove(blank.sequence)),
            Err(_) => {}
        }
    }

    /// Takes over what was made, and waits for nobody who is making more.
    fn note_filled(&mut self, progress: &Arc<Progress>) {
        let Some(filling) = self.filling.take_if(|filling| Arc::ptr_eq(filling, progress)) else { return };
        if let Some(active) = self.segments.last_mut() {
            active.allocated = active.allocated.max(filling.seen());
        }
        // This one, and the one of the work that has come back; another is that of work that has not.
        if Arc::strong_count(progress) > 2 {
            self.filling = Some(filling);
        }
    }

    /// Stops the filler and takes over what it made.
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

/// Whether an entry is too much younger than the first one of its segment. Times may jump back, which seals nothing: a
/// segment that was made for this reason has a later first time than the one before, so that odd times do not make a
/// segment each.
pub(crate) fn is_too_late(first: Option<Timestamp>, time: Option<Timestamp>, segment_ms: i64) -> bool {
    match (first, time) {
        (Some(first), Some(time)) => time.get().saturating_sub(first.get()) > segment_ms,
        (None, _) | (_, None) => false,
    }
}

/// Makes sure that `needed` bytes of the segment's file are there, and zeros. Room that the filler has not made in time
/// is only reserved: this is the writing thread, and it should not write everything twice. It is not left to the write to
/// take: what a file system takes late, it may refuse at the sync, and a failed sync ends the process.
pub(crate) fn grow<D: Disk>(
    files: &OpenFiles<D>,
    active: &mut Segment,
    filling: &mut Option<Arc<Progress>>,
    needed: u64,
    cap: u64,
) -> io::Result<()> {
    if let Some(progress) = filling {
        active.allocated = active.allocated.max(progress.seen());
    }
    if needed <= active.allocated {
        return Ok(());
    }
    // Only now: this waits for the chunk that the filler is at.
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
    let wanted = next_length(active.allocated, needed, cap);
    let made = match file.reserve(active.allocated, wanted) {
        Ok(()) => wanted,
        // On a disk that is nearly full take just what is needed.
        Err(error) if error.kind() == io::ErrorKind::StorageFull => {
            let least = whole_pages(needed);
            file.reserve(active.allocated, least)?;
            least
        }
        Err(error) => return Err(error),
    };
    active.allocated = made;
    Ok(())
}

/// Measured: a sync of 64 KiB into zeros is some 100 µs quicker than into reserved room, one of 1 MiB some 300 µs;
/// filling costs about 900 µs a MiB.
const SYNC_BYTES_WORTH_FILLING: u64 = 128 << 10;

/// From this size on the second file of a log without records is made ahead: one that nobody writes to has one.
const BUSY_FROM_BYTES: u64 = 64 << 10;

/// A new log is a new name in its directory, which is a new name in `groups`, which may be new itself.
pub(crate) const NEW_LOG_DIRS: usize = 3;
