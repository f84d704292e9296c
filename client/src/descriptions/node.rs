//! The status, health and diagnostics that a broker reports about itself.

use crate::wire::Convert;
use raftline_proto::api;

exchanged! {
    /// A broker's process, disk, replicas and peers.
    NodeStatus = NodeStatusReply {
        node: u32,
        /// The random id of the broker's data directory, in hex.
        incarnation: String,
        /// The program's version.
        version: String,
        /// The milliseconds since the broker's process started.
        uptime_ms: u64,
        /// The free space on the data directory's disk.
        disk_free_bytes: u64,
        /// The free space below which produce requests are rejected with DISK_FULL.
        disk_reserve_bytes: u64,
        replicas: Vec<ReplicaStatus>,
        peers: Vec<PeerStatus>,
        /// The broker's own report of stalled threads, a full or slow disk, and a wrong clock.
        condition: Option<Condition>,
        /// The number of internal checks that have failed since the broker started. Such a failure indicates a bug, or
        /// a faulty peer or disk.
        alarm_count: u64,
        /// The most recent failures of internal checks.
        alarms: Vec<AlarmStatus>,
        /// The number of file descriptors that the broker has open.
        descriptors_open: u64,
        /// The most file descriptors that the broker may have open.
        descriptors_max: u64,
        /// The longest fsync of the last minute in milliseconds, or 0 if none took over a second.
        slow_sync_ms: u64,
        /// True if the connection limit closed or delayed a connection within the last minute.
        connections_refused: bool,
        /// The number of free inodes on the data directory's disk, or zero if the file system does not report inodes.
        files_free: u64,
        /// The total number of inodes on the data directory's disk, or zero if the file system does not report inodes.
        files_max: u64,
        /// True if, within the last minute, the broker had to delay opening a log file because no file descriptor was
        /// available.
        descriptors_short: bool,
        /// The cluster's feature level, as known to this broker.
        feature_level: u32,
        /// The highest feature level that this broker supports.
        feature_level_max: u32,
        dropped: Option<Dropped>,
        /// The results of the broker's health checks.
        health: Option<NodeHealth>,
        /// The broker's resource usage since it started.
        spent: Option<Spent>,
    }

    /// A broker's resource usage since it started.
    Spent = Spent {
        /// An id of the broker's process, which changes with every restart.
        boot: u64,
        /// The CPU time of all threads, in microseconds.
        cpu_us: u64,
        sync_rounds: u64,
        synced_files: u64,
        /// The bytes appended to the logs of the broker's replicas.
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
        /// The warnings about cluster links, which `warnings` does not repeat.
        link_warnings: Vec<LinkWarning>,
        /// The warnings about the bucket and backups, which `warnings` does not repeat.
        bucket_warnings: Vec<BucketWarning>,
        /// The balancer's warnings, which `warnings` does not repeat. Only the controller has any.
        balancer_warnings: Vec<BalancerWarning>,
    }

    /// A problem that the balancer cannot solve.
    BalancerWarning = BalancerWarning {
        /// `paused`, `stuck_replicas`, `full_disk` or `full_memory`. Later versions may add kinds.
        kind: String,
        /// The cause and the next step.
        message: String,
        /// The number of affected partitions, or 0 if the warning is not about particular ones.
        partitions: u64,
    }

    /// A warning about one broker's use of the bucket.
    BucketWarning = BucketWarning {
        /// `failing`, `lagging`, `backup_old`, `backup_damaged`, `inherited`, `missing` or `unverified`.
        /// Later versions may add kinds.
        kind: String,
        /// The cause and the next step. It can quote the object store, so escape it before printing.
        message: String,
        /// The number of affected partitions, or 0 if the warning is not about particular ones.
        partitions: u64,
    }

    /// A warning about the part of a cluster link that one broker runs.
    LinkWarning = LinkWarning {
        link: String,
        /// `stopped`, `failing` or `lagging`. Later versions may add kinds.
        kind: String,
        /// The cause and the next step. It can quote the source cluster, so escape it before printing.
        message: String,
        /// The number of affected partitions, or 0 if the warning is about the link's metadata.
        partitions: u64,
    }

    /// Counts of the broker-to-broker messages that were dropped since startup. A sender retransmits a dropped message
    /// if it is still needed.
    Dropped = Dropped {
        /// Messages for partitions that this broker does not host.
        to_unknown_groups: u64,
        /// Messages for partitions whose replica on this broker is offline or still starting.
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
        /// True if the disk is full, so that produce requests are rejected.
        disk_full: bool,
        /// True if the broker's wall clock has jumped, or differs from the other brokers' clocks. Time-based retention
        /// is then paused.
        clock_off: bool,
        /// True if fsyncs have been slow for a while. The broker then hands its partition leaderships to other brokers.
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
        /// The replica's Raft role ("leader", "follower", "candidate" or "pre-candidate"), or one of these states:
        /// - "opening", "busy" or "stuck" (the replica's thread or disk hangs): the fields below are zero.
        /// - "voteless": the replica lost its stored term and vote. It stays offline until its peers report their
        ///   terms, and reports only the start and end of its log.
        /// - "joining": a follower that lost its stored term and vote, and does not count toward a majority yet.
        role: String,
        term: u64,
        /// The leader known to this replica.
        leader_node: Option<u32>,
        /// The voting replicas in the current Raft membership.
        voters: Vec<u32>,
        /// The replicas that receive the log but do not vote.
        learners: Vec<u32>,
        /// The index of the last entry in this replica's log.
        last_index: u64,
        /// The index of the last entry that this replica knows to be committed.
        commit_index: u64,
        /// The index of the last entry that this broker has fsynced.
        durable_index: u64,
        /// The offset of the first record in this replica's log.
        start_offset: u64,
        /// The offset after the last committed record.
        high_watermark: u64,
        /// The offset after the last appended record, whether or not it is committed.
        end_offset: u64,
        /// The followers' progress. Empty unless this replica is the leader.
        followers: Vec<FollowerStatus>,
        /// The error that took the replica offline, or an empty string if there was none.
        failure: String,
        /// The term of the last entry.
        last_term: u64,
        /// The voters before the latest membership change. They are listed until this replica knows that the change is
        /// committed, because until then a majority of them may still be required.
        voters_before: Vec<u32>,
        /// The milliseconds since this replica last knew of a leader.
        leaderless_ms: Option<u64>,
        /// The last leader that this replica has seen since its broker started.
        last_leader_node: Option<u32>,
        /// The offset below which every transaction has ended. Replicas that are not running do not report it.
        last_stable_offset: Option<u64>,
        /// The open transaction that determines the last stable offset, if there is one.
        oldest_transaction: Option<super::OpenTransaction>,
        /// The size of the replica's log. Replicas that are not running do not report it.
        log_bytes: Option<u64>,
        /// Why the replica's coordinator or table cannot load its log. Empty if it can, or if the partition has neither.
        load_failure: String,
        /// How long the replica's coordinator or table has been busy with one step. `None` unless that is far too long.
        stalled_ms: Option<u64>,
    }

    /// A follower's progress, as seen by the leader.
    FollowerStatus = FollowerStatus {
        node: u32,
        /// The last index known to be durable on the follower.
        matched_index: u64,
        /// Whether the follower's broker is up.
        alive: bool,
        /// The approximate number of bytes by which the follower's log lags behind the leader's.
        bytes_behind: u64,
        /// The recent catch-up rate, or zero if the follower is not catching up.
        bytes_per_second: u64,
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
        /// The peer's last report of stalled threads, a full or slow disk, and a wrong clock.
        condition: Option<Condition>,
    }
}

