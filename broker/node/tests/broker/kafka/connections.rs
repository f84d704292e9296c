//! Kafka connections: the order of responses, and the invalid input that closes a connection without affecting others.

use crate::common::{batch, create};
use crate::kafka::client::{Connection, SingleBroker, fetch, frame, name, produce, sized};
use bytes::{BufMut, BytesMut};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, DeleteTopicsRequest, FetchRequest, ListOffsetsRequest, MetadataRequest,
    ProduceRequest,
};
use raftline_kafka::limits::{FRAME_BYTES_MAX, REQUEST_ELEMENTS_MAX};
use raftline_wait::eventually_async;
use std::time::Duration;

/// A well-behaved connection, used to check that the broker still works.
struct HealthyConnection(Connection);

impl HealthyConnection {
    async fn open(lone: &SingleBroker) -> Self {
        Self(lone.connect().await)
    }

    async fn assert_unharmed(&mut self) {
        let produced = self.0.produce(9, "t", 0, batch(0, &["unharmed"])).await;
        assert_eq!(produced.error_code, 0);
        let found = self.0.fetch(11, "t", 0, produced.base_offset).await;
        assert_eq!(
            (found.error_code, found.high_watermark),
            (0, produced.base_offset + 1)
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn responses_are_in_request_order() {
    let lone = SingleBroker::with_topic("t", 2).await;
    let mut connection = lone.connect().await;
    let metadata = MetadataRequest::default().with_topics(None);
    let mut numbers = Vec::new();

    for round in 0..20 {
        let produce = |acks, partition| produce(acks, "t", partition, batch(0, &["a", "b", "c"]));
        let fetch = fetch("t", &[(0, 0, i32::MAX), (1, 0, i32::MAX)]).with_max_wait_ms(round);
        let first = connection.send(9, &produce(-1, 0)).await;
        // This request uses a correlation id but gets no response.
        connection.send(9, &produce(0, 1)).await;
        let second = connection.send(3, &produce(1, 1)).await;
        let third = connection.send(12, &fetch).await;
        let fourth = connection.send(9, &metadata).await;
        numbers.push([first, second, third, fourth]);
    }

    for ([first, second, third, fourth], round) in numbers.into_iter().zip(0..) {
        let produced = connection.answer::<ProduceRequest>(9, first).await;
        let produced = &produced.responses[0].partition_responses[0];
        assert_eq!((produced.error_code, produced.base_offset), (0, round * 3));

        let produced = connection.answer::<ProduceRequest>(3, second).await;
        let produced = &produced.responses[0].partition_responses[0];
        assert_eq!(
            (produced.error_code, produced.base_offset),
            (0, round * 6 + 3),
            "appended in their order"
        );

        let fetched = connection.answer::<FetchRequest>(12, third).await;
        let ends: Vec<_> = fetched.responses[0]
            .partitions
            .iter()
            .map(|found| found.high_watermark)
            .collect();
        assert_eq!(
            ends,
            [round * 3 + 3, round * 6 + 6],
            "a fetch sees what was acknowledged before it"
        );
        assert_eq!(
            connection
                .answer::<MetadataRequest>(9, fourth)
                .await
                .topics
                .len(),
            1
        );
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_produces_can_be_pipelined() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    let mut numbers = Vec::new();
    for _ in 0..200 {
        numbers.push(
            connection
                .send(9, &produce(-1, "t", 0, batch(0, &["a"])))
                .await,
        );
    }

    for (number, offset) in numbers.into_iter().zip(0..) {
        let produced = connection.answer::<ProduceRequest>(9, number).await;
        assert_eq!(
            produced.responses[0].partition_responses[0].base_offset,
            offset
        );
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_may_arrive_byte_by_byte() {
    let lone = SingleBroker::start().await;
    let mut connection = lone.connect().await;
    for byte in frame(0, 7, &ApiVersionsRequest::default()) {
        connection.send_bytes(&[byte]).await;
        tokio::task::yield_now().await;
    }

    assert_eq!(
        connection
            .answer::<ApiVersionsRequest>(0, 7)
            .await
            .error_code,
        0
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsupported_api_or_version_closes_the_connection() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut other = HealthyConnection::open(&lone).await;

    // Unknown APIs, an inter-broker API, and supported APIs in versions that are too new or too old.
    for (key, version) in [
        (999, 0),
        (-1, 0),
        (4, 0),
        (3, 14),
        (3, -1),
        (0, 2),
        (0, 14),
        (1, 3),
        (1, 19),
    ] {
        let mut connection = lone.connect().await;
        let number = connection.send(0, &ApiVersionsRequest::default()).await;
        let mut request = BytesMut::new();
        request.put_i16(key);
        request.put_i16(version);
        request.put_slice(&[0, 0, 0, 8, 0xff, 0xff, 0, 0, 0, 0]);
        connection.send_bytes(&sized(&request)).await;
        assert_eq!(
            connection
                .answer::<ApiVersionsRequest>(0, number)
                .await
                .error_code,
            0
        );

        connection.assert_closed().await;
        other.assert_unharmed().await;
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_frame_size_closes_the_connection() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut other = HealthyConnection::open(&lone).await;
    let too_large = i32::try_from(FRAME_BYTES_MAX).unwrap() + 1;
    for size in [
        -1,
        i32::MIN,
        too_large,
        i32::MAX,
        i32::from_be_bytes(*b"GET "),
    ] {
        let mut connection = lone.connect().await;
        connection.send_bytes(&size.to_be_bytes()).await;
        connection.send_bytes(b"and something after it").await;
        connection.assert_closed().await;
        other.assert_unharmed().await;
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_request_closes_the_connection() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut other = HealthyConnection::open(&lone).await;
    let metadata = frame(9, 7, &MetadataRequest::default().with_topics(None));
    let list = frame(1, 7, &ListOffsetsRequest::default());
    let shorter = sized(&metadata[4..metadata.len() - 1]);

    for request in [
        sized(&[]),
        sized(&[0]),
        shorter,
        sized(&list[4..list.len() - 2]),
    ] {
        let mut connection = lone.connect().await;
        connection.send_bytes(&request).await;
        connection.assert_closed().await;
        other.assert_unharmed().await;
    }

    lone.stop().await;
}

/// librdkafka 2.16 sends extra bytes after a Metadata request for all topics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn trailing_bytes_in_a_frame_are_ignored() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    let metadata = frame(13, 7, &MetadataRequest::default().with_topics(None));
    connection
        .send_bytes(&sized(&[&metadata[4..], &[1, 0, 0]].concat()))
        .await;
    assert_eq!(
        connection
            .answer::<MetadataRequest>(13, 7)
            .await
            .topics
            .len(),
        1
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn absurd_counts_and_lengths_close_the_connection() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut other = HealthyConnection::open(&lone).await;
    let header = |key: i16, version: i16| {
        let mut request = BytesMut::new();
        request.put_i16(key);
        request.put_i16(version);
        request.put_slice(&[0, 0, 0, 8, 0xff, 0xff]);
        request
    };

    let mut requests = Vec::new();
    for count in [
        i32::MAX,
        i32::MIN,
        -2,
        i32::try_from(REQUEST_ELEMENTS_MAX).unwrap() + 1,
        1000,
    ] {
        // Metadata with `count` topics.
        let mut request = header(3, 1);
        request.put_i32(count);
        requests.push(request);

        // Produce with `count` topics, with one topic of `count` partitions, and with a batch of `count` bytes.
        let mut request = header(0, 3);
        request.put_slice(&[0xff, 0xff, 0xff, 0xff, 0, 0, 0, 1]);

        let mut deeper = request.clone();
        request.put_i32(count);
        requests.push(request);
        deeper.put_slice(&[0, 0, 0, 1, 0, 1, b't']);

        let mut deepest = deeper.clone();
        deeper.put_i32(count);
        requests.push(deeper);
        deepest.put_slice(&[0, 0, 0, 1, 0, 0, 0, 0]);
        deepest.put_i32(count);
        requests.push(deepest);

        // Fetch with `count` topics.
        let mut request = header(1, 4);
        request.put_slice(&[
            0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0,
        ]);
        request.put_i32(count);
        requests.push(request);
    }

    // Flexible versions: a varint that never ends, a huge compact count, and a tagged field longer than the frame.
    for rest in [
        &[0xff; 12][..],
        &[0xff, 0xff, 0xff, 0xff, 0x0f],
        &[1, 0, 0, 0, 1, 9, 0xff, 0xff, 0x03],
    ] {
        let mut request = header(3, 9);
        request.put_u8(0);
        request.put_slice(rest);
        requests.push(request);
    }

    for request in requests {
        let mut connection = lone.connect().await;
        connection.send_bytes(&sized(&request)).await;
        connection.assert_closed().await;
    }
    other.assert_unharmed().await;
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_partial_frames_do_not_block_other_clients() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut other = HealthyConnection::open(&lone).await;
    let request = frame(9, 1, &produce(-1, "t", 0, batch(0, &["never"])));
    let mut silent = Vec::new();
    for bytes in [1, 4, 5, request.len() / 2, request.len() - 1] {
        let mut connection = lone.connect().await;
        connection.send_bytes(&request[..bytes]).await;
        silent.push(connection);
    }

    // Announce maximum-size frames that together exceed the memory budget, but send only a little of each.
    for _ in 0..8 {
        let mut connection = lone.connect().await;
        connection.send_bytes(&FRAME_BYTES_MAX.to_be_bytes()).await;
        connection.send_bytes(&[0; 10_000]).await;
        silent.push(connection);
    }

    other.assert_unharmed().await;
    let large = "x".repeat(500_000);
    let produced = other.0.produce(9, "t", 0, batch(0, &[&large])).await;
    assert_eq!(
        (produced.error_code, produced.base_offset),
        (0, 1),
        "a large request waits for none of them"
    );

    for connection in &mut silent {
        assert!(
            connection.is_silent_for(Duration::from_millis(1)).await,
            "the stalled connections stay open"
        );
    }

    drop(silent);
    other.assert_unharmed().await;
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn disconnects_during_long_polls_do_not_affect_other_clients() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut other = HealthyConnection::open(&lone).await;
    for _ in 0..50 {
        let mut connection = lone.connect().await;
        connection
            .send(
                11,
                &fetch("t", &[(0, 0, i32::MAX)]).with_max_wait_ms(600_000),
            )
            .await;
        drop(connection);
    }

    other.assert_unharmed().await;
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn multi_topic_change_completes_after_its_client_disconnects() {
    let mut lone = SingleBroker::start().await;
    let topics: Vec<String> = (0..8).map(|nth| format!("t{nth}")).collect();
    for topic in &topics {
        create(&mut lone.broker.client, topic, 1, &[]).await;
    }

    let states = topics
        .iter()
        .map(|topic| DeleteTopicState::default().with_name(Some(name(topic))));
    let request = DeleteTopicsRequest::default()
        .with_topics(states.collect())
        .with_timeout_ms(10_000);

    let mut leaving = lone.connect().await;
    // These responses cannot be written, so the connection's writer ends before the deletion finishes.
    for _ in 0..5 {
        leaving
            .send(9, &produce(-1, "t7", 0, batch(0, &["a"])))
            .await;
    }

    leaving.send(6, &request).await;
    drop(leaving);
    let mut connection = lone.connect().await;
    let all = MetadataRequest::default().with_topics(None);
    eventually_async("the deletion of all topics", async || {
        connection.ask(9, &all).await.topics.is_empty()
    })
    .await;

    // The same applies to topics that a Metadata request auto-creates. They have new names, because a deleted topic's
    // name stays taken until its partitions have applied the deletion.
    let wanted = topics.iter().map(|topic| {
        MetadataRequestTopic::default().with_name(Some(name(&format!("new-{topic}"))))
    });
    let request = MetadataRequest::default().with_topics(Some(wanted.collect()));
    let mut leaving = lone.connect().await;
    leaving.send(9, &request).await;
    drop(leaving);

    eventually_async("the creation of all topics", async || {
        connection.ask(9, &all).await.topics.len() >= topics.len()
    })
    .await;
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clients_that_do_not_read_responses_do_not_hold_the_produce_budget() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut other = lone.connect().await;
    let large = batch(0, &[&"x".repeat(1_000_000)]);
    for _ in 0..16 {
        other.produce(9, "t", 0, large.clone()).await;
    }

    let mut deaf = Vec::new();
    let all_is_taken = async {
        // Together these exceed the broker's budget, and queue behind responses that fill the sockets. They are too
        // large to be accepted, which spares the disk.
        let too_large = produce(-1, "t", 0, batch(0, &[&"x".repeat(3_000_000)]));
        for _ in 0..2 {
            let mut connection = lone.connect().await;
            for _ in 0..4 {
                connection.send(11, &fetch("t", &[(0, 0, i32::MAX)])).await;
            }
            for _ in 0..40 {
                connection.send(9, &too_large).await;
            }
            deaf.push(connection);
        }

        other.produce(9, "t", 0, large).await.error_code
    };

    // Shorter than the one-minute timeout that disconnects such clients.
    assert_eq!(
        tokio::time::timeout(Duration::from_secs(45), all_is_taken).await,
        Ok(0)
    );

    drop(deaf);
    lone.stop().await;
}
