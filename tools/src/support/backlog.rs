//! Fetches the remaining data and copy rate of replicas that are catching up.

pub use raftline_admin::findings::{Backlog, backlog_suffix};

use crate::support::snapshot::query_nodes;
use raftline_admin::findings;
use raftline_client::Admin;
use raftline_client::descriptions::{ClusterMetadata, PartitionInfo};
use std::time::Duration;
use tokio::time::Instant;

/// The bytes left to copy and the copy rate of each replica that is online but not in sync.
#[derive(Debug, Default)]
pub struct Backlogs(findings::Backlogs);

impl Backlogs {
    /// Asks the brokers how far each replica lags. Sends no request unless a live broker has an out-of-sync replica.
    /// Brokers that respond slowly are left out.
    pub async fn fetch(admin: &Admin, metadata: &ClusterMetadata) -> Self {
        let is_up = |node: &u32| {
            metadata
                .brokers
                .iter()
                .any(|broker| broker.node == *node && broker.alive)
        };
        let lags = |partition: &PartitionInfo| {
            partition
                .replicas
                .iter()
                .any(|node| !partition.in_sync.contains(node) && is_up(node))
        };

        if !metadata
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(lags)
        {
            return Self::default();
        }

        query_nodes(admin, metadata.clone(), Instant::now() + WAIT)
            .await
            .map(|sight| Self(findings::Backlogs::of(&sight.state())))
            .unwrap_or_default()
    }

    /// Returns the bytes left to copy and the copy rate, summed over a broker's replicas.
    #[must_use]
    pub fn of_node(&self, node: u32) -> Option<Backlog> {
        self.0.of_node(node)
    }

    /// Returns the bytes left to copy and the copy rate, summed over the replicas of these partitions.
    pub fn of_partitions<'p>(
        &self,
        partitions: impl IntoIterator<Item = &'p PartitionInfo>,
    ) -> Option<Backlog> {
        self.0.of_groups(partitions.into_iter().map(|it| it.group))
    }
}

const WAIT: Duration = Duration::from_millis(500);
