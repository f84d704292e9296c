//! Rate, errors and duration of each API of each door, found without a lock.

use crate::engine::counts::{Count, Distribution};
use crate::services::gate::Work;
use std::sync::OnceLock;

/// Several times as many as all doors' tables have names. No client chooses one.
const PLACES: usize = 509;

/// A hash table that only grows.
#[derive(Debug)]
pub(super) struct ApiTable([OnceLock<Box<ApiCounts>>; PLACES]);

#[derive(Debug)]
pub(super) struct ApiCounts {
    pub(super) door: usize,
    pub(super) api: &'static str,
    pub(super) work: Work,
    pub(super) times: Distribution,
    pub(super) errors: Count,
}

impl Default for ApiTable {
    fn default() -> Self {
        Self([const { OnceLock::new() }; PLACES])
    }
}

impl ApiTable {
    pub(super) fn of(&self, door: usize, api: &'static str, work: Work) -> &ApiCounts {
        let hash = usize::from(api.bytes().next().unwrap_or(0)) * 131 + api.len() * 4 + door;
        let new = || {
            Box::new(ApiCounts { door, api, work, times: Distribution::default(), errors: Count::default() })
        };
        let mut places = (hash..hash + PLACES).map(|place| self.0[place % PLACES].get_or_init(new));
        places
            .find(|counts| (counts.door, counts.api) == (door, api))
            .expect("there are more places than names")
    }

    /// Those that were asked for since the start.
    pub(super) fn iter(&self) -> impl Iterator<Item = &ApiCounts> {
        self.0.iter().filter_map(|place| place.get().map(Box::as_ref))
    }
}
