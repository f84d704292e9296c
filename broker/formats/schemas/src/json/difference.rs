//! Checks whether a new JSON Schema accepts every value that the old one accepted. The rules and codes are those of
//! Confluent's registry (`SchemaDiff`, with its strict set of compatible changes). Like that registry, this ignores
//! formats, conditionals and `propertyNames`.

use super::graph::{Criterion, JsonGraph, Node, NodeId, NumberRules, Shape, StringRules};
use super::{JsonSchema, arrays, objects};
use crate::comparison::{
    Comparison, ComparisonResult, Incompatibility, Rules, TooComplex, compare,
};
use serde_json::Value;

pub(crate) fn incompatibilities(
    reader: &JsonSchema,
    writer: &JsonSchema,
) -> Result<Vec<Incompatibility>, TooComplex> {
    let difference = JsonDifference {
        graphs: [&writer.graph, &reader.graph],
    };
    let root = |side: Side| NodeRef {
        side,
        at: difference.graphs[side as usize].root(),
    };
    compare(&difference, (root(Side::Writer), root(Side::Reader)))
}

pub(super) struct JsonDifference<'g> {
    /// The writer's graph and the reader's graph, indexed by `Side`.
    graphs: [&'g JsonGraph; 2],
}

/// Whether a node belongs to the writer's or the reader's schema. A node's position in a compared pair does not show
/// this, because `not` swaps the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Side {
    Writer = 0,
    Reader = 1,
}

/// A node in the writer's or the reader's schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct NodeRef {
    pub(super) side: Side,
    pub(super) at: NodeId,
}

impl NodeRef {
    /// Returns another node of the same schema.
    pub(super) const fn to(self, at: NodeId) -> Self {
        Self {
            side: self.side,
            at,
        }
    }
}

pub(super) type JsonComparison<'c, 'g> = Comparison<'c, JsonDifference<'g>>;

impl JsonDifference<'_> {
    /// Returns the node after following its references.
    pub(super) fn node(&self, place: NodeRef) -> &Node {
        let graph = self.graphs[place.side as usize];
        graph.get(graph.follow_refs(place.at))
    }

    /// Returns whether the schema accepts every value.
    pub(super) fn is_anything(&self, place: NodeRef) -> bool {
        matches!(self.node(place).shape, Shape::Anything)
    }

    /// Returns whether the schema rejects every value.
    pub(super) fn is_nothing(&self, place: NodeRef) -> bool {
        matches!(self.node(place).shape, Shape::Nothing)
    }
}

impl Rules for JsonDifference<'_> {
    /// The old schema, and the new schema that must accept all its values.
    type Pair = (NodeRef, NodeRef);

    fn compare(
        &self,
        (before, now): Self::Pair,
        comparison: &mut Comparison<'_, Self>,
    ) -> ComparisonResult {
        let old = self.node(before);
        let new = self.node(now);
        for pair in alternatives((before, &old.shape), (now, &new.shape)) {
            if comparison.is_compatible(pair)? {
                return Ok(Vec::new());
            }
        }

        match (&old.shape, &new.shape) {
            (Shape::String(old), Shape::String(new)) => Ok(strings(old, new, comparison)),
            (Shape::Number(old), Shape::Number(new)) => Ok(numbers(old, new, comparison)),
            (Shape::Const(old), Shape::Const(new)) if old == new => Ok(Vec::new()),
            (Shape::Const(_), Shape::Const(_)) => Ok(vec![comparison.incompatibility_at(
                "const",
                "ENUM_ARRAY_CHANGED",
                "the reader and the writer require different `const` values",
            )]),
            (Shape::Enum(old), Shape::Enum(new)) => values(old, new, comparison),
            (Shape::Combined(old, parts), Shape::Combined(new, now_parts)) => {
                combined((before, *old, parts), (now, *new, now_parts), comparison)
            }
            (Shape::Not(old), Shape::Not(new)) => {
                if comparison.is_compatible((now.to(*new), before.to(*old)))? {
                    return Ok(Vec::new());
                }
                Ok(vec![comparison.incompatibility_at(
                    "not",
                    "NOT_TYPE_EXTENDED",
                    "the `not` keyword in the reader rejects values that the writer allows",
                )])
            }
            (Shape::Object(old), Shape::Object(new)) => {
                objects::compare(self, (before, old), (now, new), comparison)
            }
            (Shape::Array(old), Shape::Array(new)) => {
                arrays::compare(self, (before, old), (now, new), comparison)
            }
            (Shape::Nothing, _) | (_, Shape::Anything) => Ok(Vec::new()),
            (Shape::Null, Shape::Null)
            | (Shape::Boolean, Shape::Boolean)
            | (Shape::Conditional, Shape::Conditional)
            | (Shape::Ref(_), Shape::Ref(_)) => Ok(Vec::new()),
            _ if old.is_bytes && new.is_bytes => Ok(Vec::new()),
            (old, new) => {
                let about = format!(
                    "the writer's type is {}, but the reader's is {}",
                    kind_name(old),
                    kind_name(new)
                );
                Ok(vec![comparison.incompatibility("TYPE_CHANGED", about)])
            }
        }
    }
}

