//! Lists a schema's top-level fields with their types, so that untyped input such as CSV can be converted.

use crate::limits::TEMPLATE_DEPTH_MAX;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use raftline_schemas::avro::LogicalType;
use raftline_schemas::avro::graph::{AvroGraph, Type, TypeId};
use serde_json::Value;

/// A top-level field of a schema.
#[derive(Clone, Debug)]
pub struct Field {
    pub name: String,
    /// `None` if the schema allows several types, or does not say.
    pub kind: Option<FieldKind>,
    pub is_nullable: bool,
}

/// The type of a [`Field`]. The times hold the length of their unit in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FieldKind {
    Text,
    Boolean,
    Integer,
    Number,
    /// Days since 1970.
    Date,
    /// Units since midnight.
    Time(u32),
    /// Units since 1970 in UTC.
    Timestamp(u32),
    /// Units since 1970, without a time zone.
    LocalTimestamp(u32),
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
    });
    fields.collect()
}

pub(crate) fn protobuf(message: &MessageDescriptor) -> Vec<Field> {
    let fields = message.fields().map(|field| Field {
        name: field.name().to_owned(),
        kind: protobuf_kind(&field),
        is_nullable: true,
    });
    fields.collect()
}

pub(crate) fn json(root: &Value) -> Vec<Field> {
    let top = resolve(root, root);
    let parts = top["allOf"].as_array().into_iter().flatten().chain([top]);
    let properties = parts.filter_map(|part| resolve(root, part)["properties"].as_object());

    properties
        .flatten()
        .map(|(name, schema)| json_field(root, name, resolve(root, schema)))
        .collect()
}

fn avro_kind(schema: &AvroGraph, id: TypeId) -> Option<FieldKind> {
    if let Some(logical) = schema.logical_type(id) {
        return Some(logical_kind(logical));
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

const fn logical_kind(logical: LogicalType) -> FieldKind {
    match logical {
        LogicalType::Decimal { .. } | LogicalType::BigDecimal => FieldKind::Number,
        LogicalType::Uuid => FieldKind::Text,
        LogicalType::Date => FieldKind::Date,
        LogicalType::TimeMillis => FieldKind::Time(1_000_000),
        LogicalType::TimeMicros => FieldKind::Time(1000),
        LogicalType::TimestampMillis => FieldKind::Timestamp(1_000_000),
        LogicalType::TimestampMicros => FieldKind::Timestamp(1000),
        LogicalType::TimestampNanos => FieldKind::Timestamp(1),
        LogicalType::LocalTimestampMillis => FieldKind::LocalTimestamp(1_000_000),
        LogicalType::LocalTimestampMicros => FieldKind::LocalTimestamp(1000),
        LogicalType::LocalTimestampNanos => FieldKind::LocalTimestamp(1),
        LogicalType::Duration => FieldKind::Nested,
    }
}

fn protobuf_kind(field: &FieldDescriptor) -> Option<FieldKind> {
    Some(match field.kind() {
        _ if field.is_list() || field.is_map() => FieldKind::Nested,
        Kind::Message(inner) => match inner.full_name().strip_prefix("google.protobuf.") {
            Some("Timestamp" | "Duration" | "FieldMask" | "StringValue" | "BytesValue") => {
                FieldKind::Text
            }
            None | Some("Struct" | "ListValue" | "Any" | "Empty") => FieldKind::Nested,
            Some(_) => return None,
        },
        Kind::String | Kind::Bytes | Kind::Enum(_) => FieldKind::Text,
        Kind::Bool => FieldKind::Boolean,
        Kind::Float | Kind::Double => FieldKind::Number,
        _ => FieldKind::Integer,
    })
}

fn json_field(root: &Value, name: &str, schema: &Value) -> Field {
    let choices = ["oneOf", "anyOf"]
        .into_iter()
        .filter_map(|key| schema[key].as_array())
        .flatten();
    let mut types = Vec::new();
    for choice in choices.chain([schema]) {
        match &resolve(root, choice)["type"] {
            Value::Array(names) => types.extend(names.iter().filter_map(Value::as_str)),
            single => types.extend(single.as_str()),
        }
    }

    let is_nullable = types.contains(&"null");
    types.retain(|name| *name != "null");
    let kind = match types[..] {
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
    }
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
