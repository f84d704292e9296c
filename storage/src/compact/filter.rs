//! Decides whether compaction keeps, rewrites or drops an entry.

use super::CompactionRule;
use super::keys::KeyTable;
use super::survey::Survey;
use crate::recover::Frame;
use bytes::Bytes;
use raftline_proto::batch::compact::{Left, emptied, rewritten};
use raftline_proto::batch::{BatchView, Record};
use raftline_proto::entry::{EntryHeader, EntryKind};

/// The facts from which one compaction pass decides to keep, rewrite or drop each entry.
pub(super) struct Filter<'a> {
    pub(super) survey: &'a Survey,
    pub(super) keys: &'a KeyTable,
    pub(super) rule: &'a CompactionRule,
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
        let Batch::Readable(view) = open_batch(frame.payload()) else { return EntryAction::Keep };
        match rewritten(&view, |record| self.keeps(record)) {
            Ok(Left::Everything) | Err(_) => EntryAction::Keep,
            Ok(Left::Some(batch)) => EntryAction::Rewrite(batch),
            Ok(Left::Nothing) if !self.is_last(&frame.header) => EntryAction::Remove,
            Ok(Left::Nothing) => {
                let empty = emptied(view.header());
                // A batch that was already emptied is unchanged.
                if empty == frame.payload() { EntryAction::Keep } else { EntryAction::Rewrite(empty) }
            }
        }
    }

    fn keeps(&self, record: &Record<'_>) -> bool {
        // A record without a key is never superseded.
        let Some(key) = record.key else { return true };
        let hash = self.survey.hashes.of(key);
        if !self.keys.covers(hash) {
            return true;
        }
        let is_last = self.keys.last_of(hash).is_none_or(|last| last <= record.offset);
        let is_old_tombstone = record.value.is_none() && record.offset < self.rule.tombstones_before;
        is_last && !is_old_tombstone
    }

    /// Returns whether this is the last batch of the compacted range. Compaction keeps that batch even if it becomes
    /// empty, so that consumers can advance to the range's end offset.
    fn is_last(&self, header: &EntryHeader) -> bool {
        self.survey.last_batch == Some(header.id.index)
    }
}
