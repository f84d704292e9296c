//! Lists dead letters, and redrives the chosen ones with the logic and the progress of `raftline dlq redrive`.

mod cluster;
mod logs;

use super::tables::shortened;
use super::{Action, Body, Done, ViewQuery, ViewResult, Viewer, not_found};
use crate::json::HttpError;
use crate::limits::{LETTER_PAGE_READ_BYTES, ROWS_MAX};
use axum::Json;
use cluster::ViewerCluster;
use logs::{LogReader, Logs};
use raftline_collections::CollectOrdered;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::ids::{Offset, PartitionIndex};
use raftline_proto::transactions::Isolation;
use raftline_redrive::letter::{self, Origin};
use raftline_redrive::progress::{self, LetterPartition, RedriveProgress};
use raftline_redrive::{
    ConsumedRecord, Obstacle, Redrive, RedriveError, RedriveOptions, transactional_id,
};
use raftline_services::audit::{self, Outcome, changes};
use raftline_services::cluster::Reason;
use raftline_services::inquiry::json_text;
use raftline_shard::controller::group_configs::DEAD_LETTER_PREFIX;
use raftline_shard::image::TopicImage;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LetterPage {
    rows: Vec<LetterRow>,
    /// The id of the dead-letter topic.
    id: String,
    /// The number of offsets in the topic.
    letters: u64,
    /// Null without permission to read the progress.
    waiting: Option<u64>,
    /// The parameter `first` of the next page.
    next: Option<u64>,
    may_redrive: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LetterRow {
    partition: u32,
    offset: u64,
    time: i64,
    group: Option<String>,
    origin: Option<LetterOrigin>,
    deliveries: Option<String>,
    cause: Option<String>,
    has_copy: bool,
    /// The start of the copy's key, in base64.
    key: Option<String>,
    /// The start of the copy's value, in base64.
    value: Option<String>,
    /// Null without permission to read the progress.
    is_redriven: Option<bool>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct LetterOrigin {
    topic: String,
    partition: u32,
    offset: u64,
}

#[derive(Serialize, Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct LetterChoice {
    /// Pairs of a partition and an offset.
    letters: Vec<(u32, u64)>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct RedriveReport {
    records: u64,
    /// The chosen letters whose records had been redriven before.
    duplicates: u64,
}

/// Lists a topic's letters by partition and offset. With `from=waiting`, omits the redriven ones.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    letter_topic(viewer, query)?;
    let _turn = viewer.console.letter_pages.lock().await;
    let logs = Logs::new(viewer);
    let topic = letter_topic(viewer, query)?;

    let sees_progress = viewer.may(Operation::Read, Resource::topic(progress::TOPIC));
    let progress = if sees_progress && logs.image.topics.named(progress::TOPIC).is_some() {
        logs.progress(Isolation::ReadCommitted).await?
    } else {
        RedriveProgress::default()
    };
    let partitions = logs.letter_partitions(&topic, &progress).await?;

    let id = transactional_id(&topic.name);
    let mut page = LetterPage {
        rows: Vec::new(),
        id: topic.id.to_string(),
        letters: partitions.iter().map(|it| it.end.since(it.start)).sum(),
        waiting: sees_progress.then(|| partitions.iter().map(LetterPartition::waiting).sum()),
        next: None,
        may_redrive: permissions(&id)
            .into_iter()
            .all(|(operation, resource)| viewer.may(operation, resource)),
    };

    let only_waiting = query.from == "waiting";
    let bytes_max = logs.bytes_read() + LETTER_PAGE_READ_BYTES;
    let mut earlier = 0;
    'partitions: for found in &partitions {
        let length = found.end.since(found.start);
        let skipped = (query.first as u64).saturating_sub(earlier).min(length);
        let oldest = if only_waiting {
            found.next
        } else {
            found.start
        };
        let from = Offset(found.start.0 + skipped).max(oldest);

        let mut reader = LogReader::new(&found.partition, from..found.end);
        while let Some(letter) = logs.next(&mut reader).await? {
            if page.rows.len() == ROWS_MAX
                || (!page.rows.is_empty() && logs.bytes_read() > bytes_max)
            {
                page.next = Some(earlier + letter.offset.since(found.start));
                break 'partitions;
            }

            let is_redriven = found.is_handled(&letter);
            if !(only_waiting && is_redriven) {
                page.rows
                    .push(row(&letter, sees_progress.then_some(is_redriven)));
            }
        }

        earlier += length;
    }

    Ok(json_text(&page))
}

