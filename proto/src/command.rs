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
//!   9 ForgetProducers  u64 through; since feature level 18
//!  10 Compact  as 1, then u32 count (from 1) of points: u64 through, u64 end offset, i64 time; since feature level 18
//! ```
//!
//! Integers are little-endian, and each command has exactly one encoding. A new tag or field needs a new version and a
//! feature level that allows it (docs/decisions/0013).

use crate::cursor::{Reader, Writer};
use crate::ids::{Index, Offset};
use crate::limits::COMPACTION_POINTS_MAX;
use crate::link_state::LinkState;
use crate::manifest::ManifestChange;
use crate::payload::PayloadError;
use crate::producers::{self, ProducerState};
use crate::time::Timestamp;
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
        /// The times of this compaction and of earlier ones whose tombstones remain, oldest first. They are repeated
        /// because compaction drops the earlier commands. Empty below feature level 18.
        points: Arc<[CompactionPoint]>,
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
    /// Forgets the idle idempotent producers, and lets the partition have more than
    /// [`PRODUCERS_KEPT`](crate::limits::PRODUCERS_KEPT) until the next snapshot with no more than that. Since feature
    /// level 18.
    ForgetProducers {
        /// The producers whose last write is at or below this entry are forgotten, unless they have an open transaction.
        through: Index,
    },
    /// A part of a snapshot of the state machine that runs on this log. Other readers ignore it.
    MachineSnapshot {
        /// The part's number within its snapshot, from 0. Other entries may lie between the parts.
        part: u32,
        /// Whether this part completes the snapshot.
        is_last: bool,
        /// The state, in the machine's own encoding.
        state: Arc<[u8]>,
    },
    /// The state of the link that copies this partition from another cluster.
    LinkState(Arc<LinkState>),
    /// A change to the list of the partition's objects in the bucket.
    Manifest(Arc<ManifestChange>),
}

/// The extent and the time of a compaction. Its tombstones expire `delete.retention.ms` after that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompactionPoint {
    pub through: Index,
    /// The offset after the last record at or below `through`.
    pub end_offset: Offset,
    pub at: Timestamp,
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
                points,
            } => {
                writer.u8(if points.is_empty() {
                    TAG_COMPACT
                } else {
                    TAG_TIMED_COMPACT
                });
                writer.u64(through.0);
                writer.u64(end_offset.0);
                writer.u64(tombstones_before.0);
                writer.u64(start_offset.0);

                if !points.is_empty() {
                    encode_points(&mut writer, points);
                }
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
            Self::ForgetProducers { through } => {
                writer.u8(TAG_FORGET_PRODUCERS);
                writer.u64(through.0);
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
            tag @ (TAG_COMPACT | TAG_TIMED_COMPACT) => Self::Compact {
                through: Index(reader.u64()?),
                end_offset: Offset(reader.u64()?),
                tombstones_before: Offset(reader.u64()?),
                start_offset: Offset(reader.u64()?),
                points: if tag == TAG_COMPACT {
                    Arc::default()
                } else {
                    decode_points(&mut reader)?
                },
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
            TAG_FORGET_PRODUCERS => Self::ForgetProducers {
                through: Index(reader.u64()?),
            },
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

fn encode_points(writer: &mut Writer, points: &[CompactionPoint]) {
    writer.u32(u32::try_from(points.len()).expect("the bound fits 32 bits"));

    for point in points {
        writer.u64(point.through.0);
        writer.u64(point.end_offset.0);
        writer.u64(point.at.get().cast_unsigned());
    }
}

fn decode_points(reader: &mut Reader<'_>) -> Result<Arc<[CompactionPoint]>, PayloadError> {
    let count = reader.count(COMPACTION_POINTS_MAX, 3 * size_of::<u64>())?;
    if count == 0 {
        return Err(PayloadError::Tag {
            found: TAG_TIMED_COMPACT,
        });
    }

    let mut points = Vec::with_capacity(count);
    for _ in 0..count {
        points.push(CompactionPoint {
            through: Index(reader.u64()?),
            end_offset: Offset(reader.u64()?),
            at: Timestamp(reader.u64()?.cast_signed()),
        });
    }

    Ok(points.into())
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
const TAG_FORGET_PRODUCERS: u8 = 9;
const TAG_TIMED_COMPACT: u8 = 10;

const REASON_AGE: u8 = 1;
const REASON_SIZE: u8 = 2;
