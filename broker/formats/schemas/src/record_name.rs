//! Derives a record's type name from its schema, for the subject name strategies that use it.

use crate::{Language, Reference, SchemaError, json_text, protobuf};
use serde_json::Value;

/// Returns the full name of the record type: the Avro name with its namespace, the JSON Schema `title`, or the Protobuf
/// message with its package. For Protobuf, `message` holds the message indexes. Returns `None` if the type has no name.
///
/// # Errors
/// Fails if the schema cannot be parsed.
pub fn record_name(
    language: Language,
    text: &str,
    references: &[Reference<'_>],
    message: &[usize],
) -> Result<Option<String>, SchemaError> {
    Ok(match language {
        Language::Avro => of_avro(&json_text::read(text)?),
        Language::Json => json_text::read(text)?["title"].as_str().map(str::to_owned),
        Language::Protobuf => protobuf::message_name(text, references, message)?,
    })
}

/// Returns the Avro full name, or the keyword of an unnamed type. A name with a dot is already full (specification,
/// "Names").
fn of_avro(schema: &Value) -> Option<String> {
    let Some(name) = schema["name"].as_str() else {
        let text = schema.as_str().or_else(|| schema["type"].as_str());
        return text.map(str::to_owned);
    };
    let namespace = schema["namespace"]
        .as_str()
        .filter(|space| !space.is_empty() && !name.contains('.'));
    Some(namespace.map_or_else(|| name.to_owned(), |space| format!("{space}.{name}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(language: Language, text: &str, message: &[usize]) -> Option<String> {
        record_name(language, text, &[], message).expect("a schema")
    }

    #[test]
    fn record_name_is_the_full_type_name_in_every_language() {
        let avro = |text| name(Language::Avro, text, &[]);
        assert_eq!(
            avro(r#"{"type":"record","name":"R","namespace":"a.b","fields":[]}"#).as_deref(),
            Some("a.b.R")
        );
        assert_eq!(
            avro(r#"{"type":"fixed","name":"x.F","namespace":"a","size":1}"#).as_deref(),
            Some("x.F")
        );
        assert_eq!(avro(r#""string""#).as_deref(), Some("string"));
        assert_eq!(avro(r#"["null","int"]"#), None);
        assert_eq!(
            name(Language::Json, r#"{"title":"Order"}"#, &[]).as_deref(),
            Some("Order")
        );
        assert_eq!(name(Language::Json, "{}", &[]), None);

        let file =
            r#"syntax = "proto3"; package p; message A {} message B { message C {} message D {} }"#;
        let message = |path: &[usize]| name(Language::Protobuf, file, path);
        assert_eq!(message(&[0]).as_deref(), Some("p.A"));
        assert_eq!(message(&[1, 1]).as_deref(), Some("p.B.D"));
        assert_eq!(message(&[2]), None);
    }
}
