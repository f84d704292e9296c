//! The `raftline-tests` command, which runs the upgrade check, the mutants and the check of malformed requests. It
//! also serves as the broker process of the end-to-end tests.
#![forbid(unsafe_code)]

use raftline_broker::security::ListenerSecurity;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use raftline_tests::hostile::{Frames, Hostile, HostileTarget};
use raftline_tests::mutations::runner::{self, Selection};
use raftline_tests::versions;

/// Run Raftline's upgrade check, mutants and check of malformed requests.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Upgrade a cluster from an older version under load, roll it back, and upgrade it permanently.
    Versions {
        /// Path of the older version's `raftline`.
        #[arg(long)]
        before: PathBuf,
        /// Path of this version's `raftline`.
        #[arg(long)]
        after: PathBuf,
    },
    /// Send malformed requests to a broker's Kafka listener, and measure the effect on it and on other clients.
    Hostile {
        /// Path of the `raftline` that runs the broker. The default is this program.
        #[arg(long)]
        broker: Option<String>,
        #[command(flatten)]
        traffic: HostileArgs,
    },
    /// Enable mutants one at a time, and check that each is caught.
    Mutations {
        /// Run only these mutants; tests/mutations lists the names.
        #[arg(conflicts_with = "essential")]
        names: Vec<String>,
        /// Run only the mutants that break durability or election safety.
        #[arg(long)]
        essential: bool,
    },
    /// Run the senders of `hostile`, and print how many connections were closed.
    #[command(hide = true)]
    Senders {
        /// Directory with the broker's files.
        folder: std::path::PathBuf,
        #[command(flatten)]
        what: HostileArgs,
        /// Send well-formed requests.
        #[arg(long)]
        sound: bool,
    },
    /// Run `raftlined`, as a broker of the end-to-end tests.
    #[command(hide = true)]
    Broker {
        /// Arguments for `raftlined`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
}

#[derive(clap::Args)]
struct HostileArgs {
    /// Total number of frames.
    #[arg(long, default_value_t = 1_000_000)]
    frames: u64,
    /// Number of concurrent connections.
    #[arg(long, default_value_t = 32)]
    connections: u64,
    /// Frames per second.
    #[arg(long, default_value_t = 5_000)]
    rate: u64,
    /// The listener's scheme: plaintext, tls, sasl, sasl+tls, mtls.
    #[arg(long, default_value = "plaintext", value_parser = |text: &str| ListenerSecurity::of_scheme(text).ok_or("no such scheme"))]
    listener: ListenerSecurity,
    /// Random seed; the same seed sends the same frames.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl HostileArgs {
    fn what(&self) -> Hostile {
        Hostile {
            frames: self.frames,
            connections: self.connections.max(1),
            rate: self.rate,
            seed: self.seed,
            listener: self.listener,
        }
    }
}

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Versions { before, after } => {
            with_brokers(async |_| versions::run(&after, &before).await)
        }
        Command::Hostile { broker, traffic } => hostile(broker.as_deref(), traffic.what()),
        Command::Mutations {
            essential: true, ..
        } => mutations(Selection::Essential),
        Command::Mutations { names, .. } if names.is_empty() => mutations(Selection::All),
        Command::Mutations { names, .. } => mutations(Selection::Named(&names)),
        Command::Senders {
            folder,
            what,
            sound,
        } => {
            let target = HostileTarget::find(&folder, what.listener).expect("the broker listens");
            let frames = if sound {
                Frames::Valid
            } else {
                Frames::Hostile
            };
            println!(
                "{}",
                raftline_tests::hostile::send(&target, what.what(), frames)
            );

            ExitCode::SUCCESS
        }
        Command::Broker { arguments } => {
            raftline_broker::run(std::iter::once(OsString::from("raftlined")).chain(arguments))
        }
    }
}

fn mutations(choice: Selection<'_>) -> ExitCode {
    exit_code(runner::run(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join(".."),
        choice,
    ))
}

fn hostile(broker: Option<&str>, hostile: Hostile) -> ExitCode {
    with_brokers(async |this| raftline_tests::hostile::run(broker.unwrap_or(this), hostile).await)
}

/// Calls `run` in a Tokio runtime with this program's path, which it can use to start brokers.
fn with_brokers(run: impl AsyncFnOnce(&str) -> anyhow::Result<()>) -> ExitCode {
    let program = std::env::current_exe().map(|path| path.to_string_lossy().into_owned());
    let done = program.map_err(anyhow::Error::from).and_then(|program| {
        let runtime = tokio::runtime::Runtime::new()?;
        runtime.block_on(run(&program))
    });
    exit_code(done)
}

fn exit_code(done: anyhow::Result<()>) -> ExitCode {
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("raftline-tests: {error:#}");
            ExitCode::FAILURE
        }
    }
}
