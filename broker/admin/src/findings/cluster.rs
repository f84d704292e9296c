//! Derives the cluster's health from each broker's report about itself and its replicas.
//!
//! A finding is either a problem or a warning. A problem makes the cluster unhealthy: data is lost or unavailable, or
//! will be after one more failure. With only warnings the cluster is healthy: it serves everything, but not optimally.

use super::finding::{Finding, FindingCode, messages};
use super::upgrade::Levels;
use super::{ClusterSnapshot, NOT_FORMED, group_name};
use crate::operations::cluster::backlog::{Backlogs, backlog_suffix};
use crate::support::output;
use raftline_client::descriptions::{NodeStatus, PartitionInfo, ReplicaStatus};
use raftline_client::{AdminError, PartitionIndex, TopicPartition};
use std::collections::{BTreeMap, BTreeSet};

/// The problems and warnings found in a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The findings that make the cluster unhealthy.
    pub problems: Vec<Finding>,
    /// The findings that leave the cluster healthy.
    pub warnings: Vec<Finding>,
}

/// The health of a cluster or of a broker, ready to be printed.
pub(crate) struct HealthReport {
    pub(super) is_healthy: bool,
    pub(crate) text: String,
    pub(super) document: serde_json::Value,
}

/// The number of log entries by which a replica may lag before that is a health problem. Some lag is normal under load,
/// because entries are always in flight. A smaller lag is still reported if it lasts ten seconds, because the leader
/// then marks the replica as out of sync.
const LAG_ENTRIES: u64 = 1000;

/// The advice for a broker on which a thread hangs.
pub(crate) const STALL_ADVICE: &str = "Check that broker's disk, for example with `dmesg` and `iostat -x`. If \
    the disk works, restart the broker";

/// The maximum number of problems listed. The rest are only counted.
const PROBLEMS_LISTED: usize = 50;

/// The maximum number of partitions named for one problem.
const PARTITIONS_NAMED_MAX: usize = 3;

impl Health {
    /// Evaluates a snapshot of the cluster.
    #[must_use]
    pub fn of(sight: &ClusterSnapshot) -> Self {
        let mut problems = Vec::new();
        if sight.metadata.cluster_id.is_empty() {
            problems.push(Finding::new(FindingCode::NotFormed, NOT_FORMED));
        }

        if sight.metadata.coordinator_node.is_none() {
            problems.push(Finding::new(
                FindingCode::NoController,
                "the metadata group has no leader (controller), so topics and settings cannot be changed. \
                 Start the brokers that are down. If none is down, look below for a broker whose copy of the \
                 metadata is offline. A broker that has restarted meanwhile refuses writes, unless it has \
                 --stale-metadata-writes true",
            ));
        }

        for (node, status) in &sight.nodes {
            match status {
                Err(error @ AdminError::NodeSilent { .. }) => {
                    let finding = Finding::new(FindingCode::BrokerDown, error.to_string());
                    problems.push(finding.broker(*node));
                }
                Err(error) => {
                    let message = format!(
                        "broker {node} was not checked. If it was just added or removed, run the command again. \
                         Looking up its address failed: {error}"
                    );
                    problems
                        .push(Finding::new(FindingCode::BrokerNotChecked, message).broker(*node));
                }
                Ok(status) => {
                    problems.extend(of_peers(sight, status));
                    let own = Self::of_broker(status);
                    let formed = !sight.metadata.cluster_id.is_empty();
                    if own.is_empty() && formed {
                        problems.extend(unready(status));
                    }
                    problems.extend(own);
                }
            }
        }

        problems.extend(pending_voters(sight));
        problems.extend(leaderless(sight));
        problems.extend(out_of_sync(sight));
        problems.extend(behind(sight));

        if problems.len() > PROBLEMS_LISTED {
            let more = problems.len() - PROBLEMS_LISTED;
            problems.truncate(PROBLEMS_LISTED);
            let message = format!("and {more} more");
            problems.push(Finding::new(FindingCode::MoreProblems, message).count(more as u64));
        }

        let warnings = [
            few_voters(sight),
            uneven_leaders(sight),
            unfinalized_upgrade(sight),
            missing_kafka_listeners(sight),
        ];

        let told = sight.nodes.iter().flat_map(|(node, status)| {
            let own = status
                .iter()
                .flat_map(|status| &status.health)
                .flat_map(|health| &health.warnings);
            let slow = status
                .iter()
                .filter(|it| !it.condition.as_ref().is_some_and(|it| it.disk_slow))
                .filter_map(slow_sync);
            own.map(move |warning| {
                let message = format!("broker {node}: {warning}");
                Finding::new(FindingCode::BrokerWarning, message).broker(*node)
            })
            .chain(slow)
            .chain(status.iter().flat_map(link_warnings))
            .chain(status.iter().flat_map(bucket_warnings))
            .chain(status.iter().flat_map(balancer_warnings))
        });

        Self {
            problems,
            warnings: warnings.into_iter().flatten().chain(told).collect(),
        }
    }

