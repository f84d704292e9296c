//! Topic names in Metadata (validation, auto-creation and lookup by id), and unsupported coordinator types.

use crate::kafka::client::{Connection, SingleBroker, name, text};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{FindCoordinatorRequest, MetadataRequest};
use raftline_kafka::uuid::Uuid;
use raftline_wait::eventually_async;

/// Returns the Metadata of one topic, with auto-creation allowed.
async fn ask(connection: &mut Connection, version: i16, topic: &str) -> MetadataResponseTopic {
    let wanted = MetadataRequestTopic::default().with_name(Some(name(topic)));
    let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
    connection
        .ask(version, &request.with_allow_auto_topic_creation(true))
        .await
        .topics
        .remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_topic_names_are_rejected_in_every_version() {
    let lone = SingleBroker::start().await;
    let mut connection = lone.connect().await;
    let long = "x".repeat(250);
    for version in 0..=13 {
        for illegal in ["", ".", "..", "a/b", "a b", "\u{e4}", &long] {
            let found = ask(&mut connection, version, illegal).await;
            assert_eq!(
                (found.error_code, found.name),
                (17, Some(name(illegal))),
                "version {version}"
            );
        }
    }

    let longest = "x".repeat(249);
    assert_eq!(ask(&mut connection, 13, &longest).await.error_code, 0);
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lookup_by_id_alone_needs_version_12() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    let id = connection.topic_id("t").await;
    for (version, id, expected) in [
        (10, id, 42),
        (11, id, 42),
        (12, id, 0),
        (13, id, 0),
        (13, Uuid::nil(), 100),
    ] {
        let wanted = MetadataRequestTopic::default()
            .with_name(None)
            .with_topic_id(id);
        let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
        let found = connection.ask(version, &request).await.topics.remove(0);
        assert_eq!(found.error_code, expected, "version {version}");
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metadata_auto_creates_an_unknown_topic() {
    let lone = SingleBroker::start().await;
    let mut connection = lone.connect().await;
    for version in 0..=13 {
        let topic = format!("made-{version}");
        let found = eventually_async("the topic's leaders", async || {
            let found = ask(&mut connection, version, &topic).await;
            // A new topic may have no leader yet.
            if found.error_code == 0
                && found
                    .partitions
                    .iter()
                    .all(|partition| partition.error_code == 0)
            {
                return Ok(found);
            }

            assert!(
                matches!(found.error_code, 0 | 3 | 5),
                "version {version}: {found:?}"
            );

            Err(found)
        })
        .await;

        assert!(!found.partitions.is_empty(), "version {version}");
        assert_eq!(
            connection
                .described(&format!("unmade-{version}"))
                .await
                .error_code,
            3
        );
    }

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_kind_of_coordinator_is_rejected() {
    let lone = SingleBroker::start().await;
    let mut connection = lone.connect().await;
    for version in 1..=6 {
        for (kind, expected) in [(2, 42), (9, 42)] {
            let mut request = FindCoordinatorRequest::default().with_key_type(kind);
            if version < 4 {
                request = request.with_key(text("x"));
            } else {
                request = request.with_coordinator_keys(vec![text("x")]);
            }

            let answer = connection.ask(version, &request).await;
            let error = answer
                .coordinators
                .first()
                .map_or(answer.error_code, |found| found.error_code);
            assert_eq!(error, expected, "version {version}");
        }
    }

    lone.stop().await;
}
