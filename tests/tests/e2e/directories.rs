//! A broker refuses to start on an incomplete or outdated data directory, because it could contradict its earlier
//! votes.

use std::path::{Path, PathBuf};
use std::process::Command;

use raftline_client::{Client, ConsumerConfig, NewTopic, ProducerConfig, Record, StartAt};
use raftline_proto::ids::NodeId;
use raftline_tests::cluster::{Cluster, TEST_TIMEOUT};
use raftline_wait::eventually_async;

use crate::PROGRAM;

const TOPIC: &str = "kept";

async fn begin(name: &str) -> (Cluster, Client) {
    let cluster = Cluster::start(PROGRAM, name, 3);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC).partitions(1).replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");
    cluster.wait_until_ready(&client, &[TOPIC]).await;
    produce(&client, 100).await;
    (cluster, client)
}

async fn produce(client: &Client, count: usize) {
    let producer = client.producer(ProducerConfig::default());
    for number in 0..count {
        let ticket = producer
            .send(Record::to(TOPIC).value(number.to_string()))
            .await
            .expect("it is taken");
        ticket.await.expect("acknowledged");
    }
    producer.close().await.expect("nothing is left");
}

/// Asserts that the broker exits with an error at startup, and that its log contains all of `words`.
async fn assert_start_fails(cluster: &mut Cluster, node: NodeId, words: &[&str]) {
    let said_before = cluster.log(node).len();
    cluster.start_broker(node);
    let status = eventually_async("the broker's end", async || cluster.exit_status(node)).await;
    assert!(!status.success());
    let log = cluster.log(node).split_off(said_before);
    assert!(
        words.iter().all(|word| log.contains(word)),
        "{words:?} in\n{log}"
    );
}

