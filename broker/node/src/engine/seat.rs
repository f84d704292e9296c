//! The right to take from an inbox, which one thread has at a time (docs/decisions/0032).
//!
//! Nobody sleeps in the seat. Who leaves it names the thread that is to be woken, and looks into the inbox once more. No wake-up is lost:
//! the consumer stores "vacant", fences and looks; a producer publishes, fences and reads "vacant". Whichever fence comes second sees the other's store.

use parking_lot::Mutex;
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
