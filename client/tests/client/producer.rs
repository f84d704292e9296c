//! Tests the producer against a mock cluster: no duplicates, ordering, memory limits, and the reporting of unknown
//! outcomes.

use crate::mock::{Fault, Mock};
use raftline_client::PartitionIndex;
use raftline_client::{
    DeliveryError, ErrorCode, Idempotence, MissingTopic, Outcome, Producer, ProducerConfig, Record,
    SendError, Ticket,
};
use raftline_proto::api;
use raftline_wait::eventually_async;
use std::time::Duration;

fn record(value: usize) -> Record {
    Record::to("t")
        .partition(PartitionIndex(0))
        .value(value.to_string())
}

/// Returns a config with small batches, so that several are in flight.
fn small() -> ProducerConfig {
    ProducerConfig::default()
        .batch_bytes(256)
        .delivery_timeout(Duration::from_secs(20))
}

async fn send(producer: &Producer, values: std::ops::Range<usize>) -> Vec<Ticket> {
    let mut tickets = Vec::new();
    for value in values {
        tickets.push(producer.send(record(value)).await.expect("taken"));
    }
    tickets
}

/// Asserts that every record is acknowledged and stored exactly once, in the order of sending.
async fn check_all_stored_once(mock: &Mock, tickets: Vec<Ticket>) {
    let mut offset = 0;
    for ticket in tickets {
        assert_eq!(ticket.await.expect("acknowledged").offset.get(), offset);
        offset += 1;
    }
    let expected: Vec<String> = (0..offset).map(|value| value.to_string()).collect();
    assert_eq!(mock.values(0), expected);
}

/// Sends 400 records, injects `faults` after the first request, and checks the stored records.
async fn check_faults(faults: impl IntoIterator<Item = Fault>) -> Mock {
    let mock = Mock::start(2, 1).await;
    let producer = mock.client().await.producer(small());
    let mut tickets = send(&producer, 0..1).await;
    producer.flush().await.expect("stored");
    mock.inject(faults);
    tickets.extend(send(&producer, 1..400).await);
    check_all_stored_once(&mock, tickets).await;
    mock
}

#[tokio::test]
async fn waiting_records_are_batched() {
    let mock = check_faults([]).await;
    assert!(
        mock.batch_count(0) < 100,
        "{} batches for 400 records",
        mock.batch_count(0)
    );
}

#[tokio::test]
async fn connection_lost_after_the_append_causes_no_duplicates() {
    check_faults([Fault::None, Fault::BreakAfter]).await;
    check_faults([
        Fault::BreakAfter,
        Fault::BreakAfter,
        Fault::None,
        Fault::BreakAfter,
    ])
    .await;
}

#[tokio::test]
async fn connection_lost_before_the_append_loses_no_records() {
    check_faults([Fault::BreakBefore, Fault::None, Fault::BreakBefore]).await;
}

#[tokio::test]
async fn rejected_batch_is_not_overtaken_by_later_batches() {
    for code in [
        api::ErrorCode::Busy,
        api::ErrorCode::NotLeader,
        api::ErrorCode::Stopping,
        api::ErrorCode::DiskFull,
    ] {
        check_faults([Fault::Refuse(code), Fault::None, Fault::Refuse(code)]).await;
    }
}

#[tokio::test]
async fn retry_resolves_an_unknown_outcome() {
    for code in [api::ErrorCode::TimedOut, api::ErrorCode::LeadershipLost] {
        check_faults([
            Fault::AppendThen(code),
            Fault::Refuse(code),
            Fault::AppendThen(code),
        ])
        .await;
    }
}

#[tokio::test]
async fn first_batch_is_sent_alone() {
    // A broker accepts any sequence number from an unknown producer. If a second batch were in flight, it would be
    // stored before the first.
    let mock = Mock::start(1, 1).await;
    mock.inject([Fault::Refuse(api::ErrorCode::Busy)]);
    let producer = mock.client().await.producer(small());
    let tickets = send(&producer, 0..400).await;
    check_all_stored_once(&mock, tickets).await;
}

