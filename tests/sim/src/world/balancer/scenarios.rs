//! Waits for the balancer's moves to stop, and disturbs a balanced cluster by a script.

use std::time::Duration;

use raftline_balancer::limits::MEASURING_INTERVALS;
use raftline_balancer::status::RebalanceState;
use raftline_proto::balancer::BalancerSettings;
use raftline_proto::ids::NodeId;
use raftline_proto::metadata::PartitionRecord;

use crate::facts::Fact;
use crate::facts::balancer::BalancerFact;
use crate::marks::Mark;
use crate::plan::{BalancerLoad, Scenario};
use crate::world::World;

impl World {
    /// Runs the plan's scenario, if it has one.
    pub fn run_scenario(&mut self) {
        let Some(BalancerLoad {
            scenario: Some(scenario),
            settings,
            ..
        }) = self.plan.upkeep.balancer
        else {
            return;
        };

        self.await_balance();

        match scenario {
            Scenario::Flapping => {
                let node = self.any_node();
                self.restart_in_turn(&[node; 5], settings);
                self.mark(Mark::BrokerFlapped);
            }
            Scenario::RollingRestart => {
                self.restart_in_turn(&self.ids(), settings);
                self.mark(Mark::RestartedInTurn);
            }
            Scenario::PermanentLoss => {
                // The second loss also replaces replicas that are in their cooldown.
                self.lose_broker(settings);
                self.lose_broker(settings);
                self.mark(Mark::LostBrokerReplaced);
            }
        }
    }

    /// Runs until the balancer has been free to act for three cooldowns, and no replica list has changed in that time.
    /// That includes the order, which balancing by leader counts changes too.
    pub(in crate::world) fn await_balance(&mut self) {
        let Some(load) = self.plan.upkeep.balancer else {
            return;
        };

        let mut placements = self.placements();
        let mut quiet_since = self.now();
        let mut activity = String::new();

        self.await_no_complaint(BALANCE_WAIT, |world| {
            let earlier = std::mem::replace(&mut placements, world.placements());
            let changed = placements
                .iter()
                .find(|record| record.is_moving() || !earlier.contains(record));
            if let Some(latest) = changed
                .map(|record| format!("{record:?}"))
                .or_else(|| world.balancer_activity())
            {
                activity = latest;
                quiet_since = world.now();
            }

            let is_quiet = world.now().since(quiet_since) >= load.settings.cooldown * 3;
            (!is_quiet).then(|| format!("the moves have not stopped: {activity}"))
        });
    }

    /// Runs until `complaint` returns `None`. A complaint that remains after `limit` fails the run.
    pub(in crate::world) fn await_no_complaint(
        &mut self,
        limit: Duration,
        mut complaint: impl FnMut(&mut Self) -> Option<String>,
    ) {
        let deadline = self.now() + limit;

        while self.judge.violation.is_none()
            && let Some(what) = complaint(self)
        {
            if self.now() >= deadline {
                self.judge.fact(&Fact::NotLive {
                    what: &format!("after {limit:?}, {what}"),
                });
            }

            self.advance(POLL_INTERVAL);
        }
    }

    fn placements(&self) -> Vec<PartitionRecord> {
        let topics = self.users.image().topics.iter();
        topics.flat_map(|topic| topic.partitions.clone()).collect()
    }

    /// Describes the balancer's state, unless it is idle and free to act.
    fn balancer_activity(&self) -> Option<String> {
        let Some(driver) = self.balancing.drivers.values().next_back() else {
            return Some("no balancer runs".to_owned());
        };

        let state = &self.users.image().balancer;
        let status = driver.balancer.status();
        let running = status
            .rebalance
            .as_ref()
            .filter(|rebalance| rebalance.state == RebalanceState::Running);
        let is_free =
            state.settings.is_automatic && status.pause.is_none() && status.delay.is_none();

        (!is_free || running.is_some() || state.requested_at.is_some()).then(|| {
            format!(
                "{:?}, {:?}, {state:?}, {running:?}",
                status.pause, status.delay
            )
        })
    }

    /// Restarts the nodes one after the other. Until the end of the run, no replica may move.
    fn restart_in_turn(&mut self, nodes: &[NodeId], settings: BalancerSettings) {
        let measuring = settings.report_interval * MEASURING_INTERVALS;

        // The last moves still distort the smoothed traffic, which may hide another useful move.
        self.await_balance();
        self.judge.fact(&Fact::Balancer(BalancerFact::Balanced));

        for node in nodes {
            let downtime = self.rng.span(Duration::ZERO, settings.replace_after / 2);
            self.begin_outage(*node);
            self.advance(downtime);

            let uptime = self.rng.span(measuring / 4, measuring * 5 / 4);
            self.end_outage();
            self.advance(uptime);
        }
    }

    /// Keeps a broker down until other brokers hold all its replicas. It then returns, as the end of a run requires.
    fn lose_broker(&mut self, settings: BalancerSettings) {
        let mut holders = self.ids();
        holders.retain(|node| self.users.image().topics.replicas_on(*node) > 0);
        let Some(&node) = self.rng.pick(&holders) else {
            return;
        };

        self.begin_outage(node);
        self.await_no_complaint(settings.replace_after + REPLACEMENT_WAIT, |world| {
            let count = world.users.image().topics.replicas_on(node);
            (count > 0).then(|| format!("the lost node {node} still has {count} replicas"))
        });
        self.end_outage();
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time in which the moves must stop. It is at least 30 cooldowns.
const BALANCE_WAIT: Duration = Duration::from_secs(60);

/// The time for copying a lost broker's replicas, after the balancer has begun.
const REPLACEMENT_WAIT: Duration = Duration::from_secs(30);
