//! `raftline topic restore`: starts a topic's restore from a backup, and follows it. The brokers do the work.

use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{self, note, printable};
use crate::support::progress::Progress;
use crate::support::{time, timeouts};
use anyhow::Context;
use clap::Args;
use raftline_client::{Admin, BackupCalls};
use raftline_proto::backup_api as pb;
use serde_json::{Value, json};
use std::time::Duration;

/// The options of `raftline topic restore`.
#[derive(Debug, Args)]
pub struct RestoreTopicArgs {
    /// Topic name in the backup.
    name: String,
    /// Use the last consistent backup at or before this time [default: the newest backup that has the topic].
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = time::parse_flag)]
    at: Option<i64>,
    /// Use this backup (see `raftline backup list`).
    #[arg(long, value_name = "ID", conflicts_with = "at")]
    backup: Option<String>,
    /// Name of the new topic [default: NAME].
    #[arg(long = "as", value_name = "NEW")]
    new_name: Option<String>,
    /// Leave out a partition's records from this offset on. The offset must not be inside a batch. May be repeated.
    #[arg(long, value_name = "PARTITION=OFFSET", value_parser = parse_limit)]
    before_offset: Vec<pb::RestoreLimit>,
    /// Also restore the offsets of the consumer groups that have no members.
    #[arg(long)]
    with_groups: bool,
    /// Show the backup and the offsets without restoring them.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(common: &GlobalOptions, args: RestoreTopicArgs) -> anyhow::Result<()> {
    let request = pb::RestoreTopicRequest {
        topic: args.name,
        new_name: args.new_name.unwrap_or_default(),
        backup_id: args.backup.unwrap_or_default(),
        at_ms: args.at,
        limits: args.before_offset,
        with_groups: args.with_groups,
        dry_run: args.dry_run,
    };
    let client = timeouts::bounded(common, common.client()).await?;
    let calls = client.admin().backup_calls();

    let plan = calls.restore_topic(&request).await?;
    for warning in &plan.warnings {
        note(&format!("warning: {}", printable(warning)));
    }

    let mut losses = Vec::new();
    if !request.dry_run {
        losses = follow(&calls, &plan.topic)
            .await
            .context("the restore has begun, but its progress is unknown")?;
    }
    print_outcome(common, &request, plan, &losses)?;

    require!(
        losses.is_empty(),
        Code::CorruptData,
        "the topic was restored without the lost records. To get them, put their objects back or choose another \
         backup, and restore again. If the original topic still has them, `raftline bucket verify --repair` uploads \
         them for the next backup"
    );
    Ok(())
}

/// Returns the progress of a topic's running restore, for `topic describe`. Returns `None` also without `describe` on
/// the cluster, and if the answer takes longer than `wait`.
pub(super) async fn running(
    admin: &Admin,
    topic: &str,
    wait: Duration,
) -> Option<pb::DescribeTopicRestoreResponse> {
    let calls = admin.backup_calls();
    let request = pb::DescribeTopicRestoreRequest {
        topic: topic.to_owned(),
    };

    match tokio::time::timeout(wait, calls.describe_topic_restore(&request)).await {
        Ok(Ok(state)) if !state.done => Some(state),
        Ok(_) | Err(_) => None,
    }
}

pub(super) fn progress_text(state: &pb::DescribeTopicRestoreResponse) -> String {
    let mut text = format!(
        "This topic is being restored from backup {}, so it is read-only. Restored {} of {} offsets.\n",
        state.backup_id,
        output::count(state.offsets_done),
        output::count(state.offsets_total)
    );
    for error in &state.errors {
        text += &format!(
            "The restore is retrying after an error: {}\n",
            printable(error)
        );
    }

    text + "\n"
}

pub(super) fn progress_document(state: &pb::DescribeTopicRestoreResponse) -> Value {
    json!({
        "backup": state.backup_id,
        "offsets_done": state.offsets_done,
        "offsets_total": state.offsets_total,
        "errors": state.errors,
    })
}

/// Waits until the topic is writable, however long that takes. Returns the descriptions of the skipped records.
async fn follow(calls: &BackupCalls, topic: &str) -> anyhow::Result<Vec<String>> {
    let request = pb::DescribeTopicRestoreRequest {
        topic: topic.to_owned(),
    };
    let progress = Progress::start("Restoring");

    loop {
        let state = calls.describe_topic_restore(&request).await?;
        if state.done {
            return Ok(state.losses);
        }

        let remark = match state.errors.first() {
            Some(error) => format!(", but {error}. Delete the topic to cancel"),
            None => ". The restore continues after Ctrl-C".to_owned(),
        };
        progress.show(&format!(
            "Restored {} of {} offsets{remark}",
            output::count(state.offsets_done),
            output::count(state.offsets_total)
        ));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn print_outcome(
    common: &GlobalOptions,
    request: &pb::RestoreTopicRequest,
    plan: pb::RestoreTopicResponse,
    losses: &[String],
) -> anyhow::Result<()> {
    let mut rows = Vec::new();
    for restored in &plan.partitions {
        rows.push(vec![
            restored.partition.to_string(),
            restored.start_offset.to_string(),
            restored.end_offset.to_string(),
        ]);
    }

    let backup = plan.backup.unwrap_or_default();
    let verb = if request.dry_run {
        "Would restore"
    } else {
        "Restored"
    };
    let mut text = format!(
        "{verb} topic {} from backup {} of {}.\n\n{}",
        plan.topic,
        backup.id,
        time::format_time(backup.time_ms),
        output::table(&["PARTITION", "START OFFSET", "END OFFSET"], &rows)
    );
    for loss in losses {
        text += &format!("LOST: {}\n", printable(loss));
    }

    let document = json!({
        "topic": plan.topic,
        "source_topic": request.topic,
        "backup": { "id": backup.id, "time_ms": backup.time_ms, "consistent": backup.consistent },
        "partitions": plan.partitions,
        "warnings": plan.warnings,
        "losses": losses,
        "restored": !request.dry_run,
    });
    common.print(&text, &document)
}

fn parse_limit(text: &str) -> Result<pb::RestoreLimit, &'static str> {
    let limit = text.split_once('=').and_then(|(partition, offset)| {
        Some(pb::RestoreLimit {
            partition: partition.parse().ok()?,
            before_offset: offset.parse().ok()?,
        })
    });
    limit.ok_or("expected PARTITION=OFFSET, such as 0=1500")
}

const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_restore_shows_its_progress_and_errors() {
        let state = pb::DescribeTopicRestoreResponse {
            backup_id: "3-7".to_owned(),
            offsets_done: 1500,
            offsets_total: 4000,
            errors: vec!["the bucket is unreachable".to_owned()],
            ..pb::DescribeTopicRestoreResponse::default()
        };

        let text = progress_text(&state);
        for part in ["backup 3-7", "1,500 of 4,000", "the bucket is unreachable"] {
            assert!(text.contains(part), "{text}");
        }
        assert_eq!(progress_document(&state)["offsets_done"], 1500);
    }
}
