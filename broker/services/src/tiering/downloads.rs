//! Reads remote records through the caches, for fetches and offset queries.

use super::cache::{Reuse, timed_out};
use super::limits::{LOADS_MAX, LOG_INTERVAL, READERS_MAX, SMALL_CHUNK_BYTES};
use super::read_ahead::Readers;
use super::store::Store;
use crate::limits::REMOTE_READ_TIMEOUT;
use crate::local_node::LocalNode;
use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_common::log_limit::LogLimit;
use raftline_engine::view::NodeView;
use raftline_executor::payload::FetchedBatches;
use raftline_proto::ids::{GroupId, Offset, PartitionIndex};
use raftline_proto::manifest::{Chunk, Manifest};
use raftline_proto::transactions::Isolation;
use raftline_shard::types::{FetchError, Tiers};
use raftline_tiering::bucket::BucketError;
use raftline_tiering::folder::{ChunkSource, Folder};
use raftline_tiering::limits::BLOCK_BYTES;
use raftline_tiering::object::Block;
use raftline_tiering::reader::RemoteLog;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

/// The readers' access to the bucket. On a broker without one, each read that needs an object fails.
pub(crate) struct Downloads {
    view: Arc<NodeView>,
    clock: Clock,
    stop: CancellationToken,
    for_fetches: CachedChunks,
    for_searches: CachedChunks,
    /// Never outdated, because no group id is used twice.
    folders: Mutex<BTreeMap<GroupId, Folder>>,
    readers: Mutex<Readers>,
    read_ahead_slots: Arc<Semaphore>,
    log_limit: LogLimit,
}

/// The caches, as a source of chunks.
#[derive(Clone)]
pub(crate) struct CachedChunks {
    store: Option<Arc<Store>>,
    block_reuse: Reuse,
}

impl Downloads {
    pub(crate) fn new(node: &LocalNode, store: Option<Arc<Store>>) -> Self {
        Self {
            view: Arc::clone(&node.view),
            clock: node.clock,
            stop: node.stop.clone(),
            for_fetches: CachedChunks {
                store: store.clone(),
                block_reuse: Reuse::Expected,
            },
            for_searches: CachedChunks {
                store,
                block_reuse: Reuse::Unknown,
            },
            folders: Mutex::default(),
            readers: Mutex::default(),
            read_ahead_slots: Arc::new(Semaphore::new(LOADS_MAX)),
            log_limit: LogLimit::once_in(LOG_INTERVAL),
        }
    }

    /// Runs [`RemoteLog::fetch`], and reads ahead. Cached records are ready at the first poll. Also returns the
    /// size of the batches that are copies, and so count against no budget of the bucket.
    pub(crate) async fn fetch(
        &self,
        group: GroupId,
        tiers: &Tiers,
        from: Offset,
        bytes_max: u64,
        isolation: Isolation,
    ) -> Result<(FetchedBatches, usize), FetchError> {
        let log = RemoteLog {
            source: &self.for_fetches,
            folder: self.folder(group)?,
        };
        let read = Box::pin(async {
            if let Some(block) = log
                .blocks(&tiers.manifest, from..tiers.local_start, 1)
                .await?
                .pop()
            {
                self.follow_reader(log.folder, tiers, from, block);
            }
            log.fetch(tiers, from, bytes_max, isolation).await
        });

        let mut fetched = self.finish(group, read).await?;
        let copied_bytes = match &self.for_fetches.store {
            Some(store) => store.blocks.limit_sharing(&mut fetched.batches),
            None => 0,
        };
        Ok((fetched, copied_bytes))
    }

