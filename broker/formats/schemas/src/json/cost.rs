//! Estimates the work of validating a value, because the JSON Schema library cannot be interrupted. The estimate
//! follows every subschema that might apply.

use crate::SchemaError;
use referencing::{Draft, Resolver};
use serde_json::Value;
use std::collections::HashSet;

struct Subschema<'r> {
    schema: &'r Value,
    resolver: Resolver<'r>,
    draft: Draft,
}

/// A subschema with the keyword that leads to it, and its name under that keyword.
type Child<'r> = (&'r str, &'r str, Subschema<'r>);

/// The work so far. A unit is about the cost of copying one byte.
struct Work(usize);

/// Fails if compiling the schema, or validating the value with it, could take too much work or stack.
pub(super) fn check<'r>(
    schema: &'r Value,
    resolver: Resolver<'r>,
    draft: Draft,
    value: &Value,
) -> Result<(), SchemaError> {
    let root = Subschema {
        schema,
        resolver,
        draft,
    };

    Work(0).compile(&root, &mut HashSet::new())?;
    Work(0).validate(&root, value, 0, 1)
}

impl Work {
    fn compile(
        &mut self,
        node: &Subschema<'_>,
        seen: &mut HashSet<String>,
    ) -> Result<(), SchemaError> {
        self.spend(WORK_MAX / SUBSCHEMAS_MAX + weight(node.schema))?;
        if let Some(keyword) = UNPREDICTABLE
            .iter()
            .find(|it| node.schema.get(**it).is_some())
        {
            return Err(refusal(&format!("it uses `{keyword}`")));
        }

        for pattern in patterns(node.schema) {
            self.spend(PATTERN_BYTES_MAX + pattern.len() * WORK_PER_MATCHED_BYTE)?;
        }
        for (keyword, name, child) in node.children()? {
            if keyword != "$ref" || seen.insert(format!("{} {name}", node.resolver.base_uri())) {
                self.compile(&child, seen)?;
            }
        }

        Ok(())
    }

    /// The library makes one more pass for each enclosing choice, to explain a mismatch.
    fn validate(
        &mut self,
        node: &Subschema<'_>,
        value: &Value,
        depth: usize,
        passes: usize,
    ) -> Result<(), SchemaError> {
        if depth > DEPTH_MAX {
            return Err(refusal(
                "its references form a cycle, or are nested too deeply",
            ));
        }

        let members = value.as_object().into_iter().flatten();
        let items = value.as_array().into_iter().flatten();
        let text_bytes = value.as_str().map_or_else(
            || members.clone().map(|(name, _)| name.len()).sum(),
            str::len,
        );
        let matchers =
            patterns(node.schema).count() + usize::from(node.schema.get("format").is_some());
        let matching = text_bytes.saturating_mul(matchers * WORK_PER_MATCHED_BYTE);
        let step = WORK_PER_STEP + weight(node.schema) + weight(value);
        self.spend(step.saturating_add(matching).saturating_mul(passes))?;

        for (keyword, name, child) in node.children()? {
            let passes = passes + usize::from(matches!(keyword, "anyOf" | "oneOf"));
            let mut visit = |value: &Value| self.validate(&child, value, depth + 1, passes);

            match keyword {
                "properties" => value.get(name).map_or(Ok(()), visit),
                "patternProperties" | "additionalProperties" => {
                    members.clone().try_for_each(|(_, member)| visit(member))
                }
                "propertyNames" => members
                    .clone()
                    .try_for_each(|(name, _)| visit(&Value::from(name.as_str()))),
                "items" | "prefixItems" | "additionalItems" | "contains" => {
                    items.clone().try_for_each(visit)
                }
                _ => visit(value),
            }?;
        }

        Ok(())
    }

    fn spend(&mut self, work: usize) -> Result<(), SchemaError> {
        self.0 = self.0.saturating_add(work);
        if self.0 > WORK_MAX {
            return Err(refusal("that could take too much work"));
        }
        Ok(())
    }
}

impl<'r> Subschema<'r> {
    fn children(&self) -> Result<Vec<Child<'r>>, SchemaError> {
        let mut children = Vec::new();
        for (keyword, content) in self.schema.as_object().into_iter().flatten() {
            let keyword = keyword.as_str();
            let schemas: Vec<(&str, &Value)> = match content {
                Value::String(target) if keyword == "$ref" => {
                    let (schema, resolver, draft) = self.resolver.lookup(target)?.into_inner();
                    children.push((
                        keyword,
                        target.as_str(),
                        Self {
                            schema,
                            resolver,
                            draft,
                        },
                    ));
                    continue;
                }
                Value::Object(named) if NAMED.contains(&keyword) => {
                    named.iter().map(|(name, it)| (name.as_str(), it)).collect()
                }
                _ if !UNNAMED.contains(&keyword) => continue,
                Value::Array(list) => list.iter().map(|it| ("", it)).collect(),
                single => vec![("", single)],
            };

            for (name, schema) in schemas {
                let draft = self.draft.detect(schema);
                let resolver = self
                    .resolver
                    .in_subresource(draft.create_resource_ref(schema))?;
                children.push((
                    keyword,
                    name,
                    Self {
                        schema,
                        resolver,
                        draft,
                    },
                ));
            }
        }

        Ok(children)
    }
}

fn patterns(schema: &Value) -> impl Iterator<Item = &str> {
    let named = schema["patternProperties"]
        .as_object()
        .into_iter()
        .flatten();
    named
        .map(|(pattern, _)| pattern.as_str())
        .chain(schema["pattern"].as_str())
}

fn weight(value: &Value) -> usize {
    let content: usize = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(members) => members
            .iter()
            .map(|(name, it)| name.len() + weight(it))
            .sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    size_of::<Value>() + content
}

fn refusal(reason: &str) -> SchemaError {
    SchemaError::Invalid(format!(
        "the broker does not validate with this schema, because {reason}"
    ))
}

/// The largest compiled regular expression.
pub(super) const PATTERN_BYTES_MAX: usize = 256 << 10;

const WORK_MAX: usize = 64 << 20;
const WORK_PER_STEP: usize = 256;
const WORK_PER_MATCHED_BYTE: usize = 1024;
/// This also bounds the recursion of the library's compiler.
const SUBSCHEMAS_MAX: usize = 2000;
const DEPTH_MAX: usize = 400;

/// Keywords whose work depends on the path by which the library reaches them.
const UNPREDICTABLE: [&str; 4] = [
    "$dynamicRef",
    "$recursiveRef",
    "unevaluatedItems",
    "unevaluatedProperties",
];
/// Keywords that hold subschemas by name.
const NAMED: [&str; 4] = [
    "properties",
    "patternProperties",
    "dependencies",
    "dependentSchemas",
];
/// Keywords that hold one subschema, or a list of them.
const UNNAMED: [&str; 13] = [
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "then",
    "else",
    "items",
    "prefixItems",
    "additionalItems",
    "contains",
    "additionalProperties",
    "propertyNames",
];
