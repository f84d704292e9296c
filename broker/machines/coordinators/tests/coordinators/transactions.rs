//! Tests of the transaction coordinator, with a log and partitions that the tests control.

mod commit_pause;
mod setbacks;

use raftline_coordinators::transactions::Transactions;
use raftline_coordinators::transactions::limits::{HOLD_MAX, ROLLBACK_PAUSE, TransactionsConfig};
use raftline_coordinators::transactions::record::{
    Participant, TransactionRecord, TransactionState,
};
use raftline_coordinators::transactions::types::TransactionError::{
    Concurrent, Fenced, InvalidState, InvalidTimeout, NotCoordinator, Unavailable, UnknownId,
    WrongProducerId,
};
use raftline_coordinators::transactions::types::{
    Operation, TransactionAnswer, TransactionError, TransactionRequest, TransactionResponse,
};
use raftline_machines::history::LogHistory;
use raftline_machines::machine::{
    Abort, CallId, CallRequest, Expiry, Machine, MarkerWrite, Output, Outputs,
};
use raftline_proto::ids::{GroupId, ProducerId, Term};
use raftline_proto::time::{Monotonic, Now, Timestamp};
use raftline_proto::transactions::{EPOCH_MAX, Outcome, Producer};
use raftline_shard::types::RequestId;
use std::collections::BTreeMap;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(10);
const COMMIT: Outcome = Outcome::Commit;
const ABORT: Outcome = Outcome::Abort;

struct World {
    machine: Transactions,
    now: Now,
    log: Vec<TransactionRecord>,
    uncommitted: Vec<TransactionRecord>,
    markers: Vec<(CallId, MarkerWrite)>,
    /// Each answer, and whether it was sent without confirming the leadership.
    answers: BTreeMap<u64, (TransactionAnswer, bool)>,
    requests: u64,
    history: LogHistory,
}

impl World {
    fn new() -> Self {
        let now = Now {
            monotonic: Monotonic(1),
            wall: Timestamp(1_000_000_000_000),
        };
        let machine = Transactions::new(TransactionsConfig::default(), <_>::default());
        let (log, uncommitted, markers, answers) = Default::default();
        let mut world = Self {
            machine,
            now,
            log,
            uncommitted,
            markers,
            answers,
            requests: 0,
            history: LogHistory::default(),
        };

        world.fail_over();
        world
    }

