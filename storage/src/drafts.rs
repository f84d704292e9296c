//! Outlines that are picked while their entries are written, so that a footer need not read its segment once more (docs/decisions/0022).
//!
//! A draft covers a segment from some entry to its end. It may be dropped at any time: the next one begins later, and what lies before is read.

use crate::outline::{Outline, Outliner};
use crate::segment::Segment;
use raftline_proto::entry::{EntryHeader, EntryKind};

/// Of one log's last segments, oldest first.
#[derive(Default)]
pub(crate) struct Drafts(Vec<Draft>);

struct Draft {
    sequence: u64,
    /// The bytes of the file whose entries it has seen.
    from: u64,
    up_to: u64,
    outliner: Outliner,
}

impl Drafts {
    /// An entry was written where `segment`, which is sealed at `segment_bytes`, has ended so far.
    pub(crate) fn note(
        &mut self,
        segment: &Segment,
        segment_bytes: u64,
        header: EntryHeader,
        payload: [&[u8]; 2],
    ) {
        // A gap may stand for many entries: it is left to who reads.
        if segment.end < UNDRAFTED_BYTES.min(segment_bytes / 16) || header.kind == EntryKind::Gap {
            return;
        }
        let (sequence, at) = (segment.header.sequence, segment.end);
        let goes_on = |draft: &Draft| draft.ends_with(segment) && draft.outliner.count() < DRAFT_COUNT_MAX;
        if !self.0.last().is_some_and(goes_on) {
            self.0.retain(|draft| draft.sequence < sequence && sequence - draft.sequence < DRAFTS_MAX);
            self.0.push(Draft { sequence, from: at, up_to: at, outliner: Outliner::default() });
        }
        if let Some(draft) = self.0.last_mut() {
            draft.outliner.note_entry(header, payload);
            draft.up_to += header.entry_bytes();
        }
    }

    /// A place in a sealed segment, and the outline of all that follows it.
    pub(crate) fn take(&mut self, segment: &Segment) -> Option<(u64, Outline)> {
        let draft = self.0.remove(self.0.iter().position(|draft| draft.ends_with(segment))?);
        Some((draft.from, draft.outliner.finish()))
    }
}

impl Draft {
    /// Not so once the segment is truncated or compacted.
    fn ends_with(&self, segment: &Segment) -> bool {
        self.sequence == segment.header.sequence
            && self.up_to == segment.end
            && segment.header.compacted.is_none()
    }
}

/// So much at a segment's beginning is read for its footer: a log that holds little spends no memory here.
const UNDRAFTED_BYTES: u64 = 256 << 10;

/// A draft with so many producers and kept entries is dropped.
const DRAFT_COUNT_MAX: usize = 256;

/// Segments whose footers are further behind are read.
const DRAFTS_MAX: u64 = 32;
