//! Backups whose objects are missing or corrupt, or that are older than their topics' retention.

use crate::common::bucket::{Bucket, TIERED, warning, words};
use crate::common::{Broker, files_below};
use raftline_client::{Client, ClientConfig, Record, TransactionConfig};
use raftline_wait::eventually;
use serde_json::{Value, json};
use std::path::Path;

/// Starts a broker whose topics each have one object and one backup for each of the values.
fn backed_up(bucket: &Bucket, topics: &[(&str, &str)], values: &[&str]) -> Broker {
    let broker = Broker::start_with(&bucket.flags());
    for (topic, options) in topics {
        broker.line(&format!("topic create {topic} {options}"));
    }

    for value in values {
        for (topic, _) in topics {
            broker.append(topic, &format!("{topic}-{value}"));
        }
        broker.line("backup create");
    }
    broker
}

fn flip_first_bit(file: &Path) {
    let mut bytes = std::fs::read(file).unwrap();
    bytes[0] ^= 1;
    std::fs::write(file, bytes).unwrap();
}

fn lost(report: &Value, name: &str) -> Vec<[u64; 2]> {
    let partitions = report["partitions"].as_array().unwrap();
    let partition = partitions
        .iter()
        .find(|partition| partition["partition"] == name)
        .expect(name);
    let ranges = partition["lost"].as_array().unwrap().iter();

    ranges
        .map(|range| ["from", "up_to"].map(|field| range[field].as_u64().unwrap()))
        .collect()
}

fn damaged_flags(broker: &Broker) -> Vec<bool> {
    let backups = broker.line("backup list");
    backups
        .as_array()
        .unwrap()
        .iter()
        .map(|backup| backup["damaged"] == true)
        .collect()
}

#[test]
fn missing_objects_are_uploaded_again_or_named() {
    let bucket = Bucket::new();
    let broker = backed_up(
        &bucket,
        &[("plain", "-p 1"), ("events", TIERED)],
        &["a", "b"],
    );
    broker.until_remote("events", 2);

    std::fs::remove_file(bucket.object_with("plain-b")).unwrap();
    assert_eq!(broker.line("bucket clean")["replaced_objects"], 1);
    assert!(
        broker
            .until_warning("backup_damaged")
            .contains("offsets 1 up to 2 of plain/0")
    );

    // A backup does not wait for a clean-up to notice.
    std::fs::remove_file(bucket.object_with("plain-a")).unwrap();
    for manifest in bucket.objects("manifest") {
        std::fs::remove_file(manifest).unwrap();
    }
    broker.line("backup create");
    assert_eq!(
        broker.line("bucket verify")["damaged_backups"]
            .as_array()
            .unwrap()
            .len(),
        2
    );
    assert_eq!(damaged_flags(&broker), [true, true, false]);
    assert_eq!(
        Broker::restored(&bucket, "", 0).0.values("plain"),
        "plain-a plain-b"
    );

    std::fs::remove_file(bucket.object_with("events-a")).unwrap();
    let losses = broker.line_exiting("bucket clean", 10)["losses"].to_string();
    assert!(losses.contains("offsets 0 up to 1 of events/0"), "{losses}");
    assert_eq!(
        broker.line_exiting("backup create", 10)["consistent"],
        false
    );

    let cluster = broker.line("backup describe")["cluster_id"].clone();
    let source = format!("--source-cluster {}", cluster.as_str().unwrap());
    let (restored, report) = Broker::restored(&bucket, &source, 1);
    assert_eq!(lost(&report, "events/0"), [[0, 1]]);
    assert_eq!(restored.values("events"), "events-b");

    broker.line("topic delete-records events --before 1 --yes");
    broker.line("backup create");
    let health = broker.healthy_report();
    assert!(warning(&health, "backup_damaged").is_err(), "{health}");
}

#[test]
fn local_retention_uploads_a_missing_object_again_before_it_deletes_the_records() {
    let bucket = Bucket::new();
    let broker = backed_up(
        &bucket,
        &[("events", "-p 1 -c remote.storage.enable=true")],
        &["a", "b"],
    );

    std::fs::remove_file(bucket.object_with("events-a")).unwrap();
    broker.line("topic alter events -c local.retention.ms=1");
    broker.until_remote("events", 2);

    assert_eq!(broker.values("events"), "events-a events-b");
}

