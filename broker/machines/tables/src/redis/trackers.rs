//! The keys that clients cache after `CLIENT TRACKING ON`. A *tracker* is such a client's connection.
//!
//! The leader executes each tracked read, and so sees every later change of the key. It reports the first of them
//! through the tracker's feed, and forgets the key. It never forgets a key without a report, unless the tracker has
//! left or its feed has ended. As in Redis, a name stands for the key in all databases.

use super::Region;
use super::cell::Cell;
use super::commands::{Access, Handler};
use super::execution::Invocation;
use super::limits::{
    BROKER_TRACKED_BYTES, REGION_TRACKED_BYTES_MIN, TRACKED_KEY_OVERHEAD_BYTES, TRACKER_BYTES_MAX,
};
use super::record::{Cause, CellChange};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use core::mem;
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use raftline_proto::redis::{Commands, Tracker};

/// The id of a tracker's feed, and its id within that feed.
pub(super) type TrackerId = (u64, u64);

/// The tracked keys of one leadership.
#[derive(Debug, Default)]
pub(super) struct Trackers {
    by_name: BTreeMap<Bytes, Vec<TrackerId>>,
    by_tracker: BTreeMap<TrackerId, TrackedKeys>,
    /// The invalidations that no feed has taken yet. One without a name is for all keys.
    due: Vec<(TrackerId, Option<Bytes>)>,
    bytes: usize,
    /// The sum of `bytes` over the broker's regions.
    broker_bytes: Arc<AtomicUsize>,
}

#[derive(Debug, Default)]
struct TrackedKeys {
    names: BTreeSet<Bytes>,
    bytes: usize,
}

impl Region {
    /// Tracks the keys of a read that is about to run. A client also caches errors, so the result does not matter.
    pub(super) fn track_reads(&mut self, tracker: &Tracker, (command, args): Invocation<'_>) {
        // A script's keys are tracked only if one of its commands reads them.
        let is_read = command.access == Access::Read && matches!(command.run, Handler::Data(_));

        // If the feed has ended, its broker learns that from its next poll, and closes the connection.
        if !tracker.tracks_reads || !is_read || !self.feeds.contains(tracker.feed) {
            return;
        }

        // A script may write a key and then read it. That write must not end the tracking of the read.
        let trackers = &mut self.feeds.trackers;
        trackers.invalidate(self.db.take_unreported(), exempt_writer(tracker));

        for name in command.keys(args) {
            self.db.work.add(TRACKING_UNITS);
            self.db.work.add_bytes(name.len());
            trackers.track((tracker.feed, tracker.id), name);
        }
    }

    /// Invalidates the keys that a step has changed.
    pub(super) fn invalidate_changes(&mut self, request: &Commands) {
        let exempt = request.tracker.as_ref().and_then(exempt_writer);
        let changes = self.db.take_unreported();
        self.feeds.trackers.invalidate(changes, exempt);
    }
}

impl Trackers {
    pub const fn new(broker_bytes: Arc<AtomicUsize>) -> Self {
        Self {
            by_name: BTreeMap::new(),
            by_tracker: BTreeMap::new(),
            due: Vec::new(),
            bytes: 0,
            broker_bytes,
        }
    }

    pub fn take_due(&mut self) -> Vec<(TrackerId, Option<Bytes>)> {
        mem::take(&mut self.due)
    }

    /// Invalidates the changed keys. The `exempt` tracker keeps tracking them, unless they have expired.
    pub fn invalidate(&mut self, changes: &[CellChange], exempt: Option<TrackerId>) {
        if self.by_name.is_empty() {
            return;
        }

        let mut previous: Option<&Cell> = None;
        for change in changes {
            let Some(key) = change.key() else {
                continue;
            };

            if change.cause == Cause::Expiry {
                self.invalidate_key(key.name(), None);
            } else if previous.is_none_or(|previous| !previous.is_same_key(key)) {
                self.invalidate_key(key.name(), exempt);
            }
            previous = Some(key);
        }
    }

    /// Tells every tracker to drop all its keys.
    pub fn invalidate_all(&mut self) {
        for tracker in mem::take(&mut self.by_tracker).into_keys() {
            self.due.push((tracker, None));
        }

        self.by_name.clear();
        self.release(self.bytes);
    }

    /// Forgets a tracker's keys without telling it.
    pub fn remove(&mut self, tracker: TrackerId) {
        let Some(keys) = self.by_tracker.remove(&tracker) else {
            return;
        };

        for name in &keys.names {
            if let Some(trackers) = self.by_name.get_mut(name) {
                trackers.retain(|other| *other != tracker);
                trackers.shrink_to(trackers.len() * 2);

                if trackers.is_empty() {
                    self.by_name.remove(name);
                }
            }
        }

        self.release(keys.bytes);
    }

    pub fn remove_feed(&mut self, feed: u64) {
        let of_feed = self.by_tracker.range((feed, 0)..=(feed, u64::MAX));
        let trackers: Vec<TrackerId> = of_feed.map(|(tracker, _)| *tracker).collect();

        for tracker in trackers {
            self.remove(tracker);
        }
    }

    fn track(&mut self, tracker: TrackerId, name: &[u8]) {
        let keys = self.by_tracker.entry(tracker).or_default();
        if keys.names.contains(name) {
            return;
        }

        let bytes = cost(name);
        let name = Bytes::copy_from_slice(name);
        keys.names.insert(name.clone());
        keys.bytes += bytes;
        self.by_name.entry(name).or_default().push(tracker);
        self.bytes += bytes;
        self.broker_bytes.fetch_add(bytes, Relaxed);

        if keys.bytes > TRACKER_BYTES_MAX {
            self.evict(tracker);
        }

        while self.bytes > REGION_TRACKED_BYTES_MIN
            && self.broker_bytes.load(Relaxed) > BROKER_TRACKED_BYTES
            && let Some(largest) = self.largest_tracker()
        {
            self.evict(largest);
        }
    }

    fn largest_tracker(&self) -> Option<TrackerId> {
        let (tracker, _) = self.by_tracker.iter().max_by_key(|(_, keys)| keys.bytes)?;
        Some(*tracker)
    }

    fn evict(&mut self, tracker: TrackerId) {
        self.remove(tracker);
        self.due.push((tracker, None));
    }

    fn invalidate_key(&mut self, name: &[u8], exempt: Option<TrackerId>) {
        let Some((name, trackers)) = self.by_name.remove_entry(name) else {
            return;
        };
        let bytes = cost(&name);

        for tracker in trackers {
            if Some(tracker) == exempt {
                self.by_name.insert(name.clone(), vec![tracker]);
                continue;
            }

            if let Some(keys) = self.by_tracker.get_mut(&tracker) {
                keys.names.remove(&name);
                keys.bytes -= bytes;

                if keys.names.is_empty() {
                    self.by_tracker.remove(&tracker);
                }
            }
            self.release(bytes);
            self.due.push((tracker, Some(name.clone())));
        }
    }

    fn release(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.broker_bytes.fetch_sub(bytes, Relaxed);
    }
}

impl Drop for Trackers {
    fn drop(&mut self) {
        self.release(self.bytes);
    }
}

/// Returns the tracker's id if its own writes are not reported to it.
const fn exempt_writer(tracker: &Tracker) -> Option<TrackerId> {
    if tracker.ignores_own_writes {
        Some((tracker.feed, tracker.id))
    } else {
        None
    }
}

const fn cost(name: &[u8]) -> usize {
    name.len() + TRACKED_KEY_OVERHEAD_BYTES
}

/// The work of tracking a key, and of forgetting it later.
const TRACKING_UNITS: usize = 16;
