//! Nodes that run the range store, and helpers that read a store.

use crate::nodes::Nodes;
use futures_util::future::join_all;
use raftline_range_store::{Error, Options, RangeStore, Scan};

pub type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

impl Nodes {
    /// Starts `count` nodes that run the range store.
    pub async fn start(count: usize) -> Self {
        let mut nodes = Self::unstarted(count);
        nodes.resume().await;
        nodes
    }

    /// Opens the store on every node.
    pub async fn open(&self, name: &str, options: Options) -> Vec<RangeStore> {
        let openings = self
            .ids()
            .map(|id| RangeStore::open(self.node(id), name, options.clone()));

        let opened = join_all(openings).await;
        opened.into_iter().map(Result::unwrap).collect()
    }

    pub async fn resume(&mut self) {
        self.start_all(|_, builder| raftline_range_store::register(builder))
            .await;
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
