//! Appends the leader's records, and handles the outcome of each append.

use super::calls::Calls;
use super::reads::LeaderReads;
use super::snapshots::{Part, Snapshots};
use super::writer::{Appended, Writer};
use super::{Action, Actions, LogReply, LogRequest, Runtime, RuntimeEvent};
use crate::machine::{Abort, Machine, Outputs};
use alloc::format;
use alloc::vec::Vec;
use raftline_proto::ids::{Offset, Term};
use raftline_proto::time::{Monotonic, Now};
use raftline_shard::types::ProduceError;

/// The part of a runtime that exists only while its state machine leads.
pub(super) struct Leadership<M: Machine> {
    pub term: Term,
    pub writer: Writer<M::Record>,
    pub reads: LeaderReads<M>,
    pub calls: Calls,
    snapshots: Snapshots<M::Cursor>,
}

impl<M: Machine> Runtime<M> {
    pub(super) fn lead(&mut self, now: Now, term: Term, actions: &mut Actions<M>) {
        let records = core::mem::take(&mut self.feed.records);
        let restored = self.feed.restored;
        let took = now.monotonic.since(self.elected_at);
        actions.push(Action::Report(RuntimeEvent::Leads {
            records,
            restored,
            took,
        }));

        let mut snapshots = Snapshots::new(self.config.snapshot_after);
        snapshots.set_baseline(restored, records);
        let rewrites = self.machine.take_rewrites();
        if !rewrites.is_empty() {
            actions.push(Action::Report(RuntimeEvent::Rewrites {
                batches: rewrites.len(),
            }));
        }

        let writer = Writer::new(self.config.append_timeout, rewrites);
        self.leadership = Some(Leadership {
            term,
            writer,
            reads: LeaderReads::<M>::default(),
            calls: Calls::default(),
            snapshots,
        });

        self.reads.note_contact();
        self.with_machine(now, actions, |machine, outputs| {
            machine.lead(now, term, outputs)
        });
    }

    /// Drops the planned changes, and follows the log from the last committed record.
    pub(super) fn step_down(&mut self, now: Now, abort: Abort, actions: &mut Actions<M>) {
        let Some(Leadership { writer, reads, .. }) = self.leadership.take() else {
            return;
        };

        self.with_machine(now, actions, |machine, outputs| {
            machine.resign(abort, outputs)
        });
        actions.extend(reads.into_ids().map(|request| Action::Respond {
            request,
            answer: M::loading_answer(),
        }));

        // The machine has forgotten which legacy records remain, so it must find them in the log again.
        if writer.has_rewrites() {
            self.clear(now, actions);
        }
        self.describe(actions);
    }

    /// Returns the time at which the append in flight times out.
    pub(super) fn append_deadline(&self) -> Option<Monotonic> {
        self.leadership.as_ref()?.writer.append_deadline()
    }

    /// Stops waiting for the append in flight, which may still commit.
    pub(super) fn give_up(&mut self, now: Now, actions: &mut Actions<M>) {
        if let Some(leadership) = &mut self.leadership {
            leadership.writer.give_up();
            self.roll_back(now, Abort::Unknown, NO_MAJORITY, actions);
            self.write_next(now, actions);
        }
    }

    /// Handles the result of the append in flight.
    pub(super) fn appended(
        &mut self,
        now: Now,
        reply: LogReply<'_>,
        actions: &mut Actions<M>,
        respond: &mut dyn FnMut(&mut Actions<M>),
    ) {
        let LogReply::Appended(outcome) = reply else {
            return self.step_down(now, Abort::Unknown, actions);
        };

        let (abort, why) = match outcome {
            Ok(base_offset) => return self.committed(now, base_offset, actions, respond),
            Err(ProduceError::DiskFull { free_bytes, reserve_bytes }) => (
                Abort::DiskFull,
                format!("the disk is full: {free_bytes} bytes are free, and {reserve_bytes} must stay free"),
            ),
            Err(ProduceError::Busy) => (
                Abort::Rejected,
                "too many writes are queued, or the leader is changing. This is normally brief. If it \
                 persists, run `raftline cluster health`"
                    .into(),
            ),
            Err(ProduceError::TooManyProducers) => (
                Abort::Rejected,
                "the partition has too many producers that wrote in the last 15 minutes".into(),
            ),
            Err(ProduceError::StaleMetadata) => (
                Abort::Rejected,
                "the broker has not received current metadata since its start. If this persists, run \
                 `raftline cluster health`"
                    .into(),
            ),
            Err(ProduceError::TooLarge { batch_bytes, bytes_max }) => (
                Abort::Rejected,
                format!(
                    "a batch of {batch_bytes} bytes exceeds the topic's limit of {bytes_max} bytes: raise \
                     the topic's max.message.bytes"
                ),
            ),
            Err(ProduceError::NotLeader { .. } | ProduceError::Stopping | ProduceError::ReadOnly) => {
                return self.step_down(now, Abort::Rejected, actions);
            }
            Err(
                ProduceError::UnknownGroup
                | ProduceError::LeadershipLost { .. }
                | ProduceError::TimedOut
                | ProduceError::OutOfOrderSequence { .. }
                | ProduceError::ProducerFenced { .. }
                | ProduceError::UnexpectedOffset { .. }
                | ProduceError::Unverified
                | ProduceError::TransactionState,
            ) => return self.step_down(now, Abort::Unknown, actions),
        };

        let Some(leadership) = &mut self.leadership else {
            return;
        };

        match leadership.writer.reject() {
            Some(Appended::Snapshot) => leadership.snapshots.refused(),
            Some(Appended::Records(_) | Appended::Rewritten) | None => {
                self.roll_back(now, abort, &why, actions)
            }
        }

        self.write_next(now, actions);
    }

