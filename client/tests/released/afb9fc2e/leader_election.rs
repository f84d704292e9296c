//! Elects one of two schedulers, hands over to the other, and follows both changes as an observer.
//!
//! `cargo run -p raftline-client --example leader_election [HOST:PORT]`

use raftline_client::{Client, ClientConfig, NewTable, Operation, Table, TableError, Txn};
use std::time::Duration;
use tokio::sync::oneshot;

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
        .create_table(&NewTable::new("schedulers"))
        .await?;

    let table = client.table("schedulers");
    let mut running = Vec::new();
    for address in ["one.example:80", "two.example:80"] {
        let (stop, stopped) = oneshot::channel();
        running.push((
            address,
            stop,
            tokio::spawn(scheduler(table.clone(), address, stopped)),
        ));
    }

    let mut leaders = table.election("leader").observe();
    while !running.is_empty() {
        let Some(leader) = leaders.next().await? else {
            continue;
        };

        println!(
            "{} leads with token {}",
            String::from_utf8_lossy(&leader.value),
            leader.create_revision
        );

        if let Some(index) = running
            .iter()
            .position(|(address, ..)| leader.value == *address)
        {
            let (_, stop, task) = running.swap_remove(index);
            drop(stop);
            task.await??;
        }
    }

    Ok(client.admin().delete_topic("schedulers").await?)
}

// ANCHOR: pattern
/// Runs one instance of a service, which works only while it leads.
async fn scheduler(
    table: Table,
    address: &'static str,
    mut stop: oneshot::Receiver<()>,
) -> Result<(), TableError> {
    let election = table.election("leader");
    loop {
        let leadership = match election.campaign(address, Duration::from_secs(10)).await {
            Ok(leadership) => leadership,
            Err(TableError::LockLost { .. } | TableError::TimedOut { .. }) => continue,
            Err(error) => return Err(error),
        };
        let plan = Txn::new()
            .when(leadership.fence())
            .then(Operation::put("plan", format!("run jobs on {address}")));
        if !table.commit(plan).await?.succeeded {
            continue;
        }

        tokio::select! {
            () = leadership.lost() => println!("{address} no longer leads, and campaigns again"),
            _ = &mut stop => return leadership.resign().await,
        }
    }
}
// ANCHOR_END: pattern
