//! Tests a share group's queue together with its coordinator, over a log in memory.

mod links;
mod setbacks;

use bytes::Bytes;
use raftline_coordinators::shares::queue::{
    Acknowledgement, AcquireLimits, Batch, DeadLetter, Holder, ReadResult, ReadTarget, RecordInfo,
    Task, Verdict,
};
use raftline_coordinators::shares::{Queue, ShareAnswer, ShareCoordinator};
use raftline_machines::machine::{Abort, Expiry, Machine, Output, State, TopicSummary};
use raftline_proto::batch::{BatchView, Builder, Codec};
use raftline_proto::ids::{Term, TopicId};
use raftline_proto::shares::reply::Response;
use raftline_proto::shares::request::Operation;
use raftline_proto::shares::reset::Start;
use raftline_proto::shares::{
    Cause, Code, Empty, Heartbeat, Membership, Open, Partition, Request, Reset, Spread,
    Subscription, Write,
};
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_shard::controller::group_configs::ShareSettings;
use raftline_shard::types::RequestId;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

const PARTITION: Partition = Partition::new(TopicId(7), 0);
const DEAD_LETTERS: (&str, &str) = ("errors.deadletterqueue.topic.name", "dlq.jobs");

/// A coordinator whose appends commit at once, and the compacted log that they form.
struct Coordinator {
    machine: ShareCoordinator,
    log: BTreeMap<Vec<u8>, Vec<u8>>,
    millis: u64,
    /// Whether the log rejects appends.
    is_full: bool,
}

impl Coordinator {
    fn start(log: BTreeMap<Vec<u8>, Vec<u8>>, millis: u64) -> Self {
        let mut started = Self {
            machine: ShareCoordinator::default(),
            log,
            millis,
            is_full: false,
        };

        for (key, value) in &started.log {
            let mut batch = Builder::new(Codec::None);
            batch
                .push(Timestamp(0), Some(key), Some(value), &[])
                .unwrap();
            let view = BatchView::open(&batch.build()).unwrap();
            started
                .machine
                .load(&view.records().next().unwrap().unwrap())
                .unwrap();
        }

        started.set_topic(Some((7, 1)));
        started.with(|machine, now, outputs| machine.lead(now, Term(1), outputs));
        started
    }

    fn now(&self) -> Now {
        Now {
            monotonic: Monotonic(self.millis * 1000),
            wall: Timestamp(self.millis.cast_signed()),
        }
    }

    fn with(
        &mut self,
        call: impl FnOnce(
            &mut ShareCoordinator,
            Now,
            &mut raftline_machines::machine::Outputs<ShareCoordinator>,
        ),
    ) -> Option<ShareAnswer> {
        let now = self.now();
        let mut outputs = Vec::new();
        let mut answer = None;
        call(&mut self.machine, now, &mut outputs);

        while !outputs.is_empty() {
            match outputs.remove(0) {
                Output::Append { .. } if self.is_full => {
                    outputs.clear();
                    self.machine.roll_back(now, Abort::DiskFull, &mut outputs);
                }
                Output::Append { records } => {
                    for record in records {
                        let encoded = self.machine.encode(&record);
                        match encoded.value {
                            Some(value) => self.log.insert(encoded.key, value),
                            None => self.log.remove(&encoded.key),
                        };
                        self.machine.apply(now, &record, &mut outputs);
                    }
                }
                Output::Respond { answer: given, .. }
                | Output::RespondIfLeader { answer: given, .. } => answer = Some(given),
                other => panic!("{other:?}"),
            }
        }

        answer
    }

    fn ask(&mut self, operation: Operation) -> Result<Response, Code> {
        let request = Request {
            group: "workers".into(),
            may_create: true,
            operation: Some(operation),
        };
        let answer =
            self.with(|machine, now, outputs| machine.handle(now, RequestId(1), request, outputs));
        answer.unwrap().map_err(|failure| failure.code())
    }

    fn heartbeat(&mut self, member_epoch: i32) -> Result<Membership, Code> {
        let subscription = (member_epoch == 0).then(|| Subscription {
            topics: vec!["jobs".into()],
        });
        let heartbeat = Heartbeat {
            member_id: "m".into(),
            member_epoch,
            subscription,
            session_timeout_ms: 1000,
            ..<_>::default()
        };

        let Response::Membership(membership) = self.ask(Operation::Heartbeat(heartbeat))? else {
            panic!()
        };
        Ok(membership)
    }

