//! How fast replicas catch up: as fast as leaves producers unharmed (docs/decisions/0025).
//!
//! A shard times entries from their append to their commit. While nobody catches up, the p99 and mean of each window make the baseline. While somebody
//! does, the rate rises if both stay near the baseline, and falls if not.

use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::time::Monotonic;

/// A token bucket whose rate follows the commit latency. One for all groups that a shard leads.
#[derive(Debug)]
pub(crate) struct Pacer {
    /// In bytes a second.
    rate: u64,
    /// Bytes that may leave now; negative after more have left.
    tokens: i64,
    filled: Monotonic,
    window_began: Monotonic,
    latencies: Vec<Duration>,
    baseline: Option<Latency>,
    /// Whether somebody has asked in this window, and if so, whether somebody was refused.
    was_refused: Option<bool>,
}

/// Of the commits of a window.
#[derive(Clone, Copy, Debug, Default)]
struct Latency {
    p99: Duration,
    mean: Duration,
}

impl Latency {
    fn of(latencies: &mut [Duration]) -> Option<Self> {
        latencies.sort_unstable();
        let p99 = *latencies.get(latencies.len() * 99 / 100)?;
        Some(Self { p99, mean: latencies.iter().sum::<Duration>() / u32::try_from(latencies.len()).ok()? })
    }

    /// A moving average over some eight seconds.
    fn towards(self, latest: Self) -> Self {
        Self { p99: (self.p99 * 31 + latest.p99) / 32, mean: (self.mean * 31 + latest.mean) / 32 }
    }

    /// The mean counts, too: producers have a bounded number of requests in flight, so it bounds their throughput. Beyond that their records
    /// queue where no broker sees it.
    fn exceeds(self, baseline: Self) -> bool {
        self.p99 > baseline.p99 * 3 / 2 + SLACK || self.mean > baseline.mean * 9 / 8 + SLACK
    }
}

impl Default for Pacer {
    fn default() -> Self {
        Self {
            rate: RATE_FIRST,
            tokens: 1,
            filled: Monotonic::ZERO,
            window_began: Monotonic::ZERO,
            latencies: Vec::new(),
            baseline: None,
            was_refused: None,
        }
    }
}

impl Pacer {
    /// An entry was committed so long after its append.
    pub fn observe(&mut self, now: Monotonic, latency: Duration) {
        if self.latencies.len() < LATENCIES_MAX {
            self.latencies.push(latency);
        }
        self.end_window(now);
    }

    /// How much may leave in one message to a replica that catches up; `None` if it has to wait.
    pub fn grant(&mut self, now: Monotonic) -> Option<u64> {
        self.end_window(now);
        let in_time = |span: Duration| {
            i64::try_from(u128::from(self.rate) * span.as_micros() / 1_000_000).unwrap_or(i64::MAX)
        };
        self.tokens =
            self.tokens.saturating_add(in_time(now.since(self.filled))).min(in_time(BURST).max(self.tokens));
        self.filled = now;
        self.was_refused = Some(self.was_refused == Some(true) || self.tokens <= 0);
        (self.tokens > 0).then_some(MESSAGE_BYTES_MAX)
    }

    /// So much has left.
    pub fn spend(&mut self, bytes: u64) {
        self.tokens = self.tokens.saturating_sub_unsigned(bytes);
    }

    /// A log that somebody catches up with has grown. That comes on top of the rate, or a busy log would never be caught up with.
    pub fn credit(&mut self, bytes: u64) {
        self.tokens = self.tokens.saturating_add_unsigned(bytes).min(CREDIT_MAX.max(self.tokens));
    }

    fn end_window(&mut self, now: Monotonic) {
        if now < self.window_began + WINDOW {
            return;
        }
        self.window_began = now;
        let latest = Latency::of(&mut self.latencies);
        self.latencies.clear();
        // What is still slow at the lowest rate is the producers' own doing.
        if let Some(latest) = latest.filter(|_| self.was_refused.is_none() || self.rate == RATE_MIN) {
            self.baseline = Some(self.baseline.map_or(latest, |baseline| baseline.towards(latest)));
        }

        let rate = match (self.was_refused.take(), latest) {
            (None, _) => RATE_FIRST,
            (Some(_), Some(latest)) if latest.exceeds(self.baseline.unwrap_or_default()) => self.rate / 4 * 3,
            (Some(true), Some(_)) => self.rate + self.rate / 8,
            (Some(true), None) => self.rate * 2,
            (Some(false), _) => self.rate,
        };
        self.rate = rate.clamp(RATE_MIN, RATE_MAX);
    }
}

const WINDOW: Duration = Duration::from_millis(250);
const LATENCIES_MAX: usize = 4096;
/// So much more than the baseline allows harms nobody.
const SLACK: Duration = Duration::from_millis(1);
/// Tokens are saved for so long: a leader that was refused asks again within it.
const BURST: Duration = Duration::from_millis(50);
/// Live appends wait behind one such message at most.
pub(crate) const MESSAGE_BYTES_MAX: u64 = 256 << 10;
const CREDIT_MAX: i64 = 8 << 20;
const RATE_MIN: u64 = 4 << 20;
const RATE_FIRST: u64 = 16 << 20;
const RATE_MAX: u64 = 16 << 30;

#[cfg(test)]
mod tests {
    use super::*;

    /// MiB that leave in the last of forty seconds of catching up, where commits take so many milliseconds at so many MiB a second.
    fn settles_at(latency_ms: impl Fn(u64) -> Option<u64>) -> u64 {
        let (mut pacer, mut sent) = (Pacer::default(), 0);
        for ms in (0..42_000).step_by(10) {
            let (now, catches_up) = (Monotonic(ms * 1000), ms >= 2000);
            if let Some(latency) = latency_ms(if catches_up { pacer.rate >> 20 } else { 0 }) {
                pacer.observe(now, Duration::from_millis(latency));
            }
            while catches_up && let Some(bytes) = pacer.grant(now) {
                pacer.spend(bytes);
                sent += if ms >= 41_000 { bytes } else { 0 };
            }
        }
        sent >> 20
    }

    #[test]
    fn catching_up_takes_what_producers_leave_over() {
        for spare in [10, 50, 400] {
            let rate = settles_at(|rate| Some(if rate > spare { 40 } else { 4 }));
            assert!(
                (spare * 7 / 10..=spare * 12 / 10).contains(&rate),
                "{rate} MiB/s where {spare} are spare"
            );
        }
        assert!(settles_at(|_| None) > 10_000, "nobody produces");
        assert!(
            settles_at(|rate| Some(if rate > 0 { 40 } else { 4 })) > 100,
            "producers have become slower by themselves"
        );
    }
}
