//! A broker refuses to start on an incomplete or outdated data directory, because it could contradict its earlier
//! votes.

use std::path::{Path, PathBuf};
use std::process::Command;

use expect_test::expect;
use raftline_client::{Client, ConsumerConfig, NewTopic, ProducerConfig, Record, StartAt};
use raftline_proto::ids::NodeId;
use raftline_tests::cluster::{Cluster, TEST_TIMEOUT};
use raftline_tests::event;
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

/// Asserts that the broker exits with an error at startup, and logs the event `name`. Returns the logged reason, with
/// placeholders for the parts that vary between runs.
async fn assert_start_fails(cluster: &mut Cluster, node: NodeId, name: &str) -> String {
    let said_before = cluster.log(node).len();
    cluster.start_broker(node);
    let status = eventually_async("the broker's end", async || cluster.exit_status(node)).await;
    assert!(!status.success());

    let log = cluster.log(node).split_off(said_before);
    let marker = format!("{} reason=", event(name));
    let Some((_, reason)) = log.lines().find_map(|line| line.split_once(&marker)) else {
        panic!("no {name} in\n{log}")
    };
    with_placeholders(reason, cluster.data_dir(node))
}

/// Asserts that the broker does not start on a directory that the cluster has rejected. Returns the first sentence of
/// the reason.
async fn assert_stays_rejected(cluster: &mut Cluster, node: NodeId) -> String {
    let reason = assert_start_fails(cluster, node, "data_dir_rejected").await;
    let (outcome, _) = reason.split_once(". ").expect(&reason);
    outcome.to_owned()
}

/// Replaces the data directory, the copy token and numbers.
fn with_placeholders(reason: &str, dir: &Path) -> String {
    let reason = reason.replace(&dir.display().to_string(), "DIR");
    let mut words = Vec::new();
    for word in reason.split(' ') {
        if words.last() == Some(&"--adopt-copy-token") {
            words.push("TOKEN.");
        } else if word.parse::<u64>().is_ok() {
            words.push("N");
        } else {
            words.push(word);
        }
    }

    words.join(" ")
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
    let reason = assert_start_fails(&mut cluster, node, "data_dir_emptied").await;
    expect!["DIR/shard-0/state is missing, and so are all logs: this data directory has been emptied. Restore its contents. If they are lost, run `raftline cluster replace` with this broker's id. When it prints `waiting for broker`, start this broker with an empty data directory and --join"].assert_eq(&reason);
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
    let reason = assert_start_fails(&mut cluster, node, "broker_failed").await;
    expect![[r#"DIR/shard-0/floors is missing. Without it, the broker cannot tell whether its logs lost data. The broker cannot rebuild the file while too many other brokers are down. Start them, then restart this broker. In a single-broker cluster, restore the file if you have a current copy. See "A corrupt state file" in docs/recovery.md"#]].assert_eq(&reason);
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

    cluster.pause(node);
    for (part, backup) in &parts {
        copy(part, backup);
    }
    cluster.resume(node);

    produce(&client, 100).await;
    cluster.kill(node);

    for (part, backup) in &parts {
        std::fs::remove_dir_all(part).expect("it is there");
        copy(backup, part);
    }

    let reason = assert_start_fails(&mut cluster, node, "data_dir_copied").await;
    expect![[r#"DIR/shard-0/floors was replaced by a copy, for example from a backup, so the broker cannot tell whether acknowledged data is missing. If you still have the original file, put it back. If the copy was made while the broker was stopped, and no start has succeeded since, start with --adopt-copy-token TOKEN. Otherwise see "Replacing a lost data directory" in docs/recovery.md"#]].assert_eq(&reason);
}

/// Copying a backup over existing files keeps their inodes and creation times. The broker therefore cannot recognise
/// the files as copies, and must detect the old state in another way.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_backup_copied_over_the_directory_is_rejected() {
    let (mut cluster, client) = begin("older-in-place").await;
    let node = NodeId(3);
    let dir = cluster.data_dir(node).to_path_buf();
    let backup = PathBuf::from(format!("{}.backup", dir.display()));

    // A copy of a running broker can have a newer `floors` than `state`. The broker would rebuild that as damage.
    cluster.pause(node);
    copy(&dir, &backup);
    cluster.resume(node);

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
    let reason = assert_start_fails(&mut cluster, node, "data_dir_copied").await;
    expect![[r#"the data directory DIR was overwritten by a copy (the marker file `recorded` is a copy), so it may lack acknowledged data. Put the original directory back if you still have it. If the copy was made while the broker was stopped, and no start has succeeded since, start with --adopt-copy-token TOKEN. Otherwise see "Replacing a lost data directory" in docs/recovery.md"#]].assert_eq(&reason);

    std::fs::remove_file(&note).expect("it is there");
    let reason = assert_start_fails(&mut cluster, node, "data_dir_copied").await;
    expect![[r#"the data directory DIR is incomplete (the marker file `recorded` is missing), so it may lack acknowledged data. Put the original directory back if you still have it. If the copy was made while the broker was stopped, and no start has succeeded since, start with --adopt-copy-token TOKEN. Otherwise see "Replacing a lost data directory" in docs/recovery.md"#]].assert_eq(&reason);

    std::fs::rename(&right_note, &note).expect("it is there");

    // A rejected start must not change anything that would let the next one succeed.
    let reason = assert_start_fails(&mut cluster, node, "data_dir_rolled_back").await;
    expect!["some files in the data directory DIR are old copies, so acknowledged data may be missing. Restore the latest version of the whole directory. If it is lost, see `raftline cluster replace`. Detail: its write counter went back from N to N"].assert_eq(&reason);

    let repeated = assert_start_fails(&mut cluster, node, "data_dir_rolled_back").await;
    assert_eq!(repeated, reason);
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
    let reason = assert_start_fails(&mut cluster, node, "data_dir_copied").await;
    expect![[r#"the data directory DIR is a copy: its files were copied or restored after the broker last ran, so it may lack acknowledged data. Put the original back if you still have it. If the copy was made while the broker was stopped, and no start has succeeded since, start with --adopt-copy-token TOKEN. Otherwise see "Replacing a lost data directory" in docs/recovery.md"#]].assert_eq(&reason);

    // With `--adopt-copy` the broker starts, but peers that have seen its later state reject it.
    cluster.start_with(node, &["--adopt-copy"]);
    let status = eventually_async("the broker's end", async || cluster.exit_status(node)).await;
    let log = cluster.log(node);
    assert!(
        !status.success() && log.contains(&event("broker_rejected")),
        "{log}"
    );

    // Either of two counters can reveal the copy, and their messages share only this term.
    assert!(log.contains("old copy"), "{log}");

    let outcome = assert_stays_rejected(&mut cluster, node).await;
    expect![
        "the data directory DIR was rejected by the cluster earlier, so no broker may start on it"
    ]
    .assert_eq(&outcome);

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
    let reason = assert_start_fails(&mut cluster, node, "broker_rejected").await;
    expect!["refused by the cluster: broker N refuses connections from broker 3: broker N runs on an old copy or disk snapshot of its data directory, which lacks acknowledged writes. Restore the original directory. If it is lost, run `raftline cluster replace 3`. Detail: the directory's write counter went back from N to N"].assert_eq(&reason);

    let outcome = assert_stays_rejected(&mut cluster, node).await;
    expect![
        "the data directory DIR was rejected by the cluster earlier, so no broker may start on it"
    ]
    .assert_eq(&outcome);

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
