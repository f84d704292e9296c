//! Runs one iteration of a shard's event loop, as its thread does in a real broker: the shard takes a batch of events
//! and requests I/O. This module also handles the resulting messages, fsyncs and replies.

use std::collections::BTreeSet;
use std::time::Duration;

use raftline_executor::payload::Payload;
use raftline_executor::trash::Trash;
use raftline_executor::{FileWork, ReadJob};
use raftline_proto::ids::{GroupId, NodeId};
use raftline_proto::time::Monotonic;
use raftline_raft::types::Role;
use raftline_shard::types::{Effect, Event, FetchRequest, LogRead};
use raftline_storage::{Allocation, SimDisk};

use super::port::{Out, Port};
use super::retention::TrimProposal;
use super::{Step, World};
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::{ShardRunner, SyncInFlight};
use crate::trace::{Place, mix};

/// The maximum number of events that a shard processes in one batch. It is small so that many different batchings are
/// tried.
const TURN_EVENTS_MAX: u64 = 48;

/// The number of unprocessed events in a shard's inbox above which the run fails. In a real broker, the listeners limit
/// how many requests are queued.
const INBOX_BOUND: u64 = 8192;

impl World {
    /// Queues an event for a shard, if its node is running.
    pub(super) fn deliver(&mut self, to: NodeId, shard: usize, event: Event<Payload>) {
        self.note_fetch(&event);

        let Some(life) = self.nodes.get(&to).and_then(|node| node.life()) else {
            return;
        };

        let Some(unit) = self
            .nodes
            .get_mut(&to)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        unit.inbox.push_back(event);
        let level = unit.inbox.len() as u64;
        self.judge.fact(&Fact::QueueLevel {
            life,
            what: "inbox",
            level,
            bound: INBOX_BOUND,
        });

        self.schedule_turn(life, shard);
    }

    /// Returns the index of the shard that owns the Raft group `group`.
    pub(super) fn shard_of(&self, group: GroupId) -> usize {
        usize::try_from(group.0 % u64::from(self.plan.shards)).expect("few shards")
    }

    pub(super) fn turn(&mut self, life: Life, shard: usize) {
        let now = self.heap.now();
        let Some(node) = self.nodes.get_mut(&life.node) else {
            return;
        };

        let hangs = node.unit(life, shard).map_or(now, |unit| unit.paused_until);
        let resumed = node.paused_until.max(hangs);
        if resumed > now {
            self.heap.push(resumed, Step::Turn(life, shard));
            return;
        }

        let clocks = node.clocks(now);
        let Some(unit) = node.unit(life, shard) else {
            return;
        };

        unit.turn_due = false;
        unit.turns += 1;
        let answers = std::mem::take(&mut unit.answers);
        let bound = usize::try_from(self.rng.between(1, TURN_EVENTS_MAX)).expect("small");
        let taken = unit.inbox.len().min(bound);
        let mut events: Vec<Event<Payload>> = unit.inbox.drain(..taken).collect();

        self.with_port(
            life,
            shard,
            |ShardRunner {
                 shard, executor, ..
             },
             port,
             _| {
                executor.admit(
                    clocks.monotonic,
                    &mut events,
                    |produce| shard.may_append(produce),
                    port,
                );
            },
        );

        let mut touched = BTreeSet::new();
        self.before_events(life, shard, &answers, &mut touched);
        self.before_events(life, shard, &events, &mut touched);

        let mut effects = Vec::new();
        let mut last_words = Vec::new();
        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        // Capture a replica's state just before it is closed, since it may already have announced this turn's commits.
        unit.shard
            .watched_turn(clocks, answers, events, &mut effects, |shard, event| {
                if let Event::Failed { group, .. } = event {
                    last_words.push((*group, shard.describe(*group)));
                }
            });

        for (group, described) in last_words {
            self.report_closed_replica(life, shard, group, described);
        }
        touched.extend(effects.iter().filter_map(group_of_effect));
        self.report_truncations(life, &effects);
        self.report_commits(life, shard, &touched);
        self.perform_touched(life, shard, effects, &touched);
    }

    /// Performs the I/O that a shard requested when it started.
    pub(super) fn perform(&mut self, life: Life, shard: usize, effects: Vec<Effect<Payload>>) {
        self.perform_touched(life, shard, effects, &BTreeSet::new());
    }

