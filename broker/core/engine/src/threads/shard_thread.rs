//! A shard's event loop.
//!
//! Each iteration, called a turn, takes a bounded batch from the shard's event queue and reads the clock once. The
//! shard then handles the executor's results from the previous turn, finished background work, the batch and the due
//! timers. The executor performs the writes and sends that the shard requests in order, with one write per group, and
//! starts their fsyncs. Finally there is one write per peer and one wake-up per client socket.
//!
//! The thread then parks until the next event or deadline, unless the executor has results for the shard.

mod environment;
mod round_timer;

use raftline_common::log_fields::milliseconds;
use std::io;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle, Thread};
use std::time::Duration;

use raftline_proto::ids::NodeId;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::Shard;
use raftline_shard::config::ShardConfig;
use raftline_shard::shard::Counters;
use raftline_shard::types::{ChangeProgress, Effect, Event};
use raftline_storage::RealDisk;
use tokio::sync::mpsc;

use crate::background::preallocator::Allocations;
use crate::background::sync_pool::SyncPool;
use crate::background::thread_pool::ThreadPool;
use crate::capacity::SharedDescriptors;
use crate::limits;
use crate::panic_guard::AbortOnPanic;
use crate::telemetry::counters::Distribution;
use crate::threads::completion::{Completion, ShardSizes};
use crate::threads::handle::{Shards, Submission};
use crate::threads::heartbeat::{HeartbeatEvent, HeartbeatSender, ShardActivity};
use crate::threads::inbox::Receiver;
use crate::threads::thread_handoff::{self, NextStep, Turns};
use crate::threads::tracer::Tracer;
use crate::view::NodeView;
use environment::ShardEnvironment;
use raftline_common::clock::Clock;
use raftline_executor::payload::{Payload, PeerSender};
use raftline_executor::trash::Trash;
use raftline_executor::{CompactionJob, Executor, FileWork, OpenJob, ReadJob, SyncWait};
use raftline_identity::Recorded;

/// The handles that connect a shard to the rest of the broker.
pub(crate) struct ShardLinks {
    pub(crate) shard: usize,
    pub(crate) shards: Shards,
    pub(crate) view: Arc<NodeView>,
    pub(crate) pool: Arc<SyncPool<RealDisk>>,
    pub(crate) openers: Arc<ThreadPool<(usize, OpenJob<RealDisk>)>>,
    pub(crate) readers: Arc<ThreadPool<(usize, ReadJob<RealDisk>)>>,
    pub(crate) file_workers: Arc<ThreadPool<(usize, FileWork<RealDisk>)>>,
    pub(crate) trash: std::sync::mpsc::Sender<Trash<RealDisk>>,
    pub(crate) compactor: Arc<ThreadPool<(usize, CompactionJob<RealDisk>)>>,
    pub(crate) internal_compactor: Arc<ThreadPool<(usize, CompactionJob<RealDisk>)>>,
    pub(crate) allocations: Allocations<RealDisk>,
    pub(crate) drained: mpsc::UnboundedSender<usize>,
    pub(crate) busy: Arc<ShardActivity>,
    pub(crate) heartbeat: HeartbeatSender,
    pub(crate) recorded: Recorded,
    pub(crate) descriptors: Arc<SharedDescriptors>,
}

/// One shard (a set of Raft groups), with its inbox and the executor that performs its I/O.
pub(crate) struct ShardThread<S: PeerSender> {
    shard: Shard,
    executor: Executor<RealDisk>,
    inbox: Receiver<Submission, Completion>,
    clock: Clock,
    environment: ShardEnvironment<S>,
    submissions: Vec<Submission>,
    events: Vec<Event<Payload>>,
    completions: Vec<Completion>,
    effects: Vec<Effect<Payload>>,
    answers: Vec<Event<Payload>>,
    /// This broker's id, until it has received the metadata from before its start.
    catching_up: Option<NodeId>,
    /// The shard's progress with topic changes, as last passed to the heartbeat thread.
    change_progress: ChangeProgress,
    stopping: bool,
    /// The shard's counts of dropped messages when they were last added to the metrics.
    counted: Counters,
    tracer: Tracer,
    turn_times: Arc<Distribution>,
}

