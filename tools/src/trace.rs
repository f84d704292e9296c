//! `raftline trace`: one record's way through its leader, as a picture.

use crate::cli::Common;
use crate::output::table;
use clap::Subcommand;
use raftline_client::descriptions::TraceStage;
use raftline_client::{PartitionIndex, Record};
use serde_json::{Value, json};

const BAR_WIDTH: u64 = 40;

/// What can be followed.
#[derive(Debug, Subcommand)]
pub enum TraceCommand {
    /// Write one record, and show where its time went. Consumers get it as any other; it has the header `raftline-trace`.
    Produce {
        topic: String,
        /// Where to [default: by the key, or else 0].
        #[arg(long, short, value_name = "P")]
        partition: Option<u32>,
        /// A compacted topic needs one.
        #[arg(long, short)]
        key: Option<String>,
        /// What the record says.
        #[arg(long, default_value = "raftline trace")]
        value: String,
    },
}

/// Runs the command.
///
/// # Errors
/// The record was refused, or nobody answered.
pub async fn run(
    common: &Common,
    TraceCommand::Produce { topic, partition, key, value }: TraceCommand,
) -> anyhow::Result<()> {
    let record = Record {
        partition: partition.map(PartitionIndex),
        key: key.map(Into::into),
        ..Record::to(&*topic).value(value).header("raftline-trace", "")
    };
    let (partition, trace) = common.client().await?.admin().trace_produce(&record).await?;
    let answered = trace.stages.iter().find(|stage| stage.name == "reply").and_then(|stage| stage.up_to_us);
    let whole = trace.stages.iter().map(|stage| stage.up_to_us.unwrap_or(stage.from_us)).max().unwrap_or(0);
    let rows: Vec<_> = trace.stages.iter().map(|stage| row(stage, whole)).collect();
    let text = format!(
        "{topic}/{partition} offset {}: broker {} answered after {} ms (trace {})\n\n{}",
        trace.base_offset,
        trace.leader_node,
        millis(answered),
        trace.trace_id,
        table(&["STAGE", ">FROM ms", ">TOOK ms", ""], &rows),
    );
    let stages = trace.stages.iter().map(
        |it| json!({ "name": it.name, "node": it.node, "from_us": it.from_us, "up_to_us": it.up_to_us }),
    );
    common.tell(&text, &json!({
        "topic": topic, "partition": partition.0, "offset": trace.base_offset, "leader": trace.leader_node,
        "trace_id": trace.trace_id, "answered_us": answered, "stages": stages.collect::<Value>(),
    }))
}

fn row(stage: &TraceStage, whole: u64) -> Vec<String> {
    let column = |micros: u64| (micros * BAR_WIDTH / whole.max(1)).min(BAR_WIDTH - 1);
    let (drawn, stroke) = (
        column(stage.from_us)..=column(stage.up_to_us.unwrap_or(whole)),
        if stage.up_to_us.is_some() { '█' } else { '░' },
    );
    vec![
        stage.node.map_or_else(|| stage.name.clone(), |node| format!("{} ({node})", stage.name)),
        millis(Some(stage.from_us)),
        millis(stage.up_to_us.map(|end| end.saturating_sub(stage.from_us))),
        (0..BAR_WIDTH).map(|at| if drawn.contains(&at) { stroke } else { '·' }).collect(),
    ]
}

fn millis(micros: Option<u64>) -> String {
    micros.map_or_else(|| "?".to_owned(), |micros| format!("{:.3}", micros as f64 / 1e3))
}
