//! `raftline consume`: prints records; in `group`, as a member of a consumer group; `range`, where it begins and ends.

mod group;
mod range;

use crate::cli::Common;
use crate::clock;
use crate::format::{self, Format, record_json};
use crate::output::OutputFormat;
use crate::patience::{self, Source};
use crate::schema::codec::SchemaReader;
use crate::time;
use anyhow::bail;
use clap::Args;
use raftline_client::proto::ids::{Offset, PartitionIndex};
use raftline_client::proto::time::Timestamp;
use raftline_client::{Client, ConsumedRecord, Consumer, ConsumerConfig, OutOfRange, StartAt};
use range::{End, starts};
use std::io::{self, Write};
use tokio::time::Instant;

/// Records to stdout.
#[derive(Debug, Args)]
pub struct ConsumeArgs {
    topic: String,
    /// Only this partition. May be repeated [default: all].
    #[arg(long, short, value_name = "P")]
    partition: Vec<u32>,
    /// As a member of this consumer group: shares the partitions with its other members, goes on where the group
    /// stopped, and notes how far it got. Every record is printed at least once.
    #[arg(long, short, value_name = "GROUP", conflicts_with = "partition")]
    group: Option<String>,
    /// Where to start: `start`, `end`, an offset, or `@TIME` (@2026-11-22T08:30:00Z, @-15m, @ seconds or ms since 1970).
    /// With --group: in partitions of which the group has read nothing yet.
    #[arg(long, value_name = "WHERE", default_value = "start", value_parser = parse_start, allow_hyphen_values = true)]
    from: StartAt,
    /// Stop after this many records.
    #[arg(long, short = 'n', value_name = "COUNT")]
    number: Option<u64>,
    /// Stop at what was the end when this started. With --group: once the group has read that far.
    #[arg(long)]
    until_end: bool,
    /// Print values in JSON, read by the schemas whose ids they begin with.
    #[arg(long)]
    schema: bool,
    /// With --schema: leave records out that no schema reads, and say so on stderr, instead of stopping there.
    #[arg(long, requires = "schema")]
    skip_unreadable: bool,
    #[arg(long, short, value_name = "FORMAT", value_parser = Format::parse, default_value = "%s\\n", help = format::HELP)]
    format: Format,
}

/// Reads `--from`.
fn parse_start(text: &str) -> Result<StartAt, String> {
    match text {
        "start" => Ok(StartAt::Start),
        "end" => Ok(StartAt::End),
        _ => match text.strip_prefix('@') {
            Some(time) => time::parse(time, clock::wall_ms()).map(|ms| StartAt::Timestamp(Timestamp(ms))),
            None => text.parse().map(|offset| StartAt::Offset(Offset(offset))).map_err(|_| {
                format!(
                    "`{text}` is no place to start: write start, end, an offset, or @TIME (for example @-15m)"
                )
            }),
        },
    }
}

/// Runs the command.
///
/// # Errors
/// What cannot be read.
pub async fn run(common: &Common, mut args: ConsumeArgs) -> anyhow::Result<()> {
    let client = common.client().await?;
    if let Some(group) = args.group.clone() {
        return group::run(common, &client, &group, args).await;
    }
    let admin = client.admin();
    let places = async {
        let partitions = partitions(&client, &args).await?;
        let starts = starts(&admin, &args.topic, &partitions, args.from).await?;
        let ends = End::find(&admin, &args, &starts).await?;
        Ok((partitions, starts, ends))
    };
    let (partitions, starts, mut ends) = patience::bounded(common, places).await?;
    if args.number == Some(0) || ends.as_ref().is_some_and(End::reached) {
        return Ok(());
    }
    let config = ConsumerConfig { out_of_range: OutOfRange::Fail, ..ConsumerConfig::default() };
    let mut consumer = client.consumer(config);
    for (partition, start) in &starts {
        let unread = ends.as_ref().is_none_or(|ends| ends.missing.contains_key(partition));
        if unread {
            consumer.assign(args.topic.as_str(), *partition, *start);
        }
    }
    let mut schemas = args.schema.then(|| SchemaReader::new(client.admin(), args.skip_unreadable));
    let first = if let StartAt::Offset(first) = args.from { first } else { Offset::ZERO };
    let mut printer = Printer::new(common, &mut args);
    let (mut printed, mut since) = (0, common.began);
    loop {
        let source = || match &ends {
            Some(ends) => Source::Rest(args.topic.clone(), ends.missing.keys().copied().collect()),
            None => Source::Partitions(args.topic.clone(), partitions.clone()),
        };
        let record = tokio::select! {
            record = next(&mut consumer, &mut printer) => record?,
            error = patience::out_of_reach(common, &admin, since, source) => {
                return Err(error);
            }
        };
        since = Instant::now();
        let wanted = ends.as_mut().is_none_or(|ends| ends.note(&record));
        // A partition that ended before the wanted offset may grow up to it.
        if wanted && record.offset >= first {
            let record = match &mut schemas {
                Some(schemas) => schemas.read(record).await?,
                None => Some(record),
            };
            if let Some(record) = record {
                printer.print(&record)?;
                printed += 1;
            }
        }
        if args.number == Some(printed) || ends.as_ref().is_some_and(End::reached) {
            printer.flush()?;
            return Ok(());
        }
    }
}

