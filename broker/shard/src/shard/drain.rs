//! Draining: before the process stops, leaderships are handed over, so that nobody has to notice its absence first.
//!
//! Groups that are handed over together share their syncs, and each waits for the work of all. So they pass through a window, and take records
//! until they are in it (docs/decisions/0031).

use crate::group::WriteAdmission;
use crate::kind::Kind;
use crate::limits::{DRAIN_WINDOW, DRAIN_WINDOW_WAIT};
use crate::replica::Replica;
use crate::shard::Shard;
use crate::types::Effect;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};

/// A drain under way, or done.
#[derive(Debug)]
pub(crate) enum Drain {
    /// Until nothing is led here.
    Waiting(Window),
    /// Said to be done.
    Done,
}

/// How far a drain has come in the order of the groups.
#[derive(Debug)]
pub(crate) struct Window {
    /// When the drain ends, whatever is left.
    limit: Monotonic,
    /// When more groups are handed over.
    next: Monotonic,
    /// Groups that are handed over and have not been heard to have another leader.
    under_way: Vec<GroupId>,
    /// The groups from this one on are served as ever.
    untouched: Option<GroupId>,
}

impl Window {
    fn has_room(&self) -> bool {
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
    /// The process is to stop: refuse writes, answer readers, hand leaderships over.
    pub(crate) fn begin_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        if self.drain.is_some() {
            return;
        }
        let (limit, next) = (now.monotonic + self.config.timings.drain_limit, now.monotonic);
        let untouched = Some(GroupId::COORDINATOR);
        self.drain = Some(Drain::Waiting(Window { limit, next, under_way: Vec::new(), untouched }));
        self.tick_drain(now, effects);
    }

    /// Hands over what is (still, or again) led here.
    pub(crate) fn tick_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(Drain::Waiting(Window { limit, next, .. })) = self.drain else { return };
        if next.min(limit) <= now.monotonic {
            self.hand_over_next(now, effects);
        }
        if limit <= now.monotonic {
            self.drained(effects);
        }
    }

    /// Fills the window; with all groups that are left, if time runs out. Once it has passed all, all are asked again: the engine gives up a
    /// hand-over that came to nothing after an election timeout.
    fn hand_over_next<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(Drain::Waiting(window)) = &mut self.drain else { return };
        if !window.has_room() {
            // Their heirs are slow, which need not hold up the others.
            window.under_way.clear();
        }
        let rest = self.groups.range(window.untouched.unwrap_or(GroupId::COORDINATOR)..);
        let mut led = rest.clone().filter(|(_, replica)| replica.group.leading.is_some()).map(|(id, _)| *id);
        let is_late = now.monotonic + self.config.timings.election_max >= window.limit;
        let room = if is_late { usize::MAX } else { DRAIN_WINDOW - window.under_way.len() };
        window.under_way.extend(led.by_ref().take(room));
        let untouched = window.untouched.and(led.next());
        let ids: Vec<GroupId> = rest.map(|(id, _)| *id).take_while(|id| Some(*id) != untouched).collect();
        window.untouched = untouched;
        window.next =
            now.monotonic + untouched.map_or(self.config.timings.election_max, |_| DRAIN_WINDOW_WAIT);
        for id in ids {
            self.touch(now, id, effects, |replica, turn| {
                replica.tell(turn, Kind::answer_readers);
                if replica.hand_over(None, turn) {
                    turn.effects.push(Effect::HandingOver { group: id });
                }
            });
        }
    }

    /// Moves the window on if there is room in it, and says so once nothing is left to wait for.
    pub(crate) fn end_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(Drain::Waiting(window)) = &mut self.drain else { return };
        let alive = self.peers.alive();
        if window.untouched.is_some() {
            window
                .under_way
                .retain(|id| self.groups.get(id).is_some_and(|replica| is_between_leaders(replica)));
            if window.has_room() {
                window.next = now.monotonic;
            }
        } else if !self.groups.values().rev().any(|replica| holds_up_drain(replica, alive)) {
            // The last ones were looked at first: this is asked in every turn.
            self.drained(effects);
        }
    }

    /// Whether the group takes writes, as far as this node goes.
    pub(crate) fn admission(&self, group: GroupId) -> WriteAdmission {
        WriteAdmission { disk: self.disk, draining: self.drain.as_ref().is_some_and(|it| it.covers(group)) }
    }

    fn drained<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        self.drain = Some(Drain::Done);
        self.note_all_commits(effects);
        effects.push(Effect::Drained);
    }
}

/// Whether this replica hands over still, or has given way and not heard of its heir.
fn is_between_leaders(replica: &Replica) -> bool {
    replica.group.is_transferring() || replica.group.status().is_some_and(|status| status.leader().is_none())
}

/// Whether a stop now would cost others an election timeout, or leave somebody without an answer that may come.
fn holds_up_drain(replica: &Replica, alive: &BTreeSet<NodeId>) -> bool {
    let Some(status) = replica.group.status() else { return false };
    let has_heir = || {
        status
            .voting_followers()
            .iter()
            .any(|follower| alive.contains(&follower.node) && !replica.group.is_witness(follower.node))
    };
    (status.leads() && has_heir()) || replica.kind.has_writers()
}
