//! Passes the liveness changes that the broker's [`HeartbeatMonitor`](crate::heartbeat::HeartbeatMonitor) detects to the affected groups.

use crate::group::Change;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::types::{Effect, LivenessChange};
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Now;
use raftline_raft::types::Input;

impl Shard {
    /// Records a change of a broker's liveness or health, and notifies the groups that include it.
    pub(crate) fn follow_liveness<P>(
        &mut self,
        now: Now,
        node: NodeId,
        change: LivenessChange,
        effects: &mut Vec<Effect<P>>,
    ) {
        let was = self.peers.clone();
        self.peers.follow(now.monotonic, node, change.clone());
        self.update_cleanup_hold();

        // The controller may wait for this broker's progress or options.
        if let Some(replica) = self.groups.get_mut(&GroupId::METADATA) {
            self.dirty.add(&mut replica.group, Change::Any);
        }

        let own = self.config.node;
        let has_same_health = match (&change, was.conditions().get(&node)) {
            (LivenessChange::Condition(condition), Some(known)) => known.has_same_health(condition),
            _ => false,
        };
        if (node == own && !has_same_health) || was.is_cut_off(own) != self.peers.is_cut_off(own) {
            self.update_shedding(now, effects);
        }
        if has_same_health {
            return;
        }

        let shared: Vec<GroupId> = self
            .groups
            .iter()
            .filter(|(_, replica)| {
                replica.group.has_member(node) || replica.group.counts_as_up(node)
            })
            .map(|(id, _)| *id)
            .collect();

        let well_since = self.peers.healthy_since(node);
        if well_since.is_some() && well_since != was.healthy_since(node) {
            self.on_broker_healthy(now);
        }

        for id in shared {
            // A move may be waiting for this state machine.
            if was.is_machine_stopped(node, id) != self.peers.is_machine_stopped(node, id)
                && let Some(replica) = self.groups.get_mut(&id)
            {
                self.dirty.add(&mut replica.group, Change::Any);
            }

            let before = was.reaches(node, id);
            let after = self.peers.reaches(node, id);
            if node == self.config.node {
                // This shard's thread is running, since it received the event, so its disk must be stuck. It cannot
                // lead reliably.
                if before && !after {
                    self.touch(now, id, effects, Replica::resign);
                }
                continue;
            }

            let input = match (before, after, &change) {
                (false, true, _) => Input::PeerUp { node },
                (true, false, _) => Input::PeerDown { node },
                (true, true, LivenessChange::Reset) => Input::PeerReset { node },
                _ => continue,
            };

            self.touch(now, id, effects, |replica, turn| replica.step(input, turn));
        }
    }
}
