//! The engine: shard threads, the pulse, the sync pool and the preallocator of one broker, started and stopped together.
//!
//! In reading order: this file, `shard_thread` (the turn), `relay` (who takes it), [`inbox`], [`seat`], [`handle`], [`payload`] and `sinks` (the way in and out), `window` (how much of producers is let in), [`fetch_budget`],
//! [`executor`] (effects on disk), [`sync_pool`], [`thread_pool`], [`preallocator`], [`scrubber`], `freer`, `disk_probe`, [`shard_dirs`], `resharding`, [`readmission`]; [`coordinator`] (the cluster's decisions); [`machine_log`] (what state machines ask their logs); [`view`] (what is
//! published) with `leaderships`, `leader_news` and `leader_lines` (who leads what); [`pulse`] (signs of life);
//! `counts` and `refusals` (what is told as metrics); `clock_note` (how the wall clock stood when a process ran here last).

pub(crate) mod clock_note;
pub(crate) mod completion;
pub mod coordinator;
pub(crate) mod counts;
mod disk_probe;
mod drops;
mod engine_counts;
pub mod executor;
pub mod fetch_budget;
mod freer;
pub mod handle;
pub mod inbox;
pub(crate) mod latency;
mod leader_lines;
pub(crate) mod leader_news;
mod leaderships;
pub mod machine_log;
mod panic_guard;
pub mod payload;
pub mod preallocator;
pub mod pulse;
pub mod readmission;
mod recovery_log;
mod refusals;
mod relay;
mod reports;
pub(crate) mod resharding;
pub mod scrubber;
pub mod seat;
pub mod shard_dirs;
pub(crate) mod shard_thread;
mod sinks;
pub mod sync_pool;
#[cfg(test)]
mod test_rounds;
pub mod thread_pool;
pub(crate) mod trace;
pub(crate) mod tracer;
pub mod view;
pub(crate) mod window;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use raftline_proto::ids::NodeId;
use raftline_shard::ClockDoubt;
use raftline_shard::config::ShardConfig;
use raftline_shard::pulse::Pulse;
use raftline_shard::types::Condition;
use raftline_shard::types::{DiskSpace, Event, LivenessChange};
use raftline_storage::{RealDisk, StateError, logs_dir};
use tokio::sync::mpsc;

use crate::ballast;
use crate::capacity;
use crate::clock::Clock;
use crate::engine::completion::Completion;
use crate::engine::disk_probe::DiskProbe;
use crate::engine::executor::{CompactionJob, Executor, FileWork, OpenJob, ReadJob};
use crate::engine::freer::Freer;
use crate::engine::handle::Shards;
use crate::engine::inbox::InboxBounds;
use crate::engine::payload::PeerSender;
use crate::engine::preallocator::{Finding, Preallocator};
use crate::engine::pulse::{PulseEvent, PulseLine, PulseThread, ShardActivity};
use crate::engine::scrubber::{Scrubber, Sighting};
use crate::engine::shard_dirs::ShardDirsError;
use crate::engine::shard_thread::{ShardLinks, ShardThread};
use crate::engine::sync_pool::SyncPool;
use crate::engine::thread_pool::{Queued, ThreadPool};
use crate::engine::view::NodeView;
use crate::identity::{Copies, Recorded};
use crate::limits;

/// What an engine is started with.
pub struct EngineOptions {
    /// The disk that holds `data_dir`.
    pub disk: RealDisk,
    /// The broker's directory. It exists and is locked by this process.
    pub data_dir: PathBuf,
    /// The process's clock.
    pub clock: Clock,
    /// One per shard, in order.
    pub shards: Vec<ShardConfig>,
    /// Threads that sync files, at most.
    pub sync_threads: usize,
    /// What the directory must hold: see [`shard_dirs::check_promised`].
    pub promised: Vec<u64>,
    /// What becomes of a part of it that is a copy.
    pub copies: Copies,
    /// The wall clock was set to another time since a process ran here last.
    pub clock_doubt: Option<ClockDoubt>,
    /// Where the shards say how much they have put on record.
    pub recorded: Recorded,
    /// What is to be kept free on the disk; `None`: [`default_reserve`].
    pub reserve_bytes: Option<u64>,
}

