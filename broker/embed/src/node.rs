//! Runs a broker inside the application's process, and reports on it.

mod error;
mod flags;
mod runtime;

pub use error::NodeError;
pub(crate) use runtime::NodeRuntime;

use crate::context::NodeContext;
use crate::directories::Directories;
use crate::limits::MACHINES_DROP_TIMEOUT;
use raftline_admin::Admin;
use raftline_admin::findings::{self, Finding};
use raftline_admin::metrics::exposition::ExpositionFormat;
use raftline_broker::config::Config;
use raftline_broker::security::TlsMode;
use raftline_broker::server::{Ready, serve_as_guest};
use raftline_broker::shutdown::Stop;
use raftline_client::{Client, ClientConfig, TlsConfig};
use raftline_proto::ids::NodeId;
use raftline_services::applications::ApplicationFactories;
use raftline_shard::topic_configs::machines::machine_of;
use std::fmt;
use std::sync::Arc;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::DropGuard;

/// A running member of a cluster. It has its own threads, so its methods work on any executor.
///
/// Dropping a node stops it in the background, even if handles of its groups remain. [`Node::shutdown`] also waits for
/// the end.
#[must_use = "a node stops when it is dropped"]
pub struct Node {
    pub(crate) context: Arc<NodeContext>,
    address: String,
    outcome: Outcome,
    stop_guard: DropGuard,
}

/// The condition of one node. Its sentences are for people, and may change between releases.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// Whether the node runs, has contact with the controller, and has caught up since its start. A stopped replica
    /// does not change this, because the node forwards requests to the other replicas.
    pub is_ready: bool,
    /// The reasons why the node is not ready, and the problems that `raftline cluster health --broker` reports, such as
    /// a stopped replica or a full disk.
    pub problems: Vec<String>,
    /// Conditions that need an operator but do not prevent service, such as a failed snapshot.
    pub warnings: Vec<String>,
    /// The sorted names of the groups whose replica on this node has failed or is blocked.
    pub stopped_groups: Vec<String>,
}

/// The result with which the broker has ended, or `None` while it runs.
#[derive(Clone)]
struct Outcome(watch::Receiver<Option<Result<(), NodeError>>>);

impl Node {
    pub(crate) async fn start(
        config: Config,
        machines: ApplicationFactories,
        directories: Arc<Directories>,
    ) -> Result<Self, NodeError> {
        let runtime = NodeRuntime::new(config.workers).map_err(|error| {
            NodeError::Failed(format!("cannot start the node's network threads: {error}"))
        })?;
        let runtime = Arc::new(runtime);

        let stop = Stop::default();
        let stop_guard = stop.graceful.clone().drop_guard();
        let (registration_sender, registration) = oneshot::channel();
        let (outcome_sender, outcome) = watch::channel(None);
        let outcome = Outcome(outcome);

        // The task keeps its own runtime alive, so that the broker stops cleanly after all handles are dropped.
        let task_runtime = Arc::clone(&runtime);
        runtime.handle().spawn(async move {
            let result = Box::pin(run(config, machines, stop, registration_sender)).await;
            outcome_sender.send_replace(Some(result));
            drop(task_runtime);
        });

        let Ok((address, admin)) = registration.await else {
            outcome.wait().await?;
            return Err(NodeError::unexpected_end());
        };

        let sweep = directories.sweep(Arc::clone(&admin.broker));
        runtime.handle().spawn(sweep);

        // Groups may have been created and deleted while this node was down.
        let broker = &admin.broker;
        broker.stop.run_until_cancelled(broker.view.current()).await;

        Ok(Self {
            context: Arc::new(NodeContext::new(admin, runtime)),
            address,
            outcome,
            stop_guard,
        })
    }

    /// Returns the id that was given to [`Node::builder`].
    #[must_use]
    pub fn id(&self) -> u32 {
        self.context.broker.identity.node().0
    }

    /// Returns the `host:port` at which other nodes, clients and the `raftline` CLI reach this node.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Connects a new client for the cluster's tables, locks and topics. Unlike the node and its groups, the client
    /// must be used within a Tokio runtime.
    ///
    /// With TLS, the client trusts `tls-ca`. With mutual TLS, it presents this node's certificate. ACLs apply to it as
    /// to any other client.
    ///
    /// # Errors
    /// [`NodeError::CredentialsRequired`] if the listener requires SASL, and otherwise as [`Node::client_with`].
    pub async fn client(&self) -> Result<Client, NodeError> {
        self.client_with(ClientConfig::default()).await
    }

    /// Connects a client with its own credentials or timeouts. If `config` has no TLS settings, those of
    /// [`Node::client`] apply.
    ///
    /// # Errors
    /// Fails if credentials are missing or rejected, a certificate cannot be used, or the node does not answer.
    pub async fn client_with(&self, mut config: ClientConfig) -> Result<Client, NodeError> {
        let listener = self.context.broker.security.config.grpc;
        if listener.sasl && !listener.is_optional && config.credentials.is_none() {
            return Err(NodeError::CredentialsRequired);
        }

        if config.tls.is_none() {
            config.tls = self.client_tls()?;
        }

        // On the caller's runtime, the connections to other nodes outlive this node.
        let has_runtime = Handle::try_current().is_ok();
        let connecting = Box::pin(Client::connect([self.address.clone()], config));
        let connected = if has_runtime {
            connecting.await
        } else {
            self.context.run(connecting).await
        };

        connected.map_err(NodeError::Connect)
    }

