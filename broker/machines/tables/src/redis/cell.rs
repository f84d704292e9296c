//! The unit of a region's data: a key, or one element of a collection.
//!
//! Cells are sorted by a number, their *position*, which every replica derives from the name. A position therefore works
//! as a SCAN cursor on any replica. A key's position starts with its slot, so a range of slots is a range of positions.
//! The number of the key's database is above the slot, and is not part of a cursor.

use super::stream_cells::StreamPart;
use crate::tables::limits::ENTRY_OVERHEAD_BYTES;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use raftline_proto::resp::slots::{SLOTS, slot_of};

/// A name with its payload. Clones share the bytes.
///
/// The payload is a hash field's value, a sorted set member's score as text, a list item, or nothing for a set member.
/// A key's payload is its [`KeyInfo`], followed by its value if it is a string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Cell {
    pub position: u64,
    /// The length of the name in four bytes, the name, and the payload.
    data: Arc<[u8]>,
}

/// The id under which a collection's elements are stored: 14 bits of slot, a bit that marks a stream, a counter, and
/// 2 bits for any other [`Kind`].
///
/// Elements do not contain their key. Renaming or deleting a collection therefore changes one cell, whatever its size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CollectionId(pub u64);

/// The type of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Hash,
    Set,
    SortedSet,
    List,
    Stream,
}

/// The properties of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct KeyInfo {
    /// `None` for a string.
    pub collection: Option<CollectionId>,
    /// In milliseconds since 1970.
    pub expires_at: Option<i64>,
    /// The flushes of its database before the key was written. A key of an earlier epoch no longer exists for clients.
    pub epoch: u64,
}

impl Cell {
    /// Creates a cell whose payload is the concatenation of `parts`.
    pub fn new(position: u64, name: &[u8], parts: [&[u8]; 2]) -> Self {
        let length = u32::try_from(name.len())
            .expect("a command has at most 8 MiB")
            .to_le_bytes();
        Self {
            position,
            data: [&length, name, parts[0], parts[1]].concat().into(),
        }
    }

    /// Creates the cell of a key in database 0.
    pub fn key(name: &[u8], info: KeyInfo, value: &[u8]) -> Self {
        let KeyInfo {
            collection,
            expires_at,
            epoch,
        } = info;
        let numbers = [
            collection.map_or(0, |id| id.0),
            expires_at.unwrap_or(0).cast_unsigned(),
            epoch,
        ];

        Self::new(
            key_position(name),
            name,
            [numbers.map(u64::to_le_bytes).as_flattened(), value],
        )
    }

    /// Builds a cell from the log or from another broker. Returns `None` if it is malformed. A deletion has no payload.
    pub fn checked(collection: CollectionId, name: &[u8], payload: Option<&[u8]>) -> Option<Self> {
        let is_valid = |payload: &[u8]| match collection.kind() {
            None => payload.len() >= KEY_INFO_BYTES,
            Some(Kind::SortedSet) => parse_score(payload).is_some(),
            Some(Kind::Stream) => StreamPart::parse(name).is_some_and(|part| part.accepts(payload)),
            Some(Kind::Hash | Kind::Set | Kind::List) => true,
        };
        let position = collection
            .position_of(name)
            .filter(|_| payload.is_none_or(is_valid))?;

        Some(Self::new(
            position,
            name,
            [payload.unwrap_or_default(), &[]],
        ))
    }

    /// Moves a key's cell to a database.
    pub fn in_database(mut self, database: u8) -> Self {
        self.position = database_start(database) | cursor_of(self.position);
        self
    }

    /// Returns the database of a key's cell.
    pub const fn database(&self) -> u8 {
        database_of(self.position)
    }

    /// Returns whether two cells are of the same key in the same database. Clones are recognised without comparing
    /// their names, which can be long.
    pub fn is_same_key(&self, other: &Self) -> bool {
        self.position == other.position
            && (Arc::ptr_eq(&self.data, &other.data) || self.name() == other.name())
    }

