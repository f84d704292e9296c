//! The demo's producer: sends every line at a fixed rate, and keeps each delivery result for comparison with the
//! records read back later.

use super::report::Progress;
use crate::support::clock;
use bytes::Bytes;
use raftline_client::{Outcome, Producer, Record, Ticket, partition_of_key};
use raftline_proto::ids::{Offset, PartitionIndex};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

/// The delivery result of one line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LineResult {
    /// The line was acknowledged at this offset.
    Stored(Offset),
    /// The delivery failed with this error, and the line may or may not be stored.
    Unknown(String),
    /// The delivery failed with this error, which guarantees that the line is not stored.
    NotStored(String),
}

/// The lines sent to one partition, in sending order, with their results and the longest time between two
/// acknowledgements.
#[derive(Debug, Default)]
pub struct PartitionHistory {
    /// Each line's number and result.
    pub sent: Vec<(usize, LineResult)>,
    /// The longest time between two acknowledgements.
    pub pause: Duration,
    /// When the longest pause between acknowledgements began.
    pub pause_from: Option<Instant>,
}

/// Progress counters that the demo reads while lines are being written.
#[derive(Debug)]
pub struct Counts {
    /// Lines handed to the producer.
    pub sent: AtomicU64,
    /// Lines acknowledged, by partition.
    pub acknowledged: Vec<AtomicU64>,
}

impl Counts {
    /// Returns the number of acknowledged lines across all partitions.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
            .iter()
            .map(|count| count.load(Ordering::Relaxed))
            .sum()
    }

    /// Returns the partition with the most acknowledgements.
    pub fn busiest(&self) -> PartitionIndex {
        let counts = self
            .acknowledged
            .iter()
            .map(|count| count.load(Ordering::Relaxed));
        let busiest = (0..).zip(counts).max_by_key(|(_, count)| *count);
        PartitionIndex(busiest.map_or(0, |(partition, _)| partition))
    }
}

/// The demo's running producer tasks, with their progress counters.
pub struct Load {
    /// The counters that the load's tasks update.
    pub counts: Arc<Counts>,
    task: JoinHandle<anyhow::Result<Vec<PartitionHistory>>>,
}

impl Load {
    /// Starts sending all `lines` to `topic`, at a rate that takes about the time `spread`. Each record's key is its
    /// line number.
    pub fn start(
        producer: Producer,
        topic: &str,
        partitions: u32,
        lines: Arc<Vec<Bytes>>,
        spread: Duration,
    ) -> Self {
        let acknowledged = (0..partitions).map(|_| AtomicU64::new(0)).collect();
        let counts = Arc::new(Counts {
            sent: AtomicU64::new(0),
            acknowledged,
        });
        let task = tokio::spawn(write(
            producer,
            Arc::from(topic),
            lines,
            spread,
            counts.clone(),
        ));

        Self { counts, task }
    }

    /// Returns true once every line is acknowledged or has failed.
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }

    /// Waits until every line has a result, and returns each partition's lines and results in partition order.
    ///
    /// # Errors
    /// The producer rejected a line before sending it.
    pub async fn finish(self) -> anyhow::Result<Vec<PartitionHistory>> {
        self.task.await?
    }

    /// Updates the progress display.
    pub fn show(&self, progress: &Progress) {
        progress.update(
            self.counts.sent.load(Ordering::Relaxed),
            self.counts.acknowledged(),
        );
    }
}

async fn write(
    producer: Producer,
    topic: Arc<str>,
    lines: Arc<Vec<Bytes>>,
    spread: Duration,
    counts: Arc<Counts>,
) -> anyhow::Result<Vec<PartitionHistory>> {
    let partitions = u32::try_from(counts.acknowledged.len())?;
    let mut collectors = Vec::new();
    let mut tasks = Vec::new();
    for partition in 0..counts.acknowledged.len() {
        // The producer's in-flight limit bounds this channel.
        let (sender, receiver) = mpsc::unbounded_channel();
        collectors.push(sender);
        tasks.push(tokio::spawn(collect(receiver, counts.clone(), partition)));
    }

    let began = clock::monotonic();
    for (number, line) in lines.iter().enumerate() {
        // Wait when ahead of schedule, and send immediately when behind.
        let due = spread.mul_f64(fraction(number, lines.len()));
        let early = due.saturating_sub(began.elapsed());
        if early >= PACE_STEP {
            tokio::time::sleep(early).await;
        }

        let key = number.to_string();
        let partition = partition_of_key(key.as_bytes(), partitions);
        let ticket = producer
            .send(Record::to(topic.clone()).key(key).value(line.clone()))
            .await?;

        // Cannot fail: the collector receives until this sender is dropped.
        let _ = collectors[partition.get() as usize].send((number, ticket));
        counts.sent.store(number as u64 + 1, Ordering::Relaxed);
    }

    drop(collectors);

    // The tickets report any failures.
    let _ = producer.close().await;
    let mut histories = Vec::new();
    for task in tasks {
        histories.push(task.await?);
    }

    Ok(histories)
}

/// The approximate interval between bursts of lines.
const PACE_STEP: Duration = Duration::from_millis(5);

#[allow(clippy::cast_precision_loss, reason = "a pace need not be exact")]
fn fraction(part: usize, whole: usize) -> f64 {
    part as f64 / whole.max(1) as f64
}

async fn collect(
    mut tickets: mpsc::UnboundedReceiver<(usize, Ticket)>,
    counts: Arc<Counts>,
    partition: usize,
) -> PartitionHistory {
    let mut history = PartitionHistory::default();
    let mut last: Option<Instant> = None;
    while let Some((number, ticket)) = tickets.recv().await {
        let fate = match ticket.await {
            Ok(delivery) => {
                let now = clock::monotonic();
                let pause = last.map_or(Duration::ZERO, |last| now - last);
                if pause > history.pause {
                    history.pause = pause;
                    history.pause_from = last;
                }
                last = Some(now);
                counts.acknowledged[partition].fetch_add(1, Ordering::Relaxed);
                LineResult::Stored(delivery.offset)
            }
            Err(error) if error.outcome() == Outcome::Unknown => {
                LineResult::Unknown(error.to_string())
            }
            Err(error) => LineResult::NotStored(error.to_string()),
        };

        history.sent.push((number, fate));
    }

    history
}
