//! Tests that data directories written by earlier releases open without data loss. The script `released/make` creates
//! the fixtures and lists their contents.

pub mod clusters;
mod level_16;
mod level_17;
mod sarama_batches;

use crate::common::{Broker, cli_command, eventually_contains};
use crate::tables::redis::exchange;
use raftline_storage::{Overlay, RealDisk};
use raftline_wait::eventually;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The broker flags needed to start on the fixtures. The fixtures are copied data directories, which a broker rejects
/// by default. Their committed offsets and backups are also older than the default retention.
const FLAGS: [&str; 5] = [
    "--adopt-copy",
    "--offsets-retention-minutes",
    "100000000",
    "--redis=127.0.0.1:0",
    "--backup-retention-ms=36500d",
];

/// The flag that converts a fixture from before feature level 17.
const UPGRADE: &str = "--upgrade-data";

fn unpack(release: &str, into: &Path) {
    let archive =
        Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/{release}.tar.gz"));
    let file = std::fs::File::open(archive).expect("the archive is there");
    tar::Archive::new(flate2::read::GzDecoder::new(file))
        .unpack(into)
        .expect("it is intact");
}

/// Starts a broker on a release's fixture, and converts it to feature level 17.
pub fn start_on(release: &str, more: &[&str]) -> Broker {
    let mut broker = Broker::unstarted();
    unpack(release, broker.data());
    broker.start_again(&[&FLAGS[..], &[UPGRADE, "--shards", "2"], more].concat());
    broker
}

/// Starts a broker on a release's fixture, and runs `check`. Then finalizes the upgrade, restarts the broker, and
/// runs `check` again.
fn opens_whole(release: &str, check: impl Fn(&Broker)) -> Broker {
    let mut broker = start_on(release, &[]);
    check(&broker);
    broker.ok(&["cluster", "upgrade", "finalize"], b"");
    broker.ok(&["cluster", "snapshot"], b"");
    broker.kill();
    broker.start_again(&FLAGS[1..]);
    check(&broker);
    broker
}

fn has_topics_and_groups(broker: &Broker) {
    let read = |topic, partition| {
        broker.text(
            &[
                "consume",
                topic,
                "-p",
                partition,
                "--until-end",
                "-f",
                "%o %k %s\\n",
            ],
            b"",
        )
    };

    let record = |offset: u32| format!("{offset} k{} v{offset}\n", offset % 10);
    assert_eq!(
        read("orders", "0"),
        (0..500).map(record).collect::<String>()
    );
    assert_eq!(read("orders", "1"), (0..10).map(record).collect::<String>());

    let first = broker.json(&["consume", "orders", "-p", "0", "-n", "1"], b"");
    assert!(first["headers"].to_string().contains("fixture"), "{first}");

    let compacted = read("compacted", "0");
    let offsets: Vec<u32> = compacted
        .lines()
        .filter_map(|line| line.split(' ').next()?.parse().ok())
        .collect();
    assert_eq!(
        compacted,
        offsets.iter().copied().map(record).collect::<String>()
    );
    assert!(
        offsets.len() < 500 && offsets.ends_with(&Vec::from_iter(990..1000)),
        "{offsets:?}"
    );

    let topics = broker.text(&["topic", "list"], b"");
    assert!(
        topics.contains("orders") && !topics.contains("deleted"),
        "{topics}"
    );

    let configs = broker.text(&["topic", "describe", "compacted"], b"");
    assert!(
        configs
            .lines()
            .any(|line| line.contains("segment.bytes") && line.contains("4096")),
        "{configs}"
    );
    assert_eq!(
        broker.text(&["group", "export", "billing"], b""),
        "orders,0,123\n"
    );
    assert_eq!(
        broker.text(&["group", "export", "audit"], b""),
        "compacted,0,1000\n"
    );
}

fn has_schemas_and_acls(broker: &Broker) {
    for (subject, version, id, text) in [
        ("orders-value", "1", 1, "Order"),
        ("orders-value", "2", 2, "note"),
        ("items-value", "1", 3, "string sku = 1;"),
    ] {
        let schema = broker.json(&["schema", "get", subject, "--version", version], b"");
        assert!(
            schema["id"] == id && schema.to_string().contains(text),
            "{schema}"
        );
    }

    let acls = broker.json(&["acl", "list"], b"");
    assert_eq!(acls.as_array().map(Vec::len), Some(2), "{acls}");
}

