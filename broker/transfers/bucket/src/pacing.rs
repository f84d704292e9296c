//! Runs fewer transfers at once while they are slow. On a slow link, parallel transfers only delay each other, until
//! none shows enough progress to stay within its timeout.

use crate::limits::{PACED_BYTES_MIN, TRANSFERS_FIRST, TRANSFERS_MAX, usual_time};
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_tiering::bucket::{Bucket, BucketError, BucketFuture, Listing};
use std::ops::Range;
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

/// A bucket whose large uploads and downloads wait for their turn.
pub(crate) struct PacedBucket<B> {
    bucket: B,
    uploads: Window,
    downloads: Window,
}

/// The limit on the transfers in one direction. It grows by one after a fast transfer, and halves after a slow one.
struct Window {
    slots: Semaphore,
    size: Mutex<WindowSize>,
    /// The last transfer that timed out. Those that wait behind it fail too, or each would wait for all the others.
    timeout: watch::Sender<Option<BucketError>>,
}

struct WindowSize {
    wanted: usize,
    /// The free and the used slots. Invariant: at least `wanted`.
    actual: usize,
}

impl<B> PacedBucket<B> {
    pub(crate) fn new(bucket: B) -> Self {
        Self {
            bucket,
            uploads: Window::new(),
            downloads: Window::new(),
        }
    }
}

impl<B: Bucket> Bucket for PacedBucket<B> {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        let bytes = parts.iter().map(|part| part.len() as u64).sum();
        Box::pin(self.uploads.run(bytes, move || self.bucket.put(key, parts)))
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        let bytes = range.end.saturating_sub(range.start);
        Box::pin(
            self.downloads
                .run(bytes, move || self.bucket.get(key, range)),
        )
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Listing> {
        self.bucket.list(folder)
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        self.bucket.delete(key)
    }
}

impl Window {
    fn new() -> Self {
        Self {
            slots: Semaphore::new(TRANSFERS_FIRST),
            size: Mutex::new(WindowSize {
                wanted: TRANSFERS_FIRST,
                actual: TRANSFERS_FIRST,
            }),
            timeout: watch::Sender::new(None),
        }
    }

    #[expect(clippy::disallowed_methods, reason = "a bucket has no broker's clock")]
    async fn run<T, F>(&self, bytes: u64, transfer: impl FnOnce() -> F) -> Result<T, BucketError>
    where
        F: Future<Output = Result<T, BucketError>>,
    {
        if bytes < PACED_BYTES_MIN {
            return transfer().await;
        }

        let slot = self.wait_for_turn().await?;
        let began = Instant::now();
        let outcome = transfer().await;

        self.finish(slot, bytes, began.elapsed(), outcome.as_ref().err());
        outcome
    }

    async fn wait_for_turn(&self) -> Result<SemaphorePermit<'_>, BucketError> {
        let mut timeouts = self.timeout.subscribe();

        tokio::select! {
            biased;
            _ = timeouts.changed() => {}
            Ok(slot) = self.slots.acquire() => return Ok(slot),
        }

        let error = self.timeout.borrow().clone();
        Err(error.unwrap_or_else(|| BucketError::Unavailable("a transfer timed out".to_owned())))
    }

    fn finish(
        &self,
        slot: SemaphorePermit<'_>,
        bytes: u64,
        took: Duration,
        error: Option<&BucketError>,
    ) {
        let is_slow = took > usual_time(bytes) / 2;
        let is_fast = took < usual_time(bytes) / 4;
        if is_slow && matches!(error, Some(BucketError::Unavailable(_))) {
            self.timeout.send_replace(error.cloned());
        }

        let mut size = self.size.lock();
        if is_slow {
            size.wanted = (size.wanted / 2).max(1);
        } else if is_fast && error.is_none() && self.slots.available_permits() == 0 {
            // A window that is not full says nothing about a larger one.
            size.wanted = (size.wanted + 1).min(TRANSFERS_MAX);
        }

        if size.actual > size.wanted {
            slot.forget();
            size.actual -= 1;
            size.actual -= self.slots.forget_permits(size.actual - size.wanted);
        } else {
            self.slots.add_permits(size.wanted - size.actual);
            size.actual = size.wanted;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BYTES: u64 = 2 << 20;

    /// Fills the window with transfers that take this long, and returns their number.
    fn fill(window: &Window, seconds: u64) -> usize {
        let slots: Vec<_> = std::iter::from_fn(|| window.slots.try_acquire().ok()).collect();
        let count = slots.len();

        for slot in slots {
            window.finish(slot, BYTES, Duration::from_secs(seconds), None);
        }
        count
    }

    #[test]
    fn slow_transfers_run_alone_and_fast_ones_together() {
        let window = Window::new();
        assert_eq!(
            [fill(&window, 8), fill(&window, 8), fill(&window, 5)],
            [TRANSFERS_FIRST, 1, 1]
        );

        let counts: Vec<_> = (0..2 * TRANSFERS_MAX).map(|_| fill(&window, 1)).collect();
        assert!(counts.is_sorted());
        assert_eq!(counts.last(), Some(&TRANSFERS_MAX));
    }

    #[tokio::test]
    async fn a_timeout_also_fails_the_waiting_transfers() {
        let window = Window::new();
        let mut slots: Vec<_> = std::iter::from_fn(|| window.slots.try_acquire().ok()).collect();
        let error = BucketError::Unavailable("silent".to_owned());

        let time_out = async {
            window.finish(
                slots.pop().unwrap(),
                BYTES,
                Duration::from_secs(60),
                Some(&error),
            );
        };
        let (waited, ()) = tokio::join!(biased; window.wait_for_turn(), time_out);

        assert_eq!(waited.err(), Some(error));
    }
}
