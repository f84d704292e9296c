//! Queues through which shard threads hand work to the services that talk to other brokers for them:
//! `services/src/partition_reports.rs` and `services/src/copy_checks.rs`.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A queue of work items from the shard threads that no service has taken yet.
#[derive(Debug)]
pub struct Reports<T> {
    waiting: Mutex<Vec<T>>,
    news: Notify,
}

impl<T> Default for Reports<T> {
    fn default() -> Self {
        Self {
            waiting: Mutex::default(),
            news: Notify::new(),
        }
    }
}

impl<T> Reports<T> {
    pub(crate) fn add(&self, report: T) {
        self.waiting.lock().push(report);
        self.news.notify_one();
    }

    /// Waits until there is an item, and takes all items.
    pub async fn take(&self) -> Vec<T> {
        loop {
            let taken = std::mem::take(&mut *self.waiting.lock());
            if !taken.is_empty() {
                return taken;
            }
            self.news.notified().await;
        }
    }
}
