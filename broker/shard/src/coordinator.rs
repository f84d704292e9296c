//! The coordinator: group 0, whose entries are metadata records and whose state is the cluster's image.
//!
//! Every replica applies committed records to its image. The leader also keeps the image *as it will be*
//! once all that is proposed is committed, and plans against that: so two commands in flight cannot contradict each
//! other.

pub mod access;
pub mod apply;
pub mod balancing;
pub mod broker_configs;
pub mod brokers;
mod commands;
pub mod configs;
pub mod internal;
pub mod levels;
pub mod losses;
mod moves;
pub mod names;
pub mod placement;
pub mod plan;
pub mod recovery;
mod schemas;
pub mod situation;
pub mod snapshots;

use crate::group::context::Context;
use crate::group::parking::Parking;
use crate::group::tail::{Tail, TailBody, TailEntry};
use crate::image::MetadataImage;
use crate::types::{CoordinatorError, CoordinatorReply, Effect, Reply, RequestId, ShardAlarm};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{EntryId, Index, NodeId, Term};
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::time::Monotonic;
use raftline_raft::types::Round;
use snapshots::{Snapshots, fold};

/// Group 0's state beside its log and its Raft state.
#[derive(Debug, Default)]
pub(crate) struct Coordinator {
    /// All committed records, applied.
    pub image: Arc<MetadataImage>,
    /// The same with all that is appended. Invariant: `Some` exactly while this replica leads.
    planned: Option<MetadataImage>,
    snapshots: Snapshots,
    /// When each voter that is down is to be replaced, while this replica leads; `None` if that time has come.
    absent: BTreeMap<NodeId, Option<Monotonic>>,
    /// When to look for rebuilds that wait for a broker, and which were down at the last look; while this replica leads and some were.
    missed: Option<(Monotonic, BTreeSet<NodeId>)>,
    /// When to look how preferred leaders are spread, while this replica leads; `None` until the image changes.
    balance_due: Option<Monotonic>,
    /// The last entry of the image that has led to a look.
    balanced: Index,
    /// Commands that wait for their commit.
    pub parked: Parking<CoordinatorReply>,
    /// What is decided and changes nothing: answers that wait for a round which confirms this leader ([`at_round`]).
    pub unsure: Parking<Result<CoordinatorReply, CoordinatorError>>,
}

impl Coordinator {
    /// For a log that begins again: the image stays until the log has passed it.
    pub fn emptied(&self) -> Self {
        Self { image: Arc::clone(&self.image), ..Self::default() }
    }

    /// Applies a committed entry. Records that cannot apply are skipped, on every replica alike.
    pub fn committed<P>(&mut self, entry: &TailEntry, context: &mut Context<'_, '_, P>) {
        fold(Arc::make_mut(&mut self.image), &mut self.snapshots, entry, |reason| {
            context.alarm(ShardAlarm::RecordIgnored { entry: entry.id, reason });
        });
        if matches!(entry.body, TailBody::Snapshot(_)) {
            self.trim_log(context);
        }
    }

    /// This replica leads now: from here on it plans.
    pub fn begin_leading(&mut self, tail: &Tail) {
        let planned = self.with_pending(tail);
        // One that lacks a part cannot be elected: the others have all that is committed, and a log begins with a whole snapshot.
        self.planned = (planned.applied == tail.last_index()).then_some(planned);
    }

    /// The image as it will be if all of the log is committed.
    fn with_pending(&self, tail: &Tail) -> MetadataImage {
        let (mut planned, mut snapshots) = ((*self.image).clone(), self.snapshots.clone());
        for entry in tail.pending() {
            // What cannot apply will be ignored, with an alarm, once it is committed.
            fold(&mut planned, &mut snapshots, entry, |_| {});
        }
        planned
    }

    /// The image to plan against, while this replica leads.
    fn planned(&self) -> Option<&MetadataImage> {
        self.planned.as_ref()
    }

    /// `records` were proposed as one entry.
    fn proposed(&mut self, entry: EntryId, records: &[MetadataRecord]) {
        if let Some(planned) = &mut self.planned {
            (planned.applied, planned.term) = (entry.index, entry.term);
            for record in records {
                let applied = apply::apply(planned, record);
                debug_assert_eq!(applied, Ok(()), "what was planned applies");
            }
        }
    }

    /// This replica leads no more: what waits has an unknown outcome.
    pub fn stop_leading<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        self.planned = None;
        self.absent.clear();
        self.missed = None;
        (self.balance_due, self.balanced) = (None, Index::ZERO);
        self.refuse_from(Index::ZERO, &CoordinatorError::OutcomeUnknown, effects);
        for parked in self.unsure.take_from(Index::ZERO) {
            effects.push(answer(parked.request, Err(CoordinatorError::NotLeader { leader: None })));
        }
    }

    /// A majority followed this leader after round `through` had begun.
    pub fn confirmed<P>(&mut self, through: Round, effects: &mut Vec<Effect<P>>) {
        while let Some(parked) = self.unsure.take_through(at_round(through).index) {
            effects.push(answer(parked.request, parked.what));
        }
    }

    /// When somebody has waited too long.
    pub fn first_deadline(&self) -> Option<Monotonic> {
        self.parked
            .first_deadline()
            .into_iter()
            .chain(self.unsure.first_deadline())
            .chain(self.absent.values().flatten().copied())
            .chain(self.balance_due)
            .chain(self.missed.as_ref().map(|(due, _)| *due))
            .min()
    }

    /// Answers those whose entry is at `from` or later.
    pub fn refuse_from<P>(&mut self, from: Index, why: &CoordinatorError, effects: &mut Vec<Effect<P>>) {
        for parked in self.parked.take_from(from) {
            effects.push(answer(parked.request, Err(why.clone())));
        }
    }

    /// Answers those that waited for `entry`.
    pub fn acknowledge<P>(&mut self, entry: &TailEntry, effects: &mut Vec<Effect<P>>) {
        while let Some(parked) = self.parked.take_through(entry.id.index) {
            let outcome = match parked.entry == entry.id {
                true => Ok(parked.what),
                false => Err(CoordinatorError::OutcomeUnknown),
            };
            effects.push(answer(parked.request, outcome));
        }
    }

    /// Answers those that waited too long.
    pub fn time_out<P>(&mut self, now: Monotonic, effects: &mut Vec<Effect<P>>) {
        while let Some(parked) = self.parked.take_overdue(now) {
            effects.push(answer(parked.request, Err(CoordinatorError::OutcomeUnknown)));
        }
        // No majority says that this one leads.
        while let Some(parked) = self.unsure.take_overdue(now) {
            effects.push(answer(parked.request, Err(CoordinatorError::NotLeader { leader: None })));
        }
    }
}

/// Stands for a round where requests wait by entry. Rounds count up, too.
pub(crate) fn at_round(round: Round) -> EntryId {
    EntryId::new(Term::ZERO, Index(round.0))
}

/// The answer to a command.
pub(crate) fn answer<P>(
    request: RequestId,
    outcome: Result<CoordinatorReply, CoordinatorError>,
) -> Effect<P> {
    Effect::Reply { request, reply: Reply::Coordinated(outcome) }
}
