//! Lets a busy leader send its commit index with the next entry, instead of in a message of its own
//! (docs/decisions/0043).
//!
//! With one batch at a time, those messages and their replies are half of a partition's traffic. Only a follower that
//! serves reads needs them promptly, and such a follower tells its leader.

use super::{Group, Stage, Turn};
use crate::limits::{READERS_ANNOUNCE_INTERVAL, READERS_REMEMBERED};
use crate::types::{Effect, SideMessage};
use core::time::Duration;
use raftline_proto::time::Monotonic;

/// A replica's state for delaying the announcement of commits.
#[derive(Debug, Default)]
pub(crate) struct CommitNotices {
    /// The time of the last produce or commit, while announcements are delayed.
    pub held_since: Option<Monotonic>,
    /// Whether the shard's list of groups that delay announcements includes this group.
    pub is_listed: bool,
    /// When this replica last reported consumers to its leader, or received such a report.
    readers_at: Option<Monotonic>,
}

impl Group {
    /// Delays announcing commits after a produce, unless a follower has consumers. The shard ends the delay. Until
    /// then, replication is thrifty (docs/decisions/0055).
    pub fn hold_commit_notices<P>(&mut self, turn: &Turn<'_, P>) {
        let now = turn.now.monotonic;
        if let Stage::Open(raft) = &mut self.stage
            && self.leading.is_some()
            && self
                .commit_notices
                .readers_at
                .is_none_or(|at| now >= at + READERS_REMEMBERED)
        {
            raft.hold_commit_notices(true);
            raft.set_thrifty(true);
            self.commit_notices.held_since = Some(now);
        }
    }

    /// Handles a follower's report that it serves reads.
    pub fn on_follower_reads(&mut self, now: Monotonic) {
        self.commit_notices.readers_at = Some(now);
        self.release_commit_notices();
    }

    /// Tells the leader that this follower serves a consumer, unless it did so recently.
    pub fn announce_readers<P>(&mut self, turn: &mut Turn<'_, P>) {
        let now = turn.now.monotonic;
        if let Stage::Open(raft) = &self.stage
            && let Some(to) = raft.leader().filter(|leader| *leader != self.node)
            && self
                .commit_notices
                .readers_at
                .is_none_or(|at| now >= at + READERS_ANNOUNCE_INTERVAL)
        {
            self.commit_notices.readers_at = Some(now);
            turn.effects.push(Effect::SendSide {
                group: self.id,
                to,
                message: SideMessage::HasReaders,
            });
        }
    }

    /// Lets Raft announce the commit index when it is next flushed.
    pub fn release_commit_notices(&mut self) {
        self.commit_notices.held_since = None;
        if let Stage::Open(raft) = &mut self.stage {
            raft.hold_commit_notices(false);
            raft.set_thrifty(false);
        }
    }
}

/// A count of the batches that a shard receives from producers, per second.
#[derive(Debug, Default)]
pub(crate) struct ProduceRate {
    second_began: Monotonic,
    this_second: u32,
    last_second: u32,
}

const SECOND: Duration = Duration::from_secs(1);

impl ProduceRate {
    /// Returns the result of the last [`ProduceRate::count`], or zero if that is outdated.
    pub fn recent(&self, now: Monotonic) -> u32 {
        if now < self.second_began + SECOND * 2 {
            self.this_second.max(self.last_second)
        } else {
            0
        }
    }

    /// Counts a batch, and returns the number of batches in this second or the last one, whichever is higher.
    pub fn count(&mut self, now: Monotonic) -> u32 {
        if now >= self.second_began + SECOND {
            let last_second = if now < self.second_began + SECOND * 2 {
                self.this_second
            } else {
                0
            };

            *self = Self {
                second_began: now,
                this_second: 0,
                last_second,
            };
        }

        self.this_second = self.this_second.saturating_add(1);
        self.this_second.max(self.last_second)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_counts_for_one_more_second() {
        let mut rate = ProduceRate::default();
        let at = |millis| Monotonic::ZERO + Duration::from_millis(millis);
        let counts = [0, 10, 20, 1000, 1900, 2000, 5000].map(|millis| rate.count(at(millis)));
        assert_eq!(counts, [1, 2, 3, 3, 3, 2, 1]);
    }
}
