//! The threads on which a bucket's requests run.

use crate::limits::NETWORK_THREADS_MAX;
use parking_lot::Mutex;
use raftline_tiering::bucket::BucketError;
use std::io;
use std::pin::Pin;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::JoinSet;
use tokio::time::error::Elapsed;

type Timed<T> = Pin<Box<dyn Future<Output = Result<T, Elapsed>> + Send>>;

/// A runtime that starts with the first request, so that an unused bucket costs no thread.
pub(crate) struct Workers {
    url: String,
    runtime: Mutex<Option<Runtime>>,
}

impl Workers {
    pub(crate) fn new(url: String) -> Self {
        Self {
            url,
            runtime: Mutex::new(None),
        }
    }

    /// Runs a request until it ends, times out, or the returned future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        timeout: Duration,
        request: impl Future<Output = Result<T, BucketError>> + Send + 'static,
    ) -> Result<T, BucketError> {
        let unavailable = |cause: String| {
            BucketError::Unavailable(format!("a request to the bucket {} {cause}", self.url))
        };
        let handle = self
            .handle()
            .map_err(|error| unavailable(format!("could not start: {error}")))?;

        // Boxed, so that requests with the same result share one type of task.
        let timed: Timed<Result<T, BucketError>> =
            Box::pin(async move { tokio::time::timeout(timeout, request).await });
        let mut task = JoinSet::new();
        task.spawn_on(timed, &handle);

        match task.join_next().await {
            Some(Ok(Ok(outcome))) => outcome,
            Some(Ok(Err(_))) => Err(unavailable(format!(
                "timed out after {} s",
                timeout.as_secs()
            ))),
            Some(Err(_)) | None => Err(unavailable("was aborted".to_owned())),
        }
    }

    fn handle(&self) -> io::Result<Handle> {
        let mut runtime = self.runtime.lock();
        if let Some(running) = &*runtime {
            return Ok(running.handle().clone());
        }

        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let started = Builder::new_multi_thread()
            .worker_threads((cores / 4).clamp(1, NETWORK_THREADS_MAX))
            .thread_name("raftline-bucket")
            .enable_all()
            .build()?;

        Ok(runtime.insert(started).handle().clone())
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        // A plain drop would wait for a thread that hangs on a share, and would panic inside another runtime.
        if let Some(runtime) = self.runtime.get_mut().take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[tokio::test]
    async fn a_hanging_request_times_out_and_frees_its_memory() {
        let object = Arc::new(());
        let held = Arc::clone(&object);
        let request = async move {
            std::future::pending::<()>().await;
            Ok(held)
        };

        let outcome = Workers::new(String::new())
            .run(Duration::ZERO, request)
            .await;

        assert!(matches!(outcome, Err(BucketError::Unavailable(_))));
        assert_eq!(Arc::strong_count(&object), 1);
    }
}
