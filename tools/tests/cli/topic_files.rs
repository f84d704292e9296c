//! Tests `raftline apply` and `raftline export`.

use crate::common::Broker;
use expect_test::expect;
use raftline_wait::eventually;
use serde_json::{Value, json};

const APPLY: [&str; 3] = ["apply", "-f", "-"];
const ACLS: &str = "--acls=log";

fn sample(extension: &str) -> String {
    format!(
        "{}/tests/topic_files/shop.{extension}",
        env!("CARGO_MANIFEST_DIR")
    )
}

fn run(broker: &Broker, line: &str) -> String {
    broker.text(&line.split(' ').collect::<Vec<_>>(), b"")
}

/// Applies a file from stdin, and returns the actions of its changes.
fn apply(broker: &Broker, flags: &[&str], file: impl AsRef<[u8]>) -> Vec<String> {
    let result = broker.json(&[&APPLY[..], flags].concat(), file.as_ref());
    let changes = result["changes"].as_array().unwrap();
    changes
        .iter()
        .map(|change| change["action"].as_str().unwrap().to_owned())
        .collect()
}

fn export(broker: &Broker) -> Value {
    broker.json(&["export"], b"")
}

#[test]
fn a_file_applies_as_soon_as_a_new_broker_listens() {
    let mut broker = Broker::unstarted();
    broker.start_no_wait(&[]);
    raftline_wait::eventually("the broker to listen", || {
        std::net::TcpStream::connect(&broker.address)
    });

    assert_eq!(apply(&broker, &[], "topics: [{name: first}]").len(), 1);
}

