//! Ends locks: by an acknowledgement, by the end of a session, or by a timeout.

use super::{Acknowledgement, AcquiredRange, Holder, Queue, Verdict};
use crate::shares::limits::{DELAY_MAX, LOCK_CHECK_INTERVAL, delay_ms_max};
use crate::shares::unfinished::{Slot, Status};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::vec::Vec;
use core::sync::atomic::Ordering::Relaxed;
use core::time::Duration;
use raftline_proto::record_time::age_origin;
use raftline_proto::shares::{Cause, Code, Failure};
use raftline_proto::time::{Monotonic, Now, Timestamp};

impl Queue {
    /// Applies all acknowledgements or none. The caller must respond only after [`Queue::pending_write`] has committed.
    ///
    /// # Errors
    /// `INVALID_RECORD_STATE` if `holder` does not hold every record, and `INVALID_REQUEST` if the acknowledgements
    /// are malformed.
    pub fn acknowledge(
        &mut self,
        now: Now,
        holder: Holder,
        acknowledgements: &[Acknowledgement],
    ) -> Result<(), Failure> {
        self.stalled.remove(&holder);

        let mut held = Vec::new();
        let mut previous = None;
        for Acknowledgement { offsets, verdict } in acknowledgements {
            let first = *offsets.start();
            let last = *offsets.end();
            if first > last || previous.replace(last) >= Some(first) {
                return Err(Failure::new(
                    Code::InvalidRequest,
                    "the client sent acknowledgements whose offsets overlap or are not in ascending order. \
                     This is a bug in the client library: upgrade it",
                ));
            }

            self.check(*verdict)?;
            let before = held.len();
            let mut is_held = true;
            for (offset, slot) in self.records.slots().range(first..=last) {
                is_held &= is_held_by(slot.status, holder);
                held.push((*offset, *slot, *verdict));
            }

            if !is_held
                || (*verdict != Verdict::Gap && (held.len() - before) as u64 <= last - first)
            {
                let why = format!(
                    "this consumer has no lock on at least one of the records from offset {first} to {last}. \
                     Locks end when they time out or the partition gets a new leader, and the records are then \
                     delivered again"
                );
                return Err(Failure::new(Code::InvalidRecordState, why));
            }
        }

        let is_bulk_release = self.note_verdicts(holder, &held);
        for (offset, slot, verdict) in held {
            match verdict {
                Verdict::Gap => self.records.set(offset, None),
                Verdict::Accept => {
                    self.counts.accepted.fetch_add(1, Relaxed);
                    self.records.set(offset, None);
                }
                Verdict::Release(delay) => {
                    self.counts.released.fetch_add(1, Relaxed);
                    let suspicion = is_bulk_release.into();
                    self.fail(now, offset, Slot { suspicion, ..slot }, delay);
                }
                Verdict::Reject => {
                    self.counts.rejected.fetch_add(1, Relaxed);
                    self.archive(offset, slot, Cause::Rejected);
                }
                Verdict::Renew => {
                    let until = self.lock_deadline(now);
                    self.records.renew(offset, until);
                }
                Verdict::Return => self.undo_delivery(offset, slot),
            }
        }

        Ok(())
    }

    /// Releases the records of a session that has ended. Their deliveries count, because a record may have crashed the
    /// consumer. No back-off applies, because most of them were only prefetched.
    pub fn release_all(&mut self, now: Now, holder: Holder) {
        // A worker that was killed because an earlier job hung has not started the record that it prefetched since.
        if self.stalled.remove(&holder) {
            self.note_company(holder);
        }

        if !self.records.holdings.contains_key(&holder) {
            return;
        }
        for (offset, slot) in self.records.select(|_, status| is_held_by(status, holder)) {
            self.counts.released.fetch_add(1, Relaxed);
            self.lose(now, holder, offset, slot, Some(Duration::ZERO));
        }
    }

    /// Undoes an acquisition that was never sent to the consumer.
    pub fn give_back(&mut self, holder: Holder, ranges: &[AcquiredRange]) {
        for offset in ranges.iter().flat_map(|range| range.offsets.clone()) {
            if let Some(slot) = self
                .records
                .slots()
                .get(&offset)
                .filter(|slot| is_held_by(slot.status, holder))
            {
                self.undo_delivery(offset, *slot);
            }
        }
    }

    /// Returns the end of a lock that starts now, and schedules the search for it.
    pub(super) fn lock_deadline(&mut self, now: Now) -> Monotonic {
        let until = now.monotonic + self.settings.lock_duration;
        self.locks_checked_at = Some(self.locks_checked_at.map_or(until, |at| at.min(until)));
        until
    }

