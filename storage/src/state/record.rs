//! The byte layout of a state file: 64-byte slots, so that none crosses a disk sector.
//!
//! Slot 0 is the header, the others are records in order of their sequence. All integers are little-endian, and every
//! slot begins with the CRC-32 of its bytes 4..64.
//!
//! ```text
//! header                              record
//!  4  u32  magic 0x4154_5352 "RSTA"    4  u16  magic 0x4352 "RC"
//!  8  u16  version 1                   6  u8   kind: 1 state, 2 removed, 3 mark, 4 followed
//! 12  u32  shard                       7  u8   1 if there is a vote, and 2 if the replica is joining
//! 16  u64  sequence of slot 1          8  u64  sequence
//! 24  u64  synced through             16  u64  synced through
//! 32  u64  generation
//! 40  u64  recorded before
//!                                     24  u64  group
//!                                     32  u64  term
//!                                     40  u64  commit hint; for kind 4, the metadata index
//!                                     48  u64  floor
//!                                     56  u32  voted for
//!                                     60  u32  generation, its lower half
//! ```

use crate::segment::{crc32, u32_at, u64_at};
use crate::state::GroupState;
use raftline_proto::ids::{GroupId, HardState, Index, NodeId, Position, Term};

pub(super) const SLOT_BYTES: usize = 64;
pub(super) const VERSION: u16 = 1;

const HEADER_MAGIC: u32 = 0x4154_5352;
const RECORD_MAGIC: u16 = 0x4352;

/// The state file's header, stored in its first 64-byte slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) shard: u32,
    /// The sequence number of the first record after the header.
    pub(super) first: u64,
    /// The sequence number of the last record that was fsynced before the file got its final name. An invalid record up
    /// to this one is therefore corrupt, and not an incomplete write.
    pub(super) synced_through: u64,
    /// The number of broker processes that have written a state file in this directory; 0 in files of earlier versions.
    pub(super) generation: u64,
    /// The number of records that had ever been appended to state files in this directory when this file was created.
    /// Records copied by a rewrite do not count. 0 in files of earlier versions.
    pub(super) recorded: u64,
}

/// Returns the low 32 bits of a state file's generation (its open count). Each record stores them, which is enough to
/// detect a record left from another file.
pub(super) const fn low_half(generation: u64) -> u32 {
    let bytes = generation.to_le_bytes();
    u32::from_le_bytes([bytes[0], bytes[1], bytes[2], bytes[3]])
}

/// One record of the state file, stored in a 64-byte slot after the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SlotRecord {
    /// The low 32 bits of the generation (open count) of the state file that this record was written for.
    pub(super) generation: u32,
    pub(super) sequence: u64,
    /// The last record known to be fsynced when this one was written.
    pub(super) synced_through: u64,
    pub(super) body: StateChange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StateChange {
    /// A group's whole state.
    State(GroupId, GroupState),
    /// A group was removed.
    Removed(GroupId),
    /// No change. The record only marks earlier records as fsynced.
    Mark,
    /// The shard has applied the replica deletions in the metadata log through this index.
    DeletionsThrough(Index),
}

/// The reason why a 64-byte slot of the state file is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SlotError {
    /// The slot contains only zeros.
    #[error("the data there is all zeros")]
    Empty,
    /// The slot's checksum does not match.
    #[error("checksum mismatch: {stored:08x} stored, {computed:08x} computed")]
    Crc {
        /// The checksum stored in the slot.
        stored: u32,
        /// The checksum of the slot's bytes.
        computed: u32,
    },
    /// The slot is not from a state file.
    #[error("wrong magic number {found:#x}")]
    Magic {
        /// The value in the magic field.
        found: u32,
    },
    /// Written by a newer Raftline.
    #[error(
        "the record has the unknown format version {found} (the newest known version is {VERSION})"
    )]
    Version { found: u16 },
    /// A record with an unexpected sequence.
    #[error("expected record {expected}, found record {found}")]
    Sequence {
        /// The sequence number that the record at this position must have.
        expected: u64,
        found: u64,
    },
    /// A record from another file, after a lost or misdirected write.
    #[error("the data there is from another revision of the file ({found} instead of {expected})")]
    Generation {
        /// How often the file of Raft terms and votes has been opened (its generation), according to its header.
        expected: u32,
        /// The generation (open count) of the file that the record was written for.
        found: u32,
    },
    /// A kind that this version does not know.
    #[error("the data there has the unknown type {found}")]
    Kind { found: u8 },
}

