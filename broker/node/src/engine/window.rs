//! The produce window: how many bytes of producers a broker has on their way to a quorum (docs/decisions/0034).
//!
//! All that is let in reaches the disks, and whoever comes next waits behind it. So the window follows the time that sync rounds take, and what
//! does not fit waits at the door. A connection with little in flight is *light* and never waits here; while there is one, rounds are kept short.

use crate::limits;
use parking_lot::Mutex;
use raftline_proto::time::Monotonic;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// One for all doors and shards of a broker.
#[derive(Debug, Default)]
pub(crate) struct ProduceWindow {
    control: Mutex<WindowControl>,
}

impl ProduceWindow {
    /// For a connection, or a stream of the native API.
    pub(crate) fn flow(self: &Arc<Self>) -> ProduceFlow {
        ProduceFlow { window: Arc::clone(self), in_flight: Arc::default(), heavy_until: Monotonic::ZERO }
    }

    /// A shard has begun a sync round for so many bytes of entries.
    pub(crate) fn round_begun(&self, bytes: u64) {
        if is_large(bytes) {
            self.control.lock().large_rounds += 1;
        }
    }

    /// Follows each [`ProduceWindow::round_begun`], with the same `bytes`.
    pub(crate) fn round_done(&self, now: Monotonic, bytes: u64, took: Duration) {
        self.control.lock().round_done(now, bytes, took);
    }

    /// In bytes, at least [`limits::WINDOW_BYTES_MIN`].
    pub(crate) fn size(&self) -> u64 {
        self.control.lock().size
    }

    async fn take_in_turn(&self, bytes: u64) {
        let bell = Arc::new(Notify::new());
        let waiter =
            WindowWaiter { window: self, rank: self.control.lock().enqueue(bytes, Arc::clone(&bell)) };
        loop {
            let is_first = {
                let mut control = self.control.lock();
                let is_first = control.waiting.keys().next() == Some(&waiter.rank);
                if is_first && control.try_take(bytes) {
                    control.served = waiter.rank.0;
                    return;
                }
                is_first
            };
            if !is_first {
                bell.notified().await;
            } else if tokio::time::timeout(limits::WINDOW_STALL, bell.notified()).await.is_err() {
                self.control.lock().stalled();
            }
        }
    }
}

/// A request's finish tag in self-clocked fair queueing, and its number among the arrivals. Connections get equal bytes, so a small request
/// passes large ones, but not for ever.
type Rank = (u64, u64);

/// Leaves the queue when its request goes on, or is given up.
struct WindowWaiter<'a> {
    window: &'a ProduceWindow,
    rank: Rank,
}

impl Drop for WindowWaiter<'_> {
    fn drop(&mut self) {
        let mut control = self.window.control.lock();
        control.waiting.remove(&self.rank);
        control.wake_first();
    }
}

/// What one connection has in the window.
pub(crate) struct ProduceFlow {
    window: Arc<ProduceWindow>,
    in_flight: Arc<AtomicU64>,
    heavy_until: Monotonic,
}

impl ProduceFlow {
    /// Waits until a request of so many bytes may go on. One that is larger than the window goes alone.
    pub(crate) async fn take(&mut self, now: Monotonic, bytes: u64) -> WindowShare {
        if self.in_flight.load(Ordering::Relaxed) + bytes > limits::LIGHT_BYTES_MAX {
            self.heavy_until = now + limits::FLOW_MEMORY;
        }
        let is_heavy = now < self.heavy_until;
        if is_heavy {
            self.window.take_in_turn(bytes).await;
        } else {
            self.window.control.lock().light_until = now + limits::FLOW_MEMORY;
        }
        self.in_flight.fetch_add(bytes, Ordering::Relaxed);
        let window = is_heavy.then(|| Arc::clone(&self.window));
        WindowShare { window, of_flow: Arc::clone(&self.in_flight), bytes }
    }
}

