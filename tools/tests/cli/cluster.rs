//! Tests sequences of everyday commands against a broker process.

use crate::common::{Broker, line_with};
use crate::wording::{assert_wording, without_numbers};
use serde_json::Value;

#[test]
fn produce_and_consume_preserve_every_byte() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "bytes", "--partitions", "1"], b"");
    let mut input =
        b"carriage\rreturn\r\n\nno utf-8: \xff\xfe\0\nunicode \xe2\x80\xa8 line ends\x0b\x0c\x85\n"
            .to_vec();
    input.extend(std::iter::repeat_n(b'x', 1_000_000));
    input.extend(b"\nthe last line has no end");

    let produced = broker.json(&["produce", "bytes"], &input);
    assert_eq!(produced["records"], 6);
    assert_eq!(produced["partitions"][0]["last_offset"], 5);

    let mut output = broker.ok(&["consume", "bytes", "--until-end"], b"");
    assert_eq!(
        output.pop(),
        Some(b'\n'),
        "consume ends every record with a newline"
    );
    assert!(output == input, "the bytes differ");

    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        broker.ok(&["produce", "packed", "-z", codec, "-p", "0"], &input);
    }

    let output = broker.ok(
        &["consume", "packed", "-p", "0", "--until-end", "-f", "%s\\n"],
        b"",
    );
    assert!(
        output == [&input[..], b"\n"].concat().repeat(4),
        "the bytes differ"
    );
}

#[test]
fn records_are_found_by_offset_time_and_key() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t", "-p", "3"], b"");
    broker.ok(
        &["produce", "t", "--key-separator", ":", "-H", "source=test"],
        b"a:1\nb:2\na:3\nnone\n",
    );

    let lines = |args: &[&str]| {
        let output = broker.ok(&[&["consume", "t", "--until-end"], args].concat(), b"");
        let mut lines: Vec<String> = String::from_utf8(output)
            .expect("text")
            .lines()
            .map(str::to_owned)
            .collect();
        lines.sort();
        lines
    };
    assert_eq!(
        lines(&["-f", "%k=%s %h\\n"]),
        [
            "=none source=test",
            "a=1 source=test",
            "a=3 source=test",
            "b=2 source=test"
        ]
    );
    assert_eq!(lines(&["--from", "@-1h"]), ["1", "2", "3", "none"]);
    assert_eq!(lines(&["--from", "end"]), Vec::<String>::new());

    let to_come = broker.run(
        &[
            "consume",
            "t",
            "--until-end",
            "--from",
            "@2100-01-01T00:00:00Z",
        ],
        b"",
    );
    let said = String::from_utf8_lossy(&to_come.stderr);
    assert!(to_come.status.success(), "{said}");
    assert_wording("consume from a future time", &said);

    let partition = raftline_client::partition_of_key(b"a", 3).to_string();
    let of_partition = lines(&["-p", &partition, "-f", "%k%o %s\\n"]);
    assert!(of_partition.contains(&"a0 1".into()), "{of_partition:?}");
    assert_eq!(
        broker.ok(&["consume", "t", "-p", &partition, "-n", "1"], b""),
        b"1\n"
    );

    let error = broker.failure(
        &["consume", "t", "-p", &partition, "--from", "99"],
        b"",
        "offset_out_of_range",
    );
    assert!(error.contains("99"), "{error}");
    assert_wording("consume beyond one partition", &without_numbers(&error));

    let error = broker.failure(
        &["consume", "t", "--from", "99999999", "--until-end"],
        b"",
        "offset_out_of_range",
    );
    assert!(error.contains("99999999"), "{error}");
    assert_wording("consume beyond every partition", &without_numbers(&error));

    let document = broker.ok(&["consume", "t", "-n", "4", "-o", "json"], b"");
    let values: Vec<Value> = document
        .split(|byte| *byte == b'\n')
        .filter(|line| !line.is_empty())
        .map(|line| serde_json::from_slice(line).expect("a document"))
        .collect();
    assert_eq!(values.len(), 4);
    assert!(
        values
            .iter()
            .all(|record| record["headers"][0]["value"] == "test")
    );
}

