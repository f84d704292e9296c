//! The shard's view of the end of a group's log: the uncommitted entries and their offsets.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use raftline_proto::command::Command;
use raftline_proto::entry::{BatchInfo, EntryBody, EntryHeader, EntryInfo};
use raftline_proto::ids::{EntryId, Index, Offset};
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::snapshot::SnapshotPart;
use raftline_raft::types::LogStart;

/// The end of a Raft group's log: the entries after the last applied one.
///
/// Invariant: `pending` holds exactly the log's entries above `applied`, in order and without gaps. Each starts at the
/// offset where the previous one ends, and the last ends at `end_offset`.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    start: LogStart,
    /// Records below this offset were deleted by retention or on request. They are hidden from readers even if they are
    /// still on disk.
    trimmed_to: Offset,
    /// Records below this offset, unless they were deleted, are read from the bucket. They may still be on disk.
    local_start: Offset,
    last: EntryId,
    applied: Index,
    end_offset: Offset,
    pending: VecDeque<TailEntry>,
    /// The number of entries at the end of `pending` that the partition or controller has not processed yet.
    unseen: usize,
}

/// The parts of an entry that are needed to apply it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TailEntry {
    pub id: EntryId,
    pub base_offset: Offset,
    pub body: TailBody,
}

/// The content that is applied when an entry commits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TailBody {
    /// An entry that needs no action when it commits: a no-op, a membership change, or a placeholder for compacted
    /// entries.
    Plain,
    Data(BatchInfo),
    Metadata(Vec<MetadataRecord>),
    Command(Command),
    Snapshot(SnapshotPart),
}

/// The reason why an entry does not continue the log, and so cannot be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TailError {
    /// The entry's index is not the log's next index.
    Index { expected: Index, found: Index },
    /// The entry's base offset is not the offset at which the log ends.
    Offset {
        entry: EntryId,
        expected: Offset,
        found: Offset,
    },
}

impl Tail {
    /// Sets the position at which the log starts, with no entries yet. Called when the log's replay begins.
    pub fn begin(&mut self, start: LogStart) {
        *self = Self {
            start,
            trimmed_to: Offset::ZERO,
            local_start: Offset::ZERO,
            last: start.previous,
            applied: start.previous.index,
            end_offset: start.offset,
            pending: VecDeque::new(),
            unseen: 0,
        };
    }

    /// Discards all entries and restarts at `start`, which the leader guarantees to be committed. The applied index
    /// never decreases.
    pub fn reset(&mut self, start: LogStart) {
        let applied = self.applied.max(start.previous.index);
        let trimmed_to = self.trimmed_to;
        let local_start = self.local_start;
        self.begin(start);
        self.applied = applied;
        self.trimmed_to = trimmed_to;
        self.local_start = local_start;
    }

    /// Skips the entries before `header`, which were left out when the log was replayed at startup. They are committed,
    /// and do not affect any state that is kept in memory.
    pub fn skip_to(&mut self, header: &EntryHeader) {
        if self.pending.is_empty() && header.id.index > self.last.index.next() {
            self.applied = Index(header.id.index.get() - 1);
            self.last.index = self.applied;
            self.end_offset = header.base_offset;
        }
    }

    /// Appends the next entry of the log.
    pub fn push(&mut self, entry: &EntryInfo) -> Result<(), TailError> {
        let header = &entry.header;
        let expected = self.last.index.next();
        if header.id.index != expected {
            return Err(TailError::Index {
                expected,
                found: header.id.index,
            });
        }

        if header.base_offset != self.end_offset {
            return Err(TailError::Offset {
                entry: header.id,
                expected: self.end_offset,
                found: header.base_offset,
            });
        }

        self.last = header.id;
        self.end_offset = header.next_offset();
        if header.id.index <= self.applied {
            // The entry was applied, then rejected by the disk, and is now arriving again.
            return Ok(());
        }

        let body = match &entry.body {
            EntryBody::NoOp | EntryBody::Membership(_) | EntryBody::Gap { .. } => TailBody::Plain,
            EntryBody::Data(batch) => TailBody::Data(*batch),
            EntryBody::Metadata(records) => TailBody::Metadata(records.clone()),
            EntryBody::Command(command) => TailBody::Command(command.clone()),
            EntryBody::Snapshot(part) => TailBody::Snapshot(part.clone()),
        };

        self.pending.push_back(TailEntry {
            id: header.id,
            base_offset: header.base_offset,
            body,
        });
        self.unseen += 1;
        Ok(())
    }

    /// Returns whether [`Tail::take_unseen`] would return any entries.
    pub fn has_unseen(&self) -> bool {
        self.unseen > 0
    }

