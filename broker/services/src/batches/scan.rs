//! Decides on which thread a batch's records are validated, and how much one request may decompress.
//!
//! A request's first megabyte of records is decompressed on the connection's own thread, and all further batches on a
//! thread pool. The caller awaits each validation before it submits its next batch, so batches reach their partitions
//! in the order in which they arrived.

use super::{BatchRefusal, BatchValidator};
use crate::fair_budget::FairBudget;
use crate::limits::{
    DECOMPRESSED_BYTES_BASE, DECOMPRESSED_BYTES_PER_BYTE, INLINE_DECOMPRESSED_BYTES,
    INLINE_SETUP_BYTES, INLINE_TABLE_CODEC_WEIGHT, VALIDATION_THREADS,
};
use crate::request::{ANONYMOUS, RequestContext};
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_engine::background::thread_pool::{Queued, ThreadPool};
use raftline_proto::batch::{self, BatchError, BatchHeader, Codec, Record, RecordError, Scanned};
use raftline_proto::limits::{BATCH_BYTES_MAX, BATCH_DECOMPRESSED_BYTES_MAX};
use std::sync::Arc;
use tokio::sync::oneshot;

/// A check that inspects the records of one batch in order. It must be `Clone` because a scan may restart from a copy
/// of its initial state.
pub(super) trait RecordVisitor: Clone + Send + 'static {
    /// Inspects the record with index `at`. An error ends the scan.
    fn visit(&mut self, at: u32, record: &Record<'_>) -> Result<(), RecordError>;
}

/// The decompression work of one produce request so far.
pub struct ScanBudget<'a> {
    client: &'a RequestContext,
    allowed_bytes: usize,
    used_bytes: usize,
    inline_bytes_left: usize,
}

impl<'a> ScanBudget<'a> {
    pub const fn new(client: &'a RequestContext) -> Self {
        Self {
            client,
            allowed_bytes: DECOMPRESSED_BYTES_BASE,
            used_bytes: 0,
            inline_bytes_left: INLINE_DECOMPRESSED_BYTES,
        }
    }

    /// Checks that the request may decompress one more batch, which it may unless its earlier batches have used up its
    /// decompression budget.
    ///
    /// A batch that is allowed is validated completely, even beyond the budget. The first batch of a request is
    /// therefore never refused, so a client that retries always makes progress.
    pub(super) const fn admit(&mut self, batch: &[u8]) -> Result<(), BatchRefusal> {
        if self.used_bytes >= self.allowed_bytes {
            return Err(BatchRefusal::OverBudget);
        }
        self.allowed_bytes += batch.len() * DECOMPRESSED_BYTES_PER_BYTE;
        Ok(())
    }

    /// Validates the records of a batch on the calling thread. Returns `None` if the batch must be validated on a
    /// separate thread pool instead.
    fn scan_inline<V: RecordVisitor>(&mut self, batch: &[u8], visitor: &V) -> Option<(V, Scanned)> {
        let weight = match BatchHeader::decode(batch).and_then(|header| header.attributes.codec()) {
            Ok(Codec::Lz4 | Codec::Snappy) => 1,
            _ => INLINE_TABLE_CODEC_WEIGHT,
        };
        let cost_min = (batch.len() * weight).max(INLINE_SETUP_BYTES);
        if cost_min > self.inline_bytes_left {
            return None;
        }

        // The ratio keeps a socket thread's work proportional to the bytes that it has received.
        let bytes_max = self
            .inline_bytes_left
            .min(batch.len() * DECOMPRESSED_BYTES_PER_BYTE);
        let (visitor, scanned) = run(batch, bytes_max, visitor.clone());
        let cost = scanned.decompressed_bytes.max(cost_min);
        self.inline_bytes_left = self.inline_bytes_left.saturating_sub(cost);
        (!matches!(scanned.result, Err(BatchError::UnpackedTooLarge { .. })))
            .then_some((visitor, scanned))
    }
}

