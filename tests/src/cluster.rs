//! The fixture that starts real brokers, on free ports and in a temporary directory. A broker runs as a process, inside
//! the test's process, or as a node of the library. Processes are always killed when the test ends, and their logs are
//! kept if it fails.

mod cli;
mod in_process;
mod library;
mod readiness;
mod signals;
mod startup;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Child;

use raftline_broker::free_addresses::PortReservations;
use raftline_embed::Node;
use raftline_proto::ids::NodeId;
use tempfile::TempDir;

pub use cli::{Cli, isolated_command};
pub use in_process::{Server, configured, raise_descriptor_limit};
pub use raftline_wait::TEST_TIMEOUT;

/// Local brokers with node ids from 1.
pub struct Cluster {
    program: PathBuf,
    name: String,
    brokers: Vec<Broker>,
    root: PathBuf,
    /// Arguments that every broker gets.
    extra: Vec<String>,
    /// The option and the value of `ulimit` under which the processes run.
    limit: Option<(&'static str, usize)>,
    /// The address through which one broker reaches another, if it is not the other's own.
    routes: BTreeMap<(NodeId, NodeId), String>,
    /// The running nodes of the library, by id.
    library_nodes: BTreeMap<u32, Node>,
    ports: PortReservations,
    /// The temporary directory, removed after the brokers are killed. It is kept if the test fails.
    dir: Option<TempDir>,
}

struct Broker {
    address: String,
    data_dir: PathBuf,
    log: PathBuf,
    process: Option<Child>,
}

impl Broker {
    /// Returns the broker's log, or an empty string if the log is not a regular file.
    fn log_text(&self) -> String {
        if self.log.is_file() {
            std::fs::read_to_string(&self.log).unwrap_or_default()
        } else {
            String::new()
        }
    }
}

impl Cluster {
    /// Starts `count` brokers. `program` is `raftline`, `raftlined` or `raftline-tests`.
    #[must_use]
    pub fn start(program: &str, name: &str, count: usize) -> Self {
        let mut cluster = Self::unstarted(program, name, count);
        cluster.start_all();
        cluster
    }

    /// Configures brokers in a temporary directory, without starting them.
    #[must_use]
    pub fn unstarted(program: &str, name: &str, count: usize) -> Self {
        let dir = TempDir::with_prefix(format!("raftline-{name}-")).expect("a temporary directory");
        let mut cluster = Self::prepare(program, name, count, dir.path(), &[]);
        cluster.dir = Some(dir);
        cluster
    }

    /// Configures brokers with their data under `root`, without starting them. `extra` is appended to each command
    /// line.
    #[must_use]
    pub fn prepare(program: &str, name: &str, count: usize, root: &Path, extra: &[&str]) -> Self {
        let mut cluster = Self {
            program: program.into(),
            name: name.to_owned(),
            brokers: Vec::new(),
            root: root.to_owned(),
            extra: extra.iter().map(|&argument| argument.to_owned()).collect(),
            limit: None,
            routes: BTreeMap::new(),
            library_nodes: BTreeMap::new(),
            ports: PortReservations::default(),
            dir: None,
        };

        for _ in 0..count {
            cluster.add_broker();
        }
        cluster
    }

    /// Configures one more broker, without starting it.
    pub fn add_broker(&mut self) -> NodeId {
        let node = NodeId(u32::try_from(self.brokers.len() + 1).expect("few brokers"));
        let address = self.reserve_address();

        self.brokers.push(Broker {
            address,
            data_dir: self.root.join(format!("node-{node}")),
            log: self.root.join(format!("node-{node}.log")),
            process: None,
        });
        node
    }

    /// Returns an unused loopback address, which stays reserved until the cluster is dropped.
    pub fn reserve_address(&mut self) -> String {
        self.ports
            .reserve_addresses(1)
            .expect("a free port")
            .remove(0)
    }

    /// Returns the directory that holds the brokers' data directories and logs.
    #[must_use]
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Limits the open files of each broker from its next start.
    pub const fn limit_descriptors(&mut self, descriptors_max: usize) {
        self.limit = Some(("-n", descriptors_max));
    }

    /// Limits the heap and stacks of each broker from its next start. An allocation beyond the limit aborts the broker.
    pub const fn limit_memory(&mut self, mib_max: usize) {
        self.limit = Some(("-d", mib_max << 10));
    }

    /// Makes `from` reach `to` at another address, such as a proxy's, from its next start.
    pub fn route(&mut self, from: NodeId, to: NodeId, address: String) {
        self.routes.insert((from, to), address);
    }

    /// Makes a broker log to `path` from its next start.
    pub fn log_to(&mut self, node: NodeId, path: &Path) {
        path.clone_into(&mut self.broker_mut(node).log);
    }

    /// Sets the executable that brokers use from their next start.
    pub fn set_program(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        (1..).take(self.brokers.len()).map(NodeId).collect()
    }

    /// Returns a broker's gRPC address.
    #[must_use]
    pub fn address(&self, node: NodeId) -> String {
        self.broker(node).address.clone()
    }

    /// Returns the gRPC addresses of all brokers.
    #[must_use]
    pub fn addresses(&self) -> Vec<String> {
        self.nodes()
            .into_iter()
            .map(|node| self.address(node))
            .collect()
    }

    #[must_use]
    pub fn data_dir(&self, node: NodeId) -> &Path {
        &self.broker(node).data_dir
    }

    /// Returns a broker's log output so far.
    #[must_use]
    pub fn log(&self, node: NodeId) -> String {
        self.broker(node).log_text()
    }

    /// Empties a broker's log.
    pub fn clear_log(&self, node: NodeId) {
        std::fs::write(&self.broker(node).log, "").expect("a log file");
    }

    /// Returns the arguments that make a broker a member of the cluster named `cluster`.
    fn arguments(&self, node: NodeId, cluster: &str) -> Vec<String> {
        let mut arguments = vec![
            format!("--node-id={node}"),
            format!("--cluster={cluster}"),
            format!("--data-dir={}", self.data_dir(node).display()),
        ];

        for peer in self.nodes() {
            let route = self.routes.get(&(node, peer));
            let address = route.unwrap_or(&self.broker(peer).address);
            arguments.push(format!("--peer={peer}={address}"));
        }

        arguments.extend_from_slice(&self.extra);
        arguments
    }

    fn broker(&self, node: NodeId) -> &Broker {
        &self.brokers[node.0 as usize - 1]
    }

    fn broker_mut(&mut self, node: NodeId) -> &mut Broker {
        &mut self.brokers[node.0 as usize - 1]
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for broker in &mut self.brokers {
            if let Some(mut process) = broker.process.take() {
                let _ = process.kill();
                let _ = process.wait();
            }
        }

        if !std::thread::panicking() {
            return;
        }

        for broker in &self.brokers {
            let log = broker.log_text();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
            eprintln!("{} ends with:\n{}\n", broker.log.display(), last.join("\n"));
        }

        if let Some(dir) = self.dir.take() {
            eprintln!(
                "the brokers' logs and data are kept in {}",
                dir.keep().display()
            );
        }
    }
}

/// The number of log lines printed per broker when a test fails.
const LINES_SHOWN: usize = 40;
