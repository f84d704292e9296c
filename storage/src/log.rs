//! One group's log: a directory of append-only segments.
//!
//! [`Log::append`] buffers entries, and [`Log::write`] writes them together. Reads see only written entries. Byte
//! positions only grow, and a written byte never changes: truncation seals the segment and opens a new one.

use crate::allocate::{BlankFile, FillProgress};
use crate::compact::{self, TempFiles};
use crate::disk::{DirHold, Disk, DiskFile};
use crate::error::OpenError;
use crate::files::OpenFiles;
use crate::journal::PendingAppends;
use crate::memberships::Memberships;
use crate::recover::{self, Footers, Recovery};
use crate::roll::NEW_LOG_DIRS;
use crate::segment::{Segment, SegmentStart};
use crate::segment_summary::SegmentSummary;
use crate::summary_drafts::SummaryDrafts;
use crate::tail::LogTail;
use crate::trim::{PendingStart, TrimReport};
use crate::truncate::PendingSegment;
use crate::write_buffer::WriteBuffer;
use bytes::{Buf, Bytes};
use raftline_proto::batch::{STAMP_BYTES, stamp_of};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position, Term};
use raftline_proto::record_time::HeaderAccuracy;
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

/// The limits at which a segment is sealed. They may change while the log is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOptions {
    /// A segment is sealed when the next entry would exceed this size. An oversized entry gets its own segment.
    pub segment_bytes: u64,
    /// A segment is sealed before a batch whose record timestamp is more than this many milliseconds after that of its
    /// first batch. This gives time-based retention segments to delete in a slowly growing log.
    pub segment_ms: i64,
}

/// The Raft log of one group, owned by one thread. Its fsync jobs, preallocation jobs and read buffers may be sent to
/// other threads.
pub struct Log<D: Disk> {
    pub(crate) group: GroupId,
    pub(crate) options: LogOptions,
    /// The accuracy of the headers of new batches.
    pub(crate) accuracy: HeaderAccuracy,
    pub(crate) files: OpenFiles<D>,
    /// The live segments, oldest first. Empty until the first write.
    pub(crate) segments: Vec<Segment>,
    /// Whether the last segment accepts no more entries, for example because the bytes after its end may not be zeros.
    pub(crate) sealed: bool,
    pub(crate) next_sequence: u64,
    /// The entry before the first entry, and the first record's offset.
    pub(crate) start: (EntryId, Offset),
    /// The first entry of each term. Invariant: strictly ascending in term and index.
    pub(crate) terms: Vec<EntryId>,
    pub(crate) memberships: Memberships,
    /// For each segment that was not scanned when the log was opened, the summary stored at its end: the few entries
    /// from which a replica rebuilds its state. The caller takes them instead of reading those segments.
    pub(crate) summaries: VecDeque<SegmentSummary>,
    pub(crate) drafts: SummaryDrafts,
    pub(crate) write_buffer: WriteBuffer,
    /// The last segment's entries that are not in its file yet. It may be empty.
    pub(crate) tail: Option<Arc<LogTail<D::File>>>,
    pub(crate) durability: Durability<D>,
    /// The segment that a truncation or reset still has to create, because there was no disk space for it. Both
    /// operations continue the log in a new segment.
    pub(crate) pending_segment: Option<Box<PendingSegment>>,
    /// A deletion of the oldest segments, which takes effect at the next confirmed fsync.
    pub(crate) pending_start: Option<PendingStart<D>>,
    /// The result of recent deletions of old segments, kept until the caller takes it.
    pub(crate) trim_report: Option<Box<TrimReport>>,
    /// The progress of the background job that is preallocating disk space in the last segment, if one is running.
    pub(crate) filling: Option<Arc<FillProgress>>,
    /// The preallocated file of the next segment, if it exists.
    pub(crate) blank: Option<BlankFile>,
    /// Whether another thread is creating or extending the file of the next segment.
    pub(crate) creating_blank: bool,
    recovery: Recovery,
    pub(crate) read_only: bool,
    /// Whether the last entry came from another replica.
    pub(crate) is_following: bool,
    /// Whether a consumer has read from this log since its last segment was started. Appends must then stay in the page
    /// cache.
    pub(crate) has_consumers: AtomicBool,
    /// The temporary files of the compaction in progress.
    pub(crate) compacting: Weak<TempFiles<D>>,
}

