//! Formats records for `raftline consume`: with kcat's format strings (`-f`), or as JSON.

use crate::support::lines::LINE_BYTES_MAX;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use raftline_client::{ConsumedRecord, Header};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::Value;
use std::borrow::Cow;

/// A parsed format string.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Format {
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Text(Vec<u8>),
    Value,
    ValueLength,
    ValueLengthBinary,
    Key,
    KeyLength,
    Topic,
    Partition,
    Offset,
    Timestamp,
    Headers,
}

/// The help text for format strings.
pub const HELP: &str = r"How to print each record. The format may contain these fields and escapes:
  %s  value
  %S  value length in bytes, or -1 for a null value
  %R  value length as a 4-byte big-endian integer
  %k  key
  %K  key length in bytes, or -1 for a null key
  %t  topic
  %p  partition
  %o  offset
  %T  timestamp in milliseconds
  %h  headers, as name=value,…
  %%  percent sign
  \n \r \t \0 \\ \xHH  escapes, as in C";

impl Format {
    /// Parses a format string.
    ///
    /// # Errors
    /// It contains an unknown field or escape, which the message names.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let mut literal = Vec::new();
        let mut rest = text.chars();
        while let Some(char) = rest.next() {
            match char {
                '%' => {
                    let part = match rest.next() {
                        Some('%') => {
                            literal.push(b'%');
                            continue;
                        }
                        Some(letter) => part_of(letter).ok_or_else(|| {
                            format!("`%{letter}` is not a format field. To print a percent sign, write %%")
                        })?,
                        None => {
                            return Err(
                                "the format ends with a single `%`. To print a percent sign, write %%".into(),
                            );
                        }
                    };

                    if !literal.is_empty() {
                        parts.push(Part::Text(std::mem::take(&mut literal)));
                    }
                    parts.push(part);
                }
                '\\' => literal.push(escaped(&mut rest)?),
                other => literal.extend_from_slice(other.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }

        if !literal.is_empty() {
            parts.push(Part::Text(literal));
        }
        Ok(Self { parts })
    }

    /// Appends the record to `out`.
    pub fn print(&self, record: &ConsumedRecord, out: &mut Vec<u8>) {
        self.print_with(record, |bytes, out| out.extend_from_slice(bytes), out);
    }

    /// Appends the record with its key, value and headers escaped. Escape sequences in the format string itself are kept.
    pub fn print_for_terminal(&self, record: &ConsumedRecord, out: &mut Vec<u8>) {
        self.print_with(record, crate::support::escape::append_bytes, out);
    }

    fn print_with(
        &self,
        record: &ConsumedRecord,
        append: impl Fn(&[u8], &mut Vec<u8>),
        out: &mut Vec<u8>,
    ) {
        for part in &self.parts {
            match part {
                Part::Text(text) => out.extend_from_slice(text),
                Part::Value => append(record.value.as_deref().unwrap_or_default(), out),
                Part::ValueLength => number(out, length(record.value.as_deref())),
                Part::ValueLengthBinary => {
                    let length = i32::try_from(length(record.value.as_deref()));
                    let length = length.expect("a record is no longer than a batch");
                    out.extend_from_slice(&length.to_be_bytes());
                }
                Part::Key => append(record.key.as_deref().unwrap_or_default(), out),
                Part::KeyLength => number(out, length(record.key.as_deref())),
                Part::Topic => out.extend_from_slice(record.topic.as_bytes()),
                Part::Partition => number(out, i64::from(record.partition.get())),
                Part::Offset => out.extend_from_slice(record.offset.to_string().as_bytes()),
                Part::Timestamp => number(out, record.timestamp.get()),
                Part::Headers => headers(record, &append, out),
            }
        }
    }
}

fn part_of(letter: char) -> Option<Part> {
    Some(match letter {
        's' => Part::Value,
        'S' => Part::ValueLength,
        'R' => Part::ValueLengthBinary,
        'k' => Part::Key,
        'K' => Part::KeyLength,
        't' => Part::Topic,
        'p' => Part::Partition,
        'o' => Part::Offset,
        'T' => Part::Timestamp,
        'h' => Part::Headers,
        _ => return None,
    })
}

/// Parses a delimiter, which accepts the same escapes as a format string.
///
/// # Errors
/// It is empty, or contains an unknown escape.
pub fn parse_delimiter(text: &str) -> Result<Bytes, String> {
    match Format::parse(&text.replace('%', "%%")).map(|mut format| format.parts.pop()) {
        Ok(Some(Part::Text(delimiter))) => Ok(delimiter.into()),
        _ => Err(
            r"expected non-empty text, in which the only escapes are \n \r \t \0 \\ and \xHH"
                .into(),
        ),
    }
}

fn escaped(rest: &mut std::str::Chars<'_>) -> Result<u8, String> {
    match rest.next() {
        Some('n') => Ok(b'\n'),
        Some('r') => Ok(b'\r'),
        Some('t') => Ok(b'\t'),
        Some('0') => Ok(0),
        Some('\\') => Ok(b'\\'),
        Some('x') => {
            let digits: String = rest
                .by_ref()
                .take(2)
                .take_while(char::is_ascii_hexdigit)
                .collect();
            let byte = u8::from_str_radix(&digits, 16)
                .ok()
                .filter(|_| digits.len() == 2);

            byte.ok_or_else(|| {
                format!(
                    "`\\x{digits}` is incomplete: `\\x` needs two hexadecimal digits, as in `\\x1f`"
                )
            })
        }
        Some(other) => Err(format!(
            r"`\{other}` is not a valid escape: use \n \r \t \0 \\ or \xHH"
        )),
        None => Err(r"the format ends with a single `\`. To print a backslash, write \\".into()),
    }
}

const _: () = assert!(
    LINE_BYTES_MAX <= i32::MAX as usize,
    "a value's length fits %R"
);

fn length(bytes: Option<&[u8]>) -> i64 {
    bytes.map_or(-1, |bytes| {
        i64::try_from(bytes.len()).expect("a record is no longer than a batch")
    })
}

fn number(out: &mut Vec<u8>, number: i64) {
    out.extend_from_slice(number.to_string().as_bytes());
}

fn headers(record: &ConsumedRecord, append: impl Fn(&[u8], &mut Vec<u8>), out: &mut Vec<u8>) {
    for (position, header) in record.headers.iter().enumerate() {
        if position > 0 {
            out.push(b',');
        }
        append(header.name.as_bytes(), out);
        out.push(b'=');
        append(header.value.as_deref().unwrap_or(b"NULL"), out);
    }
}

/// The JSON form of a record. Bytes that are not UTF-8 go into a `…_base64` field, so that nothing is lost.
pub struct RecordJson<'a> {
    pub record: &'a ConsumedRecord,
    /// The JSON that is embedded in place of the value's text.
    pub decoded_value: Option<Value>,
}

