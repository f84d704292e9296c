//! One simulated node: a disk that stays, and a process that comes and goes. The process is the real shard and the
//! real executor; what is missing is only what the world replaces.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use raftline_executor::payload::Payload;
use raftline_executor::shard_dirs;
use raftline_executor::{Executor, SyncRound};
use raftline_identity::{Copies, Start};
use raftline_proto::ids::{BootId, GroupId, Incarnation, NodeId};
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_shard::Shard;
use raftline_shard::config::{Joined, ShardConfig, TopicDefaults};
use raftline_shard::pulse::{Pulse, ShardVitals};
use raftline_shard::types::{Effect, Event};
use raftline_storage::{Disk, SimDisk, SyncPart};

use super::facts::Life;
use super::plan::Plan;
use super::world::{Coordinators, new_pulse};

/// A machine: its disk, and the process on it, if one runs.
pub struct Node {
    pub id: NodeId,
    /// Outlives every process.
    pub disk: SimDisk,
    /// Made when the directory was formatted.
    pub incarnation: Incarnation,
    /// How often a process was started here.
    pub starts: u32,
    /// The process, while it runs.
    pub process: Option<Process>,
    /// How far the wall clock is off, in milliseconds.
    pub wall_skew: i64,
    /// How fast its monotonic clock runs, in percent of virtual time.
    pub clock_rate: u64,
    /// The process is stopped until then.
    pub paused_until: Monotonic,
    /// Syncs are slow until then.
    pub slow_until: Monotonic,
    /// Syncs that begin before then end after it.
    pub hangs_until: Monotonic,
    /// The disk is full now.
    pub is_full: bool,
    /// A sync is going to fail, or just did.
    pub sync_fails: bool,
    /// The process dies after so many more effects, if set, and how.
    pub dies_after: Option<(usize, Death)>,
    /// How many files and directories the process may have open, if that is bounded now. Only what it does itself is: the
    /// checkers look into its logs, too.
    pub descriptors_max: Option<usize>,
    /// The directory's identity file.
    pub papers: Papers,
    /// Its disk at an earlier moment.
    pub snapshot: Option<Snapshot>,
    /// It comes back with a wrong disk.
    pub is_due_a_wrong_disk: bool,
    /// What is wrong with its disk, if something is.
    pub wrong: Option<WrongDisk>,
    /// What was durable on the right disk then.
    pub right_image: Option<SimDisk>,
    /// What was durable on the disk that it had before, if that was lost.
    pub former_image: Option<SimDisk>,
    /// Where the cluster was when the node came back with an empty disk, if it did.
    pub joined: Option<Joined>,
    /// No process starts until the right disk is there.
    pub is_barred: bool,
}

/// What production keeps in the directory's identity file, each change of it durable at once.
#[derive(Clone, Debug, Default)]
pub struct Papers {
    /// How often the directory was started.
    pub starts: u64,
    /// For each shard, the generation of its state file when it was opened last.
    pub promised: Vec<u64>,
    /// How much it had on record when it was started first since a peer let the node in.
    pub alone_with: Option<u64>,
    /// The last start of each peer that was met.
    pub peers: BTreeMap<NodeId, Start>,
}

/// What a disk held at some moment, after a power cut.
pub struct Snapshot {
    pub disk: SimDisk,
    /// Its identity file.
    pub papers: Papers,
}

/// What is wrong with a disk, and how it becomes right again.
pub enum WrongDisk {
    /// It is as it was at an earlier moment.
    SetBack {
        /// The right one.
        right: SimDisk,
        /// Its identity file.
        papers: Papers,
    },
    /// These folders are gone.
    Lost(Vec<PathBuf>),
}

impl std::fmt::Debug for WrongDisk {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::SetBack { .. } => formatter.write_str("set back"),
            Self::Lost(paths) => write!(formatter, "without {paths:?}"),
        }
    }
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Death {
    /// Killed: what it had written is in the page cache.
    Kill,
    /// The machine lost power.
    PowerLoss,
}

/// A running process.
pub struct Process {
    /// Which of the node's lives.
    pub life: Life,
    /// As peers see it.
    pub boot: BootId,
    /// When it started.
    pub born: Monotonic,
    /// Beside the shards.
    pub pulse: Pulse,
    /// When its next beat is planned.
    pub beat_at: Option<Monotonic>,
    /// Whether its replica of the coordinator group is closed.
    pub metadata_closed: bool,
    pub shards: Vec<Unit>,
    /// The most that each peer said it has on record.
    pub heard: BTreeMap<NodeId, u64>,
    /// When a sync was done last.
    pub synced: Option<Monotonic>,
    /// The coordinators of consumer groups.
    pub coordinators: Coordinators,
}

