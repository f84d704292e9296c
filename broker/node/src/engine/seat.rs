//! The right to take from an inbox, which one thread has at a time (docs/decisions/0032).
//!
//! Nobody sleeps in the seat. Who leaves it names the thread that is to be woken, and looks into the inbox once more. No wake-up is lost:
//! the consumer stores "vacant", fences and looks; a producer publishes, fences and reads "vacant". Whichever fence comes second sees the other's store.

use parking_lot::Mutex;
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering, fence};
use std::thread::Thread;

/// It begins taken, by whoever has the inbox's receiver.
#[derive(Debug, Default)]
pub struct Seat {
    is_vacant: AtomicBool,
    /// A thread has been woken for it: later producers need not wake one again.
    is_offered: AtomicBool,
    next: Mutex<Option<Thread>>,
}

impl Seat {
    /// Something was published: wakes a thread if nobody has the seat.
    pub fn call(&self) {
        fence(Ordering::SeqCst);
        if self.is_vacant() && self.is_vacant.swap(false, Ordering::AcqRel) {
            let next = self.next.lock().clone();
            self.is_offered.store(true, Ordering::Release);
            next.iter().for_each(Thread::unpark);
        }
    }

    /// The same, but within [`calling_once`] not before that has published all it has.
    pub(super) fn call_soon(self: &Arc<Self>) {
        OWED.with_borrow_mut(|owed| match owed {
            Some(seats) if seats.iter().any(|seat| Arc::ptr_eq(seat, self)) => {}
            Some(seats) => seats.push(Arc::clone(self)),
            None => self.call(),
        });
    }

    /// Takes the seat. If that fails, another thread has it or is being woken for it, and will see what this one has published.
    #[must_use]
    pub fn take(&self) -> bool {
        fence(Ordering::SeqCst);
        self.is_vacant.swap(false, Ordering::AcqRel) || self.is_offered.swap(false, Ordering::AcqRel)
    }

    /// Gives it up. `next` must try to [`Seat::take`] it whenever it is unparked.
    pub(super) fn leave(&self, next: Thread) {
        *self.next.lock() = Some(next);
        self.is_vacant.store(true, Ordering::Release);
        fence(Ordering::SeqCst);
    }

    pub(super) fn is_vacant(&self) -> bool {
        self.is_vacant.load(Ordering::Relaxed)
    }
}

/// Runs the reader of a socket, which wakes each shard once for all small messages that one poll has found. A shard that was woken for the first
/// would take a turn, and begin a sync, for that alone.
pub(crate) fn calling_once<F: Future>(reader: F) -> impl Future<Output = F::Output> {
    let mut reader = Box::pin(reader);
    std::future::poll_fn(move |context| {
        let _at_the_end = OwedCalls { outer: OWED.replace(Some(Vec::new())) };
        reader.as_mut().poll(context)
    })
}

thread_local!(static OWED: RefCell<Option<Vec<Arc<Seat>>>> = const { RefCell::new(None) });

/// Makes the calls, however a poll ends.
struct OwedCalls {
    outer: Option<Vec<Arc<Seat>>>,
}

impl Drop for OwedCalls {
    fn drop(&mut self) {
        OWED.replace(self.outer.take()).iter().flatten().for_each(|seat| seat.call());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Waker};

    #[test]
    fn a_reader_calls_each_shard_when_it_has_to_wait_and_not_before() {
        let seats = [(); 3].map(|()| Arc::new(Seat::default()));
        seats.iter().for_each(|seat| seat.leave(std::thread::current()));
        let called = || seats.each_ref().map(|seat| !seat.is_vacant());
        let mut reader = Box::pin(calling_once(async {
            [0, 1, 0].iter().for_each(|shard| seats[*shard].call_soon());
            assert_eq!(called(), [false; 3]);
            std::future::pending::<()>().await;
        }));
        assert!(reader.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(called(), [true, true, false]);
        seats[2].call_soon();
        assert_eq!(called(), [true; 3], "anybody else calls at once");
    }
}
