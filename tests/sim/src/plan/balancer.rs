//! The part of a plan that concerns the balancer.

use std::time::Duration;

use raftline_proto::balancer::BalancerSettings;
use raftline_proto::ids::NodeId;

use super::{Fault, Plan};
use crate::random::{Odds, Random};

/// The balancer's settings, and the cluster that it balances.
#[derive(Clone, Copy, Debug)]
pub struct BalancerLoad {
    pub settings: BalancerSettings,
    /// The script that replaces the random faults, if any.
    pub scenario: Option<Scenario>,
    /// The number of racks. With zero, no broker has one.
    pub racks: u32,
    /// The number of extra partitions, which have only synthetic load.
    pub spare_partitions: u32,
}

/// A disturbance of a balanced cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    Flapping,
    RollingRestart,
    PermanentLoss,
}

impl Plan {
    /// Returns the rack with which a node registers.
    #[must_use]
    pub fn rack(&self, node: NodeId) -> Option<String> {
        let number = node.0.checked_rem(self.upkeep.balancer?.racks)?;
        Some(format!("rack-{number}"))
    }

    /// Turns the automatic mode on, with periods of a few seconds. The seed's last digit selects the scenario.
    pub(super) fn draw_balancer(&mut self, rng: &mut Random) {
        let millis = Duration::from_millis;
        let scenario = match self.seed % 10 {
            0 => Some(Scenario::Flapping),
            1 => Some(Scenario::RollingRestart),
            2 => Some(Scenario::PermanentLoss),
            _ => None,
        };

        self.nodes = self
            .nodes
            .clamp(*rng.pick(&[4, 5, 6]).expect("not empty"), 6);
        self.safety = (self.safety * 2).min(Duration::from_secs(16));
        self.load.pause *= 2;
        self.is_watched = false;

        let election = self.timings.election_max;
        self.timings.preferred_after = Some(rng.span(election, election * 2));

        if scenario.is_some() {
            self.remove_disturbances();
        }

        // A metadata recovery needs a survivor that holds every partition.
        let mut spare_partitions = *rng.pick(&[3, 5, 8]).expect("not empty");
        if self.has(Fault::LostBrokers) {
            self.nodes = 4;
            spare_partitions = 1;
        }

        self.upkeep.balancer = Some(BalancerLoad {
            settings: BalancerSettings {
                is_automatic: true,
                report_interval: millis(100),
                replace_after: millis(rng.between(1500, 2500)),
                cooldown: millis(rng.between(1000, 2000)),
                copies_per_broker: if rng.coin() { 1 } else { 2 },
                ..BalancerSettings::default()
            },
            scenario,
            racks: *rng.pick(&[0, 0, 2, 3]).expect("not empty"),
            spare_partitions,
        });
    }

    /// Removes the faults and the clients that could justify a move.
    fn remove_disturbances(&mut self) {
        self.faults.clear();
        self.short_reigns = Odds::NEVER;
        self.network = self.network.quiet();
        self.disks.stall = Odds::NEVER;
        self.founders = self.founders.max(3);

        // With a tiny limit, a copy hardly outruns the producers.
        self.in_flight_bytes_max = raftline_shard::limits::IN_FLIGHT_BYTES_MAX;

        self.upkeep.moving = None;
        self.upkeep.meddling = None;
        self.upkeep.redis = None;

        // A scenario lasts much longer than the faults do.
        self.safety = self.grace;
        self.load.pause *= 3;
        self.upkeep.registering = None;
        self.transactions = None;
    }
}
