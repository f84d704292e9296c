//! A node whose disk is full or slow, or whose priority is 0, does not go on leading if another is fit to.
//!
//! What is led here goes, group by group, to the best placed replica on such a node. That is looked for again as long as
//! the reason lasts: a hand-over may come to nothing, a node may get room, and this one may be elected once more.

use crate::coordinator::broker_configs::leader_priority;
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
    /// Whether the batch may be appended if it comes now: this replica leads, and takes batches of its size. For those who see
    /// to it beforehand that there is room.
    #[must_use]
    pub fn may_append(&self, request: &ProduceRequest) -> bool {
        let admission = self.admission(request.group);
        self.groups.get(&request.group).is_some_and(|replica| {
            replica.group.leading.is_some() && !replica.kind.would_refuse(request, admission)
        })
    }

    /// This node may be unfit to lead now, or fit again.
    pub(crate) fn look_for_room<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        let is_fit = self.disk == DiskSpace::Enough && is_keen(self.config.node, &self.image, &self.peers);
        self.room_wanted = (!is_fit).then_some(now.monotonic);
        self.tick_room(now, effects);
    }

    /// Hands over what is led here, if it is time.
    pub(crate) fn tick_room<P>(&mut self, now: Now, effects: &mut Vec<Effect<P>>) {
        if self.room_wanted.is_none_or(|at| at > now.monotonic) {
            return;
        }
        self.room_wanted = Some(now.monotonic + self.config.timings.election_max);
        let led = self.groups.iter().filter(|(_, replica)| replica.group.leading.is_some());
        let led: Vec<GroupId> = led.map(|(id, _)| *id).collect();
        let image = Arc::clone(&self.image);
        for id in led {
            self.touch(now, id, effects, |replica, turn| {
                if let Some(to) = heir(replica, &image, turn) {
                    replica.hand_over(Some(to), turn);
                }
            });
        }
    }
}

/// The follower that holds the most, of those with the highest priority that are better off than this replica.
fn heir<P>(Replica { group, kind }: &Replica, image: &MetadataImage, turn: &Turn<'_, P>) -> Option<NodeId> {
    let suits = |node: NodeId| {
        turn.peers.reaches(node, group.id)
            && turn.peers.has_room(node)
            && !turn.peers.conditions().get(&node).is_some_and(|it| it.stopping)
            && !group.is_witness(node)
    };
    let status = group.status()?;
    // A leader with room goes on taking records rather than wait for somebody.
    let is_worth_it = |follower: &FollowerDescription| {
        let is_near = follower.matched >= status.commit || kind.is_in_sync(follower.node);
        turn.admission.disk != DiskSpace::Enough || is_near && is_keen(follower.node, image, turn.peers)
    };
    let heirs = status
        .voting_followers()
        .into_iter()
        .filter(|follower| suits(follower.node) && is_worth_it(follower));
    heirs
        .max_by_key(|follower| (leader_priority(image, follower.node), follower.matched))
        .map(|follower| follower.node)
}

fn is_keen(node: NodeId, image: &MetadataImage, peers: &Peers) -> bool {
    leader_priority(image, node) > 0 && peers.conditions().get(&node).is_none_or(|condition| !condition.slow)
}
