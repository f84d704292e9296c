//! `raftline bench`: generates load, and measures the cluster's throughput and latency.
//!
//! With `--rate`, each record has a scheduled time, and its latency counts from then rather than from the actual send.
//! A cluster pause therefore affects every record scheduled during it (no coordinated omission). Without a rate, the
//! benchmark sends as fast as the cluster accepts, and latency is mostly queueing.
//!
//! This file has the options. [`load`] paces the records for [`produce`] and [`e2e`], and [`consume`] measures reading.
//! `table` measures a key-value table.
//! [`disk`] measures fsync latency, and `costs` measures resource usage. [`report`], [`latency_log`] and `html` write
//! the results.

pub mod consume;
mod costs;
pub mod disk;
pub mod e2e;
mod html;
pub mod latency_log;
pub mod load;
pub mod produce;
pub mod report;
mod table;
mod timer;

use self::disk::DiskRate;
use self::load::ValueContent;
use crate::records::produce::{Acks, CompressionArg};
use crate::support::failure::{Code, fail, failure};
use crate::support::global_options::GlobalOptions;
use anyhow::{Context as _, bail};
use clap::{Args, Subcommand};
use raftline_client::{AdminError, Client, ErrorCode, NewTopic, ProducerConfig};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The subcommands of `raftline bench`.
#[derive(Debug, Subcommand)]
pub enum BenchCommand {
    /// Measure produce throughput and latency.
    Produce(LoadArgs),
    /// Measure consume throughput.
    Consume(consume::ConsumeBenchArgs),
    /// Measure end-to-end latency from producer to consumer.
    E2e(LoadArgs),
    /// Measure the reads and writes of an etcd or Redis table.
    Table(table::TableBenchArgs),
}

/// The options that define the load: its records, rate and duration.
#[derive(Clone, Debug, Args)]
pub struct LoadArgs {
    /// Topic to write to. It is created if necessary, and kept for `bench consume`.
    #[arg(long, default_value = "bench")]
    pub topic: String,
    /// Number of topics to spread the records over. With `--topic bench`, they are named bench, bench-2, bench-3 and so
    /// on.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub topics: u32,
    /// Number of partitions if the topic is created.
    #[arg(long, value_name = "N", default_value_t = 6, value_parser = clap::value_parser!(u32).range(1..))]
    pub partitions: u32,
    /// Replication factor if the topic is created [default: the cluster's].
    #[arg(long, value_name = "R")]
    pub replication: Option<u32>,
    /// Size of each value in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = 1024, value_parser = parse_size)]
    pub size: usize,
    /// Vary the value size evenly between --size and this maximum [default: every value has --size bytes].
    #[arg(long, value_name = "BYTES", value_parser = parse_size)]
    pub size_max: Option<usize>,
    /// Content of the values.
    #[arg(long, value_enum, default_value_t)]
    pub values: ValueContent,
    /// Number of distinct keys, which determine the partitions [default: no keys].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub keys: Option<u64>,
    /// Total records per second [default: unlimited for `bench produce`, 1000 for `bench e2e`].
    #[arg(long, value_name = "R", value_parser = parse_rate, allow_negative_numbers = true)]
    pub rate: Option<f64>,
    /// Length of the measurement in seconds.
    #[arg(long, value_name = "S", default_value_t = 10.0, value_parser = parse_seconds)]
    pub duration: f64,
    /// Seconds of unmeasured load before the measurement.
    #[arg(long, value_name = "S", default_value_t = 2.0, value_parser = parse_seconds)]
    pub warmup: f64,
    /// Number of producers, each with its own connections.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=256))]
    pub producers: u32,
    /// When the broker acknowledges a record.
    #[arg(long, value_enum, default_value_t)]
    pub acks: Acks,
    /// Compression codec. See also --values.
    #[arg(long, short = 'z', value_enum, default_value_t)]
    pub compression: CompressionArg,
    /// Maximum batch size in bytes.
    #[arg(long, value_name = "BYTES", default_value_t = ProducerConfig::default().batch_bytes, value_parser = crate::support::units::bytes::<usize>)]
    pub batch_bytes: usize,
    /// Milliseconds to wait for more records before sending a batch.
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = crate::support::units::millis)]
    pub linger_ms: u64,
    /// Maximum unacknowledged bytes per producer.
    #[arg(long, value_name = "BYTES", default_value_t = ProducerConfig::default().in_flight_bytes, value_parser = crate::support::units::bytes::<usize>)]
    pub in_flight_bytes: usize,
    /// Also measure the fsync latency of the disk that holds this directory, before the load starts.
    #[arg(long, value_name = "DIR")]
    pub disk_dir: Option<PathBuf>,
    /// Also write the results and charts to a self-contained HTML file.
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Also write each record's planned send time and latency as CSV, preferably to a disk that no broker uses. An
    /// interrupted run may lose the last 8 KiB.
    #[arg(long, value_name = "FILE")]
    pub latency_log: Option<PathBuf>,
}

