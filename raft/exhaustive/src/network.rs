//! A set of messages that is cheap to copy and to compare.

/// One bit for each message, by its number in the catalog.
#[derive(Clone, Copy, Default, PartialEq, Hash)]
pub struct Network([u64; MESSAGES_MAX / 64]);

impl Network {
    pub fn insert(&mut self, number: usize) {
        assert!(
            number < MESSAGES_MAX,
            "more than {MESSAGES_MAX} different messages: raise MESSAGES_MAX"
        );
        self.0[number / 64] |= 1 << (number % 64);
    }

    pub fn add(&mut self, other: &Self) {
        self.0 = std::array::from_fn(|word| self.0[word] | other.0[word]);
    }

    pub fn without(&self, other: &Self) -> Self {
        Self(std::array::from_fn(|word| self.0[word] & !other.0[word]))
    }

    pub fn includes(&self, other: &Self) -> bool {
        self.0
            .iter()
            .zip(&other.0)
            .all(|(ours, theirs)| theirs & !ours == 0)
    }

    /// Returns the message numbers in ascending order.
    pub fn numbers(self) -> impl Iterator<Item = usize> {
        self.0.into_iter().enumerate().flat_map(|(word, mut bits)| {
            std::iter::from_fn(move || {
                let lowest = bits.trailing_zeros() as usize;
                bits &= bits.checked_sub(1)?;
                Some(word * 64 + lowest)
            })
        })
    }
}

/// The maximum number of distinct messages in one scenario, over all paths.
const MESSAGES_MAX: usize = 2048;
