//! Parses a line of JSON into a record. This is the inverse of [`crate::format::record_json`].

use super::kcat;
use crate::input::ONE_OBJECT_PER_LINE;
use crate::time;
use anyhow::{Context as _, anyhow, bail};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use raftline_client::{Header, Record};
use raftline_proto::ids::PartitionIndex;
use raftline_proto::time::Timestamp;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// The fields of a JSON input line that have not been used yet. They are kept as raw JSON, so that numbers keep all
/// their digits.
#[derive(serde::Deserialize)]
pub(super) struct JsonRecord<'a>(#[serde(borrow)] BTreeMap<String, &'a RawValue>);

impl<'a> JsonRecord<'a> {
    pub(super) fn parse(line: &'a [u8]) -> anyhow::Result<Self> {
        if matches!(line.trim_ascii(), [b'[', ..] | b"{") {
            bail!("{ONE_OBJECT_PER_LINE}");
        }

        if line.windows(3).any(|bytes| bytes == b"}\r{") {
            bail!(r"the lines end in CR without LF: add -D '\r'");
        }

        let record: Self = serde_json::from_slice(line)
            .context(r#"the line is not a JSON object such as {"key": "k", "value": "v"}"#)?;
        if record.0.contains_key("payload") {
            record.rename_kcat_fields()
        } else {
            Ok(record)
        }
    }

    /// Converts the fields that `kcat -J` prints to those of `consume -o json`.
    fn rename_kcat_fields(mut self) -> anyhow::Result<Self> {
        for (theirs, ours) in [("payload", "value"), ("ts", "timestamp")] {
            if let Some(written) = self.0.remove(theirs)
                && self.0.insert(ours.to_owned(), written).is_some()
            {
                bail!("the JSON object has both {theirs} and {ours}: give only one");
            }
        }
        let _ = (self.take("tstype"), self.take("broker"));
        Ok(self)
    }

    pub(super) fn fill(mut self, mut record: Record) -> anyhow::Result<Record> {
        // Otherwise a line that lacks its value by mistake would delete its key.
        if !self.0.contains_key("value") && !self.0.contains_key("value_base64") {
            bail!(r#"the JSON object has no value. For a tombstone, write "value": null"#);
        }

        (record.key, record.value) = (self.take_bytes("key")?, self.take_bytes("value")?);
        let partition = |written: &str| {
            let index = whole(written.trim_matches('"'))
                .parse()
                .ok()
                .map(PartitionIndex);
            index.with_context(|| {
                format!("the `partition` field is not a non-negative integer: found {written}")
            })
        };

        record.partition = self.take("partition").map(partition).transpose()?;
        record.timestamp = self.take("timestamp").map(timestamp).transpose()?;
        if let Some(written) = self.take("headers") {
            let expected = concat!(
                r#"{"NAME": "VALUE"}, [{"name": "NAME", "value": "VALUE"}] "#,
                r#"or ["NAME1", "VALUE1", "NAME2", "VALUE2"]"#
            );
            let invalid = |error| anyhow!("{error:#}.\nWrite `headers` as {expected}");
            record.headers.extend(headers(written).map_err(invalid)?);
        }

        // Ignore the fields that say where the record was consumed from.
        let _ = (self.take("topic"), self.take("offset"));
        self.finish("key, value, headers, timestamp and partition")
            .map(|()| record)
    }

    /// Fills `record` from the JSON fields, for encoding with a schema. Unlike `fill`, it keeps the quotes of a string
    /// value, so that the value remains valid JSON.
    pub(super) fn fill_for_schema(self, record: Record) -> anyhow::Result<Record> {
        let written = self
            .0
            .get("value")
            .map(|value| Bytes::from(value.get().to_owned()));
        let record = self.fill(record)?;
        Ok(Record {
            value: record.value.map(|value| written.unwrap_or(value)),
            ..record
        })
    }

    fn take(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name).and_then(unless_null)
    }

    fn take_bytes(&mut self, name: &str) -> anyhow::Result<Option<Bytes>> {
        match (self.take(name), self.take(&format!("{name}_base64"))) {
            (Some(_), Some(_)) => bail!("the JSON object has both {name} and {name}_base64: give only one"),
            (None, Some(coded)) => Ok(Some(
                BASE64_STANDARD
                    .decode(text(coded)?)
                    .ok()
                    .with_context(|| {
                        format!(
                            "{name}_base64 is not valid base64: use only A-Z, a-z, 0-9, + and /, padded \
                             with = to a multiple of 4 characters"
                        )
                    })?
                    .into(),
            )),
            (plain, None) => Ok(plain.map(text).transpose()?.map(Bytes::from)),
        }
    }

    fn finish(self, known: &str) -> anyhow::Result<()> {
        self.0.keys().next().map_or(Ok(()), |name| {
            Err(anyhow!(
                "unknown field `{name}`: the allowed fields are {known}"
            ))
        })
    }
}

fn unless_null(written: &RawValue) -> Option<&str> {
    Some(written.get()).filter(|written| *written != "null")
}

/// Returns a JSON string's contents, or any other JSON value unchanged.
fn text(written: &str) -> serde_json::Result<String> {
    if written.starts_with('"') {
        serde_json::from_str(written)
    } else {
        Ok(written.to_owned())
    }
}

/// Removes the `.0` that pandas and other tools add to a whole number.
fn whole(number: &str) -> &str {
    number.strip_suffix(".0").unwrap_or(number)
}

/// Parses a timestamp. A bare number is always milliseconds, however small.
fn timestamp(written: &str) -> anyhow::Result<Timestamp> {
    let text = text(written)?;
    whole(written)
        .parse()
        .or_else(|_| time::parse_flag(&text))
        .map(Timestamp)
        .map_err(anyhow::Error::msg)
}

fn headers(written: &str) -> anyhow::Result<Vec<Header>> {
    if let Ok(JsonRecord(named)) = serde_json::from_str(written) {
        let header = |(name, value)| {
            Ok(Header {
                name,
                value: unless_null(value).map(text).transpose()?.map(Bytes::from),
            })
        };
        return named.into_iter().map(header).collect();
    }

    if let Ok(alternating) = serde_json::from_str(written) {
        return kcat::headers(alternating);
    }

    let header = |mut fields: JsonRecord<'_>| {
        // Kafka calls a header's name its key.
        let name = fields.take("name").or_else(|| fields.take("key"));
        let header = Header {
            name: text(name.context("a header has no name")?)?,
            value: fields.take_bytes("value")?,
        };
        fields.finish("name and value").map(|()| header)
    };

    serde_json::from_str::<Vec<_>>(written)
        .ok()
        .context("the headers have an unsupported form")?
        .into_iter()
        .map(header)
        .collect()
}