/// The durable part of a log, and the fsyncs that the rest needs.
pub(crate) struct Durability<D: Disk> {
    /// The last durable entry of the current log.
    pub(crate) last: EntryId,
    /// The highest position for which an fsync was confirmed.
    pub(crate) through: Position,
    /// Entries not yet known to be durable, each with its end position. Invariant: ascending, all after `last`.
    pub(crate) marks: VecDeque<(Position, EntryId)>,
    /// The files written since their last confirmed fsync, each with its last written position.
    pub(crate) files: Vec<(Arc<D::File>, Position)>,
    /// The directories in which files were created or renamed, each with the log position whose fsync must also fsync
    /// that directory.
    pub(crate) dirs: Vec<(PathBuf, Position, DirHold)>,
    /// The log position that the last requested fsync covers.
    pub(crate) ticketed: Position,
    /// The mean number of bytes per fsync, over about the last eight fsyncs.
    pub(crate) sync_bytes_mean: u64,
    /// The obsolete segments whose files must stay until the segment that replaces them is durable. Each has the log
    /// position at which that replacement's header ends.
    pub(crate) dead: Vec<(u64, Position)>,
    /// The number of times that [`Log::begin_sync`] has handed out fsyncs.
    pub(crate) tickets: u64,
    /// A copy of the bytes written since the last fsync was requested, for the shared journal. Kept only while the
    /// writes are small and contiguous.
    pub(crate) redo: PendingAppends,
    /// Whether the last fsynced writes were small enough for the shared write-ahead journal. See [`crate::SyncPoint`].
    pub(crate) is_for_journal: bool,
}

impl<D: Disk> Log<D> {
    /// Opens the log of `group` in `dir`, which need not exist. `floor` is the position up to which the log is known to
    /// be fsynced, from [`crate::StateFile`]. Invalid data above it counts as an incomplete write and is truncated. On
    /// return, the whole log is durable.
    ///
    /// # Errors
    /// [`OpenError::Corrupt`] if data below the floor is invalid, in which case nothing is changed. A segment with a
    /// footer is not scanned, so only a later read or scrub detects corruption in it.
    pub fn open(
        disk: D,
        dir: &Path,
        group: GroupId,
        options: LogOptions,
        floor: Position,
    ) -> Result<Self, OpenError> {
        Self::open_with(disk, dir, group, options, floor, || Ok(()))
    }

    /// Like [`Log::open`], but calls `on_torn_tail` if invalid data follows the last entry, before any of it is removed.
    ///
    /// # Errors
    /// As [`Log::open`], and the error of `on_torn_tail`.
    pub fn open_with(
        disk: D,
        dir: &Path,
        group: GroupId,
        options: LogOptions,
        floor: Position,
        on_torn_tail: impl FnOnce() -> Result<(), OpenError>,
    ) -> Result<Self, OpenError> {
        let footers = Footers {
            below: floor,
            except: None,
        };
        let (mut log, dead, names) = Self::scan(disk, dir, group, options, floor, footers)?;
        if log.recovery.torn {
            on_torn_tail()?;
        }

        log.resync_above_floor(floor)
            .map_err(|source| OpenError::Io {
                file: dir.to_path_buf(),
                source,
            })?;

        log.recovery.has_staged = names
            .iter()
            .any(|name| crate::ship::first_of(name).is_some());
        compact::remove_leftovers(&log.files, &names).map_err(|source| OpenError::Io {
            file: dir.to_path_buf(),
            source,
        })?;

        if !dead.is_empty() {
            log.resync_start().map_err(|source| OpenError::Io {
                file: dir.to_path_buf(),
                source,
            })?;
        }

        // Remove dead segments only now that their replacements are durable.
        for sequence in &dead {
            let file = log.files.path(*sequence);
            log.files
                .remove(*sequence)
                .map_err(|source| OpenError::Io { file, source })?;
        }

        if !dead.is_empty() {
            // Make the removal durable before any append. Otherwise a dead segment could rejoin the log:
            // 1. Segment 33 continues after entry 2.272. A power cut loses that entry, so 33 is dead.
            // 2. Its file is removed, not durably. A leader resends 2.272, followed by 4.273, and both are fsynced.
            // 3. Another power cut restores 33, which continues after 2.272 and so truncates the acknowledged 4.273.
            log.files
                .disk
                .sync_dir(dir)
                .map_err(|source| OpenError::Io {
                    file: dir.to_path_buf(),
                    source,
                })?;
        }

        log.files.close();
        Ok(log)
    }

