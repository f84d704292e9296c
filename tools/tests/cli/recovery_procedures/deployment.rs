//! A preset of [`Cluster`] with a [`Workload`], and an operator's actions on it.

use crate::common::workload::Workload;
use crate::common::{RAFTLINE, files_below, output_in_time};
use raftline_proto::ids::NodeId;
use raftline_tests::cluster::Cluster;
use raftline_wait::eventually;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};

/// Brokers and commands that run in one temporary directory. Broker N's data is in `node-N`.
pub struct Deployment {
    pub cluster: Cluster,
    /// Each broker's command line for its next start.
    pub flags: BTreeMap<u32, String>,
    common_flags: &'static str,
}

pub const ALL: [u32; 4] = [1, 2, 3, 4];

impl Deployment {
    /// Starts the metadata voters 1 to 3 and a fourth broker, and runs the workload's first round.
    pub fn of_four() -> (Self, Workload) {
        Self::of_four_with("")
    }

    /// Works like [`Deployment::of_four`], and gives every broker these flags.
    pub fn of_four_with(common_flags: &'static str) -> (Self, Workload) {
        let mut brokers =
            Self::unstarted(Cluster::unstarted(RAFTLINE, "recovery", 4), common_flags);
        let peers = [1, 2, 3].map(|node| format!("--peer {node}={}", brokers.address(node)));

        for node in 1..=3 {
            brokers.start_new(node, &peers.join(" "));
        }
        brokers.join(4, 1);

        brokers.ok("cluster health --broker 4");
        brokers.with_workload()
    }

    pub fn of_one() -> (Self, Workload) {
        let mut brokers =
            Self::unstarted(Cluster::unstarted(RAFTLINE, "recovery", 1), "--shards 2");
        brokers.start_new(1, "");
        brokers.with_workload()
    }

    /// Starts a broker with the common flags and `more`, instead of its earlier flags.
    pub fn start_new(&mut self, node: u32, more: &str) {
        let address = self.address(node);
        let flags = format!(
            "--node-id {node} --cluster recovery --data-dir node-{node} --grpc {address} {} {more}",
            self.common_flags
        );

        self.flags.insert(node, flags);
        self.start(&[node]);
    }

    /// Starts a broker with `--join` and without `--peer`.
    pub fn join(&mut self, node: u32, running: u32) {
        self.start_new(node, &format!("--join {}", self.address(running)));
    }

    pub fn start(&mut self, nodes: &[u32]) {
        for node in nodes {
            let mut command = self.cluster.broker_command();
            command
                .args(self.flags[node].split_whitespace())
                .current_dir(self.cluster.root());

            self.cluster.launch(NodeId(*node), &mut command);
        }
    }

    /// Starts the brokers with the command lines that `cluster restore` has printed.
    pub fn start_restored(&mut self, printed: &str) {
        for flags in printed
            .lines()
            .filter_map(|line| line.strip_prefix("  raftline broker "))
        {
            let node = flags.split(' ').nth(1).unwrap().parse().unwrap();
            let mut flags = flags.to_owned();
            for NodeId(peer) in self.cluster.nodes() {
                flags = flags.replace(
                    &format!("{peer}=HOST:PORT"),
                    &format!("{peer}={}", self.address(peer)),
                );
            }

            self.flags.insert(node, flags);
            self.start(&[node]);
        }

        self.until_healthy();
    }

    /// Asserts that the brokers exit when they are started, and returns their logs.
    pub fn fail_to_start(&mut self, nodes: &[u32]) -> String {
        for node in nodes {
            self.cluster.clear_log(NodeId(*node));
        }
        self.start(nodes);

        let mut logs = String::new();
        for node in nodes {
            assert_eq!(self.cluster.wait_for_exit(NodeId(*node)).code(), Some(1));
            logs += &self.cluster.log(NodeId(*node));
        }
        logs
    }

    /// Lets a broker reject a copy, and starts it again with `option`, in which the printed token replaces `TOKEN`.
    pub fn adopt_copy(&mut self, node: u32, option: &str) {
        let log = self.fail_to_start(&[node]);
        let (_, token) = log.rsplit_once("--adopt-copy-token ").expect(&log);

        let option = option.replace("TOKEN", &token[..8]);
        self.flags
            .insert(node, format!("{} {option}", self.flags[&node]));
        self.start(&[node]);
    }

    pub fn stop(&mut self, nodes: &[u32]) {
        for node in nodes {
            self.cluster.request_stop(NodeId(*node));
        }
        for node in nodes {
            assert!(self.cluster.wait_for_exit(NodeId(*node)).success());
        }
    }

    /// Stops the brokers such that their journals hold no records, which would repair a corrupted segment.
    pub fn stop_with_empty_journals(&mut self, nodes: &[u32]) {
        self.stop(nodes);
        self.start(nodes);
        self.until_healthy();
        self.stop(nodes);
    }

    /// Kills a broker and deletes its data directory.
    pub fn destroy(&mut self, node: u32) {
        self.cluster.kill(NodeId(node));
        std::fs::remove_dir_all(self.path(&format!("node-{node}"))).unwrap();
    }

