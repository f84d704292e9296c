//! Brokers that do not belong to the cluster are rejected with an error that names the cause: a different cluster,
//! swapped data directories, or an emptied one.

use raftline_client::NewTopic;
use raftline_proto::ids::NodeId;
use raftline_tests::cluster::Cluster;
use raftline_wait::eventually_async;

use crate::PROGRAM;

const THIRD: NodeId = NodeId(3);

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_of_another_cluster_is_rejected_with_both_cluster_names() {
    let mut cluster = Cluster::start(PROGRAM, "ours", 3);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;
    cluster.kill(THIRD);

    let earlier = cluster.log(THIRD).len();

    // On its existing directory but with another cluster name, the broker exits before changing anything.
    cluster.start_as(THIRD, "theirs");
    let status = eventually_async("an end", async || cluster.exit_status(THIRD)).await;
    assert!(!status.success());

    let log = cluster.log(THIRD)[earlier..].to_owned();
    assert!(
        log.contains("ours") && log.contains("theirs"),
        "both clusters are named:\n{log}"
    );

    cluster.kill(THIRD);

    // On a new directory, it formats the directory and is then rejected by its peers.
    let kept = cluster.data_dir(THIRD).with_extension("kept");
    std::fs::rename(cluster.data_dir(THIRD), &kept).expect("a directory is put away");

    let earlier = cluster.log(THIRD).len();
    cluster.start_as(THIRD, "theirs");
    eventually_async("a refusal that names both clusters", async || {
        let log = &cluster.log(THIRD)[earlier..];
        log.contains("ours") && log.contains("theirs")
    })
    .await;
    cluster.kill(THIRD);

    // The cluster is unaffected, and accepts its original broker again.
    std::fs::remove_dir_all(cluster.data_dir(THIRD)).expect("the stranger's directory goes");
    std::fs::rename(&kept, cluster.data_dir(THIRD)).expect("the directory comes back");
    cluster.start_broker(THIRD);
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new("still-works").partitions(1).replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("the cluster goes on");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_with_an_emptied_directory_is_rejected() {
    let mut cluster = Cluster::start(PROGRAM, "emptied", 3);
    let client = cluster.client().await;
    let metadata = cluster.wait_until_ready(&client, &[]).await;
    let known = metadata
        .brokers
        .iter()
        .find(|broker| broker.node == THIRD.0)
        .expect("a broker");

    cluster.kill(THIRD);
    std::fs::remove_dir_all(cluster.data_dir(THIRD)).expect("the directory goes");
    let earlier = cluster.log(THIRD).len();
    cluster.start_broker(THIRD);

    eventually_async("a refusal that names the disk known", async || {
        let log = &cluster.log(THIRD)[earlier..];
        log.contains(&known.incarnation).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn brokers_with_swapped_directories_refuse_to_start() {
    let mut cluster = Cluster::start(PROGRAM, "swapped", 3);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let second = NodeId(2);
    let third = THIRD;
    cluster.kill(second);
    cluster.kill(third);

    let aside = cluster.data_dir(third).with_extension("aside");
    std::fs::rename(cluster.data_dir(second), &aside).expect("a directory is moved");
    std::fs::rename(cluster.data_dir(third), cluster.data_dir(second))
        .expect("a directory is moved");
    std::fs::rename(&aside, cluster.data_dir(third)).expect("a directory is moved");

    for node in [second, third] {
        let earlier = cluster.log(node).len();
        cluster.start_broker(node);
        let status = eventually_async("an end", async || cluster.exit_status(node)).await;
        assert!(
            !status.success(),
            "node {node} runs on another node's directory"
        );

        let log = cluster.log(node)[earlier..].to_owned();
        assert!(
            log.contains('2') && log.contains('3'),
            "both nodes are named:\n{log}"
        );
    }
}
