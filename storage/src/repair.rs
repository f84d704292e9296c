//! Fills a corrupt range (a hole) in a closed log with another replica's entries (docs/decisions/0024).
//!
//! A hole starts after the last entry that a scan reaches. It ends at a later valid entry in the same file, or at a
//! later segment's header. The replacement entries must be consecutive, have valid checksums, end with the known entry,
//! and fill the hole exactly. They are written into a copy of the segment, which is renamed into place once durable.

use crate::allocate::whole_pages;
use crate::compact::{SUFFIX, create_replacing};
use crate::disk::{DirHold, Disk, DiskFile};
use crate::error::{InstallError, OpenError};
use crate::footer;
use crate::recover::{Footers, Reader, Scan, Scanned, chain, scan_all};
use crate::roll::NEW_LOG_DIRS;
use crate::segment::{
    HEAD_BYTES_MAX, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentStart, file_name, sequence_of,
};
use bytes::Bytes;
use raftline_proto::batch::BatchHeader;
use raftline_proto::entry::{EntryHeader, EntryKind, HEADER_BYTES};
use raftline_proto::ids::{EntryId, EntryRange, GroupId, Offset, Position};
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The repair of a log's first corrupt range (hole), using entries from another replica. The log must not be open
/// elsewhere.
pub struct Repair<D: Disk> {
    disk: D,
    path: PathBuf,
    group: GroupId,
    missing: EntryRange,
    /// The corrupt byte range in the file, which may extend past the file's end.
    hole: Range<u64>,
    /// The file offset at which the repair writes the next entry that it receives from another replica.
    at: u64,
    /// How many bytes of the log's corrupt range need not be filled with another replica's entries, because they held
    /// the headers of lost segment files.
    headers_bytes: u64,
    /// The later segment files whose headers are corrupt. The repaired segment will hold their entries and replace
    /// them.
    superseded: Vec<PathBuf>,
    /// The file offset up to which the repair keeps the intact bytes that follow the corrupt range.
    kept_up_to: u64,
}

/// The result of writing another replica's entries into a corrupt range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patched {
    /// These entries are still needed from another replica to repair the log. The range is unchanged if the supplied
    /// entries were rejected.
    Missing(EntryRange),
    /// The corrupt range is durably replaced with intact entries. The log may have another corrupt range.
    Complete,
}

impl<D: Disk> Repair<D> {
    /// Finds the log's first corrupt range of entries, so that it can be replaced with another replica's entries. The
    /// segment file `suspect` is scanned in full, even if its stored index would allow skipping it. Returns `None` if
    /// no range can be replaced, because the corruption is at either end of the log or in a compacted segment.
    ///
    /// # Errors
    /// Fails if the files cannot be read.
    pub fn locate(
        disk: D,
        dir: &Path,
        group: GroupId,
        floor: Position,
        suspect: Option<&Path>,
    ) -> Result<Option<Self>, OpenError> {
        let except = suspect.and_then(|file| sequence_of(file.file_name()?.to_str()?));
        let scans = scan_all(
            &disk,
            dir,
            group,
            Footers {
                below: floor,
                except,
            },
        )?;

        let Some(&nth) = chain(&scans).last() else {
            return Ok(None);
        };

        let Scan {
            state: Ok(last),
            len,
            ..
        } = &scans[nth]
        else {
            return Ok(None);
        };

        let later_headers: Vec<SegmentHeader> = scans[nth + 1..]
            .iter()
            .filter_map(|scan| Some(scan.state.as_ref().ok()?.header))
            .collect();
        let has_compacted = later_headers
            .iter()
            .chain([&last.header])
            .any(|header| header.compacted.is_some());
        if has_compacted {
            return Ok(None);
        }

        let path = dir.join(last.header.file_name());
        Self::hole_after(disk, &path, last, *len, later_headers.first())
            .map_err(|source| OpenError::Io { file: path, source })
    }

