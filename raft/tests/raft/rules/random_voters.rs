//! Repeatedly picks a group's voters from ten nodes while entries are written. The `model` tests add faults.

use crate::rules::harness::membership;
use crate::support::disk::Disk;
use crate::support::replica::{Done, Event, Replica, Wire};
use raftline_proto::ids::{EntryId, Membership, NodeId};
use raftline_proto::time::Monotonic;
use raftline_raft::Config;
use raftline_raft::types::{Output, Role};
use std::collections::BTreeMap;

const NODES: u32 = 10;

#[derive(Default)]
struct TenNodes {
    now: Monotonic,
    replicas: BTreeMap<NodeId, Replica>,
    wires: Vec<Wire>,
    /// The entry id and value of every proposal.
    written: Vec<(EntryId, u64)>,
    resets: usize,
}

impl TenNodes {
    /// Creates a group in which nodes 1 to 3 vote and node 1 leads.
    fn new() -> Self {
        let mut group = Self::default();
        for node in (1..=NODES).map(NodeId) {
            let known = if node.get() <= 3 {
                membership(3)
            } else {
                Membership::default()
            };
            let config = Config::new(node, known, u64::from(node.get()));
            group
                .replicas
                .insert(node, Replica::new(config, Disk::default(), group.now));

            for peer in (1..=NODES).map(NodeId) {
                group.handle(node, &Event::PeerUp(peer));
            }
        }

        group.now = group.replicas[&NodeId(1)].raft.deadline().unwrap();
        group.handle(NodeId(1), &Event::Tick);
        group.settle();
        group
    }

    fn leader(&self) -> NodeId {
        let leaders = self
            .replicas
            .values()
            .filter(|replica| replica.raft.role() == Role::Leader);
        leaders
            .max_by_key(|replica| replica.raft.term())
            .unwrap()
            .config
            .node
    }

    fn handle(&mut self, node: NodeId, event: &Event) {
        let done = self
            .replicas
            .get_mut(&node)
            .unwrap()
            .handle(self.now, event);
        self.note(done);
    }

    fn propose(&mut self, target: Option<Membership>) {
        let leader = self.leader();
        let value = self.written.len() as u64 + 1;
        let (entry, done) = self
            .replicas
            .get_mut(&leader)
            .unwrap()
            .propose(self.now, value, 100, target);
        self.written.push((entry.unwrap(), value));
        self.note(done);
    }

    fn note(&mut self, done: Done) {
        for output in &done.outputs {
            assert!(!matches!(output, Output::Alarm(_)), "{output:?}");
            self.resets += usize::from(matches!(output, Output::Reset { .. }));
        }
        self.wires.extend(done.wires);
    }

    /// Delivers, saves and fsyncs for more rounds than a membership change and a leadership transfer need.
    fn settle(&mut self) {
        for _ in 0..200 {
            self.wires.sort_by_key(|wire| (wire.from, wire.to));
            for wire in std::mem::take(&mut self.wires) {
                self.handle(wire.to, &Event::Wire(wire));
            }

            for node in (1..=NODES).map(NodeId) {
                while !self.replicas[&node].disk.saving.is_empty() {
                    self.handle(node, &Event::Saved);
                }
                let unsynced = self.replicas[&node].disk.unsynced();
                if unsynced > 0 {
                    self.handle(node, &Event::Synced(unsynced));
                }
            }
        }

        assert!(self.wires.is_empty(), "the group does not settle");
    }

    /// Changes the voters in the middle of 50 proposals, and asserts that each voter has committed every proposal so
    /// far.
    fn change(&mut self, round: u32) {
        // One bit per node. The set is never empty, and never has all ten, which would exceed the voter limit.
        let drawn = 1 + round * 7919 % 1022;
        let voters = (1..=NODES)
            .filter(|node| drawn & (1_u32 << (*node - 1)) != 0)
            .map(NodeId);
        let target = Membership::of_voters(voters.collect());
        for nth in 0..=50 {
            self.propose((nth == 25).then(|| target.clone()));
        }

        self.settle();
        for node in &target.voters {
            let Replica { raft, disk, .. } = &self.replicas[node];
            assert_eq!(
                (raft.membership(), raft.commit()),
                (&target, raft.last().index),
                "round {round}"
            );

            for written in self
                .written
                .iter()
                .filter(|(id, _)| id.index > disk.live.start.previous.index)
            {
                let held = disk
                    .live
                    .get(written.0.index)
                    .map(|stored| (stored.entry.id, stored.value));
                assert_eq!(held, Some(*written), "round {round}, node {node}");
            }
        }
    }
}

#[test]
fn voters_drawn_from_ten_nodes_keep_thousands_of_entries() {
    let mut group = TenNodes::new();
    for round in 1..=40 {
        group.change(round);
    }
    assert_eq!(group.resets, 0);
}

#[test]
fn voters_drawn_from_ten_nodes_begin_at_the_start_of_a_trimmed_log() {
    let mut group = TenNodes::new();
    for round in 1..=40 {
        group.change(round);
        let leader = group.leader();
        let commit = group.replicas[&leader].raft.commit();
        group.handle(leader, &Event::Trim(commit));
    }

    assert!(
        group.resets > 20,
        "only {} replicas were reset",
        group.resets
    );
}