impl Header {
    pub(super) fn encode(&self) -> [u8; SLOT_BYTES] {
        let mut slot = [0; SLOT_BYTES];
        slot[4..8].copy_from_slice(&HEADER_MAGIC.to_le_bytes());
        slot[8..10].copy_from_slice(&VERSION.to_le_bytes());
        slot[12..16].copy_from_slice(&self.shard.to_le_bytes());
        slot[16..24].copy_from_slice(&self.first.to_le_bytes());
        slot[24..32].copy_from_slice(&self.synced_through.to_le_bytes());
        slot[32..40].copy_from_slice(&self.generation.to_le_bytes());
        slot[40..48].copy_from_slice(&self.recorded.to_le_bytes());
        seal(slot)
    }

    pub(super) fn decode(slot: &[u8; SLOT_BYTES]) -> Result<Self, SlotError> {
        check(slot)?;
        if u32_at(slot, 4) != HEADER_MAGIC {
            return Err(SlotError::Magic {
                found: u32_at(slot, 4),
            });
        }

        let version = u16::from_le_bytes([slot[8], slot[9]]);
        if version != VERSION {
            return Err(SlotError::Version { found: version });
        }

        Ok(Self {
            shard: u32_at(slot, 12),
            first: u64_at(slot, 16),
            synced_through: u64_at(slot, 24),
            generation: u64_at(slot, 32),
            recorded: u64_at(slot, 40),
        })
    }
}

impl SlotRecord {
    pub(super) fn encode(&self) -> [u8; SLOT_BYTES] {
        let mut slot = [0; SLOT_BYTES];
        slot[4..6].copy_from_slice(&RECORD_MAGIC.to_le_bytes());
        slot[8..16].copy_from_slice(&self.sequence.to_le_bytes());
        slot[16..24].copy_from_slice(&self.synced_through.to_le_bytes());
        slot[60..64].copy_from_slice(&self.generation.to_le_bytes());

        match self.body {
            StateChange::State(group, state) => {
                slot[6] = KIND_STATE;
                let voted = u8::from(state.hard_state.voted_for.is_some());
                slot[7] = voted | u8::from(state.hard_state.joining) << 1;
                slot[24..32].copy_from_slice(&group.0.to_le_bytes());
                slot[32..40].copy_from_slice(&state.hard_state.term.0.to_le_bytes());
                slot[40..48].copy_from_slice(&state.commit_hint.0.to_le_bytes());
                slot[48..56].copy_from_slice(&state.floor.0.to_le_bytes());
                let voted_for = state.hard_state.voted_for.map_or(0, NodeId::get);
                slot[56..60].copy_from_slice(&voted_for.to_le_bytes());
            }
            StateChange::Removed(group) => {
                slot[6] = KIND_REMOVED;
                slot[24..32].copy_from_slice(&group.0.to_le_bytes());
            }
            StateChange::Mark => slot[6] = KIND_MARK,
            StateChange::DeletionsThrough(through) => {
                slot[6] = KIND_DELETIONS_THROUGH;
                slot[40..48].copy_from_slice(&through.0.to_le_bytes());
            }
        }

        seal(slot)
    }

    pub(super) fn decode(
        slot: &[u8; SLOT_BYTES],
        generation: u32,
        expected: u64,
    ) -> Result<Self, SlotError> {
        check(slot)?;
        let magic = u16::from_le_bytes([slot[4], slot[5]]);
        if magic != RECORD_MAGIC {
            return Err(SlotError::Magic {
                found: magic.into(),
            });
        }

        let sequence = u64_at(slot, 8);
        if sequence != expected {
            return Err(SlotError::Sequence {
                expected,
                found: sequence,
            });
        }

        let stored_generation = u32_at(slot, 60);
        if stored_generation != generation {
            return Err(SlotError::Generation {
                expected: generation,
                found: stored_generation,
            });
        }

        let group = GroupId(u64_at(slot, 24));
        let voted_for = (slot[7] & 1 == 1).then_some(NodeId(u32_at(slot, 56)));
        let body = match slot[6] {
            KIND_STATE => StateChange::State(
                group,
                GroupState {
                    hard_state: HardState {
                        term: Term(u64_at(slot, 32)),
                        voted_for,
                        joining: slot[7] & 2 == 2,
                    },
                    commit_hint: Index(u64_at(slot, 40)),
                    floor: Position(u64_at(slot, 48)),
                },
            ),
            KIND_REMOVED => StateChange::Removed(group),
            KIND_MARK => StateChange::Mark,
            KIND_DELETIONS_THROUGH => StateChange::DeletionsThrough(Index(u64_at(slot, 40))),
            kind => return Err(SlotError::Kind { found: kind }),
        };

        Ok(Self {
            generation,
            sequence,
            synced_through: u64_at(slot, 16),
            body,
        })
    }
}

