//! Records that are durable in the brokers' journals alone, as a power cut may leave them.

mod common;

use common::three::Three;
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

#[test]
fn what_the_journals_alone_have_is_verified_restored_and_served() {
    let (mut cluster, mut written) = (Three::start(16), 0);
    // Journals are made when they are first missed, and a checkpoint may have just emptied one.
    for attempt in 0.. {
        assert!(attempt < 10, "nothing goes through the journals");
        for _ in 0..5 {
            let lines: Vec<String> =
                (written..written + 100).map(|number| format!("{number}:{number}\n")).collect();
            let mut producer = cluster.spawn(&["produce", "t", "--key-separator", ":"]);
            producer
                .stdin
                .take()
                .expect("piped")
                .write_all(lines.concat().as_bytes())
                .expect("it reads them");
            assert!(producer.wait().expect("ended").success());
            written += 100;
        }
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
