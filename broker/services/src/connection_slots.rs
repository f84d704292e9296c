//! Limits on the number of open connections. Each connection occupies one slot of a fixed-size pool.
//!
//! When no slot is free, the connection that has been idle for longest is closed, so abandoned connections cannot lock
//! out new clients.
//!
//! Connections that have not authenticated yet (*pending* ones) may use the slots that established connections leave
//! free, and a reserve beyond the limit. They can evict only each other, and only a silent one.

use crate::limits;
use crate::limits::{PENDING_RESERVE, PENDING_SILENCE_MIN};
use crate::request::{ETCD, GRPC, HTTP};
use parking_lot::Mutex;
use raftline_engine::capacity::{CountedDescriptor, SharedDescriptors};
use raftline_engine::telemetry::counters::Count;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Waker};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// The connection limits of the gRPC, Kafka and HTTP APIs.
#[derive(Clone, Debug)]
pub struct ListenerSlots {
    pub grpc: Arc<ConnectionSlots>,
    pub kafka: Arc<ConnectionSlots>,
    pub http: Arc<ConnectionSlots>,
}

impl ListenerSlots {
    /// Creates pools with these limits on established connections. Every connection counts against `descriptors`.
    pub fn new(
        grpc: usize,
        kafka: usize,
        http: usize,
        descriptors: &Arc<SharedDescriptors>,
    ) -> Self {
        let counted = |slots: ConnectionSlots| {
            Arc::new(ConnectionSlots {
                descriptors: Arc::clone(descriptors),
                ..slots
            })
        };

        Self {
            grpc: counted(ConnectionSlots::new(grpc)),
            kafka: counted(ConnectionSlots::new(kafka)),
            http: counted(ConnectionSlots::with_idle_min(http, limits::HTTP_IDLE_MIN)),
        }
    }

    /// Returns the pool that a listener's connections use. etcd shares the pool of gRPC, and Redis that of Kafka.
    pub(crate) fn of_listener(&self, name: &str) -> &ConnectionSlots {
        match name {
            GRPC | ETCD => &self.grpc,
            HTTP => &self.http,
            _ => &self.kafka,
        }
    }

    /// Returns each API's connection limit with its metric label.
    pub fn by_api(&self) -> [(&'static str, &ConnectionSlots); 3] {
        [
            ("grpc", &self.grpc),
            ("kafka", &self.kafka),
            ("http", &self.http),
        ]
    }
}

/// The connection limit that the listeners of one API share: a pool with one slot per allowed connection.
#[derive(Debug)]
pub struct ConnectionSlots {
    established: SlotPool,
    /// Its size is also the limit on both kinds of connections together.
    pending: SlotPool,
    descriptors: Arc<SharedDescriptors>,
    refused: Count,
    /// When a connection was last refused.
    last_refusal: Mutex<Option<Instant>>,
}

#[derive(Debug)]
struct SlotPool {
    free: Arc<Semaphore>,
    count: usize,
    taken: Mutex<Vec<Weak<SlotState>>>,
    /// How long a connection must have been idle before it may be closed to admit a new one at the connection limit.
    idle_min: Duration,
}

/// One connection's place within the connection limit, freed on drop.
#[derive(Debug)]
pub struct ConnectionSlot {
    holder: Arc<SlotState>,
    /// The connection limit that this connection will count against once it has authenticated. `None` after
    /// authentication.
    pending_in: Option<Arc<ConnectionSlots>>,
    /// Whether this is a pending connection that needed none of the reserve.
    is_spare: bool,
    _descriptor: CountedDescriptor,
}

#[derive(Debug)]
struct SlotState {
    /// When the connection last read or wrote bytes.
    last_active: Mutex<Instant>,
    /// The waker of the task that reads the connection. It is woken if the connection is closed to admit a new one.
    waker: Mutex<Option<Waker>>,
    evicted: AtomicBool,
    /// The connection's permit within the connection limit. `None` once the connection has been told to close, to admit
    /// a new one.
    permit: Mutex<Option<OwnedSemaphorePermit>>,
}

impl ConnectionSlots {
    pub fn new(count: usize) -> Self {
        Self::with_idle_min(count, limits::CONNECTION_IDLE_MIN)
    }

