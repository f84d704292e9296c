//! DeleteRecords: which records are deleted, what consumers and producers then see, and which requests are rejected.

use crate::common::{batch, create};
use crate::kafka::client::{Connection, SingleBroker, name, text};
use kafka_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{
    BrokerId, DeleteRecordsRequest, FindCoordinatorRequest, ListOffsetsRequest,
};
use raftline_wait::eventually_async;

/// Deletes the records below an offset in each partition. Returns each partition's error code and low watermark.
pub async fn delete(
    connection: &mut Connection,
    version: i16,
    topic: &str,
    partitions: &[(i32, i64)],
) -> Vec<(i16, i64)> {
    let partitions = partitions.iter().map(|&(index, offset)| {
        DeleteRecordsPartition::default()
            .with_partition_index(index)
            .with_offset(offset)
    });
    let topic = DeleteRecordsTopic::default()
        .with_name(name(topic))
        .with_partitions(partitions.collect());
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(10_000);
    let answer = connection.ask(version, &request).await;
    let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);

    partitions
        .map(|partition| (partition.error_code, partition.low_watermark))
        .collect()
}

/// Returns the earliest offset of partition 0 of topic `t`.
async fn earliest(connection: &mut Connection) -> i64 {
    offset_at(connection, -2).await
}

/// Returns the offset of partition 0 of topic `t` for a timestamp, which may be a special value.
async fn offset_at(connection: &mut Connection, timestamp: i64) -> i64 {
    let partition = ListOffsetsPartition::default().with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(BrokerId(-1))
        .with_topics(vec![topic]);
    connection.ask(9, &request).await.topics[0].partitions[0].offset
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delete_records_advances_the_log_start_in_every_version() {
    let lone = SingleBroker::with_topic("t", 2).await;
    let mut connection = lone.connect().await;
    let mut low = 0;
    for version in 0..=2 {
        connection
            .produce(9, "t", 0, batch(0, &["a", "b", "c", "d"]))
            .await;

        let end = low + 4;
        // Delete into the middle of the batch, then to an earlier offset (no effect), then everything.
        for (up_to, left) in [(low + 1, low + 1), (low, low + 1), (-1, end), (end, end)] {
            let deleted = delete(&mut connection, version, "t", &[(0, up_to)]).await;
            assert_eq!(deleted, [(0, left)], "version {version}, below {up_to}");
            assert_eq!(earliest(&mut connection).await, left, "version {version}");

            let fetched = connection.fetch(12, "t", 0, left).await;
            let told = (
                fetched.error_code,
                fetched.log_start_offset,
                fetched.high_watermark,
            );
            assert_eq!(told, (0, left, end), "version {version}");
            assert_eq!(
                connection.fetch(12, "t", 0, left - 1).await.error_code,
                1,
                "version {version}"
            );
        }

        low = end;
    }

    assert_eq!(
        delete(&mut connection, 2, "t", &[(1, -1), (0, low)]).await,
        [(0, 0), (0, low)]
    );

    // Offsets continue, and the produce response reports the log start. The log start survives a restart.
    let produced = connection.produce(9, "t", 0, batch(0, &["e"])).await;
    assert_eq!(
        (produced.base_offset, produced.log_start_offset),
        (low, low)
    );

    let lone = lone.restart("t").await;
    let mut connection = lone.connect().await;
    assert_eq!(earliest(&mut connection).await, low);

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_deletions_are_rejected() {
    let lone = SingleBroker::with_topic("t", 1).await;
    create(
        &mut lone.broker.client.clone(),
        "keyed",
        1,
        &[("cleanup.policy", "compact")],
    )
    .await;

    let mut connection = lone.connect().await;
    connection.produce(9, "t", 0, batch(0, &["a", "b"])).await;
    for version in 0..=2 {
        let wanted = [(0, 3), (0, -2), (0, i64::MIN), (1, 0), (-1, 0)];
        let refused = delete(&mut connection, version, "t", &wanted).await;
        assert_eq!(
            refused,
            [(1, -1), (1, -1), (1, -1), (3, -1), (3, -1)],
            "version {version}"
        );
        assert_eq!(
            delete(&mut connection, version, "unknown", &[(0, 0)]).await,
            [(3, -1)]
        );
        assert_eq!(
            delete(&mut connection, version, "keyed", &[(0, -1)]).await,
            [(44, -1)]
        );
    }

    let request = FindCoordinatorRequest::default().with_key(text("group"));
    eventually_async("the internal topic", async || {
        connection.ask(1, &request).await.error_code == 0
    })
    .await;

    let refused = delete(&mut connection, 2, "__consumer_offsets", &[(0, -1)]).await;
    assert_eq!(refused, [(17, -1)]);
    assert_eq!(earliest(&mut connection).await, 0, "nothing was deleted");

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_backups_neither_fail_a_deletion_nor_show_as_a_tier() {
    let mut lone = SingleBroker::with_flags(&["--backup-interval-ms", "1"]).await;
    create(&mut lone.broker.client, "t", 1, &[]).await;
    let mut connection = lone.connect().await;

    for end in 1..=100 {
        connection.produce(9, "t", 0, batch(0, &["a"])).await;

        // The last record stays, so that each backup has one to hold.
        let deleted = delete(&mut connection, 2, "t", &[(0, end - 1)]).await;
        assert_eq!(deleted, [(0, end - 1)]);
        assert_eq!(offset_at(&mut connection, -5).await, -1);
    }

    lone.stop().await;
}
