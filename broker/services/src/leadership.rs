//! Leadership transfers that an operator or a client requests.

use super::audit::{self, changes};
use super::forward::{Forwarder, LeaderRoute};
use super::local_node::LocalNode;
use crate::limits;
use futures_util::future::BoxFuture;
use raftline_engine::threads::handle::Shards;
use raftline_engine::view::NodeView;
use raftline_executor::payload::OutReply;
use raftline_identity::Identity;
use raftline_peer::forwarding::TransferOutcome;
use raftline_proto::ids::{GroupId, NodeId};
use raftline_shard::types::{Event, Reply};
use serde_json::json;
use std::sync::Arc;
use tokio::time::timeout;

/// The reason why a leadership transfer did not start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferFailure {
    /// The requested new leader has no replica of the partition. These brokers have one.
    NoReplica(Vec<NodeId>),
    /// The requested new leader's replica is offline after a failure. The cause is included only if that replica is on
    /// this broker.
    Closed(Option<String>),
    /// The requested broker is already the leader.
    AlreadyLeader(NodeId),
    /// No other replica that could lead is up.
    NoCandidate,
    /// No leader is known, or the given leader is unreachable or no longer leads.
    NotLeader(Option<NodeId>),
    /// The shard thread that runs the leader is overloaded, and did not start the transfer.
    Busy,
}

/// The service that transfers the leadership of partitions on request.
pub struct LeaderTransfers {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    shards: Shards,
    forwarder: Arc<Forwarder>,
}

impl LeaderTransfers {
    pub(crate) fn new(node: &LocalNode, forwarder: &Arc<Forwarder>) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            shards: node.shards.clone(),
            forwarder: Arc::clone(forwarder),
        }
    }

    /// Asks the Raft group's leader, on any broker, to transfer its leadership to `to`, or to the most up-to-date
    /// replica if `to` is `None`. Returns the old leader once the transfer has started.
    ///
    /// # Errors
    /// Fails if the transfer is not known to have started.
    pub fn transfer_leadership(
        &self,
        group: GroupId,
        to: Option<NodeId>,
    ) -> BoxFuture<'_, Result<NodeId, TransferFailure>> {
        Box::pin(async move {
            let change = || {
                changes::one(
                    "transfer-leadership",
                    format!("partition:{}", self.view.name_of(group)),
                    json!({ "to": to.map(|node| node.0) }),
                )
            };

            audit::recorded(
                change,
                Box::pin(self.request_transfer(group, to)),
                changes::outcome,
            )
            .await
        })
    }

    async fn request_transfer(
        &self,
        group: GroupId,
        to: Option<NodeId>,
    ) -> Result<NodeId, TransferFailure> {
        if let Some(to) = to {
            self.check_replica(group, to)?;
        }

        let route = self
            .forwarder
            .leader(group, limits::FORWARD_LEADER_WAIT)
            .await;
        let route = route.map_err(|_| TransferFailure::NotLeader(None))?;
        let leader = match &route {
            LeaderRoute::Here => self.identity.node(),
            LeaderRoute::There(node, _) => *node,
        };
        if to == Some(leader) {
            return Err(TransferFailure::AlreadyLeader(leader));
        }

        let done = match route {
            LeaderRoute::Here => Some(self.transfer_local(group, to).await),
            LeaderRoute::There(node, other) => {
                let asked = other.transfer_leadership(group, to);
                let answer = self
                    .forwarder
                    .unless_down(node, asked)
                    .await
                    .and_then(Result::ok);
                if answer.is_none() {
                    self.forwarder.forget(node);
                }

                answer
            }
        };

        match done {
            Some(TransferOutcome::Begun) => Ok(leader),
            Some(TransferOutcome::NoCandidate) => Err(TransferFailure::NoCandidate),
            Some(TransferOutcome::NotLeader) | None => {
                Err(TransferFailure::NotLeader(Some(leader)))
            }
            Some(TransferOutcome::Busy) => Err(TransferFailure::Busy),
        }
    }

    /// Transfers the leadership and waits for the new leader. Returns `None` if the transfer was abandoned or is still
    /// running at the timeout.
    ///
    /// # Errors
    /// Fails if the transfer is not known to have started.
    pub fn transfer_and_wait(
        &self,
        group: GroupId,
        to: Option<NodeId>,
    ) -> BoxFuture<'_, Result<Option<NodeId>, TransferFailure>> {
        Box::pin(async move {
            let mut changes = self.view.changes();
            let from = self.transfer_leadership(group, to).await?;
            let is_wanted = |node: &NodeId| to.map_or(*node != from, |to| *node == to);
            let successor = || self.view.leader(group)?.leader.filter(is_wanted);
            let arrived =
                async { while successor().is_none() && changes.changed().await.is_ok() {} };
            drop(timeout(limits::LEADERSHIP_TRANSFER_WAIT, arrived).await);
            Ok(successor())
        })
    }

    /// Checks that `node` has a replica of the partition that is not offline, as far as this broker knows.
    fn check_replica(&self, group: GroupId, node: NodeId) -> Result<(), TransferFailure> {
        let image = self.view.image();
        let mut partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
        if let Some(partition) = partitions.find(|partition| partition.group == group)
            && !partition.replicas.contains(&node)
        {
            return Err(TransferFailure::NoReplica(partition.replicas.clone()));
        }

        if node == self.identity.node() {
            return self
                .view
                .failure(group)
                .map_or(Ok(()), |why| Err(TransferFailure::Closed(Some(why))));
        }

        if self.view.is_closed_on(node, group) {
            Err(TransferFailure::Closed(None))
        } else {
            Ok(())
        }
    }

    /// Starts a transfer of a leadership that this broker holds.
    pub async fn transfer_local(&self, group: GroupId, to: Option<NodeId>) -> TransferOutcome {
        let leader = self.view.leader(group).and_then(|known| known.leader);
        if leader != Some(self.identity.node()) {
            return TransferOutcome::NotLeader;
        }

        match self
            .shards
            .ask(|request| Event::Transfer {
                request,
                group: Some(group),
                to,
            })
            .await
        {
            Ok(OutReply::Shard(Reply::Transferring(0))) => TransferOutcome::NoCandidate,
            Ok(OutReply::Shard(Reply::Transferring(_))) => {
                self.view.counts.transfers.add(1);
                TransferOutcome::Begun
            }
            Ok(_) | Err(_) => TransferOutcome::Busy,
        }
    }
}
