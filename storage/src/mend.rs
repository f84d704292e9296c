//! Doing without bytes that went bad, where a snapshot in the log says the same (docs/decisions/0014). A log that has snapshots holds
//! two, so one of these is true of whatever is damaged up to the last one:
//!
//! - it is below a whole snapshot: the log begins with that from now on;
//! - it is in a snapshot, and what that says is in the log in front of it: gaps take its place.

use crate::compact::create_anew;
use crate::disk::{Disk, DiskFile};
use crate::error::OpenError;
use crate::recover::{Damaged, find_damaged};
use crate::repair::aside;
use crate::segment::{
    COMPACTED_HEADER_BYTES, CompactedRange, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentStart,
    encode_membership, file_name,
};
use raftline_proto::entry::{EntryHeader, EntryKind, HEADER_BYTES as ENTRY_HEADER_BYTES};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset};
use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

/// What a log does without.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mended {
    /// All before the snapshot in this file.
    Before(PathBuf),
    /// The snapshot in this file.
    Snapshot(PathBuf),
}

impl fmt::Display for Mended {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Before(file) => write!(formatter, "all before the snapshot in {}", file.display()),
            Self::Snapshot(file) => write!(formatter, "the snapshot in {}", file.display()),
        }
    }
}

/// Has a log that [`Log::open`](crate::Log::open) calls corrupt do without what is damaged, if a snapshot allows it. Open it again
/// then; if that fails too, more is damaged. `committed` is an entry up to which the log is known to be committed.
///
/// # Errors
/// If the files cannot be read or written. The log is as it was.
pub fn mend<D: Disk>(
    disk: &D,
    dir: &Path,
    group: GroupId,
    committed: Index,
) -> Result<Option<Mended>, OpenError> {
    let Some(damaged) = find_damaged(disk, dir, group, committed)? else { return Ok(None) };
    let failed = |file: &Path| {
        let file = file.to_path_buf();
        move |source| OpenError::Io { file, source }
    };
    match damaged {
        Damaged::Before { snapshot } => {
            let file = dir.join(snapshot.file_name());
            begin_with(disk, &file, snapshot).map_err(failed(&file))?;
            Ok(Some(Mended::Before(file)))
        }
        Damaged::Snapshot { sequence, previous, offset, position, next, membership } => {
            let file = dir.join(file_name(sequence));
            let entries_at = COMPACTED_HEADER_BYTES + next.entries_at() - SEGMENT_HEADER_BYTES;
            let range = CompactedRange {
                last_sequence: sequence,
                up_to: next.base_index(),
                next_offset: next.base_offset,
                end_position: next.base_position,
                end: entries_at + u64::from(next.snapshot_before) * ENTRY_HEADER_BYTES as u64,
                clean_through: Index::ZERO,
                tombstones_before: Offset::ZERO,
            };
            let header = SegmentHeader {
                group,
                sequence,
                start: SegmentStart::Continues,
                previous,
                base_offset: offset,
                base_position: position,
                snapshot_before: 0,
                // A snapshot has no memberships in it.
                has_membership: next.has_membership,
                compacted: Some(range),
            };
            leave_out(disk, &file, header, membership.as_deref(), next.previous).map_err(failed(&file))?;
            Ok(Some(Mended::Snapshot(file)))
        }
    }
}

/// Has the log begin with a segment, durably.
fn begin_with<D: Disk>(disk: &D, file: &Path, header: SegmentHeader) -> io::Result<()> {
    let header = SegmentHeader { start: SegmentStart::Begins, ..header };
    let file = disk.open(file)?;
    file.write_at(&[IoSlice::new(&header.encode())], 0)?;
    file.sync_data()
}

/// Puts a segment in the place of a file that has a gap for each entry through `last`, durably.
fn leave_out<D: Disk>(
    disk: &D,
    name: &Path,
    header: SegmentHeader,
    membership: Option<&[u8]>,
    last: EntryId,
) -> io::Result<()> {
    let mut entries = Vec::new();
    let mut index = header.base_index();
    while index <= last.index {
        // One frame each: what is not committed may still be cut anywhere.
        let gap = EntryHeader {
            group: header.group,
            id: EntryId::new(last.term, index),
            kind: EntryKind::Gap,
            base_offset: header.base_offset,
            record_count: 0,
            payload_bytes: 0,
        };
        entries.extend_from_slice(&gap.encode(&[]));
        index = index.next();
    }
    let made = aside(name);
    let file = create_anew(disk, &made)?;
    let head = [header.encode(), membership.map(encode_membership).unwrap_or_default()].concat();
    file.write_at(&[IoSlice::new(&head), IoSlice::new(&entries)], 0)?;
    file.sync_data()?;
    let dir = name.parent().unwrap_or(name);
    let _held = disk.hold_dir(dir)?;
    disk.rename(&made, name)?;
    disk.sync_dir(dir)
}
