//! NodeStatus, which describes this broker and its replicas, and leadership transfers.

use crate::OperationError;
use crate::api_errors::{self as errors, PartitionName, find_group};
use crate::health::{Health, MachineProblem, TROUBLE_KEPT};
use crate::limits;
use crate::table::Call;
use raftline_collections::CollectOrdered;
use raftline_proto::api::OpenTransaction;
use raftline_proto::api::{
    AdminReply, AlarmStatus, BucketWarning, Condition, Dropped, Error, ErrorCode, FollowerStatus,
    NodeHealth, NodeStatusReply, NodeStatusRequest, PeerStatus, ReplicaStatus, Spent,
    TransferRequest,
};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::ids::{Offset, ProducerId};
use raftline_proto::time::Monotonic;
use raftline_raft::types::Role;
use raftline_services::broker::Broker;
use raftline_services::host;
use raftline_services::leadership::TransferFailure;
use raftline_services::replicas::{ReplicaReport, WaitingLog};
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::FEATURE_LEVEL_MAX;
use raftline_shard::types;
use raftline_shard::types::ReplicaDescription;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The topic and partition of Raft groups. The metadata group has an empty topic name.
type GroupNames<'a> = BTreeMap<GroupId, (&'a str, u32)>;

/// The most replicas that [`Health::quick_status`] describes.
const FAILED_REPLICAS_MAX: usize = 100;

/// Describes this broker and its replicas of the requested Raft groups, or all its replicas if the request names no
/// group.
pub(crate) async fn node_status(
    Call { admin, broker, .. }: Call<'_>,
    request: NodeStatusRequest,
) -> Result<NodeStatusReply, OperationError> {
    let image = broker.view.image();
    let names = names(&image, broker.identity.node());
    let mut groups: Vec<GroupId> = if request.groups.is_empty() {
        names.keys().copied().collect()
    } else {
        request
            .groups
            .into_iter()
            .map(GroupId)
            .filter(|group| names.contains_key(group))
            .collect()
    };

    if groups.len() > limits::STATUS_GROUPS_MAX {
        limit_groups(&mut groups, &admin.health.unserved_groups());
    }
    let reports = broker.replicas.reports_with_sizes(&groups).await;

    let not_safe_to_stop = match request.without_safe_to_stop {
        true => vec![
            "not checked, because the request set without_safe_to_stop. Unset it to learn whether the \
             broker is safe to stop"
                .to_owned(),
        ],
        false => admin.health.not_safe_to_stop().await,
    };

    let replicas = groups.into_iter().zip(reports).collect();
    Ok(status(&admin.health, &names, replicas, not_safe_to_stop))
}

impl Health {
    /// Describes this broker without waiting for a shard or a peer. The status lists only replicas that have failed or
    /// serve no requests, and does not say whether the broker is safe to stop.
    pub fn quick_status(&self) -> NodeStatusReply {
        let view = &self.broker.view;
        let groups = self.unserved_groups();

        // Naming the groups visits every partition, which a healthy broker avoids.
        let image = view.image();
        let mut group_names = GroupNames::new();
        if !groups.is_empty() || view.alarms().count > 0 {
            group_names = names(&image, self.broker.identity.node());
        }

        // The shards are not asked, so each replica is described like one whose shard is busy.
        let groups = groups.into_iter().take(FAILED_REPLICAS_MAX);
        let replicas = groups.map(|group| (group, (ReplicaReport::Busy, None)));
        status(self, &group_names, replicas.collect(), Vec::new())
    }

    /// Returns the groups whose replicas on this broker have failed, or serve no requests.
    fn unserved_groups(&self) -> BTreeSet<GroupId> {
        let mut groups: BTreeSet<GroupId> = self.broker.view.closed().into_iter().collect_set();
        groups.extend(self.machine_problems().into_keys());
        groups.extend(self.loading_machines().into_keys());
        groups
    }
}

