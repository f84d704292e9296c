//! Generates a dashboard in Grafana's JSON model. The viewer selects the data source and the job.

use Query::{Max, P99, Rate, Sum};
use serde_json::{Value, json};

/// A panel's query: an aggregation, a metric, and the labels that distinguish its series. A query without labels is
/// shown as a single number.
#[derive(Clone, Copy)]
enum Query {
    Sum(&'static str, &'static str),
    Max(&'static str, &'static str),
    Rate(&'static str, &'static str),
    P99(&'static str, &'static str),
}

/// A panel's title, Grafana unit and query.
type Panel = (&'static str, &'static str, Query);

pub(super) fn document() -> Value {
    let mut panels = Vec::new();
    let mut top = 0;
    for (title, (width, height), row) in ROWS {
        panels.push(
            json!({ "type": "row", "title": title, "gridPos": { "x": 0, "y": top, "w": COLUMNS, "h": 1 } }),
        );

        for (index, shown) in row.iter().enumerate() {
            let x = index * width % COLUMNS;
            let y = top + 1 + index * width / COLUMNS * height;
            panels.push(panel(
                *shown,
                &json!({ "x": x, "y": y, "w": width, "h": height }),
            ));
        }

        top += 1 + (row.len() * width).div_ceil(COLUMNS) * height;
    }

    for (id, panel) in (1..).zip(&mut panels) {
        panel["id"] = json!(id);
    }

    let variables = json!([
        { "name": "source", "type": "datasource", "query": "prometheus" },
        { "name": "job", "type": "query", "datasource": source(), "query": "label_values(raftline_build_info, job)", "refresh": 2 },
    ]);

    json!({
        "uid": "raftline", "title": "Raftline", "schemaVersion": 39, "refresh": "30s", "graphTooltip": 1,
        "time": { "from": "now-1h", "to": "now" }, "templating": { "list": variables }, "panels": panels,
    })
}

fn panel((title, unit, query): Panel, place: &Value) -> Value {
    let (Sum(metric, by) | Max(metric, by) | Rate(metric, by) | P99(metric, by)) = query;
    let rate = |suffix| format!("rate({metric}{suffix}{JOB}[$__rate_interval])");
    let expression = match query {
        Sum(..) => format!("sum by ({by}) ({metric}{JOB})"),
        Max(..) => format!("max by ({by}) ({metric}{JOB})"),
        Rate(..) => format!("sum by ({by}) ({})", rate("")),
        P99(..) => format!(
            "histogram_quantile(0.99, sum by (le, {by}) ({}))",
            rate("_bucket")
        ),
    };

    let legend: Vec<_> = by
        .split_terminator(", ")
        .map(|label| ["{{", label, "}}"].concat())
        .collect();

    json!({
        "type": if by.is_empty() { "stat" } else { "timeseries" }, "title": title, "gridPos": place, "datasource": source(),
        "fieldConfig": { "defaults": { "unit": unit, "min": 0, "color": { "mode": "palette-classic" } } },
        "targets": [{ "refId": "A", "expr": expression, "legendFormat": legend.join(" ") }],
    })
}

fn source() -> Value {
    json!({ "type": "prometheus", "uid": "$source" })
}

const JOB: &str = r#"{job="$job"}"#;

/// The width of Grafana's grid.
const COLUMNS: usize = 24;

