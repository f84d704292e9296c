//! Tests the three formats, and the mistakes that need no cluster to find.

use super::Desired;
use crate::topic_files::files::Format::{self, Json, Toml, Yaml};
use std::path::Path;

/// Reads a file with the name `f`.
pub(in crate::topic_files) fn read(format: Format, text: &str) -> anyhow::Result<Desired> {
    let mut desired = Desired::default();
    for document in format.read(&"f".into(), text)? {
        desired.add_document(&document, Path::new(""))?;
    }

    Ok(desired)
}

/// Returns each topic as its name, its number of partitions and its configs.
fn topics(format: Format, text: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, topic) in read(format, text).unwrap().topics {
        let mut line = format!("{name} {}", topic.partitions.map_or(0, |(count, _)| count));
        for (config, (value, _)) in topic.configs {
            line += &format!(" {config}={value}");
        }
        lines.push(line);
    }

    lines
}

#[track_caller]
fn assert_rejected(format: Format, text: &str, line: usize, cause: &str) {
    let message = read(format, text).unwrap_err().to_string();
    assert!(
        message.starts_with(&format!("f:{line}: ")) && message.contains(cause),
        "{text}\n{message}"
    );
}

#[test]
fn the_formats_and_spellings_of_a_value_are_equal() {
    let yaml = "topics:\r\n- name: a\r\n  partitions: 2\r\n  config:\r\n    retention.ms: 1d\r\n    \
        cleanup.policy: [delete, compact]\r\n    preallocate: TRUE\r\n";
    let toml = "[[topics]]\nname = 'a'\npartitions = 0x2\n[topics.config]\nretention.ms = 86_400_000\n\
        'cleanup.policy' = 'delete, compact'\npreallocate = true\n";
    let json = "{\n\t\"topics\": [{\"name\": \"\\u0061\", \"partitions\": 2, \"config\": {\"retention.ms\": 86400000, \
        \"cleanup.policy\": \"compact,delete\", \"preallocate\": true}}]\n}\n";

    for (format, text) in [(Yaml, yaml), (Toml, toml), (Json, json)] {
        assert_eq!(
            topics(format, text),
            ["a 2 cleanup.policy=compact,delete preallocate=true retention.ms=86400000"]
        );
    }
}