/// Copies with `cp -a`, as an operator would.
fn copy(from: &Path, to: &Path) {
    let status = Command::new("cp")
        .arg("-a")
        .arg(from)
        .arg(to)
        .status()
        .expect("cp runs");
    assert!(status.success());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_directory_without_its_logs_and_votes_is_rejected() {
    let (mut cluster, client) = begin("half-emptied").await;
    let node = NodeId(3);
    cluster.kill(node);
    let dir = cluster.data_dir(node).to_path_buf();
    std::fs::remove_dir_all(dir.join("groups")).expect("it is there");
    std::fs::remove_dir_all(dir.join("shard-0")).expect("it is there");
    assert_start_fails(&mut cluster, node, &["shard-0/state is missing"]).await;
    produce(&client, 50).await;
}

/// Only the `floors` file records how far each log was fsynced. If it is deleted together with the logs, the broker
/// must still notice that data is missing.
#[tokio::test(flavor = "multi_thread")]
async fn a_directory_without_its_logs_and_floors_is_rejected() {
    let (mut cluster, _client) = begin("without-floors").await;
    let node = NodeId(3);
    cluster.kill(node);
    let dir = cluster.data_dir(node).to_path_buf();
    std::fs::remove_dir_all(dir.join("groups")).expect("it is there");
    std::fs::remove_file(dir.join("shard-0/floors")).expect("it is there");
    assert_start_fails(&mut cluster, node, &["shard-0/floors is missing"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partly_restored_directory_is_rejected() {
    let (mut cluster, client) = begin("older-part").await;
    let node = NodeId(3);
    let dir = cluster.data_dir(node).to_path_buf();
    let parts = ["shard-0", "groups"].map(|part| {
        (
            dir.join(part),
            PathBuf::from(format!("{}.{part}", dir.display())),
        )
    });

    for (part, backup) in &parts {
        copy(part, backup);
    }
    produce(&client, 100).await;
    cluster.kill(node);

    for (part, backup) in &parts {
        std::fs::remove_dir_all(part).expect("it is there");
        copy(backup, part);
    }

    assert_start_fails(
        &mut cluster,
        node,
        &["shard-0/floors was replaced by a copy", "--adopt-copy"],
    )
    .await;
}

/// Copying a backup over existing files keeps their inodes and creation times. The broker therefore cannot recognise
/// the files as copies, and must detect the old state in another way.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_backup_copied_over_the_directory_is_rejected() {
    let (mut cluster, client) = begin("older-in-place").await;
    let node = NodeId(3);
    let dir = cluster.data_dir(node).to_path_buf();
    let backup = PathBuf::from(format!("{}.backup", dir.display()));
    copy(&dir, &backup);

    let recorded = || std::fs::read(dir.join("recorded")).ok();
    // Wait for two updates of `recorded`, since the first may describe state that the backup already has.
    for _ in 0..2 {
        let before = recorded();
        produce(&client, 100).await;
        eventually_async("a note of what is on record", async || {
            recorded().filter(|now| Some(now) != before.as_ref())
        })
        .await;
    }

    cluster.kill(node);
    let note = dir.join("recorded");
    let right_note = dir.join("right-note");
    std::fs::rename(&note, &right_note).expect("it is there");
    copy(&backup.join("."), &dir);
    assert_start_fails(
        &mut cluster,
        node,
        &["was overwritten by a copy", "`recorded` is a copy"],
    )
    .await;

    std::fs::remove_file(&note).expect("it is there");
    assert_start_fails(
        &mut cluster,
        node,
        &["is incomplete", "`recorded` is missing"],
    )
    .await;

    std::fs::rename(&right_note, &note).expect("it is there");

    // A rejected start must not change anything that would let the next one succeed.
    for _ in 0..2 {
        let words = [
            "some files in the data directory",
            "are old copies",
            "write counter went back",
        ];
        assert_start_fails(&mut cluster, node, &words).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_of_a_directory_is_rejected() {
    let (mut cluster, client) = begin("old-copy").await;
    let node = NodeId(3);
    cluster.kill(node);

    let dir = cluster.data_dir(node).to_path_buf();
    let backup = PathBuf::from(format!("{}.backup", dir.display()));
    copy(&dir, &backup);
    cluster.start_broker(node);
    cluster.wait_until_ready(&client, &[TOPIC]).await;
    produce(&client, 100).await;
    cluster.kill(node);

    // Replace the directory with the backup.
    std::fs::remove_dir_all(&dir).expect("it is there");
    copy(&backup, &dir);
    assert_start_fails(&mut cluster, node, &["is a copy", "--adopt-copy"]).await;

    // With `--adopt-copy` the broker starts, but peers that have seen its later state reject it.
    cluster.start_with(node, &["--adopt-copy"]);
    let status = eventually_async("the broker's end", async || cluster.exit_status(node)).await;
    let log = cluster.log(node);
    assert!(!status.success() && log.contains("old copy"), "{log}");
    assert_start_fails(
        &mut cluster,
        node,
        &["was rejected by the cluster earlier, so no broker may start on it"],
    )
    .await;

    produce(&client, 50).await;
}

/// A point-in-time copy of a running broker's disk. It imitates a block device snapshot by preserving the inodes of the
/// files that the broker uses to detect copies.
struct Snapshot {
    files: PathBuf,
    /// Hard links to the files in `SELF_IDENTIFYING_FILES`, which are never modified in place.
    links: PathBuf,
}

/// The files that store their own inode and creation time, by which a broker would recognise a copy of them.
const SELF_IDENTIFYING_FILES: [&str; 2] = ["identity", "recorded"];

impl Snapshot {
    fn take(cluster: &Cluster, node: NodeId) -> Self {
        let dir = cluster.data_dir(node).display().to_string();
        let files = PathBuf::from(format!("{dir}.snapshot"));
        let whole = PathBuf::from(format!("{dir}.whole"));
        std::fs::create_dir(&whole).expect("a new folder");
        cluster.pause(node);
        copy(cluster.data_dir(node), &files);

        for file in SELF_IDENTIFYING_FILES {
            std::fs::hard_link(cluster.data_dir(node).join(file), whole.join(file))
                .expect("one file system");
        }
        cluster.resume(node);

        Self {
            files,
            links: whole,
        }
    }

    fn state(&self) -> Vec<u8> {
        state(&self.files)
    }

    fn restore(self, dir: &Path) {
        // This file is modified in place, so write the old contents into the same inode.
        let floors = "shard-0/floors";
        let kept = self.files.join("floors");
        std::fs::rename(dir.join(floors), &kept).expect("it is there");
        std::fs::write(
            &kept,
            std::fs::read(self.files.join(floors)).expect("it is there"),
        )
        .expect("it is written");

        std::fs::remove_dir_all(dir).expect("it is there");
        copy(&self.files, dir);
        std::fs::rename(kept, dir.join(floors)).expect("one file system");
        for file in SELF_IDENTIFYING_FILES {
            std::fs::rename(self.links.join(file), dir.join(file)).expect("one file system");
        }
    }
}

fn state(dir: &Path) -> Vec<u8> {
    std::fs::read(dir.join("shard-0/state")).expect("it is there")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disk_rolled_back_to_a_snapshot_is_rejected_and_no_record_is_lost() {
    let (mut cluster, client) = begin("set-back").await;
    let absent = NodeId(2);
    let node = NodeId(3);

    // Only node 1 will observe the state after the snapshot.
    cluster.kill(absent);
    let snapshot = Snapshot::take(&cluster, node);
    let dir = cluster.data_dir(node).to_path_buf();
    let mut before = snapshot.state();
    let mut acknowledged = 100;

    // By the second flush of the state file, heartbeats have reported the first.
    for _ in 0..2 {
        produce(&client, 100).await;
        acknowledged += 100;
        before = eventually_async("a flush of the state file", async || {
            Some(state(&dir)).filter(|now| *now != before)
        })
        .await;
    }

    cluster.kill(node);
    snapshot.restore(&dir);
    cluster.start_broker(absent);
    assert_start_fails(
        &mut cluster,
        node,
        &[
            "write counter went back",
            "an old copy or disk snapshot",
            "Restore the original",
        ],
    )
    .await;
    assert_start_fails(
        &mut cluster,
        node,
        &["was rejected by the cluster earlier, so no broker may start on it"],
    )
    .await;

    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer
        .assign_topic(TOPIC, StartAt::Start)
        .await
        .expect("the topic is there");

    for number in 0..acknowledged {
        let record = tokio::time::timeout(TEST_TIMEOUT, consumer.next()).await;
        let record = record.unwrap_or_else(|_| panic!("no record {number} of {acknowledged}"));
        let value = record.expect("a record").value.expect("it has one");
        assert_eq!(value, (number % 100).to_string(), "record {number}");
    }
}