/// Keeps as many groups as one status has, with the `unserved` ones first, so that no failure is cut off.
fn limit_groups(groups: &mut Vec<GroupId>, unserved: &BTreeSet<GroupId>) {
    let (mut kept, others): (Vec<GroupId>, Vec<GroupId>) = groups
        .iter()
        .copied()
        .partition(|group| unserved.contains(group));
    kept.extend(others);
    kept.truncate(limits::STATUS_GROUPS_MAX);

    *groups = kept;
}

/// Builds this broker's status. Each of `reports` has a replica's state and the size of its log.
fn status(
    health: &Health,
    names: &GroupNames<'_>,
    reports: Vec<(GroupId, (ReplicaReport, Option<u64>))>,
    not_safe_to_stop: Vec<String>,
) -> NodeStatusReply {
    let broker = &*health.broker;
    let own = broker.identity.node();
    let mut problems = health.machine_problems();
    let mut loading = health.loading_machines();

    let mut replicas = Vec::new();
    for (group, (report, log_bytes)) in reports {
        let Some(name) = names.get(&group) else {
            continue;
        };

        let mut status = replica(broker, group, *name, report);
        status.log_bytes = log_bytes;
        match problems.remove(&group) {
            Some(MachineProblem::CannotLoad(why)) => status.load_failure = why,
            Some(MachineProblem::Stalled(time)) => {
                status.stalled_ms = time.as_millis().try_into().ok()
            }
            None => status.load_failure = loading.remove(&group).unwrap_or_default(),
        }
        replicas.push(status);
    }

    let alive = broker.view.alive();
    let peers = broker
        .peers
        .states()
        .into_iter()
        .map(|(node, (address, state))| PeerStatus {
            node: node.0,
            address,
            connected: state.connected,
            alive: alive.contains(&node),
            last_error: state.last_error,
            condition: Some(condition(&broker.view.condition(node))),
        });

    let now = broker.clock.monotonic();
    let alarms = broker.view.alarms();
    let (descriptors_open, descriptors_max) = host::descriptors();
    let slow_sync = broker.view.slow_sync(now, TROUBLE_KEPT).unwrap_or_default();
    let disk = host::disk(broker.identity.directory());

    NodeStatusReply {
        node: own.0,
        incarnation: broker.identity.incarnation().to_string(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        uptime_ms: now.0 / 1000,
        files_free: disk.files_free,
        files_max: disk.files_max,
        disk_free_bytes: disk.free_bytes,
        disk_reserve_bytes: broker.reserve_bytes,
        replicas,
        peers: peers.collect(),
        condition: Some(condition(&broker.view.condition(own))),
        alarm_count: alarms.count,
        alarms: alarms
            .last
            .into_iter()
            .map(|(group, text)| alarm(names, group, text))
            .collect(),
        descriptors_open,
        descriptors_max,
        slow_sync_ms: u64::try_from(slow_sync.as_millis()).unwrap_or(u64::MAX),
        descriptors_short: broker.view.was_short_of_descriptors(now, TROUBLE_KEPT),
        feature_level: broker.view.image().feature_level,
        feature_level_max: FEATURE_LEVEL_MAX,
        dropped: Some(Dropped {
            to_unknown_groups: broker.view.drops.to_unknown_groups(),
            to_closed_groups: broker.view.drops.to_closed_groups(),
            to_busy_peers: broker.peers.dropped(),
            damaged: broker.view.drops.damaged(),
        }),
        health: Some(NodeHealth {
            not_live: health.not_live(),
            not_ready: health.not_ready(),
            warnings: health.warnings(),
            link_warnings: health.link_warnings(),
            bucket_warnings: bucket_warnings(broker),
            balancer_warnings: health.balancer_warnings(),
            not_safe_to_stop,
        }),
        spent: Some(Spent {
            boot: broker.peers.boot().0,
            cpu_us: host::cpu_time().as_micros().try_into().unwrap_or(u64::MAX),
            sync_rounds: broker.view.counts.syncs.snapshot().count,
            synced_files: broker.view.counts.synced_files.get(),
            appended_bytes: broker.view.counts.appended_bytes.get(),
        }),
        connections_refused: health.has_refused_connections(),
    }
}

fn bucket_warnings(broker: &Broker) -> Vec<BucketWarning> {
    let warnings = broker.tiering.warnings();
    warnings
        .into_iter()
        .map(|warning| BucketWarning {
            kind: warning.kind.to_owned(),
            message: warning.message,
            partitions: warning.partitions,
        })
        .collect()
}

fn condition(condition: &types::Condition) -> Condition {
    let types::Condition {
        stuck,
        full,
        slow,
        clock_off,
        ..
    } = condition;

    Condition {
        stuck_shards: stuck.clone(),
        disk_full: *full,
        disk_slow: *slow,
        clock_off: *clock_off,
    }
}

fn alarm(names: &GroupNames<'_>, group: GroupId, text: String) -> AlarmStatus {
    let (topic, partition) = names.get(&group).copied().unwrap_or_default();
    AlarmStatus {
        group: group.0,
        topic: topic.to_owned(),
        partition,
        text,
    }
}

/// Names every Raft group that has a replica on broker `own`.
fn names(image: &MetadataImage, own: NodeId) -> GroupNames<'_> {
    let mut names = BTreeMap::new();
    names.insert(GroupId::METADATA, ("", 0));
    for topic in image.topics.iter() {
        for (partition, index) in topic.partitions.iter().zip(0..) {
            if partition.replicas.contains(&own) {
                names.insert(partition.group, (topic.name.as_str(), index));
            }
        }
    }
    names
}

