//! The engine of one broker: its shard threads and the background threads that serve them, started and stopped together.
//!
//! - [`threads`] runs the shards and the heartbeats, and carries requests to them.
//! - [`background`] does the disk work that must not block a shard.
//! - [`view`] is the state that the shards publish to the rest of the broker.
//! - [`telemetry`] has counters, latency histograms and traces.

pub mod background;
pub mod capacity;
pub mod inline_waker;
pub mod limits;
mod panic_guard;
pub mod telemetry;
#[cfg(test)]
mod test_rounds;
pub mod threads;
pub mod view;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use raftline_executor::shard_dirs;
use raftline_proto::ids::NodeId;
use raftline_shard::ClockDoubt;
use raftline_shard::config::ShardConfig;
use raftline_shard::heartbeat::HeartbeatMonitor;
use raftline_shard::types::Condition;
use raftline_shard::types::{DiskSpace, Event, LivenessChange};
use raftline_storage::{
    RealDisk, StateError, TailBudget, TailLimits, logs_dir, take_uncached_bytes,
};
use tokio::sync::mpsc;

use crate::background::disk_probe::DiskProbe;
use crate::background::file_reclaimer::FileReclaimer;
use crate::background::preallocator::{Preallocator, PreallocatorEvent};
use crate::background::scrubber::{ScrubEvent, Scrubber};
use crate::background::sync_pool::SyncPool;
use crate::background::thread_pool::{Queued, ThreadPool};
use crate::capacity::{BackgroundThreads, SharedDescriptors};
use crate::threads::cold_reads::ColdRead;
use crate::threads::completion::Completion;
use crate::threads::handle::Shards;
use crate::threads::heartbeat::{HeartbeatEvent, HeartbeatSender, HeartbeatThread, ShardActivity};
use crate::threads::inbox::InboxBounds;
use crate::threads::shard_thread::{ShardLinks, ShardThread};
use crate::threads::{heartbeat, inbox};
use crate::view::NodeView;
use raftline_common::clock::Clock;
use raftline_executor::payload::PeerSender;
use raftline_executor::shard_dirs::ShardDirsError;
use raftline_executor::{CompactionJob, Executor, FileWork, OpenJob, ReadJob};
use raftline_identity::ballast;
use raftline_identity::{CopyPolicy, Recorded};

/// The settings for starting an engine.
pub struct EngineOptions {
    /// The disk that holds `data_dir`.
    pub disk: RealDisk,
    /// The broker's data directory, which exists and is locked by this process.
    pub data_dir: PathBuf,
    /// The clock that all of the engine's threads share.
    pub clock: Clock,
    /// The configuration of each shard, by shard number.
    pub shards: Vec<ShardConfig>,
    /// The sizes of the background thread pools.
    pub background: BackgroundThreads,
    /// The maximum payload bytes in each shard's inbox.
    pub inbox_bytes_max: usize,
    /// The memory for entries that are not yet written to their segments, over all logs.
    pub tail_bytes_max: u64,
    /// The memory for records that were read but not yet sent, above which fetches get one batch per partition.
    pub held_bytes_max: u64,
    /// For each shard, how often its file of Raft terms and votes has been opened, according to the data directory's
    /// identity file. A file with a lower count is an old copy; see [`shard_dirs::check_promised`].
    pub promised: Vec<u64>,
    /// Whether to accept Raft state files that were copied from another data directory.
    pub copies: CopyPolicy,
    /// Set if the wall clock may be wrong, because it has jumped since a broker last ran on this data directory.
    pub clock_doubt: Option<ClockDoubt>,
    /// The total number of records that the shards have fsynced to their files of Raft terms and votes. A decrease
    /// reveals that the data directory was rolled back.
    pub recorded: Recorded,
    /// The disk space to keep free. `None` selects [`default_reserve`].
    pub reserve_bytes: Option<u64>,
}

