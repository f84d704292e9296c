//! A cache of verified chunks. Each chunk has at most one download, which continues if its readers give up.
//!
//! A chunk takes memory from the start of its download until both the cache and all responses have dropped it.

use super::budget::{MemoryBudget, ReservedBytes};
use super::limits::{
    DOWNLOAD_WAIT, ENTRY_BYTES, EVICTION_WAIT, FAILURE_KEPT, LOADS_MAX, LOADS_RESERVED,
    MEMORY_CHECK_INTERVAL, READER_IDLE_TIME, READERS_MAX, SHARED_PERCENT_MAX, SMALL_CHUNK_BYTES,
};
use bytes::Bytes;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use raftline_engine::telemetry::counters::Count;
use raftline_proto::manifest::Chunk;
use raftline_tiering::bucket::{Bucket, BucketError};
use raftline_tiering::folder::{ChunkSource, Folder};
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

pub(super) struct ChunkCache {
    bucket: Arc<dyn Bucket>,
    pub(super) memory: MemoryBudget,
    /// The queue of the downloads that wait for memory.
    memory_queue: tokio::sync::Mutex<()>,
    load_slots: Arc<Semaphore>,
    state: Mutex<State>,
    pub(super) hits: Count,
    pub(super) misses: Count,
}

/// Whether a reader will return to a chunk.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reuse {
    Unknown,
    /// The chunk is evicted last, and never for read-ahead, until it is released or its reader is idle.
    Expected,
}

type Key = (Folder, Chunk);
type Outcome = Result<Bytes, BucketError>;

#[derive(Default)]
struct State {
    entries: BTreeMap<Key, Entry>,
    /// The keys of `entries`, least recently used first.
    by_use: BTreeMap<u64, Key>,
    uses: u64,
    /// The running downloads, and those in `failed`.
    loads: HashMap<Key, Load>,
    failed: VecDeque<(Instant, Key)>,
    /// The start of the first download since one last ended. Readers of a hanging bucket share one timeout, or a
    /// request that visits many partitions in turn would wait for each.
    silent_since: Option<Instant>,
}

struct Entry {
    bytes: ReservedBytes,
    last_use: u64,
    needed_until: Option<Instant>,
}

#[derive(Clone)]
struct Load {
    began: Instant,
    outcome: watch::Receiver<Option<Outcome>>,
}

impl ChunkCache {
    pub(super) fn new(bucket: Arc<dyn Bucket>, bytes_max: u64) -> Arc<Self> {
        Arc::new(Self {
            bucket,
            memory: MemoryBudget::new(bytes_max),
            memory_queue: tokio::sync::Mutex::new(()),
            load_slots: Arc::new(Semaphore::new(LOADS_MAX)),
            state: Mutex::default(),
            hits: Count::default(),
            misses: Count::default(),
        })
    }

    /// Returns a chunk within [`DOWNLOAD_WAIT`]. A cached chunk is ready at the first poll.
    pub(super) async fn get(self: &Arc<Self>, key: Key, reuse: Reuse) -> Outcome {
        let began = {
            let mut state = self.state.lock();
            if let Some(bytes) = state.touch(key, reuse) {
                self.hits.add(1);
                return Ok(bytes.share());
            }

            state.forget_failures(Instant::now());
            let own = state
                .loads
                .get(&key)
                .map_or_else(Instant::now, |load| load.began);
            own.min(state.silent_since.unwrap_or(own))
        };

        self.misses.add(1);
        let outcome = timeout_at(began + DOWNLOAD_WAIT, self.await_load(key, reuse)).await;
        outcome.ok().flatten().unwrap_or_else(|| Err(timed_out()))
    }

    /// Starts a download, unless that would delay a reader or evict a chunk that one needs.
    pub(super) fn prefetch(self: &Arc<Self>, key: Key, reuse: Reuse) {
        let mut state = self.state.lock();
        if state.touch(key, reuse).is_some() || state.loads.contains_key(&key) {
            return;
        }

        if self.load_slots.available_permits() > LOADS_RESERVED
            && self.memory_queue.try_lock().is_ok()
            && let Ok(slot) = Arc::clone(&self.load_slots).try_acquire_owned()
            && let Some(memory) = self.try_reserve(&mut state, key, Reuse::Unknown)
        {
            self.start_load(&mut state, key, reuse, slot, Some(memory));
        }
    }

    /// Notes that a chunk's reader has moved on.
    pub(super) fn release(&self, key: Key) {
        if let Some(entry) = self.state.lock().entries.get_mut(&key) {
            entry.needed_until = None;
        }
    }

    /// Keeps consumers that do not read from holding the whole cache. If a response is small, or responses already hold
    /// their part, its batches are replaced by a copy of the first [`SMALL_CHUNK_BYTES`], or of one larger batch.
    /// Returns the size of that copy, which the caller must charge to its client.
    pub(super) fn limit_sharing(&self, batches: &mut Vec<Bytes>) -> usize {
        let mut bytes = 0;
        let small_count = batches
            .iter()
            .take_while(|batch| {
                bytes += batch.len();
                bytes <= SMALL_CHUNK_BYTES as usize
            })
            .count();

        let shared_max = self.memory.bytes_max() * SHARED_PERCENT_MAX / 100;
        if small_count < batches.len() && self.state.lock().shared_bytes() <= shared_max {
            return 0;
        }

        batches.truncate(small_count.max(1));
        let mut copy = Bytes::from(batches.concat());
        let copied_bytes = copy.len();
        for batch in batches {
            *batch = copy.split_to(batch.len());
        }

        copied_bytes
    }

