//! `raftline consume`: reads records and prints them. `group` and `share` read as a member of a group, `range` finds
//! the start and end offsets, `topics` selects the partitions, `selector` the records, and `decoder` turns bytes into
//! text.

mod decoder;
mod group;
mod range;
mod selector;
mod share;
mod topics;
mod undecoded;

use crate::support::failure::{Code, OrCode as _, require};
use crate::support::global_options::GlobalOptions;

use crate::support::format::{self, Format, RecordJson};
use crate::support::output::OutputFormat;
use crate::support::time;
use crate::support::timeouts::{self, Source};
use anyhow::Context as _;
use clap::Args;
use decoder::Decoder;
use raftline_client::{
    Client, ConsumeError, ConsumedRecord, Consumer, ConsumerConfig, Isolation, OutOfRange, StartAt,
};
use raftline_codec::{Filter, Search};
use raftline_proto::ids::Offset;
use raftline_proto::time::Timestamp;
use range::{EndOffsets, starts};
use selector::{Selection, Selector};
use std::io::{self, Write};
use tokio::time::Instant;

/// The options of `raftline consume`.
#[derive(Debug, Args)]
pub struct ConsumeArgs {
    #[command(flatten)]
    topics: topics::TopicsArgs,
    /// Join this consumer group, resume from its offsets and commit progress. Every record is printed at least once.
    #[arg(long, short, value_name = "GROUP", conflicts_with = "partition")]
    group: Option<String>,
    #[command(flatten)]
    share: share::ShareArgs,
    /// Where to start: `start`, `end`, an offset, or a time. Write a time as @2026-11-22T08:30:00Z, @-15m, '2 hours
    /// ago', or @ followed by seconds or milliseconds since 1970. With --group, this applies only to partitions without
    /// a committed offset.
    #[arg(long, value_name = "WHERE", default_value = "start", value_parser = parse_start, allow_hyphen_values = true)]
    from: StartAt,
    /// Start this many offsets before the end of each partition.
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["from", "group"])]
    last: Option<u64>,
    /// Stop each partition before this offset, before the first record at or after `@TIME`, or at its current end
    /// (`end`).
    #[arg(long, value_name = "WHERE", value_parser = parse_start, allow_hyphen_values = true, conflicts_with = "group")]
    until: Option<StartAt>,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "COUNT")]
    number: Option<u64>,
    /// Stop at the current end of each partition. With --group, wait until all members have reached it. With --share,
    /// wait until the group has finished every record, even those that cannot be delivered yet.
    #[arg(long)]
    until_end: bool,
    /// Which records of transactions to read.
    #[arg(
        long,
        value_enum,
        value_name = "LEVEL",
        default_value = "read-uncommitted"
    )]
    isolation: IsolationArg,
    /// Decode values with their registered schemas and print them as JSON.
    #[arg(long)]
    schema: bool,
    /// Skip the records that --schema, --filter or --search cannot decode, and report them on stderr.
    #[arg(long)]
    skip_unreadable: bool,
    /// With --schema: print Avro dates and times as text, such as 2026-11-22T08:30:00Z. --search still sees their numbers.
    #[arg(long, requires = "schema")]
    readable_times: bool,
    /// Print only records that meet this condition, such as 'value.status == "REFUNDED" && value.total > 100'. It may
    /// use key, value, headers, topic, partition, offset and timestamp. --group commits the other records too.
    #[arg(long, value_name = "CONDITION", value_parser = Filter::parse)]
    filter: Option<Filter>,
    /// Print only records whose decoded key, value or headers contain this text, ignoring case.
    #[arg(long, value_name = "TEXT", value_parser = Search::new, allow_hyphen_values = true)]
    search: Option<Search>,
    /// Print JSON Lines with both the exact bytes and the decoded form. `produce --json` restores the bytes.
    #[arg(long, conflicts_with_all = ["schema", "format"])]
    export: bool,
    /// How to decode keys.
    #[arg(long, value_enum, value_name = "DECODER")]
    key_decoder: Option<Decoder>,
    /// How to decode values. See also --schema.
    #[arg(long, value_enum, value_name = "DECODER", conflicts_with = "schema")]
    value_decoder: Option<Decoder>,
    #[arg(long, short, value_name = "FORMAT", value_parser = Format::parse, default_value = "%s\\n", help = format::HELP)]
    format: Format,
}

/// The values of `--isolation`.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum IsolationArg {
    /// All records, including those of open and aborted transactions.
    #[value(alias = "read_uncommitted")]
    ReadUncommitted,
    /// Skip the records of aborted transactions, and read each partition only up to its first open transaction.
    #[value(alias = "read_committed")]
    ReadCommitted,
}

impl ConsumeArgs {
    const fn isolation(&self) -> Isolation {
        match self.isolation {
            IsolationArg::ReadUncommitted => Isolation::ReadUncommitted,
            IsolationArg::ReadCommitted => Isolation::ReadCommitted,
        }
    }
}

