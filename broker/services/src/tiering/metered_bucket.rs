//! Counts and bounds the requests to a bucket.

use super::limits::REQUESTS_MAX;
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_engine::telemetry::counters::Count;
use raftline_engine::view::TROUBLE_KEPT;
use raftline_tiering::bucket::{Bucket, BucketError, BucketFuture, Listing};
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A bucket with its own limit of concurrent requests.
pub(super) struct MeteredBucket {
    bucket: Arc<dyn Bucket>,
    meters: Arc<Meters>,
    slots: Semaphore,
}

/// The counts of all of a broker's requests.
#[derive(Default)]
pub struct Meters {
    put: Meter,
    get: Meter,
    list: Meter,
    delete: Meter,
    pub uploaded_bytes: Count,
    pub downloaded_bytes: Count,
}

/// The counts of one operation.
#[derive(Default)]
pub struct Meter {
    pub requests: Count,
    pub errors: Count,
    pub(super) failure: RecentFailure,
}

/// An error that is reported for [`TROUBLE_KEPT`].
#[derive(Default)]
pub(super) struct RecentFailure(Mutex<Option<(Instant, String)>>);

impl RecentFailure {
    pub(super) fn set(&self, error: Option<&BucketError>) {
        *self.0.lock() = error.map(|error| (Instant::now(), error.to_string()));
    }

    pub(super) fn get(&self) -> Option<String> {
        let (at, cause) = self.0.lock().clone()?;
        (at.elapsed() < TROUBLE_KEPT).then_some(cause)
    }
}

impl Meters {
    pub fn by_operation(&self) -> [(&'static str, &Meter); 4] {
        [
            ("put", &self.put),
            ("get", &self.get),
            ("list", &self.list),
            ("delete", &self.delete),
        ]
    }
}

impl MeteredBucket {
    pub(super) fn wrap(bucket: &Arc<dyn Bucket>, meters: &Arc<Meters>) -> Arc<dyn Bucket> {
        Arc::new(Self {
            bucket: Arc::clone(bucket),
            meters: Arc::clone(meters),
            slots: Semaphore::new(REQUESTS_MAX),
        })
    }

    fn send<'a, T: Send + 'a>(
        &'a self,
        meter: &'a Meter,
        request: impl Future<Output = Result<T, BucketError>> + Send + 'a,
    ) -> BucketFuture<'a, T> {
        Box::pin(async move {
            let _slot = self.slots.acquire().await;
            meter.requests.add(1);
            let outcome = request.await;

            // Only the caller knows whether a missing object is a problem.
            let error = outcome.as_ref().err();
            meter.errors.add(u64::from(error.is_some()));
            meter
                .failure
                .set(error.filter(|error| !matches!(error, BucketError::Missing { .. })));
            outcome
        })
    }
}

impl Bucket for MeteredBucket {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        let bytes: usize = parts.iter().map(Bytes::len).sum();
        self.send(&self.meters.put, async move {
            self.bucket.put(key, parts).await?;
            self.meters.uploaded_bytes.add(bytes as u64);
            Ok(())
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        self.send(&self.meters.get, async move {
            let bytes = self.bucket.get(key, range).await?;
            self.meters.downloaded_bytes.add(bytes.len() as u64);
            Ok(bytes)
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Listing> {
        self.send(
            &self.meters.list,
            async move { self.bucket.list(folder).await },
        )
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        self.send(
            &self.meters.delete,
            async move { self.bucket.delete(key).await },
        )
    }
}
