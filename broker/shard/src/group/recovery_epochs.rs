//! Fences replicas across unsafe recoveries (docs/decisions/0026). Each recovery starts a new *recovery epoch*, a
//! separate range of Raft terms. Logs of different epochs may disagree on committed entries. So a replica of the later
//! epoch rejects the earlier epoch's terms, and a replica of the earlier epoch ignores messages from the later one.

use super::{Group, Stage, Turn};
use crate::limits::RECOVERY_TERMS;
use raftline_proto::ids::{GroupId, NodeId, Term};
use raftline_proto::metadata::UnsafeRecovery;

impl Group {
    /// Acts on a pending unsafe recovery: the replica chosen as the survivor takes over in a new term, and any other
    /// replica steps down.
    pub fn follow_recovery<P>(&mut self, turn: &mut Turn<'_, P>) {
        let Some(UnsafeRecovery { term, survivor: Some(survivor), .. }) = self.recovery else { return };
        let (Stage::Open(raft), Some(wanted)) = (&mut self.stage, self.wanted.as_deref()) else { return };
        if survivor != self.node {
            raft.resign(turn.now.monotonic, turn.outputs);
        } else if raft.last().term < term || raft.hard_state().joining {
            // A power loss can keep the recovery's entry but lose the hard state that lets this replica vote again.
            raft.recover(turn.now.monotonic, term, wanted.clone(), turn.outputs);
        }
    }

    /// Returns whether this replica missed an unsafe recovery of its group, and must be replaced by an empty replica.
    pub fn is_of_old_epoch(&self) -> bool {
        let (Some(UnsafeRecovery { term, survivor: None, .. }), Stage::Open(raft)) =
            (self.recovery, &self.stage)
        else {
            return false;
        };
        raft.term() < term
    }

    /// Returns whether `term` began after an unsafe recovery that this replica missed. The metadata may not show that
    /// recovery yet.
    pub fn is_from_later_epoch(&self, term: Term) -> bool {
        let Stage::Open(raft) = &self.stage else { return false };
        // The metadata group is fenced differently: brokers that took no part in its recovery are removed.
        self.id != GroupId::COORDINATOR && term.0 >= raft.term().0 + RECOVERY_TERMS / 2
    }

    /// Returns whether this replica took over the metadata group in an unsafe recovery that excluded `node`. The term
    /// alone cannot show this: the old majority may return before its brokers are removed, and learn the new term from
    /// a rejection. Always false on a joining replica, which sees the recovery's membership only temporarily while it
    /// copies the log.
    pub fn was_recovered_without(&self, node: NodeId) -> bool {
        let Stage::Open(raft) = &self.stage else { return false };
        let members = raft.membership();
        self.id == GroupId::COORDINATOR
            && members.wish > 0
            && !raft.hard_state().joining
            && members.electors().eq([self.node])
            && !members.contains(node)
    }
}
