//! Summarises a segment as the few entries from which a replica can rebuild its state.

use crate::recover::Frame;
use bytes::Bytes;
use raftline_collections::Order;
use raftline_proto::batch::{self, BatchHeader, marker};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{Index, ProducerId};
use raftline_proto::limits::BATCHES_REMEMBERED;
use raftline_proto::transactions::{Marker, Outcome, Serial};
use std::collections::{BTreeMap, VecDeque};

/// A subset of a committed segment's entries in index order: the first and the last, all commands and memberships, the
/// last batches of each idempotent producer, and the last batch without one, which gives the segment's age. It also has
/// the first batch of each aborted or open transaction, and the marker that ends any transaction with a batch in the
/// subset or in an earlier segment. Batches other than markers are reduced to their headers.
pub type SegmentSummary = Vec<Entry>;

type Entry = (EntryHeader, Bytes);

/// Collects from a segment the few entries that a replica needs to rebuild its state without reading the whole segment.
#[derive(Default)]
pub(crate) struct SummaryBuilder {
    kept: SegmentSummary,
    producers: BTreeMap<ProducerId, ProducerEntries>,
    last_plain_batch: Option<Entry>,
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

    /// Adds a marker, and moves the entries that no later ones can replace to `summary`.
    fn note_marker(&mut self, entry: &Entry, marker: Marker, summary: &mut SegmentSummary) {
        let aborted = self
            .first_of_open
            .take()
            .filter(|_| marker.outcome == Outcome::Abort);
        if aborted.is_some() || self.last_marker.is_none() {
            summary.extend(aborted.into_iter().chain([entry.clone()]));
        }
        if let Some((_, next_marker)) = self.recent.back_mut() {
            next_marker.get_or_insert_with(|| entry.clone());
        }

        if marker.serial != Serial::NONE {
            self.last_numbered = Some(entry.clone());
        }
        self.last_marker = Some(entry.clone());
    }

    fn into_entries(self) -> impl Iterator<Item = Entry> {
        let recent = self
            .recent
            .into_iter()
            .flat_map(|(batch, marker)| [batch].into_iter().chain(marker));
        recent
            .chain(self.first_of_open)
            .chain(self.last_marker)
            .chain(self.last_numbered)
    }
}

impl SummaryBuilder {
    pub(crate) fn note(&mut self, frame: &Frame<'_>) {
        let Some(gap) = &frame.gap else {
            return self.note_entry(frame.header, [frame.payload(), &[]]);
        };
        for end in [gap.first().index, Index(gap.up_to().0 - 1)] {
            if let Some(header) = gap.entries(end).next() {
                self.note_entry(header, [&[], &[]]);
            }
        }
    }

    /// Adds an entry whose payload is the concatenation of both parts.
    pub(crate) fn note_entry(&mut self, header: EntryHeader, parts: [&[u8]; 2]) {
        let [first, second] = parts;
        let is_batch = header.kind == EntryKind::Data;
        let needed = if is_batch {
            marker::MARKER_BYTES
        } else {
            usize::MAX
        };
        let first = &first[..first.len().min(needed)];
        let second = &second[..second.len().min(needed - first.len())];
        let mut payload = [first, second].concat();
        let batch = is_batch
            .then(|| BatchHeader::decode(&payload).ok())
            .flatten();

        if is_batch && !batch.is_some_and(|batch| batch.attributes.is_control()) {
            payload.truncate(batch::HEADER_BYTES);
        }

        let entry = (header, Bytes::from(payload));
        if self.last.is_none()
            || !matches!(
                header.kind,
                EntryKind::Data | EntryKind::NoOp | EntryKind::Gap
            )
        {
            self.kept.push(entry.clone());
        }

        if let Some(
            batch @ BatchHeader {
                producer: Some(stamp),
                attributes,
                ..
            },
        ) = batch
        {
            let producer = self.producers.entry(stamp.id).or_default();
            let decoded_marker = attributes
                .is_control()
                .then(|| marker::decode(&batch, &entry.1));
            match decoded_marker {
                None => producer.note_batch(&entry, attributes.is_transactional()),
                Some(Ok(marker)) => producer.note_marker(&entry, marker, &mut self.kept),
                // The replay reports the invalid marker.
                Some(Err(_)) => self.kept.push(entry.clone()),
            }
        } else if is_batch {
            self.last_plain_batch = Some(entry.clone());
        }

        self.last = Some(entry);
    }

