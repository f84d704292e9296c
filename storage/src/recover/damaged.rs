//! Finds corruption that a snapshot makes redundant.

use super::chain::chain;
use super::scan::{Footers, Scan, Scanned, scan_all};
use crate::disk::Disk;
use crate::error::OpenError;
use crate::segment::SegmentHeader;
use bytes::Bytes;
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position};
use std::path::Path;

/// A corrupt part that can be discarded from a log.
pub(crate) enum RedundantDamage {
    /// The corruption precedes a complete snapshot, so all entries before that snapshot can be discarded.
    Before {
        /// The segment that starts with the snapshot.
        snapshot: SegmentHeader,
    },
    /// The corruption is in a snapshot, which can be discarded because the earlier entries hold the same state.
    Snapshot {
        /// The number of the segment file that holds the corrupt snapshot.
        sequence: u64,
        /// The entry before the snapshot.
        previous: EntryId,
        /// The record offset after the entry that precedes the snapshot.
        offset: Offset,
        /// The byte position in the log after the entry that precedes the snapshot.
        position: Position,
        /// The header of the segment after the snapshot.
        next: SegmentHeader,
        /// The encoded Raft membership stored in the segment after the snapshot, if any.
        membership: Option<Bytes>,
    },
}

/// Searches a corrupt log for a snapshot that makes the corrupt part unnecessary, looking at the segments after the
/// last readable entry. `committed` is an index through which no later leader can have replaced entries.
pub(crate) fn find_damaged<D: Disk>(
    disk: &D,
    dir: &Path,
    group: GroupId,
    committed: Index,
) -> Result<Option<RedundantDamage>, OpenError> {
    let scans = scan_all(disk, dir, group, Footers::NONE)?;
    let live = chain(&scans);
    let first_detached = live.last().map_or(0, |last| last + 1);
    for (nth, scan) in scans.iter().enumerate().skip(first_detached) {
        let Ok(scanned) = &scan.state else { continue };

        let is_committed = scanned.up_to <= committed.next();
        let is_usable_snapshot =
            scanned.is_whole_snapshot && is_followed_whole(&scans[nth + 1..], scanned.up_to);
        if is_usable_snapshot && is_committed {
            return Ok(Some(RedundantDamage::Before {
                snapshot: scanned.header,
            }));
        }

        if let Some(damaged) = snapshot_before(&scans, &live, nth, scanned) {
            return Ok(Some(damaged));
        }
    }

    Ok(None)
}

/// Returns whether the segment that follows a snapshot starts after the snapshot's last entry. If it starts earlier,
/// the snapshot was truncated before it was committed, and other entries have reused its indexes.
fn is_followed_whole(after: &[Scan], up_to: Index) -> bool {
    let next_scan = after.iter().find(|scan| !scan.is_blank);
    match next_scan.map(|scan| &scan.state) {
        Some(Ok(next)) => next.header.base_index() == up_to,
        Some(Err(_)) => false,
        None => true,
    }
}

/// Returns the snapshot that precedes segment `nth`, if that snapshot is the only part missing between the readable
/// start of the log and that segment.
fn snapshot_before(
    scans: &[Scan],
    live: &[usize],
    nth: usize,
    scanned: &Scanned,
) -> Option<RedundantDamage> {
    let next = scanned.header;
    let first = next
        .base_index()
        .0
        .checked_sub(next.snapshot_before.into())
        .map(Index)?;

    if next.snapshot_before == 0 {
        return None;
    }

    // The valid beginning of the snapshot may be the last live segment.
    let (at, predecessor) = live.iter().rev().take(2).find_map(|at| {
        let predecessor = scans[*at].state.as_ref().ok()?;
        (predecessor.up_to == first && predecessor.header.base_index() < first)
            .then_some((*at, predecessor))
    })?;

    // Exactly one sequence must be missing. Otherwise another lost segment might have truncated the log's end.
    let sequence = next
        .sequence
        .checked_sub(1)
        .filter(|sequence| *sequence == predecessor.header.last_sequence() + 1)?;
    let previous = EntryId::new(predecessor.terms.last()?.term, first.previous()?);
    let snapshot = scans[at + 1..nth]
        .iter()
        .find_map(|scan| scan.state.as_ref().ok());
    let is_damaged = snapshot.is_none_or(|snapshot| {
        snapshot.header.previous == previous && snapshot.up_to < next.base_index()
    });

    (is_damaged && previous.term <= next.previous.term).then_some(RedundantDamage::Snapshot {
        sequence,
        previous,
        offset: predecessor.next_offset,
        position: predecessor.header.position(predecessor.end),
        next,
        membership: scanned.membership.clone(),
    })
}
