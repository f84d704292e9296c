//! Keeps revisions, and so fencing tokens, from being issued twice after a table has lost changes or was
//! recreated.
//!
//! Each summary names the table's *lineage*, which changes with every restore and unsafe recovery. The first leader of
//! a new lineage makes the revision leap to the wall clock in microseconds. A table makes far fewer than a million
//! changes per second, so that number exceeds every lost revision, however much of the log was lost.

use super::record::Summary;
use super::store::hash;
use raftline_proto::ids::{Term, TopicId};
use raftline_proto::time::Timestamp;
use raftline_shard::limits::RECOVERY_TERMS;

/// The facts from which a leader decides whether the revision must leap, and how far.
#[derive(Clone, Copy, Debug)]
pub(super) struct Lineage {
    /// The id of the cluster, which changes when a backup is restored.
    cluster: u128,
    /// The table's id, if it was restored on its own. The cluster's id does not change then.
    pub restored_topic: Option<TopicId>,
    /// Whether a restore, a recovery of the metadata or a link's failover may have lost this table's whole log, or an
    /// earlier table with the same name may have been lost or deleted.
    pub may_have_predecessor: bool,
    /// The timestamp of the last loaded record.
    pub written_at: Timestamp,
}

impl Lineage {
    pub const fn new(cluster: u128) -> Self {
        Self {
            cluster,
            restored_topic: None,
            may_have_predecessor: false,
            written_at: Timestamp(0),
        }
    }

    /// Returns the number that a leader in `term` writes into summaries. It is never 0.
    pub fn number(&self, term: Term) -> i64 {
        let recoveries = term.0 / RECOVERY_TERMS;
        let origin = self.cluster ^ self.restored_topic.map_or(0, |topic| topic.0);
        hash(&origin.to_le_bytes(), recoveries.cast_signed()) | 1
    }

    /// Returns the first revision of a lineage that follows `last`, or `None` if the table is simply new.
    pub fn leap(&self, last: &Summary, term: Term, now: Timestamp) -> Option<i64> {
        if last.lineage == 0 && term.0 < RECOVERY_TERMS && !self.may_have_predecessor {
            return None;
        }

        let clock = now.get().saturating_mul(1000);
        if now >= self.written_at && clock > last.revision.max(LEAP_MIN) {
            return Some(clock);
        }

        // The clock is behind. The elapsed time still keeps two restores of one backup apart.
        let elapsed = now.get().saturating_sub(self.written_at.get()).max(0);
        Some(clock.max(last.revision + LEAP_MIN + elapsed.saturating_mul(1000)))
    }
}

/// The smallest leap if the wall clock cannot be used.
const LEAP_MIN: i64 = 1 << 32;
