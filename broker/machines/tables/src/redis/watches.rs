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
    keys: BTreeMap<u64, WatchedKey>,
    last_stamp: u64,
    /// The number of keys passed to `WATCH` so far.
    watch_count: u64,
}

#[derive(Debug)]
struct WatchedKey {
    stamp: u64,
    exists: bool,
    /// The user whose share the key takes, or `None` if several have watched it.
    user: Option<u64>,
    /// The value of `watch_count` when the key was last watched.
    watched_at: u64,
}

impl Watches {
    /// Creates an empty set whose stamps count from a random number, so that they differ from other leaders'.
    pub const fn new(random: u64) -> Self {
        Self {
            keys: BTreeMap::new(),
            last_stamp: random,
            watch_count: 0,
        }
    }

    /// Returns a key's stamp, and creates one if necessary.
    pub fn watch(&mut self, position: u64, exists: bool, user: u64) -> u64 {
        if self.keys.len() >= 2 * WATCHES_MIN {
            self.forget_oldest();
        }

        let key = self.keys.entry(position).or_insert_with(|| {
            self.last_stamp = self.last_stamp.wrapping_add(1);
            WatchedKey {
                stamp: self.last_stamp,
                exists,
                user: Some(user),
                watched_at: 0,
            }
        });

        self.watch_count += 1;
        key.watched_at = self.watch_count;
        key.exists = exists;
        if key.user != Some(user) {
            key.user = None;
        }
        key.stamp
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn stamp(&self, position: u64) -> Option<u64> {
        self.keys.get(&position).map(|key| key.stamp)
    }

    pub fn touch(&mut self, position: u64) {
        self.keys.remove(&position);
    }

    /// Discards the stamps of the keys that a flush deletes.
    pub fn touch_existing(&mut self, is_flushed: impl Fn(u64) -> bool) {
        self.keys
            .retain(|position, key| !(key.exists && is_flushed(*position)));
    }

    pub fn touch_all(&mut self) {
        *self = Self::new(self.last_stamp);
    }

    /// Keeps an equal share of each user's latest keys, so that one user's watches cannot fail others' transactions.
    fn forget_oldest(&mut self) {
        let mut by_user = BTreeMap::<Option<u64>, Vec<(u64, u64)>>::new();
        for (position, key) in &self.keys {
            let keys = by_user.entry(key.user).or_default();
            keys.push((key.watched_at, *position));
        }

        let share = WATCHES_MIN / by_user.len();
        for mut keys in by_user.into_values() {
            keys.sort_unstable();
            for (_, position) in keys.iter().rev().skip(share) {
                self.keys.remove(position);
            }
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_watches_displaces_only_its_own_users_keys() {
        let mut watches = Watches::new(0);
        let own = watches.watch(0, true, 1);
        watches.watch(1, true, 3);
        let shared = watches.watch(1, true, 1);

        let flood_end = 3 * WATCHES_MIN as u64;
        for position in 1..flood_end {
            watches.watch(position, false, 3);
        }

        assert_eq!(
            [0, 1, 2].map(|at| watches.stamp(at)),
            [Some(own), Some(shared), None]
        );
        assert!(watches.stamp(flood_end - 1).is_some());
        assert!(watches.len() <= 2 * WATCHES_MIN);
    }
}
