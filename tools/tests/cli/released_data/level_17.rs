//! Three brokers of feature level 17, which were killed at the same moment.

use super::clusters::OldCluster;
use super::level_16::{config, has_link, has_stream, has_tiered_topic, read};
use super::{
    FLAGS, has_journaled_records, has_schemas_and_acls, has_share_group, has_tables,
    has_topics_and_groups, has_transactions,
};
use crate::common::Broker;

/// Options that would delete every record, if they reached the topics of the fixture.
const SHORT_RETENTION: [&str; 3] = [
    "--default-retention-ms=1",
    "--default-retention-bytes=1",
    "--cleanup-interval-ms=100",
];

fn start(cluster: &mut OldCluster, flags: &[&str]) {
    cluster.launch_all(&[flags, &SHORT_RETENTION].concat());
    cluster.wait_until_ready();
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
    let mut cluster = OldCluster::unpack("e586279a", 17);
    start(&mut cluster, &FLAGS);
    has_all_data(cluster.first());

    let finalized = cluster
        .first()
        .json(&["cluster", "upgrade", "finalize"], b"");
    assert_eq!(finalized["feature_level"], 18);
    cluster.first().ok(&["cluster", "snapshot"], b"");

    cluster.kill_all();
    start(&mut cluster, &FLAGS[1..]);
    has_all_data(cluster.first());

    cluster.first().ok(&["topic", "create", "new"], b"");
    assert_eq!(config(cluster.first(), "new", "retention.ms")["value"], "1");
}
