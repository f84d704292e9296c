//! The controller and the metadata group: group 0, whose entries are metadata records and whose state is the metadata
//! image.
//!
//! Every replica applies committed records to its image. The leader, called the controller, also keeps a *planned*
//! image that includes all proposed records. It plans commands against that image, so two commands in flight cannot
//! contradict each other.

pub mod access;
pub mod apply;
mod backups;
pub mod balancer;
pub mod broker_configs;
pub mod brokers;
mod commands;
pub mod default_replication;
pub mod feature_levels;
pub mod group_configs;
pub mod internal_topics;
pub mod leader_balance;
pub mod links;
pub mod placement;
pub mod plan;
mod reassignment;
pub mod rebuilds;
pub mod recovery;
mod schemas;
pub mod situation;
pub mod snapshots;
mod splits;
pub mod topic_changes;
mod topic_defaults;
pub mod topic_names;

use crate::group::context::Context;
use crate::group::parked_requests::Parking;
use crate::group::tail::{Tail, TailBody, TailEntry};
use crate::image::MetadataImage;
use crate::types::{ControllerError, ControllerReply, Effect, Reply, RequestId, ShardAlarm};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::ids::{EntryId, Index, NodeId, Term};
use raftline_proto::metadata::MetadataRecord;
use raftline_proto::time::Monotonic;
use raftline_raft::types::Round;
use snapshots::{Snapshots, apply_entry};
use topic_changes::WaitingCommand;

/// The metadata group's state, apart from its log and its Raft state.
#[derive(Debug, Default)]
pub(crate) struct Controller {
    /// The cluster metadata that results from applying all committed records.
    pub image: Arc<MetadataImage>,
    /// The cluster metadata with uncommitted records applied too. Invariant: `Some` exactly while this replica leads.
    planned: Option<MetadataImage>,
    snapshots: Snapshots,
    /// The voters of the metadata group that are down. Used only by the leader.
    down_voters: BTreeMap<NodeId, DownVoter>,
    /// When the controller next checks for replicas that cannot be rebuilt because a broker is down, with the brokers
    /// that were down at the previous check. Set only on the controller, and only if some brokers were down.
    rebuild_check: Option<(Monotonic, BTreeSet<NodeId>)>,
    /// When the controller next checks that preferred leaders are spread evenly. `None` until the metadata changes.
    balance_due: Option<Monotonic>,
    /// The index of the last metadata change after which the controller scheduled a check that preferred leaders are
    /// spread evenly.
    balanced: Index,
    /// Whether a topic may have fewer replicas than its default replication factor now asks for.
    may_lack_replicas: bool,
    /// The index of the metadata that was last searched for such topics without a result.
    replicas_checked: Index,
    /// Commands that wait until a topic's change is in force.
    pub waiting: Vec<WaitingCommand>,
    /// Commands that wait for their entry to commit.
    pub parked: Parking<ControllerReply>,
    /// Replies to commands that change no metadata. They wait until a majority confirms that this replica still leads;
    /// see [`at_round`].
    pub unconfirmed: Parking<Result<ControllerReply, ControllerError>>,
}

#[derive(Clone, Copy, Debug)]
struct DownVoter {
    since: Monotonic,
    /// When to replace the voter, or `None` if its replacement is already due.
    due: Option<Monotonic>,
}

impl Controller {
    /// Returns the controller state to use after the metadata log is discarded. It keeps the current cluster metadata
    /// until the new log provides newer metadata.
    pub fn for_empty_log(&self) -> Self {
        Self {
            image: Arc::clone(&self.image),
            ..Self::default()
        }
    }

    /// Applies a committed entry to the cluster metadata. Invalid records are skipped, in the same way on every
    /// replica.
    pub fn committed<P>(&mut self, entry: &TailEntry, context: &mut Context<'_, '_, P>) {
        apply_entry(
            Arc::make_mut(&mut self.image),
            &mut self.snapshots,
            entry,
            |reason| {
                context.alarm(ShardAlarm::RecordIgnored {
                    entry: entry.id,
                    reason,
                });
            },
        );

        if matches!(entry.body, TailBody::Snapshot(_)) {
            self.trim_log(context);
        }
    }

    /// Builds the metadata image that includes uncommitted records, when this replica becomes the leader.
    pub fn begin_leading(&mut self, tail: &Tail) {
        let planned = self.with_pending(tail);
        // An elected replica always has a complete image: it holds every committed entry, and a trimmed log starts with
        // a complete snapshot.
        self.planned = (planned.applied == tail.last_index()).then_some(planned);
        self.may_lack_replicas = true;
        self.replicas_checked = Index::ZERO;
    }

