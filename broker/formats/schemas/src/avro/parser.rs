//! Parses the JSON of an Avro schema into a graph of types, and validates it.

use super::graph::{AvroGraph, RecordField, Type, TypeId, TypeName};
use super::{LogicalType, PRIMITIVES, full_name, namespace_of};
use crate::limits::NAME_BYTES_MAX;
use crate::{SchemaError, Validation};
use serde_json::{Map, Value};
use std::collections::{HashMap, HashSet};

/// A parser for a set of schemas that may use each other's named types.
pub(super) struct AvroReader {
    /// The checks for the schema that is being parsed.
    validation: Validation,
    /// The types by id. `None` marks a type that was referenced but is not defined yet.
    types: Vec<Option<Type>>,
    /// The type ids, by full name.
    named: HashMap<String, TypeId>,
    logical_types: HashMap<TypeId, LogicalType>,
    /// The id of each combination of a primitive type and a logical type.
    annotated: HashMap<(TypeId, LogicalType), TypeId>,
    /// The default values of fields, each with a label for errors and the field's type. They are checked last, because
    /// their types may be defined later.
    defaults: Vec<(String, TypeId, Value)>,
}

type Attributes = Map<String, Value>;

impl AvroReader {
    pub(super) fn new() -> Self {
        Self {
            validation: Validation::Strict,
            types: Vec::new(),
            named: HashMap::new(),
            logical_types: HashMap::new(),
            annotated: HashMap::new(),
            defaults: Vec::new(),
        }
    }

    /// Parses one schema. Lenient validation checks neither names nor defaults, like Avro's Java parser with validation
    /// turned off.
    pub(super) fn read(
        &mut self,
        schema: &Value,
        validation: Validation,
    ) -> Result<TypeId, SchemaError> {
        self.validation = validation;
        self.schema(schema, "")
    }

    /// Returns the graph, after checking that all referenced types are defined and all defaults match their types.
    pub(super) fn finish(self, root: TypeId) -> Result<AvroGraph, SchemaError> {
        if let Some((name, _)) = self.named.iter().find(|(_, id)| self.types[id.0].is_none()) {
            return Err(SchemaError::Unknown(name.clone()));
        }

        let graph = AvroGraph {
            types: self.types.into_iter().flatten().collect(),
            logical_types: self.logical_types,
            root,
        };

        let mut steps = DEFAULT_STEPS_MAX;
        for (field, of, default) in &self.defaults {
            if !is_valid_default(&graph, *of, default, &mut steps) {
                return Err(invalid(format!(
                    "the default value {default} of the field {field} does not match the field's type"
                )));
            }
        }

        Ok(graph)
    }

    fn schema(&mut self, schema: &Value, within: &str) -> Result<TypeId, SchemaError> {
        match schema {
            Value::String(name) => self.of_name(name, within),
            Value::Array(variants) => self.union(variants, within),
            Value::Object(attributes) => {
                let id = self.object(attributes, within)?;
                Ok(self.with_logical_type(id, attributes))
            }
            other => Err(invalid(format!(
                "a schema must be a name, a list or an object, not {other}"
            ))),
        }
    }

    fn of_name(&mut self, name: &str, within: &str) -> Result<TypeId, SchemaError> {
        let primitive = match name {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => Type::Int,
            "long" => Type::Long,
            "float" => Type::Float,
            "double" => Type::Double,
            "bytes" => Type::Bytes,
            "string" => Type::String,
            _ => {
                let full = full_name(name, within);
                // As in Java, a name falls back to a type without a namespace.
                let is_fallback = !self.named.contains_key(&full) && self.named.contains_key(name);
                return self.id_of(if is_fallback { name } else { &full });
            }
        };

        let id = self.id_of(name)?;
        self.types[id.0] = Some(primitive);
        Ok(id)
    }

    fn object(&mut self, attributes: &Attributes, within: &str) -> Result<TypeId, SchemaError> {
        let of = match attributes.get("type") {
            Some(Value::String(of)) => of.as_str(),
            Some(of @ (Value::Array(_) | Value::Object(_))) => return self.schema(of, within),
            Some(other) => {
                return Err(invalid(format!(
                    "a `type` must be a name, a list or an object, not {other}"
                )));
            }
            None => return Err(invalid("an object that defines a schema has no `type`")),
        };

        match of {
            "array" | "map" => {
                let part = if of == "array" { "items" } else { "values" };
                let inner = attributes
                    .get(part)
                    .ok_or_else(|| invalid(format!("the {of} schema has no `{part}`")))?;
                let inner = self.schema(inner, within)?;

                Ok(self.add(if of == "array" {
                    Type::Array(inner)
                } else {
                    Type::Map(inner)
                }))
            }
            "record" | "error" | "enum" | "fixed" => self.named_type(of, attributes, within),
            _ => self.of_name(of, within),
        }
    }

