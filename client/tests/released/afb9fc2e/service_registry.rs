//! Registers two instances of a service under leases, and keeps a list of the live ones.
//!
//! `cargo run -p raftline-client --example service_registry [HOST:PORT]`

use raftline_client::{
    Client, ClientConfig, KeyRange, Lease, NewTable, ScanOptions, Table, TableError, WatchEvent,
};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;

pub type Failure = Box<dyn std::error::Error + Send + Sync>;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let address = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:9192".to_owned());
    run(&Client::connect([address], ClientConfig::default()).await?).await
}

/// Runs the example on a table that it creates and then deletes.
pub async fn run(client: &Client) -> Result<(), Failure> {
    client
        .admin()
        .create_table(&NewTable::new("services"))
        .await?;

    let table = client.table("services");
    let first = register(&table, "one.example:80").await?;
    let (publish, mut live) = watch::channel(Vec::new());
    let discovery = tokio::spawn(discover(table.clone(), publish));

    let second = register(&table, "two.example:80").await?;
    println!(
        "live: {:?}",
        *live.wait_for(|addresses| addresses.len() == 2).await?
    );
    first.revoke().await?;
    println!(
        "live: {:?}",
        *live
            .wait_for(|addresses| *addresses == ["two.example:80"])
            .await?
    );

    second.revoke().await?;
    discovery.abort();
    Ok(client.admin().delete_topic("services").await?)
}

// ANCHOR: pattern
/// Lists an instance for as long as the returned lease lives.
async fn register(table: &Table, address: &'static str) -> Result<Lease, TableError> {
    let lease = table.lease(Duration::from_secs(10)).await?;
    table
        .put_with_lease(format!("search/{}", lease.id()), address, lease.id())
        .await?;
    Ok(lease)
}

/// Publishes the addresses of the live instances whenever they change.
async fn discover(table: Table, live: watch::Sender<Vec<String>>) -> Result<(), TableError> {
    loop {
        let scan = table
            .scan(KeyRange::prefix("search/"), ScanOptions::default())
            .await?;
        let mut changes = table.watch_from(KeyRange::prefix("search/"), scan.revision().next());
        let mut instances: BTreeMap<_, _> = scan
            .collect()
            .await?
            .into_iter()
            .map(|entry| (entry.key, entry.value))
            .collect();

        loop {
            live.send_replace(
                instances
                    .values()
                    .map(|value| String::from_utf8_lossy(value).into_owned())
                    .collect(),
            );

            match changes.next().await {
                Ok(WatchEvent::Put(entry)) => instances.insert(entry.key, entry.value),
                Ok(WatchEvent::Delete { key, .. }) => instances.remove(&key),
                // The watch fell too far behind, so scan again.
                Err(TableError::Compacted { .. }) => break,
                Err(error) => return Err(error),
            };
        }
    }
}
// ANCHOR_END: pattern
