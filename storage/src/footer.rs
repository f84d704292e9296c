//! The footer of a sealed segment: an index and summary at the end of the file, with everything that startup would
//! otherwise learn by scanning the segment (docs/decisions/0022). `FORMAT.md` has the layout.
//!
//! A footer is a cache. It is written some time after the segment's last entry commits, and is never fsynced. If it is
//! missing, incomplete or from another segment, recovery scans the segment instead.

use crate::allocate::whole_pages;
use crate::disk::{Disk, DiskFile};
use crate::index::{SparseIndex, get_timed, put_timed};
use crate::log::Log;
use crate::recover::{Reader, Scanned, scan_entries};
use crate::segment::{Segment, SegmentHeader, SegmentStart, crc32, u32_at, u64_at};
use crate::segment_summary::{SegmentSummary, SummaryBuilder};
use crate::segment_times::SegmentTimes;
use bytes::Bytes;
use raftline_proto::cursor::{self, Writer};
use raftline_proto::entry::{EntryHeader, EntryKind, HEADER_BYTES};
use raftline_proto::ids::{EntryId, Index, Offset, Term};
use std::io::{self, IoSlice};
use std::path::PathBuf;

/// A job that writes the footer (index and summary) of one sealed segment. It reads some or all of the segment, so run
/// it off the log's thread.
pub struct FooterJob<D: Disk> {
    disk: D,
    path: PathBuf,
    header: SegmentHeader,
    /// The file offset where the log's entries end. Truncated entries may follow.
    end: u64,
    times: SegmentTimes,
    /// The summary of the segment that was collected in memory while its entries were written, if any. The number is
    /// the file offset from which the summary covers the segment.
    drafted: Option<(u64, Box<Scanned>)>,
}

impl<D: Disk> Log<D> {
    /// Returns a job that appends a footer (an index and summary that let startup skip scanning) to the next sealed
    /// segment that lacks one. The segment must have at least `bytes_min`, and all its entries must be `committed`.
    /// Each segment is returned only once.
    pub fn footer_wanted(&mut self, committed: Index, bytes_min: u64) -> Option<FooterJob<D>> {
        let durable = self.durability.through;
        let needs_footer = |pair: &[Segment]| {
            let segment = &pair[0];
            let next = &pair[1];
            // Until the next segment is durable, a power cut may make this one the active segment again.
            let is_final = segment.up_to <= committed.next() && next.header.base_position < durable;
            !segment.has_footer
                && segment.end >= bytes_min
                && is_final
                && !segment.ends_before_its_range()
        };
        let nth = self.segments.windows(2).position(needs_footer)?;

        self.segments[nth].has_footer = true;
        let Segment { header, end, .. } = self.segments[nth];
        let drafted = self
            .drafts
            .take(&self.segments[nth])
            .map(|(from, summary)| {
                (
                    from,
                    Box::new(Scanned {
                        summary,
                        ..self.as_scanned(&self.segments[nth])
                    }),
                )
            });

        Some(FooterJob {
            disk: self.files.disk.clone(),
            path: self.files.path(header.sequence),
            header,
            end,
            times: self.segments[nth].times.clone(),
            drafted,
        })
    }

    /// Returns the facts about an uncompacted segment that its footer stores so that startup need not scan it. Omits
    /// the entries from which a replica rebuilds its state.
    fn as_scanned(&self, segment: &Segment) -> Scanned {
        let &Segment {
            header,
            up_to,
            end,
            next_offset,
            ..
        } = segment;

        let base = segment.base_index();
        let first = self.term_at(base).map(|term| EntryId::new(term, base));
        let later = self
            .terms
            .iter()
            .copied()
            .filter(|start| base < start.index && start.index < up_to);
        let terms = first.into_iter().chain(later).collect();
        let index = segment.index.clone();

        Scanned {
            up_to,
            end,
            next_offset,
            terms,
            index,
            ..Scanned::empty(header, None)
        }
    }

