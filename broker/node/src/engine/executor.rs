//! The executor: performs a shard's effects on disk and hands the rest to the world.
//!
//! It runs on the shard's thread, takes effects in order and decides nothing. There is no thread, no socket and no
//! clock in here: those are behind [`Outside`], so the simulator drives this very code. A turn goes like this:
//!
//! 1. [`Executor::admit`] takes what came in, and holds back entries that there is no room for yet: it is made elsewhere.
//! 2. [`Executor::perform`] takes the turn's effects. Appends are buffered, and written (one write a group) before
//!    anything reads, replaces or vouches for what they wrote: a group's `Replicate`, `Read`, `Truncate`, `Send`.
//! 3. [`Executor::end_turn`] writes what is buffered still, opens a little more of the groups that are being opened,
//!    and starts one sync round if none is in flight. Rounds follow each other without a timer: while one runs, the
//!    turns gather for the next.
//! 4. Both give answers: events that belong *before* all others into the next turn.
//!
//! Nothing is told "durable" before its round came back through [`Executor::sync_done`]. The durable floors are noted
//! after that and flushed lazily: they may lag behind, never lead.

use std::io;
use std::path::{Path, PathBuf};

use raftline_proto::ids::{GroupId, Incarnation, Index};
use raftline_proto::payload::encode_membership;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::{Effect, Event, FailureCause, LogConfig};
use raftline_storage::{
    Allocation, Disk, Lazy, Log, LogOptions, SharedJournal, StateError, StateFile, logs_dir,
};

use crate::engine::payload::{OutReply, Payload};
use crate::engine::shard_dirs::torn_by;

mod admitting;
mod compacting;
mod deferring;
mod deletion;
mod fetching;
mod filing;
mod journaling;
mod open_logs;
mod opening;
mod outside;
mod repairing;
mod resting;
mod round;
mod serving;
mod shipping;
mod shortages;
#[cfg(test)]
mod tests;
pub mod trash;
mod voteless;

use admitting::HeldBack;
use compacting::Compactions;
pub use compacting::{CompactionDone, CompactionJob};
use deferring::{ReadOrder, ReadOrders};
use deletion::Deletions;
use fetching::LateReads;
pub use fetching::{ReadDone, ReadJob};
use filing::FileQueue;
pub use filing::{FileWork, FileWorkDone};
pub use journaling::open_journal;
pub use open_logs::Names;
use open_logs::OpenLogs;
use opening::Openings;
pub use opening::{OpenJob, OpenedLog};
pub use outside::Outside;
use repairing::Repairs;
use resting::Resting;
pub use round::SyncRound;
use round::SyncRounds;
use serving::{OffsetSearch, Replicate};
use shipping::Arrivals;
pub use shortages::Lacks;
use shortages::Shortages;
use trash::Garbage;
use voteless::Voteless;

/// Performs one shard's effects. See the module's description.
///
/// Each part is defined in the submodule that works on it. Steps that span several parts are methods of the executor.
pub struct Executor<D: Disk> {
    disk: D,
    groups_dir: PathBuf,
    /// When the last turn ended.
    now: Monotonic,

    // Writes and their durability.
    logs: OpenLogs<D>,
    state: StateFile<D>,
    journal: SharedJournal<D>,
    rounds: SyncRounds,
    held_back: HeldBack,
    shortages: Shortages<D>,

    // Reads on other threads.
    late_reads: LateReads,
    read_orders: ReadOrders,

    // Replicas that are not open.
    openings: Openings,
    voteless: Voteless,
    repairs: Repairs<D>,
    deletions: Deletions,

    // Background work on files.
    file_queue: FileQueue,
    compactions: Compactions<D>,
    arrivals: Arrivals<D>,
    garbage: Garbage<D>,
}

