//! Lists, describes and aborts transactions.

use super::{Action, Done, ViewQuery, ViewResult, Viewer, done, list_view, unavailable};
use crate::json::HttpError;
use raftline_coordinators::transactions::record::TransactionState;
use raftline_coordinators::transactions::types::TransactionError;
use raftline_proto::access::{Operation, Resource};
use raftline_proto::time::Timestamp;
use raftline_services::transactions::Reach;
use serde_json::json;

/// Lists the visible transactional ids, with open transactions first.
pub(super) async fn list(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let listed = viewer
        .broker
        .transactions
        .list(Vec::new(), Reach::Anywhere)
        .await;
    let mut all =
        listed.map_err(|_| unavailable("a transaction coordinator did not answer: try again"))?;

    all.retain(|it| {
        it.id.contains(&query.filter)
            && viewer.may(Operation::Describe, Resource::transactional_id(&it.id))
    });
    all.sort_by_key(|it| !it.state.is_open());

    let (total, shown) = query.window(all);
    let rows = shown.into_iter().map(|it| json!({
        "name": it.id, "state": it.state.name(), "producer": it.producer.id.0.to_string(), "epoch": it.producer.epoch,
        "started": it.started.map(Timestamp::get),
    }));
    Ok(list_view(rows, json!({ "total": total })))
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

    let rows = shown
        .into_iter()
        .map(|it| json!({ "topic": it.topic, "partition": it.partition }));
    Ok(list_view(
        rows,
        json!({
            "total": total, "state": found.state.name(), "producer": found.producer.id.0.to_string(), "epoch": found.producer.epoch,
            "started": found.started.map(Timestamp::get), "timeout_ms": u64::try_from(found.timeout.as_millis()).ok(),
            "may_abort": found.state == TransactionState::Ongoing && viewer.may(Operation::Write, id),
        }),
    ))
}

pub(super) async fn abort(Action(viewer, query): Action) -> Done {
    viewer.require(Operation::Write, Resource::transactional_id(&query.name))?;
    viewer
        .broker
        .transactions
        .abort(&query.name)
        .await
        .map(done)
        .map_err(refusal)
}

fn refusal(error: TransactionError) -> HttpError {
    match error {
        TransactionError::InvalidState => {
            HttpError::unprocessable(422, "nothing was aborted: no transaction is ongoing")
        }
        error if error.is_retriable() => unavailable(error.message()),
        error => HttpError::unprocessable(422, error.message()),
    }
}
