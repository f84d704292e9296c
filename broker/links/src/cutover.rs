//! Promotion and failover. A request moves topics to the phase `Ending`, their leaders close the copies, and the
//! controller makes the topics writable. All progress is in the metadata and the logs, so any broker can continue.

use crate::context::{LinkContext, Mode, concurrently};
use crate::description::cutover_topic;
use crate::limits::{CUTOVER_CHECK_TIMEOUT, END_OFFSETS_AT_ONCE};
use crate::problems::{
    Problem, Problems, Severity, WAIT, error, unavailable, unreachable_source, warning,
};
use crate::promotion::{self, Scope};
use crate::settings::{Job, Selection};
use crate::statuses::Statuses;
use crate::{missing, topics};
use raftline_admin::links::LinkError;
use raftline_admin::links::status::CopyState;
use raftline_kafka_client::{OffsetKind, TopicPartition};
use raftline_proto::link_api::{CutoverRequest, CutoverResponse, CutoverState, PartitionCount};
use raftline_proto::links::{CopyPhase, Cutover, LinkPhase, LinkRecord};
use raftline_shard::image::TopicImage;
use raftline_shard::limits::LINK_COMMAND_TOPICS_MAX;
use raftline_shard::topic_configs::tables::is_table;
use raftline_shard::types::LinkAction;
use std::sync::Arc;
use tokio::time::timeout;

/// Begins a cutover if it has not begun and nothing blocks it, and reports its state.
pub(crate) async fn run(
    context: &LinkContext,
    request: CutoverRequest,
    cutover: Cutover,
) -> Result<CutoverResponse, LinkError> {
    let mut problems = Problems::default();
    let unstarted = Box::pin(try_to_begin(context, &request, cutover, &mut problems)).await?;

    let (link, image) = context.link(&request.name).await?;
    let selected = topics::named(&image, &link, &request.topics)?;
    let statuses = Statuses::gather(context, &image, Some(&link.name)).await;
    let mut response = progress(&selected, &statuses, context.now_ms());

    let is_ending = selected.iter().any(|topic| topic.is_linked());
    let state = unstarted.unwrap_or(if is_ending {
        CutoverState::Ending
    } else {
        CutoverState::Done
    });
    response.set_state(state);

    if state == CutoverState::Done && cutover == Cutover::Promotion {
        let reading = Box::pin(timeout(
            CUTOVER_CHECK_TIMEOUT,
            late_records(context, &link, &selected, &mut response.late_records),
        ));
        if reading.await != Ok(true) {
            let message = "the source did not report all end offsets, so late records may be missing from this report";
            problems.add(warning(
                "late_records_unknown",
                "",
                message,
                "Run the command again",
            ));
        }
    }

    if state == CutoverState::Ending
        && let Some(report) = statuses.reports.get(&link.name)
    {
        for problem in report
            .problems
            .iter()
            .filter(|problem| problem.code == TABLE_INCOMPLETE)
        {
            problems.add(problem.clone());
        }
    }

    for problem in problems.list() {
        match problem.severity {
            Severity::Error => response.blockers.push(problem.into()),
            Severity::Warning => response.warnings.push(problem.into()),
            Severity::Note => {}
        }
    }
    Ok(response)
}

/// Makes those of the ending topics writable whose partitions are all closed.
pub(crate) async fn finish(
    context: &LinkContext,
    link: &LinkRecord,
    ending: &[Arc<TopicImage>],
    statuses: &Statuses,
    problems: &mut Problems,
) {
    // A table is checked again, because its copy may have grown since the cutover began.
    let checking = concurrently(ending.to_vec(), move |topic: Arc<TopicImage>| async move {
        let ends = statuses.closed_ends(&topic)?;
        let checked = check_table(context, &topic).await;
        Some(checked.map(|()| (topic.linked_topic(), ends)))
    });

    // The topics that do not fit into one command are left for the next call.
    let mut topics = Vec::new();
    let mut offset_count = 0;
    for outcome in checking.await.into_iter().flatten() {
        if let Some((topic, ends)) = problems.note(outcome) {
            offset_count += ends.len();
            if topics.is_empty()
                || (offset_count <= END_OFFSETS_AT_ONCE && topics.len() < LINK_COMMAND_TOPICS_MAX)
            {
                topics.push((topic, ends));
            }
        }
    }

    if !topics.is_empty() {
        let outcome = context
            .change(link, LinkAction::FinishCutover { topics }, Mode::Apply)
            .await;
        problems.note(outcome.map_err(|refused| unavailable(refused.text)));
    }
}

/// Returns the state to report if the cutover has not begun.
async fn try_to_begin(
    context: &LinkContext,
    request: &CutoverRequest,
    cutover: Cutover,
    problems: &mut Problems,
) -> Result<Option<CutoverState>, LinkError> {
    let mode = Mode::of(request.dry_run);
    let (link, image) = context.link(&request.name).await?;
    let scope = Scope {
        image: &image,
        topics: topics::copying(topics::named(&image, &link, &request.topics)?),
        ends_link: request.topics.is_empty(),
        accepts_missing: request.accept_missing,
    };
    if scope.topics.is_empty() && (!scope.ends_link || link.phase == LinkPhase::Ended) {
        return Ok(None);
    }

    let checking = concurrently(
        scope.topics.clone(),
        move |topic: Arc<TopicImage>| async move { check_table(context, &topic).await },
    );
    for outcome in checking.await {
        problems.note(outcome);
    }

    match cutover {
        Cutover::Promotion => {
            let outcome = Box::pin(prepare_promotion(context, &link, &scope, mode, problems)).await;
            problems.note(outcome);
        }
        Cutover::Failover => {
            if link.phase == LinkPhase::Paused {
                problems.add(warning(
                    LINK_PAUSED,
                    "",
                    "the link is paused, so its last known state may be old, and the source may have more records",
                    "If the source is reachable, resume the link and let it catch up before a failover",
                ));
            }

            Box::pin(missing::warn_of_known(context, &link, &scope, problems)).await;
        }
    }

    if problems.has_errors() {
        return Ok(Some(CutoverState::Blocked));
    }
    if mode == Mode::DryRun {
        return Ok(Some(CutoverState::Ready));
    }

    begin(context, &link, &scope, cutover).await?;
    Ok(None)
}

