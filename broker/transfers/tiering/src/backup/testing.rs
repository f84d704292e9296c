//! A bucket in memory, and metadata, for the tests of backups and clean-ups.

use crate::bucket::{Bucket, BucketError, BucketFuture, ListedObject, Listing};
use bytes::Bytes;
use futures_util::FutureExt;
use raftline_proto::ids::{ClusterId, GroupId, NodeId, TopicId};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Timestamp;
use raftline_shard::controller::internal_topics::InternalTopic;
use raftline_shard::image::{MetadataImage, TopicImage};
use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;
use std::sync::{Arc, Mutex};

pub(crate) const CLUSTER: ClusterId = ClusterId(7);

#[derive(Default)]
pub(crate) struct MemoryBucket(Mutex<BTreeMap<String, Bytes>>);

impl Bucket for MemoryBucket {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        self.0
            .lock()
            .unwrap()
            .insert(key.to_owned(), parts.into_iter().flatten().collect());
        Box::pin(ready(Ok(())))
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        let range = usize::try_from(range.start).unwrap()..usize::try_from(range.end).unwrap();
        let found = self
            .0
            .lock()
            .unwrap()
            .get(key)
            .map(|bytes| bytes.slice(range));
        Box::pin(ready(found.ok_or(BucketError::Missing {
            key: key.to_owned(),
        })))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Listing> {
        let prefix = format!("{folder}/");
        let mut listing = Listing::default();

        for (key, bytes) in self.0.lock().unwrap().iter() {
            let Some(name) = key.strip_prefix(prefix.trim_start_matches('/')) else {
                continue;
            };
            match name.split_once('/') {
                Some((child, _)) => listing.folders.push(child.to_owned()),
                None => listing.objects.push(ListedObject {
                    name: name.to_owned(),
                    bytes: bytes.len() as u64,
                    modified_at: Timestamp(0),
                }),
            }
        }

        listing.folders.dedup();
        Box::pin(ready(Ok(listing)))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        self.0.lock().unwrap().remove(key);
        Box::pin(ready(Ok(())))
    }
}

/// Returns metadata with one partition per topic. Topics and Raft groups are numbered from 1.
pub(crate) fn image_with(names: &[&str]) -> MetadataImage {
    let mut image = MetadataImage {
        cluster: Some((CLUSTER, "test".to_owned())),
        feature_level: 16,
        next_group: GroupId(100),
        ..<_>::default()
    };

    for (number, name) in (1_u64..).zip(names) {
        let partition = PartitionRecord {
            group: GroupId(number),
            replicas: vec![NodeId(1)],
            changes: None,
        };
        let configs = InternalTopic::named(name)
            .map(InternalTopic::configs)
            .unwrap_or_default();
        image.topics.insert(Arc::new(TopicImage::new(
            TopicId(number.into()),
            (*name).to_owned(),
            vec![partition],
            configs,
        )));
    }

    image
}

/// Runs a future that waits for nothing outside itself.
pub(crate) fn complete<T>(future: impl Future<Output = T>) -> T {
    let mut future = Box::pin(future);
    (0..1000)
        .find_map(|_| future.as_mut().now_or_never())
        .expect("the future ends")
}
