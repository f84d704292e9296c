//! A small deterministic random generator, seeded from [`crate::config::Config`].

use core::time::Duration;

/// The xorshift64* generator (Vigna, 2014), which is good enough to spread the replicas' timeouts.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    /// Creates a generator from any seed. The state zero, which is a fixed point, is avoided.
    pub(crate) const fn new(seed: u64) -> Self {
        // Adjacent seeds (node ids, group ids) must not give similar first values.
        let mixed = (seed ^ 0x9e37_79b9_7f4a_7c15).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = mixed ^ (mixed >> 29);
        Self(if mixed == 0 { 1 } else { mixed })
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    /// Returns a random duration in `[from, up_to)`.
    pub(crate) fn span(&mut self, from: Duration, up_to: Duration) -> Duration {
        let width = u64::try_from(up_to.saturating_sub(from).as_micros())
            .unwrap_or(u64::MAX)
            .max(1);
        from + Duration::from_micros(self.next() % width)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_stay_in_range_and_differ() {
        let from = Duration::from_millis(300);
        let up_to = Duration::from_millis(900);
        for seed in 0..100 {
            let mut rng = Random::new(seed);
            let first = rng.span(from, up_to);
            assert!(from <= first && first < up_to, "seed {seed}: {first:?}");
            assert_ne!(first, rng.span(from, up_to), "seed {seed}");
            assert_ne!(
                first,
                Random::new(seed + 1).span(from, up_to),
                "seed {seed}"
            );
        }
    }
}
