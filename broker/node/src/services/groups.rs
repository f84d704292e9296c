//! The coordinators of consumer groups: the machine [`Groups`] over the partitions of `__consumer_offsets`. Which of them a group belongs
//! to, and the way there.
//!
//! In reading order: this file (the coordinators on this node), `routing` (any).

mod commit_counts;
pub(crate) mod routing;
#[cfg(test)]
mod tests;

use super::machines::{Links, MachineKind, Machines, Unanswered};
use crate::peer::forwarding::CoordinatedGroups;
use commit_counts::Commits;
use raftline_machines::consumer_groups::limits::GroupsConfig;
use raftline_machines::consumer_groups::types::{
    Answer, GroupError, GroupRequest, GroupResponse, ListGroups,
};
use raftline_machines::consumer_groups::{Groups, coordinator_partition};
use raftline_machines::machine::Freshness;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::metadata::PartitionRecord;
use raftline_shard::coordinator::internal::GROUPS;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub(crate) use routing::{Coordinated, no_group_coordinator};

/// The coordinators on this node.
pub(crate) struct GroupCoordinators {
    config: GroupsConfig,
    machines: Arc<Machines<Groups>>,
    pub(super) commits: Commits,
}

/// What the coordinators are to the node.
fn kind(config: &GroupsConfig) -> MachineKind<Groups> {
    let of_each = config.clone();
    MachineKind {
        name: "group coordinator",
        topic: GROUPS.name,
        pace: config.pace(),
        make: Box::new(move || Groups::new(of_each.clone())),
    }
}

impl GroupCoordinators {
    /// None yet: [`GroupCoordinators::follow_leaderships`] starts them.
    pub(crate) fn new(links: Links, config: GroupsConfig, stop: CancellationToken) -> Self {
        let machines = Arc::new(Machines::new(links, kind(&config), stop));
        Self { config, machines, commits: Commits::default() }
    }

    /// Starts and ends coordinators as leaderships come and go, until the process stops.
    pub(crate) fn follow_leaderships(&self) -> impl Future<Output = ()> + use<> {
        Arc::clone(&self.machines).follow_leaderships()
    }

    /// Which partition of the internal topic a group belongs to; `None` while there is no such topic.
    pub(crate) fn partition_of(&self, group: &str) -> Option<PartitionRecord> {
        let topic = self.machines.topic()?;
        let count = u32::try_from(topic.partitions.len()).ok().filter(|count| *count > 0)?;
        topic.partitions.get(usize::try_from(coordinator_partition(group, count)).ok()?).cloned()
    }

    /// Asks the coordinator of the request's group, which has to be here.
    pub(crate) async fn ask(&self, request: GroupRequest) -> Answer {
        if let GroupRequest::OffsetCommit(commit) = &request {
            self.commits.count(&commit.group);
        }
        self.ask_with(request.freshness(), request).await
    }

    /// The same for who can do with less than a client may expect.
    pub(super) async fn ask_with(&self, freshness: Freshness, request: GroupRequest) -> Answer {
        match request.group().and_then(|group| self.partition_of(group)) {
            Some(partition) => self.ask_one(partition.group, request, freshness).await,
            None => Err(GroupError::CoordinatorNotAvailable),
        }
    }

    /// The groups that are coordinated here; and why some of them are not among these, if one of the coordinators refuses.
    pub(crate) async fn list(&self, list: &ListGroups) -> (CoordinatedGroups, Option<GroupError>) {
        let topic = self.machines.topic();
        let partitions = topic.iter().flat_map(|topic| &topic.partitions);
        let (mut found, mut refused) = (CoordinatedGroups::default(), None);
        for (partition, number) in partitions.zip(0..) {
            if self.machines.at_work(partition.group).is_none() {
                continue;
            }
            match self.ask_one(partition.group, GroupRequest::List(list.clone()), Freshness::AsKnown).await {
                Ok(GroupResponse::Listed(groups)) => {
                    found.groups.extend(groups);
                    found.partitions.push(number);
                }
                // Its new coordinator lists them.
                Ok(_) | Err(GroupError::NotCoordinator) => {}
                Err(error) => refused = Some(error),
            }
        }
        found.groups.sort_by(|left, right| left.group.cmp(&right.group));
        (found, refused)
    }

    async fn ask_one(&self, partition: GroupId, request: GroupRequest, freshness: Freshness) -> Answer {
        self.machines.ask(partition, request, freshness).await.unwrap_or_else(|unanswered| {
            Err(match unanswered {
                Unanswered::Elsewhere => GroupError::NotCoordinator,
                Unanswered::Busy => GroupError::CoordinatorLoadInProgress,
            })
        })
    }

    /// How many partitions the internal topic has; none before the first group.
    pub(crate) fn partitions(&self) -> u32 {
        self.machines.topic().map_or(0, |topic| u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX))
    }

    /// What the coordinators go by.
    pub(crate) const fn config(&self) -> &GroupsConfig {
        &self.config
    }

    /// Who leads a partition of the internal topic, as far as this node knows.
    pub(crate) fn leader_of(&self, partition: &PartitionRecord) -> Option<NodeId> {
        self.machines.leader_of(partition)
    }
}
