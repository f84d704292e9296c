//! Records that are durable in the brokers' journals alone, as a power cut may leave them.

mod common;

use common::three::{Three, until_said};
use raftline_storage::{Overlay, RealDisk};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Takes out of a killed broker's segments what its journals have. Says how many bytes that was.
fn lose_unsynced(data_dir: &Path) -> usize {
    let journals =
        Overlay::of(RealDisk::new(data_dir).expect("it is there"), data_dir, None).expect("readable");
    let within = |dir: &Path| dir.read_dir().expect("a directory").map(|it| it.expect("readable").path());
    let mut lost = 0;
    for path in within(&data_dir.join("groups")).flat_map(|log| within(&log)) {
        let file = File::options().write(true).open(&path).expect("a file");
        for redo in journals.records_of(&path) {
            file.write_all_at(&vec![0; redo.bytes.len()], redo.at).expect("writable");
            lost += redo.bytes.len();
        }
    }
    lost
}

/// Writes the next numbers, to all partitions at once.
fn write_more(cluster: &Three, written: &mut u32) {
    for _ in 0..5 {
        let lines: Vec<String> =
            (*written..*written + 100).map(|number| format!("{number}:{number}\n")).collect();
        let mut producer = cluster.spawn(&["produce", "t", "--key-separator", ":"]);
        producer.stdin.take().expect("piped").write_all(lines.concat().as_bytes()).expect("it reads them");
        assert!(producer.wait().expect("ended").success());
        *written += 100;
    }
}

#[test]
fn what_the_journals_alone_have_is_verified_restored_and_served() {
    let (mut cluster, mut written) = (Three::start(16), 0);
    // Journals are made when they are first missed, and a checkpoint may have just emptied one.
    for attempt in 0.. {
        assert!(attempt < 10, "nothing goes through the journals");
        write_more(&cluster, &mut written);
        (1..=3).for_each(|node| cluster.kill(node));
        if [1, 2, 3].map(|node| lose_unsynced(&cluster.data_dir(node))).iter().all(|lost| *lost > 1000) {
            break;
        }
        (1..=3).for_each(|node| cluster.start_one(node, &[]));
        cluster.until_healthy();
    }
    let dirs = [1, 2, 3].map(|node| cluster.data_dir(node).display().to_string());
    let dirs = dirs.each_ref().map(String::as_str);
    let verify = [&["log", "verify"][..], &dirs].concat();
    assert_eq!(cluster.run(&verify).0, Some(0), "{}", cluster.text(&verify));

    let restored = tempfile::tempdir().expect("a folder");
    let to = restored.path().display().to_string();
    assert_eq!(cluster.run(&[&["cluster", "restore", "--to", &to][..], &dirs].concat()).0, Some(0));
    let verified = cluster.text(&["-o", "json", "log", "verify", &format!("{to}/node-1")]);
    let logs = serde_json::Deserializer::from_str(&verified).into_iter::<serde_json::Value>();
    let records = logs.map(|log| log.expect("JSON")["records"].as_u64().expect("a count"));
    assert_eq!(records.sum::<u64>(), u64::from(written));

    (1..=3).for_each(|node| cluster.start_one(node, &[]));
    cluster.until_healthy();
    assert_eq!(cluster.numbers(), (0..written).collect::<Vec<_>>());
    assert!((1..=3).all(|node| !cluster.log(node).contains("replica closed")));
}

#[test]
fn killed_brokers_start_with_other_numbers_of_shards() {
    let (mut cluster, mut written) = (Three::start_all_with(16, &["--shards", "1"]), 0);
    // One by one, beside peers that remember how much each had on record.
    for node in 1..=3 {
        write_more(&cluster, &mut written);
        cluster.kill(node);
        lose_unsynced(&cluster.data_dir(node));
        cluster.start_one(node, &["--shards", "3"]);
        until_said("the number of shards has changed", || cluster.log(node));
        cluster.until_healthy();
        assert!(cluster.data_dir(node).join("shard-2/state").exists());
    }
    // All at once, so that nobody can make up for what another loses.
    write_more(&cluster, &mut written);
    (1..=3).for_each(|node| cluster.kill(node));
    // As if node 1 had died before the last step of its change.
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
        assert!(!log.contains("replica closed") && !log.contains("votes are damaged"), "{log}");
        assert!(!cluster.data_dir(node).join("shard-2").exists());
    }

    // A broker that has lost its vote about the metadata is readmitted first.
    cluster.kill(1);
    std::fs::remove_file(dir.join("shard-0/state")).expect("removed");
    cluster.start_one(1, &["--shards", "1"]);
    until_said("readmitted", || cluster.log(1));
    until_said("3", || cluster.log(1).matches("the number of shards has changed").count().to_string());
    cluster.until_healthy();
}
