//! The commands with which a leader makes all replicas operate on the log itself: the payloads of *command* entries.
//!
//! ```text
//! u16 version (1), u8 tag and
//!   1 Compact  u64 through, u64 end offset, u64 tombstones before, u64 start offset
//!   2 TrimTo   u64 offset; requested by a client
//!   3 Producers  see `producers`
//!   4 TrimTo   u64 offset, u8 reason: 1 age, 2 size
//!   5 MachineSnapshot  u32 part, u8 1 if it is the last one, and the machine's own bytes; since feature level 3
//!   6 Producers  with the state of their transactions; since feature level 12
//!   7 LinkState  see `link_state`; since feature level 16
//!   8 Manifest  see `manifest`; since feature level 16
//! ```
//!
//! Integers are little-endian, and each command has exactly one encoding. A new tag or field needs a new version and a
//! feature level that allows it (docs/decisions/0013).

use crate::cursor::{Reader, Writer};
use crate::ids::{Index, Offset};
use crate::link_state::LinkState;
use crate::manifest::ManifestChange;
use crate::payload::PayloadError;
use crate::producers::{self, ProducerState};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// An instruction that every replica of a group executes once it is committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Keeps only the last record of each key among the entries up to and including `through` (docs/decisions/0007).
    Compact {
        /// The index of the last entry to compact. That entry is committed before this command is proposed, so it
        /// always precedes the command in the log.
        through: Index,
        /// The offset after the last record at or below `through`.
        end_offset: Offset,
        /// The offset below which tombstones are also removed. Invariant: never lower than in an earlier command of the
        /// log.
        tombstones_before: Offset,
        /// The log start offset as the leader knew it. It is repeated here so that compaction can drop the earlier
        /// `TrimTo` commands, which set that offset, without losing it.
        start_offset: Offset,
    },
    /// Deletes the records below `offset`. Readers no longer see them, and their segments may be deleted.
    TrimTo {
        /// The first offset to keep. It is at most the high watermark when the command is proposed.
        offset: Offset,
        reason: TrimReason,
    },
    /// A complete snapshot of the idempotent producers' state, which keeps that state in the log after earlier entries
    /// are deleted (docs/decisions/0008). A replica that has all earlier entries already has the same state.
    Producers {
        /// All known producers. Invariant: ascending by id, and at most
        /// [`PRODUCERS_MAX`](crate::limits::PRODUCERS_MAX).
        producers: Arc<[ProducerState]>,
    },
    /// A part of a snapshot of the state machine that runs on this log. Other readers ignore it. Since feature level 3.
    MachineSnapshot {
        /// The part's number within its snapshot, from 0. Other entries may lie between the parts.
        part: u32,
        /// Whether this part completes the snapshot.
        is_last: bool,
        /// The state, in the machine's own encoding.
        state: Arc<[u8]>,
    },
    /// The state of the link that copies this partition from another cluster. Since feature level 16.
    LinkState(Arc<LinkState>),
    /// A change to the list of the partition's objects in the bucket. Since feature level 16.
    Manifest(Arc<ManifestChange>),
}

/// The reason why records are deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrimReason {
    /// A client requested it (Kafka's DeleteRecords).
    Asked,
    /// The records are older than `retention.ms`.
    Age,
    /// The log holds at least `retention.bytes` without them.
    Size,
}

impl core::fmt::Display for TrimReason {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Self::Asked => "deleted by request",
            Self::Age => "retention.ms",
            Self::Size => "retention.bytes",
        })
    }
}

/// The version of the layout described in the module documentation.
pub const VERSION: u16 = 1;

impl Command {
    /// Returns the payload of the command's entry.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut writer = Writer::new();
        writer.u16(VERSION);
        match self {
            Self::Compact {
                through,
                end_offset,
                tombstones_before,
                start_offset,
            } => {
                writer.u8(TAG_COMPACT);
                writer.u64(through.0);
                writer.u64(end_offset.0);
                writer.u64(tombstones_before.0);
                writer.u64(start_offset.0);
            }
            Self::TrimTo { offset, reason } => {
                let reason = match reason {
                    TrimReason::Asked => None,
                    TrimReason::Age => Some(REASON_AGE),
                    TrimReason::Size => Some(REASON_SIZE),
                };
                writer.u8(reason.map_or(TAG_TRIM_TO, |_| TAG_TRIM_BY_RETENTION));
                writer.u64(offset.0);

                if let Some(reason) = reason {
                    writer.u8(reason);
                }
            }
            Self::Producers { producers } => {
                let with_transactions = producers::has_transactions(producers);
                writer.u8(if with_transactions {
                    TAG_TRANSACTIONAL_PRODUCERS
                } else {
                    TAG_PRODUCERS
                });
                producers::encode(&mut writer, producers);
            }
            Self::MachineSnapshot {
                part,
                is_last,
                state,
            } => {
                writer.u8(TAG_MACHINE_SNAPSHOT);
                writer.u32(*part);
                writer.u8((*is_last).into());
                writer.bytes(state);
            }
            Self::LinkState(state) => {
                writer.u8(TAG_LINK_STATE);
                state.encode(&mut writer);
            }
            Self::Manifest(change) => {
                writer.u8(TAG_MANIFEST);
                change.encode(&mut writer);
            }
        }

