//! Runs a cluster link: the broker's [`Copier`] on each leader of the linked partition, and the operator's cutover.

use std::collections::BTreeMap;
use std::time::Duration;

use raftline_executor::link_copy::{
    Copier, CopyAction, CopyPolicy, SourceBatches, SourceFetch, Steps, StopCause,
};
use raftline_executor::payload::{OutReply, Payload};
use raftline_proto::ids::{GroupId, Offset, Term};
use raftline_proto::link_state::{CopyEnd, CopyStage};
use raftline_proto::links::{CopyPhase, Cutover, LinkRecord};
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_shard::types::{
    ControllerCommand, CopyRequest, CopyStep, Event, LinkAction, LinkCommand, LinkedTopic, Reply,
    RequestId,
};

use super::log_view::content_of;
use super::requests::{RequestInfo, Requester};
use super::{Step, World};
use crate::facts::{Fact, Life};
use crate::marks::Mark;
use crate::node::Node;
use crate::plan::LinkLoad;
use crate::random::Odds;
use crate::source_log::SourceLog;
use crate::trace::Place;

/// A link that copies one partition.
pub(super) struct ClusterLink {
    load: LinkLoad,
    group: GroupId,
    source: SourceLog,
    /// The latest phase that the operator has asked for.
    requested: CopyPhase,
    /// The phase that each process's link tasks know. It lags behind the metadata of the process's shards.
    known: BTreeMap<Life, CopyPhase>,
    tasks: BTreeMap<Life, Task>,
}

/// The copy on one leader. As in a broker, it restarts when the term or the policy changes.
struct Task {
    term: Term,
    policy: CopyPolicy,
    /// `None` until the partition has reported its position.
    copier: Option<Copier>,
    awaited: Option<RequestId>,
    paused_until: Monotonic,
    has_ended: bool,
}

impl World {
    /// Replaces the creation of the linked topic with the link's commands, and passes any other command on.
    pub(super) fn with_link(&self, command: ControllerCommand) -> Vec<ControllerCommand> {
        match command {
            ControllerCommand::CreateTopic {
                id,
                name,
                partitions: Some(partitions),
                replication: Some(replication),
                configs,
                ..
            } if self.plan.upkeep.link.is_some_and(|load| load.topic == id) => vec![
                link_command(LinkAction::Create {
                    record: Box::new(link_record()),
                    adopted: Vec::new(),
                }),
                link_command(LinkAction::CreateTopic {
                    id,
                    name,
                    source_id: None,
                    partitions,
                    replication,
                    configs,
                }),
            ],
            other => vec![other],
        }
    }

    /// Starts copying into the partition `group`.
    pub(super) fn start_link(&mut self, load: LinkLoad, group: GroupId) {
        let source = SourceLog::draw(&self.plan, load);
        let batches: Vec<_> = source
            .batches
            .iter()
            .map(|batch| (batch.header.base_offset, content_of(&batch.expected)))
            .collect();
        self.judge.fact(&Fact::Linked {
            group,
            source: &batches,
        });

        self.link = Some(ClusterLink {
            load,
            group,
            source,
            requested: CopyPhase::Copying,
            known: BTreeMap::new(),
            tasks: BTreeMap::new(),
        });
        self.heap.push(self.heap.now(), Step::Link);
    }

    /// Lets the source, the operator and each running process take one step.
    pub(super) fn step_link(&mut self) {
        let Some(mut link) = self.link.take_if(|_| !self.has_recovered) else {
            return;
        };

        // The source deletes only copied records, so it never overtakes the link.
        let copied_end = self.judge.checks.ledger().next_offset(link.group);
        if link.requested == CopyPhase::Copying && self.rng.hit(Odds::percent(1)) {
            let start = Offset(copied_end.0.saturating_sub(self.rng.between(0, 60)));
            link.source.start = link.source.start.max(start);
        }

        self.begin_cutover(&mut link, copied_end);

        let lives: Vec<Life> = self.nodes.values().filter_map(Node::life).collect();
        for life in lives {
            if self.resumes_at(life.node).is_none()
                && let Some(mut task) = self.take_task(&mut link, life)
            {
                self.step_task(&mut link, life, &mut task);
                link.tasks.insert(life, task);
            }
        }

        self.link = Some(link);
        let at = self.heap.now() + self.rng.around(self.plan.load.pause / 3);
        self.heap.push(at, Step::Link);
    }

