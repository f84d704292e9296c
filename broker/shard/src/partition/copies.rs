//! The append path of a link (docs/internals/links.md), and the link's state in the log.

use super::Partition;
use super::produce::{is_marker, not_proposed};
use super::producers::SnapshotPosition;
use crate::group::context::Context;
use crate::group::parked_requests::Parking;
use crate::group::tail::Tail;
use crate::limits::{PARKED_COPIES_MAX, PENDING_ENTRIES_MAX};
use crate::types::{
    CopyPosition, CopyRequest, CopyStep, DiskSpace, Effect, ProduceError, Reply, RequestId,
};
use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::command::{Command, TrimReason};
use raftline_proto::entry::{BatchInfo, EntryBody};
use raftline_proto::ids::Index;
use raftline_proto::limits::GAP_OFFSETS_MAX;
use raftline_proto::link_state::{CopyStage, LinkState};
use raftline_proto::links::CopyPhase;
use raftline_proto::transactions::Producer;
use raftline_raft::types::ProposeError;

/// The link states in a partition's log, and the link's waiting requests. It allocates nothing without a link.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    states: Option<Box<States>>,
    pub requests: Parking<()>,
}

#[derive(Debug, Default)]
struct States {
    committed: Option<LoggedState>,
    /// The uncommitted states, oldest first.
    pending: VecDeque<LoggedState>,
}

/// A link state, and its position in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoggedState {
    pub place: SnapshotPosition,
    pub state: LinkState,
}

impl Copies {
    /// Returns the last state in the log, committed or not.
    pub fn last(&self) -> Option<&LoggedState> {
        let states = self.states.as_ref()?;
        states.pending.back().or(states.committed.as_ref())
    }

    pub fn last_committed(&self) -> Option<&LoggedState> {
        self.states.as_ref()?.committed.as_ref()
    }

    pub fn appended(&mut self, place: SnapshotPosition, state: LinkState) {
        let states = self.states.get_or_insert_default();
        states.pending.push_back(LoggedState { place, state });
    }

    pub fn committed(&mut self, place: SnapshotPosition, state: LinkState) {
        let states = self.states.get_or_insert_default();
        while states
            .pending
            .front()
            .is_some_and(|logged| logged.place.index <= place.index)
        {
            states.pending.pop_front();
        }

        states.committed = Some(LoggedState { place, state });
    }

    /// Forgets the states at `index` and later, which were truncated from the log.
    pub fn dropped(&mut self, index: Index) {
        if let Some(states) = &mut self.states {
            let kept = states
                .pending
                .partition_point(|logged| logged.place.index < index);
            states.pending.truncate(kept);
        }
    }

    /// Forgets all states, because the log was discarded.
    pub fn reset(&mut self) {
        self.states = None;
    }
}

impl Partition {
    /// Handles a link's request.
    pub fn copy<P>(&mut self, copy: CopyRequest<P>, context: &mut Context<'_, '_, P>) {
        let CopyRequest {
            request, deadline, ..
        } = copy;
        if let Err(why) = self.append_steps(copy, context) {
            context.effect(answer(request, Err(why)));
            return;
        }

        let last = context.tail().pending().next_back().map(|entry| entry.id);
        match last {
            Some(entry) => self.copies.requests.park(request, entry, deadline, ()),
            None => {
                let position = self.copy_position(context.tail());
                context.effect(answer(request, Ok(position)));
            }
        }
    }

    /// Answers the link's requests that waited for the entries through `index`, which are applied.
    pub fn acknowledge_copies<P>(
        &mut self,
        index: Index,
        tail: &Tail,
        effects: &mut Vec<Effect<P>>,
    ) {
        while let Some(parked) = self.copies.requests.take_through(index) {
            effects.push(answer(parked.request, Ok(self.copy_position(tail))));
        }
    }

    /// Returns whether a batch of this cluster must be rejected. A read-only topic still accepts markers, so that its
    /// open transactions can end.
    pub fn is_read_only_for(&self, batch: &BatchInfo) -> bool {
        self.link_generation().is_some() || self.settings.is_read_only && !is_marker(batch)
    }

    /// Returns the generation of the link that may write to the partition. Nothing else may write meanwhile.
    fn link_generation(&self) -> Option<u32> {
        let (generation, phase) = self.settings.link?;

        // A restore or an unsafe recovery can lose the entries that closed the copy. The link then closes it again.
        let is_unclosed = self.copies.last().is_some_and(|logged| {
            logged.state.generation == generation
                && !matches!(logged.state.stage, CopyStage::Closed(_))
        });

        (is_unclosed || !matches!(phase, CopyPhase::Ended(_))).then_some(generation)
    }

