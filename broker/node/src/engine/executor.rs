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

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use raftline_proto::command::TrimReason;
use raftline_proto::ids::{GroupId, Incarnation, Index};
use raftline_proto::payload::encode_membership;
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::{Effect, Event, FailureCause, LogConfig};
use raftline_storage::{
    Allocation, Disk, Lazy, Log, LogOptions, SharedJournal, StateError, StateFile, logs_dir,
};

use crate::engine::payload::{OutReply, Payload};
use crate::limits;
use crate::log_limit::LogLimit;

mod admitting;
mod appending;
mod compacting;
mod deferring;
mod fetching;
mod filing;
mod journaling;
mod opening;
mod outside;
mod repairing;
mod resting;
mod round;
mod serving;
mod shipping;
mod spare;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub mod trash;
mod voteless;

use admitting::HeldBack;
use compacting::Compactions;
pub use compacting::{CompactionDone, CompactionJob};
use deferring::{ReadOrder, ReadOrders};
use fetching::LateReads;
pub use fetching::{ReadDone, ReadJob};
use filing::{Departure, FootersDue};
pub use filing::{FileWork, FileWorkDone};
pub use journaling::open_journal;
pub(super) use journaling::torn_by;
pub use opening::{OpenJob, OpenedLog};
pub use outside::{Lacks, Outside};
use repairing::DamagedLog;
use resting::Resting;
pub use round::SyncRound;
use serving::{OffsetSearch, Replicate};
use shipping::Arrivals;
use spare::Spare;
use trash::TrashNames;
use voteless::Voteless;

/// Performs one shard's effects. See the module's description.
pub struct Executor<D: Disk> {
    disk: D,
    groups_dir: PathBuf,
    state: StateFile<D>,
    journal: SharedJournal<D>,
    /// Logs that count as torn when they are opened, since the journal was.
    torn: BTreeSet<GroupId>,
    /// When the last turn ended.
    now: Monotonic,
    groups: BTreeMap<GroupId, Box<Group<D>>>,
    damaged: BTreeMap<GroupId, DamagedLog<D>>,
    voteless: Voteless,
    /// Groups whose logs are being opened elsewhere, with their latest settings.
    being_opened: BTreeMap<GroupId, LogConfig>,
    /// Groups whose logs are open, with the next entry to replay.
    opening: VecDeque<(GroupId, Index)>,
    /// Groups with entries buffered and not yet written, once each.
    unwritten: Vec<GroupId>,
    /// Groups that refused an append this turn, once each.
    refused: Vec<GroupId>,
    /// Groups with something written that no round covers yet.
    dirty: BTreeSet<GroupId>,
    /// Deleted groups. The state file does not say so yet.
    doomed: Vec<GroupId>,
    /// Deleted groups; the round in flight makes the state file say so.
    forgetting: Vec<GroupId>,
    /// Deleted groups whose directories may go now.
    forgotten: Vec<GroupId>,
    /// All of these, and those whose directories are being renamed.
    departures: BTreeMap<GroupId, Departure>,
    /// Groups whose logs could not be opened, for want of a descriptor or because of another I/O error, and when to retry.
    short: Vec<GroupId>,
    short_until: Option<Monotonic>,
    /// The groups with another I/O error. Their replicas are closed until a retry succeeds.
    unopened: BTreeSet<GroupId>,
    /// Groups whose logs were cut and wait for room to go on.
    owing: BTreeSet<GroupId>,
    /// Events whose entries wait for room.
    held_back: HeldBack,
    late_reads: LateReads,
    read_orders: ReadOrders,
    /// Renamed, and to be freed.
    trash: Vec<PathBuf>,
    trash_names: TrashNames,
    /// Files of segments that are no part of their logs any more.
    old_files: Vec<PathBuf>,
    /// Segments whose names others have, to be closed elsewhere.
    nameless: Vec<Arc<D::File>>,
    /// Whether a [`FileWork`] is under way.
    filing: bool,
    footers: FootersDue,
    arrivals: Arrivals<D>,
    resting: Resting,
    spare: Spare<D>,
    /// Lines about what all groups may lack at once.
    shortages: LogLimit,
    compactions: Compactions<D>,
    sync: SyncState,
    lazy: LazyState,
    names: Names,
    bytes_appended: u64,
    lacks: Lacks,
}

/// An open group.
struct Group<D: Disk> {
    log: Log<D>,
    /// Invariant: in `Executor::unwritten` exactly if this is set.
    unwritten: bool,
    /// The disk refused an append this turn: later ones of the same turn would leave a gap, so they are dropped.
    refused: bool,
    /// The disk refused the last write.
    full: bool,
    /// Why records went last.
    trim_reason: Option<TrimReason>,
    /// An allocation is under way that nobody waits for.
    allocating: bool,
    /// How many are, all told.
    allocations: usize,
    /// Read or written since resting groups were looked for last.
    awake: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SyncState {
    Idle,
    InFlight,
    /// A sync failed: nothing is performed any more.
    Failed,
}

/// Whether durable floors or commit hints have changed since they were flushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LazyState {
    Clean,
    /// They have, in this turn.
    Changed,
    ChangedSince(Monotonic),
}

