//! Builds an example value from a schema, for a user to edit. Whatever exceeds the limits becomes `null`.

use crate::avro_schema::AvroSchema;
use crate::decimal;
use crate::limits::{Budget, TEMPLATE_DEPTH_MAX};
use apache_avro::Schema;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::{Value, json};

pub(crate) struct Template(Budget);

impl Template {
    pub(crate) const fn new() -> Self {
        Self(Budget::for_bytes(0))
    }

    pub(crate) fn avro(
        &mut self,
        all: &AvroSchema,
        schema: &Schema,
        depth: usize,
    ) -> Option<Value> {
        self.enter(depth)?;

        Some(match all.resolve(schema).ok()? {
            Schema::Null => Value::Null,
            Schema::Boolean => json!(false),
            Schema::String | Schema::Bytes => json!(""),
            Schema::Fixed(fixed) => {
                self.0.spend(fixed.size).ok()?;
                json!("0".repeat(fixed.size))
            }
            Schema::Decimal(kind) => json!(decimal::format(&[], kind.scale.try_into().ok()?)),
            Schema::Uuid(_) => json!(uuid::Uuid::nil().to_string()),
            Schema::Duration(_) => json!({"months": 0, "days": 0, "milliseconds": 0}),
            Schema::Enum(kind) => json!(self.name(kind.symbols.first()?)),
            Schema::Array(array) if matches!(*array.items, Schema::Ref { .. }) => json!([]),
            Schema::Array(array) => self
                .avro(all, &array.items, depth + 1)
                .into_iter()
                .collect(),
            Schema::Map(_) => json!({}),
            Schema::Union(union) if union.is_nullable() => Value::Null,
            Schema::Union(union) => self.avro(all, union.variants().first()?, depth + 1)?,
            Schema::Record(record) => record
                .fields
                .iter()
                .map_while(|field| {
                    Some((
                        self.name(&field.name)?,
                        self.avro(all, &field.schema, depth + 1),
                    ))
                })
                .collect(),
            _ => json!(0),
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
            self.0.spend(given.to_string().len()).ok()?;
            return Some(given.clone());
        }
        if let Some(reference) = schema["$ref"].as_str() {
            let target = root.pointer(self.name(reference)?.strip_prefix('#')?)?;
            return self.json(root, target, depth + 1);
        }
        if let Some(properties) = schema["properties"].as_object() {
            return Some(
                properties
                    .iter()
                    .map_while(|(name, inner)| {
                        Some((self.name(name)?, self.json(root, inner, depth + 1)))
                    })
                    .collect(),
            );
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
        self.0
            .spend(WORK_PER_VALUE)
            .ok()
            .filter(|()| depth <= TEMPLATE_DEPTH_MAX)
    }

    fn name(&mut self, name: &str) -> Option<String> {
        self.0.spend(name.len()).ok().map(|()| name.to_owned())
    }
}

/// Limits a template to a few thousand values.
const WORK_PER_VALUE: usize = 512;
