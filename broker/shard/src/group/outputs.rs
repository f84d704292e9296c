//! Feeds a group's engine and carries out what it says, as effects for the executor. What of it concerns the group's kind
//! comes back as [`OutputNews`].

use super::tail::{TailEntry, TailError};
use super::{Group, Stage, Turn};
use crate::types::{DiskSpace, Effect, ShardAlarm};
use alloc::boxed::Box;
use alloc::vec::Vec;
use raftline_proto::entry::{EntryBody, EntryHeader, EntryInfo, EntryKind};
use raftline_proto::ids::{EntryId, Index, Membership, NodeId, Offset, Term};
use raftline_raft::Pursuit;
use raftline_raft::types::{
    Alarm, Entry, Input, LogStart, Message, Output, ProposeError, Role, Round, Urgency,
};

/// A leader's entries, and their bytes.
pub(crate) struct Received<P> {
    pub entries: Vec<EntryInfo>,
    pub payload: P,
}

/// What an output of the engine means to the group's kind.
pub(crate) enum OutputNews {
    /// Nothing.
    None,
    /// These were cut off the log again, the last first.
    Dropped(Vec<TailEntry>),
    /// The leader wants the log to be thrown away and begun anew, with this membership in force.
    Reset(LogStart, Option<Box<Membership>>),
    /// Entries through here are committed.
    Committed(Index),
    /// A majority holds entries through here in memory.
    Received(Index),
    /// A majority followed this leader after this round had begun.
    Confirmed(Round),
    /// The leader is another one, or this replica leads in another term.
    Leadership { leader: Option<NodeId>, leads: Option<Term> },
    /// Something that cannot happen did: the group is to be closed.
    Failed(ShardAlarm),
}

impl Group {
    /// Feeds the engine. Says whether there is one: what it says is in the turn's outputs.
    pub fn step<P>(&mut self, input: Input<'_>, turn: &mut Turn<'_, P>) -> bool {
        let Stage::Open(raft) = &mut self.stage else { return false };
        raft.step(turn.now.monotonic, input, turn.outputs);
        true
    }

    /// Gives leadership up, to nobody in particular.
    pub fn resign<P>(&mut self, turn: &mut Turn<'_, P>) {
        if let Stage::Open(raft) = &mut self.stage {
            raft.resign(turn.now.monotonic, turn.outputs);
        }
    }

    /// Goes on towards where the replicas are wanted, if this one leads. Gives who votes, and in which term, once they are there and somebody waits to
    /// hear it; and by which wish.
    pub fn pursue<P>(&mut self, turn: &mut Turn<'_, P>) -> Option<(Vec<NodeId>, Term, u64)> {
        let (Some(wanted), Stage::Open(raft), Some(term)) = (&self.wanted, &mut self.stage, self.leading)
        else {
            return None;
        };
        if self.shrinking.is_some() {
            return None;
        }
        let is_there = raft.pursue(turn.now.monotonic, wanted, turn.outputs) == Pursuit::Settled;
        let wish = self.wish.filter(|_| is_there)?;
        (self.reported.replace(term) != Some(term)).then(|| (wanted.voters.clone(), term, wish))
    }

    /// The members are others: the engine is to know of each whether it answers.
    fn meet_members<P>(&mut self, membership: &Membership, turn: &mut Turn<'_, P>) {
        let group = self.id;
        for node in membership.all().filter(|node| *node != self.node).collect::<Vec<_>>() {
            let is_up = self.counts_as_up(node);
            match (is_up, turn.peers.reaches(node, group)) {
                (false, true) => drop(self.step(Input::PeerUp { node }, turn)),
                (true, false) => drop(self.step(Input::PeerDown { node }, turn)),
                _ => {}
            }
        }
    }

    /// Lets the engine send what the turn brought.
    pub fn flush<P>(&mut self, turn: &mut Turn<'_, P>) {
        if let Stage::Open(raft) = &mut self.stage {
            raft.flush(turn.now.monotonic, turn.outputs);
        }
    }

