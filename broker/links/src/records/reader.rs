//! One link's access to its source on this broker. It finds each partition's leader, and the fetcher for that leader.

use super::fetcher::{self, Delivery, FetchResources, Job};
use super::limits::{
    LINK_MEMORY_BYTES, RETENTION_AGE_MAX, RETRY_PAUSE, ROUTES_AGE_MAX, STOP_LOG_INTERVAL,
};
use crate::{LinkContext, configs};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use raftline_collections::CollectOrdered;
use raftline_common::log_limit::LogLimit;
use raftline_kafka_client::{
    ClientError, ConfigEntry, EpochEnd, EpochQuery, ErrorCode, FetchPartition, OffsetKind,
    TopicMetadata, TopicPartition,
};
use raftline_proto::ids::{Offset, TopicId};
use raftline_proto::links::LinkRecord;
use raftline_proto::time::Monotonic;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZeroU64;
use std::sync::Arc;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;

/// The routes and fetchers that a link's partitions share.
pub(super) struct SourceReader {
    resources: Arc<FetchResources>,
    /// The topics of which this broker copies a partition.
    topics: Mutex<BTreeSet<Arc<str>>>,
    /// The lock is held during a request, so that all partitions share that request.
    routes: tokio::sync::Mutex<Option<Routes>>,
    /// Each compacted topic's `delete.retention.ms` on the source, and when it was read. It is locked like `routes`.
    retentions: tokio::sync::Mutex<HashMap<String, TombstoneRetention>>,
    fetchers: Mutex<HashMap<i32, RunningFetcher>>,
    pub stop_lines: LogLimit,
}

/// A partition's leader on the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Route {
    pub topic_id: Option<TopicId>,
    pub broker: i32,
    pub leader_epoch: Option<i32>,
}

/// The outcome of the last request for the source's metadata.
struct Routes {
    received_at: Monotonic,
    topics: Result<BTreeMap<String, TopicMetadata>, ClientError>,
}

struct TombstoneRetention {
    received_at: Monotonic,
    retention_ms: Option<i64>,
}

struct RunningFetcher {
    /// The queue holds at most one job per partition, because each partition waits for its answer.
    jobs: mpsc::UnboundedSender<Job>,
    /// A set of one task, which ends when the set is dropped.
    _task: JoinSet<()>,
}

impl SourceReader {
    pub fn new(
        context: &Arc<LinkContext>,
        link: &Arc<LinkRecord>,
        broker_memory: &Arc<Semaphore>,
    ) -> Self {
        let resources = FetchResources {
            context: Arc::clone(context),
            link: Arc::clone(link),
            link_memory: Arc::new(Semaphore::new(LINK_MEMORY_BYTES)),
            broker_memory: Arc::clone(broker_memory),
            throttle: Mutex::default(),
        };

        Self {
            resources: Arc::new(resources),
            topics: Mutex::default(),
            routes: tokio::sync::Mutex::default(),
            retentions: tokio::sync::Mutex::default(),
            fetchers: Mutex::default(),
            stop_lines: LogLimit::once_in(STOP_LOG_INTERVAL),
        }
    }

    pub fn link(&self) -> &Arc<LinkRecord> {
        &self.resources.link
    }

    /// Sets this broker's partitions. Their share of the link's `total` is its share of the rate limit.
    pub fn assign(&self, partitions: &[&TopicPartition], total: usize) {
        *self.topics.lock() = partitions
            .iter()
            .map(|partition| Arc::clone(&partition.topic))
            .collect_set();

        let share = |rate: u64| {
            rate.saturating_mul(partitions.len() as u64)
                .div_ceil(total.max(1) as u64)
        };
        self.resources.throttle.lock().bytes_per_second = self
            .link()
            .bytes_per_second
            .map(share)
            .and_then(NonZeroU64::new);
    }

    /// Returns a partition's leader, from metadata that arrived after `outdated_at`.
    pub async fn route(
        &self,
        partition: &TopicPartition,
        outdated_at: Monotonic,
    ) -> Result<Route, ClientError> {
        let clock = self.resources.context.broker.clock;
        let mut routes = self.routes.lock().await;

        if let Some(known) = &*routes {
            let age = clock.monotonic().since(known.received_at);
            if known.received_at > outdated_at && age < ROUTES_AGE_MAX {
                return known.find(partition);
            }
            tokio::time::sleep(RETRY_PAUSE.saturating_sub(age)).await;
        }

        // The box keeps the request's large future out of every partition's task.
        let topics = Box::pin(self.read_metadata()).await;
        routes
            .insert(Routes {
                received_at: clock.monotonic(),
                topics,
            })
            .find(partition)
    }