#[test]
fn names_keep_their_spelling() {
    let yaml = "topics: [{name: 010}, {name: 1.10}, {name: 1e3}, {name: no}, {name: 'null'}]";
    assert_eq!(
        topics(Yaml, yaml),
        ["010 0", "1.10 0", "1e3 0", "no 0", "null 0"]
    );
    let long = "1".repeat(30);
    for name in ["1e999", "0x10", &long] {
        let yaml = format!("x-ü: &name {name}\ntopics: [{{name: *name}}]");
        assert_eq!(topics(Yaml, &yaml), [format!("{name} 0")]);
    }
    assert_eq!(topics(Toml, "topics = [{name = 1.10}]"), ["1.10 0"]);
    assert_eq!(topics(Json, r#"{"topics": [{"name": 1.10}]}"#), ["1.10 0"]);
}

#[test]
fn own_keys_override_merged_ones() {
    let yaml = "x-base: &base {retention.ms: 1, segment.ms: 2}\ntopics:\n\
        - name: a\n  config: {retention.ms: 3, <<: *base}\n- name: b\n  config: *base\n";
    assert_eq!(
        topics(Yaml, yaml),
        [
            "a 0 retention.ms=3 segment.ms=2",
            "b 0 retention.ms=1 segment.ms=2"
        ]
    );
}

#[test]
fn kafka_topics_of_strimzi_are_read() {
    let yaml = "---\napiVersion: kafka.strimzi.io/v1beta2\nkind: KafkaTopic\nmetadata: {name: a, labels: {x: y}}\n\
        spec:\n  partitions: 2\n  config:\n    retention.ms: 5\n---\n# nothing\n---\n\
        kind: List\nitems:\n- kind: KafkaTopic\n  metadata: {name: b}\n  spec: {topicName: B_1}\n  status: {}\n";
    assert_eq!(topics(Yaml, yaml), ["B_1 0", "a 2 retention.ms=5"]);

    assert_rejected(Yaml, "metadata: {}\nkind: KafkaUser", 2, "KafkaUser");
    assert_rejected(
        Yaml,
        "kind: KafkaTopic\nspec:\n  partition: 1",
        3,
        "`partition`",
    );
}

#[test]
fn a_wrong_topic_is_reported_with_its_line() {
    for (rest, cause) in [
        ("  partition: 1", "unknown key"),
        ("  name: b", "duplicate mapping key `name`"),
        ("  config: {<<: {}, <<: {}}", "duplicate mapping key `<<`"),
        ("- name: a", "also at f:2"),
        ("- name: a b", "not a valid topic name"),
        ("- name: __consumer_offsets", "internal"),
        ("- partitions: 1", "`name` is missing"),
        ("  partitions: 0", "above 0"),
        ("  partitions: 010", "octal"),
        ("  partitions: 1.5", "whole number"),
        ("  partitions: !env COUNT", "tag"),
        ("  config: {retention.ms: 010}", "octal"),
        ("  config: {retention.ms: 1.000}", "milliseconds"),
        ("  config: {retention.bytes: 1G}", "1GiB"),
        ("  config: {retension.ms: 1}", "did you mean"),
        ("  config: {colour: red}", "Unknown topic config"),
        ("  config: {preallocate: on}", "false, true"),
        (
            "  config: {retention.ms: 1, retention: {ms: 2}}",
            "also on line 3",
        ),
        ("  config: &self {a: *self}", "Recursive reference"),
    ] {
        assert_rejected(Yaml, &format!("topics:\n- name: a\n{rest}\n"), 3, cause);
    }
}

#[test]
fn each_format_reports_lines() {
    assert_rejected(
        Yaml,
        "topics:\n  - name: a\n\tpartitions: 1\n",
        2,
        "line 3 is indented with a tab",
    );
    assert_rejected(
        Toml,
        "[[topics]]\nname = 'a'\nname = 'b'\n",
        3,
        "invalid TOML",
    );
    assert_rejected(
        Toml,
        "[[topics]]\nname = 'a'\n\nreplica = 1\n",
        4,
        "unknown key",
    );
    assert_rejected(
        Json,
        "{\"topics\": [],\n\"topics\": []}",
        2,
        "also on line 1",
    );
    assert_rejected(Json, "{\"topics\": [\n{\"name\": null}]}", 2, "no value");
    assert_rejected(Json, "{\"topics\": [\n{} {}]}", 2, "invalid JSON");
}

#[test]
fn wrong_acls_quotas_and_schemas_are_rejected() {
    for (section, entry, cause) in [
        (
            "acls",
            "principal: a, operations: read, resources: [cluster]",
            "a list",
        ),
        (
            "acls",
            "principal: a, operations: [reed], resources: [cluster]",
            "`reed`",
        ),
        (
            "acls",
            "principal: a, operations: [read], resources: [orders]",
            "not a resource",
        ),
        (
            "acls",
            "principal: a, operations: [read], resources: []",
            "empty list",
        ),
        (
            "acls",
            "principal: “a”, operations: [], resources: []",
            "typographic",
        ),
        (
            "acls",
            "principal: 'User: a', operations: [], resources: []",
            "a space",
        ),
        ("quotas", "user: a", "no rate"),
        ("quotas", "producer_byte_rate: 1", "must name a user"),
        (
            "quotas",
            "user: a, producer_byte_rate: 500.000",
            "number of bytes",
        ),
        (
            "quotas",
            "user: a, connection_creation_rate: 1",
            "for an ip",
        ),
        ("schemas", "subject: a, type: avro", "either"),
        ("schemas", "subject: a, type: avro, schema: ' '", "empty"),
        ("schemas", "subject: a, type: xml, schema: x", "`xml`"),
    ] {
        assert_rejected(Yaml, &format!("{section}:\n- {{{entry}}}"), 2, cause);
    }
}

#[test]
fn nesting_and_aliases_are_bounded() {
    let deep = format!("{}{}", "[".repeat(40), "]".repeat(40));
    assert_rejected(Yaml, &deep, 1, "nested");
    assert_rejected(Json, &deep, 1, "nested");
    assert_rejected(Toml, &format!("a = {deep}"), 1, "nested");

    let mut doubling = "[&a0 x".to_owned();
    for level in 0..64 {
        doubling += &format!(", &a{} [*a{level}, *a{level}]", level + 1);
    }
    assert_rejected(Yaml, &format!("{doubling}]"), 1, "aliases expand");
}
