//! A simulated node: a persistent disk, and a process that can crash and restart. The process runs the broker's real
//! `Shard` (state machine) and `Executor` (I/O), and `World` simulates their environment.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};
use std::time::Duration;

use raftline_executor::payload::Payload;
use raftline_executor::shard_dirs;
use raftline_executor::{Executor, ShippingThresholds, SyncRound};
use raftline_identity::{CopyPolicy, StartStamp};
use raftline_proto::ids::{BootId, GroupId, Incarnation, NodeId};
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_shard::Shard;
use raftline_shard::config::{Joined, ShardConfig, TopicDefaults};
use raftline_shard::heartbeat::{HeartbeatMonitor, ShardVitals};
use raftline_shard::types::{Effect, Event};
use raftline_storage::{Disk, SimDisk, SyncPart, TailBudget, TailLimits};

use super::counter::CounterFile;
use super::facts::Life;
use super::plan::Plan;
use super::world::{Machines, new_monitor};

/// A simulated machine with its disk, its process and its current faults.
pub struct Node {
    pub id: NodeId,
    /// The disk, which survives process restarts.
    pub disk: SimDisk,
    /// The id assigned when the data directory was formatted.
    pub incarnation: Incarnation,
    /// The number of processes started on this machine.
    pub starts: u32,
    /// The running process, if any.
    pub process: Option<Process>,
    /// The error of the wall clock, in milliseconds.
    pub wall_skew: i64,
    /// The speed of the monotonic clock, as a percentage of virtual time.
    pub clock_rate: u64,
    /// The time until which the process is suspended.
    pub paused_until: Monotonic,
    /// The time until which fsyncs are slow.
    pub slow_until: Monotonic,
    /// The time before which no newly started fsync completes.
    pub hangs_until: Monotonic,
    /// Whether the disk is currently full.
    pub is_full: bool,
    /// Whether an injected fsync failure is pending on this disk, or has just occurred.
    pub sync_fails: bool,
    /// A scheduled crash, if any: the number of writes, messages and replies that the process performs before it dies,
    /// and the kind of crash.
    pub dies_after: Option<(usize, CrashKind)>,
    /// The current limit on open file descriptors, if any. It applies only to the process, not to the checkers that
    /// read its logs.
    pub descriptors_max: Option<usize>,
    /// The contents of the directory's identity file.
    pub identity: IdentityFile,
    /// An earlier state of the disk, to which it can be rolled back.
    pub snapshot: Option<Snapshot>,
    /// Whether the node's next start will use a disk that was rolled back or has directories missing.
    pub is_due_a_wrong_disk: bool,
    /// The injected defect of the node's current disk (rolled back, or directories missing), if any.
    pub wrong: Option<WrongDisk>,
    /// The durable contents of the node's intact disk, kept while the node runs on a rolled-back or incomplete one.
    pub right_image: Option<SimDisk>,
    /// The durable contents of the node's disk just before a fault destroyed data on it, if one did.
    pub former_image: Option<SimDisk>,
    /// The cluster's state when this node rejoined with an empty disk, if it did.
    pub joined: Option<Joined>,
    /// Whether the node is prevented from starting until an operator intervenes.
    pub is_barred: bool,
    /// The counter's stored state. It also outlives the disk, as if an operator had copied it to the next one.
    pub counter_file: CounterFile,
}

/// The simulated identity file of a data directory. Every change is durable immediately.
#[derive(Clone, Debug, Default)]
pub struct IdentityFile {
    /// The number of times that a broker started on this directory.
    pub starts: u64,
    /// For each shard, the generation number that its file of Raft terms and votes had when it was last opened. A file
    /// with a lower number is outdated.
    pub promised: Vec<u64>,
    /// The number of Raft term and vote changes that were on disk when this node started. It is kept across restarts
    /// until a peer accepts the node. Peers compare it with the number that they last saw, to detect a rolled-back
    /// disk.
    pub recorded_at_start: Option<u64>,
    /// For each peer, the latest process start that this node has seen. A peer that later presents an older start has a
    /// rolled-back disk.
    pub peers: BTreeMap<NodeId, StartStamp>,
}

/// The durable state of a disk at one moment.
pub struct Snapshot {
    pub disk: SimDisk,
    /// The identity file at that moment.
    pub identity: IdentityFile,
}