/// Returns the pairs of subschemas to compare when only one schema is a combinator (`allOf`, `anyOf` or `oneOf`). One
/// compatible pair is enough.
fn alternatives(
    (before, old): (NodeRef, &Shape),
    (now, new): (NodeRef, &Shape),
) -> Vec<(NodeRef, NodeRef)> {
    match (old, new) {
        (Shape::Combined(..), Shape::Combined(..)) => Vec::new(),
        (_, Shape::Combined(criterion, parts))
            if parts.len() == 1 || *criterion != Criterion::All =>
        {
            parts.iter().map(|part| (before, now.to(*part))).collect()
        }
        (Shape::Combined(criterion, parts), _)
            if parts.len() == 1 || *criterion == Criterion::All =>
        {
            parts.iter().map(|part| (before.to(*part), now)).collect()
        }
        _ => Vec::new(),
    }
}

/// The keyword of a numeric bound, and the incompatibility codes for adding and for tightening that bound.
pub(super) struct BoundCodes {
    pub(super) keyword: &'static str,
    pub(super) added: &'static str,
    pub(super) tightened: &'static str,
}

/// Whether a keyword sets a maximum or a minimum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bound {
    Upper,
    Lower,
}

/// Returns an incompatibility if a bound was added or tightened.
pub(super) fn bound(
    codes: &BoundCodes,
    which: Bound,
    (old, new): (Option<f64>, Option<f64>),
    comparison: &mut JsonComparison<'_, '_>,
) -> Option<Incompatibility> {
    let new = new?;
    let Some(old) = old else {
        return Some(comparison.incompatibility_at(
            codes.keyword,
            codes.added,
            format!(
                "the reader sets `{}` to {new}, but the writer has no such limit",
                codes.keyword
            ),
        ));
    };

    let is_tighter = if which == Bound::Upper {
        new < old
    } else {
        new > old
    };

    is_tighter.then(|| {
        comparison.incompatibility_at(
            codes.keyword,
            codes.tightened,
            format!(
                "the reader's `{}` ({new}) is stricter than the writer's ({old})",
                codes.keyword
            ),
        )
    })
}

fn strings(
    old: &StringRules,
    new: &StringRules,
    comparison: &mut JsonComparison<'_, '_>,
) -> Vec<Incompatibility> {
    const MAX: BoundCodes = BoundCodes {
        keyword: "maxLength",
        added: "MAX_LENGTH_ADDED",
        tightened: "MAX_LENGTH_DECREASED",
    };

    const MIN: BoundCodes = BoundCodes {
        keyword: "minLength",
        added: "MIN_LENGTH_ADDED",
        tightened: "MIN_LENGTH_INCREASED",
    };

    let mut found: Vec<Incompatibility> = Vec::new();
    found.extend(bound(
        &MAX,
        Bound::Upper,
        (old.length_max, new.length_max),
        comparison,
    ));
    found.extend(bound(
        &MIN,
        Bound::Lower,
        (old.length_min, new.length_min),
        comparison,
    ));

    match (&old.pattern, &new.pattern) {
        (None, Some(new)) => {
            found.push(comparison.incompatibility_at("pattern", "PATTERN_ADDED", new.as_str()))
        }
        (Some(old), Some(new)) if old != new => {
            found.push(comparison.incompatibility_at("pattern", "PATTERN_CHANGED", new.as_str()));
        }
        _ => {}
    }

    found
}

