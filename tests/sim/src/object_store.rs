//! The true contents of the simulated bucket. Checkers read them directly, and brokers through injected faults.

use std::collections::BTreeMap;
use std::future::ready;
use std::ops::Range;

use bytes::Bytes;
use parking_lot::Mutex;
use raftline_proto::time::Timestamp;
use raftline_tiering::bucket::{Bucket, BucketError, BucketFuture, ListedObject, Listing};

use crate::node::WALL_START;

/// A bucket without faults, whose requests are complete at their first poll.
#[derive(Debug, Default)]
pub struct ObjectStore {
    pub objects: Mutex<BTreeMap<String, Bytes>>,
}

impl Bucket for ObjectStore {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        self.objects
            .lock()
            .insert(key.to_owned(), parts.concat().into());
        Box::pin(ready(Ok(())))
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        let position = |at| usize::try_from(at).expect("objects are small");
        let outcome = match self.objects.lock().get(key) {
            Some(bytes) => Ok(bytes.slice(position(range.start)..position(range.end))),
            None => Err(BucketError::Missing {
                key: key.to_owned(),
            }),
        };

        Box::pin(ready(outcome))
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Listing> {
        let prefix = if folder.is_empty() {
            String::new()
        } else {
            format!("{folder}/")
        };
        let mut listing = Listing::default();

        for (key, bytes) in self.objects.lock().range(prefix.clone()..) {
            let Some(name) = key.strip_prefix(&prefix) else {
                break;
            };

            match name.split_once('/') {
                Some((child, _)) => listing.folders.push(child.to_owned()),
                None => listing.objects.push(ListedObject {
                    name: name.to_owned(),
                    bytes: bytes.len() as u64,
                    modified_at: Timestamp(WALL_START),
                }),
            }
        }

        listing.folders.dedup();
        Box::pin(ready(Ok(listing)))
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        self.objects.lock().remove(key);
        Box::pin(ready(Ok(())))
    }
}
