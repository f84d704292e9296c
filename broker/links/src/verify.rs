//! `link verify`: compares the committed records of one partition with the source, a part in each call.
//!
//! The cursor holds all state, so any broker can continue a comparison. Both logs are read from their leaders.

mod comparison;
mod cursor;
mod limits;
mod logs;
mod page;

use crate::context::LinkContext;
use crate::missing::log_starts::CopyStart;
use crate::missing::{RECORDS_MISSING, names};
use crate::problems::{
    Problem, Problems, Severity, error, source_error, unavailable, unreachable_source,
};
use crate::settings::{Job, Selection};
use comparison::Comparison;
use cursor::{Cursor, Scope};
use limits::{CALL_TIME, CALLS_MAX, CATCH_UP_POLL_PAUSE, CATCH_UP_WAIT, PAGES_MAX};
use logs::Logs;
use raftline_admin::links::LinkError;
use raftline_common::untrusted::excerpt;
use raftline_kafka_client::OffsetKind;
use raftline_proto::ids::Offset;
use raftline_proto::link_api::{VerifyLinkRequest, VerifyLinkResponse};
use raftline_proto::links::{CopyPhase, LinkPhase, LinkRecord};
use raftline_proto::time::Timestamp;
use std::sync::Arc;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Continues the comparison at the request's cursor, or starts one.
pub(crate) async fn run(
    context: &LinkContext,
    request: VerifyLinkRequest,
) -> Result<VerifyLinkResponse, LinkError> {
    let worker = Worker(Arc::new(CALLS.acquire().await.map_err(|_| stopping())?));
    let (link, _) = context.link(&request.name).await?;

    let not_linked = || {
        LinkError::Invalid(format!(
            "partition {} of topic {} is not part of link `{}`",
            request.partition,
            excerpt(&request.topic),
            link.name
        ))
    };
    let topic = context
        .broker
        .cluster
        .topic(&request.topic)
        .ok_or_else(not_linked)?;
    let topic_link = topic
        .link
        .as_ref()
        .filter(|own| own.link == link.name)
        .ok_or_else(not_linked)?;
    let partition = topic
        .partitions
        .get(request.partition as usize)
        .ok_or_else(not_linked)?;
    let scope = Scope {
        topic_id: topic.id.0,
        partition: request.partition,
        generation: topic_link.generation,
    };

    let mut problems = Problems::default();
    if request.check_selection && request.cursor.is_empty() {
        let outcome = Box::pin(check_selection(context, &link, &mut problems)).await;
        outcome.map_err(source_error)?;
    }

    let place = format!("{}/{}", topic.name, request.partition);
    let comparing = async {
        let opening = Logs::open(context, &link, &topic, request.partition, partition.group);
        let logs = Box::pin(opening).await?;
        Box::pin(compare(context, &worker, logs, request, scope)).await
    };

    // A topic that the source has deleted or hides must not prevent the comparison of the others.
    let mut response = match comparing.await {
        Err(LinkError::Source(cause)) => {
            let next_step = format!("See `raftline link describe {}`", link.name);
            problems.add(error("not_verified", &place, cause, &next_step));

            VerifyLinkResponse {
                done: true,
                ..VerifyLinkResponse::default()
            }
        }
        outcome => outcome?,
    };

    response.problems = problems.to_api();
    Ok(response)
}

/// Compares the next pages.
async fn compare(
    context: &LinkContext,
    worker: &Worker,
    mut logs: Logs<'_>,
    request: VerifyLinkRequest,
    scope: Scope,
) -> Result<VerifyLinkResponse, LinkError> {
    let mut comparison = if request.cursor.is_empty() {
        Box::pin(start(context, &mut logs, &request, scope)).await?
    } else {
        let cursor = worker
            .run(move || Cursor::decode(&request.cursor, scope))
            .await?;
        Comparison::new(cursor)
    };

    let started = context.broker.clock.monotonic();
    for pages in 0..PAGES_MAX {
        let Some((side, from)) = comparison.wanted() else {
            break;
        };
        // The position advances only after a page of each side.
        if pages >= 2 && context.broker.clock.monotonic().since(started) >= CALL_TIME {
            break;
        }

        let fetched = Box::pin(logs.read(side, from, comparison.cursor.offsets.end)).await?;
        comparison = worker
            .run(move || {
                comparison.accept(side, fetched.into_page(side, comparison.cursor.salt)?);
                Ok(comparison)
            })
            .await?;
    }

    worker.run(move || Ok(comparison.into_response())).await
}

