//! The produce window, which limits a broker's produced bytes that are waiting for a majority (docs/decisions/0034).
//!
//! Every admitted byte must be written to disk, and later requests wait behind it. The window therefore shrinks when a
//! sync round (a shard's batch of fsyncs) is slow, and requests that do not fit wait in the API. A connection with few
//! bytes in flight is *light* and never waits here. While a light connection is active, the window aims at shorter
//! rounds.

use crate::limits;
use parking_lot::Mutex;
use raftline_proto::time::Monotonic;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::Notify;

/// The limit on produced bytes that wait for a majority, shared by all APIs and shards of a broker.
#[derive(Debug, Default)]
pub struct ProduceWindow {
    control: Mutex<WindowControl>,
}

impl ProduceWindow {
    /// Creates the counter of uncommitted produced bytes for one Kafka connection or one gRPC produce stream.
    pub fn flow(self: &Arc<Self>) -> ProduceFlow {
        ProduceFlow {
            window: Arc::clone(self),
            in_flight: Arc::default(),
            heavy_until: Monotonic::ZERO,
        }
    }

    /// Records that a shard has started a batch of fsyncs that covers `bytes` of entries.
    pub(crate) fn round_begun(&self, bytes: u64) {
        if is_large(bytes) {
            self.control.lock().large_rounds += 1;
        }
    }

    /// Records the end of a batch of fsyncs. Call it once for each [`ProduceWindow::round_begun`], with the same
    /// `bytes`. `rounds_overlap` is true while a shard may run several batches of fsyncs at once.
    pub(crate) fn round_done(
        &self,
        now: Monotonic,
        bytes: u64,
        took: Duration,
        rounds_overlap: bool,
    ) {
        let mut control = self.control.lock();
        control.rounds_overlap = rounds_overlap;
        control.round_done(now, bytes, took);
    }

    /// Returns the current limit on uncommitted produced bytes, which is at least [`limits::WINDOW_BYTES_MIN`].
    pub fn size(&self) -> u64 {
        self.control.lock().size
    }

    async fn take_in_turn(&self, bytes: u64) {
        let bell = Arc::new(Notify::new());
        let waiter = WindowWaiter {
            window: self,
            rank: self.control.lock().enqueue(bytes, Arc::clone(&bell)),
        };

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
            } else if tokio::time::timeout(limits::WINDOW_STALL, bell.notified())
                .await
                .is_err()
            {
                self.control.lock().stalled();
            }
        }
    }
}

/// The sort key of a produce request that waits for admission: its virtual finish time under self-clocked fair
/// queueing, then its arrival number. This order gives each connection an equal share of bytes. A small request thus
/// overtakes large ones but cannot starve them.
type Rank = (u64, u64);

/// A guard that removes its request from the queue when the request is admitted or cancelled.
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

/// One connection's usage of the broker-wide limit on uncommitted produced bytes (the produce window).
pub struct ProduceFlow {
    window: Arc<ProduceWindow>,
    in_flight: Arc<AtomicU64>,
    heavy_until: Monotonic,
}

impl ProduceFlow {
    /// Waits until a request of `bytes` fits within the limit on uncommitted bytes. A request larger than the whole
    /// limit proceeds alone.
    pub async fn take(&mut self, now: Monotonic, bytes: u64) -> WindowShare {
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
        WindowShare {
            window,
            of_flow: Arc::clone(&self.in_flight),
            bytes,
        }
    }
}

/// A request's reservation within the limit on uncommitted produced bytes. Drop it when the request has committed or
/// failed.
pub struct WindowShare {
    /// The broker-wide limit to which the reserved bytes are returned. `None` if the connection has so few bytes in
    /// flight that it is exempt from the limit.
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

/// The logic that adjusts the limit on uncommitted produced bytes, and orders the requests that wait because of it. It
/// reads no clock and never blocks.
#[derive(Debug)]
struct WindowControl {
    size: u64,
    taken: u64,
    /// The waiting requests, at most one per connection.
    waiting: BTreeMap<Rank, Arc<Notify>>,
    /// The virtual clock with which waiting produce requests are ordered fairly between connections. It holds the
    /// virtual finish time of the last request that was allowed to proceed.
    served: u64,
    arrivals: u64,
    /// True if a produce request has had to wait for the broker's limit on uncommitted bytes since the last batch of
    /// fsyncs. The limit is raised only if requests actually reach it.
    was_full: bool,
    /// The number of running batches of fsyncs, over all shards, that cover at least `LARGE_ROUND_BYTES`.
    large_rounds: usize,
    light_until: Monotonic,
    /// The estimated duration of the smallest possible batch of fsyncs on this disk.
    round_floor: Duration,
    /// True while shards may start a batch of fsyncs beside a running one.
    rounds_overlap: bool,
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
            rounds_overlap: false,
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
        for bell in self.waiting.values().take(1) {
            bell.notify_one();
        }
    }

