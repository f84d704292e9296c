//! The broker's plans and judgements, as the CLI, the console's API and `apply` show them.

mod front_ends;
mod lag;
mod random;

use crate::common::bucket::words;
use crate::common::{Broker, console_request};
use crate::transactions::{producer, start, write};
use serde_json::{Value, json};

fn console(broker: &Broker, method: &str, view: &str, body: &Value) -> Value {
    console_request(&broker.data().join("data"), method, view, &body.to_string())
}

fn plan(broker: &Broker, change: &Value) -> Value {
    console(broker, "PUT", "plan", &json!({ "changes": [change] }))
}

fn apply(broker: &Broker, changes: &[&Value]) -> Value {
    console(broker, "PUT", "changes", &json!({ "changes": changes }))
}

/// Returns the change that confirms a plan.
fn planned(broker: &Broker, change: &Value) -> Value {
    let reply = plan(broker, change);
    assert_eq!(reply["status"], 200, "{reply}");
    reply["plans"][0]["change"].clone()
}

fn fill(broker: &Broker, topic: &str, partition: usize, records: usize) {
    let arguments = [
        "produce",
        topic,
        "--partition",
        &partition.to_string(),
        "--key",
        "k",
    ];
    broker.ok(&arguments, "v\n".repeat(records).as_bytes());
}

fn starts(broker: &Broker, topic: &str) -> Vec<u64> {
    let described = broker.line(&format!("topic describe {topic}"));
    let partitions = described["partitions"].as_array().unwrap();
    partitions
        .iter()
        .map(|it| it["start_offset"].as_u64().unwrap())
        .collect()
}

fn deletion(position: Value) -> Value {
    let mut selection = position;
    selection["topics"] = json!(["t"]);
    json!({ "delete_records": { "selections": [selection] } })
}

#[test]
fn a_deletion_is_checked_whole_and_counted() {
    let broker = Broker::start();
    broker.line("topic create t -p 3");
    for (partition, records) in [100, 20, 100].into_iter().enumerate() {
        fill(&broker, "t", partition, records);
    }

    let refused = apply(&broker, &[&deletion(json!({ "offset": 50 }))]);
    assert!(
        refused["message"]
            .as_str()
            .unwrap()
            .contains("t/1 ends at offset 20"),
        "{refused}"
    );
    assert_eq!(starts(&broker, "t"), [0, 0, 0]);

    // A later change that is refused also prevents an earlier one.
    let unknown = json!({ "delete_topic": { "name": "unknown" } });
    assert_eq!(
        apply(&broker, &[&deletion(json!({ "end": true })), &unknown])["status"],
        404
    );
    assert_eq!(starts(&broker, "t"), [0, 0, 0]);

    for (outcome, records) in [("DONE", 60), ("NOTHING_TO_DO", 0)] {
        let result = &apply(&broker, &[&deletion(json!({ "offset": 20 }))])["plans"][0];
        assert_eq!(
            (&result["outcome"], &result["records"]),
            (&json!(outcome), &json!(records))
        );
        assert_eq!(result["offsets"][1]["outcome"], outcome);
    }
}

#[test]
fn a_refused_replication_factor_prevents_the_other_changes() {
    let broker = Broker::start();
    broker.line("topic create t -p 1");
    let configs = broker.line("topic describe t")["configs"].clone();

    let command = words("topic alter t -c retention.ms=1h -p 2 --replication 3");
    broker.failure(&command, b"", "not_enough_brokers");
    assert_eq!(broker.line("topic describe t")["configs"], configs);
    assert_eq!(starts(&broker, "t"), [0]);
}

#[test]
fn a_dry_run_is_refused_like_its_command() {
    let broker = Broker::start();
    broker.line("topic create t -p 1");
    broker.line("group reset g --new --topic t --to-latest");

    for (command, code) in [
        ("topic delete unknown", "unknown_topic"),
        (
            "share reset g --new --topic t --to-latest",
            "group_type_mismatch",
        ),
        ("topic alter t --reset retension.ms", "invalid_config"),
    ] {
        broker.failure(&words(&format!("{command} --dry-run")), b"", code);
        broker.failure(&words(command), b"", code);
    }
}