impl LoadArgs {
    /// Creates the generator of record values. Each value is `less` bytes shorter than the requested size, so that the
    /// caller can prepend a header.
    fn values(&self, less: usize) -> anyhow::Result<load::Values> {
        let size_max = self.size_max.unwrap_or(self.size);
        if size_max < self.size {
            fail!(
                Code::InvalidArgument,
                "--size-max {size_max} is less than --size {}: give the larger one as --size-max",
                self.size
            );
        }

        Ok(load::Values::new(
            self.size - less..=size_max - less,
            self.values,
        ))
    }

    fn targets(&self) -> load::Targets {
        let later = (2..=self.topics).map(|nth| format!("{}-{nth}", self.topic));
        let topics = std::iter::once(self.topic.clone())
            .chain(later)
            .map(Arc::from)
            .collect();
        load::Targets {
            topics,
            keys: self.keys,
        }
    }

    /// Measures the disk's fsync latency if `--disk-dir` was given.
    fn measure_disk(&self) -> anyhow::Result<Option<DiskRate>> {
        self.disk_dir.as_deref().map(disk::measure).transpose()
    }

    fn producer_config(&self, common: &GlobalOptions) -> ProducerConfig {
        ProducerConfig::default()
            .durability(self.acks.into())
            .compression(self.compression.into())
            .batch_bytes(self.batch_bytes)
            .linger(Duration::from_millis(self.linger_ms))
            .in_flight_bytes(self.in_flight_bytes)
            .delivery_timeout(common.timeout())
    }
}

fn parse_size(text: &str) -> Result<usize, String> {
    const SIZE_MAX: usize = 16 << 20;
    Some(crate::support::units::bytes(text)?)
        .filter(|size| (1..=SIZE_MAX).contains(size))
        .ok_or_else(|| format!("expected 1 to {SIZE_MAX} bytes"))
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate = text
        .parse()
        .ok()
        .filter(|rate: &f64| *rate > 0.0 && rate.is_finite());
    rate.ok_or_else(|| "expected a number of records per second, greater than 0".into())
}

fn parse_seconds(text: &str) -> Result<f64, String> {
    let seconds = Some(crate::support::units::seconds(text)?)
        .filter(|seconds| (0.0..=86_400.0).contains(seconds));
    seconds.ok_or_else(|| "expected 0 to 86400 seconds".into())
}

/// Runs a benchmark.
///
/// # Errors
/// The cluster is unreachable, or nothing could be measured.
pub async fn run(common: &GlobalOptions, command: BenchCommand) -> anyhow::Result<()> {
    match command {
        BenchCommand::Produce(args) => produce::run(common, &args).await,
        BenchCommand::Consume(args) => consume::run(common, &args).await,
        BenchCommand::E2e(args) => e2e::run(common, args).await,
        BenchCommand::Table(args) => Box::pin(table::run(common, args)).await,
    }
}

/// Creates any missing topics, and returns each topic's partition count.
async fn ensure_topics(client: &Client, args: &LoadArgs) -> anyhow::Result<Vec<u32>> {
    let mut partitions = Vec::new();
    for name in args.targets().topics {
        partitions.push(ensure_topic(client, &name, args).await?);
    }
    Ok(partitions)
}

async fn ensure_topic(client: &Client, name: &str, args: &LoadArgs) -> anyhow::Result<u32> {
    let topic = NewTopic::new(name)
        .partitions(args.partitions)
        .replication(args.replication.unwrap_or(0));
    match client.admin().create_topic(&topic).await {
        Ok(partitions) => Ok(partitions),
        Err(error) if error.code() == Some(ErrorCode::TopicExists) => {
            partitions_of(client, name).await
        }
        Err(error) if error.code() == Some(ErrorCode::NotAuthorized) => {
            partitions_of(client, name).await.context(error)
        }
        Err(error) => Err(creation_error("topic", error)),
    }
}

/// Describes a failure to create the benchmark's topic or table. A timeout's own message already names the request.
fn creation_error(what: &str, error: AdminError) -> anyhow::Error {
    match error {
        AdminError::TimedOut { .. } => {
            failure!(
                Code::TimedOut,
                "{error}.\nCheck `raftline cluster health`, then retry"
            )
        }
        other => anyhow::Error::new(other).context(format!("cannot create the benchmark {what}")),
    }
}

async fn partitions_of(client: &Client, topic: &str) -> anyhow::Result<u32> {
    let metadata = client.admin().cluster(vec![topic.to_owned()]).await?;
    match metadata.topics.into_iter().next() {
        Some(found) => match found.error {
            Some(refusal) => Err(refusal.into()),
            None => Ok(u32::try_from(found.partitions.len())?),
        },
        None => bail!(
            "internal error: the broker's reply has neither metadata nor an error for topic `{topic}`. \
             Check that this CLI and the brokers run the same Raftline version"
        ),
    }
}
