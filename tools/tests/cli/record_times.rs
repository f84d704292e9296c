//! Retention on three brokers, for records whose times are misdeclared, missing or far ahead, and after a reset.

use crate::common::eventually_contains;
use crate::common::three::ThreeBrokers;
use bytes::Bytes;
use raftline_proto::api::ProduceRequest;
use raftline_proto::api::broker_client::BrokerClient;
use raftline_proto::api::produce_reply::Result as Reply;
use raftline_proto::batch::corrections::with_create_time;
use raftline_proto::batch::{BatchHeader, Builder, Codec};
use raftline_proto::time::Timestamp;
use raftline_wait::eventually;
use serde_json::{Value, json};
use std::time::UNIX_EPOCH;

const FAST_CHECKS: &str = "--cleanup-interval-ms=100";
const DAY_MS: i64 = 86_400_000;

fn now_ms() -> i64 {
    UNIX_EPOCH
        .elapsed()
        .unwrap()
        .as_millis()
        .try_into()
        .unwrap()
}

fn run(cluster: &ThreeBrokers, line: &str) -> Value {
    cluster.until_ok(&line.split(' ').collect::<Vec<_>>())
}

/// Builds a batch with one record per time, whose header has the max timestamp `declared`.
fn batch(codec: Codec, times: &[i64], declared: i64) -> Bytes {
    let mut builder = Builder::new(codec);
    for time in times {
        builder
            .push(Timestamp(*time), Some(b"k"), Some(&[b'v'; 5000]), &[])
            .unwrap();
    }

    let batch = builder.build();
    with_create_time(
        &batch,
        BatchHeader::decode(&batch).unwrap(),
        Timestamp(declared),
    )
}

/// Appends one record that fills a segment.
fn produce_at(cluster: &ThreeBrokers, time: i64) {
    produce(cluster, &batch(Codec::None, &[time], time));
}

fn produce(cluster: &ThreeBrokers, batch: &Bytes) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    let mut addresses = cluster.addresses.iter().cycle();

    eventually("the leader to take the batch", || {
        let url = format!("http://{}", addresses.next().unwrap());
        let request = ProduceRequest {
            topic: "t".into(),
            batch: batch.clone(),
            ..<_>::default()
        };

        runtime.block_on(async {
            let endpoint = tonic::transport::Endpoint::from_shared(url).unwrap();
            let mut stub = BrokerClient::new(endpoint.connect().await.unwrap());
            let replies = stub.produce(futures_util::stream::iter([request])).await;
            let reply = replies
                .unwrap()
                .into_inner()
                .message()
                .await
                .unwrap()
                .unwrap();
            matches!(reply.result, Some(Reply::Produced(_))).then_some(())
        })
    });
}

fn offsets(cluster: &ThreeBrokers, more: &[&str]) -> Vec<u64> {
    let command = [&["consume", "t", "--until-end", "-f", "%o\n"], more].concat();
    let text = cluster.text_once_ok(&command);
    text.lines().map(|line| line.parse().unwrap()).collect()
}

/// Starts a cluster whose topic keeps everything, and begins with a record that is 30 days old.
fn start(more: &[&str]) -> ThreeBrokers {
    let cluster = ThreeBrokers::start_all_with(1, &[&[FAST_CHECKS], more].concat());
    run(
        &cluster,
        "topic alter t -c retention.ms=-1 -c segment.bytes=4096",
    );
    produce_at(&cluster, now_ms() - 30 * DAY_MS);
    cluster
}

/// Sets a retention time, and returns the offsets that are left once it has deleted the record at `expired`.
fn retained(cluster: &ThreeBrokers, retention: &str, expired: u64) -> Vec<u64> {
    run(
        cluster,
        &format!("topic alter t -c retention.ms={retention}"),
    );
    eventually("a retention check", || {
        Some(offsets(cluster, &[])).filter(|left| !left.contains(&expired))
    })
}

fn restart(cluster: &mut ThreeBrokers, more: &[&str]) {
    for node in 1..=3 {
        cluster.kill(node);
        cluster.start_one(node, &[&[FAST_CHECKS], more].concat());
    }
    cluster.until_healthy();
}

