//! The queues of blocked clients. Only the leader knows them.
//!
//! The leader never pops an item for a waiter, whose client may have left. It *wakes* the waiter, and the client's broker
//! repeats the command. Only the first waiter of a queue is woken, and the next one when that has left the queue.

use super::cell::{CollectionId, Kind};
use super::limits::{USER_WAITS_MAX, WAITS_MAX, WAKE_TIMEOUT};
use super::store::RegionStore;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use raftline_proto::time::Monotonic;

/// The id of a feed, and the number that its broker gave to the blocking command.
pub(super) type WaiterId = (u64, u64);

/// The position of a key, and the data that is awaited there.
pub(super) type QueueId = (u64, Demand);

/// A waiter's place in the order of arrival.
type Ticket = u64;

/// The data that a blocking command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Demand {
    Item,
    Member,
    /// A stream's entry. Every reader gets it, so all are woken together.
    Entry,
    /// A stream's entry for the consumer group with this hash.
    GroupEntry(u64),
}

/// All blocked clients of a region.
///
/// Invariant: if a queue's key has data for it, the queue's first waiter is woken.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    tickets: BTreeMap<WaiterId, Ticket>,
    waiting: BTreeMap<Ticket, BlockedClient>,
    queues: BTreeMap<QueueId, BTreeSet<Ticket>>,
    /// The number of tickets in all queues.
    waits: usize,
    /// The same for each user who has any.
    user_waits: BTreeMap<u64, usize>,
    last_ticket: Ticket,
    /// The woken waiters, by the time at which they lose their place.
    woken: BTreeSet<(Monotonic, Ticket)>,
    /// The waiters that must be woken.
    due: BTreeSet<Ticket>,
}

#[derive(Debug)]
struct BlockedClient {
    id: WaiterId,
    user: u64,
    queues: Vec<QueueId>,
    woken_until: Option<Monotonic>,
}

impl Demand {
    pub const fn kind(self) -> Kind {
        match self {
            Self::Item => Kind::List,
            Self::Member => Kind::SortedSet,
            Self::Entry | Self::GroupEntry(_) => Kind::Stream,
        }
    }
}

impl Waiters {
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub fn contains(&self, id: WaiterId) -> bool {
        self.tickets.contains_key(&id)
    }

    /// Returns whether a client may wait for this many keys. The user 0 has no share of its own.
    pub fn has_space(&self, user: u64, waits: usize) -> bool {
        let own_waits = self.user_waits.get(&user).copied().unwrap_or(0);
        self.waits + waits <= WAITS_MAX && (user == 0 || own_waits + waits <= USER_WAITS_MAX)
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        self.woken.first().map(|(deadline, _)| *deadline)
    }

    /// Returns whether clients that came before `id` are about to take all `available` elements of a key.
    pub fn is_reserved(&self, queue: QueueId, id: WaiterId, available: usize) -> bool {
        let Some(tickets) = self.queues.get(&queue) else {
            return false;
        };

        let ahead = match self.tickets.get(&id) {
            Some(ticket) => tickets.range(..ticket).take(available).count(),
            None => tickets.len(),
        };
        let is_advancing = tickets
            .first()
            .is_some_and(|first| self.waiting[first].woken_until.is_some());

        ahead >= available && is_advancing
    }

    /// Adds a waiter whose command found nothing. One that is already waiting keeps its place.
    pub fn block(&mut self, id: WaiterId, user: u64, queues: Vec<QueueId>) {
        if let Some(&ticket) = self.tickets.get(&id) {
            self.end_wake(ticket);
            return;
        }

        self.last_ticket += 1;
        let ticket = self.last_ticket;

        for queue in &queues {
            self.queues.entry(*queue).or_default().insert(ticket);
        }

        self.waits += queues.len();
        *self.user_waits.entry(user).or_default() += queues.len();
        self.tickets.insert(id, ticket);
        self.waiting.insert(
            ticket,
            BlockedClient {
                id,
                user,
                queues,
                woken_until: None,
            },
        );
    }

    /// Removes a waiter, and passes its wake-up on.
    pub fn remove(&mut self, id: WaiterId, store: &RegionStore) {
        let Some(ticket) = self.tickets.remove(&id) else {
            return;
        };

        let was_due = self.due.remove(&ticket);
        let was_woken = self.end_wake(ticket) || was_due;
        let waiter = self
            .waiting
            .remove(&ticket)
            .expect("each ticket has a waiter");
        self.waits -= waiter.queues.len();

        let own_waits = self.user_waits.entry(waiter.user).or_default();
        *own_waits -= waiter.queues.len();
        if *own_waits == 0 {
            self.user_waits.remove(&waiter.user);
        }

        for queue in waiter.queues {
            let tickets = self.queues.entry(queue).or_default();
            tickets.remove(&ticket);

            if tickets.is_empty() {
                self.queues.remove(&queue);
            } else if was_woken && queue.1 != Demand::Entry && may_be_ready(queue, store) {
                self.due.extend(tickets.first());
            }
        }
    }

    pub fn remove_feed(&mut self, feed: u64, store: &RegionStore) {
        while let Some((&id, _)) = self.tickets.range((feed, 0)..=(feed, u64::MAX)).next() {
            self.remove(id, store);
        }
    }

    /// Notes that the key at a position has changed.
    pub fn signal(&mut self, position: u64, store: &RegionStore) {
        let of_key = (position, Demand::Item)..=(position, Demand::GroupEntry(u64::MAX));

        for (queue, tickets) in self.queues.range(of_key) {
            match queue.1 {
                _ if !may_be_ready(*queue, store) => {}
                Demand::Entry => self.due.extend(tickets),
                Demand::Item | Demand::Member | Demand::GroupEntry(_) => {
                    self.due.extend(tickets.first())
                }
            }
        }
    }

    /// Notes that any key may have changed, or moved to another region.
    pub fn signal_all(&mut self) {
        self.due.extend(self.waiting.keys());
    }

    /// Marks the next due waiter as woken. The caller must notify its broker.
    pub fn wake_next(&mut self, now: Monotonic) -> Option<WaiterId> {
        loop {
            let ticket = self.due.pop_first()?;
            let waiter = self.waiting.get_mut(&ticket)?;

            if waiter.woken_until.is_none() {
                let deadline = now + WAKE_TIMEOUT;
                waiter.woken_until = Some(deadline);
                self.woken.insert((deadline, ticket));
                return Some(waiter.id);
            }
        }
    }

    /// Returns a woken waiter that has not repeated its command in time.
    pub fn overdue(&self, now: Monotonic) -> Option<WaiterId> {
        let (deadline, ticket) = self.woken.first()?;
        (*deadline <= now).then(|| self.waiting[ticket].id)
    }

    /// Returns true if the waiter was woken.
    fn end_wake(&mut self, ticket: Ticket) -> bool {
        let deadline = self
            .waiting
            .get_mut(&ticket)
            .and_then(|waiter| waiter.woken_until.take());
        deadline.is_some_and(|deadline| self.woken.remove(&(deadline, ticket)))
    }
}

/// Returns whether a waiter's command could complete. A group's reader also completes, with an error, without its stream.
fn may_be_ready((position, demand): QueueId, store: &RegionStore) -> bool {
    let kind = store
        .key_at(position)
        .and_then(|key| key.info().collection)
        .and_then(CollectionId::kind);
    matches!(demand, Demand::GroupEntry(_)) || kind == Some(demand.kind())
}
