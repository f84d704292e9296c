//! The shard's timers. An idle group has none.

use crate::deadlines::earliest;
use crate::limits::{
    CAMPAIGN_COUNTED_MAX, CAMPAIGNS_MAX, PREFERRED_HEAD_START, STAGGER_INTERVAL, STAGGERED_AT_ONCE,
};
use alloc::collections::{BTreeMap, BTreeSet};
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
    /// per interval. Each has its place in the order, and the time at which its timer expired.
    queued: BTreeSet<(Monotonic, GroupId, Monotonic)>,
    /// The same for leaders that must probe a follower. They do not wait for running campaigns.
    queued_leaders: BTreeSet<(Monotonic, GroupId, Monotonic)>,
    /// The groups that left `queued` and may still await votes, each with the time at which it stops counting. At most
    /// [`CAMPAIGNS_MAX`].
    campaigns: BTreeMap<GroupId, Monotonic>,
    /// The end of the current [`STAGGER_INTERVAL`], and the number of Raft groups whose expired timers were handled in
    /// that interval.
    stagger: (Monotonic, usize),
}

/// The urgency of a Raft group whose timer has expired.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Priority {
    Leader,
    PreferredLeader,
    Normal,
}

impl Timers {
    /// Returns the earliest deadline.
    pub fn first(&self) -> Option<Monotonic> {
        let group = self.groups.first().map(|(deadline, _)| *deadline);
        let queued = self
            .queued
            .first()
            .or(self.queued_leaders.first())
            .map(|_| self.stagger.0);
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
            + self.queued_leaders.len()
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
    pub fn queue(&mut self, group: GroupId, since: Monotonic, priority: Priority) {
        let (queue, place) = match priority {
            Priority::Leader => (&mut self.queued_leaders, since),
            Priority::PreferredLeader => (&mut self.queued, since),
            Priority::Normal => (&mut self.queued, since + PREFERRED_HEAD_START),
        };

        queue.insert((place, group, since));
        self.end_campaign(group);
    }

    /// Stops counting the group's campaign, if it has one.
    pub fn end_campaign(&mut self, group: GroupId) {
        self.campaigns.remove(&group);
    }

    /// Starts the next [`STAGGER_INTERVAL`] if it is due, and stops counting the campaigns that have ended.
    pub fn begin_interval(&mut self, now: Monotonic, awaits_votes: impl Fn(GroupId) -> bool) {
        if now >= self.stagger.0 {
            self.stagger = (now + STAGGER_INTERVAL, 0);
            self.campaigns
                .retain(|group, until| now < *until && awaits_votes(*group));
        }
    }

    /// Takes the first queued Raft group that still satisfies `is_due`. Returns `None` if this interval's limit on
    /// handled timers is reached, or if too many campaigns are running.
    pub fn pop_queued(
        &mut self,
        now: Monotonic,
        is_due: impl Fn(GroupId, Monotonic) -> bool,
    ) -> Option<GroupId> {
        while self.stagger.1 < STAGGERED_AT_ONCE {
            let first_leader = self.queued_leaders.first();
            let is_campaign = self.campaigns.len() < CAMPAIGNS_MAX
                && self
                    .queued
                    .first()
                    .is_some_and(|first| first_leader.is_none_or(|leader| first < leader));

            let (_, group, since) = if is_campaign {
                self.queued.pop_first()?
            } else {
                self.queued_leaders.pop_first()?
            };

            if is_due(group, since) {
                self.stagger.1 += 1;
                if is_campaign {
                    self.campaigns.insert(group, now + CAMPAIGN_COUNTED_MAX);
                }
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

#[cfg(test)]
mod tests {
    use super::*;

    fn with_queued(count: u64) -> Timers {
        let mut timers = Timers::default();
        for group in 1..=count {
            timers.queue(GroupId(group), Monotonic::ZERO, Priority::Normal);
        }
        timers
    }

    /// Runs `count` intervals, and returns the groups that left the queue.
    fn run(
        timers: &mut Timers,
        count: usize,
        awaits_votes: impl Fn(GroupId) -> bool,
    ) -> Vec<GroupId> {
        let mut started = Vec::new();
        for _ in 0..count {
            let now = timers.first().expect("groups are queued");
            timers.begin_interval(now, &awaits_votes);
            while let Some(group) = timers.pop_queued(now, |_, _| true) {
                started.push(group);
            }
        }
        started
    }

    #[test]
    fn campaigns_that_end_quickly_start_at_the_full_rate() {
        let mut timers = with_queued(10_000);

        assert_eq!(
            run(&mut timers, 10, |_| false).len(),
            10 * STAGGERED_AT_ONCE
        );
    }

    #[test]
    fn a_campaign_waits_until_an_earlier_one_is_decided_rejected_or_timed_out() {
        let mut timers = with_queued(10_000);
        assert_eq!(run(&mut timers, 10, |_| true).len(), CAMPAIGNS_MAX);

        assert_eq!(run(&mut timers, 2, |group| group != GroupId(1)).len(), 1);

        timers.end_campaign(GroupId(2));
        assert_eq!(run(&mut timers, 2, |_| true).len(), 1);

        timers.queue(GroupId(3), Monotonic(1), Priority::Normal);
        assert_eq!(run(&mut timers, 2, |_| true).len(), 1);
    }

    #[test]
    fn candidates_that_cannot_save_their_votes_do_not_block_the_queue() {
        let mut timers = with_queued(10_000);

        assert_eq!(run(&mut timers, 75, |_| true).len(), 2 * CAMPAIGNS_MAX);
    }

    #[test]
    fn a_leader_does_not_wait_for_running_campaigns() {
        let mut timers = with_queued(10_000);
        run(&mut timers, 10, |_| true);

        timers.queue(GroupId(20_000), Monotonic(1), Priority::Leader);
        assert_eq!(run(&mut timers, 1, |_| true), [GroupId(20_000)]);
    }

    #[test]
    fn a_preferred_leader_has_a_bounded_head_start() {
        let mut timers = with_queued(1);
        let late = Monotonic(1) + PREFERRED_HEAD_START;
        timers.queue(GroupId(2), Monotonic(1), Priority::PreferredLeader);
        timers.queue(GroupId(3), late, Priority::PreferredLeader);

        assert_eq!(run(&mut timers, 1, |_| true), [2, 1, 3].map(GroupId));
    }
}