#[test]
fn restores_save_everything_around_a_corrupt_object() {
    let bucket = Bucket::new();
    let broker = backed_up(
        &bucket,
        &[("logs", "-p 1"), ("orders", "-p 1")],
        &["a", "b", "c"],
    );
    flip_first_bit(&bucket.object_with("logs-b"));

    let (restored, report) = Broker::restored(&bucket, "", 1);
    assert_eq!(
        [lost(&report, "logs/0"), lost(&report, "orders/0")],
        [vec![[1, 2]], vec![]]
    );
    assert_eq!(restored.values("logs"), "logs-a logs-c");
    assert_eq!(restored.values("orders"), "orders-a orders-b orders-c");
    drop(restored);

    let (restored, _) = Broker::restored(&bucket, "--exclude logs", 0);
    assert_eq!(
        [restored.values("logs"), restored.values("orders")],
        ["", "orders-a orders-b orders-c"]
    );
    drop(restored);

    let losses = broker.line_exiting("topic restore logs --as copy", 1)["losses"].to_string();
    assert!(losses.contains("offsets 1 up to 2 of copy/0"), "{losses}");
    assert_eq!(broker.values("copy"), "logs-a logs-c");
    broker.until_warning("backup_damaged");

    broker.line_exiting("bucket verify", 10);
    assert_eq!(damaged_flags(&broker), [false, true, true]);
}

