//! Ends all brokers at once under load, and checks that no acknowledged record is lost. Small records are then only in
//! the journals, and large ones are being written with direct I/O.

use std::collections::BTreeMap;

use raftline_client::{
    Client, ConsumerConfig, Durability, NewTopic, ProducerConfig, Record, StartAt,
};
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_tests::cluster::{Cluster, TEST_TIMEOUT};
use raftline_tests::event;
use raftline_tests::skipped;
use tempfile::TempDir;

use crate::PROGRAM;
use crate::loop_disk::LoopDisk;

const TOPIC: &str = "load";

/// The records that are produced before each of three kills. A wave has one record for each partition.
struct Load {
    partitions: u32,
    waves: [u32; 3],
    /// How often a small record's value repeats its label.
    repeats: usize,
}

const NARROW: Load = Load {
    partitions: 8,
    waves: [40, 23, 31],
    repeats: 10,
};

type Acknowledged = BTreeMap<(PartitionIndex, Offset), Vec<u8>>;

#[tokio::test(flavor = "multi_thread")]
async fn power_cuts_of_all_brokers_lose_no_acknowledged_record() {
    let root = TempDir::with_prefix("raftline-power-cut-").expect("a temporary directory");
    let Some(disk) = LoopDisk::mount(root.path(), "disk", 4 << 30) else {
        skipped("this user may not mount a file system; the simulator cuts the power in any case");
        return;
    };
    let mut cluster = Cluster::prepare(PROGRAM, "power-cut", 3, &disk.path, &[]);
    survive(&mut cluster, NARROW, Durability::Quorum, || {
        disk.cut_power()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn power_cuts_lose_no_record_of_an_enlarged_journal() {
    let root = TempDir::with_prefix("raftline-wide-cut-").expect("a temporary directory");
    let Some(disk) = LoopDisk::mount(root.path(), "disk", 4 << 30) else {
        skipped("this user may not mount a file system; the simulator cuts the power in any case");
        return;
    };

    let mut cluster = Cluster::prepare(PROGRAM, "wide-cut", 3, &disk.path, &["--shards", "1"]);
    let load = Load {
        partitions: 270,
        waves: [9, 4, 5],
        repeats: 300,
    };
    survive(&mut cluster, load, Durability::Quorum, || disk.cut_power()).await;

    for node in cluster.nodes() {
        let journal = cluster.data_dir(node).join("shard-0/journal");
        assert!(journal.metadata().expect("a journal").len() >= 64 << 20);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn memory_durability_survives_killing_all_brokers() {
    let root = TempDir::with_prefix("raftline-killed-").expect("a temporary directory");
    survive(
        &mut Cluster::prepare(PROGRAM, "killed", 3, root.path(), &[]),
        NARROW,
        Durability::Memory,
        || {},
    )
    .await;
}

/// Kills all brokers three times while records are in flight, and calls `after_kill` each time.
async fn survive(cluster: &mut Cluster, load: Load, durability: Durability, after_kill: impl Fn()) {
    cluster.start_all();
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC)
        .partitions(load.partitions)
        .replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");
    cluster.wait_until_ready(&client, &[TOPIC]).await;

    let mut acknowledged = Acknowledged::new();
    for waves in load.waves {
        let mut config = ProducerConfig::default().delivery_timeout(TEST_TIMEOUT);
        config.durability = durability;
        let producer = client.producer(config);
        for wave in 1..=waves {
            let mut tickets = Vec::new();
            for partition in 0..load.partitions {
                let value = format!("{waves}/{wave}/{partition} ");
                let value = value
                    .repeat(if partition == 0 && wave % 2 == 1 {
                        20_000
                    } else {
                        load.repeats
                    })
                    .into_bytes();
                let record = Record::to(TOPIC)
                    .partition(PartitionIndex(partition))
                    .value(value.clone());

                tickets.push((
                    value,
                    producer.send(record).await.expect("the record is taken"),
                ));
            }

            // The other half of the last wave is still in flight when the brokers die.
            tickets.truncate(if wave == waves {
                tickets.len() / 2
            } else {
                tickets.len()
            });

            for (value, ticket) in tickets {
                let delivery = ticket.await.expect("acknowledged");
                assert!(
                    acknowledged
                        .insert((delivery.partition, delivery.offset), value)
                        .is_none(),
                    "{delivery:?}"
                );
            }
        }

        cluster.kill_all();
        after_kill();
        cluster.start_all();
        cluster.wait_until_ready(&client, &[TOPIC]).await;
        producer
            .close()
            .await
            .expect("the records in flight are retried");

        read_back(&client, acknowledged.clone()).await;
        for node in cluster.nodes() {
            assert!(
                !cluster.log(node).contains(&event("replica_closed")),
                "{}",
                cluster.log(node)
            );
        }
    }
}

async fn read_back(client: &Client, mut missing: Acknowledged) {
    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer
        .assign_topic(TOPIC, StartAt::Start)
        .await
        .expect("the topic is there");

    while !missing.is_empty() {
        let next = tokio::time::timeout(TEST_TIMEOUT, consumer.next()).await;
        let record = next
            .unwrap_or_else(|_| panic!("lost: {:?}", missing.keys()))
            .expect("a record");

        if let Some(value) = missing.remove(&(record.partition, record.offset)) {
            assert!(
                record.value.as_deref() == Some(&value),
                "{} at {}",
                record.partition,
                record.offset
            );
        }
    }
}