/// Why an engine does not start.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A shard's hard states cannot be read: without them nothing here may vote.
    #[error(transparent)]
    State(#[from] StateError),
    /// The state files are not those of the shards that are to start.
    #[error(transparent)]
    ShardDirs(#[from] ShardDirsError),
    /// A thread could not be started, or the disk could not be asked for its size.
    #[error("the broker's threads could not be started: {0}")]
    Io(#[from] io::Error),
}

/// A running engine.
pub struct Engine {
    shards: Shards,
    view: Arc<NodeView>,
    threads: Vec<JoinHandle<io::Result<()>>>,
    pulse: PulseLine,
    pulse_thread: JoinHandle<()>,
    pool: Arc<SyncPool<RealDisk>>,
    openers: Arc<ThreadPool<(usize, OpenJob<RealDisk>)>>,
    readers: Arc<ThreadPool<(usize, ReadJob<RealDisk>)>>,
    filer: Arc<ThreadPool<(usize, FileWork<RealDisk>)>>,
    compactor: Arc<ThreadPool<(usize, CompactionJob<RealDisk>)>>,
    preallocator: Preallocator<RealDisk>,
    freer: JoinHandle<()>,
    scrubber: Scrubber,
    _disk_probe: DiskProbe,
    drained: mpsc::UnboundedReceiver<usize>,
    generations: Vec<u64>,
    recorded: u64,
    reserve_bytes: u64,
}

impl Engine {
    /// Starts all threads. `peers` makes each shard's way out to the peers.
    ///
    /// # Errors
    /// If a shard's state cannot be read or a thread cannot be started.
    pub fn start<S: PeerSender>(
        options: EngineOptions,
        mut peers: impl FnMut(usize) -> S,
    ) -> Result<Self, EngineError> {
        let EngineOptions { disk, data_dir, clock, shards: configs, sync_threads, .. } = options;
        let EngineOptions { promised, copies, clock_doubt, recorded, reserve_bytes, .. } = options;
        shard_dirs::check_promised(&disk, &data_dir, &promised, copies)?;
        shard_dirs::check(&disk, &data_dir, configs.len())?;
        let reserve_bytes = match reserve_bytes {
            Some(reserve_bytes) => reserve_bytes,
            None => default_reserve(&data_dir)?,
        };
        let capacity = capacity::of_this_process(&data_dir)?;
        tracing::info!(replicas = capacity.replicas, bound = %capacity.bound, "replica capacity of this broker");
        let (senders, receivers): (Vec<_>, Vec<_>) =
            configs.iter().map(|_| inbox::inbox(InboxBounds::default())).unzip();
        let shards = Shards::new(senders);
        let view = Arc::new(NodeView::default());
        let (pulse, pulse_inbox) = pulse::line();
        let busy = Arc::new(ShardActivity::new(configs.len()));
        let pool = {
            let shards = shards.clone();
            let done = move |shard, round, result| shards.notify(shard, Completion::Synced { round, result });
            Arc::new(SyncPool::start(sync_threads, Arc::new(done))?)
        };
        let openers = {
            let shards = shards.clone();
            let open = move |(shard, job): (usize, OpenJob<RealDisk>)| {
                shards.notify(shard, Completion::Opened(Box::new(job.run())));
            };
            Arc::new(ThreadPool::start("open", limits::OPEN_LANES, open)?)
        };
        let readers = {
            let shards = shards.clone();
            let read = move |(shard, job): (usize, ReadJob<RealDisk>)| {
                shards.notify(shard, Completion::Read(Box::new(job.run())));
                crate::allocator::trim_own_end();
            };
            Arc::new(ThreadPool::start("read", limits::READ_LANES, read)?)
        };
        let filer = {
            let shards = shards.clone();
            let work_on = move |(shard, work): (usize, FileWork<RealDisk>)| {
                shards.notify(shard, Completion::FilesDone(Box::new(work.run())));
            };
            Arc::new(ThreadPool::start("files", limits::FILE_LANES, work_on)?)
        };
        let freer = Freer {
            disk: disk.clone(),
            data_dir: data_dir.clone(),
            reserve_bytes,
            clock,
            view: Arc::clone(&view),
        };
        let (trash, freer) = freer.spawn()?;
        let compactor = {
            let shards = shards.clone();
            let compact = move |(shard, job): (usize, CompactionJob<RealDisk>)| {
                shards.notify(shard, Completion::Compacted(Box::new(job.run())));
            };
            Arc::new(ThreadPool::start("compact", limits::COMPACTION_LANES, compact)?)
        };
        let preallocator = {
            let (shards, pulse, kept_in) = (shards.clone(), pulse.clone(), data_dir.clone());
            Preallocator::start(disk.clone(), data_dir.clone(), reserve_bytes, move |finding| {
                match finding {
                    Finding::Allocated { shard, group, allocation, result } => {
                        shards.notify(shard, Completion::Allocated { group, allocation, result });
                    }
                    Finding::NoRoom => match ballast::give(&kept_in) {
                        Ok(true) => tracing::warn!(
                            "the disk is full: using part of the space reserved for startup to write \
                             cluster metadata"
                        ),
                        Ok(false) => {}
                        Err(error) => {
                            tracing::warn!(%error, "failed to use the disk space reserved for startup")
                        }
                    },
                    Finding::Space(space) => {
                        log_space(space);
                        if space == DiskSpace::Enough
                            && let Err(error) = ballast::keep(&kept_in)
                        {
                            tracing::warn!(%error, "failed to reserve disk space for the next start");
                        }
                        pulse.tell(PulseEvent::Full(space != DiskSpace::Enough));
                        // Never refused: see `Shards::submit`.
                        let _ = shards.submit(Event::DiskSpace(space));
                    }
                }
            })?
        };
        let scrubber = {
            let shards = shards.clone();
            let count = configs.len() as u64;
            Scrubber::start(disk.clone(), logs_dir(&data_dir), move |sighting| match sighting {
                Sighting::Suspect(suspect) => {
                    let shard = usize::try_from(suspect.group.0 % count).expect("one of the shards");
                    shards.notify(shard, Completion::Suspect(suspect));
                }
                Sighting::Files(listing) => (0..shards.count())
                    .for_each(|shard| shards.notify(shard, Completion::Listed(Arc::clone(&listing)))),
            })?
        };
        let (drained_sender, drained) = mpsc::unbounded_channel();
        let own = configs.first().map_or(NodeId(0), |config| config.node);
        if let Some(doubt) = clock_doubt {
            // Before they decide anything; the pulse says it again.
            clock.follow(doubt.ahead.unwrap_or(0));
            view.set_clock_doubt(Some(doubt));
            let condition = Condition { clock_off: true, ..Condition::default() };
            let _ =
                shards.submit(Event::Liveness { peer: own, change: LivenessChange::Condition(condition) });
        }
        let pulse_thread = PulseThread {
            own,
            said: Condition::default(),
            pulse: heart(&configs, capacity.replicas, clock, clock_doubt),
            inbox: pulse_inbox,
            clock,
            busy: Arc::clone(&busy),
            recorded: recorded.clone(),
            shards: shards.clone(),
            view: Arc::clone(&view),
            peers: peers(configs.len()),
        };
        let pulse_thread = pulse_thread.spawn()?;
        let disk_probe = DiskProbe::start(&data_dir, Arc::clone(&busy), clock, Arc::clone(&view))?;
        let mut threads = Vec::with_capacity(configs.len());
        // For each replica that fits one, and logs that are read in many places take of those that nobody uses.
        let files_open = usize::try_from(capacity.replicas).unwrap_or(usize::MAX) / configs.len().max(1);
        let (mut generations, mut found) = (Vec::with_capacity(configs.len()), 0);
        for (number, (config, inbox)) in configs.into_iter().zip(receivers).enumerate() {
            let named = Arc::clone(&view);
            let executor = Executor::new(disk.clone(), &data_dir, config.shard, config.incarnation)?
                .named_by(Arc::new(move |group| named.place_of(group)))
                .holding(files_open);
            generations.push(executor.state_generation());
            found += executor.recorded();
            recorded.raise(executor.recorded());
            let links = ShardLinks {
                shard: number,
                shards: shards.clone(),
                view: Arc::clone(&view),
                pool: Arc::clone(&pool),
                openers: Arc::clone(&openers),
                readers: Arc::clone(&readers),
                filer: Arc::clone(&filer),
                trash: trash.clone(),
                compactor: Arc::clone(&compactor),
                allocations: preallocator.allocations(),
                drained: drained_sender.clone(),
                busy: Arc::clone(&busy),
                recorded: recorded.clone(),
            };
            threads.push(ShardThread::spawn(config, clock, executor, inbox, links, peers(number))?);
        }
        Ok(Self {
            shards,
            view,
            threads,
            pulse,
            pulse_thread,
            pool,
            openers,
            readers,
            filer,
            compactor,
            preallocator,
            freer,
            scrubber,
            _disk_probe: disk_probe,
            drained,
            generations,
            recorded: found,
            reserve_bytes,
        })
    }

    /// The way to the shards.
    #[must_use]
    pub const fn shards(&self) -> &Shards {
        &self.shards
    }

    /// The way to the pulse.
    #[must_use]
    pub const fn pulse(&self) -> &PulseLine {
        &self.pulse
    }

    /// What the shards publish.
    #[must_use]
    pub const fn view(&self) -> &Arc<NodeView> {
        &self.view
    }

    /// The generations of the shards' state files, to be promised by the directory's identity.
    #[must_use]
    pub fn generations(&self) -> &[u64] {
        &self.generations
    }

    /// How much the shards had on record when their state files were opened.
    #[must_use]
    pub const fn recorded(&self) -> u64 {
        self.recorded
    }

    /// What is kept free on the disk.
    #[must_use]
    pub const fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    /// Hands leaderships over and refuses new writes, until nothing leads here or `at_most` has passed. Sockets have
    /// to stay up meanwhile. Says whether every shard got there.
    pub async fn drain(&mut self, at_most: Duration) -> bool {
        let shards = self.shards.count();
        self.pulse().tell(PulseEvent::Draining);
        // Never refused: see `Shards::submit`.
        let _ = self.shards.submit(Event::Drain);
        let all = async {
            for _ in 0..shards {
                self.drained.recv().await;
            }
        };
        tokio::time::timeout(at_most, all).await.is_ok()
    }

    /// Stops all threads after a last sync and flush. Blocks: not for an async worker.
    ///
    /// # Errors
    /// If the last flush failed: the floors may lag behind then, nothing else.
    pub fn stop(self) -> io::Result<()> {
        self.scrubber.stop();
        for shard in 0..self.shards.count() {
            self.shards.notify(shard, Completion::Stop);
        }
        let mut result = Ok(());
        for thread in self.threads {
            // A shard thread that panics aborts the process.
            if let Ok(Err(error)) = thread.join() {
                result = Err(error);
            }
        }
        self.pulse.tell(PulseEvent::Stop);
        // A thread that panics aborts the process.
        let _ = self.pulse_thread.join();
        let _ = self.freer.join();
        self.preallocator.stop();
        if let Some(openers) = Arc::into_inner(self.openers) {
            openers.stop(Queued::Drop);
        }
        if let Some(readers) = Arc::into_inner(self.readers) {
            readers.stop(Queued::Drop);
        }
        if let Some(filer) = Arc::into_inner(self.filer) {
            filer.stop(Queued::Drop);
        }
        if let Some(compactor) = Arc::into_inner(self.compactor) {
            compactor.stop(Queued::Drop);
        }
        if let Some(pool) = Arc::into_inner(self.pool) {
            pool.stop();
        }
        result
    }
}

fn log_space(space: DiskSpace) {
    match space {
        DiskSpace::Enough => {
            tracing::info!("disk space is available again: accepting records")
        }
        DiskSpace::Low { free_bytes, reserve_bytes } => tracing::warn!(
            free_bytes,
            reserve_bytes,
            "free disk space is below the reserve: this broker rejects records and gives up its \
             leaderships. Free disk space, or lower the topics' retention.bytes"
        ),
    }
}

/// The node's pulse: all shards are configured alike. The clock tells the right time, as far as it is known.
fn heart(shards: &[ShardConfig], replicas_max: u32, clock: Clock, clock_doubt: Option<ClockDoubt>) -> Pulse {
    let first = shards.first().expect("a node has at least one shard");
    let peers = first.peers.iter().copied();
    let pulse = Pulse::new(first.node, first.shards, first.timings, peers, clock.now()).holding(replicas_max);
    match clock_doubt {
        Some(found) => pulse.doubting_its_clock(found),
        None => pulse,
    }
}

/// What is kept free unless configured: [`limits::DISK_RESERVE_BYTES`] or a twentieth of the disk, whichever is
/// smaller.
///
/// # Errors
/// If the file system cannot be asked.
pub fn default_reserve(data_dir: &std::path::Path) -> io::Result<u64> {
    let facts = rustix::fs::statvfs(data_dir)?;
    Ok(limits::DISK_RESERVE_BYTES.min(facts.f_blocks.saturating_mul(facts.f_frsize) / 20))
}