    fn perform_touched(
        &mut self,
        life: Life,
        shard: usize,
        effects: Vec<Effect<Payload>>,
        touched: &BTreeSet<GroupId>,
    ) {
        for effect in effects {
            if self.dies_now(life) {
                return;
            }

            self.report_manifest_change(&effect);
            let decision = TrimProposal::of(&effect);
            self.with_port(life, shard, |unit, port, answers| {
                unit.executor.perform(&mut vec![effect], port, answers);
            });
            if let Some(decision) = decision {
                self.report_trim_proposal(life, shard, &decision);
            }
        }

        if self.dies_now(life) {
            return;
        }

        let now = self.heap.now();
        let Some(clocks) = self.nodes.get(&life.node).map(|node| node.clocks(now)) else {
            return;
        };

        self.with_port(life, shard, |unit, port, answers| {
            unit.executor.end_turn(clocks, port, answers)
        });
        self.report_turn(life, shard, touched);
        self.announce_topic_changes(life);
        self.schedule_next(life, shard);
    }

    /// Calls `act` with a shard's executor and its simulated environment, then handles the messages and I/O requests
    /// that the executor produced.
    pub(super) fn with_port(
        &mut self,
        life: Life,
        shard: usize,
        act: impl FnOnce(&mut ShardRunner, &mut Port<'_>, &mut Vec<Event<Payload>>),
    ) {
        let out = self.with_descriptor_limit(life.node, |world| {
            let now = world.heap.now();
            let unit = world
                .nodes
                .get_mut(&life.node)
                .and_then(|node| node.unit(life, shard))?;
            let mut port = Port {
                from: life.node,
                now,
                next_overlap: unit.next_overlap(world.plan.seed),
                network: &mut world.network,
                out: Vec::new(),
            };

            // Reuse one list across turns, as the shard thread does, because some results are inserted ahead of others.
            let mut answers = std::mem::take(&mut unit.answers);
            act(unit, &mut port, &mut answers);
            unit.answers = answers;
            Some(port.out)
        });

        for one in out.into_iter().flatten() {
            self.handle_output(life, shard, one);
        }
    }

    fn handle_output(&mut self, life: Life, shard: usize, out: Out) {
        let id = life.node;
        match out {
            Out::Message(to, message, fate) => self.sent(life, to, message, fate),
            Out::Reply(request, reply) => self.replied(life, request, reply),
            Out::Round(round) => self.start_round(life, shard, round),
            Out::Allocate(group, allocation) => {
                let at = self.heap.now()
                    + self
                        .rng
                        .span(Duration::from_micros(20), Duration::from_millis(3));
                let allocation = Box::new(allocation);

                self.heap.push(
                    at,
                    Step::Allocate {
                        life,
                        shard,
                        group,
                        allocation,
                    },
                );
            }
            Out::Compact(job) => self.start_compaction(life, shard, job),
            Out::Files(work) => {
                // Unlinking takes time, so the process may die before it completes.
                let at = self.heap.now()
                    + self
                        .rng
                        .span(Duration::from_millis(1), Duration::from_millis(20));
                self.heap.push(at, Step::Files { life, shard, work });
            }
            Out::Free(trash) => {
                let at = self.heap.now()
                    + self
                        .rng
                        .span(Duration::from_millis(1), Duration::from_millis(500));
                self.heap.push(at, Step::Free(life, trash));
            }
            Out::Read(job) => {
                let at = self.heap.now()
                    + self
                        .rng
                        .span(Duration::from_micros(50), Duration::from_millis(20));
                self.heap.push(at, Step::Read { life, shard, job });
            }
            Out::Image(image) => {
                self.trace(Place::on(id), "image", image.applied.0, || {
                    format!("applied {}", image.applied)
                });

                for group in self.users.learn(&image) {
                    self.views.retain(|(_, other), _| *other != group);
                    self.corrupt.retain(|(other, _)| *other != group);
                    self.mark(Mark::TopicDeleted);
                }

                for other in (0..self.shards()).filter(|other| *other != shard) {
                    self.deliver(id, other, Event::Image(image.clone()));
                }

                if let Some(process) = self
                    .nodes
                    .get_mut(&id)
                    .and_then(|node| node.process.as_mut())
                {
                    process.heartbeat.add_peers(image.brokers.keys().copied());
                }

                if id.0 > self.plan.founders {
                    self.mark(Mark::Joined);
                }

                if image
                    .metadata_voters
                    .as_ref()
                    .is_some_and(|voters| voters.wanted > 0)
                {
                    self.mark(Mark::VotersCounted);
                }

                self.judge.fact(&Fact::Published {
                    life,
                    image: &image,
                });
                self.on_image(life, &image);
                self.spawn_clients();
            }
            Out::Leader {
                group,
                term,
                leader,
                role,
            } => {
                let digest = mix(term.0) ^ u64::from(leader.map_or(0, |leader| leader.0));
                self.trace(Place::at(id, group), "role", digest ^ role as u64, || {
                    let leader = leader
                        .map_or_else(|| "nobody".to_owned(), |leader| format!("node {leader}"));
                    format!("{role:?} in term {term}, leader {leader}")
                });
                self.note_role(life, group, role);
                self.on_role_change(life, group, (term, leader, role));
            }
            Out::Alarm(group, alarm) if self.is_of_torn_tail(life, group, &alarm) => {}
            Out::Alarm(group, alarm) => {
                self.judge.fact(&Fact::Alarmed {
                    life,
                    group,
                    alarm: &format!("{alarm:?}"),
                });
            }
            Out::Report(command) => self.report(command),
            Out::Failed(group, cause, reason) => self.group_failed(life, group, cause, &reason),
            Out::SyncFailed(reason) => {
                if self.nodes.get(&id).is_none_or(|node| !node.sync_fails) {
                    let reason = format!("no sync failed, and the process ends: {reason}");
                    self.judge.fact(&Fact::Failed {
                        life,
                        group: GroupId::METADATA,
                        reason: &reason,
                    });
                }

                self.trace(Place::on(id), "sync failed", 0, || reason);
                self.mark(Mark::SyncFailed);
                self.with_node(id, |node| node.sync_fails = false);
                self.die(id, crate::node::CrashKind::Kill);
            }
            Out::Deleted(group) => {
                self.replica_deleted(id, group);
                self.forget_role(life, group);
            }
            Out::Repaired(group) => self.replica_repaired(id, group),
            Out::Readmitted(group) => self.replica_reopened(id, group),
            Out::Installed(group) => {
                self.trace(Place::at(id, group), "installed", 0, String::new);
                self.replica_deleted(id, group);
                self.mark(if group == GroupId::METADATA {
                    Mark::MetadataShipped
                } else {
                    Mark::SegmentsShipped
                });
            }
            Out::Drained => {}
        }
    }

    fn note_role(&mut self, life: Life, group: GroupId, role: Role) {
        let Some(view) = self.views.get_mut(&(life.node, group)) else {
            return;
        };
        if view.leads && role != Role::Leader {
            view.leads = false;
            self.mark(Mark::SteppedDown);
        }
    }

    /// Schedules each fsync of a batch to complete at its own time. A simulated fsync makes data durable either when it
    /// starts or when it completes. A real disk may do either, and each case exposes different bugs in which a broker
    /// treats data as durable too early.
    fn start_round(
        &mut self,
        life: Life,
        shard: usize,
        round: raftline_executor::SyncRound<SimDisk>,
    ) {
        if round.journaled() > 1 {
            self.mark(Mark::Journaled);
        }

        if self
            .nodes
            .get(&life.node)
            .is_some_and(|node| node.disk.counters().direct_writes > 0)
        {
            self.mark(Mark::WrittenDirectly);
        }

        if !round.is_exclusive() {
            // The next journal write may start once this one is in the page cache.
            round.write_journal();
        }

        let parts = round.split(self.rng.index_through(4) + 1);
        let left = parts.len();
        let early: Vec<bool> = (0..left).map(|_| self.rng.coin()).collect();
        let now = self.heap.now();
        let slow = self
            .nodes
            .get(&life.node)
            .is_some_and(|node| node.slow_until > now);

        let hangs = self
            .nodes
            .get(&life.node)
            .map_or(now, |node| node.hangs_until);

        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        unit.rounds += 1;
        let number = unit.rounds;
        let running = SyncInFlight {
            whole: round,
            parts,
            left,
            since: now,
        };
        unit.running.insert(number, running);

        if left == 0 {
            self.part_done(life, shard, number, Ok(()));
        }

        for (part, early) in early.into_iter().enumerate() {
            let at = hangs.max(now) + self.sync_span(slow);
            self.heap.push(
                at,
                Step::SyncPart {
                    life,
                    shard,
                    round: number,
                    part,
                    early,
                },
            );

            if early {
                self.run_part(life, shard, number, part, CompletesPart::No);
            }
        }
    }

    fn sync_span(&mut self, slow: bool) -> Duration {
        let disks = self.plan.disks;
        let stalls = self.faults_ended_at.is_none() && (slow || self.rng.hit(disks.stall));
        self.rng.span(
            disks.sync_min,
            if stalls {
                disks.stall_max
            } else {
                disks.sync_max
            },
        )
    }

    pub(super) fn sync_part(
        &mut self,
        life: Life,
        shard: usize,
        round: u64,
        part: usize,
        early: bool,
    ) {
        let now = self.heap.now();
        if let Some(node) = self.nodes.get(&life.node)
            && node.paused_until > now
        {
            let resumed = node.paused_until;
            self.heap.push(
                resumed,
                Step::SyncPart {
                    life,
                    shard,
                    round,
                    part,
                    early,
                },
            );

            return;
        }

        if early {
            self.part_done(life, shard, round, Ok(()));
        } else {
            self.run_part(life, shard, round, part, CompletesPart::Yes);
        }
    }

    fn run_part(
        &mut self,
        life: Life,
        shard: usize,
        number: u64,
        part: usize,
        counts: CompletesPart,
    ) {
        let result = self.with_descriptor_limit(life.node, |world| {
            let unit = world
                .nodes
                .get_mut(&life.node)
                .and_then(|node| node.unit(life, shard))?;
            let round = unit.running.get(&number)?;
            Some(round.parts[part].run())
        });
        let Some(result) = result else { return };

        match (counts, result) {
            (CompletesPart::No, Ok(())) => {}
            (CompletesPart::No, Err(error)) | (CompletesPart::Yes, Err(error)) => {
                self.part_done(life, shard, number, Err(error))
            }
            (CompletesPart::Yes, Ok(())) => self.part_done(life, shard, number, Ok(())),
        }
    }

    fn part_done(&mut self, life: Life, shard: usize, number: u64, result: std::io::Result<()>) {
        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        let Some(mut round) = unit.running.remove(&number) else {
            return;
        };

        if round.left > 1 && result.is_ok() {
            round.left -= 1;
            unit.running.insert(number, round);
            return;
        }

        let is_journaled = |round: &SyncInFlight| round.whole.journaled() > 0;
        let mut earlier = unit.running.range(..number).map(|(_, round)| round);
        if is_journaled(&round) && earlier.any(is_journaled) {
            self.mark(Mark::SyncedOutOfOrder);
        }

        self.trace(Place::on(life.node), "synced", number, || {
            let groups: Vec<String> = round
                .whole
                .groups()
                .map(|group| group.to_string())
                .collect();
            format!("shard {shard}, groups [{}]", groups.join(", "))
        });

        let groups: Vec<GroupId> = round.whole.groups().collect();
        let starts = self.starts(life, shard, &groups);
        let now = self.heap.now();
        if let Some(process) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.process.as_mut())
        {
            process.synced = Some(now);
        }

        self.with_port(life, shard, |unit, port, answers| {
            unit.executor.sync_done(round.whole, &result, port, answers);
        });
        for before in starts {
            self.report_trim(life, shard, before);
        }

        self.schedule_turn(life, shard);
    }

