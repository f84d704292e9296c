//! The list of all metrics. The names of counters get the suffix `_total` on output.

/// The declaration of one metric.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MetricKey {
    pub(crate) name: &'static str,
    pub(crate) kind: MetricKind,
    /// The names of its labels.
    pub(crate) labels: &'static [&'static str],
    /// The description in the scrape and in the docs.
    pub(crate) help: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetricKind {
    /// A value that only grows, starting at 0 with the process.
    Counter,
    Gauge,
    Histogram,
}

use MetricKind::{Counter, Gauge, Histogram};

const fn key(
    name: &'static str,
    kind: MetricKind,
    labels: &'static [&'static str],
    help: &'static str,
) -> MetricKey {
    MetricKey { name, kind, labels, help }
}

/// All metrics, in output order.
pub(crate) const METRICS: [MetricKey; 86] = [
    key("raftline_build_info", Gauge, &["version"], "Always 1. The label holds the broker's version."),
    key(
        "raftline_brokers",
        Gauge,
        &["state"],
        "Brokers that this broker considers up or down, based on heartbeats.",
    ),
    key(
        "raftline_coordinator_leader",
        Gauge,
        &[],
        "1 on the controller, else 0. The sum over a healthy cluster is 1.",
    ),
    key("raftline_ready", Gauge, &[], "1 if /health/ready reports that the broker is ready, else 0."),
    key(
        "raftline_certificate_expiry_timestamp_seconds",
        Gauge,
        &["file"],
        "Expiry time of the first certificate to expire in each file (server, peer, ca, client-ca), in seconds \
         since 1970.",
    ),
    key(
        "raftline_logins",
        Counter,
        &["outcome"],
        "Successful and failed authentications, including TLS handshakes.",
    ),
    key(
        "raftline_passwords_hashed",
        Counter,
        &[],
        "Password hashes (PBKDF2) computed for PLAIN and HTTP Basic logins. A password that was already verified \
         is not hashed again.",
    ),
    key("raftline_quota_throttled_seconds", Counter, &[], "Time for which quotas throttled clients."),
    key(
        "raftline_quota_request_seconds",
        Counter,
        &[],
        "Request time counted against request_percentage quotas.",
    ),
    key(
        "raftline_quota_connections_closed",
        Counter,
        &[],
        "Connections that the broker closed because they exceeded a limit on the number or rate of connections.",
    ),
    key("raftline_audit_events_waiting", Gauge, &[], "Events waiting to be written to the audit topic."),
    key(
        "raftline_audit_events_dropped",
        Counter,
        &[],
        "Audit events written only to the broker's log because the queue was full.",
    ),
    key(
        "raftline_feature_level",
        Gauge,
        &[],
        "The cluster's feature level, which determines the data formats it may write.",
    ),
    key("raftline_topics", Gauge, &[], "Topics of the cluster."),
    key("raftline_partitions", Gauge, &[], "Partitions of the cluster."),
    key("raftline_partitions_leaderless", Gauge, &[], "Partitions with no leader known to this broker."),
    key("raftline_partitions_led", Gauge, &[], "Partitions that this broker leads."),
    key(
        "raftline_partitions_under_replicated",
        Gauge,
        &[],
        "Partitions that this broker leads and that have a replica which is not in sync.",
    ),
    key("raftline_replicas", Gauge, &[], "Replicas of partitions on this broker."),
    key(
        "raftline_replicas_closed",
        Gauge,
        &[],
        "Replicas on this broker that are offline because their storage failed. `raftline cluster health` lists \
         them.",
    ),
    key(
        "raftline_received_records",
        Counter,
        &["topic"],
        "Records produced to partitions that this broker leads. A few of them may have been rejected afterwards. \
         Topics beyond --metrics-series-max are aggregated as (others).",
    ),
    key(
        "raftline_received_bytes",
        Counter,
        &["topic"],
        "Bytes produced to partitions that this broker leads, as sent (compressed).",
    ),
    key("raftline_sent_records", Counter, &["topic"], "Records sent to consumers, counted in whole batches."),
    key("raftline_sent_bytes", Counter, &["topic"], "Bytes sent to consumers."),
    key(
        "raftline_request_duration_seconds",
        Histogram,
        &["door", "work"],
        "Time from accepting a request until its response is ready, including a fetch's wait for records. The \
         door label names the API (kafka, grpc, http or brokers); the work label is produce, fetch, groups, \
         describe or alter.",
    ),
    key(
        "raftline_api_duration_seconds",
        Histogram,
        &["door", "api"],
        "Request duration by API name. Its count is the number of requests.",
    ),
    key(
        "raftline_api_errors",
        Counter,
        &["door", "api"],
        "Responses with an error, including errors for one partition, topic or group. Clients recover from \
         most automatically.",
    ),
    key(
        "raftline_topic_commit_latency_seconds",
        Histogram,
        &["topic"],
        "Time from a batch's arrival until it can be acknowledged, which by default is when it is committed. Not \
         reported for topics beyond --metrics-series-max.",
    ),
    key(
        "raftline_topic_end_to_end_latency_seconds",
        Histogram,
        &["topic"],
        "Time from a batch's arrival until a consumer first fetches it from this broker. If a partition has more \
         than 16 unread batches, consecutive batches share one arrival time.",
    ),
    key(
        "raftline_topic_size_bytes",
        Gauge,
        &["topic"],
        "Size of a topic's replicas on this broker. Only the largest topics are reported individually, and zeros \
         are omitted. The same applies to the next three metrics.",
    ),
    key("raftline_topic_partitions_led", Gauge, &["topic"], "Partitions of a topic that this broker leads."),
    key(
        "raftline_topic_partitions_under_replicated",
        Gauge,
        &["topic"],
        "Partitions of a topic that this broker leads and that have an out-of-sync replica.",
    ),
    key(
        "raftline_topic_partitions_leaderless",
        Gauge,
        &["topic"],
        "Partitions of a topic with no leader known to this broker.",
    ),
    key(
        "raftline_peer_in_flight_bytes",
        Gauge,
        &["peer"],
        "Log entries (record batches) that were sent to another broker and that it has not acknowledged yet.",
    ),
    key(
        "raftline_memory_budget_used_bytes",
        Gauge,
        &["budget"],
        "Memory in use, by budget: batches that wait for a majority (produce), incoming requests (kafka_frames, \
         grpc_messages, grpc_read_ahead, http_bodies), queues of partition threads (inboxes), data for other \
         brokers (peers) and data for consumers (reads). A batch may count in several budgets.",
    ),
    key(
        "raftline_memory_budget_max_bytes",
        Gauge,
        &["budget"],
        "Limit of each memory budget. Work that needs more memory waits.",
    ),
    key(
        "raftline_shard_inbox_events_max",
        Gauge,
        &[],
        "Maximum number of events that can be queued for a partition thread (shard).",
    ),
    key(
        "raftline_log_deferred_reads",
        Counter,
        &[],
        "Log reads moved to another thread because they were large or not in the page cache.",
    ),
    key(
        "raftline_page_cache_missed_bytes",
        Counter,
        &[],
        "Bytes that the process read from disk, including the scrubber's reads; 0 if the kernel does not \
         count them.",
    ),
    key(
        "raftline_requests_denied",
        Counter,
        &["door"],
        "Requests denied because the client lacks permission.",
    ),
    key(
        "raftline_partition_refusals",
        Counter,
        &["reason"],
        "Produce, read and delete requests that partitions on this broker rejected. not_leader is common \
         after a leader change, and clients retry it. outcome_unknown means that the request may have \
         succeeded.",
    ),
    key("raftline_connections", Gauge, &["door"], "Open connections."),
    key("raftline_connections_max", Gauge, &["door"], "Maximum number of connections."),
    key(
        "raftline_connections_refused",
        Counter,
        &["door"],
        "Connections that could not be accepted at once, because the connection limit or the file descriptor \
         limit was reached.",
    ),
    key(
        "raftline_shard_turn_duration_seconds",
        Histogram,
        &[],
        "Time that a partition thread (shard) spent on one batch of events.",
    ),
    key(
        "raftline_shard_busy_seconds",
        Counter,
        &["shard"],
        "Busy time of a partition thread (shard). A rate of 1 means that the thread is saturated.",
    ),
    key("raftline_shard_inbox_events", Gauge, &["shard"], "Events queued for a partition thread (shard)."),
    key(
        "raftline_sync_duration_seconds",
        Histogram,
        &[],
        "Time to fsync the recent writes of all partitions that one partition thread (shard) serves.",
    ),
    key(
        "raftline_synced_files",
        Counter,
        &[],
        "Files fsynced to make log entries or Raft votes durable. The write-ahead journal, which many partitions \
         share, counts as one file.",
    ),
    key(
        "raftline_produce_window_bytes",
        Gauge,
        &[],
        "Limit on produced bytes that are waiting for a majority. It shrinks while fsyncs are slow.",
    ),
    key(
        "raftline_journaled_appends",
        Counter,
        &[],
        "Times that a log's new entries were made durable through the shared write-ahead journal, which saves an \
         fsync of the log's own file.",
    ),
    key(
        "raftline_log_appended_bytes",
        Counter,
        &[],
        "Bytes written to partition logs, as leader or follower. Divide by the number of fsyncs for the \
         bytes per fsync.",
    ),
    key(
        "raftline_log_fetched_bytes",
        Counter,
        &[],
        "Bytes read from logs for consumers and group coordinators, including bytes that did not fit in a \
         response.",
    ),
    key("raftline_elections", Counter, &[], "Elections started by replicas on this broker."),
    key(
        "raftline_leaderships_won",
        Counter,
        &[],
        "Times that a replica on this broker became the leader, by election or transfer.",
    ),
    key(
        "raftline_leadership_transfers",
        Counter,
        &[],
        "Requested leadership transfers that this broker started.",
    ),
    key(
        "raftline_alarms",
        Counter,
        &["kind"],
        "Failed internal consistency checks, which indicate a bug or bad data from a peer or disk. The kind is \
         offset_gap, raft, record_ignored or unexpected. Each failure is logged.",
    ),
    key(
        "raftline_messages_dropped",
        Counter,
        &["reason"],
        "Messages between brokers that were dropped without a response. Required messages are resent.",
    ),
    key(
        "raftline_peer_up",
        Gauge,
        &["peer"],
        "1 if this broker receives the other broker's heartbeats, else 0.",
    ),
    key("raftline_peer_queued_bytes", Gauge, &["peer"], "Bytes queued for sending to another broker."),
    key(
        "raftline_follower_lag_entries",
        Gauge,
        &["partition", "peer"],
        "Log entries (record batches) that a follower lacks, for the ten most lagging partitions that this broker \
         leads.",
    ),
    key(
        "raftline_follower_in_flight_bytes",
        Gauge,
        &["partition", "peer"],
        "Unacknowledged data sent to a follower, for the ten most lagging partitions.",
    ),
    key(
        "raftline_follower_probed",
        Gauge,
        &["partition", "peer"],
        "1 while the leader probes for the point where a follower's log matches its own, for the ten most \
         lagging partitions.",
    ),
    key(
        "raftline_follower_unanswered_seconds",
        Gauge,
        &["partition", "peer"],
        "Time for which a follower has not responded, for the ten most lagging partitions.",
    ),
    key(
        "raftline_follower_consecutive_errors",
        Gauge,
        &["partition", "peer"],
        "Replication requests that a follower rejected or did not answer since it last accepted one, for the ten \
         most lagging partitions.",
    ),
    key(
        "raftline_peer_lag_entries",
        Gauge,
        &["peer"],
        "Log entries (record batches) that another broker lacks, in the partitions that this broker leads. The \
         value is up to one second old.",
    ),
    key(
        "raftline_peer_round_trip_seconds",
        Histogram,
        &["peer"],
        "Round-trip time of heartbeats to another broker, measured ten times per second. Includes network \
         and CPU scheduling delays.",
    ),
    key("raftline_disk_size_bytes", Gauge, &[], "Size of the disk that holds the data directory."),
    key("raftline_disk_free_bytes", Gauge, &[], "Disk space available to this broker."),
    key("raftline_disk_reserve_bytes", Gauge, &[], "Free disk space below which new records are rejected."),
    key(
        "raftline_disk_files_free",
        Gauge,
        &[],
        "Free inodes on the disk; 0 if the file system does not report them.",
    ),
    key("raftline_groups", Gauge, &[], "Consumer groups that this broker coordinates."),
    key(
        "raftline_group_members",
        Gauge,
        &["group"],
        "Members of a consumer group, reported by its coordinator. Groups beyond --metrics-series-max, \
         ranked by commit activity, are aggregated as (others).",
    ),
    key(
        "raftline_group_lag_records",
        Gauge,
        &["group"],
        "Consumer lag of a group in records, summed over the partitions where it has a committed offset. Omitted \
         while one of those partitions has no leader. Groups beyond --metrics-series-max are summed as (others) if \
         there are at most 1,000 such groups.",
    ),
    key("raftline_schemas", Gauge, &[], "Schemas that the cluster holds."),
    key("raftline_schema_subjects", Gauge, &[], "Subjects with a version that is not marked as deleted."),
    key("raftline_schema_text_bytes", Gauge, &[], "Total size of all schema texts."),
    key(
        "raftline_clock_doubted",
        Gauge,
        &[],
        "1 if this broker distrusts its wall clock and has paused time-based retention, else 0.",
    ),
    key(
        "raftline_memory_limit_bytes",
        Gauge,
        &[],
        "Memory limit of the process's cgroup; 0 if there is no limit.",
    ),
    key(
        "process_resident_memory_bytes",
        Gauge,
        &[],
        "Resident memory of the process, including mapped log pages.",
    ),
    key("process_virtual_memory_bytes", Gauge, &[], "Virtual memory size of the process."),
    key("process_cpu_seconds", Counter, &[], "Processor time of the process."),
    key("process_start_time_seconds", Gauge, &[], "Start time of the process, in seconds since 1970."),
    key("process_open_fds", Gauge, &[], "Open descriptors."),
    key("process_max_fds", Gauge, &[], "Maximum number of open file descriptors."),
    key("process_threads", Gauge, &[], "Threads of the process."),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_docs_list_the_same_metrics_as_the_table() {
        let page = include_str!("../../../../docs/metrics.md");
        let found: Vec<&str> =
            page.lines().filter(|line| line.starts_with("| `") && line.matches('|').count() == 5).collect();
        let row = |key: &MetricKey| {
            let (suffix, kind) = match key.kind {
                Counter => ("_total", "counter"),
                Gauge => ("", "gauge"),
                Histogram => ("", "histogram"),
            };
            let labels: Vec<String> = key.labels.iter().map(|label| format!("`{label}`")).collect();
            let labels = if labels.is_empty() { "–".to_owned() } else { labels.join(", ") };
            format!("| `{}{suffix}` | {kind} | {labels} | {} |", key.name, key.help)
        };
        let expected: Vec<String> = METRICS.iter().map(row).collect();
        assert!(found == expected, "update docs/metrics.md to:\n{}", expected.join("\n"));
    }
}
