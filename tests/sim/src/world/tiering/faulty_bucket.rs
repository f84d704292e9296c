//! The bucket as brokers see it. It fails, hangs, applies failed requests late, and returns wrong bytes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use raftline_tiering::bucket::{Bucket, BucketError, BucketFuture, Listing};

use crate::facts::Fact;
use crate::facts::bucket::BucketFact;
use crate::marks::Mark;
use crate::plan::BucketLoad;
use crate::trace::Place;
use crate::world::World;
use crate::world::log_view::hash;
use crate::world::tasks::{Promise, Runtime};

struct FaultyBucket(Runtime);

impl Bucket for FaultyBucket {
    fn put<'a>(&'a self, key: &'a str, parts: Vec<Bytes>) -> BucketFuture<'a, ()> {
        self.send("put", key, |world, key| {
            world.note_rival_upload(key);
            let outcome = complete(world.tiering.store.put(key, parts));
            world.judge.fact(&Fact::Bucket(BucketFact::Stored(key)));
            outcome
        })
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> BucketFuture<'a, Bytes> {
        self.send("get", key, |world, key| {
            let bytes = complete(world.tiering.store.get(key, range))?;
            Ok(if world.draws_bucket_fault() {
                world.damaged_download(&bytes)
            } else {
                bytes
            })
        })
    }

    fn list<'a>(&'a self, folder: &'a str) -> BucketFuture<'a, Listing> {
        self.send("list", folder, |world, folder| {
            complete(world.tiering.store.list(folder))
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> BucketFuture<'a, ()> {
        self.send("delete", key, |world, key| {
            let outcome = complete(world.tiering.store.delete(key));
            world.judge.fact(&Fact::Bucket(BucketFact::Deleted(key)));
            outcome
        })
    }
}

impl FaultyBucket {
    fn send<T: Send + 'static>(
        &self,
        operation: &'static str,
        key: &str,
        apply: impl FnOnce(&mut World, &str) -> Result<T, BucketError> + Send + 'static,
    ) -> BucketFuture<'_, T> {
        let key = key.to_owned();
        let traced = move |world: &mut World| {
            world.trace(Place::WORLD, operation, hash(key.as_bytes()), || {
                key.clone()
            });
            apply(world, &key)
        };

        Box::pin(async move {
            let response = self
                .0
                .wait(|world, promise| world.start_bucket_request(traced, promise))
                .await;
            response
                .unwrap_or_else(|| Err(BucketError::Unavailable("an injected fault".to_owned())))
        })
    }
}

impl World {
    pub(super) fn faulty_bucket(&self) -> Arc<dyn Bucket> {
        Arc::new(FaultyBucket(self.tasks.runtime.clone()))
    }

    /// Runs a request in a task of its own, so that it can take effect after its sender has died.
    fn start_bucket_request<T: Send + 'static>(
        &mut self,
        apply: impl FnOnce(&mut Self) -> T + Send + 'static,
        response: Promise<T>,
    ) {
        let is_down = self.faults_ended_at.is_none() && self.heap.now() < self.tiering.outage_until;
        let fails = is_down || self.draws_bucket_fault();
        let is_late = fails && self.rng.coin();
        let mut delays = [
            LATENCY,
            if self.draws_bucket_fault() {
                HANG
            } else {
                LATENCY
            },
        ];
        self.rng.shuffle(&mut delays);

        let runtime = self.tasks.runtime.clone();
        self.spawn(None, async move {
            runtime.sleep_around(delays[0]).await;

            if is_late {
                drop(response);
                runtime.sleep_around(HANG * 2).await;
                runtime.with(apply).await;
            } else if !fails {
                let outcome = runtime.with(apply).await;
                runtime.sleep_around(delays[1]).await;
                response.send(outcome);
            }
        });
    }

    fn draws_bucket_fault(&mut self) -> bool {
        self.faults_ended_at.is_none()
            && self
                .plan
                .upkeep
                .bucket
                .is_some_and(|load| self.rng.hit(load.faults))
    }

    fn damaged_download(&mut self, bytes: &[u8]) -> Bytes {
        let mut bytes = bytes.to_vec();
        let position = self.rng.index_through(bytes.len() - 1);

        if self.rng.coin() {
            bytes[position] ^= 1 << self.rng.between(0, 7);
        } else {
            bytes.truncate(position);
        }

        self.mark(Mark::DownloadDamaged);
        bytes.into()
    }
}

/// Makes all requests fail from time to time.
pub(super) async fn inject_outages(runtime: Runtime, load: BucketLoad) {
    loop {
        runtime.sleep_around(load.outage_max * 5).await;
        runtime
            .with(move |world| {
                world.tiering.outage_until =
                    world.heap.now() + world.rng.span(Duration::ZERO, load.outage_max);
            })
            .await;
    }
}

pub(super) fn complete<T>(request: BucketFuture<'_, T>) -> Result<T, BucketError> {
    request.now_or_never().expect("the store answers at once")
}

/// The mean time that a request or a response travels.
const LATENCY: Duration = Duration::from_millis(1);
/// The same, if it hangs.
const HANG: Duration = Duration::from_millis(400);