/// What people call a group: topic and partition.
pub type Names = Arc<dyn Fn(GroupId) -> String + Send + Sync>;

impl<D: Disk> Executor<D> {
    /// An executor for one shard of the broker at `data_dir`, which exists.
    ///
    /// # Errors
    /// If the shard's state file cannot be read, its journal cannot be replayed, or a sync fails: then nothing here may vote or lead.
    pub fn new(disk: D, data_dir: &Path, shard: u32, incarnation: Incarnation) -> Result<Self, StateError> {
        let dir = data_dir.join(format!("shard-{shard}"));
        let state = StateFile::open(disk.clone(), &dir, shard)?;
        let (journal, replayed) = journaling::open_journal(&disk, data_dir, shard, incarnation)?;
        let spare = Spare::new(disk.clone(), dir.join("state"));
        let mut executor = Self {
            torn: journaling::torn_by(replayed, &state),
            voteless: Voteless::of(&state),
            disk,
            groups_dir: logs_dir(data_dir),
            state,
            journal,
            now: Monotonic::ZERO,
            groups: BTreeMap::new(),
            damaged: BTreeMap::new(),
            being_opened: BTreeMap::new(),
            opening: VecDeque::new(),
            unwritten: Vec::new(),
            refused: Vec::new(),
            dirty: BTreeSet::new(),
            doomed: Vec::new(),
            forgetting: Vec::new(),
            forgotten: Vec::new(),
            departures: BTreeMap::new(),
            short: Vec::new(),
            short_until: None,
            unopened: BTreeSet::new(),
            owing: BTreeSet::new(),
            held_back: HeldBack::default(),
            late_reads: LateReads::default(),
            read_orders: ReadOrders::default(),
            trash: Vec::new(),
            trash_names: TrashNames::default(),
            old_files: Vec::new(),
            nameless: Vec::new(),
            filing: false,
            footers: FootersDue::default(),
            resting: Resting::new(usize::MAX),
            spare,
            shortages: LogLimit::once_in(limits::SHORTAGE_LINE_EVERY),
            compactions: Compactions::default(),
            sync: SyncState::Idle,
            lazy: LazyState::Clean,
            bytes_appended: 0,
            lacks: Lacks::default(),
            names: Arc::new(|group| format!("group {group}")),
            arrivals: Arrivals::new(),
        };
        let file = executor.groups_dir.clone();
        executor.find_trash(shard).map_err(|source| StateError::Io { file, source })?;
        Ok(executor)
    }

    /// What people call a group, for the log.
    #[must_use]
    pub fn named_by(self, names: Names) -> Self {
        Self { names, ..self }
    }