    /// Sends two rounds of heartbeats from Kafka's clients, and returns each member's partitions.
    fn spread(&mut self, members: &[&str]) -> Vec<Vec<i32>> {
        let mut shares = Vec::new();
        for member in members.repeat(2) {
            let heartbeat = Heartbeat {
                member_id: member.into(),
                subscription: Some(Subscription {
                    topics: vec!["jobs".into()],
                }),
                session_timeout_ms: 45_000,
                spread: Some(Spread {
                    silence_ms: 7000,
                    stall_ms: 30_000,
                }),
                ..<_>::default()
            };
            let Ok(Response::Membership(joined)) = self.ask(Operation::Heartbeat(heartbeat)) else {
                panic!("{member} cannot join")
            };
            shares.push(joined.assignment.unwrap().topics[0].indexes());
        }

        shares.split_off(members.len())
    }

    /// Sets the id and the partition count of the topic `jobs`.
    fn set_topic(&mut self, topic: Option<(u128, i32)>) {
        let summary = |(id, partitions)| TopicSummary { partitions, id };
        let changed = [
            ("jobs".into(), topic.map(summary)),
            ("other".into(), Some(summary((1, 1)))),
        ];
        self.with(|machine, now, outputs| machine.topics_changed(now, changed.into(), outputs));
    }
}

/// One partition with its queue.
struct World {
    coordinator: Coordinator,
    queue: Queue,
    settings: Arc<ShareSettings>,
    /// The due time of each record, by offset. Batches hold ten offsets each.
    log: BTreeMap<u64, Option<i64>>,
    log_start: u64,
    log_end: u64,
    owners: u64,
    dead_letters: Vec<DeadLetter>,
    accepts_dead_letters: bool,
    largest_write: usize,
}

impl World {
    fn new(records: u64, configs: &[(&str, &str)]) -> Self {
        let settings = Arc::new(ShareSettings::of(
            &configs
                .iter()
                .map(|(name, value)| ((*name).into(), (*value).into()))
                .collect(),
        ));

        let mut coordinator = Coordinator::start(BTreeMap::new(), 1000);
        coordinator.heartbeat(0).unwrap();
        let queue = open(&mut coordinator, 1, &settings);
        let log = (0..records).map(|offset| (offset, None)).collect();
        let (dead_letters, log_start, largest_write) = Default::default();

        Self {
            coordinator,
            queue,
            settings,
            log,
            log_start,
            log_end: records,
            owners: 1,
            dead_letters,
            accepts_dead_letters: true,
            largest_write,
        }
    }

    /// Replaces the coordinator and the partition's leader, and returns the old queue.
    fn fail_over(&mut self) -> Queue {
        self.coordinator =
            Coordinator::start(self.coordinator.log.clone(), self.coordinator.millis);
        self.owners += 1;
        std::mem::replace(
            &mut self.queue,
            open(&mut self.coordinator, self.owners, &self.settings),
        )
    }

    /// Performs the queue's tasks until only a read at the end of the log, or a failing dead letter, remains.
    fn settle(&mut self) {
        let now = self.coordinator.now();
        let mut parked = None;
        let mut is_stuck = false;
        while let Some(task) = self.queue.next_task(now, 1 << 20) {
            match task {
                Task::Write(write) => {
                    self.largest_write = self
                        .largest_write
                        .max(write.pages.iter().map(|page| page.content.len()).sum());
                    self.coordinator.ask(Operation::Write(write)).unwrap();
                    self.queue.write_committed();
                }
                Task::Read(read) if read.from == self.log_end => parked = Some(read),
                Task::Read(read) => self
                    .queue
                    .read_finished(&read, self.read(read.from, &read.target)),
                Task::DeadLetters(_) if !self.accepts_dead_letters => is_stuck = true,
                Task::DeadLetters(letters) => {
                    self.dead_letters.extend(&letters);
                    self.queue.dead_letters_written(&letters);
                }
            }
        }

        for read in parked.iter() {
            self.queue
                .read_finished(read, ReadResult::Batches(Vec::new()))
        }

        if is_stuck {
            self.queue.dead_letters_written(&[]);
        }
    }

