//! Measures how a region's traffic is spread over its hash slots, so that a busy region can be split at the median.

use super::cell::slot_of_cursor;
use super::limits::{SLOT_TRAFFIC_DECAY_SECONDS, SPLIT_SIDE_PERCENT_MIN};
use crate::tables::limits::COMMAND_WEIGHT_BYTES;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;
use raftline_machines::footprint::SlotSpread;
use raftline_proto::time::Monotonic;

/// The decaying traffic of each slot that a leader owns. All regions of a table together need 128 KiB.
#[derive(Debug, Default)]
pub(super) struct SlotTraffic {
    slots: Range<u16>,
    /// One counter for each of `slots`. It stays empty in a table that is not sharded.
    bytes: Vec<u64>,
    /// The position of a key of the current step.
    position: Option<u64>,
    summarized_at: Monotonic,
    spread: Option<SlotSpread>,
}

impl SlotTraffic {
    /// Prepares for a request. At most once per second, it summarises and decays the counters.
    pub fn advance(&mut self, now: Monotonic, owned: Range<u16>) {
        if owned != self.slots {
            *self = Self {
                bytes: vec![0; owned.len()],
                slots: owned,
                summarized_at: now,
                ..Self::default()
            };
        }

        let seconds = now.since(self.summarized_at).as_secs();
        if seconds == 0 {
            return;
        }

        let kept = SLOT_TRAFFIC_DECAY_SECONDS.saturating_sub(seconds);
        for bytes in &mut self.bytes {
            *bytes = *bytes * kept / SLOT_TRAFFIC_DECAY_SECONDS;
        }

        self.spread = self.summarize();
        self.summarized_at = now;
    }

    pub const fn note_key(&mut self, position: u64) {
        self.position = Some(position);
    }

    /// Charges the current step, with the size of its request and reply, to the slot of its keys.
    pub fn charge_step(&mut self, step_bytes: usize) {
        if let Some(slot) = self.position.take().and_then(slot_of_cursor)
            && self.slots.contains(&slot)
        {
            self.bytes[usize::from(slot - self.slots.start)] +=
                COMMAND_WEIGHT_BYTES + step_bytes as u64;
        }
    }

    /// Returns the last summary, unless the region's slots have changed since.
    pub fn spread(&self, owned: &Range<u16>) -> Option<SlotSpread> {
        self.spread.filter(|_| self.slots == *owned)
    }

    fn summarize(&self) -> Option<SlotSpread> {
        let total: u64 = self.bytes.iter().sum();
        let by_slot = || self.slots.clone().zip(self.bytes.iter().copied());
        let (hottest, hottest_bytes) = by_slot().max_by_key(|(_, bytes)| *bytes)?;
        let hottest_percent = (hottest_bytes * 100).checked_div(total)?;

        let mut median = None;
        let mut best_side = 0;
        let mut below = 0_u64;
        for (slot, bytes) in by_slot() {
            let smaller_side = below.min(total - below);
            if smaller_side > best_side {
                best_side = smaller_side;
                median = Some(slot);
            }
            below += bytes;
        }

        Some(SlotSpread {
            median: median.filter(|_| best_side * 100 >= total * SPLIT_SIDE_PERCENT_MIN),
            hottest,
            hottest_percent: u8::try_from(hottest_percent).ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::redis::first_position;
    use core::time::Duration;

    const OWNED: Range<u16> = 100..200;

    /// Charges one command to each slot, and returns the summary a second later.
    fn one_second(traffic: &mut SlotTraffic, slots: &[u16]) -> Option<SlotSpread> {
        let now = traffic.summarized_at;
        traffic.advance(now, OWNED);
        for slot in slots {
            traffic.note_key(first_position(*slot));
            traffic.charge_step(0);
        }

        traffic.advance(now + Duration::from_secs(1), OWNED);
        traffic.spread(&OWNED)
    }

    #[test]
    fn the_median_divides_the_traffic_of_owned_slots() {
        let mut traffic = SlotTraffic::default();
        assert_eq!(one_second(&mut traffic, &[99, 200]), None);

        let spread = one_second(&mut traffic, &[100, 101, 102, 199]).unwrap();
        assert_eq!((spread.median, spread.hottest_percent), (Some(102), 25));
        assert_eq!(traffic.spread(&(100..102)), None);
    }

    #[test]
    fn old_traffic_decays_and_one_hot_slot_has_no_median() {
        let mut traffic = SlotTraffic::default();
        one_second(&mut traffic, &[110; 100]);
        for _ in 0..80 {
            one_second(&mut traffic, &[150]);
        }

        let spread = traffic.spread(&OWNED).unwrap();
        assert_eq!((spread.median, spread.hottest), (None, 150));
    }
}