    /// Opens the log read-only. Scans every byte, and never writes, truncates or fsyncs. For offline tools, and for
    /// checkers that inspect a disk's durable image.
    ///
    /// # Errors
    /// As [`Log::open`].
    pub fn inspect(
        disk: D,
        dir: &Path,
        group: GroupId,
        floor: Position,
    ) -> Result<Self, OpenError> {
        let options = LogOptions {
            segment_bytes: u64::MAX,
            segment_ms: i64::MAX,
        };
        let (mut log, _, _) = Self::scan(disk, dir, group, options, floor, Footers::NONE)?;
        log.read_only = true;
        Ok(log)
    }

    /// Returns whether [`Log::open`] would report corruption below `floor`, the position known to be fsynced. Reads no
    /// more than opening would, and changes nothing.
    #[must_use]
    pub fn ends_below(disk: &D, dir: &Path, group: GroupId, floor: Position) -> bool {
        let result = recover::recover(
            disk,
            dir,
            group,
            floor,
            Footers {
                below: floor,
                except: None,
            },
        );
        matches!(result, Err(OpenError::Corrupt { .. }))
    }

    /// Returns the log, the numbers of its dead segments, and the names in its directory.
    fn scan(
        disk: D,
        dir: &Path,
        group: GroupId,
        options: LogOptions,
        floor: Position,
        footers: Footers,
    ) -> Result<(Self, Vec<u64>, Vec<String>), OpenError> {
        let recovered = recover::recover(&disk, dir, group, floor, footers)?;
        let start = recovered
            .segments
            .first()
            .map_or((EntryId::ZERO, Offset::ZERO), |first| {
                (first.header.previous, first.header.base_offset)
            });

        // Each restart appends an entry, which changes the file's modification time. On a quiet partition, frequent
        // restarts would then keep such records for ever.
        let must_keep_arrival = recovered
            .segments
            .last()
            .is_some_and(|last| last.must_keep_arrival(disk.now()));

        let mut log = Self {
            sealed: !recovered.tail_is_zero || must_keep_arrival,
            next_sequence: recovered.next_sequence,
            terms: recovered.terms,
            memberships: recovered.memberships,
            summaries: recovered.summaries,
            blank: recovered.blank,
            recovery: recovered.report,
            ..Self::of(
                group,
                options,
                OpenFiles::new(disk, dir.to_path_buf()),
                start,
                recovered.segments,
            )
        };

        log.durability.last = log.last();
        log.durability.through = log.end_position();
        log.durability.ticketed = log.durability.through;
        Ok((log, recovered.dead, recovered.names))
    }

    /// Returns a read-only view of this log that has only the given segments.
    pub(crate) fn with_only(&self, files: OpenFiles<D>, segments: Vec<Segment>) -> Self {
        let log = Self::of(self.group, self.options, files, self.start, segments);
        Self {
            accuracy: self.accuracy,
            terms: self.terms.clone(),
            tail: self.tail.clone(),
            read_only: true,
            ..log
        }
    }

