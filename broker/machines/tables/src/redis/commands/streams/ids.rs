//! Parses entry ids and their ranges in arguments.

use crate::redis::commands::arguments::End;
use crate::redis::database::Failure;
use crate::redis::stream_cells::{EntryId, decimal};
use alloc::vec::Vec;

pub(super) const INVALID_ID: Failure =
    Failure::fixed("ERR Invalid stream ID specified as stream command argument");

/// Parses an id, whose sequence number is 0 if it is left out.
pub(super) fn parse_id(text: &[u8]) -> Result<EntryId, Failure> {
    with_default_sequence(text, 0)
}

pub(super) fn parse_ids(arguments: &[&[u8]]) -> Result<Vec<EntryId>, Failure> {
    arguments.iter().copied().map(parse_id).collect()
}

/// Parses one end of a range, and returns it as an inclusive bound.
pub(super) fn parse_bound(text: &[u8], end: End) -> Result<EntryId, Failure> {
    match (text, end) {
        ([b'-'], _) => Ok(EntryId::ZERO),
        ([b'+'], _) => Ok(EntryId::MAX),
        ([b'(', id @ ..], End::Low) => parse_id(id)?
            .successor()
            .ok_or(Failure::fixed("ERR invalid start ID for the interval")),
        ([b'(', id @ ..], End::High) => with_default_sequence(id, u64::MAX)?
            .predecessor()
            .ok_or(Failure::fixed("ERR invalid end ID for the interval")),
        (_, End::Low) => parse_id(text),
        (_, End::High) => with_default_sequence(text, u64::MAX),
    }
}

fn with_default_sequence(text: &[u8], sequence: u64) -> Result<EntryId, Failure> {
    if text.len() > ID_BYTES_MAX {
        return Err(INVALID_ID);
    }
    EntryId::decode(text)
        .or_else(|| Some(EntryId::new(decimal(text)?, sequence)))
        .ok_or(INVALID_ID)
}

const ID_BYTES_MAX: usize = 127;
