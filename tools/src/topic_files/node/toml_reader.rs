//! Reads TOML. Its parser rejects duplicate keys.

use super::{Content, Lines, Node};
use raftline_text::pasted_character_hint;
use std::collections::BTreeMap;
use std::sync::Arc;
use toml::de::{DeTable, DeValue};

/// Returns a file's only document.
pub(in crate::topic_files) fn read(file: &Arc<str>, text: &str) -> anyhow::Result<Node> {
    let lines = Lines::new(file, text);
    let table = DeTable::parse(text).map_err(|error| {
        let place = lines.place_of(error.span().map_or(0, |span| span.start));
        let hint = pasted_character_hint(text);
        place.error(format!("invalid TOML: {}{hint}", error.message()))
    })?;

    node(&lines, 0, &DeValue::Table(table.into_inner()), 0)
}

fn node(lines: &Lines, position: usize, value: &DeValue<'_>, depth: usize) -> anyhow::Result<Node> {
    let place = lines.place_of(position);
    place.check_depth(depth)?;

    let content = match value {
        DeValue::String(text) => Content::Text(text.to_string()),
        DeValue::Integer(number) => {
            let decimal = match i128::from_str_radix(number.as_str(), number.radix()) {
                Ok(value) => value.to_string(),
                Err(_) => number.to_string(),
            };
            Content::Text(decimal)
        }
        DeValue::Float(number) => Content::Text(number.to_string()),
        DeValue::Boolean(flag) => Content::Text(flag.to_string()),
        DeValue::Datetime(time) => Content::Text(time.to_string()),
        DeValue::Array(values) => {
            let mut items = Vec::new();
            for value in values {
                items.push(node(lines, value.span().start, value.get_ref(), depth + 1)?);
            }
            Content::List(items)
        }
        DeValue::Table(table) => {
            let mut entries = BTreeMap::new();
            for (key, value) in table {
                let value = node(lines, key.span().start, value.get_ref(), depth + 1)?;
                entries.insert(key.get_ref().to_string(), value);
            }
            Content::Mapping(entries)
        }
    };

    Ok(Node { place, content })
}
