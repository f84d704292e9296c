//! Tests the topic commands, units in arguments, and the input formats of Kafka's tools.

use crate::common::three::ThreeBrokers;
use crate::common::{Broker, cli_command};
use crate::wording::assert_wording;
use raftline_wait::eventually;
use serde_json::{Value, json};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn topic_names(broker: &Broker) -> Vec<String> {
    let listed = broker.json(&["topic", "ls"], b"");
    let names = listed
        .as_array()
        .unwrap()
        .iter()
        .map(|topic| topic["topic"].as_str().unwrap().to_owned());
    let mut names: Vec<_> = names.filter(|name| !name.starts_with("__")).collect();
    names.sort();
    names
}

#[track_caller]
fn assert_refused(broker: &Broker, line: &str, typed: &str, code: &str) {
    broker.assert_fails(&words(line), typed.as_bytes(), code);
}

#[test]
fn several_topics_are_created_and_deleted_at_once() {
    let broker = Broker::start();
    let run = |line| broker.json(&words(line), b"");
    assert_eq!(
        run("topic create a -p 1"),
        json!({ "topic": "a", "partitions": 1, "created": true })
    );
    assert_eq!(
        run("topic create b t-{1..3} -p 1")[3],
        json!({ "topic": "t-3", "partitions": 1, "created": true })
    );
    assert_refused(
        &broker,
        "topic create new segment.ms=1",
        "",
        "invalid_argument",
    );

    let partly = broker.run(&words("topic create a xt-1 -p 1 -o json"), b"");
    let outcomes: Value = serde_json::from_slice(&partly.stdout).unwrap();
    assert_eq!(
        (
            partly.status.code(),
            &outcomes[0]["created"],
            &outcomes[1]["created"]
        ),
        (Some(1), &json!(false), &json!(true))
    );

    assert_refused(&broker, "topic delete -r t-.*", "y\n", "not_confirmed");
    assert_refused(&broker, "topic delete t-*", "", "invalid_argument");
    assert_refused(&broker, "topic delete -r t-* --yes", "", "unknown_topic");
    assert_eq!(
        broker
            .text(&words("topic delete -r t-.* --dry-run"), b"")
            .matches("Would delete topic t-")
            .count(),
        3
    );
    assert_eq!(
        topic_names(&broker),
        ["a", "b", "t-1", "t-2", "t-3", "xt-1"]
    );

    run("topic delete -r t-.* --yes");
    assert_eq!(topic_names(&broker), ["a", "b", "xt-1"]);
    assert_eq!(
        run("topic delete a"),
        json!({ "topic": "a", "deleted": true })
    );
    assert_eq!(
        run("topic delete a b --if-exists"),
        json!([{ "topic": "a", "deleted": false }, { "topic": "b", "deleted": true }])
    );
    assert_eq!(topic_names(&broker), ["xt-1"]);
}

#[test]
fn records_are_deleted_by_offset_time_and_file() {
    let broker = Broker::start();
    broker.ok(&words("topic create t -p 2"), b"");
    broker.ok(&words("produce t -p 0 --timestamp -2h"), b"a\nb\nc\n");
    broker.ok(&words("produce t -p 0"), b"d\ne\n");
    broker.ok(&words("produce t -p 1"), b"z\n");

    let left = || {
        ["0", "1"]
            .map(|it| broker.text(&words(&format!("consume t --until-end -f %s -p {it}")), b""))
            .concat()
    };
    let delete = |flags: &str, typed: &str| {
        broker.json(
            &words(&format!("topic delete-records {flags}")),
            typed.as_bytes(),
        )
    };

    assert_eq!(delete("t --before end --dry-run", "")["records"], 6);
    assert_refused(
        &broker,
        "topic delete-records t --before end",
        "",
        "not_confirmed",
    );
    assert_refused(
        &broker,
        "topic delete-records t --before 2 -y",
        "",
        "offset_out_of_range",
    );
    assert_refused(
        &broker,
        "topic delete-records t -p 0,2 --before 1 -y",
        "",
        "unknown_partition",
    );
    assert_eq!(left(), "abcdez");

    let expected = json!([{ "topic": "t", "partition": 0, "previous_start_offset": 0, "start_offset": 1, "records": 1 }]);
    assert_eq!(delete("t -p 0 --before 1 -y", "")["partitions"], expected);
    assert_eq!(delete("t --before -1h -y", "")["records"], 2);
    assert_eq!(left(), "dez");
    assert_eq!(
        delete("t --before 0", "")["records"],
        0,
        "there is nothing to confirm"
    );

    let entry =
        |partition, offset| json!({ "topic": "t", "partition": partition, "offset": offset });
    let file = |entries: [Value; 2]| {
        format!(
            "\u{feff}{}\r\n",
            json!({ "partitions": entries, "version": 1 })
        )
    };

    let from_stdin = "topic delete-records --offset-json-file - -y";
    assert_refused(
        &broker,
        from_stdin,
        &file([entry(0, 4), entry(0, 5)]),
        "invalid_input",
    );
    assert_refused(
        &broker,
        from_stdin,
        &file([entry(0, 4), entry(1, -2)]),
        "invalid_input",
    );

    delete(
        "--offset-json-file - -y",
        &file([entry(0, 4), entry(1, -1)]),
    );
    assert_eq!(left(), "e");
    assert_eq!(broker.json(&words("topic list"), b"")[0]["records"], 1);

    broker.ok(&words("topic alter t -c cleanup.policy=compact"), b"");
    assert_refused(
        &broker,
        "topic delete-records t --before end --dry-run",
        "",
        "invalid_state",
    );
}

