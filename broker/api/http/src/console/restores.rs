//! Restores a topic from a backup, and reports the progress.

use super::{Action, Body, Done, ViewQuery, ViewResult, Viewer};
use axum::Json;
use raftline_admin::operations::backups::{DescribeTopicRestore, RestoreTopic};
use raftline_proto::backup_api as pb;
use raftline_services::inquiry::json_text;
use serde::{Deserialize, Serialize};

#[derive(Deserialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(deny_unknown_fields)]
pub(super) struct RestoreOrder {
    backup: String,
    new_name: String,
    with_groups: bool,
    dry_run: bool,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub(super) struct RestorePlan {
    topic: String,
    backup: String,
    /// The time of the backup.
    time: i64,
    warnings: Vec<String>,
}

#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
struct RestoreProgress {
    backup: String,
    done: bool,
    offsets_done: u64,
    offsets_total: u64,
    errors: Vec<String>,
    losses: Vec<String>,
}

/// Starts to restore the backup's topic `name`, or only checks that it can be restored.
pub(super) async fn start(
    Action(viewer, query): Action,
    body: Body<RestoreOrder>,
) -> Done<RestorePlan> {
    let order = body?.0;
    let request = pb::RestoreTopicRequest {
        topic: query.name,
        new_name: order.new_name,
        backup_id: order.backup,
        with_groups: order.with_groups,
        dry_run: order.dry_run,
        ..<_>::default()
    };
    let started = viewer.call(RestoreTopic(request)).await?;

    let backup = started.backup.unwrap_or_default();
    Ok(Json(RestorePlan {
        topic: started.topic,
        backup: backup.id,
        time: backup.time_ms,
        warnings: started.warnings,
    }))
}

pub(super) async fn describe(viewer: &Viewer, query: &ViewQuery) -> ViewResult {
    let request = pb::DescribeTopicRestoreRequest {
        topic: query.name.clone(),
    };
    let restore = viewer.call(DescribeTopicRestore(request)).await?;

    Ok(json_text(&RestoreProgress {
        backup: restore.backup_id,
        done: restore.done,
        offsets_done: restore.offsets_done,
        offsets_total: restore.offsets_total,
        errors: restore.errors,
        losses: restore.losses,
    }))
}

#[cfg(test)]
pub(super) fn declare(types: &mut super::typescript::Declarations) {
    types.add::<RestoreOrder>();
    types.add::<RestorePlan>();
    types.add::<RestoreProgress>();
}
