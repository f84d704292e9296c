//! `raftline explain partition`: diagnoses one partition from each broker's report about its own replica.

use super::explanation::Explanation;
use crate::support::output::brokers;
use crate::support::snapshot::{ClusterSnapshot, replica};
use raftline_admin::findings::{STALL_ADVICE, unserved};
use raftline_client::AdminError;
use raftline_client::descriptions::{NodeStatus, PartitionInfo, ReplicaStatus};
use raftline_collections::Order;

struct PartitionView<'a> {
    sight: &'a ClusterSnapshot,
    info: &'a PartitionInfo,
}

pub(super) fn explain(sight: &ClusterSnapshot, topic: &str, info: &PartitionInfo) -> Explanation {
    let seen = PartitionView { sight, info };
    let name = format!("{topic}/{}", info.partition);
    let hindered: Vec<String> = info
        .replicas
        .iter()
        .filter_map(|node| seen.problem(*node).or_else(|| seen.unserved(*node)))
        .collect();
    let (cause, what) = match info.leader_node {
        None => ("no-leader", seen.without_leader()),
        Some(leader) if let Some(why) = seen.unserved(leader) => {
            ("not-served", format!("has a leader, but {why}"))
        }
        Some(leader) if seen.status(leader).is_some_and(is_full) => (
            "disk-full",
            format!(
                "is readable but rejects writes: {}. Free disk space on broker {leader}, which is the \
                 partition's leader",
                hindered.join("; ")
            ),
        ),
        Some(leader) if !info.adding.is_empty() || !info.removing.is_empty() => {
            let rest: String = hindered.iter().map(|line| format!("; {line}")).collect();
            (
                "moving",
                format!(
                    "is led by broker {leader}, and is moving to {}{rest}",
                    brokers(&info.destination)
                ),
            )
        }
        Some(leader) if !hindered.is_empty() => (
            "replica-unwell",
            format!(
                "is led by broker {leader}, with {} of {} replicas in sync: {}",
                info.in_sync.len(),
                info.replicas.len(),
                hindered.join("; ")
            ),
        ),
        Some(leader) => (
            "none",
            format!(
                "is healthy: broker {leader} leads it (Raft term {}), and its replicas are in sync on {}",
                info.term,
                brokers(&info.in_sync)
            ),
        ),
    };

    Explanation {
        cause,
        sentence: format!("{name} {what}"),
        evidence: info
            .replicas
            .iter()
            .map(|node| seen.evidence(*node))
            .collect(),
    }
}

/// Shortens a replica's error message to its first sentence, without the file path. The full message is printed
/// separately as evidence.
fn gist(failure: &str) -> &str {
    let after_path = failure
        .split_once(": ")
        .filter(|(path, _)| path.contains('/'))
        .map_or(failure, |(_, rest)| rest);
    after_path.split(". ").next().unwrap_or_default()
}

const fn is_full(status: &NodeStatus) -> bool {
    status.disk_free_bytes < status.disk_reserve_bytes
}

