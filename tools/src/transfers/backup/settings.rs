//! `raftline backup configure`.

use crate::support::global_options::GlobalOptions;
use crate::support::output::table;
use crate::support::units::format_millis;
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

/// Parses a duration. It needs a unit, because `--retention 7` must not mean 7 milliseconds.
fn parse_duration(text: &str) -> Result<u64, &'static str> {
    match text {
        "0" => Ok(0),
        _ => raftline_broker::config::units::millis(text)
            .ok_or("expected 0, or a duration such as 30s, 5m or 7d"),
    }
}