    /// Determines the corrupt range that follows the valid entries in a segment file of `len` bytes. `next` is the next
    /// valid segment header.
    fn hole_after(
        disk: D,
        path: &Path,
        intact: &Scanned,
        len: u64,
        next: Option<&SegmentHeader>,
    ) -> io::Result<Option<Self>> {
        let Scanned {
            header, up_to, end, ..
        } = *intact;
        let term = intact
            .terms
            .last()
            .map_or(header.previous.term, |start| start.term);
        let previous = EntryId::new(term, up_to.previous().unwrap_or_default());
        let file = disk.open(path)?;
        let len = footer::read(&*file, len, header)?.map_or(len, |(footer_at, _)| footer_at);

        // Entries that the next segment truncated no longer exist on any replica.
        let is_later = |entry: &EntryHeader| {
            entry.group == header.group
                && entry.id.index >= up_to
                && next.is_none_or(|next| entry.id.index <= next.previous.index)
        };
        let next_frame = find_frame(&mut Reader::new(&*file, len), end, is_later)?;
        let (last, hole_end, headers_bytes, kept_up_to) = match (next_frame, next) {
            (Some((at, entry)), _) => (entry.id, at + entry.entry_bytes(), 0, len),
            (None, Some(next))
                if next.previous.index >= up_to && next.base_position > header.position(end) =>
            {
                let lost_files = next.sequence - header.sequence - 1;
                if lost_files > 0 && intact.is_snapshot {
                    return Ok(None);
                }

                (
                    next.previous,
                    next.base_position.since(header.base_position),
                    lost_files * next.entries_at(),
                    0,
                )
            }
            (None, _) => return Ok(None),
        };

        let lost_sequences = next
            .filter(|_| headers_bytes > 0)
            .into_iter()
            .flat_map(|next| header.sequence + 1..next.sequence);
        let superseded = lost_sequences
            .map(|sequence| path.with_file_name(file_name(sequence)))
            .collect();
        let path = path.to_path_buf();
        let missing = EntryRange { previous, last };

        Ok(Some(Self {
            disk,
            path,
            group: header.group,
            missing,
            hole: end..hole_end,
            at: end,
            headers_bytes,
            superseded,
            kept_up_to,
        }))
    }

    /// Returns the range of entries that this corrupt log still needs from another replica.
    #[must_use]
    pub const fn missing(&self) -> EntryRange {
        self.missing
    }

    /// Writes the next missing entries into the corrupt range. They must come from a replica that holds the range's
    /// last entry, which proves that they are the right ones.
    ///
    /// # Errors
    /// After [`InstallError::Io`], the log is unchanged and the call may be retried. After
    /// [`InstallError::SyncFailed`], stop the process.
    pub fn patch(&mut self, entries: &[u8]) -> Result<Patched, InstallError> {
        let Some(last) = self.check(entries) else {
            return Ok(Patched::Missing(self.missing));
        };

        let temporary = temporary_path(&self.path);
        let failed = |source| InstallError::Io {
            file: temporary.clone(),
            source,
        };
        if self.at == self.hole.start {
            self.copy_intact_parts(&temporary).map_err(failed)?;
        }

        let file = self.disk.open(&temporary).map_err(failed)?;
        file.write_at(&[IoSlice::new(entries)], self.at)
            .map_err(failed)?;

        if last == self.missing.last {
            let _dir_hold = swap_in(&self.disk, &*file, &self.path)?;
            self.remove_superseded()?;
            return Ok(Patched::Complete);
        }

        self.missing.previous = last;
        self.at += entries.len() as u64;
        Ok(Patched::Missing(self.missing))
    }

    /// Durably removes the files that the repaired segment replaces, oldest first. A file that was corrupt only in the
    /// page cache rejoins the log after a power cut, and would truncate the log if the next file were missing.
    fn remove_superseded(&self) -> Result<(), InstallError> {
        for path in &self.superseded {
            match self.disk.remove(path) {
                Ok(()) => sync_parent(&self.disk, path)?,
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                // Opening the log removes the remaining files.
                Err(_) => break,
            }
        }

        Ok(())
    }

