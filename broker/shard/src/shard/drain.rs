//! Drains a shard before shutdown: it transfers its leaderships, so that followers need not first detect that the
//! broker is gone.
//!
//! Transfers that run at the same time share their fsyncs, so each one takes longer the more there are. Only a limited
//! number of Raft groups (the *window*) therefore transfer at once. The other groups accept records until their own
//! transfer starts (docs/decisions/0031).

use crate::group::WriteAdmission;
use crate::kind::GroupKind;
use crate::limits::{DRAIN_WINDOW, DRAIN_WINDOW_WAIT};
use crate::replica::Replica;
use crate::shard::Shard;
use crate::types::Effect;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};

/// The state of a drain: the transfer of a shard's leaderships before shutdown.
#[derive(Debug)]
pub(crate) enum Drain {
    /// Leaderships are being transferred, and the shutdown waits until this shard leads no Raft group.
    Waiting(Window),
    /// The shard has reported that it is ready to stop.
    Done,
}

/// The progress of the leadership transfers before shutdown, which go through the groups in id order.
#[derive(Debug)]
pub(crate) struct Window {
    /// The time at which the shard gives up on the remaining leadership transfers and lets the shutdown continue.
    limit: Monotonic,
    /// When a shard that is shutting down starts its next leadership transfers.
    next: Monotonic,
    /// The groups whose transfer has started and whose new leader is not known yet.
    under_way: Vec<GroupId>,
    /// The lowest Raft group id whose leadership transfer has not started. Groups from this id on still accept writes.
    untouched: Option<GroupId>,
}

impl Window {
    fn has_capacity(&self) -> bool {
        self.under_way.len() <= DRAIN_WINDOW / 2
    }
}

impl Drain {
    pub fn deadline(&self) -> Option<Monotonic> {
        match self {
            Self::Waiting(window) => Some(window.limit.min(window.next)),
            Self::Done => None,
        }
    }

    fn covers(&self, group: GroupId) -> bool {
        !matches!(self, Self::Waiting(Window { untouched: Some(first), .. }) if *first <= group)
    }
}

impl Shard {
    /// Starts preparing for shutdown: rejects writes, answers waiting fetches and transfers leaderships.
    pub(crate) fn begin_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        if self.drain.is_some() {
            return;
        }

        let limit = now.monotonic + self.config.timings.drain_limit;
        let next = now.monotonic;
        let untouched = Some(GroupId::METADATA);
        self.drain = Some(Drain::Waiting(Window {
            limit,
            next,
            under_way: Vec::new(),
            untouched,
        }));

        self.tick_drain(now, effects);
    }

    /// Starts the leadership transfers that are due during shutdown, and stops waiting for transfers once the time
    /// limit is reached.
    pub(crate) fn tick_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(Drain::Waiting(Window { limit, next, .. })) = self.drain else {
            return;
        };
        if next.min(limit) <= now.monotonic {
            self.hand_over_next(now, effects);
        }
        if limit <= now.monotonic {
            self.drained(effects);
        }
    }

    /// Starts leadership transfers up to the concurrency limit, or for all remaining Raft groups if the shutdown's time
    /// limit is near. After a full pass over the groups, the transfers are requested again, because Raft abandons a
    /// failed transfer after an election timeout.
    fn hand_over_next<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(Drain::Waiting(window)) = &mut self.drain else {
            return;
        };

        if !window.has_capacity() {
            // The successors of these groups are slow, which need not delay the other groups.
            window.under_way.clear();
        }

        let rest = self
            .groups
            .range(window.untouched.unwrap_or(GroupId::METADATA)..);
        let mut led = rest
            .clone()
            .filter(|(_, replica)| replica.group.leading.is_some())
            .map(|(id, _)| *id);

        let is_late = now.monotonic + self.config.timings.election_max >= window.limit;
        let room = if is_late {
            usize::MAX
        } else {
            DRAIN_WINDOW - window.under_way.len()
        };
        window.under_way.extend(led.by_ref().take(room));

        let untouched = window.untouched.and(led.next());
        drop(led);
        let ids: Vec<GroupId> = rest
            .map(|(id, _)| *id)
            .take_while(|id| Some(*id) != untouched)
            .collect();

        window.untouched = untouched;
        window.next = now.monotonic
            + untouched.map_or(self.config.timings.election_max, |_| DRAIN_WINDOW_WAIT);

        for id in ids {
            self.touch(now, id, effects, |replica, turn| {
                replica.with_kind(turn, GroupKind::answer_readers);
                if replica.hand_over(None, turn) {
                    turn.effects.push(Effect::HandingOver { group: id });
                }
            });
        }
    }

    /// Starts more leadership transfers if the concurrency limit allows, and reports the shard as ready to stop once
    /// nothing is left to wait for.
    pub(crate) fn end_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(Drain::Waiting(window)) = &mut self.drain else {
            return;
        };

        let alive = self.peers.alive();
        if window.untouched.is_some() {
            window.under_way.retain(|id| {
                self.groups
                    .get(id)
                    .is_some_and(|replica| is_between_leaders(replica))
            });
            if window.has_capacity() {
                window.next = now.monotonic;
            }
        } else if !self
            .groups
            .values()
            .rev()
            .any(|replica| holds_up_drain(replica, alive))
        {
            // This runs in every turn, so the search starts with the last groups, which finish last.
            self.drained(effects);
        }
    }

    /// Returns the conditions, such as shutdown and free disk space, that determine whether the Raft group accepts
    /// writes.
    pub(crate) fn admission(&self, group: GroupId) -> WriteAdmission {
        WriteAdmission {
            disk: self.disk,
            may_clean_up: self.may_clean_up,
            has_too_many_producers: self.producer_count.total >= self.config.producers_max,
            feature_level: self.image.feature_level,
            draining: self.drain.as_ref().is_some_and(|it| it.covers(group)),
            has_stale_metadata: self.config.confirms_metadata
                && self.confirmed_at.is_none_or(|at| self.image.applied < at),
        }
    }

    fn drained<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        self.drain = Some(Drain::Done);
        self.note_all_commits(effects);
        effects.push(Effect::Drained);
    }
}

/// Returns whether this replica is still transferring leadership, or has stepped down and does not know its successor.
fn is_between_leaders(replica: &Replica) -> bool {
    replica.group.is_transferring()
        || replica
            .group
            .status()
            .is_some_and(|status| status.leader().is_none())
}

/// Returns whether the shutdown should wait for this replica. It should if stopping now would leave the other replicas
/// without a leader for an election timeout, or would abandon a waiting write.
fn holds_up_drain(replica: &Replica, alive: &BTreeSet<NodeId>) -> bool {
    let Some(status) = replica.group.status() else {
        return false;
    };
    let has_candidate = || {
        status.voting_followers().iter().any(|follower| {
            alive.contains(&follower.node) && !replica.group.is_witness(follower.node)
        })
    };
    (status.leads() && has_candidate()) || replica.kind.has_writers()
}
