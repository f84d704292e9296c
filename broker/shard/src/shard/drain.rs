//! Draining: before the process stops, leaderships are handed over, so that nobody has to notice its absence first.
//!
//! All groups go at once, so that they share their syncs: one for the votes of all, and one of the journal for the new leaders' first entries.

use crate::group::WriteAdmission;
use crate::kind::Kind;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::types::Effect;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};

/// A drain under way, or done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Drain {
    /// Waits until nothing is led here, or until `limit`; asks again at `next`.
    Waiting { limit: Monotonic, next: Monotonic },
    /// Said to be done.
    Done,
}

impl Drain {
    pub fn deadline(&self) -> Option<Monotonic> {
        match self {
            Self::Waiting { limit, next } => Some(*limit.min(next)),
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
        self.drain = Some(Drain::Waiting { limit, next: now.monotonic });
        self.tick_drain(now, effects);
    }

    /// Hands over what is (still, or again) led here.
    pub(crate) fn tick_drain<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(Drain::Waiting { limit, next }) = self.drain else { return };
        if next.min(limit) > now.monotonic {
            return;
        }
        // A hand-over that came to nothing is given up by the engine after an election timeout: then ask again.
        let next = now.monotonic + self.config.timings.election_max;
        self.drain = Some(Drain::Waiting { limit, next });
        let ids: Vec<GroupId> = self.groups.keys().copied().collect();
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

    /// Says so once nothing is left to wait for.
    pub(crate) fn end_drain<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        if let Some(Drain::Waiting { .. }) = self.drain {
            let alive = self.peers.alive();
            // The last ones first: this is asked in every turn.
            if !self.groups.values().rev().any(|replica| holds_up_drain(replica, alive)) {
                self.drained(effects);
            }
        }
    }

    /// Whether groups take writes, as far as this node goes.
    pub(crate) fn admission(&self) -> WriteAdmission {
        WriteAdmission { disk: self.disk, draining: self.drain.is_some() }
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
