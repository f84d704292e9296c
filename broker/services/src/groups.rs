//! The group coordinators on this broker: one [`Groups`] state machine for each local replica of
//! `__consumer_offsets`. Only a partition's leader answers requests.
//!
//! `router` reaches the coordinators on other brokers.

mod commit_counts;
mod reader;
pub mod router;
#[cfg(test)]
mod tests;

use super::machines::registry::MachineRegistry;
use super::machines::threads::Pool;
use super::machines::{MachineKind, Machines, NotSubmitted};
use crate::limits::{DESCRIPTIONS_AT_ONCE, SMALL_OFFSET_FETCH_MAX};
use commit_counts::Commits;
use raftline_collections::Order;
use raftline_coordinators::consumer_groups::limits::{GroupsConfig, MetadataSource};
use raftline_coordinators::consumer_groups::types::{
    Answer, GroupError, GroupRequest, GroupResponse, ListGroups,
};
use raftline_coordinators::consumer_groups::{Groups, coordinator_partition};
use raftline_engine::view::NodeView;
use raftline_machines::machine::Freshness;
use raftline_peer::forwarding::CoordinatedGroups;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::metadata::PartitionRecord;
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::image::TopicImage;
use std::sync::Arc;
use tokio::sync::Semaphore;

pub use reader::GroupReader;
pub use router::{CoordinatorAnswer, no_group_coordinator};

/// The service that runs this broker's group coordinators.
pub struct GroupCoordinators {
    config: GroupsConfig,
    view: Arc<NodeView>,
    own: NodeId,
    machines: Arc<Machines<Groups>>,
    /// The limit on large answers that are being built.
    descriptions: Semaphore,
    pub commits: Commits,
}

/// Returns the name, topic and constructor with which the generic state machine runner starts group coordinators.
fn kind(config: &GroupsConfig) -> MachineKind<Groups> {
    let of_each = config.clone();
    MachineKind {
        name: "group coordinator",
        pool: Pool::Coordinators,
        is_bound_to: |topic| topic.name == GROUPS.name,
        follows_topics: true,
        caller: None,
        pace: config.runtime_config(),
        make: Box::new(move |_, _, _| Groups::new(of_each.clone())),
    }
}

/// Returns whether the answer copies much of a group's state.
fn may_have_large_answer(request: &GroupRequest) -> bool {
    if let GroupRequest::OffsetFetch(fetch) = request {
        let named = fetch.partitions.as_ref();
        return named.is_none_or(|partitions| partitions.len() > SMALL_OFFSET_FETCH_MAX);
    }

    matches!(
        request,
        GroupRequest::Describe { .. } | GroupRequest::ConsumerDescribe { .. }
    )
}

impl GroupCoordinators {
    pub(crate) fn new(mut config: GroupsConfig, registry: &mut MachineRegistry) -> Self {
        let links = &registry.links;
        let source = Arc::clone(&links.view);
        config.group_configs = Some(MetadataSource(Arc::new(move || source.image())));

        let view = Arc::clone(&links.view);
        let own = links.own;
        let machines = registry.register(kind(&config));
        Self {
            config,
            view,
            own,
            machines,
            descriptions: Semaphore::new(DESCRIPTIONS_AT_ONCE),
            commits: Commits::default(),
        }
    }

    fn topic(&self) -> Option<Arc<TopicImage>> {
        self.view
            .with_image(|image| image.topics.named(GROUPS.name).cloned())
    }

    /// Returns the partition of `__consumer_offsets` that stores a group, or `None` if that topic does not exist yet.
    pub fn partition_of(&self, group: &str) -> Option<PartitionRecord> {
        let topic = self.topic()?;
        let count = u32::try_from(topic.partitions.len())
            .ok()
            .filter(|count| *count > 0)?;
        topic
            .partitions
            .get(usize::try_from(coordinator_partition(group, count)).ok()?)
            .cloned()
    }

    /// Sends a request to its group's coordinator, which must be on this broker.
    pub async fn ask(&self, request: GroupRequest) -> Answer {
        if let GroupRequest::OffsetCommit(commit) | GroupRequest::TransactionalCommit(commit, _) =
            &request
        {
            self.commits.count(&commit.group);
        }
        self.ask_with(request.freshness(), request).await
    }

    /// Sends a request to its group coordinator on this broker, with the given consistency level. Internal callers use
    /// this when a stale answer is acceptable.
    pub async fn ask_with(&self, freshness: Freshness, request: GroupRequest) -> Answer {
        let _building = match may_have_large_answer(&request) {
            true => Some(self.descriptions.acquire().await),
            false => None,
        };

        match request.group().and_then(|group| self.partition_of(group)) {
            Some(partition) => self.ask_one(partition.group, request, freshness).await,
            None => Err(GroupError::CoordinatorNotAvailable),
        }
    }

    /// Lists the consumer groups that this broker coordinates. Also returns an error if a coordinator failed and the
    /// list is incomplete.
    pub async fn list(&self, list: &ListGroups) -> (CoordinatedGroups, Option<GroupError>) {
        let _building = self.descriptions.acquire().await;
        let topic = self.topic();
        let partitions = topic.iter().flat_map(|topic| &topic.partitions);
        let mut found = CoordinatedGroups::default();
        let mut refused = None;

        for (partition, number) in partitions.zip(0..) {
            if self.leader_of(partition) != Some(self.own) {
                continue;
            }

            match self
                .ask_one(
                    partition.group,
                    GroupRequest::List(list.clone()),
                    Freshness::Local,
                )
                .await
            {
                Ok(GroupResponse::Listed(groups)) => {
                    found.groups.extend(groups);
                    found.partitions.push(number);
                }
                // The partition's new coordinator lists these groups.
                Ok(_) | Err(GroupError::NotCoordinator) => {}
                Err(error) => refused = Some(error),
            }
        }

        found
            .groups
            .order_by(|left, right| left.group.cmp(&right.group));
        (found, refused)
    }

    /// Sends a request to the coordinator of a partition on this broker.
    pub(crate) async fn ask_one(
        &self,
        partition: GroupId,
        request: GroupRequest,
        freshness: Freshness,
    ) -> Answer {
        match self.machines.submit(partition, request, freshness) {
            Ok(answered) => answered.await.unwrap_or(Err(GroupError::NotCoordinator)),
            Err(NotSubmitted::NoMachine) => Err(GroupError::NotCoordinator),
            Err(NotSubmitted::Busy) => Err(GroupError::CoordinatorLoadInProgress),
        }
    }

    /// Returns the number of partitions of `__consumer_offsets`, or 0 before the first group creates it.
    pub(crate) fn partitions(&self) -> u32 {
        self.topic().map_or(0, |topic| {
            u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX)
        })
    }

    pub const fn config(&self) -> &GroupsConfig {
        &self.config
    }

    /// Returns the leader of a partition of `__consumer_offsets`, as far as this broker knows.
    pub fn leader_of(&self, partition: &PartitionRecord) -> Option<NodeId> {
        self.view
            .leader(partition.group)
            .and_then(|known| known.leader)
    }
}
