//! Drives a state machine over one partition's log while this replica leads it. Each term has its own [`Runtime`].
//!
//! The runtime performs no I/O: it receives events and emits [`Action`] values. The caller performs one log request at
//! a time, and passes the result to [`Runtime::state`], [`Runtime::restored`], [`Runtime::record`] and
//! [`Runtime::read`], or [`Runtime::appended`].
//!
//! 1. The runtime waits until the whole log is committed, because an uncommitted entry could still be replaced.
//! 2. It loads the last complete snapshot and the records after it, or the whole log if there is no snapshot.
//!    Meanwhile, requests fail with a retriable error.
//! 3. The state machine serves requests. Each append succeeds only in this term, which detects any leader in between.
//!
//! # One append at a time
//!
//! Records produced while an append is in flight form the next append. If an append is rejected, for example on a full
//! disk, no later record is in the log. The changes planned on top of it are rolled back, their requests fail with a
//! retriable error, and the state machine continues from the committed state. If appends overlapped, one could be
//! rejected and the next accepted, and the log would hold records that depend on missing ones.
//!
//! Snapshot parts are appended between the other batches. A rejected part only delays the snapshot.
//!
//! An append with an unknown outcome stops the runtime ([`Halt`]). A new runtime then loads the log to learn the
//! result.

mod reads;
mod snapshots;
mod writer;

use crate::limits::{CLOCK_JUMP_MS, CLOCK_JUMP_PAUSE, SETTLE_PAUSE};
use crate::machine::{Expiry, Freshness, KeyValue, Machine, Output, Outputs, RuntimeConfig, TopicSummary};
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

/// The driver of one state machine for one leadership term, with its pending appends, reads and snapshot.
#[derive(Debug)]
pub struct Runtime<M: Machine> {
    machine: M,
    term: Term,
    stage: Stage,
    writer: Writer<M::Record>,
    reads: Reads<M::Request>,
    snapshots: Snapshots<M::Cursor>,
    clock: ClockJumpDetector,
}

/// The runtime's progress in loading the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The runtime is waiting until the whole log is committed. `check_at` is the time of the next check, or `None`
    /// while a check is in flight.
    AwaitingCommit { check_at: Option<Monotonic> },
    /// The runtime is loading the log up to offset `end`. So far it has read `parts` snapshot parts, which stand for
    /// `restored` records. After those, it has replayed `records` log records, starting at offset `from`.
    Loading { since: Monotonic, end: Offset, parts: u32, restored: u64, from: Offset, records: u64 },
    /// The state machine is serving requests.
    Leading,
}

/// An effect that the caller must perform. Actions must be performed in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action<A> {
    /// Sends a request to the log. At most one is in flight, in addition to one [`LogRequest::Confirm`].
    Ask(LogRequest),
    /// Sends the response to a client's request.
    Respond { request: RequestId, answer: A },
    /// Logs an event for the operator.
    Report(RuntimeEvent),
}

/// The effects that a runtime requests during one call.
pub type Actions<M> = Vec<Action<<M as Machine>::Answer>>;

/// An operation that the runtime needs from the partition's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogRequest {
    /// Queries the leadership and commit status. The result goes to [`Runtime::state`].
    State,
    /// Checks that a majority still accepts this replica as the leader in the runtime's term. The result goes to
    /// [`Runtime::confirmed`]. The check does not wait for a pending append, which may be stuck because disks are full.
    Confirm,
    /// Reads a part of the last complete snapshot. The result goes to [`Runtime::restored`].
    Snapshot {
        /// The part's number, from 0.
        part: u32,
    },
    /// Appends a snapshot part, if this replica still leads in the runtime's term. The result goes to
    /// [`Runtime::appended`].
    WriteSnapshot {
        /// The part's number, from 0.
        part: u32,
        /// Whether this part completes the snapshot.
        is_last: bool,
        /// The state in the machine's own encoding.
        state: Vec<u8>,
    },
    /// Reads records from the log, as many as the caller chooses. The caller passes each one to [`Runtime::record`],
    /// and then calls [`Runtime::read`].
    Read {
        /// The offset at which to start.
        from: Offset,
    },
    /// Appends the records as one batch, if this replica still leads in the runtime's term. The result goes to
    /// [`Runtime::appended`] once a majority has fsynced the batch.
    Append {
        /// The encoded records to append. Never empty.
        records: Vec<KeyValue>,
    },
}

/// An event that is worth logging for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeEvent {
    /// The state machine has loaded its state and is serving requests.
    Leads {
        /// The number of records replayed from the log.
        records: u64,
        /// The number of records that were restored from the snapshot.
        restored: u64,
        /// The time that loading took.
        took: Duration,
    },
    /// Legacy records are being rewritten in the current format.
    Rewrites {
        /// The number of batches to append.
        batches: usize,
    },
    /// Appends are failing. The state machine keeps running, but rejects changes.
    CannotWrite {
        /// The human-readable cause.
        why: String,
    },
    /// Appends are succeeding again.
    WritesAgain,
}

