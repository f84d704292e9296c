//! Collects and validates the configuration and the state machines of a node.

use crate::directories::Directories;
use crate::host::{ConstructorKind, Host, Persistence, Registration};
use crate::{Node, NodeError, PersistentMachine, ReplicaInfo, StateMachine};
use raftline_applications::application::Application;
use raftline_broker::config::{self, Config};
use raftline_proto::ids::GroupId;
use raftline_proto::limits::BROKER_MACHINES_MAX;
use raftline_services::applications::ApplicationFactories;
use raftline_shard::topic_configs::machines::is_valid_name;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

/// The configuration of a node, from [`Node::builder`]. It reads no command line, environment variable or config file.
/// [`start`](Self::start) reports any mistake.
#[must_use = "a node runs only after `start`"]
pub struct NodeBuilder {
    id: u32,
    data_dir: PathBuf,
    options: Vec<(String, String)>,
    machines: ApplicationFactories,
    /// A name that two machines have.
    duplicate: Option<&'static str>,
    directories: Arc<Directories>,
}

impl Node {
    /// Begins the configuration of a node. The `id` is at least 1, unique in the cluster, and permanent. The node
    /// creates `data_dir` if necessary, and locks it while it runs. It deletes files in the folder `machines` there,
    /// and therefore rejects a new directory that has files in such a folder.
    ///
    /// Without further settings, the node forms a cluster of its own on a free loopback port.
    pub fn builder(id: u32, data_dir: impl AsRef<Path>) -> NodeBuilder {
        // The program may change its working directory later. A path that cannot be resolved fails in `start`.
        let data_dir = data_dir.as_ref();
        let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());

        NodeBuilder {
            id,
            directories: Arc::new(Directories::new(&data_dir)),
            data_dir,
            options: Vec::new(),
            machines: ApplicationFactories::new(),
            duplicate: None,
        }
    }
}

impl NodeBuilder {
    /// Sets the cluster's name, which is permanent and equal on all nodes. The default is `embedded`.
    pub fn cluster(self, name: impl Into<String>) -> Self {
        self.with("cluster", name.into())
    }

    /// Adds the nodes that found the cluster, each with its id and `host:port`. All founders need the same list.
    ///
    /// This node listens on its own entry, unless [`listen`](Self::listen) is called. A node that is not in the list
    /// joins the cluster through the listed nodes.
    pub fn peers(mut self, peers: impl IntoIterator<Item = (u32, impl Into<String>)>) -> Self {
        for (id, address) in peers {
            let address: String = address.into();
            self = self.with("peer", format!("{id}={address}"));
        }

        self
    }

    /// Joins a running cluster through the node at `host:port`, instead of founding one. Further calls add fallbacks.
    /// Unless all nodes share a host, also call [`listen`](Self::listen).
    pub fn join(self, address: impl Into<String>) -> Self {
        self.with("join", address.into())
    }

    /// Sets the `host:port` on which the node serves other nodes and clients.
    ///
    /// An address other than loopback needs either a scheme with authentication, as in `mtls://10.0.0.1:9192`, or the
    /// option `insecure-listen`. A wildcard address also needs the option `advertise-grpc`.
    pub fn listen(self, address: impl Into<String>) -> Self {
        self.with("grpc", address.into())
    }

    /// Lets the node hold replicas of the machine `M`, which start as `M::default()`.
    ///
    /// The leader verifies an encoded snapshot by restoring it into a second machine. If the machines share a static or a
    /// file, use [`machine_with`](Self::machine_with) instead.
    pub fn machine<M: StateMachine + Default>(self) -> Self {
        self.register::<M>(ConstructorKind::Default, None, |_| Ok(M::default()))
    }

    /// Lets the node hold replicas of the machine that `constructor` creates. It runs whenever a replica is built or
    /// rebuilt, and must return the same initial state on every node. An error stops only that replica.
    pub fn machine_with<M: StateMachine>(
        self,
        constructor: impl Fn(&ReplicaInfo) -> io::Result<M> + Send + Sync + 'static,
    ) -> Self {
        self.register(ConstructorKind::Custom, None, constructor)
    }

    /// Lets the node hold replicas that continue from their files after a restart. `constructor` opens the state in
    /// [`ReplicaInfo::directory`], or creates the initial state if that is empty.
    ///
    /// If the constructor fails on existing files, the library deletes them and rebuilds the replica from its log.
    pub fn persistent_machine<M: PersistentMachine>(
        self,
        constructor: impl Fn(&ReplicaInfo) -> io::Result<M> + Send + Sync + 'static,
    ) -> Self {
        self.register(
            ConstructorKind::Custom,
            Some(Persistence::METHODS),
            constructor,
        )
    }

