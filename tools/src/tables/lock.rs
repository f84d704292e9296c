//! `raftline lock`: runs a command while holding a lock, and stops the command if the lock is lost.

pub(crate) mod guard;
mod listing;
mod process_tree;
mod signals;
mod supervision;

use crate::support::failure::{Code, failure};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{note, printable};
use anyhow::Context as _;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use raftline_client::{Client, ErrorCode, Lock, NewTable, TableError};
use signals::ForwardedSignals;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;
use supervision::{CommandEnd, new_tree, supervise};

/// The options of `raftline lock`.
#[derive(Debug, Args)]
pub struct LockArgs {
    /// Lock name. The lock uses the keys that start with `NAME/`.
    #[arg(value_parser = NonEmptyStringValueParser::new(), required_unless_present = "list")]
    name: Option<String>,
    /// List the locks that are held, and run no command.
    #[arg(long, conflicts_with_all = ["name", "command", "wait", "no_wait"])]
    list: bool,
    /// Name of the key-value table that stores the lock. The default table is created automatically; any other must
    /// exist.
    #[arg(long, default_value = DEFAULT_TABLE)]
    table: String,
    /// Seconds after which the lock is released if this process dies or cannot reach the cluster.
    #[arg(long, value_name = "SECONDS", default_value_t = 15, value_parser = crate::support::units::whole_seconds(2..=86_400))]
    ttl: u64,
    /// Exit with code 10 if the lock is taken. By default the wait has no limit, whatever --timeout is.
    #[arg(long)]
    no_wait: bool,
    /// Exit with code 10 if the lock is still taken after this time, such as 30s.
    #[arg(long, value_name = "SECONDS", conflicts_with = "no_wait", value_parser = crate::support::units::seconds)]
    wait: Option<f64>,
    /// Seconds between SIGTERM and SIGKILL when raftline stops the command, for example because the lock was lost.
    #[arg(long, value_name = "SECONDS", default_value_t = 2, value_parser = crate::support::units::whole_seconds(0..=86_400))]
    kill_after: u64,
    /// The command to run, and its arguments.
    #[arg(last = true, required_unless_present = "list")]
    command: Vec<OsString>,
}

const DEFAULT_TABLE: &str = "etcd";

/// Takes the lock, runs the command, releases the lock, and returns the command's exit code.
///
/// # Errors
/// The lock cannot be taken, or the command's processes cannot be tracked.
pub async fn run(common: &GlobalOptions, args: LockArgs) -> anyhow::Result<ExitCode> {
    let client = common.client().await?;
    let Some(lock_name) = args.name.as_deref().filter(|_| !args.list) else {
        listing::list(common, &client, &args.table).await?;
        return Ok(ExitCode::SUCCESS);
    };

    // The path is lost if an upgrade replaces the program during the wait for the lock.
    let raftline = std::env::current_exe().context(
        "the command was not run, because the path of the `raftline` program is unknown",
    )?;

    let name = printable(lock_name);
    let ttl = Duration::from_secs(args.ttl);

    // Creating a table with a misspelt name would give the command a different lock than its competitors.
    if args.table == DEFAULT_TABLE {
        ensure_table(&client, &args.table).await?;
    }

    let mut signals = ForwardedSignals::new().context("cannot handle signals")?;
    let mut interruption = None;

    // This future is first polled once the lock has turned out to be taken.
    let give_up = async {
        if !args.no_wait {
            let advice = if args.wait.is_none() {
                ". To limit the wait, add --wait"
            } else {
                ""
            };
            note(&format!(
                "Waiting for lock `{name}`, which another process holds{advice}"
            ));

            let limit = args.wait.map_or(Duration::MAX, Duration::from_secs_f64);
            interruption = tokio::time::timeout(limit, signals.stop_requested())
                .await
                .ok();
        }
    };

    let host = raftline_platform::hostname().unwrap_or_else(|| "unknown host".to_owned());
    let holder = format!("{host} (pid {})", std::process::id());

    let table = client.table(&args.table);
    let Some(lock) = Box::pin(table.lock_as(lock_name, &holder, ttl, give_up)).await? else {
        if let Some(signal) = interruption {
            return Ok(ExitCode::from(signal_exit_code(signal.as_raw())));
        }

        let advice = if args.no_wait {
            "Omit --no-wait to wait for it"
        } else {
            "Increase --wait to wait longer"
        };
        note(&format!(
            "The command was not run: another process holds the lock `{name}`. {advice}."
        ));
        return Ok(ExitCode::from(LOCK_TAKEN));
    };

    let result = tokio::select! {
        biased;
        signal = signals.stop_requested() => Ok(signal_exit_code(signal.as_raw())),
        () = std::future::ready(()) => run_command(&raftline, &args, &lock, &mut signals).await,
    };

    if let Err(error) = lock.release().await {
        note(&format!(
            "warning: the request to release the lock `{name}` in table `{}` failed. No action is needed, \
             because the lock expires within {} s.\nCause: {error}",
            args.table, args.ttl
        ));
    }

    result.map(ExitCode::from)
}

/// Creates the table if it is missing. A user who may only use an existing table needs no permission to create one.
async fn ensure_table(client: &Client, table: &str) -> anyhow::Result<()> {
    match client.table(table).revision().await {
        Err(TableError::NotFound { .. }) => {
            match client.admin().create_table(&NewTable::new(table)).await {
                Err(error) if error.code() != Some(ErrorCode::TopicExists) => Err(failure!(
                    Code::of(&error),
                    "the command was not run, because the setup of topic `{table}` failed. Locks are stored in \
                 that topic. It is safe to try again.\nCause: {error}"
                )),
                _ => Ok(()),
            }
        }
        result => Ok(result.map(drop)?),
    }
}

/// Runs the command until it exits or the lock is lost, and returns the exit code for this process.
async fn run_command(
    raftline: &Path,
    args: &LockArgs,
    lock: &Lock,
    signals: &mut ForwardedSignals,
) -> anyhow::Result<u8> {
    // If this process is killed, the command must end before the lease does.
    let grace = Duration::from_secs(args.kill_after);
    let orphan_grace = grace.min(Duration::from_secs(args.ttl) / 3);
    let mut command = guard::command(raftline, orphan_grace, &args.command);

    // The prefix RAFTLINE_ would make a nested `raftline` warn about unknown settings.
    command
        .env("LOCK_TABLE", &args.table)
        .env("LOCK_KEY", lock.key());
    command.env("LOCK_FENCING_TOKEN", lock.token().to_string());

    let mut tree = new_tree()?.with_guard();
    match supervise(&mut tree, &mut command, signals, lock.lost()).await {
        CommandEnd::Exited {
            code,
            was_interrupted,
        } => {
            if was_interrupted {
                tree.stop(grace).await;
            }
            Ok(code)
        }
        CommandEnd::Unlocked => {
            // Signal first, because writing to stderr can block.
            tree.stop(grace).await;
            note(&format!(
                "error: the command was stopped, because the lock `{}` was lost. Either the lock could not be \
                 renewed within --ttl, or someone deleted it. If this repeats, check `raftline cluster health` \
                 and increase --ttl",
                printable(args.name.as_deref().unwrap_or_default())
            ));
            Ok(LOCK_LOST)
        }
    }
}

/// Returns the code that shells show for a process that a signal has ended.
fn signal_exit_code(signal: i32) -> u8 {
    u8::try_from(128 + signal).unwrap_or(u8::MAX)
}

/// The exit code if `--no-wait` or `--wait` finds the lock taken.
const LOCK_TAKEN: u8 = 10;

/// The exit code if the lock is lost while the command runs.
const LOCK_LOST: u8 = 11;