    pub(crate) fn report(self) -> HealthReport {
        let Self { problems, warnings } = self;
        let is_healthy = problems.is_empty();
        let mut text = if is_healthy {
            "healthy\n"
        } else {
            "not healthy:\n"
        }
        .to_owned();
        text.extend(problems.iter().map(|problem| format!("  {problem}\n")));
        text.extend(
            warnings
                .iter()
                .map(|warning| format!("warning: {warning}\n")),
        );

        let document = serde_json::json!({
            "healthy": is_healthy,
            "problems": messages(&problems),
            "problem_details": problems,
            "warnings": messages(&warnings),
            "warning_details": warnings,
        });
        HealthReport {
            is_healthy,
            text,
            document,
        }
    }

    /// Returns the problems that one broker reports about itself and its replicas.
    pub(super) fn of_broker(status: &NodeStatus) -> Vec<Finding> {
        let mut problems = of_node(status);
        problems.extend(closed(status));
        problems.extend(joining(status));
        problems.extend(
            status
                .replicas
                .iter()
                .filter_map(|replica| unserved(status.node, replica)),
        );
        problems
    }
}

/// Reports a broker's stopped, failing and lagging links. They are warnings, because the cause is usually in another
/// cluster, and must not block a rolling restart that waits for this cluster's health.
pub(super) fn link_warnings(status: &NodeStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    for warning in status
        .health
        .iter()
        .flat_map(|health| &health.link_warnings)
    {
        let code = match warning.kind.as_str() {
            "stopped" => FindingCode::LinkStopped,
            "failing" => FindingCode::LinkFailing,
            "lagging" => FindingCode::LinkLagging,
            _ => FindingCode::BrokerWarning,
        };

        findings.push(Finding {
            link: Some(warning.link.clone()),
            count: Some(warning.partitions).filter(|count| *count > 0),
            ..Finding::new(code, output::printable(&warning.message)).broker(status.node)
        });
    }

    findings
}

/// Reports a broker's problems with the bucket and with backups. Like those of links, they must not block a restart.
pub(crate) fn bucket_warnings(status: &NodeStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    for warning in status
        .health
        .iter()
        .flat_map(|health| &health.bucket_warnings)
    {
        let code = match warning.kind.as_str() {
            "failing" => FindingCode::BucketFailing,
            "missing" => FindingCode::BucketMissing,
            "lagging" => FindingCode::UploadLagging,
            "unverified" => FindingCode::BucketUnverified,
            "backup_damaged" => FindingCode::BackupDamaged,
            "backup_old" => FindingCode::BackupOld,
            "inherited" => FindingCode::InheritedObjects,
            _ => FindingCode::BrokerWarning,
        };

        let message = format!(
            "broker {}: {}",
            status.node,
            output::printable(&warning.message)
        );
        findings.push(Finding {
            count: Some(warning.partitions).filter(|count| *count > 0),
            ..Finding::new(code, message).broker(status.node)
        });
    }

    findings
}

