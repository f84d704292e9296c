//! Transfers leaderships away from a broker whose disk is full or slow, whose leader priority is 0, or that does not
//! follow the metadata, and from a replica whose state machine is stopped.
//!
//! Each leadership goes to the best replica on a broker that is better able to lead. The attempt repeats while the
//! cause lasts, because a transfer may fail, another broker may free disk space, and this broker may be elected again.

use crate::controller::broker_configs::leader_priority;
use crate::group::Turn;
use crate::image::MetadataImage;
use crate::peers::Peers;
use crate::replica::Replica;
use crate::shard::Shard;
use crate::types::{DiskSpace, Effect, FollowerDescription, ProduceRequest};
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Now;

impl Shard {
    /// Returns whether this replica leads and would accept the batch now. The executor uses this to reserve disk space
    /// in advance.
    #[must_use]
    pub fn may_append(&self, request: &ProduceRequest) -> bool {
        let admission = self.admission(request.group);
        self.groups.get(&request.group).is_some_and(|replica| {
            replica.group.leading.is_some() && !replica.kind.would_refuse(request, admission)
        })
    }

    /// Re-evaluates whether this broker should lead partitions, and starts transferring its leaderships away if it
    /// should not.
    pub(crate) fn update_shedding<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let condition = self.peers.conditions().get(&self.config.node);
        let is_fit =
            self.is_broker_fit() && condition.is_none_or(|own| own.stopped_machines.is_empty());

        self.shedding_due = if !is_fit {
            Some(now.monotonic)
        } else if self.peers.is_cut_off(self.config.node) {
            // The controller may only be changing.
            Some(now.monotonic + self.config.timings.election_max)
        } else {
            None
        };
        self.tick_shedding(now, effects);
    }

    /// Transfers this shard's leaderships to brokers that are better able to lead, if an attempt is due.
    pub(crate) fn tick_shedding<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        if self.shedding_due.is_none_or(|at| at > now.monotonic) {
            return;
        }

        self.shedding_due = Some(now.monotonic + self.config.timings.election_max);

        let own = self.config.node;
        let is_broker_fit = self.is_broker_fit() && !self.peers.is_cut_off(own);
        let led = self
            .groups
            .iter()
            .filter(|(_, replica)| replica.group.leading.is_some())
            .filter(|(id, _)| !is_broker_fit || self.peers.is_machine_stopped(own, **id));
        let led: Vec<GroupId> = led.map(|(id, _)| *id).collect();
        let image = Arc::clone(&self.image);

        for id in led {
            self.touch(now, id, effects, |replica, turn| {
                if let Some(to) = successor(replica, own, &image, turn) {
                    replica.hand_over(Some(to), turn);
                }
            });
        }
    }

    fn is_broker_fit(&self) -> bool {
        self.disk == DiskSpace::Enough
            && is_willing_to_lead(self.config.node, &self.image, &self.peers)
    }
}

/// Chooses a new leader among the followers whose brokers are better able to lead than this one. The highest leader
/// priority wins, and then the longest log.
fn successor<P>(
    Replica { group, kind }: &Replica,
    own: NodeId,
    image: &MetadataImage,
    turn: &Turn<'_, P>,
) -> Option<NodeId> {
    let suits = |node: NodeId| turn.peers.can_lead(node, group.id) && !group.is_witness(node);

    let status = group.status()?;
    // A slow or low-priority broker is a better leader than a stopped machine.
    let is_stopped = turn.peers.is_machine_stopped(own, group.id);

    // A leader that has disk space keeps accepting records rather than wait for a lagging follower.
    let is_worth_it = |follower: &FollowerDescription| {
        let is_near = follower.matched >= status.commit || kind.is_in_sync(follower.node);
        turn.admission.disk != DiskSpace::Enough
            || is_near && (is_stopped || is_willing_to_lead(follower.node, image, turn.peers))
    };
    let candidates = status
        .voting_followers()
        .into_iter()
        .filter(|follower| suits(follower.node) && is_worth_it(follower));

    candidates
        .max_by_key(|follower| (leader_priority(image, follower.node), follower.matched))
        .map(|follower| follower.node)
}

fn is_willing_to_lead(node: NodeId, image: &MetadataImage, peers: &Peers) -> bool {
    leader_priority(image, node) > 0
        && peers
            .conditions()
            .get(&node)
            .is_none_or(|condition| !condition.slow && !condition.metadata_closed)
}
