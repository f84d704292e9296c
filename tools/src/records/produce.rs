//! `raftline produce`: sends each line of stdin or of files as a record. `input` reads the lines, `template` generates
//! them, and `record_options`, `json` and `kcat` turn a line into a record. `csv` converts whole files, and
//! `tombstones` finds the partitions that hold a deleted key.

mod csv;
mod destination;
mod edits;
mod input;
mod json;
mod kcat;
mod record_options;
mod template;
mod text_lines;
mod tombstones;

use self::csv::{CsvArgs, CsvRecord};
use crate::support::clock;
use crate::support::failure::{Code, OrCode as _};
use crate::support::global_options::GlobalOptions;
use crate::support::plans;

use crate::support::output::{self, OutputFormat, print, print_json};
use crate::support::timeouts;
use crate::topics::schema::codec::Codec;

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use destination::Destination;
use edits::EditCheck;

use raftline_client::{
    Compression, Delivery, DeliveryError, Durability, Idempotence, MissingTopic, Outcome,
    ProducerConfig, Ticket, TransactionConfig,
};
use serde_json::json;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use text_lines::LineContent;
use tombstones::Tombstones;

/// The options of `raftline produce`.
#[derive(Debug, Args)]
pub struct ProduceArgs {
    /// The topic to write to.
    topic: String,
    #[command(flatten)]
    input: input::InputArgs,
    #[command(flatten)]
    shape: record_options::RecordArgs,
    #[command(flatten)]
    rows: CsvArgs,
    /// Write all records in one transaction, which commits when the input ends. This stops any other producer that uses
    /// the same id.
    #[arg(long, value_name = "ID", conflicts_with_all = ["no_idempotence", "acks", "report"])]
    transactional_id: Option<String>,
    /// Time after which the broker aborts the transaction.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, requires = "transactional_id", value_parser = crate::support::units::whole_seconds(1..=86_400))]
    transaction_timeout: u64,
    /// When the broker acknowledges a record.
    #[arg(long, value_enum, default_value_t)]
    acks: Acks,
    /// Compression codec.
    #[arg(long, short = 'z', value_enum, default_value_t)]
    compression: CompressionArg,
    /// Encode JSON lines with the latest schema of this subject, prefixed with the schema id.
    #[arg(long, value_name = "SUBJECT")]
    schema: Option<String>,
    /// Full name of the Protobuf message to encode [default: the schema's only message].
    #[arg(long, value_name = "NAME", requires = "schema")]
    schema_message: Option<String>,
    /// Milliseconds to wait for more records before sending a batch.
    #[arg(long, value_name = "MS", default_value_t = 0, value_parser = crate::support::units::millis)]
    linger_ms: u64,
    /// Disable idempotence. A record whose acknowledgement is lost fails instead of being retried.
    #[arg(long)]
    no_idempotence: bool,
    /// Print each record's partition and offset when it is acknowledged [default: on if stdin is a terminal].
    #[arg(long)]
    report: bool,
}

/// The durability required for an acknowledgement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Acks {
    /// After a majority of the replicas has fsynced it.
    #[default]
    Quorum,
    /// After a majority has it in memory. A power failure on a majority may lose recent records.
    Memory,
    /// After the leader has fsynced it.
    Leader,
    /// After the leader has assigned an offset, before any fsync. The record may be lost if the leader crashes.
    None,
}

impl Acks {
    /// Returns the name used in JSON output.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Memory => "memory",
            Self::Leader => "leader",
            Self::None => "none",
        }
    }
}

impl From<Acks> for Durability {
    fn from(acks: Acks) -> Self {
        match acks {
            Acks::Quorum => Self::Quorum,
            Acks::Memory => Self::Memory,
            Acks::Leader => Self::Leader,
            Acks::None => Self::None,
        }
    }
}

/// The compression codec for batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum CompressionArg {
    #[default]
    None,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

impl CompressionArg {
    /// Returns the name used in JSON output.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }
}

impl From<CompressionArg> for Compression {
    fn from(packing: CompressionArg) -> Self {
        match packing {
            CompressionArg::None => Self::None,
            CompressionArg::Gzip => Self::Gzip,
            CompressionArg::Snappy => Self::Snappy,
            CompressionArg::Lz4 => Self::Lz4,
            CompressionArg::Zstd => Self::Zstd,
        }
    }
}

