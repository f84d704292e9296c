//! Handles produce requests: validates the batch, appends it, and replies when the requested durability is reached.
//!
//! A waiting request is acknowledged only by the entry with the same term *and* index as its batch. A leader's log is
//! never truncated, so that entry stays in place while this replica leads. When the replica steps down, every waiting
//! request fails with "leadership lost", even if its entry commits later.

use super::producers::Verdict;
use super::{Partition, copies, tiers};
use crate::group::WriteAdmission;
use crate::group::context::Context;
use crate::group::parked_requests::Parked;
use crate::group::status::RaftStatus;
use crate::limits::{PARKED_PRODUCES_MAX, PENDING_ENTRIES_MAX};
use crate::topic_configs::Settings;
use crate::types::{
    DiskSpace, Durability, Effect, Precondition, ProduceError, ProduceRequest, Produced, Reply,
    RequestId,
};
use alloc::vec::Vec;
use raftline_proto::entry::{BatchInfo, EntryBody};
use raftline_proto::ids::{EntryId, Index, Offset, Term};
use raftline_proto::producers::RememberedBatch;
use raftline_proto::time::{Monotonic, Timestamp};
use raftline_proto::transactions::BatchRole;
use raftline_raft::types::{AckWanted, ProposeError};

/// The details that a waiting produce request will return in its acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Receipt {
    pub base_offset: Offset,
    pub start_offset: Offset,
    pub max_timestamp: Timestamp,
    pub duplicate: bool,
}

/// The leader's decision about a produced batch, made before anything is appended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    /// The batch should be proposed.
    Append,
    /// The batch is a retry of this earlier batch, and is acknowledged once the earlier one is.
    Known {
        entry: EntryId,
        base_offset: Offset,
        max_timestamp: Timestamp,
    },
    /// The batch is rejected with this error.
    Refused(ProduceError),
}

impl WriteAdmission {
    /// Adjusts the conditions for accepting a write to the request's sender. State machines such as the group
    /// coordinator, whose requests set `in_term`, may still write when free disk space is too low for producers. So
    /// may transaction markers, because readers wait for them. An application's machine may not, because its writes
    /// are unbounded.
    fn of(mut self, request: &ProduceRequest, settings: &Settings) -> Self {
        let is_built_in = request.in_term.is_some() && !settings.is_machine_log;
        if is_built_in || is_marker(&request.batch) {
            self.disk = self.disk.for_group_coordinators();
        }
        self
    }
}

impl Partition {
    /// Handles a client's request to append a batch.
    pub fn produce<P>(
        &mut self,
        request: ProduceRequest,
        payload: P,
        context: &mut Context<'_, '_, P>,
    ) {
        let (entry, receipt) = match self.admit(&request, context) {
            Admission::Refused(why) => {
                context.effect(refuse(request.request, why));
                return;
            }
            Admission::Known {
                entry,
                base_offset,
                max_timestamp,
            } => {
                let start_offset = context.tail().start_offset();
                (
                    entry,
                    Receipt {
                        base_offset,
                        start_offset,
                        max_timestamp,
                        duplicate: true,
                    },
                )
            }
            Admission::Append => {
                if let Err(why) = self.admit_producer(&request, context) {
                    context.effect(refuse(request.request, why));
                    return;
                }

                let base_offset = context.tail().end_offset();
                let max_timestamp = request.batch.max_timestamp;
                let start_offset = context.tail().start_offset();
                let receipt = Receipt {
                    base_offset,
                    start_offset,
                    max_timestamp,
                    duplicate: false,
                };

                match context.propose(EntryBody::Data(request.batch), Some(payload)) {
                    Ok(entry) => (entry, receipt),
                    Err(error) => {
                        let why = not_proposed(error, context.term());
                        context.effect(refuse(request.request, why));
                        return;
                    }
                }
            }
        };

        // The group was open when the batch was admitted, and cannot close before this method returns.
        let Ok((status, _, effects)) = context.read_access() else {
            return;
        };

        self.answer_or_park(&request, entry, receipt, &status, effects);
        if !self.memory.is_empty() {
            // While a produce waits for memory durability, followers also acknowledge before their fsync.
            context.want_acks(AckWanted::Memory);
        }
    }

    fn admit<P>(&self, request: &ProduceRequest, context: &Context<'_, '_, P>) -> Admission {
        match context.status() {
            Some(status)
                if status.leads() && request.in_term.is_none_or(|term| term == status.term()) =>
            {
                if self.is_read_only_for(&request.batch) {
                    return Admission::Refused(ProduceError::ReadOnly);
                }
                if context.is_recovering() || self.awaits_recovery(request, context.group()) {
                    return Admission::Refused(ProduceError::Busy);
                }

                let admission = context.admission().of(request, &self.settings);
                let judged = self.judge(
                    request,
                    (status.term(), admission),
                    context.tail().pending().len(),
                );

                // A duplicate is recognised first, because its earlier copy has moved the next offset.
                match (judged, request.precondition, context.tail().end_offset()) {
                    (Admission::Append, Precondition::NextOffset(expected), next)
                        if expected != next =>
                    {
                        Admission::Refused(ProduceError::UnexpectedOffset { expected, next })
                    }
                    (judged, ..) => judged,
                }
            }
            Some(status) => Admission::Refused(status.not_leader_produce()),
            None => Admission::Refused(ProduceError::NotLeader {
                leader: None,
                term: Term::ZERO,
            }),
        }
    }