    fn read(&self, from: u64, target: &ReadTarget) -> ReadResult {
        if !(self.log_start..=self.log_end).contains(&from) {
            return ReadResult::OutOfRange {
                start: self.log_start,
                end: self.log_end,
            };
        }

        let is_wanted = |offset: &u64| !matches!(target, ReadTarget::Records(wanted) if wanted.binary_search(offset).is_err());
        let batches = (from / 10 * 10..self.log_end)
            .step_by(10)
            .take(100)
            .map(|base| {
                let records = self
                    .log
                    .range(from.max(base)..base + 10)
                    .filter(|(offset, _)| is_wanted(offset));
                let info = |(offset, due): (&u64, &Option<i64>)| RecordInfo {
                    offset: *offset,
                    timestamp: Timestamp(1000),
                    due: due.map(Timestamp),
                };

                Batch {
                    from: base,
                    up_to: self.log_end.min(base + 10),
                    bytes: Bytes::from(vec![0]),
                    records: records.map(info).collect(),
                }
            });

        ReadResult::Batches(batches.collect())
    }

    /// Returns the offset and delivery count of each acquired record.
    fn fetch(&mut self, holder: u64, records_max: usize) -> Vec<(u64, u16)> {
        let now = self.coordinator.now();
        self.queue.want(now, now.monotonic);
        self.settle();

        let limits = AcquireLimits {
            records_max,
            bytes_max: usize::MAX,
            is_strict: true,
        };
        let ranges = self.queue.acquire(now, Holder(holder), limits).ranges;

        self.settle();
        ranges
            .into_iter()
            .flat_map(|range| range.offsets.map(move |offset| (offset, range.deliveries)))
            .collect()
    }

    fn acknowledge(
        &mut self,
        holder: u64,
        all: &[(RangeInclusive<u64>, Verdict)],
    ) -> Result<(), Code> {
        let all: Vec<_> = all
            .iter()
            .cloned()
            .map(|(offsets, verdict)| Acknowledgement { offsets, verdict })
            .collect();
        let result = self
            .queue
            .acknowledge(self.coordinator.now(), Holder(holder), &all);
        self.settle();
        result.map_err(|failure| failure.code())
    }

    fn wait(&mut self, millis: u64) {
        self.coordinator.millis += millis;
        self.queue.tick(self.coordinator.now());
        self.settle();
    }
}

fn open(coordinator: &mut Coordinator, owner: u64, settings: &Arc<ShareSettings>) -> Queue {
    let opened = coordinator.ask(Operation::Open(Open {
        setback_stamp: None,
        partition: Some(PARTITION),
        owner,
        start: Some(0),
    }));
    let Ok(Response::Progress(progress)) = opened else {
        panic!("{opened:?}")
    };

    let mut queue = Queue::open(
        coordinator.now(),
        PARTITION,
        &progress,
        Arc::clone(settings),
        Arc::default(),
    )
    .unwrap();
    queue.tick(coordinator.now());
    queue
}

fn next_write(queue: &mut Queue, now: Now) -> Write {
    let write = |task| {
        if let Task::Write(write) = task {
            Some(write)
        } else {
            None
        }
    };
    std::iter::from_fn(|| queue.next_task(now, 1 << 20))
        .find_map(write)
        .unwrap()
}

#[test]
fn half_of_a_batch_stays_accepted_after_a_leader_change() {
    let mut world = World::new(10, &[]);
    assert_eq!(world.fetch(1, 100).len(), 10);
    world
        .acknowledge(1, &[(0..=2, Verdict::Accept), (4..=7, Verdict::Accept)])
        .unwrap();
    world.fail_over();
    assert_eq!(
        world.acknowledge(1, &[(3..=3, Verdict::Accept)]),
        Err(Code::InvalidRecordState)
    );
    assert_eq!(world.fetch(2, 100), [(3, 2), (8, 2), (9, 2)]);
}

