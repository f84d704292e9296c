//! Starting broker processes.

use std::fs::File;
use std::process::{ChildStdout, Command, Stdio};

use raftline_proto::ids::NodeId;

use super::Cluster;

impl Cluster {
    /// Starts every broker that is not running.
    pub fn start_all(&mut self) {
        for node in self.nodes() {
            if self.broker(node).process.is_none() {
                self.start_broker(node);
            }
        }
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

    /// Returns a broker's command without flags, for a test that chooses its own and then calls [`Self::launch`].
    ///
    /// The command's environment sets short timers and one shard. A flag overrides either.
    #[must_use]
    pub fn broker_command(&self) -> Command {
        let mut command = self.default_command();
        command.envs(TEST_OPTIONS);
        command
    }

    /// Runs `command` as broker `node`, and appends its stderr to the broker's log. Returns its stdout, if that is piped.
    ///
    /// # Panics
    /// Panics if the broker's previous process does not exit.
    pub fn launch(&mut self, node: NodeId, command: &mut Command) -> Option<ChildStdout> {
        if self.process_id(node).is_some() {
            self.wait_for_exit(node);
        }

        let mut process = command
            .stderr(self.open_log(node))
            .spawn()
            .expect("the broker's program can be run");
        let stdout = process.stdout.take();
        self.broker_mut(node).process = Some(process);
        stdout
    }

    /// Starts a broker with the default timers, on which the measurements rely.
    fn start_broker_as(&mut self, node: NodeId, cluster: &str, more: &[&str]) {
        let mut command = self.default_command();
        command
            .args(["--grpc", &self.address(node)])
            .args(self.arguments(node, cluster))
            .args(more)
            .env("RUST_BACKTRACE", "1")
            .stdout(self.open_log(node));
        self.launch(node, &mut command);
    }

    fn default_command(&self) -> Command {
        let mut command = match self.limit {
            None => Command::new(&self.program),
            Some((option, value)) => {
                let mut shell = Command::new("sh");
                shell
                    .args([
                        "-c",
                        &format!("ulimit {option} {value} && exec \"$@\""),
                        "sh",
                    ])
                    .arg(&self.program);
                shell
            }
        };

        if !self.program.ends_with("raftlined") {
            command.arg("broker");
        }

        command.stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    fn open_log(&self, node: NodeId) -> File {
        File::options()
            .create(true)
            .append(true)
            .open(&self.broker(node).log)
            .expect("a log file")
    }
}

/// Options that make tests cheaper. Failure detection keeps its defaults, because tests share busy cores.
const TEST_OPTIONS: [(&str, &str); 3] = [
    ("RAFTLINE_SHARDS", "1"),
    ("RAFTLINE_GROUP_INITIAL_REBALANCE_DELAY_MS", "0"),
    ("RAFTLINE_GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS", "500"),
];
