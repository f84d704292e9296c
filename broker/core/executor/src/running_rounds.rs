//! Tracks a shard's sync rounds from their start until they count as durable (docs/decisions/0054).
//!
//! Normally one round runs at a time. On a slow disk, rounds may overlap and finish in any order. A round that writes
//! the journal counts only after all earlier ones that do, because its records continue theirs.

use std::collections::VecDeque;

use raftline_proto::time::Monotonic;
use raftline_storage::Disk;

use super::sync_round::SyncRound;

/// What a write that is made now must wait for until its fsync can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncWait {
    Nothing,
    /// The time from which another round may overlap the running ones.
    Until(Monotonic),
    /// The end of a running round.
    Completion,
}

/// The rounds that do not count as durable yet, oldest first.
pub(crate) struct RunningRounds<D: Disk> {
    rounds: VecDeque<RunningRound<D>>,
    /// The number of rounds that have started, which is also the next round's number.
    started: u64,
}

struct RunningRound<D: Disk> {
    number: u64,
    is_exclusive: bool,
    has_journal: bool,
    has_state: bool,
    /// The round itself, once its fsyncs have succeeded.
    finished: Option<SyncRound<D>>,
}

impl<D: Disk> RunningRounds<D> {
    pub(crate) const fn new() -> Self {
        Self {
            rounds: VecDeque::new(),
            started: 0,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rounds.is_empty()
    }

    /// Returns whether a running round forbids others beside it.
    pub(crate) fn has_exclusive(&self) -> bool {
        self.rounds.front().is_some_and(|round| round.is_exclusive)
    }

    /// Returns whether a running round fsyncs the state file.
    pub(crate) fn has_state(&self) -> bool {
        self.rounds.iter().any(|round| round.has_state)
    }

    pub(crate) const fn next_number(&self) -> u64 {
        self.started
    }

    /// Returns whether all rounds with a lower number than this have ended.
    pub(crate) fn have_ended_below(&self, number: u64) -> bool {
        self.rounds
            .front()
            .is_none_or(|round| round.number >= number)
    }

    /// Registers a round that is about to start, and gives it its number.
    pub(crate) fn start(&mut self, round: &mut SyncRound<D>) {
        round.number = self.started;
        self.started += 1;

        self.rounds.push_back(RunningRound {
            number: round.number,
            is_exclusive: round.is_exclusive,
            has_journal: round.journaled() > 0,
            has_state: round.state.is_some(),
            finished: None,
        });
    }

    /// Records that a round's fsyncs have succeeded.
    pub(crate) fn finish(&mut self, round: SyncRound<D>) {
        let running = self
            .rounds
            .iter_mut()
            .find(|running| running.number == round.number)
            .expect("received the result of a sync round that was not in flight");
        running.finished = Some(round);
    }

    /// Removes and returns a round that counts as durable now.
    pub(crate) fn take_durable(&mut self) -> Option<SyncRound<D>> {
        let first_with_journal = self.rounds.iter().position(|round| round.has_journal);
        let (nth, _) = self.rounds.iter().enumerate().find(|(nth, round)| {
            round.finished.is_some() && (!round.has_journal || first_with_journal == Some(*nth))
        })?;

        self.rounds.remove(nth)?.finished
    }
}
