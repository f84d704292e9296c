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

use super::admission::Admission;
use super::applications::Applications;
use super::audit::AuditLog;
use super::balancer::BalancerService;
use super::broker_liveness::BrokerLiveness;
use super::budgets::Budgets;
use super::connection_slots::ListenerSlots;
use super::groups::GroupCoordinators;
use super::health::Health;
use super::links::Links;
use super::local_node::LocalNode;
use super::partitions::Partitions;
use super::replicas::ReplicaQueries;
use super::request::Work;
use super::shares::ShareGroups;
use super::tables::Tables;
use super::tiering::Tiering;
use super::transactions::TransactionCoordinators;
use raftline_common::clock::Clock;
use raftline_config::security::Security;
use raftline_engine::telemetry::counters::DistributionSnapshot;
use raftline_engine::threads::handle::Shards;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_peer::Peers;
use std::sync::{Arc, OnceLock};
use traffic_shares::TrafficShares;

/// The service that collects all metrics when they are scraped.
pub struct Metrics {
    identity: Arc<Identity>,
    view: Arc<NodeView>,
    shards: Shards,
    peers: Peers,
    clock: Clock,
    reserve_bytes: u64,
    sources: MetricSources,
    shares: parking_lot::Mutex<TrafficShares>,
    /// The start time of the process, in seconds since 1970.
    began: OnceLock<f64>,
    /// The number of topics, and of consumer groups, that get their own metric series.
    series_max: usize,
}

/// The services that a scrape reads from.
pub(crate) struct MetricSources {
    pub(crate) admission: Arc<Admission>,
    pub(crate) applications: Arc<Applications>,
    pub(crate) audit: Arc<AuditLog>,
    pub(crate) balancer: Arc<BalancerService>,
    pub(crate) budgets: Arc<Budgets>,
    pub(crate) groups: Arc<GroupCoordinators>,
    pub(crate) health: Arc<Health>,
    pub(crate) links: Arc<Links>,
    pub(crate) liveness: Arc<BrokerLiveness>,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) replicas: Arc<ReplicaQueries>,
    pub(crate) security: Arc<Security>,
    pub(crate) slots: ListenerSlots,
    pub(crate) shares: Arc<ShareGroups>,
    pub(crate) tables: Arc<Tables>,
    pub(crate) tiering: Arc<Tiering>,
    pub(crate) transactions: Arc<TransactionCoordinators>,
}

impl Metrics {
    pub(crate) fn new(node: &LocalNode, sources: MetricSources, series_max: usize) -> Self {
        Self {
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            shards: node.shards.clone(),
            peers: node.peers.clone(),
            clock: node.clock,
            reserve_bytes: node.reserve_bytes,
            sources,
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
