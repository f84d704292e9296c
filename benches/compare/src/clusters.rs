//! Starts three brokers of each system on free loopback ports, with their data on one disk.

pub mod kafka;
mod nats;
mod rabbitmq;
mod raftline;

use crate::options::Options;
use crate::processes::Process;
use crate::systems::ClusterKind;
use crate::usage::{self, ThreadTimes};
use anyhow::{Context as _, ensure};
use std::ffi::OsStr;
use std::path::PathBuf;
use std::process::Command;

/// Three brokers that are listening, but may not accept writes yet. Dropping the cluster kills them.
pub struct Cluster {
    pub kind: ClusterKind,
    pub version: String,
    /// The client ports, for the Kafka protocol, NATS or AMQP.
    pub ports: [u16; BROKERS],
    /// The ports of the gRPC API, which only Raftline has.
    pub native_ports: Option<[u16; BROKERS]>,
    pub folder: PathBuf,
    processes: Vec<Process>,
}

/// The directories of a run. All of them exist, and their paths are absolute.
pub struct Folders {
    /// The directory that holds this program and the brokers that it has installed.
    pub home: PathBuf,
    pub data: PathBuf,
    pub logs: PathBuf,
}

impl Cluster {
    /// Installs the system if necessary, starts its brokers, and waits until they listen.
    pub fn start(kind: ClusterKind, options: &Options, folders: &Folders) -> anyhow::Result<Self> {
        let folder = folders.data.join(kind.name());
        std::fs::create_dir(&folder)?;
        let started = match kind {
            ClusterKind::Raftline | ClusterKind::Baseline => {
                raftline::start(kind, options, folders, folder)
            }
            ClusterKind::Kafka => kafka::start(options, folders, folder),
            ClusterKind::Nats | ClusterKind::NatsSync => {
                nats::start(kind, options, folders, folder)
            }
            ClusterKind::Rabbitmq => rabbitmq::start(folders, folder),
        };
        let cluster = started.with_context(|| format!("{} cannot be started", kind.name()))?;

        for (process, port) in cluster.processes.iter().zip(cluster.ports) {
            process.wait_until_listening(port)?;
        }
        Ok(cluster)
    }

    /// Replaces the brokers with new ones that have empty data directories.
    pub fn replace(&mut self, options: &Options, folders: &Folders) -> anyhow::Result<()> {
        self.processes.clear();
        std::fs::remove_dir_all(&self.folder)?;

        *self = Self::start(self.kind, options, folders)?;
        Ok(())
    }

    pub fn check_alive(&self) -> anyhow::Result<()> {
        self.processes.iter().try_for_each(Process::check_alive)
    }

    pub fn thread_times(&self) -> anyhow::Result<ThreadTimes> {
        ThreadTimes::read(self.processes.iter().map(|process| process.id))
    }

    pub fn cpu_seconds(&self) -> anyhow::Result<f64> {
        self.processes
            .iter()
            .map(|process| usage::of_process(process.id))
            .sum()
    }

    /// Returns the CPU-seconds that the brokers' JVMs spent on JIT compilation. [`Self::cpu_seconds`] includes this
    /// time.
    pub fn compiler_seconds(&self) -> f64 {
        self.processes
            .iter()
            .map(|process| usage::of_compilers(process.id))
            .sum()
    }
}

impl Folders {
    fn log(&self, kind: ClusterKind, node: usize) -> PathBuf {
        self.logs.join(format!("{}-{node}.log", kind.name()))
    }
}

/// Formats a loopback port as `host:port`.
pub fn address(port: u16) -> String {
    format!("127.0.0.1:{port}")
}

fn install(arguments: &[&dyn AsRef<OsStr>]) -> anyhow::Result<()> {
    let status = Command::new("bash")
        .args(["-c", include_str!("../install"), "install"])
        .args(arguments)
        .status()
        .context("cannot run bash")?;
    ensure!(
        status.success(),
        "it cannot be installed, as is said above; --systems can leave it out"
    );
    Ok(())
}

/// The size of every cluster. Each broker holds a replica of all data.
pub const BROKERS: usize = 3;