/// A snapshot part that was read from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadedPart<'a> {
    /// The state in the machine's own encoding.
    pub state: &'a [u8],
    /// The offset of the first record after this part.
    pub offset: Offset,
    /// Whether this part completes the snapshot.
    pub is_last: bool,
}

/// The leadership and commit status of the local replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogState {
    /// The term in which this replica leads, or `None` if it does not lead.
    pub leads_in: Option<Term>,
    /// Whether every entry in the log is committed.
    pub is_committed: bool,
    /// The offset after the last committed record.
    pub end: Offset,
}

/// The reason why a runtime must stop. The caller may start a new one if this replica still leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Halt {
    /// This replica no longer leads in the runtime's term.
    Deposed,
    /// An append has an unknown outcome, or the log contains a write that the runtime did not expect. Holds the
    /// human-readable cause.
    Append(String),
    /// The log is unreadable, or holds data that this version cannot decode. Holds the human-readable cause.
    Log(String),
}

impl fmt::Display for Halt {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deposed => formatter.write_str("this broker is no longer the partition's leader"),
            Self::Append(why) => write!(formatter, "an append failed: {why}"),
            Self::Log(why) => write!(formatter, "the log cannot be read: {why}"),
        }
    }
}

impl core::error::Error for Halt {}

impl<M: Machine> Runtime<M> {
    /// Starts a runtime for `term`. `machine` must not have loaded any records yet.
    pub fn new(machine: M, term: Term, pace: RuntimeConfig, now: Now, actions: &mut Actions<M>) -> Self {
        actions.push(Action::Ask(LogRequest::State));
        Self {
            machine,
            term,
            stage: Stage::AwaitingCommit { check_at: None },
            writer: Writer::new(pace.append_timeout),
            reads: Reads::new(),
            snapshots: Snapshots::new(pace.snapshot_after),
            clock: ClockJumpDetector { distance: wall_distance(now), held_until: Monotonic::ZERO },
        }
    }

    /// Returns the Raft term for which the runtime was created.
    pub const fn term(&self) -> Term {
        self.term
    }

    /// Returns whether the state machine has loaded its state and is serving requests.
    pub fn leads(&self) -> bool {
        self.stage == Stage::Leading
    }

    /// Returns the state machine for inspection.
    pub const fn machine(&self) -> &M {
        &self.machine
    }

    /// Handles the result of a `LogRequest::State` request.
    ///
    /// # Errors
    /// Fails if this replica no longer leads in the runtime's term.
    pub fn state(&mut self, now: Now, state: LogState, actions: &mut Actions<M>) -> Result<(), Halt> {
        if state.leads_in != Some(self.term) {
            return Err(Halt::Deposed);
        }
        self.stage = if state.is_committed {
            actions.push(Action::Ask(LogRequest::Snapshot { part: 0 }));
            let (since, end, from) = (now.monotonic, state.end, Offset::ZERO);
            Stage::Loading { since, end, parts: 0, restored: 0, from, records: 0 }
        } else {
            // A new leader appends an entry of its own, which commits within a round trip.
            Stage::AwaitingCommit { check_at: Some(now.monotonic + SETTLE_PAUSE) }
        };
        Ok(())
    }