received! {
    /// A broker's configuration and recent log lines.
    Diagnostics = ReadDiagnosticsReply {
        /// The output of `raftlined --print-config`, without secrets.
        config: String,
        /// The most recent log lines, up to 1 MiB.
        log: String,
    }

    /// The client connections of one broker.
    ClientConnections = ListClientsReply {
        /// Up to 10,000 connections, starting with the one that has transferred the most bytes.
        connections: Vec<ClientConnection>,
        /// The number of connections, including those that are not listed.
        total: u64,
    }

    /// A client's connection to a broker.
    ClientConnection = ClientConnection {
        /// The client's IP address and port.
        address: String,
        /// The name of the listener that accepted the connection.
        listener: String,
        /// "kafka", "grpc", "http", "etcd" or "redis".
        protocol: String,
        tls: bool,
        /// The principal of the latest request, such as `User:ann`.
        principal: String,
        /// The client id of the latest request.
        client_id: String,
        /// The time since the connection was opened.
        age_ms: u64,
        /// The bytes that the broker has received on the connection.
        received_bytes: u64,
        /// The bytes that the broker has sent on the connection.
        sent_bytes: u64,
    }

    /// A broker's log level, in the format of `--log-level`.
    LogLevel = LogLevelReply {
        /// The level in effect.
        level: String,
        /// The level with which the broker started.
        configured_level: String,
    }

    /// The latency breakdown of one produce request on the leader.
    ProduceTrace = TraceProduceReply {
        /// The trace id: 32 hex digits, as in the broker's log, in metric exemplars and in OTLP.
        trace_id: String,
        leader_node: u32,
        base_offset: u64,
        /// The stages of the produce request, sorted by start time. Stages can overlap: the replicas' fsyncs run in
        /// parallel with each other and with the wait for the commit.
        stages: Vec<TraceStage>,
    }

    /// One stage of a produce request. See docs/tracing.md for the stages.
    TraceStage = TraceStage {
        name: String,
        /// The follower that performed the fsync. Set only for the stage named "sync there", which is an fsync on a
        /// follower.
        node: Option<u32>,
        /// The start of the stage, in microseconds since the broker accepted the request.
        from_us: u64,
        /// The end of the stage, in microseconds since the broker accepted the request. `None` if the stage was still
        /// running a second after the response.
        up_to_us: Option<u64>,
    }
}

impl NodeStatus {
    /// Converts the status back to a message, for the CLI's health check.
    #[doc(hidden)]
    #[must_use]
    pub fn to_message(&self) -> api::NodeStatusReply {
        self.clone().convert()
    }
}

impl ReplicaStatus {
    #[doc(hidden)]
    #[must_use]
    pub fn to_message(&self) -> api::ReplicaStatus {
        self.clone().convert()
    }
}
