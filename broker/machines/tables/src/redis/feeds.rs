//! Notifies brokers of published messages, of blocked clients that can continue, and of changes to cached keys.
//!
//! A broker opens one *feed* at a region's leader for all its clients, and polls it. Feeds are not logged. When a feed
//! ends, for example with the leadership, its broker disconnects the subscribers and the trackers, and repeats the
//! blocking commands.

use super::cell::Kind;
use super::commands::count_receivers;
use super::commands::streams::wakes_readers;
use super::database::ChangeSet;
use super::limits::{
    EVENT_OVERHEAD_BYTES, FEED_BYTES_MAX, FEED_POLL_WAIT, FEED_TIMEOUT, FEEDS_MAX,
    NOTIFICATIONS_WORK, REQUEST_OUTPUT_BYTES,
};
use super::notifications::KeyEvent;
use super::store::RegionStore;
use super::trackers::Trackers;
use super::waiters::Waiters;
use super::{Outcome, RegionAnswer, RegionOutputs};
use crate::tables::TableError;
use crate::tables::work::WorkMeter;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use bytes::Bytes;
use raftline_collections::CollectOrdered;
use raftline_machines::machine::{Abort, Output};
use raftline_proto::redis::feed_event::Event;
use raftline_proto::redis::{
    FeedEvent, FeedEvents, FeedPoll, FeedUpdate, Invalidation, Publication, SubscriptionChange,
    SubscriptionKind,
};
use raftline_proto::time::Monotonic;
use raftline_shard::topic_configs::notifications::NotificationFlags;
use raftline_shard::types::RequestId;

/// The number of subscribers of each channel or pattern. The brokers limit its size.
pub(super) type SubscriberCounts = BTreeMap<Bytes, usize>;

/// The feeds of one leadership, by id.
#[derive(Debug, Default)]
pub(super) struct Feeds {
    pub waiters: Waiters,
    pub trackers: Trackers,
    open: BTreeMap<u64, OpenFeed>,
    last_id: u64,
}

#[derive(Debug)]
struct OpenFeed {
    /// Indexed by [`SubscriptionKind`].
    subscribers: [SubscriberCounts; 3],
    last_update: u64,
    /// The events that wait for a commit, each with the number of its change set.
    held: VecDeque<(u64, Event)>,
    /// The events that the broker has not acknowledged.
    ready: VecDeque<Event>,
    acknowledged: u64,
    /// The size of `held` and `ready`.
    bytes: usize,
    poll: Option<RequestId>,
    polled_at: Monotonic,
    /// Whether a wake-up has timed out since the last poll. The broker may be dead, so its waiters delay no others.
    is_stalled: bool,
    /// Whether keyspace notifications were dropped, so that the feed must end.
    has_lost_events: bool,
}

impl Feeds {
    /// Creates an empty set whose ids count from a random number, so that they differ from other leaders'.
    pub fn new(random: u64, trackers: Trackers) -> Self {
        Self {
            trackers,
            last_id: random / 2,
            ..Self::default()
        }
    }

    pub fn contains(&self, feed: u64) -> bool {
        self.open.contains_key(&feed)
    }

    /// Returns each feed's id and subscribers.
    pub fn subscribers(&self) -> impl Iterator<Item = (u64, &[SubscriberCounts; 3])> {
        self.open.iter().map(|(id, feed)| (*id, &feed.subscribers))
    }

    /// Returns each feed's subscribers of one kind.
    pub fn subscribers_of(
        &self,
        kind: SubscriptionKind,
    ) -> impl Iterator<Item = &SubscriberCounts> {
        self.open
            .values()
            .map(move |feed| &feed.subscribers[kind as usize])
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        self.open
            .values()
            .map(OpenFeed::deadline)
            .chain(self.waiters.deadline())
            .min()
    }

    /// Opens a feed, or keeps a poll for [`Feeds::deliver`].
    pub fn poll(
        &mut self,
        now: Monotonic,
        request: RequestId,
        poll: &FeedPoll,
        outputs: &mut RegionOutputs,
    ) {
        let answer = match self.open.get_mut(&poll.feed) {
            None if poll.feed == 0 => self.open_feed(now),
            None => no_events(0),
            // A later poll has overtaken this one.
            Some(feed) if poll.received < feed.acknowledged => Err(TableError::Unavailable),
            Some(feed) => {
                feed.acknowledge(poll.received);
                feed.polled_at = now;
                feed.is_stalled = false;

                if let Some(request) = feed.poll.replace(request) {
                    outputs.push(Output::Respond {
                        request,
                        answer: no_events(poll.feed),
                    });
                }
                return;
            }
        };

        outputs.push(Output::Respond { request, answer });
    }