    /// Returns a partition's objects for a search, which the caller passes to [`Downloads::finish`].
    pub(crate) fn log(&self, group: GroupId) -> Result<RemoteLog<'_, CachedChunks>, FetchError> {
        Ok(RemoteLog {
            source: &self.for_searches,
            folder: self.folder(group)?,
        })
    }

    /// Runs a read until its timeout or the broker's stop. Reports a failure, and converts it to a retriable error.
    pub(crate) async fn finish<T>(
        &self,
        group: GroupId,
        read: impl Future<Output = Result<T, BucketError>>,
    ) -> Result<T, FetchError> {
        let outcome = tokio::select! {
            biased;
            outcome = timeout(REMOTE_READ_TIMEOUT, read) => outcome.unwrap_or_else(|_| Err(timed_out())),
            () = self.stop.cancelled() => return Err(FetchError::Busy),
        };
        outcome.map_err(|error| self.report(group, &error))
    }

    fn report(&self, group: GroupId, error: &BucketError) -> FetchError {
        if let Some(store) = &self.for_fetches.store {
            store.read_failure.set(Some(error));
        }
        if let Some(suppressed) = self.log_limit.admit(self.clock.monotonic()) {
            let partition = self.view.name_of(group);
            tracing::warn!(partition, %error, suppressed, "failed to read records from the bucket. Consumers will retry");
        }

        FetchError::Storage(format!(
            "the records are in the bucket, and their download failed: {error}"
        ))
    }

    fn folder(&self, group: GroupId) -> Result<Folder, FetchError> {
        if let Some(folder) = self.folders.lock().get(&group) {
            return Ok(*folder);
        }

        let image = self.view.image();
        let folder = image.topics.iter().find_map(|topic| {
            // Group ids are assigned in ascending order.
            let at = topic
                .partitions
                .binary_search_by_key(&group, |partition| partition.group)
                .ok()?;
            Some(Folder {
                topic: topic.id,
                partition: PartitionIndex(u32::try_from(at).ok()?),
            })
        });
        let folder = folder.ok_or(FetchError::UnknownGroup)?;

        let mut folders = self.folders.lock();
        if folders.len() >= READERS_MAX {
            folders.pop_first();
        }
        folders.insert(group, folder);
        Ok(folder)
    }

    /// Releases the block that a reader has left, and starts to download those after `block`.
    fn follow_reader(&self, folder: Folder, tiers: &Tiers, from: Offset, block: Block) {
        let Some(store) = &self.for_fetches.store else {
            return;
        };
        let capacity =
            usize::try_from(store.blocks.memory.bytes_max()).unwrap_or(usize::MAX) / BLOCK_BYTES;
        let advance =
            self.readers
                .lock()
                .advance((folder, from), block, capacity / 2, Instant::now());

        if let Some(chunk) = advance.finished {
            store.blocks.release((folder, chunk));
        }

        if advance.blocks_ahead > 0
            && let Ok(slot) = Arc::clone(&self.read_ahead_slots).try_acquire_owned()
        {
            let source = self.for_fetches.clone();
            let manifest = Arc::clone(&tiers.manifest);
            let offsets = block.up_to..tiers.local_start;
            tokio::spawn(
                async move {
                    // The reader reports a failure when it reaches the object.
                    let _ = source
                        .read_ahead(folder, &manifest, offsets, advance.blocks_ahead)
                        .await;
                    drop(slot);
                }
                .boxed(),
            );
        }
    }
}

impl CachedChunks {
    /// Starts to download the first `count` blocks within `offsets`.
    async fn read_ahead(
        &self,
        folder: Folder,
        manifest: &Manifest,
        offsets: Range<Offset>,
        count: usize,
    ) -> Result<(), BucketError> {
        let log = RemoteLog {
            source: self,
            folder,
        };

        // Footers load concurrently and twice as far ahead, or each object would add a round trip.
        let mut from = offsets.start;
        let mut covered_blocks = 0;
        while from < offsets.end
            && covered_blocks < 2 * count as u64
            && let Some(row) = log.next_row(manifest, from, |_| true).await?
        {
            self.prefetch(folder, row.index);
            covered_blocks += (row.bytes_within(&offsets) / BLOCK_BYTES as u64).max(1);
            from = row.up_to;
        }

        for block in log.blocks(manifest, offsets, count).await? {
            self.prefetch(folder, block.chunk);
        }
        Ok(())
    }

    fn prefetch(&self, folder: Folder, chunk: Chunk) {
        if let Some(store) = &self.store {
            store
                .cache_for(chunk)
                .prefetch((folder, chunk), self.reuse_of(chunk));
        }
    }

    const fn reuse_of(&self, chunk: Chunk) -> Reuse {
        if chunk.bytes <= SMALL_CHUNK_BYTES {
            Reuse::Unknown
        } else {
            self.block_reuse
        }
    }
}

impl ChunkSource for CachedChunks {
    async fn chunk(&self, folder: Folder, chunk: Chunk) -> Result<Bytes, BucketError> {
        let Some(store) = &self.store else {
            let cause = "this broker has no bucket. Restart it with the cluster's --bucket";
            return Err(BucketError::Misconfigured(cause.to_owned()));
        };

        store
            .cache_for(chunk)
            .get((folder, chunk), self.reuse_of(chunk))
            .await
    }
}
