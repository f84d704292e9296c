//! The results of a benchmark, and their text and JSON output.

use super::costs::Costs;
use super::disk::DiskRate;
use super::html;
use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use crate::support::output::{OutputFormat, count, print, print_json};
use anyhow::Context as _;
use hdrhistogram::Histogram;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;
use serde_json::{Value, json};
use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

/// A histogram of latencies in microseconds, with three significant digits.
#[derive(Clone, Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("the bounds are in range"))
    }
}

/// The histogram's upper bound. Longer latencies count as one hour.
const LATENCY_US_MAX: u64 = 3_600_000_000;

impl Latencies {
    /// Records one latency.
    pub fn note(&mut self, latency: Duration) {
        self.note_many(latency, 1);
    }

    /// Records the same latency `count` times.
    pub fn note_many(&mut self, latency: Duration, count: u64) {
        self.0.saturating_record_n(
            u64::try_from(latency.as_micros())
                .unwrap_or(u64::MAX)
                .max(1),
            count,
        );
    }

    /// Merges another histogram into this one.
    pub fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("both have the same bounds");
    }

    /// Returns the number of recorded latencies.
    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// Returns a fixed set of percentiles, each with its latency.
    pub fn curve(&self) -> impl Iterator<Item = (f64, u64)> {
        let ranks = [0.0, 50.0, 75.0, 90.0, 95.0, 99.0, 99.9, 99.99, 100.0];
        ranks
            .into_iter()
            .map(|rank| (rank, self.0.value_at_percentile(rank)))
    }

    /// Returns the mean, the maximum and the reported percentiles.
    pub fn summary(&self) -> LatencySummary {
        let at = |percentile| self.0.value_at_percentile(percentile);
        LatencySummary {
            mean: self.0.mean().round(),
            p50: at(50.0),
            p90: at(90.0),
            p99: at(99.0),
            p999: at(99.9),
            p9999: at(99.99),
            max: self.0.max(),
        }
    }
}

/// Latency statistics, in microseconds.
#[derive(Clone, Debug, Serialize)]
pub struct LatencySummary {
    pub mean: f64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p999: u64,
    pub p9999: u64,
    pub max: u64,
}

/// The throughput and latency during one interval of the benchmark's timeline.
#[derive(Clone, Debug, Serialize)]
pub struct Span {
    pub from_second: f64,
    /// The rate of acknowledgements in this interval.
    pub records_per_second: f64,
    /// The p99 acknowledgement latency of the records scheduled in this interval, or 0 if there were none.
    pub p99_us: u64,
}

/// The result of a benchmark.
#[derive(Clone, Debug, Default)]
pub struct BenchResult {
    /// The number of records in the measured period.
    pub records: u64,
    /// The total size of the measured records' values, in bytes.
    pub bytes: u64,
    /// The duration of the measurement.
    pub time: Duration,
    /// The number of records that were scheduled but never sent.
    pub unsent: u64,
    /// Records that failed.
    pub failed: u64,
    /// The error of the first failed record.
    pub failure: Option<String>,
    /// The latencies, if this benchmark measures them.
    pub latencies: Option<Latencies>,
    /// The disk's own fsync latency, if it was measured just before the benchmark.
    pub disk: Option<DiskRate>,
    /// The resource usage, if this benchmark measures it.
    pub(super) costs: Option<Costs>,
    /// The throughput and latency of each interval of the measurement. Empty if the benchmark produced no records.
    pub timeline: Vec<Span>,
    /// The path of the HTML report, if requested.
    pub html: Option<PathBuf>,
}

/// Prints the result, and writes the HTML report if requested.
///
/// # Errors
/// The output cannot be written, or some records failed, which makes the run invalid.
pub fn print_result(
    common: &GlobalOptions,
    bench: &str,
    settings: Value,
    measured: &BenchResult,
) -> anyhow::Result<()> {
    let figures = to_text(measured);
    match common.output {
        OutputFormat::Json => print_json(&to_json(bench, &settings, measured))?,
        OutputFormat::Text => print(&figures)?,
    }

    if let Some(file) = &measured.html {
        std::fs::write(file, html::render(bench, &settings, &figures, measured))
            .with_context(|| format!("cannot write {} (the --html file)", file.display()))?;
    }

    match &measured.failure {
        Some(failure) => fail!(
            Code::Incomplete,
            "{} records failed, so the benchmark result is not valid.\nFirst error: {failure}",
            count(measured.failed)
        ),
        None => Ok(()),
    }
}

