//! The `LostMajority` fault. Two of a partition's three replicas are killed, and an operator recovers the partition
//! from the third. The two then return with their old logs.
//!
//! The checkers allow no data loss. The fault is therefore injected only if the third replica holds all committed
//! entries. The two old replicas are never up together, so they cannot form a majority of their own.

use raftline_executor::readmission::WaitingLog;
use raftline_proto::ids::{GroupId, NodeId, PartitionIndex, Position};
use raftline_proto::metadata::PartitionRecord;
use raftline_shard::image::TopicImage;
use raftline_shard::types::ControllerCommand;
use raftline_storage::Disk;

use super::disk_replacement::POLL_INTERVAL;
use super::{Step, World};
use crate::clients::group_member;
use crate::marks::Mark;
use crate::node::{CrashKind, Node};
use crate::plan::Fault;
use crate::trace::Place;

/// The progress of recovering a partition from one replica after its majority was lost.
#[derive(Clone)]
pub(super) struct UnsafeRecovery {
    group: GroupId,
    command: ControllerCommand,
    /// The partition's recovery epoch before this recovery. The epoch changes with each recovery from a lost majority.
    epoch: u64,
    /// The two killed nodes. The first may restart at any time. The second restarts only after the first has a new
    /// replica, so that their old replicas cannot form a majority.
    away: [NodeId; 2],
}

impl World {
    /// Kills the other replicas of one of `survivor`'s partitions, and starts the recovery.
    pub(super) fn lose_majority(&mut self, survivor: NodeId) {
        let Some(mut recovering) = self
            .recovery_by(survivor)
            .filter(|_| self.recovering.is_none())
        else {
            return;
        };

        self.trace(Place::at(survivor, recovering.group), "survives", 0, || {
            format!("{:?}", recovering.command)
        });

        if self.survivor_loses_votes(survivor, self.shard_of(recovering.group))
            && let ControllerCommand::RecoverPartition { term, .. } = &mut recovering.command
            && let Some(log) = WaitingLog::read(
                &self.nodes[&survivor].disk,
                &Node::data_dir(),
                recovering.group,
                Some(Position::ZERO),
            )
        {
            // Without the votes, the operator sees only the term of the last entry.
            *term = log.last.term;
        }

        for node in recovering.away {
            self.die(node, CrashKind::Kill);
        }
        self.with_node(recovering.away[1], |node| node.is_barred = true);
        self.send_operator_command(recovering.command.clone(), Step::Recover);
        self.recovering = Some(recovering);
    }

    /// Starts recovering a partition from its second replica. The original replica, on the node `founder`, has lost its
    /// log although its node is still running.
    pub(super) fn recover_without(
        &mut self,
        founder: NodeId,
        group: GroupId,
        command: ControllerCommand,
    ) {
        self.send_operator_command(command.clone(), Step::Recover);
        self.recovering = Some(UnsafeRecovery {
            group,
            command,
            epoch: 0,
            away: [founder; 2],
        });
    }

    /// Returns the committed end of each partition that consumer groups read, if this run can have a recovery.
    pub(super) fn group_ends(&self) -> Option<Vec<i64>> {
        let recovered = [Fault::LostMajority, Fault::LostBrokers, Fault::LostFounder];
        if !recovered.into_iter().any(|fault| self.plan.has(fault)) {
            return None;
        }

        let topic = self.users.image().topics.named(group_member::TOPIC);
        let partitions = topic.into_iter().flat_map(|topic| &topic.partitions);
        let ledger = self.judge.checks.ledger();
        Some(
            partitions
                .map(|partition| ledger.next_offset(partition.group).0.cast_signed())
                .collect(),
        )
    }