impl<D: Disk> Executor<D> {
    /// An executor for one shard of the broker at `data_dir`, which exists.
    ///
    /// # Errors
    /// If the shard's state file cannot be read, its journal cannot be replayed, or a sync fails: then nothing here may vote or lead.
    pub fn new(disk: D, data_dir: &Path, shard: u32, incarnation: Incarnation) -> Result<Self, StateError> {
        let dir = data_dir.join(format!("shard-{shard}"));
        let state = StateFile::open(disk.clone(), &dir, shard)?;
        let (journal, replayed) = journaling::open_journal(&disk, data_dir, shard, incarnation)?;
        let shortages = Shortages::new(&disk, dir.join("state"));
        let openings = Openings::new(torn_by(replayed, &state));
        let groups_dir = logs_dir(data_dir);
        let garbage = Garbage::find(&disk, &groups_dir, shard)
            .map_err(|source| StateError::Io { file: groups_dir.clone(), source })?;
        Ok(Self {
            voteless: Voteless::of(&state),
            disk,
            groups_dir,
            now: Monotonic::ZERO,
            logs: OpenLogs::new(),
            state,
            journal,
            rounds: SyncRounds::new(),
            held_back: HeldBack::default(),
            shortages,
            late_reads: LateReads::default(),
            read_orders: ReadOrders::default(),
            openings,
            repairs: Repairs::new(),
            deletions: Deletions::default(),
            file_queue: FileQueue::new(),
            compactions: Compactions::default(),
            arrivals: Arrivals::new(),
            garbage,
        })
    }

    /// What people call a group, for the log.
    #[must_use]
    pub fn named_by(mut self, names: Names) -> Self {
        self.logs.names = names;
        self
    }

    /// Logs have at most about so many files open between turns, a few that are being written aside.
    #[must_use]
    pub fn holding(mut self, files_max: usize) -> Self {
        // Most of what the journal's two laps hold open, logs do as well.
        self.journal.limits.files = (files_max / 4).max(2);
        self.logs.resting = Resting::new(files_max);
        self
    }

    /// See [`StateFile::rewritten_from`].
    #[must_use]
    pub fn rewriting_state_from(self, records: u64) -> Self {
        Self { state: self.state.rewritten_from(records), ..self }
    }

    /// Performs `effects` in order. Answers that are there at once are appended to `answers`.
    pub fn perform(
        &mut self,
        effects: &mut Vec<Effect<Payload>>,
        outside: &mut impl Outside<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        for effect in effects.drain(..) {
            if !self.rounds.has_failed() {
                self.perform_one(effect, outside, answers);
            }
        }
    }

    /// Ends the turn: writes what is buffered, goes on with groups that are being opened, removes what was deleted and
    /// starts a sync round if none is in flight.
    pub fn end_turn(&mut self, now: Now, outside: &mut impl Outside<D>, answers: &mut Vec<Event<Payload>>) {
        if self.rounds.has_failed() {
            return;
        }
        self.now = now.monotonic;
        self.logs.write_all(&mut self.shortages);
        self.journal.tick(self.now);
        self.logs.tell_refused(answers);
        self.shortages.take_spare_back(&self.disk);
        self.open_again(outside, answers);
        self.try_again(now.monotonic, outside, answers);
        self.replay_some(now.monotonic, outside, answers);
        self.begin_compaction(outside, answers);
        if self.rounds.is_idle() {
            self.put_away(outside, answers);
        }
        self.rounds.end_turn(now.monotonic);
        if self.rounds.is_idle()
            && let Some(round) = self.begin_round(now.monotonic, self.rounds.lazy_due(now.monotonic), outside)
        {
            self.rounds.start();
            outside.start_sync(round);
        }
        if self.shortages.lacks.descriptors {
            self.journal.end_lap();
        }
        if self.rounds.is_idle() {
            // The state file had nothing to say about them.
            self.put_away(outside, answers);
        }
        self.logs.rest_some(now.monotonic);
    }

