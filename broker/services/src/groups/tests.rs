//! Runs a group coordinator over an in-memory log, and checks what it appends and how it recovers.

use super::super::machines::EngineHandles;
use super::super::machines::driver::{MachineDriver, QueuedRequest};
use super::super::machines::registry::MachineRegistry;
use super::{GroupCoordinators, kind};
use bytes::Bytes;
use parking_lot::Mutex;
use raftline_common::clock::Clock;
use raftline_coordinators::consumer_groups::Groups;
use raftline_coordinators::consumer_groups::limits::GroupsConfig;
use raftline_coordinators::consumer_groups::types::{
    Answer, CommitOffset, GroupError, GroupRequest, GroupResponse, OffsetCommit, OffsetFetch,
    TopicPartition,
};
use raftline_engine::threads::completion::Completion;
use raftline_engine::threads::handle::Shards;
use raftline_engine::threads::inbox::{InboxBounds, Receiver, inbox};
use raftline_engine::view::{GroupLeader, NodeView};
use raftline_executor::payload::{FetchedBatches, OutReply, Payload};
use raftline_machines::machine::{Freshness, KeyValue};
use raftline_proto::batch::{BatchView, Builder, Codec};
use raftline_proto::ids::{
    EntryId, GroupId, Index, Membership, NodeId, Offset, PartitionIndex, Term, TopicId,
};
use raftline_proto::metadata::PartitionRecord;
use raftline_proto::time::Timestamp;
use raftline_raft::types::Role;
use raftline_shard::controller::internal_topics::GROUPS;
use raftline_shard::image::{MetadataImage, TopicImage};
use raftline_shard::types::{
    Durability, Event, FetchRequest, OffsetQuery, ProduceError, ProduceRequest, Produced,
    ReplicaDescription, Reply, RequestId,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

const GROUP: GroupId = GroupId(7);
const TERM: Term = Term(3);

/// The in-memory log, with switches that inject failures.
#[derive(Debug, Default)]
struct Log {
    batches: Vec<Bytes>,
    end: i64,
    refusal: Option<ProduceError>,
    /// If true, appends wait, as when a majority of the replicas has no disk space.
    is_stuck: bool,
    waiting: Vec<(RequestId, Bytes)>,
    /// How often the log was read from offset 0.
    reads: usize,
    /// If true, the log reports its last entry as uncommitted.
    is_uncommitted: bool,
    /// The number of requests for the replica's state.
    descriptions: usize,
    /// If true, the replica is a follower.
    follows: bool,
    /// The reads that wait for new records.
    parked: Vec<FetchRequest>,
    /// If true, the shard processes nothing, as when its disk hangs.
    is_hung: bool,
}

impl Log {
    fn append(&mut self, batch: &[u8]) {
        let mut bytes = batch.to_vec();
        // Assign the base offset, the batch's first field, as a leader does.
        bytes[..8].copy_from_slice(&self.end.to_be_bytes());

        let bytes = Bytes::from(bytes);
        self.end = BatchView::open(&bytes)
            .expect("a batch")
            .header()
            .next_offset()
            .0
            .cast_signed();
        self.batches.push(bytes);
    }

    /// Returns the keys and values in log order.
    fn records(&self) -> Vec<KeyValue> {
        let mut records = Vec::new();
        for batch in &self.batches {
            for record in BatchView::open(batch).expect("a batch").records() {
                let record = record.expect("a record");
                records.push((
                    record.key.unwrap_or_default().to_vec(),
                    record.value.map(<[u8]>::to_vec),
                ));
            }
        }

        records
    }

    /// Compacts the log fully: keeps the last record of each key, and no tombstones.
    fn compact(&mut self) {
        let records = self.records();
        let last: BTreeMap<&Vec<u8>, usize> = records
            .iter()
            .enumerate()
            .map(|(at, (key, _))| (key, at))
            .collect();

        let mut log = Self::default();
        for (at, (key, value)) in records.iter().enumerate() {
            if last[key] == at && value.is_some() {
                log.append(&batch(&[(key.clone(), value.clone())]));
            }
        }

        *self = log;
    }
}

fn batch(records: &[KeyValue]) -> Vec<u8> {
    let mut builder = Builder::new(Codec::None);
    for (key, value) in records {
        builder
            .push(Timestamp(1), Some(key), value.as_deref(), &[])
            .expect("a record");
    }
    builder.build().to_vec()
}

/// A shard thread that leads one group, whose log is `log`. Dropping it stops the thread.
struct FakeShard {
    shards: Shards,
    log: Arc<Mutex<Log>>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    /// The commit timeout for coordinators that are started later.
    commit_timeout: Duration,
}

impl FakeShard {
    fn start() -> Self {
        let (sender, receiver) = inbox(InboxBounds::default());
        let shards = Shards::new(vec![sender]);
        let log = Arc::new(Mutex::new(Log::default()));
        let stop = Arc::new(AtomicBool::new(false));
        let here = shards.clone();
        let log_here = Arc::clone(&log);
        let stop_here = Arc::clone(&stop);
        let serve = move || serve(receiver, &here, &log_here, &stop_here);
        let thread = std::thread::Builder::new()
            .name("test-shard".to_owned())
            .spawn(serve)
            .expect("a thread");

        let commit_timeout = GroupsConfig::default().commit_timeout;
        Self {
            shards,
            log,
            stop,
            thread: Some(thread),
            commit_timeout,
        }
    }

    /// Starts a new coordinator over the log.
    fn coordinator(&self) -> Coordinator {
        let (requests, inbox) = mpsc::channel(100);
        let view = view();
        view.set_leader(
            GROUP,
            GroupLeader {
                term: TERM,
                leader: Some(NodeId(1)),
                role: Role::Leader,
            },
        );

        let config = GroupsConfig {
            initial_rebalance_delay: Duration::ZERO,
            commit_timeout: self.commit_timeout,
            ..GroupsConfig::default()
        };
        let links = EngineHandles {
            shards: self.shards.clone(),
            view,
            clock: Clock::start(),
            own: NodeId(1),
        };

        let driver = MachineDriver::new(
            (TopicId(1), PartitionIndex(0), GROUP),
            links,
            &kind(&config),
            Groups::new(config.clone()),
            inbox,
            Arc::default(),
        );

        Coordinator {
            requests,
            ended: tokio::spawn(driver.run()),
        }
    }
}

impl FakeShard {
    /// Waits until the log satisfies `holds`, and returns its records.
    async fn until(&self, holds: impl Fn(&Log) -> bool) -> Vec<KeyValue> {
        let waiting = async {
            while !holds(&self.log.lock()) {
                tokio::task::yield_now().await
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(30), waiting).await;
        let records = self.log.lock().records();
        waited.unwrap_or_else(|_| panic!("timed out with these records: {records:?}"));
        records
    }
}

impl Drop for FakeShard {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            thread.join().expect("the shard's thread ends");
        }
    }
}

