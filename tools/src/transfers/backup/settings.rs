//! `raftline backup configure`.

use crate::support::global_options::GlobalOptions;
use crate::support::output::{counted, note, table};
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
    let request = pb::ConfigureBackupsRequest {
        all_topics: args.all_topics,
        interval_ms: args.interval,
        retention_ms: args.retention,
        reset: args.reset,
    };
    let mut settings = calls
        .describe_backup_settings(&pb::DescribeBackupSettingsRequest {})
        .await?;

    if request != pb::ConfigureBackupsRequest::default() {
        if input::must_ask(common) {
            confirm_losses(calls, &settings, args).await?;
        }

        let changed = calls.configure_backups(&request).await?;
        for effect in lost_protection(&settings, changed.all_topics, changed.interval_ms) {
            note(&format!("warning: the cluster now takes {effect}"));
        }
        settings = changed;
    }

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

/// Asks before a change that ends the protection of some records.
async fn confirm_losses(
    calls: &BackupCalls,
    current: &pb::BackupSettings,
    args: &ConfigureArgs,
) -> anyhow::Result<()> {
    // The brokers do not report their options while stored values override them, so a reset may have any effect.
    let all_topics = args
        .all_topics
        .unwrap_or(current.all_topics && !(args.reset && current.all_topics_stored));
    let interval_ms = match args.interval {
        Some(ms) => ms,
        None if args.reset && current.interval_stored => 0,
        None => current.interval_ms,
    };
    let verb = if args.reset { "may" } else { "will" };

    let mut losses = Vec::new();
    for effect in lost_protection(current, all_topics, interval_ms) {
        losses.push(format!("The cluster {verb} take {effect}."));
    }
    if args.retention.is_some() || args.reset {
        losses.extend(expiry(calls, current, args.retention).await?);
    }

    if losses.is_empty() {
        return Ok(());
    }
    input::confirm(&losses.join("\n"), "nothing was changed").await
}

/// Describes the backups that end with these new values.
fn lost_protection(
    before: &pb::BackupSettings,
    all_topics: bool,
    interval_ms: u64,
) -> Vec<&'static str> {
    let mut effects = Vec::new();
    if before.all_topics && !all_topics {
        effects.push("no more backups of ordinary topics, unless they have raftline.backup=true");
    }
    if before.interval_ms > 0 && interval_ms == 0 {
        effects.push("no more periodic backups");
    }

    effects
}

/// Describes the backups that a shorter retention lets expire. `None` stands for a reset to the brokers' option.
async fn expiry(
    calls: &BackupCalls,
    current: &pb::BackupSettings,
    retention_ms: Option<u64>,
) -> anyhow::Result<Option<String>> {
    let retention_ms = match retention_ms {
        Some(ms) if ms < current.retention_ms => ms,
        // The brokers do not report their option while a stored value overrides it.
        None if current.retention_stored => 0,
        Some(_) | None => return Ok(None),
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
        return Ok(None);
    }

    Ok(Some(format!(
        "With the new retention, the next clean-up can delete up to {} of {}.",
        backups.len(),
        counted(total, "backup")
    )))
}

/// Parses a duration. It needs a unit, because `--retention 7` must not mean 7 milliseconds.
fn parse_duration(text: &str) -> Result<u64, &'static str> {
    match text {
        "0" => Ok(0),
        _ => raftline_broker::config::units::millis(text)
            .ok_or("expected 0, or a duration such as 30s, 5m or 7d"),
    }
}
