//! The interface through which a partition or the controller accesses its group while it handles an event.

use super::status::RaftStatus;
use super::tail::Tail;
use super::{Group, Stage, Turn, WriteAdmission};
use crate::config::ShardConfig;
use crate::peers::Peers;
use crate::types::{Effect, FetchError, ShardAlarm};
use alloc::vec::Vec;
use raftline_proto::entry::EntryBody;
use raftline_proto::ids::{EntryId, GroupId, Membership, NodeId, Offset, Term};
use raftline_proto::time::Now;
use raftline_raft::types::{AckWanted, ProposeError, Round};

/// A handle through which a partition or the controller inspects its Raft group, proposes entries and emits effects.
/// Raft's resulting outputs are processed after the handle's user returns.
pub(crate) struct Context<'a, 't, P> {
    group: &'a mut Group,
    turn: &'a mut Turn<'t, P>,
}

impl<'a, 't, P> Context<'a, 't, P> {
    pub(crate) fn new(group: &'a mut Group, turn: &'a mut Turn<'t, P>) -> Self {
        Self { group, turn }
    }

    pub fn id(&self) -> GroupId {
        self.group.id
    }

    pub fn node(&self) -> NodeId {
        self.group.node
    }

    pub fn now(&self) -> Now {
        self.turn.now
    }

    pub fn config(&self) -> &'t ShardConfig {
        self.turn.config
    }

    pub fn peers(&self) -> &'t Peers {
        self.turn.peers
    }

    /// Returns the broker-wide conditions, such as shutdown and free disk space, that determine whether writes are
    /// accepted.
    pub fn admission(&self) -> WriteAdmission {
        self.turn.admission
    }

    /// Returns the Raft group, for passing to functions that take a plain `Group` because they also run outside event
    /// handling.
    pub fn group(&self) -> &Group {
        self.group
    }

    pub fn tail(&self) -> &Tail {
        &self.group.tail
    }

    /// Returns whether the log is open and this replica takes part in Raft.
    pub fn is_open(&self) -> bool {
        matches!(self.group.stage, Stage::Open(_))
    }

    pub fn leads(&self) -> bool {
        self.group.leading.is_some()
    }

    /// Returns this replica's term, or zero if the replica is still starting or is offline.
    pub fn term(&self) -> Term {
        self.status().map_or(Term::ZERO, |status| status.term())
    }

    /// Returns whether this replica leads, knows the commit index, and has applied all entries through it.
    pub fn has_applied_commit(&self) -> bool {
        self.status().is_some_and(|status| {
            status.leads() && status.knows_commit() && self.tail().applied() >= status.commit
        })
    }

    /// Returns the current leader, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.status().and_then(|status| status.leader())
    }

    /// Returns the Raft status, or `None` if the replica is still starting or is offline.
    pub fn status(&self) -> Option<RaftStatus<'_>> {
        self.group.status()
    }

    /// Returns the Raft status, the end of the log and the effect list, which are needed to answer a read. Fails if
    /// this replica is not running, or is a witness and so stores no records.
    pub fn read_access(
        &mut self,
    ) -> Result<(RaftStatus<'_>, &Tail, &mut Vec<Effect<P>>), FetchError> {
        match &self.group.stage {
            Stage::Open(raft) if self.group.is_witness(self.group.node) => {
                Err(FetchError::NotLeader {
                    leader: raft.leader(),
                    term: raft.term(),
                })
            }
            Stage::Open(raft) => {
                let status = RaftStatus::of(raft, self.group.leading, self.group.node);
                Ok((status, &self.group.tail, &mut *self.turn.effects))
            }
            Stage::Opening(_) => Err(FetchError::NotLeader {
                leader: None,
                term: Term::ZERO,
            }),
            Stage::Closed(closed) => Err(FetchError::Storage(closed.reason.clone())),
        }
    }

    /// Queues an effect: an action, such as a write or a send, that the executor performs after the shard returns.
    pub fn effect(&mut self, effect: Effect<P>) {
        self.turn.effects.push(effect);
    }

    /// Returns the effect list, for callers that emit several effects.
    pub fn effects(&mut self) -> &mut Vec<Effect<P>> {
        self.turn.effects
    }

    /// Reports a broken invariant to the operator.
    pub fn alarm(&mut self, alarm: ShardAlarm) {
        let group = self.group.id;
        self.effect(Effect::Alarm { group, alarm });
    }

    /// Proposes an entry. If this fails, the entry was not written anywhere.
    pub fn propose(
        &mut self,
        body: EntryBody,
        payload: Option<P>,
    ) -> Result<EntryId, ProposeError> {
        self.group.propose(body, payload, self.turn)
    }

    /// Starts a check that this replica still leads, and returns the check's number, which a majority must confirm.
    /// Returns `None` if this replica does not consider itself the leader.
    pub fn confirm(&mut self) -> Option<Round> {
        let Stage::Open(raft) = &mut self.group.stage else {
            return None;
        };
        raft.confirm(self.turn.outputs).ok()
    }

    /// Returns whether this replica holds a leader lease, and so may answer without [`Context::confirm`].
    pub fn has_lease(&self) -> bool {
        self.group.has_lease(self.turn)
    }

    /// Returns whether writes must wait for an unsafe recovery: see [`Group::is_recovering`].
    pub fn is_recovering(&self) -> bool {
        self.group.is_recovering(self.turn.now.monotonic)
    }

    /// Forces this replica to take over a Raft group that has lost its majority (unsafe recovery): see
    /// [`raftline_raft::Raft::recover`].
    pub fn recover(&mut self, term: Term, membership: Membership) {
        if let Stage::Open(raft) = &mut self.group.stage {
            raft.recover(self.turn.now.monotonic, term, membership, self.turn.outputs);
        }
    }

    /// Sets whether this replica, as the leader, asks its followers to acknowledge entries before their fsync as well
    /// as after it.
    pub fn want_acks(&mut self, wanted: AckWanted) {
        if let Stage::Open(raft) = &mut self.group.stage {
            raft.set_ack_wanted(wanted);
        }
    }

    /// Delays announcing commits to followers: see [`Group::hold_commit_notices`].
    pub fn hold_commit_notices(&mut self) {
        self.group.hold_commit_notices(self.turn);
    }

    /// Tells the leader that this follower serves a consumer: see [`Group::announce_readers`].
    pub fn announce_readers(&mut self) {
        self.group.announce_readers(self.turn);
    }

    /// Hides the records below `offset` from readers, because a committed log entry has ordered their deletion.
    pub fn trim_to(&mut self, offset: Offset) {
        self.group.tail.trim_to(offset);
    }

    /// Leaves the records below `offset` to the bucket: see [`Tail::trim_local`].
    pub fn trim_local(&mut self, offset: Offset) {
        self.group.tail.trim_local(offset);
    }
}
