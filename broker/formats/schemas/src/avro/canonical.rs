//! Canonicalises an Avro schema by removing the details that Avro's Java library drops or rewrites. The Java serialiser
//! parses a schema and prints it again, so its text can differ from the registered one.

use super::{PRIMITIVES, namespace_of};
use raftline_collections::Order;
use serde_json::{Map, Value};
use std::collections::HashSet;

/// Canonicalises a schema that is already in normal form. `defined` holds the full names of the types defined earlier;
/// the types that this schema defines are added to it.
pub(super) fn canonicalize(schema: &mut Value, defined: &mut HashSet<String>) {
    match schema {
        Value::String(name) => *name = resolved(name, defined),
        Value::Array(variants) => variants
            .iter_mut()
            .for_each(|variant| canonicalize(variant, defined)),
        Value::Object(attributes) => {
            if let Some(shorter) = object(attributes, defined) {
                *schema = shorter;
            }
        }
        _ => {}
    }
}

/// Canonicalises the attributes of a JSON object. If they add nothing to the object's `type`, returns the shorter
/// schema that replaces the object.
fn object(attributes: &mut Map<String, Value>, defined: &mut HashSet<String>) -> Option<Value> {
    let kind = attributes
        .get("type")
        .and_then(Value::as_str)
        .unwrap_or_default()
        .to_owned();
    let own_attributes: &[&str] = match kind.as_str() {
        "record" | "error" => &["name", "namespace", "doc", "aliases", "fields"],
        "enum" => &["name", "namespace", "doc", "aliases", "symbols"],
        "fixed" => &["name", "namespace", "doc", "aliases", "size"],
        "array" => &["items"],
        "map" => &["values"],
        primitive if PRIMITIVES.contains(&primitive) => &[],
        _ => {
            // Java ignores the attributes beside the name of a defined type.
            let mut of = attributes.remove("type")?;
            canonicalize(&mut of, defined);
            return Some(of);
        }
    };

    attributes.retain(|name, _| {
        !RESERVED.contains(&name.as_str()) || own_attributes.contains(&name.as_str())
    });

    if kind == "enum"
        && attributes
            .get("default")
            .is_some_and(|default| !default.is_string())
    {
        attributes.remove("default");
    }

    annotations(attributes);
    defined.extend(
        attributes
            .get("name")
            .and_then(Value::as_str)
            .map(str::to_owned),
    );

    for part in ["items", "values"] {
        if let Some(part) = attributes.get_mut(part) {
            canonicalize(part, defined);
        }
    }

    let fields = attributes
        .get_mut("fields")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten();

    for field in fields.filter_map(Value::as_object_mut) {
        annotations(field);
        let order = field
            .remove("order")
            .and_then(|order| order.as_str().map(str::to_lowercase));
        field.extend(
            order
                .filter(|order| order != "ascending")
                .map(|order| ("order".to_owned(), order.into())),
        );

        if let Some(of) = field.get_mut("type") {
            canonicalize(of, defined);
        }

        let is_float = field
            .get("type")
            .is_some_and(|of| of == "float" || of == "double");
        if let Some(default) = field.get_mut("default") {
            let quoted = default
                .as_str()
                .filter(|_| is_float)
                .and_then(|text| text.parse::<f64>().ok());
            if let Some(number) = quoted.filter(|number| number.is_finite()) {
                *default = number.into();
            }
            numbers(default);
        }
    }

    (attributes.len() == 1).then(|| kind.into())
}

/// The attributes that Avro's Java parser reads on some types and drops on all others.
const RESERVED: [&str; 9] = [
    "name",
    "namespace",
    "doc",
    "aliases",
    "fields",
    "symbols",
    "size",
    "items",
    "values",
];

/// Drops a `doc` that is not a string, drops an empty list of aliases, and sorts the aliases.
fn annotations(attributes: &mut Map<String, Value>) {
    if attributes.get("doc").is_some_and(|doc| !doc.is_string()) {
        attributes.remove("doc");
    }

    if let Some(Value::Array(mut aliases)) = attributes
        .remove("aliases")
        .filter(|aliases| aliases[0] != Value::Null)
    {
        aliases.order_by_key(Value::to_string);
        aliases.dedup();
        attributes.insert("aliases".to_owned(), aliases.into());
    }
}

/// Writes `1.0` as `1` throughout a default value.
fn numbers(value: &mut Value) {
    match value {
        Value::Number(number) => {
            if let Some(whole) = number
                .to_string()
                .strip_suffix(".0")
                .and_then(|whole| whole.parse::<i64>().ok())
            {
                *value = whole.into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(numbers),
        Value::Object(members) => members.values_mut().for_each(numbers),
        _ => {}
    }
}

/// Resolves a type name. If its namespace defines no such type, the type of that name without a namespace is used.
fn resolved(full: &str, defined: &HashSet<String>) -> String {
    let short = full[namespace_of(full).len()..].trim_start_matches('.');
    if !defined.contains(full) && defined.contains(short) {
        format!(".{short}")
    } else {
        full.to_owned()
    }
}
