//! A test cluster of three brokers in one process, over real sockets.

use super::{Client, RunningBroker, configured};
use raftline_broker::config::Config;
use raftline_broker::free_addresses::free_addresses;
use std::path::{Path, PathBuf};

/// A cluster of three brokers, each of which can be stopped and restarted.
pub struct Cluster {
    pub addresses: Vec<String>,
    pub directories: Vec<PathBuf>,
    pub nodes: Vec<Option<RunningBroker>>,
    /// Extra command-line arguments for every broker.
    pub extra_args: &'static [&'static str],
}

impl Cluster {
    pub async fn start(directory: &Path) -> Self {
        Self::start_with(directory, &[]).await
    }

    pub async fn start_with(directory: &Path, more: &'static [&'static str]) -> Self {
        let directories = (1..=3)
            .map(|node| directory.join(format!("n{node}")))
            .collect();
        let mut cluster = Self {
            addresses: free_addresses(3).unwrap(),
            directories,
            nodes: vec![None, None, None],
            extra_args: more,
        };

        for node in 1..=3 {
            cluster.start_node(node).await;
        }
        cluster
    }

    pub async fn start_node(&mut self, node: usize) {
        self.nodes[node - 1] = Some(RunningBroker::start(self.config(node)).await);
    }

    /// Builds a broker's configuration.
    pub fn config(&self, node: usize) -> Config {
        let peers: Vec<String> = self
            .addresses
            .iter()
            .zip(1..)
            .map(|(address, node)| format!("--peer={node}={address}"))
            .collect();

        let id = node.to_string();
        let mut args = vec!["--cluster", "test", "--node-id", &id, "--workers", "1"];
        args.extend(self.extra_args);
        args.extend(["--data-dir", self.directories[node - 1].to_str().unwrap()]);
        args.extend(peers.iter().map(String::as_str));
        configured(&args)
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