/// Sends all input lines, and prints a summary.
///
/// # Errors
/// A line cannot be read, sent or stored. The message gives its number.
pub async fn run(common: &GlobalOptions, args: ProduceArgs) -> anyhow::Result<()> {
    let client = common.client().await?;
    let config = ProducerConfig::default()
        .durability(args.acks.into())
        .compression(args.compression.into())
        .linger(Duration::from_millis(args.linger_ms))
        .idempotence(if args.no_idempotence {
            Idempotence::Off
        } else {
            Idempotence::On
        })
        .missing_topic(MissingTopic::Create)
        .delivery_timeout(common.time_left());

    let codec = async {
        let Some(subject) = &args.schema else {
            return Ok(None);
        };
        Codec::of_subject(&client.admin(), subject, args.schema_message.as_deref())
            .await
            .map(Some)
    };
    let codec = timeouts::bounded(common, codec).await?;
    let began = clock::monotonic();
    let rows = read_csv(&args, codec.as_ref())
        .await
        .or_code(Code::InvalidInput)?;

    let mut transactional;
    let producer = if let Some(id) = &args.transactional_id {
        let config = TransactionConfig {
            producer: config,
            timeout: Duration::from_secs(args.transaction_timeout),
        };
        transactional = Box::pin(client.transactional_producer(id, config)).await?;
        Destination::Transaction(Box::pin(transactional.begin()).await?)
    } else {
        Destination::Plain(client.producer(config))
    };

    let is_interactive = args.input.is_typed() && args.transactional_id.is_none();
    let report = (args.report || is_interactive).then_some(common.output);
    let mut settled = DeliveryTotals {
        report,
        ..DeliveryTotals::default()
    };

    let mut tickets = VecDeque::new();
    let result = match rows {
        Some(rows) => send_rows(&args, rows, &producer, &mut tickets, &mut settled).await,
        None => {
            send_lines(
                (&args, codec.as_ref()),
                &mut EditCheck::new(client.admin(), codec.is_some()),
                &mut Tombstones::new(common, &client, &args.topic),
                &producer,
                &mut tickets,
                &mut settled,
            )
            .await
        }
    };

    // Even after a failure, wait for the records already queued and count them.
    while let Some((line, ticket)) = tickets.pop_front() {
        settled.note(line, ticket.await);
    }
    Box::pin(producer.finish(result.and_then(|()| settled.check()))).await?;

    let seconds = began.elapsed().as_secs_f64();

    // The records are stored, so a failed check must not fail the command.
    if let Some(time) = settled.oldest_time
        && let Some(Ok(warning)) = timeouts::within(
            common,
            Box::pin(client.admin().check_timestamp(&args.topic, time)),
        )
        .await
    {
        plans::warn(&warning);
    }

    print_summary(common, &args, &settled, seconds)
}

fn print_summary(
    common: &GlobalOptions,
    args: &ProduceArgs,
    settled: &DeliveryTotals,
    seconds: f64,
) -> anyhow::Result<()> {
    match common.output {
        OutputFormat::Json => {
            let partitions: Vec<_> = settled.partitions.iter().map(|(partition, range)| json!({
                "partition": partition, "records": range.records, "first_offset": range.first, "last_offset": range.last,
            })).collect();
            print_json(&json!({
                "topic": args.topic, "records": settled.records, "bytes": settled.bytes, "seconds": seconds,
                "acks": args.acks.name(), "partitions": partitions,
            }))?;
        }
        OutputFormat::Text => {
            let plural = if settled.records == 1 {
                "record"
            } else {
                "records"
            };

            let place = match settled.partitions.iter().next() {
                Some((partition, range)) if settled.records == 1 => {
                    format!("partition {partition}, offset {}", range.first)
                }
                Some(_) => format!("{} partition(s)", settled.partitions.len()),
                None => "no partition".into(),
            };

            let records = output::count(settled.records);
            print(&format!(
                "{records} {plural} stored in {}, {place}, {seconds:.2} s\n",
                args.topic
            ))?;
        }
    }

    Ok(())
}

/// Converts all files before any row is sent. Returns `None` without `--csv`.
async fn read_csv(
    args: &ProduceArgs,
    codec: Option<&Codec>,
) -> anyhow::Result<Option<Vec<CsvRecord>>> {
    if !args.rows.csv {
        return Ok(None);
    }

    let mut rows = Vec::new();
    for file in &args.input.files {
        let not_sent = || format!("nothing was sent: {}", crate::support::input::name(file));
        let path = file.clone();
        let bytes = tokio::task::spawn_blocking(move || crate::support::input::read_bytes(&path))
            .await?
            .with_context(not_sent)?;
        rows.extend(args.rows.convert(&bytes, codec).with_context(not_sent)?);
    }

    Ok(Some(rows))
}

