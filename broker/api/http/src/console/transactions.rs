//! Lists and describes transactions.

use super::{ViewQuery, ViewResult, Viewer, list_view, unavailable};
use crate::json::HttpError;
use raftline_collections::Order;
use raftline_coordinators::transactions::record::TransactionState;
use raftline_coordinators::transactions::types::TransactionError;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::time::Timestamp;
use raftline_services::transactions::Reach;
use serde::Serialize;

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TransactionRow {
    name: String,
    state: String,
    producer: String,
    epoch: u16,
    started: Option<i64>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TransactionListFacts {
    total: usize,
    /// Whether the viewer may describe every transactional id. It ignores the filter, which could otherwise probe names.
    sees_all: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TransactionSummary {
    total: usize,
    state: String,
    producer: String,
    epoch: u16,
    started: Option<i64>,
    timeout_ms: Option<u64>,
    may_abort: bool,
    /// Whether the viewer may describe every topic of the transaction.
    sees_all: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct TransactionPartition {
    topic: String,
    partition: i32,
}

/// Lists the visible transactional ids, with open transactions first.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let listed = viewer
        .broker
        .transactions
        .list(Vec::new(), Reach::Anywhere)
        .await;
    let mut all =
        listed.map_err(|_| unavailable("a transaction coordinator did not answer: try again"))?;

    let count = all.len();
    all.retain(|it| viewer.may(Operation::Describe, Resource::transactional_id(&it.id)));
    let sees_all = all.len() == count;

    all.retain(|it| it.id.contains(&query.filter));
    all.order_by_key(|it| !it.state.is_open());

    let (total, shown) = query.window(all);
    let rows = shown.into_iter().map(|it| TransactionRow {
        name: it.id,
        state: it.state.name().to_owned(),
        producer: it.producer.id.0.to_string(),
        epoch: it.producer.epoch,
        started: it.started.map(Timestamp::get),
    });
    Ok(list_view(rows, TransactionListFacts { total, sees_all }))
}

pub(super) async fn describe(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let Viewer {
        broker, context, ..
    } = viewer;
    let id = Resource::transactional_id(&query.name);
    viewer.require(Operation::Describe, id)?;

    let found = broker
        .transactions
        .describe(&query.name, Reach::Anywhere)
        .await
        .map_err(refusal)?;
    let (total, shown) = query.window(
        found
            .participants
            .iter()
            .filter(|it| broker.admission.may_see_topic(context, &it.topic)),
    );

    let rows = shown.into_iter().map(|it| TransactionPartition {
        topic: it.topic.clone(),
        partition: it.partition,
    });
    Ok(list_view(
        rows,
        TransactionSummary {
            total,
            state: found.state.name().to_owned(),
            producer: found.producer.id.0.to_string(),
            epoch: found.producer.epoch,
            started: found.started.map(Timestamp::get),
            timeout_ms: u64::try_from(found.timeout.as_millis()).ok(),
            sees_all: total == found.participants.len(),
            may_abort: found.state == TransactionState::Ongoing && viewer.may(Operation::Write, id),
        },
    ))
}

fn refusal(error: TransactionError) -> HttpError {
    match error {
        error if error.is_retriable() => unavailable(error.message()),
        error => HttpError::unprocessable(422, error.message()),
    }
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<TransactionRow>();
    types.add::<TransactionListFacts>();
    types.add::<TransactionSummary>();
    types.add::<TransactionPartition>();
}