    /// Returns the number of items in the summary so far: one per idempotent producer, plus each entry that a summary
    /// always keeps.
    pub(crate) fn count(&self) -> usize {
        self.producers.len() + self.kept.len()
    }

    pub(crate) fn finish(self) -> SegmentSummary {
        let mut summary = self.kept;
        summary.extend(
            self.producers
                .into_values()
                .flat_map(ProducerEntries::into_entries)
                .chain(self.last_plain_batch)
                .chain(self.last),
        );
        summary.order_by_key(|(header, _)| header.id.index);
        summary.dedup_by_key(|(header, _)| header.id.index);
        summary
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::batch::{Builder, Codec};
    use raftline_proto::entry::ProducerBatch;
    use raftline_proto::ids::{EntryId, GroupId, Offset, Term};
    use raftline_proto::time::Timestamp;
    use raftline_proto::transactions::Producer;

    /// Returns the entry at `index`, in a log where three producers write records, commit and abort.
    fn entry(index: u64) -> Entry {
        let draw = index
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(17)
            .wrapping_mul(index)
            >> 40;
        let time = Timestamp(0);
        let id = ProducerId(draw % 3);
        let epoch = 0;
        let payload = if let kind @ 0..3 = draw / 3 % 12 {
            let outcome = if kind == 0 {
                Outcome::Abort
            } else {
                Outcome::Commit
            };

            marker::build(
                Producer { id, epoch },
                Marker {
                    outcome,
                    serial: Serial(1),
                    coordinator_epoch: 0,
                },
                time,
            )
            .0
        } else {
            let mut builder = Builder::new(Codec::None);
            builder.set_producer(ProducerBatch {
                id,
                epoch,
                base_sequence: 0,
            });
            builder.set_transactional();
            builder
                .push(time, None, Some(&[0; 40]), &[])
                .expect("small");
            builder.build()
        };

        let id = EntryId::new(Term(1), Index(index));
        let base_offset = Offset(index);
        let header = EntryHeader {
            group: GroupId(1),
            id,
            kind: EntryKind::Data,
            base_offset,
            record_count: 1,
            payload_bytes: 0,
        };

        (header, payload)
    }

    fn summary(entries: &[Entry]) -> SegmentSummary {
        let mut builder = SummaryBuilder::default();
        for (header, payload) in entries.iter() {
            builder.note_entry(*header, [&payload[..16], &payload[16..]])
        }
        builder.finish()
    }

    /// Returns the first offset of each open transaction, and the range of each aborted one.
    fn transactions(entries: &[Entry]) -> (BTreeMap<ProducerId, Offset>, Vec<(Offset, Offset)>) {
        let mut open = BTreeMap::new();
        let mut aborted = Vec::new();
        for (header, payload) in entries {
            let batch = BatchHeader::decode(payload).expect("a batch");
            let id = batch.producer.expect("transactional").id;
            if !batch.attributes.is_control() {
                open.entry(id).or_insert(header.base_offset);
            } else if let Some(first) = open.remove(&id)
                && marker::decode(&batch, payload)
                    .expect("a whole marker")
                    .outcome
                    == Outcome::Abort
            {
                aborted.push((first, header.base_offset));
            }
        }

        (open, aborted)
    }

    #[test]
    fn summaries_give_the_same_open_and_aborted_transactions_as_the_log() {
        let log: Vec<Entry> = (1..=900).map(entry).collect();
        assert!(transactions(&log).1.len() > 20 && summary(&log).len() < log.len() / 3);

        for segment in [1, 2, 7, 30, 111, 450] {
            let mut replayed = Vec::new();
            for (nth, entries) in log.chunks(segment).enumerate() {
                // A footer combines the scan of a segment's start with the summary that was collected for the rest.
                let (scanned, drafted) = entries.split_at(entries.len() / 3);
                replayed.extend(summary(&[scanned, &summary(drafted)].concat()));

                let end = nth * segment + entries.len();
                if segment > 2 || end % 50 == 0 {
                    assert_eq!(
                        transactions(&replayed),
                        transactions(&log[..end]),
                        "segments of {segment}"
                    );
                }
            }
        }
    }
}
