//! The brokers' `--default-*` options. Where the brokers differ, the value that keeps the most records applies.

use super::defaults::{WITH_FALLBACK, fallback_name};
use super::{ConfigDefault, ConfigKey};
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};

/// One value for each topic config that has an option. `None` stands for the built-in default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicOptions([Option<i64>; WITH_FALLBACK.len()]);

impl TopicOptions {
    /// Creates the options from a function that returns the value for a topic config's name.
    pub fn from_fn(value_of: impl Fn(&str) -> Option<i64>) -> Self {
        Self(WITH_FALLBACK.map(value_of))
    }

    /// Returns the options that are stored among the cluster-wide `defaults`.
    #[must_use]
    pub fn stored_in(defaults: &BTreeMap<String, String>) -> Self {
        Self::from_fn(|name| defaults.get(&fallback_name(name))?.parse().ok())
    }

    /// Replaces the options among the cluster-wide `defaults`.
    pub fn store_in(self, defaults: &mut BTreeMap<String, String>) {
        for name in WITH_FALLBACK {
            defaults.remove(&fallback_name(name));
        }
        for (name, value) in self.entries() {
            defaults.insert(fallback_name(name), value.to_string());
        }
    }

    /// Returns the options that are set, by the names of their topic configs.
    pub fn entries(self) -> impl Iterator<Item = (&'static str, i64)> {
        WITH_FALLBACK
            .into_iter()
            .zip(self.0)
            .filter_map(|(name, value)| Some((name, value?)))
    }

    /// Returns, for each config, the value that keeps more records. The order of the operands does not matter.
    #[must_use]
    pub fn merged(mut self, other: Self) -> Self {
        for ((name, own), other) in WITH_FALLBACK.into_iter().zip(&mut self.0).zip(other.0) {
            let built_in = built_in(name).parse().unwrap_or(NO_LIMIT);
            let rank = |value: Option<i64>| (capacity(value.unwrap_or(built_in)), value.is_some());
            if rank(other) > rank(*own) {
                *own = other;
            }
        }

        self
    }
}

/// Returns the one of two values of a config that keeps more records.
#[must_use]
pub fn more_generous<'a>(left: &'a str, right: &'a str) -> &'a str {
    let rank = |text: &str| text.trim().parse().map_or(0, capacity);
    if rank(right) > rank(left) {
        right
    } else {
        left
    }
}

/// Returns the built-in default of a config that has an option.
#[must_use]
pub fn built_in(name: &str) -> &'static str {
    match ConfigKey::find(name).map(|key| key.default) {
        Some(ConfigDefault::Value(value)) => value,
        Some(ConfigDefault::ReplicasAwaited) | None => "",
    }
}

/// Orders a config's values by the records that they keep.
fn capacity(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(u64::MAX)
}

const NO_LIMIT: i64 = -1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_retention_that_keeps_the_most_wins() {
        let retention =
            |ms| TopicOptions::from_fn(|name| if name == "retention.ms" { ms } else { None });
        let week = 604_800_000;

        for (less, more) in [
            (Some(5), Some(6)),
            (Some(i64::MAX), Some(-1)),
            (Some(week - 1), None),
            (None, Some(week)),
            (None, Some(-1)),
        ] {
            assert_eq!(retention(less).merged(retention(more)), retention(more));
            assert_eq!(retention(more).merged(retention(less)), retention(more));
        }
    }
}
