//! The `LostDisk` fault. A node loses its disk permanently. An operator removes the node from the cluster, and the node
//! rejoins with an empty disk.
//!
//! The fault affects one node at a time. It is injected only if the other nodes can continue without that node, since
//! data that only the lost disk held would be gone.

use raftline_shard::types::Removal;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raftline_proto::ids::{GroupId, Membership, NodeId};
use raftline_proto::metadata::BrokerRecord;
use raftline_shard::config::TopicDefaults;
use raftline_shard::controller::brokers::Quorum;
use raftline_shard::controller::plan::{Situation, plan};
use raftline_shard::types::{ControllerCommand, ControllerError, ControllerReply};

use super::disks::new_node;
use super::{Step, World};
use crate::clients::Client;
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::CrashKind;
use crate::trace::Place;

/// The interval at which the operator polls for progress.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl World {
    /// Destroys the victim's disk, unless the cluster could not tolerate that now.
    pub(super) fn lose_disk(&mut self, victim: NodeId) {
        let command = self.removal(victim);
        // After a power cut, a replica with a torn tail waits for all others to report their log ends.
        let is_settled = self
            .power_lost
            .is_none_or(|at| at + self.plan.timings.election_max * 8 < self.heap.now());
        let all_run = self.nodes.values().all(|node| node.process.is_some());
        if self.replacing.or(self.retiring).is_some()
            || !is_settled
            || !all_run
            || !self.has_majorities_without(victim)
            || !self.can_do_without(victim, &command)
        {
            return;
        }

        let death = if self.rng.coin() {
            CrashKind::Kill
        } else {
            CrashKind::PowerLoss
        };
        self.die(victim, death);
        self.with_node(victim, |node| node.is_barred = true);
        self.trace(Place::on(victim), "disk lost", 0, String::new);
        self.replacing = Some(victim);
        self.send_operator_command(command, Step::Replace);
    }

    fn removal(&self, node: NodeId) -> ControllerCommand {
        let incarnation = self.nodes[&node].incarnation;
        ControllerCommand::RemoveBroker {
            node,
            incarnation,
            removal: Removal::Lost,
        }
    }

    /// Returns whether a controller exists and every Raft group keeps a majority without the node `victim`, even during
    /// a reassignment.
    pub(super) fn has_majorities_without(&self, victim: NodeId) -> bool {
        self.views
            .iter()
            .any(|((_, group), view)| *group == GroupId::METADATA && view.leads)
            && !self.needs_vote_of(victim)
    }

    /// Returns whether some Raft group needs the vote of `victim` to form a majority. Every membership that a running
    /// replica still knows is considered.
    pub(super) fn needs_vote_of(&self, victim: NodeId) -> bool {
        let decides = |membership: &Membership| {
            membership.voters.is_empty() || membership.is_majority(|node| node != victim)
        };
        // Check followers too, because a deposed leader may not know of a later membership change.
        !self
            .views
            .values()
            .all(|view| view.memberships.iter().all(decides))
    }

    /// Returns whether the controller would accept the command to remove `victim`, judging by the latest metadata.
    fn can_do_without(&self, victim: NodeId, command: &ControllerCommand) -> bool {
        let image = self.users.image();
        let alive: BTreeSet<NodeId> = self
            .nodes
            .keys()
            .copied()
            .filter(|node| *node != victim)
            .collect();

        let founders: Vec<NodeId> = (1..=self.plan.founders).map(NodeId).collect();
        let quorum = Quorum {
            founders: &founders,
            ..Quorum::default()
        };
        let conditions = BTreeMap::new();
        let defaults = TopicDefaults::default();
        let situation = Situation {
            image,
            alive: &alive,
            conditions: &conditions,
            defaults,
            quorum,
        };

        image.brokers.len() == self.nodes.len() && plan(situation, command).is_ok()
    }

    /// Makes the simulated operator send `command`, and schedules the event `look`, which checks the reply.
    pub(super) fn send_operator_command(&mut self, command: ControllerCommand, look: Step) {
        let Some(number) = self.users.ask_operator(command) else {
            return;
        };
        let at = self.heap.now() + self.users.delay();
        self.schedule_wake(number, at);
        self.heap.push(at + POLL_INTERVAL, look);
    }

    /// Checks the controller's reply, and takes the next step in replacing a node's lost disk.
    pub(super) fn replace(&mut self) {
        let Some(node) = self.replacing else { return };

        match self
            .users
            .operator()
            .and_then(|replacer| replacer.take_answer())
        {
            None => self
                .heap
                .push(self.heap.now() + POLL_INTERVAL, Step::Replace),
            Some(Ok(ControllerReply::Admitted(joined))) => {
                self.with_node(node, |node| (node.joined, node.is_barred) = (joined, false));
                self.heap.push(self.heap.now(), Step::Start(node));
                let incarnation = self.nodes[&node].incarnation;
                self.send_operator_command(
                    ControllerCommand::RegisterBroker(BrokerRecord {
                        node,
                        incarnation,
                        grpc_address: format!("10.0.1.{node}:9192"),
                        rack: self.plan.rack(node),
                        kafka: [].into(),
                        machines: self.plan.machines(),
                    }),
                    Step::Replace,
                );
            }
            Some(Ok(_)) if self.nodes[&node].is_barred => self.admit_empty(node),
            Some(Ok(_)) => {
                self.mark(Mark::DiskReplaced);
                self.replacing = None;
            }
            // The node was alive until just now, or its replicas have become necessary. In the latter case, cancel the
            // fault.
            Some(Err(ControllerError::InvalidRemoval { .. })) if self.nodes[&node].is_barred => {
                let command = self.removal(node);
                if self.can_do_without(node, &command) {
                    self.send_operator_command(command, Step::Replace);
                    return;
                }
                self.replacing = None;
                self.with_node(node, |node| node.is_barred = false);
                self.heap.push(self.heap.now(), Step::Start(node));
            }
            Some(Err(refused)) => {
                let life = Life { node, start: 0 };
                let reason = format!("a new disk is refused: {refused}");
                self.judge.fact(&Fact::Failed {
                    life,
                    group: GroupId::METADATA,
                    reason: &reason,
                });
            }
        }
    }

    /// Gives a removed node an empty disk, and asks the controller to admit it.
    pub(super) fn admit_empty(&mut self, node: NodeId) {
        self.replacing = Some(node);
        self.wipe(node);
        self.send_operator_command(ControllerCommand::AdmitBroker { node }, Step::Replace);
    }

    /// Replaces a node's disk with an empty one, and clears its peers' records of the old disk.
    fn wipe(&mut self, id: NodeId) {
        let fresh = new_node(id, &mut self.rng);
        self.trace(Place::on(id), "empty disk", 0, String::new);
        self.with_node(id, |node| {
            let starts = node.starts;
            let lost = node.disk.durable();
            *node = fresh;
            node.starts = starts;
            node.is_barred = true;
            node.former_image = Some(lost);
        });

        for node in self.nodes.values_mut() {
            node.identity.peers.remove(&id);
            node.snapshot = None;
            if let Some(process) = &mut node.process {
                process.heard.remove(&id);
            }
        }

        self.durable.forget(id);
        let partitions = self
            .users
            .image()
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions);
        let groups: BTreeSet<GroupId> = partitions.map(|partition| partition.group).collect();
        let groups = groups
            .into_iter()
            .chain(self.judge.checks.ledger().groups());

        for group in groups.chain([GroupId::METADATA]).collect::<BTreeSet<_>>() {
            self.judge.fact(&Fact::Left { node: id, group });
        }
    }
}

impl super::client_traffic::ClientPool {
    pub(super) fn operator(&mut self) -> Option<&mut crate::clients::operator::Operator> {
        self.clients_mut()
            .iter_mut()
            .find_map(|client| match client {
                Client::Operator(replacer) => Some(replacer),
                _ => None,
            })
    }

    /// Gives `command` to the simulated operator to send, and returns the operator's index among the clients.
    fn ask_operator(&mut self, command: ControllerCommand) -> Option<usize> {
        let number = self
            .clients()
            .iter()
            .position(|client| matches!(client, Client::Operator(_)))?;
        self.operator()?.ask(command);
        Some(number)
    }
}
