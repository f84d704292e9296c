//! `raftline bench consume`: measures how fast a topic is read, by one consumer or by consumer groups.

use super::partitions_of;
use super::produce::show_progress;
use super::report::{BenchResult, print_result};
use crate::support::clock;
use crate::support::failure::{Code, fail};
use crate::support::global_options::GlobalOptions;
use clap::Args;
use futures_util::FutureExt;
use raftline_client::{
    Client, ConsumedRecord, ConsumerConfig, GroupConsumer, GroupConsumerConfig, StartAt,
};
use raftline_proto::ids::{Offset, PartitionIndex};
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;

/// The options of `raftline bench consume`.
#[derive(Clone, Debug, Args)]
pub struct ConsumeBenchArgs {
    /// Topic to read. Fill it with `raftline bench produce`.
    #[arg(long, default_value = "bench")]
    topic: String,
    /// Stop after this many records [default: all existing records].
    #[arg(long, short = 'n', value_name = "COUNT")]
    number: Option<u64>,
    /// Stop after this many seconds at the latest.
    #[arg(long, value_name = "S", default_value_t = 60.0, value_parser = crate::support::units::seconds)]
    duration: f64,
    /// Maximum bytes to prefetch.
    #[arg(long, value_name = "BYTES", default_value_t = ConsumerConfig::default().prefetch_bytes, value_parser = crate::support::units::bytes::<usize>)]
    prefetch_bytes: usize,
    /// Read the whole topic with this many temporary consumer groups in parallel. The measured time includes joining
    /// [default: one consumer without a group].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    groups: Option<u16>,
    /// Members of each group.
    #[arg(long, value_name = "N", default_value_t = 1, requires = "groups", value_parser = clap::value_parser!(u16).range(1..=100))]
    members: u16,
}

/// The number of records to read, and the totals across all consumers.
struct ReadTotals {
    /// Each partition's end offset when the benchmark started. Records written later are not counted.
    ends: Vec<Offset>,
    /// The number of records that each group must read.
    wanted: u64,
    records: Arc<AtomicU64>,
    bytes: AtomicU64,
}

/// The progress of one consumer group.
struct GroupProgress {
    /// The next offset in each partition, so that a record redelivered after a rebalance counts once.
    next: Vec<AtomicU64>,
    records: AtomicU64,
    is_done: watch::Sender<bool>,
}

impl ReadTotals {
    fn progress(&self) -> Arc<GroupProgress> {
        let next = self.ends.iter().map(|_| AtomicU64::new(0)).collect();
        Arc::new(GroupProgress {
            next,
            records: AtomicU64::new(0),
            is_done: watch::Sender::new(false),
        })
    }

    /// Counts a consumed record, and returns true if its consumer group has more to read.
    fn count(&self, group: &GroupProgress, record: &ConsumedRecord) -> bool {
        let partition = record.partition.get() as usize;
        let offset = record.offset.get();
        let is_new = self
            .ends
            .get(partition)
            .is_some_and(|end| record.offset < *end)
            && group.next[partition].fetch_max(offset + 1, Ordering::Relaxed) <= offset;
        let before = group
            .records
            .fetch_add(u64::from(is_new), Ordering::Relaxed);

        if is_new && before < self.wanted {
            let bytes: usize = record
                .key
                .iter()
                .chain(&record.value)
                .map(|bytes| bytes.len())
                .sum();
            self.records.fetch_add(1, Ordering::Relaxed);
            self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        }

        before + u64::from(is_new) < self.wanted
    }
}

