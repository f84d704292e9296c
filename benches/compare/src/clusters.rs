//! Three brokers of each kind, on free ports of the loopback address, with their data on one disk.

mod kafka;
mod nats;
mod rabbitmq;
mod raftline;

use crate::options::Options;
use crate::processes::Process;
use crate::systems::ClusterKind;
use crate::usage;
use anyhow::{Context as _, ensure};
use rustix::process::Signal;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Listens once it is made; whether it takes writes yet, its clients find out. Dropping it kills it.
pub struct Cluster {
    pub kind: ClusterKind,
    pub version: String,
    /// Where Kafka's protocol, NATS's or AMQP is spoken.
    pub ports: [u16; BROKERS],
    /// Only Raftline has a second door.
    pub native_ports: Option<[u16; BROKERS]>,
    pub folder: PathBuf,
    processes: Vec<Process>,
}

/// Where a run keeps things. All are absolute, and exist.
pub struct Folders {
    /// Holds this program, and what is installed for it.
    pub home: PathBuf,
    pub data: PathBuf,
    pub logs: PathBuf,
}

impl Cluster {
    /// Installs what is missing first.
    pub fn start(kind: ClusterKind, options: &Options, folders: &Folders) -> anyhow::Result<Self> {
        let folder = folders.data.join(kind.name());
        std::fs::create_dir(&folder)?;
        let started = match kind {
            ClusterKind::Raftline => raftline::start(options, folders, folder),
            ClusterKind::Kafka => kafka::start(options, folders, folder),
            ClusterKind::Nats | ClusterKind::NatsSync => nats::start(kind, options, folders, folder),
            ClusterKind::Rabbitmq => rabbitmq::start(folders, folder),
        };
        let cluster = started.with_context(|| format!("{} cannot be started", kind.name()))?;
        for (process, port) in cluster.processes.iter().zip(cluster.ports) {
            process.wait_until_listening(port)?;
        }
        Ok(cluster)
    }

    pub fn check_alive(&self) -> anyhow::Result<()> {
        self.processes.iter().try_for_each(Process::check_alive)
    }

    /// Idle JVMs take a tenth of a core and more, so Kafka stands still while it is another's turn, or nobody's. The others
    /// use little, and would answer a pause with elections.
    pub fn note_turn_of(&self, kind: Option<ClusterKind>) {
        if self.kind == ClusterKind::Kafka {
            let signal = if kind == Some(self.kind) { Signal::CONT } else { Signal::STOP };
            self.processes.iter().for_each(|process| process.signal(signal));
        }
    }

    pub fn cpu_seconds(&self) -> anyhow::Result<f64> {
        self.processes.iter().map(|process| usage::of_process(process.id)).sum()
    }

    /// The part of [`Self::cpu_seconds`] that a JVM spent on compiling.
    pub fn compiler_seconds(&self) -> f64 {
        self.processes.iter().map(|process| usage::of_compilers(process.id)).sum()
    }
}

impl Folders {
    fn log(&self, kind: ClusterKind, node: usize) -> PathBuf {
        self.logs.join(format!("{}-{node}.log", kind.name()))
    }
}

/// As `host:port`.
pub fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn install(arguments: &[&dyn AsRef<OsStr>]) -> anyhow::Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("install");
    let status = Command::new(&script).args(arguments).status();
    let status = status.with_context(|| format!("cannot run {}", script.display()))?;
    ensure!(status.success(), "it cannot be installed, as is said above; --systems can leave it out");
    Ok(())
}

/// Each holds a replica of everything.
pub const BROKERS: usize = 3;
