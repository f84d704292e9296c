//! Decides whether compaction keeps, rewrites or drops an entry.

use super::CompactionRule;
use super::keys::KeyTable;
use super::survey::Survey;
use crate::recover::Frame;
use bytes::Bytes;
use raftline_proto::batch::compact::{Left, emptied, rewritten};
use raftline_proto::batch::{BatchHeader, BatchView, Record};
use raftline_proto::entry::{EntryHeader, EntryKind};
use raftline_proto::ids::Index;
use std::cell::Cell;

/// The facts from which one compaction pass decides to keep, rewrite or drop each entry.
pub(super) struct Filter<'a> {
    pub(super) survey: &'a Survey,
    pub(super) target: Target<'a>,
    pub(super) rule: &'a CompactionRule,
}

/// The content that one pass removes.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    /// Aborted records, and the superseded records of the keys in this table. The flag is set if the pass meets a
    /// marker that is old enough to be removed.
    Records(&'a KeyTable, &'a Cell<bool>),
    /// The markers at these indexes, which are ascending.
    Markers(&'a [Index]),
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

impl Filter<'_> {
    /// Decides whether this compaction pass keeps, rewrites or drops a stored entry.
    pub(super) fn classify(&self, frame: &Frame<'_>) -> EntryAction {
        if frame.header.id.index > self.rule.through {
            return EntryAction::Keep;
        }

        match frame.header.kind {
            // Raft needs the membership entries in the log.
            EntryKind::Membership | EntryKind::Metadata | EntryKind::Snapshot => EntryAction::Keep,
            // Commands are superseded above `through`, by the compaction's own command and the producer snapshot before
            // it.
            EntryKind::NoOp | EntryKind::Command | EntryKind::Gap => EntryAction::Remove,
            EntryKind::Data => self.classify_batch(frame),
        }
    }

    fn classify_batch(&self, frame: &Frame<'_>) -> EntryAction {
        let (keys, has_old_markers) = match self.target {
            Target::Records(keys, has_old_markers) => (keys, has_old_markers),
            Target::Markers(indexes) => {
                let is_listed = indexes.binary_search(&frame.header.id.index).is_ok();
                return if is_listed {
                    EntryAction::Remove
                } else {
                    EntryAction::Keep
                };
            }
        };

        let Ok(header) = BatchHeader::decode(frame.payload()) else {
            return EntryAction::Keep;
        };

        if header.attributes.is_control() {
            has_old_markers
                .set(has_old_markers.get() || header.base_offset < self.rule.tombstones_before);
            return EntryAction::Keep;
        }

        if self.survey.aborted.of(&header).is_some() {
            return self.without_records(frame, &header);
        }
        let Batch::Readable(view) = open_batch(frame.payload()) else {
            return EntryAction::Keep;
        };

        match rewritten(&view, |record| self.keeps(keys, record)) {
            Ok(Left::Everything) | Err(_) => EntryAction::Keep,
            Ok(Left::Some(batch)) => EntryAction::Rewrite(batch),
            Ok(Left::Nothing) => self.without_records(frame, &header),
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

    fn keeps(&self, keys: &KeyTable, record: &Record<'_>) -> bool {
        // A record without a key is never superseded.
        let Some(key) = record.key else { return true };
        let hash = self.survey.hashes.of(key);
        if !keys.covers(hash) {
            return true;
        }
        let is_last = keys.last_of(hash).is_none_or(|last| last <= record.offset);
        let is_old_tombstone =
            record.value.is_none() && record.offset < self.rule.tombstones_before;
        is_last && !is_old_tombstone
    }

    /// Returns whether this is the last batch of the compacted range. Compaction keeps that batch even if it becomes
    /// empty, so that consumers can advance to the range's end offset.
    fn is_last(&self, header: &EntryHeader) -> bool {
        self.survey.last_batch == Some(header.id.index)
    }
}
