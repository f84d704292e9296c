//! Backs up a broker to a directory, and restores new clusters from that backup.

use crate::common::Broker;
use raftline_client::{Client, ClientConfig, Record, TransactionConfig};
use raftline_wait::eventually;
use serde_json::{Value, json};
use std::time::Duration;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn run(broker: &Broker, line: &str, stdin: &str) -> String {
    broker.text(&words(line), stdin.as_bytes())
}

/// Returns a partition's log start offset, local start offset and end offset in a restore's report.
fn offsets(report: &Value, name: &str) -> [u64; 3] {
    let partitions = report["partitions"].as_array().unwrap();
    let partition = partitions
        .iter()
        .find(|partition| partition["partition"] == name)
        .expect(name);
    ["start_offset", "local_start_offset", "end_offset"]
        .map(|field| partition[field].as_u64().unwrap())
}

/// Takes one backup during an open transaction, and then writes a record that the backup lacks.
async fn back_up(flags: &[&str]) {
    let old = Broker::start_with(flags);
    for (topic, config) in [
        ("tiered", "remote.storage.enable=true"),
        ("plain", "raftline.backup=true"),
        ("skipped", "raftline.backup=false"),
    ] {
        run(
            &old,
            &format!("topic create {topic} --partitions 1 --config {config}"),
            "",
        );
        run(&old, &format!("produce {topic}"), "a\nb\nc\n");
    }

    run(&old, "topic delete-records plain --before 1 --yes", "");
    run(&old, "consume plain --group billing --until-end", "");

    let client = Client::connect([&old.address], ClientConfig::default())
        .await
        .unwrap();
    let config = TransactionConfig::default().timeout(Duration::from_secs(900));
    let mut producer = client.transactional_producer("open", config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let delivery = transaction
        .send(Record::to("tiered").value("open".to_owned()))
        .await
        .unwrap();
    delivery.await.unwrap();

    let dry_run = format!(
        "cluster restore --from-bucket {} --nodes 1 --dry-run -o json",
        flags[1]
    );
    eventually("the new topics to join a consistent backup", || {
        run(&old, "backup create", "");
        let report: Value =
            serde_json::from_slice(&old.run(&words(&dry_run), b"").stdout).unwrap_or_default();
        (report["left_out"].as_array().map(Vec::len) == Some(1))
            .then_some(())
            .ok_or(report)
    });

    run(&old, "produce plain", "lost\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_continues_from_a_backup_in_the_bucket() {
    let bucket = tempfile::tempdir().unwrap();
    let url = bucket.path().to_str().unwrap();
    let flags = ["--bucket", url, "--backup-interval-ms", "0"];
    Box::pin(back_up(&flags)).await;

    let mut new = Broker::unstarted();
    let to = new.data().join("restored");
    let restore = format!(
        "cluster restore --from-bucket {url} --to {} --nodes 7",
        to.display()
    );
    new.failure(
        &words(&format!("{restore} --at 2001-01-01")),
        b"",
        "not_found",
    );

    let plan = new.json(
        &words(&format!("{restore},8 --download-all --dry-run")),
        b"",
    );
    assert_eq!(offsets(&plan, "tiered/0"), [0, 0, 4]);
    assert!(!to.exists());

    let report = new.json(&words(&restore), b"");
    assert_eq!(offsets(&report, "tiered/0"), [0, 3, 4]);
    assert_eq!(offsets(&report, "plain/0"), [1, 1, 3]);
    assert_eq!(offsets(&report, "skipped/0"), [3, 3, 3]);
    assert_eq!(report["abort_markers"], json!(1));
    new.failure(&words(&restore), b"", "already_exists");

    std::fs::rename(to.join("node-7"), new.data().join("data")).unwrap();
    new.start_again(&[&flags[..], &["--node-id", "7"]].concat());
    assert_eq!(run(&new, "group export billing", ""), "plain,0,3\n");

    for (topic, expected) in [
        ("tiered", "a\nb\nc\nnew\n"),
        ("plain", "b\nc\nnew\n"),
        ("skipped", "new\n"),
    ] {
        run(&new, &format!("produce {topic}"), "new\n");
        let consume = format!("consume {topic} --until-end --isolation read-committed");
        assert_eq!(run(&new, &consume, ""), expected);
    }
}
