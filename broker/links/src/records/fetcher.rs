//! The connection to one broker of a source. It combines the requests of all partitions that this broker leads there.

use super::limits::{
    APPEND_BATCHES_MAX, CAUGHT_UP_INTERVAL, FETCH_WAIT, FETCHER_IDLE_TIMEOUT, IDLE_REPORT_INTERVAL,
    LINK_MEMORY_BYTES, RESPONSE_BATCHES_MAX, RETURN_WAIT, SMALL_RESPONSE_BYTES, VALIDATION_SLICE,
};
use super::throttle::Throttle;
use crate::LinkContext;
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_executor::link_copy::{SourceBatches, SourceFetch};
use raftline_kafka_client::{
    ClientError, Connection, EpochEnd, EpochQuery, FetchPartition, FetchRequest, FetchedPartition,
    Isolation, OffsetKind, TopicPartition,
};
use raftline_proto::ids::Offset;
use raftline_proto::links::LinkRecord;
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_services::partitions::ProduceFlow;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

/// The state that all fetchers of one link share.
pub(super) struct FetchResources {
    pub context: Arc<LinkContext>,
    pub link: Arc<LinkRecord>,
    pub link_memory: Arc<Semaphore>,
    pub broker_memory: Arc<Semaphore>,
    pub throttle: Mutex<Throttle>,
}

/// A partition's request.
pub(super) enum Job {
    Fetch(FetchPartition, Reply<Delivery>),
    EpochEnd(EpochQuery, Reply<Option<EpochEnd>>),
    Offset(TopicPartition, OffsetKind, Reply<Offset>),
}

pub(super) type Reply<T> = oneshot::Sender<Result<T, ClientError>>;

/// The answer to a partition's fetch.
pub(super) enum Delivery {
    /// The partition must keep the reservation until it has appended the batches.
    Batches(SourceFetch, Option<Reservation>),
    /// The response to a fetch of only this partition was malformed or oversized.
    Unreadable(ClientError),
}

/// A response's part of the memory budget and of the produce window, which is returned when the last clone is dropped.
pub(super) type Reservation = Arc<dyn Send + Sync>;

struct Fetcher {
    resources: Arc<FetchResources>,
    broker: i32,
    clock: Clock,
    flow: ProduceFlow,
    connection: Option<Connection>,
    fetches: BTreeMap<TopicPartition, WaitingFetch>,
    epoch_queries: Vec<(EpochQuery, Reply<Option<EpochEnd>>)>,
    offset_queries: Vec<(TopicPartition, OffsetKind, Reply<Offset>)>,
    /// The offsets that this connection last reported. A fetch session omits the partitions that are unchanged.
    bounds: HashMap<TopicPartition, Bounds>,
    /// The partitions that were answered in the last round, and have not asked again.
    absent: HashSet<TopicPartition>,
    /// The partitions of an unreadable response. Each is fetched alone, to find the one that is at fault.
    suspects: Vec<TopicPartition>,
    next_round: Monotonic,
    rounds: usize,
}

struct WaitingFetch {
    wanted: FetchPartition,
    reply: Reply<Delivery>,
    /// When the first fetch was sent that returned no news for the partition.
    idle_since: Option<Monotonic>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Bounds {
    start_offset: Offset,
    high_watermark: Offset,
}

/// Serves jobs until none has arrived for a while.
pub(super) async fn run(
    resources: Arc<FetchResources>,
    broker: i32,
    mut jobs: mpsc::UnboundedReceiver<Job>,
) {
    let mut fetcher = Fetcher {
        broker,
        clock: resources.context.broker.clock,
        flow: resources.context.broker.partitions.produce_flow(),
        resources,
        connection: None,
        fetches: BTreeMap::new(),
        epoch_queries: Vec::new(),
        offset_queries: Vec::new(),
        bounds: HashMap::new(),
        absent: HashSet::new(),
        suspects: Vec::new(),
        next_round: Monotonic::ZERO,
        rounds: 0,
    };

    while fetcher.collect(&mut jobs).await.is_some() {
        if let Err(error) = fetcher.round().await {
            fetcher.fail_all(&error);
        }
    }
}

impl Fetcher {
    /// Gathers the jobs of the next round. Returns `None` if the fetcher is no longer needed.
    async fn collect(&mut self, jobs: &mut mpsc::UnboundedReceiver<Job>) -> Option<()> {
        if self.fetches.is_empty() {
            self.accept(timeout(FETCHER_IDLE_TIMEOUT, jobs.recv()).await.ok()??);
        }

        let returns = async {
            while !self.absent.is_empty()
                && let Some(job) = jobs.recv().await
            {
                self.accept(job);
            }
        };
        // A partition that takes longer joins a later round.
        drop(timeout(RETURN_WAIT, returns).await);

        let pause = self.next_round.since(self.clock.monotonic());
        if !pause.is_zero() {
            sleep(pause).await;
        }

        while let Ok(job) = jobs.try_recv() {
            self.accept(job);
        }
        self.fetches.retain(|_, fetch| !fetch.reply.is_closed());
        Some(())
    }

