//! Asks on a terminal before a command deletes a table's keys or a schema. Other commands show the broker's plan.
//!
//! The question comes before the command starts, so that the wait for the answer is not part of `--timeout`.

use crate::cli::Command;
use crate::support::global_options::GlobalOptions;
use crate::support::input;
use crate::tables::table;
use crate::topics::schema;
use tokio::time::Instant;

/// Shows what the command would delete, if anything, and fails unless the user agrees. Then restarts `--timeout`.
pub(crate) async fn confirm(common: &mut GlobalOptions, command: &Command) -> anyhow::Result<()> {
    let loss = match command {
        Command::Table(command) => Box::pin(table::loss::of_command(common, command)).await?,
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
