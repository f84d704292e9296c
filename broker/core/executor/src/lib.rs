//! The executor, which performs a shard's effects on disk and passes all other effects to its environment.
//!
//! It runs on the shard's thread, performs effects in order and makes no decisions. Threads, sockets and clocks are
//! behind [`Environment`], so the simulator runs this same code. A turn has these steps:
//!
//! 1. [`Executor::admit`] filters the incoming events. Entries wait while another thread preallocates space for them.
//! 2. [`Executor::perform`] performs the turn's effects. Appends are buffered. A group's buffer is written, with one
//!    write, before any effect that reads, replaces or acknowledges it: `Replicate`, `Read`, `Truncate` or `Send`.
//! 3. [`Executor::end_turn`] writes the remaining buffers, continues opening logs, and starts a sync round if none is
//!    in flight: the writes made during one round form the next. On a slow disk, rounds may also overlap.
//! 4. Steps 2 and 3 return answers: events that the next turn must receive *before* all others.
//!
//! No write is reported as durable before its round has returned through [`Executor::sync_done`]. The durable floors
//! are raised after that and flushed lazily, so they may lag behind the durable data but never exceed it.

use std::io;
use std::path::{Path, PathBuf};

use raftline_proto::ids::{GroupId, Incarnation, Index};
use raftline_proto::payload::encode_membership;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::{Effect, Event, FailureCause, LogConfig};
use raftline_storage::{
    Allocation, Disk, LazyWrites, Log, LogOptions, SharedJournal, StateError, StateFile, logs_dir,
};

use crate::payload::{OutReply, Payload};
use crate::shard_dirs::torn_logs;

mod background_reads;
mod compaction;
mod deletion;
mod environment;
pub mod fetch_budget;
mod fetches;
mod file_ops;
mod idle_logs;
mod journal;
mod lazy_writes;
mod limits;
pub mod link_copy;
mod log_recovery;
pub mod machine_log;
mod open_logs;
pub mod payload;
pub mod readmission;
mod repair;
mod replica_reads;
pub mod resharding;
pub mod restore;
mod running_rounds;
pub mod salvage;
pub mod shard_dirs;
pub mod share_batches;
mod shipping;
mod shortages;
mod space_wait;
mod sync_queue;
mod sync_round;
#[cfg(test)]
mod tests;
mod time_scans;
mod torn_tails;
pub mod trash;
mod vote_recovery;

use background_reads::{BackgroundRead, BackgroundReads};
use compaction::Compactions;
pub use compaction::{CompactionDone, CompactionJob};
use deletion::Deletions;
pub use environment::Environment;
use fetches::PendingFetches;
pub use fetches::{ReadDone, ReadJob};
use file_ops::FileQueue;
pub use file_ops::{FileWork, FileWorkDone};
use idle_logs::IdleTracker;
pub use journal::open_journal;
use log_recovery::Openings;
pub use log_recovery::{OpenJob, OpenedLog};
pub use open_logs::Names;
use open_logs::OpenLogs;
use repair::Repairs;
use replica_reads::{OffsetSearch, Replicate};
pub use running_rounds::SyncWait;
use shipping::Shipments;
pub use shipping::ShippingThresholds;
pub use shortages::MissingResources;
use shortages::Shortages;
use space_wait::SpaceWait;
pub use sync_round::SyncRound;
use sync_round::SyncRounds;
use torn_tails::TornTails;
use trash::Garbage;
use vote_recovery::VoteRecovery;

/// Performs the I/O for one shard, which is a set of Raft groups that share an event loop: it writes, fsyncs, reads and
/// sends as the shard's effects direct. The module documentation gives the calling order.
///
/// Each field's type is defined in the submodule that works on it. Steps that span several fields are methods of the
/// executor.
pub struct Executor<D: Disk> {
    disk: D,
    groups_dir: PathBuf,
    /// The time at which the last iteration of the event loop ran.
    now: Monotonic,

    // Writes and their durability.
    logs: OpenLogs<D>,
    state: StateFile<D>,
    journal: SharedJournal<D>,
    rounds: SyncRounds<D>,
    space_wait: SpaceWait,
    shortages: Shortages<D>,

    // Reads on other threads.
    pending_fetches: PendingFetches,
    background_reads: BackgroundReads,