    pub fn update(&mut self, update: &FeedUpdate, store: &RegionStore) -> RegionAnswer {
        let Some(feed) = self.open.get_mut(&update.feed) else {
            return no_events(0);
        };

        if update.number <= feed.last_update {
            return no_events(update.feed);
        }
        feed.last_update = update.number;

        for id in &update.departed_waiters {
            self.waiters.remove((update.feed, *id), store);
            self.trackers.remove((update.feed, *id));
        }

        for change in &update.changes {
            feed.change_subscribers(change);
        }
        if !update.changes.is_empty() {
            feed.hold(0, Event::Updated(update.number));
        }

        no_events(update.feed)
    }

    /// Queues a message, which is delivered when the change set with this number has committed.
    pub fn publish(&mut self, feed: u64, change_set: u64, publication: Publication) {
        if let Some(feed) = self.open.get_mut(&feed) {
            feed.hold(change_set, Event::Publication(publication));
        }
    }

    /// Queues keyspace notifications, which are delivered when the change set with this number has committed.
    pub fn notify(&mut self, change_set: u64, events: &[KeyEvent], flags: NotificationFlags) {
        for feed in self.open.values_mut() {
            if feed.subscribers.iter().any(|names| !names.is_empty()) {
                feed.notify(change_set, events, flags);
            }
        }
    }

    /// Queues the due invalidations, which are delivered when the change set with this number has committed.
    pub fn hold_invalidations(&mut self, change_set: u64) {
        for ((feed, tracker), key) in self.trackers.take_due() {
            if let Some(feed) = self.open.get_mut(&feed) {
                let invalidation = Invalidation { tracker, key };
                feed.hold(change_set, Event::Invalidation(invalidation));
            }
        }
    }

    /// Finds the trackers and the waiters that planned changes concern. The waiters need not wait for the commit,
    /// because their replies will.
    pub fn note_changes(&mut self, set: &mut ChangeSet, store: &RegionStore) {
        if set.affects_all_keys {
            self.trackers.invalidate_all();
        } else {
            self.trackers.invalidate(set.take_unreported(), None);
        }

        if self.waiters.is_empty() {
            return;
        }

        if set.affects_all_keys {
            self.waiters.signal_all();
            return;
        }

        let positions: BTreeSet<u64> = set
            .changes
            .iter()
            .filter(|change| {
                change.collection.kind() != Some(Kind::Stream) || wakes_readers(change)
            })
            .filter_map(|change| change.key().map(|key| key.position))
            .collect_set();

        for position in positions {
            self.waiters.signal(position, store);
        }
    }

    /// Sends the events that are due, given the number of the last committed change set, and handles timeouts.
    pub fn deliver(
        &mut self,
        now: Monotonic,
        committed: u64,
        store: &RegionStore,
        outputs: &mut RegionOutputs,
    ) {
        if self.open.is_empty() {
            return;
        }

        let has_failed = |feed: &OpenFeed| {
            feed.has_lost_events
                || feed.bytes > FEED_BYTES_MAX
                || (feed.poll.is_none() && feed.deadline() <= now)
        };
        self.end_feeds(has_failed, store, outputs);
        self.wake_waiters(now, store);

        for (id, feed) in &mut self.open {
            while let Some((_, event)) = feed
                .held
                .pop_front_if(|(change_set, _)| *change_set <= committed)
            {
                feed.ready.push_back(event);
            }

            feed.answer_poll(*id, now, outputs);
        }
    }

    /// Handles the loss of all planned changes.
    pub fn abort(&mut self, abort: Abort, store: &RegionStore, outputs: &mut RegionOutputs) {
        // The changes may still commit, and subscribers must not miss their messages silently.
        if abort == Abort::Unknown {
            self.end_feeds(|feed| !feed.held.is_empty(), store, outputs);
        }

        for feed in self.open.values_mut() {
            for (change_set, event) in core::mem::take(&mut feed.held) {
                match event {
                    Event::Publication(_) => feed.bytes -= event_bytes(&event),
                    // An invalidation must arrive although its write was lost, because its key is no longer tracked.
                    Event::Invalidation(_) | Event::Wake(_) | Event::Updated(_) => {
                        feed.held.push_back((change_set, event))
                    }
                }
            }
        }

        self.waiters.signal_all();
    }

    /// Ends all feeds.
    pub fn close(&mut self, store: &RegionStore, outputs: &mut RegionOutputs) {
        self.waiters = Waiters::default();
        self.end_feeds(|_| true, store, outputs);
    }

    fn open_feed(&mut self, now: Monotonic) -> RegionAnswer {
        if self.open.len() >= FEEDS_MAX {
            return Err(TableError::Unavailable);
        }

        let feed = OpenFeed {
            subscribers: Default::default(),
            last_update: 0,
            held: VecDeque::new(),
            ready: VecDeque::new(),
            acknowledged: 0,
            bytes: 0,
            poll: None,
            polled_at: now,
            is_stalled: false,
            has_lost_events: false,
        };

        self.last_id += 1;
        self.open.insert(self.last_id, feed);
        no_events(self.last_id)
    }

