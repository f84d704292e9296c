//! Determines which segments form the log, and checks that they reach the position known to be fsynced.

use super::scan::{Scan, Scanned};
use crate::error::{Damage, OpenError};
use crate::segment::{SEGMENT_HEADER_BYTES, SegmentStart, file_name};
use raftline_proto::entry::EntryError;
use raftline_proto::ids::Position;
use std::path::Path;

/// Returns the indexes of the scanned segment files that form the log, oldest first.
///
/// In sequence order, a segment joins if it starts a log, or if the log so far holds the entry that it continues after.
/// Any later entries are then void. By Raft's Log Matching property, the same term and index imply the same history, so
/// a segment never joins the wrong log. A segment that does not join follows lost data and is discarded.
pub(crate) fn chain(scans: &[Scan]) -> Vec<usize> {
    let mut live: Vec<usize> = Vec::new();
    let mut replaced_through = 0;
    for (nth, scan) in scans.iter().enumerate() {
        let Ok(scanned) = &scan.state else { continue };

        // The process stopped before it removed the files that a compacted segment replaces.
        if scan.sequence <= replaced_through {
            continue;
        }

        let keep_count = match scanned.header.start {
            SegmentStart::Begins => Some(0),
            SegmentStart::Continues => joins(scans, &live, scanned),
        };
        if let Some(keep_count) = keep_count {
            live.truncate(keep_count);
            live.push(nth);
            replaced_through = scanned.header.last_sequence();
        }
    }

    live
}

/// Returns how many of the `live` segments stay in the log if the segment `next` is appended to it. Returns `None` if
/// `next` cannot be appended, because those segments lack the entry that precedes it.
fn joins(scans: &[Scan], live: &[usize], next: &Scanned) -> Option<usize> {
    let previous = next.header.previous;
    for keep_count in (1..=live.len()).rev() {
        let Ok(predecessor) = &scans[live[keep_count - 1]].state else {
            continue;
        };
        if next.header.base_position < predecessor.header.base_position + SEGMENT_HEADER_BYTES {
            return None;
        }
        if predecessor.header.previous.index > previous.index {
            continue;
        }

        if predecessor.header.previous.index == previous.index {
            return (predecessor.header.previous == previous).then_some(keep_count - 1);
        }

        let term = predecessor
            .terms
            .iter()
            .rev()
            .find(|start| start.index <= previous.index)?
            .term;
        return (term == previous.term && previous.index < predecessor.up_to).then_some(keep_count);
    }

    None
}

/// Rejects a log that ends before `floor`, the position known to be fsynced, and names the most likely cause.
pub(super) fn check_floor(
    scans: &[Scan],
    live: &[usize],
    dir: &Path,
    floor: Position,
) -> Result<(), OpenError> {
    let file_of = |scan: &Scan| dir.join(file_name(scan.sequence));
    let corrupt = |file, at, position, reason| OpenError::Corrupt {
        file,
        at,
        position,
        floor,
        reason,
    };

    for nth in live {
        let Ok(Scanned {
            header,
            up_to,
            end,
            next_offset,
            stop,
            ..
        }) = &scans[*nth].state
        else {
            continue;
        };

        // A compacted segment was fsynced before its rename and replaced durable entries. Any missing part was
        // therefore acknowledged, whatever the floor.
        if let Some(range) = header.compacted
            && (range.up_to, range.end, range.next_offset) != (*up_to, *end, *next_offset)
        {
            let reason = if *stop == Damage::Entry(EntryError::Empty) {
                Damage::Missing
            } else {
                *stop
            };

            return Err(corrupt(
                file_of(&scans[*nth]),
                *end,
                header.position(*end),
                reason,
            ));
        }
    }

    let last_live = live
        .last()
        .and_then(|nth| scans[*nth].state.as_ref().ok().map(|state| (*nth, state)));
    let end = last_live.map_or(Position::ZERO, |(_, last)| last.header.position(last.end));
    if end >= floor {
        return Ok(());
    }

    if let Some((nth, last)) = last_live
        && last.stop != Damage::Entry(EntryError::Empty)
    {
        return Err(corrupt(file_of(&scans[nth]), last.end, end, last.stop));
    }

    let next_scan = scans
        .get(last_live.map_or(0, |(nth, _)| nth + 1))
        .filter(|scan| !scan.is_blank);
    if let Some(scan) = next_scan {
        let reason = match &scan.state {
            Ok(scanned) => Damage::Detached {
                previous: scanned.header.previous,
            },
            Err(reason) => *reason,
        };
        return Err(corrupt(file_of(scan), 0, end, reason));
    }

    match last_live {
        Some((nth, last)) => Err(corrupt(
            file_of(&scans[nth]),
            last.end,
            end,
            Damage::Missing,
        )),
        None => Err(corrupt(dir.to_path_buf(), 0, end, Damage::Missing)),
    }
}
