//! The JSON Lines format of records. A line holds the stored bytes, so producing it needs no schema and changes
//! nothing. The decoded form beside them is only for readers.

use crate::{CodecError, Decoded, DecodedRecord, Format, json};
use anyhow::{Context as _, anyhow, bail};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// A record to produce, read from one line of JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Line {
    pub partition: Option<u32>,
    pub timestamp: Option<i64>,
    pub key: Option<Vec<u8>>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<Header>,
}

type Header = (String, Option<Vec<u8>>);
type TimeParser = fn(&str) -> Result<i64, String>;

impl Line {
    /// Parses a line from the CLI, the console or `kcat -J`.
    ///
    /// # Errors
    /// The line is malformed, has an unknown field, or is marked as truncated.
    pub fn parse(line: &[u8]) -> Result<Self, CodecError> {
        Self::parse_with(line, |_| {
            Err("the timestamp is not a number of milliseconds".to_owned())
        })
    }

    /// Parses a line, and calls `parse_time` for a timestamp that is not a number.
    ///
    /// # Errors
    /// The same as [`Self::parse`].
    pub fn parse_with(line: &[u8], parse_time: TimeParser) -> Result<Self, CodecError> {
        JsonRecord::parse(line)
            .and_then(|fields| fields.fill(parse_time))
            .map_err(|error| CodecError::Line(format!("{error:#}")))
    }
}

impl DecodedRecord<'_> {
    /// Returns the record as one line of JSON, without a line ending. [`Line::parse`] restores its exact bytes.
    #[must_use]
    pub fn to_line(&self) -> String {
        let record = &self.record;
        let header = |&(name, value): &(&str, _)| {
            format!(
                r#"{{"name":{},{}}}"#,
                Value::from(name),
                bytes_member("value", value)
            )
        };
        let headers: Vec<_> = record.headers.iter().map(header).collect();

        format!(
            r#"{{"topic":{},"partition":{},"offset":{},"timestamp":{},{},{},"headers":[{}]}}"#,
            Value::from(record.topic),
            record.partition,
            record.offset,
            record.timestamp,
            part_members("key", self.key.as_ref()),
            part_members("value", self.value.as_ref()),
            headers.join(",")
        )
    }
}

/// The fields of a JSON input line that have not been used yet. They are kept as raw JSON, so that numbers keep all
/// their digits.
#[derive(serde::Deserialize)]
struct JsonRecord<'a>(#[serde(borrow)] BTreeMap<String, &'a RawValue>);

impl<'a> JsonRecord<'a> {
    fn parse(line: &'a [u8]) -> anyhow::Result<Self> {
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

    fn fill(mut self, parse_time: TimeParser) -> anyhow::Result<Line> {
        if self.take("truncated") == Some("true") {
            bail!("the record was truncated when it was exported: export it again");
        }

        // Otherwise a line that lacks its value by mistake would delete its key.
        if !self.0.contains_key("value") && !self.0.contains_key("value_base64") {
            bail!(r#"the JSON object has no value. For a tombstone, write "value": null"#);
        }

        let mut record = Line::default();
        (record.key, record.value) = (self.take_bytes("key")?, self.take_bytes("value")?);
        let partition = |written: &str| {
            let index = whole(written.trim_matches('"')).parse().ok();
            index.with_context(|| {
                format!("the `partition` field is not a non-negative integer: found {written}")
            })
        };

        record.partition = self.take("partition").map(partition).transpose()?;

        // A bare number is always milliseconds, however small.
        let timestamp = |written: &str| match whole(written).parse() {
            Ok(milliseconds) => Ok(milliseconds),
            Err(_) => parse_time(&text(written)?).map_err(anyhow::Error::msg),
        };
        record.timestamp = self.take("timestamp").map(timestamp).transpose()?;
        if let Some(written) = self.take("headers") {
            let expected = concat!(
                r#"{"NAME": "VALUE"}, [{"name": "NAME", "value": "VALUE"}] "#,
                r#"or ["NAME1", "VALUE1", "NAME2", "VALUE2"]"#
            );
            let invalid = |error| anyhow!("{error:#}.\nWrite `headers` as {expected}");
            record.headers.extend(headers(written).map_err(invalid)?);
        }

        // Ignore the fields that only describe the record.
        for name in [
            "topic",
            "offset",
            "aborted",
            "key_decoded",
            "value_decoded",
            "key_schema_id",
            "value_schema_id",
        ] {
            self.0.remove(name);
        }

        self.finish("key, value, headers, timestamp and partition")
            .map(|()| record)
    }

    fn take(&mut self, name: &str) -> Option<&'a str> {
        self.0.remove(name).and_then(unless_null)
    }

    fn take_bytes(&mut self, name: &str) -> anyhow::Result<Option<Vec<u8>>> {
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
                    })?,
            )),
            (plain, None) => Ok(plain.map(text).transpose()?.map(String::into_bytes)),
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

