//! Decides when a broker's sync rounds may overlap (docs/decisions/0054).
//!
//! An append that arrives during an fsync waits for that fsync and then for its own. Overlapping them shortens the wait,
//! but only pays on a disk that is slow and serves fsyncs in parallel. This module reads no clock and never blocks.

use raftline_proto::time::Monotonic;
use std::time::Duration;

/// The shortest fsync that counts as slow. On a faster disk, further rounds cost more CPU time than they save waiting.
const SLOW_SYNC_MIN: Duration = Duration::from_millis(4);

/// The number of rounds that a shard may start in the time of one fsync.
const ROUNDS_PER_SYNC: u32 = 4;

/// The time that each fsync takes from the broker's budget. Rounds overlap only below 1,000 fsyncs a second. An fsync is
/// a write and a flush, and a cloud volume allows about 3,000 operations a second.
const SYNC_COST: Duration = Duration::from_millis(1);

/// How far the budget may be saved up or overdrawn.
const BUDGET_SPAN: Duration = Duration::from_millis(50);

/// The number of fsyncs from which the disk's speed is taken.
const SPEED_SAMPLES: usize = 8;

/// The number of overlapping fsyncs after which the broker judges whether the disk serves them in parallel.
const PARALLEL_SAMPLES: u32 = 64;

/// How long rounds do not overlap after the disk has served them one after the other.
const PAUSE: Duration = Duration::from_secs(30);

/// What else a shard was fsyncing when it started a small fsync of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncLoad {
    Nothing,
    SmallRounds,
    LargeRound,
}

/// The broker's knowledge of its disk, and its budget of fsyncs. All shards share one.
#[derive(Debug, Default)]
pub(crate) struct SyncOverlap {
    /// The durations of the latest small fsyncs, oldest first. They start at zero, so an unknown disk counts as fast.
    durations: [Duration; SPEED_SAMPLES],
    /// The time up to which the budget is spent.
    spent_until: Monotonic,
    paused_until: Monotonic,
    /// The fsyncs that have overlapped others since the last judgement.
    overlapped: u32,
    /// How many of those took much longer than an fsync alone.
    delayed: u32,
}

impl SyncOverlap {
    /// Returns whether fsyncs are slow, and not known to run one after the other.
    pub(crate) fn is_useful(&self, now: Monotonic) -> bool {
        self.sync_time() >= SLOW_SYNC_MIN && now >= self.paused_until
    }

    /// Returns when a shard whose latest round started at `previous` may start another beside it.
    pub(crate) fn next_round(&self, now: Monotonic, previous: Monotonic) -> Option<Monotonic> {
        let spaced = previous + self.sync_time() / ROUNDS_PER_SYNC;
        self.is_useful(now).then_some(spaced.max(self.spent_until))
    }

    /// Charges a round to the budget, whether or not it overlaps another.
    pub(crate) fn charge(&mut self, now: Monotonic, files: u64) {
        if self.spent_until + BUDGET_SPAN < now {
            let idle = now.since(self.spent_until);
            self.spent_until = self.spent_until + (idle - BUDGET_SPAN);
        }

        let cost = SYNC_COST * u32::try_from(files).unwrap_or(u32::MAX);
        self.spent_until = (self.spent_until + cost).min(now + BUDGET_SPAN);
    }

    /// Records the duration of a small fsync of one file.
    pub(crate) fn measure(&mut self, now: Monotonic, took: Duration, load: SyncLoad) {
        // Under load, an fsync only shows that the disk is at least this fast.
        if load == SyncLoad::Nothing || took < self.sync_time() {
            self.durations.rotate_left(1);
            self.durations[SPEED_SAMPLES - 1] = took;
        }

        if load != SyncLoad::SmallRounds {
            return;
        }

        self.overlapped += 1;
        self.delayed += u32::from(took > self.sync_time() * 3 / 2);
        if self.overlapped == PARALLEL_SAMPLES {
            if self.delayed > PARALLEL_SAMPLES * 3 / 4 {
                self.paused_until = now + PAUSE;
            }
            self.overlapped = 0;
            self.delayed = 0;
        }
    }

    /// Returns the time of an fsync on this disk. The minimum ignores delays from a busy processor.
    fn sync_time(&self) -> Duration {
        self.durations.into_iter().min().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Monotonic = Monotonic(60_000_000);
    const SLOW: Duration = Duration::from_millis(10);

    fn disk_with(sync_time: Duration) -> SyncOverlap {
        let mut overlap = SyncOverlap::default();
        for _ in 0..SPEED_SAMPLES {
            assert_eq!(overlap.next_round(NOW, NOW), None);
            overlap.measure(NOW, sync_time, SyncLoad::Nothing);
        }
        overlap
    }

    #[test]
    fn rounds_overlap_only_while_the_disk_is_slow() {
        let mut fast = disk_with(Duration::from_millis(2));
        fast.measure(NOW, Duration::from_secs(1), SyncLoad::Nothing);
        assert_eq!(fast.next_round(NOW, NOW), None);

        let mut slow = disk_with(SLOW);
        assert_eq!(slow.next_round(NOW, NOW), Some(NOW + SLOW / 4));

        slow.measure(NOW, Duration::from_millis(1), SyncLoad::LargeRound);
        assert_eq!(slow.next_round(NOW, NOW), None);
    }

    #[test]
    fn a_disk_that_serves_one_fsync_at_a_time_pauses_the_overlap() {
        for (took, load, is_useful) in [
            (SLOW * 5 / 4, SyncLoad::SmallRounds, true),
            (SLOW * 4, SyncLoad::LargeRound, true),
            (SLOW * 4, SyncLoad::SmallRounds, false),
        ] {
            let mut overlap = disk_with(SLOW);
            for _ in 0..PARALLEL_SAMPLES {
                overlap.measure(NOW, took, load);
            }

            assert_eq!(overlap.is_useful(NOW), is_useful, "{took:?}, {load:?}");
            assert!(overlap.is_useful(NOW + PAUSE));
        }
    }

    #[test]
    fn sixteen_shards_share_one_budget() {
        let mut overlap = disk_with(SLOW);
        let mut previous = [Monotonic::ZERO; 16];
        let mut rounds = 0;

        for step in 0..10_000 {
            let now = NOW + Duration::from_micros(100 * step);
            for started in &mut previous {
                if overlap.next_round(now, *started).unwrap() <= now {
                    overlap.charge(now, 1);
                    *started = now;
                    rounds += 1;
                }
            }
        }

        assert!((1000..=1051).contains(&rounds), "{rounds} in a second");
    }
}
