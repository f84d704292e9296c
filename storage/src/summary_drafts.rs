//! Collects a summary of each segment while its entries are written (docs/decisions/0022). The summary holds the
//! entries from which a replica rebuilds its state, and is later stored in the segment's footer. Collecting it now
//! saves rereading the segment then.
//!
//! An unfinished summary, called a draft, covers a segment from some entry to its end. It may be dropped at any time.
//! The next draft then starts later, and the job that writes the footer reads the part before it.

use crate::segment::Segment;
use crate::segment_summary::{SegmentSummary, SummaryBuilder};
use raftline_proto::entry::{EntryHeader, EntryKind};

/// The summaries that are being collected for the footers of one log's most recent segments, oldest first.
#[derive(Default)]
pub(crate) struct SummaryDrafts(Vec<Draft>);

struct Draft {
    sequence: u64,
    /// The file offset of the first entry that is covered by the summary being collected for this segment's footer.
    from: u64,
    /// The file offset after the last entry that is covered by the summary being collected for this segment's footer.
    up_to: u64,
    builder: SummaryBuilder,
}

impl SummaryDrafts {
    /// Adds an entry that was just written at the end of `segment`, whose size limit is `segment_bytes`.
    pub(crate) fn note(
        &mut self,
        segment: &Segment,
        segment_bytes: u64,
        header: EntryHeader,
        payload: [&[u8]; 2],
    ) {
        // A gap may cover many entries, so leave it to the footer job's scan.
        if segment.end < UNDRAFTED_BYTES.min(segment_bytes / 16) || header.kind == EntryKind::Gap {
            return;
        }

        let sequence = segment.header.sequence;
        let at = segment.end;
        let can_extend =
            |draft: &Draft| draft.ends_with(segment) && draft.builder.count() < DRAFT_COUNT_MAX;
        if !self.0.last().is_some_and(can_extend) {
            self.0.retain(|draft| {
                draft.sequence < sequence && sequence - draft.sequence < DRAFTS_MAX
            });
            self.0.push(Draft {
                sequence,
                from: at,
                up_to: at,
                builder: SummaryBuilder::default(),
            });
        }

        if let Some(draft) = self.0.last_mut() {
            draft.builder.note_entry(header, payload);
            draft.up_to += header.entry_bytes();
        }
    }

    /// Removes the summary collected for a sealed segment. Returns the file offset where its coverage starts, and the
    /// summary from there to the end.
    pub(crate) fn take(&mut self, segment: &Segment) -> Option<(u64, SegmentSummary)> {
        let draft = self
            .0
            .remove(self.0.iter().position(|draft| draft.ends_with(segment))?);
        Some((draft.from, draft.builder.finish()))
    }
}

impl Draft {
    /// Returns whether the collected summary reaches the segment's end, which is false after truncation or compaction.
    fn ends_with(&self, segment: &Segment) -> bool {
        self.sequence == segment.header.sequence
            && self.up_to == segment.end
            && segment.header.compacted.is_none()
    }
}

/// A log collects a summary of each segment while writing it, to store in the segment's footer. It skips this many
/// bytes at the start of a segment, so that a small log spends no memory on a summary.
const UNDRAFTED_BYTES: u64 = 256 << 10;

/// The limit on the producers and entries in the summary that a log collects in memory for a segment's footer. At the
/// limit, the summary is dropped, and writing the footer rereads that part of the segment.
const DRAFT_COUNT_MAX: usize = 256;

/// The number of recent segments whose footer summaries are kept in memory. Writing the footer of an older segment
/// rereads that segment.
const DRAFTS_MAX: u64 = 32;
