//! The lock that lets one thread at a time consume an inbox (docs/decisions/0032).
//!
//! No thread sleeps while it holds the lock. The releasing thread names the thread to wake, and then checks the inbox
//! once more. No wake-up is lost: the consumer marks the lock as free, fences and checks the inbox, while a producer
//! queues its value, fences and checks whether the lock is free. Whichever fence comes second sees the other thread's
//! store.

use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::thread::Thread;

/// The lock that lets only one of a shard's threads at a time take events from the shard's queue. The owner of the
/// queue's receiver holds it initially.
#[derive(Debug, Default)]
pub struct InboxLock {
    is_vacant: AtomicBool,
    /// True if a shard's thread has already been woken to process newly queued events, so later senders need not wake
    /// one.
    is_offered: AtomicBool,
    next: Mutex<Option<Thread>>,
}

impl InboxLock {
    /// Wakes a consumer thread if the lock is free. Call this after queueing a value.
    pub fn wake(&self) {
        fence(Ordering::SeqCst);
        if self.is_vacant() && self.is_vacant.swap(false, Ordering::AcqRel) {
            let next = self.next.lock().clone();
            self.is_offered.store(true, Ordering::Release);
            next.iter().for_each(Thread::unpark);
        }
    }

    /// Wakes a consumer thread like `wake`. Inside [`with_batched_wakes`], the wake-up is deferred to the end of the
    /// current poll.
    pub(crate) fn wake_soon(self: &Arc<Self>) {
        DEFERRED_WAKES.with_borrow_mut(|owed| match owed {
            Some(locks) if locks.iter().any(|lock| Arc::ptr_eq(lock, self)) => {}
            Some(locks) => locks.push(Arc::clone(self)),
            None => self.wake(),
        });
    }

    /// Tries to take the lock. A failure means that another thread holds the lock or is being woken to take it. That
    /// thread will see every value that the caller has queued.
    #[must_use]
    pub fn take(&self) -> bool {
        fence(Ordering::SeqCst);
        self.is_vacant.swap(false, Ordering::AcqRel)
            || self.is_offered.swap(false, Ordering::AcqRel)
    }

    /// Releases the lock, and names `next` as the thread to wake for new work. That thread must call
    /// [`InboxLock::take`] whenever it is unparked.
    pub(crate) fn release(&self, next: Thread) {
        *self.next.lock() = Some(next);
        self.is_vacant.store(true, Ordering::Release);
        fence(Ordering::SeqCst);
    }

    pub(crate) fn is_vacant(&self) -> bool {
        self.is_vacant.load(Ordering::Relaxed)
    }
}

/// Wraps a socket's reader so that each shard is woken once for all small messages of one poll. Otherwise the shard
/// would wake at the first message, and process and fsync that message alone.
pub fn with_batched_wakes<F: Future>(reader: F) -> impl Future<Output = F::Output> {
    let mut reader = Box::pin(reader);
    std::future::poll_fn(move |context| {
        let _at_the_end = DeferredWakes {
            outer: DEFERRED_WAKES.replace(Some(Vec::new())),
        };
        reader.as_mut().poll(context)
    })
}

thread_local!(static DEFERRED_WAKES: RefCell<Option<Vec<Arc<InboxLock>>>> = const { RefCell::new(None) });

/// A guard that wakes the shards for which a socket's reader queued messages during one poll, however that poll ends.
struct DeferredWakes {
    outer: Option<Vec<Arc<InboxLock>>>,
}

impl Drop for DeferredWakes {
    fn drop(&mut self) {
        for lock in DEFERRED_WAKES.replace(self.outer.take()).iter().flatten() {
            lock.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Waker};

    #[test]
    fn reader_wakes_each_shard_only_at_the_end_of_its_poll() {
        let locks = [(); 3].map(|()| Arc::new(InboxLock::default()));
        for lock in locks.iter() {
            lock.release(std::thread::current());
        }

        let called = || locks.each_ref().map(|lock| !lock.is_vacant());
        let mut reader = Box::pin(with_batched_wakes(async {
            for shard in [0, 1, 0].iter() {
                locks[*shard].wake_soon();
            }
            assert_eq!(called(), [false; 3]);
            std::future::pending::<()>().await;
        }));
        assert!(
            reader
                .as_mut()
                .poll(&mut Context::from_waker(Waker::noop()))
                .is_pending()
        );
        assert_eq!(called(), [true, true, false]);

        locks[2].wake_soon();
        assert_eq!(called(), [true; 3], "other callers wake at once");
    }
}
