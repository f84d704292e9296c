//! `raftline bench produce`: measures the throughput and acknowledgement latency of producers.

use super::latency_log::LatencyLog;
use super::load::{self, LoadResult, Schedule};
use super::report::{BenchResult, print_result, progress};
use super::{LoadArgs, costs, ensure_topics};
use crate::support::clock;
use crate::support::global_options::GlobalOptions;
use crate::support::output::count;
use anyhow::bail;
use futures_util::FutureExt;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Runs the produce benchmark.
///
/// # Errors
/// The cluster is unreachable, or no record was acknowledged.
pub async fn run(common: &GlobalOptions, args: &LoadArgs) -> anyhow::Result<()> {
    let values = args.values(0)?;
    let disk = args.measure_disk()?;
    let log = LatencyLog::create(args.latency_log.as_deref())?;
    let client = common.client().await?;
    let partitions = ensure_topics(&client, args).await?[0];

    let mut producers = Vec::new();
    for _ in 0..args.producers {
        producers.push(
            common
                .client()
                .await?
                .producer(args.producer_config(common)),
        );
    }

    let (schedule, time) = schedule(args, args.rate);
    let costs = tokio::spawn(costs::measure(client, schedule));
    let acknowledged = Arc::new(AtomicU64::new(0));
    let bar = tokio::spawn(show_progress(time, acknowledged.clone()).boxed());

    let mut tasks = Vec::new();
    for producer in producers {
        let mut values = values.clone();
        let value = move |_| values.take();
        tasks.push(tokio::spawn(load::run(
            producer,
            args.targets(),
            schedule,
            value,
            acknowledged.clone(),
            log.clone(),
        )));
    }

    let mut settled = LoadResult::default();
    for task in tasks {
        settled.add(task.await??);
    }
    bar.abort();

    if settled.records == 0 {
        match settled.failure {
            Some(failure) => {
                bail!("no record was acknowledged during the benchmark.\nFirst error: {failure}")
            }
            None => bail!(
                "no record was acknowledged during the benchmark: give a longer --duration or a higher \
                 --rate"
            ),
        }
    }

    let measured = BenchResult {
        records: settled.records,
        bytes: settled.bytes,
        timeline: settled.timeline(&schedule),
        costs: Some(costs.await?),
        html: args.html.clone(),
        time: Duration::from_secs_f64(args.duration),
        unsent: settled.unsent,
        failed: settled.failed,
        failure: settled.failure.map(|failure| failure.to_string()),
        latencies: Some(settled.latencies),
        disk,
    };

    print_result(
        common,
        "produce",
        settings(args, partitions, args.rate),
        &measured,
    )?;
    log.flush()
}

/// Returns each producer's schedule, and the total duration including the warmup.
pub fn schedule(args: &LoadArgs, rate: Option<f64>) -> (Schedule, Duration) {
    let start = clock::monotonic();
    let warmup = Duration::from_secs_f64(args.warmup);
    let time = warmup + Duration::from_secs_f64(args.duration);
    let rate = rate.map(|rate| rate / f64::from(args.producers));

    (
        Schedule {
            start,
            measure_from: start + warmup,
            end: start + time,
            rate,
        },
        time,
    )
}

/// Returns the benchmark's settings as JSON, for the report.
pub fn settings(args: &LoadArgs, partitions: u32, rate: Option<f64>) -> Value {
    json!({
        "topic": args.topic,
        "partitions": partitions,
        "size": args.size,
        "size_max": args.size_max.unwrap_or(args.size),
        "topics": args.topics,
        "keys": args.keys,
        "values": args.values.name(),
        "rate": rate,
        "duration": args.duration,
        "warmup": args.warmup,
        "producers": args.producers,
        "acks": args.acks.name(),
        "compression": args.compression.name(),
        "batch_bytes": args.batch_bytes,
        "linger_ms": args.linger_ms,
        "in_flight_bytes": args.in_flight_bytes,
        "latency_counts_from": if rate.is_some() { "when the record was due" } else { "when it was handed over" },
    })
}

/// Updates a progress bar every second with the last second's rate.
pub async fn show_progress(time: Duration, counted: Arc<AtomicU64>) {
    let Some(bar) = progress(time) else { return };

    let mut before = 0;
    let mut second = tokio::time::interval(Duration::from_secs(1));
    second.tick().await;

    loop {
        second.tick().await;
        let now = counted.load(Ordering::Relaxed);
        bar.set_message(format!("{} records/s", count(now - before)));
        bar.inc(1);
        before = now;
    }
}
