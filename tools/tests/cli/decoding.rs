//! Tests that records keep their meaning when they are read from other tools' files, displayed and searched.

use crate::common::{Broker, console_request, error_message};
use raftline_wait::eventually;
use serde_json::{Value, json};

const AVRO: &str = r#"{"type":"record","name":"Payment","fields":[{"name":"id","type":"long"},
    {"name":"at","type":["null",{"type":"long","logicalType":"timestamp-millis"}],"default":null},
    {"name":"paid","type":["null","boolean"],"default":null},
    {"name":"note","type":["null","string"],"default":null}]}"#;
const PROTOBUF: &str = r#"syntax = "proto3";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    message Payment {
        int64 id = 1; google.protobuf.Timestamp at = 2; google.protobuf.BoolValue paid = 3; optional string note = 4;
    }"#;
const JSON_SCHEMA: &str = r#"{"properties":{"id":{"type":"integer"},"at":{"type":["null","string"],"format":"date-time"},
    "paid":{"type":["null","boolean"]},"note":{"type":["null","string"]}}}"#;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command that must succeed, and returns its stdout and stderr.
fn run(broker: &Broker, command: &str, input: &str) -> [String; 2] {
    let output = broker.run(&words(command), input.as_bytes());
    assert!(output.status.success(), "{command}: {output:?}");
    [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap())
}

/// Registers a schema, and creates a topic of the same name. The name's extension gives the schema's type.
fn create(broker: &Broker, name: &str, schema: &str) {
    let file = broker.data().join(name);
    std::fs::write(&file, schema).unwrap();
    broker.ok(&["schema", "register", name, file.to_str().unwrap()], b"");
    broker.ok(&["topic", "create", name, "-p", "1"], b"");
}

