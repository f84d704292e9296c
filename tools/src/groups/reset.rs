//! Resets the offsets of a consumer group or a share group, by the broker's plan.

use crate::support::global_options::GlobalOptions;
use crate::support::output::table;
use crate::support::plans::{self, Request};
use crate::support::{input, time, timeouts};
use clap::Args;
use raftline_client::Admin;
use raftline_collections::CollectOrdered;
use raftline_proto::management::change::Kind;
use raftline_proto::management::selection::Position;
use raftline_proto::management::{OffsetChange, ResetOffsets, Selection};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The options of `raftline group reset` and `raftline share reset`.
#[derive(Debug, Args)]
pub struct ResetArgs {
    #[command(flatten)]
    change: GroupChange,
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

/// The options that every change of a group's offsets has.
#[derive(Debug, Args)]
pub(super) struct GroupChange {
    /// The group id.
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
    /// Shift by this many offsets (negative to rewind), within the log's range. Skips partitions in which the group has
    /// no offset.
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
}

/// The kind of a group.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum GroupKind {
    Consumer,
    Share,
}

impl ResetArgs {
    pub(super) async fn run(
        self,
        common: &GlobalOptions,
        admin: &Admin,
        kind: GroupKind,
    ) -> anyhow::Result<()> {
        let to = self.to;
        let position = match (to.to_offset, to.to_time, to.shift_by) {
            (Some(offset), ..) => Position::Offset(offset),
            (_, Some(time), _) => Position::TimeMs(time),
            (.., Some(shift)) => Position::Shift(shift),
            _ if to.to_earliest => Position::Start(true),
            _ => Position::End(true),
        };

        let topics: BTreeSet<String> = self.topic.into_iter().collect_set();
        let selection = Selection {
            topics: topics.into_iter().collect(),
            partitions: self.partition,
            position: Some(position),
        };

        self.change.run(common, admin, kind, vec![selection]).await
    }
}

impl GroupChange {
    pub(super) async fn run(
        self,
        common: &GlobalOptions,
        admin: &Admin,
        kind: GroupKind,
        selections: Vec<Selection>,
    ) -> anyhow::Result<()> {
        let Self {
            group,
            dry_run,
            new,
        } = self;
        let reset = ResetOffsets {
            group: group.clone(),
            is_share: kind == GroupKind::Share,
            is_new: new,
            selections,
        };

        let mut request = Request::new(
            format!("reset the offsets of group `{group}`"),
            [Kind::ResetOffsets(reset)],
        );
        let plans = timeouts::bounded(common, request.plan(admin)).await?;
        plans::warn(plans.iter().flat_map(|plan| &plan.warnings));

        if !dry_run {
            let common = if input::must_ask(common) {
                plans::ask(common, admin, &plans).await?
            } else {
                common.clone()
            };
            request.confirm(&plans);
            timeouts::bounded(&common, request.apply(admin)).await?;
            plans::note_unneeded(&plans);
        } else {
            plans::warn(plans.iter().flat_map(|plan| &plan.losses));
        }

        let offsets: Vec<&OffsetChange> = plans.iter().flat_map(|plan| &plan.offsets).collect();
        let partitions: Vec<Value> = offsets.iter().map(|change| change_json(change)).collect();
        let mut document = json!({ "group": group, "reset": !dry_run, "partitions": partitions });

        if dry_run {
            document["plan"] = json!(plans.first().map(plans::document));
        }

        if kind == GroupKind::Consumer {
            let first = offsets.first().map(|change| &change.topic);
            document["topic"] =
                json!(first.filter(|first| offsets.iter().all(|change| change.topic == **first)));
        }

        common.print(&reset_text(&group, &offsets, dry_run), &document)
    }
}

fn change_json(change: &OffsetChange) -> Value {
    json!({ "topic": change.topic, "partition": change.partition, "from_offset": change.from, "to_offset": change.to })
}

fn reset_text(group: &str, offsets: &[&OffsetChange], dry_run: bool) -> String {
    let row = |change: &&OffsetChange| {
        vec![
            change.topic.clone(),
            change.partition.to_string(),
            change
                .from
                .map_or_else(|| "-".to_owned(), |offset| offset.to_string()),
            change.to.to_string(),
        ]
    };

    let rows: Vec<Vec<String>> = offsets.iter().map(row).collect();
    let table = table(&["TOPIC", ">PARTITION", ">FROM", ">TO"], &rows);

    if dry_run {
        format!("Dry run, nothing was changed. New offsets of group {group} would be:\n\n{table}")
    } else {
        format!("New offsets of group {group}:\n\n{table}")
    }
}
