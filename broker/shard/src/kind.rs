//! Dispatches log and leadership events to a group's kind: a partition, or the metadata group. A new kind needs a case
//! in each method here, and is created in `shard/reconcile.rs`. Requests for one kind only are events in
//! `shard/events.rs`, and reach it through methods such as `Replica::ask_partition`.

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

/// A group's purpose, and the state that belongs to that purpose.
#[derive(Debug)]
pub(crate) enum Kind {
    /// The metadata group, which is group 0.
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
            Self::Coordinator(controller) => Some(controller),
            Self::Partition(_) => None,
        }
    }

    pub fn coordinator_mut(&mut self) -> Option<&mut Coordinator> {
        match self {
            Self::Coordinator(controller) => Some(controller),
            Self::Partition(_) => None,
        }
    }

    /// Returns whether this type of entry is valid in the group's log.
    pub fn accepts(&self, body: &EntryBody) -> bool {
        match (body, self) {
            (EntryBody::NoOp | EntryBody::Membership(_) | EntryBody::Gap { .. }, _)
            | (EntryBody::Data(_) | EntryBody::Command(_), Self::Partition(_))
            | (EntryBody::Metadata(_) | EntryBody::Snapshot(_), Self::Coordinator(_)) => true,
            (EntryBody::Data(_) | EntryBody::Command(_), Self::Coordinator(_))
            | (EntryBody::Metadata(_) | EntryBody::Snapshot(_), Self::Partition(_)) => false,
        }
    }

    /// Resumes any pending trim once the log is open.
    pub fn opened<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.trim_applied(context),
            Self::Coordinator(controller) => controller.trim_log(context),
        }
    }

    /// Handles an entry that was appended, by this replica or by the leader.
    pub fn appended(&mut self, entry: &TailEntry) {
        match self {
            Self::Partition(partition) => partition.appended(entry),
            // The leader applied the entry to its planned image when it proposed it.
            Self::Coordinator(_) => {}
        }
    }

    /// Handles an entry that was truncated from the log.
    pub fn dropped(&mut self, entry: &TailEntry) {
        match self {
            Self::Partition(partition) => partition.dropped(entry),
            // The planned image is rebuilt when this replica next becomes the leader.
            Self::Coordinator(_) => {}
        }
    }

    /// Fails the requests that wait for entries at `lost` or later, which the leader's disk rejected.
    pub fn refused_by_disk<P>(&mut self, lost: Index, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.refused_by_disk(lost, context),
            Self::Coordinator(controller) => {
                controller.refuse_from(lost, &crate::types::CoordinatorError::Busy, context.effects());
            }
        }
    }

    /// Applies a committed entry. Called exactly once per entry, in log order, including during the replay.
    pub fn committed<P>(&mut self, entry: &TailEntry, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.committed(entry, context),
            Self::Coordinator(controller) => {
                controller.committed(entry, context);
                controller.acknowledge(entry, context.effects());
            }
        }
    }

    /// Handles an advance of the commit index, after its entries were passed to [`Kind::committed`].
    pub fn commit_moved<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.commit_moved(context),
            Self::Coordinator(_) => {}
        }
    }

    /// Records that a majority holds the entries through this index in memory. Called only on leaders.
    pub fn received(&mut self, through: Index) {
        match self {
            Self::Partition(partition) => partition.received = through,
            // The controller always waits for the commit.
            Self::Coordinator(_) => {}
        }
    }

    /// Answers the requests that waited for a majority to confirm this leader in round `through`.
    pub fn confirmed<P>(&mut self, through: Round, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.confirmed(through, context),
            Self::Coordinator(controller) => controller.confirmed(through, context.effects()),
        }
    }

    /// Runs after an event's Raft outputs are processed, when the disk or the followers may hold more entries.
    pub fn settled<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.acknowledge_held(context),
            Self::Coordinator(_) => {}
        }
    }

    /// Initialises the leader's state when this replica becomes the leader.
    pub fn leads(&mut self, tail: &Tail) {
        match self {
            Self::Partition(partition) => partition.leads(),
            Self::Coordinator(controller) => controller.begin_leading(tail),
        }
    }

    /// Makes a new leader's first proposals, after the outputs of its election are processed.
    pub fn elected<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(_) => {}
            Self::Coordinator(controller) => controller.propose_first_records(context),
        }
    }

    /// Fails the requests that need a leader, when this replica steps down. The errors name the new `leader`, if known.
    pub fn follows<P>(&mut self, leader: Option<NodeId>, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.follows(leader, context),
            Self::Coordinator(controller) => controller.stop_leading(context.effects()),
        }
    }

    /// Handles a log that was discarded and restarts at `start`. `applied` is the last entry applied from the old log.
    pub fn reset(&mut self, start: LogStart, applied: Index) {
        match self {
            Self::Partition(partition) => partition.reset(start, applied),
            // The new log starts with a snapshot. The image stays unchanged until that snapshot is complete.
            Self::Coordinator(_) => {}
        }
    }

    /// Handles a completed trim of the log's start.
    pub fn trimmed<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            // A log performs one trim at a time, and more records may have been deleted during this one.
            Self::Partition(partition) => partition.trim_applied(context),
            Self::Coordinator(controller) => controller.trim_log(context),
        }
    }

    /// Fails all waiting requests, because the group is being closed or deleted.
    pub fn refuse_all<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.refuse_all(context.effects()),
            Self::Coordinator(controller) => controller.stop_leading(context.effects()),
        }
    }

    /// Answers the requests whose deadline has passed.
    pub fn tick<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.time_out(context),
            Self::Coordinator(controller) => {
                controller.time_out(context.now().monotonic, context.effects());
            }
        }
    }

    /// Runs the kind's background tasks at the end of a turn.
    pub fn end_turn<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.compact_if_ready(context),
            Self::Coordinator(controller) => {
                controller.propose_first_records(context);
                controller.fill_quorum(context);
                controller.unblock_rebuilds(context);
                controller.balance(context);
                controller.snapshot_if_due(context);
            }
        }
    }

    /// Returns when [`Kind::tick`] or [`Kind::end_turn`] next has work to do.
    pub fn deadline(&self, group: &Group) -> Option<Monotonic> {
        match self {
            Self::Partition(partition) => partition.deadline(group),
            Self::Coordinator(controller) => controller.first_deadline(),
        }
    }

    /// Returns when [`Kind::look`] next has work to do, or `None` if it has none.
    pub fn slow_due(&self, group: &Group) -> Option<Monotonic> {
        match self {
            Self::Partition(partition) => partition.slow_due(group),
            Self::Coordinator(_) => None,
        }
    }

    /// Runs the retention and compaction checks, when the shard's retention timer fires.
    pub fn look<P>(&mut self, look: Look, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.look(look, context),
            Self::Coordinator(_) => {}
        }
    }

    /// Returns whether the in-sync check can wait until it is due. Called on every turn of a busy group.
    pub fn is_in_sync_known(&self, group: &Group, is_due_later: bool) -> bool {
        match self {
            Self::Partition(partition) => partition.is_in_sync_known(group, is_due_later),
            Self::Coordinator(_) => true,
        }
    }

    /// Returns whether the replica on `node` was in sync at the leader's last check. Always false on a follower.
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        match self {
            Self::Partition(partition) => partition.in_sync.has(node),
            Self::Coordinator(_) => false,
        }
    }

    /// Checks which followers are in sync. Returns whether another check is needed soon.
    pub fn look_in_sync<P>(&mut self, context: &mut Context<'_, '_, P>) -> bool {
        match self {
            Self::Partition(partition) => partition.look_in_sync(context),
            Self::Coordinator(_) => false,
        }
    }

    /// Applies the topic's configs. Returns whether the retention timer must be scheduled.
    pub fn configure(&mut self, settings: Settings) -> bool {
        match self {
            Self::Partition(partition) => partition.configure(settings),
            Self::Coordinator(_) => false,
        }
    }

    /// Returns the committed metadata image, if this is the metadata group.
    pub fn image(&self) -> Option<&Arc<crate::image::MetadataImage>> {
        self.coordinator().map(|controller| &controller.image)
    }

    /// Answers all parked fetches with the available records, before the replica stops.
    pub fn answer_readers<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.answer_fetches(context),
            Self::Coordinator(_) => {}
        }
    }

    /// Returns whether any write is waiting for an acknowledgement.
    pub fn has_writers(&self) -> bool {
        match self {
            Self::Partition(partition) => partition.parked_writes() > 0,
            Self::Coordinator(controller) => !controller.parked.is_empty(),
        }
    }

    /// Returns whether a produce would be rejected now, regardless of leadership. Only partitions accept batches.
    pub fn would_refuse(&self, request: &ProduceRequest, admission: WriteAdmission) -> bool {
        match self {
            Self::Partition(partition) => partition.would_refuse(request, admission),
            Self::Coordinator(_) => true,
        }
    }

    /// Returns the id, epoch and next expected sequence of each idempotent producer.
    pub fn producers(&self) -> Vec<ProducerBatch> {
        match self {
            Self::Partition(partition) => partition.producers.next_stamps(),
            Self::Coordinator(_) => Vec::new(),
        }
    }

    /// Describes the replica for operators.
    pub fn describe(&self, group: &Group) -> ReplicaDescription {
        let mut description = group.describe(self.partition());
        if let Self::Partition(partition) = self {
            for follower in &mut description.followers {
                follower.bytes_per_second = partition.catch_up.bytes_per_second(follower.node);
            }
        }
        description
    }

    /// Returns the topic and partition index, if this is a partition.
    pub fn partition(&self) -> Option<(TopicId, PartitionIndex)> {
        match self {
            Self::Partition(partition) => Some((partition.topic, partition.index)),
            Self::Coordinator(_) => None,
        }
    }

    /// Returns the total size of the collections of waiting requests, for leak checks.
    pub fn places(&self) -> usize {
        match self {
            Self::Partition(partition) => partition.places(),
            Self::Coordinator(controller) => controller.parked.places() + controller.unsure.places(),
        }
    }
}
