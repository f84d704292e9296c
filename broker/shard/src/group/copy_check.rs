//! Delays a reassignment until the replicas that it relies on are checked.
//!
//! A reassignment that leaves a partition with fewer replicas waits until the remaining ones are checked for corruption.
//! Corruption in a sealed segment stays unnoticed until the segment is read. Deleting the other replicas first could
//! delete the only source for its repair. Copying the log to a new replica verifies its checksums.
//!
//! A reassignment that replaces a replica of a state machine waits until the new one has loaded its state. Heartbeats
//! report a machine that cannot do so, but too late: a short log is copied within milliseconds.

use super::{Group, Turn};
use crate::topic_configs::Settings;
use crate::types::{CopyCheck, CopyCheckKind, Effect};
use alloc::boxed::Box;
use alloc::vec::Vec;
use raftline_proto::ids::{NodeId, PartitionIndex, Term, TopicId};
use raftline_proto::metadata::PartitionRecord;

/// A pending check of replicas, which delays the current reassignment.
#[derive(Debug)]
pub(super) struct PendingCopyCheck {
    nodes: Vec<NodeId>,
    /// Whether `nodes` are new replicas, whose state is checked. Otherwise they are the remaining ones.
    are_new: bool,
    /// The term in which this replica, as the leader, last asked for the check.
    requested_in: Option<Term>,
}

impl PendingCopyCheck {
    /// Returns a pending check if the partition's reassignment removes replicas, and otherwise `None`.
    /// Rebuilds and recoveries need no check: they remove replicas that are lost or corrupt.
    pub(super) fn of(partition: &PartitionRecord) -> Option<Box<Self>> {
        let changes = partition.changes.as_deref()?;
        let is_repair = !changes.returning.is_empty()
            || changes
                .recovery
                .is_some_and(|recovery| recovery.survivor.is_some());
        let holds_records = |node: &NodeId| !changes.witnesses.contains(node);
        let remaining: Vec<NodeId> = partition.wanted().filter(holds_records).collect();
        let is_new = |node: &NodeId| !changes.before.contains(node);
        let added: Vec<NodeId> = remaining.iter().copied().filter(is_new).collect();
        let kept_count = remaining.len() - added.len();
        let removes = changes.before.iter().copied().filter(holds_records).count() > kept_count;
        if is_repair || !removes {
            return None;
        }

        Some(Box::new(Self {
            are_new: !added.is_empty(),
            nodes: if added.is_empty() { remaining } else { added },
            requested_in: None,
        }))
    }

    /// Returns whether the membership must not change at all.
    pub(super) const fn awaits_checksums(&self) -> bool {
        !self.are_new
    }

    /// Returns whether `node` is a new replica that is not known to have loaded its state.
    pub(super) fn awaits_state_of(&self, node: NodeId) -> bool {
        self.are_new && self.nodes.contains(&node)
    }
}

impl Group {
    /// Asks for the pending check, once per term, if this replica leads.
    pub fn request_verification<P>(
        &mut self,
        (topic, index): (TopicId, PartitionIndex),
        settings: &Settings,
        turn: &mut Turn<'_, P>,
    ) {
        if self.copy_check.is_none() {
            return;
        }

        // A read-only log may yield no correct state until a link has copied more.
        let has_state = (settings.is_machine_log || settings.is_table)
            && !settings.is_read_only
            && settings.link.is_none();
        self.copy_check
            .take_if(|pending| pending.are_new && !has_state);

        if let (Some(pending), Some(term), Some(assignment)) =
            (&mut self.copy_check, self.leading, self.pending_assignment)
            && pending.requested_in.replace(term) != Some(term)
        {
            let kind = if pending.are_new {
                CopyCheckKind::State {
                    end: self.tail.high_watermark(),
                }
            } else {
                CopyCheckKind::Checksums
            };
            let check = CopyCheck {
                group: self.id,
                kind,
                topic,
                index,
                assignment,
                term,
                nodes: pending.nodes.clone(),
            };
            turn.effects.push(Effect::VerifyCopies(Box::new(check)));
        }
    }

    /// Lets the reassignment continue after its replicas have passed the check, unless the desired replicas have
    /// changed since the check was requested.
    pub fn copies_verified(&mut self, assignment: u64) {
        if self.pending_assignment == Some(assignment) {
            self.copy_check = None;
        }
    }
}
