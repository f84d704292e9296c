//! The fixture for the library's nodes. The range store's tests include this file too.

use futures_util::future::join_all;
use raftline_broker::free_addresses::free_addresses;
use raftline_embed::{Node, NodeBuilder};
use std::collections::BTreeMap;
use std::path::PathBuf;
use tempfile::TempDir;

/// A cluster in the test's process, with node ids from 1.
pub struct Nodes {
    running: BTreeMap<u32, Node>,
    addresses: Vec<String>,
    directory: TempDir,
}

impl Nodes {
    /// Creates a temporary directory and reserves the addresses of `count` founders, without starting them.
    pub fn unstarted(count: usize) -> Self {
        Self {
            running: BTreeMap::new(),
            addresses: free_addresses(count).unwrap(),
            directory: TempDir::new().unwrap(),
        }
    }

    /// Starts all founders together, because a start waits until the cluster has formed. `configure` adds the machines
    /// and options of each node.
    pub async fn start_all(&mut self, configure: impl Fn(u32, NodeBuilder) -> NodeBuilder) {
        let starts = self.ids().map(|id| configure(id, self.builder(id)).start());
        let started = join_all(starts).await;

        for node in started {
            self.add(node.unwrap());
        }
    }

    /// Returns a builder without any machine, for a test that starts the node itself and then calls [`Self::add`].
    pub fn builder(&self, id: u32) -> NodeBuilder {
        Node::builder(id, self.data_dir(id)).peers((1..).zip(&self.addresses))
    }

    pub fn add(&mut self, node: Node) {
        self.running.insert(node.id(), node);
    }

    /// Returns the ids of the founders.
    pub fn ids(&self) -> impl Iterator<Item = u32> {
        (1..).take(self.addresses.len())
    }

    pub fn node(&self, id: u32) -> &Node {
        &self.running[&id]
    }

    pub fn data_dir(&self, id: u32) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    pub async fn stop(&mut self, id: u32) {
        self.running.remove(&id).unwrap().shutdown().await.unwrap();
    }

    pub async fn stop_all(&mut self) {
        let running = std::mem::take(&mut self.running);

        for stopped in join_all(running.into_values().map(Node::shutdown)).await {
            stopped.unwrap();
        }
    }
}