/// An injected defect of a disk, with the data needed to undo it.
pub enum WrongDisk {
    /// The disk was rolled back to a snapshot.
    RolledBack {
        /// The disk as it was before the rollback, which is put back later.
        right: SimDisk,
        /// The identity file as it was before the rollback.
        identity: IdentityFile,
    },
    /// These directories are missing.
    Lost(Vec<PathBuf>),
}

impl std::fmt::Debug for WrongDisk {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::RolledBack { .. } => formatter.write_str("set back"),
            Self::Lost(paths) => write!(formatter, "without {paths:?}"),
        }
    }
}

/// The way in which a process crashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashKind {
    /// The process is killed, and its writes survive in the page cache.
    Kill,
    /// The machine lost power.
    PowerLoss,
}

/// A running broker: its shards, heartbeat monitor and state machines.
pub struct Process {
    /// The node and start number of this process.
    pub life: Life,
    /// The id by which peers recognise this process.
    pub boot: BootId,
    /// The virtual time of the start.
    pub born: Monotonic,
    /// The heartbeat monitor, which runs independently of the shards.
    pub heartbeat: HeartbeatMonitor,
    /// The time of the next scheduled heartbeat tick.
    pub heartbeat_at: Option<Monotonic>,
    /// Whether this node's replica of the metadata group is offline after a storage error.
    pub metadata_closed: bool,
    pub shards: Vec<ShardRunner>,
    /// For each peer, the highest number of Raft term and vote changes that it has reported as stored on its disk.
    pub heard: BTreeMap<NodeId, u64>,
    /// The time at which an fsync last completed.
    pub synced: Option<Monotonic>,
    pub machines: Machines,
}

/// One shard (a set of Raft groups that are processed sequentially), with the executor that performs its I/O, its inbox
/// and its scheduling state.
pub struct ShardRunner {
    /// The shard's state machine, which performs no I/O.
    pub shard: Shard,
    /// The component that performs the disk and network I/O that the shard requests.
    pub executor: Executor<SimDisk>,
    /// The results of the I/O that the shard requested while processing its last batch of events. The shard processes
    /// them before the events in `inbox`.
    pub answers: Vec<Event<Payload>>,
    /// The events that the shard has not processed yet.
    pub inbox: VecDeque<Event<Payload>>,
    /// Whether the shard is already scheduled to process its next batch of events.
    pub turn_due: bool,
    /// The time until which this shard's thread hangs.
    pub paused_until: Monotonic,
    /// The number of event batches that the shard has processed.
    pub turns: u64,
    /// The time of the scheduled wake-up.
    pub wake_at: Option<Monotonic>,
    /// The batches of fsyncs in progress, by number.
    pub running: BTreeMap<u64, SyncInFlight>,
    /// The number of fsync batches started.
    pub rounds: u64,
    /// The Raft groups whose logs this shard has opened.
    pub groups: BTreeMap<GroupId, ()>,
}

/// The number of records after which a shard's file of Raft terms and votes is rewritten. It is small, so that a run
/// reaches it within a few seconds.
const STATE_RECORDS: u64 = 32;

/// The minimum number of bytes written between two checkpoints of the write-ahead journal. A run uses up to 16 times
/// this value.
const LAP_BYTES: u64 = 1024;
/// The minimum time between two checkpoints of the write-ahead journal. A run uses up to 16 times this value.
const LAP_MILLIS: u64 = 200;

/// A batch of fsyncs, some of which have not completed.
pub struct SyncInFlight {
    /// The whole batch of fsyncs, which is returned to the executor when all have completed.
    pub whole: SyncRound<SimDisk>,
    /// The individual fsyncs, which complete at different times.
    pub parts: Vec<SyncPart<SimDisk>>,
    /// The number of fsyncs that have not completed.
    pub left: usize,
    /// The virtual time at which the batch of fsyncs started.
    pub since: Monotonic,
}

