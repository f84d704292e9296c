//! `raftline table split`, and `raftline table describe` for Redis tables.

use crate::support::failure::{Code, OrCode as _, fail, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output;
use crate::support::partitions::destination;
use crate::support::timeouts::bounded;
use anyhow::Context as _;
use clap::Args;
use raftline_client::{NodeId, RedisTable, RegionStatus, TableError};
use serde_json::json;
use std::time::Duration;

/// The options of `raftline table split`.
#[derive(Debug, Args)]
pub struct SplitArgs {
    /// Table name.
    table: String,
    /// Number of the region (a range of hash slots) to split into two halves of about equal size. `raftline table
    /// describe` lists the regions [default: the largest region].
    #[arg(long, value_name = "N", conflicts_with = "at")]
    region: Option<u32>,
    /// Split at this hash slot, which becomes the first slot of the new region.
    #[arg(long, value_name = "SLOT", value_parser = clap::value_parser!(u32).range(1..16_384))]
    at: Option<u32>,
    /// Return once the split has begun.
    #[arg(long)]
    no_wait: bool,
}

pub(super) async fn split(common: &GlobalOptions, args: SplitArgs) -> anyhow::Result<()> {
    let table = common.client().await?.redis_table(&args.table);
    let slot = bounded(common, Box::pin(begin(&table, &args))).await?;
    let name = &args.table;
    if args.no_wait {
        let text = format!(
            "Started splitting table {name} at hash slot {slot}. Follow the progress with `raftline table \
             describe {name}`\n"
        );
        return common.print(
            &text,
            &json!({ "table": name, "slot": slot, "done": false }),
        );
    }

    // The copy takes time in proportion to the region's size, so --timeout limits only each check.
    loop {
        let regions = match table.status().await {
            Err(TableError::NotFound { .. }) => {
                fail!(
                    Code::UnknownTopic,
                    "table `{name}` was deleted during the split"
                )
            }
            Err(error) => fail!(
                Code::of(&error),
                "the split continues, but its progress cannot be read. Follow it with `raftline table \
                 describe {name}`. Do not repeat this command, which could start another split.\nCause: \
                 {error}"
            ),
            Ok(status) => status.regions,
        };

        if let Some(RegionStatus {
            partition, slots, ..
        }) = regions.iter().find(|it| it.slots.start == slot)
        {
            let text = format!(
                "Split table {name}: the new region {partition} (a partition) has hash slots {slot}-{}\n",
                slots.end - 1
            );
            return common.print(
                &text,
                &json!({ "table": name, "slot": slot, "done": true, "region": partition.0 }),
            );
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Chooses the slot, and starts the split there.
async fn begin(table: &RedisTable, args: &SplitArgs) -> anyhow::Result<u32> {
    let slot = match args.at {
        Some(slot) => slot,
        None => {
            let regions = table.status().await?.regions;
            let chosen = regions
                .iter()
                .filter(|region| args.region.is_none_or(|index| index == region.partition.0));
            let RegionStatus { partition, slots, size, splitting_at, .. } = chosen
                .max_by_key(|region| (region.size.map(|size| size.bytes), region.slots.len()))
                .with_context(|| {
                    format!(
                        "the table has no region with that number. To list its regions (ranges of hash slots), \
                         run `raftline table describe {}`",
                        args.table
                    )
                }).or_code(Code::UnknownPartition)?;

            require!(
                slots.len() > 1,
                Code::InvalidState,
                "region {partition} has only one hash slot, so it cannot be split"
            );

            splitting_at
                .or(size.and_then(|size| size.middle_slot))
                .unwrap_or(slots.start.midpoint(slots.end))
        }
    };

    table.begin_split(slot).await?;
    Ok(slot)
}

pub(super) async fn describe(common: &GlobalOptions, name: &str) -> anyhow::Result<()> {
    let client = common.client().await?;
    let status = client.redis_table(name).status().await?;
    let topics = client.admin().overview(vec![name.to_owned()]).await?.topics;
    let described = status.regions.iter().map(
        |RegionStatus {
             partition,
             slots,
             leader,
             splitting_at,
             size,
             ..
         }| {
            let found = topics
                .first()
                .and_then(|topic| topic.partitions.get(partition.0 as usize));
            let (replicas, in_sync) = found
                .map(|it| (destination(it), it.in_sync.clone()))
                .unwrap_or_default();
            let leader = leader.map(NodeId::get);
            let unknown = || "unknown".to_owned();
            let splitting = splitting_at
                .map(|slot| format!(" (splitting at {slot})"))
                .unwrap_or_default();

            let row = vec![
                partition.to_string(),
                format!("{}-{}{splitting}", slots.start, slots.end - 1),
                size.map_or_else(unknown, |size| output::count(size.keys)),
                size.map_or_else(unknown, |it| {
                    format!(
                        "{} of {} quota",
                        output::bytes(it.bytes),
                        output::bytes(it.quota_bytes)
                    )
                }),
                output::node(leader),
                output::nodes(&replicas),
                output::nodes(&in_sync),
            ];

            let document = json!({
                "region": partition.0,
                "first_slot": slots.start,
                "last_slot": slots.end - 1,
                "splitting_at": splitting_at,
                "keys": size.map(|size| size.keys),
                "size_bytes": size.map(|size| size.bytes),
                "quota_bytes": size.map(|size| size.quota_bytes),
                "leader": leader,
                "replicas": replicas,
                "in_sync": in_sync,
            });

            (row, document)
        },
    );
    let (rows, regions): (Vec<_>, Vec<_>) = described.unzip();
    let keys: Option<u64> = status
        .regions
        .iter()
        .map(|region| region.size.map(|size| size.keys))
        .sum();

    let kind = if status.is_sharded {
        "redis-sharded"
    } else {
        "redis"
    };
    let text = format!(
        "table     {name}\nkind      {kind}\nkeys      {}\n\n{}",
        keys.map_or_else(|| "unknown".to_owned(), output::count),
        output::table(
            &[
                ">REGION",
                "HASH SLOTS",
                ">KEYS",
                "SIZE",
                ">LEADER",
                "REPLICAS",
                "IN SYNC"
            ],
            &rows
        )
    );

    common.print(
        &text,
        &json!({ "table": name, "kind": kind, "keys": keys, "regions": regions }),
    )
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