    pub(super) fn allocate(
        &mut self,
        life: Life,
        shard: usize,
        group: GroupId,
        allocation: Allocation<SimDisk>,
    ) {
        let result = allocation.run();
        self.with_port(life, shard, |unit, port, _| {
            unit.executor.allocated(group, allocation, result, port);
        });
        self.schedule_turn(life, shard);
    }

    /// Renames or removes files, and notifies the shard.
    pub(super) fn work_on_files(&mut self, life: Life, shard: usize, work: FileWork<SimDisk>) {
        if self.nodes.get(&life.node).and_then(|node| node.life()) != Some(life) {
            return;
        }

        let done = work.run();
        if self.dies_after_removal(life) {
            return;
        }

        self.with_port(life, shard, |unit, port, answers| {
            unit.executor.files_done(done, port, answers)
        });
        self.schedule_turn(life, shard);
    }

    pub(super) fn free(&self, life: Life, trash: Trash<SimDisk>) {
        if let Some(node) = self
            .nodes
            .get(&life.node)
            .filter(|node| node.life() == Some(life))
        {
            trash.free(&node.disk);
        }
    }

    /// Performs a background read on the files' current contents, and notifies the shard.
    pub(super) fn read_in_background(&mut self, life: Life, shard: usize, job: ReadJob<SimDisk>) {
        let Some(node) = self
            .nodes
            .get(&life.node)
            .filter(|node| node.life() == Some(life))
        else {
            return;
        };

        if node.paused_until > self.heap.now() {
            self.heap
                .push(node.paused_until, Step::Read { life, shard, job });
            return;
        }

        let mut has_replicated = false;
        self.with_port(life, shard, |unit, port, answers| {
            let before = answers.len();
            unit.executor.read_done(job.run(), port, answers);
            has_replicated = matches!(answers.get(before), Some(Event::Replicated { .. }));
        });

        if has_replicated {
            self.mark(Mark::ReplicatedCold);
        }
        self.schedule_turn(life, shard);
    }