    /// Starts a command, and confirms the loss of data if it asks.
    pub fn spawn(&self, command: &str) -> Child {
        let cli = self.cluster.cli(&self.cluster.addresses().join(","));
        let words: Vec<&str> = command.split(' ').collect();
        let mut child = cli
            .command(&words)
            .current_dir(self.cluster.root())
            .spawn()
            .unwrap();

        // A command that asks nothing may have exited already.
        drop(child.stdin.take().unwrap().write_all(b"accept data loss\n"));
        child
    }

    #[track_caller]
    pub fn run(&self, command: &str) -> Output {
        output_in_time(command, self.spawn(command))
    }

    /// Retries a command until it succeeds, because brokers need a moment to notice a failure. Returns its stdout.
    #[track_caller]
    pub fn ok(&self, command: &str) -> String {
        println!("raftline {command}");

        eventually(&format!("`{command}` to succeed"), || {
            let output = self.run(command);
            let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
            output.status.success().then_some(stdout).ok_or(output)
        })
    }

    /// Retries a command until its error names `subject`. The command must never succeed.
    #[track_caller]
    pub fn fails(&self, command: &str, subject: &str) {
        eventually(&format!("`{command}` to name {subject}"), || {
            let output = self.run(command);
            assert!(!output.status.success(), "{command}: {output:?}");

            let is_named = String::from_utf8_lossy(&output.stderr).contains(subject);
            is_named.then_some(()).ok_or(output)
        });
    }

    #[track_caller]
    pub fn json(&self, command: &str) -> Value {
        self.ok(&format!("{command} -o json")).parse().unwrap()
    }

    #[track_caller]
    pub fn until_healthy(&self) {
        self.ok("cluster health --wait --timeout 20");
    }

    /// Waits until exactly these partitions need a recovery, and all others have finished their elections.
    #[track_caller]
    pub fn until_leaderless(&self, expected: &BTreeSet<String>) {
        eventually(&format!("only {expected:?} to have no leader"), || {
            let plan = self.json("partition recover --all --dry-run");
            let names: BTreeSet<String> = plan["partitions"]
                .as_array()
                .unwrap()
                .iter()
                .map(name_of)
                .collect();
            (names == *expected).then_some(()).ok_or(names)
        });
    }

    /// Returns the Raft group of each partition that has a replica on all of `nodes`, by the partition's name.
    pub fn partitions_on(&self, nodes: &[u32]) -> BTreeMap<String, u64> {
        let is_on_all = |partition: &&Value| {
            let replicas = partition["replicas"].as_array().unwrap();
            nodes
                .iter()
                .all(|node| replicas.contains(&Value::from(*node)))
        };

        let listed = self.json("partition list");
        let partitions = listed.as_array().unwrap().iter().filter(is_on_all);
        partitions
            .map(|it| (name_of(it), it["group"].as_u64().unwrap()))
            .collect()
    }

    #[track_caller]
    pub fn place(&self, partition: &str, replicas: &str) {
        self.ok(&format!("partition move {partition} --replicas {replicas}"));
        self.until_healthy();
    }

    pub fn path(&self, relative: &str) -> PathBuf {
        self.cluster.root().join(relative)
    }

    /// Copies a file or a directory. Both paths may be relative.
    pub fn copy(&self, from: impl AsRef<Path>, to: impl AsRef<Path>) {
        let mut command = Command::new("cp");
        command
            .args(["-a", "--sparse=always"])
            .args([from.as_ref(), to.as_ref()]);

        assert!(
            command
                .current_dir(self.cluster.root())
                .status()
                .unwrap()
                .success()
        );
    }

    /// Returns the first of a broker's segments that holds `text`, and the text's place in it.
    pub fn find(&self, node: u32, text: &str) -> Option<(PathBuf, usize)> {
        let files = files_below(&self.path(&format!("node-{node}/groups")));
        let mut segments = files
            .into_iter()
            .filter(|file| file.extension().is_some_and(|it| it == "segment"));

        segments.find_map(|file| {
            let at = memchr::memmem::find(&std::fs::read(&file).ok()?, text.as_bytes())?;
            Some((file, at))
        })
    }

    /// Flips a bit in the record that holds `text`.
    pub fn corrupt(&self, node: u32, text: &str) {
        let (file, at) = self.find(node, text).expect(text);
        flip(&file, at);
    }

    fn unstarted(cluster: Cluster, common_flags: &'static str) -> Self {
        Self {
            cluster,
            flags: BTreeMap::new(),
            common_flags,
        }
    }

    fn with_workload(self) -> (Self, Workload) {
        self.until_healthy();
        let workload = Workload::start(self.cluster.addresses());

        self.until_healthy();
        (self, workload)
    }

    fn address(&self, node: u32) -> String {
        self.cluster.address(NodeId(node))
    }
}

/// Flips one bit of the byte `at`, in place.
pub fn flip(file: &Path, at: usize) {
    let mut bytes = std::fs::read(file).unwrap();
    bytes[at] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

fn name_of(partition: &Value) -> String {
    format!(
        "{}/{}",
        partition["topic"].as_str().unwrap(),
        partition["partition"]
    )
}
