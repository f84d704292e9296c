//! The errors of encoding and decoding entry payloads.

use crate::cursor::CursorError;
use crate::ids::ProducerId;
use core::fmt;

/// The reason why a value cannot be encoded, or bytes cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PayloadError {
    /// The payload was written by a newer Raftline.
    Version {
        /// The payload's version. The supported one is [`VERSION`](super::VERSION).
        found: u16,
    },
    /// A record has a tag that this version does not know.
    Tag { found: u8 },
    /// A command has a tag that this version does not know.
    Command { found: u8 },
    /// A trim command has a reason that this version does not know.
    TrimReason { found: u8 },
    /// A placeholder for compacted entries lists no entries, or their offsets do not add up to the count in its header.
    Gap {
        /// The offset count in the header.
        expected: u64,
        /// The sum of the entries' offsets.
        found: u64,
    },
    /// The payload is truncated, too long, or has an invalid value.
    Malformed(CursorError),
    /// A count exceeds one of [`crate::limits`]. `what` is a plural noun.
    Limit { what: &'static str, found: u64, max: u64 },
    /// A length in bytes exceeds one of [`crate::limits`].
    TooLong { what: &'static str, found: u64, max: u64 },
    /// A number is above its maximum.
    TooHigh { what: &'static str, found: u64, max: u64 },
    /// A list is not in ascending order, or has duplicates.
    Order { what: &'static str },
    /// A field has a value that is impossible for its type.
    Invalid { what: &'static str },
    /// A membership has no voters, so it could never commit anything.
    NoVoters,
    /// A producer is listed without any batch.
    NoBatches { producer: ProducerId },
}

impl From<CursorError> for PayloadError {
    fn from(error: CursorError) -> Self {
        Self::Malformed(error)
    }
}

impl fmt::Display for PayloadError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version { found } => write!(
                formatter,
                "this version of Raftline cannot read data in format version {found}. Run a newer Raftline"
            ),
            Self::Tag { found } => {
                write!(
                    formatter,
                    "this version of Raftline cannot read metadata records of type {found}. Run a newer \
                     Raftline"
                )
            }
            Self::Command { found } => {
                write!(
                    formatter,
                    "the data is in a newer format that this version cannot read (command type {found}). \
                     Run a newer Raftline"
                )
            }
            Self::TrimReason { found } => {
                write!(
                    formatter,
                    "the data is in a newer format that this version cannot read (deletion reason {found}). \
                     Run a newer Raftline"
                )
            }
            Self::Gap { expected, found } => {
                write!(formatter, "the offsets add up to {found}, but the header says {expected}")
            }
            Self::Invalid { what } => write!(formatter, "invalid {what}"),
            Self::Malformed(error) => write!(formatter, "{error}"),
            Self::Limit { what, found, max } => {
                write!(formatter, "there are {found} {what}, but the limit is {max}")
            }
            Self::TooLong { what, found, max } => {
                write!(formatter, "the {what} is too long: it has {found} bytes, but the limit is {max}")
            }
            Self::TooHigh { what, found, max } => {
                write!(formatter, "the {what} is {found}, but the limit is {max}")
            }
            Self::Order { what } => write!(formatter, "{what} are out of order or contain duplicates"),
            Self::NoVoters => write!(formatter, "there must be at least one voter"),
            Self::NoBatches { producer } => {
                write!(formatter, "idempotent producer {producer} has no recorded batch")
            }
        }
    }
}

impl core::error::Error for PayloadError {}
