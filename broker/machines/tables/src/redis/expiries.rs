//! The index of the keys that expire.

use super::cell::Cell;
use super::sorted_cells::SortedCells;
use alloc::vec::Vec;

/// The expiring keys of each database, including flushed ones. A cell's position here is its expiry time.
#[derive(Debug, Default)]
pub(super) struct Expiries {
    /// Every command looks at all of these, so the vector ends at the last database that has had such a key.
    databases: Vec<SortedCells>,
}

impl Expiries {
    pub fn len(&self) -> usize {
        self.databases.iter().map(SortedCells::len).sum()
    }

    /// Returns the key that expires next.
    pub fn first(&self) -> Option<&Cell> {
        self.databases
            .iter()
            .filter_map(SortedCells::first)
            .min_by_key(|key| key.position)
    }

    /// Returns the database and the name of each key that expires up to a time.
    pub fn due(&self, horizon: i64) -> impl Iterator<Item = (u8, &[u8])> {
        self.databases
            .iter()
            .zip(0_u8..)
            .flat_map(move |(keys, database)| {
                keys.iter()
                    .take_while(move |key| key.position.cast_signed() <= horizon)
                    .map(move |key| (database, key.name()))
            })
    }

    /// Returns the index of one database.
    pub fn of(&mut self, database: u8) -> &mut SortedCells {
        let index = usize::from(database);
        if self.databases.len() <= index {
            self.databases.resize_with(index + 1, SortedCells::new);
        }
        &mut self.databases[index]
    }
}