impl PartitionView<'_> {
    fn status(&self, node: u32) -> Option<&NodeStatus> {
        self.sight.nodes.get(&node)?.as_ref().ok()
    }

    fn replicas(&self) -> impl Iterator<Item = &ReplicaStatus> {
        self.info
            .replicas
            .iter()
            .filter_map(|node| replica(self.sight, *node, self.info.group))
    }

    fn unserved(&self, node: u32) -> Option<String> {
        let replica = replica(self.sight, node, self.info.group)?;
        unserved(node, &replica.to_message()).map(|finding| finding.message)
    }

    fn without_leader(&self) -> String {
        // Prefer a replica that saw the last leader. One that restarted since then knows less.
        let longest = self
            .replicas()
            .filter(|it| it.leaderless_ms.is_some())
            .max_by_key(|it| (it.last_leader_node.is_some(), it.term, it.leaderless_ms));
        let (since, last) =
            longest.map_or((None, None), |it| (it.leaderless_ms, it.last_leader_node));
        let how_long = match (since, last) {
            (Some(ms), Some(_)) => format!("has had no leader for {} s", ms / 1000),
            (Some(ms @ 1000..), None) => format!("has had no leader for at least {} s", ms / 1000),
            _ => "has no leader".to_owned(),
        };

        let count = self.info.replicas.len();
        let mut nodes = self.info.replicas.clone();
        nodes.order_by_key(|node| (Some(*node) != last, *node));

        if nodes.iter().all(|node| self.problem(*node).is_none()) {
            return format!(
                "{how_long}: all its replicas are up and connected, so an election is in progress"
            );
        }

        let clauses = nodes.iter().map(|node| match self.problem(*node) {
            Some(_) if Some(*node) == last && self.status(*node).is_none() => {
                format!("broker {node}, its last leader, is down")
            }
            Some(why) => why,
            None => format!("broker {node} is up"),
        });

        format!(
            "{how_long}: {}. The partition needs {} of its {count} replicas to elect a leader",
            clauses.collect::<Vec<_>>().join("; "),
            count / 2 + 1
        )
    }

    /// Returns the first problem found with this broker's replica of the partition, if any.
    fn problem(&self, node: u32) -> Option<String> {
        if !self.sight.nodes.contains_key(&node) {
            return Some(format!(
                "broker {node}'s replica was lost with its data directory and has not been rebuilt. To \
                 rebuild it, start that broker with an empty data directory and --join HOST:PORT"
            ));
        }

        let Some(status) = self.status(node) else {
            return Some(format!("broker {node} is down"));
        };

        let Some(own) = replica(self.sight, node, self.info.group)
            .filter(|it| it.role != "opening" || !it.failure.is_empty())
        else {
            return Some(format!("broker {node} has not loaded its replica yet"));
        };

        let unheard = status.peers.iter().filter(|peer| {
            !peer.alive
                && self.info.replicas.contains(&peer.node)
                && self.status(peer.node).is_some()
        });
        let unheard: Vec<u32> = unheard.map(|peer| peer.node).collect();
        let committed = self.replicas().map(|it| it.commit_index).max().unwrap_or(0);
        let is_in_sync = self.info.leader_node.is_some() && self.info.in_sync.contains(&node);
        let but = match &*own.role {
            "voteless" | "joining" => {
                "its replica is new or rebuilt, and cannot vote in elections until it \
             has caught up with a leader"
                    .to_owned()
            }
            _ if !own.failure.is_empty() => {
                return Some(format!(
                    "broker {node}'s replica is offline after a storage error: {}. See `raftline cluster \
                     health` for the next step",
                    gist(&own.failure)
                ));
            }
            "stuck" | "busy" => format!("its replica does not respond. {STALL_ADVICE}"),
            _ if is_full(status) => "its disk is full".to_owned(),
            _ if is_in_sync => return None,
            _ if !unheard.is_empty() && own.last_index < committed => {
                format!(
                    "cannot reach {} and is {} log entries behind",
                    brokers(&unheard),
                    committed - own.last_index
                )
            }
            _ if !unheard.is_empty() => format!("cannot reach {}", brokers(&unheard)),
            _ if own.last_index < committed => {
                format!("is {} log entries behind", committed - own.last_index)
            }
            _ if self.info.leader_node.is_some() => {
                "is not in sync yet. It has all committed entries, so \
                check again shortly"
                    .to_owned()
            }
            _ if self.info.witnesses.contains(&node) => {
                "is a witness, which never leads because it stores no records".to_owned()
            }
            _ => return None,
        };

        Some(format!("broker {node} is up, but {but}"))
    }

    fn evidence(&self, node: u32) -> String {
        match (
            self.sight.nodes.get(&node),
            replica(self.sight, node, self.info.group),
        ) {
            (Some(Err(error @ AdminError::NodeSilent { .. })), _) => error.to_string(),
            (Some(Err(error)), _) => format!("broker {node}: {error}"),
            (None, None) => format!("broker {node}: its replica was lost with its data directory"),
            (_, None) => {
                format!("broker {node}: its assigned replica is not created or loaded yet")
            }
            (_, Some(it)) if !it.failure.is_empty() => {
                format!("broker {node}: offline: {}", it.failure)
            }
            (_, Some(it)) if matches!(&*it.role, "stuck" | "busy") => {
                let cause = if it.role == "stuck" {
                    "hangs, possibly on its disk"
                } else {
                    "is overloaded"
                };
                format!(
                    "broker {node}: its replica did not report its state, because the broker {cause}"
                )
            }
            (_, Some(it)) if it.term == 0 => format!("broker {node}: {}", it.role),
            (
                _,
                Some(ReplicaStatus {
                    role,
                    term,
                    last_index,
                    durable_index,
                    commit_index,
                    ..
                }),
            ) => format!(
                "broker {node}: {role} in term {term}; last log entry {last_index}, last fsynced \
                 {durable_index}, last committed {commit_index}"
            ),
        }
    }
}