    /// Joins or starts a download. Returns `None` if the runtime is stopping.
    async fn await_load(self: &Arc<Self>, key: Key, reuse: Reuse) -> Option<Outcome> {
        let mut slot = None;
        let mut load = loop {
            {
                let mut state = self.state.lock();
                if let Some(bytes) = state.touch(key, reuse) {
                    return Some(Ok(bytes.share()));
                }
                if let Some(load) = state.loads.get(&key) {
                    break load.clone();
                }
                if let Some(slot) = slot.take() {
                    break self.start_load(&mut state, key, reuse, slot, None);
                }
            }

            slot = Some(Arc::clone(&self.load_slots).acquire_owned().await.ok()?);
        };
        drop(slot);

        let outcome = load.outcome.wait_for(Option::is_some).await.ok()?;
        Option::clone(&outcome)
    }

    fn start_load(
        self: &Arc<Self>,
        state: &mut State,
        key: Key,
        reuse: Reuse,
        slot: OwnedSemaphorePermit,
        memory: Option<OwnedSemaphorePermit>,
    ) -> Load {
        let (sender, outcome) = watch::channel(None);
        let load = Load {
            began: Instant::now(),
            outcome,
        };
        state.loads.insert(key, load.clone());
        state.silent_since.get_or_insert(load.began);

        let cache = Arc::clone(self);
        tokio::spawn(
            async move {
                let downloaded = cache.download(key, memory).await;
                let outcome = cache.state.lock().finish_load(key, reuse, downloaded);
                sender.send_replace(Some(outcome));
                drop(slot);
            }
            .boxed(),
        );
        load
    }

    async fn download(
        &self,
        key: Key,
        memory: Option<OwnedSemaphorePermit>,
    ) -> Result<ReservedBytes, BucketError> {
        // The shorter timeout lets readers learn that memory is the cause.
        let memory = match memory {
            Some(memory) => memory,
            None => timeout(DOWNLOAD_WAIT * 4 / 5, self.reserve(key))
                .await
                .map_err(|_| out_of_memory())?,
        };

        let bytes = self.bucket.chunk(key.0, key.1).await?;
        Ok(ReservedBytes::new(bytes, memory))
    }

    async fn reserve(&self, key: Key) -> OwnedSemaphorePermit {
        let _turn = self.memory_queue.lock().await;
        let began = Instant::now();

        loop {
            let evictable = if began.elapsed() < EVICTION_WAIT {
                Reuse::Unknown
            } else {
                Reuse::Expected
            };
            let memory = self.try_reserve(&mut self.state.lock(), key, evictable);
            if let Some(memory) = memory {
                return memory;
            }

            sleep(MEMORY_CHECK_INTERVAL).await;
        }
    }

    /// Evicts chunks until `key` fits. Those that a response holds stay, because evicting them would free nothing.
    fn try_reserve(
        &self,
        state: &mut State,
        key: Key,
        evictable: Reuse,
    ) -> Option<OwnedSemaphorePermit> {
        let now = Some(Instant::now());

        loop {
            if let Some(memory) = self
                .memory
                .try_reserve(u64::from(key.1.bytes) + ENTRY_BYTES)
            {
                return Some(memory);
            }

            let mut unshared = state
                .by_use
                .values()
                .map(|key| &state.entries[key])
                .filter(|entry| !entry.bytes.is_shared());
            let last_use = match unshared.clone().find(|entry| entry.needed_until < now) {
                Some(entry) => entry.last_use,
                None if evictable == Reuse::Expected => unshared.next()?.last_use,
                None => return None,
            };

            let evicted = state.by_use.remove(&last_use)?;
            state.entries.remove(&evicted);
        }
    }
}

impl State {
    fn shared_bytes(&self) -> u64 {
        self.entries
            .iter()
            .filter(|(_, entry)| entry.bytes.is_shared())
            .map(|((_, chunk), _)| u64::from(chunk.bytes))
            .sum()
    }

    fn touch(&mut self, key: Key, reuse: Reuse) -> Option<&ReservedBytes> {
        let entry = self.entries.get_mut(&key)?;
        self.uses += 1;
        self.by_use.remove(&entry.last_use);
        self.by_use.insert(self.uses, key);
        entry.last_use = self.uses;

        if reuse == Reuse::Expected {
            entry.needed_until = Some(Instant::now() + READER_IDLE_TIME);
        }
        Some(&entry.bytes)
    }

    fn finish_load(
        &mut self,
        key: Key,
        reuse: Reuse,
        downloaded: Result<ReservedBytes, BucketError>,
    ) -> Outcome {
        self.silent_since = None;
        if downloaded.is_err() {
            let now = Instant::now();
            self.forget_failures(now);
            self.failed.push_back((now, key));
        }

        let bytes = downloaded?;
        let shared = bytes.share();
        self.loads.remove(&key);
        self.entries.insert(
            key,
            Entry {
                bytes,
                last_use: 0,
                needed_until: None,
            },
        );
        self.touch(key, reuse);
        Ok(shared)
    }

    fn forget_failures(&mut self, now: Instant) {
        while let Some(&(at, key)) = self.failed.front()
            && (at + FAILURE_KEPT <= now || self.failed.len() > READERS_MAX)
        {
            self.failed.pop_front();
            self.loads.remove(&key);
        }
    }
}

pub(super) fn out_of_memory() -> BucketError {
    BucketError::Unavailable(
        "other readers hold all the memory for downloads. If this persists, raise --bucket-memory-bytes".to_owned(),
    )
}

pub(super) fn timed_out() -> BucketError {
    BucketError::Unavailable(
        "the bucket did not respond in time. Check the store and the network".to_owned(),
    )
}

#[cfg(test)]
mod tests;
