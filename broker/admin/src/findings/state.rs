//! The input of a cluster's health check.

use raftline_proto::api::{MetadataReply, NodeStatusReply, ReplicaStatus};
use std::collections::BTreeMap;

/// The cluster's metadata and every broker's status at one moment.
pub struct ClusterState {
    /// The brokers and all topics. A partition whose leader is down has no leader here.
    pub metadata: MetadataReply,
    pub nodes: BTreeMap<u32, Result<NodeStatusReply, NoStatus>>,
}

/// The reason why a broker's status is missing.
pub enum NoStatus {
    /// The broker does not answer, for this cause.
    Silent(String),
    /// Looking up the broker's address failed with this error.
    NoAddress(String),
}

/// The cluster's current feature level, and the highest level to which it could be raised.
#[derive(Clone, Copy)]
pub struct Levels {
    pub now: u32,
    /// The highest feature level that all brokers support, or `None` if a broker did not respond.
    pub known_by_all: Option<u32>,
}

impl ClusterState {
    /// Returns the brokers that currently vote in the metadata group, as reported by the online replica with the
    /// highest commit index. While a change of voters is uncommitted, returns the voters from before that change.
    pub fn voters(&self) -> Vec<u32> {
        let open = self
            .replicas()
            .filter(|it| it.group == 0 && it.failure.is_empty() && !it.voters.is_empty());

        match open.max_by_key(|replica| replica.commit_index) {
            Some(replica) if replica.voters_before.is_empty() => replica.voters.clone(),
            Some(replica) => replica.voters_before.clone(),
            None => self.voters_wanted(),
        }
    }

    /// Returns the feature levels, or `None` if no broker responded.
    pub fn levels(&self) -> Option<Levels> {
        let statuses = || self.nodes.values().flatten();
        let now = statuses().map(|it| it.feature_level).max()?;

        let mut known_by_all = None;
        if self.nodes.values().all(Result::is_ok) {
            known_by_all = statuses().map(|it| it.feature_level_max).min();
        }

        Some(Levels { now, known_by_all })
    }

    /// Returns the brokers that have been chosen as voters of the metadata group, in ascending order. Some may not be
    /// voting yet.
    pub(super) fn voters_wanted(&self) -> Vec<u32> {
        let voters = self.metadata.brokers.iter().filter(|broker| broker.voter);
        voters.map(|broker| broker.node).collect()
    }

    pub(super) fn statuses(&self) -> impl Iterator<Item = (u32, &NodeStatusReply)> {
        self.nodes
            .iter()
            .filter_map(|(node, status)| Some((*node, status.as_ref().ok()?)))
    }

    pub(super) fn replicas(&self) -> impl Iterator<Item = &ReplicaStatus> {
        self.statuses().flat_map(|(_, status)| &status.replicas)
    }

    pub(super) fn is_down(&self, node: u32) -> bool {
        matches!(
            self.nodes.get(&node),
            Some(Err(NoStatus::Silent(_) | NoStatus::NoAddress(_)))
        )
    }
}

impl Levels {
    /// Returns the feature level to which the cluster could be raised now, if any.
    pub fn next(self) -> Option<u32> {
        self.known_by_all.filter(|known| *known > self.now)
    }
}