    /// Checks that `entries` are the next ones missing from the corrupt range, and returns the last one's id.
    fn check(&self, entries: &[u8]) -> Option<EntryId> {
        let bytes_left = (self.hole.end - self.at).checked_sub(entries.len() as u64)?;
        let mut rest = entries;
        let mut last = self.missing.previous;
        while !rest.is_empty() {
            let entry_bytes =
                usize::try_from(EntryHeader::decode(rest).ok()?.entry_bytes()).ok()?;
            let (entry, after) = rest.split_at_checked(entry_bytes)?;
            let header = EntryHeader::verify(entry).ok()?;
            let follows = header.group == self.group
                && header.id.index == last.index.next()
                && header.id.term >= last.term;

            // A snapshot must have its own segments.
            let is_misplaced = header.kind == EntryKind::Snapshot && self.headers_bytes > 0;
            if !follows || is_misplaced || is_compacted(&header, &entry[HEADER_BYTES..]) {
                return None;
            }

            rest = after;
            last = header.id;
        }

        let fills_hole =
            bytes_left <= self.headers_bytes && bytes_left.is_multiple_of(SEGMENT_HEADER_BYTES);
        (last.index < self.missing.last.index || last == self.missing.last && fills_hole)
            .then_some(last)
    }

    /// Copies the intact bytes before and after the corrupt range into the replacement file. Omits the footer, so that
    /// the next startup scans the whole file for further corruption.
    fn copy_intact_parts(&self, temporary: &Path) -> io::Result<()> {
        let damaged = self.disk.open(&self.path)?;
        let copy = create_replacing(&self.disk, temporary)?;
        copy.reserve(0, whole_pages(self.hole.end.max(self.kept_up_to)))?;

        for Range { start: mut at, end } in [0..self.hole.start, self.hole.end..self.kept_up_to] {
            let mut reader = Reader::new(&*damaged, end);
            while at < end {
                let count = (end - at).min(COPY_BYTES);
                copy.write_at(&[IoSlice::new(reader.bytes(at, count)?.unwrap_or(&[]))], at)?;
                at += count;
            }
        }

        Ok(())
    }
}

/// Reads a range of entries from a log that is corrupt elsewhere, to repair another replica. Returns `None` unless the
/// range's first and last entries are valid and in the same file, and the range fits in `bytes_max`.
///
/// # Errors
/// Fails if the files cannot be read.
pub fn salvage<D: Disk>(
    disk: &D,
    dir: &Path,
    range: EntryRange,
    bytes_max: u64,
) -> io::Result<Option<Bytes>> {
    let names = disk.list(dir)?;
    let segment_names = names.iter().filter(|name| sequence_of(name).is_some());
    for name in segment_names.rev() {
        let file = disk.open(&dir.join(name))?;
        let len = file.len()?;
        let header = SegmentHeader::decode(&file.read(0, len.min(HEAD_BYTES_MAX))?);
        let Some(header) = header
            .ok()
            .filter(|header| header.previous.index <= range.previous.index)
        else {
            continue;
        };

        let mut reader = Reader::new(&*file, len);
        let is_first = |entry: &EntryHeader| entry.id.index == range.previous.index.next();
        let Some((from, _)) = find_frame(&mut reader, header.entries_at(), is_first)? else {
            break;
        };

        // One file holds only one history. The requester verifies the entries in between.
        let Some((at, last)) = find_frame(&mut reader, from, |entry| entry.id == range.last)?
        else {
            break;
        };

        let bytes = at + last.entry_bytes() - from;
        return Ok(if bytes <= bytes_max {
            reader.bytes(from, bytes)?.map(Bytes::copy_from_slice)
        } else {
            None
        });
    }

    Ok(None)
}

