//! What Prometheus is to tell an operator of, and what to do then.

use serde_json::json;

struct Alert {
    name: &'static str,
    /// PromQL, in which `JOB` stands for what selects the cluster.
    query: &'static str,
    /// For how long it has to be so: a rolling restart is to wake nobody.
    minutes: u32,
    severity: &'static str,
    summary: &'static str,
    remedy: &'static str,
}

/// In YAML, of which JSON's strings are a part.
pub(super) fn rules(job: &str) -> String {
    let rules = ALERTS.iter().map(|Alert { name, query, minutes, severity, summary, remedy }| {
        let query = query.replace("JOB", &format!("job={}", json!(job)));
        let lines = [
            format!("- alert: Raftline{name}"),
            format!("  expr: {}", json!(query)),
            format!("  for: {minutes}m"),
            format!("  labels: {{ severity: {severity}, job: {} }}", json!(job)),
            "  annotations:".to_owned(),
            format!("    summary: {}", json!(summary)),
            format!("    description: {}", json!(remedy)),
        ];
        lines.map(|line| format!("      {line}\n")).concat()
    });
    format!(
        "# Made by `raftline generate alerts`.\ngroups:\n  - name: {}\n    rules:\n{}",
        json!(job),
        rules.collect::<String>()
    )
}

pub(super) fn runbook() -> String {
    let sections = ALERTS.iter().map(|Alert { name, query, minutes, severity, summary, remedy }| {
        let summary = summary.replace("{{ $labels.", "*").replace("{{ $", "*").replace(" }}", "*");
        format!("\n## Raftline{name}\n\n{summary} ({severity}, after {minutes} min)\n\n```text\n{}\n```\n\n{remedy}\n", query.replace("{JOB}", ""))
    });
    format!(
        "# Alerts\n\n<!-- Made by `raftline generate runbook`. -->\n\n`raftline generate alerts` prints these as rules for Prometheus. \
         The procedures are in [operations.md](operations.md).\n{}",
        sections.collect::<String>()
    )
}

/// Something is not served, or may be lost.
const CRITICAL: &str = "critical";
const WARNING: &str = "warning";