    /// Returns the id of type `id` with the logical type in `attributes`, if there is one.
    fn with_logical_type(&mut self, id: TypeId, attributes: &Attributes) -> TypeId {
        let Some(underlying) = &self.types[id.0] else {
            return id;
        };
        let Some(logical) = LogicalType::of(attributes, underlying) else {
            return id;
        };
        if self.logical_types.contains_key(&id) {
            return id;
        }

        // A named type gets its logical type where it is defined, and keeps it wherever it is used.
        if underlying.name().is_some() {
            let of = &attributes["type"];
            if of == "fixed" || of["type"] == "fixed" {
                self.logical_types.insert(id, logical);
            }
            return id;
        }

        if let Some(annotated) = self.annotated.get(&(id, logical)) {
            return *annotated;
        }
        let annotated = self.add(underlying.clone());
        self.annotated.insert((id, logical), annotated);
        self.logical_types.insert(annotated, logical);
        annotated
    }

    fn union(&mut self, variants: &[Value], within: &str) -> Result<TypeId, SchemaError> {
        let mut seen = HashSet::new();
        let mut ids = Vec::with_capacity(variants.len());
        for variant in variants {
            if variant.is_array() {
                return Err(invalid("a union directly contains another union"));
            }

            let id = self.schema(variant, within)?;
            // A union may contain several named types of one kind, but only one unnamed type of each kind.
            let kind = self.types[id.0].as_ref().map(super::resolution::kind_name);
            let key = match kind {
                Some(kind @ ("record" | "enum" | "fixed")) => (kind, Some(id)),
                Some(kind) => (kind, None),
                None => ("", Some(id)),
            };
            if !seen.insert(key) {
                return Err(invalid(format!(
                    "a union contains the type {variant} twice"
                )));
            }

            ids.push(id);
        }

        Ok(self.add(Type::Union(ids)))
    }

    fn named_type(
        &mut self,
        of: &str,
        attributes: &Attributes,
        within: &str,
    ) -> Result<TypeId, SchemaError> {
        let name = text(attributes, "name")
            .ok_or_else(|| invalid(format!("the {of} schema has no `name`")))?;
        let full = full_name(name, text(attributes, "namespace").unwrap_or(within));
        check_name(&full, self.validation)?;

        if PRIMITIVES.contains(&full.as_str()) {
            return Err(invalid(format!(
                "`{full}` is a built-in Avro type and cannot be redefined"
            )));
        }

        let id = self.id_of(&full)?;
        let earlier = self.types[id.0].take();
        let inner = namespace_of(&full).to_owned();
        let aliases = texts(attributes, "aliases", &full)?;
        let aliases = aliases
            .iter()
            .map(|alias| full_name(alias, &inner))
            .collect();
        let name = TypeName {
            full: full.clone(),
            aliases,
        };

        let found = match of {
            "enum" => enumeration(name, attributes, self.validation)?,
            "fixed" => {
                let size = attributes.get("size").and_then(Value::as_u64);
                let size = size.ok_or_else(|| {
                    invalid(format!(
                        "the `size` of `{}` is not a whole number of bytes",
                        name.full
                    ))
                })?;
                Type::Fixed { name, size }
            }
            _ => {
                // The record is registered first, because its fields may refer to it.
                self.types[id.0] = Some(Type::Record {
                    name: name.clone(),
                    fields: Vec::new(),
                });
                let fields = self.fields(&name.full, attributes, &inner)?;
                Type::Record { name, fields }
            }
        };

        // Java's parser allows a definition to be repeated.
        if earlier.is_some_and(|earlier| !self.is_same_definition(&earlier, &found)) {
            return Err(invalid(format!(
                "the type `{full}` is defined twice, in different ways"
            )));
        }

        self.types[id.0] = Some(found);
        Ok(id)
    }

