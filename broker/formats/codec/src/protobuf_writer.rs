//! Converts JSON text to Protobuf data. The library reads the standard JSON mapping. If it fails, the text is read again
//! one field at a time, which accepts all that `protobuf_reader` writes and the times that databases print. That also
//! names the field in an error.

use crate::json::{self, Members};
use crate::limits::{Budget, PROTOBUF_DEPTH_MAX, with_stack};
use crate::protobuf_types::{BYTES_MEMBER, TYPE_MEMBER, VALUE_MEMBER, WellKnown, payload_type};
use crate::time::rfc3339;
use anyhow::{Context as _, anyhow, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use jiff::SignedDuration;
use prost_reflect::prost::Message as _;
use prost_reflect::prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value, prost_types};
use std::collections::HashSet;

struct Writer {
    budget: Budget,
}

pub(crate) fn write(kind: &MessageDescriptor, text: &[u8]) -> anyhow::Result<Vec<u8>> {
    let text = json::checked(text)?;
    if let Ok(data) = standard(kind, text) {
        return Ok(data);
    }

    let mut writer = Writer {
        budget: Budget::for_bytes(text.len()),
    };
    let data = writer.message(kind, text, 0)?;

    // Encoding again puts the fields in the order of their numbers.
    with_stack(|| Ok(DynamicMessage::decode(kind.clone(), data.as_slice())?.encode_to_vec()))
}

impl Writer {
    fn message(
        &mut self,
        kind: &MessageDescriptor,
        text: &str,
        depth: usize,
    ) -> anyhow::Result<Vec<u8>> {
        ensure!(
            depth <= PROTOBUF_DEPTH_MAX,
            "the value is nested too deeply"
        );
        self.budget.spend(text.len())?;

        with_stack(
            || match (WellKnown::of(kind), json::members(text), json::string(text)) {
                (None, Some(members), _) => self.fields(kind, &members, depth),
                (Some(WellKnown::Any), Some(members), _) => self.any(kind, members, depth),
                (
                    Some(WellKnown::Timestamp | WellKnown::Duration | WellKnown::FieldMask),
                    Some(members),
                    _,
                ) => stored_fields(kind, &members),
                (Some(WellKnown::Timestamp), _, Some(time)) => {
                    let time =
                        rfc3339(&time, None).with_context(|| format!("cannot read {text:.200}"))?;
                    standard(kind, &quoted(&time))
                }
                (Some(WellKnown::Duration), _, Some(duration)) => {
                    match duration.parse::<SignedDuration>() {
                        Ok(duration) => standard(kind, &quoted(&duration_text(duration))),
                        Err(_) => standard(kind, text),
                    }
                }
                _ => standard(kind, text),
            },
        )
    }

    fn fields(
        &mut self,
        kind: &MessageDescriptor,
        members: &Members<'_>,
        depth: usize,
    ) -> anyhow::Result<Vec<u8>> {
        let mut data = Vec::new();
        let mut oneofs = HashSet::new();

        for (name, value) in members {
            let text = value.get();
            let field = kind
                .get_field_by_json_name(name)
                .or_else(|| kind.get_field_by_name(name));
            let encoded = match field.as_ref().map(|field| (field, field.kind())) {
                Some((field, Kind::Message(inner))) if text != "null" => {
                    self.nested(field, &inner, text, depth + 1)
                }
                _ => standard(kind, &format!("{{{}:{text}}}", quoted(name))),
            };
            let encoded = encoded.with_context(|| format!("`{name}`"))?;

            if !encoded.is_empty()
                && let Some(oneof) = field.and_then(|field| field.containing_oneof())
                && !oneofs.insert(oneof.name().to_owned())
            {
                bail!("the oneof `{}` may have only one field", oneof.name());
            }
            data.extend(encoded);
        }

        Ok(data)
    }

