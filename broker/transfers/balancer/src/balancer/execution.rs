//! Starts a rebalance's moves a few at a time, and follows them in the metadata.

use super::survey::GroupReports;
use super::watch::{Watch, report_lifetime};
use crate::action::Action;
use crate::limits::{
    COPIES_PER_TICK, LEADER_WAIT, MEASURING_INTERVALS, TRANSFERS_PER_TICK, USAGE_PERCENT_ABORT,
    USAGE_PERCENT_CEILING,
};
use crate::observation::{Observation, PartitionView};
use crate::plan::Move;
use crate::status::{MoveState, Rebalance};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_proto::balancer::MoveReason;
use raftline_proto::ids::NodeId;
use raftline_shard::controller::broker_configs::preferred_leader;

/// The running copies to one broker.
#[derive(Clone, Copy, Default)]
struct Inflow {
    copies: u32,
    /// The copies that restore lost replicas. They do not wait for the others.
    restores: u32,
    disk_bytes: u64,
    memory_bytes: u64,
}

impl Rebalance {
    pub(super) fn has(&self, state: MoveState) -> bool {
        self.moves.iter().any(|(_, other)| *other == state)
    }

    pub(super) fn is_filling(&self, node: NodeId) -> bool {
        self.moves.iter().any(|(planned, state)| {
            *state == MoveState::Waiting
                && planned.reason == MoveReason::Fill
                && planned.subject == node
        })
    }

    pub(super) fn forget_waiting_moves(&mut self) {
        self.moves.retain(|(_, state)| *state != MoveState::Waiting);
    }

    pub(super) fn drop_waiting_moves(&mut self) {
        for (_, state) in &mut self.moves {
            if *state == MoveState::Waiting {
                *state = MoveState::Dropped;
            }
        }
    }

    /// Updates the running moves from the metadata and the reports. Returns whether one has advanced. `idle` is the time
    /// since that last happened.
    pub(super) fn follow(&mut self, observation: &Observation<'_>, idle: Duration) -> bool {
        let is_overdue = idle >= LEADER_WAIT + report_lifetime(observation);
        let mut has_advanced = false;

        for (running, state) in &mut self.moves {
            let before = *state;
            if !matches!(before, MoveState::Running | MoveState::Transferring) {
                continue;
            }

            let view = observation.partition(&running.partition).filter(|view| {
                view.current_mark().is_some()
                    && view.assignment_epoch() == running.assignment_epoch + 1
            });
            let awaits_leader = self.is_requested && running.from.first() != running.to.first();
            let is_copy = running.targets().next().is_some();

            *state = match view {
                None => MoveState::Dropped,
                Some(view) if view.record.is_moving() => MoveState::Running,
                Some(view) if !awaits_leader || has_preferred_leader(observation, view) => {
                    MoveState::Done
                }
                Some(_) if before == MoveState::Running || !is_overdue => MoveState::Transferring,
                Some(_) if is_copy => MoveState::Done,
                Some(_) => MoveState::Dropped,
            };
            has_advanced |= *state != before;
        }

        has_advanced
    }

    /// Cancels the copies that an operator has cancelled, and those whose target has failed or is nearly full.
    pub(super) fn cancellations(
        &self,
        observation: &Observation<'_>,
        watch: &Watch,
        is_cancelled: bool,
    ) -> Vec<Action> {
        let is_full = |node| {
            observation
                .report(node)
                .is_some_and(|report| report.disk.excess(USAGE_PERCENT_ABORT) > 0)
        };
        let has_failed = |node| watch.downtime(node) >= observation.intervals(MEASURING_INTERVALS);

        let mut actions = Vec::new();
        for (running, _) in self
            .moves
            .iter()
            .filter(|(_, state)| *state == MoveState::Running)
        {
            let is_unwanted = is_cancelled && running.reason != MoveReason::LostReplica;
            let is_hopeless = running
                .targets()
                .any(|node| is_full(node) || has_failed(node));

            if (is_unwanted || is_hopeless)
                && observation
                    .partition(&running.partition)
                    .is_some_and(is_reversible)
            {
                actions.push(Action::Cancel(running.clone()));
            }
        }

        actions
    }

    /// Starts the waiting moves for which their targets have the capacity.
    pub(super) fn start_moves(&mut self, observation: &Observation<'_>, actions: &mut Vec<Action>) {
        let mut inflows = BTreeMap::new();
        for (running, _) in self
            .moves
            .iter()
            .filter(|(_, state)| *state == MoveState::Running)
        {
            add_inflow(&mut inflows, running);
        }

        let mut transfers_left = TRANSFERS_PER_TICK;
        let mut copies_left = COPIES_PER_TICK;

        for (planned, state) in &mut self.moves {
            if *state != MoveState::Waiting {
                continue;
            }

            let is_copy = planned.targets().next().is_some();
            let budget = if is_copy {
                &mut copies_left
            } else {
                &mut transfers_left
            };
            if *budget == 0 {
                continue;
            }

            *state = next_state(observation, &inflows, planned);
            if *state == MoveState::Running {
                *budget -= 1;
                add_inflow(&mut inflows, planned);
                actions.push(Action::Start(planned.clone()));
            }
        }
    }
}