/// The reason why an engine failed to start.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// A shard's file of Raft terms and votes cannot be read, so this broker must not take part in elections.
    #[error(transparent)]
    State(#[from] StateError),
    /// The files of Raft terms and votes on disk do not match the shards that are about to start.
    #[error(transparent)]
    ShardDirs(#[from] ShardDirsError),
    /// The size of the data directory's disk could not be read.
    #[error("cannot read the size of the disk that holds --data-dir: {0}. Check the disk")]
    DiskSize(io::Error),
    /// A thread failed to start.
    #[error(
        "the broker's threads could not be started: {0}. Raise the limits on threads (ulimit -u) and \
        open files (ulimit -n), or free some memory"
    )]
    Io(#[from] io::Error),
}

/// A running engine.
pub struct Engine {
    shards: Shards,
    view: Arc<NodeView>,
    threads: Vec<JoinHandle<io::Result<()>>>,
    heartbeat: HeartbeatSender,
    heartbeat_thread: JoinHandle<()>,
    pool: Arc<SyncPool<RealDisk>>,
    openers: Arc<ThreadPool<(usize, OpenJob<RealDisk>)>>,
    readers: Arc<ThreadPool<(usize, ReadJob<RealDisk>)>>,
    file_workers: Arc<ThreadPool<(usize, FileWork<RealDisk>)>>,
    compactor: Arc<ThreadPool<(usize, CompactionJob<RealDisk>)>>,
    internal_compactor: Arc<ThreadPool<(usize, CompactionJob<RealDisk>)>>,
    preallocator: Preallocator<RealDisk>,
    reclaimer: JoinHandle<()>,
    scrubber: Scrubber,
    _disk_probe: DiskProbe,
    drained: mpsc::UnboundedReceiver<usize>,
    descriptors: Arc<SharedDescriptors>,
    generations: Vec<u64>,
    recorded: u64,
    reserve_bytes: u64,
}

