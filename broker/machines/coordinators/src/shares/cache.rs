//! The batches that a queue holds in memory, and the reads that load them.
//!
//! Two reads can be in flight. One reads ahead of the queue's end, and waits for new records. The other loads records
//! that are due or were released, so that it never waits behind the first.

use super::limits::REREAD_RECORDS_MAX;
use super::queue::{Batch, QueueRead, ReadTarget};
use super::unfinished::{Status, Unfinished};
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;

#[derive(Debug, Default)]
pub(super) struct Cache {
    /// The batches at and after the queue's end, with the records that it has not taken yet.
    pub ahead: VecDeque<Batch>,
    /// The batches with available records, by base offset and the number of their read.
    pub reloaded: BTreeMap<(u64, u64), Batch>,
    /// The number of the last read that was started.
    reads: u64,
    /// The results of the reads up to this number are outdated.
    outdated: u64,
    is_reading_ahead: bool,
    is_reloading: bool,
    /// Where the next reload starts. Reloads sweep the log, so that low offsets cannot starve high ones.
    cursor: u64,
}

impl Cache {
    pub fn is_empty(&self) -> bool {
        self.ahead.is_empty() && self.reloaded.is_empty()
    }

    /// Starts a read, if one is needed and the cache holds less than `bytes_max` of its kind.
    pub fn next_read(
        &mut self,
        records: &Unfinished,
        end: u64,
        bytes_max: usize,
    ) -> Option<QueueRead> {
        let size =
            |batches: &mut dyn Iterator<Item = &Batch>| batches.map(Batch::memory).sum::<usize>();
        let first = records
            .unread
            .range(self.cursor..)
            .next()
            .or(records.unread.first());
        let (from, target) = if let Some(from) = first.filter(|_| !self.is_reloading)
            && size(&mut self.reloaded.values()) < bytes_max
        {
            self.is_reloading = true;
            let offsets = records.unread.range(from..).take(REREAD_RECORDS_MAX);
            (*from, ReadTarget::Records(offsets.copied().collect()))
        } else if !self.is_reading_ahead && size(&mut self.ahead.iter()) < bytes_max / 2 {
            self.is_reading_ahead = true;
            (
                self.ahead.back().map_or(end, |last| last.up_to),
                ReadTarget::Ahead,
            )
        } else {
            return None;
        };

        self.reads += 1;
        Some(QueueRead {
            number: self.reads,
            from,
            target,
        })
    }

    /// Ends a read, and returns whether its result is still valid.
    pub fn end_read(&mut self, read: &QueueRead) -> bool {
        if read.number <= self.outdated {
            return false;
        }

        match read.target {
            ReadTarget::Ahead => self.is_reading_ahead = false,
            ReadTarget::Records(_) => self.is_reloading = false,
        }
        true
    }

    /// Stores the result of a reload. Requested records that compaction has removed are finished.
    pub fn reload(
        &mut self,
        number: u64,
        wanted: &[u64],
        batches: Vec<Batch>,
        records: &mut Unfinished,
    ) {
        let Some(up_to) = batches.last().map(|last| last.up_to) else {
            return;
        };

        for mut batch in batches {
            batch
                .records
                .retain(|record| records.unread.remove(&record.offset));
            if !batch.records.is_empty() {
                self.reloaded.insert((batch.from, number), batch);
            }
        }

        for offset in wanted.iter().take_while(|offset| **offset < up_to) {
            if records.unread.contains(offset) {
                records.set(*offset, None);
            }
        }
        self.cursor = wanted.last().map_or(up_to, |last| up_to.min(last + 1));
    }

    /// Drops all batches, and the results of the reads in flight.
    pub fn clear(&mut self, records: &mut Unfinished) {
        self.ahead.clear();
        self.outdated = self.reads;
        // An outdated read may wait at the end of the log for a long time, so the next read must not wait for it.
        self.is_reading_ahead = false;
        self.is_reloading = false;

        for record in core::mem::take(&mut self.reloaded)
            .into_values()
            .flat_map(|batch| batch.records)
        {
            if records
                .slots()
                .get(&record.offset)
                .is_some_and(|slot| slot.status == Status::Available)
            {
                records.unread.insert(record.offset);
            }
        }
    }
}
