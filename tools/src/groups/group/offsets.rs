//! `raftline group reset`, `export` and `import`. A change is fully planned and checked before any offset is committed.

use super::offset_file;
use crate::support::failure::{Code, failure, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::table;
use crate::support::partitions::offset_ranges;
use crate::support::requests::read_all;
use crate::support::{input, time};
use anyhow::Context as _;
use clap::Args;
use raftline_client::{Admin, ErrorCode, OffsetReset, StartAt, TopicPartition};
use raftline_collections::CollectOrdered;
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::time::Timestamp;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The options of `raftline group reset`.
#[derive(Debug, Args)]
pub struct ResetArgs {
    #[command(flatten)]
    change: OffsetChange,
    /// Topic whose offsets to reset. May be repeated.
    #[arg(
        long,
        value_name = "TOPIC",
        value_delimiter = ',',
        required_unless_present = "all_topics"
    )]
    topic: Vec<String>,
    /// Every topic in which the group has offsets.
    #[arg(long, conflicts_with_all = ["topic", "partition"])]
    all_topics: bool,
    /// Only this partition. May be repeated [default: all].
    #[arg(long, short, value_name = "P")]
    partition: Vec<u32>,
    #[command(flatten)]
    to: ResetTarget,
}

/// The options of `raftline group import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    #[command(flatten)]
    change: OffsetChange,
    /// CSV with the columns TOPIC,PARTITION,OFFSET and an optional header, or an export in JSON; `-` is stdin.
    file: PathBuf,
}

#[derive(Debug, Args)]
struct OffsetChange {
    /// The consumer group id.
    group: String,
    /// Show what would change, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Create the group if it does not exist.
    #[arg(long)]
    new: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct ResetTarget {
    /// Reset to the log start offset.
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the end of the log.
    #[arg(long)]
    to_latest: bool,
    /// Reset to this offset, or to the nearest one in partitions that lack it. At least one partition must have it.
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<u64>,
    /// Reset to the first record at or after this time: 2026-11-22T08:30+01:00, -15m, '2 hours ago', or seconds or
    /// milliseconds since 1970.
    #[arg(long, value_name = "TIME", value_parser = time::parse_flag, allow_hyphen_values = true)]
    to_time: Option<i64>,
    /// Shift by this many offsets (negative to rewind), within the log's range. Skips partitions without a committed
    /// offset.
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
}

pub(super) async fn reset(
    common: &GlobalOptions,
    admin: &Admin,
    args: ResetArgs,
) -> anyhow::Result<()> {
    let ResetArgs {
        change,
        topic,
        all_topics,
        partition,
        to,
    } = args;
    change.check_group(admin).await?;

    let group = &change.group;
    let mut topics = topic.into_iter().collect_set();
    if all_topics {
        topics.extend(
            admin
                .committed_offsets(group, &[])
                .await?
                .into_iter()
                .map(|offset| offset.topic),
        );
    }

    let partitions: Vec<PartitionIndex> = partition.into_iter().map(PartitionIndex).collect();
    let plans = topics
        .iter()
        .map(|topic| admin.plan_reset(group, topic, &partitions, to.start_at()));
    let mut resets = read_all(plans).await?.concat();

    if let Some(offset) = to.to_offset {
        clamp(admin, &mut resets, Offset(offset)).await?;
    }
    if let Some(count) = to.shift_by {
        resets = shifted(admin, resets, count).await?;
    }

    require!(
        !resets.is_empty(),
        Code::NotFound,
        "group `{group}` has no offsets in the selected partitions{}: see `raftline group describe {group}`",
        if to.shift_by.is_some() {
            ", so --shift-by has nothing to shift"
        } else {
            ""
        }
    );

    change.commit(common, admin, &resets).await
}

pub(super) async fn export(
    common: &GlobalOptions,
    admin: &Admin,
    group: &str,
) -> anyhow::Result<()> {
    admin.group_members(group).await?;
    let committed = admin.committed_offsets(group, &[]).await?;
    let told = committed.iter().filter_map(|found| {
        let topic = &found.topic;
        let partition = found.partition;
        let offset = found.offset?;
        Some((
            format!("{topic},{partition},{offset}\n"),
            json!({ "topic": topic, "partition": partition, "offset": offset }),
        ))
    });
    let (text, documents): (String, Vec<Value>) = told.unzip();

    common.print(&text, &documents.into())
}

pub(super) async fn import(
    common: &GlobalOptions,
    admin: &Admin,
    ImportArgs { change, file }: ImportArgs,
) -> anyhow::Result<()> {
    let name = input::name(&file);
    let text = tokio::task::spawn_blocking(move || input::read_text(&file)).await??;
    let offsets = offset_file::parse(&text).with_context(|| format!("cannot import {name}"))?;
    let common = &GlobalOptions {
        began: tokio::time::Instant::now(),
        ..common.clone()
    };
    crate::support::timeouts::bounded(common, set(common, admin, &change, offsets)).await
}

async fn set(
    common: &GlobalOptions,
    admin: &Admin,
    change: &OffsetChange,
    offsets: BTreeMap<TopicPartition, Offset>,
) -> anyhow::Result<()> {
    change.check_group(admin).await?;
    let partitions: Vec<_> = offsets.keys().cloned().collect();
    for ((partition, offset), (first, end)) in
        offsets.iter().zip(offset_ranges(admin, &partitions).await?)
    {
        require!(
            (first..=end).contains(offset),
            Code::OffsetOutOfRange,
            "{partition} has no offset {offset}: choose one from {first} through {end}"
        );
    }

    let committed = admin.committed_offsets(&change.group, &partitions).await?;
    let resets = offsets
        .into_iter()
        .zip(committed)
        .map(|((partition, to), now)| OffsetReset {
            partition,
            from: now.offset.map(Offset),
            to,
        });
    change
        .commit(common, admin, &resets.collect::<Vec<_>>())
        .await
}

impl OffsetChange {
    /// Checks that the group exists, unless `--new` is given. A mistyped name would otherwise create a new group.
    async fn check_group(&self, admin: &Admin) -> anyhow::Result<()> {
        if self.new {
            return Ok(());
        }

        admin
            .group_members(&self.group)
            .await
            .map(drop)
            .map_err(|error| match error.code() {
                Some(ErrorCode::GroupNotFound) => {
                    failure!(
                        Code::of(&error),
                        "{error}. To create the group with these offsets, add --new"
                    )
                }
                _ => error.into(),
            })
    }