/// The next record. What was printed is shown before waiting for more.
async fn next(consumer: &mut Consumer, printer: &mut Printer) -> anyhow::Result<ConsumedRecord> {
    if let Some(record) = consumer.try_next()? {
        return Ok(record);
    }
    printer.flush()?;
    Ok(consumer.next().await?)
}

async fn partitions(client: &Client, args: &ConsumeArgs) -> anyhow::Result<Vec<PartitionIndex>> {
    let metadata = client.admin().cluster(vec![args.topic.clone()]).await?;
    let Some(topic) = metadata.topics.into_iter().find(|topic| topic.name == args.topic) else {
        bail!("the broker says nothing about topic `{}`", args.topic);
    };
    if let Some(error) = topic.error {
        bail!("{}", error.message);
    }
    let count = u32::try_from(topic.partitions.len()).unwrap_or(u32::MAX);
    if args.partition.is_empty() {
        return Ok((0..count).map(PartitionIndex).collect());
    }
    if let Some(absent) = args.partition.iter().find(|partition| **partition >= count) {
        bail!("topic `{}` has no partition {absent}: it has {count}, numbered from 0", args.topic);
    }
    Ok(args.partition.iter().copied().map(PartitionIndex).collect())
}

struct Printer {
    format: Format,
    json: bool,
    /// Values are JSON, and stand in the document as such.
    has_schemas: bool,
    out: Vec<u8>,
}

impl Printer {
    fn new(common: &Common, args: &mut ConsumeArgs) -> Self {
        let format = std::mem::take(&mut args.format);
        let json = common.output == OutputFormat::Json;
        Self { format, json, has_schemas: args.schema, out: Vec::new() }
    }
}

impl Printer {
    fn print(&mut self, record: &ConsumedRecord) -> io::Result<()> {
        const FLUSH_AT: usize = 256 << 10;
        if self.json {
            let mut document = record_json(record);
            if self.has_schemas
                && let Some(value) =
                    record.value.as_deref().and_then(|value| serde_json::from_slice(value).ok())
            {
                document["value"] = value;
            }
            serde_json::to_writer(&mut self.out, &document).map_err(io::Error::other)?;
            self.out.push(b'\n');
        } else {
            self.format.print(record, &mut self.out);
        }
        if self.out.len() >= FLUSH_AT { self.flush() } else { Ok(()) }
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
    /// What was read before an error is shown. That error is the one to tell, not one of this.
    fn drop(&mut self) {
        drop(self.flush());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_to_start_are_understood() {
        assert_eq!(parse_start("start"), Ok(StartAt::Start));
        assert_eq!(parse_start("end"), Ok(StartAt::End));
        assert_eq!(parse_start("17"), Ok(StartAt::Offset(Offset(17))));
        assert_eq!(parse_start("@1700000000"), Ok(StartAt::Timestamp(Timestamp(1_700_000_000_000))));
        for text in ["-1", "middle", "@", "@noon", "1.5"] {
            assert!(parse_start(text).is_err(), "{text}");
        }
    }
}
