//! The way to the coordinator of a group, on whichever broker it is.

use super::GroupCoordinators;
use crate::clock::Clock;
use crate::engine::coordinator::{Reason, Refused};
use crate::engine::view::NodeView;
use crate::identity::Identity;
use crate::limits;
use crate::peer::forwarding::{CoordinatedGroups, GroupAnswer, NoAnswer};
use crate::services::cluster::Cluster;
use crate::services::forward::Forwarder;
use crate::services::local_node::LocalNode;
use raftline_machines::consumer_groups::types::{
    Answer, GroupError, GroupListing, GroupRequest, ListGroups, OffsetFetch,
};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use raftline_shard::coordinator::internal::GROUPS;
use raftline_shard::types::Shown;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// What the coordinator of a group says.
#[derive(Debug)]
pub(crate) struct Coordinated {
    pub(crate) answer: Answer,
    /// Where it is.
    pub(crate) coordinator: NodeId,
}

/// The groups of all coordinators.
#[derive(Debug, Default)]
pub(crate) struct AllGroups {
    /// By name, each with where it is coordinated.
    pub(crate) groups: BTreeMap<String, (GroupListing, NodeId)>,
    /// The partitions of the internal topic whose groups these are,
    pub(crate) partitions: BTreeSet<u32>,
    /// and how many there are besides, whose groups are not known.
    pub(crate) missing: usize,
}

/// What one try has led to.
enum Attempt {
    Decided(Result<Coordinated, Refused>),
    /// Nothing was done: somebody else has to be asked.
    Elsewhere(Refused),
}

/// The service that delivers a request to its group's coordinator, on any broker.
pub(crate) struct GroupRouter {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    clock: Clock,
    stop: CancellationToken,
    forwarder: Arc<Forwarder>,
    cluster: Arc<Cluster>,
    groups: Arc<GroupCoordinators>,
}

