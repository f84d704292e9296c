//! The `LostFounder` fault. A partition starts with one replica, its founder, and gains a second. The founder then
//! loses its log and its stored term and vote. It must not act as the sole voter that it once was: nothing may commit
//! until an operator recovers the partition from the other replica.

use raftline_proto::ids::{GroupId, NodeId, PartitionIndex};
use raftline_shard::types::{ControllerCommand, Pinning};

use super::disk_replacement::POLL_INTERVAL;
use super::readmission::Loss;
use super::unsafe_recovery::epoch_of;
use super::{Step, World};
use crate::marks::Mark;
use crate::node::CrashKind;

const TOPIC: &str = "topic-1";

impl World {
    /// Takes the next step of the `LostFounder` fault. The first step adds a second replica of the partition on `node`.
    /// The second step destroys the original replica's log. Each step happens once per run.
    pub(super) fn lose_founder(&mut self, node: NodeId) {
        let Some(topic) = self.users.image().topics.named(TOPIC).cloned() else {
            return;
        };

        let partition = &topic.partitions[0];
        let is_asking = self.users.operator().is_some_and(|it| it.is_asking());
        if is_asking
            || self.lost_founder.is_some()
            || self.recovering.is_some()
            || partition.is_moving()
            || epoch_of(partition) > 0
        {
            return;
        }

        let first = partition
            .changes
            .as_ref()
            .map_or(&partition.replicas, |changes| &changes.first);
        let founder = first[0];

        // The balancer may have moved the only replica.
        if !partition.replicas.contains(&founder) {
            return;
        }

        match partition
            .replicas
            .iter()
            .copied()
            .find(|other| *other != founder)
        {
            None if node != founder => {
                let name = TOPIC.to_owned();
                let index = PartitionIndex(0);
                let replicas = vec![founder, node];
                let command = ControllerCommand::PlacePartition {
                    name,
                    index,
                    replicas,
                    witness: None,
                    pinning: Pinning::Pinned,
                };

                self.send_operator_command(command, Step::RecoverFounder);
            }
            Some(other)
                if self.all_have_votes() && self.is_needed_only_in(founder, partition.group) =>
            {
                self.voteless = Some((founder, Loss::Log(partition.group)));
                self.lost_founder = Some((founder, other));
                self.die(founder, CrashKind::Kill);
                self.heap
                    .push(self.heap.now() + POLL_INTERVAL, Step::RecoverFounder);
            }
            None | Some(_) => {}
        }
    }

    fn is_needed_only_in(&self, node: NodeId, group: GroupId) -> bool {
        let mut others = self.views.iter().filter(|((_, other), _)| *other != group);
        others.all(|(_, view)| {
            view.memberships
                .iter()
                .all(|it| it.is_majority(|voter| voter != node))
        })
    }

    /// Starts recovering the partition from its second replica. It first waits until the original replica has restarted
    /// without its log, and has had time to reveal a bug by acting as the sole voter.
    pub(super) fn recover_founder(&mut self) {
        let Some((founder, other)) = self.lost_founder else {
            return;
        };
        let Some(topic) = self.users.image().topics.named(TOPIC).cloned() else {
            return;
        };

        let group = topic.partitions[0].group;
        let is_open = self.voteless.is_none() && self.views.contains_key(&(founder, group));
        match self
            .recovery_of(&topic, 0, other)
            .filter(|_| is_open && self.rng.coin())
        {
            Some(command) => {
                self.lost_founder = None;
                self.mark(Mark::FounderLost);
                self.recover_without(founder, group, command);
            }
            None => self.heap.push(
                self.heap.now() + self.plan.timings.election_max,
                Step::RecoverFounder,
            ),
        }
    }
}