fn serve(
    mut receiver: Receiver<raftline_engine::threads::handle::Submission, Completion>,
    shards: &Shards,
    log: &Mutex<Log>,
    stop: &AtomicBool,
) {
    let mut submissions = Vec::new();
    let mut completions = Vec::new();
    while !stop.load(Ordering::Acquire) {
        if log.lock().is_hung {
            receiver.park(Duration::from_millis(1));
            continue;
        }

        receiver.take(100, &mut submissions, &mut completions);
        let mut replies = Vec::new();
        {
            let log = &mut *log.lock();
            if !log.is_stuck {
                for (request, batch) in std::mem::take(&mut log.waiting) {
                    replies.push((request, produced(log, &batch)));
                }
            }

            let parked = std::mem::take(&mut log.parked).into_iter();
            replies.extend(parked.filter_map(|fetch| decide(Event::Fetch(fetch), log)));
            replies.extend(
                submissions
                    .drain(..)
                    .flat_map(|submission| submission.events().to_vec())
                    .filter_map(|event| decide(event, log)),
            );
        }

        for (request, reply) in replies {
            if let Some(sink) = shards.sinks().take(0, request) {
                sink.send(reply);
            }
        }
        receiver.park(Duration::from_millis(50));
    }
}

fn produced(log: &mut Log, batch: &[u8]) -> OutReply {
    let base_offset = Offset(log.end.cast_unsigned());
    log.append(batch);
    OutReply::Shard(Reply::Produced(Ok(Produced {
        base_offset,
        start_offset: Offset::ZERO,
        max_timestamp: Timestamp(1),
        term: TERM,
        durable_on: Vec::new().into(),
        duplicate: false,
    })))
}