impl Engine {
    /// Starts all threads. `peers` creates the peer sender of each shard.
    ///
    /// # Errors
    /// Fails if a shard's state cannot be read or a thread cannot be started.
    pub fn start<S: PeerSender>(
        options: EngineOptions,
        mut peers: impl FnMut(usize) -> S,
    ) -> Result<Self, EngineError> {
        let EngineOptions {
            disk,
            data_dir,
            clock,
            shards: configs,
            background,
            inbox_bytes_max,
            tail_bytes_max,
            held_bytes_max,
            ..
        } = options;

        let EngineOptions {
            promised,
            copies,
            clock_doubt,
            recorded,
            reserve_bytes,
            ..
        } = options;
        shard_dirs::check_promised(&disk, &data_dir, &promised, copies)?;
        shard_dirs::check(&disk, &data_dir, configs.len())?;

        let reserve_bytes = match reserve_bytes {
            Some(reserve_bytes) => reserve_bytes,
            None => default_reserve(&data_dir).map_err(EngineError::DiskSize)?,
        };
        let capacity = capacity::of_this_process(&data_dir).map_err(EngineError::DiskSize)?;
        tracing::info!(
            replicas = capacity.replicas, bound = %capacity.bound,
            "this broker can hold at most {} replicas, because it has only {}. To hold more, {} and restart \
             the broker",
            capacity.replicas,
            capacity.bound,
            capacity.bound.advice()
        );

        let (senders, receivers): (Vec<_>, Vec<_>) = configs
            .iter()
            .map(|_| {
                inbox::inbox(InboxBounds {
                    bytes_max: inbox_bytes_max,
                    ..InboxBounds::default()
                })
            })
            .unzip();
        let shards = Shards::new(senders);
        let view = Arc::new(NodeView::default());
        let (heartbeat, heartbeat_inbox) = heartbeat::channel();
        let busy = Arc::new(ShardActivity::new(configs.len()));

        let pool = {
            let shards = shards.clone();
            let done = move |shard, round, result| {
                shards.notify(shard, Completion::Synced { round, result })
            };
            Arc::new(SyncPool::start(background.sync, Arc::new(done))?)
        };

        let openers = {
            let shards = shards.clone();
            let open = move |(shard, job): (usize, OpenJob<RealDisk>)| {
                shards.notify(shard, Completion::Opened(Box::new(job.run())));
            };
            Arc::new(ThreadPool::start("open", background.open, open)?)
        };

        let readers = {
            let shards = shards.clone();
            let read = move |(shard, job): (usize, ReadJob<RealDisk>)| {
                let began = clock.monotonic();
                let done = job.run();
                let ended = clock.monotonic();
                let cold = Some(take_uncached_bytes()).filter(|bytes| *bytes > 0);
                let cold = cold.map(|bytes| ColdRead {
                    bytes,
                    began,
                    ended,
                });
                shards.notify(shard, Completion::Read(Box::new(done), cold));
                raftline_common::allocator::trim_thread_arena();
            };

            Arc::new(ThreadPool::start("read", background.read, read)?)
        };

        let filer = {
            let shards = shards.clone();
            let work_on = move |(shard, work): (usize, FileWork<RealDisk>)| {
                shards.notify(shard, Completion::FilesDone(Box::new(work.run())));
            };
            Arc::new(ThreadPool::start("files", background.files, work_on)?)
        };

        let freer = FileReclaimer {
            disk: disk.clone(),
            data_dir: data_dir.clone(),
            reserve_bytes,
            clock,
            view: Arc::clone(&view),
        };
        let (trash, freer) = freer.spawn()?;

        let start_compactor = |name| {
            let shards = shards.clone();
            let view = Arc::clone(&view);
            let compact = move |(shard, job): (usize, CompactionJob<RealDisk>)| {
                let done = job.run(reserve_bytes);
                if let Some(outcome) = done.outcome() {
                    view.compaction_failures.note(done.group(), outcome);
                }
                shards.notify(shard, Completion::Compacted(Box::new(done)));
            };
            ThreadPool::start(name, background.compaction, compact).map(Arc::new)
        };
        let compactor = start_compactor("compact")?;
        let internal_compactor = start_compactor("compact-int")?;

        let preallocator = {
            let shards = shards.clone();
            let heartbeat = heartbeat.clone();
            let kept_in = data_dir.clone();
            Preallocator::start(
                disk.clone(),
                data_dir.clone(),
                reserve_bytes,
                move |finding| {
                    match finding {
                        PreallocatorEvent::Allocated {
                            shard,
                            group,
                            allocation,
                            result,
                        } => {
                            shards.notify(
                                shard,
                                Completion::Allocated {
                                    group,
                                    allocation,
                                    result,
                                },
                            );
                        }
                        PreallocatorEvent::NoRoom => match ballast::release_some(&kept_in) {
                            Ok(true) => tracing::warn!(
                                "the disk is full: the broker released some of the space that it reserves for \
                             emergencies, so that topics can still be deleted. Free some disk space"
                            ),
                            Ok(false) => {}
                            Err(error) => {
                                tracing::warn!(%error, "the disk is full, and the broker failed to release the \
                                space that it reserves for emergencies. It cannot store metadata changes, \
                                such as a topic deletion. Free some disk space")
                            }
                        },
                        PreallocatorEvent::Space(space) => {
                            log_space(space);
                            if space == DiskSpace::Enough
                                && let Err(error) = ballast::reserve(&kept_in)
                            {
                                tracing::warn!(%error, "failed to reserve disk space for the next start, so \
                                the broker may be unable to restart if the disk fills up: check the disk");
                            }

                            heartbeat.send(HeartbeatEvent::Full(space != DiskSpace::Enough));

                            // Node-level broadcasts are never rejected: see `Shards::submit`.
                            let _ = shards.submit(Event::DiskSpace(space));
                        }
                    }
                },
            )?
        };

        let scrubber = {
            let shards = shards.clone();
            let count = configs.len() as u64;
            Scrubber::start(
                disk.clone(),
                logs_dir(&data_dir),
                move |sighting| match sighting {
                    ScrubEvent::Suspect(suspect) => {
                        let shard =
                            usize::try_from(suspect.group.0 % count).expect("one of the shards");
                        shards.notify(shard, Completion::Suspect(suspect));
                    }
                    ScrubEvent::Files(listing) => (0..shards.count()).for_each(|shard| {
                        shards.notify(shard, Completion::Listed(Arc::clone(&listing)))
                    }),
                },
            )?
        };

        let (drained_sender, drained) = mpsc::unbounded_channel();
        let own = configs.first().map_or(NodeId(0), |config| config.node);
        if let Some(doubt) = clock_doubt {
            // The shards must know this before their first decision. The heartbeat thread repeats it later.
            clock.sync_to_system(doubt.ahead.unwrap_or(0));
            view.set_clock_doubt(Some(doubt));

            let condition = Condition {
                clock_off: true,
                lacks_controller: true,
                topic_options: configs
                    .first()
                    .map(|config| config.topic_options)
                    .unwrap_or_default(),
                ..Condition::default()
            };
            let _ = shards.submit(Event::Liveness {
                peer: own,
                change: LivenessChange::Condition(condition),
            });
        }

        let heartbeat_thread = HeartbeatThread {
            own,
            logged_condition: Condition::default(),
            heartbeat: new_heartbeat(&configs, capacity.replicas, clock, clock_doubt),
            inbox: heartbeat_inbox,
            clock,
            busy: Arc::clone(&busy),
            recorded: recorded.clone(),
            shards: shards.clone(),
            view: Arc::clone(&view),
            peers: peers(configs.len()),
        };
        let heartbeat_thread = heartbeat_thread.spawn()?;
        let disk_probe = DiskProbe::start(&data_dir, Arc::clone(&busy), clock, Arc::clone(&view))?;
        let mut threads = Vec::with_capacity(configs.len());

        let descriptors = SharedDescriptors::new(capacity::descriptor_limit(), capacity.replicas);
        let files_open = descriptors.log_files() / configs.len().max(1);
        let tails = TailLimits {
            budget: TailBudget::new(tail_bytes_max),
            log_bytes_max: limits::LOG_TAIL_BYTES_MAX,
            direct_bytes_min: limits::DIRECT_BYTES_MIN,
        };

        let mut generations = Vec::with_capacity(configs.len());
        let mut found = 0;
        for (number, (config, inbox)) in configs.into_iter().zip(receivers).enumerate() {
            let named = Arc::clone(&view);
            let executor =
                Executor::new(disk.clone(), &data_dir, config.shard, config.incarnation)?
                    .with_names(Arc::new(move |group| named.name_of(group)))
                    .with_files_max(files_open)
                    .with_held_bytes_max(held_bytes_max)
                    .with_tails(tails.clone());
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
                file_workers: Arc::clone(&filer),
                trash: trash.clone(),
                compactor: Arc::clone(&compactor),
                internal_compactor: Arc::clone(&internal_compactor),
                allocations: preallocator.allocations(),
                drained: drained_sender.clone(),
                busy: Arc::clone(&busy),
                heartbeat: heartbeat.clone(),
                recorded: recorded.clone(),
                descriptors: Arc::clone(&descriptors),
            };

            threads.push(ShardThread::spawn(
                config,
                clock,
                executor,
                inbox,
                links,
                peers(number),
            )?);
        }