/// Reports the topics and groups that the link selects, but lacks.
async fn check_selection(
    context: &LinkContext,
    link: &LinkRecord,
    problems: &mut Problems,
) -> Result<(), Problem> {
    let selection = Selection::of(link).await.map_err(unavailable)?;
    let source = context.source(link).map_err(unreachable_source)?;
    let job = Job {
        context,
        link,
        selection: &selection,
        source: &source,
    };

    names::check_copies(job, problems).await?;
    names::check_topics(job, Severity::Error, problems).await?;
    names::check_groups(job, Severity::Error, problems).await
}

/// Chooses the offsets to compare: those that the link copied, and that both sides still have and have decided. Reports
/// the differences outside those offsets.
async fn start(
    context: &LinkContext,
    logs: &mut Logs<'_>,
    request: &VerifyLinkRequest,
    scope: Scope,
) -> Result<Comparison, LinkError> {
    let goal = Box::pin(wait_for_copy(context, logs, request)).await?;

    // The copy's end is read first. The phase then shows whether it can include local records, and the source's end
    // cannot be lower unless the source has lost records.
    let copied = logs.target_offsets().await?;
    context.confirmed_image().await?;

    let changing =
        || LinkError::Unavailable("the topic's link or leader is changing: try again".to_owned());
    let topic = context
        .broker
        .cluster
        .topic(&request.topic)
        .ok_or_else(changing)?;
    let link = topic.link.as_ref().ok_or_else(changing)?;
    let copied_end = match link.phase {
        CopyPhase::Copying => copied.end,
        CopyPhase::Ending(_) => return Err(changing()),
        CopyPhase::Ended(_) => link
            .end_offsets
            .get(request.partition as usize)
            .map_or(0, |end| end.0),
    };
    let is_behind = link.phase == CopyPhase::Copying && copied_end < goal;
    if copied_end == 0 && !is_behind {
        // This includes a partition that was added after the promotion, which the source does not have.
        return Ok(Comparison::new(Cursor::new(scope, 0..0, 0)));
    }

    let source_start = logs.source_offset(OffsetKind::Earliest).await?;
    let source_stable = logs.source_offset(OffsetKind::LastStable).await?;
    let source_end = logs.source_offset(OffsetKind::HighWatermark).await?;
    let up_to = copied_end.min(source_stable);
    let from = copied.start.max(source_start).min(up_to);

    let mut cursor = Cursor::new(scope, from..up_to, rand::random());
    cursor.is_compacted = logs.is_compacted().await?;

    let mut comparison = Comparison::new(cursor);
    if source_start < copied.start
        && let Some(start) = CopyStart::of(&topic, request.partition, Offset(copied.start))
        && let Some(offset) =
            Box::pin(logs.first_missing(start, Timestamp(context.now_ms()))).await?
    {
        let message = "the source has records from here to the start of the copy, which lacks them";
        comparison.report(offset.0, (RECORDS_MISSING, message));
    }

    if is_behind {
        let message = "the source has records from here on, which the link has not copied";
        comparison.report(copied_end.max(source_start), ("not_copied", message));
    }

    if source_end < copied_end {
        comparison.report(
            source_end,
            (
                "source_end",
                "the source's log ends here, before the end of the copied records",
            ),
        );
    }
    Ok(comparison)
}

/// Gives a running link a moment to copy the records that the source has now. Returns the offset after them, or zero if
/// the source has none or the topic is no longer copied.
async fn wait_for_copy(
    context: &LinkContext,
    logs: &mut Logs<'_>,
    request: &VerifyLinkRequest,
) -> Result<u64, LinkError> {
    let (link, image) = context.link(&request.name).await?;
    let topic = image.topics.named(&request.topic);
    let phase = topic.and_then(|topic| Some(topic.link.as_ref()?.phase));
    if phase != Some(CopyPhase::Copying) {
        return Ok(0);
    }

    let goal = logs.source_offset(OffsetKind::LastStable).await?;
    if goal <= logs.source_offset(OffsetKind::Earliest).await? {
        return Ok(0);
    }

    let clock = context.broker.clock;
    let deadline = clock.after(CATCH_UP_WAIT);
    while link.phase == LinkPhase::Active
        && clock.monotonic() < deadline
        && logs.target_offsets().await?.end < goal
    {
        tokio::time::sleep(CATCH_UP_POLL_PAUSE).await;
    }

    Ok(goal)
}

/// The permission to compare. A blocking thread keeps it until its work ends, even if the call was cancelled.
struct Worker(Arc<SemaphorePermit<'static>>);

impl Worker {
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, LinkError> + Send + 'static,
    ) -> Result<T, LinkError> {
        let permit = Arc::clone(&self.0);
        let task = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            work()
        });

        task.await.map_err(|_| stopping())?
    }
}

fn stopping() -> LinkError {
    LinkError::Unavailable("the broker is shutting down".to_owned())
}

static CALLS: Semaphore = Semaphore::const_new(CALLS_MAX);

#[cfg(test)]
mod tests;
