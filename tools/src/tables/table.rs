//! `raftline table`: creates, lists and describes tables. The submodules read and write their keys.

mod bindings;
pub(crate) mod loss;
mod reads;
mod redis_keys;
mod redis_watch;
mod regions;
mod selection;
mod transfer;
mod writes;

use crate::support::configs::parse_config;
use crate::support::failure::{Code, fail, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output;
use crate::support::partitions::destination;
use crate::support::snapshot::ensure_formed;
use crate::support::timeouts::bounded;
use anyhow::ensure;
use clap::{Args, Subcommand};
use raftline_client::descriptions::TopicInfo;
use raftline_client::{ErrorCode, KeyRange, NewTable, NodeId, TableError, TableKind};
use raftline_collections::CollectOrdered;
use serde_json::json;
use std::collections::BTreeSet;

/// The subcommands of `raftline table`.
#[derive(Debug, Subcommand)]
pub enum TableCommand {
    /// Create a table.
    #[command(after_help = "Examples:\n  \
        raftline table create settings\n  \
        raftline table create sessions --quota 4GiB --replication 3\n  \
        raftline table create redis --sharded --regions 3")]
    Create(CreateTableArgs),
    /// List tables.
    #[command(visible_alias = "ls")]
    List,
    /// Show a table's size and replicas. For a Redis table, also show its regions (ranges of hash slots).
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
    /// Delete a key or a range of keys. A table is stored as a topic, so `raftline topic delete` deletes a whole table.
    #[command(after_help = "Examples:\n  \
        raftline table delete settings limits/upload\n  \
        raftline table delete settings --prefix limits/")]
    Delete(writes::DeleteKeysArgs),
    /// Print keys and values, sorted by key. For an etcd table, the output is a consistent snapshot.
    #[command(after_help = "Examples:\n  \
        raftline table scan settings --prefix limits/\n  \
        raftline table scan settings --from a --until n --reverse --limit 10")]
    Scan(reads::ScanArgs),
    /// Print changes as they happen.
    #[command(after_help = "Examples:\n  \
        raftline table watch settings --prefix limits/\n  \
        raftline table watch settings owner --revision 2 --limit 1")]
    Watch(reads::WatchArgs),
    /// Split a region (a range of hash slots) of a sharded Redis table in two, without downtime.
    #[command(after_help = "Examples:\n  \
        raftline table split redis                      # halve the largest region\n  \
        raftline table split redis --region 2           # halve region 2\n  \
        raftline table split redis --at 4096 --no-wait  # start a new region at hash slot 4096")]
    Split(regions::SplitArgs),
    /// Write a table to a file, while it stays in use.
    #[command(after_help = "Examples:\n  \
        raftline table export settings settings.table")]
    Export(transfer::ExportArgs),
    /// Fill a table from an exported file, or from a running Redis or etcd.
    #[command(after_help = "Examples:\n  \
        raftline table import settings settings.table\n  \
        raftline table import redis --from-redis localhost:6379\n  \
        raftline table import etcd --from-etcd localhost:2379 --source-ca-cert ca.pem")]
    Import(Box<transfer::ImportArgs>),
    /// Give a user its own table on the etcd or Redis listener. This grants no permission.
    #[command(after_help = "Examples:\n  \
        raftline table bind postgres patroni")]
    Bind(bindings::BindArgs),
    /// Remove a user's binding, so that the user gets the listener's shared table again.
    Unbind(bindings::BindArgs),
    /// List the users that have their own tables.
    Bindings,
}

/// The options of `raftline table create`.
#[derive(Debug, Args)]
pub struct CreateTableArgs {
    /// Table name: up to 249 letters, digits, `.`, `_` and `-`.
    table: String,
    /// Create a table for Redis' protocol instead of etcd's API.
    #[arg(long)]
    redis: bool,
    /// Create a Redis table that is divided into regions (ranges of hash slots). Clients see it as a Redis Cluster.
    #[arg(long)]
    sharded: bool,
    /// Initial number of regions (ranges of hash slots) of a sharded table.
    #[arg(long, value_name = "N", default_value_t = 1, requires = "sharded", value_parser = clap::value_parser!(u32).range(1..=128))]
    regions: u32,
    /// Size above which a region (a range of hash slots) automatically splits in two [default: 256MiB].
    #[arg(long, value_name = "SIZE", requires = "sharded", value_parser = parse_size)]
    region_size: Option<u64>,
    /// Replication factor [default: the cluster's].
    #[arg(long, short, value_name = "R", value_parser = clap::value_parser!(u32).range(1..))]
    replication: Option<u32>,
    /// Maximum size of the table, or of each region with --sharded. Every replica holds its data in memory [default:
    /// 1GiB].
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    quota: Option<u64>,
    /// Set a config of the topic that stores the table (see `raftline topic configs`). May be repeated.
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
        TableCommand::Describe { table } => {
            bounded(
                common,
                either(describe(common, &table), regions::describe(common, &table)),
            )
            .await
        }
        TableCommand::Get(args) if args.database.number.is_some() => {
            bounded(common, Box::pin(redis_keys::get(common, args))).await
        }
        TableCommand::Get(args) => {
            bounded(
                common,
                either(
                    reads::get(common, args.clone()),
                    redis_keys::get(common, args),
                ),
            )
            .await
        }
        // A write ends by its request's timeout, whose error says whether the write may have taken effect.
        TableCommand::Put(mut args) => {
            let value = args.take_value().await?;
            let is_large = args.may_need_redis(&value);
            let etcd = writes::put(common, &args, value.clone());
            let redis = redis_keys::put(common, &args, value);
            if args.database.number.is_some() {
                Box::pin(redis).await
            } else if is_large {
                either(redis, etcd).await
            } else {
                either(etcd, redis).await
            }
        }
        TableCommand::Delete(args) if args.database.number.is_some() => {
            Box::pin(redis_keys::delete(common, args)).await
        }
        TableCommand::Delete(args) => {
            either(
                writes::delete(common, args.clone()),
                redis_keys::delete(common, args),
            )
            .await
        }
        TableCommand::Scan(args) if args.database.number.is_some() => {
            Box::pin(redis_keys::scan(common, args)).await
        }
        TableCommand::Scan(args) => {
            either(
                reads::scan(common, args.clone()),
                redis_keys::scan(common, args),
            )
            .await
        }
        TableCommand::Watch(args) if args.database.number.is_some() => {
            Box::pin(redis_watch::watch(common, args)).await
        }
        TableCommand::Watch(args) => {
            either(
                reads::watch(common, args.clone()),
                redis_watch::watch(common, args),
            )
            .await
        }
        TableCommand::Export(args) => Box::pin(transfer::export(common, &args)).await,
        TableCommand::Import(args) => Box::pin(transfer::import(common, &args)).await,
        TableCommand::Bind(args) => bounded(common, Box::pin(bindings::bind(common, args))).await,
        TableCommand::Unbind(args) => {
            bounded(common, Box::pin(bindings::unbind(common, args))).await
        }
        TableCommand::Bindings => bounded(common, Box::pin(bindings::list(common))).await,
        TableCommand::Split(args) => Box::pin(regions::split(common, args)).await,
    }
}

