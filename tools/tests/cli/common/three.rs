//! Test helpers that run a cluster of three broker processes and CLI commands against it.

use raftline_broker::free_addresses::free_addresses;
use raftline_tools::clock::monotonic;
use serde_json::Value;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The longest that a test waits for a condition. It is generous, so that only a failing test reaches it.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// Calls `ask` until its result contains `words`, and returns that result.
pub fn until_said(words: &str, ask: impl Fn() -> String) -> String {
    let began = monotonic();
    loop {
        let said = ask();
        if said.contains(words) {
            return said;
        }
        assert!(began.elapsed() < WAIT_MAX, "not `{words}`, but: {said}");
    }
}

/// Three broker processes, plus any that join later. Dropping the value kills them.
pub struct ThreeBrokers {
    folder: tempfile::TempDir,
    pub addresses: Vec<String>,
    pub brokers: Vec<Option<Child>>,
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
        let folder = tempfile::tempdir().expect("a folder");
        Self {
            folder,
            addresses: free_addresses(3).expect("free ports"),
            brokers: vec![None, None, None],
        }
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
        if node > self.brokers.len() {
            self.addresses
                .extend(free_addresses(1).expect("a free port"));
            self.brokers.push(None);
        }
        let place = [
            format!("--grpc={}", self.addresses[node - 1]),
            format!("--join={}", self.addresses[by - 1]),
        ];
        self.start_with(node, &place, &[]);
    }

    /// Starts a broker. `place` holds the flags with which it finds its peers.
    pub fn start_with(&mut self, node: usize, place: &[String], more: &[&str]) {
        let log = std::fs::File::options()
            .create(true)
            .append(true)
            .open(self.log_file(node))
            .expect("a log");
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftline"));
        command.args([
            "broker",
            "--node-id",
            &node.to_string(),
            "--cluster",
            "health",
        ]);

        command.arg("--data-dir").arg(self.data_dir(node));
        let child = command
            .args(place)
            .args(more)
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("the binary runs");
        self.brokers[node - 1] = Some(child);
    }

    pub fn kill(&mut self, node: usize) {
        let mut child = self.brokers[node - 1].take().expect("it runs");
        child.kill().expect("it runs");
        child.wait().expect("ended");
    }

    pub fn data_dir(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("n{node}"))
    }

    pub fn log_file(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("n{node}.log"))
    }

    pub fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.log_file(node)).expect("readable")
    }

    /// Runs a command with JSON output, and returns its exit code and document.
    pub fn run(&self, args: &[&str]) -> (Option<i32>, Value) {
        let output = Command::new(env!("CARGO_BIN_EXE_raftline"))
            .args(["-o", "json", "--brokers", &self.addresses.join(",")])
            .args(args)
            .output()
            .expect("the binary runs");
        (
            output.status.code(),
            serde_json::from_slice(&output.stdout).unwrap_or(Value::Null),
        )
    }

    /// Runs a command with text output, and returns its stdout and stderr.
    pub fn text(&self, args: &[&str]) -> String {
        let output = Command::new(env!("CARGO_BIN_EXE_raftline"))
            .args(["--brokers", &self.addresses.join(",")])
            .args(args)
            .output()
            .expect("the binary runs");
        format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        )
    }

    /// Starts a command with piped stdin, stdout and stderr.
    pub fn spawn(&self, arguments: &[&str]) -> Child {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftline"));
        command
            .args(["--brokers", &self.addresses.join(",")])
            .args(arguments);
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command.spawn().expect("the binary runs")
    }

    /// Runs a command with `typed` as its input line, and returns its stdout and stderr.
    pub fn typing(&self, args: &[&str], typed: &str) -> String {
        let mut child = self.spawn(args);
        // A command that fails early does not read its input.
        let _ = writeln!(child.stdin.take().expect("piped"), "{typed}");
        let output = child.wait_with_output().expect("ended");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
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
        let mut child = self.spawn(&["produce", topic]);
        child
            .stdin
            .take()
            .expect("piped")
            .write_all(lines.as_bytes())
            .expect("it reads them");
        assert!(child.wait().expect("ended").success());
    }

    /// Waits until `cluster health` reports the expected problems, and returns them. Each text in `named` must occur in
    /// some problem. Each problem must contain a text from `named` or `beside`.
    pub fn until_named(&self, named: &[&str], beside: &[&str]) -> Vec<String> {
        let began = monotonic();
        loop {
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
                return problems;
            }

            assert!(
                began.elapsed() < WAIT_MAX,
                "{named:?} is not what is wrong: {problems:#?}"
            );
        }
    }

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
}

impl Drop for ThreeBrokers {
    fn drop(&mut self) {
        for child in self.brokers.iter_mut().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
