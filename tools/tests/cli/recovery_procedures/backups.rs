//! The procedures that copy data directories.

use super::deployment::{ALL, Deployment};
use super::page::Procedure;
use crate::common::workload::Workload;
use crate::common::{eventually_contains, line_with};
use crate::tables::redis::words;
use raftline_client::RedisReply;
use raftline_proto::ids::NodeId;
use raftline_storage::segment::SegmentHeader;
use raftline_wait::eventually;
use serde_json::json;
use std::fs;

pub fn rolling_backups(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four();
    let old_id = brokers.json("cluster status")["cluster_id"].clone();
    brokers.place("t/0", "1,2,3");
    fs::create_dir(brokers.path("backup")).unwrap();

    brokers.ok("table create streams --redis");
    execute(&workload, 5, STREAM_WRITES);
    let stream = execute(&workload, 5, STREAM_READS);

    for node in 1..=3 {
        let check = page
            .command("cluster health --broker NODE")
            .replace("NODE", &node.to_string());
        eventually_contains(&format!("  {}", page.quote("safe to stop")), || {
            brokers.ok(&check)
        });

        brokers.stop(&[node]);
        brokers.copy(format!("node-{node}"), format!("backup/broker-{node}"));
        brokers.start(&[node]);
        brokers.until_healthy();
    }

    // Only the last backup has this round. Copying a paused broker stands in for a file system snapshot.
    workload.run_round();
    workload.allow_loss_of_last_round();
    brokers.cluster.pause(NodeId(4));
    brokers.copy("node-4", "backup/broker-4");
    for node in ALL {
        brokers.destroy(node);
    }

    let plan = brokers
        .ok(page
            .command("cluster restore --dry-run backup/broker-1 backup/broker-2 backup/broker-3"));
    assert!(
        plan.contains(page.quote("Dry run: nothing was written")),
        "{plan}"
    );

    let restore = page.command("cluster restore --to DIR BACKUP...");
    let backups = ALL.map(|node| format!("backup/broker-{node}"));
    let printed = brokers.ok(&restore.replace("BACKUP...", &backups.join(" ")));
    brokers.start_restored(&printed);
    assert_ne!(brokers.json("cluster status")["cluster_id"], old_id);
    workload.run_round();

    assert_eq!(execute(&workload, 5, STREAM_READS), stream);
    assert_eq!(
        execute(&workload, 5, "XACK x g 1-1"),
        [RedisReply::Integer(1)]
    );
    assert_eq!(execute(&workload, 0, "DBSIZE"), [RedisReply::Integer(0)]);

    // One backup alone yields its own partitions, and the others start empty.
    brokers.cluster.kill_all();
    let printed = brokers.ok(&restore.replace("DIR BACKUP...", "alone backup/broker-1"));
    brokers.start_restored(&printed);
    assert!(
        brokers
            .ok("consume t --until-end")
            .contains("t/0:round-1:job-3")
    );

    workload.allow_loss("round");
    workload.run_round();
}

const STREAM_WRITES: &str = "SET s v; XADD x 1-1 f 1; XADD x 2-1 f 2; XADD x 3-1 f 3; XDEL x 3-1; \
    XGROUP CREATE x g 0; XREADGROUP GROUP g c COUNT 1 STREAMS x >";
const STREAM_READS: &str = "GET s; XRANGE x - +; XINFO STREAM x; XINFO GROUPS x; XPENDING x g";

/// Runs commands in a database of the table `streams`, and asserts that none fails.
fn execute(workload: &Workload, database: u8, script: &str) -> Vec<RedisReply> {
    let commands: Vec<_> = script.split("; ").map(words).collect();
    let replies = workload.with_client(async |client| {
        let table = client.redis_table("streams").database(database);
        table.execute(&commands).await.unwrap()
    });

    let is_error = |reply: &RedisReply| matches!(reply, RedisReply::Error(_));
    assert!(!replies.iter().any(is_error), "{replies:?}");
    replies
}

pub fn corrupt_backups(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four_with("--cleanup-interval-ms 1000");
    for partition in ["t/0", "t/1", "etcd/0", "redis/0"] {
        brokers.place(partition, "1,2,3");
    }
    workload.run_round();
    write_compacted(&brokers, "triple", &[1, 2, 3]);
    write_compacted(&brokers, "single", &[4]);

    brokers.stop_with_empty_journals(&ALL);
    brokers.corrupt(4, "single-2-");
    for node in 1..=3 {
        brokers.corrupt(node, &format!("triple-{node}-"));
        brokers.corrupt(node, &format!("t/0:round-1:job-{node}"));

        for lost in ["t/1:round-1:job-1", "etcd:round-1:key", "redis:round-1:{b}"] {
            brokers.corrupt(node, lost);
            workload.allow_loss(lost);
        }
    }

    let restore = "cluster restore --to new node-1 node-2 node-3 node-4";
    let plan = brokers.json(&format!("{restore} --dry-run"));
    for (name, lost) in [
        ("triple/0", json!([])),
        ("t/0", json!([])),
        ("single/0", json!([{ "from": 2, "up_to": 3 }])),
    ] {
        let mut partitions = plan["partitions"].as_array().unwrap().iter();
        let partition = partitions.find(|it| it["partition"] == name).unwrap();

        assert_eq!(partition["source"]["salvage"]["lost"], lost, "{partition}");
        assert_eq!(partition["source"]["cut"], false, "{partition}");
    }

    let printed = brokers.ok(restore);
    assert_eq!(printed.matches(page.quote("LOST")).count(), 4, "{printed}");
    assert!(
        line_with(&printed, "single/0").contains("2 up to 3"),
        "{printed}"
    );

    brokers.start_restored(&printed);
    assert_eq!(
        brokers.ok("consume triple --until-end -f %k@%o,"),
        "0@0,1@1,2@2,3@3,4@4,"
    );
    assert_eq!(
        brokers.ok("consume single --until-end -f %k@%o,"),
        "0@0,1@1,3@3,4@4,"
    );

    // A salvaged log can be copied to a new replica.
    brokers.place("t/1", "4");
    workload.run_round();
}

pub fn moved_directory(page: &Procedure) {
    let (mut brokers, mut workload) = Deployment::of_four();

    brokers.stop(&[2]);
    brokers.copy("node-2", "new-disk");
    brokers
        .flags
        .insert(2, brokers.flags[&2].replace("node-2", "new-disk"));
    brokers.adopt_copy(2, page.quote("--adopt-copy-token TOKEN"));
    brokers.until_healthy();

    // The option may stay. Without broker 1, the moved broker is needed for majorities.
    brokers.stop(&[2]);
    brokers.start(&[2]);
    brokers.until_healthy();
    brokers.stop(&[1]);
    workload.run_round();
}

/// Creates a topic on `nodes` with five keys, and waits until each is in a compacted segment.
fn write_compacted(brokers: &Deployment, topic: &str, nodes: &[u32]) {
    let replicas: Vec<String> = nodes.iter().map(u32::to_string).collect();
    brokers.ok(&format!(
        "topic create {topic} -p 1 -c cleanup.policy=compact -c max.compaction.lag.ms=100"
    ));
    brokers.place(&format!("{topic}/0"), &replicas.join(","));

    for key in 0..5 {
        brokers.ok(&format!(
            "produce {topic} --key {key} --template {topic}-{key}-value"
        ));
    }

    for node in nodes {
        eventually("the last record to be compacted", || {
            let (file, _) = brokers.find(*node, &format!("{topic}-4-"))?;
            SegmentHeader::decode(&fs::read(file).ok()?).ok()?.compacted
        });
    }
}