    /// Returns the pending entries that were appended since the last call.
    pub fn take_unseen(&mut self) -> impl Iterator<Item = &TailEntry> {
        let told = self
            .pending
            .len()
            .saturating_sub(core::mem::take(&mut self.unseen));
        self.pending.range(told..)
    }

    /// Removes and returns the first pending entry, if its index is at or below `through`.
    pub fn pop_committed(&mut self, through: Index) -> Option<TailEntry> {
        let front = self.pending.front()?;
        if front.id.index > through {
            return None;
        }
        self.applied = front.id.index;
        self.pending.pop_front()
    }

    /// Frees the memory that applied entries have left unused.
    pub fn free_unused(&mut self) {
        self.pending.shrink_to_fit();
    }

    /// Removes the entries at `from` and later, and returns them last first.
    pub fn truncate(&mut self, from: Index) -> Vec<TailEntry> {
        let mut dropped = Vec::new();
        while self
            .pending
            .back()
            .is_some_and(|entry| entry.id.index >= from)
        {
            if let Some(entry) = self.pending.pop_back() {
                self.end_offset = entry.base_offset;
                dropped.push(entry);
            }
        }

        self.last = match (self.pending.back(), from.previous()) {
            (Some(entry), _) => entry.id,
            // Only the index is used. The tail does not keep the terms of applied entries.
            (None, Some(index)) => EntryId::new(self.last.term, index.min(self.last.index)),
            (None, None) => EntryId::ZERO,
        };
        dropped
    }

    /// Removes the entries after `last`, which could not be written to disk. The log now ends at `next_offset`.
    pub fn roll_back(&mut self, last: EntryId, next_offset: Offset) -> Vec<TailEntry> {
        let dropped = self.truncate(last.index.next());
        self.last = last;
        self.end_offset = next_offset;
        dropped
    }

    /// Records that old segments were removed and the log now begins at `start`. A `start` below the current one is
    /// ignored: it is the late result of a removal that began before the log was discarded.
    pub fn trimmed(&mut self, start: LogStart) {
        if start.previous.index >= self.start.previous.index {
            self.start = start;
        }
    }

    /// Hides the records below `offset` from readers, because a committed log entry has ordered their deletion.
    pub fn trim_to(&mut self, offset: Offset) {
        self.trimmed_to = self.trimmed_to.max(offset);
    }

    /// Returns where the log starts on disk.
    pub fn start(&self) -> LogStart {
        self.start
    }

    /// Returns the first offset that readers can see.
    pub fn start_offset(&self) -> Offset {
        if self.has_remote_records() {
            self.trimmed_to
        } else {
            self.local_start()
        }
    }

    /// Returns the first offset that readers get from the disk.
    pub fn local_start(&self) -> Offset {
        self.start.offset.max(self.trimmed_to).max(self.local_start)
    }

    /// Returns whether some records must be read from the bucket.
    pub fn has_remote_records(&self) -> bool {
        self.local_start > self.trimmed_to
    }

    /// Leaves the records below `offset` to the bucket, as a committed log entry has ordered.
    pub fn trim_local(&mut self, offset: Offset) {
        self.local_start = self.local_start.max(offset);
    }

    /// Returns the index of the last appended entry.
    pub fn last_index(&self) -> Index {
        self.last.index
    }

    /// Returns the index of the last applied entry.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// Returns the offset after the last appended record.
    pub fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// Returns the offset after the last committed record.
    pub fn high_watermark(&self) -> Offset {
        self.pending
            .front()
            .map_or(self.end_offset, |entry| entry.base_offset)
    }