/// Reports the problems that the controller's balancer cannot solve. They concern the cluster, not that broker.
fn balancer_warnings(status: &NodeStatus) -> Vec<Finding> {
    let mut findings = Vec::new();
    for warning in status
        .health
        .iter()
        .flat_map(|health| &health.balancer_warnings)
    {
        let code = match warning.kind.as_str() {
            "paused" => FindingCode::BalancerPaused,
            "stuck_replicas" => FindingCode::ReplicaStuck,
            "full_disk" => FindingCode::DiskUsageHigh,
            "full_memory" => FindingCode::TableMemoryHigh,
            _ => FindingCode::BrokerWarning,
        };

        findings.push(Finding {
            count: Some(warning.partitions).filter(|count| *count > 0),
            ..Finding::new(code, output::printable(&warning.message))
        });
    }

    findings
}

/// Reports a replica whose log works, but whose coordinator or table serves no requests.
pub(crate) fn unserved(node: u32, replica: &ReplicaStatus) -> Option<Finding> {
    let finding = if replica.load_failure.is_empty() {
        let seconds = replica.stalled_ms? / 1000;
        let message = format!(
            "broker {node} has been busy with one step of {} for {seconds} s, so requests to it wait. If this \
             persists, restart the broker",
            group_name(replica)
        );
        Finding::new(FindingCode::StateStalled, message)
    } else {
        let message = format!(
            "broker {node} cannot serve {}, because {}",
            group_name(replica),
            replica.load_failure
        );
        Finding::new(FindingCode::StateNotLoaded, message)
    };

    Some(finding.broker(node).replica(replica))
}

/// Reports brokers that were chosen as voters of the metadata group but are not voting yet. Until they are, the cluster
/// tolerates fewer failures than its voter count suggests.
fn pending_voters(sight: &ClusterSnapshot) -> Option<Finding> {
    let now = sight.voters();
    let wanted = sight.voters_wanted();
    wanted.iter().any(|node| !now.contains(node)).then(|| {
        let now = output::nodes(&now);
        let wanted = output::nodes(&wanted);
        let message = format!(
            "the cluster metadata's Raft voters are changing from brokers {now} to brokers {wanted}. Until the change \
             completes, keep a majority of the old voters and a majority of the new voters running"
        );
        Finding::new(FindingCode::VotersChanging, message)
    })
}

/// Warns if the metadata group has too few voters to survive the loss of one, although the cluster has enough brokers
/// for more.
fn few_voters(sight: &ClusterSnapshot) -> Option<Finding> {
    let wanted = sight.voters_wanted();
    let brokers = sight.metadata.brokers.len();
    (matches!(wanted.len(), 1 | 2) && brokers >= 3).then(|| {
        let cordoned = sight.metadata.brokers.iter().filter(|broker| broker.cordoned);
        let cordoned: Vec<u32> = cordoned.map(|broker| broker.node).collect();
        let remedy = if brokers - cordoned.len() < 3 {
            format!(
                "Cordoned brokers cannot become voters, so uncordon {} with `raftline cluster uncordon NODE`",
                output::brokers(&cordoned)
            )
        } else {
            "To have three voters, run `raftline cluster voters 3`".to_owned()
        };

        let message = format!(
            "the cluster has {brokers} brokers, but only {} can vote on metadata changes. If one voter \
             goes down, topics and settings cannot be changed. {remedy}",
            output::brokers(&wanted)
        );
        Finding::new(FindingCode::FewVoters, message).count(wanted.len() as u64)
    })
}

/// Reports a broker's own reasons for not being ready for clients.
fn unready(status: &NodeStatus) -> Option<Finding> {
    let reasons = &status.health.as_ref()?.not_ready;
    (!reasons.is_empty()).then(|| {
        let message = format!(
            "broker {} is not ready: {}",
            status.node,
            reasons.join("; ")
        );
        Finding::new(FindingCode::BrokerNotReady, message).broker(status.node)
    })
}

/// The number of free inodes below which the health check may report a disk as running out of them. Each partition
/// needs at least two files.
const FREE_INODES_MIN: u64 = 1000;