    fn is_same_definition(&self, one: &Type, other: &Type) -> bool {
        match (one, other) {
            (Type::Record { fields: one, .. }, Type::Record { fields: other, .. }) => {
                let is_same = |(one, other): (&RecordField, &RecordField)| {
                    one.name == other.name && self.is_same_type(one.of, other.of)
                };
                one.len() == other.len() && one.iter().zip(other).all(is_same)
            }
            _ => one == other,
        }
    }

    /// Returns whether two types are equal, apart from their logical types. Each named type has a single id, so only
    /// arrays, maps and unions need a recursive comparison.
    fn is_same_type(&self, one: TypeId, other: TypeId) -> bool {
        match (&self.types[one.0], &self.types[other.0]) {
            (Some(Type::Array(one)), Some(Type::Array(other)))
            | (Some(Type::Map(one)), Some(Type::Map(other))) => self.is_same_type(*one, *other),
            (Some(Type::Union(one)), Some(Type::Union(other))) => {
                one.len() == other.len()
                    && one
                        .iter()
                        .zip(other)
                        .all(|(one, other)| self.is_same_type(*one, *other))
            }
            (Some(one), Some(other)) if one.name().is_none() => one == other,
            _ => one == other,
        }
    }

    fn fields(
        &mut self,
        record: &str,
        attributes: &Attributes,
        within: &str,
    ) -> Result<Vec<RecordField>, SchemaError> {
        let Some(Value::Array(fields)) = attributes.get("fields") else {
            return Err(invalid(format!(
                "the record `{record}` has no list of `fields`"
            )));
        };

        let mut names = HashSet::new();
        let mut read = Vec::with_capacity(fields.len());
        for (field, nth) in fields.iter().zip(1_usize..) {
            let faulty = |problem| {
                invalid(format!(
                    "item {nth} in the `fields` of `{record}` {problem}"
                ))
            };
            let field = field
                .as_object()
                .ok_or_else(|| faulty("must be a JSON object with a `name` and a `type`"))?;
            let name = text(field, "name").ok_or_else(|| faulty("has no `name`"))?;
            check_name(name, self.validation)?;

            let is_strict = self.validation == Validation::Strict;
            if (is_strict && name.contains('.')) || !names.insert(name) {
                let problem = if is_strict && name.contains('.') {
                    "has a dot in its name"
                } else {
                    "is duplicated"
                };
                return Err(invalid(format!(
                    "the field `{name}` of `{record}` {problem}"
                )));
            }

            let order = text(field, "order")
                .map(str::to_ascii_lowercase)
                .filter(|_| is_strict);
            if !matches!(
                order.as_deref(),
                None | Some("ascending" | "descending" | "ignore")
            ) {
                return Err(invalid(format!(
                    "the `order` of the field `{name}` of `{record}` must be ascending, descending or ignore"
                )));
            }

            let of = field.get("type");
            let of = of.ok_or_else(|| {
                invalid(format!("the field `{name}` of `{record}` has no `type`"))
            })?;
            let of = self.schema(of, within)?;
            let default = field.get("default");
            self.defaults.extend(
                default
                    .filter(|_| is_strict)
                    .map(|value| (format!("`{name}` of `{record}`"), of, value.clone())),
            );

            read.push(RecordField {
                name: name.to_owned(),
                aliases: texts(field, "aliases", name)?
                    .into_iter()
                    .map(str::to_owned)
                    .collect(),
                default: default.map(Value::to_string),
                of,
            });
        }

        Ok(read)
    }

    /// Returns the id for a type name, and reserves one if the name is new.
    fn id_of(&mut self, full: &str) -> Result<TypeId, SchemaError> {
        if let Some(id) = self.named.get(full) {
            return Ok(*id);
        }
        // The characters of the name are checked where the type is defined.
        check_name(full, Validation::Lenient)?;
        let id = TypeId(self.types.len());
        self.types.push(None);
        self.named.insert(full.to_owned(), id);
        Ok(id)
    }

    fn add(&mut self, found: Type) -> TypeId {
        self.types.push(Some(found));
        TypeId(self.types.len() - 1)
    }
}

/// The maximum number of steps for checking all default values of a schema. A limit is needed because nested unions
/// multiply the cases to try. Defaults beyond the limit are accepted unchecked.
const DEFAULT_STEPS_MAX: u32 = 100_000;