fn decide(event: Event<Payload>, log: &mut Log) -> Option<(RequestId, OutReply)> {
    let end = Offset(log.end.cast_unsigned());
    match event {
        Event::Describe { request, .. } => {
            log.descriptions += 1;
            let mut description = Box::new(description(end));
            description.commit = if log.is_uncommitted {
                Index(8)
            } else {
                Index(9)
            };
            description.role = if log.follows {
                Role::Follower
            } else {
                Role::Leader
            };

            Some((
                request,
                OutReply::Described {
                    description,
                    log_bytes: 0,
                },
            ))
        }
        Event::ListOffset {
            request,
            query: OffsetQuery::LatestIn(TERM),
            ..
        } => Some((request, OutReply::Shard(Reply::Offset(Ok(end))))),
        Event::ReadSnapshot { request, .. } => Some((request, OutReply::Shard(Reply::NoSnapshot))),
        Event::Fetch(fetch) if fetch.from >= end => {
            log.parked.push(fetch);
            None
        }
        Event::Fetch(FetchRequest { request, from, .. }) => {
            log.reads += usize::from(from == Offset::ZERO);
            let is_at = |batch: &&Bytes| {
                BatchView::open(batch)
                    .expect("a batch")
                    .header()
                    .next_offset()
                    > from
            };
            let batches = log.batches.iter().filter(is_at).cloned().collect();
            let found = FetchedBatches {
                batches,
                aborted: Vec::new(),
                start_offset: Offset::ZERO,
                high_watermark: end,
                last_stable_offset: end,
            };

            Some((request, OutReply::Fetched(found)))
        }
        Event::Produce {
            produce:
                ProduceRequest {
                    request,
                    in_term,
                    durability,
                    ..
                },
            payload,
        } => {
            assert_eq!(
                in_term,
                Some(TERM),
                "a coordinator appends only in its own term"
            );
            assert_eq!(
                durability,
                Durability::Quorum,
                "a coordinator waits for a majority"
            );

            let reply = match log.refusal.clone() {
                Some(refusal) => OutReply::Shard(Reply::Produced(Err(refusal))),
                None if log.is_stuck => {
                    log.waiting
                        .push((request, Bytes::copy_from_slice(payload.bytes())));
                    return None;
                }
                None => produced(log, payload.bytes()),
            };
            Some((request, reply))
        }
        other => panic!("a coordinator asks for {other:?}"),
    }
}

fn description(end: Offset) -> ReplicaDescription {
    ReplicaDescription {
        is_joining: false,
        group: GROUP,
        partition: None,
        role: Role::Leader,
        term: TERM,
        leader: None,
        membership: Membership::default(),
        voters_before: Vec::new(),
        last: EntryId {
            index: Index(9),
            term: TERM,
        },
        commit: Index(9),
        durable: Index(9),
        start_offset: Offset::ZERO,
        high_watermark: end,
        end_offset: end,
        followers: Vec::new(),
        failure: None,
        has_lost_votes: false,
        is_read_only: false,
        compacted_below: Offset::ZERO,
        oldest_transaction: None,
    }
}

struct Coordinator {
    requests: mpsc::Sender<QueuedRequest<Groups>>,
    ended: tokio::task::JoinHandle<()>,
}

impl Coordinator {
    async fn ask(&self, request: GroupRequest) -> Answer {
        let (answer, answered) = oneshot::channel();
        self.requests
            .send(QueuedRequest {
                freshness: request.freshness(),
                request,
                answer,
            })
            .await
            .expect("the coordinator is running");
        answered.await.expect("an answer")
    }

