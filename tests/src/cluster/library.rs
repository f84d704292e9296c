//! Running the library's nodes inside the test's process. Like the library, these methods take plain node ids.

use futures_util::future::join_all;
use raftline_embed::{Node, NodeBuilder};
use raftline_proto::ids::NodeId;

use super::Cluster;

impl Cluster {
    /// Starts `count` nodes. `configure` adds the machines and options of each.
    pub async fn of_nodes(
        count: usize,
        configure: impl Fn(u32, NodeBuilder) -> NodeBuilder,
    ) -> Self {
        let mut cluster = Self::unstarted("", "library", count);
        cluster.start_nodes(configure).await;
        cluster
    }

    /// Starts all founders together, because a start waits until the cluster has formed.
    pub async fn start_nodes(&mut self, configure: impl Fn(u32, NodeBuilder) -> NodeBuilder) {
        let ids = self.nodes().into_iter();
        let starts = ids.map(|NodeId(id)| configure(id, self.builder(id)).start());

        for node in join_all(starts).await {
            self.add_node(node.expect("the node starts"));
        }
    }

    /// Returns a builder with the founders as peers and without any machine, for a test that starts the node itself and then calls
    /// [`Self::add_node`].
    pub fn builder(&self, id: u32) -> NodeBuilder {
        let data_dir = self.root.join(format!("node-{id}"));
        Node::builder(id, data_dir).peers((1..).zip(self.addresses()))
    }

    pub fn add_node(&mut self, node: Node) {
        self.library_nodes.insert(node.id(), node);
    }

    #[must_use]
    pub fn node(&self, id: u32) -> &Node {
        &self.library_nodes[&id]
    }

    pub async fn stop_node(&mut self, id: u32) {
        let node = self.library_nodes.remove(&id).expect("the node runs");
        node.shutdown().await.expect("the node stops");
    }

    pub async fn stop_nodes(&mut self) {
        let running = std::mem::take(&mut self.library_nodes);

        for stopped in join_all(running.into_values().map(Node::shutdown)).await {
            stopped.expect("the node stops");
        }
    }
}
