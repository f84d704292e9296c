//! The texts of recently used scripts. They are not logged: as with Redis, a client that gets `NOSCRIPT` sends the text
//! again.

use alloc::collections::BTreeMap;
use bytes::Bytes;
use core::mem;

/// A cache that keeps at least the most recently used half of its capacity.
#[derive(Debug)]
pub struct ScriptCache<K> {
    bytes_max: usize,
    recent: BTreeMap<K, Bytes>,
    recent_bytes: usize,
    /// The previous content of `recent`. It is dropped when `recent` is full again.
    older: BTreeMap<K, Bytes>,
}

impl<K: Ord> ScriptCache<K> {
    #[must_use]
    pub const fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            recent: BTreeMap::new(),
            recent_bytes: 0,
            older: BTreeMap::new(),
        }
    }

    /// Returns a script's text, and marks it as used.
    pub fn get(&mut self, key: &K) -> Option<Bytes> {
        if let Some(text) = self.recent.get(key) {
            return Some(text.clone());
        }

        let (key, text) = self.older.remove_entry(key)?;
        self.store(key, text.clone());
        Some(text)
    }

    /// Stores a copy of a script's text, unless it is known.
    pub fn insert(&mut self, key: K, text: &[u8]) {
        if self.get(&key).is_none() {
            self.store(key, Bytes::copy_from_slice(text));
        }
    }

    /// Forgets the scripts for which `is_kept` returns false.
    pub fn retain(&mut self, is_kept: impl Fn(&K) -> bool) {
        self.recent.retain(|key, _| is_kept(key));
        self.older.retain(|key, _| is_kept(key));
        self.recent_bytes = self.recent.values().map(|text| cost(text)).sum();
    }

    /// Returns the key and text of each script.
    pub fn entries(&self) -> impl Iterator<Item = (&K, &Bytes)> {
        self.recent.iter().chain(&self.older)
    }

    fn store(&mut self, key: K, text: Bytes) {
        if self.recent_bytes + cost(&text) > self.bytes_max / 2 {
            self.older = mem::take(&mut self.recent);
            self.recent_bytes = 0;
        }

        self.recent_bytes += cost(&text);
        self.recent.insert(key, text);
    }
}

const fn cost(text: &[u8]) -> usize {
    text.len() + SCRIPT_OVERHEAD_BYTES
}

const SCRIPT_OVERHEAD_BYTES: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_in_use_survives_a_flood_of_others() {
        let mut cache = ScriptCache::new(10_000);
        cache.insert(0, b"used");

        for key in 1..1000 {
            cache.insert(key, &[0; 800]);
            assert_eq!(cache.get(&0).unwrap(), "used");
            assert!(cache.entries().count() <= 11);
        }
    }
}