#[test]
fn topic_list_counts_one_replica_of_each_partition() {
    let three = ThreeBrokers::start(3);
    three.write("t", &format!("{}\n", "x".repeat(1000)).repeat(100));
    let (_, listed) = three.run(&["topic", "list"]);
    assert_eq!(listed[0]["records"], 100);
    assert!(
        (100_000..150_000).contains(&listed[0]["size_bytes"].as_u64().unwrap()),
        "{listed}"
    );

    eventually("the same size in top", || {
        let (_, top) = three.run(&words("top --interval 1 --sort size"));
        let size = |field: &str| top["topics"][0][field].as_f64().unwrap_or(0.0);
        let is_one_replica = (100_000.0..150_000.0).contains(&size("replica_size_bytes"));
        if is_one_replica && size("size_bytes") >= 300_000.0 {
            Ok(())
        } else {
            Err(top.to_string())
        }
    });

    let text = three.text(&["topic", "list"]);
    assert!(
        text.contains("RECORDS") && text.contains(" 100 ") && text.contains("KiB"),
        "{text}"
    );
}

#[test]
fn configs_take_units_and_describe_shows_the_changed_ones() {
    let broker = Broker::start();
    let configs = |topic| broker.json(&["topic", "configs", topic], b"");
    let value = |topic, name| {
        configs(topic)
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["name"] == name)
            .unwrap()["value"]
            .clone()
    };

    broker.ok(
        &words("topic create t -c retention.ms=14d -c retention.bytes=1GB --timeout 1m"),
        b"",
    );
    broker.ok(&words("topic alter t -c segment.bytes=64MiB"), b"");
    broker.ok(&words("table create kv -c segment.ms=1h30m"), b"");
    assert_eq!(
        [
            value("t", "retention.ms"),
            value("t", "retention.bytes"),
            value("t", "segment.bytes"),
            value("kv", "segment.ms")
        ],
        ["1209600000", "1000000000", "67108864", "5400000"]
    );
    assert_refused(
        &broker,
        "topic alter t -c retention.ms=1GB",
        "",
        "invalid_argument",
    );
    assert_refused(
        &broker,
        "topic alter t -c retention.bytes=1G",
        "",
        "invalid_argument",
    );

    broker.ok(&words("produce t --linger-ms 0.005s -H wait.ms=7d"), b"x");
    assert_eq!(
        broker.text(&words("consume t -n 1 -f %h"), b""),
        "wait.ms=7d",
        "a header is not a config"
    );

    let changed = broker.text(&words("topic describe t"), b"");
    assert!(
        changed.contains("1209600000 (14d)") && !changed.contains("cleanup.policy"),
        "{changed}"
    );
    assert!(
        broker
            .text(&words("topic describe t --all"), b"")
            .contains("cleanup.policy")
    );
    assert_eq!(
        broker.json(&words("topic describe t"), b"")["configs"],
        configs("t")
    );
}

#[test]
fn broker_options_take_units() {
    let check = |flags: &str| {
        let line = format!("broker --dev --check {flags}");
        cli_command()
            .args(words(&line))
            .output()
            .unwrap()
            .status
            .success()
    };
    assert!(check(
        "--default-retention-ms 7d --default-retention-bytes 1GB --drain-timeout-ms 10m"
    ));
    assert!(!check("--drain-timeout-ms 11m"), "the limit is 10 minutes");
}

