//! Brokers with a wrong, an emptied, a copied or no bucket, and with differing options.

use crate::common::bucket::{Bucket, TIERED, copy_directory, warning, words};
use crate::common::three::ThreeBrokers;
use crate::common::{Broker, eventually_contains, files_below};
use raftline_wait::eventually;
use serde_json::{Value, json};

fn until_warning(cluster: &ThreeBrokers, code: &str, part: &str) {
    eventually(part, || {
        let message = warning(&cluster.run(&["cluster", "health"]).1, code)?;
        message.contains(part).then_some(()).ok_or(json!(message))
    });
}

fn until_no_warning(cluster: &ThreeBrokers, code: &str) {
    eventually("the warning to end", || {
        let health = cluster.until_ok(&["cluster", "health"]);
        warning(&health, code).map_or(Ok(()), Err)
    });
}

fn restart(cluster: &mut ThreeBrokers, node: usize, flags: &[&str]) {
    cluster.stop(node);
    cluster.start_one(node, flags);
    cluster.until_healthy();
}

fn replace_with_copy(cluster: &ThreeBrokers, node: usize) {
    let directory = cluster.data_dir(node);
    let moved = directory.with_extension("moved");

    std::fs::rename(&directory, &moved).unwrap();
    copy_directory(&moved, &directory);
}

/// Waits until a leader reports the uploads of `events/0`. During an election, the figures are null.
fn uploads(cluster: &ThreeBrokers) -> Value {
    eventually("a leader's upload status", || {
        let (_, topics) = cluster.run(&words("bucket status --topic events"));
        let status = &topics[0]["partitions"][0];

        if status["leader"].is_null() {
            Err(topics)
        } else {
            Ok(status.clone())
        }
    })
}

fn until_uploads(cluster: &ThreeBrokers, field: &str, expected: u64) {
    eventually(field, || {
        let status = uploads(cluster);
        (status[field] == expected).then_some(()).ok_or(status)
    });
}

/// Starts a copy, and tries to adopt the original's bucket at once, so that a request may precede the controller's
/// first survey. Every attempt must fail, and the last one because of the original's uploads.
fn assert_no_adoption_from_start(copy: &mut Broker, flags: &[&str]) {
    copy.start_no_wait(flags);

    eventually_contains("the original cluster has uploaded", || {
        let output = copy.run(&["bucket", "adopt"], b"");
        assert!(!output.status.success(), "{output:?}");

        String::from_utf8_lossy(&output.stderr).into_owned()
    });
}

#[test]
fn a_broker_with_another_bucket_or_none_uploads_nothing_and_leads_nothing() {
    let (bucket, typo) = (Bucket::new(), Bucket::new());
    let mut cluster = ThreeBrokers::unstarted();
    for (node, bucket) in [(1, &typo), (2, &bucket), (3, &bucket)] {
        cluster.start_one(node, &bucket.flags());
    }

    let create = format!("topic create events {TIERED} --replication 3 --if-not-exists");
    until_warning(
        &cluster,
        "bucket_missing",
        "of broker 1 lacks the cluster's marker",
    );
    assert!(
        cluster
            .text(&words(&create))
            .contains("which broker 1 cannot use")
    );

    restart(&mut cluster, 1, &bucket.flags());
    until_no_warning(&cluster, "bucket_missing");
    cluster.until_ok(&words(&create));
    cluster.until_ok(&words("partition move events/0 --replicas 1,2,3"));
    until_uploads(&cluster, "leader", 1);

    // The preferred leader returns with the wrong bucket, and then with none.
    let mut expected = String::new();
    for (end, flags, cause) in [
        (1, &typo.flags()[..], "lacks the cluster's marker"),
        (2, &[], "without --bucket"),
    ] {
        restart(&mut cluster, 1, flags);
        until_warning(&cluster, "bucket_missing", cause);
        cluster.run(&words("partition transfer events/0 --to 1"));

        expected += &format!("record-{end}\n");
        cluster.write("events", &format!("record-{end}\n"));
        until_uploads(&cluster, "local_start_offset", end);
        assert_eq!(cluster.until_ok(&["backup", "create"])["consistent"], true);

        // The CLI asks any broker.
        for _ in 0..12 {
            let (status, backups) = cluster.run(&["backup", "list"]);
            assert_eq!(status, Some(0), "{backups}");
            assert_ne!(backups, json!([]));
        }
    }

    cluster.kill(1);
    assert_eq!(
        cluster.text_once_ok(&words("consume events --until-end")),
        expected
    );
    assert_eq!(
        typo.objects("batches").len() + typo.objects("marker").len(),
        0
    );
}