/// Runs the form of a command for one kind of table (etcd or Redis), and then the other form if the kind was wrong.
fn either(
    first: impl Future<Output = anyhow::Result<()>>,
    second: impl Future<Output = anyhow::Result<()>>,
) -> impl Future<Output = anyhow::Result<()>> {
    let first = Box::pin(first);
    let second = Box::pin(second);
    async move {
        match first.await {
            Err(error) if matches!(error.downcast_ref(), Some(TableError::NotATable { .. })) => {
                second.await.map_err(|error| match error.downcast_ref() {
                    Some(TableError::NotATable { table }) => failure!(
                        Code::WrongType,
                        "`{table}` is an ordinary topic, not a table: see `raftline table list`"
                    ),
                    _ => error,
                })
            }
            result => result,
        }
    }
}

async fn create(common: &GlobalOptions, args: CreateTableArgs) -> anyhow::Result<()> {
    let CreateTableArgs {
        table: name,
        regions,
        region_size,
        replication,
        quota,
        configs,
        if_not_exists,
        ..
    } = args;

    let kind = match (args.sharded, args.redis) {
        (true, _) => TableKind::ShardedRedis { regions },
        (false, true) => TableKind::Redis,
        (false, false) => TableKind::Etcd,
    };
    let region_size =
        region_size.map(|bytes| ("raftline.table.region.bytes".to_owned(), bytes.to_string()));
    let table = NewTable::new(&name)
        .kind(kind)
        .replication(replication.unwrap_or(0))
        .quota_bytes(quota)
        .configs(
            crate::support::units::topic_configs(configs)?
                .into_iter()
                .chain(region_size)
                .collect(),
        );

    let client = common.client().await?;
    match client.admin().create_table(&table).await {
        Ok(()) => common.print(
            &format!("Created table {name}\n"),
            &json!({ "table": name, "created": true }),
        ),
        Err(error) if if_not_exists && error.code() == Some(ErrorCode::TopicExists) => {
            let topics = client.admin().overview(vec![name.clone()]).await?.topics;
            let Some(found) = topics.first().and_then(TableKind::of) else {
                fail!(
                    Code::AlreadyExists,
                    "cannot create table `{name}`: an ordinary topic has that name. Choose another name"
                );
            };

            let found = found.name();
            let wanted = kind.name();
            require!(
                found == wanted,
                Code::AlreadyExists,
                "table `{name}` already exists, but its kind is {found}, not {wanted}: choose another name"
            );

            common.print(
                &format!("Table {name} already exists\n"),
                &json!({ "table": name, "created": false }),
            )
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
        let kind = TableKind::of(topic).unwrap_or_default().name();
        let regions = topic.partitions.len();
        let leader = topic
            .partitions
            .first()
            .filter(|_| regions == 1)
            .and_then(|partition| partition.leader_node);

        let (replicas, in_sync) = replicas(topic);
        let row = vec![
            topic.name.clone(),
            if regions == 1 {
                output::node(leader)
            } else {
                format!("{regions} regions")
            },
            output::nodes(&replicas),
            output::nodes(&in_sync),
            kind.to_owned(),
        ];

        let document = json!({
            "table": topic.name,
            "kind": kind,
            "regions": regions,
            "leader": leader,
            "replicas": replicas,
            "in_sync": in_sync,
        });
        (row, document)
    });
    let (rows, documents): (Vec<_>, Vec<_>) = described.unzip();

    common.print(
        &output::table(&["TABLE", ">LEADER", "REPLICAS", "IN SYNC", "KIND"], &rows),
        &documents.into(),
    )
}

