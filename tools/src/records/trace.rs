//! `raftline trace`: writes one record, and prints a chart of the time that the partition's leader spent on each stage
//! of the request.

use crate::support::failure::{Code, require};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{OutputFormat, note, table};
use crate::support::{input, timeouts};
use clap::Subcommand;
use raftline_client::descriptions::TraceStage;
use raftline_client::{PartitionIndex, Record};
use serde_json::json;
use std::io::{self, IsTerminal as _};
use tokio::time::Instant;

const BAR_WIDTH: u64 = 40;

/// The subcommands of `raftline trace`.
#[derive(Debug, Subcommand)]
pub enum TraceCommand {
    /// Write one real record and show where its time went. Use a scratch topic.
    ///
    /// The record has the header `raftline-trace`. Consumers read it like any other record, so consumers that expect a
    /// schema will fail.
    Produce {
        /// The topic to write the record to.
        topic: String,
        /// Target partition [default: by key, otherwise 0].
        #[arg(long, short, value_name = "P")]
        partition: Option<u32>,
        /// Record key. Required for a compacted topic.
        #[arg(long, short)]
        key: Option<String>,
        /// Record value.
        #[arg(long, default_value = "raftline trace")]
        value: String,
    },
}

/// Writes the record and prints its trace.
///
/// # Errors
/// The record was rejected, or no broker responded.
pub async fn run(
    common: &GlobalOptions,
    TraceCommand::Produce {
        topic,
        partition,
        key,
        value,
    }: TraceCommand,
) -> anyhow::Result<()> {
    if !common.yes {
        confirm(common, &topic).await?;
    }

    let record = Record {
        partition: partition.map(PartitionIndex),
        key: key.map(Into::into),
        ..Record::to(&*topic)
            .value(value)
            .header("raftline-trace", "")
    };

    // The timeout starts after the confirmation.
    let common = &GlobalOptions {
        began: Instant::now(),
        ..common.clone()
    };
    let tracing = async {
        Ok(common
            .client()
            .await?
            .admin()
            .trace_produce(&record)
            .await?)
    };
    let (partition, trace) = timeouts::bounded(common, tracing).await?;
    let answered = trace
        .stages
        .iter()
        .find(|stage| stage.name == "reply")
        .and_then(|stage| stage.up_to_us);

    let whole = trace
        .stages
        .iter()
        .map(|stage| stage.up_to_us.unwrap_or(stage.from_us))
        .max()
        .unwrap_or(0);
    let rows: Vec<_> = trace.stages.iter().map(|stage| row(stage, whole)).collect();
    let text = format!(
        "{topic}/{partition} offset {}: broker {} answered after {} ms (trace {})\n\n{}",
        trace.base_offset,
        trace.leader_node,
        millis(answered),
        trace.trace_id,
        table(&["STAGE", ">START ms", ">TOOK ms", ""], &rows),
    );

    let document = json!({
        "topic": topic, "partition": partition.0, "offset": trace.base_offset, "leader": trace.leader_node,
        "trace_id": trace.trace_id, "answered_us": answered, "stages": trace.stages,
    });
    common.print(&text, &document)
}

/// Warns that tracing writes a real record to the topic. Asks for confirmation only if both the input and the output
/// are a terminal. Checking stdin is not enough, because a script that captures the output may still inherit the
/// terminal as stdin.
async fn confirm(common: &GlobalOptions, topic: &str) -> anyhow::Result<()> {
    let is_json = common.output == OutputFormat::Json;
    // Existing scripts merge stderr into stdout and parse the result.
    if is_json && !io::stderr().is_terminal() {
        return Ok(());
    }

    let warning = format!(
        "this command is about to write a real record to {topic}, and its consumers will read it. Prefer a \
         scratch topic"
    );
    let is_interactive =
        io::stdin().is_terminal() && io::stdout().is_terminal() && io::stderr().is_terminal();
    if !is_interactive || is_json {
        note(&format!("note: {warning}"));
        return Ok(());
    }

    note(&format!("warning: {warning}.\nWrite the record? [y/N]"));
    require!(
        input::read_yes_or_no().await?,
        Code::NotConfirmed,
        "no record was written, because the answer was not y. To skip the question, add --yes"
    );

    Ok(())
}

fn row(stage: &TraceStage, whole: u64) -> Vec<String> {
    let column = |micros: u64| (micros * BAR_WIDTH / whole.max(1)).min(BAR_WIDTH - 1);
    let drawn = column(stage.from_us)..=column(stage.up_to_us.unwrap_or(whole));
    let stroke = if stage.up_to_us.is_some() {
        '█'
    } else {
        '░'
    };

    vec![
        stage.node.map_or_else(
            || label(stage).to_owned(),
            |node| format!("{} (broker {node})", label(stage)),
        ),
        millis(Some(stage.from_us)),
        millis(stage.up_to_us.map(|end| end.saturating_sub(stage.from_us))),
        (0..BAR_WIDTH)
            .map(|at| if drawn.contains(&at) { stroke } else { '·' })
            .collect(),
    ]
}

/// Returns the stage's name in the text output. JSON keeps the broker's names.
fn label(stage: &TraceStage) -> &str {
    match stage.name.as_str() {
        "door" => "request checks",
        "turn" => "assign offset",
        "sync here" => "leader fsync",
        "sync there" => "follower fsync",
        other => other,
    }
}

fn millis(micros: Option<u64>) -> String {
    micros.map_or_else(
        || "?".to_owned(),
        |micros| format!("{:.3}", micros as f64 / 1e3),
    )
}
