//! The records that backups protect when the brokers have only a bucket.

use crate::common::bucket::{Bucket, words};
use crate::common::three::ThreeBrokers;
use crate::common::{Broker, eventually_contains};
use crate::released_data::start_on;
use raftline_wait::eventually;
use serde_json::json;

fn produce(broker: &Broker, topic: &str, count: u32) {
    broker.line(&format!("produce {topic} --template x --count {count}"));
}

fn record_count(broker: &Broker, topic: &str) -> usize {
    broker.values(topic).split_whitespace().count()
}

/// Makes every request to the bucket fail until the result is dropped.
fn outage(bucket: &Bucket) -> impl Drop {
    struct Outage<'a>(&'a Bucket);

    impl Drop for Outage<'_> {
        fn drop(&mut self) {
            std::fs::rename(self.0.path().with_extension("away"), self.0.path()).unwrap();
        }
    }

    std::fs::rename(bucket.path(), bucket.path().with_extension("away")).unwrap();
    Outage(bucket)
}

#[test]
fn with_only_a_bucket_a_restore_gives_every_record_offset_and_key() {
    let bucket = Bucket::new();
    let cluster = ThreeBrokers::start_all_with(3, &["--bucket", bucket.url()]);
    let lines: Vec<String> = (0..100).map(|number| format!("{number}\n")).collect();
    cluster.write("t", &lines.concat());

    for line in [
        "topic create prices -p 2 -c cleanup.policy=compact --if-not-exists",
        "produce prices --key apple --template 1",
        "produce prices --key pear --template 2",
        "table create settings",
        "table put settings owner ann",
        "table create cache --redis",
    ] {
        cluster.until_ok(&words(line));
    }
    cluster.text_once_ok(&words("table put cache colour red"));
    cluster.text_once_ok(&words("consume t --group billing --until-end"));

    let queries = [
        "consume t --until-end -f %p:%o:%k:%s:%T\\n",
        "consume prices --until-end -f %p:%o:%k:%s:%T\\n",
        "group export billing",
        "table get settings owner",
        "table get cache colour",
    ];
    let sorted = |text: String| {
        let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
        lines.sort();
        lines
    };
    let expected = queries.map(|query| sorted(cluster.text_once_ok(&words(query))));
    assert_eq!(expected[0].len(), 100);

    assert_eq!(cluster.until_ok(&["backup", "create"])["consistent"], true);
    drop(cluster);

    let (restored, report) = Broker::restored(&bucket, "", 0);
    let found = queries.map(|query| sorted(restored.text(&words(query), b"")));
    assert_eq!(found, expected);
    assert_eq!(report["left_out"], json!([]));
}

#[test]
fn topics_that_were_restored_on_one_broker_regain_their_replicas() {
    let bucket = Bucket::new();
    let cluster = ThreeBrokers::start_all_with(1, &["--bucket", bucket.url()]);
    cluster.write("t", "1\n");
    cluster.until_ok(&["backup", "create"]);
    drop(cluster);

    let (restored, report) = Broker::restored(&bucket, "", 0);
    let name = report["cluster_name"].as_str().unwrap();
    let _others = ["2", "3"].map(|node| {
        let joining = [
            "--cluster",
            name,
            "--node-id",
            node,
            "--join",
            &restored.address,
        ];
        Broker::start_with(&[&bucket.flags()[..], &joining].concat())
    });

    eventually("the topic to have three replicas", || {
        let partitions = restored.line("partition list --topic t");
        partitions[0]["in_sync"].as_array().map(Vec::len) == Some(3)
    });
}

#[test]
fn an_upgraded_cluster_uploads_its_topics_once_finalize_has_announced_it() {
    let bucket = Bucket::new();
    let broker = start_on("35f1a8a0", &bucket.flags());
    let is_included = || {
        let backup = broker.line("backup create");
        let topics = backup["topics"].as_array().unwrap();
        topics.iter().any(|topic| topic["name"] == "orders")
    };

    assert!(!is_included());

    eventually_contains("uploads about", || {
        broker.text(&words("cluster upgrade status"), b"")
    });
    let upload = broker.line("cluster upgrade finalize")["first_upload"].clone();
    assert!(upload["bytes"].as_u64() > Some(1000), "{upload}");
    assert!(is_included());
}

