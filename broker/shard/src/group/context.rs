//! What the kind of a group has at hand while it is told something, or asked.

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

/// A group for those who decide what is in its log: they look at it, propose, and have effects carried out. What the engine
/// says to that reaches them when they are done.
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

    /// Whether this node takes writes.
    pub fn admission(&self) -> WriteAdmission {
        self.turn.admission
    }

    /// The group, for those who look at it beside a turn, too.
    pub fn group(&self) -> &Group {
        self.group
    }

    pub fn tail(&self) -> &Tail {
        &self.group.tail
    }

    /// Whether the log is open and this replica takes part.
    pub fn is_open(&self) -> bool {
        matches!(self.group.stage, Stage::Open(_))
    }

    /// Whether this replica leads.
    pub fn leads(&self) -> bool {
        self.group.leading.is_some()
    }

    /// This replica's term; zero while it is not open.
    pub fn term(&self) -> Term {
        self.status().map_or(Term::ZERO, |status| status.term())
    }

    /// Who leads, if known.
    pub fn leader(&self) -> Option<NodeId> {
        self.status().and_then(|status| status.leader())
    }

    /// How the group stands, if it is open.
    pub fn status(&self) -> Option<RaftStatus<'_>> {
        self.group.status()
    }

    /// All that answers go by, and where they go; or why this replica can tell nothing.
    pub fn served(&mut self) -> Result<(RaftStatus<'_>, &Tail, &mut Vec<Effect<P>>), FetchError> {
        match &self.group.stage {
            Stage::Open(raft) if self.group.is_witness(self.group.node) => {
                Err(FetchError::NotLeader { leader: raft.leader(), term: raft.term() })
            }
            Stage::Open(raft) => {
                let status = RaftStatus::of(raft, self.group.leading, self.group.node);
                Ok((status, &self.group.tail, &mut *self.turn.effects))
            }
            Stage::Opening(_) => Err(FetchError::NotLeader { leader: None, term: Term::ZERO }),
            Stage::Closed(closed) => Err(FetchError::Storage(closed.reason.clone())),
        }
    }

    /// Has something done.
    pub fn effect(&mut self, effect: Effect<P>) {
        self.turn.effects.push(effect);
    }

    /// Where effects go, for those who push many.
    pub fn effects(&mut self) -> &mut Vec<Effect<P>> {
        self.turn.effects
    }

    /// Tells the operator of something that cannot happen.
    pub fn alarm(&mut self, alarm: ShardAlarm) {
        let group = self.group.id;
        self.effect(Effect::Alarm { group, alarm });
    }

    /// Proposes an entry. One that is refused here has been written nowhere.
    pub fn propose(&mut self, body: EntryBody, payload: Option<P>) -> Result<EntryId, ProposeError> {
        self.group.propose(body, payload, self.turn)
    }

    /// Asks whether this replica still leads: the round that a majority will have followed it in. `None` if it does not lead
    /// as far as it knows itself.
    pub fn confirm(&mut self) -> Option<Round> {
        let Stage::Open(raft) = &mut self.group.stage else { return None };
        raft.confirm(self.turn.outputs).ok()
    }

    /// Whether this replica may answer as the leader without [`Context::confirm`].
    pub fn has_lease(&self) -> bool {
        self.group.has_lease(self.turn)
    }

    /// See [`raftline_raft::Raft::recover`].
    pub fn recover(&mut self, term: Term, membership: Membership) {
        if let Stage::Open(raft) = &mut self.group.stage {
            raft.recover(self.turn.now.monotonic, term, membership, self.turn.outputs);
        }
    }

    /// When followers are to answer: before their sync as well, or after it alone.
    pub fn want_acks(&mut self, wanted: AckWanted) {
        if let Stage::Open(raft) = &mut self.group.stage {
            raft.set_ack_wanted(wanted);
        }
    }

    /// Records below `offset` are deleted, by a committed command.
    pub fn trim_to(&mut self, offset: Offset) {
        self.group.tail.trim_to(offset);
    }
}
