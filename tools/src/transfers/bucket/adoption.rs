//! `raftline bucket adopt`.

use super::losses_text;
use crate::support::failure::verdict;
use crate::support::global_options::GlobalOptions;
use crate::support::output::{counted, printable};
use crate::support::progress::Progress;
use crate::transfers::backup;
use anyhow::Context as _;
use raftline_client::BackupCalls;
use raftline_proto::backup_api as pb;
use serde_json::json;
use std::process::ExitCode;

pub(super) async fn run(
    common: &GlobalOptions,
    calls: &BackupCalls,
    accept_loss: bool,
) -> anyhow::Result<ExitCode> {
    let progress = Progress::start("Checking the bucket");
    let mut adoption = pb::AdoptBucketResponse::default();

    while !adoption.done {
        let request = pb::AdoptBucketRequest {
            ticket: adoption.ticket,
            accept_loss,
        };
        adoption = calls.adopt_bucket(&request).await?;
    }
    drop(progress);

    // The backup waits until the missing objects are uploaded again.
    let backup = backup::take(calls)
        .await
        .context("the bucket was adopted, but has no new backup yet")?;

    let mut text = format!("Adopted the bucket {}.\n", printable(&adoption.url));
    if adoption.missing_objects > 0 {
        text += &format!(
            "It lacked {}.\n",
            counted(adoption.missing_objects, "object")
        );
    }
    text += &losses_text(&adoption.losses);
    text += &backup::summary(&backup);

    let document = json!({
        "url": adoption.url,
        "missing_objects": adoption.missing_objects,
        "losses": adoption.losses,
        "backup": { "id": backup.id, "consistent": backup.consistent },
    });
    common.print(&text, &document)?;

    Ok(verdict(backup.consistent))
}
