//! Log compaction. Jobs run on other threads, and the shard's thread starts them and installs their results. A queue
//! holds only each compaction's parameters; the job is built when it starts, because the log may change until then.

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftline_proto::ids::GroupId;
use raftline_proto::transactions::AbortedRange;
use raftline_shard::types::{self, Event, FailureCause, Trim};
use raftline_storage::{
    Compacted, Compaction, CompactionError, CompactionRule, Disk, InstallError, SegmentInstall,
};

use super::file_ops::Placed;
use super::{Environment, Executor};
use crate::limits;
use crate::payload::Payload;

/// The queued and running compactions of a shard.
pub(crate) struct Compactions<D: Disk> {
    /// The queue of ordinary topics, and that of internal topics. A large compaction can take hours, during which a
    /// coordinator's log would grow, and with it the time that a new coordinator needs to load it.
    queues: [Queue<D>; 2],
}

/// Compactions that run one at a time.
struct Queue<D: Disk> {
    waiting: VecDeque<Request>,
    running: Option<Running<D>>,
}

/// A compaction that the shard has asked for.
pub(crate) struct Request {
    pub(crate) group: GroupId,
    pub(crate) rule: types::CompactionRule,
    pub(crate) aborted: Box<[AbortedRange]>,
    pub(crate) is_internal: bool,
}

/// The compaction in progress.
struct Running<D: Disk> {
    group: GroupId,
    is_internal: bool,
    rule: types::CompactionRule,
    cancel: Arc<AtomicBool>,
    /// The segment files that a finished compaction job wrote. They replace the log's original segments one at a time.
    output: Option<Compacted<D>>,
    /// The next compacted segment file that must be renamed to replace the original segments.
    placement: Option<SegmentInstall<D>>,
    /// True while a compacted segment file is being renamed to replace the original segments.
    placing: bool,
    /// A deletion of old segments that is postponed until a compacted segment file has replaced the originals.
    trim: Option<Trim>,
}

impl<D: Disk> Default for Compactions<D> {
    fn default() -> Self {
        let empty_queue = || Queue {
            waiting: VecDeque::new(),
            running: None,
        };

        Self {
            queues: [empty_queue(), empty_queue()],
        }
    }
}

impl<D: Disk> Compactions<D> {
    pub(crate) fn enqueue(&mut self, request: Request) {
        self.queue(request.is_internal).waiting.push_back(request);
    }

    /// Drops a group's queued compactions, because its log is opened again. The log may have been replaced by one with
    /// aborted records that the queued lists do not cover.
    pub(crate) fn forget(&mut self, group: GroupId) {
        for queue in &mut self.queues {
            queue.waiting.retain(|request| request.group != group);
        }
    }

    /// Returns true while a compaction uses the group's files.
    pub(crate) fn is_compacting(&self, group: GroupId) -> bool {
        self.all_running().any(|running| running.group == group)
    }

    /// Drops the queued compactions and cancels the running ones, for shutdown.
    pub(crate) fn cancel(&mut self) {
        for queue in &mut self.queues {
            queue.waiting.clear();
        }
        for running in self.all_running() {
            running.cancel.store(true, Ordering::Relaxed);
        }
    }

    /// Returns true if a compacted segment file waits to be renamed over the original segments that it replaces.
    pub(crate) fn has_placement(&self) -> bool {
        self.all_running()
            .any(|running| running.placement.is_some())
    }

    /// Takes a compacted segment file that waits to be renamed over the original segments that it replaces. Internal
    /// topics come first.
    pub(crate) fn take_placement(&mut self) -> Option<(GroupId, SegmentInstall<D>)> {
        self.queues.iter_mut().rev().find_map(|queue| {
            let running = queue.running.as_mut()?;
            Some((running.group, running.placement.take()?))
        })
    }

    /// Returns true if a compacted segment of the group is being renamed into place. In that case `trim`, a deletion of
    /// old segments, is saved to run after the rename.
    pub(crate) fn postpones_trim(&mut self, group: GroupId, trim: Trim) -> bool {
        if let Some(running) = self.running(group)
            && running.placing
        {
            running.trim = Some(trim);
            return true;
        }

        false
    }

    fn queue(&mut self, is_internal: bool) -> &mut Queue<D> {
        &mut self.queues[usize::from(is_internal)]
    }

