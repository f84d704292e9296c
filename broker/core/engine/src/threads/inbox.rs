//! A shard's inbox: a bounded ring buffer with many producers and one consumer at a time.
//!
//! [`Sender::push`] uses the ring and fails when the ring's permits are used up, which gives the APIs backpressure.
//! [`Sender::notify`] is for the few messages that must never be lost, such as a finished fsync, a broken connection or
//! a new image. These are bounded by their nature: a few sync rounds per shard, one connection change per peer, and so on.
//!
//! The ring is the disruptor crate's multi-producer ring, read through its `EventPoller`. This module avoids three
//! pitfalls:
//!
//! - *A full ring makes `publish` spin.* Only `try_publish` is used, and only with a permit. There are fewer permits
//!   than slots, and a permit is returned after its slot, so a permit always finds a slot.
//! - *A slot keeps its value after it is read,* along with all memory that the value owns. Each slot is therefore a
//!   mutex around an option, and values are moved out. The lock is never contended, because the ring gives a slot to
//!   one side at a time.
//! - *A parked consumer can miss a wake-up.* See [`InboxLock`].

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering, fence};
use std::thread::Thread;
use std::time::Duration;

use disruptor::{
    BusySpin, EventPoller, MultiProducer, MultiProducerBarrier, Producer, SingleConsumerBarrier,
};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits;
use crate::threads::inbox_lock::InboxLock;

/// The capacity limits of an inbox.
#[derive(Clone, Copy, Debug)]
pub struct InboxBounds {
    /// The ring's size: a power of two, at least 64.
    pub slots: usize,
    /// The maximum number of queued values. Invariant: less than `slots`.
    pub queued_max: usize,
    /// The queue length at which clients are rejected. Invariant: at most `queued_max`.
    pub queued_by_clients_max: usize,
    /// The number of queued batches and peer messages at which further batches from producers are rejected. At least 1.
    pub backlog_max: usize,
    /// The maximum of queued payload bytes.
    pub bytes_max: usize,
}

impl Default for InboxBounds {
    fn default() -> Self {
        Self {
            slots: limits::INBOX_SLOTS,
            queued_max: limits::INBOX_QUEUED_MAX,
            queued_by_clients_max: limits::INBOX_QUEUED_BY_CLIENTS_MAX,
            backlog_max: limits::INBOX_BACKLOG_MAX,
            bytes_max: limits::INBOX_BYTES_MAX,
        }
    }
}

/// The source of a queued value. Each source has its own limit on how full the inbox may be for a value to be accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// A batch from a producer. It is not queued while the shard already has `backlog_max` batches and peer messages to
    /// process.
    Producer,
    /// A client request other than a produce. As the inbox fills up, it rejects these requests before it rejects
    /// messages from other brokers.
    Client,
    /// A peer's message.
    Peer,
    /// This many messages of a peer, which arrived together.
    Frame(usize),
    /// A frame of this many appends, which need no answer before their fsync.
    Appends(usize),
    /// An event from this broker itself, such as the end of a fetch's wait. It has the same limit as a peer's message.
    Notice,
}

impl Class {
    /// Returns how much a value of this class counts toward `backlog_max`, the limit at which producers must wait.
    /// Fetches do not count, because a consumer of many partitions could otherwise keep producers waiting
    /// forever.
    fn backlog(self) -> usize {
        match self {
            Self::Producer | Self::Peer => 1,
            Self::Frame(messages) | Self::Appends(messages) => messages,
            Self::Client | Self::Notice => 0,
        }
    }
}

