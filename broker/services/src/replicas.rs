//! Reports the state of replicas to every API: which are in sync, their terms, and their high watermarks.

pub use raftline_executor::readmission::WaitingLog;

pub mod compaction;
pub mod followers;

use super::forward::Forwarder;
use super::local_node::LocalNode;
use raftline_engine::threads::handle::Busy;
use raftline_engine::threads::handle::Shards;
use raftline_engine::view::NodeView;
use raftline_executor::payload::OutReply;
use raftline_executor::readmission::ReplicaTerms;
use raftline_identity::Identity;
use raftline_proto::ids::{GroupId, Index, NodeId, Offset};
use raftline_proto::metadata::PartitionRecord;
use raftline_shard::types::{Event, ReplicaDescription};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;

/// The number of replicas that are queried at once. It is a twelfth of the space for client requests in a shard's event
/// queue.
const QUERIES_AT_ONCE: usize = 256;

/// How long to wait for another broker to report its replicas' Raft terms. It must be shorter than the timeout of
/// `raftline cluster health --broker`, which is waiting for this broker meanwhile.
const TERMS_WAIT: Duration = Duration::from_millis(1500);

/// A partition's in-sync and offline replicas, each in assignment order.
#[derive(Debug, PartialEq, Eq)]
pub struct ReplicaSets {
    /// The replicas that are running on live brokers, and that the last leader reported as caught up.
    pub in_sync: Vec<NodeId>,
    /// The replicas that are offline after a failure, are lost, or are on brokers that are down.
    pub offline: Vec<NodeId>,
}

/// The state of this broker's replica of a Raft group.
#[derive(Debug)]
pub enum ReplicaReport {
    Open(Box<ReplicaDescription>),
    /// The replica is still starting, or is offline after a failure.
    Opening,
    /// The thread or disk of the replica's shard hangs.
    Stuck,
    /// The event queue of the replica's shard is full, so the replica could not be queried.
    Busy,
}

/// The service that asks replicas, here or on other brokers, about their state.
pub struct ReplicaQueries {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    shards: Shards,
    forwarder: Arc<Forwarder>,
}

impl ReplicaQueries {
    pub(crate) fn new(node: &LocalNode, forwarder: &Arc<Forwarder>) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            shards: node.shards.clone(),
            forwarder: Arc::clone(forwarder),
        }
    }

    /// Returns the state of this broker's replica of a Raft group.
    pub async fn report(&self, group: GroupId) -> ReplicaReport {
        self.report_of(
            self.shards
                .ask(|request| Event::Describe { request, group })
                .await,
        )
    }

    /// Returns the states of many replicas, in order. The queries are submitted in batches, so that they wait in a busy
    /// shard's event queue together instead of one after another.
    pub async fn reports(&self, groups: &[GroupId]) -> Vec<ReplicaReport> {
        self.reports_with_sizes(groups)
            .await
            .into_iter()
            .map(|(report, _)| report)
            .collect()
    }

    /// Returns the same states as [`Self::reports`], each with the size of the log in bytes if the replica is running.
    pub async fn reports_with_sizes(
        &self,
        groups: &[GroupId],
    ) -> Vec<(ReplicaReport, Option<u64>)> {
        let mut reports = Vec::with_capacity(groups.len());
        for some in groups.chunks(QUERIES_AT_ONCE) {
            for reply in self
                .shards
                .ask_each(some, |request, group| Event::Describe { request, group })
                .await
            {
                let size = if let Ok(OutReply::Described { log_bytes, .. }) = &reply {
                    Some(*log_bytes)
                } else {
                    None
                };
                reports.push((self.report_of(reply), size));
            }
        }

        reports
    }

    /// Returns the state of this broker's replica and the size of its log in bytes, or `None` if the replica is not
    /// running.
    pub async fn describe_with_size(
        &self,
        group: GroupId,
    ) -> Option<(Box<ReplicaDescription>, u64)> {
        let reply = self
            .shards
            .ask(|request| Event::Describe { request, group })
            .await
            .ok()?;
        let OutReply::Described {
            description,
            log_bytes,
        } = reply
        else {
            return None;
        };
        Some((description, log_bytes))
    }

    fn report_of(&self, reply: Result<OutReply, Busy>) -> ReplicaReport {
        match reply {
            Ok(OutReply::Described { description, .. }) => ReplicaReport::Open(description),
            // Requests to a stalled shard are answered as if the group did not exist.
            Ok(_) if self.view.condition(self.identity.node()).stuck.is_empty() => {
                ReplicaReport::Opening
            }
            Ok(_) => ReplicaReport::Stuck,
            Err(_) => ReplicaReport::Busy,
        }
    }

    /// Returns the Raft terms of this broker's running replicas. Returns `None` if this broker has not applied the
    /// metadata through the index `applied`.
    pub async fn terms_here(&self, applied: Index) -> Option<ReplicaTerms> {
        let image = Some(self.view.image()).filter(|image| image.applied >= applied)?;
        let own = self.identity.node();
        let here = image
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .filter(|partition| partition.replicas.contains(&own));
        let groups: Vec<GroupId> = here.map(|partition| partition.group).collect();

        let ReplicaReport::Open(metadata) = self.report(GroupId::METADATA).await else {
            return None;
        };

        let mut told = ReplicaTerms::default();
        told.add(own, GroupId::METADATA, &metadata);
        for (group, report) in groups.iter().zip(self.reports(&groups).await) {
            if let ReplicaReport::Open(found) = report {
                told.add(own, *group, &found);
            }
        }

        Some(told)
    }

    /// Asks other brokers for their replicas' terms concurrently, omitting those that do not respond in time.
    pub async fn terms_on(
        &self,
        nodes: impl Iterator<Item = NodeId>,
    ) -> Vec<(NodeId, Result<ReplicaTerms, Status>)> {
        let mut asked = JoinSet::new();
        for node in nodes {
            let forwarder = Arc::clone(&self.forwarder);
            let told = async move {
                Some((
                    node,
                    forwarder
                        .connection(node)
                        .await
                        .ok()?
                        .read_terms(Index::ZERO)
                        .await,
                ))
            };

            asked.spawn(timeout(TERMS_WAIT, told));
        }

        asked
            .join_all()
            .await
            .into_iter()
            .flatten()
            .flatten()
            .collect()
    }

    /// Returns the high watermarks of those partitions that have a running replica on this broker.
    pub async fn ends_here(
        &self,
        partitions: impl Iterator<Item = GroupId>,
    ) -> Vec<(GroupId, Offset)> {
        let partitions: Vec<GroupId> = partitions.collect();
        let mut ends = Vec::new();
        for report in self.reports(&partitions).await {
            if let ReplicaReport::Open(found) = report {
                ends.push((found.group, found.high_watermark));
            }
        }
        ends
    }
}

