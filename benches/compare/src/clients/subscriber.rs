//! Consumers that read a topic while it is written.

use crate::clock::{self, PATIENCE, RETRY_AFTER};
use anyhow::{bail, ensure};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

/// A consumer that reads all partitions from the start, in the background, until it is dropped.
pub trait Subscriber {
    /// Returns the number of records so far, or the error that stopped the consumer.
    fn received(&self) -> anyhow::Result<u64>;

    fn wait_for(&self, records: u64) -> anyhow::Result<()> {
        let deadline = clock::now() + PATIENCE;
        loop {
            let received = self.received()?;
            if received >= records {
                return Ok(());
            }

            ensure!(
                clock::now() < deadline,
                "the consumer received only {received} of {records} records"
            );
            thread::sleep(RETRY_AFTER);
        }
    }
}

/// Runs a consumer on a thread of this process. `poll` waits briefly for records, and returns their number.
pub(super) fn spawn(
    mut poll: impl FnMut() -> anyhow::Result<u64> + Send + 'static,
) -> anyhow::Result<Box<dyn Subscriber>> {
    let progress = Arc::new(Progress::default());
    let shared = progress.clone();
    let thread = thread::Builder::new()
        .name("subscriber".into())
        .spawn(move || {
            while !shared.is_closed.load(Ordering::Relaxed) && shared.failure.get().is_none() {
                match poll() {
                    Ok(records) => _ = shared.received.fetch_add(records, Ordering::Release),
                    Err(error) => _ = shared.failure.set(error),
                }
            }
        })?;

    Ok(Box::new(ThreadSubscriber {
        progress,
        thread: Some(thread),
    }))
}

struct ThreadSubscriber {
    progress: Arc<Progress>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Progress {
    received: AtomicU64,
    failure: OnceLock<anyhow::Error>,
    is_closed: AtomicBool,
}

impl Subscriber for ThreadSubscriber {
    fn received(&self) -> anyhow::Result<u64> {
        if let Some(failure) = self.progress.failure.get() {
            bail!("the consumer failed: {failure:#}");
        }
        Ok(self.progress.received.load(Ordering::Acquire))
    }
}

impl Drop for ThreadSubscriber {
    fn drop(&mut self) {
        self.progress.is_closed.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