fn enforces_password_and_acls(mut broker: Broker) {
    broker.kill();
    broker.start_secured(&FLAGS[1..3]);
    let as_alice = |password: &str, args: &[&str]| {
        let mut command = cli_command();
        command
            .args(["--brokers", &broker.address, "--username", "alice"])
            .env("RAFTLINE_PASSWORD", password);
        let output = command.args(args).output().expect("the binary runs");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };

    eventually_contains("v9\n", || {
        as_alice(
            "fixture-password",
            &["consume", "orders", "-p", "1", "--until-end"],
        )
    });
    assert!(
        !as_alice("fixture-password", &["consume", "compacted", "--until-end"]).contains("v999")
    );
    assert!(!as_alice("another", &["consume", "orders", "-p", "1", "--until-end"]).contains("v9"));
}

fn has_tables(broker: &Broker, redis_keys: u64) {
    let entry = broker.json(&["table", "scan", "settings"], b"");
    assert_eq!(entry["key"], "colour");
    assert_eq!(entry["value"], "blue");
    assert_eq!(entry["create_revision"], 2);
    assert_eq!(entry["revision"], 3);

    let table = broker.json(&["table", "describe", "redis"], b"");
    assert_eq!(table["keys"], redis_keys);
    assert_eq!(table["regions"][1]["first_slot"], 383, "the split region");

    for (command, reply) in [
        ("GET string", "$4 text"),
        ("EXPIRETIME expiring", ":4102444800"),
        ("HGETALL hash", "*2 $5 field $5 value"),
        ("LRANGE list 0 -1", "*2 $1 b $1 c"),
        ("SMEMBERS set", "*1 $6 member"),
        (
            "ZRANGE scores 0 -1 WITHSCORES",
            "*4 $3 ann $3 1.5 $3 bob $1 2",
        ),
    ] {
        assert_eq!(
            exchange(&broker.data().join("data"), format!("{command}\r\n")),
            reply
        );
    }
}

fn has_share_group(broker: &Broker) {
    let group = broker.json(&["share", "describe", "workers"], b"");
    assert_eq!(group["partitions"][0]["start_offset"], 2);
    assert_eq!(group["backlog"], 2);

    let letters = broker.json(&["dlq", "list", "dlq.jobs"], b"");
    assert_eq!(letters.as_array().map(Vec::len), Some(1), "{letters}");
    assert_eq!(letters[0]["source"]["offset"], 1);
}

fn has_transactions(broker: &Broker) {
    // The coordinator must load the open transaction to time it out. The other ids expire as the
    // fixture ages, so only their records are checked.
    eventually("the open transaction to time out", || {
        broker.json(&["transaction", "describe", "open"], b"")["state"] == "CompleteAbort"
    });

    let read = |isolation| {
        broker.text(
            &[
                "consume",
                "payments",
                "--until-end",
                "--isolation",
                isolation,
            ],
            b"",
        )
    };
    assert_eq!(
        read("read-uncommitted"),
        "committed\naborted\nopen\nplain\n"
    );
    assert_eq!(read("read-committed"), "committed\nplain\n");
}

fn has_journaled_records(broker: &Broker) {
    let values = broker.text(&["consume", "journaled", "--until-end"], b"");
    let mut numbers: Vec<u32> = values
        .lines()
        .map(|value| value[1..].parse().unwrap())
        .collect();

    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..200));
}

#[test]
fn a_directory_of_the_first_release_opens_whole() {
    let broker = opens_whole("b2ea973", has_topics_and_groups);
    broker.ok(&["produce", "orders", "-p", "1"], b"more\n");
    assert!(
        broker
            .text(&["consume", "orders", "-p", "1", "--until-end"], b"")
            .ends_with("v9\nmore\n")
    );
}

#[test]
fn a_directory_of_feature_level_10_opens_whole() {
    let broker = opens_whole("0887b714", |broker| {
        has_topics_and_groups(broker);
        has_schemas_and_acls(broker);
    });

    enforces_password_and_acls(broker);
}

#[test]
fn a_directory_of_feature_level_15_opens_whole() {
    let broker = opens_whole("35f1a8a0", |broker| {
        has_topics_and_groups(broker);
        has_schemas_and_acls(broker);
        has_tables(broker, 6);
        has_share_group(broker);
        has_transactions(broker);
        has_journaled_records(broker);
    });

    let jobs = broker.text(&["consume", "jobs", "--share", "workers", "-n", "2"], b"");
    assert_eq!(jobs, "job-3\njob-4\n");

    let write = broker.json(&["table", "put", "settings", "colour", "green"], b"");
    assert_eq!(write["revision"], 6);

    enforces_password_and_acls(broker);
}

