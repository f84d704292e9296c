//! Segment shipping: copies sealed segments to another replica as files (docs/decisions/0028).
//!
//! A segment arrives in chunks, into a staging file in the log's directory. Once complete, it is verified, fsynced and
//! renamed to mark it as complete. All segments of a transfer then replace the log atomically, when the first segment
//! is renamed into place. Until then, recovery ignores the others, because they do not continue the old log, or
//! because a fence keeps them from doing so.

use crate::allocate::whole_pages;
use crate::deferred::DeferredRead;
use crate::disk::{Disk, DiskFile};
use crate::error::InstallError;
use crate::footer;
use crate::log::{Log, LogOptions};
use crate::recover::{Footers, Reader, Scanned, recover, scan_entries};
use crate::segment::{
    CompactedRange, HEAD_BYTES_MAX, Segment, SegmentHeader, SegmentStart, u64_at,
};
use crate::segment_summary::SummaryBuilder;
use bytes::Bytes;
use raftline_proto::ids::{EntryId, EntryRange, GroupId, Index, Position, SealedSegment};
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

impl<D: Disk> Log<D> {
    /// Returns the leading sealed segments that are fully `committed`, and their entry range. Returns `None` if there
    /// are none.
    #[must_use]
    pub fn sealed_segments(&self, committed: Index) -> Option<(EntryRange, Vec<SealedSegment>)> {
        let (_, sealed) = self.segments.split_last()?;
        let sealed = &sealed[..sealed.partition_point(|segment| segment.up_to <= committed.next())];
        let index = sealed.last()?.up_to.previous()?;

        // A restarted leader's commit index can lag. The headers would then tell the receiver that entries are
        // compacted which it has yet to get, perhaps uncompacted from another leader.
        if index < self.clean().0 {
            return None;
        }

        let range = EntryRange {
            previous: self.start.0,
            last: EntryId::new(self.term_at(index)?, index),
        };

        let descriptions = sealed
            .iter()
            .filter(|segment| !segment.is_empty())
            .map(|segment| name(segment.header, segment.end));
        (!sealed.iter().any(Segment::ends_before_its_range))
            .then(|| (range, descriptions.collect()))
    }

    /// Prepares a read of up to `bytes_max` raw bytes of a segment from `at`. The receiver must verify them. Returns
    /// `None` if the segment has since been trimmed or compacted, or cannot be opened.
    #[must_use]
    pub fn defer_chunk(
        &self,
        segment: SealedSegment,
        at: u64,
        bytes_max: u64,
    ) -> Option<DeferredRead<Bytes>> {
        let local_segment = self
            .segment_of(segment.first)
            .map(|nth| &self.segments[nth]);
        let local_segment = local_segment
            .filter(|local_segment| name(local_segment.header, local_segment.end) == segment)?;
        let file = self.files.get(local_segment.header.sequence).ok()?;

        Some(DeferredRead(Box::new(move || {
            let mut chunk =
                vec![0; usize::try_from(segment.bytes.saturating_sub(at).min(bytes_max)).ok()?];
            // Do not use the map, whose bytes must never change: retention rewrites headers.
            file.read_at(&mut chunk, at).ok()?;
            Some(chunk.into())
        })))
    }
}

/// The segment files that a replica has received from its leader but not installed yet. All operations on them block on
/// the disk.
pub struct Staging<D: Disk> {
    disk: D,
    dir: PathBuf,
    group: GroupId,
}

impl<D: Disk> Staging<D> {
    /// Creates the temporary storage, in `dir`, for the segment files that a follower of `group` receives from its
    /// leader.
    pub const fn new(disk: D, dir: PathBuf, group: GroupId) -> Self {
        Self { disk, dir, group }
    }

    /// Stores a received `chunk` of a segment file, if `at` is the offset where the stored bytes end. Returns how many
    /// bytes of the segment are stored. The result is the full size only once the file is verified and durable, and
    /// zero if verification failed.
    ///
    /// # Errors
    /// After [`InstallError::SyncFailed`], stop the process. Other errors may be retried.
    pub fn store(
        &self,
        segment: SealedSegment,
        at: u64,
        chunk: &[u8],
    ) -> Result<u64, InstallError> {
        let partial = self.path(segment, PARTIAL);
        let whole = self.path(segment, WHOLE);
        let failed = |source| InstallError::Io {
            file: partial.clone(),
            source,
        };

        if let Ok(file) = self.disk.open(&whole) {
            // Verify again, because the file may have been staged long ago.
            if matches!(self.verify(&file, segment), Ok(Some(_))) {
                return Ok(segment.bytes);
            }
            self.disk.remove(&whole).map_err(failed)?;
        }

        let file = self
            .disk
            .open(&partial)
            .or_else(|_| self.disk.create(&partial))
            .map_err(failed)?;

        let mut stored = file.len().map_err(failed)?;
        if at == stored && at + chunk.len() as u64 <= segment.bytes {
            stored += chunk.len() as u64;
            file.reserve(at, stored).map_err(failed)?;
            file.write_at(&[IoSlice::new(chunk)], at).map_err(failed)?;
            if at / SYNC_EVERY_BYTES < stored / SYNC_EVERY_BYTES {
                self.sync(&file, &partial)?;
            }
        }

        if stored < segment.bytes {
            return Ok(stored);
        }
        let Some(scanned) = self.verify(&file, segment).map_err(failed)? else {
            return self.disk.remove(&partial).map(|()| 0).map_err(failed);
        };

        // Pad to whole pages, because any other length signals a footer.
        if scanned.header.compacted.is_none() {
            file.reserve(stored, whole_pages(stored)).map_err(failed)?;
        }
        self.sync(&file, &partial)?;
        self.disk.rename(&partial, &whole).map_err(failed)?;

        if self.group != GroupId::METADATA {
            // Best effort: without a footer, the segment is just scanned again.
            drop(footer::append(&*file, &scanned));
        }
        Ok(segment.bytes)
    }

