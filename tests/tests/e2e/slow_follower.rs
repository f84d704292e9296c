//! A paused follower catches up after resuming, and ends with a byte-identical log.

use std::path::Path;

use raftline_client::{Client, NewTopic, ProducerConfig, Record, StartAt};
use raftline_proto::ids::{GroupId, Index, NodeId, PartitionIndex, Position};
use raftline_storage::{Log, RealDisk};
use raftline_tests::cluster::Cluster;
use raftline_wait::eventually_async;

use crate::PROGRAM;

const TOPIC: &str = "followed";

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_follower_catches_up_to_an_identical_log() {
    let mut cluster = Cluster::start(PROGRAM, "slow-follower", 3);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC).partitions(1).replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");

    let metadata = cluster.wait_until_ready(&client, &[TOPIC]).await;
    let group = GroupId(metadata.topics[0].partitions[0].group);

    produce(&client, 200).await;
    let leader = cluster.wait_for_leader(&client, TOPIC, 0, |_| true).await;
    let follower = cluster
        .nodes()
        .into_iter()
        .find(|node| *node != leader)
        .expect("three nodes");
    cluster.pause(follower);
    produce(&client, 2000).await;
    cluster.resume(follower);
    produce(&client, 200).await;
    cluster.wait_until_ready(&client, &[TOPIC]).await;

    let end = client
        .admin()
        .offset(TOPIC, PartitionIndex(0), StartAt::End)
        .await
        .expect("a leader");
    assert_eq!(end.0, 2400);

    let last = eventually_async("three equal replicas", async || {
        let mut seen = Vec::new();
        for node in cluster.nodes() {
            let status = client.admin().node_status(node).await.ok()?;
            let replica = status
                .replicas
                .into_iter()
                .find(|replica| replica.group == group.0)?;

            seen.push((
                replica.last_index,
                replica.commit_index,
                replica.durable_index,
                replica.high_watermark,
            ));
        }

        let (last, commit, durable, high_watermark) = seen[0];
        let settled = commit == last && durable == last && high_watermark == end.0;
        (settled && seen.iter().all(|other| *other == seen[0])).then_some(Index(last))
    })
    .await;

    for node in cluster.nodes() {
        assert!(
            cluster.stop(node).success(),
            "node {node} stops cleanly:\n{}",
            cluster.log(node)
        );
    }

    // Compare only through `last`: a stopping leader transfers leadership, and stopped nodes miss its successor's
    // entry.
    let logs: Vec<Vec<u8>> = cluster
        .nodes()
        .iter()
        .map(|node| log_bytes(&cluster, *node, group, last))
        .collect();
    assert!(
        logs[0].len() > 100_000,
        "the logs hold what was written: {} bytes",
        logs[0].len()
    );
    assert!(
        logs.iter().all(|log| *log == logs[0]),
        "the replicas' logs differ"
    );
}

async fn produce(client: &Client, count: usize) {
    let producer = client.producer(ProducerConfig::default().batch_bytes(4096));
    let mut tickets = Vec::new();
    for number in 0..count {
        let value = format!("{number} {}", "-".repeat(100));
        tickets.push(
            producer
                .send(Record::to(TOPIC).value(value))
                .await
                .expect("the record is taken"),
        );
    }

    for ticket in tickets {
        ticket
            .await
            .expect("acknowledged with one follower hanging");
    }
    producer.close().await.expect("nothing is left");
}

/// Returns a replica's entries through `last`, as stored on its disk.
fn log_bytes(cluster: &Cluster, node: NodeId, group: GroupId, last: Index) -> Vec<u8> {
    let dir = cluster
        .data_dir(node)
        .join("groups")
        .join(group.to_string());
    let log = open(&dir, group);
    let mut bytes = Vec::new();
    let mut next = log.start().0.index.next();
    let up_to = last.next();
    assert!(
        up_to <= log.last().index.next(),
        "node {node} lost entries that it had synced"
    );

    while next < up_to {
        let read = log
            .read_entries(next, up_to, u64::MAX)
            .expect("the log can be read");
        for part in read.parts.iter() {
            bytes.extend_from_slice(part);
        }
        next = read.up_to;
    }

    bytes
}

fn open(dir: &Path, group: GroupId) -> Log<RealDisk> {
    let disk = RealDisk::new(dir).expect("the directory is there");
    Log::inspect(disk, dir, group, Position::ZERO).expect("a stopped broker's log is sound")
}
