//! Reads JSON one level at a time, as text. Numbers keep all their digits, and deep nesting uses no stack.

use crate::limits::{Budget, DECODED_BYTES_MAX};
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io::{self, Write as _};

pub(crate) type Members<'a> = BTreeMap<String, &'a RawValue>;

/// Checks the syntax, and returns the text without the space around it.
pub(crate) fn checked(bytes: &[u8]) -> serde_json::Result<&str> {
    serde_json::from_slice(bytes).map(RawValue::get)
}

pub(crate) fn string(json: &str) -> Option<Cow<'_, str>> {
    let content = json.strip_prefix('"')?.strip_suffix('"')?;
    if content.contains('\\') {
        serde_json::from_str(json).ok()
    } else {
        Some(content.into())
    }
}

/// Builds an object. Collecting would compile a sort for each type of iterator.
pub(crate) fn object_of<K: Into<String>, V: Into<serde_json::Value>>(
    members: impl Iterator<Item = (K, V)>,
) -> serde_json::Value {
    let mut object = serde_json::Map::new();
    for (name, value) in members {
        object.insert(name.into(), value.into());
    }

    serde_json::Value::Object(object)
}

pub(crate) fn items(json: &str) -> Option<Vec<&str>> {
    let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
    Some(items.into_iter().map(RawValue::get).collect())
}

pub(crate) fn members(json: &str) -> Option<Members<'_>> {
    serde_json::from_str(json).ok()
}

/// Returns the name and the value of an object that has exactly one member.
pub(crate) fn only_member(json: &str) -> Option<(String, &str)> {
    // Most values are not objects, and the parser's error would cost an allocation.
    if !json.starts_with('{') {
        return None;
    }

    let mut members = members(json)?;
    let (name, value) = members.pop_first()?;
    members.is_empty().then(|| (name, value.get()))
}

/// Pairs the items of two lists, or the equally named members of two objects. Returns `None` if their shapes differ.
pub(crate) fn pairs<'a>(left: &'a str, right: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
    if left.starts_with('[') {
        let left = items(left)?;
        let right = items(right)?;
        if left.len() != right.len() {
            return None;
        }
        return Some(left.into_iter().zip(right).collect());
    }

    let left = members(left)?;
    let right = members(right)?;
    if !left.keys().eq(right.keys()) {
        return None;
    }

    let left = left.into_values().map(RawValue::get);
    Some(left.zip(right.into_values().map(RawValue::get)).collect())
}

/// Finds one member of an object without allocating.
pub(crate) fn member<'a>(json: &'a str, name: &str) -> Option<&'a str> {
    serde_json::Deserializer::from_str(json)
        .deserialize_map(MemberName(name))
        .ok()?
}

/// Removes the space between tokens, and the escapes that JSON does not require. Accepts a fragment too.
pub(crate) fn compact(json: &str) -> Cow<'_, str> {
    if !json.bytes().any(|byte| byte <= b' ' || byte == b'\\') {
        return json.into();
    }

    let mut text = String::with_capacity(json.len());
    let mut rest = json;
    while let Some(start) = rest.find('"') {
        text.extend(rest[..start].split_ascii_whitespace());

        let mut is_escaped = false;
        let length = rest[start + 1..].bytes().position(|byte| {
            let is_end = byte == b'"' && !is_escaped;
            is_escaped = byte == b'\\' && !is_escaped;
            is_end
        });
        let end = length.map_or(rest.len(), |length| start + length + 2);

        match string(&rest[start..end]) {
            Some(Cow::Owned(content)) => {
                text.push_str(&serde_json::Value::String(content).to_string())
            }
            _ => text.push_str(&rest[start..end]),
        }
        rest = &rest[end..];
    }

    text.extend(rest.split_ascii_whitespace());
    text.into()
}

/// A buffer for decoded text. It is bounded, because one byte of a record can stand for a long name in its schema.
pub(crate) struct Output {
    pub(crate) bytes: Vec<u8>,
    pub(crate) budget: Budget,
}

impl Output {
    pub(crate) fn for_record(data: &[u8]) -> Self {
        Self {
            bytes: Vec::with_capacity(256),
            budget: Budget::for_bytes(data.len().saturating_mul(4)),
        }
    }

    pub(crate) fn json(&mut self, value: impl serde::Serialize) -> anyhow::Result<()> {
        Ok(serde_json::to_writer(self, &value)?)
    }

    /// Writes NaN and the infinities as strings, as Protobuf and Avro's Java library do.
    pub(crate) fn float(&mut self, number: f64) -> anyhow::Result<()> {
        if number.is_finite() {
            self.json(number)
        } else {
            self.json(number.to_string().replace("inf", "Infinity"))
        }
    }

    /// Writes a member's name and its colon.
    pub(crate) fn name(&mut self, name: &str) -> anyhow::Result<()> {
        self.json(name)?;
        self.put(":")
    }

    pub(crate) fn put(&mut self, text: &str) -> anyhow::Result<()> {
        Ok(self.write_all(text.as_bytes())?)
    }

    /// Ends a list or an object, and removes the comma after its last item.
    pub(crate) fn close(&mut self, bracket: &str) -> anyhow::Result<()> {
        self.bytes.pop_if(|last| *last == b',');
        self.put(bracket)
    }
}

impl io::Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.budget.spend(bytes.len()).is_err()
            || self.bytes.len() + bytes.len() > DECODED_BYTES_MAX
        {
            return Err(io::Error::other("the decoded record would be too large"));
        }

        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct MemberName<'n>(&'n str);

#[derive(serde::Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

impl<'a> Visitor<'a> for MemberName<'_> {
    type Value = Option<&'a str>;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((Key(name), value)) = map.next_entry::<Key<'a>, &RawValue>()? {
            if name == self.0 {
                found = Some(value.get());
            }
        }
        Ok(found)
    }
}
