//! Checks whether a new object schema accepts every object that the old one accepted.

use super::difference::{Bound, BoundCodes, JsonComparison, JsonDifference, NodeRef, bound};
use super::graph::{Additional, ObjectRules};
use crate::comparison::{ComparisonResult, Incompatibility};
use raftline_collections::Order;
use regex::RegexBuilder;

/// An object schema's node and its constraints.
type Objects<'o> = (NodeRef, &'o ObjectRules);

pub(super) fn compare(
    difference: &JsonDifference<'_>,
    before: Objects<'_>,
    now: Objects<'_>,
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let old = before.1;
    let new = now.1;
    comparison.work(old.properties.len() + new.properties.len() + old.required.len())?;

    let mut found = Vec::new();
    for (name, property) in &new.properties {
        let is_new_need = old.properties.contains_key(name)
            && new.required.contains(name)
            && !old.required.contains(name);
        if is_new_need && !difference.node(now.0.to(*property)).has_default {
            let misfit = |comparison: &mut JsonComparison<'_, '_>| {
                comparison.incompatibility_at(name, "REQUIRED_ATTRIBUTE_ADDED", name.as_str())
            };
            found.push(comparison.below("required", misfit));
        }
    }

    let mut names: Vec<&String> = old.properties.keys().chain(new.properties.keys()).collect();
    names.order();
    names.dedup();

    for name in names {
        let judge = |comparison: &mut JsonComparison<'_, '_>| {
            property(difference, name, before, now, comparison)
        };
        found.extend(comparison.below(format!("properties/{}", pointer_segment(name)), judge)?);
    }

    found.extend(comparison.below("dependencies", |comparison| {
        dependencies(before, now, comparison)
    })?);
    found.extend(rest(before, now, comparison)?);
    found.extend(unevaluated(
        difference,
        "unevaluatedProperties",
        (
            old.unevaluated.map(|node| before.0.to(node)),
            new.unevaluated.map(|node| now.0.to(node)),
        ),
        [
            "UNEVALUATED_PROPERTIES_REMOVED",
            "UNEVALUATED_PROPERTIES_NARROWED",
        ],
        comparison,
    )?);

    found.extend(bound(
        &MAX,
        Bound::Upper,
        (old.count_max, new.count_max),
        comparison,
    ));
    found.extend(bound(
        &MIN,
        Bound::Lower,
        (old.count_min, new.count_min),
        comparison,
    ));

    Ok(found)
}

const MAX: BoundCodes = BoundCodes {
    keyword: "maxProperties",
    added: "MAX_PROPERTIES_ADDED",
    tightened: "MAX_PROPERTIES_DECREASED",
};
const MIN: BoundCodes = BoundCodes {
    keyword: "minProperties",
    added: "MIN_PROPERTIES_ADDED",
    tightened: "MIN_PROPERTIES_INCREASED",
};

fn property(
    difference: &JsonDifference<'_>,
    name: &str,
    before: Objects<'_>,
    now: Objects<'_>,
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let old = before.1.properties.get(name).map(|node| before.0.to(*node));
    let new = now.1.properties.get(name).map(|node| now.0.to(*node));
    match (old, new) {
        (Some(old), Some(new)) => comparison.check((old, new)),
        (Some(old), None) => {
            if is_open(difference, now) {
                return Ok(Vec::new());
            }

            match covering(difference, now, name, comparison) {
                Some(covering) => {
                    let code = "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
                    covered((old, covering), code, name, comparison)
                }
                None if difference.is_nothing(old) => Ok(Vec::new()),
                None => Ok(vec![comparison.incompatibility(
                    "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                    name,
                )]),
            }
        }
        (None, Some(new)) => {
            let is_required = now.1.required.contains(name);
            let has_default = difference.node(new).has_default;
            if is_open(difference, before) {
                let code = match (is_required, has_default) {
                    _ if difference.is_anything(new) => return Ok(Vec::new()),
                    (true, true) => "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL",
                    (true, false) => "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                    (false, _) => "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                };
                return Ok(vec![comparison.incompatibility(code, name)]);
            }

            let mut found = Vec::new();
            if let Some(covering) = covering(difference, before, name, comparison) {
                let code = "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
                found = covered((covering, new), code, name, comparison)?;
            }

            if is_required && !has_default {
                found.push(
                    comparison
                        .incompatibility("REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", name),
                );
            }

            Ok(found)
        }
        (None, None) => Ok(Vec::new()),
    }
}

