//! A sync round: everything that a shard wrote since its last one, made durable together.

use std::io;
use std::sync::Arc;

use raftline_proto::ids::GroupId;
use raftline_proto::time::Monotonic;
use raftline_raft::types::LogStart;
use raftline_shard::types::Event;
use raftline_storage::{Disk, JournalWrite, Lazy, StateTicket, SyncPart, SyncSet, SyncTicket, is_shortage};

use super::{Executor, Outside};
use crate::engine::payload::Payload;
use crate::limits;

/// What one round makes durable. Comes back through [`super::Executor::sync_done`].
pub struct SyncRound<D: Disk> {
    pub(super) disk: D,
    pub(super) logs: Vec<(GroupId, SyncTicket<D>)>,
    pub(super) state: Option<StateTicket<D>>,
    journal: Option<Arc<JournalWrite<D>>>,
}

impl<D: Disk> SyncRound<D> {
    /// How many files are to be synced: the journal, one of each log that it does not carry, and that of the hard states.
    #[must_use]
    pub fn files(&self) -> u64 {
        self.logs.len() as u64 - self.journaled()
            + u64::from(self.journal.is_some())
            + u64::from(self.state.is_some())
    }

    /// Whether no second thread could help with it.
    #[must_use]
    pub fn is_one_sync(&self) -> bool {
        self.files() == 1 && self.logs.iter().all(|(_, log)| log.files().len() <= 1 && log.dirs().is_empty())
    }

    /// How many logs the journal carries.
    #[must_use]
    pub fn journaled(&self) -> u64 {
        self.journal.as_ref().map_or(0, |write| write.logs() as u64)
    }

    /// Splits the work into at most `parts` that may run side by side. The round has succeeded when all of them have.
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

    /// Does all of it on this thread.
    ///
    /// # Errors
    /// Whatever the disk said first. The round must not be run again then: a later success would prove nothing.
    pub fn run(&self) -> io::Result<()> {
        self.split(1).iter().try_for_each(SyncPart::run)
    }

    /// The groups whose logs it covers.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.logs.iter().map(|(group, _)| *group)
    }
}

/// The progress of a shard's sync rounds.
pub(super) struct SyncRounds {
    sync: SyncState,
    lazy: LazyState,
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

impl SyncRounds {
    pub(super) const fn new() -> Self {
        Self { sync: SyncState::Idle, lazy: LazyState::Clean }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.sync == SyncState::Idle
    }

    pub(super) fn is_in_flight(&self) -> bool {
        self.sync == SyncState::InFlight
    }

    pub(super) fn has_failed(&self) -> bool {
        self.sync == SyncState::Failed
    }

    pub(super) fn start(&mut self) {
        self.sync = SyncState::InFlight;
    }

    /// Reports a failed fsync. The executor performs no effect afterwards.
    pub(super) fn fail<D: Disk>(&mut self, error: &io::Error, outside: &mut impl Outside<D>) {
        self.sync = SyncState::Failed;
        outside.sync_failed(error);
    }

    pub(super) fn note_lazy(&mut self) {
        if self.lazy == LazyState::Clean {
            self.lazy = LazyState::Changed;
        }
    }

    pub(super) fn lazy_due(&self, now: Monotonic) -> Lazy {
        match self.lazy {
            LazyState::ChangedSince(since) if now >= since + limits::LAZY_FLUSH_INTERVAL => Lazy::Flush,
            _ => Lazy::Hold,
        }
    }

    /// Starts the flush interval if floors or commit hints first changed in this turn.
    pub(super) fn end_turn(&mut self, now: Monotonic) {
        if self.lazy == LazyState::Changed {
            self.lazy = LazyState::ChangedSince(now);
        }
    }

    /// Returns when the lazy flush is due. A round in flight needs no deadline, because its completion starts a turn.
    pub(super) fn deadline(&self) -> Option<Monotonic> {
        match self.lazy {
            LazyState::ChangedSince(since) if self.is_idle() => Some(since + limits::LAZY_FLUSH_INTERVAL),
            LazyState::Clean | LazyState::Changed | LazyState::ChangedSince(_) => None,
        }
    }
}

impl<D: Disk> Executor<D> {
    /// Everything written and not yet covered, as one round; `None` if there is nothing.
    pub(super) fn begin_round(
        &mut self,
        now: Monotonic,
        lazy: Lazy,
        outside: &mut impl Outside<D>,
    ) -> Option<SyncRound<D>> {
        let state = self.begin_state(now, lazy);
        let mut logs = self.logs.begin_sync(outside);
        if !self.state.is_due(Lazy::Hold) {
            // What is due of the state file is in this round, or was in an earlier one.
            self.deletions.round_begun();
        }
        if state.is_none() && logs.is_empty() {
            self.deletions.round_done();
            return None;
        }
        let tickets = logs.iter_mut().map(|(_, ticket)| ticket);
        let journal = self.journal.carry(now, tickets, || outside.may_journal()).map(Arc::new);
        Some(SyncRound { disk: self.disk.clone(), logs, state, journal })
    }

    /// A round came back.
    pub fn sync_done(
        &mut self,
        round: SyncRound<D>,
        result: &io::Result<()>,
        outside: &mut impl Outside<D>,
        answers: &mut Vec<Event<Payload>>,
    ) {
        if self.rounds.has_failed() {
            // Another sync failed meanwhile: nothing that this one says counts.
            return;
        }
        assert!(self.rounds.is_in_flight(), "a round came back that was not in flight");
        if let Err(error) = result {
            self.rounds.fail(error, outside);
            return;
        }
        self.rounds.sync = SyncState::Idle;
        self.deletions.round_done();
        for (group, ticket) in round.logs {
            // It may have been deleted, or have failed, meanwhile.
            if let Some(open) = self.logs.groups.get_mut(&group) {
                let last = open.log.durable_through(ticket.through());
                self.state.note_floor(group, open.log.durable_position());
                if let Some(let_go) = open.log.take_let_go() {
                    let offsets = (let_go.before.1, let_go.start.1);
                    outside.let_go(group, offsets, let_go.bytes, open.trim_reason);
                    let start = LogStart { previous: let_go.start.0, offset: let_go.start.1 };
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
            if self.state.is_due(Lazy::Flush) {
                // No record says yet that these hard states are synced: if nothing else is flushed, one has to be
                // written for that alone, or damage to the last of them would look like a torn tail.
                self.rounds.note_lazy();
            }
        }
        self.write_floors();
    }

    /// Writes what is due of the state file.
    fn begin_state(&mut self, now: Monotonic, lazy: Lazy) -> Option<StateTicket<D>> {
        match self.state.begin_sync(lazy) {
            // All of it stays due: the votes among it are withheld until there is room, or a descriptor, again.
            Err(error) => {
                self.shortages.lacks.descriptors |= is_shortage(&error);
                self.shortages.lacks.room |= error.kind() == io::ErrorKind::StorageFull;
                if self.shortages.may_warn(now) {
                    tracing::warn!(%error, "the state file cannot be written now: votes and terms wait");
                }
                self.rounds.lazy = LazyState::ChangedSince(now);
                if error.kind() == io::ErrorKind::StorageFull {
                    // What makes room does not wait for room. Should the process die now, its next one may take such a
                    // group for a damaged one until it hears of the deletion.
                    self.deletions.skip_round();
                }
                None
            }
            Ok(ticket) => {
                if lazy == Lazy::Flush {
                    self.rounds.lazy = LazyState::Clean;
                }
                ticket
            }
        }
    }
}
