//! Moves leadership back to each partition's preferred leader. The controller spreads preferred leaders evenly, but a
//! broker loses its leaderships while it is down.
//!
//! The current leader starts the transfer, under these rules:
//!
//! 1. The preferred leader's broker has been healthy for a while, so that a broker that keeps failing gets no
//!    leaderships. A group coordinator waits twice as long. Its move restarts the members' session timeouts, so an
//!    earlier one would prolong a rebalance that waits for a member which was lost together with the broker.
//! 2. The preferred replica is in sync. A transfer to a lagging or offline replica would block produce requests for
//!    nothing. Its state machine, if it has one, must be running.
//! 3. Only a few partitions transfer at a time, because clients must discover each new leader.
//! 4. A failed transfer is retried with bounded exponential backoff.

use crate::controller::internal_topics::GROUPS;
use crate::limits::{PREFERRED_AT_ONCE, PREFERRED_CHECKS_PER_WAIT};
use crate::shard::Shard;
use crate::types::Effect;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_collections::{CollectOrdered, GroupMap};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};

/// The schedule for returning leadership to the preferred leaders of partitions that this shard leads.
#[derive(Debug, Default)]
pub(crate) struct PreferredTransfers {
    /// The time of the next check for partitions whose leadership should move to their preferred leader. `None` while
    /// there are none, or all their preferred leaders are unhealthy.
    due: Option<Monotonic>,
    /// The retry time and the last backoff of each partition that this broker still leads after starting a transfer to
    /// its preferred leader.
    tried: GroupMap<(Monotonic, Duration)>,
}

impl PreferredTransfers {
    pub const fn deadline(&self) -> Option<Monotonic> {
        self.due
    }

    fn check_by(&mut self, at: Monotonic) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }
}

impl Shard {
    /// Schedules a check of whether to transfer a partition's leadership to its preferred leader, if this broker now
    /// leads the partition in its place.
    pub(crate) fn schedule_preferred_check(&mut self, now: Now, id: GroupId) {
        let Some(after) = self.config.timings.preferred_after else {
            return;
        };

        // An operator waits for the leader moves of a requested rebalance.
        let at = if self.image.balancer.requested_at.is_some() {
            now.monotonic + after / PREFERRED_CHECKS_PER_WAIT
        } else {
            now.monotonic + after
        };

        // A later deadline belongs to other groups that are backing off, and must not delay this one.
        if self.preferred_transfers.due.is_none_or(|due| due > at)
            && self
                .groups
                .get(&id)
                .is_some_and(|replica| replica.displaced_leader().is_some())
        {
            self.preferred_transfers.check_by(at);
        }
    }

    /// Schedules a check for leaderships to transfer after a broker became healthy, because it may be the preferred
    /// leader of a partition that this broker leads.
    pub(crate) fn on_broker_healthy(&mut self, now: Now) {
        if let Some(after) = self.config.timings.preferred_after {
            self.preferred_transfers.check_by(now.monotonic + after);
        }
    }

    /// Starts the transfers to preferred leaders that are due.
    pub(crate) fn tick_preferred<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(after) = self.config.timings.preferred_after else {
            return;
        };

        if self
            .preferred_transfers
            .due
            .take_if(|due| *due <= now.monotonic)
            .is_none()
            || self.drain.is_some()
        {
            return;
        }

        let stand_ins = self
            .groups
            .iter()
            .filter_map(|(id, replica)| Some((*id, replica.displaced_leader()?)));
        let stand_ins: BTreeMap<GroupId, NodeId> = stand_ins.collect_map();
        self.preferred_transfers
            .tried
            .remove_if(|id, _| !stand_ins.contains_key(&id));

        let again = now.monotonic + after / PREFERRED_CHECKS_PER_WAIT;
        let mut begun = 0;
        for (id, preferred) in stand_ins {
            // An unhealthy broker triggers a new check when it recovers.
            let Some(since) = self.peers.healthy_since(preferred) else {
                continue;
            };

            let tried = self.preferred_transfers.tried.get(&id).copied();
            let waits = if self.is_group_coordinator(id) { 2 } else { 1 };
            let trusted = since + after * waits;
            let ready = tried.map_or(trusted, |(at, _)| at.max(trusted));
            if ready > now.monotonic {
                self.preferred_transfers.check_by(ready);
                continue;
            }

            self.preferred_transfers.check_by(again);
            let can_take_over = self
                .groups
                .get(&id)
                .is_some_and(|replica| replica.kind.is_in_sync(preferred))
                && !self.peers.is_machine_stopped(preferred, id);

            if begun < PREFERRED_AT_ONCE && can_take_over {
                self.touch(now, id, effects, |replica, turn| {
                    begun += usize::from(replica.hand_over(Some(preferred), turn));
                });
                let wait = tried.map_or(after, |(_, wait)| (wait * 2).min(after * WAITS_MAX));
                self.preferred_transfers
                    .tried
                    .insert(id, (now.monotonic + wait, wait));
            }
        }
    }

    fn is_group_coordinator(&self, id: GroupId) -> bool {
        let partition = self.groups.get(&id).and_then(|it| it.kind.partition());
        let topic = partition.and_then(|(topic, _)| self.image.topics.get(topic));
        topic.is_some_and(|topic| topic.name == GROUPS.name)
    }
}

/// The longest backoff between transfer attempts, in multiples of `preferred_after`.
const WAITS_MAX: u32 = 8;
