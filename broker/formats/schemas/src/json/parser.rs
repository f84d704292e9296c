//! Parses a JSON Schema into a graph. A schema with several constraints (a type, an enum, combinators) becomes an
//! `allOf` of them, as in the Everit library that Confluent's registry uses for comparing.

use super::graph::{
    Additional, ArrayRules, Criterion, JsonGraph, Node, NodeId, NumberRules, ObjectRules, Shape,
    StringRules,
};
use raftline_collections::CollectOrdered;
use referencing::{Draft, Error, Resolver};
use serde_json::{Map, Value};
use std::collections::{HashMap, HashSet, VecDeque};

type Members = Map<String, Value>;

/// A subschema that has a node id but is not parsed yet.
struct PendingSchema<'r> {
    at: NodeId,
    schema: &'r Value,
    resolver: Resolver<'r>,
    draft: Draft,
}

struct JsonReader<'r> {
    nodes: Vec<Option<Node>>,
    /// Node ids by the address of the JSON value, so that each subschema is parsed once.
    places: HashMap<*const Value, NodeId>,
    waiting: VecDeque<PendingSchema<'r>>,
}

/// The resolver and the draft that apply to a subschema.
#[derive(Clone, Copy)]
struct Scope<'s, 'r> {
    resolver: &'s Resolver<'r>,
    draft: Draft,
}

impl Scope<'_, '_> {
    /// Returns whether the JSON Schema draft is 2019-09 or later. Those drafts rename some keywords and allow other
    /// keywords next to `$ref`.
    fn is_modern(self) -> bool {
        matches!(self.draft, Draft::Draft201909 | Draft::Draft202012)
    }
}

/// Builds the graph of a schema. The resolver must know every referenced document.
pub(super) fn read<'r>(
    schema: &'r Value,
    resolver: Resolver<'r>,
    draft: Draft,
) -> Result<JsonGraph, Error> {
    let mut reader = JsonReader {
        nodes: Vec::new(),
        places: HashMap::new(),
        waiting: VecDeque::new(),
    };
    reader.id_of(schema, resolver, draft);

    // A work queue avoids recursion, because reference chains can be arbitrarily long.
    while let Some(PendingSchema {
        at,
        schema,
        resolver,
        draft,
    }) = reader.waiting.pop_front()
    {
        let node = reader.node(
            schema,
            Scope {
                resolver: &resolver,
                draft,
            },
        )?;
        reader.nodes[at.0] = Some(node);
    }

    Ok(JsonGraph {
        nodes: reader.nodes.into_iter().flatten().collect(),
    })
}

impl<'r> JsonReader<'r> {
    fn id_of(&mut self, schema: &'r Value, resolver: Resolver<'r>, draft: Draft) -> NodeId {
        let next = NodeId(self.nodes.len());
        let at = *self
            .places
            .entry(std::ptr::from_ref(schema))
            .or_insert(next);

        if at == next {
            self.nodes.push(None);
            self.waiting.push_back(PendingSchema {
                at,
                schema,
                resolver,
                draft,
            });
        }

        at
    }

    /// Queues a nested schema for parsing, and returns its id.
    fn child(&mut self, schema: &'r Value, scope: Scope<'_, 'r>) -> Result<NodeId, Error> {
        let draft = scope.draft;
        let resolver = scope
            .resolver
            .in_subresource(draft.create_resource_ref(schema))?;
        Ok(self.id_of(schema, resolver, draft))
    }

    fn node(&mut self, schema: &'r Value, scope: Scope<'_, 'r>) -> Result<Node, Error> {
        let Value::Object(members) = schema else {
            let shape = if *schema == Value::Bool(false) {
                Shape::Nothing
            } else {
                Shape::Anything
            };

            return Ok(Node {
                shape,
                has_default: false,
                is_bytes: false,
            });
        };

        let mut parts = self.parts(members, scope)?;
        let shape = match parts.len() {
            0 => Shape::Anything,
            1 => parts.remove(0),
            _ => {
                let parts = parts.into_iter().map(|part| self.add(part)).collect();
                Shape::Combined(Criterion::All, parts)
            }
        };

        let is_bytes = text(members, "connect.type") == Some("bytes");
        Ok(Node {
            shape,
            has_default: members.contains_key("default"),
            is_bytes,
        })
    }