impl GroupRouter {
    pub(in crate::services) fn new(
        node: &LocalNode,
        forwarder: &Arc<Forwarder>,
        cluster: &Arc<Cluster>,
        groups: &Arc<GroupCoordinators>,
    ) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            clock: node.clock,
            stop: node.stop.clone(),
            forwarder: Arc::clone(forwarder),
            cluster: Arc::clone(cluster),
            groups: Arc::clone(groups),
        }
    }

    /// Asks the coordinator of the request's group; where there is none at the moment, again until there is, or the deadline.
    ///
    /// # Errors
    /// There was none for too long ([`Reason::NotLeader`]), or it fell silent ([`Reason::OutcomeUnknown`]).
    pub(crate) async fn ask_group_coordinator(
        &self,
        request: GroupRequest,
        deadline: Option<Monotonic>,
    ) -> Result<Coordinated, Refused> {
        let group = request.group().unwrap_or_default().to_owned();
        let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
        let mut hint = None;
        loop {
            let hinted = hint.is_some();
            let refused = match self.try_group_coordinator(&group, request.clone(), hint.take()).await {
                Attempt::Decided(decided) => return decided,
                Attempt::Elsewhere(refused) => refused,
            };
            if self.clock.monotonic() >= deadline || self.stop.is_cancelled() {
                return Err(refused);
            }
            // A broker without a replica of the partition knows the leader from hearsay only: once, and then it waits,
            // so that two who each name the other are not asked in turn without end.
            hint = refused.leader.filter(|_| !hinted);
            if hint.is_none() {
                self.forwarder.news().await;
            }
        }
    }

    /// A group's offsets, for a client that takes this broker for the coordinator, though that may have moved. librdkafka never asks
    /// again after "not coordinator":
    /// 1. a member gets its partitions; 2. the coordinator moves; 3. the member's OffsetFetch is refused;
    /// 4. it finds the new coordinator, heartbeats, and reads nothing until the next rebalance.
    pub(crate) async fn fetch_offsets_anywhere(&self, fetch: OffsetFetch, deadline: Monotonic) -> Answer {
        let request = GroupRequest::OffsetFetch(fetch);
        let answer = self.groups.ask(request.clone()).await;
        if answer != Err(GroupError::NotCoordinator) {
            return answer;
        }
        let asked = Box::pin(self.ask_group_coordinator(request, Some(deadline)));
        match tokio::time::timeout(deadline.since(self.clock.monotonic()), asked).await {
            Ok(Ok(found)) => found.answer,
            // A broker that is cut off must not keep clients from one that is not.
            _ if self.view.leader(GroupId::COORDINATOR).and_then(|known| known.leader).is_none() => answer,
            _ => Err(GroupError::CoordinatorLoadInProgress),
        }
    }

    async fn try_group_coordinator(
        &self,
        group: &str,
        request: GroupRequest,
        hint: Option<NodeId>,
    ) -> Attempt {
        let own = self.identity.node();
        let mut partition = self.groups.partition_of(group);
        if partition.is_none() {
            if self.view.may_lack_topics(own) {
                return Attempt::Elsewhere(no_group_coordinator(group, None));
            }
            if needs_a_group(&request) {
                let answer = Err(GroupError::GroupIdNotFound);
                return Attempt::Decided(Ok(Coordinated { answer, coordinator: own }));
            }
            // A refusal is in the log, and the group has no coordinator.
            drop(self.cluster.make_internal_topic(&GROUPS).await);
            partition = self.groups.partition_of(group);
        }
        let leader = hint.or_else(|| partition.and_then(|partition| self.groups.leader_of(&partition)));
        match leader {
            Some(node) if node == own => match self.groups.ask(request).await {
                Err(GroupError::NotCoordinator) => Attempt::Elsewhere(no_group_coordinator(group, None)),
                answer => Attempt::Decided(Ok(Coordinated { answer, coordinator: own })),
            },
            Some(node) => self.ask_other(group, request, node).await,
            None => Attempt::Elsewhere(no_group_coordinator(group, None)),
        }
    }

    async fn ask_other(&self, group: &str, request: GroupRequest, node: NodeId) -> Attempt {
        let other = match self.forwarder.connection(node).await {
            Ok(other) => other,
            Err(refused) => return Attempt::Elsewhere(refused),
        };
        match self.forwarder.unless_down(node, other.ask_group(request)).await {
            Some(Ok(GroupAnswer { answer: Err(GroupError::NotCoordinator), coordinator })) => {
                Attempt::Elsewhere(no_group_coordinator(group, coordinator))
            }
            Some(Ok(GroupAnswer { answer, .. })) => {
                Attempt::Decided(Ok(Coordinated { answer, coordinator: node }))
            }
            // The client goes there itself.
            Some(Err(NoAnswer::Unsupported)) => {
                Attempt::Decided(Err(no_group_coordinator(group, Some(node))))
            }
            // Another cluster's broker is at that address, for the moment or for good.
            Some(Err(NoAnswer::Refused(text))) => {
                self.forwarder.forget(node);
                Attempt::Elsewhere(Refused { reason: Reason::NotLeader, text, leader: None })
            }
            failed => {
                self.forwarder.forget(node);
                let status = match failed {
                    Some(Err(NoAnswer::Silent(status))) => Some(status),
                    _ => None,
                };
                tracing::debug!(%node, ?status, "the group's coordinator did not answer");
                let text = format!(
                    "node {node}, which coordinates group `{}`, did not answer; whether it was done is \
                     unknown: check, then try again",
                    Shown(group)
                );
                Attempt::Decided(Err(Refused { reason: Reason::OutcomeUnknown, text, leader: None }))
            }
        }
    }

    /// All groups of those that are asked for; asks again as long as some partition of the internal topic has no coordinator, or
    /// until the deadline.
    pub(crate) async fn list_groups(&self, list: &ListGroups, deadline: Option<Monotonic>) -> AllGroups {
        let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
        loop {
            let mut found = self.list_groups_here(list).await;
            self.list_elsewhere(list, &mut found).await;
            found.missing =
                (0..self.groups.partitions()).filter(|one| !found.partitions.contains(one)).count();
            if self.groups.partitions() == 0 && self.view.may_lack_topics(self.identity.node()) {
                found.missing = 1;
            }
            if found.missing == 0 || self.clock.monotonic() >= deadline || self.stop.is_cancelled() {
                return found;
            }
            self.forwarder.news().await;
        }
    }

    /// The groups that this broker coordinates.
    pub(crate) async fn list_groups_here(&self, list: &ListGroups) -> AllGroups {
        let (mut found, (here, _)) = (AllGroups::default(), self.groups.list(list).await);
        found.take(here, self.identity.node());
        found
    }

    /// The groups that the other brokers coordinate, of those that answer.
    async fn list_elsewhere(&self, list: &ListGroups, found: &mut AllGroups) {
        let (alive, image) = (self.view.alive(), self.view.image());
        let others =
            image.brokers.keys().filter(|node| **node != self.identity.node() && alive.contains(node));
        for node in others.copied() {
            if (0..self.groups.partitions()).all(|partition| found.partitions.contains(&partition)) {
                return;
            }
            let Ok(other) = self.forwarder.connection(node).await else { continue };
            match self.forwarder.unless_down(node, other.list_groups(list.clone())).await {
                Some(Ok(told)) => found.take(told, node),
                failed => {
                    self.forwarder.forget(node);
                    let status = failed.and_then(Result::err);
                    tracing::debug!(%node, ?status, "a broker did not list its groups");
                }
            }
        }
    }
}

impl AllGroups {
    fn take(&mut self, told: CoordinatedGroups, coordinator: NodeId) {
        self.groups.extend(told.groups.into_iter().map(|group| (group.group.clone(), (group, coordinator))));
        self.partitions.extend(told.partitions);
    }
}

/// Whether the request makes no sense without a group, so that before the first one nobody has to be asked. Offsets are another
/// matter: "none is committed" has to be certain, and a broker that has not heard of the topic yet would say it too soon.
const fn needs_a_group(request: &GroupRequest) -> bool {
    matches!(
        request,
        GroupRequest::Describe { .. }
            | GroupRequest::ConsumerDescribe { .. }
            | GroupRequest::HoldHeartbeat { .. }
            | GroupRequest::DeleteGroup { .. }
            | GroupRequest::OffsetDelete(_)
    )
}

/// The refusal where the group is not coordinated by whoever was asked, with who does, if that is known.
pub(crate) fn no_group_coordinator(group: &str, coordinator: Option<NodeId>) -> Refused {
    let group = Shown(group);
    let text = match coordinator {
        Some(node) => format!("group `{group}` is coordinated by node {node}, not by this one: ask there"),
        None => format!(
            "group `{group}` has no coordinator at the moment (an election is under way, or no majority of its \
             replicas is up): try again in a moment"
        ),
    };
    Refused { reason: Reason::NotLeader, text, leader: coordinator }
}
