//! Recovers a log from its directory: scans each segment or loads its footer, and finds the chain of segments that form
//! the log.
//!
//! This module only reads. [`crate::Log::open`] acts on the result, whereas the offline tools and the simulator's
//! checkers just inspect it.
//!
//! The scan stops at the first bytes that are not the next entry. If it has reached the durable floor, the position
//! known to be fsynced, the rest was never acknowledged and is truncated. Otherwise acknowledged data may be missing:
//! nothing is truncated, and the error names the location.

mod chain;
mod damaged;
mod scan;

pub(crate) use chain::chain;
pub(crate) use damaged::{RedundantDamage, find_damaged};
pub(crate) use scan::{
    ExpectedEntry, Footers, Frame, Reader, Scan, Scanned, gap_in, next_entry, scan_all,
    scan_entries, truncate,
};

use crate::allocate::BlankFile;
use crate::disk::Disk;
use crate::error::{Damage, OpenError};
use crate::memberships::Memberships;
use crate::segment::{Segment, SegmentHeader, file_name};
use crate::segment_summary::SegmentSummary;
use chain::check_floor;
use raftline_proto::ids::{EntryId, GroupId, Index, Position};
use scan::{list_log, scan_listed};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};

/// The findings of opening a log, for logging and for the offline tools.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// The segment files found, in order of their sequence.
    pub segments: Vec<SegmentReport>,
    /// The length of the incomplete write that was truncated from the end of the log, up to its last non-zero byte.
    pub bytes_cut: u64,
    /// Whether invalid data followed the last entry: an incomplete write, or corrupt entries.
    pub torn: bool,
    /// The number of bytes at the log's end that were written again and fsynced when it was opened, because they may
    /// have existed only in the page cache.
    pub bytes_settled: u64,
    /// Whether the directory holds segment files that were received from a leader but not installed
    /// ([`crate::ship::Staging`]).
    pub has_staged: bool,
}

/// The findings for one segment file.
#[derive(Clone, Debug)]
pub struct SegmentReport {
    pub file: PathBuf,
    pub bytes: u64,
    /// The header, if it is valid.
    pub header: Option<SegmentHeader>,
    /// The entry index and the file offset that follow the segment's last valid entry.
    pub end: Option<(Index, u64)>,
    /// The reason why the scan stopped. `EntryError::Empty` is the normal end.
    pub stop: Damage,
    /// Whether the segment is part of the current log.
    pub live: bool,
    /// Whether the file was preallocated for the next segment.
    pub blank: bool,
}

/// The result of scanning a log's directory.
pub(crate) struct Recovered {
    /// The names of all files in the directory.
    pub(crate) names: Vec<String>,
    /// The log's segments in order, each truncated to where the next one starts.
    pub(crate) segments: Vec<Segment>,
    /// The first entry of each term.
    pub(crate) terms: Vec<EntryId>,
    pub(crate) memberships: Memberships,
    /// For each segment that was not scanned, the summary stored in its footer: the few entries from which a replica
    /// rebuilds its state.
    pub(crate) summaries: VecDeque<SegmentSummary>,
    /// The numbers of the segment files that are not part of the log.
    pub(crate) dead: Vec<u64>,
    /// The last file, if it was preallocated and never used.
    pub(crate) blank: Option<BlankFile>,
    /// The number for the next segment file, which is higher than any in use.
    pub(crate) next_sequence: u64,
    /// Whether only zeros follow the last entry, so that the last segment can be appended to.
    pub(crate) tail_is_zero: bool,
    pub(crate) report: Recovery,
}

