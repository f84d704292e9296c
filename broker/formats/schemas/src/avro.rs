//! Avro schemas, following specification 1.12. The existing Avro crate is not used, because it expands field defaults
//! and record aliases, so that a schema of a few kilobytes can exhaust memory.
//!
//! Suggested reading order: [`graph`] (the resolved types), `parser` (the parser), `resolution` (compatibility),
//! `normal_form` (the stored identity of a schema), `inline_references` (equality with references inlined).

mod canonical;
pub mod graph;
mod inline_form;
mod logical_type;
mod normal_form;
mod parser;
mod resolution;

pub use inline_form::{inline_references, resolve_references};
pub use logical_type::LogicalType;
pub(crate) use resolution::incompatibilities;
pub use resolution::kind_name;

use crate::{Reference, SchemaError, Validation, json_text};
use graph::AvroGraph;

/// A parsed and validated schema, with its names resolved.
#[derive(Clone, Debug)]
pub struct AvroSchema {
    /// A text that is equal for all spellings of the same schema.
    pub normal_form: String,
    pub graph: AvroGraph,
}

/// Parses a schema. `references` define the named types that it uses.
///
/// # Errors
/// Fails if the schema does not pass the chosen validation.
pub fn parse(
    text: &str,
    references: &[Reference<'_>],
    validation: Validation,
) -> Result<AvroSchema, SchemaError> {
    let mut reader = parser::AvroReader::new();
    for reference in references {
        reader.read(&json_text::read(reference.text)?, Validation::Lenient)?;
    }
    let value = json_text::read(text)?;
    let root = reader.read(&value, validation)?;
    Ok(AvroSchema {
        normal_form: normal_form::normal_form(&value),
        graph: reader.finish(root)?,
    })
}

/// The names of Avro's built-in types.
const PRIMITIVES: [&str; 8] = [
    "null", "boolean", "int", "long", "float", "double", "bytes", "string",
];

/// Qualifies `name` with the namespace `within`, unless it contains a dot. A leading dot selects the null namespace.
fn full_name(name: &str, within: &str) -> String {
    match name.strip_prefix('.') {
        Some(name) => name.to_owned(),
        None if within.is_empty() || name.contains('.') => name.to_owned(),
        None => format!("{within}.{name}"),
    }
}

/// Returns the part of a full name before its last dot.
fn namespace_of(full: &str) -> &str {
    full.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}