#[test]
fn only_the_holder_can_acknowledge_and_a_request_applies_whole() {
    let mut world = World::new(4, &[]);
    assert_eq!(
        (world.fetch(1, 2), world.fetch(2, 2)),
        (vec![(0, 1), (1, 1)], vec![(2, 1), (3, 1)])
    );
    assert_eq!(
        world.acknowledge(1, &[(0..=0, Verdict::Accept), (2..=2, Verdict::Accept)]),
        Err(Code::InvalidRecordState)
    );
    assert_eq!(
        world.acknowledge(2, &[(2..=u64::MAX, Verdict::Accept)]),
        Err(Code::InvalidRecordState)
    );
    assert_eq!(
        world.acknowledge(1, &[(1..=1, Verdict::Accept), (0..=0, Verdict::Accept)]),
        Err(Code::InvalidRequest)
    );

    world.wait(20_000);
    world.acknowledge(1, &[(1..=1, Verdict::Renew)]).unwrap();
    world.wait(10_000);
    assert_eq!(
        world.acknowledge(1, &[(0..=0, Verdict::Accept)]),
        Err(Code::InvalidRecordState),
        "the lock has expired"
    );

    world.acknowledge(1, &[(1..=1, Verdict::Accept)]).unwrap();
    assert_eq!(world.fetch(3, 10), [(0, 2), (2, 2), (3, 2)]);
    world.queue.release_all(world.coordinator.now(), Holder(3));
    assert_eq!(world.fetch(4, 10), [(0, 3), (2, 3), (3, 3)]);
}

#[test]
fn the_fetch_after_a_slow_job_does_not_wait_for_an_outdated_read() {
    let mut world = World::new(6, &[]);
    assert_eq!(world.fetch(1, 1), [(0, 1)]);
    let Some(Task::Read(parked)) = world.queue.next_task(world.coordinator.now(), 1 << 20) else {
        panic!("a read waits at the end of the log")
    };

    world.wait(3000);
    assert_eq!(world.fetch(1, 1), [(1, 1)]);

    world
        .queue
        .read_finished(&parked, world.read(0, &parked.target));
    assert_eq!(world.fetch(1, 10), [(2, 1), (3, 1), (4, 1), (5, 1)]);
}

/// The ways in which a bad record ends the deliveries of all records that its worker holds.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Mishap {
    Crash,
    Hang,
    Release,
    LeaderChangeThenCrash,
}

/// Runs 100 jobs, of which those in `bad` fail, with a worker that prefetches. Returns the dead letters.
fn run_jobs(bad: &[u64], limit: u16, mishap: Mishap) -> Vec<DeadLetter> {
    let mut world = World::new(
        100,
        &[
            DEAD_LETTERS,
            ("share.delivery.count.limit", &limit.to_string()),
        ],
    );
    for holder in 0..500 {
        let held: Vec<_> = (0..4).flat_map(|_| world.fetch(holder, 30)).collect();
        let verdicts = |verdict| {
            held.iter()
                .map(|(offset, _)| (*offset..=*offset, verdict))
                .collect::<Vec<_>>()
        };

        match mishap {
            _ if held.is_empty() => break,
            _ if held.iter().all(|(offset, _)| !bad.contains(offset)) => world
                .acknowledge(holder, &verdicts(Verdict::Accept))
                .unwrap(),
            Mishap::Release => world
                .acknowledge(holder, &verdicts(Verdict::Release(None)))
                .unwrap(),
            Mishap::Hang => world.wait(30_000),
            Mishap::LeaderChangeThenCrash if holder < 6 => drop(world.fail_over()),
            Mishap::Crash | Mishap::LeaderChangeThenCrash => world
                .queue
                .release_all(world.coordinator.now(), Holder(holder)),
        }
    }

    assert_eq!(world.queue.head().start, 100, "{mishap:?}, limit {limit}");
    world.dead_letters
}

#[test]
fn only_bad_records_use_up_their_attempts() {
    let bad = [10, 11, 99];
    for mishap in [
        Mishap::Crash,
        Mishap::Hang,
        Mishap::Release,
        Mishap::LeaderChangeThenCrash,
    ] {
        // With a limit of 1, a release is final.
        for limit in [1, 2, 3, 5, 20]
            .into_iter()
            .skip(usize::from(mishap == Mishap::Release))
        {
            let letters = run_jobs(&bad, limit, mishap);
            let mut offsets: Vec<_> = letters.iter().map(|letter| letter.offset).collect();
            offsets.sort_unstable();
            assert_eq!(offsets, bad, "{mishap:?}, limit {limit}");

            if mishap != Mishap::LeaderChangeThenCrash {
                assert!(
                    letters
                        .iter()
                        .all(|letter| letter.deliveries == limit.max(2)),
                    "{mishap:?}, limit {limit}: {letters:?}"
                );
            }
        }
    }
}

