//! The findings that follow from one broker's status alone.

use super::finding::{Finding, FindingCode, Findings, Severity};
use super::wording::{self, abbreviate, printable};
use raftline_proto::api::{NodeStatusReply, ReplicaStatus};

/// The advice for a broker on which a thread hangs.
pub const STALL_ADVICE: &str = "Check that broker's disk, for example with `dmesg` and `iostat -x`. If the disk \
    works, restart the broker";

/// The number of free inodes below which the health check may report a disk as running out of them. Each partition
/// needs at least two files.
const FREE_INODES_MIN: u64 = 1000;

/// Checks one broker and its replicas. Whether it is live, ready and safe to stop is in the status itself. A single
/// slow fsync is left to the cluster's check.
pub fn of_broker(status: &NodeStatusReply) -> Findings {
    let mut found = check(status, "");
    found.warnings.retain(|it| it.code != FindingCode::DiskSlow);
    found
}

/// Checks one broker, and puts `prefix` before the warnings that the broker has worded itself.
pub(super) fn check(status: &NodeStatusReply, prefix: &str) -> Findings {
    let node = status.node;
    let mut found = Findings::default();

    for warning in status.health.iter().flat_map(|health| &health.warnings) {
        let message = format!("{prefix}{warning}");
        found.add([Finding::warning(FindingCode::BrokerWarning, message)]);
    }

    found.add(disk_space(status));
    found.add(inodes(status));
    found.add(stalled_shards(status));
    found.add(clock(status));
    found.add(slow_sync(status));
    found.add(descriptors(status));
    found.add(connections(status));
    found.add(alarms(status));
    found.add(status.replicas.iter().filter_map(|it| closed(node, it)));
    found.add(joining(status));
    found.add(status.replicas.iter().filter_map(|it| unserved(node, it)));
    found.add(of_links(status));
    found.add(of_bucket(status));

    for finding in found.problems.iter_mut().chain(&mut found.warnings) {
        finding.subject.broker = Some(node);
    }
    found
}

/// Warns of the problems that the controller's balancer cannot solve. They concern the cluster, not that broker.
pub fn of_balancer(status: &NodeStatusReply) -> Vec<Finding> {
    let mut findings = Vec::new();
    for warning in status.health.iter().flat_map(|it| &it.balancer_warnings) {
        let code = match warning.kind.as_str() {
            "paused" => FindingCode::BalancerPaused,
            "stuck_replicas" => FindingCode::ReplicaStuck,
            "full_disk" => FindingCode::DiskUsageHigh,
            "full_memory" => FindingCode::TableMemoryHigh,
            _ => FindingCode::BrokerWarning,
        };

        let finding = Finding::warning(code, printable(&warning.message))
            .hint("See `raftline cluster balancer`");
        findings.push(finding.count(warning.partitions));
    }

    findings
}

/// Reports a replica whose log works, but whose coordinator or table serves no requests.
pub fn unserved(node: u32, replica: &ReplicaStatus) -> Option<Finding> {
    let finding = if replica.load_failure.is_empty() {
        let seconds = replica.stalled_ms? / 1000;
        let message = format!(
            "broker {node} has been busy with one step of {} for {seconds} s, so requests to it wait",
            name(replica)
        );
        Finding::problem(FindingCode::StateStalled, message)
            .step("If this persists, restart the broker")
    } else {
        let message = format!(
            "broker {node} cannot serve {}, because {}",
            name(replica),
            replica.load_failure
        );
        Finding::problem(FindingCode::StateNotLoaded, message)
    };

    Some(finding.broker(node).replica(replica))
}

pub(super) fn name(replica: &ReplicaStatus) -> String {
    wording::group_name(replica.group, &replica.topic, replica.partition)
}