/// Creates an inbox for values `T` and completions `N`.
///
/// # Panics
/// Panics if the bounds violate their invariants.
#[must_use]
pub fn inbox<T: Send + 'static, N: Send + 'static>(
    bounds: InboxBounds,
) -> (Sender<T, N>, Receiver<T, N>) {
    assert!(
        bounds.queued_max < bounds.slots,
        "there must be fewer permits than slots"
    );
    assert!(bounds.queued_by_clients_max <= bounds.queued_max);

    // The wait strategy applies only to the crate's managed threads. A poller never waits.
    let builder = disruptor::build_multi_producer(bounds.slots, || Mutex::new(None), BusySpin);
    let (poller, builder) = builder.new_event_poller();
    let shared = Arc::new(InboxState {
        bounds,
        queued: AtomicUsize::new(0),
        backlog: AtomicUsize::new(0),
        bytes: AtomicUsize::new(0),
        closed: AtomicBool::new(false),
        defers_appends: AtomicBool::new(false),
        consumer_lock: Arc::default(),
        completions: Mutex::new(Vec::new()),
        has_completions: AtomicBool::new(false),
        room: Notify::new(),
        first_producer: tokio::sync::Mutex::default(),
        waiting_for_room: AtomicUsize::new(0),
        wakes: AtomicUsize::new(0),
    });

    let sender = Sender {
        producer: Mutex::new(builder.build()),
        shared: Arc::clone(&shared),
    };
    (sender, Receiver { poller, shared })
}

/// The sending end of an inbox. Clones publish in parallel, while threads that share one clone contend for its lock.
pub struct Sender<T, N> {
    producer: Mutex<MultiProducer<Slot<T>, SingleConsumerBarrier>>,
    shared: Arc<InboxState<N>>,
}

impl<T, N> Clone for Sender<T, N> {
    fn clone(&self) -> Self {
        Self {
            producer: Mutex::new(self.producer.lock().clone()),
            shared: Arc::clone(&self.shared),
        }
    }
}

impl<T: Send + 'static, N: Send + 'static> Sender<T, N> {
    /// Queues a value with `bytes` of payload, and wakes the consumer if it is parked.
    ///
    /// # Errors
    /// Returns the value if the inbox is full for this class, or the receiver was dropped.
    pub fn push(&self, value: T, bytes: usize, class: Class) -> Result<(), T> {
        if !self.shared.take_permit(bytes, class) {
            return Err(value);
        }

        let mut value = Some((value, bytes, class));
        let published = self
            .producer
            .lock()
            .try_publish(|slot| *slot.get_mut() = value.take());
        if published.is_err() {
            self.shared.give_back(1, class.backlog(), bytes);
        }

        if let Some((value, ..)) = value {
            return Err(value);
        }

        if self.shared.bytes.load(Ordering::Relaxed) > limits::DEFERRED_WAKE_BYTES_MAX {
            self.shared.consumer_lock.wake();
        } else if !self.shared.is_deferred(class) {
            self.shared.consumer_lock.wake_soon();
        }
        Ok(())
    }

    /// Queues a value as soon as there is space. This gives backpressure to senders that can wait, such as a peer's
    /// connection.
    ///
    /// # Errors
    /// Returns the value if the receiver was dropped.
    pub async fn push_when_room(&self, value: T, bytes: usize, class: Class) -> Result<(), T> {
        let Err(mut value) = self.push(value, bytes, class) else {
            return Ok(());
        };

        let _first = match class {
            Class::Producer => Some(self.shared.first_producer.lock().await),
            Class::Client | Class::Peer | Class::Frame(_) | Class::Appends(_) | Class::Notice => {
                None
            }
        };

        loop {
            if self.shared.closed.load(Ordering::Acquire) {
                return Err(value);
            }

            let room = self.shared.room.notified();
            tokio::pin!(room);

            // Register before retrying, or the consumer could free space in between and wake no one.
            room.as_mut().enable();
            let _waiting = WaiterCount::new(&self.shared.waiting_for_room);
            fence(Ordering::SeqCst);

            match self.push(value, bytes, class) {
                Ok(()) => return Ok(()),
                Err(refused) => value = refused,
            }

            if !self.shared.closed.load(Ordering::Acquire) {
                room.await;
            }
        }
    }

    /// Queues a message that must not be lost, such as the result of background work, and wakes the consumer if it is
    /// parked. No limit applies to such messages.
    pub fn notify(&self, completion: N) {
        self.notify_without_wake(completion);
        self.shared.consumer_lock.wake();
    }

    /// Queues the result of background work without waking a thread. The caller must be one of the inbox's consumer
    /// threads, and must try to take the inbox lock next. Otherwise no thread might notice the result.
    pub(crate) fn notify_without_wake(&self, completion: N) {
        self.shared.completions.lock().push(completion);
        self.shared.has_completions.store(true, Ordering::Release);
    }