    /// An allocation came back.
    pub fn allocated(
        &mut self,
        group: GroupId,
        allocation: Allocation<D>,
        result: io::Result<()>,
        outside: &mut impl Outside<D>,
    ) {
        // It covered entries, too, and the kernel tells an error once.
        if let Err(error) = &result
            && allocation.sync_failed()
        {
            self.rounds.fail(error, outside);
            return;
        }
        if self.deletions.allocated_in_vain(group) {
            return;
        }
        if !allocation.can_wait() {
            self.held_back.made(group, result.is_ok());
        }
        self.repairs.allocated(group);
        if let Some(open) = self.logs.groups.get_mut(&group) {
            open.allocations = open.allocations.saturating_sub(1);
            open.allocating &= allocation.is_awaited();
            open.log.allocated(allocation, result);
        }
    }

    /// The highest that an [`Effect::Delete`] or [`Effect::Followed`] ever said here, in earlier processes too.
    #[must_use]
    pub fn followed(&self) -> Index {
        self.state.followed()
    }

    /// The generation of the shard's state file: what a directory promises to hold.
    #[must_use]
    pub fn state_generation(&self) -> u64 {
        self.state.generation()
    }

    /// How much waits to be done: groups to be opened, written, synced or deleted, and files to be removed.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.logs.waiting()
            + self.openings.waiting()
            + self.deletions.waiting()
            + self.held_back.groups()
            + self.late_reads.len()
            + self.read_orders.len()
            + self.garbage.waiting()
    }

    /// How much the shard has put on record: see [`StateFile::recorded`].
    #[must_use]
    pub fn recorded(&self) -> u64 {
        self.state.recorded()
    }

    /// When [`Executor::end_turn`] has something to do although nothing happens.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        if self.rounds.has_failed() {
            return None;
        }
        let deadlines = [
            self.rounds.deadline(),
            self.logs.resting.deadline(),
            self.openings.deadline(),
            self.held_back.deadline(),
            self.journal.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// A group's log, to look at: what a checker or an offline comparison reads. `None` if the group is not open.
    #[must_use]
    pub fn log(&self, group: GroupId) -> Option<&Log<D>> {
        self.logs.groups.get(&group).map(|open| &open.log)
    }

    /// How many bytes of entries were appended since this was last asked.
    pub fn take_bytes_appended(&mut self) -> u64 {
        std::mem::take(&mut self.logs.bytes_appended)
    }

    /// What was lacking since this was asked last.
    pub fn take_lacks(&mut self) -> Lacks {
        std::mem::take(&mut self.shortages.lacks)
    }

    /// Whether many groups have gone to rest since this was true last, and fewer are awake: the time to give memory back.
    pub fn take_calm(&mut self) -> bool {
        self.logs.take_calm()
    }

    /// Whether a sync round is in flight.
    #[must_use]
    pub fn is_syncing(&self) -> bool {
        self.rounds.is_in_flight()
    }

    /// Writes and syncs all there is, floors included, on this thread: the last act of a graceful stop, once no
    /// round is in flight.
    ///
    /// # Errors
    /// Whatever the disk said.
    pub fn shutdown(&mut self, outside: &mut impl Outside<D>) -> io::Result<()> {
        if self.rounds.has_failed() {
            return Ok(());
        }
        assert!(self.rounds.is_idle(), "the last round has come back");
        self.compactions.cancel();
        self.logs.write_all(&mut self.shortages);
        // Twice: the first round's success is what the second one notes.
        for _ in 0..2 {
            let Some(round) = self.begin_round(Monotonic::ZERO, Lazy::Flush, outside) else { break };
            self.rounds.start();
            let result = round.run();
            self.sync_done(round, &result, outside, &mut Vec::new());
            result?;
        }
        self.empty_journal()?;
        // What is under way elsewhere ends there, or at the next start.
        if let Some(work) = self.next_file_work() {
            self.files_done(work.run(), outside, &mut Vec::new());
        }
        Ok(())
    }

    fn perform_one(
        &mut self,
        effect: Effect<Payload>,
        outside: &mut impl Outside<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        match effect {
            Effect::Open { group, config } => self.open(group, config, outside, answers),
            Effect::Configure { group, config } => {
                self.openings.configure(group, config);
                self.deletions.configure(group, config);
                if let Some(open) = self.logs.groups.get_mut(&group) {
                    open.log.configure(log_options(config));
                }
            }
            Effect::Followed { through } => {
                self.state.begin_anew(through);
                // Before anything of the new replica is durable.
                self.write_floors();
            }
            Effect::Delete { group, followed } => {
                self.read_orders.cancel_replication(group, answers);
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
            Effect::Append { entry, payload } => self.logs.append(&entry, payload),
            Effect::Accept { group, entries, skip_bytes, payload } => {
                if self.logs.accept(group, &entries, skip_bytes, &payload) {
                    self.discard_staged(group);
                }
            }
            Effect::RefuseAppends { group } => self.logs.refuse_appends(group, &mut self.shortages),
            Effect::VerifyCopies(check) => answers.extend(outside.verify_copies(*check)),
            Effect::Truncate { group, from } => {
                self.change(group, outside, answers, |log| log.truncate(from));
            }
            Effect::Reset { group, start, membership } => {
                let membership = membership.map(|membership| {
                    encode_membership(&membership).expect("the engine has checked it").into()
                });
                self.change(group, outside, answers, |log| {
                    log.reset(start.previous, start.offset, membership.clone())
                });
            }
            Effect::Replicate { group, to, from, up_to, bytes_max, message, headers_only, urgency } => {
                self.replicate(
                    Replicate { group, to, from, up_to, bytes_max, message, headers_only, urgency },
                    outside,
                    answers,
                );
            }
            Effect::Send { group, to, message, urgency } => self.say(group, to, (message, urgency), outside),
            Effect::SendSide { group, to, message } => {
                serving::send_side(group, to, message, Vec::new(), outside)
            }
            Effect::Repair { group, order } => self.repair(group, order, outside, answers),
            Effect::Ship { group, peer, order } => self.ship((group, peer), order, outside, answers),
            Effect::Reply { request, reply } => {
                let reply: OutReply = self.completed(reply);
                outside.reply(request, reply);
            }
            Effect::Read(read) => self.read(&read, outside, answers),
            Effect::ReadSnapshot { request, group, index } => {
                self.defer(group, ReadOrder::Snapshot { request, index }, outside, answers);
            }
            Effect::FindOffset { request, group, by, from, up_to } => {
                let search = OffsetSearch { request, by, from, up_to };
                self.defer(group, ReadOrder::Search(search), outside, answers);
            }
            Effect::Survey { group } => self.logs.survey(group, answers),
            Effect::Compact { group, rule } => self.compactions.enqueue(group, rule),
            Effect::Appraise { group, older_than, bytes_max, up_to } => {
                self.appraise(group, (older_than, bytes_max), up_to, answers);
            }
            Effect::Trim { group, trim } => self.trim(group, trim, answers),
            Effect::PublishImage(image) => outside.publish_image(image),
            Effect::LeaderChanged { group, term, leader, role } => {
                self.read_orders.cancel_replication(group, answers);
                self.late_reads.note_role(group, role);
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

    /// Closes a group, until a restart or until it has healed, and says why.
    fn fail(
        &mut self,
        group: GroupId,
        cause: FailureCause,
        reason: String,
        outside: &mut impl Outside<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if cause == FailureCause::Damage {
            self.set_damaged(group);
            outside.group_damaged(group);
        }
        self.logs.groups.remove(&group);
        self.logs.dirty.remove(&group);
        outside.group_failed(group, &reason);
        answers.push(Event::Failed { group, cause, reason });
    }

    /// Before anything is acknowledged for what is durable now.
    fn write_floors(&mut self) {
        if let Err(error) = self.state.write_floors() {
            tracing::debug!(%error, "the floors wait for their next flush");
        }
    }
}

fn log_options(config: LogConfig) -> LogOptions {
    LogOptions { segment_bytes: config.segment_bytes, segment_ms: config.segment_ms }
}
