//! Counters and latency histograms that any thread can update with atomic additions.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A monotonically increasing counter.
#[derive(Debug, Default)]
pub struct Count(AtomicU64);

impl Count {
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A histogram of durations.
#[derive(Debug, Default)]
pub struct Distribution {
    /// One count for each of [`BOUNDS`], and one for longer durations.
    buckets: [AtomicU64; BOUNDS.len() + 1],
    microseconds: AtomicU64,
    exemplars: Mutex<Exemplars>,
}

/// The id and duration of the latest trace in each bucket.
pub(crate) type Exemplars = BTreeMap<usize, (u128, Duration)>;

/// The upper bounds of the buckets in microseconds, from 100 µs to 10 s.
pub(crate) const BOUNDS: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
    1_000_000, 2_500_000, 5_000_000, 10_000_000,
];

/// A snapshot of a histogram.
#[derive(Clone, Debug, PartialEq)]
pub struct DistributionSnapshot {
    pub seconds: f64,
    pub count: u64,
    /// The upper bound in seconds and the count of each bucket. Counts are not cumulative.
    pub buckets: Vec<(f64, u64)>,
    pub exemplars: Exemplars,
}

impl DistributionSnapshot {
    pub fn merge(&mut self, other: &Self) {
        self.seconds += other.seconds;
        self.count += other.count;
        for ((_, count), (_, more)) in self.buckets.iter_mut().zip(&other.buckets) {
            *count += more;
        }
        self.exemplars.extend(&other.exemplars);
    }
}

impl Distribution {
    pub(crate) fn add(&self, took: Duration) {
        self.add_traced(took, None);
    }

    #[inline]
    pub fn add_traced(&self, took: Duration, trace_id: Option<u128>) {
        let bucket = self.add_many(took, 1);
        if let Some(id) = trace_id {
            self.exemplars.lock().insert(bucket, (id, took));
        }
    }

    /// Adds `count` samples of the same duration, and returns the index of their bucket.
    #[inline]
    pub(crate) fn add_many(&self, took: Duration, count: u64) -> usize {
        let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        // A linear search is fastest, because most samples fall into the first buckets.
        let bucket = BOUNDS
            .iter()
            .position(|bound| microseconds <= *bound)
            .unwrap_or(BOUNDS.len());
        self.buckets[bucket].fetch_add(count, Ordering::Relaxed);
        self.microseconds
            .fetch_add(microseconds.saturating_mul(count), Ordering::Relaxed);
        bucket
    }

    #[allow(clippy::cast_precision_loss, reason = "metrics need no exact values")]
    pub fn snapshot(&self) -> DistributionSnapshot {
        let counts = self
            .buckets
            .each_ref()
            .map(|count| count.load(Ordering::Relaxed));
        let bounds = BOUNDS
            .iter()
            .map(|bound| *bound as f64 / 1e6)
            .chain([f64::INFINITY]);

        DistributionSnapshot {
            seconds: self.microseconds.load(Ordering::Relaxed) as f64 / 1e6,
            count: counts.iter().sum(),
            buckets: bounds.zip(counts).collect(),
            exemplars: self.exemplars.lock().clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_counted_in_the_right_buckets() {
        let distribution = Distribution::default();
        for micros in [0, 100, 101, 2_000_000, 3_600_000_000] {
            distribution.add(Duration::from_micros(micros));
        }

        let measured = distribution.snapshot();
        assert_eq!((measured.count, measured.seconds), (5, 3602.000201));

        let filled: Vec<_> = measured
            .buckets
            .into_iter()
            .filter(|(_, count)| *count > 0)
            .collect();
        assert_eq!(
            filled,
            [(0.0001, 2), (0.00025, 1), (2.5, 1), (f64::INFINITY, 1)]
        );
    }
}
