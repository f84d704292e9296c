//! The load generator: sends records at a fixed rate or as fast as possible, and collects their results.

use super::latency_log::LatencyLog;
use super::report::{Latencies, Span, rounded};
use super::timer::Timer;
use crate::support::clock;
use bytes::Bytes;
use clap::ValueEnum;
use raftline_client::{DeliveryError, Producer, Record, Ticket};
use rand::{Rng, RngExt};
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// One producer's timing and rate.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// When the first record is due.
    pub start: Instant,
    /// The end of the warmup and the start of the measurement.
    pub measure_from: Instant,
    /// The end of the load. No record is scheduled at or after this time.
    pub end: Instant,
    /// This producer's records per second, or `None` for no limit.
    pub rate: Option<f64>,
}

/// The number of equal intervals into which the measurement is divided, to show throughput and latency over time.
const SPANS: u32 = 40;

impl Schedule {
    /// Returns the length of one interval of the timeline. It is rounded up, so that the measurement has at most
    /// `SPANS` intervals.
    fn span(&self) -> Duration {
        (self.end - self.measure_from) / SPANS + Duration::from_nanos(1)
    }

    /// Returns the index of the interval that contains `at`, or `None` outside the measurement.
    fn span_of(&self, at: Instant) -> Option<usize> {
        let since = at
            .checked_duration_since(self.measure_from)
            .filter(|_| at < self.end)?;
        usize::try_from(since.as_nanos() / self.span().as_nanos()).ok()
    }
}

/// The topics and keys over which records are spread round-robin.
#[derive(Clone, Debug)]
pub struct Targets {
    /// The topic names. Never empty.
    pub topics: Vec<Arc<str>>,
    /// The number of keys per topic, or `None` for keyless records.
    pub keys: Option<u64>,
}

/// The results of one producer's load.
#[derive(Debug, Default)]
pub struct LoadResult {
    /// Latencies of the measured records.
    pub latencies: Latencies,
    /// The number of records in the measured period, which excludes the warmup.
    pub records: u64,
    /// The total size of the measured records' values, in bytes.
    pub bytes: u64,
    /// For each interval of the timeline: the number of records acknowledged in it, and the latencies of the records
    /// scheduled in it.
    spans: Vec<(u64, Latencies)>,
    /// The number of failed records, including during the warmup.
    pub failed: u64,
    /// The number of records scheduled during the measurement but never sent. For each, the time from its schedule to
    /// the end of the load counts as its latency.
    pub unsent: u64,
    /// The first failure.
    pub failure: Option<DeliveryError>,
    log: LatencyLog,
}

impl LoadResult {
    /// Merges another producer's results into these.
    pub fn add(&mut self, other: Self) {
        self.latencies.add(&other.latencies);
        self.records += other.records;
        self.failed += other.failed;
        self.unsent += other.unsent;
        self.failure = self.failure.take().or(other.failure);
        self.bytes += other.bytes;
        for (nth, (records, latencies)) in other.spans.iter().enumerate() {
            self.span(nth).0 += records;
            self.span(nth).1.add(latencies);
        }
    }

    /// Returns the throughput and p99 latency of each interval.
    pub fn timeline(&self, schedule: &Schedule) -> Vec<Span> {
        let seconds = schedule.span().as_secs_f64();
        let span = |(nth, (records, latencies)): (u32, &(u64, Latencies))| Span {
            from_second: f64::from(nth) * seconds,
            records_per_second: to_f64(*records) / seconds,
            p99_us: latencies.summary().p99,
        };
        (0..).zip(&self.spans).map(span).collect()
    }

    fn span(&mut self, nth: usize) -> &mut (u64, Latencies) {
        self.spans
            .resize_with(self.spans.len().max(nth + 1), Default::default);
        &mut self.spans[nth]
    }

