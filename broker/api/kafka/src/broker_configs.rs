//! The read-only broker configs that DescribeConfigs reports. A broker is configured by its flags and its config file;
//! this module presents those settings under the names that Kafka's tools and UIs look for.

use super::configs::{BOOLEAN, INT, LIST, LONG, STRING, config_type};
use super::listener::ListenerState;
use super::metadata;
use raftline_collections::{CollectOrdered, Order};
use raftline_kafka::api_versions::KAFKA_VERSION;
use raftline_shard::topic_configs::{ConfigKey, effective};
use std::collections::BTreeMap;
use std::time::Duration;

/// One broker config, under its Kafka name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BrokerConfig {
    pub(crate) name: &'static str,
    pub(crate) value: String,
    /// Kafka's code for the value's type.
    pub(crate) kind: i8,
    /// The documentation that clients can request.
    pub(crate) meaning: &'static str,
    /// True if the value is a built-in default that the operator did not set.
    pub(crate) is_default: bool,
}

/// A config's name, value, type code and documentation.
type ConfigRow = (&'static str, String, i8, &'static str);

/// Returns all broker configs, sorted by name.
pub(crate) fn all(listener: &ListenerState) -> Vec<BrokerConfig> {
    let config = |is_default| {
        move |(name, value, kind, meaning)| BrokerConfig {
            name,
            value,
            kind,
            meaning,
            is_default,
        }
    };
    let given = startup_configs(listener).into_iter().map(config(false));
    let mut all: Vec<_> = given
        .chain(built_in().map(config(true)))
        .chain(topic_defaults(listener))
        .collect();

    all.order();
    all
}

/// Returns the configs that can be set at startup.
fn startup_configs(listener: &ListenerState) -> Vec<ConfigRow> {
    let broker = &listener.broker;
    let groups = listener.groups.config();
    let node = broker.identity.node();
    let ms = |duration: Duration| duration.as_millis().to_string();
    let mut values = vec![
        (
            "auto.create.topics.enable",
            broker.cluster.new_topics().auto_create.to_string(),
            BOOLEAN,
            "Whether a topic is created automatically when a client first uses it (--auto-create-topics).",
        ),
        (
            "default.replication.factor",
            broker.cluster.default_replication().to_string(),
            INT,
            "The default replication factor for new topics (--default-replication).",
        ),
        (
            "group.consumer.heartbeat.interval.ms",
            ms(groups.consumer_heartbeat_interval),
            INT,
            "The heartbeat interval for the consumer group protocol \
             (--group-consumer-heartbeat-interval-ms).",
        ),
        (
            "group.consumer.migration.policy",
            groups.migration.name().to_owned(),
            STRING,
            "Which protocol changes a group with members may make. `upgrade` allows classic to consumer, \
             `downgrade` the reverse, `bidirectional` both, and `disabled` neither. Set with \
             --group-consumer-migration-policy.",
        ),
        (
            "group.consumer.session.timeout.ms",
            ms(groups.consumer_session_timeout),
            INT,
            "The session timeout for the consumer group protocol (--group-consumer-session-timeout-ms).",
        ),
        (
            "group.initial.rebalance.delay.ms",
            ms(groups.initial_rebalance_delay),
            INT,
            "How long an empty group waits for more members before it assigns partitions \
             (--group-initial-rebalance-delay-ms).",
        ),
        (
            "group.max.session.timeout.ms",
            ms(groups.session_timeout_max),
            INT,
            "The maximum session timeout for members of classic groups (--group-max-session-timeout-ms).",
        ),
        (
            "group.max.size",
            groups.members_max.to_string(),
            INT,
            "How many members a group may have (--group-max-size).",
        ),
        (
            "group.min.session.timeout.ms",
            ms(groups.session_timeout_min),
            INT,
            "The minimum session timeout for members of classic groups (--group-min-session-timeout-ms).",
        ),
        (
            "node.id",
            metadata::node_id(node).to_string(),
            INT,
            "The id of this broker (--node-id).",
        ),
        (
            "num.partitions",
            broker.cluster.new_topics().partitions.to_string(),
            INT,
            "The default number of partitions for new topics (--default-partitions).",
        ),
        (
            "offset.metadata.max.bytes",
            groups.offset_metadata_bytes_max.to_string(),
            INT,
            "The maximum size of the metadata in an offset commit (--offset-metadata-max-bytes).",
        ),
        (
            "offsets.retention.minutes",
            (groups.offsets_retention.as_secs() / 60).to_string(),
            INT,
            "How long the offsets of an empty group or an unsubscribed topic are kept (--offsets-retention-minutes).",
        ),
        (
            "offsets.retention.check.interval.ms",
            ms(groups.offsets_check_interval),
            LONG,
            "How often expired offsets are deleted (--offsets-retention-check-interval-ms).",
        ),
        (
            "transaction.max.timeout.ms",
            ms(broker.transactions.config.timeout_max),
            INT,
            "The longest transaction timeout that a producer may request (--transaction-timeout-max-ms).",
        ),
        (
            "transactional.id.expiration.ms",
            ms(broker.transactions.config.id_expiration),
            INT,
            "How long an unused transactional id is kept (--transactional-id-expiration-ms).",
        ),
    ];

    let image = broker.view.image();
    if let Some(record) = image
        .brokers
        .get(&node)
        .filter(|record| !record.kafka.is_empty())
    {
        let meaning = "The addresses advertised to Kafka clients (--advertise-kafka).";
        let listeners = record
            .kafka
            .iter()
            .map(|(name, address)| format!("{name}://{address}"));

        values.push((
            "advertised.listeners",
            listeners.collect::<Vec<_>>().join(","),
            LIST,
            meaning,
        ));
    }

    if let Some(rack) = image.rack(node) {
        values.push((
            "broker.rack",
            rack.to_owned(),
            STRING,
            "The rack or zone of this broker (--rack).",
        ));
    }

    let segment = broker
        .cluster
        .new_topics()
        .segment_bytes
        .unwrap_or(DEFAULT_SEGMENT_BYTES);
    let meaning = "The default segment.bytes for new topics (--default-segment-bytes).";
    values.push(("log.segment.bytes", segment.to_string(), INT, meaning));
    values.push((
        "broker.id",
        metadata::node_id(node).to_string(),
        INT,
        "The same as node.id.",
    ));

    values.push((
        "log.dirs",
        broker.identity.directory().display().to_string(),
        LIST,
        "Where this broker keeps its data (--data-dir).",
    ));
    values.push((
        "listeners",
        listener.bound.to_string(),
        LIST,
        "The listeners for Kafka clients (--kafka).",
    ));

    values
}

