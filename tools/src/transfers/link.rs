//! `raftline link`: copies topics from another cluster with their offsets (docs/links.md).
//!
//! A source is not trusted, so its names and messages pass through [`crate::support::output::printable`] or a table.

mod cutover;
mod lifecycle;
mod meter;
mod monitor;
mod patterns;
mod problems;
mod reversal;
mod selection;
mod settings;
mod status;
mod verification;

use crate::support::global_options::GlobalOptions;
use crate::support::units;
use clap::{Args, Subcommand};
use selection::Selection;
use settings::SettingsArgs;
use std::process::ExitCode;
use std::time::Duration;

/// The subcommands of `raftline link`.
#[derive(Debug, Subcommand)]
pub enum LinkCommand {
    /// Report the problems of linking a cluster, without copying anything. Exits with 10 on errors.
    #[command(mut_arg("source", |arg| arg.required(true)))]
    Check(SettingsArgs),
    /// Create a link, and start copying.
    #[command(mut_arg("source", |arg| arg.required(true)))]
    Create(lifecycle::ChangeArgs),
    /// Change a link's settings. Omitted settings keep their values, and an empty value resets one.
    #[command(visible_alias = "alter")]
    Update(lifecycle::ChangeArgs),
    /// List links with their state and lag.
    #[command(visible_alias = "ls")]
    List,
    /// Show a link's progress, topics, lag and problems.
    #[command(visible_alias = "status")]
    Describe(status::DescribeArgs),
    /// Stop copying for now. The topics stay read-only.
    Pause {
        /// Link name.
        name: String,
    },
    /// Resume a paused link, and retry its stopped partitions.
    #[command(mut_arg("topic_names", |arg| arg.alias("topics")))]
    Resume(lifecycle::ResumeArgs),
    /// Compare the copies with the source, record by record. Exits with 10 on differences.
    Verify(Selection),
    /// Make the topics writable without losing records. Stop the source's clients first.
    #[command(mut_arg("topic_names", |arg| arg.alias("topics")))]
    Promote {
        #[command(flatten)]
        args: CutoverArgs,
        /// How long to wait for the copies to catch up and the source's groups to become empty.
        #[arg(long, value_name = "SECONDS", default_value = "60", value_parser = units::whole_seconds(0..=86_400))]
        wait: u64,
        /// Promote even if a named topic or group is missing, or a copy lacks the source's first records.
        #[arg(long)]
        accept_missing: bool,
    },
    /// Make the topics writable without the source. Records that are not copied yet are lost. Needs --yes if there is no
    /// terminal.
    #[command(mut_arg("topic_names", |arg| arg.alias("topics")))]
    Failover {
        #[command(flatten)]
        args: CutoverArgs,
    },
    /// Make a promoted link's Raftline source copy from this cluster, keeping its records.
    #[command(after_help = "Examples:\n  \
        raftline --context west link reverse from-east --to-context east --as from-west\n\n\
        The link settings describe the new link. --source defaults to this cluster's Kafka listeners.")]
    Reverse(reversal::ReverseArgs),
    /// Delete a link whose topics are all promoted, failed over or deleted.
    Delete {
        /// Link name.
        name: String,
        /// Check the request without changing anything.
        #[arg(long)]
        dry_run: bool,
    },
}

/// The options that promotion, failover and reversal share.
#[derive(Debug, Args)]
pub struct CutoverArgs {
    #[command(flatten)]
    selection: Selection,
    /// Show the outcome without changing anything. Exits with 10 if the command would be blocked.
    #[arg(long)]
    dry_run: bool,
}

/// Runs a link subcommand. `--timeout` applies to each request.
///
/// # Errors
/// A request fails, or a promotion or reversal stays blocked.
pub async fn run(common: &GlobalOptions, command: LinkCommand) -> anyhow::Result<ExitCode> {
    let admin = common.client().await?.admin();
    let links = &admin.link_calls();

    match command {
        LinkCommand::Check(settings) => lifecycle::check(common, links, settings).await,
        LinkCommand::Create(args) => lifecycle::create(common, links, args).await,
        LinkCommand::Update(args) => lifecycle::update(common, links, args).await,
        LinkCommand::List => status::list(common, links).await,
        LinkCommand::Describe(args) => status::describe(common, &admin, &args).await,
        LinkCommand::Pause { name } => lifecycle::pause(common, links, name).await,
        LinkCommand::Resume(args) => lifecycle::resume(common, links, args).await,
        LinkCommand::Verify(selection) => verification::run(common, links, &selection).await,
        LinkCommand::Promote {
            args,
            wait,
            accept_missing,
        } => {
            let wait = Duration::from_secs(wait);
            cutover::promote(common, links, &args, wait, accept_missing).await
        }
        LinkCommand::Failover { args } => cutover::failover(common, links, &args, common.yes).await,
        LinkCommand::Reverse(args) => reversal::run(common, &admin, args).await,
        LinkCommand::Delete { name, dry_run } => {
            lifecycle::delete(common, links, name, dry_run).await
        }
    }
}

const DRY_RUN: &str = "Dry run, nothing was changed.";

/// The pause between two requests about an operation that is under way.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The time, beyond `--timeout`, for which a command waits for an operation that has begun.
const ENDING_WAIT: Duration = Duration::from_secs(60);
