//! A Redis connection whose client caches values. Its tracked reads go to the regions' leaders, which report changes
//! through their feeds. When one of those feeds ends, the connection is closed, and the client drops its cache.

use super::Tables;
use super::feeds::TrackerRegistration;
use super::mailbox::Mailbox;
use super::users::UserShares;
use raftline_proto::ids::GroupId;
use raftline_proto::redis::{Commands, Tracker};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The state of `CLIENT TRACKING`. Dropping it makes the leaders forget the connection's keys.
pub struct KeyTracker {
    pub mode: TrackingMode,
    pub ignores_own_writes: bool,
    /// Whether `CLIENT CACHING` has reversed the mode's choice for the next command or transaction.
    pub has_exception: bool,
    /// The table whose keys the client caches.
    pub table: Arc<str>,
    /// The invalidations. Each message's payload is an encoded RESP3 push.
    pub mailbox: Arc<Mailbox>,
    /// Whether the pipeline has a step to track. All its reads are then tracked, so that they can share a request.
    pub(super) has_tracked_steps: bool,
    registrations: BTreeMap<GroupId, TrackerRegistration>,
}

/// The reads that are tracked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrackingMode {
    All,
    /// Those after `CLIENT CACHING YES`.
    OptIn,
    /// All but those after `CLIENT CACHING NO`.
    OptOut,
}

impl KeyTracker {
    /// Notes that a step was added to the pipeline.
    pub(super) fn note_step(&mut self) {
        self.has_tracked_steps |= match self.mode {
            TrackingMode::All => true,
            TrackingMode::OptIn => self.has_exception,
            TrackingMode::OptOut => !self.has_exception,
        };
    }
}

impl Tables {
    /// Creates a tracker of all reads, which cancels `closing` whenever an invalidation may have been lost.
    pub fn key_tracker(
        &self,
        table: Arc<str>,
        closing: CancellationToken,
        user: Option<Arc<UserShares>>,
    ) -> KeyTracker {
        let total_bytes = Arc::clone(&self.feeds.backlog_bytes);

        KeyTracker {
            mode: TrackingMode::All,
            ignores_own_writes: false,
            has_exception: false,
            table,
            mailbox: Arc::new(Mailbox::new(closing, total_bytes, user)),
            has_tracked_steps: false,
            registrations: BTreeMap::new(),
        }
    }

    /// Names the tracker in a request for a region. Returns false if the request's reads cannot be tracked, because the
    /// region has no leader.
    pub(super) async fn attach_tracker(
        &self,
        tracker: &mut KeyTracker,
        group: GroupId,
        commands: &mut Commands,
    ) -> bool {
        let is_registered = tracker.registrations.contains_key(&group);
        if tracker.has_tracked_steps && !is_registered {
            let Some(feed) = self.feed(group).await else {
                return false;
            };

            let registration = feed.add_tracker(&tracker.mailbox);
            tracker.registrations.insert(group, registration);
        }

        if let Some(registration) = tracker.registrations.get(&group) {
            commands.needs_leader |= tracker.has_tracked_steps;
            commands.tracker = Some(Tracker {
                feed: registration.feed_id(),
                id: registration.id,
                tracks_reads: tracker.has_tracked_steps,
                ignores_own_writes: tracker.ignores_own_writes,
            });
        }

        true
    }
}
