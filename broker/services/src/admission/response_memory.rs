//! The memory budget for responses, from before they are built until their clients have read them.
//!
//! Each connection has a [`ResponseAccount`] with the broker's [`ResponseBudget`]. A response takes three steps:
//!
//! 1. [`ResponseAccount::reserve`] waits for the expected size.
//! 2. [`ResponseMemory::try_grow_to`] raises the reservation while the response is built. If that fails, drop the
//!    response and its reservation, and start again with the larger size. Waiting while holding memory can deadlock.
//! 3. [`ResponseMemory::attach`] ties the reservation to the encoded bytes, which the socket's writer drops.
//!
//! Small responses use their connection's own allowance, so they take no lock and wait for no other client. While a
//! response waits for the budget, connections that hold memory and do not read are evicted: their sockets fail.

use crate::limits::{
    RESPONSE_ALLOWANCE_BYTES, RESPONSE_BACKLOG_BYTES, RESPONSE_QUEUE_BYTES_PER_MICROSECOND,
    RESPONSE_READ_BYTES_MIN, RESPONSE_STALL_CHECK_INTERVAL, RESPONSE_STALL_TIME,
    RESPONSE_UNREAD_TIME_MAX, SMALL_RESPONSE_BYTES_MAX,
};
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use parking_lot::Mutex;
use raftline_collections::Order;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Waker;
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// The memory that the responses of all connections share.
pub struct ResponseBudget {
    capacity: usize,
    /// The most bytes that one connection may reserve, unless they are for a single response.
    share: usize,
    ledger: Mutex<Ledger>,
}

/// One connection's use of the [`ResponseBudget`].
pub struct ResponseAccount {
    budget: Arc<ResponseBudget>,
    address: Option<SocketAddr>,
    allowance_used: AtomicUsize,
    /// The bytes held of the budget. Changed only under the ledger's lock.
    held: AtomicUsize,
    /// The bytes written to the socket so far.
    sent: AtomicUsize,
    evicted: AtomicBool,
    reader: AtomicWaker,
    writer: AtomicWaker,
}

/// The memory reserved for one response, returned on drop.
pub struct ResponseMemory {
    account: Arc<ResponseAccount>,
    bytes: usize,
    source: Source,
}

/// The error of a connection that held response memory without reading, while other responses waited.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the connection was closed, because the client did not read its responses and other clients needed the memory"
)]
pub struct Evicted;

/// The error of a large response that was dropped, because unread responses have overdrawn the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the response was dropped, because unread responses have used up the broker's memory for them. The request may \
     have taken effect. Try again in a few seconds"
)]
pub struct Exhausted;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    Allowance,
    Budget,
    /// The budget, with this key in [`Ledger::unread`].
    Unread(u64),
}

#[derive(Default)]
struct Ledger {
    used: usize,
    last_id: u64,
    waiters: BTreeMap<QueuePosition, Waiter>,
    unread: BTreeMap<u64, UnreadResponse>,
    next_stall_check: Option<Instant>,
}

/// A waiter's arrival time plus a delay that grows with its size, and a unique number. Smaller responses overtake
/// larger ones, but only for a bounded time.
type QueuePosition = (Instant, u64);

struct Waiter {
    account: Arc<ResponseAccount>,
    bytes: usize,
    /// Dropped when the bytes are granted, which wakes the waiting task.
    _waiting: oneshot::Sender<()>,
}

struct UnreadResponse {
    account: Arc<ResponseAccount>,
    since: Instant,
    /// When the connection was last seen to read, and its count of sent bytes at that time.
    progress: (Instant, usize),
}

impl ResponseBudget {
    /// Creates a budget of `capacity` bytes, of which one connection may reserve `share`.
    pub fn new(capacity: usize, share: usize) -> Arc<Self> {
        Arc::new(Self {
            capacity,
            share,
            ledger: Mutex::default(),
        })
    }

    /// Opens the account of a connection. The address is logged if the connection is evicted.
    pub fn account(self: &Arc<Self>, address: Option<SocketAddr>) -> Arc<ResponseAccount> {
        Arc::new(ResponseAccount {
            budget: Arc::clone(self),
            address,
            allowance_used: AtomicUsize::new(0),
            held: AtomicUsize::new(0),
            sent: AtomicUsize::new(0),
            evicted: AtomicBool::new(false),
            reader: AtomicWaker::new(),
            writer: AtomicWaker::new(),
        })
    }

    pub const fn capacity(&self) -> usize {
        self.capacity
    }

    pub fn used(&self) -> usize {
        self.ledger.lock().used
    }