    /// Creates a pool whose connections can be evicted after `idle_min` instead of [`limits::CONNECTION_IDLE_MIN`]. A
    /// short time suits clients that reconnect without reporting an error.
    pub(crate) fn with_idle_min(count: usize, idle_min: Duration) -> Self {
        let reserve = (count / 4).clamp(*PENDING_RESERVE.start(), *PENDING_RESERVE.end());
        Self {
            established: SlotPool::new(count, idle_min),
            pending: SlotPool::new(count + reserve, idle_min.min(PENDING_SILENCE_MIN)),
            descriptors: SharedDescriptors::new(None, 0),
            refused: Count::default(),
            last_refusal: Mutex::default(),
        }
    }

    /// Counts a connection that needs no authentication against the connection limit, evicting an idle connection if
    /// necessary. Returns `None` if the connection must be refused.
    pub fn take(&self) -> Option<ConnectionSlot> {
        let slot = self.take_established()?;

        // A pending connection has borrowed the slot.
        if self.taken() > self.pending.count {
            drop(self.pending.evict_idlest(Duration::ZERO));
        }
        Some(slot)
    }

    /// Counts a connection that must authenticate, evicting a silent pending one if necessary. Returns `None` if the
    /// connection must wait.
    pub fn take_pending(self: &Arc<Self>) -> Option<ConnectionSlot> {
        let taken = self.taken();
        if taken >= self.pending.count {
            drop(self.pending.evict_idlest(self.pending.idle_min)?);
        }

        Some(ConnectionSlot {
            holder: self.pending.take()?,
            pending_in: Some(Arc::clone(self)),
            is_spare: taken < self.established.count,
            _descriptor: self.descriptors.count_connection(),
        })
    }

    /// Returns whether the descriptor of a new connection shows that the process has few left.
    pub fn is_short_of_descriptors(&self, accepted: RawFd) -> bool {
        self.descriptors.is_among_last(accepted)
    }

    fn take_established(&self) -> Option<ConnectionSlot> {
        let Some(holder) = self.established.take() else {
            self.record_refusal();
            return None;
        };

        Some(ConnectionSlot {
            holder,
            pending_in: None,
            is_spare: false,
            _descriptor: self.descriptors.count_connection(),
        })
    }

    /// Returns the limit on established connections.
    pub const fn count(&self) -> usize {
        self.established.count
    }

    /// Returns the number of open connections, authenticated or not.
    pub fn taken(&self) -> usize {
        [&self.established, &self.pending]
            .iter()
            .map(|pool| pool.count - pool.free.available_permits())
            .sum()
    }

    /// Returns how many connections have been refused.
    pub fn refused(&self) -> u64 {
        self.refused.get()
    }

    /// Records that a connection was refused because of the connection limit or a lack of file descriptors.
    pub fn record_refusal(&self) {
        *self.last_refusal.lock() = Some(Instant::now());
        self.refused.add(1);
    }

    /// Returns whether a connection was refused during the last `within`.
    pub fn refused_within(&self, within: Duration) -> bool {
        self.last_refusal
            .lock()
            .is_some_and(|at| at.elapsed() < within)
    }
}

impl SlotPool {
    fn new(count: usize, idle_min: Duration) -> Self {
        Self {
            free: Arc::new(Semaphore::new(count)),
            count,
            taken: Mutex::default(),
            idle_min,
        }
    }

    fn take(&self) -> Option<Arc<SlotState>> {
        let now = Instant::now();
        let free = Arc::clone(&self.free).try_acquire_owned().ok();
        let permit = free.or_else(|| self.evict_idlest(self.idle_min))?;
        let holder = Arc::new(SlotState {
            last_active: Mutex::new(now),
            waker: Mutex::default(),
            evicted: AtomicBool::new(false),
            permit: Mutex::new(Some(permit)),
        });

        let mut taken = self.taken.lock();
        if taken.len() == taken.capacity() {
            taken.retain(|holder| holder.strong_count() > 0);
        }
        taken.push(Arc::downgrade(&holder));
        Some(holder)
    }

    /// Evicts the connection that has been idle for longest, if that is at least `idle_min`, and returns its permit.
    fn evict_idlest(&self, idle_min: Duration) -> Option<OwnedSemaphorePermit> {
        let mut taken = self.taken.lock();
        taken.retain(|holder| holder.strong_count() > 0);
        let staying = taken
            .iter()
            .filter_map(Weak::upgrade)
            .filter(|holder| !holder.is_evicted());
        let holder = staying.min_by_key(|holder| *holder.last_active.lock())?;
        if holder.last_active.lock().elapsed() < idle_min {
            return None;
        }

        holder.evicted.store(true, Ordering::Release);
        if let Some(waker) = holder.waker.lock().take() {
            waker.wake();
        }
        holder.permit.lock().take()
    }
}

impl SlotState {
    fn is_evicted(&self) -> bool {
        self.evicted.load(Ordering::Acquire)
    }
}

impl ConnectionSlot {
    /// Records that the connection has read or written bytes, which protects it from eviction.
    pub fn mark_active(&self) {
        *self.holder.last_active.lock() = Instant::now();
    }

