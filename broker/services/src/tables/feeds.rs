//! This broker's end of the feeds through which the leaders of Redis regions wake blocked clients, deliver published
//! messages and invalidate cached keys. One task polls a region for all clients, so a waiting client costs no CPU.

use super::Tables;
use super::mailbox::{ChannelMessage, Letter, Mailbox};
use super::replicas::TableReplicas;
use super::users::UserShares;
use crate::limits::{FEED_IDLE_POLLS, REDIS_REQUEST_BYTES};
use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use prost::Message;
use raftline_proto::ids::GroupId;
use raftline_proto::redis::feed_event::Event;
use raftline_proto::redis::{
    FeedEvents, FeedPoll, FeedUpdate, Invalidation, Publication, SubscriptionChange,
    SubscriptionKind, Waiter,
};
use raftline_proto::resp::reply::{Protocol, ReplyWriter};
use raftline_tables::redis::limits::FEED_POLL_WAIT;
use raftline_tables::redis::{Operation, Outcome, Region};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use tokio::sync::{Notify, SetOnce};
use tokio_util::sync::CancellationToken;

/// The open feeds, by region.
#[derive(Default)]
pub(super) struct FeedSet {
    open: Mutex<HashMap<GroupId, Arc<RegionFeed>>>,
    /// The memory of all unread messages.
    pub(super) backlog_bytes: Arc<AtomicUsize>,
}

/// The feed from one region's current leader.
pub struct RegionFeed {
    /// Cancelled when the feed ends. Events may then have been lost.
    pub ended: CancellationToken,
    pub group: GroupId,
    id: SetOnce<u64>,
    clients: Mutex<FeedClients>,
    /// Notified when there is something to report to the leader.
    changed: Notify,
    set: Arc<FeedSet>,
    regions: Arc<TableReplicas<Region>>,
}

#[derive(Default)]
struct FeedClients {
    waiters: HashMap<u64, Arc<Notify>>,
    trackers: HashMap<u64, Arc<Mailbox>>,
    /// The last id of a waiter or tracker.
    last_id: u64,
    /// The waiters and trackers that the leader must forget.
    departed_waiters: Vec<u64>,
    /// The mailbox of each subscription, by the channel or pattern and the mailbox's address in memory.
    subscribers: BTreeMap<(SubscriptionKind, Bytes, usize), Arc<Mailbox>>,
    unsent: VecDeque<(Arc<Mailbox>, SubscriptionChange)>,
    /// The changes that the leader has not confirmed, each with the number of its update.
    sent: VecDeque<(u64, Arc<Mailbox>, SubscriptionChange)>,
}

/// A blocking command's registration. Dropping it gives up its place in the leader's queues.
pub struct BlockedCommand {
    pub feed: Arc<RegionFeed>,
    pub waiter: Waiter,
    /// Whether the leader may have the waiter in a queue.
    pub is_queued: bool,
    wake: Arc<Notify>,
}

/// A tracker's registration. Dropping it makes the leader forget the tracker's keys.
pub(super) struct TrackerRegistration {
    pub id: u64,
    feed: Arc<RegionFeed>,
}

impl Tables {
    /// Returns a region's feed, and opens it if necessary. Returns `None` if the region has no leader.
    pub async fn feed(&self, group: GroupId) -> Option<Arc<RegionFeed>> {
        let open = || {
            let feed = Arc::new(RegionFeed {
                ended: self.stop.child_token(),
                group,
                id: SetOnce::new(),
                clients: Mutex::default(),
                changed: Notify::new(),
                set: Arc::clone(&self.feeds),
                regions: Arc::clone(&self.regions),
            });

            tokio::spawn(Arc::clone(&feed).run().boxed());
            feed
        };

        let feed = Arc::clone(self.feeds.open.lock().entry(group).or_insert_with(open));
        feed.ended.run_until_cancelled(feed.id.wait()).await?;
        Some(feed)
    }
}

impl RegionFeed {
    pub fn add_waiter(self: Arc<Self>) -> BlockedCommand {
        let wake = Arc::new(Notify::new());

        let mut clients = self.clients.lock();
        clients.last_id += 1;
        let id = clients.last_id;
        clients.waiters.insert(id, Arc::clone(&wake));
        drop(clients);

        let waiter = Waiter {
            feed: self.id(),
            id,
        };
        BlockedCommand {
            feed: self,
            waiter,
            is_queued: true,
            wake,
        }
    }

