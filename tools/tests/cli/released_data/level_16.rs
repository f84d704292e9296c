//! The data that feature level 16 added: buckets, backups, links, Redis streams and topic defaults.

use super::{
    FLAGS, UPGRADE, enforces_password_and_acls, has_journaled_records, has_schemas_and_acls,
    has_share_group, has_tables, has_topics_and_groups, has_transactions, opens_whole, start_on,
    unpack,
};
use crate::common::{Broker, eventually_contains};
use crate::tables::redis::exchange;
use raftline_wait::eventually;
use serde_json::Value;

pub const RELEASE: &str = "afb9fc2e";

/// The id of the fixture's last backup.
const BACKUP: &str = "1-3";

/// Returns the offset, key and value of each record in partition 0.
pub(super) fn read(broker: &Broker, topic: &str) -> String {
    let format = "%o %k %s\\n";
    broker.text(
        &["consume", topic, "-p", "0", "--until-end", "-f", format],
        b"",
    )
}

/// Returns the output of [`read`] for the fixture's first `count` records.
pub(super) fn records(count: u32) -> String {
    let record = |offset: u32| format!("{offset} k{} v{offset}\n", offset % 10);
    (0..count).map(record).collect()
}

fn redis(broker: &Broker, command: &str) -> String {
    exchange(&broker.data().join("data"), format!("{command}\r\n"))
}

pub(super) fn config(broker: &Broker, topic: &str, name: &str) -> Value {
    let description = broker.json(&["topic", "describe", topic], b"");
    let configs = description["configs"].as_array().unwrap();
    configs
        .iter()
        .find(|config| config["name"] == name)
        .expect(name)
        .clone()
}

pub(super) fn has_tiered_topic(broker: &Broker) {
    assert_eq!(read(broker, "tiered"), records(120));

    eventually("the local start offset", || {
        let topic = broker.json(&["topic", "describe", "tiered"], b"");
        topic["uploads"][0]["local_start_offset"] == 100
    });
    broker.ok(&["bucket", "verify"], b"");
}

pub(super) fn has_link(broker: &Broker) {
    let link = broker.json(&["link", "describe", "upstream"], b"");
    assert_eq!(link["state"], "paused");
    assert_eq!(link["topics"][0]["topic"], "linked");

    assert_eq!(read(broker, "linked"), records(20));
    broker.failure(&["produce", "linked"], b"local\n", "internal_topic");
}

pub(super) fn has_stream(broker: &Broker) {
    assert_eq!(
        redis(broker, "XRANGE stream - +"),
        "*3 *2 $3 1-1 *2 $5 field $2 v1 *2 $3 2-1 *2 $5 field $2 v2 *2 $3 3-1 *2 $5 field $2 v3"
    );
    assert_eq!(
        redis(broker, "XPENDING stream readers"),
        "*4 :1 $3 2-1 $3 2-1 *1 *2 $3 ann $1 1"
    );

    let reply = redis(broker, "XADD stream 4-1 field again");
    assert!(
        reply.starts_with("-ERR"),
        "a deleted id was reused: {reply}"
    );
}

fn has_topic_defaults(broker: &Broker) {
    let cluster_wide = config(broker, "defaults", "max.message.bytes");
    assert_eq!(cluster_wide["value"], "100000");
    assert_eq!(cluster_wide["is_default"], true);

    // The release stored `--default-retention-ms` exactly like a user's choice, so an upgrade must keep the value.
    let from_option = config(broker, "defaults", "retention.ms");
    assert_eq!(from_option["value"], "-1");
    assert_eq!(from_option["is_default"], false);
}

fn resumes_link(target: &Broker) {
    let mut source = Broker::unstarted();
    std::fs::rename(target.data().join("source"), source.data().join("data")).unwrap();
    source.start_again(&[&FLAGS[..], &[UPGRADE]].concat());
    source.ok(&["produce", "linked", "-K", ":"], b"k0:v20\n");

    target.ok(
        &["link", "update", "upstream", "--source", &source.kafka()],
        b"",
    );
    target.ok(&["link", "resume", "upstream"], b"");
    let copy = eventually_contains("v20", || read(target, "linked"));
    assert_eq!(copy, records(21));

    // Another test may get the source's port next.
    target.ok(&["link", "pause", "upstream"], b"");
}

