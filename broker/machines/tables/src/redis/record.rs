//! The records in a Redis table's topic. Consumers read them as a change feed, so
//! `docs/redis-change-feed.md` documents this format.
//! All numbers in headers are decimal text.

use super::cell::{Cell, CollectionId, KeyInfo};
use super::limits::DATABASES;
use super::removals::{CellList, RemovalId, RemovalStep};
use crate::tables::limits::ENTRY_OVERHEAD_BYTES;
use alloc::format;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use core::ops::Range;
use raftline_machines::machine::{EncodedRecord, LoadError};
use raftline_proto::batch::Record;
use raftline_proto::redis::Cursor;
use raftline_proto::resp::slots::SLOTS;

/// One change to a region's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionRecord(pub(super) RegionUpdate);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RegionUpdate {
    Change(CellChange),
    Removal(RemovalId, RemovalStep),
    /// The changes so far are complete. Every batch ends with this record.
    Summary(RegionSummary),
}

/// The write or deletion of a cell.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CellChange {
    pub collection: CollectionId,
    /// Only the position and the name matter in a deletion.
    pub cell: Cell,
    pub is_deletion: bool,
    pub cause: Cause,
}

/// The reason for a change, which its record reports to consumers. It does not affect the state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// A command changed a key.
    Key,
    /// A key was deleted because its time has passed. The record is the same as for [`Cause::Key`].
    Expiry,
    /// A command changed an element of this key.
    ElementOf(Cell),
    /// The cell was left over after a flush or a trim, or after its collection or consumer group was deleted.
    Garbage,
    /// A split copied the cell, or deleted it after copying it.
    Split,
}

/// The state of a region besides its cells.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RegionSummary {
    /// The slots that the region serves. `None` before it has any.
    pub slots: Option<Range<u16>>,
    /// The progress of the split that is filling this region.
    pub cursor: Option<Cursor>,
    /// The number of flushes of database 0.
    pub epoch: u64,
    /// The same for the databases from 1 on, or `None` if all are 0. Every command clones the summary, so this is shared.
    pub other_epochs: Option<Arc<[u64; OTHER_DATABASES]>>,
    /// The number of collections created.
    pub collections: u64,
    /// The number of changes.
    pub sequence: u64,
    /// A checksum of all cells, with which a replica verifies the state that it built from a compacted log.
    pub digest: u64,
    /// The history stamp of the last setback that the region has handled, or 0 if there was none.
    pub setback: u64,
}

impl RegionSummary {
    /// Returns the number of flushes of a database.
    pub fn epoch_of(&self, database: u8) -> u64 {
        match (database, &self.other_epochs) {
            (0, _) => self.epoch,
            (_, Some(epochs)) => epochs[usize::from(database) - 1],
            (_, None) => 0,
        }
    }

    /// Sets a database's epoch, unless it is already higher.
    pub fn raise_epoch(&mut self, database: u8, epoch: u64) {
        if database == 0 {
            self.epoch = self.epoch.max(epoch);
        } else if epoch > self.epoch_of(database) {
            let epochs = Arc::make_mut(self.other_epochs.get_or_insert_default());
            epochs[usize::from(database) - 1] = epoch;
        }
    }

    /// Returns whether any database was flushed after an earlier summary.
    pub fn has_flush_since(&self, earlier: &Self) -> bool {
        self.epoch != earlier.epoch || self.other_epochs != earlier.other_epochs
    }
}

impl CellChange {
    pub const fn write(collection: CollectionId, cell: Cell, cause: Cause) -> Self {
        Self {
            collection,
            cell,
            is_deletion: false,
            cause,
        }
    }

    pub const fn deletion(collection: CollectionId, cell: Cell, cause: Cause) -> Self {
        Self {
            collection,
            cell,
            is_deletion: true,
            cause,
        }
    }

    /// Returns the key whose value clients see change, if there is one.
    pub const fn key(&self) -> Option<&Cell> {
        match &self.cause {
            Cause::Key | Cause::Expiry => Some(&self.cell),
            Cause::ElementOf(key) => Some(key),
            Cause::Garbage | Cause::Split => None,
        }
    }

    /// Estimates the size of the record.
    pub fn cost(&self) -> u64 {
        let of_cell = if self.is_deletion {
            self.cell.name().len() as u64 + ENTRY_OVERHEAD_BYTES
        } else {
            self.cell.cost()
        };

        of_cell
            + if let Cause::ElementOf(key) = &self.cause {
                key.name().len() as u64
            } else {
                0
            }
    }
}

