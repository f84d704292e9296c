//! The configuration that a seed determines before a run: the cluster, its timings, the workload and the faults. Each
//! kind of fault is randomly enabled, and then given a random intensity.

mod balancer;
mod cluster_link;
mod machines;
mod tiering;
mod topic_changes;
mod topology;

pub use balancer::{BalancerLoad, Scenario};
pub use cluster_link::LinkLoad;
pub use machines::{CounterLoad, Grouping, RedisLoad, ShareLoad, TableLoad, TransactionLoad};
pub use tiering::BucketLoad;

use std::time::Duration;

use raftline_proto::ids::TopicId;
use raftline_shard::config::Timings;

use super::network::Rules;
use super::random::{Odds, Random};

/// The complete configuration of one run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed from which this plan was generated.
    pub seed: u64,
    pub family: Family,
    /// The total number of nodes.
    pub nodes: u32,
    /// The number of initial nodes, which are the voters of the metadata group. The others join later.
    pub founders: u32,
    /// Shards per node.
    pub shards: u32,
    /// The timeouts and intervals that the brokers use.
    pub timings: Timings,
    /// The limit on the unacknowledged bytes that a Raft leader sends to each follower. With a tiny limit, entries are
    /// sent one by one.
    pub in_flight_bytes_max: u64,
    /// The number of metadata changes between two snapshots.
    pub snapshot_after: usize,
    /// The approximate limit on the log files that each shard keeps open while it is not processing events.
    pub files_open_max: usize,
    /// The `segment.bytes` of all topics.
    pub segment_bytes: u64,
    /// The partition count of each topic.
    pub topics: Vec<u32>,
    /// The network's behaviour until the faults stop.
    pub network: Rules,
    pub disks: Disks,
    /// The recurring faults, each with its mean interval.
    pub faults: Vec<(Fault, Duration)>,
    /// The producers and consumers.
    pub load: Load,
    /// Compaction, retention and operator activity.
    pub upkeep: Upkeep,
    /// Consumer groups, if there are any.
    pub grouping: Option<Grouping>,
    /// Transactional applications and `read_committed` readers, if there are any.
    pub transactions: Option<TransactionLoad>,
    /// The chance that a new leader is isolated or killed soon after its election.
    pub short_reigns: Odds,
    /// The initial period without faults.
    pub grace: Duration,
    /// The virtual time at which the simulator stops injecting faults.
    pub safety: Duration,
    /// True for a long run that checks for unbounded growth.
    pub is_watched: bool,
}

/// The way in which a seed is turned into a plan.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Workload {
    /// The seed alone chooses the clients.
    #[default]
    Standard,
    /// The seed's plan also gets a replicated counter.
    Counter,
    /// The seed's plan also gets a topic that a cluster link copies.
    Link,
    /// The seed's topics are also uploaded to a faulty bucket, and backed up.
    Bucket,
    /// The seed's cluster gets four to six brokers, and balances itself.
    Balancer,
    /// The seed's cluster gets five brokers, and a topic that is changed while it is cut off from the controller.
    TopicChanges,
}

impl Workload {
    /// Generates the plan for `seed`.
    #[must_use]
    pub fn plan(self, seed: u64) -> Plan {
        let mut plan = Plan::draw(seed);
        match self {
            Self::Standard => {}
            Self::Counter => plan.draw_counter(&mut Random::from_seed(seed ^ 0xc047)),
            Self::Link => plan.draw_link(&mut Random::from_seed(seed ^ 0x1174)),
            Self::Bucket => plan.draw_bucket(&mut Random::from_seed(seed ^ 0xb0c7)),
            Self::Balancer => plan.draw_balancer(&mut Random::from_seed(seed ^ 0xba1a)),
            Self::TopicChanges => plan.draw_changing_topic(&mut Random::from_seed(seed ^ 0xc4a9)),
        }

        plan
    }
}

