//! JSON Schema, from draft 4 to 2020-12. A schema that names no draft uses draft 7, as in Confluent's registry.
//!
//! Suggested reading order: [`graph`] (the resolved schema), `parser` (the parser), `difference` (compatibility), and
//! `objects` and `arrays` (compatibility of those types).

mod arrays;
mod cost;
mod difference;
pub mod graph;
mod objects;
mod parser;
mod repair;

pub(crate) use difference::incompatibilities;

use crate::limits::{BASE_URI_BYTES_MAX, STACK_BYTES};
use crate::{Language, ParsedSchema, Reference, SchemaError, Validation, json_text};
use graph::JsonGraph;
use jsonschema::PatternOptions;
pub use jsonschema::Validator;
use referencing::{Draft, Registry, Retrieve, Uri, uri};
use serde_json::Value;

/// A parsed and validated schema, with its references resolved.
#[derive(Clone, Debug)]
pub struct JsonSchema {
    /// A text that is equal for all schemas that differ only in member order and white space.
    pub normal_form: String,
    pub graph: JsonGraph,
}

/// Parses a schema, with the references that it names by their URIs. Nothing is fetched.
pub(crate) fn parse(
    text: &str,
    references: &[Reference<'_>],
    validation: Validation,
) -> Result<ParsedSchema, SchemaError> {
    let written = json_text::read(text)?;
    let draft = draft_of(&written);
    let normal_form = json_text::sorted(&written);
    if base_uri_bytes(&written) > BASE_URI_BYTES_MAX {
        return Err(SchemaError::Invalid(format!(
            "an `$id` is too long: together with the `$id`s of the enclosing schemas, it has more than \
             {BASE_URI_BYTES_MAX} bytes"
        )));
    }

    let mut schema = written.clone();
    let is_faulty = repair::repair(&mut schema, draft);
    if is_faulty && (validation == Validation::Strict || !written.is_object()) {
        // Validating against the meta-schema yields an error with the location and the cause.
        check(&written, draft)?;
    }

    match graph_of(&schema, references, draft) {
        Ok(graph) => Ok(ParsedSchema::Json(JsonSchema { normal_form, graph })),
        // Another registry may have fetched a reference from its URL, or never followed it.
        Err(_) if validation == Validation::Lenient => Ok(ParsedSchema::Unresolved {
            language: Language::Json,
            normal_form,
        }),
        Err(error) => Err(error),
    }
}

fn graph_of(
    schema: &Value,
    references: &[Reference<'_>],
    draft: Draft,
) -> Result<JsonGraph, SchemaError> {
    let (base, others) = resources(schema, references, draft)?;
    let read = |tolerates_missing: bool| {
        let mut registry = Registry::new().draft(draft);
        if tolerates_missing {
            registry = registry.retriever(MissingResources);
        }
        for (at, other) in &others {
            registry = registry.add(at.as_str(), draft_of(other).create_resource_ref(other))?;
        }

        let registry = registry
            .add(base.as_str(), draft.create_resource_ref(schema))?
            .prepare()?;
        parser::read(schema, registry.resolver(base.clone()), draft)
    };

    // A missing resource matters only if the schema refers to it.
    Ok(read(false).or_else(|error| read(true).map_err(|_| error))?)
}

/// A resolver of external schema references that never fetches anything. It returns a placeholder for each missing
/// document, so an error arises only if a reference into that document is followed.
struct MissingResources;

impl Retrieve for MissingResources {
    fn retrieve(&self, _: &Uri<String>) -> Result<Value, Box<dyn std::error::Error + Send + Sync>> {
        Ok(serde_json::json!({ "$ref": "#/missing" }))
    }
}

/// Schema documents, each with its URI.
type Documents = Vec<(String, Value)>;

/// Returns the schema's base URI, and each referenced schema with its absolute URI, adjusted so that the JSON Schema
/// library accepts it.
fn resources(
    schema: &Value,
    references: &[Reference<'_>],
    draft: Draft,
) -> Result<(Uri<String>, Documents), SchemaError> {
    let base = uri::from_str(draft.create_resource_ref(schema).id().unwrap_or_default())?;
    let mut others = Vec::with_capacity(references.len());
    for reference in references {
        let mut other = json_text::read(reference.text)?;
        let other_draft = draft_of(&other);
        repair::repair(&mut other, other_draft);
        let at = uri::resolve_against(&base.borrow(), &repair::encoded_uri(reference.name))?;
        others.push((at.as_str().to_owned(), other));
    }
    Ok((base, others))
}

impl From<referencing::Error> for SchemaError {
    fn from(error: referencing::Error) -> Self {
        match error {
            referencing::Error::Unretrievable { uri, .. } => Self::Unknown(uri),
            other => Self::Invalid(other.to_string()),
        }
    }
}

/// Returns the greatest total length of the `$id` values along any chain of nested schemas. The lengths add up because
/// a relative `$id` extends the enclosing one.
fn base_uri_bytes(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.iter().map(base_uri_bytes).max().unwrap_or(0),
        Value::Object(members) => {
            let ids = ["$id", "id"]
                .into_iter()
                .filter_map(|name| members.get(name)?.as_str());
            let own: usize = ids.map(|id| id.find('#').unwrap_or(id.len())).sum();
            own + members.values().map(base_uri_bytes).max().unwrap_or(0)
        }
        _ => 0,
    }
}

/// Builds a validator for JSON values. References are never fetched over the network.
///
/// # Errors
/// Fails if the schema or a reference is invalid or missing.
pub fn validator(text: &str, references: &[Reference<'_>]) -> Result<Validator, SchemaError> {
    build_validator(text, references, PatternOptions::fancy_regex())
}

/// Validates one value with bounded work, and describes the mismatch if there is one. Patterns cannot backtrack.
///
/// # Errors
/// Fails if the schema is invalid, or if validating could take too much work.
pub fn find_mismatch(
    text: &str,
    references: &[Reference<'_>],
    value: &Value,
) -> Result<Option<String>, SchemaError> {
    let mut schema = json_text::read(text)?;
    let draft = draft_of(&schema);
    repair::repair(&mut schema, draft);

    // The validator is not kept, because dropping it needs a large stack too.
    stacker::grow(4 * STACK_BYTES, || {
        let (base, others) = resources(&schema, references, draft)?;
        let mut registry = Registry::new().draft(draft);
        for (at, other) in &others {
            registry = registry.add(at.as_str(), draft_of(other).create_resource_ref(other))?;
        }

        let registry = registry
            .add(base.as_str(), draft.create_resource_ref(&schema))?
            .prepare()?;
        cost::check(&schema, registry.resolver(base.clone()), draft, value)?;

        let patterns = PatternOptions::regex()
            .size_limit(cost::PATTERN_BYTES_MAX)
            .dfa_size_limit(cost::PATTERN_BYTES_MAX);
        let validator = build_validator(text, references, patterns)?;
        let mismatch = validator.validate(value).err();
        Ok(mismatch.map(|error| format!("at `{}`: {error}", error.instance_path())))
    })
}

fn build_validator<E>(
    text: &str,
    references: &[Reference<'_>],
    patterns: PatternOptions<E>,
) -> Result<Validator, SchemaError> {
    let mut schema = json_text::read(text)?;
    let draft = draft_of(&schema);
    repair::repair(&mut schema, draft);

    let mut registry = Registry::new().draft(draft);
    for (at, other) in resources(&schema, references, draft)?.1 {
        registry = registry.add(at.as_str(), other)?;
    }

    let registry = registry.prepare()?;
    let built = jsonschema::options()
        .offline()
        .with_pattern_options(patterns)
        .with_draft(draft)
        .with_registry(&registry)
        .build(&schema);

    built.map_err(|error| match error.instance_path().to_string().as_str() {
        "" => SchemaError::Invalid(error.to_string()),
        at => SchemaError::Invalid(format!(
            "the schema has an invalid value at `{at}`: {error}"
        )),
    })
}

fn draft_of(schema: &Value) -> Draft {
    match Draft::Draft7.detect(schema) {
        // A custom meta-schema.
        Draft::Unknown => Draft::Draft7,
        known => known,
    }
}

/// Validates a schema against the meta-schema of its draft.
fn check(schema: &Value, draft: Draft) -> Result<(), SchemaError> {
    if matches!(schema["type"].as_str(), Some("record" | "enum" | "fixed"))
        && schema["name"].is_string()
    {
        let cause =
            "this looks like Avro, not JSON Schema: set the schema type to AVRO (--type avro)";
        return Err(SchemaError::Invalid(cause.to_owned()));
    }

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
        SchemaError::Invalid(format!(
            "invalid JSON Schema at `{}`: the value there is not allowed ({shown})",
            error.instance_path()
        ))
    })
}

/// The maximum characters kept from the JSON Schema library's error text, which quotes the invalid value in full.
const ERROR_CHARACTERS_MAX: usize = 300;
