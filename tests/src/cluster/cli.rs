//! Running CLI commands against a cluster.

use std::ffi::OsStr;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use super::Cluster;

/// The CLI, with the addresses of the brokers that it contacts.
pub struct Cli {
    program: PathBuf,
    brokers: String,
}

impl Cluster {
    /// Returns a CLI that contacts `brokers`, a comma-separated list. The cluster's program must be `raftline`.
    #[must_use]
    pub fn cli(&self, brokers: &str) -> Cli {
        Cli {
            program: self.program.clone(),
            brokers: brokers.to_owned(),
        }
    }
}

/// Returns a command without the inherited `RAFTLINE_*` variables. They would change the CLI's behaviour,
/// or add warnings to its output.
pub fn isolated_command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("RAFTLINE_") {
            command.env_remove(name);
        }
    }

    command
}

impl Cli {
    /// Returns a command whose stdin, stdout and stderr are piped.
    #[must_use]
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = isolated_command(&self.program);
        command
            .args(["--brokers", &self.brokers])
            .args(args)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Starts a command in the background. The caller must read its output.
    #[must_use]
    pub fn spawn(&self, args: &[&str]) -> Child {
        self.command(args).spawn().expect("the CLI can be run")
    }

    /// Runs a command to its end, with `input` on its stdin.
    #[must_use]
    pub fn run(&self, args: &[&str], input: &[u8]) -> Output {
        let mut child = self.spawn(args);
        let mut stdin = child.stdin.take().expect("stdin is piped");

        std::thread::scope(|scope| {
            // A command that fails early does not read all its input.
            scope.spawn(move || drop(stdin.write_all(input)));
            child.wait_with_output().expect("the CLI exits")
        })
    }
}
