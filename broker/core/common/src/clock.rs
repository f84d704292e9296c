//! The only module that reads the system clocks. All other code receives the time as an argument.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use raftline_proto::time::{Monotonic, Now, Timestamp};

/// The monotonic clock and the wall clock of this process. Copies agree with each other.
///
/// The monotonic clock keeps running while the machine is suspended. Deadlines therefore expire during a suspension,
/// and the wall clock does not appear to jump after it.
///
/// The reported wall time advances from the last trusted reading of the system clock ([`Clock::sync_to_system`]), or from the
/// reading at startup. A system clock that was just set to another day thus affects no record, offset or group.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    /// The zero of the monotonic clock, in microseconds since boot.
    started: u64,
    /// The reported wall time minus the monotonic time, in microseconds.
    ahead: &'static AtomicI64,
}

impl Clock {
    /// Creates a clock whose monotonic time starts now. `main` calls this once and passes copies around.
    #[must_use]
    pub fn start() -> Self {
        // The leak happens once per process.
        let clock = Self {
            started: micros_since_boot(),
            ahead: Box::leak(Box::default()),
        };
        clock.sync_to_system(0);
        clock
    }

    /// Returns the monotonic time and the trusted wall time.
    #[must_use]
    pub fn now(&self) -> Now {
        let monotonic = self.monotonic();
        let ahead = self.ahead.load(Ordering::Relaxed);
        Now {
            monotonic,
            wall: Timestamp(micros(monotonic).saturating_add(ahead).max(0) / 1000),
        }
    }

    /// Returns the monotonic time and the system's uncorrected wall time, for the clock skew check.
    #[must_use]
    pub fn system_now(&self) -> Now {
        Now {
            monotonic: self.monotonic(),
            wall: Self::wall(),
        }
    }

    /// Makes the wall time that this clock returns match the system clock again. If the system clock is known to be
    /// `ahead_of_right` milliseconds fast, that error is subtracted.
    pub fn sync_to_system(&self, ahead_of_right: i64) {
        self.set_ahead(self.system_ahead(), ahead_of_right);
    }

    /// Does the same as [`Clock::sync_to_system`], unless the system clock was set after the check that found its error.
    /// `checked` is its distance from the monotonic clock at that check, in milliseconds. A step that passed unchecked
    /// even for a moment would expire keys and deliver delayed records.
    pub fn sync_to_checked(&self, checked: i64, ahead_of_right: i64) {
        let ahead = self.system_ahead();
        if (ahead / 1000).abs_diff(checked) < UNCHECKED_MS_MAX {
            self.set_ahead(ahead, ahead_of_right);
        }
    }

    fn system_ahead(&self) -> i64 {
        Self::wall_micros().saturating_sub(micros(self.monotonic()))
    }

    fn set_ahead(&self, ahead: i64, ahead_of_right: i64) {
        self.ahead.store(
            ahead.saturating_sub(ahead_of_right.saturating_mul(1000)),
            Ordering::Relaxed,
        );
    }

    /// Reads the monotonic clock.
    #[must_use]
    pub fn monotonic(&self) -> Monotonic {
        Monotonic(micros_since_boot().saturating_sub(self.started))
    }

    /// Returns the monotonic time `span` from now, for use as a deadline.
    #[must_use]
    pub fn after(&self, span: Duration) -> Monotonic {
        self.monotonic() + span
    }

    /// Returns the earlier of `deadline` and the time `at_most` from now.
    #[must_use]
    pub fn no_later_than(&self, deadline: Option<Monotonic>, at_most: Duration) -> Monotonic {
        let longest = self.after(at_most);
        deadline.map_or(longest, |deadline| deadline.min(longest))
    }

    /// Returns the wall time minus the time since boot, in milliseconds. The value changes only when the system clock
    /// is set, and is the same for all processes of the machine.
    #[must_use]
    pub fn boot_wall_time() -> i64 {
        let since_boot = i64::try_from(micros_since_boot() / 1000).unwrap_or(i64::MAX);
        Self::wall().get().saturating_sub(since_boot)
    }

    fn wall() -> Timestamp {
        Timestamp(Self::wall_micros() / 1000)
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this is the place that reads the clock"
    )]
    fn wall_micros() -> i64 {
        // A time before 1970 means that the clock was never set. Records are then dated 1970, and nothing breaks.
        let since_epoch = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap_or(Duration::ZERO);
        i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX)
    }
}

fn micros(time: Monotonic) -> i64 {
    i64::try_from(time.0).unwrap_or(i64::MAX)
}

/// Returns the time since boot, including time spent suspended. It must be cheap, because every request calls it
/// several times.
fn micros_since_boot() -> u64 {
    let time = raftline_platform::time_since_boot();
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u32::try_from(time.tv_nsec).unwrap_or(0);
    seconds
        .saturating_mul(1_000_000)
        .saturating_add(u64::from(nanos / 1000))
}

/// The largest difference between two readings of the system clock's offset that is not a step.
const UNCHECKED_MS_MAX: u64 = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copies_agree_and_never_go_back() {
        let clock = Clock::start();
        let copy = clock;
        let first = clock.monotonic();
        let second = copy.monotonic();
        assert!(second >= first);
        assert!(copy.after(Duration::from_secs(1)) > second);
        assert!(clock.now().wall > Timestamp(1_600_000_000_000));
    }

    #[test]
    fn a_step_after_the_check_is_not_followed() {
        const DAY: i64 = 24 * 3_600_000;
        let clock = Clock::start();
        clock.sync_to_system(DAY);

        clock.sync_to_checked(clock.system_ahead() / 1000 - DAY, 0);
        assert!(clock.system_now().wall.get() - clock.now().wall.get() > DAY / 2);
    }

    #[test]
    fn reported_wall_time_excludes_the_known_clock_error() {
        const DAY: i64 = 24 * 3_600_000;
        let clock = Clock::start();
        let copy = clock;
        clock.sync_to_system(DAY);
        let told = copy.now().wall.get();
        let machine = copy.system_now().wall.get();
        // Allow an hour, since the test may be paused between the two readings.
        assert!((machine - told - DAY).abs() < 3_600_000, "{told} {machine}");
        clock.sync_to_system(0);
        assert!((copy.now().wall.get() - machine).abs() < 3_600_000);
    }
}
