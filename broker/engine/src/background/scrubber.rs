//! The scrubber, a background thread that verifies the checksums of stored data at a bounded rate.

use std::io;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

use raftline_storage::{Disk, Scrub, SegmentListing, Suspect};

use crate::limits;
use crate::panic_guard::AbortOnPanic;

/// A finding of the background checksum scan (the scrubber). The shard that owns the affected log must verify the
/// finding.
pub enum ScrubEvent {
    /// A position at which the checksum scan found no valid entry. The shard that owns the log checks whether the data
    /// is corrupt there or simply ends there.
    Suspect(Suspect),
    /// A listing of the existing log files.
    Files(Arc<SegmentListing>),
}

/// The handle of the background thread that verifies the checksums of all logs.
pub struct Scrubber {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Scrubber {
    /// Starts the thread, which passes its observations to `tell`.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start<D: Disk>(
        disk: D,
        groups_dir: PathBuf,
        tell: impl Fn(ScrubEvent) + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, stopped) = mpsc::channel();
        let mut scrub = Scrub::new(disk.clone(), groups_dir.clone());
        let builder = Builder::new()
            .name("scrub".into())
            .stack_size(limits::SMALL_STACK_BYTES);
        let thread = builder.spawn(move || {
            let _guard = AbortOnPanic;
            let mut until_step = limits::SCRUB_INTERVAL;
            let mut until_listing = limits::LISTING_INTERVAL;
            let mut pass = Pass::first();

            loop {
                let wait = until_step.min(until_listing);
                if stopped.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                    return;
                }

                until_step = until_step.saturating_sub(wait);
                until_listing = until_listing.saturating_sub(wait);
                if until_listing.is_zero() {
                    let listing = SegmentListing::of(&disk, &groups_dir);
                    let groups = u32::try_from(listing.groups()).unwrap_or(u32::MAX);
                    until_listing =
                        limits::LISTING_INTERVAL.max(limits::LISTING_PAUSE_PER_LOG * groups);
                    tell(ScrubEvent::Files(Arc::new(listing)));
                }

                if until_step.is_zero() {
                    until_step = match scrub_step(&mut scrub, pass.step_bytes(), &tell) {
                        ControlFlow::Continue(bytes) => pass.stepped(bytes),
                        ControlFlow::Break(()) => pass.ended(),
                    };
                }
            }
        })?;

        Ok(Self { stop, thread })
    }

    /// Stops the thread and waits for it.
    pub fn stop(self) {
        drop(self.stop);
        drop(self.thread.join());
    }
}

/// Verifies up to `bytes_max` stored bytes and returns the number read, or `Break` at the end of a pass over all logs.
fn scrub_step<D: Disk>(
    scrub: &mut Scrub<D>,
    bytes_max: u64,
    tell: &impl Fn(ScrubEvent),
) -> ControlFlow<(), u64> {
    let mut bytes_left = bytes_max;
    for _ in 0..limits::SCRUB_STEP_FILES {
        match scrub.step(bytes_left) {
            Ok(seen) if seen.is_end => return ControlFlow::Break(()),
            Ok(seen) => {
                seen.suspect
                    .into_iter()
                    .map(ScrubEvent::Suspect)
                    .for_each(tell);
                bytes_left = bytes_left.saturating_sub(seen.bytes);
            }
            Err(error) => {
                tracing::debug!(%error, "failed to list the partitions' log directories under --data-dir, \
                    so the background check for corrupt log files is postponed. Check the disk if this \
                    repeats");
                return ControlFlow::Break(());
            }
        }

        if bytes_left == 0 {
            break;
        }
    }

    ControlFlow::Continue(bytes_max - bytes_left)
}

/// The state that limits the read rate during one checksum scan of all logs. If the logs hold at most
/// [`limits::SCRUB_FAST_BYTES`], corruption is found and repaired within a minute.
struct Pass {
    fast_bytes_left: u64,
    /// The time that the current checksum scan of all logs has spent reading at its higher rate limit,
    /// `SCRUB_FAST_STEP_BYTES` per step. Each scan starts at that rate.
    fast: Duration,
    /// The time that the current checksum scan of all logs has spent reading less than `SCRUB_FAST_STEP_BYTES` per
    /// step, because it was throttled or its files were small. It determines the pause before the next scan.
    slow: Duration,
}

