//! Turns a schema that Confluent's registry accepts into one that the JSON Schema library accepts.
//!
//! That registry does not check a schema against its meta-schema. It only requires that the keywords which it reads have the right
//! JSON types, and it never reads a definition that nothing refers to.

use percent_encoding::percent_encode_byte;
use referencing::Draft;
use serde_json::{Map, Value};
use std::collections::{BTreeSet, HashSet};

/// Adjusts a schema in place so that the JSON Schema library accepts it. Returns true if that required removing a
/// keyword for which Confluent's registry would reject the schema.
pub(super) fn repair(schema: &mut Value, draft: Draft) -> bool {
    let mut repairer = Repairer {
        draft,
        definition: None,
        targets: BTreeSet::new(),
        faults: Vec::new(),
    };
    repairer.schema(schema);

    let is_used = |name: &String| repairer.targets.contains(name);
    repairer
        .faults
        .iter()
        .any(|definition| definition.as_ref().is_none_or(is_used))
}

/// Percent-encodes the characters that a URI cannot contain, such as the brackets in `#/$defs/Page[Item]`.
pub(super) fn encoded_uri(uri: &str) -> String {
    let bytes = uri.as_bytes();
    let fragment = uri.find('#').unwrap_or(uri.len());
    let mut encoded = String::with_capacity(uri.len());
    for (at, byte) in bytes.iter().enumerate() {
        let is_allowed = match byte {
            b'%' => bytes
                .get(at + 1..at + 3)
                .is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit)),
            b'#' => at == fragment,
            // An IPv6 address in the authority.
            b'[' | b']' => at < fragment && uri.contains("//["),
            _ => byte.is_ascii_alphanumeric() || b"-._~:/?@!$&'()*+,;=".contains(byte),
        };

        if is_allowed {
            encoded.push(char::from(*byte));
        } else {
            encoded.push_str(percent_encode_byte(*byte));
        }
    }

    encoded
}

const TYPES: [&str; 7] = [
    "null", "boolean", "string", "number", "integer", "array", "object",
];

struct Repairer {
    draft: Draft,
    /// The name of the innermost definition that is being visited, as it appears in a reference.
    definition: Option<String>,
    /// The path segments of every `$ref`, which show the definitions that are in use.
    targets: BTreeSet<String>,
    /// One item for each keyword whose value has the wrong JSON type: the name of the definition that contains the
    /// keyword, if any.
    faults: Vec<Option<String>>,
}

/// The action to take on one keyword.
enum Verdict {
    Keep,
    /// Remove the keyword: Confluent's registry tolerates its value, but the meta-schema does not.
    Drop,
    Fault,
}

impl Verdict {
    const fn fault_unless(is_valid: bool) -> Self {
        if is_valid { Self::Keep } else { Self::Fault }
    }

    const fn drop_unless(is_valid: bool) -> Self {
        if is_valid { Self::Keep } else { Self::Drop }
    }
}

impl Repairer {
    /// Repairs a subschema. A value that is not a schema becomes the schema that accepts everything.
    fn schema(&mut self, schema: &mut Value) {
        match schema {
            Value::Object(members) => self.keywords(members),
            Value::Bool(true) if self.draft == Draft::Draft4 => *schema = Map::new().into(),
            Value::Bool(_) => {}
            _ => {
                self.faults.push(self.definition.clone());
                *schema = Map::new().into();
            }
        }
    }

    fn keywords(&mut self, members: &mut Map<String, Value>) {
        // Before draft 2019-09, keywords beside `$ref` are not read.
        let is_ignored = !self.is_modern() && members.get("$ref").is_some_and(Value::is_string);
        members.retain(|keyword, value| match self.keyword(keyword, value) {
            Verdict::Keep => true,
            Verdict::Drop => false,
            Verdict::Fault => {
                self.faults
                    .extend((!is_ignored).then(|| self.definition.clone()));
                false
            }
        });

        // Draft 4's meta-schema allows these flags only beside their bounds.
        for (flag, bound) in [
            ("exclusiveMinimum", "minimum"),
            ("exclusiveMaximum", "maximum"),
        ] {
            if self.draft == Draft::Draft4 && !members.contains_key(bound) {
                members.remove(flag);
            }
        }
    }

    fn is_modern(&self) -> bool {
        matches!(self.draft, Draft::Draft201909 | Draft::Draft202012)
    }