/// Compares two schemas, one of which is a catch-all such as `additionalProperties`. If they are incompatible, also
/// reports `code`.
pub(super) fn covered(
    pair: (NodeRef, NodeRef),
    code: &'static str,
    name: &str,
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let mut found = comparison.check(pair)?;
    if !found.is_empty() {
        found.push(comparison.incompatibility(code, name));
    }
    Ok(found)
}

/// Returns whether the schema accepts any additional property with any value.
fn is_open(difference: &JsonDifference<'_>, (place, rules): Objects<'_>) -> bool {
    rules.additional == Additional::Open
        && rules.patterns.is_empty()
        && rules
            .unevaluated
            .is_none_or(|node| difference.is_anything(place.to(node)))
}

/// Returns the catch-all schema that applies to an undeclared property, if there is one.
fn covering(
    difference: &JsonDifference<'_>,
    (place, rules): Objects<'_>,
    name: &str,
    comparison: &mut JsonComparison<'_, '_>,
) -> Option<NodeRef> {
    let matches = |pattern: &str| {
        // A pattern that is invalid for this library, or too large, matches nothing.
        let pattern = RegexBuilder::new(pattern)
            .size_limit(PATTERN_BYTES_MAX)
            .build();
        pattern.is_ok_and(|pattern| pattern.is_match(name))
    };

    for (pattern, node) in &rules.patterns {
        // Compiling a pattern costs as much as many comparisons.
        comparison.work(pattern_work(pattern)).ok()?;
        if matches(pattern) {
            return Some(place.to(*node));
        }
    }

    match (rules.additional, rules.unevaluated) {
        (Additional::Of(node), _) => Some(place.to(node)),
        (Additional::Open, Some(node)) => {
            let place = place.to(node);
            (!difference.is_nothing(place) && !difference.is_anything(place)).then_some(place)
        }
        (Additional::Open | Additional::Closed, _) => None,
    }
}

/// Estimates the cost of compiling a pattern, in comparisons. The size limit does not bound the parser, which takes
/// milliseconds to fold the case of one large class.
fn pattern_work(pattern: &str) -> usize {
    let ignores_case = pattern.split('?').skip(1).any(|rest| {
        rest.trim_start_matches(['m', 's', 'u', 'x', 'R', 'U'])
            .starts_with('i')
    });
    let folded_classes: usize = match ignores_case {
        true => ["[", r"\p", r"\P", "&&", "--", "~~"]
            .map(|start| pattern.matches(start).count())
            .iter()
            .sum(),
        false => 0,
    };

    PATTERN_WORK.max(pattern.len())
        + pattern.matches('\\').count() * ESCAPE_WORK
        + folded_classes * CASE_FOLDING_WORK
}

/// The memory limit of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 1 << 18;
const PATTERN_WORK: usize = 64;
const ESCAPE_WORK: usize = 16;
const CASE_FOLDING_WORK: usize = 512;

