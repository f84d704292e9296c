//! Constructs all services and bundles them for the APIs. No service depends on this module.

use super::admission::Admission;
use super::admission::gate::Gate;
use super::applications::{ApplicationFactories, Applications};
use super::audit::AuditLog;
use super::audit_writer::AuditWriter;
use super::backups::Backups;
use super::balancer::BalancerService;
use super::batches::BatchValidator;
use super::broker_liveness::BrokerLiveness;
use super::budget_sizes::BudgetSizes;
use super::budgets::Budgets;
use super::clock_trust::ClockTrust;
use super::cluster::{Cluster, NewTopicDefaults};
use super::connection_slots::ListenerSlots;
use super::copy_checks::CopyChecks;
use super::disk_loss_check::DiskLossCheck;
use super::forward::Forwarder;
use super::groups::GroupCoordinators;
use super::groups::router::GroupRouter;
use super::health::Health;
use super::inspection::Inspection;
use super::leadership::LeaderTransfers;
use super::links::Links;
use super::local_node::LocalNode;
use super::machines::EngineHandles;
use super::machines::registry::MachineRegistry;
use super::machines::router::MachineRouter;
use super::metrics::{MetricSources, Metrics};
use super::partitions::Partitions;
use super::recovery_checks::RecoveryCheck;
use super::replicas::ReplicaQueries;
use super::schemas::SchemaRegistry;
use super::shares::ShareGroups;
use super::tables::{TableOptions, Tables};
use super::tiering::Tiering;
use super::topic_restores::TopicRestores;
use super::transactions::TransactionCoordinators;
use super::{partition_reports, remote_metadata};
use crate::limits;
use futures_util::FutureExt as _;
use raftline_common::clock::Clock;
use raftline_config::security::Security;
use raftline_config::{BucketOptions, Values};
use raftline_coordinators::consumer_groups::limits::GroupsConfig;
use raftline_coordinators::transactions::limits::TransactionsConfig;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_peer::Peers;
use raftline_tiering::bucket::Bucket;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The services of one broker, and the read-only state that the APIs report from.
pub struct Broker {
    pub admission: Arc<Admission>,
    pub applications: Arc<Applications>,
    pub audit_writer: Arc<AuditWriter>,
    pub backups: Arc<Backups>,
    pub balancer: Arc<BalancerService>,
    pub batches: Arc<BatchValidator>,
    pub budgets: Arc<Budgets>,
    pub clock_trust: ClockTrust,
    pub cluster: Arc<Cluster>,
    pub disk_loss: DiskLossCheck,
    pub group_router: GroupRouter,
    pub groups: Arc<GroupCoordinators>,
    pub health: Arc<Health>,
    pub inspection: Arc<Inspection>,
    pub leadership: LeaderTransfers,
    pub links: Arc<Links>,
    pub liveness: Arc<BrokerLiveness>,
    pub machines: MachineRegistry,
    pub metrics: Metrics,
    pub partitions: Arc<Partitions>,
    pub recovery: Arc<RecoveryCheck>,
    pub replicas: Arc<ReplicaQueries>,
    pub schemas: Arc<SchemaRegistry>,
    pub shares: Arc<ShareGroups>,
    pub slots: ListenerSlots,
    pub tables: Arc<Tables>,
    pub tiering: Arc<Tiering>,
    pub topic_restores: Arc<TopicRestores>,
    pub transactions: Arc<TransactionCoordinators>,
    copy_checks: Arc<CopyChecks>,
    forwarder: Arc<Forwarder>,

    pub identity: Arc<Identity>,
    /// The state that the shard threads publish for the rest of the broker, such as the metadata and the partition
    /// leaders.
    pub view: Arc<NodeView>,
    pub peers: Peers,
    pub clock: Clock,
    pub security: Arc<Security>,
    /// The broker's configuration as the operator gave it.
    pub settings: Values,
    /// The free disk space, in bytes, below which produce requests are rejected.
    pub reserve_bytes: u64,
    /// A token that is cancelled when the process stops.
    pub stop: CancellationToken,
}

