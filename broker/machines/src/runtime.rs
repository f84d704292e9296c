//! Drives a state machine over one partition's log, while this replica leads it: one [`Runtime`] for each term.
//!
//! It is told what happens, and says what to do ([`Action`]). Whoever carries that out asks the log one question at a time, and
//! brings its answer back: [`Runtime::state`], [`Runtime::restored`], [`Runtime::record`] with [`Runtime::read`], [`Runtime::appended`].
//!
//! 1. The log is read once all that it holds is committed: an entry that may be replaced must not be believed.
//! 2. It is read: a snapshot, if it has a whole one, and what follows that; else from its beginning. Whoever asks meanwhile is told to
//!    come again.
//! 3. The machine leads. What it wants appended is appended in this term only, so that another leader in between is found out.
//!
//! # One append at a time
//!
//! What comes meanwhile is the next append, together. So an append that is refused (a full disk) is the end of what is in the
//! log: what was planned on it is taken back, whoever waits for it is told to try again, and the machine goes on from what is
//! committed. Were appends to overlap, one could be refused and the next one taken, and the log would have records that were
//! planned on others which it has not.
//!
//! Snapshots are appended between the others, part by part. Where one is refused, nothing is lost but time.
//!
//! An append of unknown outcome ends the runtime ([`Halt`]): only the log knows, and another runtime reads it anew.

mod reads;
mod snapshots;
mod writer;

use crate::limits::{CLOCK_JUMP_MS, CLOCK_JUMP_PAUSE, SETTLE_PAUSE};
use crate::machine::{Expiry, Freshness, KeyValue, Machine, Output, Outputs, Pace, TopicFacts};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::{FetchError, ProduceError, RequestId};
use raftline_shard::wall_distance;
use reads::Reads;
use snapshots::{Part, Snapshots};
use writer::{Appended, Writer};

/// A machine and what it has under way in its log.
#[derive(Debug)]
pub struct Runtime<M: Machine> {
    machine: M,
    term: Term,
    stage: Stage,
    writer: Writer<M::Record>,
    reads: Reads<M::Request>,
    snapshots: Snapshots<M::Cursor>,
    clock: WallJumps,
}

/// How far it is with the log that it found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Not all of it is committed, as far as is known. When to look again, unless somebody is looking.
    Settling { look_at: Option<Monotonic> },
    /// It is read up to `end`: first so many parts of a snapshot that stands for `restored` records, then records from `from` on.
    Loading { since: Monotonic, end: Offset, parts: u32, restored: u64, from: Offset, records: u64 },
    /// The machine leads.
    Leading,
}

/// What is to be done, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action<A> {
    /// Ask the log. Nothing else is asked before that is answered, but one [`LogQuestion::Confirm`] at a time.
    Ask(LogQuestion),
    /// Answer a request.
    Respond { request: RequestId, answer: A },
    /// Let the operator know.
    Report(Milestone),
}

/// What a runtime wants done.
pub type Actions<M> = Vec<Action<<M as Machine>::Answer>>;

/// What the log is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogQuestion {
    /// How it stands: [`Runtime::state`] takes the answer.
    State,
    /// Whether a majority follows this replica in the runtime's term, now: [`Runtime::confirmed`] takes the answer. It does not wait for an
    /// append, which may be stuck on full disks.
    Confirm,
    /// For a part of the last whole snapshot: [`Runtime::restored`] takes it.
    Snapshot {
        /// Which, from 0.
        part: u32,
    },
    /// To append a part of a snapshot, on the same terms as records: [`Runtime::appended`] takes the outcome.
    WriteSnapshot {
        /// Which, from 0.
        part: u32,
        /// Whether it is the last one.
        is_last: bool,
        /// As the machine has it.
        state: Vec<u8>,
    },
    /// To be read from here on, as much as is convenient: [`Runtime::record`] takes each record, [`Runtime::read`] the end.
    Read {
        /// The first offset wanted.
        from: Offset,
    },
    /// To append these as one batch, if this replica leads in the runtime's term still, acknowledged once it is on a majority's
    /// disks: [`Runtime::appended`] takes the outcome.
    Append {
        /// Never empty.
        records: Vec<KeyValue>,
    },
}

/// What an operator may want to know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// The machine leads.
    Leads {
        /// Of how many records of the log it has its state.
        records: u64,
        /// For how many more the snapshot stands that it began with.
        restored: u64,
        /// How long it took to read them.
        took: Duration,
    },
    /// Records of an earlier version are written anew.
    Rewrites {
        /// How many batches that takes.
        batches: usize,
    },
    /// Nothing can be appended: the machine goes on without, and refuses what would change it.
    CannotWrite {
        /// In words.
        why: String,
    },
    /// Appends are taken again.
    WritesAgain,
}