/// A preset of timings and sizes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Timings and sizes close to production's.
    Plain,
    /// Tiny segments, fast elections, slow fsyncs and many faults, which make rare interleavings common.
    Adversarial,
}

/// The latency of fsyncs.
#[derive(Clone, Copy, Debug)]
pub struct Disks {
    /// The minimum duration of an fsync.
    pub sync_min: Duration,
    /// The maximum duration of an fsync that does not stall.
    pub sync_max: Duration,
    /// The chance that an fsync takes up to [`Disks::stall_max`].
    pub stall: Odds,
    /// The maximum duration of a stalled fsync.
    pub stall_max: Duration,
}

/// A kind of failure or operator action that the simulator injects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// A process is killed; its writes stay in the page cache.
    Kill,
    /// A node loses power: unsynced writes are lost, kept or torn.
    PowerLoss,
    /// All nodes lose power at once.
    PowerLossOfAll,
    /// A process dies after performing only some of the writes and sends that one batch of events caused.
    CrashInTurn,
    /// The network splits into two parts.
    Partition,
    /// Messages between some nodes are dropped in one direction.
    OneWay,
    /// A connection breaks and is re-established.
    Reset,
    /// A process is suspended for a while.
    Pause,
    /// One shard's thread hangs for a while; the others continue.
    PauseShard,
    /// A disk's fsyncs hang for a while.
    HangDisk,
    /// A wall clock jumps.
    ClockJump,
    /// A disk becomes slow for a while.
    SlowDisk,
    /// A disk fills up, and is freed later.
    DiskFull,
    /// The next fsync on a disk fails, and the process exits.
    SyncFails,
    /// An operator transfers a partition's leadership.
    Transfer,
    /// A log on a running node is corrupted: a flipped bit, a lost or misdirected sector, or a shortened file.
    Rot,
    /// A node restarts with a rolled-back or incomplete disk, and gets its intact disk back later.
    WrongDisk,
    /// A node loses its disk, and rejoins with an empty one.
    LostDisk,
    /// A node's file of Raft terms and votes is corrupted, and the node rejoins after learning the terms from its
    /// peers.
    LostVotes,
    /// A partition loses a majority of its replicas, and an operator recovers it.
    LostMajority,
    /// All nodes but one lose their disks; an operator recovers the metadata and partitions, and the others rejoin
    /// empty.
    LostBrokers,
    /// A partition grows from one replica to two. The first replica then loses its log and its stored term and vote,
    /// and an operator recovers the partition from the second.
    LostFounder,
    /// A process can open few or no more files for a while.
    FewDescriptors,
    /// A running node is drained and removed, and rejoins with an empty disk.
    Retirement,
}

/// The number and behaviour of producers and consumers.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The number of idempotent producers per partition.
    pub idempotent: u32,
    /// The number of non-idempotent producers per partition.
    pub plain: u32,
    /// The number of consumers per partition.
    pub consumers: u32,
    /// The maximum number of batches that an idempotent producer has in flight.
    pub window: u64,
    /// The maximum number of records in a batch.
    pub records_max: u32,
    /// The maximum number of filler bytes in a record's value.
    pub value_bytes_max: usize,
    /// The mean pause between two batches of a producer.
    pub pause: Duration,
    /// The maximum one-way latency between a client and a node.
    pub delay_max: Duration,
    /// The chance that a request is delayed by up to several seconds, often past its timeout.
    pub straggler: Odds,
    /// The timeout of a client's request.
    pub patience: Duration,
}

