//! Decides whether this broker's wall clock can be trusted. A clock that is days ahead would make retention delete
//! everything.
//!
//! Brokers exchange their times. With three or more, a clock that differs from the median by more than a bound is
//! distrusted. A clock that jumps relative to the monotonic clock is distrusted at once, with any number of brokers. It
//! is trusted again after staying near the median of at least three clocks for a while. Meanwhile, the correct time is
//! estimated from the median or from the time before the jump.
//!
//! All clocks may jump together, for example after a bad NTP response, and would then confirm each other:
//! 1. Three clocks jump by eight days, and each broker distrusts its own.
//! 2. A minute later, each has been near the median the whole time.
//! 3. All are trusted again, and every record of the last week has expired.
//!
//! So a broker with a distrusted clock reports its corrected time, flagged as distrusted. A flagged time never causes
//! another clock to be distrusted.

use crate::config::Timings;
use alloc::vec::Vec;
use raftline_proto::time::{Monotonic, Now};

/// The estimated error of this broker's wall clock, while the clock is suspected to be wrong.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockDoubt {
    /// How far the clock is ahead of the correct time, in milliseconds, if that is known.
    pub ahead: Option<i64>,
}

/// The wall clock time that another broker reported in a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PeerTime {
    /// How far the peer's time is ahead of the local wall clock, in milliseconds.
    pub ahead: i64,
    /// Whether the peer suspects that its own clock is wrong, and therefore reports a corrected time.
    pub is_doubted: bool,
}

/// Tracks whether this broker's wall clock can be trusted.
#[derive(Debug, Default)]
pub(crate) struct WallClock {
    /// The wall clock's offset from the monotonic clock at the last check, in milliseconds.
    distance: Option<i64>,
    /// The expected offset of the wall clock from the monotonic clock, and when that expectation was last adjusted. A
    /// large difference from it counts as a jump of the wall clock. The expectation follows the actual offset only
    /// slowly, so that many small clock steps add up to a detectable jump.
    right: Option<(i64, Monotonic)>,
    doubt: Option<Doubt>,
}

#[derive(Clone, Copy, Debug)]
struct Doubt {
    /// The time since which this broker's suspect wall clock has stayed near the median of all brokers' clocks. After
    /// long enough, the clock is trusted again.
    right_since: Option<Monotonic>,
    /// How far the clock is ahead of the correct time, if that is known.
    ahead: Option<i64>,
}

impl WallClock {
    /// Creates a tracker for a wall clock that is assumed correct at `now`. If the clock jumps before it is first
    /// checked, that check detects the jump.
    pub fn right(now: Now) -> Self {
        let distance = distance(now);
        Self {
            distance: Some(distance),
            right: Some((distance, now.monotonic)),
            doubt: None,
        }
    }

    /// Checks the clock for jumps and against the live peers' times. Must be called several times a minute.
    pub fn check(&mut self, now: Now, peers: &[PeerTime], timings: &Timings) {
        let bound = i64::try_from(timings.clock_off_max.as_millis()).unwrap_or(i64::MAX);
        let distance = distance(now);
        let moved = self.distance.map_or(0, |before| distance - before);
        self.distance = Some(distance);
        if let Some(doubt) = &mut self.doubt {
            doubt.ahead = doubt.ahead.map(|ahead| ahead + moved);
        }

        let off = self.off(distance, now.monotonic);
        if off.saturating_abs() > bound {
            let ahead = self.doubt.map_or(Some(off), |doubt| doubt.ahead);
            self.doubt = Some(Doubt {
                right_since: None,
                ahead,
            });
            self.right = Some((distance, now.monotonic));
        }

        let is_off =
            |(lower, upper): (i64, i64)| lower.saturating_abs().max(upper.saturating_abs()) > bound;
        let of_trusted = median(peers.iter().filter(|told| !told.is_doubted));
        if self.doubt.is_none() && of_trusted.is_some_and(is_off) {
            self.doubt = Some(Doubt {
                right_since: None,
                ahead: None,
            });
        }

        let Some(doubt) = &mut self.doubt else { return };

        // Estimate the error from trusted peers only, and not from an even split. Estimates that brokers copied from
        // each other would drift a little with each exchange.
        if let Some((lower, upper)) = of_trusted
            && upper.saturating_sub(lower) <= bound
        {
            doubt.ahead = Some(lower.saturating_neg());
        }

        match median(peers.iter()) {
            Some(median) if is_off(median) => doubt.right_since = None,
            Some(_) => {
                let since = *doubt.right_since.get_or_insert(now.monotonic);
                if now.monotonic.since(since) >= timings.clock_settle {
                    self.doubt = None;
                }
            }
            None => {}
        }
    }