fn of_node(status: &NodeStatus) -> Vec<Finding> {
    let node = status.node;
    let mut problems = Vec::new();
    let free = status.disk_free_bytes;
    let reserve = status.disk_reserve_bytes;
    let left = || format!("broker {node} has {} of disk left", output::bytes(free));

    if free < reserve {
        let reserve = output::bytes(reserve);
        let message = format!(
            "{}, less than its reserve of {reserve}, so it rejects produce requests. Below half the reserve, it \
             also stops replicating. Delete topics, lower their retention.bytes, or free disk space",
            left()
        );
        problems.push(Finding::new(FindingCode::DiskFull, message).broker(node));
    } else if free < reserve + reserve / 2 {
        let reserve = output::bytes(reserve);
        let message = format!(
            "{}: it will reject produce requests once less than {reserve} is free",
            left()
        );
        problems.push(Finding::new(FindingCode::DiskLow, message).broker(node));
    }

    let files_free = status.files_free;
    let files_max = status.files_max;
    if files_free < FREE_INODES_MIN && files_free * 10 < files_max {
        let message = format!(
            "broker {node}: its disk has only {files_free} of {files_max} inodes free. Delete topics or other \
             files on that disk"
        );
        problems.push(Finding::new(FindingCode::InodesLow, message).broker(node));
    }

    let condition = status.condition.clone().unwrap_or_default();
    if !condition.stuck_shards.is_empty() {
        let what = match condition.stuck_shards.as_slice() {
            [shard] => {
                format!("a partition thread hangs (shard {shard} is stalled), so its partitions")
            }
            shards => format!(
                "partition threads hang (shards {} are stalled), so their partitions",
                output::nodes(shards)
            ),
        };
        let message =
            format!("broker {node}: {what} make no progress on this broker. {STALL_ADVICE}");
        problems.push(
            Finding::new(FindingCode::ShardStalled, message)
                .broker(node)
                .count(condition.stuck_shards.len() as u64),
        );
    }

    if condition.clock_off {
        let message = format!(
            "broker {node}: its wall clock jumped or differs from the other brokers', so time-based \
             retention is paused. Correct the clock. If the cluster has fewer than three brokers, also run \
             `raftline cluster trust-clock {node}`"
        );
        problems.push(Finding::new(FindingCode::ClockSkew, message).broker(node));
    }

    problems.extend(slow_sync(status).filter(|_| condition.disk_slow));

    let open = status.descriptors_open;
    let max = status.descriptors_max;
    if status.descriptors_short {
        let message = format!(
            "broker {node}: partitions had to wait for a free file descriptor in the last minute (limit {max}). \
             Raise the limit (ulimit -n) and restart the broker"
        );
        problems.push(Finding::new(FindingCode::FileDescriptorsExhausted, message).broker(node));
    } else if open * 10 > max * 9 {
        let message = format!(
            "broker {node} has {open} of {max} file descriptors open: raise its limit (ulimit -n) and restart it"
        );
        problems.push(Finding::new(FindingCode::FileDescriptorsLow, message).broker(node));
    }

    if status.connections_refused {
        let message = format!(
            "broker {node} rejected connections in the last minute because it reached its connection limit. \
             Close idle clients, or raise the broker option --max-connections. If the broker's `ulimit -n` is below 16384, raise that too"
        );
        problems.push(Finding::new(FindingCode::ConnectionLimit, message).broker(node));
    }

    if status.alarm_count > 0 {
        let latest = status.alarms.last().map(|alarm| {
            let place = match (alarm.group, alarm.topic.as_str()) {
                (0, _) => "the metadata log".to_owned(),
                (group, "") => format!("Raft group {group}"),
                (_, topic) => format!("{topic}/{}", alarm.partition),
            };
            format!("The latest alarm, in {place}, says: {}", alarm.text)
        });

        let raised = match status.alarm_count {
            1 => "an alarm (a failed internal consistency check)".to_owned(),
            count => format!("{count} alarms (failed internal consistency checks)"),
        };

        // An alarm's text includes its own advice.
        let advice = latest.as_deref().unwrap_or(
            "This indicates a bug or corrupt data. Please report it with `raftline debug bundle`",
        );
        let message = format!("broker {node} has raised {raised} since it started. {advice}");
        problems.push(
            Finding::new(FindingCode::Alarm, message)
                .broker(node)
                .count(status.alarm_count),
        );
    }

    problems
}

