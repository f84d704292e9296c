//! The `Retirement` fault. An operator drains and removes a running node, which then rejoins with an empty disk.

use super::disk_replacement::POLL_INTERVAL;
use super::{Step, World};
use crate::clients::Client;
use crate::marks::Mark;
use crate::node::CrashKind;
use crate::trace::Place;
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_shard::types::{ControllerCommand, Pinning, Removal};

impl World {
    /// Starts moving all replicas off the node `victim`, if enough other nodes exist to hold three replicas of every
    /// Raft group.
    pub(super) fn begin_retiring(&mut self, victim: NodeId) {
        let is_set_up = matches!(&self.users.clients()[0], Client::Admin(admin) if admin.is_done());
        if is_set_up && self.nodes.len() > 3 && self.replacing.is_none() && self.retiring.is_none()
        {
            self.trace(Place::on(victim), "retires", 0, String::new);
            self.retiring = Some(victim);
            self.retire();
        }
    }

    /// Sends the next command for draining and removing a node. The command is chosen from the current metadata, not
    /// from earlier replies.
    pub(super) fn retire(&mut self) {
        let Some(node) = self.retiring else { return };

        if self
            .users
            .operator()
            .is_some_and(|replacer| replacer.is_asking())
        {
            return self
                .heap
                .push(self.heap.now() + POLL_INTERVAL, Step::Retire);
        }

        let incarnation = self.nodes[&node].incarnation;
        if self.users.image().removed.contains(&(node, incarnation)) {
            self.mark(Mark::BrokerRetired);
            self.retiring = None;
            self.die(node, CrashKind::Kill);
            return self.admit_empty(node);
        }

        let removal = ControllerCommand::RemoveBroker {
            node,
            incarnation,
            removal: Removal::Drained,
        };
        let command = self.move_from(node).unwrap_or(removal);
        self.send_operator_command(command, Step::Retire);
    }

    /// Builds a command that moves one of `node`'s replicas to the first broker without a replica of that partition.
    /// Returns `None` if `node` has no replicas left.
    fn move_from(&self, node: NodeId) -> Option<ControllerCommand> {
        let image = self.users.image();
        image.topics.iter().find_map(|topic| {
            let destinations = topic
                .partitions
                .iter()
                .map(|partition| partition.destination());
            let (index, before) = (0..)
                .map(PartitionIndex)
                .zip(destinations)
                .find(|(_, it)| it.contains(&node))?;
            let taker = image
                .brokers
                .keys()
                .copied()
                .find(|other| !before.contains(other));

            let replicas = before
                .iter()
                .filter_map(|on| if *on == node { taker } else { Some(*on) })
                .collect();
            let name = topic.name.clone();
            let pinning = Pinning::Unchanged;

            Some(ControllerCommand::PlacePartition {
                name,
                index,
                replicas,
                witness: None,
                pinning,
            })
        })
    }
}
