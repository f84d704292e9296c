//! Reads a range of keys page by page, across regions.

use crate::key_range::Place;
use crate::messages::{Direction, Query, Response};
use crate::router::{Request, Route};
use crate::{Error, KeyRange, RangeStore};
use bytes::Bytes;
use std::fmt;

/// The pairs of a range, in order.
///
/// A scan is not a snapshot: each page is a linearizable read of its own. It returns no key twice, and returns every key
/// that exists throughout the scan, even if regions split.
#[must_use = "a scan reads nothing until `next` is awaited"]
pub struct Scan {
    store: RangeStore,
    direction: Direction,
    /// The keys that have not been fetched. `None` after the last page.
    rest: Option<KeyRange>,
    page: std::vec::IntoIter<(Bytes, Bytes)>,
    pairs_left: usize,
}

impl Scan {
    pub(crate) fn new(store: RangeStore, range: KeyRange, direction: Direction) -> Self {
        Self {
            store,
            direction,
            rest: Some(range),
            page: Vec::new().into_iter(),
            pairs_left: usize::MAX,
        }
    }

    /// Ends the scan after this many further pairs. The regions then read no more than that.
    pub fn limit(mut self, pairs: usize) -> Self {
        self.pairs_left = pairs;
        self
    }

    /// Returns the next key and its value, or `None` at the end.
    ///
    /// # Errors
    /// Fails if a bound is too large, or if the next keys are unavailable. After an error, or if the future is dropped,
    /// another call continues at the same place.
    pub async fn next(&mut self) -> Result<Option<(Vec<u8>, Vec<u8>)>, Error> {
        while self.pairs_left > 0 {
            if let Some((key, value)) = self.page.next() {
                self.pairs_left -= 1;
                return Ok(Some((key.into(), value.into())));
            }

            let Some(range) = self.rest.clone() else {
                break;
            };
            self.fetch(range).await?;
        }

        Ok(None)
    }

    async fn fetch(&mut self, range: KeyRange) -> Result<(), Error> {
        range.check()?;
        if range.is_empty() {
            self.rest = None;
            return Ok(());
        }

        let direction = self.direction;
        let pairs_max = self.pairs_left;
        let place = match direction {
            Direction::Forward => Place::At(&range.start),
            Direction::Reverse => Place::Below(range.end.as_deref()),
        };
        let prepare = |route: &Route| {
            Ok(Request::Query(Query::Scan {
                era: route.era(),
                range: range.intersection(&route.range),
                direction,
                pairs_max,
            }))
        };

        let (response, route) = self.store.router().call(place, &prepare).await?;
        let Response::Page(page) = response else {
            return Err(Error::unexpected_response());
        };

        self.rest = match direction {
            Direction::Forward => range.after(page.rest, &route.range),
            Direction::Reverse => range.before(page.rest, &route.range),
        };
        self.page = page.pairs.into_iter();

        Ok(())
    }
}

impl fmt::Debug for Scan {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Scan")
            .field("direction", &self.direction)
            .field("rest", &self.rest)
            .finish_non_exhaustive()
    }
}