        writer.into_bytes()
    }

    /// Returns whether this command must precede all records of its segment. That is the case if it may allow all
    /// earlier records to be deleted: only whole segments are deleted, so those records must be in earlier segments.
    /// `next_offset` is the log's next offset. Only the first [`PREFIX_BYTES`] of `payload` are needed.
    #[must_use]
    pub fn stands_before_records(payload: &[u8], next_offset: Offset) -> bool {
        let mut reader = Reader::new(payload);
        if reader.u16() != Ok(VERSION) {
            return false;
        }
        match reader.u8() {
            Ok(TAG_PRODUCERS | TAG_TRANSACTIONAL_PRODUCERS) => true,
            Ok(TAG_TRIM_TO | TAG_TRIM_BY_RETENTION) => reader.u64() == Ok(next_offset.0),
            Ok(_) | Err(_) => false,
        }
    }

    /// Decodes a command that fills `bytes` exactly.
    ///
    /// # Errors
    /// Fails if the command is malformed, or unknown to this version.
    pub fn decode(bytes: &[u8]) -> Result<Self, PayloadError> {
        let mut reader = Reader::new(bytes);
        match reader.u16()? {
            VERSION => {}
            found => return Err(PayloadError::Version { found }),
        }

        let command = match reader.u8()? {
            TAG_COMPACT => Self::Compact {
                through: Index(reader.u64()?),
                end_offset: Offset(reader.u64()?),
                tombstones_before: Offset(reader.u64()?),
                start_offset: Offset(reader.u64()?),
            },
            TAG_TRIM_TO => Self::TrimTo {
                offset: Offset(reader.u64()?),
                reason: TrimReason::Asked,
            },
            TAG_TRIM_BY_RETENTION => {
                let offset = Offset(reader.u64()?);
                let reason = match reader.u8()? {
                    REASON_AGE => TrimReason::Age,
                    REASON_SIZE => TrimReason::Size,
                    found => return Err(PayloadError::TrimReason { found }),
                };
                Self::TrimTo { offset, reason }
            }
            tag @ (TAG_PRODUCERS | TAG_TRANSACTIONAL_PRODUCERS) => {
                let with_transactions = tag == TAG_TRANSACTIONAL_PRODUCERS;
                let producers = producers::decode(&mut reader, with_transactions)?;
                if producers::has_transactions(&producers) != with_transactions {
                    return Err(PayloadError::Tag { found: tag });
                }
                Self::Producers {
                    producers: producers.into(),
                }
            }
            TAG_MACHINE_SNAPSHOT => {
                let part = reader.u32()?;
                let is_last = match reader.u8()? {
                    0 => false,
                    1 => true,
                    found => return Err(PayloadError::Tag { found }),
                };

                let state = reader.bytes(reader.remaining())?.into();
                Self::MachineSnapshot {
                    part,
                    is_last,
                    state,
                }
            }
            TAG_LINK_STATE => Self::LinkState(Arc::new(LinkState::decode(&mut reader)?)),
            TAG_MANIFEST => Self::Manifest(Arc::new(ManifestChange::decode(&mut reader)?)),
            found => return Err(PayloadError::Command { found }),
        };

        reader.finish()?;
        Ok(command)
    }
}

/// The maximum bytes of a payload that [`Command::stands_before_records`] reads.
pub const PREFIX_BYTES: usize = 11;

const TAG_COMPACT: u8 = 1;
const TAG_TRIM_TO: u8 = 2;
const TAG_PRODUCERS: u8 = 3;
const TAG_TRIM_BY_RETENTION: u8 = 4;
const TAG_MACHINE_SNAPSHOT: u8 = 5;
const TAG_TRANSACTIONAL_PRODUCERS: u8 = 6;
const TAG_LINK_STATE: u8 = 7;
const TAG_MANIFEST: u8 = 8;

const REASON_AGE: u8 = 1;
const REASON_SIZE: u8 = 2;
