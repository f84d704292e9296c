//! Parses, compacts and sorts the JSON text of Avro and JSON schemas.

use crate::limits::SCHEMA_BYTES_MAX;
use crate::{SchemaError, without_byte_order_mark};
use raftline_collections::Order;
use serde_json::Value;

/// Parses JSON that may contain comments. `serde_json` limits the nesting to 128 levels.
///
/// # Errors
/// The text is too long, or is not JSON.
pub fn read(text: &str) -> Result<Value, SchemaError> {
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(SchemaError::TooLong { bytes: text.len() });
    }
    serde_json::from_str(&without_comments(text)).map_err(SchemaError::NotJson)
}

/// Replaces `/* */` and `//` comments, which Avro's Java parser allows, with spaces. Errors keep their lines and columns.
fn without_comments(text: &str) -> String {
    let mut rest = without_byte_order_mark(text);
    let mut plain = String::with_capacity(text.len());
    while let Some(start) = rest.find(['"', '/']) {
        plain.push_str(&rest[..start]);
        rest = &rest[start..];
        let comment_bytes = match rest.get(..2) {
            Some("//") => Some(rest.find(['\n', '\r']).unwrap_or(rest.len())),
            Some("/*") => rest[2..].find("*/").map(|end| end + 4),
            _ => None,
        };

        // Anything else is a string, or an error that the parser reports.
        let (token, after) = rest.split_at(comment_bytes.unwrap_or_else(|| string_bytes(rest)));
        match comment_bytes {
            Some(_) => plain.extend(
                token
                    .bytes()
                    .map(|byte| if byte == b'\n' { '\n' } else { ' ' }),
            ),
            None => plain.push_str(token),
        }

        rest = after;
    }

    plain + rest
}

/// Returns the length of the string that `text` begins with, including its quotes.
fn string_bytes(text: &str) -> usize {
    let mut is_escaped = false;
    let ends = |byte: u8| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    };
    text.bytes()
        .skip(1)
        .position(ends)
        .map_or(text.len(), |end| end + 2)
}

/// Removes comments and the white space between tokens. Member order and the spelling of numbers are kept.
pub(crate) fn compact(text: &str) -> String {
    let mut is_text = false;
    let mut is_escaped = false;
    let stays = |one: &char| {
        let was_text = is_text;
        match one {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = is_text,
            '"' => is_text = !is_text,
            _ => {}
        }
        was_text || !one.is_ascii_whitespace()
    };

    without_comments(text).chars().filter(stays).collect()
}

/// Serialises a value without white space, with the members of each object sorted by name.
pub(crate) fn sorted(value: &Value) -> String {
    let mut text = String::new();
    write(value, &mut text);
    text
}

fn write(value: &Value, text: &mut String) {
    match value {
        Value::Array(items) => {
            text.push('[');
            for (nth, item) in items.iter().enumerate() {
                if nth > 0 {
                    text.push(',');
                }
                write(item, text);
            }
            text.push(']');
        }
        Value::Object(members) => {
            let mut members: Vec<_> = members.iter().collect();
            members.order_by_key(|(name, _)| *name);
            text.push('{');

            for (nth, (name, member)) in members.into_iter().enumerate() {
                if nth > 0 {
                    text.push(',');
                }
                write(&Value::from(name.as_str()), text);
                text.push(':');
                write(member, text);
            }

            text.push('}');
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            text.push_str(&value.to_string())
        }
    }
}