    /// Returns a topic's `delete.retention.ms` on the source, from configs that arrived after `outdated_at`. Returns
    /// `None` if the source does not compact the topic, or does not show its configs to the link's user.
    pub async fn tombstone_retention(
        &self,
        topic: &str,
        outdated_at: Monotonic,
    ) -> Result<Option<i64>, ClientError> {
        let clock = self.resources.context.broker.clock;
        let mut retentions = self.retentions.lock().await;

        let now = clock.monotonic();
        let is_recent =
            |known: &TombstoneRetention| now.since(known.received_at) < RETENTION_AGE_MAX;
        if let Some(known) = retentions.get(topic)
            && known.received_at > outdated_at
            && is_recent(known)
        {
            return Ok(known.retention_ms);
        }

        let retention_ms = match Box::pin(self.read_configs(topic)).await {
            Ok(entries) => configs::tombstone_retention_ms(&entries),
            Err(error) if error.is_retriable() => return Err(error),
            Err(_) => None,
        };

        let fresh = TombstoneRetention {
            received_at: clock.monotonic(),
            retention_ms,
        };
        retentions.retain(|_, known| is_recent(known));
        retentions.insert(topic.to_owned(), fresh);
        Ok(retention_ms)
    }

    /// Waits for records, for a change of the partition's offsets, or for the next report that nothing has changed.
    pub async fn fetch(
        &self,
        route: Route,
        wanted: FetchPartition,
    ) -> Result<Delivery, ClientError> {
        self.ask(route, |reply| Job::Fetch(wanted, reply)).await
    }

    pub async fn epoch_end(
        &self,
        route: Route,
        query: EpochQuery,
    ) -> Result<Option<EpochEnd>, ClientError> {
        self.ask(route, |reply| Job::EpochEnd(query, reply)).await
    }

    pub async fn offset(
        &self,
        route: Route,
        partition: &TopicPartition,
        kind: OffsetKind,
    ) -> Result<Offset, ClientError> {
        self.ask(route, |reply| Job::Offset(partition.clone(), kind, reply))
            .await
    }

    async fn read_metadata(&self) -> Result<BTreeMap<String, TopicMetadata>, ClientError> {
        let names: Vec<String> = self.topics.lock().iter().map(ToString::to_string).collect();
        let source = self.resources.context.source(self.link())?;
        let metadata = source.metadata(Some(&names)).await?;

        Ok(metadata
            .topics
            .into_iter()
            .map(|topic| (topic.name.clone(), topic))
            .collect_map())
    }

    async fn read_configs(&self, topic: &str) -> Result<Vec<ConfigEntry>, ClientError> {
        let names = [topic.to_owned()];
        let source = self.resources.context.source(self.link())?;
        let mut described = source.topic_configs(&names).await?;

        described.remove(topic).unwrap_or(Ok(Vec::new()))
    }

    async fn ask<T>(
        &self,
        route: Route,
        job: impl FnOnce(fetcher::Reply<T>) -> Job,
    ) -> Result<T, ClientError> {
        let (reply, answer) = oneshot::channel();
        self.submit(route.broker, job(reply));

        answer
            .await
            .unwrap_or_else(|_| Err(ErrorCode::LeaderNotAvailable.into()))
    }

    fn submit(&self, broker: i32, job: Job) {
        let mut fetchers = self.fetchers.lock();
        fetchers.retain(|_, fetcher| !fetcher.jobs.is_closed());

        let fetcher = fetchers.entry(broker).or_insert_with(|| {
            let (jobs, queue) = mpsc::unbounded_channel();
            let mut task = JoinSet::new();
            task.spawn(fetcher::run(Arc::clone(&self.resources), broker, queue).boxed());
            RunningFetcher { jobs, _task: task }
        });

        // If the fetcher has just ended, the dropped job makes its partition try again.
        drop(fetcher.jobs.send(job));
    }
}

impl Routes {
    fn find(&self, partition: &TopicPartition) -> Result<Route, ClientError> {
        let topics = self.topics.as_ref().map_err(Clone::clone)?;
        let topic = topics
            .get(&*partition.topic)
            .ok_or(ErrorCode::LeaderNotAvailable)?;
        if let Some(code) = topic.error {
            return Err(code.into());
        }

        let found = topic
            .partitions
            .get(partition.index as usize)
            .ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok(Route {
            topic_id: topic.id,
            broker: found.leader.ok_or(ErrorCode::LeaderNotAvailable)?,
            leader_epoch: found.leader_epoch,
        })
    }
}
