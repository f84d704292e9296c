//! Sync rounds. A round is a batch of fsyncs that makes a shard's writes since the previous round durable.

use std::io;
use std::sync::Arc;

use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_raft::types::LogStart;
use raftline_shard::types::Event;
use raftline_storage::{
    Disk, JournalSpace, JournalWrite, LazyWrites, StateTicket, SyncPart, SyncSet, SyncTicket,
    is_out_of_descriptors,
};

use super::running_rounds::{RunningRounds, SyncWait};
use super::{Environment, Executor};
use crate::limits;
use crate::payload::Payload;

/// One batch of fsyncs, which covers a shard's recent writes. Pass its result to [`super::Executor::sync_done`].
pub struct SyncRound<D: Disk> {
    pub(crate) disk: D,
    pub(crate) logs: Vec<(GroupId, SyncTicket<D>)>,
    pub(crate) state: Option<StateTicket<D>>,
    journal: Option<Arc<JournalWrite<D>>>,
    pub(crate) number: u64,
    pub(crate) is_exclusive: bool,
}

impl<D: Disk> SyncRound<D> {
    /// Returns the round's number. A shard numbers its rounds in the order in which they start.
    #[must_use]
    pub const fn number(&self) -> u64 {
        self.number
    }

    /// Returns whether the shard starts no other round until this one has ended.
    #[must_use]
    pub const fn is_exclusive(&self) -> bool {
        self.is_exclusive
    }

    /// Returns the size of the entries that the round makes durable.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.logs.iter().map(|(_, ticket)| ticket.bytes()).sum()
    }

    /// Performs the round's journal write ahead of its fsync. A simulation uses this to let time pass between the two.
    pub fn write_journal(&self) {
        if let Some(write) = &self.journal {
            write.write();
        }
    }

    /// Moves the journal write into a round of its own, if the round also fsyncs other files. Small appends then do not
    /// wait for large ones.
    fn split_off_journal(&mut self) -> Option<Self> {
        if self.files() == 1 {
            return None;
        }

        let journal = self.journal.take()?;

        // Usually most logs are journaled, so those stay in their list and the others are copied.
        let mut logs = std::mem::take(&mut self.logs);
        self.logs = logs
            .extract_if(.., |(_, ticket)| !ticket.is_journaled())
            .collect();

        Some(Self {
            disk: self.disk.clone(),
            logs,
            state: None,
            journal: Some(journal),
            number: 0,
            is_exclusive: false,
        })
    }

    /// Returns the number of files in this batch of fsyncs. That counts the write-ahead journal, the file of Raft terms
    /// and votes, and each log whose writes are not in the journal.
    #[must_use]
    pub fn files(&self) -> u64 {
        self.logs.len() as u64 - self.journaled()
            + u64::from(self.journal.is_some())
            + u64::from(self.state.is_some())
    }

    /// Returns the number of logs whose directory the batch fsyncs.
    #[must_use]
    pub fn changed_directories(&self) -> usize {
        let changed = self.logs.iter().filter(|(_, log)| !log.dirs().is_empty());
        changed.count()
    }

    /// Returns true if the batch consists of a single fsync, so that a second thread cannot speed it up.
    #[must_use]
    pub fn is_one_sync(&self) -> bool {
        self.files() == 1
            && self
                .logs
                .iter()
                .all(|(_, log)| log.files().len() <= 1 && log.dirs().is_empty())
    }

    /// Returns the number of logs that one fsync of the shared journal makes durable in this batch.
    #[must_use]
    pub fn journaled(&self) -> u64 {
        self.journal.as_ref().map_or(0, |write| write.logs() as u64)
    }

    /// Splits the batch of fsyncs into at most `parts` parts that may run in parallel. The batch succeeds only if every
    /// part does.
    #[must_use]
    pub fn split(&self, parts: usize) -> Vec<SyncPart<D>> {
        let mut set = SyncSet::new(self.disk.clone());
        for (_, ticket) in &self.logs {
            set.add(ticket);
        }
        if let Some(state) = &self.state {
            set.add_state(state);
        }
        if let Some(write) = &self.journal {
            set.add_journal(write);
        }

        set.split(parts)
    }

    /// Runs all fsyncs of the batch on the calling thread.
    ///
    /// # Errors
    /// Returns the first I/O error. Do not retry: the kernel may have dropped the unwritten data, so a later success
    /// would prove nothing.
    pub fn run(&self) -> io::Result<()> {
        self.split(1).iter().try_for_each(SyncPart::run)
    }

    /// Returns the groups whose logs this batch of fsyncs makes durable.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.logs.iter().map(|(group, _)| *group)
    }
}