    /// Counts the records that a producer had no time to send, and records their latencies. The producer stops at
    /// `now`, behind schedule, after sending `sent` records.
    fn count_unsent(&mut self, schedule: &Schedule, sent: u64, now: Instant) {
        let Some(rate) = schedule.rate else { return };

        let due_before = |at: Instant| rounded(((at - schedule.start).as_secs_f64() * rate).ceil());
        let mut next = sent.max(due_before(schedule.measure_from));
        let all = due_before(schedule.end);
        self.unsent = all.saturating_sub(next);

        // Record them in groups, since an unreachable rate can leave billions.
        while next < all {
            let count = self.unsent.div_ceil(10_000).min(all - next);
            next += count;
            let due = schedule.start + Duration::from_secs_f64(to_f64(next - 1) / rate);
            self.latencies
                .note_many(now.saturating_duration_since(due), count);
        }
    }

    fn acknowledged(&mut self, schedule: &Schedule, due: Instant, bytes: usize) {
        let now = clock::monotonic();
        if let Some(nth) = schedule.span_of(now) {
            self.records += 1;
            self.bytes += bytes as u64;
            self.span(nth).0 += 1;
        }

        // Attribute latency by scheduled time, so that a record counts no matter how late it is acknowledged.
        if let Some(nth) = schedule.span_of(due) {
            self.latencies.note(now.duration_since(due));
            self.span(nth).1.note(now.duration_since(due));
            self.log.note("acknowledged", now.duration_since(due));
        }
    }
}

/// The content of generated values.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub enum ValueContent {
    /// Incompressible random bytes.
    #[default]
    Random,
    /// Compressible lines that resemble a web server log.
    Text,
}

impl ValueContent {
    /// Returns the name used in JSON output.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Random => "random",
            Self::Text => "text",
        }
    }
}

/// A generator of values, which are slices of a shared pool of a few megabytes.
#[derive(Clone, Debug)]
pub struct Values {
    bytes: Bytes,
    sizes: RangeInclusive<usize>,
    at: usize,
}

impl Values {
    /// Creates a generator of values whose sizes in bytes are uniformly distributed over `sizes`.
    pub fn new(sizes: RangeInclusive<usize>, filling: ValueContent) -> Self {
        const POOL: usize = 4 << 20;

        let mut bytes = Vec::new();
        let mut rng = rand::rng();
        match filling {
            ValueContent::Random => {
                bytes.resize(POOL + sizes.end(), 0);
                rng.fill_bytes(&mut bytes);
            }
            ValueContent::Text => {
                while bytes.len() < POOL + sizes.end() {
                    let (host, item, sent): (u8, u16, u16) = rng.random();
                    let line = format!(
                        "10.0.0.{host} - - \"GET /shop/items/{item} HTTP/1.1\" 200 {sent} \"Mozilla/5.0 (X11; Linux)\"\n"
                    );
                    bytes.extend(line.bytes());
                }
            }
        }

        Self {
            bytes: bytes.into(),
            sizes,
            at: 0,
        }
    }

    /// Returns the next value.
    pub fn take(&mut self) -> Bytes {
        // A prime step keeps the values in a batch from overlapping in a way that compresses well.
        const STEP: usize = 65_537;
        self.at = (self.at + STEP) % (self.bytes.len() - self.sizes.end() + 1);
        let size = rand::rng().random_range(self.sizes.clone());
        self.bytes.slice(self.at..self.at + size)
    }
}