    /// Encodes a field that holds a message, a list of messages or a map, with its field number.
    fn nested(
        &mut self,
        field: &FieldDescriptor,
        kind: &MessageDescriptor,
        text: &str,
        depth: usize,
    ) -> anyhow::Result<Vec<u8>> {
        let mut data = Vec::new();

        if field.is_map() {
            let is_bool_key = kind.map_entry_key_field().kind() == Kind::Bool;
            for (name, value) in json::members(text).context("expected an object")? {
                let key = if is_bool_key {
                    name.parse::<bool>()?.to_string()
                } else {
                    quoted(&name)
                };
                let entry = format!(r#"{{"key":{key},"value":{}}}"#, value.get());
                let content = self
                    .message(kind, &entry, depth)
                    .with_context(|| format!("`{name}`"))?;
                append(field, &content, &mut data);
            }
        } else if field.is_list() {
            for (index, item) in json::items(text)
                .context("expected a list")?
                .into_iter()
                .enumerate()
            {
                let content = self
                    .message(kind, item, depth)
                    .with_context(|| format!("item {index}"))?;
                append(field, &content, &mut data);
            }
        } else {
            append(field, &self.message(kind, text, depth)?, &mut data);
        }

        Ok(data)
    }

    fn any(
        &mut self,
        any: &MessageDescriptor,
        mut members: Members<'_>,
        depth: usize,
    ) -> anyhow::Result<Vec<u8>> {
        let url = members
            .remove(TYPE_MEMBER)
            .and_then(|url| json::string(url.get()));
        let url = url.with_context(|| format!("expected a string in `{TYPE_MEMBER}`"))?;

        let value = if members.contains_key(BYTES_MEMBER) {
            let encoded = json::string(sole_member(&members, BYTES_MEMBER)?);
            let data = encoded.and_then(|encoded| BASE64_STANDARD.decode(encoded.as_bytes()).ok());
            data.with_context(|| format!("expected base64 in `{BYTES_MEMBER}`"))?
        } else {
            let kind = payload_type(any, &url).with_context(|| {
                format!("the schema has no type `{url:.200}`: import its file, or give base64 in `{BYTES_MEMBER}`")
            })?;

            if WellKnown::of(&kind).is_some() {
                self.message(&kind, sole_member(&members, VALUE_MEMBER)?, depth + 1)?
            } else {
                self.fields(&kind, &members, depth)?
            }
        };

        let type_url = url.into_owned();
        Ok(prost_types::Any { type_url, value }.encode_to_vec())
    }
}

/// Encodes a message that is written in the standard JSON mapping.
fn standard(kind: &MessageDescriptor, text: &str) -> anyhow::Result<Vec<u8>> {
    let mut reader = serde_json::Deserializer::from_str(text);
    with_stack(
        || match DynamicMessage::deserialize(kind.clone(), &mut reader) {
            Ok(message) => Ok(message.encode_to_vec()),
            Err(error) => {
                // The position would refer to a fragment of the user's text.
                let position = format!(" at line {} column {}", error.line(), error.column());
                Err(anyhow!("{}", error.to_string().replace(&position, "")))
            }
        },
    )
}

/// Encodes a timestamp, duration or field mask that is written as an object with its fields.
fn stored_fields(kind: &MessageDescriptor, members: &Members<'_>) -> anyhow::Result<Vec<u8>> {
    let mut message = DynamicMessage::new(kind.clone());
    for (name, value) in members {
        let text = value.get();
        let value = match name.as_str() {
            "seconds" => text.trim_matches('"').parse().ok().map(Value::I64),
            "nanos" => text.parse().ok().map(Value::I32),
            "paths" => serde_json::from_str::<Vec<String>>(text)
                .ok()
                .map(|paths| Value::List(paths.into_iter().map(Value::String).collect())),
            _ => None,
        };

        let is_set = value.is_some_and(|value| message.try_set_field_by_name(name, value).is_ok());
        ensure!(
            is_set,
            "expected a string, found an object with an invalid `{name}`"
        );
    }

    Ok(message.encode_to_vec())
}

/// Returns the member `name` of an `Any`, which must be the only one beside the type URL.
fn sole_member<'a>(members: &Members<'a>, name: &str) -> anyhow::Result<&'a str> {
    match members.get(name).copied() {
        Some(value) if members.len() == 1 => Ok(value.get()),
        _ => bail!("expected exactly the members `{TYPE_MEMBER}` and `{name}`"),
    }
}

fn append(field: &FieldDescriptor, content: &[u8], data: &mut Vec<u8>) {
    if field.is_group() {
        encode_key(field.number(), WireType::StartGroup, data);
        data.extend_from_slice(content);
        encode_key(field.number(), WireType::EndGroup, data);
    } else {
        encode_key(field.number(), WireType::LengthDelimited, data);
        encode_varint(content.len() as u64, data);
        data.extend_from_slice(content);
    }
}

fn duration_text(duration: SignedDuration) -> String {
    let sign = if duration.is_negative() { "-" } else { "" };
    let seconds = duration.as_secs().unsigned_abs();
    format!(
        "{sign}{seconds}.{:09}s",
        duration.subsec_nanos().unsigned_abs()
    )
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
