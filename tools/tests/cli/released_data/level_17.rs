//! Three brokers of feature level 17, which were killed at the same moment.

use super::level_16::{config, has_link, has_stream, has_tiered_topic, read};
use super::{
    FLAGS, has_journaled_records, has_schemas_and_acls, has_share_group, has_tables,
    has_topics_and_groups, has_transactions, unpack,
};
use crate::common::Broker;
use raftline_wait::eventually;

const RELEASE: &str = "e586279a";

/// Options that would delete every record, if they reached the topics of the fixture.
const SHORT_RETENTION: [&str; 3] = [
    "--default-retention-ms=1",
    "--default-retention-bytes=1",
    "--cleanup-interval-ms=100",
];

fn unpack_brokers() -> [Broker; 3] {
    let brokers = [(); 3].map(|()| Broker::unstarted());
    unpack(RELEASE, brokers[0].data());

    for (broker, folder) in brokers[1..].iter().zip(["data-2", "data-3"]) {
        std::fs::rename(brokers[0].data().join(folder), broker.data().join("data")).unwrap();
    }
    brokers
}

/// Starts the brokers at new addresses, and lets the first one lead the Redis table.
fn start(brokers: &mut [Broker; 3], flags: &[&str]) {
    let bucket = brokers[0].data().join("data/bucket");
    let mut shared = vec![format!("--bucket=file://{}", bucket.display())];
    for (node, broker) in (1..).zip(brokers.iter()) {
        shared.push(format!("--peer={node}={}", broker.address));
    }

    for (node, broker) in (1..).zip(brokers.iter_mut()) {
        let id = format!("--node-id={node}");
        let mut all = vec![id.as_str(), "--shards=2"];
        all.extend(shared.iter().map(String::as_str));
        broker.start_no_wait(&[&all, flags, &SHORT_RETENTION].concat());
    }

    for command in [
        "cluster health",
        "bucket adopt",
        "partition transfer redis/0 --to 1",
        "partition transfer redis/1 --to 1",
        "partition transfer redis/2 --to 1",
    ] {
        eventually(command, || {
            let output = brokers[0].run(&command.split(' ').collect::<Vec<_>>(), b"");
            output.status.success().then_some(()).ok_or(output)
        });
    }
}

fn has_all_data(broker: &Broker) {
    has_topics_and_groups(broker);
    has_schemas_and_acls(broker);
    has_tables(broker, 7);
    has_share_group(broker);
    has_transactions(broker);
    has_journaled_records(broker);
    has_tiered_topic(broker);
    has_link(broker);
    has_stream(broker);

    // The first value is a fallback, and the second is built in.
    for name in ["retention.ms", "retention.bytes"] {
        let retention = config(broker, "defaults", name);
        assert_eq!(retention["value"], "-1", "{name}");
        assert_eq!(retention["is_default"], true, "{name}");
    }
    assert!(read(broker, "defaults").contains("ancient"));
}

#[test]
fn a_cluster_of_feature_level_17_opens_whole_and_keeps_its_retention() {
    let mut brokers = unpack_brokers();
    start(&mut brokers, &FLAGS);
    has_all_data(&brokers[0]);

    let finalized = brokers[0].json(&["cluster", "upgrade", "finalize"], b"");
    assert_eq!(finalized["feature_level"], 18);
    brokers[0].ok(&["cluster", "snapshot"], b"");

    for broker in &mut brokers {
        broker.kill();
    }
    start(&mut brokers, &FLAGS[1..]);
    has_all_data(&brokers[0]);

    brokers[0].ok(&["topic", "create", "new"], b"");
    assert_eq!(config(&brokers[0], "new", "retention.ms")["value"], "1");
}
