//! Ends locks: by an acknowledgement, by the end of a session, or by a timeout.

use super::{Acknowledgement, AcquiredRange, Holder, Queue, Verdict};
use crate::shares::limits::{DELAY_MAX, LOCK_CHECK_INTERVAL};
use crate::shares::unfinished::{Slot, Status};
use alloc::format;
use alloc::vec::Vec;
use core::sync::atomic::Ordering::Relaxed;
use core::time::Duration;
use raftline_proto::shares::{Cause, Code, Failure};
use raftline_proto::time::{Now, Timestamp};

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
                held.push((*offset, slot.deliveries, *verdict));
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

        for (offset, deliveries, verdict) in held {
            match verdict {
                Verdict::Gap => self.records.set(offset, None),
                Verdict::Accept => {
                    self.counts.accepted.fetch_add(1, Relaxed);
                    self.records.set(offset, None);
                }
                Verdict::Release(delay) => {
                    self.counts.released.fetch_add(1, Relaxed);
                    self.retry(now, offset, deliveries, delay);
                }
                Verdict::Reject => {
                    self.counts.rejected.fetch_add(1, Relaxed);
                    self.archive(offset, deliveries, Cause::Rejected);
                }
                Verdict::Renew => self.lock(now, holder, offset, deliveries),
                Verdict::Return => {
                    self.records.set(
                        offset,
                        Some(Slot {
                            deliveries: deliveries - 1,
                            status: Status::Available,
                        }),
                    );
                }
            }
        }

        Ok(())
    }

    /// Releases the records of a session that has ended. Their deliveries count, because a record may have crashed the
    /// consumer. No back-off applies, because most of them were only prefetched.
    pub fn release_all(&mut self, now: Now, holder: Holder) {
        if self.records.acquired == 0 {
            return;
        }
        for (offset, slot) in self.records.select(|_, status| is_held_by(status, holder)) {
            self.counts.released.fetch_add(1, Relaxed);
            self.retry(now, offset, slot.deliveries, Some(Duration::ZERO));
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
                self.records.set(
                    offset,
                    Some(Slot {
                        deliveries: slot.deliveries - 1,
                        status: Status::Available,
                    }),
                );
            }
        }
    }

    pub(super) fn lock(&mut self, now: Now, holder: Holder, offset: u64, deliveries: u16) {
        let until = now.monotonic + self.settings.lock_duration;
        self.locks_checked_at = Some(self.locks_checked_at.map_or(until, |at| at.min(until)));
        self.records.set(
            offset,
            Some(Slot {
                deliveries,
                status: Status::Acquired { holder, until },
            }),
        );
    }

    pub(super) fn expire_locks(&mut self, now: Now) {
        let mut next = None;
        for (offset, slot) in self
            .records
            .select(|_, status| matches!(status, Status::Acquired { .. }))
        {
            let Status::Acquired { until, .. } = slot.status else {
                continue;
            };
            if until <= now.monotonic {
                self.counts.lock_expired.fetch_add(1, Relaxed);
                self.retry(now, offset, slot.deliveries, None);
            } else {
                next = Some(until.min(next.unwrap_or(until)));
            }
        }

        self.locks_checked_at = next.map(|next| next.max(now.monotonic + LOCK_CHECK_INTERVAL));
    }

    /// Gives up on a record.
    pub(super) fn archive(&mut self, offset: u64, deliveries: u16, cause: Cause) {
        if self.settings.dead_letter_topic.is_none() {
            self.counts.skipped.fetch_add(1, Relaxed);
            return self.records.set(offset, None);
        }
        let status = Status::Archiving {
            cause,
            write: self.started.0 + 1,
        };
        self.records.set(offset, Some(Slot { deliveries, status }));
    }

    /// Schedules the next delivery of a record, or gives up on it after the last one.
    fn retry(&mut self, now: Now, offset: u64, deliveries: u16, delay: Option<Duration>) {
        if deliveries >= self.settings.deliveries_max {
            return self.archive(offset, deliveries, Cause::DeliveryLimit);
        }

        let delay = delay.unwrap_or_else(|| self.settings.backoff_after(deliveries));
        // The wall clock is truncated to milliseconds, so one is added to avoid delivering early.
        let millis = i64::try_from(delay.as_micros().div_ceil(1000) + 1).unwrap_or(i64::MAX);
        let due = Timestamp(now.wall.0.saturating_add(millis));
        let status = if delay.is_zero() {
            Status::Available
        } else {
            Status::Delayed(due)
        };
        self.records.set(offset, Some(Slot { deliveries, status }));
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
    matches!(status, Status::Acquired { holder, .. } if holder == by)
}