    /// Passes a partition's reply to the task that waits for it. After a failure, the task reads the position again.
    pub(super) fn on_copied(&mut self, life: Life, request: RequestId, reply: OutReply) {
        self.trace(Place::on(life.node), "copied", request.0, || {
            format!("{reply:?}")
        });

        let task = self
            .link
            .as_mut()
            .and_then(|link| link.tasks.get_mut(&life));
        let Some(task) = task.filter(|task| task.awaited == Some(request)) else {
            return;
        };

        task.awaited = None;
        let OutReply::Shard(Reply::Copied(Ok(position))) = reply else {
            task.copier = None;
            return;
        };

        self.judge.fact(&Fact::Copied {
            life,
            position: &position,
        });
        if let Some(copier) = &mut task.copier {
            return copier.moved(*position);
        }

        if let Some(state) = position.state {
            if matches!(state.stage, CopyStage::Closing(_)) {
                self.judge.marks.hit(Mark::ClosingResumed);
            }
            if position.start_offset > state.first_offset {
                self.judge.marks.hit(Mark::LinkStateReadAfterTrim);
            }
        }
        task.copier = Some(Copier::new(task.policy, *position));
    }

    /// Describes the link, if its topic is not writable yet.
    pub(super) fn unfinished_link(&self) -> Option<String> {
        let topic = self
            .users
            .image()
            .topics
            .get(self.plan.upkeep.link?.topic)?;

        topic
            .is_linked()
            .then(|| format!("the cutover is incomplete: {:?}", topic.link))
    }

    fn begin_cutover(&mut self, link: &mut ClusterLink, copied_end: Offset) {
        let cutover = link.load.cutover;
        let is_due = match cutover {
            Cutover::Promotion => copied_end == link.source.final_end(),
            Cutover::Failover => self.heap.now() >= link.load.cutover_at,
        };

        if is_due && link.requested == CopyPhase::Copying {
            link.requested = CopyPhase::Ending(cutover);
            self.report(link_command(LinkAction::BeginCutover {
                cutover,
                topics: vec![linked_topic(link.load)],
                ends_link: false,
            }));
        }
    }

    fn finish_cutover(&mut self, link: &mut ClusterLink, end: CopyEnd) {
        let CopyPhase::Ending(cutover) = link.requested else {
            return;
        };

        if cutover == Cutover::Promotion {
            self.mark(Mark::Promoted);
        }
        if end.aborted_transactions > 0 {
            self.mark(Mark::AbortedAtFailover);
        }

        link.requested = CopyPhase::Ended(cutover);
        self.report(link_command(LinkAction::FinishCutover {
            topics: vec![(linked_topic(link.load), vec![end.offset])],
        }));
    }

    /// Returns the task of a process that believes that it leads the partition.
    fn take_task(&mut self, link: &mut ClusterLink, life: Life) -> Option<Task> {
        let image = self.machines(life)?.image.as_ref()?;
        let published = image.topics.get(link.load.topic)?.link.as_ref()?.phase;
        let phase = link.known.entry(life).or_insert(published);
        if self.faults_ended_at.is_some() || self.rng.hit(Odds::percent(2)) {
            *phase = published;
        }

        let term = self.leads_in(life, link.group)?;
        let policy = CopyPolicy {
            generation: GENERATION,
            phase: *phase,
            follows_deletions: link.load.follows_deletions,
            ..CopyPolicy::default()
        };

        let running = link
            .tasks
            .remove(&life)
            .filter(|task| task.term == term && task.policy == policy);
        running.or(Some(Task {
            term,
            policy,
            copier: None,
            awaited: None,
            paused_until: Monotonic::ZERO,
            has_ended: false,
        }))
    }

    fn step_task(&mut self, link: &mut ClusterLink, life: Life, task: &mut Task) {
        if task.awaited.is_some() || task.has_ended || self.heap.now() < task.paused_until {
            return;
        }
        let Some(copier) = &mut task.copier else {
            return self.append_copy(life, link.group, task, Steps::new());
        };

        let now = self.clocks(life).expect("the process runs").wall;
        let outcome = match copier.next(now) {
            CopyAction::Append(steps) => Ok(steps),
            CopyAction::Fetch(from) => self.fetch_source(&link.source, copier, from, now),
            CopyAction::Stop(cause) => Err(cause),
            CopyAction::Finish(end) => {
                task.has_ended = true;
                return self.finish_cutover(link, end);
            }
        };

        let is_deposed =
            copier.position().end_offset < self.judge.checks.ledger().next_offset(link.group);
        task.has_ended = outcome.is_err();
        match outcome {
            Ok(steps) if steps.is_empty() => {}
            Ok(steps) => self.append_copy(life, link.group, task, steps),
            Err(StopCause::AlreadyClosed) => self.mark(Mark::StaleCopierStopped),
            Err(StopCause::Overtaken { .. }) if is_deposed => {}
            Err(cause) => {
                let what = format!("{life} stopped copying, because {cause}");
                self.judge.fact(&Fact::NotLive { what: &what });
            }
        }
    }

