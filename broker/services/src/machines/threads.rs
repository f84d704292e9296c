//! The threads that run state machines. They are separate from the threads that serve sockets, so that a long scan or
//! a replay delays no connection.

use super::elastic_pool::ElasticPool;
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

/// A fixed number of single-threaded Tokio runtimes for the built-in state machines, and a pool for applications. Each
/// starts when its first state machine does.
pub struct MachineThreads {
    runtimes: Mutex<HashMap<(Pool, u64), Handle>>,
    pool_size: u64,
    pub(crate) applications: ElasticPool,
    pub monitor: Arc<MachineMonitor>,
    stop: CancellationToken,
}

/// A set of threads. A slow state machine delays only machines of its own pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Pool {
    Coordinators,
    Etcd,
    Redis,
    /// The state machines of a program that embeds the broker. One that blocks delays no other.
    Applications,
}

/// The handle of a state machine's task. Dropping it stops the task, on the task's own thread.
pub(crate) enum MachineTask {
    Fixed(AbortHandle),
    Elastic { _task: async_task::Task<()> },
}

impl Drop for MachineTask {
    fn drop(&mut self) {
        if let Self::Fixed(task) = self {
            task.abort();
        }
    }
}

impl Pool {
    const fn thread_name(self) -> &'static str {
        match self {
            Self::Coordinators => "raftline-state",
            Self::Etcd => "raftline-etcd",
            Self::Redis => "raftline-redis",
            Self::Applications => "raftline-app",
        }
    }
}

impl MachineThreads {
    pub(crate) fn new(stop: CancellationToken) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let pool_size = (cores / 2).clamp(1, MACHINE_THREADS_MAX);

        Self {
            runtimes: Mutex::default(),
            pool_size: pool_size as u64,
            applications: ElasticPool::new(Pool::Applications.thread_name(), pool_size),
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
    ) -> Option<MachineTask> {
        let mut runtimes = self.runtimes.lock();
        let is_elastic = pool == Pool::Applications;
        let thread = (
            pool,
            if is_elastic {
                0
            } else {
                group.0 % self.pool_size
            },
        );
        if let Entry::Vacant(place) = runtimes.entry(thread) {
            let failed = |error: &io::Error| {
                tracing::error!(%error, "failed to start a thread, so this broker cannot serve some \
                    consumer groups, transactions, tables or state machines: raise the process's thread and \
                    memory limits");
            };
            place.insert(self.start(pool).inspect_err(failed).ok()?);
        }

        Some(match is_elastic {
            true => MachineTask::Elastic {
                _task: self.applications.spawn(task),
            },
            false => MachineTask::Fixed(runtimes[&thread].spawn(task).abort_handle()),
        })
    }

    fn start(&self, pool: Pool) -> io::Result<Handle> {
        let stopped = self.stop.clone().cancelled_owned();
        let applications = self.applications.clone();
        let (sender, started) = std::sync::mpsc::channel();

        // The runtime is built on its own thread, because dropping one inside another runtime panics.
        let run = move || match Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => {
                drop(sender.send(Ok(runtime.handle().clone())));
                if pool == Pool::Applications {
                    runtime.block_on(applications.supervise(stopped));
                } else {
                    runtime.block_on(stopped);
                }
            }
            Err(error) => drop(sender.send(Err(error))),
        };
        std::thread::Builder::new()
            .name(pool.thread_name().to_owned())
            .spawn(run)?;
        started.recv().map_err(io::Error::other)?
    }
}
