//! Tests the rules for ordering and retrying one partition's batches. Every batch holds one record, whose value is a
//! letter.

use super::*;
use crate::clock;
use crate::config::Compression;
use crate::producer::Ticket;
use crate::producer::batch::OpenBatch;
use crate::record::Record;
use raftline_proto::batch::BatchView;
use raftline_proto::ids::{Offset, ProducerId};
use raftline_proto::time::Timestamp;
use tokio::sync::Semaphore;

const STREAM: StreamId = StreamId(1);

struct Fixture {
    lane: Lane,
    now: Instant,
    tickets: Vec<Ticket>,
    identities: u64,
}

impl Fixture {
    fn new(idempotent: bool) -> Self {
        let config = LaneConfig {
            topic: Arc::from("t"),
            partition: PartitionIndex(0),
            in_flight_max: 5,
            idempotent,
            delivery_timeout: Duration::from_secs(10),
        };

        Self {
            lane: Lane::new(config),
            now: clock::monotonic(),
            tickets: Vec::new(),
            identities: 0,
        }
    }

    /// Creates a lane (one partition's send state) whose first batch `a` is acknowledged, so that several batches may
    /// be in flight.
    fn established() -> Self {
        let mut bench = Self::new(true);
        bench.accept("a");
        assert_eq!(bench.send_all(), "a1.0");
        bench.acknowledge(0);
        bench
    }

    fn accept(&mut self, letters: &str) {
        for letter in letters.chars() {
            let mut open = OpenBatch::new(Compression::None);
            open.push(&Record::to("t").value(letter.to_string()), Timestamp(0))
                .expect("fits");
            let mut settler = Settler::new(PartitionIndex(0), Arc::new(Semaphore::new(0)));
            self.tickets.push(settler.ticket(0, 1));
            let deadline = self.now + Duration::from_secs(10);
            self.lane
                .accept(open.close(), settler, Durability::Quorum, deadline);
        }
    }

    /// Sends all batches that may be sent, and returns each one's letter, producer id and sequence number.
    fn send_all(&mut self) -> String {
        if self.lane.wants_identity() {
            self.identities += 1;
            self.lane.set_identity(ProducerIdentity {
                id: ProducerId(self.identities),
                epoch: 0,
                is_transactional: false,
            });
        }

        let mut sent = Vec::new();
        while let Some(outgoing) = self.lane.send_next(STREAM, self.now) {
            let view = BatchView::open(&outgoing.bytes).expect("valid");
            let letter = view
                .records()
                .next()
                .expect("one")
                .expect("valid")
                .value
                .expect("a letter");
            let letter = String::from_utf8_lossy(letter).into_owned();

            sent.push(match view.header().producer {
                Some(producer) => format!("{letter}{}.{}", producer.id, producer.base_sequence),
                None => letter,
            });
        }

        sent.join(" ")
    }

    fn acknowledge(&mut self, number: u64) {
        let delivery = BatchDelivery {
            base_offset: Offset(number),
            term: raftline_proto::ids::Term(1),
            durable_on: Arc::from([]),
            duplicate: false,
        };
        self.lane.acknowledged(number, delivery);
    }

    fn refuse(&mut self, number: u64, code: ErrorCode) -> RetryAction {
        self.lane.refused(
            number,
            Refusal {
                code,
                message: "no".into(),
            },
        )
    }

    /// Returns one character per batch: `+` acknowledged, `.` pending, `!` certainly not stored, `?` unknown.
    fn outcomes(&self) -> String {
        let outcome = |ticket: &Ticket| match ticket.outcome_now() {
            None => '.',
            Some(Ok(_)) => '+',
            Some(Err(error)) => match error.outcome() {
                Outcome::NotStored => '!',
                Outcome::Unknown => '?',
            },
        };
        self.tickets.iter().map(outcome).collect()
    }
}

#[test]
fn first_batch_is_sent_alone_then_five_are_pipelined() {
    let mut bench = Fixture::new(true);
    bench.accept("abcdefgh");
    assert_eq!(bench.send_all(), "a1.0");
    assert_eq!(bench.send_all(), "");
    bench.acknowledge(0);
    assert_eq!(bench.send_all(), "b1.1 c1.2 d1.3 e1.4 f1.5");
    bench.acknowledge(1);
    assert_eq!(bench.send_all(), "g1.6");
    assert_eq!(bench.outcomes(), "++......");
}

#[test]
fn error_waits_for_all_responses_then_resends_in_order() {
    let mut bench = Fixture::established();
    bench.accept("bcde");
    assert_eq!(bench.send_all(), "b1.1 c1.2 d1.3 e1.4");
    assert_eq!(bench.refuse(2, ErrorCode::Busy), RetryAction::Pause);

    bench.acknowledge(1);
    assert_eq!(bench.send_all(), "", "d and e are still in flight");
    assert_eq!(
        bench.refuse(3, ErrorCode::OutOfOrderSequence),
        RetryAction::Continue
    );
    assert_eq!(
        bench.refuse(4, ErrorCode::OutOfOrderSequence),
        RetryAction::Continue
    );
    assert_eq!(
        bench.send_all(),
        "c1.2 d1.3 e1.4",
        "with the same sequence numbers"
    );
}

