//! Normalises an Avro schema, so that it keeps its id when it is registered again with different formatting.
//!
//! Documentation, defaults, aliases and custom attributes are kept. Attribute order, white space, namespaces already
//! contained in a full name, and redundant syntax (`"order": "ascending"`, an object with only a type) are removed.

use super::{PRIMITIVES, full_name, namespace_of};
use crate::json_text;
use serde_json::{Map, Value};

/// Returns the normalised text of a schema that has passed validation.
pub(super) fn normal_form(schema: &Value) -> String {
    json_text::sorted(&normal(schema, ""))
}

pub(super) fn normal(schema: &Value, within: &str) -> Value {
    match schema {
        Value::String(name) => Value::String(normal_name(name, within)),
        Value::Array(variants) => variants
            .iter()
            .map(|variant| normal(variant, within))
            .collect(),
        Value::Object(attributes) => object(attributes, within),
        other => other.clone(),
    }
}

fn object(attributes: &Map<String, Value>, within: &str) -> Value {
    let mut attributes = attributes.clone();
    let text =
        |attributes: &Map<String, Value>, name| attributes.get(name)?.as_str().map(str::to_owned);
    let mut inner = within.to_owned();
    let kind = text(&attributes, "type").unwrap_or_default();

    if ["record", "error", "enum", "fixed"].contains(&kind.as_str())
        && let Some(name) = text(&attributes, "name")
    {
        let namespace = match attributes.remove("namespace") {
            Some(Value::String(namespace)) => namespace,
            _ => within.to_owned(),
        };
        let full = full_name(&name, &namespace);
        inner = namespace_of(&full).to_owned();

        if inner.is_empty() && !within.is_empty() {
            // Without this, the type would inherit the enclosing namespace.
            attributes.insert("namespace".to_owned(), Value::from(""));
        }
        attributes.insert("name".to_owned(), Value::String(full));

        if let Some(Value::Array(aliases)) = attributes.get_mut("aliases") {
            for alias in aliases {
                *alias = normal(alias, &inner);
            }
        }
    }

    for part in ["items", "values"] {
        if let Some(part) = attributes.get_mut(part) {
            *part = normal(part, &inner);
        }
    }

    if let Some(Value::Array(fields)) = attributes.get_mut("fields") {
        for field in fields.iter_mut().filter_map(Value::as_object_mut) {
            if let Some(of) = field.get_mut("type") {
                *of = normal(of, &inner);
            }
            if field.get("order").is_some_and(|order| order == "ascending") {
                field.remove("order");
            }
        }
    }

    match attributes.get("type") {
        Some(of) if attributes.len() == 1 => normal(of, within),
        Some(of @ (Value::Array(_) | Value::Object(_))) => {
            let of = normal(of, within);
            attributes.insert("type".to_owned(), of);
            Value::Object(attributes)
        }
        Some(Value::String(of)) if !KINDS.contains(&of.as_str()) => {
            let of = Value::String(normal_name(of, within));
            attributes.insert("type".to_owned(), of);
            Value::Object(attributes)
        }
        _ => Value::Object(attributes),
    }
}

/// The `type` values that start a definition instead of naming a type.
const KINDS: [&str; 6] = ["record", "error", "enum", "fixed", "array", "map"];

fn normal_name(name: &str, within: &str) -> String {
    if PRIMITIVES.contains(&name) {
        return name.to_owned();
    }
    match full_name(name, within) {
        full if within.is_empty() || full.contains('.') => full,
        full => format!(".{full}"),
    }
}