#[test]
fn a_stored_choice_and_an_option_outlast_finalize() {
    for (flags, line) in [
        (&[][..], "backup configure --all-topics false"),
        (&["--backup-all-topics=false"], "backup configure"),
    ] {
        let bucket = Bucket::new();
        let broker = start_on("35f1a8a0", &[&bucket.flags()[..], flags].concat());
        broker.line(line);

        assert!(broker.line("cluster upgrade finalize")["first_upload"].is_null());
        assert_eq!(broker.line("backup configure")["all_topics"], false);
    }
}

#[test]
fn a_development_broker_uploads_ordinary_topics_only_for_a_backup() {
    let bucket = Bucket::new();
    let mut broker = Broker::start_with(&bucket.flags());
    broker.line("topic create plain -p 1");
    broker.line("topic create chosen -p 1 -c raftline.backup=true");
    for topic in ["plain", "chosen"] {
        broker.append(topic, topic);
    }

    // A new leader uploads the waiting records at once.
    broker.kill();
    broker.start_again(&bucket.flags());
    let uploaded = |topic: &str| {
        broker.line(&format!("topic describe {topic}"))["uploads"][0]["next_upload_offset"].clone()
    };
    eventually("the upload", || {
        uploaded("chosen") == 1 && uploaded("plain") == 0
    });
    assert_eq!(bucket.objects("batches").len(), 1);

    broker.line("backup create");
    eventually("the backup's upload", || uploaded("plain") == 1);
}

#[test]
fn a_backup_keeps_the_uploaded_records_of_a_topic_whose_uploads_are_disabled() {
    let bucket = Bucket::new();
    let broker = Broker::start_with(&bucket.flags());
    broker.line("topic create events -p 1 -c remote.storage.enable=true");
    produce(&broker, "events", 300);
    broker.line("backup create");

    broker.line("topic alter events -c remote.log.copy.disable=true");
    let backup = broker.line("backup create");
    assert_eq!(backup["left_out"], json!([]), "{backup}");

    produce(&broker, "events", 20);
    let objects = bucket.objects("batches");
    let text = broker.text(&["backup", "create"], b"");
    assert!(text.contains("the last 20 offsets are missing"), "{text}");
    assert_eq!(bucket.objects("batches"), objects);

    let plan = broker.line("topic restore events --as copy");
    assert!(plan.to_string().contains("the last 20 offsets"), "{plan}");
    assert_eq!(record_count(&broker, "copy"), 300);

    let (restored, report) = Broker::restored(&bucket, "", 0);
    assert_eq!(report["left_out"][0]["topic"], "events");
    assert_eq!(record_count(&restored, "events"), 300);
}

#[test]
fn a_topic_is_deleted_only_with_a_backup_or_after_it_opts_out() {
    let bucket = Bucket::new();
    let broker = Broker::start_with(&bucket.flags());
    broker.line("topic create orders -p 1 -c raftline.backup=true");
    broker.line("topic create events -p 1 -c remote.storage.enable=true");
    broker.line("topic create empty -p 1");
    produce(&broker, "orders", 100);
    broker.line("backup create");

    let outage = outage(&bucket);
    for topic in ["orders", "events"] {
        produce(&broker, topic, 100);

        let refusal = broker.refused(&["topic", "delete", topic], b"");
        let step = format!("raftline topic alter {topic} -c raftline.backup=false");
        assert!(refusal.contains(&step), "{refusal}");
    }

    broker.line("topic alter events -c raftline.backup=false");
    broker.line("topic delete events empty");
    drop(outage);

    broker.line("topic delete orders");
    broker.line("topic restore orders");
    assert_eq!(record_count(&broker, "orders"), 200);
}

#[test]
fn a_topic_can_be_deleted_on_a_full_disk() {
    let bucket = Bucket::new();
    let mut broker = Broker::start_with(&bucket.flags());
    broker.line("topic create orders -p 1");
    broker.line("topic create events -p 1 -c remote.storage.enable=true -c remote.copy.lag.ms=1h");
    broker.line("backup create");
    for topic in ["orders", "events"] {
        broker.append(topic, topic);
    }

    broker.kill();
    let outage = outage(&bucket);
    broker.start_no_wait(&[&bucket.flags()[..], &["--disk-reserve", "1024TiB"]].concat());
    broker.until_problem("disk_full");

    assert!(
        broker
            .refused(&words("topic delete events"), b"")
            .contains("raftline.backup=false")
    );
    broker.line("topic alter events -c raftline.backup=false");
    broker.line("topic delete events");

    drop(outage);
    broker.line("topic delete orders");
    assert!(bucket.object_with("orders").exists());
}