    fn try_take(&mut self, bytes: u64) -> bool {
        let fits = self.taken == 0 || self.taken + bytes <= self.size;
        self.taken += if fits { bytes } else { 0 };
        self.was_full |= !fits;
        fits
    }

    fn round_done(&mut self, now: Monotonic, bytes: u64, took: Duration) {
        self.large_rounds -= usize::from(is_large(bytes));

        // Small rounds raise the estimate slowly, because the fastest round so far may have had nothing to write.
        let rise = if is_large(bytes) {
            Duration::ZERO
        } else {
            took / 256
        };
        self.round_floor = (self.round_floor + rise)
            .min(took)
            .min(limits::ROUND_TARGET);

        let target = if now < self.light_until {
            limits::ROUND_TARGET_LIGHT
        } else {
            limits::ROUND_TARGET
        };

        // A request does not wait for the running round while rounds overlap, so its own round may take longer.
        let floors = if self.rounds_overlap { 3 } else { 2 };
        let is_long = took > target + floors * self.round_floor;

        if is_long && is_large(bytes) {
            self.resize(self.size - self.size / 4);
        } else if !is_large(bytes) && self.large_rounds > 0 {
            // The large round that is still running says more about the disk.
        } else if std::mem::take(&mut self.was_full) && !is_long {
            self.resize(self.size + bytes.min(self.size) / 8);
        }
    }

    /// Raises the limit on uncommitted produced bytes after a period in which no request completed, unless a large
    /// fsync caused the delay. Otherwise a partition with distant followers or without a majority could use up the
    /// limit and block all other partitions.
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

    /// Simulates producers that always use up the limit on uncommitted bytes. Returns the longest fsync time and the
    /// lowest rate in MiB/s once that limit has stopped changing.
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

        rounds[100..].iter().fold(rounds[100], |worst, round| {
            (worst.0.max(round.0), worst.1.min(round.1))
        })
    }

    #[test]
    fn rounds_stay_short_and_the_disk_busy_at_any_disk_speed() {
        for (sync_ms, rate) in [(1, 20), (10, 100), (1, 500), (2, 5000)] {
            let (longest, slowest) = settled(WindowControl::default(), sync_ms, rate);
            assert!(
                longest < limits::ROUND_TARGET * 3 / 2,
                "{rate} MiB/s: {longest:?}"
            );
            assert!(slowest > 0.85 * rate as f64, "{rate} MiB/s: {slowest}");
        }
    }

    #[test]
    fn light_connection_limits_rounds_to_a_few_fsync_times() {
        for (sync_ms, rate) in [(10, 100), (1, 500), (2, 5000)] {
            let control = WindowControl {
                light_until: NOW + limits::FLOW_MEMORY,
                ..WindowControl::default()
            };
            let (longest, slowest) = settled(control, sync_ms, rate);
            assert!(
                longest < Duration::from_millis(6 + 3 * sync_ms),
                "{rate} MiB/s: {longest:?}"
            );
            assert!(slowest > 0.5 * rate as f64, "{rate} MiB/s: {slowest}");
        }
    }

    #[test]
    fn overlapping_rounds_may_take_one_more_fsync_time() {
        let [serial, overlapping] = [false, true].map(|rounds_overlap| {
            let control = WindowControl {
                light_until: NOW + limits::FLOW_MEMORY,
                rounds_overlap,
                ..WindowControl::default()
            };
            settled(control, 10, 100)
        });

        assert!(overlapping.0 < Duration::from_millis(40), "{overlapping:?}");
        assert!(overlapping.1 > serial.1, "{overlapping:?}, {serial:?}");
    }

    #[test]
    fn slow_small_rounds_and_fast_uncontended_rounds_do_not_resize_the_window() {
        let window = ProduceWindow::default();
        for (bytes, ms) in [(MIB, 1), (1024, 900), (MIB, 1)] {
            window.round_begun(bytes);
            window.round_done(NOW, bytes, Duration::from_millis(ms), false);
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
        assert!(
            poll(small.as_mut()).is_pending(),
            "it fits, but its connection has had its share"
        );

        let passed = poll(pin!(light.take(NOW, limits::LIGHT_BYTES_MAX)));
        assert!(passed.is_ready());
        assert!(
            poll(pin!(light.take(NOW, MIB))).is_pending(),
            "the connection is no longer light"
        );

        drop(most);
        assert!(poll(large).is_ready() && poll(small).is_ready());
        assert_eq!(window.control.lock().taken, 0);
    }

    #[tokio::test]
    async fn requests_that_never_complete_do_not_block_others() {
        let window = Arc::new(ProduceWindow::default());
        let _never = window.flow().take(NOW, 60 * MIB).await;
        assert!(
            tokio::time::timeout(Duration::from_secs(20), window.flow().take(NOW, MIB))
                .await
                .is_ok()
        );
    }
}