    /// Returns whether this is a pending connection in a slot that no other client needs.
    pub const fn is_spare(&self) -> bool {
        self.is_spare
    }

    /// Moves a connection that has authenticated from the limit on unauthenticated connections to the normal connection
    /// limit. Returns false if that limit is reached.
    pub fn promote(&mut self) -> bool {
        let Some(slots) = &self.pending_in else {
            return true;
        };
        slots.take_established().map(|slot| *self = slot).is_some()
    }

    /// Returns whether the connection must close to make way for a new one at the connection limit. If not, `context`
    /// is woken when that happens later.
    pub fn check_evicted(&self, context: &Context<'_>) -> bool {
        *self.holder.waker.lock() = Some(context.waker().clone());
        self.holder.is_evicted()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_evicted(place: &ConnectionSlot) -> bool {
        place.check_evicted(&Context::from_waker(Waker::noop()))
    }

    #[test]
    fn unauthenticated_connections_evict_only_each_other() {
        let slots = Arc::new(ConnectionSlots::with_idle_min(1, Duration::ZERO));
        let idle = slots.take().unwrap();
        let mut pending: Vec<_> = (0..100).map(|_| slots.take_pending().unwrap()).collect();
        let reserve = *PENDING_RESERVE.start();
        assert!(!is_evicted(&idle));
        assert_eq!(
            pending.iter().filter(|slot| !is_evicted(slot)).count(),
            reserve
        );
        assert!(pending[99].promote());
        assert!(
            is_evicted(&idle),
            "an authenticated connection may replace an idle one"
        );
        assert_eq!(slots.taken(), reserve);
    }

    #[test]
    fn logins_use_the_free_slots_and_further_ones_wait_for_a_silent_one() {
        let slots = Arc::new(ConnectionSlots::new(100));
        let mut pending: Vec<_> = std::iter::from_fn(|| slots.take_pending()).collect();
        assert_eq!(pending.len(), 125);
        assert_eq!(pending.iter().filter(|slot| slot.is_spare()).count(), 100);
        assert_eq!(slots.refused(), 0);

        for slot in &pending[..2] {
            *slot.holder.last_active.lock() -= PENDING_SILENCE_MIN;
        }
        pending[0].mark_active();
        pending.push(slots.take_pending().unwrap());
        assert!(slots.take_pending().is_none());
        assert!(!is_evicted(&pending[0]) && is_evicted(&pending[1]));

        assert!(pending[0].promote());
        assert_eq!(pending.iter().filter(|slot| is_evicted(slot)).count(), 1);

        let _without_login = slots.take().unwrap();
        assert_eq!(slots.taken(), 125);
    }

    #[test]
    fn the_longest_idle_connection_is_evicted_and_an_active_one_is_not() {
        let places = ConnectionSlots::with_idle_min(2, Duration::ZERO);
        let one = places.take().unwrap();
        let two = places.take().unwrap();
        one.mark_active();

        let three = places.take().unwrap();
        assert!(!is_evicted(&one) && is_evicted(&two) && !is_evicted(&three));
        drop(two);
        assert_eq!(
            places.taken(),
            2,
            "the evicted connection's slot was already reused"
        );

        drop((one, three));
        assert_eq!(places.taken(), 0);

        let places = ConnectionSlots::new(1);
        let one = places.take().unwrap();
        assert!(!places.refused_within(Duration::MAX));
        assert!(places.take().is_none());
        assert!(
            !is_evicted(&one),
            "a recently active connection is not evicted"
        );
        assert!(places.refused_within(Duration::MAX) && !places.refused_within(Duration::ZERO));
    }

    #[test]
    fn connections_of_every_api_count_against_the_shared_descriptors() {
        let descriptors = SharedDescriptors::new(Some(64), 64);
        let slots = ListenerSlots::new(1, 1, 1, &descriptors);
        let unused = descriptors.log_files();

        let mut pending = slots.kafka.take_pending().unwrap();
        let others = [slots.grpc.take().unwrap(), slots.http.take().unwrap()];
        assert!(pending.promote());
        assert_eq!(descriptors.log_files(), unused - 3);

        drop((pending, others));
        assert_eq!(descriptors.log_files(), unused);
    }
}
