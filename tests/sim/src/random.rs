//! The source of all randomness in a run. One seeded generator is forked into independent streams, so that extra draws
//! in one component do not change another component's values.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, RngExt, SeedableRng};

/// A deterministic generator of pseudo-random values.
#[derive(Clone, Debug)]
pub struct Random(Xoshiro256PlusPlus);

/// A probability in parts per million. It is an integer so that runs are identical on every machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Odds(pub u32);

impl Odds {
    pub const NEVER: Self = Self(0);

    /// Returns a probability of `percent` in 100.
    #[must_use]
    pub const fn percent(percent: u32) -> Self {
        Self(percent * 10_000)
    }

    /// Returns a probability of `per_mille` in 1,000.
    #[must_use]
    pub const fn per_mille(per_mille: u32) -> Self {
        Self(per_mille * 1_000)
    }
}

impl Random {
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        Self(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    /// Creates an independent generator, consuming one value of this one.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self::from_seed(self.0.next_u64())
    }

    /// Returns a uniformly random `u64`.
    pub fn any(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a number in `first..=last`.
    pub fn between(&mut self, first: u64, last: u64) -> u64 {
        self.0.random_range(first..=last)
    }

    /// Returns true with probability `odds`.
    pub fn hit(&mut self, odds: Odds) -> bool {
        odds.0 > 0 && self.between(1, 1_000_000) <= u64::from(odds.0)
    }

    /// Returns true half of the time.
    pub fn coin(&mut self) -> bool {
        self.0.next_u64() & 1 == 1
    }

    /// Returns a duration in `first..=last`, in whole microseconds.
    pub fn span(&mut self, first: Duration, last: Duration) -> Duration {
        let micros =
            |span: Duration| u64::try_from(span.as_micros()).expect("virtual spans are short");
        Duration::from_micros(self.between(micros(first), micros(last).max(micros(first))))
    }

    /// Returns a duration between 0.1 and 1.9 times `mean`.
    pub fn around(&mut self, mean: Duration) -> Duration {
        self.span(mean / 10, mean * 19 / 10)
    }

    /// Returns a random element, or `None` if the slice is empty.
    pub fn pick<'a, T>(&mut self, of: &'a [T]) -> Option<&'a T> {
        let last = of.len().checked_sub(1)?;
        of.get(self.index_through(last))
    }

    /// Returns a number in `0..=last`.
    pub fn index_through(&mut self, last: usize) -> usize {
        self.0.random_range(0..=last)
    }

    /// Permutes `items` uniformly at random.
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            let other = self.index_through(last);
            items.swap(last, other);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_values() {
        let draw = |seed| {
            let mut rng = Random::from_seed(seed);
            let mut fork = rng.fork();
            (rng.any(), fork.any(), rng.between(3, 9), fork.coin())
        };
        assert_eq!(draw(7), draw(7));
        assert_ne!(draw(7), draw(8));
    }

    #[test]
    fn hit_rates_match_the_odds() {
        let mut rng = Random::from_seed(1);
        let hits = (0..10_000).filter(|_| rng.hit(Odds::percent(10))).count();
        assert!((800..1200).contains(&hits), "{hits} of 10000 at 10 %");
        assert!((0..1000).all(|_| !rng.hit(Odds::NEVER)));
    }

    #[test]
    fn shuffle_reorders_without_losing_items() {
        let mut items: Vec<u32> = (0..20).collect();
        Random::from_seed(5).shuffle(&mut items);
        assert_ne!(items, (0..20).collect::<Vec<_>>());
        items.sort_unstable();
        assert_eq!(items, (0..20).collect::<Vec<_>>());
    }
}
