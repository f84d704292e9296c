//! What a damaged replica does about it (docs/decisions/0024). It is closed meanwhile: it neither votes nor leads nor serves clients.
//!
//! It asks the others for the range that it lacks, one after the other. That needs no majority. If nobody helps, a partition has it
//! rebuilt as a whole (`Group::take_damage`), and goes on asking, less and less often: a rebuild does need one.
//!
//! The coordinator's replica discards its log instead, which is small, once a leader has shown that the group has a majority without it.

use super::{Group, Stage, Turn};
use crate::limits::RECOVERY_LEVEL;
use crate::types::{Effect, RepairOrder, RepairOutcome, SideMessage};
use alloc::vec::Vec;
use raftline_proto::ids::{EntryRange, GroupId, NodeId};
use raftline_proto::time::Monotonic;

/// How far a damaged replica is.
#[derive(Debug)]
pub(super) struct Healing {
    /// What the others are asked for.
    range: Option<EntryRange>,
    /// With which a leader is asked for a ReadIndex.
    ticket: u64,
    /// How often that was asked.
    asked: u32,
    /// A leader has answered while the executor was at work.
    has_majority: bool,
    /// When to ask again; `None` while the executor is at work, or there is nothing to ask.
    pub(super) due: Option<Monotonic>,
}

impl Healing {
    pub(super) fn begin<P>(group: GroupId, turn: &mut Turn<'_, P>) -> Self {
        turn.effects.push(Effect::Repair { group, order: RepairOrder::Locate });
        // Those of reads count up from the same number.
        let ticket = turn.config.boot.0.wrapping_sub(turn.now.monotonic.0);
        Self { range: None, ticket, asked: 0, has_majority: false, due: None }
    }

    /// Whether it is time for a rebuild.
    pub(super) const fn is_in_vain(&self) -> bool {
        self.asked > ASKED_MAX
    }
}

impl Group {
    fn healing(&mut self) -> Option<&mut Healing> {
        self.stage.closed_mut()?.healing.as_deref_mut()
    }

    /// The executor has gone a step, and the log is not whole yet.
    pub fn repair_went(&mut self, outcome: RepairOutcome, now: Monotonic, wait: core::time::Duration) {
        let may_discard = self.id == GroupId::COORDINATOR;
        let Some(healing) = self.healing() else { return };
        match outcome {
            RepairOutcome::Lacks(range) if healing.range != Some(range) => {
                *healing =
                    Healing { range: Some(range), asked: 0, has_majority: false, due: Some(now), ..*healing };
            }
            RepairOutcome::Lacks(_) => {
                healing.due = Some(now + wait * healing.asked.saturating_sub(ASKED_MAX).min(WAITS_MAX))
            }
            RepairOutcome::Failed => {
                (healing.asked, healing.due) =
                    (ASKED_MAX + 1, (may_discard || healing.range.is_some()).then_some(now + wait))
            }
            RepairOutcome::Done => {}
        }
    }

    /// Another replica has answered a request for entries.
    pub fn told_range<P>(&mut self, range: EntryRange, entries: Option<P>, turn: &mut Turn<'_, P>) {
        if self.awaits(|healing| healing.range == Some(range)) {
            match entries {
                Some(entries) => {
                    turn.effects.push(Effect::Repair { group: self.id, order: RepairOrder::Patch(entries) })
                }
                None => self.repair_went(
                    RepairOutcome::Lacks(range),
                    turn.now.monotonic,
                    turn.config.timings.election_max,
                ),
            }
        }
    }

    /// A leader has answered a ReadIndex. If this replica asked that while it was closed, the others are a majority.
    pub fn told_of_majority<P>(&mut self, ticket: u64, turn: &mut Turn<'_, P>) {
        let group = self.id;
        let Some(healing) = self.healing().filter(|it| group == GroupId::COORDINATOR && it.ticket == ticket)
        else {
            return;
        };
        healing.has_majority = healing.due.take().is_none();
        if !healing.has_majority {
            turn.effects.push(Effect::Repair { group, order: RepairOrder::Discard });
        }
    }

    /// Whether such an answer was waited for. It is not any more.
    fn awaits(&mut self, has_asked: impl Fn(&Healing) -> bool) -> bool {
        self.healing().is_some_and(|healing| has_asked(healing) && healing.due.take().is_some())
    }

    /// Asks for help, or tells that the replica is open again, if it is time.
    pub fn tick_healing<P>(&mut self, turn: &mut Turn<'_, P>) {
        let (now, wait) = (turn.now.monotonic, turn.config.timings.election_max);
        if let Stage::Open(raft) = &self.stage
            && self.reopened.take_if(|due| *due <= now).is_some()
            && raft.leader().is_none()
        {
            self.reopened = Some(now + wait);
            send(self.id, &self.others_up(turn), SideMessage::Reopened, turn);
        }
        if self.healing().and_then(|healing| healing.due).is_none_or(|due| now < due) {
            return;
        }
        let (group, others) = (self.id, self.others_up(turn));
        let Some(healing) = self.healing() else { return };
        if healing.has_majority {
            let ticket = healing.ticket;
            return self.told_of_majority(ticket, turn);
        }
        if group == GroupId::COORDINATOR && healing.is_in_vain() {
            send(group, &others, SideMessage::ReadIndex { ticket: healing.ticket }, turn);
        }
        if let Some(range) = healing.range.filter(|_| !others.is_empty()) {
            send(
                group,
                &[others[healing.asked as usize % others.len()]],
                SideMessage::FetchRange(range),
                turn,
            );
            healing.asked += 1;
        }
        healing.due = Some(now + wait * healing.asked.saturating_sub(ASKED_MAX).clamp(1, WAITS_MAX));
    }

    /// The other nodes with a replica that answer.
    fn others_up<P>(&self, turn: &Turn<'_, P>) -> Vec<NodeId> {
        let has_replica = |node: &NodeId| self.id == GroupId::COORDINATOR || self.replicas.contains(node);
        turn.peers.alive().iter().copied().filter(|node| *node != self.node && has_replica(node)).collect()
    }
}

fn send<P>(group: GroupId, nodes: &[NodeId], message: SideMessage, turn: &mut Turn<'_, P>) {
    let understand = nodes.iter().filter(|node| turn.peers.knows(**node, RECOVERY_LEVEL));
    turn.effects.extend(understand.map(|to| Effect::SendSide { group, to: *to, message }));
}

/// So often a range is asked for before the replica is rebuilt: twice of each of two others.
const ASKED_MAX: u32 = 4;
/// The longest pause between two requests, in election timeouts.
const WAITS_MAX: u32 = 10;