/// Replaces a closed log with an empty one that starts at `floor`, the byte position up to which the old log was
/// fsynced. The replica must not vote until it has caught up.
///
/// # Errors
/// As [`Repair::patch`], except that the empty log may already have replaced the old one.
pub fn discard<D: Disk>(
    disk: &D,
    dir: &Path,
    group: GroupId,
    floor: Position,
) -> Result<(), InstallError> {
    let begin = || {
        disk.create_dir_all(dir)?;
        let dir_holds = dir
            .ancestors()
            .take(NEW_LOG_DIRS)
            .map(|dir| disk.hold_dir(dir))
            .collect::<io::Result<Vec<_>>>()?;

        let sequences: Vec<u64> = disk
            .list(dir)?
            .iter()
            .filter_map(|name| sequence_of(name))
            .collect();

        let header = SegmentHeader {
            group,
            sequence: sequences.last().map_or(1, |last| last + 1),
            start: SegmentStart::Begins,
            previous: EntryId::ZERO,
            base_offset: Offset::ZERO,
            base_position: floor,
            snapshot_before: 0,
            has_membership: false,
            compacted: None,
        };

        let path = dir.join(header.file_name());
        let file = create_replacing(disk, &temporary_path(&path))?;
        file.reserve(0, whole_pages(SEGMENT_HEADER_BYTES))?;
        file.write_at(&[IoSlice::new(&header.encode())], 0)?;
        Ok((file, path, sequences, dir_holds))
    };

    let (file, path, old_sequences, _dir_holds) = begin().map_err(|source| InstallError::Io {
        file: dir.to_path_buf(),
        source,
    })?;

    // The parent directories may be new too. Fsync them first, because a startup that finds the segment assumes they
    // are durable.
    for ancestor in dir.ancestors().take(NEW_LOG_DIRS).skip(1) {
        disk.sync_dir(ancestor)
            .map_err(|source| InstallError::SyncFailed {
                file: path.clone(),
                source,
            })?;
    }

    // The old segments stay until the new one is durable. A failure would otherwise leave a log that ends below its
    // floor.
    let _dir_hold = swap_in(disk, &*file, &path)?;

    for sequence in old_sequences {
        let old_path = dir.join(file_name(sequence));
        disk.remove(&old_path).map_err(|source| InstallError::Io {
            file: old_path,
            source,
        })?;
    }

    // No old segment may reappear: it could be unreadable, or be compacted and cover the new segment's sequence.
    sync_parent(disk, &path)
}

/// Searches a corrupt segment file from offset `at` for the first valid entry that the caller wants, and returns its
/// offset and header. Skips corrupt data byte by byte.
fn find_frame<F: DiskFile>(
    reader: &mut Reader<'_, F>,
    mut at: u64,
    is_wanted: impl Fn(&EntryHeader) -> bool,
) -> io::Result<Option<(u64, EntryHeader)>> {
    while let Some(head) = reader.bytes(at, HEADER_BYTES as u64)? {
        let frame = match EntryHeader::decode(head) {
            Ok(header) => reader.bytes(at, header.entry_bytes())?,
            Err(_) => None,
        };
        match frame.and_then(|frame| EntryHeader::verify(frame).ok()) {
            Some(header) if is_wanted(&header) => return Ok(Some((at, header))),
            Some(header) => at += header.entry_bytes(),
            None => at += 1,
        }
    }

    Ok(None)
}

/// Returns whether compaction changed the entry. Such an entry must not repair another log: it may lack a tombstone,
/// and the repaired log would then bring back the deleted record.
fn is_compacted(header: &EntryHeader, payload: &[u8]) -> bool {
    let lacks_records = |batch: BatchHeader| batch.record_count < batch.offset_count;
    header.kind == EntryKind::Gap
        || header.kind == EntryKind::Data && BatchHeader::decode(payload).is_ok_and(lacks_records)
}

/// Returns the temporary path for a replacement of `path`. After a crash, it is removed like a compaction leftover.
pub(crate) fn temporary_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(SUFFIX);
    name.into()
}

/// Durably renames a file that was written under its [`temporary_path`] path into place. Returns the hold on its
/// directory, with which a further fsync of the directory needs no free descriptor.
fn swap_in<D: Disk>(disk: &D, file: &D::File, path: &Path) -> Result<DirHold, InstallError> {
    let failed = |source| InstallError::Io {
        file: path.to_path_buf(),
        source,
    };
    let not_synced = |source| InstallError::SyncFailed {
        file: path.to_path_buf(),
        source,
    };

    let dir = path.parent().unwrap_or(path);
    let dir_hold = disk.hold_dir(dir).map_err(failed)?;
    file.sync_data().map_err(not_synced)?;
    disk.rename(&temporary_path(path), path).map_err(failed)?;
    sync_parent(disk, path)?;

    Ok(dir_hold)
}

fn sync_parent<D: Disk>(disk: &D, path: &Path) -> Result<(), InstallError> {
    let dir = path.parent().unwrap_or(path);
    disk.sync_dir(dir)
        .map_err(|source| InstallError::SyncFailed {
            file: path.to_path_buf(),
            source,
        })
}

const COPY_BYTES: u64 = 1 << 20;