/// Parses the value of `--from` or `--until`. A plain number is an offset unless it has the prefix `@`, which makes it
/// a time. Other forms of time need no prefix.
fn parse_start(text: &str) -> Result<StartAt, String> {
    match text {
        "start" => Ok(StartAt::Start),
        "end" => Ok(StartAt::End),
        _ => match (text.parse(), time::parse_flag(text)) {
            (Ok(offset), _) => Ok(StartAt::Offset(Offset(offset))),
            (_, Ok(ms)) => Ok(StartAt::Timestamp(Timestamp(ms))),
            (_, Err(why)) if text.contains(['@', ':']) => Err(why),
            _ => Err(format!(
                "`{text}` is not a valid position: use start, end, an offset, or @TIME (for example @-15m). To \
                 read only the newest records, use --last"
            )),
        },
    }
}

/// Prints records until a stop condition is met.
///
/// # Errors
/// A partition cannot be read, a record cannot be decoded or printed, or a search may have missed matches.
pub async fn run(common: &GlobalOptions, args: ConsumeArgs) -> anyhow::Result<()> {
    let client = common.client().await?;
    let mut selector = Selector::new(client.admin(), &args);
    let skips_unreadable = args.skip_unreadable;

    if let Some(group) = args.group.clone() {
        Box::pin(group::run(common, &client, &group, &mut selector, args)).await?;
    } else if let Some(group) = args.share.share.clone() {
        Box::pin(share::run(common, &client, &group, &mut selector, args)).await?;
    } else {
        Box::pin(read_partitions(common, &client, &mut selector, args)).await?;
    }

    require!(
        skips_unreadable || selector.undecoded.is_empty(),
        Code::Incomplete,
        "the search is incomplete, because some records could not be decoded. To accept that, add --skip-unreadable"
    );
    Ok(())
}

/// Prints records without a group.
async fn read_partitions(
    common: &GlobalOptions,
    client: &Client,
    selector: &mut Selector,
    mut args: ConsumeArgs,
) -> anyhow::Result<()> {
    let admin = client.admin();
    let places = async {
        let matched = args.topics.find(&admin).await?;
        let starts = starts(&admin, &matched.partitions(), &args).await?;
        let ends = EndOffsets::find(&admin, &args, &starts).await?;
        Ok((matched, starts, ends))
    };
    let (mut matched, starts, mut ends) = timeouts::bounded(common, places).await?;
    if args.number == Some(0) || ends.as_ref().is_some_and(EndOffsets::reached) {
        return Ok(());
    }

    let config = ConsumerConfig::default()
        .out_of_range(OutOfRange::Fail)
        .isolation(args.isolation());
    let mut consumer = client.consumer(config);

    for (partition, start) in &starts {
        let unread = ends
            .as_ref()
            .is_none_or(|ends| ends.missing.contains_key(partition));
        if unread {
            consumer.assign(partition.topic.clone(), partition.partition, *start);
        }
    }

    let first = if let StartAt::Offset(first) = args.from {
        first
    } else {
        Offset::ZERO
    };

    let mut printer = Printer::new(common, &mut args);
    let mut printed = 0;
    let mut turn = 0;
    let mut since = common.began;
    let mut changes = args.topics.watch(&admin, matched.clone());

    loop {
        turn += 1;
        let next = if turn % READY_RECORDS_MAX != 0
            && let Some(ready) = consumer.try_next().transpose()
        {
            ready.map(Some).map_err(anyhow::Error::from)
        } else {
            let source = || match &ends {
                Some(ends) => Source::Existing(ends.missing.keys().cloned().collect()),
                None => Source::Partitions(matched.partitions()),
            };
            let next = tokio::select! {
                next = next(&mut consumer, &mut printer, ends.as_ref()) => next,
                Some(now) = changes.recv(), if ends.is_none() => {
                    matched.follow(now, &mut consumer);
                    since = Instant::now();
                    continue;
                }
                // Ctrl-C ends this loop without a final count.
                () = tokio::time::sleep(UNDECODED_REPORT_DELAY), if selector.undecoded.has_unreported() => {
                    selector.undecoded.report();
                    continue;
                }
                error = timeouts::wait_until_unreachable(common, &admin, since, source) => return Err(error),
            };

            since = Instant::now();
            next
        };

        if let (Err(error), None) = (&next, &ends)
            && let Some(
                ConsumeError::OffsetOutOfRange { topic, .. }
                | ConsumeError::TopicReplaced { topic, .. },
            ) = error.downcast_ref()
            && let Ok(now) = args.topics.lookup(&admin).await
            && matched.follow(now, &mut consumer).contains(topic.as_str())
        {
            continue;
        }

        let Some(record) = next? else { return Ok(()) };

        let wanted = ends.as_mut().is_none_or(|ends| ends.note(&record));
        if !wanted {
            consumer.unassign(&record.topic, record.partition);
        }

        // Skip records below `--from`: a partition that was shorter than that offset may still be growing towards it.
        if wanted
            && record.offset >= first
            && let Selection::Printed(record) = selector.select(record).await?
        {
            printer.print(record)?;
            printed += 1;
        }

        if args.number == Some(printed) || ends.as_ref().is_some_and(EndOffsets::reached) {
            printer.flush()?;
            return Ok(());
        }
    }
}

