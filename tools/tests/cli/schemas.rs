//! Tests `raftline schema`, and producing and consuming records with schemas.

use crate::common::Broker;
use crate::wording::assert_wording;
use serde_json::json;

const ORDER: &[u8] = br#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
const WITH_NOTE: &[u8] =
    br#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"note","type":"string","default":"-"}]}"#;
const WITHOUT_DEFAULT: &[u8] =
    br#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},{"name":"more","type":"string"}]}"#;

#[test]
fn subjects_are_registered_checked_and_deleted() {
    let broker = Broker::start();
    let registered = broker.json(&["schema", "register", "orders-value"], ORDER);
    assert_eq!(
        registered,
        json!({ "subject": "orders-value", "version": 1, "id": 1 })
    );

    let text = broker.text(&["schema", "register", "orders-value"], WITH_NOTE);
    assert_wording("register", &text);

    let said = broker.assert_fails(
        &["schema", "check", "orders-value"],
        WITHOUT_DEFAULT,
        "schema_refused",
    );
    assert!(said.contains("/fields/1"), "{said}");
    assert!(!said.contains("errorType"), "{said}");
    assert_wording(
        "check",
        &broker.text(&["schema", "check", "orders-value"], ORDER),
    );
    assert_eq!(
        broker
            .text(&["schema", "get", "--id", "1"], b"")
            .trim_end()
            .as_bytes(),
        ORDER
    );
    assert_eq!(
        broker
            .text(&["schema", "get", "orders-value"], b"")
            .trim_end()
            .as_bytes(),
        WITH_NOTE
    );

    let described = broker.text(&["schema", "describe", "orders-value"], b"");
    assert_wording("describe", &described);

    assert_eq!(
        broker.text(&["schema", "config", "orders-value", "--set", "none"], b""),
        "NONE\n"
    );

    broker.ok(&["schema", "check", "orders-value"], WITHOUT_DEFAULT);
    let reset = broker.text(&["schema", "config", "orders-value", "--reset"], b"");
    assert_wording("config --reset", &reset);

    let wrong = broker.refused(&["schema", "config", "--set", "SOME"], b"");
    assert!(wrong.contains("FULL_TRANSITIVE"), "{wrong:?}");

    let read_only = broker.json(&["schema", "mode", "--set", "READONLY"], b"");
    assert_eq!(
        read_only,
        json!({ "subject": "", "mode": "READONLY", "own": true })
    );
    assert!(
        !broker
            .run(&["schema", "delete", "orders-value"], b"")
            .status
            .success()
    );

    broker.ok(&["schema", "mode", "--reset"], b"");

    assert_eq!(
        broker.json(&["schema", "delete", "orders-value", "--version", "1"], b"")["versions"],
        json!([1])
    );
    assert_eq!(
        broker.json(&["schema", "list"], b""),
        json!([{ "subject": "orders-value", "versions": [2] }])
    );

    broker.ok(&["schema", "delete", "orders-value"], b"");
    broker.ok(&["schema", "delete", "orders-value", "--permanent"], b"");
    assert_eq!(
        broker.json(&["schema", "list", "--deleted"], b""),
        json!([])
    );

    broker.assert_fails(&["schema", "get", "orders-value"], b"", "schema_not_found");
}

#[test]
fn records_round_trip_through_their_schemas() {
    let broker = Broker::start();
    broker.ok(
        &[
            "topic",
            "create",
            "orders",
            "--partitions",
            "1",
            "--config",
            "confluent.value.schema.validation=true",
        ],
        b"",
    );

    broker.ok(&["schema", "register", "orders-value"], ORDER);
    let plain = broker.refused(&["produce", "orders"], b"{\"id\":1}\n");
    assert!(
        plain.contains("confluent.value.schema.validation"),
        "{plain:?}"
    );

    broker.ok(
        &["produce", "orders", "--schema", "orders-value"],
        b"{\"id\":1}\n{\"id\":2}\n",
    );
    broker.ok(&["schema", "register", "orders-value"], WITH_NOTE);
    broker.ok(
        &["produce", "orders", "--schema", "orders-value"],
        b"{\"id\":3,\"note\":\"hot\"}\n",
    );

    let said = broker.refused(
        &["produce", "orders", "--schema", "orders-value"],
        b"{\"id\":4}\n{\"id\":5,\"nota\":\"x\"}\n",
    );
    assert!(said.contains("line 2") && said.contains("`nota`"), "{said}");

    let read = broker.text(&["consume", "orders", "--schema", "--until-end"], b"");
    assert_eq!(
        read,
        "{\"id\":1}\n{\"id\":2}\n{\"id\":3,\"note\":\"hot\"}\n{\"id\":4,\"note\":\"-\"}\n"
    );

    let grouped = broker.text(
        &["consume", "orders", "--schema", "--group", "g", "-n", "2"],
        b"",
    );
    assert_eq!(grouped, "{\"id\":1}\n{\"id\":2}\n");

    let document = broker.json(
        &["consume", "orders", "--schema", "--from", "2", "-n", "1"],
        b"",
    );
    assert_eq!(document["value"], json!({ "id": 3, "note": "hot" }));

    broker.ok(&["topic", "create", "bought", "--partitions", "1"], b"");
    let file = b"syntax = \"proto3\"; package shop; message Item { string name = 1; } message Bought { Item item = 1; }";
    broker.ok(
        &["schema", "register", "bought-value", "--type", "protobuf"],
        file,
    );

    let which = [
        "produce",
        "bought",
        "--schema",
        "bought-value",
        "--schema-message",
        "shop.Bought",
    ];
    broker.ok(&which, b"{\"item\":{\"name\":\"tea\"}}\n");

    let read = broker.text(&["consume", "bought", "--schema", "--until-end"], b"");
    assert_eq!(read, "{\"item\":{\"name\":\"tea\"}}\n");
    broker.ok(&["produce", "bought"], b"plain\n");

    let unread = broker.refused(&["consume", "bought", "--schema", "--until-end"], b"");
    assert!(
        unread.contains("offset 1") && unread.contains("--skip-unreadable"),
        "{unread:?}"
    );

    broker.ok(&which, b"{\"item\":{\"name\":\"milk\"}}\n");
    let all = "{\"item\":{\"name\":\"tea\"}}\n{\"item\":{\"name\":\"milk\"}}\n";
    for more in [&[][..], &["--group", "readers"]] {
        let read = [
            &[
                "consume",
                "bought",
                "--schema",
                "--skip-unreadable",
                "--until-end",
            ],
            more,
        ]
        .concat();
        assert_eq!(broker.text(&read, b""), all);
    }
}