#[test]
fn killing_a_worker_that_hangs_spares_the_record_that_it_prefetched() {
    let mut world = World::new(2, &[("share.delivery.count.limit", "1")]);
    assert_eq!(world.fetch(1, 1), [(0, 1)]);
    world.wait(30_000);
    assert_eq!(world.fetch(1, 1), [(1, 1)]);

    world.queue.release_all(world.coordinator.now(), Holder(1));
    assert_eq!(world.fetch(2, 2), [(1, 2)]);
}

#[test]
fn a_job_that_hangs_beside_others_does_not_slow_its_worker() {
    let mut world = World::new(100, &[DEAD_LETTERS]);
    for delivery in 1..=5 {
        let held = world.fetch(1, 20);
        assert_eq!((held[0], held.len()), ((0, delivery), 20));
        world
            .acknowledge(1, &[(held[1].0..=held[19].0, Verdict::Accept)])
            .unwrap();
        world.wait(30_000);
    }

    assert_eq!(world.dead_letters.len(), 1);
}

#[test]
fn a_deposed_leader_cannot_commit() {
    let mut world = World::new(2, &[]);
    world.fetch(1, 2);
    let mut deposed = world.fail_over();
    let now = world.coordinator.now();
    deposed
        .acknowledge(
            now,
            Holder(1),
            &[Acknowledgement {
                offsets: 0..=1,
                verdict: Verdict::Accept,
            }],
        )
        .unwrap();
    assert!(deposed.pending_write() > deposed.committed());
    assert_eq!(
        world
            .coordinator
            .ask(Operation::Write(next_write(&mut deposed, now))),
        Err(Code::FencedStateEpoch)
    );
    assert_eq!(world.fetch(2, 2), [(0, 2), (1, 2)]);
}

#[test]
fn a_failed_write_can_be_repeated_and_a_late_copy_changes_nothing() {
    let mut world = World::new(2, &[]);
    world.fetch(1, 2);
    let now = world.coordinator.now();
    world
        .queue
        .acknowledge(
            now,
            Holder(1),
            &[Acknowledgement {
                offsets: 0..=0,
                verdict: Verdict::Accept,
            }],
        )
        .unwrap();

    let write = Operation::Write(next_write(&mut world.queue, now));
    let start = |world: &World| {
        world
            .coordinator
            .machine
            .head("workers", PARTITION.topic(), 0)
            .unwrap()
            .start
    };

    world.coordinator.is_full = true;
    assert_eq!(
        (world.coordinator.ask(write.clone()), start(&world)),
        (Err(Code::CoordinatorNotAvailable), 0)
    );

    world.coordinator.is_full = false;
    world.coordinator.ask(write.clone()).unwrap();
    world.queue.write_committed();
    world.acknowledge(1, &[(1..=1, Verdict::Accept)]).unwrap();
    world.coordinator.ask(write).unwrap();
    assert_eq!(start(&world), 2);
}

#[test]
fn one_slow_record_does_not_stall_the_queue() {
    let mut world = World::new(5000, &[("share.partition.max.record.locks", "100")]);
    assert_eq!(world.fetch(1, 1), [(0, 1)]);

    for first in (1..5000).step_by(99) {
        let last = 4999.min(first + 98);
        assert_eq!(
            world.fetch(2, 500).last(),
            Some(&(last, 1)),
            "the limit counts the slow record"
        );
        world
            .acknowledge(2, &[(first..=last, Verdict::Accept)])
            .unwrap();
    }

    assert_eq!(
        (world.queue.head().start, world.queue.head().end),
        (0, 5000)
    );
}