    /// Grants memory to the waiters in order. A waiter whose own connection holds too much delays no other waiter.
    fn grant(&self, mut ledger: parking_lot::MutexGuard<'_, Ledger>) {
        let Ledger { used, waiters, .. } = &mut *ledger;
        let mut positions = Vec::new();
        for (position, Waiter { account, bytes, .. }) in &*waiters {
            if !account.is_within_share(0, *bytes) {
                continue;
            }
            // A response larger than the whole budget must get its turn too.
            if *used + (*bytes).min(self.capacity) > self.capacity {
                break;
            }

            *used += bytes;
            account.held.fetch_add(*bytes, Ordering::Relaxed);
            positions.push(*position);
        }

        // A waker may poll its task at once, so the waiters are woken outside the lock.
        let granted: Vec<_> = positions.iter().map(|at| waiters.remove(at)).collect();
        drop(ledger);
        drop(granted);
    }

    /// Evicts connections that do not read, the largest holder first, until the waiters' bytes will fit.
    fn evict_stalled(&self) {
        let now = Instant::now();
        let mut ledger = self.ledger.lock();
        if ledger.next_stall_check.is_some_and(|next| now < next) {
            return;
        }
        ledger.next_stall_check = Some(now + RESPONSE_STALL_CHECK_INTERVAL);

        let wanted: usize = ledger.eligible_waiters().map(|(_, bytes)| bytes).sum();
        let mut missing = (ledger.used + wanted).saturating_sub(self.capacity);
        let mut stalled = Vec::new();
        for response in ledger.unread.values_mut() {
            if response.check_stalled(now) {
                stalled.push((response.account.held(), Arc::clone(&response.account)));
            }
        }
        drop(ledger);

        stalled.order_by_key(|(held, _)| Reverse(*held));
        let mut addresses = Vec::new();
        for (held, account) in stalled {
            if missing > 0 && !account.evicted.swap(true, Ordering::AcqRel) {
                missing = missing.saturating_sub(held);
                account.reader.wake();
                account.writer.wake();
                addresses.push(account.address);
            }
        }

        if let Some(largest) = addresses.first() {
            tracing::warn!(
                event_type = "stalled_connections_closed",
                connections = addresses.len(),
                peer = largest.map(tracing::field::display),
                "closed connections whose clients did not read their responses, because other clients needed the \
                 memory. Check the client at this address, which held the most"
            );
        }
    }
}

impl Ledger {
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Returns the queue time and size of each waiter that waits for other connections, not for its own.
    fn eligible_waiters(&self) -> impl Iterator<Item = (Instant, usize)> {
        self.waiters
            .iter()
            .filter(|(_, waiter)| waiter.account.is_within_share(0, waiter.bytes))
            .map(|((time, _), waiter)| (*time, waiter.bytes))
    }
}

impl UnreadResponse {
    fn check_stalled(&mut self, now: Instant) -> bool {
        let sent = self.account.sent.load(Ordering::Relaxed);
        if sent.wrapping_sub(self.progress.1) >= RESPONSE_READ_BYTES_MIN {
            self.progress = (now, sent);
        }

        // The age matters too, because an HTTP/2 client can read one stream and leave another unread.
        now - self.progress.0 >= RESPONSE_STALL_TIME || now - self.since >= RESPONSE_UNREAD_TIME_MAX
    }
}

impl ResponseAccount {
    /// Returns a reservation of zero bytes, which can grow.
    pub fn empty(self: &Arc<Self>) -> ResponseMemory {
        ResponseMemory {
            account: Arc::clone(self),
            bytes: 0,
            source: Source::Allowance,
        }
    }

    /// Waits until `bytes` are reserved. The caller must not hold memory that is released only after this wait.
    ///
    /// # Errors
    /// Fails if this connection is evicted during the wait.
    pub async fn reserve(self: &Arc<Self>, bytes: usize) -> Result<ResponseMemory, Evicted> {
        match self.try_reserve(bytes) {
            Some(memory) => Ok(memory),
            None => Box::pin(self.wait_for(bytes)).await,
        }
    }

    /// Reserves `bytes` if that needs no wait.
    pub fn try_reserve(self: &Arc<Self>, bytes: usize) -> Option<ResponseMemory> {
        let mut memory = self.empty();
        memory.try_grow_to(bytes).then_some(memory)
    }

    /// Reserves `bytes` that may not be needed, if three quarters of the budget stay free.
    pub fn try_reserve_spare(self: &Arc<Self>, bytes: usize) -> Option<ResponseMemory> {
        let mut memory = self.empty();
        let is_spare = || self.budget.used() + bytes <= self.budget.capacity / 4;
        (memory.try_grow_in_allowance(bytes) || (is_spare() && memory.try_grow_to(bytes)))
            .then_some(memory)
    }

