//! What groups are for. Each kind of group hears here what happens to its log and its leadership: a new kind is a new case in
//! each of these. Besides, it is made in `shard/reconcile.rs`, and what only it can be asked is an event in
//! `shard/events.rs`, which reaches it through `Replica::ask_partition` or its like.

use crate::coordinator::Coordinator;
use crate::coordinator::configs::Settings;
use crate::group::context::Context;
use crate::group::tail::{Tail, TailEntry};
use crate::group::{Group, WriteAdmission};
use crate::partition::Partition;
use crate::partition::retention::Look;
use crate::types::{ProduceRequest, ReplicaDescription};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::entry::{EntryBody, ProducerBatch};
use raftline_proto::ids::{Index, NodeId, PartitionIndex, TopicId};
use raftline_proto::time::Monotonic;
use raftline_raft::types::{LogStart, Round};

/// What a group is for.
#[derive(Debug)]
pub(crate) enum Kind {
    /// The cluster's metadata: group 0.
    Coordinator(Box<Coordinator>),
    /// A topic partition.
    Partition(Box<Partition>),
}

impl Kind {
    pub fn partition_mut(&mut self) -> Option<&mut Partition> {
        match self {
            Self::Partition(partition) => Some(partition),
            Self::Coordinator(_) => None,
        }
    }

    pub fn coordinator(&self) -> Option<&Coordinator> {
        match self {
            Self::Coordinator(coordinator) => Some(coordinator),
            Self::Partition(_) => None,
        }
    }

    pub fn coordinator_mut(&mut self) -> Option<&mut Coordinator> {
        match self {
            Self::Coordinator(coordinator) => Some(coordinator),
            Self::Partition(_) => None,
        }
    }

    /// Whether such an entry belongs into the group's log.
    pub fn accepts(&self, body: &EntryBody) -> bool {
        match (body, self) {
            (EntryBody::NoOp | EntryBody::Membership(_) | EntryBody::Gap { .. }, _)
            | (EntryBody::Data(_) | EntryBody::Command(_), Self::Partition(_))
            | (EntryBody::Metadata(_) | EntryBody::Snapshot(_), Self::Coordinator(_)) => true,
            (EntryBody::Data(_) | EntryBody::Command(_), Self::Coordinator(_))
            | (EntryBody::Metadata(_) | EntryBody::Snapshot(_), Self::Partition(_)) => false,
        }
    }