/// Moves the records below `end` to the bucket.
fn leave_to_bucket(cluster: &ThreeBrokers, end: u64) {
    run(
        cluster,
        "topic alter t -c remote.storage.enable=true -c local.retention.ms=1",
    );
    eventually("local retention", || {
        let status = run(cluster, "bucket status");
        let topics = status.as_array().unwrap();
        let topic = topics.iter().find(|it| it["name"] == "t")?;
        (topic["partitions"][0]["local_start_offset"] == end).then_some(())
    });
}

#[test]
fn records_with_a_wrong_max_timestamp_are_kept_and_found() {
    let cluster = start(&[]);
    let now = now_ms();
    for codec in [
        Codec::None,
        Codec::Gzip,
        Codec::Snappy,
        Codec::Lz4,
        Codec::Zstd,
    ] {
        produce(&cluster, &batch(codec, &[now - 1, now], -1));
    }

    assert_eq!(retained(&cluster, "7d", 0), Vec::from_iter(1..=10));
    assert_eq!(offsets(&cluster, &["--from", &format!("@{now}")])[0], 2);
    assert_eq!(retained(&cluster, "1", 10), [0; 0]);
}

#[test]
fn a_batch_that_was_not_validated_is_kept_and_found_in_both_tiers() {
    for is_tiered in [false, true] {
        let bucket = tempfile::tempdir().unwrap();
        let cluster = start(&[&format!("--bucket=file://{}", bucket.path().display())]);
        run(
            &cluster,
            "topic alter t -c raftline.validate.compressed=false",
        );

        let now = now_ms();
        let old = now - 30 * DAY_MS;
        produce(&cluster, &batch(Codec::Gzip, &[old, now], old));
        produce_at(&cluster, old);
        if is_tiered {
            leave_to_bucket(&cluster, 4);
        }

        assert_eq!(retained(&cluster, "7d", 0), [1, 2, 3]);
        assert_eq!(offsets(&cluster, &["--from", &format!("@{now}")]), [2, 3]);
        assert_eq!(retained(&cluster, "1", 3), [0; 0]);
    }
}

#[test]
fn records_without_a_time_age_from_their_arrival_in_both_tiers() {
    for is_tiered in [false, true] {
        let bucket = tempfile::tempdir().unwrap();
        let flag = format!("--bucket=file://{}", bucket.path().display());
        let mut cluster = start(&[&flag]);
        produce_at(&cluster, -1);
        produce_at(&cluster, -1);
        if is_tiered {
            leave_to_bucket(&cluster, 3);
        }
        restart(&mut cluster, &[&flag]);

        assert_eq!(retained(&cluster, "7d", 0), [1, 2]);
        assert_eq!(retained(&cluster, "1", 2), [0; 0]);
    }
}

#[test]
fn a_time_in_microseconds_ages_from_its_arrival_and_health_names_the_topic() {
    let cluster = start(&[]);
    run(
        &cluster,
        &format!(
            "topic alter t -c message.timestamp.after.max.ms={}",
            i64::MAX
        ),
    );
    produce_at(&cluster, now_ms() * 1000);
    produce_at(&cluster, now_ms());
    produce_at(&cluster, now_ms() + 365 * DAY_MS);

    assert_eq!(retained(&cluster, "7d", 0), [1, 2, 3]);
    eventually_contains(
        "records in t/0 have timestamps more than a century ahead",
        || cluster.text(&["cluster", "health"]),
    );

    // The command spends only a small part of its timeout on counting the records.
    let alter = [
        "--timeout=180",
        "topic",
        "alter",
        "t",
        "-c",
        "retention.ms=1",
    ];
    let printed = cluster.text(&alter);
    assert!(printed.contains("permanently delete up to 3"), "{printed}");

    assert_eq!(retained(&cluster, "1", 2), [3]);
    eventually("the warning to end", || {
        (!cluster.text(&["cluster", "health"]).contains("century")).then_some(())
    });
}