/// Returns true if a record that fails its checksum was once written completely, as record `sequence`, and was
/// corrupted later.
///
/// A record never crosses a sector, so a power cut leaves it complete or unwritten. A failed write may leave only its
/// first bytes, which is recognised because the `generation` field at its end is missing.
pub(super) fn is_corrupted(slot: &[u8; SLOT_BYTES], generation: u32, sequence: u64) -> bool {
    if u32_at(slot, 60) == generation {
        return slot[4..6] == RECORD_MAGIC.to_le_bytes() || u64_at(slot, 8) == sequence;
    }
    let mut restored = *slot;
    restored[60..].copy_from_slice(&generation.to_le_bytes());
    check(&restored).is_ok()
}

const KIND_STATE: u8 = 1;
const KIND_REMOVED: u8 = 2;
const KIND_MARK: u8 = 3;
const KIND_DELETIONS_THROUGH: u8 = 4;

fn seal(mut slot: [u8; SLOT_BYTES]) -> [u8; SLOT_BYTES] {
    let crc = crc32(&slot[4..]);
    slot[..4].copy_from_slice(&crc.to_le_bytes());
    slot
}

fn check(slot: &[u8; SLOT_BYTES]) -> Result<(), SlotError> {
    if slot == &[0; SLOT_BYTES] {
        return Err(SlotError::Empty);
    }
    let stored = u32_at(slot, 0);
    let computed = crc32(&slot[4..]);
    if stored != computed {
        return Err(SlotError::Crc { stored, computed });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_round_trip() {
        let state = GroupState {
            hard_state: HardState {
                term: Term(9),
                voted_for: Some(NodeId(0)),
                ..HardState::default()
            },
            commit_hint: Index(70),
            floor: Position(4096),
        };

        let unvoted = GroupState {
            hard_state: HardState {
                voted_for: None,
                ..state.hard_state
            },
            ..state
        };

        let joining = GroupState {
            hard_state: HardState {
                joining: true,
                ..state.hard_state
            },
            ..state
        };
        let bodies = [
            StateChange::State(GroupId(6), joining),
            StateChange::State(GroupId(5), state),
            StateChange::State(GroupId(0), unvoted),
            StateChange::Removed(GroupId(5)),
            StateChange::Mark,
            StateChange::DeletionsThrough(Index(12)),
        ];

        for body in bodies {
            let record = SlotRecord {
                generation: 3,
                sequence: 17,
                synced_through: 12,
                body,
            };
            assert_eq!(SlotRecord::decode(&record.encode(), 3, 17), Ok(record));
            assert_eq!(
                SlotRecord::decode(&record.encode(), 4, 17),
                Err(SlotError::Generation {
                    expected: 4,
                    found: 3
                })
            );
            assert_eq!(
                SlotRecord::decode(&record.encode(), 3, 18),
                Err(SlotError::Sequence {
                    expected: 18,
                    found: 17
                })
            );
        }

        let header = Header {
            shard: 3,
            first: 100,
            synced_through: 120,
            generation: 7,
            recorded: 90,
        };
        assert_eq!(Header::decode(&header.encode()), Ok(header));
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let record = SlotRecord {
            generation: 0,
            sequence: 1,
            synced_through: 0,
            body: StateChange::Removed(GroupId(1)),
        };

        for bit in 0..SLOT_BYTES * 8 {
            let mut slot = record.encode();
            slot[bit / 8] ^= 1 << (bit % 8);
            assert!(SlotRecord::decode(&slot, 0, 1).is_err(), "bit {bit}");
        }
    }
}
