//! What a disk does to a replica in the middle of a script, and that the group comes right afterwards.

use super::Stage;
use crate::support::replica::Event;
use raftline_proto::ids::{EntryId, NodeId};
use raftline_raft::types::Role;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    /// The power fails, and nothing is left that was not synced.
    LostWrites,
    /// The same, but half of it is left, and a part of the next write.
    TornWrite,
    /// The process ends for it. Its next one finds the log as it was written, and no vote that was on its way.
    FailedSync,
    /// Appends are refused for a while.
    Full,
    /// Nothing becomes durable for a while.
    Slow,
}

impl DiskFault {
    pub const ALL: [Self; 5] = [Self::LostWrites, Self::TornWrite, Self::FailedSync, Self::Full, Self::Slow];
}

impl Stage {
    /// Who runs, and whether it leads.
    pub fn running(&self) -> Vec<(NodeId, bool)> {
        let running = self.replicas.iter().filter(|(_, actor)| actor.running);
        running.map(|(node, actor)| (*node, actor.replica.raft.role() == Role::Leader)).collect()
    }

    pub fn strike(&mut self, node: NodeId, fault: DiskFault) {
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

    /// The while is over.
    pub fn relieve(&mut self, node: NodeId) {
        self.actor(node).replica.disk.full = false;
        self.slow = None;
    }

    /// All run and see each other, and all disks work: then an entry is committed on all members, by nothing but timers.
    pub fn assert_comes_right(&mut self) {
        let nodes: Vec<NodeId> = self.replicas.keys().copied().collect();
        for &node in &nodes {
            self.relieve(node);
            if !self.actor(node).running {
                self.start(node);
            }
        }
        // The script has lost messages, which does not happen without the end of a connection.
        for &node in &nodes {
            for &peer in nodes.iter().filter(|peer| **peer != node) {
                self.handle(node, &Event::PeerUp(peer));
                self.handle(node, &Event::PeerReset(peer));
            }
        }
        let mut proposed = None;
        for _ in 0..TIMERS_MAX {
            self.settle(None);
            let leaders = self.running().into_iter().filter(|(_, leads)| *leads).map(|(node, _)| node);
            if let Some(leader) = leaders.max_by_key(|node| self.replicas[node].replica.raft.term()) {
                let term = self.actor(leader).replica.raft.term();
                if proposed.is_none_or(|id: EntryId| id.term != term)
                    && !self.propose(leader, 100, None).iter().any(|line| line.contains("refuses"))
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
        panic!("it does not come right: {:#?}", self.command("status"));
    }

    fn is_committed_on_all(&self, leader: NodeId, id: EntryId) -> bool {
        let members = self.replicas[&leader].replica.raft.membership().all();
        members
            .filter_map(|node| self.replicas.get(&node))
            .all(|actor| actor.replica.raft.commit() >= id.index && actor.replica.disk.durable.holds(id))
    }
}

/// A few elections, and a few times that something is sent again.
const TIMERS_MAX: usize = 200;