#[test]
fn back_off_grows_survives_a_leader_change_and_ends_in_a_dead_letter() {
    let backoff = [
        ("raftline.retry.backoff.ms", "100"),
        ("raftline.retry.backoff.max.ms", "300"),
        DEAD_LETTERS,
    ];
    let mut world = World::new(1, &backoff);
    assert_eq!(world.fetch(1, 1), [(0, 1)]);

    for (delay, expected, delivery) in [
        (None, 100, 2),
        (None, 200, 3),
        (Some(50), 50, 4),
        (None, 300, 5),
    ] {
        world
            .acknowledge(
                1,
                &[(0..=0, Verdict::Release(delay.map(Duration::from_millis)))],
            )
            .unwrap();
        world.fail_over();
        world.wait(expected);
        assert_eq!(world.fetch(1, 1), [], "the clock may have been truncated");

        world.wait(1);
        assert_eq!(world.fetch(1, 1), [(0, delivery)]);
    }

    world
        .acknowledge(1, &[(0..=0, Verdict::Release(None))])
        .unwrap();
    assert_eq!(
        world.dead_letters,
        [DeadLetter {
            offset: 0,
            deliveries: 5,
            cause: Cause::DeliveryLimit
        }]
    );
}

#[test]
fn due_times_and_the_age_limit_survive_a_leader_change() {
    let mut world = World::new(3, &[("raftline.record.age.max.ms", "5000"), DEAD_LETTERS]);
    world.log.extend([(0, Some(3000)), (2, Some(9000))]);
    assert_eq!(world.fetch(1, 10), [(1, 1)]);

    world.fail_over();
    world.coordinator.millis = 2999;
    world.wait(0);
    assert_eq!(world.fetch(1, 10), [(1, 2)]);

    world.wait(1);
    assert_eq!(world.fetch(1, 10), [(0, 1)]);
    world.wait(6000);
    assert_eq!(world.fetch(1, 10), []);
    assert_eq!(
        world.dead_letters,
        [DeadLetter {
            offset: 2,
            deliveries: 0,
            cause: Cause::AgeLimit
        }]
    );
}

#[test]
fn scheduled_records_have_their_own_limit_and_become_due_within_the_limit_of_locks() {
    let mut world = World::new(6, &[("share.partition.max.record.locks", "2")]);
    world.log.extend((0..5).map(|offset| (offset, Some(3000))));
    world.queue.limit_scheduled(2);
    assert_eq!(world.fetch(1, 10), []);
    assert!(world.queue.is_blocked());

    world.fail_over();
    assert_eq!(world.fetch(1, 10), [(5, 1)]);
    assert!(!world.queue.is_blocked());

    world.wait(3000);
    assert_eq!(world.fetch(1, 10), [(0, 1)]);
    assert!(!world.queue.is_ready());

    world.acknowledge(1, &[(0..=0, Verdict::Accept)]).unwrap();
    assert_eq!(world.fetch(1, 10), [(1, 1)]);
}

#[test]
fn a_dead_letter_waits_for_its_commit_and_for_its_topic() {
    let mut world = World::new(1, &[DEAD_LETTERS]);
    world.fetch(1, 1);
    let now = world.coordinator.now();
    world
        .queue
        .acknowledge(
            now,
            Holder(1),
            &[Acknowledgement {
                offsets: 0..=0,
                verdict: Verdict::Reject,
            }],
        )
        .unwrap();

    let Some(Task::Write(write)) = world.queue.next_task(now, 0) else {
        panic!("the write comes first")
    };

    assert_eq!(world.queue.next_task(now, 0), None);
    world.coordinator.ask(Operation::Write(write)).unwrap();

    world.accepts_dead_letters = false;
    world.fail_over();
    assert_eq!(
        (world.fetch(1, 1), world.queue.head().archiving),
        (Vec::new(), 1)
    );

    world.accepts_dead_letters = true;
    world.settle();
    assert_eq!(
        world.dead_letters,
        [DeadLetter {
            offset: 0,
            deliveries: 1,
            cause: Cause::Rejected
        }]
    );
    assert_eq!(world.queue.head().start, 1);
}

#[test]
fn retention_and_compaction_finish_the_records_that_they_remove() {
    let mut world = World::new(40, &[]);
    world.fetch(1, 30);
    world
        .acknowledge(
            1,
            &[(1..=29, Verdict::Release(Some(Duration::from_secs(1))))],
        )
        .unwrap();

    world.log_start = 20;
    world.log.retain(|offset, _| [25, 39].contains(offset));
    world.wait(5000);
    assert_eq!(world.fetch(2, 100), [(25, 2), (39, 1)]);

    world.acknowledge(1, &[(0..=0, Verdict::Accept)]).unwrap();
    assert_eq!(
        (world.queue.head().start, world.queue.head().unfinished),
        (25, 2)
    );
}

