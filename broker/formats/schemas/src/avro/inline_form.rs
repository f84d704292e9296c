//! Inlines an Avro schema's references, to match the self-contained text that clients without reference support send.

use super::PRIMITIVES;
use super::canonical::canonicalize;
use super::normal_form::normal;
use crate::limits::STACK_BYTES;
use crate::{Reference, SchemaError, json_text};
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet, HashSet};

/// Returns a canonical text in which each referenced type is defined at its first use. It is equal for a schema with
/// references and for its self-contained equivalent. The schema and its references must be valid.
///
/// # Errors
/// Fails if the schema or a reference is not valid JSON.
pub fn inline_references(text: &str, references: &[Reference<'_>]) -> Result<String, SchemaError> {
    inline(text, references, NullNamespace::Implied)
}

/// Returns a self-contained schema that a client can parse without the references.
///
/// # Errors
/// Fails if the schema or a reference is not valid JSON.
pub fn resolve_references(text: &str, references: &[Reference<'_>]) -> Result<String, SchemaError> {
    inline(text, references, NullNamespace::Stated)
}

/// How a type without a namespace is written. Unless that is stated, a parser gives it the enclosing type's namespace.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NullNamespace {
    Implied,
    Stated,
}

fn inline(
    text: &str,
    references: &[Reference<'_>],
    null_namespace: NullNamespace,
) -> Result<String, SchemaError> {
    let mut known = BTreeMap::new();
    let mut names = HashSet::new();
    let mut read = |text: &str| {
        let mut schema = normal(&json_text::read(text)?, "");
        canonicalize(&mut schema, &mut names);
        Ok::<_, SchemaError>(schema)
    };

    for reference in references {
        collect(&read(reference.text)?, &mut known);
    }

    let schema = read(text)?;
    // A type that is used before its definition moves to its first use.
    collect(&schema, &mut known);

    let mut writer = Writer {
        known,
        null_namespace,
        defined: BTreeSet::new(),
    };
    Ok(stacker::grow(STACK_BYTES, || {
        json_text::sorted(&writer.write(schema, 0))
    }))
}

/// The deepest level at which a reference is inlined. Deeper references remain names.
const DEPTH_MAX: usize = 300;

/// Adds every named type that `schema` defines to `known`.
fn collect(schema: &Value, known: &mut BTreeMap<String, Value>) {
    match schema {
        Value::Array(variants) => variants.iter().for_each(|variant| collect(variant, known)),
        Value::Object(attributes) => {
            if let Some(name) = defined(attributes) {
                known.insert(name.to_owned(), schema.clone());
            }
            for part in parts(attributes) {
                collect(part, known);
            }
        }
        _ => {}
    }
}

/// Returns the name of the type that these attributes define, if any.
fn defined(attributes: &Map<String, Value>) -> Option<&str> {
    let name = attributes.get("name")?.as_str()?;
    let kind = attributes.get("type")?.as_str()?;
    ["record", "error", "enum", "fixed"]
        .contains(&kind)
        .then(|| plain(name))
}

/// Returns the schemas that are nested directly in these attributes.
fn parts(attributes: &Map<String, Value>) -> impl Iterator<Item = &Value> {
    let fields = attributes
        .get("fields")
        .and_then(Value::as_array)
        .into_iter()
        .flatten();
    let fields = fields.filter_map(|field| field.get("type"));
    ["type", "items", "values"]
        .into_iter()
        .filter_map(|name| attributes.get(name))
        .chain(fields)
}

fn plain(name: &str) -> &str {
    name.strip_prefix('.').unwrap_or(name)
}

struct Writer {
    null_namespace: NullNamespace,
    known: BTreeMap<String, Value>,
    /// The types whose definitions are already in the output.
    defined: BTreeSet<String>,
}

impl Writer {
    fn write(&mut self, schema: Value, depth: usize) -> Value {
        match schema {
            Value::String(name) => {
                let name = plain(&name);
                let other = self.known.get(name).filter(|_| depth < DEPTH_MAX);
                match other {
                    Some(other) if !PRIMITIVES.contains(&name) && !self.defined.contains(name) => {
                        self.write(other.clone(), depth + 1)
                    }
                    _ => Value::from(name),
                }
            }
            Value::Array(variants) => variants
                .into_iter()
                .map(|variant| self.write(variant, depth + 1))
                .collect(),
            Value::Object(attributes) => self.object(attributes, depth + 1),
            other => other,
        }
    }

    fn object(&mut self, mut attributes: Map<String, Value>, depth: usize) -> Value {
        if let Some(name) = defined(&attributes).map(str::to_owned) {
            // The full name already contains the namespace.
            attributes.remove("namespace");
            if self.null_namespace == NullNamespace::Stated && !name.contains('.') {
                attributes.insert("namespace".to_owned(), Value::from(""));
            }

            attributes.insert("name".to_owned(), Value::from(name.as_str()));
            if let Some(repeated) = self.defined.replace(name) {
                return repeated.into();
            }
        } else if let Some(of) = attributes.get_mut("type") {
            *of = self.write(of.take(), depth);
        }

        for part in ["items", "values"] {
            if let Some(part) = attributes.get_mut(part) {
                *part = self.write(part.take(), depth);
            }
        }

        if let Some(Value::Array(fields)) = attributes.get_mut("fields") {
            for of in fields.iter_mut().filter_map(|field| field.get_mut("type")) {
                *of = self.write(of.take(), depth);
            }
        }
        Value::Object(attributes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADDRESS: &str =
        r#"{"type":"record","name":"Address","fields":[{"name":"street","type":"string"}]}"#;

    fn same(named: &str, others: &[&str], whole: &str) -> bool {
        let others: Vec<Reference<'_>> = others
            .iter()
            .map(|text| Reference { name: "", text })
            .collect();
        inline_references(named, &others).unwrap() == inline_references(whole, &[]).unwrap()
    }

    #[test]
    fn references_are_inlined_at_their_first_use() {
        let person = |home: &str, work: &str| {
            format!(
                r#"{{"type":"record","name":"Person","namespace":"a.b","fields":[{{"name":"home","type":{home}}},{{"name":"work","type":["null",{work}]}}]}}"#
            )
        };
        let named = person(r#"".Address""#, r#"".Address""#);
        let whole = person(
            &ADDRESS.replace("\"name\":\"Address\"", r#""name":"Address","namespace":"""#),
            r#"".Address""#,
        );
        assert!(same(&named, &[ADDRESS], &whole));
        assert!(!same(&named, &[&ADDRESS.replace("street", "road")], &whole));
        assert!(!same(&named, &[], &whole));

        // Indirect references are inlined too.
        let city = r#"{"type":"record","name":"City","fields":[{"name":"main","type":"Address"}]}"#;
        let map = r#"{"type":"map","values":"City"}"#;
        let whole = format!(
            r#"{{"type":"map","values":{}}}"#,
            city.replace("\"Address\"", ADDRESS)
        );
        assert!(same(map, &[ADDRESS, city], &whole));
    }

    #[test]
    fn long_reference_chain_does_not_overflow_the_stack() {
        let link = |nth: u32| {
            let next = if nth == 0 {
                "\"int\"".to_owned()
            } else {
                format!("\"L{}\"", nth - 1)
            };
            format!(
                r#"{{"type":"record","name":"L{nth}","fields":[{{"name":"next","type":{next}}}]}}"#
            )
        };
        let links: Vec<String> = (0..2000).map(link).collect();
        let others: Vec<Reference<'_>> = links
            .iter()
            .map(|text| Reference { name: "", text })
            .collect();

        assert!(
            inline_references("\"L1999\"", &others)
                .unwrap()
                .contains("L1900")
        );
    }
}
