use super::*;
use crate::security::AclMode;
use crate::{Config, Invocation};
use raftline_proto::ids::NodeId;
use std::path::Path;

const ARGUMENTS: [&str; 4] = ["--dev", "--kafka-variables", "--hostname", "box"];

/// Parses the lines `NAME=VALUE` as the environment.
fn parse(arguments: &[&str], lines: &str) -> Result<Config, String> {
    let lookup = |wanted: &str| {
        let mut variables = lines.lines().filter_map(|line| line.trim().split_once('='));
        let (_, text) = variables.find(|(name, _)| *name == wanted)?;
        Some(OsString::from(text))
    };
    let arguments = ["raftlined"].iter().chain(arguments).map(OsString::from);

    match crate::parse_with(arguments, &lookup, 2) {
        Ok(Invocation::Run(config)) => Ok(*config),
        Ok(other) => panic!("{other:?}"),
        Err(error) => Err(error.to_string()),
    }
}

fn config(lines: &str) -> Config {
    parse(&ARGUMENTS, lines).unwrap()
}

fn listeners(config: &Config) -> Vec<String> {
    let describe = |listener: &crate::KafkaListener| {
        assert_eq!(listener.security, Default::default());
        let advertised = listener.advertise.as_deref().unwrap();
        format!("{} {} {advertised}", listener.name, listener.bind)
    };

    config.kafka.iter().map(describe).collect()
}

fn ignored_names(config: &Config, lines: &str) -> Vec<String> {
    let variables = lines.lines().filter_map(|line| line.trim().split_once('='));
    ignored(&config.values, variables.map(|(name, _)| name.to_owned()))
}

const ONE_BROKER: &str = "
    KAFKA_NODE_ID=7
    KAFKA_PROCESS_ROLES=broker,controller
    KAFKA_LISTENERS=PLAINTEXT://:9092, broker://0.0.0.0:9093,CONTROLLER://:9094,LOCAL://localhost:9095
    KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:31000,CONTROLLER://kafka:9094
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,LOCAL:plaintext,CONTROLLER:SSL
    KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
    KAFKA_CONTROLLER_QUORUM_VOTERS=7@localhost:9094
    KAFKA_AUTO_CREATE_TOPICS_ENABLE=False
    KAFKA_LOG_DIRS=/data/a,/data/b
    KAFKA_LOG_RETENTION_HOURS=2
    KAFKA_PORT=tcp://10.0.0.1:9092
    PATH=/bin";

#[test]
fn one_broker_is_translated_without_the_controller_listener() {
    let config = config(ONE_BROKER);

    assert_eq!(
        listeners(&config),
        [
            "PLAINTEXT 0.0.0.0:9092 localhost:31000",
            "BROKER 0.0.0.0:9093 box:9093",
            "LOCAL localhost:9095 localhost:9095",
        ]
    );
    assert_eq!(config.peers.keys().collect::<Vec<_>>(), [&NodeId(7)]);
    assert_eq!(config.data_dir, Path::new("/data/a/raftline"));
    assert_eq!(config.default_partitions, 1);
    assert!(!config.auto_create_topics);

    let defaults: Vec<_> = config.default_topic_configs.entries().collect();
    assert_eq!(defaults, [("retention.ms".into(), "7200000".into())]);
    assert_eq!(
        ignored_names(&config, ONE_BROKER),
        ["KAFKA_CONTROLLER_QUORUM_VOTERS", "KAFKA_PORT"]
    );
}

#[test]
fn the_variables_need_the_option() {
    let config = parse(&["--dev"], ONE_BROKER).unwrap();

    assert_eq!(config, parse(&["--dev"], "").unwrap());
    assert!(ignored_names(&config, ONE_BROKER).is_empty());
}

#[test]
fn other_sources_and_finer_units_win() {
    let lines = "
        KAFKA_NUM_PARTITIONS=4
        RAFTLINE_DEFAULT_PARTITIONS=6
        KAFKA_LOG_RETENTION_HOURS=1
        KAFKA_CFG_LOG_RETENTION_MINUTES=-1
        KAFKA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer
        KAFKA_SUPER_USERS=User:ANONYMOUS
        KAFKA_BROKER_RACK=";
    let config = config(lines);

    assert_eq!(config.default_partitions, 6);
    assert_eq!(config.security.acls, AclMode::Enforce);
    assert_eq!(config.rack, None);

    let defaults: Vec<_> = config.default_topic_configs.entries().collect();
    assert_eq!(defaults, [("retention.ms".into(), "-1".into())]);
    assert_eq!(
        ignored_names(&config, lines),
        [
            "KAFKA_NUM_PARTITIONS",
            "KAFKA_LOG_RETENTION_HOURS",
            "KAFKA_BROKER_RACK"
        ]
    );
}

#[test]
fn advertised_listeners_imply_the_bound_ones() {
    let config = config("KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://kafka:29092");

    assert_eq!(listeners(&config), ["PLAINTEXT 0.0.0.0:29092 kafka:29092"]);
}

