//! A preset of [`Cluster`] with three brokers and a topic `t`.

use crate::common::{RAFTLINE, error_message, error_of};
use crate::wording::assert_wording;
use raftline_proto::ids::NodeId;
use raftline_tests::cluster::{Cli, Cluster};
use raftline_wait::eventually;
use rustix::process::{Pid, Signal};
use serde_json::{Value, json};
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

    /// Retries a command until it succeeds, and returns its document. Confirms a loss of data if asked.
    #[track_caller]
    pub fn until_ok(&self, args: &[&str]) -> Value {
        let stdout = self.text_once_ok(&[&["-o", "json"], args].concat());
        stdout.parse().expect("one JSON document")
    }

    /// Works like [`ThreeBrokers::until_ok`], but returns the text on stdout.
    #[track_caller]
    pub fn text_once_ok(&self, args: &[&str]) -> String {
        String::from_utf8(self.output_once_ok(args).stdout).expect("text")
    }

    /// Works like [`ThreeBrokers::until_ok`], but returns the whole output.
    #[track_caller]
    pub fn output_once_ok(&self, args: &[&str]) -> Output {
        eventually(&format!("{args:?} to succeed"), || {
            let output = self.cli().run(args, b"accept data loss\n");
            if output.status.success() {
                Ok(output)
            } else {
                Err(output)
            }
        })
    }

    /// Retries a command until its document has `"done": true`.
    #[track_caller]
    pub fn until_done(&self, args: &[&str]) {
        eventually(&format!("{args:?} to be done"), || {
            self.until_ok(args)["done"] == true
        });
    }

    /// Retries a `partition recover` until it succeeds, and asserts that it recovered exactly one partition.
    #[track_caller]
    pub fn recover_one(&self, args: &[&str]) {
        let outcome = self.until_ok(args);
        assert_eq!(outcome["done"], true);
        assert_eq!(
            outcome["partitions"].as_array().map(Vec::len),
            Some(1),
            "{outcome}"
        );
    }

    /// Waits until the plan of a recovery lists a partition for which `is_expected` holds.
    #[track_caller]
    pub fn until_planned(&self, args: &[&str], is_expected: impl Fn(&Value) -> bool) {
        eventually("the expected recovery plan", || {
            let plan = self.until_ok(&[args, &["--dry-run"]].concat());
            let partitions = plan["partitions"].as_array().expect("a list");
            partitions
                .iter()
                .any(&is_expected)
                .then_some(())
                .ok_or(plan)
        });
    }

    /// Asserts that a command fails with the error `code`, and compares the message with its snapshot.
    #[track_caller]
    pub fn assert_fails(&self, args: &[&str], typed: &str, code: &str) {
        let printed = self.typing(&[&["-o", "json"], args].concat(), typed);
        assert_wording(
            &format!("{code}: {}", args.join(" ")),
            &error_message(&printed, code),
        );
    }

    /// Retries a command until it fails with the error `code` and prints `name`. Returns the output before the error object.
    #[track_caller]
    pub fn until_fails(&self, args: &[&str], typed: &str, code: &str, name: &str) -> String {
        eventually(&format!("{args:?} to fail with {code}"), || {
            let printed = self.typing(&[&["-o", "json"], args].concat(), typed);
            if error_of(&printed)["code"] != code || !printed.contains(name) {
                return Err(printed);
            }

            let (text, _) = printed.trim_end().rsplit_once('\n').expect("a message");
            Ok(text.to_owned())
        })
    }

    /// Waits until `cluster health` reports the problem, whatever else it reports. Returns its message.
    #[track_caller]
    pub fn until_problem(&self, expected: Value) -> String {
        self.until_problems(&[expected], &[json!({})]).remove(0)
    }

    /// Retries [`ThreeBrokers::check_problems`] until it succeeds.
    #[track_caller]
    pub fn until_problems(&self, expected: &[Value], tolerated: &[Value]) -> Vec<String> {
        eventually(&format!("the problems to be {expected:?}"), || {
            self.check_problems(expected, tolerated)
        })
    }

    /// Checks that `cluster health` reports all `expected` problems, and otherwise only `tolerated` ones. Returns the
    /// messages of the expected problems, or else the report. [`is_match`] describes the patterns.
    pub fn check_problems(
        &self,
        expected: &[Value],
        tolerated: &[Value],
    ) -> Result<Vec<String>, Value> {
        let (code, health) = self.run(&["cluster", "health"]);
        let problems = health["problem_details"]
            .as_array()
            .cloned()
            .unwrap_or_default();

        let messages: Vec<_> = expected
            .iter()
            .filter_map(|pattern| problems.iter().find(|problem| is_match(problem, pattern)))
            .map(|problem| problem["message"].as_str().expect("a message").to_owned())
            .collect();
        let is_allowed = |problem| {
            expected
                .iter()
                .chain(tolerated)
                .any(|pattern| is_match(problem, pattern))
        };
        if messages.len() < expected.len() || !problems.iter().all(is_allowed) {
            return Err(health);
        }

        assert_eq!(code, Some(if expected.is_empty() { 0 } else { 10 }));
        assert_eq!(health["healthy"], expected.is_empty());
        Ok(messages)
    }

    #[track_caller]
    pub fn until_healthy(&self) {
        self.until_problems(&[], &[]);
    }

    /// Returns the number of under-replicated partitions of `t`.
    pub fn under_replicated(&self) -> usize {
        let (_, listed) = self.run(&["partition", "list", "--topic", "t"]);
        let all = listed.as_array().expect("a list");
        all.iter()
            .filter(|partition| partition["under_replicated"] == true)
            .count()
    }

    pub fn cli(&self) -> Cli {
        self.cluster.cli(&self.addresses.join(","))
    }
}

/// Checks a problem against a pattern: an object with some of its fields, or a partition name in its message.
fn is_match(problem: &Value, pattern: &Value) -> bool {
    match pattern {
        Value::Object(fields) => fields.iter().all(|(name, value)| problem[name] == *value),
        Value::String(partition) => problem["message"].to_string().contains(partition),
        other => panic!("{other} is not a pattern"),
    }
}

fn node_id(node: usize) -> NodeId {
    NodeId(u32::try_from(node).expect("few brokers"))
}

fn printed_text(output: Output) -> String {
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}
