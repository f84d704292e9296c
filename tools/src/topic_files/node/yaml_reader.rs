//! Reads YAML. The library resolves anchors and aliases, and rejects duplicate keys.

use super::{Content, Node, Place};
use crate::topic_files::limits::{COPIED_BYTES_MAX, COPIED_VALUES_MAX, DEPTH_MAX, FILE_BYTES_MAX};
use raftline_text::pasted_character_hint;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_saphyr::budget::BudgetBreach;
use serde_saphyr::{
    Error as YamlError, Location, MergeKeyPolicy, MessageFormatter as _, NonFiniteFloatPolicy,
    Spanned, UserMessageFormatter,
};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// Returns each document of a file.
pub(in crate::topic_files) fn read(file: &Arc<str>, text: &str) -> anyhow::Result<Vec<Node>> {
    // The file's size bounds the counts that are lifted here. Aliases have limits of their own.
    let options = serde_saphyr::options! {
        with_snippet: false,
        // The library would accept a mapping with two merge keys, which other parsers merge in the opposite order.
        merge_keys: MergeKeyPolicy::AsOrdinary,
        reject_unsupported_tags: true,
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: COPIED_VALUES_MAX },
        non_finite_float_policy: NonFiniteFloatPolicy::PassThrough,
        budget: serde_saphyr::budget! {
            max_depth: DEPTH_MAX,
            max_recorded_anchor_events: COPIED_VALUES_MAX,
            max_recorded_anchor_bytes: COPIED_BYTES_MAX,
            max_total_scalar_bytes: FILE_BYTES_MAX + COPIED_BYTES_MAX,
            max_documents: usize::MAX,
            max_events: usize::MAX,
            max_nodes: usize::MAX,
            max_aliases: usize::MAX,
            max_anchors: usize::MAX,
            enforce_alias_anchor_ratio: false,
        },
    };

    let documents = serde_saphyr::from_multiple_with_options(text, options)
        .map_err(|error| explain(file, text, &error))?;

    let nodes = documents
        .into_iter()
        .map(|document: Spanned<Yaml>| node(file, text, document.referenced, document));
    nodes.collect()
}

/// A YAML value, with the location of each part.
enum Yaml {
    Null,
    Text(String),
    /// A number or a boolean. Only the file has its spelling.
    Typed,
    List(Vec<Spanned<Self>>),
    Mapping(Vec<(Spanned<String>, Spanned<Self>)>),
}

fn node(
    file: &Arc<str>,
    text: &str,
    location: Location,
    value: Spanned<Yaml>,
) -> anyhow::Result<Node> {
    let content = match value.value {
        Yaml::Null => Content::Null,
        Yaml::Text(text) => Content::Text(text),
        Yaml::Typed => Content::Text(spelling(text, value.defined).unwrap_or_default().to_owned()),
        Yaml::List(items) => {
            let items = items
                .into_iter()
                .map(|item| node(file, text, item.referenced, item));
            Content::List(items.collect::<anyhow::Result<_>>()?)
        }
        Yaml::Mapping(pairs) => {
            let mut entries = BTreeMap::new();
            for (key, value) in pairs {
                entries.insert(key.value, node(file, text, key.defined, value)?);
            }
            merge(&mut entries)?;
            Content::Mapping(entries)
        }
    };

    Ok(Node {
        place: place_of(file, location),
        content,
    })
}

/// Resolves a merge key. A mapping's own keys override merged ones, and an earlier merged mapping overrides a later one.
fn merge(entries: &mut BTreeMap<String, Node>) -> anyhow::Result<()> {
    let Some(merged) = entries.remove("<<") else {
        return Ok(());
    };

    for source in merged.list().unwrap_or(std::slice::from_ref(&merged)) {
        for (key, value) in source.mapping()? {
            entries.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }

    Ok(())
}

fn spelling(text: &str, location: Location) -> Option<&str> {
    let start = usize::try_from(location.span().byte_offset()?).ok()?;
    let length = usize::try_from(location.span().byte_len()?).ok()?;
    text.get(start..start + length)
}

fn place_of(file: &Arc<str>, location: Location) -> Place {
    Place {
        file: Arc::clone(file),
        line: usize::try_from(location.line()).unwrap_or(0).max(1),
    }
}

fn explain(file: &Arc<str>, text: &str, error: &YamlError) -> anyhow::Error {
    let place = place_of(file, error.location().unwrap_or(Location::UNKNOWN));

    match error.original_error() {
        YamlError::Budget { breach: BudgetBreach::Depth { .. }, .. } => place.too_deep(),
        YamlError::Budget { .. } | YamlError::AliasReplayLimitExceeded { .. } => place.error(format!(
            "the anchors and aliases expand to more than {COPIED_VALUES_MAX} values or {} MiB: split the file",
            COPIED_BYTES_MAX >> 20
        )),
        cause => {
            let cause = UserMessageFormatter.format_message(cause);
            place.error(format!("invalid YAML: {cause}{}", hint(text, place.line)))
        }
    }
}

/// Names an invisible cause of a syntax error on `line`. The parser reports a tab at the value before it.
fn hint(text: &str, line: usize) -> String {
    let next_line = text.lines().nth(line).unwrap_or_default();
    if next_line.trim_start_matches(' ').starts_with('\t') {
        return format!("\nline {} is indented with a tab: use spaces", line + 1);
    }

    pasted_character_hint(text)
}

impl<'a> Deserialize<'a> for Yaml {
    fn deserialize<D: Deserializer<'a>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self::Null)
    }
}

impl<'a> Visitor<'a> for Yaml {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a YAML value")
    }

    fn visit_unit<E: Error>(self) -> Result<Self, E> {
        Ok(Self::Null)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Self, E> {
        Ok(Self::Text(text.to_owned()))
    }

    fn visit_bool<E: Error>(self, _: bool) -> Result<Self, E> {
        Ok(Self::Typed)
    }

    fn visit_i64<E: Error>(self, _: i64) -> Result<Self, E> {
        Ok(Self::Typed)
    }

    fn visit_u64<E: Error>(self, _: u64) -> Result<Self, E> {
        Ok(Self::Typed)
    }

    fn visit_i128<E: Error>(self, _: i128) -> Result<Self, E> {
        Ok(Self::Typed)
    }

    fn visit_u128<E: Error>(self, _: u128) -> Result<Self, E> {
        Ok(Self::Typed)
    }

    fn visit_f64<E: Error>(self, _: f64) -> Result<Self, E> {
        Ok(Self::Typed)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut sequence: A) -> Result<Self, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = sequence.next_element()? {
            items.push(item);
        }

        Ok(Self::List(items))
    }

    fn visit_map<A: MapAccess<'a>>(self, mut mapping: A) -> Result<Self, A::Error> {
        let mut pairs = Vec::new();
        while let Some(pair) = mapping.next_entry()? {
            pairs.push(pair);
        }

        Ok(Self::Mapping(pairs))
    }
}
