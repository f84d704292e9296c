//! `raftline topic delete-records`: deletes the oldest records of partitions.

use crate::support::failure::{Code, OrCode as _, fail, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, table};
use crate::support::plans::{self, Request};
use crate::support::{input, time, timeouts};
use anyhow::Context as _;
use clap::Args;
use raftline_client::TopicPartition;
use raftline_proto::ids::PartitionIndex;
use raftline_proto::management::change::Kind;
use raftline_proto::management::selection::Position;
use raftline_proto::management::{DeleteRecords, OffsetChange, Outcome, Plan, Selection};
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use tokio::time::Instant;

/// The options of `raftline topic delete-records`.
#[derive(Debug, Args)]
pub struct DeleteRecordsArgs {
    /// Topic name.
    #[arg(required_unless_present = "offset_json_file", requires = "before")]
    topic: Option<String>,
    /// Delete the records before this position: an offset, a time (such as @2026-11-22T08:30 or '7 days ago'), or `end`
    /// or -1 to delete all records.
    #[arg(long, visible_alias = "offset", value_name = "WHERE", value_parser = parse_position, allow_hyphen_values = true)]
    before: Option<Position>,
    /// Only these partitions. May be repeated [default: all].
    #[arg(
        long,
        short,
        alias = "partitions",
        value_name = "P",
        value_delimiter = ','
    )]
    partition: Vec<u32>,
    /// Read the partitions and offsets from a file in the format of kafka-delete-records, or from stdin (`-`).
    #[arg(long, value_name = "FILE", conflicts_with_all = ["topic", "before", "partition"])]
    offset_json_file: Option<PathBuf>,
    /// Show the new start offsets without deleting anything.
    #[arg(long)]
    dry_run: bool,
}

/// The input file of Kafka's tool.
#[derive(Deserialize)]
struct OffsetJsonFile {
    version: Option<u32>,
    partitions: Vec<OffsetJsonEntry>,
}

#[derive(Deserialize)]
struct OffsetJsonEntry {
    topic: String,
    partition: u32,
    /// -1 stands for the end of the partition.
    offset: i64,
}

/// Has the broker check every partition before it deletes anything. `--timeout` applies to that plan, and again to the
/// deletion.
pub(super) async fn run(common: &GlobalOptions, args: DeleteRecordsArgs) -> anyhow::Result<()> {
    let selections = match &args.offset_json_file {
        Some(file) => read_file(file)?,
        None => vec![Selection {
            topics: Vec::from_iter(args.topic),
            partitions: args.partition,
            position: args.before,
        }],
    };

    // The time spent waiting for stdin does not count.
    let common = &GlobalOptions {
        began: Instant::now(),
        ..common.clone()
    };

    let admin = timeouts::bounded(common, common.client()).await?.admin();
    let mut request = Request::new(
        "delete the records",
        [Kind::DeleteRecords(DeleteRecords { selections })],
    );
    let plans = timeouts::bounded(common, request.plan(&admin)).await?;
    let plan = plans.first().context("the broker sent no plan")?;

    if args.dry_run {
        return report(common, plan, true);
    }

    if !common.yes && !plan.losses.is_empty() {
        let losses = plans::losses(common, &admin, &plans).await;
        input::confirm_deletion(&format!("{}\n{losses}", plan_table(&plan.offsets))).await?;
    }

    request.confirm(&plans);
    let mut results = request.send(&admin).await?;

    for result in &mut results {
        result
            .offsets
            .retain(|change| matches!(change.outcome(), Outcome::Done | Outcome::NothingToDo));
        report(common, result, false)?;
    }

    plans::check(&results)
}

fn read_file(file: &Path) -> anyhow::Result<Vec<Selection>> {
    let name = input::name(file);
    let parsed: OffsetJsonFile = serde_json::from_str(&input::read_text(file)?).with_context(|| {
        format!(r#"{name} is not of the form {{"partitions": [{{"topic": "orders", "partition": 0, "offset": 10}}]}}"#)
    }).or_code(Code::InvalidInput)?;
    require!(
        parsed.version.is_none_or(|version| version == 1),
        Code::InvalidInput,
        "the `version` field in {name} must be 1"
    );
    require!(
        !parsed.partitions.is_empty(),
        Code::InvalidInput,
        "{name} lists no partitions"
    );

    let mut wanted = BTreeMap::new();
    for OffsetJsonEntry {
        topic,
        partition,
        offset,
    } in parsed.partitions
    {
        let partition = TopicPartition::new(topic, PartitionIndex(partition));
        let before = match u64::try_from(offset) {
            Ok(offset) => Position::Offset(offset),
            Err(_) if offset == -1 => Position::End(true),
            Err(_) => {
                fail!(
                    Code::InvalidInput,
                    "{name} has offset {offset} for {partition}: expected 0 or more, or -1 for the end"
                )
            }
        };
        require!(
            wanted.insert(partition.clone(), before).is_none(),
            Code::InvalidInput,
            "{name} lists {partition} twice: keep one entry"
        );
    }

    Ok(wanted
        .iter()
        .map(|(partition, position)| plans::selection(partition, *position))
        .collect())
}

fn report(common: &GlobalOptions, plan: &Plan, dry_run: bool) -> anyhow::Result<()> {
    let partitions = plan.offsets.iter().map(|change| {
        json!({
            "topic": change.topic,
            "partition": change.partition,
            "previous_start_offset": change.from,
            "start_offset": change.to,
            "records": records(change),
        })
    });

    let verb = if dry_run { "Would delete" } else { "Deleted" };
    let total: u64 = plan.offsets.iter().map(records).sum();

    let mut document = json!({ "dry_run": dry_run, "records": total, "partitions": partitions.collect::<Vec<_>>() });
    if dry_run {
        document["plan"] = plans::document(plan);
    }

    let amount = output::counted(total, "record");
    common.print(
        &format!("{verb} {amount}:\n\n{}", plan_table(&plan.offsets)),
        &document,
    )
}

fn plan_table(offsets: &[OffsetChange]) -> String {
    let row = |change: &OffsetChange| {
        vec![
            change.topic.clone(),
            change.partition.to_string(),
            change.from().to_string(),
            change.to.to_string(),
            output::count(records(change)),
        ]
    };

    table(
        &[
            "TOPIC",
            ">PARTITION",
            ">OLD START",
            ">NEW START",
            ">RECORDS",
        ],
        &offsets.iter().map(row).collect::<Vec<_>>(),
    )
}

fn records(change: &OffsetChange) -> u64 {
    change.to.saturating_sub(change.from())
}

fn parse_position(text: &str) -> Result<Position, String> {
    match (text, text.parse()) {
        ("end" | "-1", _) => Ok(Position::End(true)),
        (_, Ok(offset)) => Ok(Position::Offset(offset)),
        _ => time::parse_flag(text)
            .map(Position::TimeMs)
            .map_err(|why| format!("expected an offset, `end` or a time. {why}")),
    }
}