/// Scans `dir`. A missing directory is an empty log.
pub(crate) fn recover<D: Disk>(
    disk: &D,
    dir: &Path,
    group: GroupId,
    floor: Position,
    footers: Footers,
) -> Result<Recovered, OpenError> {
    let names = list_log(disk, dir)?;
    let scans = scan_listed(disk, dir, &names, group, footers)?;
    let live = chain(&scans);
    check_floor(&scans, &live, dir, floor)?;

    let mut recovered = Recovered {
        names,
        segments: Vec::with_capacity(live.len()),
        terms: Vec::new(),
        memberships: Memberships::default(),
        summaries: VecDeque::new(),
        dead: Vec::new(),
        blank: None,
        next_sequence: scans.iter().map(last_sequence).max().unwrap_or(0) + 1,
        tail_is_zero: true,
        report: Recovery::default(),
    };

    let is_damaged = |scan: &Scan| scan.state.is_err() && !scan.is_blank && scan.len > 0;
    let later_scans = scans.iter().skip(live.last().map_or(0, |last| last + 1));
    let has_later_damage = later_scans.into_iter().any(is_damaged);
    for (nth, scan) in scans.into_iter().enumerate() {
        let path = dir.join(file_name(scan.sequence));
        recovered
            .report
            .segments
            .push(report_of(&scan, &path, live.contains(&nth)));

        match scan.state {
            Ok(scanned) if live.contains(&nth) => {
                push_live(disk, &path, scanned, scan.len, &mut recovered)
                    .map_err(|source| OpenError::Io { file: path, source })?;
            }
            Err(_) if scan.is_blank => {
                recovered.blank = Some(BlankFile {
                    sequence: scan.sequence,
                    bytes: scan.len,
                });
            }
            Ok(_) | Err(_) => recovered.dead.push(scan.sequence),
        }
    }

    recovered.report.torn = has_later_damage || recovered.report.bytes_cut > 0;
    Ok(recovered)
}

/// Returns the highest segment number that a file uses, which for a compacted file includes the numbers of all segments
/// that it replaced. A new segment needs a higher number, or recovery would discard it as already replaced.
fn last_sequence(scan: &Scan) -> u64 {
    scan.state
        .as_ref()
        .map_or(scan.sequence, |scanned| scanned.header.last_sequence())
        .max(scan.sequence)
}

fn report_of(scan: &Scan, path: &Path, live: bool) -> SegmentReport {
    let scanned = scan.state.as_ref();
    SegmentReport {
        file: path.to_path_buf(),
        bytes: scan.len,
        header: scanned.ok().map(|scanned| scanned.header),
        end: scanned.ok().map(|scanned| (scanned.up_to, scanned.end)),
        stop: scanned.map_or_else(|damage| *damage, |scanned| scanned.stop),
        live,
        blank: scan.is_blank,
    }
}

/// Appends a scanned segment to the recovered log. Drops the previous segment's entries from the index at which this
/// one starts.
fn push_live<D: Disk>(
    disk: &D,
    path: &Path,
    scanned: Scanned,
    len: u64,
    recovered: &mut Recovered,
) -> io::Result<()> {
    let base_index = scanned.header.base_index();
    if let Some(previous) = recovered.segments.last_mut() {
        if previous.up_to > base_index {
            let path = path.with_file_name(previous.header.file_name());
            truncate(previous, &*disk.open(&path)?, base_index)?;
        }
        recovered.terms.retain(|start| start.index < base_index);
        recovered.memberships.truncate(base_index);
    } else {
        recovered.memberships = Memberships::starting_with(scanned.membership);
    }

    for (index, payload) in scanned.memberships {
        recovered.memberships.push(index, payload);
    }

    for start in scanned.terms {
        let is_new_term = recovered
            .terms
            .last()
            .is_none_or(|last| last.term != start.term);
        if is_new_term {
            recovered.terms.push(start);
        }
    }

    // A compacted segment is never appended to, because its header records where its entries end.
    let is_compacted = scanned.header.compacted.is_some();
    recovered.tail_is_zero = scanned.tail_used == 0 && !is_compacted && !scanned.has_footer;
    if !scanned.summary.is_empty() {
        recovered.summaries.push_back(scanned.summary);
    }
    recovered.report.bytes_cut = scanned.tail_used;
    recovered.segments.push(Segment {
        header: scanned.header,
        up_to: scanned.up_to,
        end: scanned.end,
        next_offset: scanned.next_offset,
        // If any data follows the last entry, the whole file counts as written.
        written: if scanned.tail_used == 0 {
            scanned.end
        } else {
            len
        },
        allocated: len,
        index: scanned.index,
        times: scanned.times,
        dirty: scanned.dirty,
        is_snapshot: scanned.is_snapshot,
        has_footer: scanned.has_footer,
    });

    Ok(())
}

fn newer(path: &Path, what: &'static str, version: u16, version_max: u16) -> OpenError {
    OpenError::NewerVersion {
        file: path.to_path_buf(),
        what,
        found: version,
        known: version_max,
    }
}