#[test]
fn topics_are_created_altered_and_deleted() {
    let broker = Broker::start();
    let create = [
        "topic",
        "create",
        "orders",
        "-p",
        "2",
        "--config",
        "retention.ms=60000",
    ];
    assert_eq!(broker.json(&create, b"")["partitions"], 2);
    broker.assert_fails(&create, b"", "topic_exists");
    assert_eq!(
        broker.json(&[&create[..], &["--if-not-exists"]].concat(), b"")["created"],
        false
    );

    for flag in ["--reset", "--config"] {
        let name = if flag == "--reset" {
            "nosuch"
        } else {
            "nosuch=1"
        };
        let message = broker.assert_fails(
            &["topic", "alter", "orders", flag, name],
            b"",
            "invalid_config",
        );
        assert!(message.contains(" retention.ms"), "{message}");
    }

    broker.ok(
        &[
            "topic",
            "alter",
            "orders",
            "--partitions",
            "4",
            "--reset",
            "retention.ms",
        ],
        b"",
    );

    let again = broker.json(&["topic", "alter", "orders", "--partitions", "4"], b"");
    assert_eq!(again["altered"], false, "it has them already");

    let described = broker.json(&["topic", "describe", "orders"], b"");
    assert_eq!(
        described["partitions"]
            .as_array()
            .expect("partitions")
            .len(),
        4
    );

    let retention = described["configs"]
        .as_array()
        .expect("configs")
        .iter()
        .find(|config| config["name"] == "retention.ms");
    assert_eq!(retention.expect("there")["is_default"], true);
    assert!(
        broker
            .refused(
                &["topic", "alter", "orders", "-c", "retention.ms=never"],
                b""
            )
            .contains("retention.ms")
    );
    assert!(
        broker
            .refused(&["topic", "alter", "orders"], b"")
            .contains("--config")
    );
    assert!(
        broker
            .refused(&["topic", "create", "a/b"], b"")
            .contains("a/b")
    );
    broker.assert_fails(
        &["partition", "describe", "orders/7"],
        b"",
        "unknown_partition",
    );
    assert_eq!(
        broker.json(&["partition", "describe", "orders/0"], b"")["replicas"][0]["role"],
        "leader"
    );
    assert_eq!(broker.json(&["topic", "list"], b"")[0]["topic"], "orders");

    broker.ok(&["topic", "delete", "orders"], b"");
    assert!(
        broker
            .refused(&["topic", "describe", "orders"], b"")
            .contains("orders")
    );

    let node = &broker.json(&["cluster", "nodes"], b"")[0];
    assert_eq!(
        (&node["alive"], &node["messages_dropped"]["damaged"]),
        (&true.into(), &0.into())
    );

    let trusted = broker.json(&["cluster", "trust-clock", "1"], b"")["wall_time_ms"].as_i64();
    assert!(
        trusted.is_some_and(|ms| ms > 1_700_000_000_000),
        "what the clock says: {trusted:?}"
    );

    let levels = broker.json(&["cluster", "upgrade", "status"], b"");
    let level = levels["feature_level"].as_u64().expect("a level");
    assert!(
        level >= 2 && levels["brokers"][0]["feature_level_max"] == level,
        "{levels}"
    );
    assert_eq!(
        broker.json(&["cluster", "upgrade", "finalize"], b"")["feature_level"],
        level
    );
    let error = broker.failure(
        &["cluster", "upgrade", "finalize", "--to", "1"],
        b"",
        "invalid_request",
    );
    assert_wording("finalize to a lower level", &without_numbers(&error));

    let beyond = (level + 1).to_string();
    let error = broker.failure(
        &["cluster", "upgrade", "finalize", "--to", &beyond],
        b"",
        "invalid_request",
    );
    assert_wording("finalize to an unknown level", &without_numbers(&error));
}

#[test]
fn bench_reports_results_and_the_logs_verify() {
    let broker = Broker::start();
    let short = [
        "--duration",
        "0.5",
        "--warmup",
        "0",
        "--size",
        "100",
        "--topic",
        "load",
    ];

    let produced = broker.json(
        &[&["bench", "produce", "--rate", "2000"], &short[..]].concat(),
        b"",
    );
    assert!(produced["records"].as_u64().expect("a count") > 0);
    assert!(produced["latency_us"]["p9999"].as_u64() >= produced["latency_us"]["p50"].as_u64());
    assert!(
        broker.json(&[&["bench", "e2e"], &short[..]].concat(), b"")["latency_us"]["p50"].as_u64()
            > Some(0)
    );

    let consumed = broker.json(&["bench", "consume", "--topic", "load"], b"");
    assert!(consumed["records"].as_u64() >= produced["records"].as_u64());

    let shared = broker.json(
        &[
            "bench",
            "consume",
            "--topic",
            "load",
            "--groups",
            "3",
            "--members",
            "2",
        ],
        b"",
    );

    assert_eq!(
        shared["records"].as_u64(),
        consumed["records"].as_u64().map(|records| 3 * records)
    );
    assert!(!String::from_utf8_lossy(&broker.ok(&["group", "list"], b"")).contains("bench-"));

    let data = broker.data().join("data");
    let data = data.to_str().expect("UTF-8");
    let verified = broker.ok(&["log", "verify", data, "-o", "json"], b"");
    assert!(!verified.is_empty() && !String::from_utf8_lossy(&verified).contains("\"damage\":\""));

    let dumped = broker.ok(&["log", "dump", data, "--group", "0", "-o", "json"], b"");
    assert!(
        String::from_utf8_lossy(&dumped).contains("load"),
        "the metadata log names the topic"
    );
    assert!(
        broker
            .refused(&["log", "dump", data, "--group", "99"], b"")
            .contains("99")
    );
}