async fn send_rows(
    args: &ProduceArgs,
    rows: Vec<CsvRecord>,
    producer: &Destination<'_>,
    tickets: &mut VecDeque<(u64, Ticket)>,
    settled: &mut DeliveryTotals,
) -> anyhow::Result<()> {
    let topic: Arc<str> = Arc::from(args.topic.as_str());

    for (index, row) in rows.into_iter().enumerate() {
        let line = row.line;
        settled.bytes += row.value.len() as u64;
        let ticket = producer
            .send(args.shape.csv_record(&topic, row))
            .await
            .with_context(|| {
                format!(
                    "line {line} was not sent ({} sent)",
                    output::counted(index, "earlier row")
                )
            })?;
        tickets.push_back((line, ticket));

        settled.note_finished(tickets);
        if settled.failure.is_some() {
            break;
        }
    }

    Ok(())
}

async fn send_lines(
    (args, codec): (&ProduceArgs, Option<&Codec>),
    edits: &mut EditCheck,
    tombstones: &mut Tombstones<'_>,
    producer: &Destination<'_>,
    tickets: &mut VecDeque<(u64, Ticket)>,
    settled: &mut DeliveryTotals,
) -> anyhow::Result<()> {
    let content = if args.shape.json || codec.is_some() {
        LineContent::Json
    } else {
        LineContent::Record
    };
    let mut lines = args.input.read_in_background(content)?;

    let topic: Arc<str> = Arc::from(args.topic.as_str());
    let mut number = 0;
    let mut has_warned_of_time = false;
    let mut has_warned_of_blank = false;
    let mut key_warnings = Vec::new();
    // The lines that have been read, with the next one last. Taking one at a time would wake the reader for each.
    let mut received = Vec::new();

    while settled.failure.is_none() {
        let Some(input::InputLine { bytes, position }) = received.pop() else {
            tokio::select! {
                biased;
                count = lines.recv_many(&mut received, input::LINES_AHEAD) => {
                    if count == 0 {
                        break;
                    }
                    received.reverse();
                }
                Some((line, outcome)) = oldest(tickets) => settled.note(line, outcome),
                () = tokio::time::sleep(tombstones::SEARCH_DELAY), if !tombstones.is_empty() => {
                    Box::pin(copy_tombstones(tombstones, producer, tickets, settled)).await?;
                }
            }
            continue;
        };

        number += 1;
        let place = || args.input.describe(position);
        let earlier = if number > 1 && args.transactional_id.is_none() {
            " (earlier lines were sent)"
        } else {
            ""
        };
        let not_sent = || format!("{} was not sent{earlier}", place());
        let line = bytes.with_context(not_sent).or_code(Code::InvalidInput)?;
        if args.shape.skips(&line, codec) {
            continue;
        }

        if !has_warned_of_blank && args.shape.is_stray_blank(&line) {
            has_warned_of_blank = true;
            output::note(&format!(
                "warning: {} is blank, and is sent as a record",
                place()
            ));
        }

        if let Some(warning) = args.shape.key_warning(&line)
            && !key_warnings.contains(&warning)
        {
            key_warnings.push(warning);
            output::note(&format!("warning: {} {warning}", place()));
        }

        settled.bytes += line.len() as u64;
        let exported = (args.shape.json && edits.applies_to(&line)).then(|| line.clone());
        let record = args
            .shape
            .record(&topic, line, &args.input, codec)
            .with_context(not_sent)
            .or_code(Code::InvalidInput)?;
        if args.shape.json
            && let Some(time) = record
                .timestamp
                .map(|time| time.get())
                .filter(|time| *time >= 0)
        {
            settled.oldest_time = Some(settled.oldest_time.map_or(time, |oldest| oldest.min(time)));
        }

        if !has_warned_of_time && let Some(doubt) = args.shape.timestamp_warning(&record) {
            has_warned_of_time = true;
            output::note(&format!("warning: {}: {doubt}", place()));
        }

        if let Some(line) = exported
            && let Some(warning) = Box::pin(edits.check(&line, &record))
                .await
                .with_context(not_sent)?
        {
            output::note(&format!("warning: {}: {warning}", place()));
        }

        tombstones.note(number, &record);
        let ticket = producer
            .send(record)
            .await
            .with_context(|| format!("{} was not sent", place()))?;
        tickets.push_back((number, ticket));

        settled.note_finished(tickets);
        if tombstones.is_full() {
            Box::pin(copy_tombstones(tombstones, producer, tickets, settled)).await?;
        }
    }

    Box::pin(copy_tombstones(tombstones, producer, tickets, settled)).await
}

