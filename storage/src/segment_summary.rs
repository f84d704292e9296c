//! Summarises a segment as the few entries from which a replica can rebuild its state.

use crate::recover::Frame;
use bytes::Bytes;
use raftline_proto::batch::{self, BatchHeader, marker};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{Index, ProducerId};
use raftline_proto::limits::BATCHES_REMEMBERED;
use raftline_proto::transactions::{Marker, Outcome, Serial};
use std::collections::{BTreeMap, VecDeque};

/// A subset of a committed segment's entries in index order: the first and the last, all commands and memberships, and
/// the last batches of each idempotent producer. It also has the first batch of each aborted or open transaction, and
/// the marker that ends any transaction with a batch in the subset or in an earlier segment. Batches other than markers
/// are reduced to their headers.
pub type SegmentSummary = Vec<Entry>;

type Entry = (EntryHeader, Bytes);

/// Collects from a segment the few entries that a replica needs to rebuild its state without reading the whole segment.
#[derive(Default)]
pub(crate) struct SummaryBuilder {
    kept: SegmentSummary,
    producers: BTreeMap<ProducerId, ProducerEntries>,
    last: Option<Entry>,
}

/// The entries of one producer that the summary needs unless later ones replace them.
#[derive(Default)]
struct ProducerEntries {
    /// The last batches, each with the marker that directly follows it, if any.
    recent: VecDeque<(Entry, Option<Entry>)>,
    /// The first batch after the last marker, if it belongs to a transaction.
    first_of_open: Option<Entry>,
    last_marker: Option<Entry>,
    /// The last marker that a coordinator sent, which has the serial that identifies duplicates.
    last_numbered: Option<Entry>,
}

impl ProducerEntries {
    fn note_batch(&mut self, entry: &Entry, is_transactional: bool) {
        if self.recent.len() == BATCHES_REMEMBERED {
            self.recent.pop_front();
        }
        self.recent.push_back((entry.clone(), None));
        if is_transactional {
            self.first_of_open.get_or_insert_with(|| entry.clone());
        }
    }

    /// Adds a marker, and moves the entries that no later ones can replace to `kept`.
    fn note_marker(&mut self, entry: &Entry, marker: Marker, kept: &mut SegmentSummary) {
        let aborted = self.first_of_open.take().filter(|_| marker.outcome == Outcome::Abort);
        if aborted.is_some() || self.last_marker.is_none() {
            kept.extend(aborted.into_iter().chain([entry.clone()]));
        }
        if let Some((_, after)) = self.recent.back_mut() {
            after.get_or_insert_with(|| entry.clone());
        }
        if marker.serial != Serial::NONE {
            self.last_numbered = Some(entry.clone());
        }
        self.last_marker = Some(entry.clone());
    }

    fn into_entries(self) -> impl Iterator<Item = Entry> {
        let recent = self.recent.into_iter().flat_map(|(batch, marker)| [batch].into_iter().chain(marker));
        recent.chain(self.first_of_open).chain(self.last_marker).chain(self.last_numbered)
    }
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
        let needed = if is_batch { marker::MARKER_BYTES } else { usize::MAX };
        let first = &first[..first.len().min(needed)];
        let second = &second[..second.len().min(needed - first.len())];
        let mut payload = [first, second].concat();
        let batch = is_batch.then(|| BatchHeader::decode(&payload).ok()).flatten();
        if is_batch && !batch.is_some_and(|batch| batch.attributes.is_control()) {
            payload.truncate(batch::HEADER_BYTES);
        }
        let entry = (header, Bytes::from(payload));
        if self.last.is_none() || !matches!(header.kind, EntryKind::Data | EntryKind::NoOp | EntryKind::Gap) {
            self.kept.push(entry.clone());
        }
        if let Some(batch @ BatchHeader { producer: Some(stamp), attributes, .. }) = batch {
            let producer = self.producers.entry(stamp.id).or_default();
            match attributes.is_control().then(|| marker::decode(&batch, &entry.1)) {
                None => producer.note_batch(&entry, attributes.is_transactional()),
                Some(Ok(marker)) => producer.note_marker(&entry, marker, &mut self.kept),
                // The replay reports the invalid marker.
                Some(Err(_)) => self.kept.push(entry.clone()),
            }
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
        outline.extend(self.producers.into_values().flat_map(ProducerEntries::into_entries).chain(self.last));
        outline.sort_unstable_by_key(|(header, _)| header.id.index);
        outline.dedup_by_key(|(header, _)| header.id.index);
        outline
    }
}
