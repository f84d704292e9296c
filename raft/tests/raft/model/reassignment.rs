//! Moves replicas between nodes as the controller does. A leaving replica keeps its data until the group has settled
//! without it, and then loses all state, including its votes. It may later be added again.

use crate::model::world::{World, WorldEvent, place};
use crate::support::disk::Disk;
use crate::support::replica::Event;
use raftline_proto::ids::{Membership, NodeId, Term};
use raftline_proto::time::Monotonic;
use raftline_raft::Pursuit;
use std::collections::BTreeSet;

/// The assignment of the group's replicas to nodes.
#[derive(Clone, Debug, Default)]
pub struct Placement {
    pub replicas: BTreeSet<NodeId>,
    /// The replicas added since the last completed reassignment.
    pub joining: BTreeSet<NodeId>,
    /// The replicas to delete once the current reassignment is complete.
    pub leaving: BTreeSet<NodeId>,
    /// The nodes whose replica was deleted at some point in the run.
    pub former: BTreeSet<NodeId>,
    /// The term in which the group last completed a reassignment.
    pub settled: Term,
    /// The desired replicas of every reassignment so far. A node may know only an older one.
    pub assignments: Vec<BTreeSet<NodeId>>,
}

impl Placement {
    /// Returns whether the node has a replica, possibly a leaving one.
    pub fn hosts(&self, node: NodeId) -> bool {
        self.replicas.contains(&node) || self.leaving.contains(&node)
    }

    /// Returns the term after which a new replica on this node must start, if the node had a replica before.
    pub fn left(&self, node: NodeId) -> Option<Term> {
        self.former.contains(&node).then_some(self.settled)
    }

    fn is_settled(&self) -> bool {
        self.joining.is_empty() && self.leaving.is_empty()
    }
}

impl World {
    /// Picks a new random assignment, sometimes before the previous one is complete.
    pub fn move_replicas(&mut self) {
        if self.placement.is_settled() || self.random.chance(200) {
            let all: Vec<NodeId> = self
                .nodes
                .iter()
                .map(|node| node.replica.config.node)
                .collect();

            let mut wanted: BTreeSet<NodeId> = all
                .iter()
                .copied()
                .filter(|_| self.random.chance(450))
                .collect();
            if wanted.is_empty() {
                wanted.insert(all[self.pick()]);
            }

            let before = self.placement.clone();
            let held: BTreeSet<NodeId> = before.replicas.union(&before.leaving).copied().collect();
            let coming: Vec<NodeId> = wanted.difference(&held).copied().collect();
            self.trace(|| format!("assigned to {wanted:?}, adding {coming:?}"));
            self.checker.marks.changes += 1;

            let joining = before.joining.iter().chain(&coming).copied().collect();
            let leaving = held.difference(&wanted).copied().collect();
            let assignments = before
                .assignments
                .iter()
                .cloned()
                .chain([wanted.clone()])
                .collect();

            self.placement = Placement {
                leaving,
                joining,
                replicas: wanted,
                assignments,
                ..before
            };

            for node in coming {
                self.open(place(node));
            }
        }

        self.again(self.faults.move_every_us, WorldEvent::Move);
    }

    /// Returns whether the node has a replica. Always true in runs without reassignments.
    pub fn has_replica(&self, node: usize) -> bool {
        self.faults.move_every_us.is_none()
            || self.placement.hosts(self.nodes[node].replica.config.node)
    }

    /// Starts an empty replica and reports to it the peers that its node knows to be up.
    fn open(&mut self, node: usize) {
        let left = self.placement.left(self.nodes[node].replica.config.node);
        self.nodes[node]
            .replica
            .restart_after(Monotonic(self.now), left);

        let is_running = self.nodes[node].running;
        let up = self.nodes[node]
            .heard
            .iter()
            .filter(|(_, (.., up))| is_running && *up);
        let up: Vec<NodeId> = up
            .map(|(peer, _)| self.nodes[*peer].replica.config.node)
            .collect();

        for peer in up {
            self.handle(node, &Event::PeerUp(peer), 0);
        }
    }

    /// Advances the reassignment known to the node, if the node is the leader.
    pub fn pursue(&mut self, node: usize) {
        if self.faults.move_every_us.is_none() {
            return;
        }

        let last = self.placement.assignments.len();
        if self.calm || self.random.chance(300) {
            self.nodes[node].assignment_epoch = last;
        }

        let assignment_epoch = self.nodes[node].assignment_epoch;
        let wanted = assignment_epoch
            .checked_sub(1)
            .map(|nth| &self.placement.assignments[nth]);
        let Some(voters) = wanted.map(|wanted| wanted.iter().copied().collect::<Vec<_>>()) else {
            return;
        };

        let target = Membership {
            assignment_epoch: assignment_epoch as u64,
            ..Membership::of_voters(voters.clone())
        };
        let (pursuit, done) = self.nodes[node]
            .replica
            .pursue(Monotonic(self.now), &target);

        if !done.outputs.is_empty() {
            self.process_outputs(node, done, 0);
        }

        if pursuit == Pursuit::Settled && !self.placement.is_settled() {
            let delay = self.random.below(5_000);
            let term = self.nodes[node].replica.raft.term();
            self.after(
                delay,
                WorldEvent::Settled {
                    assignment_epoch,
                    term,
                },
            );
        }
    }

    /// Simulates the controller learning that the assignment is complete, and deletes the leaving replicas.
    pub fn settled(&mut self, assignment_epoch: usize, term: Term) {
        if assignment_epoch != self.placement.assignments.len() {
            return;
        }

        self.placement.settled = self.placement.settled.max(term);
        self.placement.joining.clear();
        for node in std::mem::take(&mut self.placement.leaving) {
            self.trace(|| format!("node {node} deletes its replica"));
            self.checker.marks.forgotten += 1;
            self.placement.former.insert(node);
            let replica = &mut self.nodes[place(node)].replica;
            replica.disk = Disk::default();
            replica.restart(Monotonic(self.now));
        }
    }
}