/// One shard of a process and what drives it.
pub struct Unit {
    /// The thinking part.
    pub shard: Shard,
    /// The acting part.
    pub executor: Executor<SimDisk>,
    /// Answers of the last turn: they come before all else.
    pub answers: Vec<Event<Payload>>,
    /// What has arrived.
    pub inbox: VecDeque<Event<Payload>>,
    /// Whether a turn is planned.
    pub turn_due: bool,
    /// Its thread hangs until then.
    pub paused_until: Monotonic,
    /// Turns so far.
    pub turns: u64,
    /// The deadline that a wake-up is planned for.
    pub wake_at: Option<Monotonic>,
    /// The sync round in flight.
    pub round: Option<SyncInFlight>,
    /// Sync rounds so far.
    pub rounds: u64,
    /// Groups open here.
    pub groups: BTreeMap<GroupId, ()>,
}

/// From so many records on a shard's state file is written anew: some seconds' worth.
const STATE_RECORDS: u64 = 32;

/// The least size and age at which the journal's laps end. Runs differ by up to 16 times that.
const LAP_BYTES: u64 = 1024;
const LAP_MILLIS: u64 = 200;

/// A sync round in flight.
pub struct SyncInFlight {
    /// The whole, to be given back.
    pub whole: SyncRound<SimDisk>,
    /// What is to be done, each at its own time.
    pub parts: Vec<SyncPart<SimDisk>>,
    /// How many parts are still to come.
    pub left: usize,
    /// When it began.
    pub since: Monotonic,
}

impl Node {
    /// A machine with an empty disk.
    #[must_use]
    pub fn new(id: NodeId, disk: SimDisk, incarnation: Incarnation) -> Self {
        Self {
            id,
            disk,
            incarnation,
            starts: 0,
            process: None,
            wall_skew: 0,
            clock_rate: 100,
            paused_until: Monotonic::ZERO,
            slow_until: Monotonic::ZERO,
            hangs_until: Monotonic::ZERO,
            is_full: false,
            sync_fails: false,
            dies_after: None,
            descriptors_max: None,
            papers: Papers::default(),
            snapshot: None,
            is_due_a_wrong_disk: false,
            wrong: None,
            right_image: None,
            former_image: None,
            joined: None,
            is_barred: false,
        }
    }

    /// Where the broker's files are.
    #[must_use]
    pub fn data_dir() -> PathBuf {
        PathBuf::from("/data")
    }

    /// Starts a process, as production does: the directory, then shard by shard the state file and the shard itself.
    /// The effects of the start are returned for each shard.
    ///
    /// # Errors
    /// If the directory cannot be read: in words.
    pub fn start(
        &mut self,
        now: Monotonic,
        boot: BootId,
        plan: &Plan,
        seed: u64,
    ) -> Result<Vec<Vec<Effect<Payload>>>, String> {
        let dir = Self::data_dir();
        make_dirs(&self.disk, &dir).map_err(|error| format!("the data directory: {error}"))?;
        let life = Life { node: self.id, start: self.starts };
        self.starts += 1;
        self.clock_rate = 100 + seed % 2 * u64::from(plan.timings.clock_drift_percent.unwrap_or(0));
        self.papers.starts += 1;
        shard_dirs::check_promised(&self.disk, &dir, &self.papers.promised, Copies::Refused)
            .map_err(|error| error.to_string())?;
        shard_dirs::check(&self.disk, &dir, plan.shards as usize).map_err(|error| error.to_string())?;
        let mut promised = Vec::new();
        let (mut pulse, mut shards) = (None, Vec::new());
        let mut effects = Vec::new();
        for number in 0..plan.shards {
            let executor = Executor::new(self.disk.clone(), &dir, number, self.incarnation)
                .map_err(|error| error.to_string())?;
            let executor = executor
                .holding(plan.files_open_max)
                .rewriting_state_from(STATE_RECORDS)
                .with_footers_from(0)
                .with_laps_of(LAP_BYTES << (plan.seed % 5), Duration::from_millis(LAP_MILLIS << (seed % 5)))
                .shipping_from(if plan.seed.is_multiple_of(3) { u64::MAX } else { 1 });
            promised.push(executor.state_generation());
            let config = ShardConfig {
                shard: number,
                shards: plan.shards,
                node: self.id,
                incarnation: self.incarnation,
                boot,
                peers: (1..=plan.founders).map(NodeId).collect(),
                joined: self.joined,
                cluster_name: "sim".to_owned(),
                cluster_id_seed: u128::from(seed),
                seed: seed ^ u64::from(number),
                timings: plan.timings,
                in_flight_bytes_max: plan.in_flight_bytes_max,
                snapshot_after: plan.snapshot_after,
                defaults: TopicDefaults::default(),
            };
            pulse.get_or_insert_with(|| new_pulse(&config, self.clocks_since(now, now)));
            let found = executor.groups_found().map_err(|error| format!("the logs' directory: {error}"))?;
            let mut shard = Shard::new(config);
            let is_own = |group: &GroupId| group.0 % u64::from(plan.shards) == u64::from(number);
            shard.found(found.into_iter().filter(is_own), executor.followed());
            let mut started = Vec::new();
            shard.start(&mut started);
            effects.push(started);
            shards.push(Unit::new(shard, executor));
        }
        let pulse = pulse.expect("at least one shard");
        let (heard, synced, beat_at) = (BTreeMap::new(), None, None);
        let (born, metadata_closed, coordinators) = (now, false, Coordinators::default());
        let process = Process {
            life,
            boot,
            born,
            pulse,
            beat_at,
            metadata_closed,
            shards,
            heard,
            synced,
            coordinators,
        };
        self.papers.promised = promised;
        self.papers.alone_with.get_or_insert(process.recorded());
        self.process = Some(process);
        Ok(effects)
    }