/// The state of a shard's batches of fsyncs.
pub(crate) struct SyncRounds<D: Disk> {
    pub(crate) running: RunningRounds<D>,
    pub(crate) wait: SyncWait,
    /// Whether a round has ended since the end of the previous turn.
    pub(crate) has_ended: bool,
    /// Whether an fsync has failed, after which the shard performs no more I/O.
    has_failed: bool,
    lazy: LazyState,
}

/// Whether the saved Raft state is behind on values that are written lazily: each log's fsynced position and known
/// commit index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LazyState {
    Clean,
    /// A log's fsynced position or commit index has changed in this iteration of the event loop, and the timer for
    /// saving it has not started yet.
    Changed,
    ChangedSince(Monotonic),
}

impl<D: Disk> SyncRounds<D> {
    pub(crate) const fn new() -> Self {
        Self {
            running: RunningRounds::new(),
            wait: SyncWait::Nothing,
            has_ended: false,
            has_failed: false,
            lazy: LazyState::Clean,
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.has_failed && self.running.is_empty()
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        !self.has_failed && !self.running.is_empty()
    }

    pub(crate) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Reports a failed fsync. The executor performs no effect afterwards.
    pub(crate) fn fail(&mut self, error: &io::Error, outside: &mut impl Environment<D>) {
        self.has_failed = true;
        outside.sync_failed(error);
    }

    pub(crate) fn note_lazy(&mut self) {
        if self.lazy == LazyState::Clean {
            self.lazy = LazyState::Changed;
        }
    }

    pub(crate) fn lazy_due(&self, now: Monotonic) -> LazyWrites {
        match self.lazy {
            LazyState::ChangedSince(since) if now >= since + limits::LAZY_FLUSH_INTERVAL => {
                LazyWrites::Flush
            }
            _ => LazyWrites::Hold,
        }
    }

    /// Starts the timer for saving how far each log is fsynced and committed, if those values have just changed.
    pub(crate) fn end_turn(&mut self, now: Monotonic) {
        if self.lazy == LazyState::Changed {
            self.lazy = LazyState::ChangedSince(now);
        }
    }

    /// Returns when changed fsynced positions and commit indexes must be written. No deadline is needed while fsyncs
    /// are running, because their completion wakes the event loop.
    pub(crate) fn deadline(&self) -> Option<Monotonic> {
        match self.lazy {
            LazyState::ChangedSince(since) if self.is_idle() => {
                Some(since + limits::LAZY_FLUSH_INTERVAL)
            }
            LazyState::Clean | LazyState::Changed | LazyState::ChangedSince(_) => None,
        }
    }
}

impl<D: Disk> Executor<D> {
    /// Starts the fsyncs of the unsynced writes, as far as the running rounds allow it.
    pub(crate) fn start_rounds(&mut self, now: Monotonic, outside: &mut impl Environment<D>) {
        self.rounds.wait = self.find_sync_wait(now, outside);
        if self.rounds.wait != SyncWait::Nothing || !self.journal.prepare_write() {
            return;
        }

        let may_overlap = outside.next_overlap().is_some();
        let is_exclusive = !may_overlap || self.needs_exclusive_round();
        self.journal.set_overlapping(may_overlap);

        let lazy = self.rounds.lazy_due(now);
        let Some(mut round) = self.begin_round(now, lazy, self.journal.space(), outside) else {
            return;
        };

        round.is_exclusive = is_exclusive;
        if !is_exclusive && let Some(mut journal_round) = round.split_off_journal() {
            self.rounds.running.start(&mut journal_round);
            outside.start_sync(journal_round);
        }
        self.rounds.running.start(&mut round);
        outside.start_sync(round);

        self.rounds.wait = self.find_sync_wait(now, outside);
    }

    fn find_sync_wait(&self, now: Monotonic, outside: &impl Environment<D>) -> SyncWait {
        if self.rounds.is_idle() {
            return SyncWait::Nothing;
        }
        if self.rounds.has_failed()
            || self.rounds.running.has_exclusive()
            || self.needs_exclusive_round()
        {
            return SyncWait::Completion;
        }

        match outside.next_overlap() {
            Some(at) if at <= now => SyncWait::Nothing,
            Some(at) => SyncWait::Until(at),
            None => SyncWait::Completion,
        }
    }

    /// Returns whether a term, a vote or a deletion waits for an fsync. No write that follows one of these may become
    /// durable in an earlier round.
    fn needs_exclusive_round(&self) -> bool {
        self.state.is_due(LazyWrites::Hold) || self.deletions.has_unrecorded()
    }