/// Returns whether a default is a valid value of the type (Avro specification, "Complex Types"). Since version 1.12, a
/// union's default may match any variant.
fn is_valid_default(graph: &AvroGraph, of: TypeId, value: &Value, steps: &mut u32) -> bool {
    let Some(left) = steps.checked_sub(1) else {
        return true;
    };

    *steps = left;
    match graph.get(of) {
        Type::Null => value.is_null(),
        Type::Boolean => value.is_boolean(),
        Type::Int => value
            .as_i64()
            .is_some_and(|number| i32::try_from(number).is_ok()),
        Type::Long => value.is_i64(),
        // JSON has no NaN or Infinity, so Java's parser also accepts a number in a string.
        Type::Float | Type::Double => {
            value.is_number()
                || value
                    .as_str()
                    .is_some_and(|text| text.parse::<f64>().is_ok())
        }
        Type::Bytes | Type::String | Type::Fixed { .. } | Type::Enum { .. } => value.is_string(),
        Type::Array(items) => value.as_array().is_some_and(|list| {
            list.iter()
                .all(|item| is_valid_default(graph, *items, item, steps))
        }),
        Type::Map(values) => value.as_object().is_some_and(|map| {
            map.values()
                .all(|value| is_valid_default(graph, *values, value, steps))
        }),
        Type::Union(variants) => variants
            .iter()
            .any(|variant| is_valid_default(graph, *variant, value, steps)),
        Type::Record { fields, .. } => value.as_object().is_some_and(|members| {
            fields.iter().all(|field| match members.get(&field.name) {
                Some(value) => is_valid_default(graph, field.of, value, steps),
                None => field.default.is_some(),
            })
        }),
    }
}

fn enumeration(
    name: TypeName,
    attributes: &Attributes,
    validation: Validation,
) -> Result<Type, SchemaError> {
    let symbols = texts(attributes, "symbols", &name.full)?;
    let mut seen = HashSet::new();
    for symbol in &symbols {
        check_name(symbol, validation)?;
        let has_dot = validation == Validation::Strict && symbol.contains('.');
        if has_dot || !seen.insert(*symbol) {
            let problem = if has_dot {
                "has a dot in it"
            } else {
                "is duplicated"
            };
            return Err(invalid(format!(
                "the symbol `{symbol}` of `{}` {problem}",
                name.full
            )));
        }
    }

    let default = text(attributes, "default");
    if let Some(default) =
        default.filter(|default| validation == Validation::Strict && !seen.contains(default))
    {
        return Err(invalid(format!(
            "the default `{default}` of `{}` is not one of its symbols",
            name.full
        )));
    }

    let symbols = symbols.into_iter().map(str::to_owned).collect();
    Ok(Type::Enum {
        name,
        symbols,
        has_default: default.is_some(),
    })
}

fn text<'a>(attributes: &'a Attributes, name: &str) -> Option<&'a str> {
    attributes.get(name).and_then(Value::as_str)
}

/// Reads an attribute that must be a list of strings. A missing attribute yields an empty list.
fn texts<'a>(
    attributes: &'a Attributes,
    name: &str,
    of: &str,
) -> Result<Vec<&'a str>, SchemaError> {
    let list = match attributes.get(name) {
        None | Some(Value::Null) => return Ok(Vec::new()),
        Some(Value::Array(list)) => list.iter().map(Value::as_str).collect::<Option<_>>(),
        Some(_) => None,
    };
    list.ok_or_else(|| invalid(format!("the `{name}` of `{of}` must be a list of strings")))
}

/// Checks a name's length and, if strict, that each part has only letters, digits and underscores, with no leading
/// digit.
fn check_name(full: &str, validation: Validation) -> Result<(), SchemaError> {
    if full.len() > NAME_BYTES_MAX {
        return Err(invalid(format!(
            "the name that begins with `{full:.40}` has more than {NAME_BYTES_MAX} bytes"
        )));
    }

    let is_sound = |part: &str| {
        part.starts_with(|first: char| first.is_alphabetic() || first == '_')
            && part.chars().all(|one| one.is_alphanumeric() || one == '_')
    };
    if validation == Validation::Lenient || full.split('.').all(is_sound) {
        return Ok(());
    }

    Err(invalid(format!(
        "`{full}` is not a valid name: use letters, digits and underscores, and do not start with a digit"
    )))
}

fn invalid(text: impl Into<String>) -> SchemaError {
    SchemaError::Invalid(text.into())
}