impl BatchValidator {
    /// Runs other checks of batches on a validation thread. Each `queue` gets the same share as one producer. Returns
    /// `None` if no thread can be started.
    pub async fn run_on_pool<T: Send + 'static>(
        &self,
        queue: &Arc<str>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.pool.run(queue, work).await
    }

    /// Passes every record of a batch with a valid header to `visitor`, and returns the visitor with the outcome.
    ///
    /// # Errors
    /// [`BatchRefusal::OverBudget`] if the pool has no thread.
    pub(super) async fn scan<V: RecordVisitor>(
        &self,
        budget: &mut ScanBudget<'_>,
        batch: &Bytes,
        visitor: V,
    ) -> Result<(V, Result<(), BatchError>), BatchRefusal> {
        let (visitor, scanned) = if !batch::is_compressed(batch) {
            run(batch, BATCH_DECOMPRESSED_BYTES_MAX, visitor)
        } else if let Some(done) = budget.scan_inline(batch, &visitor) {
            done
        } else {
            let batch = batch.clone();
            let work = move || run(&batch, BATCH_DECOMPRESSED_BYTES_MAX, visitor);
            self.run_for_client(budget.client, work).await?
        };

        budget.used_bytes += scanned.decompressed_bytes;
        Ok((visitor, scanned.result))
    }

    /// Returns a compressed batch with consecutive offset deltas, or `None` if it is malformed or too large.
    ///
    /// # Errors
    /// [`BatchRefusal::OverBudget`] if the pool has no thread.
    pub(super) async fn renumber(
        &self,
        budget: &mut ScanBudget<'_>,
        batch: &Bytes,
    ) -> Result<Option<Bytes>, BatchRefusal> {
        let batch = batch.clone();
        let work = move || batch::corrections::renumbered(&batch);
        let renumbered = self.run_for_client(budget.client, work).await?;

        budget.used_bytes += match &renumbered {
            Some((_, decompressed_bytes)) => *decompressed_bytes,
            None => BATCH_BYTES_MAX as usize,
        };
        Ok(renumbered.map(|(batch, _)| batch))
    }

    /// Runs `work` on the pool, and charges its time to the client.
    async fn run_for_client<T: Send + 'static>(
        &self,
        client: &RequestContext,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BatchRefusal> {
        let clock = self.clock;
        let job = move || {
            let began = clock.monotonic();
            (work(), clock.monotonic().since(began))
        };
        let finished = self.pool.run(&queue_name(client), job).await;
        let (done, took) = finished.ok_or(BatchRefusal::OverBudget)?;

        self.admission.charge_time(client, took);
        Ok(done)
    }
}

/// Returns the name of the queue in which a client waits for a validation thread. Anonymous clients share a principal,
/// so each of their connections gets its own queue.
fn queue_name(client: &RequestContext) -> Arc<str> {
    match client.address {
        Some(address) if &*client.principal == ANONYMOUS => address.to_string().into(),
        _ => Arc::clone(&client.principal),
    }
}

fn run<V: RecordVisitor>(batch: &[u8], bytes_max: usize, mut visitor: V) -> (V, Scanned) {
    let scanned = batch::scan(batch, bytes_max, &mut |at, record| {
        visitor.visit(at, record)
    });
    (visitor, scanned)
}

type Job = Box<dyn FnOnce() + Send>;

/// The threads that decompress batches. They start on first use.
pub(super) struct ValidationPool {
    threads: Mutex<Option<ThreadPool<Job>>>,
    /// One permit for each validation thread. A principal can wait for at most that many permits at once, so its
    /// backlog does not starve other principals.
    slots: FairBudget,
}

impl Default for ValidationPool {
    fn default() -> Self {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let threads = (cores / 2).clamp(*VALIDATION_THREADS.start(), *VALIDATION_THREADS.end());
        Self {
            threads: Mutex::default(),
            slots: FairBudget::new(threads, threads),
        }
    }
}

impl ValidationPool {
    /// Runs `work` on a pool thread. Returns `None` if no thread can be started.
    async fn run<T: Send + 'static>(
        &self,
        principal: &Arc<str>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let slot = self.slots.reserve(Some(principal), 1).await;
        let (sender, result) = oneshot::channel();

