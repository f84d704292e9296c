//! A bucket in a directory, which the brokers of a cluster share.

mod files;
#[cfg(test)]
mod tests;

use crate::MissingRoot;
use crate::limits::{DIRECTORY_REQUESTS_MAX, DIRECTORY_UPLOADS_MAX, directory_timeout};
use crate::workers::Workers;
use bytes::Bytes;
use files::Files;
use raftline_tiering::bucket::{Bucket, BucketError, BucketFuture, Listing};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The asynchronous side of a directory, which bounds the threads that wait for its file system.
pub(crate) struct DirectoryBucket {
    files: Arc<Files>,
    uploads: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    workers: Workers,
}

impl DirectoryBucket {
    pub(crate) fn new(root: &Path, missing: MissingRoot) -> Self {
        let root = std::path::absolute(root).unwrap_or_else(|_| root.to_owned());

        Self {
            workers: Workers::new(root.display().to_string()),
            files: Arc::new(Files::new(root, missing)),
            uploads: Arc::new(Semaphore::new(DIRECTORY_UPLOADS_MAX)),
            requests: Arc::new(Semaphore::new(DIRECTORY_REQUESTS_MAX)),
        }
    }

    fn run<T: Send + 'static>(
        &self,
        slots: &Arc<Semaphore>,
        bytes: u64,
        work: impl FnOnce(&Files) -> Result<T, BucketError> + Send + 'static,
    ) -> BucketFuture<'_, T> {
        let files = Arc::clone(&self.files);
        let slots = Arc::clone(slots);

        Box::pin(self.workers.run(directory_timeout(bytes), async move {
            let slot = slots.acquire_owned().await;
            let job: Box<dyn FnOnce() -> Result<T, BucketError> + Send> = Box::new(move || {
                // The thread keeps the slot after a timeout. Otherwise retries would pile up on a hanging share.
                let _slot = slot;
                work(&files)
            });

            tokio::task::spawn_blocking(job)
                .await
                .unwrap_or_else(|error| Err(BucketError::Unavailable(error.to_string())))
        }))
    }
}

impl Bucket for DirectoryBucket {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        let key = key.to_owned();
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        self.run(&self.uploads, bytes, move |files| files.put(&key, &parts))
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        let key = key.to_owned();
        let bytes = range.end.saturating_sub(range.start);
        self.run(&self.requests, bytes, move |files| files.get(&key, range))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Listing> {
        let folder = folder.to_owned();
        self.run(&self.requests, 0, move |files| files.list(&folder))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        let key = key.to_owned();
        self.run(&self.requests, 0, move |files| files.delete(&key))
    }
}
