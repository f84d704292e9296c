//! A region's redb file. redb does not verify pages when it reads them, so each value ends with a checksum.

use crate::KeyRange;
use crate::limits::{CACHE_BYTES, PAGE_BYTES, PAIR_OVERHEAD_BYTES};
use crate::messages::{Direction, Page};
use bytes::Bytes;
use redb::{
    Database, Error, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition,
    WriteTransaction,
};
use std::cmp::Ordering;
use std::ops::Bound;
use std::path::Path;

type Slice = &'static [u8];
pub(crate) type Definition = TableDefinition<'static, Slice, Slice>;
pub(crate) type Table<'a> = redb::Table<'a, Slice, Slice>;

/// The region's keys, including those that it has moved.
pub(crate) const PAIRS: Definition = TableDefinition::new("pairs");
/// The keys that a split must copy again, with empty values.
pub(crate) const CHANGED: Definition = TableDefinition::new("changed");
/// The region's state and the library's checkpoint.
pub(crate) const HEADER: Definition = TableDefinition::new("header");

/// A database with one transaction that stays open between commits.
///
/// A non-durable commit for each command would not do: redb makes those durable when it is closed, and the file would
/// then be ahead of its checkpoint.
pub(crate) struct Disk {
    /// `None` after a failed commit. It is declared first, so that it is aborted before the database is closed.
    transaction: Option<WriteTransaction>,
    database: Database,
}

/// The size at which a page ends. A page has at least one pair.
#[derive(Clone, Copy)]
pub(crate) struct PageLimit {
    pub pairs: usize,
    pub bytes: usize,
}

impl PageLimit {
    pub const FULL: Self = Self {
        pairs: usize::MAX,
        bytes: PAGE_BYTES,
    };
}

impl Disk {
    pub fn open(directory: &Path) -> Result<Self, Error> {
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create(directory.join("region.redb"))?;

        Ok(Self {
            transaction: Some(database.begin_write()?),
            database,
        })
    }

    pub fn table(&self, definition: Definition) -> Result<Table<'_>, Error> {
        let transaction = self.transaction.as_ref().ok_or(Error::PreviousIo)?;
        Ok(transaction.open_table(definition)?)
    }

    pub fn clear(&self, definition: Definition) -> Result<(), Error> {
        let transaction = self.transaction.as_ref().ok_or(Error::PreviousIo)?;
        transaction.delete_table(definition)?;
        Ok(())
    }

    pub fn commit(&mut self) -> Result<(), Error> {
        // A read transaction cannot open a table that no commit has created.
        for definition in [PAIRS, CHANGED] {
            self.table(definition)?;
        }

        // Without quick repair, opening the file after a crash would read all of it.
        let mut transaction = self.transaction.take().ok_or(Error::PreviousIo)?;
        transaction.set_quick_repair(true);
        transaction.commit()?;

        self.transaction = Some(self.database.begin_write()?);
        Ok(())
    }

    /// Returns a frozen view of the last commit.
    pub fn view(&self) -> Result<ReadTransaction, Error> {
        Ok(self.database.begin_read()?)
    }
}

pub(crate) fn get(table: &Table<'_>, key: &[u8]) -> Result<Option<Bytes>, Error> {
    let Some(record) = table.get(key)? else {
        verify_absence(table, key)?;
        return Ok(None);
    };

    let value = verified(key, record.value())?;
    Ok(Some(Bytes::copy_from_slice(value)))
}

/// Writes or deletes a key, and returns the size of the pair that it had before.
pub(crate) fn set(table: &mut Table<'_>, key: &[u8], value: Option<&[u8]>) -> Result<usize, Error> {
    let previous = match value {
        Some(value) => {
            let record = [value, checksum(key, value).as_slice()].concat();
            table.insert(key, record.as_slice())?
        }
        None => table.remove(key)?,
    };

    let Some(record) = previous else {
        return Ok(0);
    };

    let value_bytes = verified(key, record.value())?.len();
    Ok(key.len() + value_bytes)
}

pub(crate) fn page(
    table: &impl ReadableTable<Slice, Slice>,
    range: &KeyRange,
    direction: Direction,
    limit: PageLimit,
) -> Result<Page, Error> {
    let mut page = Page::default();
    if range.is_empty() {
        return Ok(page);
    }

    let start: Bound<&[u8]> = Bound::Included(&range.start[..]);
    let end: Bound<&[u8]> = range
        .end
        .as_deref()
        .map_or(Bound::Unbounded, Bound::Excluded);
    let mut records = table.range((start, end))?;
    let mut bytes = 0;

    loop {
        let next = match direction {
            Direction::Forward => records.next(),
            Direction::Reverse => records.next_back(),
        };
        let Some((key, record)) = next.transpose()? else {
            return Ok(page);
        };

        let key = Bytes::copy_from_slice(key.value());
        let value = verified(&key, record.value())?;
        bytes += key.len() + value.len() + PAIR_OVERHEAD_BYTES;

        let is_full = bytes > limit.bytes || page.pairs.len() >= limit.pairs;
        if is_full && let Some((last, _)) = page.pairs.last() {
            page.rest = Some(match direction {
                Direction::Forward => range.with_start(key),
                Direction::Reverse => range.with_end(last.clone()),
            });
            return Ok(page);
        }

        page.pairs.push((key, Bytes::copy_from_slice(value)));
    }
}

/// Checks the records on both sides of a missing key. A corrupt key or branch can lead a search astray, but the search
/// then ends beside a record that has a wrong checksum or is on the wrong side.
fn verify_absence(table: &Table<'_>, key: &[u8]) -> Result<(), Error> {
    let unbounded: Bound<&[u8]> = Bound::Unbounded;
    let mut below = table.range((unbounded, Bound::Excluded(key)))?;
    let mut above = table.range((Bound::Included(key), unbounded))?;

    for (neighbor, side) in [
        (below.next_back(), Ordering::Less),
        (above.next(), Ordering::Greater),
    ] {
        let Some((stored, record)) = neighbor.transpose()? else {
            continue;
        };

        let stored_key: &[u8] = stored.value();
        verified(stored_key, record.value())?;

        if stored_key.cmp(key) != side {
            return Err(Error::Corrupted("the keys are out of order".to_owned()));
        }
    }

    Ok(())
}

/// Returns a record's value.
fn verified<'a>(key: &[u8], record: &'a [u8]) -> Result<&'a [u8], Error> {
    match record.split_last_chunk::<4>() {
        Some((value, stored)) if *stored == checksum(key, value) => Ok(value),
        _ => Err(Error::Corrupted(
            "a key and its value do not match their checksum".to_owned(),
        )),
    }
}

fn checksum(key: &[u8], value: &[u8]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(key);
    hasher.update(value);
    hasher.finalize().to_le_bytes()
}
