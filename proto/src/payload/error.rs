//! What can be wrong with a payload.

use super::VERSION;
use crate::cursor::CursorError;
use crate::ids::ProducerId;
use core::fmt;

/// Why a value has no encoding, or bytes are not one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PayloadError {
    /// Written by a newer Raftline.
    Version {
        /// Its version; ours is [`VERSION`].
        found: u16,
    },
    /// A record of a kind that this version does not know.
    Tag { found: u8 },
    /// A command of a kind that this version does not know.
    Command { found: u8 },
    /// A command that lets records go for a reason that this version does not know.
    TrimReason { found: u8 },
    /// A gap whose entries take other offsets than its header says, or no entries.
    Gap {
        /// What the header says.
        expected: u64,
        /// What its entries add up to.
        found: u64,
    },
    /// Cut short, too long, or not made of the right types.
    Malformed(CursorError),
    /// Over one of the bounds in [`crate::limits`].
    Limit { what: &'static str, found: u64, max: u64 },
    /// Not in ascending order, or with repeats.
    Order { what: &'static str },
    /// With a field that no such thing has.
    Invalid { what: &'static str },
    /// A membership that could never commit anything.
    NoVoters,
    /// A producer of whom nothing is known.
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
                "payload version {found} is not known here, only version {VERSION} is: run a newer Raftline"
            ),
            Self::Tag { found } => {
                write!(formatter, "metadata record {found} is not known here: run a newer Raftline")
            }
            Self::Command { found } => {
                write!(formatter, "command {found} is not known here: run a newer Raftline")
            }
            Self::TrimReason { found } => {
                write!(
                    formatter,
                    "reason {found} for deleting records is not known here: run a newer Raftline"
                )
            }
            Self::Gap { expected, found } => {
                write!(formatter, "the entries of a gap of {expected} offsets take {found}")
            }
            Self::Invalid { what } => write!(formatter, "invalid {what}"),
            Self::Malformed(error) => write!(formatter, "{error}"),
            Self::Limit { what, found, max } => {
                write!(formatter, "{found} {what} exceed the limit of {max}")
            }
            Self::Order { what } => write!(formatter, "{what} are not in ascending order without repeats"),
            Self::NoVoters => write!(formatter, "a membership needs at least one voter"),
            Self::NoBatches { producer } => {
                write!(formatter, "producer {producer} is listed without a batch")
            }
        }
    }
}

impl core::error::Error for PayloadError {}
