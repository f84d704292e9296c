//! Presets of [`Cluster`] for the CLI's tests, and other shared helpers.

pub mod bucket;
pub mod three;
pub mod workload;

use crate::wording::assert_wording;
use raftline_proto::ids::NodeId;
use raftline_tests::cluster::Cluster;
use raftline_wait::eventually;
use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// The CLI, which also runs the brokers.
pub const RAFTLINE: &str = env!("CARGO_BIN_EXE_raftline");

/// The only process in the cluster of a [`Broker`].
const NODE: NodeId = NodeId(1);

pub fn cli_command() -> Command {
    raftline_tests::cluster::isolated_command(RAFTLINE)
}

/// A cluster of one development broker.
pub struct Broker {
    /// The address that the CLI contacts, and on which the broker listens from its next start.
    pub address: String,
    cluster: Cluster,
    folder: PathBuf,
}

impl Broker {
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a broker with extra flags, and waits until it is healthy.
    pub fn start_with(more: &[&str]) -> Self {
        let mut broker = Self::unstarted();
        broker.start_again(more);
        broker
    }

    /// Creates the directory and reserves the address, without starting the broker.
    pub fn unstarted() -> Self {
        let cluster = Cluster::unstarted(RAFTLINE, "dev", 1);
        let folder = cluster.root().join("home");
        std::fs::create_dir(&folder).expect("a folder");

        Self {
            address: cluster.address(NODE),
            cluster,
            folder,
        }
    }

    /// Starts a broker with id `node` that joins `other`'s cluster.
    pub fn join(other: &Self, node: u32) -> Self {
        Self::start_with(&["--node-id", &node.to_string(), "--join", &other.address])
    }

    /// Starts a broker whose log, at `level`, is captured for [`Broker::log`].
    pub fn start_with_log(level: &str) -> Self {
        let mut broker = Self::unstarted();
        broker.launch("", level, &[]);
        broker.wait_until_healthy();
        broker
    }

    /// Returns the log since the broker's last start.
    pub fn log(&self) -> String {
        self.cluster.log(NODE)
    }

    /// Returns the address of the Kafka listener.
    pub fn kafka(&self) -> String {
        let address =
            std::fs::read_to_string(self.folder.join("data/kafka.addr")).expect("it listens");
        address.trim().to_owned()
    }

    /// Waits until the broker responds and the cluster is healthy.
    fn wait_until_healthy(&mut self) {
        eventually("the broker to be healthy", || {
            assert_eq!(self.cluster.exit_status(NODE), None, "the broker exited");

            let output = self.run(&["cluster", "health"], b"");
            output.status.success().then_some(()).ok_or(output)
        });
    }

    /// Starts only one broker of a three-broker cluster. It responds, but has no majority.
    pub fn start_of_three() -> Self {
        let mut broker = Self::unstarted();
        let peers = [
            format!("--peer=1={}", broker.address),
            format!("--peer=2={}", broker.cluster.reserve_address()),
            format!("--peer=3={}", broker.cluster.reserve_address()),
        ];

        broker.start_no_wait(&peers.each_ref().map(String::as_str));
        broker.ok(&["cluster", "status"], b"");
        broker
    }

    /// Freezes the process with SIGSTOP, so that its connections stay open without responses. Dropping it still kills
    /// it.
    pub fn pause(&self) {
        self.cluster.pause(NODE);
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.cluster.kill(NODE);
    }

    /// Kills the process with SIGKILL, and restarts it with its data.
    pub fn kill_and_restart(&mut self) {
        self.kill();
        self.start_again(&[]);
    }

    /// Restarts the broker with its data and extra flags, and waits until it is healthy.
    pub fn start_again(&mut self, more: &[&str]) {
        self.start_no_wait(more);
        self.wait_until_healthy();
    }

    /// Restarts the broker with its data and extra flags, without waiting until it is healthy.
    pub fn start_no_wait(&mut self, more: &[&str]) {
        self.launch("", "error", more);
    }

    /// Works like [`Broker::start_no_wait`], and captures the warnings for [`Broker::log`].
    pub fn start_no_wait_with_log(&mut self, more: &[&str]) {
        self.launch("", "warn", more);
    }

    /// Restarts the broker with its data, with SASL and ACLs enabled. Does not wait.
    pub fn start_secured(&mut self, more: &[&str]) {
        self.start_with_sasl(&[&["--acls", "enforce"], more].concat());
    }