#[test]
fn a_restore_falls_back_on_an_earlier_manifest_or_backup() {
    let bucket = Bucket::new();
    drop(backed_up(&bucket, &[("orders", "-p 1")], &["a", "b", "c"]));

    flip_first_bit(&bucket.objects("consistent").pop().unwrap());
    let folder = bucket.object_with("orders-a");
    let mut manifests = bucket.objects("manifest");
    manifests.retain(|manifest| manifest.parent() == folder.parent());
    flip_first_bit(&manifests[1]);

    let (restored, report) = Broker::restored(&bucket, "", 1);
    assert_eq!(report["unreadable_backups"].as_array().unwrap().len(), 1);
    assert_eq!(lost(&report, "orders/0"), [[1, 2]]);
    assert_eq!(restored.values("orders"), "orders-a");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_whose_abort_marker_is_lost_stays_aborted() {
    let bucket = Bucket::new();
    let broker = backed_up(&bucket, &[("orders", "-p 1")], &[]);
    let client = Client::connect([&broker.address], ClientConfig::default())
        .await
        .unwrap();
    let mut producer = client
        .transactional_producer("id", TransactionConfig::default())
        .await
        .unwrap();

    for value in ["aborted", "committed"] {
        let transaction = producer.begin().await.unwrap();
        let record = Record::to("orders").value(value.to_owned());
        transaction.send(record).await.unwrap().await.unwrap();
        broker.line("backup create");

        if value == "aborted" {
            transaction.abort().await.unwrap();
            broker.append("orders", "beside-the-marker");
        } else {
            transaction.commit().await.unwrap();
        }
        broker.line("backup create");
    }
    std::fs::remove_file(bucket.object_with("beside-the-marker")).unwrap();

    broker.line_exiting("topic restore orders --as copy", 1);
    assert_eq!(broker.values("copy"), "committed");
    assert_eq!(
        Broker::restored(&bucket, "", 1).0.values("orders"),
        "committed"
    );
}

#[test]
fn the_old_clusters_folder_is_needed_until_no_backup_names_it() {
    let bucket = Bucket::new();
    let old = backed_up(&bucket, &[("events", TIERED)], &["a"]);
    let object = bucket.object_with("events-a");
    drop(old);

    // While the object is away, the new cluster cannot copy it, and so its first backup refers to it.
    let mut new = Broker::unstarted();
    let to = new.data().join("restored");
    new.line(&format!(
        "cluster restore --from-bucket {} --nodes 1 --to {}",
        bucket.url(),
        to.display()
    ));
    std::fs::rename(to.join("node-1"), new.data().join("data")).unwrap();

    let hidden = object.with_extension("hidden");
    std::fs::rename(&object, &hidden).unwrap();
    new.start_again(&bucket.flags());
    new.line_exiting("backup create", 10);
    std::fs::rename(&hidden, &object).unwrap();

    eventually("the copy of the object", || {
        let message = new.until_warning("inherited_objects");
        message
            .contains("until that backup has expired")
            .then_some(())
            .ok_or(message)
    });
    assert_eq!(new.line("bucket verify")["intact"], true);

    std::fs::remove_file(&object).unwrap();
    assert_eq!(
        new.line_exiting("bucket verify", 10)["damaged"][0]["topic"],
        "events"
    );

    new.line("backup create");
    new.line("backup configure --retention 0");
    new.line("bucket clean");
    let health = new.healthy_report();
    assert!(warning(&health, "inherited_objects").is_err(), "{health}");
}

#[test]
fn a_topic_restore_names_the_deleted_topic_of_the_same_name() {
    let bucket = Bucket::new();
    let broker = backed_up(&bucket, &[("orders", "-p 1")], &["a", "b"]);
    broker.line("topic delete orders");
    let last = broker.line("backup describe")["id"].clone();
    let advice = format!("--backup {}", last.as_str().unwrap());

    broker.line("topic create orders -p 1");
    broker.append("orders", "stub");
    broker.line("backup create");
    assert!(
        broker
            .refused(&words("topic restore orders"), b"")
            .contains(&advice)
    );

    let warnings = broker.line("topic restore orders --as copy")["warnings"].to_string();
    assert!(warnings.contains(&advice), "{warnings}");

    broker.line(&format!("topic restore orders --as wanted {advice}"));
    assert_eq!(broker.values("wanted"), "orders-a orders-b");
}

#[test]
fn a_backup_that_is_older_than_the_retention_keeps_its_records() {
    let bucket = Bucket::new();
    let mut old = Broker::start_with(&["--bucket", bucket.url(), "--cleanup-interval-ms", "1h"]);
    old.line("topic create brief -p 1 -c retention.ms=2000");
    old.line("topic create lasting -p 1");
    old.append("brief", "a");
    old.append("lasting", "b");
    old.line("backup create");
    old.kill();

    let lifted = json!({ "brief": 2000 });
    for source in [
        format!("--from-bucket {} --nodes 1", bucket.url()),
        format!("{}/data", old.data().display()),
    ] {
        eventually("the backup to age", || {
            let plan = old.line(&format!("cluster restore {source} --dry-run"));
            (plan["lifted_retention"] == lifted)
                .then_some(())
                .ok_or(plan)
        });
    }

    let (restored, _) = Broker::restored(&bucket, "", 0);
    let configs = restored.line("topic configs brief");
    let retention = configs
        .as_array()
        .unwrap()
        .iter()
        .find(|config| config["name"] == "retention.ms");
    assert_eq!(retention.unwrap()["value"], "-1");
    assert_eq!(restored.values("brief"), "a");
}

#[test]
fn a_salvaged_tiered_partition_gets_a_warning_about_its_records_in_the_bucket() {
    let bucket = Bucket::new();
    let options = format!("{TIERED} -c segment.bytes=4096");
    let mut broker = backed_up(&bucket, &[("events", &options)], &[&"a".repeat(8192), "b"]);
    broker.until_remote("events", 2);

    // A large batch bypasses the journal, whose replay would repair the damage.
    broker.line("topic alter events -c local.retention.ms=-2");
    broker.append("events", &"victim".repeat(40_000));
    broker.append("events", &"-".repeat(200 << 10));
    broker.kill();

    let directory = broker.data().join("data");
    for file in files_below(&directory.join("groups")) {
        let mut bytes = std::fs::read(&file).unwrap();
        if let Some(position) = memchr::memmem::find(&bytes, b"victim") {
            bytes[position] ^= 1;
            std::fs::write(file, bytes).unwrap();
        }
    }

    let line = format!("cluster restore --dry-run {}", directory.display());
    let output = broker.run(&words(&line), b"");
    let warning = String::from_utf8_lossy(&output.stderr);
    assert!(
        warning.contains("events/0 may lack its records in the bucket"),
        "{output:?}"
    );
}
