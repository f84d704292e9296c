//! `raftline link list` and `describe`.

use super::problems;
use super::selection::Selection;
use super::settings::{self, fact};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, OutputFormat, counted, table};
use crate::support::{time, units};
use raftline_client::{LinkCallError, LinkCalls};
use raftline_proto::link_api::{self as pb, LinkState, PartitionState, TopicPhase};
use serde_json::{Value, json};
use std::process::ExitCode;

pub(super) async fn list(common: &GlobalOptions, links: &LinkCalls) -> anyhow::Result<ExitCode> {
    let listed = links.list_links(&pb::ListLinksRequest {}).await?.links;

    let row = |link: &pb::LinkOverview| {
        let spec = link.spec.clone().unwrap_or_default();
        vec![
            spec.name,
            spec.source.first().cloned().unwrap_or_default(),
            link.topics.to_string(),
            link.partitions.to_string(),
            output::count(link.lag),
            time_behind(link.lag_ms),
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
    links: &LinkCalls,
    selection: &Selection,
    shows_partitions: bool,
) -> anyhow::Result<ExitCode> {
    let described = fetch(links, selection).await?;
    let link = described.link.clone().unwrap_or_default();

    if common.output == OutputFormat::Json {
        let mut document = link_document(&link);
        document["topics"] = topic_documents(&described.topics);
        document["problems"] = json!(described.problems);
        document["groups"] = json!(described.groups);
        document["metadata_copied_at_ms"] = json!(described.metadata_copied_at_ms);
        document["offsets_copied_at_ms"] = json!(described.offsets_copied_at_ms);

        output::print_json(&document)?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut text = format!("link {}: {}\n\n", selection.name, condition(&link));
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
    if shows_partitions {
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
            "lag": topic.lag,
            "lag_ms": topic.lag_ms,
            "partitions": topic.partitions.iter().map(partition_document).collect::<Value>(),
            "end_offsets": topic.end_offsets,
        })
    };

    topics.iter().map(document).collect()
}

fn topic_row(topic: &pb::LinkedTopic) -> Vec<String> {
    let mut state = topic.phase().to_string().replace('_', " ");
    let mut lag = output::count(topic.lag);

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

        // A plain 0 would claim that a failover loses nothing.
        if topic
            .partitions
            .iter()
            .any(|partition| partition.source_end.is_none())
        {
            lag += "+?";
        }
    }

    vec![
        topic.name.clone(),
        topic.partition_count.to_string(),
        lag,
        time_behind(topic.lag_ms),
        state,
    ]
}

fn partitions_table(topics: &[pb::LinkedTopic]) -> String {
    let known =
        |offset: Option<u64>| offset.map_or_else(|| "?".to_owned(), |offset| offset.to_string());

    let mut rows = Vec::new();
    for topic in topics {
        for partition in &topic.partitions {
            rows.push(vec![
                topic.name.clone(),
                partition.partition.to_string(),
                known(copied_end(partition)),
                known(partition.source_end),
                time_behind(partition.lag_ms),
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
fn condition(link: &pb::LinkOverview) -> String {
    let mut parts = vec![link.state().to_string()];
    for (count, noun) in [
        (link.stopped_partitions, "stopped partition"),
        (link.retrying_partitions, "retrying partition"),
        (link.unknown_partitions, "unreported partition"),
        (link.problems, "problem"),
    ] {
        if count > 0 {
            parts.push(counted(count, noun));
        }
    }

    parts.join(", ")
}

fn time_behind(lag_ms: Option<u64>) -> String {
    lag_ms.map_or_else(|| "-".to_owned(), |ms| units::format_millis(ms - ms % 1000))
}

fn copied_end(partition: &pb::LinkedPartition) -> Option<u64> {
    (partition.state() != PartitionState::Unspecified).then_some(partition.copied_end)
}

fn link_document(link: &pb::LinkOverview) -> Value {
    let mut document = json!(link);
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