/// The background activity of a run: compaction, retention, deletions and operator commands.
#[derive(Clone, Debug, Default)]
pub struct Upkeep {
    /// The configs of each topic, other than `segment.bytes`.
    pub configs: Vec<Vec<(&'static str, String)>>,
    /// The number of distinct keys in a compacted topic.
    pub keys: u64,
    /// The mean pause between requests that delete records of an uncompacted topic, or `None` for no such requests.
    pub erasures: Option<Duration>,
    /// The settings of the client that creates and alters extra topics, if enabled.
    pub meddling: Option<Meddling>,
    /// The mean pause between a client's schema changes, if enabled.
    pub registering: Option<Duration>,
    /// The mean pause between partition reassignments, if enabled.
    pub moving: Option<Duration>,
    /// The settings of a table with its own clients, if there is one.
    pub table: Option<TableLoad>,
    /// The settings of a sharded Redis table with its own clients, if there is one.
    pub redis: Option<RedisLoad>,
    pub shares: Option<ShareLoad>,
    /// The settings of the replicated counter, which only [`Workload::Counter`] adds.
    pub counter: Option<CounterLoad>,
    /// The settings of the cluster link, which [`Workload::Link`] adds, and sometimes [`Workload::Bucket`].
    pub link: Option<LinkLoad>,
    /// The settings of the bucket, which only [`Workload::Bucket`] adds.
    pub bucket: Option<BucketLoad>,
    /// The settings of the balancer, which only [`Workload::Balancer`] adds.
    pub balancer: Option<BalancerLoad>,
    /// Whether the run has the topic that [`Workload::TopicChanges`] adds.
    pub has_changing_topic: bool,
}

/// The settings for creating and altering extra topics that have no producers.
#[derive(Clone, Copy, Debug)]
pub struct Meddling {
    /// The mean pause between two changes.
    pub pause: Duration,
    /// Whether each topic is deleted after its last change.
    pub deletes: bool,
}

impl Upkeep {
    /// Returns whether records can be removed by compaction, retention or request.
    #[must_use]
    pub fn removes_records(&self) -> bool {
        self.erasures.is_some()
            || self.table.is_some()
            || self.redis.is_some()
            || self.shares.is_some()
            || self.counter.is_some()
            || self.link.is_some()
            || self.has_changing_topic
            || self.configs.iter().any(|configs| !configs.is_empty())
    }

    /// Returns a topic's `retention.bytes` and `retention.ms`, each `None` if it is not set.
    #[must_use]
    pub fn retention(&self, topic: TopicId) -> (Option<u64>, Option<i64>) {
        let nth = usize::try_from(topic.0)
            .ok()
            .and_then(|id| id.checked_sub(1));
        let configs = nth
            .and_then(|nth| self.configs.get(nth))
            .map_or(&[][..], |configs| &configs[..]);
        let value = |name| {
            configs
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, value)| value)
        };
        let bytes = value("retention.bytes").map(|bytes| bytes.parse().expect("a number of bytes"));

        (
            bytes,
            value("retention.ms").map(|ms| ms.parse().expect("a number of milliseconds")),
        )
    }

    /// Returns the largest `retention.ms` of any topic, or `None` if no topic sets it.
    #[must_use]
    pub fn retention_ms_max(&self) -> Option<u64> {
        let ages = self
            .configs
            .iter()
            .flatten()
            .filter(|(name, _)| *name == "retention.ms");
        ages.map(|(_, ms)| ms.parse().expect("a number of milliseconds"))
            .max()
    }
}

impl Plan {
    /// Generates the plan that `seed` determines.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut rng = Random::from_seed(seed);
        let family = if rng.hit(Odds::percent(60)) {
            Family::Adversarial
        } else {
            Family::Plain
        };

        let nodes = *rng
            .pick(&[3, 3, 3, 3, 3, 3, 3, 5, 5, 1])
            .expect("not empty");
        let mut plan = match family {
            Family::Plain => Self::plain(seed, nodes),
            Family::Adversarial => Self::adversarial(seed, nodes),
        };

