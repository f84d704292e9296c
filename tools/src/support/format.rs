//! Formats records for `raftline consume`: with kcat's format strings (`-f`), or as JSON.

use crate::support::lines::LINE_BYTES_MAX;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use raftline_client::ConsumedRecord;
use serde_json::{Value, json};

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

/// Converts a record to JSON. Bytes that are not UTF-8 go into a `…_base64` field, so that nothing is lost.
pub fn record_json(record: &ConsumedRecord) -> Value {
    let mut document = json!({
        "topic": &*record.topic,
        "partition": record.partition.get(),
        "offset": record.offset.get(),
        "timestamp": record.timestamp.get(),
    });
    put_bytes(&mut document, "key", record.key.as_deref());
    put_bytes(&mut document, "value", record.value.as_deref());

    let headers = record.headers.iter().map(|header| {
        let mut document = json!({ "name": header.name });
        put_bytes(&mut document, "value", header.value.as_deref());
        document
    });
    document["headers"] = headers.collect();
    document
}

/// Sets the field `name` to the bytes as text, or the field `NAME_base64` if they are not UTF-8.
pub(crate) fn put_bytes(document: &mut Value, name: &str, bytes: Option<&[u8]>) {
    match bytes.map(std::str::from_utf8) {
        None => document[name] = Value::Null,
        Some(Ok(text)) => document[name] = text.into(),
        Some(Err(_)) => {
            document[format!("{name}_base64")] =
                BASE64_STANDARD.encode(bytes.unwrap_or_default()).into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftline_client::Header;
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
        let document = record_json(&record());
        assert_eq!(document["key"], Value::Null);
        assert_eq!(document["value_base64"], "dmH/bHVl");
        assert_eq!(document["headers"][1]["value"], "2");
    }
}
