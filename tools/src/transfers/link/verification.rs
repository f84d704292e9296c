//! `raftline link verify`. The brokers compare the records, so none of them travels to this process.

use super::selection::Selection;
use super::{problems, status};
use crate::support::failure::{Code, require, verdict};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, counted, table};
use crate::support::progress::Progress;
use anyhow::Context as _;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raftline_client::LinkCalls;
use raftline_proto::link_api::{self as pb, Severity};
use serde::Serialize;
use serde_json::json;
use std::process::ExitCode;

/// The outcome for one partition.
#[derive(Default, Serialize)]
struct Comparison {
    topic: String,
    partition: u32,
    start_offset: u64,
    end_offset: u64,
    compared_records: u64,
    difference_count: u64,
    /// The first differences.
    differences: Vec<pb::Difference>,
    /// The reason why the partition could not be compared. The first partition also has the findings about the whole link.
    #[serde(skip)]
    problems: Vec<pb::Problem>,
}

pub(super) async fn run(
    common: &GlobalOptions,
    links: &LinkCalls,
    selection: &Selection,
) -> anyhow::Result<ExitCode> {
    let name = &selection.name;
    let topics = status::fetch(links, selection).await?.topics;
    require!(
        !topics.is_empty(),
        Code::NothingToDo,
        "link {name} has no topics to verify yet: see `raftline link describe {name}`"
    );

    let mut requests = Vec::new();
    for topic in &topics {
        requests.extend(
            (0..topic.partition_count).map(|partition| pb::VerifyLinkRequest {
                name: name.clone(),
                topic: topic.name.clone(),
                partition,
                ..Default::default()
            }),
        );
    }

    if let Some(first) = requests.first_mut() {
        first.check_selection = selection.topic_names.is_empty();
    }

    let total = requests.len();
    let progress = Progress::start("Comparing records");
    let comparisons: Vec<Comparison> = stream::iter(requests)
        .enumerate()
        .map(|(index, request)| {
            compare(
                links,
                request,
                &progress,
                format!("{} of {total}", index + 1),
            )
        })
        .buffered(COMPARISONS_MAX)
        .try_collect()
        .await?;
    drop(progress);

    let records: u64 = comparisons
        .iter()
        .map(|partition| partition.compared_records)
        .sum();
    let differences: u64 = comparisons
        .iter()
        .map(|partition| partition.difference_count)
        .sum();
    let lag = topics
        .iter()
        .map(|topic| topic.lag)
        .fold(0, u64::saturating_add);

    let findings: Vec<pb::Problem> = comparisons
        .iter()
        .flat_map(|partition| partition.problems.clone())
        .collect();
    let is_complete = problems::count(&findings, Severity::Error) == 0;

    let mut text = format!(
        "Compared {} in {}: ",
        counted(records, "record"),
        counted(total, "partition")
    );
    text += &match differences {
        0 if is_complete => "no differences.\n".to_owned(),
        0 => "they are equal, but some topics or groups are missing or could not be compared.\n"
            .to_owned(),
        count => format!(
            "{}.\n\n{}\n{COPY_AGAIN}\n",
            counted(count, "difference"),
            differences_table(&comparisons)
        ),
    };
    text += &problems::text(&findings);

    let is_equal = differences == 0 && is_complete;
    let document = json!({
        "link": name,
        "equal": is_equal,
        "compared_records": records,
        "difference_count": differences,
        "lag": lag,
        "partitions": comparisons,
        "problems": findings,
    });

    common.print(&text, &document)?;
    Ok(verdict(is_equal))
}

/// Compares one partition, in as many calls as the broker needs.
async fn compare(
    links: &LinkCalls,
    mut request: pb::VerifyLinkRequest,
    progress: &Progress,
    ordinal: String,
) -> anyhow::Result<Comparison> {
    let place = format!("{}/{}", request.topic, request.partition);
    let mut comparison = Comparison {
        topic: request.topic.clone(),
        partition: request.partition,
        ..Comparison::default()
    };

    loop {
        let part = links
            .verify_link(&request)
            .await
            .with_context(|| format!("cannot verify {place}"))?;

        comparison.start_offset = part.start_offset;
        comparison.end_offset = part.end_offset;
        comparison.compared_records += part.compared_records;
        comparison.difference_count += part.difference_count;
        comparison.problems.extend(part.problems);

        let space = DIFFERENCES_LISTED_MAX - comparison.differences.len();
        let listed = part.differences.into_iter().take(space);
        comparison.differences.extend(listed);

        progress.show(&format!(
            "Comparing {place} ({ordinal}): offset {} of {}",
            output::count(part.next_offset),
            output::count(part.end_offset)
        ));

        if part.done {
            return Ok(comparison);
        }
        request.cursor = part.cursor;
    }
}

fn differences_table(comparisons: &[Comparison]) -> String {
    let mut rows = Vec::new();
    for comparison in comparisons {
        let row = |offset: String, text: String| {
            vec![
                comparison.topic.clone(),
                comparison.partition.to_string(),
                offset,
                text,
            ]
        };
        for difference in &comparison.differences {
            rows.push(row(
                difference.offset.to_string(),
                difference.message.clone(),
            ));
        }

        let unlisted = comparison
            .difference_count
            .saturating_sub(comparison.differences.len() as u64);
        if unlisted > 0 {
            rows.push(row(
                String::new(),
                format!("and {} more", output::count(unlisted)),
            ));
        }
    }

    table(&["TOPIC", ">PARTITION", ">OFFSET", "DIFFERENCE"], &rows)
}

/// The number of partitions that are compared at a time.
const COMPARISONS_MAX: usize = 2;

/// The number of differences that are listed for one partition. The others are only counted.
const DIFFERENCES_LISTED_MAX: usize = 10;

const COPY_AGAIN: &str = "If the link is only behind, wait with `raftline link describe LINK --wait`. To copy a topic \
    again before its promotion, delete it here with `raftline topic delete TOPIC`.";
