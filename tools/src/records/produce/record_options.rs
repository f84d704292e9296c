//! Builds a record from an input line. Flags supply the fields that the line lacks.

use super::csv::CsvRecord;
use super::input::InputArgs;
use super::json::JsonRecord;
use super::kcat::KcatRecord;
use crate::support::configs::parse_config;
use crate::support::time;
use crate::topics::schema::codec::Codec;
use bytes::Bytes;
use clap::Args;
use memchr::memmem::Finder;
use raftline_client::Record;
use raftline_proto::ids::PartitionIndex;
use raftline_proto::time::Timestamp;
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Args)]
pub(super) struct RecordArgs {
    /// Send all records to this partition [default: by key, or round-robin without a key].
    #[arg(long, short, value_name = "P")]
    partition: Option<u32>,
    /// Key for lines that have none.
    #[arg(long, short, value_name = "KEY")]
    key: Option<String>,
    /// Split each line into key and value at the first SEPARATOR. Accepts the same escapes as --delimiter.
    #[arg(long, short = 'K', value_name = "SEPARATOR", value_parser = parse_separator)]
    key_separator: Option<Finder<'static>>,
    /// Read each line as a JSON object, as printed by `consume -o json` or `kcat -J`. The field `value` is required,
    /// and null means a tombstone. `key`, `headers` (a list or an object), `timestamp` and `partition` are optional. A
    /// key or value that is not a string is sent as JSON text.
    #[arg(long, conflicts_with = "key_separator")]
    pub(super) json: bool,
    /// With --json: partition by key, ignoring the `partition` field.
    #[arg(long, requires = "json")]
    repartition: bool,
    /// Send empty values as tombstones, which delete their keys from every partition of a compacted topic.
    #[arg(long, short = 'Z')]
    tombstone: bool,
    /// Add this header to every record. May be repeated.
    #[arg(long = "header", short = 'H', value_name = "NAME=VALUE", value_parser = parse_config)]
    headers: Vec<(String, String)>,
    /// Timestamp for lines that have none: 2026-11-22T08:30+01:00, '2 hours ago' [default: the send time].
    #[arg(long, value_name = "TIME", value_parser = time::parse_flag, allow_hyphen_values = true)]
    timestamp: Option<i64>,
    /// Delay each record's delivery to share groups, such as by 30s or 2h. Other consumers get the record at once.
    #[arg(long, value_name = "DURATION", value_parser = crate::support::units::seconds)]
    delay: Option<f64>,
}

impl RecordArgs {
    /// Returns true if the line should be skipped because it is blank where JSON is expected. With `--tombstone`, a
    /// blank line is sent as a tombstone and is not skipped.
    pub(super) fn skips(&self, line: &[u8], codec: Option<&Codec>) -> bool {
        let is_tombstone = self.tombstone && self.key_separator.is_none();
        (self.json || (codec.is_some() && !is_tombstone)) && line.trim_ascii().is_empty()
    }

    /// Returns true for a blank line among `KEY:VALUE` lines, which is probably not meant as a record.
    pub(super) fn is_stray_blank(&self, line: &[u8]) -> bool {
        let is_blank = line.trim_ascii().is_empty();
        is_blank
            && self
                .key_separator
                .as_ref()
                .is_some_and(|it| it.find(line).is_none())
    }

    /// Returns a warning if `--key-separator` probably does not split a line as intended.
    pub(super) fn key_warning(&self, line: &[u8]) -> Option<&'static str> {
        let separator = self.key_separator.as_ref()?;
        if separator.find(line).is_none() {
            let lacks_key = self.key.is_none() && !line.trim_ascii().is_empty();
            return lacks_key.then_some("has no key separator, and is sent without a key: check that -K names the input's separator");
        }

        line.starts_with(b"\"").then_some(
            "starts with a quote, which stays in the key: -K does not read CSV quotes, and splits at the first \
             separator. For quoted fields, convert the input for --json",
        )
    }

    /// Returns a warning if a timestamp in `--json` input was probably not given in milliseconds.
    ///
    /// The timestamp is not corrected. A bare number always means milliseconds, so that the output of `consume -o json`
    /// can be produced again unchanged.
    pub(super) fn timestamp_warning(&self, record: &Record) -> Option<String> {
        let ms = record
            .timestamp
            .map(Timestamp::get)
            .filter(|ms| Some(*ms) != self.timestamp)?;
        let (meaning, advice) = match ms {
            1..time::MILLISECONDS_FROM => (
                format!(
                    "means {}, so retention may delete the record at once",
                    time::format_time(ms)
                ),
                "If it is in seconds, multiply it by 1000",
            ),
            MICROSECONDS_FROM.. => (
                "is far in the future".to_owned(),
                "If it is in microseconds or nanoseconds, convert it to milliseconds",
            ),
            _ => return None,
        };

        Some(format!(
            "the timestamp {ms} is sent unchanged. It is read as milliseconds, and {meaning}. {advice}"
        ))
    }

    pub(super) fn record(
        &self,
        topic: &Arc<str>,
        line: Bytes,
        input: &InputArgs,
        codec: Option<&Codec>,
    ) -> anyhow::Result<Record> {
        let blank = self.blank(topic);
        let record = match (self.json, codec) {
            (true, Some(_)) => JsonRecord::parse(&line)?.fill_for_schema(blank)?,
            (true, None) => match KcatRecord::parse_binary(&line) {
                Some(binary) => binary.fill(blank)?,
                None => JsonRecord::parse(&line)?.fill(blank)?,
            },
            (false, _) => self.split(line, blank),
        };

        let mut record = self.with_flags(record);

        let is_only_cr =
            |value: &Bytes| value == "\r" && !self.json && input.leaves_carriage_returns();
        record
            .value
            .take_if(|value| self.tombstone && (value.is_empty() || is_only_cr(value)));

        if let (Some(codec), Some(value)) = (codec, &mut record.value) {
            *value = codec.encode(value)?.into();
        }
        Ok(record)
    }

    pub(super) fn csv_record(&self, topic: &Arc<str>, row: CsvRecord) -> Record {
        let mut record = self.blank(topic).value(row.value);
        record.key = row.key;
        self.with_flags(record)
    }

    fn blank(&self, topic: &Arc<str>) -> Record {
        self.headers
            .iter()
            .fold(Record::to(topic.clone()), |record, (name, value)| {
                record.header(name, value.clone())
            })
    }

    fn with_flags(&self, mut record: Record) -> Record {
        record.partition = self
            .partition
            .map(PartitionIndex)
            .or(record.partition.filter(|_| !self.repartition));
        record.key = record.key.or_else(|| self.key.clone().map(Bytes::from));
        record.timestamp = record.timestamp.or(self.timestamp.map(Timestamp));

        if let Some(seconds) = self.delay {
            record = record.delay(Duration::from_secs_f64(seconds));
        }
        record
    }

    fn split(&self, line: Bytes, record: Record) -> Record {
        if let Some(separator) = &self.key_separator
            && let Some(found) = separator.find(&line)
        {
            return record
                .key(line.slice(..found))
                .value(line.slice(found + separator.needle().len()..));
        }
        record.value(line)
    }
}

fn parse_separator(text: &str) -> Result<Finder<'static>, String> {
    let separator = crate::support::format::parse_delimiter(text)?;
    Ok(Finder::new(&separator).into_owned())
}

/// The smallest timestamp that is suspected to be in microseconds. Read as milliseconds it would be in the year 5138,
/// and read as microseconds it is in 1973.
const MICROSECONDS_FROM: i64 = time::MILLISECONDS_FROM * 1000;
