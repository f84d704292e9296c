//! Tests the consumer and the admin client against a mock cluster.

use crate::mock::Mock;
use raftline_client::{
    AdminError, Client, ClientConfig, ConnectError, ConsumeError, Consumer, ConsumerConfig,
    ErrorCode, GroupConsumerConfig, NewTopic, OutOfRange, ProducerConfig, Record, StartAt,
};
use raftline_client::{Offset, PartitionIndex};
use raftline_wait::eventually_async;
use std::time::Duration;

const ZERO: PartitionIndex = PartitionIndex(0);

/// Starts a mock whose partition 0 holds the values 0 to 99, in batches of ten.
async fn filled(nodes: u32) -> (Mock, Client) {
    let mock = Mock::start(nodes, 1).await;
    let client = mock.client().await;
    fill(&client, 0..100).await;
    (mock, client)
}

async fn fill(client: &Client, values: std::ops::Range<usize>) {
    let producer = client.producer(ProducerConfig::default().linger(Duration::from_secs(3600)));
    for value in values {
        let record = Record::to("t")
            .partition(ZERO)
            .value(value.to_string())
            .header("h", "v");
        drop(producer.send(record).await.expect("taken"));
        if value % 10 == 9 {
            producer.flush().await.expect("stored");
        }
    }

    producer.close().await.expect("stored");
}

async fn check_next(consumer: &mut Consumer, values: std::ops::Range<usize>) {
    for value in values {
        let record = consumer.next().await.expect("readable");
        assert_eq!(record.value.as_deref(), Some(value.to_string().as_bytes()));
        assert_eq!(record.offset, Offset(value as u64));
        assert_eq!(record.headers[0].name, "h");
        assert_eq!(consumer.position("t", ZERO), Some(record.offset.next()));
    }
}

#[tokio::test]
async fn starts_and_seeks_inside_a_batch() {
    let (_mock, client) = filled(1).await;
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign("t", ZERO, StartAt::Offset(Offset(37)));
    check_next(&mut consumer, 37..60).await;
    consumer
        .seek("t", ZERO, StartAt::Offset(Offset(5)))
        .expect("assigned");
    check_next(&mut consumer, 5..100).await;
    assert_eq!(consumer.high_watermark("t", ZERO), Some(Offset(100)));
    assert!(
        consumer
            .seek("t", PartitionIndex(1), StartAt::Start)
            .is_err()
    );
}

#[tokio::test]
async fn receives_records_appended_after_reaching_the_end() {
    let (_mock, client) = filled(1).await;
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign("t", ZERO, StartAt::Start);
    check_next(&mut consumer, 0..100).await;
    fill(&client, 100..110).await;
    check_next(&mut consumer, 100..110).await;
}

#[tokio::test]
async fn leader_changes_neither_lose_nor_repeat_records() {
    let (mock, client) = filled(3).await;
    let mut consumer = client.consumer(ConsumerConfig::default().prefetch_bytes(300));
    assert_eq!(consumer.assign_topic("t", StartAt::Start).await, Ok(1));

    check_next(&mut consumer, 0..25).await;
    mock.lead(0, 2);
    fill(&client, 100..150).await;
    check_next(&mut consumer, 25..120).await;
    mock.stop(2);
    mock.lead(0, 3);
    fill(&client, 150..160).await;
    check_next(&mut consumer, 120..160).await;
}

#[tokio::test]
async fn out_of_range_offset_fails_or_resets_as_configured() {
    let (mock, client) = filled(1).await;
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign("t", ZERO, StartAt::Offset(Offset(101)));

    let error = consumer.next().await.expect_err("past the end");
    assert!(
        matches!(
            error,
            ConsumeError::OffsetOutOfRange {
                asked: Offset(101),
                high_watermark: Offset(100),
                ..
            }
        ),
        "{error}"
    );

    let config = ConsumerConfig::default().out_of_range(OutOfRange::Start);
    let mut consumer = client.consumer(config);
    consumer.assign("t", ZERO, StartAt::Offset(Offset(1000)));
    check_next(&mut consumer, 0..10).await;
    drop(mock);
}

