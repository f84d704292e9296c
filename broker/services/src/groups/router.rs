//! Routes requests to the coordinator of a consumer group, on whichever broker it runs.

use super::GroupCoordinators;
use super::GroupReader;
use crate::cluster::Cluster;
use crate::forward::Forwarder;
use crate::limits;
use crate::local_node::LocalNode;
use crate::machines::router::{Attempt, MachineRouter};
use futures_util::future::BoxFuture;
use raftline_common::clock::Clock;
use raftline_coordinators::consumer_groups::types::{
    Answer, GroupError, GroupListing, GroupRequest, ListGroups, OffsetFetch,
};
use raftline_engine::threads::controller::{Reason, Refused};
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_peer::forwarding::{CoordinatedGroups, GroupAnswer, NoAnswer};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::types::DisplayName;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The response of a group's coordinator.
#[derive(Debug)]
pub struct CoordinatorAnswer {
    pub answer: Answer,
    /// The broker that answered.
    pub coordinator: NodeId,
}

/// The groups collected from several coordinators.
#[derive(Debug, Default)]
pub struct AllGroups {
    /// Each group by name, with its coordinator's broker.
    pub groups: BTreeMap<String, (GroupListing, NodeId)>,
    /// The partitions of `__consumer_offsets` whose groups are included.
    pub partitions: BTreeSet<u32>,
    /// The number of partitions whose groups could not be listed.
    pub missing: usize,
}

type GroupAttempt = Attempt<Result<CoordinatorAnswer, Refused>>;

fn elsewhere(refused: Refused) -> GroupAttempt {
    Attempt::Elsewhere {
        leader: refused.leader,
        refusal: Err(refused),
    }
}

/// The service that delivers a request to its group's coordinator, on any broker.
pub struct GroupRouter {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    clock: Clock,
    stop: CancellationToken,
    forwarder: Arc<Forwarder>,
    router: Arc<MachineRouter>,
    cluster: Arc<Cluster>,
    groups: Arc<GroupCoordinators>,
}

