//! One table of cases goes through the CLI, the console's API and `apply`.

use super::{fill, plan};
use crate::common::bucket::Bucket;
use crate::common::{Broker, error_of};
use raftline_shard::topic_configs::{CONFIG_KEYS, ConfigKey, ValidValues};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// One change, in the words of each front end.
struct Case {
    arguments: Vec<String>,
    change: Value,
    file: Value,
}

impl Case {
    fn new(arguments: &[&str], change: Value, file: Value) -> Self {
        let arguments = arguments.iter().map(ToString::to_string).collect();
        Self {
            arguments,
            change,
            file,
        }
    }

    fn config(topic: &str, configs: &[(&str, &str)]) -> Self {
        let set: Value = configs.iter().copied().collect();
        let mut case = Self::new(
            &["topic", "alter", topic],
            json!({ "alter_topic": { "name": topic, "set": set } }),
            json!({ "topics": [{ "name": topic, "config": set }] }),
        );

        case.arguments.extend(
            configs
                .iter()
                .map(|(name, value)| format!("--config={name}={value}")),
        );
        case
    }

    fn creation(partitions: u32, replicas: u32, config: &str) -> Self {
        let configs: Value = config.split_once('=').into_iter().collect();
        Self::new(
            &[
                "topic",
                "create",
                "new",
                "-p",
                &partitions.to_string(),
                "-r",
                &replicas.to_string(),
                "-c",
                config,
            ],
            json!({ "create_topic": { "name": "new", "partitions": partitions, "replication": replicas, "configs": configs } }),
            json!({ "topics": [{ "name": "new", "partitions": partitions, "replicas": replicas, "config": configs }] }),
        )
    }

    fn growth(total: u32) -> Self {
        Self::new(
            &[
                "topic",
                "alter",
                "plain",
                "--partitions",
                &total.to_string(),
            ],
            json!({ "add_partitions": { "name": "plain", "total": total } }),
            json!({ "topics": [{ "name": "plain", "partitions": total }] }),
        )
    }

    fn denial(principal: &str, topic: &str) -> Self {
        let resource = format!("topic:{topic}");
        let acl = json!({
            "principal": principal, "permission": "deny", "operation": "read", "resource": "topic", "pattern": "literal",
            "name": topic,
        });

        Self::new(
            &["acl", "create", principal, "read", &resource, "--deny"],
            json!({ "create_acl": acl }),
            json!({ "acls": [{ "principal": principal, "operations": ["read"], "resources": [resource], "permission": "deny" }] }),
        )
    }

    fn quota(user: &str, rate: &str) -> Self {
        let entity = json!([{ "entity_type": "user", "name": user }]);
        Self::new(
            &[
                "quota",
                "create",
                "--user",
                user,
                &format!("producer_byte_rate={rate}"),
            ],
            json!({ "set_quota": { "entity": entity, "key": "producer_byte_rate", "rate": rate } }),
            json!({ "quotas": [{ "user": user, "producer_byte_rate": rate }] }),
        )
    }

    /// Returns the plan or the refusal, after checking that all front ends show the same.
    fn run(&self, broker: &Broker) -> Result<Value, String> {
        let reply = plan(broker, &self.change);
        let mut arguments = vec!["-o", "json"];
        arguments.extend(
            self.arguments
                .iter()
                .map(String::as_str)
                .chain(["--dry-run"]),
        );

        let cli = broker.run(&arguments, b"");
        let file = self.file.to_string();
        let applied = broker.run(
            &["-o", "json", "apply", "-f", "-", "--dry-run"],
            file.as_bytes(),
        );

        if let Some(message) = reply["message"].as_str() {
            for output in [cli, applied] {
                let stderr = String::from_utf8_lossy(&output.stderr);
                assert!(!output.status.success(), "{arguments:?}: {message}");

                // The parser of the arguments reports in plain text.
                let text = if stderr.contains(r#"{"error""#) {
                    error_of(&stderr)["message"].as_str().unwrap().to_owned()
                } else {
                    stderr.into()
                };
                assert!(
                    text.contains(message),
                    "{arguments:?}: `{text}` lacks `{message}`"
                );
            }

            return Err(message.to_owned());
        }

        let fields = [
            "summary",
            "losses",
            "warnings",
            "deletes_records",
            "records",
        ];
        let expected: Value = fields
            .iter()
            .map(|name| (*name, reply["plans"][0][name].clone()))
            .collect();
        let document = |output: &std::process::Output| -> Value {
            serde_json::from_slice(&output.stdout)
                .unwrap_or_else(|_| panic!("{arguments:?}: {output:?}"))
        };

        assert_eq!(document(&cli)["plans"][0], expected, "{arguments:?}");

        // A file lists no change that is already in effect.
        if reply["plans"][0]["outcome"] != "NOTHING_TO_DO" {
            assert_eq!(document(&applied)["changes"][0]["plan"], expected, "{file}");
        }

        Ok(expected)
    }
}