    /// The log is open: the group takes part.
    pub fn opened<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.trim_applied(context),
            Self::Coordinator(coordinator) => coordinator.trim_log(context),
        }
    }

    /// An entry was appended to the log, here or by the leader.
    pub fn appended(&mut self, entry: &TailEntry) {
        match self {
            Self::Partition(partition) => partition.appended(entry),
            // The leader's planned image has it since it was proposed.
            Self::Coordinator(_) => {}
        }
    }

    /// An entry was cut off the log again.
    pub fn dropped(&mut self, entry: &TailEntry) {
        match self {
            Self::Partition(partition) => partition.dropped(entry),
            // The leader's planned image is made anew when it leads again.
            Self::Coordinator(_) => {}
        }
    }

    /// The leader's disk refused the entries at `lost` and later: who waits for them is told.
    pub fn refused_by_disk<P>(&mut self, lost: Index, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.refused_by_disk(lost, context),
            Self::Coordinator(coordinator) => {
                coordinator.refuse_from(lost, &crate::types::CoordinatorError::Busy, context.effects());
            }
        }
    }

    /// An entry was committed. Each exactly once, in log order; while the log is opened, too.
    pub fn committed<P>(&mut self, entry: &TailEntry, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.committed(entry, context),
            Self::Coordinator(coordinator) => {
                coordinator.committed(entry, context);
                coordinator.acknowledge(entry, context.effects());
            }
        }
    }

    /// The commit index moved, and all through it was told to [`Kind::committed`].
    pub fn commit_moved<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.commit_moved(context),
            Self::Coordinator(_) => {}
        }
    }

    /// A majority holds entries through here in memory. On leaders only.
    pub fn received(&mut self, through: Index) {
        match self {
            Self::Partition(partition) => partition.received = through,
            // Whatever it does waits for the commit.
            Self::Coordinator(_) => {}
        }
    }

    /// A majority followed this leader after round `through` had begun.
    pub fn confirmed<P>(&mut self, through: Round, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.confirmed(through, context),
            Self::Coordinator(coordinator) => coordinator.confirmed(through, context.effects()),
        }
    }

    /// Whatever the engine said to an event is carried out: the disk or the followers may have more than before.
    pub fn settled<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.acknowledge_held(context),
            Self::Coordinator(_) => {}
        }
    }

    /// This replica leads now.
    pub fn leads(&mut self, tail: &Tail) {
        match self {
            Self::Partition(partition) => partition.leads(),
            Self::Coordinator(coordinator) => coordinator.begin_leading(tail),
        }
    }

    /// It has said so to the others, and may propose.
    pub fn elected<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(_) => {}
            Self::Coordinator(coordinator) => coordinator.propose_first_records(context),
        }
    }

    /// This replica leads no more: who waits for it as the leader is told, and by whom it is led, if that is known.
    pub fn follows<P>(&mut self, leader: Option<NodeId>, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.follows(leader, context),
            Self::Coordinator(coordinator) => coordinator.stop_leading(context.effects()),
        }
    }

    /// The log was thrown away and begins anew; `applied` is the last entry that was applied here, of the old one.
    pub fn reset(&mut self, start: LogStart, applied: Index) {
        match self {
            Self::Partition(partition) => partition.reset(start, applied),
            // It begins with a snapshot. Until that is whole, the image stays as it is.
            Self::Coordinator(_) => {}
        }
    }

    /// The log has let go of its beginning.
    pub fn trimmed<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            // More may have been deleted while the disk was busy with this: a log lets go of one beginning at a time.
            Self::Partition(partition) => partition.trim_applied(context),
            Self::Coordinator(coordinator) => coordinator.trim_log(context),
        }
    }

    /// The group is closed or deleted: everybody who waits hears it.
    pub fn refuse_all<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.refuse_all(context.effects()),
            Self::Coordinator(coordinator) => coordinator.stop_leading(context.effects()),
        }
    }

    /// Answers requests whose time is over.
    pub fn tick<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.time_out(context),
            Self::Coordinator(coordinator) => {
                coordinator.time_out(context.now().monotonic, context.effects());
            }
        }
    }

    /// A batch of events is over.
    pub fn end_turn<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.compact_if_ready(context),
            Self::Coordinator(coordinator) => {
                coordinator.propose_first_records(context);
                coordinator.fill_quorum(context);
                coordinator.unblock_rebuilds(context);
                coordinator.balance(context);
                coordinator.snapshot_if_due(context);
            }
        }
    }

    /// When [`Kind::tick`] or [`Kind::end_turn`] has something to do.
    pub fn deadline(&self, group: &Group) -> Option<Monotonic> {
        match self {
            Self::Partition(partition) => partition.deadline(group),
            Self::Coordinator(coordinator) => coordinator.first_deadline(),
        }
    }

    /// When [`Kind::look`] has something to do; `None` while nothing can come of it.
    pub fn slow_due(&self, group: &Group) -> Option<Monotonic> {
        match self {
            Self::Partition(partition) => partition.slow_due(group),
            Self::Coordinator(_) => None,
        }
    }

    /// Looks whether something of the log may go: the shard's slow timer.
    pub fn look<P>(&mut self, look: Look, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.look(look, context),
            Self::Coordinator(_) => {}
        }
    }

    /// Whether the leader's next look at its followers can wait until it is due: for each turn of a busy group.
    pub fn is_in_sync_known(&self, group: &Group, is_due_later: bool) -> bool {
        match self {
            Self::Partition(partition) => partition.is_in_sync_known(group, is_due_later),
            Self::Coordinator(_) => true,
        }
    }

    /// Whether the replica on that node was in sync when the leader looked last. False on every other replica.
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        match self {
            Self::Partition(partition) => partition.in_sync.has(node),
            Self::Coordinator(_) => false,
        }
    }

    /// The leader looks which of its followers are in sync. Returns whether it has to look again soon.
    pub fn look_in_sync<P>(&mut self, context: &mut Context<'_, '_, P>) -> bool {
        match self {
            Self::Partition(partition) => partition.look_in_sync(context),
            Self::Coordinator(_) => false,
        }
    }

    /// The topic's configs are these now. Says whether the shard's slow timer is wanted.
    pub fn configure(&mut self, settings: Settings) -> bool {
        match self {
            Self::Partition(partition) => partition.configure(settings),
            Self::Coordinator(_) => false,
        }
    }

    /// The metadata as this group has it: the coordinator's alone has any.
    pub fn image(&self) -> Option<&Arc<crate::image::MetadataImage>> {
        self.coordinator().map(|coordinator| &coordinator.image)
    }

    /// The process is to stop: readers are answered with what there is.
    pub fn answer_readers<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.answer_fetches(context),
            Self::Coordinator(_) => {}
        }
    }

    /// Whether somebody waits for a change of the log.
    pub fn has_writers(&self) -> bool {
        match self {
            Self::Partition(partition) => partition.parked_writes() > 0,
            Self::Coordinator(coordinator) => !coordinator.parked.is_empty(),
        }
    }

    /// Whether a batch that comes now would be refused, apart from who leads: only partitions take any.
    pub fn would_refuse(&self, request: &ProduceRequest, admission: WriteAdmission) -> bool {
        match self {
            Self::Partition(partition) => partition.would_refuse(request, admission),
            Self::Coordinator(_) => true,
        }
    }

    /// What is known of idempotent producers: of each, the stamp that its next batch is to have.
    pub fn producers(&self) -> Vec<ProducerBatch> {
        match self {
            Self::Partition(partition) => partition.producers.next_stamps(),
            Self::Coordinator(_) => Vec::new(),
        }
    }

    /// The group as operators see it.
    pub fn describe(&self, group: &Group) -> ReplicaDescription {
        let mut description = group.describe(self.partition());
        if let Self::Partition(partition) = self {
            for follower in &mut description.followers {
                follower.bytes_per_second = partition.catch_up.bytes_per_second(follower.node);
            }
        }
        description
    }

    /// Which partition this is, if it is one.
    pub fn partition(&self) -> Option<(TopicId, PartitionIndex)> {
        match self {
            Self::Partition(partition) => Some((partition.topic, partition.index)),
            Self::Coordinator(_) => None,
        }
    }

    /// Places that waiting requests take in all collections: what would grow if something were forgotten.
    pub fn places(&self) -> usize {
        match self {
            Self::Partition(partition) => partition.places(),
            Self::Coordinator(coordinator) => coordinator.parked.places() + coordinator.unsure.places(),
        }
    }
}
