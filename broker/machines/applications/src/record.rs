//! The records in a group's log. Each has an empty key, and a value that starts with its kind.

use crate::application::Chunk;
use crate::fields::{Fields, encode};
use crate::messages::Command;
use alloc::vec::Vec;
use bytes::Bytes;
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::Timestamp;

/// One record of a group's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogRecord {
    OpenSession {
        nonce: u64,
    },
    /// One attempt of a command, with the term and the wall clock of the leader that accepted it.
    Command {
        term: Term,
        time: Timestamp,
        command: Command,
        eviction: Eviction,
    },
    Part(Part),
}

/// The rule by which a group's sessions stay within their memory limit. The log names it, so that all replicas change
/// to a later rule at the same command. They never change back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Eviction {
    /// Dropping a reply also expires all sequences up to it, even those that were never applied. Replicas whose replies
    /// differ in size can then disagree. Only a rule for replay: no leader writes it any more.
    #[default]
    RepliesAndSequences,
    /// The sequence of a dropped reply is remembered. Only the number of sequences makes them expire.
    RepliesOnly,
}

/// A piece of a snapshot. Commands can lie between the parts. A leader that fails leaves its snapshot incomplete.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The snapshot replaces the records below this offset, which is at or before its first part.
    pub up_to: Offset,
    /// The part's number, from 0.
    pub number: u64,
    pub content: PartContent,
}

/// The content of a [`Part`]. A snapshot has the sessions first, and then the application's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartContent {
    Sessions(Bytes),
    State(Chunk),
}

impl Part {
    #[must_use]
    pub const fn is_last(&self) -> bool {
        matches!(
            self.content,
            PartContent::State(Chunk { is_last: true, .. })
        )
    }

    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match &self.content {
            PartContent::Sessions(bytes) | PartContent::State(Chunk { bytes, .. }) => bytes,
        }
    }
}

impl LogRecord {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::OpenSession { nonce } => encode(OPEN_SESSION, &[*nonce], &[]),
            Self::Command {
                term,
                time,
                command,
                eviction,
            } => {
                let kind = match eviction {
                    Eviction::RepliesAndSequences => LEGACY_COMMAND,
                    Eviction::RepliesOnly => COMMAND,
                };
                let numbers = [
                    term.0,
                    time.0.cast_unsigned(),
                    command.session.0,
                    command.sequence,
                    command.floor,
                ];
                encode(kind, &numbers, &command.bytes)
            }
            Self::Part(part) => {
                let kind = match &part.content {
                    PartContent::Sessions(_) => SESSIONS,
                    PartContent::State(chunk) if chunk.is_last => LAST_STATE,
                    PartContent::State(_) => STATE,
                };
                encode(kind, &[part.up_to.0, part.number], part.bytes())
            }
        }
    }

    /// Decodes a record's value. Returns `None` if it is too short or of an unknown kind.
    #[must_use]
    pub fn decode(encoded: &[u8]) -> Option<Self> {
        let mut fields = Fields(encoded);

        Some(match fields.byte()? {
            OPEN_SESSION => Self::OpenSession {
                nonce: fields.number()?,
            },
            kind @ (LEGACY_COMMAND | COMMAND) => Self::Command {
                term: Term(fields.number()?),
                time: Timestamp(fields.number()?.cast_signed()),
                command: Command::read(fields)?,
                eviction: match kind {
                    COMMAND => Eviction::RepliesOnly,
                    _ => Eviction::RepliesAndSequences,
                },
            },
            kind @ (SESSIONS | STATE | LAST_STATE) => Self::Part(Part {
                up_to: Offset(fields.number()?),
                number: fields.number()?,
                content: match kind {
                    SESSIONS => PartContent::Sessions(fields.rest()),
                    _ => PartContent::State(Chunk {
                        bytes: fields.rest(),
                        is_last: kind == LAST_STATE,
                    }),
                },
            }),
            _ => return None,
        })
    }
}

const OPEN_SESSION: u8 = 1;
const LEGACY_COMMAND: u8 = 2;
const SESSIONS: u8 = 3;
const STATE: u8 = 4;
const LAST_STATE: u8 = 5;
const COMMAND: u8 = 6;
