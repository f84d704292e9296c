//! A node's state file is damaged while it is down, and it comes back without that shard's votes. One node at a time.

use std::collections::BTreeMap;
use std::time::Duration;

use raftline_broker::engine::readmission::Readmission;
use raftline_proto::ids::{GroupId, NodeId, Term};

use super::{Step, World};
use crate::sim::marks::Mark;
use crate::sim::node::{Death, Node};
use crate::sim::trace::Place;

impl World {
    /// The victim dies and loses its votes, if all others have theirs.
    pub(super) fn lose_votes(&mut self, victim: NodeId) {
        let all_run = self.nodes.values().all(|node| node.process.is_some());
        let all_vote = self.views.keys().all(|(node, group)| {
            self.durable
                .on_disk(&self.nodes[node], *group, self.plan.shards)
                .is_ok_and(|found| !found.hard_state.joining)
        });
        if all_run
            && all_vote
            && self.terms_of_others(NodeId(0)).is_some()
            && self.has_majorities_without(victim)
        {
            self.voteless = Some(victim);
            self.die(victim, Death::Kill);
        }
    }

    /// Before a node starts. Says whether it may: one without its votes waits until all others tell their terms.
    pub(super) fn readmit(&mut self, id: NodeId) -> bool {
        if self.voteless != Some(id) {
            return true;
        }
        let (terms, node) = (self.terms_of_others(id), &self.nodes[&id]);
        let Some(terms) = terms.filter(|_| !node.is_full && (!node.sync_fails || self.calm_since.is_some()))
        else {
            self.heap.push(self.heap.now() + Duration::from_millis(10), Step::Start(id));
            return false;
        };
        let shard = u32::try_from(self.rng.index_through(self.shards() - 1)).expect("few shards");
        let readmission = Readmission {
            node: id,
            image: self.users.image(),
            terms: &terms,
            generations: &node.papers.promised,
            starts: node.papers.starts + 1,
        };
        readmission.replace_state(&node.disk, &Node::data_dir(), shard).expect("the disk is well");
        self.voteless = None;
        self.trace(Place::on(id), "readmitted", shard.into(), || format!("shard {shard}, after {terms:?}"));
        self.mark(Mark::Readmitted);
        true
    }

    /// The highest term of each group, if all other nodes have the latest metadata and their replicas open.
    fn terms_of_others(&self, own: NodeId) -> Option<BTreeMap<GroupId, Term>> {
        let (image, mut terms) = (self.users.image(), BTreeMap::new());
        for node in self.nodes.values().filter(|node| node.id != own) {
            let here = image
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .filter(|it| it.replicas.contains(&node.id));
            for group in here.map(|partition| partition.group).chain([GroupId::COORDINATOR]) {
                let shard = &node.process.as_ref()?.shards[self.shard_of(group)].shard;
                self.views.get(&(node.id, group)).filter(|_| shard.image().applied >= image.applied)?;
                let highest: &mut Term = terms.entry(group).or_default();
                *highest = shard.describe(group)?.term.max(*highest);
            }
        }
        Some(terms)
    }
}