fn disk_space(status: &NodeStatusReply) -> Option<Finding> {
    const ADVICE: &str = "Delete topics, lower their retention.bytes, or free disk space";

    let free = status.disk_free_bytes;
    let reserve = status.disk_reserve_bytes;
    if free >= reserve.saturating_add(reserve / 2) {
        return None;
    }

    let left = format!(
        "broker {} has {} of disk left",
        status.node,
        wording::bytes(free)
    );
    let limit = wording::bytes(reserve);
    if free >= reserve {
        let message =
            format!("{left}: it will reject produce requests once less than {limit} is free");
        return Some(Finding::problem(FindingCode::DiskLow, message).hint(ADVICE));
    }

    let message = format!(
        "{left}, less than its reserve of {limit}, so it rejects produce requests. Below half the reserve, it \
         also stops replicating"
    );
    Some(Finding::problem(FindingCode::DiskFull, message).step(ADVICE))
}

fn inodes(status: &NodeStatusReply) -> Option<Finding> {
    let free = status.files_free;
    let max = status.files_max;

    (free < FREE_INODES_MIN && free * 10 < max).then(|| {
        let node = status.node;
        let message = format!("broker {node}: its disk has only {free} of {max} inodes free");
        Finding::problem(FindingCode::InodesLow, message)
            .step("Delete topics or other files on that disk")
    })
}

fn stalled_shards(status: &NodeStatusReply) -> Option<Finding> {
    let shards = status.condition.as_ref()?.stuck_shards.as_slice();
    let what = match shards {
        [] => return None,
        [shard] => {
            format!("a partition thread hangs (shard {shard} is stalled), so its partitions")
        }
        _ => format!(
            "partition threads hang (shards {} are stalled), so their partitions",
            wording::nodes(shards)
        ),
    };

    let message = format!(
        "broker {}: {what} make no progress on this broker",
        status.node
    );
    let finding = Finding::problem(FindingCode::ShardStalled, message).step(STALL_ADVICE);
    Some(finding.count(shards.len() as u64))
}

fn clock(status: &NodeStatusReply) -> Option<Finding> {
    let node = status.node;
    status.condition.as_ref()?.clock_off.then(|| {
        let message = format!(
            "broker {node}: its wall clock jumped or differs from the other brokers', so time-based retention is \
             paused"
        );
        Finding::problem(FindingCode::ClockSkew, message).step(&format!(
            "Check the machine's time, and correct it if it is wrong. Then run `raftline cluster trust-clock {node}`"
        ))
    })
}

/// Warns of a recent slow fsync. It becomes a problem once the broker has found its disk slow for several seconds.
fn slow_sync(status: &NodeStatusReply) -> Option<Finding> {
    if status.slow_sync_ms == 0 {
        return None;
    }

    let message = format!(
        "broker {}: its disk is slow. An fsync in the last minute took {} s",
        status.node,
        status.slow_sync_ms / 1000
    );
    let mut finding = Finding::warning(FindingCode::DiskSlow, message);
    if status.condition.as_ref().is_some_and(|it| it.disk_slow) {
        finding.severity = Severity::Problem;
    }

    Some(finding.step("Check the disk for other load or a hardware fault"))
}

fn descriptors(status: &NodeStatusReply) -> Option<Finding> {
    const ADVICE: &str = "Raise the limit (ulimit -n) and restart the broker";

    let node = status.node;
    let open = status.descriptors_open;
    let max = status.descriptors_max;
    if status.descriptors_short {
        let message = format!(
            "broker {node}: partitions had to wait for a free file descriptor in the last minute (limit {max})"
        );
        return Some(Finding::problem(FindingCode::FileDescriptorsExhausted, message).step(ADVICE));
    }

    // A limit of zero is unknown or infinite.
    (max > 0 && open.saturating_mul(10) > max.saturating_mul(9)).then(|| {
        let message = format!(
            "broker {node} has {open} of {max} file descriptors open: raise its limit (ulimit -n) and restart it"
        );
        Finding::problem(FindingCode::FileDescriptorsLow, message).hint(ADVICE)
    })
}

fn connections(status: &NodeStatusReply) -> Option<Finding> {
    status.connections_refused.then(|| {
        let message = format!(
            "broker {} rejected connections in the last minute because it reached its connection limit",
            status.node
        );
        Finding::problem(FindingCode::ConnectionLimit, message).step(
            "Close idle clients, or raise the broker option --max-connections. If the broker's `ulimit -n` is \
             below 16384, raise that too",
        )
    })
}

