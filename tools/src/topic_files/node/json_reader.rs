//! Reads JSON. `serde_json::Value` would lose the lines, duplicate keys and the spelling of numbers.

use super::{Content, Lines, Node, Place, insert_new};
use raftline_text::describe_json_error;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Returns a file's only document.
pub(in crate::topic_files) fn read(file: &Arc<str>, text: &str) -> anyhow::Result<Node> {
    // Unlike a `RawValue`, a `Value` reports the exact cause of a syntax error, such as a trailing comma.
    if let Err(error) = text.parse::<serde_json::Value>() {
        let place = Place {
            file: Arc::clone(file),
            line: error.line(),
        };
        return Err(place.error(describe_json_error(text, &error)));
    }

    node(&Lines::new(file, text), text, text.trim(), 0)
}

/// Reads the valid value `json`, which is a slice of `text`.
fn node(lines: &Lines, text: &str, json: &str, depth: usize) -> anyhow::Result<Node> {
    let place = lines.place_of(json.as_ptr().addr() - text.as_ptr().addr());
    place.check_depth(depth)?;

    let content = match json.as_bytes().first() {
        Some(b'{') => {
            let members: Members<'_> = serde_json::from_str(json)?;
            let mut entries = BTreeMap::new();
            for (key, value) in members.0 {
                let value = node(lines, text, value.get(), depth + 1)?;
                insert_new(&mut entries, key, value)?;
            }
            Content::Mapping(entries)
        }
        Some(b'[') => {
            let values: Vec<&RawValue> = serde_json::from_str(json)?;
            let mut items = Vec::new();
            for value in values {
                items.push(node(lines, text, value.get(), depth + 1)?);
            }
            Content::List(items)
        }
        Some(b'"') => Content::Text(serde_json::from_str(json)?),
        Some(b'n') => Content::Null,
        _ => Content::Text(json.to_owned()),
    };

    Ok(Node { place, content })
}

/// An object's members, including repeated ones.
struct Members<'a>(Vec<(String, &'a RawValue)>);

impl<'a> Deserialize<'a> for Members<'a> {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'a> Visitor<'a> for Members<'a> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut object: A) -> Result<Self, A::Error> {
        while let Some(member) = object.next_entry::<String, &'a RawValue>()? {
            self.0.push(member);
        }

        Ok(self)
    }
}
