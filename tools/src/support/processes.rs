//! Runs the broker processes for `demo` and `dev`. The brokers are started from this same executable, and are killed
//! when this process exits for any reason.

use anyhow::{Context as _, bail};
use raftline_broker::free_addresses::free_addresses;
use raftline_client::{Client, ClientConfig};
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tempfile::TempDir;

/// A cluster of child processes. Dropping it kills them and removes its temporary directory.
pub struct Processes {
    folder: Option<TempDir>,
    path: PathBuf,
    cluster: String,
    flags: Vec<Vec<String>>,
    addresses: Vec<String>,
    /// The UDP socket that reserves the port of [`HTTP`] for node 1, so that a concurrent demo does not pick it. `None`
    /// if the port was taken.
    http: Option<UdpSocket>,
    children: Vec<Option<Child>>,
}

/// The address of node 1's HTTP listener, which serves metrics, health checks and the schema API. It is used only if
/// the port is free.
pub const HTTP: &str = "127.0.0.1:9292";

/// Reserves the HTTP port by binding the UDP port with the same number. Checking the TCP port is not enough, because it
/// looks free to another demo until the broker has started.
fn free_http() -> Option<UdpSocket> {
    // Without this feature, the broker has no HTTP API.
    if !cfg!(feature = "full") {
        return None;
    }

    let twin = UdpSocket::bind(HTTP).ok()?;
    TcpListener::bind(HTTP).ok().map(|_| twin)
}

/// The process ids of the running brokers, which the panic hook kills. Destructors cannot do that, because a panic may
/// abort the process.
static RUNNING: Mutex<Vec<u32>> = Mutex::new(Vec::new());

impl Processes {
    /// Starts `count` brokers on free ports.
    ///
    /// # Errors
    /// The directory cannot be created, or a process cannot be started.
    pub fn start(count: u32) -> anyhow::Result<Self> {
        let addresses =
            free_addresses(count as usize).context("cannot reserve ports for the brokers")?;
        let http = free_http();
        let mut flags = vec![Vec::new(); addresses.len()];
        flags[0].extend(http.as_ref().map(|_| format!("--http={HTTP}")));
        let mut processes = Self::start_at(
            "demo",
            None,
            None,
            addresses.into_iter().zip(flags).collect(),
        )?;
        processes.http = http;
        Ok(processes)
    }

    /// Starts one broker per gRPC address, each with its own extra flags. If `kept` is given, the brokers store their
    /// data there, and that directory is not removed afterwards. `bucket` names a folder in the same directory, which
    /// the brokers share as their bucket.
    ///
    /// # Errors
    /// As [`Processes::start`].
    pub fn start_at(
        name: &str,
        kept: Option<PathBuf>,
        bucket: Option<&str>,
        nodes: Vec<(String, Vec<String>)>,
    ) -> anyhow::Result<Self> {
        kill_on_panic();
        let (cluster, path, folder) = match kept {
            Some(path) => {
                std::fs::create_dir_all(&path)
                    .with_context(|| format!("cannot create {}", path.display()))?;
                (name.to_owned(), path, None)
            }
            None => {
                let folder = TempDir::with_prefix(format!("raftline-{name}-"))
                    .context("cannot create a temporary directory")?;
                (
                    folder
                        .path()
                        .file_name()
                        .unwrap_or_default()
                        .display()
                        .to_string(),
                    folder.path().to_owned(),
                    Some(folder),
                )
            }
        };

        let (addresses, mut flags): (Vec<String>, Vec<Vec<String>>) = nodes.into_iter().unzip();
        if let Some(bucket) = bucket {
            let root = std::path::absolute(path.join(bucket))?;
            for own in &mut flags {
                own.push(format!("--bucket=file://{}", root.display()));
            }
        }

        let mut processes = Self {
            folder,
            path,
            cluster,
            addresses,
            flags,
            http: None,
            children: Vec::new(),
        };

        for node in (1..).take(processes.addresses.len()) {
            let child = processes.spawn(node)?;
            processes.children.push(Some(child));
        }
        Ok(processes)
    }

    /// Returns a node's process id, or `None` if it is not running.
    pub fn pid(&mut self, node: u32) -> Option<u32> {
        let child = self.children[node as usize - 1].as_mut()?;
        matches!(child.try_wait(), Ok(None)).then(|| child.id())
    }

    /// Returns the directory that holds all data and logs.
    pub fn folder(&self) -> &Path {
        &self.path
    }