#[test]
fn a_directory_of_feature_level_16_opens_whole() {
    let broker = opens_whole(RELEASE, |broker| {
        has_topics_and_groups(broker);
        has_schemas_and_acls(broker);
        has_tables(broker, 7);
        has_share_group(broker);
        has_transactions(broker);
        has_journaled_records(broker);
        has_tiered_topic(broker);
        has_link(broker);
        has_stream(broker);
        has_topic_defaults(broker);
    });

    assert_eq!(
        redis(&broker, "XREADGROUP GROUP readers bob STREAMS stream >"),
        "*1 *2 $6 stream *1 *2 $3 3-1 *2 $5 field $2 v3"
    );

    // The clean-up must keep the objects that the release's manifests and backups name.
    broker.ok(&["bucket", "clean"], b"");
    has_tiered_topic(&broker);
    broker.ok(
        &[
            "topic", "restore", "tiered", "--as", "restored", "--backup", BACKUP,
        ],
        b"",
    );
    assert_eq!(read(&broker, "restored"), records(110));

    resumes_link(&broker);
    enforces_password_and_acls(broker);
}

#[test]
fn a_backup_of_feature_level_16_restores_a_cluster() {
    let fixture = tempfile::tempdir().unwrap();
    unpack(RELEASE, fixture.path());
    let bucket = fixture.path().join("data/bucket");
    let url = bucket.to_str().unwrap();

    let mut broker = Broker::unstarted();
    let restored = broker.data().join("restored");
    let to = restored.to_str().unwrap();
    broker.ok(
        &[
            "cluster",
            "restore",
            "--from-bucket",
            url,
            "--nodes",
            "1",
            "--to",
            to,
        ],
        b"",
    );
    std::fs::rename(restored.join("node-1"), broker.data().join("data")).unwrap();
    broker.start_again(&[&FLAGS[1..], &["--bucket", url]].concat());

    assert_eq!(read(&broker, "tiered"), records(110));
    assert_eq!(read(&broker, "orders"), records(500));
    assert_eq!(
        broker.text(&["group", "export", "billing"], b""),
        "orders,0,123\n"
    );
    has_schemas_and_acls(&broker);
    has_tables(&broker, 7);
    has_stream(&broker);
    has_topic_defaults(&broker);
}

#[test]
fn an_option_is_a_default_before_and_after_the_upgrade_is_finalized() {
    let broker = start_on(RELEASE, &["--default-retention-ms=-1"]);

    for (new_topic, is_finalized) in [("before", false), ("after", true)] {
        if is_finalized {
            broker.ok(&["cluster", "upgrade", "finalize"], b"");
        }
        broker.ok(&["topic", "create", new_topic], b"");
        broker.ok(
            &["topic", "alter", "defaults", "--reset", "retention.ms"],
            b"",
        );

        for topic in ["defaults", new_topic] {
            let retention = config(&broker, topic, "retention.ms");
            assert_eq!(retention["value"], "-1", "{topic}");
            assert_eq!(retention["is_default"], true, "{topic}");
        }
    }
}

#[test]
fn an_old_cluster_does_not_adopt_a_bucket_that_lacks_its_objects() {
    let empty = tempfile::tempdir().unwrap();
    let option = format!("--bucket=file://{}", empty.path().display());

    let mut broker = Broker::unstarted();
    unpack(RELEASE, broker.data());
    broker.start_no_wait(&[&FLAGS[..], &[UPGRADE, &option]].concat());
    eventually_contains("lacks objects", || {
        String::from_utf8(broker.run(&["cluster", "health"], b"").stdout).unwrap()
    });

    broker.kill();
    broker.start_again(&FLAGS[1..]);
    has_tiered_topic(&broker);
}

#[test]
fn a_message_limit_above_16_mib_is_stored_in_an_upgraded_cluster() {
    // Unlike the later fixture, this one has no cluster-wide default that would hide the option.
    let broker = start_on("35f1a8a0", &["--default-max-message-bytes=50000000"]);
    let limit = |topic: &str| config(&broker, topic, "max.message.bytes")["value"].clone();
    let create = |topic: &'static str| {
        let configs = [
            "-c",
            "max.message.bytes=25000000",
            "-c",
            "min.insync.replicas=2",
        ];
        [&["topic", "create", topic][..], &configs[..]].concat()
    };

    broker.ok(&["topic", "create", "before"], b"");
    assert_eq!(limit("before"), "50000000");

    broker.ok(&["cluster", "upgrade", "finalize"], b"");
    broker.ok(&["topic", "create", "after"], b"");
    assert_eq!(limit("after"), "50000000");

    let created = broker.run(&create("own"), b"");
    let warnings = String::from_utf8_lossy(&created.stderr);
    assert_eq!(warnings.matches("warning: own: ").count(), 2, "{warnings}");
    assert_eq!(limit("own"), "25000000");
}
