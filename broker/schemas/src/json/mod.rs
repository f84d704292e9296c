//! JSON Schema, from draft 4 to 2020-12. A text that does not say which it is of is of draft 7, as in Confluent's registry.
//!
//! In reading order: [`graph`] (a schema, its references followed), `reading` (how a text becomes one), `difference` (what one takes
//! that another did not), `objects` and `arrays` (the same of those).

mod arrays;
mod difference;
pub mod graph;
mod objects;
mod reading;

pub(crate) use difference::misfits;

use crate::limits::BASE_URI_BYTES_MAX;
use crate::{Reference, SchemaError, json_text};
use graph::JsonGraph;
pub use jsonschema::Validator;
use referencing::{Draft, Registry, uri};
use serde_json::Value;

/// A schema that is sound.
#[derive(Clone, Debug)]
pub struct JsonSchema {
    /// The same for all texts that differ only in the order of members and in white space.
    pub normal_form: String,
    pub graph: JsonGraph,
}

/// Reads a schema, with those that it names by their URIs. Nothing is fetched.
pub(crate) fn parse(text: &str, references: &[Reference<'_>]) -> Result<JsonSchema, SchemaError> {
    let schema = json_text::read(text)?;
    let draft = draft_of(&schema);
    check(&schema, draft)?;
    // What another schema's name is relative to: what this one says that it is, if it does.
    let own = draft.create_resource_ref(&schema).id().unwrap_or_default().to_owned();
    let base = uri::from_str(&own).map_err(|error| SchemaError::Invalid(error.to_string()))?;
    let others = references.iter().map(|reference| Ok((reference.name, json_text::read(reference.text)?)));
    let others = others.collect::<Result<Vec<(&str, Value)>, SchemaError>>()?;
    if base_uri_bytes(&schema) > BASE_URI_BYTES_MAX {
        return Err(SchemaError::Invalid(format!(
            "an `$id` has more than {BASE_URI_BYTES_MAX} bytes, with those around it"
        )));
    }
    let graph = || -> Result<JsonGraph, referencing::Error> {
        let mut registry = Registry::new().draft(draft);
        for (name, other) in &others {
            let at = uri::resolve_against(&base.borrow(), name)?;
            registry = registry.add(at.as_str(), draft_of(other).create_resource_ref(other))?;
        }
        let registry = registry.add(base.as_str(), draft.create_resource_ref(&schema))?.prepare()?;
        reading::read(&schema, registry.resolver(base.clone()), draft)
    };
    let graph = graph().map_err(|error| match error {
        referencing::Error::Unretrievable { uri, .. } => SchemaError::Unknown(uri),
        other => SchemaError::Invalid(other.to_string()),
    })?;
    Ok(JsonSchema { normal_form: json_text::sorted(&schema), graph })
}

/// The most that ids within each other add up to: a relative one lengthens the one around it.
fn base_uri_bytes(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(base_uri_bytes).max().unwrap_or(0),
        Value::Object(members) => {
            let ids = ["$id", "id"].into_iter().filter_map(|name| members.get(name)?.as_str());
            let own: usize = ids.map(|id| id.find('#').unwrap_or(id.len())).sum();
            own + members.values().map(base_uri_bytes).max().unwrap_or(0)
        }
        _ => 0,
    }
}

/// What compares values with a schema. Nothing is fetched.
///
/// # Errors
/// Says what of it is no schema.
pub fn validator(text: &str, references: &[Reference<'_>]) -> Result<Validator, SchemaError> {
    let schema = json_text::read(text)?;
    let draft = draft_of(&schema);
    check(&schema, draft)?;
    let invalid = |error: referencing::Error| SchemaError::Invalid(error.to_string());
    let own = draft.create_resource_ref(&schema).id().unwrap_or_default().to_owned();
    let base = uri::from_str(&own).map_err(invalid)?;
    let mut registry = Registry::new().draft(draft);
    for reference in references {
        let (at, other) =
            (uri::resolve_against(&base.borrow(), reference.name), json_text::read(reference.text)?);
        registry = registry.add(at.map_err(invalid)?.as_str(), other).map_err(invalid)?;
    }
    let registry = registry.prepare().map_err(invalid)?;
    let built = jsonschema::options().with_draft(draft).with_registry(&registry).build(&schema);
    built.map_err(|error| SchemaError::Invalid(error.to_string()))
}

fn draft_of(schema: &Value) -> Draft {
    match Draft::Draft7.detect(schema) {
        // Somebody's own extension of some draft.
        Draft::Unknown => Draft::Draft7,
        known => known,
    }
}

/// Compares a schema with the schema of its draft.
fn check(schema: &Value, draft: Draft) -> Result<(), SchemaError> {
    let checked = match draft {
        Draft::Draft4 => jsonschema::draft4::meta::validate(schema),
        Draft::Draft6 => jsonschema::draft6::meta::validate(schema),
        Draft::Draft201909 => jsonschema::draft201909::meta::validate(schema),
        Draft::Draft202012 => jsonschema::draft202012::meta::validate(schema),
        _ => jsonschema::draft7::meta::validate(schema),
    };
    checked.map_err(|error| {
        let text = error.to_string();
        let shown: String = text.chars().take(ERROR_CHARACTERS_MAX).collect();
        SchemaError::Invalid(format!("not sound at `{}`: {shown}", error.instance_path()))
    })
}

/// The library quotes what it has found, however long that is.
const ERROR_CHARACTERS_MAX: usize = 300;