    /// Returns the cluster metadata as it would be if every entry in the log committed.
    fn with_pending(&self, tail: &Tail) -> MetadataImage {
        let mut planned = (*self.image).clone();
        let mut snapshots = self.snapshots.clone();
        for entry in tail.pending() {
            // An invalid record raises its alarm only when it commits.
            apply_entry(&mut planned, &mut snapshots, entry, |_| {});
        }
        planned
    }

    /// Returns the metadata image including uncommitted records, or `None` unless this replica leads.
    fn planned(&self) -> Option<&MetadataImage> {
        self.planned.as_ref()
    }

    /// Applies `records`, which were proposed as one entry, to the metadata image that includes uncommitted records.
    fn proposed(&mut self, entry: EntryId, records: &[MetadataRecord]) {
        if let Some(planned) = &mut self.planned {
            planned.applied = entry.index;
            planned.term = entry.term;
            for record in records {
                let applied = apply::apply(planned, record);
                debug_assert_eq!(applied, Ok(()), "a planned record must apply");
                self.may_lack_replicas |= default_replication::is_affected_by(record);
            }
        }
    }

    /// Clears the controller's state when this replica stops leading the metadata group, and fails all waiting
    /// commands. Commands that were already proposed may still commit.
    pub fn stop_leading<P>(&mut self, effects: &mut Vec<Effect<P>>) {
        self.planned = None;
        self.down_voters.clear();
        self.rebuild_check = None;
        self.balance_due = None;
        self.balanced = Index::ZERO;
        self.refuse_from(Index::ZERO, &ControllerError::OutcomeUnknown, effects);

        for parked in self.unconfirmed.take_from(Index::ZERO) {
            effects.push(answer(
                parked.request,
                Err(ControllerError::NotLeader { leader: None }),
            ));
        }
    }

    /// Sends the replies that waited for a majority to confirm that this replica is still the controller. Requests for
    /// such a confirmation are numbered, and those up to `through` have succeeded.
    pub fn confirmed<P>(&mut self, through: Round, effects: &mut Vec<Effect<P>>) {
        while let Some(parked) = self.unconfirmed.take_through(at_round(through).index) {
            effects.push(answer(parked.request, parked.value));
        }
    }

    /// Returns the earliest deadline of the waiting commands and the controller's periodic checks.
    pub fn first_deadline(&self) -> Option<Monotonic> {
        self.parked
            .first_deadline()
            .into_iter()
            .chain(self.unconfirmed.first_deadline())
            .chain(self.down_voters.values().filter_map(|voter| voter.due))
            .chain(self.balance_due)
            .chain(self.waiting_deadline())
            .chain(self.rebuild_check.as_ref().map(|(due, _)| *due))
            .min()
    }

    /// Fails the controller commands that wait for the log entry at index `from` or a later one to commit.
    pub fn refuse_from<P>(
        &mut self,
        from: Index,
        why: &ControllerError,
        effects: &mut Vec<Effect<P>>,
    ) {
        for parked in self.parked.take_from(from) {
            effects.push(answer(parked.request, Err(why.clone())));
        }
        self.refuse_waiting_from(from, effects);
    }

    /// Replies to the commands that waited for `entry`.
    pub fn acknowledge<P>(&mut self, entry: &TailEntry, effects: &mut Vec<Effect<P>>) {
        while let Some(parked) = self.parked.take_through(entry.id.index) {
            let outcome = match parked.entry == entry.id {
                true => Ok(parked.value),
                false => Err(ControllerError::OutcomeUnknown),
            };
            effects.push(answer(parked.request, outcome));
        }
    }

    /// Fails the commands whose deadline has passed.
    pub fn time_out<P>(&mut self, now: Monotonic, effects: &mut Vec<Effect<P>>) {
        for request in self.parked.take_overdue(now) {
            effects.push(answer(request, Err(ControllerError::OutcomeUnknown)));
        }
        // No majority confirmed this replica's leadership in time.
        for request in self.unconfirmed.take_overdue(now) {
            effects.push(answer(
                request,
                Err(ControllerError::NotLeader { leader: None }),
            ));
        }
    }
}

/// Converts the number of a leadership check (Raft's ReadIndex round) to an entry id. Requests can then wait for the
/// check in the same queue type that is used to wait for entries, since both numbers only increase.
pub(crate) fn at_round(round: Round) -> EntryId {
    EntryId::new(Term::ZERO, Index(round.0))
}

/// Returns the effect that replies to a command.
pub(crate) fn answer<P>(
    request: RequestId,
    outcome: Result<ControllerReply, ControllerError>,
) -> Effect<P> {
    Effect::Reply {
        request,
        reply: Reply::Controller(outcome),
    }
}
