//! Tests a broker with several shards whose disk hangs. Its partitions must get new leaders before the disk recovers.

use raftline_client::{Client, NewTopic, ProducerConfig, Record};
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_tests::cluster::{Cluster, TEST_TIMEOUT};
use raftline_tests::skipped;
use raftline_wait::eventually_async;
use tempfile::TempDir;

use crate::PROGRAM;
use crate::loop_disk::{LoopDisk, wall_clock};

const TOPIC: &str = "spread";
const PARTITIONS: u32 = 8;
const VICTIM: NodeId = NodeId(1);

#[tokio::test(flavor = "multi_thread")]
async fn all_partitions_stay_writable_while_one_disk_hangs() {
    let root = TempDir::with_prefix("raftline-hung-disk-").expect("a temporary directory");
    let Some(disk) = LoopDisk::mount(root.path(), "node-1", 512 << 20) else {
        skipped("this user may not mount a file system; the simulator hangs its disks in any case");
        return;
    };

    let mut cluster = Cluster::prepare(PROGRAM, "hung-disk", 3, root.path(), &["--shards", "4"]);
    cluster.start_all();
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC).partitions(PARTITIONS).replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");

    // After an unplanned election, leadership returns to the preferred leader once it has been healthy for 30 s.
    let led = eventually_async("the victim to lead at least two partitions", async || {
        let metadata = cluster.wait_until_ready(&client, &[TOPIC]).await;
        let partitions = metadata.topics.iter().flat_map(|topic| &topic.partitions);
        let led = partitions
            .filter(|partition| partition.leader_node == Some(VICTIM.0))
            .count();

        if led >= 2 { Ok(led) } else { Err(led) }
    })
    .await;

    write_everywhere(&client).await;

    // The test itself must not access the frozen file system.
    let frozen = disk.freeze();
    let began = wall_clock();
    write_everywhere(&client).await;

    let took = began.elapsed();
    println!(
        "all {PARTITIONS} partitions acknowledged {took:?} after the disk of the leader of {led} hung"
    );
    drop(frozen);
    cluster.wait_until_ready(&client, &[TOPIC]).await;
    write_everywhere(&client).await;

    // A graceful shutdown waits for the disk, and then succeeds.
    let frozen = disk.freeze();
    write_everywhere(&client).await;
    cluster.request_stop(VICTIM);
    write_everywhere(&client).await;
    assert_eq!(cluster.exit_status(VICTIM), None);

    drop(frozen);
    assert!(
        eventually_async("its end", async || cluster.exit_status(VICTIM))
            .await
            .success()
    );

    cluster.start_broker(VICTIM);
    cluster.wait_until_ready(&client, &[TOPIC]).await;

    // Kill the brokers before the disk is unmounted.
    drop(cluster);
}

/// Produces one record to each partition, and waits for all acknowledgements.
async fn write_everywhere(client: &Client) {
    let producer = client.producer(ProducerConfig::default().delivery_timeout(TEST_TIMEOUT));
    let mut tickets = Vec::new();
    for partition in 0..PARTITIONS {
        let record = Record::to(TOPIC)
            .partition(PartitionIndex(partition))
            .value("x");
        tickets.push(producer.send(record).await.expect("the record is taken"));
    }

    for ticket in tickets {
        ticket.await.expect("acknowledged although one disk hangs");
    }
    producer.close().await.expect("nothing is left");
}
