//! A cluster of broker processes for end-to-end tests, on free ports and in a temporary directory. The processes are
//! always killed when the test ends, and their logs are kept if it fails.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use raftline_broker::free_addresses::free_ports;
use raftline_client::descriptions::{ClusterMetadata, PartitionInfo};
use raftline_client::{Client, ClientConfig};
use raftline_proto::ids::NodeId;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

/// Local broker processes with node ids from 1.
pub struct Cluster {
    program: PathBuf,
    name: String,
    brokers: Vec<Broker>,
    /// The temporary directory, removed after the brokers are killed. It is kept if the test fails.
    dir: Option<TempDir>,
}

struct Broker {
    port: u16,
    data_dir: PathBuf,
    log: PathBuf,
    extra: Vec<String>,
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
    /// Starts `count` brokers. `program` is this package's binary: `env!("CARGO_BIN_EXE_raftline-tests")`.
    #[must_use]
    pub fn start(program: &str, name: &str, count: usize) -> Self {
        let dir = TempDir::with_prefix(format!("raftline-{name}-")).expect("a temporary directory");
        let root = dir.path().to_owned();
        let mut cluster = Self::prepare(program, name, count, &root, &[]);
        cluster.dir = Some(dir);
        cluster.start_all();
        cluster
    }

    /// Configures brokers with their data under `root`, without starting them. `extra` is appended to each command
    /// line.
    #[must_use]
    pub fn prepare(program: &str, name: &str, count: usize, root: &Path, extra: &[&str]) -> Self {
        let brokers = free_ports(count)
            .expect("there are free ports")
            .into_iter()
            .zip(1..)
            .map(|(port, node)| Broker {
                port,
                data_dir: root.join(format!("node-{node}")),
                log: root.join(format!("node-{node}.log")),
                extra: extra.iter().map(|&argument| argument.to_owned()).collect(),
                process: None,
            })
            .collect();

        Self {
            program: program.into(),
            name: name.to_owned(),
            brokers,
            dir: None,
        }
    }

    /// Makes a broker log to `path` from its next start.
    pub fn log_to(&mut self, node: NodeId, path: &Path) {
        path.clone_into(&mut self.broker_mut(node).log);
    }

    /// Sets the executable that brokers use from their next start.
    pub fn set_program(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
    }

    /// Starts every broker that is not running.
    pub fn start_all(&mut self) {
        for node in self.nodes() {
            if self.broker(node).process.is_none() {
                self.start_broker(node);
            }
        }
    }

    #[must_use]
    pub fn nodes(&self) -> Vec<NodeId> {
        (1..).take(self.brokers.len()).map(NodeId).collect()
    }

    pub fn start_broker(&mut self, node: NodeId) {
        let cluster = self.name.clone();
        self.start_as(node, &cluster);
    }

    /// Starts one broker with additional arguments.
    pub fn start_with(&mut self, node: NodeId, more: &[&str]) {
        let cluster = self.name.clone();
        self.start_broker_as(node, &cluster, more);
    }

    /// Starts one broker with `cluster` as its cluster name.
    pub fn start_as(&mut self, node: NodeId, cluster: &str) {
        self.start_broker_as(node, cluster, &[]);
    }

    fn start_broker_as(&mut self, node: NodeId, cluster: &str, more: &[&str]) {
        let peers: Vec<String> = self
            .nodes()
            .iter()
            .map(|peer| format!("{peer}={}", self.address(*peer)))
            .collect();
        let mut command = Command::new(&self.program);
        let address = self.address(node);

        command.args([
            "broker",
            "--node-id",
            &node.to_string(),
            "--cluster",
            cluster,
            "--grpc",
            &address,
        ]);

        for peer in &peers {
            command.args(["--peer", peer]);
        }

        let broker = self.broker_mut(node);
        command
            .arg("--data-dir")
            .arg(&broker.data_dir)
            .args(&broker.extra)
            .args(more);

        let log = File::options()
            .create(true)
            .append(true)
            .open(&broker.log)
            .expect("a log file");
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a second handle"))
            .stderr(log);

        command.env("RUST_BACKTRACE", "1");
        broker.process = Some(command.spawn().expect("the broker's program can be run"));
    }

    /// Sends SIGKILL to a broker and waits for it to exit.
    pub fn kill(&mut self, node: NodeId) {
        if let Some(mut process) = self.broker_mut(node).process.take() {
            process.kill().expect("a process of ours can be killed");
            process.wait().expect("a process of ours can be waited for");
        }
    }

    /// Kills all brokers. All are signalled before any is awaited, so that they die together.
    pub fn kill_all(&mut self) {
        for node in self.nodes() {
            self.signal(node, Signal::KILL);
        }
        for node in self.nodes() {
            self.kill(node);
        }
    }

