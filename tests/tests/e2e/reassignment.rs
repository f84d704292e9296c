//! Reassigns a partition repeatedly under load, and kills a broker during one of the reassignments.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use raftline_client::descriptions::PartitionInfo;
use raftline_client::{Client, ConsumerConfig, NewTopic, ProducerConfig, Record, StartAt};
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_tests::cluster::Cluster;
use raftline_wait::eventually_async;

use crate::PROGRAM;

const TOPIC: &str = "travelling";

async fn partition(client: &Client) -> PartitionInfo {
    let metadata = client
        .admin()
        .overview(vec![TOPIC.into()])
        .await
        .expect("a broker answers");
    metadata.topics[0].partitions[0].clone()
}

/// Waits until the reassignment to `replicas` has finished and all of them are in sync.
async fn wait_for_replicas(client: &Client, replicas: &[u32]) {
    eventually_async("the replicas where they are wanted", async || {
        let partition = partition(client).await;
        let is_there = partition.replicas == replicas && partition.adding.is_empty();
        let all = replicas.iter().all(|node| partition.in_sync.contains(node));
        is_there && partition.removing.is_empty() && all
    })
    .await;
}

/// Produces consecutive numbers until `stop` is set, and returns how many were acknowledged.
async fn write(client: Client, stop: Arc<AtomicBool>) -> u64 {
    let producer = client.producer(ProducerConfig::default());
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        let mut tickets = Vec::new();
        for _ in 0..20 {
            let record = Record::to(TOPIC).value(number.to_string());
            tickets.push(producer.send(record).await.expect("it is taken"));
            number += 1;
        }
        for ticket in tickets {
            ticket.await.expect("acknowledged");
        }
    }

    producer.close().await.expect("nothing is left");
    number
}

#[tokio::test(flavor = "multi_thread")]
async fn a_partition_is_reassigned_under_load_without_losing_records() {
    let mut cluster = Cluster::start(PROGRAM, "moving", 4);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC).partitions(1).replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");
    cluster.wait_until_ready(&client, &[TOPIC]).await;

    let stop = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn(write(client.clone(), Arc::clone(&stop)));
    let go = async |replicas: &[u32]| {
        let nodes: Vec<NodeId> = replicas.iter().copied().map(NodeId).collect();
        client
            .admin()
            .move_partition(TOPIC, PartitionIndex(0), &nodes)
            .await
            .expect("it is taken");
    };

    // Visit all brokers, including ones that held the partition before.
    for replicas in [[4, 1, 2], [2, 3, 4], [1, 2, 3]] {
        go(&replicas).await;
        wait_for_replicas(&client, &replicas).await;
    }

    // Kill the leader while its replica is being removed.
    let leader = eventually_async("a leader", async || partition(&client).await.leader_node).await;
    let mut others = vec![4];
    others.extend([1, 2, 3].into_iter().filter(|node| *node != leader));
    go(&others).await;
    cluster.kill(NodeId(leader));
    wait_for_replicas(&client, &others).await;
    cluster.start_broker(NodeId(leader));
    stop.store(true, Ordering::Relaxed);

    let count = writing.await.expect("it went on");
    assert!(count > 0);

    let mut consumer = client.consumer(ConsumerConfig::default());
    consumer
        .assign_topic(TOPIC, StartAt::Start)
        .await
        .expect("the topic is there");

    for number in 0..count {
        let record = consumer.next().await.expect("it is there");
        assert_eq!(
            record.value.as_deref(),
            Some(number.to_string().as_bytes()),
            "in order, once"
        );
    }

    // The broker that was down during its removal must delete its files after restarting.
    let group = partition(&client).await.group;
    let dir = cluster
        .data_dir(NodeId(leader))
        .join("groups")
        .join(group.to_string());

    eventually_async("the old replica's end", async || !dir.exists()).await;
}
