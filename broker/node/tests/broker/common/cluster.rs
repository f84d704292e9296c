//! A test cluster of brokers in one process, over real sockets.

use super::{ANY, Client, RunningBroker, configured};
use raftline_broker::config::Config;
use raftline_broker::free_addresses::PortReservations;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// A cluster of brokers, each of which can be stopped and restarted.
pub struct Cluster {
    pub addresses: Vec<String>,
    pub directories: Vec<PathBuf>,
    pub nodes: Vec<Option<RunningBroker>>,
    /// Extra command-line arguments for every broker.
    pub extra_args: &'static [&'static str],
    /// Extra command-line arguments for each single broker.
    pub node_args: Vec<Vec<String>>,
    /// The address through which one broker reaches another, if it is not the other's own.
    pub routes: BTreeMap<(usize, usize), String>,
    _ports: PortReservations,
}

impl Cluster {
    /// Starts three brokers.
    pub async fn start(directory: &Path) -> Self {
        Self::start_with(directory, &[]).await
    }

    pub async fn start_with(directory: &Path, more: &'static [&'static str]) -> Self {
        Self::unstarted(directory, 3, more).start_all().await
    }

    /// Configures `size` brokers, without starting them.
    pub fn unstarted(directory: &Path, size: usize, more: &'static [&'static str]) -> Self {
        let mut ports = PortReservations::default();

        Self {
            addresses: ports.reserve_addresses(size).unwrap(),
            directories: (1..=size)
                .map(|node| directory.join(format!("n{node}")))
                .collect(),
            nodes: (0..size).map(|_| None).collect(),
            extra_args: more,
            node_args: vec![Vec::new(); size],
            routes: BTreeMap::new(),
            _ports: ports,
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
        let peers: Vec<String> = self
            .addresses
            .iter()
            .zip(1..)
            .map(|(address, peer)| {
                let address = self.routes.get(&(node, peer)).unwrap_or(address);
                format!("--peer={peer}={address}")
            })
            .collect();

        let id = node.to_string();
        let mut args = vec!["--cluster", "test", "--node-id", &id, "--workers", "1"];
        args.extend(self.extra_args);
        args.extend(self.node_args[node - 1].iter().map(String::as_str));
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