    // Replicas that are not open.
    openings: Openings,
    torn_tails: TornTails,
    vote_recovery: VoteRecovery,
    repairs: Repairs<D>,
    deletions: Deletions,

    // Background work on files.
    file_queue: FileQueue<D>,
    compactions: Compactions<D>,
    shipments: Shipments<D>,
    garbage: Garbage<D>,
}

impl<D: Disk> Executor<D> {
    /// Creates the executor of one shard. `data_dir` must exist.
    ///
    /// # Errors
    /// Fails if the state file cannot be read, the journal cannot be replayed, or an fsync fails. The broker must then
    /// neither vote nor lead.
    pub fn new(
        disk: D,
        data_dir: &Path,
        shard: u32,
        incarnation: Incarnation,
    ) -> Result<Self, StateError> {
        let dir = data_dir.join(format!("shard-{shard}"));
        let state = StateFile::open(disk.clone(), &dir, shard)?;
        let (journal, replayed) = journal::open_journal(&disk, data_dir, shard, incarnation)?;
        let shortages = Shortages::new(&disk, dir.join("state"));
        let is_marked = replayed.is_torn;
        let torn_tails = TornTails::new(dir, torn_logs(replayed, &state), is_marked);
        let groups_dir = logs_dir(data_dir);
        let garbage =
            Garbage::find(&disk, &groups_dir, shard).map_err(|source| StateError::Io {
                file: groups_dir.clone(),
                source,
            })?;

        Ok(Self {
            vote_recovery: VoteRecovery::of(&state),
            disk,
            groups_dir,
            now: Monotonic::ZERO,
            logs: OpenLogs::new(),
            state,
            journal,
            rounds: SyncRounds::new(),
            space_wait: SpaceWait::default(),
            shortages,
            pending_fetches: PendingFetches::default(),
            background_reads: BackgroundReads::default(),
            openings: Openings::default(),
            torn_tails,
            repairs: Repairs::new(),
            deletions: Deletions::default(),
            file_queue: FileQueue::new(),
            compactions: Compactions::default(),
            shipments: Shipments::new(),
            garbage,
        })
    }

    /// Sets the function that names groups in log lines.
    #[must_use]
    pub fn with_names(mut self, names: Names) -> Self {
        self.logs.names = names;
        self
    }

    /// Limits the logs to about `files_max` open files between iterations of the event loop. A few files that are being
    /// written may exceed the limit.
    #[must_use]
    pub fn with_files_max(mut self, files_max: usize) -> Self {
        // A log and the journal's two laps share one descriptor for the log's newest file.
        self.journal.limits.files = files_max.max(2);
        self.logs.idle = IdleTracker::new(files_max);
        self
    }

    /// Changes the limit of [`Executor::with_files_max`], and closes files if too many are open. The journal keeps its
    /// files until their lap ends.
    pub fn set_files_max(&mut self, files_max: usize) {
        if self.journal.limits.files != files_max.max(2) {
            self.journal.limits.files = files_max.max(2);
            self.logs.set_files_max(files_max);
        }
    }

    /// Sets the number of records at which the file of Raft terms and votes is rewritten to drop outdated records. See
    /// [`StateFile::rewritten_from`].
    #[must_use]
    pub fn with_state_rewrite_from(self, records: u64) -> Self {
        Self {
            state: self.state.rewritten_from(records),
            ..self
        }
    }

    /// Performs the writes, reads and sends that the shard has requested in `effects`, in order. Appends their
    /// immediate results to `answers`, as events for the shard.
    pub fn perform(
        &mut self,
        effects: &mut Vec<Effect<Payload>>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        for effect in effects.drain(..) {
            if !self.rounds.has_failed() {
                self.perform_one(effect, outside, answers);
            }
        }
    }

