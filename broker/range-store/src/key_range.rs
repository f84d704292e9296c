//! Ranges of keys.

use crate::error::{Error, check_key};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A half-open range of keys, which are ordered by their bytes. It is empty unless its end is above its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    pub(crate) start: Bytes,
    pub(crate) end: Option<Bytes>,
}

/// The place in the order of keys at which a request begins.
#[derive(Clone, Copy)]
pub(crate) enum Place<'a> {
    At(&'a [u8]),
    /// Just below the end of a range.
    Below(Option<&'a [u8]>),
}

impl KeyRange {
    /// Returns the range of all keys.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Returns the range that includes `start` and excludes `end`.
    #[must_use]
    pub fn new(start: impl AsRef<[u8]>, end: impl AsRef<[u8]>) -> Self {
        Self {
            start: Bytes::copy_from_slice(start.as_ref()),
            end: Some(Bytes::copy_from_slice(end.as_ref())),
        }
    }

    /// Returns the range of `start` and all higher keys.
    #[must_use]
    pub fn starting_at(start: impl AsRef<[u8]>) -> Self {
        Self {
            start: Bytes::copy_from_slice(start.as_ref()),
            end: None,
        }
    }

    /// Returns the range of the keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let prefix = prefix.as_ref();
        let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
            return Self::starting_at(prefix);
        };

        let mut end = prefix[..=last].to_vec();
        end[last] += 1;
        Self::new(prefix, end)
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        check_key(&self.start)?;
        check_key(self.end.as_deref().unwrap_or_default())
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.ends_above(&self.start)
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.holds(Place::At(key))
    }

    pub(crate) fn holds(&self, place: Place<'_>) -> bool {
        let is_before_end = match (place, self.end.as_deref()) {
            (_, None) => true,
            (Place::At(key), Some(end)) => key < end,
            (Place::Below(bound), Some(end)) => bound.is_some_and(|bound| bound <= end),
        };

        is_before_end && self.has_begun_at(place)
    }

    /// Returns whether `place` is in or above this range.
    pub(crate) fn has_begun_at(&self, place: Place<'_>) -> bool {
        let start: &[u8] = &self.start;

        match place {
            Place::At(key) => start <= key,
            Place::Below(bound) => bound.is_none_or(|bound| start < bound),
        }
    }

    pub(crate) fn covers(&self, other: &Self) -> bool {
        self.contains(&other.start) && self.holds(Place::Below(other.end.as_deref()))
    }

    pub(crate) fn with_start(&self, start: Bytes) -> Self {
        Self {
            start,
            end: self.end.clone(),
        }
    }

    pub(crate) fn with_end(&self, end: Bytes) -> Self {
        Self {
            start: self.start.clone(),
            end: Some(end),
        }
    }

    pub(crate) fn intersection(&self, other: &Self) -> Self {
        Self {
            start: Ord::max(&self.start, &other.start).clone(),
            end: self.end.iter().chain(&other.end).min().cloned(),
        }
    }

    /// Returns the parts of this range that are in none of `others`, in order.
    pub(crate) fn without<'a>(&self, others: impl IntoIterator<Item = &'a Self>) -> Vec<Self> {
        let mut parts = vec![self.clone()];

        for other in others {
            let mut remaining = Vec::new();
            for part in parts {
                if !part.ends_above(&other.start) || !other.ends_above(&part.start) {
                    remaining.push(part);
                    continue;
                }

                remaining.push(part.with_end(other.start.clone()));
                if let Some(end) = &other.end {
                    remaining.push(part.with_start(end.clone()));
                }
            }

            remaining.retain(|part| !part.is_empty());
            parts = remaining;
        }

        parts
    }

    /// Returns the keys that remain after a forward step in `region`, which left `rest` of its own part.
    pub(crate) fn after(&self, rest: Option<Self>, region: &Self) -> Option<Self> {
        let start = match rest {
            Some(rest) => rest.start,
            None => region.end.clone()?,
        };

        Some(self.with_start(start))
    }

    /// Does the same as [`Self::after`], for a reverse step.
    pub(crate) fn before(&self, rest: Option<Self>, region: &Self) -> Option<Self> {
        let end = match rest {
            Some(rest) => rest.end?,
            None => region.start.clone(),
        };

        Some(self.with_end(end))
    }

    fn ends_above(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key < end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_after_its_last_key() {
        assert_eq!(KeyRange::prefix("ab"), KeyRange::new("ab", "ac"));
        assert_eq!(KeyRange::prefix(b"a\xff"), KeyRange::new(b"a\xff", "b"));
        assert_eq!(KeyRange::prefix(b"\xff"), KeyRange::starting_at(b"\xff"));
        assert_eq!(KeyRange::prefix(""), KeyRange::all());
    }

    #[test]
    fn a_bound_belongs_to_the_upper_range_and_the_place_below_it_to_the_lower() {
        let lower = KeyRange::new("", "m");
        let upper = KeyRange::starting_at("m");
        let below = Place::Below(Some(b"m".as_slice()));

        assert!(upper.contains(b"m") && !lower.contains(b"m"));
        assert!(lower.holds(below) && !upper.holds(below));
        assert!(upper.holds(Place::Below(None)) && !lower.holds(Place::Below(None)));
    }

    #[test]
    fn subtraction_leaves_the_uncovered_parts() {
        let others = [
            KeyRange::starting_at("x"),
            KeyRange::new("f", "m"),
            KeyRange::new("h", "k"),
        ];

        assert_eq!(
            KeyRange::new("b", "z").without(&others),
            [KeyRange::new("b", "f"), KeyRange::new("m", "x")]
        );
        assert!(KeyRange::new("g", "m").without(&others).is_empty());
    }
}