    fn of(
        group: GroupId,
        options: LogOptions,
        files: OpenFiles<D>,
        start: (EntryId, Offset),
        segments: Vec<Segment>,
    ) -> Self {
        Self {
            group,
            options,
            files,
            segments,
            accuracy: HeaderAccuracy::Plausible,
            sealed: false,
            next_sequence: 0,
            start,
            terms: Vec::new(),
            memberships: Memberships::default(),
            summaries: VecDeque::new(),
            drafts: SummaryDrafts::default(),
            write_buffer: WriteBuffer::default(),
            tail: None,
            durability: Durability {
                last: EntryId::ZERO,
                through: Position::ZERO,
                marks: VecDeque::new(),
                files: Vec::new(),
                dirs: Vec::new(),
                ticketed: Position::ZERO,
                sync_bytes_mean: 0,
                dead: Vec::new(),
                tickets: 0,
                redo: PendingAppends::default(),
                is_for_journal: false,
            },
            pending_segment: None,
            pending_start: None,
            trim_report: None,
            filling: None,
            blank: None,
            creating_blank: false,
            recovery: Recovery::default(),
            read_only: false,
            is_following: false,
            has_consumers: AtomicBool::new(false),
            compacting: Weak::new(),
        }
    }

    /// Makes the data above `floor`, the last position known to be fsynced, durable. That data may exist only in the
    /// page cache: its writer may have been killed before the fsync, or a failed fsync may have marked unwritten pages
    /// clean. The bytes are therefore rewritten and then fsynced. There are usually few, because the floor is recorded
    /// about once a second.
    fn resync_above_floor(&mut self, floor: Position) -> io::Result<()> {
        let is_compacted = |segment: &Segment| segment.header.compacted.is_some();
        if self.end_position() <= floor && !self.segments.iter().any(is_compacted) {
            return Ok(());
        }

        // A compacted segment was fsynced before its rename, but the rename may not be durable. It must be, before the
        // replaced files are removed and before a later output is installed.
        let needs_resync = |segment: &&Segment| {
            segment.end_position() > floor && segment.header.compacted.is_none()
        };
        for segment in self.segments.iter().filter(needs_resync) {
            let file = self.files.get(segment.header.sequence)?;
            let from = floor.since(segment.header.base_position);
            let mut reader = recover::Reader::new(&*file, segment.end);
            let mut at = from;

            while at < segment.end {
                let count = (segment.end - at).min(RESYNC_BYTES);
                let bytes = reader
                    .bytes(at, count)?
                    .ok_or(io::ErrorKind::UnexpectedEof)?;
                file.write_at(&[IoSlice::new(bytes)], at)?;
                at += count;
            }

            self.recovery.bytes_settled += segment.end - from;
            file.sync_data()?;
        }

        let dir = self.files.dir.clone();
        let depth = if floor == Position::ZERO {
            NEW_LOG_DIRS
        } else {
            1
        };
        for ancestor in dir.ancestors().take(depth) {
            self.files.disk.sync_dir(ancestor)?;
        }
        Ok(())
    }

    /// Fsyncs the header flag that marks the first segment as the start of the log, because the flag may exist only in
    /// the page cache. Otherwise:
    /// 1. Retention sets the flag, the fsync fails, and the process stops.
    /// 2. The next startup trusts the flag and removes the earlier segments.
    /// 3. A power cut clears the flag, so the segment continues after entries that no longer exist.
    fn resync_start(&mut self) -> io::Result<()> {
        let Some(header) = self.segments.first().map(|first| first.header) else {
            return Ok(());
        };
        if header.start != SegmentStart::Begins {
            return Ok(());
        }
        let file = self.files.get(header.sequence)?;
        file.write_at(&[IoSlice::new(&header.encode())], 0)?;
        file.sync_data()
    }

