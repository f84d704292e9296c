//! Starts three brokers of each system on free loopback ports, with their data on one disk.

pub mod kafka;
mod nats;
mod rabbitmq;
mod raftline;

use crate::certificates::Certificates;
use crate::clients::Connection;
use crate::conditions::Conditions;
use crate::delays::Delays;
use crate::options::Options;
use crate::processes::Process;
use crate::systems::ClusterKind;
use crate::usage::{self, ThreadTimes};
use anyhow::{Context as _, ensure};
use std::ffi::OsStr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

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
    pub environment: Environment,
}

/// The conditions of a cluster, and the means by which they are applied.
pub struct Environment {
    pub conditions: Conditions,
    /// Present if the cluster uses TLS.
    pub certificates: Option<Certificates>,
    pub delays: Delays,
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
        Self::start_with_flags(kind, options, folders, &[])
    }

    /// Does the same as [`Self::start`], and passes `flags` to the brokers if they are Raftline's.
    pub fn start_with_flags(
        kind: ClusterKind,
        options: &Options,
        folders: &Folders,
        flags: &[&str],
    ) -> anyhow::Result<Self> {
        let folder = folders.data.join(kind.name());
        std::fs::create_dir(&folder)?;

        let conditions = options.conditions();
        let environment = Environment {
            conditions,
            certificates: folders.certificates(conditions)?,
            delays: Delays::new(conditions, folders, kind.name()),
        };

        let started = match kind {
            ClusterKind::Raftline | ClusterKind::Baseline => {
                raftline::start(kind, options, folders, folder, environment, flags)
            }
            ClusterKind::Kafka => kafka::start(options, folders, folder, environment),
            ClusterKind::Nats | ClusterKind::NatsSync => {
                nats::start(kind, options, folders, folder, environment)
            }
            ClusterKind::Rabbitmq => rabbitmq::start(folders, folder, environment),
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

    /// Kills the brokers with these ids at once, and starts them again on their data. Returns the time of that start.
    pub fn restart(&mut self, nodes: RangeInclusive<usize>) -> anyhow::Result<Instant> {
        self.check_alive()?;
        Process::restart_all(&mut self.processes[nodes.start() - 1..*nodes.end()])
    }

    /// Returns the process id of the broker `node`, counting from 1.
    pub fn process_id(&self, node: usize) -> u32 {
        self.processes[node - 1].id
    }

    /// Connects to the Kafka listener on `port`. `timeout` also applies to each read.
    pub fn connect(&self, port: u16, timeout: Duration) -> anyhow::Result<Connection> {
        Connection::open(port, self.environment.certificates.as_ref(), timeout)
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
    /// Returns the run's certificates if the conditions include TLS.
    pub fn certificates(&self, conditions: Conditions) -> anyhow::Result<Option<Certificates>> {
        conditions
            .has_tls
            .then(|| Certificates::in_folder(&self.data))
            .transpose()
    }

    /// Deletes the files of a cluster that has been dropped.
    pub fn remove_cluster(&self, kind: ClusterKind) -> anyhow::Result<()> {
        let folder = self.data.join(kind.name());
        if folder.exists() {
            std::fs::remove_dir_all(folder)?;
        }
        Ok(rustix::fs::syncfs(std::fs::File::open(&self.data)?)?)
    }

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
