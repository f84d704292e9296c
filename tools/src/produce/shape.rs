//! What record a line is. Flags say what a line does not say itself.

use super::json::JsonRecord;
use crate::schema::codec::Codec;
use crate::time;
use crate::topic::parse_config;
use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use raftline_client::Record;
use raftline_proto::ids::PartitionIndex;
use raftline_proto::time::Timestamp;
use std::sync::Arc;

#[derive(Debug, Args)]
pub(super) struct ShapeArgs {
    /// The partition of all records [default: by the key, or in turns without one].
    #[arg(long, short, value_name = "P")]
    partition: Option<u32>,
    /// The key of lines that have none.
    #[arg(long, short, value_name = "KEY")]
    key: Option<String>,
    /// What stands before the first SEPARATOR of a line is its key. Escapes are as of --delimiter.
    #[arg(long, short = 'K', value_name = "SEPARATOR", value_parser = crate::format::parse_delimiter)]
    key_separator: Option<Bytes>,
    /// Each line is an object with `value` (null: a tombstone) and any of `key`, `headers`, `timestamp` and `partition`, as
    /// `consume -o json` prints them. Headers may be an object, too; a key or value that is no string is sent as its JSON.
    #[arg(long, conflicts_with = "key_separator")]
    json: bool,
    /// With --json: choose partitions by the keys, whatever the lines say.
    #[arg(long, requires = "json")]
    repartition: bool,
    /// An empty value is sent as none, which takes its key out of a compacted topic.
    #[arg(long, short = 'Z')]
    tombstone: bool,
    /// A header of every record. May be repeated.
    #[arg(long = "header", short = 'H', value_name = "NAME=VALUE", value_parser = parse_config)]
    headers: Vec<(String, String)>,
    /// The time of lines that have none: 2026-11-22T08:30+01:00, '2 hours ago' [default: when each is sent].
    #[arg(long, value_name = "TIME", value_parser = time::parse_flag, allow_hyphen_values = true)]
    timestamp: Option<i64>,
}

impl ShapeArgs {
    pub(super) fn skips(&self, line: &[u8]) -> bool {
        self.json && line.trim_ascii().is_empty()
    }

    pub(super) fn record(
        &self,
        topic: &Arc<str>,
        line: Bytes,
        codec: Option<&Codec>,
    ) -> anyhow::Result<Record> {
        let blank = self
            .headers
            .iter()
            .fold(Record::to(topic.clone()), |record, (name, value)| record.header(name, value.clone()));
        let mut record = match (self.json, codec) {
            (true, Some(_)) => JsonRecord::parse(&line)?.fill_for_schema(blank)?,
            (true, None) => JsonRecord::parse(&line)?.fill(blank)?,
            (false, _) => self.split(line, blank),
        };
        record.partition =
            self.partition.map(PartitionIndex).or(record.partition.filter(|_| !self.repartition));
        record.key = record.key.or_else(|| self.key.clone().map(Bytes::from));
        record.timestamp = record.timestamp.or(self.timestamp.map(Timestamp));
        record.value.take_if(|value| self.tombstone && value.is_empty());
        if let (Some(codec), Some(value)) = (codec, &mut record.value) {
            *value = codec.encode(value).context("it does not fit the schema")?.into();
        }
        Ok(record)
    }

    fn split(&self, line: Bytes, record: Record) -> Record {
        if let Some(separator) = &self.key_separator
            && let Some(found) = memchr::memmem::find(&line, separator)
        {
            return record.key(line.slice(..found)).value(line.slice(found + separator.len()..));
        }
        record.value(line)
    }
}
