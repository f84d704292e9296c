//! Dispatches log and leadership events to a Raft group's *kind*: the partition or controller logic that uses the
//! group. A new kind needs a case in each method here, and is created in `shard/reconcile.rs`. Requests that apply to
//! only one kind are events in `shard/events.rs`, and reach it through methods such as `Replica::with_partition`.

use crate::controller::Controller;
use crate::group::context::Context;
use crate::group::tail::{Tail, TailEntry};
use crate::group::{Change, Group, WriteAdmission};
use crate::partition::Partition;
use crate::partition::retention::CleanupScope;
use crate::topic_configs::Settings;
use crate::types::{OpenTransaction, ProduceRequest, ReplicaDescription};
use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use raftline_proto::entry::{EntryBody, ProducerBatch};
use raftline_proto::ids::{Index, NodeId, PartitionIndex, TopicId};
use raftline_proto::time::Monotonic;
use raftline_raft::types::{LogStart, Round};

/// The logic that a Raft group serves, either a partition or the controller, with its state.
#[derive(Debug)]
pub(crate) enum GroupKind {
    /// The metadata group, which always has Raft group id 0.
    Controller(Box<Controller>),
    /// A topic partition.
    Partition(Box<Partition>),
}

impl GroupKind {
    pub fn partition_mut(&mut self) -> Option<&mut Partition> {
        match self {
            Self::Partition(partition) => Some(partition),
            Self::Controller(_) => None,
        }
    }

    /// Returns the entry through which the last committed order compacts the log.
    pub fn compacted_through(&self) -> Index {
        match self {
            Self::Partition(partition) => partition.compaction.rule().through,
            Self::Controller(_) => Index::ZERO,
        }
    }

    pub fn controller(&self) -> Option<&Controller> {
        match self {
            Self::Controller(controller) => Some(controller),
            Self::Partition(_) => None,
        }
    }

    pub fn controller_mut(&mut self) -> Option<&mut Controller> {
        match self {
            Self::Controller(controller) => Some(controller),
            Self::Partition(_) => None,
        }
    }

    /// Returns whether this type of entry is valid in the group's log.
    pub fn accepts(&self, body: &EntryBody) -> bool {
        match (body, self) {
            (EntryBody::NoOp | EntryBody::Membership(_) | EntryBody::Gap { .. }, _)
            | (EntryBody::Data(_) | EntryBody::Command(_), Self::Partition(_))
            | (EntryBody::Metadata(_) | EntryBody::Snapshot(_), Self::Controller(_)) => true,
            (EntryBody::Data(_) | EntryBody::Command(_), Self::Controller(_))
            | (EntryBody::Metadata(_) | EntryBody::Snapshot(_), Self::Partition(_)) => false,
        }
    }