    /// Repeats the request until the coordinator has loaded its log.
    async fn ask_when_ready(&self, request: GroupRequest) -> Answer {
        loop {
            let answer = self.ask(request.clone()).await;
            if answer != Err(GroupError::CoordinatorLoadInProgress) {
                return answer;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Returns the group's committed offset for partition 0 of topic `t`.
    async fn committed(&self, group: &str) -> i64 {
        let fetch = OffsetFetch {
            group: group.to_owned(),
            member_id: None,
            member_epoch: -1,
            partitions: Some(vec![TopicPartition {
                topic: "t".to_owned(),
                partition: 0,
            }]),
            require_stable: false,
        };

        match self.ask_when_ready(GroupRequest::OffsetFetch(fetch)).await {
            Ok(GroupResponse::Offsets(offsets)) => offsets[0].offset,
            other => panic!("{other:?}"),
        }
    }

    async fn end(self) {
        drop(self.requests);
        self.ended.await.expect("it ends");
    }
}

/// Builds an offset commit from a client that is not a group member.
fn commit(group: &str, offset: i64) -> GroupRequest {
    GroupRequest::OffsetCommit(OffsetCommit {
        group: group.to_owned(),
        member_id: String::new(),
        instance_id: None,
        generation: -1,
        retention_ms: None,
        offsets: vec![CommitOffset {
            topic_partition: TopicPartition {
                topic: "t".to_owned(),
                partition: 0,
            },
            offset,
            leader_epoch: -1,
            metadata: String::new(),
        }],
    })
}

/// Encodes an offset record in the legacy format.
fn earlier_offset(group: &str, offset: u8) -> KeyValue {
    let size = u8::try_from(group.len()).expect("short");
    let key = [
        &[1, size, 0][..],
        group.as_bytes(),
        &[1, 0, b't', 0, 0, 0, 0],
    ]
    .concat();
    let value = [&[1, offset][..], &[0; 7], &[255; 4], &[0, 0], &[9], &[0; 7]].concat();
    (key, Some(value))
}

#[tokio::test]
async fn legacy_records_are_read_and_rewritten_once() {
    let shard = FakeShard::start();
    let one = earlier_offset("one", 7);
    let other = earlier_offset("other", 8);
    shard
        .log
        .lock()
        .append(&batch(&[one.clone(), other.clone()]));

    let coordinator = shard.coordinator();
    assert_eq!(coordinator.committed("one").await, 7);
    assert_eq!(coordinator.committed("other").await, 8);

    let records = shard.until(|log| log.records().len() == 6).await;
    coordinator.end().await;

    // The two legacy records are followed by a tombstone and a Kafka-format record for each.
    assert_eq!(
        (&records[2], &records[4]),
        (&(one.0, None), &(other.0, None))
    );
    assert!(
        records[3].0.starts_with(&[0, 1, 0, 3, b'o', b'n', b'e']),
        "{records:?}"
    );

    // The next coordinator has nothing to rewrite.
    let coordinator = shard.coordinator();
    assert_eq!(coordinator.committed("one").await, 7);
    assert_eq!(shard.log.lock().records().len(), 6);

    // A deleted group stays deleted after compaction has removed its tombstones.
    let gone = GroupRequest::DeleteGroup {
        group: "one".to_owned(),
    };
    assert_eq!(coordinator.ask(gone).await, Ok(GroupResponse::Done));

    coordinator.end().await;
    shard.log.lock().compact();
    let coordinator = shard.coordinator();
    assert_eq!(
        (
            coordinator.committed("one").await,
            coordinator.committed("other").await
        ),
        (-1, 8)
    );
    assert!(coordinator.ask(commit("one", 3)).await.is_ok());
    assert_eq!(coordinator.committed("one").await, 3);

    coordinator.end().await;
}

/// After an upgrade on a full disk, committed offsets can still be read. Once writes succeed, the records in the legacy
/// format are rewritten before anything else is appended.
#[tokio::test]
async fn legacy_records_are_served_on_a_full_disk_and_rewritten_first() {
    let shard = FakeShard::start();
    {
        let mut log = shard.log.lock();
        log.append(&batch(&[earlier_offset("one", 7)]));
        log.refusal = Some(ProduceError::DiskFull {
            free_bytes: 1,
            reserve_bytes: 2,
        });
    }

    let coordinator = shard.coordinator();
    assert_eq!(coordinator.committed("one").await, 7);

    for offset in 8..12 {
        let refused = coordinator.ask(commit("one", offset)).await;
        assert_eq!(refused, Err(GroupError::CoordinatorLoadInProgress));
        assert_eq!(coordinator.committed("one").await, 7);
    }
    shard.log.lock().refusal = None;
    assert!(coordinator.ask(commit("one", 20)).await.is_ok());

    coordinator.end().await;
    let records = shard.log.lock().records();
    assert_eq!(records.len(), 4, "{records:?}");
    assert_eq!(
        records[1],
        (earlier_offset("one", 7).0, None),
        "first the tombstone, then 7 and 20 in Kafka's format"
    );
    assert_eq!(
        shard.log.lock().reads,
        1,
        "the coordinator never reloaded its log"
    );
}

/// On a full disk, the coordinator keeps running without reloading its log, and commits get a retriable error.
#[tokio::test]
async fn a_rejected_append_does_not_stop_the_coordinator() {
    let shard = FakeShard::start();
    let coordinator = shard.coordinator();
    assert!(coordinator.ask_when_ready(commit("group", 5)).await.is_ok());

    let full = ProduceError::DiskFull {
        free_bytes: 1,
        reserve_bytes: 2,
    };

    for refusal in [full, ProduceError::Busy] {
        shard.log.lock().refusal = Some(refusal);
        for offset in 6..20 {
            let refused = coordinator.ask(commit("group", offset)).await;
            assert_eq!(refused, Err(GroupError::CoordinatorLoadInProgress));
            assert_eq!(coordinator.committed("group").await, 5);
        }

        // Send many commits at once, so that some queue behind others.
        let mut answers = Vec::new();
        for offset in 0..50 {
            let (answer, answered) = oneshot::channel();
            let asked = QueuedRequest {
                request: commit("group", offset),
                freshness: Freshness::Local,
                answer,
            };
            coordinator
                .requests
                .send(asked)
                .await
                .expect("the coordinator is running");

            answers.push(answered);
        }

        for answered in answers {
            assert_eq!(
                answered.await.expect("an answer"),
                Err(GroupError::CoordinatorLoadInProgress)
            );
        }
    }

    assert!(!coordinator.ended.is_finished());
    shard.log.lock().refusal = None;
    assert!(coordinator.ask(commit("group", 9)).await.is_ok());
    assert_eq!(coordinator.committed("group").await, 9);

    coordinator.end().await;
    let log = shard.log.lock();
    assert_eq!(
        (log.records().len(), log.reads),
        (2, 0),
        "two commits, and the log was never reloaded"
    );
}

/// While the other replicas' disks are full, consumer groups keep their members and offset commits get a retriable
/// error. Once the stuck append completes, the coordinator learns its outcome from the log.
#[tokio::test]
async fn a_stuck_append_fails_commits_but_keeps_the_coordinator_running() {
    let mut shard = FakeShard::start();
    shard.commit_timeout = Duration::from_millis(50);
    let coordinator = shard.coordinator();
    assert_eq!(coordinator.committed("group").await, -1);

    shard.log.lock().is_stuck = true;
    for offset in 6..20 {
        let refused = coordinator.ask(commit("group", offset)).await;
        assert_eq!(
            refused,
            Err(GroupError::CoordinatorLoadInProgress),
            "{offset}"
        );
        assert_eq!(coordinator.committed("group").await, -1);
    }

    assert!(!coordinator.ended.is_finished());
    shard.log.lock().is_stuck = false;
    shard.until(|log| log.reads > 0).await;
    assert_eq!(
        coordinator.committed("group").await,
        6,
        "the first commit was appended late"
    );
}

/// The coordinator must read its log to learn whether the append happened.
#[tokio::test]
async fn an_append_with_an_unknown_outcome_makes_the_coordinator_read_the_log() {
    let shard = FakeShard::start();
    let coordinator = shard.coordinator();
    coordinator.committed("group").await;
    shard.log.lock().refusal = Some(ProduceError::TimedOut);
    assert_eq!(
        coordinator.ask(commit("group", 5)).await,
        Err(GroupError::NotCoordinator)
    );
    assert_eq!(
        coordinator.committed("group").await,
        -1,
        "it leads again, without the write that did not commit"
    );
}

#[tokio::test]
async fn the_log_is_loaded_only_when_fully_committed() {
    let shard = FakeShard::start();
    shard.log.lock().is_uncommitted = true;
    shard.log.lock().append(&batch(&[earlier_offset("one", 7)]));

    let coordinator = shard.coordinator();
    shard.until(|log| log.descriptions >= 3).await;
    {
        let mut log = shard.log.lock();
        assert_eq!(log.reads, 0, "uncommitted entries may still be replaced");
        log.is_uncommitted = false;
    }

    shard.until(|log| log.reads > 0).await;
    coordinator.end().await;
}

#[tokio::test]
async fn requests_get_a_retriable_error_while_the_disk_hangs() {
    let shard = FakeShard::start();
    shard.log.lock().is_hung = true;
    let coordinator = shard.coordinator();
    assert_eq!(
        coordinator.ask(commit("group", 5)).await,
        Err(GroupError::CoordinatorLoadInProgress)
    );
    shard.log.lock().is_hung = false;
    assert_eq!(coordinator.committed("group").await, -1);
    coordinator.end().await;
}

/// Returns a view whose only topic is `__consumer_offsets`, with one partition.
fn view() -> Arc<NodeView> {
    let partition = PartitionRecord {
        group: GROUP,
        replicas: vec![NodeId(1)],
        changes: None,
    };
    let id = TopicId(1);
    let topic = TopicImage::new(id, GROUPS.name.to_owned(), vec![partition], BTreeMap::new());
    let image = MetadataImage {
        topics: [Arc::new(topic)].into_iter().collect(),
        ..MetadataImage::default()
    };

    let view = Arc::new(NodeView::default());
    view.set_image(Arc::new(image));
    view
}

#[tokio::test]
async fn a_follower_that_is_elected_serves_without_reloading() {
    let shard = FakeShard::start();
    let earlier = shard.coordinator();
    assert!(earlier.ask_when_ready(commit("group", 5)).await.is_ok());

    earlier.end().await;
    shard.log.lock().follows = true;
    let view = view();
    let stop = CancellationToken::new();

    let set_role = |role| {
        view.set_leader(
            GROUP,
            GroupLeader {
                term: TERM,
                leader: Some(NodeId(1)),
                role,
            },
        );
        view.changed();
    };

    set_role(Role::Follower);
    let links = EngineHandles {
        shards: shard.shards.clone(),
        view: Arc::clone(&view),
        clock: Clock::start(),
        own: NodeId(1),
    };

    let mut registry = MachineRegistry::new(links, stop.clone());
    let coordinators = GroupCoordinators::new(GroupsConfig::default(), &mut registry);
    coordinators.machines.reconcile();
    shard
        .until(|log| log.reads == 1 && !log.parked.is_empty())
        .await;
    assert_eq!(
        coordinators.ask(commit("group", 6)).await,
        Err(GroupError::NotCoordinator)
    );

    shard.log.lock().follows = false;
    set_role(Role::Leader);
    while coordinators.ask(commit("group", 6)).await == Err(GroupError::CoordinatorLoadInProgress) {
    }

    assert_eq!(
        (
            shard.until(|log| log.end == 2).await.len(),
            shard.log.lock().reads
        ),
        (2, 1)
    );

    stop.cancel();
}