fn numbers(
    old: &NumberRules,
    new: &NumberRules,
    comparison: &mut JsonComparison<'_, '_>,
) -> Vec<Incompatibility> {
    const MAX: BoundCodes = BoundCodes {
        keyword: "maximum",
        added: "MAXIMUM_ADDED",
        tightened: "MAXIMUM_DECREASED",
    };

    const MIN: BoundCodes = BoundCodes {
        keyword: "minimum",
        added: "MINIMUM_ADDED",
        tightened: "MINIMUM_INCREASED",
    };

    const BELOW: BoundCodes = BoundCodes {
        keyword: "exclusiveMaximum",
        added: "EXCLUSIVE_MAXIMUM_ADDED",
        tightened: "EXCLUSIVE_MAXIMUM_DECREASED",
    };

    const ABOVE: BoundCodes = BoundCodes {
        keyword: "exclusiveMinimum",
        added: "EXCLUSIVE_MINIMUM_ADDED",
        tightened: "EXCLUSIVE_MINIMUM_INCREASED",
    };

    let mut found: Vec<Incompatibility> = Vec::new();
    found.extend(bound(&MAX, Bound::Upper, (old.max, new.max), comparison));
    found.extend(bound(&MIN, Bound::Lower, (old.min, new.min), comparison));
    found.extend(bound(
        &BELOW,
        Bound::Upper,
        (old.below, new.below),
        comparison,
    ));

    found.extend(bound(
        &ABOVE,
        Bound::Lower,
        (old.above, new.above),
        comparison,
    ));

    let code = match (old.multiple_of, new.multiple_of) {
        (None, Some(_)) => Some("MULTIPLE_OF_ADDED"),
        (Some(old), Some(new)) if is_multiple(old, new) => None,
        (Some(old), Some(new)) if is_multiple(new, old) => Some("MULTIPLE_OF_EXPANDED"),
        (Some(_), Some(_)) => Some("MULTIPLE_OF_CHANGED"),
        (_, None) => None,
    };

    if let (Some(code), Some(new)) = (code, new.multiple_of) {
        found.push(comparison.incompatibility_at(
            "multipleOf",
            code,
            format!(
                "the reader accepts only multiples of {new}, but the writer allows other numbers"
            ),
        ));
    }

    if new.is_integer && !old.is_integer {
        found.push(comparison.incompatibility(
            "TYPE_NARROWED",
            "the reader accepts only integers, but the writer allows fractions",
        ));
    }

    found
}

/// Returns whether `number` is a multiple of `of`, with a tolerance because decimal fractions are inexact.
fn is_multiple(number: f64, of: f64) -> bool {
    let times = number / of;
    (times - times.round()).abs() <= times.abs() * 1e-12
}

fn values(
    old: &[Value],
    new: &[Value],
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    comparison.work(old.len() + new.len())?;
    let taken: std::collections::HashSet<&Value> = new.iter().collect();
    let missing: Vec<&Value> = old.iter().filter(|value| !taken.contains(value)).collect();
    let Some(first) = missing.first() else {
        return Ok(Vec::new());
    };

    let was: std::collections::HashSet<&Value> = old.iter().collect();
    let is_narrowed = new.iter().all(|value| was.contains(value));
    let code = if is_narrowed {
        "ENUM_ARRAY_NARROWED"
    } else {
        "ENUM_ARRAY_CHANGED"
    };

    let first: String = first.to_string().chars().take(100).collect();
    let about = match missing.len() {
        1 => format!("the reader's enum lacks the value {first}"),
        count => format!("the reader's enum lacks {count} values, such as {first}"),
    };
    Ok(vec![comparison.incompatibility_at("enum", code, about)])
}

type Combined<'p> = (NodeRef, Criterion, &'p [NodeId]);