#[test]
fn a_cluster_moves_to_a_copy_of_its_bucket_and_deletes_nothing_meanwhile() {
    let (old, new) = (Bucket::new(), Bucket::new());
    let mut cluster = ThreeBrokers::start_all_with(1, &old.flags());
    cluster.until_ok(&words(&format!(
        "topic create events {TIERED} --replication 3 --if-not-exists"
    )));
    cluster.write("events", "before\n");
    until_uploads(&cluster, "local_start_offset", 1);

    copy_directory(old.path(), new.path());
    let leader = usize::try_from(uploads(&cluster)["leader"].as_u64().unwrap()).unwrap();
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
    restart(&mut cluster, others[0], &new.flags());
    until_warning(&cluster, "bucket_unverified", "different buckets");

    // This record goes to the old bucket only.
    cluster.write("events", "during\n");
    until_uploads(&cluster, "next_upload_offset", 2);
    let (status, report) = cluster.run(&["bucket", "clean"]);
    assert_eq!(
        (status, &report["deleted_objects"]),
        (Some(10), &json!(0)),
        "{report}"
    );
    assert_eq!(uploads(&cluster)["local_start_offset"], 1);

    restart(&mut cluster, others[1], &new.flags());
    restart(&mut cluster, leader, &new.flags());
    until_uploads(&cluster, "local_start_offset", 2);
    until_no_warning(&cluster, "bucket_unverified");

    drop(old);
    assert_eq!(
        cluster.text_once_ok(&words("consume events --until-end")),
        "before\nduring\n"
    );
}

#[test]
fn differing_options_keep_the_most_data_until_a_setting_is_stored() {
    let bucket = Bucket::new();
    let selective = [&bucket.flags()[..], &["--backup-all-topics=false"]].concat();
    let mut cluster = ThreeBrokers::start_all_with(1, &selective);
    let is_included = |cluster: &ThreeBrokers| {
        let backup = cluster.until_ok(&["backup", "create"]);
        backup["topics"]
            .as_array()
            .unwrap()
            .iter()
            .any(|topic| topic["name"] == "t")
    };
    cluster.write("t", "a\n");
    assert!(!is_included(&cluster));

    let more = words("--backup-all-topics --backup-retention-ms 9d --offsets-retention-minutes 5");
    restart(&mut cluster, 2, &[&bucket.flags()[..], &more].concat());
    assert!(is_included(&cluster));
    until_warning(
        &cluster,
        "broker_warning",
        "--backup-all-topics differs on brokers 1, 3",
    );
    until_warning(
        &cluster,
        "broker_warning",
        "--offsets-retention-minutes differs",
    );

    // A broker that is down must not shorten the retention.
    cluster.stop(2);
    assert!(is_included(&cluster));
    assert_eq!(
        cluster.until_ok(&["backup", "configure"])["retention_ms"],
        9 * 86_400_000
    );

    cluster.until_ok(&words(
        "backup configure --all-topics false --interval 200ms --retention 1d",
    ));
    cluster.start_one(2, &[&bucket.flags()[..], &more].concat());
    until_warning(
        &cluster,
        "broker_warning",
        "--backup-retention-ms of broker 2 is ignored",
    );
    assert!(!is_included(&cluster));

    let count = || {
        cluster
            .until_ok(&["backup", "list"])
            .as_array()
            .unwrap()
            .len()
    };
    let before = count();
    eventually("periodic backups", || count() >= before + 2);

    let settings = cluster.until_ok(&words("backup configure --reset"));
    assert_eq!(
        (&settings["all_topics"], &settings["interval_ms"]),
        (&json!(true), &json!(0))
    );
}

