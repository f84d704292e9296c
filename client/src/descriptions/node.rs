//! The status, health and diagnostics that a broker reports about itself.

received! {
    /// A broker's process, disk, replicas and peers.
    NodeStatus = NodeStatusReply {
        node: u32,
        /// The id of the data directory, in hex.
        incarnation: String,
        /// The program's version.
        version: String,
        /// Milliseconds since its process started.
        uptime_ms: u64,
        /// The free space on the data directory's disk.
        disk_free_bytes: u64,
        /// The free space below which produce requests are rejected with DISK_FULL.
        disk_reserve_bytes: u64,
        replicas: Vec<ReplicaStatus>,
        peers: Vec<PeerStatus>,
        /// The broker's own report of its condition.
        condition: Option<Condition>,
        /// The number of invariant violations since startup. They indicate a bug, or a faulty peer or disk. `alarms`
        /// has the most recent ones.
        alarm_count: u64,
        alarms: Vec<AlarmStatus>,
        /// The number of open file descriptors. `descriptors_max` is the limit.
        descriptors_open: u64,
        descriptors_max: u64,
        /// The longest fsync of the last minute in milliseconds, or 0 if none took over a second.
        slow_sync_ms: u64,
        /// True if the connection limit closed or delayed a connection within the last minute.
        connections_refused: bool,
        /// The free and total inodes of the disk. Both are zero if the file system does not report them.
        files_free: u64,
        files_max: u64,
        /// True if a log had to wait for a file descriptor within the last minute.
        descriptors_short: bool,
        /// The cluster's feature level as known to this broker. `feature_level_max` is the highest level that the
        /// broker supports. Brokers that support only level 1 report neither.
        feature_level: u32,
        feature_level_max: u32,
        dropped: Option<Dropped>,
        /// The results of the health checks. Absent from older brokers.
        health: Option<NodeHealth>,
        /// The resource usage. Absent from older brokers.
        spent: Option<Spent>,
    }

    /// A broker's resource usage since it started.
    Spent = Spent {
        /// An id that changes with every restart.
        boot: u64,
        /// The CPU time of all threads, in microseconds.
        cpu_us: u64,
        sync_rounds: u64,
        synced_files: u64,
        /// The bytes appended to the logs of its replicas.
        appended_bytes: u64,
    }

    /// The results of a broker's health checks. Each list holds human-readable reasons for failure, and is empty if the
    /// check passes.
    NodeHealth = NodeHealth {
        /// Why the broker is not live and should be restarted.
        not_live: Vec<String>,
        /// Why the broker is not ready for clients: it has not joined, is still catching up, or is stopping.
        not_ready: Vec<String>,
        /// Why stopping the broker now could make partitions unavailable.
        not_safe_to_stop: Vec<String>,
        /// Problems that need an operator but do not stop the broker, such as an expiring certificate.
        warnings: Vec<String>,
    }

    /// Counts of the messages dropped since startup. Senders retry the ones that matter.
    Dropped = Dropped {
        /// Messages for partitions that this broker does not host.
        to_unknown_groups: u64,
        /// Messages for partitions that are not open.
        to_closed_groups: u64,
        /// Messages to peers whose send queue was full.
        to_busy_peers: u64,
        /// Messages from peers that arrived corrupt.
        damaged: u64,
    }

    /// The health state that a broker reports to its peers.
    Condition = Condition {
        /// The shards (sets of partitions that one thread processes) that make no progress because their thread or disk
        /// hangs.
        stuck_shards: Vec<u32>,
        /// The disk is full, so produce requests are rejected.
        disk_full: bool,
        /// The wall clock jumped or differs from the other brokers'. Time-based retention is paused.
        clock_off: bool,
        /// Fsyncs have been slow for a while, so leadership moves to other brokers.
        disk_slow: bool,
    }

    /// An invariant violation, which indicates a bug, or a faulty peer or disk.
    AlarmStatus = AlarmStatus {
        group: u64,
        /// The affected topic. Empty for the metadata group and for deleted topics.
        topic: String,
        partition: u32,
        text: String,
    }

    /// The Raft state of one replica.
    ReplicaStatus = ReplicaStatus {
        group: u64,
        /// The replica's topic. Empty for the metadata group.
        topic: String,
        partition: u32,
        /// One of "leader", "follower", "candidate" and "pre-candidate", or a special state. With "stuck" (the shard hangs),
        /// "opening" and "busy", the fields below are zero. A "voteless" replica is closed until its peers report their
        /// terms, and reports only its log bounds. A "joining" follower lost its vote state and does not count toward a
        /// majority yet.
        role: String,
        term: u64,
        /// The leader known to this replica.
        leader_node: Option<u32>,
        /// The voters of the current Raft membership. `learners` lists the non-voting replicas.
        voters: Vec<u32>,
        learners: Vec<u32>,
        /// The index of the last log entry. `commit_index` is the last entry known to be committed, and `durable_index`
        /// the last one fsynced on this broker.
        last_index: u64,
        commit_index: u64,
        durable_index: u64,
        /// The first record's offset. `high_watermark` follows the last committed record, and `end_offset` the last
        /// appended one.
        start_offset: u64,
        high_watermark: u64,
        end_offset: u64,
        /// The followers' progress. Empty unless this replica is the leader.
        followers: Vec<FollowerStatus>,
        /// Why the replica is closed, if it failed.
        failure: String,
        /// The term of the last entry.
        last_term: u64,
        /// The previous voters, until this replica knows that a membership change is committed. Their majority may still be
        /// required.
        voters_before: Vec<u32>,
        /// The milliseconds since this replica last knew a leader. `last_leader_node` is the last leader that it has
        /// seen since startup.
        leaderless_ms: Option<u64>,
        last_leader_node: Option<u32>,
    }

    /// A follower's progress, as seen by the leader.
    FollowerStatus = FollowerStatus {
        node: u32,
        /// The last index known to be durable on the follower.
        matched_index: u64,
        /// Whether the follower's broker is up.
        alive: bool,
        /// The follower's approximate lag in bytes.
        bytes_behind: u64,
        /// The recent catch-up rate, or zero if the follower is not catching up.
        bytes_per_second: u64,
    }

    /// A broker's configuration and recent log lines.
    Diagnostics = ReadDiagnosticsReply {
        /// The output of `raftlined --print-config`, without secrets.
        config: String,
        /// The most recent log lines, up to 1 MiB.
        log: String,
    }

    /// The latency breakdown of one produce request on the leader.
    ProduceTrace = TraceProduceReply {
        /// The trace id: 32 hex digits, as in the broker's log, in metric exemplars and in OTLP.
        trace_id: String,
        leader_node: u32,
        base_offset: u64,
        /// The request's stages, sorted by start time. Fsyncs overlap each other and the commit.
        stages: Vec<TraceStage>,
    }

    /// One stage of a produce request. See docs/tracing.md for the stages.
    TraceStage = TraceStage {
        name: String,
        /// The follower that performed the fsync, if this is a follower's fsync stage ("sync there").
        node: Option<u32>,
        /// The start, in microseconds since the request was admitted.
        from_us: u64,
        /// The end, or `None` if the stage was still running a second after the response.
        up_to_us: Option<u64>,
    }

    /// The state of the connection to another broker.
    PeerStatus = PeerStatus {
        node: u32,
        /// The peer's host:port.
        address: String,
        /// Whether this broker is connected to the peer.
        connected: bool,
        /// Whether the peer's heartbeats arrive.
        alive: bool,
        /// Why the last connection was refused or broke.
        last_error: String,
        /// The condition that the peer last reported.
        condition: Option<Condition>,
    }
}