    /// Takes the stored summary of the segment that starts at `from`: the few entries from which a replica rebuilds its
    /// state. The caller then need not [`Log::replay`] that segment. Only segments that were opened from their footers
    /// have a summary. Each is returned once, in log order.
    pub fn take_summary(&mut self, from: Index) -> Option<SegmentSummary> {
        let (first, _) = self.summaries.front()?.first()?;
        if first.id.index == from {
            self.summaries.pop_front()
        } else {
            None
        }
    }

    /// Returns the first index of the next segment whose summary the caller has not taken yet. A summary holds the few
    /// entries from which a replica rebuilds its state.
    #[must_use]
    pub fn next_summary(&self) -> Option<Index> {
        self.summaries
            .front()?
            .first()
            .map(|(first, _)| first.id.index)
    }
}

impl<D: Disk> FooterJob<D> {
    /// Scans the part of the segment that was not summarised while it was written, and appends the footer. Does nothing
    /// if that part is corrupt or the file was replaced.
    ///
    /// # Errors
    /// Any I/O error. It is harmless: the next startup scans the segment.
    pub fn run(self) -> io::Result<()> {
        let file = self.disk.open(&self.path)?;
        let undrafted = self.drafted.as_ref().map_or(self.end, |(from, _)| *from);
        let mut reader = Reader::new(&*file, undrafted);
        let stored_header =
            SegmentHeader::decode(reader.bytes(0, self.header.entries_at())?.unwrap_or(&[]));
        if stored_header.map(identity) != Ok(identity(self.header)) {
            return Ok(());
        }

        let mut builder = SummaryBuilder::default();
        let scanned = scan_entries(&mut reader, self.header, None, |frame| builder.note(frame))?;
        if scanned.end != undrafted || file.len()? < self.end {
            return Ok(());
        }

        let scanned = self.drafted.map_or(scanned, |(_, draft)| *draft);
        for (header, payload) in scanned.summary.iter() {
            builder.note_entry(*header, [payload, &[]]);
        }

        let scanned = Scanned {
            summary: builder.finish(),
            times: self.times,
            ..scanned
        };
        append(&*file, &scanned)?;

        file.set_modified(scanned.times.last_arrival);
        Ok(())
    }
}

/// Appends a footer with the scan result `scanned` to a sealed segment, so that startup need not scan it again. Does
/// nothing if the footer would be too large.
pub(crate) fn append<F: DiskFile>(file: &F, scanned: &Scanned) -> io::Result<()> {
    let footer = encode(scanned);
    let bytes = footer.len() as u64;
    if bytes > BODY_BYTES_MAX {
        return Ok(());
    }

    // The footer gets its own pages, so that a torn write cannot affect an entry.
    let mut at = whole_pages(file.len()?);
    // The file's length must signal that there is a footer. See `may_have_one`.
    at += u64::from(!may_have_one(at + bytes, scanned.header));
    file.reserve(at, at + bytes)?;
    file.write_at(&[IoSlice::new(&footer)], at)
}

/// Reads the footer of a file of `len` bytes. Returns its file offset and contents, or `None` if there is no valid
/// footer.
pub(crate) fn read<F: DiskFile>(
    file: &F,
    len: u64,
    header: SegmentHeader,
) -> io::Result<Option<(u64, Scanned)>> {
    let Some(trailer_at) = len
        .checked_sub(TRAILER_BYTES)
        .filter(|_| may_have_one(len, header))
    else {
        return Ok(None);
    };

    let mut trailer = [0; 16];
    file.read_at(&mut trailer, trailer_at)?;
    let body_bytes = u64_at(&trailer, 0);
    if u32_at(&trailer, 12) != MAGIC || body_bytes > trailer_at.min(BODY_BYTES_MAX) {
        return Ok(None);
    }

    let at = trailer_at - body_bytes;
    let mut body = vec![0; usize::try_from(body_bytes).map_err(io::Error::other)?];
    file.read_at(&mut body, at)?;

    let is_intact = crc32(&body) == u32_at(&trailer, 8);
    let scanned = is_intact.then(|| decode(&body, header)).flatten();
    Ok(scanned
        .filter(|scanned| scanned.end <= at)
        .map(|scanned| (at, scanned)))
}