#[test]
fn brokers_that_have_lost_their_bucket_option_delete_no_topic() {
    let bucket = Bucket::new();
    let mut cluster = ThreeBrokers::start_all_with(1, &bucket.flags());
    cluster.until_ok(&["backup", "create"]);
    cluster.write("t", "1\n");

    for node in 1..=3 {
        cluster.kill(node);
    }
    for node in 1..=3 {
        cluster.start_one(node, &[]);
    }
    eventually_contains("started without --bucket", || {
        cluster.text(&["cluster", "health"])
    });

    eventually_contains("has no bucket", || cluster.text(&words("topic delete t")));
    assert_eq!(cluster.numbers(), [1]);
}

#[test]
fn the_topics_of_one_deletion_share_a_backup() {
    let bucket = Bucket::new();
    let broker = Broker::start_with(&bucket.flags());
    broker.line("topic create a b c -p 1");
    for topic in ["a", "b", "c"] {
        broker.append(topic, topic);
    }

    broker.line("topic delete a b c");
    assert_eq!(bucket.objects("consistent").len(), 1);

    broker.line("topic restore c");
    assert_eq!(broker.values("c"), "c");
}

#[test]
fn the_status_fails_during_an_outage_before_an_upload_is_due() {
    let bucket = Bucket::new();
    let broker = Broker::start_with(&bucket.flags());
    broker.line("topic create orders -p 1 -c raftline.backup=true");
    broker.append("orders", "a");
    broker.line("backup create");
    broker.line("bucket status");

    let outage = outage(&bucket);
    let topics = broker.line_exiting("bucket status --topic orders", 10);
    assert!(topics[0]["partitions"][0]["error"].is_string(), "{topics}");

    drop(outage);
    broker.line("bucket status");

    std::fs::remove_file(&bucket.objects("marker")[0]).unwrap();
    let topics = broker.line_exiting("bucket status --topic orders", 10);
    assert!(topics.to_string().contains("marker"), "{topics}");
}

#[test]
fn compaction_erases_a_value_by_its_deadline_while_the_bucket_fails() {
    let bucket = Bucket::new();
    let broker = Broker::start_with(&bucket.flags());
    broker.line("topic create people -p 1 -c cleanup.policy=compact -c raftline.backup=true");
    broker.line("produce people --key ann --template secret");
    broker.line("backup create");

    let outage = outage(&bucket);
    broker.line("produce people --key ann --template erased");
    broker.line("topic alter people -c max.compaction.lag.ms=1s");
    eventually("the compaction", || broker.values("people") == "erased");
    drop(outage);

    broker.line("backup create");
    broker.line("topic restore people --as copy");
    assert_eq!(broker.values("copy"), "erased");
}

#[test]
fn a_due_compaction_starts_the_upload_that_it_waits_for() {
    let bucket = Bucket::new();
    let broker = Broker::start_with(&bucket.flags());
    broker.line("topic create prices -p 1 -c cleanup.policy=compact -c raftline.backup=true");
    broker.line("produce prices --key apple --template old");
    broker.line("backup create");

    broker.line("produce prices --key apple --template new");
    broker.line("topic alter prices -c segment.ms=1 -c min.cleanable.dirty.ratio=0");
    eventually("the compaction", || broker.values("prices") == "new");

    // The change was uploaded on its own, and did not need a new copy of the whole log.
    assert_eq!(bucket.objects("batches").len(), 2);
}

#[test]
fn a_deletion_uploads_the_objects_that_the_bucket_has_lost() {
    let bucket = Bucket::new();
    let broker = Broker::start_with(&bucket.flags());
    broker.line("topic create orders -p 1");
    broker.append("orders", "only-in-this-object");
    broker.line("backup create");
    std::fs::remove_file(bucket.object_with("only-in-this-object")).unwrap();

    broker.line("topic delete orders");
    broker.line("topic restore orders");
    assert_eq!(record_count(&broker, "orders"), 1);
}

#[test]
fn a_restore_names_the_pending_deletion_that_holds_its_name() {
    let bucket = Bucket::new();
    let mut cluster = ThreeBrokers::start_all_with(1, &["--bucket", bucket.url()]);
    cluster.until_ok(&words("topic create solo -p 3 -r 1"));
    cluster.write("solo", "1\n");
    cluster.until_ok(&words("backup create"));
    cluster.until_ok(&words("topic alter solo -c raftline.backup=false"));

    cluster.kill(3);
    eventually_contains("is pending", || cluster.text(&words("topic delete solo")));

    let refusal = cluster.text(&words("topic restore solo --dry-run"));
    assert!(
        refusal.contains("is pending") && refusal.contains("--as"),
        "{refusal}"
    );
}
