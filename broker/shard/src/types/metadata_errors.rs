//! Reasons why metadata is invalid.

use core::fmt;

/// The rule that a topic name violates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidTopicName {
    Empty,
    Reserved,
    TooLong,
    IllegalCharacter,
}

impl fmt::Display for InvalidTopicName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => write!(formatter, "a topic name must have at least one character"),
            Self::Reserved => write!(
                formatter,
                "Kafka reserves `.` and `..`, because they refer to directories in file paths. \
                 Choose another name"
            ),
            Self::TooLong => write!(formatter, "a topic name has at most 249 characters"),
            Self::IllegalCharacter => write!(
                formatter,
                "a topic name may contain only the characters a-z, A-Z, 0-9, '.', '_' and '-'"
            ),
        }
    }
}

impl core::error::Error for InvalidTopicName {}

/// The reason why a metadata record or snapshot cannot be applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyError {
    /// This broker is too old for the cluster.
    NewerFeatureLevel,
    /// The record breaks this rule, which indicates a bug.
    Invalid(&'static str),
}

impl fmt::Display for ApplyError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NewerFeatureLevel => write!(
                formatter,
                "the cluster uses a higher feature level than this broker's version supports. Its \
                 metadata is now incomplete: run a newer Raftline"
            ),
            Self::Invalid(rule) => write!(formatter, "{rule}"),
        }
    }
}

impl core::error::Error for ApplyError {}

impl From<&'static str> for ApplyError {
    fn from(rule: &'static str) -> Self {
        Self::Invalid(rule)
    }
}