    /// Returns the uncommitted entries, in order.
    pub fn pending(&self) -> impl DoubleEndedIterator<Item = &TailEntry> + ExactSizeIterator {
        self.pending.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::entry::EntryHeader;
    use raftline_proto::ids::{GroupId, Term};
    use raftline_proto::time::Timestamp;
    use raftline_proto::transactions::BatchRole;

    fn data(term: u64, index: u64, base_offset: u64, record_count: u32) -> EntryInfo {
        let batch = BatchInfo {
            batch_bytes: 100,
            record_count,
            base_timestamp: Timestamp(0),
            max_timestamp: Timestamp(0),
            producer: None,
            role: BatchRole::Plain,
        };
        let id = EntryId::new(Term(term), Index(index));
        EntryInfo::new(GroupId(1), id, Offset(base_offset), EntryBody::Data(batch))
    }

    fn no_op(term: u64, index: u64, base_offset: u64) -> EntryInfo {
        let id = EntryId::new(Term(term), Index(index));
        EntryInfo::new(GroupId(1), id, Offset(base_offset), EntryBody::NoOp)
    }

    fn tail_of(entries: &[EntryInfo]) -> Tail {
        let mut tail = Tail::default();
        for entry in entries {
            tail.push(entry).expect("follows");
        }
        tail
    }

    fn three() -> Tail {
        tail_of(&[no_op(1, 1, 0), data(1, 2, 0, 3), data(1, 3, 3, 2)])
    }

    #[test]
    fn the_high_watermark_follows_the_commit_index() {
        let mut tail = three();
        assert_eq!(
            (tail.high_watermark(), tail.end_offset()),
            (Offset(0), Offset(5))
        );
        assert_eq!(
            tail.pop_committed(Index(2)).map(|entry| entry.id.index),
            Some(Index(1))
        );
        assert_eq!(
            tail.pop_committed(Index(2)).map(|entry| entry.id.index),
            Some(Index(2))
        );
        assert_eq!(tail.pop_committed(Index(2)), None);
        assert_eq!(
            (tail.high_watermark(), tail.applied()),
            (Offset(3), Index(2))
        );

        tail.pop_committed(Index(3));
        assert_eq!(tail.high_watermark(), Offset(5));
    }

    #[test]
    fn an_entry_with_the_wrong_index_or_offset_is_rejected() {
        let mut tail = three();
        let found = EntryHeader {
            base_offset: Offset(6),
            ..data(1, 4, 5, 1).header
        };
        let gap = EntryInfo {
            header: found,
            ..data(1, 4, 5, 1)
        };
        assert_eq!(
            tail.push(&gap),
            Err(TailError::Offset {
                entry: gap.header.id,
                expected: Offset(5),
                found: Offset(6)
            })
        );

        let skipped = TailError::Index {
            expected: Index(4),
            found: Index(5),
        };
        assert_eq!(tail.push(&data(1, 5, 5, 1)), Err(skipped));
        assert_eq!(
            tail.end_offset(),
            Offset(5),
            "a rejected entry changes nothing"
        );
    }

    #[test]
    fn truncation_rewinds_the_end_offset() {
        let mut tail = three();
        tail.pop_committed(Index(1));
        let dropped: Vec<Index> = tail
            .truncate(Index(2))
            .iter()
            .map(|entry| entry.id.index)
            .collect();
        assert_eq!(dropped, [Index(3), Index(2)], "the last first");
        assert_eq!(
            (tail.last_index(), tail.end_offset()),
            (Index(1), Offset(0))
        );

        tail.push(&data(2, 2, 0, 9))
            .expect("another entry in its place");
        assert_eq!(tail.end_offset(), Offset(9));
    }

    #[test]
    fn an_applied_entry_that_the_disk_rejected_is_not_applied_twice() {
        let mut tail = three();
        while tail.pop_committed(Index(3)).is_some() {}

        let last = EntryId::new(Term(1), Index(2));
        assert_eq!(tail.roll_back(last, Offset(3)), []);
        assert_eq!((tail.end_offset(), tail.applied()), (Offset(3), Index(3)));

        tail.take_unseen().for_each(drop);
        tail.push(&data(1, 3, 3, 2)).expect("follows");
        assert_eq!(
            (tail.end_offset(), tail.take_unseen().count()),
            (Offset(5), 0)
        );

        tail.push(&data(1, 4, 5, 1)).expect("follows");
        assert_eq!(tail.take_unseen().count(), 1);
    }

    #[test]
    fn a_reset_restarts_the_tail_and_ignores_earlier_trims() {
        let mut tail = three();
        let start = LogStart {
            previous: EntryId::new(Term(3), Index(90)),
            offset: Offset(700),
        };
        tail.reset(start);
        assert_eq!(
            (tail.applied(), tail.high_watermark(), tail.end_offset()),
            (Index(90), Offset(700), Offset(700))
        );

        tail.push(&data(3, 91, 700, 1)).expect("follows");
        tail.trimmed(LogStart::default());
        assert_eq!(
            tail.start(),
            start,
            "a late report of an earlier trim is ignored"
        );
    }

    #[test]
    fn the_start_offset_never_decreases() {
        let mut tail = three();
        tail.trim_to(Offset(3));
        tail.trim_to(Offset(2));
        assert_eq!(
            (tail.start_offset(), tail.start().offset),
            (Offset(3), Offset(0))
        );

        tail.reset(LogStart {
            previous: EntryId::new(Term(3), Index(9)),
            offset: Offset(2),
        });
        assert_eq!(tail.start_offset(), Offset(3));

        tail.trimmed(LogStart {
            previous: EntryId::new(Term(3), Index(10)),
            offset: Offset(4),
        });
        assert_eq!(tail.start_offset(), Offset(4));
    }
}
