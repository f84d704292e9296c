//! The state that connections keep between their Fetch requests, within one memory limit.

use crate::fetch_sessions::ConnectionId;
use crate::limits::KEPT_WAITS_BYTES_MAX;
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// At most one value per connection. A full cache evicts the oldest values.
pub(crate) struct ConnectionCache<T>(Mutex<Entries<T>>);

struct Entries<T> {
    /// Invariant: `by_age` has exactly one item for each entry.
    by_connection: BTreeMap<ConnectionId, Entry<T>>,
    by_age: BTreeMap<u64, ConnectionId>,
    bytes: usize,
}

struct Entry<T> {
    value: T,
    bytes: usize,
    /// The entry's key in `by_age`.
    sequence: u64,
}

impl<T> Default for ConnectionCache<T> {
    fn default() -> Self {
        Self(Mutex::new(Entries {
            by_connection: BTreeMap::new(),
            by_age: BTreeMap::new(),
            bytes: 0,
        }))
    }
}

impl<T> ConnectionCache<T> {
    pub(crate) fn take(&self, connection: ConnectionId) -> Option<T> {
        self.0.lock().remove(connection)
    }

    pub(super) fn insert(&self, connection: ConnectionId, bytes: usize, value: T) {
        let mut entries = self.0.lock();
        let mut evicted = Vec::from_iter(entries.remove(connection));
        while entries.bytes + bytes > KEPT_WAITS_BYTES_MAX
            && let Some((_, &oldest)) = entries.by_age.first_key_value()
        {
            evicted.extend(entries.remove(oldest));
        }

        let sequence = entries
            .by_age
            .last_key_value()
            .map_or(0, |(last, _)| last + 1);
        entries.by_age.insert(sequence, connection);
        entries.by_connection.insert(
            connection,
            Entry {
                value,
                bytes,
                sequence,
            },
        );
        entries.bytes += bytes;

        // Dropping a value may cancel thousands of waits, so release the lock first.
        drop(entries);
        drop(evicted);
    }
}

impl<T> Entries<T> {
    fn remove(&mut self, connection: ConnectionId) -> Option<T> {
        let entry = self.by_connection.remove(&connection)?;
        self.by_age.remove(&entry.sequence);
        self.bytes -= entry.bytes;
        Some(entry.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_cache_evicts_the_connections_that_were_idle_longest() {
        let cache = ConnectionCache::default();
        for number in [0, 1, 2, 3, 0] {
            cache.insert(ConnectionId(number), KEPT_WAITS_BYTES_MAX / 4, number);
        }
        cache.insert(ConnectionId(4), KEPT_WAITS_BYTES_MAX / 2, 4);

        let kept: Vec<u64> = (0..5)
            .filter_map(|number| cache.take(ConnectionId(number)))
            .collect();
        assert_eq!(kept, [0, 3, 4]);
        assert_eq!(cache.0.lock().bytes, 0);
    }
}
