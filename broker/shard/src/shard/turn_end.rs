//! The end of a turn: sends the messages of each group that had an event, and schedules its timers.
//!
//! A batch takes a group through this step about nine times on its three replicas. Each check therefore runs only
//! after the kind of [`Change`] that can affect it.

use super::Shard;
use super::timers::Timers;
use crate::config::Timings;
use crate::group::{Change, Group, Turn};
use crate::replica::Replica;
use crate::types::Effect;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use raftline_proto::ids::GroupId;
use raftline_proto::time::{Monotonic, Now};

/// The groups that have handled an event in this turn. It may also list groups that were deleted since.
#[derive(Debug, Default)]
pub(crate) struct DirtyGroups(VecDeque<GroupId>);

impl DirtyGroups {
    /// Lists a group once. The metadata group comes first, because its changes can delete the others.
    #[inline]
    pub fn add(&mut self, group: &mut Group, change: Change) {
        group.note(change);
        if core::mem::replace(&mut group.is_dirty, true) {
            return;
        }

        if group.id == GroupId::METADATA {
            self.0.push_front(group.id);
        } else {
            self.0.push_back(group.id);
        }
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl Shard {
    /// Sends the queued messages of every group that had an event in this turn, and updates its timers.
    pub(super) fn end_turn<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        while let Some(id) = self.dirty.0.pop_front() {
            self.flush_group(now, id, effects);
            if id == GroupId::METADATA {
                self.publish_image(now, effects);
            }
        }

        self.confirm_topic_changes();
        self.end_drain(now, effects);
    }

    fn flush_group<P>(&mut self, now: Now, id: GroupId, effects: &mut Vec<Effect<P>>) {
        let admission = self.admission(id);
        let Some(replica) = self.groups.get_mut(&id) else {
            return;
        };

        let mut turn = Turn {
            now,
            config: &self.config,
            admission,
            peers: &self.peers,
            pacer: &mut self.pacer,
            outputs: &mut self.outputs,
            effects,
        };
        replica.group.is_dirty = false;
        replica.end_turn(&mut turn);
        self.producer_count.update(replica);

        if replica.group.is_of_old_epoch() {
            return self.replace_with_empty(now, id, effects);
        }

        let change = core::mem::replace(&mut replica.group.change, Change::Progress);
        self.timers
            .schedule(replica, change, now.monotonic, &self.config.timings);

        if !replica.kind.is_in_sync_known(&replica.group, change) {
            self.check_in_sync(now, id, effects);
        }
        if change == Change::Any {
            self.schedule_preferred_check(now, id);
        }
    }
}

impl Timers {
    /// Sets the group's timer to its next deadline, and adds the group to the shared timers that it needs.
    #[inline]
    fn schedule(
        &mut self,
        replica: &mut Replica,
        change: Change,
        now: Monotonic,
        timings: &Timings,
    ) {
        let deadline = replica.deadline();
        let Replica { group, kind } = replica;

        // A busy group's deadline moves with every entry. One early tick costs less than moving its timer each time.
        let is_held = group.commit_notices.held_since.is_some();
        let is_early = group.is_commit_save_due
            && group
                .armed
                .is_some_and(|set| deadline.map_or(is_held, |due| set <= due));
        if group.armed != deadline && !is_early {
            self.rearm(group.id, group.armed, deadline);
            group.armed = deadline;
        }

        if !group.is_commit_save_due && group.commit_hint() > group.saved_commit {
            group.is_commit_save_due = true;
            self.commit_hints
                .add(group.id, now + timings.commit_hint_interval);
        }

        if is_held && !group.commit_notices.is_listed {
            group.commit_notices.is_listed = true;
            self.commit_notices
                .add(group.id, now + timings.notice_delay_min());
        }

        if change >= Change::Commit
            && let Some(due) = kind.cleanup_due(group)
        {
            self.schedule_retention(due.max(now + timings.retention_interval));
        }
    }
}