impl BenchResult {
    /// Returns the duration in seconds, the records per second and the megabytes per second.
    fn rates(&self) -> (f64, f64, f64) {
        let seconds = self.time.as_secs_f64().max(f64::MIN_POSITIVE);
        (
            seconds,
            self.records as f64 / seconds,
            self.bytes as f64 / seconds / 1e6,
        )
    }
}

fn to_json(bench: &str, settings: &Value, measured: &BenchResult) -> Value {
    let (seconds, records_per_second, megabytes_per_second) = measured.rates();
    json!({
        "bench": bench,
        "settings": settings,
        "seconds": seconds,
        "records": measured.records,
        "bytes": measured.bytes,
        "records_per_second": records_per_second,
        "mb_per_second": megabytes_per_second,
        "unsent": measured.unsent,
        "failed": measured.failed,
        "failure": measured.failure,
        "latency_us": measured.latencies.as_ref().map(Latencies::summary),
        "disk": measured.disk,
        "costs": measured.costs,
        "timeline": measured.timeline,
    })
}

fn to_text(measured: &BenchResult) -> String {
    let (seconds, records_per_second, megabytes_per_second) = measured.rates();
    let latency = measured.latencies.as_ref().map(Latencies::summary);
    let mut text = format!(
        "{} records in {seconds:.1} s: {} records/s, {megabytes_per_second:.1} MB/s\n",
        count(measured.records),
        count(rounded(records_per_second)),
    );

    if let Some(latency) = latency {
        let ms = |us: u64| format!("{:.2}", us as f64 / 1000.0);
        text += &format!(
            "latency ms: mean {:.2}, p50 {}, p90 {}, p99 {}, p99.9 {}, p99.99 {}, max {}\n",
            latency.mean / 1000.0,
            ms(latency.p50),
            ms(latency.p90),
            ms(latency.p99),
            ms(latency.p999),
            ms(latency.p9999),
            ms(latency.max),
        );
    }

    if measured.unsent > 0 {
        let unsent = count(measured.unsent);
        text += &format!(
            "records scheduled but never sent: {unsent}. The load generator fell behind and the run ended first. \
             The waiting time of these records is not fully counted, so the true latencies are higher\n"
        );
    }

    if let Some(costs) = &measured.costs {
        text += &costs.lines(measured.records, seconds);
    }
    if let Some(disk) = &measured.disk {
        text += &disk.line();
    }

    text
}

#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "rates are positive, and casts saturate"
)]
pub(super) fn rounded(rate: f64) -> u64 {
    rate.round() as u64
}

/// Creates a progress bar that counts seconds, or returns `None` if stderr is not a terminal.
pub fn progress(time: Duration) -> Option<ProgressBar> {
    let style = ProgressStyle::with_template("{bar:40} {elapsed} of {len} s  {msg}");
    let bar = std::io::stderr()
        .is_terminal()
        .then(|| ProgressBar::new(time.as_secs().max(1)))?;
    Some(match style {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Args as _, FromArgMatches as _};

    #[test]
    fn run_with_failed_records_is_an_error() {
        let grammar = GlobalOptions::augment_args(clap::Command::new("raftline"));
        let common =
            GlobalOptions::from_arg_matches(&grammar.get_matches_from(["raftline"])).unwrap();
        let mut measured = BenchResult {
            records: 9,
            bytes: 9,
            time: Duration::from_secs(1),
            ..BenchResult::default()
        };
        assert!(print_result(&common, "produce", json!({}), &measured).is_ok());

        measured.failed = 1;
        measured.failure = Some("no answer".into());
        let error = print_result(&common, "produce", json!({}), &measured).expect_err("one failed");
        assert_eq!(
            error.to_string(),
            "1 records failed, so the benchmark result is not valid.\nFirst error: no answer"
        );
    }

    #[test]
    fn percentiles_are_in_microseconds() {
        let mut latencies = Latencies::default();
        for ms in 1..=1000 {
            latencies.note(Duration::from_millis(ms));
        }

        let mut all = Latencies::default();
        all.add(&latencies);
        let summary = all.summary();
        assert_eq!(all.count(), 1000);

        let near = |found: u64, expected: u64| found.abs_diff(expected) <= expected / 500;
        assert!(
            near(summary.p50, 500_000)
                && near(summary.p99, 990_000)
                && near(summary.max, 1_000_000),
            "{summary:?}"
        );
    }
}
