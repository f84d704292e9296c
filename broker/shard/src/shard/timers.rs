//! The shard's timers. An idle group has none.

use crate::deadlines::earliest;
use crate::limits::{STAGGER_INTERVAL, STAGGERED_AT_ONCE};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;

/// The deadlines of a shard's groups and periodic tasks.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    groups: BTreeSet<(Monotonic, GroupId)>,
    /// The groups whose commit index must be saved to disk.
    pub commit_hints: SharedTimer,
    /// The groups whose in-sync replicas must be checked again.
    pub in_sync_checks: SharedTimer,
    /// The groups that delay announcing commits.
    pub commit_notices: SharedTimer,
    retention_at: Option<Monotonic>,
    /// The Raft groups whose timer has expired, but that must wait because only a limited number may start an election
    /// or probe a follower per interval.
    queued: BTreeSet<(Monotonic, GroupId)>,
    /// The end of the current [`STAGGER_INTERVAL`], and the number of Raft groups whose expired timers were handled in
    /// that interval.
    stagger: (Monotonic, usize),
}

impl Timers {
    /// Returns the earliest deadline.
    pub fn first(&self) -> Option<Monotonic> {
        let group = self.groups.first().map(|(deadline, _)| *deadline);
        let queued = self.queued.first().map(|_| self.stagger.0);
        earliest([
            group,
            queued,
            self.commit_hints.due,
            self.in_sync_checks.due,
            self.commit_notices.due,
            self.retention_at,
        ])
    }

    /// Returns the number of scheduled items, for leak checks.
    pub fn len(&self) -> usize {
        self.groups.len()
            + self.queued.len()
            + self.commit_hints.groups.len()
            + self.in_sync_checks.groups.len()
            + self.commit_notices.groups.len()
    }

    /// Replaces a group's deadline `from` with `to`.
    pub fn rearm(&mut self, group: GroupId, from: Option<Monotonic>, to: Option<Monotonic>) {
        if let Some(deadline) = from {
            self.groups.remove(&(deadline, group));
        }
        if let Some(deadline) = to {
            self.groups.insert((deadline, group));
        }
    }

    /// Takes one group whose deadline has passed.
    pub fn pop_group(&mut self, now: Monotonic) -> Option<GroupId> {
        let (deadline, group) = *self.groups.first()?;
        if deadline > now {
            return None;
        }
        self.groups.pop_first();
        Some(group)
    }

    /// Queues a Raft group whose timer expired at `since`. It must wait because only a limited number of groups may
    /// start an election or probe a follower per interval.
    pub fn queue(&mut self, group: GroupId, since: Monotonic) {
        self.queued.insert((since, group));
    }

    /// Takes the Raft group whose expired timer has waited longest and that still satisfies `is_due`. Returns `None` if
    /// this interval's limit on handled timers is reached.
    pub fn pop_queued(
        &mut self,
        now: Monotonic,
        is_due: impl Fn(GroupId, Monotonic) -> bool,
    ) -> Option<GroupId> {
        if now >= self.stagger.0 {
            self.stagger = (now + STAGGER_INTERVAL, 0);
        }

        while self.stagger.1 < STAGGERED_AT_ONCE {
            let (since, group) = self.queued.pop_first()?;
            if is_due(group, since) {
                self.stagger.1 += 1;
                return Some(group);
            }
        }

        None
    }

    /// Schedules the retention timer to fire no later than `at`.
    pub fn schedule_retention(&mut self, at: Monotonic) {
        self.retention_at = Some(self.retention_at.map_or(at, |planned| planned.min(at)));
    }

    /// Returns whether the retention timer has expired, and clears it if so.
    pub fn pop_retention(&mut self, now: Monotonic) -> bool {
        let due = self.retention_at.is_some_and(|at| at <= now);
        if due {
            self.retention_at = None;
        }
        due
    }
}

/// One timer for a list of groups. Each group has a flag that keeps it from being listed twice.
#[derive(Debug, Default)]
pub(crate) struct SharedTimer {
    groups: Vec<GroupId>,
    /// Invariant: `Some` exactly if any group is listed.
    due: Option<Monotonic>,
}

impl SharedTimer {
    /// Adds a group, and sets the timer to `at` unless it is running.
    pub fn add(&mut self, group: GroupId, at: Monotonic) {
        self.groups.push(group);
        self.due.get_or_insert(at);
    }

    /// Takes all groups if the timer has expired, and otherwise none.
    pub fn take_due(&mut self, now: Monotonic) -> Vec<GroupId> {
        match self.due.take_if(|due| *due <= now) {
            Some(_) => core::mem::take(&mut self.groups),
            None => Vec::new(),
        }
    }
}
