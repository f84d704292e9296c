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
    MetricKey {
        name,
        kind,
        labels,
        help,
    }
}

/// All metrics, in output order.
pub(crate) const METRICS: [MetricKey; 147] = [
    key(
        "raftline_build_info",
        Gauge,
        &["version"],
        "Always 1. The label holds the broker's version.",
    ),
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
        "1 if this broker is the controller, else 0. Exactly one broker of a healthy cluster reports 1.",
    ),
    key(
        "raftline_ready",
        Gauge,
        &[],
        "1 if /health/ready reports that the broker is ready, else 0.",
    ),
    key(
        "raftline_certificate_expiry_timestamp_seconds",
        Gauge,
        &["file"],
        "Earliest expiry time of the certificates in a file, in seconds since 1970. The label `file` says which file: \
         server, peer, ca or client-ca.",
    ),
    key(
        "raftline_logins",
        Counter,
        &["outcome"],
        "Authentication attempts, by `outcome`: accepted or failed. Rejected TLS handshakes count as failed.",
    ),
    key(
        "raftline_passwords_hashed",
        Counter,
        &[],
        "Password hashes (PBKDF2) computed for PLAIN and HTTP Basic logins. A password that was already verified \
         is not hashed again.",
    ),
    key(
        "raftline_quota_throttled_seconds",
        Counter,
        &[],
        "Time for which quotas throttled clients.",
    ),
    key(
        "raftline_quota_request_seconds",
        Counter,
        &[],
        "Request processing time that was counted against clients' request_percentage quotas.",
    ),
    key(
        "raftline_quota_connections_closed",
        Counter,
        &[],
        "Connections that the broker closed because they exceeded a limit on the number or rate of connections.",
    ),
    key(
        "raftline_audit_events_waiting",
        Gauge,
        &[],
        "Events waiting to be written to the audit topic.",
    ),
    key(
        "raftline_audit_events_dropped",
        Counter,
        &[],
        "Audit events written only to the broker's log because the audit topic's queue was full.",
    ),
    key(
        "raftline_feature_level",
        Gauge,
        &[],
        "The cluster's feature level, which is similar to Kafka's metadata.version. It determines which data \
         formats the brokers may write.",
    ),
    key(
        "raftline_topics",
        Gauge,
        &[],
        "Number of topics in the cluster.",
    ),
    key(
        "raftline_partitions",
        Gauge,
        &[],
        "Number of partitions in the cluster.",
    ),
    key(
        "raftline_partitions_leaderless",
        Gauge,
        &[],
        "Partitions with no leader known to this broker.",
    ),
    key(
        "raftline_partitions_led",
        Gauge,
        &[],
        "Partitions that this broker leads.",
    ),
    key(
        "raftline_partitions_under_replicated",
        Gauge,
        &[],
        "Partitions that this broker leads and that have a replica which is not in sync.",
    ),
    key(
        "raftline_replicas",
        Gauge,
        &[],
        "Replicas of partitions on this broker.",
    ),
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
        "Records received from producers for partitions that this broker leads. The count can include a few records \
         that were then rejected. Topics beyond the limit --metrics-series-max are summed in the series with \
         topic=`(others)`.",
    ),
    key(
        "raftline_received_bytes",
        Counter,
        &["topic"],
        "Bytes received from producers for partitions that this broker leads. For a compressed batch, the \
         compressed size counts.",
    ),
    key(
        "raftline_sent_records",
        Counter,
        &["topic"],
        "Records sent to consumers. Every record of a sent batch counts, even if the consumer skips it.",
    ),
    key(
        "raftline_sent_bytes",
        Counter,
        &["topic"],
        "Bytes sent to consumers.",
    ),
    key(
        "raftline_request_duration_seconds",
        Histogram,
        &["door", "work"],
        "Time from accepting a request until its response is ready, including the time that a fetch waits for \
         records. The label `door` is the API: kafka, grpc, etcd, redis, http or brokers (requests from other \
         brokers). The label `work` is the kind of request: produce, fetch, groups, describe or alter.",
    ),
    key(
        "raftline_api_duration_seconds",
        Histogram,
        &["door", "api"],
        "Request duration by request type, such as Produce or Fetch. The histogram's count is the number of \
         requests.",
    ),
    key(
        "raftline_api_errors",
        Counter,
        &["door", "api"],
        "Responses that contain an error, even if it affects only one partition, topic or group. Clients \
         recover from most of these errors automatically.",
    ),
    key(
        "raftline_topic_commit_latency_seconds",
        Histogram,
        &["topic"],
        "Time from the arrival of a produced batch until the broker can acknowledge it. By default, that is when a \
         majority of the replicas have fsynced it. Reported for at most --metrics-series-max topics.",
    ),
    key(
        "raftline_topic_end_to_end_latency_seconds",
        Histogram,
        &["topic"],
        "Time from the arrival of a produced batch until a consumer first fetches it from this broker. Approximate \
         when consumers are more than 16 batches behind.",
    ),
    key(
        "raftline_topic_size_bytes",
        Gauge,
        &["topic"],
        "Size of a topic's replicas on this broker. Empty topics are omitted. The smallest topics are summed under the \
         name `(others)` if the number of topics exceeds --metrics-series-max.",
    ),
    key(
        "raftline_topic_partitions_led",
        Gauge,
        &["topic"],
        "Partitions of a topic that this broker leads. Topics with a count of 0 are omitted. Topics beyond the limit \
         --metrics-series-max are summed in the series with topic=`(others)`.",
    ),
    key(
        "raftline_topic_partitions_under_replicated",
        Gauge,
        &["topic"],
        "Under-replicated partitions of a topic, among those that this broker leads. Topics with a count of 0 are \
         omitted. Topics beyond the limit --metrics-series-max are summed in the series with topic=`(others)`.",
    ),
    key(
        "raftline_topic_partitions_leaderless",
        Gauge,
        &["topic"],
        "Partitions of a topic with no leader known to this broker. Topics with a count of 0 are omitted. Topics \
         beyond the limit --metrics-series-max are summed in the series with topic=`(others)`.",
    ),
    key(
        "raftline_peer_in_flight_bytes",
        Gauge,
        &["peer"],
        "Bytes of replication data that this broker has sent to another broker and that the other broker has \
         not confirmed yet.",
    ),
    key(
        "raftline_memory_budget_used_bytes",
        Gauge,
        &["budget"],
        "Memory in use, by purpose (the label `budget`): `produce` for batches awaiting replication, `reads` for data \
         to consumers, `peers` for data to other brokers, `inboxes` for internal queues, and `redis_replies` for \
         replies that Redis clients have not read. `kafka_frames`, `grpc_messages`, `grpc_read_ahead`, `http_bodies` \
         and `redis_commands` hold incoming requests, and `lists`, `long_lists` and `fetch_lists` their decoded lists. `responses` holds \
         the unread responses of all APIs. Tables also use `redis_buffers`, `etcd_responses` and `etcd_watch_keys`. \
         One batch can count in several budgets, so do not sum them.",
    ),
    key(
        "raftline_memory_budget_max_bytes",
        Gauge,
        &["budget"],
        "Memory limit for each purpose in raftline_memory_budget_used_bytes. When a limit is reached, work \
         that needs more of that memory waits.",
    ),
    key(
        "raftline_shard_inbox_events_max",
        Gauge,
        &[],
        "Maximum number of events, such as requests and replication messages, that can be queued for a \
         partition thread (shard).",
    ),
    key(
        "raftline_log_deferred_reads",
        Counter,
        &[],
        "Reads of partition logs that ran on a background thread, because they were large or the data was \
         not in the page cache.",
    ),
    key(
        "raftline_page_cache_missed_bytes",
        Counter,
        &[],
        "Bytes that the broker read from disk instead of the page cache, including reads for background \
         checksum verification. 0 if the kernel does not report this figure.",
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
        "Produce, fetch and delete-records requests that partitions on this broker rejected. The label `reason` gives \
         the cause. `not_leader` is normal after a leader change. `outcome_unknown` means that the request may still \
         have succeeded.",
    ),
    key(
        "raftline_connections",
        Gauge,
        &["door"],
        "Open connections, by API.",
    ),
    key(
        "raftline_connections_max",
        Gauge,
        &["door"],
        "Limit on open connections, by API. `--max-connections` can set a lower limit for a listener.",
    ),
    key(
        "raftline_connections_refused",
        Counter,
        &["door"],
        "Times that the broker could not take a new connection, because it had reached its connection limit or file \
         descriptor limit. The client had to wait or reconnect.",
    ),
    key(
        "raftline_shard_turn_duration_seconds",
        Histogram,
        &[],
        "Time that a partition thread (shard) takes to process one set of queued requests and replication messages. \
         High values delay all partitions on that thread.",
    ),
    key(
        "raftline_shard_busy_seconds",
        Counter,
        &["shard"],
        "Busy time of a partition thread (shard). A rate of 1 means that the thread is saturated.",
    ),
    key(
        "raftline_shard_inbox_events",
        Gauge,
        &["shard"],
        "Events, such as requests and replication messages, that are queued for a partition thread (shard).",
    ),
    key(
        "raftline_sync_duration_seconds",
        Histogram,
        &[],
        "Duration of one batch of fsyncs. A batch covers the recent writes of all partitions that share a broker \
         thread (see --shards).",
    ),
    key(
        "raftline_synced_files",
        Counter,
        &[],
        "File fsyncs for partition data and Raft election state. An fsync of the shared write-ahead journal \
         counts once, even if it covers many partitions.",
    ),
    key(
        "raftline_produce_window_bytes",
        Gauge,
        &[],
        "Current limit on the bytes that this broker has accepted from producers but not yet replicated to a \
         majority. The broker lowers the limit while fsyncs are slow.",
    ),
    key(
        "raftline_journaled_appends",
        Counter,
        &[],
        "Appends that were made durable by one fsync of a journal file that partitions share, instead of a separate \
         fsync of each partition log.",
    ),
    key(
        "raftline_log_appended_bytes",
        Counter,
        &[],
        "Bytes written to partition logs, as leader or follower. Divide by the number of fsyncs to get the \
         average bytes per fsync.",
    ),
    key(
        "raftline_log_fetched_bytes",
        Counter,
        &[],
        "Bytes read from partition logs for consumers and group coordinators. Includes bytes that were read \
         but not sent because the response was full.",
    ),
    key(
        "raftline_partition_fetches",
        Counter,
        &[],
        "Reads and waits that Kafka Fetch requests started on single partitions. A wait serves many requests.",
    ),
    key(
        "raftline_elections",
        Counter,
        &[],
        "Elections started by replicas on this broker.",
    ),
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
        "Times that this broker began to hand a partition's leadership to another broker on request.",
    ),
    key(
        "raftline_alarms",
        Counter,
        &["kind"],
        "Failed internal consistency checks. Each is logged, and indicates a bug or corrupt data. The label `kind` is \
         offset_gap (a log's offsets are not consecutive), raft (a Raft rule was violated), record_ignored (an \
         invalid metadata record was skipped) or unexpected (any other check).",
    ),
    key(
        "raftline_messages_dropped",
        Counter,
        &["reason"],
        "Messages between brokers that this broker dropped without a response. The sender resends any \
         message that is still needed.",
    ),
    key(
        "raftline_peer_up",
        Gauge,
        &["peer"],
        "1 if this broker receives the other broker's heartbeats, else 0.",
    ),
    key(
        "raftline_peer_queued_bytes",
        Gauge,
        &["peer"],
        "Bytes queued for sending to another broker.",
    ),
    key(
        "raftline_follower_lag_entries",
        Gauge,
        &["partition", "peer"],
        "Number of log entries (record batches) by which a follower is behind. Reported for the ten most \
         lagging partitions that this broker leads.",
    ),
    key(
        "raftline_follower_in_flight_bytes",
        Gauge,
        &["partition", "peer"],
        "Bytes that were sent to a follower and that it has not confirmed yet. Reported for the ten most \
         lagging partitions that this broker leads.",
    ),
    key(
        "raftline_follower_probed",
        Gauge,
        &["partition", "peer"],
        "1 while this broker probes a follower's log to find the position where replication can resume. \
         Reported for the ten most lagging partitions that this broker leads.",
    ),
    key(
        "raftline_follower_unanswered_seconds",
        Gauge,
        &["partition", "peer"],
        "How long this broker has been waiting for a follower's response. Reported for the ten most lagging \
         partitions that this broker leads.",
    ),
    key(
        "raftline_follower_consecutive_errors",
        Gauge,
        &["partition", "peer"],
        "Consecutive replication requests that a follower rejected or did not answer. Reported for the ten \
         most lagging partitions that this broker leads.",
    ),
    key(
        "raftline_peer_lag_entries",
        Gauge,
        &["peer"],
        "Number of log entries (record batches) by which another broker is behind, summed over the \
         partitions that this broker leads. The value is up to one second old.",
    ),
    key(
        "raftline_peer_round_trip_seconds",
        Histogram,
        &["peer"],
        "Round-trip time of heartbeats to another broker, measured ten times per second. Includes network \
         and CPU scheduling delays.",
    ),
    key(
        "raftline_disk_size_bytes",
        Gauge,
        &[],
        "Size of the disk that holds the data directory.",
    ),
    key(
        "raftline_disk_free_bytes",
        Gauge,
        &[],
        "Disk space available to this broker.",
    ),
    key(
        "raftline_disk_reserve_bytes",
        Gauge,
        &[],
        "Free disk space below which new records are rejected.",
    ),
    key(
        "raftline_disk_files_free",
        Gauge,
        &[],
        "Free inodes on the disk; 0 if the file system does not report them.",
    ),
    key(
        "raftline_groups",
        Gauge,
        &[],
        "Consumer groups that this broker coordinates.",
    ),
    key(
        "raftline_group_members",
        Gauge,
        &["group"],
        "Members of a consumer group, reported by the group's coordinator. If there are more groups than \
         --metrics-series-max, those that commit least often are summed under the name `(others)`.",
    ),
    key(
        "raftline_group_lag_records",
        Gauge,
        &["group"],
        "Consumer lag of a group in records, summed over the partitions where it has a committed offset. Missing while \
         any such partition has no leader. Groups beyond the limit --metrics-series-max are summed in the series with \
         group=`(others)`, unless there are over 1,000 of them.",
    ),
    key(
        "raftline_group_uncommitted_records",
        Gauge,
        &["group"],
        "Records in the partitions of a group's topics where it has no committed offset. The lag does not count them, \
         because a consumer may start anywhere there.",
    ),
    key(
        "raftline_group_deleted_unread_records",
        Gauge,
        &["group"],
        "Records that were deleted before a group read them: the distance from its committed offsets to the partitions' starts.",
    ),
    key(
        "raftline_schemas",
        Gauge,
        &[],
        "Number of schemas in the schema registry.",
    ),
    key(
        "raftline_schema_subjects",
        Gauge,
        &[],
        "Number of schema registry subjects that have at least one version that is not deleted.",
    ),
    key(
        "raftline_schema_text_bytes",
        Gauge,
        &[],
        "Total size of all schema texts.",
    ),
    key(
        "raftline_clock_doubted",
        Gauge,
        &[],
        "1 if this broker has paused time-based retention because its clock jumped or differs from the other \
         brokers' clocks, else 0.",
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
        "Resident memory of the process, including memory-mapped pages of partition logs.",
    ),
    key(
        "process_virtual_memory_bytes",
        Gauge,
        &[],
        "Virtual memory size of the process.",
    ),
    key(
        "process_cpu_seconds",
        Counter,
        &[],
        "CPU time used by the process.",
    ),
    key(
        "process_start_time_seconds",
        Gauge,
        &[],
        "Start time of the process, in seconds since 1970.",
    ),
    key(
        "process_open_fds",
        Gauge,
        &[],
        "Number of open file descriptors.",
    ),
    key(
        "process_max_fds",
        Gauge,
        &[],
        "Maximum number of open file descriptors.",
    ),
    key("process_threads", Gauge, &[], "Threads of the process."),
    key(
        "raftline_tables_memory_used_bytes",
        Gauge,
        &[],
        "Estimated memory of all table replicas on this broker, including old revisions of keys.",
    ),
    key(
        "raftline_tables_memory_max_bytes",
        Gauge,
        &[],
        "Memory limit for etcd and Redis keys (--table-memory).",
    ),
    key(
        "raftline_table_bytes",
        Gauge,
        &["table"],
        "Bytes that count against the quota of a key-value table (etcd or Redis). Only the table's largest partition \
         on this broker is measured. The smallest tables are omitted beyond the limit --metrics-series-max.",
    ),
    key(
        "raftline_machine_commands",
        Counter,
        &["machine"],
        "Commands that an application's state machine has applied on this broker, including replayed ones.",
    ),
    key(
        "raftline_machine_queries",
        Counter,
        &["machine"],
        "Queries that an application's state machine has answered on this broker.",
    ),
    key(
        "raftline_machine_snapshots",
        Counter,
        &["machine"],
        "Snapshots that an application's state machine has written on this broker.",
    ),
    key(
        "raftline_machine_restores",
        Counter,
        &["machine"],
        "Snapshots that an application's state machine has restored on this broker.",
    ),
    key(
        "raftline_machine_resumes",
        Counter,
        &["machine"],
        "Replicas of a persistent state machine that continued from their stored state on this broker.",
    ),
    key(
        "raftline_machine_stopped_replicas",
        Gauge,
        &[],
        "Replicas of applications' state machines that have failed, are blocked or are still loading.",
    ),
    key(
        "raftline_link_partitions",
        Gauge,
        &["link", "state"],
        "Linked partitions that this broker leads, by state: copying, paused, retrying, stopped or closed.",
    ),
    key(
        "raftline_link_lag_records",
        Gauge,
        &["link"],
        "Offsets that the source had at the last contact and that are not copied yet, over the partitions that this broker leads.",
    ),
    key(
        "raftline_link_lag_seconds",
        Gauge,
        &["link"],
        "Longest time since a linked partition that this broker leads was last caught up. It also grows while the source is unreachable.",
    ),
    key(
        "raftline_link_copied_bytes",
        Counter,
        &["link"],
        "Bytes of record batches that this broker has copied from the link's source.",
    ),
    key(
        "raftline_link_problems",
        Gauge,
        &["link"],
        "Current failures to copy the link's topics, configs, group offsets, schemas, ACLs or quotas. Only the controller counts them.",
    ),
    key(
        "raftline_bucket_requests",
        Counter,
        &["operation"],
        "Requests to the bucket, by operation: put, get, list or delete.",
    ),
    key(
        "raftline_bucket_errors",
        Counter,
        &["operation"],
        "Requests to the bucket that failed.",
    ),
    key(
        "raftline_bucket_uploaded_bytes",
        Counter,
        &[],
        "Bytes that this broker has written to the bucket.",
    ),
    key(
        "raftline_bucket_downloaded_bytes",
        Counter,
        &[],
        "Bytes that this broker has read from the bucket.",
    ),
    key(
        "raftline_bucket_cache_lookups",
        Counter,
        &["result"],
        "Look-ups in the cache of downloaded blocks, by result: hit or miss.",
    ),
    key(
        "raftline_bucket_memory_used_bytes",
        Gauge,
        &["budget"],
        "Memory in use for `uploads`, for cached `blocks` and `footers`, and for `background` downloads. Full caches are normal.",
    ),
    key(
        "raftline_bucket_memory_max_bytes",
        Gauge,
        &["budget"],
        "The share of --bucket-memory-bytes for each purpose.",
    ),
    key(
        "raftline_remote_bytes",
        Gauge,
        &[],
        "Bytes of record batches in the bucket, over the partitions that this broker leads. Records that only backups keep do not count.",
    ),
    key(
        "raftline_remote_only_bytes",
        Gauge,
        &[],
        "The part of raftline_remote_bytes that local retention has removed from the replicas.",
    ),
    key(
        "raftline_inherited_objects",
        Gauge,
        &[],
        "Objects that this broker has yet to copy from the cluster from which this one was restored.",
    ),
    key(
        "raftline_upload_failing_partitions",
        Gauge,
        &[],
        "Partitions that this broker leads and whose last upload failed.",
    ),
    key(
        "raftline_upload_lag_seconds",
        Gauge,
        &[],
        "Longest time for which a record has been seen to wait for its upload. A leader change resets it.",
    ),
    key(
        "raftline_upload_overdue_seconds",
        Gauge,
        &[],
        "Like raftline_upload_lag_seconds, but without the wait that the topic's copy lag allows.",
    ),
    key(
        "raftline_backup_age_seconds",
        Gauge,
        &[],
        "Age of the newest consistent backup, or the time for which the controller has had none. Only the controller reports it.",
    ),
    key(
        "raftline_backup_interval_seconds",
        Gauge,
        &[],
        "The interval of periodic backups. Absent if they are disabled.",
    ),
    key(
        "raftline_balancer_moves",
        Counter,
        &["reason"],
        "Moves that the balancer started while this broker was the controller, by reason: lost_replica, rack, disk, memory, traffic or fill.",
    ),
    key(
        "raftline_balancer_move_bytes",
        Counter,
        &[],
        "Bytes that the balancer's moves had to copy, counted at their start.",
    ),
    key(
        "raftline_balancer_cancelled_moves",
        Counter,
        &[],
        "Running moves that the balancer cancelled.",
    ),
    key(
        "raftline_balancer_splits",
        Counter,
        &[],
        "Splits of busy Redis regions that the balancer started.",
    ),
    key(
        "raftline_balancer_moves_running",
        Gauge,
        &[],
        "The balancer's moves in progress. 0 on every broker but the controller.",
    ),
    key(
        "raftline_balancer_paused",
        Gauge,
        &[],
        "1 on the controller while the automatic mode or a requested rebalance is paused, else 0.",
    ),
    key(
        "raftline_redis_commands",
        Counter,
        &[],
        "Redis commands on keys that this broker has handled. A transaction counts once.",
    ),
    key(
        "raftline_redis_blocked_clients",
        Gauge,
        &[],
        "Redis clients of this broker that wait in a blocking command.",
    ),
    key(
        "raftline_redis_subscribers",
        Gauge,
        &[],
        "Redis connections of this broker that have subscriptions.",
    ),
    key(
        "raftline_region_splits",
        Counter,
        &[],
        "Automatic splits of large Redis partitions (regions).",
    ),
    key(
        "raftline_table_quota_bytes",
        Gauge,
        &["table"],
        "The table's raftline.table.quota.bytes.",
    ),
    key(
        "raftline_table_keys",
        Gauge,
        &["table"],
        "Keys in this broker's replica of the table.",
    ),
    key(
        "raftline_table_leases",
        Gauge,
        &["table"],
        "Leases in this broker's replica of the table.",
    ),
    key(
        "raftline_table_revision",
        Gauge,
        &["table"],
        "The last revision that this broker's replica of the table has applied.",
    ),
    key(
        "raftline_table_waiting_watches",
        Gauge,
        &["table"],
        "Watches of etcd clients that are waiting on this broker for a key to change.",
    ),
    key(
        "raftline_share_groups",
        Gauge,
        &[],
        "Share groups that this broker coordinates.",
    ),
    key(
        "raftline_share_group_members",
        Gauge,
        &["group"],
        "Number of members of a share group. Reported by the broker that coordinates the group.",
    ),
    key(
        "raftline_share_group_backlog_records",
        Gauge,
        &["group"],
        "Lag of a share group, in records.",
    ),
    key(
        "raftline_share_group_in_flight_records",
        Gauge,
        &["group"],
        "Acquired, unacknowledged records.",
    ),
    key(
        "raftline_share_group_delayed_records",
        Gauge,
        &["group"],
        "Records that a share group holds back until their delivery time.",
    ),
    key(
        "raftline_share_group_pending_dead_letters",
        Gauge,
        &["group"],
        "Records of a share group that are waiting to be written to its dead-letter topic.",
    ),
    key(
        "raftline_share_group_oldest_record_age_seconds",
        Gauge,
        &["group"],
        "Age of the oldest record that a share group has not finished processing.",
    ),
    key(
        "raftline_share_records",
        Counter,
        &["event"],
        "Records of share groups by event: acquired, accepted, released, rejected, lock_expired, \
         dead_lettered, or skipped (given up without being written to a dead-letter topic).",
    ),
    key(
        "raftline_transactions",
        Counter,
        &["outcome"],
        "Transactions that this broker coordinated, by outcome: commit, abort, or forced_abort (aborted \
         by a timeout, an operator or a new producer instance).",
    ),
    key(
        "raftline_transactions_open",
        Gauge,
        &[],
        "Transactions that this broker coordinates and that are not complete.",
    ),
    key(
        "raftline_transactional_ids",
        Gauge,
        &[],
        "Transactional ids that this broker coordinates.",
    ),
    key(
        "raftline_transaction_timeout_max_seconds",
        Gauge,
        &[],
        "The value of --transaction-timeout-max-ms.",
    ),
    key(
        "raftline_oldest_transaction_age_seconds",
        Gauge,
        &[],
        "Longest time for which an open transaction has held back the last stable offset of a partition that this \
         broker leads. A restart resets it.",
    ),
    key(
        "raftline_topic_oldest_transaction_age_seconds",
        Gauge,
        &["topic"],
        "Longest time for which an open transaction has held back a last stable offset, among the topic's \
         partitions that this broker leads. Topics without an open transaction are omitted.",
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_docs_list_the_same_metrics_as_the_table() {
        let page = include_str!("../../../../docs/metrics.md");
        let found: Vec<&str> = page
            .lines()
            .filter(|line| line.starts_with("| `") && line.matches('|').count() == 5)
            .collect();

        let row = |key: &MetricKey| {
            let (suffix, kind) = match key.kind {
                Counter => ("_total", "counter"),
                Gauge => ("", "gauge"),
                Histogram => ("", "histogram"),
            };
            let labels: Vec<String> = key
                .labels
                .iter()
                .map(|label| format!("`{label}`"))
                .collect();

            let labels = if labels.is_empty() {
                "–".to_owned()
            } else {
                labels.join(", ")
            };

            format!(
                "| `{}{suffix}` | {kind} | {labels} | {} |",
                key.name, key.help
            )
        };
        let expected: Vec<String> = METRICS.iter().map(row).collect();

        assert!(
            found == expected,
            "update docs/metrics.md to:\n{}",
            expected.join("\n")
        );
    }
}