    fn accept(&mut self, job: Job) {
        match job {
            Job::Fetch(wanted, reply) => {
                self.absent.remove(&wanted.partition);
                self.fetches.insert(
                    wanted.partition.clone(),
                    WaitingFetch {
                        wanted,
                        reply,
                        idle_since: None,
                    },
                );
            }
            Job::EpochEnd(query, reply) => self.epoch_queries.push((query, reply)),
            Job::Offset(partition, kind, reply) => {
                self.offset_queries.push((partition, kind, reply))
            }
        }
    }

    /// Answers all queries, and fetches once. The connection is kept only if every request on it succeeds.
    async fn round(&mut self) -> Result<(), ClientError> {
        // After an edit of the credentials file, the old connection would renew its session with the old secrets.
        let source = self.resources.context.source(&self.resources.link)?;
        let mut connection = match self.connection.take() {
            Some(connection) if connection.credentials() == source.credentials() => connection,
            Some(_) | None => {
                self.bounds.clear();
                source.connect(self.broker).await?
            }
        };

        let expects_jobs = !(self.absent.is_empty()
            && self.epoch_queries.is_empty()
            && self.offset_queries.is_empty());
        self.absent.clear();
        self.answer_queries(&mut connection).await?;

        let request = self.next_request(if expects_jobs {
            CAUGHT_UP_INTERVAL
        } else {
            FETCH_WAIT
        });
        match self.fetch(&mut connection, &request).await {
            Ok(()) => self.connection = Some(connection),
            Err(error @ (ClientError::Malformed(_) | ClientError::Oversized { .. })) => {
                self.blame(&request, error)
            }
            Err(error) => return Err(error),
        }

        Ok(())
    }

    async fn answer_queries(&mut self, connection: &mut Connection) -> Result<(), ClientError> {
        if !self.epoch_queries.is_empty() {
            let queries: Vec<_> = self
                .epoch_queries
                .iter()
                .map(|(query, _)| query.clone())
                .collect();
            let ends = connection.epoch_ends(&queries).await?;

            for (query, reply) in self.epoch_queries.drain(..) {
                if let Some(end) = ends.get(&query.partition) {
                    drop(reply.send(end.clone()));
                }
            }
        }

        while let Some(&(_, kind, _)) = self.offset_queries.first() {
            let queries = self.offset_queries.iter().filter(|query| query.1 == kind);
            let partitions: Vec<_> = queries.map(|(partition, ..)| partition.clone()).collect();
            let offsets = connection.list_offsets(&partitions, kind).await?;

            for (partition, _, reply) in self.offset_queries.extract_if(.., |query| query.1 == kind)
            {
                if let Some(offset) = offsets.get(&partition) {
                    drop(reply.send(offset.clone()));
                }
            }
        }

        Ok(())
    }

    fn next_request(&mut self, wait: Duration) -> FetchRequest {
        let wanted = |fetch: &WaitingFetch| fetch.wanted.clone();
        let (mut partitions, wait): (Vec<_>, _) = match self.suspects.pop() {
            Some(suspect) => (
                self.fetches.get(&suspect).map(wanted).into_iter().collect(),
                Duration::ZERO,
            ),
            None => (self.fetches.values().map(wanted).collect(), wait),
        };

        // Without a fetch session, the source fills its response in the request's order.
        self.rounds = self.rounds.wrapping_add(1);
        let first = self.rounds % partitions.len().max(1);
        partitions.rotate_left(first);

        FetchRequest {
            partitions,
            wait,
            bytes_max: self.resources.throttle.lock().fetch_bytes(),
            isolation: Isolation::ReadUncommitted,
        }
    }

    async fn fetch(
        &mut self,
        connection: &mut Connection,
        request: &FetchRequest,
    ) -> Result<(), ClientError> {
        if request.partitions.is_empty() {
            return Ok(());
        }

        let sent = self.clock.now();
        let frame_bytes = connection.send_fetch(request).await?;

        let permits = u32::try_from(frame_bytes.min(LINK_MEMORY_BYTES)).unwrap_or(u32::MAX);
        let link_memory = Arc::clone(&self.resources.link_memory)
            .acquire_many_owned(permits)
            .await;
        let broker_memory = Arc::clone(&self.resources.broker_memory)
            .acquire_many_owned(permits)
            .await;

        let mut news = Vec::new();
        for fetched in connection.read_fetch().await? {
            news.extend(self.take_news(fetched));
        }
        self.report_idle(request, sent);

        let record_bytes = news.iter().map(|news| news.records.len()).sum();
        self.next_round = self
            .resources
            .throttle
            .lock()
            .spend(record_bytes, sent.monotonic);
        if record_bytes < SMALL_RESPONSE_BYTES {
            self.next_round = self.next_round.max(sent.monotonic + CAUGHT_UP_INTERVAL);
        }

        if !news.is_empty() {
            let window = self
                .flow
                .take(self.clock.monotonic(), record_bytes as u64)
                .await;
            self.deliver(
                news,
                sent.wall,
                Arc::new((link_memory, broker_memory, window)),
            )
            .await;
        }

        Ok(())
    }

