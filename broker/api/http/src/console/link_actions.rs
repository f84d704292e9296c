//! Pauses, resumes, verifies and promotes a cluster link. The routes require `alter` on the cluster.

use super::links::{LinkProblem, problem, words};
use super::{Action, Body, Done, done};
use crate::json::HttpError;
use axum::Json;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftline_admin::operations::links::{PauseLink, PromoteLink, ResumeLink, VerifyLink};
use raftline_proto::link_api as pb;
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct ComparisonOrder {
    topic: String,
    partition: u32,
    /// Empty at first, and then the cursor of the previous response.
    cursor: String,
    /// Whether to also report the topics and groups that the link selects, but lacks.
    check_selection: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct ComparisonStep {
    done: bool,
    cursor: String,
    records: u64,
    difference_count: u64,
    /// The offset and the description of the first differences.
    differences: Vec<(u64, String)>,
    problems: Vec<LinkProblem>,
}

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct PromotionOrder {
    dry_run: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct PromotionStep {
    /// One of `blocked`, `ready`, `ending` and `done`.
    state: String,
    blockers: Vec<LinkProblem>,
    warnings: Vec<LinkProblem>,
    topics: usize,
    /// The transactions that were open when copying ended.
    aborted_transactions: u64,
    /// The offsets that the source has beyond the copy.
    late_records: u64,
}

pub(super) async fn pause(Action(viewer, query): Action) -> Done {
    let request = pb::PauseLinkRequest { name: query.name };

    let result = viewer.call(PauseLink(request)).await;
    Ok(done(result?))
}

/// Resumes a link, and makes its stopped partitions try again. It never accepts a gap.
pub(super) async fn resume(Action(viewer, query): Action) -> Done {
    let request = pb::ResumeLinkRequest {
        name: query.name,
        ..<_>::default()
    };

    let result = viewer.call(ResumeLink(request)).await;
    Ok(done(result?))
}

/// Compares the next part of one partition with the source.
pub(super) async fn verify(
    Action(viewer, query): Action,
    body: Body<ComparisonOrder>,
) -> Done<ComparisonStep> {
    let order = body?.0;
    let cursor = STANDARD
        .decode(&order.cursor)
        .map_err(|_| HttpError::malformed("the cursor must be that of the previous response"))?;

    let request = pb::VerifyLinkRequest {
        name: query.name,
        topic: order.topic,
        partition: order.partition,
        cursor: cursor.into(),
        check_selection: order.check_selection,
    };
    let step = viewer.call(VerifyLink(request)).await?;

    let mut differences = Vec::new();
    for difference in step.differences {
        differences.push((difference.offset, difference.message));
    }

    Ok(Json(ComparisonStep {
        done: step.done,
        cursor: STANDARD.encode(&step.cursor),
        records: step.compared_records,
        difference_count: step.difference_count,
        differences,
        problems: step.problems.iter().map(problem).collect(),
    }))
}

/// Promotes the whole link. The page repeats the request while the state is `ending`.
pub(super) async fn promote(
    Action(viewer, query): Action,
    body: Body<PromotionOrder>,
) -> Done<PromotionStep> {
    let order = body?.0;
    let request = pb::CutoverRequest {
        name: query.name,
        dry_run: order.dry_run,
        ..<_>::default()
    };
    let step = viewer.call(PromoteLink(request)).await?;

    Ok(Json(PromotionStep {
        state: words(step.state().as_str_name(), "CUTOVER_STATE_"),
        blockers: step.blockers.iter().map(problem).collect(),
        warnings: step.warnings.iter().map(problem).collect(),
        topics: step.topics.len(),
        aborted_transactions: total(&step.aborted_transactions),
        late_records: total(&step.late_records),
    }))
}

fn total(counts: &[pb::PartitionCount]) -> u64 {
    counts
        .iter()
        .map(|partition| partition.count)
        .fold(0, u64::saturating_add)
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<ComparisonOrder>();
    types.add::<ComparisonStep>();
    types.add::<PromotionOrder>();
    types.add::<PromotionStep>();
}
