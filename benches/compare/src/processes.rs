//! Runs brokers as child processes that never outlive this program, however it exits.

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
use std::time::Instant;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

/// A child process. Dropping this value kills the child's whole process group.
pub struct Process {
    pub id: u32,
    command: Command,
    log: PathBuf,
}

impl Process {
    /// Prepares a command for [`Self::start`]. The kernel kills the child if this program is killed.
    pub fn command(program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("setpriv");
        command
            .args(["--pdeathsig", "KILL"])
            .arg(program)
            .stdin(Stdio::null())
            .process_group(0);

        // Brokers would read these variables as settings.
        for (name, _) in std::env::vars_os()
            .filter(|(name, _)| name.as_encoded_bytes().starts_with(b"RAFTLINE_"))
        {
            command.env_remove(name);
        }

        command
    }

    /// Spawns `command`. Call it only from the main thread, since the kernel kills the child when the spawning thread
    /// ends.
    pub fn start(mut command: Command, log: PathBuf) -> anyhow::Result<Self> {
        let file = File::create(&log).with_context(|| format!("cannot write {}", log.display()))?;
        command.stdout(file.try_clone()?).stderr(file);

        let id = spawn(&mut command)?;
        Ok(Self { id, command, log })
    }

    /// Kills all `processes` at once with SIGKILL, and starts them again. Returns the time at which the first one was
    /// started. Call it only from the main thread.
    pub fn restart_all(processes: &mut [Self]) -> anyhow::Result<Instant> {
        let is_restarted =
            |child: &mut Child| processes.iter().any(|process| process.id == child.id());
        let mut children: Vec<Child> = CHILDREN.lock().extract_if(.., is_restarted).collect();
        for child in &mut children {
            send_kill(child);
        }
        for child in &mut children {
            child.wait()?;
        }

        let start = clock::now();
        for process in processes {
            process.id = spawn(&mut process.command)?;
        }
        Ok(start)
    }

    /// Returns an error if the process has exited. The error quotes the end of the process's log.
    pub fn check_alive(&self) -> anyhow::Result<()> {
        let mut children = CHILDREN.lock();
        let child = children
            .iter_mut()
            .find(|child| child.id() == self.id)
            .context("a broker is gone")?;
        let Some(status) = child.try_wait()? else {
            return Ok(());
        };

        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = log.lines().collect();
        let tail = lines[lines.len().saturating_sub(15)..].join("\n");
        bail!(
            "a broker ended ({status}); {} ends with:\n{tail}",
            self.log.display()
        )
    }

    pub fn wait_until_listening(&self, port: u16) -> anyhow::Result<()> {
        let deadline = clock::now() + PATIENCE;
        while TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_err() {
            self.check_alive()?;
            if clock::now() > deadline {
                bail!(
                    "nothing listens on port {port} after {PATIENCE:?}: see {}",
                    self.log.display()
                );
            }
            std::thread::sleep(RETRY_AFTER);
        }

        Ok(())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let mut children = CHILDREN.lock();
        children
            .extract_if(.., |child| child.id() == self.id)
            .for_each(kill);
    }
}

fn spawn(command: &mut Command) -> anyhow::Result<u32> {
    let mut children = CHILDREN.lock();
    let child = command
        .spawn()
        .with_context(|| format!("cannot start {command:?}"))?;

    let id = child.id();
    children.push(child);
    Ok(id)
}

fn kill(mut child: Child) {
    send_kill(&mut child);
    let _ = child.wait();
}

fn send_kill(child: &mut Child) {
    // The id of a reaped child may already belong to another process.
    if matches!(child.try_wait(), Ok(None)) {
        let _ = kill_process_group(Pid::from_child(child), Signal::KILL);
    }
}

/// Installs handlers for Ctrl-C, SIGTERM and SIGHUP that kill all brokers, remove `data` and exit.
pub fn clean_up_on_signals(runtime: &Runtime, data: &Path) -> anyhow::Result<()> {
    let _context = runtime.enter();
    for kind in [
        SignalKind::interrupt(),
        SignalKind::terminate(),
        SignalKind::hangup(),
    ] {
        let mut arrivals = signal(kind)?;
        let data = data.to_owned();
        runtime.spawn(async move {
            arrivals.recv().await;
            // Hold the lock until exit, so that the main thread cannot start another broker.
            let mut children = CHILDREN.lock();
            children.drain(..).for_each(kill);
            let _ = fs::remove_dir_all(data);
            std::process::exit(128 + kind.as_raw_value());
        });
    }

    Ok(())
}

/// Runs a short command to completion, and returns its stdout followed by its stderr.
pub fn output_of(command: &mut Command) -> anyhow::Result<String> {
    let output = command
        .output()
        .with_context(|| format!("cannot start {command:?}"))?;
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat())
        .trim()
        .to_owned();
    if !output.status.success() {
        bail!(
            "{:?} failed ({}): {said}",
            command.get_program(),
            output.status
        );
    }

    Ok(said)
}

/// Reserves loopback ports below the ephemeral range. As in `broker/node/src/free_addresses.rs`, a process reserves a
/// TCP port by binding the UDP port with the same number.
pub fn free_ports<const COUNT: usize>() -> anyhow::Result<[u16; COUNT]> {
    let take = |port: &u16| {
        let twin = UdpSocket::bind((Ipv4Addr::LOCALHOST, *port));
        let is_free = TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
        is_free && twin.map(|twin| TWINS.lock().push(twin)).is_ok()
    };
    let ports: Vec<u16> = (0..1000)
        .map(|_| rand::random_range(10_000..32_000))
        .filter(take)
        .take(COUNT)
        .collect();

    ports.try_into().ok().context("too few ports are free")
}

static CHILDREN: Mutex<Vec<Child>> = Mutex::new(Vec::new());
static TWINS: Mutex<Vec<UdpSocket>> = Mutex::new(Vec::new());