    /// Returns this node's condition, without contacting another node.
    #[must_use]
    pub fn health(&self) -> Health {
        let health = &self.context.admin.health;
        let mut problems = health.not_ready();
        if self.context.broker.stop.is_cancelled() {
            problems.push("the node has stopped: `Node::stopped` returns the cause".to_owned());
        }

        let is_ready = problems.is_empty();
        let found = findings::of_broker(&health.quick_status());
        let message = |finding: &Finding| flags::with_builder_calls(&finding.message);
        problems.extend(found.problems.iter().map(message));

        let mut warnings: Vec<String> = found.warnings.iter().map(message).collect();
        warnings.extend(self.single_replica_warnings());

        Health {
            is_ready,
            problems,
            warnings,
            stopped_groups: self.stopped_groups(),
        }
    }

    /// Returns this node's metrics in the Prometheus text format. It needs no HTTP listener.
    pub async fn metrics(&self) -> String {
        let text = self
            .context
            .admin
            .metrics
            .text(ExpositionFormat::Prometheus);
        self.context.run(Box::pin(text)).await
    }

    /// Waits until the node ends by itself. Dropping the future has no effect on the node.
    ///
    /// # Errors
    /// Returns the cause, such as a removal from the cluster or the loss of the data directory.
    pub async fn stopped(&self) -> Result<(), NodeError> {
        self.outcome.clone().wait().await
    }

    /// Transfers this node's leaderships, stops the node, and waits up to five seconds for its machines to be dropped.
    ///
    /// Afterwards a new node can use the directory and the ports. Remaining handles of groups fail with
    /// [`Error::Stopped`](crate::Error::Stopped).
    ///
    /// # Errors
    /// Returns the cause if the node had already ended by itself.
    pub async fn shutdown(self) -> Result<(), NodeError> {
        drop(self.stop_guard);
        self.outcome.wait().await
    }

    fn client_tls(&self) -> Result<Option<TlsConfig>, NodeError> {
        let security = &self.context.broker.security.config;
        let mode = security.grpc.tls;
        let Some(files) = security.tls.as_ref().filter(|_| mode != TlsMode::Off) else {
            return Ok(None);
        };

        let (certificate, key) = &files.peer;
        let identity = (mode == TlsMode::Mutual).then_some((certificate.as_path(), key.as_path()));

        TlsConfig::from_files(files.authorities.as_deref(), identity)
            .map(Some)
            .map_err(|error| NodeError::Config(error.to_string()))
    }

    /// Names the groups whose only replica is on this node, although another node could hold a second one.
    fn single_replica_warnings(&self) -> Vec<String> {
        let broker = &self.context.broker;
        if broker.cluster.default_replication() == 1 {
            return Vec::new();
        }

        let own = broker.identity.node();
        let image = broker.view.image();
        let mut warnings = Vec::new();

        for topic in image.topics.iter() {
            let Some(machine) = machine_of(&topic.configs) else {
                continue;
            };

            let is_only_here = topic
                .partitions
                .iter()
                .all(|partition| partition.replicas == [own]);
            let is_spare = |node: &NodeId| *node != own && image.can_run(*node, Some(machine));

            // The replicas of a pinned group were chosen on purpose.
            if is_only_here && topic.pinned.is_empty() && image.brokers.keys().any(is_spare) {
                warnings.push(format!(
                    "the group {} has only one replica, so it is lost if this node's disk fails. Add replicas with \
                     `Group::set_replicas`, or call that with only this node to keep one",
                    topic.name
                ));
            }
        }

        warnings
    }

    fn stopped_groups(&self) -> Vec<String> {
        let problems = self.context.admin.health.machine_problems();
        let image = self.context.broker.view.image();
        let mut names = Vec::new();

        for topic in image.topics.iter() {
            if machine_of(&topic.configs).is_some()
                && topic
                    .partitions
                    .iter()
                    .any(|partition| problems.contains_key(&partition.group))
            {
                names.push(topic.name.clone());
            }
        }

        names.sort();
        names
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Node")
            .field("id", &self.id())
            .field("address", &self.address)
            .finish_non_exhaustive()
    }
}

impl Outcome {
    async fn wait(mut self) -> Result<(), NodeError> {
        let ended = self.0.wait_for(Option::is_some).await;
        let result = ended.ok().and_then(|result| (*result).clone());

        result.unwrap_or_else(|| Err(NodeError::unexpected_end()))
    }
}

/// Runs the broker to its end. Sends its address and its services to `registration` once the cluster knows it.
async fn run(
    config: Config,
    machines: ApplicationFactories,
    stop: Stop,
    registration: oneshot::Sender<(String, Arc<Admin>)>,
) -> Result<(), NodeError> {
    let (broker_sender, mut registered_broker) = oneshot::channel();
    let on_ready = move |addresses: &Ready, admin: Arc<Admin>| {
        drop(broker_sender.send(Arc::clone(&admin.broker)));
        drop(registration.send((addresses.grpc.clone(), admin)));
    };

    let served = serve_as_guest(machines, config, stop, on_ready).await;

    if let Ok(broker) = registered_broker.try_recv() {
        let dropped = broker.machines.applications_dropped();
        let _ = tokio::time::timeout(MACHINES_DROP_TIMEOUT, dropped).await;
    }

    served.map_err(NodeError::of_broker)
}
