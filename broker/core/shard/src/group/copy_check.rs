//! Delays a reassignment that leaves a partition with fewer replicas, until the remaining replicas are checked for
//! corruption.
//!
//! Corruption in a sealed segment stays unnoticed until the segment is read. Deleting the other replicas first could
//! delete the only source for its repair. A reassignment that adds a replica needs no check, because copying the log
//! verifies its checksums.

use super::{Group, Turn};
use crate::types::{CopyCheck, Effect};
use alloc::boxed::Box;
use alloc::vec::Vec;
use raftline_proto::ids::{NodeId, PartitionIndex, Term, TopicId};
use raftline_proto::metadata::PartitionRecord;

/// A pending check of the remaining replicas for corruption, which delays the current reassignment.
#[derive(Debug)]
pub(super) struct PendingCopyCheck {
    remaining: Vec<NodeId>,
    /// The term in which this replica, as the leader, last asked for the remaining replicas to be checked for
    /// corruption.
    requested_in: Option<Term>,
}

impl PendingCopyCheck {
    /// Returns a pending corruption check if the partition's reassignment only removes replicas, and otherwise `None`.
    /// Rebuilds and recoveries need no check: they remove replicas that are lost or corrupt.
    pub(super) fn of(partition: &PartitionRecord) -> Option<Box<Self>> {
        let changes = partition.changes.as_deref()?;
        let is_repair = !changes.returning.is_empty()
            || changes
                .recovery
                .is_some_and(|recovery| recovery.survivor.is_some());
        let holds_records = |node: &NodeId| !changes.witnesses.contains(node);
        let remaining: Vec<NodeId> = partition.wanted().filter(holds_records).collect();
        let only_removes = remaining.iter().all(|node| changes.before.contains(node))
            && changes.before.iter().copied().filter(holds_records).count() > remaining.len();

        (only_removes && !is_repair).then(|| {
            Box::new(Self {
                remaining,
                requested_in: None,
            })
        })
    }
}

impl Group {
    /// Asks for the remaining replicas to be checked for corruption, once per term, if this replica leads and a
    /// reassignment waits for that check.
    pub fn request_verification<P>(
        &mut self,
        (topic, index): (TopicId, PartitionIndex),
        turn: &mut Turn<'_, P>,
    ) {
        if let (Some(shrinking), Some(term), Some(assignment)) =
            (&mut self.copy_check, self.leading, self.pending_assignment)
            && shrinking.requested_in.replace(term) != Some(term)
        {
            let check = CopyCheck {
                group: self.id,
                topic,
                index,
                assignment,
                term,
                nodes: shrinking.remaining.clone(),
            };
            turn.effects.push(Effect::VerifyCopies(Box::new(check)));
        }
    }

    /// Lets the reassignment continue after its remaining replicas were found intact, unless the desired replicas have
    /// changed since the check was requested.
    pub fn copies_verified(&mut self, assignment: u64) {
        if self.pending_assignment == Some(assignment) {
            self.copy_check = None;
        }
    }
}