/// Sends records until the schedule ends, and waits for their results. `value` builds each record's value from its
/// scheduled time. `acknowledged` counts the acknowledgements for the progress bar.
///
/// # Errors
/// The producer rejected a record before sending it.
pub async fn run(
    producer: Producer,
    targets: Targets,
    schedule: Schedule,
    mut value: impl FnMut(Instant) -> Bytes,
    acknowledged: Arc<AtomicU64>,
    log: LatencyLog,
) -> anyhow::Result<LoadResult> {
    let mut settlers = HashMap::new();
    let settled = Arc::new(Mutex::new(LoadResult {
        log,
        ..LoadResult::default()
    }));
    let mut timer = Timer::new()?;

    let topics = targets.topics.iter().enumerate().cycle();
    for (sent, (nth, topic)) in (0_u64..).zip(topics) {
        let now = clock::monotonic();
        let due = match schedule.rate {
            None => now,
            Some(rate) => schedule.start + Duration::from_secs_f64(to_f64(sent) / rate),
        };
        if due.max(now) >= schedule.end {
            if due < schedule.end {
                settled
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .count_unsent(&schedule, sent, now);
            }
            break;
        }

        if let Some(early) = due
            .checked_duration_since(now)
            .filter(|early| !early.is_zero())
        {
            timer.sleep(early).await?;
        }

        let value = value(due);
        let bytes = value.len();
        let mut record = Record::to(Arc::clone(topic)).value(value);
        if let Some(keys) = targets.keys {
            record = record.key(format!("key-{}", sent / targets.topics.len() as u64 % keys));
        }

        let ticket = producer.send(record).await?;
        // Use one task per partition, so that a slow partition does not delay the others' acknowledgement times.
        let settler = settlers
            .entry((nth, ticket.partition()))
            .or_insert_with(|| {
                // The producer's in-flight limit bounds this channel.
                let (tickets, receiver) = mpsc::unbounded_channel();
                let task = tokio::spawn(collect_results(
                    receiver,
                    schedule,
                    Arc::clone(&settled),
                    acknowledged.clone(),
                ));
                TicketCollector { tickets, task }
            });

        // Cannot fail: the task receives until this sender is dropped.
        let _ = settler.tickets.send((due, bytes, ticket));
    }

    for TicketCollector { tickets, task } in settlers.into_values() {
        drop(tickets);
        task.await?;
    }

    Ok(std::mem::take(
        &mut settled.lock().unwrap_or_else(PoisonError::into_inner),
    ))
}

/// The task that awaits the delivery results of one partition's records. It receives each record's future together with
/// the record's scheduled time and value size.
struct TicketCollector {
    tickets: mpsc::UnboundedSender<(Instant, usize, Ticket)>,
    task: JoinHandle<()>,
}

async fn collect_results(
    mut tickets: mpsc::UnboundedReceiver<(Instant, usize, Ticket)>,
    schedule: Schedule,
    settled: Arc<Mutex<LoadResult>>,
    acknowledged: Arc<AtomicU64>,
) {
    let mut waiting = Vec::new();
    while tickets.recv_many(&mut waiting, 256).await > 0 {
        for (due, bytes, ticket) in waiting.drain(..) {
            let outcome = ticket.await;
            let mut settled = settled.lock().unwrap_or_else(PoisonError::into_inner);
            match outcome {
                Ok(_) => {
                    acknowledged.fetch_add(1, Ordering::Relaxed);
                    settled.acknowledged(&schedule, due, bytes);
                }
                Err(error) => {
                    settled.failed += 1;
                    settled.failure.get_or_insert(error);
                }
            }
        }
    }
}

#[allow(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
fn to_f64(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsent_records_count_with_their_wait_as_latency() {
        let start = clock::monotonic();
        let [measure_from, end] = [1, 11].map(|seconds| start + Duration::from_secs(seconds));
        for (sent, unsent, p50_seconds) in [(700_000, 400_000, 2), (0, 1_000_000, 5)] {
            let mut settled = LoadResult::default();
            settled.count_unsent(
                &Schedule {
                    start,
                    measure_from,
                    end,
                    rate: Some(100_000.0),
                },
                sent,
                end,
            );
            assert_eq!(
                (settled.unsent, settled.latencies.count()),
                (unsent, unsent)
            );
            assert!(
                settled
                    .latencies
                    .summary()
                    .p50
                    .abs_diff(p50_seconds * 1_000_000)
                    < 10_000
            );
        }
    }
}
