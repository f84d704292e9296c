//! Keeps replicas from before and after an unsafe recovery apart (docs/decisions/0026). Each recovery starts a new
//! *recovery epoch*, a separate range of Raft terms. Logs of different epochs may disagree on committed entries. A
//! replica of the later epoch therefore rejects the earlier epoch's terms, and a replica of the earlier epoch ignores
//! messages from the later one.

use super::{Group, Stage, Turn};
use crate::limits::{RECOVERY_RECORD_WAIT, RECOVERY_TERMS};
use raftline_proto::ids::{GroupId, NodeId, Term};
use raftline_proto::metadata::UnsafeRecovery;
use raftline_proto::time::Monotonic;

impl Group {
    /// Carries out an unsafe recovery that the metadata orders. If this replica was chosen as the survivor, it takes
    /// over the Raft group in a new term. Otherwise it steps down if it leads.
    pub fn follow_recovery<P>(&mut self, turn: &mut Turn<'_, P>) {
        let Some(UnsafeRecovery {
            term,
            survivor: Some(survivor),
            ..
        }) = self.recovery
        else {
            return;
        };

        let (Stage::Open(raft), Some(wanted)) = (&mut self.stage, self.wanted.as_deref()) else {
            return;
        };

        if survivor != self.node {
            raft.resign(turn.now.monotonic, turn.outputs);
        } else if raft.last().term < term || raft.hard_state().joining {
            // A power loss can keep the recovery's entry but lose the hard state that lets this replica vote again.
            raft.recover(turn.now.monotonic, term, wanted.clone(), turn.outputs);
        }
    }

    /// Returns whether an unsafe recovery has been ordered, but the end of the kept log is not recorded in this
    /// broker's metadata yet.
    pub fn is_recovering(&self, now: Monotonic) -> bool {
        let is_ordered = self
            .recovery
            .is_some_and(|recovery| recovery.survivor.is_some());
        let may_wait = self.recovery_wait_end.is_none_or(|end| now < end);
        is_ordered || (may_wait && self.has_unlisted_recovery())
    }

    /// Returns whether the log contains an unsafe recovery that this broker's metadata lacks. After a power loss, the
    /// survivor can start with older metadata, and elects itself because it is the only voter.
    fn has_unlisted_recovery(&self) -> bool {
        let Stage::Open(raft) = &self.stage else {
            return false;
        };
        raft.term().0 >= self.settled_term.0 + RECOVERY_TERMS / 2
            && raft.membership().assignment_epoch
                > self
                    .wanted
                    .as_ref()
                    .map_or(0, |wanted| wanted.assignment_epoch)
    }

    /// Limits the wait for the record of this partition's recovery, which a recovery of the metadata may have lost.
    pub fn limit_recovery_wait(&mut self, now: Monotonic) {
        self.recovery_wait_end = Some(now + RECOVERY_RECORD_WAIT);
    }

    /// Returns whether this replica missed an unsafe recovery of its group, and must be replaced by an empty replica.
    pub fn is_of_old_epoch(&self) -> bool {
        let (
            Some(UnsafeRecovery {
                term,
                survivor: None,
                ..
            }),
            Stage::Open(raft),
        ) = (self.recovery, &self.stage)
        else {
            return false;
        };
        raft.term() < term
    }

    /// Returns whether `term` began after an unsafe recovery that this replica missed. This works even before the
    /// metadata shows that recovery.
    pub fn is_from_later_epoch(&self, term: Term) -> bool {
        let Stage::Open(raft) = &self.stage else {
            return false;
        };
        // The metadata group is fenced differently: brokers that took no part in its recovery are removed.
        self.id != GroupId::METADATA && term.0 >= raft.term().0 + RECOVERY_TERMS / 2
    }

    /// Returns whether this replica took over the metadata group in an unsafe recovery that excluded `node`. The term
    /// in that broker's messages cannot show this, because an excluded broker may return before it is removed and learn
    /// the new term from a rejection. Always false while this replica is joining the group, because it then passes
    /// through the recovery's membership only while it copies the log.
    pub fn was_recovered_without(&self, node: NodeId) -> bool {
        let Stage::Open(raft) = &self.stage else {
            return false;
        };
        let members = raft.membership();
        self.id == GroupId::METADATA
            && members.assignment_epoch > 0
            && !raft.hard_state().joining
            && members.electors().eq([self.node])
            && !members.contains(node)
    }
}