pub(super) async fn redrive(
    Action(viewer, query): Action,
    body: Body<LetterChoice>,
) -> Done<RedriveReport> {
    let id = transactional_id(&query.name);
    for (operation, resource) in permissions(&id) {
        viewer.require(operation, resource)?;
    }
    letter_topic(&viewer, &query)?;

    let choice = body?.0;
    if !(1..=ROWS_MAX).contains(&choice.letters.len()) {
        return Err(invalid(format!(
            "nothing was redriven: choose 1 to {ROWS_MAX} dead letters"
        )));
    }

    let _turn = viewer.console.redrives.lock().await;
    Box::pin(create_progress_topic(&viewer)).await?;

    let logs = Logs::new(&viewer);
    let topic = letter_topic(&viewer, &query)?;
    let cluster = Box::pin(ViewerCluster::new(logs, id)).await?;
    let progress = cluster.logs.progress(Isolation::ReadUncommitted).await?;
    let partitions = cluster.logs.letter_partitions(&topic, &progress).await?;

    let options = RedriveOptions {
        topic: query.name,
        chosen: choice
            .letters
            .iter()
            .map(|&(index, offset)| (PartitionIndex(index), Offset(offset)))
            .collect_set(),
        trusted: Vec::new(),
        records_max: None,
    };
    let mut redrive = Redrive::new(cluster, options);

    let details = serde_json::to_value(&choice).unwrap_or_default();
    let change = changes::one("redrive", format!("topic:{}", topic.name), details);
    let result = audit::recorded(
        || change,
        Box::pin(redrive.run(partitions)),
        audited_outcome,
    )
    .await;

    let records = redrive.committed.total();
    result.map_err(|error| explain(error, records))?;
    Ok(Json(RedriveReport {
        records,
        duplicates: redrive.committed.duplicates,
    }))
}

/// Lists the permissions that a redrive needs besides those on the dead-letter topic and the source topics.
fn permissions(transactional_id: &str) -> [(Operation, Resource<'_>); 3] {
    [
        (Operation::Read, Resource::topic(progress::TOPIC)),
        (Operation::Write, Resource::topic(progress::TOPIC)),
        (
            Operation::Write,
            Resource::transactional_id(transactional_id),
        ),
    ]
}

fn letter_topic(viewer: &Viewer, query: &ViewQuery) -> Result<Arc<TopicImage>, HttpError> {
    let topic = viewer.topic(Operation::Read, &query.name)?;

    if !topic.name.starts_with(DEAD_LETTER_PREFIX) {
        Err(invalid(format!(
            "the name of a dead-letter topic starts with `{DEAD_LETTER_PREFIX}`"
        )))
    } else if query.topic_id()?.is_some_and(|id| id != topic.id) {
        Err(invalid("the topic was recreated: load the page again"))
    } else {
        Ok(topic)
    }
}

/// Creates the topic if it is missing. Afterwards this broker has the current topics and ACLs.
async fn create_progress_topic(
    Viewer {
        broker, context, ..
    }: &Viewer,
) -> Result<(), HttpError> {
    let cluster = &broker.cluster;

    if cluster.topic(progress::TOPIC).is_none() {
        broker.admission.require_create(context, progress::TOPIC)?;
        let configs = [("cleanup.policy".to_owned(), "compact".to_owned())].into();
        let command =
            cluster.create_topic_command(progress::TOPIC.into(), (1, 0), configs, Vec::new());

        if let Err(refused) = cluster.execute(command, context.deadline).await
            && refused.reason != Reason::TopicExists
        {
            return Err(refused.into());
        }
    }

    cluster.confirmed_image(context.deadline).await?;
    Ok(())
}

fn row(letter: &ConsumedRecord, is_redriven: Option<bool>) -> LetterRow {
    let header = |name: &str| letter::header(letter, name).map(|text| format!("{text:.255}"));
    let origin = Origin::of(letter).map(|Origin { partition, offset }| LetterOrigin {
        topic: format!("{:.255}", partition.topic),
        partition: partition.partition.0,
        offset: offset.0,
    });

    LetterRow {
        partition: letter.partition.0,
        offset: letter.offset.0,
        time: letter.timestamp.get(),
        group: header("group"),
        origin,
        deliveries: header("delivery.count"),
        cause: header("message"),
        has_copy: letter::has_copy(letter),
        key: letter.key.as_deref().map(shortened),
        value: letter.value.as_deref().map(shortened),
        is_redriven,
    }
}

/// A redrive that stopped midway may have resent some of its letters.
fn audited_outcome(result: &Result<(), RedriveError<HttpError>>) -> Outcome {
    match result {
        Ok(()) => Outcome::Done,
        Err(RedriveError::NoLetter(..)) => Outcome::Failed,
        Err(RedriveError::Request(_) | RedriveError::Blocked(..)) => Outcome::Unknown,
    }
}

fn explain(error: RedriveError<HttpError>, records: u64) -> HttpError {
    let mut error = match error {
        RedriveError::Request(error) => error,
        RedriveError::NoLetter(partition, offset) => {
            not_found(format!("{partition} has no dead letter at offset {offset}"))
        }
        RedriveError::Blocked(partition, offset, obstacle) => {
            let letter = format!("{}@{offset}", partition.partition);

            invalid(match obstacle {
                Obstacle::Missing(why) => {
                    format!("letter {letter} cannot be redriven, because {why}")
                }
                Obstacle::Stale(why) => {
                    return invalid(format!(
                        "the redrive resent {records} of its records, and left out the stale letters. The first is \
                         {letter}: {why}. To dismiss the letter, run `raftline dlq redrive {} --letter {letter}`",
                        partition.topic
                    ));
                }
                Obstacle::Unverified { topic, why } => format!(
                    "the origin of letter {letter} in topic {topic} is not verified: {why}. If it is genuine, run \
                     `raftline dlq redrive {} --letter {letter} --to {topic}`",
                    partition.topic
                ),
            })
        }
    };

    error.message = format!(
        "the redrive stopped after {records} of its records: {}",
        error.message
    );
    error
}

fn invalid(why: impl Into<String>) -> HttpError {
    HttpError::unprocessable(422, why)
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<LetterPage>();
    types.add::<LetterChoice>();
    types.add::<RedriveReport>();
}