    /// Returns each independent constraint of a schema.
    fn parts(&mut self, members: &'r Members, scope: Scope<'_, 'r>) -> Result<Vec<Shape>, Error> {
        let mut parts = Vec::new();
        for name in ["$ref", "$dynamicRef", "$recursiveRef"] {
            if let Some(reference) = text(members, name) {
                let (schema, resolver, draft) = scope.resolver.lookup(reference)?.into_inner();
                parts.push(Shape::Ref(self.id_of(schema, resolver, draft)));
            }
        }

        if !parts.is_empty() && !scope.is_modern() {
            return Ok(parts);
        }

        if let Some(Value::Array(values)) = members.get("enum") {
            parts.push(Shape::Enum(values.clone()));
        }

        for (name, criterion) in [
            ("allOf", Criterion::All),
            ("anyOf", Criterion::Any),
            ("oneOf", Criterion::One),
        ] {
            if let Some(Value::Array(schemas)) = members.get(name) {
                // Duplicate subschemas are dropped.
                let mut seen = HashSet::new();
                let schemas = schemas.iter().filter(|schema| seen.insert(*schema));
                let schemas = schemas
                    .map(|schema| self.child(schema, scope))
                    .collect::<Result<_, _>>()?;
                parts.push(Shape::Combined(criterion, schemas));
            }
        }

        if let Some(schema) = members.get("not") {
            parts.push(Shape::Not(self.child(schema, scope)?));
        }

        if let Some(value) = members
            .get("const")
            .filter(|_| scope.draft != Draft::Draft4)
        {
            parts.push(Shape::Const(value.clone()));
        }

        let types: Vec<&str> = match members.get("type") {
            Some(Value::String(name)) => vec![name],
            Some(Value::Array(names)) => names.iter().filter_map(Value::as_str).collect(),
            _ => Vec::new(),
        };

        match members.get("type") {
            Some(Value::String(name)) => parts.push(self.typed(name, members, scope)?),
            Some(Value::Array(_)) => {
                let mut each = Vec::with_capacity(types.len());
                for name in &types {
                    let shape = self.typed(name, members, scope)?;
                    each.push(self.add(shape));
                }
                parts.push(Shape::Combined(Criterion::Any, each));
            }
            _ => {}
        }

        // Keywords of a type that `type` does not list still constrain values of that type.
        for (name, keywords) in [
            ("array", ARRAY),
            ("object", OBJECT),
            ("number", NUMBER),
            ("string", STRING),
        ] {
            let is_said = types.contains(&name) || (name == "number" && types.contains(&"integer"));
            if !is_said
                && keywords
                    .iter()
                    .any(|keyword| members.contains_key(*keyword))
            {
                parts.push(self.typed(name, members, scope)?);
            }
        }

        let is_conditional = ["if", "then", "else"]
            .iter()
            .any(|name| members.contains_key(*name));
        if is_conditional && !matches!(scope.draft, Draft::Draft4 | Draft::Draft6) {
            parts.push(Shape::Conditional);
        }

        Ok(parts)
    }

    fn typed(
        &mut self,
        name: &str,
        members: &'r Members,
        scope: Scope<'_, 'r>,
    ) -> Result<Shape, Error> {
        Ok(match name {
            "null" => Shape::Null,
            "boolean" => Shape::Boolean,
            "string" => Shape::String(StringRules {
                length_max: number(members, "maxLength"),
                length_min: number(members, "minLength"),
                pattern: text(members, "pattern").map(str::to_owned),
            }),
            "array" => Shape::Array(Box::new(self.array(members, scope)?)),
            "object" => Shape::Object(Box::new(self.object(members, scope)?)),
            _ => Shape::Number(numbers(members, name == "integer")),
        })
    }

    fn object(&mut self, members: &'r Members, scope: Scope<'_, 'r>) -> Result<ObjectRules, Error> {
        let mut rules = ObjectRules {
            properties: self
                .children(members, "properties", scope)?
                .into_iter()
                .collect_map(),
            required: names(members.get("required")).collect_set(),
            patterns: self.children(members, "patternProperties", scope)?,
            additional: self.rest(members.get("additionalProperties"), scope)?,
            unevaluated: self.modern_child(members, "unevaluatedProperties", scope)?,
            dependent_names: Default::default(),
            dependent_schemas: self
                .children(members, "dependentSchemas", scope)?
                .into_iter()
                .collect_map(),
            count_max: number(members, "maxProperties"),
            count_min: number(members, "minProperties"),
        };

        for keyword in ["dependencies", "dependentRequired"] {
            for (name, dependency) in members
                .get(keyword)
                .and_then(Value::as_object)
                .into_iter()
                .flatten()
            {
                if dependency.is_array() {
                    rules
                        .dependent_names
                        .insert(name.clone(), names(Some(dependency)).collect_set());
                } else {
                    rules
                        .dependent_schemas
                        .insert(name.clone(), self.child(dependency, scope)?);
                }
            }
        }

        Ok(rules)
    }

