//! Nodes that run the range store, and helpers that read a store.

use futures_util::future::join_all;
use raftline_range_store::{Error, Options, RangeStore, Scan, register};
use raftline_tests::cluster::Cluster;

pub type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

/// Starts `count` nodes that run the range store.
pub async fn start(count: usize) -> Cluster {
    Cluster::of_nodes(count, |_, builder| register(builder)).await
}

pub async fn resume(cluster: &mut Cluster) {
    cluster.start_nodes(|_, builder| register(builder)).await;
}

/// Opens the store on every node.
pub async fn open(cluster: &Cluster, name: &str, options: Options) -> Vec<RangeStore> {
    let nodes = cluster.nodes().into_iter().map(|id| cluster.node(id.0));
    let openings = nodes.map(|node| RangeStore::open(node, name, options.clone()));

    let opened = join_all(openings).await;
    opened.into_iter().map(Result::unwrap).collect()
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
