//! `raftline bucket`: shows uploads, verifies objects, deletes unused ones and adopts a bucket
//! (docs/tiered-storage.md). The brokers do the work, so this process needs no credentials for the bucket.

mod adoption;
pub(crate) mod status;
mod verification;

use crate::support::failure::verdict;
use crate::support::global_options::GlobalOptions;
use crate::support::output::{bytes, counted, printable};
use crate::support::progress::Progress;
use anyhow::Context as _;
use clap::Subcommand;
use raftline_client::BackupCalls;
use raftline_proto::backup_api as pb;
use serde_json::json;
use std::process::ExitCode;

/// The subcommands of `raftline bucket`.
#[derive(Debug, Subcommand)]
pub enum BucketCommand {
    /// Show each topic's uploaded size, upload lag and errors. Exits with 10 on errors.
    Status {
        /// Show only this topic, with its partitions.
        #[arg(long, value_name = "NAME")]
        topic: Option<String>,
    },
    /// Check the objects, and compare them with the replicas. Exits with 10 if damage remains.
    Verify {
        /// Check only this topic [default: all topics and all backups].
        #[arg(long, value_name = "NAME")]
        topic: Option<String>,
        /// Upload replacements for damaged objects, under new keys.
        #[arg(long)]
        repair: bool,
    },
    /// Upload missing objects again, and delete expired backups and unused ones. Exits with 10 if something remains.
    Clean,
    /// Move the cluster to the bucket with which its brokers were started, and take a backup there.
    Adopt {
        /// Continue even if the bucket lacks records that no replica has, or has newer uploads of the original cluster.
        #[arg(long)]
        accept_loss: bool,
    },
}

/// Runs a bucket subcommand. `--timeout` applies to each request.
///
/// # Errors
/// The brokers have no bucket, the bucket fails, or the topic does not exist.
pub async fn run(common: &GlobalOptions, command: BucketCommand) -> anyhow::Result<ExitCode> {
    let admin = common.client().await?.admin();
    let calls = &admin.backup_calls();

    match command {
        BucketCommand::Status { topic } => {
            status::run(common, &admin, topic.unwrap_or_default()).await
        }
        BucketCommand::Verify { topic, repair } => {
            let request = pb::VerifyBucketRequest {
                topic: topic.unwrap_or_default(),
                repair,
                cursor: None,
            };
            verification::run(common, calls, request).await
        }
        BucketCommand::Adopt { accept_loss } => adoption::run(common, calls, accept_loss).await,
        BucketCommand::Clean => clean(common, calls).await,
    }
}

async fn clean(common: &GlobalOptions, calls: &BackupCalls) -> anyhow::Result<ExitCode> {
    let progress = Progress::start("Cleaning the bucket");
    let mut request = pb::CleanBucketRequest::default();

    let report = loop {
        let report = calls
            .clean_bucket(&request)
            .await
            .context("cannot clean the bucket")?;
        if report.done {
            break report;
        }

        progress.show(&format!(
            "Cleaning the bucket: deleted {}",
            counted(report.deleted_objects, "object")
        ));
        request.ticket = report.ticket;
    };
    drop(progress);

    let mut text = format!(
        "Deleted {} and {} ({}).\n",
        counted(report.expired_backups, "expired backup"),
        counted(report.deleted_objects, "unused object"),
        bytes(report.deleted_bytes)
    );
    if report.skipped_partitions > 0 {
        text += &format!(
            "Skipped {}, whose objects may still be needed.\n",
            counted(report.skipped_partitions, "partition")
        );
    }
    for doubt in &report.doubts {
        text += &format!("  {}\n", printable(doubt));
    }

    if report.replaced_objects > 0 {
        text += &format!(
            "Uploaded {} again.\n",
            counted(report.replaced_objects, "missing object")
        );
    }
    text += &losses_text(&report.losses);

    common.print(&text, &json!(report))?;

    Ok(verdict(
        report.doubts.is_empty() && report.losses.is_empty(),
    ))
}

fn losses_text(losses: &[String]) -> String {
    let mut text = String::new();
    if !losses.is_empty() {
        text += "Neither the bucket nor a replica has these records:\n";
    }
    for loss in losses {
        text += &format!("  {}\n", printable(loss));
    }

    text
}