    /// Loads a part of the last complete snapshot. `part` is `None` if the log has no such part.
    ///
    /// # Errors
    /// Fails if the part cannot be decoded, or compaction removed the snapshot during loading.
    pub fn restored(&mut self, part: Option<LoadedPart<'_>>, actions: &mut Actions<M>) -> Result<(), Halt> {
        let Stage::Loading { parts, restored, from, .. } = &mut self.stage else { return Ok(()) };
        let is_last = match part {
            Some(LoadedPart { state, offset, is_last }) => {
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
            if is_last { LogRequest::Read { from: *from } } else { LogRequest::Snapshot { part: *parts } };
        actions.push(Action::Ask(next));
        Ok(())
    }

    /// Loads one record. Records must be passed in log order.
    ///
    /// # Errors
    /// Fails if the record cannot be decoded.
    pub fn record(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), Halt> {
        if let Stage::Loading { records, .. } = &mut self.stage {
            *records += 1;
        }
        self.machine.load(key, value).map_err(Halt::Log)
    }

    /// Tells the runtime that a log read has delivered all its records. `next` is the offset at which to continue, or
    /// `None` at the end of the log. The read may have delivered no records, because compaction removed them.
    pub fn read(&mut self, now: Now, next: Option<Offset>, actions: &mut Actions<M>) {
        let Stage::Loading { since, end, restored, records, .. } = self.stage else { return };
        match next {
            Some(next) if next < end => actions.push(Action::Ask(LogRequest::Read { from: next })),
            Some(_) | None => {
                let took = now.monotonic.since(since);
                actions.push(Action::Report(RuntimeEvent::Leads { records, restored, took }));
                self.snapshots.set_baseline(restored, records);
                self.lead(now, actions);
            }
        }
    }

    /// Handles a failed read. If the offset was below the start of the log, the read is retried from there.
    ///
    /// # Errors
    /// Fails for every other cause.
    pub fn read_failed(&mut self, error: FetchError, actions: &mut Actions<M>) -> Result<(), Halt> {
        match error {
            // Retention or compaction removed the start of the log.
            FetchError::OffsetOutOfRange { asked, start_offset, .. } if asked < start_offset => {
                actions.push(Action::Ask(LogRequest::Read { from: start_offset }));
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

    /// Handles the result of the append in flight.
    ///
    /// # Errors
    /// Fails if the outcome is unknown, or if the append committed after the runtime had given up on it and rolled back
    /// its changes.
    pub fn appended(
        &mut self,
        now: Now,
        outcome: Result<(), ProduceError>,
        actions: &mut Actions<M>,
    ) -> Result<(), Halt> {
        let mut outputs = Vec::new();
        match outcome.map_err(AppendFailure::of) {
            Ok(()) => {
                let made = self.writer.complete()?;
                if self.writer.mark_writable() {
                    actions.push(Action::Report(RuntimeEvent::WritesAgain));
                }
                match made {
                    Appended::Records(records) => {
                        self.snapshots.count_records(records.len());
                        for record in &records {
                            self.machine.apply(now, record, &mut outputs);
                        }
                    }
                    Appended::Rewritten => {}
                    Appended::Snapshot => self.snapshots.written(),
                }
            }
            Err(AppendFailure::Rejected(why)) => match self.writer.reject() {
                Some(Appended::Snapshot) => self.snapshots.refused(),
                Some(Appended::Records(_) | Appended::Rewritten) | None => {
                    self.roll_back(now, &why, &mut outputs, actions);
                }
            },
            Err(AppendFailure::Unknown(why)) => return Err(Halt::Append(why)),
        }
        self.perform(now, outputs, actions);
        Ok(())
    }

    /// Handles a client's request. It is answered exactly once, at the latest by [`Runtime::end`].
    pub fn handle_request(
        &mut self,
        now: Now,
        id: RequestId,
        request: M::Request,
        freshness: Freshness,
        actions: &mut Actions<M>,
    ) {
        if self.stage != Stage::Leading {
            actions.push(Action::Respond { request: id, answer: M::loading_answer() });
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

    /// Reports the cluster's topics: all of them in the first call, and only changes afterwards. `None` marks a deleted
    /// topic.
    pub fn topics_changed(
        &mut self,
        now: Now,
        changed: BTreeMap<String, Option<TopicSummary>>,
        actions: &mut Actions<M>,
    ) {
        let mut outputs = Vec::new();
        self.machine.topics_changed(now, changed, &mut outputs);
        self.perform(now, outputs, actions);
    }

    /// Handles the deadlines that have passed. Nothing expires by age while this broker's wall clock may be wrong.
    pub fn tick(&mut self, now: Now, clock_is_doubted: bool, actions: &mut Actions<M>) {
        if let Stage::AwaitingCommit { check_at: look_at } = &mut self.stage
            && look_at.is_some_and(|at| at <= now.monotonic)
        {
            *look_at = None;
            actions.push(Action::Ask(LogRequest::State));
        }
        let mut outputs = Vec::new();
        if self.writer.append_deadline().is_some_and(|at| at <= now.monotonic) {
            self.writer.give_up();
            self.roll_back(now, NO_MAJORITY, &mut outputs, actions);
        }
        let jumped = self.clock.jumped(now);
        if self.machine.next_deadline().is_some_and(|at| at <= now.monotonic) {
            let expiry = if jumped || clock_is_doubted { Expiry::Paused } else { Expiry::Allowed };
            self.machine.tick(now, expiry, &mut outputs);
        }
        self.perform(now, outputs, actions);
    }

    /// Returns the time at which [`Runtime::tick`] must be called, or `None` if no deadline is pending.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let look = match self.stage {
            Stage::AwaitingCommit { check_at: look_at } => look_at,
            Stage::Loading { .. } | Stage::Leading => None,
        };
        [look, self.writer.append_deadline(), self.machine.next_deadline()].into_iter().flatten().min()
    }

    /// Stops the runtime, and fails all waiting requests with errors that clients retry.
    pub fn end(&mut self, actions: &mut Actions<M>) {
        let mut outputs = Vec::new();
        self.machine.resign(&mut outputs);
        self.refuse_reads(actions);
        self.respond(&mut outputs, actions);
    }

    fn lead(&mut self, now: Now, actions: &mut Actions<M>) {
        self.stage = Stage::Leading;
        let rewritten = self.machine.take_rewrites();
        if !rewritten.is_empty() {
            actions.push(Action::Report(RuntimeEvent::Rewrites { batches: rewritten.len() }));
        }
        self.writer.rewrite(rewritten);
        let mut outputs = Vec::new();
        self.machine.lead(now, &mut outputs);
        self.perform(now, outputs, actions);
    }

    /// Emits the responses in `outputs`, and starts the next append if none is in flight.
    fn perform(&mut self, now: Now, mut outputs: Outputs<M>, actions: &mut Actions<M>) {
        loop {
            self.respond(&mut outputs, actions);
            if self.writer.is_stuck() {
                self.roll_back(now, NO_MAJORITY, &mut outputs, actions);
                continue;
            }
            let machine = &self.machine;
            // A snapshot must wait for the append in flight, whose outcome determines the state.
            if self.stage == Stage::Leading
                && self.writer.may_snapshot()
                && let Some(part) = self.snapshots.next(machine, self.writer.has_queued())
            {
                self.writer.begin_snapshot(now.monotonic);
                let Part { number: part, is_last, state } = part;
                actions.push(Action::Ask(LogRequest::WriteSnapshot { part, is_last, state }));
                return;
            }
            if let Some(records) = self.writer.next(now.monotonic, |record| machine.encode(record)) {
                actions.push(Action::Ask(LogRequest::Append { records }));
            }
            return;
        }
    }

    /// Turns responses into actions, and queues records for appending.
    fn respond(&mut self, outputs: &mut Outputs<M>, actions: &mut Actions<M>) {
        for output in outputs.drain(..) {
            match output {
                Output::Respond { request, answer } => actions.push(Action::Respond { request, answer }),
                Output::Append { records } => self.writer.queue(records),
            }
        }
    }

    /// Reverts the state machine to its committed state after a failed append. Queued records are dropped too, because
    /// they depend on the failed batch.
    fn roll_back(&mut self, now: Now, why: &str, outputs: &mut Outputs<M>, actions: &mut Actions<M>) {
        if self.writer.mark_unwritable() {
            actions.push(Action::Report(RuntimeEvent::CannotWrite { why: why.into() }));
        }
        self.machine.roll_back(now, outputs);
    }
}

const NO_MAJORITY: &str =
    "a majority of replicas did not acknowledge the write: check whether their disks are full";

/// The outcome of a failed append, with a human-readable cause.
enum AppendFailure {
    /// The batch is not in the log, and never will be.
    Rejected(String),
    /// The batch may or may not be in the log.
    Unknown(String),
}

impl AppendFailure {
    fn of(error: ProduceError) -> Self {
        match error {
            ProduceError::DiskFull { free_bytes, reserve_bytes } => Self::Rejected(format!(
                "the disk is full: {free_bytes} bytes are free, and {reserve_bytes} must stay free"
            )),
            ProduceError::Busy => Self::Rejected("too many writes are queued".into()),
            ProduceError::TooLarge { batch_bytes, bytes_max } => Self::Rejected(format!(
                "a batch of {batch_bytes} bytes exceeds the topic's limit of {bytes_max}"
            )),
            ProduceError::UnknownGroup
            | ProduceError::NotLeader { .. }
            | ProduceError::LeadershipLost { .. }
            | ProduceError::TimedOut
            | ProduceError::OutOfOrderSequence { .. }
            | ProduceError::ProducerFenced { .. }
            | ProduceError::Stopping => Self::Unknown(format!("{error:?}")),
        }
    }
}

/// A detector of jumps in the local wall clock. Brokers also detect jumps by comparing their clocks, but that is
/// slower, and data could expire by mistake in the meantime.
#[derive(Clone, Copy, Debug)]
struct ClockJumpDetector {
    /// The offset between the wall clock and the monotonic clock at the last check, in milliseconds.
    distance: i64,
    held_until: Monotonic,
}

impl ClockJumpDetector {
    /// Samples the clock, and returns whether it jumped within the last `CLOCK_JUMP_PAUSE`.
    fn jumped(&mut self, now: Now) -> bool {
        let distance = wall_distance(now);
        let before = core::mem::replace(&mut self.distance, distance);
        if distance.saturating_sub(before).saturating_abs() > CLOCK_JUMP_MS {
            self.held_until = now.monotonic + CLOCK_JUMP_PAUSE;
        }
        now.monotonic < self.held_until
    }
}
