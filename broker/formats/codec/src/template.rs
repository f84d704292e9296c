//! Builds an example value from a schema, for a user to edit. Whatever exceeds the limits becomes `null`.

use crate::decimal;
use crate::json::object_of;
use crate::limits::{Budget, TEMPLATE_DEPTH_MAX};
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use raftline_schemas::avro::LogicalType;
use raftline_schemas::avro::graph::{AvroGraph, Type, TypeId};
use serde_json::{Value, json};
use std::collections::HashSet;

pub(crate) struct Template {
    budget: Budget,
    /// The named Avro types that the example already contains.
    shown: HashSet<TypeId>,
}

impl Template {
    pub(crate) fn new() -> Self {
        Self {
            budget: Budget::for_bytes(0),
            shown: HashSet::new(),
        }
    }

    pub(crate) fn avro(&mut self, schema: &AvroGraph, id: TypeId, depth: usize) -> Option<Value> {
        self.enter(depth)?;
        if schema.get(id).name().is_some() {
            self.shown.insert(id);
        }

        Some(match (schema.get(id), schema.logical_type(id)) {
            (_, Some(LogicalType::Decimal { scale, .. })) => {
                json!(decimal::format(&[], scale.try_into().ok()?))
            }
            (_, Some(LogicalType::Uuid)) => json!(uuid::Uuid::nil().to_string()),
            (_, Some(LogicalType::Duration)) => json!({"months": 0, "days": 0, "milliseconds": 0}),
            (_, Some(_)) | (Type::Int | Type::Long | Type::Float | Type::Double, _) => json!(0),
            (Type::Null, _) => Value::Null,
            (Type::Boolean, _) => json!(false),
            (Type::String | Type::Bytes, _) => json!(""),
            (Type::Fixed { size, .. }, _) => {
                let size = usize::try_from(*size).ok()?;
                self.budget.spend(size).ok()?;
                json!("0".repeat(size))
            }
            (Type::Enum { symbols, .. }, _) => json!(self.name(symbols.first()?)),
            (Type::Array(items), _) if self.shown.contains(items) => json!([]),
            (Type::Array(items), _) => self.avro(schema, *items, depth + 1).into_iter().collect(),
            (Type::Map(_), _) => json!({}),
            (Type::Union(_), _) if schema.is_nullable(id) => Value::Null,
            (Type::Union(variants), _) => self.avro(schema, *variants.first()?, depth + 1)?,
            (Type::Record { fields, .. }, _) => object_of(fields.iter().map_while(|field| {
                Some((
                    self.name(&field.name)?,
                    self.avro(schema, field.of, depth + 1),
                ))
            })),
        })
    }

    pub(crate) fn protobuf(&mut self, message: &MessageDescriptor, depth: usize) -> Option<Value> {
        self.enter(depth)?;
        if message.package_name() == "google.protobuf" {
            return serde_json::to_value(DynamicMessage::new(message.clone())).ok();
        }

        let mut members = serde_json::Map::new();
        for field in message.fields() {
            let name = self.name(field.json_name())?;
            if field
                .containing_oneof()
                .is_some_and(|oneof| oneof.fields().next().as_ref() != Some(&field))
            {
                continue;
            }

            let value = match field.kind() {
                _ if field.is_map() => json!({}),
                _ if field.is_list() => json!([]),
                Kind::Message(inner) if inner == *message => Value::Null,
                Kind::Message(inner) => self.protobuf(&inner, depth + 1).into(),
                Kind::Enum(kind) => json!(self.name(kind.default_value().name())),
                Kind::String | Kind::Bytes => json!(""),
                Kind::Bool => json!(false),
                _ => json!(0),
            };
            members.insert(name, value);
        }

        Some(members.into())
    }

    pub(crate) fn json(&mut self, root: &Value, schema: &Value, depth: usize) -> Option<Value> {
        self.enter(depth)?;

        let first = |paths: &[&str]| paths.iter().find_map(|path| schema.pointer(path));
        if let Some(given) = first(&["/const", "/default", "/examples/0", "/enum/0", "/minimum"]) {
            self.budget.spend(given.to_string().len()).ok()?;
            return Some(given.clone());
        }
        if let Some(reference) = schema["$ref"].as_str() {
            let target = root.pointer(self.name(reference)?.strip_prefix('#')?)?;
            return self.json(root, target, depth + 1);
        }
        if let Some(properties) = schema["properties"].as_object() {
            return Some(object_of(properties.iter().map_while(|(name, inner)| {
                Some((self.name(name)?, self.json(root, inner, depth + 1)))
            })));
        }
        if let Some(choice) = first(&["/oneOf/0", "/anyOf/0", "/allOf/0"]) {
            return self.json(root, choice, depth + 1);
        }

        Some(match first(&["/type/0", "/type"])?.as_str()? {
            "object" => json!({}),
            "array" => json!([]),
            "string" => json!(""),
            "boolean" => json!(false),
            "integer" | "number" => json!(0),
            _ => Value::Null,
        })
    }

    fn enter(&mut self, depth: usize) -> Option<()> {
        self.budget
            .spend(WORK_PER_VALUE)
            .ok()
            .filter(|()| depth <= TEMPLATE_DEPTH_MAX)
    }

    fn name(&mut self, name: &str) -> Option<String> {
        self.budget.spend(name.len()).ok().map(|()| name.to_owned())
    }
}

/// Limits a template to a few thousand values.
const WORK_PER_VALUE: usize = 512;