impl<S: PeerSender> ShardThread<S> {
    pub(crate) fn spawn(
        config: ShardConfig,
        clock: Clock,
        executor: Executor<RealDisk>,
        inbox: Receiver<Submission, Completion>,
        links: ShardLinks,
        peers: S,
    ) -> io::Result<JoinHandle<io::Result<()>>> {
        let name = format!("shard-{}", config.shard);
        Builder::new().name(name).spawn(move || {
            let _guard = AbortOnPanic;
            let number = u64::from(config.shard);
            let shards = u64::from(config.shards);
            let found = executor.groups_found()?;
            let catching_up = Some(config.node);
            let mut shard = Shard::new(config);
            let own = found.into_iter().filter(|group| group.0 % shards == number);
            shard.found(own, executor.followed());

            let turn_times = links
                .view
                .counts
                .turns
                .lock()
                .entry(links.shard)
                .or_default()
                .clone();

            let thread = Self {
                shard,
                executor,
                inbox,
                clock,
                turn_times,
                environment: ShardEnvironment::new(links, peers, clock),
                submissions: Vec::new(),
                events: Vec::new(),
                completions: Vec::new(),
                effects: Vec::new(),
                answers: Vec::new(),
                catching_up,
                change_progress: ChangeProgress::default(),
                stopping: false,
                counted: Counters::default(),
                tracer: Tracer::default(),
            };

            thread.run()
        })
    }

    fn run(mut self) -> io::Result<()> {
        self.shard.start(&mut self.effects);
        let inbox_lock = self.inbox.consumer_lock();

        // A broker that continued without one of its shards would hang its clients.
        let mut ended =
            thread_handoff::run(self, &inbox_lock).expect("a shard's second thread can be started");
        ended.environment.peers.flush_unhurried(Monotonic(u64::MAX));

        // Lower the priority of the final checkpoint. Clients are waiting for the new leaders, which may run on the
        // same machine.
        raftline_platform::lower_thread_priority(limits::STOP_NICENESS);
        let result = ended.executor.shutdown(&mut ended.environment);
        ended.environment.flush(Monotonic(u64::MAX));
        result
    }

    /// Runs one iteration of the event loop, and records its start and end so that the heartbeat thread can detect a
    /// hang.
    fn timed_turn(&mut self) {
        self.inbox.take(
            limits::TURN_EVENTS_MAX,
            &mut self.submissions,
            &mut self.completions,
        );

        // Read the clock after the inbox. In the other order, a pause could let a request use a lease that expired
        // before it arrived.
        let now = self.clock.now();
        let shard = self.environment.links.shard;
        let busy = Arc::clone(&self.environment.links.busy);
        busy.begin_turn(shard, now.monotonic);
        self.turn(now);
        busy.end_turn(shard);

        let took = self.clock.monotonic().since(now.monotonic);
        self.turn_times.add(took);
        if took >= limits::SLOW_TURN {
            tracing::warn!(
                shard,
                took = %milliseconds(took),
                "a thread that serves partitions (a shard) was slow, which delays their requests. Check the \
                 CPU load and the disk"
            );
        }
    }