const ALERTS: &[Alert] = &[
    Alert {
        name: "ClusterUnseen",
        query: "absent(up{JOB} == 1)",
        minutes: 2,
        severity: CRITICAL,
        summary: "No broker answers Prometheus, so no other alert can tell anything.",
        remedy: "See by `raftline cluster health` whether the cluster is up. If it is, look at the targets of \
            the job: each broker needs `--http`, and with ACLs Prometheus needs `describe` on the cluster.",
    },
    Alert {
        name: "BrokerDown",
        query: "up{JOB} == 0",
        minutes: 2,
        severity: WARNING,
        summary: "{{ $labels.instance }} does not answer.",
        remedy: "Its log says why it ended; start it again. Stop no other broker meanwhile. If its disk is lost: \
            `raftline cluster replace NODE`.",
    },
    Alert {
        name: "BrokerUnheard",
        query: "raftline_peer_up{JOB} == 0",
        minutes: 2,
        severity: WARNING,
        summary: "{{ $labels.instance }} does not hear broker {{ $labels.peer }}.",
        remedy: "If that broker runs, `raftline cluster health` has the last error of the connection: look at \
            the network between the two, and at their certificates.",
    },
    Alert {
        name: "CoordinatorLeaderless",
        query: "sum by (job) (raftline_coordinator_leader{JOB}) == 0",
        minutes: 1,
        severity: CRITICAL,
        summary: "No broker that answers leads the coordinator group: topics, users and ACLs cannot be changed.",
        remedy: "Bring a majority of the voters back. Only if they are gone for good: `raftline cluster recover \
            --dry-run`.",
    },
    Alert {
        name: "PartitionsLeaderless",
        query: "min by (job) (raftline_partitions_leaderless{JOB}) > 0",
        minutes: 1,
        severity: CRITICAL,
        summary: "{{ $value }} partitions can be neither written nor read.",
        remedy: "`raftline cluster health` names them, and the brokers of which a majority has to be up. Only if \
            those are gone for good: `raftline partition recover --all --dry-run`.",
    },
    Alert {
        name: "PartitionsUnderReplicated",
        query: "sum by (job) (raftline_partitions_under_replicated{JOB}) > 0",
        minutes: 5,
        severity: WARNING,
        summary: "{{ $value }} partitions have a replica that is not in sync.",
        remedy: "`raftline cluster health` names the broker, and how much it has to catch up. Stop no other \
            broker until it has.",
    },
    Alert {
        name: "ReplicasClosed",
        query: "raftline_replicas_closed{JOB} > 0",
        minutes: 5,
        severity: CRITICAL,
        summary: "{{ $labels.instance }} has closed {{ $value }} replicas, because their storage failed.",
        remedy: "Damage is repaired from other replicas where there are any. `raftline cluster health` says what \
            is wrong with these, and what to do. Look at the disk.",
    },
    Alert {
        name: "DiskFilling",
        query: "raftline_disk_free_bytes{JOB} < raftline_disk_reserve_bytes{JOB} + 0.1 * \
            raftline_disk_size_bytes{JOB}",
        minutes: 10,
        severity: WARNING,
        summary: "{{ $labels.instance }} has less than a tenth of its disk left for records.",
        remedy: "Lower `retention.bytes` or `retention.ms` of large topics by `raftline topic alter`, enlarge \
            the disk, or add a broker.",
    },
    Alert {
        name: "DiskFull",
        query: "raftline_disk_free_bytes{JOB} < raftline_disk_reserve_bytes{JOB}",
        minutes: 1,
        severity: CRITICAL,
        summary: "{{ $labels.instance }} is below its reserve, and takes no records.",
        remedy: "Delete a topic, lower its retention, or enlarge the disk; the broker goes on by itself. Never \
            delete files in the data directory.",
    },
    Alert {
        name: "DiskSlow",
        query: "rate(raftline_sync_duration_seconds_sum{JOB}[5m]) / \
            rate(raftline_sync_duration_seconds_count{JOB}[5m]) > 0.25",
        minutes: 10,
        severity: WARNING,
        summary: "A sync takes {{ $labels.instance }} over 250 ms on average.",
        remedy: "Look for what else uses the disk, and whether it fails. `raftline cluster priority NODE 0` has \
            others lead meanwhile.",
    },
    Alert {
        name: "ConnectionsRefused",
        query: "increase(raftline_connections_refused_total{JOB}[5m]) > 0",
        minutes: 10,
        severity: WARNING,
        summary: "{{ $labels.instance }} has no place for more connections of {{ $labels.door }}.",
        remedy: "Find the client that leaves connections open, and bound it by `--max-connections-per-address`. \
            If the limit of descriptors is below 16384, raise it.",
    },
    Alert {
        name: "CertificateExpiring",
        query: "raftline_certificate_expiry_timestamp_seconds{JOB} - time() < 14 * 86400",
        minutes: 10,
        severity: WARNING,
        summary: "The {{ $labels.file }} certificate of {{ $labels.instance }} expires within 14 days.",
        remedy: "Replace the file: it is read again within 2 s. `raftline cluster health` warns if the new one \
            cannot be used.",
    },
    Alert {
        name: "ClockDoubted",
        query: "raftline_clock_doubted{JOB} == 1",
        minutes: 10,
        severity: WARNING,
        summary: "{{ $labels.instance }} doubts its wall clock, and lets no record go by age.",
        remedy: "Set the clock right. With fewer than three brokers, confirm it by `raftline cluster trust-clock \
            NODE`.",
    },
    Alert {
        name: "GroupAbandoned",
        query: "raftline_group_members{JOB} == 0 and delta(raftline_group_lag_records{JOB}[10m]) > 0",
        minutes: 15,
        severity: WARNING,
        summary: "Group {{ $labels.group }} has no members, and its lag grows.",
        remedy: "Start its consumers before retention takes what they have not read. If nobody needs it any \
            more: `raftline group delete GROUP`.",
    },
    Alert {
        name: "AuditStalled",
        query: "raftline_audit_events_waiting{JOB} > 0",
        minutes: 5,
        severity: WARNING,
        summary: "{{ $labels.instance }} cannot write to the audit log.",
        remedy: "Give `__audit` a leader again: see `raftline cluster health`. Keep this broker's log, which \
            alone has the events if it is stopped now.",
    },
    Alert {
        name: "Alarm",
        query: "increase(raftline_alarms_total{JOB}[1h]) > 0",
        minutes: 0,
        severity: CRITICAL,
        summary: "{{ $labels.instance }} has seen what cannot be unless there is a bug, or a peer or disk lies.",
        remedy: "Keep its log and a copy of its data directory, run `raftline log verify DIR` and `raftline log \
            diff DIR DIR`, and report it.",
    },
];
