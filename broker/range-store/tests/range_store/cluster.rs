//! Nodes that run the range store, and helpers that read a store.

use futures_util::future::join_all;
use raftline_broker::free_addresses::free_addresses;
use raftline_embed::Node;
use raftline_range_store::{Error, Options, RangeStore, Scan};
use std::path::PathBuf;
use tempfile::TempDir;

pub type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

pub struct Cluster {
    pub nodes: Vec<Node>,
    addresses: Vec<String>,
    directory: TempDir,
}

impl Cluster {
    pub async fn start(size: usize) -> Self {
        let mut cluster = Self {
            nodes: Vec::new(),
            addresses: free_addresses(size).unwrap(),
            directory: TempDir::new().unwrap(),
        };

        cluster.resume().await;
        cluster
    }

    pub fn data_dir(&self, id: u32) -> PathBuf {
        self.directory.path().join(id.to_string())
    }

    /// Opens the store on every node.
    pub async fn open(&self, name: &str, options: Options) -> Vec<RangeStore> {
        let openings = self
            .nodes
            .iter()
            .map(|node| RangeStore::open(node, name, options.clone()));

        let opened = join_all(openings).await;
        opened.into_iter().map(Result::unwrap).collect()
    }

    pub async fn stop(&mut self) {
        for stopped in join_all(self.nodes.drain(..).map(Node::shutdown)).await {
            stopped.unwrap();
        }
    }

    pub async fn resume(&mut self) {
        let starts = (1..).zip(&self.addresses).map(|(id, _)| {
            let builder = Node::builder(id, self.data_dir(id)).peers((1..).zip(&self.addresses));
            raftline_range_store::register(builder).start()
        });

        let started = join_all(starts).await;
        self.nodes = started.into_iter().map(Result::unwrap).collect();
    }
}

pub async fn collect(mut scan: Scan) -> Result<Pairs, Error> {
    let mut pairs = Vec::new();
    while let Some(pair) = scan.next().await? {
        pairs.push(pair);
    }

    Ok(pairs)
}

pub fn pairs(texts: &[(&str, &str)]) -> Pairs {
    texts
        .iter()
        .map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec()))
        .collect()
}
