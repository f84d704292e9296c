//! What a broker says of itself.

received! {
    /// A broker's process, disk, replicas and peers.
    NodeStatus = NodeStatusReply {
        node: u32,
        /// Hex: its disk.
        incarnation: String,
        /// The program's version.
        version: String,
        /// Milliseconds since its process started.
        uptime_ms: u64,
        /// On the data directory's disk.
        disk_free_bytes: u64,
        /// Below this, produces are refused with DISK_FULL.
        disk_reserve_bytes: u64,
        replicas: Vec<ReplicaStatus>,
        peers: Vec<PeerStatus>,
        /// How it says it is itself.
        condition: Option<Condition>,
        /// What cannot be unless there is a bug, or a peer or disk lies: how often since the start, and the last of them.
        alarm_count: u64,
        alarms: Vec<AlarmStatus>,
        /// Descriptors of its process: how many are open, and how many may be.
        descriptors_open: u64,
        descriptors_max: u64,
        /// The longest sync of the last minute, if one took over a second, in milliseconds; else 0.
        slow_sync_ms: u64,
        /// Connections were closed, or waited for a descriptor, within the last minute, since there was no place for them.
        connections_refused: bool,
        /// How many more files its disk takes (inodes), and how many it takes at all. Zeros where the file system does not say.
        files_free: u64,
        files_max: u64,
        /// Logs had to wait for a descriptor within the last minute.
        descriptors_short: bool,
        /// What its cluster may write, as far as it knows, and the highest level that it knows itself. Since level 2.
        feature_level: u32,
        feature_level_max: u32,
        dropped: Option<Dropped>,
        /// What it answers those who decide over its process. Missing: an older version does not say.
        health: Option<NodeHealth>,
        /// Missing: an older version does not say.
        spent: Option<Spent>,
    }

    /// What a broker's process has done since it began.
    Spent = Spent {
        /// Another process has another.
        boot: u64,
        /// Processor time of all its threads.
        cpu_us: u64,
        sync_rounds: u64,
        synced_files: u64,
        /// To the logs of its replicas.
        appended_bytes: u64,
    }

    /// Each list says what is against it, for people, and is empty if nothing is.
    NodeHealth = NodeHealth {
        /// That the process goes on: else start it again.
        not_live: Vec<String>,
        /// That it serves clients: it has joined, has caught up since its start, and is not about to stop.
        not_ready: Vec<String>,
        /// That it could stop now, and all partitions would be served on.
        not_safe_to_stop: Vec<String>,
        /// What needs an operator though the broker serves: a certificate that expires, say.
        warnings: Vec<String>,
    }

    /// Messages that a broker left unanswered since its start. Whatever matters is sent again.
    Dropped = Dropped {
        /// For partitions that it does not have: not yet, or no more.
        to_unknown_groups: u64,
        /// For partitions that are not open.
        to_closed_groups: u64,
        /// To peers, which took no more at that moment.
        to_busy_peers: u64,
        /// From peers, and damaged on the way.
        damaged: u64,
    }

    /// How a broker is, as far as others have to know.
    Condition = Condition {
        /// Shards that do not go on: their thread or their disk hangs.
        stuck_shards: Vec<u32>,
        /// Its disk takes no records.
        disk_full: bool,
        /// Its wall clock jumped, or is off the others': it lets no record go by age.
        clock_off: bool,
        /// Its syncs have been slow for a while: others lead.
        disk_slow: bool,
    }

    /// What cannot be unless there is a bug, or a peer or disk lies.
    AlarmStatus = AlarmStatus {
        group: u64,
        /// Empty for the coordinator, and for what is deleted.
        topic: String,
        partition: u32,
        text: String,
    }

    /// One copy of a partition in Raft's terms.
    ReplicaStatus = ReplicaStatus {
        group: u64,
        /// Empty for the coordinator.
        topic: String,
        partition: u32,
        /// "leader", "follower", "candidate", "pre-candidate". Where the replica could not be asked, and all below is zero: "stuck"
        /// (its shard does not go on), "opening" (it is not open yet), "busy". "voteless" if it is closed until others have told
        /// their terms: only the ends of its log are told then.
        /// "joining" for a follower that has lost its votes, and adds nothing to a majority yet.
        role: String,
        term: u64,
        /// Whom it follows, or itself.
        leader_node: Option<u32>,
        /// The membership in force here: who votes, and who only holds a copy.
        voters: Vec<u32>,
        learners: Vec<u32>,
        /// The last entry, the last one known committed, and the last one on this broker's stable storage.
        last_index: u64,
        commit_index: u64,
        durable_index: u64,
        /// The first record's offset, and the offsets after the last committed and the last appended record.
        start_offset: u64,
        high_watermark: u64,
        end_offset: u64,
        /// What a leader knows of its followers; empty elsewhere.
        followers: Vec<FollowerStatus>,
        /// Why the replica is closed, if it failed.
        failure: String,
        /// The term of the last entry.
        last_term: u64,
        /// While the voters change, and until that is known here to be committed: those of before, of whom a majority may be needed still.
        voters_before: Vec<u32>,
        /// For how long it has known of no leader, in milliseconds, and who led before, if it has seen one since its start.
        leaderless_ms: Option<u64>,
        last_leader_node: Option<u32>,
    }

    /// What a leader knows of another replica.
    FollowerStatus = FollowerStatus {
        node: u32,
        /// Known durable there through this entry.
        matched_index: u64,
        /// Whether its node answers.
        alive: bool,
        /// How much of the leader's log it lacks, about.
        bytes_behind: u64,
        /// How fast it caught up lately; zero if it does not.
        bytes_per_second: u64,
    }

    /// What helps to find out what a broker has done.
    Diagnostics = ReadDiagnosticsReply {
        /// As `raftlined --print-config` has it, without secrets.
        config: String,
        /// The last lines of its process, up to 1 MiB.
        log: String,
    }

    /// Where one record's time went in its leader.
    ProduceTrace = TraceProduceReply {
        /// 32 hex digits, as in the broker's log, in exemplars and in OTLP.
        trace_id: String,
        leader_node: u32,
        base_offset: u64,
        /// By their beginnings. Syncs overlap each other and the commit.
        stages: Vec<TraceStage>,
    }

    /// One step on the way; docs/tracing.md explains them.
    TraceStage = TraceStage {
        name: String,
        /// The follower of "sync there".
        node: Option<u32>,
        /// Microseconds since the request was let in.
        from_us: u64,
        /// `None`: it had not ended a second after the answer.
        up_to_us: Option<u64>,
    }

    /// Another broker, as this one hears it.
    PeerStatus = PeerStatus {
        node: u32,
        /// host:port
        address: String,
        /// Whether this broker's connection to it stands.
        connected: bool,
        /// Whether it gives signs of life.
        alive: bool,
        /// Why the last connection was refused or broke.
        last_error: String,
        /// How it said it is.
        condition: Option<Condition>,
    }
}
