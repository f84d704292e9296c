//! Loads a registered Avro schema into the Avro library. The library is stricter than schema registries, so this module
//! works around the checks that would reject a registered schema.

use apache_avro::validator::{
    EnumSymbolNameValidator, RecordFieldNameValidator, SchemaNameValidator,
    SchemaNamespaceValidator, set_enum_symbol_name_validator, set_record_field_name_validator,
    set_schema_name_validator, set_schema_namespace_validator,
};
use apache_avro::{AvroResult, Schema};
use raftline_schemas::Reference;
use raftline_schemas::avro::inline_references;
use serde_json::Value;

/// Returns the schema and the schemas that it refers to.
pub(super) fn parse(
    text: &str,
    references: &[Reference<'_>],
) -> anyhow::Result<(Schema, Vec<Schema>)> {
    // Each of these fails only if it was called before.
    drop(set_schema_name_validator(Box::new(AnyName)));
    drop(set_schema_namespace_validator(Box::new(AnyName)));
    drop(set_enum_symbol_name_validator(Box::new(AnyName)));
    drop(set_record_field_name_validator(Box::new(AnyName)));

    if let Ok(parsed) =
        Schema::parse_str_with_list(text, references.iter().map(|reference| reference.text))
    {
        return Ok(parsed);
    }

    let plain: Value = serde_json::from_str(&inline_references(text, references)?)?;
    let schema = Schema::parse(&plain).or_else(|_| Schema::parse(&without_defaults(plain)))?;
    Ok((schema, Vec::new()))
}

/// Removes attributes such as default values from an Avro schema. They do not affect the encoding, and the Avro library
/// may reject them in a schema imported from another registry.
fn without_defaults(schema: Value) -> Value {
    match schema {
        Value::Array(items) => items.into_iter().map(without_defaults).collect(),
        Value::Object(attributes) => {
            let kept = attributes
                .into_iter()
                .filter(|(name, _)| !["default", "order", "aliases"].contains(&name.as_str()));
            kept.map(|(name, value)| (name, without_defaults(value)))
                .collect()
        }
        other => other,
    }
}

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
    use super::super::{Codec, Kind};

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
            let (schema, others) = super::parse(&text, &[]).unwrap();
            let codec = Codec {
                id: 1,
                kind: Kind::Avro {
                    schema: Box::new(schema),
                    others,
                },
            };
            let written = codec.encode(record.as_bytes()).unwrap();

            assert_eq!(codec.decode(&written[5..]).unwrap(), record.as_bytes());
        }
    }
}
