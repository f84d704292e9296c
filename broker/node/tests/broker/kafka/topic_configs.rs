//! Topic configs through the Kafka API: their types, sources and defaults, round trips, validation errors, and the
//! effects that clients can see.

use crate::common::{ProduceStream, batch, create};
use crate::kafka::client::{Connection, SingleBroker, text};
use bytes::Bytes;
use expect_test::expect;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResourceResult;
use kafka_protocol::messages::{
    AlterConfigsRequest, CreateTopicsRequest, DescribeConfigsRequest,
    IncrementalAlterConfigsRequest, incremental_alter_configs_request as incremental,
};
use raftline_proto::api::ProduceRequest;
use raftline_proto::batch::{BatchHeader, BatchView, Builder, Codec};
use raftline_proto::entry::ProducerBatch;
use raftline_proto::ids::ProducerId;
use raftline_proto::time::Timestamp;
use raftline_shard::controller::broker_configs::BROKER_CONFIG_KEYS;
use raftline_shard::topic_configs::CONFIG_KEYS;
use serde_json::json;

const TOPIC: i8 = 2;

/// Returns the expected error for an unknown config: Kafka's text, followed by the valid names.
fn unknown(name: &str) -> String {
    let names: Vec<&str> = CONFIG_KEYS.iter().map(|key| key.name).collect();
    format!(
        "Unknown topic config name: {name}. The valid names are {}",
        names.join(", ")
    )
}

async fn described(connection: &mut Connection) -> Vec<DescribeConfigsResourceResult> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("t"))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default()
        .with_resources(vec![resource])
        .with_include_synonyms(true)
        .with_include_documentation(true);
    connection.ask(4, &request).await.results.remove(0).configs
}

/// Returns the value, source and type of one config of topic `t`.
async fn value(connection: &mut Connection, name: &str) -> (String, i8, i8) {
    let configs = described(connection).await;
    let config = configs
        .into_iter()
        .find(|config| &*config.name == name)
        .unwrap();
    (
        config.value.unwrap().to_string(),
        config.config_source,
        config.config_type,
    )
}

