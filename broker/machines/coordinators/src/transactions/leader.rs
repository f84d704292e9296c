//! The coordinator's state while it leads: uncommitted changes, waiting requests, timeouts and markers.
//!
//! Operations are decided on the *planned* state, which includes uncommitted records. A response waits until the state
//! that it reveals is committed. A response without a record of its own also waits for a majority to confirm this
//! leader, because a deposed leader could otherwise verify a batch whose transaction has ended.

mod commit_pause;

use super::Transactions;
use super::limits::{
    EXPIRED_AT_ONCE, HOLD_MAX, ID_BYTES_MAX, IDS_MAX, ROLLBACK_PAUSE, TransactionsConfig,
    WAITING_MAX,
};
use super::record::{Transaction, TransactionRecord, TransactionState};
use super::transitions::{self, Decision, Inputs};
use super::types::{
    Operation, TransactionAnswer, TransactionCounts, TransactionError, TransactionListing,
    TransactionRequest, TransactionResponse,
};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use commit_pause::{CommitPause, is_committing};
use core::sync::atomic::Ordering;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{CallId, Expiry, MarkerWrite, Output, Outputs};
use raftline_proto::ids::{ProducerId, Term};
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_proto::transactions::{Marker, Outcome};
use raftline_shard::types::RequestId;

/// The state that exists only on the leader. A *position* counts the records appended since the leadership began.
#[derive(Debug, Default)]
pub(super) struct Leader {
    term: Term,
    appended: u64,
    applied: u64,
    /// The last uncommitted record of each id, with its position.
    planned: BTreeMap<String, (u64, Option<Transaction>)>,
    /// The responses that wait for a commit. Invariant: sorted by position.
    responses: VecDeque<(u64, Response)>,
    /// The requests that wait for their id's markers, oldest first.
    held: BTreeMap<String, Vec<Held>>,
    /// The deadline and id of every held request, in order. Items of answered requests remain until they are first.
    held_deadlines: VecDeque<(Monotonic, String)>,
    timers: Timers,
    /// The id to which each unfinished marker belongs.
    markers: BTreeMap<CallId, String>,
    /// The number of unfinished markers of each id that has any.
    markers_left: BTreeMap<String, usize>,
    last_call: CallId,
    /// When to search for expired ids next.
    expire_at: Monotonic,
    pause: CommitPause,
}

type Response = Output<TransactionAnswer, TransactionRecord>;

#[derive(Debug)]
struct Held {
    request: RequestId,
    operation: Operation,
    spare: Option<ProducerId>,
    deadline: Monotonic,
}

/// At most one timer per id: the timeout of an ongoing transaction, or the retry of a rejected completion.
#[derive(Debug, Default)]
struct Timers {
    by_id: BTreeMap<String, Monotonic>,
    by_time: BTreeSet<(Monotonic, String)>,
}

/// The coordinator's state during one call on the leader.
pub(super) struct Coordinator<'a> {
    pub now: Now,
    pub config: &'a TransactionsConfig,
    pub counts: &'a TransactionCounts,
    pub committed: &'a BTreeMap<String, Transaction>,
    pub history: &'a LogHistory,
    pub leader: &'a mut Leader,
    pub outputs: &'a mut Outputs<Transactions>,
}

impl Timers {
    fn set(&mut self, id: &str, at: Monotonic) {
        self.cancel(id);
        self.by_time.insert((at, id.into()));
        self.by_id.insert(id.into(), at);
    }

    fn cancel(&mut self, id: &str) -> Option<Monotonic> {
        let (id, at) = self.by_id.remove_entry(id)?;
        self.by_time.remove(&(at, id));
        Some(at)
    }

    fn take_due(&mut self, now: Monotonic) -> Option<String> {
        let (_, id) = self.by_time.first().filter(|(at, _)| *at <= now)?.clone();
        self.cancel(&id);
        Some(id)
    }
}

impl Leader {
    pub fn new(term: Term, expire_at: Monotonic) -> Self {
        Self {
            term,
            expire_at,
            ..Self::default()
        }
    }

