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
                    until_listing = listing_interval(listing.groups(), pass.stored_bytes());
                    tell(ScrubEvent::Files(Arc::new(listing)));
                }

                if until_step.is_zero() {
                    until_step = match scrub_step(&mut scrub, pass.step_bytes(), &tell) {
                        ControlFlow::Continue(step) => pass.stepped(step),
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

/// Returns the time between two listings of `log_count` logs. Many logs with little data are listed less often.
fn listing_interval(log_count: usize, stored_bytes: u64) -> Duration {
    let log_count = u32::try_from(log_count).unwrap_or(u32::MAX);
    let large_count =
        u32::try_from(stored_bytes / limits::LISTING_BYTES_PER_LOG).unwrap_or(u32::MAX);
    let small_count = log_count
        .saturating_sub(limits::LISTING_FAST_LOGS)
        .saturating_sub(large_count);

    limits::LISTING_INTERVAL.max(limits::LISTING_PAUSE_PER_LOG * log_count)
        + limits::LISTING_PAUSE_PER_SMALL_LOG * small_count
}

/// The work of one step of the checksum scan.
#[derive(Clone, Copy, Default)]
struct Step {
    bytes: u64,
    /// The number of files that the step finished.
    files: u32,
}

/// Verifies up to `bytes_max` stored bytes. Returns `Break` at the end of a pass over all logs.
fn scrub_step<D: Disk>(
    scrub: &mut Scrub<D>,
    bytes_max: u64,
    tell: &impl Fn(ScrubEvent),
) -> ControlFlow<(), Step> {
    let mut step = Step::default();
    let mut suspects = Vec::new();
    let mut is_end = false;

    for _ in 0..limits::SCRUB_STEP_FILES {
        match scrub.step(bytes_max - step.bytes) {
            Ok(seen) => {
                step.bytes += seen.bytes;
                step.files += u32::from(seen.suspect.is_some());
                suspects.extend(seen.suspect);
                is_end = seen.is_end;
            }
            Err(error) => {
                tracing::debug!(%error, "failed to list the partitions' log directories under --data-dir, \
                    so the background check for corrupt log files is postponed. Check the disk if this \
                    repeats");
                is_end = true;
            }
        }

        if is_end || step.bytes >= bytes_max {
            break;
        }
    }

    // Every file ends with a suspect. Sent together, they wake an idle shard once.
    for suspect in suspects {
        tell(ScrubEvent::Suspect(suspect));
    }

    if is_end {
        ControlFlow::Break(())
    } else {
        ControlFlow::Continue(step)
    }
}

/// The state that limits the rate of one checksum scan of all logs. docs/limits.md states the resulting times.
#[derive(Default)]
struct Pass {
    /// True for the first scan after startup. It never slows down, because startup does not verify the entries of
    /// sealed segments.
    is_first: bool,
    /// The bytes that the previous scan read.
    previous_bytes: u64,
    bytes: u64,
    files: u32,
    /// The sum of the pauses so far.
    elapsed: Duration,
    /// The part of `elapsed` that followed steps beyond `SCRUB_FAST_BYTES`.
    slow: Duration,
}

impl Pass {
    fn first() -> Self {
        Self {
            is_first: true,
            ..Self::default()
        }
    }

    /// Estimates the size of all logs.
    fn stored_bytes(&self) -> u64 {
        self.previous_bytes.max(self.bytes)
    }

    const fn is_fast(&self) -> bool {
        self.is_first || self.bytes < limits::SCRUB_FAST_BYTES
    }

    fn step_bytes(&self) -> u64 {
        if self.is_fast() {
            return limits::SCRUB_FAST_STEP_BYTES;
        }

        let step_count = limits::SCRUB_PASS_TARGET.as_millis() / limits::SCRUB_INTERVAL.as_millis();
        let bytes = u128::from(self.stored_bytes()).div_ceil(step_count);
        u64::try_from(bytes)
            .unwrap_or(u64::MAX)
            .clamp(limits::SCRUB_STEP_BYTES, limits::SCRUB_FAST_STEP_BYTES)
    }

    /// Records one step, and returns how long to pause before the next.
    fn stepped(&mut self, step: Step) -> Duration {
        if !self.is_fast() {
            self.slow += limits::SCRUB_INTERVAL;
        }
        self.bytes += step.bytes;
        self.files = self.files.saturating_add(step.files);

        let mut pause = limits::SCRUB_INTERVAL;
        if !self.is_first {
            let slow_files = self.files.saturating_sub(limits::SCRUB_FAST_FILES);
            let due = limits::SCRUB_TIME_PER_FILE * slow_files;
            pause = pause.max(due.saturating_sub(self.elapsed));
        }

        self.elapsed += pause;
        pause
    }

    /// Resets the state after a complete scan, and returns how long to pause before the next.
    fn ended(&mut self) -> Duration {
        let rest = (self.slow * 4)
            .min(limits::SCRUB_PAUSE_MAX)
            .max(limits::SCRUB_PERIOD_MIN.saturating_sub(self.elapsed))
            .max(limits::SCRUB_INTERVAL);

        *self = Self {
            previous_bytes: self.bytes,
            ..Self::default()
        };
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_rounds::rounds;
    use raftline_storage::SimDisk;

    const DAY: Duration = Duration::from_hours(24);

    /// Scans files that hold `bytes` in total, and returns the time that this takes.
    fn scan_large_files(pass: &mut Pass, mut bytes: u64) -> Duration {
        let mut took = Duration::ZERO;
        while bytes > 0 {
            let step = Step {
                bytes: pass.step_bytes().min(bytes),
                files: 0,
            };
            bytes -= step.bytes;
            took += pass.stepped(step);
        }
        took
    }

    /// Scans the two files of each of `log_count` idle logs, and returns the time that this takes.
    fn scan_idle_logs(pass: &mut Pass, log_count: u32) -> Duration {
        let step = Step {
            bytes: 16 * (16 << 10),
            files: 16,
        };

        let mut took = Duration::ZERO;
        for _ in 0..log_count / 8 {
            took += pass.stepped(step);
        }
        took
    }

    /// Returns the time from the start of one scan of `stored` bytes to the start of the next.
    fn period(pass: &mut Pass, stored: u64) -> Duration {
        scan_large_files(pass, stored) + pass.ended()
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
    fn a_large_disk_is_scrubbed_in_a_week_at_a_bounded_rate() {
        let step_bytes = |stored| {
            let pass = Pass {
                previous_bytes: stored,
                bytes: limits::SCRUB_FAST_BYTES,
                ..Pass::default()
            };
            pass.step_bytes()
        };

        for stored in [2_u64 << 40, 10 << 40, 23 << 40] {
            let step_count = u32::try_from(stored / step_bytes(stored)).unwrap();
            let took = limits::SCRUB_INTERVAL * step_count;
            assert!(
                DAY * 6 < took && took <= DAY * 7,
                "{stored} bytes: {took:?}"
            );
        }

        assert_eq!(step_bytes(1 << 40), limits::SCRUB_STEP_BYTES);
        assert_eq!(step_bytes(100 << 40), limits::SCRUB_FAST_STEP_BYTES);
    }

    #[test]
    fn idle_logs_are_scrubbed_at_sixteen_files_a_second_after_the_first_pass() {
        let mut pass = Pass::first();
        assert_eq!(scan_idle_logs(&mut pass, 10_000).as_secs(), 125);
        pass.ended();

        assert_eq!(scan_idle_logs(&mut pass, 10_000).as_secs(), 1210);
        pass.ended();

        let period = scan_idle_logs(&mut pass, 320) + pass.ended();
        assert_eq!(period, limits::SCRUB_PERIOD_MIN);
    }

    #[test]
    fn idle_logs_do_not_slow_the_scan_of_a_large_disk() {
        let mut pass = Pass::default();
        scan_large_files(&mut pass, 20 << 30);

        assert_eq!(scan_idle_logs(&mut pass, 10_000).as_secs(), 125);
    }

    #[test]
    fn only_many_small_logs_are_listed_less_often() {
        for (log_count, stored_bytes, seconds) in [
            (10, 0, 5),
            (1000, 0, 10),
            (10_000, 0, 550),
            (10_000, 10 << 30, 100),
        ] {
            assert_eq!(listing_interval(log_count, stored_bytes).as_secs(), seconds);
        }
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
