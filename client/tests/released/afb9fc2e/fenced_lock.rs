//! Updates a balance under a lock, and shows that a former holder's write is rejected.
//!
//! `cargo run -p raftline-client --example fenced_lock [HOST:PORT]`

use raftline_client::{Client, ClientConfig, NewTable, Operation, Txn};
use std::time::Duration;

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
        .create_table(&NewTable::new("accounts"))
        .await?;

    let table = client.table("accounts");

    // ANCHOR: pattern
    let lock = table.lock("locks/ann", Duration::from_secs(10)).await?;
    println!("holding the lock with fencing token {}", lock.token());

    let balance = tokio::select! {
        balance = compute_balance() => balance,
        () = lock.lost() => return Err("the lock was lost during the work".into()),
    };

    // The process could be paused right here. The table therefore checks the lock in the same transaction as the write.
    let update = Txn::new()
        .when(lock.fence())
        .then(Operation::put("balances/ann", balance.to_string()));
    if !table.commit(update.clone()).await?.succeeded {
        return Err("the lock was lost before the write".into());
    }

    lock.release().await?;

    // ANCHOR_END: pattern

    assert!(!table.commit(update).await?.succeeded);

    println!("the same write is rejected after the release");
    Ok(client.admin().delete_topic("accounts").await?)
}

/// Stands for work that only one process may do at a time.
async fn compute_balance() -> u64 {
    tokio::task::yield_now().await;
    120
}
