//! Checks whether a reader's Avro schema can decode data written with another ("Schema Resolution" in the
//! specification). Where the specification is silent (aliases of enum and fixed types, default symbols), this follows
//! Avro's Java library, which Confluent's registry uses.

use super::AvroSchema;
use super::graph::{AvroGraph, RecordField, Type, TypeId, TypeName};
use crate::comparison::{
    Comparison, ComparisonResult, Incompatibility, Rules, TooComplex, compare,
};
use std::collections::{HashMap, HashSet};

pub(crate) fn incompatibilities(
    reader: &AvroSchema,
    writer: &AvroSchema,
) -> Result<Vec<Incompatibility>, TooComplex> {
    let resolution = Resolution {
        reader: &reader.graph,
        writer: &writer.graph,
    };
    compare(&resolution, (reader.graph.root(), writer.graph.root()))
}

struct Resolution<'g> {
    reader: &'g AvroGraph,
    writer: &'g AvroGraph,
}

type AvroComparison<'c, 'g> = Comparison<'c, Resolution<'g>>;

impl Rules for Resolution<'_> {
    /// The reader's type and the writer's type.
    type Pair = (TypeId, TypeId);

    fn compare(
        &self,
        (reader, writer): Self::Pair,
        comparison: &mut Comparison<'_, Self>,
    ) -> ComparisonResult {
        match (self.reader.get(reader), self.writer.get(writer)) {
            (Type::Union(_), Type::Union(variants)) => {
                let mut missing = Vec::new();
                for (nth, variant) in variants.iter().enumerate() {
                    if !comparison.is_compatible((reader, *variant))? {
                        let kind = kind_name(self.writer.get(*variant));
                        missing.push(comparison.incompatibility_at(
                            &nth.to_string(),
                            "MISSING_UNION_BRANCH",
                            kind,
                        ));
                    }
                }

                Ok(missing)
            }
            // The writer may use any variant, so the reader must accept all of them.
            (_, Type::Union(variants)) => {
                let mut all = Vec::new();
                for variant in variants {
                    all.extend(comparison.check((reader, *variant))?);
                }
                Ok(all)
            }
            (Type::Union(variants), written) => {
                for variant in variants {
                    if comparison.is_compatible((*variant, writer))? {
                        return Ok(Vec::new());
                    }
                }
                Ok(vec![comparison.incompatibility(
                    "MISSING_UNION_BRANCH",
                    kind_name(written),
                )])
            }
            (Type::Array(read), Type::Array(written)) => {
                comparison.below("items", |comparison| comparison.check((*read, *written)))
            }
            (Type::Map(read), Type::Map(written)) => {
                comparison.below("values", |comparison| comparison.check((*read, *written)))
            }
            (
                Type::Fixed { name, size },
                Type::Fixed {
                    name: before,
                    size: written,
                },
            ) => {
                let mut found = names(name, before, comparison);
                if size != written {
                    let about =
                        format!("the writer's size is {written} bytes, but the reader's is {size}");
                    found.push(comparison.incompatibility_at("size", "FIXED_SIZE_MISMATCH", about));
                }
                Ok(found)
            }
            (
                Type::Enum {
                    name,
                    symbols,
                    has_default,
                },
                Type::Enum {
                    name: before,
                    symbols: written,
                    ..
                },
            ) => {
                comparison.work(symbols.len() + written.len())?;
                let mut found = names(name, before, comparison);
                let known: HashSet<&String> = symbols.iter().collect();
                let unknown: Vec<&str> = written
                    .iter()
                    .filter(|symbol| !known.contains(symbol))
                    .map(String::as_str)
                    .collect();

                if !unknown.is_empty() && !has_default {
                    found.push(comparison.incompatibility_at(
                        "symbols",
                        "MISSING_ENUM_SYMBOLS",
                        unknown.join(", "),
                    ));
                }

                Ok(found)
            }
            (
                Type::Record { name, fields },
                Type::Record {
                    name: before,
                    fields: written,
                },
            ) => {
                comparison.work(fields.len() + written.len())?;
                let mut found = names(name, before, comparison);
                let written: HashMap<&str, TypeId> = written
                    .iter()
                    .map(|field| (field.name.as_str(), field.of))
                    .collect();

                for (nth, field) in fields.iter().enumerate() {
                    let judge = |comparison: &mut AvroComparison<'_, '_>| {
                        read_field(field, &written, comparison)
                    };
                    found.extend(comparison.below(format!("fields/{nth}"), judge)?);
                }

                Ok(found)
            }
            (read, written) if read == written || is_promoted(read, written) => Ok(Vec::new()),
            (read, written) => {
                let about = format!(
                    "the writer's type is {}, but the reader's is {}",
                    kind_name(written),
                    kind_name(read)
                );
                Ok(vec![comparison.incompatibility("TYPE_MISMATCH", about)])
            }
        }
    }
}

fn read_field(
    field: &RecordField,
    written: &HashMap<&str, TypeId>,
    comparison: &mut AvroComparison<'_, '_>,
) -> ComparisonResult {
    comparison.work(field.aliases.len())?;
    let names = std::iter::once(&field.name).chain(&field.aliases);
    match names
        .into_iter()
        .find_map(|name| written.get(name.as_str()))
    {
        Some(written) => {
            comparison.below("type", |comparison| comparison.check((field.of, *written)))
        }
        None if field.default.is_some() => Ok(Vec::new()),
        None => Ok(vec![comparison.incompatibility(
            "READER_FIELD_MISSING_DEFAULT_VALUE",
            field.name.as_str(),
        )]),
    }
}

/// Checks that the names match, directly or by alias. Namespaces are ignored, because they are not encoded.
fn names(
    read: &TypeName,
    written: &TypeName,
    comparison: &mut AvroComparison<'_, '_>,
) -> Vec<Incompatibility> {
    if read.short() == written.short() || read.aliases.contains(&written.full) {
        return Vec::new();
    }
    vec![comparison.incompatibility_at("name", "NAME_MISMATCH", written.full.as_str())]
}

/// Returns whether Avro promotes the written type to the reader's type.
fn is_promoted(read: &Type, written: &Type) -> bool {
    match read {
        Type::Long => matches!(written, Type::Int),
        Type::Float => matches!(written, Type::Int | Type::Long),
        Type::Double => matches!(written, Type::Int | Type::Long | Type::Float),
        Type::Bytes => matches!(written, Type::String),
        Type::String => matches!(written, Type::Bytes),
        Type::Null
        | Type::Boolean
        | Type::Int
        | Type::Array(_)
        | Type::Map(_)
        | Type::Union(_)
        | Type::Record { .. }
        | Type::Enum { .. }
        | Type::Fixed { .. } => false,
    }
}

/// Returns the keyword that Avro uses for this kind of type.
#[must_use]
pub const fn kind_name(of: &Type) -> &'static str {
    match of {
        Type::Null => "null",
        Type::Boolean => "boolean",
        Type::Int => "int",
        Type::Long => "long",
        Type::Float => "float",
        Type::Double => "double",
        Type::Bytes => "bytes",
        Type::String => "string",
        Type::Array(_) => "array",
        Type::Map(_) => "map",
        Type::Union(_) => "union",
        Type::Record { .. } => "record",
        Type::Enum { .. } => "enum",
        Type::Fixed { .. } => "fixed",
    }
}
