//! A shard's event loop, and the environment in which its executor (its I/O layer) runs in production.
//!
//! Each iteration, called a turn, takes a bounded batch from the shard's event queue and reads the clock once. The
//! shard then handles the executor's results from the previous turn, finished background work, the batch and the due
//! timers. The executor performs the writes and sends that the shard requests in order, with one write per group and at
//! most one new batch of fsyncs. Finally there is one write per peer and one wake-up per client socket.
//!
//! The thread then parks until the next event or deadline, unless the executor has results for the shard.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{Builder, JoinHandle, Thread};
use std::time::Duration;

use raftline_proto::command::TrimReason;
use raftline_proto::ids::{GroupId, Index, NodeId, Offset, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_raft::types::Role;
use raftline_shard::Shard;
use raftline_shard::config::ShardConfig;
use raftline_shard::image::MetadataImage;
use raftline_shard::limits::JOURNAL_LEVEL;
use raftline_shard::shard::Counters;
use raftline_shard::types::{ControllerCommand, CopyCheck, Effect, Event, RequestId, ShardAlarm};
use raftline_storage::{Allocation, RealDisk};
use tokio::sync::mpsc;

use crate::background::preallocator::Allocations;
use crate::background::sync_pool::SyncPool;
use crate::background::thread_pool::ThreadPool;
use crate::limits;
use crate::panic_guard::AbortOnPanic;
use crate::telemetry::counters::Distribution;
use crate::telemetry::recovery_log::log_recoveries;
use crate::threads::completion::{Completion, ShardSizes};
use crate::threads::handle::{Shards, Submission};
use crate::threads::heartbeat::ShardActivity;
use crate::threads::inbox::Receiver;
use crate::threads::sinks::TurnReplies;
use crate::threads::thread_handoff::{self, NextStep, Turns};
use crate::threads::tracer::Tracer;
use crate::view::{GroupLeader, NodeView};
use raftline_common::clock::Clock;
use raftline_executor::fetch_budget::FetchShare;
use raftline_executor::payload::{OutReply, Payload, PeerMessage, PeerSender, SendOutcome};
use raftline_executor::trash::Trash;
use raftline_executor::{CompactionJob, Environment, Executor, FileWork, OpenJob, ReadJob, SyncRound};
use raftline_identity::Recorded;

/// The `tracing` target of the two log lines that mark the start and end of a partition's downtime in a leadership
/// transfer. A separate target lets these lines be enabled alone: logging every role change would take as long as the
/// transfer being measured.
const HAND_OVER_TARGET: &str = "raftline_broker::hand_over";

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
    pub(crate) allocations: Allocations<RealDisk>,
    pub(crate) drained: mpsc::UnboundedSender<usize>,
    pub(crate) busy: Arc<ShardActivity>,
    pub(crate) recorded: Recorded,
}

