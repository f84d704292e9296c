//! Reads the facts that a compaction needs before it can drop any entry: the last batch, and the records' keys.

use super::filter::{Batch, open_batch};
use super::job::InputReader;
use super::keys::{KeyHash, KeyHasher};
use super::{CompactionRule, InputSegment};
use crate::disk::Disk;
use crate::error::CompactionError;
use crate::recover::Frame;
use raftline_proto::batch::BatchHeader;
use raftline_proto::entry::EntryKind;
use raftline_proto::ids::{Index, Offset};
use raftline_proto::transactions::AbortedSet;
use std::ops::ControlFlow;

/// The facts about the entries to be compacted.
pub(super) struct Survey {
    pub(super) rule: CompactionRule,
    pub(super) hashes: KeyHasher,
    /// The last entry with a record batch among those to be compacted.
    pub(super) last_batch: Option<Index>,
    /// The aborted transactions. Their records are removed, and supersede no others.
    pub(super) aborted: AbortedSet,
}

/// A record that has a key.
#[derive(Clone, Copy)]
pub(super) struct KeyedRecord {
    pub(super) hash: KeyHash,
    pub(super) offset: Offset,
    /// The number of stored records before this one, from the start of the scan. Unlike offsets, ordinals have no gaps
    /// where earlier compactions removed records.
    pub(super) ordinal: u64,
}

impl Survey {
    /// Finds the last record batch among the entries to be compacted, searching the segments backwards.
    pub(super) fn of<D: Disk>(
        reader: &InputReader<'_, D>,
        inputs: &[InputSegment],
        rule: CompactionRule,
        aborted: AbortedSet,
    ) -> Result<Self, CompactionError> {
        let mut survey = Self {
            rule,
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

    /// Returns the header of the entry's batch, if the compaction covers the entry and the header is valid. Exactly the
    /// records of such batches have ordinals.
    pub(super) fn batch_header(&self, frame: &Frame<'_>) -> Option<BatchHeader> {
        if frame.header.kind != EntryKind::Data || frame.header.id.index > self.rule.through {
            return None;
        }

        BatchHeader::decode(frame.payload()).ok()
    }

    /// Calls `visit` with the keyed records of each batch after the entry `after`, in log order, until it breaks.
    pub(super) fn for_each_batch<D: Disk>(
        &self,
        reader: &InputReader<'_, D>,
        inputs: &[InputSegment],
        after: Index,
        visit: &mut dyn FnMut(&[KeyedRecord]) -> ControlFlow<()>,
    ) -> Result<(), CompactionError> {
        let mut records = Vec::new();
        let mut next_ordinal = 0;
        let mut flow = ControlFlow::Continue(());

        for input in inputs.iter().filter(|input| input.up_to > after.next()) {
            reader.for_each_frame(input, |frame| {
                if frame.header.id.index > after
                    && let Some(header) = self.batch_header(frame)
                {
                    records.clear();
                    self.hash_keys(frame, next_ordinal, &mut records);
                    next_ordinal += u64::from(header.record_count);
                    flow = visit(&records);
                }

                Ok(flow)
            })?;

            if flow.is_break() {
                break;
            }
        }

        Ok(())
    }

    /// Collects the keyed records of a batch, or none if any record is unreadable. Compaction keeps such a batch
    /// unchanged, so its records must not cause older records to be removed either.
    fn hash_keys(&self, frame: &Frame<'_>, first_ordinal: u64, into: &mut Vec<KeyedRecord>) {
        let Batch::Readable(view) = open_batch(frame.payload()) else {
            return;
        };
        if view.header().attributes.is_control() || self.aborted.of(view.header()).is_some() {
            return;
        }

        for (ordinal, record) in (first_ordinal..).zip(view.records()) {
            let Ok(record) = record else {
                return into.clear();
            };

            if let Some(key) = record.key {
                into.push(KeyedRecord {
                    hash: self.hashes.of(key),
                    offset: record.offset,
                    ordinal,
                });
            }
        }
    }
}