impl Node {
    /// Creates a machine with no process and no faults.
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
            identity: IdentityFile::default(),
            snapshot: None,
            is_due_a_wrong_disk: false,
            wrong: None,
            right_image: None,
            former_image: None,
            joined: None,
            is_barred: false,
            counter_file: CounterFile::default(),
        }
    }

    /// Returns the path at which every node keeps its files.
    #[must_use]
    pub fn data_dir() -> PathBuf {
        PathBuf::from("/data")
    }

    /// Starts a process as a real broker does. It checks the data directory, then opens each shard's file of Raft terms
    /// and votes and creates the shard. Returns the I/O that each shard requests at startup.
    ///
    /// # Errors
    /// Returns a description if the directory cannot be used.
    pub fn start(
        &mut self,
        now: Monotonic,
        boot: BootId,
        plan: &Plan,
        seed: u64,
    ) -> Result<Vec<Vec<Effect<Payload>>>, String> {
        let dir = Self::data_dir();
        make_dirs(&self.disk, &dir).map_err(|error| format!("the data directory: {error}"))?;
        let life = Life {
            node: self.id,
            start: self.starts,
        };

        self.starts += 1;
        self.clock_rate = 100 + seed % 2 * u64::from(plan.timings.clock_drift_percent.unwrap_or(0));
        self.identity.starts += 1;
        shard_dirs::check_promised(
            &self.disk,
            &dir,
            &self.identity.promised,
            CopyPolicy::Refused,
        )
        .map_err(|error| error.to_string())?;

        shard_dirs::check(&self.disk, &dir, plan.shards as usize)
            .map_err(|error| error.to_string())?;
        let mut promised = Vec::new();
        let mut heartbeat = None;
        let mut shards = Vec::new();
        let mut effects = Vec::new();

        // The smallest budgets and tails overflow, and the largest never do. Zero disables lazy writes.
        let tails = TailLimits {
            budget: TailBudget::new(
                [0, 4 << 10, 1 << 20, 1 << 20][usize::try_from(seed % 4).unwrap_or(0)],
            ),
            log_bytes_max: 512 << (plan.seed % 7),
            direct_bytes_min: 64 << (plan.seed % 4),
        };

        for number in 0..plan.shards {
            let executor = Executor::new(self.disk.clone(), &dir, number, self.incarnation)
                .map_err(|error| error.to_string())?;
            let executor = executor
                .with_files_max(plan.files_open_max)
                .with_state_rewrite_from(STATE_RECORDS)
                .with_footers_from(0)
                .with_laps_of(
                    LAP_BYTES << (plan.seed % 5),
                    Duration::from_millis(LAP_MILLIS << (seed % 5)),
                )
                .with_tails(tails.clone())
                .with_shipping(ShippingThresholds {
                    bytes_min: if plan.seed.is_multiple_of(3) {
                        u64::MAX
                    } else {
                        1
                    },
                    ratio_max: if plan.seed % 3 == 1 { u64::MAX } else { 10 },
                });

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
                producers_max: usize::MAX,
                snapshot_after: plan.snapshot_after,
                balances_new_cluster: false,
                confirms_metadata: plan.upkeep.has_changing_topic,
                topic_options: <_>::default(),
                defaults: TopicDefaults::default(),
            };

            heartbeat.get_or_insert_with(|| new_monitor(&config, self.clocks_since(now, now)));
            let found = executor
                .groups_found()
                .map_err(|error| format!("the logs' directory: {error}"))?;
            let mut shard = Shard::new(config);
            let is_own = |group: &GroupId| group.0 % u64::from(plan.shards) == u64::from(number);
            shard.found(found.into_iter().filter(is_own), executor.followed());

            let mut started = Vec::new();
            shard.start(&mut started);
            effects.push(started);
            shards.push(ShardRunner::new(shard, executor));
        }

        let heartbeat = heartbeat.expect("at least one shard");
        let heard = BTreeMap::new();
        let synced = None;
        let beat_at = None;
        let born = now;
        let metadata_closed = false;
        let machines = Machines::new(self.counter_file.clone());
        let process = Process {
            life,
            boot,
            born,
            heartbeat,
            heartbeat_at: beat_at,
            metadata_closed,
            shards,
            heard,
            synced,
            machines,
        };

        self.identity.promised = promised;
        self.identity
            .recorded_at_start
            .get_or_insert(process.recorded());
        self.process = Some(process);
        Ok(effects)
    }

    /// Returns whether the node is using a rolled-back disk.
    #[must_use]
    pub fn is_rolled_back(&self) -> bool {
        matches!(self.wrong, Some(WrongDisk::RolledBack { .. }))
    }

    /// Returns the start count, boot id and count of Raft state changes that the running process presents to its peers.
    /// They use these to detect a rolled-back disk.
    #[must_use]
    pub fn start_record(&self) -> Option<StartStamp> {
        let process = self.process.as_ref()?;
        let recorded = self
            .identity
            .recorded_at_start
            .unwrap_or_else(|| process.recorded());
        Some(StartStamp {
            number: self.identity.starts,
            boot: process.boot,
            recorded,
        })
    }

    /// Saves in the identity file how many Raft term and vote changes `peer` has reported. If the peer later reports
    /// fewer, its disk was rolled back.
    pub fn save_peer_record(&mut self, peer: NodeId) {
        let heard = self
            .process
            .as_ref()
            .and_then(|process| process.heard.get(&peer))
            .copied();
        if let Some(start) = self.identity.peers.get_mut(&peer) {
            start.recorded = start.recorded.max(heard.unwrap_or(0));
        }
    }

    /// Returns the monotonic and wall clocks of the running process at virtual time `now`.
    #[must_use]
    pub fn clocks(&self, now: Monotonic) -> Now {
        self.clocks_since(
            self.process
                .as_ref()
                .map_or(Monotonic::ZERO, |process| process.born),
            now,
        )
    }

    /// Returns the monotonic and wall clocks, at virtual time `now`, of a process that started at `born`.
    fn clocks_since(&self, born: Monotonic, now: Monotonic) -> Now {
        let millis = i64::try_from(now.0 / 1000).expect("virtual time is short");
        let wall = Timestamp(WALL_START + millis + self.wall_skew);
        Now {
            monotonic: Monotonic(now.0.saturating_sub(born.0) * self.clock_rate / 100),
            wall,
        }
    }

    /// Converts a reading of the process's monotonic clock to virtual time.
    #[must_use]
    pub fn virtual_time(&self, local: Monotonic) -> Monotonic {
        let born = self
            .process
            .as_ref()
            .map_or(Monotonic::ZERO, |process| process.born);
        born + Duration::from_micros((local.0 * 100).div_ceil(self.clock_rate))
    }

    /// Returns the identity of the running process, if any.
    #[must_use]
    pub fn life(&self) -> Option<Life> {
        self.process.as_ref().map(|process| process.life)
    }

    /// Returns a shard of the process `life`, or `None` if that process has died.
    pub fn unit(&mut self, life: Life, shard: usize) -> Option<&mut ShardRunner> {
        self.process
            .as_mut()
            .filter(|process| process.life == life)?
            .shards
            .get_mut(shard)
    }
}

