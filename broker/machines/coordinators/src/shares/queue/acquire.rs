//! Chooses the records of a fetch: first those that await redelivery, then new ones.

use super::{
    AcquireLimits, AcquiredRange, Acquisition, Batch, Company, Holder, Queue, RecordInfo, Workload,
};
use crate::shares::unfinished::{Lock, Slot, Status};
use core::sync::atomic::Ordering::Relaxed;
use raftline_proto::shares::Cause;
use raftline_proto::time::Now;
use raftline_shard::limits::UNFINISHED_RECORDS_MAX;

/// A fetch that is being filled.
struct Fetch {
    now: Now,
    holder: Holder,
    limits: AcquireLimits,
    workload: Workload,
    acquired: Acquisition,
    /// The base offset of the last batch in `acquired`.
    last_batch: Option<u64>,
}

impl Queue {
    /// Calls [`Queue::acquire_with`] for a worker that reads only this queue.
    pub fn acquire(&mut self, now: Now, holder: Holder, limits: AcquireLimits) -> Acquisition {
        let mut workload = Workload::default();
        self.add_workload(holder, &mut workload);
        self.acquire_with(now, holder, limits, &mut workload)
    }

    /// Locks records that are ready, without waiting. The caller must send them only after [`Queue::pending_write`]
    /// has committed, and otherwise pass them to [`Queue::give_back`]. They are added to `workload`.
    pub fn acquire_with(
        &mut self,
        now: Now,
        holder: Holder,
        limits: AcquireLimits,
        workload: &mut Workload,
    ) -> Acquisition {
        let mut fetch = Fetch {
            now,
            holder,
            limits,
            workload: *workload,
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

        *workload = fetch.workload;
        if fetch.acquired.records > 0
            && let Some(holding) = self.records.holdings.get_mut(&holder)
        {
            holding.is_alone = workload.records == 1 && !workload.has_other_sources;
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
        let can_redeliver = !self.cache.reloaded.is_empty() && self.may_lock();
        can_redeliver || self.cache.ahead.front().is_some_and(is_readable)
    }

    /// Returns whether new records cannot be read, mostly because of records that no consumer can finish now.
    #[must_use]
    pub fn is_blocked(&self) -> bool {
        let waiting = self.records.delayed.len() + self.records.archiving.len();
        let counted_waiting = waiting - self.uncounted();
        let counted = self.records.slots().len() - self.uncounted();
        let has_unread = self
            .cache
            .ahead
            .iter()
            .any(|batch| !batch.records.is_empty());

        has_unread && !self.has_capacity() && counted_waiting * 2 > counted
    }

    fn has_capacity(&self) -> bool {
        self.records.slots().len() - self.uncounted() < self.settings.unfinished_max
    }

    /// Returns whether one more record may be in flight. More records than that can become due at once.
    fn may_lock(&self) -> bool {
        self.records.acquired < self.settings.unfinished_max
    }

    /// Returns the number of records that do not count towards the group's limit. Delayed retries do count: during an
    /// outage behind the workers, the group would otherwise use up the attempts of its whole backlog.
    fn uncounted(&self) -> usize {
        let total_max = usize::try_from(UNFINISHED_RECORDS_MAX).unwrap_or(usize::MAX);
        let spare = total_max.saturating_sub(self.settings.unfinished_max);

        self.records.scheduled.min(self.scheduled_max).min(spare)
    }

    fn acquire_reloaded(&mut self, batch: &mut Batch, fetch: &mut Fetch) {
        while let Some(record) = batch
            .records
            .pop_front_if(|_| fetch.takes_record() && self.may_lock())
        {
            let slot = self.records.slots().get(&record.offset).copied();
            let Some(slot) = slot.filter(|slot| slot.status == Status::Available) else {
                continue;
            };

            let company = self.company_of(slot, &fetch.workload);
            match fetch.workload.admit(company) {
                Some(company) => self.offer(batch, record, slot, company, fetch),
                None => return batch.records.push_front(record),
            }
        }
    }

    fn acquire_new(&mut self, batch: &mut Batch, fetch: &mut Fetch) {
        while let Some(record) = batch
            .records
            .pop_front_if(|_| fetch.takes_record() && self.has_capacity())
        {
            self.advance_end(record.offset + 1);
            match record.due.filter(|due| *due > fetch.now.wall) {
                Some(due) => self.records.set(
                    record.offset,
                    Some(Slot {
                        status: Status::Delayed(due),
                        ..UNDELIVERED
                    }),
                ),
                None => self.offer(batch, record, UNDELIVERED, Company::Any, fetch),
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
        slot: Slot,
        company: Company,
        fetch: &mut Fetch,
    ) {
        // A negative timestamp means that the record has none.
        let age = u128::try_from(fetch.now.wall.0.saturating_sub(timestamp.0))
            .ok()
            .filter(|_| timestamp.0 >= 0);
        if self
            .settings
            .age_max
            .is_some_and(|max| age > Some(max.as_millis()))
        {
            return self.archive(offset, slot, Cause::AgeLimit);
        }

        self.serial += 1;
        let deliveries = slot.deliveries.saturating_add(1);
        let status = Status::Acquired(Lock {
            holder: fetch.holder,
            until: self.lock_deadline(fetch.now),
            serial: self.serial,
            timestamp,
            company,
        });
        self.records.set(
            offset,
            Some(Slot {
                deliveries,
                status,
                ..slot
            }),
        );

        fetch.workload.records += 1;
        fetch.workload.company = fetch.workload.company.min(company);
        fetch.add(batch, offset, deliveries);
    }
}

impl Fetch {
    fn takes(&self, batch: &Batch) -> bool {
        let Acquisition { records, bytes, .. } = self.acquired;
        records < self.limits.records_max
            && !self.workload.is_full()
            && (records == 0 || bytes + batch.bytes.len() <= self.limits.bytes_max)
    }

    const fn takes_record(&self) -> bool {
        !self.workload.is_full()
            && (!self.limits.is_strict || self.acquired.records < self.limits.records_max)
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

const UNDELIVERED: Slot = Slot {
    deliveries: 0,
    suspicion: 0,
    status: Status::Available,
};
