//! A JSON Schema as a graph of subschemas, with references resolved.

use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The index of a node in its graph.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub(super) usize);

/// A schema with all its subschemas and referenced schemas. The first node is the root.
#[derive(Clone, Debug)]
pub struct JsonGraph {
    pub(super) nodes: Vec<Node>,
}

/// A subschema, with the annotations that affect compatibility.
#[derive(Clone, Debug)]
pub struct Node {
    pub shape: Shape,
    /// Whether the schema has a `default`.
    pub has_default: bool,
    /// Whether Kafka Connect treats the value as bytes (`connect.type`).
    pub is_bytes: bool,
}

/// The set of values that a schema accepts.
#[derive(Clone, Debug)]
pub enum Shape {
    Anything,
    Nothing,
    /// A reference to another schema.
    Ref(NodeId),
    Null,
    Boolean,
    String(StringRules),
    Number(NumberRules),
    Object(Box<ObjectRules>),
    Array(Box<ArrayRules>),
    Const(Value),
    Enum(Vec<Value>),
    Not(NodeId),
    Combined(Criterion, Vec<NodeId>),
    /// `if`, `then` and `else`. Their contents are not compared, as in Confluent's registry.
    Conditional,
}

/// The number of subschemas that a value must match: `allOf`, `anyOf` or `oneOf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Criterion {
    All,
    Any,
    One,
}

/// The constraints on strings. Lengths are in characters.
#[derive(Clone, Debug, Default)]
pub struct StringRules {
    pub length_max: Option<f64>,
    pub length_min: Option<f64>,
    pub pattern: Option<String>,
}

/// The constraints on numbers. `max` and `min` are inclusive, and `below` and `above` are exclusive.
#[derive(Clone, Debug, Default)]
pub struct NumberRules {
    pub max: Option<f64>,
    pub min: Option<f64>,
    pub below: Option<f64>,
    pub above: Option<f64>,
    pub multiple_of: Option<f64>,
    pub is_integer: bool,
}

/// The constraint on additional properties or items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Additional {
    /// Any value is allowed.
    Open,
    /// No additional values are allowed.
    Closed,
    Of(NodeId),
}

/// The constraints on an object's properties.
#[derive(Clone, Debug)]
pub struct ObjectRules {
    pub properties: BTreeMap<String, NodeId>,
    pub required: BTreeSet<String>,
    /// `patternProperties`: schemas by regular expression.
    pub patterns: Vec<(String, NodeId)>,
    pub additional: Additional,
    /// `unevaluatedProperties`, from draft 2019-09.
    pub unevaluated: Option<NodeId>,
    /// The properties that are required when a given property is present.
    pub dependent_names: BTreeMap<String, BTreeSet<String>>,
    /// The schema that applies when a given property is present.
    pub dependent_schemas: BTreeMap<String, NodeId>,
    pub count_max: Option<f64>,
    pub count_min: Option<f64>,
}

/// The constraints on an array's items.
#[derive(Clone, Debug)]
pub struct ArrayRules {
    /// The schema of all items, if the array is not a tuple.
    pub items: Option<NodeId>,
    /// The schemas of a tuple's leading items.
    pub first: Vec<NodeId>,
    /// The constraint on the items after `first`.
    pub additional: Additional,
    /// `unevaluatedItems`, from draft 2019-09.
    pub unevaluated: Option<NodeId>,
    pub count_max: Option<f64>,
    pub count_min: Option<f64>,
    pub is_unique: bool,
    pub contained_max: Option<f64>,
    pub contained_min: Option<f64>,
}

impl JsonGraph {
    /// Returns the top-level schema.
    #[must_use]
    pub const fn root(&self) -> NodeId {
        NodeId(0)
    }

    /// Returns the node with this id.
    ///
    /// # Panics
    /// May panic if the id belongs to another graph.
    #[must_use]
    pub fn get(&self, at: NodeId) -> &Node {
        &self.nodes[at.0]
    }

    /// Follows references from `at` to a node that is not a reference. Returns `at` if they form a cycle.
    #[must_use]
    pub fn follow_refs(&self, at: NodeId) -> NodeId {
        let mut found = at;
        for _ in 0..self.nodes.len() {
            match self.get(found).shape {
                Shape::Ref(next) => found = next,
                _ => return found,
            }
        }
        at
    }
}