/// Returns a warning if the broker had a slow fsync recently. A separate check reports a health problem once the broker
/// has found its disk slow for several seconds.
fn slow_sync(status: &NodeStatus) -> Option<Finding> {
    let node = status.node;
    let seconds = (status.slow_sync_ms > 0).then_some(status.slow_sync_ms / 1000)?;
    let message = format!(
        "broker {node}: its disk is slow. An fsync in the last minute took {seconds} s. Check the disk for other load or a \
         hardware fault"
    );
    Some(Finding::new(FindingCode::DiskSlow, message).broker(node))
}

/// Reports the peers that a broker cannot reach. Skips peers that do not respond to this command either, because those
/// are already reported as down.
fn of_peers(sight: &ClusterSnapshot, status: &NodeStatus) -> Vec<Finding> {
    let node = status.node;
    let answers = |peer: u32| !matches!(sight.nodes.get(&peer), Some(Err(_)));
    let unheard = status
        .peers
        .iter()
        .filter(|peer| !peer.alive && peer.node != node && answers(peer.node));

    unheard
        .map(|peer| {
            let why = if peer.last_error.is_empty() {
                String::new()
            } else {
                format!(": {}", peer.last_error)
            };
            let message = format!(
                "broker {node} cannot reach broker {} at {}{why}",
                peer.node, peer.address
            );
            Finding::new(FindingCode::PeerUnreachable, message)
                .broker(node)
                .peer(peer.node)
        })
        .collect()
}

/// Reports replicas that are offline after a storage error, or still starting. Replicas whose thread hangs are left to
/// [`of_node`].
fn closed(status: &NodeStatus) -> Vec<Finding> {
    let node = status.node;
    let told = |replica: &ReplicaStatus| match (replica.failure.as_str(), replica.role.as_str()) {
        ("", "opening" | "voteless") => {
            let message = format!(
                "broker {node} has not loaded its replica of {} yet. Wait, and check the broker's log if this \
                 persists",
                group_name(replica)
            );
            Some(
                Finding::new(FindingCode::ReplicaLoading, message)
                    .broker(node)
                    .replica(replica),
            )
        }
        ("", _) => None,
        (failure, _) => {
            // The broker's own messages include a next step, but the operating system's do not.
            let is_os_error = failure.contains("(os error ") && failure.ends_with(')');
            let next = if is_os_error {
                ". Fix that storage problem. If the replica stays offline, restart the broker"
            } else {
                ""
            };

            let message = format!(
                "broker {node} took its replica of {} offline: {failure}{next}",
                group_name(replica)
            );
            Some(
                Finding::new(FindingCode::ReplicaOffline, message)
                    .broker(node)
                    .replica(replica),
            )
        }
    };

    status.replicas.iter().filter_map(told).collect()
}

/// Reports replicas that may not vote in their Raft group until they have caught up with a leader. They do not count
/// toward a majority, even if they hold all the data.
fn joining(status: &NodeStatus) -> Option<Finding> {
    let places: Vec<String> = status
        .replicas
        .iter()
        .filter(|it| it.role == "joining")
        .map(group_name)
        .collect();

    (!places.is_empty()).then(|| {
        let message = format!(
            "broker {} cannot vote in leader elections for {} until it has caught up with a leader, because \
             those replicas are new or rebuilt. They catch up automatically",
            status.node,
            abbreviate(&places)
        );
        Finding::new(FindingCode::ReplicaJoining, message).broker(status.node).count(places.len() as u64)
    })
}

