//! Handles the items of a request's list concurrently, so that they share their round trips and fsyncs.

use crate::limits::{LIST_ITEMS_AT_ONCE, LIST_SLOTS};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt as _, StreamExt as _};
use std::collections::HashSet;
use std::hash::{BuildHasher, Hash, RandomState};
use std::iter::Peekable;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The bound on the items that all requests of a broker have in progress. A request's first item needs no slot, so
/// that no request waits for another.
#[derive(Debug)]
pub struct ListSlots {
    free: Semaphore,
    hasher: RandomState,
}

/// The work for one item of a list.
pub struct ListItem<'a, R> {
    /// The hash of the item's subject. A collision only delays the later item.
    subject: u64,
    work: BoxFuture<'a, R>,
}

/// A list in progress. Dropping it cancels the items that have started.
pub struct ListResults<'a, R> {
    slots: &'a ListSlots,
    waiting: Peekable<Box<dyn Iterator<Item = ListItem<'a, R>> + Send + 'a>>,
    running: FuturesOrdered<BoxFuture<'a, Finished<'a, R>>>,
    /// The subjects of the running items.
    subjects: HashSet<u64>,
    running_max: usize,
}

/// An item's result, which holds its slot until the caller takes it.
struct Finished<'a, R> {
    result: R,
    subject: u64,
    _slot: Option<SemaphorePermit<'a>>,
}

impl Default for ListSlots {
    fn default() -> Self {
        Self {
            free: Semaphore::new(LIST_SLOTS),
            hasher: RandomState::new(),
        }
    }
}

impl ListSlots {
    /// Prepares an item. It starts only after the earlier items with an equal `subject`, such as the same partition.
    /// Its result waits for the earlier results, so the memory of a large one must be [reserved](ListItem::then).
    pub fn item<'a, R>(
        &self,
        subject: impl Hash,
        work: impl Future<Output = R> + Send + 'a,
    ) -> ListItem<'a, R> {
        ListItem {
            subject: self.hasher.hash_one(subject),
            work: Box::pin(work),
        }
    }

    /// Starts to run the items, which are taken from the iterator as slots become free.
    pub fn run<'a, R>(
        &'a self,
        items: impl Iterator<Item = ListItem<'a, R>> + Send + 'a,
    ) -> ListResults<'a, R> {
        let items: Box<dyn Iterator<Item = _> + Send> = Box::new(items);
        ListResults {
            slots: self,
            waiting: items.peekable(),
            running: FuturesOrdered::new(),
            subjects: HashSet::new(),
            running_max: LIST_ITEMS_AT_ONCE,
        }
    }
}

impl<'a, R: Send + 'a> ListItem<'a, R> {
    /// Adds a step that runs as soon as the item's work is done.
    #[must_use]
    pub fn then<F>(self, step: impl FnOnce(R) -> F + Send + 'a) -> Self
    where
        F: Future<Output = R> + Send + 'a,
    {
        Self {
            subject: self.subject,
            work: Box::pin(self.work.then(step)),
        }
    }
}

impl<'a, R: Send + 'a> ListResults<'a, R> {
    /// Lowers the number of items that are in progress together.
    #[must_use]
    pub const fn at_most(mut self, count: usize) -> Self {
        self.running_max = count;
        self
    }

    /// Returns the next result, in the order of the items.
    pub async fn next(&mut self) -> Option<R> {
        self.start_items();

        let finished = self.running.next().await?;
        self.subjects.remove(&finished.subject);
        Some(finished.result)
    }

    /// Returns all results, in the order of the items.
    pub async fn collect(mut self) -> Vec<R> {
        let mut results = Vec::new();
        while let Some(result) = self.next().await {
            results.push(result);
        }
        results
    }

    fn start_items(&mut self) {
        while self.running.len() < self.running_max {
            let slot = if self.running.is_empty() {
                None
            } else if let Ok(slot) = self.slots.free.try_acquire() {
                Some(slot)
            } else {
                return;
            };

            let Some(ListItem { subject, work }) = self
                .waiting
                .next_if(|item| self.subjects.insert(item.subject))
            else {
                return;
            };

            self.running.push_back(Box::pin(async move {
                Finished {
                    result: work.await,
                    subject,
                    _slot: slot,
                }
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// Returns items that count their start, and never finish.
    fn endless<'a>(
        slots: &'a ListSlots,
        started: &'a AtomicUsize,
        subjects: impl Iterator<Item = usize> + Send + 'a,
    ) -> impl Iterator<Item = ListItem<'a, ()>> + Send + 'a {
        subjects.map(move |subject| {
            slots.item(subject, async move {
                started.fetch_add(1, Ordering::Relaxed);
                pending().await
            })
        })
    }

    #[test]
    fn an_item_waits_for_an_earlier_one_with_its_subject() {
        let slots = ListSlots::default();
        let started = AtomicUsize::new(0);
        let mut list = slots.run(endless(&slots, &started, [1, 2, 3, 2, 4].into_iter()));

        assert_eq!(list.next().now_or_never(), None);
        assert_eq!(started.load(Ordering::Relaxed), 3);
    }

    #[test]
    fn a_list_keeps_to_its_own_limit() {
        let slots = ListSlots::default();
        let started = AtomicUsize::new(0);
        let mut list = slots.run(endless(&slots, &started, 0..100)).at_most(8);

        assert_eq!(list.next().now_or_never(), None);
        assert_eq!(started.load(Ordering::Relaxed), 8);
    }

    #[test]
    fn lists_share_the_slots_and_each_has_one_item_without() {
        let slots = ListSlots::default();
        let started = AtomicUsize::new(0);
        let count = LIST_SLOTS / LIST_ITEMS_AT_ONCE + 3;

        let mut lists = Vec::new();
        for _ in 0..count {
            let mut list = slots.run(endless(&slots, &started, 0..10 * LIST_ITEMS_AT_ONCE));
            assert_eq!(list.next().now_or_never(), None);
            assert!((1..=LIST_ITEMS_AT_ONCE).contains(&list.running.len()));
            lists.push(list);
        }
        assert_eq!(started.load(Ordering::Relaxed), LIST_SLOTS + count);

        drop(lists);
        assert_eq!(slots.free.available_permits(), LIST_SLOTS);
    }

    #[tokio::test]
    async fn results_keep_the_order_of_their_items() {
        let slots = ListSlots::default();
        let items = (0..1000).map(|number| {
            slots.item(number % 300, async move {
                for _ in 0..number % 7 {
                    tokio::task::yield_now().await;
                }
                number
            })
        });

        let mut list = slots.run(items);
        for number in 0..1000 {
            assert_eq!(list.next().await, Some(number));
        }
        assert_eq!(list.next().await, None);
    }
}
