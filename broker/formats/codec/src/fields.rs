//! Lists a schema's top-level fields with their types, so that untyped input such as CSV can be converted.

use crate::limits::TEMPLATE_DEPTH_MAX;
use crate::time::TimeType;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use raftline_schemas::avro::LogicalType;
use raftline_schemas::avro::graph::{AvroGraph, Type, TypeId};
use serde_json::Value;
use std::collections::HashSet;

/// A top-level field of a schema.
#[derive(Clone, Debug)]
pub struct Field {
    pub name: String,
    /// `None` if the schema allows several types, or does not say.
    pub kind: Option<FieldKind>,
    pub is_nullable: bool,
    /// True if the field takes any string, including an empty one. Enums, UUIDs and bytes do not count.
    pub is_string: bool,
}

/// The type of a [`Field`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    Text,
    Boolean,
    Integer,
    Number,
    /// A date or time that is stored as a number.
    Time(TimeType),
    /// A date that is written as `2026-11-22`.
    DateText,
    /// A timestamp that is written in the form of RFC 3339.
    TimestampText,
    /// Text in another format that is never empty, such as JSON Schema's `time` or `email`.
    FormattedText,
    /// A record, list or map.
    Nested,
}

pub(crate) fn avro(schema: &AvroGraph) -> Vec<Field> {
    let Type::Record { fields, .. } = schema.get(schema.root()) else {
        return Vec::new();
    };

    let fields = fields.iter().map(|field| Field {
        name: field.name.clone(),
        kind: avro_kind(schema, field.of),
        is_nullable: schema.is_nullable(field.of),
        is_string: is_avro_string(schema, field.of),
    });
    fields.collect()
}

pub(crate) fn protobuf(message: &MessageDescriptor) -> Vec<Field> {
    let fields = message.fields().map(|field| Field {
        name: field.name().to_owned(),
        kind: protobuf_kind(&field),
        is_nullable: true,
        is_string: is_protobuf_string(&field),
    });
    fields.collect()
}

pub(crate) fn json(root: &Value) -> Vec<Field> {
    let top = resolve(root, root);
    let parts = top["allOf"].as_array().into_iter().flatten().chain([top]);
    let parts: Vec<&Value> = parts.map(|part| resolve(root, part)).collect();

    let lists = parts.iter().filter_map(|part| part["required"].as_array());
    let required: HashSet<&str> = lists.flatten().filter_map(Value::as_str).collect();

    let mut fields = Vec::new();
    for (name, schema) in parts
        .iter()
        .filter_map(|part| part["properties"].as_object())
        .flatten()
    {
        let mut field = json_field(root, name, resolve(root, schema));

        // A required property cannot be left out, and the schema's draft may not check formats.
        if field.kind == Some(FieldKind::FormattedText) && required.contains(name.as_str()) {
            field.kind = Some(FieldKind::Text);
        }
        fields.push(field);
    }

    fields
}

fn avro_kind(schema: &AvroGraph, id: TypeId) -> Option<FieldKind> {
    if let Some(logical) = schema.logical_type(id) {
        return logical_kind(logical);
    }

    let is_null = |id: TypeId| *schema.get(id) == Type::Null;
    Some(match schema.get(id) {
        Type::Union(variants) => match variants[..] {
            [only] => avro_kind(schema, only)?,
            [null, only] | [only, null] if is_null(null) => avro_kind(schema, only)?,
            _ => return None,
        },
        Type::Boolean => FieldKind::Boolean,
        Type::Int | Type::Long => FieldKind::Integer,
        Type::Float | Type::Double => FieldKind::Number,
        Type::Record { .. } | Type::Array(_) | Type::Map(_) => FieldKind::Nested,
        _ => FieldKind::Text,
    })
}

fn is_avro_string(schema: &AvroGraph, id: TypeId) -> bool {
    match schema.get(id) {
        Type::Union(variants) => variants
            .iter()
            .any(|variant| is_avro_string(schema, *variant)),
        Type::String => schema.logical_type(id).is_none(),
        _ => false,
    }
}

fn logical_kind(logical: LogicalType) -> Option<FieldKind> {
    match logical {
        LogicalType::Decimal { .. } | LogicalType::BigDecimal => Some(FieldKind::Number),
        LogicalType::Uuid => Some(FieldKind::Text),
        LogicalType::Duration => Some(FieldKind::Nested),
        time => TimeType::of_avro(time).map(FieldKind::Time),
    }
}