fn combined(
    (before, old, parts): Combined<'_>,
    (now, new, now_parts): Combined<'_>,
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let was_one = parts.len() == 1;
    let is_one = now_parts.len() == 1;
    let is_extended = new == Criterion::Any
        || (was_one && (is_one || new == Criterion::One))
        || (is_one && old == Criterion::All);
    if old != new && !is_extended {
        let about = format!(
            "the writer uses {}, but the reader uses {}",
            criterion_name(old),
            criterion_name(new)
        );
        return Ok(vec![
            comparison.incompatibility("COMBINED_TYPE_CHANGED", about),
        ]);
    }

    let mut found = Vec::new();
    if parts.len() < now_parts.len() && new == Criterion::All {
        found.push(comparison.incompatibility(
            "PRODUCT_TYPE_EXTENDED",
            "the reader's allOf adds conditions that the writer's data may not meet",
        ));
    } else if parts.len() > now_parts.len() && old != Criterion::All {
        found.push(comparison.incompatibility(
            "SUM_TYPE_NARROWED",
            "the reader accepts fewer alternatives (anyOf or oneOf) than the writer allows",
        ));
    }

    let mut fits = Vec::with_capacity(parts.len());
    for part in parts {
        let mut with = Vec::new();
        for (nth, now_part) in now_parts.iter().enumerate() {
            if comparison.is_compatible((before.to(*part), now.to(*now_part)))? {
                with.push(nth);
            }
        }
        fits.push(with);
    }

    if maximum_matching(&fits, now_parts.len(), comparison)? < parts.len().min(now_parts.len()) {
        let about = format!(
            "a subschema in the writer's {} has no compatible counterpart in the reader",
            criterion_name(old)
        );
        found.push(comparison.incompatibility("COMBINED_TYPE_SUBSCHEMAS_CHANGED", about));
    }

    Ok(found)
}

/// Returns the size of a maximum bipartite matching between old and new subschemas, using augmenting paths. `fits`
/// lists the compatible new subschemas of each old one.
fn maximum_matching(
    fits: &[Vec<usize>],
    count: usize,
    comparison: &mut JsonComparison<'_, '_>,
) -> Result<usize, TooComplex> {
    let mut taken_by: Vec<Option<usize>> = vec![None; count];
    let mut pairs = 0;
    for first in 0..fits.len() {
        // The old subschema from which the search reached each new one.
        let mut come_from: Vec<Option<usize>> = vec![None; count];
        let mut looking = vec![first];
        let mut free = None;

        while let Some(part) = looking.pop() {
            comparison.work(1)?;
            for to in &fits[part] {
                if come_from[*to].is_none() {
                    come_from[*to] = Some(part);
                    match taken_by[*to] {
                        Some(other) => looking.push(other),
                        None => free = Some(*to),
                    }
                }
            }

            if free.is_some() {
                break;
            }
        }

        pairs += usize::from(free.is_some());

        // Walks the augmenting path backwards, and reassigns each old subschema on it.
        while let Some(to) = free {
            let part = come_from[to];
            free = part
                .filter(|part| *part != first)
                .and_then(|part| taken_by.iter().position(|of| *of == Some(part)));
            taken_by[to] = part;
        }
    }

    Ok(pairs)
}

const fn criterion_name(criterion: Criterion) -> &'static str {
    match criterion {
        Criterion::All => "allOf",
        Criterion::Any => "anyOf",
        Criterion::One => "oneOf",
    }
}

const fn kind_name(shape: &Shape) -> &'static str {
    match shape {
        Shape::Anything => "anything",
        Shape::Nothing => "nothing",
        Shape::Ref(_) => "a reference to itself",
        Shape::Null => "null",
        Shape::Boolean => "a boolean",
        Shape::String(_) => "a string",
        Shape::Number(_) => "a number",
        Shape::Object(_) => "an object",
        Shape::Array(_) => "an array",
        Shape::Const(_) => "one value",
        Shape::Enum(_) => "an enum",
        Shape::Not(_) => "a negation (`not`)",
        Shape::Combined(criterion, _) => criterion_name(*criterion),
        Shape::Conditional => "a conditional (`if`)",
    }
}
