//! A preset of the fixture: several brokers in the test's process, each with its clients.

use super::{ANY, Client, Fixture, RunningBroker};
use raftline_broker::config::Config;
use raftline_proto::ids::NodeId;
use std::path::Path;

/// A cluster of brokers, each of which can be stopped and restarted.
pub struct Cluster {
    pub nodes: Vec<Option<RunningBroker>>,
    pub fixture: Fixture,
    /// Extra command-line arguments for each single broker.
    node_args: Vec<Vec<String>>,
}

impl Cluster {
    /// Starts three brokers.
    pub async fn start(directory: &Path) -> Self {
        Self::start_with(directory, &[]).await
    }

    pub async fn start_with(directory: &Path, more: &[&str]) -> Self {
        Self::unstarted(directory, 3, more).start_all().await
    }

    /// Configures `size` brokers, without starting them.
    pub fn unstarted(directory: &Path, size: usize, more: &[&str]) -> Self {
        let extra = [&["--workers", "1"], more].concat();

        Self {
            nodes: (0..size).map(|_| None).collect(),
            fixture: Fixture::prepare("", "test", size, directory, &extra),
            node_args: vec![Vec::new(); size],
        }
    }

    /// Gives each broker the extra arguments that `args` returns for its id.
    pub fn with_args(mut self, args: impl Fn(usize) -> Vec<String>) -> Self {
        for (node, node_args) in (1..).zip(&mut self.node_args) {
            node_args.extend(args(node));
        }
        self
    }

    /// Gives each broker a Kafka listener.
    pub fn with_kafka(self) -> Self {
        self.with_args(|_| vec![format!("--kafka={ANY}")])
    }

    pub async fn start_all(mut self) -> Self {
        for node in 1..=self.nodes.len() {
            self.start_node(node).await;
        }
        self
    }

    pub async fn start_node(&mut self, node: usize) {
        self.nodes[node - 1] = Some(RunningBroker::start(self.config(node)).await);
    }

    /// Builds a broker's configuration.
    pub fn config(&self, node: usize) -> Config {
        self.fixture
            .config(node_id(node), &self.node_args[node - 1])
    }

    pub fn address(&self, node: usize) -> String {
        self.fixture.address(node_id(node))
    }

    pub fn data_dir(&self, node: usize) -> &Path {
        self.fixture.data_dir(node_id(node))
    }

    pub fn client(&self, node: usize) -> Client {
        self.nodes[node - 1].as_ref().unwrap().client.clone()
    }

    pub async fn stop_node(&mut self, node: usize) {
        self.nodes[node - 1].take().unwrap().stop().await.unwrap();
    }

    pub async fn stop(mut self) {
        for node in self.nodes.iter_mut().filter_map(Option::take) {
            node.stop().await.unwrap();
        }
    }
}

pub fn node_id(node: usize) -> NodeId {
    NodeId(node.try_into().unwrap())
}