/// One shard (a set of Raft groups), with its inbox and the executor that performs its I/O.
pub(crate) struct ShardThread<S: PeerSender> {
    shard: Shard,
    executor: Executor<RealDisk>,
    inbox: Receiver<Submission, Completion>,
    clock: Clock,
    environment: ShardEnvironment<S>,
    submissions: Vec<Submission>,
    completions: Vec<Completion>,
    effects: Vec<Effect<Payload>>,
    answers: Vec<Event<Payload>>,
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
            let (number, shards) = (u64::from(config.shard), u64::from(config.shards));
            let found = executor.groups_found()?;
            let mut shard = Shard::new(config);
            let own = found.into_iter().filter(|group| group.0 % shards == number);
            shard.found(own, executor.followed());
            let turn_times = links.view.counts.turns.lock().entry(links.shard).or_default().clone();
            let thread = Self {
                shard,
                executor,
                inbox,
                clock,
                turn_times,
                environment: ShardEnvironment {
                    own_inbox: Arc::new(links.shards.clone()),
                    own_round: None,
                    links,
                    peers,
                    clock,
                    replies: TurnReplies::default(),
                    sync_began: Monotonic::ZERO,
                    bytes_in_sync: 0,
                    bytes_gathered: 0,
                    leaders_changed: false,
                },
                submissions: Vec::new(),
                completions: Vec::new(),
                effects: Vec::new(),
                answers: Vec::new(),
                stopping: false,
                counted: Counters::default(),
                tracer: Tracer::default(),
            };
            thread.run()
        })
    }

    fn run(mut self) -> io::Result<()> {
        self.shard.start(&mut self.effects);
        let seat = self.inbox.consumer_lock();
        // A broker that continued without one of its shards would hang its clients.
        let mut ended = thread_handoff::run(self, &seat).expect("a shard's second thread can be started");
        ended.environment.peers.flush_unhurried(Monotonic(u64::MAX));
        // Lower the priority of the final checkpoint. Clients are waiting for the new leaders, which may run on the
        // same machine.
        let _ = rustix::process::nice(limits::STOP_NICENESS);
        let result = ended.executor.shutdown(&mut ended.environment);
        ended.environment.flush();
        result
    }

    /// Runs one iteration of the event loop, and records its start and end so that the heartbeat thread can detect a
    /// hang.
    fn timed_turn(&mut self) {
        self.inbox.take(limits::TURN_EVENTS_MAX, &mut self.submissions, &mut self.completions);
        // Read the clock after the inbox. In the other order, a pause could let a request use a lease that expired
        // before it arrived.
        let now = self.clock.now();
        let (shard, busy) = (self.environment.links.shard, Arc::clone(&self.environment.links.busy));
        busy.begin_turn(shard, now.monotonic);
        self.turn(now);
        busy.end_turn(shard);
        let took = self.clock.monotonic().since(now.monotonic);
        self.turn_times.add(took);
        if took >= limits::SLOW_TURN {
            tracing::warn!(
                shard,
                ?took,
                "a partition thread (shard) was slow to process events: it was short of CPU time, or its disk is \
                 slow"
            );
        }
    }

    fn turn(&mut self, now: Now) {
        let mut events = Vec::new();
        for completion in self.completions.drain(..) {
            match completion {
                Completion::Event(event) => events.push(*event),
                Completion::Synced { round, result } => {
                    self.environment.synced();
                    let before = self.executor.recorded();
                    self.executor.sync_done(round, &result, &mut self.environment, &mut self.answers);
                    self.environment.links.recorded.raise(self.executor.recorded() - before);
                }
                Completion::Allocated { group, allocation, result } => {
                    self.executor.allocated(group, allocation, result, &mut self.environment);
                }
                Completion::Opened(opened) => {
                    self.executor.log_opened(*opened, &mut self.environment, &mut self.answers);
                }
                Completion::Read(done) => {
                    self.executor.read_done(*done, &mut self.environment, &mut self.answers)
                }
                Completion::Compacted(done) => {
                    self.executor.compaction_done(*done, &mut self.environment, &mut self.answers);
                }
                Completion::FilesDone(done) => {
                    self.executor.files_done(*done, &mut self.environment, &mut self.answers);
                }
                Completion::Suspect(suspect) => {
                    self.executor.examine(suspect, &mut self.environment, &mut self.answers);
                }
                Completion::Examine(suspect, verdict) => {
                    let _ = verdict.send(self.executor.examine(
                        suspect,
                        &mut self.environment,
                        &mut self.answers,
                    ));
                }
                Completion::Listed(listing) => {
                    self.executor.check_listed(&listing, &mut self.environment, &mut self.answers);
                }
                Completion::Readmitted(readmitted) => self.executor.readmit(readmitted),
                Completion::Measure(asker) => drop(asker.send(ShardSizes {
                    in_flight: self.shard.in_flight(),
                    logs: self.executor.log_sizes(),
                    oldest_transactions: self.shard.oldest_transactions(),
                    read_and_held: self.executor.bytes_held(),
                })),
                Completion::Stop => self.stopping = true,
            }
        }
        if !self.tracer.is_idle() || self.submissions.iter().any(|it| it.trace.is_some()) {
            self.tracer.begin_turn(&mut self.submissions, &self.answers, now.monotonic);
        }
        let events = events.into_iter().chain(self.submissions.drain(..).map(|it| it.event));
        let appends = |produce: &_| self.shard.may_append(produce);
        let events = self.executor.admit(now.monotonic, events, appends, &mut self.environment);
        self.shard.turn(now, self.answers.drain(..), events, &mut self.effects);
        if !self.tracer.is_idle() {
            self.tracer.decided(&self.effects, self.clock.monotonic());
        }
        self.executor.perform(&mut self.effects, &mut self.environment, &mut self.answers);
        let appended = self.executor.take_bytes_appended();
        self.environment.bytes_gathered += appended;
        self.executor.end_turn(now, &mut self.environment, &mut self.answers);
        if appended > 0 {
            self.environment.links.view.counts.appended_bytes.add(appended);
        }
        self.environment.links.allocations.spent(appended);
        let lacks = self.executor.take_missing_resources();
        if lacks.disk_space {
            self.environment.links.allocations.report_no_space();
        }
        if lacks.descriptors {
            self.environment.links.view.note_short_of_descriptors(now.monotonic);
        }
        let counters = self.shard.counters();
        if counters != self.counted {
            self.environment.links.view.drops.count(std::mem::replace(&mut self.counted, counters), counters);
        }
        self.environment.peers.flush_unhurried(now.monotonic);
        self.environment.flush();
        if !self.tracer.is_idle() {
            self.tracer.flushed(self.clock.monotonic());
        }
    }

    /// Returns how long the thread may sleep if no event arrives.
    fn wait(&self) -> Duration {
        if !self.answers.is_empty() {
            return Duration::ZERO;
        }
        let deadlines = [self.shard.deadline(), self.executor.deadline(), self.environment.peers.deadline()];
        let deadline = deadlines.into_iter().flatten().min();
        let deadline = self.tracer.deadline().map_or(deadline, |own| Some(deadline.unwrap_or(own).min(own)));
        deadline.map_or(limits::PARK_MAX, |due| due.since(self.clock.monotonic()).min(limits::PARK_MAX))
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
        if let Some(round) = self.environment.own_round.take() {
            let (shard, shards) = (self.environment.links.shard, Arc::clone(&self.environment.own_inbox));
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

/// The threads, channels and shared state through which a shard's executor reaches the rest of a running broker.
struct ShardEnvironment<S: PeerSender> {
    links: ShardLinks,
    peers: S,
    clock: Clock,
    replies: TurnReplies,
    /// A batch of fsyncs that the shard's thread runs itself, instead of passing it to the shared fsync threads. Its
    /// result goes to `own_inbox`.
    own_round: Option<SyncRound<RealDisk>>,
    own_inbox: Arc<Shards>,
    /// The time at which the last batch of fsyncs started.
    sync_began: Monotonic,
    /// The size of the entries that the last batch of fsyncs covers, in bytes.
    bytes_in_sync: u64,
    /// The bytes appended since the last batch of fsyncs started.
    bytes_gathered: u64,
    /// True if a leadership changed in this iteration of the event loop.
    leaders_changed: bool,
}

impl<S: PeerSender> ShardEnvironment<S> {
    /// Records the end of the running batch of fsyncs.
    fn synced(&mut self) {
        let now = self.clock.monotonic();
        self.links.busy.end_sync(self.links.shard, now);
        let took = now.since(self.sync_began);
        self.links.view.counts.syncs.add(took);
        self.links.view.window.round_done(now, self.bytes_in_sync, took);
        if took >= limits::SLOW_SYNC {
            tracing::warn!(shard = self.links.shard, ?took, "an fsync was slow: check the disk");
            self.links.view.note_slow_sync(took, now);
        }
    }

    fn flush(&mut self) {
        self.peers.flush();
        if std::mem::take(&mut self.leaders_changed) {
            self.links.view.changed();
        }
        self.replies.send(self.links.shards.sinks(), self.links.shard);
    }
}

impl<S: PeerSender> Environment<RealDisk> for ShardEnvironment<S> {
    fn send(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
        self.peers.send(to, message)
    }

    fn send_unhurried(&mut self, to: NodeId, message: PeerMessage) -> SendOutcome {
        self.peers.send_by(self.clock.after(limits::UNHURRIED_WAIT_MAX), to, message)
    }

    fn reply(&mut self, request: RequestId, reply: OutReply) {
        if let OutReply::Shard(reply) = &reply {
            self.links.view.counts.refusals.count(reply);
        } else if let OutReply::Fetched(found) = &reply {
            self.links.view.counts.fetched_bytes.add(found.bytes());
        }
        self.replies.push(request, reply);
    }

    fn fetch_share(&self, request: RequestId) -> Option<FetchShare> {
        self.links.shards.sinks().fetch_share(self.links.shard, request)
    }

    fn start_sync(&mut self, round: SyncRound<RealDisk>) {
        let now = self.clock.monotonic();
        self.sync_began = now;
        self.bytes_in_sync = std::mem::take(&mut self.bytes_gathered);
        self.links.view.window.round_begun(self.bytes_in_sync);
        self.links.view.counts.synced_files.add(round.files());
        self.links.view.counts.journaled_appends.add(round.journaled());
        self.links.busy.begin_sync(self.links.shard, now);
        if round.is_one_sync() {
            self.own_round = Some(round);
        } else {
            self.links.pool.submit(self.links.shard, round);
        }
    }

    fn may_journal(&self) -> bool {
        self.links.view.image().feature_level >= JOURNAL_LEVEL
    }

    fn open_log(&mut self, job: OpenJob<RealDisk>) -> Option<OpenJob<RealDisk>> {
        self.links.openers.submit([(self.links.shard, job)]);
        None
    }

    fn read(&mut self, job: ReadJob<RealDisk>) -> Option<ReadJob<RealDisk>> {
        self.links.view.counts.deferred_reads.add(1);
        self.links.readers.submit([(self.links.shard, job)]);
        None
    }

    fn work_on_files(&mut self, work: FileWork<RealDisk>) -> Option<FileWork<RealDisk>> {
        self.links.file_workers.submit([(self.links.shard, work)]);
        None
    }

    fn free(&mut self, trash: Trash<RealDisk>) -> Option<Trash<RealDisk>> {
        self.links.trash.send(trash).err().map(|unsent| unsent.0)
    }

    fn compact(&mut self, job: CompactionJob<RealDisk>) {
        self.links.compactor.submit([(self.links.shard, job)]);
    }

    fn report(&mut self, command: ControllerCommand) {
        self.links.view.reports.add(command);
    }

    fn verify_copies(&mut self, check: CopyCheck) -> Option<Event<Payload>> {
        self.links.view.copy_checks.add(check);
        None
    }

    fn sync_failed(&mut self, error: &io::Error) {
        tracing::error!(
            %error,
            "an fsync failed: the broker stops at once because the disk's contents are unknown. Check the \
             disk. After a restart, the broker rereads its logs and fetches missing entries from the other \
             brokers"
        );
        std::process::abort();
    }

    fn allocate(&mut self, group: GroupId, allocation: Allocation<RealDisk>) {
        self.links.allocations.submit(self.links.shard, group, allocation);
    }

    fn publish_image(&mut self, image: Arc<MetadataImage>) {
        self.links.shards.broadcast_except(self.links.shard, || Event::Image(Arc::clone(&image)));
        let before = self.links.view.image();
        if image.applied < before.applied {
            // Clients already see a newer image, which came from another broker.
            return;
        }
        for id in image.topics.changed_since(&before.topics) {
            if let (Some(gone), None) = (before.topics.get(id), image.topics.get(id)) {
                tracing::info!(topic = gone.name, partitions = gone.partitions.len(), "topic deleted");
            }
        }
        log_recoveries(&before, &image);
        self.links.view.set_image(image);
    }

    fn leader_changed(&mut self, group: GroupId, term: Term, leader: Option<NodeId>, role: Role) {
        let known = self.links.view.leader(group).and_then(|known| known.leader);
        match leader {
            Some(leader) if known != Some(leader) => {
                let partition = || self.links.view.name_of(group);
                tracing::debug!(partition = partition(), %term, %leader, "leader changed");
                self.links.view.note_new_leader(group, leader, self.clock.monotonic());
            }
            Some(_) | None => {
                let partition = || self.links.view.name_of(group);
                tracing::debug!(
                    partition = partition(),
                    %term,
                    ?leader,
                    ?role,
                    "a replica's Raft role or term changed"
                );
            }
        }
        let counts = &self.links.view.counts;
        match leader {
            Some(_) => drop(counts.leaderless.lock().remove(&group)),
            None => drop(counts.leaderless.lock().entry(group).or_insert((self.clock.monotonic(), known))),
        }
        match role {
            Role::Candidate => counts.elections.add(1),
            Role::Leader => counts.leaderships_won.add(1),
            Role::Follower | Role::PreCandidate => {}
        }
        self.links.view.set_leader(group, GroupLeader { term, leader, role });
        self.leaders_changed = true;
    }

    fn handing_over(&mut self, group: GroupId) {
        tracing::debug!(target: HAND_OVER_TARGET, partition = self.links.view.name_of(group), "handing over");
    }

    fn first_commit(&mut self, group: GroupId, term: Term) {
        tracing::debug!(target: HAND_OVER_TARGET, partition = self.links.view.name_of(group), %term, "first commit as leader");
    }

    fn alarm(&mut self, group: GroupId, alarm: ShardAlarm) {
        let partition = self.links.view.name_of(group);
        tracing::error!(partition, "alarm: {alarm}");
        self.links.view.note_alarm(group, &alarm);
    }

    fn group_failed(&mut self, group: GroupId, reason: &str) {
        let partition = self.links.view.name_of(group);
        tracing::error!(
            partition,
            reason,
            "replica closed: it is offline on this broker because its storage failed"
        );
        self.links.view.set_failed(group, reason.to_owned());
    }

    fn group_damaged(&mut self, group: GroupId) {
        self.links.view.were_metadata_damaged.fetch_or(group == GroupId::COORDINATOR, Ordering::Relaxed);
    }

    fn segments_installed(&mut self, group: GroupId, through: Index) {
        tracing::info!(
            partition = self.links.view.name_of(group), %through,
            "the replica copied the leader's segment files to catch up"
        );
    }

    fn group_repaired(&mut self, group: GroupId) {
        let partition = self.links.view.name_of(group);
        tracing::info!(partition, "replica repaired: the damaged data was replaced from other replicas");
        self.links.view.set_repaired(group);
    }

    fn group_reopened(&mut self, group: GroupId) {
        tracing::info!(
            partition = self.links.view.name_of(group),
            "a replica that was offline after a storage error is back online"
        );
        self.links.view.set_repaired(group);
    }

    fn group_readmitted(&mut self, group: GroupId) {
        tracing::info!(
            partition = self.links.view.name_of(group),
            "replica readmitted: the replica is back online. It was offline while this broker rebuilt its \
             lost record of Raft election votes"
        );
        self.links.view.set_repaired(group);
    }

    fn replica_closed(&mut self, group: GroupId, reason: &str) {
        self.links.view.set_closed(group, reason.to_owned());
    }

    fn in_sync(&mut self, group: GroupId, term: Term, nodes: Vec<NodeId>) {
        tracing::debug!(partition = self.links.view.name_of(group), %term, ?nodes,
            "the in-sync replicas changed");
        self.links.view.set_in_sync(group, term, nodes);
        self.leaders_changed = true;
    }

    fn behind(&mut self, group: GroupId, nodes: Vec<(NodeId, u64)>) {
        self.links.view.counts.set_behind(group, nodes);
    }

    fn log_trimmed(
        &mut self,
        group: GroupId,
        (from, up_to): (Offset, Offset),
        bytes: u64,
        reason: Option<TrimReason>,
    ) {
        let partition = self.links.view.name_of(group);
        match reason {
            Some(reason) => {
                tracing::info!(partition, %from, %up_to, bytes, %reason,
                    "deleted old records")
            }
            None => tracing::info!(partition, bytes, "deleted old log entries that a snapshot has replaced"),
        }
    }

    fn group_deleted(&mut self, group: GroupId) {
        // The topic's name is gone by now. It was logged when the topic was deleted.
        tracing::debug!(%group, "replica deleted with its topic");
        self.links.view.remove_group(group);
        self.links.view.counts.leaderless.lock().remove(&group);
        self.links.view.counts.set_behind(group, Vec::new());
    }

    fn drained(&mut self) {
        // The receiver may have stopped waiting.
        let _ = self.links.drained.send(self.links.shard);
    }
}