    fn committed(
        &mut self,
        now: Now,
        base_offset: Offset,
        actions: &mut Actions<M>,
        respond: &mut dyn FnMut(&mut Actions<M>),
    ) {
        let Some(leadership) = &mut self.leadership else {
            return;
        };

        // Either the log holds a record that the machine has not seen, or the machine has rolled this batch back.
        let completed = (base_offset == self.feed.position)
            .then(|| leadership.writer.complete())
            .flatten();
        let Some((batch, count)) = completed else {
            return self.step_down(now, Abort::Unknown, actions);
        };

        self.feed.position = Offset(base_offset.0 + count);
        if leadership.writer.mark_writable() {
            actions.push(Action::Report(RuntimeEvent::WritesAgain));
        }

        let mut outputs = Outputs::<M>::new();
        match batch {
            Appended::Records(records) => {
                leadership.snapshots.count_records(records.len());
                for record in records.iter() {
                    if M::ANSWERS_EACH_RECORD && !outputs.is_empty() {
                        self.perform(now, core::mem::take(&mut outputs), actions);
                        respond(actions);
                    }

                    self.machine.apply(now, record, &mut outputs);
                }
                self.machine.state_changed(&mut outputs);
            }
            Appended::Rewritten => {}
            Appended::Snapshot => leadership.snapshots.written(),
        }

        self.perform(now, outputs, actions);
        self.serve_applied_reads(now, actions);
        self.write_next(now, actions);
    }

    /// Starts the next append, if the machine leads and no append is in flight.
    pub(super) fn write_next(&mut self, now: Now, actions: &mut Actions<M>) {
        while self
            .leadership
            .as_ref()
            .is_some_and(|leadership| leadership.writer.is_stuck())
        {
            self.roll_back(now, Abort::Rejected, NO_MAJORITY, actions);
        }

        let Some(Leadership {
            term,
            writer,
            snapshots,
            ..
        }) = &mut self.leadership
        else {
            return;
        };

        if writer.is_busy() {
            return;
        }

        let term = *term;
        if self.elected != Some(term) {
            return self.step_down(now, Abort::Rejected, actions);
        }

        let part = writer
            .may_snapshot()
            .then(|| snapshots.next(&self.machine, writer.has_queued()))
            .flatten();
        let (batch, count, request) = match part {
            Some(Part {
                number: part,
                is_last,
                state,
            }) => (
                Appended::Snapshot,
                0,
                LogRequest::WriteSnapshot {
                    term,
                    part,
                    is_last,
                    state,
                },
            ),
            None => {
                let Some((batch, records)) = writer.next(&self.machine) else {
                    return;
                };
                (
                    batch,
                    records.len() as u64,
                    LogRequest::Append { term, records },
                )
            }
        };
        let ticket = self.ask(request, actions);

        if let Some(leadership) = &mut self.leadership {
            leadership
                .writer
                .begin(ticket, (batch, count), now.monotonic);
        }
    }

    /// Reverts the state machine to its committed state after a failed append. Queued records are dropped too, because
    /// they depend on the failed batch.
    fn roll_back(&mut self, now: Now, abort: Abort, why: &str, actions: &mut Actions<M>) {
        if self
            .leadership
            .as_mut()
            .is_some_and(|leadership| leadership.writer.mark_unwritable())
        {
            actions.push(Action::Report(RuntimeEvent::CannotWrite {
                why: why.into(),
            }));
        }

        let mut outputs = Vec::new();
        self.machine.roll_back(now, abort, &mut outputs);
        self.perform(now, outputs, actions);
    }
}

const NO_MAJORITY: &str =
    "a majority of replicas did not acknowledge the write: check whether their disks are full";