    fn append_steps<P>(
        &mut self,
        copy: CopyRequest<P>,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProduceError> {
        let term = context.term();
        if !context.leads() || term != copy.in_term {
            return Err(ProduceError::NotLeader {
                leader: context.leader(),
                term,
            });
        }
        if context.is_recovering() || self.copies.requests.len() >= PARKED_COPIES_MAX {
            return Err(ProduceError::Busy);
        }

        let is_expected = copy.expected_end == context.tail().end_offset()
            && copy.expected_state == self.copies.last().map(|logged| logged.state);
        if copy.steps.is_empty() || !is_expected {
            return Ok(());
        }

        self.admit_steps(&copy, context)?;

        let last_before = context.tail().last_index();
        for step in copy.steps {
            match self.append_step(step, context) {
                Ok(()) => {}
                Err(_) if context.tail().last_index() > last_before => break,
                Err(error) => return Err(not_proposed(error, term)),
            }
        }

        Ok(())
    }

    fn admit_steps<P>(
        &self,
        copy: &CopyRequest<P>,
        context: &Context<'_, '_, P>,
    ) -> Result<(), ProduceError> {
        let admission = context.admission();
        if admission.draining {
            return Err(ProduceError::Stopping);
        }
        if admission.has_stale_metadata {
            return Err(ProduceError::StaleMetadata);
        }
        if self.link_generation() != Some(copy.generation) {
            return Err(ProduceError::Busy);
        }

        // A failover must work on a disk that is too full for records.
        let is_closing = matches!(
            copy.steps.last(),
            Some(CopyStep::State(LinkState {
                stage: CopyStage::Closed(_),
                ..
            }))
        );
        let disk = if is_closing {
            admission.disk.for_group_coordinators()
        } else {
            admission.disk
        };

        match disk {
            DiskSpace::Enough => Ok(()),
            DiskSpace::Low {
                free_bytes,
                reserve_bytes,
            } => Err(ProduceError::DiskFull {
                free_bytes,
                reserve_bytes,
            }),
        }
    }

    fn append_step<P>(
        &mut self,
        step: CopyStep<P>,
        context: &mut Context<'_, '_, P>,
    ) -> Result<(), ProposeError> {
        let command = match step {
            CopyStep::Batch(info, payload) => {
                return propose(EntryBody::Data(info), Some(payload), context);
            }
            CopyStep::GapUpTo(end) => {
                while context.tail().end_offset() < end {
                    let missing = end.0 - context.tail().end_offset().0;
                    let offsets = u32::try_from(missing)
                        .unwrap_or(u32::MAX)
                        .min(GAP_OFFSETS_MAX);
                    propose(EntryBody::Gap { offsets }, None, context)?;
                }
                return Ok(());
            }
            CopyStep::State(state) => Command::LinkState(Arc::new(state)),
            CopyStep::TrimTo(offset) => {
                self.producer_snapshot_above_offset(offset, context)?;
                Command::TrimTo {
                    offset,
                    reason: TrimReason::Asked,
                }
            }
            CopyStep::ForgetProducers => Command::Producers {
                producers: Arc::default(),
            },
        };

        propose(EntryBody::Command(command), None, context)
    }

    fn copy_position(&self, tail: &Tail) -> Box<CopyPosition> {
        let open = self
            .producers
            .committed_states()
            .iter()
            .filter(|state| state.open().is_some())
            .map(|state| Producer {
                id: state.id,
                epoch: state.epoch,
            });

        Box::new(CopyPosition {
            start_offset: tail.start_offset(),
            end_offset: tail.high_watermark(),
            last_stable_offset: self.last_stable_offset(tail),
            state: self.copies.last_committed().map(|logged| logged.state),
            open: open.collect(),
        })
    }
}

/// Returns the effect that replies to a link's request.
pub(crate) fn answer<P>(
    request: RequestId,
    outcome: Result<Box<CopyPosition>, ProduceError>,
) -> Effect<P> {
    Effect::Reply {
        request,
        reply: Reply::Copied(outcome),
    }
}

fn propose<P>(
    body: EntryBody,
    payload: Option<P>,
    context: &mut Context<'_, '_, P>,
) -> Result<(), ProposeError> {
    if context.tail().pending().len() >= PENDING_ENTRIES_MAX {
        return Err(ProposeError::Busy);
    }

    context.propose(body, payload).map(drop)
}
