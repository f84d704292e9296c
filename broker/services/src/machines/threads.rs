//! The threads that run state machines. They are separate from the threads that serve sockets, so that a long scan or
//! a replay delays no connection.

use crate::limits::MACHINE_THREADS_MAX;
use parking_lot::Mutex;
use raftline_proto::ids::GroupId;
use std::io;
use tokio::runtime::{Builder, Handle};
use tokio::task::AbortHandle;
use tokio_util::sync::CancellationToken;

/// A fixed number of single-threaded Tokio runtimes. Each starts when its first state machine does.
pub(crate) struct MachineThreads {
    runtimes: Mutex<Vec<Option<Handle>>>,
    stop: CancellationToken,
}

impl MachineThreads {
    pub(crate) fn new(stop: CancellationToken) -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            runtimes: Mutex::new(vec![None; (cores / 2).clamp(1, MACHINE_THREADS_MAX)]),
            stop,
        }
    }

    /// Runs a partition's task. Returns `None`, after logging the cause, if its thread cannot be started.
    pub(crate) fn spawn(
        &self,
        group: GroupId,
        task: impl Future<Output = ()> + Send + 'static,
    ) -> Option<AbortHandle> {
        let mut runtimes = self.runtimes.lock();
        let at = usize::try_from(group.0 % runtimes.len() as u64).unwrap_or_default();
        if runtimes[at].is_none() {
            let failed = |error: &io::Error| {
                tracing::error!(%error, "failed to start a thread, so this broker cannot serve some \
                    consumer groups, transactions or key-value tables: raise the process's thread and \
                    memory limits");
            };
            runtimes[at] = self.start().inspect_err(failed).ok();
        }

        Some(runtimes[at].as_ref()?.spawn(task).abort_handle())
    }

    fn start(&self) -> io::Result<Handle> {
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
            .name("raftline-state".to_owned())
            .spawn(run)?;
        started.recv().map_err(io::Error::other)?
    }
}
