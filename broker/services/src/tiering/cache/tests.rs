use super::*;
use futures_util::FutureExt;
use raftline_proto::ids::{ClusterId, PartitionIndex, TopicId};
use raftline_proto::manifest::{ObjectId, ObjectKind, Revision};
use raftline_tiering::bucket::{BucketFuture, Listing};
use std::ops::Range;

/// The contents of every object, and their CRC-32.
const CONTENTS: &[u8] = b"123456789";
const CHECKSUM: u32 = 0xcbf4_3926;

#[derive(Default)]
struct CountingBucket {
    gets: Count,
}

impl Bucket for CountingBucket {
    fn get<'a>(&'a self, _: &'a str, _: Range<u64>) -> BucketFuture<'a, Bytes> {
        self.gets.add(1);
        Box::pin(async { Ok(Bytes::from_static(CONTENTS)) })
    }

    fn put<'a>(&'a self, _: &'a str, _: Vec<Bytes>) -> BucketFuture<'a, ()> {
        panic!("a cache must not write")
    }

    fn list<'a>(&'a self, _: &'a str) -> BucketFuture<'a, Listing> {
        panic!("a cache must not list")
    }

    fn delete<'a>(&'a self, _: &'a str) -> BucketFuture<'a, ()> {
        panic!("a cache must not delete")
    }
}

fn cache_of(chunks: u64) -> (Arc<ChunkCache>, Arc<CountingBucket>) {
    let bucket = Arc::new(CountingBucket::default());
    (ChunkCache::new(bucket.clone(), chunks << 10), bucket)
}

fn key(nonce: u64) -> Key {
    let folder = Folder {
        topic: TopicId(1),
        partition: PartitionIndex(0),
    };
    let object = ObjectId {
        cluster: ClusterId(1),
        revision: Revision::default(),
        nonce,
        kind: ObjectKind::Batches,
    };
    (
        folder,
        Chunk {
            object,
            position: 0,
            bytes: 9,
            checksum: CHECKSUM,
        },
    )
}

fn cached(cache: &ChunkCache) -> Vec<u64> {
    cache
        .state
        .lock()
        .entries
        .keys()
        .map(|key| key.1.object.nonce)
        .collect()
}

#[tokio::test]
async fn readers_share_a_download_that_outlives_the_first() {
    let (cache, bucket) = cache_of(2);
    let read = || cache.get(key(1), Reuse::Unknown);
    assert!(read().now_or_never().is_none());
    assert_eq!(cache.state.lock().loads.len(), 1);

    let (first, second) = tokio::join!(read(), read());
    assert_eq!(first.unwrap(), CONTENTS);
    assert_eq!(read().now_or_never(), Some(second));
    assert_eq!(bucket.gets.get(), 1);
}

#[tokio::test]
async fn the_least_recently_used_chunk_is_evicted() {
    let (cache, _) = cache_of(2);
    for nonce in [1, 2, 1, 3] {
        cache.get(key(nonce), Reuse::Unknown).await.unwrap();
    }

    assert_eq!(cached(&cache), [1, 3]);
}

#[tokio::test]
async fn an_unsent_response_keeps_its_memory() {
    let (cache, _) = cache_of(1);
    let response = cache.get(key(1), Reuse::Unknown).await.unwrap().slice(..1);
    assert!(
        cache
            .try_reserve(&mut cache.state.lock(), key(2), Reuse::Expected)
            .is_none()
    );
    assert_eq!(cached(&cache), [1]);

    drop(response);
    cache.get(key(2), Reuse::Unknown).await.unwrap();
    assert_eq!(cached(&cache), [2]);
}

#[tokio::test]
async fn only_a_waiting_reader_evicts_a_needed_chunk() {
    let (cache, _) = cache_of(1);
    cache.get(key(1), Reuse::Expected).await.unwrap();
    cache.prefetch(key(2), Reuse::Expected);
    assert_eq!(cached(&cache), [1]);

    cache.get(key(3), Reuse::Expected).await.unwrap();
    assert_eq!(cached(&cache), [3]);

    cache.release(key(3));
    cache.prefetch(key(2), Reuse::Expected);
    assert!(cache.state.lock().loads.contains_key(&key(2)));
}

#[tokio::test]
async fn downloads_are_bounded_and_read_ahead_leaves_some_to_readers() {
    let (cache, _) = cache_of(1000);
    for nonce in 0..100 {
        cache.prefetch(key(nonce), Reuse::Expected);
    }
    assert_eq!(cache.state.lock().loads.len(), LOADS_MAX - LOADS_RESERVED);

    for nonce in 100..200 {
        assert!(
            cache
                .get(key(nonce), Reuse::Unknown)
                .now_or_never()
                .is_none()
        );
    }
    assert_eq!(cache.state.lock().loads.len(), LOADS_MAX);
}

#[tokio::test]
async fn a_corrupt_chunk_is_not_cached_and_is_retried_only_later() {
    let (cache, bucket) = cache_of(1);
    let mut corrupt = key(1);
    corrupt.1.checksum += 1;
    for _ in 0..2 {
        assert!(matches!(
            cache.get(corrupt, Reuse::Unknown).await,
            Err(BucketError::Corrupt { .. })
        ));
    }
    assert_eq!(bucket.gets.get(), 1);
    assert_eq!(cache.memory.used_bytes(), 0);

    cache
        .state
        .lock()
        .forget_failures(Instant::now() + FAILURE_KEPT);
    cache.get(corrupt, Reuse::Unknown).await.unwrap_err();
    assert_eq!(bucket.gets.get(), 2);
}
