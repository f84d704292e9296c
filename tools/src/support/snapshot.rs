//! Fetches the cluster's metadata together with every broker's status.

use crate::support::failure::{Code, require};
use raftline_admin::findings::{ClusterState, NOT_FORMED, NoStatus, wording};
use raftline_client::descriptions::{ClusterMetadata, NodeStatus, ReplicaStatus};
use raftline_client::{Admin, AdminError};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::NodeId;
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The cluster's metadata and every broker's status at one moment.
#[derive(Debug)]
pub struct ClusterSnapshot {
    /// The metadata merged from all reachable brokers.
    pub metadata: ClusterMetadata,
    /// Each broker's own status, or the error from requesting it.
    pub nodes: BTreeMap<u32, Result<NodeStatus, AdminError>>,
}

impl ClusterSnapshot {
    /// Converts the snapshot to the input of the health check.
    pub(crate) fn state(&self) -> ClusterState {
        let nodes = self.nodes.iter().map(|(node, status)| {
            let status = match status {
                Ok(status) => Ok(status.to_message()),
                Err(AdminError::NodeSilent { reason, .. }) => Err(NoStatus::Silent(reason.clone())),
                Err(error) => Err(NoStatus::NoAddress(error.to_string())),
            };
            (*node, status)
        });

        ClusterState {
            metadata: self.metadata.to_message(),
            nodes: nodes.collect_map(),
        }
    }
}

/// Fetches the metadata and every broker's status. If a broker has not responded by `until`, an error is stored as its
/// status.
///
/// # Errors
/// No broker responded, or the client lacks permission.
pub async fn take_snapshot(admin: &Admin, until: Instant) -> anyhow::Result<ClusterSnapshot> {
    query_nodes(admin, admin.overview(Vec::new()).await?, until).await
}

pub(super) async fn query_nodes(
    admin: &Admin,
    metadata: ClusterMetadata,
    until: Instant,
) -> anyhow::Result<ClusterSnapshot> {
    let mut asked = Vec::new();
    for broker in &metadata.brokers {
        let admin = admin.clone();
        let node = broker.node;
        let silent = move |_| {
            Err(AdminError::NodeSilent {
                node,
                reason: "timed out".into(),
            })
        };
        let status = async move {
            tokio::time::timeout_at(until, admin.node_status(NodeId(node)))
                .await
                .unwrap_or_else(silent)
        };

        asked.push((node, tokio::spawn(status)));
    }

    let mut nodes = BTreeMap::new();
    for (node, status) in asked {
        match status.await? {
            Err(denied) if denied.code() == Some(raftline_client::ErrorCode::NotAuthorized) => {
                return Err(denied.into());
            }
            status => nodes.insert(node, status),
        };
    }

    Ok(ClusterSnapshot { metadata, nodes })
}

/// Returns a broker's replica of a Raft group, or `None` if the broker has none or did not respond.
pub(crate) fn replica(sight: &ClusterSnapshot, node: u32, group: u64) -> Option<&ReplicaStatus> {
    let status = sight.nodes.get(&node)?.as_ref().ok()?;
    status.replicas.iter().find(|it| it.group == group)
}

/// Checks that the brokers have formed a cluster. Before that, listings are empty, which would wrongly suggest that
/// nothing exists.
///
/// # Errors
/// The cluster has no id yet.
pub fn ensure_formed(metadata: &ClusterMetadata) -> anyhow::Result<()> {
    require!(
        !metadata.cluster_id.is_empty(),
        Code::NotFormed,
        "{NOT_FORMED}"
    );
    Ok(())
}

/// Returns the name under which a replica is shown: `topic/partition`, a label for the metadata log, or else its Raft
/// group id.
pub fn group_name(replica: &ReplicaStatus) -> String {
    wording::group_name(replica.group, &replica.topic, replica.partition)
}