fn replica(
    broker: &Broker,
    group: GroupId,
    (topic, partition): (&str, u32),
    report: ReplicaReport,
) -> ReplicaStatus {
    let mut status = match report {
        ReplicaReport::Open(description) => describe(*description, broker.clock.monotonic()),
        ReplicaReport::Opening => status_without_details(group, "opening"),
        ReplicaReport::Stuck => status_without_details(group, "stuck"),
        ReplicaReport::Busy => status_without_details(group, "busy"),
    };
    if let Some(failure) = broker.view.failure(group) {
        status.failure = failure;
    }

    if let Some(Some(WaitingLog { last, offsets })) = broker.view.waiting_logs.read().get(&group) {
        "voteless".clone_into(&mut status.role);
        status.term = last.term.0;
        status.last_term = last.term.0;
        status.last_index = last.index.0;
        status.start_offset = offsets.start.0;
        status.high_watermark = offsets.start.0;
        status.end_offset = offsets.end.0;
    }

    if let Some((since, last_leader)) = broker.view.counts.leaderless.lock().get(&group) {
        status.leaderless_ms = broker
            .clock
            .monotonic()
            .since(*since)
            .as_millis()
            .try_into()
            .ok();
        status.last_leader_node = last_leader.map(NodeId::get);
    }

    topic.clone_into(&mut status.topic);
    status.partition = partition;
    status
}

/// Returns a status with only the Raft group and a `role` text, for a replica that is still starting, stuck or too busy
/// to report its details.
fn status_without_details(group: GroupId, role: &str) -> ReplicaStatus {
    ReplicaStatus {
        group: group.0,
        role: role.to_owned(),
        ..ReplicaStatus::default()
    }
}

fn describe(description: ReplicaDescription, now: Monotonic) -> ReplicaStatus {
    let role = match description.role {
        Role::Follower if description.is_joining => "joining",
        Role::Follower => "follower",
        Role::PreCandidate => "pre-candidate",
        Role::Candidate => "candidate",
        Role::Leader => "leader",
    };

    let followers = description.followers.iter().map(|follower| FollowerStatus {
        node: follower.node.0,
        matched_index: follower.matched.0,
        alive: follower.alive,
        bytes_behind: follower.bytes_behind,
        bytes_per_second: follower.bytes_per_second,
    });

    ReplicaStatus {
        group: description.group.0,
        topic: String::new(),
        partition: 0,
        role: role.to_owned(),
        term: description.term.0,
        leader_node: description.leader.map(|node| node.0),
        voters: description
            .membership
            .voters
            .iter()
            .map(|node| node.0)
            .collect(),
        voters_before: description
            .voters_before
            .iter()
            .map(|node| node.0)
            .collect(),
        learners: description
            .membership
            .learners
            .iter()
            .map(|node| node.0)
            .collect(),
        last_index: description.last.index.0,
        last_term: description.last.term.0,
        commit_index: description.commit.0,
        durable_index: description.durable.0,
        start_offset: description.start_offset.0,
        high_watermark: description.high_watermark.0,
        end_offset: description.end_offset.0,
        last_stable_offset: Some(description.last_stable_offset().0),
        oldest_transaction: description
            .oldest_transaction
            .map(|open| open_transaction(open.producer, open.start.offset, now.since(open.since))),
        followers: followers.collect(),
        failure: description.failure.unwrap_or_default(),
        ..ReplicaStatus::default()
    }
}