#[test]
fn floats_are_printed_even_if_a_later_record_is_undecodable() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t", "--partitions", "1"], b"");
    broker.ok(&["schema", "register", "t-value"], b"\"float\"");

    let produce = ["produce", "t", "--schema", "t-value"];
    broker.assert_fails(&produce, b"1e300\n", "schema_mismatch");

    let floats = "1.5\n\"-Infinity\"\n\"NaN\"\n";
    broker.ok(&produce, floats.as_bytes());
    broker.ok(&["produce", "t"], b"plain\n");

    let read = broker.run(&["consume", "t", "--schema", "--until-end"], b"");
    assert_eq!(
        (read.status.code(), &*String::from_utf8_lossy(&read.stdout)),
        (Some(1), floats)
    );
}

#[test]
fn records_are_filtered_by_field_and_exported_unchanged() {
    let broker = Broker::start();
    let run = |command: &str, input: &str| {
        broker.text(&command.split(' ').collect::<Vec<_>>(), input.as_bytes())
    };
    run("topic create t --partitions 1", "");
    run("topic create copy --partitions 1", "");
    run(
        "schema register t-value",
        r#"{"type":"bytes","logicalType":"decimal","precision":9,"scale":2}"#,
    );
    run("produce t --schema t-value", "19.99\n\"1999\"\n5\n");

    for options in [
        "--filter value>100",
        "--search 99.0",
        "--filter value>100 --group g",
    ] {
        assert_eq!(
            run(&format!("consume t --schema -n 1 {options}"), ""),
            "\"1999.00\"\n"
        );
    }
    assert_eq!(run("consume t --schema -n 1 --group g", ""), "\"5.00\"\n");
    broker.failure(
        &["consume", "t", "--share", "s", "--search", "5"],
        b"",
        "invalid_argument",
    );

    run(
        "produce copy --json",
        &run("consume t --until-end --export", ""),
    );
    let stored = |topic| {
        run(
            &format!("consume {topic} --until-end --value-decoder hex"),
            "",
        )
    };
    assert_eq!(stored("copy"), stored("t"));
}

#[test]
fn an_edit_of_an_export_is_never_dropped() {
    let broker = Broker::start();
    let run = |command: &str, input: &str| {
        let output = broker.run(&command.split(' ').collect::<Vec<_>>(), input.as_bytes());
        assert!(output.status.success(), "{command}: {output:?}");
        [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
    };
    broker.ok(&["schema", "register", "t-value"], ORDER);
    run("topic create t --partitions 1", "");
    run("produce t --schema t-value --key ab", r#"{"id":1}"#);

    let [export, _] = run("consume t --until-end --export", "");
    let spaced = export.replace(r#""id":1"#, r#""id": 1"#);
    let edited = export.replace(r#""id":1"#, r#""id":2"#);
    let keyed = |number: u8| {
        let key = format!(r#""key_base64":"AAc=","key_decoded":"{number}""#);
        export.replace(r#""key":"ab""#, &key)
    };

    for (input, field) in [(&edited, "value_decoded"), (&keyed(8), "key_decoded")] {
        let message = broker.failure(
            &["produce", "t", "--json"],
            input.as_bytes(),
            "invalid_input",
        );
        assert!(message.contains(field), "{message}");
    }

    for (flags, input) in [
        ("--json", export.clone()),
        ("--json", spaced),
        ("--json", keyed(7)),
        ("--json --schema t-value", edited),
    ] {
        let [_, stderr] = run(&format!("produce t {flags}"), &input);
        assert_eq!(stderr, "", "{input}");
    }

    let [values, _] = run("consume t --until-end --schema", "");
    assert_eq!(values, "{\"id\":1}\n".repeat(4) + "{\"id\":2}\n");

    let unknown_schema = r#"{"value_base64":"AAAAAGMC","value_schema_id":99,"value_decoded":1}"#;
    let [_, stderr] = run("produce t --json", unknown_schema);
    assert!(stderr.contains("cannot be checked"), "{stderr}");
}
