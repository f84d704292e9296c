//! The state of a comparison between two calls.

use super::limits::{CURSOR_BYTES_MAX, SUSPECTS_MAX};
use super::page::{Side, digest};
use raftline_admin::links::LinkError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

#[derive(Serialize, Deserialize)]
pub(super) struct Cursor {
    /// A digest of the scope and the format. It also differs on a broker whose build has another hash function.
    seal: u64,
    /// The seed of all digests, so that no producer can choose records that collide.
    pub(super) salt: u64,
    pub(super) offsets: Range<u64>,
    pub(super) is_compacted: bool,
    pub(super) step: Step,
    /// The next offset of the step.
    pub(super) position: u64,
    /// The key digests that this pass covers. Without an upper bound, it is the last pass.
    pub(super) keys_from: u64,
    pub(super) keys_up_to: Option<u64>,
    pub(super) suspects: BTreeMap<u64, Suspect>,
}

/// The partition that a cursor belongs to.
#[derive(Clone, Copy, Hash)]
pub(super) struct Scope {
    pub(super) topic_id: u128,
    pub(super) partition: u32,
    pub(super) generation: u32,
}

/// A step of a pass. The module `comparison` explains them.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Step {
    Merge,
    Search {
        side: Side,
        up_to: u64,
        extensions: u8,
    },
    Confirm(Side),
    Done,
}

/// A key's last record, which only one side has.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Suspect {
    pub(super) offset: u64,
    pub(super) holder: Side,
    pub(super) is_tombstone: bool,
    /// Whether the key's last record on the other side has a value.
    pub(super) other_has_value: bool,
}

impl Cursor {
    pub(super) fn new(scope: Scope, offsets: Range<u64>, salt: u64) -> Self {
        Self {
            seal: digest(salt, (FORMAT, scope)),
            salt,
            is_compacted: false,
            step: if offsets.is_empty() {
                Step::Done
            } else {
                Step::Merge
            },
            position: offsets.start,
            offsets,
            keys_from: 0,
            keys_up_to: None,
            suspects: BTreeMap::new(),
        }
    }

    pub(super) fn decode(bytes: &[u8], scope: Scope) -> Result<Self, LinkError> {
        Some(bytes)
            .filter(|bytes| bytes.len() <= CURSOR_BYTES_MAX)
            .and_then(|bytes| postcard::from_bytes::<Self>(bytes).ok())
            .filter(|cursor| {
                cursor.seal == digest(cursor.salt, (FORMAT, scope))
                    && cursor.suspects.len() <= SUSPECTS_MAX
            })
            .ok_or_else(|| LinkError::Invalid(INVALID.to_owned()))
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("a vector has space, and the map knows its length")
    }
}

const FORMAT: u8 = 1;

const INVALID: &str = "the cursor is invalid, for example because the topic was recreated or the broker was upgraded: \
    start the comparison again";
