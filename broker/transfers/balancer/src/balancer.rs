//! Decides when to plan, and carries the plans out.

mod execution;
mod splits;
mod survey;
#[cfg(test)]
mod tests;
mod watch;

use crate::action::Action;
use crate::layout::{Layout, Liveness, Mobility};
use crate::limits::{BUSY_TICK, IDLE_TICK, PLAN_INTERVALS, PLAN_LIFETIME_INTERVALS};
use crate::observation::Observation;
use crate::plan::{Plan, Task};
use crate::planner;
use crate::status::{Delay, MoveState, Pause, Rebalance, RebalanceState, Status};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;
use raftline_collections::CollectOrdered;
use raftline_proto::balancer::BalancerSettings;
use raftline_proto::ids::{Index, NodeId};
use raftline_proto::time::Monotonic;
use raftline_shard::controller::broker_configs::leader_priority;
use survey::Origin;
use watch::Watch;

/// The balancer of one controller term. All state that must outlive it is in the metadata.
#[derive(Debug, Default)]
pub struct Balancer {
    watch: Watch,
    status: Status,
    /// The premises of the last plan, or `None` if that plan is void.
    premises: Option<Premises>,
    /// The brokers that were above the usage limit at the last plan.
    full_brokers: BTreeSet<NodeId>,
    /// Whether the requested rebalance needs another plan before it may end.
    is_plan_partial: bool,
    planned: Monotonic,
    /// The last time at which a running move changed its state.
    last_progress: Monotonic,
    /// The metadata version that was last searched for running moves.
    searched: Option<Index>,
    /// The last cancellation that has been applied to the rebalance.
    cancelled_at: Option<i64>,
}

/// The facts on which a plan rests. When one changes, its waiting moves are planned again.
#[derive(Debug, PartialEq, Eq)]
struct Premises {
    origin: Origin,
    task: Task,
    settings: BalancerSettings,
    brokers: Vec<BrokerPremises>,
}

#[derive(Debug, PartialEq, Eq)]
struct BrokerPremises {
    node: NodeId,
    liveness: Liveness,
    is_closed: bool,
    is_unsteady: bool,
    leader_priority: u32,
}

impl Balancer {
    /// Returns the next changes. Call it again only once the controller has answered them, and the metadata shows the
    /// accepted ones. A call may take a second in a very large cluster.
    pub fn tick(&mut self, observation: &Observation<'_>) -> Vec<Action> {
        self.watch.update(observation);
        self.status.pause = self.watch.pause(observation);
        self.status.delay = self.watch.delay(observation);
        self.status.lost = self
            .watch
            .nodes()
            .filter(|node| self.watch.liveness(observation, *node) == Liveness::Lost)
            .collect();

        self.follow_moves(observation);
        self.follow_operator(observation);

        let mut actions = Vec::new();
        if let Some(rebalance) = &self.status.rebalance {
            let is_cancelled = rebalance.state == RebalanceState::Cancelled;
            actions = rebalance.cancellations(observation, &self.watch, is_cancelled);
        }

        if self.status.pause.is_some() {
            self.premises = None;
            self.status.obstacles.clear();
            return actions;
        }

        // The next plan must see the effect of the cancellations.
        if actions.is_empty() {
            self.plan_if_due(observation, &mut actions);
            self.advance(observation, &mut actions);
        }

        actions
    }

    /// Returns the time until the next tick.
    #[must_use]
    pub fn tick_interval(&self, settings: &BalancerSettings) -> Duration {
        let is_busy = self.running().is_some() && self.status.pause.is_none();

        settings
            .report_interval
            .min(if is_busy { BUSY_TICK } else { IDLE_TICK })
    }

    /// Returns the state as of the last tick.
    #[must_use]
    pub const fn status(&self) -> &Status {
        &self.status
    }

    /// Plans a task as an operator's request would, and starts nothing.
    #[must_use]
    pub fn preview(&self, observation: &Observation<'_>, task: &Task) -> Plan {
        let origin = match task {
            Task::Rebalance | Task::Repair => Origin::Request(observation.now.wall.0),
            Task::Add(_) | Task::Drain(_) | Task::Replicate { .. } => Origin::Command,
        };
        let layout = survey::layout(observation, &self.watch, origin);

        planner::plan(&layout, task, observation.settings())
    }

    fn running(&self) -> Option<&Rebalance> {
        self.status
            .rebalance
            .as_ref()
            .filter(|rebalance| rebalance.state == RebalanceState::Running)
    }

