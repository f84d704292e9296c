//! Parses a line of JSON into a record. This is the inverse of [`crate::support::format::RecordJson`].

use crate::support::input::ONE_OBJECT_PER_LINE;
use crate::support::time;
use anyhow::bail;
use bytes::Bytes;
use raftline_client::{Header, Record};
use raftline_codec::Line;
use raftline_proto::ids::PartitionIndex;
use raftline_proto::time::Timestamp;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// An input line that holds a JSON object.
pub(super) struct JsonRecord<'a>(&'a [u8]);

impl<'a> JsonRecord<'a> {
    pub(super) fn parse(line: &'a [u8]) -> anyhow::Result<Self> {
        if matches!(line.trim_ascii(), [b'[', ..] | b"{") {
            bail!("{ONE_OBJECT_PER_LINE}");
        }

        if line.windows(3).any(|bytes| bytes == b"}\r{") {
            bail!(r"the lines end in CR without LF: add -D '\r'");
        }

        Ok(Self(line))
    }

    pub(super) fn fill(&self, mut record: Record) -> anyhow::Result<Record> {
        let line = Line::parse_with(self.0, time::parse_flag)?;
        let header = |(name, value): (String, Option<Vec<u8>>)| Header {
            name,
            value: value.map(Bytes::from),
        };

        record.key = line.key.map(Bytes::from);
        record.value = line.value.map(Bytes::from);
        record.partition = line.partition.map(PartitionIndex);
        record.timestamp = line.timestamp.map(Timestamp);
        record.headers.extend(line.headers.into_iter().map(header));
        Ok(record)
    }

    /// Fills `record` for encoding with a schema. Unlike `fill`, it prefers an export's decoded value, and keeps the
    /// quotes of a string, so that the value remains valid JSON.
    pub(super) fn fill_for_schema(&self, record: Record) -> anyhow::Result<Record> {
        let mut record = self.fill(record)?;

        let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(self.0)?;
        let written = ["value_decoded", "value", "payload"]
            .into_iter()
            .find_map(|name| fields.get(name));
        if let (Some(value), Some(written)) = (&mut record.value, written) {
            *value = written.get().to_owned().into();
        }

        Ok(record)
    }
}