    /// Decides on the leader whether a batch is new, a duplicate, or rejected.
    fn judge(
        &self,
        request: &ProduceRequest,
        (term, admission): (Term, WriteAdmission),
        pending_entries: usize,
    ) -> Admission {
        let batch = &request.batch;
        match self.judge_producer(request, term) {
            Admission::Append => {}
            Admission::Known { .. } if self.parked_produces() >= PARKED_PRODUCES_MAX => {
                return Admission::Refused(ProduceError::Busy);
            }
            decided @ (Admission::Known { .. } | Admission::Refused(_)) => return decided,
        }

        if let Err(why) = self.check_writable(batch, admission) {
            return Admission::Refused(why);
        }
        if self.parked_produces() >= PARKED_PRODUCES_MAX || pending_entries >= PENDING_ENTRIES_MAX {
            return Admission::Refused(ProduceError::Busy);
        }

        Admission::Append
    }

    /// Checks a batch against the state of its producer.
    fn judge_producer(&self, request: &ProduceRequest, term: Term) -> Admission {
        let batch = &request.batch;
        let precondition = request.precondition;
        let Some(stamp) = batch.producer else {
            return Admission::Append;
        };
        if let BatchRole::Marker(marker) = batch.role {
            return self.judge_marker(stamp, marker, precondition);
        }

        let checked = match self.producers.check_sequence(batch) {
            Verdict::Append => self.check_batch_role((stamp, batch.role), precondition, term),
            Verdict::Known(RememberedBatch {
                entry,
                base_offset,
                max_timestamp,
                ..
            }) => {
                return Admission::Known {
                    entry,
                    base_offset,
                    max_timestamp,
                };
            }
            Verdict::OutOfOrder { expected, found } => {
                Err(ProduceError::OutOfOrderSequence { expected, found })
            }
            Verdict::Fenced { current, found } => {
                Err(ProduceError::ProducerFenced { current, found })
            }
        };

        checked.map_or_else(Admission::Refused, |()| Admission::Append)
    }

    /// Checks the conditions that do not depend on the producer or the load: shutdown, metadata, batch size and disk
    /// space.
    fn check_writable(
        &self,
        batch: &BatchInfo,
        admission: WriteAdmission,
    ) -> Result<(), ProduceError> {
        if admission.draining {
            return Err(ProduceError::Stopping);
        }
        if admission.has_stale_metadata {
            return Err(ProduceError::StaleMetadata);
        }

        if batch.batch_bytes > self.settings.message_bytes_max && !is_marker(batch) {
            let bytes_max = self.settings.message_bytes_max;
            return Err(ProduceError::TooLarge {
                batch_bytes: batch.batch_bytes,
                bytes_max,
            });
        }

        if let DiskSpace::Low {
            free_bytes,
            reserve_bytes,
        } = admission.disk
        {
            return Err(ProduceError::DiskFull {
                free_bytes,
                reserve_bytes,
            });
        }

        Ok(())
    }

    /// Returns whether a leader would reject the request immediately.
    pub fn would_refuse(&self, request: &ProduceRequest, admission: WriteAdmission) -> bool {
        self.check_writable(&request.batch, admission.of(request, &self.settings))
            .is_err()
    }

    /// Acknowledges the produce if its requested durability is already reached, and otherwise makes it wait.
    fn answer_or_park<P>(
        &mut self,
        request: &ProduceRequest,
        entry: EntryId,
        receipt: Receipt,
        status: &RaftStatus<'_>,
        effects: &mut Vec<Effect<P>>,
    ) {
        let ProduceRequest {
            request,
            durability,
            deadline,
            batch,
            ..
        } = *request;

        // A committed transaction must not lose one of its batches.
        let durability = if batch.role == BatchRole::Plain {
            durability
        } else {
            Durability::Quorum
        };

        // Replicas may hold the earlier copy of a retried batch only in their process's memory, which `kill -9` loses.
        let is_retry = receipt.duplicate && durability == Durability::Memory;
        let durability = if is_retry {
            Durability::Quorum
        } else {
            durability
        };
        let reached = match durability {
            Durability::Quorum => entry.index <= status.commit,
            Durability::Memory => entry.index <= status.commit.max(self.received),
            Durability::Leader => entry.index <= status.commit.max(status.durable),
            Durability::None => true,
        };

        if reached {
            effects.push(acknowledge(request, entry, receipt, status));
            return;
        }

        match durability {
            Durability::Quorum | Durability::None => {
                self.quorum.park(request, entry, deadline, receipt)
            }
            Durability::Memory => self.memory.park(request, entry, deadline, receipt),
            Durability::Leader => self.leader.park(request, entry, deadline, receipt),
        }
    }