#[test]
fn possibly_stored_batch_fails_as_unknown_after_losing_permission() {
    let mut bench = Fixture::established();
    bench.accept("bc");
    bench.send_all();
    bench.refuse(1, ErrorCode::TimedOut);
    bench.refuse(2, ErrorCode::NotAuthorized);
    bench.send_all();
    bench.refuse(1, ErrorCode::NotAuthorized);
    assert_eq!(bench.outcomes(), "+?!");
}

#[test]
fn nothing_is_sent_during_a_backoff() {
    let mut bench = Fixture::established();
    bench.accept("b");
    bench.send_all();
    bench.refuse(1, ErrorCode::NotLeader);
    bench
        .lane
        .pause_until(bench.now + Duration::from_millis(100));
    assert_eq!(bench.send_all(), "");
    assert_eq!(
        bench.lane.wake_at(),
        Some(bench.now + Duration::from_millis(100))
    );

    bench.now += Duration::from_millis(100);
    assert_eq!(bench.send_all(), "b1.1");
}

#[test]
fn lost_stream_keeps_stamps_and_order() {
    let mut bench = Fixture::established();
    bench.accept("bcd");
    bench.send_all();
    bench.acknowledge(2);
    assert_eq!(
        bench.lane.stream_lost(STREAM, "reset"),
        RetryAction::Refresh
    );
    assert_eq!(bench.lane.stream(), None);
    assert_eq!(bench.send_all(), "b1.1 d1.3");
    assert_eq!(
        bench.lane.stream_lost(StreamId(9), "another"),
        RetryAction::Continue
    );
}

#[test]
fn permanent_failure_restamps_later_batches() {
    let mut bench = Fixture::established();
    bench.accept("bcd");
    assert_eq!(bench.send_all(), "b1.1 c1.2 d1.3");

    bench.refuse(1, ErrorCode::BatchTooLarge);
    assert_eq!(
        bench.send_all(),
        "",
        "c and d are still in flight under the old producer id"
    );

    bench.refuse(2, ErrorCode::OutOfOrderSequence);
    bench.refuse(3, ErrorCode::OutOfOrderSequence);
    assert_eq!(
        bench.send_all(),
        "c2.0",
        "under a new producer id, and alone until acknowledged"
    );

    bench.acknowledge(2);
    assert_eq!(bench.send_all(), "d2.1");
    bench.acknowledge(3);
    assert_eq!(bench.outcomes(), "+!++");
}

#[test]
fn possibly_stored_batch_is_never_restamped() {
    let mut bench = Fixture::established();
    bench.accept("bc");
    bench.send_all();
    bench.lane.stream_lost(STREAM, "reset");
    bench.refuse(1, ErrorCode::BatchTooLarge);
    assert_eq!(
        bench.send_all(),
        "c1.2",
        "its first attempt may have been stored"
    );

    bench.accept("d");
    bench.refuse(2, ErrorCode::OutOfOrderSequence);
    assert_eq!(bench.outcomes(), "+??.");
    assert_eq!(
        bench.send_all(),
        "d2.0",
        "the old producer id has a gap and is not reused"
    );
}

#[test]
fn timeout_reports_whether_the_batch_may_be_stored() {
    let mut bench = Fixture::established();
    bench.accept("b");
    bench.send_all();
    bench.now += Duration::from_secs(5);
    bench.accept("c");
    bench.lane.expire(bench.now + Duration::from_secs(4));
    assert_eq!(bench.outcomes(), "+..");

    bench.now += Duration::from_secs(5);
    bench.lane.expire(bench.now);
    assert_eq!(bench.outcomes(), "+?.", "b was in flight");

    bench.lane.pause_until(bench.now + Duration::from_secs(60));
    bench.lane.expire(bench.now + Duration::from_secs(5));
    assert_eq!(bench.outcomes(), "+?!", "c was never sent");
}

#[test]
fn unknown_outcome_is_not_retried_without_idempotence() {
    let mut bench = Fixture::new(false);
    bench.accept("abc");
    assert_eq!(bench.send_all(), "a b c");
    bench.refuse(0, ErrorCode::Busy);
    assert_eq!(bench.refuse(1, ErrorCode::TimedOut), RetryAction::Refresh);
    bench.lane.stream_lost(STREAM, "reset");
    assert_eq!(bench.outcomes(), ".??");
    assert_eq!(bench.send_all(), "a");
}

#[test]
fn sequences_wrap_to_zero() {
    let last = u32::try_from(i32::MAX).expect("positive");
    assert_eq!(sequence_after(last, 1), 0);
    assert_eq!(sequence_after(last - 1, 1), last);
    assert_eq!(sequence_after(last, 10), 9);
}
