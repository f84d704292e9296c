//! Partitions are led by their preferred replicas, where these can lead. The coordinator has spread them over the brokers; when a broker
//! was down, what it led has gone to others, and comes back by this.
//!
//! Whoever leads in another's place sees to it:
//!
//! 1. The preferred replica's node has been well for a while, so that one that comes and goes has no leaders to lose.
//! 2. The replica is in sync: one that is far behind, or closed, would be waited for in vain, and records with it.
//! 3. Some partitions at a time: each change of leaders is one that clients have to find.
//! 4. A hand-over that came to nothing is tried again after a while, which doubles, up to a bound.

use crate::limits::{PREFERRED_AT_ONCE, PREFERRED_LOOKS_PER_WAIT};
use crate::shard::Shard;
use crate::types::Effect;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::{Monotonic, Now};

/// What is led here in another's place.
#[derive(Debug, Default)]
pub(crate) struct StandIns {
    /// When to look at them next; `None` while there are none, as far as is known, or all wait for nodes that are not well.
    due: Option<Monotonic>,
    /// Those that were handed over, and are here still: when to try again, and how long was waited before.
    tried: BTreeMap<GroupId, (Monotonic, Duration)>,
}

impl StandIns {
    pub const fn deadline(&self) -> Option<Monotonic> {
        self.due
    }

    fn look_by(&mut self, at: Monotonic) {
        self.due = Some(self.due.map_or(at, |due| due.min(at)));
    }
}

impl Shard {
    /// Something happened to a group, which may have come to be led here.
    pub(crate) fn note_stand_in(&mut self, now: Now, id: GroupId) {
        let Some(after) = self.config.timings.preferred_after else { return };
        let at = now.monotonic + after;
        // What is due later is about others, that were tried in vain.
        if self.stand_ins.due.is_none_or(|due| due > at)
            && self.groups.get(&id).is_some_and(|replica| replica.stands_in_for().is_some())
        {
            self.stand_ins.look_by(at);
        }
    }

    /// A node is well again: it may be preferred for something that is led here.
    pub(crate) fn note_well(&mut self, now: Now) {
        if let Some(after) = self.config.timings.preferred_after {
            self.stand_ins.look_by(now.monotonic + after);
        }
    }

    /// Hands over what another replica is to lead, if it is time.
    pub(crate) fn tick_preferred<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let Some(after) = self.config.timings.preferred_after else { return };
        if self.stand_ins.due.take_if(|due| *due <= now.monotonic).is_none() || self.drain.is_some() {
            return;
        }
        let stand_ins = self.groups.iter().filter_map(|(id, replica)| Some((*id, replica.stands_in_for()?)));
        let stand_ins: BTreeMap<GroupId, NodeId> = stand_ins.collect();
        self.stand_ins.tried.retain(|id, _| stand_ins.contains_key(id));
        let again = now.monotonic + after / PREFERRED_LOOKS_PER_WAIT;
        let mut begun = 0;
        for (id, preferred) in stand_ins {
            // Whose node is not well is looked at when it is.
            let Some(since) = self.peers.well_since(preferred) else { continue };
            let tried = self.stand_ins.tried.get(&id).copied();
            let ready = tried.map_or(since + after, |(at, _)| at.max(since + after));
            if ready > now.monotonic {
                self.stand_ins.look_by(ready);
                continue;
            }
            self.stand_ins.look_by(again);
            let can_take_over =
                self.groups.get(&id).is_some_and(|replica| replica.kind.is_in_sync(preferred));
            if begun < PREFERRED_AT_ONCE && can_take_over {
                self.touch(now, id, effects, |replica, turn| {
                    begun += usize::from(replica.hand_over(Some(preferred), turn));
                });
                let wait = tried.map_or(after, |(_, wait)| (wait * 2).min(after * WAITS_MAX));
                self.stand_ins.tried.insert(id, (now.monotonic + wait, wait));
            }
        }
    }
}

/// A hand-over is tried again after so many such waits at the latest.
const WAITS_MAX: u32 = 8;
