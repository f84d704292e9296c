//! The `LostBrokers` fault. All nodes but one lose their disks. An operator recovers the metadata and then each
//! partition from the surviving node, and brings the other nodes back with empty disks.
//!
//! The checkers allow no data loss, so the fault is injected only if the surviving node holds all committed entries.
//! Other faults continue meanwhile.

use raftline_proto::ids::{GroupId, Incarnation, NodeId};
use raftline_shard::types::ControllerCommand;

use super::disk_replacement::POLL_INTERVAL;
use super::unsafe_recovery::epoch_of;
use super::{Step, World};
use crate::clients::Client;
use crate::marks::Mark;
use crate::node::CrashKind;
use crate::trace::Place;

/// The one node that kept its disk, and the nodes that lost theirs. It is tracked until those have all rejoined.
#[derive(Clone)]
pub(super) struct Survivor {
    node: NodeId,
    lost: Vec<(NodeId, Incarnation)>,
}

impl World {
    /// Destroys the disks of all nodes but `node`, at most once per run. After the recovery, further calls may make the
    /// surviving node lose its stored Raft terms and votes, and some logs.
    pub(super) fn lose_brokers(&mut self, node: NodeId) {
        let image = self.users.image().clone();
        if let Some(former) = self.former_survivor {
            return self.lose_votes(former);
        }

        let is_set_up = matches!(&self.clients()[0], Client::Admin(admin) if admin.is_done())
            && image.applied == self.judge.checks.ledger().last(GroupId::METADATA);
        let groups = image
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .map(|it| it.group);
        if self.survivor.is_some()
            || image.recoveries > 0
            || !is_set_up
            || !groups
                .chain([GroupId::METADATA])
                .all(|group| self.holds_all_committed(node, group))
        {
            return;
        }

        self.trace(Place::on(node), "survives", 0, String::new);
        self.survivor_loses_votes(node, self.shards() - 1);
        let lost: Vec<_> = self
            .nodes
            .values()
            .filter(|it| it.id != node)
            .map(|it| (it.id, it.incarnation))
            .collect();

        for (other, _) in &lost {
            self.die(*other, CrashKind::Kill);
            self.with_node(*other, |other| other.is_barred = true);
        }
        self.survivor = Some(Survivor { node, lost });
        self.recover_cluster();
    }

    /// Sends the next command for recovering the cluster from one node, once the previous command has been answered.
    /// The command is chosen from the current metadata.
    pub(super) fn recover_cluster(&mut self) {
        let Some(Survivor { node, lost }) = self.survivor.clone() else {
            return;
        };

        let again = self.heap.now() + POLL_INTERVAL;
        if self.replacing.is_some() || self.users.operator().is_some_and(|it| it.is_asking()) {
            return self.heap.push(again, Step::RecoverCluster);
        }

        let image = self.users.image().clone();
        if image.recoveries == 0 {
            return self.send_operator_command(
                ControllerCommand::RecoverMetadata { lost },
                Step::RecoverCluster,
            );
        }

        for topic in image.topics.iter() {
            if let Some((index, _)) = (0..)
                .zip(&topic.partitions)
                .find(|(_, it)| epoch_of(it) == 0)
            {
                return match self.recovery_of(topic, index, node) {
                    Some(command) => self.send_operator_command(command, Step::RecoverCluster),
                    None => self.heap.push(again, Step::RecoverCluster),
                };
            }
        }

        if let Some((other, _)) = lost
            .iter()
            .find(|(other, disk)| self.nodes[other].incarnation == *disk)
        {
            self.admit_empty(*other);
            self.heap.push(again, Step::RecoverCluster);
        } else {
            self.survivor = None;
            self.former_survivor = Some(node);
            self.mark(Mark::MetadataRecovered);
        }
    }
}
