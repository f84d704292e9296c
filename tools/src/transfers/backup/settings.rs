//! `raftline backup configure`.

use crate::support::global_options::GlobalOptions;
use crate::support::output::{counted, table};
use crate::support::units::format_millis;
use crate::support::{clock, input};
use clap::Args;
use raftline_client::BackupCalls;
use raftline_proto::backup_api as pb;
use serde_json::json;
use std::process::ExitCode;

/// The options of `raftline backup configure`.
#[derive(Debug, Args)]
pub struct ConfigureArgs {
    /// Whether to include every topic that does not set raftline.backup=false.
    #[arg(long, value_name = "true|false", num_args = 0..=1, default_missing_value = "true")]
    all_topics: Option<bool>,
    /// Time between backups, such as 5m. 0 disables periodic backups.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    interval: Option<u64>,
    /// Time for which backups are kept, such as 7d.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    retention: Option<u64>,
    /// Delete the stored settings first, so that the brokers' options apply again.
    #[arg(long)]
    reset: bool,
}

pub(super) async fn run(
    common: &GlobalOptions,
    calls: &BackupCalls,
    args: &ConfigureArgs,
) -> anyhow::Result<ExitCode> {
    if input::must_ask(common) && (args.retention.is_some() || args.reset) {
        confirm_expiry(calls, args.retention).await?;
    }

    let request = pb::ConfigureBackupsRequest {
        all_topics: args.all_topics,
        interval_ms: args.interval,
        retention_ms: args.retention,
        reset: args.reset,
    };
    let settings = if request == pb::ConfigureBackupsRequest::default() {
        calls
            .describe_backup_settings(&pb::DescribeBackupSettingsRequest {})
            .await?
    } else {
        calls.configure_backups(&request).await?
    };

    let interval = match settings.interval_ms {
        0 => "only on request".to_owned(),
        ms => format_millis(ms),
    };
    let rows = [
        (
            "all-topics",
            settings.all_topics.to_string(),
            settings.all_topics_stored,
        ),
        ("interval", interval, settings.interval_stored),
        (
            "retention",
            format_millis(settings.retention_ms),
            settings.retention_stored,
        ),
    ]
    .map(|(name, value, is_stored)| {
        let source = if is_stored {
            "stored"
        } else {
            "the brokers' options"
        };
        vec![name.to_owned(), value, source.to_owned()]
    });

    let document = json!({
        "all_topics": settings.all_topics,
        "interval_ms": settings.interval_ms,
        "retention_ms": settings.retention_ms,
        "stored": {
            "all_topics": settings.all_topics_stored,
            "interval_ms": settings.interval_stored,
            "retention_ms": settings.retention_stored,
        },
    });
    common.print(&table(&["SETTING", "VALUE", "SOURCE"], &rows), &document)?;

    Ok(ExitCode::SUCCESS)
}

/// Asks before a shorter retention lets backups expire. `None` stands for a reset to the brokers' option.
async fn confirm_expiry(calls: &BackupCalls, retention_ms: Option<u64>) -> anyhow::Result<()> {
    let current = calls
        .describe_backup_settings(&pb::DescribeBackupSettingsRequest {})
        .await?;
    let retention_ms = match retention_ms {
        Some(ms) if ms < current.retention_ms => ms,
        // The brokers do not report their option while a stored value overrides it.
        None if current.retention_stored => 0,
        Some(_) | None => return Ok(()),
    };

    let mut backups = calls
        .list_backups(&pb::ListBackupsRequest {})
        .await?
        .backups;
    let total = backups.len();
    let expiry_ms = clock::wall_ms().saturating_sub_unsigned(retention_ms);

    // The newest backup never expires.
    backups.pop();
    backups.retain(|backup| backup.time_ms < expiry_ms);
    if backups.is_empty() {
        return Ok(());
    }

    let summary = format!(
        "With the new retention, the next clean-up can delete up to {} of {}.",
        backups.len(),
        counted(total, "backup")
    );
    input::confirm(&summary, "nothing was changed").await
}

/// Parses a duration. It needs a unit, because `--retention 7` must not mean 7 milliseconds.
fn parse_duration(text: &str) -> Result<u64, &'static str> {
    match text {
        "0" => Ok(0),
        _ => raftline_broker::config::units::millis(text)
            .ok_or("expected 0, or a duration such as 30s, 5m or 7d"),
    }
}