impl Process {
    /// Returns the total number of Raft state changes, such as new terms and votes, that this node's shards have
    /// written to disk.
    #[must_use]
    pub fn recorded(&self) -> u64 {
        self.shards
            .iter()
            .map(|unit| unit.executor.recorded())
            .sum()
    }
}

impl ShardRunner {
    /// Returns the shard's progress, from which the heartbeat monitor detects a hung shard. `local` converts virtual
    /// time to the process's clock. A simulated thread can hang only between two batches of events, because processing
    /// takes no virtual time.
    #[must_use]
    pub fn vitals(&self, local: impl Fn(Monotonic) -> Monotonic) -> ShardVitals {
        ShardVitals {
            turns: self.turns,
            turn: None,
            sync: self.running.values().next().map(|round| local(round.since)),
            has_work: !(self.answers.is_empty() && self.inbox.is_empty()),
        }
    }

    /// Returns the time from which this shard may start a batch of fsyncs beside the running ones. Half of the seeds
    /// allow that, with an interruption every 64 batches, as when a broker judges its disk anew.
    #[must_use]
    pub fn next_overlap(&self, seed: u64) -> Option<Monotonic> {
        let is_allowed = seed.count_ones() % 2 == 1 && self.rounds % 64 < 56;
        is_allowed.then_some(Monotonic::ZERO)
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
            running: BTreeMap::new(),
            rounds: 0,
            groups: BTreeMap::new(),
        }
    }
}

/// Creates the data directory and fsyncs it.
fn make_dirs(disk: &SimDisk, dir: &Path) -> std::io::Result<()> {
    disk.create_dir_all(dir)?;
    disk.sync_dir(Path::new("/"))?;
    disk.sync_dir(dir)
}

/// The true wall-clock time at the start of a run: 2024-01-01, in milliseconds.
pub const WALL_START: i64 = 1_704_067_200_000;