#[test]
fn every_format_applies_once_and_is_exported_again() {
    let mut broker = Broker::start_with(&[ACLS]);
    let empty = export(&broker);

    let plan = broker.text(&["apply", "--dry-run", "-f", &sample("yaml")], b"");
    expect![[r#"
        set compatibility of shop-item: FULL
        register schema of shop-item: AVRO
        register schema of orders-value: AVRO
        create topic orders: 2 partitions, 1 replica, max.message.bytes=2000000 (1.9 MiB), retention.ms=2592000000 (30d)
        create topic prices: 1 partition, cleanup.policy=compact, min.cleanable.dirty.ratio=0.25, preallocate=true
        set quota of user=ann,client-id=<default>: producer_byte_rate=10485760
        set quota of user=ann,client-id=<default>: request_percentage=12.5
        create ACL: deny User:bob read on group:shop- (prefixed) from 10.0.0.0/8
        create ACL: allow User:ann read on topic:orders (literal) from *
        create ACL: allow User:ann write on topic:orders (literal) from *
        Would make 10 changes
    "#]]
    .assert_eq(&plan);

    for extension in ["toml", "json"] {
        assert_eq!(
            broker.text(&["apply", "--dry-run", "-f", &sample(extension)], b""),
            plan
        );
    }
    assert_eq!(export(&broker), empty);

    let applied = broker.text(&["apply", "-f", &sample("yaml")], b"");
    assert_eq!(applied, plan.replace("Would make", "Made"));
    broker.kill_and_restart();

    for format in ["yaml", "toml", "json"] {
        let again = broker.json(&["apply", "-f", &sample(format)], b"");
        assert_eq!(again, json!({ "dry_run": false, "changes": [] }));

        let exported = broker.ok(&["export", "--format", format], b"");
        assert!(apply(&broker, &["--remove-acls"], exported).is_empty());
    }

    let copy = Broker::start_with(&[ACLS]);
    assert_eq!(apply(&copy, &[], run(&broker, "export")).len(), 10);
    assert_eq!(export(&copy), export(&broker));
}

/// Returns a topic's value of a config, and whether it is a default.
fn config(broker: &Broker, topic: &str, name: &str) -> Value {
    let described = broker.json(&["topic", "describe", topic, "--all"], b"");
    let mut configs = described["configs"].as_array().unwrap().iter();
    let config = configs.find(|config| config["name"] == name).unwrap();
    json!([config["value"], config["is_default"]])
}

#[test]
fn a_copy_keeps_the_values_that_its_original_inherits() {
    let original = Broker::start_with(&["--default-retention-ms=-1"]);
    run(&original, "topic create ledger -p 1");
    original.ok(&["schema", "register", "ids"], br#""long""#);
    run(&original, "schema config --set FULL");

    let file = run(&original, "export");
    assert!(apply(&original, &[], &file).is_empty());
    assert!(!file.contains("replicas"), "{file}");

    let copy = Broker::start_with(&[
        "--default-retention-bytes=1GiB",
        "--default-max-message-bytes=10000",
    ]);
    apply(&copy, &[], &file);
    copy.ok(&["produce", "ledger"], "x".repeat(20_000).as_bytes());
    assert_eq!(
        config(&copy, "ledger", "retention.ms"),
        json!(["-1", false])
    );
    assert_eq!(
        config(&copy, "ledger", "retention.bytes"),
        json!(["-1", false])
    );
    assert_eq!(
        config(&copy, "ledger", "cleanup.policy"),
        json!(["delete", true])
    );
    assert_eq!(export(&copy)["schemas"][0]["compatibility"], "FULL");
    assert!(apply(&copy, &[], &file).is_empty());
}

#[test]
fn a_second_run_resets_the_inherited_configs_of_a_half_created_topic() {
    let broker = Broker::start();
    run(&broker, "topic create ledger -p 1");
    let file = run(&broker, "export");

    run(&broker, "topic alter ledger -c cleanup.policy=delete");
    assert_eq!(apply(&broker, &[], &file).len(), 1);
    assert_eq!(run(&broker, "export"), file);
}

#[test]
fn a_copy_of_a_queue_delivers_waiting_jobs_and_writes_dead_letters() {
    let original = Broker::start();
    run(&original, "topic create jobs -p 1");
    run(
        &original,
        "share create workers --backoff 1s --dlq dlq.jobs",
    );
    run(
        &original,
        "share alter later -c share.delivery.count.limit=2",
    );

    let copy = Broker::start();
    for format in ["toml", "yaml", "json"] {
        let file = run(&original, &format!("export --format {format}"));
        assert_eq!(apply(&copy, &[], file).is_empty(), format != "toml");
    }
    for group in ["workers", "later"] {
        let command = format!("share configs {group}");
        assert_eq!(run(&copy, &command), run(&original, &command));
    }

    copy.ok(&["produce", "jobs"], b"waiting\n");
    let job = run(&copy, "consume jobs --share workers -n 1 --reject");
    assert_eq!(job, "waiting\n");
    assert_eq!(run(&copy, "consume dlq.jobs -n 1"), job);
}

#[test]
fn a_wrong_file_changes_nothing() {
    let broker = Broker::start_with(&["--bucket", "none"]);
    run(&broker, "topic create old -p 2");
    broker.ok(&["schema", "register", "ids"], br#""long""#);
    let before = export(&broker);

    let valid = "quotas: [{user: ann, producer_byte_rate: 1MB}]\ntopics: [{name: first}]\n---\n";
    for (wrong, code) in [
        ("topics: [{name: new, partitons: 1}]", "invalid_input"),
        ("topics: [{name: new, replicas: 2}]", "invalid_input"),
        ("topics: [{name: old, partitions: 1}]", "invalid_input"),
        (
            "groups: [{name: g, config: {share.delivery.count.limit: 0}}]",
            "invalid_input",
        ),
        (
            "groups: [{name: g, config: {share.delivery.limit: 1}}]",
            "invalid_input",
        ),
        (
            "acls: [{principal: ann, operations: [read], resources: [cluster]}]",
            "invalid_input",
        ),
        (
            "topics: [{name: new, config: {remote.storage.enable: true}}]",
            "invalid_input",
        ),
        (
            "topics: [{name: old, config: {retention.bytes: 1GB}}]",
            "not_confirmed",
        ),
        (
            r#"schemas: [{subject: ids, type: avro, schema: '"string"'}]"#,
            "invalid_input",
        ),
        (
            "schemas: [{subject: new, type: avro, schema: '{'}]",
            "schema_refused",
        ),
        (
            "schemas: [{subject: new, type: avro, file: missing.avsc}]",
            "io",
        ),
    ] {
        let message = broker.failure(&APPLY, format!("{valid}{wrong}").as_bytes(), code);
        assert!(
            message.starts_with("nothing was changed: ") && message.contains("stdin:4: "),
            "{message}"
        );
    }

    for empty in ["", "# only a comment\n", "{}"] {
        broker.failure(&APPLY, empty.as_bytes(), "invalid_input");
    }
    assert_eq!(export(&broker), before);
}

#[test]
fn flags_allow_the_deletion_of_records_and_acls() {
    let broker = Broker::start_with(&[ACLS]);
    run(&broker, "topic create orders unnamed -p 1 -c segment.ms=1h");
    run(&broker, "acl create ann read,write topic:orders");
    run(&broker, "acl create bob read topic:orders");

    let shorter = "topics: [{name: orders, partitions: 2, config: {retention.ms: 1d}}]";
    let planned = broker.json(&[&APPLY[..], &["--dry-run"]].concat(), shorter.as_bytes());
    assert_eq!(planned["changes"][0]["deletes_records"], true);
    broker.failure(&APPLY, shorter.as_bytes(), "not_confirmed");
    assert_eq!(
        apply(&broker, &["--allow-record-deletion"], shorter),
        ["alter_topic", "add_partitions"]
    );

    let fewer = "acls: [{principal: ann, operations: [read], resources: [topic:orders]}]";
    assert!(apply(&broker, &[], fewer).is_empty());
    assert_eq!(apply(&broker, &["--remove-acls"], fewer), ["remove_acl"]);

    expect![[r#"
        topics:
          - name: orders
            partitions: 2
            config:
              retention.ms: "86400000"
              segment.ms: "3600000"
            inherited:
              cleanup.policy: delete
              max.decompressed.message.bytes: "2147483639"
              max.message.bytes: "1048588"
              message.timestamp.after.max.ms: "3600000"
              message.timestamp.before.max.ms: "9223372036854775807"
              message.timestamp.type: CreateTime
              retention.bytes: "-1"
          - name: unnamed
            partitions: 1
            config:
              segment.ms: "3600000"
            inherited:
              cleanup.policy: delete
              max.decompressed.message.bytes: "2147483639"
              max.message.bytes: "1048588"
              message.timestamp.after.max.ms: "3600000"
              message.timestamp.before.max.ms: "9223372036854775807"
              message.timestamp.type: CreateTime
              retention.bytes: "-1"
              retention.ms: "604800000"
        acls:
          - principal: User:ann
            operations:
              - read
            resources:
              - topic:orders
          - principal: User:bob
            operations:
              - read
            resources:
              - topic:orders
    "#]]
    .assert_eq(&run(&broker, "export --only topics,acls"));
}

#[test]
fn an_export_has_no_tables_or_passwords_and_keeps_odd_names() {
    let broker = Broker::start();
    run(&broker, "table create settings");
    broker.ok(
        &["user", "create", "ann", "--password-stdin"],
        b"a long secret\n",
    );
    broker.ok(&["produce", "no"], b"record\n");
    run(&broker, "consume no --group readers --until-end");

    let odd = "a\"\\\n#: \u{1b}\u{202e}😀b";
    let file = json!({
        "quotas": [{ "user": "User:User:bob", "client-id": odd, "consumer_byte_rate": 1 }]
    });
    apply(&broker, &[], file.to_string());

    let exported = export(&broker);
    assert_eq!(exported["topics"].as_array().unwrap().len(), 1);
    assert_eq!(exported["topics"][0]["name"], "no");
    assert_eq!(exported["quotas"][0]["client-id"], odd);

    for format in ["yaml", "toml", "json"] {
        let text = broker.text(&["export", "--format", format], b"");
        assert!(!text.contains("ann") && !text.contains('\u{1b}'), "{text}");
        assert!(apply(&broker, &["--format", format], text).is_empty());
    }
}

#[test]
fn a_folder_may_hold_files_in_utf16_and_schemas() {
    let broker = Broker::start();
    let folder = tempfile::tempdir().unwrap();
    let save = |name: &str, bytes: &[u8]| std::fs::write(folder.path().join(name), bytes).unwrap();

    let kafka_topic = "\u{feff}kind: KafkaTopic\r\nmetadata:\r\n  name: events\r\n";
    let utf16: Vec<u8> = kafka_topic
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    save("events.YML", &utf16);

    let schemas =
        "\u{feff}schemas = [{subject = 'events-value', type = 'json', file = 'event.schema.json'}]";
    save("schemas.toml", schemas.as_bytes());
    save("event.schema.json", br#"{"type": "object"}"#);
    save(".hidden.yaml", b"wrong");
    save("README.md", b"wrong");

    let args = ["apply", "-f", folder.path().to_str().unwrap()];
    let applied = broker.json(&args, b"");
    assert_eq!(applied["changes"][0]["target"], "events-value");
    assert_eq!(applied["changes"][1]["target"], "events");

    save("huge.yaml", &vec![b' '; (16 << 20) + 1]);
    assert!(
        broker
            .failure(&args, b"", "invalid_input")
            .contains("16 MiB")
    );
}

#[test]
fn a_user_needs_permissions_only_for_the_named_topics() {
    let mut broker = Broker::start_with(&[ACLS]);
    run(&broker, "topic create hidden -p 1");
    run(
        &broker,
        "acl create ann describe,alter-configs topic:hidden",
    );
    run(
        &broker,
        "acl create ann describe-configs topic:hidden --deny",
    );
    run(
        &broker,
        "acl create ann create,describe,describe-configs topic:own",
    );
    broker.ok(
        &["user", "create", "ann", "--password-stdin"],
        b"a long secret\n",
    );

    let password = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&password, "a long secret").unwrap();
    let login = [
        "--username",
        "ann",
        "--password-file",
        password.path().to_str().unwrap(),
    ];
    let as_ann = [&APPLY[..], &login[..]].concat();

    broker.kill();
    broker.start_secured(&["--super-users=User:root"]);
    eventually("ann to create her topic", || {
        let output = broker.run(&as_ann, b"topics: [{name: own}]");
        if output.status.success() {
            Ok(())
        } else {
            Err(output)
        }
    });

    // Ann may change this retention, but cannot see whether the change deletes records.
    let shorter = b"topics: [{name: hidden, config: {retention.ms: 1}}]";
    let message = broker.failure(&as_ann, shorter, "not_authorized");
    assert!(message.contains("describe-configs"), "{message}");
}

#[test]
fn a_new_broker_takes_a_topic_as_soon_as_it_is_healthy() {
    let mut broker = Broker::unstarted();
    broker.start_no_wait(&[]);

    eventually("the broker to be healthy", || {
        broker.run(&["cluster", "health"], b"").status.success()
    });
    broker.ok(&APPLY, b"topics: [{name: audit, partitions: 1}]");
}
