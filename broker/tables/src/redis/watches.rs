//! The keys that clients have passed to `WATCH`. Only the leader knows them.
//!
//! `WATCH` returns a key's *stamp*, and a change of the key discards that stamp. `EXEC` succeeds if the stamps that its
//! connection holds are still there. The leader thus keeps no state per connection, and losing a stamp is always safe.

use super::limits::{DATABASES, WATCHES_MIN};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The stamps of recently watched keys, by the keys' positions.
#[derive(Debug, Default)]
pub(super) struct Watches {
    recent: BTreeMap<u64, WatchedKey>,
    /// The previous content of `recent`. It is dropped when `recent` is full again.
    older: BTreeMap<u64, WatchedKey>,
    last_stamp: u64,
}

#[derive(Debug)]
struct WatchedKey {
    stamp: u64,
    exists: bool,
}

impl Watches {
    /// Creates an empty set whose stamps count from a random number, so that they differ from other leaders'.
    pub const fn new(random: u64) -> Self {
        Self {
            recent: BTreeMap::new(),
            older: BTreeMap::new(),
            last_stamp: random,
        }
    }

    /// Returns a key's stamp, and creates one if necessary.
    pub fn watch(&mut self, position: u64, exists: bool) -> u64 {
        let stamp = self.stamp(position).unwrap_or_else(|| {
            self.last_stamp = self.last_stamp.wrapping_add(1);
            self.last_stamp
        });
        if self.recent.len() >= WATCHES_MIN {
            self.older = core::mem::take(&mut self.recent);
        }
        self.older.remove(&position);
        self.recent.insert(position, WatchedKey { stamp, exists });
        stamp
    }

    pub fn len(&self) -> usize {
        self.recent.len() + self.older.len()
    }

    pub fn stamp(&self, position: u64) -> Option<u64> {
        self.recent
            .get(&position)
            .or_else(|| self.older.get(&position))
            .map(|key| key.stamp)
    }

    pub fn touch(&mut self, position: u64) {
        self.recent.remove(&position);
        self.older.remove(&position);
    }

    /// Discards the stamps of the keys that a flush deletes.
    pub fn touch_existing(&mut self, is_flushed: impl Fn(u64) -> bool) {
        for keys in [&mut self.recent, &mut self.older] {
            keys.retain(|position, key| !(key.exists && is_flushed(*position)));
        }
    }

    pub fn touch_all(&mut self) {
        *self = Self::new(self.last_stamp);
    }
}

/// Encodes a stamp for a connection, which may select another database before `EXEC`.
pub(super) fn encode_stamp(stamp: u64, database: u8) -> Vec<u8> {
    let mut encoded = stamp.to_le_bytes().to_vec();
    encoded.push(database);
    encoded
}

/// Returns the database of an encoded stamp's key.
pub(super) fn database_of_stamp(encoded: &[u8]) -> u8 {
    encoded.get(8).map_or(0, |database| database % DATABASES)
}
