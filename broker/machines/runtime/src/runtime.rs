//! Drives a state machine over the local replica of one partition, for as long as that replica exists.
//!
//! The runtime performs no I/O: it receives events and emits [`Action`] values. The caller performs each
//! [`LogRequest`], and passes its result to [`Runtime::answered`].
//!
//! 1. Every replica loads the last complete snapshot, and then follows the committed log (`following`).
//! 2. A replica that becomes the leader waits until its whole log is committed, because an uncommitted entry could
//!    still be replaced. It reads the few remaining records, and keeps its state.
//! 3. The leader plans changes and appends them (`leading`). Each append succeeds only in the leader's term, which
//!    detects any leader in between.
//! 4. A leader that is deposed, or that does not know the outcome of an append, drops its planned changes. It then
//!    follows the log again, which shows the outcome.
//!
//! # One append at a time
//!
//! Records produced while an append is in flight form the next append. If an append is rejected, for example on a full
//! disk, no later record is in the log. The changes planned on top of it are rolled back, their requests fail with a
//! retriable error, and the state machine continues from the committed state. If appends overlapped, one could be
//! rejected and the next accepted, and the log would hold records that depend on missing ones.
//!
//! Snapshot parts are appended between the other batches. A rejected part only delays the snapshot.

mod calls;
mod following;
mod leading;
mod log;
mod reads;
mod snapshots;
mod writer;

pub use following::OVERTAKEN_BY_COMPACTION;
pub use log::{LoadedPart, LogReply, LogRequest, LogState, Ticket};

use crate::history::LogHistory;
use crate::limits::{CLOCK_JUMP_MS, CLOCK_JUMP_PAUSE};
use crate::machine::{
    Abort, Call, Expiry, Freshness, LoadError, Machine, Output, Outputs, RuntimeConfig,
    TopicSummary,
};
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;
use following::Feed;
use leading::Leadership;
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::RequestId;
use raftline_shard::wall_distance;
use reads::{ReplicaReads, Waiter};

/// The driver of one replica's state machine, with its position in the log and its pending appends and reads.
pub struct Runtime<M: Machine> {
    machine: M,
    config: RuntimeConfig,
    /// The term in which the local replica is the Raft leader, as the caller last reported it.
    raft_leads_in: Option<Term>,
    /// The term in which the state machine should lead: `raft_leads_in`, unless the log is read-only.
    elected: Option<Term>,
    /// When the caller last reported a change of leadership.
    elected_at: Monotonic,
    history: LogHistory,
    feed: Feed,
    /// `Some` while the state machine leads.
    leadership: Option<Leadership<M>>,
    reads: ReplicaReads<M::Request>,
    clock: ClockJumpDetector,
    tickets: u64,
}

/// The progress of a state machine that lacks committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoadProgress {
    /// The offset of the next record to load.
    pub next: Offset,
    /// The offset after the last record that this replica has committed.
    pub end: Offset,
    /// Whether any load has reached the end of the log, with or without a correct state.
    pub has_reached_end: bool,
}

/// An effect that the caller must perform. Actions must be performed in order, except as
/// [`Runtime::answered_with`] allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action<A> {
    /// Sends a request to the log.
    Ask(Ticket, LogRequest),
    /// Makes one attempt to deliver a call, and passes the result to [`Runtime::call_returned`].
    Call(Ticket, Call),
    /// Sends the response to a client's request.
    Respond { request: RequestId, answer: A },
    /// Logs an event for the operator.
    Report(RuntimeEvent),
}

/// The effects that a runtime requests during one call.
pub type Actions<M> = Vec<Action<<M as Machine>::Answer>>;