    /// Ends one iteration of the event loop: writes the buffered entries, continues opening logs, removes deleted
    /// files, and starts a batch of fsyncs if the running ones allow it.
    pub fn end_turn(
        &mut self,
        now: Now,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if let Some(error) = self.logs.lost_write.take() {
            self.rounds.fail(&error, outside);
        }

        if self.rounds.has_failed() {
            return;
        }

        self.now = now.monotonic;
        self.logs.write_all(&mut self.shortages);
        self.journal.tick(self.now);
        self.logs.report_failed_appends(answers);
        self.shortages.take_spare_back(&self.disk);
        self.finish_deletions(outside, answers);
        self.retry_after_shortage(now.monotonic, outside, answers);
        self.replay_some(now.monotonic, outside, answers);
        self.begin_compaction(outside, answers);

        if self.openings.is_idle() {
            self.torn_tails.unmark_if_empty(&self.disk);
        }

        if std::mem::take(&mut self.rounds.has_ended) || self.rounds.is_idle() {
            self.start_file_work(outside, answers);
        }
        self.rounds.end_turn(now.monotonic);
        self.start_rounds(now.monotonic, outside);

        if self.shortages.missing.descriptors {
            self.journal.end_lap();
        }

        if self.rounds.is_idle() {
            // No round was needed, so some deletions may have become ready.
            self.start_file_work(outside, answers);
        }
        self.logs.close_idle_files(now.monotonic);
    }

    /// Handles the result of a background job that preallocated disk space for a log.
    pub fn allocated(
        &mut self,
        group: GroupId,
        allocation: Allocation<D>,
        result: io::Result<()>,
        outside: &mut impl Environment<D>,
    ) {
        // The allocation's fsync also covered entries, and the kernel reports an error only once.
        if let Err(error) = &result
            && allocation.sync_failed()
        {
            self.rounds.fail(error, outside);
            return;
        }

        if self.deletions.absorb_allocation(group) {
            return;
        }

        if !allocation.can_wait() {
            self.space_wait.allocation_done(group, result.is_ok());
        }
        self.repairs.allocated(group);

        if let Some(open) = self.logs.groups.get_mut(&group) {
            open.allocations = open.allocations.saturating_sub(1);
            open.allocating &= allocation.is_awaited();
            open.log.allocated(allocation, result);
        }
    }

    /// Returns the index of the oldest metadata version that may still create replicas on this shard. Older metadata
    /// could bring back a deleted replica. The value is the highest index of any [`Effect::Delete`] or
    /// [`Effect::Followed`], including those from before a restart.
    #[must_use]
    pub fn followed(&self) -> Index {
        self.state.deletions_through()
    }

    /// Returns how many times the shard's file of Raft terms and votes has been opened. The data directory's identity
    /// file also stores this count, so a lower count reveals an old copy of the file.
    #[must_use]
    pub fn state_generation(&self) -> u64 {
        self.state.generation()
    }

