//! Test helpers that run one broker process and CLI commands against it.

pub mod three;

use raftline_broker::free_addresses::free_addresses;
use raftline_tools::clock::monotonic;
use serde_json::Value;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;
use three::WAIT_MAX;

/// A broker process with its own temporary directory. Dropping it kills the process.
pub struct Broker {
    pub address: String,
    child: Child,
    folder: tempfile::TempDir,
}

impl Broker {
    pub fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let address = free_addresses(1).expect("a free port").remove(0);
        let child = spawn(&address, folder.path());
        let broker = Self {
            address,
            child,
            folder,
        };
        broker.wait();
        broker
    }

    /// Starts a broker with id `node` that joins `other`'s cluster.
    pub fn join(other: &Self, node: u32) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let address = free_addresses(1).expect("a free port").remove(0);
        let mut command = command(&address, folder.path());
        command.args([
            "--node-id",
            &node.to_string(),
            "--join",
            &other.address,
            "--log-level",
            "error",
        ]);

        let broker = Self {
            child: command.spawn().expect("the binary runs"),
            address,
            folder,
        };
        broker.wait();
        broker
    }

    /// Starts a broker whose log, at `level`, is captured for [`Broker::log`].
    pub fn start_with_log(level: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let address = free_addresses(1).expect("a free port").remove(0);
        let log = std::fs::File::create(folder.path().join("log")).expect("made");
        let mut command = command(&address, folder.path());
        let child = command
            .args(["--log-level", level])
            .stderr(log)
            .spawn()
            .expect("the binary runs");
        let broker = Self {
            address,
            child,
            folder,
        };

        broker.wait();
        broker
    }

    /// Returns the captured log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.folder.path().join("log")).expect("readable")
    }

    /// Returns the address of the Kafka listener.
    pub fn kafka(&self) -> String {
        let address = std::fs::read_to_string(self.folder.path().join("data/kafka.addr"))
            .expect("it listens");
        address.trim().to_owned()
    }

    /// Waits until the broker responds and the cluster is healthy.
    fn wait(&self) {
        while !self.run(&["cluster", "health"], b"").status.success() {
            assert!(
                self.run(&["cluster", "status"], b"").status.success(),
                "the broker answers"
            );
        }
    }

    /// Starts only one broker of a three-broker cluster. It responds, but has no majority.
    pub fn start_of_three() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let addresses = free_addresses(3).expect("free ports");
        let mut command = command(&addresses[0], folder.path());
        for (node, address) in (1..).zip(&addresses) {
            command.arg("--peer").arg(format!("{node}={address}"));
        }

        let child = command
            .args(["--log-level", "error"])
            .spawn()
            .expect("the binary runs");
        let address = addresses[0].clone();
        let broker = Self {
            address,
            child,
            folder,
        };
        assert!(
            broker.run(&["cluster", "status"], b"").status.success(),
            "the broker answers"
        );

        broker
    }

    /// Freezes the process with SIGSTOP, so that its connections stay open without responses. Dropping it still kills
    /// it.
    pub fn pause(&self) {
        let id = rustix::process::Pid::from_child(&self.child);
        rustix::process::kill_process(id, rustix::process::Signal::STOP).expect("it runs");
    }

    /// Kills the process with SIGKILL.
    pub fn kill(&mut self) {
        self.child.kill().expect("it runs");
        self.child.wait().expect("ended");
    }

    /// Kills the process with SIGKILL, and restarts it with its data.
    pub fn kill_and_restart(&mut self) {
        self.kill();
        self.child = spawn(&self.address, self.folder.path());
        self.wait();
    }

    /// Restarts the broker with its data and extra flags, and waits until it is healthy.
    pub fn start_again(&mut self, more: &[&str]) {
        self.start_no_wait(more);
        self.wait();
    }

    /// Restarts the broker with its data and extra flags, without waiting until it is healthy.
    pub fn start_no_wait(&mut self, more: &[&str]) {
        let mut command = command(&self.address, self.folder.path());
        self.child = command
            .args(["--log-level", "off"])
            .args(more)
            .spawn()
            .expect("the binary runs");
    }

    /// Restarts the broker with its data and extra flags, captures its warnings for [`Broker::log`], and waits until it
    /// is healthy.
    pub fn start_again_with_log(&mut self, more: &[&str]) {
        let log = std::fs::File::create(self.folder.path().join("log")).expect("created");
        let mut command = command(&self.address, self.folder.path());
        self.child = command
            .args(["--log-level", "warn"])
            .args(more)
            .stderr(log)
            .spawn()
            .expect("the binary runs");
        self.wait();
    }

    /// Restarts the broker with its data, with SASL and ACLs enabled. Does not wait.
    pub fn start_secured(&mut self, more: &[&str]) {
        let mut command = command(&format!("sasl://{}", self.address), self.folder.path());
        self.child = command
            .args(["--log-level", "error", "--acls", "enforce"])
            .args(more)
            .spawn()
            .expect("the binary runs");
    }

    /// Asserts that the broker fails to start with its data, and returns its stderr.
    pub fn refuses_to_start(&self) -> String {
        self.refuses_to_start_with(&[])
    }

    /// Starts the broker with its data and extra flags, asserts that it fails to start, and returns its stderr.
    pub fn refuses_to_start_with(&self, more: &[&str]) -> String {
        let mut command = command(&self.address, self.folder.path());
        command.args(more);
        let mut child = command
            .args(["--log-level", "error"])
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary runs");

        let began = monotonic();
        while child.try_wait().expect("it is ours").is_none() {
            if began.elapsed() > WAIT_MAX {
                // Otherwise the broker would keep running, and the test would wait forever.
                child.kill().expect("it runs");
                break;
            }
            std::thread::sleep(Duration::from_millis(10));
        }

        let output = child.wait_with_output().expect("ended");
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(
            output.status.code(),
            Some(1),
            "it should have refused to start: {said}"
        );

        said
    }

    /// Waits until `cluster health` reports a problem that contains the text `named`, and returns the command's output.
    pub fn unhealthy(&self, named: &str) -> String {
        loop {
            let output = self.run(&["cluster", "health"], b"");
            let said = String::from_utf8_lossy(&output.stdout).into_owned();
            assert_eq!(output.status.code(), Some(10), "{said}");
            if said.contains(named) {
                return said;
            }
        }
    }

    /// Starts a command in the background. The caller must read its stdout.
    pub fn spawn(&self, args: &[&str]) -> Child {
        Command::new(env!("CARGO_BIN_EXE_raftline"))
            .args(["--brokers", &self.address])
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the binary runs")
    }

    pub fn run(&self, args: &[&str], stdin: &[u8]) -> Output {
        let mut child = Command::new(env!("CARGO_BIN_EXE_raftline"))
            .args(["--brokers", &self.address])
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("the binary runs");
        let mut pipe = child.stdin.take().expect("piped");
        let stdin = stdin.to_vec();
        let writer = std::thread::Builder::new().spawn(move || {
            // A command that fails early does not read everything.
            let _ = pipe.write_all(&stdin);
        });

        let output = child.wait_with_output().expect("ended");
        writer.expect("spawned").join().expect("joined");
        output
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

    /// Returns the temporary directory. The broker's data directory is `data` inside it.
    pub fn data(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(address: &str, folder: &Path) -> Child {
    command(address, folder)
        .args(["--log-level", "error"])
        .spawn()
        .expect("the binary runs")
}

fn command(address: &str, folder: &Path) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raftline"));
    command
        .args([
            "broker",
            "--dev",
            "--grpc",
            address,
            "--kafka",
            "127.0.0.1:0",
            "--http",
            "127.0.0.1:0",
        ])
        .arg("--data-dir")
        .arg(folder.join("data"))
        .stdin(Stdio::null());

    command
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