    /// Waits while the connection has a backlog of unread responses and may reserve no more. A connection that answers
    /// in order calls this before each request.
    ///
    /// # Errors
    /// Fails if this connection is evicted during the wait.
    pub async fn wait_for_backlog(self: &Arc<Self>) -> Result<(), Evicted> {
        if self.held() > RESPONSE_BACKLOG_BYTES {
            drop(self.reserve(RESPONSE_ALLOWANCE_BYTES).await?);
        }
        Ok(())
    }

    /// Records that the socket accepted `bytes`, which shows that the client reads.
    pub fn count_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Fails if the connection is evicted.
    pub fn check(&self) -> Result<(), Evicted> {
        match self.evicted.load(Ordering::Acquire) {
            true => Err(Evicted),
            false => Ok(()),
        }
    }

    /// Fails if the connection is evicted. Otherwise, a later eviction wakes the socket's blocked reader.
    pub fn park_reader(&self, waker: &Waker) -> Result<(), Evicted> {
        self.reader.register(waker);
        self.check()
    }

    /// Fails if the connection is evicted. Otherwise, a later eviction wakes the socket's blocked writer.
    pub fn park_writer(&self, waker: &Waker) -> Result<(), Evicted> {
        self.writer.register(waker);
        self.check()
    }

    async fn wait_for(self: &Arc<Self>, bytes: usize) -> Result<ResponseMemory, Evicted> {
        let (_waiting, mut granted) = oneshot::channel();
        let mut ticket = self.enqueue(Waiter {
            account: Arc::clone(self),
            bytes,
            _waiting,
        });

        loop {
            self.budget.evict_stalled();
            let waited = timeout(RESPONSE_STALL_CHECK_INTERVAL, &mut granted).await;
            self.check()?;
            if waited.is_ok() {
                return Ok(std::mem::replace(&mut ticket.memory, self.empty()));
            }

            // The connection's earlier small responses may have been read by now.
            let mut small = self.empty();
            if small.try_grow_in_allowance(bytes) {
                return Ok(small);
            }
        }
    }

    fn enqueue(self: &Arc<Self>, waiter: Waiter) -> QueueTicket {
        let bytes = waiter.bytes;
        let mut ledger = self.budget.ledger.lock();
        let position = (self.queue_time(bytes), ledger.next_id());
        ledger.waiters.insert(position, waiter);
        self.budget.grant(ledger);

        let memory = ResponseMemory {
            account: Arc::clone(self),
            bytes,
            source: Source::Budget,
        };
        QueueTicket { position, memory }
    }

    fn queue_time(&self, bytes: usize) -> Instant {
        let delay = (self.held() + bytes) / RESPONSE_QUEUE_BYTES_PER_MICROSECOND;
        Instant::now() + Duration::from_micros(delay as u64)
    }

    fn held(&self) -> usize {
        self.held.load(Ordering::Relaxed)
    }

    /// Returns whether the connection may raise one of its reservations from `before` to `after` bytes.
    fn is_within_share(&self, before: usize, after: usize) -> bool {
        let others = self.held() - before;
        others == 0 || others + after <= self.budget.share
    }
}

/// A place in the queue of waiters. If the wait is cancelled, dropping it leaves the queue or returns the grant.
struct QueueTicket {
    position: QueuePosition,
    /// The reservation, which is valid only once the waiter has left the queue by a grant.
    memory: ResponseMemory,
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        let ledger = &self.memory.account.budget.ledger;
        let waiter = ledger.lock().waiters.remove(&self.position);
        if waiter.is_some() {
            self.memory.bytes = 0;
        }
    }
}

impl ResponseMemory {
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Raises the reservation to at least `bytes`, if that needs no wait. Otherwise returns false and changes nothing.
    #[must_use]
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        if bytes <= self.bytes || self.try_grow_in_allowance(bytes) {
            return true;
        }

        let budget = Arc::clone(&self.account.budget);
        let mut ledger = budget.ledger.lock();
        let before = self.budget_bytes();
        let first_waiter = ledger.eligible_waiters().next();
        let fits = (ledger.used - before).saturating_add(bytes) <= budget.capacity
            && self.account.is_within_share(before, bytes)
            && first_waiter.is_none_or(|(time, _)| self.account.queue_time(bytes - before) < time);

