//! Brokers as child processes: none outlives the kit, however that ends.

use crate::clock::{self, PATIENCE, RETRY_AFTER};
use anyhow::{Context as _, bail};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

/// Killed, with the helpers that it has started, when this is dropped.
pub struct Process {
    pub id: u32,
    log: PathBuf,
}

impl Process {
    /// To be completed and given to [`Self::start`]. The kernel kills the program if the kit is killed outright.
    pub fn command(program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL"]).arg(program).stdin(Stdio::null()).process_group(0);
        // Brokers would take these for their settings.
        for (name, _) in
            std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"RAFTLINE_"))
        {
            command.env_remove(name);
        }
        command
    }

    /// From the main thread only: the kernel's kill comes when the starting thread ends.
    pub fn start(command: &mut Command, log: PathBuf) -> anyhow::Result<Self> {
        let file = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        let mut children = CHILDREN.lock();
        let child = command.stdout(file.try_clone()?).stderr(file).spawn();
        let child = child.with_context(|| format!("cannot start {command:?}"))?;
        let id = child.id();
        children.push(child);
        Ok(Self { id, log })
    }

    /// The error has the end of its log.
    pub fn check_alive(&self) -> anyhow::Result<()> {
        let mut children = CHILDREN.lock();
        let child = children.iter_mut().find(|child| child.id() == self.id).context("a broker is gone")?;
        let Some(status) = child.try_wait()? else { return Ok(()) };
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(15)..].join("\n");
        bail!("a broker ended ({status}); {} ends with:\n{tail}", self.log.display())
    }

    /// One that has ended gets none.
    pub fn signal(&self, signal: Signal) {
        CHILDREN
            .lock()
            .iter_mut()
            .filter(|child| child.id() == self.id)
            .for_each(|child| send(child, signal));
    }

    pub fn wait_until_listening(&self, port: u16) -> anyhow::Result<()> {
        let deadline = clock::now() + PATIENCE;
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
            self.check_alive()?;
            if clock::now() > deadline {
                bail!("nothing listens on port {port} after {PATIENCE:?}: see {}", self.log.display());
            }
            std::thread::sleep(RETRY_AFTER);
        }
        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut children = CHILDREN.lock();
        children.extract_if(.., |child| child.id() == self.id).for_each(kill);
    }
}

fn kill(mut child: Child) {
    send(&mut child, Signal::KILL);
    let _ = child.wait();
}

fn send(child: &mut Child, signal: Signal) {
    // The id of one that has been waited for may be another process's by now.
    if matches!(child.try_wait(), Ok(None)) {
        let _ = kill_process_group(Pid::from_child(child), signal);
    }
}

/// On Ctrl-C, SIGTERM or SIGHUP: kills all brokers, removes `data` and exits.
pub fn clean_up_on_signals(runtime: &Runtime, data: &Path) -> anyhow::Result<()> {
    let _context = runtime.enter();
    for kind in [SignalKind::interrupt(), SignalKind::terminate(), SignalKind::hangup()] {
        let (mut arrivals, data) = (signal(kind)?, data.to_owned());
        runtime.spawn(async move {
            arrivals.recv().await;
            // Held to the end, so that the main thread starts no other.
            let mut children = CHILDREN.lock();
            children.drain(..).for_each(kill);
            let _ = fs::remove_dir_all(data);
            std::process::exit(128 + kind.as_raw_value());
        });
    }
    Ok(())
}

/// Runs a short command to its end; returns what it wrote to both its outputs.
pub fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command.output().with_context(|| format!("cannot start {command:?}"))?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned();
    if !output.status.success() {
        bail!("{:?} failed ({}): {said}", command.get_program(), output.status);
    }
    Ok(said)
}

/// On the loopback address, below the ports of outgoing connections. As in `broker/node/src/free_addresses.rs`, whoever
/// holds a port's UDP twin has the port.
pub fn free_ports<const COUNT: usize>() -> anyhow::Result<[u16; COUNT]> {
    let take = |port: &u16| {
        let twin = UdpSocket::bind((Ipv4Addr::LOCALHOST, *port));
        let is_free = TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
        is_free && twin.map(|twin| TWINS.lock().push(twin)).is_ok()
    };
    let ports: Vec<u16> =
        (0..1000).map(|_| rand::random_range(10_000..32_000)).filter(take).take(COUNT).collect();
    ports.try_into().ok().context("too few ports are free")
}

static CHILDREN: Mutex<Vec<Child>> = Mutex::new(Vec::new());
static TWINS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