    fn keyword(&mut self, keyword: &str, value: &mut Value) -> Verdict {
        match keyword {
            "$ref" | "$dynamicRef" | "$id" => self.uri(value),
            "id" if self.draft == Draft::Draft4 => self.uri(value),
            "title" | "description" | "pattern" | "format" | "$schema" => {
                Verdict::fault_unless(value.is_string())
            }
            "$comment" | "$anchor" | "contentMediaType" | "contentEncoding" => {
                Verdict::drop_unless(value.is_string())
            }
            "examples" => Verdict::drop_unless(value.is_array()),
            "deprecated" => Verdict::drop_unless(value.is_boolean()),
            "uniqueItems" | "readOnly" | "writeOnly" => Verdict::fault_unless(value.is_boolean()),
            "exclusiveMinimum" | "exclusiveMaximum" if self.draft == Draft::Draft4 => {
                Verdict::fault_unless(value.is_boolean())
            }
            "minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum" => {
                Verdict::fault_unless(value.is_number())
            }
            "multipleOf" => value
                .as_f64()
                .map_or(Verdict::Fault, |factor| Verdict::drop_unless(factor > 0.0)),
            "minLength" | "maxLength" | "minItems" | "maxItems" | "minProperties"
            | "maxProperties" => value
                .as_f64()
                .filter(|count| count.fract() == 0.0)
                .map_or(Verdict::Fault, |count| Verdict::drop_unless(count >= 0.0)),
            "type" => {
                let is_type =
                    |name: &Value| name.as_str().is_some_and(|name| TYPES.contains(&name));
                if is_type(value) {
                    Verdict::Keep
                } else {
                    set(value, is_type)
                }
            }
            "required" => set(value, Value::is_string),
            // An empty list accepts no value, so it must stay where the draft allows it.
            "enum"
                if self.draft != Draft::Draft4 && value.as_array().is_some_and(Vec::is_empty) =>
            {
                Verdict::Keep
            }
            "enum" => set(value, |_| true),
            "const" | "default" => Verdict::Keep,
            _ => self.applicator(keyword, value),
        }
    }

    /// Repairs a keyword whose value may contain schemas.
    fn applicator(&mut self, keyword: &str, value: &mut Value) -> Verdict {
        match (keyword, value) {
            ("items", Value::Array(_)) if self.draft == Draft::Draft202012 => {
                return Verdict::Fault;
            }
            ("allOf" | "anyOf" | "oneOf" | "items" | "prefixItems", Value::Array(schemas)) => {
                for schema in schemas.iter_mut() {
                    self.schema(schema);
                }
                return Verdict::drop_unless(!schemas.is_empty());
            }
            ("properties" | "patternProperties" | "dependentSchemas", Value::Object(schemas)) => {
                for schema in schemas.values_mut() {
                    self.schema(schema);
                }
            }
            ("dependencies" | "dependentRequired", Value::Object(dependencies)) => dependencies
                .retain(|_, dependency| {
                    if dependency.is_array() {
                        return matches!(set(dependency, Value::is_string), Verdict::Keep);
                    }
                    self.schema(dependency);
                    true
                }),
            ("definitions" | "$defs", Value::Object(schemas)) => {
                for (name, schema) in schemas {
                    let segment =
                        encoded_uri(&format!("#{}", name.replace('~', "~0").replace('/', "~1")));
                    let outer = self.definition.replace(segment[1..].to_owned());
                    self.schema(schema);
                    self.definition = outer;
                }
            }
            ("definitions" | "$defs", _) => return Verdict::Drop,
            (
                "allOf" | "anyOf" | "oneOf" | "properties" | "patternProperties" | "dependencies",
                _,
            ) => {
                return Verdict::Fault;
            }
            ("additionalProperties" | "additionalItems", Value::Bool(_)) => {}
            (
                "additionalProperties"
                | "additionalItems"
                | "items"
                | "not"
                | "contains"
                | "propertyNames"
                | "if"
                | "then"
                | "else",
                schema,
            ) => self.schema(schema),
            ("unevaluatedItems" | "unevaluatedProperties", schema) if self.is_modern() => {
                self.schema(schema)
            }
            (_, other) => self.references_in(other),
        }

        Verdict::Keep
    }

    /// Percent-encodes the `$ref` values nested in an unknown keyword, such as OpenAPI's `components`.
    fn references_in(&mut self, value: &mut Value) {
        match value {
            Value::Array(items) => items.iter_mut().for_each(|item| self.references_in(item)),
            Value::Object(members) => {
                if let Some(reference) = members.get_mut("$ref") {
                    self.uri(reference);
                }
                for member in members.values_mut() {
                    self.references_in(member);
                }
            }
            _ => {}
        }
    }

    fn uri(&mut self, value: &mut Value) -> Verdict {
        let Value::String(uri) = value else {
            return Verdict::Fault;
        };
        *uri = encoded_uri(uri);
        self.targets.extend(uri.split('/').map(str::to_owned));
        Verdict::Keep
    }
}

/// Removes duplicates from a list whose items must be unique.
fn set(value: &mut Value, is_item: impl Fn(&Value) -> bool) -> Verdict {
    let Some(items) = value
        .as_array_mut()
        .filter(|items| items.iter().all(is_item))
    else {
        return Verdict::Fault;
    };
    let mut seen = HashSet::new();
    items.retain(|item| seen.insert(item.clone()));
    Verdict::drop_unless(!items.is_empty())
}
