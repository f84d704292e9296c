//! Constructs all services and bundles them for the APIs. No service depends on this module.

use super::admission::Admission;
use super::admission::gate::Gate;
use super::audit::AuditLog;
use super::audit_writer::AuditWriter;
use super::batches::BatchValidator;
use super::budgets::Budgets;
use super::clock_trust::ClockTrust;
use super::cluster::{Cluster, NewTopics};
use super::connection_slots::ListenerSlots;
use super::copy_checks::CopyChecks;
use super::forward::Forwarder;
use super::groups::GroupCoordinators;
use super::groups::routing::GroupRouter;
use super::health::Health;
use super::inspection::Inspection;
use super::leadership::LeaderTransfers;
use super::local_node::LocalNode;
use super::losses::DiskLossCheck;
use super::machines::Links;
use super::metrics::{MetricSources, Metrics};
use super::outlook::BrokerLiveness;
use super::partitions::Partitions;
use super::recovery_checks::RecoveryCheck;
use super::replicas::ReplicaQueries;
use super::schemas::SchemaRegistry;
use super::{reporting, second_hand};
use crate::clock::Clock;
use crate::config::Values;
use crate::engine::view::NodeView;
use crate::identity::Identity;
use crate::limits;
use crate::peer::Peers;
use crate::security::Security;
use raftline_machines::consumer_groups::limits::GroupsConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The services of one broker, and the read-only state that the APIs report from.
pub struct Broker {
    pub(crate) admission: Arc<Admission>,
    pub(crate) audit_writer: Arc<AuditWriter>,
    pub(crate) batches: BatchValidator,
    pub(crate) budgets: Arc<Budgets>,
    pub(crate) clock_trust: ClockTrust,
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) disk_loss: DiskLossCheck,
    pub(crate) group_router: GroupRouter,
    pub(crate) groups: Arc<GroupCoordinators>,
    pub(crate) health: Arc<Health>,
    pub(crate) inspection: Arc<Inspection>,
    pub(crate) leadership: LeaderTransfers,
    pub(crate) liveness: Arc<BrokerLiveness>,
    pub(crate) metrics: Metrics,
    pub(crate) partitions: Arc<Partitions>,
    pub(crate) recovery: Arc<RecoveryCheck>,
    pub(crate) replicas: Arc<ReplicaQueries>,
    pub(crate) schemas: Arc<SchemaRegistry>,
    pub(crate) slots: ListenerSlots,
    copy_checks: Arc<CopyChecks>,
    forwarder: Arc<Forwarder>,

    pub(crate) identity: Arc<Identity>,
    /// The state that the shards publish.
    pub(crate) view: Arc<NodeView>,
    pub(crate) peers: Peers,
    pub(crate) clock: Clock,
    pub(crate) security: Arc<Security>,
    /// The broker's configuration as the operator gave it.
    pub(crate) settings: Values,
    /// The disk space that is kept free.
    pub(crate) reserve_bytes: u64,
    /// Cancelled when the process stops.
    pub(crate) stop: CancellationToken,
}

/// The parts of a broker's configuration that the services need.
pub(crate) struct ServiceOptions {
    pub(crate) security: Arc<Security>,
    /// The hook of an embedding program, if there is one.
    pub(crate) gate: Option<Arc<dyn Gate>>,
    pub(crate) slots: ListenerSlots,
    pub(crate) new_topics: NewTopics,
    pub(crate) groups: GroupsConfig,
    /// How long a broker that is down stays in the metadata that clients receive.
    pub(crate) broker_session: Duration,
    /// The number of topics, and of groups, that get their own metric series.
    pub(crate) metrics_series_max: usize,
    /// One request in this many is traced; 0 disables tracing.
    pub(crate) trace_every: u32,
    /// Every configured value, for display.
    pub(crate) settings: Values,
}