/// To be dropped when the request is decided.
pub(crate) struct WindowShare {
    /// `None` of a light connection.
    window: Option<Arc<ProduceWindow>>,
    of_flow: Arc<AtomicU64>,
    bytes: u64,
}

impl Drop for WindowShare {
    fn drop(&mut self) {
        self.of_flow.fetch_sub(self.bytes, Ordering::Relaxed);
        if let Some(window) = &self.window {
            let mut control = window.control.lock();
            control.taken -= self.bytes;
            control.wake_first();
        }
    }
}

/// The rules, without a clock or a wait.
#[derive(Debug)]
struct WindowControl {
    size: u64,
    taken: u64,
    /// At most one request of each connection.
    waiting: BTreeMap<Rank, Arc<Notify>>,
    /// The finish tag of the last one that went on.
    served: u64,
    arrivals: u64,
    /// Whether a request has found no room since the last round. A window that nobody fills does not grow.
    was_full: bool,
    /// Those in flight, of all shards.
    large_rounds: usize,
    light_until: Monotonic,
    /// About what a round takes on this disk however little it carries.
    round_floor: Duration,
}

impl Default for WindowControl {
    fn default() -> Self {
        Self {
            size: limits::WINDOW_BYTES_FIRST,
            taken: 0,
            waiting: BTreeMap::new(),
            served: 0,
            arrivals: 0,
            was_full: false,
            large_rounds: 0,
            light_until: Monotonic::ZERO,
            round_floor: limits::ROUND_TARGET,
        }
    }
}

impl WindowControl {
    fn enqueue(&mut self, bytes: u64, bell: Arc<Notify>) -> Rank {
        self.arrivals += 1;
        let rank = (self.served + bytes, self.arrivals);
        self.waiting.insert(rank, bell);
        rank
    }

    fn wake_first(&self) {
        self.waiting.values().take(1).for_each(|bell| bell.notify_one());
    }

    fn try_take(&mut self, bytes: u64) -> bool {
        let fits = self.taken == 0 || self.taken + bytes <= self.size;
        self.taken += if fits { bytes } else { 0 };
        self.was_full |= !fits;
        fits
    }

    fn round_done(&mut self, now: Monotonic, bytes: u64, took: Duration) {
        self.large_rounds -= usize::from(is_large(bytes));
        // Small rounds raise it slowly: the quickest one ever may have had nothing to write.
        let rise = if is_large(bytes) { Duration::ZERO } else { took / 256 };
        self.round_floor = (self.round_floor + rise).min(took).min(limits::ROUND_TARGET);
        let target = if now < self.light_until { limits::ROUND_TARGET_LIGHT } else { limits::ROUND_TARGET };
        let is_long = took > target + 2 * self.round_floor;
        if is_long && is_large(bytes) {
            self.resize(self.size - self.size / 4);
        } else if std::mem::take(&mut self.was_full) && !is_long {
            self.resize(self.size + bytes.min(self.size) / 8);
        }
    }

    /// Nothing has come back for a while. Unless the disk is the reason, it is distant followers or a partition without a majority: neither
    /// may stop the others.
    fn stalled(&mut self) {
        if self.large_rounds == 0 {
            self.resize(self.size.max(self.taken) + limits::WINDOW_BYTES_MIN);
        }
    }

    fn resize(&mut self, size: u64) {
        self.size = size.clamp(limits::WINDOW_BYTES_MIN, limits::WINDOW_BYTES_MAX);
    }
}