        plan.shards = if rng.hit(Odds::percent(25)) {
            u32::try_from(rng.between(2, 4)).expect("few")
        } else {
            1
        };
        plan.topics = (0..rng.between(1, 2))
            .map(|_| if rng.coin() { 1 } else { 2 })
            .collect();
        plan.load.window = rng.between(1, 5);
        plan.load.plain = u32::from(rng.coin());
        plan.draw_size(&mut Random::from_seed(seed ^ 0x512e));
        plan.draw_upkeep(&mut Random::from_seed(seed ^ 0xc0c0));
        plan.draw_retention(&mut Random::from_seed(seed ^ 0x4e7a));
        plan.draw_age(&mut Random::from_seed(seed ^ 0xa9e5));
        plan.draw_network(&mut rng);
        plan.draw_faults(&mut rng);
        plan.draw_corruption(&mut Random::from_seed(seed ^ 0x6017));

        if plan.family == Family::Adversarial && nodes > 1 && rng.hit(Odds::percent(25)) {
            plan.shorten_terms(&mut rng);
        }
        plan.draw_wrong_disks(&mut Random::from_seed(seed ^ 0xd15c));
        plan.draw_descriptors(&mut Random::from_seed(seed ^ 0xde5c));
        plan.draw_topic_changes(&mut Random::from_seed(seed ^ 0x3edd));
        plan.draw_schema_changes(&mut Random::from_seed(seed ^ 0x5c4e));
        plan.draw_consumer_groups(&mut Random::from_seed(seed ^ 0x6209));
        plan.snapshot_after =
            usize::try_from(Random::from_seed(seed ^ 0x5a9a).between(1, 40)).expect("few");
        plan.draw_length(&mut Random::from_seed(seed ^ 0x1096));
        plan.draw_reassignments(&mut Random::from_seed(seed ^ 0x304e));
        plan.draw_preferred_leaders(&mut Random::from_seed(seed ^ 0x9efe));
        plan.draw_joining(&mut Random::from_seed(seed ^ 0x7014));
        plan.draw_lost_disks(&mut Random::from_seed(seed ^ 0x1057));
        plan.draw_leases(&mut Random::from_seed(seed ^ 0x1ea5));
        plan.draw_lost_votes(&mut Random::from_seed(seed ^ 0x107e));
        plan.draw_witnesses(&mut Random::from_seed(seed ^ 0x3175));
        plan.draw_table(&mut Random::from_seed(seed ^ 0x7ab1));
        plan.draw_transactions(&mut Random::from_seed(seed ^ 0x7a45));
        plan.draw_redis(&mut Random::from_seed(seed ^ 0x4ed1));
        plan.draw_shares(&mut Random::from_seed(seed ^ 0x5a4e));
        plan
    }

    /// Tunes the plan to provoke the scenario of Figure 8 in the Raft paper: an old term's entry is lost although a
    /// majority holds it. The scenario needs several short terms that each leave entries on a minority. Leaders
    /// therefore fail right after their election, entries are sent one by one, and other faults are rare.
    fn shorten_terms(&mut self, rng: &mut Random) {
        self.short_reigns = Odds::percent(u32::try_from(rng.between(30, 80)).expect("small"));
        self.in_flight_bytes_max = rng.between(1, 400);
        self.faults.truncate(2);
    }

    fn plain(seed: u64, nodes: u32) -> Self {
        let millis = Duration::from_millis;
        Self {
            seed,
            family: Family::Plain,
            nodes,
            founders: nodes,
            shards: 1,
            timings: Timings::default(),
            in_flight_bytes_max: raftline_shard::limits::IN_FLIGHT_BYTES_MAX,
            snapshot_after: raftline_shard::limits::SNAPSHOT_AFTER,
            files_open_max: usize::MAX,
            segment_bytes: 64 << 10,
            topics: vec![1],
            network: Rules {
                delay_min: Duration::from_micros(50),
                delay_max: millis(2),
                spike: Odds::NEVER,
                spike_max: millis(300),
                loss: Odds::NEVER,
                duplicate: Odds::NEVER,
                reorder: Odds::NEVER,
                stale: Odds::NEVER,
                stream_bytes_max: 256 << 10,
            },
            disks: Disks {
                sync_min: Duration::from_micros(100),
                sync_max: millis(4),
                stall: Odds::per_mille(2),
                stall_max: millis(400),
            },
            faults: Vec::new(),
            load: Load {
                idempotent: 2,
                plain: 0,
                consumers: 1,
                window: 1,
                records_max: 8,
                value_bytes_max: 200,
                pause: millis(90),
                delay_max: millis(2),
                straggler: Odds::NEVER,
                patience: millis(1500),
            },
            upkeep: Upkeep::default(),
            grouping: None,
            transactions: None,
            short_reigns: Odds::NEVER,
            grace: millis(2000),
            safety: Duration::from_secs(12),
            is_watched: false,
        }
    }

    fn adversarial(seed: u64, nodes: u32) -> Self {
        let millis = Duration::from_millis;
        let plain = Self::plain(seed, nodes);
        Self {
            family: Family::Adversarial,
            timings: Timings {
                heartbeat_interval: millis(20),
                heartbeat_timeout: millis(120),
                stuck: millis(250),
                clock_off_max: millis(60_000),
                clock_settle: millis(500),
                disconnect_grace: millis(30),
                election_min: millis(40),
                election_max: millis(140),
                resend: millis(15),
                busy_batches_per_second: [0, 20, 200][usize::try_from(seed % 3).unwrap_or(0)],
                commit_hint_interval: millis(150),
                retention_interval: Duration::from_secs(2),
                drain_limit: millis(500),
                preferred_after: None,
                ..Timings::default()
            },
            segment_bytes: 4096,
            network: Rules {
                delay_max: millis(8),
                spike_max: millis(250),
                ..plain.network
            },
            disks: Disks {
                sync_max: millis(25),
                stall: Odds::percent(1),
                stall_max: millis(300),
                ..plain.disks
            },
            load: Load {
                pause: millis(25),
                delay_max: millis(6),
                patience: millis(400),
                value_bytes_max: 120,
                ..plain.load
            },
            grace: millis(400),
            safety: Duration::from_secs(5),
            ..plain
        }
    }

    /// Enables compaction for half of the topics, often enough to happen within a run. In some runs, a client deletes
    /// the oldest records of the other topics.
    fn draw_upkeep(&mut self, rng: &mut Random) {
        self.upkeep.keys = rng.between(2, 12);
        for _ in 0..self.topics.len() {
            let mut configs = Vec::new();
            if rng.coin() {
                let mut draw = |name, values: &[&str]| {
                    configs.push((name, (*rng.pick(values).expect("not empty")).to_owned()));
                };
                draw("cleanup.policy", &["compact", "compact", "compact,delete"]);
                draw("min.cleanable.dirty.ratio", &["0", "0.1", "0.5"]);
                draw("delete.retention.ms", &["0", "0", "300"]);
                draw("min.compaction.lag.ms", &["0", "0", "0", "150"]);
                draw("max.compaction.lag.ms", &["9223372036854775807", "1000"]);
                self.timings.retention_interval =
                    rng.span(Duration::from_millis(100), Duration::from_millis(500));
            }

            self.upkeep.configs.push(configs);
        }

        if rng.hit(Odds::percent(30)) {
            self.upkeep.erasures =
                Some(rng.span(Duration::from_millis(200), Duration::from_millis(1500)));
            self.timings.retention_interval =
                rng.span(Duration::from_millis(100), Duration::from_millis(500));
        }
    }

    /// Gives some uncompacted topics a `retention.bytes` of a few segments.
    fn draw_retention(&mut self, rng: &mut Random) {
        let segment_bytes = self.segment_bytes;
        for configs in self
            .upkeep
            .configs
            .iter_mut()
            .filter(|configs| configs.is_empty())
        {
            if rng.hit(Odds::percent(30)) {
                let bytes = segment_bytes * rng.between(1, 4);
                configs.push(("retention.bytes", bytes.to_string()));
                self.timings.retention_interval =
                    rng.span(Duration::from_millis(100), Duration::from_millis(500));
            }
        }
    }

    /// Gives some uncompacted topics a `retention.ms` of a few seconds. To match, such runs make brokers pause
    /// retention when their clock is off by more than 300 ms.
    fn draw_age(&mut self, rng: &mut Random) {
        let compacts =
            |configs: &[(&str, String)]| configs.iter().any(|(name, _)| *name == "cleanup.policy");
        for configs in self
            .upkeep
            .configs
            .iter_mut()
            .filter(|configs| !compacts(configs))
        {
            if rng.hit(Odds::percent(25)) {
                configs.push(("retention.ms", rng.between(1000, 3000).to_string()));
            }
        }

        if self.upkeep.retention_ms_max().is_some() {
            self.timings.clock_off_max = Duration::from_millis(300);
            // A node without peers checks its clock only every ten heartbeat intervals.
            self.timings.clock_settle =
                Duration::from_millis(500).max(self.timings.heartbeat_interval * 15);
            self.timings.retention_interval = self
                .timings
                .retention_interval
                .min(rng.span(Duration::from_millis(100), Duration::from_millis(500)));
        }
    }

    /// In some runs, adds a client that creates, alters and grows extra topics. In half of those it also deletes them.
    fn draw_topic_changes(&mut self, rng: &mut Random) {
        if !rng.hit(Odds::percent(25)) {
            return;
        }

        let (least, most) = match self.family {
            Family::Plain => (100, 800),
            Family::Adversarial => (20, 200),
        };
        let pause = rng.span(Duration::from_millis(least), Duration::from_millis(most));

        self.upkeep.meddling = Some(Meddling {
            pause,
            deletes: rng.coin(),
        });
    }

    /// In some runs, adds clients that register schemas.
    fn draw_schema_changes(&mut self, rng: &mut Random) {
        if rng.hit(Odds::percent(20)) {
            self.upkeep.registering =
                Some(rng.span(Duration::from_millis(20), Duration::from_millis(400)));
        }
    }

    fn draw_network(&mut self, rng: &mut Random) {
        let network = &mut self.network;
        for (odds, most) in [
            (&mut network.spike, 30),
            (&mut network.loss, 60),
            (&mut network.duplicate, 60),
            (&mut network.reorder, 100),
            (&mut network.stale, 300),
        ] {
            if rng.coin() {
                *odds = Odds::per_mille(u32::try_from(rng.between(1, most)).expect("small"));
            }
        }

        if rng.coin() {
            self.load.straggler =
                Odds::per_mille(u32::try_from(rng.between(1, 40)).expect("small"));
        }

        if rng.hit(Odds::percent(15)) {
            network.stream_bytes_max = 2 << 10;
        }
    }

    /// In some runs with more than one node, enables log corruption.
    fn draw_corruption(&mut self, rng: &mut Random) {
        if self.nodes > 1 && rng.hit(Odds::percent(25)) {
            let mean = rng.span(Duration::from_millis(300), Duration::from_millis(1500));
            self.faults.push((Fault::Rot, mean));
        }
    }

    /// In a few runs, uses more nodes, shards and partitions, with less load per partition.
    fn draw_size(&mut self, rng: &mut Random) {
        if !rng.hit(Odds::percent(3)) {
            return;
        }

        self.nodes = *rng.pick(&[5, 7]).expect("not empty");
        self.shards = u32::try_from(rng.between(2, 4)).expect("few");
        self.topics = (0..2)
            .map(|_| u32::try_from(rng.between(4, 12)).expect("few partitions"))
            .collect();

        self.load = Load {
            idempotent: 1,
            plain: 0,
            pause: self.load.pause * 5,
            ..self.load
        };
    }

    /// In a few runs, replaces the plan with one that lasts minutes and has few faults, to expose unbounded growth.
    fn draw_length(&mut self, rng: &mut Random) {
        if !rng.hit(Odds::percent(2)) {
            return;
        }

        let mut plan = Self::plain(self.seed, 3);
        plan.is_watched = true;
        plan.safety = rng.span(Duration::from_secs(150), Duration::from_secs(300));
        plan.segment_bytes = 16 << 10;
        plan.timings.retention_interval = Duration::from_millis(500);
        plan.topics = vec![1; rng.index_through(1) + 1];
        plan.load.window = rng.between(1, 5);

        for _ in &plan.topics {
            let bytes = plan.segment_bytes * rng.between(1, 4);
            plan.upkeep
                .configs
                .push(vec![("retention.bytes", bytes.to_string())]);
        }

        let mut kinds = [
            Fault::Kill,
            Fault::Partition,
            Fault::Transfer,
            Fault::Reset,
            Fault::Pause,
        ];
        rng.shuffle(&mut kinds);
        plan.faults = kinds
            .into_iter()
            .take(2)
            .map(|kind| (kind, Duration::from_secs(25)))
            .collect();

        *self = plan;
    }

    /// In some runs, makes processes run out of file descriptors, or keep only a few log files open.
    fn draw_descriptors(&mut self, rng: &mut Random) {
        if rng.hit(Odds::percent(15)) {
            let mean = rng.span(self.safety / 20, self.safety / 6);
            self.faults.push((Fault::FewDescriptors, mean));
        }
        if rng.hit(Odds::percent(25)) {
            self.files_open_max = rng.index_through(24);
        }
    }

    fn draw_faults(&mut self, rng: &mut Random) {
        let (scale, odds) = match self.family {
            Family::Plain => (Duration::from_millis(2500), Odds::percent(35)),
            Family::Adversarial => (Duration::from_millis(700), Odds::percent(50)),
        };

        let mut kinds: Vec<Fault> = FAULTS.into_iter().filter(|_| rng.hit(odds)).collect();
        for needed in [Fault::Kill, Fault::Partition] {
            // A run needs at least two kinds of faults to be useful.
            if kinds.len() < 2 && !kinds.contains(&needed) {
                kinds.push(needed);
            }
        }

        // With more kinds, each is rarer, since a cluster that is always down acknowledges nothing.
        let crowd = u32::try_from(kinds.len()).expect("few kinds").max(3) / 3;
        for fault in kinds {
            self.faults
                .push((fault, rng.span(scale / 2, scale * 3) * crowd));
        }
    }
}

/// The common recurring faults. Each of the other faults is enabled by its own `draw_*` method.
const FAULTS: [Fault; 15] = [
    Fault::Kill,
    Fault::PowerLoss,
    Fault::PowerLossOfAll,
    Fault::CrashInTurn,
    Fault::Partition,
    Fault::OneWay,
    Fault::Reset,
    Fault::Pause,
    Fault::ClockJump,
    Fault::SlowDisk,
    Fault::DiskFull,
    Fault::SyncFails,
    Fault::Transfer,
    Fault::PauseShard,
    Fault::HangDisk,
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_cover_the_common_faults_and_both_families() {
        let plans: Vec<Plan> = (0..200).map(Plan::draw).collect();
        for fault in FAULTS.into_iter().chain([
            Fault::Rot,
            Fault::WrongDisk,
            Fault::LostDisk,
            Fault::FewDescriptors,
        ]) {
            assert!(
                plans
                    .iter()
                    .any(|plan| plan.faults.iter().any(|(drawn, _)| *drawn == fault)),
                "{fault:?}"
            );
        }

        for family in [Family::Plain, Family::Adversarial] {
            assert!(
                plans.iter().filter(|plan| plan.family == family).count() > 40,
                "{family:?}"
            );
        }
    }
}