#[test]
fn records_without_a_commit_are_not_explained_as_read() {
    let broker = Broker::start();
    broker.line("topic create t -p 2");
    fill(&broker, "t", 1, 4);
    broker.line("group reset g --new --topic t -p 0 --to-latest");

    let explanation = broker.run(&words("explain lag g"), b"");
    assert!(
        String::from_utf8_lossy(&explanation.stdout).contains("has no members"),
        "{explanation:?}"
    );
    assert!(broker.text(&words("group list"), b"").contains("≥0"));
}

#[test]
fn a_plan_survives_new_records_and_a_restart_but_no_other_change() {
    let mut broker = Broker::start();
    broker.line("topic create t -p 1");
    fill(&broker, "t", 0, 10);

    let all = planned(&broker, &deletion(json!({ "end": true })));
    fill(&broker, "t", 0, 5);
    broker.kill_and_restart();
    raftline_wait::eventually("the deletion", || apply(&broker, &[&all])["status"] == 200);
    assert_eq!(starts(&broker, "t"), [10]);

    let changes = [
        deletion(json!({ "end": true })),
        json!({ "delete_topic": { "name": "t" } }),
        json!({ "alter_topic": { "name": "t", "set": { "retention.bytes": "1" } } }),
    ];

    for interference in [
        &["topic alter t -c retention.ms=30d"][..],
        &["topic delete t", "topic create t -p 1 -c retention.ms=30d"],
    ] {
        let confirmations = changes.each_ref().map(|change| planned(&broker, change));
        for line in interference {
            broker.line(line);
        }
        fill(&broker, "t", 0, 20);

        let state = || {
            let topic = broker.line("topic describe t");
            (topic["configs"].clone(), starts(&broker, "t"))
        };
        let before = state();
        for confirmation in &confirmations {
            assert_eq!(
                apply(&broker, &[confirmation])["status"],
                409,
                "{confirmation}"
            );
        }
        assert_eq!(state(), before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmed_abort_spares_the_next_transaction() {
    let (broker, client) = start(1).await;
    let mut producer = producer(&client, "x").await;
    let abort = json!({ "abort_transaction": "x" });

    let viewed = producer.begin().await.unwrap();
    write(&viewed, 0, "first").await;
    let confirmation = planned(&broker, &abort);
    viewed.commit().await.unwrap();

    let next = producer.begin().await.unwrap();
    write(&next, 0, "second").await;
    assert_eq!(apply(&broker, &[&confirmation])["status"], 409);
    next.commit().await.unwrap();
}

#[test]
fn creating_a_user_keeps_an_existing_password() {
    let broker = Broker::start();
    let creation = json!({ "create_user": { "name": "alice", "password": "first-secret" } });

    let created = apply(&broker, &[&creation]);
    assert_eq!(created["plans"][0]["outcome"], "DONE");
    assert!(!created.to_string().contains("first-secret"));

    let message = broker.failure(&["user", "create", "alice"], b"", "already_exists");
    let refusal = apply(&broker, &[&creation]);
    assert!(message.starts_with(refusal["message"].as_str().unwrap()));
}

#[test]
fn old_timestamps_get_a_warning() {
    let broker = Broker::start();
    broker.line("topic create t -p 1 -c retention.ms=1d");

    let output = broker.run(
        &["produce", "t", "--json"],
        br#"{"value": "v", "timestamp": 1600000000000}"#,
    );
    let checked = console(
        &broker,
        "GET",
        "timestamp?name=t&number=1600000000000",
        &Value::Null,
    );
    let warning = checked["warning"].as_str().unwrap();
    assert!(warning.contains("retention of 1d"), "{warning}");
    assert!(
        String::from_utf8_lossy(&output.stderr).contains(warning),
        "{output:?}"
    );

    broker.line("topic alter t -c retention.ms=-1");
    assert_eq!(
        console(&broker, "GET", "timestamp?name=t&number=1", &Value::Null)["warning"],
        Value::Null
    );
}