    async fn commit(
        &self,
        common: &GlobalOptions,
        admin: &Admin,
        resets: &[OffsetReset],
    ) -> anyhow::Result<()> {
        let Self { group, dry_run, .. } = self;
        if !dry_run {
            let offsets = resets
                .iter()
                .map(|reset| (reset.partition.clone(), reset.to))
                .collect_map();
            admin.commit_offsets(group, &offsets).await?;
        }

        let topics: BTreeSet<&str> = resets
            .iter()
            .map(|reset| &*reset.partition.topic)
            .collect_set();
        let only = topics.first().filter(|_| topics.len() == 1);
        let partitions: Vec<Value> = resets.iter().map(reset_json).collect();
        let document =
            json!({ "group": group, "topic": only, "reset": !dry_run, "partitions": partitions });
        common.print(&reset_text(group, resets, *dry_run), &document)
    }
}

impl ResetTarget {
    /// Returns the target to plan with. `--to-offset` and `--shift-by` adjust that plan afterwards.
    fn start_at(&self) -> StartAt {
        match self.to_time {
            Some(ms) => StartAt::Timestamp(Timestamp(ms)),
            None if self.to_earliest => StartAt::Start,
            None => StartAt::End,
        }
    }
}

/// Moves each target as near to `offset` as its log allows. An offset that no partition has is probably mistyped.
async fn clamp(admin: &Admin, resets: &mut [OffsetReset], offset: Offset) -> anyhow::Result<()> {
    let partitions: Vec<_> = resets.iter().map(|reset| reset.partition.clone()).collect();
    let ranges = offset_ranges(admin, &partitions).await?;
    let exists = ranges
        .iter()
        .any(|(first, end)| (*first..=*end).contains(&offset));

    for (reset, (first, end)) in resets.iter_mut().zip(ranges) {
        let partition = &reset.partition;
        require!(
            exists,
            Code::OffsetOutOfRange,
            "{partition} has no offset {offset}: choose one from {first} through {end}"
        );

        reset.to = offset.max(first).min(end);
        if reset.to != offset {
            crate::support::output::note(&format!(
                "warning: {partition} has no offset {offset}, so {} is used",
                reset.to
            ));
        }
    }

    Ok(())
}

async fn shifted(
    admin: &Admin,
    resets: Vec<OffsetReset>,
    count: i64,
) -> anyhow::Result<Vec<OffsetReset>> {
    let partitions: Vec<_> = resets.iter().map(|reset| reset.partition.clone()).collect();
    let shifted = resets
        .into_iter()
        .zip(offset_ranges(admin, &partitions).await?)
        .filter_map(|(reset, (first, end))| {
            Some(OffsetReset {
                to: Offset(reset.from?.get().saturating_add_signed(count))
                    .max(first)
                    .min(end),
                ..reset
            })
        });

    Ok(shifted.collect())
}

pub(crate) fn reset_json(reset: &OffsetReset) -> Value {
    json!({
        "topic": &*reset.partition.topic,
        "partition": reset.partition.partition.0,
        "from_offset": reset.from.map(Offset::get),
        "to_offset": reset.to.get(),
    })
}

pub(crate) fn reset_text(group: &str, resets: &[OffsetReset], dry_run: bool) -> String {
    let row = |reset: &OffsetReset| {
        vec![
            reset.partition.topic.to_string(),
            reset.partition.partition.to_string(),
            reset
                .from
                .map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
            reset.to.to_string(),
        ]
    };
    let rows: Vec<Vec<String>> = resets.iter().map(row).collect();
    let table = table(&["TOPIC", ">PARTITION", ">FROM", ">TO"], &rows);

    if dry_run {
        format!("Dry run, nothing was changed. New offsets of group {group} would be:\n\n{table}")
    } else {
        format!("New offsets of group {group}:\n\n{table}")
    }
}