struct HeaderJson<'a>(&'a Header);

impl Serialize for RecordJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let record = self.record;
        let headers: Vec<_> = record.headers.iter().map(HeaderJson).collect();

        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("headers", &headers)?;
        serialize_bytes(&mut fields, "key", record.key.as_deref())?;
        fields.serialize_entry("offset", &record.offset.get())?;
        fields.serialize_entry("partition", &record.partition.get())?;
        fields.serialize_entry("timestamp", &record.timestamp.get())?;
        fields.serialize_entry("topic", &*record.topic)?;
        match &self.decoded_value {
            Some(value) => fields.serialize_entry("value", value)?,
            None => serialize_bytes(&mut fields, "value", record.value.as_deref())?,
        }
        fields.end()
    }
}

impl Serialize for HeaderJson<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_map(None)?;
        fields.serialize_entry("name", &self.0.name)?;
        serialize_bytes(&mut fields, "value", self.0.value.as_deref())?;
        fields.end()
    }
}

fn serialize_bytes<M: SerializeMap>(
    fields: &mut M,
    name: &str,
    bytes: Option<&[u8]>,
) -> Result<(), M::Error> {
    let (name, text) = bytes_field(name, bytes);
    fields.serialize_entry(&name, &text)
}

/// Sets the field that [`bytes_field`] returns.
pub(crate) fn put_bytes(document: &mut Value, name: &str, bytes: Option<&[u8]>) {
    let (name, text) = bytes_field(name, bytes);
    document[&*name] = text.into();
}

/// Returns the field `name` with the bytes as text, or the field `NAME_base64` if they are not UTF-8.
fn bytes_field<'a>(name: &'a str, bytes: Option<&'a [u8]>) -> (Cow<'a, str>, Option<Cow<'a, str>>) {
    let Some(bytes) = bytes else {
        return (name.into(), None);
    };

    match str::from_utf8(bytes) {
        Ok(text) => (name.into(), Some(text.into())),
        Err(_) => (
            format!("{name}_base64").into(),
            Some(BASE64_STANDARD.encode(bytes).into()),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_proto::ids::{Offset, PartitionIndex};
    use raftline_proto::time::Timestamp;

    fn record() -> ConsumedRecord {
        let header = |name: &str, value: &'static [u8]| Header {
            name: name.into(),
            value: Some(value.into()),
        };

        ConsumedRecord {
            topic: "orders".into(),
            partition: PartitionIndex(2),
            offset: Offset(42),
            timestamp: Timestamp(1_700_000_000_000),
            key: None,
            value: Some(b"va\xfflue"[..].into()),
            headers: vec![header("a", b"1"), header("b", b"2")],
        }
    }

    fn check(format: &str, expected: &[u8]) {
        let mut out = Vec::new();
        Format::parse(format)
            .expect(format)
            .print(&record(), &mut out);
        assert_eq!(out, expected, "{format}");
    }

    #[test]
    fn formats_match_kcat() {
        check("%t [%p] at %o: %s\\n", b"orders [2] at 42: va\xfflue\n");
        check("%K %S %T %h", b"-1 6 1700000000000 a=1,b=2");
        check("100%%\\t\\x41\\0\\\\é%k|", "100%\tA\0\\é|".as_bytes());
        check("%R%s", b"\0\0\0\x06va\xfflue");
        check("", b"");
    }

    #[test]
    fn error_names_the_unknown_field_or_escape() {
        for (format, named) in [
            ("%q", "%q"),
            ("a%", "%%"),
            ("\\y", "\\y"),
            ("\\x4", "\\x4"),
            ("\\x+1", "`\\x` is"),
            ("\\x1\\n", "`\\x1` is"),
        ] {
            let error = Format::parse(format).expect_err(format);
            assert!(error.contains(named), "{error}");
        }
    }

    #[test]
    fn json_preserves_non_utf8_bytes() {
        let document = serde_json::json!(RecordJson {
            record: &record(),
            decoded_value: None
        });
        assert_eq!(document["key"], Value::Null);
        assert_eq!(document["value_base64"], "dmH/bHVl");
        assert_eq!(document["headers"][1]["value"], "2");
    }
}