/// The topics of the cases, with their configs.
const TOPICS: [(&str, &str); 3] = [
    ("plain", "-c retention.ms=30d"),
    (
        "compacted",
        "-c cleanup.policy=compact -c min.compaction.lag.ms=1h",
    ),
    (
        "tiered",
        "-c remote.storage.enable=true -c remote.log.delete.on.disable=true",
    ),
];

fn start(bucket: &Bucket) -> Broker {
    let mut flags = bucket.flags().to_vec();
    flags.extend(["--acls", "log"]);
    let broker = Broker::start_with(&flags);

    for (name, configs) in TOPICS {
        broker.line(&format!("topic create {name} -p 2 {configs}"));
        fill(&broker, name, 0, 100);
    }

    broker
}

/// Returns some values of a config, which include its extremes.
fn values_of(key: &ConfigKey) -> Vec<String> {
    match key.values {
        ValidValues::Integer { min, max } => [min.max(1), 7_200_000_i64.clamp(min, max)]
            .map(|number| number.to_string())
            .into(),
        ValidValues::Fraction => vec!["0.01".to_owned()],
        ValidValues::Words(words) | ValidValues::AnyOf(words) => {
            words.iter().take(3).map(ToString::to_string).collect()
        }
        ValidValues::Free(_) | ValidValues::Only { .. } => Vec::new(),
    }
}

#[test]
fn every_config_has_one_plan() {
    let bucket = Bucket::new();
    let broker = start(&bucket);
    let mut deleting = BTreeSet::new();

    for key in &CONFIG_KEYS {
        for value in values_of(key) {
            for (topic, _) in TOPICS {
                let case = Case::config(topic, &[(key.name, &value)]);
                let deletes = plan(&broker, &case.change)["plans"][0]["deletes_records"] == true;

                // One topic is enough for a change that deletes nothing.
                if deletes || topic == "plain" {
                    drop(case.run(&broker));
                }

                if deletes {
                    deleting.insert(key.name);
                }
            }
        }
    }

    assert_eq!(
        Vec::from_iter(deleting),
        [
            "cleanup.policy",
            "delete.retention.ms",
            "max.compaction.lag.ms",
            "min.cleanable.dirty.ratio",
            "min.compaction.lag.ms",
            "remote.storage.enable",
            "retention.bytes",
            "retention.ms",
            "segment.bytes",
            "segment.ms",
        ]
    );
}