/// Returns a partition's in-sync and offline replicas as seen by broker `own`, which receives heartbeats from the
/// `alive` peers. The leader counts as in sync even if it is unreachable.
pub fn replicas(
    view: &NodeView,
    (own, alive): (NodeId, &BTreeSet<NodeId>),
    record: &PartitionRecord,
    leader: Option<NodeId>,
) -> ReplicaSets {
    let is_open = |node: &NodeId| match *node == own {
        true => view.failure(record.group).is_none(),
        false => alive.contains(node) && !view.is_closed_on(*node, record.group),
    };
    let leads = |node: &NodeId| Some(*node) == leader;
    let (mut in_sync, mut offline): (Vec<NodeId>, Vec<NodeId>) = record
        .replicas
        .iter()
        .partition(|node| leads(node) || is_open(node));
    offline.extend(record.awaited());

    // Until a leader has reported its in-sync replicas, every open replica counts as in sync.
    if let Some(caught_up) = view.in_sync(record.group) {
        in_sync.retain(|node| leads(node) || caught_up.contains(node));
    }
    ReplicaSets { in_sync, offline }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::Term;

    #[test]
    fn the_leader_and_open_caught_up_replicas_are_in_sync() {
        let view = NodeView::default();
        let group = GroupId(3);
        let nodes = |nodes: &[u32]| nodes.iter().copied().map(NodeId).collect::<Vec<_>>();
        let record = PartitionRecord {
            group,
            replicas: nodes(&[4, 1, 2, 3]),
            changes: None,
        };

        let alive = nodes(&[2, 3]).into_iter().collect();
        let known = |leader| {
            let ReplicaSets { in_sync, offline } =
                replicas(&view, (NodeId(1), &alive), &record, leader);
            (in_sync, offline)
        };
        assert_eq!(
            known(None),
            (nodes(&[1, 2, 3]), nodes(&[4])),
            "no leader has reported yet"
        );

        view.set_in_sync(group, Term(1), nodes(&[1, 2]));
        assert_eq!(known(Some(NodeId(1))), (nodes(&[1, 2]), nodes(&[4])));
        assert_eq!(
            known(Some(NodeId(4))),
            (nodes(&[4, 1, 2]), nodes(&[])),
            "an unreachable leader is in sync"
        );

        view.set_peer_closed(NodeId(2), vec![group]);
        view.set_closed(group, "damaged".to_owned());
        assert_eq!(known(None), (nodes(&[]), nodes(&[4, 1, 2])));
    }
}