    /// Collects the fsyncs for all unsynced writes into one batch. Returns `None` if there are none. Small appends
    /// that exceed the journal's `space` may be left for a later batch.
    pub(crate) fn begin_round(
        &mut self,
        now: Monotonic,
        lazy: LazyWrites,
        space: Option<JournalSpace>,
        outside: &mut impl Environment<D>,
    ) -> Option<SyncRound<D>> {
        let state = if self.rounds.running.has_state() {
            None
        } else {
            self.begin_state(now, lazy)
        };

        let mut logs = self.logs.begin_sync(now, space, outside);
        if !self.state.is_due(LazyWrites::Hold) {
            // Every pending state file record is in this round or an earlier one.
            self.deletions.round_begun();
        }

        let mut journal = None;
        if !logs.is_empty() {
            let tickets = logs.iter_mut().map(|(_, ticket)| ticket);
            journal = self.journal.absorb_tickets(now, tickets).map(Arc::new);
        }
        self.logs.note_tickets(&logs);
        if self.logs.unsynced.waits_for_journal() {
            self.journal.end_full_lap(now);
        }

        if state.is_none() && logs.is_empty() {
            self.deletions.round_done();
            return None;
        }

        Some(SyncRound {
            disk: self.disk.clone(),
            logs,
            state,
            journal,
            number: 0,
            is_exclusive: true,
        })
    }

    /// Handles the result of a batch of fsyncs, and reports to the shard which writes are now durable. Batches may be
    /// passed in any order.
    pub fn sync_done(
        &mut self,
        round: SyncRound<D>,
        result: &io::Result<()>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if self.rounds.has_failed() {
            // Another fsync failed meanwhile, so this result cannot be trusted.
            return;
        }

        if let Err(error) = result {
            self.rounds.fail(error, outside);
            return;
        }

        self.rounds.running.finish(round);
        while let Some(round) = self.rounds.running.take_durable() {
            self.confirm_round(round, outside, answers);
        }

        self.write_floors();
    }

    /// Reports the writes of a round as durable.
    fn confirm_round(
        &mut self,
        round: SyncRound<D>,
        outside: &mut impl Environment<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        self.rounds.has_ended = true;
        self.deletions.round_done();

        for &(group, ref ticket) in &round.logs {
            // The group may have been deleted or closed meanwhile.
            if let Some(open) = self.logs.groups.get_mut(&group) {
                open.running_sync
                    .take_if(|running| running.through == ticket.through());
                let last = open.log.durable_through(ticket.through());
                self.state.note_floor(group, open.log.durable_position());
                if let Some(let_go) = open.log.take_trim_report() {
                    let offsets = (let_go.before.1, let_go.start.1);
                    outside.log_trimmed(group, offsets, let_go.bytes, open.trim_reason);
                    let start = LogStart {
                        previous: let_go.start.0,
                        offset: let_go.start.1,
                    };
                    answers.push(Event::Trimmed { group, start });
                }

                self.rounds.note_lazy();
                answers.push(Event::LogDurable { group, last });
                self.garbage.gather(&mut open.log);
            }
        }

        if let Some(ticket) = round.state {
            for &(group, hard_state) in ticket.hard_states() {
                if self.logs.groups.contains_key(&group) {
                    answers.push(Event::HardStateDurable { group, hard_state });
                }
            }
            self.garbage.nameless.extend(self.state.done(ticket));
            self.release_readmitted(outside, answers);

            if self.state.is_due(LazyWrites::Flush) {
                // No later record yet marks these hard states as fsynced. Schedule one, or corruption of the last hard
                // state would look like a torn tail.
                self.rounds.note_lazy();
            }
        }
    }

    /// Writes the pending records to the file of Raft terms and votes, and returns the fsync that will make them
    /// durable.
    fn begin_state(&mut self, now: Monotonic, lazy: LazyWrites) -> Option<StateTicket<D>> {
        match self.state.begin_sync(lazy) {
            // All records stay pending, so their votes are withheld until disk space or a descriptor is available.
            Err(error) => {
                self.shortages.missing.descriptors |= is_out_of_descriptors(&error);
                self.shortages.missing.disk_space |= error.kind() == io::ErrorKind::StorageFull;
                if self.shortages.may_warn(now) {
                    tracing::warn!(%error, "failed to write the state file, which stores Raft terms and \
                        votes: leader elections on this broker are delayed. Check the disk and its free \
                        space");
                }

                self.rounds.lazy = LazyState::ChangedSince(now);
                if error.kind() == io::ErrorKind::StorageFull {
                    // Deletions free disk space, so they must not wait for it. If the process dies now, the next one
                    // may treat such a group as corrupt until it learns of the deletion.
                    self.deletions.skip_round();
                }

                None
            }
            Ok(ticket) => {
                if lazy == LazyWrites::Flush {
                    self.rounds.lazy = LazyState::Clean;
                }
                ticket
            }
        }
    }
}