impl Pass {
    /// Returns the rate limits for the first checksum scan after startup. Later scans slow down after
    /// `SCRUB_FAST_BYTES`, but this one does not, because startup does not verify the entries of sealed segments.
    const fn first() -> Self {
        Self {
            fast_bytes_left: u64::MAX,
            fast: Duration::ZERO,
            slow: Duration::ZERO,
        }
    }

    const fn step_bytes(&self) -> u64 {
        if self.fast_bytes_left > 0 {
            limits::SCRUB_FAST_STEP_BYTES
        } else {
            limits::SCRUB_STEP_BYTES
        }
    }

    /// Records that one step of the checksum scan has read `bytes`, and returns how long to pause before the next step.
    fn stepped(&mut self, bytes: u64) -> Duration {
        let was_fast = self.fast_bytes_left > 0 && bytes >= limits::SCRUB_FAST_STEP_BYTES;
        *if was_fast {
            &mut self.fast
        } else {
            &mut self.slow
        } += limits::SCRUB_INTERVAL;
        self.fast_bytes_left = self.fast_bytes_left.saturating_sub(bytes);
        limits::SCRUB_INTERVAL
    }

    /// Resets the state after a complete checksum scan of all logs, and returns how long to pause before the next scan.
    fn ended(&mut self) -> Duration {
        let rest = (self.slow * 4).clamp(limits::SCRUB_PERIOD_MIN, limits::SCRUB_PAUSE_MAX);
        let rest = rest.saturating_sub(self.fast).max(limits::SCRUB_INTERVAL);
        *self = Self {
            fast_bytes_left: limits::SCRUB_FAST_BYTES,
            ..Self::first()
        };
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_rounds::rounds;
    use raftline_storage::SimDisk;

    /// Returns the time from the start of one checksum scan of `stored` bytes to the start of the next.
    fn period(pass: &mut Pass, mut stored: u64) -> Duration {
        let mut took = Duration::ZERO;
        while stored > 0 {
            let bytes = pass.step_bytes().min(stored);
            stored -= bytes;
            took += pass.stepped(bytes);
        }
        took + pass.ended()
    }

    #[test]
    fn one_gibibyte_is_scrubbed_every_forty_seconds_and_more_data_at_a_low_rate() {
        let mut pass = Pass::first();
        assert!(
            period(&mut pass, 20 << 30) < Duration::from_secs(520),
            "the first pass is fast throughout"
        );

        for stored in [1 << 20, 100 << 20, 1 << 30, (1 << 30) + (16 << 20)] {
            let seconds = period(&mut pass, stored).as_secs();
            assert!((40..=41).contains(&seconds), "{stored} bytes: {seconds} s");
        }

        let rate = (20 << 30) / period(&mut pass, 20 << 30).as_secs();
        assert!(rate < 5 << 19, "{rate} bytes a second");
    }

    #[test]
    fn scrubber_visits_all_groups_and_stops_on_request() {
        let disk = SimDisk::new();
        let round = rounds(&disk, 0, 20);
        round.run().expect("the simulated disk works");

        let (sender, suspects) = mpsc::channel();
        let tell = move |sighting| {
            if let ScrubEvent::Suspect(suspect) = sighting {
                let _ = sender.send(suspect);
            }
        };
        let scrubber = Scrubber::start(disk, "/data/groups".into(), tell).expect("a thread");

        let mut groups: Vec<_> = (0..20)
            .map(|_| {
                suspects
                    .recv_timeout(Duration::from_secs(60))
                    .expect("the end of a file")
                    .group
            })
            .collect();
        groups.dedup();
        assert_eq!(groups.len(), 20);

        scrubber.stop();
        assert!(suspects.recv().is_err(), "the thread has ended");
    }
}
