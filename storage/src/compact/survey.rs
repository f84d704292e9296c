//! Collects the facts needed before any entry can be dropped: each key's last offset, and the last batch.
//!
//! Only the uncompacted part is scanned for keys. The compacted part has each key at most once, so its records are the
//! latest unless the uncompacted part supersedes them.

use super::filter::{Batch, open_batch};
use super::job::InputReader;
use super::keys::{KeyHash, KeyHasher, KeyTable};
use super::{CompactionRule, InputSegment};
use crate::disk::Disk;
use crate::error::CompactionError;
use crate::recover::Frame;
use raftline_proto::batch::BatchHeader;
use raftline_proto::entry::EntryKind;
use raftline_proto::ids::{Index, Offset};
use raftline_proto::transactions::AbortedSet;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// The facts that all passes of a compaction need about the entries to be compacted.
pub(super) struct Survey {
    pub(super) hashes: KeyHasher,
    /// The last entry with a record batch among those to be compacted.
    pub(super) last_batch: Option<Index>,
    /// The aborted transactions. Their records are removed, and supersede no others.
    pub(super) aborted: AbortedSet,
}

impl Survey {
    /// Finds the last record batch among the entries to be compacted, searching the segments backwards.
    pub(super) fn of<D: Disk>(
        reader: &InputReader<'_, D>,
        inputs: &[InputSegment],
        rule: &CompactionRule,
        aborted: AbortedSet,
    ) -> Result<Self, CompactionError> {
        let mut survey = Self {
            hashes: KeyHasher::new(),
            last_batch: None,
            aborted,
        };

        for input in inputs.iter().rev() {
            reader.for_each_frame(input, |frame| {
                let header = &frame.header;
                if header.kind == EntryKind::Data && header.id.index <= rule.through {
                    survey.last_batch = Some(header.id.index);
                }
                Ok(ControlFlow::Continue(()))
            })?;

            if survey.last_batch.is_some() {
                break;
            }
        }

        Ok(survey)
    }

    /// Builds the table of each key's last offset from the uncompacted entries, those after `clean_through`. It covers
    /// the key hashes from `first` upwards, as many as fit into the memory limit.
    pub(super) fn keys<D: Disk>(
        &self,
        reader: &InputReader<'_, D>,
        inputs: &[InputSegment],
        rule: &CompactionRule,
        clean_through: Index,
        first: u64,
    ) -> Result<KeyTable, CompactionError> {
        let mut keys = KeyTable::from(first, rule.memory_bytes_max);
        let mut batch_keys = Vec::new();
        let dirty_inputs = inputs
            .iter()
            .filter(|input| input.up_to > clean_through.next());
        for input in dirty_inputs {
            reader.for_each_frame(input, |frame| {
                let index = frame.header.id.index;
                if frame.header.kind == EntryKind::Data
                    && index > clean_through
                    && index <= rule.through
                {
                    batch_keys.clear();
                    self.hash_keys(frame, &mut batch_keys);
                    for (hash, offset) in batch_keys.iter() {
                        keys.note(*hash, *offset);
                    }
                }

                Ok(ControlFlow::Continue(()))
            })?;
        }

        Ok(keys)
    }
    /// Returns the indexes of the markers that may be removed: those below the rule's `tombstones_before` whose
    /// transaction has no batch left. Without its marker, a remaining batch would look like an open transaction.
    pub(super) fn obsolete_markers<D: Disk>(
        &self,
        reader: &InputReader<'_, D>,
        inputs: &[InputSegment],
        rule: &CompactionRule,
    ) -> Result<Vec<Index>, CompactionError> {
        let mut obsolete = Vec::new();
        let mut with_batches = BTreeSet::new();
        let old_inputs = inputs
            .iter()
            .filter(|input| input.header.base_offset < rule.tombstones_before);
        for input in old_inputs {
            reader.for_each_frame(input, |frame| {
                if frame.header.kind == EntryKind::Data
                    && frame.header.base_offset < rule.tombstones_before
                    && let Ok(BatchHeader {
                        producer: Some(stamp),
                        attributes,
                        ..
                    }) = BatchHeader::decode(frame.payload())
                    && attributes.is_transactional()
                {
                    let index = frame.header.id.index;
                    if !attributes.is_control() {
                        with_batches.insert(stamp.id);
                    } else if !with_batches.remove(&stamp.id) && self.last_batch != Some(index) {
                        obsolete.push(index);
                    }
                }

                Ok(ControlFlow::Continue(()))
            })?;
        }

        Ok(obsolete)
    }

    /// Collects the key hashes of a batch, or none if any record is unreadable. Compaction keeps such a batch
    /// unchanged, so its records must not cause older records to be removed either.
    fn hash_keys(&self, frame: &Frame<'_>, into: &mut Vec<(KeyHash, Offset)>) {
        let Batch::Readable(view) = open_batch(frame.payload()) else {
            return;
        };
        if view.header().attributes.is_control() || self.aborted.of(view.header()).is_some() {
            return;
        }

        for record in view.records() {
            let Ok(record) = record else {
                return into.clear();
            };
            into.extend(record.key.map(|key| (self.hashes.of(key), record.offset)));
        }
    }
}