    /// Proposes an entry. If it cannot follow the log as it is known here, the group will be closed.
    pub fn propose<P>(
        &mut self,
        body: EntryBody,
        payload: Option<P>,
        turn: &mut Turn<'_, P>,
    ) -> Result<EntryId, ProposeError> {
        let nobody = ProposeError::NotLeader { leader: None };
        let Stage::Open(raft) = &mut self.stage else { return Err(nobody) };
        if self.failure.is_some() {
            return Err(nobody);
        }
        let entry_bytes = raftline_proto::entry::HEADER_BYTES as u64 + u64::from(body.payload_bytes());
        let id = raft.propose(turn.now.monotonic, entry_bytes, None, turn.outputs)?;
        // All that the engine says to an entry without a membership is that it is to be appended.
        let said = turn.outputs.pop();
        debug_assert!(matches!(said, Some(Output::Append(_))), "{said:?}");
        let entry = EntryInfo::new(self.id, id, self.tail.end_offset(), body);
        if let Err(error) = self.tail.push(&entry) {
            self.failure = Some(Box::new(error.into()));
            return Err(nobody);
        }
        turn.effects.push(Effect::Append { entry, payload });
        Ok(id)
    }

    /// What stopped a proposal and closes the group.
    pub fn take_failure(&mut self) -> Option<ShardAlarm> {
        self.failure.take().map(|alarm| *alarm)
    }

    /// What no honest leader sends, found before the engine takes it in.
    pub fn check_entries(&self, entries: &[EntryInfo], has_payload: bool) -> Result<(), ShardAlarm> {
        if !entries.is_empty() && !has_payload {
            return Err(ShardAlarm::Unexpected("entries came without their bytes"));
        }
        if entries.iter().any(|entry| entry.header.group != self.id) {
            return Err(ShardAlarm::Unexpected("an entry of another group"));
        }
        for pair in entries.windows(2) {
            let (expected, found) = (pair[0].header.next_offset(), pair[1].header.base_offset);
            if expected != found {
                return Err(ShardAlarm::OffsetGap { entry: pair[1].header.id, expected, found });
            }
        }
        Ok(())
    }

    /// Takes a leader's message in, with what came beside it.
    pub fn message<P>(
        &mut self,
        from: NodeId,
        message: Message,
        entries: &[EntryInfo],
        turn: &mut Turn<'_, P>,
    ) -> bool {
        let entries: Vec<Entry> = entries.iter().map(plain_entry).collect();
        self.step(Input::Message { from, message, entries: &entries }, turn)
    }

    /// Carries out one output of the engine. `received` is what came with the message that it answers.
    pub fn carry_out<P>(
        &mut self,
        output: Output,
        received: &mut Option<Received<P>>,
        turn: &mut Turn<'_, P>,
    ) -> OutputNews {
        let group = self.id;
        match output {
            Output::SaveHardState(hard_state) => {
                turn.effects.push(Effect::SaveHardState { group, hard_state });
            }
            Output::Append(entry) => return self.append_own(entry, turn),
            Output::Accept { skip } => return self.accept(skip, received.take(), turn),
            Output::Truncate { from } => {
                turn.effects.push(Effect::Truncate { group, from });
                return OutputNews::Dropped(self.tail.truncate(from));
            }
            Output::Reset { start, membership } => return OutputNews::Reset(start, membership),
            Output::Replicate { to, term, previous, from, up_to, bytes_max, commit, ack, round, urgency } => {
                let message = Message::Append { term, previous, commit, ack, round };
                turn.effects.push(Effect::Replicate {
                    group,
                    to,
                    from,
                    up_to,
                    bytes_max,
                    message,
                    headers_only: self.is_witness(to),
                    urgency,
                });
            }
            Output::Send { to, message } => {
                turn.effects.push(Effect::Send { group, to, message, urgency: Urgency::Now })
            }
            Output::SendUnhurried { to, message } => {
                turn.effects.push(Effect::Send { group, to, message, urgency: Urgency::Unhurried })
            }
            Output::Committed { through } => {
                if let (Some(term), Stage::Open(raft)) = (self.leading, &self.stage)
                    && raft.id_at(self.tail.applied()).is_some_and(|before| before.term < term)
                {
                    turn.effects.push(Effect::FirstCommit { group, term });
                }
                return OutputNews::Committed(through);
            }
            Output::Received { through } => return OutputNews::Received(through),
            Output::Confirmed { through } => return OutputNews::Confirmed(through),
            Output::RoleChanged { role, term, leader } => {
                turn.effects.push(Effect::LeaderChanged { group, term, leader, role });
                let leads = (role == Role::Leader).then_some(term);
                if self.leading != leads {
                    return OutputNews::Leadership { leader, leads };
                }
            }
            Output::MembershipChanged(membership) => self.meet_members(&membership, turn),
            Output::Alarm(alarm) => match alarm {
                // This replica's own state cannot be trusted any more.
                Alarm::TwoLeaders { .. } | Alarm::TruncateCommitted { .. } | Alarm::Lost { .. } => {
                    return OutputNews::Failed(ShardAlarm::Raft(alarm));
                }
                // The peer's word is not taken, or it mends what was lost; nothing here is wrong.
                Alarm::Torn { .. }
                | Alarm::MatchPastEnd { .. }
                | Alarm::MalformedAppend { .. }
                | Alarm::NoTermLeft { .. } => {
                    turn.effects.push(Effect::Alarm { group, alarm: ShardAlarm::Raft(alarm) });
                }
            },
        }
        OutputNews::None
    }

