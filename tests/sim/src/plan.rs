//! Everything that one seed decides before a run begins: the cluster, its timings, the workload, and which faults
//! there are (each on or off by a coin, then its strength).

mod places;

use std::time::Duration;

use raftline_proto::ids::TopicId;
use raftline_shard::config::Timings;

use super::network::Rules;
use super::random::{Odds, Random};

/// One run's setup.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The seed that drew it.
    pub seed: u64,
    /// Which kind of run.
    pub family: Family,
    /// How many nodes.
    pub nodes: u32,
    /// So many of them are there from the beginning, and vote in the coordinator group. The others join.
    pub founders: u32,
    /// Shards per node.
    pub shards: u32,
    /// What the shards decide by.
    pub timings: Timings,
    /// Entries on their way to one follower of a group, in bytes: a tiny window sends them one by one.
    pub in_flight_bytes_max: u64,
    /// After so many changes the metadata are written into their log again.
    pub snapshot_after: usize,
    /// How many files the logs of a shard have open between its turns, about.
    pub files_open_max: usize,
    /// A segment's size.
    pub segment_bytes: u64,
    /// The topics, by their partition counts.
    pub topics: Vec<u32>,
    /// The network while faults are on.
    pub network: Rules,
    pub disks: Disks,
    /// Which faults come again and again, and how far apart on average.
    pub faults: Vec<(Fault, Duration)>,
    /// Who uses the cluster.
    pub load: Load,
    /// What becomes of old records.
    pub upkeep: Upkeep,
    /// Consumer groups, if there are any.
    pub grouping: Option<Grouping>,
    /// A new leader is cut off or dies soon after its election.
    pub short_reigns: Odds,
    /// How long the cluster is left alone at first.
    pub grace: Duration,
    /// How long faults go on.
    pub safety: Duration,
    /// A long run, in which what grows is watched.
    pub is_watched: bool,
}

/// Kinds of runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Timings and sizes near the real ones.
    Plain,
    /// Tiny segments, fast elections, slow syncs, many faults: rare orders of events become common.
    Adversarial,
}

/// How the disks behave.
#[derive(Clone, Copy, Debug)]
pub struct Disks {
    /// The shortest sync.
    pub sync_min: Duration,
    /// The longest usual one.
    pub sync_max: Duration,
    /// A sync that takes up to [`Disks::stall_max`].
    pub stall: Odds,
    /// The longest stall.
    pub stall_max: Duration,
}

/// Something that goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum Fault {
    /// A process dies; what it had written stays in the page cache.
    Kill,
    /// A node loses power: unsynced writes are lost, kept or torn.
    PowerLoss,
    /// All nodes lose power at once.
    PowerLossOfAll,
    /// A process dies in the middle of a turn: some effects were performed, others were not.
    CrashInTurn,
    /// The nodes fall into two parts that do not hear each other.
    Partition,
    /// Messages between some nodes go one way only.
    OneWay,
    /// A connection breaks and is made anew.
    Reset,
    /// A process is stopped for a while.
    Pause,
    /// One shard's thread hangs for a while, the others go on.
    PauseShard,
    /// A disk's syncs hang for a while.
    HangDisk,
    /// A wall clock jumps.
    ClockJump,
    /// A disk becomes slow for a while.
    SlowDisk,
    /// A disk fills up, and has room again later.
    DiskFull,
    /// The next sync on a disk fails; the process stops.
    SyncFails,
    /// An operator hands leadership over.
    Transfer,
    /// Bytes of one log go bad on a running node: a bit flips, a sector is lost or misdirected, a file is shortened.
    Rot,
    /// A node comes back with a disk that was set back to an earlier moment, or lacks a part. Later it has the right one.
    WrongDisk,
    /// A node's disk is lost, and it comes back with an empty one.
    LostDisk,
    /// A node's state file is damaged, and it readmits itself.
    LostVotes,
    /// Most replicas of a partition go away, and an operator recovers it.
    LostMajority,
    /// All nodes but one lose their disks. An operator recovers the metadata and each partition, and the others come back empty.
    LostBrokers,
    /// A partition of one replica gets a second one. The first loses its votes and its log, and an operator recovers it.
    LostFounder,
    /// A process can open few files more for a while, or none.
    FewDescriptors,
    /// A running node is drained and removed, and joins again with an empty disk.
    Retirement,
}