    pub fn deadline(&self, has_ids: bool) -> Option<Monotonic> {
        let timers = self
            .timers
            .by_time
            .first()
            .into_iter()
            .chain(self.held_deadlines.front());
        timers
            .map(|(at, _)| *at)
            .chain(has_ids.then_some(self.expire_at))
            .chain(self.pause.until)
            .min()
    }

    /// Fails all waiting requests with a retriable error.
    pub fn fail_waiting(&mut self, error: TransactionError, outputs: &mut Outputs<Transactions>) {
        let waiting = self
            .responses
            .drain(..)
            .filter_map(|(_, response)| match response {
                Output::Respond { request, .. } | Output::RespondIfLeader { request, .. } => {
                    Some(request)
                }
                Output::Append { .. }
                | Output::Call(..)
                | Output::Notice(_)
                | Output::Anomaly(_) => None,
            });

        let held = core::mem::take(&mut self.held)
            .into_values()
            .flatten()
            .map(|held| held.request)
            .chain(core::mem::take(&mut self.pause).into_requests());
        outputs.extend(waiting.chain(held).map(|request| Output::Respond {
            request,
            answer: Err(error),
        }));

        self.held_deadlines.clear();
    }
}

impl Coordinator<'_> {
    /// Resumes the open transactions of earlier leaders.
    pub fn take_over(&mut self) {
        for (id, transaction) in self.committed {
            match transaction.state {
                TransactionState::Ongoing => self.resume_timeout(id, transaction, Duration::ZERO),
                TransactionState::Prepare(outcome) => self.send_markers(id, transaction, outcome),
                TransactionState::Empty | TransactionState::Complete(_) => {}
            }
        }

        self.abort_interrupted();
    }

    /// Aborts the ongoing transactions that may have lost a part in a restore or an unsafe recovery.
    pub fn abort_interrupted(&mut self) {
        let ongoing: Vec<String> = self.leader.timers.by_id.keys().cloned().collect();
        for id in &ongoing {
            self.abort_if_interrupted(id);
        }
    }

    pub fn handle(&mut self, request: RequestId, body: TransactionRequest) {
        let answer = match body {
            TransactionRequest::One { id, .. } if id.is_empty() || id.len() > ID_BYTES_MAX => {
                Err(TransactionError::InvalidId)
            }
            TransactionRequest::One { .. }
                if self.leader.responses.len()
                    + self.leader.held_deadlines.len()
                    + self.leader.pause.delayed.len()
                    >= WAITING_MAX =>
            {
                Err(TransactionError::Loading)
            }
            TransactionRequest::One {
                id,
                operation,
                spare,
            } => {
                let deadline = self.now.monotonic + HOLD_MAX;
                if self.decide(
                    &id,
                    Held {
                        request,
                        operation,
                        spare,
                        deadline,
                    },
                ) {
                    self.leader.held_deadlines.push_back((deadline, id));
                }

                return;
            }
            TransactionRequest::List(states) => Ok(TransactionResponse::Listed(self.list(&states))),
            TransactionRequest::ListOpen(stamp) if self.history.stamp() < Some(stamp) => {
                Err(TransactionError::Loading)
            }
            TransactionRequest::ListOpen(_) => return self.list_open(request),
            TransactionRequest::PauseCommits(attempt) => {
                return self.pause_commits(request, attempt);
            }
            TransactionRequest::ResumeCommits(attempt) => {
                return self.resume_commits(request, attempt);
            }
            TransactionRequest::Count => {
                let open = self.leader.timers.by_id.len() + self.leader.markers_left.len();
                Ok(TransactionResponse::Counted {
                    ids: self.committed.len(),
                    open,
                })
            }
        };

        self.outputs.push(Output::Respond { request, answer });
    }

    /// Releases the responses that waited for this record, and starts the markers of a decision.
    pub fn applied(&mut self, TransactionRecord { id, value }: &TransactionRecord) {
        let leader = &mut *self.leader;
        leader.applied += 1;
        if leader
            .planned
            .get(id)
            .is_some_and(|(position, _)| *position == leader.applied)
        {
            leader.planned.remove(id);
        }

        while let Some((_, response)) = leader
            .responses
            .pop_front_if(|(at, _)| *at <= leader.applied)
        {
            self.outputs.push(response);
        }

        if let Some(
            decided @ Transaction {
                state: TransactionState::Prepare(outcome),
                ..
            },
        ) = value
        {
            let count = match outcome {
                Outcome::Commit => &self.counts.committed,
                Outcome::Abort if decided.is_forced => &self.counts.forced,
                Outcome::Abort => &self.counts.aborted,
            };
            count.fetch_add(1, Ordering::Relaxed);
            self.send_markers(id, decided, *outcome);
        }
    }

    pub fn marker_written(&mut self, call: CallId) {
        let Some(id) = self.leader.markers.remove(&call) else {
            return;
        };
        let Some(left) = self.leader.markers_left.get_mut(&id) else {
            return;
        };

        *left -= 1;
        if *left == 0 {
            self.leader.markers_left.remove(&id);
            self.complete(&id);
        }
    }

    /// Drops the uncommitted changes, and schedules those that no client will repeat.
    pub fn roll_back(&mut self) {
        self.leader.applied = self.leader.appended;
        self.leader
            .fail_waiting(TransactionError::Unavailable, self.outputs);

        for id in core::mem::take(&mut self.leader.planned).into_keys() {
            let running = self.leader.timers.cancel(&id);
            match self
                .committed
                .get(&id)
                .map(|transaction| (transaction, transaction.state))
            {
                Some((transaction, TransactionState::Ongoing)) => match running {
                    Some(timer) => self.leader.timers.set(&id, timer),
                    None => self.resume_timeout(&id, transaction, ROLLBACK_PAUSE),
                },
                Some((_, TransactionState::Prepare(_))) => {
                    self.leader
                        .timers
                        .set(&id, self.now.monotonic + ROLLBACK_PAUSE);
                }
                Some((_, TransactionState::Empty | TransactionState::Complete(_))) | None => {}
            }
        }
    }

    pub fn tick(&mut self, expiry: Expiry) {
        let now = self.now.monotonic;
        if self.leader.pause.until.is_some_and(|until| until <= now) {
            self.end_pause();
        }

        while let Some(id) = self.leader.timers.take_due(now) {
            let Some(current) = self.planned(&id) else {
                continue;
            };

            match current.state {
                TransactionState::Ongoing => {
                    let aborted = transitions::force_abort(current, self.now.wall);
                    self.outputs.push(Output::Notice(format!(
                        "aborting the transaction of transactional id \"{}\", because it has outlasted its timeout of \
                         {} ms. If this repeats, raise the producer's transaction.timeout.ms",
                        id.escape_debug(),
                        aborted.timeout.as_millis()
                    )));
                    self.write(&id, aborted);
                }
                TransactionState::Empty
                | TransactionState::Prepare(_)
                | TransactionState::Complete(_) => self.complete(&id),
            }
        }

        while let Some((_, id)) = self
            .leader
            .held_deadlines
            .pop_front_if(|(at, _)| *at <= now)
        {
            let Some(held) = self.leader.held.get_mut(&id) else {
                continue;
            };

            for Held { request, .. } in held.extract_if(.., |held| held.deadline <= now) {
                self.outputs.push(Output::Respond {
                    request,
                    answer: Err(TransactionError::Concurrent),
                });
            }

            if held.is_empty() {
                self.leader.held.remove(&id);
            }
        }

        if self.leader.expire_at <= now {
            let has_more = expiry == Expiry::Allowed && self.expire();
            self.leader.expire_at = now
                + if has_more {
                    ROLLBACK_PAUSE
                } else {
                    self.config.expiry_interval()
                };
        }
    }

    fn planned(&self, id: &str) -> Option<&Transaction> {
        self.leader
            .planned
            .get(id)
            .map_or_else(|| self.committed.get(id), |(_, planned)| planned.as_ref())
    }

    fn abort_if_interrupted(&mut self, id: &str) {
        let Some(current) = self
            .planned(id)
            .filter(|current| current.is_interrupted(self.history))
        else {
            return;
        };

        let aborted = transitions::force_abort(current, self.now.wall);
        self.outputs.push(Output::Notice(format!(
            "aborting the transaction of transactional id \"{}\", because a restore or an unsafe recovery may have \
             lost a part of it. Restart its producer",
            id.escape_debug()
        )));
        self.write(id, aborted);
    }

    /// Decides an operation. Returns true if it must wait for the id's markers.
    fn decide(&mut self, id: &str, held: Held) -> bool {
        // The log may have rejected an earlier abort.
        self.abort_if_interrupted(id);

        let is_new = matches!(held.operation, Operation::Init { .. }) && self.planned(id).is_none();
        let is_full = is_new && !self.make_space();

        let current = self.planned(id);
        let request = held.request;
        let inputs = Inputs {
            config: self.config,
            history: self.history,
            now: self.now.wall,
            spare: held.spare,
        };

        let response = match transitions::decide(current, &held.operation, inputs) {
            Ok(Decision {
                response: Some(TransactionResponse::NeedsProducerId),
                ..
            }) if !is_full => {
                self.outputs.push(Output::Respond {
                    request,
                    answer: Ok(TransactionResponse::NeedsProducerId),
                });
                return false;
            }
            Ok(_) if is_full => Output::RespondIfLeader {
                request,
                answer: Err(TransactionError::OverLimit),
            },
            Ok(Decision {
                write: Some(next), ..
            }) if is_committing(&next) && self.leader.pause.until.is_some() => {
                self.leader.pause.delayed.push((id.into(), held));
                return false;
            }
            Ok(Decision { write, response }) => {
                let has_record = write.map(|next| self.write(id, next)).is_some();
                match response {
                    Some(response) if has_record => Output::Respond {
                        request,
                        answer: Ok(response),
                    },
                    Some(response) => Output::RespondIfLeader {
                        request,
                        answer: Ok(response),
                    },
                    None => {
                        self.leader.held.entry(id.into()).or_default().push(held);
                        return true;
                    }
                }
            }
            Err(error) => Output::RespondIfLeader {
                request,
                answer: Err(error),
            },
        };

        if self.leader.planned.contains_key(id) {
            self.leader
                .responses
                .push_back((self.leader.appended, response));
        } else {
            self.outputs.push(response);
        }

        false
    }

    /// Appends an id's new state, and starts or stops its timeout.
    fn write(&mut self, id: &str, next: Transaction) {
        if is_committing(&next) {
            self.leader.pause.attempt = None;
        }

        if next.state != TransactionState::Ongoing {
            self.leader.timers.cancel(id);
        } else if !self.leader.timers.by_id.contains_key(id) {
            self.leader
                .timers
                .set(id, self.now.monotonic + next.timeout);
        }

        self.append(vec![TransactionRecord {
            id: id.into(),
            value: Some(next),
        }]);
    }

    fn append(&mut self, records: Vec<TransactionRecord>) {
        for TransactionRecord { id, value } in &records {
            self.leader.appended += 1;
            self.leader
                .planned
                .insert(id.clone(), (self.leader.appended, value.clone()));
        }
        self.outputs.push(Output::Append { records });
    }

    /// Sets the timer of a committed ongoing transaction to the time that it has left, but at least to `left_min`.
    fn resume_timeout(&mut self, id: &str, transaction: &Transaction, left_min: Duration) {
        let used = self.age(transaction.started.unwrap_or(transaction.updated));
        let at = self.now.monotonic + transaction.timeout.saturating_sub(used).max(left_min);
        self.leader.timers.set(id, at);
    }

    /// Sends the markers of a committed decision.
    fn send_markers(&mut self, id: &str, decided: &Transaction, outcome: Outcome) {
        if outcome == Outcome::Commit {
            self.leader.pause.note_commit(id);
        }

        if decided.participants.is_empty() {
            return self.complete(id);
        }

        let coordinator_epoch = self.leader.term.leader_epoch().cast_unsigned();
        let marker = Marker {
            outcome,
            serial: decided.serial,
            coordinator_epoch,
        };
        let write = MarkerWrite {
            producer: decided.producer,
            marker,
            raises_epoch: decided.raises_epoch,
        };

        for participant in &decided.participants {
            self.leader.last_call.0 += 1;
            self.leader.markers.insert(self.leader.last_call, id.into());
            self.outputs.push(Output::Call(
                self.leader.last_call,
                participant.marker_call(write),
            ));
        }

        self.leader
            .markers_left
            .insert(id.into(), decided.participants.len());
    }

    /// Completes a transaction whose markers are all committed, and decides the requests that waited for that.
    fn complete(&mut self, id: &str) {
        let Some(
            prepared @ Transaction {
                state: TransactionState::Prepare(outcome),
                ..
            },
        ) = self.planned(id)
        else {
            return;
        };

        self.write(id, transitions::complete(prepared, *outcome, self.now.wall));
        self.markers_finished(id);
        for held in self.leader.held.remove(id).into_iter().flatten() {
            self.decide(id, held);
        }

        let Leader {
            held,
            held_deadlines,
            ..
        } = &mut *self.leader;
        while held_deadlines
            .pop_front_if(|(_, id)| !held.contains_key(id))
            .is_some()
        {}
    }

    /// Deletes ids that have been idle for too long. Returns whether more may remain.
    fn expire(&mut self) -> bool {
        let is_expired = |(id, transaction): &(&String, &Transaction)| {
            !transaction.state.is_open()
                && self.age(transaction.updated) >= self.config.id_expiration
                && !self.leader.planned.contains_key(*id)
        };
        let expired = self
            .committed
            .iter()
            .filter(is_expired)
            .take(EXPIRED_AT_ONCE);

        let records: Vec<_> = expired
            .map(|(id, _)| TransactionRecord {
                id: id.clone(),
                value: None,
            })
            .collect();
        let has_more = records.len() == EXPIRED_AT_ONCE;

        if !records.is_empty() {
            self.append(records);
        }
        has_more
    }

    /// Returns whether one more id fits. At the limit, deletes the ids that have been idle the longest, because some
    /// applications use a new id for each transaction.
    fn make_space(&mut self) -> bool {
        let planned = &self.leader.planned;
        if self.committed.len() + planned.len() < IDS_MAX {
            return true;
        }

        let deleted = planned
            .values()
            .filter(|(_, value)| value.is_none())
            .count();
        let added_max = planned.len() - deleted;
        if self.committed.len() + added_max < IDS_MAX + deleted {
            return true;
        }

        let mut idle: Vec<(Timestamp, &String)> = self
            .committed
            .iter()
            .filter(|(id, transaction)| !transaction.state.is_open() && !planned.contains_key(*id))
            .map(|(id, transaction)| (transaction.updated, id))
            .collect();
        if idle.is_empty() {
            return false;
        }

        // One search frees space for many ids.
        let count = idle.len().div_ceil(10).min(EXPIRED_AT_ONCE);
        idle.select_nth_unstable(count - 1);
        let tombstones = idle[..count].iter().map(|(_, id)| TransactionRecord {
            id: String::clone(id),
            value: None,
        });
        self.append(tombstones.collect());
        true
    }

    fn list_open(&mut self, request: RequestId) {
        self.abort_interrupted();

        let Leader {
            timers,
            markers_left,
            planned,
            ..
        } = &*self.leader;
        let ids: BTreeSet<&String> = timers
            .by_id
            .keys()
            .chain(markers_left.keys())
            .chain(planned.keys())
            .collect_set();
        let listings = ids.into_iter().filter_map(|id| {
            let open = self.planned(id).filter(|current| current.state.is_open())?;
            let mut producer = open.producer;
            producer.epoch = producer.epoch.saturating_sub(open.raises_epoch.into());
            Some(TransactionListing {
                id: id.clone(),
                producer,
                state: open.state,
                started: open.started,
            })
        });

        let answer = Ok(TransactionResponse::Listed(listings.collect()));
        let response = Output::RespondIfLeader { request, answer };
        if planned.is_empty() {
            self.outputs.push(response);
        } else {
            self.leader
                .responses
                .push_back((self.leader.appended, response));
        }
    }

    fn list(&self, states: &[TransactionState]) -> Vec<TransactionListing> {
        let listed = self
            .committed
            .iter()
            .filter(|(_, it)| states.is_empty() || states.contains(&it.state));
        let listing = |(id, it): (&String, &Transaction)| TransactionListing {
            id: id.clone(),
            producer: it.producer,
            state: it.state,
            started: it.started,
        };

        listed.map(listing).collect()
    }

    fn age(&self, since: Timestamp) -> Duration {
        Duration::from_millis(
            u64::try_from(self.now.wall.get().saturating_sub(since.get())).unwrap_or(0),
        )
    }
}
