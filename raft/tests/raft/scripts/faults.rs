//! Injects a disk fault in the middle of a script, and checks that the group recovers.

use super::Stage;
use crate::support::replica::Event;
use raftline_proto::ids::{EntryId, NodeId};
use raftline_raft::types::Role;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    /// A power failure loses all unsynced writes.
    LostWrites,
    /// A power failure keeps half of the unsynced writes, and part of the next one.
    TornWrite,
    /// A failed fsync stops the process. After the restart, all log writes are present, but pending hard states are
    /// lost.
    FailedSync,
    /// Appends fail for a while.
    Full,
    /// Nothing becomes durable for a while.
    Slow,
}

impl DiskFault {
    pub const ALL: [Self; 5] = [
        Self::LostWrites,
        Self::TornWrite,
        Self::FailedSync,
        Self::Full,
        Self::Slow,
    ];
}

impl Stage {
    /// Returns each running replica, and whether it is a leader.
    pub fn running(&self) -> Vec<(NodeId, bool)> {
        let running = self.replicas.iter().filter(|(_, actor)| actor.running);
        running
            .map(|(node, actor)| (*node, actor.replica.raft.role() == Role::Leader))
            .collect()
    }

    pub fn inject_fault(&mut self, node: NodeId, fault: DiskFault) {
        let disk = &mut self.actor(node).replica.disk;
        let (writes, saves) = match fault {
            DiskFault::LostWrites => (0, 0),
            DiskFault::TornWrite => (disk.unsynced() / 2, disk.saving.len() / 2),
            DiskFault::FailedSync => (disk.unsynced(), 0),
            DiskFault::Full => return disk.full = true,
            DiskFault::Slow => return self.slow = Some(node),
        };

        disk.torn = fault == DiskFault::TornWrite;
        self.crash(node, writes, saves);
        self.start(node);
        self.actor(node).replica.disk.torn = false;
        for (peer, _) in self.running().into_iter().filter(|(peer, _)| *peer != node) {
            self.handle(peer, &Event::PeerReset(node));
        }
    }

    /// Ends a full-disk or slow-disk fault.
    pub fn clear_fault(&mut self, node: NodeId) {
        self.actor(node).replica.disk.full = false;
        self.slow = None;
    }

    /// Restores all nodes, links and disks, and asserts that timers alone lead to a new entry committing on all
    /// members.
    pub fn assert_recovers(&mut self) {
        let nodes: Vec<NodeId> = self.replicas.keys().copied().collect();
        for &node in &nodes {
            self.clear_fault(node);
            if !self.actor(node).running {
                self.start(node);
            }
        }

        // The script dropped messages. In reality that only happens when a connection breaks, so report a reset.
        for &node in &nodes {
            for &peer in nodes.iter().filter(|peer| **peer != node) {
                self.handle(node, &Event::PeerUp(peer));
                self.handle(node, &Event::PeerReset(peer));
            }
        }

        let mut proposed = None;
        for _ in 0..TIMERS_MAX {
            self.settle(None);
            let leaders = self
                .running()
                .into_iter()
                .filter(|(_, leads)| *leads)
                .map(|(node, _)| node);

            if let Some(leader) = leaders.max_by_key(|node| self.replicas[node].replica.raft.term())
            {
                let term = self.actor(leader).replica.raft.term();
                if proposed.is_none_or(|id: EntryId| id.term != term)
                    && !self
                        .propose(leader, 100, None)
                        .iter()
                        .any(|line| line.contains("refuses"))
                {
                    proposed = Some(self.actor(leader).replica.raft.last());
                    self.settle(None);
                }

                if proposed.is_some_and(|id| self.is_committed_on_all(leader, id)) {
                    return;
                }
            }

            let due = self
                .replicas
                .iter()
                .filter_map(|(node, actor)| Some((actor.replica.raft.deadline()?, *node)));
            let Some((_, node)) = due.min() else { break };
            self.tick(node);
        }

        panic!("the group does not recover: {:#?}", self.command("status"));
    }

    fn is_committed_on_all(&self, leader: NodeId, id: EntryId) -> bool {
        let members = self.replicas[&leader].replica.raft.membership().all();
        members
            .filter_map(|node| self.replicas.get(&node))
            .all(|actor| {
                actor.replica.raft.commit() >= id.index && actor.replica.disk.durable.holds(id)
            })
    }
}

/// Enough timer expiries for a few elections and a few resends.
const TIMERS_MAX: usize = 200;
