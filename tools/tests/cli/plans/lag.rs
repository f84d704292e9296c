//! A group has the same lag in the CLI, the console, `explain` and the metrics.

use super::{apply, console, fill, plan};
use crate::common::Broker;
use serde_json::{Value, json};
use std::io::{Read, Write};

fn metric(broker: &Broker, name: &str) -> Value {
    let address = std::fs::read_to_string(broker.data().join("data/http.addr")).unwrap();
    let mut stream = std::net::TcpStream::connect(address.trim()).unwrap();
    write!(
        stream,
        "GET /metrics HTTP/1.0\r\nHost: {}\r\n\r\n",
        address.trim()
    )
    .unwrap();

    let mut text = String::new();
    stream.read_to_string(&mut text).unwrap();
    let prefix = format!(r#"raftline_group_{name}_records{{group="g"}} "#);
    let value = text
        .lines()
        .find_map(|line| line.strip_prefix(&prefix))
        .expect(&text);
    value.trim_end_matches(".0").parse().unwrap()
}

/// Checks the lag, the records without a commit, the deleted records and the verdict.
fn assert_lag(broker: &Broker, figures: [u64; 3], title: &str, tone: &str) {
    let expected = json!(figures);
    let cli = broker.line("group describe g");
    let report = console(broker, "GET", "group-lag?name=g", &Value::Null);

    assert_eq!(
        json!([
            cli["lag"],
            cli["uncommitted_records"],
            cli["deleted_unread_records"]
        ]),
        expected
    );
    assert_eq!(
        json!([
            report["lag"],
            report["uncommitted_records"],
            report["deleted_records"]
        ]),
        expected
    );
    assert_eq!(
        json!(["lag", "uncommitted", "deleted_unread"].map(|name| metric(broker, name))),
        expected
    );
    assert_eq!(broker.line("group list")[0]["lag"], figures[0]);
    assert_eq!(
        console(broker, "GET", "groups", &Value::Null)["rows"][0]["lag"],
        figures[0]
    );
    assert!(
        broker
            .text(&["explain", "lag", "g"], b"")
            .contains(&format!("is {} records behind", figures[0]))
    );

    assert_eq!(cli["verdict"], title);
    assert_eq!(
        (&report["verdict"]["title"], &report["verdict"]["tone"]),
        (&json!(title), &json!(tone))
    );
}

#[test]
fn deleted_and_uncommitted_records_are_never_hidden() {
    let broker = Broker::start();
    broker.line("topic create t -p 2");
    fill(&broker, "t", 0, 100);
    broker.line("group reset g --new --topic t -p 0 --to-latest");
    assert_lag(&broker, [0, 0, 0], "Caught up.", "GOOD");

    fill(&broker, "t", 1, 500);
    assert_lag(
        &broker,
        [0, 500, 0],
        "Some partitions have no commit.",
        "INFO",
    );

    broker.line("group reset g --topic t --to-earliest");
    broker.line("topic delete-records t --before 70 --yes");
    assert_lag(
        &broker,
        [460, 0, 140],
        "Unread records were deleted.",
        "WARN",
    );
}

#[test]
fn the_lag_in_time_covers_every_partition() {
    const HOUR_MS: u64 = 3_600_000;

    let broker = Broker::start();
    broker.line("topic create t -p 120");
    broker.line("group reset g --new --topic t --to-latest");
    for partition in 0..5 {
        fill(&broker, "t", partition, 50);
    }

    let now = u64::try_from(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap();
    let old = json!({ "value": "v", "timestamp": now - 3 * HOUR_MS });
    broker.ok(
        &["produce", "t", "--json", "--partition", "115"],
        old.to_string().as_bytes(),
    );

    raftline_wait::eventually("the lag in time", || {
        let ages = [
            broker.line("group describe g"),
            console(&broker, "GET", "group-lag?name=g", &Value::Null),
        ];
        ages.iter()
            .all(|it| it["lag_ms"].as_u64().is_some_and(|age| age / HOUR_MS == 3))
    });
}

#[test]
fn an_offset_outside_the_log_has_one_result() {
    let broker = Broker::start();
    broker.line("topic create t -p 2");
    fill(&broker, "t", 0, 10);
    fill(&broker, "t", 1, 3);

    for (kind, is_share) in [("group", false), ("share", true)] {
        let reset = |offset: u64| {
            let selections = json!([{ "topics": ["t"], "offset": offset }]);
            json!({ "reset_offsets": { "group": kind, "is_share": is_share, "is_new": true, "selections": selections } })
        };
        let arguments = |offset| {
            [
                kind,
                "reset",
                kind,
                "--new",
                "--topic",
                "t",
                "--to-offset",
                offset,
            ]
        };

        let message = broker.failure(&arguments("11"), b"", "offset_out_of_range");
        assert_eq!(apply(&broker, &[&reset(11)])["message"], message);

        let warning = "t/1 has no offset 5, so 3 is used";
        assert_eq!(
            plan(&broker, &reset(5))["plans"][0]["warnings"],
            json!([warning])
        );
        assert!(
            String::from_utf8_lossy(&broker.run(&arguments("5"), b"").stderr).contains(warning)
        );
    }
}
