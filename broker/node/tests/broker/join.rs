//! Brokers that join a running cluster.

use crate::common::cluster::Cluster;
use crate::common::{
    ANY, Client, Fixture, ProduceStream, RunningBroker, batch, configured, create, leaders,
    start_single_broker, values,
};
use expect_test::expect;
use raftline_broker::config::Config;
use raftline_broker::free_addresses::free_addresses;
use raftline_identity::ClusterMismatch;
use raftline_proto::api::fetch_request::From;
use raftline_proto::api::{
    FetchRequest, MetadataRequest, MovePartitionRequest, NodeStatusRequest, ReplicaStatus,
};
use raftline_proto::ids::NodeId;
use raftline_wait::eventually_async;
use std::path::Path;

/// Builds the configuration of a broker that joins through the addresses in `by`.
fn joining(directory: &Path, node: u32, grpc: &str, cluster: &str, by: &[&str]) -> Config {
    let (node, data_dir) = (node.to_string(), directory.join(format!("n{node}")));
    let data_dir = data_dir.to_str().unwrap();
    let own = [
        "--cluster",
        cluster,
        "--node-id",
        &node,
        "--data-dir",
        data_dir,
        "--grpc",
        grpc,
        "--workers",
        "1",
    ];

    let by = by.iter().flat_map(|address| ["--join", address]);
    configured(&own.into_iter().chain(by).collect::<Vec<_>>())
}