impl Broker {
    /// Constructs the services, each after its dependencies. `stopping` is cancelled when a graceful shutdown begins.
    pub(crate) fn new(node: LocalNode, options: ServiceOptions, stopping: CancellationToken) -> Self {
        let ServiceOptions { security, slots, .. } = options;
        let audit = AuditLog::new(&security.config, node.identity.node(), node.clock);
        let admission = Arc::new(Admission::new(&node, &security, &audit, options.gate, options.trace_every));
        let budgets = Arc::new(Budgets::default());
        let forwarder = Arc::new(Forwarder::new(&node));
        let cluster = Arc::new(Cluster::new(&node, &forwarder, options.new_topics));
        let schemas = Arc::new(SchemaRegistry::new(Arc::clone(&cluster), Arc::clone(&node.view), node.clock));
        let partitions = Arc::new(Partitions::new(&node));
        let groups = Arc::new(GroupCoordinators::new(Links::of(&node), options.groups, node.stop.clone()));
        let replicas = Arc::new(ReplicaQueries::new(&node, &forwarder));
        let liveness = Arc::new(BrokerLiveness::new(&node, options.broker_session));
        let health =
            Arc::new(Health::new(&node, &security, &audit, &liveness, &replicas, slots.clone(), stopping));
        let copy_checks = Arc::new(CopyChecks::new(&node, &forwarder));
        let recovery = Arc::new(RecoveryCheck::new(&node, &forwarder, &cluster, &replicas));
        let inspection =
            Inspection::new(&node, &forwarder, &partitions, &liveness, &health, &copy_checks, &recovery);
        let sources = MetricSources {
            admission: Arc::clone(&admission),
            audit: Arc::clone(&audit),
            budgets: Arc::clone(&budgets),
            groups: Arc::clone(&groups),
            health: Arc::clone(&health),
            liveness: Arc::clone(&liveness),
            partitions: Arc::clone(&partitions),
            replicas: Arc::clone(&replicas),
            security: Arc::clone(&security),
            slots: slots.clone(),
        };
        Self {
            audit_writer: Arc::new(AuditWriter::new(&node, &audit, &forwarder, &cluster, &partitions)),
            batches: BatchValidator::new(&node, &admission, &schemas),
            clock_trust: ClockTrust::new(&node),
            disk_loss: DiskLossCheck::new(&node, &forwarder, &cluster, &replicas),
            group_router: GroupRouter::new(&node, &forwarder, &cluster, &groups),
            inspection: Arc::new(inspection),
            leadership: LeaderTransfers::new(&node, &forwarder),
            metrics: Metrics::new(&node, sources, options.metrics_series_max),
            admission,
            budgets,
            cluster,
            groups,
            health,
            liveness,
            partitions,
            recovery,
            replicas,
            schemas,
            slots,
            copy_checks,
            forwarder,
            identity: node.identity,
            view: node.view,
            peers: node.peers,
            clock: node.clock,
            security,
            settings: options.settings,
            reserve_bytes: node.reserve_bytes,
            stop: node.stop,
        }
    }

    /// Starts the background tasks of the services.
    pub(crate) fn spawn_tasks(&self, tasks: &mut JoinSet<()>) {
        tasks.spawn(self.groups.follow_leaderships());
        tasks.spawn(Arc::clone(&self.audit_writer).run());
        tasks.spawn(second_hand::keep_metadata(Arc::clone(&self.view), Arc::clone(&self.forwarder)));
        tasks.spawn(Arc::clone(&self.health).catch_up());
        tasks.spawn(Arc::clone(&self.copy_checks).run());
        tasks.spawn(Arc::clone(&self.partitions).forget_deleted_traffic());
        tasks.spawn(reporting::deliver_all(Arc::clone(&self.cluster)));
        let (node, view, cluster) = (self.identity.node(), Arc::clone(&self.view), Arc::clone(&self.cluster));
        tasks.spawn(async move {
            view.catch_up(node, limits::CATCH_UP_WAIT).await;
            cluster.stock_producer_ids().await;
        });
    }
}
