//! Tests conditional appends against a mock cluster: conflicts, retries, and the reporting of unknown outcomes.

use crate::mock::{Fault, Mock};
use raftline_client::{
    AppendError, Delivery, Idempotence, Offset, Outcome, PartitionIndex, Producer, ProducerConfig,
    Record, TopicPartition,
};
use raftline_proto::api;
use std::time::Duration;

async fn append(
    producer: &Producer,
    expected: u64,
    values: &[&'static str],
) -> Result<Delivery, AppendError> {
    let records = values.iter().map(|value| Record::to("t").value(*value));
    producer
        .append_at(
            &TopicPartition::new("t", PartitionIndex(0)),
            Offset(expected),
            records,
        )
        .await
}

#[tokio::test]
async fn conflict_reports_the_actual_offset_and_keeps_the_producer_id() {
    let mock = Mock::start(2, 1).await;
    let producer = mock.client().await.producer(ProducerConfig::default());
    assert_eq!(
        append(&producer, 0, &["a", "b"]).await.unwrap().offset,
        Offset(0)
    );

    let ids = mock.shared.state.lock().producers;
    mock.lead(0, 2);
    for wrong in [1, 3] {
        let error = append(&producer, wrong, &["lost"]).await.unwrap_err();
        assert!(
            matches!(
                error,
                AppendError::UnexpectedOffset {
                    actual: Offset(2),
                    ..
                }
            ),
            "{error}"
        );
        assert_eq!(error.outcome(), Outcome::NotStored);
    }

    assert_eq!(
        append(&producer, 2, &["c"]).await.unwrap().offset,
        Offset(2)
    );
    assert_eq!(mock.values(0), ["a", "b", "c"]);
    assert_eq!(mock.shared.state.lock().producers, ids);
}

#[tokio::test]
async fn retry_recognises_its_own_earlier_attempt() {
    let mock = Mock::start(1, 1).await;
    let producer = mock.client().await.producer(ProducerConfig::default());
    let lost = Fault::AppendThen(api::ErrorCode::LeadershipLost);
    for (offset, (fault, duplicate)) in (0..).zip([
        (lost, true),
        (Fault::BreakAfter, true),
        (Fault::BreakBefore, false),
    ]) {
        mock.inject([fault]);
        let delivery = append(&producer, offset, &["v"]).await.unwrap();
        assert_eq!(
            (delivery.offset, delivery.duplicate),
            (Offset(offset), duplicate),
            "{fault:?}"
        );
    }

    assert_eq!(mock.batch_count(0), 3);
}

#[tokio::test]
async fn conflict_after_an_unanswered_attempt_is_an_unknown_outcome() {
    let mock = Mock::start(1, 1).await;
    let producer = mock
        .client()
        .await
        .producer(ProducerConfig::default().idempotence(Idempotence::Off));

    mock.inject([Fault::BreakAfter]);
    let error = append(&producer, 0, &["v"]).await.unwrap_err();
    assert!(
        matches!(
            error,
            AppendError::OutcomeUnknown {
                expected: Offset(0),
                ..
            }
        ),
        "{error}"
    );
    assert_eq!(mock.values(0), ["v"]);
}

#[tokio::test]
async fn append_after_an_unknown_outcome_is_not_mistaken_for_a_retry() {
    let mock = Mock::start(1, 1).await;
    let client = mock.client().await;
    let producer = client.producer(ProducerConfig::default());
    mock.inject([Fault::BreakAfter, Fault::Refuse(api::ErrorCode::DiskFull)]);
    assert_eq!(
        append(&producer, 0, &["first"])
            .await
            .unwrap_err()
            .outcome(),
        Outcome::Unknown
    );
    assert!(!append(&producer, 1, &["second"]).await.unwrap().duplicate);
    assert_eq!(mock.values(0), ["first", "second"]);
}

#[tokio::test]
async fn rejected_attempts_store_nothing() {
    let mock = Mock::start(1, 1).await;
    let config = ProducerConfig::default().delivery_timeout(Duration::from_millis(300));
    let producer = mock.client().await.producer(config);
    assert!(matches!(
        append(&producer, 0, &[]).await,
        Err(AppendError::InvalidBatch { .. })
    ));

    let partition = TopicPartition::new("t", PartitionIndex(0));
    let large = || Record::to("t").value(vec![0; 600_000]);
    for records in [
        vec![Record::to("other")],
        vec![Record::to("t").partition(PartitionIndex(1))],
        vec![large(), large()],
    ] {
        let error = producer
            .append_at(&partition, Offset(0), records)
            .await
            .unwrap_err();
        assert!(matches!(error, AppendError::InvalidBatch { .. }), "{error}");
    }

    mock.lead(0, 0);
    let error = append(&producer, 0, &["v"]).await.unwrap_err();
    assert!(!error.to_string().contains("may or may not"), "{error}");
    assert_eq!(mock.batch_count(0), 0);
}
