//! Decides whether compaction keeps, rewrites or drops an entry.

use super::superseded::Superseded;
use super::survey::Survey;
use crate::recover::Frame;
use bytes::Bytes;
use raftline_proto::batch::compact::{Left, emptied, rewritten};
use raftline_proto::batch::{BatchHeader, BatchView, Record};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::{Offset, ProducerId};
use std::collections::BTreeSet;

/// Decides about each stored entry. It must see every entry of the input segments exactly once, in log order; a clone
/// can look ahead.
#[derive(Clone)]
pub(super) struct Filter<'a> {
    survey: &'a Survey,
    superseded: &'a Superseded,
    pub(super) state: FilterState,
}

/// The facts that a [`Filter`] has collected from the entries so far.
#[derive(Clone, Default)]
pub(super) struct FilterState {
    /// The ordinal of the next batch's first record.
    next_ordinal: u64,
    /// The producers whose current transaction has kept a batch below the rule's `tombstones_before`.
    with_batches: BTreeSet<ProducerId>,
    /// The disk space that the first segment needs that was left unchanged for lack of it. That segment may hold a
    /// deleted value, a transaction's batch or an outdated command, so all later tombstones, markers and commands stay.
    pub(super) missing_bytes: Option<u64>,
}

/// The decision for one entry.
#[derive(Debug)]
pub(super) enum EntryAction {
    /// The entry is kept unchanged.
    Keep,
    /// The entry is kept with this smaller batch.
    Rewrite(Bytes),
    /// The entry is removed, and a placeholder keeps its index and offsets.
    Remove,
}

/// A stored batch, decoded if possible.
pub(super) enum Batch {
    Readable(BatchView),
    /// A batch whose records cannot be decoded, for example because its compressed data is invalid. Every replica keeps
    /// such a batch unchanged.
    Opaque,
}

/// Decodes the record batch of a stored entry whose checksum was verified.
pub(super) fn open_batch(payload: &[u8]) -> Batch {
    BatchView::open(&Bytes::copy_from_slice(payload)).map_or(Batch::Opaque, Batch::Readable)
}

impl<'a> Filter<'a> {
    pub(super) const fn new(
        survey: &'a Survey,
        superseded: &'a Superseded,
        state: FilterState,
    ) -> Self {
        Self {
            survey,
            superseded,
            state,
        }
    }

    /// Decides whether compaction keeps, rewrites or drops the next stored entry.
    pub(super) fn classify(&mut self, frame: &Frame<'_>) -> EntryAction {
        if frame.header.id.index > self.survey.rule.through {
            return EntryAction::Keep;
        }

        match frame.header.kind {
            // Raft needs the membership entries in the log.
            EntryKind::Membership | EntryKind::Metadata | EntryKind::Snapshot => EntryAction::Keep,
            EntryKind::Command if self.state.missing_bytes.is_some() => EntryAction::Keep,
            // Commands are superseded above `through`, by the compaction's own command and the producer snapshot before
            // it.
            EntryKind::NoOp | EntryKind::Command | EntryKind::Gap => EntryAction::Remove,
            EntryKind::Data => self.classify_batch(frame),
        }
    }

    fn classify_batch(&mut self, frame: &Frame<'_>) -> EntryAction {
        let Some(header) = self.survey.batch_header(frame) else {
            return EntryAction::Keep;
        };
        let first_ordinal = self.state.next_ordinal;
        self.state.next_ordinal += u64::from(header.record_count);

        if header.attributes.is_control() {
            return self.classify_marker(frame, &header);
        }

        let action = self.classify_records(frame, &header, first_ordinal);
        if !matches!(action, EntryAction::Remove) {
            self.state
                .with_batches
                .extend(self.old_transaction(&header));
        }
        action
    }

    /// Removes an old marker whose transaction has no batch left. Without its marker, a remaining batch would look like
    /// an open transaction.
    fn classify_marker(&mut self, frame: &Frame<'_>, header: &BatchHeader) -> EntryAction {
        if let Some(producer) = self.old_transaction(header)
            && !self.state.with_batches.remove(&producer)
            && !self.is_last(&frame.header)
        {
            return EntryAction::Remove;
        }

        EntryAction::Keep
    }

    /// Returns the producer of a batch or marker that belongs to a transaction and lies below `tombstones_before`.
    fn old_transaction(&self, header: &BatchHeader) -> Option<ProducerId> {
        let is_old = header.base_offset < self.tombstones_before();
        if !is_old || !header.attributes.is_transactional() {
            return None;
        }

        header.producer.map(|stamp| stamp.id)
    }

    fn classify_records(
        &self,
        frame: &Frame<'_>,
        header: &BatchHeader,
        first_ordinal: u64,
    ) -> EntryAction {
        if self.survey.aborted.of(header).is_some() {
            return self.without_records(frame, header);
        }
        let Batch::Readable(view) = open_batch(frame.payload()) else {
            return EntryAction::Keep;
        };

        let mut ordinal = first_ordinal;
        let left = rewritten(&view, |record| {
            let is_kept = self.keeps(record, ordinal);
            ordinal += 1;
            is_kept
        });

        match left {
            Ok(Left::Everything) | Err(_) => EntryAction::Keep,
            Ok(Left::Some(batch)) => EntryAction::Rewrite(batch),
            Ok(Left::Nothing) => self.without_records(frame, header),
        }
    }

    /// Returns the decision for a batch that loses all its records.
    fn without_records(&self, frame: &Frame<'_>, header: &BatchHeader) -> EntryAction {
        if !self.is_last(&frame.header) {
            return EntryAction::Remove;
        }
        let empty = emptied(header);
        // A batch that was already emptied is unchanged.
        if empty == frame.payload() {
            EntryAction::Keep
        } else {
            EntryAction::Rewrite(empty)
        }
    }

    fn keeps(&self, record: &Record<'_>, ordinal: u64) -> bool {
        // A record without a key is never superseded.
        let Some(key) = record.key else { return true };

        let is_old_tombstone = record.value.is_none() && record.offset < self.tombstones_before();
        !is_old_tombstone && !self.superseded.contains(self.survey, key, record, ordinal)
    }

    /// Returns the offset below which tombstones and markers are removed.
    fn tombstones_before(&self) -> Offset {
        match self.state.missing_bytes {
            Some(_) => Offset::ZERO,
            None => self.survey.rule.tombstones_before,
        }
    }

    /// Returns whether this is the last batch of the compacted range. Compaction keeps that batch even if it becomes
    /// empty, so that consumers can advance to the range's end offset.
    fn is_last(&self, header: &EntryHeader) -> bool {
        self.survey.last_batch == Some(header.id.index)
    }
}