impl GroupRouter {
    pub(crate) fn new(
        node: &LocalNode,
        forwarder: &Arc<Forwarder>,
        router: &Arc<MachineRouter>,
        cluster: &Arc<Cluster>,
        groups: &Arc<GroupCoordinators>,
    ) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            clock: node.clock,
            stop: node.stop.clone(),
            forwarder: Arc::clone(forwarder),
            router: Arc::clone(router),
            cluster: Arc::clone(cluster),
            groups: Arc::clone(groups),
        }
    }

    /// Sends a request to its group's coordinator. Retries until the deadline while the group has none.
    ///
    /// # Errors
    /// Fails with [`Reason::NotLeader`] if no coordinator appears in time, and with [`Reason::OutcomeUnknown`] if the
    /// coordinator does not respond.
    pub fn ask_group_coordinator(
        &self,
        request: GroupRequest,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'_, Result<CoordinatorAnswer, Refused>> {
        Box::pin(async move {
            let group = request.group().unwrap_or_default().to_owned();
            let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
            self.router
                .deliver(deadline, |hint| {
                    self.try_group_coordinator(&group, request.clone(), hint)
                })
                .await
        })
    }

    /// Fetches a group's offsets, forwarding the request if the coordinator has moved. librdkafka does not retry
    /// `OffsetFetch` after `NOT_COORDINATOR`:
    /// 1. A member is assigned its partitions.
    /// 2. The coordinator moves, and the old one rejects the member's `OffsetFetch`.
    /// 3. The member finds the new coordinator and heartbeats, but reads nothing until the next rebalance.
    pub async fn fetch_offsets_anywhere(
        &self,
        reader: &GroupReader<'_>,
        fetch: OffsetFetch,
        deadline: Monotonic,
    ) -> Answer {
        let request = GroupRequest::OffsetFetch(fetch);
        let answer = reader.ask(request.clone()).await;
        if answer != Err(GroupError::NotCoordinator) {
            return answer;
        }

        let asked = Box::pin(self.ask_group_coordinator(request, Some(deadline)));
        match tokio::time::timeout(deadline.since(self.clock.monotonic()), asked).await {
            Ok(Ok(found)) => found.answer,
            // This broker is cut off from the cluster, so let the client look for another one.
            _ if self
                .view
                .leader(GroupId::METADATA)
                .and_then(|known| known.leader)
                .is_none() =>
            {
                answer
            }
            _ => Err(GroupError::CoordinatorLoadInProgress),
        }
    }

    async fn try_group_coordinator(
        &self,
        group: &str,
        request: GroupRequest,
        hint: Option<NodeId>,
    ) -> GroupAttempt {
        let own = self.identity.node();
        let mut partition = self.groups.partition_of(group);
        if partition.is_none() {
            if self.view.may_lack_topics(own) {
                return elsewhere(no_group_coordinator(group, None));
            }

            if needs_a_group(&request) {
                let answer = Err(GroupError::GroupIdNotFound);
                return Attempt::Decided(Ok(CoordinatorAnswer {
                    answer,
                    coordinator: own,
                }));
            }

            // A failure is already logged, and leaves the group without a coordinator.
            drop(self.cluster.create_internal_topic(&GROUPS).await);
            partition = self.groups.partition_of(group);
        }

        let leader =
            hint.or_else(|| partition.and_then(|partition| self.groups.leader_of(&partition)));
        match leader {
            Some(node) if node == own => match self.groups.ask(request).await {
                Err(GroupError::NotCoordinator) => elsewhere(no_group_coordinator(group, None)),
                answer => Attempt::Decided(Ok(CoordinatorAnswer {
                    answer,
                    coordinator: own,
                })),
            },
            Some(node) => self.ask_other(group, request, node).await,
            None => elsewhere(no_group_coordinator(group, None)),
        }
    }

    async fn ask_other(&self, group: &str, request: GroupRequest, node: NodeId) -> GroupAttempt {
        let other = match self.forwarder.connection(node).await {
            Ok(other) => other,
            Err(refused) => return elsewhere(refused),
        };

        match self
            .forwarder
            .unless_down(node, other.ask_group(request))
            .await
        {
            Some(Ok(GroupAnswer {
                answer: Err(GroupError::NotCoordinator),
                coordinator,
            })) => elsewhere(no_group_coordinator(group, coordinator)),
            Some(Ok(GroupAnswer { answer, .. })) => Attempt::Decided(Ok(CoordinatorAnswer {
                answer,
                coordinator: node,
            })),
            // That broker cannot serve forwarded requests, so redirect the client to it.
            Some(Err(NoAnswer::Unsupported)) => {
                Attempt::Decided(Err(no_group_coordinator(group, Some(node))))
            }
            // A broker of another cluster is at that address, perhaps only temporarily.
            Some(Err(NoAnswer::Refused(text))) => {
                self.forwarder.forget(node);
                elsewhere(Refused {
                    reason: Reason::NotLeader,
                    text,
                    leader: None,
                })
            }
            failed => {
                self.forwarder.forget(node);
                let status = match failed {
                    Some(Err(NoAnswer::OutcomeUnknown(status))) => Some(status),
                    _ => None,
                };
                let status = status
                    .as_ref()
                    .map_or("no response", |status| status.message());

                tracing::debug!(
                    broker = %node,
                    group = %DisplayName(group),
                    status,
                    "no valid response came from the group's coordinator, so a request may or may not have \
                     taken effect"
                );

                let text = format!(
                    "broker {node}, the coordinator of group `{}`, did not answer, so the request may or \
                     may not have taken effect: check the group's state, then try again",
                    DisplayName(group)
                );

                Attempt::Decided(Err(Refused {
                    reason: Reason::OutcomeUnknown,
                    text,
                    leader: None,
                }))
            }
        }
    }

    /// Lists the matching groups of all brokers. Retries until the deadline while a partition of `__consumer_offsets`
    /// has no coordinator.
    pub fn list_groups<'a>(
        &'a self,
        list: &'a ListGroups,
        deadline: Option<Monotonic>,
    ) -> BoxFuture<'a, AllGroups> {
        Box::pin(async move {
            let deadline = self.clock.no_later_than(deadline, limits::FORWARD_TIMEOUT);
            loop {
                let mut found = self.list_groups_here(list).await;
                self.list_elsewhere(list, &mut found).await;
                found.missing = (0..self.groups.partitions())
                    .filter(|one| !found.partitions.contains(one))
                    .count();

                if self.groups.partitions() == 0 && self.view.may_lack_topics(self.identity.node())
                {
                    found.missing = 1;
                }

                if found.missing == 0
                    || self.clock.monotonic() >= deadline
                    || self.stop.is_cancelled()
                {
                    return found;
                }

                self.forwarder.wait_for_change().await;
            }
        })
    }

    /// Lists only the groups that this broker coordinates.
    pub async fn list_groups_here(&self, list: &ListGroups) -> AllGroups {
        let mut found = AllGroups::default();
        let (here, _) = self.groups.list(list).await;
        found.take(here, self.identity.node());
        found
    }

    /// Adds the groups of the other brokers to `found`, skipping brokers that do not respond.
    async fn list_elsewhere(&self, list: &ListGroups, found: &mut AllGroups) {
        let alive = self.view.alive();
        let image = self.view.image();
        let others = image
            .brokers
            .keys()
            .filter(|node| **node != self.identity.node() && alive.contains(node));

        for node in others.copied() {
            if (0..self.groups.partitions()).all(|partition| found.partitions.contains(&partition))
            {
                return;
            }
            let Ok(other) = self.forwarder.connection(node).await else {
                continue;
            };

            match self
                .forwarder
                .unless_down(node, other.list_groups(list.clone()))
                .await
            {
                Some(Ok(told)) => found.take(told, node),
                failed => {
                    self.forwarder.forget(node);
                    let status = failed.and_then(Result::err);
                    let status = status
                        .as_ref()
                        .map_or("no response", |status| status.message());

                    tracing::debug!(
                        broker = %node,
                        status,
                        "a broker did not list its consumer groups, so the list may be incomplete"
                    );
                }
            }
        }
    }
}

impl AllGroups {
    fn take(&mut self, told: CoordinatedGroups, coordinator: NodeId) {
        self.groups.extend(
            told.groups
                .into_iter()
                .map(|group| (group.group.clone(), (group, coordinator))),
        );
        self.partitions.extend(told.partitions);
    }
}

/// Returns whether the request may be rejected at once if this broker does not know the topic `__consumer_offsets`.
/// That is false for offset fetches: the topic may exist without this broker knowing yet, and a wrong "no committed
/// offset" answer would mislead the consumer.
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

/// Builds the error for a broker that does not coordinate the group. It names the coordinator, if known.
pub fn no_group_coordinator(group: &str, coordinator: Option<NodeId>) -> Refused {
    let group = DisplayName(group);
    let text = match coordinator {
        Some(node) => format!(
            "group `{group}` is coordinated by broker {node}, not by this broker: send the request to that broker"
        ),
        None => format!(
            "group `{group}` has no coordinator at the moment (an election is under way, or no majority of its \
             replicas is up): try again in a moment"
        ),
    };

    Refused {
        reason: Reason::NotLeader,
        text,
        leader: coordinator,
    }
}
