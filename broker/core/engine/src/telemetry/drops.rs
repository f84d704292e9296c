//! Counts the peer messages that this broker has dropped since it started. Raft resends important messages, so only a
//! high count indicates a problem.

use std::sync::atomic::{AtomicU64, Ordering};

use raftline_shard::shard::Counters;

/// Counters of dropped messages, updated by the shards and the peer connections.
#[derive(Debug, Default)]
pub struct Drops {
    to_unknown_groups: AtomicU64,
    to_closed_groups: AtomicU64,
    damaged: AtomicU64,
}

impl Drops {
    /// Adds the messages that a shard dropped between the two readings `before` and `now` of its counters.
    pub(crate) fn count(&self, before: Counters, now: Counters) {
        let unknown = now.messages_to_unknown_groups - before.messages_to_unknown_groups;
        let closed = now.messages_to_closed_groups - before.messages_to_closed_groups;
        self.to_unknown_groups.fetch_add(unknown, Ordering::Relaxed);
        self.to_closed_groups.fetch_add(closed, Ordering::Relaxed);
    }

    /// Counts a corrupt message from a peer.
    pub fn count_damaged(&self) {
        self.damaged.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of peer messages that were dropped because this broker has no replica of their Raft group.
    #[must_use]
    pub fn to_unknown_groups(&self) -> u64 {
        self.to_unknown_groups.load(Ordering::Relaxed)
    }

    /// Returns the number of peer messages that were dropped because this broker's replica of their Raft group was not
    /// running.
    #[must_use]
    pub fn to_closed_groups(&self) -> u64 {
        self.to_closed_groups.load(Ordering::Relaxed)
    }

    /// Returns the number of messages that were corrupted in transit.
    #[must_use]
    pub fn damaged(&self) -> u64 {
        self.damaged.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_shard_adds_the_increase_of_its_counters() {
        let drops = Drops::default();
        let counted = |messages_to_unknown_groups, messages_to_closed_groups| Counters {
            messages_to_unknown_groups,
            messages_to_closed_groups,
        };
        drops.count(Counters::default(), counted(2, 1));
        drops.count(Counters::default(), counted(10, 0));
        drops.count(counted(2, 1), counted(5, 1));
        assert_eq!(
            (drops.to_unknown_groups(), drops.to_closed_groups()),
            (15, 1)
        );
    }
}
