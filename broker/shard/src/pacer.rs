//! Limits how fast lagging replicas catch up, so that producers are not slowed down (docs/decisions/0025).
//!
//! A shard measures the latency from append to commit, in short periods called windows. While no replica is catching
//! up, each window's p99 and mean form the baseline. During a catch-up, the rate rises if both stay near the baseline,
//! and falls otherwise.

use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::time::Monotonic;

/// A token bucket that limits how fast lagging replicas catch up. Its rate adapts to the commit latency. All Raft
/// groups that a shard leads share one bucket.
#[derive(Debug)]
pub(crate) struct Pacer {
    /// The refill rate, in bytes per second.
    rate: u64,
    /// The number of bytes that may be sent to lagging replicas now. Negative if more bytes were sent than the rate
    /// limit allowed.
    tokens: i64,
    filled: Monotonic,
    window_began: Monotonic,
    latencies: Vec<Duration>,
    baseline: Option<Latency>,
    /// Whether the rate limit for lagging replicas delayed any message in the current measurement period. `None` if no
    /// replica needed to catch up in that period.
    was_refused: Option<bool>,
}

/// The commit latencies of one measurement period.
#[derive(Clone, Copy, Debug, Default)]
struct Latency {
    p99: Duration,
    mean: Duration,
}

impl Latency {
    fn of(latencies: &mut [Duration]) -> Option<Self> {
        if latencies.is_empty() {
            return None;
        }

        let rank = latencies.len() * 99 / 100;
        let p99 = *latencies.select_nth_unstable(rank).1;
        Some(Self {
            p99,
            mean: latencies.iter().sum::<Duration>() / u32::try_from(latencies.len()).ok()?,
        })
    }

    /// Returns this moving average of the latency, updated with the `latest` measurement. The average spans about eight
    /// seconds.
    fn towards(self, latest: Self) -> Self {
        Self {
            p99: (self.p99 * 31 + latest.p99) / 32,
            mean: (self.mean * 31 + latest.mean) / 32,
        }
    }

    /// Returns whether the p99 or the mean commit latency is well above `baseline`, the latency while no replica is
    /// catching up. The mean is checked too, because producers limit their requests in flight, so a higher mean lowers
    /// their throughput. Their records then queue inside the producer, and that delay does not show in the broker's
    /// p99.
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
    /// Records an entry's latency from append to commit.
    pub fn observe(&mut self, now: Monotonic, latency: Duration) {
        if self.latencies.len() < LATENCIES_MAX {
            self.latencies.push(latency);
        }
        self.end_window(now);
    }

    /// Returns the size limit for the next message to a lagging replica, or `None` if the replica must wait.
    pub fn grant(&mut self, now: Monotonic) -> Option<u64> {
        self.end_window(now);
        let in_time = |span: Duration| {
            i64::try_from(u128::from(self.rate) * span.as_micros() / 1_000_000).unwrap_or(i64::MAX)
        };
        self.tokens = self
            .tokens
            .saturating_add(in_time(now.since(self.filled)))
            .min(in_time(BURST).max(self.tokens));

        self.filled = now;
        self.was_refused = Some(self.was_refused == Some(true) || self.tokens <= 0);
        (self.tokens > 0).then_some(MESSAGE_BYTES_MAX)
    }

    /// Deducts the bytes that were sent.
    pub fn spend(&mut self, bytes: u64) {
        self.tokens = self.tokens.saturating_sub_unsigned(bytes);
    }

    /// Allows `bytes` more to be sent to lagging replicas, because that many bytes were newly written to a log that one
    /// of them is copying. Otherwise a busy log could grow faster than the rate limit lets the replica copy it.
    pub fn credit(&mut self, bytes: u64) {
        self.tokens = self
            .tokens
            .saturating_add_unsigned(bytes)
            .min(CREDIT_MAX.max(self.tokens));
    }

    fn end_window(&mut self, now: Monotonic) {
        if now < self.window_began + WINDOW {
            return;
        }

        self.window_began = now;
        let latest = Latency::of(&mut self.latencies);
        self.latencies.clear();

        // Latency that stays high at the lowest rate is caused by the producers themselves.
        if let Some(latest) = latest.filter(|_| self.was_refused.is_none() || self.rate == RATE_MIN)
        {
            self.baseline = Some(
                self.baseline
                    .map_or(latest, |baseline| baseline.towards(latest)),
            );
        }

        let rate = match (self.was_refused.take(), latest) {
            (None, _) => RATE_FIRST,
            (Some(_), Some(latest)) if latest.exceeds(self.baseline.unwrap_or_default()) => {
                self.rate / 4 * 3
            }
            (Some(true), Some(_)) => self.rate + self.rate / 8,
            (Some(true), None) => self.rate * 2,
            (Some(false), _) => self.rate,
        };
        self.rate = rate.clamp(RATE_MIN, RATE_MAX);
    }
}

const WINDOW: Duration = Duration::from_millis(250);
const LATENCIES_MAX: usize = 4096;
/// The leader slows down lagging replicas if the commit latency exceeds a multiple of its normal value. This fixed
/// amount is tolerated in addition to that multiple.
const SLACK: Duration = Duration::from_millis(1);
/// The longest time for which the rate limiter for lagging replicas saves up unused bytes. It need not be longer,
/// because a leader that had to delay a message tries again within this time.
const BURST: Duration = Duration::from_millis(50);
/// The size limit of a message to a replica that is catching up under the rate limit. New appends wait behind at most
/// one such message.
pub(crate) const MESSAGE_BYTES_MAX: u64 = 256 << 10;
const CREDIT_MAX: i64 = 8 << 20;
const RATE_MIN: u64 = 4 << 20;
const RATE_FIRST: u64 = 16 << 20;
const RATE_MAX: u64 = 16 << 30;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the MiB sent in the last of 40 seconds of catch-up. `latency_ms` maps the rate in MiB/s to the commit
    /// latency.
    fn settles_at(latency_ms: impl Fn(u64) -> Option<u64>) -> u64 {
        let mut pacer = Pacer::default();
        let mut sent = 0;
        for ms in (0..42_000).step_by(10) {
            let now = Monotonic(ms * 1000);
            let catches_up = ms >= 2000;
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
    fn catch_up_uses_the_capacity_that_producers_leave() {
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
            "the latency does not depend on the catch-up rate"
        );
    }
}