    /// Restarts the broker with its data, with SASL enabled. Does not wait.
    pub fn start_with_sasl(&mut self, more: &[&str]) {
        self.launch("sasl://", "error", more);
    }

    /// Asserts that the broker fails to start with its data, and returns its stderr.
    pub fn refuses_to_start(&self) -> String {
        self.refuses_to_start_with(&[])
    }

    /// Starts the broker with its data and extra flags, asserts that it fails to start, and returns its stderr.
    pub fn refuses_to_start_with(&self, more: &[&str]) -> String {
        self.exits_with(1, more)
    }

    /// Starts the broker with its data and extra flags, asserts its exit status, and returns its stderr.
    pub fn exits_with(&self, code: i32, more: &[&str]) -> String {
        // A cluster of its own keeps this attempt apart from the broker's process and log.
        let mut attempt = Cluster::unstarted(RAFTLINE, "refused", 1);
        attempt.launch(NODE, self.command("", "error").args(more));

        let status = attempt.wait_for_exit(NODE);
        let log = attempt.log(NODE);
        assert_eq!(
            status.code(),
            Some(code),
            "it should have refused to start: {log}"
        );
        log
    }

    /// Retries `cluster health` until it succeeds, and returns its JSON. A partition is briefly leaderless after its
    /// creation or its broker's start.
    #[track_caller]
    pub fn healthy_report(&self) -> Value {
        let stdout = eventually("a healthy report", || {
            let output = self.run(&["cluster", "health", "-o", "json"], b"");
            if output.status.success() {
                Ok(output.stdout)
            } else {
                Err(output)
            }
        });

        serde_json::from_slice(&stdout).expect("one JSON document")
    }

    /// Waits until `cluster health` reports a problem with this code, and returns the problem.
    pub fn until_problem(&self, code: &str) -> Value {
        eventually(code, || {
            let output = self.run(&["cluster", "health", "-o", "json"], b"");

            // A starting broker may seem healthy before it has opened its replicas.
            if output.status.success() {
                return Err(output);
            }
            assert_eq!(output.status.code(), Some(10), "{output:?}");

            let health: Value = serde_json::from_slice(&output.stdout).expect("one JSON document");
            let problems = health["problem_details"].as_array().expect("a list");
            problems
                .iter()
                .find(|problem| problem["code"] == code)
                .cloned()
                .ok_or(output)
        })
    }

    /// Starts a command in the background. The caller must read its stdout.
    pub fn spawn(&self, args: &[&str]) -> Child {
        self.cluster
            .cli(&self.address)
            .command(args)
            .stdin(Stdio::null())
            .stderr(Stdio::inherit())
            .spawn()
            .expect("the binary runs")
    }

    pub fn run(&self, args: &[&str], stdin: &[u8]) -> Output {
        self.cluster.cli(&self.address).run(args, stdin)
    }