    /// Starts a new rebalance, which takes over the running moves of the previous one.
    fn begin(&mut self, observation: &Observation<'_>) {
        let requested_at = observation.image.balancer.requested_at;
        let mut moves = self
            .status
            .rebalance
            .take()
            .map(|previous| previous.moves)
            .unwrap_or_default();
        moves.retain(|(_, state)| *state == MoveState::Running);

        self.status.rebalance = Some(Rebalance {
            started_at: requested_at.unwrap_or(observation.now.wall.0),
            is_requested: requested_at.is_some(),
            state: RebalanceState::Running,
            moves,
            brokers: Vec::new(),
        });
    }

    fn follow_moves(&mut self, observation: &Observation<'_>) {
        let idle = observation.now.monotonic.since(self.last_progress);
        if let Some(rebalance) = &mut self.status.rebalance
            && rebalance.follow(observation, idle)
        {
            self.last_progress = observation.now.monotonic;
        }

        // The sizes of inherited moves come from the reports.
        let applied = observation.image.applied;
        if self.status.pause == Some(Pause::FirstReports)
            || self.searched.replace(applied) == Some(applied)
        {
            return;
        }

        let unlisted = execution::unlisted_moves(observation, self.status.rebalance.as_ref());
        if unlisted.is_empty() {
            return;
        }

        // The previous controller may have failed between an operator's cancellation and its execution.
        let cancelled_at = observation.image.balancer.cancelled_at;
        let predates_cancellation = unlisted
            .iter()
            .filter_map(|running| observation.partition(&running.partition)?.current_mark())
            .any(|mark| cancelled_at.is_some_and(|at| mark.at <= at));
        self.cancelled_at = cancelled_at.filter(|_| !predates_cancellation);

        if self.running().is_none() {
            self.begin(observation);
        }
        if let Some(rebalance) = &mut self.status.rebalance {
            rebalance.moves.extend(
                unlisted
                    .into_iter()
                    .map(|running| (running, MoveState::Running)),
            );
        }
    }

    /// Applies a new request or cancellation.
    fn follow_operator(&mut self, observation: &Observation<'_>) {
        let state = &observation.image.balancer;
        let earlier_cancellation = core::mem::replace(&mut self.cancelled_at, state.cancelled_at);

        if let Some(requested_at) = state.requested_at {
            let is_known = self.status.rebalance.as_ref().is_some_and(|rebalance| {
                rebalance.is_requested && rebalance.started_at == requested_at
            });
            if !is_known {
                self.begin(observation);
            }
            return;
        }

        let Some(rebalance) = &mut self.status.rebalance else {
            return;
        };

        let is_cancelled =
            state.cancelled_at.is_some() && state.cancelled_at != earlier_cancellation;
        if is_cancelled && rebalance.state == RebalanceState::Running {
            rebalance.state = RebalanceState::Cancelled;
        }
        if is_cancelled || !state.settings.is_automatic {
            rebalance.drop_waiting_moves();
        }
    }

    fn premises(&self, observation: &Observation<'_>) -> Premises {
        let state = &observation.image.balancer;
        let origin = state
            .requested_at
            .map_or(Origin::Automatic, Origin::Request);
        let is_delayed = origin == Origin::Automatic && self.status.delay.is_some();

        let brokers = self.watch.nodes().map(|node| BrokerPremises {
            node,
            liveness: self.watch.liveness(observation, node),
            is_closed: survey::is_closed(observation, origin, node),
            is_unsteady: survey::is_unsteady(observation, &self.watch, origin, node),
            leader_priority: leader_priority(observation.image, node),
        });

        Premises {
            origin,
            task: if is_delayed {
                Task::Repair
            } else {
                Task::Rebalance
            },
            settings: state.settings,
            brokers: brokers.collect(),
        }
    }

    fn is_plan_outdated(&self, observation: &Observation<'_>) -> bool {
        let now = observation.now.monotonic;
        let age = now.since(self.planned);
        let period = observation.intervals(PLAN_INTERVALS);

        match self.running() {
            Some(rebalance) if self.is_plan_partial && !rebalance.has(MoveState::Waiting) => {
                age >= observation.intervals(1)
            }
            Some(rebalance) if rebalance.is_requested || rebalance.has(MoveState::Waiting) => {
                let has_new_full_broker = !full_brokers(observation).is_subset(&self.full_brokers);
                has_new_full_broker || age >= observation.intervals(PLAN_LIFETIME_INTERVALS)
            }
            _ => age >= period && now.since(self.last_progress) >= period,
        }
    }