    /// Sends SIGTERM to a broker and waits for it to exit.
    ///
    /// # Panics
    /// Panics if the broker is not running.
    pub fn stop(&mut self, node: NodeId) -> ExitStatus {
        self.signal(node, Signal::TERM);
        let mut process = self
            .broker_mut(node)
            .process
            .take()
            .expect("a running broker");
        process.wait().expect("a process of ours can be waited for")
    }

    /// Sends SIGTERM to a broker without waiting.
    pub fn request_stop(&self, node: NodeId) {
        self.signal(node, Signal::TERM);
    }

    /// Sends SIGSTOP to a broker, to simulate a hung machine.
    pub fn pause(&self, node: NodeId) {
        self.signal(node, Signal::STOP);
    }

    /// Sends SIGCONT to a paused broker.
    pub fn resume(&self, node: NodeId) {
        self.signal(node, Signal::CONT);
    }

    /// Returns a broker's exit status, or `None` while it is running.
    pub fn exit_status(&mut self, node: NodeId) -> Option<ExitStatus> {
        self.broker_mut(node)
            .process
            .as_mut()?
            .try_wait()
            .expect("a process of ours can be asked after")
    }

    /// Returns a broker's process id, or `None` if it is not running.
    #[must_use]
    pub fn process_id(&self, node: NodeId) -> Option<u32> {
        self.broker(node).process.as_ref().map(Child::id)
    }

    /// Returns a broker's gRPC address.
    #[must_use]
    pub fn address(&self, node: NodeId) -> String {
        format!("127.0.0.1:{}", self.broker(node).port)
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

    /// Connects a client, waiting until a broker responds.
    pub async fn client(&self) -> Client {
        let config = ClientConfig::default().connect_timeout(TEST_TIMEOUT);
        match Client::connect(self.addresses(), config).await {
            Ok(client) => client,
            Err(error) => panic!("no client: {error}"),
        }
    }

    /// Waits until all brokers are registered and alive, and each partition of `topics` has a live leader.
    pub async fn wait_until_ready(&self, client: &Client, topics: &[&str]) -> ClusterMetadata {
        let wanted: Vec<String> = topics.iter().map(|&topic| topic.to_owned()).collect();
        wait_for("the cluster to be ready", async || {
            let metadata = client.admin().cluster(wanted.clone()).await.ok()?;
            let alive = metadata
                .brokers
                .iter()
                .filter(|broker| broker.alive)
                .count();
            let leads = |partition: &PartitionInfo| {
                let alive = |node| {
                    metadata
                        .brokers
                        .iter()
                        .any(|broker| broker.node == node && broker.alive)
                };
                partition.leader_node.is_some_and(alive)
            };

            let found = wanted
                .iter()
                .all(|name| metadata.topics.iter().any(|topic| topic.name == *name));
            let led = metadata
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .all(leads);
            (alive == self.brokers.len() && found && led).then_some(metadata)
        })
        .await
    }

    /// Waits until a partition has a leader for which `accept` returns true.
    pub async fn wait_for_leader(
        &self,
        client: &Client,
        topic: &str,
        partition: u32,
        accept: impl Fn(NodeId) -> bool,
    ) -> NodeId {
        wait_for("a leader", async || {
            let metadata = client.admin().cluster(vec![topic.to_owned()]).await.ok()?;
            let topic = metadata
                .topics
                .into_iter()
                .find(|found| found.name == topic)?;
            let found = topic
                .partitions
                .into_iter()
                .find(|found| found.partition == partition)?;

            found
                .leader_node
                .map(NodeId)
                .filter(|leader| accept(*leader))
        })
        .await
    }

    fn signal(&self, node: NodeId, signal: Signal) {
        let Some(process) = &self.broker(node).process else {
            return;
        };
        let id = i32::try_from(process.id()).ok().and_then(Pid::from_raw);
        if let Some(id) = id {
            // If the process has already exited, a later wait reports that.
            let _ = kill_process(id, signal);
        }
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

        match self.dir.take() {
            Some(dir) => eprintln!(
                "the brokers' logs and data are kept in {}",
                dir.keep().display()
            ),
            // The caller owns the directory and will remove it, so print the logs instead.
            None => {
                for broker in &self.brokers {
                    let log = broker.log_text();
                    let lines: Vec<&str> = log.lines().collect();
                    let last = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
                    eprintln!("{} ends with:\n{}\n", broker.log.display(), last.join("\n"));
                }
            }
        }
    }
}

/// The timeout of any step of a test. It is generous so that a busy machine does not cause failures.
pub const TEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Polls `ask` until it returns a value.
///
/// # Panics
/// Panics if there is no value after [`TEST_TIMEOUT`].
pub async fn wait_for<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let answered = tokio::time::timeout(TEST_TIMEOUT, async {
        loop {
            if let Some(answer) = ask().await {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });

    match answered.await {
        Ok(answer) => answer,
        Err(_) => panic!("waited {TEST_TIMEOUT:?} for {what}"),
    }
}

/// The number of log lines printed per broker when a test fails.
const LINES_SHOWN: usize = 40;
