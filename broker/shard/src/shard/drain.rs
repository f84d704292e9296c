//! Draining: before the process stops, leaderships are handed over, so that nobody has to notice its absence first.
//!
//! A hand-over takes four syncs in a row, and a sync takes as long as it has files. So many groups go in waves: each waits for its own wave
//! alone, and takes records until that begins. A wave is over when its new leaders have committed: two at once would wait for each other's syncs.

use crate::group::WriteAdmission;
use crate::kind::Kind;
use crate::limits::{DRAIN_WAVE_MIN, DRAIN_WAVES_MAX};
use crate::replica::Replica;
use crate::shard::Shard;
use crate::types::Effect;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Bound;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};

/// A drain under way, or done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Drain {
    /// Waits until nothing is led here, or until `limit`; goes on at `next`. The latest wave begins with the group `wave`; those from `untouched` on are
    /// served as ever.
    Waiting { limit: Monotonic, next: Monotonic, wave: GroupId, untouched: Option<GroupId> },
    /// Said to be done.
    Done,
}

impl Drain {
    /// Whether the group's wave has begun.
    pub fn covers(self, group: GroupId) -> bool {
        !matches!(self, Self::Waiting { untouched: Some(first), .. } if first <= group)
    }

    pub fn deadline(&self) -> Option<Monotonic> {
        match self {
            Self::Waiting { limit, next, .. } => Some(*limit.min(next)),
            Self::Done => None,
        }
    }
}

impl Shard {
    /// The process is to stop: refuse writes, answer readers, hand leaderships over.
    pub(crate) fn begin_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        if self.drain.is_some() {
            return;
        }
        let limit = now.monotonic + self.config.timings.drain_limit;
        let wave = GroupId::COORDINATOR;
        self.drain = Some(Drain::Waiting { limit, next: now.monotonic, wave, untouched: Some(wave) });
        self.tick_drain(now, effects);
    }

    /// Hands over what is (still, or again) led here.
    pub(crate) fn tick_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(Drain::Waiting { limit, next, untouched, .. }) = self.drain else { return };
        if next.min(limit) > now.monotonic {
            return;
        }
        let timings = &self.config.timings;
        let wave = untouched.unwrap_or(GroupId::COORDINATOR);
        let rest = self.groups.range(wave..);
        let count = DRAIN_WAVE_MIN.max(self.groups.len() / DRAIN_WAVES_MAX as usize);
        let mut led = rest.clone().filter(|(_, replica)| replica.group.leading.is_some());
        let untouched = untouched.and_then(|_| led.nth(count)).map(|(id, _)| *id);
        // A hand-over that came to nothing is given up by the engine after an election timeout: then ask again.
        let wait = if untouched.is_some() {
            timings.drain_limit * 3 / 4 / DRAIN_WAVES_MAX
        } else {
            timings.election_max
        };
        let drain = Drain::Waiting { limit, next: now.monotonic + wait, wave, untouched };
        let ids: Vec<GroupId> = rest.map(|(id, _)| *id).take_while(|id| drain.covers(*id)).collect();
        self.drain = Some(drain);
        for id in ids {
            self.touch(now, id, effects, |replica, turn| {
                replica.tell(turn, Kind::answer_readers);
                if replica.hand_over(None, turn) {
                    turn.effects.push(Effect::HandingOver { group: id });
                }
            });
        }
        if limit <= now.monotonic {
            self.drained(effects);
        }
    }

    /// Once nothing is left to wait for, has the next wave begin, or says that all is done.
    pub(crate) fn end_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(Drain::Waiting { limit, wave, untouched, .. }) = self.drain else { return };
        // The last wave first: this is asked in every turn.
        let mut begun =
            self.groups.range((Bound::Unbounded, untouched.map_or(Bound::Unbounded, Bound::Excluded))).rev();
        if begun.any(|(_, replica)| holds_up_drain(replica, self.peers.alive())) {
            return;
        }
        let is_between_leaders =
            |replica: &Replica| replica.group.status().is_some_and(|status| !status.has_committed_in_term());
        match untouched {
            Some(rest) if self.groups.range(wave..rest).any(|(_, replica)| is_between_leaders(replica)) => {}
            Some(_) => self.drain = Some(Drain::Waiting { limit, next: now.monotonic, wave, untouched }),
            None => self.drained(effects),
        }
    }

    /// Whether the group takes writes, as far as this node goes.
    pub(crate) fn admission(&self, group: GroupId) -> WriteAdmission {
        WriteAdmission { disk: self.disk, draining: self.drain.is_some_and(|drain| drain.covers(group)) }
    }

    fn drained<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        self.drain = Some(Drain::Done);
        self.note_all_commits(effects);
        effects.push(Effect::Drained);
    }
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