    pub fn name(&self) -> &[u8] {
        self.parts().0
    }

    pub fn payload(&self) -> &[u8] {
        self.parts().1
    }

    /// Returns the properties of a key's cell.
    pub fn info(&self) -> KeyInfo {
        let number = |nth: usize| u64::from_le_bytes(self.payload().as_chunks().0[nth]);
        KeyInfo {
            collection: Some(CollectionId(number(0))).filter(|id| id.0 != 0),
            expires_at: Some(number(1).cast_signed()).filter(|at| *at != 0),
            epoch: number(2),
        }
    }

    /// Returns the string in a key's cell.
    pub fn value(&self) -> &[u8] {
        &self.payload()[KEY_INFO_BYTES..]
    }

    /// Returns the score of a sorted set's member.
    pub fn score(&self) -> f64 {
        parse_score(self.payload()).expect("scores are checked when they are stored")
    }

    /// Returns the same cell for an index that is sorted by another number.
    pub fn at(&self, position: u64) -> Self {
        Self {
            position,
            data: Arc::clone(&self.data),
        }
    }

    /// Returns the bytes that the cell counts against the quota.
    pub fn cost(&self) -> u64 {
        (self.data.len() - 4) as u64 + ENTRY_OVERHEAD_BYTES
    }

    pub fn digest(&self, collection: CollectionId) -> u64 {
        let seed = match collection {
            CollectionId::KEYS => database_start(self.database()),
            _ => collection.0,
        };
        hash(seed, &self.data)
    }

    fn parts(&self) -> (&[u8], &[u8]) {
        let (length, rest) = self
            .data
            .split_first_chunk()
            .expect("every cell starts with a length");
        rest.split_at(u32::from_le_bytes(*length) as usize)
    }
}

impl CollectionId {
    /// The id under which the keys themselves are stored.
    pub const KEYS: Self = Self(0);

    /// Creates the id of a new collection for the key `name`. `number` counts from 1.
    pub fn new(name: &[u8], number: u64, kind: Kind) -> Self {
        let kind_bits = match kind {
            Kind::Stream => STREAM_BIT,
            Kind::Hash | Kind::Set | Kind::SortedSet | Kind::List => kind as u64,
        };
        Self(Self::first_of(slot_of(name)).0 | number << 2 | kind_bits)
    }

    /// Returns the `number` that the id was created with.
    pub const fn number(self) -> u64 {
        (self.0 & (STREAM_BIT - 1)) >> 2
    }

    /// Returns the lowest id that belongs to a slot.
    pub fn first_of(slot: u16) -> Self {
        Self(u64::from(slot) << COLLECTION_SLOT_SHIFT)
    }

    /// Returns the type, or `None` for [`CollectionId::KEYS`].
    pub fn kind(self) -> Option<Kind> {
        if self.0 & STREAM_BIT != 0 {
            return Some(Kind::Stream);
        }

        (self != Self::KEYS)
            .then(|| [Kind::Hash, Kind::Set, Kind::SortedSet, Kind::List][(self.0 % 4) as usize])
    }

    /// Returns the slot of one of this collection's cells.
    pub fn slot_of(self, cell: &Cell) -> u16 {
        let slot = if self == Self::KEYS {
            cursor_of(cell.position) >> KEY_SLOT_SHIFT
        } else {
            self.0 >> COLLECTION_SLOT_SHIFT
        };
        u16::try_from(slot).unwrap_or(u16::MAX)
    }

    /// Returns the position of a name in this collection, or `None` if it is not a valid name of a list item.
    pub fn position_of(self, name: &[u8]) -> Option<u64> {
        match self.kind() {
            None => Some(key_position(name)),
            Some(Kind::List) => u64::from_str_radix(str::from_utf8(name).ok()?, 16).ok(),
            Some(Kind::Hash | Kind::Set | Kind::SortedSet | Kind::Stream) => {
                Some(element_position(name))
            }
        }
    }
}

