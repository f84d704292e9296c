//! Loads a registered Avro schema into the Avro library. The library is stricter than schema registries, so this module
//! works around the checks that would reject a registered schema.

use crate::CodecError;
use crate::avro_cost::AvroCost;
use crate::limits::AVRO_REFERENCE_DEPTH_MAX;
use apache_avro::schema::Name;
use apache_avro::validator::{
    EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator,
    SchemaNamespaceValidator, set_enum_symbol_name_validator, set_record_field_name_validator,
    set_schema_name_validator, set_schema_namespace_validator,
};
use apache_avro::{AvroResult, Schema};
use raftline_schemas::Reference;
use raftline_schemas::avro::inline_references;
use serde_json::Value;
use std::collections::HashMap;

/// An Avro schema with the named types that it and its references define.
pub(crate) struct AvroSchema {
    pub(crate) root: Schema,
    types: HashMap<Name, Schema>,
}

impl AvroSchema {
    pub(crate) fn parse(text: &str, references: &[Reference<'_>]) -> anyhow::Result<Self> {
        // Each of these fails only if it was called before.
        drop(set_schema_name_validator(Box::new(AnyName)));
        drop(set_schema_namespace_validator(Box::new(AnyName)));
        drop(set_enum_symbol_name_validator(Box::new(AnyName)));
        drop(set_record_field_name_validator(Box::new(AnyName)));

        let mut cost = AvroCost::default();
        let schema = prepare(text)?;
        cost.add(&schema)?;

        let mut others = Vec::new();
        let mut depth = 0;
        for reference in references {
            let other = prepare(reference.text)?;
            depth += cost.add(&other)?;
            others.push(other);
        }

        // The library panics on a reference that wraps a type with another name.
        let is_safe =
            depth <= AVRO_REFERENCE_DEPTH_MAX && !others.iter().any(|it| it["type"].is_object());
        let as_written = is_safe.then(|| {
            Schema::parse_str_with_list(&schema.to_string(), others.iter().map(Value::to_string))
        });
        let (root, others) = if let Some(Ok(parsed)) = as_written {
            parsed
        } else {
            let inlined =
                hide_defaults(serde_json::from_str(&inline_references(text, references)?)?);
            AvroCost::default().add(&inlined)?;
            (Schema::parse(&inlined)?, Vec::new())
        };

        let mut types = HashMap::new();
        for schema in others.iter().chain([&root]) {
            collect_types(schema, &mut types);
        }
        Ok(Self { root, types })
    }

    pub(crate) fn resolve<'s>(&'s self, schema: &'s Schema) -> Result<&'s Schema, CodecError> {
        let Schema::Ref { name } = schema else {
            return Ok(schema);
        };
        self.types.get(name).ok_or_else(|| {
            CodecError::Schema(format!(
                "it refers to the undefined type `{}`",
                name.fullname(None)
            ))
        })
    }
}

fn prepare(text: &str) -> anyhow::Result<Value> {
    Ok(hide_defaults(raftline_schemas::read_json(text)?))
}

fn collect_types(schema: &Schema, types: &mut HashMap<Name, Schema>) {
    if let Some(name) = schema.name() {
        if matches!(schema, Schema::Ref { .. }) {
            return;
        }
        types.insert(name.clone(), schema.clone());
    }

    match schema {
        Schema::Array(array) => collect_types(&array.items, types),
        Schema::Map(map) => collect_types(&map.types, types),
        Schema::Union(union) => union
            .variants()
            .iter()
            .for_each(|variant| collect_types(variant, types)),
        Schema::Record(record) => record
            .fields
            .iter()
            .for_each(|field| collect_types(&field.schema, types)),
        _ => {}
    }
}

/// Renames `default`, and removes attributes that do not affect the encoding. The Avro library would check them without
/// a limit on its work, and may reject them in a schema imported from another registry.
fn hide_defaults(schema: Value) -> Value {
    match schema {
        Value::Array(items) => items.into_iter().map(hide_defaults).collect(),
        Value::Object(attributes) => attributes
            .into_iter()
            .filter_map(|(name, value)| match name.as_str() {
                "default" => Some((DEFAULT.to_owned(), Value::String(value.to_string()))),
                "order" | "aliases" | "doc" => None,
                _ => Some((name, hide_defaults(value))),
            })
            .collect(),
        other => other,
    }
}

/// The attribute that holds a field's default value, as JSON text.
pub(crate) const DEFAULT: &str = "raftline.default";
pub(crate) const DURATION_FIELDS: [&str; 3] = ["months", "days", "milliseconds"];

/// A name validator for the Avro library that accepts every name, because the registry has already validated the names.
struct AnyName;

impl SchemaNameValidator for AnyName {
    fn validate(&self, name: &str) -> AvroResult<usize> {
        Ok(name.rfind('.').map_or(0, |dot| dot + 1))
    }
}

impl SchemaNamespaceValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl EnumSymbolNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

impl RecordFieldNameValidator for AnyName {
    fn validate(&self, _: &str) -> AvroResult<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::{Codec, Language};

    #[test]
    fn round_trips_records_of_schemas_that_the_avro_library_rejects() {
        let fixed = r#"{"type":"fixed","name":"F","namespace":"","size":1}"#;
        for (fields, record) in [
            (
                r#"{"name":"note","type":"string","default":null}"#.to_owned(),
                r#"{"note":"x"}"#,
            ),
            (
                r#"{"name":"first name","type":"int","order":"ASCENDING"}"#.to_owned(),
                r#"{"first name":1}"#,
            ),
            (
                format!(r#"{{"name":"a","type":{fixed}}},{{"name":"b","type":"F"}}"#),
                r#"{"a":"x","b":"y"}"#,
            ),
        ] {
            let text = format!(
                r#"{{"type":"record","name":"R","namespace":"my-db","fields":[{fields}]}}"#
            );
            let codec = Codec::new(1, Language::Avro, &text, &[]).unwrap();
            let written = codec.encode(record.as_bytes(), None).unwrap();

            assert_eq!(codec.decode(&written[5..]).unwrap(), record.as_bytes());
        }
    }
}