    /// Takes the next request of a queue that has no running compaction.
    fn next_request(&mut self) -> Option<Request> {
        self.queues
            .iter_mut()
            .filter(|queue| queue.running.is_none())
            .find_map(|queue| queue.waiting.pop_front())
    }

    fn all_running(&self) -> impl Iterator<Item = &Running<D>> {
        self.queues
            .iter()
            .filter_map(|queue| queue.running.as_ref())
    }

    fn running(&mut self, group: GroupId) -> Option<&mut Running<D>> {
        self.queues
            .iter_mut()
            .filter_map(|queue| queue.running.as_mut())
            .find(|running| running.group == group)
    }

    /// Ends the group's running compaction, and returns its files that were not installed.
    fn finish(&mut self, group: GroupId) -> Vec<PathBuf> {
        let output = self
            .queues
            .iter_mut()
            .find_map(|queue| queue.running.take_if(|running| running.group == group))
            .and_then(|running| running.output);

        output.map(Compacted::into_files).unwrap_or_default()
    }
}

/// A rewrite of a log's sealed segments. It does a lot of I/O, so it runs on another thread.
pub struct CompactionJob<D: Disk> {
    group: GroupId,
    is_internal: bool,
    compaction: Compaction<D>,
}

/// The result of a [`CompactionJob`], to pass to [`Executor::compaction_done`].
pub struct CompactionDone<D: Disk> {
    group: GroupId,
    result: Result<Compacted<D>, CompactionError>,
}

impl<D: Disk> CompactionJob<D> {
    /// Runs one step of the compaction on the calling thread. `reserve_bytes` is the disk space to keep free.
    #[must_use]
    pub fn run(self, reserve_bytes: u64) -> CompactionDone<D> {
        CompactionDone {
            group: self.group,
            result: self.compaction.with_reserve(reserve_bytes).run(),
        }
    }

    /// Returns the group whose log is compacted.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Returns true for an internal topic's job, which must not wait for the job of an ordinary topic.
    #[must_use]
    pub fn is_internal(&self) -> bool {
        self.is_internal
    }
}

impl<D: Disk> CompactionDone<D> {
    /// Returns whether the compaction succeeded. Returns `None` if it continues, or was interrupted by a change of the
    /// log or by a shutdown.
    #[must_use]
    pub fn outcome(&self) -> Option<Result<(), &CompactionError>> {
        match &self.result {
            Ok(compacted) => compacted.is_last().then_some(Ok(())),
            Err(CompactionError::Cancelled | CompactionError::Changed { .. }) => None,
            Err(error) => Some(Err(error)),
        }
    }

    /// Returns the group whose log was compacted.
    #[must_use]
    pub fn group(&self) -> GroupId {
        self.group
    }
}

impl<D: Disk> Executor<D> {
    /// Starts the next compaction of each queue, unless one is running.
    pub(crate) fn begin_compaction(
        &mut self,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        while let Some(request) = self.compactions.next_request() {
            let Request {
                group,
                rule,
                aborted,
                is_internal,
            } = request;
            self.logs.write(group, &mut self.shortages);

            // The group may have been deleted or closed meanwhile.
            let Some(open) = self.logs.touch(group) else {
                continue;
            };

            let memory_bytes_max = limits::COMPACTION_MEMORY_BYTES;
            let types::CompactionRule {
                through,
                tombstones_before,
            } = rule;
            let storage_rule = CompactionRule {
                through,
                tombstones_before,
                memory_bytes_max,
            };

            match open.log.compaction(storage_rule) {
                Ok(None) => answers.push(Event::Compacted { group, rule }),
                Ok(Some(compaction)) => {
                    // Starting the compaction may have sealed a segment.
                    self.logs.mark_dirty(group);
                    let cancel = compaction.canceller();
                    self.compactions.queue(is_internal).running = Some(Running {
                        group,
                        is_internal,
                        rule,
                        cancel,
                        output: None,
                        placement: None,
                        placing: false,
                        trim: None,
                    });

                    outside.compact(CompactionJob {
                        group,
                        is_internal,
                        compaction: compaction.with_aborted(aborted),
                    });
                }
                Err(error) => {
                    tracing::warn!(partition = self.logs.name_of(group), %error, "a log compaction could \
                        not start and is postponed");
                    self.logs.mark_dirty(group);
                    answers.push(Event::CompactionFailed { group });
                }
            }
        }
    }