#[test]
fn consumes_more_partitions_than_one_connection_has_streams() {
    let broker = Broker::start();
    broker.ok(
        &[
            "topic",
            "create",
            "wide",
            "--partitions",
            "300",
            "--timeout",
            "60",
        ],
        b"",
    );

    let lines = (0..3000)
        .map(|key| format!("{key}:v"))
        .collect::<Vec<_>>()
        .join("\n");
    broker.ok(
        &["produce", "wide", "--key-separator", ":", "--timeout", "60"],
        lines.as_bytes(),
    );

    let read = broker.json(&["bench", "consume", "--topic", "wide"], b"");
    assert_eq!(read["records"], 3000, "{read}");
}

#[test]
fn bench_generates_the_requested_load_and_reports_its_cost() {
    let broker = Broker::start();
    let page = broker.data().join("bench.html");
    let load = "--rate 400 --duration 1 --warmup 0 --topic mixed --topics 2 --partitions 2 --keys 3 --size 500 \
                --size-max 1500 --values text -z zstd --html";
    let log = broker.data().join("latencies.csv");
    let load: Vec<_> = load
        .split_whitespace()
        .chain(page.to_str())
        .chain(["--latency-log"])
        .chain(log.to_str())
        .collect();

    for (bench, until) in [("produce", ",acknowledged,"), ("e2e", ",consumed,")] {
        let result = broker.json(&[&["bench", bench], &load[..]].concat(), b"");
        let number = |path| {
            result
                .pointer(path)
                .and_then(|found| found.as_f64())
                .unwrap_or_else(|| panic!("{result}"))
        };
        assert!(
            (510.0..1490.0).contains(&(number("/bytes") / number("/records"))),
            "{result}"
        );
        assert!(
            number("/costs/brokers/cpu_seconds") > 0.0 && number("/costs/load_cpu_seconds") > 0.0,
            "{result}"
        );
        assert!(
            number("/costs/brokers/sync_rounds") > 0.0 && number("/timeline/1/from_second") > 0.0,
            "{result}"
        );

        let lines = std::fs::read_to_string(&log).expect("a log");
        assert!(
            lines.starts_with("due_unix_us,until,latency_us\n"),
            "{lines}"
        );

        let unsent = result["unsent"].as_u64().expect("a count");
        assert_eq!(lines.matches(until).count() as u64 + unsent, 400, "{lines}");

        let html = std::fs::read_to_string(&page).expect("a page");
        assert!(
            html.contains(&format!("<h1>raftline bench {bench}"))
                && html.matches("<svg").count() == 3,
            "{html}"
        );
        assert!(
            !html.contains("NaN") && !html.contains("src=") && !html.contains("href="),
            "{html}"
        );
    }

    let read = broker.ok(
        &[
            "consume",
            "mixed-2",
            "--from",
            "start",
            "--until-end",
            "-o",
            "json",
        ],
        b"",
    );
    let read = String::from_utf8_lossy(&read);

    assert!(
        read.contains("key-2") && !read.contains("key-3") && read.contains("GET /shop"),
        "{read}"
    );
    broker.assert_fails(
        &["bench", "produce", "--size-max", "9"],
        b"",
        "invalid_argument",
    );
    let message = broker.assert_fails(&["bench", "e2e", "--latency-log", "/dev/full"], b"", "io");
    assert!(message.contains("/dev/full"), "{message}");
}

#[test]
fn consume_from_an_offset_that_only_some_partitions_have() {
    let broker = Broker::start();
    broker.ok(&["topic", "create", "t", "-p", "2"], b"");
    let lines = |count: usize| "x\n".repeat(count).into_bytes();
    broker.ok(&["produce", "t", "-p", "0"], &lines(20));
    broker.ok(&["produce", "t", "-p", "1"], &lines(5));

    let from = |offset: &str, more: &[&str]| {
        let args = ["consume", "t", "--from", offset, "-f", "%p/%o "];
        let output = broker.run(&[&args, more].concat(), b"");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        (
            output.status.code(),
            text(output.stdout),
            text(output.stderr),
        )
    };

    for more in [
        &["--until-end"][..],
        &["-n", "2"],
        &["--until-end", "-g", "g"],
    ] {
        let (code, out, said) = from("18", more);
        assert_eq!(
            (code, out.as_str()),
            (Some(0), "0/18 0/19 "),
            "{more:?}: {said}"
        );
        assert_wording(
            "consume from an offset that one partition lacks",
            &line_with(&said, "t/1"),
        );
    }

    let (code, out, said) = from("20", &["--until-end"]);
    assert_eq!(
        (code, out.as_str()),
        (Some(0), ""),
        "nothing yet, and no mistake: {said}"
    );

    broker.assert_fails(
        &["consume", "t", "--from", "21", "--until-end"],
        b"",
        "offset_out_of_range",
    );

    broker.assert_fails(
        &["consume", "t", "--from", "21", "--until-end", "-g", "h"],
        b"",
        "offset_out_of_range",
    );
}
