//! The commands and queries of a region, and their results. Logs store them, so only add variants, at the end.

use crate::KeyRange;
use crate::state::{RegionId, State};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Write(Vec<Change>),
    CompareAndPut {
        key: Bytes,
        expected: Option<Bytes>,
        value: Bytes,
    },
    /// Deletes the first page of the range, and responds with the rest.
    DeleteRange(KeyRange),
    /// Responds with the state. Unlike a query, this shows the region its current era.
    Describe,
    /// Adds a page of a copy to a child, and responds with the child's size.
    Load(Vec<Change>),
    /// Responds with the next keys that changed during a split, and forgets them.
    TakeChanges(RegionId),
    /// Deletes a page of the garbage, and responds with the next range to delete.
    Purge,
    Transition(Transition),
}

/// A change of a region's [`State`] alone. An id names a child.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Transition {
    /// Gives all keys to the first region of a store.
    Initialize,
    /// Makes a child serve, if it has loaded this many pages.
    Activate {
        range: KeyRange,
        depth: u64,
        pages: u64,
        needs_check: bool,
    },
    /// Ensures that a child never serves. An active child refuses.
    Discard,
    RequestSplit(Bytes),
    Begin {
        key: Bytes,
        child: RegionId,
    },
    Seal(RegionId),
    /// Ends an attempt, and leaves the split requested.
    Abort(RegionId),
    HandOver {
        child: RegionId,
        pages: u64,
        bytes: u64,
    },
    /// Names another child for the move that begins at `start`, if the move still has `old` and `pages`. A child
    /// whose copy was completed meanwhile may be active.
    Redirect {
        start: Bytes,
        old: Option<RegionId>,
        pages: Option<u64>,
        new: RegionId,
    },
    /// Records that the new child of a move has a complete copy.
    Recopied {
        child: RegionId,
        pages: u64,
    },
    /// Records that a child is active, which starts the retention.
    Finish(RegionId),
    /// Turns a move's keys into garbage, if the retention has passed.
    Expire {
        child: RegionId,
        retention: Duration,
    },
    /// Ends the check of an era. The region keeps the first range, which has `bytes`, and moves the others.
    Confirm {
        era: u64,
        unclaimed: Vec<KeyRange>,
        bytes: u64,
    },
}

/// A read. `era` is the latest era of the region that the sender knows of.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Query {
    Get {
        era: u64,
        key: Bytes,
    },
    Scan {
        era: u64,
        range: KeyRange,
        direction: Direction,
        pairs_max: usize,
    },
    Describe,
    /// Reads a page for a child, also of keys that the region no longer serves.
    Export {
        child: RegionId,
        range: KeyRange,
        direction: Direction,
    },
    /// Responds with the size of the first page of the range.
    Measure {
        range: KeyRange,
        bytes_max: usize,
    },
}

pub(crate) type Outcome = Result<Response, Refusal>;

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Response {
    Done,
    Mismatch,
    Value(Option<Bytes>),
    Page(Page),
    Rest(Option<KeyRange>),
    Size {
        bytes: u64,
        rest: Option<KeyRange>,
    },
    Changes {
        changes: Vec<Change>,
        has_more: bool,
    },
    State(Box<State>),
}

/// The reason why a request had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("the region is busy with a split or a check")]
    Busy,
    #[error("the region has changed since the request was prepared")]
    Outdated,
}

/// A put, or a deletion if there is no value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    pub key: Bytes,
    pub value: Option<Bytes>,
}

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Page {
    pub pairs: Vec<(Bytes, Bytes)>,
    /// The part of the requested range that has not been read, if it has any keys.
    pub rest: Option<KeyRange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Direction {
    Forward,
    Reverse,
}

impl Change {
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

impl Page {
    pub fn into_puts(self) -> Vec<Change> {
        let put = |(key, value)| Change {
            key,
            value: Some(value),
        };
        self.pairs.into_iter().map(put).collect()
    }

    pub fn into_deletions(self) -> Vec<Change> {
        let deletion = |(key, _)| Change { key, value: None };
        self.pairs.into_iter().map(deletion).collect()
    }
}