/// A part of a snapshot, as it was found in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartFound<'a> {
    /// As the machine has it.
    pub state: &'a [u8],
    /// The offset of the first record after it.
    pub offset: Offset,
    /// Whether it is the last one.
    pub is_last: bool,
}

/// The state of the log, as its replica here has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogState {
    /// The term in which this replica leads; `None` if it does not.
    pub leads_in: Option<Term>,
    /// Whether all that it holds is committed.
    pub is_committed: bool,
    /// The offset after the last committed record.
    pub end: Offset,
}

/// Why a runtime cannot go on. Another one may begin where this replica leads still.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// This replica leads no more in its term.
    Deposed,
    /// The outcome of an append is unknown, and only the log knows; or another term's leader appends. In words.
    Append(String),
    /// The log cannot be read, or says something that this version does not know. In words.
    Log(String),
}

impl fmt::Display for Halt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deposed => formatter.write_str("another term has begun"),
            Self::Append(why) => write!(formatter, "an append failed: {why}"),
            Self::Log(why) => write!(formatter, "the log cannot be read: {why}"),
        }
    }
}

impl core::error::Error for Halt {}

impl<M: Machine> Runtime<M> {
    /// A machine that has seen nothing, over the log that this replica leads in `term`.
    pub fn new(machine: M, term: Term, pace: Pace, now: Now, actions: &mut Actions<M>) -> Self {
        actions.push(Action::Ask(LogQuestion::State));
        Self {
            machine,
            term,
            stage: Stage::Settling { look_at: None },
            writer: Writer::new(pace.patience),
            reads: Reads::new(),
            snapshots: Snapshots::new(pace.snapshot_after),
            clock: WallJumps { distance: wall_distance(now), held_until: Monotonic::ZERO },
        }
    }

    /// The term in which it leads.
    pub const fn term(&self) -> Term {
        self.term
    }

    /// Whether the machine has its state and decides.
    pub fn leads(&self) -> bool {
        self.stage == Stage::Leading
    }

    /// The machine, to look at.
    pub const fn machine(&self) -> &M {
        &self.machine
    }

    /// How the log stands.
    ///
    /// # Errors
    /// This replica leads no more.
    pub fn state(&mut self, now: Now, state: LogState, actions: &mut Actions<M>) -> Result<(), Halt> {
        if state.leads_in != Some(self.term) {
            return Err(Halt::Deposed);
        }
        self.stage = if state.is_committed {
            actions.push(Action::Ask(LogQuestion::Snapshot { part: 0 }));
            let (since, end, from) = (now.monotonic, state.end, Offset::ZERO);
            Stage::Loading { since, end, parts: 0, restored: 0, from, records: 0 }
        } else {
            // An election leaves an entry of its own, which is committed within a round trip.
            Stage::Settling { look_at: Some(now.monotonic + SETTLE_PAUSE) }
        };
        Ok(())
    }

    /// A part of the last whole snapshot; `None` if the log has none.
    ///
    /// # Errors
    /// This version does not understand it, or the snapshot went while it was read.
    pub fn restored(&mut self, part: Option<PartFound<'_>>, actions: &mut Actions<M>) -> Result<(), Halt> {
        let Stage::Loading { parts, restored, from, .. } = &mut self.stage else { return Ok(()) };
        let is_last = match part {
            Some(PartFound { state, offset, is_last }) => {
                if *parts == 0 {
                    *from = offset;
                }
                *parts += 1;
                *restored += self.machine.restore(state).map_err(Halt::Log)?;
                is_last
            }
            None if *parts == 0 => true,
            None => return Err(Halt::Append("the log was compacted while it was read".into())),
        };
        let next =
            if is_last { LogQuestion::Read { from: *from } } else { LogQuestion::Snapshot { part: *parts } };
        actions.push(Action::Ask(next));
        Ok(())
    }