        Ok(Self {
            shards,
            view,
            threads,
            heartbeat,
            heartbeat_thread,
            pool,
            openers,
            readers,
            file_workers: filer,
            compactor,
            internal_compactor,
            preallocator,
            reclaimer: freer,
            scrubber,
            _disk_probe: disk_probe,
            drained,
            descriptors,
            generations,
            recorded: found,
            reserve_bytes,
        })
    }

    /// Returns the handle for submitting events to the shards.
    #[must_use]
    pub const fn shards(&self) -> &Shards {
        &self.shards
    }

    /// Returns the handle for sending events to the heartbeat thread.
    #[must_use]
    pub const fn heartbeat(&self) -> &HeartbeatSender {
        &self.heartbeat
    }

    /// Returns the state that the shards publish.
    #[must_use]
    pub const fn view(&self) -> &Arc<NodeView> {
        &self.view
    }

    /// Returns the descriptors against which the caller must count its connections.
    #[must_use]
    pub const fn descriptors(&self) -> &Arc<SharedDescriptors> {
        &self.descriptors
    }

    /// Returns how often each shard's file of Raft terms and votes has been opened. The caller must save these counts
    /// in the data directory's identity file, so that an old copy is detected later.
    #[must_use]
    pub fn generations(&self) -> &[u64] {
        &self.generations
    }

    /// Returns how many records had ever been fsynced to the shards' files of Raft terms and votes when this engine
    /// started.
    #[must_use]
    pub const fn recorded(&self) -> u64 {
        self.recorded
    }

    /// Returns the disk space that is kept free.
    #[must_use]
    pub const fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    /// Prepares for shutdown: rejects new writes and transfers leaderships, until this broker leads no Raft group or
    /// `at_most` has passed. Returns true if every shard finished in time. The caller must keep the broker's
    /// connections open meanwhile.
    pub async fn drain(&mut self, at_most: Duration) -> bool {
        let shards = self.shards.count();
        self.heartbeat().send(HeartbeatEvent::Draining);
        // Node-level broadcasts are never rejected: see `Shards::submit`.
        let _ = self.shards.submit(Event::Drain);
        let all = async {
            for _ in 0..shards {
                self.drained.recv().await;
            }
        };
        tokio::time::timeout(at_most, all).await.is_ok()
    }

    /// Stops all threads after a final fsync and flush. Blocks, so do not call it on an async worker.
    ///
    /// # Errors
    /// Fails if the final flush fails. The only consequence is that the saved position up to which each log is known to
    /// be fsynced (its durable floor) may be outdated.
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

        self.heartbeat.send(HeartbeatEvent::Stop);

        // A thread that panics aborts the process.
        let _ = self.heartbeat_thread.join();
        let _ = self.reclaimer.join();
        self.preallocator.stop();
        if let Some(openers) = Arc::into_inner(self.openers) {
            openers.stop(Queued::Drop);
        }
        if let Some(readers) = Arc::into_inner(self.readers) {
            readers.stop(Queued::Drop);
        }

        if let Some(filer) = Arc::into_inner(self.file_workers) {
            filer.stop(Queued::Drop);
        }
        for compactor in [self.compactor, self.internal_compactor] {
            if let Some(compactor) = Arc::into_inner(compactor) {
                compactor.stop(Queued::Drop);
            }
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
        DiskSpace::Low {
            free_bytes,
            reserve_bytes,
        } => tracing::warn!(
            free_bytes,
            reserve_bytes,
            "the disk is almost full (free space is below --disk-reserve): this broker rejects new records, \
             and other brokers take over as partition leaders. Delete topics, lower their \
             retention.bytes, or enlarge the disk. Never delete files in the data directory"
        ),
    }
}

