//! Divides the bucket's memory and requests among their users, so that none can starve another.

use super::budget::{MemoryBudget, ReservedBytes};
use super::cache::{ChunkCache, out_of_memory};
use super::guard::GuardedBucket;
use super::limits::{
    DOWNLOAD_WAIT, LOG_INTERVAL, QUERIES_MAX, SMALL_CHUNK_BYTES, UPLOAD_SCANS_MAX,
};
use super::metered_bucket::{MeteredBucket, Meters, RecentFailure};
use super::standing::Standing;
use bytes::Bytes;
use raftline_common::log_limit::LogLimit;
use raftline_config::BucketOptions;
use raftline_proto::manifest::Chunk;
use raftline_tiering::bucket::{Bucket, BucketError};
use raftline_tiering::folder::{ChunkSource, Folder};
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// The state that only a broker with a bucket has.
pub struct Store {
    pub(super) options: BucketOptions,
    /// The bucket for all but the caches.
    pub(super) bucket: Arc<dyn Bucket>,
    /// The same object as `bucket`.
    pub(super) guard: Arc<GuardedBucket>,
    pub meters: Arc<Meters>,
    pub(super) blocks: Arc<ChunkCache>,
    /// A separate cache, because a reader needs footers while it holds a block.
    small_chunks: Arc<ChunkCache>,
    pub(super) read_failure: RecentFailure,
    background_memory: MemoryBudget,
    pub(super) upload_memory: MemoryBudget,
    /// One permit for each thread that may read the timestamps of an upload.
    pub(super) upload_scans: Arc<Semaphore>,
    pub(super) upload_log: LogLimit,
    pub(super) uploader_count: AtomicU32,
    pub(super) queries: Semaphore,
}

/// An uncached source of chunks, which count against the bucket's memory until they are dropped. Callers should hold
/// few at a time: a read fails as unavailable if it gets no memory.
#[derive(Clone)]
pub struct BudgetedChunks(pub(super) Arc<Store>);

impl Store {
    pub(super) fn new(
        options: BucketOptions,
        bucket: Arc<dyn Bucket>,
        standing: &Arc<Standing>,
    ) -> Self {
        let meters = Arc::new(Meters::default());
        let for_readers = MeteredBucket::wrap(&bucket, &meters);
        let guard = Arc::new(GuardedBucket::new(
            MeteredBucket::wrap(&bucket, &meters),
            &options,
            standing,
        ));
        let part = options.memory_bytes / 32;

        Self {
            options,
            bucket: guard.clone(),
            guard,
            meters,
            blocks: ChunkCache::new(Arc::clone(&for_readers), 14 * part),
            small_chunks: ChunkCache::new(for_readers, part),
            read_failure: RecentFailure::default(),
            background_memory: MemoryBudget::new(4 * part),
            upload_memory: MemoryBudget::new(13 * part),
            upload_scans: Arc::new(Semaphore::new(UPLOAD_SCANS_MAX)),
            upload_log: LogLimit::once_in(LOG_INTERVAL),
            uploader_count: AtomicU32::new(0),
            queries: Semaphore::new(QUERIES_MAX),
        }
    }

    pub(super) const fn cache_for(&self, chunk: Chunk) -> &Arc<ChunkCache> {
        if chunk.bytes <= SMALL_CHUNK_BYTES {
            &self.small_chunks
        } else {
            &self.blocks
        }
    }

    /// Returns the numbers of hits and misses in the cache of blocks.
    pub fn cache_lookups(&self) -> [(&'static str, u64); 2] {
        [
            ("hit", self.blocks.hits.get()),
            ("miss", self.blocks.misses.get()),
        ]
    }

    /// Returns each budget's name, used bytes and limit.
    pub fn memory(&self) -> [(&'static str, u64, u64); 4] {
        [
            ("uploads", &self.upload_memory),
            ("blocks", &self.blocks.memory),
            ("footers", &self.small_chunks.memory),
            ("background", &self.background_memory),
        ]
        .map(|(name, budget)| (name, budget.used_bytes(), budget.bytes_max()))
    }
}

impl ChunkSource for BudgetedChunks {
    async fn chunk(&self, folder: Folder, chunk: Chunk) -> Result<Bytes, BucketError> {
        let reservation = self.0.background_memory.reserve(chunk.bytes.into());
        let reservation = timeout(DOWNLOAD_WAIT, reservation)
            .await
            .map_err(|_| out_of_memory())?;

        let bytes = self.0.bucket.chunk(folder, chunk).await?;
        Ok(ReservedBytes::new(bytes, reservation).share())
    }
}
