//! Replicas that come to a compacted partition (docs/decisions/0007). A tombstone goes once every member holds it, and a newcomer was no member then:
//!
//! 1. it holds a value, of an earlier time in the group or from a leader that had yet to compact;
//! 2. the value and its tombstone go from the leader's log;
//! 3. the newcomer is sent the rest, and keeps the value for ever.
//!
//! So no more tombstones are let go while replicas move. A leader sends a newcomer nothing before those that were let go are gone from its own
//! log. And one that brings an old log along is replaced by an empty one: its broker has missed that it was to go.

use super::Partition;
use crate::group::context::Context;
use crate::group::tail::TailBody;
use crate::limits::NEWCOMERS_LEVEL;
use crate::types::{CoordinatorCommand, Effect, RebuildStep, ReplicaFate};
use alloc::boxed::Box;
use raftline_proto::command::Command;
use raftline_proto::ids::{Index, NodeId, Offset};
use raftline_proto::metadata::PartitionRecord;

/// A replica that comes, by the metadata.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Newcomer {
    node: NodeId,
    /// Whether its broker has had a replica before.
    is_former: bool,
    /// Below which offset tombstones were gone here when it was sent the log's first entry; `None` if it was not from here.
    begun_with: Option<Offset>,
    /// The wish for the replicas under which it is to be reported, should it be outdated; `None` once that is done.
    wish: Option<u64>,
}

impl Partition {
    /// Takes in which replicas come.
    pub fn place(&mut self, partition: &PartitionRecord, feature_level: u32) {
        let changes = partition.changes.as_deref().filter(|_| feature_level >= NEWCOMERS_LEVEL);
        let Some(changes) = changes else { return };
        let before = |node| self.newcomers.iter().find(|known| known.node == node);
        let with_records = partition.adding().filter(|node| !changes.witnesses.contains(node));
        let newcomer = |node| Newcomer {
            node,
            is_former: changes.former.contains(&node),
            begun_with: before(node).and_then(|known| known.begun_with),
            wish: Some(changes.wish),
        };
        self.newcomers = with_records.map(newcomer).collect();
        // Tombstones may have waited for the end of a move.
        self.compaction.look_anew();
    }

    /// Whether this leader may send entries from `from` on to that replica now. Has one replaced that never may get them.
    pub fn may_send<P>(&mut self, to: NodeId, from: Index, context: &mut Context<'_, '_, P>) -> bool {
        let Some(newcomer) = self.newcomers.iter_mut().find(|newcomer| newcomer.node == to) else {
            return true;
        };
        if context.status().is_none_or(|status| status.is_voter(to)) {
            return true;
        }
        let (rule, tail) = (self.compaction.rule(), context.tail());
        let lets_more_go = |body: &TailBody| matches!(body, TailBody::Command(Command::Compact { tombstones_before, .. }) if *tombstones_before > rule.tombstones_before);
        if !self.compaction.has_dropped_tombstones() || tail.pending().any(|entry| lets_more_go(&entry.body))
        {
            return false;
        }
        if from == tail.start().previous.index.next() {
            newcomer.begun_with = Some(rule.tombstones_before);
        }
        let lacks_tombstones = from <= rule.through && rule.tombstones_before > Offset::ZERO;
        let is_old = newcomer.begun_with.map_or(newcomer.is_former, |then| then != rule.tombstones_before);
        if !(lacks_tombstones && is_old) {
            return true;
        }
        if let Some(wish) = newcomer.wish.take() {
            let report = RebuildStep {
                id: self.topic,
                index: self.index,
                node: to,
                wish,
                fate: ReplicaFate::Outdated,
            };
            context.effect(Effect::Report(Box::new(CoordinatorCommand::ReportReplica(report))));
        }
        false
    }
}
