//! A bank on three nodes in one process. The leader stops during concurrent transfers, and no money is lost or created.
//!
//! Run it with `cargo run -p raftline-embed --example bank`. It prints:
//!
//! ```text
//! Stopped the leader during the transfers.
//! Balances: [1600, 800, 800, 800]
//! Every audit found a total of 4000.
//! An overdraft is refused: Err(InsufficientFunds)
//! ```

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use raftline_embed::{Consistency, EntryInfo, Group, Node, Snapshot, StateMachine};
use serde::{Deserialize, Serialize};
use std::io::{self, Read};
use std::net::TcpListener;
use std::path::Path;
use tokio::sync::Notify;

const ACCOUNTS: usize = 4;
const OPENING_BALANCE: u64 = 1000;
const TOTAL: u64 = ACCOUNTS as u64 * OPENING_BALANCE;
const TRANSFERS_PER_ACCOUNT: u32 = 200;

struct Bank {
    balances: [u64; ACCOUNTS],
}

#[derive(Serialize, Deserialize)]
struct Transfer {
    from: usize,
    to: usize,
    amount: u64,
}

#[derive(Debug, Serialize, Deserialize)]
enum Refusal {
    UnknownAccount,
    InsufficientFunds,
}

impl Default for Bank {
    fn default() -> Self {
        Self {
            balances: [OPENING_BALANCE; ACCOUNTS],
        }
    }
}

impl StateMachine for Bank {
    const NAME: &'static str = "bank";

    type Command = Transfer;
    type Reply = Result<(), Refusal>;
    type Query = ();
    type Answer = [u64; ACCOUNTS];

    // The checks belong here: a balance that the caller has read may change before the transfer is applied.
    fn apply(&mut self, _entry: EntryInfo, transfer: Transfer) -> Self::Reply {
        if transfer.from >= ACCOUNTS || transfer.to >= ACCOUNTS {
            return Err(Refusal::UnknownAccount);
        }
        if self.balances[transfer.from] < transfer.amount {
            return Err(Refusal::InsufficientFunds);
        }

        self.balances[transfer.from] -= transfer.amount;
        self.balances[transfer.to] += transfer.amount;
        Ok(())
    }

    fn query(&self, _query: ()) -> Self::Answer {
        self.balances
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        Snapshot::encode(&self.balances)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.balances = Snapshot::decode(snapshot)?;
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let directory = tempfile::tempdir()?;
    let mut nodes = start_nodes(directory.path()).await?;
    let bank = nodes[0].open_or_create::<Bank>("accounts").await?;

    let leader = nodes.pop().context("no node was started")?;
    bank.transfer_leadership(leader.id()).await?;

    let under_way = Notify::new();
    let payments =
        try_join_all((0..ACCOUNTS).map(|account| pay_neighbour(&bank, account, &under_way)));
    let outage = async {
        under_way.notified().await;
        leader.shutdown().await.context("the leader failed to stop")
    };
    tokio::try_join!(payments, outage)?;
    println!("Stopped the leader during the transfers.");

    // A lost or repeated transfer would change these balances.
    println!("Balances: {:?}", audit(&bank).await?);
    println!("Every audit found a total of {TOTAL}.");

    let overdraft = Transfer {
        from: 0,
        to: 1,
        amount: TOTAL,
    };
    let reply = bank.propose(overdraft).await?;
    println!("An overdraft is refused: {reply:?}");

    try_join_all(nodes.into_iter().map(Node::shutdown)).await?;
    Ok(())
}

/// Starts three nodes on free loopback ports.
async fn start_nodes(directory: &Path) -> Result<Vec<Node>> {
    let mut peers = Vec::new();
    let mut reservations = Vec::new();
    for id in 1..=3_u32 {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        peers.push((id, listener.local_addr()?.to_string()));
        reservations.push(listener);
    }
    drop(reservations);

    let starts = peers.iter().map(|(id, _)| {
        Node::builder(*id, directory.join(id.to_string()))
            .peers(peers.clone())
            .machine::<Bank>()
            .start()
    });

    Ok(try_join_all(starts).await?)
}

/// Pays the next account repeatedly. The opening balance covers all payments, so their order does not matter.
async fn pay_neighbour(bank: &Group<Bank>, from: usize, under_way: &Notify) -> Result<()> {
    let to = (from + 1) % ACCOUNTS;
    let amount = from as u64 + 1;

    for _ in 0..TRANSFERS_PER_ACCOUNT {
        let reply = bank.propose(Transfer { from, to, amount }).await?;
        ensure!(reply.is_ok(), "a covered transfer was refused: {reply:?}");

        audit(bank).await?;
        under_way.notify_one();
    }

    Ok(())
}

/// Returns the balances, after checking the invariant that their total never changes.
async fn audit(bank: &Group<Bank>) -> Result<[u64; ACCOUNTS]> {
    let balances = bank.query((), Consistency::Linearizable).await?;
    let total: u64 = balances.iter().sum();
    ensure!(total == TOTAL, "the total changed to {total}");

    Ok(balances)
}