    /// Registers a mailbox for invalidations. It is closed when the feed ends.
    pub(super) fn add_tracker(self: Arc<Self>, mailbox: &Arc<Mailbox>) -> TrackerRegistration {
        let mut clients = self.clients.lock();
        clients.last_id += 1;
        let id = clients.last_id;
        clients.trackers.insert(id, Arc::clone(mailbox));
        drop(clients);

        // The feed's task may already have closed the other trackers.
        if self.ended.is_cancelled() {
            mailbox.close();
        }

        TrackerRegistration { id, feed: self }
    }

    /// Creates a subscriber's queue, which cancels `closing` if it overflows.
    pub fn mailbox(
        &self,
        closing: CancellationToken,
        user: Option<Arc<UserShares>>,
    ) -> Arc<Mailbox> {
        let total_bytes = Arc::clone(&self.set.backlog_bytes);
        Arc::new(Mailbox::new(closing, total_bytes, user))
    }

    /// Adds subscriptions that a mailbox lacks, or removes some that it has. The mailbox gets a confirmation, after the
    /// messages that were published before the change.
    pub fn change_subscriptions(&self, mailbox: &Arc<Mailbox>, change: SubscriptionChange) {
        self.clients
            .lock()
            .unsent
            .push_back((Arc::clone(mailbox), change));
        self.changed.notify_one();
    }

    fn id(&self) -> u64 {
        self.id.get().copied().unwrap_or(0)
    }

    async fn run(self: Arc<Self>) {
        tokio::select! {
            _ = Box::pin(self.receive_events()) => {}
            _ = Box::pin(self.send_updates()) => {}
            () = self.ended.cancelled() => {}
        }

        self.set
            .open
            .lock()
            .retain(|_, feed| !Arc::ptr_eq(feed, &self));
        self.ended.cancel();

        // A tracker's connection may be waiting for a command, while its client still reads from the cache.
        let trackers = std::mem::take(&mut self.clients.lock().trackers);
        for mailbox in trackers.into_values() {
            mailbox.close();
        }
    }

    /// Returns `None` if the feed has ended.
    async fn ask(&self, operation: Operation) -> Option<FeedEvents> {
        match self
            .regions
            .ask(self.group, operation, None, FEED_POLL_WAIT)
            .await
        {
            Ok(Outcome::Events(events)) if events.feed != 0 => Some(events),
            _ => None,
        }
    }

    async fn receive_events(self: &Arc<Self>) -> Option<()> {
        let mut poll = FeedPoll::default();
        poll.feed = self.ask(Operation::Poll(poll)).await?.feed;
        self.id.set(poll.feed).ok()?;

        let mut idle_polls = 0;
        loop {
            for event in self.ask(Operation::Poll(poll)).await?.events {
                poll.received += 1;
                self.dispatch(event.event?);
                tokio::task::consume_budget().await;
            }

            // The set and this task have one reference each. The lock keeps new clients away.
            let mut open = self.set.open.lock();
            idle_polls = if Arc::strong_count(self) > 2 {
                0
            } else {
                idle_polls + 1
            };

            if idle_polls >= FEED_IDLE_POLLS {
                open.remove(&self.group);
                return None;
            }
        }
    }

    async fn send_updates(&self) -> Option<()> {
        let mut number = 1;

        loop {
            let update = self.clients.lock().take_update(self.id(), number);

            if update.departed_waiters.is_empty() && update.changes.is_empty() {
                self.changed.notified().await;
            } else {
                self.ask(Operation::Update(update)).await?;
                number += 1;
            }
        }
    }

    fn dispatch(&self, event: Event) {
        let mut clients = self.clients.lock();

        match event {
            Event::Publication(publication) => {
                clients.deliver(publication, &self.set.backlog_bytes)
            }
            Event::Invalidation(Invalidation { tracker, key }) => {
                if let Some(mailbox) = clients.trackers.get(&tracker) {
                    push_invalidation(mailbox, key, &self.set.backlog_bytes);
                } else {
                    // The tracker's last request has arrived after its departure.
                    clients.departed_waiters.push(tracker);
                    self.changed.notify_one();
                }
            }
            Event::Updated(number) => clients.confirm(number),
            Event::Wake(id) => match clients.waiters.get(&id) {
                Some(wake) => wake.notify_one(),
                None => {
                    clients.departed_waiters.push(id);
                    self.changed.notify_one();
                }
            },
        }
    }
}