    pub(super) fn on_wake(&mut self, life: Life, shard: usize, at: Monotonic) {
        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        if unit.wake_at == Some(at) {
            unit.wake_at = None;
            self.schedule_turn(life, shard);
        }
    }

    /// Schedules the shard to process its events within 80 µs, unless that is already scheduled.
    pub(super) fn schedule_turn(&mut self, life: Life, shard: usize) {
        let at = self.heap.now()
            + self
                .rng
                .span(Duration::from_micros(1), Duration::from_micros(80));

        let Some(unit) = self
            .nodes
            .get_mut(&life.node)
            .and_then(|node| node.unit(life, shard))
        else {
            return;
        };

        if !unit.turn_due {
            unit.turn_due = true;
            self.heap.push(at, Step::Turn(life, shard));
        }
    }

    /// Schedules a wake-up for the shard's next deadline, and more processing if events are waiting.
    fn schedule_next(&mut self, life: Life, shard: usize) {
        let Some(node) = self.nodes.get_mut(&life.node) else {
            return;
        };
        let Some(unit) = node.unit(life, shard) else {
            return;
        };

        let busy = !unit.answers.is_empty() || !unit.inbox.is_empty();
        let deadline = [unit.shard.deadline(), unit.executor.deadline()]
            .into_iter()
            .flatten()
            .min();
        let wake_at = deadline.map(|deadline| node.virtual_time(deadline));

        let Some(unit) = node.unit(life, shard) else {
            return;
        };

        if let Some(at) = wake_at
            && unit.wake_at.is_none_or(|planned| at < planned)
        {
            unit.wake_at = Some(at);
            self.heap.push(at, Step::Wake(life, shard, at));
        }

        if busy {
            self.schedule_turn(life, shard);
        }
    }

    pub(super) fn shards(&self) -> usize {
        usize::try_from(self.plan.shards).expect("few shards")
    }
}

/// Whether an fsync is reported as complete as soon as the simulator performs it, or in a later event.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CompletesPart {
    Yes,
    No,
}

/// Returns the Raft group whose state may change when this I/O request is performed.
fn group_of_effect(effect: &Effect<Payload>) -> Option<GroupId> {
    match effect {
        Effect::Append { entry, .. } => Some(entry.header.group),
        Effect::Accept { group, .. }
        | Effect::Truncate { group, .. }
        | Effect::Reset { group, .. }
        | Effect::Replicate { group, .. }
        | Effect::Send { group, .. }
        | Effect::Read(LogRead {
            fetch: FetchRequest { group, .. },
            ..
        })
        | Effect::Trim { group, .. }
        | Effect::LeaderChanged { group, .. } => Some(*group),
        _ => None,
    }
}
