//! `raftline link list` and `describe`.

use super::monitor::{Monitor, Observation};
use super::problems;
use super::selection::Selection;
use super::settings::{self, fact};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, counted, table};
use crate::support::{time, units};
use clap::Args;
use raftline_client::{Admin, LinkCallError, LinkCalls};
use raftline_proto::link_api::{self as pb, LinkState, PartitionState, TopicPhase};
use serde_json::{Value, json};
use std::process::ExitCode;

/// The options of `raftline link describe`.
#[derive(Debug, Args)]
pub struct DescribeArgs {
    #[command(flatten)]
    selection: Selection,
    /// Also show every partition. JSON output always has them.
    #[arg(long)]
    partitions: bool,
    /// First wait, without a time limit, until the copies have every record that the source has now. Fails if the link
    /// is paused or a partition stops.
    #[arg(long)]
    wait: bool,
    /// Check the progress every second until Ctrl-C, and print each change with its time.
    #[arg(long, conflicts_with_all = ["wait", "partitions"])]
    watch: bool,
}

pub(super) async fn list(common: &GlobalOptions, links: &LinkCalls) -> anyhow::Result<ExitCode> {
    let listed = links.list_links(&pb::ListLinksRequest {}).await?.links;

    let row = |link: &pb::LinkOverview| {
        let spec = link.spec.clone().unwrap_or_default();
        let is_copying = link.state() == LinkState::Active
            && link.stopped_partitions == 0
            && link.retrying_partitions == 0;

        vec![
            spec.name,
            spec.source.first().cloned().unwrap_or_default(),
            link.topics.to_string(),
            link.partitions.to_string(),
            lag_text(link.lag, link.unknown_partitions > 0),
            time_behind(
                link.lag_ms,
                is_copying && has_backlog(link.lag, link.lag_ms),
            ),
            condition(link),
        ]
    };
    let rows: Vec<_> = listed.iter().map(row).collect();
    let headings = [
        "LINK",
        "SOURCE",
        ">TOPICS",
        ">PARTITIONS",
        ">LAG",
        ">BEHIND",
        "STATE",
    ];

    common.print(
        &table(&headings, &rows),
        &listed.iter().map(link_document).collect(),
    )?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn describe(
    common: &GlobalOptions,
    admin: &Admin,
    args: &DescribeArgs,
) -> anyhow::Result<ExitCode> {
    let mut monitor = Monitor::new(admin, &args.selection);
    if args.watch {
        return monitor.watch(common).await;
    }

    let observation = if args.wait {
        monitor.wait().await?
    } else {
        monitor.measure().await?
    };

    if common.output == OutputFormat::Json {
        output::print_json(&document(&observation))?;
        return Ok(ExitCode::SUCCESS);
    }

    let Observation {
        described, reading, ..
    } = observation;
    let link = described.link.clone().unwrap_or_default();

    let mut text = format!("link {}: {}\n\n", args.selection.name, condition(&link));
    text += &fact("Progress", &reading.text());
    if let Some(verdict) = link
        .verdict
        .as_ref()
        .filter(|verdict| verdict.tone != "info")
    {
        text += &fact("Verdict", &verdict.title);
    }
    text += &fact("Source cluster", &link.source_cluster);
    text += &link.spec.as_ref().map(settings::text).unwrap_or_default();

    if link.state() != LinkState::Ended {
        let offsets = described.offsets_copied_at_ms.map_or_else(
            || "no copy reported yet".to_owned(),
            |ms| {
                format!(
                    "{}, as of {}",
                    counted(described.groups, "group"),
                    time::format_time(ms)
                )
            },
        );
        text += &fact("Group offsets", &offsets);
    }

    text += &topics_table(&described.topics);
    if args.partitions {
        text += &partitions_table(&described.topics);
    }

    let mut all_problems = described.problems;
    for topic in described.topics {
        for partition in topic.partitions {
            let resource = format!("{}/{}", topic.name, partition.partition);
            all_problems.extend(partition.problem.map(|problem| pb::Problem {
                resource,
                ..problem
            }));
        }
    }
    text += &problems::text(&all_problems);

    output::print(&text)?;
    Ok(ExitCode::SUCCESS)
}

/// Describes the selected topics with all their partitions.
pub(super) async fn fetch(
    links: &LinkCalls,
    selection: &Selection,
) -> Result<pb::DescribeLinkResponse, LinkCallError> {
    let request = pb::DescribeLinkRequest {
        name: selection.name.clone(),
        topics: selection.topic_names.clone(),
        all_partitions: true,
    };

    links.describe_link(&request).await
}

pub(super) fn document(observation: &Observation) -> Value {
    let described = &observation.described;

    let mut document = link_document(&described.link.clone().unwrap_or_default());
    document["topics"] = topic_documents(&described.topics);
    document["problems"] = json!(described.problems);
    document["groups"] = json!(described.groups);
    document["metadata_copied_at_ms"] = json!(described.metadata_copied_at_ms);
    document["offsets_copied_at_ms"] = json!(described.offsets_copied_at_ms);
    document["progress"] = observation.reading.document();
    document
}

/// Returns whether a topic is working off a backlog, and none of its partitions is held up.
pub(super) fn is_catching_up(topic: &pb::LinkedTopic) -> bool {
    let is_held_up = |partition: &pb::LinkedPartition| {
        matches!(
            partition.state(),
            PartitionState::Paused | PartitionState::Retrying | PartitionState::Stopped
        )
    };

    topic.phase() == TopicPhase::Copying
        && has_backlog(topic.lag, topic.lag_ms)
        && !topic.partitions.iter().any(is_held_up)
}

/// Formats the topics as a paragraph.
pub(super) fn topics_table(topics: &[pb::LinkedTopic]) -> String {
    if topics.is_empty() {
        return "\nThe link has no topics.\n".to_owned();
    }

    let rows: Vec<_> = topics.iter().map(topic_row).collect();
    format!(
        "\n{}",
        table(&["TOPIC", ">PARTITIONS", ">LAG", ">BEHIND", "STATE"], &rows)
    )
}

pub(super) fn topic_documents(topics: &[pb::LinkedTopic]) -> Value {
    let document = |topic: &pb::LinkedTopic| {
        json!({
            "topic": topic.name,
            "phase": topic.phase().to_string(),
            "partition_count": topic.partition_count,
            "lag": known_lag(topic.lag, has_unknown_lag(topic)),
            "lag_ms": topic.lag_ms,
            "partitions": topic.partitions.iter().map(partition_document).collect::<Value>(),
            "end_offsets": topic.end_offsets,
        })
    };

    topics.iter().map(document).collect()
}

fn topic_row(topic: &pb::LinkedTopic) -> Vec<String> {
    let mut state = topic.phase().to_string().replace('_', " ");

    if topic.phase() == TopicPhase::Copying {
        for unusual in [
            PartitionState::Stopped,
            PartitionState::Retrying,
            PartitionState::Paused,
        ] {
            let count = topic
                .partitions
                .iter()
                .filter(|partition| partition.state() == unusual)
                .count();
            if count == topic.partition_count as usize {
                state = unusual.to_string();
            } else if count > 0 {
                state += &format!(", {count} {unusual}");
            }
        }
    }

    vec![
        topic.name.clone(),
        topic.partition_count.to_string(),
        lag_text(topic.lag, has_unknown_lag(topic)),
        time_behind(topic.lag_ms, is_catching_up(topic)),
        state,
    ]
}

fn partitions_table(topics: &[pb::LinkedTopic]) -> String {
    let known =
        |offset: Option<u64>| offset.map_or_else(|| "?".to_owned(), |offset| offset.to_string());

    let mut rows = Vec::new();
    for topic in topics {
        for partition in &topic.partitions {
            let is_copying = partition.state() == PartitionState::Copying;
            let lag = partition
                .source_end
                .unwrap_or(0)
                .saturating_sub(partition.copied_end);

            rows.push(vec![
                topic.name.clone(),
                partition.partition.to_string(),
                known(copied_end(partition)),
                known(partition.source_end),
                time_behind(
                    partition.lag_ms,
                    is_copying && has_backlog(lag, partition.lag_ms),
                ),
                partition.state().to_string(),
            ]);
        }
    }

    let headings = [
        "TOPIC",
        ">PARTITION",
        ">COPIED END",
        ">SOURCE END",
        ">BEHIND",
        "STATE",
    ];
    format!("\n{}", table(&headings, &rows))
}

/// Describes a link's state, and everything that needs attention.
pub(super) fn condition(link: &pb::LinkOverview) -> String {
    let mut parts = vec![link.state().to_string()];
    for (count, noun) in [
        (link.stopped_partitions, "stopped partition"),
        (link.retrying_partitions, "retrying partition"),
        (link.problems, "problem"),
    ] {
        if count > 0 {
            parts.push(counted(count, noun));
        }
    }

    parts.join(", ")
}

fn has_unknown_lag(topic: &pb::LinkedTopic) -> bool {
    let mut partitions = topic.partitions.iter();
    topic.phase() == TopicPhase::Copying
        && partitions.any(|partition| partition.source_end.is_none())
}

/// Returns `None` instead of a zero that would claim that a failover loses nothing.
fn known_lag(lag: u64, is_incomplete: bool) -> Option<u64> {
    (lag > 0 || !is_incomplete).then_some(lag)
}

fn lag_text(lag: u64, is_incomplete: bool) -> String {
    match known_lag(lag, is_incomplete) {
        Some(lag) if is_incomplete => format!("{}+?", output::count(lag)),
        Some(lag) => output::count(lag),
        None => "?".to_owned(),
    }
}

fn has_backlog(lag: u64, lag_ms: Option<u64>) -> bool {
    lag > 0 && lag_ms.is_some_and(|ms| ms >= BACKLOG_AGE_MIN_MS)
}

/// Hides the time while a backlog is being copied. It grows even though the copy advances, and in a first copy it
/// counts from the copy's start, whatever the age of the missing records.
fn time_behind(lag_ms: Option<u64>, is_catching_up: bool) -> String {
    match lag_ms {
        Some(_) if is_catching_up => "catching up".to_owned(),
        Some(ms) => units::format_millis(ms - ms % 1000),
        None => "-".to_owned(),
    }
}

fn copied_end(partition: &pb::LinkedPartition) -> Option<u64> {
    (partition.state() != PartitionState::Unspecified).then_some(partition.copied_end)
}

fn link_document(link: &pb::LinkOverview) -> Value {
    let mut document = json!(link);
    document["lag"] = json!(known_lag(link.lag, link.unknown_partitions > 0));
    document["link"] = json!(link.spec.as_ref().map(|spec| &spec.name));
    document
}

fn partition_document(partition: &pb::LinkedPartition) -> Value {
    json!({
        "partition": partition.partition,
        "state": partition.state().to_string(),
        "copied_end": copied_end(partition),
        "source_end": partition.source_end,
        "lag_ms": partition.lag_ms,
        "problem": partition.problem,
        "can_accept_gap": partition.can_accept_gap,
    })
}

/// A link that keeps up with a busy source also has some lag, but only for a moment.
const BACKLOG_AGE_MIN_MS: u64 = 2000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behind_shows_no_time_while_a_backlog_is_being_copied() {
        for (state, lag, lag_ms, behind) in [
            (PartitionState::Copying, 500, 90_000, "catching up"),
            (PartitionState::Copying, 500, 300, "0s"),
            (PartitionState::Copying, 0, 90_000, "1m30s"),
            (PartitionState::Retrying, 500, 90_000, "1m30s"),
            (PartitionState::Paused, 500, 90_000, "1m30s"),
        ] {
            let topic = pb::LinkedTopic {
                phase: TopicPhase::Copying.into(),
                lag,
                lag_ms: Some(lag_ms),
                partitions: vec![pb::LinkedPartition {
                    state: state.into(),
                    ..pb::LinkedPartition::default()
                }],
                ..pb::LinkedTopic::default()
            };

            assert_eq!(topic_row(&topic)[3], behind, "{state} {lag}");
        }
    }
}
