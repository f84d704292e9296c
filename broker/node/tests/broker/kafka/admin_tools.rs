//! The requests that Kafka's admin tools and UIs send about the cluster and its brokers.

use crate::common::create;
use crate::kafka::client::{Connection, SingleBroker, name, text};
use crate::kafka::every_version::served;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{
    ApiKey, DescribeConfigsRequest, DescribeQuorumRequest, ListConfigResourcesRequest,
    UpdateFeaturesRequest,
};
use std::collections::BTreeMap;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

async fn configs(
    connection: &mut Connection,
    kind: i8,
    resource: &str,
) -> BTreeMap<String, String> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(resource))
        .with_configuration_keys(None);
    let mut answer = connection
        .ask(
            4,
            &DescribeConfigsRequest::default().with_resources(vec![resource]),
        )
        .await;
    let configs = answer.results.remove(0).configs.into_iter();

    configs
        .map(|config| (config.name.to_string(), config.value.unwrap().to_string()))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn describe_quorum_reports_the_metadata_group() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    let request = |topic| {
        let topic = TopicData::default()
            .with_topic_name(name(topic))
            .with_partitions(vec![PartitionData::default()]);
        DescribeQuorumRequest::default().with_topics(vec![topic])
    };

    for version in served(&mut connection, ApiKey::DescribeQuorum).await {
        let answer = connection
            .ask(version, &request("__cluster_metadata"))
            .await;
        let quorum = &answer.topics[0].partitions[0];
        assert_eq!(
            (
                quorum.error_code,
                quorum.leader_id.0,
                quorum.observers.len()
            ),
            (0, 1, 0),
            "version {version}"
        );

        let [voter] = &quorum.current_voters[..] else {
            panic!("{quorum:?}")
        };

        assert!(
            quorum.leader_epoch > 0 && (1..=voter.log_end_offset).contains(&quorum.high_watermark),
            "{quorum:?}"
        );

        let endpoints = answer.nodes.iter().flat_map(|node| &node.listeners);
        let endpoints: Vec<_> = endpoints
            .map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port))
            .collect();
        assert_eq!(endpoints.contains(&lone.broker.address), version >= 2);
        assert_eq!(
            connection.ask(version, &request("t")).await.topics[0].partitions[0].error_code,
            3
        );
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_config_resources_names_topics_and_brokers() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    let mut list = async |version, types: &[i8]| {
        let request = ListConfigResourcesRequest::default().with_resource_types(types.to_vec());
        let answer = connection.ask(version, &request).await;
        let listed = answer
            .config_resources
            .iter()
            .map(|it| format!("{}:{}", it.resource_type, it.resource_name));
        (answer.error_code, listed.collect::<Vec<_>>().join(" "))
    };
    assert_eq!(list(0, &[]).await, (0, String::new()));
    assert_eq!(list(1, &[]).await, (0, "2:t 4:1 8:1".to_owned()));
    assert_eq!(list(1, &[BROKER, 32]).await, (0, "4:1".to_owned()));
    assert_eq!(list(1, &[TOPIC, 3]).await, (35, String::new()));

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_options_are_reported_under_kafkas_names() {
    let options = [
        (
            "offsets-retention-minutes",
            "offsets.retention.minutes",
            "43200",
        ),
        (
            "offsets-retention-check-interval-ms",
            "offsets.retention.check.interval.ms",
            "1000",
        ),
        (
            "offset-metadata-max-bytes",
            "offset.metadata.max.bytes",
            "10",
        ),
        ("group-max-size", "group.max.size", "5"),
        (
            "group-max-session-timeout-ms",
            "group.max.session.timeout.ms",
            "7200000",
        ),
        ("default-retention-ms", "log.retention.ms", "-1"),
        ("default-retention-bytes", "log.retention.bytes", "1000000"),
        ("default-max-message-bytes", "message.max.bytes", "5000"),
    ];
    let flags = options.map(|(flag, _, value)| format!("--{flag}={value}"));
    let mut lone = SingleBroker::with_flags(&flags.each_ref().map(String::as_str)).await;

    create(&mut lone.broker.client, "t", 1, &[("retention.bytes", "7")]).await;
    let mut connection = lone.connect().await;
    let broker = configs(&mut connection, BROKER, "1").await;
    for (_, config, value) in options {
        assert_eq!(broker[config], value, "{config}");
    }

    assert_eq!(
        [
            &broker["log.retention.hours"],
            &broker["inter.broker.protocol.version"]
        ],
        ["-1", "4.1-IV1"]
    );

    let topic = configs(&mut connection, TOPIC, "t").await;
    let applied =
        ["retention.ms", "retention.bytes", "max.message.bytes"].map(|config| &topic[config]);
    assert_eq!(applied, ["-1", "7", "5000"]);

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn update_features_accepts_only_the_levels_in_force() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;

    for version in served(&mut connection, ApiKey::UpdateFeatures).await {
        for (feature, level, code) in [
            ("transaction.version", 2, 0),
            ("share.version", 1, 0),
            ("group.version", 0, 95),
            ("group.version", 2, 95),
            ("streams.version", 1, 95),
        ] {
            let update = FeatureUpdateKey::default()
                .with_feature(text(feature))
                .with_max_version_level(level);
            let request = UpdateFeaturesRequest::default().with_feature_updates(vec![update]);

            let answer = connection.ask(version, &request).await;
            assert_eq!(answer.error_code, code, "{feature}={level}");
            assert_eq!(answer.results.len(), usize::from(code == 0 && version < 2));
        }
    }

    lone.stop().await;
}
