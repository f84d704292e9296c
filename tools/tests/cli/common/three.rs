//! A preset of [`Cluster`] with three brokers and a topic `t`.

use super::RAFTLINE;
use raftline_proto::ids::NodeId;
use raftline_tests::cluster::{Cli, Cluster};
use raftline_wait::eventually;
use rustix::process::{Pid, Signal};
use serde_json::Value;
use std::path::PathBuf;
use std::process::{Child, ExitStatus, Output};

/// Three brokers, plus any that join later.
pub struct ThreeBrokers {
    cluster: Cluster,
    /// The addresses that the CLI contacts, and that brokers are given from their next start.
    pub addresses: Vec<String>,
}

impl ThreeBrokers {
    /// Starts a healthy cluster with a topic `t` of `partitions` partitions, replicated on all three brokers.
    pub fn start(partitions: usize) -> Self {
        Self::start_all_with(partitions, &[])
    }

    /// Starts a healthy cluster with a topic `t` of `partitions` partitions, and passes the flags `more` to each
    /// broker.
    pub fn start_all_with(partitions: usize, more: &[&str]) -> Self {
        let mut three = Self::unstarted();
        for node in 1..=3 {
            three.start_one(node, more);
        }
        three.until_healthy();

        let partitions = partitions.to_string();
        three.run(&[
            "topic",
            "create",
            "t",
            "--partitions",
            &partitions,
            "--replication",
            "3",
        ]);

        three.until_healthy();
        three
    }

    /// Creates a temporary directory and reserves three addresses, without starting any broker.
    pub fn unstarted() -> Self {
        let cluster = Cluster::unstarted(RAFTLINE, "three", 3);
        Self {
            addresses: cluster.addresses(),
            cluster,
        }
    }

    /// Configures one more broker, without starting it.
    pub fn add_broker(&mut self) {
        let node = self.cluster.add_broker();
        self.addresses.push(self.cluster.address(node));
    }

    pub fn reserve_address(&mut self) -> String {
        self.cluster.reserve_address()
    }

    /// Starts one of the cluster's three initial brokers.
    pub fn start_one(&mut self, node: usize, more: &[&str]) {
        let peers = self
            .addresses
            .iter()
            .zip(1..=3)
            .map(|(address, peer)| format!("--peer={peer}={address}"));
        let peers: Vec<String> = peers.collect();
        self.start_with(node, &peers, more);
    }

    /// Starts a new or stopped broker, which joins the cluster by contacting the broker with id `by`.
    pub fn join(&mut self, node: usize, by: usize) {
        if node > self.addresses.len() {
            self.add_broker();
        }

        let place = [
            format!("--grpc={}", self.addresses[node - 1]),
            format!("--join={}", self.addresses[by - 1]),
        ];
        self.start_with(node, &place, &[]);
    }

    /// Starts a broker. `place` holds the flags with which it finds its peers.
    pub fn start_with(&mut self, node: usize, place: &[String], more: &[&str]) {
        let mut command = self.cluster.broker_command();
        command
            .args(["--node-id", &node.to_string(), "--cluster", "health"])
            .arg("--data-dir")
            .arg(self.data_dir(node))
            .args(place)
            .args(more);

        self.cluster.launch(node_id(node), &mut command);
    }

    pub fn kill(&mut self, node: usize) {
        self.cluster.kill(node_id(node));
    }

    pub fn stop(&mut self, node: usize) -> ExitStatus {
        self.cluster.stop(node_id(node))
    }

    pub fn signal(&self, node: usize, signal: Signal) {
        self.cluster.signal(node_id(node), signal);
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self, node: usize) -> ExitStatus {
        self.cluster.wait_for_exit(node_id(node))
    }

    pub fn exit_status(&mut self, node: usize) -> Option<ExitStatus> {
        self.cluster.exit_status(node_id(node))
    }

    pub fn pid(&self, node: usize) -> Pid {
        let id = self
            .cluster
            .process_id(node_id(node))
            .expect("the broker runs");
        Pid::from_raw(id.cast_signed()).expect("a process id is positive")
    }

    pub fn data_dir(&self, node: usize) -> PathBuf {
        self.cluster.data_dir(node_id(node)).to_owned()
    }

    pub fn log(&self, node: usize) -> String {
        self.cluster.log(node_id(node))
    }

    /// Runs a command with JSON output, and returns its exit code and document.
    pub fn run(&self, args: &[&str]) -> (Option<i32>, Value) {
        let output = self.cli().run(&[&["-o", "json"], args].concat(), b"");
        (
            output.status.code(),
            serde_json::from_slice(&output.stdout).unwrap_or(Value::Null),
        )
    }

    /// Runs a command with text output, and returns its stdout and stderr.
    pub fn text(&self, args: &[&str]) -> String {
        printed_text(self.cli().run(args, b""))
    }

    /// Starts a command with piped stdin, stdout and stderr.
    pub fn spawn(&self, arguments: &[&str]) -> Child {
        self.cli().spawn(arguments)
    }

    /// Runs a command with `typed` as its input line, and returns its stdout and stderr.
    pub fn typing(&self, args: &[&str], typed: &str) -> String {
        printed_text(self.cli().run(args, format!("{typed}\n").as_bytes()))
    }

    /// Reads all records of topic `t`, and returns their values as sorted numbers.
    pub fn numbers(&self) -> Vec<u32> {
        let read = self.text(&["consume", "t", "--until-end"]);
        let mut numbers: Vec<u32> = read.lines().filter_map(|line| line.parse().ok()).collect();
        numbers.sort_unstable();
        numbers
    }

    /// Writes lines to a topic.
    pub fn write(&self, topic: &str, lines: &str) {
        let output = self.cli().run(&["produce", topic], lines.as_bytes());
        assert!(output.status.success(), "{output:?}");
    }

    /// Waits until `cluster health` reports the expected problems, and returns them. Each text in `named` must occur in
    /// some problem. Each problem must contain a text from `named` or `beside`.
    #[track_caller]
    pub fn until_named(&self, named: &[&str], beside: &[&str]) -> Vec<String> {
        eventually(&format!("the problems to be {named:?}"), || {
            let (code, health) = self.run(&["cluster", "health"]);
            let problems: Vec<String> =
                serde_json::from_value(health["problems"].clone()).unwrap_or_default();
            let is_named = |what: &&str| problems.iter().any(|problem| problem.contains(what));
            let is_expected = |problem: &&String| {
                named
                    .iter()
                    .chain(beside)
                    .any(|what| problem.contains(what))
            };

            if named.iter().all(is_named) && problems.iter().all(|problem| is_expected(&problem)) {
                assert_eq!(code, Some(if named.is_empty() { 0 } else { 10 }));
                assert_eq!(health["healthy"], named.is_empty());
                return Ok(problems);
            }

            Err(problems)
        })
    }

    #[track_caller]
    pub fn until_healthy(&self) {
        self.until_named(&[], &[]);
    }

    /// Returns the number of under-replicated partitions of `t`.
    pub fn under_replicated(&self) -> usize {
        let (_, listed) = self.run(&["partition", "list", "--topic", "t"]);
        let all = listed.as_array().expect("a list");
        all.iter()
            .filter(|partition| partition["under_replicated"] == true)
            .count()
    }

    fn cli(&self) -> Cli {
        self.cluster.cli(&self.addresses.join(","))
    }
}

fn node_id(node: usize) -> NodeId {
    NodeId(u32::try_from(node).expect("few brokers"))
}

fn printed_text(output: Output) -> String {
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}
