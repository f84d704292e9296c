//! Counters and latency histograms that any thread can update with atomic additions.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A number that only grows.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    pub(crate) fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// How often something took how long.
#[derive(Debug, Default)]
pub(crate) struct Distribution {
    /// Up to each of [`BOUNDS`], and longer.
    buckets: [AtomicU64; BOUNDS.len() + 1],
    microseconds: AtomicU64,
    exemplars: Mutex<Exemplars>,
}

/// By bucket, the id of the last trace that fell into it, and what that took.
pub(crate) type Exemplars = BTreeMap<usize, (u128, Duration)>;

/// In microseconds: 100 µs to 10 s.
pub(crate) const BOUNDS: [u64; 16] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000,
];

/// The same at one moment.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Measured {
    pub(crate) seconds: f64,
    pub(crate) count: u64,
    /// Each with its upper bound in seconds; not those below it.
    pub(crate) buckets: Vec<(f64, u64)>,
    pub(crate) exemplars: Exemplars,
}

impl Measured {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.seconds += other.seconds;
        self.count += other.count;
        self.buckets.iter_mut().zip(&other.buckets).for_each(|((_, count), (_, more))| *count += more);
        self.exemplars.extend(&other.exemplars);
    }
}

impl Distribution {
    pub(crate) fn add(&self, took: Duration) {
        self.add_traced(took, None);
    }

    #[inline]
    pub(crate) fn add_traced(&self, took: Duration, trace_id: Option<u128>) {
        let bucket = self.add_many(took, 1);
        if let Some(id) = trace_id {
            self.exemplars.lock().insert(bucket, (id, took));
        }
    }

    /// Tells the bucket.
    #[inline]
    pub(crate) fn add_many(&self, took: Duration, count: u64) -> usize {
        let microseconds = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        // Most are in one of the first.
        let bucket = BOUNDS.iter().position(|bound| microseconds <= *bound).unwrap_or(BOUNDS.len());
        self.buckets[bucket].fetch_add(count, Ordering::Relaxed);
        self.microseconds.fetch_add(microseconds.saturating_mul(count), Ordering::Relaxed);
        bucket
    }

    #[allow(clippy::cast_precision_loss, reason = "for people")]
    pub(crate) fn measured(&self) -> Measured {
        let counts = self.buckets.each_ref().map(|count| count.load(Ordering::Relaxed));
        let bounds = BOUNDS.iter().map(|bound| *bound as f64 / 1e6).chain([f64::INFINITY]);
        Measured {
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
    fn what_takes_long_is_in_a_later_bucket() {
        let distribution = Distribution::default();
        for micros in [0, 100, 101, 2_000_000, 3_600_000_000] {
            distribution.add(Duration::from_micros(micros));
        }
        let measured = distribution.measured();
        assert_eq!((measured.count, measured.seconds), (5, 3602.000201));
        let filled: Vec<_> = measured.buckets.into_iter().filter(|(_, count)| *count > 0).collect();
        assert_eq!(filled, [(0.0001, 2), (0.00025, 1), (2.5, 1), (f64::INFINITY, 1)]);
    }
}
