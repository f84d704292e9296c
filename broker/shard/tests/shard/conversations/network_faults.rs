//! A model of an unreliable network, and a seeded random number generator.

/// The random loss, duplication and delay of messages.
#[derive(Clone, Copy, Debug)]
pub struct NetworkFaults {
    pub rng: Random,
    /// The percentage of messages that are lost.
    pub lost: u64,
    /// The percentage of messages that arrive twice.
    pub doubled: u64,
    /// The maximum random delay, in microseconds.
    pub delay_us_max: u64,
}

impl NetworkFaults {
    /// Returns the delay of each delivered copy of a message.
    pub fn delays(&mut self) -> Vec<u64> {
        let copies = match self.rng.below(100) {
            roll if roll < self.lost => 0,
            roll if roll < self.lost + self.doubled => 2,
            _ => 1,
        };
        (0..copies)
            .map(|_| 100 + self.rng.below(self.delay_us_max))
            .collect()
    }
}

/// A seeded random number generator (xorshift64*).
#[derive(Clone, Copy, Debug)]
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    /// Returns a random number below `bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11) % bound.max(1)
    }

    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        let at = self.below(of.len() as u64);
        of[usize::try_from(at).expect("an index")]
    }
}