impl Kind {
    /// Returns the name that `TYPE` reports.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Hash => "hash",
            Self::Set => "set",
            Self::SortedSet => "zset",
            Self::List => "list",
            Self::Stream => "stream",
        }
    }
}

impl KeyInfo {
    pub fn type_name(&self) -> &'static str {
        self.collection
            .and_then(CollectionId::kind)
            .map_or("string", Kind::name)
    }
}

/// Returns a key's position in database 0. It has 53 bits, because some clients store a cursor in a floating-point number.
pub(super) fn key_position(name: &[u8]) -> u64 {
    first_position(slot_of(name)) | hash(0, name) >> (64 - KEY_SLOT_SHIFT)
}

/// Returns the lowest position of the keys in a database.
pub(super) const fn database_start(database: u8) -> u64 {
    (database as u64) << DATABASE_SHIFT
}

/// Returns the database of the key at a position.
pub(super) const fn database_of(position: u64) -> u8 {
    (position >> DATABASE_SHIFT).to_le_bytes()[0]
}

/// Returns a key's position without its database.
pub(super) const fn cursor_of(position: u64) -> u64 {
    position & ((1 << DATABASE_SHIFT) - 1)
}

/// Returns the position of a hash's field or of a set's member.
pub(super) fn element_position(name: &[u8]) -> u64 {
    hash(0, name) >> 11
}

/// Returns the name of the list item at a position.
pub(super) fn item_name(position: u64) -> String {
    format!("{position:016x}")
}

/// Returns the lowest position of the keys in a slot, which is also the SCAN cursor that starts there.
#[must_use]
pub fn first_position(slot: u16) -> u64 {
    u64::from(slot) << KEY_SLOT_SHIFT
}

/// Returns the slot at which a SCAN with this cursor continues, or `None` if it is past the last slot.
#[must_use]
pub fn slot_of_cursor(cursor: u64) -> Option<u16> {
    u16::try_from(cursor >> KEY_SLOT_SHIFT)
        .ok()
        .filter(|slot| *slot < SLOTS)
}

/// Maps a score to an integer with the same order. Both zeros are equal.
pub(super) fn score_position(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits >> 63 == 0 {
        bits | 1 << 63
    } else {
        !bits
    }
}

/// Hashes bytes. Cursors and the digests in the log depend on this function, so it must never change.
pub(super) fn hash(seed: u64, bytes: &[u8]) -> u64 {
    let mix = |state: u64, word: [u8; 8]| {
        let product = (state ^ u64::from_le_bytes(word)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ product >> 29
    };
    let (words, rest) = bytes.as_chunks();
    let mut last = [0; 8];
    last[..rest.len()].copy_from_slice(rest);

    let ending = [last, (bytes.len() as u64).to_le_bytes(), [0x55; 8]];
    words
        .iter()
        .copied()
        .chain(ending)
        .fold(mix(1, seed.to_le_bytes()), mix)
}

/// Sorts the elements of a small collection for a reply: integers by value, and then the other names.
pub(super) fn sort_by_name(cells: &mut [&Cell]) {
    cells.sort_by_cached_key(|cell| {
        (
            raftline_proto::resp::parse_integer(cell.name()).ok_or(()),
            cell.name(),
        )
    });
}

fn parse_score(text: &[u8]) -> Option<f64> {
    str::from_utf8(text)
        .ok()?
        .parse()
        .ok()
        .filter(|score: &f64| !score.is_nan())
}

const KEY_INFO_BYTES: usize = 24;
const KEY_SLOT_SHIFT: u32 = 39;
const DATABASE_SHIFT: u32 = 53;
const STREAM_BIT: u64 = 1 << 47;
const COLLECTION_SLOT_SHIFT: u32 = 48;