fn partitions(sight: &ClusterSnapshot) -> impl Iterator<Item = (TopicPartition, &PartitionInfo)> {
    sight.metadata.topics.iter().flat_map(|topic| {
        let name = |partition: &PartitionInfo| TopicPartition {
            topic: topic.name.as_str().into(),
            partition: PartitionIndex(partition.partition),
        };
        topic
            .partitions
            .iter()
            .map(move |partition| (name(partition), partition))
    })
}

/// Reports the leaderless partitions. Partitions with the same set of replicas share one line.
fn leaderless(sight: &ClusterSnapshot) -> Vec<Finding> {
    // The brokers' statuses are newer than the metadata, and a leader knows of its election before the others do.
    let statuses = sight.nodes.values().flatten();
    let led_groups: BTreeSet<u64> = statuses
        .flat_map(|status| &status.replicas)
        .filter(|replica| replica.role == "leader")
        .map(|replica| replica.group)
        .collect();

    let mut elected = Vec::new();
    let mut among: BTreeMap<(Vec<u32>, Vec<u32>), Vec<TopicPartition>> = BTreeMap::new();
    for (place, partition) in
        partitions(sight).filter(|(_, partition)| partition.leader_node.is_none())
    {
        if led_groups.contains(&partition.group) {
            elected.push(place);
            continue;
        }

        let mut replicas = partition.replicas.clone();
        replicas.sort_unstable();
        among
            .entry((replicas, partition.witnesses.clone()))
            .or_default()
            .push(place);
    }

    let line = |((replicas, witnesses), places): ((Vec<u32>, Vec<u32>), Vec<TopicPartition>)| {
        let witness = if witnesses.is_empty() {
            String::new()
        } else {
            format!(
                ". The witness on {} only votes, so the broker with the newest records must be part of that majority",
                output::brokers(&witnesses)
            )
        };

        let is_down = |node: &u32| matches!(sight.nodes.get(node), Some(Err(_)));
        let down: Vec<u32> = replicas.iter().copied().filter(is_down).collect();
        let start = match down.len() {
            0 => String::new(),
            1 => format!(". Start {}, which is down", output::brokers(&down)),
            _ => format!(". Start {}, which are down", output::brokers(&down)),
        };

        let has = if places.len() == 1 { "has" } else { "have" };
        let names = abbreviate(&places);
        let replicas = output::nodes(&replicas);
        let recovery = match sight.metadata.coordinator_node {
            Some(_) => "`raftline partition recover`",
            None => "`raftline cluster recover`, and then `raftline partition recover`",
        };
        let message = format!(
            "{names} {has} no leader: a majority of brokers {replicas} has to be up, with their replicas \
             online{witness}{start}. If too many replicas are permanently lost, see {recovery}"
        );
        Finding::new(FindingCode::NoLeader, message).partitions(&places)
    };

    let mut findings: Vec<Finding> = among.into_iter().map(line).collect();
    if !elected.is_empty() {
        let message = format!(
            "the new leader of {} has not been announced yet. Run the command again in a few seconds",
            abbreviate(&elected)
        );
        findings.push(Finding::new(FindingCode::NoLeader, message).partitions(&elected));
    }

    findings
}

/// Reports the out-of-sync replicas, with one line per node.
fn out_of_sync(sight: &ClusterSnapshot) -> Vec<Finding> {
    let mut lacking: BTreeMap<u32, Vec<TopicPartition>> = BTreeMap::new();
    for (place, partition) in partitions(sight) {
        let lacks = |node: &&u32| {
            !partition.in_sync.contains(node) && !is_closed(sight, **node, partition.group)
        };
        for node in partition.replicas.iter().filter(lacks) {
            lacking.entry(*node).or_default().push(place.clone());
        }
    }

    let backlogs = Backlogs::of(sight);
    let is_there = |node: u32| sight.nodes.contains_key(&node);
    let line = |(node, places): (u32, Vec<TopicPartition>)| match (
        is_there(node),
        abbreviate(&places),
    ) {
        (true, names) => {
            let message = format!(
                "broker {node} is not in sync in {names}{}",
                backlog_suffix(backlogs.of_node(node))
            );
            Finding::new(FindingCode::OutOfSync, message)
                .broker(node)
                .partitions(&places)
        }
        (false, names) => {
            let message = format!(
                "broker {node} has lost its data, including its replicas of {names}. To rebuild them, start \
                 broker {node} with an empty data directory and --join HOST:PORT. If that broker will not \
                 return, move its replicas to a spare broker (raftline cluster drain {node})"
            );
            Finding::new(FindingCode::BrokerDataLost, message)
                .broker(node)
                .partitions(&places)
        }
    };

    lacking
        .into_iter()
        .map(line)
        .chain(last_copies(sight))
        .collect()
}

