//! A shard's configuration, which is fixed for the life of the process.

use crate::topic_configs::options::TopicOptions;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::ids::{BootId, Incarnation, Index, NodeId, Term};

/// The settings that a shard receives at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardConfig {
    /// The number of this shard (a set of Raft groups that are processed sequentially), from 0. Shard 0 runs the
    /// metadata group.
    pub shard: u32,
    /// The number of shards among which this broker's Raft groups are divided. A group belongs to shard `group %
    /// shards`.
    pub shards: u32,
    pub node: NodeId,
    /// The id of this broker's data directory.
    pub incarnation: Incarnation,
    /// An id that changes with every start of the process, so that peers can detect a restart.
    pub boot: BootId,
    /// The cluster's founding brokers, identical on every broker. They are the metadata group's initial voters.
    pub peers: Vec<NodeId>,
    /// The metadata group's term and log index at the time when this broker joined. Set only if the broker joined an
    /// existing cluster, or rejoined with a new disk.
    pub joined: Option<Joined>,
    /// The configured cluster name, which is written to the first metadata record.
    pub cluster_name: String,
    /// A random value that becomes the cluster id if this broker is the first controller.
    pub cluster_id_seed: u128,
    /// The random seed for election timeouts. It must differ between brokers.
    pub seed: u64,
    pub timings: Timings,
    /// The limit on unacknowledged bytes that a Raft leader has sent to one follower. One entry may be sent even if it
    /// exceeds the limit.
    pub in_flight_bytes_max: u64,
    /// The most idempotent producers in the partitions that this shard leads, counted once per partition.
    pub producers_max: usize,
    /// The number of metadata changes between snapshots: see [`SNAPSHOT_AFTER`](crate::limits::SNAPSHOT_AFTER).
    pub snapshot_after: usize,
    /// Whether a cluster that this broker founds starts with the balancer's automatic mode on.
    pub balances_new_cluster: bool,
    /// Whether writes and linearizable reads are rejected until
    /// [`Shard::confirm_metadata`](crate::Shard::confirm_metadata) is called. Otherwise, replicas that were down while
    /// their topic was deleted can elect a leader and acknowledge records, which are deleted when the controller returns.
    pub confirms_metadata: bool,
    pub defaults: TopicDefaults,
    /// This broker's `--default-*` options for topic configs.
    pub topic_options: TopicOptions,
}

impl ShardConfig {
    /// Returns the topic defaults, with the replication factor capped at the number of `brokers`.
    #[must_use]
    pub fn topic_defaults(&self, brokers: usize) -> TopicDefaults {
        let nodes = u32::try_from(brokers).unwrap_or(u32::MAX).max(1);
        TopicDefaults {
            replication: self.defaults.replication.min(nodes),
            ..self.defaults
        }
    }

    /// Returns the configuration of a cluster with one broker and one shard.
    #[cfg(test)]
    pub(crate) fn alone(node: NodeId) -> Self {
        Self {
            shard: 0,
            shards: 1,
            node,
            incarnation: Incarnation(1),
            boot: BootId(1),
            peers: alloc::vec![node],
            joined: None,
            cluster_name: String::from("test"),
            cluster_id_seed: 1,
            seed: 1,
            timings: Timings::default(),
            in_flight_bytes_max: crate::limits::IN_FLIGHT_BYTES_MAX,
            producers_max: usize::MAX,
            snapshot_after: crate::limits::SNAPSHOT_AFTER,
            balances_new_cluster: false,
            confirms_metadata: false,
            defaults: TopicDefaults::default(),
            topic_options: TopicOptions::default(),
        }
    }
}

/// The metadata group's term and log index at the time when this broker joined with an empty disk. The broker must
/// ignore older metadata, which may describe its earlier membership with a disk that is now lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Joined {
    /// The metadata group's term at the join.
    pub term: Term,
    /// The metadata log's index when this broker joined. The broker ignores metadata images older than this.
    pub applied: Index,
}

/// A shard's timeouts and intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timings {
    /// The interval between heartbeats to each peer.
    pub heartbeat_interval: Duration,
    /// The heartbeat timeout, after which a silent peer is considered down.
    pub heartbeat_timeout: Duration,
    /// A shard is considered stuck once handling one batch of events, or one fsync, takes this long.
    pub stuck: Duration,
    /// The wall clock is considered wrong if it jumps by more than this, or differs by more than this from the median
    /// of the brokers' clocks.
    pub clock_off_max: Duration,
    /// A wall clock that was considered wrong is trusted again after it has stayed within `clock_off_max` of the other
    /// brokers' clocks for this long.
    pub clock_settle: Duration,
    /// A peer is considered down this long after its connection breaks, unless a heartbeat from it arrives in the
    /// meantime.
    pub disconnect_grace: Duration,
    /// The minimum election timeout.
    pub election_min: Duration,
    /// The maximum election timeout. The random spread keeps two replicas from campaigning at once.
    pub election_max: Duration,
    /// A leader probes a follower again after this long without progress.
    pub resend: Duration,
    /// The number of produced batches per second from which a shard delays announcing commits to followers.
    pub busy_batches_per_second: u32,
    /// The interval between retention checks.
    pub retention_interval: Duration,
    /// The interval at which commit indexes are saved to disk, so that a restart knows which entries were committed.
    pub commit_hint_interval: Duration,
    /// The time limit for transferring all leaderships during shutdown.
    pub drain_limit: Duration,
    /// How long a broker must be healthy before it again leads the partitions for which it is the preferred leader.
    /// With `None`, leadership is not moved back.
    pub preferred_after: Option<Duration>,
    /// How long a voter of the metadata group may be down before another broker replaces it as a voter. With `None`,
    /// voters are not replaced automatically. The balancer's automatic mode caps the time at its `replace_after`.
    pub voter_replaced_after: Option<Duration>,
    /// How much faster one broker's monotonic clock may run than another's, in percent. `None` means unknown, and
    /// disables leader leases.
    pub clock_drift_percent: Option<u8>,
}

impl Timings {
    /// Returns how long a busy shard with few partitions waits for the next batch before it announces a commit.
    pub(crate) fn notice_delay_min(&self) -> Duration {
        self.resend / 2
    }
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            heartbeat_interval: Duration::from_millis(100),
            heartbeat_timeout: Duration::from_secs(1),
            stuck: Duration::from_secs(2),
            clock_off_max: Duration::from_secs(60),
            clock_settle: Duration::from_secs(60),
            disconnect_grace: Duration::from_millis(200),
            election_min: Duration::from_millis(300),
            election_max: Duration::from_millis(900),
            resend: Duration::from_millis(200),
            busy_batches_per_second: 200,
            retention_interval: Duration::from_secs(30),
            commit_hint_interval: Duration::from_secs(1),
            drain_limit: Duration::from_secs(3),
            preferred_after: Some(Duration::from_secs(30)),
            voter_replaced_after: Some(Duration::from_secs(300)),
            clock_drift_percent: None,
        }
    }
}

/// The values that a new topic gets unless its creator specifies them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicDefaults {
    pub partitions: u32,
    /// The replication factor, capped at the number of brokers.
    pub replication: u32,
}

impl Default for TopicDefaults {
    fn default() -> Self {
        Self {
            partitions: 3,
            replication: 3,
        }
    }
}