    /// Returns what the scan of the log's files found when the log was opened, such as truncated bytes.
    #[must_use]
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }

    /// Takes the report of what was found when the log was opened, to free its memory. Afterwards [`Log::recovery`]
    /// lists no segments.
    pub fn take_recovery(&mut self) -> Recovery {
        Recovery {
            segments: std::mem::take(&mut self.recovery.segments),
            ..self.recovery
        }
    }

    /// Returns the group that owns the log.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns the entry before the first entry, and the offset of the first record.
    #[must_use]
    pub fn start(&self) -> (EntryId, Offset) {
        self.start
    }

    /// Returns the encoded membership in force before the first entry, or `None` for the group's initial membership.
    #[must_use]
    pub fn start_membership(&self) -> Option<&Bytes> {
        self.memberships.start()
    }

    /// Returns the last written entry, or the entry before the start if there is none. Buffered entries do not count.
    #[must_use]
    pub fn last(&self) -> EntryId {
        let index = self
            .segments
            .last()
            .map_or(self.start.0.index, |last| Index(last.up_to.0 - 1));
        self.id_of(index).unwrap_or(self.start.0)
    }

    /// Returns the offset after the last written record.
    #[must_use]
    pub fn next_offset(&self) -> Offset {
        self.segments
            .last()
            .map_or(self.start.1, |last| last.next_offset)
    }

    /// Returns the first entry of each term in the log, in ascending order.
    #[must_use]
    pub fn term_starts(&self) -> Vec<EntryId> {
        self.terms.clone()
    }

    /// Returns the term of an entry in the log or of the entry before the start, and `None` otherwise.
    #[must_use]
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.id_of(index).map(|id| id.term)
    }

    /// Returns whether the log has an entry with this index and term.
    #[must_use]
    pub fn holds(&self, id: EntryId) -> bool {
        self.id_of(id.index) == Some(id)
    }

    fn id_of(&self, index: Index) -> Option<EntryId> {
        if index == self.start.0.index {
            return Some(self.start.0);
        }

        let up_to = self.segments.last().map_or(Index::ZERO, |last| last.up_to);
        if index < self.start.0.index || index >= up_to {
            return None;
        }

        let count = self.terms.partition_point(|start| start.index <= index);
        count
            .checked_sub(1)
            .map(|nth| EntryId::new(self.terms[nth].term, index))
    }

    /// Returns the size of all entries and segment headers.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.end).sum()
    }

    /// Returns the size of the entries after `index`, overestimated by up to 16 KiB.
    #[must_use]
    pub fn bytes_after(&self, index: Index) -> u64 {
        let later_segments = self
            .segments
            .iter()
            .rev()
            .take_while(|segment| segment.up_to > index.next());
        later_segments
            .map(|segment| {
                segment.end
                    - segment
                        .index
                        .by_index(index.next())
                        .map_or(0, |point| point.at)
            })
            .sum()
    }

    #[must_use]
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    /// Returns the last durable entry of the current log.
    #[must_use]
    pub fn durable(&self) -> EntryId {
        self.durability.last
    }

    /// Returns the highest byte position known to be durable. The caller saves it, so that the next startup can tell
    /// corruption from an incomplete write.
    #[must_use]
    pub fn durable_position(&self) -> Position {
        self.durability.through
    }

    /// Replaces the limits at which segments are sealed from now on.
    pub fn configure(&mut self, options: LogOptions) {
        self.options = options;
    }

    /// Queues obsolete files for [`Log::take_removed`] instead of removing them, because unlinking may be slow. Any
    /// files left behind are ignored, and removed by the next [`Log::open`].
    pub fn remove_later(&mut self) {
        self.files.remove_later();
    }

    /// Takes the queued files, which the caller must remove. Their names are never reused.
    pub fn take_removed(&mut self) -> Vec<PathBuf> {
        self.files.take_removed()
    }

    /// Takes the open files that compacted segments have replaced. Drop them on a thread that may block, because
    /// closing one waits until its disk space is freed.
    pub fn take_unlinked(&mut self) -> Vec<Arc<D::File>> {
        self.files.take_unlinked()
    }

    /// Returns the number of open files, at most [`OPEN_FILES_MAX`](crate::OPEN_FILES_MAX).
    #[must_use]
    pub fn files_open(&self) -> usize {
        self.files.count()
    }

    /// Closes all files except the most recently used, to free descriptors for other groups.
    pub fn keep_one_file(&mut self) {
        self.files.keep_one();
    }

    /// Closes the files and maps of an idle log, and frees its buffers. The files are reopened on demand.
    pub fn close_idle(&mut self) {
        self.stop_filling();
        self.drafts = SummaryDrafts::default();
        self.files.close();
        if self.tail.as_ref().is_some_and(|tail| tail.bytes() == 0) {
            self.tail = None;
        }
        self.write_buffer.shrink();
        self.durability.redo.shrink();
        self.durability.marks.shrink_to_fit();
        self.durability.files.shrink_to_fit();
    }

    /// Buffers an entry. The payload is the concatenation of both parts, of which the second may be empty.
    ///
    /// # Panics
    /// If the entry's group, index, offset or term does not continue the log, or the parts do not add up to its payload
    /// size.
    pub fn append(&mut self, header: EntryHeader, payload: [Bytes; 2]) {
        self.assert_follows(&header);
        self.is_following = false;

        let [first, second] = payload;
        match first[..].try_into() {
            Ok(stamp) if header.kind == EntryKind::Data => {
                self.write_buffer.push(header, Some(stamp), second)
            }
            _ if second.is_empty() => self.write_buffer.push(header, None, first),
            _ => self
                .write_buffer
                .push(header, None, [first, second].concat().into()),
        }
    }

    /// Buffers a client's validated batch, stamped with the entry's base offset and term.
    ///
    /// # Panics
    /// As [`Log::append`].
    pub fn append_batch(&mut self, header: EntryHeader, mut batch: Bytes) {
        self.assert_follows(&header);
        self.is_following = false;

        let stamp = stamp_of(&batch, header.base_offset, header.id.term);
        batch.advance(STAMP_BYTES);
        self.write_buffer.push(header, Some(stamp), batch);
    }

    /// Buffers entries in the leader's encoding, byte for byte. The caller must have verified their checksums.
    ///
    /// # Panics
    /// As [`Log::append`].
    pub fn append_encoded(&mut self, headers: &[EntryHeader], frames: Bytes) {
        self.is_following = true;
        let mut rest = frames;
        for header in headers {
            self.assert_follows(header);
            let bytes = usize::try_from(header.entry_bytes()).unwrap_or(usize::MAX);
            assert!(
                bytes <= rest.len(),
                "the frames end within entry {}",
                header.id
            );
            self.write_buffer
                .push_encoded(*header, rest.split_to(bytes));
        }

        assert!(rest.is_empty(), "{} bytes after the last entry", rest.len());
    }

    fn assert_follows(&self, header: &EntryHeader) {
        let (last, offset) = self
            .write_buffer
            .end()
            .unwrap_or_else(|| (self.last(), self.next_offset()));
        assert!(
            !self.read_only,
            "the log of group {} was opened for reading only",
            self.group
        );
        assert_eq!(header.group, self.group, "an entry of another group");
        assert_eq!(
            header.id.index,
            last.index.next(),
            "entry {} after entry {last}",
            header.id
        );
        assert_eq!(
            header.base_offset, offset,
            "entry {} has an unexpected base offset",
            header.id
        );
        assert!(
            header.id.term >= last.term,
            "entry {} after entry {last}: the term falls",
            header.id
        );
    }

    /// Returns the byte position after the last entry. While a truncation waits for disk space to create its new
    /// segment, this is still the position after the truncated entries.
    pub(crate) fn end_position(&self) -> Position {
        let pending = self
            .pending_segment
            .as_ref()
            .map_or(Position::ZERO, |pending| pending.end);
        self.segments
            .last()
            .map_or(Position::ZERO, Segment::end_position)
            .max(pending)
    }

    /// Returns the byte position after everything ever written to the log, including truncated entries.
    pub(crate) fn written_position(&self) -> Position {
        let pending = self
            .pending_segment
            .as_ref()
            .map_or(Position::ZERO, |pending| pending.written);
        self.segments
            .last()
            .map_or(Position::ZERO, Segment::written_position)
            .max(pending)
    }
}

/// The chunk size for rewriting the end of a log at startup. Data that was not known to be fsynced may exist only in
/// the page cache, so it is written again and fsynced.
const RESYNC_BYTES: u64 = 256 << 10;