        if fits {
            self.record(&mut ledger, bytes);
        }
        fits
    }

    /// Lowers the reservation to at most `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        self.resize(bytes.min(self.bytes));
    }

    /// Sets the reservation to the size of a response that already exists. This can overdraw the budget, which makes
    /// later reservations wait.
    pub fn resize(&mut self, bytes: usize) {
        if self.source == Source::Allowance && bytes <= self.bytes {
            self.return_allowance(self.bytes - bytes);
            return;
        }
        if bytes == self.bytes || self.try_grow_in_allowance(bytes) {
            return;
        }

        let budget = Arc::clone(&self.account.budget);
        let mut ledger = budget.ledger.lock();
        self.record(&mut ledger, bytes);
        let is_overdrawn = ledger.used > budget.capacity;
        budget.grant(ledger);

        if is_overdrawn {
            budget.evict_stalled();
        }
    }

    /// Like [`ResponseMemory::resize`], for a response that can neither wait nor be built again.
    ///
    /// # Errors
    /// Fails if the response does not fit the connection's allowance, and would overdraw the budget by more than half.
    pub fn try_overdraw(&mut self, bytes: usize) -> Result<(), Exhausted> {
        if bytes > self.bytes && !self.try_grow_in_allowance(bytes) {
            let budget = &self.account.budget;
            if budget.used() - self.budget_bytes() + bytes > budget.capacity + budget.capacity / 2 {
                budget.evict_stalled();
                return Err(Exhausted);
            }
        }

        self.resize(bytes);
        Ok(())
    }

    /// Records that the response has its final size and waits only for the client. From now on, the connection can be
    /// evicted for holding this memory.
    pub fn mark_unread(&mut self) {
        if self.source != Source::Budget {
            return;
        }

        let now = Instant::now();
        let response = UnreadResponse {
            account: Arc::clone(&self.account),
            since: now,
            progress: (now, self.account.sent.load(Ordering::Relaxed)),
        };

        let mut ledger = self.account.budget.ledger.lock();
        let id = ledger.next_id();
        ledger.unread.insert(id, response);
        self.source = Source::Unread(id);
    }

    /// Like [`ResponseMemory::mark_unread`], even for a small response, which may block larger ones behind it.
    pub fn mark_blocked(&mut self) {
        let budget = Arc::clone(&self.account.budget);
        self.record(&mut budget.ledger.lock(), self.bytes);
        self.mark_unread();
    }

    /// Resizes the reservation to `encoded` and marks it as unread. The returned bytes hold the reservation until
    /// their last clone or slice is dropped.
    pub fn attach(mut self, encoded: Bytes) -> Bytes {
        self.resize(encoded.len());
        self.attach_unchanged(encoded)
    }

    /// Like [`ResponseMemory::attach`], but keeps the reservation's size, for bytes that are not all on the heap.
    pub fn attach_unchanged(mut self, encoded: Bytes) -> Bytes {
        self.mark_unread();
        Bytes::from_owner(ReservedBytes {
            encoded,
            _memory: self,
        })
    }

    fn try_grow_in_allowance(&mut self, bytes: usize) -> bool {
        if self.source != Source::Allowance || bytes > SMALL_RESPONSE_BYTES_MAX {
            return false;
        }

        let added = bytes - self.bytes;
        let used = &self.account.allowance_used;
        let fits = used.fetch_add(added, Ordering::Relaxed) + added <= RESPONSE_ALLOWANCE_BYTES;
        self.bytes = bytes;

        if !fits {
            self.return_allowance(added);
        }
        fits
    }

    fn return_allowance(&mut self, bytes: usize) {
        let used = &self.account.allowance_used;
        used.fetch_sub(bytes, Ordering::Relaxed);
        self.bytes -= bytes;
    }

    fn budget_bytes(&self) -> usize {
        match self.source {
            Source::Allowance => 0,
            Source::Budget | Source::Unread(_) => self.bytes,
        }
    }

    /// Makes this a reservation of `bytes` of the budget.
    fn record(&mut self, ledger: &mut Ledger, bytes: usize) {
        if self.source == Source::Allowance {
            self.return_allowance(self.bytes);
            self.source = Source::Budget;
        }

        let held = self.account.held() - self.bytes + bytes;
        self.account.held.store(held, Ordering::Relaxed);
        ledger.used = ledger.used - self.bytes + bytes;
        self.bytes = bytes;
    }
}

impl Drop for ResponseMemory {
    fn drop(&mut self) {
        if self.source == Source::Allowance {
            return self.return_allowance(self.bytes);
        }

        let budget = Arc::clone(&self.account.budget);
        let mut ledger = budget.ledger.lock();
        if let Source::Unread(id) = self.source {
            ledger.unread.remove(&id);
        }
        self.record(&mut ledger, 0);
        budget.grant(ledger);
    }
}

impl fmt::Debug for ResponseMemory {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "ResponseMemory({} bytes)", self.bytes)
    }
}

impl From<Evicted> for io::Error {
    fn from(evicted: Evicted) -> Self {
        Self::new(io::ErrorKind::TimedOut, evicted)
    }
}

struct ReservedBytes {
    encoded: Bytes,
    _memory: ResponseMemory,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.encoded
    }
}
