//! A partition's replica and the epochs of its recoveries (docs/decisions/0026). Logs of two epochs may differ in what is committed, so replicas of
//! two epochs never act on each other's word: the later one refuses the earlier one's terms, and the earlier one does not hear the later one.

use super::{Group, Stage, Turn};
use crate::limits::RECOVERY_TERMS;
use raftline_proto::ids::{GroupId, NodeId, Term};
use raftline_proto::metadata::UnsafeRecovery;

impl Group {
    /// The survivor begins the new epoch. Nobody else leads meanwhile.
    pub fn follow_recovery<P>(&mut self, turn: &mut Turn<'_, P>) {
        let Some(UnsafeRecovery { term, survivor: Some(survivor), .. }) = self.recovery else { return };
        let (Stage::Open(raft), Some(wanted)) = (&mut self.stage, self.wanted.as_deref()) else { return };
        if survivor != self.node {
            raft.resign(turn.now.monotonic, turn.outputs);
        } else if raft.last().term < term || raft.hard_state().joining {
            // A power cut may keep the entry of a recovery, and lose that this replica votes again.
            raft.recover(turn.now.monotonic, term, wanted.clone(), turn.outputs);
        }
    }

    /// Whether this replica has missed a recovery, and is to make way for a new one.
    pub fn is_of_old_epoch(&self) -> bool {
        let (Some(UnsafeRecovery { term, survivor: None, .. }), Stage::Open(raft)) =
            (self.recovery, &self.stage)
        else {
            return false;
        };
        raft.term() < term
    }

    /// Whether a message of this term is from after a recovery that this replica has missed. The metadata may not have told of that yet.
    pub fn is_from_later_epoch(&self, term: Term) -> bool {
        let Stage::Open(raft) = &self.stage else { return false };
        // The coordinator's fence is another: who had no part in its recovery is struck off.
        self.id != GroupId::COORDINATOR && term.0 >= raft.term().0 + RECOVERY_TERMS / 2
    }

    /// Whether this replica has taken the coordinator group over without that node. The old majority may be back before its disks are struck
    /// off, and may have learnt the new term from a refusal. A replica that copies the log anew only passes by such members.
    pub fn has_given_up(&self, node: NodeId) -> bool {
        let Stage::Open(raft) = &self.stage else { return false };
        let members = raft.membership();
        self.id == GroupId::COORDINATOR
            && members.wish > 0
            && !raft.hard_state().joining
            && members.electors().eq([self.node])
            && !members.contains(node)
    }
}
