//! Removing a broker from the cluster, and replacing a broker that lost its data directory.

use crate::common::cluster::Cluster;
use crate::common::{Client, Fixture, ProduceStream, batch, create, leaders, values};
use expect_test::expect;
use raftline_broker::server::ServeError;
use raftline_identity::IdentityError;
use raftline_proto::api::fetch_request::From;
use raftline_proto::api::{FetchRequest, MetadataRequest, PartitionInfo, RemoveBrokerRequest};
use raftline_wait::eventually_async;

async fn remove(client: &mut Client, node: u32, is_lost: bool) -> Result<(), String> {
    let found = client
        .metadata(MetadataRequest::default())
        .await
        .unwrap()
        .into_inner()
        .brokers;
    let incarnation = found
        .iter()
        .find(|broker| broker.node == node)
        .unwrap()
        .incarnation
        .clone();

    let request = RemoveBrokerRequest {
        node,
        is_lost,
        incarnation,
        accepts_loss: false,
    };
    let reply = client.remove_broker(request).await.unwrap().into_inner();
    reply.error.map_or(Ok(()), |error| Err(error.message))
}

/// Waits until `is_so` holds for the topic's first partition.
async fn wait_for_partition(
    client: &mut Client,
    topic: &str,
    is_so: impl Fn(&PartitionInfo) -> bool,
) {
    eventually_async("the expected replicas", async || {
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

        is_so(&found.partitions[0])
    })
    .await;
}

/// Waits until the metadata lists `count` brokers, and returns their ids.
async fn brokers(client: &mut Client, count: usize) -> Vec<u32> {
    eventually_async("the expected brokers", async || {
        let found = client
            .metadata(MetadataRequest::default())
            .await
            .unwrap()
            .into_inner()
            .brokers;
        (found.len() == count).then(|| found.iter().map(|broker| broker.node).collect())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_that_lost_its_data_directory_rejoins_with_an_empty_one() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path()).await;
    create(&mut cluster.client(1), "t", 1, &[]).await;

    let led = leaders(&mut cluster.client(1), "t").await[0] as usize;
    ProduceStream::open(&mut cluster.client(led))
        .await
        .produce("t", 0, batch(0, &["before"]))
        .await;

    let refused = remove(&mut cluster.client(1), 3, true).await.unwrap_err();
    expect!["broker 3 cannot be removed or replaced: the broker is up, or was a moment ago. To replace it and discard its data, stop it and try again. To retire it without losing data, drain it with `raftline cluster drain 3` before you remove it"].assert_eq(&refused);
    cluster.stop_node(3).await;

    let lost = directory.path().join("lost");
    std::fs::rename(cluster.data_dir(3), &lost).unwrap();
    let told = Fixture::startup_error(cluster.config(3)).await.to_string();
    assert!(told.contains("cluster replace 3"), "{told}");

    // Retry until the broker is known to be down.
    eventually_async("the removal", async || {
        remove(&mut cluster.client(2), 3, true)
            .await
            .inspect_err(|why| assert_eq!(*why, refused))
    })
    .await;
    cluster.start_node(3).await;
    wait_for_partition(&mut cluster.client(1), "t", |found| {
        found.in_sync.len() == 3 && found.adding.is_empty()
    })
    .await;

    cluster.stop_node(1).await;
    let led = leaders(&mut cluster.client(3), "t").await[0] as usize;
    let offset = ProduceStream::open(&mut cluster.client(led))
        .await
        .produce("t", 0, batch(0, &["after"]))
        .await;
    assert_eq!(offset, 1);

    let request = FetchRequest {
        topic: "t".to_owned(),
        from: Some(From::Start(true)),
        ..FetchRequest::default()
    };
    assert_eq!(
        values(
            &cluster
                .client(led)
                .fetch(request)
                .await
                .unwrap()
                .into_inner()
        ),
        ["before", "after"]
    );

    cluster.start_node(1).await;

    // By now the cluster knows node 3 only by its new disk, so the old disk must be rejected.
    cluster.stop_node(3).await;
    std::fs::rename(cluster.data_dir(3), directory.path().join("new")).unwrap();
    std::fs::rename(&lost, cluster.data_dir(3)).unwrap();

    for _ in 0..2 {
        let error = Fixture::startup_error(cluster.config(3)).await;
        assert!(
            matches!(
                error,
                ServeError::Removed(_)
                    | ServeError::Identity(IdentityError::OldCopy {
                        is_removal: true,
                        ..
                    })
            ),
            "{error}"
        );
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_broker_exits_with_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path()).await;
    assert_eq!(brokers(&mut cluster.client(1), 3).await, [1, 2, 3]);

    remove(&mut cluster.client(1), 2, false).await.unwrap();
    let removed = cluster.nodes[1].take().unwrap();
    let error = removed.server.ended().await.unwrap_err();
    assert!(
        matches!(&error, ServeError::Removed(why) if why.contains("broker 2")),
        "{error}"
    );
    assert_eq!(brokers(&mut cluster.client(3), 2).await, [1, 3]);

    create(&mut cluster.client(3), "t", 1, &[]).await;
    cluster.stop().await;
}