    fn array(&mut self, members: &'r Members, scope: Scope<'_, 'r>) -> Result<ArrayRules, Error> {
        // Draft 2020-12 uses `prefixItems` for a tuple's leading items, and `items` for the rest.
        let (first, others) = match (members.get("prefixItems"), members.get("items")) {
            (Some(first), others) if scope.draft == Draft::Draft202012 => (Some(first), others),
            (_, Some(first @ Value::Array(_))) => (Some(first), members.get("additionalItems")),
            _ => (None, members.get("additionalItems")),
        };
        let items = members.get("items").filter(|_| first.is_none());
        let first = first.and_then(Value::as_array).into_iter().flatten();

        Ok(ArrayRules {
            items: items.map(|items| self.child(items, scope)).transpose()?,
            first: first
                .map(|schema| self.child(schema, scope))
                .collect::<Result<_, _>>()?,
            additional: self.rest(others, scope)?,
            unevaluated: self.modern_child(members, "unevaluatedItems", scope)?,
            count_max: number(members, "maxItems"),
            count_min: number(members, "minItems"),
            is_unique: members.get("uniqueItems") == Some(&Value::Bool(true)),
            contained_max: number(members, "maxContains"),
            contained_min: number(members, "minContains"),
        })
    }

    fn children(
        &mut self,
        members: &'r Members,
        keyword: &str,
        scope: Scope<'_, 'r>,
    ) -> Result<Vec<(String, NodeId)>, Error> {
        let schemas = members
            .get(keyword)
            .and_then(Value::as_object)
            .into_iter()
            .flatten();
        schemas
            .map(|(name, schema)| Ok((name.clone(), self.child(schema, scope)?)))
            .collect()
    }

    /// Queues the subschema of a keyword for parsing, if the keyword exists in this draft (2019-09 or later).
    fn modern_child(
        &mut self,
        members: &'r Members,
        keyword: &str,
        scope: Scope<'_, 'r>,
    ) -> Result<Option<NodeId>, Error> {
        let schema = members.get(keyword).filter(|_| scope.is_modern());
        schema.map(|schema| self.child(schema, scope)).transpose()
    }

    fn rest(
        &mut self,
        schema: Option<&'r Value>,
        scope: Scope<'_, 'r>,
    ) -> Result<Additional, Error> {
        Ok(match schema {
            None | Some(Value::Bool(true)) => Additional::Open,
            Some(Value::Bool(false)) => Additional::Closed,
            Some(schema) => Additional::Of(self.child(schema, scope)?),
        })
    }

    fn add(&mut self, shape: Shape) -> NodeId {
        self.nodes.push(Some(Node {
            shape,
            has_default: false,
            is_bytes: false,
        }));
        NodeId(self.nodes.len() - 1)
    }
}

fn numbers(members: &Members, is_integer: bool) -> NumberRules {
    let max = number(members, "maximum");
    let min = number(members, "minimum");

    // In draft 4, the exclusive keywords are booleans that modify `maximum` and `minimum`.
    let strict = |keyword: &str, bound: Option<f64>| match members.get(keyword) {
        Some(Value::Bool(true)) => bound,
        _ => number(members, keyword),
    };

    NumberRules {
        max,
        min,
        below: strict("exclusiveMaximum", max),
        above: strict("exclusiveMinimum", min),
        multiple_of: number(members, "multipleOf"),
        is_integer,
    }
}

fn text<'a>(members: &'a Members, keyword: &str) -> Option<&'a str> {
    members.get(keyword).and_then(Value::as_str)
}

fn number(members: &Members, keyword: &str) -> Option<f64> {
    members.get(keyword).and_then(Value::as_f64)
}

fn names(list: Option<&Value>) -> impl Iterator<Item = String> {
    let list = list.and_then(Value::as_array).into_iter().flatten();
    list.filter_map(Value::as_str).map(str::to_owned)
}

const ARRAY: &[&str] = &[
    "items",
    "prefixItems",
    "additionalItems",
    "unevaluatedItems",
    "minItems",
    "maxItems",
    "uniqueItems",
    "contains",
];
const OBJECT: &[&str] = &[
    "properties",
    "required",
    "minProperties",
    "maxProperties",
    "dependencies",
    "dependentRequired",
    "dependentSchemas",
    "patternProperties",
    "additionalProperties",
    "unevaluatedProperties",
    "propertyNames",
];
const NUMBER: &[&str] = &[
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
];
const STRING: &[&str] = &["minLength", "maxLength", "pattern", "format"];
