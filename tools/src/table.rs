//! `raftline table`: creates, lists and describes tables. The submodules read and write their keys.

mod reads;
mod selection;
mod writes;

use crate::cluster::ensure_formed;
use crate::global_options::GlobalOptions;
use crate::output;
use crate::partition::destination;
use crate::timeouts::bounded;
use crate::topic::parse_config;
use anyhow::ensure;
use clap::{Args, Subcommand};
use raftline_client::descriptions::TopicInfo;
use raftline_client::{ErrorCode, KeyRange, NewTable, NodeId};
use serde_json::json;

/// The subcommands of `raftline table`.
#[derive(Debug, Subcommand)]
pub enum TableCommand {
    /// Create a table.
    #[command(after_help = "Examples:\n  \
        raftline table create settings\n  \
        raftline table create sessions --quota 4GiB --replication 3")]
    Create(CreateTableArgs),
    /// List tables.
    List,
    /// Show a table's revision, size and replicas.
    Describe {
        /// Table name.
        table: String,
    },
    /// Print a key's value (exit code 1 if the key does not exist).
    #[command(after_help = "Examples:\n  \
        raftline table get settings limits/upload\n  \
        raftline table get settings logo > logo.png")]
    Get(reads::GetArgs),
    /// Create or replace a key.
    #[command(after_help = "Examples:\n  \
        raftline table put settings limits/upload 10MiB\n  \
        raftline table put settings logo < logo.png\n  \
        raftline table put settings owner ann --if-absent")]
    Put(writes::PutArgs),
    /// Delete a key or a range of keys. To delete the table itself, use `raftline topic delete`.
    #[command(after_help = "Examples:\n  \
        raftline table delete settings limits/upload\n  \
        raftline table delete settings --prefix limits/")]
    Delete(writes::DeleteKeysArgs),
    /// Print keys and values in order, as they were at one revision.
    #[command(after_help = "Examples:\n  \
        raftline table scan settings --prefix limits/\n  \
        raftline table scan settings --from a --until n --reverse --limit 10")]
    Scan(reads::ScanArgs),
    /// Print changes as they happen.
    #[command(after_help = "Examples:\n  \
        raftline table watch settings --prefix limits/\n  \
        raftline table watch settings owner --revision 2 --limit 1")]
    Watch(reads::WatchArgs),
}

/// The options of `raftline table create`.
#[derive(Debug, Args)]
pub struct CreateTableArgs {
    /// Letters, digits, `.`, `_` and `-`; at most 249.
    table: String,
    /// Replication factor [default: the cluster's].
    #[arg(long, short, value_name = "R", value_parser = clap::value_parser!(u32).range(1..))]
    replication: Option<u32>,
    /// Largest size of the table, which every replica holds in memory [default: 1GiB].
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    quota: Option<u64>,
    /// Set a config of the table's topic (see `raftline topic configs`). May be repeated.
    #[arg(long = "config", short, value_name = "NAME=VALUE", value_parser = parse_config)]
    configs: Vec<(String, String)>,
    /// Succeed if the table already exists.
    #[arg(long)]
    if_not_exists: bool,
}

/// Runs a table subcommand. `--timeout` limits the whole command, except where its input or output has no bound.
///
/// # Errors
/// A request fails.
pub async fn run(common: &GlobalOptions, command: TableCommand) -> anyhow::Result<()> {
    match command {
        TableCommand::Create(args) => bounded(common, Box::pin(create(common, args))).await,
        TableCommand::List => bounded(common, Box::pin(list(common))).await,
        TableCommand::Describe { table } => bounded(common, Box::pin(describe(common, &table))).await,
        TableCommand::Get(args) => bounded(common, Box::pin(reads::get(common, args))).await,
        // A write ends by its request's timeout, whose error says whether the write may have taken effect.
        TableCommand::Put(args) => Box::pin(writes::put(common, args)).await,
        TableCommand::Delete(args) => Box::pin(writes::delete(common, args)).await,
        TableCommand::Scan(args) => Box::pin(reads::scan(common, args)).await,
        TableCommand::Watch(args) => Box::pin(reads::watch(common, args)).await,
    }
}

