//! All metrics, by name. Those that only grow have `_total` behind their names where they are told.

/// What Prometheus is told under one name.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MetricKey {
    pub(crate) name: &'static str,
    pub(crate) kind: MetricKind,
    /// What its values are of.
    pub(crate) labels: &'static [&'static str],
    /// What it means, for people.
    pub(crate) help: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MetricKind {
    /// It only grows, from 0 when the process began.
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

/// In the order in which they are told.
pub(crate) const METRICS: [MetricKey; 86] = [
    key("raftline_build_info", Gauge, &["version"], "1, with the version of the broker."),
    key(
        "raftline_brokers",
        Gauge,
        &["state"],
        "Brokers of the cluster that this one hears (up), and those that it does not (down).",
    ),
    key(
        "raftline_coordinator_leader",
        Gauge,
        &[],
        "1 on the broker that leads the coordinator group, else 0: their sum is 1 in a cluster that is well.",
    ),
    key("raftline_ready", Gauge, &[], "1 if /health/ready says so, else 0."),
    key(
        "raftline_certificate_expiry_timestamp_seconds",
        Gauge,
        &["file"],
        "When the first certificate in a file expires (server, peer, ca, client-ca), in seconds since 1970.",
    ),
    key(
        "raftline_logins",
        Counter,
        &["outcome"],
        "Logins that were accepted, and those that failed, TLS handshakes among them.",
    ),
    key(
        "raftline_passwords_hashed",
        Counter,
        &[],
        "Runs of PBKDF2: for PLAIN and HTTP Basic, where the password is not known to be right.",
    ),
    key("raftline_quota_throttled_seconds", Counter, &[], "How long clients were held up by quotas."),
    key(
        "raftline_quota_request_seconds",
        Counter,
        &[],
        "Time of requests that was counted against a request_percentage.",
    ),
    key(
        "raftline_quota_connections_closed",
        Counter,
        &[],
        "Connections that were closed for a limit on their count or rate.",
    ),
    key("raftline_audit_events_waiting", Gauge, &[], "Events that wait for the audit topic."),
    key(
        "raftline_audit_events_dropped",
        Counter,
        &[],
        "Events that are in the broker's log alone, because too many waited.",
    ),
    key("raftline_feature_level", Gauge, &[], "What the cluster may write."),
    key("raftline_topics", Gauge, &[], "Topics of the cluster."),
    key("raftline_partitions", Gauge, &[], "Partitions of the cluster."),
    key(
        "raftline_partitions_leaderless",
        Gauge,
        &[],
        "Partitions of the cluster that have no leader that this broker knows of.",
    ),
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
        "Replicas on this broker that are closed because their storage failed; the cluster's health names them.",
    ),
    key(
        "raftline_received_records",
        Counter,
        &["topic"],
        "Records that producers sent to partitions that this broker leads. A few may have been refused after they were counted. Topics beyond --metrics-series-max are counted together, as (others).",
    ),
    key("raftline_received_bytes", Counter, &["topic"], "The same in bytes, as sent (compressed)."),
    key("raftline_sent_records", Counter, &["topic"], "Records that consumers were sent, in whole batches."),
    key("raftline_sent_bytes", Counter, &["topic"], "The same in bytes."),
    key(
        "raftline_request_duration_seconds",
        Histogram,
        &["door", "work"],
        "From when a request was let in until its answer was decided. A fetch may wait for records. Doors are kafka, grpc, http and brokers; works are produce, fetch, groups, describe and alter.",
    ),
    key(
        "raftline_api_duration_seconds",
        Histogram,
        &["door", "api"],
        "The same by API, under the name that its door gives it. Its count is that of the requests.",
    ),
    key(
        "raftline_api_errors",
        Counter,
        &["door", "api"],
        "Answers that are an error, or have one for any partition, topic or group. Clients get over most by themselves.",
    ),
    key(
        "raftline_topic_commit_latency_seconds",
        Histogram,
        &["topic"],
        "From a batch's arrival until it may be acknowledged, which by default is its commit. Of the topics whose traffic is told one by one.",
    ),
    key(
        "raftline_topic_end_to_end_latency_seconds",
        Histogram,
        &["topic"],
        "From a batch's arrival until a consumer first fetches it from this broker. Of a partition's backlog 16 batches are timed, each for those behind it too.",
    ),
    key(
        "raftline_topic_size_bytes",
        Gauge,
        &["topic"],
        "The logs of a topic's replicas here. Of this and the next three, the largest are told one by one, and none that is 0.",
    ),
    key("raftline_topic_partitions_led", Gauge, &["topic"], "What this broker leads of a topic."),
    key(
        "raftline_topic_partitions_under_replicated",
        Gauge,
        &["topic"],
        "Of those, how many have a replica that is not in sync.",
    ),
    key(
        "raftline_topic_partitions_leaderless",
        Gauge,
        &["topic"],
        "What is offline of a topic, as far as this broker knows.",
    ),
    key(
        "raftline_peer_in_flight_bytes",
        Gauge,
        &["peer"],
        "Entries that were sent to another broker and are not acknowledged.",
    ),
    key(
        "raftline_memory_budget_used_bytes",
        Gauge,
        &["budget"],
        "Held for batches on their way to a quorum (produce), incoming requests (kafka_frames, grpc_messages, grpc_read_ahead, http_bodies), shards (inboxes), other brokers (peers) and consumers (reads). A batch may count in several.",
    ),
    key(
        "raftline_memory_budget_max_bytes",
        Gauge,
        &["budget"],
        "Where whoever needs more of a budget waits.",
    ),
    key("raftline_shard_inbox_events_max", Gauge, &[], "What the inbox of a shard takes."),
    key(
        "raftline_log_deferred_reads",
        Counter,
        &[],
        "Reads of logs that another thread did, because they were not in the page cache, or large.",
    ),
    key(
        "raftline_page_cache_missed_bytes",
        Counter,
        &[],
        "What the process had to read from a disk, the scrub included; 0 where the kernel does not count it.",
    ),
    key("raftline_requests_denied", Counter, &["door"], "Requests that their clients may not make."),
    key(
        "raftline_partition_refusals",
        Counter,
        &["reason"],
        "What partitions here refused to take, to read or to delete: not_leader is common after a leader has changed, and clients go on by themselves. outcome_unknown: it may be done.",
    ),
    key("raftline_connections", Gauge, &["door"], "Open connections."),
    key("raftline_connections_max", Gauge, &["door"], "Places for connections."),
    key(
        "raftline_connections_refused",
        Counter,
        &["door"],
        "Connections for which there was no place, or no descriptor, at first.",
    ),
    key(
        "raftline_shard_turn_duration_seconds",
        Histogram,
        &[],
        "How long a shard's thread worked on what there was, once.",
    ),
    key(
        "raftline_shard_busy_seconds",
        Counter,
        &["shard"],
        "How long a shard's thread has worked. At a rate of 1 it can do no more.",
    ),
    key("raftline_shard_inbox_events", Gauge, &["shard"], "What waits for a shard's thread."),
    key(
        "raftline_sync_duration_seconds",
        Histogram,
        &[],
        "How long the disk took to sync what a shard had written, all its partitions together.",
    ),
    key(
        "raftline_synced_files",
        Counter,
        &[],
        "Files that were synced while entries or votes waited. The journal is one.",
    ),
    key(
        "raftline_produce_window_bytes",
        Gauge,
        &[],
        "How much of producers may be on its way to a quorum. It shrinks while syncs are long.",
    ),
    key(
        "raftline_journaled_appends",
        Counter,
        &[],
        "How often a log's appends were made durable by the journal, in place of a sync of its own file.",
    ),
    key(
        "raftline_log_appended_bytes",
        Counter,
        &[],
        "Written to the logs of partitions, as their leader and as a follower. Divided by the syncs: what one of them carries.",
    ),
    key(
        "raftline_log_fetched_bytes",
        Counter,
        &[],
        "Read from logs for consumers and group coordinators, whether or not an answer had room for it.",
    ),
    key("raftline_elections", Counter, &[], "Elections that replicas here began."),
    key("raftline_leaderships_won", Counter, &[], "Leaderships that replicas here won or were given."),
    key(
        "raftline_leadership_transfers",
        Counter,
        &[],
        "Leaderships that this broker began to give to another one by request.",
    ),
    key(
        "raftline_alarms",
        Counter,
        &["kind"],
        "What cannot be unless there is a bug, or a peer or disk lies: offset_gap, raft, record_ignored, unexpected. The broker's log has each.",
    ),
    key(
        "raftline_messages_dropped",
        Counter,
        &["reason"],
        "Messages between brokers that were dropped without an answer; whatever matters is sent again.",
    ),
    key("raftline_peer_up", Gauge, &["peer"], "1 if this broker hears the other one, else 0."),
    key("raftline_peer_queued_bytes", Gauge, &["peer"], "What waits to be sent to another broker."),
    key(
        "raftline_follower_lag_entries",
        Gauge,
        &["partition", "peer"],
        "What a follower lacks, in the ten partitions led here where that is most.",
    ),
    key(
        "raftline_follower_in_flight_bytes",
        Gauge,
        &["partition", "peer"],
        "What was sent to it and is not acknowledged, in the same partitions.",
    ),
    key(
        "raftline_follower_probed",
        Gauge,
        &["partition", "peer"],
        "1 while its leader finds out where their logs agree, in the same partitions.",
    ),
    key(
        "raftline_follower_unanswered_seconds",
        Gauge,
        &["partition", "peer"],
        "For how long it has been asked without any answer, in the same partitions.",
    ),
    key(
        "raftline_follower_consecutive_errors",
        Gauge,
        &["partition", "peer"],
        "Appends that it rejected or left unanswered since it last took one, in the same partitions.",
    ),
    key(
        "raftline_peer_lag_entries",
        Gauge,
        &["peer"],
        "What replicas on the other broker lack of the partitions that this one leads, up to a second ago. An entry is a batch of records.",
    ),
    key(
        "raftline_peer_round_trip_seconds",
        Histogram,
        &["peer"],
        "How long a sign of life takes to another broker and back, ten times a second: the network, and threads that wait for a processor.",
    ),
    key("raftline_disk_size_bytes", Gauge, &[], "The disk of the data directory."),
    key("raftline_disk_free_bytes", Gauge, &[], "What is free on it for this broker."),
    key("raftline_disk_reserve_bytes", Gauge, &[], "Below this no records are taken."),
    key(
        "raftline_disk_files_free",
        Gauge,
        &[],
        "Files that the disk takes yet (inodes); 0 if it does not say.",
    ),
    key("raftline_groups", Gauge, &[], "Consumer groups that this broker coordinates."),
    key(
        "raftline_group_members",
        Gauge,
        &["group"],
        "Members of a consumer group, told by its coordinator. Groups beyond --metrics-series-max, by how much they commit, are counted together, as (others).",
    ),
    key(
        "raftline_group_lag_records",
        Gauge,
        &["group"],
        "Records that a consumer group has not committed yet, in the partitions for which it has committed something. Not told of a group while one of these has no leader. Groups beyond --metrics-series-max are summed, as (others), if they are 1,000 at most.",
    ),
    key("raftline_schemas", Gauge, &[], "Schemas that the cluster holds."),
    key("raftline_schema_subjects", Gauge, &[], "Subjects with a version that is not marked as deleted."),
    key("raftline_schema_text_bytes", Gauge, &[], "The texts of all schemas."),
    key(
        "raftline_clock_doubted",
        Gauge,
        &[],
        "1 if this broker doubts its wall clock, so that no record goes by age; else 0.",
    ),
    key(
        "raftline_memory_limit_bytes",
        Gauge,
        &[],
        "What the process may use by its control group; 0 if there is no limit.",
    ),
    key(
        "process_resident_memory_bytes",
        Gauge,
        &[],
        "Memory of the process, with what it has mapped of its logs.",
    ),
    key("process_virtual_memory_bytes", Gauge, &[], "Addresses that the process uses."),
    key("process_cpu_seconds", Counter, &[], "Processor time of the process."),
    key("process_start_time_seconds", Gauge, &[], "When the process began, in seconds since 1970."),
    key("process_open_fds", Gauge, &[], "Open descriptors."),
    key("process_max_fds", Gauge, &[], "How many there may be."),
    key("process_threads", Gauge, &[], "Threads of the process."),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_says_what_the_table_says() {
        let page = include_str!("../../../../../docs/metrics.md");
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
        assert!(found == expected, "mend the page:\n{}", expected.join("\n"));
    }
}
