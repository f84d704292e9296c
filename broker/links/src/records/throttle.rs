//! One broker's part of a link's rate limit.

use super::limits::{FETCH_BYTES_MAX, LIMITED_FETCHES_PER_SECOND};
use raftline_proto::time::Monotonic;
use std::num::NonZeroU64;
use std::time::Duration;

/// A rate limit that delays each fetch until the earlier responses are paid for.
#[derive(Debug, Default)]
pub(super) struct Throttle {
    pub bytes_per_second: Option<NonZeroU64>,
    paid_at: Monotonic,
}

impl Throttle {
    /// Returns the size limit of the next fetch.
    pub fn fetch_bytes(&self) -> u32 {
        self.bytes_per_second
            .and_then(|rate| u32::try_from(rate.get().div_ceil(LIMITED_FETCHES_PER_SECOND)).ok())
            .map_or(FETCH_BYTES_MAX, |bytes| bytes.min(FETCH_BYTES_MAX))
    }

    /// Counts a response, and returns the earliest time for its fetcher's next fetch.
    pub fn spend(&mut self, bytes: usize, now: Monotonic) -> Monotonic {
        let Some(rate) = self.bytes_per_second.filter(|_| bytes > 0) else {
            return now;
        };

        self.paid_at =
            self.paid_at.max(now) + Duration::from_micros(bytes as u64 * 1_000_000 / rate);
        self.paid_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fetchers_share_the_rate_and_save_no_idle_time() {
        let second = |count| Monotonic::ZERO + Duration::from_secs(count);
        let mut throttle = Throttle {
            bytes_per_second: NonZeroU64::new(1000),
            ..Throttle::default()
        };

        assert_eq!(throttle.fetch_bytes(), 250);
        assert_eq!(throttle.spend(1000, second(10)), second(11));
        assert_eq!(throttle.spend(2000, second(10)), second(13));
        assert_eq!(throttle.spend(1000, second(60)), second(61));
    }
}