fn alarms(status: &NodeStatusReply) -> Option<Finding> {
    let raised = match status.alarm_count {
        0 => return None,
        1 => "an alarm (a failed internal consistency check)".to_owned(),
        count => format!("{count} alarms (failed internal consistency checks)"),
    };

    // An alarm's text includes its own advice.
    let advice = match status.alarms.last() {
        Some(alarm) => {
            let place = wording::group_name(alarm.group, &alarm.topic, alarm.partition);
            format!("The latest alarm, in {place}, says: {}", alarm.text)
        }
        None => {
            "This indicates a bug or corrupt data. Please report it with `raftline debug bundle`"
                .to_owned()
        }
    };

    let message = format!(
        "broker {} has raised {raised} since it started",
        status.node
    );
    let finding = Finding::problem(FindingCode::Alarm, message).step(&advice);
    Some(finding.count(status.alarm_count))
}

/// Reports a replica that is offline after a storage error, or still starting. A replica whose thread hangs is left to
/// [`stalled_shards`].
fn closed(node: u32, replica: &ReplicaStatus) -> Option<Finding> {
    let finding = match (replica.failure.as_str(), replica.role.as_str()) {
        ("", "opening" | "voteless") => {
            let message = format!(
                "broker {node} has not loaded its replica of {} yet",
                name(replica)
            );
            Finding::problem(FindingCode::ReplicaLoading, message)
                .step("Wait, and check the broker's log if this persists")
        }
        ("", _) => return None,
        (failure, _) => {
            let message = format!(
                "broker {node} took its replica of {} offline: {failure}",
                name(replica)
            );
            let finding = Finding::problem(FindingCode::ReplicaOffline, message);

            // The broker's own messages include a next step, but the operating system's do not.
            if failure.contains("(os error ") && failure.ends_with(')') {
                finding.step(
                    "Fix that storage problem. If the replica stays offline, restart the broker",
                )
            } else {
                finding
            }
        }
    };

    Some(finding.replica(replica))
}

/// Reports replicas that may not vote in their Raft group until they have caught up with a leader. They do not count
/// toward a majority, even if they hold all the data.
fn joining(status: &NodeStatusReply) -> Option<Finding> {
    let replicas = status.replicas.iter().filter(|it| it.role == "joining");
    let places: Vec<String> = replicas.map(name).collect();

    (!places.is_empty()).then(|| {
        let message = format!(
            "broker {} cannot vote in leader elections for {} until it has caught up with a leader, because \
             those replicas are new or rebuilt",
            status.node,
            abbreviate(&places)
        );
        Finding::problem(FindingCode::ReplicaJoining, message)
            .step("They catch up automatically")
            .count(places.len() as u64)
    })
}

/// Reports a broker's stopped, failing and lagging links. They are warnings, because the cause is usually in another
/// cluster, and must not block a rolling restart that waits for this cluster's health.
fn of_links(status: &NodeStatusReply) -> Vec<Finding> {
    let mut findings = Vec::new();
    for warning in status.health.iter().flat_map(|it| &it.link_warnings) {
        let code = match warning.kind.as_str() {
            "stopped" => FindingCode::LinkStopped,
            "failing" => FindingCode::LinkFailing,
            "lagging" => FindingCode::LinkLagging,
            _ => FindingCode::BrokerWarning,
        };

        let mut finding = Finding::warning(code, printable(&warning.message))
            .hint(&format!("See `raftline link describe {}`", warning.link));
        finding.subject.link = Some(warning.link.clone());
        findings.push(finding.count(warning.partitions));
    }

    findings
}

/// Reports a broker's problems with the bucket and with backups. Like those of links, they must not block a restart.
fn of_bucket(status: &NodeStatusReply) -> Vec<Finding> {
    let mut findings = Vec::new();
    for warning in status.health.iter().flat_map(|it| &it.bucket_warnings) {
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

        let message = format!("broker {}: {}", status.node, printable(&warning.message));
        let finding = Finding::warning(code, message).hint("See `raftline bucket status`");
        findings.push(finding.count(warning.partitions));
    }

    findings
}