/// Sends the pending tombstones to the other partitions that hold their keys.
async fn copy_tombstones(
    tombstones: &mut Tombstones<'_>,
    producer: &Destination<'_>,
    tickets: &mut VecDeque<(u64, Ticket)>,
    settled: &mut DeliveryTotals,
) -> anyhow::Result<()> {
    if tombstones.is_empty() {
        return Ok(());
    }

    // The first record may create the topic.
    while let Some((line, outcome)) = oldest(tickets).await {
        settled.note(line, outcome);
    }
    if settled.failure.is_some() {
        return Ok(());
    }

    let copies = tombstones.take_copies().await.context(
        "the keys may still have values, because the topic's other partitions could not be searched for them. With \
         --partition, no search is needed",
    )?;
    for (line, record) in copies {
        tickets.push_back((line, producer.send(record).await?));
    }

    Ok(())
}

/// Waits for the delivery result of the oldest pending record, and removes that record. Cancel safe.
async fn oldest(
    tickets: &mut VecDeque<(u64, Ticket)>,
) -> Option<(u64, Result<Delivery, DeliveryError>)> {
    let outcome = (&mut tickets.front_mut()?.1).await;
    Some((tickets.pop_front()?.0, outcome))
}

/// The delivery results so far.
#[derive(Debug, Default)]
struct DeliveryTotals {
    /// The format in which each acknowledgement is printed, if `--report` is on.
    report: Option<OutputFormat>,
    records: u64,
    bytes: u64,
    failed: u64,
    /// The number of failed records that may have been stored anyway.
    unknown: u64,
    failure: Option<(u64, DeliveryError)>,
    partitions: BTreeMap<u32, Range>,
    /// The oldest timestamp of the input.
    oldest_time: Option<i64>,
}

#[derive(Debug)]
struct Range {
    records: u64,
    first: u64,
    last: u64,
}

impl DeliveryTotals {
    /// Counts and removes the oldest records, as far as they have a result.
    fn note_finished(&mut self, tickets: &mut VecDeque<(u64, Ticket)>) {
        while let Some(outcome) = tickets.front().and_then(|(_, ticket)| ticket.outcome_now()) {
            let Some((line, _)) = tickets.pop_front() else {
                break;
            };
            self.note(line, outcome);
        }
    }

    fn note(&mut self, line: u64, outcome: Result<Delivery, DeliveryError>) {
        match outcome {
            Ok(delivery) => {
                self.records += 1;
                let offset = delivery.offset.get();
                let range = self.partitions.entry(delivery.partition.get());
                let range = range.or_insert(Range {
                    records: 0,
                    first: offset,
                    last: offset,
                });
                range.records += 1;
                range.first = range.first.min(offset);
                range.last = range.last.max(offset);

                let partition = delivery.partition.get();
                let told = self.report.map(|format| match format {
                    OutputFormat::Text => print(&format!(
                        "line {line} is stored in partition {partition}, offset {offset}\n"
                    )),
                    OutputFormat::Json => print_json(
                        &json!({ "line": line, "partition": partition, "offset": offset }),
                    ),
                });

                if matches!(told, Some(Err(_))) {
                    // Keep producing even if stdout is closed.
                    self.report = None;
                }
            }
            Err(error) => {
                self.failed += 1;
                self.unknown += u64::from(error.outcome() == Outcome::Unknown);
                self.failure.get_or_insert((line, error));
            }
        }
    }

    fn check(&mut self) -> anyhow::Result<()> {
        let Some((line, error)) = self.failure.take() else {
            return Ok(());
        };

        let records = self.records;
        let failed = self.failed;
        let unknown = match self.unknown {
            0 => String::new(),
            count => format!(" ({count} of those may be stored too)"),
        };

        Err(error).with_context(|| {
            format!(
                "{records} records stored, {failed} not acknowledged{unknown}.\nThe first failure is at line {line}"
            )
        })
    }
}
