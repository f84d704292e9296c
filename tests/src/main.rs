//! `raftline-tests`: the simulator on the command line, the cost of idle brokers, and the broker process of the
//! end-to-end tests.
#![forbid(unsafe_code)]

use raftline_broker::security::ListenerSecurity;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use raftline_tests::disturbed::{self, Deleting, Starved};
use raftline_tests::hostile::{Frames, Hostile, HostileTarget};
use raftline_tests::idle::Idle;
use raftline_tests::interrupted;
use raftline_tests::mutations::judge::{self, Choice};
use raftline_tests::versions;

/// Raftline's proof.
#[derive(Parser)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Runs whole clusters in virtual time, one per seed, and checks every property after every event.
    Sim(raftline_sim::cli::SimArgs),
    /// Measures what the brokers of an idle cluster cost, and how soon a killed cluster is back.
    Idle(IdleArgs),
    /// Measures what others notice while a large topic is deleted.
    Deleting(DeletingArgs),
    /// Measures for how long partitions take no records when a broker fails.
    Interrupted {
        /// How often each fault comes.
        #[arg(long, default_value_t = 5)]
        rounds: u32,
    },
    /// Upgrades a cluster of an older version to this one under load, back, and for good.
    Versions {
        /// The older version's `raftline`.
        #[arg(long)]
        before: PathBuf,
    },
    /// Counts leader changes while others take the processors.
    Starved(StarvedArgs),
    /// Sends hostile bytes to a broker's Kafka port and sees what they do to it and to others.
    Hostile(HostileArgs),
    /// Switches deliberate faults on, one at a time, and sees each be noticed.
    Mutations {
        /// Only these; tests/mutations lists them.
        #[arg(conflicts_with = "essential")]
        names: Vec<String>,
        /// Run only the mutants that break durability or election safety.
        #[arg(long)]
        essential: bool,
    },
    /// The senders of `hostile`: print how many connections were closed.
    #[command(hide = true)]
    Senders {
        /// Where the broker's files are.
        folder: std::path::PathBuf,
        #[command(flatten)]
        what: HostileArgs,
        /// Send sound requests.
        #[arg(long)]
        sound: bool,
    },
    /// Runs `raftlined` with these arguments: the brokers of the end-to-end tests.
    #[command(hide = true)]
    Broker {
        /// As `raftlined` takes them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<OsString>,
    },
}

#[derive(clap::Args)]
struct IdleArgs {
    /// Topics, of three partitions each.
    #[arg(long, default_value_t = 10)]
    topics: u32,
    /// MiB of records written before.
    #[arg(long, default_value_t = 0)]
    load_mib: u64,
    /// Seconds without use before the watch begins.
    #[arg(long, default_value_t = 150)]
    settle: u64,
    /// Seconds of the watch.
    #[arg(long, default_value_t = 60)]
    watch: u64,
}

#[derive(clap::Args)]
struct DeletingArgs {
    /// Partitions of the topic.
    #[arg(long, default_value_t = 300)]
    partitions: u32,
    /// MiB that it takes of each broker's disk.
    #[arg(long, default_value_t = 8192)]
    mib: u64,
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 20)]
    watch: u64,
    /// How often.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

#[derive(clap::Args)]
struct StarvedArgs {
    /// Busy loops beside brokers and load.
    #[arg(long, default_value_t = 4)]
    loops: u32,
    /// Seconds of load.
    #[arg(long, default_value_t = 60)]
    watch: u64,
}

#[derive(clap::Args)]
struct HostileArgs {
    /// How many frames.
    #[arg(long, default_value_t = 1_000_000)]
    frames: u64,
    /// Over how many connections.
    #[arg(long, default_value_t = 32)]
    connections: u64,
    /// Frames a second.
    #[arg(long, default_value_t = 5_000)]
    rate: u64,
    /// The listener's scheme: plaintext, tls, sasl, sasl+tls, mtls.
    #[arg(long, default_value = "plaintext", value_parser = |text: &str| ListenerSecurity::of_scheme(text).ok_or("no such scheme"))]
    listener: ListenerSecurity,
    /// Repeats the same frames.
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
        Command::Sim(sim) => raftline_sim::cli::run(&sim),
        Command::Idle(args) => idle_cost(&args),
        Command::Deleting(args) => deleting(&args),
        Command::Starved(args) => starved(&args),
        Command::Interrupted { rounds } => {
            with_brokers(async |program| interrupted::interrupted(program, rounds.max(1)).await)
        }
        Command::Versions { before } => {
            with_brokers(async |program| versions::versions(Path::new(program), &before).await)
        }
        Command::Hostile(args) => hostile(args.what()),
        Command::Mutations { essential: true, .. } => mutations(Choice::Essential),
        Command::Mutations { names, .. } if names.is_empty() => mutations(Choice::All),
        Command::Mutations { names, .. } => mutations(Choice::Named(&names)),
        Command::Senders { folder, what, sound } => {
            let target = HostileTarget::find(&folder, what.listener).expect("the broker listens");
            let frames = if sound { Frames::Sound } else { Frames::Hostile };
            println!("{}", raftline_tests::hostile::send(&target, what.what(), frames));
            ExitCode::SUCCESS
        }
        Command::Broker { arguments } => {
            raftline_broker::run(std::iter::once(OsString::from("raftlined")).chain(arguments))
        }
    }
}

fn mutations(choice: Choice<'_>) -> ExitCode {
    exit_code(judge::run(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), choice))
}

fn idle_cost(args: &IdleArgs) -> ExitCode {
    let idle = Idle {
        topics: args.topics,
        load_mib: args.load_mib,
        settle: Duration::from_secs(args.settle),
        watch: Duration::from_secs(args.watch),
    };
    with_brokers(async |program| raftline_tests::idle::measure(program, idle).await)
}

fn deleting(args: &DeletingArgs) -> ExitCode {
    let deleting = Deleting {
        partitions: args.partitions.max(1),
        mib: args.mib,
        watch: Duration::from_secs(args.watch),
        rounds: args.rounds.max(1),
    };
    with_brokers(async |program| disturbed::deleting(program, deleting).await)
}

fn starved(args: &StarvedArgs) -> ExitCode {
    let starved = Starved { loops: args.loops, watch: Duration::from_secs(args.watch) };
    with_brokers(async |program| disturbed::starved(program, starved).await)
}

fn hostile(hostile: Hostile) -> ExitCode {
    with_brokers(async |program| raftline_tests::hostile::run(program, hostile).await)
}

/// Runs something that starts brokers; this program is one.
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
