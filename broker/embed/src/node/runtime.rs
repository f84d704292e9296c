//! The network threads of one node.

use crate::limits::BLOCKING_THREADS_MAX;
use std::io;
use tokio::runtime::{Builder, Handle, Runtime};

/// A Tokio runtime that may be dropped anywhere, even in one of its own tasks.
pub(crate) struct NodeRuntime {
    handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl NodeRuntime {
    pub(super) fn new(workers: usize) -> io::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(workers)
            .max_blocking_threads(BLOCKING_THREADS_MAX)
            .thread_name("raftline-io")
            .enable_all()
            .build()?;

        Ok(Self {
            handle: runtime.handle().clone(),
            runtime: Some(runtime),
        })
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }
}

impl Drop for NodeRuntime {
    fn drop(&mut self) {
        // An ordinary drop waits for the threads, and therefore panics in async code.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
