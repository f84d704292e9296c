//! A table of each key's last record, in bounded memory.
//!
//! Keys are identified by a 128-bit hash, so their size does not matter. The hash is two 64-bit SipHashes with random
//! seeds for each job. A producer therefore cannot construct colliding keys, of which compaction would lose the older.
//! The seeds never reach the disk, and the result does not depend on them.
//!
//! If the keys do not fit, the table covers only a share of them: a range of the lowest hashes. It drops the upper half
//! of that range as often as necessary.

use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;
use std::ops::RangeInclusive;

/// Computes the 128-bit hashes of record keys.
pub(crate) struct KeyHasher(RandomState, RandomState);

/// A record key's 128-bit hash. If not all keys fit in memory, the first 64 bits divide them into shares.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHash(pub(super) u64, pub(super) u64);

/// The share that holds every key.
pub(crate) const ALL_KEYS: RangeInclusive<u64> = 0..=u64::MAX;

impl KeyHasher {
    /// Creates a hasher with random seeds.
    pub(crate) fn new() -> Self {
        Self(RandomState::new(), RandomState::new())
    }

    pub(crate) fn of(&self, key: &[u8]) -> KeyHash {
        KeyHash(self.0.hash_one(key), self.1.hash_one(key))
    }
}

/// The last record of each key in one share. The caller identifies a record by any number that rises along the log.
pub(crate) struct KeyTable {
    /// An open-addressing table whose length is a power of two. Invariant: at least a quarter is free.
    slots: Vec<KeySlot>,
    used: usize,
    bytes_max: u64,
    /// The lowest key hash that this table covers. Hashes are compared by their first 64 bits.
    first: u64,
    /// The highest key hash that this table covers.
    last: u64,
}

#[derive(Clone, Copy)]
struct KeySlot {
    hash: KeyHash,
    /// The key's last record, or `None` if this slot of the hash table is free.
    record: Option<u64>,
}

const FREE: KeySlot = KeySlot {
    hash: KeyHash(0, 0),
    record: None,
};

/// The minimum table size, which applies whatever the memory limit.
const SLOTS_MIN: usize = 8;

impl KeyTable {
    /// Creates a table for the hashes in `share`. The share later shrinks as needed to keep the table within
    /// `bytes_max`.
    pub(crate) fn new(share: &RangeInclusive<u64>, bytes_max: u64) -> Self {
        Self {
            slots: vec![FREE; SLOTS_MIN],
            used: 0,
            bytes_max,
            first: *share.start(),
            last: *share.end(),
        }
    }

    /// Returns the part of its original `share` that the table has given up, if any.
    pub(crate) fn rest_of(&self, share: &RangeInclusive<u64>) -> Option<RangeInclusive<u64>> {
        if self.last == *share.end() {
            return None;
        }

        Some(self.last + 1..=*share.end())
    }

    /// Stores a key's latest record, and returns the key's previous one. Ignores a key outside the share.
    pub(crate) fn insert(&mut self, hash: KeyHash, record: u64) -> Option<u64> {
        if !self.covers(hash) {
            return None;
        }

        let at = self.find(hash);
        let previous = self.slots[at].record;
        if previous.is_none() {
            if (self.used + 1) * 4 > self.slots.len() * 3 {
                self.grow_or_halve_share();
                return self.insert(hash, record);
            }
            self.used += 1;
        }

        self.slots[at] = KeySlot {
            hash,
            record: Some(record),
        };
        previous
    }

    /// Returns the key's last record, or `None` if there is none or the key is outside the share.
    pub(crate) fn last_of(&self, hash: KeyHash) -> Option<u64> {
        self.slots[self.find(hash)].record
    }

    fn covers(&self, hash: KeyHash) -> bool {
        (self.first..=self.last).contains(&hash.0)
    }

    /// Returns the key's slot, or the free slot where it belongs.
    fn find(&self, hash: KeyHash) -> usize {
        let mask = self.slots.len() - 1;
        // Use the second half, because the first halves within a share are similar.
        let mut at = usize::try_from(hash.1 & mask as u64).unwrap_or(0);
        while self.slots[at].record.is_some() && self.slots[at].hash != hash {
            at = (at + 1) & mask;
        }
        at
    }

    fn grow_or_halve_share(&mut self) {
        let doubled = self.slots.len() * 2;
        // A rebuild holds two tables at once, and the doubled table may later be rebuilt at the same size.
        let bytes = (2 * doubled * size_of::<KeySlot>()) as u64;
        // A share of one hash cannot be halved. In practice, no table fills with keys that have equal first halves.
        if bytes <= self.bytes_max || self.first == self.last {
            self.rebuild(doubled);
        } else {
            self.last = self.first + (self.last - self.first) / 2;
            self.rebuild(self.slots.len());
        }
    }

    fn rebuild(&mut self, count: usize) {
        let old = std::mem::replace(&mut self.slots, vec![FREE; count]);
        self.used = 0;
        for slot in old {
            if slot.record.is_some() && self.covers(slot.hash) {
                let at = self.find(slot.hash);
                self.slots[at] = slot;
                self.used += 1;
            }
        }
    }
}

const _: () = assert!(SLOTS_MIN.is_power_of_two());

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// Returns the last offsets that [`KeyTable`] finds over all hash ranges, and the number of ranges.
    fn all_shares(records: &[(u64, u64)], bytes_max: u64) -> (BTreeMap<u64, u64>, u32) {
        let hashes = KeyHasher::new();
        let mut found = BTreeMap::new();
        let mut rounds = 0;
        let mut rest = Some(ALL_KEYS);

        while let Some(share) = rest {
            let mut keys = KeyTable::new(&share, bytes_max);
            for (key, offset) in records {
                keys.insert(hashes.of(&key.to_le_bytes()), *offset);
            }

            for (key, _) in records {
                let hash = hashes.of(&key.to_le_bytes());
                if keys.covers(hash) {
                    let offset = keys.last_of(hash).expect("it was noted");
                    assert!(
                        found
                            .insert(*key, offset)
                            .is_none_or(|before| before == offset)
                    );
                }
            }

            let bytes = (keys.slots.len() * size_of::<KeySlot>()) as u64;
            assert!(2 * bytes <= bytes_max.max(2 * (SLOTS_MIN * size_of::<KeySlot>()) as u64));
            rounds += 1;
            rest = keys.rest_of(&share);
        }

        (found, rounds)
    }

    #[test]
    fn every_key_is_in_one_share_whatever_the_bound() {
        let records: Vec<(u64, u64)> = (0..5000)
            .map(|at| (at * at % 1777, 3 * at + at % 2))
            .collect();
        let expected: BTreeMap<u64, u64> = records.iter().copied().collect();

        for (bytes_max, at_least) in [(u64::MAX, 1), (100_000, 2), (10_000, 9), (0, 100)] {
            let (found, rounds) = all_shares(&records, bytes_max);
            assert_eq!(found, expected);
            assert!(
                rounds >= at_least && (rounds == 1) == (at_least == 1),
                "{rounds} at {bytes_max}"
            );
        }
    }
}