/// Returns the configs that cannot be changed.
fn built_in() -> impl Iterator<Item = ConfigRow> {
    let fixed = [
        (
            "auto.leader.rebalance.enable",
            "true",
            "Always true: leadership returns to each partition's preferred leader automatically. To turn \
             that off, start the brokers with --preferred-leader-after-ms 0.",
        ),
        (
            "delete.topic.enable",
            "true",
            "Always true: topic deletion cannot be turned off.",
        ),
        (
            "unclean.leader.election.enable",
            "false",
            "Always false: a replica that lacks committed records is never elected leader.",
        ),
    ];
    let fixed = fixed.map(|(name, value, meaning)| (name, value.to_owned(), BOOLEAN, meaning));
    let meaning = "The Kafka version whose client protocol this broker supports. Admin tools read it to \
        decide which features to use.";

    fixed.into_iter().chain([(
        "inter.broker.protocol.version",
        KAFKA_VERSION.to_owned(),
        STRING,
        meaning,
    )])
}

/// Returns the default configs of new topics, under the names of Kafka's broker configs.
fn topic_defaults(listener: &ListenerState) -> Vec<BrokerConfig> {
    let of_topics = [
        ("compression.type", "compression.type"),
        ("log.cleanup.policy", "cleanup.policy"),
        ("log.message.timestamp.type", "message.timestamp.type"),
        ("log.retention.bytes", "retention.bytes"),
        ("log.retention.ms", "retention.ms"),
        ("message.max.bytes", "max.message.bytes"),
        ("min.insync.replicas", "min.insync.replicas"),
    ];

    let replicas =
        usize::try_from(listener.broker.cluster.default_replication()).unwrap_or(usize::MAX);
    let set: BTreeMap<_, _> = listener
        .broker
        .cluster
        .new_topics()
        .configs
        .entries()
        .collect_map();

    let mut configs = Vec::new();
    for (name, key) in of_topics
        .into_iter()
        .filter_map(|(name, key)| Some((name, ConfigKey::find(key)?)))
    {
        let value = effective(key, &set, replicas);
        let is_default = !set.contains_key(key.name);
        if let ("log.retention.ms", Ok(ms)) = (name, value.parse::<i64>()) {
            let value = ms.div_euclid(3_600_000).min(i32::MAX.into()).to_string();
            let meaning = "The same as log.retention.ms, in hours.";
            configs.push(BrokerConfig {
                name: "log.retention.hours",
                value,
                kind: INT,
                meaning,
                is_default,
            });
        }

        configs.push(BrokerConfig {
            name,
            value,
            kind: config_type(key.kind),
            meaning: key.documentation,
            is_default,
        });
    }

    configs
}

const DEFAULT_SEGMENT_BYTES: u64 = 64 << 20;