    /// Appends what the engine itself wants in the log: a no-op, or a membership.
    fn append_own<P>(&mut self, entry: Entry, turn: &mut Turn<'_, P>) -> OutputNews {
        let body = entry.membership.map_or(EntryBody::NoOp, EntryBody::Membership);
        let entry = EntryInfo::new(self.id, entry.id, self.tail.end_offset(), body);
        match self.tail.push(&entry) {
            Ok(()) => turn.effects.push(Effect::Append { entry, payload: None }),
            Err(error) => return OutputNews::Failed(error.into()),
        }
        OutputNews::None
    }

    fn accept<P>(
        &mut self,
        skip: usize,
        received: Option<Received<P>>,
        turn: &mut Turn<'_, P>,
    ) -> OutputNews {
        let Some(Received { entries, payload }) = received else {
            return OutputNews::Failed(ShardAlarm::Unexpected(
                "the engine accepts entries that did not come",
            ));
        };
        let (skipped, taken) = entries.split_at(skip.min(entries.len()));
        let skip_bytes = skipped.iter().map(|entry| entry.header.entry_bytes()).sum();
        for entry in taken {
            if let Err(error) = self.tail.push(entry) {
                return OutputNews::Failed(error.into());
            }
        }
        let entries: Vec<EntryHeader> = taken.iter().map(|entry| entry.header).collect();
        if entries.iter().any(|entry| entry.kind == EntryKind::Data) && self.must_spare_disk(turn) {
            turn.effects.push(Effect::RefuseAppends { group: self.id });
        }
        turn.effects.push(Effect::Accept { group: self.id, entries, skip_bytes, payload });
        OutputNews::None
    }

    /// Returns true if this follower must stop copying records, to keep the last half of its disk reserve for metadata and votes.
    ///
    /// It still copies from a leader whose disk is full too. That leader accepts no new records, and its last ones must commit before
    /// retention or a new leader's first entry can.
    fn must_spare_disk<P>(&self, turn: &Turn<'_, P>) -> bool {
        matches!(turn.admission.disk, DiskSpace::Low { free_bytes, reserve_bytes } if free_bytes < reserve_bytes / 2)
            && self
                .status()
                .and_then(|status| status.leader())
                .is_some_and(|leader| turn.peers.has_room(leader))
    }

    /// The disk kept nothing after `last`: what was to follow was never durable and never sent.
    pub fn roll_back(&mut self, last: EntryId, next_offset: Offset) -> Vec<TailEntry> {
        match &self.stage {
            Stage::Open(_) => self.tail.roll_back(last, next_offset),
            Stage::Opening(_) | Stage::Closed(_) => Vec::new(),
        }
    }

    /// Throws the log away, and begins at `start`. Gives what was not applied yet, the last first.
    pub fn reset<P>(
        &mut self,
        start: LogStart,
        membership: Option<Box<Membership>>,
        turn: &mut Turn<'_, P>,
    ) -> Vec<TailEntry> {
        let dropped = self.tail.truncate(self.tail.applied().next());
        self.tail.reset(start);
        let membership = membership.filter(|membership| **membership != self.bootstrap());
        turn.effects.push(Effect::Reset { group: self.id, start, membership });
        dropped
    }
}

impl From<TailError> for ShardAlarm {
    fn from(error: TailError) -> Self {
        match error {
            TailError::Offset { entry, expected, found } => Self::OffsetGap { entry, expected, found },
            TailError::Index { .. } => Self::Unexpected("an entry's index does not follow"),
        }
    }
}

fn plain_entry(entry: &EntryInfo) -> Entry {
    let membership = match &entry.body {
        EntryBody::Membership(membership) => Some(membership.clone()),
        EntryBody::NoOp
        | EntryBody::Data(_)
        | EntryBody::Metadata(_)
        | EntryBody::Command(_)
        | EntryBody::Gap { .. }
        | EntryBody::Snapshot(_) => None,
    };
    Entry { id: entry.header.id, entry_bytes: entry.header.entry_bytes(), membership }
}
