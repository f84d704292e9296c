//! An ordered key-value store in redb, whose data need not fit in memory. Start the nodes 1, 2 and 3 like the first
//! line, and any later node like the second:
//!
//! ```sh
//! ordered_store 1 data/1 127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
//! ordered_store 4 data/4 127.0.0.1:7004 --join 127.0.0.1:7001
//! ```
//!
//! Then type commands into any node:
//!
//! ```text
//! > put pear green
//! created
//! > put apple red
//! created
//! > range a z
//! apple=red pear=green
//! > delete pear
//! deleted
//! > get pear
//! not found
//! > fill 100 1000
//! filled
//! > count
//! 101
//! > replicas 2 3 4
//! moved
//! > get apple
//! red
//! ```

use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use raftline_embed::{
    Consistency, EntryInfo, Group, MESSAGE_BYTES_MAX, Node, ReplicaInfo, Snapshot, StateMachine,
};
use redb::{
    Database, Durability, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    Table, TableDefinition,
};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::time::Duration;

const PAIRS: TableDefinition<&str, &str> = TableDefinition::new("pairs");
const CACHE_BYTES: usize = 16 << 20;
const RESTORE_BATCH_PAIRS: u64 = 1000;
const PAGE_BYTES: usize = 64 << 10;
const FILL_WRITERS: usize = 32;
const MOVE_TIMEOUT: Duration = Duration::from_secs(600);

struct Store {
    database: Database,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Put(String, String),
    Delete(String),
}

#[derive(Serialize, Deserialize)]
enum Query {
    Get(String),
    Range { from: String, up_to: String },
    Count,
}

#[derive(Serialize, Deserialize)]
enum Answer {
    Value(Option<String>),
    /// A part of a range. If the range has more pairs, `next` is the key from which to continue.
    Page {
        pairs: Vec<(String, String)>,
        next: Option<String>,
    },
    Count(u64),
}

impl StateMachine for Store {
    const NAME: &'static str = "ordered-store";

    type Command = Command;
    /// Whether the key existed.
    type Reply = bool;
    type Query = Query;
    type Answer = Answer;

    fn apply(&mut self, _entry: EntryInfo, command: Command) -> bool {
        let existed = self.write(|table| match &command {
            Command::Put(key, value) => Ok(table.insert(key.as_str(), value.as_str())?.is_some()),
            Command::Delete(key) => Ok(table.remove(key.as_str())?.is_some()),
        });

        // A disk error must not become a reply, because the other replicas apply the command. The panic stops this one.
        existed.expect("failed to write to the database")
    }

    fn query(&self, query: Query) -> Answer {
        self.read(query).expect("failed to read the database")
    }

    fn snapshot(&self) -> io::Result<Snapshot> {
        // The transaction begins outside the closure, so that it sees no later command.
        let view = self.database.begin_read().map_err(io::Error::other)?;

        Ok(Snapshot::stream(move |writer| {
            export(&view, writer).map_err(io_error)
        }))
    }

    fn restore(&mut self, snapshot: &mut dyn Read) -> io::Result<()> {
        self.import(snapshot).map_err(io_error)
    }
}

impl Store {
    fn create(replica: &ReplicaInfo) -> io::Result<Self> {
        let path = replica.directory()?.join("store.redb");
        let database = Database::builder()
            .set_cache_size(CACHE_BYTES)
            .create(path)
            .map_err(io::Error::other)?;
        let store = Self { database };

        // The first write transaction creates the table.
        store.write(|_| Ok(())).map_err(io_error)?;
        Ok(store)
    }