/// Replaces all configs of topic `t`. Returns the error message, if any.
async fn alter(connection: &mut Connection, configs: &[(String, String)]) -> Option<String> {
    let configs = configs.iter().map(|(name, value)| {
        AlterableConfig::default()
            .with_name(text(name))
            .with_value(Some(text(value)))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("t"))
        .with_configs(configs.collect());

    let mut said = Vec::new();
    for validate_only in [true, false] {
        let request = AlterConfigsRequest::default()
            .with_resources(vec![resource.clone()])
            .with_validate_only(validate_only);
        let answer = connection.ask(1, &request).await.responses.remove(0);
        assert!(matches!(answer.error_code, 0 | 40), "{answer:?}");
        assert_eq!(answer.error_code == 0, answer.error_message.is_none());
        said.push(answer.error_message.map(|why| why.to_string()));
    }

    assert_eq!(said[0], said[1], "validate_only gives the same result");
    said.pop().unwrap()
}

async fn set(
    connection: &mut Connection,
    operation: i8,
    name: &str,
    value: &str,
) -> Option<String> {
    let config = incremental::AlterableConfig::default()
        .with_name(text(name))
        .with_config_operation(operation)
        .with_value(Some(text(value)));
    let resource = incremental::AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(text("t"))
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let answer = connection.ask(1, &request).await.responses.remove(0);
    assert_eq!(answer.error_code == 0, answer.error_message.is_none());

    answer.error_message.map(|why| why.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn described_configs_can_be_written_back() {
    let mut lone = SingleBroker::start().await;
    create(
        &mut lone.broker.client,
        "t",
        1,
        &[("retention.ms", "5000"), ("raftline.durability", "leader")],
    )
    .await;

    let mut connection = lone.connect().await;
    let before = described(&mut connection).await;
    for config in &before {
        let default = config.synonyms.last().unwrap();
        assert_eq!(default.source, 5, "{config:?}");
        assert_eq!(
            config.synonyms.len(),
            if config.config_source == 1 { 2 } else { 1 }
        );
        assert_eq!(
            config.config_source == 5,
            config.value == default.value,
            "{config:?}"
        );
        assert!(
            config
                .documentation
                .as_ref()
                .is_some_and(|said| !said.is_empty())
        );
        assert!(!config.read_only && !config.is_sensitive);
    }

    for (name, expected) in [
        ("retention.ms", ("5000", 1, 5)),
        ("retention.bytes", ("-1", 5, 5)),
        ("segment.bytes", ("67108864", 5, 3)),
        ("cleanup.policy", ("delete", 5, 7)),
        ("compression.type", ("producer", 5, 2)),
        ("min.cleanable.dirty.ratio", ("0.5", 5, 6)),
        ("min.insync.replicas", ("1", 5, 3)),
        ("unclean.leader.election.enable", ("false", 5, 1)),
        ("raftline.durability", ("leader", 1, 2)),
    ] {
        let (value, source, kind) = value(&mut connection, name).await;
        assert_eq!((value.as_str(), source, kind), expected, "{name}");
    }

    // Read all configs, change one and write all back, as clients did before KIP-339.
    let mut all: Vec<(String, String)> = before
        .iter()
        .map(|config| {
            (
                config.name.to_string(),
                config.value.as_ref().unwrap().to_string(),
            )
        })
        .collect();

    for (name, value) in &mut all {
        if name == "retention.ms" {
            *value = "6000".to_owned();
        }
    }
    assert_eq!(alter(&mut connection, &all).await, None);

    let after = described(&mut connection).await;
    for (before, after) in before.iter().zip(&after) {
        assert_eq!((&after.name, after.config_source), (&before.name, 1));
        assert_eq!(
            after.value == before.value,
            &*after.name != "retention.ms",
            "{after:?}"
        );
    }

    assert_eq!(alter(&mut connection, &[]).await, None);
    assert!(
        described(&mut connection)
            .await
            .iter()
            .all(|config| config.config_source == 5)
    );

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_production_topics_configs_work_on_a_single_broker() {
    let mut lone = SingleBroker::start().await;
    let configs = [
        ("max.message.bytes", "52428800"),
        ("min.insync.replicas", "2"),
    ];
    create(&mut lone.broker.client, "t", 1, &configs).await;

    let mut connection = lone.connect().await;
    for (name, expected) in configs {
        assert_eq!(value(&mut connection, name).await.0, expected);
    }

    let large = batch(0, &[&"x".repeat(2_000_000)]);
    let produced = connection.produce(9, "t", 0, large.clone()).await;
    assert_eq!(produced.error_code, 0);

    // The builder cannot exceed 16 MiB, so the batch is padded, and bytes 8 to 11 get its new length.
    let mut oversized = large.to_vec();
    oversized.resize(17 << 20, 0);
    oversized[8..12].copy_from_slice(&((17_i32 << 20) - 12).to_be_bytes());
    let produced = connection.produce(9, "t", 0, oversized.into()).await;
    assert_eq!(produced.error_code, 10, "MESSAGE_TOO_LARGE");

    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsupported_configs_are_rejected_with_the_reason() {
    let lone = SingleBroker::with_topic("t", 1).await;
    let mut connection = lone.connect().await;
    let unknown = unknown("no.such.thing");
    let cases = [
        ("no.such.thing", "1", unknown.as_str()),
        (
            "cleanup.policy",
            "shrink",
            "Invalid value shrink for configuration cleanup.policy: unknown value; it must be one or more of compact, \
             delete",
        ),
        (
            "min.insync.replicas",
            "0",
            "Invalid value 0 for configuration min.insync.replicas: out of range; it must be from 1 to 9",
        ),
        (
            "local.retention.ms",
            "-3",
            "Invalid value -3 for configuration local.retention.ms: out of range; it must be -2 or more",
        ),
        (
            "retention.ms",
            "soon",
            "Invalid value soon for configuration retention.ms: not a whole number; it must be -1 (no limit) or more",
        ),
    ];

    for (name, value, why) in cases {
        let configs = [(name.to_owned(), value.to_owned())];
        assert_eq!(alter(&mut connection, &configs).await.as_deref(), Some(why));
        assert_eq!(
            set(&mut connection, 0, name, value).await.as_deref(),
            Some(why)
        );

        for validate_only in [true, false] {
            let config = CreatableTopicConfig::default()
                .with_name(text(name))
                .with_value(Some(text(value)));
            let topic = CreatableTopic::default()
                .with_name(kafka_protocol::messages::TopicName(text("new")))
                .with_num_partitions(1)
                .with_replication_factor(1)
                .with_configs(vec![config]);
            let request = CreateTopicsRequest::default()
                .with_topics(vec![topic])
                .with_validate_only(validate_only);
            let answer = connection.ask(5, &request).await.topics.remove(0);

            assert_eq!(
                (answer.error_code, answer.error_message.as_deref()),
                (40, Some(why))
            );
        }
    }

    // APPEND and SUBTRACT change single items of a list.
    const APPEND: i8 = 2;
    const SUBTRACT: i8 = 3;

    assert_eq!(
        set(&mut connection, APPEND, "cleanup.policy", "delete").await,
        None
    );
    assert_eq!(
        set(&mut connection, APPEND, "cleanup.policy", "compact").await,
        None
    );
    assert_eq!(
        value(&mut connection, "cleanup.policy").await,
        ("delete,compact".to_owned(), 1, 7)
    );

    let shrink = set(&mut connection, APPEND, "cleanup.policy", "shrink")
        .await
        .unwrap();
    assert!(shrink.contains("delete,compact,shrink"), "{shrink}");
    assert_eq!(
        set(&mut connection, SUBTRACT, "cleanup.policy", "compact").await,
        None
    );
    assert!(
        set(&mut connection, SUBTRACT, "cleanup.policy", "delete")
            .await
            .is_some(),
        "one has to be left"
    );
    assert_eq!(
        set(&mut connection, APPEND, "retention.ms", "1")
            .await
            .as_deref(),
        Some("Can't APPEND to key retention.ms because its type is not LIST.")
    );
    assert_eq!(
        set(&mut connection, APPEND, "no.such.thing", "1")
            .await
            .as_deref(),
        Some(unknown.as_str())
    );

    // As in Kafka, deleting an unknown config succeeds.
    const DELETE: i8 = 1;

    assert_eq!(
        set(&mut connection, DELETE, "no.such.thing", "").await,
        None
    );
    assert_eq!(
        value(&mut connection, "cleanup.policy").await,
        ("delete".to_owned(), 1, 7)
    );

    lone.stop().await;
}

/// Returns the timestamps of all records in partition 0 of topic `t`, grouped by batch.
async fn times(connection: &mut Connection) -> Vec<Vec<i64>> {
    let mut rest = connection.fetch(11, "t", 0, 0).await.records.unwrap();
    let mut times = Vec::new();
    while !rest.is_empty() {
        let whole = rest.split_to(BatchHeader::decode(&rest).unwrap().batch_bytes as usize);
        let view = BatchView::open(&whole).unwrap();
        times.push(
            view.records()
                .map(|record| record.unwrap().timestamp.get())
                .collect(),
        );
    }

    times
}

fn idempotent(sequence: u32) -> Bytes {
    let mut builder = Builder::new(Codec::Lz4);
    builder.set_producer(ProducerBatch {
        id: ProducerId(7),
        epoch: 0,
        base_sequence: sequence,
    });

    for time in [3, 2] {
        builder
            .push(Timestamp(time), None, Some(&[7; 300]), &[])
            .unwrap();
    }
    builder.build()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_append_time_topic_stamps_records_with_the_append_time() {
    let mut lone = SingleBroker::start().await;
    create(
        &mut lone.broker.client,
        "t",
        1,
        &[("message.timestamp.type", "LogAppendTime")],
    )
    .await;

    let mut connection = lone.connect().await;
    let plain = connection.produce(9, "t", 0, batch(5, &["a", "b"])).await;
    assert_eq!(plain.error_code, 0, "{plain:?}");

    let packed = connection.produce(9, "t", 0, idempotent(0)).await;
    // The gRPC API stamps records in the same way.
    ProduceStream::open(&mut lone.broker.client)
        .await
        .produce("t", 0, batch(9, &["c"]))
        .await;

    // A retry gets the timestamp that is in the log, however late it arrives.
    let again = connection.produce(9, "t", 0, idempotent(0)).await;
    assert_eq!(
        (again.base_offset, again.log_append_time_ms),
        (2, packed.log_append_time_ms)
    );

    let stamped = times(&mut connection).await;
    let first = plain.log_append_time_ms;
    let second = packed.log_append_time_ms;
    let native = stamped[2][0];
    assert!(
        1_600_000_000_000 < first && first <= second && second <= native,
        "{stamped:?}"
    );
    assert_eq!(stamped, [vec![first; 2], vec![second; 2], vec![native]]);

    // New records keep the producer's timestamps. Existing records are unchanged.
    assert_eq!(
        set(&mut connection, 0, "message.timestamp.type", "CreateTime").await,
        None
    );

    let own = connection.produce(9, "t", 0, batch(5, &["d", "e"])).await;
    assert_eq!((own.error_code, own.log_append_time_ms), (0, -1));

    let after = times(&mut connection).await;
    assert_eq!((&after[..3], &after[3][..]), (&stamped[..], &[5, 6][..]));
    lone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn produce_succeeds_with_every_topic_durability() {
    for durability in ["quorum", "memory", "leader", "none"] {
        let mut lone = SingleBroker::start().await;
        create(
            &mut lone.broker.client,
            "t",
            1,
            &[("raftline.durability", durability)],
        )
        .await;

        let mut connection = lone.connect().await;
        let produced = connection.produce(9, "t", 0, batch(5, &["a"])).await;
        assert_eq!(
            (produced.error_code, produced.base_offset),
            (0, 0),
            "{durability}"
        );

        lone.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_configs_have_sources_and_documentation() {
    let lone = SingleBroker::start().await;
    let mut connection = lone.connect().await;
    for with_documentation in [true, false] {
        let resource = DescribeConfigsResource::default()
            .with_resource_type(4)
            .with_resource_name(text("1"))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default()
            .with_resources(vec![resource])
            .with_include_documentation(with_documentation);
        let configs = connection.ask(4, &request).await.results.remove(0).configs;
        assert!(
            configs.windows(2).all(|pair| pair[0].name < pair[1].name),
            "each once"
        );

        // Kafka's source codes for a startup setting and for a built-in default.
        let given = 4;
        let built_in = 5;
        for (wanted, source) in [
            ("advertised.listeners", given),
            ("group.consumer.migration.policy", given),
            ("listeners", given),
            ("log.dirs", given),
            ("log.retention.hours", built_in),
            ("log.segment.bytes", given),
            ("message.max.bytes", built_in),
            ("min.insync.replicas", built_in),
            ("node.id", given),
        ] {
            let config = configs.iter().find(|config| &*config.name == wanted);
            assert_eq!(
                config.map(|config| config.config_source),
                Some(source),
                "{wanted}"
            );
        }

        for config in configs {
            let is_documented = config
                .documentation
                .as_ref()
                .is_some_and(|said| !said.is_empty());
            assert_eq!(is_documented, with_documentation, "{config:?}");

            let can_be_set = BROKER_CONFIG_KEYS
                .iter()
                .any(|key| key.name == &*config.name);
            assert!(
                config.read_only != can_be_set && config.value.is_some(),
                "{config:?}"
            );
        }
    }

    lone.stop().await;
}

/// Builds a batch of records with these values and the key `k`. An empty value becomes null.
fn written(values: &[&[u8]], codec: Codec) -> Bytes {
    let mut builder = Builder::new(codec);
    for value in values {
        let value = Some(*value).filter(|value| !value.is_empty());
        builder.push(Timestamp(1), Some(b"k"), value, &[]).unwrap();
    }
    builder.build()
}

/// A record is accepted only if its schema belongs to the topic's subject. Covers each subject name strategy, and both
/// the Kafka and gRPC APIs.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn schema_validation_accepts_only_schemas_of_the_topics_subject() {
    let mut lone = SingleBroker::with_topic("t", 1).await;
    let registry = lone.broker.http.clone().unwrap();
    let register = async |subject: &str, schema: serde_json::Value| {
        let answer = registry
            .send(format!("/subjects/{subject}/versions"), &schema)
            .await;
        assert_eq!(answer.status, 200, "{answer:?}");
        answer.json()["id"].as_u64().unwrap()
    };

    let avro = |name| json!({ "schema": format!(r#"{{"type":"record","name":"{name}","namespace":"shop","fields":[]}}"#) });
    assert_eq!(register("t-value", avro("A")).await, 1);
    assert_eq!(register("shop.B", avro("B")).await, 2);

    let file = r#"syntax = "proto3"; package shop; message C {} message D {}"#;
    assert_eq!(
        register(
            "t-shop.D",
            json!({ "schemaType": "PROTOBUF", "schema": file })
        )
        .await,
        3
    );

    let mut connection = lone.connect().await;
    let produce = async |connection: &mut Connection, values: &[&[u8]], codec| {
        let answer = connection.produce(9, "t", 0, written(values, codec)).await;
        let blamed: Vec<i32> = answer
            .record_errors
            .iter()
            .map(|record| record.batch_index)
            .collect();

        (
            answer.error_code,
            blamed,
            answer
                .error_message
                .map(|text| text.to_string())
                .unwrap_or_default(),
        )
    };

    let a = &[0, 0, 0, 0, 1, 9][..];
    let b = &[0, 0, 0, 0, 2, 9][..];
    let unknown = &[0, 0, 0, 0, 77][..];
    let taken = (0, vec![], String::new());
    assert_eq!(
        produce(&mut connection, &[b"anything"], Codec::None).await,
        taken,
        "validation is off"
    );
    assert_eq!(
        set(
            &mut connection,
            0,
            "confluent.value.schema.validation",
            "true"
        )
        .await,
        None
    );

    for codec in [Codec::None, Codec::Zstd] {
        assert_eq!(
            produce(&mut connection, &[a, b"", a], codec).await,
            taken,
            "{codec}"
        );

        let (code, blamed, why) = produce(&mut connection, &[a, b, a, b], codec).await;
        assert_eq!((code, blamed), (87, vec![1, 3]), "{why}");
        let (_, cause) = why.split_once("record's ").expect(&why);
        assert!(
            cause.starts_with("value") && cause.contains("schema 2"),
            "{why}"
        );

        let (code, blamed, why) = produce(&mut connection, &[a, b"{}"], codec).await;
        assert_eq!((code, blamed), (87, vec![1]), "{why}");
    }

    assert_eq!(
        produce(&mut connection, &[unknown], Codec::None).await.0,
        87
    );

    let mut producing = ProduceStream::open(&mut lone.broker.client).await;
    producing.produce("t", 0, written(&[a], Codec::None)).await;
    let request = ProduceRequest {
        topic: "t".into(),
        batch: written(&[b], Codec::None),
        ..ProduceRequest::default()
    };
    let refused = producing.produce_error(request).await;
    expect!["the batch for t/0 was rejected: record 0 of the batch is invalid: the record's value uses schema 2, which is not registered under the subject that the topic requires. Register it under that subject: TOPIC-value, unless confluent.value.subject.name.strategy is set"].assert_eq(&refused.message);

    let strategy = "confluent.value.subject.name.strategy";
    assert!(
        set(&mut connection, 0, strategy, "com.example.Own")
            .await
            .is_some()
    );

    let named = |name| format!("io.confluent.kafka.serializers.subject.{name}");
    assert_eq!(
        set(&mut connection, 0, strategy, &named("RecordNameStrategy")).await,
        None
    );
    assert_eq!(produce(&mut connection, &[b], Codec::None).await, taken);
    assert_eq!(produce(&mut connection, &[a], Codec::None).await.0, 87);
    assert_eq!(
        set(
            &mut connection,
            0,
            strategy,
            &named("TopicRecordNameStrategy")
        )
        .await,
        None
    );

    let first = &[0, 0, 0, 0, 3, 0][..];
    let second = &[0, 0, 0, 0, 3, 2, 2][..];
    assert_eq!(
        produce(&mut connection, &[second], Codec::None).await,
        taken
    );
    assert_eq!(
        produce(&mut connection, &[second, first], Codec::None)
            .await
            .0,
        87,
        "the other message of the file"
    );

    // A soft-deleted schema is no longer accepted.
    assert_eq!(
        registry
            .ask("DELETE", "/subjects/t-shop.D", "")
            .await
            .status,
        200
    );
    assert_eq!(produce(&mut connection, &[second], Codec::None).await.0, 87);

    lone.stop().await;
}
