//! Tests of what a new user tries first: loading a spreadsheet, setting up a queue, a transaction and a lock.

use crate::common::{Broker, RAFTLINE, line_with};
use serde_json::{Value, json};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_schema_gives_csv_cells_their_types() {
    let broker = Broker::start();
    let avro = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"string"},
        {"name":"total","type":{"type":"bytes","logicalType":"decimal","precision":10,"scale":2}},
        {"name":"day","type":{"type":"int","logicalType":"date"}}]}"#;
    let protobuf =
        "syntax = \"proto3\"; message Order { string id = 1; double total = 2; string day = 3; }";
    let json_schema = r#"{"properties":{"id":{"type":"string"},"total":{"type":"number"},"day":{"type":"string"}}}"#;
    let plain = json!({ "id": "7", "total": 19.99, "day": "1970-01-03" });

    for (name, schema, expected) in [
        (
            "o.avsc",
            avro,
            json!({ "id": "7", "total": "19.99", "day": 2 }),
        ),
        ("o.proto", protobuf, plain.clone()),
        ("o.json", json_schema, plain),
    ] {
        let file = broker.data().join(name);
        std::fs::write(&file, schema).unwrap();
        broker.ok(&["schema", "register", name, file.to_str().unwrap()], b"");

        let produce = [
            "produce",
            name,
            "--csv",
            "--schema",
            name,
            "--key-column",
            "id",
        ];
        let rows = "ID;Total;Day\n7;19,99;1970-01-03\n";
        let message = broker.failure(
            &produce,
            format!("{rows}8;n/a;1970-01-03").as_bytes(),
            "invalid_input",
        );
        assert!(message.contains("line 3, column `Total`"), "{message}");
        broker.ok(&produce, rows.as_bytes());

        let stored = broker.text(
            &["consume", name, "--until-end", "--schema", "-f", "[%k,%s]"],
            b"",
        );
        assert_eq!(stored.parse::<Value>().unwrap(), json!([7, expected]));
    }
}

#[test]
fn a_transaction_commits_all_lines_or_none() {
    let broker = Broker::start();
    broker.ok(&words("topic create t -p 1"), b"");

    let produce = words("produce t --json --transactional-id load");
    broker.failure(
        &produce,
        b"{\"value\":\"aborted\"}\nbroken\n",
        "invalid_input",
    );
    broker.ok(&produce, b"{\"value\":\"kept\"}\n");

    assert_eq!(
        broker.text(&words("consume t -n 1 --isolation read-committed"), b""),
        "kept\n"
    );
}

#[test]
fn share_create_sets_up_a_queue() {
    let broker = Broker::start();
    let warnings = |line: &str| String::from_utf8(broker.run(&words(line), b"").stderr).unwrap();
    broker.ok(&words("produce jobs"), b"broken\n");

    let create = words("share create workers --retries 76 --backoff 2s --dlq dlq.jobs");
    assert_eq!(broker.json(&create, b"")["created_topic"], "dlq.jobs");
    let configs = broker.text(&words("share configs workers"), b"");
    assert!(line_with(&configs, "share.delivery.count.limit").contains("77"));

    let listed = broker.json(&words("share list"), b"");
    assert_eq!(listed[0]["group"], "workers");
    assert_eq!(listed[0]["members"], 0);
    broker.ok(&words("share describe workers"), b"");

    broker.ok(
        &words("share alter later -c share.delivery.count.limit=2"),
        b"",
    );
    let message = broker.failure(&words("share describe later"), b"", "group_not_found");
    assert!(message.contains("once a worker joins"), "{message}");

    broker.ok(&words("consume jobs --group readers -n 1"), b"");
    broker.failure(&words("share create readers"), b"", "group_type_mismatch");

    broker.ok(&words("consume jobs --share workers -n 1 --reject"), b"");
    assert_eq!(
        broker.text(&words("consume dlq.jobs -n 1"), b""),
        "broken\n"
    );

    broker.failure(&create, b"", "already_exists");
    assert!(
        warnings("share alter wrokers -c share.delivery.count.limit=2")
            .contains("does not exist yet")
    );
    assert!(
        warnings("share alter workers -c share.auto.offset.reset=earliest")
            .contains("reset its offsets")
    );
}

#[test]
fn a_held_lock_is_listed_and_the_wait_for_it_can_end() {
    let broker = Broker::start();
    let while_held = |line: &str| {
        let holder = vec!["lock", "a", "--", RAFTLINE, "-b", broker.address.as_str()];
        broker.run(&[holder, words(line)].concat(), b"")
    };
    assert_eq!(broker.json(&words("lock --list"), b""), json!([]));

    let locks: Value = serde_json::from_slice(&while_held("lock --list -o json").stdout).unwrap();
    assert_eq!(locks[0]["name"], "a");
    assert_eq!(locks[0]["waiting"], 0);
    assert!(locks[0]["holder"].as_str().unwrap().contains(" (pid "));
    assert_eq!(
        while_held("lock a --wait 10ms -- true").status.code(),
        Some(10)
    );
}

#[test]
fn near_misses_get_advice_and_offsets_are_clamped() {
    let broker = Broker::start();
    let usage = broker.run(&words("topic create --topic t"), b"").stderr;
    assert!(String::from_utf8_lossy(&usage).contains("without --topic"));

    broker.ok(&words("topic create t -p 2"), b"");
    let message = broker.failure(
        &words("topic alter t -c retention=1d"),
        b"",
        "invalid_config",
    );
    assert!(
        message.ends_with("retention.bytes or retention.ms?"),
        "{message}"
    );

    broker.ok(&words("produce t -p 0"), b"a\nb\nc\n");
    let reset = broker.json(&words("group reset g --new --topic t --to-offset 2"), b"");
    assert_eq!(reset["partitions"][0]["to_offset"], 2);
    assert_eq!(reset["partitions"][1]["to_offset"], 0);
}