    /// Returns true if an ordinary event or a result of background work is waiting for the shard's thread.
    #[must_use]
    pub fn has_queued(&self) -> bool {
        let shared = &self.shared;
        let is_there = shared.queued.load(Ordering::Relaxed) > 0
            || shared.has_completions.load(Ordering::Relaxed);
        is_there && !self.is_closed()
    }

    /// Returns the number of queued values.
    pub(crate) fn queued(&self) -> usize {
        self.shared.queued.load(Ordering::Relaxed)
    }

    pub(crate) fn queued_bytes(&self) -> usize {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// Returns true if the receiver was dropped.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.shared.closed.load(Ordering::Acquire)
    }
}

/// The receiving end of an inbox.
pub struct Receiver<T, N> {
    poller: EventPoller<Slot<T>, MultiProducerBarrier>,
    shared: Arc<InboxState<N>>,
}

impl<T: Send + 'static, N: Send + 'static> Receiver<T, N> {
    /// Takes all queued results and control messages (`completions`), and up to `count_max` ordinary values in the
    /// order in which they were queued. A frame counts as its number of messages, and is taken whole.
    pub fn take(&mut self, count_max: usize, values: &mut Vec<T>, completions: &mut Vec<N>) {
        if self.shared.has_completions.swap(false, Ordering::AcqRel) {
            completions.append(&mut self.shared.completions.lock());
        }

        let mut count = 0;
        let mut backlog = 0;
        let mut bytes = 0;
        let is_behind = self.shared.backlog.load(Ordering::Relaxed) > count_max;
        let step = if is_behind { 1 } else { count_max };
        while step <= count_max - count
            && backlog < count_max
            && let Ok(mut slots) = self.poller.take(step as u64)
        {
            for slot in &mut slots {
                if let Some((value, value_bytes, class)) = slot.lock().take() {
                    values.push(value);
                    backlog += class.backlog();
                    bytes += value_bytes;
                }
                count += 1;
            }
        }

        // Return the permits only now, after dropping the guard has freed their slots.
        if count > 0 {
            self.shared.give_back(count, backlog, bytes);
        }
    }

    /// Returns the lock that lets only one thread at a time take values from this queue, for threads that share this
    /// receiver.
    pub(crate) fn consumer_lock(&self) -> Arc<InboxLock> {
        Arc::clone(&self.shared.consumer_lock)
    }

    /// Sets whether a few values of [`Class::Appends`] are queued without a wake-up. If so, the consumer must return
    /// soon by itself. Call this before [`Receiver::release`].
    pub(crate) fn defer_appends(&self, defers: bool) {
        self.shared.defers_appends.store(defers, Ordering::Relaxed);
    }

    /// Releases the lock that lets one thread at a time take values from this queue, so that new values wake the thread
    /// `next`. Returns true if work is already queued; no thread has been woken for that work.
    #[must_use]
    pub(crate) fn release(&self, next: Thread) -> bool {
        self.shared.consumer_lock.release(next);
        self.poller.has_available() || self.shared.has_completions.load(Ordering::Relaxed)
    }

    /// Parks the only consumer thread until work is queued or `at_most` has passed. Returns at once if work is already
    /// queued.
    pub fn park(&self, at_most: Duration) {
        if !self.release(std::thread::current()) {
            std::thread::park_timeout(at_most);
            self.shared.wakes.fetch_add(1, Ordering::Relaxed);
        }
        // No other thread competes for the lock.
        let _ = self.shared.consumer_lock.take();
    }

    /// Returns how often [`Receiver::park`] has slept. The count stays constant while the inbox is idle.
    #[must_use]
    pub fn wakes(&self) -> usize {
        self.shared.wakes.load(Ordering::Relaxed)
    }
}

impl<T, N> Drop for Receiver<T, N> {
    fn drop(&mut self) {
        self.shared.closed.store(true, Ordering::Release);
        self.shared.room.notify_waiters();
    }
}