#[test]
fn a_record_from_the_future_is_rejected() {
    let cluster = start(&[]);

    for codec in ["none", "lz4"] {
        let arguments = [
            "produce",
            "t",
            "-z",
            codec,
            "--timestamp",
            "@2099-01-01T00:00:00Z",
        ];
        let printed = cluster.typing(&arguments, "late");
        assert!(
            printed.contains("message.timestamp.after.max.ms"),
            "{printed}"
        );
    }

    produce_at(&cluster, now_ms() + 30 * 60_000);
    assert_eq!(offsets(&cluster, &[]), [0, 1]);
}

#[test]
fn the_brokers_option_that_keeps_the_most_applies_to_existing_topics() {
    let retention_of = |cluster: &ThreeBrokers, topic: &str| {
        let described = run(cluster, &format!("topic describe {topic}"));
        let configs = described["configs"].as_array().unwrap();
        let config = configs
            .iter()
            .find(|it| it["name"] == "retention.ms")
            .unwrap();
        json!([config["value"], config["default"], config["is_default"]])
    };

    let mut cluster = ThreeBrokers::start_all_with(1, &["--cleanup-interval-ms=600000"]);
    run(&cluster, "topic alter t -c segment.bytes=4096");
    run(&cluster, "topic create expiring -p 1 -c retention.ms=1");
    produce_at(&cluster, now_ms() - 30 * DAY_MS);

    // One broker's option is enough, and that broker deletes nothing by the old value.
    for node in 1..=3 {
        cluster.stop(node);
    }
    cluster.start_one(1, &[FAST_CHECKS, "--default-retention-ms=-1"]);
    cluster.start_one(2, &["--cleanup-interval-ms=600000"]);
    eventually("the option to apply", || {
        retention_of(&cluster, "t") == json!(["-1", "-1", true])
    });
    cluster.start_one(3, &[FAST_CHECKS, "--default-retention-ms=5"]);

    restart(&mut cluster, &["--default-retention-ms=-1"]);
    cluster.write("expiring", "x\n");
    eventually("retention to run", || {
        cluster
            .text_once_ok(&["consume", "expiring", "--until-end"])
            .is_empty()
    });
    assert_eq!(offsets(&cluster, &[]), [0]);

    let refused = cluster.text(&[
        "topic",
        "alter",
        "t",
        "-c",
        "raftline.fallback.retention.bytes=1",
    ]);
    assert!(refused.contains("error"), "{refused}");

    restart(&mut cluster, &["--default-retention-ms=5"]);
    eventually("the shorter option to apply", || {
        offsets(&cluster, &[]).is_empty()
    });
    assert_eq!(retention_of(&cluster, "t"), json!(["5", "5", true]));
}

#[test]
fn a_restarted_broker_deletes_nothing_by_its_outdated_configs() {
    let mut cluster = ThreeBrokers::start_all_with(1, &["--cleanup-interval-ms=600000"]);
    for topic in ["kept", "expiring"] {
        run(
            &cluster,
            &format!("topic create {topic} -p 3 --replication 1 -c retention.ms=1"),
        );
        for partition in 0..3 {
            run(
                &cluster,
                &format!("produce {topic} -p {partition} --template x --count 1"),
            );
        }
    }

    cluster.stop(3);
    let printed = cluster.text(&["topic", "alter", "kept", "-c", "retention.ms=-1"]);
    assert!(printed.contains("pending, because broker 3"), "{printed}");
    cluster.kill(1);
    cluster.kill(2);

    // Broker 3 leads one partition of each topic, and finds no controller.
    let warnings = |cluster: &ThreeBrokers| cluster.log(3).matches("metadata_outdated").count();
    let before = warnings(&cluster);
    cluster.start_one(3, &[FAST_CHECKS]);
    eventually("the wait for a controller to end", || {
        (warnings(&cluster) > before).then_some(())
    });

    cluster.start_one(1, &[FAST_CHECKS]);
    cluster.start_one(2, &[FAST_CHECKS]);
    cluster.until_healthy();

    let count = |topic| {
        cluster
            .text_once_ok(&["consume", topic, "--until-end", "-f", "%o\n"])
            .lines()
            .count()
    };
    eventually("retention to resume", || {
        (count("expiring") == 0).then_some(())
    });
    assert_eq!(count("kept"), 3);
}
