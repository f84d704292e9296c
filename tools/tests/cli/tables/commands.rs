//! `raftline table`, and a table's topic as other commands see it.

use crate::common::{Broker, cli_command};
use crate::wording::assert_wording;
use serde_json::{Value, json};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn tables_are_created_listed_and_described() {
    let broker = Broker::start();
    assert_eq!(
        broker.json(&words("table create kv --quota 64MiB"), b"")["created"],
        true
    );
    broker.assert_fails(&words("table create kv"), b"", "topic_exists");
    assert_eq!(
        broker.json(&words("table create kv --if-not-exists"), b"")["created"],
        false
    );

    broker.ok(&words("topic create plain"), b"");
    broker.assert_fails(
        &words("table create plain --if-not-exists"),
        b"",
        "already_exists",
    );

    broker.ok(&words("table put kv a 1"), b"");
    let listed = broker.text(&words("table list"), b"");
    assert!(
        listed.contains("\nkv ") && !listed.contains("plain"),
        "{listed}"
    );
    assert!(
        broker
            .json(&words("table list"), b"")
            .as_array()
            .unwrap()
            .iter()
            .any(|table| table["table"] == "kv")
    );

    let described = broker.json(&words("table describe kv"), b"");
    assert_eq!(
        ["revision", "keys", "quota_bytes"].map(|field| &described[field]),
        [2, 1, 64 << 20]
    );
    assert!(
        broker
            .text(&words("table describe kv"), b"")
            .contains("of 64.0 MiB")
    );

    broker.ok(&words("topic delete kv"), b"");
    for line in [
        "describe kv",
        "get kv a",
        "put kv a 1",
        "delete kv a",
        "scan kv",
        "watch kv --revision 1",
    ] {
        let error = broker.refused(&words(&format!("table {line}")), b"");
        assert!(
            error.contains("raftline table create kv"),
            "{line}: {error}"
        );
    }
}

#[test]
fn keys_are_written_read_scanned_and_watched() {
    let broker = Broker::start();
    let run = |line: &str| broker.text(&words(&format!("table {line}")), b"");
    let refused = |line: &str| broker.refused(&words(&format!("table {line}")), b"");
    run("create kv");
    assert_eq!(
        broker.json(&words("table put kv a/1 -1"), b"")["revision"],
        2
    );

    run("put kv a/2 two --if-absent");
    broker.assert_fails(
        &words("table put kv a/2 again --if-absent"),
        b"",
        "condition_failed",
    );
    assert!(refused("put kv a/2 2 --if-value one").contains("--if-value"));

    run("put kv a/2 2 --if-value two");
    assert_eq!(
        broker.json(&words("table put kv b"), b"\xff\x1b\n"),
        json!({ "table": "kv", "key": "b", "revision": 5 })
    );
    assert!(
        broker
            .refused(&words("table put kv b"), &vec![0; 2 << 20])
            .contains("1.5 MiB")
    );

    assert_eq!(broker.ok(&words("table get kv b"), b""), b"\xff\x1b\n");
    assert_eq!(
        broker.json(&words("table get kv b --serializable"), b"")["value_base64"],
        "/xsK"
    );

    let expected = json!({ "key": "a/2", "value": "2", "revision": 4, "create_revision": 3, "version": 2, "lease": null });
    assert_eq!(broker.json(&words("table get kv a/2"), b""), expected);
    broker.assert_fails(&words("table get kv c"), b"", "not_found");

    assert_eq!(run("scan kv --prefix a/"), "a/1\t-1\na/2\t2\n");
    assert_eq!(run("scan kv --keys-only --reverse -n 2"), "b\na/2\n");
    assert_eq!(
        run("scan kv --from a/2 --until b --revision 3"),
        "a/2\ttwo\n"
    );
    assert_eq!(broker.json(&words("table scan kv a/2"), b""), expected);
    broker.assert_fails(
        &words("table scan kv --from b --until a"),
        b"",
        "invalid_argument",
    );

    assert_eq!(
        broker.json(&words("table delete kv --prefix a/"), b"")["deleted"],
        2
    );
    assert_eq!(
        broker.json(&words("table delete kv a/1"), b"")["deleted"],
        0
    );
    assert_eq!(
        broker.json(&words("table delete kv --all"), b"")["deleted"],
        1
    );
    assert_eq!(
        run("watch kv a/1 --revision 1 -n 2"),
        "2\tput\ta/1\t-1\n6\tdelete\ta/1\n"
    );

    let event = broker.json(&words("table watch kv --revision 7 -n 1"), b"");
    assert_eq!(
        event,
        json!({ "type": "delete", "key": "b", "revision": 7 })
    );
}