/// The parts of a broker's configuration that the services need.
pub struct ServiceOptions {
    pub security: Arc<Security>,
    /// An optional hook that sees every request and can deny it. Only a program that embeds the broker installs one.
    pub gate: Option<Arc<dyn Gate>>,
    pub slots: ListenerSlots,
    pub budgets: BudgetSizes,
    pub new_topics: NewTopicDefaults,
    pub groups: GroupsConfig,
    pub transactions: TransactionsConfig,
    pub tables: TableOptions,
    /// The bucket for tiered storage and backups.
    pub bucket: Option<(BucketOptions, Arc<dyn Bucket>)>,
    /// The state machines of a program that embeds the broker.
    pub applications: ApplicationFactories,
    /// How long a broker that is down stays in the metadata that clients receive.
    pub broker_session: Duration,
    /// The number of topics, and of consumer groups, that get their own metric series.
    pub metrics_series_max: usize,
    /// The sampling interval for tracing: one request in this many is traced. 0 disables tracing.
    pub trace_every: u32,
    /// Every configured value, for display.
    pub settings: Values,
}

impl Broker {
    /// Constructs the services, each after its dependencies. `stopping` is cancelled when a graceful shutdown begins.
    pub fn new(node: LocalNode, options: ServiceOptions, stopping: CancellationToken) -> Self {
        let ServiceOptions {
            security, slots, ..
        } = options;
        let audit = AuditLog::new(&security.config, node.identity.node(), node.clock);
        let admission = Arc::new(Admission::new(
            &node,
            &security,
            &audit,
            &slots,
            options.gate,
            options.trace_every,
        ));

        let budgets = Arc::new(Budgets::new(options.budgets));
        let forwarder = Arc::new(Forwarder::new(&node));
        let cluster = Arc::new(Cluster::new(&node, &forwarder, options.new_topics));
        let schemas = Arc::new(SchemaRegistry::new(
            Arc::clone(&cluster),
            Arc::clone(&node.view),
            node.clock,
        ));

        let tiering = Arc::new(Tiering::new(&node, options.bucket, &options.settings));
        let partitions = Arc::new(Partitions::new(&node, &tiering));
        let mut machines = MachineRegistry::new(EngineHandles::of(&node), node.stop.clone());
        let router = Arc::new(MachineRouter::new(&node, &forwarder));
        let groups = Arc::new(GroupCoordinators::new(options.groups, &mut machines));

        let tables = Arc::new(Tables::new(
            &node,
            options.tables,
            &mut machines,
            &router,
            &cluster,
        ));

        let transactions = TransactionCoordinators::new(
            &node,
            options.transactions,
            (&mut machines, &router),
            &cluster,
            &groups,
        );
        let applications =
            Applications::new(options.applications, &mut machines, &router, &admission);
        let group_router = || GroupRouter::new(&node, &forwarder, &router, &cluster, &groups);
        let shares = ShareGroups::new(
            &node,
            (&mut machines, &router),
            &admission,
            &cluster,
            &partitions,
            group_router(),
        );

        let backups = Backups::new(
            &node,
            &forwarder,
            &cluster,
            &partitions,
            &tiering,
            &transactions,
        );
        let balancer = Arc::new(BalancerService::new(
            &node,
            (&admission, &audit),
            &forwarder,
            &cluster,
            &partitions,
            (&tables, &machines.threads.monitor),
        ));
        let links = Arc::new(Links::default());
        let replicas = Arc::new(ReplicaQueries::new(&node, &forwarder));
        let liveness = Arc::new(BrokerLiveness::new(&node, options.broker_session));
        let health = Arc::new(Health::new(
            &node,
            (&security, &audit),
            (&liveness, &replicas),
            &balancer,
            (&tables, &machines.threads.monitor, &links, &tiering),
            slots.clone(),
            stopping,
        ));

        let copy_checks = Arc::new(CopyChecks::new(&node, &forwarder));
        let recovery = Arc::new(RecoveryCheck::new(&node, &forwarder, &cluster, &replicas));
        let inspection = Arc::new(Inspection::new(
            (&node, &options.settings),
            &forwarder,
            (&partitions, &transactions),
            &liveness,
            &health,
            (&copy_checks, &recovery, &balancer),
            (&tables, &links, &tiering, &backups),
        ));

        let batches = Arc::new(BatchValidator::new(&node, &admission, &schemas));
        let topic_restores = Arc::new(TopicRestores {
            node: node.identity.node(),
            view: Arc::clone(&node.view),
            clock: node.clock,
            batches: Arc::clone(&batches),
            cluster: Arc::clone(&cluster),
            group_router: group_router(),
            inspection: Arc::clone(&inspection),
            partitions: Arc::clone(&partitions),
            shares: Arc::clone(&shares),
            tables: Arc::clone(&tables),
            tiering: Arc::clone(&tiering),
        });

        let sources = MetricSources {
            admission: Arc::clone(&admission),
            applications: Arc::clone(&applications),
            audit: Arc::clone(&audit),
            balancer: Arc::clone(&balancer),
            budgets: Arc::clone(&budgets),
            groups: Arc::clone(&groups),
            health: Arc::clone(&health),
            links: Arc::clone(&links),
            liveness: Arc::clone(&liveness),
            partitions: Arc::clone(&partitions),
            replicas: Arc::clone(&replicas),
            security: Arc::clone(&security),
            shares: Arc::clone(&shares),
            slots: slots.clone(),
            tables: Arc::clone(&tables),
            tiering: Arc::clone(&tiering),
            transactions: Arc::clone(&transactions),
        };

        Self {
            audit_writer: Arc::new(AuditWriter::new(
                &node,
                &audit,
                &forwarder,
                &cluster,
                &partitions,
            )),
            batches,
            clock_trust: ClockTrust::new(&node),
            disk_loss: DiskLossCheck::new(&node, &forwarder, &cluster, &replicas),
            group_router: group_router(),
            inspection,
            leadership: LeaderTransfers::new(&node, &forwarder),
            metrics: Metrics::new(&node, sources, options.metrics_series_max),
            admission,
            applications,
            backups,
            balancer,
            budgets,
            cluster,
            groups,
            health,
            links,
            liveness,
            machines,
            partitions,
            recovery,
            replicas,
            schemas,
            shares,
            slots,
            tables,
            tiering,
            topic_restores,
            transactions,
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
    pub fn spawn_tasks(&self, tasks: &mut JoinSet<()>) {
        self.transactions.spawn_tasks(tasks);
        self.shares.spawn_tasks(tasks);
        self.tables.spawn_tasks(tasks);
        self.tiering.spawn_tasks(tasks);
        self.balancer.spawn_tasks(tasks);
        tasks.spawn(Arc::clone(&self.backups).run().boxed());
        tasks.spawn(Arc::clone(&self.topic_restores).supervise().boxed());
        tasks.spawn(self.machines.follow_metadata().boxed());
        tasks.spawn(Arc::clone(&self.applications).supervise().boxed());

        tasks.spawn(Arc::clone(&self.audit_writer).run().boxed());
        tasks.spawn(
            remote_metadata::follow_controller(Arc::clone(&self.view), Arc::clone(&self.forwarder))
                .boxed(),
        );

        tasks.spawn(Arc::clone(&self.health).catch_up().boxed());
        tasks.spawn(Arc::clone(&self.health).publish_stopped_machines().boxed());
        tasks.spawn(Arc::clone(&self.copy_checks).run().boxed());
        let groups = Arc::clone(&self.groups);
        let replicas = Arc::clone(&self.replicas);
        tasks.spawn(
            Arc::clone(&self.inspection)
                .record_history(groups, replicas)
                .boxed(),
        );
        tasks.spawn(
            Arc::clone(&self.partitions)
                .forget_deleted_traffic()
                .boxed(),
        );
        tasks.spawn(partition_reports::deliver_all(Arc::clone(&self.cluster)).boxed());

        let node = self.identity.node();
        let view = Arc::clone(&self.view);
        let cluster = Arc::clone(&self.cluster);
        tasks.spawn(
            async move {
                view.catch_up(node, limits::CATCH_UP_WAIT).await;
                cluster.stock_producer_ids().await;
            }
            .boxed(),
        );
    }
}
