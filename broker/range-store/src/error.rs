//! The errors of a store, and the checks of its input.

use crate::limits::{
    BATCH_BYTES_MAX, KEY_BYTES_MAX, NAME_BYTES_MAX, SPLIT_BYTES_MIN, VALUE_BYTES_MAX,
};
use bytes::Bytes;
use raftline_embed::ProposeError;

/// The reason why an operation failed. A write that fails was not applied, unless the error is
/// [`Error::OutcomeUnknown`] or the write deletes a range.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A key or a bound of a range has this size, which exceeds [`KEY_BYTES_MAX`].
    #[error("a key of {0} bytes exceeds the limit of {KEY_BYTES_MAX}. Use a shorter key")]
    KeyTooLarge(usize),
    /// A value has this size, which exceeds [`VALUE_BYTES_MAX`].
    #[error(
        "a value of {0} bytes exceeds the limit of {VALUE_BYTES_MAX}. Store it under several keys"
    )]
    ValueTooLarge(usize),
    /// A batch has this size, which exceeds [`BATCH_BYTES_MAX`].
    #[error("a batch of {0} bytes exceeds the limit of {BATCH_BYTES_MAX}. Write smaller batches")]
    BatchTooLarge(usize),
    /// The store's name is empty, too long, or has a character that a topic's name cannot have.
    #[error(
        "{0:?} is not a valid name for a store. Use 1 to {NAME_BYTES_MAX} ASCII letters, digits, dots, dashes or underscores"
    )]
    InvalidName(String),
    /// [`Options::split_bytes`](crate::Options::split_bytes) has this value, which is too low.
    #[error("regions cannot split at {0} bytes. Set `split_bytes` to at least {SPLIT_BYTES_MIN}")]
    SplitSizeTooSmall(u64),
    /// The keys of a batch belong to more than one region.
    #[error("the batch was not applied, because its keys are in several regions. Divide the batch")]
    SpansRegions,
    /// No region has these keys, because a group was deleted or lost its log.
    #[error(
        "no region has the keys {}, because a group was deleted or lost its log. Restore a backup, or copy the \
         other keys into a new store",
        bounds(.start, .end.as_deref())
    )]
    Gap {
        /// The first key of the gap.
        start: Vec<u8>,
        /// The first key after the gap, if there is one.
        end: Option<Vec<u8>>,
    },
    /// Two regions claim these keys.
    #[error(
        "the groups {groups:?} both claim the keys {}. Restore a backup, or delete one of the groups with \
         `raftline topic delete`",
        bounds(.start, .end.as_deref())
    )]
    Overlap {
        /// The first key of the overlap.
        start: Vec<u8>,
        /// The first key after the overlap, if there is one.
        end: Option<Vec<u8>>,
        /// The names of the regions' groups.
        groups: Vec<String>,
    },
    /// The write may have been applied, or may be later.
    #[error("the write may or may not have been applied: {0}")]
    OutcomeUnknown(raftline_embed::Error),
    /// A region's group failed or did not serve the keys in time.
    #[error(transparent)]
    Group(#[from] raftline_embed::Error),
}

impl Error {
    pub(crate) fn of_proposal(error: ProposeError) -> Self {
        match error {
            ProposeError::NotApplied(cause) => Self::Group(cause),
            ProposeError::OutcomeUnknown(cause) | ProposeError::ReplyLost(cause) => {
                Self::OutcomeUnknown(cause)
            }
        }
    }

    pub(crate) fn unexpected_response() -> Self {
        let cause = "a region's response does not match the request".to_owned();
        Self::Group(raftline_embed::Error::Codec(cause))
    }
}

pub(crate) fn check_key(key: &[u8]) -> Result<(), Error> {
    if key.len() > KEY_BYTES_MAX {
        return Err(Error::KeyTooLarge(key.len()));
    }

    Ok(())
}

pub(crate) fn check_value(value: &[u8]) -> Result<(), Error> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(Error::ValueTooLarge(value.len()));
    }

    Ok(())
}

pub(crate) fn checked_key(key: &[u8]) -> Result<Bytes, Error> {
    check_key(key)?;
    Ok(Bytes::copy_from_slice(key))
}

pub(crate) fn checked_value(value: &[u8]) -> Result<Bytes, Error> {
    check_value(value)?;
    Ok(Bytes::copy_from_slice(value))
}

fn bounds(start: &[u8], end: Option<&[u8]>) -> String {
    let start = start.escape_ascii();

    match end {
        Some(end) => format!("from \"{start}\" up to \"{}\"", end.escape_ascii()),
        None => format!("from \"{start}\" on"),
    }
}
