//! Keeps deleted keys from surviving on *adding replicas*, the replicas that a reassignment adds to a compacted
//! partition (docs/decisions/0007). A tombstone is removed once every member has it, but an adding replica was not a
//! member at that time:
//!
//! 1. The replica holds a value, from an earlier membership or from a leader that had not compacted yet.
//! 2. The value and its tombstone are removed from the leader's log.
//! 3. The replica receives the rest of the log, and keeps the value forever.
//!
//! To prevent this, no further tombstones expire during a reassignment. The leader also sends an adding replica nothing
//! until the tombstones that have already expired are gone from its own log. A replica that arrives with an old log,
//! because its broker missed its removal, is replaced by an empty one.

use super::Partition;
use crate::group::context::Context;
use crate::group::tail::TailBody;
use crate::types::{ControllerCommand, Effect, RebuildStep, ReplicaFate};
use alloc::boxed::Box;
use raftline_proto::command::Command;
use raftline_proto::ids::{Index, NodeId, Offset};
use raftline_proto::metadata::PartitionRecord;

/// A replica that a reassignment is adding to the partition, according to the metadata.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AddingReplica {
    node: NodeId,
    /// Whether the new replica's broker has had a replica of this partition before.
    is_former: bool,
    /// The offset below which tombstones had been removed when this leader started sending the log to the new replica.
    /// `None` if this leader did not send the log's first entry.
    begun_with: Option<Offset>,
    /// The assignment epoch (the partition's reassignment counter) to include when telling the controller that the new
    /// replica joined with an old log. `None` once the controller has been told.
    assignment_epoch: Option<u64>,
}

impl Partition {
    /// Updates the list of replicas that a reassignment is adding, from the metadata.
    pub fn place(&mut self, partition: &PartitionRecord) {
        let Some(changes) = partition.changes.as_deref() else {
            return;
        };

        let before = |node| self.adding_replicas.iter().find(|known| known.node == node);
        let with_records = partition
            .adding()
            .filter(|node| !changes.witnesses.contains(node));
        let adding = |node| AddingReplica {
            node,
            is_former: changes.former.contains(&node),
            begun_with: before(node).and_then(|known| known.begun_with),
            assignment_epoch: Some(changes.assignment_epoch),
        };

        self.adding_replicas = with_records.map(adding).collect();

        // Tombstone removal may have been waiting for a reassignment to end.
        self.compaction.check_soon();
    }

    /// Returns whether the leader may now send entries, starting at index `from`, to the follower `to`. It may not if
    /// the follower could end up keeping a value whose tombstone was compacted away. If sending will never be safe,
    /// asks the controller to rebuild the follower's replica.
    pub fn may_send<P>(
        &mut self,
        to: NodeId,
        from: Index,
        context: &mut Context<'_, '_, P>,
    ) -> bool {
        let Some(adding) = self
            .adding_replicas
            .iter_mut()
            .find(|adding| adding.node == to)
        else {
            return true;
        };

        if context.status().is_none_or(|status| status.is_voter(to)) {
            return true;
        }

        let rule = self.compaction.rule();
        let tail = context.tail();
        let lets_more_go = |body: &TailBody| matches!(body, TailBody::Command(Command::Compact { tombstones_before, .. }) if *tombstones_before > rule.tombstones_before);
        if !self.compaction.has_dropped_tombstones()
            || tail.pending().any(|entry| lets_more_go(&entry.body))
        {
            return false;
        }

        if from == tail.start().previous.index.next() {
            adding.begun_with = Some(rule.tombstones_before);
        }

        let lacks_tombstones = from <= rule.through && rule.tombstones_before > Offset::ZERO;
        let is_old = adding
            .begun_with
            .map_or(adding.is_former, |then| then != rule.tombstones_before);
        if !(lacks_tombstones && is_old) {
            return true;
        }

        if let Some(assignment_epoch) = adding.assignment_epoch.take() {
            let report = RebuildStep {
                id: self.topic,
                index: self.index,
                node: to,
                assignment_epoch,
                fate: ReplicaFate::Outdated,
            };
            context.effect(Effect::Report(Box::new(ControllerCommand::ReportReplica(
                report,
            ))));
        }

        false
    }
}
