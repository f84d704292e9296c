//! Summarises a segment as the few entries from which a replica can rebuild its state.

use crate::recover::Frame;
use bytes::Bytes;
use raftline_proto::batch::{self, BatchHeader};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{Index, ProducerId};
use raftline_proto::limits::BATCHES_REMEMBERED;
use std::collections::{BTreeMap, VecDeque};

/// A subset of a committed segment's entries in index order: the first and the last, all commands and memberships, and
/// the last batches of each idempotent producer. Batches are reduced to their headers.
pub type SegmentSummary = Vec<(EntryHeader, Bytes)>;

/// Collects from a segment the few entries that a replica needs to rebuild its state without reading the whole segment.
#[derive(Default)]
pub(crate) struct SummaryBuilder {
    kept: SegmentSummary,
    producers: BTreeMap<ProducerId, VecDeque<(EntryHeader, Bytes)>>,
    last: Option<(EntryHeader, Bytes)>,
}

impl SummaryBuilder {
    pub(crate) fn note(&mut self, frame: &Frame<'_>) {
        let Some(gap) = &frame.gap else { return self.note_entry(frame.header, [frame.payload(), &[]]) };
        for end in [gap.first().index, Index(gap.up_to().0 - 1)] {
            if let Some(header) = gap.entries(end).next() {
                self.note_entry(header, [&[], &[]]);
            }
        }
    }

    /// Adds an entry whose payload is the concatenation of both parts.
    pub(crate) fn note_entry(&mut self, header: EntryHeader, [first, second]: [&[u8]; 2]) {
        let is_batch = header.kind == EntryKind::Data;
        let needed = if is_batch { batch::HEADER_BYTES } else { usize::MAX };
        let first = &first[..first.len().min(needed)];
        let second = &second[..second.len().min(needed - first.len())];
        let entry = (header, Bytes::from([first, second].concat()));
        if self.last.is_none() || !matches!(header.kind, EntryKind::Data | EntryKind::NoOp | EntryKind::Gap) {
            self.kept.push(entry.clone());
        }
        if is_batch && let Ok(BatchHeader { producer: Some(stamp), .. }) = BatchHeader::decode(&entry.1) {
            let batches = self.producers.entry(stamp.id).or_default();
            if batches.len() == BATCHES_REMEMBERED {
                batches.pop_front();
            }
            batches.push_back(entry.clone());
        }
        self.last = Some(entry);
    }

    /// Returns the number of items in the summary so far: one per idempotent producer, plus each entry that a summary
    /// always keeps.
    pub(crate) fn count(&self) -> usize {
        self.producers.len() + self.kept.len()
    }

    pub(crate) fn finish(self) -> SegmentSummary {
        let mut outline = self.kept;
        outline.extend(self.producers.into_values().flatten().chain(self.last));
        outline.sort_unstable_by_key(|(header, _)| header.id.index);
        outline.dedup_by_key(|(header, _)| header.id.index);
        outline
    }
}