#[tokio::test]
async fn corrupt_batch_returns_an_error_and_no_records() {
    let (mock, client) = filled(1).await;
    {
        let mut state = mock.shared.state.lock();
        let batch = &mut state.topics.get_mut("t").expect("there")[0].batches[3];
        let mut damaged = batch.to_vec();
        let last = damaged.len() - 1;
        damaged[last] ^= 1;
        *batch = damaged.into();
    }

    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer.assign("t", ZERO, StartAt::Offset(Offset(35)));
    let error = consumer.next().await.expect_err("damaged");
    assert!(matches!(error, ConsumeError::Corrupt { .. }), "{error}");
}

#[tokio::test]
async fn unknown_partition_returns_an_error() {
    let (_mock, client) = filled(1).await;
    let config = ConsumerConfig::default().unknown_timeout(Duration::from_millis(100));
    let mut consumer = client.consumer(config);
    assert!(
        consumer
            .assign_topic("nowhere", StartAt::Start)
            .await
            .is_err()
    );

    consumer.assign("t", PartitionIndex(7), StartAt::Start);
    let error = consumer.next().await.expect_err("no such partition");
    assert!(
        matches!(
            error,
            ConsumeError::UnknownPartition {
                partition: PartitionIndex(7),
                ..
            }
        ),
        "{error}"
    );
}

#[tokio::test]
async fn admin_requests_reach_the_controller_or_leader() {
    let (_mock, client) = filled(3).await;
    let admin = client.admin();
    let topic = NewTopic::new("new").partitions(4);
    assert_eq!(admin.create_topic(&topic).await, Ok(4));

    let error = admin.create_topic(&topic).await.expect_err("there already");
    assert_eq!(error.code(), Some(ErrorCode::TopicExists));
    assert_eq!(admin.offset("t", ZERO, StartAt::End).await, Ok(Offset(100)));

    let error = admin
        .offset("t", PartitionIndex(9), StartAt::End)
        .await
        .expect_err("no such partition");
    assert_eq!(
        error.code(),
        Some(ErrorCode::UnknownTopicOrPartition),
        "{error}"
    );

    let error = admin
        .delete_topic("")
        .await
        .expect_err("malformed calls are not repeated");
    assert!(matches!(error, AdminError::Refused(_)), "{error}");
}

#[tokio::test]
async fn connect_error_names_the_brokers_tried() {
    let config = ClientConfig::default().connect_timeout(Duration::from_millis(200));
    // A bound socket that does not listen refuses connections, and keeps other tests' mocks off the port.
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket
        .bind(([127, 0, 0, 1], 0).into())
        .expect("a free port");
    let address = socket.local_addr().expect("bound").to_string();

    let error = Client::connect([address.clone()], config.clone())
        .await
        .expect_err("nobody there");
    assert!(matches!(error, ConnectError::Unreachable { .. }));
    assert!(error.to_string().contains(&address), "{error}");
    assert_eq!(
        Client::connect(Vec::<String>::new(), config)
            .await
            .expect_err("none"),
        ConnectError::NoBrokers
    );
}

#[tokio::test]
async fn unauthorized_member_keeps_the_heartbeat_interval() {
    const INTERVAL: Duration = Duration::from_millis(50);

    let mock = Mock::start(1, 1).await;
    let client = mock.client().await;
    let config = GroupConsumerConfig::default().heartbeat_interval_max(INTERVAL);
    let _member = client.group_consumer("g", ["t"], config);

    let heartbeats = eventually_async("six heartbeats", async || {
        let heartbeats = mock.shared.heartbeats.lock().clone();
        (heartbeats.len() > 5).then_some(heartbeats)
    })
    .await;
    let shortest = heartbeats.windows(2).map(|pair| pair[1] - pair[0]).min();
    assert!(
        shortest >= Some(INTERVAL),
        "{shortest:?} between two heartbeats"
    );
}