async fn describe(common: &GlobalOptions, name: &str) -> anyhow::Result<()> {
    let client = common.client().await?;
    let table = client.table(name);
    let status = table.status().await?;
    let keys = table.count(KeyRange::all()).await?;
    let topics = client.admin().overview(vec![name.to_owned()]).await?.topics;
    let (replicas, in_sync) = topics.first().map(replicas).unwrap_or_default();
    let leader = status.leader.map(NodeId::get);
    let lines = [
        ("table", name.to_owned()),
        ("revision", status.revision.to_string()),
        ("keys", output::count(keys)),
        (
            "size",
            format!(
                "{} of {}",
                output::bytes(status.size_bytes),
                output::bytes(status.quota_bytes)
            ),
        ),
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

    common.print(
        &lines
            .map(|(label, value)| format!("{label:10}{value}\n"))
            .concat(),
        &document,
    )
}

/// Returns the brokers that hold a part of a table, and those of them whose replicas are all in sync.
fn replicas(topic: &TopicInfo) -> (Vec<u32>, Vec<u32>) {
    if let [partition] = &topic.partitions[..] {
        return (destination(partition), partition.in_sync.clone());
    }

    let all: BTreeSet<u32> = topic.partitions.iter().flat_map(destination).collect_set();
    let is_in_sync = |node: &u32| {
        topic
            .partitions
            .iter()
            .all(|it| it.in_sync.contains(node) || !destination(it).contains(node))
    };

    (
        all.iter().copied().collect(),
        all.into_iter().filter(is_in_sync).collect(),
    )
}

fn parse_size(text: &str) -> anyhow::Result<u64> {
    let bytes = crate::support::units::bytes::<u64>(text).unwrap_or(0);
    ensure!(bytes > 0, "expected a size such as 512MiB or 4GiB");
    Ok(bytes)
}
