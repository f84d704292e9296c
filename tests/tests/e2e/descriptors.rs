//! Tests brokers with a low file descriptor limit. They reject topics that would need more descriptors, state the limit
//! in the error, and serve the topics that fit.

use std::net::TcpStream;

use expect_test::expect;
use raftline_client::{GroupConsumerConfig, NewTopic, ProducerConfig, Record};
use raftline_proto::ids::{NodeId, PartitionIndex};
use raftline_tests::cluster::{Cluster, TEST_TIMEOUT};
use raftline_tests::event;
use tempfile::TempDir;

use crate::PROGRAM;

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_over_the_descriptor_limit_is_rejected_and_smaller_ones_work() {
    let dir = TempDir::with_prefix("raftline-descriptors-").expect("a temporary directory");
    let mut cluster = Cluster::prepare(
        PROGRAM,
        "descriptors",
        3,
        dir.path(),
        &["--kafka", "127.0.0.1:0"],
    );
    cluster.limit_descriptors(256);
    cluster.start_all();

    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = |name: &str, partitions| NewTopic::new(name).partitions(partitions).replication(3);
    let refusal = client
        .admin()
        .create_topic(&topic("many", 400))
        .await
        .expect_err("too many")
        .to_string();
    expect!["this request needs 400 replicas on broker N, which has room for only 112 more (its limit is 128). Ask for fewer partitions or replicas, or add brokers. That broker's startup log says how to raise the limit, usually with `ulimit -n`: search for `can hold at most`"].assert_eq(&any_broker(&refusal));

    client
        .admin()
        .create_topic(&topic("some", 100))
        .await
        .expect("that fits");
    cluster.wait_until_ready(&client, &["some"]).await;

    let more = client
        .admin()
        .create_topic(&topic("more", 13))
        .await
        .expect_err("one too many")
        .to_string();
    expect!["this request needs 13 replicas on broker N, which has room for only 12 more (its limit is 128). Ask for fewer partitions or replicas, or add brokers. That broker's startup log says how to raise the limit, usually with `ulimit -n`: search for `can hold at most`"].assert_eq(&any_broker(&more));

    client
        .admin()
        .create_topic(&topic("rest", 12))
        .await
        .expect("that fits");

    let producer = client.producer(ProducerConfig::default().delivery_timeout(TEST_TIMEOUT));
    let mut idle = Vec::new();
    for round in 0..4 {
        if round == 1 {
            // Open more connections than there are descriptors. The excess is closed, and other clients are unaffected.
            let address = std::fs::read_to_string(cluster.data_dir(NodeId(1)).join("kafka.addr"));
            let address = address.expect("the broker serves Kafka clients");
            idle.extend((0..400).filter_map(|_| TcpStream::connect(address.trim()).ok()));
            assert!(idle.len() > 300, "{}", idle.len());
        }

        let mut tickets = Vec::new();
        for partition in (0..100).map(PartitionIndex) {
            let record = Record::to("some").partition(partition).value("x");
            tickets.push(producer.send(record).await.expect("it is taken"));
        }

        for ticket in tickets {
            ticket.await.expect("it is on a majority's disks");
        }
    }

    // A consumer group can start even though the brokers are at their replica limit.
    let mut member = client.group_consumer("late", ["some"], GroupConsumerConfig::default());
    let first = tokio::time::timeout(TEST_TIMEOUT, member.next())
        .await
        .expect("it is let in")
        .expect("a record");
    assert_eq!(first.value.as_deref(), Some(&b"x"[..]));

    member.close().await.expect("its offsets are committed");
    for node in cluster.nodes() {
        assert_eq!(cluster.exit_status(node), None, "broker {node} goes on");
        assert!(
            !cluster.log(node).contains("Too many open files"),
            "{}",
            cluster.log(node)
        );

        let status = client
            .admin()
            .node_status(node)
            .await
            .expect("an operator is not kept out");
        assert!(
            status.descriptors_open < status.descriptors_max,
            "{status:?}"
        );
        assert_eq!(status.connections_refused, node == NodeId(1), "{status:?}");
    }

    assert!(
        cluster
            .log(NodeId(1))
            .contains(&event("connection_limit_reached")),
        "{}",
        cluster.log(NodeId(1))
    );

    drop(idle);
}

/// Hides the broker's id in a message, since all three brokers have the same limit.
fn any_broker(message: &str) -> String {
    (1..=3).fold(message.to_owned(), |text, node| {
        text.replace(&format!("broker {node}"), "broker N")
    })
}