    fn act(&mut self, act: impl FnOnce(&mut Transactions, Now, &mut Outputs<Transactions>)) {
        let mut outputs = Vec::new();
        act(&mut self.machine, self.now, &mut outputs);
        for output in outputs {
            match output {
                Output::Respond { request, answer } => {
                    assert!(self.answers.insert(request.0, (answer, true)).is_none())
                }
                Output::RespondIfLeader { request, answer } => {
                    assert!(self.answers.insert(request.0, (answer, false)).is_none());
                }
                Output::Anomaly(text) => panic!("{text}"),
                Output::Notice(text) => {
                    let cause = if self.history.stamp().is_some() {
                        "recovery"
                    } else {
                        "10000 ms"
                    };
                    assert!(text.contains(r#""id""#) && text.contains(cause), "{text}")
                }
                Output::Append { records } => self.uncommitted.extend(records),
                Output::Call(id, call) => {
                    let (CallRequest::Marker(write) | CallRequest::OffsetsMarker(write)) =
                        call.request;
                    self.markers.push((id, write));
                }
            }
        }
    }

    /// Replaces the coordinator with one that decodes the committed log.
    fn fail_over(&mut self) {
        self.act(|machine, _, outputs| machine.resign(Abort::Unknown, outputs));
        (self.uncommitted, self.markers) = Default::default();
        self.machine = Transactions::new(TransactionsConfig::default(), <_>::default());
        for record in &self.log {
            let (key, value) = record.encode();
            let decoded = TransactionRecord::decode(&key, value.as_deref()).expect("valid");
            assert_eq!(&decoded, record);
            self.machine.apply(self.now, &decoded, &mut Vec::new());
        }
        self.machine
            .history_changed(self.now, &self.history, &mut Vec::new());
        self.act(|machine, now, outputs| machine.lead(now, Term(1), outputs));
    }

    fn commit(&mut self) {
        while !self.uncommitted.is_empty() {
            let record = self.uncommitted.remove(0);
            self.act(|machine, now, outputs| machine.apply(now, &record, outputs));
            self.log.push(record);
        }
    }

    /// Completes all markers that have been sent, and returns them.
    fn deliver(&mut self) -> Vec<MarkerWrite> {
        let markers = std::mem::take(&mut self.markers);
        for (id, _) in markers.iter() {
            self.act(|machine, now, outputs| machine.call_completed(now, *id, outputs))
        }
        markers.into_iter().map(|(_, write)| write).collect()
    }

    fn settle(&mut self) {
        while !(self.uncommitted.is_empty() && self.markers.is_empty()) {
            self.commit();
            self.deliver();
        }
    }

    fn pass(&mut self, span: Duration, expiry: Expiry) {
        let wall = Timestamp(self.now.wall.get() + i64::try_from(span.as_millis()).expect("short"));
        self.now = Now {
            monotonic: self.now.monotonic + span,
            wall,
        };

        if self
            .machine
            .next_deadline()
            .is_some_and(|at| at <= self.now.monotonic)
        {
            self.act(|machine, now, outputs| machine.tick(now, expiry, outputs));
        }
    }

    fn send(&mut self, operation: Operation) -> u64 {
        self.send_for("id", operation)
    }

    fn send_for(&mut self, id: &str, operation: Operation) -> u64 {
        self.requests += 1;
        let number = self.requests;
        let spare = Some(ProducerId(100 + self.requests));
        let request = TransactionRequest::One {
            id: id.into(),
            operation,
            spare,
        };
        self.act(|machine, now, outputs| machine.handle(now, RequestId(number), request, outputs));
        number
    }

    fn error(&self, request: u64) -> Option<TransactionError> {
        self.answers[&request].0.clone().err()
    }

    fn ask(&mut self, operation: Operation) -> TransactionAnswer {
        let request = self.send(operation);
        self.settle();
        self.answers[&request].0.clone()
    }

    fn owner(&mut self, operation: Operation) -> Result<Producer, TransactionError> {
        let TransactionResponse::Owner(owner) = self.ask(operation)? else {
            panic!("not an owner")
        };
        Ok(owner)
    }

    /// Initialises a producer, and begins a transaction over two partitions.
    fn begin(&mut self) -> Producer {
        let producer = self.owner(init(None)).expect("initialised");
        self.ask(add(producer)).expect("added");
        producer
    }

    fn state(&self) -> TransactionState {
        self.machine.committed()["id"].state
    }
}

const fn init(resumes: Option<Producer>) -> Operation {
    Operation::Init {
        timeout_ms: 10_000,
        resumes,
    }
}

fn partitions() -> Vec<Participant> {
    let one = |(topic, group): (&str, u64)| Participant {
        topic: topic.into(),
        partition: 0,
        group: GroupId(group),
    };
    [("t", 9), ("__consumer_offsets", 3)].map(one).into()
}

fn add(producer: Producer) -> Operation {
    Operation::Add {
        producer,
        participants: partitions(),
    }
}

const fn end_v1(producer: Producer, outcome: Outcome) -> Operation {
    Operation::End {
        producer,
        outcome,
        raises_epoch: false,
    }
}

const fn end_v2(producer: Producer, outcome: Outcome) -> Operation {
    Operation::End {
        producer,
        outcome,
        raises_epoch: true,
    }
}

#[test]
fn nothing_is_revealed_or_sent_before_the_decision_is_committed() {
    let mut world = World::new();
    let producer = world.begin();
    let [first, retry, other] =
        [COMMIT, COMMIT, ABORT].map(|outcome| world.send(end_v2(producer, outcome)));
    assert!(
        world.markers.is_empty()
            && !world.answers.contains_key(&first)
            && !world.answers.contains_key(&other)
    );

    world.commit();
    assert_eq!(
        [first, retry, other].map(|request| world.error(request)),
        [None, None, Some(InvalidState)]
    );

    let unconfirmed = [first, retry, other].map(|request| world.answers[&request].1);
    assert_eq!(
        unconfirmed,
        [true, false, false],
        "an answer without its own record needs a confirmed leader"
    );
    assert_eq!(
        world
            .deliver()
            .iter()
            .map(|it| it.producer.epoch)
            .collect::<Vec<_>>(),
        [1, 1]
    );
}

#[test]
fn a_new_coordinator_finishes_the_transaction_from_every_state() {
    for steps in 0..4 {
        let mut world = World::new();
        let producer = world.begin();
        let ending = world.send(end_v2(producer, COMMIT));
        let all: [fn(&mut World); 3] =
            [World::commit, |world| drop(world.deliver()), World::commit];
        for step in all[..steps].iter() {
            step(&mut world);
        }

        world.fail_over();
        assert_eq!(
            world.error(ending),
            (steps == 0).then_some(NotCoordinator),
            "unknown, and retriable"
        );
        assert_eq!(
            world.markers.len(),
            if matches!(steps, 1 | 2) { 2 } else { 0 }
        );
        assert_eq!(
            world.owner(end_v2(producer, COMMIT)),
            Ok(Producer {
                epoch: 1,
                ..producer
            })
        );
        assert_eq!(world.state(), TransactionState::Complete(COMMIT));
    }
}

#[test]
fn the_next_transaction_waits_for_the_markers_for_a_bounded_time() {
    let mut world = World::new();
    let producer = world.begin();
    world.send(end_v1(producer, COMMIT));
    world.commit();

    let first = world.send(add(producer));
    world.pass(HOLD_MAX, Expiry::Allowed);
    assert_eq!(world.error(first), Some(Concurrent));

    let second = world.send(add(producer));
    let earlier = world.deliver()[0].marker.serial;
    assert_eq!(
        world.uncommitted.len(),
        2,
        "the completion and the next transaction are appended together"
    );

    world.commit();
    assert!(
        matches!(world.answers[&second].0, Ok(TransactionResponse::Joined { serial, .. }) if serial.is_after(earlier))
    );
}

#[test]
fn a_completion_that_the_log_rejects_is_repeated() {
    let mut world = World::new();
    let producer = world.begin();
    world.send(end_v1(producer, ABORT));
    world.commit();

    let next = world.send(add(producer));
    world.deliver();
    world.uncommitted.clear();
    world.act(|machine, now, outputs| machine.roll_back(now, Abort::DiskFull, outputs));
    assert_eq!(world.error(next), Some(Unavailable));

    world.pass(ROLLBACK_PAUSE, Expiry::Allowed);
    world.settle();
    world.pass(TIMEOUT, Expiry::Allowed);
    assert_eq!(
        (world.state(), world.uncommitted.len()),
        (TransactionState::Complete(ABORT), 0)
    );
}

#[test]
fn delayed_requests_of_version_two_cannot_reach_the_next_transaction() {
    let mut world = World::new();
    let old = world.begin();
    let new = world.owner(end_v2(old, ABORT)).expect("aborted");
    assert_eq!(world.ask(add(old)), Err(Fenced));
    assert_eq!(
        world.owner(end_v2(new, COMMIT)),
        Err(InvalidState),
        "nothing is open"
    );

    world.ask(add(new)).expect("added");
    for outcome in [COMMIT, ABORT] {
        assert_eq!(world.owner(end_v2(old, outcome)), Err(Fenced));
    }

    let idle = world.owner(end_v2(new, COMMIT)).expect("committed");
    assert_eq!(
        world.owner(end_v2(idle, ABORT)).map(|owner| owner.epoch),
        Ok(idle.epoch + 1)
    );
}

#[test]
fn a_saved_identity_can_commit_twice_after_a_restart() {
    for (first, second) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut world = World::new();
        let producer = world.begin();
        for raises_epoch in [first, second] {
            world.fail_over();
            assert!(
                world
                    .ask(Operation::End {
                        producer,
                        outcome: COMMIT,
                        raises_epoch
                    })
                    .is_ok()
            );
        }

        assert_eq!(world.state(), TransactionState::Complete(COMMIT));
    }
}

#[test]
fn a_new_instance_aborts_and_fences_the_old_one() {
    let mut world = World::new();
    let old = world.begin();
    let new = world.owner(init(None)).expect("initialised");
    assert!(world.log.iter().any(|it| {
        it.value
            .as_ref()
            .is_some_and(|it| it.state == TransactionState::Prepare(ABORT))
    }));

    world.ask(add(new)).expect("added");
    for operation in [
        add(old),
        end_v1(old, COMMIT),
        end_v2(old, ABORT),
        init(Some(old)),
    ] {
        assert_eq!(world.ask(operation), Err(Fenced));
    }

    assert_eq!(
        world.ask(add(Producer {
            id: ProducerId(1),
            ..new
        })),
        Err(WrongProducerId)
    );
    assert_eq!(world.state(), TransactionState::Ongoing);

    let resumed = world.owner(init(Some(new))).expect("resumed");
    assert_eq!(
        world.owner(init(Some(new))),
        Ok(resumed),
        "a retry gets the same epoch"
    );
    assert_eq!(
        world.ask(Operation::Init {
            timeout_ms: 900_001,
            resumes: None
        }),
        Err(InvalidTimeout)
    );
}

#[test]
fn the_last_epoch_is_followed_by_a_new_producer_id() {
    let mut world = World::new();
    let last = Producer {
        epoch: EPOCH_MAX - 1,
        ..world.begin()
    };
    world
        .log
        .last_mut()
        .and_then(|record| record.value.as_mut())
        .expect("ongoing")
        .producer = last;

    world.fail_over();
    world.send(end_v2(last, COMMIT));
    world.commit();
    world.fail_over();
    assert_eq!(
        world.markers[0].1.producer,
        Producer {
            epoch: EPOCH_MAX,
            ..last
        }
    );

    let next = world.owner(end_v2(last, COMMIT)).expect("a retry");
    assert!(next.id != last.id && next.epoch == 0);
    assert_eq!(
        (world.owner(end_v2(last, COMMIT)), world.ask(add(last))),
        (Ok(next), Err(Fenced))
    );
    assert!(world.ask(add(next)).is_ok());
}

#[test]
fn a_new_coordinator_grants_the_rest_of_the_timeout() {
    for expiry in [Expiry::Allowed, Expiry::Paused] {
        let mut world = World::new();
        let producer = world.begin();
        world.pass(TIMEOUT / 2, expiry);
        world.fail_over();
        world.pass(TIMEOUT / 2 - Duration::from_millis(1), expiry);
        assert!(world.uncommitted.is_empty(), "{expiry:?}");

        world.pass(Duration::from_millis(1), expiry);
        world.settle();
        assert_eq!(world.state(), TransactionState::Complete(ABORT));

        for operation in [
            end_v2(producer, COMMIT),
            end_v1(producer, ABORT),
            add(producer),
        ] {
            assert_eq!(world.ask(operation), Err(Fenced));
        }

        let continued = world
            .owner(end_v2(producer, ABORT))
            .expect("version 2 continues after an abort");
        assert!(world.ask(add(continued)).is_ok());
    }
}

#[test]
fn an_idle_id_expires_unless_the_clock_is_doubted() {
    let mut world = World::new();
    world.owner(init(None)).expect("initialised");
    for (expiry, exists) in [(Expiry::Paused, true), (Expiry::Allowed, false)] {
        world.pass(TransactionsConfig::default().id_expiration, expiry);
        assert_eq!(
            world.ask(Operation::Describe).err(),
            (!exists).then_some(UnknownId)
        );
    }
}
