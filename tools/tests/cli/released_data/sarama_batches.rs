//! Stored batches of Sarama before 1.45.1: their records have times, but the header's maximum timestamp is -1. The
//! release copied that maximum into its segment footers, objects and manifests.

use super::level_16::RELEASE;
use super::{FLAGS, start_on};
use crate::common::Broker;
use raftline_wait::eventually;
use std::time::UNIX_EPOCH;

/// The partitions with Sarama's batches, and their record counts. Partition 0 starts with a correct batch from 2001.
const PARTITIONS: [(&str, usize); 3] = [("0", 161), ("1", 20), ("2", 20)];

/// The partition that is empty in the fixture.
const CONTROL_PARTITION: usize = 3;

/// A time in 2011, between the record from 2001 and the creation of the fixture.
const CUTOFF_MS: u128 = 1_300_000_000_000;

const FREQUENT_CLEANUP: &str = "--cleanup-interval-ms=200";

/// Runs `check` on the converted fixture, and again after `finalize` and a restart.
fn before_and_after_upgrade(topic: &str, check: fn(&Broker, &str)) -> Broker {
    let mut broker = start_on(RELEASE, &[FREQUENT_CLEANUP]);
    check(&broker, topic);

    broker.ok(&["cluster", "upgrade", "finalize"], b"");
    broker.kill();
    broker.start_again(&[&FLAGS[1..], &[FREQUENT_CLEANUP]].concat());
    check(&broker, topic);

    broker
}

/// Returns the timestamps of a partition's records, in milliseconds.
fn timestamps(broker: &Broker, topic: &str, partition: &str, more: &[&str]) -> Vec<u64> {
    let consume = [
        "consume",
        topic,
        "-p",
        partition,
        "--until-end",
        "-f",
        "%T\\n",
    ];
    let output = broker.text(&[&consume[..], more].concat(), b"");
    output.lines().map(|line| line.parse().unwrap()).collect()
}

fn wait_until_empty(broker: &Broker, topic: &str, partition: usize) {
    eventually(&format!("retention to empty {topic}/{partition}"), || {
        let description = broker.json(&["topic", "describe", topic], b"");
        let offsets = &description["partitions"][partition];

        if offsets["start_offset"].is_u64() && offsets["start_offset"] == offsets["high_watermark"]
        {
            Ok(())
        } else {
            Err(offsets.clone())
        }
    });
}

fn finds_records_by_time(broker: &Broker, topic: &str) {
    for (partition, count) in PARTITIONS {
        let times = timestamps(broker, topic, partition, &[]);
        assert_eq!(times.len(), count, "{topic}/{partition}");

        // In partition 0, these offsets are in both kinds of batch of the sealed segment, and in the active segment.
        for offset in [1, 5, 15, count - 1] {
            let from = format!("@{}", times[offset]);
            let found = timestamps(broker, topic, partition, &["--from", &from]);
            assert_eq!(
                found.first(),
                times.get(offset),
                "{topic}/{partition} at {offset}"
            );
        }
    }
}

fn keeps_records_within_retention(broker: &Broker, topic: &str) {
    let now_ms = UNIX_EPOCH.elapsed().unwrap().as_millis();
    let retention = format!("retention.ms={}", now_ms - CUTOFF_MS);
    // Without a size limit, such a long retention is checked only every ten minutes.
    let size_limit = "retention.bytes=1GiB";
    broker.ok(
        &["topic", "alter", topic, "-c", &retention, "-c", size_limit],
        b"",
    );

    // Each deletion proves one more check. The later ones give the other partitions' checks time to take effect.
    let control = CONTROL_PARTITION.to_string();
    for _ in 0..3 {
        broker.ok(
            &[
                "produce",
                topic,
                "-p",
                &control,
                "--timestamp",
                "@1000000000",
            ],
            b"expired\n",
        );
        wait_until_empty(broker, topic, CONTROL_PARTITION);
    }

    for (partition, count) in PARTITIONS {
        let times = timestamps(broker, topic, partition, &[]);
        assert_eq!(times.len(), count, "{topic}/{partition}");
    }
}

fn expires_records_only_when_due(topic: &str) {
    let broker = before_and_after_upgrade(topic, keeps_records_within_retention);

    broker.ok(&["topic", "alter", topic, "-c", "retention.ms=1"], b"");
    for partition in 0..PARTITIONS.len() {
        wait_until_empty(&broker, topic, partition);
    }
}

#[test]
fn records_on_disk_are_found_by_time() {
    before_and_after_upgrade("sarama", finds_records_by_time);
}

#[test]
fn records_in_the_bucket_are_found_by_time() {
    before_and_after_upgrade("sarama-tiered", finds_records_by_time);
}

#[test]
fn records_on_disk_expire_only_when_due() {
    expires_records_only_when_due("sarama");
}

#[test]
fn records_in_the_bucket_expire_only_when_due() {
    expires_records_only_when_due("sarama-tiered");
}
