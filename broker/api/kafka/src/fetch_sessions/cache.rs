//! The cache of fetch sessions. If the cache is full, a new session evicts an idle session, or else a smaller session
//! that has reached a minimum age. If no session can be evicted, the consumer gets no session and sends full fetch
//! requests.

use super::ConnectionId;
use super::session::Session;
use crate::limits::{
    KAFKA_SESSION_EVICTION_AGE, KAFKA_SESSIONS_BYTES_MAX, KAFKA_SESSIONS_MAX,
    KAFKA_SESSIONS_PER_CONNECTION_MAX,
};
use raftline_proto::time::Monotonic;
use std::collections::{BTreeSet, HashMap};

/// The sessions by id, with the indexes that eviction needs.
#[derive(Default)]
pub(super) struct Cache {
    slots: HashMap<i32, CachedSession>,
    /// The session ids, ordered by the time of their last use. Invariant: contains each session exactly once.
    by_use: BTreeSet<(Monotonic, i32)>,
    /// The fetch sessions that are old enough for a larger new session to evict them from a full cache, ordered by
    /// size.
    displaceable: BTreeSet<(usize, i32)>,
    /// The ids of the sessions that each connection started, oldest first. Invariant: no list is empty.
    by_connection: HashMap<ConnectionId, Vec<i32>>,
    /// The total size of the cached sessions. Invariant: the sum of each entry's `bytes`.
    bytes: usize,
}

struct CachedSession {
    session: Session,
    mark_used: Monotonic,
    /// The session's size when it was last used.
    bytes: usize,
}

impl Cache {
    /// Returns a session. The caller must call [`Cache::mark_used`] after changing its size.
    pub(super) fn get(&mut self, id: i32) -> Option<&mut Session> {
        self.slots.get_mut(&id).map(|slot| &mut slot.session)
    }

    /// Records that a session was used, and updates its size. Returns false, and evicts the session, if the cache is
    /// now too large.
    pub(super) fn mark_used(&mut self, now: Monotonic, id: i32) -> bool {
        let Some(slot) = self.slots.get_mut(&id) else {
            return false;
        };

        let bytes = slot.session.bytes();
        self.by_use.remove(&(slot.mark_used, id));
        self.displaceable.remove(&(slot.bytes, id));
        self.bytes = self.bytes - slot.bytes + bytes;
        slot.mark_used = now;
        slot.bytes = bytes;
        self.by_use.insert((now, id));

        if is_old(slot.session.created, now) {
            self.displaceable.insert((bytes, id));
        }

        let fits = self.bytes <= KAFKA_SESSIONS_BYTES_MAX;
        if !fits {
            self.remove(id);
        }
        fits
    }

    /// Inserts a session under a random id from `draw`, and returns the id. Returns `None` if the session is empty or
    /// too large, or if the cache is full and no session can be evicted.
    pub(super) fn insert(
        &mut self,
        now: Monotonic,
        session: Session,
        mut draw: impl FnMut() -> i32,
    ) -> Option<i32> {
        let bytes = session.bytes();
        let connection = session.connection();
        if session.is_empty() || session.is_too_large() {
            return None;
        }

        let own = self.by_connection.get(&connection);
        if let Some(oldest) = own.filter(|own| own.len() >= KAFKA_SESSIONS_PER_CONNECTION_MAX) {
            self.remove(oldest[0]);
        }

        while self.slots.len() >= KAFKA_SESSIONS_MAX
            || self.bytes + bytes > KAFKA_SESSIONS_BYTES_MAX
        {
            let goes = self.eviction_candidate(now, bytes)?;
            self.remove(goes);
        }

        let id = loop {
            // Ids are positive, because 0 means "no session".
            let id = draw() & i32::MAX;
            if id != 0 && !self.slots.contains_key(&id) {
                break id;
            }
        };
        self.by_use.insert((now, id));
        self.by_connection.entry(connection).or_default().push(id);
        self.bytes += bytes;
        self.slots.insert(
            id,
            CachedSession {
                session,
                mark_used: now,
                bytes,
            },
        );

        Some(id)
    }

    /// Removes a session, if it exists.
    pub(super) fn remove(&mut self, id: i32) {
        let Some(slot) = self.slots.remove(&id) else {
            return;
        };

        self.by_use.remove(&(slot.mark_used, id));
        self.displaceable.remove(&(slot.bytes, id));
        self.bytes -= slot.bytes;

        let connection = slot.session.connection();
        if let Some(own) = self.by_connection.get_mut(&connection) {
            own.retain(|other| *other != id);
            if own.is_empty() {
                self.by_connection.remove(&connection);
            }
        }
    }

    /// Chooses the session to evict for a new session of size `bytes`: an idle session, or else the smallest session
    /// that is old enough to be evicted, provided that it is smaller than `bytes`.
    fn eviction_candidate(&self, now: Monotonic, bytes: usize) -> Option<i32> {
        if let Some((used, id)) = self.by_use.first()
            && is_old(*used, now)
        {
            return Some(*id);
        }
        self.displaceable
            .first()
            .filter(|(smallest, _)| *smallest < bytes)
            .map(|(_, id)| *id)
    }

    /// Checks the invariants, and returns the number of sessions.
    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        let count = self.slots.len();
        assert_eq!(self.by_use.len(), count);
        assert!(self.displaceable.len() <= count);
        assert_eq!(
            self.by_connection.values().map(Vec::len).sum::<usize>(),
            count
        );
        assert!(self.by_connection.values().all(|own| !own.is_empty()));
        assert_eq!(
            self.slots.values().map(|slot| slot.bytes).sum::<usize>(),
            self.bytes
        );

        count
    }
}

/// Returns true if `moment` is more than `KAFKA_SESSION_EVICTION_AGE` ago. A session can make way for a new one once
/// its creation or last use is this old.
fn is_old(moment: Monotonic, now: Monotonic) -> bool {
    now > moment + KAFKA_SESSION_EVICTION_AGE
}
