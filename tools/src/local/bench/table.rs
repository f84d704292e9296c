//! `raftline bench table`: clients that each send a pipeline of reads and writes, wait for the replies, and repeat.

use super::load::Schedule;
use super::report::{BenchResult, Latencies, print_result};
use super::{costs, parse_seconds, parse_size};
use crate::support::clock;
use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use anyhow::{Context as _, bail};
use bytes::Bytes;
use clap::Args;
use futures_util::future::try_join_all;
use raftline_client::{
    Client, ErrorCode, NewTable, RedisReply, RedisTable, Table, TableError, TableKind,
};
use serde_json::json;
use std::time::Duration;
use tokio::task::JoinSet;

/// The options of `raftline bench table`.
#[derive(Clone, Debug, Args)]
pub struct TableBenchArgs {
    /// The etcd or Redis table to use, which is created if missing and kept afterwards. Keys that start with `bench:`
    /// are overwritten.
    #[arg(long, default_value = "bench-table")]
    table: String,
    /// Create the table for Redis' protocol instead of etcd's API.
    #[arg(long)]
    redis: bool,
    /// Number of keys. They are written before the measurement.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// Size of each value in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 100, value_parser = parse_size)]
    size: usize,
    /// Percentage of the operations that are reads.
    #[arg(long, value_name = "PERCENT", default_value_t = 90, value_parser = clap::value_parser!(u32).range(..=100))]
    reads: u32,
    /// Number of concurrent clients.
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u32).range(1..=1024))]
    clients: u32,
    /// Operations that each client sends at once.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pipeline: u32,
    /// Length of the measurement in seconds.
    #[arg(long, value_name = "S", default_value_t = 10.0, value_parser = parse_seconds)]
    duration: f64,
}

#[derive(Clone)]
enum AnyTable {
    Etcd(Table),
    Redis(RedisTable),
}

/// A key, with the value to write, or `None` for a read.
type KeyOperation<'a> = (String, Option<&'a Bytes>);

pub(super) async fn run(common: &GlobalOptions, args: TableBenchArgs) -> anyhow::Result<()> {
    let client = common.client().await?;
    let table = open(&client, &args).await?;
    let value = Bytes::from(vec![b'v'; args.size]);
    let at_once = (FILL_BYTES / args.size).clamp(1, 500);

    for first in (0..args.keys).step_by(at_once) {
        let writes: Vec<_> = (first..args.keys)
            .take(at_once)
            .map(|number| (key(number), Some(&value)))
            .collect();
        table
            .send(&writes)
            .await
            .context("cannot write the benchmark's initial keys")?;
    }

    let start = clock::monotonic();
    let schedule = Schedule {
        start,
        measure_from: start,
        end: start + Duration::from_secs_f64(args.duration),
        rate: None,
    };
    let costs = tokio::spawn(costs::measure(client, schedule));

    let mut clients = JoinSet::new();
    for _ in 0..args.clients {
        let table = table.clone();
        let value = value.clone();
        let args = args.clone();
        clients.spawn(async move {
            let mut latencies = Latencies::default();
            while let Some(sent) = Some(clock::monotonic()).filter(|now| *now < schedule.end) {
                let operation = |_| {
                    (
                        key(rand::random_range(0..args.keys)),
                        (!rand::random_ratio(args.reads, 100)).then_some(&value),
                    )
                };
                table
                    .send(&(0..args.pipeline).map(operation).collect::<Vec<_>>())
                    .await?;
                latencies.note_many(clock::monotonic() - sent, args.pipeline.into());
            }

            anyhow::Ok(latencies)
        });
    }

    let mut latencies = Latencies::default();
    while let Some(done) = clients.join_next().await {
        latencies.add(&done??);
    }

    let records = latencies.count();
    let time = clock::monotonic() - start;
    let bytes = records * args.size as u64;
    let latencies = Some(latencies);
    let costs = Some(costs.await?);

    let TableBenchArgs {
        table,
        keys,
        size,
        reads,
        clients,
        pipeline,
        ..
    } = args;
    let settings = json!({ "table": table, "keys": keys, "size": size, "reads": reads, "clients": clients, "pipeline": pipeline });

    print_result(
        common,
        "table",
        settings,
        &BenchResult {
            records,
            bytes,
            time,
            latencies,
            costs,
            ..BenchResult::default()
        },
    )
}

async fn open(client: &Client, args: &TableBenchArgs) -> anyhow::Result<AnyTable> {
    let kind = if args.redis {
        TableKind::Redis
    } else {
        TableKind::Etcd
    };

    match client
        .admin()
        .create_table(&NewTable::new(&args.table).kind(kind))
        .await
    {
        Err(error)
            if !matches!(
                error.code(),
                Some(ErrorCode::TopicExists | ErrorCode::NotAuthorized)
            ) =>
        {
            return Err(super::creation_error("table", error));
        }
        _ => {}
    }

    let etcd = client.table(&args.table);
    let redis = client.redis_table(&args.table);
    match etcd.status().await {
        Err(TableError::NotATable { .. }) => {
            Ok(redis.status().await.map(|_| AnyTable::Redis(redis))?)
        }
        status => Ok(status.map(|_| AnyTable::Etcd(etcd))?),
    }
}

impl AnyTable {
    async fn send(&self, operations: &[KeyOperation<'_>]) -> anyhow::Result<()> {
        match self {
            Self::Etcd(table) => {
                let sent = operations.iter().map(|(key, value)| async move {
                    match value {
                        Some(value) => table.put(key, Bytes::clone(value)).await.map(drop),
                        None => table.get(key).await.map(drop),
                    }
                });
                try_join_all(sent).await?;
            }
            Self::Redis(table) => {
                let commands = operations.iter().map(|(key, value)| match value {
                    Some(value) => vec![b"SET", key.as_bytes(), value],
                    None => vec![b"GET", key.as_bytes()],
                });

                for reply in table
                    .execute(&commands.collect::<Vec<Vec<&[u8]>>>())
                    .await?
                {
                    if let RedisReply::Error(text) = reply {
                        require!(
                            !text.starts_with("WRONGTYPE"),
                            Code::WrongType,
                            "the benchmark needs string keys, but a `bench:*` key in table `{}` has \
                             another Redis type (WRONGTYPE). Use an empty table",
                            table.name()
                        );
                        bail!("a Redis command on table `{}` failed: {text}", table.name());
                    }
                }
            }
        }

        Ok(())
    }
}

fn key(number: u64) -> String {
    format!("bench:{number:010}")
}

/// The size of the values that are written at once before the measurement.
const FILL_BYTES: usize = 1 << 20;