    /// Returns a partition's part of a response, unless it is an error or has nothing new.
    fn take_news(&mut self, fetched: FetchedPartition) -> Option<News> {
        let partition = fetched.partition;
        if let Some(code) = fetched.error {
            self.bounds.remove(&partition);
            drop(
                self.fetches
                    .remove(&partition)?
                    .reply
                    .send(Err(code.into())),
            );
            return None;
        }
        if !self.fetches.contains_key(&partition) {
            return None;
        }

        let bounds = Bounds {
            start_offset: fetched.log_start.unwrap_or_default(),
            high_watermark: fetched.high_watermark?,
        };
        let is_unchanged = self.bounds.insert(partition.clone(), bounds) == Some(bounds);
        if is_unchanged && fetched.records.is_empty() {
            return None;
        }

        let reply = self.fetches.remove(&partition)?.reply;
        self.absent.insert(partition);
        Some(News {
            reply,
            bounds,
            records: fetched.records,
        })
    }

    /// Tells the partitions that have had no news for a while that their last known offsets are still current.
    fn report_idle(&mut self, request: &FetchRequest, sent: Now) {
        for FetchPartition { partition, .. } in &request.partitions {
            let Some(fetch) = self.fetches.get_mut(partition) else {
                continue;
            };
            let idle_since = *fetch.idle_since.get_or_insert(sent.monotonic);

            if sent.monotonic.since(idle_since) >= IDLE_REPORT_INTERVAL
                && let Some(fetch) = self.fetches.remove(partition)
            {
                let report = match self.bounds.get(partition) {
                    Some(bounds) => Ok(Delivery::Batches(
                        bounds.with(SourceBatches::default(), sent.wall),
                        None,
                    )),
                    None => Err(ClientError::Malformed(
                        "it omits a requested partition".to_owned(),
                    )),
                };
                drop(fetch.reply.send(report));
                self.absent.insert(partition.clone());
            }
        }
    }

    /// Checks the batches on the validation threads, and hands them to their partitions.
    async fn deliver(&mut self, news: Vec<News>, sent_at: Timestamp, reservation: Reservation) {
        let filled = news.iter().filter(|news| !news.records.is_empty()).count();
        let count_max = (RESPONSE_BATCHES_MAX / filled.max(1)).clamp(1, APPEND_BATCHES_MAX);
        let queue: Arc<str> = format!("link:{}", self.resources.link.name).into();
        let validator = &self.resources.context.broker.batches;
        let clock = self.clock;

        let mut rest = news;
        while !rest.is_empty() {
            let reservation = Arc::clone(&reservation);

            // Each slice of work is short, so that producers get their turns on these threads.
            let slice = move || {
                let deadline = clock.after(VALIDATION_SLICE);
                while let Some(News {
                    reply,
                    bounds,
                    records,
                }) = rest.pop()
                {
                    let fetch = bounds.with(SourceBatches::parse(records, count_max), sent_at);
                    drop(reply.send(Ok(Delivery::Batches(fetch, Some(Arc::clone(&reservation))))));

                    if clock.monotonic() >= deadline {
                        break;
                    }
                }
                rest
            };
            rest = validator
                .run_on_pool(&queue, slice)
                .await
                .unwrap_or_default();
        }
    }

    fn blame(&mut self, request: &FetchRequest, error: ClientError) {
        if let [only] = request.partitions.as_slice() {
            if let Some(fetch) = self.fetches.remove(&only.partition) {
                drop(fetch.reply.send(Ok(Delivery::Unreadable(error))));
            }
        } else {
            self.suspects = self.fetches.keys().cloned().collect();
        }
    }

    fn fail_all(&mut self, error: &ClientError) {
        for fetch in std::mem::take(&mut self.fetches).into_values() {
            drop(fetch.reply.send(Err(error.clone())));
        }
        for (_, reply) in self.epoch_queries.drain(..) {
            drop(reply.send(Err(error.clone())));
        }
        for (.., reply) in self.offset_queries.drain(..) {
            drop(reply.send(Err(error.clone())));
        }

        self.suspects.clear();
    }
}

/// A partition's part of a response, whose records are not checked yet.
struct News {
    reply: Reply<Delivery>,
    bounds: Bounds,
    records: Bytes,
}

impl Bounds {
    const fn with(self, batches: SourceBatches, sent_at: Timestamp) -> SourceFetch {
        SourceFetch {
            sent_at,
            start_offset: self.start_offset,
            high_watermark: self.high_watermark,
            batches,
        }
    }
}