    fn end_feeds(
        &mut self,
        must_end: impl Fn(&OpenFeed) -> bool,
        store: &RegionStore,
        outputs: &mut RegionOutputs,
    ) {
        for (id, feed) in self.open.extract_if(.., |_, feed| must_end(feed)) {
            self.waiters.remove_feed(id, store);
            self.trackers.remove_feed(id);

            if let Some(request) = feed.poll {
                outputs.push(Output::Respond {
                    request,
                    answer: no_events(0),
                });
            }
        }
    }

    fn wake_waiters(&mut self, now: Monotonic, store: &RegionStore) {
        while let Some(waiter) = self.waiters.overdue(now) {
            self.waiters.remove(waiter, store);

            if let Some(feed) = self.open.get_mut(&waiter.0) {
                feed.is_stalled = feed.poll.is_none();
            }
        }

        while let Some(waiter) = self.waiters.wake_next(now) {
            let feed = self
                .open
                .get_mut(&waiter.0)
                .expect("waiters end with their feed");
            feed.bytes += EVENT_OVERHEAD_BYTES;
            feed.ready.push_back(Event::Wake(waiter.1));

            if feed.is_stalled {
                self.waiters.remove(waiter, store);
            }
        }
    }
}

impl OpenFeed {
    fn deadline(&self) -> Monotonic {
        match self.poll {
            Some(_) => self.polled_at + FEED_POLL_WAIT,
            None => self.polled_at + FEED_TIMEOUT,
        }
    }

    fn hold(&mut self, change_set: u64, event: Event) {
        self.bytes += event_bytes(&event);
        self.held.push_back((change_set, event));
    }

    fn notify(&mut self, change_set: u64, events: &[KeyEvent], flags: NotificationFlags) {
        let mut work = WorkMeter::default();
        work.limit_to(NOTIFICATIONS_WORK);

        for mut message in events.iter().flat_map(|event| event.messages(flags)) {
            match count_receivers(&self.subscribers, &mut message, &work) {
                Ok(0) => {}
                Ok(_) if self.bytes <= FEED_BYTES_MAX => {
                    self.hold(change_set, Event::Publication(message));
                }
                Ok(_) | Err(_) => {
                    self.has_lost_events = true;
                    return;
                }
            }
        }
    }

    fn acknowledge(&mut self, received: u64) {
        while self.acknowledged < received
            && let Some(event) = self.ready.pop_front()
        {
            self.acknowledged += 1;
            self.bytes -= event_bytes(&event);
        }
    }

    fn change_subscribers(&mut self, change: &SubscriptionChange) {
        let counts = &mut self.subscribers[change.kind() as usize];

        for name in &change.names {
            // On the subscriber's own broker, this shares the memory that the subscription has reserved.
            let count = counts.entry(name.clone()).or_default();

            if change.is_added {
                *count += 1;
            } else if *count > 1 {
                *count -= 1;
            } else {
                counts.remove(name);
            }
        }
    }

    fn answer_poll(&mut self, id: u64, now: Monotonic, outputs: &mut RegionOutputs) {
        let is_due = !self.ready.is_empty() || self.deadline() <= now;
        let Some(request) = self.poll.take_if(|_| is_due) else {
            return;
        };

        // A deposed leader has no events, so this check is how its subscribers learn of the new one.
        if self.ready.is_empty() {
            outputs.push(Output::RespondIfLeader {
                request,
                answer: no_events(id),
            });
            return;
        }

        let mut events = Vec::new();
        let mut bytes = 0;
        for event in &self.ready {
            events.push(FeedEvent {
                event: Some(event.clone()),
            });

            bytes += event_bytes(event);
            if bytes >= REQUEST_OUTPUT_BYTES {
                break;
            }
        }

        let answer = Ok(Outcome::Events(FeedEvents { feed: id, events }));
        outputs.push(Output::Respond { request, answer });
    }
}

/// Estimates the memory of a message.
pub(super) fn publication_bytes(publication: &Publication) -> usize {
    let patterns: usize = publication
        .patterns
        .iter()
        .map(|pattern| pattern.len() + EVENT_OVERHEAD_BYTES)
        .sum();
    EVENT_OVERHEAD_BYTES + publication.channel.len() + publication.payload.len() + patterns
}

fn event_bytes(event: &Event) -> usize {
    match event {
        Event::Publication(publication) => publication_bytes(publication),
        Event::Invalidation(Invalidation { key, .. }) => {
            EVENT_OVERHEAD_BYTES + key.as_ref().map_or(0, Bytes::len)
        }
        Event::Wake(_) | Event::Updated(_) => EVENT_OVERHEAD_BYTES,
    }
}

const fn no_events(feed: u64) -> RegionAnswer {
    Ok(Outcome::Events(FeedEvents {
        feed,
        events: Vec::new(),
    }))
}