    /// A record of the log, in its order.
    ///
    /// # Errors
    /// This version does not understand it.
    pub fn record(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Halt> {
        if let Stage::Loading { records, .. } = &mut self.stage {
            *records += 1;
        }
        self.machine.load(key, value).map_err(Halt::Log)
    }

    /// The records up to `next` were read; `None`: there are no more. Compaction may have left none up to there.
    pub fn read(&mut self, now: Now, next: Option<Offset>, actions: &mut Actions<M>) {
        let Stage::Loading { since, end, restored, records, .. } = self.stage else { return };
        match next {
            Some(next) if next < end => actions.push(Action::Ask(LogQuestion::Read { from: next })),
            Some(_) | None => {
                let took = now.monotonic.since(since);
                actions.push(Action::Report(Milestone::Leads { records, restored, took }));
                self.snapshots.found(restored, records);
                self.lead(now, actions);
            }
        }
    }

    /// The log could not be read from where it was asked for.
    ///
    /// # Errors
    /// It cannot be read from anywhere else either.
    pub fn unreadable(&mut self, error: FetchError, actions: &mut Actions<M>) -> Result<(), Halt> {
        match error {
            // Retention or compaction took the beginning away.
            FetchError::OffsetOutOfRange { asked, start_offset, .. } if asked < start_offset => {
                actions.push(Action::Ask(LogQuestion::Read { from: start_offset }));
                Ok(())
            }
            FetchError::Storage(why) => Err(Halt::Log(why)),
            FetchError::OffsetOutOfRange { .. }
            | FetchError::UnknownGroup
            | FetchError::NotLeader { .. }
            | FetchError::NotYet
            | FetchError::UnknownTerm { .. }
            | FetchError::Busy => Err(Halt::Deposed),
        }
    }

    /// What became of the append.
    ///
    /// # Errors
    /// The log may have it or not.
    pub fn appended(
        &mut self,
        now: Now,
        outcome: Result<(), ProduceError>,
        actions: &mut Actions<M>,
    ) -> Result<(), Halt> {
        let mut outputs = Vec::new();
        match outcome.map_err(NotMade::of) {
            Ok(()) => {
                let made = self.writer.made()?;
                if self.writer.can_write() {
                    actions.push(Action::Report(Milestone::WritesAgain));
                }
                match made {
                    Appended::Records(records) => {
                        self.snapshots.note(records.len());
                        for record in &records {
                            self.machine.apply(now, record, &mut outputs);
                        }
                    }
                    Appended::Rewritten => {}
                    Appended::Snapshot => self.snapshots.written(),
                }
            }
            Err(NotMade::Surely(why)) => match self.writer.not_made() {
                Some(Appended::Snapshot) => self.snapshots.refused(),
                Some(Appended::Records(_) | Appended::Rewritten) | None => {
                    self.take_back(now, &why, &mut outputs, actions);
                }
            },
            Err(NotMade::Perhaps(why)) => return Err(Halt::Append(why)),
        }
        self.perform(now, outputs, actions);
        Ok(())
    }

    /// A request: it is answered once, at the latest by [`Runtime::end`].
    pub fn asked(
        &mut self,
        now: Now,
        id: RequestId,
        request: M::Request,
        freshness: Freshness,
        actions: &mut Actions<M>,
    ) {
        if self.stage != Stage::Leading {
            actions.push(Action::Respond { request: id, answer: M::loading() });
            return;
        }
        if freshness == Freshness::Linearizable {
            self.park_read(id, request, actions);
            return;
        }
        let mut outputs = Vec::new();
        self.machine.handle(now, id, request, &mut outputs);
        self.perform(now, outputs, actions);
    }

    /// What became of the cluster's topics: all that there are at first, then those that changed; `None` for one that is gone.
    pub fn topics_changed(
        &mut self,
        now: Now,
        changed: BTreeMap<String, Option<TopicFacts>>,
        actions: &mut Actions<M>,
    ) {
        let mut outputs = Vec::new();
        self.machine.topics_changed(now, changed, &mut outputs);
        self.perform(now, outputs, actions);
    }

    /// Does what is due. Nothing goes by its age while this node's clock is doubted.
    pub fn tick(&mut self, now: Now, clock_is_doubted: bool, actions: &mut Actions<M>) {
        if let Stage::Settling { look_at } = &mut self.stage
            && look_at.is_some_and(|at| at <= now.monotonic)
        {
            *look_at = None;
            actions.push(Action::Ask(LogQuestion::State));
        }
        let mut outputs = Vec::new();
        if self.writer.patience_ends().is_some_and(|at| at <= now.monotonic) {
            self.writer.give_up();
            self.take_back(now, NO_MAJORITY, &mut outputs, actions);
        }
        let jumped = self.clock.jumped(now);
        if self.machine.next_deadline().is_some_and(|at| at <= now.monotonic) {
            let expiry = if jumped || clock_is_doubted { Expiry::Held } else { Expiry::Allowed };
            self.machine.tick(now, expiry, &mut outputs);
        }
        self.perform(now, outputs, actions);
    }

    /// When [`Runtime::tick`] is to be called; `None` if nothing can become due.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let look = match self.stage {
            Stage::Settling { look_at } => look_at,
            Stage::Loading { .. } | Stage::Leading => None,
        };
        [look, self.writer.patience_ends(), self.machine.next_deadline()].into_iter().flatten().min()
    }

    /// It has come to its end: whoever waits is told to look for the leader.
    pub fn end(&mut self, actions: &mut Actions<M>) {
        let mut outputs = Vec::new();
        self.machine.resign(&mut outputs);
        self.refuse_reads(actions);
        self.respond(&mut outputs, actions);
    }

    fn lead(&mut self, now: Now, actions: &mut Actions<M>) {
        self.stage = Stage::Leading;
        let rewritten = self.machine.rewritten();
        if !rewritten.is_empty() {
            actions.push(Action::Report(Milestone::Rewrites { batches: rewritten.len() }));
        }
        self.writer.rewrite(rewritten);
        let mut outputs = Vec::new();
        self.machine.lead(now, &mut outputs);
        self.perform(now, outputs, actions);
    }

    /// Answers, and appends as far as that is possible now.
    fn perform(&mut self, now: Now, mut outputs: Outputs<M>, actions: &mut Actions<M>) {
        loop {
            self.respond(&mut outputs, actions);
            if self.writer.is_stuck() {
                self.take_back(now, NO_MAJORITY, &mut outputs, actions);
                continue;
            }
            let machine = &self.machine;
            // What is under way is in the state, or nobody knows: a snapshot waits for it.
            if self.stage == Stage::Leading
                && self.writer.may_snapshot()
                && let Some(part) = self.snapshots.next(machine, self.writer.has_queued())
            {
                self.writer.begin_snapshot(now.monotonic);
                let Part { number: part, is_last, state } = part;
                actions.push(Action::Ask(LogQuestion::WriteSnapshot { part, is_last, state }));
                return;
            }
            if let Some(records) = self.writer.next(now.monotonic, |record| machine.encode(record)) {
                actions.push(Action::Ask(LogQuestion::Append { records }));
            }
            return;
        }
    }

    /// Passes the answers on, and queues the records.
    fn respond(&mut self, outputs: &mut Outputs<M>, actions: &mut Actions<M>) {
        for output in outputs.drain(..) {
            match output {
                Output::Respond { request, answer } => actions.push(Action::Respond { request, answer }),
                Output::Append { records } => self.writer.queue(records),
            }
        }
    }

    /// Nothing is appended. What is queued was planned on it: it goes, too.
    fn take_back(&mut self, now: Now, why: &str, outputs: &mut Outputs<M>, actions: &mut Actions<M>) {
        if self.writer.cannot_write() {
            actions.push(Action::Report(Milestone::CannotWrite { why: why.into() }));
        }
        self.machine.refused(now, outputs);
    }
}

