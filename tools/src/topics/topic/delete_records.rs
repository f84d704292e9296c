//! `raftline topic delete-records`: deletes the oldest records of partitions.

use crate::support::failure::{Code, OrCode as _, fail, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, table};
use crate::support::partitions::offset_ranges;
use crate::support::requests::{change_all, read_all};
use crate::support::{input, last_backup, time, timeouts};
use anyhow::Context as _;
use clap::Args;
use raftline_client::{Admin, StartAt, TopicPartition};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::time::Timestamp;
use raftline_shard::controller::internal_topics::is_internal;
use raftline_shard::topic_configs::machines::machine_of;
use raftline_shard::topic_configs::tables::is_table;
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
    /// to delete all records.
    #[arg(long, visible_alias = "offset", value_name = "WHERE", value_parser = parse_position, allow_hyphen_values = true)]
    before: Option<StartAt>,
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

/// The change of one partition's log start offset.
struct Truncation {
    partition: TopicPartition,
    from: Offset,
    up_to: Offset,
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

/// Checks every partition before it deletes anything. `--timeout` applies to that check, and then to each partition.
pub(super) async fn run(common: &GlobalOptions, args: DeleteRecordsArgs) -> anyhow::Result<()> {
    let from_file = args
        .offset_json_file
        .as_deref()
        .map(read_file)
        .transpose()?;

    // The time spent waiting for stdin does not count.
    let common = &GlobalOptions {
        began: Instant::now(),
        ..common.clone()
    };
    let planned = async {
        let admin = common.client().await?.admin();
        let wanted = match from_file {
            Some(wanted) => wanted,
            None => from_flags(&admin, &args).await?,
        };
        Ok((plan(&admin, wanted).await?, admin))
    };
    let (plan, admin) = timeouts::bounded(common, planned).await?;

    if args.dry_run {
        return report(common, &plan, &args);
    }

    if !common.yes && total(&plan) > 0 {
        let mut summary = format!("These records will be deleted:\n\n{}", plan_table(&plan));
        if input::has_terminal()
            && let Some(topic) = &args.topic
        {
            summary += &last_backup::remark_on(common, &admin, topic).await;
        }

        input::confirm_deletion(&summary).await?;
    }

    let deletions = plan.iter().map(async |step| {
        if step.up_to == step.from {
            return Ok(step.from);
        }
        admin.delete_records(&step.partition, step.up_to).await
    });
    let results = change_all(deletions, Result::is_err).await;

    let mut done = Vec::new();
    let mut failure = None;
    for (step, result) in plan.into_iter().zip(results) {
        match result {
            Ok(up_to) => done.push(Truncation { up_to, ..step }),
            Err(error) => failure = failure.or(Some((step.partition, error))),
        }
    }

    match failure {
        None => report(common, &done, &args),
        Some((_, error)) if total(&done) == 0 => Err(error.into()),
        Some((partition, error)) => {
            report(common, &done, &args)?;
            fail!(
                Code::of(&error),
                "records were deleted from the partitions listed above, but the command stopped at {partition}. \
                 Run it again to continue.\nCause: {error}"
            );
        }
    }
}

async fn from_flags(
    admin: &Admin,
    args: &DeleteRecordsArgs,
) -> anyhow::Result<BTreeMap<TopicPartition, StartAt>> {
    let (topic, before) = args
        .topic
        .as_deref()
        .zip(args.before)
        .context("give a topic and --before")
        .or_code(Code::InvalidArgument)?;

    let mut indexes = args.partition.clone();
    if indexes.is_empty() {
        let partitions = admin
            .describe_topic(topic)
            .await?
            .topic
            .into_iter()
            .flat_map(|topic| topic.partitions);
        indexes.extend(partitions.map(|partition| partition.partition));
    }

    Ok(indexes
        .into_iter()
        .map(|index| (TopicPartition::new(topic, PartitionIndex(index)), before))
        .collect_map())
}

fn read_file(file: &Path) -> anyhow::Result<BTreeMap<TopicPartition, StartAt>> {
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
            Ok(offset) => StartAt::Offset(Offset(offset)),
            Err(_) if offset == -1 => StartAt::End,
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

    Ok(wanted)
}

async fn plan(
    admin: &Admin,
    wanted: BTreeMap<TopicPartition, StartAt>,
) -> anyhow::Result<Vec<Truncation>> {
    let partitions: Vec<TopicPartition> = wanted.keys().cloned().collect();
    let topics = partitions
        .iter()
        .map(|partition| &*partition.topic)
        .collect_set();
    let descriptions = read_all(topics.iter().map(|topic| admin.describe_topic(topic))).await?;

    for (topic, described) in topics.into_iter().zip(descriptions) {
        let count = described.topic.map_or(0, |topic| topic.partitions.len());
        if let Some(absent) = partitions
            .iter()
            .find(|it| *it.topic == *topic && it.partition.0 as usize >= count)
        {
            fail!(
                Code::UnknownPartition,
                "topic `{topic}` has no partition {}: it has {count}, numbered from 0",
                absent.partition
            );
        }

        // These come first, because their cleanup.policy cannot be changed.
        require!(
            !is_internal(topic),
            Code::InvalidState,
            "records cannot be deleted, because {topic} is an internal topic, which only brokers change"
        );

        let configs = described.configs.iter();
        let configs = configs
            .map(|config| (config.name.clone(), config.value.clone()))
            .collect_map();
        require!(
            !is_table(&configs),
            Code::InvalidState,
            "records cannot be deleted, because {topic} is a table. Delete its keys with `raftline table \
             delete {topic} KEY`"
        );
        require!(
            machine_of(&configs).is_none(),
            Code::InvalidState,
            "records cannot be deleted, because {topic} is the log of a state machine, which deletes them after \
             each snapshot"
        );

        require!(
            described
                .configs
                .iter()
                .all(|config| config.name != "cleanup.policy" || config.value.contains("delete")),
            Code::InvalidState,
            "records cannot be deleted, because {topic} has cleanup.policy=compact. Add `delete` to its \
             cleanup.policy first"
        );
    }

    let ranges = offset_ranges(admin, &partitions).await?;
    let steps = wanted.into_iter().zip(ranges).map(async |((partition, before), (from, end))| {
        let up_to = match before {
            StartAt::Offset(offset) => {
                require!(
                    offset <= end,
                    Code::OffsetOutOfRange,
                    "nothing was deleted, because {partition} ends at offset {end}: choose that offset or \
                     a lower one, or select only the other partitions with --partition. If you meant a \
                     timestamp, write it as @TIME"
                );
                offset
            }
            StartAt::End => end,
            // Records that arrive after the end was looked up are kept.
            _ => admin
                .offset(&partition.topic, partition.partition, before)
                .await?
                .min(end),
        };

        Ok(Truncation {
            partition,
            from,
            up_to: up_to.max(from),
        })
    });

    read_all(steps).await
}

fn report(
    common: &GlobalOptions,
    plan: &[Truncation],
    args: &DeleteRecordsArgs,
) -> anyhow::Result<()> {
    let partitions = plan.iter().map(|step| {
        json!({
            "topic": *step.partition.topic,
            "partition": step.partition.partition.0,
            "previous_start_offset": step.from.get(),
            "start_offset": step.up_to.get(),
            "records": step.records(),
        })
    });

    let verb = if args.dry_run {
        "Would delete"
    } else {
        "Deleted"
    };
    let records = total(plan);
    let noun = if records == 1 { "record" } else { "records" };

    common.print(
        &format!("{verb} {} {noun}:\n\n{}", output::count(records), plan_table(plan)),
        &json!({ "dry_run": args.dry_run, "records": records, "partitions": partitions.collect::<Vec<_>>() }),
    )
}

fn plan_table(plan: &[Truncation]) -> String {
    let row = |step: &Truncation| {
        let TopicPartition { topic, partition } = &step.partition;
        vec![
            topic.to_string(),
            partition.to_string(),
            step.from.to_string(),
            step.up_to.to_string(),
            output::count(step.records()),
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
        &plan.iter().map(row).collect::<Vec<_>>(),
    )
}

fn total(plan: &[Truncation]) -> u64 {
    plan.iter().map(Truncation::records).sum()
}

impl Truncation {
    fn records(&self) -> u64 {
        self.up_to.get().saturating_sub(self.from.get())
    }
}

fn parse_position(text: &str) -> Result<StartAt, String> {
    match (text, text.parse()) {
        ("end" | "-1", _) => Ok(StartAt::End),
        (_, Ok(offset)) => Ok(StartAt::Offset(Offset(offset))),
        _ => time::parse_flag(text)
            .map(|ms| StartAt::Timestamp(Timestamp(ms)))
            .map_err(|why| format!("expected an offset, `end` or a time. {why}")),
    }
}