    /// Commits a change without an fsync: after a restart, the state is rebuilt from the group's log.
    fn write<T>(
        &self,
        change: impl FnOnce(&mut Table<'_, &'static str, &'static str>) -> Result<T>,
    ) -> Result<T> {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(Durability::None)?;

        let outcome = change(&mut transaction.open_table(PAIRS)?)?;
        transaction.commit()?;
        Ok(outcome)
    }

    fn read(&self, query: Query) -> Result<Answer> {
        let view = self.database.begin_read()?;
        let table = view.open_table(PAIRS)?;

        match query {
            Query::Get(key) => {
                let found = table.get(key.as_str())?;
                Ok(Answer::Value(found.map(|value| value.value().to_owned())))
            }
            Query::Range { from, up_to } => first_page(table.range(from.as_str()..up_to.as_str())?),
            Query::Count => Ok(Answer::Count(table.len()?)),
        }
    }

    /// Reads the output of [`export`] one pair at a time. redb writes to its file whenever the cache is full.
    fn import(&self, reader: &mut dyn Read) -> Result<()> {
        let mut remaining = read_number(reader)?;
        let mut bytes = 0;

        while remaining > 0 {
            let batch = remaining.min(RESTORE_BATCH_PAIRS);
            self.write(|table| {
                for _ in 0..batch {
                    let key = read_text(reader)?;
                    let value = read_text(reader)?;
                    table.insert(key.as_str(), value.as_str())?;
                    bytes += key.len() + value.len();
                }
                Ok(())
            })?;
            remaining -= batch;
        }

        eprintln!("Restored {bytes} bytes from a snapshot.");
        Ok(())
    }
}

/// Returns the start of a range, because the size of an answer is limited.
fn first_page(range: redb::Range<'_, &'static str, &'static str>) -> Result<Answer> {
    let mut pairs = Vec::new();
    let mut next = None;
    let mut bytes = 0;

    for pair in range {
        let (key, value) = pair?;
        bytes += key.value().len() + value.value().len();
        if bytes > PAGE_BYTES && !pairs.is_empty() {
            next = Some(key.value().to_owned());
            break;
        }

        pairs.push((key.value().to_owned(), value.value().to_owned()));
    }

    Ok(Answer::Page { pairs, next })
}

/// Writes the number of pairs, and then each key and value after its length.
fn export(view: &ReadTransaction, writer: &mut dyn Write) -> Result<()> {
    let table = view.open_table(PAIRS)?;
    writer.write_all(&table.len()?.to_le_bytes())?;

    for pair in table.iter()? {
        let (key, value) = pair?;
        for text in [key.value(), value.value()] {
            writer.write_all(&(text.len() as u64).to_le_bytes())?;
            writer.write_all(text.as_bytes())?;
        }
    }

    Ok(())
}

fn read_number(reader: &mut dyn Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    reader.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

fn read_text(reader: &mut dyn Read) -> Result<String> {
    let length = usize::try_from(read_number(reader)?)?;
    ensure!(length <= MESSAGE_BYTES_MAX, "the snapshot is corrupt");

    let mut bytes = vec![0; length];
    reader.read_exact(&mut bytes)?;
    Ok(String::from_utf8(bytes)?)
}

/// Returns an I/O error unchanged, and wraps any other error.
fn io_error(error: anyhow::Error) -> io::Error {
    error
        .downcast::<io::Error>()
        .unwrap_or_else(io::Error::other)
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, id, directory, addresses @ ..] = arguments.as_slice() else {
        bail!("usage: ordered_store ID DIRECTORY (ADDRESS... | ADDRESS --join ADDRESS)");
    };

    let builder = Node::builder(id.parse()?, directory).machine_with(Store::create);
    let builder = match addresses {
        [own, flag, other] if flag == "--join" => builder.listen(own).join(other),
        founders => builder.peers((1..).zip(founders)),
    };
    let node = builder.start().await?;
    let store = node.open_or_create::<Store>("store").await?;
    println!("ready");

    for line in io::stdin().lines() {
        match execute(&store, &line?).await {
            Ok(output) => println!("{output}"),
            Err(error) => println!("error: {error}"),
        }
    }

    Ok(node.shutdown().await?)
}

async fn execute(store: &Group<Store>, line: &str) -> Result<String> {
    let words: Vec<&str> = line.split_whitespace().collect();

    match words[..] {
        ["put", key, value] => {
            let existed = store
                .propose(Command::Put(key.into(), value.into()))
                .await?;
            Ok(if existed { "replaced" } else { "created" }.into())
        }
        ["delete", key] => {
            let existed = store.propose(Command::Delete(key.into())).await?;
            Ok(if existed { "deleted" } else { "not found" }.into())
        }
        ["get", key] => ask(store, Query::Get(key.into())).await,
        ["range", from, up_to] => {
            let range = Query::Range {
                from: from.into(),
                up_to: up_to.into(),
            };
            ask(store, range).await
        }
        ["count"] => ask(store, Query::Count).await,
        ["fill", count, bytes] => {
            fill(store, count.parse()?, bytes.parse()?).await?;
            Ok("filled".into())
        }
        ["replicas", ref ids @ ..] => {
            let nodes: Result<Vec<u32>, _> = ids.iter().map(|id| id.parse::<u32>()).collect();
            store
                .with_timeout(MOVE_TIMEOUT)
                .set_replicas(nodes?)
                .await?;
            Ok("moved".into())
        }
        _ => bail!(
            "type put KEY VALUE, get KEY, delete KEY, range FROM UP_TO, count, fill COUNT BYTES or replicas ID..."
        ),
    }
}

async fn ask(store: &Group<Store>, query: Query) -> Result<String> {
    match store.query(query, Consistency::Linearizable).await? {
        Answer::Value(value) => Ok(value.unwrap_or_else(|| "not found".into())),
        Answer::Count(count) => Ok(count.to_string()),
        Answer::Page { pairs, next } => {
            let mut words: Vec<String> = pairs
                .iter()
                .map(|(key, value)| format!("{key}={value}"))
                .collect();
            words.extend(next.map(|key| format!("(continues from {key})")));
            Ok(words.join(" "))
        }
    }
}

/// Writes numbered keys. Each value repeats its key, up to `value_bytes`.
async fn fill(store: &Group<Store>, count: usize, value_bytes: usize) -> Result<()> {
    ensure!(
        value_bytes < MESSAGE_BYTES_MAX,
        "a value must be smaller than {MESSAGE_BYTES_MAX} bytes"
    );

    let writers = (0..FILL_WRITERS).map(|first| async move {
        for number in (first..count).step_by(FILL_WRITERS) {
            let key = format!("{number:010}");
            let value = key.repeat(value_bytes / key.len());
            store.propose(Command::Put(key, value)).await?;
        }
        anyhow::Ok(())
    });

    try_join_all(writers).await?;
    Ok(())
}