#[test]
fn the_status_names_a_wrong_bucket_before_an_upload_is_due() {
    let (old, new) = (Bucket::new(), Bucket::new());
    let mut broker = Broker::start_with(&old.flags());
    broker.line("topic create plain -p 1 -c raftline.backup=true -c remote.copy.lag.ms=1h");
    broker.line("backup create");
    assert!(!broker.text(&["bucket", "status"], b"").contains("Warning"));

    broker.kill();
    broker.start_again(&new.flags());
    broker.append("plain", "local");

    let status = eventually_contains("Warning: ", || {
        let output = broker.run(&["bucket", "status"], b"");
        assert_eq!(output.status.code(), Some(10), "{output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    });
    assert!(status.contains("lacks the cluster's marker"), "{status}");
}

#[test]
fn an_empty_bucket_is_refused_until_an_operator_adopts_it() {
    let (old, new) = (Bucket::new(), Bucket::new());
    let mut broker = Broker::start_with(&old.flags());
    broker.line("topic create plain -p 1 -c raftline.backup=true");
    broker.line(&format!("topic create events {TIERED}"));
    broker.append("plain", "local");
    broker.append("events", "remote");
    broker.until_remote("events", 1);
    broker.line("backup create");

    broker.kill();
    broker.start_again(&new.flags());
    assert!(
        broker
            .until_warning("bucket_missing")
            .contains("raftline bucket adopt")
    );
    for line in ["backup create", "bucket clean"] {
        assert!(
            broker.refused(&words(line), b"").contains("marker"),
            "{line}"
        );
    }
    assert_eq!(files_below(new.path()).len(), 0);

    let refusal = broker.refused(&["bucket", "adopt"], b"");
    assert!(
        refusal.contains("offsets 0 up to 1 of events/0"),
        "{refusal}"
    );

    // Only the records that no replica has need a copy.
    let object = old.object_with("remote");
    let copy = new.path().join(object.strip_prefix(old.path()).unwrap());
    std::fs::create_dir_all(copy.parent().unwrap()).unwrap();
    std::fs::copy(object, copy).unwrap();
    assert_eq!(broker.line("bucket adopt")["missing_objects"], 1);

    let (restored, _) = Broker::restored(&new, "", 0);
    assert_eq!(
        [restored.values("plain"), restored.values("events")],
        ["local", "remote"]
    );
}

#[test]
fn a_copy_of_the_data_directory_leaves_the_originals_bucket_alone() {
    let (bucket, own) = (Bucket::new(), Bucket::new());
    let mut original = Broker::start_with(&bucket.flags());
    original.line(&format!("topic create events {TIERED}"));
    original.append("events", "first");
    original.until_remote("events", 1);

    let mut copy = Broker::unstarted();
    original.kill();
    copy_directory(&original.data().join("data"), &copy.data().join("data"));
    copy_directory(bucket.path(), own.path());

    original.start_again(&bucket.flags());
    for value in ["second", "third"] {
        original.append("events", value);
        original.line("backup create");
    }
    original.until_remote("events", 3);

    let refusal = copy.refuses_to_start();
    let token = refusal.split("--adopt-copy-token ").nth(1).unwrap()[..8].to_owned();
    let objects = files_below(bucket.path());

    // The second start is an ordinary one, in a higher term than the original's.
    for _ in 0..2 {
        copy.start_again(&[&bucket.flags()[..], &["--adopt-copy-token", &token]].concat());
        assert!(
            copy.until_warning("bucket_unverified")
                .contains("copies of its data directories")
        );
        for line in ["bucket clean", "backup create"] {
            assert!(copy.refused(&words(line), b"").contains("copies"), "{line}");
        }
        copy.kill();
    }
    assert_eq!(files_below(bucket.path()), objects);

    assert_no_adoption_from_start(&mut copy, &bucket.flags());
    copy.kill();

    copy.start_again(&own.flags());
    copy.line("bucket adopt");
    copy.line("bucket clean");
    assert_eq!(copy.values("events"), "first");

    original.line("bucket clean");
    original.line("backup create");
    assert_eq!(original.values("events"), "first second third");
}

#[test]
fn a_copy_does_not_adopt_a_bucket_with_a_later_topic() {
    let bucket = Bucket::new();
    let mut original = Broker::start_with(&bucket.flags());
    original.line("backup create");

    let mut copy = Broker::unstarted();
    original.kill();
    copy_directory(&original.data().join("data"), &copy.data().join("data"));

    original.start_again(&bucket.flags());
    original.line(&format!("topic create events {TIERED}"));
    original.append("events", "first");
    original.until_remote("events", 1);

    let refusal = copy.refuses_to_start();
    let token = refusal.split("--adopt-copy-token ").nth(1).unwrap()[..8].to_owned();
    let flags = [&bucket.flags()[..], &["--adopt-copy-token", &token]].concat();

    let markers = bucket.objects("marker");
    assert_no_adoption_from_start(&mut copy, &flags);
    assert_eq!(bucket.objects("marker"), markers);
}

#[test]
fn a_copy_of_three_brokers_stays_apart_from_its_running_original() {
    let bucket = Bucket::new();
    let mut original = ThreeBrokers::start_all_with(1, &bucket.flags());
    original.until_ok(&["backup", "create"]);

    let mut copy = ThreeBrokers::unstarted();
    for node in 1..=3 {
        original.kill(node);
    }
    for node in 1..=3 {
        copy_directory(&original.data_dir(node), &copy.data_dir(node));
        original.start_one(node, &bucket.flags());
    }
    original.until_healthy();
    original.write("t", "1\n");

    // While their broker 3 is down, the copies try its registered address, which is the original's.
    let flags = [&bucket.flags()[..], &["--adopt-copy"]].concat();
    copy.start_one(1, &flags);
    copy.start_one(2, &flags);
    eventually_contains("is still connected as broker", || original.log(3));
    until_warning(&copy, "bucket_unverified", "copies of its data directories");

    copy.start_one(3, &flags);
    copy.until_healthy();
    copy.write("t", "2\n");
    for node in 1..=3 {
        assert!(copy.data_dir(node).join("copied").exists(), "{node}");
    }

    original.until_healthy();
    original.until_ok(&["backup", "create"]);
    assert_eq!((original.numbers(), copy.numbers()), (vec![1], vec![2]));
}

#[test]
fn one_moved_broker_of_three_needs_no_adoption() {
    let bucket = Bucket::new();
    let mut cluster = ThreeBrokers::start_all_with(1, &bucket.flags());
    cluster.until_ok(&["backup", "create"]);

    cluster.stop(1);
    replace_with_copy(&cluster, 1);
    cluster.start_one(1, &[&bucket.flags()[..], &["--adopt-copy"]].concat());
    cluster.until_healthy();

    cluster.until_ok(&words(&format!(
        "topic create events {TIERED} --replication 3 --if-not-exists"
    )));
    cluster.until_ok(&words("partition move events/0 --replicas 1"));
    cluster.write("events", "a\n");
    until_uploads(&cluster, "local_start_offset", 1);
    assert_eq!(uploads(&cluster)["leader"], 1);
}

#[test]
fn a_broker_that_joins_a_copy_does_not_vouch_for_it() {
    let bucket = Bucket::new();
    let mut cluster = ThreeBrokers::start_all_with(1, &bucket.flags());
    cluster.until_ok(&["backup", "create"]);

    let flags = [&bucket.flags()[..], &["--adopt-copy"]].concat();
    for node in 1..=3 {
        cluster.kill(node);
    }
    for node in 1..=3 {
        replace_with_copy(&cluster, node);
        cluster.start_one(node, &flags);
    }

    cluster.add_broker();
    let place = [
        format!("--grpc={}", cluster.addresses[3]),
        format!("--join={}", cluster.addresses[0]),
    ];
    let marks = [1, 2, 3, 4].map(|node| cluster.data_dir(node).join("copied"));
    cluster.start_with(4, &place, &bucket.flags());
    eventually("the new broker's mark", || marks[3].exists());
    cluster.until_healthy();

    // The next controller finds the new broker as if no survey had reached it.
    for node in 1..=4 {
        cluster.kill(node);
    }
    std::fs::remove_file(&marks[3]).unwrap();
    cluster.start_one(1, &flags);
    cluster.start_with(4, &place, &bucket.flags());
    for node in 2..=3 {
        cluster.start_one(node, &flags);
    }

    eventually("all marks", || marks.iter().all(|mark| mark.exists()));
    until_warning(
        &cluster,
        "bucket_unverified",
        "copies of its data directories",
    );

    cluster.until_ok(&words("bucket adopt --accept-loss"));
    eventually("no marks", || !marks.iter().any(|mark| mark.exists()));
    assert!(cluster.data_dir(4).join("vouched").exists());
    cluster.until_ok(&["bucket", "clean"]);
}

#[test]
fn a_copy_adopts_an_empty_first_bucket_by_itself() {
    let bucket = Bucket::new();
    let mut original = Broker::start_with(&["--bucket", "none"]);
    original.line("topic create plain -p 1");
    original.kill();

    let mut copy = Broker::unstarted();
    let directory = copy.data().join("data");
    copy_directory(&original.data().join("data"), &directory);
    copy.start_again(&[&bucket.flags()[..], &["--adopt-copy"]].concat());

    eventually("no mark", || !directory.join("copied").exists());
    assert_eq!(bucket.objects("marker").len(), 1);
    copy.line("backup create");
}
