//! The console's routes for backups, links, Avro dates and the history of a group's lag.

use crate::common::bucket::{Bucket, TIERED};
use crate::common::{Broker, console_request, eventually_contains};
use raftline_wait::eventually;
use serde_json::{Value, json};

fn request(broker: &Broker, method: &str, view: &str, body: &Value) -> Value {
    console_request(&broker.data().join("data"), method, view, &body.to_string())
}

/// Repeats a change until the value at `pointer` is the expected one, and returns that response.
fn put_until(broker: &Broker, view: &str, body: &Value, pointer: &str, expected: &Value) -> Value {
    eventually(view, || {
        let answer = request(broker, "PUT", view, body);
        if answer.pointer(pointer) == Some(expected) {
            Ok(answer)
        } else {
            Err(answer)
        }
    })
}

/// Polls a view until the value at `pointer` is the expected one, and returns that response.
fn get_until(broker: &Broker, view: &str, pointer: &str, expected: &Value) -> Value {
    eventually(view, || {
        let answer = console_request(&broker.data().join("data"), "GET", view, "");
        if answer.pointer(pointer) == Some(expected) {
            Ok(answer)
        } else {
            Err(answer)
        }
    })
}

/// Requests a backup, and returns the first response that has the backup or a failure of the bucket.
fn back_up(broker: &Broker) -> Value {
    let mut ticket = json!("");

    eventually("the backup to end", || {
        let answer = request(broker, "PUT", "backup", &json!({ "ticket": ticket }));
        if answer["status"] != 200 || answer["id"].is_string() {
            return Ok(answer);
        }

        ticket = answer["ticket"].clone();
        Err(answer)
    })
}

#[test]
fn the_console_takes_a_backup_and_restores_a_topic() {
    let bucket = Bucket::new();
    let broker = Broker::start_with(&bucket.flags());
    broker.line(&format!("topic create orders {TIERED}"));
    broker.append("orders", "tea");
    broker.line("backup create");
    get_until(&broker, "backups", "/status", &json!(200));

    let backup = back_up(&broker);
    assert_eq!(backup["status"], 200, "{backup}");
    let listed = get_until(&broker, "backups", "/status", &json!(200));
    assert_eq!(listed["rows"][0]["id"], backup["id"]);

    let time = &listed["rows"][0]["time"];
    get_until(&broker, "backup-status", "/consistent_at", time);
    get_until(&broker, "topic?name=orders", "/traits/tiered", &json!(true));
    let uploads = get_until(&broker, "uploads", "/status", &json!(200));
    assert!(uploads["url"].as_str().unwrap().contains(bucket.url()));

    for dry_run in [true, false] {
        let order = json!({ "backup": backup["id"], "new_name": "copy", "with_groups": false, "dry_run": dry_run });
        let plan = request(&broker, "PUT", "restore?name=orders", &order);
        assert_eq!(plan["topic"], "copy", "{plan}");
        assert_eq!(plan["backup"], backup["id"]);
    }

    get_until(&broker, "restore?name=copy", "/done", &json!(true));
    eventually_contains("tea", || broker.values("copy"));
}

#[test]
fn the_console_reports_the_last_failed_backup() {
    let bucket = Bucket::new();
    let broker = Broker::start_with(&bucket.flags());
    broker.line("backup create");

    let elsewhere = Bucket::new();
    let moved = elsewhere.path().join("moved");
    std::fs::rename(bucket.path(), &moved).unwrap();
    assert_eq!(back_up(&broker)["status"], 503);

    let status = get_until(&broker, "backup-status", "/status", &json!(200));
    assert!(status["consistent_at"].is_i64(), "{status}");
    assert!(status["failure"][1].is_string(), "{status}");
    assert!(status["problem"].is_string(), "{status}");
}

#[test]
fn the_console_pauses_verifies_and_promotes_a_link() {
    let source = Broker::start();
    let target = Broker::start();
    source.line("topic create orders -p 1");
    source.append("orders", "tea");
    target.line(&format!(
        "link create old --source {} --topics orders",
        source.kafka()
    ));

    get_until(&target, "link?name=old", "/rows/0/copied_end", &json!(1));
    let topic = get_until(&target, "topic?name=orders", "/traits/link", &json!("old"));
    assert!(topic["traits"]["read_only"].is_string(), "{topic}");

    for (method, state) in [("PUT", "paused"), ("DELETE", "active")] {
        let answer = request(&target, method, "link-pause?name=old", &json!({}));
        assert_eq!(answer["status"], 200, "{answer}");
        get_until(&target, "link?name=old", "/link/state", &json!(state));
    }

    let view = "link-comparison?name=old";
    let mut order =
        json!({ "topic": "orders", "partition": 0, "cursor": "", "check_selection": true });
    let step = put_until(&target, view, &order, "/records", &json!(1));
    assert_eq!(step["difference_count"], 0);

    order["cursor"] = json!("?");
    assert_eq!(request(&target, "PUT", view, &order)["status"], 400);

    for (dry_run, state) in [(true, "ready"), (false, "done")] {
        let view = "link-promotion?name=old";
        let order = json!({ "dry_run": dry_run });
        put_until(&target, view, &order, "/state", &json!(state));
    }
    get_until(&target, "topic?name=orders", "/may_write", &json!(true));
}

#[test]
fn avro_dates_are_readable_and_a_template_keeps_the_order_of_fields() {
    let broker = Broker::start();
    let file = broker.data().join("order.avsc");
    let schema = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"},
        {"name":"due","type":{"type":"int","logicalType":"date"}}]}"#;
    std::fs::write(&file, schema).unwrap();

    broker.line(&format!("schema register order {}", file.display()));
    broker.line("topic create orders -p 1");
    let order = br#"{"id":7,"due":20822}"#;
    broker.ok(&["produce", "orders", "--schema", "order"], order);

    let view = "messages?name=orders&ranges=0:0:1";
    let readable = json!(r#"{"id":7,"due":"2027-01-04"}"#);
    get_until(&broker, view, "/rows/0/shown_value/readable", &readable);

    let template = json!(r#"{"id":0,"due":"1970-01-01"}"#);
    get_until(&broker, "template?number=1", "/text", &template);
}

#[test]
fn the_console_has_the_history_of_a_lagging_group() {
    let broker = Broker::start();
    broker.line("topic create orders -p 1");
    broker.append("orders", "tea");
    broker.ok(
        &["consume", "orders", "--group", "billing", "--until-end"],
        b"",
    );
    broker.append("orders", "milk");

    // A sample may be from before the consumer's last commit.
    eventually("a sample of the last commit", || {
        let report = get_until(&broker, "group-lag?name=billing", "/lag", &json!(1));
        let last = &report["samples"]
            .as_array()
            .unwrap()
            .last()
            .cloned()
            .unwrap_or_default();

        if last["lag"] == 1 {
            Ok(())
        } else {
            Err(last.clone())
        }
    });
}