/// The prefix of the record keys that are not a user's. A user's key that starts with it gets [`ESCAPED`] in front.
const RESERVED: &[u8] = b"__raftline/";
const ESCAPED: &[u8] = b"__raftline/key/";
/// The prefix of the keys outside database 0. The number, a slash and the key follow.
const NUMBERED: &[u8] = b"__raftline/db/";
/// The prefix of a large removal's records. Its id follows, and for a list a slash and the list's number.
const REMOVAL: &[u8] = b"__raftline/removal/";
const SUMMARY: &[u8] = b"__raftline/summary";

type RecordHeaders = Vec<(&'static str, Vec<u8>)>;

impl RegionRecord {
    pub(super) fn encode(&self) -> EncodedRecord {
        match &self.0 {
            RegionUpdate::Change(change) => encode_change(change),
            RegionUpdate::Removal(id, step) => encode_removal(*id, step),
            RegionUpdate::Summary(RegionSummary {
                slots,
                cursor,
                epoch,
                other_epochs,
                collections,
                sequence,
                digest,
                setback,
            }) => {
                let slots = slots.clone().unwrap_or(0..0);
                let cursor = cursor.unwrap_or_default();
                let values = [
                    slots.start.into(),
                    slots.end.into(),
                    *epoch,
                    *collections,
                    *sequence,
                    *digest,
                    cursor.sequence,
                    cursor.collection,
                    cursor.position,
                    *setback,
                ];
                let mut headers = number_headers(SUMMARY_HEADERS, values);
                if let Some(epochs) = other_epochs {
                    headers.extend(number_headers(EPOCH_HEADERS, **epochs));
                }

                EncodedRecord {
                    key: SUMMARY.to_vec(),
                    value: Some(Vec::new()),
                    headers,
                }
            }
        }
    }

    pub(super) fn decode(record: &Record<'_>) -> Result<Self, LoadError> {
        decode(record).map(Self).ok_or_else(|| {
            LoadError::unreadable(format_args!(
                "cannot read the record at offset {}",
                record.offset
            ))
        })
    }
}

const OTHER_DATABASES: usize = DATABASES as usize - 1;
const EPOCH_HEADERS: [&str; OTHER_DATABASES] = [
    "epoch_1", "epoch_2", "epoch_3", "epoch_4", "epoch_5", "epoch_6", "epoch_7", "epoch_8",
    "epoch_9", "epoch_10", "epoch_11", "epoch_12", "epoch_13", "epoch_14", "epoch_15",
];
const KEY_HEADERS: [&str; 3] = ["collection", "expires_at", "epoch"];
const SUMMARY_HEADERS: [&str; 10] = [
    "slots_from",
    "slots_up_to",
    "epoch",
    "collections",
    "sequence",
    "digest",
    "copy_sequence",
    "copy_collection",
    "copy_position",
    "setback",
];

fn encode_change(
    CellChange {
        collection,
        cell,
        is_deletion,
        cause,
    }: &CellChange,
) -> EncodedRecord {
    let name = cell.name();
    let mut headers = vec![];
    let (key, value) = if let Some(kind) = collection.kind() {
        let prefix = format!("{}/{}/", kind.name(), collection.0);
        (
            [RESERVED, prefix.as_bytes(), name].concat(),
            (!is_deletion).then(|| cell.payload()),
        )
    } else {
        if let Some(info) = (!is_deletion).then(|| cell.info()) {
            let expires_at = info.expires_at.map_or(0, i64::cast_unsigned);
            headers = number_headers(
                KEY_HEADERS,
                [info.collection.map_or(0, |id| id.0), expires_at, info.epoch],
            );
            headers.extend(info.collection.map(|_| ("type", info.type_name().into())));
        }

        let key = match cell.database() {
            0 if name.starts_with(RESERVED) => [ESCAPED, name].concat(),
            0 => name.to_vec(),
            database => [NUMBERED, format!("{database}/").as_bytes(), name].concat(),
        };

        (key, (!is_deletion).then(|| cell.value()))
    };

    if let Cause::ElementOf(key) = cause {
        headers.extend(number_headers(["database"], [u64::from(key.database())]));
    }
    headers.extend(match cause {
        Cause::Key | Cause::Expiry => None,
        Cause::ElementOf(key) => Some(("key", key.name().to_vec())),
        Cause::Garbage => Some(("cause", b"cleanup".to_vec())),
        Cause::Split => Some(("cause", b"split".to_vec())),
    });

    EncodedRecord {
        key,
        value: value.map(<[u8]>::to_vec),
        headers,
    }
}

fn encode_removal(RemovalId(id): RemovalId, step: &RemovalStep) -> EncodedRecord {
    let (name, value) = match step {
        RemovalStep::Listed(index, list) => {
            (format!("{id}/{index}"), Some(list.encoded().to_vec()))
        }
        RemovalStep::Swept(index) => (format!("{id}/{index}"), None),
        RemovalStep::Applied => (id.to_string(), Some(Vec::new())),
        RemovalStep::Ended => (id.to_string(), None),
    };

    EncodedRecord {
        key: [REMOVAL, name.as_bytes()].concat(),
        value,
        headers: Vec::new(),
    }
}

fn decode_removal(name: &[u8], value: Option<&[u8]>) -> Option<RegionUpdate> {
    let mut parts = name.splitn(2, |byte| *byte == b'/');
    let id = RemovalId(number(parts.next()?)?);

    let step = match (parts.next(), value) {
        (Some(index), Some(list)) => RemovalStep::Listed(number(index)?, CellList::checked(list)?),
        (Some(index), None) => RemovalStep::Swept(number(index)?),
        (None, Some(_)) => RemovalStep::Applied,
        (None, None) => RemovalStep::Ended,
    };
    Some(RegionUpdate::Removal(id, step))
}

fn decode(record: &Record<'_>) -> Option<RegionUpdate> {
    let key = record.key?;
    if key == SUMMARY {
        return decode_summary(record).map(RegionUpdate::Summary);
    }
    if let Some(name) = key.strip_prefix(REMOVAL) {
        return decode_removal(name, record.value);
    }

    let mut database = 0;
    let (collection, name) = match (key.strip_prefix(ESCAPED), key.strip_prefix(RESERVED)) {
        (Some(name), _) => (CollectionId::KEYS, name),
        (None, None) => (CollectionId::KEYS, key),
        (None, Some(_)) if key.starts_with(NUMBERED) => {
            let mut parts = key[NUMBERED.len()..].splitn(2, |byte| *byte == b'/');
            database = u8::try_from(number(parts.next()?)?)
                .ok()
                .filter(|database| (1..DATABASES).contains(database))?;
            (CollectionId::KEYS, parts.next()?)
        }
        (None, Some(rest)) => {
            let mut parts = rest.splitn(3, |byte| *byte == b'/');
            let kind = parts.next()?;
            let id = CollectionId(number(parts.next()?)?);
            (
                id.kind()
                    .filter(|it| it.name().as_bytes() == kind)
                    .map(|_| id)?,
                parts.next()?,
            )
        }
    };

    let cell = match record.value {
        Some(value) if collection == CollectionId::KEYS => {
            let [id, at, epoch] = numbers(record, KEY_HEADERS)?;
            let collection = (id != 0).then_some(CollectionId(id));
            let expires_at = Some(i64::try_from(at).ok()?);
            Cell::key(
                name,
                KeyInfo {
                    collection,
                    expires_at,
                    epoch,
                },
                value,
            )
        }
        payload => Cell::checked(collection, name, payload)?,
    };

    Some(RegionUpdate::Change(CellChange {
        collection,
        cell: if database == 0 {
            cell
        } else {
            cell.in_database(database)
        },
        is_deletion: record.value.is_none(),
        cause: Cause::Key,
    }))
}

fn decode_summary(record: &Record<'_>) -> Option<RegionSummary> {
    let [
        from,
        up_to,
        epoch,
        collections,
        sequence,
        digest,
        copied,
        collection,
        position,
        setback,
    ] = numbers(record, SUMMARY_HEADERS)?;
    let slots = u16::try_from(from).ok()?..u16::try_from(up_to).ok().filter(|end| *end <= SLOTS)?;

    // A copy never starts at slot 0, so its cursor is never all zeros.
    let cursor = Some(Cursor {
        sequence: copied,
        collection,
        position,
    })
    .filter(|it| *it != Cursor::default());

    let other_epochs = numbers(record, EPOCH_HEADERS)?;

    Some(RegionSummary {
        slots: (!slots.is_empty()).then_some(slots),
        cursor,
        epoch,
        other_epochs: (other_epochs != [0; OTHER_DATABASES]).then(|| Arc::new(other_epochs)),
        collections,
        sequence,
        digest,
        setback,
    })
}

/// Builds a header for each number that is not 0.
fn number_headers<const N: usize>(names: [&'static str; N], values: [u64; N]) -> RecordHeaders {
    let set = names
        .into_iter()
        .zip(values)
        .filter(|(_, value)| *value != 0);
    set.map(|(name, value)| (name, value.to_string().into_bytes()))
        .collect()
}

/// Parses the named headers. A missing header means 0, and other headers are ignored.
fn numbers<const N: usize>(record: &Record<'_>, names: [&str; N]) -> Option<[u64; N]> {
    record
        .headers
        .into_iter()
        .try_fold([0; N], |mut values, header| {
            if let Some(at) = names.iter().position(|name| name.as_bytes() == header.name) {
                values[at] = number(header.value?)?;
            }
            Some(values)
        })
}

pub(super) fn number(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.parse().ok()
}
