//! A counter on three processes. Start each in its own terminal, with the ids 1, 2 and 3:
//!
//! ```sh
//! replicated_counter 1 data/1 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
//! ```
//!
//! Type a number to add it, or `get`. Any two of the processes keep the counter available.

use raftline_embed::{Consistency, EntryInfo, Node, Snapshot, StateMachine};
use std::io::{self, Read};

#[derive(Default)]
struct Counter(i64);

impl StateMachine for Counter {
    const NAME: &'static str = "counter";

    type Command = i64;
    type Reply = i64;
    type Query = ();
    type Answer = i64;

    fn apply(&mut self, _entry: EntryInfo, amount: i64) -> i64 {
        self.0 = self.0.saturating_add(amount);
        self.0
    }

    fn query(&self, _query: ()) -> i64 {
        self.0
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        Snapshot::encode(&self.0)
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.0 = Snapshot::decode(snapshot)?;
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, id, directory, addresses @ ..] = arguments.as_slice() else {
        return Err("usage: replicated_counter ID DIRECTORY ADDRESS...".into());
    };

    let builder = Node::builder(id.parse()?, directory).peers((1..).zip(addresses));
    let node = builder.machine::<Counter>().start().await?;
    let counter = node.open_or_create::<Counter>("visits").await?;
    println!("ready");

    for line in io::stdin().lines() {
        let line = line?;
        if let Ok(amount) = line.parse() {
            println!("{}", counter.propose(amount).await?);
        } else if line == "get" {
            println!("{}", counter.query((), Consistency::Linearizable).await?);
        } else {
            println!("Type a number, or `get`.");
        }
    }

    Ok(node.shutdown().await?)
}