        // The job owns the slot, so a client that disconnects cannot queue more work than there are threads.
        self.submit(Box::new(move || {
            let done = work();
            drop(slot);
            drop(sender.send(done));
        }))
        .inspect_err(|error| {
            tracing::debug!(%error, "a request failed, because the broker cannot start a thread to check \
                its record batches. Check the limits on threads and memory")
        })
        .ok()?;

        result.await.ok()
    }

    fn submit(&self, job: Job) -> std::io::Result<()> {
        let mut threads = self.threads.lock();
        let pool = match threads.take() {
            Some(pool) => pool,
            None => ThreadPool::start("validate", self.slots.capacity(), |job: Job| job())?,
        };
        threads.insert(pool).submit([job]);
        Ok(())
    }
}

impl Drop for ValidationPool {
    fn drop(&mut self) {
        if let Some(threads) = self.threads.get_mut().take() {
            threads.stop(Queued::Drop);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::GRPC;
    use raftline_proto::batch::Builder;
    use raftline_proto::time::Timestamp;

    #[derive(Clone)]
    struct AcceptAll;

    impl RecordVisitor for AcceptAll {
        fn visit(&mut self, _: u32, _: &Record<'_>) -> Result<(), RecordError> {
            Ok(())
        }
    }

    fn zeros(bytes: usize) -> Bytes {
        let mut builder = Builder::new(Codec::Zstd);
        builder
            .push(Timestamp(0), None, Some(&vec![0; bytes]), &[])
            .unwrap();
        builder.build()
    }

    #[test]
    fn inline_scans_are_bounded_by_their_ratio_and_their_number() {
        let client = RequestContext::anonymous(GRPC.into(), None);
        assert!(
            ScanBudget::new(&client)
                .scan_inline(&zeros(32 << 10), &AcceptAll)
                .is_none()
        );

        let mut budget = ScanBudget::new(&client);
        let small = zeros(500);
        let inline = (0..1000)
            .filter_map(|_| budget.scan_inline(&small, &AcceptAll))
            .count();
        assert_eq!(inline, INLINE_DECOMPRESSED_BYTES / INLINE_SETUP_BYTES);
    }

    #[test]
    fn only_codecs_without_tables_scan_a_large_batch_inline() {
        let client = RequestContext::anonymous(GRPC.into(), None);
        let numbers = (0..40_000_u32).map(|number| number.wrapping_mul(2_654_435_761));
        let lines: Vec<_> = numbers.map(|number| format!("request {number}")).collect();
        let value = lines.join("\n").into_bytes();

        for (codec, is_inline) in [
            (Codec::Lz4, true),
            (Codec::Snappy, true),
            (Codec::Gzip, false),
            (Codec::Zstd, false),
        ] {
            let mut builder = Builder::new(codec);
            builder.push(Timestamp(0), None, Some(&value), &[]).unwrap();

            let batch = builder.build();
            assert!(batch::is_compressed(&batch), "{codec}");

            let scanned = ScanBudget::new(&client).scan_inline(&batch, &AcceptAll);
            assert_eq!(scanned.is_some(), is_inline, "{codec}");
        }
    }

    #[tokio::test]
    async fn jobs_run_on_a_bounded_number_of_named_threads() {
        let pool = Arc::new(ValidationPool::default());
        let mut jobs = tokio::task::JoinSet::new();
        for user in 0..50 {
            let pool = Arc::clone(&pool);
            let thread_name = || std::thread::current().name().map(str::to_owned);
            jobs.spawn(async move {
                pool.run(&format!("User:{user}").into(), thread_name)
                    .await
                    .flatten()
            });
        }

        let names: std::collections::BTreeSet<_> = jobs
            .join_all()
            .await
            .into_iter()
            .map(Option::unwrap)
            .collect();
        assert!(names.len() <= pool.slots.capacity(), "{names:?}");
        assert!(
            names.iter().all(|name| name.starts_with("validate-")),
            "{names:?}"
        );
    }
}