    /// Lets a leader answer queries by lease, without contacting its followers. Call it on every node.
    ///
    /// The answers are linearizable only while no node's clock runs more than `clock_drift_percent` (1 to 100) faster
    /// than another's. Zero, the default, turns leases off.
    pub fn leader_leases(self, clock_drift_percent: u8) -> Self {
        self.option("lease-clock-drift-percent", clock_drift_percent)
    }

    /// Sets a broker option from docs/configuration.md, named without the leading dashes. A switch takes `true`.
    ///
    /// Repeating an option replaces its value, or adds one if the option takes several. The options for the id, the
    /// data directory and the logger are rejected.
    pub fn option(self, name: &str, value: impl ToString) -> Self {
        self.with(name, value.to_string())
    }

    /// Starts the node on its own threads, and waits until the cluster has registered it.
    ///
    /// A new cluster forms when a majority of its founders runs, so start them concurrently. The wait has no timeout.
    /// Dropping the future stops the node in the background.
    ///
    /// # Errors
    /// Fails if the configuration is invalid, the directory or a port cannot be used, or the cluster rejects the node.
    pub async fn start(self) -> Result<Node, NodeError> {
        self.check_machines()?;
        let config = self.config()?;

        if let Some(path) = self.directories.foreign_path() {
            return Err(NodeError::DataDirectory(format!(
                "the node did not start, because it would erase {}: it keeps its machines' temporary files there. \
                 Move that folder, or pass another directory to `Node::builder`",
                path.display()
            )));
        }

        Box::pin(Node::start(config, self.machines, self.directories)).await
    }

    fn with(mut self, name: &str, value: String) -> Self {
        self.options.push((name.to_owned(), value));
        self
    }

    fn register<M: StateMachine>(
        mut self,
        kind: ConstructorKind,
        persistence: Option<Persistence<M>>,
        constructor: impl Fn(&ReplicaInfo) -> io::Result<M> + Send + Sync + 'static,
    ) -> Self {
        let registration = Arc::new(Registration {
            constructor: Box::new(constructor),
            kind,
            persistence,
            directories: Arc::clone(&self.directories),
        });
        let factory = move |group: &str, id: GroupId| -> Box<dyn Application> {
            Box::new(Host::new(Arc::clone(&registration), group, id))
        };

        let replaced = self.machines.insert(M::NAME.to_owned(), Arc::new(factory));
        if replaced.is_some() {
            self.duplicate = Some(M::NAME);
        }

        self
    }

    fn check_machines(&self) -> Result<(), NodeError> {
        if let Some(name) = self.machines.keys().find(|name| !is_valid_name(name)) {
            return Err(NodeError::InvalidMachineName(name.clone()));
        }

        if let Some(name) = self.duplicate {
            return Err(NodeError::DuplicateMachine(name.to_owned()));
        }

        if self.machines.len() > BROKER_MACHINES_MAX {
            return Err(NodeError::Config(format!(
                "the node has {} types of state machine, and the limit is {BROKER_MACHINES_MAX}",
                self.machines.len()
            )));
        }

        Ok(())
    }

    fn config(&self) -> Result<Config, NodeError> {
        for (name, _) in &self.options {
            check_option(name)?;
        }

        let mut options = vec![
            ("node-id".to_owned(), self.id.to_string()),
            ("data-dir".to_owned(), self.data_dir.display().to_string()),
            ("cluster".to_owned(), "embedded".to_owned()),
        ];
        if !self.is_listed_as_peer() {
            options.push(("grpc".to_owned(), "127.0.0.1:0".to_owned()));
        }
        options.extend_from_slice(&self.options);

        let mut config = config::from_options(&options).map_err(NodeError::of_config)?;
        // An option is trimmed UTF-8 text, which a path need not be.
        config.data_dir.clone_from(&self.data_dir);

        Ok(config)
    }

    fn is_listed_as_peer(&self) -> bool {
        let prefix = format!("{}=", self.id);
        self.options
            .iter()
            .any(|(name, value)| name == "peer" && value.starts_with(&prefix))
    }
}

impl fmt::Debug for NodeBuilder {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("NodeBuilder")
            .field("id", &self.id)
            .field("data_dir", &self.data_dir)
            .field("machines", &self.machines.keys())
            .finish_non_exhaustive()
    }
}

/// Rejects a broker option that would have no effect, or would contradict the builder.
fn check_option(name: &str) -> Result<(), NodeError> {
    let advice = match name {
        "node-id" | "node-id-file" | "data-dir" => "pass the value to `Node::builder`",
        "log-level" | "log-format" | "otlp-endpoint" => {
            "configure your program's `tracing` subscriber instead"
        }
        _ => return Ok(()),
    };

    Err(NodeError::Config(format!(
        "the option `{name}` does not apply to an embedded node: {advice}"
    )))
}
