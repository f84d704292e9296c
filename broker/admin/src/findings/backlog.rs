//! The remaining data and copy rate of replicas that are catching up, as reported by their leaders.

use super::ClusterSnapshot;
use crate::support::output;
use raftline_client::Admin;
use raftline_client::descriptions::{ClusterMetadata, PartitionInfo};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

/// The bytes left to copy and the copy rate of each replica that is online but not in sync, by Raft group and node.
#[derive(Debug, Default)]
pub struct Backlogs(BTreeMap<(u64, u32), Backlog>);

/// The bytes left to copy, and the current copy rate.
#[derive(Clone, Copy, Debug)]
pub struct Backlog {
    bytes: u64,
    bytes_per_second: u64,
}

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

        super::query_nodes(admin, metadata.clone(), Instant::now() + WAIT)
            .await
            .map(|sight| Self::of(&sight))
            .unwrap_or_default()
    }

    /// Extracts each lagging replica's remaining bytes and copy rate from the brokers' statuses.
    #[must_use]
    pub fn of(sight: &ClusterSnapshot) -> Self {
        let partitions = sight
            .metadata
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions);
        let in_sync: BTreeMap<u64, &[u32]> = partitions
            .map(|partition| (partition.group, &partition.in_sync[..]))
            .collect();

        let mut backlogs = BTreeMap::new();
        for leader in sight
            .nodes
            .values()
            .flatten()
            .flat_map(|status| &status.replicas)
        {
            for follower in leader
                .followers
                .iter()
                .filter(|follower| follower.alive && follower.bytes_behind > 0)
            {
                if in_sync
                    .get(&leader.group)
                    .is_some_and(|nodes| !nodes.contains(&follower.node))
                {
                    let backlog = Backlog {
                        bytes: follower.bytes_behind,
                        bytes_per_second: follower.bytes_per_second,
                    };
                    backlogs.insert((leader.group, follower.node), backlog);
                }
            }
        }

        Self(backlogs)
    }

    /// Returns the bytes left to copy and the copy rate, summed over a broker's replicas.
    #[must_use]
    pub fn of_node(&self, node: u32) -> Option<Backlog> {
        sum(self.0.iter().filter(|((_, on), _)| *on == node))
    }

    /// Returns the bytes left to copy and the copy rate, summed over the replicas of these partitions.
    pub fn of_partitions<'p>(
        &self,
        partitions: impl IntoIterator<Item = &'p PartitionInfo>,
    ) -> Option<Backlog> {
        sum(partitions.into_iter().flat_map(|partition| {
            self.0
                .range((partition.group, 0)..=(partition.group, u32::MAX))
        }))
    }
}

fn sum<'b>(backlogs: impl Iterator<Item = (&'b (u64, u32), &'b Backlog)>) -> Option<Backlog> {
    let add = |sum: Backlog, more: Backlog| Backlog {
        bytes: sum.bytes + more.bytes,
        bytes_per_second: sum.bytes_per_second + more.bytes_per_second,
    };
    backlogs.map(|(_, backlog)| *backlog).reduce(add)
}

/// Formats the bytes left to copy as a parenthesised suffix for a sentence. Returns an empty string for `None`.
#[must_use]
pub fn backlog_suffix(backlog: Option<Backlog>) -> String {
    backlog
        .map(|backlog| format!(" ({backlog})"))
        .unwrap_or_default()
}

impl Backlog {
    /// Estimates the seconds until the replica has caught up, assuming that nothing more is produced.
    fn seconds_left(self) -> Option<u64> {
        (self.bytes_per_second > 0).then(|| self.bytes.div_ceil(self.bytes_per_second))
    }

    /// Returns the backlog for JSON output.
    #[must_use]
    pub fn json(self) -> Value {
        json!({ "bytes": self.bytes, "bytes_per_second": self.bytes_per_second, "seconds_left": self.seconds_left() })
    }
}

impl fmt::Display for Backlog {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} left to copy", output::bytes(self.bytes))?;
        self.seconds_left().map_or(Ok(()), |seconds| {
            write!(
                formatter,
                " at {}/s, about {seconds} s remaining",
                output::bytes(self.bytes_per_second)
            )
        })
    }
}

const WAIT: Duration = Duration::from_millis(500);