/// Builds the broker's heartbeat state from the first shard's configuration, since all shards are configured alike. Any
/// known error of the wall clock must already be corrected in `clock`.
fn new_heartbeat(
    shards: &[ShardConfig],
    replicas_max: u32,
    clock: Clock,
    clock_doubt: Option<ClockDoubt>,
) -> HeartbeatMonitor {
    let first = shards.first().expect("a broker has at least one shard");
    let peers = first.peers.iter().copied();
    let heartbeat =
        HeartbeatMonitor::new(first.node, first.shards, first.timings, peers, clock.now())
            .with_replicas_max(replicas_max)
            .with_topic_options(first.topic_options);
    match clock_doubt {
        Some(found) => heartbeat.with_clock_doubt(found),
        None => heartbeat,
    }
}

/// Returns the default amount of disk space to keep free: the smaller of [`limits::DISK_RESERVE_BYTES`] and 5 % of the
/// disk.
///
/// # Errors
/// Fails if the file system's size cannot be read.
pub fn default_reserve(data_dir: &std::path::Path) -> io::Result<u64> {
    let facts = rustix::fs::statvfs(data_dir)?;
    Ok(limits::DISK_RESERVE_BYTES.min(facts.f_blocks.saturating_mul(facts.f_frsize) / 20))
}