    /// Logs have at most about so many files open between turns, a few that are being written aside.
    #[must_use]
    pub fn holding(mut self, files_max: usize) -> Self {
        // Most of what the journal's two laps hold open, logs do as well.
        self.journal.limits.files = (files_max / 4).max(2);
        Self { resting: Resting::new(files_max), ..self }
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
            if self.sync != SyncState::Failed {
                self.perform_one(effect, outside, answers);
            }
        }
    }

    /// Ends the turn: writes what is buffered, goes on with groups that are being opened, removes what was deleted and
    /// starts a sync round if none is in flight.
    pub fn end_turn(&mut self, now: Now, outside: &mut impl Outside<D>, answers: &mut Vec<Event<Payload>>) {
        if self.sync == SyncState::Failed {
            return;
        }
        self.now = now.monotonic;
        self.write_all();
        self.journal.tick(self.now);
        self.tell_refused(answers);
        self.spare.take_back();
        self.open_again(outside, answers);
        self.try_again(now.monotonic, outside, answers);
        self.replay_some(now.monotonic, outside, answers);
        self.begin_compaction(outside, answers);
        if self.sync == SyncState::Idle {
            self.put_away(outside, answers);
        }
        if self.lazy == LazyState::Changed {
            self.lazy = LazyState::ChangedSince(now.monotonic);
        }
        if self.sync == SyncState::Idle
            && let Some(round) = self.begin_round(now.monotonic, self.lazy_due(now.monotonic), outside)
        {
            self.sync = SyncState::InFlight;
            outside.start_sync(round);
        }
        if self.lacks.descriptors {
            self.journal.end_lap();
        }
        if self.sync == SyncState::Idle {
            // The state file had nothing to say about them.
            self.put_away(outside, answers);
        }
        self.rest_some(now.monotonic);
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
            self.sync = SyncState::Failed;
            outside.sync_failed(error);
            return;
        }
        if self.allocated_in_vain(group) {
            return;
        }
        if !allocation.can_wait() {
            self.held_back.made(group, result.is_ok());
        }
        if let Some(damaged) = self.damaged.get_mut(&group) {
            damaged.allocations = damaged.allocations.saturating_sub(1);
        }
        if let Some(open) = self.groups.get_mut(&group) {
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
        let groups = self.unwritten.len() + self.refused.len() + self.dirty.len() + self.doomed.len();
        let unopened = self.departures.len()
            + self.being_opened.len()
            + self.opening.len()
            + self.short.len()
            + self.owing.len();
        groups
            + unopened
            + self.held_back.groups()
            + self.late_reads.len()
            + self.read_orders.len()
            + self.trash.len()
            + self.old_files.len()
            + self.nameless.len()
    }

    /// How much the shard has put on record: see [`StateFile::recorded`].
    #[must_use]
    pub fn recorded(&self) -> u64 {
        self.state.recorded()
    }

    /// When [`Executor::end_turn`] has something to do although nothing happens.
    #[must_use]
    pub fn deadline(&self) -> Option<Monotonic> {
        let flush = match (self.sync, self.lazy) {
            (SyncState::Failed, _) => return None,
            (SyncState::Idle, LazyState::ChangedSince(since)) => Some(since + limits::LAZY_FLUSH_INTERVAL),
            // A round that comes back makes a turn of its own.
            (SyncState::Idle | SyncState::InFlight, _) => None,
        };
        let others =
            [self.resting.deadline(), self.short_until, self.held_back.deadline(), self.journal.deadline()];
        flush.into_iter().chain(others.into_iter().flatten()).min()
    }

    /// A group's log, to look at: what a checker or an offline comparison reads. `None` if the group is not open.
    #[must_use]
    pub fn log(&self, group: GroupId) -> Option<&Log<D>> {
        self.groups.get(&group).map(|open| &open.log)
    }

    /// How many bytes of entries were appended since this was last asked.
    pub fn take_bytes_appended(&mut self) -> u64 {
        std::mem::take(&mut self.bytes_appended)
    }

    /// What was lacking since this was asked last.
    pub fn take_lacks(&mut self) -> Lacks {
        std::mem::take(&mut self.lacks)
    }

    /// Whether a sync round is in flight.
    #[must_use]
    pub fn is_syncing(&self) -> bool {
        self.sync == SyncState::InFlight
    }

    /// Writes and syncs all there is, floors included, on this thread: the last act of a graceful stop, once no
    /// round is in flight.
    ///
    /// # Errors
    /// Whatever the disk said.
    pub fn shutdown(&mut self, outside: &mut impl Outside<D>) -> io::Result<()> {
        if self.sync == SyncState::Failed {
            return Ok(());
        }
        assert!(self.sync == SyncState::Idle, "the last round has come back");
        self.cancel_compaction();
        self.write_all();
        // Twice: the first round's success is what the second one notes.
        for _ in 0..2 {
            let Some(round) = self.begin_round(Monotonic::ZERO, Lazy::Flush, outside) else { break };
            self.sync = SyncState::InFlight;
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
                if let Some(latest) = self.being_opened.get_mut(&group) {
                    *latest = config;
                }
                if let Some(Departure { opens_again: Some(latest), .. }) = self.departures.get_mut(&group) {
                    *latest = config;
                }
                if let Some(open) = self.groups.get_mut(&group) {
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
                self.footers.look_at(group);
                self.note_lazy();
            }
            Effect::Append { entry, payload } => self.append(&entry, payload),
            Effect::Accept { group, entries, skip_bytes, payload } => {
                self.accept(group, &entries, skip_bytes, &payload);
            }
            Effect::RefuseAppends { group } => self.refuse_appends(group),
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
            Effect::Survey { group } => self.survey(group, answers),
            Effect::Compact { group, rule } => self.compact(group, rule),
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
        self.groups.remove(&group);
        self.dirty.remove(&group);
        outside.group_failed(group, &reason);
        answers.push(Event::Failed { group, cause, reason });
    }

    /// Before anything is acknowledged for what is durable now.
    fn write_floors(&mut self) {
        if let Err(error) = self.state.write_floors() {
            tracing::debug!(%error, "the floors wait for their next flush");
        }
    }

    fn note_lazy(&mut self) {
        if self.lazy == LazyState::Clean {
            self.lazy = LazyState::Changed;
        }
    }

    fn lazy_due(&self, now: Monotonic) -> Lazy {
        match self.lazy {
            LazyState::ChangedSince(since) if now >= since + limits::LAZY_FLUSH_INTERVAL => Lazy::Flush,
            _ => Lazy::Hold,
        }
    }
}

fn log_options(config: LogConfig) -> LogOptions {
    LogOptions { segment_bytes: config.segment_bytes, segment_ms: config.segment_ms }
}