    fn recovery_by(&mut self, survivor: NodeId) -> Option<UnsafeRecovery> {
        let topic = self.users.image().topics.named("topic-1")?.clone();
        let partition = topic
            .partitions
            .first()
            .filter(|it| !it.is_moving() && it.replicas.len() == 3)?;
        let group = partition.group;
        let others: Vec<NodeId> = partition
            .replicas
            .iter()
            .copied()
            .filter(|node| *node != survivor)
            .collect();

        let command = self.recovery_of(&topic, 0, survivor)?;
        let recovering = UnsafeRecovery {
            group,
            command,
            epoch: epoch_of(partition),
            away: others.try_into().ok()?,
        };
        self.holds_all_committed(survivor, group)
            .then_some(recovering)
    }

    pub(super) fn holds_all_committed(&mut self, node: NodeId, group: GroupId) -> bool {
        let committed = self.judge.checks.ledger().entries(group).last();
        committed.is_some_and(|last| {
            self.durable
                .log(&self.nodes[&node], group)
                .has(last.digest.id())
        })
    }

    /// Builds the command that recovers a partition from the surviving node's replica. Returns `None` if that replica
    /// is not running.
    pub(super) fn recovery_of(
        &mut self,
        topic: &TopicImage,
        index: u32,
        survivor: NodeId,
    ) -> Option<ControllerCommand> {
        let PartitionRecord { group, changes, .. } = &topic.partitions[index as usize];
        let life = self.views.get(&(survivor, *group))?.life;
        Some(ControllerCommand::RecoverPartition {
            name: topic.name.clone(),
            index: PartitionIndex(index),
            survivor,
            term: self.describe(life, self.shard_of(*group), *group)?.term,
            assignment_epoch: changes
                .as_ref()
                .map_or(0, |changes| changes.assignment_epoch),
        })
    }

    /// Returns whether a node has a new replica of a recovered partition, or has deleted one that the balancer replaced.
    fn has_dropped_old_replica(&self, node: NodeId, partition: &PartitionRecord) -> bool {
        if partition.destination().contains(&node) {
            return partition.replicas.contains(&node);
        }

        let names = self.nodes[&node]
            .disk
            .list(&Node::data_dir().join("groups"));
        names.is_ok_and(|names| !names.contains(&partition.group.to_string()))
    }

    /// Updates a rejected recovery command, because the balancer may have reassigned the partition.
    fn with_current_epoch(&self, mut command: ControllerCommand) -> ControllerCommand {
        if let ControllerCommand::RecoverPartition {
            name,
            index,
            assignment_epoch,
            ..
        } = &mut command
            && let Some(topic) = self.users.image().topics.named(name)
        {
            *assignment_epoch = topic.partitions[index.0 as usize].assignment_epoch();
        }

        command
    }

    /// Checks the recovery's progress, and retries or finishes it.
    pub(super) fn recover(&mut self) {
        let Some(UnsafeRecovery {
            group,
            command,
            epoch,
            away,
        }) = self.recovering.clone()
        else {
            return;
        };

        let partitions = self
            .users
            .image()
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions);
        let decided = partitions
            .into_iter()
            .find(|it| it.group == group && epoch_of(it) > epoch);

        match decided.map(|it| !it.is_moving() && self.has_dropped_old_replica(away[0], it)) {
            Some(true) => {
                self.recovering = None;
                self.with_node(away[1], |node| node.is_barred = false);
                self.heap.push(self.heap.now(), Step::Start(away[1]));
                self.mark(Mark::Recovered);
            }
            // The command was rejected, perhaps because the survivor is briefly down, so retry.
            None if self
                .users
                .operator()
                .is_some_and(|it| it.take_answer().is_some()) =>
            {
                self.send_operator_command(self.with_current_epoch(command), Step::Recover)
            }
            Some(false) | None => self
                .heap
                .push(self.heap.now() + POLL_INTERVAL, Step::Recover),
        }
    }
}

pub(super) fn epoch_of(partition: &PartitionRecord) -> u64 {
    partition
        .recovery()
        .map_or(0, |recovery| recovery.epoch.into())
}