    pub(super) fn expire_locks(&mut self, now: Now) {
        let mut next = None;
        let mut expired = BTreeMap::<Holder, Vec<_>>::new();
        for (offset, slot) in self.records.slots() {
            let Status::Acquired(lock) = slot.status else {
                continue;
            };
            if lock.until <= now.monotonic {
                expired
                    .entry(lock.holder)
                    .or_default()
                    .push((*offset, *slot, lock.serial));
            } else {
                next = Some(lock.until.min(next.unwrap_or(lock.until)));
            }
        }

        for (holder, records) in expired {
            self.counts
                .lock_expired
                .fetch_add(records.len() as u64, Relaxed);
            if let [(offset, slot, serial)] = records[..]
                && serial < self.records.holdings[&holder].accepted_serial
            {
                // The worker has finished a later record, so this one did not wait behind another.
                self.fail(
                    now,
                    offset,
                    Slot {
                        suspicion: 0,
                        ..slot
                    },
                    None,
                );
                continue;
            }

            self.stalled.insert(holder);
            for (offset, slot, _) in records {
                self.lose(now, holder, offset, slot, None);
            }
        }

        self.locks_checked_at = next.map(|next| next.max(now.monotonic + LOCK_CHECK_INTERVAL));
    }

    /// Gives up on a record.
    pub(super) fn archive(&mut self, offset: u64, slot: Slot, cause: Cause) {
        if self.settings.dead_letter_topic.is_none() {
            self.counts.skipped.fetch_add(1, Relaxed);
            return self.records.set(offset, None);
        }
        let status = Status::Archiving {
            cause,
            write: self.started.0 + 1,
        };
        self.records.set(offset, Some(Slot { status, ..slot }));
    }

    /// Remembers how a session is progressing. Returns whether it has released several records together or in a row, as
    /// a worker does that abandons its batch after one failure.
    fn note_verdicts(&mut self, holder: Holder, verdicts: &[(u64, Slot, Verdict)]) -> bool {
        let Some(holding) = self.records.holdings.get_mut(&holder) else {
            return false;
        };

        let mut releases = usize::from(holding.is_releasing);
        for (_, slot, verdict) in verdicts {
            holding.is_releasing = matches!(verdict, Verdict::Release(_));
            releases += usize::from(holding.is_releasing);
            if let (Verdict::Accept, Status::Acquired(lock)) = (verdict, slot.status) {
                holding.accepted_serial = holding.accepted_serial.max(lock.serial);
            }
        }

        releases > 1
    }

    fn undo_delivery(&mut self, offset: u64, slot: Slot) {
        let undone = Slot {
            deliveries: slot.deliveries - 1,
            status: Status::Available,
            ..slot
        };
        self.records.set(offset, Some(undone));
    }

    /// Ends a delivery that got no verdict. It cannot be the last one, unless the worker held no other record.
    fn lose(
        &mut self,
        now: Now,
        holder: Holder,
        offset: u64,
        mut slot: Slot,
        delay: Option<Duration>,
    ) {
        slot.suspicion = slot.suspicion.saturating_add(1);
        if self.records.holdings[&holder].is_alone {
            self.fail(now, offset, slot, delay);
        } else {
            self.retry(now, offset, slot, delay);
        }
    }

    /// Schedules the next delivery of a record that has failed, or gives up on it after the last one.
    fn fail(&mut self, now: Now, offset: u64, slot: Slot, delay: Option<Duration>) {
        if slot.deliveries >= self.settings.deliveries_max {
            self.archive(offset, slot, Cause::DeliveryLimit);
        } else {
            self.retry(now, offset, slot, delay);
        }
    }

    fn retry(&mut self, now: Now, offset: u64, slot: Slot, delay: Option<Duration>) {
        let delay = delay.unwrap_or_else(|| self.settings.backoff_after(slot.deliveries));
        let delay = delay.min(self.retry_delay_max(now, slot));

        // The wall clock is truncated to milliseconds, so one is added to avoid delivering early.
        let millis = i64::try_from(delay.as_micros().div_ceil(1000) + 1).unwrap_or(i64::MAX);
        let due = Timestamp(now.wall.0.saturating_add(millis));
        let status = if delay.is_zero() {
            Status::Available
        } else {
            Status::Delayed(due)
        };
        self.records.set(offset, Some(Slot { status, ..slot }));
    }

    /// Returns the longest delay of a locked record's retry, so that retention does not delete the record meanwhile.
    fn retry_delay_max(&self, now: Now, slot: Slot) -> Duration {
        let (Status::Acquired(lock), Some(retention_ms)) =
            (slot.status, self.settings.retention_ms)
        else {
            return Duration::MAX;
        };

        let age_ms = now
            .wall
            .0
            .saturating_sub(age_origin(lock.timestamp, now.wall).0);
        let left_ms = delay_ms_max(retention_ms).saturating_sub(age_ms);

        // An old record must not use up its attempts at once.
        Duration::from_millis(left_ms.try_into().unwrap_or(0)).max(self.settings.lock_duration)
    }

    fn check(&self, verdict: Verdict) -> Result<(), Failure> {
        if verdict == Verdict::Renew && !self.settings.allows_renewal {
            let why = "the group does not allow locks to be renewed: set share.renew.acknowledge.enable to true";
            return Err(Failure::new(Code::InvalidRecordState, why));
        }

        if matches!(verdict, Verdict::Release(Some(delay)) if delay > DELAY_MAX) {
            return Err(Failure::new(
                Code::InvalidRequest,
                "a record can be delayed by at most 365 days",
            ));
        }

        Ok(())
    }
}

fn is_held_by(status: Status, by: Holder) -> bool {
    matches!(status, Status::Acquired(lock) if lock.holder == by)
}
