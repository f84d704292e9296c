//! Avro's schemas, by its specification 1.12. The library that there is for them is not used here: it expands the defaults of fields and
//! the aliases of records, which lets a schema of a few kilobytes take all memory.
//!
//! In reading order: [`graph`] (a schema, its names followed), `reading` (how a text becomes one), `resolution` (whether one reads what
//! another wrote), `normal_form` (when two texts are one schema), `written_out` (when they are but for their references).

mod canonical;
pub mod graph;
mod normal_form;
mod reading;
mod resolution;
mod written_out;

pub(crate) use resolution::misfits;
pub use written_out::written_out;

use crate::{Reference, SchemaError, Validation, json_text};
use graph::AvroGraph;

/// A schema that is sound.
#[derive(Clone, Debug)]
pub struct AvroSchema {
    /// The same for all texts that mean the same schema.
    pub normal_form: String,
    pub graph: AvroGraph,
}

/// Reads a schema, with those that define types which it names.
pub(crate) fn parse(
    text: &str,
    references: &[Reference<'_>],
    validation: Validation,
) -> Result<AvroSchema, SchemaError> {
    let mut reader = reading::AvroReader::new();
    for reference in references {
        reader.read(&json_text::read(reference.text)?, Validation::Lenient)?;
    }
    let value = json_text::read(text)?;
    let root = reader.read(&value, validation)?;
    Ok(AvroSchema { normal_form: normal_form::normal_form(&value), graph: reader.finish(root)? })
}

/// Types that have no names.
const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// A name with its namespace, of a type or of one that is named: within a namespace it is that, if the name does not say another.
fn full_name(name: &str, within: &str) -> String {
    match name.strip_prefix('.') {
        Some(name) => name.to_owned(),
        None if within.is_empty() || name.contains('.') => name.to_owned(),
        None => format!("{within}.{name}"),
    }
}

/// What stands before the last dot.
fn namespace_of(full: &str) -> &str {
    full.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}
