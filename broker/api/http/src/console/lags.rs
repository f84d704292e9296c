//! Measures the lag of many consumer groups, or the backlog of many share groups, with bounded work.
//!
//! A survey does not depend on the viewer, so all pages share it. It keeps each topic's lag apart, and permissions
//! are applied when those are summed.

use super::{ViewQuery, Viewer, groups, shares};
use crate::json::HttpError;
use crate::limits::{
    LAG_AGE_MAX, LAG_GROUPS_AT_ONCE, LAG_GROUPS_MAX, LAG_OFFSETS_MAX, LAG_SURVEY_TIMEOUT,
};
use raftline_admin::lag::{Lag, LagGap};
use raftline_collections::Order;
use raftline_proto::access::{Operation, Resource};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

/// The lag of each group that was measured.
pub(super) type LagSurvey = BTreeMap<String, TopicLags>;

/// One group's lag, by topic.
pub(super) type TopicLags = BTreeMap<String, Lag>;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum GroupKind {
    Consumer,
    Share,
}

/// A group to measure.
#[derive(Clone)]
pub(super) struct SurveyedGroup {
    pub name: String,
    pub members: u32,
}

/// Returns a survey that covers the groups whose names contain `filter`. `all` must not depend on the viewer.
pub(super) async fn survey(
    viewer: &Viewer,
    kind: GroupKind,
    all: Vec<SurveyedGroup>,
    filter: &str,
) -> Arc<LagSurvey> {
    let wanted: Vec<_> = all
        .iter()
        .filter(|it| {
            it.name.contains(filter) && viewer.may(Operation::Describe, Resource::group(&it.name))
        })
        .take(LAG_GROUPS_AT_ONCE + 1)
        .cloned()
        .collect();
    if wanted.len() <= LAG_GROUPS_AT_ONCE {
        return Arc::new(Box::pin(measure(viewer, kind, wanted)).await);
    }

    let now = viewer.broker.clock.monotonic();
    let measuring = Box::pin(measure(viewer, kind, all));
    viewer
        .console
        .lags
        .get_within(LAG_AGE_MAX, now, kind, measuring)
        .await
}

/// Sums a group's lag in the topics that the viewer may see.
pub(super) fn total(viewer: &Viewer, group: &str, topics: Option<&TopicLags>) -> Lag {
    if !viewer.may(Operation::Describe, Resource::group(group)) {
        return Lag::unknown(LagGap::Hidden);
    }
    let Some(topics) = topics else {
        return Lag::unknown(LagGap::Unmeasured);
    };

    let mut total = Lag::default();
    for (topic, lag) in topics {
        if viewer.may(Operation::Describe, Resource::topic(topic)) {
            total.include(*lag);
        } else {
            total.include(Lag::unknown(LagGap::Hidden));
        }
    }

    total
}

/// Sorts rows that are in the order of their names. `figures` returns a row's members and lag.
pub(super) fn sort<Row>(
    rows: &mut [Row],
    query: &ViewQuery,
    figures: fn(&Row) -> (u32, Option<u64>),
) -> Result<(), HttpError> {
    match query.sort.trim_start_matches('-') {
        "" | "name" => {}
        "members" => rows.order_by_key(|row| figures(row).0),
        "lag" => rows.order_by_key(|row| figures(row).1),
        _ => {
            return Err(HttpError::malformed(
                "the parameter `sort` must be name, members or lag, with an optional leading minus sign",
            ));
        }
    }

    if query.sort.starts_with('-') {
        rows.reverse();
    }

    Ok(())
}

/// Measures groups until a limit is reached, those with members first. Each partition's end is looked up only once.
async fn measure(viewer: &Viewer, kind: GroupKind, mut all: Vec<SurveyedGroup>) -> LagSurvey {
    all.order_by_key(|it| it.members == 0);
    all.truncate(LAG_GROUPS_MAX);

    let mut survey = LagSurvey::new();
    let measuring = async {
        let mut ends = HashMap::new();
        let mut bounds = HashMap::new();
        let mut offsets = 0;

        for some in all.chunks(LAG_GROUPS_AT_ONCE) {
            offsets += match kind {
                GroupKind::Consumer => groups::measure(viewer, some, &mut ends, &mut survey).await,
                GroupKind::Share => shares::measure(viewer, some, &mut bounds, &mut survey).await,
            };
            if offsets >= LAG_OFFSETS_MAX {
                break;
            }
        }
    };

    // After a timeout, the remaining groups are shown as unmeasured.
    let _timed_out = tokio::time::timeout(LAG_SURVEY_TIMEOUT, measuring).await;
    survey
}
