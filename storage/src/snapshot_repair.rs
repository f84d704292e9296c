//! Repairs a corrupt log using the redundancy of its snapshots (docs/decisions/0014). A log with snapshots holds two,
//! so any corruption up to the last one falls into one of two cases:
//!
//! - It is before a complete snapshot. The log then starts at that snapshot.
//! - It is in a snapshot whose contents follow from the preceding entries. Empty placeholder entries then replace the
//!   snapshot.

use crate::compact::create_replacing;
use crate::disk::{Disk, DiskFile};
use crate::error::OpenError;
use crate::recover::{RedundantDamage, find_damaged};
use crate::repair::temporary_path;
use crate::segment::{
    COMPACTED_HEADER_BYTES, CompactedRange, SEGMENT_HEADER_BYTES, SegmentHeader, SegmentStart,
    encode_membership, file_name,
};
use raftline_proto::entry::{EntryHeader, EntryKind, HEADER_BYTES as ENTRY_HEADER_BYTES};
use raftline_proto::ids::{EntryId, GroupId, Index, Offset};
use std::fmt;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

/// The part of a log that a repair discarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotRepair {
    /// All entries before the snapshot in this file.
    Before(PathBuf),
    /// The snapshot in this file.
    Snapshot(PathBuf),
}

impl fmt::Display for SnapshotRepair {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Before(file) => write!(
                formatter,
                "the entries before the snapshot in {}",
                file.display()
            ),
            Self::Snapshot(file) => write!(formatter, "the snapshot in {}", file.display()),
        }
    }
}

/// Discards the corrupt part of a log that [`Log::open`](crate::Log::open) rejected, if a snapshot makes that part
/// redundant. Open the log again afterwards; another failure means further corruption. `committed` is an index known to
/// be committed.
///
/// # Errors
/// Fails if the files cannot be read or written. The log is unchanged.
pub fn repair_with_snapshot<D: Disk>(
    disk: &D,
    dir: &Path,
    group: GroupId,
    committed: Index,
) -> Result<Option<SnapshotRepair>, OpenError> {
    let Some(damaged) = find_damaged(disk, dir, group, committed)? else {
        return Ok(None);
    };

    let failed = |file: &Path| {
        let file = file.to_path_buf();
        move |source| OpenError::Io { file, source }
    };

    match damaged {
        RedundantDamage::Before { snapshot } => {
            let file = dir.join(snapshot.file_name());
            begin_with(disk, &file, snapshot).map_err(failed(&file))?;
            Ok(Some(SnapshotRepair::Before(file)))
        }
        RedundantDamage::Snapshot {
            sequence,
            previous,
            offset,
            position,
            next,
            membership,
        } => {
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
                // A snapshot contains no membership entries, so the next segment's membership applies.
                has_membership: next.has_membership,
                compacted: Some(range),
            };

            replace_with_gaps(disk, &file, header, membership.as_deref(), next.previous)
                .map_err(failed(&file))?;
            Ok(Some(SnapshotRepair::Snapshot(file)))
        }
    }
}

/// Durably marks a segment as the start of the log.
fn begin_with<D: Disk>(disk: &D, file: &Path, header: SegmentHeader) -> io::Result<()> {
    let header = SegmentHeader {
        start: SegmentStart::Begins,
        ..header
    };
    let file = disk.open(file)?;
    file.write_at(&[IoSlice::new(&header.encode())], 0)?;
    file.sync_data()
}

/// Durably replaces the file `name` with a segment that has an empty placeholder for each entry through `last`.
fn replace_with_gaps<D: Disk>(
    disk: &D,
    name: &Path,
    header: SegmentHeader,
    membership: Option<&[u8]>,
    last: EntryId,
) -> io::Result<()> {
    let mut entries = Vec::new();
    let mut index = header.base_index();
    while index <= last.index {
        // Write one frame per entry, because uncommitted entries may still be truncated at any index.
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

    let temporary = temporary_path(name);
    let file = create_replacing(disk, &temporary)?;
    let head = [
        header.encode(),
        membership.map(encode_membership).unwrap_or_default(),
    ]
    .concat();
    file.write_at(&[IoSlice::new(&head), IoSlice::new(&entries)], 0)?;
    file.sync_data()?;

    let dir = name.parent().unwrap_or(name);
    let _dir_hold = disk.hold_dir(dir)?;
    disk.rename(&temporary, name)?;
    disk.sync_dir(dir)
}
