//! `raftline backup`: takes, lists, describes and configures backups (docs/backups.md).

mod description;
pub(crate) mod first_upload;
mod settings;

use crate::support::clock;
use crate::support::failure::verdict;
use crate::support::global_options::GlobalOptions;
use crate::support::output::{OutputFormat, count, table};
use crate::support::progress::Progress;
use crate::support::time::format_time;
use anyhow::Context as _;
use clap::Subcommand;
use clap::error::ErrorKind;
use raftline_client::BackupCalls;
use raftline_proto::backup_api as pb;
use serde_json::json;
use std::process::ExitCode;

/// The subcommands of `raftline backup`.
#[derive(Debug, Subcommand)]
pub enum BackupCommand {
    /// Take a backup now, and wait for it. Exits with 10 if it is not consistent.
    Create,
    /// List the backups, oldest first.
    #[command(visible_alias = "ls")]
    List,
    /// Show a backup's topics, and the topics that it leaves out.
    Describe {
        /// Backup id [default: the last backup].
        id: Option<String>,
        /// Show the offsets of every partition.
        #[arg(long)]
        partitions: bool,
    },
    /// Show or change which topics are backed up, how often, and for how long.
    Configure(settings::ConfigureArgs),
    /// Name the commands that restore a backup.
    #[command(hide = true, disable_help_flag = true)]
    Restore {
        /// Ignored.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
}

/// Runs a backup subcommand. `--timeout` applies to each request.
///
/// # Errors
/// The brokers have no bucket, the bucket fails, or the backup does not exist.
pub async fn run(common: &GlobalOptions, command: BackupCommand) -> anyhow::Result<ExitCode> {
    if matches!(command, BackupCommand::Restore { .. }) {
        clap::Error::raw(ErrorKind::InvalidSubcommand, RESTORE_ADVICE).exit();
    }

    let calls = &common.client().await?.admin().backup_calls();

    match command {
        BackupCommand::Create => create(common, calls).await,
        BackupCommand::Configure(args) => settings::run(common, calls, &args).await,
        BackupCommand::Restore { .. } => unreachable!("it exits before it connects"),
        BackupCommand::List => list(common, calls).await,
        BackupCommand::Describe { id, partitions } => {
            let request = pb::DescribeBackupRequest {
                id: id.unwrap_or_default(),
                with_partitions: partitions,
            };
            let backup = fetch(calls, &request).await?;

            common.print(
                &description::full_text(&backup),
                &description::document(&backup),
            )?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn create(common: &GlobalOptions, calls: &BackupCalls) -> anyhow::Result<ExitCode> {
    let backup = take(calls).await?;
    common.print(&summary(&backup), &description::document(&backup))?;

    Ok(verdict(backup.consistent))
}

/// Takes a backup, and shows its progress.
pub(crate) async fn take(calls: &BackupCalls) -> anyhow::Result<pb::BackupDescription> {
    let progress = Progress::start("Taking a backup");
    let began = clock::monotonic();
    let mut request = pb::CreateBackupRequest::default();

    loop {
        let response = calls
            .create_backup(&request)
            .await
            .context("cannot take a backup")?;
        if let Some(backup) = response.backup {
            return Ok(backup);
        }

        request.ticket = response.ticket;
        let seconds = clock::monotonic().duration_since(began).as_secs();
        progress.show(&format!(
            "Taking a backup ({seconds} s). `raftline bucket status` shows its uploads"
        ));
    }
}

/// Describes a new backup, and what it lacks.
pub(crate) fn summary(backup: &pb::BackupDescription) -> String {
    description::headline(backup) + &description::caveats(backup)
}

async fn list(common: &GlobalOptions, calls: &BackupCalls) -> anyhow::Result<ExitCode> {
    let backups = calls
        .list_backups(&pb::ListBackupsRequest {})
        .await?
        .backups;

    let mut rows = Vec::new();
    for (position, backup) in backups.iter().enumerate() {
        let time = format_time(backup.time_ms);
        let consistent = match (backup.consistent, backup.damaged) {
            (true, _) => "yes",
            (false, true) => "no (damaged)",
            (false, false) => "no",
        };

        let is_recent = backups.len() - position <= SIZED_BACKUPS_MAX;
        let [topics, offsets] = if is_recent && common.output == OutputFormat::Text {
            size_cells(calls, &backup.id).await
        } else {
            unknown_size()
        };

        rows.push(vec![
            backup.id.clone(),
            time,
            topics,
            offsets,
            consistent.to_owned(),
        ]);
    }

    let text = match backups.last() {
        None => "There are no backups yet. Take one with `raftline backup create`.\n".to_owned(),
        Some(last) => {
            table(&["ID", "TIME", ">TOPICS", ">OFFSETS", "CONSISTENT"], &rows)
                + &caveats_of(calls, &last.id).await
        }
    };
    common.print(&text, &json!(backups))?;

    Ok(ExitCode::SUCCESS)
}

/// Formats the numbers of a backup's topics and offsets. An unreadable backup gets dashes.
async fn size_cells(calls: &BackupCalls, id: &str) -> [String; 2] {
    let request = pb::DescribeBackupRequest {
        id: id.to_owned(),
        with_partitions: false,
    };
    let Ok(backup) = fetch(calls, &request).await else {
        return unknown_size();
    };

    let mut topics = 0;
    let mut offsets = 0_u64;
    for topic in description::included(&backup) {
        topics += 1;
        offsets = offsets.saturating_add(topic.offset_count);
    }

    [count(topics), count(offsets)]
}

fn unknown_size() -> [String; 2] {
    ["-".to_owned(), "-".to_owned()]
}

/// Describes what a backup lacks. An unreadable backup must not prevent the listing of the others.
async fn caveats_of(calls: &BackupCalls, id: &str) -> String {
    let request = pb::DescribeBackupRequest {
        id: id.to_owned(),
        with_partitions: false,
    };

    match fetch(calls, &request).await {
        Ok(backup) => description::caveats(&backup),
        Err(error) => format!("\nBackup {id} cannot be read: {error:#}\n"),
    }
}

async fn fetch(
    calls: &BackupCalls,
    request: &pb::DescribeBackupRequest,
) -> anyhow::Result<pb::BackupDescription> {
    let response = calls.describe_backup(request).await?;

    response
        .backup
        .context("internal error: the broker's reply has no backup")
}

/// The number of newest backups whose size is listed. Each costs a read from the bucket, which may hold hundreds.
const SIZED_BACKUPS_MAX: usize = 10;

const RESTORE_ADVICE: &str = "`raftline backup` has no subcommand `restore`\n\n  \
    To restore one topic, run `raftline topic restore TOPIC`.\n  \
    To restore a whole cluster, run `raftline cluster restore --from-bucket URL`.\n";