#[test]
fn short_broker_flag_works_and_kafkas_flag_gets_a_hint() {
    let broker = Broker::start();
    let run = |line: &str| cli_command().args(words(line)).output().unwrap();
    assert_eq!(
        run(&format!("topic ls -b {} -o json", broker.address)).stdout,
        b"[]\n"
    );

    for line in [
        "--bootstrap-server # topic list",
        "topic list --bootstrap-server=#",
        "produce t --broker-list #",
    ] {
        let output = run(&line.replace('#', &broker.kafka()));
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.code() == Some(2) && said.contains("--brokers HOST:PORT"),
            "{said}"
        );
    }
}

#[test]
fn produce_reads_the_json_of_kcat() {
    let broker = Broker::start();
    broker.ok(&words("topic create t -p 2"), b"");
    let line = |rest: &[u8]| {
        let place =
            br#"{"topic":"old","partition":1,"offset":7,"tstype":"create","ts":1795324400500,"broker":1,"#;
        [place, rest, b"}\n"].concat()
    };
    let lines = [
        line(br#""headers":["via","web","via",null],"key":"k","payload":"{\"a\":1}""#),
        line(br#""key":"k","payload":null"#),
        line(b"\"headers\":[\"id\",\"\xfe\"],\"key\":null,\"payload\":\"\xff\\u0000\\n\""),
    ];

    broker.ok(&words("produce t --json"), &lines.concat());
    let printed = broker.text(&words("consume t --until-end -o json"), b"");
    let records: Vec<Value> = printed.lines().map(|line| line.parse().unwrap()).collect();
    assert!(
        records
            .iter()
            .all(|it| it["partition"] == 1 && it["timestamp"] == 1_795_324_400_500_i64),
        "{printed}"
    );
    assert_eq!(
        records[0]["headers"],
        json!([{ "name": "via", "value": "web" }, { "name": "via", "value": null }])
    );
    assert_eq!(
        [&records[0]["key"], &records[0]["value"]],
        ["k", r#"{"a":1}"#]
    );
    assert_eq!(records[1].get("value"), Some(&Value::Null));
    assert_eq!(
        [
            &records[2]["value_base64"],
            &records[2]["headers"][0]["value_base64"]
        ],
        ["/wAK", "/g=="]
    );

    for (input, title) in [
        (
            line(br#""key":"k","payload":null,"payload_error":"no schema""#),
            "payload_error",
        ),
        (
            line(br#""payload":"a","value":"b""#),
            "both payload and value",
        ),
        (
            line(br#""headers":["via"],"payload":"a""#),
            "header without a value",
        ),
        (line(b"\"key\":\"\xff\""), "binary key"),
        (b"{\"payload\":\"K\xf6ln\"}".to_vec(), "Latin-1 payload"),
    ] {
        assert_wording(
            title,
            &broker.failure(&words("produce t --json"), &input, "invalid_input"),
        );
    }
}

#[test]
fn alter_warns_of_the_records_that_it_can_delete() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t", "-p", "1"], b"");
    broker.ok(&["produce", "t", "--timestamp=-2h"], b"a\nb");
    broker.ok(&["produce", "t", "--timestamp=-1m"], b"c");

    for (config, records) in [
        ("retention.ms=1d", None),
        ("retention.ms=1h", Some("2")),
        ("retention.ms=90m", None),
        ("retention.bytes=1GiB", Some("3")),
        ("retention.ms=30", Some("3")),
    ] {
        let output = broker.run(&["topic", "alter", "t", "--config", config], b"");
        let warning = String::from_utf8_lossy(&output.stderr);
        let counted = warning
            .split_once("up to ")
            .and_then(|(_, rest)| rest.split(' ').next());
        assert!(output.status.success(), "{warning}");
        assert_eq!(counted, records, "{config}: {warning}");
    }
}

#[test]
fn local_retention_without_tiering_gets_a_warning() {
    let broker = Broker::start();
    for line in [
        "topic create t -c local.retention.ms=1h",
        "topic alter t -c local.retention.bytes=1GB",
    ] {
        let output = broker.run(&words(line), b"");
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && said.contains("is not tiered"),
            "{line}: {said}"
        );
    }
}
