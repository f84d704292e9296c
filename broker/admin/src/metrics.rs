//! Collects the broker's metrics for a scrape. A test checks that `docs/metrics.md` lists the same metrics.
//!
//! `table` declares every metric. `collector`, `topics`, `groups`, `tables`, `transactions` and `traffic_shares` read
//! the values, and `exposition` formats them.

mod applications;
mod balancer;
mod collector;
pub mod exposition;
pub(crate) mod groups;
mod links;
mod shares;
pub(crate) mod table;
mod tables;
mod tiering;
mod topics;
mod traffic_shares;
mod transactions;

use crate::balancer::BalancerService;
use crate::health::Health;
use crate::links::Links;
use raftline_engine::telemetry::counters::DistributionSnapshot;
use raftline_engine::threads::handle::Shards;
use raftline_services::broker::Broker;
use raftline_services::local_node::LocalNode;
use raftline_services::request::Work;
use std::sync::{Arc, OnceLock};
use traffic_shares::TrafficShares;

/// The service that collects all metrics when they are scraped.
pub struct Metrics {
    shards: Shards,
    broker: Arc<Broker>,
    balancer: Arc<BalancerService>,
    health: Arc<Health>,
    links: Arc<Links>,
    shares: parking_lot::Mutex<TrafficShares>,
    /// The start time of the process, in seconds since 1970.
    began: OnceLock<f64>,
    /// The number of topics, and of consumer groups, that get their own metric series.
    series_max: usize,
}

impl Metrics {
    pub(crate) fn new(
        node: &LocalNode,
        broker: &Arc<Broker>,
        (balancer, health, links): (&Arc<BalancerService>, &Arc<Health>, &Arc<Links>),
        series_max: usize,
    ) -> Self {
        Self {
            shards: node.shards.clone(),
            broker: Arc::clone(broker),
            balancer: Arc::clone(balancer),
            health: Arc::clone(health),
            links: Arc::clone(links),
            shares: <_>::default(),
            began: OnceLock::new(),
            series_max,
        }
    }
}

const WORKS: [(Work, &str); 5] = [
    (Work::Produce, "produce"),
    (Work::Fetch, "fetch"),
    (Work::Groups, "groups"),
    (Work::Describe, "describe"),
    (Work::Alter, "alter"),
];

/// One value of a metric, with its labels.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Sample {
    /// The label values, in the order of the metric's label names.
    pub(crate) labels: Vec<String>,
    pub(crate) value: SampleValue,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum SampleValue {
    Whole(u64),
    Fraction(f64),
    Times(DistributionSnapshot),
}
