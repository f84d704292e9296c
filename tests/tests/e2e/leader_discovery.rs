//! Tests that every broker knows the leader of every partition, even one that it does not host, so that clients can ask
//! any broker.

use raftline_client::{Client, ClientConfig, NewTopic};
use raftline_proto::ids::NodeId;
use raftline_tests::cluster::Cluster;
use raftline_wait::eventually_async;

use crate::PROGRAM;

const TOPIC: &str = "elsewhere";

/// Returns each partition's leader according to broker `asked`, or `None` unless it knows them all.
async fn leaders(cluster: &Cluster, asked: NodeId) -> Option<Vec<u32>> {
    let client = Client::connect([cluster.address(asked)], ClientConfig::default())
        .await
        .ok()?;
    let metadata = client.admin().cluster(vec![TOPIC.to_owned()]).await.ok()?;
    if metadata.answering_node != asked.0 {
        return None;
    }

    let topic = metadata
        .topics
        .into_iter()
        .find(|topic| topic.name == TOPIC)?;

    topic
        .partitions
        .into_iter()
        .map(|partition| partition.leader_node)
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_broker_knows_every_leader() {
    let mut cluster = Cluster::start(PROGRAM, "elsewhere", 4);
    let client = cluster.client().await;
    cluster.wait_until_ready(&client, &[]).await;

    let topic = NewTopic::new(TOPIC).partitions(4).replication(3);
    client
        .admin()
        .create_topic(&topic)
        .await
        .expect("a topic is created");
    cluster.wait_until_ready(&client, &[TOPIC]).await;

    for node in cluster.nodes() {
        eventually_async("all leaders", async || leaders(&cluster, node).await).await;
    }

    // New leaders must become known too, even to a broker that was down during the election.
    let away = NodeId(4);
    let victim = NodeId(1);
    cluster.kill(away);
    cluster.kill(victim);
    cluster.start_broker(away);

    for node in [NodeId(2), NodeId(3), away] {
        eventually_async("leaders that live", async || {
            let leaders = leaders(&cluster, node).await?;
            (!leaders.contains(&victim.0)).then_some(())
        })
        .await;
    }
}
