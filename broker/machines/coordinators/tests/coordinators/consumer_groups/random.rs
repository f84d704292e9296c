//! Seeded random numbers for the randomised tests.

/// A seeded pseudo-random generator (xorshift64*).
#[derive(Clone, Copy, Debug)]
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    /// Returns a number less than `bound`, or 0 if `bound` is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11) % bound.max(1)
    }

    /// Returns a random position in a collection of `len` items.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("an index")
    }

    /// Returns true with a probability of `percent` in 100.
    pub fn percent_chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}

/// Returns the seeds to run: only `RAFTLINE_SEED` if it is set, and otherwise the first `count`.
pub fn seeds(count: u64) -> std::ops::Range<u64> {
    match std::env::var("RAFTLINE_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok())
    {
        Some(seed) => seed..seed + 1,
        None => 0..count,
    }
}

/// A guard that prints the seed if the test panics.
pub struct SeedReporter(pub u64);

impl Drop for SeedReporter {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failing seed: run again with RAFTLINE_SEED={}", self.0);
        }
    }
}
