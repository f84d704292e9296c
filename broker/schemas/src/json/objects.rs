//! Checks whether a new object schema accepts every object that the old one accepted.

use super::difference::{Bound, BoundCodes, Comparing, JsonDifference, Place, bound};
use super::graph::{ObjectRules, Rest};
use crate::comparison::{Found, Misfit};
use regex::RegexBuilder;
use std::collections::BTreeSet;

/// An object schema's node and its constraints.
type Objects<'o> = (Place, &'o ObjectRules);

pub(super) fn compare(
    difference: &JsonDifference<'_>,
    before: Objects<'_>,
    now: Objects<'_>,
    comparison: &mut Comparing<'_, '_>,
) -> Found {
    let (old, new) = (before.1, now.1);
    comparison.work(old.properties.len() + new.properties.len() + old.required.len())?;
    let mut found = Vec::new();
    for (name, property) in &new.properties {
        let is_new_need =
            old.properties.contains_key(name) && new.required.contains(name) && !old.required.contains(name);
        if is_new_need && !difference.node(now.0.to(*property)).has_default {
            let misfit = |comparison: &mut Comparing<'_, '_>| {
                comparison.misfit_at(name, "REQUIRED_ATTRIBUTE_ADDED", name.as_str())
            };
            found.push(comparison.below("required", misfit));
        }
    }
    let names: BTreeSet<&String> = old.properties.keys().chain(new.properties.keys()).collect();
    for name in names {
        let judge = |comparison: &mut Comparing<'_, '_>| property(difference, name, before, now, comparison);
        found.extend(comparison.below(format!("properties/{}", pointed(name)), judge)?);
    }
    found.extend(comparison.below("dependencies", |comparison| dependencies(before, now, comparison))?);
    found.extend(rest(before, now, comparison)?);
    found.extend(unevaluated(
        difference,
        "unevaluatedProperties",
        (old.unevaluated.map(|node| before.0.to(node)), new.unevaluated.map(|node| now.0.to(node))),
        ["UNEVALUATED_PROPERTIES_REMOVED", "UNEVALUATED_PROPERTIES_NARROWED"],
        comparison,
    )?);
    found.extend(bound(&MAX, Bound::Upper, (old.count_max, new.count_max), comparison));
    found.extend(bound(&MIN, Bound::Lower, (old.count_min, new.count_min), comparison));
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
    comparison: &mut Comparing<'_, '_>,
) -> Found {
    let old = before.1.properties.get(name).map(|node| before.0.to(*node));
    let new = now.1.properties.get(name).map(|node| now.0.to(*node));
    match (old, new) {
        (Some(old), Some(new)) => comparison.judge((old, new)),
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
                None => Ok(vec![comparison.misfit("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", name)]),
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
                return Ok(vec![comparison.misfit(code, name)]);
            }
            let mut found = Vec::new();
            if let Some(covering) = covering(difference, before, name, comparison) {
                let code = "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
                found = covered((covering, new), code, name, comparison)?;
            }
            if is_required && !has_default {
                found.push(comparison.misfit("REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", name));
            }
            Ok(found)
        }
        (None, None) => Ok(Vec::new()),
    }
}

/// Compares a pair in which one side is a catch-all schema. If they are incompatible, also reports `code`.
pub(super) fn covered(
    pair: (Place, Place),
    code: &'static str,
    name: &str,
    comparison: &mut Comparing<'_, '_>,
) -> Found {
    let mut found = comparison.judge(pair)?;
    if !found.is_empty() {
        found.push(comparison.misfit(code, name));
    }
    Ok(found)
}

/// Returns whether the schema accepts any additional property with any value.
fn is_open(difference: &JsonDifference<'_>, (place, rules): Objects<'_>) -> bool {
    rules.additional == Rest::Open
        && rules.patterns.is_empty()
        && rules.unevaluated.is_none_or(|node| difference.is_anything(place.to(node)))
}