async fn create(common: &GlobalOptions, args: CreateTableArgs) -> anyhow::Result<()> {
    let CreateTableArgs { table: name, replication, quota, configs, if_not_exists } = args;
    let table = NewTable::new(&name)
        .replication(replication.unwrap_or(0))
        .quota_bytes(quota)
        .configs(configs.into_iter().collect());
    let client = common.client().await?;
    match client.admin().create_table(&table).await {
        Ok(()) => {
            common.print(&format!("Created table {name}\n"), &json!({ "table": name, "created": true }))
        }
        Err(error) if if_not_exists && error.code() == Some(ErrorCode::TopicExists) => {
            // This fails if the name belongs to an ordinary topic.
            client.table(&name).status().await?;
            common
                .print(&format!("Table {name} already exists\n"), &json!({ "table": name, "created": false }))
        }
        Err(error) => Err(error.into()),
    }
}

async fn list(common: &GlobalOptions) -> anyhow::Result<()> {
    let admin = common.client().await?.admin();
    let tables = admin.list_tables().await?;
    if tables.is_empty() {
        ensure_formed(&admin.cluster(Vec::new()).await?)?;
    }
    let described = tables.iter().map(|topic| {
        let leader = topic.partitions.first().and_then(|partition| partition.leader_node);
        let (replicas, in_sync) = replicas(topic);
        let row =
            vec![topic.name.clone(), output::node(leader), output::nodes(&replicas), output::nodes(&in_sync)];
        (row, json!({ "table": topic.name, "leader": leader, "replicas": replicas, "in_sync": in_sync }))
    });
    let (rows, documents): (Vec<_>, Vec<_>) = described.unzip();
    common.print(&output::table(&["TABLE", ">LEADER", "REPLICAS", "IN SYNC"], &rows), &documents.into())
}

async fn describe(common: &GlobalOptions, name: &str) -> anyhow::Result<()> {
    let client = common.client().await?;
    let table = client.table(name);
    let (status, keys) = (table.status().await?, table.count(KeyRange::all()).await?);
    let topics = client.admin().overview(vec![name.to_owned()]).await?.topics;
    let (replicas, in_sync) = topics.first().map(replicas).unwrap_or_default();
    let leader = status.leader.map(NodeId::get);
    let lines = [
        ("table", name.to_owned()),
        ("revision", status.revision.to_string()),
        ("keys", output::count(keys)),
        ("size", format!("{} of {}", output::bytes(status.size_bytes), output::bytes(status.quota_bytes))),
        ("leader", output::node(leader)),
        ("replicas", output::nodes(&replicas)),
        ("in sync", output::nodes(&in_sync)),
    ];
    let document = json!({
        "table": name,
        "revision": status.revision.0,
        "keys": keys,
        "size_bytes": status.size_bytes,
        "quota_bytes": status.quota_bytes,
        "leader": leader,
        "term": status.term.0,
        "replicas": replicas,
        "in_sync": in_sync,
    });
    common.print(&lines.map(|(label, value)| format!("{label:10}{value}\n")).concat(), &document)
}

/// Returns the brokers that hold a table, and those of them that are in sync.
fn replicas(topic: &TopicInfo) -> (Vec<u32>, Vec<u32>) {
    let partition = topic.partitions.first();
    partition.map(|partition| (destination(partition), partition.in_sync.clone())).unwrap_or_default()
}

fn parse_size(text: &str) -> anyhow::Result<u64> {
    let bytes = text.parse::<bytesize::ByteSize>().map_or(0, |size| size.as_u64());
    ensure!(bytes > 0, "expected a size such as 512MiB or 4GiB");
    Ok(bytes)
}