#[test]
fn ids_that_start_at_zero_become_one_higher() {
    assert_eq!(config("KAFKA_BROKER_ID=0").node, NodeId(1));
    assert_eq!(config("KAFKA_BROKER_ID=-1").node, NodeId(1));

    let config = config(
        "KAFKA_CFG_NODE_ID=1
         KAFKA_CFG_CONTROLLER_QUORUM_VOTERS=0@a:9093,1@b:9093,2@c:9093",
    );

    assert_eq!(config.node, NodeId(2));
    assert_eq!(config.advertise_grpc.as_deref(), Some("b:9192"));
    assert_eq!(
        config.peers,
        [(1, "a:9192"), (2, "b:9192"), (3, "c:9192")]
            .map(|(id, address)| (NodeId(id), address.to_owned()))
            .into()
    );
}

#[test]
fn a_dynamic_quorum_forms_one_cluster() {
    let config = config(
        "KAFKA_CFG_NODE_ID=0
         KAFKA_CFG_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093,b:9093
         KAFKA_INITIAL_CONTROLLERS=0@a:9093:AAAAAAAAQACAAAAAAAAAAQ,1@b:9093:AAAAAAAAQACAAAAAAAAAAg",
    );

    assert_eq!(config.node, NodeId(1));
    assert_eq!(Vec::from_iter(config.peers.values()), ["a:9192", "b:9192"]);
}

#[test]
fn variables_that_fit_a_single_broker_are_accepted() {
    for lines in [
        "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=127.0.0.1:9093\nKAFKA_NODE_ID=5",
        "KAFKA_ZOOKEEPER_CONNECT=zookeeper:2181\nKAFKA_BROKER_ID=1\nKAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1",
        "KAFKA_LOG_CLEANUP_POLICY=delete",
    ] {
        assert_eq!(config(lines).peers.len(), 1, "{lines}");
    }
}

#[test]
fn a_secured_listener_is_refused_however_it_is_written() {
    for lines in [
        "KAFKA_LISTENERS=SASL_PLAINTEXT://:9092",
        "KAFKA_LISTENERS=PLAINTEXT://:9092,ssl://:9093",
        "KAFKA_ADVERTISED_LISTENERS=SASL_SSL://kafka:9092",
        "KAFKA_CFG_LISTENERS=SSL://:9092",
        "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=PLAINTEXT:SASL_PLAINTEXT",
        "KAFKA_LISTENERS=A://:9092\nKAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP=B:PLAINTEXT, a : ssl",
        "KAFKA_LISTENERS=A://:9092\nKAFKA_LISTENER_SECURITY_PROTOCOL_MAP=A:PLAINTEXT,A:SSL",
    ] {
        let message = parse(&ARGUMENTS, lines).unwrap_err();
        assert!(
            message.contains("JAAS users cannot be translated"),
            "{lines}: {message}"
        );
    }
}

#[test]
fn a_variable_without_a_translation_is_named_with_the_cause() {
    for (lines, cause) in [
        ("KAFKA_LISTENERS=OUTSIDE://:9092", "OUTSIDE:PLAINTEXT"),
        ("KAFKA_LISTENERS=0.0.0.0:9092", "NAME://HOST:PORT"),
        (
            "KAFKA_LISTENERS=C://:9093\nKAFKA_CONTROLLER_LISTENER_NAMES=C",
            "only the controller has a listener",
        ),
        (
            "KAFKA_ADVERTISED_LISTENERS=OTHER://a:1\nKAFKA_LISTENERS=PLAINTEXT://:9092",
            "OTHER is not one of: PLAINTEXT",
        ),
        ("KAFKA_PROCESS_ROLES=controller", "no separate controllers"),
        ("KAFKA_PROCESS_ROLES=broker", "no separate controllers"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS=a:9093", "ID@HOST:PORT"),
        ("KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:1,2@b:1", "has no id"),
        (
            "KAFKA_CONTROLLER_QUORUM_VOTERS=1@a:9093\nKAFKA_NODE_ID=2",
            "not among the voters",
        ),
        ("KAFKA_NODE_ID=one", "a whole number"),
        ("KAFKA_LOG_CLEANUP_POLICY=compact", "set cleanup.policy"),
        (
            "KAFKA_CFG_LOG_CLEANER_MIN_COMPACTION_LAG_MS=60000",
            "set min.compaction.lag.ms",
        ),
        (
            "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=a:9093,b:9093",
            "its own cluster",
        ),
        (
            "KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=192.0.2.1:9093",
            "its own cluster",
        ),
        (
            "KAFKA_ZOOKEEPER_CONNECT=z:2181\nKAFKA_BROKER_ID=2",
            "its own cluster",
        ),
        (
            "KAFKA_ZOOKEEPER_CONNECT=z:2181\nKAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=3",
            "its own cluster",
        ),
        ("KAFKA_NUM_PARTITIONS=0", "a whole number from 1"),
    ] {
        let message = parse(&ARGUMENTS, lines).unwrap_err();
        let (variable, _) = lines.split_once('=').unwrap();

        assert!(
            message.contains(&format!("environment {variable})")) && message.contains(cause),
            "{message}"
        );
    }
}