/// Describes an open transaction.
pub fn open_transaction(producer: ProducerId, first: Offset, age: Duration) -> OpenTransaction {
    let age_ms = age.as_millis().try_into().unwrap_or(u64::MAX);
    OpenTransaction {
        producer_id: producer.0,
        first_offset: first.0,
        age_ms,
    }
}

/// Starts transferring a partition's leadership. Any broker with a replica of the partition can serve this.
pub(crate) async fn transfer(
    Call { broker, .. }: Call<'_>,
    request: TransferRequest,
) -> AdminReply {
    AdminReply {
        error: try_transfer(broker, request).await.err(),
    }
}

async fn try_transfer(broker: &Broker, request: TransferRequest) -> Result<(), Error> {
    let place = PartitionName {
        topic: &request.topic,
        partition: request.partition,
    };
    let group = find_group(broker, place)?;
    let to = request.to_node.map(NodeId);
    let invalid = |text| errors::error(ErrorCode::InvalidRequest, text);
    let wanted = to.map_or_else(String::new, |node| node.to_string());

    broker.leadership.transfer_leadership(group, to).await.map(drop).map_err(|why| match why {
        TransferFailure::NoReplica(replicas) => {
            let replicas: Vec<String> = replicas.iter().map(NodeId::to_string).collect();
            invalid(format!(
                "broker {wanted} has no replica of {place}: choose one of the brokers {}",
                replicas.join(", ")
            ))
        }
        TransferFailure::Closed(why) => {
            let why = why.map_or_else(String::new, |why| format!(". Cause: {why}"));
            invalid(format!(
                "broker {wanted} cannot lead {place}, because its replica is offline after a storage \
                 error. See `raftline cluster health`{why}"
            ))
        }
        TransferFailure::AlreadyLeader(node) => invalid(format!("broker {node} leads {place} already")),
        TransferFailure::NoCandidate if to.is_some() => {
            let why = to.map_or("", |node| why_cannot_lead(broker, group, node));
            invalid(format!("the leadership of {place} was not transferred, because broker {wanted} {why}"))
        }
        TransferFailure::NoCandidate => invalid(format!(
            "the leadership of {place} was not transferred: no other replica that could lead is up"
        )),
        TransferFailure::NotLeader(leader) => errors::not_leader(place, leader),
        TransferFailure::Busy => errors::busy(),
    })
}

/// Explains why a partition's leader did not accept `node` as its successor, as far as this broker can tell.
fn why_cannot_lead(broker: &Broker, group: GroupId, node: NodeId) -> &'static str {
    let image = broker.view.image();
    let mut partitions = image.topics.iter().flat_map(|topic| &topic.partitions);
    if partitions.any(|partition| partition.group == group && partition.witnesses().contains(&node))
    {
        "is a witness (a replica that stores no records). Choose another broker"
    } else if broker.liveness.snapshot().is_up(node) {
        "is not in sync with the leader. Try again when `raftline partition describe` shows it has caught up"
    } else {
        "is down. Start it, or choose another broker"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_replica_beyond_the_limit_is_described() {
        let failed = GroupId(limits::STATUS_GROUPS_MAX as u64);
        let mut groups: Vec<GroupId> = (0..=failed.0).map(GroupId).collect();

        limit_groups(&mut groups, &BTreeSet::from([failed]));
        assert_eq!(
            (groups[0], groups.len()),
            (failed, limits::STATUS_GROUPS_MAX)
        );
    }
}