impl FeedClients {
    fn take_update(&mut self, feed: u64, number: u64) -> FeedUpdate {
        let mut changes = Vec::new();
        let mut bytes = 0;

        while bytes < REDIS_REQUEST_BYTES
            && let Some((mailbox, change)) = self.unsent.pop_front()
        {
            bytes += change.encoded_len();
            changes.push(change.clone());
            self.sent.push_back((number, mailbox, change));
        }

        let departed_waiters = std::mem::take(&mut self.departed_waiters);
        FeedUpdate {
            feed,
            number,
            departed_waiters,
            changes,
        }
    }

    fn confirm(&mut self, update: u64) {
        while let Some((_, mailbox, change)) =
            self.sent.pop_front_if(|(number, ..)| *number <= update)
        {
            let address = Arc::as_ptr(&mailbox).addr();

            for name in &change.names {
                let key = (change.kind(), name.clone(), address);
                if change.is_added {
                    self.subscribers.insert(key, Arc::clone(&mailbox));
                } else {
                    self.subscribers.remove(&key);
                }
            }

            mailbox.push(Letter::Confirmation);
        }
    }

    fn deliver(&self, publication: Publication, backlog_bytes: &Arc<AtomicUsize>) {
        let kind = publication.kind();
        let Publication {
            channel,
            payload,
            patterns,
            ..
        } = publication;
        let message = Arc::new(ChannelMessage::new(
            kind,
            channel.clone(),
            payload,
            Arc::clone(backlog_bytes),
        ));

        let patterns = patterns
            .into_iter()
            .map(|pattern| (SubscriptionKind::Pattern, pattern));
        let mut by_user = BTreeMap::<u64, Arc<ChannelMessage>>::new();

        for (kind, name) in [(kind, channel)].into_iter().chain(patterns) {
            let subscriptions = (kind, name.clone(), 0)..=(kind, name, usize::MAX);

            for ((_, name, _), mailbox) in self.subscribers.range(subscriptions) {
                let counted = match &mailbox.user {
                    Some(user) => {
                        let counted = by_user
                            .entry(user.id)
                            .or_insert_with(|| message.for_user(user));
                        Arc::clone(counted)
                    }
                    None => Arc::clone(&message),
                };

                let pattern = (kind == SubscriptionKind::Pattern).then(|| name.clone());
                mailbox.push(Letter::Message(counted, pattern));
            }
        }
    }
}

impl BlockedCommand {
    /// Waits until the command should be repeated.
    pub async fn woken(&self) {
        self.feed
            .ended
            .run_until_cancelled(self.wake.notified())
            .await;
    }
}

impl Drop for BlockedCommand {
    fn drop(&mut self) {
        let mut clients = self.feed.clients.lock();
        clients.waiters.remove(&self.waiter.id);

        if self.is_queued {
            clients.departed_waiters.push(self.waiter.id);
            self.feed.changed.notify_one();
        }
    }
}

impl TrackerRegistration {
    pub fn feed_id(&self) -> u64 {
        self.feed.id()
    }
}

impl Drop for TrackerRegistration {
    fn drop(&mut self) {
        let mut clients = self.feed.clients.lock();
        clients.trackers.remove(&self.id);
        clients.departed_waiters.push(self.id);
        self.feed.changed.notify_one();
    }
}

/// Queues the push that invalidates a key, or all keys for `None`.
fn push_invalidation(mailbox: &Mailbox, key: Option<Bytes>, backlog_bytes: &Arc<AtomicUsize>) {
    let mut push = ReplyWriter::new(Protocol::Resp3);
    push.push(2);
    push.bulk("invalidate");
    match key {
        Some(key) => push.strings([key].into_iter()),
        None => push.null(),
    }

    let mut message = Arc::new(ChannelMessage::new(
        SubscriptionKind::Channel,
        Bytes::new(),
        push.into_bytes().into(),
        Arc::clone(backlog_bytes),
    ));
    if let Some(user) = &mailbox.user {
        message = message.for_user(user);
    }

    mailbox.push(Letter::Message(message, None));
}
