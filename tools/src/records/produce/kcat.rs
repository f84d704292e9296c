//! Parses the lines of `kcat -J` that hold binary data. kcat copies such bytes into its JSON strings unchanged, so the
//! line is not valid UTF-8, and [`super::json`] cannot parse it.

use anyhow::ensure;
use bytes::Bytes;
use raftline_client::{Header, Record};
use raftline_proto::ids::PartitionIndex;
use raftline_proto::time::Timestamp;
use serde::de::{Deserialize, Deserializer, IgnoredAny, Visitor};

/// A line with exactly kcat's fields. Any other line that is not UTF-8 was probably saved in the wrong encoding.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KcatRecord {
    #[serde(rename = "topic")]
    _topic: IgnoredAny,
    #[serde(rename = "offset")]
    _offset: IgnoredAny,
    #[serde(rename = "broker")]
    _broker: Option<IgnoredAny>,
    #[serde(rename = "tstype")]
    _timestamp_type: Option<IgnoredAny>,
    partition: u32,
    ts: Option<i64>,
    #[serde(default)]
    headers: Vec<Option<ByteString>>,
    key: Option<ByteString>,
    // Naming the deserializer makes the field required, so that a line without it does not become a tombstone.
    #[serde(deserialize_with = "Option::deserialize")]
    payload: Option<ByteString>,
}

/// A JSON string that may hold any bytes.
pub(super) struct ByteString(Bytes);

impl KcatRecord {
    /// Returns `None` unless the line is from kcat and is not valid UTF-8.
    pub(super) fn parse_binary(line: &[u8]) -> Option<Self> {
        str::from_utf8(line)
            .err()
            .and_then(|_| serde_json::from_slice(line).ok())
    }

    pub(super) fn fill(self, mut record: Record) -> anyhow::Result<Record> {
        record.key = self.key.map(|key| key.0);
        record.value = self.payload.map(|value| value.0);
        record.partition = Some(PartitionIndex(self.partition));
        record.timestamp = self.ts.map(Timestamp);
        record.headers.extend(headers(self.headers)?);
        Ok(record)
    }
}

/// Converts kcat's list of headers, in which names and values alternate.
pub(super) fn headers(list: Vec<Option<ByteString>>) -> anyhow::Result<Vec<Header>> {
    ensure!(
        list.len().is_multiple_of(2),
        "the last header has a name but no value"
    );

    let header = |pair: &[Option<ByteString>]| {
        let name = pair[0]
            .as_ref()
            .and_then(|name| str::from_utf8(&name.0).ok());
        let name =
            name.ok_or_else(|| anyhow::anyhow!("a header's name is null or not valid UTF-8"))?;
        Ok(Header {
            name: name.to_owned(),
            value: pair[1].as_ref().map(|value| value.0.clone()),
        })
    };

    list.chunks(2).map(header).collect()
}

impl<'de> Deserialize<'de> for ByteString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(ByteStringVisitor)
    }
}

struct ByteStringVisitor;

impl Visitor<'_> for ByteStringVisitor {
    type Value = ByteString;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<ByteString, E> {
        Ok(ByteString(Bytes::copy_from_slice(bytes)))
    }
}
