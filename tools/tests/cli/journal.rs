//! Tests records that survive only in the brokers' write-ahead journals and not in their segments, as after a power
//! failure.

use crate::common::eventually_contains;
use crate::common::three::ThreeBrokers;
use raftline_storage::{Overlay, RealDisk};
use raftline_tests::event;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Simulates a power failure on a killed broker: zeroes the bytes of its segments that its write-ahead journals also
/// hold. Returns the number of bytes zeroed.
fn lose_unsynced(data_dir: &Path) -> usize {
    let journals = Overlay::of(
        RealDisk::new(data_dir).expect("it is there"),
        data_dir,
        None,
    )
    .expect("readable");

    let within = |dir: &Path| {
        dir.read_dir()
            .expect("a directory")
            .map(|it| it.expect("readable").path())
    };

    let mut lost = 0;
    for path in within(&data_dir.join("groups")).flat_map(|log| within(&log)) {
        let file = File::options().write(true).open(&path).expect("a file");
        for redo in journals.records_of(&path) {
            file.write_all_at(&vec![0; redo.bytes.len()], redo.at)
                .expect("writable");
            lost += redo.bytes.len();
        }
    }

    lost
}

/// Produces the next 500 numbers, spread over all partitions.
fn write_more(cluster: &ThreeBrokers, written: &mut u32) {
    for _ in 0..5 {
        let lines: Vec<String> = (*written..*written + 100)
            .map(|number| format!("{number}:{number}\n"))
            .collect();
        let mut producer = cluster.spawn(&["produce", "t", "--key-separator", ":"]);
        producer
            .stdin
            .take()
            .expect("piped")
            .write_all(lines.concat().as_bytes())
            .expect("it reads them");
        assert!(producer.wait().expect("ended").success());

        *written += 100;
    }
}

#[test]
fn records_only_in_journals_are_verified_restored_and_served() {
    let mut cluster = ThreeBrokers::start(16);
    let mut written = 0;

    // Retry, because a journal is created on first need and a checkpoint may have just emptied it.
    for attempt in 0.. {
        assert!(attempt < 10, "nothing goes through the journals");
        write_more(&cluster, &mut written);
        for node in 1..=3 {
            cluster.kill(node);
        }

        if [1, 2, 3]
            .map(|node| lose_unsynced(&cluster.data_dir(node)))
            .iter()
            .all(|lost| *lost > 1000)
        {
            break;
        }

        for node in 1..=3 {
            cluster.start_one(node, &[]);
        }
        cluster.until_healthy();
    }

    let dirs = [1, 2, 3].map(|node| cluster.data_dir(node).display().to_string());
    let dirs = dirs.each_ref().map(String::as_str);
    let verify = [&["log", "verify"][..], &dirs].concat();
    assert_eq!(cluster.run(&verify).0, Some(0), "{}", cluster.text(&verify));

    let restored = tempfile::tempdir().expect("a folder");
    let to = restored.path().display().to_string();
    assert_eq!(
        cluster
            .run(&[&["cluster", "restore", "--to", &to][..], &dirs].concat())
            .0,
        Some(0)
    );

    let verified = cluster.text(&["-o", "json", "log", "verify", &format!("{to}/node-1")]);
    let logs = serde_json::Deserializer::from_str(&verified).into_iter::<serde_json::Value>();
    let records = logs.map(|log| log.expect("JSON")["records"].as_u64().expect("a count"));
    assert_eq!(records.sum::<u64>(), u64::from(written));

    for node in 1..=3 {
        cluster.start_one(node, &[]);
    }
    cluster.until_healthy();
    assert_eq!(cluster.numbers(), (0..written).collect::<Vec<_>>());
    assert!((1..=3).all(|node| !cluster.log(node).contains(&event("replica_closed"))));
}

#[test]
fn killed_brokers_restart_with_a_different_shard_count() {
    let mut cluster = ThreeBrokers::start_all_with(16, &["--shards", "1"]);
    let mut written = 0;

    // First one broker at a time, while its peers remember how much it had recorded.
    for node in 1..=3 {
        write_more(&cluster, &mut written);
        cluster.kill(node);
        lose_unsynced(&cluster.data_dir(node));
        cluster.start_one(node, &["--shards", "3"]);
        eventually_contains(&event("shard_count_changed"), || cluster.log(node));
        cluster.until_healthy();
        assert!(cluster.data_dir(node).join("shard-2/state").exists());
    }

    // Then all brokers at once, so that none can make up for another's loss.
    write_more(&cluster, &mut written);
    for node in 1..=3 {
        cluster.kill(node);
    }

    // Simulate a crash of node 1 before the last step of its resharding.
    let dir = cluster.data_dir(1);
    std::fs::rename(dir.join("shard-2"), dir.join("shard-2.of-3")).expect("renamed");

    let verify = ["log", "verify", dir.to_str().expect("UTF-8")];
    assert_eq!(cluster.run(&verify).0, Some(0), "{}", cluster.text(&verify));

    for node in 1..=3 {
        lose_unsynced(&cluster.data_dir(node));
        cluster.start_one(node, &["--shards", "2"]);
    }
    cluster.until_healthy();
    write_more(&cluster, &mut written);
    assert_eq!(cluster.numbers(), (0..written).collect::<Vec<_>>());

    for node in 1..=3 {
        let log = cluster.log(node);
        assert!(
            !log.contains(&event("replica_closed"))
                && !log.contains(&event("raft_state_rebuilding")),
            "{log}"
        );
        assert!(!cluster.data_dir(node).join("shard-2").exists());
    }

    // A broker that has lost its vote in the metadata group is readmitted before resharding.
    cluster.kill(1);
    std::fs::remove_file(dir.join("shard-0/state")).expect("removed");
    cluster.start_one(1, &["--shards", "1"]);
    eventually_contains(&event("raft_state_rebuilt"), || cluster.log(1));
    eventually_contains("3", || {
        cluster
            .log(1)
            .matches(&event("shard_count_changed"))
            .count()
            .to_string()
    });

    cluster.until_healthy();
}