/// An event that is worth logging for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuntimeEvent {
    /// The state machine has started to lead.
    Leads {
        /// The number of records read from the log since the state was empty or this replica last led.
        records: u64,
        /// The number of records that were restored from a snapshot.
        restored: u64,
        /// The time since the election.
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
    /// The state was cleared, and the log is loaded again for the given reason.
    Reloads(&'static str),
    /// The log cannot be loaded, for this human-readable reason. The runtime keeps trying.
    CannotLoad(LoadError),
    /// A setback kept only a part of the compacted log, and that part is now the state.
    Salvaged,
    /// The log was loaded after a failure.
    LoadsAgain,
    /// A sentence from the state machine.
    Notice(String),
    /// A sentence about a failed self-check of the state machine.
    Anomaly(String),
}

impl<M: Machine> Runtime<M> {
    /// Starts a runtime as a follower. `machine` must not have loaded any records yet.
    pub fn new(machine: M, config: RuntimeConfig, now: Now, actions: &mut Actions<M>) -> Self {
        let mut runtime = Self {
            machine,
            config,
            raft_leads_in: None,
            elected: None,
            elected_at: now.monotonic,
            history: LogHistory::default(),
            feed: Feed::default(),
            leadership: None,
            reads: ReplicaReads::default(),
            clock: ClockJumpDetector {
                distance: wall_distance(now),
                held_until: Monotonic::ZERO,
            },
            tickets: 0,
        };

        runtime.describe(actions);
        runtime
    }

    /// Returns the term in which the state machine leads, or `None` if it follows.
    pub fn leads_in(&self) -> Option<Term> {
        self.leadership.as_ref().map(|leadership| leadership.term)
    }

    /// Returns the offset after the last record in the state, or `None` while the state is not known to be correct.
    pub fn applied(&self) -> Option<Offset> {
        self.feed.is_exact.then_some(self.feed.position)
    }

    /// Returns whether the state machine is known to lack committed records.
    pub const fn is_loading(&self) -> bool {
        !self.feed.is_exact || self.feed.is_behind
    }

    /// Returns the progress of a load that is worth waiting for.
    ///
    /// A read-only log counts only until its end is first reached. A stopped link or a restore can leave such a log
    /// without a correct state, and no leader writes the records that would complete it.
    pub fn load_progress(&self) -> Option<LoadProgress> {
        if !self.is_loading() || (self.feed.has_reached_end && self.history.is_read_only()) {
            return None;
        }

        Some(LoadProgress {
            next: self.feed.position,
            end: self.feed.end,
            has_reached_end: self.feed.has_reached_end,
        })
    }

    /// Returns the state machine for inspection.
    pub const fn machine(&self) -> &M {
        &self.machine
    }

    /// Reports that the partition's term or leader has changed. `elected` is the term if the local replica leads.
    pub fn leadership_changed(
        &mut self,
        now: Now,
        elected: Option<Term>,
        actions: &mut Actions<M>,
    ) {
        self.raft_leads_in = elected;
        let elected = elected.filter(|_| !self.history.is_read_only());

        self.elected = elected;
        self.feed.failed_loads = 0;
        self.elected_at = now.monotonic;
        match &self.leadership {
            // An append in flight is answered soon, and its outcome is worth waiting for.
            Some(leadership) if Some(leadership.term) == elected || leadership.writer.is_busy() => {
            }
            Some(_) => self.step_down(now, Abort::Rejected, actions),
            None => self.describe_again(actions),
        }
    }

    /// Reports that the caller sends a log request now. An append's timeout otherwise includes the time that the state
    /// machine took to plan it, and a slow change would be rolled back on every attempt.
    pub fn note_sent(&mut self, now: Monotonic, ticket: Ticket) {
        if let Some(leadership) = &mut self.leadership {
            leadership.writer.restart_timeout(ticket, now);
        }
    }

    /// Handles the result of a log request. The result of a request that the runtime has abandoned is ignored.
    pub fn answered(
        &mut self,
        now: Now,
        ticket: Ticket,
        reply: LogReply<'_>,
        actions: &mut Actions<M>,
    ) {
        self.answered_with(now, ticket, reply, actions, &mut |_| {});
    }

    /// Does the same as [`Runtime::answered`], and calls `respond` between the records of a committed batch if the
    /// machine has [`Machine::ANSWERS_EACH_RECORD`]. `respond` may remove and send each [`Action::Respond`].
    pub fn answered_with(
        &mut self,
        now: Now,
        ticket: Ticket,
        reply: LogReply<'_>,
        actions: &mut Actions<M>,
        respond: &mut dyn FnMut(&mut Actions<M>),
    ) {
        let confirmed = if let LogReply::Confirmed(end) = reply {
            Some(end)
        } else {
            None
        };
        let leadership = self.leadership.as_ref();

        if self.feed.awaits(ticket) {
            self.fed(now, reply, actions);
        } else if self.reads.awaits(ticket) {
            self.barrier_passed(now, confirmed, actions);
        } else if leadership.is_some_and(|leadership| leadership.writer.awaits(ticket)) {
            self.appended(now, reply, actions, respond);
        } else if leadership.is_some_and(|leadership| leadership.reads.awaits(ticket)) {
            self.confirmed(now, confirmed, actions);
        }
    }

    /// Handles a client's request. It is answered exactly once, unless the runtime is dropped first.
    pub fn handle_request(
        &mut self,
        now: Now,
        id: RequestId,
        request: M::Request,
        freshness: Freshness,
        actions: &mut Actions<M>,
    ) {
        let refuse = |answer| Action::Respond {
            request: id,
            answer,
        };

        match freshness {
            Freshness::ReplicaLocal
            | Freshness::ReplicaLinearizable
            | Freshness::ReplicaReadIndex => {
                self.read_at_replica(now, (id, request), freshness, actions);
            }
            _ if self.elected.is_none() => actions.push(refuse(M::not_leader_answer())),
            _ if self.leads_in() != self.elected => actions.push(refuse(M::loading_answer())),
            Freshness::Linearizable => {
                self.await_confirmation(id, Waiter::Request(request), actions)
            }
            Freshness::Local => {
                self.with_machine(now, actions, |machine, outputs| {
                    machine.handle(now, id, request, outputs)
                });
            }
        }
    }

    /// Reports the cluster's topics: all of them in the first call, and only changes afterwards. `None` marks a deleted
    /// topic.
    pub fn topics_changed(
        &mut self,
        now: Now,
        changed: BTreeMap<String, Option<TopicSummary>>,
        actions: &mut Actions<M>,
    ) {
        self.with_machine(now, actions, |machine, outputs| {
            machine.topics_changed(now, changed, outputs)
        });
    }

    /// Reports the history of the cluster's logs. It must be at least as recent as the reported leadership.
    pub fn history_changed(&mut self, now: Now, history: LogHistory, actions: &mut Actions<M>) {
        self.with_machine(now, actions, |machine, outputs| {
            machine.history_changed(now, &history, outputs)
        });

        let has_recovered = self.history.is_recovering() && !history.is_recovering();
        let was_read_only = self.history.is_read_only();
        self.history = history;
        if was_read_only != self.history.is_read_only() {
            self.leadership_changed(now, self.raft_leads_in, actions);
        } else if has_recovered && self.leadership.is_none() {
            self.describe_again(actions);
        }
    }

    /// Reports the configs of the state machine's own topic.
    pub fn configure(&mut self, configs: &BTreeMap<String, String>) {
        self.machine.configure(configs);
    }

    /// Handles the deadlines that have passed. No offsets are deleted by age while the wall clock may be wrong.
    pub fn tick(&mut self, now: Now, clock_is_doubted: bool, actions: &mut Actions<M>) {
        let is_due = |deadline: Option<Monotonic>| deadline.is_some_and(|at| at <= now.monotonic);
        if let Some(why) = self.machine.take_failure() {
            self.step_down(now, Abort::Unknown, actions);
            self.fail(now, why, actions);
        }

        if is_due(self.feed.deadline()) {
            self.describe(actions);
        }
        if is_due(self.append_deadline()) {
            self.give_up(now, actions);
        }
        if is_due(self.reads.deadline()) {
            self.tick_reads(now, actions);
        }

        self.retry_calls(now, actions);
        let expiry = if self.clock.jumped(now) || clock_is_doubted {
            Expiry::Paused
        } else {
            Expiry::Allowed
        };
        if is_due(self.machine.next_deadline()) {
            self.with_machine(now, actions, |machine, outputs| {
                machine.tick(now, expiry, outputs)
            });
        }

        if let Some(term) = self.leads_in()
            && let Some(below) = self.machine.take_trim()
        {
            self.ask(LogRequest::Trim { term, below }, actions);
        }
    }

    /// Returns the time at which [`Runtime::tick`] must be called, or `None` if no deadline is pending.
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let calls = self
            .leadership
            .as_ref()
            .and_then(|leadership| leadership.calls.deadline());

        [
            self.feed.deadline(),
            self.append_deadline(),
            self.reads.deadline(),
            calls,
            self.machine.next_deadline(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Calls the state machine, performs its outputs, and starts the next append if none is in flight.
    fn with_machine(
        &mut self,
        now: Now,
        actions: &mut Actions<M>,
        call: impl FnOnce(&mut M, &mut Outputs<M>),
    ) {
        let mut outputs = Vec::new();
        call(&mut self.machine, &mut outputs);
        self.perform(now, outputs, actions);
        self.write_next(now, actions);
    }

    /// Turns responses into actions, and queues records for appending.
    fn perform(&mut self, now: Now, outputs: Outputs<M>, actions: &mut Actions<M>) {
        for output in outputs {
            match output {
                Output::Respond { request, answer } => {
                    actions.push(Action::Respond { request, answer })
                }
                Output::RespondIfLeader { request, answer } => {
                    self.await_confirmation(request, Waiter::Answer(answer), actions);
                }
                Output::Append { records } => {
                    if let Some(leadership) = &mut self.leadership {
                        leadership.writer.queue(records);
                    }
                }
                Output::Notice(text) => actions.push(Action::Report(RuntimeEvent::Notice(text))),
                Output::Anomaly(text) => actions.push(Action::Report(RuntimeEvent::Anomaly(text))),
                Output::Call(id, call) => self.begin_call(now, (id, call), actions),
            }
        }
    }

    fn ask(&mut self, request: LogRequest, actions: &mut Actions<M>) -> Ticket {
        self.tickets += 1;
        actions.push(Action::Ask(Ticket(self.tickets), request));
        Ticket(self.tickets)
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