    /// Runs a command, asserts that it succeeds, and returns its stdout.
    pub fn ok(&self, args: &[&str], stdin: &[u8]) -> Vec<u8> {
        let output = self.run(args, stdin);
        assert!(
            output.status.success(),
            "{args:?}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
        output.stdout
    }

    /// Runs a command, asserts that it succeeds, and returns its stdout as a string.
    pub fn text(&self, args: &[&str], stdin: &[u8]) -> String {
        String::from_utf8(self.ok(args, stdin)).expect("text")
    }

    pub fn json(&self, args: &[&str], stdin: &[u8]) -> Value {
        let stdout = self.ok(&[args, &["-o", "json"]].concat(), stdin);
        serde_json::from_slice(&stdout).expect("one JSON document")
    }

    /// Runs a command, asserts that it exits with code 1, and returns its stderr.
    pub fn refused(&self, args: &[&str], stdin: &[u8]) -> String {
        let output = self.run(args, stdin);
        assert_eq!(output.status.code(), Some(1), "{args:?}");
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    /// Runs a command, asserts that it fails with the error `code`, and returns the message.
    #[track_caller]
    pub fn failure(&self, args: &[&str], stdin: &[u8], code: &str) -> String {
        let stderr = self.refused(&[&["-o", "json"], args].concat(), stdin);
        error_message(&stderr, code)
    }

    /// Works like [`Broker::failure`], and also compares the message with its snapshot.
    #[track_caller]
    pub fn assert_fails(&self, args: &[&str], stdin: &[u8], code: &str) -> String {
        let message = self.failure(args, stdin, code);

        let mut title = format!("{code}: {}", args.join(" ").escape_debug());
        if !stdin.is_empty() {
            title = format!("{title} < {}", stdin.escape_ascii());
        }
        assert_wording(&title, &message);

        message
    }

    /// Returns the temporary directory. The broker's data directory is `data` inside it.
    pub fn data(&self) -> &Path {
        &self.folder
    }

    fn launch(&mut self, scheme: &str, log_level: &str, more: &[&str]) {
        let mut command = self.command(scheme, log_level);
        self.cluster.clear_log(NODE);
        self.cluster.launch(NODE, command.args(more));
    }

    fn command(&self, scheme: &str, log_level: &str) -> Command {
        let mut command = self.cluster.broker_command();
        command
            .args(["--dev", "--log-level", log_level])
            .args(["--grpc", &format!("{scheme}{}", self.address)])
            .args(["--kafka", "127.0.0.1:0", "--http", "127.0.0.1:0"])
            .arg("--data-dir")
            .arg(self.folder.join("data"));
        command
    }
}

/// Asserts that the stderr of a command with `-o json` ends with the error `code`, and returns the message.
#[track_caller]
pub fn error_message(stderr: &str, code: &str) -> String {
    let error = error_of(stderr);
    assert_eq!(error["code"], code, "{stderr}");
    error["message"].as_str().expect("a message").to_owned()
}

/// Returns the error object that ends the stderr of a command with `-o json`, or null.
pub fn error_of(stderr: &str) -> Value {
    let last = stderr.lines().last().unwrap_or_default();
    last.parse::<Value>().unwrap_or_default()["error"].clone()
}

/// Sends a request to the console of the broker with this data directory. Returns the response's body, with the HTTP
/// status as one more field.
pub fn console_request(data_dir: &Path, method: &str, view: &str, body: &str) -> Value {
    let address = std::fs::read_to_string(data_dir.join("http.addr")).unwrap();
    let address = address.trim();
    let request = format!(
        "{method} /console/api/{view} HTTP/1.0\r\nHost: {address}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );

    let mut stream = TcpStream::connect(address).unwrap();
    let mut response = String::new();
    stream.write_all(request.as_bytes()).unwrap();
    stream.read_to_string(&mut response).unwrap();

    let (head, body) = response.split_once("\r\n\r\n").expect(&response);
    let mut answer: Value = body.parse().expect(&response);
    answer["status"] = head.split(' ').nth(1).unwrap().parse().unwrap();
    answer
}

/// Returns the first line of `text` that contains `part`.
#[track_caller]
pub fn line_with(text: &str, part: &str) -> String {
    text.lines()
        .find(|line| line.contains(part))
        .expect(text)
        .to_owned()
}

/// Polls `probe` until its output contains `text`, and returns that output.
#[track_caller]
pub fn eventually_contains(text: &str, mut probe: impl FnMut() -> String) -> String {
    eventually(&format!("`{text}`"), || {
        let output = probe();
        if output.contains(text) {
            Ok(output)
        } else {
            Err(output)
        }
    })
}

/// Waits for a command that prints less than a pipe holds. Kills it and panics if it hangs.
#[track_caller]
pub fn output_in_time(command: &str, child: Child) -> Output {
    struct Running(Option<Child>);

    impl Drop for Running {
        fn drop(&mut self) {
            if let Some(mut child) = self.0.take() {
                drop(child.kill());
                eprintln!("{:?}", child.wait_with_output());
            }
        }
    }

    let mut running = Running(Some(child));
    let exited = eventually(&format!("`{command}` to exit"), || {
        running
            .0
            .take_if(|child| child.try_wait().unwrap().is_some())
    });
    exited.wait_with_output().unwrap()
}

/// Lists the files in a directory and its subdirectories, sorted.
pub fn files_below(directory: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(directory)
        .expect("a directory")
        .map(|entry| entry.expect("readable").path());
    let mut files: Vec<PathBuf> = paths
        .flat_map(|path| {
            if path.is_dir() {
                files_below(&path)
            } else {
                vec![path]
            }
        })
        .collect();

    files.sort();
    files
}