async fn prepare_promotion(
    context: &LinkContext,
    link: &LinkRecord,
    scope: &Scope<'_>,
    mode: Mode,
    problems: &mut Problems,
) -> Result<(), Problem> {
    if link.phase == LinkPhase::Paused {
        return Err(error(
            LINK_PAUSED,
            "",
            "the link is paused",
            "Resume the link, or fail over",
        ));
    }

    let selection = Selection::of(link).await.map_err(unavailable)?;
    let source = context.source(link).map_err(unreachable_source)?;
    let job = Job {
        context,
        link,
        selection: &selection,
        source: &source,
    };

    promotion::prepare(job, scope, mode, problems).await
}

async fn begin(
    context: &LinkContext,
    link: &LinkRecord,
    scope: &Scope<'_>,
    cutover: Cutover,
) -> Result<(), LinkError> {
    let mut remaining: Vec<_> = scope
        .topics
        .iter()
        .map(|topic| topic.linked_topic())
        .collect();
    loop {
        let topics = remaining.split_off(remaining.len().saturating_sub(LINK_COMMAND_TOPICS_MAX));
        let ends_link = scope.ends_link && remaining.is_empty();
        let action = LinkAction::BeginCutover {
            cutover,
            topics,
            ends_link,
        };

        if let Err(refused) = context.change(link, action, Mode::Apply).await {
            let image = context.confirmed_image().await?;
            let has_new_topic = topics::of_link(&image, link)
                .iter()
                .any(|topic| scope.image.topics.get(topic.id).is_none());
            if has_new_topic {
                return Err(LinkError::Unavailable(
                    "the link has just created another topic: try again".to_owned(),
                ));
            }
            return Err(refused.into());
        }

        if remaining.is_empty() {
            return Ok(());
        }
    }
}

/// Requires that a table's copy is a state which the source once had. Other topics pass.
async fn check_table(context: &LinkContext, topic: &TopicImage) -> Result<(), Problem> {
    if !is_table(&topic.configs) {
        return Ok(());
    }

    timeout(
        CUTOVER_CHECK_TIMEOUT,
        Box::pin(context.broker.tables.check_linked(topic)),
    )
    .await
    .map_err(|_| {
        error(
            TABLE_INCOMPLETE,
            &topic.name,
            "the check of the table's copy timed out",
            WAIT,
        )
    })?
    .map_err(|cause| {
        error(
            TABLE_INCOMPLETE,
            &topic.name,
            cause,
            "Wait for the copy, or delete the table",
        )
    })
}

fn progress(selected: &[Arc<TopicImage>], statuses: &Statuses, now_ms: i64) -> CutoverResponse {
    let mut response = CutoverResponse::default();
    for topic in selected {
        response.topics.push(cutover_topic(topic, statuses, now_ms));

        for (partition, status) in statuses.of_topic(topic) {
            let mut is_closed = !topic.is_linked();
            if let Some(status) = status
                && let CopyState::Closed {
                    aborted_transactions,
                } = status.state
            {
                is_closed = true;
                if aborted_transactions > 0 {
                    response.aborted_transactions.push(PartitionCount {
                        topic: topic.name.clone(),
                        partition,
                        count: aborted_transactions.into(),
                    });
                }
            }

            response.partitions += 1;
            response.closed_partitions += u32::from(is_closed);
        }
    }

    response
}

/// Lists the source's offsets beyond the ends of promoted topics. Returns whether every partition was compared.
async fn late_records(
    context: &LinkContext,
    link: &LinkRecord,
    selected: &[Arc<TopicImage>],
    late: &mut Vec<PartitionCount>,
) -> bool {
    let Ok(source) = context.source(link) else {
        return false;
    };
    let Ok(ends) = source
        .list_offsets(
            &topics::source_partitions(selected),
            OffsetKind::HighWatermark,
        )
        .await
    else {
        return false;
    };

    let mut is_complete = true;
    for topic in selected {
        let Some(state) = topic
            .link
            .as_deref()
            .filter(|state| state.phase == CopyPhase::Ended(Cutover::Promotion))
        else {
            continue;
        };

        for (partition, copied_end) in (0..).zip(&state.end_offsets) {
            match ends.get(&TopicPartition::new(topic.name.as_str(), partition)) {
                Some(Ok(end)) if end > copied_end => late.push(PartitionCount {
                    topic: topic.name.clone(),
                    partition,
                    count: end.since(*copied_end),
                }),
                Some(Ok(_)) => {}
                Some(Err(_)) | None => is_complete = false,
            }
        }
    }

    is_complete
}

const LINK_PAUSED: &str = "link_paused";
const TABLE_INCOMPLETE: &str = "table_incomplete";