/// A queued value with its payload size and class, or `None` once it is taken.
type Slot<T> = Mutex<Option<(T, usize, Class)>>;

struct InboxState<N> {
    bounds: InboxBounds,
    /// The number of values that are queued or being queued. Invariant: the queue's ring buffer never holds more than
    /// `bounds.queued_max` values.
    queued: AtomicUsize,
    /// The number of queued values that come from producers and peers.
    backlog: AtomicUsize,
    bytes: AtomicUsize,
    closed: AtomicBool,
    /// See [`Receiver::defer_appends`].
    defers_appends: AtomicBool,
    consumer_lock: Arc<InboxLock>,
    completions: Mutex<Vec<N>>,
    has_completions: AtomicBool,
    room: Notify,
    /// A lock on which producers line up while the inbox is full. Only the lock's holder is woken when space is freed.
    first_producer: tokio::sync::Mutex<()>,
    waiting_for_room: AtomicUsize,
    wakes: AtomicUsize,
}

impl<N> InboxState<N> {
    /// Returns whether the consumer will take a value that was just queued without being woken for it.
    fn is_deferred(&self, class: Class) -> bool {
        if !matches!(class, Class::Appends(_)) {
            return false;
        }

        // A consumer that clears the flag after this fence sees the value when it releases the lock.
        fence(Ordering::SeqCst);
        self.defers_appends.load(Ordering::Relaxed)
    }

    fn take_permit(&self, bytes: usize, class: Class) -> bool {
        let queued_max = match class {
            Class::Producer if self.backlog.load(Ordering::Acquire) >= self.bounds.backlog_max => {
                return false;
            }
            Class::Producer | Class::Client => self.bounds.queued_by_clients_max,
            Class::Peer | Class::Frame(_) | Class::Appends(_) | Class::Notice => {
                self.bounds.queued_max
            }
        };

        // A rejected attempt is counted briefly, and may harmlessly cause a concurrent one to be rejected.
        if self.closed.load(Ordering::Acquire) {
            return false;
        }
        if self.queued.fetch_add(1, Ordering::AcqRel) >= queued_max {
            self.queued.fetch_sub(1, Ordering::Release);
            return false;
        }

        let before = self.bytes.fetch_add(bytes, Ordering::AcqRel);
        if before > 0 && bytes > 0 && before.saturating_add(bytes) > self.bounds.bytes_max {
            self.bytes.fetch_sub(bytes, Ordering::Release);
            self.queued.fetch_sub(1, Ordering::Release);
            return false;
        }

        self.backlog.fetch_add(class.backlog(), Ordering::AcqRel);
        true
    }

    fn give_back(&self, count: usize, backlog: usize, bytes: usize) {
        self.backlog.fetch_sub(backlog, Ordering::Release);
        self.bytes.fetch_sub(bytes, Ordering::Release);
        self.queued.fetch_sub(count, Ordering::Release);
        fence(Ordering::SeqCst);
        if self.waiting_for_room.load(Ordering::Relaxed) > 0 {
            self.room.notify_waiters();
        }
    }
}

/// A guard that counts one waiting sender, and decrements the count even if the sender's future is dropped.
struct WaiterCount<'a>(&'a AtomicUsize);

impl<'a> WaiterCount<'a> {
    fn new(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::SeqCst);
        Self(count)
    }
}

impl Drop for WaiterCount<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn only_a_few_appends_are_queued_without_a_wake_up() {
        let many = limits::DEFERRED_WAKE_BYTES_MAX + 1;