/// Reports partitions whose records are on only one in-sync replica, because the other is a witness, which stores none.
fn last_copies(sight: &ClusterSnapshot) -> Option<Finding> {
    let is_at_risk = |partition: &PartitionInfo| {
        let witnesses = partition
            .in_sync
            .iter()
            .filter(|node| partition.witnesses.contains(node))
            .count();
        witnesses > 0 && partition.in_sync.len() == witnesses + 1
    };

    let places: Vec<TopicPartition> = partitions(sight)
        .filter(|(_, it)| is_at_risk(it))
        .map(|(place, _)| place)
        .collect();

    (!places.is_empty()).then(|| {
        let message = format!(
            "only one broker stores the new records of {}, so one more failure loses data. The other in-sync \
             replica is a witness, which stores no records. Start or repair the brokers whose replicas are \
             listed above",
            abbreviate(&places)
        );
        Finding::new(FindingCode::LastCopy, message).partitions(&places)
    })
}

fn is_closed(sight: &ClusterSnapshot, node: u32, group: u64) -> bool {
    replica(sight, node, group).is_some_and(|replica| !replica.failure.is_empty())
}

pub(crate) fn replica(sight: &ClusterSnapshot, node: u32, group: u64) -> Option<&ReplicaStatus> {
    let status = sight.nodes.get(&node)?.as_ref().ok()?;
    status
        .replicas
        .iter()
        .find(|replica| replica.group == group)
}

