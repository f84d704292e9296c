//! The shard's timers. An idle group has none.

use crate::limits::{STAGGER_INTERVAL, STAGGERED_AT_ONCE};
use alloc::collections::BTreeSet;
use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;

/// The deadlines of a shard's groups and periodic tasks.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    groups: BTreeSet<(Monotonic, GroupId)>,
    /// The groups whose commit index must be saved to disk at `note_at`. Invariant: `note_at` is `Some` exactly if
    /// there are any.
    notes: BTreeSet<GroupId>,
    note_at: Option<Monotonic>,
    retention_at: Option<Monotonic>,
    /// The groups whose in-sync check is due at `look_at`. Invariant: `look_at` is `Some` exactly if there are any.
    looks: BTreeSet<GroupId>,
    look_at: Option<Monotonic>,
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
        group
            .into_iter()
            .chain(queued)
            .chain(self.note_at)
            .chain(self.retention_at)
            .chain(self.look_at)
            .min()
    }

    /// Returns the number of scheduled items, for leak checks.
    pub fn len(&self) -> usize {
        self.groups.len() + self.queued.len() + self.notes.len() + self.looks.len()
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

    /// Schedules saving the group's commit index to disk. All scheduled groups are saved together.
    pub fn schedule_commit_hint(&mut self, group: GroupId, at: Monotonic) {
        self.notes.insert(group);
        self.note_at.get_or_insert(at);
    }

    /// Returns whether it is time to save the scheduled groups' commit indexes to disk.
    pub fn are_commit_hints_due(&mut self, now: Monotonic) -> bool {
        self.note_at.is_some_and(|at| at <= now)
    }

    /// Takes the groups whose commit index must be saved to disk.
    pub fn take_commit_hints(&mut self) -> BTreeSet<GroupId> {
        self.note_at = None;
        core::mem::take(&mut self.notes)
    }

    /// Schedules another in-sync check for the group. All scheduled checks run together.
    pub fn schedule_in_sync_check(&mut self, group: GroupId, at: Monotonic) {
        self.looks.insert(group);
        self.look_at.get_or_insert(at);
    }

    /// Returns whether an in-sync check is scheduled for the group.
    pub fn has_in_sync_check(&self, group: GroupId) -> bool {
        self.looks.contains(&group)
    }

    /// Returns whether the in-sync checks are due.
    pub fn are_in_sync_checks_due(&mut self, now: Monotonic) -> bool {
        self.look_at.is_some_and(|at| at <= now)
    }

    /// Takes the groups whose in-sync check is scheduled.
    pub fn take_in_sync_checks(&mut self) -> BTreeSet<GroupId> {
        self.look_at = None;
        core::mem::take(&mut self.looks)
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
