//! Three nodes that run [`Ledger`]. Its faults affect only the group [`GROUP`].

use crate::ledger::{Faults, Ledger};
use futures_util::future::join_all;
use raftline_broker::free_addresses::free_addresses;
use raftline_embed::client::{Offset, PartitionIndex, StartAt, TopicPartition};
use raftline_embed::{Consistency, Group, GroupOptions, Node, NodeBuilder};
use raftline_wait::eventually_async;
use std::collections::BTreeMap;
use std::sync::Arc;
use tempfile::TempDir;

pub const GROUP: &str = "books";

pub struct Cluster {
    nodes: BTreeMap<u32, Node>,
    addresses: Vec<String>,
    faults: [Arc<Faults>; 3],
    directory: TempDir,
}

impl Cluster {
    pub async fn start() -> Self {
        Self::start_with(|_, builder| builder).await
    }

    pub async fn start_with(adjust: impl Fn(u32, NodeBuilder) -> NodeBuilder) -> Self {
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            addresses: free_addresses(3).unwrap(),
            faults: <_>::default(),
            directory: TempDir::new().unwrap(),
        };

        let starts = (1..=3).map(|id| adjust(id, cluster.builder(id)).start());
        for node in join_all(starts).await {
            cluster.add(node.unwrap());
        }

        cluster
    }

    /// Returns a builder without any machine.
    pub fn bare_builder(&self, id: u32) -> NodeBuilder {
        Node::builder(id, self.directory.path().join(id.to_string()))
            .peers((1..).zip(self.addresses.clone()))
    }

    pub fn builder(&self, id: u32) -> NodeBuilder {
        let faults = Arc::clone(self.faults(id));

        self.bare_builder(id).machine_with(move |replica| {
            Ok(match replica.group() {
                GROUP => Ledger::new(Arc::clone(&faults)),
                _ => Ledger::default(),
            })
        })
    }

    pub fn add(&mut self, node: Node) {
        self.nodes.insert(node.id(), node);
    }

    pub fn node(&self, id: u32) -> &Node {
        &self.nodes[&id]
    }

    pub fn faults(&self, id: u32) -> &Arc<Faults> {
        &self.faults[id as usize - 1]
    }

    /// Creates the group on these nodes, led by the first, and returns that node's handle.
    pub async fn create(&self, replicas: &[u32]) -> Group<Ledger> {
        let options = GroupOptions::default().snapshot_bytes(4096);
        let group = self
            .node(replicas[0])
            .open_or_create_with(GROUP, options)
            .await
            .unwrap();

        group.set_replicas(replicas.iter().copied()).await.unwrap();
        group.transfer_leadership(replicas[0]).await.unwrap();
        group
    }

    pub async fn group(&self, id: u32) -> Group<Ledger> {
        self.node(id).open(GROUP).await.unwrap()
    }

    pub async fn count(&self, id: u32) -> u64 {
        self.group(id)
            .await
            .query(0, Consistency::Linearizable)
            .await
            .unwrap()
            .0
    }

    pub async fn wait_for_truncation(&self, id: u32) {
        let client = self.node(id).client().await.unwrap();
        let partitions = [TopicPartition::new(GROUP, PartitionIndex(0))];

        eventually_async("the log is truncated", async || {
            let starts = client
                .admin()
                .list_offsets(&partitions, StartAt::Start)
                .await;
            starts.is_ok_and(|starts| starts[0] > Offset::ZERO)
        })
        .await;
    }

    pub async fn wait_for_stopped_groups(&self, id: u32, groups: &[&str]) {
        eventually_async("health names the stopped groups", async || {
            self.node(id).health().stopped_groups == groups
        })
        .await;
    }

    pub async fn stop(&mut self, id: u32) {
        self.nodes.remove(&id).unwrap().shutdown().await.unwrap();
    }

    pub async fn resume(&mut self, id: u32) {
        let node = self.builder(id).start().await.unwrap();
        self.add(node);
    }

    /// Stops all nodes before their directory is deleted.
    pub async fn finish(self) {
        for stopped in join_all(self.nodes.into_values().map(Node::shutdown)).await {
            stopped.unwrap();
        }
    }
}
