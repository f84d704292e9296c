//! Waiting until a cluster serves clients.

use raftline_client::descriptions::{ClusterMetadata, PartitionInfo};
use raftline_client::{Client, ClientConfig};
use raftline_proto::ids::NodeId;
use raftline_wait::eventually_async;

use super::{Cluster, TEST_TIMEOUT};

impl Cluster {
    /// Connects a client, waiting until a broker responds.
    pub async fn client(&self) -> Client {
        let config = ClientConfig::default().connect_timeout(TEST_TIMEOUT);
        match Client::connect(self.addresses(), config).await {
            Ok(client) => client,
            Err(error) => panic!("no client: {error}"),
        }
    }

    /// Waits until all brokers are registered and alive, and each partition of `topics` has a live leader.
    pub async fn wait_until_ready(&self, client: &Client, topics: &[&str]) -> ClusterMetadata {
        let wanted: Vec<String> = topics.iter().map(|&topic| topic.to_owned()).collect();
        eventually_async("the cluster to be ready", async || {
            let metadata = client.admin().cluster(wanted.clone()).await.ok()?;
            let alive = metadata
                .brokers
                .iter()
                .filter(|broker| broker.alive)
                .count();
            let leads = |partition: &PartitionInfo| {
                let alive = |node| {
                    metadata
                        .brokers
                        .iter()
                        .any(|broker| broker.node == node && broker.alive)
                };
                partition.leader_node.is_some_and(alive)
            };

            let found = wanted
                .iter()
                .all(|name| metadata.topics.iter().any(|topic| topic.name == *name));
            let led = metadata
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .all(leads);
            (alive == self.brokers.len() && found && led).then_some(metadata)
        })
        .await
    }

    /// Waits until a partition has a leader for which `accept` returns true.
    pub async fn wait_for_leader(
        &self,
        client: &Client,
        topic: &str,
        partition: u32,
        accept: impl Fn(NodeId) -> bool,
    ) -> NodeId {
        eventually_async("a leader", async || {
            let metadata = client.admin().cluster(vec![topic.to_owned()]).await.ok()?;
            let topic = metadata
                .topics
                .into_iter()
                .find(|found| found.name == topic)?;
            let found = topic
                .partitions
                .into_iter()
                .find(|found| found.partition == partition)?;

            found
                .leader_node
                .map(NodeId)
                .filter(|leader| accept(*leader))
        })
        .await
    }
}