    fn fetch_source(
        &mut self,
        source: &SourceLog,
        copier: &mut Copier,
        from: Offset,
        now: Timestamp,
    ) -> Result<Steps, StopCause> {
        if let Some(epoch) = copier.source_epoch() {
            copier.check_epoch(epoch, source.epoch_end(epoch));
        }

        let high_watermark = source.high_watermark(self.heap.now());
        if !(source.start..=high_watermark).contains(&from) {
            copier.out_of_range(source.start, high_watermark);
            return Ok(Steps::new());
        }

        let records = source.read(from, self.rng.index_through(30), self.heap.now());
        let fetch = SourceFetch {
            sent_at: now,
            start_offset: source.start,
            high_watermark,
            batches: SourceBatches::parse(records, usize::MAX),
        };

        copier.fetched(fetch, now)
    }

    fn append_copy(&mut self, life: Life, group: GroupId, task: &mut Task, mut steps: Steps) {
        if self.faults_ended_at.is_none() && !steps.is_empty() {
            self.disturb_copy(life, group, task.policy.phase, &mut steps);
            self.pause_in_gap(task, &mut steps);
        }

        for step in &steps {
            if let CopyStep::Batch(_, Payload::Batch(batch)) = step {
                self.report_batch(life.node, batch);
            }
        }

        let request = self.next_request();
        task.awaited = Some(request);
        self.add_pending(request, Requester::Link, life, RequestInfo::Other);

        let now = self.clocks(life).expect("the process runs").monotonic;
        let position = task.copier.as_ref().map(Copier::position);
        let copy = CopyRequest {
            request,
            group,
            in_term: task.term,
            generation: GENERATION,
            expected_end: position.map_or(Offset::ZERO, |position| position.end_offset),
            expected_state: position.and_then(|position| position.state),
            steps,
            deadline: now + self.plan.load.patience,
        };
        self.deliver(life.node, self.shard_of(group), Event::Copy(Box::new(copy)));
    }

    /// Sometimes stops after a gap until the next upload, so that an object ends in that gap.
    fn pause_in_gap(&mut self, task: &mut Task, steps: &mut Steps) {
        if let Some(load) = self.plan.upkeep.bucket
            && let Some(gap) = steps
                .iter()
                .position(|step| matches!(step, CopyStep::GapUpTo(_)))
            && self.rng.coin()
        {
            steps.truncate(gap + 1);
            task.paused_until = self.heap.now() + load.policy.lag + Duration::from_millis(100);
        }
    }

    /// Sometimes cuts an append short, as a leader without capacity does, and fails a leader that closes the copy.
    fn disturb_copy(&mut self, life: Life, group: GroupId, phase: CopyPhase, steps: &mut Steps) {
        let is_closing = phase != CopyPhase::Copying;
        if self
            .rng
            .hit(Odds::percent(if is_closing { 90 } else { 15 }))
        {
            steps.truncate(self.rng.index_through(steps.len() - 1) + 1);
        }

        if is_closing && self.rng.coin() {
            let round = self.plan.disks.sync_max + self.plan.network.delay_max;
            let delay = if self.rng.coin() {
                Duration::ZERO
            } else {
                self.rng.around(round)
            };
            let at = self.heap.now() + delay;
            self.heap.push(at, Step::FailLeader(life, group));
        }
    }
}

fn link_record() -> LinkRecord {
    LinkRecord {
        name: "link".to_owned(),
        source: vec!["source:9092".to_owned()],
        source_cluster: "source".to_owned(),
        ..LinkRecord::default()
    }
}

fn link_command(action: LinkAction) -> ControllerCommand {
    ControllerCommand::Link(LinkCommand::new(&link_record(), action))
}

const fn linked_topic(load: LinkLoad) -> LinkedTopic {
    LinkedTopic {
        id: load.topic,
        generation: GENERATION,
    }
}

/// The generation of a topic's first link.
const GENERATION: u32 = 1;