/// Returns the next record, and flushes the output before waiting for one. Returns `None` if no record remains before
/// the end offsets, which happens when the last offsets hold transaction markers, or compacted or aborted records.
async fn next(
    consumer: &mut Consumer,
    printer: &mut Printer,
    ends: Option<&EndOffsets>,
) -> anyhow::Result<Option<ConsumedRecord>> {
    if let Some(record) = consumer.try_next()? {
        return Ok(Some(record));
    }
    printer.flush()?;
    while !ends.is_some_and(|ends| ends.is_passed_by(consumer)) {
        if let Ok(record) = tokio::time::timeout(END_CHECK_INTERVAL, consumer.next()).await {
            return Ok(Some(record?));
        }
    }
    Ok(None)
}

/// The most fetched records that are printed without a look at the timers and at changed topics, which costs more than
/// printing a record.
const READY_RECORDS_MAX: u64 = 256;

/// How often a consumer that is waiting for records checks whether it, or the rest of its group, has reached the end
/// offsets.
const END_CHECK_INTERVAL: std::time::Duration = std::time::Duration::from_millis(200);

/// How long a search waits for the next record before it prints its count of undecoded records.
const UNDECODED_REPORT_DELAY: std::time::Duration = std::time::Duration::from_secs(1);

struct Printer {
    format: Format,
    json: bool,
    /// True if stdout is a terminal. Records are then escaped, whereas a pipe or file gets their exact bytes.
    is_terminal: bool,
    /// True if values are decoded to JSON with their schemas. JSON output then embeds a value as JSON and not as a
    /// string.
    has_schemas: bool,
    /// The key decoder and the value decoder.
    decoders: [Option<Decoder>; 2],
    out: Vec<u8>,
}

impl Printer {
    fn new(common: &GlobalOptions, args: &mut ConsumeArgs) -> Self {
        let format = std::mem::take(&mut args.format);
        let json = common.output == OutputFormat::Json && !args.export;
        Self {
            format,
            json,
            is_terminal: io::IsTerminal::is_terminal(&io::stdout()),
            has_schemas: args.schema,
            decoders: [args.key_decoder, args.value_decoder]
                .map(|decoder| decoder.filter(|_| !args.export)),
            out: Vec::new(),
        }
    }

    fn print(&mut self, mut record: ConsumedRecord) -> anyhow::Result<()> {
        const FLUSH_AT: usize = 256 << 10;

        let ConsumedRecord {
            topic,
            partition,
            offset,
            key,
            value,
            ..
        } = &mut record;

        for (decoder, (name, bytes)) in self
            .decoders
            .into_iter()
            .zip([("key", key), ("value", value)])
        {
            if let (Some(decoder), Some(bytes)) = (decoder, bytes) {
                let found = bytes.len();
                let needed = decoder.width().unwrap_or_default();
                let misfit = || {
                    format!(
                        "--{name}-decoder cannot decode the {name} at offset {offset} of \
                         {topic}/{partition}, because the {name} has {found} bytes, but the decoder needs \
                         exactly {needed}. To see the raw bytes, use --{name}-decoder hex"
                    )
                };
                *bytes = decoder
                    .decode(bytes)
                    .with_context(misfit)
                    .or_code(Code::WrongType)?
                    .into();
            }
        }

        if self.json {
            let value = record.value.as_deref().filter(|_| self.has_schemas);
            let document = RecordJson {
                record: &record,
                decoded_value: value.and_then(|value| serde_json::from_slice(value).ok()),
            };

            if self.is_terminal {
                let line = serde_json::to_string(&document)?;
                self.out
                    .extend_from_slice(crate::support::escape::text(&line).as_bytes());
            } else {
                serde_json::to_writer(&mut self.out, &document)?;
            }

            self.out.push(b'\n');
        } else if self.is_terminal {
            self.format.print_for_terminal(&record, &mut self.out);
        } else {
            self.format.print(&record, &mut self.out);
        }

        if self.out.len() >= FLUSH_AT {
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.out.is_empty() {
            return Ok(());
        }
        let mut stdout = io::stdout().lock();
        stdout.write_all(&self.out)?;
        stdout.flush()?;
        self.out.clear();
        Ok(())
    }
}

impl Drop for Printer {
    /// Flushes the buffered records, so that they are printed even if the command ends with an error. A failure to
    /// flush is ignored, so that it does not hide that error.
    fn drop(&mut self) {
        drop(self.flush());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_start_positions() {
        assert_eq!(parse_start("start"), Ok(StartAt::Start));
        assert_eq!(parse_start("end"), Ok(StartAt::End));
        assert_eq!(parse_start("17"), Ok(StartAt::Offset(Offset(17))));
        assert_eq!(
            parse_start("@1700000000"),
            Ok(StartAt::Timestamp(Timestamp(1_700_000_000_000)))
        );
        for text in ["-1", "middle", "@", "@noon", "1.5"] {
            assert!(parse_start(text).is_err(), "{text}");
        }
    }
}