async fn move_to(client: &mut Client, topic: &str, replicas: &[u32]) {
    let request = MovePartitionRequest {
        topic: topic.to_owned(),
        partition: 0,
        replicas: replicas.to_vec(),
        ..MovePartitionRequest::default()
    };
    let reply = client.move_partition(request).await.unwrap().into_inner();
    assert_eq!(reply.error, None);

    eventually_async("the replicas to move", async || {
        let request = MetadataRequest {
            topics: vec![topic.to_owned()],
            auto_create: false,
            consistency: 0,
        };
        let found = client
            .metadata(request)
            .await
            .unwrap()
            .into_inner()
            .topics
            .remove(0);

        found.partitions[0].replicas == replicas
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fourth_broker_joins_and_takes_over_partitions() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path()).await;
    create(&mut cluster.client(1), "t", 1, &[]).await;

    let led = leaders(&mut cluster.client(1), "t").await[0] as usize;
    let mut producing = ProduceStream::open(&mut cluster.client(led)).await;
    producing.produce("t", 0, batch(0, &["before"])).await;
    drop(producing);

    let [own, nobody] = <[String; 2]>::try_from(free_addresses(2).unwrap()).unwrap();
    let by = [nobody.as_str(), &cluster.address(2)];
    let fourth = RunningBroker::start(joining(directory.path(), 4, &own, "test", &by)).await;
    move_to(&mut fourth.client.clone(), "t", &[4]).await;

    let mut producing = ProduceStream::open(&mut fourth.client.clone()).await;
    assert_eq!(producing.produce("t", 0, batch(0, &["after"])).await, 1);
    drop(producing);
    fourth.stop().await.unwrap();

    // Restart all brokers. The fourth broker's `--join` address is unreachable this time.
    for node in 1..=3 {
        cluster.stop_node(node).await;
    }

    let fourth = tokio::spawn(RunningBroker::start(joining(
        directory.path(),
        4,
        &own,
        "test",
        &[&nobody],
    )));

    for node in 1..=3 {
        cluster.start_node(node).await;
    }

    let fourth = fourth.await.unwrap();
    assert_eq!(leaders(&mut cluster.client(1), "t").await, [4]);

    let request = FetchRequest {
        topic: "t".to_owned(),
        from: Some(From::Start(true)),
        ..FetchRequest::default()
    };
    let reply = fourth
        .client
        .clone()
        .fetch(request)
        .await
        .unwrap()
        .into_inner();

    assert_eq!(values(&reply), ["before", "after"]);

    // New topics also get replicas on the new broker.
    create(&mut cluster.client(2), "wide", 8, &[]).await;
    assert!(leaders(&mut cluster.client(2), "wide").await.contains(&4));

    fourth.stop().await.unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_broker_grows_to_three() {
    let directory = tempfile::tempdir().unwrap();
    let first = start_single_broker(&directory.path().join("n1"), &[]).await;
    let more = [2, 3].map(|node| joining(directory.path(), node, ANY, "dev", &[&first.address]));
    let [second, third] = more;
    let second = RunningBroker::start(second).await;
    let third = RunningBroker::start(third).await;
    create(&mut third.client.clone(), "t", 3, &[]).await;

    let found = second
        .client
        .clone()
        .metadata(MetadataRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert!(
        found.topics[0]
            .partitions
            .iter()
            .all(|partition| partition.replicas.len() == 3),
        "{found:?}"
    );

    for broker in [second, third, first] {
        broker.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_broker_is_safe_to_stop_only_once_the_new_brokers_are_voters() {
    let directory = tempfile::tempdir().unwrap();
    let first = start_single_broker(&directory.path().join("n1"), &[]).await;
    let more = [2, 3].map(|node| joining(directory.path(), node, ANY, "dev", &[&first.address]));
    let more = more.map(|config| tokio::spawn(RunningBroker::start(config)));
    let mut client = first.client.clone();
    let mut status = async || {
        client
            .node_status(NodeStatusRequest::default())
            .await
            .unwrap()
            .into_inner()
    };
    eventually_async("the new brokers to become voters", async || {
        status().await.health.unwrap().not_safe_to_stop.is_empty()
    })
    .await;

    let coordinator = status().await.replicas.remove(0);
    assert_eq!(
        (coordinator.voters, coordinator.voters_before),
        (vec![1, 2, 3], vec![])
    );

    for broker in more {
        broker.await.unwrap().stop().await.unwrap();
    }
    first.stop().await.unwrap();
}

/// Returns the status of the broker's replica of the metadata group.
async fn metadata_replica(broker: &RunningBroker) -> ReplicaStatus {
    let request = NodeStatusRequest {
        groups: vec![0],
        without_safe_to_stop: true,
    };

    broker
        .client
        .clone()
        .node_status(request)
        .await
        .unwrap()
        .into_inner()
        .replicas
        .remove(0)
}

/// The broker that restarts does not know the current controller, which joined while it was down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn returning_broker_learns_of_brokers_that_joined_while_it_was_down() {
    let directory = tempfile::tempdir().unwrap();
    let addresses = free_addresses(4).unwrap();
    let config = |node: u32| match node {
        1 => {
            let data_dir = directory.path().join("n1");
            let listeners = ["--grpc", &addresses[0], "--kafka", ANY, "--http", ANY];
            configured(
                &[
                    &["--dev", "--data-dir", data_dir.to_str().unwrap()],
                    &listeners[..],
                ]
                .concat(),
            )
        }
        _ => joining(
            directory.path(),
            node,
            &addresses[node as usize - 1],
            "dev",
            &[&addresses[0]],
        ),
    };
    let first = RunningBroker::start(config(1)).await;

    // Broker 2's own log must contain its registration. Otherwise it would register again at its next start, and learn
    // of all brokers that way.
    let second = RunningBroker::start(config(2)).await;
    let registered = metadata_replica(&first).await.commit_index;
    eventually_async("a copy of the metadata", async || {
        metadata_replica(&second).await.commit_index >= registered
    })
    .await;
    second.stop().await.unwrap();

    let third = RunningBroker::start(config(3)).await;
    let fourth = RunningBroker::start(config(4)).await;
    create(&mut fourth.client.clone(), "t", 1, &[]).await;

    eventually_async("three voters in the metadata group", async || {
        let replica = metadata_replica(&first).await;
        replica.voters == [1, 3, 4] && replica.voters_before.is_empty()
    })
    .await;

    // Make one of the new brokers the controller.
    first.stop().await.unwrap();
    create(&mut fourth.client.clone(), "u", 1, &[]).await;

    let first = RunningBroker::start(config(1)).await;
    // With `--join`, broker 2 would ask for the member list at startup.
    let peers = [1, 2]
        .map(|node| (NodeId(node), addresses[node as usize - 1].clone()))
        .into();
    let second = RunningBroker::start(Config {
        peers,
        join: Vec::new(),
        ..config(2)
    })
    .await;

    leaders(&mut second.client.clone(), "u").await;
    for broker in [second, first, third, fourth] {
        broker.stop().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_with_the_wrong_cluster_name_or_a_used_node_id_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let first = start_single_broker(&directory.path().join("n1"), &[]).await;
    let mismatch = ClusterMismatch {
        ours: "dev".into(),
        theirs: "other".into(),
    }
    .to_string();
    expect!["a broker with --cluster `other` contacted a broker of cluster `dev`. On the `other` broker, correct --cluster, or the addresses in --join or --peer"].assert_eq(&mismatch);

    for (node, cluster, told) in [(2, "other", mismatch.as_str()), (1, "dev", "broker 1")] {
        let config = joining(
            &directory.path().join("new"),
            node,
            ANY,
            cluster,
            &[&first.address],
        );
        let refused = Fixture::startup_error(config).await.to_string();
        assert!(refused.contains(told), "{refused}");
    }

    first.stop().await.unwrap();
}