    fn plan_if_due(&mut self, observation: &Observation<'_>, actions: &mut Vec<Action>) {
        let premises = self.premises(observation);
        if self.premises.as_ref() == Some(&premises) && !self.is_plan_outdated(observation) {
            return;
        }

        let mut layout = survey::layout(observation, &self.watch, premises.origin);
        for broker in &mut layout.brokers {
            broker.is_filling = self
                .running()
                .is_some_and(|rebalance| rebalance.is_filling(broker.node));
        }

        let plan = planner::plan(&layout, &premises.task, &premises.settings);
        let is_automatic = premises.origin == Origin::Automatic && premises.settings.is_automatic;

        if is_automatic && self.running().is_none() {
            if !plan.moves.is_empty() {
                self.begin(observation);
            } else if let Some(split) = splits::load_split(observation, &layout, &plan) {
                actions.push(split);
                self.watch.disturb(observation.now.monotonic);
            }
        }

        if is_automatic || premises.origin != Origin::Automatic {
            self.enqueue(&plan, layout.partitions.len());
        }

        self.is_plan_partial =
            premises.origin != Origin::Automatic && self.awaits_partitions(observation, &layout);
        self.status.obstacles = plan.obstacles;
        self.status.brokers = plan.brokers;
        self.premises = Some(premises);
        self.full_brokers = full_brokers(observation);
        self.planned = observation.now.monotonic;
    }

    /// Returns whether some partitions cannot move yet, because a broker is down but not lost, or because the reports
    /// may predate the elections after a restart or a controller failover.
    fn awaits_partitions(&self, observation: &Observation<'_>, layout: &Layout) -> bool {
        let lacks_leaders = layout
            .partitions
            .iter()
            .any(|partition| partition.mobility == Mobility::Leaderless);

        matches!(self.status.delay, Some(Delay::BrokerDown { .. }))
            || (lacks_leaders && self.watch.has_recent_start(observation))
    }

    /// Replaces the running rebalance's waiting moves with those of a new plan.
    fn enqueue(&mut self, plan: &Plan, partition_count: usize) {
        let rebalance = self.status.rebalance.as_mut();
        let Some(rebalance) =
            rebalance.filter(|rebalance| rebalance.state == RebalanceState::Running)
        else {
            return;
        };

        // One stuck move can keep a rebalance open for weeks, so its history needs a bound.
        rebalance.forget_waiting_moves();
        if rebalance.moves.len() > partition_count {
            rebalance
                .moves
                .retain(|(_, state)| matches!(state, MoveState::Running | MoveState::Transferring));
        }
        rebalance.moves.extend(
            plan.moves
                .iter()
                .map(|planned| (planned.clone(), MoveState::Waiting)),
        );

        let first_forecasts = core::mem::replace(&mut rebalance.brokers, plan.brokers.clone());
        for forecast in &mut rebalance.brokers {
            if let Some(first) = first_forecasts
                .iter()
                .find(|first| first.node == forecast.node)
            {
                forecast.before = first.before;
            }
        }
    }

    /// Starts the next moves, or ends the rebalance.
    fn advance(&mut self, observation: &Observation<'_>, actions: &mut Vec<Action>) {
        let Some(rebalance) = &mut self.status.rebalance else {
            return;
        };

        if rebalance.state == RebalanceState::Running {
            rebalance.start_moves(observation, actions);

            let has_moves = rebalance.has(MoveState::Waiting)
                || rebalance.has(MoveState::Running)
                || rebalance.has(MoveState::Transferring);
            if !has_moves && !self.is_plan_partial {
                rebalance.state = RebalanceState::Finished;
            }
        }

        let state = &observation.image.balancer;
        if rebalance.state == RebalanceState::Finished && state.requested_at.is_some() {
            actions.push(Action::Finish((**state).clone()));
        }
    }
}

fn full_brokers(observation: &Observation<'_>) -> BTreeSet<NodeId> {
    let percent = observation.settings().usage_percent_max;
    let is_full = |node: &NodeId| {
        observation.report(*node).is_some_and(|report| {
            report.disk.excess(percent) > 0 || report.memory.excess(percent) > 0
        })
    };

    observation
        .alive
        .iter()
        .copied()
        .filter(is_full)
        .collect_set()
}
