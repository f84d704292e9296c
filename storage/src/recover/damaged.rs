//! What of a damaged log a snapshot makes up for.

use super::chain::chain;
use super::scan::{Footers, Scan, Scanned, scan_all};
use crate::disk::Disk;
use crate::error::OpenError;
use crate::segment::SegmentHeader;
use bytes::Bytes;
use raftline_proto::ids::{EntryId, GroupId, Index, Offset, Position};
use std::path::Path;

/// Something that a log can do without.
pub(crate) enum Damaged {
    /// All before a snapshot.
    Before {
        /// The segment that begins with it.
        snapshot: SegmentHeader,
    },
    /// A snapshot.
    Snapshot {
        /// Its file's.
        sequence: u64,
        /// The entry before it,
        previous: EntryId,
        /// the offset after that,
        offset: Offset,
        /// and where that ends in the log.
        position: Position,
        /// The segment after it,
        next: SegmentHeader,
        /// and the membership behind that one's header.
        membership: Option<Bytes>,
    },
}

/// Looks behind the place where a log ends before its time. Of what is at or below `committed` no other history counts.
pub(crate) fn find_damaged<D: Disk>(
    disk: &D,
    dir: &Path,
    group: GroupId,
    committed: Index,
) -> Result<Option<Damaged>, OpenError> {
    let scans = scan_all(disk, dir, group, Footers::NONE)?;
    let live = chain(&scans);
    let behind = live.last().map_or(0, |last| last + 1);
    for (nth, scan) in scans.iter().enumerate().skip(behind) {
        let Ok(scanned) = &scan.state else { continue };
        let is_committed = scanned.up_to <= committed.next();
        let stands = scanned.is_whole_snapshot && is_followed_whole(&scans[nth + 1..], scanned.up_to);
        if stands && is_committed {
            return Ok(Some(Damaged::Before { snapshot: scanned.header }));
        }
        if let Some(damaged) = snapshot_before(&scans, &live, nth, scanned) {
            return Ok(Some(damaged));
        }
    }
    Ok(None)
}

/// Whether what comes after a snapshot leaves all of it: it may have been cut before it was committed, and other entries have its
/// indexes.
fn is_followed_whole(after: &[Scan], up_to: Index) -> bool {
    match after.iter().find(|scan| !scan.is_blank).map(|scan| &scan.state) {
        Some(Ok(next)) => next.header.base_index() == up_to,
        Some(Err(_)) => false,
        None => true,
    }
}

/// The snapshot in front of a segment, if that alone is missing between it and the log.
fn snapshot_before(scans: &[Scan], live: &[usize], nth: usize, scanned: &Scanned) -> Option<Damaged> {
    let next = scanned.header;
    let first = next.base_index().0.checked_sub(next.snapshot_before.into()).map(Index)?;
    if next.snapshot_before == 0 {
        return None;
    }
    // What is left of the snapshot may be a part of the log.
    let (at, before) = live.iter().rev().take(2).find_map(|at| {
        let before = scans[*at].state.as_ref().ok()?;
        (before.up_to == first && before.header.base_index() < first).then_some((*at, before))
    })?;
    // Its file has the number between those two. Were others missing as well, what the log ends with might have been cut.
    let sequence = next.sequence.checked_sub(1).filter(|own| *own == before.header.last_sequence() + 1)?;
    let previous = EntryId::new(before.terms.last()?.term, first.previous()?);
    let own = scans[at + 1..nth].iter().find_map(|scan| scan.state.as_ref().ok());
    let is_damaged = own.is_none_or(|own| own.header.previous == previous && own.up_to < next.base_index());
    (is_damaged && previous.term <= next.previous.term).then_some(Damaged::Snapshot {
        sequence,
        previous,
        offset: before.next_offset,
        position: before.header.position(before.end),
        next,
        membership: scanned.membership.clone(),
    })
}