/// Joins partition names into a short list, such as `t/0, t/1, t/2 and 9 more`.
fn abbreviate(places: &[impl ToString]) -> String {
    let named = places.iter().take(PARTITIONS_NAMED_MAX);
    let names: Vec<String> = named.map(ToString::to_string).collect();

    match places.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Reports replicas that are far behind their leader's commit index. It uses the last index that each replica reports
/// itself, because the leader's record of a follower's progress may be wrong.
fn behind(sight: &ClusterSnapshot) -> Vec<Finding> {
    let all = || {
        sight
            .nodes
            .iter()
            .filter_map(|(node, status)| Some((*node, status.as_ref().ok()?)))
    };

    let mut committed: BTreeMap<u64, u64> = BTreeMap::new();
    for (_, status) in all() {
        for leader in status
            .replicas
            .iter()
            .filter(|replica| replica.role == "leader")
        {
            let known = committed.entry(leader.group).or_default();
            *known = leader.commit_index.max(*known);
        }
    }

    let mut problems = Vec::new();
    // Replicas in these roles report no log indexes.
    let is_open = |replica: &&ReplicaStatus| {
        let is_told = !matches!(replica.role.as_str(), "stuck" | "opening" | "busy");
        // A replica in term 0 has only just started.
        replica.failure.is_empty() && is_told && replica.term > 0
    };

    for (node, status) in all() {
        for replica in status.replicas.iter().filter(is_open) {
            let committed = committed.get(&replica.group).copied().unwrap_or(0);
            let lag = committed.saturating_sub(replica.last_index);
            if lag > LAG_ENTRIES {
                let message = format!(
                    "broker {node} is {lag} log entries behind the leader of {}",
                    group_name(replica)
                );
                problems.push(
                    Finding::new(FindingCode::ReplicaBehind, message)
                        .broker(node)
                        .replica(replica)
                        .count(lag),
                );
            }
        }
    }

    problems
}

/// Warns if all brokers support a higher feature level than the cluster uses.
fn unfinalized_upgrade(sight: &ClusterSnapshot) -> Option<Finding> {
    let levels = Levels::of(sight)?;
    let next = levels.next()?;
    let message = format!(
        "the upgrade is not finalized: the cluster is at feature level {}, but all brokers support level {next}. \
         To enable the newer features, run `raftline cluster upgrade finalize` once you no longer need to roll \
         back",
        levels.now
    );
    Some(Finding::new(FindingCode::UpgradeNotFinalized, message))
}

/// Warns if only some brokers serve Kafka clients. Those clients cannot use a partition while one of the others leads it.
fn missing_kafka_listeners(sight: &ClusterSnapshot) -> Option<Finding> {
    let brokers = &sight.metadata.brokers;
    let without = brokers
        .iter()
        .filter(|broker| broker.kafka_address.is_none());
    let without: Vec<String> = without
        .map(|broker| format!("broker {}", broker.node))
        .collect();

    (!without.is_empty() && without.len() < brokers.len()).then(|| {
        let message = format!(
            "there is no Kafka listener on {}, so Kafka clients cannot use the partitions whose leader is there. \
             Start every broker with --kafka",
            without.join(", ")
        );
        Finding::new(FindingCode::KafkaListenerMissing, message).count(without.len() as u64)
    })
}

/// Warns if leaders are spread unevenly over the responding brokers.
fn uneven_leaders(sight: &ClusterSnapshot) -> Option<Finding> {
    if sight
        .metadata
        .brokers
        .windows(2)
        .any(|pair| pair[0].leader_priority != pair[1].leader_priority)
    {
        // Different priorities mean that the imbalance is intended.
        return None;
    }

    // Ignore brokers that are unfit to lead.
    let is_fit = |status: &&NodeStatus| {
        let condition = status.condition.clone().unwrap_or_default();
        !condition.disk_full && !condition.disk_slow && condition.stuck_shards.is_empty()
    };
    let mut led: BTreeMap<u32, usize> = BTreeMap::new();
    let mut places = BTreeSet::new();

    for (node, status) in sight
        .nodes
        .iter()
        .filter_map(|(node, status)| Some((*node, status.as_ref().ok().filter(is_fit)?)))
    {
        // A partition with one replica has no other possible leader.
        let movable = |replica: &&ReplicaStatus| {
            replica.group != 0 && replica.role == "leader" && replica.voters.len() > 1
        };
        let movable = status.replicas.iter().filter(movable);
        *led.entry(node).or_default() +=
            movable.map(|replica| places.insert(replica.group)).count();
    }

    let total: usize = led.values().sum();
    let most = led.values().max()?;
    let least = led.values().min()?;
    let hint = match partitions(sight).filter(|(_, partition)| partition.pinned).count() {
        0 => "By default, the cluster rebalances leaders once the brokers have been healthy for 30 s. If it \
            does not, check the broker option --preferred-leader-after-ms"
            .to_owned(),
        pinned => format!(
            "Automatic rebalancing skips {pinned} partition(s) whose replicas were assigned by hand. To allow \
             rebalancing of such a partition, run `raftline partition move TOPIC/PARTITION --unpinned`. \
             `raftline partition list --pinned` lists them"
        ),
    };

    if led.len() > 1 && total >= led.len() && *most == total {
        let node = led
            .iter()
            .find(|(_, count)| *count == most)
            .map_or(0, |(node, _)| *node);
        let message = format!(
            "broker {node} leads all {total} replicated partitions, and the other brokers lead none. {hint}"
        );
        return Some(
            Finding::new(FindingCode::UnevenLeaders, message)
                .broker(node)
                .count(total as u64),
        );
    }

    let fair = total / led.len();
    if most - least > (fair / 2).max(2) {
        let counts: Vec<String> = led
            .iter()
            .map(|(node, count)| format!("broker {node} leads {count}"))
            .collect();
        let message = format!(
            "partition leaders are uneven: {}. {hint}",
            counts.join(", ")
        );
        return Some(Finding::new(FindingCode::UnevenLeaders, message));
    }

    None
}

#[cfg(test)]
mod tests;
