//! The threads that run state machines. They are separate from the threads that serve sockets, so that a long scan or
//! a replay delays no connection.

use super::monitor::MachineMonitor;
use crate::limits::MACHINE_THREADS_MAX;
use parking_lot::Mutex;
use raftline_proto::ids::GroupId;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::sync::Arc;
use tokio::runtime::{Builder, Handle};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

/// A fixed number of single-threaded Tokio runtimes. Each starts when its first state machine does.
pub(crate) struct MachineThreads {
    runtimes: Mutex<HashMap<(Pool, u64), Handle>>,
    pool_size: u64,
    pub(crate) monitor: Arc<MachineMonitor>,
    stop: CancellationToken,
}

/// A set of threads. A slow state machine delays only machines of its own pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Pool {
    Coordinators,
    Etcd,
    Redis,
}

impl Pool {
    const fn thread_name(self) -> &'static str {
        match self {
            Self::Coordinators => "raftline-state",
            Self::Etcd => "raftline-etcd",
            Self::Redis => "raftline-redis",
        }
    }
}

impl MachineThreads {
    pub(crate) fn new(stop: CancellationToken) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            runtimes: Mutex::default(),
            pool_size: (cores / 2).clamp(1, MACHINE_THREADS_MAX) as u64,
            monitor: Arc::default(),
            stop,
        }
    }

    /// Runs a partition's task. Returns `None`, after logging the cause, if its thread cannot be started.
    pub(crate) fn spawn(
        &self,
        pool: Pool,
        group: GroupId,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Option<AbortHandle> {
        let mut runtimes = self.runtimes.lock();
        let thread = (pool, group.0 % self.pool_size);
        if let Entry::Vacant(place) = runtimes.entry(thread) {
            let failed = |error: &io::Error| {
                tracing::error!(%error, "failed to start a thread, so this broker cannot serve some \
                    consumer groups, transactions or key-value tables: raise the process's thread and \
                    memory limits");
            };
            place.insert(self.start(pool).inspect_err(failed).ok()?);
        }

        Some(runtimes[&thread].spawn(task).abort_handle())
    }

    fn start(&self, pool: Pool) -> io::Result<Handle> {
        let stopped = self.stop.clone().cancelled_owned();
        let (sender, started) = std::sync::mpsc::channel();

        // The runtime is built on its own thread, because dropping one inside another runtime panics.
        let run = move || match Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => {
                drop(sender.send(Ok(runtime.handle().clone())));
                runtime.block_on(stopped);
            }
            Err(error) => drop(sender.send(Err(error))),
        };
        std::thread::Builder::new()
            .name(pool.thread_name().to_owned())
            .spawn(run)?;
        started.recv().map_err(io::Error::other)?
    }
}