#[tokio::test]
async fn switches_from_a_silent_broker_to_the_new_leader() {
    let mock = Mock::start(2, 1).await;
    let producer = mock.client().await.producer(small());
    let mut tickets = send(&producer, 0..1).await;
    producer.flush().await.expect("stored");
    mock.inject([Fault::Silent]);
    tickets.extend(send(&producer, 1..2).await);
    mock.lead(0, 2);
    tickets.extend(send(&producer, 2..100).await);
    check_all_stored_once(&mock, tickets).await;
}

#[tokio::test]
async fn switches_from_a_killed_leader_to_the_new_one() {
    let mock = Mock::start(3, 1).await;
    let producer = mock.client().await.producer(small());
    let mut tickets = send(&producer, 0..50).await;
    producer.flush().await.expect("stored");
    mock.stop(1);
    tickets.extend(send(&producer, 50..100).await);
    mock.lead(0, 3);
    tickets.extend(send(&producer, 100..150).await);
    check_all_stored_once(&mock, tickets).await;
}

#[tokio::test]
async fn permanently_rejected_batch_does_not_fail_later_batches() {
    let mock = Mock::start(1, 1).await;
    let producer = mock.client().await.producer(small());
    send(&producer, 0..1)
        .await
        .pop()
        .expect("one")
        .await
        .expect("stored");

    mock.inject([Fault::Refuse(api::ErrorCode::BatchTooLarge)]);
    let tickets = send(&producer, 1..200).await;
    let mut refused = Vec::new();
    let mut stored = vec!["0".to_owned()];

    for (ticket, value) in tickets.into_iter().zip(1..) {
        match ticket.await {
            Ok(_) => stored.push(value.to_string()),
            Err(error) => {
                assert!(
                    matches!(&error, DeliveryError::Refused { refusal, .. } if refusal.code == ErrorCode::BatchTooLarge)
                );
                assert_eq!(error.outcome(), Outcome::NotStored);
                refused.push(value.to_string());
            }
        }
    }

    assert!(!refused.is_empty() && refused.len() < 199);
    assert_eq!(
        mock.values(0),
        stored,
        "records after the rejected batch are stored once and in order"
    );
}

#[tokio::test]
async fn send_waits_at_the_in_flight_limit() {
    let mock = Mock::start(1, 1).await;
    let config = ProducerConfig::default().in_flight_bytes(1000);
    let producer = mock.client().await.producer(config);
    mock.inject([Fault::Hold]);

    let big = || record(0).value(vec![0; 800]);
    let first = producer.send(big()).await.expect("taken");
    let second = producer.send(big());
    tokio::pin!(second);

    tokio::select! {
        biased;
        _ = &mut second => panic!("the second does not fit before the first is settled"),
        () = held(&mock, 1) => {}
    }
    mock.shared.release.notify_one();
    first.await.expect("stored");
    second.await.expect("taken").await.expect("stored");
}

async fn held(mock: &Mock, count: usize) {
    eventually_async("the mock to hold the requests", async || {
        mock.shared.state.lock().held >= count
    })
    .await;
}

#[tokio::test]
async fn close_flushes_lingering_records() {
    let mock = Mock::start(1, 1).await;
    let config = ProducerConfig::default().linger(Duration::from_secs(3600));
    let producer = mock.client().await.producer(config);
    let tickets = send(&producer, 0..10).await;
    assert!(tickets.iter().all(|ticket| ticket.outcome_now().is_none()));

    let clone = producer.clone();
    producer.close().await.expect("all stored");
    assert_eq!(
        mock.batch_count(0),
        1,
        "the lingering records share a batch"
    );

    check_all_stored_once(&mock, tickets).await;
    assert_eq!(
        clone.send(record(0)).await.expect_err("closed"),
        SendError::Closed
    );
}

#[tokio::test]
async fn dropping_the_producer_still_delivers_queued_records() {
    let mock = Mock::start(1, 1).await;
    let producer = mock.client().await.producer(small());
    let tickets = send(&producer, 0..100).await;
    drop(producer);
    check_all_stored_once(&mock, tickets).await;
}