    /// Counts the pending work: groups to open, write, fsync or delete, reads to finish, and files to remove.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.logs.waiting()
            + self.openings.waiting()
            + self.deletions.waiting()
            + self.space_wait.groups()
            + self.pending_fetches.len()
            + self.background_reads.len()
            + self.garbage.waiting()
    }

    /// Returns how many records have ever been fsynced to the shard's file of Raft terms and votes. See
    /// [`StateFile::recorded`].
    #[must_use]
    pub fn recorded(&self) -> u64 {
        self.state.recorded()
    }

    /// Returns when [`Executor::end_turn`] must run even if no event arrives.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        if self.rounds.has_failed() {
            return None;
        }

        let next_round = match self.rounds.wait {
            SyncWait::Until(at) if self.logs.unsynced.has_dirty() => Some(at),
            SyncWait::Nothing | SyncWait::Until(_) | SyncWait::Completion => None,
        };
        let deadlines = [
            next_round,
            self.rounds.deadline(),
            self.logs.idle.deadline(),
            self.openings.deadline(),
            self.space_wait.deadline(),
            self.journal.deadline(),
            self.logs
                .unsynced
                .deadline(self.journal.space())
                .filter(|_| self.rounds.is_idle()),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Returns a group's log for tests and offline comparisons, or `None` if the log is not open.
    #[must_use]
    pub fn log(&self, group: GroupId) -> Option<&Log<D>> {
        self.logs.groups.get(&group).map(|open| &open.log)
    }

    /// Returns the bytes of entries appended since the last call.
    pub fn take_bytes_appended(&mut self) -> u64 {
        std::mem::take(&mut self.logs.bytes_appended)
    }

    /// Returns the resources that ran out since the last call.
    pub fn take_missing_resources(&mut self) -> MissingResources {
        std::mem::take(&mut self.shortages.missing)
    }

    /// Returns true if many logs have become idle since this method last returned true, and fewer logs than that remain
    /// active. The caller should then return free memory to the kernel.
    pub fn take_became_idle(&mut self) -> bool {
        self.logs.take_became_idle()
    }

    /// Returns true while a batch of fsyncs is running.
    #[must_use]
    pub fn is_syncing(&self) -> bool {
        self.rounds.is_in_flight()
    }

    /// Returns what a write must wait for until its fsync can start, as of the end of the last turn.
    #[must_use]
    pub const fn sync_wait(&self) -> SyncWait {
        self.rounds.wait
    }

    /// Writes and fsyncs everything on the calling thread, including the record of how far each log is durable. This is
    /// the last step of a graceful shutdown, and no batch of fsyncs may be running.
    ///
    /// # Errors
    /// Returns the disk's I/O error.
    pub fn shutdown(&mut self, outside: &mut impl Environment<D>) -> io::Result<()> {
        if self.rounds.has_failed() {
            return Ok(());
        }

        assert!(
            self.rounds.is_idle(),
            "shutdown requires that no sync round is in flight"
        );

        self.compactions.cancel();
        self.logs.write_all(&mut self.shortages);

        // The second round persists the floors that the first round raised.
        for _ in 0..2 {
            let Some(mut round) =
                self.begin_round(Monotonic::ZERO, LazyWrites::Flush, None, outside)
            else {
                break;
            };
            self.rounds.running.start(&mut round);
            let result = round.run();
            self.sync_done(round, &result, outside, &mut Vec::new());
            result?;
        }

        self.empty_journal()?;

        // File work that is already running finishes on its own thread, or at the next start.
        if let Some(work) = self.next_file_work() {
            self.files_done(work.run(), outside, &mut Vec::new());
        }
        Ok(())
    }

    fn perform_one(
        &mut self,
        effect: Effect<Payload>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        match effect {
            Effect::Open { group, config } => {
                // Pending reads have the bounds of the old log, which may cover uncommitted records in the new log.
                self.pending_fetches.abandon(group);
                self.background_reads.abandon(group, outside, answers);
                self.compactions.forget(group);
                self.open(group, config, outside, answers);
            }
            Effect::Configure { group, config } => {
                self.openings.configure(group, config);
                self.deletions.configure(group, config);
                if let Some(open) = self.logs.groups.get_mut(&group) {
                    open.log.configure(log_options(config));
                    open.log.set_checks_headers(config.checks_headers);
                }
            }
            Effect::Followed { through } => {
                self.state.prepare_recreate(through);
                // The floors must be written before any data of the new replica is durable.
                self.write_floors();
            }
            Effect::Delete { group, followed } => {
                self.background_reads.cancel_replication(group, answers);
                self.delete(group, followed);
            }
            Effect::SaveHardState { group, hard_state } => {
                self.state.set_hard_state(group, hard_state);
            }
            Effect::NoteCommit { group, commit } => {
                self.state.note_commit(group, commit);
                self.file_queue.check_footers(group);
                self.rounds.note_lazy();
            }
            Effect::CaughtUp { group } => self.torn_tails.remove(group),
            Effect::Append { entry, payload } => self.logs.append(&entry, payload),
            Effect::Accept {
                group,
                entries,
                skip_bytes,
                payload,
            } => {
                if self.logs.accept(group, &entries, skip_bytes, &payload) {
                    self.discard_staged(group);
                }
            }
            Effect::RefuseAppends { group } => self.logs.refuse_appends(group, &mut self.shortages),
            Effect::VerifyCopies(check) => answers.extend(outside.verify_copies(*check)),
            Effect::Truncate { group, from } => {
                self.truncate_or_reset(group, outside, answers, |log| log.truncate(from));
            }
            Effect::Reset {
                group,
                start,
                membership,
            } => {
                let membership = membership.map(|membership| {
                    encode_membership(&membership)
                        .expect("the engine has checked it")
                        .into()
                });
                self.truncate_or_reset(group, outside, answers, |log| {
                    log.reset(start.previous, start.offset, membership.clone())
                });
            }
            Effect::Replicate {
                group,
                to,
                from,
                up_to,
                bytes_max,
                message,
                headers_only,
                urgency,
            } => {
                self.replicate(
                    Replicate {
                        group,
                        to,
                        from,
                        up_to,
                        bytes_max,
                        message,
                        headers_only,
                        urgency,
                    },
                    outside,
                    answers,
                );
            }
            Effect::Send {
                group,
                to,
                message,
                urgency,
            } => self.send_message(group, to, (message, urgency), outside),
            Effect::SendSide { group, to, message } => {
                replica_reads::send_side(group, to, message, Vec::new(), outside)
            }
            Effect::Repair { group, order } => self.repair(group, order, outside, answers),
            Effect::Ship { group, peer, order } => {
                self.ship((group, peer), order, outside, answers)
            }
            Effect::Reply { request, reply } => {
                let reply: OutReply = self.complete_reply(reply);
                outside.reply(request, reply);
            }
            Effect::Read(read) => self.read(read, outside, answers),
            Effect::ReadSnapshot {
                request,
                group,
                index,
            } => {
                self.defer(
                    group,
                    BackgroundRead::Snapshot { request, index },
                    outside,
                    answers,
                );
            }
            Effect::FindOffset {
                request,
                group,
                by,
                from,
                up_to,
            } => {
                let search = OffsetSearch {
                    request,
                    by,
                    from,
                    up_to,
                };
                self.defer(group, BackgroundRead::Search(search), outside, answers);
            }
            Effect::Survey { group } => self.logs.report_compaction(group, answers),
            Effect::Compact {
                group,
                rule,
                aborted,
                is_internal,
            } => self.compactions.enqueue(compaction::Request {
                group,
                rule,
                aborted,
                is_internal,
            }),
            Effect::FindExpired {
                group,
                older_than,
                bytes_max,
                up_to,
            } => {
                self.check_retention(group, (older_than, bytes_max), up_to, answers);
            }
            Effect::MeasureLocal {
                group,
                older_than,
                bytes_max,
                up_to,
            } => answers.extend(self.measure_local(group, (older_than, bytes_max), up_to)),
            Effect::Trim { group, trim } => self.trim(group, trim, answers),
            Effect::PublishImage(image) => outside.publish_image(image),
            Effect::LeaderChanged {
                group,
                term,
                leader,
                role,
            } => {
                self.background_reads.cancel_replication(group, answers);
                self.pending_fetches.note_role(group, role);
                outside.leader_changed(group, term, leader, role);
            }
            Effect::FirstCommit { group, term } => outside.first_commit(group, term),
            Effect::HandingOver { group } => outside.handing_over(group),
            Effect::Closed { group, reason } => outside.replica_closed(group, &reason),
            Effect::InSync { group, term, nodes } => outside.in_sync(group, term, nodes),
            Effect::Behind { group, nodes } => outside.behind(group, nodes),
            Effect::Report(report) => outside.report(*report),
            Effect::Alarm { group, alarm } => outside.alarm(group, alarm),
            Effect::Drained => outside.drained(),
        }
    }

    /// Takes a group's log out of use until it is repaired or the broker restarts, and reports the reason.
    fn fail(
        &mut self,
        group: GroupId,
        cause: FailureCause,
        reason: String,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if cause == FailureCause::Damage {
            self.set_damaged(group);
            outside.group_damaged(group);
        }
        self.logs.close(group);
        outside.group_failed(group, cause, &reason);

        answers.push(Event::Failed {
            group,
            cause,
            reason,
        });
    }

    /// Saves the position up to which each log is known to be fsynced. Call this before acknowledging data that has
    /// just become durable. Otherwise, if that data were corrupted, recovery would mistake it for an incomplete write
    /// and truncate it.
    fn write_floors(&mut self) {
        if let Err(error) = self.state.write_floors() {
            tracing::debug!(%error, "failed to save how far each log is fsynced, which helps to detect \
                lost data after a crash. The broker retries at the next flush. Check the disk if this \
                repeats");
        }
    }
}

fn log_options(config: LogConfig) -> LogOptions {
    LogOptions {
        segment_bytes: config.segment_bytes,
        segment_ms: config.segment_ms,
    }
}