/// Returns the catch-all schema that applies to an undeclared property, if there is one.
fn covering(
    difference: &JsonDifference<'_>,
    (place, rules): Objects<'_>,
    name: &str,
    comparison: &mut Comparing<'_, '_>,
) -> Option<Place> {
    let matches = |pattern: &str| {
        // A pattern that is invalid for this library, or too large, matches nothing.
        let pattern = RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build();
        pattern.is_ok_and(|pattern| pattern.is_match(name))
    };
    for (pattern, node) in &rules.patterns {
        // Compiling a pattern costs as much as many comparisons.
        comparison.work(PATTERN_WORK).ok()?;
        if matches(pattern) {
            return Some(place.to(*node));
        }
    }
    match (rules.additional, rules.unevaluated) {
        (Rest::Of(node), _) => Some(place.to(node)),
        (Rest::Open, Some(node)) => {
            let place = place.to(node);
            (!difference.is_nothing(place) && !difference.is_anything(place)).then_some(place)
        }
        (Rest::Open | Rest::Closed, _) => None,
    }
}

/// The memory limit of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 1 << 18;
const PATTERN_WORK: usize = 64;

fn dependencies(before: Objects<'_>, now: Objects<'_>, comparison: &mut Comparing<'_, '_>) -> Found {
    let ((was, old), (is, new)) = (before, now);
    let mut found = Vec::new();
    for (name, needs) in &new.dependent_names {
        let code = match old.dependent_names.get(name) {
            None => "DEPENDENCY_ARRAY_ADDED",
            Some(old) if needs.is_subset(old) => continue,
            Some(old) if old.is_subset(needs) => "DEPENDENCY_ARRAY_EXTENDED",
            Some(_) => "DEPENDENCY_ARRAY_CHANGED",
        };
        found.push(comparison.misfit_at(&pointed(name), code, name.as_str()));
    }
    for (name, node) in &new.dependent_schemas {
        let judge = |comparison: &mut Comparing<'_, '_>| match old.dependent_schemas.get(name) {
            None => Ok(vec![comparison.misfit("DEPENDENCY_SCHEMA_ADDED", name.as_str())]),
            Some(old) => comparison.judge((was.to(*old), is.to(*node))),
        };
        found.extend(comparison.below(pointed(name), judge)?);
    }
    Ok(found)
}

fn rest((was, old): Objects<'_>, (is, new): Objects<'_>, comparison: &mut Comparing<'_, '_>) -> Found {
    let codes = ["ADDITIONAL_PROPERTIES_REMOVED", "ADDITIONAL_PROPERTIES_NARROWED"];
    additional("additionalProperties", (was, old.additional), (is, new.additional), codes, comparison)
}

/// Compares `additionalProperties` or `additionalItems`. `removed` is the code for forbidding them, and `narrowed` for
/// constraining them.
pub(super) fn additional(
    keyword: &str,
    (was, old): (Place, Rest),
    (is, new): (Place, Rest),
    [removed, narrowed]: [&'static str; 2],
    comparison: &mut Comparing<'_, '_>,
) -> Found {
    comparison.below(keyword, |comparison| match (old, new) {
        (Rest::Closed, _) | (_, Rest::Open) => Ok(Vec::new()),
        (_, Rest::Closed) => Ok(vec![comparison.misfit(removed, "no longer allowed")]),
        (Rest::Open, Rest::Of(_)) => Ok(vec![comparison.misfit(narrowed, "fewer values are now allowed")]),
        (Rest::Of(old), Rest::Of(new)) => comparison.judge((was.to(old), is.to(new))),
    })
}

/// Compares `unevaluatedProperties` or `unevaluatedItems` (from draft 2019-09), with codes as in `additional`.
pub(super) fn unevaluated(
    difference: &JsonDifference<'_>,
    keyword: &str,
    (old, new): (Option<Place>, Option<Place>),
    [removed, narrowed]: [&'static str; 2],
    comparison: &mut Comparing<'_, '_>,
) -> Found {
    let Some(new) = new else { return Ok(Vec::new()) };
    let misfit = |code, about| {
        move |comparison: &mut Comparing<'_, '_>| -> Vec<Misfit> { vec![comparison.misfit(code, about)] }
    };
    let is_closed = difference.is_nothing(new);
    match old {
        Some(old) if difference.is_nothing(old) || difference.is_anything(new) => Ok(Vec::new()),
        _ if is_closed => Ok(comparison.below(keyword, misfit(removed, "no longer allowed"))),
        Some(old) if !difference.is_anything(old) => {
            comparison.below(keyword, |comparison| comparison.judge((old, new)))
        }
        _ => Ok(comparison.below(keyword, misfit(narrowed, "fewer values are now allowed"))),
    }
}

/// Escapes a name for use as a segment of a JSON pointer.
fn pointed(name: &str) -> String {
    name.replace('~', "~0").replace('/', "~1")
}