fn protobuf_kind(field: &FieldDescriptor) -> Option<FieldKind> {
    Some(match field.kind() {
        _ if field.is_list() || field.is_map() => FieldKind::Nested,
        Kind::Message(inner) => match inner.full_name().strip_prefix("google.protobuf.") {
            Some("Timestamp") => FieldKind::TimestampText,
            Some("Duration" | "FieldMask" | "StringValue" | "BytesValue") => FieldKind::Text,
            Some("BoolValue") => FieldKind::Boolean,
            Some("Int32Value" | "Int64Value" | "UInt32Value" | "UInt64Value") => FieldKind::Integer,
            Some("FloatValue" | "DoubleValue") => FieldKind::Number,
            None | Some("Struct" | "ListValue" | "Any" | "Empty") => FieldKind::Nested,
            Some(_) => return None,
        },
        Kind::String | Kind::Bytes | Kind::Enum(_) => FieldKind::Text,
        Kind::Bool => FieldKind::Boolean,
        Kind::Float | Kind::Double => FieldKind::Number,
        _ => FieldKind::Integer,
    })
}

fn is_protobuf_string(field: &FieldDescriptor) -> bool {
    // An empty string would select its member of a oneof, and conflict with the member that has a value.
    let has_alternatives = field
        .containing_oneof()
        .is_some_and(|oneof| oneof.fields().count() > 1);
    if field.is_list() || has_alternatives {
        return false;
    }

    match field.kind() {
        Kind::String => true,
        Kind::Message(inner) => inner.full_name() == "google.protobuf.StringValue",
        _ => false,
    }
}

fn json_field(root: &Value, name: &str, schema: &Value) -> Field {
    let choices = ["oneOf", "anyOf"]
        .into_iter()
        .filter_map(|key| schema[key].as_array())
        .flatten();
    let mut types = Vec::new();
    let mut formats = Vec::new();
    let mut is_restricted = false;
    for choice in choices.chain([schema]) {
        let choice = resolve(root, choice);
        formats.extend(choice["format"].as_str());
        is_restricted |= restricts_strings(choice);
        match &choice["type"] {
            Value::Array(names) => types.extend(names.iter().filter_map(Value::as_str)),
            single => types.extend(single.as_str()),
        }
    }

    let is_nullable = types.contains(&"null");
    types.retain(|name| *name != "null");
    let kind = match types[..] {
        ["string"] if formats == ["date"] => Some(FieldKind::DateText),
        ["string"] if formats == ["date-time"] => Some(FieldKind::TimestampText),
        ["string"] if matches!(formats[..], [format] if NON_EMPTY_FORMATS.contains(&format)) => {
            Some(FieldKind::FormattedText)
        }
        ["string"] => Some(FieldKind::Text),
        ["boolean"] => Some(FieldKind::Boolean),
        ["integer"] => Some(FieldKind::Integer),
        ["number"] => Some(FieldKind::Number),
        ["object" | "array"] => Some(FieldKind::Nested),
        _ => None,
    };

    Field {
        name: name.to_owned(),
        kind,
        is_nullable,
        is_string: types.contains(&"string") && !is_restricted,
    }
}

/// Returns true if a JSON Schema has a keyword that can reject the empty string.
fn restricts_strings(schema: &Value) -> bool {
    ["enum", "const", "pattern"]
        .into_iter()
        .any(|key| schema.get(key).is_some())
        || schema["minLength"]
            .as_u64()
            .is_some_and(|length| length > 0)
        || schema["format"]
            .as_str()
            .is_some_and(|format| NON_EMPTY_FORMATS.contains(&format))
}

/// Follows references within a JSON Schema. They can form a cycle.
fn resolve<'a>(root: &'a Value, schema: &'a Value) -> &'a Value {
    std::iter::successors(Some(schema), |schema| {
        root.pointer(schema["$ref"].as_str()?.strip_prefix('#')?)
    })
    .take(TEMPLATE_DEPTH_MAX)
    .last()
    .unwrap_or(schema)
}

/// The formats of JSON Schema that an empty string does not match.
const NON_EMPTY_FORMATS: [&str; 13] = [
    "date",
    "date-time",
    "time",
    "duration",
    "email",
    "idn-email",
    "hostname",
    "idn-hostname",
    "ipv4",
    "ipv6",
    "uri",
    "iri",
    "uuid",
];