const NO_MAJORITY: &str = "the replicas do not take it: look whether their disks are full";

/// An append that was not acknowledged.
enum NotMade {
    /// It is not in the log, and never will be.
    Surely(String),
    /// Only the log knows.
    Perhaps(String),
}

impl NotMade {
    fn of(error: ProduceError) -> Self {
        match error {
            ProduceError::DiskFull { free_bytes, reserve_bytes } => Self::Surely(format!(
                "the disk is full: {free_bytes} bytes are free, {reserve_bytes} are to stay free"
            )),
            ProduceError::Busy => Self::Surely("too many writes are queued".into()),
            ProduceError::TooLarge { batch_bytes, bytes_max } => Self::Surely(format!(
                "a batch of {batch_bytes} bytes exceeds the topic's limit of {bytes_max}"
            )),
            ProduceError::UnknownGroup
            | ProduceError::NotLeader { .. }
            | ProduceError::LeadershipLost { .. }
            | ProduceError::TimedOut
            | ProduceError::OutOfOrderSequence { .. }
            | ProduceError::ProducerFenced { .. }
            | ProduceError::Stopping => Self::Perhaps(format!("{error:?}")),
        }
    }
}

/// Jumps of the wall clock. Who compares the brokers' clocks tells of one, too, but perhaps only a moment later.
#[derive(Clone, Copy, Debug)]
struct WallJumps {
    /// How far it was from the monotonic clock when last looked at, in milliseconds.
    distance: i64,
    held_until: Monotonic,
}

impl WallJumps {
    /// Whether it jumped a moment ago.
    fn jumped(&mut self, now: Now) -> bool {
        let distance = wall_distance(now);
        let before = core::mem::replace(&mut self.distance, distance);
        if distance.saturating_sub(before).saturating_abs() > CLOCK_JUMP_MS {
            self.held_until = now.monotonic + CLOCK_JUMP_PAUSE;
        }
        now.monotonic < self.held_until
    }
}