    /// Whether its disk is as it was at an earlier moment.
    #[must_use]
    pub fn is_set_back(&self) -> bool {
        matches!(self.wrong, Some(WrongDisk::SetBack { .. }))
    }

    /// What the running process says of itself when it meets a peer.
    #[must_use]
    pub fn introduces(&self) -> Option<Start> {
        let process = self.process.as_ref()?;
        let recorded = self.papers.alone_with.unwrap_or_else(|| process.recorded());
        Some(Start { number: self.papers.starts, boot: process.boot, recorded })
    }

    /// Notes in the identity file what was heard of a peer's directory.
    pub fn keep_heard(&mut self, peer: NodeId) {
        let heard = self.process.as_ref().and_then(|process| process.heard.get(&peer)).copied();
        if let Some(start) = self.papers.peers.get_mut(&peer) {
            start.recorded = start.recorded.max(heard.unwrap_or(0));
        }
    }

    /// Both clocks of the running process.
    #[must_use]
    pub fn clocks(&self, now: Monotonic) -> Now {
        self.clocks_since(self.process.as_ref().map_or(Monotonic::ZERO, |process| process.born), now)
    }

    /// Both clocks of a process that was born then.
    fn clocks_since(&self, born: Monotonic, now: Monotonic) -> Now {
        let millis = i64::try_from(now.0 / 1000).expect("virtual time is short");
        let wall = Timestamp(WALL_START + millis + self.wall_skew);
        Now { monotonic: Monotonic(now.0.saturating_sub(born.0) * self.clock_rate / 100), wall }
    }

    /// A moment of the process's clock, in virtual time.
    #[must_use]
    pub fn virtual_time(&self, local: Monotonic) -> Monotonic {
        let born = self.process.as_ref().map_or(Monotonic::ZERO, |process| process.born);
        born + Duration::from_micros((local.0 * 100).div_ceil(self.clock_rate))
    }

    /// The life that runs now.
    #[must_use]
    pub fn life(&self) -> Option<Life> {
        self.process.as_ref().map(|process| process.life)
    }

    /// The running unit of a shard, if that life still runs.
    pub fn unit(&mut self, life: Life, shard: usize) -> Option<&mut Unit> {
        self.process.as_mut().filter(|process| process.life == life)?.shards.get_mut(shard)
    }
}

impl Process {
    /// How much its shards have put on record.
    #[must_use]
    pub fn recorded(&self) -> u64 {
        self.shards.iter().map(|unit| unit.executor.recorded()).sum()
    }
}

impl Unit {
    /// What the pulse can see of it, with moments as the process has them. A turn takes no time here: a thread that hangs
    /// does so between two, as one that was descheduled does while it is parked.
    #[must_use]
    pub fn vitals(&self, local: impl Fn(Monotonic) -> Monotonic) -> ShardVitals {
        ShardVitals {
            turns: self.turns,
            turn: None,
            sync: self.round.as_ref().map(|round| local(round.since)),
            has_work: !(self.answers.is_empty() && self.inbox.is_empty()),
        }
    }

    fn new(shard: Shard, executor: Executor<SimDisk>) -> Self {
        Self {
            shard,
            executor,
            answers: Vec::new(),
            inbox: VecDeque::new(),
            turn_due: false,
            paused_until: Monotonic::ZERO,
            turns: 0,
            wake_at: None,
            round: None,
            rounds: 0,
            groups: BTreeMap::new(),
        }
    }
}

/// Formats the directory, durably.
fn make_dirs(disk: &SimDisk, dir: &Path) -> std::io::Result<()> {
    disk.create_dir_all(dir)?;
    disk.sync_dir(Path::new("/"))?;
    disk.sync_dir(dir)
}

/// 2024-01-01: what a right wall clock shows at the virtual start.
pub const WALL_START: i64 = 1_704_067_200_000;
