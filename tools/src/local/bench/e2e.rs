//! `raftline bench e2e`: measures the latency from producer to consumer. Each record carries its scheduled time, and
//! the consumer runs in the same process, so both use one clock.

use super::latency_log::LatencyLog;
use super::load::{self, LoadResult, Schedule};
use super::produce::{schedule, settings, show_progress};
use super::report::{BenchResult, Latencies, print_result};
use super::{LoadArgs, costs, ensure_topics};
use crate::support::clock;
use crate::support::failure::{Code, fail, failure};
use crate::support::global_options::GlobalOptions;
use anyhow::Context as _;
use bytes::{Bytes, BytesMut};
use futures_util::FutureExt;
use raftline_client::{Consumer, ConsumerConfig, StartAt};
use raftline_proto::ids::PartitionIndex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The default rate in records per second. It is low, so that records do not queue and inflate the latency.
const RATE_DEFAULT: f64 = 1000.0;

/// The size of each value's header: the run's id, and the scheduled time in nanoseconds since the run started.
const MARK_BYTES: usize = 16;

/// Runs the end-to-end benchmark.
///
/// # Errors
/// The cluster is unreachable, or records did not arrive.
pub async fn run(common: &GlobalOptions, args: LoadArgs) -> anyhow::Result<()> {
    if args.size < MARK_BYTES {
        fail!(
            Code::InvalidArgument,
            "--size has to be at least {MARK_BYTES} for `bench e2e`, which needs that many bytes in each record \
             for a run id and the send time"
        );
    }

    let rate = Some(args.rate.unwrap_or(RATE_DEFAULT));
    let values = args.values(MARK_BYTES)?;
    let disk = args.measure_disk()?;
    let log = LatencyLog::create(args.latency_log.as_deref())?;
    let client = common.client().await?;
    let partitions = ensure_topics(&client, &args).await?;

    let mut consumer = client.consumer(ConsumerConfig::default());
    for (topic, count) in args.targets().topics.iter().zip(&partitions) {
        for partition in (0..*count).map(PartitionIndex) {
            // Resolve the end offset now, so that no record is missed while the subscription starts.
            let end = client
                .admin()
                .offset(topic, partition, StartAt::End)
                .await?;
            consumer.assign(&**topic, partition, StartAt::Offset(end));
        }
    }

    let run: u64 = rand::random();
    let (schedule, time) = schedule(&args, rate);
    let arrived = Arc::new(AtomicU64::new(0));
    let bar = tokio::spawn(show_progress(time, arrived.clone()).boxed());
    let (total, expected) = watch::channel(None);
    let reader = tokio::spawn(read(
        consumer,
        run,
        schedule,
        arrived.clone(),
        expected,
        log.clone(),
    ));

    let costs = tokio::spawn(costs::measure(client.clone(), schedule));
    let mut tasks = Vec::new();
    for _ in 0..args.producers {
        let producer = common
            .client()
            .await?
            .producer(args.producer_config(common));
        let mut values = values.clone();
        let value = move |due: Instant| marked(run, due - schedule.start, &values.take());
        let acknowledged = Arc::new(AtomicU64::new(0));
        let load = load::run(
            producer,
            args.targets(),
            schedule,
            value,
            acknowledged.clone(),
            log.clone(),
        );

        tasks.push(tokio::spawn(async move {
            load.await
                .map(|settled| (settled, acknowledged.load(Ordering::Relaxed)))
        }));
    }

    let mut settled = LoadResult::default();
    let mut acknowledged = 0;
    for task in tasks {
        let (of_one, acknowledged_one) = task.await??;
        settled.add(of_one);
        acknowledged += acknowledged_one;
    }

    // The reader stops once this many records have arrived.
    let _ = total.send(Some(acknowledged));
    let read = tokio::time::timeout(common.timeout(), reader).await;
    let (latencies, bytes) = read.map_err(|_| {
        failure!(
            Code::TimedOut,
            "the consumer had read only {} of {acknowledged} acknowledged records when --timeout {} s \
             expired. It is probably lagging: lower --rate or raise --timeout",
            arrived.load(Ordering::Relaxed),
            common.timeout
        )
    })???;

    bar.abort();
    let records = latencies.count();
    let measured = BenchResult {
        records,
        bytes,
        timeline: settled.timeline(&schedule),
        costs: Some(costs.await?),
        html: args.html.clone(),
        time: Duration::from_secs_f64(args.duration),
        unsent: settled.unsent,
        failed: settled.failed,
        failure: settled.failure.map(|failure| failure.to_string()),
        latencies: Some(latencies),
        disk,
    };

    print_result(
        common,
        "e2e",
        settings(&args, partitions[0], rate),
        &measured,
    )?;
    log.flush()
}

fn marked(run: u64, due: Duration, filling: &[u8]) -> Bytes {
    let mut value = BytesMut::with_capacity(MARK_BYTES + filling.len());
    value.extend_from_slice(&run.to_le_bytes());
    value.extend_from_slice(
        &u64::try_from(due.as_nanos())
            .unwrap_or(u64::MAX)
            .to_le_bytes(),
    );
    value.extend_from_slice(filling);
    value.freeze()
}

/// Returns the scheduled time from a value's header, or `None` if the record is from another run.
fn due(run: u64, value: &[u8]) -> Option<Duration> {
    let (found, rest) = value.split_first_chunk::<8>()?;
    let (due, _) = rest.split_first_chunk::<8>()?;
    (u64::from_le_bytes(*found) == run).then(|| Duration::from_nanos(u64::from_le_bytes(*due)))
}

async fn read(
    mut consumer: Consumer,
    run: u64,
    schedule: Schedule,
    arrived: Arc<AtomicU64>,
    mut expected: watch::Receiver<Option<u64>>,
    log: LatencyLog,
) -> anyhow::Result<(Latencies, u64)> {
    let mut latencies = Latencies::default();
    let mut bytes = 0;
    loop {
        let all = *expected.borrow();
        if all.is_some_and(|all| arrived.load(Ordering::Relaxed) >= all) {
            return Ok((latencies, bytes));
        }

        let record = tokio::select! {
            record = consumer.next() => record?,
            changed = expected.changed(), if all.is_none() => {
                changed.ok().context(
                    "internal error: the benchmark's producers stopped without a result. Run the benchmark \
                     again, and report a bug if this repeats",
                )?;
                continue;
            }
        };

        let Some(due) = record.value.as_deref().and_then(|value| due(run, value)) else {
            continue;
        };

        let due = schedule.start + due;
        arrived.fetch_add(1, Ordering::Relaxed);
        if due >= schedule.measure_from {
            let latency = clock::monotonic().duration_since(due);
            latencies.note(latency);
            log.note("consumed", latency);
            bytes += record.value.map_or(0, |value| value.len() as u64);
        }
    }
}