/// Returns whether the partition's preferred leader has reported that it leads.
fn has_preferred_leader(observation: &Observation<'_>, view: PartitionView<'_>) -> bool {
    let preferred = preferred_leader(observation.image, view.record);
    let Some(report) = preferred.and_then(|node| observation.report(node)) else {
        return false;
    };

    report
        .replicas
        .iter()
        .any(|load| load.group == view.record.group && load.is_leader)
}

/// Returns false for a move that replaces a removed broker, because cancelling it would lower the replication factor.
fn is_reversible(view: PartitionView<'_>) -> bool {
    let before = view
        .record
        .changes
        .as_ref()
        .map_or(0, |changes| changes.before.len());

    before == view.record.wanted().count()
}

fn add_inflow(inflows: &mut BTreeMap<NodeId, Inflow>, running: &Move) {
    for node in running
        .targets()
        .filter(|node| Some(*node) != running.witness)
    {
        let inflow = inflows.entry(node).or_default();

        inflow.copies += 1;
        inflow.restores += u32::from(running.reason == MoveReason::LostReplica);
        inflow.disk_bytes += running.disk_bytes;
        inflow.memory_bytes += running.memory_bytes;
    }
}

/// Decides whether a waiting move starts now. The space is checked again, because the plan may be minutes old and may
/// count on space that another move has not freed yet.
fn next_state(
    observation: &Observation<'_>,
    inflows: &BTreeMap<NodeId, Inflow>,
    planned: &Move,
) -> MoveState {
    for node in planned
        .targets()
        .filter(|node| Some(*node) != planned.witness)
    {
        let inflow = inflows.get(&node).copied().unwrap_or_default();
        let competitors = if planned.reason == MoveReason::LostReplica {
            inflow.restores
        } else {
            inflow.copies
        };
        if competitors >= observation.settings().copies_per_broker {
            return MoveState::Waiting;
        }

        let has_space = observation.report(node).is_some_and(|report| {
            report.disk.has_space(
                inflow.disk_bytes + planned.disk_bytes,
                USAGE_PERCENT_CEILING,
            ) && report.memory.has_space(
                inflow.memory_bytes + planned.memory_bytes,
                USAGE_PERCENT_CEILING,
            )
        });
        if !has_space {
            return if inflow.copies > 0 {
                MoveState::Waiting
            } else {
                MoveState::Dropped
            };
        }
    }

    match observation.partition(&planned.partition) {
        Some(view) if view.assignment_epoch() == planned.assignment_epoch => MoveState::Running,
        _ => MoveState::Dropped,
    }
}

/// Returns the balancer's running copies that `rebalance` does not list. An earlier controller started them, or their
/// command committed after its timeout.
pub(super) fn unlisted_moves(
    observation: &Observation<'_>,
    rebalance: Option<&Rebalance>,
) -> Vec<Move> {
    let listed: Vec<&Move> = rebalance
        .iter()
        .flat_map(|rebalance| &rebalance.moves)
        .filter_map(|(running, state)| (*state == MoveState::Running).then_some(running))
        .collect();

    let mut reports = None;
    let mut moves = Vec::new();

    for view in observation
        .partitions()
        .filter(|view| view.record.is_moving())
    {
        let record = view.record;
        let (Some(mark), Some(changes), Some(target)) =
            (view.current_mark(), &record.changes, record.adding().next())
        else {
            continue;
        };

        let is_same = |other: &&Move| {
            other.partition.topic_id == view.topic.id && other.partition.index == view.index
        };
        if listed.iter().any(is_same) {
            continue;
        }

        let load = reports
            .get_or_insert_with(|| GroupReports::new(observation))
            .representative(record.group);
        let source = changes
            .leaving
            .first()
            .filter(|_| mark.reason != MoveReason::Fill);

        moves.push(Move {
            partition: view.name(view.topic.name.as_str().into()),
            assignment_epoch: mark.assignment_epoch.saturating_sub(1),
            from: changes.before.clone(),
            to: record.wanted().collect(),
            witness: record
                .adding()
                .find(|node| changes.witnesses.contains(node)),
            reason: mark.reason,
            subject: source.copied().unwrap_or(target),
            disk_bytes: load.disk_bytes,
            memory_bytes: load.memory_bytes,
        });
    }

    moves
}