    /// Returns how far the wall clock has moved relative to the monotonic clock, in milliseconds, beyond what normal
    /// NTP adjustments explain.
    fn off(&mut self, distance: i64, now: Monotonic) -> i64 {
        let (right, since) = self.right.get_or_insert((distance, now));
        let passed = i64::try_from(now.since(*since).as_millis()).unwrap_or(i64::MAX);
        let follows = passed / DRIFT_DIVISOR;
        if *right == distance || follows > 0 {
            *right += distance.saturating_sub(*right).clamp(-follows, follows);
            *since = now;
        }
        distance.saturating_sub(*right)
    }

    /// Marks the wall clock as wrong because of an error detected before this process started. The tracker must have
    /// been created with the corrected time, if that is known.
    pub fn doubt(&mut self, found: ClockDoubt) {
        self.distance = self
            .distance
            .map(|right| right.saturating_add(found.ahead.unwrap_or(0)));
        self.doubt = Some(Doubt {
            right_since: None,
            ahead: found.ahead,
        });
    }

    /// Marks the wall clock as correct at an operator's request. The clock is marked as wrong again if two peers
    /// disagree with it.
    pub fn trust(&mut self, now: Now) {
        *self = Self::right(now);
    }

    /// Returns the wall clock's [`distance`] at the last check.
    pub const fn checked_distance(&self) -> Option<i64> {
        self.distance
    }

    /// Returns whether the clock must not be used for decisions.
    pub fn is_doubted(&self) -> bool {
        self.doubt.is_some()
    }

    /// Returns the suspected error, or `None` if the clock is trusted.
    pub fn doubted(&self) -> Option<ClockDoubt> {
        self.doubt.map(|doubt| ClockDoubt { ahead: doubt.ahead })
    }
}

/// The largest wall clock adjustment that counts as normal time synchronisation and not as a jump, as a divisor of the
/// elapsed time. One part in 2000 is 43 s a day.
const DRIFT_DIVISOR: i64 = 2000;

/// Returns the wall clock's offset from the monotonic clock, in milliseconds. It changes only when the wall clock is
/// set.
#[must_use]
pub fn distance(now: Now) -> i64 {
    let since_start = i64::try_from(now.monotonic.0 / 1000).unwrap_or(i64::MAX);
    now.wall.get().saturating_sub(since_start)
}