    /// Handles the result of a compaction job.
    pub fn compaction_done(
        &mut self,
        done: CompactionDone<D>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let CompactionDone { group, result } = done;
        let Some(running) = self.compactions.running(group) else {
            panic!("internal error: received the result of a compaction that was not running")
        };

        if self.rounds.has_failed() {
            return;
        }

        match result {
            Ok(made) => {
                running.output = Some(made);
                self.place_next(group, outside, answers);
            }
            Err(error) => {
                self.finish_compaction(group);

                // The group may have been deleted or closed meanwhile.
                if !self.logs.groups.contains_key(&group) {
                    return;
                }

                answers.push(Event::CompactionFailed { group });
                match error {
                    CompactionError::Corrupt { ref file, .. } => {
                        self.set_damaged(group).suspect = Some(file.clone());
                        self.fail(
                            group,
                            FailureCause::Damage,
                            error.to_string(),
                            outside,
                            answers,
                        )
                    }
                    CompactionError::Cancelled => {}
                    _ => {
                        tracing::warn!(partition = self.logs.name_of(group), %error, "a log compaction did \
                            not finish and is postponed");
                    }
                }
            }
        }
    }

    /// Starts replacing original segments with the next compacted file. If no file is left, starts the
    /// compaction's next step, or finishes it.
    fn place_next(
        &mut self,
        group: GroupId,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        self.logs.write(group, &mut self.shortages);
        let Some(running) = self.compactions.running(group) else {
            return;
        };
        let (Some(output), Some(open)) = (&mut running.output, self.logs.touch(group)) else {
            // The group was deleted or closed meanwhile.
            return self.finish_compaction(group);
        };

        match open.log.next_install(output) {
            Ok(Some(placement)) => {
                running.placement = Some(placement);
                running.placing = true;
            }
            Ok(None) => {
                if !running.cancel.load(Ordering::Relaxed)
                    && let Some(compaction) = output.take_rest()
                {
                    running.output = None;
                    return outside.compact(CompactionJob {
                        group,
                        is_internal: running.is_internal,
                        compaction,
                    });
                }

                let facts = open.log.compaction_extent();
                let rule = running.rule;
                self.finish_compaction(group);

                if (facts.clean_through, facts.tombstones_before)
                    >= (rule.through, rule.tombstones_before)
                {
                    tracing::debug!(
                        partition = self.logs.name_of(group),
                        ?facts,
                        "log compacted"
                    );
                    answers.push(Event::Compacted { group, rule });
                } else {
                    // The log was trimmed or reset while the job ran.
                    answers.push(Event::CompactionFailed { group });
                }
            }
            Err(error) => {
                self.finish_compaction(group);
                self.placement_failed(group, &error, outside, answers);
            }
        }
    }

    fn finish_compaction(&mut self, group: GroupId) {
        let unused_files = self.compactions.finish(group);
        self.garbage.old_files.extend(unused_files);
    }

    /// Handles the result of renaming a compacted segment file over the original segments that it replaces.
    pub(crate) fn placed(
        &mut self,
        placed: Placed<D>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        let Placed {
            group,
            placement,
            result,
        } = placed;
        let trim = self.compactions.running(group).and_then(|running| {
            running.placing = false;
            running.trim.take()
        });

        let taken = match self.logs.groups.get_mut(&group) {
            Some(open) => open.log.finish_install(placement, result),
            // The group was deleted or closed meanwhile, but a failed fsync is still fatal.
            None => result,
        };

        if let Err(error) = taken {
            self.finish_compaction(group);
            self.placement_failed(group, &error, outside, answers);
        }

        if let Some(open) = self.logs.groups.get_mut(&group) {
            self.garbage.gather(&mut open.log);
        }
        if let Some(trim) = trim {
            self.trim(group, trim, answers);
        }
        if !self.rounds.has_failed() {
            self.place_next(group, outside, answers);
        }
    }

    fn placement_failed(
        &mut self,
        group: GroupId,
        error: &InstallError,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        match error {
            InstallError::SyncFailed { source, .. } => {
                self.rounds.fail(source, outside);
            }
            InstallError::Io { .. } => {
                tracing::warn!(partition = self.logs.name_of(group), %error, "failed to replace a log's \
                     segments with their compacted versions; retrying later");
                answers.push(Event::CompactionFailed { group });
            }
        }
    }
}