    /// Replaces a log that is not in use with the received segment files listed in a [`manifest`]. `floor` is the
    /// position up to which the old log is fsynced, and the result is that position for the new log.
    ///
    /// # Errors
    /// [`InstallError::Io`] if a segment is missing or the segments do not match `range`. The log is then unchanged.
    /// After [`InstallError::SyncFailed`], stop the process.
    pub fn install(
        &self,
        range: EntryRange,
        manifest: &[u8],
        floor: Position,
    ) -> Result<Position, InstallError> {
        let failed = |source| InstallError::Io {
            file: self.dir.clone(),
            source,
        };

        // The log's directory may itself be new.
        let dirs = || self.dir.ancestors().take(crate::roll::NEW_LOG_DIRS);
        let _dir_holds = dirs()
            .map(|dir| self.disk.hold_dir(dir))
            .collect::<io::Result<Vec<_>>>()
            .map_err(failed)?;

        let old = recover(
            &self.disk,
            &self.dir,
            self.group,
            floor,
            Footers {
                below: floor,
                except: None,
            },
        );
        let old = old.map_err(|error| failed(io::Error::other(error)))?;
        let mut position = old.segments.last().map_or(floor, Segment::written_position);
        let mut last = range.previous;
        let mut renames = Vec::new();

        // A fence takes the old log's next sequence.
        let overlaps = old
            .segments
            .last()
            .is_some_and(|segment| segment.up_to > range.previous.index.next());
        let first_sequence = old.next_sequence + u64::from(overlaps);

        for (sequence, listed) in (first_sequence..).zip(manifest.as_chunks::<24>().0) {
            let segment = SealedSegment {
                first: Index(u64_at(listed, 0)),
                bytes: u64_at(listed, 8),
                tag: u64_at(listed, 16),
            };
            let path = self.path(segment, WHOLE);
            let file = self.disk.open(&path).map_err(failed)?;
            let start = if renames.is_empty() {
                SegmentStart::Begins
            } else {
                SegmentStart::Continues
            };
            let scanned =
                rebase(&*file, segment.bytes, sequence, position, start).map_err(failed)?;
            self.sync(&file, &path)?;

            let term = scanned
                .terms
                .last()
                .filter(|_| scanned.header.previous == last)
                .ok_or_else(|| failed(misfit()))?
                .term;
            last = EntryId::new(term, scanned.up_to.previous().unwrap_or_default());
            position = scanned.header.position(scanned.end);
            renames.push((path, self.dir.join(scanned.header.file_name())));
        }

        let (first, later) = renames
            .split_first()
            .filter(|_| last == range.last)
            .ok_or_else(|| failed(misfit()))?;

        if overlaps && !later.is_empty() {
            self.fence(floor, position)?;
        }

        for step in [later, std::slice::from_ref(first)] {
            for (from, to) in step {
                self.disk.rename(from, to).map_err(failed)?;
            }
            for dir in dirs() {
                self.disk
                    .sync_dir(dir)
                    .map_err(|source| InstallError::SyncFailed {
                        file: self.dir.clone(),
                        source,
                    })?;
            }
        }

        Ok(position)
    }

    /// Durably ends the old log with an empty segment at `position`, which lies above the received segments.
    ///
    /// Recovery attaches no segment to one with a higher position. Without the fence, a crash between the renames could
    /// attach a received segment to the middle of the old log, and so void acknowledged entries.
    fn fence(&self, floor: Position, position: Position) -> Result<(), InstallError> {
        let failed = |source| InstallError::Io {
            file: self.dir.clone(),
            source,
        };
        let options = LogOptions {
            segment_bytes: u64::MAX,
            segment_ms: i64::MAX,
        };

        // Opening makes the last entry durable. The fence would be lost with that entry.
        let mut log = Log::open(self.disk.clone(), &self.dir, self.group, options, floor)
            .map_err(|error| failed(io::Error::other(error)))?;
        log.roll_at(position).map_err(failed)?;

        log.begin_sync()
            .map_or(Ok(()), |ticket| ticket.run())
            .map_err(|source| InstallError::SyncFailed {
                file: self.dir.clone(),
                source,
            })
    }