/// The dashboard's rows: each has a title, a panel width and height, and its panels.
const ROWS: [(&str, (usize, usize), &[Panel]); 6] = [
    (
        "At a glance",
        (4, 4),
        &[
            ("Brokers ready", "none", Sum("raftline_ready", "")),
            ("Partitions", "none", Max("raftline_partitions", "")),
            (
                "Leaderless partitions",
                "none",
                Max("raftline_partitions_leaderless", ""),
            ),
            (
                "Under-replicated",
                "none",
                Sum("raftline_partitions_under_replicated", ""),
            ),
            (
                "Offline replicas",
                "none",
                Sum("raftline_replicas_closed", ""),
            ),
            (
                "Failed internal checks",
                "none",
                Sum("raftline_alarms_total", ""),
            ),
        ],
    ),
    (
        "Clients",
        (8, 7),
        &[
            (
                "Produced",
                "Bps",
                Rate("raftline_received_bytes_total", "topic"),
            ),
            (
                "Consumed",
                "Bps",
                Rate("raftline_sent_bytes_total", "topic"),
            ),
            (
                "Consumer lag, in records",
                "short",
                Sum("raftline_group_lag_records", "group"),
            ),
            (
                "Requests",
                "reqps",
                Rate("raftline_request_duration_seconds_count", "door, work"),
            ),
            (
                "Rejected produce, fetch and delete requests, by reason",
                "reqps",
                Rate("raftline_partition_refusals_total", "reason"),
            ),
            (
                "Request latency, p99 (includes fetches waiting for records)",
                "s",
                P99("raftline_request_duration_seconds", "work"),
            ),
            (
                "Errors",
                "reqps",
                Rate("raftline_api_errors_total", "door, api"),
            ),
            (
                "Latency from produce to Raft commit, p99",
                "s",
                P99("raftline_topic_commit_latency_seconds", "topic"),
            ),
            (
                "Latency from produce to first consumer fetch, p99",
                "s",
                P99("raftline_topic_end_to_end_latency_seconds", "topic"),
            ),
            ("Connections", "short", Sum("raftline_connections", "door")),
            ("Logins", "ops", Rate("raftline_logins_total", "outcome")),
            (
                "Requests denied by ACLs",
                "reqps",
                Rate("raftline_requests_denied_total", "door"),
            ),
        ],
    ),
    (
        "Replication",
        (6, 7),
        &[
            (
                "Partitions led",
                "short",
                Sum("raftline_partitions_led", "instance"),
            ),
            (
                "Elections",
                "ops",
                Rate("raftline_elections_total", "instance"),
            ),
            (
                "Follower lag behind leaders, in record batches",
                "short",
                Sum("raftline_peer_lag_entries", "peer"),
            ),
            (
                "Broker round trip, p99",
                "s",
                P99("raftline_peer_round_trip_seconds", "peer"),
            ),
        ],
    ),
    (
        "Machines",
        (8, 7),
        &[
            (
                "Disk free",
                "bytes",
                Sum("raftline_disk_free_bytes", "instance"),
            ),
            (
                "Bytes written to partition logs per second",
                "Bps",
                Rate("raftline_log_appended_bytes_total", "instance"),
            ),
            (
                "Fsync time, p99",
                "s",
                P99("raftline_sync_duration_seconds", "instance"),
            ),
            (
                "Topic size, all replicas",
                "bytes",
                Sum("raftline_topic_size_bytes", "topic"),
            ),
            (
                "Bytes read from disk per second",
                "Bps",
                Rate("raftline_page_cache_missed_bytes_total", "instance"),
            ),
            (
                "Memory by purpose",
                "bytes",
                Max("raftline_memory_budget_used_bytes", "budget"),
            ),
            (
                "CPU cores in use",
                "short",
                Rate("process_cpu_seconds_total", "instance"),
            ),
            (
                "Resident memory",
                "bytes",
                Sum("process_resident_memory_bytes", "instance"),
            ),
            (
                "Event loop iteration time, p99",
                "s",
                P99("raftline_shard_turn_duration_seconds", "instance"),
            ),
        ],
    ),
    (
        "Cluster links",
        (6, 7),
        &[
            (
                "Link lag, in time",
                "s",
                Max("raftline_link_lag_seconds", "link"),
            ),
            (
                "Link lag, in records",
                "short",
                Sum("raftline_link_lag_records", "link"),
            ),
            (
                "Copied",
                "Bps",
                Rate("raftline_link_copied_bytes_total", "link"),
            ),
            (
                "Linked partitions by state",
                "short",
                Sum("raftline_link_partitions", "link, state"),
            ),
        ],
    ),
    (
        "Bucket and backups",
        (8, 7),
        &[
            (
                "Upload lag",
                "s",
                Max("raftline_upload_lag_seconds", "instance"),
            ),
            (
                "Age of the last consistent backup",
                "s",
                Max("raftline_backup_age_seconds", "job"),
            ),
            (
                "Records in the bucket",
                "bytes",
                Sum("raftline_remote_bytes", "job"),
            ),
            (
                "Uploaded",
                "Bps",
                Rate("raftline_bucket_uploaded_bytes_total", "instance"),
            ),
            (
                "Downloaded",
                "Bps",
                Rate("raftline_bucket_downloaded_bytes_total", "instance"),
            ),
            (
                "Failed requests to the bucket",
                "reqps",
                Rate("raftline_bucket_errors_total", "operation"),
            ),
        ],
    ),
];