    /// Returns node 1's HTTP address, if it has one.
    pub fn http(&self) -> Option<&'static str> {
        self.http.as_ref().map(|_| HTTP)
    }

    /// Returns the brokers' gRPC addresses, in node order.
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Returns a node's data directory.
    pub fn data_dir(&self, node: u32) -> PathBuf {
        self.path.join(format!("node-{node}"))
    }

    /// Kills a node with SIGKILL, as in a crash.
    ///
    /// # Errors
    /// The node is not running.
    pub fn kill(&mut self, node: u32) -> anyhow::Result<()> {
        let Some(mut child) = self.children[node as usize - 1].take() else {
            bail!("broker {node} is not running")
        };
        kill_child(&mut child);
        Ok(())
    }

    /// Restarts a node with its existing data.
    ///
    /// # Errors
    /// The process cannot be started.
    pub fn restart(&mut self, node: u32) -> anyhow::Result<()> {
        let child = self.spawn(node)?;
        self.children[node as usize - 1] = Some(child);
        Ok(())
    }

    /// Checks that no node has exited unexpectedly.
    ///
    /// # Errors
    /// A node has exited. The message includes the end of its log.
    pub fn check_running(&mut self) -> anyhow::Result<()> {
        for (index, child) in self.children.iter_mut().enumerate() {
            let Some(child) = child else { continue };

            if let Some(status) = child.try_wait().context(
                "cannot check on the broker processes. Make sure that the program that starts raftline does \
                 not ignore SIGCHLD. The system reported",
            )? {
                let log = log_path(&self.path, index + 1);
                bail!(
                    "broker {} exited unexpectedly ({status}); its log ends with:\n{}",
                    index + 1,
                    tail(&log)
                );
            }
        }

        Ok(())
    }

    /// Waits until all brokers are up and have a controller, and returns a client.
    ///
    /// # Errors
    /// The cluster does not form in time.
    pub async fn client(&mut self) -> anyhow::Result<Client> {
        let config = ClientConfig::default().connect_timeout(Duration::from_millis(500));
        for _ in 0..START_ATTEMPTS {
            self.check_running()?;
            if let Ok(client) = Client::connect(self.addresses.clone(), config.clone()).await {
                let metadata = client.admin().cluster(vec!["!".into()]).await?;
                let alive = metadata
                    .brokers
                    .iter()
                    .filter(|broker| broker.alive)
                    .count();
                if alive >= self.addresses.len() && metadata.coordinator_node.is_some() {
                    return Ok(client);
                }
            }

            tokio::time::sleep(START_POLL).await;
        }

        let log = tail(&log_path(&self.path, 1));
        bail!("the brokers did not form a cluster in time; the log of broker 1 ends with:\n{log}")
    }

    /// Kills all processes, keeps the directory, and returns its path.
    pub fn keep(mut self) -> PathBuf {
        self.kill_all();
        if let Some(folder) = self.folder.take() {
            let _ = folder.keep();
        }
        self.path.clone()
    }

    /// Kills all processes. The directory stays until `self` is dropped.
    pub fn kill_all(&mut self) {
        for child in self
            .children
            .iter_mut()
            .filter_map(Option::take)
            .collect::<Vec<_>>()
            .iter_mut()
        {
            kill_child(child);
        }
    }

    fn spawn(&self, node: u32) -> anyhow::Result<Child> {
        let executable = std::env::current_exe().context(
            "cannot start the brokers, because the path of the `raftline` program is unknown. Check that \
             /proc is mounted. The system reported",
        )?;
        let log = log_path(&self.path, node as usize);
        let unwritable = || {
            format!(
                "cannot write broker {node}'s log output to {}",
                log.display()
            )
        };

        let log = File::options()
            .create(true)
            .append(true)
            .open(&log)
            .with_context(unwritable)?;
        let mut command = Command::new(executable);
        command.args(["broker", "--exit-with-stdin"]);
        command.args(["--node-id", &node.to_string(), "--cluster", &self.cluster]);
        command.arg("--data-dir").arg(self.data_dir(node));
        command.args(["--grpc", &self.addresses[node as usize - 1]]);
        command.args(&self.flags[node as usize - 1]);

        for (index, address) in self.addresses.iter().enumerate() {
            command.args(["--peer", &format!("{}={address}", index + 1)]);
        }

        command
            .stdin(Stdio::piped())
            .stdout(log.try_clone().with_context(unwritable)?)
            .stderr(log);

        // Use a separate process group, so that Ctrl-C reaches only this process, which then kills the brokers.
        command.process_group(0);
        let child = command.spawn().context(
            "cannot start a broker process. Check the free memory and the process limit (ulimit -u). The \
             system reported",
        )?;
        RUNNING
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .push(child.id());

        Ok(child)
    }
}

impl Drop for Processes {
    fn drop(&mut self) {
        self.kill_all();
    }
}

/// The interval between checks while waiting for the brokers to form a cluster. The checks give up after about 30 s.
const START_POLL: Duration = Duration::from_millis(50);
const START_ATTEMPTS: usize = 600;

fn log_path(folder: &Path, node: usize) -> PathBuf {
    folder.join(format!("node-{node}.log"))
}

fn kill_child(child: &mut Child) {
    // An error means that the process has already exited.
    let _ = child.kill();
    let _ = child.wait();
    RUNNING
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .retain(|id| *id != child.id());
}

/// Installs a panic hook that kills the brokers, because the release profile aborts without running destructors.
fn kill_on_panic() {
    static ONCE: std::sync::Once = std::sync::Once::new();

    ONCE.call_once(|| {
        let before = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            for id in RUNNING
                .try_lock()
                .map(|running| running.clone())
                .unwrap_or_default()
            {
                let id = i32::try_from(id)
                    .ok()
                    .and_then(rustix::process::Pid::from_raw);
                if let Some(id) = id {
                    let _ = rustix::process::kill_process(id, rustix::process::Signal::KILL);
                }
            }

            before(panic);
        }));
    });
}

/// Returns the last few KiB of a log file.
fn tail(path: &Path) -> String {
    const BYTES: u64 = 4096;

    let read = || -> std::io::Result<String> {
        let mut file = File::open(path)?;
        let length = file.metadata()?.len();
        file.seek(SeekFrom::Start(length.saturating_sub(BYTES)))?;
        let mut bytes = Vec::new();
        file.take(BYTES).read_to_end(&mut bytes)?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    };

    match read() {
        Ok(text) if text.is_empty() => "(nothing)".into(),
        Ok(text) => text,
        Err(error) => format!("({}: {error})", path.display()),
    }
}