    /// Resumes any unfinished removal of old segments, once the replica has loaded its log.
    pub fn opened<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.trim_applied(context),
            Self::Controller(controller) => controller.trim_log(context),
        }
    }

    /// Handles an entry that was appended, by this replica or by the leader.
    pub fn appended(&mut self, entry: &TailEntry) {
        match self {
            Self::Partition(partition) => partition.appended(entry),
            // The leader applied the entry to its planned image when it proposed it.
            Self::Controller(_) => {}
        }
    }

    /// Handles an entry that was truncated from the log.
    pub fn dropped(&mut self, entry: &TailEntry) {
        match self {
            Self::Partition(partition) => partition.dropped(entry),
            // The planned image is rebuilt when this replica next becomes the leader.
            Self::Controller(_) => {}
        }
    }

    /// Fails the requests that wait for entries at index `lost` or later, because this leader could not write those
    /// entries to disk.
    pub fn refused_by_disk<P>(&mut self, lost: Index, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.refused_by_disk(lost, context),
            Self::Controller(controller) => {
                controller.refuse_from(
                    lost,
                    &crate::types::ControllerError::Busy,
                    context.effects(),
                );
            }
        }
    }

    /// Applies a committed entry. Called exactly once per entry, in log order, including during the replay.
    pub fn committed<P>(&mut self, entry: &TailEntry, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.committed(entry, context),
            Self::Controller(controller) => {
                controller.committed(entry, context);
                controller.acknowledge(entry, context.effects());
            }
        }
    }

    /// Handles an advance of the commit index, after its entries were passed to [`GroupKind::committed`].
    pub fn commit_moved<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.commit_moved(context),
            Self::Controller(_) => {}
        }
    }

    /// Records that a majority holds the entries through this index in memory. Called only on leaders.
    pub fn received(&mut self, through: Index) {
        match self {
            Self::Partition(partition) => partition.received = through,
            // The controller always waits for the commit.
            Self::Controller(_) => {}
        }
    }

    /// Answers the requests that waited for a majority to confirm that this replica still leads. Requests for such a
    /// confirmation are numbered, and those up to `through` have succeeded.
    pub fn confirmed<P>(&mut self, through: Round, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.confirmed(through, context),
            Self::Controller(controller) => controller.confirmed(through, context.effects()),
        }
    }

    /// Acknowledges the writes that have now reached the durability that they asked for, on the local disk or on
    /// followers. Runs after the Raft outputs of each event are processed.
    #[inline]
    pub fn settled<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.acknowledge_held(context),
            Self::Controller(_) => {}
        }
    }

    /// Initialises the leader's state when this replica becomes the leader.
    pub fn leads(&mut self, tail: &Tail) {
        match self {
            Self::Partition(partition) => partition.leads(),
            Self::Controller(controller) => controller.begin_leading(tail),
        }
    }

    /// Lets a newly elected leader propose its first entries, after Raft's outputs from the election are processed.
    pub fn elected<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(_) => {}
            Self::Controller(controller) => controller.propose_first_records(context),
        }
    }

    /// Fails the requests that need a leader, when this replica steps down. The errors name the new `leader`, if known.
    pub fn follows<P>(&mut self, leader: Option<NodeId>, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.follows(leader, context),
            Self::Controller(controller) => controller.stop_leading(context.effects()),
        }
    }

    /// Handles a log that was discarded and restarts at `start`. `applied` is the last entry applied from the old log.
    pub fn reset(&mut self, start: LogStart, applied: Index) {
        match self {
            Self::Partition(partition) => partition.reset(start, applied),
            // The new log starts with a snapshot. The image stays unchanged until that snapshot is complete.
            Self::Controller(_) => {}
        }
    }

    /// Handles the completed removal of segments from the start of the log.
    pub fn trimmed<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            // A log performs one trim at a time, and more records may have been deleted during this one.
            Self::Partition(partition) => {
                partition
                    .transactions
                    .forget_aborted_below(context.tail().start().offset);
                partition.trim_applied(context);
            }
            Self::Controller(controller) => controller.trim_log(context),
        }
    }

    /// Fails all waiting requests, because the replica is being taken offline or deleted.
    pub fn refuse_all<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.refuse_all(context.effects()),
            Self::Controller(controller) => controller.stop_leading(context.effects()),
        }
    }

    /// Answers the requests whose deadline has passed.
    pub fn tick<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.time_out(context),
            Self::Controller(controller) => {
                controller.time_out(context.now().monotonic, context.effects());
            }
        }
    }

    /// Runs the partition's or controller's background tasks, after each batch of events.
    pub fn end_turn<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.compact_if_ready(context),
            Self::Controller(controller) => {
                controller.propose_first_records(context);
                controller.maintain_voters(context);
                controller.follow_topic_changes(context);
                controller.add_default_replicas(context);
                controller.unblock_rebuilds(context);
                controller.balance_leaders(context);
                controller.snapshot_if_due(context);
            }
        }
    }

    /// Returns when [`GroupKind::tick`] or [`GroupKind::end_turn`] next has work to do.
    pub fn deadline(&self, group: &Group) -> Option<Monotonic> {
        match self {
            Self::Partition(partition) => partition.deadline(group),
            Self::Controller(controller) => controller.first_deadline(),
        }
    }

    /// Returns when [`GroupKind::check_cleanup`] next has work to do, or `None` if it has none.
    pub fn cleanup_due(&self, group: &Group) -> Option<Monotonic> {
        match self {
            Self::Partition(partition) => partition.cleanup_due(group),
            Self::Controller(_) => None,
        }
    }

    /// Checks whether the partition has records to delete by retention or to compact. Called when the shard's periodic
    /// timer for these checks fires.
    pub fn check_cleanup<P>(&mut self, look: CleanupScope, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.check_cleanup(look, context),
            Self::Controller(_) => {}
        }
    }

    /// Returns whether recomputing the in-sync replicas can be skipped until their next scheduled check. A busy Raft
    /// group calls this after every batch of events.
    pub fn is_in_sync_known(&self, group: &Group, change: Change) -> bool {
        match self {
            Self::Partition(partition) => partition.is_in_sync_known(group, change),
            Self::Controller(_) => true,
        }
    }

    /// Returns whether the replica on `node` was in sync at the leader's last check. Always false on a follower.
    pub fn is_in_sync(&self, node: NodeId) -> bool {
        match self {
            Self::Partition(partition) => partition.in_sync.has(node),
            Self::Controller(_) => false,
        }
    }

    /// Checks which followers are in sync. Returns whether another check is needed soon.
    pub fn check_in_sync<P>(&mut self, context: &mut Context<'_, '_, P>) -> bool {
        match self {
            Self::Partition(partition) => partition.check_in_sync(context),
            Self::Controller(_) => false,
        }
    }

    /// Applies the topic's configs. Returns whether the shard must schedule a check for records that retention now
    /// deletes.
    pub fn configure(&mut self, settings: Settings) -> bool {
        match self {
            Self::Partition(partition) => partition.configure(settings),
            Self::Controller(_) => false,
        }
    }

    /// Returns the committed metadata image, if this is the metadata group.
    pub fn image(&self) -> Option<&Arc<crate::image::MetadataImage>> {
        self.controller().map(|controller| &controller.image)
    }

    /// Answers all waiting fetches with the available records, before the replica stops.
    pub fn answer_readers<P>(&mut self, context: &mut Context<'_, '_, P>) {
        match self {
            Self::Partition(partition) => partition.answer_fetches(context),
            Self::Controller(_) => {}
        }
    }

    /// Returns whether any write is waiting for an acknowledgement.
    pub fn has_writers(&self) -> bool {
        match self {
            Self::Partition(partition) => partition.parked_writes() > 0,
            Self::Controller(controller) => {
                !controller.parked.is_empty() || !controller.waiting.is_empty()
            }
        }
    }

    /// Returns whether a produce would be rejected now, regardless of leadership. Only partitions accept batches.
    pub fn would_refuse(&self, request: &ProduceRequest, admission: WriteAdmission) -> bool {
        match self {
            Self::Partition(partition) => partition.would_refuse(request, admission),
            Self::Controller(_) => true,
        }
    }

    /// Returns the id, epoch and next expected sequence of each idempotent producer.
    pub fn producers(&self) -> Vec<ProducerBatch> {
        match self {
            Self::Partition(partition) => partition.producers.next_stamps(),
            Self::Controller(_) => Vec::new(),
        }
    }

    /// Returns the open transaction that determines a partition's last stable offset.
    pub fn oldest_transaction(&self) -> Option<OpenTransaction> {
        match self {
            Self::Partition(partition) => partition.transactions.oldest_open(),
            Self::Controller(_) => None,
        }
    }

    /// Describes the replica for operators.
    pub fn describe(&self, group: &Group) -> ReplicaDescription {
        let mut description = group.describe(self.partition());
        if let Self::Partition(partition) = self {
            description.oldest_transaction = partition.transactions.oldest_open();
            description.is_read_only = partition.settings.is_read_only;
            description.compacted_below = partition.compaction.completed_below();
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
            Self::Controller(_) => None,
        }
    }

    /// Returns the total size of the collections of waiting requests, for leak checks.
    pub fn footprint(&self) -> usize {
        match self {
            Self::Partition(partition) => partition.footprint(),
            Self::Controller(controller) => {
                controller.parked.footprint()
                    + controller.unconfirmed.footprint()
                    + controller.waiting.len()
            }
        }
    }
}
