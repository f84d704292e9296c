//! Three nodes that run [`Ledger`]. Its faults affect only the group [`GROUP`].

use crate::ledger::{Faults, Ledger};
use raftline_embed::client::{Offset, PartitionIndex, StartAt, TopicPartition};
use raftline_embed::{Consistency, Group, GroupOptions, Node, NodeBuilder};
use raftline_tests::cluster::Cluster as Fixture;
use raftline_wait::eventually_async;
use std::sync::Arc;

pub const GROUP: &str = "books";

pub struct Cluster {
    pub nodes: Fixture,
    faults: [Arc<Faults>; 3],
}

impl Cluster {
    pub async fn start() -> Self {
        Self::start_with(|_, builder| builder).await
    }

    pub async fn start_with(adjust: impl Fn(u32, NodeBuilder) -> NodeBuilder) -> Self {
        let faults: [Arc<Faults>; 3] = <_>::default();
        let configure = |id, builder| adjust(id, with_ledger(builder, &faults[id as usize - 1]));

        let nodes = Fixture::of_nodes(faults.len(), configure).await;
        Self { nodes, faults }
    }

    pub fn builder(&self, id: u32) -> NodeBuilder {
        with_ledger(self.nodes.builder(id), self.faults(id))
    }

    pub fn node(&self, id: u32) -> &Node {
        self.nodes.node(id)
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
        self.nodes.stop_node(id).await;
    }

    pub async fn resume(&mut self, id: u32) {
        let node = self.builder(id).start().await.unwrap();
        self.nodes.add_node(node);
    }

    /// Stops all nodes before their directory is deleted.
    pub async fn finish(mut self) {
        self.nodes.stop_nodes().await;
    }
}

fn with_ledger(builder: NodeBuilder, faults: &Arc<Faults>) -> NodeBuilder {
    let faults = Arc::clone(faults);

    builder.machine_with(move |replica| {
        Ok(match replica.group() {
            GROUP => Ledger::new(Arc::clone(&faults)),
            _ => Ledger::default(),
        })
    })
}