#[test]
fn the_directory_of_feature_level_15_has_entries_only_in_its_journals() {
    let folder = tempfile::tempdir().unwrap();
    unpack("35f1a8a0", folder.path());
    let data_dir = folder.path().join("data");
    let journals = Overlay::of(RealDisk::new(&data_dir).unwrap(), &data_dir, None).unwrap();

    let mut missing_writes = 0;
    for (path, segment) in contents(&data_dir.join("groups")) {
        for redo in journals.records_of(&path) {
            let position = usize::try_from(redo.at).unwrap();
            if segment.get(position..position + redo.bytes.len()) != Some(&redo.bytes[..]) {
                missing_writes += 1;
            }
        }
    }

    assert!(missing_writes > 0, "the fixture does not test the journal");
}

#[test]
fn an_old_directory_stays_unchanged_without_the_flag() {
    for (release, level) in [
        ("b2ea973", 1),
        ("0887b714", 10),
        ("35f1a8a0", 15),
        ("afb9fc2e", 16),
    ] {
        let broker = Broker::unstarted();
        unpack(release, broker.data());
        let before = contents(broker.data());

        for (flags, status) in [(&FLAGS[..], 1), (&["--check"], 2)] {
            let refusal = broker.exits_with(status, flags);
            assert!(refusal.contains(&format!("level {level},")), "{refusal}");

            let finalize = refusal.find("cluster upgrade finalize").expect(&refusal);
            assert!(Some(finalize) < refusal.find(UPGRADE), "{refusal}");
        }
        assert!(contents(broker.data()) == before, "{release} was changed");
    }
}

#[test]
fn a_directory_of_the_first_release_needs_all_its_peers() {
    let broker = Broker::unstarted();
    unpack("b2ea973-cluster", broker.data());
    let before = contents(broker.data());

    let refusal = broker.refuses_to_start_with(&[UPGRADE]);
    assert!(refusal.contains("no address for broker 2"), "{refusal}");
    assert!(
        contents(broker.data()) == before,
        "the directory was changed"
    );
}

#[test]
fn an_identity_file_that_lags_its_metadata_needs_no_flag() {
    let mut broker = start_on("afb9fc2e", &[]);
    let identity = broker.data().join("data/identity");
    let read_identity = || std::fs::read_to_string(&identity).unwrap();
    eventually_contains("feature-level = 17", read_identity);
    broker.kill();

    // A crash between the metadata's upgrade and the next save of this file leaves it like this.
    let lagging = read_identity().replace("feature-level = 17", "feature-level = 16");
    let (_, body) = lagging.split_once('\n').unwrap();
    let mut crc = flate2::Crc::new();
    crc.update(&6_u32.to_le_bytes());
    crc.update(body.as_bytes());
    let header = format!("raftline identity, format 6, crc {:08x}", crc.sum());
    std::fs::write(&identity, format!("{header}\n{body}")).unwrap();

    broker.start_again(&FLAGS[1..]);
    has_topics_and_groups(&broker);
}

/// Starts the survivor of a cluster that was recovered at feature level 15. It never becomes healthy, because its
/// partitions still name replicas on the lost brokers.
pub fn start_recovered() -> Broker {
    let mut broker = Broker::unstarted();
    unpack("35f1a8a0-recovered", broker.data());
    broker.start_no_wait(&[&FLAGS[..], &[UPGRADE, "--shards", "2"]].concat());
    wait_for_level(&broker, 17);
    broker
}

#[test]
fn a_topic_that_follows_a_recovery_at_feature_level_15_keeps_its_records() {
    let values = |broker: &Broker| broker.text(&["consume", "later", "--until-end"], b"");
    let mut broker = start_recovered();
    assert_eq!(values(&broker), "kept\n");

    broker.kill();
    broker.start_no_wait(&FLAGS[1..]);
    wait_for_level(&broker, 17);
    assert_eq!(values(&broker), "kept\n");
}

fn wait_for_level(broker: &Broker, level: u32) {
    eventually("the feature level", || {
        let output = broker.run(&["cluster", "upgrade", "status", "-o", "json"], b"");
        let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        (status["feature_level"] == level)
            .then_some(())
            .ok_or(output)
    });
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |file: PathBuf| (file.clone(), std::fs::read(file).expect("readable"));
    crate::common::files_below(directory)
        .into_iter()
        .map(read)
        .collect()
}