#[test]
fn a_late_report_of_retention_does_not_rewind_the_queue() {
    let mut world = World::new(20, &[]);
    world.fetch(1, 20);
    let now = world.coordinator.now();
    let verdicts = [(0..=0, Verdict::Release(None)), (1..=19, Verdict::Accept)];
    world
        .queue
        .acknowledge(
            now,
            Holder(1),
            &verdicts.map(|(offsets, verdict)| Acknowledgement { offsets, verdict }),
        )
        .unwrap();

    let write = next_write(&mut world.queue, now);
    world.coordinator.ask(Operation::Write(write)).unwrap();
    world.queue.write_committed();

    let Some(Task::Read(read)) = world.queue.next_task(now, 1 << 20) else {
        panic!("offset 0 is read again")
    };

    world
        .queue
        .read_finished(&read, ReadResult::OutOfRange { start: 5, end: 10 });
    assert_eq!(world.fetch(2, 20), []);
}

#[test]
fn writes_stay_small_and_pages_few_among_many_delayed_records() {
    let mut world = World::new(20_000, &[("share.partition.max.record.locks", "20000")]);
    // Multiplying by a prime shuffles the due times.
    let due = |offset: u64| 2000 + offset * 7919 % 20_000;
    for (offset, time) in world.log.iter_mut() {
        *time = Some(due(*offset).cast_signed());
    }

    assert_eq!(world.fetch(1, 1), []);
    while world.queue.head().end < 20_000 {
        world.fetch(1, 1);
    }
    world.coordinator.millis = 1999;
    world.largest_write = 0;
    world.wait(1);
    assert_eq!(world.fetch(1, 10), [(0, 1)]);
    assert!(world.largest_write < 4000, "{}", world.largest_write);

    world.acknowledge(1, &[(0..=0, Verdict::Accept)]).unwrap();
    for round in 1..=20 {
        world.wait(990);
        world.fail_over();
        let expected: Vec<_> = (0..20_000)
            .filter(|offset| {
                (1..=990).contains(&(due(*offset) + 990).saturating_sub(world.coordinator.millis))
            })
            .collect();
        assert_eq!(
            world.fetch(1, 20_000),
            expected
                .iter()
                .map(|offset| (*offset, 1))
                .collect::<Vec<_>>(),
            "round {round}"
        );

        world
            .acknowledge(
                1,
                &expected
                    .iter()
                    .map(|offset| (*offset..=*offset, Verdict::Accept))
                    .collect::<Vec<_>>(),
            )
            .unwrap();
    }

    assert_eq!(world.queue.head().unfinished, 199);
    assert!(
        world.coordinator.log.len() < 12,
        "{} keys",
        world.coordinator.log.len()
    );
}

#[test]
fn a_reset_needs_an_empty_group_and_fences_the_queue() {
    let mut world = World::new(10, &[]);
    world.fetch(1, 3);
    let reset = Operation::Reset(Reset {
        starts: vec![Start {
            partition: Some(PARTITION),
            offset: 8,
        }],
    });
    assert_eq!(
        world.coordinator.ask(reset.clone()),
        Err(Code::NonEmptyGroup)
    );

    world.coordinator.millis += 1000;
    world
        .coordinator
        .with(|machine, now, outputs| machine.tick(now, Expiry::Allowed, outputs));
    assert_eq!(
        world.coordinator.heartbeat(1),
        Err(Code::UnknownMemberId),
        "the session has expired"
    );

    world.coordinator.ask(reset).unwrap();
    world.queue.check_owner();
    let write = next_write(&mut world.queue, world.coordinator.now());
    assert_eq!(
        world.coordinator.ask(Operation::Write(write)),
        Err(Code::FencedStateEpoch)
    );

    world.fail_over();
    assert_eq!(world.fetch(1, 10), [(8, 1), (9, 1)]);
    world.coordinator.ask(Operation::Delete(Empty {})).unwrap();
    assert_eq!(world.coordinator.log, BTreeMap::new());
}

