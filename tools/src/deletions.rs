//! Asks on a terminal before a command deletes data.
//!
//! The question comes before the command starts, so that the wait for the answer is not part of `--timeout`. Commands
//! that compute a plan first, such as `apply` and `topic delete-records`, show that plan and ask by themselves.

use crate::cli::Command;
use crate::groups::group::{self, GroupCommand};
use crate::groups::share;
use crate::support::global_options::GlobalOptions;
use crate::support::input;
use crate::tables::table;
use crate::topics::{schema, topic};
use tokio::time::Instant;

/// Shows what the command would delete, if anything, and fails unless the user agrees. Then restarts `--timeout`.
pub(crate) async fn confirm(common: &mut GlobalOptions, command: &Command) -> anyhow::Result<()> {
    let loss = match command {
        Command::Topic(command) => Box::pin(topic::loss(common, command)).await?,
        Command::Table(command) => Box::pin(table::loss::of_command(common, command)).await?,
        Command::Group(GroupCommand::Delete(args)) => Box::pin(group::loss(common, args)).await?,
        Command::Share(command) => Box::pin(share::loss(common, command)).await?,
        Command::Schema(command) => schema::loss(command),
        // The other commands delete no data, or ask by themselves.
        _ => None,
    };

    if let Some(loss) = loss {
        input::confirm_deletion(&loss).await?;
    }

    common.began = Instant::now();
    Ok(())
}