#[test]
fn good_and_bad_changes_have_one_result() {
    let bucket = Bucket::new();
    let broker = start(&bucket);
    let config = |topic, name, value| Case::config(topic, &[(name, value)]);

    for (case, expected) in [
        (
            config("compacted", "min.compaction.lag.ms", "0"),
            Ok("up to 100 of its records"),
        ),
        (
            config("tiered", "remote.storage.enable", "false"),
            Ok("only the records on its disks"),
        ),
        (
            config("plain", "retention.ms", "1w"),
            Ok("retention.ms to 7d"),
        ),
        (
            config("plain", "retention.ms", "1h30m"),
            Ok("retention.ms to 1h30m"),
        ),
        (
            config("plain", "retention.ms", "30"),
            Ok("For days, write 30d"),
        ),
        (
            config("plain", "retention.ms", "1M"),
            Err("not a valid value for retention.ms"),
        ),
        (
            config("plain", "retention.bytes", "1G"),
            Err("not a valid value for retention.bytes"),
        ),
        (
            config("plain", "retention.bytes", "1500kB"),
            Ok("1,500,000 bytes per partition"),
        ),
        (
            config("plain", "retention.sm", "1d"),
            Err("did you mean retention.ms"),
        ),
        (
            config("plain", "local.retention.ms", "1h"),
            Ok("not tiered"),
        ),
        (
            config("plain", "raftline.backup", "false"),
            Ok("out of all new backups"),
        ),
        (
            config("plain", "raftline.table", "etcd"),
            Err("cannot be changed"),
        ),
        (
            config("tiered", "cleanup.policy", "compact"),
            Err("is tiered"),
        ),
        (
            config("tiered", "local.retention.ms", "30d"),
            Err("must not exceed"),
        ),
        (
            config("compacted", "max.compaction.lag.ms", "1"),
            Err("must not exceed"),
        ),
        (Case::growth(3), Ok("from 2 to 3 partitions")),
        (Case::growth(1), Err("cannot be reduced")),
        (
            Case::creation(1, 1, "max.message.bytes=50MB"),
            Ok("rejects any batch above"),
        ),
        (
            Case::creation(1, 4, "retention.ms=1d"),
            Err("its own broker"),
        ),
        (Case::creation(10_001, 1, "retention.ms=1d"), Err("10000")),
        (Case::denial("alice", "orders"), Ok("deny User:alice read")),
        (Case::denial("alice", "ord*"), Err("matched literally")),
        (Case::denial("alice", "orders "), Err("ends with a space")),
        (Case::denial("alice", "a topic:b"), Err("as one name")),
        (Case::denial("alice ", "orders"), Err("ends with a space")),
        (
            Case::denial("user:alice", "orders"),
            Err("would match no client"),
        ),
        (
            Case::denial("Group:devs", "orders"),
            Err("--oauth-groups-claim"),
        ),
        (
            Case::quota("User:alice", "1G"),
            Ok("user=alice to 1073741824"),
        ),
        (Case::quota("*", "1MiB"), Err("set the default quota")),
        (
            Case::quota("alice", "500.000"),
            Err("not a valid producer_byte_rate"),
        ),
    ] {
        let result = case.run(&broker).map(|plan| plan.to_string());
        let matches = match (&result, expected) {
            (Ok(text), Ok(part)) | (Err(text), Err(part)) => text.contains(part),
            _ => false,
        };
        assert!(matches, "{:?}: {result:?}", case.arguments);
    }
}

#[test]
fn a_refusal_names_the_line_and_the_syntax_of_a_file() {
    let broker = Broker::start_with(&["--bucket", "none"]);
    broker.line("topic create t -p 2");

    for (file, expected) in [
        ("topics:\n- name: t\n  partitions: 1", ":3"),
        ("topics:\n- name: new\n  replicas: 4", ":3"),
        (
            "topics:\n- name: t\n  config:\n    retention.ms: 30d\n    raftline.backup: true",
            ":5",
        ),
        (
            "groups:\n- name: 'g '\n  config: {share.auto.offset.reset: earliest}",
            "ends with a space",
        ),
        (
            "quotas:\n- user: '*'\n  producer_byte_rate: 1MiB",
            "`default: [user]`",
        ),
    ] {
        let stderr = broker.refused(&["apply", "-f", "-", "--dry-run"], file.as_bytes());
        assert!(stderr.contains(expected), "{file}: {stderr}");
    }
}

#[test]
fn apply_reads_the_output_of_helm_strimzi_and_export() {
    let broker = Broker::start_with(&["--acls", "log"]);
    let file = r#"
kind: List
items:
- kind: KafkaTopic
  metadata: {name: consumer-offsets---84e7a678}
  spec: {topicName: __consumer_offsets, partitions: 50}
- kind: KafkaTopic
  metadata: {name: unmanaged, annotations: {strimzi.io/managed: "false"}}
- kind: KafkaTopic
  metadata: {name: orders}
  spec:
    partitions:
    config: {retention.ms: 2.592e+09}
"#;

    let output = broker.run(&["apply", "-f", "-"], file.as_bytes());
    assert_eq!(
        String::from_utf8_lossy(&output.stderr)
            .matches("is skipped")
            .count(),
        2,
        "{output:?}"
    );

    let topics = broker.line("topic list");
    let topics: Vec<_> = topics
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["topic"] != "__audit")
        .collect();
    assert_eq!(
        (topics.len(), &topics[0]["configs"]["retention.ms"]),
        (1, &json!("2592000000"))
    );

    broker.ok(
        &["acl", "create", "a\u{ffff}b", "read", "group:\u{fffe}'\"g"],
        b"",
    );
    let exported = broker.ok(&["export"], b"");
    assert_eq!(
        broker.json(&["apply", "-f", "-"], &exported)["changes"],
        json!([])
    );
}