fn dependencies(
    before: Objects<'_>,
    now: Objects<'_>,
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let (was, old) = before;
    let (is, new) = now;
    let mut found = Vec::new();
    for (name, needs) in &new.dependent_names {
        let code = match old.dependent_names.get(name) {
            None => "DEPENDENCY_ARRAY_ADDED",
            Some(old) if needs.is_subset(old) => continue,
            Some(old) if old.is_subset(needs) => "DEPENDENCY_ARRAY_EXTENDED",
            Some(_) => "DEPENDENCY_ARRAY_CHANGED",
        };
        found.push(comparison.incompatibility_at(&pointer_segment(name), code, name.as_str()));
    }

    for (name, node) in &new.dependent_schemas {
        let judge = |comparison: &mut JsonComparison<'_, '_>| match old.dependent_schemas.get(name)
        {
            None => Ok(vec![
                comparison.incompatibility("DEPENDENCY_SCHEMA_ADDED", name.as_str()),
            ]),
            Some(old) => comparison.check((was.to(*old), is.to(*node))),
        };
        found.extend(comparison.below(pointer_segment(name), judge)?);
    }

    Ok(found)
}

fn rest(
    (was, old): Objects<'_>,
    (is, new): Objects<'_>,
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let codes = [
        "ADDITIONAL_PROPERTIES_REMOVED",
        "ADDITIONAL_PROPERTIES_NARROWED",
    ];

    additional(
        "additionalProperties",
        (was, old.additional),
        (is, new.additional),
        codes,
        comparison,
    )
}

/// Compares `additionalProperties` or `additionalItems` of two schemas. Reports the code `removed` if the new schema
/// forbids additional values, and `narrowed` if it constrains them further.
pub(super) fn additional(
    keyword: &str,
    (was, old): (NodeRef, Additional),
    (is, new): (NodeRef, Additional),
    [removed, narrowed]: [&'static str; 2],
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let values = governed_values(keyword);
    comparison.below(keyword, |comparison| match (old, new) {
        (Additional::Closed, _) | (_, Additional::Open) => Ok(Vec::new()),
        (_, Additional::Closed) => Ok(vec![comparison.incompatibility(
            removed,
            format!("the writer allows additional {values}, but the reader does not"),
        )]),
        (Additional::Open, Additional::Of(_)) => Ok(vec![comparison.incompatibility(
            narrowed,
            format!(
                "the writer allows additional {values} with any value, but the reader restricts their \
                values"
            ),
        )]),
        (Additional::Of(old), Additional::Of(new)) => comparison.check((was.to(old), is.to(new))),
    })
}

/// Compares `unevaluatedProperties` or `unevaluatedItems` (from draft 2019-09) of two schemas. Reports one code if the
/// new schema forbids such values, and another if it constrains them further.
pub(super) fn unevaluated(
    difference: &JsonDifference<'_>,
    keyword: &str,
    (old, new): (Option<NodeRef>, Option<NodeRef>),
    [removed, narrowed]: [&'static str; 2],
    comparison: &mut JsonComparison<'_, '_>,
) -> ComparisonResult {
    let Some(new) = new else {
        return Ok(Vec::new());
    };

    let values = governed_values(keyword);
    let misfit = |code, verb: &'static str| {
        move |comparison: &mut JsonComparison<'_, '_>| -> Vec<Incompatibility> {
            let about = format!(
                "the reader {verb} {values} that it does not list, but the writer does not"
            );
            vec![comparison.incompatibility(code, about)]
        }
    };

    let is_closed = difference.is_nothing(new);
    match old {
        Some(old) if difference.is_nothing(old) || difference.is_anything(new) => Ok(Vec::new()),
        _ if is_closed => Ok(comparison.below(keyword, misfit(removed, "forbids"))),
        Some(old) if !difference.is_anything(old) => {
            comparison.below(keyword, |comparison| comparison.check((old, new)))
        }
        _ => Ok(comparison.below(keyword, misfit(narrowed, "restricts"))),
    }
}

/// Names the values to which a keyword such as `additionalItems` applies.
fn governed_values(keyword: &str) -> &'static str {
    if keyword.ends_with("Items") {
        "array items"
    } else {
        "properties"
    }
}

/// Escapes a name for use as a segment of a JSON pointer.
fn pointer_segment(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}
