//! Writes a message in Protobuf's JSON mapping. The library's serializer rejects a whole message for one field that the
//! mapping cannot express. This one shows such a field as it is stored.

use crate::json::Output;
use crate::limits::with_stack;
use crate::marks::{Mark, Marks};
use crate::protobuf_types::{BYTES_MEMBER, TYPE_MEMBER, VALUE_MEMBER, WellKnown, payload_type};
use crate::time::Scale;
use anyhow::{Context as _, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use prost_reflect::{DynamicMessage, Kind, MapKey, ReflectMessage as _, Value};
use std::collections::HashMap;

pub(super) struct Printer {
    output: Output,
    marks: Marks,
    purpose: Purpose,
    limit: ObjectLimit,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Display,
    /// Adds the fields that hold their implicit default, and marks the types.
    Filter,
}

/// The levels and the messages that remain. The library's own limit starts again in each `Any`.
#[derive(Clone, Copy, Debug)]
pub(super) struct ObjectLimit {
    pub(super) depth: usize,
    pub(super) count: usize,
}

impl Printer {
    pub(super) fn new(data: &[u8], purpose: Purpose, limit: ObjectLimit) -> Self {
        Self {
            output: Output::for_record(data),
            marks: Marks::new(),
            purpose,
            limit,
        }
    }

    pub(super) fn print(mut self, message: &DynamicMessage) -> anyhow::Result<(String, Marks)> {
        self.message(message)?;
        Ok((String::from_utf8(self.output.bytes)?, self.marks))
    }

    fn message(&mut self, message: &DynamicMessage) -> anyhow::Result<()> {
        with_stack(|| match WellKnown::of(&message.descriptor()) {
            Some(WellKnown::Any) => self.any(message),
            Some(WellKnown::Timestamp) => self.text(message, Some(Scale::Instant)),
            Some(WellKnown::Duration) => self.text(message, Some(Scale::Duration)),
            Some(WellKnown::FieldMask) => self.text(message, None),
            Some(WellKnown::Wrapper) => self.wrapper(message),
            Some(WellKnown::Value) => match message.fields().next() {
                Some((field, value)) => self.value(value, &field.kind()),
                None => self.output.put("null"),
            },
            Some(WellKnown::Empty) | None => self.object(message, None),
        })
    }

    /// Writes a message's fields, after the type URL if the message is the payload of an `Any`.
    fn object(&mut self, message: &DynamicMessage, url: Option<&str>) -> anyhow::Result<()> {
        let kind = message.descriptor();
        let is_for_filter = self.purpose == Purpose::Filter;
        if is_for_filter {
            self.marks
                .push_message(self.output.bytes.len(), kind.clone())?;
        }

        self.open(url)?;
        for field in kind.fields() {
            if message.has_field(&field) || (is_for_filter && !field.supports_presence()) {
                self.member(field.json_name(), &message.get_field(&field), &field.kind())?;
            }
        }
        for (extension, value) in message.extensions() {
            self.member(extension.json_name(), value, &extension.kind())?;
        }
        self.close()
    }

    fn any(&mut self, any: &DynamicMessage) -> anyhow::Result<()> {
        let url = any.get_field_by_number(1);
        let data = any.get_field_by_number(2);
        // A schema may define another type under this name.
        let (Some(Value::String(url)), Some(Value::Bytes(data))) =
            (url.as_deref(), data.as_deref())
        else {
            return self.object(any, None);
        };

        let kind = payload_type(&any.descriptor(), url);
        let Some(payload) = kind.and_then(|kind| DynamicMessage::decode(kind, data.clone()).ok())
        else {
            return self.undecoded_any(url, data);
        };
        if WellKnown::of(&payload.descriptor()).is_none() {
            return self.object(&payload, Some(url.as_str()));
        }

        self.open(Some(url.as_str()))?;
        self.output.name(VALUE_MEMBER)?;
        self.message(&payload)?;
        self.close()
    }

    fn undecoded_any(&mut self, url: &str, data: &[u8]) -> anyhow::Result<()> {
        if !data.is_empty() {
            self.marks
                .push(self.output.bytes.len(), Mark::UndecodedAny)?;
            self.marks
                .undecoded_type
                .get_or_insert_with(|| format!("{url:.200}"));
        }

        self.open(Some(url))?;
        self.output.name(BYTES_MEMBER)?;
        self.output.json(BASE64_STANDARD.encode(data))?;
        self.close()
    }

    /// Writes a type whose form is a string. A value without that form, such as a time after the year 9999, becomes an
    /// object with its fields.
    fn text(&mut self, message: &DynamicMessage, scale: Option<Scale>) -> anyhow::Result<()> {
        let Ok(text) = serde_json::to_string(message) else {
            return self.object(message, None);
        };

        if self.purpose == Purpose::Filter
            && let Some(scale) = scale
        {
            self.marks
                .push(self.output.bytes.len() + 1, Mark::TimeText(scale))?;
        }
        self.output.put(&text)
    }

    fn wrapper(&mut self, message: &DynamicMessage) -> anyhow::Result<()> {
        let Some(field) = message.descriptor().get_field(1) else {
            return self.object(message, None);
        };

        // A schema may redefine the wrapper to contain itself. Its default would then be endless.
        let kind = field.kind();
        if kind.as_message().is_some() && !field.is_list() && !field.is_map() {
            return self.object(message, None);
        }
        self.value(&message.get_field(&field), &kind)
    }

    fn value(&mut self, value: &Value, kind: &Kind) -> anyhow::Result<()> {
        match value {
            Value::Bool(value) => self.output.json(value),
            Value::I32(number) => self.output.json(number),
            Value::U32(number) => self.output.json(number),
            Value::I64(number) => self.output.json(number.to_string()),
            Value::U64(number) => self.output.json(number.to_string()),
            Value::F32(number) if number.is_finite() => self.output.json(number),
            Value::F32(number) => self.output.float(f64::from(*number)),
            Value::F64(number) => self.output.float(*number),
            Value::String(text) => self.output.json(text),
            Value::Bytes(bytes) => self.output.json(BASE64_STANDARD.encode(bytes)),
            Value::EnumNumber(number) => self.symbol(*number, kind),
            Value::Message(message) => self.message(message),
            Value::List(items) => {
                self.output.put("[")?;
                for item in items {
                    self.value(item, kind)?;
                    self.output.put(",")?;
                }
                self.output.close("]")
            }
            Value::Map(entries) => self.map(entries, kind),
        }
    }

    fn symbol(&mut self, number: i32, kind: &Kind) -> anyhow::Result<()> {
        let kind = kind.as_enum().context("a field is not an enum")?;
        if kind.full_name() == "google.protobuf.NullValue" {
            return self.output.put("null");
        }

        match kind.get_value(number) {
            Some(symbol) => self.output.json(symbol.name()),
            None => self.output.json(number),
        }
    }

    /// Writes the entries in the order of their keys, so that a record always has the same text.
    fn map(&mut self, entries: &HashMap<MapKey, Value>, kind: &Kind) -> anyhow::Result<()> {
        let entry_kind = kind.as_message().context("a field is not a map")?;
        let value_kind = entry_kind.map_entry_value_field().kind();
        let mut entries: Vec<(&MapKey, &Value)> = entries.iter().collect();
        entries.sort_unstable_by_key(|&(key, _)| key);

        self.output.put("{")?;
        for (key, value) in entries {
            let name = match key {
                MapKey::Bool(key) => key.to_string(),
                MapKey::I32(key) => key.to_string(),
                MapKey::I64(key) => key.to_string(),
                MapKey::U32(key) => key.to_string(),
                MapKey::U64(key) => key.to_string(),
                MapKey::String(key) => key.clone(),
            };
            self.member(&name, value, &value_kind)?;
        }
        self.output.close("}")
    }

    fn member(&mut self, name: &str, value: &Value, kind: &Kind) -> anyhow::Result<()> {
        self.output.name(name)?;
        self.value(value, kind)?;
        self.output.put(",")
    }

    /// Starts a message's object, with the type URL of an `Any`.
    fn open(&mut self, url: Option<&str>) -> anyhow::Result<()> {
        ensure!(
            self.limit.depth > 0,
            "the record's messages are nested too deeply"
        );
        ensure!(self.limit.count > 0, "the record has too many messages");
        self.limit.depth -= 1;
        self.limit.count -= 1;

        self.output.put("{")?;
        if let Some(url) = url {
            self.output.name(TYPE_MEMBER)?;
            self.output.json(url)?;
            self.output.put(",")?;
        }
        Ok(())
    }

    fn close(&mut self) -> anyhow::Result<()> {
        self.limit.depth += 1;
        self.output.close("}")
    }
}
