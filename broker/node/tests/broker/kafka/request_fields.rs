//! Values of request fields that real clients send, and to which Kafka gives a meaning of their own.

use crate::common::batch;
use crate::kafka::client::{Connection, SingleBroker, name, text};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{
    DeleteTopicsRequest, DescribeConfigsRequest, FindCoordinatorRequest, GroupId, MetadataRequest,
    OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse, OffsetForLeaderEpochRequest,
};
use raftline_wait::eventually_async;

/// Commits offset 90 in partition 0 of `t` for the group `g`.
async fn commit(connection: &mut Connection) {
    let find = FindCoordinatorRequest::default().with_key(text("g"));
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(90);
    let topic = OffsetCommitRequestTopic::default()
        .with_name(name("t"))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_topics(vec![topic]);

    eventually_async("the commit to succeed", async || {
        connection.ask(1, &find).await;
        connection.ask(7, &request).await.topics[0].partitions[0].error_code == 0
    })
    .await;
}

async fn fetch_offsets(connection: &mut Connection, partitions: Vec<i32>) -> OffsetFetchResponse {
    let topic = OffsetFetchRequestTopic::default()
        .with_name(name("t"))
        .with_partition_indexes(partitions);
    let request = OffsetFetchRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_topics(Some(vec![topic]));
    connection.ask(5, &request).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_finds_a_topic_by_its_id_whatever_the_name() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut connection = broker.connect().await;
    let id = connection.topic_id("t").await;

    for given in ["", "other"] {
        let topic = MetadataRequestTopic::default()
            .with_name(Some(name(given)))
            .with_topic_id(id);
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));

        let found = connection.ask(13, &request).await.topics.remove(0);
        assert_eq!(
            (found.error_code, found.name, found.topic_id),
            (0, Some(name("t")), id)
        );
    }
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_epoch_zero_reports_no_truncation() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut connection = broker.connect().await;
    connection
        .produce(9, "t", 0, batch(0, &["a", "b", "c"]))
        .await;

    let partition = OffsetForLeaderPartition::default().with_leader_epoch(0);
    let topic = OffsetForLeaderTopic::default()
        .with_topic(name("t"))
        .with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_topics(vec![topic]);

    let end = connection
        .ask(4, &request)
        .await
        .topics
        .remove(0)
        .partitions
        .remove(0);
    assert_eq!(
        (end.error_code, end.leader_epoch, end.end_offset),
        (0, 0, 3)
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_list_of_config_names_asks_for_all() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut connection = broker.connect().await;

    let mut described = Vec::new();
    for keys in [None, Some(Vec::new())] {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text("t"))
            .with_configuration_keys(keys);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        described.push(connection.ask(4, &request).await.results.remove(0).configs);
    }

    assert!(!described[0].is_empty());
    assert_eq!(described[0], described[1]);
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn offset_fetch_takes_many_partitions_but_not_many_repetitions() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut connection = broker.connect().await;
    commit(&mut connection).await;

    let fetched = fetch_offsets(&mut connection, (0..50_000).collect()).await;
    assert_eq!(fetched.error_code, 0);
    assert_eq!(fetched.topics[0].partitions.len(), 50_000);
    assert_eq!(fetched.topics[0].partitions[0].committed_offset, 90);

    assert_eq!(
        fetch_offsets(&mut connection, vec![0; 10_002])
            .await
            .error_code,
        42
    );
    broker.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_ambiguous_deletion_deletes_nothing() {
    let broker = SingleBroker::with_topic("t", 1).await;
    let mut connection = broker.connect().await;
    let id = connection.topic_id("t").await;

    let by_name = DeleteTopicState::default().with_name(Some(name("t")));
    for topics in [
        vec![by_name.clone().with_topic_id(id)],
        vec![by_name.clone(), by_name],
    ] {
        let request = DeleteTopicsRequest::default().with_topics(topics);
        let results = connection.ask(6, &request).await.responses;
        assert_eq!(Vec::from_iter(results.iter().map(|it| it.error_code)), [42]);
    }

    assert_eq!(connection.topic_id("t").await, id);
    broker.stop().await;
}