fn decoded(broker: &Broker, topic: &str) -> Vec<Value> {
    let [lines, _] = run(broker, &format!("consume {topic} --until-end --schema"), "");
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

#[test]
fn avro_times_are_text_only_on_request() {
    let broker = Broker::start();
    create(&broker, "p.avsc", AVRO);
    let line = r#"{"at":"2026-11-22T08:30:00Z","id":1,"note":null,"paid":null}"#;
    run(&broker, "produce p.avsc --schema p.avsc", line);

    let [printed, _] = run(
        &broker,
        "consume p.avsc --until-end --schema --readable-times",
        "",
    );
    assert_eq!(printed.trim_end(), line);
    assert_eq!(decoded(&broker, "p.avsc")[0]["at"], 1_795_336_200_000_i64);
}

#[test]
fn a_database_export_is_read_with_every_kind_of_schema() {
    let broker = Broker::start();
    let export = "id,at,paid,note\n1,2026-11-22 08:30:00+00,t,\\N\n2,NULL,f,t\n";
    let local = "id,at,paid,note\n1,2026-11-22 03:30:00,Y,\n";
    let millis = 1_795_336_200_000_i64;
    let time = "2026-11-22T08:30:00Z";

    for (name, schema, first, second) in [
        (
            "p.avsc",
            AVRO,
            json!({ "id": 1, "at": millis, "paid": true, "note": null }),
            json!({ "id": 2, "at": null, "paid": false, "note": "t" }),
        ),
        (
            "p.proto",
            PROTOBUF,
            json!({ "id": "1", "at": time, "paid": true }),
            json!({ "id": "2", "paid": false, "note": "t" }),
        ),
        (
            "p.json",
            JSON_SCHEMA,
            json!({ "id": 1, "at": time, "paid": true, "note": null }),
            json!({ "id": 2, "at": null, "paid": false, "note": "t" }),
        ),
    ] {
        create(&broker, name, schema);
        let produce = format!("produce {name} --csv --schema {name}");
        let [_, warnings] = run(&broker, &produce, export);
        assert!(!warnings.contains("column"), "{warnings}");

        let message = broker.failure(&words(&produce), local.as_bytes(), "invalid_input");
        assert!(
            message.contains("line 2, column `at`") && message.contains("--time-zone"),
            "{message}"
        );

        let abbreviated = b"id,at\n1,2026-07-01 12:00:00 CEST\n";
        let message = broker.failure(&words(&produce), abbreviated.as_slice(), "invalid_input");
        assert!(
            message.contains("abbreviation") && message.contains("--time-zone"),
            "{message}"
        );

        run(&broker, &format!("{produce} --time-zone -05:00"), local);

        assert_eq!(decoded(&broker, name), [first.clone(), second, first]);
    }
}

#[test]
fn a_quoted_cell_in_a_string_field_is_never_null() {
    let broker = Broker::start();
    let export = r#"id,at,paid,note
1,,,
2,,,\N
"3","","",""
"4","\N","\N","\N"
"#;

    for (name, schema) in [
        ("p.avsc", AVRO),
        ("p.proto", PROTOBUF),
        ("p.json", JSON_SCHEMA),
    ] {
        create(&broker, name, schema);
        let produce = format!("produce {name} --csv --schema {name}");
        run(&broker, &produce, export);
        run(
            &broker,
            &format!("{produce} --text-column note"),
            "id,note\n5,\"\"\n",
        );

        let records = decoded(&broker, name);
        let notes: Vec<Option<&str>> = records
            .iter()
            .map(|record| record["note"].as_str())
            .collect();
        assert_eq!(
            notes,
            [None, None, Some(""), Some(r"\N"), Some("")],
            "{name}"
        );
        for record in &records {
            assert!(
                record["at"].is_null() && record["paid"].is_null(),
                "{record}"
            );
        }
    }
}

#[test]
fn files_without_a_schema_are_sent_whole_and_doubts_name_their_column() {
    let broker = Broker::start();
    run(&broker, "topic create t -p 1", "");
    run(
        &broker,
        "produce t --csv --columns name,item",
        "ann,tea\nbob,milk\n",
    );

    let file = ",ean,sizes\n0,4.00638E+12,\"38,40\"\n";
    let [_, warnings] = run(&broker, "produce t --csv --text-column sizes", file);
    for part in ["column 1 has no name", "column `ean`"] {
        assert!(warnings.contains(part), "{warnings}");
    }

    let [stored, _] = run(&broker, "consume t --until-end", "");
    assert_eq!(
        stored.lines().collect::<Vec<_>>(),
        [
            r#"{"name":"ann","item":"tea"}"#,
            r#"{"name":"bob","item":"milk"}"#,
            r#"{"ean":4.00638E+12,"sizes":"38,40"}"#
        ]
    );
}

#[test]
fn an_exported_union_keeps_its_branch() {
    let broker = Broker::start();
    let record = |name: &str| json!({ "type": "record", "name": name, "fields": [{ "name": "id", "type": "long" }] });
    create(
        &broker,
        "e.avsc",
        &json!([record("Created"), record("Deleted")]).to_string(),
    );

    let produce = "produce e.avsc --schema e.avsc";
    run(
        &broker,
        produce,
        "{\"Created\":{\"id\":7}}\n{\"Deleted\":{\"id\":7}}\n",
    );
    let [export, _] = run(
        &broker,
        "consume e.avsc --until-end --export --filter value.id==7",
        "",
    );
    run(&broker, &format!("{produce} --json"), &export);

    let [stored, _] = run(
        &broker,
        "consume e.avsc --until-end --value-decoder hex",
        "",
    );
    assert_eq!(stored, "0000000001000e\n0000000001020e\n".repeat(2));

    create(&broker, "p.avsc", AVRO);
    let times =
        "{\"id\":1,\"at\":\"2026-11-22T08:30:00Z\"}\n{\"id\":1,\"at\":{\"long\":1795336200000}}\n";
    run(&broker, "produce p.avsc --schema p.avsc", times);

    let expected = json!({ "id": 1, "at": 1_795_336_200_000_i64, "paid": null, "note": null });
    assert_eq!(decoded(&broker, "p.avsc"), [expected.clone(), expected]);
}

#[test]
fn a_search_sees_past_an_odd_field_and_counts_undecoded_records() {
    let broker = Broker::start();
    let schema = r#"syntax = "proto3"; import "google/protobuf/any.proto"; import "google/protobuf/duration.proto";
        message Job { int32 job_id = 1; google.protobuf.Any detail = 2; google.protobuf.Duration took = 3; }"#;
    create(&broker, "j.proto", schema);

    let odd = r#"{"jobId":1,"detail":{"@type":"x/other.Refund","@value":"CAE="},"took":"9s"}"#;
    let plain = r#"{"jobId":2,"took":"100s"}"#;
    run(
        &broker,
        "produce j.proto --schema j.proto",
        &format!("{odd}\n{plain}\n"),
    );

    for (filter, expected) in [("value.job_id==1", odd), ("value.took>'20s'", plain)] {
        let [found, warnings] = run(
            &broker,
            &format!("consume j.proto --until-end --schema --filter {filter}"),
            "",
        );
        assert_eq!(found.trim_end(), expected);
        assert!(!warnings.contains("decoded"), "{warnings}");
    }

    // A message that ends inside a field, and one with the unknown schema 99.
    let broken = "{\"value_base64\":\"AAAAAAEACA==\"}\n{\"value_base64\":\"AAAAAGMA\"}\n";
    run(&broker, "produce j.proto --json", broken);

    for (options, count) in [
        ("--filter value.jobId==2", 2),
        ("--filter value.jobId==2 --group g", 2),
        ("--filter value.jobId==2 --schema --skip-unreadable", 2),
        ("--filter value.detail.id==1", 3),
        ("--search absent", 3),
        ("--search absent --skip-unreadable", 3),
    ] {
        let command = format!("consume j.proto --until-end -o json {options}");
        let output = broker.run(&words(&command), b"");
        let warnings = String::from_utf8(output.stderr).unwrap();
        if options.contains("--skip-unreadable") {
            assert!(output.status.success(), "{options}: {warnings}");
        } else {
            assert_eq!(output.status.code(), Some(1), "{options}: {warnings}");
            error_message(&warnings, "incomplete");
        }

        let expected = format!("warning: {count} records could not be decoded");
        assert!(warnings.contains(&expected), "{options}: {warnings}");
    }

    let view = "messages?name=j.proto&ranges=0:0:4&condition=value.job_id%3D%3D1";
    let slice = eventually("one request to scan all records", || {
        let slice = console_request(&broker.data().join("data"), "GET", view, "");
        if slice["scans"][0]["next"] == 4 {
            Ok(slice)
        } else {
            Err(slice)
        }
    });
    assert_eq!(slice["rows"][0]["shown_value"]["text"], odd);
    assert_eq!(slice["scans"][0]["undecoded"], 2, "{slice}");
}

#[test]
fn a_csv_cell_that_may_be_a_list_stops_the_file() {
    let broker = Broker::start();
    run(&broker, "topic create t -p 1", "");

    let file = "id,rooms\n1,\"101,102\"\n2,\"7,8\"\n";
    broker.failure(&words("produce t --csv"), file.as_bytes(), "invalid_input");
    run(&broker, "produce t --csv --text-column rooms", file);

    let [values, _] = run(&broker, "consume t --until-end", "");
    assert_eq!(
        values,
        "{\"id\":1,\"rooms\":\"101,102\"}\n{\"id\":2,\"rooms\":\"7,8\"}\n"
    );
}

#[test]
fn a_csv_file_with_a_doubtful_header_or_encoding_needs_a_flag() {
    let broker = Broker::start();
    run(&broker, "topic create t -p 1", "");

    for (file, flag) in [
        (&b"ann,7\nbob,8\n"[..], "--columns=name,age"),
        (b"name,2026\ncy,9\n", "--header-line=1"),
        (b"city\n\xa3\xf3d\x9f\n", "--encoding=windows-1250"),
    ] {
        broker.failure(&["produce", "t", "--csv"], file, "invalid_input");
        broker.ok(&["produce", "t", "--csv", flag], file);
    }

    let [stored, _] = run(&broker, "consume t --until-end", "");
    assert_eq!(
        Vec::from_iter(stored.lines()),
        [
            r#"{"name":"ann","age":7}"#,
            r#"{"name":"bob","age":8}"#,
            r#"{"name":"cy","2026":9}"#,
            r#"{"city":"Łódź"}"#
        ]
    );
}