#[test]
fn invalid_arguments_exit_with_code_2() {
    for line in [
        "table delete kv",
        "table delete kv --prefix=",
        "table delete kv a --all",
        "table scan kv --prefix a --from b",
        "table put kv a 1 --fence job/1=0",
        "table create kv --quota lots",
        "lock job",
        "lock job --ttl 1 -- true",
    ] {
        let output = cli_command().args(words(line)).output().unwrap();
        assert_eq!(output.status.code(), Some(2), "{line}");
    }
}

#[test]
fn a_watch_fails_once_the_cluster_is_unreachable() {
    let mut broker = Broker::start();
    broker.ok(&words("table create kv"), b"");
    broker.ok(&words("table put kv a 1"), b"");
    let mut watch = broker.spawn(&words("table watch kv --revision 1 --timeout 3"));
    std::io::Read::read_exact(watch.stdout.as_mut().unwrap(), &mut [0]).unwrap();
    broker.kill();
    assert_eq!(watch.wait().unwrap().code(), Some(1));
}

#[test]
fn the_topic_is_a_change_feed_that_rejects_producers() {
    let broker = Broker::start();
    for line in ["create kv", "put kv a 1", "put kv a 2", "delete kv a"] {
        broker.ok(&words(&format!("table {line}")), b"");
    }

    broker.assert_fails(&words("produce kv --key a"), b"3\n", "internal_topic");

    let feed = broker.text(&words("consume kv --until-end -o json"), b"");
    let records = feed.lines().map(|line| line.parse::<Value>().unwrap());
    let changes: Vec<Value> = records
        .filter(|record| {
            record["key"]
                .as_str()
                .is_some_and(|key| !key.starts_with("__raftline/"))
        })
        .collect();
    let values: Vec<Value> = changes
        .iter()
        .map(|record| json!([record["key"], record["value"]]))
        .collect();

    assert_eq!(
        values,
        [json!(["a", "1"]), json!(["a", "2"]), json!(["a", null])]
    );

    let headers = changes[1]["headers"].as_array().unwrap();
    for (name, value) in [
        ("revision", "3"),
        ("create_revision", "2"),
        ("version", "2"),
    ] {
        assert!(
            headers.contains(&json!({ "name": name, "value": value })),
            "{headers:?}"
        );
    }
}

#[test]
fn a_lock_in_a_misspelt_table_is_an_error() {
    let error = Broker::start().refused(&words("lock job --table tpyo -- true"), b"");
    assert!(error.contains("raftline table create tpyo"), "{error}");
}

#[test]
fn health_warns_while_a_table_is_nearly_full() {
    let broker = Broker::start();
    let warnings = || broker.healthy_report()["warning_details"].take();

    broker.ok(&words("table create kv --quota 2KiB"), b"");
    broker.ok(&words("table put kv a"), &[b'x'; 1800]);
    let all = warnings();
    let warning = all
        .as_array()
        .unwrap()
        .iter()
        .find(|warning| warning.to_string().contains("`kv`"))
        .expect("a warning about the table");
    assert_eq!(warning["code"], "broker_warning");
    assert_wording("nearly full table", warning["message"].as_str().unwrap());

    broker.ok(&words("table delete kv a"), b"");
    assert!(!warnings().to_string().contains("kv"));
}

#[test]
fn health_and_explain_report_a_table_that_cannot_load() {
    let mut broker = Broker::start();
    broker.ok(&words("table create kv"), b"");
    for key in ["a", "b", "c"] {
        broker.ok(&["table", "put", "kv", key], &vec![b'x'; 1 << 20]);
    }

    broker.kill();
    broker.start_no_wait(&["--table-memory", "1MiB"]);
    raftline_wait::eventually("the table to be reported", || {
        let output = broker.run(&words("explain partition kv/0 -o json"), b"");
        let explained: serde_json::Value =
            serde_json::from_slice(&output.stdout).unwrap_or_default();
        (explained["cause"] == "not-served")
            .then_some(())
            .ok_or(output)
    });

    // A slow load is reported with the same code, until it fails.
    raftline_wait::eventually("health to name the cause", || {
        let problem = broker.until_problem("state_not_loaded");
        let names_cause = problem["message"].to_string().contains("--table-memory");
        (problem["topic"] == "kv" && names_cause)
            .then_some(())
            .ok_or(problem)
    });
}
