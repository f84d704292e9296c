//! Cluster-wide defaults of topic configs, as Kafka's admin clients set and describe them.

use crate::common::{batch, create};
use crate::kafka::client::{Connection, SingleBroker, text};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use raftline_wait::eventually_async;

const TOPIC: i8 = 2;
const BROKER: i8 = 4;

/// Sets or deletes a config of one broker, or of all brokers if `broker` is empty. Returns the error code.
pub async fn alter_broker(
    connection: &mut Connection,
    broker: &str,
    name: &str,
    value: Option<&str>,
) -> i16 {
    let config = AlterableConfig::default()
        .with_name(text(name))
        .with_config_operation(value.is_none().into())
        .with_value(value.map(text));
    let resource = AlterConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text(broker))
        .with_configs(vec![config]);

    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    connection.ask(1, &request).await.responses[0].error_code
}

/// Returns a config's synonyms, each as `SOURCE:NAME=VALUE`.
async fn synonyms(connection: &mut Connection, kind: i8, resource: &str, name: &str) -> String {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(text(resource))
        .with_configuration_keys(Some(vec![text(name)]));
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true);

    let answer = connection.ask(4, &request).await;
    let config = &answer.results[0].configs[0];
    assert_eq!(config.config_source, config.synonyms[0].source);
    assert_eq!(config.value, config.synonyms[0].value);

    let synonyms = config
        .synonyms
        .iter()
        .map(|it| format!("{}:{}={}", it.source, it.name, it.value.as_ref().unwrap()));
    synonyms.collect::<Vec<_>>().join(" ")
}

async fn wait_for_produce_code(connection: &mut Connection, code: i16) {
    eventually_async("the size limit", async || {
        let produced = connection.produce(9, "t", 0, batch(0, &["a"])).await;
        (produced.error_code == code).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_default_applies_to_existing_topics_until_it_is_deleted() {
    let mut lone = SingleBroker::with_topic("t", 1).await;
    create(
        &mut lone.broker.client,
        "own",
        1,
        &[("max.message.bytes", "900")],
    )
    .await;
    let connection = &mut lone.connect().await;

    assert_eq!(
        alter_broker(connection, "", "message.max.bytes", Some("9")).await,
        0
    );
    wait_for_produce_code(connection, 10).await;

    let lone = lone.restart("t").await;
    let connection = &mut lone.connect().await;
    let inherited = "3:message.max.bytes=9 5:message.max.bytes=1048588";
    assert_eq!(
        synonyms(connection, TOPIC, "t", "max.message.bytes").await,
        inherited
    );
    assert_eq!(
        synonyms(connection, TOPIC, "own", "max.message.bytes").await,
        format!("1:max.message.bytes=900 {inherited}")
    );
    assert_eq!(
        synonyms(connection, BROKER, "", "message.max.bytes").await,
        "3:message.max.bytes=9 5:message.max.bytes=1048588"
    );

    assert_eq!(
        alter_broker(connection, "", "message.max.bytes", None).await,
        0
    );
    wait_for_produce_code(connection, 0).await;

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_option_is_the_brokers_value_and_applies_after_the_cluster_wide_default() {
    let mut lone = SingleBroker::with_flags(&[
        "--default-retention-ms=9000",
        "--default-retention-bytes=9000",
        "--default-segment-bytes=9000",
        "--default-max-message-bytes=9000",
    ])
    .await;
    create(&mut lone.broker.client, "old", 1, &[]).await;
    let connection = &mut lone.connect().await;

    for (name, synonym) in [
        ("retention.ms", "log.retention.ms"),
        ("retention.bytes", "log.retention.bytes"),
        ("segment.bytes", "log.segment.bytes"),
        ("max.message.bytes", "message.max.bytes"),
    ] {
        let of_broker = synonyms(connection, TOPIC, "old", name).await;
        assert!(
            of_broker.starts_with(&format!("4:{synonym}=9000 5:")),
            "{of_broker}"
        );

        assert_eq!(alter_broker(connection, "", synonym, Some("8000")).await, 0);
        create(&mut lone.broker.client, name, 1, &[]).await;
        for topic in ["old", name] {
            let found = synonyms(connection, TOPIC, topic, name).await;
            assert_eq!(found, format!("3:{synonym}=8000 {of_broker}"));
        }

        assert_eq!(alter_broker(connection, "", synonym, None).await, 0);
        for topic in ["old", name] {
            assert_eq!(synonyms(connection, TOPIC, topic, name).await, of_broker);
        }
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_default_gives_an_older_topic_the_brokers_option() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let lone = lone.restart_with("t", &["--default-retention-ms=-1"]).await;
    let connection = &mut lone.connect().await;

    assert_eq!(
        alter_broker(connection, "", "log.retention.ms", Some("9")).await,
        0
    );
    assert_eq!(
        alter_broker(connection, "", "log.retention.ms", None).await,
        0
    );
    let found = synonyms(connection, TOPIC, "t", "retention.ms").await;
    assert!(found.starts_with("4:log.retention.ms=-1 5:"), "{found}");

    lone.stop().await;
}
