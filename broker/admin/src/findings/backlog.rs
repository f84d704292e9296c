//! The remaining data and copy rate of replicas that are catching up, as reported by their leaders.

use super::state::ClusterState;
use super::wording;
use raftline_collections::CollectOrdered;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;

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
    /// Extracts each lagging replica's remaining bytes and copy rate from the brokers' statuses.
    pub fn of(state: &ClusterState) -> Self {
        let topics = state.metadata.topics.iter();
        let in_sync: BTreeMap<u64, &[u32]> = topics
            .flat_map(|topic| &topic.partitions)
            .map(|partition| (partition.group, &partition.in_sync[..]))
            .collect_map();

        let mut backlogs = BTreeMap::new();
        for leader in state.replicas() {
            let Some(in_sync) = in_sync.get(&leader.group) else {
                continue;
            };

            for follower in &leader.followers {
                if follower.alive && follower.bytes_behind > 0 && !in_sync.contains(&follower.node)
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
    pub fn of_node(&self, node: u32) -> Option<Backlog> {
        sum(self.0.iter().filter(|((_, on), _)| *on == node))
    }

    /// Returns the bytes left to copy and the copy rate, summed over the replicas of these Raft groups.
    pub fn of_groups(&self, groups: impl Iterator<Item = u64>) -> Option<Backlog> {
        sum(groups.flat_map(|group| self.0.range((group, 0)..=(group, u32::MAX))))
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
    /// Creates a backlog. A rate of zero means that the rate is unknown.
    #[must_use]
    pub const fn new(bytes: u64, bytes_per_second: u64) -> Self {
        Self {
            bytes,
            bytes_per_second,
        }
    }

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
        write!(formatter, "{} left to copy", wording::bytes(self.bytes))?;
        self.seconds_left().map_or(Ok(()), |seconds| {
            write!(
                formatter,
                " at {}/s, about {} remaining",
                wording::bytes(self.bytes_per_second),
                wording::duration(seconds)
            )
        })
    }
}
