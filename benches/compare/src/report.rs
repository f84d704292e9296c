//! Writes the results as JSON, Markdown and HTML. The Markdown and the HTML are rendered from one list of headings,
//! tables and charts.

mod charts;
mod latency_chart;
mod render;
mod tables;
mod trials;

use crate::bars::{Bar, bars};
use crate::results::Results;
use crate::warm_up;
use anyhow::Context as _;
use charts::Chart;
use serde::Serialize;
use std::path::Path;

/// Replaces report.md, report.json, report.html and latency-throughput.svg in `folder`.
pub fn write(results: &Results, folder: &Path) -> anyhow::Result<()> {
    #[derive(Serialize)]
    struct Document<'a> {
        bars: &'a [Bar],
        #[serde(flatten)]
        results: &'a Results,
    }

    let bars = bars(results);
    let blocks = blocks(results, &bars);
    let json = serde_json::to_string_pretty(&Document {
        bars: &bars,
        results,
    })?;

    let mut files = vec![
        ("report.json", json),
        ("report.md", render::markdown(&blocks)),
        ("report.html", render::html(&blocks)?),
    ];
    files.extend(latency_chart::svg(results).map(|svg| ("latency-throughput.svg", svg)));

    for (name, text) in files {
        let path = folder.join(name);
        std::fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
    }

    Ok(())
}

enum Block {
    Heading(String),
    Text(String),
    /// A table, whose first row is the header.
    Table(Vec<Vec<String>>),
    /// A chart, which appears only in the HTML report.
    Chart(Chart),
}

fn blocks(results: &Results, bars: &[Bar]) -> Vec<Block> {
    let Results {
        command,
        machine,
        lead_in_seconds,
        turn_seconds,
        run_seconds,
        ..
    } = results;

    let record_bytes = crate::values::record_bytes(results.conditions.compression);
    let mut blocks = vec![
        Block::Text(format!(
            "{command} took {run_seconds:.0} s on {machine}. {}.",
            results.versions.join("; ")
        )),
        Block::Text(format!(
            "Three brokers and three replicas; records of {record_bytes} bytes. Each turn has {lead_in_seconds} s \
             of lead-in and {turn_seconds} s that are measured. Figures are medians of the turns, but Kafka's are \
             those of its best turn. At a set rate, latency \
             counts from when a record was due. All systems keep running; \
             \"idle\" is what the others used during a turn, \"rest\" \
             what kernel threads and other programs did."
        )),
    ];

    let mut conditions = results.conditions.describe();
    if let Some(ms) = results.measured_round_trip_ms {
        conditions += &format!(" A round trip through the relay took {} ms.", number(ms));
    }
    blocks.push(Block::Text(conditions));

    blocks.extend(
        results
            .failures
            .iter()
            .map(|failure| Block::Text(format!("FAILED: {failure}"))),
    );
    blocks.extend(results.notes.iter().cloned().map(Block::Text));
    if !bars.is_empty() {
        blocks.extend([Block::Heading("Bars".into()), tables::bars(bars)]);
    }

    for comparison in &results.cases {
        blocks.push(Block::Heading(comparison.case.title()));
        blocks.extend(tables::comparison(comparison, results));
        blocks.extend(
            charts::of_comparison(comparison)
                .into_iter()
                .map(Block::Chart),
        );
    }

    blocks.extend(trials::blocks(&results.trials));

    if !results.limits.is_empty() {
        blocks.extend([
            Block::Heading("Limits of the machine".into()),
            tables::limits(results),
        ]);
    }
    if results.warm_ups.is_empty() {
        return blocks;
    }

    blocks.extend([
        Block::Heading("Warm-up".into()),
        Block::Text(warm_up::RULE.into()),
        tables::warm_ups(results),
    ]);

    blocks.extend(
        charts::of_warm_ups(&results.warm_ups)
            .into_iter()
            .map(Block::Chart),
    );
    blocks
}

/// Formats `value` with three significant digits and at most three decimals. Digits before the decimal point are never
/// dropped.
fn number(value: f64) -> String {
    let decimals = [100.0, 10.0, 1.0]
        .into_iter()
        .filter(|step| value.abs() < *step)
        .count();
    format!("{value:.decimals$}")
}