    /// Removes the received segment files that start at or before `through`. Any that remain are found when the log is
    /// next opened.
    pub fn discard(&self, through: Index) {
        for name in self.disk.list(&self.dir).unwrap_or_default() {
            if first_of(&name).is_some_and(|first| first <= through) {
                drop(self.disk.remove(&self.dir.join(name)));
            }
        }
    }

    /// Scans a segment file that was received from the leader. Returns `None` unless it is the expected segment and all
    /// checksums match.
    fn verify(&self, file: &D::File, segment: SealedSegment) -> io::Result<Option<Scanned>> {
        let is_expected = |header: &SegmentHeader| {
            header.group == self.group && name(*header, segment.bytes) == segment
        };
        let Some(header) = read_header(file, segment.bytes)?.filter(is_expected) else {
            return Ok(None);
        };

        let mut builder = SummaryBuilder::default();
        let scanned = scan_entries(
            &mut Reader::new(file, segment.bytes),
            header,
            None,
            |frame| builder.note(frame),
        )?;

        Ok((scanned.end == segment.bytes).then(|| Scanned {
            summary: builder.finish(),
            ..scanned
        }))
    }

    /// Fsyncs a received segment file. On failure the file is removed, because the next process would otherwise read
    /// data from the page cache that never reached the disk.
    fn sync(&self, file: &D::File, path: &Path) -> Result<(), InstallError> {
        if let Err(source) = file.sync_data() {
            drop(self.disk.remove(path));
            return Err(InstallError::SyncFailed {
                file: path.to_path_buf(),
                source,
            });
        }
        Ok(())
    }

    fn path(&self, segment: SealedSegment, suffix: &str) -> PathBuf {
        self.dir.join(format!(
            "{:016x}-{:016x}{suffix}",
            segment.first.0, segment.tag
        ))
    }
}

/// Encodes a list of segments for [`Staging::install`].
#[must_use]
pub fn manifest(segments: &[SealedSegment]) -> Bytes {
    segments
        .iter()
        .flat_map(|segment| [segment.first.0, segment.bytes, segment.tag])
        .flat_map(u64::to_le_bytes)
        .collect()
}

/// Parses the index of the first entry from the name of a segment file received from the leader. Returns `None` for
/// other files.
pub(crate) fn first_of(name: &str) -> Option<Index> {
    let (first, _) = name
        .strip_suffix(PARTIAL)
        .or_else(|| name.strip_suffix(WHOLE))?
        .split_once('-')?;
    u64::from_str_radix(first, 16).ok().map(Index)
}

/// Rewrites a received segment's number and byte positions, because they differ between replicas. Safe to repeat after
/// a crash.
fn rebase<F: DiskFile>(
    file: &F,
    bytes: u64,
    sequence: u64,
    base_position: Position,
    start: SegmentStart,
) -> io::Result<Scanned> {
    let old = read_header(file, bytes)?.ok_or_else(misfit)?;
    let moved = |range: CompactedRange| CompactedRange {
        last_sequence: sequence,
        end_position: base_position + range.end_position.since(old.base_position),
        ..range
    };
    let header = SegmentHeader {
        sequence,
        base_position,
        start,
        compacted: old.compacted.map(moved),
        ..old
    };

    let scanned = match footer::read(file, file.len()?, old)? {
        Some((at, from_footer)) => {
            let scanned = Scanned {
                header,
                ..from_footer
            };
            file.write_at(&[IoSlice::new(&footer::encode(&scanned))], at)?;
            scanned
        }
        None => scan_entries(&mut Reader::new(file, bytes), header, None, |_| {})?,
    };

    file.write_at(&[IoSlice::new(&header.encode())], 0)?;
    Ok(scanned)
}

fn read_header<F: DiskFile>(file: &F, bytes: u64) -> io::Result<Option<SegmentHeader>> {
    let head_bytes = bytes.min(HEAD_BYTES_MAX);
    Ok(Reader::new(file, head_bytes)
        .bytes(0, head_bytes)?
        .and_then(|head| SegmentHeader::decode(head).ok()))
}

fn name(header: SegmentHeader, bytes: u64) -> SealedSegment {
    // Exclude the fields that are local to a replica, so that another leader can resume the shipment.
    let compacted = header.compacted.map(|range| CompactedRange {
        last_sequence: 0,
        end_position: Position::ZERO,
        ..range
    });
    let hashed = footer::identity(SegmentHeader {
        sequence: 0,
        base_position: Position::ZERO,
        compacted,
        ..header
    })
    .into_iter()
    .chain(bytes.to_le_bytes());

    // FNV-1a.
    let tag = hashed.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3)
    });

    SealedSegment {
        first: header.base_index(),
        bytes,
        tag,
    }
}

fn misfit() -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidData,
        "the copied segment files are incomplete or out of order",
    )
}

const PARTIAL: &str = ".shipping";
const WHOLE: &str = ".shipped";
/// The number of received bytes after which a segment file that is being copied from the leader is fsynced. Frequent
/// small fsyncs delay other logs' fsyncs less than one large one would.
const SYNC_EVERY_BYTES: u64 = 2 << 20;