    fn turn(&mut self, now: Now) {
        let links = &self.environment.links;
        let files_max = links.descriptors.log_files() / links.shards.count();
        self.executor.set_files_max(files_max);

        for completion in self.completions.drain(..) {
            match completion {
                Completion::Event(event) => self.events.push(*event),
                Completion::Synced { round, result } => {
                    self.environment.synced(&round);
                    let before = self.executor.recorded();
                    self.executor.sync_done(
                        round,
                        &result,
                        &mut self.environment,
                        &mut self.answers,
                    );

                    self.environment
                        .links
                        .recorded
                        .raise(self.executor.recorded() - before);
                }
                Completion::Allocated {
                    group,
                    allocation,
                    result,
                } => {
                    self.executor
                        .allocated(group, allocation, result, &mut self.environment);
                }
                Completion::Opened(opened) => {
                    self.executor
                        .log_opened(*opened, &mut self.environment, &mut self.answers);
                }
                Completion::Read(done, cold) => {
                    let is_paced =
                        |_: &_| cold.is_some_and(|cold| self.environment.cold_reads.charge(cold));
                    self.environment.paced_fetch = done.fetch().filter(is_paced);
                    self.executor
                        .read_done(*done, &mut self.environment, &mut self.answers);
                    self.environment.paced_fetch = None;
                }
                Completion::Compacted(done) => {
                    self.executor
                        .compaction_done(*done, &mut self.environment, &mut self.answers);
                }
                Completion::FilesDone(done) => {
                    self.executor
                        .files_done(*done, &mut self.environment, &mut self.answers);
                }
                Completion::Suspect(suspect) => {
                    self.executor
                        .examine(suspect, &mut self.environment, &mut self.answers);
                }
                Completion::Examine(suspect, verdict) => {
                    let _ = verdict.send(self.executor.examine(
                        suspect,
                        &mut self.environment,
                        &mut self.answers,
                    ));
                }
                Completion::Listed(listing) => {
                    self.executor
                        .check_listed(&listing, &mut self.environment, &mut self.answers);
                }
                Completion::Readmitted(readmitted) => self.executor.readmit(readmitted),
                Completion::Measure(asker) => drop(asker.send(ShardSizes {
                    in_flight: self.shard.in_flight(),
                    logs: self.executor.log_sizes(),
                    far_future_logs: self.executor.far_future_logs(),
                    oldest_transactions: self.shard.oldest_transactions(),
                    read_and_held: self.executor.bytes_held(),
                })),
                Completion::MeasureLogs(asker) => drop(asker.send(self.executor.log_sizes())),
                Completion::Stop => self.stopping = true,
            }
        }

        if !self.tracer.is_idle() || self.submissions.iter().any(Submission::is_traced) {
            self.tracer
                .begin_turn(&mut self.submissions, &self.answers, now.monotonic);
        }

        for submission in self.submissions.drain(..) {
            submission.unpack(&mut self.events);
        }

        let view = &self.environment.links.view;
        if self
            .catching_up
            .take_if(|own| !view.may_lack_topics(*own))
            .is_some()
        {
            self.shard.confirm_metadata(view.image().applied);
        }

        let appends = |produce: &_| self.shard.may_append(produce);
        self.executor.admit(
            now.monotonic,
            &mut self.events,
            appends,
            &mut self.environment,
        );
        self.shard.turn(
            now,
            self.answers.drain(..),
            self.events.drain(..),
            &mut self.effects,
        );

        if !self.tracer.is_idle() {
            self.tracer.decided(&self.effects, self.clock.monotonic());
        }

        self.executor
            .perform(&mut self.effects, &mut self.environment, &mut self.answers);
        let appended = self.executor.take_bytes_appended();
        self.executor
            .end_turn(now, &mut self.environment, &mut self.answers);

        if appended > 0 {
            self.environment
                .links
                .view
                .counts
                .appended_bytes
                .add(appended);
            self.environment
                .cold_reads
                .appended(now.monotonic, appended);
        }

        self.environment.links.allocations.spent(appended);
        let lacks = self.executor.take_missing_resources();
        if lacks.disk_space {
            self.environment.links.allocations.report_no_space();
        }

        if lacks.descriptors {
            self.environment
                .links
                .view
                .note_short_of_descriptors(now.monotonic);
        }

        let counters = self.shard.counters();
        if counters != self.counted {
            self.environment
                .links
                .view
                .drops
                .count(std::mem::replace(&mut self.counted, counters), counters);
        }

        self.environment.flush(now.monotonic);
        if *self.shard.change_progress() != self.change_progress {
            self.change_progress
                .clone_from(self.shard.change_progress());

            let links = &self.environment.links;
            links
                .busy
                .set_change_progress(links.shard, &self.change_progress);
            links.heartbeat.send(HeartbeatEvent::TopicChanges);
        }

        if !self.tracer.is_idle() {
            self.tracer.flushed(self.clock.monotonic());
        }
    }

    /// Returns how long the thread may sleep if no event arrives.
    fn wait(&self) -> Duration {
        if !self.answers.is_empty() {
            return Duration::ZERO;
        }

        let deadlines = [
            self.shard.deadline(),
            self.executor.deadline(),
            self.environment.peers.deadline(),
            self.environment.cold_reads.deadline(),
        ];
        let deadline = deadlines.into_iter().flatten().min();
        let deadline = self
            .tracer
            .deadline()
            .map_or(deadline, |own| Some(deadline.unwrap_or(own).min(own)));

        // Appends that arrive while their fsync could not start anyway wake no thread.
        let now = self.clock.monotonic();
        let wait_max = match self.executor.sync_wait() {
            SyncWait::Nothing => limits::PARK_MAX,
            SyncWait::Until(at) => at.since(now).min(limits::STANDBY_MAX),
            SyncWait::Completion => limits::STANDBY_MAX,
        };

        deadline.map_or(wait_max, |due| due.since(now).min(wait_max))
    }
}

impl<S: PeerSender> Turns for ShardThread<S> {
    type BlockingJob = Box<dyn FnOnce()>;

    fn turns(&mut self) -> NextStep<Self::BlockingJob> {
        self.timed_turn();

        // Handle the answers here, such as a leader's send results. That is quick, and would otherwise wake the other
        // thread.
        if !self.answers.is_empty() {
            self.timed_turn();
        }

        self.inbox
            .defer_appends(self.executor.sync_wait() != SyncWait::Nothing);

        if let Some(round) = self.environment.own_round.take() {
            let shard = self.environment.links.shard;
            let shards = Arc::clone(&self.environment.own_inbox);
            let sync = move || {
                let result = round.run();
                shards.notify_without_wake(shard, Completion::Synced { round, result });
            };
            return NextStep::BlockingJob(Box::new(sync), self.wait());
        }

        if self.stopping && !self.executor.is_syncing() {
            return NextStep::End;
        }

        if self.executor.take_became_idle() {
            self.events.shrink_to_fit();
            self.effects.shrink_to_fit();
            self.answers.shrink_to_fit();
            self.completions.shrink_to_fit();
            raftline_common::allocator::trim();
        }

        raftline_common::allocator::trim_thread_arena();
        NextStep::Wait(self.wait())
    }

    fn release(&self, next: Thread) -> bool {
        self.inbox.release(next)
    }
}