/// Runs the consume benchmark.
///
/// # Errors
/// The topic is empty or cannot be read.
pub async fn run(common: &GlobalOptions, args: &ConsumeBenchArgs) -> anyhow::Result<()> {
    let client = common.client().await?;
    let admin = client.admin();
    let partitions = partitions_of(&client, &args.topic).await?;
    let mut there = 0;
    let mut ranges = Vec::new();

    for partition in (0..partitions).map(PartitionIndex) {
        let start = admin.offset(&args.topic, partition, StartAt::Start).await?;
        let end = admin.offset(&args.topic, partition, StartAt::End).await?;
        there += end.since(start);
        ranges.push((partition, start, end));
    }

    let wanted = args.number.unwrap_or(there).min(there);
    if wanted == 0 {
        fail!(
            Code::InvalidState,
            "topic `{}` has no records: fill it first (`raftline bench produce --topic {}`)",
            args.topic,
            args.topic
        );
    }

    let ends = ranges.iter().map(|(.., end)| *end).collect();
    let reading = Arc::new(ReadTotals {
        ends,
        wanted,
        records: Arc::default(),
        bytes: AtomicU64::new(0),
    });

    let config = ConsumerConfig::default().prefetch_bytes(args.prefetch_bytes);
    let time = Duration::from_secs_f64(args.duration);
    let bar = tokio::spawn(show_progress(time, Arc::clone(&reading.records)).boxed());
    let time = if let Some(groups) = args.groups {
        let config = GroupConsumerConfig::default()
            .consumer(config)
            .start(StartAt::Start)
            .join_timeout(common.timeout());
        read_in_groups(&client, args, groups, &config, &reading).await?
    } else {
        let mut consumer = client.consumer(config);
        let progress = reading.progress();
        let began = clock::monotonic();
        for (partition, start, _) in ranges.iter().filter(|(_, start, end)| start < end) {
            consumer.assign(args.topic.as_str(), *partition, StartAt::Offset(*start));
        }

        let read = async {
            while reading.count(&progress, &consumer.next().await?) {}
            anyhow::Ok(())
        };
        tokio::time::timeout(time, read).await.unwrap_or(Ok(()))?;
        began.elapsed()
    };

    bar.abort();
    let settings = json!({
        "topic": args.topic,
        "partitions": partitions,
        "prefetch_bytes": args.prefetch_bytes,
        "groups": args.groups,
        "members": args.groups.map(|_| args.members),
    });

    let records = reading.records.load(Ordering::Relaxed);
    let bytes = reading.bytes.load(Ordering::Relaxed);
    print_result(
        common,
        "consume",
        settings,
        &BenchResult {
            records,
            bytes,
            time,
            ..BenchResult::default()
        },
    )
}

/// Reads the topic with several groups, and returns the time until the last one finished.
async fn read_in_groups(
    client: &Client,
    args: &ConsumeBenchArgs,
    groups: u16,
    config: &GroupConsumerConfig,
    reading: &Arc<ReadTotals>,
) -> anyhow::Result<Duration> {
    let run: u32 = rand::random();
    let names: Vec<_> = (1..=groups)
        .map(|nth| format!("bench-{run:08x}-{nth}"))
        .collect();
    let mut members = JoinSet::new();
    let began = clock::monotonic();
    let time = Duration::from_secs_f64(args.duration);

    for name in &names {
        let progress = reading.progress();
        for _ in 0..args.members {
            let member = client.group_consumer(name, [args.topic.as_str()], config.clone());
            members.spawn(read_as_member(
                member,
                Arc::clone(reading),
                Arc::clone(&progress),
                time,
            ));
        }
    }

    let mut done = Vec::new();
    while let Some(member) = members.join_next().await {
        done.push(member??);
    }

    let took = began.elapsed();
    for member in done {
        member.close().await?;
    }
    for name in &names {
        client.admin().delete_group(name).await?;
    }

    Ok(took)
}

async fn read_as_member(
    mut member: GroupConsumer,
    reading: Arc<ReadTotals>,
    progress: Arc<GroupProgress>,
    time: Duration,
) -> anyhow::Result<GroupConsumer> {
    let mut is_done = progress.is_done.subscribe();
    let read = async {
        while reading.count(&progress, &member.next().await?) {}
        progress.is_done.send_replace(true);
        anyhow::Ok(())
    };

    tokio::select! {
        read = tokio::time::timeout(time, read) => read.unwrap_or(Ok(()))?,
        _ = is_done.wait_for(|is_done| *is_done) => {}
    }
    Ok(member)
}
