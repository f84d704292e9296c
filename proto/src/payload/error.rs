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
    Limit {
        what: &'static str,
        found: u64,
        max: u64,
    },
    /// A length in bytes exceeds one of [`crate::limits`].
    TooLong {
        what: &'static str,
        found: u64,
        max: u64,
    },
    /// A number is above its maximum.
    TooHigh {
        what: &'static str,
        found: u64,
        max: u64,
    },
    /// A list is not in ascending order, or has duplicates.
    Order { what: &'static str },
    /// A field has a value that is impossible for its type.
    Invalid { what: &'static str },
    /// A membership has no voters, so it could never commit anything.
    NoVoters,
    /// A producer is listed without any batch.
    NoBatches { producer: ProducerId },
}

/// The advice for intact data that a newer version wrote.
pub(crate) const UPGRADE_ADVICE: &str =
    "A newer version of Raftline wrote the data, so upgrade Raftline here";

/// The advice for intact data that no version should have written.
pub(crate) const BUG_ADVICE: &str =
    "This is probably a bug in Raftline. Please report it with `raftline debug bundle`";

impl PayloadError {
    /// Returns the operator's next step if a payload with a correct checksum cannot be decoded.
    #[must_use]
    pub const fn advice(&self) -> &'static str {
        if self.is_newer_format() {
            UPGRADE_ADVICE
        } else {
            BUG_ADVICE
        }
    }

    pub(crate) const fn is_newer_format(&self) -> bool {
        matches!(
            self,
            Self::Version { .. }
                | Self::Tag { .. }
                | Self::Command { .. }
                | Self::TrimReason { .. }
        )
    }
}

impl From<CursorError> for PayloadError {
    fn from(error: CursorError) -> Self {
        Self::Malformed(error)
    }
}

/// States only the cause. The caller adds [`PayloadError::advice`] where it applies.
impl fmt::Display for PayloadError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version { found } => {
                write!(formatter, "the data has the unknown format version {found}")
            }
            Self::Tag { found } => {
                write!(formatter, "a metadata record has the unknown type {found}")
            }
            Self::Command { found } => write!(formatter, "a command has the unknown type {found}"),
            Self::TrimReason { found } => {
                write!(
                    formatter,
                    "a command to delete records has the unknown reason code {found}"
                )
            }
            Self::Gap { expected, found } => {
                write!(
                    formatter,
                    "the offsets add up to {found}, but the header says {expected}"
                )
            }
            Self::Invalid { what } => write!(formatter, "invalid {what}"),
            Self::Malformed(error) => write!(formatter, "{error}"),
            Self::Limit { what, found, max } => {
                write!(
                    formatter,
                    "there are {found} {what}, but the limit is {max}"
                )
            }
            Self::TooLong { what, found, max } => {
                write!(
                    formatter,
                    "the {what} is too long: it has {found} bytes, but the limit is {max}"
                )
            }
            Self::TooHigh { what, found, max } => {
                write!(formatter, "the {what} is {found}, but the limit is {max}")
            }
            Self::Order { what } => {
                write!(formatter, "{what} are out of order or contain duplicates")
            }
            Self::NoVoters => write!(formatter, "there must be at least one voter"),
            Self::NoBatches { producer } => {
                write!(
                    formatter,
                    "idempotent producer {producer} has no recorded batch"
                )
            }
        }
    }
}

impl core::error::Error for PayloadError {}