/// Returns the lower and upper median of all brokers' clock offsets from the local clock, including the local offset of
/// zero. Returns `None` with fewer than three clocks.
fn median<'a>(peers: impl Iterator<Item = &'a PeerTime>) -> Option<(i64, i64)> {
    let mut all: Vec<i64> = peers.map(|told| told.ahead).chain([0]).collect();
    if all.len() < 3 {
        return None;
    }
    all.sort_unstable();
    Some((all[(all.len() - 1) / 2], all[all.len() / 2]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::time::Duration;
    use raftline_proto::time::Timestamp;

    const DAY: i64 = 24 * 3600 * 1000;

    fn at(seconds: u64, skew_ms: i64) -> Now {
        let monotonic = Monotonic::ZERO + Duration::from_secs(seconds);
        let wall = Timestamp(1_700_000_000_000 + i64::try_from(seconds * 1000).unwrap() + skew_ms);
        Now { monotonic, wall }
    }

    fn told(peers: &[i64], is_doubted: bool) -> Vec<PeerTime> {
        peers
            .iter()
            .map(|ahead| PeerTime {
                ahead: *ahead,
                is_doubted,
            })
            .collect()
    }

    /// Checks the local clock against peers that consider their own clocks correct. Returns whether the local clock is
    /// then suspected to be wrong.
    fn doubted(clock: &mut WallClock, now: Now, peers: &[i64]) -> bool {
        clock.check(now, &told(peers, false), &Timings::default());
        clock.is_doubted()
    }

    /// Checks the local clock against peers that suspect their own clocks to be wrong. Returns whether the local clock
    /// is then suspected too.
    fn doubted_by_doubted(clock: &mut WallClock, now: Now, peers: &[i64]) -> bool {
        clock.check(now, &told(peers, true), &Timings::default());
        clock.is_doubted()
    }

    /// A process that is paused during startup may run its first clock check days later.
    #[test]
    fn a_jump_before_the_first_check_is_detected() {
        let mut clock = WallClock::right(at(0, 0));
        assert!(doubted(&mut clock, at(1, 8 * DAY), &[]));
        assert_eq!(
            clock.doubted(),
            Some(ClockDoubt {
                ahead: Some(8 * DAY)
            })
        );
    }

    #[test]
    fn many_small_steps_count_as_a_jump() {
        let mut clock = WallClock::default();
        assert!(!doubted(&mut clock, at(0, 0), &[]));
        assert!(!doubted(&mut clock, at(10, 50_000), &[]));
        assert!(doubted(&mut clock, at(20, 100_000), &[]));
        assert!(
            clock
                .doubted()
                .is_some_and(|doubt| doubt.ahead.is_some_and(|ahead| ahead > 99_000))
        );

        // A clock that is corrected by 20 s each day stays trusted.
        let mut clock = WallClock::default();
        for minute in 0..300_000 {
            let steps = i64::try_from(minute / 1440).unwrap() * 20_000;
            assert!(
                !doubted(&mut clock, at(minute * 60, steps), &[]),
                "in minute {minute}"
            );
        }
    }

    #[test]
    fn clocks_that_jump_together_do_not_confirm_each_other() {
        let mut clock = WallClock::default();
        assert!(!doubted(&mut clock, at(0, 0), &[0, 0]));

        let others = [-8 * DAY, -8 * DAY];
        for second in 1..1000 {
            assert!(doubted_by_doubted(&mut clock, at(second, 8 * DAY), &others));
            assert_eq!(
                clock.doubted(),
                Some(ClockDoubt {
                    ahead: Some(8 * DAY)
                })
            );
        }

        // All clocks are corrected, and are trusted again without an operator.
        assert!(doubted_by_doubted(&mut clock, at(1000, 0), &[5, -5]));
        assert!(!doubted_by_doubted(&mut clock, at(1060, 0), &[5, -5]));

        // Alternatively the new time is correct, and an operator confirms it on one broker.
        let mut clock = WallClock::default();
        assert!(!doubted(&mut clock, at(0, 0), &[0, 0]));
        assert!(doubted_by_doubted(&mut clock, at(1, 8 * DAY), &others));

        clock.trust(at(2, 8 * DAY));
        assert!(
            !doubted_by_doubted(&mut clock, at(3, 8 * DAY), &others),
            "distrusted peers cannot cause distrust"
        );

        let mut next = WallClock::default();
        next.doubt(ClockDoubt {
            ahead: Some(8 * DAY),
        });

        let one_trusted = [
            PeerTime {
                ahead: 0,
                is_doubted: false,
            },
            PeerTime {
                ahead: -8 * DAY,
                is_doubted: true,
            },
        ];

        next.check(at(3, 8 * DAY), &one_trusted, &Timings::default());
        next.check(at(63, 8 * DAY), &one_trusted, &Timings::default());
        assert!(
            !next.is_doubted(),
            "the next broker agrees with the trusted one"
        );
    }

    #[test]
    fn two_clocks_that_jumped_do_not_outvote_the_third() {
        let mut clock = WallClock::default();
        assert!(!doubted(&mut clock, at(0, 0), &[0, 0]));
        for second in 1..100 {
            // The peers normally report corrected times, but may not have measured the jump yet.
            assert!(!doubted_by_doubted(
                &mut clock,
                at(second, 0),
                &[8 * DAY, 8 * DAY]
            ));
        }
    }

    #[test]
    fn a_skewed_clock_is_distrusted_until_it_is_correct_for_a_minute() {
        let mut clock = WallClock::default();
        assert!(!doubted(&mut clock, at(0, 0), &[100, -59_000]));
        // Eight days ahead of both.
        assert!(doubted(&mut clock, at(1, 8 * DAY), &[-8 * DAY, -8 * DAY]));
        assert!(
            doubted(&mut clock, at(2, 0), &[0, 0]),
            "corrected only just now"
        );
        assert!(doubted(&mut clock, at(61, 0), &[0, 0]));
        assert!(!doubted(&mut clock, at(62, 0), &[0, 0]));
    }

    #[test]
    fn a_correct_clock_is_not_distrusted_because_of_a_skewed_peer() {
        let mut clock = WallClock::default();
        assert!(!doubted(&mut clock, at(0, 0), &[8 * DAY, 10]));
        assert!(!doubted(&mut clock, at(1, 0), &[8 * DAY, -8 * DAY]));
        assert!(
            !doubted(&mut clock, at(2, 0), &[8 * DAY, 5, -5]),
            "one of four"
        );
    }

    #[test]
    fn no_clock_is_trusted_in_an_even_split() {
        let mut clock = WallClock::default();
        assert!(doubted(&mut clock, at(0, 0), &[8 * DAY, 8 * DAY, 5]));
        assert_eq!(
            clock.doubted(),
            Some(ClockDoubt { ahead: None }),
            "the correct time is unknown"
        );
        assert!(
            doubted(&mut clock, at(1, 0), &[5, 5, 8 * DAY])
                && doubted(&mut clock, at(60, 0), &[5, 5, 8 * DAY])
        );
        assert!(!doubted(&mut clock, at(61, 0), &[5, 5, 8 * DAY]));
    }

    #[test]
    fn the_error_is_estimated_from_the_jump_and_from_peers() {
        let mut clock = WallClock::default();
        let off = |clock: &WallClock| clock.doubted().expect("the clock is distrusted").ahead;
        assert!(!doubted(&mut clock, at(0, 0), &[]) && clock.doubted().is_none());
        assert!(doubted(&mut clock, at(1, 8 * DAY), &[-8 * DAY]));
        assert_eq!(off(&clock), Some(8 * DAY));
        assert!(doubted(&mut clock, at(2, -DAY), &[DAY]));
        assert_eq!(off(&clock), Some(-DAY), "it has jumped again");
        assert!(doubted(&mut clock, at(3, -DAY), &[DAY + 70, DAY + 50]));
        assert_eq!(off(&clock), Some(-DAY - 50));

        let mut clock = WallClock::right(at(0, 0));
        clock.doubt(ClockDoubt { ahead: Some(DAY) });
        assert!(doubted(&mut clock, at(0, DAY), &[]));
        assert_eq!(
            off(&clock),
            Some(DAY),
            "the previous process's estimate is kept"
        );
        assert!(doubted(&mut clock, at(1, 3 * DAY), &[]));
        assert_eq!(off(&clock), Some(3 * DAY), "it has jumped since");
    }

    #[test]
    fn a_clock_skewed_at_startup_is_distrusted_once_two_peers_are_heard() {
        let mut clock = WallClock::default();
        assert!(!doubted(&mut clock, at(0, 2 * DAY), &[]));
        assert!(
            !doubted(&mut clock, at(1, 2 * DAY), &[-2 * DAY]),
            "which of two is wrong?"
        );
        assert!(doubted(&mut clock, at(2, 2 * DAY), &[-2 * DAY, -2 * DAY]));
    }

    #[test]
    fn an_operator_can_restore_trust_unless_two_peers_disagree() {
        let mut clock = WallClock::default();
        assert!(!doubted(&mut clock, at(0, 0), &[]));
        assert!(doubted(&mut clock, at(1, 8 * DAY), &[]));
        assert!(
            doubted(&mut clock, at(500, 0), &[0]),
            "corrected, but one peer cannot confirm that"
        );

        clock.trust(at(500, 0));
        assert!(!clock.is_doubted() && !doubted(&mut clock, at(501, 0), &[0]));
        assert!(doubted(&mut clock, at(502, 8 * DAY), &[-8 * DAY, -8 * DAY]));

        clock.trust(at(503, 8 * DAY));
        assert!(
            doubted(&mut clock, at(504, 8 * DAY), &[-8 * DAY, -8 * DAY]),
            "two peers disagree"
        );
    }

    #[test]
    fn a_jump_is_distrusted_without_peers_but_slow_drift_is_not() {
        for jump in [8 * DAY, -8 * DAY] {
            let mut clock = WallClock::default();
            assert!(!doubted(&mut clock, at(0, 0), &[]));
            assert!(doubted(&mut clock, at(1, jump), &[]));
            assert!(
                doubted(&mut clock, at(100_000, jump), &[-jump]),
                "one peer cannot confirm the clock"
            );
            assert!(doubted(&mut clock, at(100_001, jump), &[0, 5]));
            assert!(
                !doubted(&mut clock, at(100_061, jump), &[0, 5]),
                "two peers confirm the clock"
            );
        }

        let mut clock = WallClock::default();
        // Frequency adjustments affect both clocks, so they drift apart by less than this.
        for second in 0..1_000_000 {
            assert!(!doubted(
                &mut clock,
                at(second, i64::try_from(second).unwrap() * 4 / 10),
                &[]
            ));
        }
    }
}