const fn is_large(round_bytes: u64) -> bool {
    round_bytes >= limits::LARGE_ROUND_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::{Pin, pin};
    use std::task::{Context, Poll, Waker};

    const MIB: u64 = 1 << 20;
    const NOW: Monotonic = Monotonic(1);

    /// The longest round and the least MiB a second, once producers have kept the window full for a while.
    fn settled(mut control: WindowControl, sync_ms: u64, mib_a_second: u64) -> (Duration, f64) {
        let sync = Duration::from_millis(sync_ms);
        control.round_done(NOW, 0, sync);
        let mut round = || {
            while control.try_take(64 << 10) {}
            let bytes = std::mem::take(&mut control.taken);
            let took = sync + Duration::from_micros(bytes * 1_000_000 / (mib_a_second * MIB));
            control.large_rounds += 1;
            control.round_done(NOW, bytes, took);
            (took, bytes as f64 / MIB as f64 / took.as_secs_f64())
        };
        let rounds: Vec<_> = (0..200).map(|_| round()).collect();
        rounds[100..].iter().fold(rounds[100], |worst, round| (worst.0.max(round.0), worst.1.min(round.1)))
    }

    #[test]
    fn rounds_stay_short_and_the_disk_busy_however_fast_it_is() {
        for (sync_ms, rate) in [(1, 20), (10, 100), (1, 500), (2, 5000)] {
            let (longest, slowest) = settled(WindowControl::default(), sync_ms, rate);
            assert!(longest < limits::ROUND_TARGET * 3 / 2, "{rate} MiB/s: {longest:?}");
            assert!(slowest > 0.85 * rate as f64, "{rate} MiB/s: {slowest}");
        }
    }

    #[test]
    fn beside_a_light_connection_rounds_are_a_few_syncs_long() {
        for (sync_ms, rate) in [(10, 100), (1, 500), (2, 5000)] {
            let control =
                WindowControl { light_until: NOW + limits::FLOW_MEMORY, ..WindowControl::default() };
            let (longest, slowest) = settled(control, sync_ms, rate);
            assert!(longest < Duration::from_millis(6 + 3 * sync_ms), "{rate} MiB/s: {longest:?}");
            assert!(slowest > 0.5 * rate as f64, "{rate} MiB/s: {slowest}");
        }
    }

    #[test]
    fn small_rounds_that_are_slow_and_quick_ones_that_nobody_waits_for_change_nothing() {
        let window = ProduceWindow::default();
        for (bytes, ms) in [(MIB, 1), (1024, 900), (MIB, 1)] {
            window.round_begun(bytes);
            window.round_done(NOW, bytes, Duration::from_millis(ms));
            assert_eq!(window.size(), limits::WINDOW_BYTES_FIRST);
        }
    }

    fn poll<F: Future>(future: Pin<&mut F>) -> Poll<F::Output> {
        future.poll(&mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn heavy_connections_get_equal_bytes_and_light_ones_pass() {
        let window = Arc::new(ProduceWindow::default());
        window.round_begun(MIB);
        let [mut one, mut other, mut light] = [(); 3].map(|()| window.flow());
        let most = one.take(NOW, limits::WINDOW_BYTES_FIRST - MIB).await;
        let mut large = pin!(other.take(NOW, 2 * MIB));
        assert!(poll(large.as_mut()).is_pending());
        for _ in 0..3 {
            assert!(poll(pin!(one.take(NOW, MIB / 2))).is_ready());
        }
        let mut small = pin!(one.take(NOW, MIB / 2));
        assert!(poll(small.as_mut()).is_pending(), "it fits, but its connection has had its share");
        let passed = poll(pin!(light.take(NOW, limits::LIGHT_BYTES_MAX)));
        assert!(passed.is_ready());
        assert!(poll(pin!(light.take(NOW, MIB))).is_pending(), "it is light no more");
        drop(most);
        assert!(poll(large).is_ready() && poll(small).is_ready());
        assert_eq!(window.control.lock().taken, 0);
    }

    #[tokio::test]
    async fn requests_that_are_never_decided_hold_up_nobody() {
        let window = Arc::new(ProduceWindow::default());
        let _never = window.flow().take(NOW, 60 * MIB).await;
        assert!(tokio::time::timeout(Duration::from_secs(20), window.flow().take(NOW, MIB)).await.is_ok());
    }
}
