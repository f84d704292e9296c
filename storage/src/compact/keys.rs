//! A table of each key's last offset, in bounded memory.
//!
//! Keys are identified by a 128-bit hash, so their size does not matter. The hash is two 64-bit SipHashes with random
//! seeds for each job. A producer therefore cannot construct colliding keys, of which compaction would lose the older.
//! The seeds never reach the disk, and the result does not depend on them.
//!
//! If the keys do not fit, the table covers only a share of them: a range of the lowest hashes. It drops the upper half
//! of that range as often as necessary.

use raftline_proto::ids::Offset;
use std::collections::hash_map::RandomState;
use std::hash::BuildHasher;

/// Computes the 128-bit hashes of record keys.
pub(crate) struct KeyHasher(RandomState, RandomState);

/// A record key's 128-bit hash. If not all keys fit in memory, compaction makes several passes over the log, and the
/// first 64 bits determine which pass handles the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyHash(u64, u64);

impl KeyHasher {
    /// Creates a hasher with random seeds.
    pub(crate) fn new() -> Self {
        Self(RandomState::new(), RandomState::new())
    }

    pub(crate) fn of(&self, key: &[u8]) -> KeyHash {
        KeyHash(self.0.hash_one(key), self.1.hash_one(key))
    }
}

/// The last offset of each key whose hash is in the range that the current compaction pass handles.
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
    /// The key's last record offset, or `None` if this slot of the hash table is free.
    offset: Option<Offset>,
}

const FREE: KeySlot = KeySlot {
    hash: KeyHash(0, 0),
    offset: None,
};

/// The minimum table size, which applies whatever the memory limit.
const SLOTS_MIN: usize = 8;

impl KeyTable {
    /// Creates a table for the hashes from `first` upwards. The range later shrinks as needed to keep the table within
    /// `bytes_max`.
    pub(crate) fn from(first: u64, bytes_max: u64) -> Self {
        Self {
            slots: vec![FREE; SLOTS_MIN],
            used: 0,
            bytes_max,
            first,
            last: u64::MAX,
        }
    }

    /// Returns the first hash above this table's range, where the next pass starts, or `None` if there is none.
    pub(crate) fn next_share(&self) -> Option<u64> {
        self.last.checked_add(1)
    }

    /// Returns whether the hash is in the range that this table covers.
    pub(crate) fn covers(&self, hash: KeyHash) -> bool {
        (self.first..=self.last).contains(&hash.0)
    }

    /// Records a key's offset. Records must be added in offset order.
    pub(crate) fn note(&mut self, hash: KeyHash, offset: Offset) {
        if !self.covers(hash) {
            return;
        }

        let at = self.find(hash);
        if self.slots[at].offset.is_none() {
            if (self.used + 1) * 4 > self.slots.len() * 3 {
                self.grow_or_halve_share();
                return self.note(hash, offset);
            }
            self.used += 1;
        }

        self.slots[at] = KeySlot {
            hash,
            offset: Some(offset),
        };
    }

    /// Returns the key's last recorded offset, or `None` if there is none or its hash is outside this table's range.
    pub(crate) fn last_of(&self, hash: KeyHash) -> Option<Offset> {
        self.slots[self.find(hash)].offset
    }

    /// Returns the key's slot, or the free slot where it belongs.
    fn find(&self, hash: KeyHash) -> usize {
        let mask = self.slots.len() - 1;
        // Use the second half, because the first halves within a share are similar.
        let mut at = usize::try_from(hash.1 & mask as u64).unwrap_or(0);
        while self.slots[at].offset.is_some() && self.slots[at].hash != hash {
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
            if slot.offset.is_some() && self.covers(slot.hash) {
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
    fn all_shares(records: &[(u64, Offset)], bytes_max: u64) -> (BTreeMap<u64, Offset>, u32) {
        let hashes = KeyHasher::new();
        let mut found = BTreeMap::new();
        let mut rounds = 0;
        let mut share = Some(0);

        while let Some(first) = share {
            let mut keys = KeyTable::from(first, bytes_max);
            for (key, offset) in records {
                keys.note(hashes.of(&key.to_le_bytes()), *offset);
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
            share = keys.next_share();
        }

        (found, rounds)
    }

    #[test]
    fn every_key_is_in_one_share_whatever_the_bound() {
        let records: Vec<(u64, Offset)> = (0..5000)
            .map(|at| (at * at % 1777, Offset(3 * at + at % 2)))
            .collect();
        let expected: BTreeMap<u64, Offset> = records.iter().copied().collect();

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