/// Who uses the cluster.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Idempotent producers for each partition.
    pub idempotent: u32,
    /// Other producers for each partition.
    pub plain: u32,
    /// Consumers for each partition.
    pub consumers: u32,
    /// Batches that a producer has in flight.
    pub window: u64,
    /// Most records in a batch.
    pub records_max: u32,
    /// Longest value of a record.
    pub value_bytes_max: usize,
    /// Mean pause between two batches of a producer.
    pub pause: Duration,
    /// Longest delay between a client and a node, either way.
    pub delay_max: Duration,
    /// A request that arrives only long after its client has given it up.
    pub straggler: Odds,
    /// How long a client waits for an answer.
    pub patience: Duration,
}

/// What becomes of old records.
#[derive(Clone, Debug, Default)]
pub struct Upkeep {
    /// For each topic, its configs beside the segments' size.
    pub configs: Vec<Vec<(&'static str, String)>>,
    /// Keys of a compacted topic's records.
    pub keys: u64,
    /// Mean pause between two deletions of the oldest records of a topic that is not compacted, if there are any.
    pub erasures: Option<Duration>,
    /// An operator who makes topics, changes and grows them, if there is one.
    pub meddling: Option<Meddling>,
    /// Mean pause between two changes of somebody who registers schemas, if anybody does.
    pub registering: Option<Duration>,
    /// Mean pause between two moves of partitions, if anybody moves them.
    pub moving: Option<Duration>,
}

/// Consumer groups that read the first topic: one of each protocol.
#[derive(Clone, Copy, Debug)]
pub struct Grouping {
    /// Members of each.
    pub members: u32,
    /// The topic's partitions.
    pub partitions: i32,
    /// Silent for so long, a member is put out.
    pub session: Duration,
    /// Mean pause between two requests of a member.
    pub heartbeats: Duration,
    /// After so many records a coordinator writes its state into the log again.
    pub snapshot_after: u64,
}

/// What becomes of topics that nobody uses.
#[derive(Clone, Copy, Debug)]
pub struct Meddling {
    /// Mean pause between two changes.
    pub pause: Duration,
    /// Whether each is deleted in the end.
    pub deletes: bool,
}

impl Upkeep {
    /// Whether anything ever goes.
    #[must_use]
    pub fn is_any(&self) -> bool {
        self.erasures.is_some() || self.configs.iter().any(|configs| !configs.is_empty())
    }

    /// How much of each partition's log of a topic stays, in bytes, and for how long, in milliseconds; `None` if all does,
    /// or for ever.
    #[must_use]
    pub fn retention(&self, topic: TopicId) -> (Option<u64>, Option<i64>) {
        let nth = usize::try_from(topic.0).ok().and_then(|id| id.checked_sub(1));
        let configs = nth.and_then(|nth| self.configs.get(nth)).map_or(&[][..], |configs| &configs[..]);
        let value = |name| configs.iter().find(|(known, _)| *known == name).map(|(_, value)| value);
        let bytes = value("retention.bytes").map(|bytes| bytes.parse().expect("a number of bytes"));
        (bytes, value("retention.ms").map(|ms| ms.parse().expect("a number of milliseconds")))
    }

