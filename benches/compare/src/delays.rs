//! Slows down a cluster's fsyncs and its network, with the two C programs in `delays/`. Both count the calls or bytes
//! that they delay, which shows whether a delay reaches a system.

#[cfg(test)]
mod tests;

use crate::clock;
use crate::clusters::{BROKERS, Folders, address};
use crate::conditions::Conditions;
use crate::processes::{Process, free_ports, output_of};
use crate::results::median;
use crate::usage;
use anyhow::Context as _;
use bytes::Buf as _;
use std::ffi::OsStr;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The delays of one cluster. Each broker has its own slow disk, and all share one relay for each kind of listener.
pub struct Delays {
    conditions: Conditions,
    /// The directory of the compiled programs.
    tools: PathBuf,
    /// The start of the path of each counters file.
    counters_prefix: PathBuf,
    /// The start of the path of each relay's log.
    log_prefix: PathBuf,
    relays: Vec<Process>,
}

/// The totals of a cluster's delay programs since they started.
#[derive(Clone, Copy, Default)]
pub struct DelayCounts {
    pub fsyncs: u64,
    /// The number of files opened with `O_SYNC` or `O_DSYNC`. Each open is delayed, but the writes are not.
    pub synchronous_opens: u64,
    pub relayed_bytes: u64,
    pub cpu_seconds: f64,
}

impl Delays {
    /// Prepares the delays of the cluster `name`, and starts no process yet.
    pub fn new(conditions: Conditions, folders: &Folders, name: &str) -> Self {
        Self {
            conditions,
            tools: folders.data.clone(),
            counters_prefix: folders.data.join(name),
            log_prefix: folders.logs.join(name),
            relays: Vec::new(),
        }
    }

    /// Prepares the command that runs `program` as the broker `node`, counting from 1.
    pub fn command(&self, program: impl AsRef<OsStr>, node: usize) -> anyhow::Result<Command> {
        let Some(fsync_ms) = self.conditions.fsync_ms else {
            return Ok(Process::command(program));
        };

        let order = match self.conditions.is_fsync_serial {
            true => "serial",
            false => "parallel",
        };
        let mut command = Process::command(compile(&self.tools, SLOW_FSYNC)?);
        command
            .arg(self.fsync_counters(node))
            .args([&microseconds(fsync_ms), order])
            .arg(program);
        Ok(command)
    }

    /// Returns the ports through which other brokers must reach `ports`.
    pub fn route<const COUNT: usize>(
        &mut self,
        ports: [u16; COUNT],
    ) -> anyhow::Result<[u16; COUNT]> {
        let Some(round_trip_ms) = self.conditions.round_trip_ms else {
            return Ok(ports);
        };

        let number = self.relays.len();
        let relay_ports = free_ports::<COUNT>()?;
        let mut command = Process::command(compile(&self.tools, SLOW_NETWORK)?);
        command
            .arg(self.relay_counters(number))
            .arg(microseconds(round_trip_ms));
        for (relay_port, port) in relay_ports.iter().zip(ports) {
            command.args([relay_port.to_string(), port.to_string()]);
        }

        let log = self
            .log_prefix
            .with_extension(format!("relay-{number}.log"));
        let relay = Process::start(command, log)?;
        for port in relay_ports {
            relay.wait_until_listening(port)?;
        }
        self.relays.push(relay);
        Ok(relay_ports)
    }

    /// Reads the counters. Fails if one of the programs has exited.
    pub fn counts(&self) -> anyhow::Result<DelayCounts> {
        let mut counts = DelayCounts::default();
        if self.conditions.fsync_ms.is_some() {
            for node in 1..=BROKERS {
                let counters = Counters::read(&self.fsync_counters(node))?;
                counts.fsyncs += counters.delayed;
                counts.synchronous_opens += counters.synchronous_opens;
                counts.cpu_seconds += usage::of_process(counters.process_id)?;
            }
        }

        for (number, relay) in self.relays.iter().enumerate() {
            relay.check_alive()?;
            let counters = Counters::read(&self.relay_counters(number))?;
            counts.relayed_bytes += counters.delayed;
            counts.cpu_seconds += usage::of_process(counters.process_id)?;
        }
        Ok(counts)
    }

    fn fsync_counters(&self, node: usize) -> PathBuf {
        self.counters_prefix
            .with_extension(format!("fsyncs-{node}"))
    }

    fn relay_counters(&self, number: usize) -> PathBuf {
        self.counters_prefix
            .with_extension(format!("relayed-{number}"))
    }
}

/// Returns the median time of a round trip through a relay, in milliseconds.
pub fn measure_round_trip_ms(conditions: Conditions, folders: &Folders) -> anyhow::Result<f64> {
    let mut delays = Delays::new(conditions, folders, "probe");
    let [mut near, mut far] = connect_through(&mut delays)?;

    let mut times_ms = Vec::new();
    for _ in 0..PROBES {
        let start = clock::now();
        near.write_all(&[0])?;
        far.read_exact(&mut [0])?;
        far.write_all(&[0])?;
        near.read_exact(&mut [0])?;
        times_ms.push(1e3 * (clock::now() - start).as_secs_f64());
    }

    median(times_ms).context("no round trip was measured")
}

/// Returns both ends of a connection that passes the relay of `delays`.
fn connect_through(delays: &mut Delays) -> anyhow::Result<[TcpStream; 2]> {
    let [port] = free_ports()?;
    let [relay_port] = delays.route([port])?;
    let listener = TcpListener::bind(address(port))?;

    let mut near = TcpStream::connect(address(relay_port))?;
    near.write_all(&[0])?;

    // The connection with which `route` waited for the relay may arrive first. It carries no data.
    loop {
        let (mut far, _) = listener.accept()?;
        if far.read_exact(&mut [0]).is_ok() {
            near.set_nodelay(true)?;
            far.set_nodelay(true)?;
            return Ok([near, far]);
        }
    }
}

/// The contents of a counters file, as `delays/tool.h` defines them.
struct Counters {
    process_id: u32,
    delayed: u64,
    synchronous_opens: u64,
}

impl Counters {
    fn read(path: &Path) -> anyhow::Result<Self> {
        let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        let mut rest = &bytes[..];

        Ok(Self {
            process_id: rest.try_get_u64_ne()?.try_into()?,
            delayed: rest.try_get_u64_ne()?,
            synchronous_opens: rest.try_get_u64_ne()?,
        })
    }
}

/// Compiles a C program into `folder` unless it is there already, and returns its path.
fn compile(folder: &Path, (name, source): (&str, &str)) -> anyhow::Result<PathBuf> {
    let program = folder.join(name);
    if !program.exists() {
        let source_file = program.with_extension("c");
        fs::write(folder.join("tool.h"), include_str!("delays/tool.h"))?;
        fs::write(&source_file, source)?;
        output_of(
            Command::new("cc")
                .args(["-std=c23", "-O2", "-o"])
                .args([&program, &source_file]),
        )?;
    }

    Ok(program)
}

fn microseconds(milliseconds: f64) -> String {
    format!("{:.0}", 1e3 * milliseconds)
}

const SLOW_FSYNC: (&str, &str) = ("slow_fsync", include_str!("delays/slow_fsync.c"));
const SLOW_NETWORK: (&str, &str) = ("slow_network", include_str!("delays/slow_network.c"));
const PROBES: usize = 101;
