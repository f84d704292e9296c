//! The output and exit codes of `raftline backup` and `raftline bucket`, with a directory as the bucket.

use crate::common::{Broker, cli_command, files_below};
use raftline_wait::eventually;
use serde_json::{Value, json};
use tempfile::TempDir;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(broker: &Broker, line: &str) -> Value {
    broker.json(&words(line), b"")
}

/// Starts a broker with an uploaded topic of three records, and a topic that is not uploaded.
fn start() -> (TempDir, Broker) {
    let bucket = tempfile::tempdir().unwrap();
    let url = format!("file://{}", bucket.path().display());
    let broker = Broker::start_with(&["--bucket", &url]);

    run(&broker, "topic create orders -p 1 -c raftline.backup=true");
    run(
        &broker,
        "topic create scratch -p 1 -c raftline.backup=false",
    );
    run(&broker, "produce orders --template x --count 3");

    (bucket, broker)
}

#[test]
fn a_backup_names_its_contents_and_omissions() {
    let (_bucket, broker) = start();

    for line in ["backup create", "backup list", "backup describe"] {
        let text = broker.text(&words(line), b"");
        assert!(text.contains("scratch"), "{line}: {text}");
    }

    let backup = run(&broker, "backup describe --partitions");
    let topics = backup["topics"].as_array().unwrap();
    let orders = topics
        .iter()
        .find(|topic| topic["name"] == "orders")
        .unwrap();
    assert_eq!(backup["consistent"], true);
    assert_eq!(orders["partitions"][0]["end_offset"], 3);

    eventually("the upload's status", || {
        let topic = run(&broker, "topic describe orders");
        (topic["uploads"][0]["next_upload_offset"] == 3)
            .then_some(())
            .ok_or(topic)
    });
    assert_eq!(run(&broker, "topic describe scratch")["uploads"], json!([]));
    assert_eq!(run(&broker, "bucket clean")["expired_backups"], 0);

    broker.failure(&words("backup describe nosuch"), b"", "not_found");
    broker.failure(&words("bucket status --topic nosuch"), b"", "not_found");
}

#[test]
fn the_list_counts_a_backups_topics_and_offsets() {
    let (_bucket, broker) = start();
    let backup = run(&broker, "backup create");
    let topics = backup["topics"].as_array().unwrap();
    let offsets: u64 = topics
        .iter()
        .map(|topic| topic["offset_count"].as_u64().unwrap())
        .sum();
    assert!(offsets >= 3, "{backup}");

    let text = broker.text(&words("backup list"), b"");
    let row = text
        .lines()
        .map(|line| line.split_whitespace().collect::<Vec<_>>())
        .find(|cells| cells.first().copied() == backup["id"].as_str())
        .unwrap();
    assert_eq!(row[2..4].join(" "), format!("{} {offsets}", topics.len()));
}

#[test]
fn backup_restore_names_the_commands_that_restore() {
    for line in ["backup restore", "backup restore 1-2 --topic orders"] {
        let output = cli_command().args(words(line)).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);

        assert_eq!(output.status.code(), Some(2), "{message}");
        assert!(message.contains("raftline topic restore"), "{message}");
        assert!(message.contains("raftline cluster restore"), "{message}");
    }
}

#[test]
fn verify_finds_and_repairs_a_missing_object() {
    let (bucket, broker) = start();
    let verify = "bucket verify --topic orders";
    run(&broker, "backup create");
    assert_eq!(run(&broker, verify)["intact"], true);

    for file in files_below(bucket.path()) {
        std::fs::remove_file(file).unwrap();
    }

    let damaged = broker.run(&words(verify), b"");
    assert_eq!(damaged.status.code(), Some(10), "{damaged:?}");

    let repair = run(&broker, &format!("{verify} --repair"));
    assert_eq!(repair["damaged"][0]["damage"], "missing");
    assert_eq!(run(&broker, verify)["damaged"], json!([]));
}