    /// Answers the produces that wait for `entry`, which is committed.
    pub fn acknowledge<P>(
        &mut self,
        entry: EntryId,
        status: &RaftStatus<'_>,
        effects: &mut Vec<Effect<P>>,
    ) {
        for parking in [&mut self.quorum, &mut self.memory, &mut self.leader] {
            while let Some(Parked {
                request,
                entry: awaited,
                value: what,
                ..
            }) = parking.take_through(entry.index)
            {
                effects.push(match awaited == entry {
                    true => acknowledge(request, entry, what, status),
                    // A different entry was committed at the awaited index.
                    false => refuse(
                        request,
                        ProduceError::LeadershipLost {
                            leader: status.leader(),
                        },
                    ),
                });
            }
        }
    }

    /// Acknowledges the produce requests that do not wait for a commit, once a majority has their batch in memory or
    /// the leader has fsynced it, as each one requested. Comparing indexes without terms is enough, because only a
    /// leader has such requests and its log is never truncated.
    #[inline]
    pub fn acknowledge_held<P>(&mut self, context: &mut Context<'_, '_, P>) {
        if !(self.memory.is_empty() && self.leader.is_empty()) {
            self.acknowledge_reached(context);
        }

        if self.memory.is_empty() {
            context.want_acks(AckWanted::Durable);
        }
    }

    /// Not inlined, because the caller runs after every event and rarely finds such a request.
    #[inline(never)]
    fn acknowledge_reached<P>(&mut self, context: &mut Context<'_, '_, P>) {
        let Ok((status, _, effects)) = context.read_access() else {
            return;
        };
        if !status.leads() {
            return;
        }

        for (parking, through) in [
            (&mut self.memory, self.received),
            (&mut self.leader, status.durable),
        ] {
            while let Some(parked) = parking.take_through(through) {
                effects.push(acknowledge(
                    parked.request,
                    parked.entry,
                    parked.value,
                    &status,
                ));
            }
        }
    }

    /// Fails all waiting produces with `why`, after this replica has lost the leadership, failed or been deleted.
    pub fn refuse_produces<P>(&mut self, why: &ProduceError, effects: &mut Vec<Effect<P>>) {
        self.refuse_produces_from(Index::ZERO, why, effects);
    }

    /// Fails the produce requests that wait for the log entry at index `from` or a later one.
    pub fn refuse_produces_from<P>(
        &mut self,
        from: Index,
        why: &ProduceError,
        effects: &mut Vec<Effect<P>>,
    ) {
        for parking in [&mut self.quorum, &mut self.memory, &mut self.leader] {
            for parked in parking.take_from(from) {
                effects.push(refuse(parked.request, why.clone()));
            }
        }

        for parked in self.copies.requests.take_from(from) {
            effects.push(copies::answer(parked.request, Err(why.clone())));
        }
        for parked in self.uploads.requests.take_from(from) {
            effects.push(tiers::answer(parked.request, Err(why.clone())));
        }
    }

    /// Fails the produces whose deadline has passed.
    pub fn time_out_produces<P>(&mut self, now: Monotonic, effects: &mut Vec<Effect<P>>) {
        for parking in [&mut self.quorum, &mut self.memory, &mut self.leader] {
            for request in parking.take_overdue(now) {
                effects.push(refuse(request, ProduceError::TimedOut));
            }
        }

        for request in self.copies.requests.take_overdue(now) {
            effects.push(copies::answer(request, Err(ProduceError::TimedOut)));
        }
        for request in self.uploads.requests.take_overdue(now) {
            effects.push(tiers::answer(request, Err(ProduceError::TimedOut)));
        }
    }
}

pub(super) const fn is_marker(batch: &BatchInfo) -> bool {
    matches!(batch.role, BatchRole::Marker(_))
}

/// Converts a failed proposal in `term` to a produce error.
pub(crate) fn not_proposed(error: ProposeError, term: Term) -> ProduceError {
    match error {
        ProposeError::NotLeader { leader } => ProduceError::NotLeader { leader, term },
        ProposeError::Transferring { to: _ }
        | ProposeError::Busy
        | ProposeError::ChangeUnderWay => ProduceError::Busy,
    }
}

/// Returns the effect that rejects a produce.
pub(crate) fn refuse<P>(request: RequestId, why: ProduceError) -> Effect<P> {
    Effect::Reply {
        request,
        reply: Reply::Produced(Err(why)),
    }
}

fn acknowledge<P>(
    request: RequestId,
    entry: EntryId,
    receipt: Receipt,
    status: &RaftStatus<'_>,
) -> Effect<P> {
    let durable_on = status.durable_on(entry.index);
    let produced = Produced {
        base_offset: receipt.base_offset,
        start_offset: receipt.start_offset,
        max_timestamp: receipt.max_timestamp,
        term: entry.term,
        durable_on,
        duplicate: receipt.duplicate,
    };

    Effect::Reply {
        request,
        reply: Reply::Produced(Ok(produced)),
    }
}