#[tokio::test]
async fn delivery_timeout_reports_whether_the_record_may_be_stored() {
    let mock = Mock::start(1, 1).await;
    let config = small().delivery_timeout(Duration::from_millis(300));
    let producer = mock.client().await.producer(config);
    mock.inject([Fault::Silent]);

    let unknown = producer
        .send(record(0))
        .await
        .expect("taken")
        .await
        .expect_err("no answer");
    assert_eq!(unknown.outcome(), Outcome::Unknown);

    mock.lead(0, 0);
    let not_sent = producer
        .send(record(1))
        .await
        .expect("taken")
        .await
        .expect_err("no leader");
    assert_eq!(not_sent.outcome(), Outcome::NotStored, "{not_sent}");

    mock.lead(0, 1);
    producer
        .send(record(2))
        .await
        .expect("taken")
        .await
        .expect("a later record succeeds");
    assert_eq!(mock.values(0), ["0", "2"]);
}

#[tokio::test]
async fn without_idempotence_an_unknown_outcome_is_final() {
    let mock = Mock::start(1, 1).await;
    let producer = mock
        .client()
        .await
        .producer(small().idempotence(Idempotence::Off));

    mock.inject([Fault::BreakAfter]);
    let error = producer
        .send(record(0))
        .await
        .expect("taken")
        .await
        .expect_err("no answer");
    assert!(
        matches!(error, DeliveryError::OutcomeUnknown { .. }),
        "{error}"
    );

    mock.inject([Fault::Refuse(api::ErrorCode::Busy)]);
    producer
        .send(record(1))
        .await
        .expect("taken")
        .await
        .expect("a rejected batch is retried");
    assert_eq!(mock.values(0), ["0", "1"]);
}

#[tokio::test]
async fn send_rejects_unknown_targets_and_oversized_records() {
    let mock = Mock::start(1, 2).await;
    let producer = mock.client().await.producer(small());
    let error = producer
        .send(Record::to("nowhere").value("x"))
        .await
        .expect_err("no such topic");
    assert_eq!(
        error,
        SendError::UnknownTopic {
            topic: "nowhere".into()
        }
    );

    let error = producer
        .send(record(0).partition(PartitionIndex(2)))
        .await
        .expect_err("no such partition");
    assert!(
        matches!(error, SendError::NoSuchPartition { partitions: 2, .. }),
        "{error}"
    );

    let error = producer
        .send(record(0).value(vec![0; 2 << 20]))
        .await
        .expect_err("too large");
    assert!(matches!(error, SendError::RecordTooLarge { .. }), "{error}");
}

#[tokio::test]
async fn missing_topic_is_created_if_configured() {
    let mock = Mock::start(1, 1).await;
    let config = small().missing_topic(MissingTopic::Create);
    let producer = mock.client().await.producer(config);
    producer
        .send(Record::to("new").value("x"))
        .await
        .expect("made")
        .await
        .expect("stored");
}

#[tokio::test]
async fn keyless_records_rotate_and_keyed_records_share_a_partition() {
    let mock = Mock::start(1, 3).await;
    let producer = mock.client().await.producer(ProducerConfig::default());
    for _ in 0..12 {
        drop(
            producer
                .send(Record::to("t").value(vec![b'x'; 16 << 10]))
                .await
                .expect("taken"),
        );
    }

    producer.flush().await.expect("stored");
    let counts: Vec<usize> = (0..3)
        .map(|partition| mock.values(partition).len())
        .collect();
    assert_eq!(counts.iter().sum::<usize>(), 12);
    assert!(counts.iter().all(|count| *count >= 3), "{counts:?}");

    let mut partitions = std::collections::BTreeSet::new();
    for _ in 0..5 {
        let ticket = producer
            .send(Record::to("t").key("abc").value("x"))
            .await
            .expect("taken");
        partitions.insert(ticket.await.expect("stored").partition);
    }

    assert_eq!(
        Vec::from_iter(partitions),
        [raftline_client::partition_of_key(b"abc", 3)]
    );
}
