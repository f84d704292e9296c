//! Decides up to which entry tombstones and transaction markers may be removed (docs/internals/storage.md).
//!
//! An acknowledgement alone does not prove that a replica keeps an entry:
//!
//! 1. The replica fsyncs a tombstone and acknowledges it.
//! 2. It loses power before it has recorded that the tombstone is fsynced, and the tombstone is corrupted.
//! 3. The other replicas remove the tombstone.
//! 4. The replica restarts, takes the damage for an incomplete write, and discards it. It keeps the deleted value.
//!
//! The leader therefore also waits until every replica has stayed online long enough to record its fsync. From then on,
//! the replica detects such damage as corruption, and is repaired.

use crate::config::Timings;
use core::time::Duration;
use raftline_proto::ids::Index;
use raftline_proto::time::Monotonic;

/// The leader's last observation of the entries that all replicas hold.
#[derive(Debug, Default)]
pub(crate) struct TombstoneHorizon {
    /// The last entry that every replica held, and the time from which they have all recorded that.
    sample: Option<(Index, Monotonic)>,
    /// The last entry that every replica held at the latest check, which may be later than the sample.
    latest: Index,
}

impl TombstoneHorizon {
    /// Returns the last entry that no replica can lose unnoticed. `held` is the last entry that every replica has
    /// fsynced, or `None` if a replica is offline.
    pub fn advance(&mut self, held: Option<Index>, now: Monotonic, timings: &Timings) -> Index {
        let Some(held) = held else {
            self.sample = None;
            return Index::ZERO;
        };

        self.latest = held;
        match self.sample {
            Some((_, recorded)) if now < recorded => Index::ZERO,
            before => {
                self.sample = Some((held, now + recording_time(timings)));
                before.map_or(Index::ZERO, |(index, _)| index.min(held))
            }
        }
    }

    /// Returns when the horizon can next move toward `index`, or `None` if a replica was offline or lacked that entry.
    pub fn next_step(&self, index: Index) -> Option<Monotonic> {
        self.sample
            .filter(|_| self.latest >= index)
            .map(|(_, recorded)| recorded)
    }
}

/// Returns the time in which a replica records an fsync, and in which the leader notices a failure before that. The
/// default retention interval also covers a checkpoint of the journal.
fn recording_time(timings: &Timings) -> Duration {
    (timings.commit_hint_interval * 2 + timings.heartbeat_timeout).max(timings.retention_interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_after_the_sample_is_reached_in_two_steps() {
        let mut horizon = TombstoneHorizon::default();
        let timings = Timings::default();
        let start = Monotonic::ZERO;
        horizon.advance(Some(Index(3)), start, &timings);
        assert_eq!(horizon.next_step(Index(9)), None, "a replica lags");
        assert_eq!(
            horizon.advance(Some(Index(9)), start + Duration::from_secs(1), &timings),
            Index::ZERO
        );

        for reached in [Index(3), Index(9)] {
            let at = horizon
                .next_step(Index(9))
                .expect("every replica holds the entry");
            assert_eq!(horizon.advance(Some(Index(9)), at, &timings), reached);
        }
    }
}