/// Returns whether a segment file of `len` bytes is long enough to end in a footer. A footer must lie beyond the space
/// for entries, because a producer could otherwise craft a record that looks like one. That space ends at a page
/// boundary or, in a compacted segment, where the header says.
fn may_have_one(len: u64, header: SegmentHeader) -> bool {
    header
        .compacted
        .map_or(len != whole_pages(len), |range| len > range.end)
}

/// Encodes a segment header for comparison with the one in a footer. Clears `start`, the only field that can change
/// after the footer was written.
pub(crate) fn identity(header: SegmentHeader) -> Vec<u8> {
    SegmentHeader {
        start: SegmentStart::Continues,
        ..header
    }
    .encode()
}

/// Encodes the footer's body and trailer.
pub(crate) fn encode(scanned: &Scanned) -> Vec<u8> {
    let mut writer = Writer::after(identity(scanned.header));
    for field in [
        scanned.up_to.0,
        scanned.end,
        scanned.next_offset.0,
        scanned.dirty.at,
    ] {
        writer.u64(field);
    }

    put_timed(&mut writer, scanned.dirty.time);
    scanned.index.encode(&mut writer, scanned.times.accuracy);
    writer.u64(scanned.terms.len() as u64);
    for start in &scanned.terms {
        writer.u64(start.term.0);
        writer.u64(start.index.0);
    }

    for (header, payload) in &scanned.summary {
        // Encode it as an entry with the kept part of the payload, followed by the real payload size.
        let payload_bytes = u32::try_from(payload.len()).unwrap_or(u32::MAX);
        writer.bytes(
            &EntryHeader {
                payload_bytes,
                ..*header
            }
            .encode(&[payload]),
        );

        writer.bytes(payload);
        writer.u32(header.payload_bytes);
    }

    let body = writer.into_bytes();
    let body_bytes = body.len() as u64;
    let crc = crc32(&body);
    let mut writer = Writer::after(body);
    writer.u64(body_bytes);
    writer.u32(crc);
    writer.u32(MAGIC);
    writer.into_bytes()
}

fn decode(body: &[u8], header: SegmentHeader) -> Option<Scanned> {
    let mut reader = cursor::Reader::new(body.strip_prefix(&identity(header)[..])?);
    let mut scanned = Scanned::empty(header, None);
    scanned.up_to = Index(reader.u64().ok()?);
    scanned.end = reader.u64().ok()?;
    scanned.next_offset = Offset(reader.u64().ok()?);
    scanned.dirty.at = reader.u64().ok()?;
    scanned.dirty.time = get_timed(&mut reader).ok()?;
    (scanned.index, scanned.times.accuracy) = SparseIndex::decode(&mut reader).ok()?;

    for _ in 0..reader.u64().ok()? {
        scanned.terms.push(EntryId::new(
            Term(reader.u64().ok()?),
            Index(reader.u64().ok()?),
        ));
    }

    while !reader.is_empty() {
        let mut entry = EntryHeader::decode(reader.bytes(HEADER_BYTES).ok()?).ok()?;
        let payload_bytes = usize::try_from(entry.payload_bytes).ok()?;
        let payload = Bytes::copy_from_slice(reader.bytes(payload_bytes).ok()?);
        entry.payload_bytes = reader.u32().ok()?;
        if entry.kind == EntryKind::Membership {
            scanned.memberships.push((entry.id.index, payload.clone()));
        }
        scanned.summary.push((entry, payload));
    }

    Some(scanned)
}

/// The magic number of a segment footer, "RFT1". A new layout needs a new magic, so that older versions ignore the
/// footer and scan the segment.
const MAGIC: u32 = 0x3154_4652;
const TRAILER_BYTES: u64 = 16;
/// The size limit of a segment's footer, the stored index that lets startup skip scanning the segment. Beyond this
/// size, scanning is just as fast.
const BODY_BYTES_MAX: u64 = 16 << 20;
