//! A clone of a broker's block device, which does not look like a copy, runs with the original's bucket.

use crate::common::Broker;
use crate::common::bucket::{Bucket, TIERED, copy_directory, words};

/// Returns the flags of a broker whose backups expire at once.
fn flags(bucket: &Bucket) -> Vec<&str> {
    [&bucket.flags()[..], &["--backup-retention-ms", "0"]].concat()
}

/// Returns a running original with one record that only the bucket has, and a stopped clone of it.
fn original_and_clone(bucket: &Bucket) -> (Broker, Broker) {
    let mut original = Broker::start_with(&flags(bucket));
    original.line(&format!("topic create events {TIERED}"));
    original.append("events", "first");
    original.until_remote("events", 1);
    original.line("backup create");
    original.kill();

    // A clone keeps its inodes. A copy equals one once it is adopted and has lost its mark.
    let mut clone = Broker::unstarted();
    let directory = clone.data().join("data");
    copy_directory(&original.data().join("data"), &directory);
    clone.start_again(&[&flags(bucket)[..], &["--adopt-copy"]].concat());
    clone.kill();
    std::fs::rename(directory.join("copied"), directory.join("vouched")).unwrap();

    original.start_again(&flags(bucket));
    for value in ["second", "third"] {
        original.append("events", value);
    }
    original.until_remote("events", 3);

    (original, clone)
}

#[track_caller]
fn assert_notices_clone(broker: &Broker, line: &str) {
    let refusal = broker.refused(&words(line), b"");
    assert!(refusal.contains("clone"), "{line}: {refusal}");
}

#[test]
fn a_clone_stops_at_backups_that_its_log_never_recorded() {
    let bucket = Bucket::new();
    let (original, mut clone) = original_and_clone(&bucket);
    original.line("backup create");

    clone.start_again(&flags(&bucket));
    for line in ["backup create", "bucket clean", "bucket adopt"] {
        assert_notices_clone(&clone, line);
    }
    assert_eq!(original.values("events"), "first second third");

    // The original keeps its backups, but cannot tell that the clone's objects are worthless.
    original.line("backup create");
    assert_notices_clone(&original, "bucket clean");

    original.line("bucket adopt --accept-loss");
    original.line("bucket clean");
    assert!(
        clone
            .refused(&words("bucket clean"), b"")
            .contains("marker")
    );
    assert_eq!(original.values("events"), "first second third");
}

#[test]
fn an_original_that_finds_a_clones_backup_stops_its_clean_ups() {
    let bucket = Bucket::new();
    let (original, mut clone) = original_and_clone(&bucket);

    clone.start_again(&flags(&bucket));
    clone.line("backup create");
    assert_notices_clone(&original, "backup create");
    assert_notices_clone(&clone, "bucket clean");

    // The clone has restarted more often, so its ids have a higher term.
    original.line("bucket adopt --accept-loss");
    original.line("bucket clean");
    assert_eq!(original.values("events"), "first second third");
}

#[test]
fn a_clone_spares_the_objects_that_no_backup_has_revealed_yet() {
    let bucket = Bucket::new();
    let (original, mut clone) = original_and_clone(&bucket);

    clone.start_again(&["--bucket", bucket.url()]);
    clone.line("bucket clean");
    assert_eq!(original.values("events"), "first second third");
}