/// Reads an object, or a list of objects, of pairs, or of alternating names and values.
fn headers(written: &str) -> anyhow::Result<Vec<Header>> {
    let value = |written: &str| {
        Some(written)
            .filter(|it| *it != "null")
            .map(|it| text(it).map(String::into_bytes))
            .transpose()
    };
    if let Some(named) = json::members(written) {
        return named
            .into_iter()
            .map(|(name, written)| Ok((name, value(written.get())?)))
            .collect();
    }

    let pair = |pair: &[&str]| match pair {
        ["null", _] => bail!("a header's name is null or not valid UTF-8"),
        [name, written] => Ok((
            json::string(name).context(UNSUPPORTED)?.into_owned(),
            value(written)?,
        )),
        [name] if name.starts_with('"') => bail!("the last header has a name but no value"),
        _ => bail!(UNSUPPORTED),
    };
    let items = json::items(written).context(UNSUPPORTED)?;
    if !items.iter().any(|item| item.starts_with(['{', '['])) {
        return items.chunks(2).map(pair).collect();
    }

    let header = |item| {
        let Some(mut fields) = json::members(item).map(JsonRecord) else {
            return pair(&json::items(item).context(UNSUPPORTED)?);
        };

        // Kafka calls a header's name its key.
        let name = fields.take("name").or_else(|| fields.take("key"));
        let header = (
            text(name.context("a header has no name")?)?,
            fields.take_bytes("value")?,
        );
        fields.finish("name and value").map(|()| header)
    };
    items.into_iter().map(header).collect()
}

/// Writes the member `name` as text, or `NAME_base64` if the bytes are not UTF-8.
fn bytes_member(name: &str, bytes: Option<&[u8]>) -> String {
    match bytes.map(str::from_utf8).transpose() {
        Ok(text) => format!(r#""{name}":{}"#, Value::from(text)),
        Err(_) => base64_member(name, bytes.unwrap_or_default()),
    }
}

fn base64_member(name: &str, bytes: &[u8]) -> String {
    format!(r#""{name}_base64":"{}""#, BASE64_STANDARD.encode(bytes))
}

fn part_members(name: &str, part: Option<&Decoded<'_>>) -> String {
    let is_plain = |part: &Decoded<'_>| {
        matches!(
            part.format,
            Format::Text | Format::Json | Format::Hex | Format::Base64
        )
    };
    let Some(part) = part.filter(|part| !is_plain(part)) else {
        return bytes_member(name, part.map(|part| part.bytes));
    };

    let decoded = if part.is_json() {
        part.text.to_string()
    } else {
        Value::from(&*part.text).to_string()
    };
    let mut members = vec![
        base64_member(name, part.bytes),
        format!(r#""{name}_decoded":{decoded}"#),
    ];
    members.extend(
        part.schema_id
            .map(|id| format!(r#""{name}_schema_id":{id}"#)),
    );
    members.join(",")
}

const UNSUPPORTED: &str = "the headers have an unsupported form";