    /// The longest time that records of any topic stay for, if they go by age.
    #[must_use]
    pub fn retention_ms_max(&self) -> Option<u64> {
        let ages = self.configs.iter().flatten().filter(|(name, _)| *name == "retention.ms");
        ages.map(|(_, ms)| ms.parse().expect("a number of milliseconds")).max()
    }
}

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut rng = Random::from_seed(seed);
        let family = if rng.hit(Odds::percent(60)) { Family::Adversarial } else { Family::Plain };
        let nodes = *rng.pick(&[3, 3, 3, 3, 3, 3, 3, 5, 5, 1]).expect("not empty");
        let mut plan = match family {
            Family::Plain => Self::plain(seed, nodes),
            Family::Adversarial => Self::adversarial(seed, nodes),
        };
        plan.shards =
            if rng.hit(Odds::percent(25)) { u32::try_from(rng.between(2, 4)).expect("few") } else { 1 };
        plan.topics = (0..rng.between(1, 2)).map(|_| if rng.coin() { 1 } else { 2 }).collect();
        plan.load.window = rng.between(1, 5);
        plan.load.plain = u32::from(rng.coin());
        plan.draw_size(&mut Random::from_seed(seed ^ 0x512e));
        plan.draw_upkeep(&mut Random::from_seed(seed ^ 0xc0c0));
        plan.draw_retention(&mut Random::from_seed(seed ^ 0x4e7a));
        plan.draw_age(&mut Random::from_seed(seed ^ 0xa9e5));
        plan.draw_network(&mut rng);
        plan.draw_faults(&mut rng);
        plan.draw_rot(&mut Random::from_seed(seed ^ 0x6017));
        if plan.family == Family::Adversarial && nodes > 1 && rng.hit(Odds::percent(25)) {
            plan.shorten_reigns(&mut rng);
        }
        plan.draw_wrong_disks(&mut Random::from_seed(seed ^ 0xd15c));
        plan.draw_descriptors(&mut Random::from_seed(seed ^ 0xde5c));
        plan.draw_meddling(&mut Random::from_seed(seed ^ 0x3edd));
        plan.draw_registering(&mut Random::from_seed(seed ^ 0x5c4e));
        plan.draw_grouping(&mut Random::from_seed(seed ^ 0x6209));
        plan.snapshot_after = usize::try_from(Random::from_seed(seed ^ 0x5a9a).between(1, 40)).expect("few");
        plan.draw_length(&mut Random::from_seed(seed ^ 0x1096));
        plan.draw_moving(&mut Random::from_seed(seed ^ 0x304e));
        plan.draw_preference(&mut Random::from_seed(seed ^ 0x9efe));
        plan.draw_joining(&mut Random::from_seed(seed ^ 0x7014));
        plan.draw_lost_disks(&mut Random::from_seed(seed ^ 0x1057));
        plan.draw_leases(&mut Random::from_seed(seed ^ 0x1ea5));
        plan.draw_lost_votes(&mut Random::from_seed(seed ^ 0x107e));
        plan.draw_witnesses(&mut Random::from_seed(seed ^ 0x3175));
        plan
    }

    /// An entry of an old term that is on a majority and still lost needs one short reign after the other, each leaving entries behind on a minority. So leaders
    /// fall right after their elections, entries travel one by one, and little else goes wrong.
    fn shorten_reigns(&mut self, rng: &mut Random) {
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
                alive_interval: millis(20),
                alive_lapse: millis(120),
                stuck: millis(250),
                clock_off_max: millis(60_000),
                clock_settle: millis(500),
                disconnect_grace: millis(30),
                election_min: millis(40),
                election_max: millis(140),
                resend: millis(15),
                note_interval: millis(150),
                retention_interval: Duration::from_secs(2),
                drain_limit: millis(500),
                preferred_after: None,
                ..Timings::default()
            },
            segment_bytes: 4096,
            network: Rules { delay_max: millis(8), spike_max: millis(250), ..plain.network },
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

    /// Half of the topics are compacted, at a pace that fits the length of a run. Some of the others lose their oldest
    /// records by request.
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
            self.upkeep.erasures = Some(rng.span(Duration::from_millis(200), Duration::from_millis(1500)));
            self.timings.retention_interval =
                rng.span(Duration::from_millis(100), Duration::from_millis(500));
        }
    }

    /// Some topics that are not compacted keep a few segments only.
    fn draw_retention(&mut self, rng: &mut Random) {
        let segment_bytes = self.segment_bytes;
        for configs in self.upkeep.configs.iter_mut().filter(|configs| configs.is_empty()) {
            if rng.hit(Odds::percent(30)) {
                let bytes = segment_bytes * rng.between(1, 4);
                configs.push(("retention.bytes", bytes.to_string()));
                self.timings.retention_interval =
                    rng.span(Duration::from_millis(100), Duration::from_millis(500));
            }
        }
    }

    /// Some topics that are not compacted keep their records for a few seconds only. Where that is so, clocks that are off
    /// by more than a fraction of that are doubted.
    fn draw_age(&mut self, rng: &mut Random) {
        let compacts = |configs: &[(&str, String)]| configs.iter().any(|(name, _)| *name == "cleanup.policy");
        for configs in self.upkeep.configs.iter_mut().filter(|configs| !compacts(configs)) {
            if rng.hit(Odds::percent(25)) {
                configs.push(("retention.ms", rng.between(1000, 3000).to_string()));
            }
        }
        if self.upkeep.retention_ms_max().is_some() {
            self.timings.clock_off_max = Duration::from_millis(300);
            // The pulse of a node without peers looks at its clock every ten intervals only.
            self.timings.clock_settle = Duration::from_millis(500).max(self.timings.alive_interval * 15);
            self.timings.retention_interval = self
                .timings
                .retention_interval
                .min(rng.span(Duration::from_millis(100), Duration::from_millis(500)));
        }
    }

    /// In some runs topics are made, changed and grown beside those that are used. In half of these they are deleted, too.
    fn draw_meddling(&mut self, rng: &mut Random) {
        if !rng.hit(Odds::percent(25)) {
            return;
        }
        let (least, most) = match self.family {
            Family::Plain => (100, 800),
            Family::Adversarial => (20, 200),
        };
        let pause = rng.span(Duration::from_millis(least), Duration::from_millis(most));
        self.upkeep.meddling = Some(Meddling { pause, deletes: rng.coin() });
    }

    /// In some runs schemas are registered.
    fn draw_registering(&mut self, rng: &mut Random) {
        if rng.hit(Odds::percent(20)) {
            self.upkeep.registering = Some(rng.span(Duration::from_millis(20), Duration::from_millis(400)));
        }
    }

    /// In some runs consumer groups read the first topic.
    fn draw_grouping(&mut self, rng: &mut Random) {
        if rng.hit(Odds::percent(25)) {
            self.grouping = Some(Grouping {
                members: u32::try_from(rng.between(1, 3)).expect("few"),
                partitions: self.topics.first().map_or(1, |count| i32::try_from(*count).expect("few")),
                session: (self.timings.alive_lapse + self.timings.election_max) * 3,
                heartbeats: self.load.pause,
                snapshot_after: rng.between(5, 60),
            });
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
            self.load.straggler = Odds::per_mille(u32::try_from(rng.between(1, 40)).expect("small"));
        }
        if rng.hit(Odds::percent(15)) {
            network.stream_bytes_max = 2 << 10;
        }
    }

    /// Where there are enough replicas, bytes go bad in some runs.
    fn draw_rot(&mut self, rng: &mut Random) {
        if self.nodes > 1 && rng.hit(Odds::percent(25)) {
            let mean = rng.span(Duration::from_millis(300), Duration::from_millis(1500));
            self.faults.push((Fault::Rot, mean));
        }
    }

    /// A few clusters are larger: more nodes, shards and partitions, with less to do for each.
    fn draw_size(&mut self, rng: &mut Random) {
        if !rng.hit(Odds::percent(3)) {
            return;
        }
        self.nodes = *rng.pick(&[5, 7]).expect("not empty");
        self.shards = u32::try_from(rng.between(2, 4)).expect("few");
        self.topics = (0..2).map(|_| u32::try_from(rng.between(4, 12)).expect("few partitions")).collect();
        self.load = Load { idempotent: 1, plain: 0, pause: self.load.pause * 5, ..self.load };
    }

    /// A few runs last for minutes, with few faults: then what grows shows.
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
            plan.upkeep.configs.push(vec![("retention.bytes", bytes.to_string())]);
        }
        let mut kinds = [Fault::Kill, Fault::Partition, Fault::Transfer, Fault::Reset, Fault::Pause];
        rng.shuffle(&mut kinds);
        plan.faults = kinds.into_iter().take(2).map(|kind| (kind, Duration::from_secs(25))).collect();
        *self = plan;
    }

    /// In some runs processes are short of descriptors now and then.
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
            // Too few kinds prove little.
            if kinds.len() < 2 && !kinds.contains(&needed) {
                kinds.push(needed);
            }
        }
        // Many kinds come the more rarely: what is down all the time acknowledges nothing.
        let crowd = u32::try_from(kinds.len()).expect("few kinds").max(3) / 3;
        for fault in kinds {
            self.faults.push((fault, rng.span(scale / 2, scale * 3) * crowd));
        }
    }
}

/// What may go wrong again and again, but for what is drawn on its own.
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
    fn seeds_reach_every_fault_and_both_families() {
        let plans: Vec<Plan> = (0..200).map(Plan::draw).collect();
        for fault in
            FAULTS.into_iter().chain([Fault::Rot, Fault::WrongDisk, Fault::LostDisk, Fault::FewDescriptors])
        {
            assert!(
                plans.iter().any(|plan| plan.faults.iter().any(|(drawn, _)| *drawn == fault)),
                "{fault:?}"
            );
        }
        for family in [Family::Plain, Family::Adversarial] {
            assert!(plans.iter().filter(|plan| plan.family == family).count() > 40, "{family:?}");
        }
    }
}