        for (defers, class, bytes, wakes) in [
            (true, Class::Appends(1), 100, false),
            (true, Class::Appends(1), many, true),
            (true, Class::Frame(1), 100, true),
            (false, Class::Appends(1), 100, true),
        ] {
            let (sender, receiver) = inbox::<u8, ()>(InboxBounds::default());
            receiver.defer_appends(defers);
            assert!(!receiver.release(thread::current()));

            sender.push(0, bytes, class).unwrap();
            assert_eq!(receiver.consumer_lock().is_vacant(), !wakes, "{class:?}");
            assert!(receiver.release(thread::current()), "the value is queued");
        }
    }

    const SMALL: InboxBounds = InboxBounds {
        slots: 64,
        queued_max: 48,
        queued_by_clients_max: 32,
        backlog_max: 2,
        bytes_max: 1000,
    };

    fn take<T: Send + 'static, N: Send + 'static>(
        receiver: &mut Receiver<T, N>,
    ) -> (Vec<T>, Vec<N>) {
        let mut values = Vec::new();
        let mut completions = Vec::new();
        receiver.take(usize::MAX, &mut values, &mut completions);
        (values, completions)
    }

    fn wait_until_parked<T, N>(sender: &Sender<T, N>) {
        while !sender.shared.consumer_lock.is_vacant() {
            thread::yield_now();
        }
    }

    #[test]
    fn many_producers_lose_nothing_and_keep_their_order() {
        const PRODUCERS: u64 = 4;
        const EACH: u64 = 50_000;

        let (sender, mut receiver) = inbox::<(u64, u64), u64>(SMALL);
        let threads: Vec<_> = (0..PRODUCERS)
            .map(|producer| {
                let sender = sender.clone();
                thread::Builder::new()
                    .spawn(move || {
                        for number in 0..EACH {
                            let mut value = (producer, number);
                            while let Err(refused) = sender.push(value, 0, Class::Peer) {
                                value = refused;
                                thread::yield_now();
                            }
                            if number % 1000 == 0 {
                                sender.notify(number);
                            }
                        }
                    })
                    .expect("threads can be started")
            })
            .collect();

        let mut next = vec![0; usize::try_from(PRODUCERS).unwrap()];
        let mut completions = Vec::new();
        let mut values = Vec::new();
        while next.iter().sum::<u64>() < PRODUCERS * EACH {
            receiver.take(17, &mut values, &mut completions);
            if values.is_empty() {
                // With this timeout, a lost wake-up hangs the test.
                receiver.park(HOUR);
            }

            for (producer, number) in values.drain(..) {
                let expected = &mut next[usize::try_from(producer).unwrap()];
                assert_eq!(number, *expected, "producer {producer}");
                *expected += 1;
            }
        }

        for thread in threads {
            thread.join().unwrap();
        }
        receiver.take(17, &mut values, &mut completions);
        assert!(values.is_empty());
        assert_eq!(completions.len() as u64, PRODUCERS * EACH / 1000);
        assert_eq!(receiver.shared.queued.load(Ordering::SeqCst), 0);
        assert_eq!(receiver.shared.bytes.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn an_idle_inbox_sleeps_and_wakes_once_for_each_push() {
        const PUSHES: u64 = 1000;

        let (sender, mut receiver) = inbox::<u64, ()>(SMALL);
        let consumer = thread::Builder::new()
            .spawn(move || {
                let mut values = Vec::new();
                let mut completions = Vec::new();
                while values.last() != Some(&(PUSHES - 1)) {
                    receiver.take(64, &mut values, &mut completions);
                    receiver.park(if values.len() as u64 == PUSHES {
                        Duration::ZERO
                    } else {
                        HOUR
                    });
                }

                receiver.wakes() as u64
            })
            .expect("threads can be started");

        for number in 0..PUSHES {
            wait_until_parked(&sender);
            sender.push(number, 0, Class::Client).unwrap();
        }

        // The final park of zero length adds one wake-up. So does an `unpark` that is preempted before its system call.
        let wakes = consumer.join().unwrap();
        assert!(
            wakes <= PUSHES + PUSHES / 10,
            "{wakes} wake-ups for {PUSHES} pushes"
        );
    }

    #[test]
    fn clients_are_rejected_before_peers_and_both_before_the_ring_is_full() {
        let (sender, mut receiver) = inbox::<usize, ()>(SMALL);
        for number in 0..SMALL.queued_by_clients_max {
            sender.push(number, 0, Class::Client).unwrap();
        }
        assert_eq!(sender.push(7, 0, Class::Client), Err(7));

        for number in SMALL.queued_by_clients_max..SMALL.queued_max {
            sender.push(number, 0, Class::Peer).unwrap();
        }
        assert_eq!(sender.push(8, 0, Class::Peer), Err(8));

        sender.notify(());
        let (values, completions) = take(&mut receiver);
        assert_eq!(values, (0..SMALL.queued_max).collect::<Vec<_>>());
        assert_eq!(completions.len(), 1);

        sender.push(9, 0, Class::Client).unwrap();
        assert_eq!(take(&mut receiver).0, [9]);
    }

    #[test]
    fn producers_wait_in_order_for_the_backlog_but_not_for_fetches() {
        let (sender, mut receiver) = inbox::<u8, ()>(SMALL);
        for class in [Class::Client, Class::Client, Class::Peer, Class::Producer] {
            sender.push(0, 0, class).unwrap();
        }

        let mut waiting =
            [1, 2].map(|value| Box::pin(sender.push_when_room(value, 0, Class::Producer)));
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        let mut is_in = |number: usize| waiting[number].as_mut().poll(&mut context).is_ready();
        assert_eq!([0, 1].map(&mut is_in), [false, false]);

        for class in [Class::Client, Class::Peer] {
            sender.push(0, 0, class).unwrap();
        }
        assert_eq!(take(&mut receiver).0, [0; 6]);
        assert_eq!([1, 0, 1].map(&mut is_in), [false, true, true]);
        assert_eq!(take(&mut receiver).0, [1, 2]);
    }

    #[test]
    fn payload_bytes_are_bounded_but_one_oversized_value_is_accepted() {
        let (sender, mut receiver) = inbox::<u8, ()>(SMALL);
        sender.push(1, 5000, Class::Client).unwrap();
        assert_eq!(sender.push(2, 1, Class::Client), Err(2));
        sender.push(3, 0, Class::Client).unwrap();
        assert_eq!(take(&mut receiver).0, [1, 3]);
        sender.push(4, 600, Class::Client).unwrap();
        assert_eq!(sender.push(5, 600, Class::Client), Err(5));
        sender.push(6, 400, Class::Client).unwrap();
        assert_eq!(take(&mut receiver).0, [4, 6]);
        assert_eq!(receiver.shared.bytes.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn a_taken_value_leaves_nothing_in_its_slot() {
        let (sender, mut receiver) = inbox::<Arc<()>, ()>(SMALL);
        let value = Arc::new(());
        sender.push(Arc::clone(&value), 0, Class::Client).unwrap();
        drop(take(&mut receiver));
        assert_eq!(Arc::strong_count(&value), 1);
    }

    #[test]
    fn closed_inbox_returns_pushed_values() {
        let (sender, receiver) = inbox::<u8, ()>(SMALL);
        drop(receiver);
        assert!(sender.is_closed());
        assert_eq!(sender.push(1, 0, Class::Client), Err(1));

        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
        assert_eq!(
            runtime.block_on(sender.push_when_room(2, 0, Class::Peer)),
            Err(2)
        );
    }

    #[test]
    fn all_senders_that_wait_for_space_eventually_succeed() {
        const WAITERS: u64 = 200;

        let (sender, mut receiver) = inbox::<u64, ()>(SMALL);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .build()
            .unwrap();
        for number in 0..WAITERS {
            let sender = sender.clone();
            runtime.spawn(async move { sender.push_when_room(number, 10, Class::Peer).await });
        }

        let mut values = Vec::new();
        let mut completions = Vec::new();
        while (values.len() as u64) < WAITERS {
            receiver.take(5, &mut values, &mut completions);
            if (values.len() as u64) < WAITERS {
                receiver.park(HOUR);
            }
        }

        values.sort_unstable();
        assert_eq!(values, (0..WAITERS).collect::<Vec<_>>());
    }

    #[test]
    fn frames_beyond_one_turn_stay_queued_and_keep_producers_waiting() {
        let (sender, mut receiver) = inbox::<usize, ()>(InboxBounds::default());
        for frame in 0..10 {
            sender.push(frame, 0, Class::Frame(200)).unwrap();
        }

        let mut taken = Vec::new();
        receiver.take(256, &mut taken, &mut Vec::new());
        assert_eq!(taken, [0, 1]);
        assert!(sender.push(10, 0, Class::Producer).is_err());
    }
}