#[test]
fn partitions_are_spread_over_kafkas_clients() {
    let mut coordinator = Coordinator::start(BTreeMap::new(), 0);
    coordinator.set_topic(Some((7, 3)));
    assert_eq!(coordinator.spread(&["a"]), [[0, 1, 2]]);
    assert_eq!(coordinator.spread(&["a", "b"]), [vec![0, 2], vec![1]]);
    assert_eq!(
        coordinator.spread(&["a", "b", "c", "d"]),
        [[0], [1], [2], [0]]
    );

    let native = coordinator.heartbeat(0).unwrap().assignment.unwrap();
    assert_eq!(native.topics[0].indexes(), [0, 1, 2]);

    let mut successor = Coordinator::start(coordinator.log, 0);
    successor.set_topic(Some((7, 3)));
    assert_eq!(successor.spread(&["c"]), [[2]]);
}

#[test]
fn others_read_the_partitions_of_a_member_that_crashes_or_hangs() {
    let mut coordinator = Coordinator::start(BTreeMap::new(), 0);
    coordinator.set_topic(Some((7, 2)));
    assert_eq!(coordinator.spread(&["a", "b"]), [[0], [1]]);

    coordinator.millis += 8000;
    assert_eq!(coordinator.spread(&["a"]), [[0, 1]]);
    assert_eq!(coordinator.spread(&["a", "b"]), [[0], [1]]);

    // Only partition 0 has a write in this time.
    coordinator.millis += 31_000;
    open(
        &mut coordinator,
        1,
        &Arc::new(ShareSettings::of(&BTreeMap::new())),
    );
    assert_eq!(coordinator.spread(&["a", "b"]), [vec![0, 1], vec![1]]);
}

#[test]
fn new_partitions_and_recreated_topics_start_at_their_first_record() {
    let mut coordinator = Coordinator::start(BTreeMap::new(), 0);
    let joined = coordinator.heartbeat(0).unwrap();
    assert_eq!(
        (joined.unprepared, joined.member_epoch),
        (vec![PARTITION], 1)
    );
    assert_eq!(coordinator.heartbeat(1).unwrap().assignment, None);
    assert_eq!(coordinator.heartbeat(2), Err(Code::FencedMemberEpoch));

    let start = |coordinator: &Coordinator, id, index| {
        coordinator
            .machine
            .head("workers", TopicId(id), index)
            .map(|head| head.start)
    };

    coordinator.set_topic(Some((7, 2)));
    assert_eq!(
        coordinator.heartbeat(1).unwrap().assignment.unwrap().topics[0].partitions,
        2
    );
    assert_eq!(
        [start(&coordinator, 7, 0), start(&coordinator, 7, 1)],
        [None, Some(0)]
    );

    coordinator.set_topic(None);
    assert!(coordinator.heartbeat(1).unwrap().awaits_topic);
    coordinator.set_topic(Some((8, 1)));
    assert_eq!(
        coordinator.heartbeat(1).unwrap().assignment.unwrap().topics[0].id(),
        TopicId(8)
    );
    assert_eq!(
        [start(&coordinator, 7, 1), start(&coordinator, 8, 0)],
        [None, Some(0)]
    );
}

/// These bytes are on users' disks, so later versions must still read them.
#[test]
fn the_stored_format_is_stable() {
    let mut world = World::new(3, &[DEAD_LETTERS]);
    world.accepts_dead_letters = false;
    world.fetch(1, 3);
    world
        .acknowledge(
            1,
            &[
                (1..=1, Verdict::Release(Some(Duration::from_secs(1)))),
                (2..=2, Verdict::Reject),
            ],
        )
        .unwrap();

    let hex = |bytes: &[u8]| {
        bytes
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<String>()
    };
    let stored: Vec<_> = world
        .coordinator
        .log
        .iter()
        .map(|(key, value)| format!("{} {}", hex(key), hex(value)))
        .collect();

    assert_eq!(
        stored,
        [
            "27100007776f726b657273 0801",
            "27110007776f726b65727300016d 0a046a6f627328e807",
            "27120007776f726b65727300000000000000000000000000000007 0801",
            "27130007776f726b6572730000000000000000000000000000000700000000 090100000000000000100220032803300138014001",
            "27140007776f726b657273000000000000000000000000000000070000000000000000 0a04100118010a071001180120d10f0a06100118012800"
        ]
    );
}
