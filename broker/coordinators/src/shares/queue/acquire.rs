//! Chooses the records of a fetch: first those that await redelivery, then new ones.

use super::{AcquireLimits, AcquiredRange, Acquisition, Batch, Holder, Queue, RecordInfo};
use crate::shares::unfinished::{Slot, Status};
use core::sync::atomic::Ordering::Relaxed;
use raftline_machines::machine::Expiry;
use raftline_proto::shares::Cause;
use raftline_proto::time::Now;

/// A fetch that is being filled.
struct Fetch {
    now: Now,
    holder: Holder,
    limits: AcquireLimits,
    acquired: Acquisition,
    /// The base offset of the last batch in `acquired`.
    last_batch: Option<u64>,
}

impl Queue {
    /// Locks records that are ready, without waiting. The caller must send them only after [`Queue::pending_write`]
    /// has committed, and otherwise pass them to [`Queue::give_back`].
    pub fn acquire(&mut self, now: Now, holder: Holder, limits: AcquireLimits) -> Acquisition {
        let mut fetch = Fetch {
            now,
            holder,
            limits,
            acquired: Acquisition::default(),
            last_batch: None,
        };

        let mut reloaded = core::mem::take(&mut self.cache.reloaded);
        reloaded.retain(|_, batch| {
            // Two reads may have loaded different records of one batch, and clients expect ascending offsets.
            if fetch.takes(batch) && fetch.last_batch != Some(batch.from) {
                self.acquire_reloaded(batch, &mut fetch);
            }
            !batch.records.is_empty()
        });

        self.cache.reloaded = reloaded;
        while let Some(mut batch) = self.cache.ahead.pop_front_if(|batch| fetch.takes(batch)) {
            self.acquire_new(&mut batch, &mut fetch);
            if !batch.records.is_empty() {
                self.cache.ahead.push_front(batch);
                break;
            }
            self.advance_end(batch.up_to);
        }

        self.counts
            .acquired
            .fetch_add(fetch.acquired.records as u64, Relaxed);
        fetch.acquired
    }

    /// Returns whether [`Queue::acquire`] would make progress.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        let is_readable = |batch: &Batch| batch.records.is_empty() || self.has_capacity();
        !self.cache.reloaded.is_empty() || self.cache.ahead.front().is_some_and(is_readable)
    }

    fn has_capacity(&self) -> bool {
        self.records.slots().len() < self.settings.unfinished_max
    }

    fn acquire_reloaded(&mut self, batch: &mut Batch, fetch: &mut Fetch) {
        while let Some(record) = batch.records.pop_front_if(|_| fetch.takes_record()) {
            if let Some(&Slot {
                deliveries,
                status: Status::Available,
            }) = self.records.slots().get(&record.offset)
            {
                self.offer(batch, record, deliveries, fetch);
            }
        }
    }

    fn acquire_new(&mut self, batch: &mut Batch, fetch: &mut Fetch) {
        while let Some(record) = batch
            .records
            .pop_front_if(|_| fetch.takes_record() && self.has_capacity())
        {
            self.advance_end(record.offset + 1);
            match record
                .due
                .filter(|due| *due > fetch.now.wall || self.expiry == Expiry::Paused)
            {
                Some(due) => self.records.set(
                    record.offset,
                    Some(Slot {
                        deliveries: 0,
                        status: Status::Delayed(due),
                    }),
                ),
                None => self.offer(batch, record, 0, fetch),
            }
        }
    }

    /// Locks a record that is due, unless it is too old.
    fn offer(
        &mut self,
        batch: &Batch,
        RecordInfo {
            offset, timestamp, ..
        }: RecordInfo,
        deliveries: u16,
        fetch: &mut Fetch,
    ) {
        // A negative timestamp means that the record has none.
        let age = u128::try_from(fetch.now.wall.0.saturating_sub(timestamp.0))
            .ok()
            .filter(|_| timestamp.0 >= 0);
        if self.expiry == Expiry::Allowed
            && self
                .settings
                .age_max
                .is_some_and(|max| age > Some(max.as_millis()))
        {
            return self.archive(offset, deliveries, Cause::AgeLimit);
        }

        let deliveries = deliveries.saturating_add(1);
        self.lock(fetch.now, fetch.holder, offset, deliveries);
        fetch.add(batch, offset, deliveries);
    }
}

impl Fetch {
    fn takes(&self, batch: &Batch) -> bool {
        let Acquisition { records, bytes, .. } = self.acquired;
        records < self.limits.records_max
            && (records == 0 || bytes + batch.bytes.len() <= self.limits.bytes_max)
    }

    const fn takes_record(&self) -> bool {
        !self.limits.is_strict || self.acquired.records < self.limits.records_max
    }

    fn add(&mut self, batch: &Batch, offset: u64, deliveries: u16) {
        let Acquisition {
            batches,
            ranges,
            records,
            bytes,
        } = &mut self.acquired;

        if batches
            .last()
            .is_none_or(|last| last.as_ptr() != batch.bytes.as_ptr())
        {
            // A batch that was read ahead is whole, so it replaces the part of it that was reloaded.
            if self.last_batch.replace(batch.from) == Some(batch.from) {
                *bytes -= batches.pop().map_or(0, |part| part.len());
            }
            *bytes += batch.bytes.len();
            batches.push(batch.bytes.clone());
        }

        match ranges
            .last_mut()
            .filter(|last| last.deliveries == deliveries && last.offsets.end() + 1 == offset)
        {
            Some(last) => last.offsets = *last.offsets.start()..=offset,
            None => ranges.push(AcquiredRange {
                offsets: offset..=offset,
                deliveries,
            }),
        }

        *records += 1;
    }
}
