//! Constructs all services and bundles them for the APIs. No service depends on this module.

use super::admission::Admission;
use super::admission::gate::Gate;
use super::applications::{ApplicationFactories, Applications};
use super::audit::AuditLog;
use super::audit_writer::AuditWriter;
use super::batches::BatchValidator;
use super::broker_liveness::BrokerLiveness;
use super::budget_sizes::BudgetSizes;
use super::budgets::Budgets;
use super::cluster::{Cluster, NewTopicDefaults};
use super::connection_slots::ListenerSlots;
use super::forward::Forwarder;
use super::groups::GroupCoordinators;
use super::groups::router::GroupRouter;
use super::leadership::LeaderTransfers;
use super::lists::ListSlots;
use super::local_node::LocalNode;
use super::machines::EngineHandles;
use super::machines::registry::MachineRegistry;
use super::machines::router::MachineRouter;
use super::partitions::Partitions;
use super::registration::Addresses;
use super::replicas::ReplicaQueries;
use super::schemas::SchemaRegistry;
use super::shares::ShareGroups;
use super::tables::users::UserShares;
use super::tables::{TableOptions, Tables};
use super::tiering::Tiering;
use super::transactions::TransactionCoordinators;
use super::{partition_reports, remote_metadata};
use crate::limits;
use futures_util::FutureExt as _;
use raftline_common::clock::Clock;
use raftline_config::security::{AclMode, Security};
use raftline_config::{BucketOptions, Values};
use raftline_coordinators::consumer_groups::limits::GroupsConfig;
use raftline_coordinators::transactions::limits::TransactionsConfig;
use raftline_engine::view::NodeView;
use raftline_identity::Identity;
use raftline_peer::Peers;
use raftline_proto::metadata::BrokerRecord;
use raftline_tiering::bucket::Bucket;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The services of one broker, and the read-only state that the APIs report from.
pub struct Broker {
    pub admission: Arc<Admission>,
    pub applications: Arc<Applications>,
    pub audit: Arc<AuditLog>,
    pub audit_writer: Arc<AuditWriter>,
    pub batches: Arc<BatchValidator>,
    pub budgets: Arc<Budgets>,
    pub cluster: Arc<Cluster>,
    pub forwarder: Arc<Forwarder>,
    pub group_router: Arc<GroupRouter>,
    pub groups: Arc<GroupCoordinators>,
    pub leadership: LeaderTransfers,
    pub lists: Arc<ListSlots>,
    pub liveness: Arc<BrokerLiveness>,
    pub machines: MachineRegistry,
    pub partitions: Arc<Partitions>,
    pub replicas: Arc<ReplicaQueries>,
    pub schemas: Arc<SchemaRegistry>,
    pub shares: Arc<ShareGroups>,
    pub slots: ListenerSlots,
    pub tables: Arc<Tables>,
    pub tiering: Arc<Tiering>,
    pub transactions: Arc<TransactionCoordinators>,

    pub(crate) addresses: Addresses,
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
    pub addresses: Addresses,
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
    /// The sampling interval for tracing: one request in this many is traced. 0 disables tracing.
    pub trace_every: u32,
    /// Every configured value, for display.
    pub settings: Values,
}

impl Broker {
    /// Constructs the services, each after its dependencies.
    pub fn new(node: &LocalNode, options: ServiceOptions) -> Self {
        let ServiceOptions {
            security, slots, ..
        } = options;
        let audit = AuditLog::new(&security.config, node.identity.node(), node.clock);
        let admission = Arc::new(Admission::new(
            node,
            &security,
            &audit,
            &slots,
            options.gate,
            options.trace_every,
        ));

        let budgets = Arc::new(Budgets::new(options.budgets));
        let forwarder = Arc::new(Forwarder::new(node));
        let mut machines = MachineRegistry::new(EngineHandles::of(node), node.stop.clone());
        let router = Arc::new(MachineRouter::new(node, &forwarder));
        let cluster =
            Cluster::new(node, &forwarder, &router, options.new_topics).routed(&mut machines);
        let schemas = Arc::new(SchemaRegistry::new(
            Arc::clone(&cluster),
            Arc::clone(&node.view),
            node.clock,
        ));

        let tiering = Arc::new(Tiering::new(node, options.bucket, &options.settings));
        let partitions = Arc::new(Partitions::new(node, &tiering));
        let groups = Arc::new(GroupCoordinators::new(options.groups, &mut machines));

        let tables = Arc::new(Tables::new(
            node,
            options.tables,
            &mut machines,
            &router,
            &cluster,
        ));

        let transactions = TransactionCoordinators::new(
            node,
            options.transactions,
            (&mut machines, &router),
            &cluster,
            &groups,
        );
        let applications =
            Applications::new(options.applications, &mut machines, &router, &admission);
        let group_router = || GroupRouter::new(node, &forwarder, &router, &cluster, &groups);
        let lists = Arc::default();
        let shares = ShareGroups::new(
            node,
            (&mut machines, &router),
            &admission,
            &cluster,
            &partitions,
            group_router(),
            &lists,
        );

        let replicas = Arc::new(ReplicaQueries::new(node, &forwarder));
        let liveness = Arc::new(BrokerLiveness::new(node, options.broker_session));
        let batches = Arc::new(BatchValidator::new(node, &admission, &schemas));

        Self {
            audit_writer: Arc::new(AuditWriter::new(
                node,
                &audit,
                &forwarder,
                &cluster,
                &partitions,
            )),
            batches,
            group_router: Arc::new(group_router()),
            leadership: LeaderTransfers::new(node, &forwarder),
            lists,
            admission,
            applications,
            audit,
            budgets,
            cluster,
            groups,
            liveness,
            machines,
            partitions,
            replicas,
            schemas,
            shares,
            slots,
            tables,
            tiering,
            transactions,
            forwarder,
            addresses: options.addresses,
            identity: Arc::clone(&node.identity),
            view: Arc::clone(&node.view),
            peers: node.peers.clone(),
            clock: node.clock,
            security,
            settings: options.settings,
            reserve_bytes: node.reserve_bytes,
            stop: node.stop.clone(),
        }
    }

    /// Returns a principal's shares, or `None` if ACLs are not enforced. Clients are then trusted, and usually all have
    /// the same principal.
    pub fn redis_shares(&self, principal: &Arc<str>) -> Option<Arc<UserShares>> {
        if self.security.config.acls != AclMode::Enforce {
            return None;
        }

        Some(self.tables.users.shares(principal))
    }

    /// Starts the background tasks of the services.
    pub fn spawn_tasks(&self, tasks: &mut JoinSet<()>) {
        self.transactions.spawn_tasks(tasks);
        self.shares.spawn_tasks(tasks);
        self.tables.spawn_tasks(tasks);
        self.tiering.spawn_tasks(tasks);
        tasks.spawn(self.machines.follow_metadata().boxed());
        tasks.spawn(Arc::clone(&self.applications).supervise().boxed());

        tasks.spawn(Arc::clone(&self.audit_writer).run().boxed());
        tasks.spawn(
            remote_metadata::follow_controller(Arc::clone(&self.view), Arc::clone(&self.forwarder))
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

    /// Returns the gRPC and Kafka addresses that clients get for a broker. This broker's record has its previous ones
    /// until it has registered, and in a copied cluster those would lead clients to the original.
    pub fn addresses_of<'a>(
        &'a self,
        record: &'a BrokerRecord,
    ) -> (&'a str, &'a BTreeMap<String, String>) {
        if record.node == self.identity.node() {
            (&self.addresses.grpc, &self.addresses.kafka)
        } else {
            (&record.grpc_address, &record.kafka)
        }
    }
}
