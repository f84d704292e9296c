//! Smooths a broker's traffic counters into rates.

use crate::limits::SMOOTHING_INTERVALS;
use crate::report::Traffic;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;

/// An exponential moving average of each partition's traffic.
///
/// The average is linear and starts at zero. When a partition moves, its rate therefore falls on the old broker as fast
/// as it rises on the new one, and the sum over all brokers stays the same.
#[derive(Clone, Debug, Default)]
pub struct TrafficMeter {
    updated: Option<Monotonic>,
    totals: BTreeMap<GroupId, Traffic>,
    rates: BTreeMap<GroupId, Traffic>,
}

impl TrafficMeter {
    /// Takes the bytes that each partition has served so far, and returns the rates that are not zero. The totals of a
    /// partition that is listed twice are added. A total that has fallen counts from its new value.
    pub fn update(
        &mut self,
        now: Monotonic,
        report_interval: Duration,
        totals: impl IntoIterator<Item = (GroupId, Traffic)>,
    ) -> Vec<(GroupId, Traffic)> {
        let earlier_totals = core::mem::take(&mut self.totals);
        for (group, total) in totals {
            let sum = self.totals.entry(group).or_default();
            sum.written = sum.written.saturating_add(total.written);
            sum.read = sum.read.saturating_add(total.read);
        }

        let Some(updated) = self.updated.replace(now) else {
            return Vec::new();
        };

        let window = (report_interval * SMOOTHING_INTERVALS).as_micros().max(1);
        let elapsed = now.since(updated).as_micros();
        let smooth = |rate: u64, bytes: u64| {
            let weighted = u128::from(rate) * window + u128::from(bytes) * 1_000_000;
            u64::try_from(weighted / (window + elapsed)).unwrap_or(u64::MAX)
        };

        for (group, total) in &self.totals {
            if earlier_totals.get(group) != Some(total) {
                self.rates.entry(*group).or_default();
            }
        }

        for (group, rate) in &mut self.rates {
            let earlier = earlier_totals.get(group).copied().unwrap_or_default();
            let total = self.totals.get(group).copied().unwrap_or_default();

            rate.written = smooth(rate.written, total.written.saturating_sub(earlier.written));
            rate.read = smooth(rate.read, total.read.saturating_sub(earlier.read));
        }

        self.rates.retain(|_, rate| *rate != Traffic::default());
        self.rates
            .iter()
            .map(|(group, rate)| (*group, *rate))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rate(meter: &mut TrafficMeter, second: u64, written: Option<u64>) -> u64 {
        let totals = written.map(|written| (GroupId(1), Traffic { written, read: 0 }));
        let rates = meter.update(
            Monotonic(second * 1_000_000),
            Duration::from_secs(1),
            totals,
        );

        rates.first().map_or(0, |(_, rate)| rate.written)
    }

    #[test]
    fn a_move_keeps_the_sum_of_the_rates_and_the_old_broker_forgets_the_partition() {
        let mut old = TrafficMeter::default();
        let mut new = TrafficMeter::default();

        for second in 0..=100 {
            rate(&mut old, second, Some(second * 10_000));
            rate(&mut new, second, None);
        }

        for second in 101..300 {
            let written = (second - 100) * 10_000;
            let sum = rate(&mut old, second, None) + rate(&mut new, second, Some(written));
            assert!((9_900..=10_000).contains(&sum), "{sum} at {second}");
        }

        assert!(old.rates.is_empty() && old.totals.is_empty());
    }
}
