//! Fetch: waiting for records, size limits, start offsets and leader epochs.

use crate::common::batch;
use crate::common::http::HttpClient;
use crate::kafka::client::{Connection, SingleBroker, batches, fetch, name, only_fetched};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, FetchResponse, ListOffsetsRequest, MetadataRequest,
};
use raftline_broker::server::HTTP_ADDRESS_FILE;
use std::time::Duration;

/// Returns each partition's index and the base offsets of its batches.
fn found(answer: &FetchResponse) -> Vec<(i32, Vec<u64>)> {
    let offsets = |found| {
        batches(found)
            .into_iter()
            .map(|(base_offset, _)| base_offset)
            .collect()
    };

    let topics = answer.responses.iter();
    topics
        .flat_map(|topic| &topic.partitions)
        .map(|found| (found.partition_index, offsets(found)))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_fetch_is_woken_by_a_produce() {
    let lone = SingleBroker::with_topic("t", 3).await;
    let mut consumer = lone.connect().await;
    let mut producer = lone.connect().await;
    let partitions = [(0, 0, i32::MAX), (1, 0, i32::MAX), (2, 0, i32::MAX)];
    let number = consumer
        .send(11, &fetch("t", &partitions).with_max_wait_ms(60_000))
        .await;
    assert!(
        consumer.is_silent_for(Duration::from_millis(50)).await,
        "the offset is the end: it waits"
    );

    producer.produce(9, "t", 1, batch(0, &["a", "b"])).await;
    let answer = consumer.answer::<FetchRequest>(11, number).await;
    assert_eq!(found(&answer), [(0, vec![]), (1, vec![0]), (2, vec![])]);

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_waits_for_min_bytes_across_all_partitions() {
    let lone = SingleBroker::with_topic("t", 2).await;
    let mut consumer = lone.connect().await;
    let mut producer = lone.connect().await;
    let bytes = i32::try_from(batch(0, &["a"]).len()).unwrap();
    producer.produce(9, "t", 0, batch(0, &["a"])).await;

    let request = fetch("t", &[(0, 0, i32::MAX), (1, 0, i32::MAX)]).with_max_wait_ms(60_000);
    let number = consumer
        .send(11, &request.clone().with_min_bytes(bytes * 3))
        .await;
    assert!(consumer.is_silent_for(Duration::from_millis(50)).await);

    producer.produce(9, "t", 1, batch(0, &["b"])).await;
    assert!(consumer.is_silent_for(Duration::from_millis(50)).await);
    producer.produce(9, "t", 1, batch(0, &["c"])).await;

    let answer = consumer.answer::<FetchRequest>(11, number).await;
    assert_eq!(found(&answer), [(0, vec![0]), (1, vec![0, 1])]);

    // If `min_bytes` is never reached, the fetch returns the available records at its deadline, and no earlier.
    let number = consumer
        .send(11, &request.with_min_bytes(1 << 20).with_max_wait_ms(300))
        .await;
    assert!(consumer.is_silent_for(Duration::from_millis(200)).await);

    let answer = consumer.answer::<FetchRequest>(11, number).await;
    assert_eq!(found(&answer), [(0, vec![0]), (1, vec![0, 1])]);
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_fills_max_bytes_in_partition_order() {
    let lone = SingleBroker::with_topic("t", 3).await;
    let mut connection = lone.connect().await;
    let bytes = i32::try_from(batch(0, &["a"]).len()).unwrap();
    for partition in [0, 1, 2].repeat(4) {
        connection
            .produce(9, "t", partition, batch(0, &["a"]))
            .await;
    }

    let all = |order: [i32; 3], each| fetch("t", &order.map(|partition| (partition, 0, each)));
    let answer = connection
        .ask(11, &all([2, 0, 1], i32::MAX).with_max_bytes(bytes * 6))
        .await;
    assert_eq!(
        found(&answer),
        [(2, vec![0, 1, 2, 3]), (0, vec![0, 1]), (1, vec![])]
    );

    let answer = connection.ask(11, &all([0, 1, 2], bytes * 2)).await;
    assert_eq!(
        found(&answer),
        [(0, vec![0, 1]), (1, vec![0, 1]), (2, vec![0, 1])]
    );

    // The first batch is returned whatever its size, or the consumer could never advance.
    let answer = connection
        .ask(11, &all([1, 0, 2], i32::MAX).with_max_bytes(1))
        .await;
    assert_eq!(found(&answer), [(1, vec![0]), (0, vec![]), (2, vec![])]);

    let answer = connection
        .ask(11, &fetch("t", &[(0, 4, 1), (1, 3, 1)]).with_max_bytes(0))
        .await;
    assert_eq!(
        found(&answer),
        [(0, vec![]), (1, vec![3])],
        "the first that there is"
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_from_inside_a_batch_at_the_end_and_beyond_the_end() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    for _ in 0..3 {
        connection
            .produce(9, "t", 0, batch(0, &["a", "b", "c"]))
            .await;
    }

    for (from, expected) in [
        (0, vec![0, 3, 6]),
        (3, vec![3, 6]),
        (4, vec![3, 6]),
        (5, vec![3, 6]),
        (8, vec![6]),
    ] {
        let fetched = connection.fetch(11, "t", 0, from).await;
        let offsets: Vec<_> = batches(&fetched)
            .into_iter()
            .map(|(base_offset, _)| base_offset)
            .collect();
        assert_eq!(
            offsets, expected,
            "the batch that holds offset {from} comes whole"
        );
    }

    let at_the_end = fetch("t", &[(0, 9, i32::MAX)]).with_max_wait_ms(300);
    let number = connection.send(11, &at_the_end).await;
    assert!(
        connection.is_silent_for(Duration::from_millis(200)).await,
        "the end is an offset to wait at"
    );

    let fetched = only_fetched(connection.answer::<FetchRequest>(11, number).await);
    assert_eq!(
        (
            fetched.error_code,
            fetched.high_watermark,
            batches(&fetched).len()
        ),
        (0, 9, 0)
    );

    for from in [10, i64::MAX, -1, i64::MIN] {
        let fetched = only_fetched(
            connection
                .ask(11, &fetch("t", &[(0, from, i32::MAX)]))
                .await,
        );
        assert_eq!(
            fetched.error_code, 1,
            "{from}: at once, however long it would wait"
        );
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partition_error_ends_the_fetch_wait_at_once() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    let request = fetch("t", &[(0, 0, i32::MAX), (9, 0, i32::MAX)]).with_max_wait_ms(600_000);
    let answer = connection.ask(11, &request).await;
    let codes: Vec<_> = answer.responses[0]
        .partitions
        .iter()
        .map(|found| found.error_code)
        .collect();
    assert_eq!(codes, [0, 3]);

    lone.stop().await;
}

async fn leader_epoch(connection: &mut Connection) -> i32 {
    let answer = connection
        .ask(9, &MetadataRequest::default().with_topics(None))
        .await;
    answer.topics[0].partitions[0].leader_epoch
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mismatched_leader_epoch_is_rejected() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    connection.produce(9, "t", 0, batch(0, &["a"])).await;

    let epoch = leader_epoch(&mut connection).await;
    assert!(epoch > 0);

    for (known, expected) in [(epoch, 0), (-1, 0), (epoch - 1, 74), (epoch + 1, 75)] {
        for version in [9, 11, 12] {
            let mut request = fetch("t", &[(0, 0, i32::MAX)]);
            request.topics[0].partitions[0].current_leader_epoch = known;
            let fetched = only_fetched(connection.ask(version, &request).await);
            assert_eq!(
                fetched.error_code, expected,
                "fetch version {version}, epoch {known}"
            );
        }

        for version in [4, 6] {
            let partition = ListOffsetsPartition::default()
                .with_timestamp(-1)
                .with_current_leader_epoch(known);
            let topic = ListOffsetsTopic::default()
                .with_name(name("t"))
                .with_partitions(vec![partition]);
            let request = ListOffsetsRequest::default()
                .with_replica_id(BrokerId(-1))
                .with_topics(vec![topic]);
            let answer = connection.ask(version, &request).await;
            let partition = &answer.topics[0].partitions[0];
            assert_eq!(
                partition.error_code, expected,
                "offsets version {version}, epoch {known}"
            );
            assert_eq!(
                partition.leader_epoch,
                if expected == 0 { epoch } else { -1 }
            );
        }
    }

    let lone = lone.restart("t").await;
    let mut connection = lone.connect().await;
    assert!(
        leader_epoch(&mut connection).await > epoch,
        "a restart begins an epoch"
    );

    let mut request = fetch("t", &[(0, 0, i32::MAX)]);
    request.topics[0].partitions[0].current_leader_epoch = epoch;
    assert_eq!(
        only_fetched(connection.ask(12, &request).await).error_code,
        74
    );

    lone.stop().await;
}

/// Returns the bytes read from logs and the bytes sent to consumers, from the metrics.
async fn read_and_sent(lone: &SingleBroker) -> [usize; 2] {
    counters(lone, ["raftline_log_fetched_bytes", "raftline_sent_bytes"]).await
}

/// Returns the sum of each metric's series.
pub async fn counters<const N: usize>(lone: &SingleBroker, names: [&str; N]) -> [usize; N] {
    let address =
        std::fs::read_to_string(lone.directory.path().join(HTTP_ADDRESS_FILE)).expect("it listens");
    let page = HttpClient(address.trim().to_owned())
        .get("/metrics")
        .await
        .body;

    names.map(|name| {
        let lines = page.lines().filter(|line| line.starts_with(name));
        lines
            .filter_map(|line| line.rsplit(' ').next()?.parse::<usize>().ok())
            .sum()
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitions_that_do_not_fit_in_the_response_are_not_read() {
    let mut lone = SingleBroker::with_flags(&["--shards", "2"]).await;
    crate::common::create(&mut lone.broker.client, "t", 40, &[]).await;
    let mut connection = lone.connect().await;
    let bytes = batch(0, &["a"]).len();
    for partition in 0..40 {
        connection
            .produce(9, "t", partition, batch(0, &["a"]))
            .await;
    }

    let all: Vec<_> = (0..40).map(|partition| (partition, 0, i32::MAX)).collect();
    let answer = connection
        .ask(
            11,
            &fetch("t", &all).with_max_bytes(i32::try_from(bytes + 1).unwrap()),
        )
        .await;
    assert_eq!(found(&answer)[..2], [(0, vec![0]), (1, vec![])]);
    assert!(
        answer.responses[0]
            .partitions
            .iter()
            .all(|it| (it.error_code, it.high_watermark) == (0, 1))
    );

    let [read, sent] = read_and_sent(&lone).await;
    assert_eq!(sent, bytes);

    // Each shard may read two batches before it learns how much the other has read.
    assert!(read <= 4 * bytes, "{read}");
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetch_with_large_min_bytes_reads_each_batch_once() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut consumer = lone.connect().await;
    let mut producer = lone.connect().await;
    let bytes = batch(0, &["a"]).len();

    // The last batch does not fit, which ends the wait.
    let request = fetch("t", &[(0, 0, i32::try_from(20 * bytes - 1).unwrap())]);
    let number = consumer
        .send(
            11,
            &request.with_min_bytes(1 << 20).with_max_wait_ms(60_000),
        )
        .await;

    for _ in 0..20 {
        producer.produce(9, "t", 0, batch(0, &["a"])).await;
    }

    assert_eq!(
        found(&consumer.answer::<FetchRequest>(11, number).await),
        [(0, (0..19).collect())]
    );

    let [read, sent] = read_and_sent(&lone).await;
    assert!(
        read <= 20 * bytes && sent == 19 * bytes,
        "{read} and {sent}, in batches of {bytes}"
    );

    lone.stop().await;
}
